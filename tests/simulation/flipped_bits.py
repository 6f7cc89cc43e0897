"""Bits that flip in what one copy of a pair says, where the other has said it before.

The log stays right, so nothing that is derived from it shows that a copy errs. The sequencer must: it compares what it
absorbs with what is there, and says of a difference what turns health red.
"""

from collections.abc import Iterator

from exchange.streams.local.appender import Appender, Gap, Stream
from exchange.streams.local.protocol.block import Run
from tests.simulation.hosting import Replacement
from tests.simulation.world import World


class FlippedBits:
    """While `due`, the next run that can be compared gets one. `unnoticed` says where one was that nobody has seen."""

    def __init__(self, world: World) -> None:
        self.due = False
        self.unnoticed: list[str] = []
        self._world = world
        self._publish = Appender.publish
        self._lengths: dict[tuple[Stream, int], int] = {}
        """By stream and first position, of the runs that were there first: only one of the same length is compared."""

    def replacements(self) -> Iterator[Replacement]:
        """What must be replaced for it."""

        def publish(appender: Appender, stream: Stream, tag: str | None, run: Run) -> Gap | None:
            return self._take(appender, stream, tag, run)

        yield Appender, "publish", publish

    def _take(self, appender: Appender, stream: Stream, tag: str | None, run: Run) -> Gap | None:
        if not self.due or tag is None:
            return self._publish(appender, stream, tag, run)
        if stream.end <= run.first:
            self._lengths[stream, run.first] = run.record_count
        elif self._lengths.get((stream, run.first)) == run.record_count and stream.differing_at is None:
            self.due = False
            wrong = run._replace(data=run.data[:-1] + bytes([run.data[-1] ^ 1]))
            gap = self._publish(appender, stream, tag, wrong)
            self._look(appender.name, stream.name, run.first)
            return gap
        return self._publish(appender, stream, tag, run)

    def _look(self, partition: str, stream: str, first: int) -> None:
        sequencer = self._world.running
        assert sequencer is not None
        assert sequencer.status is not None
        difference = {"partition": partition, "stream": stream, "stream_position": first}
        if difference not in sequencer.status()["replica_differences"]:
            self.unnoticed.append(f"{partition} {stream} {first}")

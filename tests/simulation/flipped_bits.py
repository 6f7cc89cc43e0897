"""Bit flips in a replica's output, at positions that the other replica has already published.

The log stays correct, so replay cannot reveal the faulty replica. The sequencer must detect it by comparing absorbed
records with the stored ones, and report the mismatch in its status, which turns health red.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from exchange.streams.local.appender import Appender, RejectedRun, Stream
from exchange.streams.local.protocol.block import Run
from exchange.telemetry.status import ReplicaDifference
from tests.simulation.hosting import Replacement, read_sequencer_status
from tests.simulation.world import World


class FlippedBits:
    """Corrupts the next comparable run while `due` is set. `undetected` lists the flips that the sequencer missed."""

    def __init__(self, world: World) -> None:
        self.due = False
        self.undetected: list[str] = []
        self._world = world
        self._publish = Appender.publish

    def replacements(self) -> Iterator[Replacement]:
        """Yield the patches that intercept publishing."""

        def publish(appender: Appender, stream: Stream, tag: str | None, run: Run) -> RejectedRun | None:
            return self._on_publish(appender, stream, tag, run)

        yield Appender, "publish", publish

    def _on_publish(self, appender: Appender, stream: Stream, tag: str | None, run: Run) -> RejectedRun | None:
        is_comparable = run.first in stream.checksums and run.end in stream.checksums and tag not in stream.unverified
        if self.due and tag is not None and is_comparable and stream.differing_at is None and run.payloads[-1]:
            self.due = False
            *others, last = run.payloads
            corrupted = replace(run, payloads=[*others, last[:-1] + bytes([last[-1] ^ 1])])
            gap = self._publish(appender, stream, tag, corrupted)
            self._check_detected(appender.name, stream.name, run.first)
            return gap
        return self._publish(appender, stream, tag, run)

    def _check_detected(self, partition: str, stream: str, first: int) -> None:
        assert self._world.running is not None
        status = read_sequencer_status(self._world.running)
        assert status is not None
        difference = ReplicaDifference(partition=partition, stream=stream, stream_position=first)
        if difference not in status.replica_differences:
            self.undetected.append(f"{partition} {stream} {first}")

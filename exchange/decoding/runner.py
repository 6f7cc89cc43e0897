"""The runner core: a decoder, how far it has read, and how many records it has emitted to each stream. Pure.

Driven by asyncio in production and by tests alike. Cold start, restart and the thousandth recovery are one code path:
make the decoder, restore what there is, read forward.
"""

from collections.abc import Callable, Mapping
from typing import NamedTuple

from exchange.decoding.cut import Cut
from exchange.decoding.decoder import Decoder
from exchange.records.positions import End, Position, StreamPosition
from exchange.records.record import Destination
from exchange.streams.local.protocol.block_reader import ReadRun
from exchange.telemetry.reasons import kind_and_reason

_NOWHERE: Destination = ("", "")


class Output(NamedTuple):
    """Records for one stream, at positions that count what the decoder has emitted to it (architecture, rule 2)."""

    partition: str
    stream: str
    first: StreamPosition
    payloads: list[bytes]


_LONGEST_REASON = 200


class DecoderCrashedError(Exception):
    """A decoder has raised. Its state is not to be used any more; what it emitted before is sound."""

    def __init__(self, position: Position, stream: str, error: Exception) -> None:
        super().__init__(kind_and_reason(error)[:_LONGEST_REASON])  # it may repeat a member's message
        self.position = position
        self.stream = stream


class Runner:
    """One decoder over one input partition."""

    def __init__(self, make_decoder: Callable[[], Decoder]) -> None:
        self._make_decoder = make_decoder
        self.decoder = make_decoder()
        self.applied = End(0)
        self.emitted: dict[Destination, int] = {}
        self._collected: dict[Destination, list[bytes]] = {}

    def resume(self, cut: Cut, parts: Mapping[str, bytes]) -> None:
        """Stand where `cut` says, in the state of `parts`; without parts, as new.

        A decoder that has read past the end of an epoch does so too: it never patches its state (architecture, rule 5).
        """
        self.decoder = self._make_decoder()
        if parts:
            self.decoder.restore(parts)
        self.applied = cut.end
        self.emitted = dict(cut.emitted)
        self._collected = {}

    def cut_at(self, position: Position) -> Cut:
        """The cut below `position`, of which everything before has been received."""
        emitted = dict(self.emitted)
        for destination, payloads in self._collected.items():
            emitted[destination] = emitted.get(destination, 0) + len(payloads)
        return Cut(End(position), emitted)

    def receive(self, run: ReadRun) -> None:
        """Apply records in order; what they cause waits in `to_publish`.

        DecoderCrashedError names the record that the decoder could not apply.
        """
        stream, position, stream_position, event_time, sequencing_time, payloads = run
        outputs, collected = self.decoder.outputs, self._collected
        last = _NOWHERE
        waiting: list[bytes] = []
        ahead = stream_position - position
        place: int = position
        try:
            for place, payload in enumerate(payloads, position):
                for destination, output in outputs(place, stream, place + ahead, event_time, sequencing_time, payload):
                    # Most outputs go where the one before them went.
                    if destination is not last:
                        waiting = collected.setdefault(destination, [])
                        last = destination
                    waiting.append(output)
        except Exception as error:
            raise DecoderCrashedError(Position(place), stream, error) from error

    def passed(self, end: End) -> None:
        """Everything below `end` has been received, records of streams that the decoder does not read included."""
        self.applied = end

    def to_publish(self) -> list[Output]:
        """What has been emitted since the last call, with its positions."""
        if not self._collected:
            return []
        outputs = []
        for key, payloads in self._collected.items():
            first = self.emitted.get(key, 0)
            self.emitted[key] = first + len(payloads)
            outputs.append(Output(*key, StreamPosition(first), payloads))
        self._collected = {}
        return outputs

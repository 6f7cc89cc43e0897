"""Quarantine: a record that crashes a decoder is passed over unread, by everybody in the same way. Pure.

Whoever makes a decoder that reads a partition from the log or from a sequencer makes it through `under_quarantine`:
copies, auditors and tools alike, or they would disagree about what the record means.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence

from exchange.decoding.decoder import Decoder
from exchange.decoding.snapshot import Part
from exchange.records.record import Draft, Outputs, Record


def under_quarantine(decoder: Decoder, positions: Collection[int]) -> Decoder:
    """The decoder, which is given none of the records at `positions` of its input."""
    return _UnderQuarantine(decoder, positions) if positions else decoder


class _UnderQuarantine:
    """`outputs` is the decoder's own once the last of the positions is behind it, so that it costs nothing any more."""

    def __init__(self, decoder: Decoder, positions: Collection[int]) -> None:
        self._decoder = decoder
        self._positions = frozenset(positions)
        self._last = max(positions)
        self.kind = decoder.kind
        self.version = decoder.version
        self.outputs = self._outputs

    def reads(self, stream: str) -> bool:
        return self._decoder.reads(stream)

    def apply(self, record: Record) -> Sequence[Draft]:
        return [Draft(*destination, payload) for destination, payload in self.outputs(*record)]

    def _outputs(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        if position in self._positions:
            return self.reject_quarantined(position, stream, stream_position, event_time, sequencing_time, payload)
        if position > self._last:
            self.outputs = self._decoder.outputs
        return self._decoder.outputs(position, stream, stream_position, event_time, sequencing_time, payload)

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        return self._decoder.reject_quarantined(position, stream, stream_position, event_time, sequencing_time, payload)

    def snapshot(self) -> Iterator[Part]:
        return self._decoder.snapshot()

    def restore(self, parts: Mapping[str, bytes]) -> None:
        self._decoder.restore(parts)

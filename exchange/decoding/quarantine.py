"""Quarantine: every reader skips a record that crashes a decoder in the same way. Sans-I/O.

Replicas, auditors and tools must all wrap their decoders with `under_quarantine`, whether they read the log or a
sequencer. Otherwise they would derive different output from the record.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence

from exchange.decoding.decoder import Decoder
from exchange.decoding.snapshot import Part
from exchange.records.record import Draft, Outputs, Record


def under_quarantine(decoder: Decoder, positions: Collection[int]) -> Decoder:
    """Wrap a decoder so that the input records at `positions` are rejected instead of applied."""
    return _QuarantineWrapper(decoder, positions) if positions else decoder


class _QuarantineWrapper:
    """After the last quarantined position, `outputs` is rebound to the decoder's own, which removes the overhead."""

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

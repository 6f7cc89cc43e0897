"""Quarantine: every reader skips a record that crashes a decoder in the same way. Sans-I/O.

Replicas, auditors and tools must all wrap their decoders with `under_quarantine`, whether they read the log or a
sequencer. Otherwise they would derive different output from the record.
"""

from collections.abc import Collection, Iterator, Mapping

from ordinal.exchange.decoding.decoder import Decoder
from ordinal.exchange.decoding.snapshot import Part
from ordinal.exchange.records.positions import Outputs


def under_quarantine(decoder: Decoder, positions: Collection[int]) -> Decoder:
    """Wrap a decoder so that the input records at `positions` are rejected instead of applied."""
    return _QuarantineWrapper(decoder, positions) if positions else decoder


class _QuarantineWrapper:
    """After the last quarantined position, `apply` is rebound to the decoder's own, which removes the overhead."""

    def __init__(self, decoder: Decoder, positions: Collection[int]) -> None:
        self._decoder = decoder
        self._positions = frozenset(positions)
        self._last = max(positions)
        self.kind = decoder.kind
        self.version = decoder.version
        self.apply = self._apply

    def reads(self, stream: str) -> bool:
        return self._decoder.reads(stream)

    def _apply(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        if position in self._positions:
            return self.reject_quarantined(position, stream, stream_position, event_time, sequencing_time, payload)
        if position > self._last:
            self.apply = self._decoder.apply
        return self._decoder.apply(position, stream, stream_position, event_time, sequencing_time, payload)

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        return self._decoder.reject_quarantined(position, stream, stream_position, event_time, sequencing_time, payload)

    def snapshot(self) -> Iterator[Part]:
        return self._decoder.snapshot()

    def restore(self, parts: Mapping[str, bytes]) -> None:
        self._decoder.restore(parts)

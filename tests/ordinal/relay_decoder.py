"""A minimal decoder, which test_added_decoders.py installs in a copy of the sources."""

from collections.abc import Iterator, Mapping

from exchange.decoding.decoder import Part
from exchange.records.positions import Destination, Outputs


class Relay:
    """Republishes one stream unchanged, and counts its records."""

    version = "1"

    def __init__(self, kind: str, stream: str, destination: Destination) -> None:
        self.kind = kind
        self._stream = stream
        self._destination = destination
        self._count = 0

    def reads(self, stream: str) -> bool:
        return stream == self._stream

    def apply(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        self._count += 1
        return [(self._destination, payload)]

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        return [(self._destination, payload)]

    def snapshot(self) -> Iterator[Part]:
        yield Part("count", False, lambda: b"%d" % self._count)

    def restore(self, parts: Mapping[str, bytes]) -> None:
        self._count = int(parts["count"])

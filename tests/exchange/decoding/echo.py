"""A minimal decoder for tests."""

from collections.abc import Iterator, Mapping, Sequence

from exchange.decoding.decoder import Part
from exchange.records.positions import Destination


class Echo:
    """Emits each record to `even` or `odd` of another partition, with a count of all seen. `crash` crashes it."""

    kind = "echo"
    version = "test"

    def __init__(self) -> None:
        self.seen = 0

    def reads(self, stream: str) -> bool:
        return stream == "in"

    def apply(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Sequence[tuple[Destination, bytes]]:
        self.seen += 1
        if payload == b"crash":
            raise ValueError("cannot")
        if payload == b"quiet":
            return ()
        return ((("user-1", "odd" if position % 2 else "even"), b"%d %s" % (self.seen, payload)),)

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Sequence[tuple[Destination, bytes]]:
        return ((("user-1", "even"), b"unread %d" % position),)

    def snapshot(self) -> Iterator[Part]:
        yield Part("seen", False, lambda: b"%d" % self.seen)

    def restore(self, parts: Mapping[str, bytes]) -> None:
        self.seen = int(parts["seen"])


class LaterEcho(Echo):
    """A later version that cannot read Echo's snapshots."""

    version = "later"

    def restore(self, parts: Mapping[str, bytes]) -> None:
        raise ValueError("a snapshot of another format")

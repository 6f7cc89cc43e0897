"""The floor of a log: the record of what retention removes, published before it removes anything (decision 72)."""

from typing import NamedTuple

import msgspec
import zstandard

from ordinal.exchange.streams.jetstream.fold import PartitionFold, StreamFold
from ordinal.exchange.streams.jetstream.subjects import PERMANENT_STREAMS


class StreamCursor(NamedTuple):
    """The state of a stream after the message at `sequence`."""

    sequence: int
    state: StreamFold


class Floor(msgspec.Struct, array_like=True, frozen=True):
    """The log is complete from message `fold.sequence` on. The streams in `tails` are complete after their cursors."""

    fold: PartitionFold
    tails: dict[str, StreamCursor] = {}

    def cursor_of(self, stream: str) -> StreamCursor:
        """Return the earliest point from which a stream can be read."""
        if stream in PERMANENT_STREAMS:
            return StreamCursor(0, StreamFold())
        return self.tails.get(stream) or cursor_in(self.fold, stream)


def cursor_in(fold: PartitionFold, stream: str) -> StreamCursor:
    """Return a stream's part of a partition's state."""
    return StreamCursor(fold.sequence, fold.streams.get(stream, StreamFold()))


def encode_floor(floor: Floor) -> bytes:
    """Encode a floor as a message."""
    return zstandard.ZstdCompressor(write_checksum=True).compress(msgspec.msgpack.encode(floor))


def decode_floor(data: bytes) -> Floor | None:
    """Decode a floor, or return None if it is malformed."""
    try:
        return msgspec.msgpack.decode(zstandard.decompress(data), type=Floor)
    except (zstandard.ZstdError, msgspec.DecodeError):
        return None

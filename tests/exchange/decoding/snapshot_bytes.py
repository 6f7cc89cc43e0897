"""A whole snapshot as one byte string, for comparing and restoring decoder states."""

from collections.abc import Iterable, Mapping

import msgspec

from ordinal.exchange.decoding.decoder import Part
from ordinal.exchange.records.codec import encode


def encode_snapshot(parts: Iterable[Part]) -> bytes:
    """Encode all parts of a snapshot as one canonical byte string."""
    return encode([(part.name, part.immutable, part.encode()) for part in parts])


def decode_snapshot(snapshot: bytes) -> Mapping[str, bytes]:
    """Decode the result of `encode_snapshot` for `Decoder.restore`."""
    return {name: part for name, _, part in msgspec.msgpack.decode(snapshot, type=list[tuple[str, bool, bytes]])}

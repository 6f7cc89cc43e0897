"""The state of a decoder as a sequence of named parts.

Much of a state may be append-only. It is split into parts that never change once full, so each is encoded and published
once and later snapshots refer to it.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

import msgspec

from exchange.records.codec import encode


class Part(NamedTuple):
    """One part of a snapshot.

    `name` is unique within the snapshot. An `immutable` part has the same bytes in every snapshot of the same history
    that contains it, even after a restore. `encode` computes the canonical bytes on demand, and is valid until the
    decoder applies its next record.
    """

    name: str
    immutable: bool
    encode: Callable[[], bytes]


def encode_snapshot(parts: Iterable[Part]) -> bytes:
    """Encode all parts of a snapshot as one canonical byte string."""
    return encode([(part.name, part.immutable, part.encode()) for part in parts])


def decode_snapshot(snapshot: bytes) -> Mapping[str, bytes]:
    """Decode the result of `encode_snapshot` for `Decoder.restore`."""
    return {name: part for name, _, part in msgspec.msgpack.decode(snapshot, type=list[tuple[str, bool, bytes]])}

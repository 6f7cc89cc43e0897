"""The layout of a snapshot in the state partition: its parts, split into pieces, then a table of contents. Sans-I/O.

The table of contents lists each part and its position, so an unchanged part is written once and shared by many
snapshots. Everything read back is verified against its digest before a decoder sees it.
"""

from collections.abc import Container, Iterable, Mapping, Sequence
from hashlib import sha256
from typing import NamedTuple

import msgspec
import zstandard

from ordinal.exchange.decoding.decoder import Part
from ordinal.exchange.records.codec import DECODE_ERRORS, encode
from ordinal.exchange.records.platform.checkpoints import Checkpoint, SnapshotPart, decode_snapshot_part
from ordinal.exchange.records.positions import StreamPosition
from ordinal.exchange.telemetry.reasons import reason_of

PIECE_BYTES = 128 * 1024
"""Parts are split into pieces of this size to stay within the record size limit."""
_CONTENTS = "contents"
_COMPRESSOR = zstandard.ZstdCompressor(level=1)
"""A fast level: snapshots must be cheap, and their data is repetitive enough to compress well."""


class EncodedPart(NamedTuple):
    """A part ready to publish: its compressed data and the SHA-256 of the uncompressed bytes.

    `data` is None for an immutable part that is already in the stream.
    """

    name: str
    digest: bytes
    data: bytes | None


class StoredPart(NamedTuple):
    """The location of a part's pieces in the replica's snapshot stream."""

    name: str
    digest: bytes
    at: StreamPosition
    pieces: int


class UnusableSnapshotError(ValueError):
    """A checkpoint's snapshot is missing or corrupt. The caller should try the previous checkpoint."""


def encode_part(part: Part, known: Container[str]) -> EncodedPart:
    """Encode a part for publishing. `known` names the parts that are already in the stream."""
    if part.immutable and part.name in known:
        return EncodedPart(part.name, b"", None)
    raw = part.encode()
    return EncodedPart(part.name, sha256(raw).digest(), _COMPRESSOR.compress(raw))


def split_into_records(name: str, data: bytes) -> list[bytes]:
    """Split a part, or the table of contents, into records."""
    pieces = range(0, max(1, len(data)), PIECE_BYTES)
    return [
        encode(SnapshotPart(name, number, len(pieces), data[start : start + PIECE_BYTES]))
        for number, start in enumerate(pieces)
    ]


def contents_records(parts: Iterable[StoredPart]) -> list[bytes]:
    """Return the records of a snapshot's table of contents."""
    return split_into_records(_CONTENTS, encode(tuple(parts)))


def digest_of(parts: Iterable[StoredPart]) -> bytes:
    """Return the state digest. It covers the parts' names and digests but not their positions."""
    return sha256(encode([(part.name, part.digest) for part in parts])).digest()


def digest_of_state(parts: Iterable[Part], cache: dict[str, bytes]) -> bytes:
    """Return the digest that a checkpoint of this snapshot would have. `cache` keeps the digests of immutable parts."""
    stored = []
    for part in parts:
        digest = cache.get(part.name) or sha256(part.encode()).digest()
        if part.immutable:
            cache[part.name] = digest
        stored.append(StoredPart(part.name, digest, StreamPosition(0), 0))
    return digest_of(stored)


def read_contents(checkpoint: Checkpoint, payloads: Sequence[bytes]) -> list[StoredPart]:
    """Decode and verify a checkpoint's table of contents. Raises UnusableSnapshotError."""
    data = _join_pieces(_CONTENTS, checkpoint.contents_pieces, payloads)
    try:
        parts = msgspec.msgpack.decode(data, type=list[StoredPart])
    except DECODE_ERRORS as error:
        raise UnusableSnapshotError("the snapshot's table of contents is malformed") from error
    if digest_of(parts) != checkpoint.digest:
        raise UnusableSnapshotError("digest mismatch in the snapshot's table of contents")
    return parts


def read_part(part: StoredPart, payloads: Sequence[bytes]) -> bytes:
    """Verify a part and return its compressed bytes. Raises UnusableSnapshotError."""
    data = _join_pieces(part.name, part.pieces, payloads)
    if sha256(decompress(data)).digest() != part.digest:
        raise UnusableSnapshotError(f"digest mismatch in snapshot part {part.name!r}")
    return data


def decompress(data: bytes) -> bytes:
    """Decompress a part. Raises UnusableSnapshotError."""
    try:
        return zstandard.decompress(data)
    except zstandard.ZstdError as error:
        raise UnusableSnapshotError(f"cannot decompress a snapshot part: {reason_of(error)}") from error


def decompress_parts(parts: Mapping[str, bytes]) -> dict[str, bytes]:
    """Decompress all parts for `Decoder.restore`."""
    return {name: decompress(data) for name, data in parts.items()}


def _join_pieces(name: str, pieces: int, payloads: Sequence[bytes]) -> bytes:
    try:
        found = [decode_snapshot_part(payload) for payload in payloads]
    except DECODE_ERRORS as error:
        raise UnusableSnapshotError(f"a piece of {name!r} is malformed") from error
    if [(part.name, part.piece, part.pieces) for part in found] != [(name, piece, pieces) for piece in range(pieces)]:
        raise UnusableSnapshotError(f"snapshot part {name!r} is not at its recorded position")
    return b"".join(part.data for part in found)

"""The layout of a snapshot in the state partition: its parts, split into pieces, then a table of contents. Sans-I/O.

The table of contents lists each part and its position, so an unchanged part is written once and shared by many
snapshots. Everything read back is verified against its digest before a decoder sees it.

Two features keep a checkpoint small (decision 240). Snapshots from releases before 1.3 use neither.

- A part may be stored as its changes since an earlier version, which is called its base (see `compression.py`).
- The checkpoint record lists the ends of only a few output streams. The rest are in the part OUTPUTS.
"""

from collections.abc import Iterable, Mapping, Sequence
from hashlib import sha256
from typing import NamedTuple

import msgspec
import zstandard

from exchange.decoding.checkpoints.compression import (
    Compressed,
    compress_base,
    compress_changes,
    compress_whole,
)
from exchange.decoding.decoder import Part
from exchange.decoding.runner import Cut
from exchange.records.codec import DECODE_ERRORS, encode
from exchange.records.platform.checkpoints import Checkpoint, SnapshotPart, decode_snapshot_part
from exchange.records.positions import Destination, End, StreamPosition
from exchange.runtime.reasons import reason_of

PIECE_BYTES = 128 * 1024
"""Parts are split into pieces of this size to stay within the record size limit."""
OUTPUTS = "_outputs"
"""The name of an extra part, which has the ends of the output streams that the checkpoint record does not list.

This part does not belong to the decoder's state.
"""
_CONTENTS = "contents"
_MIN_SHARED_BYTES = 2_048
"""The size in bytes below which a mutable part is written whole in every snapshot.

It is compared with the compressed size of the stored base. A part can be stored as changes only if its uncompressed
size reaches this value too.

Reusing an old copy of a smaller part would save little. It would also hold back retention, which cannot remove a copy
that is in use, or anything written after it.
"""


class EncodedPart(NamedTuple):
    """A part that is ready to publish: its compressed `data`, and the SHA-256 of its uncompressed bytes.

    `data` is None if the snapshot stream already has the part. If `is_changes` is set, `data` has only the changes
    since a base that the stream already has.
    """

    name: str
    digest: bytes
    data: bytes | None
    is_changes: bool = False


class StoredPart(NamedTuple):
    """Where a part is stored in the replica's snapshot stream.

    Its base is `pieces` records from position `at`. Its changes, if any, are `changes_pieces` records from
    `changes_at`. `changes_bytes` is the total size of the changes that all snapshots have written for this base.
    """

    name: str
    digest: bytes
    at: StreamPosition
    pieces: int
    changes_at: StreamPosition = StreamPosition(0)
    changes_pieces: int = 0
    changes_bytes: int = 0


class _Contents(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A stored table of contents. Releases before 1.3 stored the bare list."""

    parts: list[StoredPart]
    is_compact: bool = True
    """Unused. It must stay, because stored snapshots have this key, and unknown fields are rejected."""


class Reusable(NamedTuple):
    """The earlier parts to which a snapshot may refer, by name."""

    stored: Mapping[str, StoredPart]
    data: Mapping[str, Compressed]


NO_REUSE = Reusable({}, {})
_decode_contents = msgspec.msgpack.Decoder(_Contents | list[StoredPart]).decode


class UnusableSnapshotError(ValueError):
    """A checkpoint's snapshot is missing or corrupt. The caller should try the previous checkpoint."""


def encode_part(part: Part, reusable: Reusable = NO_REUSE) -> EncodedPart:
    """Encode a part for publishing: whole, as its changes, or with no data if the stored copy can be used again.

    `reusable` has the earlier copies. A mutable part is encoded whole if its earlier copy is small, or if its changes
    have grown too large.
    """
    earlier = reusable.stored.get(part.name)
    if part.immutable and earlier is not None:
        return EncodedPart(part.name, earlier.digest, None)
    raw = part.encode()
    digest = sha256(raw).digest()
    allows_changes = not part.immutable and len(raw) >= _MIN_SHARED_BYTES
    if earlier is not None and len(base := reusable.data[part.name].base) >= _MIN_SHARED_BYTES:
        if earlier.digest == digest:
            return EncodedPart(part.name, digest, None)
        changes = compress_changes(base, raw) if allows_changes else None
        # Each snapshot writes all the changes since the base, so the changes keep growing. Add up the sizes of the
        # changes that all snapshots have written for this base, including this one. If the sum reaches the size of the
        # base, write a new base instead.
        if changes is not None and earlier.changes_bytes + len(changes) < len(base):
            return EncodedPart(part.name, digest, changes, is_changes=True)
    return EncodedPart(part.name, digest, compress_base(raw) if allows_changes else compress_whole(raw))


def build_outputs_part(ends: Mapping[Destination, int]) -> Part:
    """Return the snapshot part OUTPUTS, which holds the given end of each output stream."""
    return Part(OUTPUTS, immutable=False, encode=lambda: msgspec.msgpack.encode(ends))


def read_cut(checkpoint: Checkpoint, parts: Mapping[str, Compressed]) -> Cut:
    """Return the cut of a checkpoint. `parts` must include OUTPUTS if its snapshot does. Raises ValueError."""
    emitted = {(output.partition, output.stream): output.stream_end for output in checkpoint.outputs}
    if OUTPUTS in parts:
        emitted |= msgspec.msgpack.decode(decompress(parts[OUTPUTS]), type=dict[Destination, int])
    return Cut(End(checkpoint.input_end), emitted)


def split_into_records(name: str, data: bytes) -> list[bytes]:
    """Split a part, or the table of contents, into records."""
    pieces = range(0, max(1, len(data)), PIECE_BYTES)
    return [
        encode(SnapshotPart(name, number, len(pieces), data[start : start + PIECE_BYTES]))
        for number, start in enumerate(pieces)
    ]


def contents_records(parts: list[StoredPart]) -> list[bytes]:
    """Return the records of a snapshot's table of contents."""
    return split_into_records(_CONTENTS, msgspec.msgpack.encode(_Contents(parts)))


def digest_of(parts: Iterable[StoredPart]) -> bytes:
    """Return the state digest. It covers the name and digest of each part except OUTPUTS, but no positions."""
    return sha256(encode([(part.name, part.digest) for part in parts if part.name != OUTPUTS])).digest()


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
        table = _decode_contents(data)
    except DECODE_ERRORS as error:
        raise UnusableSnapshotError("the snapshot's table of contents is malformed") from error
    parts = table.parts if isinstance(table, _Contents) else table
    if digest_of(parts) != checkpoint.digest:
        raise UnusableSnapshotError("digest mismatch in the snapshot's table of contents")
    return parts


def read_part(part: StoredPart, base: Sequence[bytes], changes: Sequence[bytes]) -> Compressed:
    """Join and verify the records of a part. Raises UnusableSnapshotError."""
    data = Compressed(_join_pieces(part.name, part.pieces, base), _join_pieces(part.name, part.changes_pieces, changes))
    if sha256(decompress(data)).digest() != part.digest:
        raise UnusableSnapshotError(f"digest mismatch in snapshot part {part.name!r}")
    return data


def decompress(data: Compressed) -> bytes:
    """Decompress a part. Raises UnusableSnapshotError."""
    try:
        return data.decompress()
    except zstandard.ZstdError as error:
        raise UnusableSnapshotError(f"cannot decompress a snapshot part: {reason_of(error)}") from error


def decompress_parts(parts: Mapping[str, Compressed]) -> dict[str, bytes]:
    """Decompress the parts of the state for `Decoder.restore`."""
    return {name: decompress(data) for name, data in parts.items() if name != OUTPUTS}


def _join_pieces(name: str, pieces: int, payloads: Sequence[bytes]) -> bytes:
    try:
        found = [decode_snapshot_part(payload) for payload in payloads]
    except DECODE_ERRORS as error:
        raise UnusableSnapshotError(f"a piece of {name!r} is malformed") from error
    if [(part.name, part.piece, part.pieces) for part in found] != [(name, piece, pieces) for piece in range(pieces)]:
        raise UnusableSnapshotError(f"snapshot part {name!r} is not at its recorded position")
    return b"".join(part.data for part in found)

"""How a snapshot lies in a stream of the state partition: its parts in pieces, then its contents. Pure.

The contents name every part and where it stands, so that a part which has not changed is written once and referred to
by many snapshots. Whatever is read back is held to its digest before a decoder sees it.
"""

from collections.abc import Container, Iterable, Mapping, Sequence
from hashlib import sha256
from typing import Any, NamedTuple

import zstandard

from exchange.decoding.snapshot import Part
from exchange.records.codec import decode, encode
from exchange.records.platform.checkpoints import Checkpoint, SnapshotPart, snapshot_part
from exchange.records.positions import StreamPosition
from exchange.telemetry.reasons import reason_of

PIECE_BYTES = 128 * 1024
"""A part is cut into records of this size, so that a large one fits wherever records fit."""
_CONTENTS = "contents"
_COMPRESSOR = zstandard.ZstdCompressor(level=1)
"""The quickest level: a snapshot must cost little, and most of it is alike anyway."""


class EncodedPart(NamedTuple):
    """A part as it is published: compressed, and the SHA-256 of the bytes before that.

    `data` None: the part lasts and stands in the stream already.
    """

    name: str
    digest: bytes
    data: bytes | None


class StoredPart(NamedTuple):
    """Where the pieces of a part stand in the copy's snapshot stream."""

    name: str
    digest: bytes
    at: StreamPosition
    pieces: int


class UnusableSnapshotError(ValueError):
    """What a checkpoint names is not there, or is not what it was: the one before it is to be used."""


def encode_part(part: Part, known: Container[str]) -> EncodedPart:
    """A part ready to be published; `known` are the parts that stand in the stream."""
    if part.lasting and part.name in known:
        return EncodedPart(part.name, b"", None)
    raw = part.encode()
    return EncodedPart(part.name, sha256(raw).digest(), _COMPRESSOR.compress(raw))


def records_of(name: str, data: bytes) -> list[bytes]:
    """The records that carry a part, or the contents, in order."""
    pieces = range(0, max(1, len(data)), PIECE_BYTES)
    return [
        encode(snapshot_part(name, number, len(pieces), data[start : start + PIECE_BYTES]))
        for number, start in enumerate(pieces)
    ]


def contents_records(parts: Iterable[StoredPart]) -> list[bytes]:
    """The records of a snapshot's contents."""
    return records_of(_CONTENTS, encode(tuple(parts)))


def digest_of(parts: Iterable[StoredPart]) -> bytes:
    """What equal states have in common: names and digests, not where the parts stand."""
    return sha256(encode([(part.name, part.digest) for part in parts])).digest()


def digest_of_state(parts: Iterable[Part], lasting: dict[str, bytes]) -> bytes:
    """The digest that a checkpoint of this snapshot has. `lasting` keeps digests of lasting parts from call to call."""
    stored = []
    for part in parts:
        digest = lasting.get(part.name) or sha256(part.encode()).digest()
        if part.lasting:
            lasting[part.name] = digest
        stored.append(StoredPart(part.name, digest, StreamPosition(0), 0))
    return digest_of(stored)


def read_contents(checkpoint: Checkpoint, payloads: Sequence[bytes]) -> list[StoredPart]:
    """The parts that a checkpoint's contents name. Raises UnusableSnapshotError."""
    data = _joined(_CONTENTS, checkpoint.contents_pieces, payloads)
    try:
        parts = [StoredPart(*fields) for fields in decode(data)]
        digest = digest_of(parts)
    except (ValueError, TypeError) as error:
        raise UnusableSnapshotError("its contents are malformed") from error
    if digest != checkpoint.digest:
        raise UnusableSnapshotError("its contents have another digest")
    return parts


def read_part(part: StoredPart, payloads: Sequence[bytes]) -> bytes:
    """The compressed bytes of a part, verified. Raises UnusableSnapshotError."""
    data = _joined(part.name, part.pieces, payloads)
    if sha256(decompress(data)).digest() != part.digest:
        raise UnusableSnapshotError(f"part {part.name!r} has another digest")
    return data


def decompress(data: bytes) -> bytes:
    """The bytes of a part. Raises UnusableSnapshotError."""
    try:
        return zstandard.decompress(data)
    except zstandard.ZstdError as error:
        raise UnusableSnapshotError(f"a part does not decompress: {reason_of(error)}") from error


def decompressed(parts: Mapping[str, bytes]) -> dict[str, bytes]:
    """The parts as `Decoder.restore` takes them."""
    return {name: decompress(data) for name, data in parts.items()}


def _joined(name: str, pieces: int, payloads: Sequence[bytes]) -> bytes:
    found: list[Any] = []
    for payload in payloads:
        try:
            found.append(SnapshotPart(*decode(payload)))
        except (ValueError, TypeError) as error:
            raise UnusableSnapshotError(f"a piece of {name!r} is malformed") from error
    if [(part.name, part.piece, part.pieces) for part in found] != [(name, piece, pieces) for piece in range(pieces)]:
        raise UnusableSnapshotError(f"{name!r} is not where it should be")
    return b"".join(part.data for part in found)

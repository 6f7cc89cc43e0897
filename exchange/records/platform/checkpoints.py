"""Decoder checkpoints: a cut, and the location of its snapshot in the state partition.

Each replica has a checkpoint stream in the command partition. At start-up it reads that stream, whose last record is
the latest checkpoint. Its snapshots are in a corresponding stream of the state partition.
"""

from collections.abc import Sequence
from typing import NamedTuple

from exchange.records.kinds import Kind

STREAMS = "checkpoints/"
"""The name prefix of checkpoint streams."""

CHECKPOINTS_KEPT = 3
"""The number of checkpoints that stay usable per replica. Start-up tries them newest first."""


class CutEntry(NamedTuple):
    """One stream of a cut: the stream end, where a consumer resumes, and the corresponding partition end.

    Every record below `stream_end` has a partition position below `end`. If `stream` is None, the entry describes the
    whole partition as a decoder's input, and the two ends are equal.
    """

    partition: str
    stream: str | None
    stream_end: int
    end: int


class Checkpoint(NamedTuple):
    """A settled cut with its snapshot. The first entry of `cut` is the decoder's input; the rest are its outputs.

    The snapshot's table of contents occupies `contents_pieces` records of the state stream, starting at `contents_at`.
    Its parts precede it, starting at `parts_from`. `digest` is the SHA-256 of the parts' names and digests, so equal
    states have equal digests.
    """

    kind: int
    decoder: str
    partition: str
    tag: str
    version: str
    source_digest: str
    """Provenance only: identifies the code of the process that took the checkpoint."""
    cut: Sequence[CutEntry]
    parts_from: int
    contents_at: int
    contents_pieces: int
    digest: bytes


class SnapshotPart(NamedTuple):
    """One piece (0 to `pieces` - 1) of a named snapshot part. The part is compressed before it is split."""

    kind: int
    name: str
    piece: int
    pieces: int
    data: bytes


def checkpoint_stream(decoder: str, partition: str, tag: str) -> str:
    """Return the name of a replica's checkpoint stream in the command partition."""
    return f"{STREAMS}{snapshot_stream(decoder, partition, tag)}"


def snapshot_stream(decoder: str, partition: str, tag: str) -> str:
    """Return the name of a replica's snapshot stream in the state partition."""
    return f"{decoder}/{partition}/{tag}"


def checkpoint(
    decoder: str,
    partition: str,
    tag: str,
    version: str,
    source_digest: str,
    cut: Sequence[CutEntry],
    parts_from: int,
    contents_at: int,
    contents_pieces: int,
    digest: bytes,
) -> Checkpoint:
    """Build a Checkpoint record."""
    return Checkpoint(
        Kind.CHECKPOINT,
        decoder,
        partition,
        tag,
        version,
        source_digest,
        cut,
        parts_from,
        contents_at,
        contents_pieces,
        digest,
    )


def snapshot_part(name: str, piece: int, pieces: int, data: bytes) -> SnapshotPart:
    """Build a SnapshotPart record."""
    return SnapshotPart(Kind.SNAPSHOT_PART, name, piece, pieces, data)

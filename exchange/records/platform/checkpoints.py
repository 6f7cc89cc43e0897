"""Checkpoints of decoders: a cut, and where in the state partition the state lies that accounts for it.

Each copy of a decoder has a stream of checkpoints in the command partition: the durable name that a start asks, whose
last record is the latest. Its snapshots stand in a stream of the same name in the state partition.
"""

from collections.abc import Sequence
from typing import NamedTuple

from exchange.records.kinds import Kind

STREAMS = "checkpoints/"
"""Begins the names of checkpoint streams."""

CHECKPOINTS_KEPT = 3
"""Of each copy so many of the latest checkpoints stay usable: a start tries as many, from the latest back."""


class Place(NamedTuple):
    """One stream of a cut on both axes, as ends: the stream's, where a consumer resumes, and its partition's.

    Below the partition's `end` stands everything below `stream_end`. `stream` None means the partition itself, as a
    decoder reads it: then the two are one.
    """

    partition: str
    stream: str | None
    stream_end: int
    end: int


class Checkpoint(NamedTuple):
    """Everything that `cut` names is settled. Its first place is the decoder's input, the others are its outputs.

    The snapshot's contents are the `contents_pieces` records of the state stream from `contents_at` on, its parts stand
    before them, from `parts_from` on. `digest` is the SHA-256 of the names and digests of the parts, so that equal
    states have equal digests.
    """

    kind: int
    decoder: str
    partition: str
    tag: str
    version: str
    source_digest: str
    """Provenance only: identifies the code of the process that took the checkpoint."""
    cut: Sequence[Place]
    parts_from: int
    contents_at: int
    contents_pieces: int
    digest: bytes


class SnapshotPart(NamedTuple):
    """One piece of a named part of a snapshot, `piece` from 0 to `pieces` - 1, compressed as a whole."""

    kind: int
    name: str
    piece: int
    pieces: int
    data: bytes


def checkpoint_stream(decoder: str, partition: str, tag: str) -> str:
    """The stream of a copy's checkpoints, in the command partition."""
    return f"{STREAMS}{snapshot_stream(decoder, partition, tag)}"


def snapshot_stream(decoder: str, partition: str, tag: str) -> str:
    """The stream of a copy's snapshots, in the state partition."""
    return f"{decoder}/{partition}/{tag}"


def checkpoint(
    decoder: str,
    partition: str,
    tag: str,
    version: str,
    source_digest: str,
    cut: Sequence[Place],
    parts_from: int,
    contents_at: int,
    contents_pieces: int,
    digest: bytes,
) -> Checkpoint:
    """A Checkpoint with its kind filled in."""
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
    """A SnapshotPart with its kind filled in."""
    return SnapshotPart(Kind.SNAPSHOT_PART, name, piece, pieces, data)

"""Decoder checkpoints: a cut, and the location of its snapshot in the state partition.

Each replica has a checkpoint stream in the command partition. At start-up it reads that stream, whose last record is
the latest checkpoint. Its snapshots are in a corresponding stream of the state partition.
"""

from collections.abc import Callable

import msgspec

from exchange.records.codec import Payload
from exchange.records.kinds import Kind

STREAMS = "checkpoints/"
"""The name prefix of checkpoint streams."""

CHECKPOINTS_KEPT = 3
"""The number of checkpoints that stay usable per replica. Start-up tries them newest first."""

LISTED_OUTPUTS = 16
"""The most output streams that a new checkpoint record lists. Retention never removes that record."""


class OutputEnd(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The end of one output stream at a cut. Its records below `stream_end` are all below `partition_end`."""

    partition: str
    stream: str
    stream_end: int
    partition_end: int


class Checkpoint(Payload, frozen=True, tag=Kind.CHECKPOINT.value):
    """A durable cut with its snapshot: the decoder had applied `partition` up to `input_end` and written `outputs`.

    The snapshot's table of contents occupies `contents_pieces` records of the state stream, from `contents_position`.
    Its parts precede it, from `first_part_position`. `digest` is the SHA-256 of the parts' names and digests, so equal
    states have equal digests. From release 1.3 on, the ends of output streams after the first 16 may be in the
    snapshot instead of in `outputs`.
    """

    decoder: str
    partition: str
    tag: str
    version: str
    source_digest: str
    """Provenance only: identifies the code of the process that took the checkpoint."""
    input_end: int
    outputs: list[OutputEnd]
    first_part_position: int
    contents_position: int
    contents_pieces: int
    digest: bytes


class SnapshotPart(Payload, frozen=True, tag=Kind.SNAPSHOT_PART.value):
    """One piece (0 to `pieces` - 1) of a named snapshot part. The part is compressed before it is split."""

    name: str
    piece: int
    pieces: int
    data: bytes


decode_checkpoint: Callable[[bytes], Checkpoint] = msgspec.msgpack.Decoder(Checkpoint).decode
decode_snapshot_part: Callable[[bytes], SnapshotPart] = msgspec.msgpack.Decoder(SnapshotPart).decode


def checkpoint_stream(decoder: str, partition: str, tag: str) -> str:
    """Return the name of a replica's checkpoint stream in the command partition."""
    return f"{STREAMS}{snapshot_stream(decoder, partition, tag)}"


def snapshot_stream(decoder: str, partition: str, tag: str) -> str:
    """Return the name of a replica's snapshot stream in the state partition."""
    return f"{decoder}/{partition}/{tag}"

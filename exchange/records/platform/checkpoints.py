"""Decoder checkpoints: a cut, and the location of its snapshot in the state partition.

Each replica writes its checkpoints to its own stream in the command partition, and its snapshots to its own stream in
the state partition. At start-up it reads its checkpoint stream, whose last record is the latest checkpoint.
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
"""The maximum number of output streams that a new Checkpoint record lists. Any others are listed in the snapshot.

The record must stay small, because retention never removes it.
"""


class OutputEnd(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The end of one output stream at a cut.

    The decoder had written `stream_end` records to `stream`. They all have partition positions below `partition_end`.
    """

    partition: str
    stream: str
    stream_end: int
    partition_end: int


class Checkpoint(Payload, frozen=True, tag=Kind.CHECKPOINT.value):
    """A durable cut with its snapshot: the decoder had read `partition` up to `input_end`, and had written `outputs`.

    The snapshot is in the replica's stream of the state partition. The snapshot's parts start at `first_part_position`.
    They are followed by a table of contents, which starts at `contents_position` and is `contents_pieces` records long.

    `digest` is the SHA-256 of the parts' names and digests, so equal states have equal digests. From release 1.3 on,
    `outputs` lists at most 16 output streams. The ends of any further output streams are in the snapshot.
    """

    decoder: str
    partition: str
    tag: str
    version: str
    source_digest: str
    """Identifies the code of the process that took the checkpoint. It is only for information."""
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

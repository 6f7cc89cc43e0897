"""Reads checkpoints directly from a log, so that tools can replay from the nearest one."""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping
from heapq import merge
from itertools import islice
from typing import NamedTuple, Protocol, TypeVar

from ordinal.exchange.decoding.checkpoints.stored_snapshot import decompress_parts, read_contents, read_part
from ordinal.exchange.decoding.cut import Cut, cut_of
from ordinal.exchange.records.partitions import COMMAND, STATE
from ordinal.exchange.records.platform.checkpoints import (
    CHECKPOINTS_KEPT,
    Checkpoint,
    checkpoint_stream,
    decode_checkpoint,
    snapshot_stream,
)
from ordinal.exchange.records.positions import End, Record, StreamPosition
from ordinal.exchange.streams.api import History, LogError


class Restorable(Protocol):
    """A decoder, or another reader of its snapshots."""

    @property
    def kind(self) -> str:
        """The kind of decoder that writes the snapshots."""

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Load a snapshot. Raises ValueError if it has another format."""


DecoderT = TypeVar("DecoderT", bound=Restorable)


class LoggedCheckpoint(NamedTuple):
    """A record of a checkpoint stream and its decoded payload."""

    record: Record
    checkpoint_record: Checkpoint

    @property
    def end(self) -> End:
        """The input end that the checkpoint covers."""
        return cut_of(self.checkpoint_record).end


def restore_nearest(log: History, make: Callable[[], DecoderT], partition: str, end: End) -> tuple[DecoderT, Cut]:
    """Restore a decoder from any replica's last checkpoint at or below the input `end`. Return it and its cut.

    If a snapshot is corrupt, removed or unreadable by this version, the previous one is tried. If none is usable, the
    decoder is in its initial state.
    """
    replicas = _replicas(log, make().kind, partition)
    nearest = merge(*(_back_from(log, replica, end) for replica in replicas), key=_end, reverse=True)
    for checkpoint in islice(nearest, len(replicas) * CHECKPOINTS_KEPT):
        decoder = make()
        try:
            decoder.restore(_read_parts(log, checkpoint.checkpoint_record))
        except (ValueError, LogError):
            continue
        return decoder, cut_of(checkpoint.checkpoint_record)
    return make(), Cut(End(0), {})


def checkpoints_from(log: History, kind: str, partition: str, end: End) -> Iterator[LoggedCheckpoint]:
    """Yield all replicas' checkpoints at or above the input `end`, ordered by cut."""
    return merge(*(_forward_from(log, replica, end) for replica in _replicas(log, kind, partition)), key=_end)


def _replicas(log: History, kind: str, partition: str) -> list[tuple[str, int]]:
    """Return the name and end of each replica's checkpoint stream."""
    stream_ends = log.partitions[COMMAND].stream_ends if COMMAND in log.partitions else {}
    prefix = checkpoint_stream(kind, partition, "")
    return [(name, end) for name, end in stream_ends.items() if name.startswith(prefix)]


def _back_from(log: History, replica: tuple[str, int], end: End) -> Iterator[LoggedCheckpoint]:
    name, _ = replica
    for index in reversed(range(_count_up_to(log, replica, end))):
        yield _checkpoint_at(log, name, index)


def _forward_from(log: History, replica: tuple[str, int], end: End) -> Iterator[LoggedCheckpoint]:
    first = StreamPosition(_count_up_to(log, replica, End(end - 1)))
    for record in log.stream_records(COMMAND, replica[0], first):
        yield LoggedCheckpoint(record, decode_checkpoint(record.payload))


def _count_up_to(log: History, replica: tuple[str, int], end: End) -> int:
    """Count a replica's checkpoints at or below `end`. Searches backwards, since most callers want the latest."""
    name, count = replica
    lookback = 1
    while lookback < count and _checkpoint_at(log, name, count - lookback).end > end:
        lookback *= 2
    low = max(0, count - lookback)
    return bisect_right(range(count), end, lo=low, key=lambda index: _checkpoint_at(log, name, index).end)


def _checkpoint_at(log: History, name: str, index: int) -> LoggedCheckpoint:
    record = next(log.stream_records(COMMAND, name, StreamPosition(index)))
    return LoggedCheckpoint(record, decode_checkpoint(record.payload))


def _end(checkpoint: LoggedCheckpoint) -> End:
    return checkpoint.end


def _read_parts(log: History, checkpoint_record: Checkpoint) -> Mapping[str, bytes]:
    stream = snapshot_stream(checkpoint_record.decoder, checkpoint_record.partition, checkpoint_record.tag)

    def payloads(first: int, count: int) -> list[bytes]:
        return [record.payload for record in islice(log.stream_records(STATE, stream, StreamPosition(first)), count)]

    contents = read_contents(
        checkpoint_record, payloads(checkpoint_record.contents_position, checkpoint_record.contents_pieces)
    )
    return decompress_parts({part.name: read_part(part, payloads(part.at, part.pieces)) for part in contents})

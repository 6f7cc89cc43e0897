"""Log metadata: partitions, epochs, streams and segment indexes (architecture, streams).

The metadata is kept in a LogTable, which is built by applying blocks in order. A sealed segment's index file includes
the LogTable as of that segment's end. Start-up therefore reads only the last index and the active segment, however long
the log is.

The sequencer and each extra committer have a replica of the log. These replicas are compared by the sequencer starts
that they contain (architecture, epochs).
"""

from array import array
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgpack
import msgspec

from exchange.records.platform.bindings import StreamOwned, decode_binding
from exchange.records.positions import End, Epoch, Position, StreamEnd, StreamPosition, skip_lost
from exchange.runtime.times import LogTimeNs
from exchange.streams.local.protocol.block import (
    BINDING_NUMBER,
    BINDING_STREAM,
    HEADER_SIZE,
    MOVED_EPOCH,
    BlockHeader,
    Run,
)

INDEX_GRAIN = 64 * 1024
"""The resolution of an index, in bytes of log. Each partition and stream has at most one entry per INDEX_GRAIN."""
StreamKey = tuple[int, int]
"""A stream's identity in a log: (partition number, stream number)."""


class SequencerStart(NamedTuple):
    """A sequencer start, uniquely identified by its epoch, log offset and time.

    `settle_level` is the number of committers that must sync a record of that epoch before it is durable.
    """

    epoch: Epoch
    offset: int
    time: LogTimeNs
    settle_level: int


class LogState(NamedTuple):
    """A summary of one replica of a log, for comparing it with others: its sequencer starts and its end offset.

    - `complete` is False if the replica may have lost data that it once held.
    - `sequencer_synced` is how far the sequencer had synced its own disk, according to the replica's last block.
    - `venue_id` is "" if the replica has no ID.
    """

    starts: tuple[SequencerStart, ...] = ()
    end: int = 0
    complete: bool = True
    sequencer_synced: int = 0
    venue_id: str = ""


def shared_end(one: LogState, other: LogState) -> int:
    """Return the log offset up to which two replicas of a log are identical.

    Only one sequencer writes between two sequencer starts. Two replicas that contain the same start therefore agree
    from there on, until one of them ends or has a start that the other lacks.
    """
    shared = 0
    while shared < min(len(one.starts), len(other.starts)) and one.starts[shared] == other.starts[shared]:
        shared += 1
    if shared == 0:
        return 0
    return min(
        log_state.starts[shared].offset if shared < len(log_state.starts) else log_state.end
        for log_state in (one, other)
    )


def latest(replicas: Mapping[str, LogState]) -> str:
    """Return the name of the most up-to-date replica of a log.

    That is the one with the latest sequencer start. If several have that start, it is the longest of them.
    """
    return max(replicas, key=lambda name: (replicas[name].starts[-1:], replicas[name].end))


def is_same_venue(one: LogState, other: LogState) -> bool:
    """Return whether two replicas can belong to the same log: their first starts match, or one is empty."""
    return not one.starts or not other.starts or one.starts[0] == other.starts[0]


def explain_conflict(own: LogState, other: LogState) -> str:
    """Return why a committer's log, `other`, must not be truncated to match the sequencer's, or "" if it may be.

    After a crash, a committer may have blocks that the sequencer had not synced yet. Those were never durable, so they
    may be truncated. But a crash cannot explain two other differences:

    - The committer has a block that the sequencer once synced but no longer has.
    - The committer has a sequencer start that the sequencer lacks. The sequencer syncs each start before sending it to
      any committer.
    """
    if other.starts and other.starts[-1] not in own.starts:
        return "has an epoch that the sequencer's log lacks"
    if other.starts[-1:] != own.starts[-1:] and other.sequencer_synced > shared_end(own, other):
        return "has records that the sequencer's log has lost"
    return ""


@dataclass(slots=True)
class LoggedStream:
    """A stream's name, number within its partition, end, and latest fencing token (0 if never owned)."""

    name: str
    number: int
    end: StreamEnd
    fencing_token: int = 0


@dataclass(slots=True)
class LoggedPartition:
    """A partition: its end, its epochs as (epoch, first position), its streams by number, its last sequencing time."""

    name: str
    number: int
    end: End = End(0)
    epochs: list[tuple[Epoch, Position]] = field(default_factory=list)
    streams: dict[int, LoggedStream] = field(default_factory=dict)
    sequencing_time: LogTimeNs = LogTimeNs(0)
    lost_ranges: list[tuple[End, Position]] = field(default_factory=list)
    """The half-open ranges of positions that accepted losses have skipped. No two are adjacent."""

    def stream(self, name: str) -> LoggedStream | None:
        """Return the named stream, or None."""
        return next((stream for stream in self.streams.values() if stream.name == name), None)

    def epoch_starts(self, epoch: Epoch) -> None:
        """Begin a new epoch at the current end."""
        self.epochs.append((epoch, Position(self.end)))
        if BINDING_NUMBER not in self.streams:
            self.streams[BINDING_NUMBER] = LoggedStream(BINDING_STREAM, BINDING_NUMBER, StreamEnd(0))

    def skip_to(self, position: Position) -> None:
        """Move the end forward to `position`, and record the skipped positions as a lost range."""
        is_adjacent = self.lost_ranges and End(self.lost_ranges[-1][1]) == self.end
        first = self.lost_ranges.pop()[0] if is_adjacent else self.end
        self.lost_ranges.append((first, position))
        self.end = End(position)

    def cut_after(self, epoch: Epoch) -> Position | None:
        """Return the position at which `epoch` ended, or None if it is the current epoch.

        If a reader received records at or beyond that position during `epoch`, those records have been lost.
        """
        return next((start for number, start in self.epochs if number > epoch), None)


class TableError(ValueError):
    """A block is out of sequence, so the log is not one that this program wrote."""


class LogTable:
    """A log's partitions, by number, and its sequencer starts."""

    def __init__(self) -> None:
        self.partitions: dict[int, LoggedPartition] = {}
        self.starts: list[SequencerStart] = []

    def named(self, name: str) -> LoggedPartition | None:
        """Return the named partition, or None."""
        return next((table for table in self.partitions.values() if table.name == name), None)

    def partition_end(self, partition: int) -> int:
        """Return a partition's end, or 0 if it does not exist yet."""
        table = self.partitions.get(partition)
        return 0 if table is None else table.end

    def skip_lost(self, partition: int, position: int) -> Position:
        """Return the first position from `position` on that is not in a lost range of the partition."""
        table = self.partitions.get(partition)
        return skip_lost(table.lost_ranges, position) if table and table.lost_ranges else Position(position)

    def stream_end(self, partition: int, stream: int) -> int:
        """Return a stream's end, or 0 if it does not exist yet."""
        table = self.partitions.get(partition)
        return 0 if table is None or stream not in table.streams else table.streams[stream].end

    def apply(self, header: BlockHeader, body: bytes, runs: Iterable[Run]) -> None:
        """Apply the next block. Raises TableError if it is out of sequence."""
        if header.record_count == 0:
            apply_empty = self._apply_moved_streams if header.epoch == MOVED_EPOCH else self._apply_epoch
            apply_empty(header, body)
            return
        partition = self.partitions.get(header.partition)
        if partition is None or header.first > partition.end or header.first < partition.end:
            raise TableError(f"block at position {header.first} of partition {header.partition} is out of sequence")
        for run in runs:
            stream = partition.streams.get(run.stream)
            if stream is None or StreamPosition(stream.end) != run.first:
                raise TableError(f"run at stream position {run.first} of stream {run.stream} is out of sequence")
            stream.end = StreamEnd(run.first + len(run.payloads))
            if run.stream == BINDING_NUMBER and header.epoch != MOVED_EPOCH:
                self._apply_bindings(partition, run)
        partition.end = End(header.first + header.record_count)
        partition.sequencing_time = header.sequencing_time

    def _apply_epoch(self, header: BlockHeader, body: bytes) -> None:
        name, settle_level = msgpack.unpackb(body)
        partition = self.partitions.get(header.partition)
        if partition is None:
            partition = LoggedPartition(name, header.partition)
            self.partitions[header.partition] = partition
        partition.epoch_starts(header.epoch)
        if header.first > partition.end:
            partition.skip_to(header.first)
        # A sequencer start writes one epoch block for each partition. In all of them, `synced` is the log offset of the
        # first of these blocks. They therefore give the same SequencerStart, which is recorded once.
        start = SequencerStart(header.epoch, header.synced, header.sequencing_time, settle_level)
        if self.starts[-1:] != [start]:
            self.starts.append(start)

    def _apply_moved_streams(self, header: BlockHeader, body: bytes) -> None:
        """Apply a block with which a move binds streams, gives them fencing tokens, or skips a lost range."""
        partition = self.partitions[header.partition]
        for number, name, fencing_token in msgpack.unpackb(body):
            partition.streams.setdefault(number, LoggedStream(name, number, StreamEnd(0))).fencing_token = fencing_token
        if header.first > partition.end:
            partition.skip_to(header.first)

    def _apply_bindings(self, partition: LoggedPartition, run: Run) -> None:
        for payload in run.payloads:
            named = decode_binding(payload)
            if isinstance(named, StreamOwned):
                partition.streams[named.number].fencing_token = named.fencing_token
            else:
                partition.streams[named.number] = LoggedStream(named.name, named.number, StreamEnd(0))

    def to_fields(self) -> list[Any]:
        """Convert the table to arrays for msgpack."""
        partitions = [
            [
                table.name,
                table.number,
                table.end,
                table.epochs,
                [[stream.name, stream.number, stream.end, stream.fencing_token] for stream in table.streams.values()],
                table.sequencing_time,
                *table.lost_ranges,
            ]
            for table in self.partitions.values()
        ]
        return [self.starts, partitions]

    @classmethod
    def from_fields(cls, fields: Any) -> LogTable:
        """Rebuild a table from the output of `to_fields`."""
        table = cls()
        starts, partitions = fields
        table.starts = [SequencerStart(*start) for start in starts]
        for name, number, end, epochs, streams, time, *lost_ranges in partitions:
            table.partitions[number] = LoggedPartition(
                name=name,
                number=number,
                end=End(end),
                epochs=[(Epoch(epoch), Position(start)) for epoch, start in epochs],
                streams={
                    key: LoggedStream(stream, key, StreamEnd(last), token) for stream, key, last, token in streams
                },
                sequencing_time=LogTimeNs(time),
                lost_ranges=[(End(first), Position(following)) for first, following in lost_ranges],
            )
        return table


class _StoredStream(msgspec.Struct, array_like=True, gc=False):
    name: msgspec.Raw
    number: int
    end: int


class _StoredPartition(msgspec.Struct, array_like=True, gc=False):
    name: str
    number: int
    end: int
    epochs: msgspec.Raw
    streams: list[_StoredStream]
    sequencing_time: LogTimeNs


_decode_stored_table = msgspec.msgpack.Decoder(tuple[msgspec.Raw, list[_StoredPartition]]).decode


class SegmentEnds:
    """The ends of all partitions and streams after a sealed segment, decoded from the table in its index file.

    A binary search over segments needs only these ends. They load much faster than a whole LogTable, and take only 8
    bytes per stream.
    """

    def __init__(self, encoded_table: msgspec.Raw) -> None:
        _, partitions = _decode_stored_table(encoded_table)
        self._partitions = {each.number: each.end for each in partitions}
        # Streams are stored in the order of their numbers, from 0, so a stream's number is its index in the array.
        self._streams = {each.number: array("Q", [stream.end for stream in each.streams]) for each in partitions}
        self.last_time: LogTimeNs = max(each.sequencing_time for each in partitions)
        """The sequencing time of the newest record."""

    def partition_end(self, partition: int) -> int:
        """Return a partition's end, or 0 if it does not exist yet."""
        return self._partitions.get(partition, 0)

    def stream_end(self, partition: int, stream: int) -> int:
        """Return a stream's end, or 0 if it does not exist yet."""
        ends = self._streams.get(partition, ())
        return ends[stream] if stream < len(ends) else 0


class _SparseIndex:
    """The index entries of one partition or stream, in ascending order, as parallel arrays.

    The log is divided into pieces of INDEX_GRAIN bytes, and one entry covers the blocks that begin in one piece. The
    entry has the position of their first record, and their range of log offsets.
    """

    __slots__ = ("ends", "offsets", "positions")

    def __init__(self, positions: bytes = b"", offsets: bytes = b"", ends: bytes = b"") -> None:
        self.positions, self.offsets, self.ends = array("Q", positions), array("Q", offsets), array("Q", ends)

    def append(self, position: int, offset: int, end: int) -> None:
        self.positions.append(position)
        self.offsets.append(offset)
        self.ends.append(end)

    def offset_for(self, position: int) -> int | None:
        index = bisect_right(self.positions, position) - 1
        return self.offsets[index] if index >= 0 else None

    def offsets_from(self, position: int) -> Iterable[tuple[int, int]]:
        start = max(0, bisect_right(self.positions, position) - 1)
        return zip(self.offsets[start:], self.ends[start:], strict=True)

    def collapse(self) -> None:
        del self.positions[1:], self.offsets[1:], self.ends[:-1]

    def to_fields(self) -> tuple[bytes, bytes, bytes]:
        return self.positions.tobytes(), self.offsets.tobytes(), self.ends.tobytes()


class SegmentIndex:
    """A sparse index of one segment, from partition positions and stream positions to log offsets."""

    def __init__(self) -> None:
        self._partitions: defaultdict[int, _SparseIndex] = defaultdict(_SparseIndex)
        self._streams: defaultdict[tuple[int, int], _SparseIndex] = defaultdict(_SparseIndex)
        self.block_count = 0

    def add(self, offset: int, header: BlockHeader, runs: Iterable[Run]) -> None:
        """Index the block at log offset `offset`, for its partition and for each of its streams.

        If the last entry of the partition or stream begins in the same piece of INDEX_GRAIN bytes as the block, that
        entry is extended. Otherwise a new entry is added.
        """
        self.block_count += 1
        grain_start, end = offset - offset % INDEX_GRAIN, offset + HEADER_SIZE + header.body_size
        index = self._partitions[header.partition]
        if index.offsets and index.offsets[-1] >= grain_start:
            index.ends[-1] = end
        else:
            index.append(header.first, offset, end)
        for run in runs:
            index = self._streams[header.partition, run.stream]
            if index.offsets and index.offsets[-1] >= grain_start:
                index.ends[-1] = end
            else:
                index.append(run.first, offset, end)

    def position_offset(self, partition: int, position: Position) -> int | None:
        """Return a log offset at or before the block containing `position`.

        Return None if this segment has no block of the partition, or if `position` precedes the first such block.
        """
        positions = self._partitions.get(partition)
        return None if positions is None else positions.offset_for(position)

    def stream_offsets(self, partition: int, stream: int, first: int) -> Iterable[tuple[int, int]]:
        """Return log offset ranges that cover this segment's blocks of a stream, starting at position `first`.

        There is at most one range per INDEX_GRAIN. It reaches from the stream's first block in that grain to its last.
        """
        positions = self._streams.get((partition, stream))
        return () if positions is None else positions.offsets_from(first)

    def stream_entries(self, stream: StreamKey) -> Iterable[tuple[int, int, int]]:
        """Return a stream's entries: the first stream position of each, and its range of log offsets."""
        index = self._streams.get(stream)
        return () if index is None else zip(index.positions, index.offsets, index.ends, strict=True)

    def collapse_stream(self, partition: int, stream: int) -> None:
        """Merge a stream's entries into one, after retention has removed the stream's records from this segment.

        One entry must remain, so that a reader gets HistoryRemovedError instead of silently skipping the records.
        """
        if (partition, stream) in self._streams:
            self._streams[partition, stream].collapse()

    def collapse_partition(self, partition: int) -> None:
        """Merge a partition's entries into one, so that any lookup finds the partition's first block in the segment."""
        self._partitions[partition].collapse()

    def to_fields(self) -> list[Any]:
        """Convert the index to arrays for msgpack."""
        return [
            self.block_count,
            [[key, *positions.to_fields()] for key, positions in self._partitions.items()],
            [[*key, *positions.to_fields()] for key, positions in self._streams.items()],
        ]

    @classmethod
    def from_fields(cls, fields: Any) -> SegmentIndex:
        """Rebuild an index from the output of `to_fields`."""
        index = cls()
        index.block_count, partitions, streams = fields
        for number, *positions in partitions:
            index._partitions[number] = _SparseIndex(*positions)
        for number, stream, *positions in streams:
            index._streams[number, stream] = _SparseIndex(*positions)
        return index

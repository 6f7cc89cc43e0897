"""Writes the log of one sequencer from the records of another log, for a move (decision 275).

A sequencer binds a stream's name to a number by appending a record. A copy cannot do that, because an extra record
would shift all later positions. It binds streams with blocks that have no records instead. All copied blocks are marked
with MOVED_EPOCH.

Retention may have removed the beginning of the source. The copy's first segment then imitates a segment that retention
has processed: it is an archive that omits a range of bytes. This module calls the omitted range the **gap**. The
segment's index maps every removed record to the omitted range, so a reader of such a record gets HistoryRemovedError,
as it would in the source.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

import msgpack

from exchange.records.positions import Count, Position, StreamEnd, StreamPosition
from exchange.runtime.times import SECOND_NS, LogTimeNs, UtcNs
from exchange.streams.api import UNPLACED, ReadRun
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.block import (
    BINDING_STREAM,
    HEADER_SIZE,
    MOVED_EPOCH,
    BlockHeader,
    Run,
    encode_runs,
    parse_header,
    seal_block,
    split_blocks,
)
from exchange.streams.local.storage.catalog_keeper import CatalogKeeper
from exchange.streams.local.storage.committer import write_all, write_file
from exchange.streams.local.storage.log import Log, create_segment
from exchange.streams.local.storage.log_reader import LoadedLog, load_log, log_directory
from exchange.streams.local.storage.log_table import INDEX_GRAIN, LoggedPartition, LoggedStream
from exchange.streams.local.storage.move_markers import MOVE_DISK
from exchange.streams.local.storage.segment import SEGMENT_HEADER_SIZE, SegmentBytes, encode_index, write_archive
from exchange.streams.moving import RemovedPart

_Binding = tuple[int, str, int]
"""A stream's number, name and fencing token."""
_MIRROR_BYTES = 8 * 1024 * 1024
_GAP_STREAM = f"{BINDING_STREAM}/removed"
"""The name of a dummy stream whose only index entry points to the omitted range of the first segment.

It ensures that a reader of all streams gets HistoryRemovedError there, even if no real stream points to that range.
"""


def create_copied_log(
    directory: Path,
    limits: StreamLimits,
    partitions: Sequence[str],
    removed: Mapping[str, RemovedPart],
    first_time: LogTimeNs,
    now: UtcNs,
) -> None:
    """Begin a log in a sequencer's empty directory, for records from `first_time` on.

    `removed` describes, by partition name, what retention has removed from the source. Raises LogError or OSError.
    """
    log = _open_log(directory, limits)
    try:
        # Use the Unix time as the epoch number, as after an accepted loss. It is higher than all of the venue's earlier
        # epochs, and it distinguishes this log from the source.
        log.begin_epochs(partitions, first_time, min_epoch=now // SECOND_NS)
    finally:
        log.close()
    if parts := {name: removed[name] for name in partitions if name in removed}:
        _RemovedSegment(load_log(log_directory(directory), MOVE_DISK)).write(parts)


def _open_log(directory: Path, limits: StreamLimits) -> Log:
    return Log(directory, limits, lambda *_: None, lambda _: None, MOVE_DISK)


def _seal_run(partition: int, stream: int, run: ReadRun, synced: int) -> tuple[bytes, BlockHeader, list[Run]]:
    """Return the arguments of `Log.append` for a block that has one run."""
    runs, count = [Run(stream, run.first, run.event_time, run.payloads)], Count(len(run.payloads))
    position = Position(0) if run.position == UNPLACED else run.position
    block = seal_block(partition, MOVED_EPOCH, position, run.sequencing_time, count, synced, encode_runs(runs))
    return block, parse_header(block), runs


def _seal_bindings(table: LoggedPartition, position: Position, streams: list[_Binding], synced: int) -> bytes:
    body = msgpack.packb(streams)
    return seal_block(table.number, MOVED_EPOCH, position, table.sequencing_time, Count(0), synced, body)


class CopiedLog:
    """Appends to a log that `create_copied_log` has begun, and mirrors it to the logs of its committers.

    `permanent` has the patterns of the streams to put in the catalog. Every method raises LogError or OSError.
    """

    def __init__(
        self, directory: Path, committers: Iterable[Path], limits: StreamLimits, permanent: tuple[str, ...]
    ) -> None:
        self._log = _open_log(directory, limits)
        self._mirrors = [_open_log(committer, limits) for committer in committers]
        self._catalog = CatalogKeeper(self._log, permanent)
        self.partitions = self._log.reader.partitions
        self._numbers = {
            name: {stream.name: number for number, stream in table.streams.items()}
            for name, table in self.partitions.items()
        }

    def append(self, partition: str, run: ReadRun) -> None:
        """Queue a run. If it begins beyond the partition's end, it leaves a lost range."""
        table, numbers = self.partitions[partition], self._numbers[partition]
        if run.position > table.end:
            self._append_empty(table, run.position, [])
        if run.stream not in numbers:
            self.bind(partition, run.stream, 0)
        self._log.append(*_seal_run(table.number, numbers[run.stream], run, self._log.synced))

    def bind(self, partition: str, stream: str, fencing_token: int) -> None:
        """Queue a block that sets a stream's fencing token. A new stream also gets its number."""
        table, numbers = self.partitions[partition], self._numbers[partition]
        number = numbers.setdefault(stream, len(numbers))
        self._append_empty(table, Position(table.end), [(number, stream, fencing_token)])

    def _append_empty(self, table: LoggedPartition, position: Position, streams: list[_Binding]) -> None:
        block = _seal_bindings(table, position, streams, self._log.synced)
        self._log.append(block, parse_header(block), [])

    def end_copy(self, at: LogTimeNs) -> None:
        """Begin an ordinary epoch, so that the log does not end with copied blocks.

        Release 1.5 does not know the format of copied blocks. If they came last, it would mistake them for a torn write
        and truncate them.
        """
        self._log.commit_now()
        self._log.begin_epochs(list(self.partitions), at)

    def commit(self) -> None:
        """Make the queued blocks durable, mirror them to the committers' logs, and update the catalog.

        The last two steps save time at the venue's first start, which would otherwise have to replicate and catalog the
        whole history.
        """
        self._log.commit_now()
        for mirror in self._mirrors:
            while mirror.end < self._log.end:
                blocks = self._log.reader.read_raw_blocks(mirror.end, _MIRROR_BYTES)
                for header, block, runs in split_blocks(b"".join(blocks)):
                    mirror.append(block, header, runs)
                mirror.commit_now()
        asyncio.run(self._catalog.update())

    def set_venue_id(self, venue_id: str) -> None:
        """Durably store the venue's ID with each of the logs."""
        for log in (self._log, *self._mirrors):
            log.set_venue_id(venue_id)

    def close(self) -> None:
        """Unlock the logs."""
        for log in (self._log, *self._mirrors):
            log.close()


class _RemovedSegment:
    """Turns the first segment of a new log into an archive, as if retention had removed records from it.

    The segment has three parts: the blocks that begin the epoch, a range that stands for the removed records (the gap),
    and the blocks that retention has kept. The archive omits the middle part.
    """

    def __init__(self, log: LoadedLog) -> None:
        self._log = log
        self._segment = log.segments[0]
        # Make the omitted range a whole INDEX_GRAIN long. Otherwise one index entry could cover blocks on both sides of
        # it, and reading that entry would fail.
        self._gap_start, self._gap_end = log.end, log.end + INDEX_GRAIN
        self._end = self._gap_end

    def write(self, parts: Mapping[str, RemovedPart]) -> None:
        disk, segment = self._log.disk, self._segment
        disk.truncate(segment.path, SEGMENT_HEADER_SIZE + self._gap_end)
        descriptor = disk.append(segment.path)
        try:
            for table in self._log.table.partitions.values():
                if table.name in parts:
                    self._add_partition(descriptor, table, parts[table.name])
        finally:
            disk.close(descriptor)
        header = SEGMENT_HEADER_SIZE
        kept = [(0, header + self._gap_start), (header + self._gap_end, header + self._end)]
        write_archive(disk, SegmentBytes(disk, segment.path), segment.archive_path, kept, [(0, header)])
        disk.remove(segment.path)
        write_file(disk, segment.index_path, encode_index(self._log.active_index, self._log.table))
        create_segment(disk, segment.path.parent, segment.number + 1, self._end)

    def _add_partition(self, descriptor: int, table: LoggedPartition, part: RemovedPart) -> None:
        floor, spared = part.floor, list(part.spared)
        table.end, table.sequencing_time, table.lost_ranges = floor.end, floor.last_time, list(floor.lost_ranges)
        numbers = {stream.name: number for number, stream in table.streams.items()}
        for name, end in {**floor.stream_ends, _GAP_STREAM: 0}.items():
            number = numbers.setdefault(name, len(numbers))
            table.streams[number] = LoggedStream(name, number, StreamEnd(end))
        self._index_gap(table, spared)
        # Write a block with the streams' names. Readers normally get them from the index, but the index may be lost.
        names = _seal_bindings(table, Position(0), [(number, name, 0) for name, number in numbers.items()], 0)
        write_all(self._log.disk, descriptor, [names])
        self._end += len(names)
        for run in spared:
            block, header, runs = _seal_run(table.number, numbers[run.stream], run, 0)
            write_all(self._log.disk, descriptor, [block])
            self._log.active_index.add(self._end, header, runs)
            self._end += len(block)
        self._log.active_index.collapse_partition(table.number)

    def _index_gap(self, table: LoggedPartition, spared: Sequence[ReadRun]) -> None:
        """Point the index at the omitted range, for each stream whose first records were removed.

        The range is indexed as if it were a block that held record 0 of each of these streams.
        """
        # Treat the binding stream as complete. Every subscriber reads it, so every subscription would fail if its index
        # entry pointed to the omitted range. Its removed records are not needed, since the index has the streams'
        # names.
        whole = {BINDING_STREAM, *(run.stream for run in spared if run.first == 0)}
        removed = (it for it in table.streams.values() if it.name == _GAP_STREAM or (it.end and it.name not in whole))
        body_size = self._gap_end - self._gap_start - HEADER_SIZE
        header = BlockHeader(table.number, MOVED_EPOCH, Position(0), LogTimeNs(0), Count(0), body_size, 0)
        runs = [Run(stream.number, StreamPosition(0), LogTimeNs(0), []) for stream in removed]
        self._log.active_index.add(self._gap_start, header, runs)

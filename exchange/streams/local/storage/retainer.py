"""Retention of sealed segments that recovery no longer needs.

The free point is a log offset. Everything below it has been synced by every committer, and is not needed to restart any
replica. A sealed segment is archived once it is entirely below the free point and old enough. The policy ARCHIVE
compresses the whole segment, and REMOVE also drops most of its data. Log offsets do not change.

The default is to keep everything, because an audit needs the input.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial

from exchange.records.partitions import COMMAND, SESSION, STATE
from exchange.records.platform.checkpoints import CHECKPOINTS_KEPT
from exchange.records.positions import Position, StreamPosition
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import SECOND_NS, UtcNs
from exchange.streams.api import LogError
from exchange.streams.local.protocol.block import BINDING_NUMBER, MOVED_EPOCH, DamagedBlockError
from exchange.streams.local.storage.committer import write_file
from exchange.streams.local.storage.disk import Disk, Worker
from exchange.streams.local.storage.log import Log
from exchange.streams.local.storage.log_reader import LogReader
from exchange.streams.local.storage.log_table import LoggedStream, LogTable, SegmentIndex
from exchange.streams.local.storage.segment import (
    SEGMENT_HEADER_SIZE,
    Segment,
    SegmentBytes,
    encode_index,
    load_index,
    read_blocks,
    write_archive,
)
from exchange.streams.retention import (
    KEEP,
    REMOVE,
    Retention,
    find_journal_tail,
    find_pin,
    parse_checkpoint_stream,
)
from exchange.telemetry.log import logger
from exchange.telemetry.status import RetentionStatus

POLL_S = 10.0
log = logger()


def free_point(reader: LogReader, checkpoints: tuple[str, ...], committed: int) -> int:
    """Return the lowest log offset that a committer or a replica still needs.

    `checkpoints` names the replicas' checkpoint streams. `committed` is the log offset up to which every committer has
    synced.
    """
    return min([committed, *(offset for name in checkpoints for offset in _pinned_offsets(reader, name))])


def _pinned_offsets(reader: LogReader, name: str) -> Iterator[int]:
    """Yield the log offsets of the oldest input and the oldest snapshot that a replica needs in order to restart.

    `name` is the replica's checkpoint stream.
    """
    partition, snapshots = parse_checkpoint_stream(name)
    source, command = reader.partitions.get(partition), reader.partitions.get(COMMAND)
    if source is None:
        return  # nothing has ever been sequenced there
    names = None if command is None else command.stream(name)
    first = -1 if names is None else names.end - CHECKPOINTS_KEPT
    if command is None or names is None or first < 0:
        yield reader.position_offset(source.number, Position(0))
        return
    state = reader.partitions[STATE]
    stream = state.stream(snapshots)
    assert stream is not None, "a checkpoint names a snapshot that is durable"
    pin = find_pin(record.payload for record in reader.stream_records(COMMAND, name, StreamPosition(first)))
    yield reader.position_offset(source.number, pin.input)
    yield reader.stream_offset(state.number, stream.number, pin.snapshot)


def journal_tails(reader: LogReader) -> dict[int, int]:
    """Map each session journal's stream number to the first position that a gateway needs for a takeover."""
    journals = reader.partitions.get(SESSION)
    streams = () if journals is None else tuple(journals.streams.values())
    return {stream.number: find_journal_tail(stream.end) for stream in streams}


def retain(disk: Disk, segment: Segment, retention: Retention, journals: Mapping[int, int]) -> bool:
    """Replace a segment file with an archive. Return False if that was already done.

    `journals` is the result of `journal_tails`. Raises LogError or OSError.
    """
    file = SegmentBytes(disk, segment.path)
    removes = retention.history == REMOVE
    if not file.needs_archiving(removes):
        return False
    loaded = load_index(disk, segment)
    assert loaded is not None, "retention requires the segment's index"
    index, table = loaded
    kept = [(0, SEGMENT_HEADER_SIZE if removes else file.size)]
    in_file = SEGMENT_HEADER_SIZE - segment.base
    if removes:
        kept += [(in_file + offset, in_file + end) for offset, end in _find_naming_blocks(disk, segment, table)]
        for partition in table.partitions.values():
            for stream in partition.streams.values():
                first = _find_first_kept(partition.name, stream, retention, journals)
                if first < stream.end:
                    ranges = index.stream_offsets(partition.number, stream.number, first)
                    kept += [(in_file + offset, in_file + end) for offset, end in ranges]
                else:
                    index.collapse_stream(partition.number, stream.number)
    read_at_start = [(in_file + offset, in_file + end) for offset, end in _find_permanent(index, table, retention)]
    write_archive(disk, file, segment.archive_path, kept, [(0, SEGMENT_HEADER_SIZE), *read_at_start])
    disk.remove(segment.path)
    disk.sync_directory(segment.path.parent)
    if removes:
        write_file(disk, segment.index_path, encode_index(index, table))
    return True


def _find_permanent(index: SegmentIndex, table: LogTable, retention: Retention) -> Iterator[tuple[int, int]]:
    """Yield the log offset ranges of a segment's reference data and operator commands."""
    for partition in table.partitions.values():
        for stream in partition.streams.values():
            if retention.is_permanent(stream.name):
                yield from index.stream_offsets(partition.number, stream.number, 0)


def _find_naming_blocks(disk: Disk, segment: Segment, table: LogTable) -> Iterator[tuple[int, int]]:
    """Yield the log offset range of each block without records: an epoch's start, or a move's binding of streams.

    These blocks must be kept. If an index is lost, a reader needs them for the names of the partitions and streams.
    """
    for first in {segment.base, *(start.offset for start in table.starts if start.offset > segment.base)}:
        # Ignore a damaged block. Otherwise damage that the operator has accepted would block retention for ever.
        with suppress(DamagedBlockError):
            for offset, header, block in read_blocks(disk, segment, first):
                if not header.record_count:
                    yield offset, offset + len(block)
                elif header.epoch != MOVED_EPOCH:
                    break


def _find_first_kept(partition: str, stream: LoggedStream, retention: Retention, journals: Mapping[int, int]) -> int:
    """Return the first stream position that the policy REMOVE must keep, or the stream's end if none must be kept."""
    if partition == SESSION:
        return 0 if stream.number == BINDING_NUMBER else journals.get(stream.number, 0)
    is_permanent = partition == COMMAND or stream.number == BINDING_NUMBER or retention.is_permanent(stream.name)
    return 0 if is_permanent else stream.end


class Retainer:
    """The background task that applies the retention policy.

    `committed` returns the log offset up to which every committer has synced, and `now` returns venue time.
    """

    def __init__(
        self, source: Log, retention: Retention, committed: Callable[[], int], now: Callable[[], UtcNs]
    ) -> None:
        self._log = source
        self.retention = retention
        self._committed = committed
        self._now = now
        self._processed = 0
        self._free_point = 0
        self._failure = ""
        self._loop = asyncio.get_running_loop()
        self._worker = None if retention.history == KEEP else source.reader.disk.worker()

    async def run(self) -> None:
        """Poll for expired segments until cancelled. A failure is reported, and retried at the next poll."""
        while self._worker is not None:
            await asyncio.sleep(POLL_S)
            try:
                await self._archive_expired(self._worker)
                self._failure = ""
            except Exception as error:
                # A problem with old history must not stop trading.
                segment = self._log.reader.segments[self._processed]
                self._failure = f"{segment.path.name}: {reason_of(error)}"
                unexpected = not isinstance(error, LogError | OSError)
                log.warning(
                    "segment not archived", segment=str(segment.path), reason=reason_of(error), exc_info=unexpected
                )

    async def _archive_expired(self, worker: Worker) -> None:
        await self._skip_archived()
        if not self._is_next_expired():
            return
        reader = self._log.reader
        # Compute the free point only once per poll, because that reads many indexes on the event loop.
        self._free_point = free_point(reader, self.retention.checkpoints, self._committed())
        journals, end = journal_tails(reader), self._log.end
        # Retention keeps only the last records of each session journal, from the positions in `journals`. Wait until
        # every committer has synced those records. If a crash lost them, a failover would need the journal's earlier
        # records, which are about to be removed.
        while self._committed() < end:  # noqa: ASYNC110 - not urgent, and polling keeps this off the commit path
            await asyncio.sleep(POLL_S)
        while self._is_next_expired() and reader.segments[self._processed + 1].base <= self._free_point:
            segment = reader.segments[self._processed]
            reader.restore_index(self._processed)
            done: asyncio.Future[bool] = self._loop.create_future()
            worker.submit(partial(self._retain, segment, journals, done))
            if await done:
                log.info("segment archived", segment=str(segment.archive_path), history=self.retention.history)
            self._processed += 1
            await self._skip_archived()

    async def _skip_archived(self) -> None:
        """Skip the segments that are archived already, without loading their indexes."""
        reader, removes = self._log.reader, self.retention.history == REMOVE
        while self._processed < reader.last_written:
            if SegmentBytes(reader.disk, reader.segments[self._processed].path).needs_archiving(removes):
                return
            self._processed += 1
            await asyncio.sleep(0)

    def _is_next_expired(self) -> bool:
        reader, now = self._log.reader, self._now()
        for index in range(self._processed, reader.last_written):
            # If a segment's last time is in the future, venue time has since been set back, and the segment's age is
            # unknown. Use the age of the next segment instead.
            if (newest := reader.ends_after(index).last_time) <= now:
                return newest <= now - self.retention.age_s * SECOND_NS
        return False

    def _retain(self, segment: Segment, journals: Mapping[int, int], done: asyncio.Future[bool]) -> None:
        """Archive one segment. Runs on the worker thread."""
        outcome: bool | Exception
        try:
            outcome = retain(self._log.reader.disk, segment, self.retention, journals)
        except Exception as error:
            outcome = error
        self._loop.call_soon_threadsafe(_resolve, done, outcome)

    def status(self) -> RetentionStatus:
        """Return the policy, the free point as last computed, the number of segments processed and any failure."""
        return RetentionStatus(self.retention.history, self._free_point, self._processed, self._failure)


def _resolve(done: asyncio.Future[bool], outcome: bool | Exception) -> None:
    if done.done():
        return  # the future was cancelled, because the sequencer has stopped
    if isinstance(outcome, Exception):
        done.set_exception(outcome)
    else:
        done.set_result(outcome)

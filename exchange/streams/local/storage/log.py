"""The log shared by all partitions of a sequencer: crash recovery, appends and group commit."""

from collections.abc import Callable, Sequence
from pathlib import Path

import msgpack

from exchange.records.partitions import has_consumers
from exchange.records.positions import Count, End, Epoch, Position
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import LogError
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.block import HEADER_SIZE, BlockHeader, Run, parse_header, seal_block
from exchange.streams.local.storage.committer import Committed, Committer, Job, Seal, Written, write_file
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log_reader import LoadedLog, LogReader, TornTail, load_log, log_directory
from exchange.streams.local.storage.log_table import LogState, SequencerStart
from exchange.streams.local.storage.segment import (
    SEGMENT_HEADER_SIZE,
    Segment,
    encode_index,
    is_preallocated,
    list_segments,
    segment_header,
    segment_path,
)
from exchange.telemetry.log import logger

RESTORING_MARKER = "filling"
"""A marker file that exists while a log is being restored from another disk."""
VENUE_ID_FILE = "venue-id"

_FAST_SYNC_NS = 1_000_000
_SLOW_SYNCS = 3
"""The number of consecutive slow syncs after which syncing moves off the event loop, until a sync is fast again.

A sync is slow if it takes _FAST_SYNC_NS or longer.
"""
log = logger()


class Log:
    """Appends blocks and reports when they are synced. Runs on the event loop and delegates I/O to a committer.

    `committed` is called on the event loop once per group commit, either during `commit` or later. It receives the
    result, or the error that stopped the log. Nothing is written after an error.
    """

    def __init__(
        self,
        data_dir: Path,
        limits: StreamLimits,
        call_soon_threadsafe: Callable[..., object],
        committed: Callable[[Committed | OSError], None],
        disk: Disk = DISK,
    ) -> None:
        self._limits = limits
        self._disk = disk
        self.directory = directory = log_directory(data_dir)
        disk.make_directory(directory)
        self._lock = lock_directory(disk, directory)
        loaded = load_log(directory, disk, rebuild_indexes=True)
        self.torn = truncate_torn_tail(loaded)
        if self.torn is not None:
            log.warning("torn tail truncated", segment=str(self.torn.segment.path), log_offset=self.torn.offset)
        if not loaded.segments:
            loaded.segments.append(create_segment(disk, directory, 1, 0))
        self.reader = LogReader(loaded, stores_indexes=True)
        self._index = loaded.active_index
        self.end = loaded.end
        self.synced = loaded.end
        self._sequencer_synced = loaded.synced
        self._written = 0
        """Bytes that `write` has appended since the last commit."""
        self._unwritten: list[bytes] = []
        self._jobs_to_seal: list[Job] = []
        """The pending committer jobs, up to the last Seal. Empty unless a segment was sealed since the last commit."""
        self._submitted_end = loaded.end
        self._worker_write_end = loaded.end
        self._slow_syncs = 0
        self.committed = committed
        self._committer = Committer(
            self._active.path, lambda outcome: call_soon_threadsafe(self._on_committed, outcome), disk
        )

    @property
    def _active(self) -> Segment:
        return self.reader.segments[-1]

    @property
    def unsynced(self) -> int:
        """Bytes appended and not yet on disk."""
        return self.end - self.synced

    @property
    def log_state(self) -> LogState:
        """The state of the log on disk. Valid only while it is fully synced."""
        assert self.synced == self.end, "the log must be fully synced"
        return LogState(
            tuple(self.reader.table.starts),
            self.end,
            is_complete(self._disk, self.directory, self.reader.segments),
            self._sequencer_synced,
            load_venue_id(self._disk, self.directory),
        )

    def mark_incomplete(self) -> None:
        """Durably mark the log as possibly missing records that it once had. Raises OSError.

        This also deletes the index files that lost segments have left behind, so that the log can grow again. Those
        files are the evidence of the loss, so they are deleted only after the marker file is durable.
        """
        write_file(self._disk, self.directory / RESTORING_MARKER, b"")
        self._disk.sync_directory(self.directory)
        for path in list_orphaned_indexes(self._disk, self.directory, self.reader.segments):
            self._disk.remove(path)
        self._disk.sync_directory(self.directory)

    def mark_complete(self) -> None:
        """Undo `mark_incomplete`. Raises OSError."""
        self._disk.remove(self.directory / RESTORING_MARKER)
        self._disk.sync_directory(self.directory)

    def set_venue_id(self, venue_id: str) -> None:
        """Durably store the ID of the venue that the log belongs to, or remove it if it is "". Raises OSError."""
        if venue_id == load_venue_id(self._disk, self.directory):
            return
        if venue_id:
            write_file(self._disk, self.directory / VENUE_ID_FILE, f"{venue_id}\n".encode())
        else:
            self._disk.remove(self.directory / VENUE_ID_FILE)
        self._disk.sync_directory(self.directory)

    def begin_epochs(
        self,
        partitions: Sequence[str],
        now: LogTimeNs,
        settle_level: int = 1,
        min_epoch: int = 1,
        min_position: int = 0,
    ) -> None:
        """Durably start the next epoch, numbered `min_epoch` or higher, in every partition.

        The epoch's number is synced before any of its records is appended, so a number is never reused
        (architecture, epochs).

        `settle_level` is stored with the epoch. Start-up repair later needs it to know how many committers form a
        quorum.

        `min_position` is given after a data loss. Each symbol, user and clearing partition that ends below it skips
        ahead to it, so that no position is used twice.
        """
        table = self.reader.table
        epoch = Epoch(
            max([min_epoch, *(epoch + 1 for known in table.partitions.values() for epoch, _ in known.epochs)])
        )
        start = SequencerStart(epoch, self.synced, now, settle_level)
        for name in partitions:
            self._begin(name, start, min_position)
        self.commit_now()

    def _begin(self, name: str, start: SequencerStart, min_position: int) -> None:
        table = self.reader.table
        known = table.named(name)
        number, end = (len(table.partitions) + 1, End(0)) if known is None else (known.number, known.end)
        if has_consumers(name):
            # A partition that is new in this log may have existed in a log that was lost, and its positions must not be
            # used twice. So start a new partition at the highest position to which any partition has skipped.
            skipped_to = (position for each in table.partitions.values() for _, position in each.lost_ranges)
            end = End(max([end, min_position, *skipped_to] if known is None else [end, min_position]))
        block = seal_block(
            number,
            start.epoch,
            Position(end),
            start.time,
            Count(0),
            start.offset,
            msgpack.packb((name, start.settle_level)),
        )
        self.append(block, parse_header(block), [])

    def commit_now(self) -> None:
        """Write and sync pending blocks before returning. For start-up, before peers are served. Raises OSError."""
        outcome = self._committer.commit_inline(self._take_jobs())
        if isinstance(outcome, OSError):
            raise outcome
        self.synced = self.reader.end = self.end

    def append(self, block: bytes, header: BlockHeader, runs: Sequence[Run]) -> None:
        """Queue an encoded block for writing. `runs` are the block's runs, in order."""
        if self._index.block_count >= self._limits.segment_blocks or (
            self.end - self.reader.segments[-1].base >= self._limits.segment_bytes
        ):
            self.seal_segment()
        self.reader.table.apply(header, block[HEADER_SIZE:] if not runs else b"", runs)
        self._index.add(self.end, header, runs)
        self.end += len(block)
        self._sequencer_synced = header.synced
        self._unwritten.append(block)

    def seal_segment(self) -> None:
        """End the active segment. The next commit creates the new segment's file, and writes the old one's index."""
        sealed = self._active
        following = Segment(segment_path(sealed.path.parent, sealed.number + 1), sealed.number + 1, self.end)
        index = encode_index(self._index, self.reader.table)
        header = segment_header(following.number, following.base)
        self._jobs_to_seal += [*self._unwritten, Seal(sealed.index_path, index, following.path, header)]
        self._unwritten = []
        self._index = self.reader.roll(following)

    def write(self) -> None:
        """Write pending blocks to the operating system without syncing, so that they survive a process crash.

        If a segment is waiting to be sealed, or the committer thread has yet to write and sync earlier blocks, they are
        passed to that thread instead. They may then still be unwritten when this returns.
        """
        if not self._unwritten:
            return
        if self.synced < self._worker_write_end or self._jobs_to_seal:
            self.submit()
            return
        try:
            self._committer.write_inline(self._unwritten)
        except OSError as error:
            self.committed(error)
        else:
            self._written, self._unwritten = self.end - self._submitted_end, []

    def _take_jobs(self) -> list[Job]:
        jobs: list[Job] = [Written(self._written), *self._jobs_to_seal, *self._unwritten]
        self._written, self._jobs_to_seal, self._unwritten = 0, [], []
        self._submitted_end = self.end
        return jobs

    def submit(self) -> None:
        """Pass the pending jobs to the committer thread."""
        if self._submitted_end < self.end:
            if self._unwritten:
                # The committer thread will write these blocks. Until it has synced them, `write` must not append on the
                # event loop, or later blocks could reach the file first.
                self._worker_write_end = self.end
            self._committer.submit(self._take_jobs())

    @property
    def can_commit_inline(self) -> bool:
        """Whether to commit on the event loop: little data is pending, and the disk is idle and fast."""
        return (
            self._submitted_end == self.synced
            and self.end - self.synced <= self._limits.inline_sync_bytes
            and self._slow_syncs < _SLOW_SYNCS
        )

    def commit(self) -> None:
        """Sync pending blocks: inline if that is fast, otherwise on the committer thread."""
        if self._submitted_end < self.end and self.can_commit_inline and not self._jobs_to_seal:
            self._on_committed(self._committer.commit_inline(self._take_jobs()))
        else:
            self.submit()

    def _on_committed(self, outcome: Committed | OSError) -> None:
        if isinstance(outcome, Committed):
            self.synced += outcome.size
            self._slow_syncs = 0 if outcome.sync_ns < _FAST_SYNC_NS else self._slow_syncs + 1
            self.reader.end = self.synced
        self.committed(outcome)

    def close(self) -> None:
        """Write and sync pending blocks, then unlock the directory."""
        self.submit()
        self._committer.stop()
        self._disk.close(self._lock)


def load_venue_id(disk: Disk, directory: Path) -> str:
    """Return the ID of the venue that a log belongs to, or "" if it has none. Raises OSError."""
    try:
        return disk.read(directory / VENUE_ID_FILE).decode(errors="replace").strip()
    except FileNotFoundError, NotADirectoryError:
        return ""


def is_complete(disk: Disk, directory: Path, segments: Sequence[Segment]) -> bool:
    """Return False if a log's own files show that its last records may be missing. Raises OSError."""
    return not disk.files(directory, RESTORING_MARKER) and not list_orphaned_indexes(disk, directory, segments)


def list_orphaned_indexes(disk: Disk, directory: Path, segments: Sequence[Segment]) -> list[Path]:
    """Return the index file of each segment N for which segment N + 1 is missing.

    The index of segment N is written only after segment N + 1 is created. Each of these files therefore proves that a
    segment has been lost.
    """
    first = segment_path(directory, max(1, len(segments))).with_suffix(".index")
    return [path for path in disk.files(directory, "segment-*.index") if path.name >= first.name]


def lock_directory(disk: Disk, directory: Path) -> int:
    """Take the exclusive write lock of a log directory. Raises LogError if another process holds it."""
    try:
        return disk.lock(directory / "lock")
    except BlockingIOError:
        raise LogError(f"{directory}: another process holds this log", retryable=True) from None


def create_segment(disk: Disk, directory: Path, number: int, base: int) -> Segment:
    """Durably create a segment file with its header."""
    path = segment_path(directory, number)
    write_file(disk, path, segment_header(number, base))
    disk.sync_directory(directory)
    return Segment(path, number, base)


def truncate_torn_tail(loaded: LoadedLog) -> TornTail | None:
    """Move a torn tail to a separate file, truncate after the last complete block, and sync the segment.

    Recovered data must be durable before any peer sees it (architecture, epochs). A sync alone is not enough. After a
    failed sync, the kernel may mark unwritten pages as clean, and keep serving them from its cache until a reboot. So
    everything that is not known to be synced is first written again.

    Returns the torn tail, or None if there was none. Raises LogError if the segment changed while it was being loaded.
    Also raises OSError.
    """
    if not loaded.segments:
        return None
    disk, segment = loaded.disk, loaded.segments[-1]
    if loaded.torn is not None:
        _truncate_segment(disk, segment, loaded.torn.offset, "torn")
    elif is_preallocated(disk, segment, loaded.end):
        disk.truncate(segment.path, SEGMENT_HEADER_SIZE + loaded.end - segment.base)
    else:  # `load_log` stopped at a block that was invalid on its first read and intact on its second
        raise LogError(f"{segment.path}: log offset {loaded.end} changed while it was being read")
    unsynced_from = SEGMENT_HEADER_SIZE + loaded.synced - segment.base if loaded.synced > segment.base else 0
    disk.overwrite(segment.path, unsynced_from, disk.read(segment.path, unsynced_from))
    _sync_segment(disk, segment)
    return loaded.torn


def truncate_stale_tail(disk: Disk, directory: Path, offset: int) -> None:
    """Truncate a closed log at a block's log offset, saving the removed bytes in separate files."""
    segments = list_segments(disk, directory)
    while segments[-1].base > offset:
        segment = segments.pop()
        disk.remove(segment.index_path)
        disk.remove(segments[-1].index_path)
        disk.rename(segment.path, segment.path.with_suffix(f".dead-{segment.base}"))
        # Sync after each segment, working back from the last. A crash then cannot leave a segment missing in the middle
        # of the log.
        disk.sync_directory(directory)
    disk.remove(segments[-1].index_path)
    _truncate_segment(disk, segments[-1], offset, "dead")
    _sync_segment(disk, segments[-1])


def _truncate_segment(disk: Disk, segment: Segment, offset: int, suffix: str) -> None:
    cut = SEGMENT_HEADER_SIZE + offset - segment.base
    write_file(disk, segment.path.with_suffix(f".{suffix}-{offset}"), disk.read(segment.path, cut))
    # Make the copy durable before truncating. Otherwise a power failure could keep the truncation and lose the copy.
    disk.sync_directory(segment.path.parent)
    disk.truncate(segment.path, cut)


def _sync_segment(disk: Disk, segment: Segment) -> None:
    descriptor = disk.append(segment.path)
    try:
        disk.sync(descriptor)
    finally:
        disk.close(descriptor)
    disk.sync_directory(segment.path.parent)

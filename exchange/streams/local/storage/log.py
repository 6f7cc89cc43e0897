"""The one log that all partitions of a sequencer share: repaired at start, appended, synced in groups, read back."""

from collections.abc import Callable, Sequence
from pathlib import Path

import msgpack

from exchange.records.positions import Count, End, Epoch, Nanoseconds, Position
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.block import HEADER_SIZE, BlockHeader, Run, parse_header, seal_block
from exchange.streams.local.storage.committer import (
    Committed,
    Committer,
    Job,
    Seal,
    Write,
    Written,
    write_file,
)
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.lineage import Held, Start
from exchange.streams.local.storage.log_reader import LoadedLog, LogReader, TornTail, load_log, log_directory
from exchange.streams.local.storage.segment import (
    SEGMENT_HEADER_SIZE,
    Segment,
    encode_index,
    list_segments,
    segment_header,
    segment_path,
)
from exchange.streams.log_error import LogError

FILLING = "filling"
"""A file of this name lies in a log that is being copied from another disk, until it holds what it is to hold."""

_QUICK_SYNC_NS = 1_000_000
_SLOW_SYNCS = 3
"""So many syncs in a row that took longer say that the loop must not wait for this disk, until one is quick again."""


class Log:
    """Appends blocks and tells when they are on disk. Lives on the loop; the committer does the writing.

    `committed` is called on the loop, once per group, within `commit` or later, with the size of what is synced now or
    the error that stopped the log; after an error nothing is written again.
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
        loaded = load_log(directory, disk, mend=True)
        self.torn = cut_torn_tail(loaded)
        if not loaded.segments:
            loaded.segments.append(create_segment(disk, directory, 1, 0))
        self.reader = LogReader(loaded)
        self._index = loaded.active_index
        self.end = loaded.end
        self.synced = loaded.end
        self._submitted: list[Job] = []
        self._handed_over = loaded.end
        self._left_to_worker = loaded.end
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
    def held(self) -> Held:
        """What is on disk, while nothing is on its way there."""
        assert self.synced == self.end, "asked of a log that is being written"
        return Held(tuple(self.reader.table.starts), self.end, not self._disk.files(self.directory, FILLING))

    def begin_epochs(self, partitions: Sequence[str], now: Nanoseconds, settle_level: int = 1, least: int = 1) -> None:
        """Start the next epoch of every partition, `least` or above, on disk before anything is appended in it.

        Each says at which level it settles: whoever finds a copy of the log later judges by that what it may lack.

        An epoch's number is never used again, since it is durable before its first record (architecture, epochs).
        """
        table = self.reader.table
        epoch = Epoch(max([least, *(epoch + 1 for known in table.partitions.values() for epoch, _ in known.epochs)]))
        start = Start(epoch, self.synced, now, settle_level)
        for name in partitions:
            self._begin(name, start)
        self.commit_now()

    def begin_partition(self, name: str) -> tuple[bytes, BlockHeader]:
        """A partition that is new begins in the present start of the sequencer, like all the others. Its first block.

        Nothing may be told of it before that is on disk.
        """
        return self._begin(name, self.reader.table.starts[-1])

    def _begin(self, name: str, start: Start) -> tuple[bytes, BlockHeader]:
        table = self.reader.table
        known = table.named(name)
        number, end = (len(table.partitions) + 1, End(0)) if known is None else (known.number, known.end)
        block = seal_block(
            number, start.epoch, Position(end), start.time, Count(0), start.offset,
            msgpack.packb((name, start.settle_level)),
        )  # fmt: skip
        header = parse_header(block)
        self.append(block, header, [])
        return block, header

    def commit_now(self) -> None:
        """Write and sync what was appended before returning: at starts, while nobody else is served. Raises OSError."""
        jobs, self._submitted = self._submitted, []
        outcome = self._committer.commit_here(jobs)
        if isinstance(outcome, OSError):
            raise outcome
        self.synced = self.reader.end = self._handed_over = self.end

    def append(self, block: bytes, header: BlockHeader, runs: Sequence[Run]) -> None:
        """Take a sealed block; `submit` sends it on its way. `runs` are the block's own, in order."""
        if self._index.block_count >= self._limits.segment_blocks or (
            self.end - self._active.base >= self._limits.segment_bytes
        ):
            self._seal()
        self.reader.table.apply(header, block[HEADER_SIZE:] if not runs else b"", runs)
        self._index.note(self.end, header, runs)
        self.end += len(block)
        self._submitted.append(Write(block))

    def _seal(self) -> None:
        sealed = self._active
        following = Segment(segment_path(sealed.path.parent, sealed.number + 1), sealed.number + 1, self.end)
        index = encode_index(self._index, self.reader.table)
        header = segment_header(following.number, following.base)
        self._submitted.append(Seal(sealed.index_path, index, following.path, header))
        self._index = self.reader.roll(following)

    def write(self) -> None:
        """Give what was appended to the operating system, which keeps it when this process is killed.

        It need not be on disk for that. While a segment is sealed, the committer does it a moment later.
        """
        blocks = [job.block for job in self._submitted if isinstance(job, Write)]
        if not blocks:
            return
        if self.synced < self._left_to_worker or self._seals:
            self.submit()
            return
        try:
            self._committer.write_here(blocks)
        except OSError as error:
            self.committed(error)
        else:
            written = [job for job in self._submitted if isinstance(job, Written)]
            self._submitted = [*written, Written(sum(map(len, blocks)))]

    @property
    def _seals(self) -> bool:
        return any(isinstance(job, Seal) for job in self._submitted)

    def submit(self) -> None:
        """Hand what was appended to the committer."""
        if self._submitted:
            if not all(isinstance(job, Written) for job in self._submitted):
                self._left_to_worker = self.end  # `write` must not overtake it
            self._committer.submit(self._submitted)
            self._submitted = []
            self._handed_over = self.end

    @property
    def prompt(self) -> bool:
        """Whether what was appended is better committed here and now: it is little, and the disk idle and quick."""
        return (
            self._handed_over == self.synced
            and self.end - self.synced <= self._limits.prompt_sync_bytes
            and self._slow_syncs < _SLOW_SYNCS
        )

    def commit(self) -> None:
        """Have what was appended on disk soon: on return, when that is quick."""
        if not self._submitted or not self.prompt or self._seals:
            self.submit()
            return
        jobs, self._submitted = self._submitted, []
        self._handed_over = self.end
        self._on_committed(self._committer.commit_here(jobs))

    def _on_committed(self, outcome: Committed | OSError) -> None:
        if isinstance(outcome, Committed):
            self.synced += outcome.size
            self._slow_syncs = 0 if outcome.sync_ns < _QUICK_SYNC_NS else self._slow_syncs + 1
            self.reader.end = self.synced
        self.committed(outcome)

    def close(self) -> None:
        """Write and sync what is left; release the directory."""
        self.submit()
        self._committer.stop()
        self._disk.close(self._lock)


def lock_directory(disk: Disk, directory: Path) -> int:
    """The lock that makes this the only appender of a directory. LogError when another process holds it."""
    try:
        return disk.lock(directory / "lock")
    except BlockingIOError:
        raise LogError(f"{directory}: another process holds this log", may_pass=True) from None


def create_segment(disk: Disk, directory: Path, number: int, base: int) -> Segment:
    """A new segment file with its header, durable."""
    path = segment_path(directory, number)
    write_file(disk, path, segment_header(number, base))
    disk.sync_directory(directory)
    return Segment(path, number, base)


def cut_torn_tail(loaded: LoadedLog) -> TornTail | None:
    """Cut a torn tail behind the last whole block, keeping the bytes aside, and sync what was found.

    What is found at a start is on disk before anybody is told of it (architecture, epochs). A sync alone would not do:
    where one has failed before, a kernel may hold for written what it has dropped, and show it until the machine stops.
    So what was not surely on disk is written again.
    """
    if not loaded.segments:
        return None
    disk, segment = loaded.disk, loaded.segments[-1]
    if loaded.torn is not None:
        _cut_segment(disk, segment, loaded.torn.offset, "torn")
    unsure = SEGMENT_HEADER_SIZE + loaded.synced - segment.base if loaded.synced > segment.base else 0
    disk.overwrite(segment.path, unsure, disk.read(segment.path, unsure))
    _sync_segment(disk, segment)
    return loaded.torn


def cut_dead_tail(disk: Disk, directory: Path, offset: int) -> None:
    """Cut a log that nobody has open at the log offset of a block, keeping what lay behind it aside."""
    segments = list_segments(disk, directory)
    while segments[-1].base > offset:
        segment = segments.pop()
        disk.remove(segment.index_path)
        disk.rename(segment.path, segment.path.with_suffix(f".dead-{segment.base}"))
        disk.sync_directory(directory)  # one by one from the end, so that a crash leaves no hole
    disk.remove(segments[-1].index_path)
    _cut_segment(disk, segments[-1], offset, "dead")
    _sync_segment(disk, segments[-1])


def _cut_segment(disk: Disk, segment: Segment, offset: int, what: str) -> None:
    cut = SEGMENT_HEADER_SIZE + offset - segment.base
    write_file(disk, segment.path.with_suffix(f".{what}-{offset}"), disk.read(segment.path, cut))
    disk.truncate(segment.path, cut)


def _sync_segment(disk: Disk, segment: Segment) -> None:
    descriptor = disk.append(segment.path)
    try:
        disk.sync(descriptor)
    finally:
        disk.close(descriptor)
    disk.sync_directory(segment.path.parent)

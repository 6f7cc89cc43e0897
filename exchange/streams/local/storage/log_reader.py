"""Reads a log, for the sequencer's lagging readers and for read-only tools on a stopped or running venue.

`load_log` reads the last index and scans the segments after it. All other reads are an index lookup and a forward scan.
"""

from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain, groupby, pairwise
from pathlib import Path

from exchange.records.positions import End, Position, Record, StreamPosition
from exchange.runtime.reasons import reason_of
from exchange.streams.api import HistoryRemovedError, LogError, RecordsLostError
from exchange.streams.local.protocol.block import HEADER_SIZE, BlockHeader, DamagedBlockError, parse_runs
from exchange.streams.local.storage.catalog import Catalog
from exchange.streams.local.storage.committer import write_file
from exchange.streams.local.storage.damage import Damage, LoggedBlock, salvage_blocks
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log_table import (
    INDEX_GRAIN,
    LoggedPartition,
    LogTable,
    SegmentEnds,
    SegmentIndex,
    StreamKey,
)
from exchange.streams.local.storage.segment import (
    IndexFile,
    Range,
    Segment,
    check_index_is_rebuildable,
    damage_is_torn_tail,
    encode_index,
    is_block_start,
    is_preallocated,
    list_segments,
    list_segments_after,
    merge_ranges,
    parse_index_file,
    read_blocks,
    read_index_file,
)

TURN_COST = 512 * 1024
"""How many bytes the sequencer reads from the log for one reader, before it pauses that reader to serve other peers.

The bytes are counted by `LogReader.read_cost`, which also adds a fixed cost for each file that is opened.
"""
_OPEN_COST = 16 * 1024
"""The cost of opening a file, as an equivalent number of bytes read.

Without it, reading many small, scattered blocks would count as almost free.
"""
_INDEXES_CACHED = 8
_ENDS_CACHED = 64
"""The number of segments whose SegmentEnds are cached. That is enough for all the probes of several binary searches."""

Step = tuple[BlockHeader, bytes] | None
"""One step of a long read: a block, or None if work was done without producing one.

Yielding None lets the caller pause and serve other peers, even while no block is found.
"""


@dataclass(frozen=True, slots=True)
class TornTail:
    """An incomplete write at the end of the last segment, starting at log offset `offset`."""

    segment: Segment
    offset: int


@dataclass(slots=True)
class LoadedLog:
    """A loaded log: its metadata (`table`), its end offset, the active segment's index and any torn tail.

    `synced` comes from the last block's header. It is the log offset up to which the log was on disk when that block
    was built.
    """

    disk: Disk
    table: LogTable
    segments: list[Segment]
    active_index: SegmentIndex
    end: int
    torn: TornTail | None
    synced: int = 0


def log_directory(data_dir: Path) -> Path:
    """Return the log directory within a data directory."""
    return data_dir / "log"


def load_log(directory: Path, disk: Disk = DISK, rebuild_indexes: bool = False) -> LoadedLog:
    """Load a log's metadata from its last index, and scan only the segments after that index.

    The process that writes the log may pass `rebuild_indexes` to rewrite the missing indexes of those segments. Raises
    LogError for damage other than a torn tail.
    """
    segments = list_segments(disk, directory)
    loaded = LoadedLog(disk=disk, table=LogTable(), segments=segments, active_index=SegmentIndex(), end=0, torn=None)
    known = _last_indexed(disk, segments)
    if known is not None:
        segment_idx, loaded.table = known
        loaded.end = segments[segment_idx + 1].base
    _scan_new(segments[known[0] + 1 if known else 0 :], loaded, rebuild_indexes)
    return loaded


def load_more(directory: Path, loaded: LoadedLog) -> None:
    """Load the blocks that another process has appended since the last load. Raises LogError."""
    known = loaded.segments
    added = list_segments_after(loaded.disk, known[-1]) if known else list_segments(loaded.disk, directory)
    loaded.segments = known + added
    # Forget the torn tail. It may have been a write in progress, which the scan below now finds complete.
    loaded.torn = None
    if known:
        _scan(known[-1], loaded, loaded.end)
    _scan_new(added, loaded)


def _scan_new(segments: list[Segment], loaded: LoadedLog, rebuild_indexes: bool = False) -> None:
    for segment in segments:
        if loaded.torn is not None:
            raise LogError(
                f"{loaded.torn.segment.path}: damaged at log offset {loaded.torn.offset}, before the last segment"
            )
        if segment.base != loaded.end:
            raise LogError(f"{segment.path}: begins at log offset {segment.base}, not at {loaded.end}")
        check_index_is_rebuildable(loaded.disk, segment)
        loaded.active_index = SegmentIndex()
        _scan(segment, loaded, segment.base)
        if rebuild_indexes and segment is not segments[-1]:
            write_file(loaded.disk, segment.index_path, encode_index(loaded.active_index, loaded.table))


def _last_indexed(disk: Disk, segments: list[Segment]) -> tuple[int, LogTable] | None:
    """Find the last sealed segment with a valid index file. Return its list index and its LogTable, or None."""
    for segment_idx in range(len(segments) - 2, -1, -1):
        file = read_index_file(disk, segments[segment_idx])
        if file is not None:
            return segment_idx, file.decode_table()
    return None


def index_block(table: LogTable, index: SegmentIndex, offset: int, header: BlockHeader, block: bytes) -> None:
    """Add the block at a log offset to the table and to its segment's index. Raises TableError or MalformedRunError."""
    runs = parse_runs(block, HEADER_SIZE) if header.record_count else []
    table.apply(header, block[HEADER_SIZE:], runs)
    index.add(offset, header, runs)


def _scan(segment: Segment, loaded: LoadedLog, start: int) -> None:
    try:
        for offset, header, block in read_blocks(loaded.disk, segment, start):
            index_block(loaded.table, loaded.active_index, offset, header, block)
            loaded.end = offset + header.size
            loaded.synced = header.synced
    except DamagedBlockError as error:
        if is_preallocated(loaded.disk, segment, loaded.end):
            return
        is_torn = damage_is_torn_tail(loaded.disk, segment, loaded.end)
        # Before reporting damage, read the block once more. A running sequencer may have finished writing it since the
        # first read, and then synced later blocks. `damage_is_torn_tail` would then wrongly indicate damage.
        if is_block_start(loaded.disk, segment, loaded.end):
            return
        if not is_torn:
            raise LogError(f"{segment.path}: damaged at log offset {loaded.end}: {error}") from error
        loaded.torn = TornTail(segment, loaded.end)
    except ValueError as error:
        raise LogError(f"{segment.path}: at log offset {loaded.end}: {reason_of(error)}") from error


class LogReader:
    """Reads forward from any position of a partition or stream. Caches a few indexes of sealed segments.

    A missing or damaged index is rebuilt by scanning its segment. With `stores_indexes`, the rebuilt index is saved, so
    that the scan is not repeated. Only the process that writes the log sets this.
    """

    def __init__(self, loaded: LoadedLog, stores_indexes: bool = False) -> None:
        self._stores_indexes = stores_indexes
        self.disk = loaded.disk
        self.table = loaded.table
        self.segments = loaded.segments
        self.active_index = loaded.active_index
        self.end = loaded.end
        self._indexes: OrderedDict[int, SegmentIndex] = OrderedDict()
        self._cached_ends: OrderedDict[int, SegmentEnds] = OrderedDict()
        self.catalog = Catalog()
        """The log's catalog. It is empty unless a CatalogKeeper or a LocalHistory provides one."""
        self.indexes_loaded = 0
        self.read_cost = 0
        """The total cost of all reads so far: the bytes of blocks and indexes, plus _OPEN_COST for each file opened."""
        self.damage: dict[Segment, Damage] = {}
        """The first damage found in each segment. The scrubber drops damage that has been repaired or accepted."""

    def report_damage(self, damage: Damage) -> None:
        """Record damage for the health check, unless the operator has accepted it."""
        if damage.segment not in self.damage and not damage.is_accepted(self.disk):
            self.damage[damage.segment] = damage

    @property
    def partitions(self) -> dict[str, LoggedPartition]:
        """The partitions by name."""
        return {table.name: table for table in self.table.partitions.values()}

    def blocks(self, partition: int, first: Position) -> Iterator[Step]:
        """Yield a partition's blocks, from the one that contains `first` to the end of the log.

        A damaged range is skipped if the partition's next block continues at the expected position, because the damage
        then hit only other partitions. If that block begins at a later position, or there is no such block, this raises
        LogError.

        Raises HistoryRemovedError if retention has removed any of the requested records.
        """
        return self._blocks_from(self.position_offset(partition, first), partition, first, None)

    def skim_blocks(
        self, partition: int, first: Position, needed: Iterable[int] | None = None
    ) -> Iterator[tuple[BlockHeader, bytes]]:
        """Like `blocks`, but faster, because it skips the blocks of other partitions without verifying their checksums.

        At a gap, an unreadable block or the end of the log, it falls back to the full verification of `blocks`.

        `needed` may give the numbers of the streams that the caller wants. Blocks without those streams may then be
        omitted, and it is no error if retention has removed them.
        """
        resume = self.position_offset(partition, first)
        found = chain.from_iterable(
            read_blocks(self.disk, segment, start, stop, partition) for segment, start, stop in self._extents(resume)
        )
        with suppress(DamagedBlockError, LogError, OSError):
            for offset, header, block in found:
                if header.partition != partition:
                    continue
                if header.first > first and header.first > self.table.skip_lost(partition, first):
                    break
                resume, end = offset + len(block), header.first + header.record_count
                if end > first and header.record_count:
                    first = Position(end)
                    yield header, block
        yield from filter(None, self._blocks_from(resume, partition, first, needed))

    def _blocks_from(
        self, offset: int, partition: int, first: Position, needed: Iterable[int] | None
    ) -> Iterator[Step]:
        skipped: list[Damage] = []
        position, paused_at = first, self.read_cost
        try:
            for header, block in self._read_forward(offset, skipped):
                if header.partition == partition and header.record_count and header.end > first:
                    if skipped and header.first > self.table.skip_lost(partition, position):
                        break
                    skipped.clear()
                    position = Position(header.end)
                    yield header, block
                elif self.read_cost >= paused_at + _OPEN_COST:
                    yield None
                    paused_at = self.read_cost
        # The scan has reached bytes that retention has removed. Continue by reading only the needed streams, through
        # their indexes. That raises again only if one of those streams was removed.
        except HistoryRemovedError:
            streams = frozenset(self.table.partitions[partition].streams if needed is None else needed)
            yield from self.blocks_of_streams(partition, streams, position)
            return
        if skipped:
            raise LogError(str(skipped[0]))

    def stream_blocks(self, partition: int, stream: int, first: StreamPosition) -> Iterator[tuple[BlockHeader, bytes]]:
        """Yield the blocks with records of a stream, starting with the one that contains stream position `first`.

        The indexes locate the blocks, so skipping any amount of other data costs one lookup. Damage to other streams is
        skipped. Damage to this stream raises LogError, or RecordsLostError if the operator has accepted the loss.
        """
        segment_idx, next_ = 0, int(first)
        while self.segments:
            last = self.last_written
            segment_idx = self._find_stream_position((partition, stream), next_, segment_idx)
            skipped: list[Damage] = []
            for offset, end in self._list_ranges(segment_idx, (partition, stream), next_):
                for header, block in self._read_range(segment_idx, offset, end, skipped):
                    runs = [run for run in parse_runs(block, HEADER_SIZE) if run.stream == stream]
                    if header.partition != partition or not runs:
                        continue
                    if skipped and runs[0].first > next_:
                        raise self._build_loss_error(skipped, runs[0].first)
                    skipped.clear()
                    if runs[-1].end > next_:
                        next_ = runs[-1].end
                        yield header, block
            if skipped:
                table = self.ends_after(segment_idx) if segment_idx < last else self.table
                if table.stream_end(partition, stream) > next_:
                    raise self._build_loss_error(skipped, table.stream_end(partition, stream))
            if segment_idx >= last:
                return
            segment_idx += 1

    def _build_loss_error(self, skipped: list[Damage], end: int) -> LogError:
        for damage in skipped:
            if not damage.is_accepted(self.disk):
                return LogError(str(damage))
        return RecordsLostError(str(skipped[0]), end)

    def blocks_of_streams(self, partition: int, streams: frozenset[int], first: Position) -> Iterator[Step]:
        """Yield the blocks with records of any of `streams`, starting at partition position `first`.

        The catalog and the indexes are used to skip other data, including whole segments.
        """
        keys = [(partition, stream) for stream in streams]
        first = self.table.skip_lost(partition, first)
        segment_idx = self._find_segment(lambda ends: ends.partition_end(partition) > first)
        start = self._index(segment_idx).position_offset(partition, first) or 0
        while True:
            last = self.last_written
            segment_idx = self._find_records(keys, segment_idx)
            ranges = (found for key in keys for found in self._list_ranges(segment_idx, key, 0))
            skipped: list[Damage] = []
            is_verified = False
            for offset, end in _join_by_grain(ranges, start):
                blocks = list(self._read_range(segment_idx, offset, end, skipped))
                if skipped and not is_verified:
                    self._verify_streams(segment_idx, partition, streams)
                    is_verified = True
                for header, block in blocks:
                    if header.partition == partition and header.end > first and contains_streams(block, streams):
                        # Advance `first`, so that no block is yielded twice. Ranges can overlap, because retention
                        # merges all index entries of a removed stream into one wide entry.
                        first = Position(header.end)
                        yield header, block
                yield None
            if segment_idx >= last:
                return
            segment_idx += 1

    def _verify_streams(self, segment_idx: int, partition: int, streams: frozenset[int]) -> None:
        """Raise LogError if damage in a segment has hit any of these streams."""
        before = self.ends_after(segment_idx - 1) if segment_idx else LogTable()
        after = self.ends_after(segment_idx) if segment_idx < self.last_written else self.table
        for stream in sorted(streams):
            for header, _ in self.stream_blocks(
                partition, stream, StreamPosition(before.stream_end(partition, stream))
            ):
                if header.end >= after.partition_end(partition):
                    break

    def stream_records(
        self, partition: str, stream: str, first: StreamPosition = StreamPosition(0)
    ) -> Iterator[Record]:
        """Yield a stream's records starting at `first`, or nothing if the stream does not exist."""
        table = self.partitions.get(partition)
        wanted = None if table is None else table.stream(stream)
        if table is None or wanted is None:
            return
        for header, block in self.stream_blocks(table.number, wanted.number, first):
            for record in records_of(header, block, {wanted.number: stream}):
                if record.stream_position >= first:
                    yield record

    def _read_range(
        self, segment_idx: int, offset: int, end: int, skipped: list[Damage]
    ) -> Iterator[tuple[BlockHeader, bytes]]:
        """Yield the non-empty blocks covered by one index entry, up to the end of the log."""
        for _, header, block in self._read(self.segments[segment_idx], offset, min(end, self.end), skipped):
            if header.record_count:
                yield header, block

    def read_raw_blocks(self, offset: int, size: int) -> list[bytes]:
        """Return about `size` bytes of whole, unmodified blocks, starting at a log offset."""
        blocks = []
        for _, block in self._read_forward(offset):
            blocks.append(block)
            size -= len(block)
            if size <= 0:
                break
        return blocks

    def records(self, partition: str, first: Position = Position(0), end: End | None = None) -> Iterator[Record]:
        """Yield a partition's records from `first` up to, but not including, `end` (by default the partition's end).

        Raises KeyError for an unknown partition.
        """
        table = self.partitions[partition]
        names = {stream.number: stream.name for stream in table.streams.values()}
        stop = table.end if end is None else min(end, table.end)
        # If the range is empty, return without looking up `first`. If `first` is the partition's end, the lookup would
        # read the last segment, and would fail if retention had removed records from that segment.
        if first >= stop:
            return
        for header, block in self.skim_blocks(table.number, first):
            for record in records_of(header, block, names):
                if record.position >= stop:
                    return
                if record.position >= first:
                    yield record

    @property
    def last_written(self) -> int:
        """The list index of the last segment with data on disk. All earlier segments have had their index written."""
        return max(0, bisect_left(self.segments, self.end, key=lambda segment: segment.base) - 1)

    def _find_segment(self, is_reached: Callable[[SegmentEnds], bool], start: int = 0) -> int:
        """Return the list index of the first segment, at or after `start`, whose ends satisfy `is_reached`.

        Only segments before `last_written` are tested. If none of them qualifies, return `last_written`.

        This is a binary search, so once `is_reached` holds for a segment, it must hold for all later segments.
        """
        last = self.last_written
        if start >= last or not is_reached(self.ends_after(last - 1)):
            return last
        if is_reached(self.ends_after(start)):
            return start
        # Bisect over all segments, not only those from `start`. All searches then probe the same segments first, and
        # find their ends in the cache.
        return bisect_left(range(last), True, key=lambda each: each > start and is_reached(self.ends_after(each)))

    def _find_offset(self, offset: int) -> int:
        """Return the list index of the segment that contains a log offset."""
        return max(0, bisect_right(self.segments, offset, key=lambda segment: segment.base) - 1)

    def _find_stream_position(self, stream: StreamKey, position: int, start: int = 0) -> int:
        """Like `_find_segment`, but find the first segment after which the end of `stream` exceeds `position`."""
        if self._is_in_catalog(stream, start):
            if position < self.ends_after(self.catalog.segments - 1).stream_end(*stream):
                return max(start, self._find_offset(self.catalog.find_position(stream, position)))
            start = self.catalog.segments
        return self._find_segment(lambda ends: ends.stream_end(*stream) > position, start)

    def _find_records(self, streams: Sequence[StreamKey], start: int) -> int:
        """Like `_find_segment`, but find the first segment from `start` that has records of any of `streams`."""
        if all(self._is_in_catalog(stream, start) for stream in streams):
            if (offset := self.catalog.find_next(streams, self.segments[start].base)) is not None:
                return self._find_offset(offset)
            start = self.catalog.segments
        before = self.ends_after(start - 1) if start else LogTable()
        return self._find_segment(
            lambda ends: any(ends.stream_end(*stream) > before.stream_end(*stream) for stream in streams), start
        )

    def _list_ranges(self, segment_idx: int, stream: StreamKey, first: int) -> Iterable[Range]:
        """Return log offset ranges that cover a segment's blocks of a stream, from stream position `first`."""
        if not self._is_in_catalog(stream, segment_idx):
            return self._index(segment_idx).stream_offsets(*stream, first)
        start = max(self.segments[segment_idx].base, self.catalog.find_position(stream, first))
        return self.catalog.list_ranges(stream, start, self.segments[segment_idx + 1].base)

    def _is_in_catalog(self, stream: StreamKey, segment_idx: int) -> bool:
        if segment_idx >= self.catalog.segments:
            return False
        partition, number = stream
        table = self.table.partitions[partition]
        # A stream that is not in the log yet counts as covered. It has no records, so the catalog is right to have no
        # entries for it.
        logged = table.streams.get(number)
        return logged is None or self.catalog.lists(table.name, logged.name)

    def extend_catalog(self, segments: int) -> Iterator[None]:
        """Extend the catalog to cover the log's first `segments` segments. That count must not exceed `last_written`.

        Yields whenever it has added a segment's entries, so that the caller can pause. Raises LogError or OSError.
        """
        catalog = self.catalog
        streams = [
            (partition.number, stream.number)
            for partition in self.table.partitions.values()
            for stream in partition.streams.values()
            if catalog.lists(partition.name, stream.name)
        ]
        while (segment_idx := self._find_records(streams, catalog.segments)) < segments:
            catalog.add(self._index(segment_idx), streams)
            catalog.segments = segment_idx + 1
            yield
        catalog.segments = segments

    def position_offset(self, partition: int, first: Position) -> int:
        """Return a log offset at or before the block containing a partition position.

        If the position is not written yet, the result is the offset of the partition's last index entry or the log's
        end.
        """
        if not self.segments:
            return self.end
        first = self.table.skip_lost(partition, first)
        segment_idx = self._find_segment(lambda ends: ends.partition_end(partition) > first)
        offset = self._index(segment_idx).position_offset(partition, first)
        return self.end if offset is None else offset

    def stream_offset(self, partition: int, stream: int, position: StreamPosition) -> int:
        """Return a log offset at or before the block containing a stream position.

        If the position is not written yet, the result is the offset of the stream's last index entry or the log's end.
        """
        segment_idx = self._find_stream_position((partition, stream), position)
        return next(
            (offset for offset, _ in self._index(segment_idx).stream_offsets(partition, stream, position)), self.end
        )

    def roll(self, following: Segment) -> SegmentIndex:
        """Make `following` the active segment and return its empty index.

        The sealed segment's index stays cached, because the committer has not written its file yet.
        """
        self._indexes[len(self.segments) - 1] = self.active_index
        self.segments.append(following)
        self._drop_indexes()
        self.active_index = SegmentIndex()
        return self.active_index

    def _index(self, segment_idx: int) -> SegmentIndex:
        if segment_idx == len(self.segments) - 1:
            return self.active_index
        if segment_idx not in self._indexes:
            self._indexes[segment_idx] = self._load(segment_idx).decode_index()
        self._indexes.move_to_end(segment_idx)
        self._drop_indexes()
        return self._indexes[segment_idx]

    def ends_after(self, segment_idx: int) -> SegmentEnds:
        """Return the ends of all partitions and streams, as they were when a segment was sealed.

        `segment_idx` must be below `last_written`. Raises LogError or OSError.
        """
        if segment_idx not in self._cached_ends:
            self._cached_ends[segment_idx] = self._load(segment_idx).decode_ends()
            if len(self._cached_ends) > _ENDS_CACHED:
                self._cached_ends.popitem(last=False)
        self._cached_ends.move_to_end(segment_idx)
        return self._cached_ends[segment_idx]

    def restore_index(self, segment_idx: int) -> None:
        """Write the index of a segment below `last_written`, unless it has a valid one. Raises LogError or OSError."""
        segment = self.segments[segment_idx]
        if self._read_own_index(segment) is None:
            write_file(self.disk, segment.index_path, self._rebuild_index(segment_idx))

    def _read_own_index(self, segment: Segment) -> IndexFile | None:
        """Read a segment's index file. Return None if it is missing, invalid or of another log."""
        file = read_index_file(self.disk, segment)
        return file if file is not None and file.decode_first_start() == self.table.starts[0] else None

    def _load(self, segment_idx: int) -> IndexFile:
        file = self._read_own_index(self.segments[segment_idx])
        if file is None:
            rebuilt = self._rebuild_index(segment_idx)
            if self._stores_indexes:
                with suppress(OSError):  # a full disk must not fail a read
                    write_file(self.disk, self.segments[segment_idx].index_path, rebuilt)
            file = parse_index_file(rebuilt)
        self.indexes_loaded += 1
        self.read_cost += _OPEN_COST + len(file.index) + len(file.table)
        return file

    def _rebuild_index(self, segment_idx: int) -> bytes:
        """Build the contents of a sealed segment's index file, by scanning the log from the nearest earlier index."""
        start, table = 0, LogTable()
        if known := _last_indexed(self.disk, self.segments[: segment_idx + 1]):
            last_indexed, table = known
            start = last_indexed + 1
        index = SegmentIndex()
        for segment, following in pairwise(self.segments[start : segment_idx + 2]):
            check_index_is_rebuildable(self.disk, segment)
            index = SegmentIndex()
            for offset, header, block in self._read(segment, segment.base, following.base):
                index_block(table, index, offset, header, block)
        return encode_index(index, table)

    def _drop_indexes(self) -> None:
        while len(self._indexes) > _INDEXES_CACHED:
            segment_idx = next(iter(self._indexes))
            if self.segments[segment_idx + 1].base >= self.end:
                break  # keep this index: its file may not be written yet, so it could not be reloaded
            del self._indexes[segment_idx]

    def _read_forward(self, offset: int, skipped: list[Damage] | None = None) -> Iterator[tuple[BlockHeader, bytes]]:
        """Yield blocks starting at a log offset. If `skipped` is given, append damage to it instead of raising."""
        for segment, start, stop in self._extents(offset):
            for _, header, block in self._read(segment, start, stop, skipped):
                yield header, block

    def _extents(self, offset: int) -> Iterator[tuple[Segment, int, int]]:
        """Yield each segment from a log offset on, with the range of log offsets to read from it."""
        # Take a snapshot of the segments and the end. The log can grow while the caller iterates. Without the snapshot,
        # a segment could gain blocks after its range was yielded, and those blocks would be skipped.
        segments, end = self.segments[self._find_offset(offset) :], self.end
        for segment_idx, segment in enumerate(segments):
            stop = min(segments[segment_idx + 1].base, end) if segment_idx + 1 < len(segments) else end
            yield segment, max(offset, segment.base), stop

    def _read(
        self, segment: Segment, offset: int, stop: int, skipped: list[Damage] | None = None
    ) -> Iterator[LoggedBlock]:
        """Yield a segment's intact blocks from `offset` to `stop`, and report any damage.

        If `skipped` is None, damage raises LogError. Otherwise it is appended to `skipped`, and reading continues.
        """
        self.read_cost += _OPEN_COST
        for found in salvage_blocks(self.disk, segment, offset, stop):
            if not isinstance(found, Damage):
                _, _, block = found
                self.read_cost += len(block)
                yield found
                continue
            self.report_damage(found)
            if skipped is None:
                raise LogError(str(found))
            skipped.append(found)


def _join_by_grain(ranges: Iterable[Range], start: int) -> Iterator[Range]:
    """Yield the index ranges that end above `start`, in order, merging those that begin in the same grain.

    A grain is a piece of the log of INDEX_GRAIN bytes. Two ranges are merged only if they overlap or touch, because
    retention may have removed the bytes between them.
    """
    wanted = sorted((first, end) for first, end in ranges if end > start)
    for _, in_grain in groupby(wanted, key=lambda found: found[0] // INDEX_GRAIN):
        yield from merge_ranges(in_grain)


def contains_streams(block: bytes, streams: frozenset[int]) -> bool:
    """Return whether a block contains records of any of `streams`."""
    return any(run.stream in streams for run in parse_runs(block, HEADER_SIZE))


def records_of(header: BlockHeader, block: bytes, names: dict[int, str]) -> Iterator[Record]:
    """Yield a block's records that belong to the streams in `names`, in position order."""
    for run in parse_runs(block, HEADER_SIZE):
        if run.stream not in names:
            continue
        position, stream_position = header.first + run.offset, int(run.first)
        for payload in run.payloads:
            yield Record(
                Position(position),
                names[run.stream],
                StreamPosition(stream_position),
                run.event_time,
                header.sequencing_time,
                payload,
            )
            position += 1
            stream_position += 1

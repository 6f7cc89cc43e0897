"""Reading a log: the sequencer's own reads behind the edge, and read-only tools on a stopped or running venue.

`load_log` reads the last index and scans the segments behind it; everything else is a look-up and a forward read.
"""

from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Protocol

from exchange.records.positions import End, Position, StreamPosition
from exchange.records.record import Record
from exchange.streams.local.protocol.block import HEADER_SIZE, BlockHeader, DamagedBlockError, parse_runs
from exchange.streams.local.storage.committer import write_file
from exchange.streams.local.storage.damage import Damage, LoggedBlock, salvage_blocks
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log_table import INDEX_GRAIN, LogTable, PartitionTable, SegmentIndex
from exchange.streams.local.storage.segment import (
    Segment,
    damage_is_torn_tail,
    encode_index,
    list_segments,
    load_index,
    read_blocks,
)
from exchange.streams.log_error import LogError, RecordsLostError
from exchange.telemetry.reasons import reason_of

_INDEXES_CACHED = 8


@dataclass(frozen=True, slots=True)
class TornTail:
    """Bytes at the end of the last segment that are no whole block: from log offset `offset` on."""

    segment: Segment
    offset: int
    reason: str


@dataclass(slots=True)
class LoadedLog:
    """What was found on `disk`: table and end of the log, the active segment's index, a torn tail if there is one.

    `synced` is how far the log was surely on disk when its last block was sealed.
    """

    disk: Disk
    table: LogTable
    segments: list[Segment]
    active_index: SegmentIndex
    end: int
    torn: TornTail | None
    synced: int = 0


def log_directory(data_dir: Path) -> Path:
    """Where a sequencer's log lies in its data directory."""
    return data_dir / "log"


def load_log(directory: Path, disk: Disk = DISK, mend: bool = False) -> LoadedLog:
    """Read a log's table without scanning sealed history. Raises LogError naming any damage that is no torn tail.

    Whoever owns the log may `mend` it: write the indexes again that the last segments have lost.
    """
    segments = list_segments(disk, directory)
    loaded = LoadedLog(disk, LogTable(), segments, SegmentIndex(), 0, None)
    known = _last_indexed(disk, segments)
    if known is not None:
        place, loaded.table = known
        loaded.end = segments[place + 1].base if place + 1 < len(segments) else _end_of(disk, segments[place])
    _scan_new(segments[known[0] + 1 if known else 0 :], loaded, mend)
    return loaded


def load_more(directory: Path, loaded: LoadedLog) -> None:
    """Take in what somebody else has written into the log since it was loaded. Raises LogError."""
    known = loaded.segments
    loaded.segments = list_segments(loaded.disk, directory)
    loaded.torn = None  # or so it seemed while it was being written
    if known:
        _scan(known[-1], loaded, loaded.end)
    _scan_new([segment for segment in loaded.segments if not known or segment.number > known[-1].number], loaded)


def _scan_new(segments: list[Segment], loaded: LoadedLog, mend: bool = False) -> None:
    for segment in segments:
        if loaded.torn is not None:
            raise LogError(f"{loaded.torn.segment.path}: damaged at log offset {loaded.torn.offset}, with more behind")
        if segment.base < loaded.end or segment.base > loaded.end:
            raise LogError(f"{segment.path}: begins at log offset {segment.base}, not at {loaded.end}")
        loaded.active_index = SegmentIndex()
        _scan(segment, loaded, segment.base)
        if mend and segment is not segments[-1]:
            write_file(loaded.disk, segment.index_path, encode_index(loaded.active_index, loaded.table))


def _last_indexed(disk: Disk, segments: list[Segment]) -> tuple[int, LogTable] | None:
    """The last segment with a whole index; the very last one is active and has none that counts."""
    for place in range(len(segments) - 2, -1, -1):
        index = load_index(disk, segments[place])
        if index is not None:
            return place, index[1]
    return None


def _end_of(disk: Disk, segment: Segment) -> int:
    return segment.base + segment.size(disk)


def _scan(segment: Segment, loaded: LoadedLog, start: int) -> None:
    try:
        for offset, header, block in read_blocks(loaded.disk, segment, start):
            runs = list(parse_runs(block, HEADER_SIZE)) if header.record_count else []
            loaded.table.apply(header, block[HEADER_SIZE:], runs)
            loaded.active_index.note(offset, header, runs)
            loaded.end = offset + header.size
            loaded.synced = header.synced
    except DamagedBlockError as error:
        if not damage_is_torn_tail(loaded.disk, segment, loaded.end):
            raise LogError(f"{segment.path}: damaged at log offset {loaded.end}: {error}") from error
        loaded.torn = TornTail(segment, loaded.end, str(error))
    except ValueError as error:
        raise LogError(f"{segment.path}: at log offset {loaded.end}: {reason_of(error)}") from error


class RecordLog(Protocol):
    """Partitions and their records by name: those of one log, or of several together."""

    @property
    def partitions(self) -> dict[str, PartitionTable]:
        """The partitions by name."""

    def records(self, partition: str, first: Position = Position(0), end: End | None = None) -> Iterator[Record]:
        """The records of a partition from `first` to `end`. KeyError: no such partition."""

    def stream_records(
        self, partition: str, stream: str, first: StreamPosition = StreamPosition(0)
    ) -> Iterator[Record]:
        """The records of one stream from `first` on, none when it is not there."""


class LogReader:
    """Forward reads from any position of any partition or stream. Holds few indexes of sealed segments at a time."""

    def __init__(self, loaded: LoadedLog) -> None:
        self.disk = loaded.disk
        self.table = loaded.table
        self.segments = loaded.segments
        self.active_index = loaded.active_index
        self.end = loaded.end
        self._indexes: OrderedDict[int, tuple[SegmentIndex, LogTable | None]] = OrderedDict()
        self.damage: dict[Segment, Damage] = {}
        """The first unaccepted damage found in each segment. The scrubber clears it."""

    def report_damage(self, damage: Damage) -> None:
        """Record damage for the health check, unless the operator has accepted it."""
        if damage.segment not in self.damage and not damage.is_accepted(self.disk):
            self.damage[damage.segment] = damage

    @property
    def partitions(self) -> dict[str, PartitionTable]:
        """The partitions by name."""
        return {table.name: table for table in self.table.partitions.values()}

    def blocks(self, partition: int, first: Position) -> Iterator[tuple[BlockHeader, bytes]]:
        """The blocks of a partition from the one that holds `first` to the end of what is written.

        Partitions share a log, and what the disk has spoiled of another one is passed over: positions are dense, so the
        next block tells that nothing of this one was in it. LogError when something was, and when no block follows.
        """
        spoiled: list[Damage] = []
        place: int = first
        for header, block in self._forward(self.position_offset(partition, first), spoiled):
            if header.partition == partition and header.record_count and header.end > first:
                if spoiled and header.first > place:
                    break
                spoiled.clear()
                place = header.end
                yield header, block
        if spoiled:
            raise LogError(str(spoiled[0]))

    def stream_blocks(self, partition: int, stream: int, first: StreamPosition) -> Iterator[tuple[BlockHeader, bytes]]:
        """The blocks that hold records of a stream, from the one with the stream position `first` on.

        The indexes lead from each to the next: what lies between two of them costs a look-up, however much it is.
        Damage to other streams is skipped. Damage to this one raises LogError, or RecordsLostError once it is accepted.
        """
        place, next_ = 0, int(first)
        while self.segments:
            last = self._last_written
            place = self._place(lambda table: table.stream_end(partition, stream), next_, place)
            skipped: list[Damage] = []
            for offset, end in self._index(place).stream_offsets(partition, stream, next_):
                for header, block in self._between(place, offset, end, skipped):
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
                table = self._table(place) if place < last else self.table
                if table.stream_end(partition, stream) > next_:
                    raise self._build_loss_error(skipped, table.stream_end(partition, stream))
            if place >= last:
                return
            place += 1

    def _build_loss_error(self, skipped: list[Damage], end: int) -> LogError:
        for damage in skipped:
            if not damage.is_accepted(self.disk):
                return LogError(str(damage))
        return RecordsLostError(str(skipped[0]), end)

    def blocks_of_streams(
        self, partition: int, streams: frozenset[int], first: Position
    ) -> Iterator[tuple[BlockHeader, bytes]]:
        """The blocks with records of any of these streams, from the one that holds the partition position `first` on.

        What lies between two of them is not read.
        """
        place = self._place(lambda table: table.partition_end(partition), first)
        while self.segments:
            last = self._last_written
            index = self._index(place)
            grains: dict[int, tuple[int, int]] = {}
            for offset, end in sorted(
                {found for stream in streams for found in index.stream_offsets(partition, stream, 0)}
            ):
                grain = offset // INDEX_GRAIN
                first_offset, last_end = grains.get(grain, (offset, end))
                grains[grain] = first_offset, max(last_end, end)
            skipped: list[Damage] = []
            is_verified = False
            for offset, end in grains.values():
                blocks = list(self._between(place, offset, end, skipped))
                if skipped and not is_verified:
                    self._verify_streams(place, partition, streams)
                    is_verified = True
                for header, block in blocks:
                    if header.partition == partition and header.end > first and holds(block, streams):
                        yield header, block
            if place >= last:
                return
            place += 1

    def _verify_streams(self, place: int, partition: int, streams: frozenset[int]) -> None:
        """Raise LogError if damage in a segment has hit any of these streams."""
        before = self._table(place - 1) if place else LogTable()
        after = self._table(place) if place < self._last_written else self.table
        for stream in sorted(streams):
            for header, _ in self.stream_blocks(
                partition, stream, StreamPosition(before.stream_end(partition, stream))
            ):
                if header.end >= after.partition_end(partition):
                    break

    def stream_records(
        self, partition: str, stream: str, first: StreamPosition = StreamPosition(0)
    ) -> Iterator[Record]:
        """The records of one stream from `first` on, none when it is not there."""
        table = self.partitions.get(partition)
        wanted = None if table is None else table.stream(stream)
        if table is None or wanted is None:
            return
        for header, block in self.stream_blocks(table.number, wanted.number, first):
            for record in records_of(header, block, {wanted.number: stream}):
                if record.stream_position >= first:
                    yield record

    def _between(self, place: int, offset: int, end: int, skipped: list[Damage]) -> Iterator[tuple[BlockHeader, bytes]]:
        """The blocks with records that one entry of an index stands for, as far as they are written."""
        for _, header, block in self._read(self.segments[place], offset, min(end, self.end), skipped):
            if header.record_count:
                yield header, block

    def blocks_of_all(self, partition: int, first: Position) -> Iterator[tuple[BlockHeader, bytes]]:
        """The blocks of every partition in the log's order, from the one that holds `first` of `partition` or before.

        What a record causes, in whatever partition, lies behind it in the log.
        """
        for header, block in self._forward(self.position_offset(partition, first)):
            if header.record_count:
                yield header, block

    def copied(self, offset: int, size: int) -> list[bytes]:
        """The blocks from the one at log offset `offset` on, as they are: `size` bytes of them or a little more."""
        blocks = []
        for _, block in self._forward(offset):
            blocks.append(block)
            size -= len(block)
            if size <= 0:
                break
        return blocks

    def records(self, partition: str, first: Position = Position(0), end: End | None = None) -> Iterator[Record]:
        """The records of a partition from `first` to `end`, with their stream names. KeyError: no such partition."""
        table = self.partitions[partition]
        names = {stream.number: stream.name for stream in table.streams.values()}
        stop = table.end if end is None else min(end, table.end)
        for header, block in self.blocks(table.number, first):
            for record in records_of(header, block, names):
                if record.position >= stop:
                    return
                if record.position >= first:
                    yield record

    @property
    def _last_written(self) -> int:
        """The last segment with something on disk. Those before it have their index there."""
        return max(0, bisect_left(self.segments, self.end, key=lambda segment: segment.base) - 1)

    def _place(self, end: Callable[[LogTable], int], wanted: int, start: int = 0) -> int:
        """The first segment from `start` on that ends above the wanted place; the last one written when none before."""
        last = self._last_written
        if start < last and end(self._table(start)) > wanted:
            return start
        return bisect_right(range(last), wanted, lo=min(start, last), key=lambda place: end(self._table(place)))

    def position_offset(self, partition: int, first: Position) -> int:
        """A log offset at or before the block that holds a position; the log's end when it is not written yet."""
        if not self.segments:
            return self.end
        place = self._place(lambda table: table.partition_end(partition), first)
        offset = self._index(place).position_offset(partition, first)
        return self.end if offset is None else offset

    def stream_offset(self, partition: int, stream: int, position: StreamPosition) -> int:
        """A log offset at or before the block that holds a stream's position; the log's end when there is none yet."""
        place = self._place(lambda table: table.stream_end(partition, stream), position)
        return next((offset for offset, _ in self._index(place).stream_offsets(partition, stream, position)), self.end)

    def roll(self, following: Segment) -> SegmentIndex:
        """The active segment is sealed and `following` becomes active; returns its index, empty yet.

        The sealed one's index stays at hand: its file is not written before the committer's turn.
        """
        self._indexes[len(self.segments) - 1] = (self.active_index, None)
        self.segments.append(following)
        self._drop_indexes()
        self.active_index = SegmentIndex()
        return self.active_index

    def _index(self, place: int) -> SegmentIndex:
        if place == len(self.segments) - 1:
            return self.active_index
        if place not in self._indexes:
            self._indexes[place] = self._load(place)
        self._indexes.move_to_end(place)
        self._drop_indexes()
        return self._indexes[place][0]

    def _table(self, place: int) -> LogTable:
        """The table as it stood at the end of a segment that is sealed and wholly on disk."""
        table = self._indexes[place][1] if place in self._indexes else None
        if table is None:
            self._indexes[place] = self._load(place)
            table = self._indexes[place][1]
        self._indexes.move_to_end(place)
        self._drop_indexes()
        assert table is not None
        return table

    def _load(self, place: int) -> tuple[SegmentIndex, LogTable]:
        """The index of a sealed segment; a lost one is made again, from the last before it that is not."""
        loaded = load_index(self.disk, self.segments[place])
        if loaded is not None:
            return loaded
        start, table = place, LogTable()
        while start > 0:
            start -= 1
            before = load_index(self.disk, self.segments[start])
            if before is not None:
                start, table = start + 1, before[1]
                break
        index = SegmentIndex()
        for segment, following in pairwise(self.segments[start : place + 2]):
            index = SegmentIndex()
            for offset, header, block in self._read(segment, segment.base, following.base):
                runs = list(parse_runs(block, HEADER_SIZE)) if header.record_count else []
                table.apply(header, block[HEADER_SIZE:], runs)
                index.note(offset, header, runs)
        return index, table

    def _drop_indexes(self) -> None:
        while len(self._indexes) > _INDEXES_CACHED:
            place = next(iter(self._indexes))
            if self.segments[place + 1].base >= self.end:
                break  # not written yet: it could not be had again
            del self._indexes[place]

    def _forward(self, offset: int, spoiled: list[Damage] | None = None) -> Iterator[tuple[BlockHeader, bytes]]:
        """Blocks from a log offset on. With `spoiled`, what is damaged is noted there and passed over."""
        # As the log is now: what is synced or sealed meanwhile would let a segment end elsewhere than where reading it
        # stopped, and the next one begin behind a gap.
        first = max(0, bisect_right(self.segments, offset, key=lambda segment: segment.base) - 1)
        segments, end = self.segments[first:], self.end
        for place, segment in enumerate(segments):
            stop = min(segments[place + 1].base, end) if place + 1 < len(segments) else end
            for _, header, block in self._read(segment, max(offset, segment.base), stop, spoiled):
                yield header, block

    def _read(
        self, segment: Segment, offset: int, stop: int, skipped: list[Damage] | None = None
    ) -> Iterator[LoggedBlock]:
        """Yield intact blocks. Report damage and append it to `skipped`; raise LogError if `skipped` is None."""
        for found in salvage_blocks(self.disk, segment, offset, stop):
            if not isinstance(found, Damage):
                yield found
                continue
            self.report_damage(found)
            if skipped is None:
                raise LogError(str(found))
            skipped.append(found)


def holds(block: bytes, streams: frozenset[int]) -> bool:
    """Whether a block has records of any of these streams."""
    return any(run.stream in streams for run in parse_runs(block, HEADER_SIZE))


def records_of(header: BlockHeader, block: bytes, names: dict[int, str]) -> Iterator[Record]:
    """The records of one block that are of the streams in `names`, in position order."""
    for run in parse_runs(block, HEADER_SIZE):
        if run.stream not in names:
            continue
        position, stream_position = header.first + run.offset, int(run.first)
        for payload in run.payloads():
            yield Record(
                Position(position), names[run.stream], StreamPosition(stream_position), run.event_time,
                header.sequencing_time, payload,
            )  # fmt: skip
            position += 1
            stream_position += 1


def open_log(data_dir: Path) -> LogReader:
    """A read-only reader of a venue's log. Raises LogError; FileNotFoundError when there is none."""
    directory = log_directory(data_dir)
    if not directory.is_dir():
        raise FileNotFoundError(f"{directory}: no log here")
    return LogReader(load_log(directory))

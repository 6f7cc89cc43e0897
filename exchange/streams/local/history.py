"""The local engine's `History`: reads the sequencers' log files directly, without a lock.

Reading the whole history through the sequencer would compete with trading.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import islice
from pathlib import Path

from exchange.records.partitions import COMMAND
from exchange.records.positions import End, Position, Record, StreamEnd, StreamPosition
from exchange.streams.api import LogError, ReadRun, StoredPartition
from exchange.streams.local.protocol.block import HEADER_SIZE, BlockHeader, parse_runs
from exchange.streams.local.storage.catalog import Catalog
from exchange.streams.local.storage.catalog_keeper import CATALOG_FILE, load_catalog
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log_reader import LoadedLog, LogReader, load_log, load_more, records_of
from exchange.streams.local.storage.log_table import LoggedPartition, LogTable
from exchange.streams.local.storage.segment import SegmentBytes, read_index_file


class LocalHistory:
    """Combines the logs in `directories`. Each partition is stored in exactly one of them."""

    def __init__(self, directories: Iterable[Path], disk: Disk = DISK) -> None:
        self._logs = {directory: load_log(directory, disk) for directory in directories}
        self._catalogs: dict[Path, Catalog] = {}
        self._capture()

    def refresh(self) -> None:
        """Extend the view to the current ends of the logs."""
        for directory, loaded in self._logs.items():
            try:
                load_more(directory, loaded)
            # A block that is still being written can look damaged, so retry by loading the log from scratch.
            except LogError:
                self._logs[directory] = load_log(directory, loaded.disk)
                self._catalogs.pop(directory, None)
        self._capture()

    def _capture(self) -> None:
        self.partitions = _describe_partitions(loaded.table for loaded in self._logs.values())
        self._readers: dict[str, LogReader] = {}
        for directory, loaded in self._logs.items():
            reader = LogReader(loaded)
            if directory not in self._catalogs:
                self._catalogs[directory] = load_catalog(reader, directory / CATALOG_FILE) or Catalog()
            reader.catalog = self._catalogs[directory]
            self._readers |= dict.fromkeys(reader.partitions, reader)

    def records(self, partition: str, first: Position = Position(0), end: End | None = None) -> Iterator[Record]:
        """Iterate over a partition's records from `first` to `end`."""
        stored_end = self.partitions[partition].end
        return self._readers[partition].records(partition, first, stored_end if end is None else min(end, stored_end))

    def stream_records(
        self, partition: str, stream: str, first: StreamPosition = StreamPosition(0)
    ) -> Iterator[Record]:
        """Iterate over a stream's records from `first`."""
        end = self.partitions[partition].stream_ends.get(stream, 0) if partition in self.partitions else 0
        if first >= end:
            return iter(())
        return islice(self._readers[partition].stream_records(partition, stream, first), end - first)

    def runs(self, partition: str, first: Position, end: End, wants: Callable[[str], bool]) -> Iterator[ReadRun]:
        """Yield the runs of the selected streams."""
        names = {number: name for number, name in self._stream_names(partition).items() if wants(name)}
        for header, block in self._blocks(partition, first, end, names):
            for run in parse_runs(block, HEADER_SIZE):
                position = header.first + run.offset
                skip = first - position if position < first else 0
                if run.stream in names and position < end and skip < len(run.payloads):
                    yield ReadRun(
                        names[run.stream],
                        Position(position + skip),
                        StreamPosition(run.first + skip),
                        run.event_time,
                        header.sequencing_time,
                        run.payloads[skip : end - position],
                    )

    def search(self, partition: str, first: Position, end: End, patterns: Collection[bytes]) -> Iterator[Record]:
        """Yield the records whose payload contains any of `patterns`. A block without a match is not parsed."""
        names = self._stream_names(partition)
        for header, block in self._blocks(partition, first, end):
            if any(pattern in block for pattern in patterns):
                for record in records_of(header, block, names):
                    if first <= record.position < end and any(pattern in record.payload for pattern in patterns):
                        yield record

    def find_floors(self) -> dict[str, StoredPartition]:
        """Return the state of each partition at the point up to which retention has removed its records.

        Retention processes whole segments in order, so that point is the end of the last processed segment. The command
        partition is left out, because retention keeps all of it.
        """
        tables = filter(None, map(_find_last_removed_table, self._logs.values()))
        return {name: floor for name, floor in _describe_partitions(tables).items() if floor.end and name != COMMAND}

    def read_payloads(self, partition: str, stream: str, first: StreamPosition, end: StreamEnd) -> list[bytes]:
        """See `MovableHistory`."""
        return [record.payload for record in islice(self.stream_records(partition, stream, first), end - first)]

    def _stream_names(self, partition: str) -> dict[int, str]:
        streams = self._readers[partition].partitions[partition].streams
        return {number: stream.name for number, stream in streams.items()}

    def _blocks(
        self, partition: str, first: Position, end: End, needed: Iterable[int] | None = None
    ) -> Iterator[tuple[BlockHeader, bytes]]:
        reader, end = self._readers[partition], min(end, self.partitions[partition].end)
        if first >= end:
            return
        for header, block in reader.skim_blocks(reader.partitions[partition].number, first, needed):
            yield header, block
            if header.end >= end:
                return


def _find_last_removed_table(log: LoadedLog) -> LogTable | None:
    """Find the last segment from which retention has removed records, and return the LogTable at its end, or None."""
    for segment in reversed(log.segments):
        if SegmentBytes(log.disk, segment.path).is_removed:
            if (index := read_index_file(log.disk, segment)) is None:
                raise LogError(f"{segment.index_path}: missing or damaged; restore the file from a backup")
            return index.decode_table()
    return None


def _describe_partitions(tables: Iterable[LogTable]) -> dict[str, StoredPartition]:
    return {partition.name: _describe(partition) for table in tables for partition in table.partitions.values()}


def _describe(partition: LoggedPartition) -> StoredPartition:
    epoch, _ = partition.epochs[-1]
    streams = partition.streams.values()
    return StoredPartition(
        epoch=epoch,
        end=partition.end,
        stream_ends={stream.name: stream.end for stream in streams},
        lost_ranges=tuple(partition.lost_ranges),
        last_time=partition.sequencing_time,
        fencing_tokens={stream.name: stream.fencing_token for stream in streams if stream.fencing_token},
    )

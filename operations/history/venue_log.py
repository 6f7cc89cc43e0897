"""Reads the log of a running or stopped venue without taking a lock."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from exchange.hosting.decoders import is_upstream
from exchange.records.positions import End, Position, StreamPosition
from exchange.records.record import Record
from exchange.records.trading import reference_data
from exchange.records.trading.order_entry import NO_ORDER
from exchange.records.trading.reference_data import InstrumentAdded, Units, decode_reference_data
from exchange.streams.api import LogError
from exchange.streams.local.storage.log_reader import LogReader, RecordLog, load_log, log_directory
from exchange.streams.local.storage.log_table import PartitionTable
from exchange.telemetry.reasons import reason_of
from exchange.telemetry.status import PartitionStatus, SequencerStatus
from gateway.order_entry.converter import order_position
from operations.config.process_plan import SEQUENCERS, run_dir
from operations.config.venue import Venue
from operations.errors import CheckFailedError, UnreachableError, UsageError
from operations.monitoring.status_poller import StatusPoller, select_statuses

DATA_DIR_HINT = "use --data to select another data directory"
"""Error hint. The default data directory depends on the working directory, so it is easy to use the wrong one."""


class VenueLog:
    """A combined view of the logs of all sequencers. Each partition is stored in exactly one of them."""

    def __init__(self, readers: Iterable[LogReader], ends: Mapping[str, End] | None = None) -> None:
        self._readers = {name: reader for reader in readers for name in reader.partitions}
        tables = {name: reader.partitions[name] for name, reader in self._readers.items()}
        self.ends = {name: table.end for name, table in tables.items()} if ends is None else ends
        """Consistent partition ends: the cause of every record below them is also in this view."""

    @property
    def partitions(self) -> dict[str, PartitionTable]:
        """The partitions by name."""
        return {name: reader.partitions[name] for name, reader in self._readers.items()}

    def reader_of(self, partition: str) -> LogReader:
        """Return the reader of the log that stores a partition. Raise KeyError for an unknown partition."""
        return self._readers[partition]

    def records(self, partition: str, first: Position = Position(0), end: End | None = None) -> Iterator[Record]:
        """Iterate over a partition's records from `first` to `end`. Raise KeyError for an unknown partition."""
        return self._readers[partition].records(partition, first, end)

    def stream_records(
        self, partition: str, stream: str, first: StreamPosition = StreamPosition(0)
    ) -> Iterator[Record]:
        """Iterate over a stream's records from `first`. An unknown stream is empty."""
        reader = self._readers.get(partition)
        return iter(()) if reader is None else reader.stream_records(partition, stream, first)


def log_directories(data_dir: Path) -> list[Path]:
    """Return the sequencers' log directories that exist."""
    found = [log_directory(data_dir), *map(log_directory, sorted((data_dir / SEQUENCERS).glob("*")))]
    return [directory for directory in found if directory.is_dir()]


def read_log(data_dir: Path) -> VenueLog:
    """Load the current log. Raise UnreachableError if there is none, and CheckFailedError if it is damaged."""
    directories = log_directories(data_dir)
    if not directories:
        raise UnreachableError(f"{log_directory(data_dir).resolve()}: no venue log found; {DATA_DIR_HINT}")
    try:
        logs = [load_log(directory) for directory in directories]
        ends = {table.name: table.end for log in logs for table in log.table.partitions.values()}
        if len(logs) == 1:
            return VenueLog(map(LogReader, logs))
        # Load again: the cause of a report may have been written to another log after that log was loaded.
        logs = [load_log(directory) for directory in directories]
    except (LogError, OSError) as error:
        raise CheckFailedError(reason_of(error)) from error
    causes = set(filter(is_upstream, ends))
    later = {table.name: table.end for log in logs for table in log.table.partitions.values() if table.name in causes}
    return VenueLog(map(LogReader, logs), ends | later)


async def settled_ends(venue: Venue, data_dir: Path) -> dict[str, End]:
    """Return each partition's settled end, or {} if the venue is stopped, in which case the whole log is settled."""
    status = await sequencer_status(venue, data_dir)
    level = f"committed:{venue.settle_level}"
    return {} if status is None else {name: level_end(venue, status, name, level) for name in venue.partitions}


async def sequencer_status(venue: Venue, data_dir: Path) -> list[PartitionStatus] | None:
    """Fetch the partition status of all sequencers.

    Returns None if no sequencer is running. Raises UnreachableError if only some are.
    """
    poller = StatusPoller(run_dir(data_dir), (process.name for process in venue.processes_in_family("sequencer")))
    await poller.poll_once()
    statuses = select_statuses(poller.latest, SequencerStatus)
    if not statuses:
        return None
    for name, polled in poller.latest.items():
        if name not in statuses:
            raise UnreachableError(f"{name} {polled.reason}")
    return [entry for status in statuses.values() for entry in status.partitions]


def level_end(venue: Venue, status: Sequence[PartitionStatus], partition: str, level: str) -> End:
    """Return a partition's end at `level` from `status`. Raise UsageError if the running venue lacks the partition."""
    levels = next((entry.levels for entry in status if entry.name == partition), None)
    if levels is None:
        raise partitions_changed_error(venue, status)
    return End(levels[level])


def partitions_changed_error(venue: Venue, status: Sequence[PartitionStatus]) -> UsageError:
    """Build the error for a config whose partitions differ from those of the running venue."""
    running = ", ".join(partition.name for partition in status)
    return UsageError(f"{venue.file}: partition: changed; the running venue has {running}")


def check_partition(venue: Venue, name: str) -> None:
    """Raise UsageError unless the config has this partition."""
    if name not in venue.partitions:
        raise UsageError(f"{venue.file}: no partition {name}; allowed: {', '.join(venue.partitions)}")


def parse_order_id(venue: Venue, order_id: str) -> tuple[str, Position]:
    """Split an OrderID(37) into symbol partition and position. Raise UsageError if it is invalid for this venue."""
    partition = order_id.rpartition("-")[0]
    position = order_position(order_id.encode("utf-8", "replace"), partition)
    if partition not in venue.symbol_partitions or position is None or position == NO_ORDER:
        partitions = ", ".join(venue.symbol_partitions)
        raise UsageError(f"{order_id} is not an OrderID; expected PARTITION-POSITION with one of {partitions}")
    return partition, Position(position)


class Listing(NamedTuple):
    """An instrument's partition, and its price and quantity units."""

    partition: str
    units: Units


def listings(venue: Venue, log: RecordLog) -> dict[str, Listing]:
    """Return every instrument in the published reference data, by symbol."""
    return {
        added.symbol: Listing(partition, added.units)
        for partition in venue.symbol_partitions
        for record in log.stream_records(partition, reference_data.STREAM)
        if isinstance(added := decode_reference_data(record.payload), InstrumentAdded)
    }

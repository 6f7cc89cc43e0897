"""A venue's log read from outside, without a lock: of a running venue what is written, of a stopped one all of it."""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from exchange.records.positions import End, Position, StreamPosition
from exchange.records.record import Record
from exchange.records.trading import reference_data
from exchange.records.trading.order_entry import NO_ORDER
from exchange.records.trading.reference_data import InstrumentAdded, Units
from exchange.streams.local.storage.log_reader import LogReader, RecordLog, load_log, log_directory
from exchange.streams.local.storage.log_table import PartitionTable
from exchange.streams.log_error import LogError
from exchange.symbol_partition.reference_data import decode_reference_data
from exchange.telemetry.reasons import reason_of
from exchange.telemetry.status import ProcessStatus
from gateway.order_entry.converter import order_position
from operations.config.process_plan import SEQUENCERS, run_dir
from operations.config.venue import Venue, symbol_partitions_of
from operations.errors import CheckFailedError, UnreachableError, UsageError
from operations.monitoring.status_poller import StatusPoller

OTHER_DATA = "--data chooses another data directory"
"""What helps whoever looked in the wrong one: the default depends on the working directory."""


class VenueLog:
    """The logs of all sequencers of a venue as one: each partition lies in one of them."""

    def __init__(self, readers: Iterable[LogReader], ends: Mapping[str, End] | None = None) -> None:
        self._readers = {name: reader for reader in readers for name in reader.partitions}
        tables = {name: reader.partitions[name] for name, reader in self._readers.items()}
        self.ends = {name: table.end for name, table in tables.items()} if ends is None else ends
        """How far each partition can be compared with the others: whatever has caused what lies below is here."""

    @property
    def partitions(self) -> dict[str, PartitionTable]:
        """The partitions by name."""
        return {name: reader.partitions[name] for name, reader in self._readers.items()}

    def reader_of(self, partition: str) -> LogReader:
        """The log that a partition lies in. KeyError: no such partition."""
        return self._readers[partition]

    def records(self, partition: str, first: Position = Position(0), end: End | None = None) -> Iterator[Record]:
        """The records of a partition from `first` to `end`. KeyError: no such partition."""
        return self._readers[partition].records(partition, first, end)

    def stream_records(
        self, partition: str, stream: str, first: StreamPosition = StreamPosition(0)
    ) -> Iterator[Record]:
        """The records of one stream from `first` on, none when it is not there."""
        reader = self._readers.get(partition)
        return iter(()) if reader is None else reader.stream_records(partition, stream, first)


def log_directories(data_dir: Path) -> list[Path]:
    """Where the logs of the venue's sequencers lie, as far as they have begun."""
    found = [log_directory(data_dir), *map(log_directory, sorted((data_dir / SEQUENCERS).glob("*")))]
    return [directory for directory in found if directory.is_dir()]


def read_log(data_dir: Path) -> VenueLog:
    """The log as it stands now. UnreachableError when there is none, CheckFailedError when it is damaged."""
    directories = log_directories(data_dir)
    if not directories:
        raise UnreachableError(f"{log_directory(data_dir).resolve()}: no log of a venue; {OTHER_DATA}")
    try:
        logs = [load_log(directory) for directory in directories]
        ends = {table.name: table.end for log in logs for table in log.table.partitions.values()}
        if len(logs) == 1:
            return VenueLog(map(LogReader, logs))
        # What members were told of by one log was caused by another, which may have been read too early for that.
        logs = [load_log(directory) for directory in directories]
    except (LogError, OSError) as error:
        raise CheckFailedError(reason_of(error)) from error
    symbols = symbol_partitions_of(ends)
    later = {table.name: table.end for log in logs for table in log.table.partitions.values() if table.name in symbols}
    return VenueLog(map(LogReader, logs), ends | later)


async def settled_ends(venue: Venue, data_dir: Path) -> dict[str, End]:
    """How far each partition of a running venue is settled; empty when it does not run: then all of its log is."""
    status = await sequencer_status(venue, data_dir)
    level = f"committed:{venue.settle_level}"
    return {} if status is None else {name: level_end(venue, status, name, level) for name in venue.partitions}


async def sequencer_status(venue: Venue, data_dir: Path) -> ProcessStatus | None:
    """What the sequencers say of their partitions; None when none runs. UnreachableError when only some do."""
    poller = StatusPoller(run_dir(data_dir), (process.name for process in venue.of_family("sequencer")))
    await poller.poll_once()
    answers = {name: polled.status for name, polled in poller.latest.items() if polled.status is not None}
    if not answers:
        return None
    for name, polled in poller.latest.items():
        if name not in answers:
            raise UnreachableError(f"{name} {polled.reason}")
    return {"partitions": [entry for status in answers.values() for entry in status["partitions"]]}


def level_end(venue: Venue, status: ProcessStatus, partition: str, level: str) -> End:
    """The end of a partition at a level, as its sequencer told it. UsageError when it runs without it."""
    levels = next((entry["levels"] for entry in status["partitions"] if entry["name"] == partition), None)
    if levels is None:
        raise partitions_changed(venue, status)
    return End(levels[level])


def partitions_changed(venue: Venue, status: ProcessStatus) -> UsageError:
    """What to raise when the config has other partitions than the sequencer that runs."""
    running = ", ".join(partition["name"] for partition in status["partitions"])
    return UsageError(f"{venue.file}: partition: changed; allowed: as the venue runs, {running}")


def check_partition(venue: Venue, name: str) -> None:
    """UsageError unless the config has this partition."""
    if name not in venue.partitions:
        raise UsageError(f"{venue.file}: no partition {name}; allowed: {', '.join(venue.partitions)}")


def parse_order_id(venue: Venue, order_id: str) -> tuple[str, Position]:
    """The symbol partition and the position that an OrderID(37) names. UsageError for what is none of this venue."""
    partition = order_id.rpartition("-")[0]
    position = order_position(order_id.encode("utf-8", "replace"), partition)
    if partition not in venue.symbol_partitions or position is None or position == NO_ORDER:
        partitions = ", ".join(venue.symbol_partitions)
        raise UsageError(f"{order_id} is no OrderID; allowed: PARTITION-POSITION with one of {partitions}")
    return partition, Position(position)


class Listing(NamedTuple):
    """Where an instrument trades, and the units of its prices and quantities."""

    partition: str
    units: Units


def listings(venue: Venue, log: RecordLog) -> dict[str, Listing]:
    """Every instrument of the venue by symbol, as its reference data has it."""
    return {
        added.symbol: Listing(partition, added.units)
        for partition in venue.symbol_partitions
        for record in log.stream_records(partition, reference_data.STREAM)
        if isinstance(added := decode_reference_data(record.payload), InstrumentAdded)
    }

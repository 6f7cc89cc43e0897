"""Reads the log of a running or stopped venue without taking a lock."""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Protocol

from exchange.hosting.engine import select_engine
from exchange.hosting.local_storage import explain_other_log
from exchange.hosting.polling import NO_INDEXER, PartitionPoller, list_supervisors, poll_statuses
from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.status_client import NODE, StatusClient, open_status_client
from exchange.records.partitions import PartitionKind
from exchange.records.positions import End, Position
from exchange.records.trading import reference_data
from exchange.records.trading.ids import remove_run_suffix, split_order_id, split_trade_id
from exchange.records.trading.order_entry import NO_ORDER
from exchange.records.trading.reference_data import InstrumentSet, decode_reference_data
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import reason_of
from exchange.runtime.remedies import format_command
from exchange.runtime.tasks import start_awaited
from exchange.streams.api import History, LogError, LogNotFoundError
from exchange.telemetry.status import PartitionStatus, ProcessStatus
from ordinal.config.entity_checks import Entities
from ordinal.config.process_plan import OBSERVER, peer_config
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, CommandError, ConfigError, UnreachableError, UsageError

DATA_DIR_HINT = "use --data to select another data directory"
"""The remedy in errors about a data directory that lacks what a command needs."""


Notify = Callable[[str], None]
"""A callback that gets a notice for the user about something that is missing from a result."""


def ignore_notice(_text: str) -> None:
    """Do nothing. This is the default for a `Notify`."""


class VenueLayout(Protocol):
    """The attributes of a Venue that are needed to find an order or an instrument in the log."""

    @property
    def file(self) -> Path | str:
        """The name of the venue in error messages."""

    @property
    def name(self) -> str:
        """The venue's own name."""

    @property
    def symbol_partitions(self) -> tuple[str, ...]:
        """The names of the partitions that hold order books."""


def observer_config(venue: Venue, data_dir: Path) -> ProcessConfig:
    """Return the config with which a read-only command reaches the venue. Errors show `data_dir` as it was given."""
    return replace(peer_config(venue, data_dir, OBSERVER), data_dir=str(data_dir))


def name_venue(venue: Venue, data_dir: Path) -> Path:
    """Return the path that identifies a venue in error messages. Commands do not use a cluster's data directory."""
    return venue.file if venue.nodes else data_dir


@asynccontextmanager
async def connect_status(config: ProcessConfig) -> AsyncIterator[StatusClient]:
    """Yield a command's status client. Raise UnreachableError if no NATS server of a cluster accepts it."""
    async with open_status_client(config) as client:
        if client.reason:
            raise UnreachableError(client.reason)
        yield client


async def explain_stop(venue: Venue, data_dir: Path) -> str:
    """Return a reason if the venue is certainly stopped, or "" if it may be running.

    This does not wait for any process to respond. Raises UnreachableError if no NATS server of a cluster accepts a
    connection.
    """
    config = observer_config(venue, data_dir)
    async with connect_status(config) as client:
        names = list_supervisors(config) if venue.nodes else (NODE, *venue.processes)
        checks = [start_awaited(client.is_absent(name)) for name in names]
        try:
            for check in asyncio.as_completed(checks):
                if not await check:
                    return ""
        finally:
            for task in checks:
                task.cancel()
    # A node that is cut off looks like one that has stopped.
    return "no node is connected to the NATS cluster" if venue.nodes else "the venue is not running"


async def explain_silence(venue: Venue, data_dir: Path) -> str:
    """Return the start of an error message for when no partition's status is known. Raises as `explain_stop` does."""
    silent = NO_INDEXER if venue.nodes else "no sequencer responds"
    return f"{name_venue(venue, data_dir)}: {await explain_stop(venue, data_dir) or silent}"


def read_log(config: ProcessConfig) -> History:
    """Load the current log. Raise UnreachableError if it is missing or offline, and CheckFailedError if damaged."""
    engine = select_engine(config)
    try:
        return engine.open_history()
    except LogNotFoundError as error:
        remedy = "start the venue, or check venue.name" if engine.is_clustered else DATA_DIR_HINT
        raise UnreachableError(f"{error}; {remedy}") from error
    except (LogError, OSError) as error:
        if isinstance(error, LogError) and error.retryable:
            raise UnreachableError(reason_of(error)) from error
        raise CheckFailedError(reason_of(error)) from error


def check_own_log(venue: Venue, data_dir: Path) -> None:
    """Raise ConfigError if a data directory of the local engine has the log of another venue."""
    with suppress(OSError):  # an I/O error is reported later, when the log is read
        if problem := explain_other_log(data_dir, venue.id):
            raise ConfigError(f"{venue.file}: {problem}")


async def fetch_durable_ends(venue: Venue, data_dir: Path) -> dict[str, End] | None:
    """Return the durable end of each partition, or None if the venue is stopped, so that its whole log is durable.

    Raises UnreachableError if any process is running, but a partition's ends are unknown.
    """
    if (status := await fetch_partitions(venue, data_dir)) is not None:
        return {entry.name: End(entry.levels[f"committed:{venue.settle_level}"]) for entry in status}
    async with connect_status(observer_config(venue, data_dir)) as client:
        if await poll_statuses(client, (NODE, *venue.processes), ProcessStatus):
            raise UnreachableError(
                f"{data_dir}: the venue is running, but no sequencer responds; see {format_command('status')}"
            )
    return None


async def read_durable_log(venue: Venue, data_dir: Path) -> tuple[History, dict[str, End]]:
    """Return the log and each partition's durable end. For a stopped venue the dict is empty, as all is durable."""
    status = await fetch_partitions(venue, data_dir)
    level = f"committed:{venue.settle_level}"
    ends = {} if status is None else {name: level_end(venue, status, name, level) for name in venue.partitions}
    return read_log_with_ends(observer_config(venue, data_dir), ends)


def read_log_with_ends(config: ProcessConfig, polled: dict[str, End]) -> tuple[History, dict[str, End]]:
    """Load the log after its durable ends were polled, and return it with the latest known durable ends."""
    log = read_log(config)
    if select_engine(config).stores_only_durable:
        return log, {name: log.partitions[name].end for name in polled}
    return log, polled


async def fetch_partitions(venue: Venue, data_dir: Path) -> list[PartitionStatus] | None:
    """Fetch the status of every partition.

    Returns None if no sequencer or indexer responds. Raises UnreachableError if one does, but some ends are unknown.
    """
    config = observer_config(venue, data_dir)
    async with connect_status(config) as client:
        poller = PartitionPoller(client, config)
        partitions = await poller.poll()
    if partitions is None and poller.is_running:
        raise UnreachableError(next(f"{name} {reason}" for name, reason in poller.reasons.items() if reason))
    return partitions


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


def check_symbol_partitions(venue: VenueLayout, log: History) -> None:
    """Raise UsageError if the config lacks a symbol partition of the log."""
    check_configured(venue.file, venue.symbol_partitions, PartitionKind.SYMBOL.select(log.partitions))


def check_configured(file: Path | str, configured: Collection[str], logged: Iterable[str]) -> None:
    """Raise UsageError if one of a log's partitions is not among those of the config."""
    for name in logged:
        if name not in configured:
            problem = f"partition.{name}: missing, but the log has this partition"
            raise UsageError(f"{file}: {problem}; add [partition.{name}] to the config")


def parse_order_id(venue: VenueLayout, order_id: str) -> tuple[str, Position]:
    """Split an OrderID(37) into symbol partition and position. Raise UsageError if it is invalid for this venue."""
    partition, position = split_order_id(remove_run_suffix(venue.name, order_id))
    if partition not in venue.symbol_partitions or position == NO_ORDER:
        partitions = ", ".join(venue.symbol_partitions)
        raise UsageError(f"{order_id} is not an OrderID; expected PARTITION-POSITION with one of {partitions}")
    return partition, Position(position)


def parse_trade_id(venue: VenueLayout, trade_id: str) -> tuple[str, Position, int]:
    """Split a trade ID into symbol partition, position and number. Raise UsageError if it is invalid for this venue."""
    parts = split_trade_id(remove_run_suffix(venue.name, trade_id))
    if parts is None or parts[0] not in venue.symbol_partitions:
        expected = (
            f"PARTITION-POSITION-TNUMBER, as in SecondaryExecID(527), with one of {', '.join(venue.symbol_partitions)}"
        )
        raise UsageError(f"{trade_id} is not a trade ID; expected {expected}")
    partition, cause, number = parts
    return partition, Position(cause), number


def read_state(log: History, partition: str) -> VenueState:
    """Return the reference data of a symbol partition."""
    records = log.stream_records(partition, reference_data.STREAM)
    return VenueState(decode_reference_data(record.payload) for record in records)


def read_entities(config: ProcessConfig) -> Entities:
    """Return the listed instruments, the participants and the sessions that the log has. Raises as `read_log` does."""
    log = read_log(config)
    try:
        states = [read_state(log, partition) for partition in PartitionKind.SYMBOL.select(log.partitions)]
    except (LogError, OSError) as error:
        raise CheckFailedError(reason_of(error)) from error
    participants = {name: it.participant for state in states for name, it in state.participants.items()}
    return Entities(
        instruments=tuple(it.instrument for state in states for it in state.instruments.values()),
        participants=tuple(participants.values()),
        sessions=tuple(it.session for state in states for it in state.sessions.values()),
    )


def find_entities(venue: Venue, data_dir: Path) -> Entities:
    """Return the entities of the log, or those of the config if the log cannot be read."""
    try:
        return read_entities(observer_config(venue, data_dir))
    except CommandError:
        return venue.entities


def find_partitions(venue: VenueLayout, log: History) -> dict[str, str]:
    """Return the partition that listed each symbol last, including the symbols that were delisted since."""
    latest: dict[str, tuple[tuple[bool, int], str]] = {}
    for partition in venue.symbol_partitions:
        state, times = VenueState(), {}
        for record in log.stream_records(partition, reference_data.STREAM):
            entry = decode_reference_data(record.payload)
            state.apply(entry)
            if isinstance(entry, InstrumentSet):
                times[entry.instrument.symbol] = record.sequencing_time
        for symbol, time in times.items():
            candidate = (symbol in state.instruments, time), partition
            latest[symbol] = max(candidate, latest.get(symbol, candidate))
    return {symbol: partition for symbol, (_, partition) in latest.items()}

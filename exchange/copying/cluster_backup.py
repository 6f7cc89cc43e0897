"""Saves a cluster's logs in a backup, and restores them (decision 227).

A restore also appends records which state that everything after the backup is lost.

This module loads the NATS client, so import it only for a cluster.
"""

from collections.abc import AsyncIterator, Callable, Container, Mapping
from contextlib import asynccontextmanager
from functools import cache, partial
from pathlib import Path

from exchange.copying.local_backup import create_file
from exchange.hosting.engine import SAVED_LOGS
from exchange.hosting.local_storage import NotApplicableError
from exchange.records.codec import Payload, encode
from exchange.records.partitions import COMMAND, has_consumers
from exchange.records.platform import epochs
from exchange.records.positions import Position, StreamPosition
from exchange.records.trading import plans
from exchange.records.trading.reference_data import SafeModeSet
from exchange.runtime.times import LogTimeNs
from exchange.streams.address import JetStreamAddress
from exchange.streams.api import History, LogError, Progress, ignore_progress
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.cut import Writers
from exchange.streams.jetstream.excerpts import is_startup_stream
from exchange.streams.jetstream.fold import PartitionFold, StreamFold
from exchange.streams.jetstream.log_transfer import LogRestorer, LogSaver, LogsExistError
from exchange.streams.jetstream.messages import Append, Attempt, Skip
from exchange.streams.jetstream.saved_log import SavedHistory, open_saved_logs
from exchange.streams.local.replication.repair import first_unused_id

WAIT_S = 30.0
"""How long a request to NATS is retried, in seconds. This is longer than a leader election takes."""


@asynccontextmanager
async def connect(address: JetStreamAddress, user: str) -> AsyncIterator[Connection]:
    """Start a connection and yield it, without waiting until it is established. Close it afterwards."""
    connection = Connection(address, user)
    connection.start()
    try:
        yield connection
    finally:
        await connection.close()


async def list_partitions(address: JetStreamAddress, user: str) -> set[str]:
    """Return the partitions that a cluster has. Raises LogNotFoundError or another LogError."""
    async with connect(address, user) as connection:
        return await LogSaver(connection, [COMMAND], WAIT_S).list_partitions()


async def save_logs(
    address: JetStreamAddress,
    user: str,
    backup: Path,
    is_operator: Callable[[str, str], bool],
    find_input: Callable[[str, str], str | None],
    progress: Progress = ignore_progress,
    previous: Path | None = None,
) -> list[Path]:
    """Write the logs of the address's partitions into a backup. If a record is saved, so is its cause.

    Messages that the backup `previous` already has are not fetched again. Return the files of `previous` that hold
    them. The caller must add those files to the new backup. `is_operator` and `find_input` are described in `Writers`.
    Raises the errors of `LogSaver.save`.
    """
    directory = backup / SAVED_LOGS
    directory.mkdir(mode=0o700)
    earlier = {} if previous is None else open_saved_logs(previous / SAVED_LOGS)
    async with connect(address, user) as connection:
        saver = LogSaver(connection, address.partitions, WAIT_S, progress)
        return await saver.save(lambda name: create_file(directory / name), Writers(is_operator, find_input), earlier)


def verify_saved_logs(
    backup: Path, progress: Progress = ignore_progress, reused: Container[Path] = ()
) -> tuple[LogTimeNs, bool]:
    """Verify the messages of a backup, except those in `reused` files. Raises LogError or OSError.

    Return the time of the last record, and whether the history is complete, with nothing removed by retention.
    """
    logs = open_saved_logs(backup / SAVED_LOGS).values()
    if not logs:
        raise LogError(f"{backup / SAVED_LOGS}: has no log")
    last_time = max(log.verify(progress, reused).sequencing_time for log in logs)
    return last_time, not any(log.floor.fold.sequence for log in logs)


def compare_saved_logs(backup: Path, previous: Path, old: History, progress: Progress) -> None:
    """Check that a backup agrees with the `previous` one, whose history is `old`. Raises LogError if a record differs.

    Usually the new backup of a log reuses the previous backup's files and adds to them, so there is nothing to compare.
    After retention or a restore, the files cannot be reused, and the records are compared one by one.
    """
    open_new = cache(partial(SavedHistory, backup / SAVED_LOGS))
    logs, old_logs = (open_saved_logs(directory / SAVED_LOGS) for directory in (backup, previous))
    for count, (name, stored) in enumerate(old.partitions.items()):
        progress("comparing", count, len(old.partitions))
        log, original = logs[name], old_logs[name].files[0].path
        if log.origin is not None and log.origin.continues(old_logs[name].origin):
            continue
        new, first = open_new(), Position(log.floor.fold.end)
        pairs = [(old.records(name, first), new.records(name, first))]
        permanent = filter(partial(is_startup_stream, name), stored.stream_ends)
        pairs += ((old.stream_records(name, stream), new.stream_records(name, stream)) for stream in permanent)
        for expected, found in pairs:
            for record in expected:
                if record != next(found, None):
                    raise LogError(f"{original}: the venue's log has another record at position {record.position}")
    progress("comparing", len(old.partitions), len(old.partitions))


async def restore_logs(
    address: JetStreamAddress,
    user: str,
    backup: Path,
    backup_id: str,
    loss: epochs.LossAccepted,
    now: LogTimeNs,
    record_bytes: int,
    progress: Progress = ignore_progress,
) -> None:
    """Create the logs of the address's partitions from a backup, and record the loss of everything after it.

    Raises NotApplicableError if the cluster already has logs, unless they are from an interrupted restore of the same
    backup. Other failures raise LogError or OSError.
    """
    saved = open_saved_logs(backup / SAVED_LOGS)
    folds = {name: saved[name].fold_to_end() if name in saved else PartitionFold(name) for name in address.partitions}
    async with connect(address, user) as connection:
        restorer = LogRestorer(connection, folds, WAIT_S, progress)
        try:
            began = await restorer.begin(backup_id, now, record_bytes)
        except LogsExistError as error:
            raise NotApplicableError(str(error)) from error
        await restorer.fill(saved, _record_loss(folds, loss, began))
        await restorer.finish()


def _record_loss(
    folds: Mapping[str, PartitionFold], loss: epochs.LossAccepted, at: LogTimeNs
) -> dict[str, list[Attempt]]:
    """Return the records to append to each restored log. They state the loss (decision 85), and turn on safe mode."""
    next_id = first_unused_id(at, folds.values())
    added: dict[str, list[Attempt]] = {name: [] for name in folds}

    def append(partition: str, stream: str, *records: Payload) -> None:
        state, runs = folds[partition].streams.get(stream, StreamFold()), [(at, [*map(encode, records)])]
        added[partition].append(Append(partition, stream, StreamPosition(state.end), state.fencing_token, None, runs))

    append(COMMAND, epochs.STREAM, loss)
    # Enter safe mode by writing its record straight into the plan log. On a single host, a restore leaves a request
    # file for the next start instead. In a cluster, the node that starts first might not have that file.
    append(COMMAND, plans.STREAM, SafeModeSet(active=True, who=loss.who, why=loss.why), plans.PlanCommitted(1))
    for name, fold in folds.items():
        if has_consumers(name):
            added[name].append(Skip(name, epochs.LOSS_STREAM, next_id))
            lost = epochs.RecordsLost(loss.who, loss.why, fold.end, fold.sequencing_time, next_id)
            append(name, epochs.LOSS_STREAM, *epochs.list_loss_records(name, lost))
    return added

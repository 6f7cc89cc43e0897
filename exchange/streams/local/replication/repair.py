"""Start-up repair: checks that the local log has every settled record, and restores it from a committer if not.

The sequencer's own committer takes part in settling every record, so an intact local log is sufficient. If it is lost,
a quorum of the others is needed: any n - k + 1 of n committers together hold every record that k had synced.

The operator may decide to continue although settled records are lost. No sequencer is running then, so the decision is
stored as a file in the data directory until it can be appended as a record (architecture, epochs).
"""

import asyncio
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Protocol

from ordinal.exchange.records.positions import End
from ordinal.exchange.streams.api import LogError
from ordinal.exchange.streams.limits import StreamLimits
from ordinal.exchange.streams.local.protocol.block import split_blocks
from ordinal.exchange.streams.local.replication.committer_link import CommitterLink
from ordinal.exchange.streams.local.storage.committer import write_file
from ordinal.exchange.streams.local.storage.disk import DISK, Disk
from ordinal.exchange.streams.local.storage.log import RESTORING_MARKER, Log, truncate_stale_tail
from ordinal.exchange.streams.local.storage.log_reader import load_log, log_directory
from ordinal.exchange.streams.local.storage.log_table import (
    LogState,
    is_same_venue,
    latest,
    shared_end,
)
from ordinal.exchange.streams.venue_time import TOLERANCE_NS
from ordinal.exchange.telemetry.log import logger
from ordinal.runtime.reasons import reason_of
from ordinal.runtime.times import MICROSECOND_NS, SECOND_NS, LogTimeNs, UtcNs

_HAS_RUN = "has-run"
"""A marker file beside the log of a venue that has started successfully."""
_ACCEPTED_LOSS = "loss-accepted.json"
log = logger()


def mark_as_run(data_dir: Path, disk: Disk = DISK) -> None:
    """Write the marker, so that a missing log (such as an unmounted disk) counts as a loss and not as a new venue."""
    if not disk.files(data_dir, _HAS_RUN):
        write_file(disk, data_dir / _HAS_RUN, b"")
        disk.sync_directory(data_dir)


def load_log_state(data_dir: Path) -> LogState:
    """Return the state of the local log. Raises LogError if it is damaged."""
    directory = log_directory(data_dir)
    loaded = load_log(directory, DISK)
    return LogState(tuple(loaded.table.starts), loaded.end, not DISK.files(directory, RESTORING_MARKER))


class LogLostError(LogError):
    """The log is missing, and no reachable committer is guaranteed to hold every settled record."""


def choose_source(
    own: LogState, others: Mapping[str, LogState | None], settle_level: int, accepted: bool
) -> str | None:
    """Return the committer to restore from, "" to keep the local log, or None if too few have replied to decide.

    `others` has None for committers that have not replied. Raises LogLostError if all have replied without a quorum.
    """
    foreign = [
        name for name, log_state in others.items() if log_state is not None and not is_same_venue(own, log_state)
    ]
    if len(others) - len(foreign) < settle_level - 1:
        return foreign[0]  # nothing can settle without it; the restore attempt reports the error
    replies = {name: log_state for name, log_state in others.items() if log_state is not None and name not in foreign}
    replicas = {name: log_state for name, log_state in replies.items() if log_state.starts and log_state.complete}
    if len(replies) < settle_level - 1:
        return None  # nothing could be settled without them
    if own.complete and own.starts and all(log_state.starts[-1] <= own.starts[-1] for log_state in replicas.values()):
        return ""
    if replicas:
        newest = latest(replicas)
        promised = min(settle_level, replicas[newest].starts[-1].settle_level)  # the level in force at the time
        if len(replicas) > len(others) + 1 - promised:
            return newest
    if len(replies) < len(others):
        return None
    if accepted:
        return _latest_survivor(replies)
    if own.complete and own.end == 0 and not any(log_state.starts for log_state in replies.values()):
        return ""  # a venue that has never run
    raise LogLostError("the log is missing, and no other committer is guaranteed to have all settled records")


def _latest_survivor(replies: Mapping[str, LogState]) -> str:
    survivors = {name: log_state for name, log_state in replies.items() if log_state.starts}
    return latest(survivors) if survivors else ""


async def repair(
    data_dir: Path,
    limits: StreamLimits,
    committers: Sequence[CommitterLink],
    settle_level: int,
    accepted: bool,
    disk: Disk = DISK,
) -> Log:
    """Open the local log, restoring settled records if needed. Raises a one-line LogError if that is impossible."""
    found = open_own_log(data_dir, limits, disk)
    try:
        own = found.log_state
        if not own.starts and disk.files(data_dir, _HAS_RUN):
            own = own._replace(complete=False)
        if settle_level == 1 and own.complete and own.starts:
            return found
        source = await _wait_for_source(own, committers, settle_level, accepted, limits.committer_wait_s)
    except BaseException:
        found.close()
        raise
    if source is None:
        _mark_complete(found, disk)  # if a restore was left unfinished, that loss has been accepted
        return found
    found.close()
    return await _restore(data_dir, limits, own, source, disk)


def open_own_log(data_dir: Path, limits: StreamLimits, disk: Disk = DISK) -> Log:
    """Open the local log without consulting other committers. Raises LogError."""
    return Log(data_dir, limits, asyncio.get_running_loop().call_soon_threadsafe, lambda _: None, disk)


async def _wait_for_source(
    own: LogState, committers: Sequence[CommitterLink], settle_level: int, accepted: bool, wait_s: int
) -> CommitterLink | None:
    by_name = {committer.name: committer for committer in committers}
    changed = asyncio.Event()
    for committer in committers:
        committer.on_change = changed.set
    logged: list[str] = []
    try:
        async with asyncio.timeout(wait_s):
            while True:
                changed.clear()
                name = choose_source(
                    own, {name: link.log_state for name, link in by_name.items()}, settle_level, accepted
                )
                if name is not None:
                    return by_name.get(name)
                missing = [committer.name for committer in committers if committer.log_state is None]
                if missing != logged:
                    log.info("waiting for committers", missing=missing, limit="committer_wait_s")
                    logged = missing
                await changed.wait()
    except TimeoutError:
        return _choose_after_timeout(own, by_name, settle_level, accepted)


def _choose_after_timeout(
    own: LogState, by_name: dict[str, CommitterLink], settle_level: int, accepted: bool
) -> CommitterLink | None:
    """Choose among the reachable committers if the loss was accepted and enough replied. Otherwise raise LogError."""
    log_state = {name: committer.log_state for name, committer in by_name.items() if committer.log_state is not None}
    if not accepted or len(log_state) < settle_level - 1:
        missing = ", ".join(name for name in by_name if name not in log_state)
        kind = LogError if own.complete and own.starts else LogLostError
        raise kind(f"no answer from {missing} within committer_wait_s", retryable=True)
    return by_name.get(_latest_survivor(log_state))


async def _restore(data_dir: Path, limits: StreamLimits, own: LogState, source: CommitterLink, disk: Disk) -> Log:
    assert source.log_state is not None
    directory = log_directory(data_dir)
    if not is_same_venue(own, source.log_state):
        remedy = f"restore that venue's log, or give {source.name} an empty directory"
        raise LogError(f"{directory}: {source.name} holds the log of another venue: {remedy}")
    shared, end = shared_end(own, source.log_state), source.log_state.end
    log.warning("restoring log from committer", committer=source.name, log_offset=shared, size=end - shared)
    write_file(disk, directory / RESTORING_MARKER, b"")
    disk.sync_directory(directory)
    if shared < own.end:
        truncate_stale_tail(disk, directory, shared)
    restored = open_own_log(data_dir, limits, disk)
    try:
        while restored.end < end:
            for header, block, runs in split_blocks(await source.read(restored.end)):
                restored.append(block, header, runs)
            restored.commit_now()
    except ConnectionError as error:
        restored.close()
        raise LogError(f"{directory}: log restore was interrupted: {reason_of(error)}", retryable=True) from error
    _mark_complete(restored, disk)
    return restored


def _mark_complete(restored: Log, disk: Disk) -> None:
    disk.remove(restored.directory / RESTORING_MARKER)
    disk.sync_directory(restored.directory)


@dataclass(frozen=True, slots=True)
class AcceptedLoss:
    """The time, operator and reason of a decision to accept a loss."""

    at: LogTimeNs
    who: str
    why: str

    @property
    def min_epoch(self) -> int:
        """An epoch number above all lost ones: Unix time, since the sequencer restarts less than once a second."""
        return self.at // SECOND_NS


class Survivor(Protocol):
    """The end of a partition that has survived a loss, and the time of its last record."""

    end: End
    sequencing_time: LogTimeNs


def first_unused_id(now: UtcNs, survivors: Iterable[Survivor] = ()) -> int:
    """Return a position or transaction id above all that a lost log has used by `now`.

    It is the time in microseconds, since no partition sustains a million records a second. JavaScript represents it
    exactly until the year 2255 (decision 85). A surviving partition is ahead of that time if an earlier loss was
    accepted with a wrong clock. The microseconds are then counted from its end.
    """
    ahead = [table for table in survivors if table.end * MICROSECOND_NS > now + TOLERANCE_NS]
    return max(
        [now // MICROSECOND_NS, *(table.end + (now - table.sequencing_time) // MICROSECOND_NS for table in ahead)]
    )


def save_accepted_loss(data_dir: Path, loss: AcceptedLoss) -> None:
    """Save the decision for the next sequencer start."""
    DISK.make_directory(data_dir)
    write_file(DISK, data_dir / _ACCEPTED_LOSS, json.dumps(asdict(loss)).encode())
    DISK.sync_directory(data_dir)


def load_accepted_loss(data_dir: Path, disk: Disk = DISK) -> AcceptedLoss | None:
    """Return the pending decision, or None."""
    return (
        AcceptedLoss(**json.loads(disk.read(data_dir / _ACCEPTED_LOSS)))
        if disk.files(data_dir, _ACCEPTED_LOSS)
        else None
    )


def delete_accepted_loss(data_dir: Path, disk: Disk = DISK) -> None:
    """Delete a decision once its record is settled, so that it cannot apply to a later loss."""
    disk.remove(data_dir / _ACCEPTED_LOSS)
    disk.sync_directory(data_dir)

"""Start-up repair: makes sure that the local log has every durable record of this venue, or refuses to start.

A record is durable only once the sequencer's own disk has synced it. The local log therefore has every durable record,
unless it was lost or replaced. A starting sequencer looks for signs of such a loss in the log's own files, in the
durable mark and in the logs of the other committers (decision 13).

Each start of the sequencer is recorded in the log, and logs are compared by these **starts**. There are three cases:

- A committer's log has the same starts, but more blocks. A crash can cause that, so the blocks are copied. However,
  their headers may show that the local disk had synced some of them. The disk has then been rolled back to a snapshot,
  and the local log counts as lost.
- A committer's log has a start that the local log lacks. Either the local disk has been rolled back further, or a copy
  of the venue has used that committer. The remedies are opposite, so only the operator can choose.
- The local log is missing, or has lost its end. It is restored from a quorum of the other committers. If k of n
  committers must sync each record, any n - k + 1 of them together hold every durable record.

The operator may decide to continue although durable records are lost. No sequencer is running then, so the decision is
stored as a file in the data directory until it can be appended as a record (architecture, epochs).
"""

import asyncio
import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Protocol

from exchange.records.positions import End
from exchange.runtime.files import path_exists
from exchange.runtime.tasks import limit_time, report_long_wait
from exchange.runtime.times import MICROSECOND_NS, SECOND_NS, LogTimeNs, UtcNs
from exchange.streams.api import LogError
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.block import split_blocks
from exchange.streams.local.replication.committer_link import CommitterLink, report_copy
from exchange.streams.local.replication.durable_mark import MARK_FILE, DurableMark
from exchange.streams.local.storage.committer import write_file
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log import (
    Log,
    is_complete,
    load_venue_id,
    truncate_stale_tail,
)
from exchange.streams.local.storage.log_reader import load_log, log_directory
from exchange.streams.local.storage.log_table import (
    LogState,
    explain_conflict,
    is_same_venue,
    latest,
    shared_end,
)
from exchange.streams.local.storage.sealed_segments import check_sealed_segments
from exchange.streams.venue_id import derive_venue_id, explain_other_venue
from exchange.streams.venue_time import TOLERANCE_NS
from exchange.telemetry.log import logger

CHECK_COMMITTER = "check its disk and its errors"
_ACCEPTED_LOSS = "loss-accepted.json"
_OWN = ""
"""The key of the sequencer's own log in a mapping from committer names to logs."""
log = logger()


@dataclass(frozen=True, slots=True)
class ExpectedLog:
    """What a starting sequencer expects of its log, based on the config and on files outside the log."""

    venue_id: str = ""
    mark: DurableMark | None = None
    """The durable mark, or None if there is no sign that the sequencer has ever run."""
    may_be_new: bool = True
    """Whether the sequencer may create a new, empty log if it has never run before."""
    is_main: bool = True
    """Whether the log has the command partition. If the venue has no ID, one is derived only from that log."""

    def explain_other_venue(self, name: str, replica: LogState) -> str:
        """Return a message with a remedy if a replica of the log belongs to another venue, and "" otherwise."""
        if not replica.starts:
            return ""
        derived = derive_venue_id(replica.starts[0].time) if self.is_main else ""
        return explain_other_venue(name, self.venue_id, replica.venue_id, derived)

    def is_met_by(self, replica: LogState) -> bool:
        """Return whether a replica of the log has everything that the durable mark covers. True if there is no mark."""
        return self.mark is None or self.mark.is_reached_by(replica)

    def explain_loss(self, own: LogState) -> str:
        """Return why the local log may have lost records, judging by local files alone, or "" if it looks intact."""
        if not own.starts:
            return "is missing"
        if not own.complete or not self.is_met_by(own):
            return "has lost its end, or has been replaced"
        # A new venue has a permit file, which allows it to create a log. Its first start writes the durable mark, and
        # only then deletes the permit. So if neither file exists, a file has been lost.
        if self.mark is None and not self.may_be_new:
            return f"may be an incomplete copy, because the file {MARK_FILE} is missing"
        return ""


class LogLostError(LogError):
    """The log is missing or has lost its end, and the reachable committers may lack some durable records."""


class ConflictingLogError(LogError):
    """A committer's log has diverged from the sequencer's. The message says how."""

    def __init__(self, committer: str, reason: str) -> None:
        super().__init__(reason)
        self.committer = committer


def load_log_state(data_dir: Path) -> LogState:
    """Return the state of a log without opening it for writing. Raises LogError if it is damaged, or OSError."""
    directory = log_directory(data_dir)
    loaded = load_log(directory, DISK)
    complete = is_complete(DISK, directory, loaded.segments)
    return LogState(tuple(loaded.table.starts), loaded.end, complete, loaded.synced, load_venue_id(DISK, directory))


def choose_source(
    own: LogState,
    others: Mapping[str, LogState | None],
    settle_level: int,
    accepted: bool,
    expected: ExpectedLog = ExpectedLog(),
) -> str | None:
    """Return the committer to copy from, "" to keep the local log, or None if too few have replied to decide.

    `others` has None for committers that have not replied. `accepted` means that the operator has accepted a loss.

    Raises ConflictingLogError if the logs have diverged, or belong to different venues. Raises LogLostError if the
    local log is lost, all committers have replied, and their logs are not enough to restore it. In that case,
    `accepted` selects the most up-to-date log instead.
    """
    replies = {name: replica for name, replica in others.items() if replica is not None}
    longest = latest({_OWN: own, **replies})
    loss = expected.explain_loss(own) or explain_rollback(own, replies)
    is_intact = not loss
    kept = own if is_intact else replies.get(longest, own)
    for name, replica in replies.items():
        _check_same_venue(name, replica, own, expected)
    for name, replica in replies.items():
        if conflict := explain_conflict(kept, replica):
            raise ConflictingLogError(name, conflict)
    if own.starts and own.starts[-1] not in kept.starts:
        raise ConflictingLogError(longest, "lacks an epoch of the sequencer's log")
    if len(replies) < settle_level - 1:
        return None  # with so few committers connected, no new record could become durable
    if is_intact or (_has_quorum(replies, len(others), settle_level) and expected.is_met_by(kept)):
        return longest
    if len(replies) < len(others):
        return None
    is_new = not kept.starts and own.complete and expected.mark is None and expected.may_be_new
    if accepted or is_new:
        return longest
    raise LogLostError(f"the log {loss}, and no other committer is guaranteed to have all durable records")


def explain_rollback(own: LogState, replies: Mapping[str, LogState]) -> str:
    """Return an explanation if a committer's log proves that the local disk has lost synced blocks, or else ""."""
    for name, replica in replies.items():
        if replica.starts == own.starts and replica.sequencer_synced > own.end:
            return f"has gone back to an earlier state, as the log of {name} shows"
    return ""


def _check_same_venue(name: str, replica: LogState, own: LogState, expected: ExpectedLog) -> None:
    """Raise ConflictingLogError if a committer's log belongs to another venue.

    The logs are compared by their first sequencer start. If the local log is empty, the venue ID is checked instead.
    """
    if own.starts:
        if not is_same_venue(own, replica):
            raise ConflictingLogError(name, "is that of another venue")
    elif problem := expected.explain_other_venue("it", replica):
        raise ConflictingLogError(name, f"is that of another venue ({problem})")


def _has_quorum(replies: Mapping[str, LogState], committers: int, settle_level: int) -> bool:
    """Return whether the extra committers that have replied are sure to hold every durable record between them."""
    replicas = {name: replica for name, replica in replies.items() if replica.starts and replica.complete}
    if not replicas:
        return False
    # Use the `settle_level` of the last sequencer start if it is lower than the configured one. The records were
    # written under that level, so fewer committers are guaranteed to have each of them.
    promised = min(settle_level, replicas[latest(replicas)].starts[-1].settle_level)
    return len(replicas) > committers + 1 - promised


async def repair(
    data_dir: Path,
    limits: StreamLimits,
    committers: Sequence[CommitterLink],
    settle_level: int,
    accepted: bool,
    disk: Disk = DISK,
    *,
    expected: ExpectedLog,
) -> Log:
    """Open the local log, restoring durable records if needed. Raises a one-line LogError if that is impossible.

    A refused start discards nothing but a torn last block, which every start truncates. The operator can therefore
    still put the missing files back.
    """
    repaired = open_own_log(data_dir, limits, disk)
    try:
        own = repaired.log_state
        if problem := expected.explain_other_venue(str(repaired.directory), own):
            raise LogError(problem)
        check_sealed_segments(repaired.reader)
        source = await _wait_for_source(own, committers, settle_level, accepted, limits, expected)
        repaired.set_venue_id(expected.venue_id)
        # Mark the log as incomplete only if it has lost records. After an ordinary crash, the log may just need a
        # committer's extra blocks. If it were marked for that copy and the copy were interrupted, the next start would
        # report a loss of data that never happened.
        is_replaced = source is not None and expected.explain_loss(own)
        if is_replaced or not own.complete:
            repaired.mark_incomplete()
    except BaseException:
        repaired.close()
        raise
    if source is not None:
        repaired.close()
        repaired = await _copy_from(source, data_dir, limits, own, disk)
    repaired.mark_complete()
    return repaired


def open_own_log(data_dir: Path, limits: StreamLimits, disk: Disk = DISK) -> Log:
    """Open the local log without consulting other committers. Raises LogError."""
    return Log(data_dir, limits, asyncio.get_running_loop().call_soon_threadsafe, lambda _: None, disk)


async def _wait_for_source(
    own: LogState,
    committers: Sequence[CommitterLink],
    settle_level: int,
    accepted: bool,
    limits: StreamLimits,
    expected: ExpectedLog,
) -> CommitterLink | None:
    """Return the committer to copy from, or None to keep the local log. Raises LogError."""
    by_name = {committer.name: committer for committer in committers}

    def collect_replies() -> dict[str, LogState]:
        return {name: link.log_state for name, link in by_name.items() if link.log_state is not None}

    def choose() -> str | None:
        return choose_source(own, dict.fromkeys(by_name) | collect_replies(), settle_level, accepted, expected)

    # First wait briefly for all committers, even those that `settle_level` does not require. Any of them may hold the
    # proof that the local log has been rolled back.
    first_wait_s = min(limits.optional_committer_wait_s, limits.committer_wait_s)
    await _wait_until(lambda: len(collect_replies()) == len(by_name), committers, first_wait_s)
    await _wait_until(lambda: choose() is not None, committers, limits.committer_wait_s - first_wait_s)
    name, replies = choose(), collect_replies()
    if name is None and accepted and len(replies) >= settle_level - 1:
        name = latest({_OWN: own, **replies})
    if name is not None:
        return None if name == _OWN else by_name[name]
    missing = ", ".join(name for name in by_name if name not in replies)
    kind = LogLostError if expected.explain_loss(own) else LogError
    raise kind(f"no answer from {missing} for {limits.committer_wait_s} s; {CHECK_COMMITTER}", retryable=True)


async def _wait_until(is_enough: Callable[[], bool], committers: Sequence[CommitterLink], wait_s: float) -> None:
    """Wait at most `wait_s` for a condition on the committers' replies."""
    changed = asyncio.Event()
    for committer in committers:
        committer.on_change = changed.set
    logged: list[str] = []
    with suppress(TimeoutError):
        async with limit_time(wait_s):
            while not is_enough():
                missing = [committer.name for committer in committers if committer.log_state is None]
                if missing != logged:
                    log.info("waiting for committers", missing=missing, wait_s=wait_s)
                    logged = missing
                changed.clear()
                await changed.wait()


async def _copy_from(source: CommitterLink, data_dir: Path, limits: StreamLimits, own: LogState, disk: Disk) -> Log:
    """Make the local log equal to the log of `source`, and return it opened. The caller must have closed it first."""
    assert source.log_state is not None
    directory = log_directory(data_dir)
    shared, end = shared_end(own, source.log_state), source.log_state.end
    log.warning("restoring log from committer", committer=source.name, log_offset=shared, size=end - shared)
    if shared < own.end:
        truncate_stale_tail(disk, directory, shared)
    restored = open_own_log(data_dir, limits, disk)
    try:
        with report_long_wait(lambda _: report_copy("copying log from committer", source.name, restored.end, end)):
            while restored.end < end:
                async with limit_time(limits.committer_wait_s):
                    blocks = await source.read(restored.end)
                for header, block, runs in split_blocks(blocks):
                    restored.append(block, header, runs)
                restored.commit_now()
    except (ConnectionError, TimeoutError) as error:
        restored.close()
        problem = f"{source.name} stopped answering at log offset {restored.end}; {CHECK_COMMITTER}"
        raise LogError(f"{directory}: log restore was interrupted: {problem}", retryable=True) from error
    return restored


@dataclass(frozen=True, slots=True)
class AcceptedLoss:
    """The time, operator and reason of a decision to accept a loss."""

    at: LogTimeNs
    who: str
    why: str

    @property
    def min_epoch(self) -> int:
        """An epoch number that is higher than that of any lost epoch.

        It is the time of the acceptance, in Unix seconds. Each sequencer start adds one to the epoch, and there is less
        than one start per second, so no earlier epoch can have reached this number.
        """
        return self.at // SECOND_NS


class Survivor(Protocol):
    """A partition that has survived a loss: its end, and the sequencing time of its last record."""

    end: End
    sequencing_time: LogTimeNs


def first_unused_id(now: UtcNs, survivors: Iterable[Survivor] = ()) -> int:
    """Return a position or transaction id that is higher than any that a lost log can have used by `now`.

    It is the Unix time in microseconds, since no partition sustains a million records a second. JavaScript represents
    this number exactly until the year 2255 (decision 85).

    If an earlier loss was accepted while the clock was ahead, a surviving partition may already end above that number.
    The result is then that partition's end plus the microseconds since its last record.
    """
    ahead = [table for table in survivors if table.end * MICROSECOND_NS > now + TOLERANCE_NS]
    return max(
        [now // MICROSECOND_NS, *(table.end + (now - table.sequencing_time) // MICROSECOND_NS for table in ahead)]
    )


def save_accepted_loss(data_dir: Path, loss: AcceptedLoss) -> None:
    """Save the operator's acceptance of a loss for the next sequencer start."""
    DISK.make_directory(data_dir)
    write_file(DISK, data_dir / _ACCEPTED_LOSS, json.dumps(asdict(loss)).encode())
    DISK.sync_directory(data_dir)


def has_accepted_loss(data_dir: Path) -> bool:
    """Return whether an accepted loss is waiting for the next sequencer start, as after a restore. Raises OSError."""
    return path_exists(data_dir / _ACCEPTED_LOSS)


def load_accepted_loss(data_dir: Path, disk: Disk = DISK) -> AcceptedLoss | None:
    """Return the accepted loss that is waiting for the next sequencer start, or None."""
    return (
        AcceptedLoss(**json.loads(disk.read(data_dir / _ACCEPTED_LOSS)))
        if disk.files(data_dir, _ACCEPTED_LOSS)
        else None
    )


def delete_accepted_loss(data_dir: Path, disk: Disk = DISK) -> None:
    """Delete the file of an accepted loss, so that it cannot also authorize a later loss.

    Call this once the record of the acceptance is durable.
    """
    disk.remove(data_dir / _ACCEPTED_LOSS)
    disk.sync_directory(data_dir)

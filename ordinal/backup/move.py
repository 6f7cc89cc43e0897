"""`ordinal move`: continues a venue under another config, and loses nothing (docs/venue/move.md, decision 275).

A move has three stages:

1. It **copies** the log, and checks the whole copy. The venue may still be trading.
2. It **retires** the old log, once the copy has every record and is intact.
3. It **completes** the copy. Only then can a venue start on the copy.

If the move fails before stage 2, the old venue is still usable. If it fails later, repeating the command completes it.

A *note* (MoveNote) marks both an incomplete copy and a retired log. Its ID ties the two together.
"""

import asyncio
import os
import secrets
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, contextmanager, nullcontext
from pathlib import Path

from msgspec.structs import replace

from exchange.copying.free_space import check_free_space, keep_free
from exchange.copying.log_mover import LogMover, NotPrefixError
from exchange.hosting.pending_commands import PendingCommands
from exchange.records.positions import End
from exchange.runtime.files import path_exists
from exchange.runtime.reasons import reason_of, system_reason_of
from exchange.streams.api import History, HistoryRemovedError, LogError, LogNotFoundError, Progress
from exchange.streams.limits import StreamLimits
from exchange.streams.moving import MOVE_GUIDE, CopyTakenError, DamagedCopyError, MoveNote
from ordinal.admin.maintenance.disks import check_separate_disks
from ordinal.backup.move_checks import check_configs, check_log_fits, check_separate_directories
from ordinal.backup.move_places import (
    describe_destination,
    list_directories,
    list_shared_directories,
    open_copy,
    open_source,
)
from ordinal.backup.move_records import list_start_records
from ordinal.config.deployment import Deployment
from ordinal.config.process_plan import explain_other_data_dir
from ordinal.errors import CheckFailedError, CommandError, UnreachableError, UsageError
from ordinal.history.venue_log import DATA_DIR_HINT, check_own_log, explain_stop, fetch_durable_ends
from ordinal.supervisor.data_directory import prepare_data_dir
from ordinal.supervisor.node import lock_data_dir

_NICENESS = 19
"""The nice value of `--prepare`. It is the lowest priority, so that the copy does not slow the running venue."""
_ATTEMPTS = 5
"""The number of attempts at a round of copying, if retention keeps removing records before they are copied."""


def prepare_move(old: Deployment, new: Deployment, progress: Progress) -> list[str]:
    """Check that a running or stopped venue can move, and copy its durable records. Return the lines to print.

    Raises CommandError, whose last line says whether the old venue is still usable.
    """
    os.nice(_NICENESS)
    move = _Move(old, new, progress)
    with move.explain_failure():
        move.check()
        total = move.prepare()
    return [
        f"copied {total} records, and verified the whole copy; the venue can move to {describe_destination(new)}",
        "Stop the venue, and repeat the command without --prepare. If hours pass, first prepare again.",
    ]


def move_venue(old: Deployment, new: Deployment, progress: Progress) -> list[str]:
    """Move a stopped venue, or finish an interrupted move. Return the lines to print. Raises as `prepare_move`."""
    move = _Move(old, new, progress)
    with move.explain_failure():
        move.check()
        notices = move.finish()
    nodes = f", on each of {', '.join(new.venue.nodes)}" if new.venue.nodes else ""
    return [
        *notices,
        f"the venue has moved to {describe_destination(new)}, and its old log is retired",
        f"Start it with the new config{nodes}.",
        f"Then take a new backup, and give the daily backup and the monitoring the new config ({MOVE_GUIDE}).",
    ]


class _Move:
    """One run of the command: `check`, and then `prepare` or `finish`, all within `explain_failure`."""

    def __init__(self, old: Deployment, new: Deployment, progress: Progress) -> None:
        self._old, self._new, self._progress = old, new, progress
        self._source, self._copy = open_source(old), open_copy(new)
        self._destination = describe_destination(new)
        self._retirement: MoveNote | None = None
        self._is_retirement_known = False

    # --- failures

    @contextmanager
    def explain_failure(self) -> Iterator[None]:
        """Turn every failure into a CommandError whose last line says whether the old venue is still usable."""
        try:
            yield
        except (CommandError, LogError, OSError, KeyboardInterrupt) as error:
            if isinstance(error, CopyTakenError):  # the other command may have retired the old log
                self._is_retirement_known = False
            failure = self._convert_error(error)
            raise type(failure)([*failure.lines, self._describe_state()]) from error

    def _convert_error(self, error: BaseException) -> CommandError:
        if isinstance(error, CommandError):
            return error
        if isinstance(error, NotPrefixError | DamagedCopyError):
            if self._retirement is not None:
                return CheckFailedError(f"{self._destination}: {error}; keep both, and check their disks and mounts")
            cause = "It is of another venue, or was made before a restore"
            if isinstance(error, DamagedCopyError):
                cause = "The copy is damaged, so check its disks. Restore nothing, but prepare a new copy"
            return CheckFailedError([f"{self._destination}: {error}", f"{cause}; {self._suggest_other_place()}"])
        if isinstance(error, LogError) and error.retryable:
            has_servers = self._old.venue.nodes or self._new.venue.nodes
            remedy = "; check that each cluster's NATS servers are running with its own config" if has_servers else ""
            return UnreachableError(f"{reason_of(error)}{remedy}")
        if isinstance(error, LogError):
            return CheckFailedError(reason_of(error))
        if isinstance(error, OSError):
            return CheckFailedError(f"{error.filename or self._destination}: {system_reason_of(error)}")
        return CheckFailedError("interrupted")

    def _describe_state(self) -> str:
        if not self._is_retirement_known:
            return "If the old venue still starts, it has not moved. Otherwise repeat this command to complete the move"
        if self._retirement is not None:
            return f"The old log is retired. If {self._retirement.destination} does not start yet, repeat that move"
        return f"The venue has not moved, and {self._old.venue.file} is usable as before"

    def _suggest_other_place(self) -> str:
        if self._new.venue.jetstream is None:
            return "move that whole directory away, or choose another"
        return "set a higher jetstream.generation, and start the NATS servers with it"

    # --- checks

    def check(self) -> None:
        """Check that the old config reaches all of its logs, and that the venue can continue under the new one."""
        old, new = self._old, self._new.venue
        self._load_retirement()
        check_configs(old.venue, new)
        check_separate_directories(old, self._new)
        try:
            self._source.check_logs()
        except LogNotFoundError as error:
            raise UnreachableError(f"{error}; {'check OLD' if old.venue.nodes else DATA_DIR_HINT}") from error
        if old.venue.jetstream is None:
            check_own_log(old.venue, old.data_dir)
        if self._retirement is None:
            check_log_fits(old, new, self._source.open_history())
            check_separate_disks(new, self._new.data_dir)
            self._copy.check_servers()

    def _load_retirement(self) -> None:
        self._retirement = self._source.load_note()
        self._is_retirement_known = True

    def _check_already_moved(self, retirement: MoveNote, note: MoveNote | None) -> None:
        """Given that the old log is retired, raise UsageError unless it was moved completely to this destination."""
        if retirement.destination != self._destination:
            raise UsageError(f"{self._old.venue.file}: the venue has moved to {retirement.destination}; use that")
        if note is not None or not self._copy.find_log():
            remedy = "a retired log cannot move again, so mount the disks that have the copy, or restore a backup"
            raise UsageError(f"{self._destination}: lacks the copy for which the old log was retired; {remedy}")

    def _check_copy_disks(self) -> None:
        if self._new.venue.jetstream is None:
            _check_free_space(self._new, list_directories(self._new))

    def _check_all_disks(self) -> None:
        self._check_copy_disks()
        _check_free_space(self._old, list_shared_directories(self._old, self._new))

    # --- the stages

    def prepare(self) -> int:
        """Copy until little is left, check the whole copy, and return the number of records."""
        if self._retirement is not None:
            raise UsageError("--prepare: too late, because the old log is retired; omit it")
        with self._hold_copy() as found:
            mover = LogMover(self._copy, self._claim_copy(found), self._progress, self._check_all_disks)
            total = self._catch_up(mover)
            mover.check_copy(time.time_ns())
            return total + self._catch_up(mover)  # the venue has traded during the check

    def _catch_up(self, mover: LogMover) -> int:
        total = latest = self._copy_durable(mover)
        # Each round copies what was sequenced during the previous round. Stop once a round is more than half as large
        # as the previous one, because further rounds would gain little.
        while latest:
            earlier, latest = latest, self._copy_durable(mover)
            total += latest
            if 2 * latest > earlier:
                break
        return total

    def finish(self) -> list[str]:
        """Copy the rest of a stopped venue, retire its log, and let the copy open. Return notices for the operator."""
        with self._hold_stopped(), self._hold_copy() as found:
            self._load_retirement()  # again, now that no other move can change it on this host
            if self._retirement is None:
                note = self._claim_copy(found and _renew_id(found))
            elif found is not None and found.completes(self._retirement):
                note = found
            else:
                self._check_already_moved(self._retirement, found)
                return []
            history = self._source.open_history()
            mover = LogMover(self._copy, note, self._progress, self._check_copy_disks)
            if self._retirement is None:
                self._check_still_prepared(note, history)
                mover.copy_round(history, _limit_ends(history, None))
                mover.recheck_copy(time.time_ns())
                # A dry run, so that any error is raised before the old log is retired.
                list_start_records(self._old, self._new.venue, history)
            self._retire(note)
            # Copy once more. A node may have been started since the check, and the log could grow until it was retired.
            history.refresh()
            mover.copy_round(history, _limit_ends(history, None), is_retired=True)
            added = list_start_records(self._old, self._new.venue, history)
            mover.complete(history, added.payloads, time.time_ns())
        return [*added.notices, *self._remove_pending_commands()]

    def _remove_pending_commands(self) -> list[str]:
        """Remove the old place's pending commands, which the new log has now. Return a warning if that fails."""
        pending = PendingCommands(self._old.data_dir)
        try:
            asyncio.run(pending.remove(lambda _: True))
        except OSError as error:
            problem = f"the old pending commands could not be removed: {system_reason_of(error)}"
            remedy = f"delete this file, or they apply again if a venue returns to {self._old.data_dir}"
            return [f"warning: {error.filename or pending.path}: {problem}; {remedy}"]
        return []

    @contextmanager
    def _hold_stopped(self) -> Iterator[None]:
        """Check that the old venue is stopped. On one host, also take its lock, so that it cannot start.

        A cluster has no such lock. Its logs are sealed later, when they are retired.
        """
        venue, data_dir = self._old.venue, self._old.data_dir
        if not asyncio.run(explain_stop(venue, data_dir)):
            what = "its nodes, but not its NATS servers" if venue.nodes else "it"
            raise UsageError(f"{venue.file}: the venue is running; stop {what}, or copy meanwhile with --prepare")
        with nullcontext() if venue.nodes else lock_data_dir(data_dir), self._source.hold():
            yield

    @contextmanager
    def _hold_copy(self) -> Iterator[MoveNote | None]:
        """Lock a new data directory, and yield the note of the incomplete copy in the new place, if there is one."""
        venue, data_dir = self._new.venue, self._new.data_dir
        if problem := explain_other_data_dir(venue, data_dir):
            raise UsageError(f"--to-data {data_dir}: not allowed, because {problem}; omit it, or change that key")
        with nullcontext() if venue.nodes else lock_data_dir(prepare_data_dir(venue, data_dir)), closing(self._copy):
            yield self._copy.load_note()

    def _claim_copy(self, note: MoveNote | None) -> MoveNote:
        """Save the copy's note with each log of the new config. If `note` is None, begin a new copy."""
        if note is None:
            if log := self._copy.find_log():
                problem = "has a venue's data, which a move never overwrites"
                raise UsageError(f"{log}: {problem}; {self._suggest_other_place()}")
            note = MoveNote(_generate_id(), self._destination)
        self._copy.save_note(note)
        return note

    def _copy_durable(self, mover: LogMover) -> int:
        """Copy the records that are durable now, and return their number."""
        venue, data_dir, problem = self._old.venue, self._old.data_dir, ""
        for _ in range(_ATTEMPTS):
            # A cluster stores only durable records.
            durable = None if venue.nodes else asyncio.run(fetch_durable_ends(venue, data_dir))
            history = self._source.open_history()
            try:
                return mover.copy_round(history, _limit_ends(history, durable))
            except HistoryRemovedError as error:
                problem = f"{error}, because retention keeps overtaking the copy"
        raise CheckFailedError(f"{problem}; raise limits.history_s, or stop the venue first")

    def _check_still_prepared(self, note: MoveNote, history: History) -> None:
        """Raise UsageError if a prepared copy would have to start over.

        The venue is stopped at this point, and the operator expects only a short outage.
        """
        if note.verified is not None and (added := history.partitions.keys() - note.verified.keys()):
            problem = f"lacks the new partition {min(added)}, so the whole history must be copied again"
            raise UsageError(f"{self._destination}: {problem}; start the venue, and use --prepare")

    def _retire(self, note: MoveNote) -> None:
        self._is_retirement_known = False
        self._source.retire(self._retirement or MoveNote(note.id, self._destination))
        self._load_retirement()
        if self._retirement is None or not note.completes(self._retirement):
            raise CheckFailedError(f"{self._old.venue.file}: another move has retired its log at the same time")


def _generate_id() -> str:
    return secrets.token_hex(8)


def _renew_id(note: MoveNote) -> MoveNote:
    return replace(note, id=_generate_id(), earlier_ids=(*note.earlier_ids, note.id))


def _check_free_space(deployment: Deployment, directories: Iterable[Path]) -> None:
    """Raise OSError if one of a venue's disks has less free space than its config demands."""
    with keep_free(deployment.venue.limits.select(StreamLimits).log_free_bytes):
        for directory in filter(path_exists, directories):
            try:
                check_free_space(directory, 0)
            except OSError as error:
                raise OSError(error.errno, f"the copy {error.strerror}", str(directory)) from error


def _limit_ends(history: History, durable: Mapping[str, End] | None) -> dict[str, End]:
    """Return the ends of a history, but at most the `durable` ones. None means that all records are durable."""
    ends = {name: stored.end for name, stored in history.partitions.items()}
    return ends if durable is None else {name: min(end, durable.get(name, End(0))) for name, end in ends.items()}

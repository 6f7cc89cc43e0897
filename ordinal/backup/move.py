"""`ordinal move`: continues a venue under another config, and loses nothing (docs/venue/move.md, decision 275).

A move has three stages. It **copies** the log, which it may do while the venue trades. It **retires** the old log, once
the copy has every record. It then **completes** the copy, which only now can open. Until the second stage the old venue
is usable, and from then on the same command completes the move.
"""

import asyncio
import os
import secrets
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from exchange.hosting.free_space import check_free_space, keep_free
from exchange.hosting.local_move import LocalCopy, LocalSource, SequencerPlace
from exchange.hosting.log_mover import LogMover, NotPrefixError
from exchange.hosting.process_config import INDEXER
from exchange.record_text import printable
from exchange.records.positions import End
from exchange.runtime.reasons import reason_of, system_reason_of
from exchange.streams.address import JetStreamAddress
from exchange.streams.api import HistoryRemovedError, LogError, LogNotFoundError, Progress
from exchange.streams.limits import StreamLimits
from exchange.streams.moving import MOVE_GUIDE, LogCopy, LogSource, MovableHistory, MoveNote
from ordinal.backup.move_checks import check_configs, check_log_fits
from ordinal.backup.move_records import list_start_records
from ordinal.config.deployment import Deployment
from ordinal.config.process_plan import RESTORER, committer_dir, nats_password, sequencer_dir
from ordinal.errors import CheckFailedError, CommandError, UnreachableError, UsageError
from ordinal.history.venue_log import DATA_DIR_HINT, check_own_log, explain_stop, fetch_settled_ends
from ordinal.supervisor.data_directory import prepare_data_dir
from ordinal.supervisor.node import lock_data_dir

_NICENESS = 19
"""While the venue trades, the copy gets only the CPU time that is left."""
_RETRIES = 4
"""How often a round is begun again if retention keeps overtaking it."""


def prepare_move(old: Deployment, new: Deployment, progress: Progress) -> list[str]:
    """Check that a running or stopped venue can move, and copy its settled records. Return the lines to print.

    Raises CommandError, whose last line says whether the old venue is still usable.
    """
    os.nice(_NICENESS)
    move = _Move(old, new, progress)
    with move.explain_failure(), move.open_copy() as mover:
        if mover is None or move.is_retired:
            raise UsageError(f"--prepare: too late, because the venue has moved to {move.destination}; omit it")
        total = latest = move.copy_settled(mover)
        # Each round copies what was sequenced during the previous one, so this ends when that no longer halves.
        while latest:
            earlier, latest = latest, move.copy_settled(mover)
            total += latest
            if 2 * latest > earlier:
                break
    return [
        f"copied and verified {total} records; the venue is ready to move to {move.destination}",
        "Stop the venue, and repeat the command without --prepare. If much time passes, first prepare again.",
    ]


def move_venue(old: Deployment, new: Deployment, progress: Progress) -> list[str]:
    """Move a stopped venue, or do the rest of that. Return the lines to print. Raises as `prepare_move` does."""
    move = _Move(old, new, progress)
    with move.explain_failure(), move.hold_stopped(), move.open_copy() as mover:
        notices = [] if mover is None else move.finish(mover)
    nodes = f", on each of {', '.join(new.venue.nodes)}" if new.venue.nodes else ""
    return [
        *notices,
        f"the venue has moved to {move.destination}, and its old log is retired",
        f"Start it with the new config{nodes}.",
        f"Then take a new backup, and give the daily backup and the monitoring the new config ({MOVE_GUIDE}).",
    ]


class _Move:
    """One run of the command."""

    def __init__(self, old: Deployment, new: Deployment, progress: Progress) -> None:
        self._old, self._new, self._progress = old, new, progress
        self._source = _open_source(old)
        self._copy = _open_copy(new)
        self._id = ""
        """That of the copy's note, once it is open."""
        self._may_trade = True
        self.destination = _describe_destination(new)
        self.is_retired: bool | None = None
        """Whether the old log is retired, or None while that is unknown."""

    @contextmanager
    def explain_failure(self) -> Iterator[None]:
        """Check the configs, and end every later failure with the state in which it leaves the venue."""
        check_configs(self._old.venue, self._new.venue)
        try:
            yield
        except (CommandError, LogError, OSError, KeyboardInterrupt) as error:
            failure = self._convert_error(error)
            raise type(failure)([*failure.lines, self._describe_state()]) from error

    def _convert_error(self, error: BaseException) -> CommandError:
        if isinstance(error, CommandError):
            return error
        if isinstance(error, NotPrefixError):
            cause = "It is of another venue, or was made before a restore"
            return CheckFailedError([f"{self.destination}: {error}", f"{cause}; {self._suggest_other_place()}"])
        if isinstance(error, LogError) and error.retryable:
            has_servers = self._old.venue.nodes or self._new.venue.nodes
            remedy = "; check that each cluster's NATS servers are running with its own config" if has_servers else ""
            return UnreachableError(f"{reason_of(error)}{remedy}")
        if isinstance(error, LogError):
            return CheckFailedError(reason_of(error))
        if isinstance(error, OSError):
            return CheckFailedError(f"{error.filename or self.destination}: {system_reason_of(error)}")
        return CheckFailedError("interrupted")

    def _describe_state(self) -> str:
        if self.is_retired is None:
            return "If the old venue still starts, it has not moved. Otherwise repeat this command to complete the move"
        if self.is_retired:
            return "The old log is retired. The command that retired it completes the move, if you repeat it"
        return f"The venue has not moved, and {self._old.venue.file} is usable as before"

    def _suggest_other_place(self) -> str:
        if self._new.venue.jetstream is None:
            return "move that directory away, or choose another --to-data"
        return "set a higher jetstream.generation, and start the NATS servers with it"

    @contextmanager
    def hold_stopped(self) -> Iterator[None]:
        """Check that the old venue is stopped. On one host, also keep it from starting; a cluster is sealed later."""
        venue, data_dir = self._old.venue, self._old.data_dir
        self._check_source()
        if not asyncio.run(explain_stop(venue, data_dir)):
            what = "its nodes, but not its NATS servers" if venue.nodes else "it"
            raise UsageError(f"{venue.file}: the venue is running; stop {what}, or copy meanwhile with --prepare")
        with ExitStack() as stack:
            if isinstance(self._source, LocalSource):
                stack.enter_context(lock_data_dir(data_dir))
                stack.enter_context(self._source.hold_stopped())
            self._may_trade = False
            yield

    def _check_source(self) -> MoveNote | None:
        """Check that the old config reaches all of its logs, and return the note of their retirement, if any."""
        retirement = self._source.load_note()
        self.is_retired = retirement is not None
        try:
            self._source.check_logs()
        except LogNotFoundError as error:
            raise UnreachableError(f"{error}; {'check OLD' if self._old.venue.nodes else DATA_DIR_HINT}") from error
        if self._old.venue.jetstream is None:
            check_own_log(self._old.venue, self._old.data_dir)
        return retirement

    @contextmanager
    def open_copy(self) -> Iterator[LogMover | None]:
        """Yield a mover for the copy in the new place, which is begun if needed, or None if the move is complete."""
        retirement = self._check_source()
        if retirement is None:
            check_log_fits(self._old, self._new.venue, self._source.open_history())
        with ExitStack() as stack:
            if isinstance(self._copy, LocalCopy):
                stack.enter_context(lock_data_dir(prepare_data_dir(self._new.venue, self._new.data_dir)))
            stack.enter_context(closing(self._copy))
            note = self._copy.load_note()
            if retirement is not None and (note is None or note.id != retirement.id):
                self._check_complete(retirement, note)
                yield None
            else:
                note = note or self._begin_copy()
                self._id = note.id
                yield LogMover(self._copy, note, self._progress, self._check_free_space)

    def _check_complete(self, retirement: MoveNote, note: MoveNote | None) -> None:
        """Raise UsageError unless this command has already completed the move that has retired the old log."""
        if retirement.destination != self.destination:
            raise UsageError(f"{self._old.venue.file}: the venue has moved to {retirement.destination}; use that")
        if note is not None or not self._copy.find_log():
            remedy = "a retired log cannot move again, so mount the disks that have the copy, or restore a backup"
            raise UsageError(f"{self.destination}: lacks the copy for which the old log was retired; {remedy}")

    def _begin_copy(self) -> MoveNote:
        if log := self._copy.find_log():
            raise UsageError(f"{log}: a log exists, which a move never overwrites; {self._suggest_other_place()}")
        note = MoveNote(secrets.token_hex(8), self.destination)
        self._copy.save_note(note)
        return note

    def _check_free_space(self) -> None:
        """Raise OSError before the copy fills its own disk, or one on which the old venue is trading.

        A NATS server of the new cluster may share a disk with it.
        """
        directories: list[Path] = [*self._copy.directories] if isinstance(self._copy, LocalCopy) else []
        if self._may_trade:
            directories += self._source.directories if isinstance(self._source, LocalSource) else [self._old.data_dir]
        with keep_free(max(it.venue.limits.select(StreamLimits).log_free_bytes for it in (self._old, self._new))):
            for directory in filter(Path.exists, directories):
                try:
                    check_free_space(directory, 0)
                except OSError as error:
                    raise OSError(error.errno, f"the copy {error.strerror}", str(directory)) from error

    def copy_settled(self, mover: LogMover) -> int:
        """Copy the records that are settled now, and return their number."""
        for _ in range(_RETRIES):
            with suppress(HistoryRemovedError):
                return self._copy_settled_once(mover)
        try:
            return self._copy_settled_once(mover)
        except HistoryRemovedError as error:
            problem = f"{error}, because retention keeps overtaking the copy"
            raise CheckFailedError(f"{problem}; raise limits.history_s, or stop the venue first") from error

    def _copy_settled_once(self, mover: LogMover) -> int:
        venue, data_dir = self._old.venue, self._old.data_dir
        settled = None if venue.nodes else asyncio.run(fetch_settled_ends(venue, data_dir))  # a cluster has no others
        history = self._source.open_history()
        return mover.copy_round(history, _limit_ends(history, settled))

    def finish(self, mover: LogMover) -> list[str]:
        """Copy the rest of a stopped venue, retire its log, and let the copy open. Return notices for the operator."""
        if not self.is_retired:
            self.copy_settled(mover)
            list_start_records(self._old, self._new.venue, self._source.open_history())  # fail while that is harmless
            self.is_retired = None
        self._source.retire(MoveNote(self._id, self.destination))
        self.is_retired = True
        if (retirement := self._source.load_note()) is None or retirement.id != self._id:
            raise CheckFailedError(f"{self._old.venue.file}: another move has retired its log at the same time")
        # A node may have been started since the check. Only now can the log no longer grow.
        history = self._source.open_history()
        mover.copy_round(history, _limit_ends(history, None), is_retired=True)
        added = list_start_records(self._old, self._new.venue, history)
        mover.complete(history, added.payloads)
        return added.notices


def _limit_ends(history: MovableHistory, settled: Mapping[str, End] | None) -> dict[str, End]:
    """Return the ends of a history, but at most the `settled` ones. None means that all records are settled."""
    ends = {name: stored.end for name, stored in history.partitions.items()}
    return ends if settled is None else {name: min(end, settled.get(name, End(0))) for name, end in ends.items()}


def _describe_destination(new: Deployment) -> str:
    cluster = new.venue.jetstream
    place = f"data in {new.data_dir.resolve()}" if cluster is None else f"generation {cluster.generation}"
    return printable(f"{new.venue.file.resolve()} ({place})")


def _list_sequencers(deployment: Deployment) -> list[SequencerPlace]:
    venue, data_dir = deployment.venue, deployment.data_dir
    places = []
    for name in (process.name for process in venue.processes_running("sequencer")):
        partitions = tuple(partition for partition, table in venue.partitions.items() if table.home == name)
        own = (it for it in venue.processes_running("committer") if venue.replicated_sequencer(it) == name)
        committers = {it.name: committer_dir(data_dir, it) for it in own}
        places.append(SequencerPlace(sequencer_dir(venue, data_dir, name), partitions, committers))
    return places


def _find_address(deployment: Deployment, user: str) -> JetStreamAddress:
    address = deployment.observer.jetstream
    assert address is not None
    return replace(address, password=nats_password(deployment.venue, user))


def _open_source(old: Deployment) -> LogSource:
    if old.venue.jetstream is None:
        return LocalSource(old.data_dir, _list_sequencers(old))
    from exchange.hosting.cluster_move import ClusterSource

    indexer = old.venue.processes_running(INDEXER)[0].name
    return ClusterSource(_find_address(old, indexer), indexer)


def _open_copy(new: Deployment) -> LogCopy:
    limits = new.venue.limits.select(StreamLimits)
    if new.venue.jetstream is None:
        return LocalCopy(new.data_dir, _list_sequencers(new), limits, new.venue.id)
    from exchange.hosting.cluster_move import ClusterCopy

    return ClusterCopy(_find_address(new, RESTORER), RESTORER, limits.record_bytes)

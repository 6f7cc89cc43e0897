"""Moves a venue from or to one host: implements `LogSource` and `LogCopy` for the local engine (decision 275).

No venue can start without the log of the command partition, so that log decides where the venue can run. In the source,
a move retires that log first. In the copy, it marks that log as complete last.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from exchange.copying.local_backup import verify_logs
from exchange.hosting.creation import remove_permit, save_permit
from exchange.hosting.local_storage import (
    LOSS_MARKERS,
    find_log_directories,
    has_data,
    has_log,
    has_pending_loss,
    load_retirement,
    load_sequencer_mark,
    note_log_has_existed,
)
from exchange.hosting.process_config import PERMANENT_PATTERNS
from exchange.hosting.second_disk import accept_disk
from exchange.runtime.files import find_paths, path_exists
from exchange.runtime.reasons import system_reason_of
from exchange.runtime.times import SECOND_NS, LogTimeNs, UtcNs
from exchange.streams.api import LogError, Progress
from exchange.streams.limits import StreamLimits
from exchange.streams.local.history import LocalHistory
from exchange.streams.local.replication.repair import ExpectedLog, explain_rollback, load_log_state
from exchange.streams.local.storage.copied_log import CopiedLog, create_copied_log
from exchange.streams.local.storage.log import lock_directory
from exchange.streams.local.storage.log_reader import load_log, log_directory
from exchange.streams.local.storage.log_table import explain_conflict
from exchange.streams.local.storage.move_markers import (
    INCOMPLETE_MARKER,
    MOVE_DISK,
    RETIRED_MARKER,
    load_move_marker,
    save_move_marker,
)
from exchange.streams.local.storage.segment import SegmentBytes
from exchange.streams.moving import MoveNote, PartitionRun, RemovedPart, blame_copy

_FILE_CLOCK_LAG_NS = 2 * SECOND_NS
"""How far a file's time may lie before its change, because file systems have a coarse clock."""


class SequencerPlace(NamedTuple):
    """A sequencer's directory, its partitions, and the directories of its extra committers by name."""

    directory: Path
    partitions: tuple[str, ...]
    committers: Mapping[str, Path]


def _list_directories(data_dir: Path, sequencers: Sequence[SequencerPlace]) -> list[Path]:
    """Return the directories of all sequencers and committers. The first is `data_dir`, with the command partition."""
    others = (path for each in sequencers for path in (each.directory, *each.committers.values()))
    return list(dict.fromkeys((data_dir, *others)))


class LocalSource:
    """The logs in a data directory and on its second disks. `LogSource` documents the methods."""

    def __init__(self, data_dir: Path, sequencers: Sequence[SequencerPlace]) -> None:
        self._data_dir = data_dir
        self._sequencers = sequencers
        self._directories = _list_directories(data_dir, sequencers)

    def open_history(self) -> LocalHistory:
        """Open the history, even if it is retired."""
        return LocalHistory(find_log_directories(self._data_dir), MOVE_DISK)

    def load_note(self) -> MoveNote | None:
        """Return the note of the move that has retired the logs, or has begun to."""
        return load_retirement(self._data_dir)

    def retire(self, note: MoveNote) -> None:
        """Put the retirement marker into every log directory.

        All markers are first written as drafts, and only then renamed. A full disk therefore leaves no log retired.
        """
        for draft in self._write_drafts(note):
            MOVE_DISK.rename(draft, draft.with_name(RETIRED_MARKER))
            MOVE_DISK.sync_directory(draft.parent)

    def _write_drafts(self, note: MoveNote) -> list[Path]:
        drafts = [log_directory(directory) / f"retiring-{note.id}" for directory in self._directories]
        for draft in drafts:
            try:
                save_move_marker(draft, note)
            except OSError as error:
                raise LogError(f"{draft.parent}: cannot be retired: {system_reason_of(error)}; repair that") from error
        return drafts

    def check_logs(self) -> None:
        """Raise LogNotFoundError if there is no log, and LogError if one cannot be retired or copied in full."""
        find_log_directories(self._data_dir)
        for directory in self._directories:
            # Refuse the move if a log is missing, because it cannot be marked as retired. If its disk came back later,
            # the old venue could start from that log.
            if not has_log(directory):
                remedy = "mount its disk or, if that is lost, take it out of the config"
                raise LogError(f"{directory}: has no log; {remedy}")
        if self.load_note() is None:
            for draft in self._write_drafts(MoveNote("trial", "")):
                draft.unlink(missing_ok=True)
        logs = (log_directory(each.directory) for each in self._sequencers)
        for marker in (it for directory in logs for it in find_paths(directory, LOSS_MARKERS)):
            segment = marker.with_suffix(".log")
            if not SegmentBytes(MOVE_DISK, segment).is_removed:
                remedy = f'put an intact copy back and delete {marker.name}, or let history = "remove" remove it'
                raise LogError(f"{segment}: has accepted damage, and a move cannot leave such a hole; {remedy}")

    @contextmanager
    def hold(self) -> Iterator[None]:
        """Lock the logs, and check that they have every durable record, as a start of the venue would.

        Raises LogError if a log is in use or may have lost records, and OSError.
        """
        with ExitStack() as locks:
            for directory in self._directories:
                locks.callback(MOVE_DISK.close, lock_directory(MOVE_DISK, log_directory(directory)))
            if self.load_note() is None and (problem := self._explain_doubt()):
                raise LogError(f"{problem}; start the venue, which repairs that or says how to, and stop it again")
            yield

    def _explain_doubt(self) -> str:
        if has_pending_loss(self._data_dir):
            return f"{self._data_dir}: has a restore or an accepted loss that is not in its log yet"
        for sequencer in self._sequencers:
            own = load_log_state(sequencer.directory)
            copies = {str(path): load_log_state(path) for path in sequencer.committers.values()}
            expected = ExpectedLog(mark=load_sequencer_mark(self._data_dir, sequencer.directory))
            if loss := expected.explain_loss(own) or explain_rollback(own, copies):
                return f"{log_directory(sequencer.directory)}: the log {loss}"
            for name, copy in copies.items():
                if conflict := explain_conflict(own, copy):
                    return f"{name}: its log {conflict}"
        return ""


class LocalCopy:
    """The logs that a move writes into a data directory and onto its second disks. `LogCopy` documents the methods."""

    def __init__(
        self, data_dir: Path, sequencers: Sequence[SequencerPlace], limits: StreamLimits, venue_id: str, now: UtcNs
    ) -> None:
        self._data_dir = data_dir
        self._sequencers = sequencers
        self._limits = limits
        self._venue_id = venue_id
        self._now = now
        self._directories = _list_directories(data_dir, sequencers)
        self._logs: dict[Path, CopiedLog] = {}
        """The open logs, by the directory of their sequencer."""
        self._history: LocalHistory | None = None

    def check_servers(self) -> None:
        """Do nothing, because the local engine has no NATS servers."""

    def load_note(self) -> MoveNote | None:
        """Return the note of an incomplete copy, if there is one.

        Raises LogError if the config has assigned a partition to another sequencer since the copy was made.
        """
        note = load_move_marker(_locate_marker(self._data_dir))
        if note is not None and note.verified is not None:
            configured = {log_directory(each.directory): each.partitions for each in self._sequencers}
            for directory in find_log_directories(self._data_dir):
                with blame_copy():
                    copied = {table.name for table in load_log(directory, MOVE_DISK).table.partitions.values()}
                if not copied.issubset(configured.get(directory, ())):
                    remedy = "restore each partition's `home`, or prepare another directory"
                    raise LogError(f"{directory}: was copied for other sequencers than the config has; {remedy}")
        return note

    def find_log(self) -> str:
        """Return a directory in which a venue has already run, or "".

        The directory counts even if its log is gone. It may still have pending commands of the old venue, which the
        moved venue would sequence.
        """
        return next((str(each) for each in self._directories if has_data(self._data_dir, each)), "")

    def save_note(self, note: MoveNote) -> None:
        """Store the note in the data directory, and mark each other log directory as an incomplete copy.

        Each marker is a file with the note, but only the one in the data directory is kept up to date. The others just
        prevent a venue from opening their logs.
        """
        # Remove the permit to create a log. Otherwise, if the copy were deleted, the venue would start with an empty
        # log.
        remove_permit(self._data_dir)
        save_move_marker(_locate_marker(self._data_dir), note)
        for directory in self._directories:
            if not path_exists(_locate_marker(directory)):
                # A directory that was added to the config after the copy began may already have a log.
                if has_log(directory):
                    raise LogError(f"{directory}: has a log, which a move never overwrites; choose an empty directory")
                save_move_marker(_locate_marker(directory), note)

    def begin(self, partitions: Sequence[str], removed: Mapping[str, RemovedPart], first_time: LogTimeNs) -> None:
        """Delete what has been copied, and begin the log of each sequencer that has any of the partitions."""
        self.close()
        for directory in self._directories:
            for file in MOVE_DISK.files(log_directory(directory), "*"):
                file.unlink()
        for sequencer in self._sequencers:
            if own := [name for name in sequencer.partitions if name in partitions]:
                create_copied_log(sequencer.directory, self._limits, own, removed, first_time, self._now)

    def read(self) -> LocalHistory:
        """Return the history of all that is stored."""
        if self._history is None:
            self._history = LocalHistory(map(log_directory, self._open()), MOVE_DISK)
        else:
            self._history.refresh()
        return self._history

    def append(self, runs: Sequence[PartitionRun]) -> None:
        """Append runs to the logs of their sequencers and committers."""
        homes = self._map_partitions()
        for partition, run in runs:
            homes[partition].append(partition, run)
        self._commit()

    def check_intact(self, progress: Progress, checked_at: UtcNs | None) -> None:
        """Verify the checksum of every block, on the second disks too."""
        files = (file for each in self._directories for file in find_paths(log_directory(each), "segment-*"))
        before = 0 if checked_at is None else checked_at - _FILE_CLOCK_LAG_NS
        unchanged = {file for file in files if file.stat().st_ctime_ns < before}
        for directory in (self._data_dir, *(path for each in self._sequencers for path in each.committers.values())):
            verify_logs(directory, progress, unchanged, MOVE_DISK)

    def complete(self, fencing_tokens: Mapping[str, Mapping[str, int]], last_time: LogTimeNs) -> None:
        """Store the fencing tokens, write the files that a venue's first start would write, and remove the markers."""
        homes = self._map_partitions()
        for partition, tokens in fencing_tokens.items():
            for stream, token in tokens.items():
                homes[partition].bind(partition, stream, token)
        for log in self._logs.values():
            log.end_copy(last_time)
        self._commit()
        for sequencer in self._sequencers:
            if sequencer.directory in self._logs:
                self._logs[sequencer.directory].set_venue_id(self._venue_id)
                note_log_has_existed(self._data_dir, sequencer.directory)
            else:
                save_permit(sequencer.directory, self._venue_id)
            for name, directory in sequencer.committers.items():
                accept_disk(self._data_dir, name, directory)
        self.close()
        for directory in reversed(self._directories):
            MOVE_DISK.remove(_locate_marker(directory))
            MOVE_DISK.sync_directory(log_directory(directory))

    def close(self) -> None:
        """Unlock the logs."""
        logs, self._logs, self._history = self._logs, {}, None
        for log in logs.values():
            log.close()

    def _open(self) -> dict[Path, CopiedLog]:
        for directory, _, committers in self._sequencers:
            if directory not in self._logs and MOVE_DISK.files(log_directory(directory), "segment-*"):
                self._logs[directory] = CopiedLog(directory, committers.values(), self._limits, PERMANENT_PATTERNS)
        return self._logs

    def _map_partitions(self) -> dict[str, CopiedLog]:
        return {partition: log for log in self._open().values() for partition in log.partitions}

    def _commit(self) -> None:
        for log in self._logs.values():
            log.commit()


def _locate_marker(directory: Path) -> Path:
    return log_directory(directory) / INCOMPLETE_MARKER

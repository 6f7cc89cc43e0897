"""Chooses the backup that a new one builds on, so that one damaged backup does not make all later ones fail.

Most files of the previous backup are not checked in advance. Damage to them can therefore surface as any kind of error
in the new backup. So after an error, all files of the previous backup are checked. If they are intact, the error is
reported. Falling back to an earlier backup could then hide a forged record.
"""

import errno
import os
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from exchange.copying.free_space import keep_free
from exchange.hosting.engine import has_saved_logs, open_backup_history
from exchange.hosting.last_backup import load_backup_time
from exchange.hosting.local_storage import has_pending_loss, has_same_origin
from exchange.record_text import time_text
from exchange.records.positions import End, Position
from exchange.runtime.files import find_paths, is_directory
from exchange.runtime.reasons import reason_of, system_reason_of
from exchange.runtime.times import UtcNs
from exchange.streams.api import History, HistoryRemovedError, LogError, Progress
from ordinal.backup.chain import PREVIOUS_REMEDY, BackupReport, PreviousBackup, SavedAudit, check_files, find_divergence
from ordinal.backup.directory import choose_reserve, list_log_dirs
from ordinal.backup.manifest import (
    AUDIT_FILE,
    CONFIG_DIR,
    MANIFEST_FILE,
    Manifest,
    check_regular_files,
    find_damaged_files,
    load_manifest,
    read_times,
)
from ordinal.backup.parity import is_parity
from ordinal.backup.repair import repair_in_place
from ordinal.config.location import read_venue_key
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, CommandError, UnreachableError, UsageError
from ordinal.history.audit.digests import begin_digest, extend_digest
from ordinal.history.venue_log import observer_config, read_log
from ordinal.supervisor.data_directory import BACKUP_MARKER, is_backup

MAX_FULL_CHECKS = 3
"""The maximum number of backups that are checked in full after errors. Beyond that, a full backup is cheaper."""

Write = Callable[[PreviousBackup | None, Sequence[str]], BackupReport]
"""Writes the new backup. It gets the previous backup, if any, and NOT PROVED lines to add to the audit's."""


class _UnrelatedError(UsageError):
    """A backup is of another venue, or a restore or an accepted loss has since discarded its last records."""


class _DivergedError(UsageError):
    """The venue's log does not continue a backup, and no recorded loss explains that."""


class _DamagedError(CheckFailedError):
    """A backup has damage that could not be repaired."""


def is_folder(previous: Path, backup: Path) -> bool:
    """Return whether `--previous` names a folder of backups. On the first night, the new backup creates it."""
    if is_backup(previous) or os.path.isfile(previous / MANIFEST_FILE):
        return False
    return os.path.isdir(previous) or previous.resolve() in backup.resolve().parents


class Continuation:
    """Chooses and checks the previous backup, and calls `write` with it.

    `notify` gets a line for each file or backup that is repaired or skipped. The methods raise CommandError, LogError
    or OSError.
    """

    def __init__(
        self, venue: Venue, data_dir: Path, write: Write, progress: Progress, notify: Callable[[str], None]
    ) -> None:
        self._venue = venue
        self._data_dir = data_dir
        self._live = read_log(observer_config(venue, data_dir))
        self._write = write
        self._progress = progress
        self._notify = notify
        self._not_proved: list[str] = []
        self._full_checks = 0
        self._damaged: list[tuple[Path, str]] = []
        """The backup and the name of each file that could not be repaired."""

    def continue_newest(self, folder: Path) -> BackupReport:
        """Continue the newest usable backup in a folder, or take a full one."""
        backups = self._list_newest_first(folder)
        if not backups:
            self._check_mounted(folder)
        for directory in backups:
            if self._full_checks >= MAX_FULL_CHECKS:
                break
            if self._shares_damage(directory):
                continue
            try:
                manifest = load_manifest(directory)
            except CommandError as error:
                self._skip_damaged(directory, error)
                continue
            try:
                return self.continue_backup(directory, manifest)
            except _UnrelatedError:
                self._notify(f"skipped {directory}: is of another venue, or a restore has abandoned its end")
            except _DivergedError:
                self._note_divergence(directory)
            except _DamagedError as error:
                self._skip_damaged(directory, error)
        return self._write_full(f"{folder}: has no usable backup")

    def continue_backup(self, directory: Path, manifest: Manifest) -> BackupReport:
        """Continue one backup, and repair it first if that turns out to be needed."""
        try:
            return self._write_after(directory, manifest)
        except Exception as error:
            if not _may_be_damage(error) or (repaired := self._repair(directory, manifest)) is None:
                raise
        return self._write_after(directory, repaired)

    def _check_mounted(self, folder: Path) -> None:
        """For a folder without backups, refuse or warn if the reason may be that its disk is not mounted."""
        needed = folder if folder.is_symlink() else folder.parent
        if not is_directory(needed):
            raise UsageError(f"{folder}: {needed.resolve()} does not exist; mount its disk, or create it")
        if recorded := max(load_backup_time(self._data_dir / node) for node in ("", *self._venue.nodes)):
            problem = f"has no backup, although the venue was backed up at {time_text(recorded)}"
            self._notify(f"warning: {folder}: {problem}; unless the folder is new, check that its disk is mounted")

    def _skip_damaged(self, directory: Path, damage: CommandError) -> None:
        """Report a damaged backup. If its log can be opened, still check that the venue's log continues it."""
        self._notify(f"skipped {damage.lines[0]}")
        config = f"{CONFIG_DIR}/{self._venue.file.name}"
        try:
            with suppress(CheckFailedError, _UnrelatedError, OSError):
                check_regular_files(directory, [config])
                self._open_log(directory, read_venue_key(directory / config, "name"), config)
        except _DivergedError:
            self._note_divergence(directory)

    def _note_divergence(self, directory: Path) -> None:
        problem = f"the venue's log does not continue {directory}, and has recorded no loss since"
        self._not_proved.append(f"NOT PROVED: {problem}; keep that backup")

    def _list_newest_first(self, folder: Path) -> list[Path]:
        """Return a folder's backups, ordered by the time of their last record.

        Names and file times are unreliable: a name can be anything, and copying the folder changes the file times.
        """
        times = {it: found for it in find_paths(folder, "*") if (found := read_times(it)) is not None}
        now = max(time.time_ns(), _find_last_time(self._live))

        def rank(directory: Path) -> tuple[bool, UtcNs, int]:
            last_time, written = times[directory]
            # Rank a backup last if its time is in the future. After a wrong clock, it would otherwise stay the newest.
            return last_time <= now, last_time, written

        return sorted(times, key=rank, reverse=True)

    def _shares_damage(self, directory: Path) -> bool:
        for other, name in self._damaged:
            with suppress(OSError):
                if (directory / name).samefile(other / name):
                    return True
        return False

    def _repair(self, directory: Path, manifest: Manifest) -> Manifest | None:
        """Check and repair all files of a backup. Return a manifest of the usable files, or None if all were intact.

        Raises _DamagedError if a file remains damaged. Parity files are exempt, because the new backup can recompute
        them.
        """
        self._full_checks += 1
        try:
            problems = find_damaged_files(directory, manifest.files, manifest.files, self._progress)
        except OSError as error:
            problem = f"{error.filename or directory}: {system_reason_of(error)}"
            raise _DamagedError(f"{problem}; let this user read it") from error
        if not problems:
            return None
        with keep_free(choose_reserve(self._venue, self._data_dir, directory)):
            repaired = repair_in_place(directory, manifest.files, problems, list_log_dirs(self._venue, self._data_dir))
        for name in repaired:
            self._notify(f"{problems.pop(name)}; repaired it, but check that disk")
        if needed := [name for name in problems if not is_parity(name)]:
            self._damaged += ((directory, name) for name in needed)
            remedy = "put an intact copy back (docs/venue/troubleshooting.md, Damage)"
            raise _DamagedError(f"{problems[name]}; {remedy}" for name in needed)
        for problem in problems.values():
            self._notify(f"{problem}; the new backup does not need it, but check that disk")
        usable = {name: checksum for name, checksum in manifest.files.items() if name not in problems}
        return msgspec.structs.replace(manifest, files=usable)

    def _write_full(self, reason: str) -> BackupReport:
        report = self._write(None, self._not_proved)
        return report._replace(lines=[f"{reason}, so this is a full backup", *report.lines])

    def _write_after(self, directory: Path, manifest: Manifest) -> BackupReport:
        if (previous := self._open(directory, manifest)) is None:
            return self._write_full(f"{directory}: has no audit that this release can continue")
        if self._has_moved_since(directory):
            self._verify_digests(previous)
            return self._write_full(f"{directory}: was taken before the venue moved")
        return self._write(previous, self._not_proved)

    def _has_moved_since(self, directory: Path) -> bool:
        """Return whether a move has rewritten the log's files since a backup. A move between two clusters does not."""
        is_cluster = self._venue.jetstream is not None
        if is_cluster or has_saved_logs(directory):
            return is_cluster != has_saved_logs(directory)
        return not has_same_origin(directory, self._data_dir)

    def _verify_digests(self, previous: PreviousBackup) -> None:
        """Raise CheckFailedError if an audited record has changed. After a move, only digests can be compared."""
        for digest in previous.audit.digests:
            with suppress(HistoryRemovedError):  # the full backup says that it lacks old records
                if extend_digest(self._live, begin_digest(digest.partition), End(digest.end), self._progress) != digest:
                    problem = f"the venue has other records of {digest.partition} than this backup"
                    raise CheckFailedError(f"{previous.directory}: {problem}; keep that backup")

    def _open_log(self, directory: Path, venue_name: str, config: str) -> History:
        """Return the log of a backup, after checking that the venue's log continues it."""
        option, saved_id = f"--previous {directory}", read_venue_key(directory / config, "id")
        identities = [(saved_id, self._venue.id)]
        # The names must match too if an ID is missing, or in a cluster, whose logs contain the name.
        if not saved_id or not self._venue.id or self._venue.jetstream is not None:
            identities.insert(0, (venue_name, self._venue.name))
        for saved, own in identities:
            if saved and own and saved != own:
                raise _UnrelatedError(f'{option}: is a backup of "{saved}", not of "{own}"; {PREVIOUS_REMEDY}')
        try:
            log = open_backup_history(directory)
        except Exception as error:  # its files have not been checked
            raise _DamagedError(f"{directory}: its log cannot be opened: {reason_of(error)}") from error
        if reason := find_divergence(log, self._live):
            problem = f"is of another venue, or of a history that a restore has abandoned: {reason}"
            is_explained = _list_loss_ends(self._live) - _list_loss_ends(log) or has_pending_loss(self._data_dir)
            error_class = _UnrelatedError if is_explained else _DivergedError
            raise error_class(f"{option}: {problem}; {PREVIOUS_REMEDY}")
        return log

    def _open(self, directory: Path, manifest: Manifest) -> PreviousBackup | None:
        """Open a backup, after checking that the venue's log continues it.

        Returns None if the backup has no audit result that this release can read.
        """
        log = self._open_log(directory, manifest.venue, manifest.config)
        if not is_backup(directory):
            raise _DamagedError(f"{directory / BACKUP_MARKER}: missing; {PREVIOUS_REMEDY}")
        completed_ns = (directory / MANIFEST_FILE).stat().st_mtime_ns
        modified = (name for name in manifest.files if (directory / name).stat().st_mtime_ns >= completed_ns)
        check_files(directory, manifest.files, {AUDIT_FILE, *modified} & manifest.files.keys(), self._progress)
        if AUDIT_FILE not in manifest.files:
            return None
        try:
            audit = msgspec.json.decode((directory / AUDIT_FILE).read_bytes(), type=SavedAudit)
        except msgspec.DecodeError:
            return None
        return PreviousBackup(directory, manifest.files, audit, log, has_all_history=manifest.has_all_history)


def _may_be_damage(error: Exception) -> bool:
    if isinstance(error, OSError):
        return error.errno not in (errno.ENOSPC, errno.EDQUOT)
    if isinstance(error, LogError):
        return not error.retryable
    return not isinstance(error, _UnrelatedError | UnreachableError)


def _list_loss_ends(log: History) -> set[int]:
    """Return the position at which a log continued after each loss."""
    return {end for stored in log.partitions.values() for _, end in stored.lost_ranges}


def _find_last_time(log: History) -> UtcNs:
    times = [0]
    for name, stored in log.partitions.items():
        with suppress(LogError):  # retention may have removed the last record of a quiet partition
            times += (record.sequencing_time for record in log.records(name, Position(max(0, stored.end - 1))))
    return max(times)

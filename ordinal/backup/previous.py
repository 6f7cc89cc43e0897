"""Chooses the backup that a new one continues, so that one bad night does not fail the later ones.

Most files of the previous backup are not read beforehand, so their damage can show as any error of the new backup.
All of them are therefore checked after an error. If they are intact, the error stands: trying an earlier backup could
hide a forged record.
"""

import errno
import os
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from ordinal.backup.chain import PREVIOUS_REMEDY, BackupReport, PreviousBackup, SavedAudit, check_files, find_divergence
from ordinal.backup.manifest import (
    AUDIT_FILE,
    MANIFEST_FILE,
    Manifest,
    find_damaged_files,
    load_manifest,
    read_last_time,
)
from ordinal.backup.repair import repair_in_place
from ordinal.config.location import read_venue_key
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, CommandError, UnreachableError, UsageError
from ordinal.exchange.hosting.engine import open_backup_history
from ordinal.exchange.records.positions import Position
from ordinal.exchange.streams.api import History, LogError, Progress
from ordinal.history.venue_log import observer_config, read_log
from ordinal.runtime.times import UtcNs
from ordinal.supervisor.data_directory import is_backup

MAX_FULL_CHECKS = 3
"""How many of a folder's backups are read in full after an error. Then a full backup is the cheaper way."""

Write = Callable[[PreviousBackup | None, Sequence[str]], BackupReport]
"""Writes the new backup, given the previous one and further lines of what is not proved."""


class _UnrelatedError(UsageError):
    """A backup is of another venue, or a recorded loss has abandoned its last records."""


class _DivergedError(UsageError):
    """The venue's log does not continue a backup, and no recorded loss explains that."""


class _DamagedError(CheckFailedError):
    """A backup has damage that could not be repaired."""


def is_folder(previous: Path, backup: Path) -> bool:
    """Return whether `--previous` names a folder of backups. On the first night, the new backup creates it."""
    if is_backup(previous) or os.path.lexists(previous / MANIFEST_FILE):
        return False
    return os.path.isdir(previous) or previous.resolve() in backup.resolve().parents  # noqa: PTH112 - never raises


class Continuation:
    """Calls `write` with a previous backup. The methods raise CommandError, LogError or OSError.

    `notify` gets a line for each thing that is repaired or passed over.
    """

    def __init__(
        self, venue: Venue, data_dir: Path, write: Write, progress: Progress, notify: Callable[[str], None]
    ) -> None:
        self._venue = venue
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
        for directory in self._list_newest_first(folder):
            if self._full_checks >= MAX_FULL_CHECKS:
                break
            if self._shares_damage(directory):
                continue
            try:
                manifest = load_manifest(directory)
            except CommandError as error:
                self._notify(f"passed over {error.lines[0]}")
                continue
            try:
                return self.continue_backup(directory, manifest)
            except _UnrelatedError:
                self._notify(f"passed over {directory}: is of another venue, or a restore has abandoned its end")
            except _DivergedError:
                problem = f"the venue's log does not continue {directory}, and has recorded no loss since"
                self._not_proved.append(f"NOT PROVED: {problem}; keep that backup")
            except _DamagedError as error:
                self._notify(f"passed over {error.lines[0]}")
        return self._write_full(f"--previous {folder}: has no usable backup")

    def continue_backup(self, directory: Path, manifest: Manifest) -> BackupReport:
        """Continue one backup, and repair it first if that turns out to be needed."""
        try:
            return self._write_after(directory, manifest)
        except Exception as error:
            if not _may_be_damage(error) or not self._repair(directory, manifest):
                raise
        return self._write_after(directory, manifest)

    def _list_newest_first(self, folder: Path) -> list[Path]:
        """Order by the last record, because a name can be anything, and a copy of the folder has new file times."""
        times = {it: last_time for it in folder.glob("*") if (last_time := read_last_time(it)) is not None}
        now = max(time.time_ns(), _find_last_time(self._live))

        def rank(directory: Path) -> tuple[bool, UtcNs, int]:
            # A backup from a day with a wrong clock must not stay the newest.
            return times[directory] <= now, times[directory], (directory / MANIFEST_FILE).stat().st_mtime_ns

        return sorted(times, key=rank, reverse=True)

    def _shares_damage(self, directory: Path) -> bool:
        for other, name in self._damaged:
            with suppress(OSError):
                if (directory / name).samefile(other / name):
                    return True
        return False

    def _repair(self, directory: Path, manifest: Manifest) -> bool:
        """Check all files of a backup, and return whether any was repaired. Raises _DamagedError if one cannot be."""
        self._full_checks += 1
        try:
            problems = find_damaged_files(directory, manifest.files, manifest.files, self._progress)
        except PermissionError as error:
            raise _DamagedError(f"{error.filename}: {error.strerror}; let this user read it") from error
        repaired = repair_in_place(directory, manifest.files, problems)
        for name in repaired:
            self._notify(f"{problems.pop(name)}; repaired it, but check that disk")
        self._damaged += ((directory, name) for name in problems)
        if problems:
            raise _DamagedError(
                f"{it}; put an intact copy back (docs/venue/backup.md, Damage)" for it in problems.values()
            )
        return bool(repaired)

    def _write_full(self, reason: str) -> BackupReport:
        report = self._write(None, self._not_proved)
        return report._replace(lines=[f"{reason}, so this is a full backup", *report.lines])

    def _write_after(self, directory: Path, manifest: Manifest) -> BackupReport:
        if (previous := self._open(directory, manifest)) is None:
            return self._write_full(f"--previous {directory}: has no audit that this release can continue")
        return self._write(previous, self._not_proved)

    def _open(self, directory: Path, manifest: Manifest) -> PreviousBackup | None:
        """Check that the venue's log continues a backup. Return None for one whose audit another release has run."""
        option, saved_id = f"--previous {directory}", read_venue_key(directory / manifest.config, "id")
        for saved, own in ((manifest.venue, self._venue.name), (saved_id, self._venue.id)):
            if saved and own and saved != own:
                raise _UnrelatedError(f'{option}: is a backup of "{saved}", not of "{own}"; {PREVIOUS_REMEDY}')
        completed_ns = (directory / MANIFEST_FILE).stat().st_mtime_ns
        modified = (name for name in manifest.files if (directory / name).stat().st_mtime_ns >= completed_ns)
        check_files(directory, manifest.files, {AUDIT_FILE, *modified} & manifest.files.keys(), self._progress)
        log = open_backup_history(directory)
        if reason := find_divergence(log, self._live):
            problem = f"is of another venue, or of a history that a restore has abandoned: {reason}"
            error_class = _UnrelatedError if _list_losses(self._live) - _list_losses(log) else _DivergedError
            raise error_class(f"{option}: {problem}; {PREVIOUS_REMEDY}")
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


def _list_losses(log: History) -> set[int]:
    """Return the position at which a log continued after each loss."""
    return {end for stored in log.partitions.values() for _, end in stored.lost_ranges}


def _find_last_time(log: History) -> UtcNs:
    times = [0]
    for name, stored in log.partitions.items():
        with suppress(LogError):  # retention may have removed the last record of a quiet partition
            times += (record.sequencing_time for record in log.records(name, Position(max(0, stored.end - 1))))
    return max(times)

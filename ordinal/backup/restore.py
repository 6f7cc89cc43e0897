"""`ordinal restore`: copies a backup into a data directory, and stores the loss of everything after it."""

import time
from pathlib import Path

from ordinal.admin.client import Attribution
from ordinal.backup.manifest import CONFIG_DIR, Manifest, check_engine, hash_file, load_backup
from ordinal.config.process_plan import sequencer_dir
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, ConfigErrors, UsageError
from ordinal.exchange.hosting.local_storage import (
    SEQUENCERS,
    copy_file,
    delete_log,
    has_log,
    save_accepted_losses,
    sync_directories,
)
from ordinal.exchange.record_text import time_text
from ordinal.exchange.records.positions import Nanoseconds
from ordinal.exchange.telemetry.reasons import system_reason_of
from ordinal.supervisor.data_directory import BACKUP_MARKER, RESTORE_MARKER, check_outside_backups, prepare_data_dir
from ordinal.supervisor.node import lock_data_dir


def restore_backup(venue: Venue, backup: Path, data_dir: Path, attribution: Attribution) -> Manifest:
    """Restore a backup into a data directory that has no log, or whose restore was interrupted. Return its manifest.

    The next start records the loss. Raises UsageError if nothing may be restored, and CheckFailedError if the backup is
    damaged or cannot be copied.
    """
    check_engine(venue, "restore")
    manifest = load_backup(backup)
    _check_config(venue, backup, manifest)
    if time.time_ns() <= manifest.last_time:  # new ids are derived from the clock
        raise UsageError(f"{backup}: ends at {time_text(manifest.last_time)}, which is ahead of the clock; correct it")
    check_outside_backups(data_dir)
    marker = data_dir / RESTORE_MARKER
    sequencers = [sequencer_dir(venue, data_dir, process.name) for process in venue.processes_in_family("sequencer")]
    with lock_data_dir(data_dir):
        if not marker.exists():
            prepare_data_dir(venue, data_dir)
            _check_no_logs([data_dir, *(data_dir / SEQUENCERS).glob("*")], "move it away, or choose another --data")
        _check_no_logs(
            [data_dir / str(process.directory) for process in venue.processes_in_family("committer")],
            "it may be newer than the backup (see ordinal admin accept-loss); to restore anyway, move it away",
        )
        try:
            marker.touch()
            sync_directories(data_dir)
            _copy_logs(backup, manifest, data_dir)
            save_accepted_losses(sequencers, Nanoseconds(time.time_ns()), attribution.who, attribution.why)
            sync_directories(data_dir)
            marker.unlink()
            sync_directories(data_dir)
        except OSError as error:
            reason = f"{error.filename or data_dir}: {system_reason_of(error)}"
            raise CheckFailedError(f"{reason}; correct that and repeat ordinal restore") from error
    return manifest


def _check_config(venue: Venue, backup: Path, manifest: Manifest) -> None:
    """Raise ConfigError unless the config is for the backup's venue, and looks for each partition where it is."""
    errors, original = ConfigErrors(venue.file), backup / manifest.config
    if venue.name != manifest.venue:
        errors.add("venue.name", f'"{venue.name}", but {backup} is a backup of "{manifest.venue}"')
    for name, home in manifest.partitions.items():
        if name not in venue.partitions:
            errors.add(f"partition.{name}", f"missing; restore it as in {original}")
        elif sequencer_dir(venue, Path(), venue.partitions[name].home) != Path(home):
            errors.add(f"partition.{name}.home", f"changed; restore it as in {original}")
    errors.raise_if_any()


def _check_no_logs(directories: list[Path], remedy: str) -> None:
    if found := [f"{directory / 'log'}: a log exists; {remedy}" for directory in directories if has_log(directory)]:
        raise UsageError(found)


def _copy_logs(backup: Path, manifest: Manifest, data_dir: Path) -> None:
    for directory in (data_dir, *(data_dir / SEQUENCERS).glob("*")):
        delete_log(directory)  # empty, or left by an interrupted restore
    for name, digest in manifest.files.items():
        if name == BACKUP_MARKER or Path(name).parent == Path(CONFIG_DIR):
            continue
        (data_dir / name).parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        copy_file(backup / name, data_dir / name)
        if hash_file(data_dir / name) != digest:
            raise CheckFailedError(f"{data_dir / name}: differs from the backup; check the disks and repeat")


def list_changed_files(venue: Venue, manifest: Manifest) -> list[Path]:
    """Return those of the config and the credentials file that the backup has no identical copy of."""
    files = filter(None, (venue.file, venue.credentials_file))
    return [file for file in files if hash_file(file) not in manifest.files.values()]

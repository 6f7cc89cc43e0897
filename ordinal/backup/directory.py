"""The directory of a backup that is being written: its creation, its completion, and its removal after a failure.

The manifest begins as a draft file. The command keeps the draft locked, and renames it when the backup is complete. So
an unlocked draft shows that the command was killed, and that its files can be removed.

A missing manifest alone is no reason to remove a backup. The backup may have lost its manifest, or may still be
arriving from another machine, and it may be the only record of old trades.

Files are removed through an open descriptor of the directory, not by path. The path could be changed meanwhile, for
example by a symlink, to lead to the venue's own log.
"""

import fcntl
import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import msgspec

from exchange.copying.free_space import check_free_space, keep_free
from exchange.copying.local_backup import create_file, hash_file, sync_directories
from exchange.hosting.engine import SAVED_LOGS
from exchange.hosting.local_storage import SEQUENCERS
from exchange.runtime.files import find_paths, make_directory, path_exists, sync_directory, sync_file
from exchange.runtime.reasons import is_temporary, system_reason_of
from exchange.streams.limits import StreamLimits
from ordinal.backup.manifest import AUDIT_FILE, CHECK_FILE, CONFIG_DIR, MANIFEST_FILE, Manifest, compute_check
from ordinal.backup.parity import PARITY_DIR
from ordinal.config.process_plan import list_committer_dirs, list_sequencer_dirs, nats_store_dir, run_dir
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, UsageError
from ordinal.supervisor.data_directory import BACKUP_MARKER, is_backup

_DRAFT = f"{MANIFEST_FILE}.new"
_FREE_PREFIX = "backup"
"""The prefix of the names that backups may use inside a data directory. The venue's own files never have it."""
_POOL_TOLERANCE = 0.01
"""The relative difference in free space below which two file systems are assumed to share one storage pool."""


def prepare_target(venue: Venue, data_dir: Path, backup: Path) -> None:
    """Raise UsageError unless a backup can be written to a directory. Remove the files of a killed backup there."""
    try:
        if outer := next(filter(is_backup, backup.resolve().parents), None):
            raise UsageError(f"{backup}: is inside the backup {outer}; allowed: a directory outside it")
        for used in (data_dir / SEQUENCERS, *list_log_dirs(venue, data_dir)):
            if backup.resolve().is_relative_to(used.resolve()):
                raise UsageError(f"{backup}: is inside {used}, which is the venue's; allowed: a directory outside it")
        _check_name_is_free(venue, data_dir, backup)
        _remove_killed_backup(venue, data_dir, backup)
        if is_backup(backup) and not path_exists(backup / MANIFEST_FILE):
            remedy = "unless that is still running, delete the directory and try again"
            raise UsageError(f"{backup}: has an incomplete backup; {remedy}")
        if path_exists(backup) and any(backup.iterdir()):
            raise UsageError(f"{backup}: not empty; allowed: a new or empty directory")
    except OSError as error:
        raise UsageError(f"{backup}: {system_reason_of(error)}; allowed: a new or empty directory") from error


def _check_name_is_free(venue: Venue, data_dir: Path, backup: Path) -> None:
    """Raise UsageError if a backup inside a data directory would take a name that the venue may need."""
    data_dirs = {(data_dir / node).resolve() for node in ("", *venue.nodes)}
    for path in (backup.resolve(), *backup.resolve().parents):
        if path.parent in data_dirs and not path_exists(path) and not path.name.startswith(_FREE_PREFIX):
            allowed = f"a directory in {data_dir / 'backups'}, or outside {data_dir}"
            raise UsageError(f"{backup}: the name {path.name} is reserved for the venue; allowed: {allowed}")


@contextmanager
def _open_backup(venue: Venue, data_dir: Path, backup: Path) -> Iterator[int]:
    """Yield a descriptor of a directory. Raises UsageError if a venue has its data there, and OSError."""
    holders = [parent for it in list_log_dirs(venue, data_dir) for parent in (it.parent, *it.resolve().parents)]
    directory = os.open(backup, os.O_RDONLY | os.O_DIRECTORY)
    try:
        is_holder = any(os.path.samestat(os.fstat(directory), holder.stat()) for holder in holders)
        if is_holder or run_dir(backup).name in _list_names(directory):
            raise UsageError(f"{backup}: is a data directory, or contains one; allowed: a new or empty directory")
        yield directory
    finally:
        os.close(directory)


@contextmanager
def begin_backup(venue: Venue, data_dir: Path, backup: Path) -> Iterator[None]:
    """Prepare a new or empty directory, and remove the backup's files on exit unless it is complete.

    Within the context, `create_file` fails rather than use up the free space that the venue needs. Raises CommandError
    or OSError.
    """
    with ExitStack() as stack:
        try:
            if not path_exists(backup):
                stack.callback(_remove_if_empty, backup)
            make_directory(backup)
            stack.enter_context(keep_free(choose_reserve(venue, data_dir, backup)))
            directory = stack.enter_context(_open_backup(venue, data_dir, backup))
            draft = _create_in(directory, _DRAFT)
        except OSError as error:
            problem = f"{backup}: {system_reason_of(error)}"
            if is_temporary(error):
                raise CheckFailedError(f"{problem}; free or repair the disk, or choose another one") from error
            raise UsageError(f"{problem}; allowed: a new or empty directory") from error
        stack.callback(os.close, draft)
        stack.callback(_remove_unfinished, directory)
        # A non-empty draft shows that it has been locked. If locking fails, the draft stays empty, and no other command
        # removes this backup.
        with suppress(OSError):
            fcntl.flock(draft, fcntl.LOCK_EX)
            os.write(draft, b"\n")
        sync_file(draft)
        with os.fdopen(_create_in(directory, BACKUP_MARKER), "wb") as marker:
            sync_file(marker.fileno())
        sync_file(directory)  # the marker must be durable before any log file, or a venue could start here
        yield


def _list_names(directory: int) -> set[str]:
    return set(os.listdir(directory))


def _create_in(directory: int, name: str) -> int:
    return os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=directory)


def complete_backup(backup: Path, manifest: Manifest) -> None:
    """Store the manifest of a backup whose other files are synced. Raises OSError."""
    with create_file(backup / CHECK_FILE) as check:
        check.write(compute_check(manifest))
    manifest = msgspec.structs.replace(manifest, files=manifest.files | {CHECK_FILE: hash_file(backup / CHECK_FILE)})
    sync_directories(backup)
    content = msgspec.json.format(msgspec.json.encode(manifest)) + b"\n"
    with (backup / _DRAFT).open("r+b") as file:
        check_free_space(file.fileno(), len(content))
        file.write(content)
        file.flush()
        sync_file(file.fileno())
    (backup / _DRAFT).replace(backup / MANIFEST_FILE)
    sync_directory(backup)


def _remove_killed_backup(venue: Venue, data_dir: Path, backup: Path) -> bool:
    """Remove the files that a killed command has left. Return whether there were any. Raises UsageError."""
    with (
        suppress(OSError),
        _open_backup(venue, data_dir, backup) as directory,
        os.fdopen(os.open(_DRAFT, os.O_RDWR | os.O_NOFOLLOW, dir_fd=directory), "r+b", buffering=0) as draft,
    ):
        fcntl.flock(draft, fcntl.LOCK_EX | fcntl.LOCK_NB)
        # An empty draft may belong to a command that is about to lock it.
        was_locked = os.fstat(draft.fileno()).st_size > 0
        return was_locked and BACKUP_MARKER in _list_names(directory) and _remove_unfinished(directory)
    return False


def remove_killed_backups(venue: Venue, data_dir: Path, folder: Path) -> list[Path]:
    """Remove the backups in a folder whose commands were killed, and return them."""
    removed = []
    for backup in find_paths(folder, "*"):
        with suppress(UsageError):
            if not backup.is_symlink() and _remove_killed_backup(venue, data_dir, backup):
                _remove_if_empty(backup)
                removed.append(backup)
    return removed


def _remove_unfinished(directory: int) -> bool:
    """Remove a backup's own files from an open directory, unless it is complete. Return whether that was done."""
    try:
        present = _list_names(directory)
        if MANIFEST_FILE in present:
            return False
        for name in ("log", SEQUENCERS, SAVED_LOGS, PARITY_DIR, CONFIG_DIR):
            if name in present:
                shutil.rmtree(name, dir_fd=directory)
        sync_file(directory)  # the logs must be gone before the marker is, or a venue could start here
        for name in (AUDIT_FILE, CHECK_FILE, BACKUP_MARKER, _DRAFT):
            if name in present:
                os.unlink(name, dir_fd=directory)
    except OSError:  # the draft remains, so the next backup tries again
        return False
    return True


def _remove_if_empty(directory: Path) -> None:
    with suppress(OSError):
        directory.rmdir()


def list_log_dirs(venue: Venue, data_dir: Path) -> list[Path]:
    """Return the directories in which this host is known to keep the venue's logs."""
    if venue.jetstream is None:
        owners = (*list_sequencer_dirs(venue, data_dir), *list_committer_dirs(venue, data_dir))
        directories = [data_dir / "run", *(owner / "log" for owner in owners)]
    else:
        directories = [nats_store_dir(venue, data_dir / node) for node in ("", *venue.nodes)]
    return list(filter(os.path.isdir, directories))


def choose_reserve(venue: Venue, data_dir: Path, backup: Path) -> int:
    """Return the bytes to leave free on a backup's disk, or 0 if the venue is known not to use that disk."""
    used = list_log_dirs(venue, data_dir)
    if used and not any(_shares_space(backup, directory) for directory in used):
        return 0
    return venue.limits.select(StreamLimits).log_free_bytes


def _shares_space(first: Path, second: Path) -> bool:
    # The volumes of Btrfs, ZFS and APFS are different devices, but report the free space of their pool.
    free, other_free = (shutil.disk_usage(directory).free for directory in (first, second))
    return first.stat().st_dev == second.stat().st_dev or abs(free - other_free) <= free * _POOL_TOLERANCE

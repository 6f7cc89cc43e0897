"""The files of a backup, and the manifest that lists them (docs/reference/formats.md)."""

import errno
import hashlib
import re
from collections.abc import Collection, Container, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from exchange.copying.local_backup import hash_file
from exchange.hosting.engine import SAVED_LOGS
from exchange.hosting.local_storage import SEQUENCERS
from exchange.runtime.files import find_in_tree, find_paths, is_directory, is_regular_file, path_exists
from exchange.runtime.reasons import reason_of, system_reason_of
from exchange.runtime.times import UtcNs
from exchange.streams.api import Progress, ignore_progress
from ordinal.errors import CheckFailedError, UsageError
from ordinal.supervisor.data_directory import BACKUP_MARKER, is_backup

MANIFEST_FILE = "manifest.json"
CHECK_FILE = "manifest.check"
"""The file with the checksum of the manifest.

The checksum is not a key of the manifest, because earlier releases reject unknown keys.
"""
AUDIT_FILE = "audit.json"
CONFIG_DIR = "config"
"""The subdirectory of a backup that holds the config and the credentials file."""
OTHER_BACKUP = "use another backup"
_LOG_FILE = re.compile(
    rf"({SEQUENCERS}/[^/]+/)?log/(segment-[^/]*\.(log|archive|index|lost-\d+-\d+)|venue-id|catalog)"
    rf"|{SAVED_LOGS}/[^./][^/]*\.messages"
)
_LOG_DIRS = ("log", SAVED_LOGS, SEQUENCERS, f"{SEQUENCERS}/*", f"{SEQUENCERS}/*/log")
_LAST_TIME = re.compile(rb'"last_time": *(\d+),')
_HEAD_BYTES = 4096


class Manifest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Describes a verified backup. Paths are relative to its directory.

    - `last_time` is the sequencing time of the last record.
    - `partitions` gives the directory with each partition's log: that of its sequencer, or of a cluster's saved logs.
    - `has_all_history` is False if old records were removed or lost. An audit must then start at the checkpoints.
    - `files` gives the SHA-256 of every other file.
    """

    venue: str
    config: str
    last_time: UtcNs
    partitions: dict[str, str]
    has_all_history: bool
    files: dict[str, str]


def compute_check(manifest: Manifest) -> bytes:
    """Return the contents of CHECK_FILE: a checksum of the whole manifest, except the entry for CHECK_FILE itself."""
    files = {name: checksum for name, checksum in manifest.files.items() if name != CHECK_FILE}
    content = msgspec.json.encode(msgspec.structs.replace(manifest, files=files), order="sorted")
    return f"{hashlib.sha256(content).hexdigest()}\n".encode()


def is_log_file(name: str) -> bool:
    """Return whether a reader of a backup's log would open the file with this relative path."""
    return _LOG_FILE.fullmatch(name) is not None


def list_files(backup: Path) -> list[str]:
    """Return the relative paths of all files in a backup except the manifest. Raises OSError."""
    names = (str(path.relative_to(backup)) for path in find_in_tree(backup, "*") if is_regular_file(path))
    return sorted(name for name in names if name != MANIFEST_FILE)


def check_regular_files(backup: Path, names: Iterable[str]) -> None:
    """Raise CheckFailedError if a named file or a log file is not regular. A FIFO would block. Raises OSError too."""
    entries = (str(path.relative_to(backup)) for path in find_in_tree(backup, "*"))
    for name in sorted({*names, *filter(is_log_file, entries)}):
        if not is_regular_file(backup / name) and path_exists(backup / name):
            raise CheckFailedError(f"{backup / name}: not a regular file; remove it")


def hash_files(backup: Path, progress: Progress = ignore_progress, omitted: Container[str] = ()) -> dict[str, str]:
    """Return the SHA-256 of each file of a backup except the manifest, by relative path. Raises OSError."""
    names = [name for name in list_files(backup) if name not in omitted]
    checksums = {}
    for name in names:
        checksums[name] = hash_file(backup / name)
        progress("checksums", len(checksums), len(names))
    return checksums


def read_times(backup: Path) -> tuple[UtcNs, UtcNs] | None:
    """Return the times of a backup's last record and of its completion, or None if the directory is not a backup.

    Without a readable manifest, both are the time at which the backup was begun. Only the start of the manifest is
    read, because its list of files is long.
    """
    path = backup / MANIFEST_FILE
    with suppress(OSError):
        if is_regular_file(path):
            with path.open("rb") as file:
                if match := _LAST_TIME.search(file.read(_HEAD_BYTES)):
                    return int(match[1]), path.stat().st_mtime_ns
    with suppress(OSError):
        began = (backup / BACKUP_MARKER).stat().st_mtime_ns
        return began, began
    return None


def load_manifest(backup: Path) -> Manifest:
    """Load and check a backup's manifest. It must list every log file in the backup, but other files are ignored.

    Raises UsageError if the directory is not a backup, and CheckFailedError for any other problem.
    """
    path = backup / MANIFEST_FILE
    try:
        if not is_regular_file(path):
            if is_backup(backup):
                problem = f"the backup is incomplete, because it has no {MANIFEST_FILE}"
                raise CheckFailedError(f"{backup}: {problem}; {OTHER_BACKUP}")
            raise UsageError(f"{backup}: not a backup; allowed: a directory that ordinal backup has written")
        manifest = msgspec.json.decode(path.read_bytes(), type=Manifest)
        if manifest.files.get(CHECK_FILE) not in (None, hashlib.sha256(compute_check(manifest)).hexdigest()):
            raise CheckFailedError(f"{path}: damaged (it does not match its own checksum); {OTHER_BACKUP}")
        check_regular_files(backup, [manifest.config, *manifest.files])
        unlisted = [name for name in list_files(backup) if name not in manifest.files and is_log_file(name)]
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise CheckFailedError(f"{path}: damaged ({reason_of(error)}); {OTHER_BACKUP}") from error
    except OSError as error:
        raise CheckFailedError(f"{error.filename or backup}: {system_reason_of(error)}") from error
    problems = [f"{backup / name}: not in the manifest; remove it" for name in unlisted]
    outside = (name for name in manifest.files if name.startswith("/") or ".." in name.split("/"))
    problems += (f"{path}: files: {name} is outside the backup; {OTHER_BACKUP}" for name in outside)
    # Refuse symlinks to directories. The files behind them would get no checksums, so a restore would omit them.
    log_dirs = (entry for pattern in _LOG_DIRS for entry in find_paths(backup, pattern))
    links = (entry for entry in log_dirs if entry.is_symlink() and is_directory(entry))
    problems += (f"{link}: is a link to a directory; {OTHER_BACKUP}" for link in links)
    if problems:
        raise CheckFailedError(problems)
    return manifest


def find_damaged_files(
    backup: Path, checksums: Mapping[str, str], names: Collection[str], progress: Progress
) -> dict[str, str]:
    """Return what is wrong with each of the named files that is damaged or missing. Raises any other OSError."""
    problems = {}
    for count, name in enumerate(sorted(names), 1):
        try:
            if hash_file(backup / name) != checksums[name]:
                problems[name] = f"{backup / name}: does not match its checksum"
        except FileNotFoundError:
            problems[name] = f"{backup / name}: missing"
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            problems[name] = f"{backup / name}: {system_reason_of(error)}"
        progress("checking files", count, len(names))
    return problems

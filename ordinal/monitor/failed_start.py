"""Saves the error of a failed start, so that `ordinal status` can show it (decision 283).

The error is normally written to the run directory. But the start may have failed because the data directory is missing,
full or read-only. The error is then written to a *spare file* on another file system.
"""

import fcntl
import hashlib
import os
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from exchange.hosting import pending_commands
from exchange.hosting.local_storage import read_stored_id
from exchange.record_text import printable
from exchange.runtime.files import path_exists, write_private_file
from exchange.runtime.reasons import kind_and_reason
from exchange.runtime.times import UtcNs
from ordinal.config.deployment import deployment_path
from ordinal.config.location import read_venue_key
from ordinal.config.process_plan import default_data_dir, node_lock_path, run_dir
from ordinal.errors import CommandError

_NAME = "failed-start"
_MAX_LINES = 100
_MAX_LINE_LENGTH = 2_000
_MAX_BYTES = 1 << 20


class FailedStart(msgspec.Struct, frozen=True):
    """The error that ended the last start. `node` is the cluster node that was being started, if any."""

    time: UtcNs
    node: str | None
    error: tuple[str, ...]
    """The lines that the start has printed."""


@contextmanager
def record_failed_start(config: Path, data: Path | None, node: str | None = None) -> Iterator[None]:
    """Save the error if the enclosed start fails, and delete any saved error if it succeeds.

    `config`, `data` and `node` are the arguments of the start command.
    """
    try:
        yield
    except Exception as error:
        lines = error.lines if isinstance(error, CommandError) else (kind_and_reason(error),)
        kept = tuple(printable(line)[:_MAX_LINE_LENGTH] for line in lines[:_MAX_LINES])
        with suppress(OSError, CommandError):  # the start's own error matters more
            if data is not None or path_exists(config):  # otherwise nothing says which venue was meant
                _save(config, _locate_data_dir(config, data, node), FailedStart(time.time_ns(), node, kept))
        raise
    with suppress(CommandError):
        forget_failed_start(_locate_data_dir(config, data, node))


def forget_failed_start(data_dir: Path) -> None:
    """Remove the error of an earlier start, because a later one has succeeded."""
    for path in (run_dir(data_dir) / _NAME, _locate_spare(data_dir, os.geteuid())):
        with suppress(OSError):
            path.unlink()


def list_failed_starts(config: Path, data: Path | None) -> list[FailedStart]:
    """Return the failed start in a venue's data directory, and those in its nodes' subdirectories. Never raises."""
    try:
        data_dir = data or default_data_dir(config)
    except CommandError:  # the start failed with this error too, and so could not save it
        return []
    users = {os.geteuid(), *_list_owners([config, data_dir, *data_dir.absolute().parents])}
    found = [_load(data_dir, users)]
    with suppress(OSError):
        below = {directory.name: _load(directory, users) for directory in sorted(data_dir.iterdir())}
        found += (failure for name, failure in below.items() if failure is not None and failure.node == name)
    return [failure for failure in found if failure is not None]


def _locate_data_dir(config: Path, data: Path | None, node: str | None) -> Path:
    if data is not None:
        return data
    default = default_data_dir(config)
    return default / node if node is not None and os.path.isdir(default / node) else default


def _locate_spare(data_dir: Path, user: int) -> Path:
    """Return the path of a user's spare file. It is per user, so a start by the wrong user blocks nobody else."""
    digest = hashlib.sha256(os.fsencode(os.path.realpath(data_dir))).hexdigest()[:16]
    return pending_commands.SPARE_DIRECTORY / f"ordinal-{digest}-{_NAME}-{user}"


def _save(config: Path, data_dir: Path, failure: FailedStart) -> None:
    """Save a start's error. Raises OSError.

    Nothing is saved if the venue is running, because the failed start was then only an accidental second one.
    """
    if _is_in_use(data_dir):
        return
    text = msgspec.json.encode(failure).decode()
    with suppress(OSError):
        # Nothing is created here, because a directory without `run` may be the mount point of a missing disk.
        is_own = run_dir(data_dir).lstat().st_uid == os.geteuid()
        # Do not write to a data directory that belongs to another venue than the config.
        if is_own and read_stored_id(data_dir) in ("", read_venue_key(config, "id")):
            write_private_file(run_dir(data_dir) / _NAME, text)
            return
    write_private_file(_locate_spare(data_dir, os.geteuid()), text)


def _is_in_use(data_dir: Path) -> bool:
    try:
        with node_lock_path(data_dir).open("rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def _list_owners(paths: Iterable[Path]) -> Iterator[int]:
    """Yield the owners of `paths`. Their spare files are trusted, as they could also replace the config or data."""
    for path in paths:
        with suppress(OSError):
            yield path.stat().st_uid


def _load(data_dir: Path, users: set[int]) -> FailedStart | None:
    """Return the latest error that one of these users has stored for a directory."""
    last_start = 0
    with suppress(OSError):
        last_start = deployment_path(data_dir).stat().st_mtime_ns
    # A successful start cannot remove another user's spare file. So ignore any spare file that is older than the
    # deployment file, which each start writes.
    spares = (_read(_locate_spare(data_dir, user), user) for user in users)
    found = [it for it in spares if it is not None and it.time >= last_start]
    found += filter(None, [_read(run_dir(data_dir) / _NAME)])
    return max(found, key=lambda failure: failure.time, default=None)


def _read(path: Path, owner: int | None = None) -> FailedStart | None:
    """Read a saved error. Return None if the file is missing or invalid, or may be forged: not owned by `owner`."""
    with (
        suppress(OSError, ValueError),
        os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file,
    ):
        if owner in (None, os.fstat(file.fileno()).st_uid):
            return msgspec.json.decode(file.read(_MAX_BYTES) or b"", type=FailedStart)
    return None

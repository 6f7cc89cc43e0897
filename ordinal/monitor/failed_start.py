"""Keeps the error of a start that has failed, so that `ordinal status` can show it (decision 283).

The error goes to the run directory, if that exists and takes it. The start may have failed because the data directory
is missing, full or read-only, so a spare file on another file system takes it otherwise.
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
from exchange.runtime.files import write_private_file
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
    """The error with which the last start has ended. `node` is None unless it was that of a cluster's node."""

    time: UtcNs
    node: str | None
    error: tuple[str, ...]
    """The lines that the start has printed."""


@contextmanager
def record_failed_start(config: Path, data: Path | None, node: str | None = None) -> Iterator[None]:
    """Keep any error that ends a start, or forget an earlier one if there is none. The parameters are the start's."""
    try:
        yield
    except Exception as error:
        lines = error.lines if isinstance(error, CommandError) else (kind_and_reason(error),)
        kept = tuple(printable(line)[:_MAX_LINE_LENGTH] for line in lines[:_MAX_LINES])
        with suppress(OSError, CommandError):  # the start's own error matters more
            if data is not None or config.exists():  # otherwise nothing says which venue was meant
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
    except CommandError:  # the start has had the same error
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
    return default / node if node is not None and os.path.isdir(default / node) else default  # noqa: PTH112


def _locate_spare(data_dir: Path, user: int) -> Path:
    """Return a user's spare file. Each has its own, so that a start as the wrong user blocks nothing."""
    digest = hashlib.sha256(os.fsencode(os.path.realpath(data_dir))).hexdigest()[:16]
    return pending_commands.SPARE_DIRECTORY / f"ordinal-{digest}-{_NAME}-{user}"


def _save(config: Path, data_dir: Path, failure: FailedStart) -> None:
    """Store an error, unless the venue runs, so that this was only a second start by mistake. Raises OSError."""
    if _is_in_use(data_dir):
        return
    text = msgspec.json.encode(failure).decode()
    with suppress(OSError):
        # Nothing is created here, because a directory without `run` may be the mount point of a missing disk.
        is_own = run_dir(data_dir).lstat().st_uid == os.geteuid()
        # Another venue's config must change nothing in the directory.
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
    """Yield the users who could also change the venue's config or replace its data, and so are trusted."""
    for path in paths:
        with suppress(OSError):
            yield path.stat().st_uid


def _load(data_dir: Path, users: set[int]) -> FailedStart | None:
    """Return the latest error that one of these users has stored for a directory."""
    last_start = 0
    with suppress(OSError):
        last_start = deployment_path(data_dir).stat().st_mtime_ns
    # A start cannot remove another user's spare file. If it has written to the run directory since, that file is old.
    spares = (_read(_locate_spare(data_dir, user), user) for user in users)
    found = [it for it in spares if it is not None and it.time >= last_start]
    found += filter(None, [_read(run_dir(data_dir) / _NAME)])
    return max(found, key=lambda failure: failure.time, default=None)


def _read(path: Path, owner: int | None = None) -> FailedStart | None:
    """Return None if a file is missing or invalid, or has another owner, as a forged spare file has."""
    with (
        suppress(OSError, ValueError),
        os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file,
    ):
        if owner in (None, os.fstat(file.fileno()).st_uid):
            return msgspec.json.decode(file.read(_MAX_BYTES) or b"", type=FailedStart)
    return None

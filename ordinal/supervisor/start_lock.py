"""The lock that a supervisor holds until its start-up checks have passed. The node's later services wait for it.

The lock is an flock, which cannot outlive the supervisor. So a process that is restarted later, or that is started
without a supervisor, does not wait.
"""

import asyncio
import fcntl
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import BinaryIO

from ordinal.supervisor.slow_start import waiting_for

_NAME = "start.lock"
_POLL_S = 0.01


async def take_start_lock(run_dir: Path) -> BinaryIO:
    """Wait for the lock and take it. Close the returned file to release the lock."""
    path = run_dir / _NAME
    path.touch(0o600)
    with ExitStack() as stack, waiting_for(f"the lock {path}", lambda: "another process holds it"):
        file = stack.enter_context(path.open("wb"))
        while not _try_lock(file, fcntl.LOCK_EX):  # noqa: ASYNC110 - a blocking flock could not be cancelled
            await asyncio.sleep(_POLL_S)
        stack.pop_all()
    return file


async def wait_for_start_lock(run_dir: Path) -> None:
    """Wait until no supervisor holds the lock."""
    while _is_locked(run_dir):  # noqa: ASYNC110 - a blocking flock could not be cancelled
        await asyncio.sleep(_POLL_S)


def explain_start_lock(run_dir: Path) -> str:
    """Return a text that says that the lock is held, or "" if it is free."""
    return f"another process holds the lock {run_dir / _NAME}" if _is_locked(run_dir) else ""


def _is_locked(run_dir: Path) -> bool:
    with suppress(OSError), (run_dir / _NAME).open("rb") as file:
        return not _try_lock(file, fcntl.LOCK_SH)
    return False


def _try_lock(file: BinaryIO, mode: int) -> bool:
    try:
        fcntl.flock(file, mode | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True

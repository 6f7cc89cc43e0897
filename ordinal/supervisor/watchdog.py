"""Detection of hung child processes. The rules are explained in docs/venue/running.md, "Hung processes".

Log positions are not checked. When the sequencer hangs, none advances, and restarting the processes that wait for it
would only delay recovery.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path

from ordinal.exchange.operating_system import read_activity
from ordinal.exchange.telemetry.status_socket import read_progress_mark, read_status
from ordinal.runtime.tasks import start_awaited

_CHECKS = 5
"""Checks per timeout. Each status request costs the process a millisecond or more."""


async def wait_until_hung(pid: int, status_path: Path, timeout_s: float, is_starting: Callable[[], bool]) -> None:
    """Return when a process has been unresponsive for `timeout_s` seconds.

    Counts consecutive failed checks rather than elapsed time, so a pause of the supervisor or of the machine costs at
    most one check. A status request stays open across checks, so a slow reply also resets the count.
    """
    failed_checks, previous_cpu_s = 0, 0.0
    previous_mark = read_progress_mark(status_path)
    request = start_awaited(_request_fails(status_path))
    try:
        while failed_checks < _CHECKS:
            if request.done():
                request = start_awaited(_request_fails(status_path))
            await asyncio.sleep(timeout_s / _CHECKS)
            unanswered = not request.done() or request.result()
            suspended, cpu_s, _ = read_activity(pid)
            idle = cpu_s == previous_cpu_s
            restoring = is_starting() and not idle  # restoring a snapshot blocks the event loop
            mark = read_progress_mark(status_path)
            failed = (suspended and idle) or (unanswered and not restoring and mark == previous_mark)
            failed_checks = failed_checks + 1 if failed else 0
            previous_cpu_s, previous_mark = cpu_s, mark
    finally:
        request.cancel()


async def _request_fails(status_path: Path) -> bool:
    try:
        await read_status(status_path, timeout_s=None)
    except (FileNotFoundError, ConnectionRefusedError):
        return False  # a sequencer does not listen while it repairs its log or waits for committers
    except OSError:
        return True  # the listen backlog is full
    return False

"""Detection of hung child processes. The rules are explained in docs/reference/processes.md, "Hung processes".

The watchdog deliberately ignores log positions. When the sequencer hangs, no process's position advances. Restarting
the processes that wait for the sequencer would only delay recovery.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path

from exchange.runtime.operating_system import read_activity
from exchange.runtime.tasks import start_awaited
from exchange.telemetry.status_socket import fetch_record, read_progress_mark, read_status

_CHECKS = 5
"""The number of checks per timeout. It is low, because each status request costs the process a millisecond or more."""
_IDLE_CPU_SHARE = 0.01
"""The share of a core below which a process counts as idle.

It is not 0, because a process's threads use a little CPU time even if its event loop is deadlocked.
"""
DECODER_FACTOR = 10
"""The CPU limit of a process with decoders, as a multiple of the timeout.

A single record, such as an uncross, can take long, and the process cannot answer in the middle of it.
"""
FORGET_CHECKS = 1_200
"""The number of successful checks in a row after which a doubled CPU limit is reset. By default they take an hour."""


class Watchdog:
    """Decides whether a process is hung, across its restarts. Sans-I/O.

    Call `start` for each run of the process, and `detect_hang` every `interval_s`.

    A process that makes no progress is hung once it has been idle for `timeout_s`, or has used up its CPU limit. The
    CPU limit doubles each time that it is reached. The restarted process will face the same work, which may be long but
    finite.

    Idle time is measured in checks, not by the clock. So if the supervisor or the whole machine pauses, the pause
    counts as at most one check.
    """

    def __init__(self, timeout_s: float, has_decoders: bool) -> None:
        self.interval_s = timeout_s / _CHECKS
        self._timeout_s = timeout_s
        self._first_limit_s = self._limit_s = timeout_s * (DECODER_FACTOR if has_decoders else 1)
        self.start()

    def start(self) -> None:
        """Begin to watch a new run."""
        self._cpu_s = self._progress_cpu_s = 0.0
        self._idle_checks = self._good_checks = 0

    def is_working(self, cpu_s: float) -> bool:
        """Return whether the process has done any work since the last check. `cpu_s` is its total CPU time."""
        return cpu_s - self._cpu_s >= _IDLE_CPU_SHARE * self.interval_s

    def detect_hang(self, has_progressed: bool, cpu_s: float) -> str | None:
        """Count a check, and return why the process is hung, if it is. `cpu_s` is the CPU time of this run so far."""
        is_idle, self._cpu_s = not self.is_working(cpu_s), cpu_s
        if has_progressed:
            self._idle_checks, self._progress_cpu_s = 0, cpu_s
            self._good_checks += 1
            if self._good_checks >= FORGET_CHECKS:
                self._limit_s = self._first_limit_s
            return None
        self._good_checks = 0
        self._idle_checks += is_idle
        if self._idle_checks >= _CHECKS:
            return f"unresponsive for {self._timeout_s} s (hang_timeout_s)"
        if cpu_s - self._progress_cpu_s < self._limit_s:
            return None
        used_s, self._limit_s = self._limit_s, 2 * self._limit_s
        return f"unresponsive for {used_s:g} s of CPU time; the next attempt gets {self._limit_s:g} s"


async def wait_until_hung(pid: int, status_path: Path, watchdog: Watchdog, is_starting: Callable[[], bool]) -> str:
    """Wait until a process is hung, and return the reason.

    A status request stays open across checks, so even a slow reply counts as progress.
    """
    watchdog.start()
    previous_mark = read_progress_mark(status_path)
    request = start_awaited(_request_status(status_path))
    try:
        while True:
            await asyncio.sleep(watchdog.interval_s)
            is_suspended, cpu_s, _ = read_activity(pid)
            mark = read_progress_mark(status_path)
            has_answered = request.done() and request.result()
            # A closed socket is no sign of a hang. A sequencer does not listen while it repairs its log or waits for
            # committers.
            if has_answered is None:
                has_answered = not is_suspended
            has_progressed = has_answered or mark != previous_mark
            if not has_progressed and is_starting() and watchdog.is_working(cpu_s):
                # A starting process may be restoring a snapshot. That blocks its event loop, but always ends, so it
                # counts as progress. Being inside a replayed record does not count, because a record may never end.
                has_progressed = await fetch_record(status_path) is None
            if reason := watchdog.detect_hang(has_progressed, cpu_s):
                return reason
            previous_mark = mark
            if request.done():
                request = start_awaited(_request_status(status_path))
    finally:
        request.cancel()


async def _request_status(status_path: Path) -> bool | None:
    """Return whether the process has answered, or None if it does not listen."""
    try:
        await read_status(status_path, timeout_s=None)
    except FileNotFoundError, ConnectionRefusedError:
        return None
    except OSError:
        return False  # the listen backlog is full
    return True

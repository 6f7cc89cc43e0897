"""Detection of hung child processes. The rules are explained in docs/reference/processes.md, "Hung processes".

Log positions are not checked. When the sequencer hangs, none advances, and restarting the processes that wait for it
would only delay recovery.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path

from exchange.runtime.operating_system import read_activity
from exchange.runtime.tasks import start_awaited
from exchange.telemetry.status_socket import fetch_record, read_progress_mark, read_status

_CHECKS = 5
"""Checks per timeout. Each status request costs the process a millisecond or more."""
_IDLE_CPU_SHARE = 0.01
"""A process that uses less of a core does no work. Its threads use a little even if its event loop is deadlocked."""
DECODER_FACTOR = 10
"""How many times the timeout a process with decoders may compute. One record, such as an uncross, cannot be split."""
FORGET_CHECKS = 1_200
"""After this many answers in a row, an hour by default, the work that has raised the CPU limit is taken to be done."""


class Watchdog:
    """Judges the successive runs of one process. Sans-I/O: call `start` for each, and `check` every `interval_s`.

    A process without progress is hung once it has been idle for `timeout_s`, or has used up its limit of CPU time.
    That limit doubles with each such verdict, because the next run meets the same work, which may be finite.

    Idle time is counted in checks, so a pause of the supervisor or of the machine costs at most one.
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
        """Return whether a process that has used `cpu_s` in all has done any work since the last check."""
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
    """Return the reason once a process is hung. A status request stays open across checks, so a slow reply counts."""
    watchdog.start()
    previous_mark = read_progress_mark(status_path)
    request = start_awaited(_request_status(status_path))
    try:
        while True:
            await asyncio.sleep(watchdog.interval_s)
            is_suspended, cpu_s, _ = read_activity(pid)
            mark = read_progress_mark(status_path)
            has_answered = request.done() and request.result()
            if has_answered is None:  # a sequencer does not listen while it repairs its log or waits for committers
                has_answered = not is_suspended
            has_progressed = has_answered or mark != previous_mark
            if not has_progressed and is_starting() and watchdog.is_working(cpu_s):
                # Restoring a snapshot blocks the event loop, and always ends. A record of the replay may not.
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
    except (FileNotFoundError, ConnectionRefusedError):
        return None
    except OSError:
        return False  # the listen backlog is full
    return True

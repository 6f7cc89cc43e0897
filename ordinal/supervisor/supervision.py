"""Supervises one process: starts it, watches it, restarts it after a crash and stops it on request."""

import asyncio
import time
from contextlib import suppress
from pathlib import Path

import msgspec

from exchange.hosting.process_config import CLOCK, DECODER_SERVICE, Role
from exchange.hosting.service import EXIT_NO_RESTART, EXIT_RESTART
from exchange.runtime.operating_system import is_waiting_for_disk, read_activity
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import log_failure, spawn, start_awaited, wait_for_first
from exchange.telemetry.log import logger
from exchange.telemetry.status import ChildStatus, ProcessState, ProcessStatus, RecordInProgress, ServiceFailure
from exchange.telemetry.status_socket import fetch_record, read_status
from ordinal.supervisor.child_process import ChildProcess, describe_exit
from ordinal.supervisor.restarts import RestartPolicy
from ordinal.supervisor.slow_start import explain_unready
from ordinal.supervisor.watchdog import Watchdog, wait_until_hung

_READY_POLL_S = 0.02


class _CommonServiceStatus(ProcessStatus):
    reason: str = ""


class _CommonStatus(ProcessStatus):
    services: dict[str, _CommonServiceStatus] = {}
    failures: dict[str, ServiceFailure] = {}


class SupervisedProcess:
    """Keeps one process running. A process that hangs is killed and restarted.

    `failed` is set when the process keeps crashing or cannot be restarted, and is cleared once it is ready again.
    `reason` is the last error logged before the most recent crash, or "" if there was none.
    """

    def __init__(
        self,
        name: str,
        command: list[str],
        status_path: Path,
        reason_path: Path,
        policy: RestartPolicy,
        hang_timeout_s: float,
        roles: tuple[str, ...] = (),
    ) -> None:
        self.name = name
        self._roles = roles
        self._outcomes: dict[str, str] = {}
        """The outcome of each service's start: "" once it has been ready, or else the reason for its failure."""
        self.state = ProcessState.WAITING
        self.deaths = 0
        self.last_death: str | None = None
        self.reason = ""
        self.failed = asyncio.Event()
        self.has_died = asyncio.Event()
        self._command = command
        self._status_path = status_path
        self._reason_path = reason_path
        self._policy = policy
        has_decoders = any(role.service == DECODER_SERVICE and role.kind != CLOCK for role in map(Role.parse, roles))
        self._watchdog = Watchdog(hang_timeout_s, has_decoders)
        self._child: ChildProcess | None = None
        self._answer: _CommonStatus | None = None
        """The process's answer to the latest poll during its start, if it gave one."""
        self._record: RecordInProgress | None = None
        """The long-running record that kept the process from answering the latest poll, if any."""
        self._is_starting = False
        self._stop = asyncio.Event()
        self._log = logger(child=name)

    @property
    def status(self) -> ChildStatus:
        """The name, pid (None while not running), state, crash count and last exit status."""
        pid = self._child.pid if self._child is not None else None
        return ChildStatus(
            name=self.name,
            pid=pid,
            state=self.state,
            deaths=self.deaths,
            last_death=self.last_death,
            roles=self._roles,
            last_error=self.reason,
        )

    @property
    def waits_for_log_disk(self) -> bool:
        """Whether the process keeps a log, and is blocked on a disk at this instant."""
        keeps_log = "sequencer" in self._roles or "committer" in self._roles
        return keeps_log and self._child is not None and is_waiting_for_disk(self._child.pid)

    async def wait_for_service(self, service: str) -> str:
        """Wait until a service has been ready and return "", or until it has failed and return why."""
        while service not in self._outcomes:
            if self.failed.is_set():
                return self.reason or str(self.last_death)
            await asyncio.sleep(_READY_POLL_S / 4)
        return self._outcomes[service]

    def explain_wait(self, service: str) -> str:
        """Return why a service has not been ready yet."""
        if self._child is None:
            return f"the process has ended ({self.last_death}) and will be restarted: {self.reason or 'see the log'}"
        if read_activity(self._child.pid).is_suspended:
            return f"the process, pid {self._child.pid}, is suspended"
        if self._record is not None:
            return f"the process {self._record.explain()}"
        if self._answer is None:
            return f"the process, pid {self._child.pid}, does not answer on {self._status_path}"
        if failure := self._answer.failures.get(service):
            return f"it has failed and will be restarted: {failure.reason}"
        return explain_unready(self._answer.services.get(service))

    async def keep_running(self) -> None:
        """Start the process and restart it whenever it exits, until it is stopped or its log is unusable."""
        self._remove_reason()
        while not self._stop.is_set():
            started = time.monotonic()
            code = await self._run_once()
            if self._stop.is_set():
                break
            if code == EXIT_RESTART:
                continue
            self.deaths += 1
            self.has_died.set()
            self.last_death = describe_exit(code)
            self.reason = self._read_reason()
            if code == EXIT_NO_RESTART:
                self._fail(restart_in_s=None)
                return
            delay = self._policy.delay_after_crash(started, time.monotonic())
            if self._policy.has_failed or self.failed.is_set():
                self._fail(restart_in_s=delay)
            else:
                self.state = ProcessState.RESTARTING
                self._log.warning("process died", how=self.last_death, restart_in_s=delay)
            # In a thread, so that the supervisor still answers for the other processes if the disk has stalled.
            await asyncio.to_thread(self._remove_reason)
            await wait_for_first(self._stop.wait(), self._wait_for_restart(delay))
        self.state = ProcessState.STOPPED

    async def _wait_for_restart(self, delay_s: float) -> None:
        """Wait for `delay_s`. If the operator runs a substitute with `ordinal process`, also wait for it to exit."""
        await asyncio.sleep(delay_s)
        while self.failed.is_set() and await pid_of(self._status_path):  # noqa: ASYNC110 - no event tells of its end
            await asyncio.sleep(delay_s)

    def _remove_reason(self) -> None:
        with suppress(OSError):
            self._reason_path.unlink()

    def _read_reason(self) -> str:
        """Return the error that the process wrote to its reason file, or "" if that file is missing or unreadable."""
        with suppress(OSError):
            return self._reason_path.read_text(errors="replace")
        return ""

    async def stop(self, grace_s: float, force: asyncio.Event) -> None:
        """Send SIGTERM and wait for the exit. Kill the process after `grace_s`, or as soon as `force` is set."""
        self._stop.set()
        child = self._child
        if child is None:
            return
        self.state = ProcessState.STOPPING
        child.terminate()
        exiting = start_awaited(child.exited())
        await wait_for_first(asyncio.shield(exiting), force.wait(), asyncio.sleep(grace_s))
        if not exiting.done():
            self._log.warning("process killed", reason="it did not stop in time")
            child.kill()
        self._log.info("process stopped", how=describe_exit(await exiting))

    async def stop_gateway(self, grace_s: float, force: asyncio.Event) -> None:
        """Stop only the gateway, before `stop`. Wait for it at most `grace_s`, or until `force` is set."""
        self._stop.set()
        if self._child is not None:
            self._child.stop_gateway()
            try:
                await wait_for_first(self._wait_until_gateway_ends(), force.wait(), asyncio.sleep(grace_s))
            except Exception as error:  # the processes must still be stopped
                log_failure(error)

    async def _wait_until_gateway_ends(self) -> None:
        while (status := await _fetch_common_status(self._status_path)) and "gateway" in status.services:  # noqa: ASYNC110
            await asyncio.sleep(_READY_POLL_S)

    async def _run_once(self) -> int:
        self._is_starting = True
        if not self.failed.is_set():
            self.state = ProcessState.STARTING
        try:
            child = ChildProcess(self._command)
        except OSError as error:
            self._log.error("process not started", reason=reason_of(error))
            return 1
        self._child, self._answer, self._record = child, None, None
        self._log.info("process started", pid=child.pid)
        watchers = spawn(self._announce_ready(child)), spawn(self._kill_when_hung(child))
        try:
            return await child.exited()
        finally:
            for watcher in watchers:
                watcher.cancel()
            self._child = None

    async def _kill_when_hung(self, child: ChildProcess) -> None:
        reason = await wait_until_hung(child.pid, self._status_path, self._watchdog, lambda: self._is_starting)
        record = await fetch_record(self._status_path)
        if not self._stop.is_set():
            child.kill()
            self._log.error("process killed", reason=reason, record=None if record is None else str(record))

    async def _announce_ready(self, child: ChildProcess) -> None:
        while True:
            status = await _fetch_common_status(self._status_path)
            self._answer = status
            self._record = await fetch_record(self._status_path) if status is None else None
            if status is not None and status.pid == child.pid:
                self._outcomes |= {name: "" for name, service in status.services.items() if service.ready}
                self._outcomes |= {
                    name: it.reason or "see the log" for name, it in status.failures.items() if it.is_final
                }
                if status.ready:
                    break
            await asyncio.sleep(_READY_POLL_S)
        self._is_starting = False
        if not self._stop.is_set():
            self.state = ProcessState.RUNNING
            self.failed.clear()
            self._log.info("process ready", pid=child.pid)

    def _fail(self, restart_in_s: float | None) -> None:
        self.state = ProcessState.FAILED
        self.failed.set()
        self._log.error(
            "process failed", how=self.last_death, reason=self.reason, deaths=self.deaths, restart_in_s=restart_in_s
        )


async def pid_of(status_path: Path) -> int | None:
    """Return the pid of the process that serves a status socket, or None if there is no response."""
    status = await _fetch_common_status(status_path)
    return None if status is None else status.pid


async def disconnect_reason(status_path: Path) -> str:
    """Return why a process is not connected to its stream engine, or "" if it is, or does not respond."""
    status = await _fetch_common_status(status_path)
    return "" if status is None else next((link.reason for link in status.sequencers.values() if link.reason), "")


async def _fetch_common_status(status_path: Path) -> _CommonStatus | None:
    """Decode only the common fields, because a restarted child may run a newer release than its supervisor."""
    try:
        return msgspec.json.decode(await read_status(status_path), type=_CommonStatus)
    except OSError, ValueError:
        return None

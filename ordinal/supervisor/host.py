"""A venue process, which runs a list of roles: `python -m ordinal.supervisor.host CONFIG.json` (decision 126)."""

import asyncio
import gc
import importlib
import sys
import time
from collections.abc import Collection, Mapping
from contextlib import closing, suppress
from pathlib import Path

import uvloop

from exchange.hosting.process_config import (
    AUDITOR,
    DECODER_SERVICE,
    INDEXER,
    ProcessConfig,
    SupervisionLimits,
    load_process_config,
)
from exchange.hosting.releases import find_old_processes
from exchange.hosting.service import EXIT_RESTART, Body, Process, Service
from exchange.hosting.status_client import StatusClient
from exchange.hosting.termination import STOP_GATEWAY, exit_with_supervisor, handle_stop_signals
from exchange.records.trading.rules import LATEST_RULES
from exchange.runtime.files import find_paths
from exchange.runtime.operating_system import raise_descriptor_limit
from exchange.runtime.reasons import kind_and_reason, reason_of
from exchange.runtime.remedies import set_command_target
from exchange.runtime.tasks import spawn, watch_process
from exchange.telemetry.log import last_error, logger, set_up_server_logging
from exchange.telemetry.status import HostStatus, ServiceFailure
from exchange.telemetry.status_socket import locate_record_socket, serve_status
from ordinal.supervisor.crash_count import CrashCount
from ordinal.supervisor.process_memory import BurstDetector, disable_collection, keep_freed_memory, release_freed_memory
from ordinal.supervisor.restarts import RestartPolicy
from ordinal.supervisor.start_lock import wait_for_start_lock

log = logger()

_BODIES = {
    "committer": "exchange.hosting.run_committer",
    "sequencer": "exchange.hosting.run_sequencer",
    INDEXER: "exchange.hosting.run_indexer",
    DECODER_SERVICE: "exchange.hosting.run_decoders",
    "gateway": "gateway.run_gateway",
    "ledger": "ordinal.web.ledger_api.run_ledger",
    "monitor": "ordinal.web.run_monitor",
    AUDITOR: "ordinal.history.audit.run_auditor",
}
"""The module of each service, which has the function `run_SERVICE`. A process imports only those that it runs."""
_LOG_KEEPERS = ("committer", "sequencer", INDEXER)
"""The services that keep a log. If one fails, the process exits, because only a new one can tell what is durable."""
_PORT_OPENERS = ("gateway", "ledger", "monitor")
"""The services that serve members or staff."""
_CYCLE_MAKERS = ("ledger", "monitor", AUDITOR)
"""The services that create reference cycles, mostly in aiohttp. Their process needs garbage collection."""
_NEIGHBOUR_TIMEOUT_S = 0.25
"""How long a start waits for the status of the other processes. It is short, so a hung one cannot delay a restart."""


class Host:
    """Runs the services of a process, and stops them in the reverse order of their start.

    A service that fails is restarted with a backoff, while the others continue. The whole process exits instead if the
    service is its only one, if the service keeps a log, or if `restarts_services` is False.

    The services in `held` do not start until `release` is called for them.
    """

    def __init__(
        self,
        config: ProcessConfig,
        bodies: Mapping[str, Body],
        held: Collection[str] = (),
        restarts_services: bool = True,
        crashes: CrashCount | None = None,
    ) -> None:
        self._crashes = crashes
        self._restarts_services = restarts_services and len(config.services) > 1
        self._config = config
        self._bodies = bodies
        self._process = Process(config)
        self._services = {name: Service(self._process) for name in config.services}
        self._failures: dict[str, ServiceFailure] = {}
        self._status_errors: dict[str, str] = {}
        self._exit_code: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._released: dict[str, asyncio.Future[None]] = {name: asyncio.Future() for name in held}
        self._burst = BurstDetector()
        self.reason = ""
        """The error that has ended the process, or ""."""

    async def run(self) -> int:
        """Run until `stop` or until the process must exit, and return the exit code."""
        running = {name: spawn(self._keep_running(name)) for name in self._services}
        serving = spawn(self._serve_status())
        exit_code = await self._exit_code
        try:
            # After a failure, the other services may wait forever for the one that has failed, so limit the wait.
            # A requested stop needs no limit here: the sender of the signal kills a process that takes too long.
            grace_s = self._config.limits.select(SupervisionLimits).stop_grace_ms / 1000
            async with asyncio.timeout(grace_s if exit_code else None):
                last_code = await self._stop_services(running)
                exit_code = exit_code or last_code
        except TimeoutError:
            log.warning("services abandoned", reason="they did not stop within stop_grace_ms")
        serving.cancel()
        return exit_code

    def release(self, *names: str) -> None:
        """Let held services start."""
        for name in names:
            self._released[name].set_result(None)

    def stop(self) -> None:
        """Have `run` stop the services in order."""
        self._exit(0)

    def fail(self) -> None:
        """Have `run` stop the services and return 1. The reason is the last error in the log."""
        self._exit(1)

    def serve_records(self) -> None:
        """Open the socket that reports long-running records, if the process has decoders.

        This installs a signal handler, so call it only in a process that `main` runs.
        """
        if DECODER_SERVICE not in self._services:
            return
        from exchange.hosting.record_socket import RecordServer

        path = locate_record_socket(self._config.status_path)
        try:
            RecordServer(lambda: self._process.replicas).start(path)
        except OSError as error:
            log.warning("cannot report long records", path=str(path), reason=reason_of(error))

    def stop_gateway(self) -> None:
        """Stop the gateway, if there is one. The other services continue until `stop`."""
        if "gateway" in self._services:
            self._services["gateway"].request_stop()

    async def _stop_services(self, running: Mapping[str, asyncio.Task[int]]) -> int:
        """Stop the services, and return the first exit code other than 0, if any."""
        # Stop the gateway first. Under load, the other services take seconds to stop, and the gateway would accept
        # orders meanwhile.
        self.stop_gateway()
        exit_code = 0
        for name, task in reversed(list(running.items())):
            self._services[name].request_stop()
            if "sequencer" in running and running["sequencer"].done():
                # Without the sequencer, an orderly stop cannot succeed. Its timeouts would only delay the restart.
                task.cancel()
            await asyncio.wait((task,))
            if not task.cancelled():
                exit_code = exit_code or (1 if task.exception() else task.result())
        return exit_code

    def _exit(self, exit_code: int) -> None:
        if not self._exit_code.done():
            self._exit_code.set_result(exit_code)
            self.reason = last_error() if exit_code else ""

    async def _keep_running(self, name: str) -> int:
        """Run a service, and restart it after each failure.

        Returns the service's exit code if that is to be the process's exit code, and otherwise 0.
        """
        loop = asyncio.get_running_loop()
        policy = RestartPolicy(self._config.limits.select(SupervisionLimits).crashes_per_minute)
        if name in self._released:
            await asyncio.wait((self._released[name], self._exit_code), return_when=asyncio.FIRST_COMPLETED)
            if self._exit_code.done():
                return 0
        while True:
            started = loop.time()
            exit_code = await self._run_once(name)
            if self._services[name].stop_requested.done() and not self._exit_code.done():
                return exit_code  # after `stop_gateway`
            is_essential = name in _LOG_KEEPERS or not self._restarts_services
            if is_essential or exit_code in (0, EXIT_RESTART) or self._exit_code.done():
                self._exit(exit_code)
                return exit_code
            if self._crashes is not None:
                self._crashes.add_service_crash()
            delay_s = policy.delay_after_crash(started, loop.time())
            self._failures[name] = ServiceFailure(last_error(), is_final=policy.has_failed)
            self._services[name] = Service(self._process)
            self._process.has_status.set()
            log.warning("service failed", service=name, restart_in_s=delay_s)
            gc.collect()  # nothing else would free the failed service if collection is disabled
            await asyncio.wait((self._exit_code,), timeout=delay_s)
            if self._exit_code.done():
                return 0

    async def _run_once(self, name: str) -> int:
        service = self._services[name]
        try:
            return await self._bodies[name](self._config, service)
        except Exception:
            log.exception("service crashed", service=name)
            return 1
        finally:
            service.status = None

    async def _serve_status(self) -> None:
        """Open the status socket once a service has a status. A sequencer has none while it repairs its log."""
        await self._process.has_status.wait()
        try:
            server = await serve_status(self._config.status_path, self._config.name, self._answer_poll)
        except OSError as error:
            log.error("cannot serve the status", path=str(self._config.status_path), reason=reason_of(error))
            self._exit(1)
            return
        with closing(server):
            await asyncio.Future()

    def _answer_poll(self) -> HostStatus:
        """Return the status. Each poll also checks whether to release the memory of a finished burst of work."""
        if self._burst.has_ended(time.monotonic(), time.process_time()):
            release_freed_memory()
        return self.status()

    def is_ready(self, name: str) -> bool:
        """Return whether one service is ready."""
        status = self._services[name].status
        return status is not None and status().ready

    def status(self) -> HostStatus:
        """Return the status of each service that runs, and the failure of each that has not recovered."""
        running, failures = {}, {}
        for name, service in self._services.items():
            if service.status is not None:
                try:
                    running[name] = service.describe()
                except Exception as error:
                    failures[name] = self._explain_status_error(name, error)
            if name in running and running[name].ready:
                self._failures.pop(name, None)
            # Keep reporting a failure until the restarted service has a status. After repeated crashes (`is_final`),
            # keep reporting it until the service is ready.
            elif (failure := self._failures.get(name)) and (service.status is None or failure.is_final):
                failures.setdefault(name, failure)
        expected = [name for name in self._services if name not in failures or not failures[name].is_final]
        links = [link for status in running.values() for link in status.sequencers.items()]
        return HostStatus(
            ready=all(name in running and running[name].ready for name in expected),
            sequencers=dict(links) | {name: link for name, link in links if not link.connected},
            services=running,
            failures=failures,
            known_rules=LATEST_RULES,
            crashes=None if self._crashes is None else self._crashes.value,
        )

    def _explain_status_error(self, name: str, error: Exception) -> ServiceFailure:
        """Return the failure for a service whose status call has raised. Log each error once, as polls are frequent."""
        reason = f"its status cannot be read: {kind_and_reason(error)}; see the log"
        if self._status_errors.get(name) != reason:
            self._status_errors[name] = reason
            log.error("status failed", service=name, exc_info=error)
        return ServiceFailure(reason, is_final=True)


def import_bodies(config: ProcessConfig) -> dict[str, Body]:
    """Return the code of each service of a process."""
    return {name: getattr(importlib.import_module(_BODIES[name]), f"run_{name}") for name in config.services}


def main(replacements: Mapping[str, Body] | None = None, log_level: str = "info") -> None:
    """Run a process and exit. The only command-line argument is the path of the config that `ordinal` has written.

    `replacements` overrides the code of some services, by name.
    """
    exit_with_supervisor()
    if len(sys.argv) != 2:
        sys.exit("usage: python -m ordinal.supervisor.host PROCESS_CONFIG.json")
    try:
        config = load_process_config(Path(sys.argv[1]))
    except (OSError, ValueError) as error:
        sys.exit(f"{sys.argv[1]}: not a process config: {reason_of(error)}")
    set_up_server_logging(config.name, log_level)
    set_command_target(config.command_target)
    keep_freed_memory()
    raise_descriptor_limit()
    # Keep the committer thread's wait for the GIL shorter than a group commit.
    sys.setswitchinterval(0.0005)
    bodies = import_bodies(config)
    bodies.update(replacements or {})
    if not any(name in _CYCLE_MAKERS for name in bodies):
        disable_collection()
    # Keep the garbage collector away from the imported modules. A collection after a failure would scan them, and in a
    # forked child it would also copy their memory pages.
    gc.freeze()
    exit_code = uvloop.run(_run_host(config, bodies))
    gc.freeze()  # avoids a full garbage collection at exit
    sys.exit(exit_code)


async def _run_host(config: ProcessConfig, bodies: Mapping[str, Body]) -> int:
    run_dir = Path(config.run_dir)
    neighbours = (path.stem for path in find_paths(run_dir, "*.json"))  # each process has its config there
    if problem := await find_old_processes(StatusClient(run_dir), neighbours, _NEIGHBOUR_TIMEOUT_S):
        log.error("cannot start", reason=problem)
        _write_reason(config, problem)
        return 1
    # Hold back all services but the log's until the supervisor's start-up checks have passed. The checks need only the
    # log, and the other services would act on outdated reference data.
    held = [name for name in config.services if name not in _LOG_KEEPERS]
    crashes = CrashCount(run_dir / f"{config.name}.crashes")
    host = Host(config, bodies, held, crashes=crashes)
    watch_process().add_done_callback(lambda _: host.fail())
    handle_stop_signals(host.stop)
    asyncio.get_running_loop().add_signal_handler(STOP_GATEWAY, host.stop_gateway)

    async def release_after_checks() -> None:
        await wait_for_start_lock(run_dir)
        # Decoders know the rules of every release, so they need not wait while the log is read.
        unchecked = [name for name in held if name in _PORT_OPENERS and not config.are_rules_checked]
        host.serve_records()
        host.release(*(name for name in held if name not in unchecked))
        if unchecked:
            from ordinal.supervisor.upgrade_wait import open_when_upgraded  # slow to import

            if not await open_when_upgraded(config, lambda: host.release(*unchecked)):
                host.fail()

    releasing = spawn(release_after_checks())
    exit_code = await host.run()
    releasing.cancel()
    if exit_code in (0, EXIT_RESTART):
        crashes.end_in_order()
    else:
        _write_reason(config, host.reason or last_error())
    return exit_code


def _write_reason(config: ProcessConfig, reason: str) -> None:
    """Leave the reason for a failure in a file, so that the supervisor can show it without searching the log."""
    with suppress(OSError):
        config.reason_path.touch(0o600)
        config.reason_path.write_text(reason)


if __name__ == "__main__":
    main()

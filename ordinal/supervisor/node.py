"""`ordinal run`: starts the node's processes in order, supervises them and stops them in order."""

import asyncio
import fcntl
import os
import signal
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import BinaryIO

from exchange.hosting.polling import fetch_own_slowness
from exchange.hosting.process_config import (
    DECODER_SERVICE,
    INDEXER,
    SERVICES,
    ProcessConfig,
    SupervisionLimits,
)
from exchange.hosting.status_client import NODE, name_supervisor, open_status_client, relay_statuses
from exchange.hosting.termination import handle_hangup
from exchange.runtime.files import write_private_file
from exchange.runtime.operating_system import check_port_free
from exchange.runtime.reasons import is_temporary, suggest_listen_remedy, system_reason_of
from exchange.runtime.tasks import spawn, wait_for_first, watch_process
from exchange.streams.api import ForeignRecordsError
from exchange.streams.limits import StreamLimits
from exchange.streams.venue_time import VenueClock
from exchange.telemetry.log import hide_routine_events, logger
from exchange.telemetry.status import NodeStatus, ProcessState, SafeModeStatus
from exchange.telemetry.status_socket import serve_status
from ordinal.admin.attribution import Attribution
from ordinal.admin.maintenance.activation import activate_installed
from ordinal.admin.maintenance.clock import check_clock
from ordinal.admin.maintenance.outdated_rules import UpgradeWaitsError
from ordinal.admin.maintenance.safe_mode import fetch_safe_mode
from ordinal.admin.start import publish_reference_data
from ordinal.config.errors import ConfigErrors
from ordinal.config.ports import PORTS
from ordinal.config.process_plan import (
    OPERATOR,
    node_lock_path,
    peer_config,
    plan_processes,
    run_dir,
    serves_only_market_data,
    start_rank,
)
from ordinal.config.tables import MAX_PORT_BASE
from ordinal.config.venue import BOTS, Venue
from ordinal.errors import CheckFailedError, PortsInUseError, UnreachableError, UsageError
from ordinal.fix_tools.bots.plan import BOTS_MODULE, BotPlan, write_plan
from ordinal.monitor.failed_start import forget_failed_start
from ordinal.supervisor.child_process import HOST_MODULE, command_line
from ordinal.supervisor.data_directory import explain_unwritable, make_run_dir, write_deployment
from ordinal.supervisor.restarts import RestartPolicy
from ordinal.supervisor.slow_start import waiting_for
from ordinal.supervisor.start_lock import explain_start_lock, take_start_lock
from ordinal.supervisor.supervision import SupervisedProcess, disconnect_reason

_RETRY_S = 0.25
_UPGRADE_RETRY_S = 1.0
_PORT_SHIFTS = range(200, 4200, 200)
"""The offsets from the port base that are tried when ports are in use.

The step is 200, because an offset of 100 would give the monitor the port of the demo's ingester.
"""

Announcer = Callable[[bool, SafeModeStatus | None, VenueClock | None], None]
"""A callback for when the venue is open.

It receives whether this start has created the venue, the status of safe mode if any, and the result of `check_clock`.
"""


async def run_venue(
    venue: Venue,
    data_dir: Path,
    announce: Announcer,
    bots: BotPlan | None = None,
    node: str | None = None,
    host_module: str = HOST_MODULE,
    safe_mode: Attribution | None = None,
) -> None:
    """Run the venue until SIGTERM, SIGINT or SIGHUP. Once every process is ready, start `bots` and call `announce`.

    Each process runs `host_module`. With `safe_mode`, the venue enters safe mode before anything can trade. On
    JetStream, only the processes of `node` are run.

    All started processes are stopped before any of these errors is raised:

    - UsageError if `data_dir`, a port or `node` is in use, or the config does not fit the published entities.
    - CheckFailedError if a process fails during start-up, or the supervision itself fails.
    - UnreachableError if the NATS cluster is unavailable for `cluster_wait_s`.
    """
    plan = plan_processes(venue, data_dir, node)
    with lock_data_dir(data_dir):
        check_ports_free(venue, node=node)
        if node is not None:
            with waiting_for("the NATS cluster to say whether this node is already running"):
                await check_node_stopped(peer_config(venue, data_dir, OPERATOR), node)
        try:
            write_deployment(venue, data_dir)
            for config in plan.values():
                write_process_config(replace(config, are_rules_checked=True))
        except OSError as error:
            raise explain_unwritable(data_dir, error) from error
        supervisor = _Node(venue, data_dir, plan, bots, host_module, safe_mode)
        async with relay_statuses(peer_config(venue, data_dir, OPERATOR, node), node, plan):
            await supervisor.run(announce)


async def check_node_stopped(operator: ProcessConfig, node: str) -> None:
    """Raise UsageError if `node` is already running. Two supervisors would answer its status requests at random."""
    async with open_status_client(operator) as client:
        try:
            await client.fetch(name_supervisor(node))
        except OSError, ValueError:
            return
    raise UsageError(f"--node {node}: is already running; stop it, or choose another node")


@contextmanager
def lock_data_dir(data_dir: Path) -> Iterator[None]:
    """Lock the data directory, creating it if needed. Raise UsageError if it is unusable or has a running venue.

    A pid file could become stale, whereas the kernel releases a lock however its holder exits.
    """
    make_run_dir(data_dir)
    try:
        lock = os.open(node_lock_path(data_dir), os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        raise explain_unwritable(data_dir, error) from error
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        os.close(lock)
        raise UsageError(
            f"--data {data_dir}: in use by a running venue; stop it, or choose another directory"
        ) from error
    try:
        yield
    finally:
        os.close(lock)


def check_ports_free(venue: Venue, node: str | None = None, servers: bool = False) -> None:
    """Raise PortsInUseError if a port is in use, and CheckFailedError if this host cannot listen on an address yet.

    `node` selects the processes of one node, and `servers` adds the ports of the NATS servers.

    Gateways listen with SO_REUSEPORT, so without this check two venues could share a port unnoticed.
    """
    errors, unavailable = ConfigErrors(venue.file), ConfigErrors(venue.file)
    addresses = {
        f"process.{process.name}.{kind.key}": (venue.listen_host(process, kind.name), process.ports[kind.name])
        for process in venue.processes.values()
        for kind in PORTS
        if kind.name in process.ports and node in (None, process.node)
    }
    if servers:
        for name, table in venue.nodes.items():
            addresses |= {f"node.{name}.{key}": (table.host, port) for key, port in table.ports.items()}
    for key, (host, port) in addresses.items():
        try:
            check_port_free(host, port)
        except OSError as error:
            message = f"{port} on {host}: {system_reason_of(error).lower()}"
            if is_temporary(error):
                unavailable.add(key, f"{message}; {suggest_listen_remedy(error)}")
            else:
                errors.add(key, f"{message}; choose a free port")
    if unavailable.lines:
        raise CheckFailedError(unavailable.lines + errors.lines)
    if errors.lines:
        # Suggest no other port base for a single node, because all nodes of a cluster must use the same one.
        free_base = find_free_port_base(venue.port_base, addresses.values()) if node is None else None
        raise PortsInUseError(errors.lines, free_base)


def find_free_port_base(port_base: int, addresses: Collection[tuple[str, int]]) -> int | None:
    """Return a nearby port base with which a server's (host, port) addresses are all free, or None."""
    for shift in _PORT_SHIFTS:
        with suppress(OSError, OverflowError):
            for host, port in addresses:
                check_port_free(host, port + shift)
            return port_base + shift if port_base + shift <= MAX_PORT_BASE else None
    return None


def write_process_config(config: ProcessConfig) -> Path:
    """Write a process's config file with mode 0600, because it may contain secrets."""
    write_private_file(config.path, config.to_json())
    return config.path


def _start_error(process: SupervisedProcess, why: str) -> CheckFailedError:
    return CheckFailedError(f"{process.name}: failed before the venue was open: {why}")


async def _raise_on_failure(process: SupervisedProcess) -> None:
    await process.failed.wait()
    raise _start_error(process, process.reason or str(process.last_death))


class _Node:
    """Starts and stops the venue's processes in dependency order."""

    def __init__(
        self,
        venue: Venue,
        data_dir: Path,
        plan: dict[str, ProcessConfig],
        bots: BotPlan | None,
        host_module: str,
        safe_mode: Attribution | None,
    ) -> None:
        self._venue = venue
        self._data_dir = data_dir
        self._log = logger(venue=venue.name)
        self._configs = plan
        self._host_module = host_module
        self._enters_safe_mode = safe_mode
        self._safe_mode: SafeModeStatus | None = None
        """The status of safe mode when the venue started."""
        self._processes = {name: self._supervise(config) for name, config in plan.items()}
        # The bots are clients: they are not in the node's status, so their failure does not affect health.
        self._bots = None if bots is None else self._supervise_bots(bots)
        self._tasks: list[asyncio.Task[None]] = []
        self._start_lock: BinaryIO | None = None
        self._stop_requested = asyncio.Event()
        self._force_stop = asyncio.Event()
        self._is_open = False

    def _supervise(self, config: ProcessConfig) -> SupervisedProcess:
        command = command_line(self._host_module, config.path)
        limits = self._venue.limits.select(SupervisionLimits)
        policy = RestartPolicy(limits.crashes_per_minute)
        return SupervisedProcess(
            config.name, command, config.status_path, config.reason_path, policy, limits.hang_timeout_s, config.roles
        )

    def _supervise_bots(self, plan: BotPlan) -> SupervisedProcess:
        command = command_line(BOTS_MODULE, write_plan(plan))
        limits = self._venue.limits.select(SupervisionLimits)
        policy, reason_path = RestartPolicy(limits.crashes_per_minute), plan.status_path.with_suffix(".reason")
        return SupervisedProcess(BOTS, command, plan.status_path, reason_path, policy, limits.hang_timeout_s)

    async def run(self, announce: Announcer) -> None:
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_signal)
        # SIGHUP does not go through `_on_signal`, where a second signal forces the stop. A closing terminal sends it
        # twice: once from the shell, and once from the kernel.
        handle_hangup(self._stop_requested.set)
        path = run_dir(self._data_dir) / f"{NODE}.sock"
        server = await serve_status(path, NODE, lambda: self._status)
        failure = watch_process()
        failure.add_done_callback(lambda _: self._stop_requested.set())
        # Abort the start if a process that keeps a log fails, even after it was ready. The later services would
        # otherwise wait for that log for ever.
        needed = {"sequencer", INDEXER}
        if self._venue.settle_level == self._venue.committer_count:  # nothing becomes durable without every committer
            needed.add("committer")
        keepers = [name for name, config in self._configs.items() if needed & set(config.services)]
        try:
            failures = (_raise_on_failure(self._processes[name]) for name in keepers)
            await wait_for_first(self._open(announce), self._stop_requested.wait(), *failures)
            await self._stop_requested.wait()
        finally:
            await self._stop()
            # Release the start lock only after the stop. Otherwise the waiting services would begin to run although the
            # start was refused.
            self._release_services()
            server.close()
            path.unlink(missing_ok=True)
        if failure.done():
            raise CheckFailedError(f"the supervisor has stopped the venue: {failure.result()}")

    def _release_services(self) -> None:
        if self._start_lock is not None:
            self._start_lock.close()
            self._start_lock = None

    @property
    def _status(self) -> NodeStatus:
        return NodeStatus(
            ready=True,
            processes=[process.status for process in self._processes.values()],
            open=self._is_open,
            disk_waits=[name for name, process in self._processes.items() if process.waits_for_log_disk],
        )

    def _on_signal(self) -> None:
        if self._stop_requested.is_set():
            self._force_stop.set()  # a second signal skips the grace period
        self._stop_requested.set()

    async def _open(self, announce: Announcer) -> None:
        self._start_lock = await take_start_lock(run_dir(self._data_dir))
        is_new, clock = False, None
        for service in SERVICES:
            if service == DECODER_SERVICE:
                clock = None if is_new else await check_clock(self._venue, self._data_dir)
                self._release_services()
            group = [self._processes[name] for name, config in self._configs.items() if service in config.services]
            if service == INDEXER and group:
                is_new |= await self._join_cluster(group[0])
                continue
            await asyncio.gather(*(self._start(process, service) for process in group))
            if service == "sequencer" and group:
                with waiting_for("the sequencer to store the reference data"):
                    is_new |= await self._publish_reference_data()
                    await activate_installed(self._venue, self._data_dir)
        forget_failed_start(self._data_dir)
        self._is_open = True
        event = "venue waits for its clock" if clock is not None and clock.is_behind else "venue open"
        self._log.info(event, data=str(self._data_dir), new=is_new)
        hide_routine_events(is_hidden=False)
        if self._bots is not None:
            self._tasks.append(spawn(self._bots.keep_running()))
        announce(is_new, self._safe_mode, clock)

    async def _publish_reference_data(self) -> bool:
        is_new = await publish_reference_data(self._venue, self._data_dir, safe_mode=self._enters_safe_mode)
        self._safe_mode = await fetch_safe_mode(self._venue, self._data_dir)
        return is_new

    async def _join_cluster(self, indexer: SupervisedProcess) -> bool:
        """Wait for the logs, then publish the reference data and the activations that no other node has published.

        Return whether this node has created the venue.
        """
        wait_s = self._venue.limits.select(SupervisionLimits).cluster_wait_s
        config = self._configs[indexer.name]
        await wait_for_first(self._start(indexer, INDEXER), self._give_up_on_cluster(config, wait_s))
        deadline = time.monotonic() + wait_s
        is_new, upgrade_wait = False, ""
        while True:
            try:
                with waiting_for("the NATS cluster to store the reference data"):
                    # Both steps claim their streams before reading them, so concurrent nodes take turns.
                    is_new |= await self._publish_reference_data()
                    # A restarted node must not replace the version that the replicas on other nodes are running.
                    await activate_installed(self._venue, self._data_dir, only_new=True)
            except UpgradeWaitsError as error:
                # This wait has no deadline. A node that gave up would be the next one that the others wait for.
                if str(error) != upgrade_wait:
                    upgrade_wait = str(error)
                    self._log.warning("upgrade waits", reason=upgrade_wait)
                await asyncio.sleep(_UPGRADE_RETRY_S)
                deadline = time.monotonic() + wait_s
            except (UnreachableError, CheckFailedError) as error:
                interrupted = isinstance(error.__cause__, TimeoutError | ForeignRecordsError)
                is_over = time.monotonic() > deadline and await fetch_own_slowness(config) is None
                if is_over or not (interrupted or isinstance(error, UnreachableError)):
                    raise
                # The cause is a leader election, or the start of another node.
                self._log.warning("start-up delayed", reason=error.lines[0])
                await asyncio.sleep(_RETRY_S)
            else:
                return is_new

    async def _give_up_on_cluster(self, indexer: ProcessConfig, wait_s: int) -> None:
        """Raise UnreachableError after `wait_s`, unless this node has been found to be slow.

        A slow node may have suspended its own NATS server. It keeps waiting, because its exit would resume that server.
        """
        await asyncio.sleep(wait_s)
        while await fetch_own_slowness(indexer) is not None:  # noqa: ASYNC110 - another process knows it
            await asyncio.sleep(wait_s)
        reason = await disconnect_reason(indexer.status_path) or "the logs are not ready"
        message = f"the NATS cluster is unavailable after {wait_s} s (cluster_wait_s): {reason}"
        raise UnreachableError(f"{self._venue.file}: {message}; start its servers")

    async def _start(self, process: SupervisedProcess, service: str) -> None:
        """Start a process if `service` is its first one, and wait until `service` is ready in it."""
        config = self._configs[process.name]
        if service == config.services[0]:
            self._tasks.append(spawn(process.keep_running()))
        if service == "committer":
            await self._wait_for_committer(process)
            return
        with waiting_for(f"the service {service} of {process.name}", partial(self._explain_wait, process, service)):
            why = await process.wait_for_service(service)
        if why and serves_only_market_data(config, service):
            self._log.error("continuing without market data", child=process.name, reason=why)
        elif why:
            raise _start_error(process, why)

    async def _wait_for_committer(self, process: SupervisedProcess) -> None:
        """Wait until a committer has opened its log, has died, or has used up `committer_wait_s`.

        The committer should be up before the sequencer starts, because its log may show that the sequencer's log has
        lost records. The sequencer itself waits long only for the committers that it needs.
        """
        wait_s = self._venue.limits.select(StreamLimits).committer_wait_s
        await wait_for_first(process.wait_for_service("committer"), process.has_died.wait(), asyncio.sleep(wait_s))

    def _explain_wait(self, process: SupervisedProcess, service: str) -> str:
        is_released = self._start_lock is None
        return (is_released and explain_start_lock(run_dir(self._data_dir))) or process.explain_wait(service)

    async def _stop(self) -> None:
        grace_s = self._venue.limits.select(SupervisionLimits).stop_grace_ms / 1000
        self._is_open = False
        self._log.info("venue stopping")
        hide_routine_events(is_hidden=True)
        if self._bots is not None:
            await self._bots.stop(grace_s, self._force_stop)
        for rank in reversed(range(len(SERVICES))):
            group = [self._processes[name] for name, config in self._configs.items() if start_rank(config) == rank]
            started = [process for process in group if process.state is not ProcessState.WAITING]
            stops = [process.stop(grace_s, self._force_stop) for process in started]
            if SERVICES[rank] == "gateway" and len(self._processes) > 1:
                # Also stop the gateways in the processes that stop later. They must not accept orders once the decoders
                # in other processes have stopped.
                stops += [
                    self._processes[name].stop_gateway(grace_s, self._force_stop)
                    for name, config in self._configs.items()
                    if "gateway" in config.services[1:]
                ]
            await asyncio.gather(*stops)
        await asyncio.gather(*self._tasks, return_exceptions=True)  # `spawn` has reported them
        self._log.info("venue stopped")

"""`ordinal run-cluster`: runs every NATS server and node of a JetStream venue on this machine, as a trial."""

import asyncio
import signal
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack
from pathlib import Path

from exchange.hosting.process_config import SupervisionLimits
from exchange.hosting.status_client import NODE
from exchange.hosting.termination import handle_hangup
from exchange.runtime.tasks import spawn, wait_for_first, watch_process
from exchange.streams.venue_time import VenueClock
from exchange.telemetry.log import logger
from exchange.telemetry.status import NodeStatus, SafeModeStatus
from exchange.telemetry.status_socket import fetch_status
from ordinal.admin.maintenance.clock import check_clock
from ordinal.admin.maintenance.safe_mode import fetch_safe_mode
from ordinal.api.addresses import is_loopback
from ordinal.config.errors import ConfigErrors
from ordinal.config.process_plan import run_dir
from ordinal.config.venue import BOTS, Venue
from ordinal.errors import CheckFailedError, UsageError
from ordinal.fix_tools.bots.plan import BOTS_MODULE, BotPlan, write_plan
from ordinal.monitor.failed_start import forget_failed_start
from ordinal.supervisor.child_process import ChildProcess, command_line, describe_exit
from ordinal.supervisor.data_directory import prepare_data_dir, write_deployment
from ordinal.supervisor.nats_server import ServerProgram, write_server_config
from ordinal.supervisor.node import check_ports_free, lock_data_dir
from ordinal.supervisor.slow_start import waiting_for

RESTART_DELAY_S = 20
"""How long a killed node or server stays down, so that the user can watch the others take over."""
_POLL_S = 0.1
_STOP_GRACES = 6
"""How long a node gets to stop, as a multiple of `stop_grace_ms`.

A node stops its processes in several groups, and each group may take the whole grace period.
"""
_RUN_PROGRAM = (sys.executable, "-P", "-m", "ordinal.supervisor.run_program")
_ORDINAL = (sys.executable, "-P", "-m", "ordinal.cli.console_script")

log = logger()

Announcer = Callable[[Mapping[str, int], SafeModeStatus | None, VenueClock | None], None]
"""A callback for when the cluster is open. It receives:

- The pids by name: `NODE` for a node's supervisor, and `nats-NODE` for its server.
- The status of safe mode, if the venue is in it.
- The result of `check_clock`.
"""


def server_process_name(node: str) -> str:
    """Return the name of a node's server in logs and in the pids passed to an Announcer."""
    return f"nats-{node}"


def check_local_cluster(venue: Venue) -> None:
    """Raise UsageError unless the venue is on JetStream, with all its nodes and servers on this machine."""
    if venue.jetstream is None:
        raise UsageError(f"{venue.file}: uses the local engine; start it with ordinal run, or use config/cluster.toml")
    errors, remedy = ConfigErrors(venue.file), "start each node with ordinal run --node"
    if venue.jetstream.servers:
        errors.add("jetstream.servers", f"not allowed with run-cluster, which starts its own servers; {remedy}")
    for name, node in venue.nodes.items():
        if not is_loopback(node.host):
            errors.add(f"node.{name}.host", f'"{node.host}" is not a loopback address; {remedy}')
    errors.raise_if_any()


async def run_local_cluster(
    venue: Venue,
    data_dir: Path,
    program: ServerProgram,
    announce: Announcer,
    bots: BotPlan | None,
    safe_mode: bool = False,
) -> None:
    """Run the cluster until SIGTERM, SIGINT or SIGHUP. Each node has a subdirectory of `data_dir`.

    Raises UsageError if a directory or port is in use, and CheckFailedError if a node or server exits during start-up.
    """
    with lock_data_dir(data_dir):
        with ExitStack() as unused:  # only checks that the directories are free; each node takes its own lock later
            for node in venue.nodes:
                unused.enter_context(lock_data_dir(prepare_data_dir(venue, data_dir / node)))
        check_ports_free(venue, servers=True)
        write_deployment(venue, data_dir)
        await _LocalCluster(venue, data_dir.resolve(), program, bots).run(announce, safe_mode)


class _LocalCluster:
    """Starts the servers, nodes and bots, restarts those that exit, and stops them in order."""

    def __init__(self, venue: Venue, data_dir: Path, program: ServerProgram, bots: BotPlan | None) -> None:
        self._venue = venue
        self._data_dir = data_dir
        self._commands: dict[str, list[str]] = {}
        for node in venue.server_nodes:
            config = write_server_config(venue, node, data_dir / node)
            options = ("--config", str(config), "--log", str(config.with_suffix(".log")))
            self._commands[server_process_name(node)] = [*_RUN_PROGRAM, str(program.path), *options]
        for node in venue.nodes:
            options = ("--data", str(data_dir / node), "--port-base", str(venue.port_base))
            self._commands[node] = [*_RUN_PROGRAM, *_ORDINAL, "run", str(venue.file), "--node", node, *options]
        self._bots = bots
        self._children: dict[str, ChildProcess] = {}
        self._exits: dict[str, asyncio.Future[int]] = {}
        self._stop_requested = asyncio.Event()

    async def run(self, announce: Announcer, safe_mode: bool) -> None:
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, self._on_signal)
        handle_hangup(self._stop_requested.set)
        failure = watch_process()
        failure.add_done_callback(lambda _: self._stop_requested.set())
        try:
            await wait_for_first(self._keep_running(announce, safe_mode), self._stop_requested.wait())
        finally:
            await self._stop()
        if failure.done():
            raise CheckFailedError(f"the cluster was stopped: {failure.result()}")

    def _on_signal(self) -> None:
        if self._stop_requested.is_set():  # a second signal skips the orderly shutdown
            for child in self._children.values():
                child.kill()
        self._stop_requested.set()

    async def _keep_running(self, announce: Announcer, safe_mode: bool) -> None:
        # Only this first start passes --safe-mode. By the time of a restart, the operator may have left safe mode.
        for name in self._commands:
            self._start(name, *(["--safe-mode"] if safe_mode and name in self._venue.nodes else []))
        for node in self._venue.nodes:
            await self._wait_until_open(node)
        in_force = await fetch_safe_mode(self._venue, self._data_dir)
        clock = await check_clock(self._venue, self._data_dir)
        forget_failed_start(self._data_dir)
        announce({name: child.pid for name, child in self._children.items()}, in_force, clock)
        if self._bots is not None:
            self._commands[BOTS] = command_line(BOTS_MODULE, write_plan(self._bots))
            self._start(BOTS)
        await asyncio.gather(*map(self._restart_on_exit, self._commands))

    def _start(self, name: str, *options: str) -> None:
        child = self._children[name] = ChildProcess([*self._commands[name], *options], discard_stdout=True)
        self._exits[name] = spawn(child.exited())
        log.info("process started", child=name, pid=child.pid)

    async def _wait_until_open(self, node: str) -> None:
        path = run_dir(self._data_dir / node) / f"{NODE}.sock"
        reason = silent = f"its supervisor, pid {self._children[node].pid}, does not answer on {path}"
        with waiting_for(f"the node {node}", lambda: reason):
            while True:
                try:
                    status = await fetch_status(path)
                except OSError, ValueError:
                    reason = silent
                else:
                    if isinstance(status, NodeStatus) and status.open:
                        return
                    reason = "its supervisor is starting its processes"
                await asyncio.wait(self._exits.values(), timeout=_POLL_S, return_when=asyncio.FIRST_COMPLETED)
                self._check_started()

    def _check_started(self) -> None:
        logs = {server_process_name(node): self._data_dir / node / "nats.log" for node in self._venue.server_nodes}
        for name, exited in self._exits.items():
            if exited.done():
                message = f"{name}: {describe_exit(exited.result())} before the venue was open"
                raise CheckFailedError(f"{message}; see {logs.get(name, 'its error above')}")

    async def _restart_on_exit(self, name: str) -> None:
        while True:
            code = await asyncio.shield(self._exits[name])
            log.warning("process died", child=name, how=describe_exit(code), restart_in_s=RESTART_DELAY_S)
            await asyncio.sleep(RESTART_DELAY_S)
            self._start(name)

    async def _stop(self) -> None:
        """Stop the nodes, and then the servers. Gateways stop before matchers, so the last orders get answers."""
        nodes = self._venue.nodes
        with_gateways = {str(gateway.node) for gateway in self._venue.processes_running("gateway")}
        processes = self._venue.processes.values()
        with_matchers = {it.node for it in processes if any(role.kind == "matcher" for role in it.roles)}
        first = sorted(with_gateways - with_matchers)
        for group in ((BOTS,), first, sorted(with_gateways), nodes, map(server_process_name, nodes)):
            await self._stop_group(group)

    async def _stop_group(self, names: Iterable[str]) -> None:
        running = [name for name in names if name in self._exits and not self._exits[name].done()]
        if not running:
            return
        for name in running:
            self._children[name].terminate()
        grace_s = _STOP_GRACES * self._venue.limits.select(SupervisionLimits).stop_grace_ms / 1000
        await asyncio.wait([self._exits[name] for name in running], timeout=grace_s)
        for name in running:
            self._children[name].kill()  # has no effect after an exit
            log.info("process stopped", child=name, how=describe_exit(await self._exits[name]))

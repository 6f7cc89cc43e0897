"""Runs config/cluster.toml with each node on its own host, under `ordinal run --node`."""

import asyncio
import json
import signal
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Any

import aiohttp

from exchange.hosting.process_config import name_indexer
from exchange.streams.api import retry_until_connected
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.log_admin import hand_over_leadership
from exchange.streams.jetstream.log_info import LogInfo
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.telemetry.status_socket import read_status
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import peer_config, plan_processes
from ordinal.config.venue import Venue
from ordinal.supervisor.data_directory import prepare_data_dir
from ordinal.supervisor.nats_server import find_server, write_server_config
from tests.kit.configs import CLUSTER, CONFIGS, remove_accept_clock, remove_opening_balances, replace_once
from tests.kit.hosts import Host, bridged_hosts
from tests.kit.program import ORDINAL
from tests.kit.slow_network import Link, slow_links

RECOVERY_S = 300
"""NATS can take minutes to catch up a former leader that was cut off (docs/venue/cluster-troubleshooting.md)."""
NODES = ("n1", "n2", "n3")
_ADDED_NODE = '\n[node.{}]\nhost = "127.0.0.1"\nnats_port = 9041\nroute_port = 9051\n'


async def until_clear(find_obstacle: Callable[[], Awaitable[object]]) -> None:
    """Poll until `find_obstacle` returns a false value. Fail with its last value at the deadline."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + RECOVERY_S
    while obstacle := await find_obstacle():
        assert loop.time() < deadline, obstacle
        await asyncio.sleep(0.1)


_ALLOW_DEMO = "--allow-demo-credentials"


class Node:
    """One node, with its own data directory and log file. `ports` has the ports of its processes, by purpose."""

    def __init__(self, name: str, host: Host, venue: Venue) -> None:
        self.name = name
        self.host = host
        self.data = venue.file.with_name(name)
        self.log = self.data.with_suffix(".log")
        processes = [process for process in venue.processes.values() if process.node == name]
        self.ports = {purpose: port for process in processes for purpose, port in process.ports.items()}
        self._gateways = [process.name for process in processes if "gateway" in process.services]
        self._command = host.wrap_command(
            ORDINAL, "run", str(venue.file), "--node", name, "--data", str(self.data), _ALLOW_DEMO
        )
        server_config = write_server_config(venue, name, prepare_data_dir(venue, self.data))
        self._server_command = host.wrap_command(str(find_server().path), "--config", str(server_config))
        self.start()

    def start(self) -> None:
        """Start the NATS server and the supervisor."""
        self.start_server()
        with self.log.open("ab") as log:
            self._supervisor = subprocess.Popen(self._command, stdout=log, stderr=log)

    def start_server(self) -> None:
        """Start only the NATS server."""
        with self.log.with_suffix(".nats.log").open("ab") as log:
            self.server = subprocess.Popen(self._server_command, stdout=log, stderr=log)

    def kill(self) -> None:
        """Kill the supervisor, the NATS server and every process."""
        self.host.signal_all(signal.SIGKILL)
        self._supervisor.wait()
        self.server.wait()

    def count_step_downs(self) -> int:
        """Return how often this node's server has given up a leadership because another had a higher term."""
        return self.log.with_suffix(".nats.log").read_text().count("Detected another leader with higher term")

    def count_events(self, event: str) -> int:
        """Return how often the node's processes have logged an event."""
        return self.log.read_text().count(f'"event": "{event}"')

    async def fetch_pids(self) -> dict[str, int]:
        """Return the pids of the supervised processes, by name."""
        return {process["name"]: process["pid"] for process in (await self._fetch_status("node"))["processes"]}

    async def fetch_sessions(self) -> set[str]:
        """Return the sessions that are logged on at this node."""
        statuses = [(await self._fetch_status(gateway))["services"]["gateway"] for gateway in self._gateways]
        return {session["name"] for status in statuses for session in status["sessions"] if session["connected"]}

    async def _fetch_status(self, process: str) -> dict[str, Any]:
        return json.loads(await read_status(self.data / "run" / f"{process}.sock"))

    async def wait_for_health(self, *statuses: str) -> None:
        """Wait until this node's monitor reports one of `statuses`."""

        async def find_obstacle() -> object:
            assert self._supervisor.poll() is None, self.log.read_text()[-2_000:]
            try:
                async with aiohttp.request("GET", f"{self.url('http')}/health/ready") as response:
                    health = await response.json()
            except aiohttp.ClientError as error:
                return f"{self.name}: {error!r}"
            reasons = [(check["name"], check["reason"]) for check in health["checks"] if check["reason"]]
            return health["status"] not in statuses and f"{self.name} is {health['status']}: {reasons}"

        await until_clear(find_obstacle)

    async def wait_for_reason(self, check: str, reason: str) -> None:
        """Wait until a check of this node's monitor has a reason that starts with `reason`."""

        async def find_obstacle() -> object:
            async with aiohttp.request("GET", f"{self.url('http')}/health/ready") as response:
                reasons = {it["name"]: it["reason"] for it in (await response.json())["checks"] if it["reason"]}
            return not reasons.get(check, "").startswith(reason) and f"{self.name} reports {reasons}"

        await until_clear(find_obstacle)

    def url(self, purpose: str) -> str:
        """Return the URL of one of the node's HTTP ports."""
        return f"http://{self.host.address}:{self.ports[purpose]}"


class Cluster:
    """The running nodes. `observer` is the config with which tools read the venue."""

    def __init__(self, config: Path, hosts: Mapping[str, Host]) -> None:
        self.config = config
        self.venue = load_venue(config)
        self.observer = peer_config(self.venue, config.with_name("observer"), "observer")
        self.nodes = {name: Node(name, host, self.venue) for name, host in hosts.items()}

    def list_addresses(self, purpose: str) -> list[tuple[str, int]]:
        """Return the host and port of each gateway's port for `purpose`."""
        return [(node.host.address, node.ports[purpose]) for node in self.nodes.values() if purpose in node.ports]

    async def wait_until_healthy(self) -> None:
        """Wait until every node reports that the venue is fully redundant."""
        for node in self.nodes.values():
            await node.wait_for_health("ok")

    async def find_leader(self, partition: str) -> Node:
        """Return the node whose NATS server leads a partition, once both followers have caught up."""
        async with self._connect(NODES[0]) as connection:
            while len((info := await _fetch_info(connection, partition)).list_current()) < len(NODES):  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            return self.nodes[info.leader]

    async def list_leaders(self, via: Node) -> list[str]:
        """Return the leader of each partition, once all have one."""
        async with self._connect(via.name) as connection:
            return [(await _fetch_info(connection, partition)).leader for partition in self.venue.partitions]

    async def make_leader(self, node: Node, *partitions: str) -> None:
        """Have a node's server lead these partitions."""
        async with self._connect(node.name) as connection:
            for partition in partitions:
                while (await _fetch_info(connection, partition)).leader != node.name:
                    with suppress(ConnectionError):
                        await hand_over_leadership(connection, partition, node.name)
                    await asyncio.sleep(0.3)

    def slow_links(self, nodes: Iterable[Node], link: Link) -> AbstractContextManager[None]:
        """Return a context in which these nodes reach each other node over `link`."""
        return slow_links([node.host for node in nodes], [node.host for node in self.nodes.values()], link)

    @asynccontextmanager
    async def _connect(self, node: str) -> AsyncIterator[Connection]:
        """Connect with the rights of a node's indexer. The block must end within RECOVERY_S."""
        indexer = plan_processes(self.venue, self.nodes[node].data, node)[name_indexer(node)]
        connection = Connection(indexer.jetstream, indexer.name)
        connection.start()
        try:
            async with asyncio.timeout(RECOVERY_S):
                yield connection
        finally:
            await connection.close()


async def _fetch_info(connection: Connection, partition: str) -> LogInfo:
    return await retry_until_connected(NatsLogReader(connection, partition).fetch_info)


@contextmanager
def running_cluster(
    directory: Path, *replacements: tuple[str, str], added_nodes: Sequence[str] = ()
) -> Iterator[Cluster]:
    """Start the nodes, after applying each (old, new) replacement to the config. Kill them on exit.

    Each of `added_nodes` gets a server too.
    """
    with bridged_hosts((*NODES, *added_nodes)) as hosts:
        addresses = [('host = "127.0.0.1"', f'host = "{host.address}"') for host in hosts.values()]
        credentials = ('"cluster.credentials.toml"', f'"{CONFIGS / "cluster.credentials.toml"}"\nplain_tcp = true')
        config = directory / "venue.toml"
        text = remove_opening_balances(remove_accept_clock(CLUSTER.read_text()))
        text += "".join(_ADDED_NODE.format(name) for name in added_nodes)
        config.write_text(replace_once(text, *addresses, credentials, *replacements))
        cluster = Cluster(config, hosts)
        try:
            yield cluster
        finally:
            for node in cluster.nodes.values():
                node.kill()

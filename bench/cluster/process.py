"""Starts and controls a venue of several nodes with `ordinal run-cluster`."""

import asyncio
import tomllib
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, suppress
from functools import cached_property
from pathlib import Path

from bench.machine import ROOT
from bench.venues import ordinal_command
from exchange.telemetry.status import ReplicationStatus
from exchange.telemetry.status_socket import fetch_status
from tests.kit.configs import adapt_to_release
from tests.kit.load.layout import PORT_BASE, VenueLayout
from tests.kit.ports import HOST
from tests.kit.running_venue import RunningVenue, VenueError
from tests.kit.waiting import DEADLINE_S, POLL_S

NODES = ("n1", "n2", "n3")
GATEWAY_OFFSETS = {"n1": 1, "n2": 11}
"""The order-entry port of each node that has a gateway. The drop-copy port follows it."""
NATS_OFFSET, ROUTE_OFFSET, _HTTP_OFFSET = 41, 51, 80


def list_decoder_roles(symbol_partitions: list[str], tag: str) -> str:
    """Return one replica of each decoder and clock on the order path, as the items of a TOML array."""
    kinds = ("matcher", "partitioner", "clock")
    return ", ".join(f'"{kind}:{partition}:{tag}"' for kind in kinds for partition in symbol_partitions)


def format_nodes(nodes: Iterable[str], gateway_offsets: Mapping[str, int]) -> Iterator[str]:
    """Yield the tables of nodes that each have a server and a monitor, and those of their gateways."""
    for number, node in enumerate(nodes):
        nats, route, http = (PORT_BASE + offset + number for offset in (NATS_OFFSET, ROUTE_OFFSET, _HTTP_OFFSET))
        yield f'[node.{node}]\nhost = "{HOST}"\nnats_port = {nats}\nroute_port = {route}\n'
        yield f'[process.monitor-{node}]\nnode = "{node}"\nruns = ["monitor"]\nhttp_port = {http}\n'
    for node, offset in gateway_offsets.items():
        ports = f"order_entry_port = {PORT_BASE + offset}\ndrop_copy_port = {PORT_BASE + offset + 1}\n"
        yield f'[process.gateway-{node}]\nnode = "{node}"\nruns = ["gateway"]\n{ports}'


class ClusterLayout(VenueLayout):
    """Places gateways on n1 and n2, the decoders on n1 and n3, and a monitor on each node."""

    def write(self, directory: Path) -> Path:
        """See VenueLayout."""
        config = super().write(directory)
        with (directory / "credentials.toml").open("a") as credentials:
            credentials.write('[secrets]\njetstream = "the-public-secret-of-the-benchmark"\n')
        return config

    def _tables(self) -> Iterator[str]:
        for table in super()._tables():
            if table.startswith("[venue]"):
                yield table.replace(f'host = "{HOST}"', 'engine = "jetstream"')
            elif not table.startswith("[durability]"):
                yield table.replace('home = "sequencer"\n', "")

    def _processes(self, symbol_partitions: list[str]) -> Iterator[str]:
        yield from format_nodes(NODES, GATEWAY_OFFSETS)
        for node, tag in (("n1", "a"), ("n3", "b")):
            roles = list_decoder_roles(symbol_partitions, tag)
            yield f'[process.decoders-{tag}]\nnode = "{node}"\nruns = [{roles}]\n'


class ClusterProcess(RunningVenue):
    """A running cluster. `run-cluster` restarts a killed node or server after a delay."""

    @cached_property
    def nodes(self) -> list[str]:
        """The names of the nodes, in the order of their ports."""
        return list(tomllib.loads(self.config.read_text())["node"])

    def find_gateway_port(self, node: str) -> int:
        """Return the order-entry port of a node's gateway."""
        return self.order_entry_port - GATEWAY_OFFSETS["n1"] + GATEWAY_OFFSETS[node]

    def find_server(self, node: str) -> int:
        """Return the pid of a node's NATS server."""
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        return next(int(pid) for pid in children if f"/{node}/nats.conf" in Path(f"/proc/{pid}/cmdline").read_text())

    async def list_node_processes(self, node: str) -> dict[str, int]:
        """Return a node's pids by process name: its supervisor, its NATS server and the supervised processes."""
        status = await fetch_status(self.data / node / "run" / "node.sock")
        supervised = {child.name: child.pid for child in status.processes}
        return {f"node-{node}": status.pid, f"nats-{node}": self.find_server(node)} | supervised

    async def processes(self) -> dict[str, int]:
        """Return the pids of all nodes by process name."""
        return {name: pid for node in self.nodes for name, pid in (await self.list_node_processes(node)).items()}

    async def fetch_replication(self) -> dict[str, ReplicationStatus]:
        """Return the leader, followers and size of each partition."""
        status = await fetch_status(self.data / "n1" / "run" / "indexer-n1.sock")
        return status.services["indexer"].replication

    async def count_log_bytes(self) -> int:
        """Return the size of one replica of all partitions."""
        return sum(partition.bytes for partition in (await self.fetch_replication()).values())

    async def wait_until_open(self, without: str = "") -> None:
        """Wait until every node is open, and every partition has a leader and two current followers."""
        with suppress(TimeoutError):
            async with asyncio.timeout(DEADLINE_S * len(self.nodes)):
                while self.process.poll() is None:
                    await asyncio.sleep(POLL_S)
                    with suppress(OSError, ValueError):
                        nodes = [await fetch_status(self.data / node / "run" / "node.sock") for node in self.nodes]
                        current = {sum(each.followers.values()) for each in (await self.fetch_replication()).values()}
                        if all(node.open for node in nodes) and current == {2}:
                            return
        raise VenueError(f"the cluster is not open:\n{self.log_tail()}")


@asynccontextmanager
async def running_cluster(layout: ClusterLayout, directory: Path, tree: Path = ROOT) -> AsyncIterator[ClusterProcess]:
    """Start a cluster in a new directory, wait until it is open, and stop it on exit."""
    directory.mkdir()
    config = adapt_to_release(layout.write(directory), tree)
    with ClusterProcess(directory / "data", config, program=ordinal_command(tree), detached=True) as cluster:
        await cluster.wait_until_open()
        yield cluster

"""Fetches the status of a venue's processes by name, on either engine (decision 74).

A process on the same node is read from its status socket. For any other, the supervisor of its node does that.
"""

from collections.abc import AsyncIterator, Container, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

from ordinal.exchange.hosting.engine import Relay, select_engine
from ordinal.exchange.hosting.process_config import NodeEntry, ProcessConfig
from ordinal.exchange.telemetry.status import StatusDocument
from ordinal.exchange.telemetry.status_socket import decode_status, read_status

NODE = "node"
"""The name of a supervisor's status socket."""
TIMEOUT_S = 2.0
_NETWORK_S = 0.5
"""The additional time for a request to another node, so that a hung process is not mistaken for a lost node."""
_TIMED_OUT, _NOT_RUNNING = b"timed out", b"not running"
"""A supervisor's replies in place of a status document."""


class NodeUnreachableError(ConnectionError):
    """A node's supervisor does not reply. The message continues a sentence that starts with the process's name."""


def name_supervisor(node: str | None) -> str:
    """Return the name under which a node's supervisor is fetched. `node` is None on the local engine."""
    return NODE if node is None else f"{NODE} {node}"


class StatusClient:
    """Reads the status sockets in `run_dir`, and asks through `relay` for processes on nodes other than `node`."""

    def __init__(self, run_dir: Path, relay: Relay | None = None, node: str | None = None) -> None:
        self.nodes: Mapping[str, NodeEntry] = {}
        self._run_dir = run_dir
        self._relay = relay
        self._node = node

    @property
    def reason(self) -> str:
        """The reason that other nodes cannot be asked, or ""."""
        return "" if self._relay is None else self._relay.reason

    async def fetch(self, name: str) -> StatusDocument:
        """Fetch a process's status. Raises OSError if it does not respond, and ValueError if it is malformed."""
        node, socket_name = self._locate(name)
        if self._relay is None or node is None or node == self._node:
            return decode_status(await read_status(self._run_dir / f"{socket_name}.sock", TIMEOUT_S))
        try:
            subject = self._relay.subjects.status(node)
            reply = await self._relay.request(subject, socket_name.encode(), TIMEOUT_S + _NETWORK_S)
        except ConnectionError as error:
            prefix = "" if socket_name == NODE else f"is on node {node}, which "
            raise NodeUnreachableError(f"{prefix}does not respond") from error
        if reply in (_TIMED_OUT, _NOT_RUNNING):
            raise TimeoutError if reply == _TIMED_OUT else ConnectionRefusedError
        return decode_status(reply)

    def _locate(self, name: str) -> tuple[str | None, str]:
        """Return the node of a process or supervisor, and the name of its status socket there."""
        for node, entry in self.nodes.items():
            if name in entry.processes:
                return node, name
            if name == name_supervisor(node):
                return node, NODE
        return None, name


@asynccontextmanager
async def open_status_client(config: ProcessConfig) -> AsyncIterator[StatusClient]:
    """Yield a client that reaches every process of the venue."""
    async with select_engine(config).open_relay() as relay:
        client = StatusClient(Path(config.run_dir), relay, config.node)
        client.nodes = config.nodes
        yield client


@asynccontextmanager
async def relay_statuses(operator: ProcessConfig, node: str | None, processes: Container[str]) -> AsyncIterator[None]:
    """Answer other hosts' requests for the status of this node's supervisor and of its `processes`, if in a cluster."""

    async def answer(request: bytes) -> bytes:
        name = request.decode(errors="replace")
        if name != NODE and name not in processes:
            return _NOT_RUNNING
        try:
            return await read_status(Path(operator.run_dir) / f"{name}.sock", TIMEOUT_S)
        except OSError as error:
            return _TIMED_OUT if isinstance(error, TimeoutError) else _NOT_RUNNING

    async with select_engine(operator).open_relay(wait_s=0) as relay:
        if relay is not None and node is not None:
            relay.serve(relay.subjects.status(node), answer)
        yield

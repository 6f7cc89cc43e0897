"""Fetches the status of a venue's processes by name, on either engine.

The status of a process on the same node is read from its status socket. For a process on another node, the request is
relayed to that node's supervisor, which reads the socket. The same relay reaches a matcher's book socket, a process's
record socket, and the file with the time of the last backup.
"""

import asyncio
from collections.abc import AsyncIterator, Container, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import msgspec

from exchange.hosting.engine import Relay, select_engine
from exchange.hosting.last_backup import save_backup_time
from exchange.hosting.process_config import NodeEntry, ProcessConfig
from exchange.runtime.times import UtcNs
from exchange.telemetry.status import RecordInProgress, StatusDocument
from exchange.telemetry.status_socket import RECORD_TIMEOUT_S, decode_status, fetch_record, read_status

NODE = "node"
"""The name of a supervisor's status socket."""
TIMEOUT_S = 2.0
_PROMPT_S = 0.25
"""The timeout for each process in `fetch_prompt`. It is short, because the reply waits for the slowest process."""
_BOOK_TIMEOUT_S = 10.0
_SAVE_TIMEOUT_S = 10.0
_NETWORK_S = 0.5
"""The seconds that are added to the timeout of a request to another node.

If the requested process hangs, its supervisor then times out before the caller does, and replies with _TIMED_OUT.
Without this margin, the caller would get no reply, and could not tell a hung process from a lost node.
"""
_TIMED_OUT, _NOT_RUNNING = b"timed out", b"not running"
"""The replies that a supervisor sends if it cannot get a status document."""


class NodeUnreachableError(ConnectionError):
    """A node's supervisor does not reply.

    The error's text is the end of a sentence, such as "does not respond". The caller puts the process's name in front.
    """


class _StatusRequest(msgspec.Struct, array_like=True, tag=1):
    """Asks for one status document."""

    socket: str


class _PromptRequest(msgspec.Struct, array_like=True, tag=2):
    """Asks for the status documents of several processes, with a short timeout. The reply has one entry per socket."""

    sockets: list[str]


class _BookRequest(msgspec.Struct, array_like=True, tag=3):
    process: str
    partition: str
    symbol: str


class _RecordRequest(msgspec.Struct, array_like=True, tag=4):
    process: str
    interrupt: RecordInProgress | None


class _BackupRequest(msgspec.Struct, array_like=True, tag=5):
    """Asks a supervisor to store the time of a backup."""

    completed: UtcNs


_Request = _StatusRequest | _PromptRequest | _BookRequest | _RecordRequest | _BackupRequest
_decode_request = msgspec.msgpack.Decoder(_Request).decode


def locate_book_socket(run_dir: Path, process: str, partition: str) -> Path:
    """Return the book socket of the matcher of `partition` in a process."""
    return run_dir / f"{process}.{partition}.sock"


def name_supervisor(node: str | None) -> str:
    """Return the name for a node's supervisor in `StatusClient.fetch`. `node` is None on the local engine."""
    return NODE if node is None else f"{NODE} {node}"


class StatusClient:
    """Fetches the statuses of processes.

    Those on the client's own `node` are read from the sockets in `run_dir`. All others are reached through `relay`.
    """

    def __init__(self, run_dir: Path, relay: Relay | None = None, node: str | None = None) -> None:
        self.nodes: Mapping[str, NodeEntry] = {}
        self._run_dir = run_dir
        self.relay = relay
        self._node = node

    @property
    def reason(self) -> str:
        """The reason that other nodes cannot be asked, or ""."""
        return "" if self.relay is None else self.relay.reason

    async def fetch(self, name: str) -> StatusDocument:
        """Fetch a process's status. Raises OSError if there is no reply, and ValueError if the reply is malformed."""
        node = self.find_other_node(name)
        _, socket_name = self._locate(name)
        if node is None:
            return decode_status(await read_status(self._run_dir / f"{socket_name}.sock", TIMEOUT_S))
        try:
            return decode_status(await self._request(node, _StatusRequest(socket_name), TIMEOUT_S))
        except NodeUnreachableError as error:
            prefix = "" if socket_name == NODE else f"is on node {node}, which "
            raise NodeUnreachableError(f"{prefix}{error}") from error

    async def fetch_prompt(self, node: str, names: Sequence[str]) -> dict[str, StatusDocument]:
        """Fetch the statuses of several processes on another node with one request. Omit those that are slow to reply.

        Use `fetch` for the omitted ones. It waits longer, and explains a failure.
        """
        statuses = {}
        with suppress(OSError, ValueError):
            socket_names = [socket_name for _, socket_name in map(self._locate, names)]
            reply = await self._request(node, _PromptRequest(socket_names), _PROMPT_S)
            for name, document in zip(names, msgspec.msgpack.decode(reply, type=list[bytes]), strict=True):
                with suppress(ValueError):
                    statuses[name] = decode_status(document)
        return statuses

    async def is_absent(self, name: str) -> bool:
        """Return whether a process is certainly not listening on its status socket. A timeout does not prove that."""
        node = self.find_other_node(name)
        _, socket_name = self._locate(name)
        try:
            if node is None:
                await read_status(self._run_dir / f"{socket_name}.sock", _PROMPT_S)
            else:
                await self._request(node, _StatusRequest(socket_name), 0)
        except (OSError, ValueError) as error:
            cause = error.__cause__ if isinstance(error, NodeUnreachableError) else error
            return isinstance(cause, ConnectionRefusedError | FileNotFoundError | NotADirectoryError)
        return False

    async def fetch_record(self, process: str, interrupt: RecordInProgress | None = None) -> RecordInProgress | None:
        """Return the record that a process is applying, or None if there is none or the process does not reply.

        If that record equals `interrupt`, the process is also asked to abandon it.
        """
        if (node := self.find_other_node(process)) is None:
            return await fetch_record(self._run_dir / f"{process}.sock", interrupt)
        try:
            reply = await self._request(node, _RecordRequest(process, interrupt), RECORD_TIMEOUT_S)
            return msgspec.json.decode(reply, type=RecordInProgress)
        except OSError, ValueError:
            return None

    async def request_book(self, process: str, partition: str, symbol: str) -> bytes:
        """Return the reply of a matcher's book socket.

        Raises OSError if the request fails, and ValueError if the reply is too large to relay.
        """
        request = _BookRequest(process, partition, symbol)
        if (node := self.find_other_node(process)) is None:
            return await _read_book(self._run_dir, request)
        return await self._request(node, request, _BOOK_TIMEOUT_S)

    async def report_backup(self, node: str, completed: UtcNs) -> bool:
        """Ask a cluster's node to store the time of a backup. Return whether it has."""
        try:
            await self._request(node, _BackupRequest(completed), _SAVE_TIMEOUT_S)
        except OSError:
            return False
        return True

    async def _request(self, node: str, request: _Request, timeout_s: float) -> bytes:
        assert self.relay is not None
        subject, payload = self.relay.subjects.status(node), msgspec.msgpack.encode(request)
        try:
            reply = await self.relay.request(subject, payload, timeout_s + _NETWORK_S)
        except ConnectionError as error:
            raise NodeUnreachableError("does not respond") from error
        if reply in (_TIMED_OUT, _NOT_RUNNING):
            raise TimeoutError if reply == _TIMED_OUT else ConnectionRefusedError
        return reply

    def find_other_node(self, name: str) -> str | None:
        """Return the node through whose supervisor a process is reached, or None if it is read directly."""
        node, _ = self._locate(name)
        return None if self.relay is None or node == self._node else node

    def _locate(self, name: str) -> tuple[str | None, str]:
        """Return the node of a process or supervisor, and the name of its status socket there."""
        for node, entry in self.nodes.items():
            if name in entry.processes:
                return node, name
            if name == name_supervisor(node):
                return node, NODE
        return None, name


async def _read_book(run_dir: Path, request: _BookRequest) -> bytes:
    path = locate_book_socket(run_dir, request.process, request.partition)
    return await read_status(path, _BOOK_TIMEOUT_S, request.symbol.encode())


@asynccontextmanager
async def open_status_client(config: ProcessConfig) -> AsyncIterator[StatusClient]:
    """Yield a client that reaches every process of the venue."""
    async with select_engine(config).open_relay() as relay:
        client = StatusClient(Path(config.run_dir), relay, config.node)
        client.nodes = config.nodes
        yield client


@asynccontextmanager
async def relay_statuses(operator: ProcessConfig, node: str | None, processes: Container[str]) -> AsyncIterator[None]:
    """Answer other hosts' requests about this node's supervisor and its `processes`. Does nothing on a single host."""
    run_dir, partitions = Path(operator.run_dir), {home.name for home in operator.partitions}

    async def read(request: _StatusRequest | _BookRequest | _RecordRequest | _BackupRequest, timeout_s: float) -> bytes:
        try:
            if isinstance(request, _BackupRequest):  # write in a thread, so that a stalled disk cannot block the loop
                await asyncio.to_thread(save_backup_time, Path(operator.data_dir), request.completed)
                return b"saved"
            if isinstance(request, _StatusRequest) and (request.socket == NODE or request.socket in processes):
                return await read_status(run_dir / f"{request.socket}.sock", timeout_s)
            if isinstance(request, _BookRequest) and request.process in processes and request.partition in partitions:
                return await _read_book(run_dir, request)
            if isinstance(request, _RecordRequest) and request.process in processes:
                return msgspec.json.encode(await fetch_record(run_dir / f"{request.process}.sock", request.interrupt))
        except TimeoutError:
            return _TIMED_OUT
        except OSError:
            pass
        return _NOT_RUNNING

    async def answer(payload: bytes) -> bytes:
        try:
            request = _decode_request(payload)
        except ValueError:
            return _NOT_RUNNING
        if not isinstance(request, _PromptRequest):
            return await read(request, TIMEOUT_S)
        if len(set(request.sockets)) < len(request.sockets):
            return _NOT_RUNNING
        reads = (read(_StatusRequest(name), _PROMPT_S) for name in request.sockets)
        return msgspec.msgpack.encode(await asyncio.gather(*reads))

    async with select_engine(operator).open_relay(wait_s=0) as relay:
        if relay is not None and node is not None:
            relay.serve(relay.subjects.status(node), answer)
        yield

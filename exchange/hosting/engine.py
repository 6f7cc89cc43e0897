"""The stream engine of a venue, as processes and tools see it. `select_engine` is where it is chosen (decision 43).

NATS modules are imported only when they are used, so that a process on the local engine does not load them.

A `Relay` carries requests, such as status polls, between the hosts of a cluster over core NATS. It compresses its
messages, because a NATS server limits their size, and a gateway's status grows with the number of sessions.
"""

import asyncio
import os
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from exchange.hosting.local_storage import find_log_directories
from exchange.hosting.process_config import ProcessConfig
from exchange.streams.address import JetStreamAddress
from exchange.streams.api import History, StreamClient
from exchange.streams.limits import StreamLimits
from exchange.streams.local.client import LocalClient
from exchange.streams.local.history import LocalHistory
from exchange.streams.local.memory import MemoryServer

if TYPE_CHECKING:
    from exchange.streams.jetstream.connection import Connection

_POLL_S = 0.005
CONNECT_TIMEOUT_S = 10
_COMPRESSION_LEVEL = 1
SAVED_LOGS = "saved-logs"
"""The subdirectory of a cluster's backup that holds the logs."""


class MessageTooLargeError(ValueError):
    """A request or its reply exceeds the NATS server's `max_payload`."""


class Relay:
    """Sends requests to the other hosts of a cluster, and answers theirs, over one NATS connection."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self.subjects = connection.subjects

    @property
    def reason(self) -> str:
        """The reason that requests cannot be sent, or ""."""
        failed = self._connection.failed
        return str(failed.exception()) if failed.done() else self._connection.reason

    async def request(self, subject: str, payload: bytes, timeout_s: float) -> bytes:
        """Send a request, and return the reply.

        Raises ConnectionError if the relay is not connected, or if no reply arrives in time. Raises
        MessageTooLargeError if the request or the reply is too large.
        """
        if self.reason:
            raise ConnectionError(self.reason)
        message = self._compress(payload)
        reply = message and await self._connection.request(subject, message, timeout_s)
        if not reply:
            limit = f"the NATS server's max_payload of {self._connection.max_payload} bytes"
            raise MessageTooLargeError(f"the {'reply' if message else 'request'} exceeds {limit}")
        return zlib.decompress(reply)

    def serve(self, subject: str, answer: Callable[[bytes], Awaitable[bytes]]) -> None:
        """Answer the requests on a subject, concurrently. `answer` must not raise."""

        async def respond(message: bytes) -> bytes:
            try:
                return self._compress(await answer(zlib.decompress(message)))
            except zlib.error:
                return b""

        self._connection.serve(subject, respond)

    def _compress(self, payload: bytes) -> bytes:
        """Return the compressed payload, or b"" if that exceeds the NATS server's `max_payload`."""
        message = zlib.compress(payload, _COMPRESSION_LEVEL)
        return message if len(message) <= self._connection.max_payload else b""


@asynccontextmanager
async def open_relay(address: JetStreamAddress, user: str, wait_s: float = CONNECT_TIMEOUT_S) -> AsyncIterator[Relay]:
    """Yield a relay, which may not be connected yet. It keeps reconnecting in the background.

    First wait until the relay has connected or has tried every server, but for at most `wait_s`.
    """
    from exchange.streams.jetstream.connection import Connection

    connection = Connection(address, user)
    connection.start()
    try:
        deadline = asyncio.get_running_loop().time() + wait_s
        while asyncio.get_running_loop().time() < deadline:
            if connection.connected or connection.is_cluster_unreachable or connection.failed.done():
                break
            await asyncio.sleep(_POLL_S)
        yield Relay(connection)
    finally:
        await connection.close()


class Engine(Protocol):
    """A venue's stream engine, used with the identity and the access of one process."""

    is_clustered: bool
    """Whether the logs are on NATS servers, and indexers report their status.

    Otherwise the logs are in the data directory, and sequencers report their status.
    """
    stores_only_durable: bool
    """Whether every record in a `History` is durable. If so, a reader need not poll for the durable ends."""
    failover_s: int
    """The seconds of outage after which the venue counts as stopped.

    A normal failover, which is a sequencer restart or a leader election, takes less time than this.
    """

    def connect(self, memory: MemoryServer | None = None) -> dict[str, StreamClient]:
        """Return the client for each partition, not yet started. Partitions may share a client.

        `memory` is the in-memory server of this process's own sequencer, if it has one.
        """

    def load_history_code(self) -> None:
        """Import the modules that `open_history` would otherwise import on its first call."""

    def open_history(self) -> History:
        """Open the history of a running or stopped venue. Raises LogNotFoundError, another LogError, or OSError."""

    def open_relay(self, wait_s: float = CONNECT_TIMEOUT_S) -> AbstractAsyncContextManager[Relay | None]:
        """Open the relay to other hosts, waiting at most `wait_s` to connect. Yields None on a single host."""


def select_engine(config: ProcessConfig) -> Engine:
    """Return the engine that a process config names."""
    return _LocalEngine(config) if config.jetstream is None else _JetStreamEngine(config, config.jetstream)


class _LocalEngine:
    is_clustered = False
    stores_only_durable = False
    failover_s = 10

    def __init__(self, config: ProcessConfig) -> None:
        self._config = config

    def connect(self, memory: MemoryServer | None = None) -> dict[str, StreamClient]:
        config, limits = self._config, self._config.limits.select(StreamLimits)
        by_sequencer = {
            name: LocalClient(address, config.name, limits, memory=memory if name == config.name else None)
            for name, address in config.sequencers.items()
        }
        return {home.name: by_sequencer[home.sequencer] for home in config.partitions}

    def load_history_code(self) -> None:
        pass

    def open_history(self) -> History:
        return open_local_history(Path(self._config.data_dir))

    def open_relay(self, wait_s: float = CONNECT_TIMEOUT_S) -> AbstractAsyncContextManager[None]:
        return nullcontext()


class _JetStreamEngine:
    is_clustered = True
    stores_only_durable = True
    failover_s = 30

    def __init__(self, config: ProcessConfig, address: JetStreamAddress) -> None:
        self._config = config
        self._address = address

    def connect(self, memory: MemoryServer | None = None) -> dict[str, StreamClient]:
        from exchange.streams.jetstream.client import JetStreamClient

        config = self._config
        client = JetStreamClient(self._address, config.name, config.access, config.limits.select(StreamLimits))
        return {home.name: client for home in config.partitions}

    def load_history_code(self) -> None:
        import exchange.streams.jetstream.history  # noqa: F401

    def open_history(self) -> History:
        from exchange.streams.jetstream.history import JetStreamHistory

        config = self._config
        if has_saved_logs(Path(config.data_dir)):
            return open_saved_history(Path(config.data_dir))
        readable = {row.partition for row in config.access if row.reads}
        return JetStreamHistory(
            self._address, config.name, (it.name for it in config.partitions if it.name in readable)
        )

    def open_relay(self, wait_s: float = CONNECT_TIMEOUT_S) -> AbstractAsyncContextManager[Relay]:
        return open_relay(self._address, self._config.name, wait_s)


def has_saved_logs(directory: Path) -> bool:
    """Return whether a directory is the backup of a cluster."""
    return os.path.isdir(directory / SAVED_LOGS)


def open_saved_history(backup: Path) -> History:
    """Open the history in the backup of a cluster. Raises LogError or OSError."""
    from exchange.streams.jetstream.saved_log import SavedHistory

    return SavedHistory(backup / SAVED_LOGS)


def open_backup_history(backup: Path) -> History:
    """Open the history in a backup of either engine. Raises LogError or OSError."""
    return open_saved_history(backup) if has_saved_logs(backup) else open_local_history(backup)


def open_local_history(data_dir: Path) -> History:
    """Open the history in the data directory of a venue on the local engine. Raises like `Engine.open_history`."""
    return LocalHistory(find_log_directories(data_dir))

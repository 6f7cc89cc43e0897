"""The stream engine of a venue, as processes and tools see it. `select_engine` is where it is chosen (decision 113).

NATS modules are imported only when they are used, so that a process on the local engine does not load them.
"""

from contextlib import AbstractAsyncContextManager, nullcontext
from pathlib import Path
from typing import Protocol

from ordinal.exchange.hosting.local_storage import find_log_directories
from ordinal.exchange.hosting.process_config import ProcessConfig
from ordinal.exchange.hosting.relay import CONNECT_TIMEOUT_S, Relay, open_relay
from ordinal.exchange.streams.address import JetStreamAddress
from ordinal.exchange.streams.api import History, StreamClient
from ordinal.exchange.streams.limits import StreamLimits
from ordinal.exchange.streams.local.client import LocalClient
from ordinal.exchange.streams.local.history import LocalHistory


class Engine(Protocol):
    """A venue's stream engine, used with the identity and the access of one process."""

    is_clustered: bool
    """Whether servers with elected leaders hold the logs, and indexers report their status.

    Otherwise the logs are in the data directory, and their sequencers report it.
    """
    stores_only_settled: bool
    """Whether every record in a `History` is settled. It is then ahead of the ends that a status reports."""
    failover_s: int
    """An outage that outlasts a sequencer's restart or a leader election. After it, the venue counts as stopped."""

    def connect(self) -> dict[str, StreamClient]:
        """Create a client for each partition, not yet started. Partitions may share one."""

    def open_history(self) -> History:
        """Open the history of a running or stopped venue. Raises LogNotFoundError, another LogError, or OSError."""

    def open_relay(self, wait_s: float = CONNECT_TIMEOUT_S) -> AbstractAsyncContextManager[Relay | None]:
        """Open the relay to other hosts, waiting at most `wait_s` to connect. Yields None if there are no others."""


def select_engine(config: ProcessConfig) -> Engine:
    """Return the engine that a process config names."""
    return _LocalEngine(config) if config.jetstream is None else _JetStreamEngine(config, config.jetstream)


class _LocalEngine:
    is_clustered = False
    stores_only_settled = False
    failover_s = 10

    def __init__(self, config: ProcessConfig) -> None:
        self._config = config

    def connect(self) -> dict[str, StreamClient]:
        config, limits = self._config, self._config.limits.select(StreamLimits)
        by_sequencer = {name: LocalClient(address, config.name, limits) for name, address in config.sequencers.items()}
        return {home.name: by_sequencer[home.sequencer] for home in config.partitions}

    def open_history(self) -> History:
        return open_local_history(Path(self._config.data_dir))

    def open_relay(self, wait_s: float = CONNECT_TIMEOUT_S) -> AbstractAsyncContextManager[None]:
        return nullcontext()


class _JetStreamEngine:
    is_clustered = True
    stores_only_settled = True
    failover_s = 30

    def __init__(self, config: ProcessConfig, address: JetStreamAddress) -> None:
        self._config = config
        self._address = address

    def connect(self) -> dict[str, StreamClient]:
        from ordinal.exchange.streams.jetstream.client import JetStreamClient

        config = self._config
        client = JetStreamClient(self._address, config.name, config.access, config.limits.select(StreamLimits))
        return {home.name: client for home in config.partitions}

    def open_history(self) -> History:
        from ordinal.exchange.streams.jetstream.history import JetStreamHistory

        config = self._config
        readable = {row.partition for row in config.access if row.reads}
        return JetStreamHistory(
            self._address, config.name, (it.name for it in config.partitions if it.name in readable)
        )

    def open_relay(self, wait_s: float = CONNECT_TIMEOUT_S) -> AbstractAsyncContextManager[Relay]:
        return open_relay(self._address, self._config.name, wait_s)


def open_local_history(data_dir: Path) -> History:
    """Open the history in the data directory of a venue on the local engine. Raises like `Engine.open_history`."""
    return LocalHistory(find_log_directories(data_dir))

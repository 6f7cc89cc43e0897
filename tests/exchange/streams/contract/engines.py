"""The engines under test. The contract tests use only `Engine` and `exchange.streams.api`."""

import os
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import cached_property, partial
from pathlib import Path
from typing import Protocol

import pytest

from exchange.hosting.engine import open_local_history
from exchange.streams.api import (
    ClaimRejectedError,
    ClaimRejectReason,
    ExclusivePublication,
    History,
    StreamClient,
)
from exchange.streams.jetstream.client import JetStreamClient
from exchange.streams.jetstream.history import JetStreamHistory
from exchange.streams.limits import StreamLimits
from exchange.streams.local.client import LocalClient
from exchange.streams.local.memory import MemoryServer
from tests.kit.disks import HeldDisk
from tests.kit.local_streams import ACCESS, address, sequencer, started, written_size
from tests.kit.nats_cluster import NatsCluster

STREAM = "orders/ACME/ACME-1"


class Engine(Protocol):
    """An engine that hosts partition sym-1, with the permissions of `local_streams.ACCESS`."""

    delivers_before_durable: bool
    """Whether readers can receive records that a crash may still lose."""

    def running(self) -> AbstractAsyncContextManager[None]:
        """Run the servers. Stored records survive from one run to the next."""

    def client(self, process: str) -> AbstractAsyncContextManager[StreamClient]:
        """Run a started client."""

    def history(self) -> History:
        """Open the stored records."""

    def suspend_syncs(self) -> None:
        """Keep new records from becoming durable. They are lost if the run ends before `resume_syncs`."""

    def resume_syncs(self) -> None:
        """Let records become durable again."""


class LocalEngine:
    delivers_before_durable = True

    def __init__(self, directory: Path, is_in_memory: bool = False) -> None:
        self._directory = directory
        self._is_in_memory = is_in_memory
        self._disk = HeldDisk()

    @cached_property
    def _memory(self) -> MemoryServer | None:
        return MemoryServer() if self._is_in_memory else None

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with sequencer(self._directory, StreamLimits(inline_sync_bytes=1), self._disk, memory=self._memory):
            try:
                yield
            finally:
                loses_tail = self._disk.is_held()
                self.resume_syncs()
        if loses_tail:
            os.truncate(self._segment, self._durable_size)

    def client(self, process: str) -> AbstractAsyncContextManager[StreamClient]:
        return started(LocalClient(address(self._directory), process, StreamLimits(), memory=self._memory))

    def history(self) -> History:
        return open_local_history(self._directory)

    def suspend_syncs(self) -> None:
        self._disk.hold()
        self._segment = max(self._directory.glob("log/segment-*.log"))
        self._durable_size = written_size(self._segment)

    def resume_syncs(self) -> None:
        self._disk.release()


class JetStreamEngine:
    """One server, which restarts quickly. `tests/exchange/streams/jetstream` covers a cluster."""

    delivers_before_durable = False

    def __init__(self, directory: Path) -> None:
        self._cluster = NatsCluster(directory, 1, (entry.process for entry in ACCESS))

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        with self._cluster.running():
            await self._cluster.create_log("sym-1")
            yield

    def client(self, process: str) -> AbstractAsyncContextManager[StreamClient]:
        return started(JetStreamClient(self._cluster.address(), process, ACCESS, StreamLimits()))

    def history(self) -> History:
        return JetStreamHistory(self._cluster.address(), "observer", ("sym-1",))

    def suspend_syncs(self) -> None:
        self._cluster.pause("n0")

    def resume_syncs(self) -> None:
        self._cluster.resume("n0")


ENGINES: dict[str, Callable[[Path], Engine]] = {
    "local": LocalEngine,
    "memory": partial(LocalEngine, is_in_memory=True),
    "jetstream": JetStreamEngine,
}


async def own(connection: StreamClient, fencing_token: int = 0) -> ExclusivePublication:
    return await connection.claim("sym-1", STREAM, fencing_token, acknowledged=True)


async def reject_reason(connection: StreamClient, fencing_token: int = 0) -> ClaimRejectReason:
    with pytest.raises(ClaimRejectedError) as rejected:
        await own(connection, fencing_token)
    return rejected.value.reject_reason

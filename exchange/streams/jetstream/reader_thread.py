"""Reads logs for blocking callers, on a thread with its own event loop and NATS connection."""

import asyncio
import os
import threading
import weakref
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Generic, TypeVar

from ordinal.exchange.streams.address import JetStreamAddress
from ordinal.exchange.streams.api import LogError
from ordinal.exchange.streams.jetstream.connection import Connection
from ordinal.exchange.streams.jetstream.log_reader import LogReader
from ordinal.exchange.telemetry.reasons import reason_of

_UNAVAILABLE_S = 15.0
"""How long a read is retried. It outlasts a leader election."""
_RETRY_S, _CONNECTING_S = 0.1, 0.002
_Result = TypeVar("_Result")


class _Worker:
    """A running thread, with its event loop and connection."""

    def __init__(self, address: JetStreamAddress, process: str) -> None:
        self.loop = asyncio.SelectorEventLoop()
        self._stopping = asyncio.Event()
        self._logs: dict[str, LogReader] = {}
        started = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(address, process, started), name="history", daemon=True)
        self._thread.start()
        started.wait()

    def _run(self, address: JetStreamAddress, process: str, started: threading.Event) -> None:
        async def stay_connected() -> None:
            self._connection = Connection(address, process)
            self._connection.start()
            started.set()
            await self._stopping.wait()
            await self._connection.close()
            if self._connection.failed.done():
                self._connection.failed.exception()  # `read` has reported it

        with asyncio.Runner(loop_factory=lambda: self.loop) as runner:
            runner.run(stay_connected())

    def stop(self) -> None:
        self.loop.call_soon_threadsafe(self._stopping.set)
        if threading.current_thread() is not self._thread:  # the garbage collector can run on any thread
            self._thread.join()

    async def read(self, partition: str, read: Callable[[LogReader], Awaitable[_Result]]) -> _Result:
        connection, deadline = self._connection, self.loop.time() + _UNAVAILABLE_S
        if partition not in self._logs:
            self._logs[partition] = LogReader(connection, partition)
        while not connection.failed.done():
            try:
                return await read(self._logs[partition])
            except ConnectionError as error:
                # A cluster in which no server accepts the first connection is stopped, so waiting would not help.
                if (connection.is_cluster_unreachable and not connection.generation) or self.loop.time() > deadline:
                    reason = connection.reason or f"{reason_of(error)}; check that a quorum of NATS servers is running"
                    raise LogError(reason, retryable=True) from None
            await asyncio.sleep(_RETRY_S if connection.generation else _CONNECTING_S)
        raise LogError(str(connection.failed.exception()))


class PendingRead(Generic[_Result]):
    """A read that has been submitted."""

    def __init__(self, start: Callable[[], Future[_Result]]) -> None:
        self._start = start
        self._future = start()

    def result(self) -> _Result:
        """Wait for the result. Raises LogError, which is `retryable` if the cluster is unavailable."""
        if self._future.cancelled():  # by a fork
            self._future = self._start()
        return self._future.result()

    def cancel(self) -> None:
        """Abandon the read, if it has not finished."""
        with suppress(RuntimeError):  # the loop is closed
            self._future.cancel()


class ReaderThread:
    """Starts its thread on demand, and stops it when this object is freed and before the process forks."""

    def __init__(self, address: JetStreamAddress, process: str) -> None:
        self._address = address
        self._process = process
        self._workers: list[_Worker] = []
        """The running worker, if any. The finalizer shares this list."""
        weakref.finalize(self, _stop_workers, self._workers)
        _readers.add(self)

    def submit(self, partition: str, read: Callable[[LogReader], Awaitable[_Result]]) -> PendingRead[_Result]:
        """Start a read of a partition's log. It is repeated after a ConnectionError, for a limited time."""

        def start() -> Future[_Result]:
            if not self._workers:
                self._workers.append(_Worker(self._address, self._process))
            (worker,) = self._workers
            return asyncio.run_coroutine_threadsafe(worker.read(partition, read), worker.loop)

        return PendingRead(start)

    def stop(self) -> None:
        """Disconnect and end the thread, until the next read."""
        _stop_workers(self._workers)


def _stop_workers(workers: list[_Worker]) -> None:
    while workers:
        workers.pop().stop()


def _stop_readers() -> None:
    for reader in list(_readers):
        reader.stop()


_readers: weakref.WeakSet[ReaderThread] = weakref.WeakSet()
# A child would inherit the socket and any lock that the thread holds, but not the thread.
os.register_at_fork(before=_stop_readers)

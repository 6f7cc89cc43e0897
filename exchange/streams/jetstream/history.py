"""Reads past records on the JetStream engine, through the `History` interface.

To read a range of records, a history loads the fold from the last index entry before the range, and applies the log's
messages from there.

The interface is synchronous, so the logs are read on a thread with its own event loop and NATS connection. A history
sees the logs as they were at the last `refresh`. This is its *view*.
"""

import asyncio
import threading
import weakref
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from functools import partial

from exchange.records.partitions import COMMAND
from exchange.records.positions import End, Position, Record, StreamEnd, StreamPosition
from exchange.runtime.reasons import reason_of
from exchange.streams.address import JetStreamAddress
from exchange.streams.api import LogError, LogNotFoundError, ReadRun, StoredPartition
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.excerpts import StartupReader, find_excerpt_start, is_startup_stream
from exchange.streams.jetstream.fold import EPOCH, PartitionFold, copy_fold
from exchange.streams.jetstream.log_admin import deleted_log_error, list_created_partitions
from exchange.streams.jetstream.log_info import LogInfo
from exchange.streams.jetstream.log_reader import BATCH_MESSAGES, Floor, LogMissingError, NatsLogReader
from exchange.streams.jetstream.messages import NatsLogEntry
from exchange.streams.jetstream.stream_reader import StreamReader

_CURSORS, _NEAR_RECORDS = 4, 2048
"""The number of cached cursors per partition, and the maximum distance, in records, for reusing a cursor.

A cursor is the fold at the point where a read ended. A later read continues from a cursor if it starts at most
_NEAR_RECORDS records further on. That saves a search of the index.
"""
_CACHED_BATCHES = 4
"""The number of fetched batches of messages to cache. Only the first batch of each read is cached.

The cache speeds up a binary search over the records, because the last ten steps of such a search all read the same
batch.
"""
_UNAVAILABLE_S = 15.0
"""The seconds for which a read is retried after a ConnectionError. This is longer than a leader election takes."""
_RETRY_S, _CONNECTING_S = 0.1, 0.002


class FoldedHistory(ABC):
    """Computes the records of `partitions` from their logs. A subclass reads the logs from NATS or from a backup."""

    def __init__(self, partitions: Iterable[str]) -> None:
        self._cursors = {name: deque[PartitionFold](maxlen=_CURSORS) for name in partitions}
        self._folds: dict[str, PartitionFold] = {}

    def _set_view(self, folds: dict[str, PartitionFold]) -> None:
        self._folds = folds
        self.partitions = {name: _describe(fold) for name, fold in folds.items()}

    def records(self, partition: str, first: Position = Position(0), end: End | None = None) -> Iterator[Record]:
        """Iterate over a partition's records from `first` to `end`."""
        end = self.partitions[partition].end if end is None else end
        return _split_runs(self.runs(partition, first, end, lambda _: True))

    def runs(self, partition: str, first: Position, end: End, wants: Callable[[str], bool]) -> Iterator[ReadRun]:
        """Iterate over a partition's runs of records from `first` to `end`, in the streams that `wants` accepts."""
        runs = self._read_range(partition, first, min(end, self.partitions[partition].end))
        return (run for run in runs if wants(run.stream))

    def search(self, partition: str, first: Position, end: End, patterns: Collection[bytes]) -> Iterator[Record]:
        """Iterate over the records from `first` to `end` whose payload contains any of `patterns`."""
        runs = self.runs(partition, first, end, lambda _: True)
        candidates = (run for run in runs if _contains_any(b"".join(run.payloads), patterns))
        return (record for record in _split_runs(candidates) if _contains_any(record.payload, patterns))

    def stream_records(
        self, partition: str, stream: str, first: StreamPosition = StreamPosition(0)
    ) -> Iterator[Record]:
        """Iterate over a stream's records from `first`."""
        end = self.partitions[partition].stream_ends.get(stream, 0) if partition in self.partitions else 0
        if first >= end:
            return iter(())
        read = self._read_startup_stream if is_startup_stream(partition, stream) else self._read_stream
        records = _split_runs(read(partition, stream, first, end))
        return (record for record in records if first <= record.stream_position < end)

    def _read_range(self, partition: str, first: Position, end: End) -> Iterator[ReadRun]:
        if first >= end:
            return
        cursors = self._cursors[partition]
        fold = next((cursor for cursor in reversed(cursors) if 0 <= first - cursor.end <= _NEAR_RECORDS), None)
        if fold is None or fold.sequence < self._fetch_floor(partition).fold.sequence:
            fold = self._find_fold(partition, lambda fold: fold.end <= first)
        else:
            index = next(index for index, cursor in enumerate(cursors) if cursor is fold)
            del cursors[index]  # not `remove`, which compares by value and might delete another, equal fold
        for entries in self._read_batches(partition, fold.sequence):
            for entry in entries:
                for run in fold.apply(entry):
                    start, stop = max(0, first - run.position), min(len(run.payloads), end - run.position)
                    if start < stop:
                        yield run if stop - start == len(run.payloads) else run.slice(start, stop)
                if fold.end >= end:
                    cursors.append(fold)
                    return

    def _read_stream(self, partition: str, stream: str, first: int, end: int) -> Iterator[ReadRun]:
        """Yield one stream's runs of records, from the stream position `first` to `end`.

        The runs may include records before and after that range. Whenever a batch of the log has no record of the
        stream, use the index to skip ahead to the stream's next record.
        """
        fold = PartitionFold(partition)
        while True:
            found = self._find_fold(partition, partial(_is_before, stream, max(first, fold.end_of(stream))))
            fold = max(fold, found, key=lambda fold: fold.sequence)
            for entries in self._read_batches(partition, fold.sequence):
                runs = [run for entry in entries for run in fold.apply(entry) if run.stream == stream]
                yield from runs
                if fold.end_of(stream) >= end:
                    return
                if not runs:
                    break

    @abstractmethod
    def _fetch_floor(self, partition: str) -> Floor:
        """Return the partition's current floor, below which retention removes messages."""

    @abstractmethod
    def _read_startup_stream(self, partition: str, stream: str, first: int, end: int) -> Iterator[ReadRun]:
        """Yield the records of a start-up stream, such as reference data, from the stream position `first` to `end`.

        Retention never removes these streams, so the range may lie below the floor. The runs may extend beyond the
        range.
        """

    @abstractmethod
    def _find_fold(self, partition: str, accepts: Callable[[PartitionFold], bool]) -> PartitionFold:
        """Return the fold of the last index entry for which `accepts` is true. See `NatsLogReader.find_fold`."""

    @abstractmethod
    def _read_batches(self, partition: str, sequence: int) -> Iterator[list[NatsLogEntry]]:
        """Yield the log's messages after `sequence` in batches, up to the last message that this history has seen."""


class JetStreamHistory(FoldedHistory):
    """Reads the past records of `partitions` from a running NATS cluster. Partitions without a log are left out.

    `process` is the user name with which it logs in to NATS. Use a history from only one thread at a time.
    """

    def __init__(self, address: JetStreamAddress, process: str, partitions: Iterable[str]) -> None:
        super().__init__(partitions)
        self._venue = address.venue
        self._batches = deque[tuple[tuple[str, int], list[NatsLogEntry]]](maxlen=_CACHED_BATCHES)
        self._thread = ReaderThread(address, process)
        try:
            self.refresh()
        except BaseException:
            # Stop the reader thread explicitly. It normally stops when this object is freed, but the exception's
            # traceback keeps this object alive.
            self._thread.stop()
            raise

    def refresh(self) -> None:
        """Make the records stored since the last refresh readable. Raises LogNotFoundError or another LogError."""
        self._batches.clear()
        calls = {name: self._thread.submit(name, partial(_capture, self._folds.get(name))) for name in self._cursors}
        try:
            found = {name: captured for name, call in calls.items() if (captured := call.result()) is not None}
        finally:
            for call in calls.values():
                call.cancel()
        if not found:
            raise LogNotFoundError(f"the NATS cluster has no logs of venue {self._venue}")
        created = list_created_partitions(found[COMMAND][0]) if COMMAND in found else set()
        for name in sorted((created | self._folds.keys()) & (calls.keys() - found.keys())):
            # This log was not found, although it was seen before or the command partition lists it as created. Ask
            # again before reporting it as deleted. The requests above run concurrently, so an indexer may have created
            # and listed the log just after it was looked for.
            if (captured := self._thread.submit(name, partial(_capture, None)).result()) is None:
                raise deleted_log_error(self._venue, name)
            found[name] = captured
        self._set_view({name: fold for name, (_, fold) in found.items()})

    def copy_fold(self, partition: str) -> PartitionFold:
        """Return a copy of a partition's fold, as of the last `refresh`."""
        return copy_fold(self._folds[partition])

    def find_floors(self) -> dict[str, StoredPartition]:
        """Return the state at the floor of each partition from which retention has removed records."""
        floors = {name: self._fetch_floor(name).fold for name in self.partitions}
        return {name: _describe(fold) for name, fold in floors.items() if fold.end}

    def read_payloads(self, partition: str, stream: str, first: StreamPosition, end: StreamEnd) -> list[bytes]:
        """Return a stream's payloads from `first` to `end`, including any that retention has kept below the floor."""

        async def read(log: NatsLogReader) -> list[bytes]:
            reader, payloads = StreamReader(log), list[bytes]()
            while (position := StreamPosition(first + len(payloads))) < end:
                payloads += await reader.read(self._folds[partition], stream, position, end - position)
            return payloads[: end - first]

        return self._thread.submit(partition, read).result()

    def _fetch_floor(self, partition: str) -> Floor:
        return self._thread.submit(partition, NatsLogReader.fetch_floor).result()

    def _read_startup_stream(self, partition: str, stream: str, first: int, end: int) -> Iterator[ReadRun]:
        fold = self._folds[partition]
        reader = StartupReader(fold, (stream,), find_excerpt_start(fold, stream, first))
        while first < end and not reader.is_done:
            for run in self._thread.submit(partition, reader.read_runs).result():
                first = max(first, run.first + len(run.payloads))
                yield run

    def _find_fold(self, partition: str, accepts: Callable[[PartitionFold], bool]) -> PartitionFold:
        return self._thread.submit(partition, lambda log: log.find_fold(accepts)).result()

    def _read_batches(self, partition: str, sequence: int) -> Iterator[list[NatsLogEntry]]:
        """Yield the log's messages after `sequence` in batches.

        From the second batch on, the next batch is prefetched while the caller handles the current one. Prefetching
        starts only then, because a short read needs just one batch.
        """
        last = self._folds[partition].sequence
        assert sequence < last, "callers read only records that are in the view"

        def submit(after: int) -> PendingRead[list[NatsLogEntry]]:
            return self._thread.submit(partition, lambda log: log.fetch_next(after, last))

        if (entries := dict(self._batches).get((partition, sequence))) is None:
            entries = submit(sequence).result()
            self._batches.append(((partition, sequence), entries))
        yield entries
        ahead = submit(entries[-1].sequence) if entries[-1].sequence < last else None
        try:
            while ahead is not None:
                entries = ahead.result()
                ahead = submit(entries[-1].sequence) if entries[-1].sequence < last else None
                yield entries
        finally:
            if ahead is not None:
                ahead.cancel()


async def _capture(fold: PartitionFold | None, log: NatsLogReader) -> tuple[LogInfo, PartitionFold] | None:
    """Return the leader's info about a log, and the fold at the log's current end. Return None if there is no log.

    `fold` is the fold that an earlier call returned, if any. If it is close enough to the log's end, it is updated in
    place and returned.
    """
    try:
        info = await log.fetch_info()
    except LogMissingError:
        return None
    log.check_current(info)
    last = info.state.last_seq
    floor = await log.fetch_floor()
    if fold is None or fold.sequence < max(floor.fold.sequence, last - 2 * BATCH_MESSAGES):
        fold = await log.find_fold()
    while fold.sequence < last:
        for entry in await log.fetch_next(fold.sequence, last):
            fold.apply(entry)
    return info, fold


def _describe(fold: PartitionFold) -> StoredPartition:
    return StoredPartition(
        epoch=EPOCH,
        end=fold.end,
        stream_ends={stream: state.end for stream, state in fold.streams.items()},
        lost_ranges=tuple(fold.lost_ranges),
        last_time=fold.sequencing_time,
        fencing_tokens={stream: state.fencing_token for stream, state in fold.streams.items() if state.fencing_token},
    )


def _is_before(stream: str, first: int, fold: PartitionFold) -> bool:
    return fold.end_of(stream) <= first


def _contains_any(data: bytes, patterns: Collection[bytes]) -> bool:
    return any(pattern in data for pattern in patterns)


def _split_runs(runs: Iterable[ReadRun]) -> Iterator[Record]:
    for run in runs:
        yield from run.records()


class _Worker:
    """The background thread that reads the logs, with its own event loop and NATS connection."""

    def __init__(self, address: JetStreamAddress, process: str) -> None:
        self.loop = asyncio.SelectorEventLoop()
        self._stopping = asyncio.Event()
        self._logs: dict[str, NatsLogReader] = {}
        started: Future[None] = Future()
        self._thread = threading.Thread(target=self._run, args=(address, process, started), name="history", daemon=True)
        self._thread.start()
        started.result()

    def _run(self, address: JetStreamAddress, process: str, started: Future[None]) -> None:
        async def stay_connected() -> None:
            try:
                self._connection = Connection(address, process)
                self._connection.start()
            except Exception as error:
                started.set_exception(error)
                return
            started.set_result(None)
            await self._stopping.wait()
            await self._connection.close()
            if self._connection.failed.done():
                self._connection.failed.exception()  # stop asyncio from logging the error, because `read` reports it

        with asyncio.Runner(loop_factory=lambda: self.loop) as runner:
            runner.run(stay_connected())

    def stop(self) -> None:
        self.loop.call_soon_threadsafe(self._stopping.set)
        # Wait for the worker's thread to end, unless this call is running on it: a thread cannot join itself. The call
        # can run on any thread, because the garbage collector may make it.
        if threading.current_thread() is not self._thread:
            self._thread.join()

    async def read[Result](self, partition: str, read: Callable[[NatsLogReader], Awaitable[Result]]) -> Result:
        connection, deadline = self._connection, self.loop.time() + _UNAVAILABLE_S
        if partition not in self._logs:
            self._logs[partition] = NatsLogReader(connection, partition)
        while not connection.failed.done():
            try:
                return await read(self._logs[partition])
            except ConnectionError as error:
                # Give up after the deadline. Give up at once if every server has been tried and none has ever accepted
                # a connection, because the cluster is then probably not running.
                if (connection.is_cluster_unreachable and not connection.generation) or self.loop.time() > deadline:
                    reason = connection.reason or f"{reason_of(error)}; check that a quorum of NATS servers is running"
                    raise LogError(reason, retryable=True) from None
            await asyncio.sleep(_RETRY_S if connection.generation else _CONNECTING_S)
        raise LogError(str(connection.failed.exception()))


class PendingRead[Result]:
    """The future result of a read that runs on the background thread."""

    def __init__(self, future: Future[Result]) -> None:
        self._future = future

    def result(self) -> Result:
        """Wait for the result. Raises LogError, which is `retryable` if the cluster is unavailable."""
        return self._future.result()

    def cancel(self) -> None:
        """Abandon the read, if it has not finished."""
        with suppress(RuntimeError):  # raised if the thread's event loop is already closed
            self._future.cancel()


class ReaderThread:
    """Runs reads on a background thread. The thread starts on demand, and stops when this object is freed."""

    def __init__(self, address: JetStreamAddress, process: str) -> None:
        self._address = address
        self._process = process
        self._workers: list[_Worker] = []
        """The running worker, as a list of at most one item.

        The finalizer holds this list, so that it can stop the worker without a reference that would keep `self` alive.
        """
        weakref.finalize(self, _stop_workers, self._workers)

    def __reduce__(self) -> tuple[type[ReaderThread], tuple[JetStreamAddress, str]]:
        """Pickle only the settings, so that a history can be sent to another process and start a thread there."""
        return ReaderThread, (self._address, self._process)

    def submit[Result](self, partition: str, read: Callable[[NatsLogReader], Awaitable[Result]]) -> PendingRead[Result]:
        """Start to run `read` on the background thread. After a ConnectionError, it is retried for a limited time."""
        if not self._workers:
            self._workers.append(_Worker(self._address, self._process))
        (worker,) = self._workers
        return PendingRead(asyncio.run_coroutine_threadsafe(worker.read(partition, read), worker.loop))

    def stop(self) -> None:
        """Disconnect and end the thread. The next read starts a new thread."""
        _stop_workers(self._workers)


def _stop_workers(workers: list[_Worker]) -> None:
    while workers:
        workers.pop().stop()

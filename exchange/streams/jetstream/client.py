"""The JetStream engine's `StreamClient`: one connection, and a fold of each partition that the process uses."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial

from ordinal.exchange.records.positions import Epoch, Position, StreamPosition
from ordinal.exchange.streams.access import Access, AccessTable
from ordinal.exchange.streams.address import JetStreamAddress
from ordinal.exchange.streams.api import (
    NEXT_TOKEN,
    ClaimRejectedError,
    ClaimRejectReason,
    PartitionState,
    ReadRun,
    StreamBatch,
    StreamClientError,
    SubscriptionHandler,
    retry_until_connected,
)
from ordinal.exchange.streams.jetstream.connection import Connection
from ordinal.exchange.streams.jetstream.fold import EPOCH, StreamFold
from ordinal.exchange.streams.jetstream.messages import LogEntry, Release, Share
from ordinal.exchange.streams.jetstream.outbox import RESEND_S, Outbox
from ordinal.exchange.streams.jetstream.ownership import Ownership
from ordinal.exchange.streams.jetstream.publication import JetStreamPublication
from ordinal.exchange.streams.jetstream.stream_reader import StreamReader
from ordinal.exchange.streams.jetstream.tailer import RETRY_S, JetStreamSubscription, LogTailer
from ordinal.exchange.streams.limits import StreamLimits
from ordinal.exchange.telemetry.log import logger
from ordinal.exchange.telemetry.reasons import reason_of

_LINGER_S = 2.0
"""How long `close` waits for staged records to settle."""
log = logger()


class _Partition:
    """A client's readers and writers of one partition, which share one tailer."""

    def __init__(self, connection: Connection, name: str, limits: StreamLimits) -> None:
        self.name = name
        self.tailer = LogTailer(connection, name, self)
        self.outbox = Outbox(connection, self.tailer, limits.record_bytes)
        self.stream_reader = StreamReader(self.tailer.log)
        self.subscriptions: list[JetStreamSubscription] = []
        self._connection = connection
        self._deliveries: list[asyncio.Task[None]] = []

    @property
    def reason(self) -> str:
        is_confirmed = all(subscription.is_confirmed for subscription in self.subscriptions)
        return self.tailer.reason or self.outbox.reason or ("" if is_confirmed else f"subscribing to {self.name}")

    def add_subscription(self, subscription: JetStreamSubscription) -> None:
        self.subscriptions.append(subscription)
        self._deliveries.append(self._connection.spawn(subscription.run()))

    def end_subscriptions(self) -> None:
        self.subscriptions.clear()
        for task in self._deliveries:
            task.cancel()

    def on_entry(self, entry: LogEntry, runs: Sequence[ReadRun]) -> None:
        if entry.attempt is not None:
            self.outbox.on_attempt(entry.attempt.stream, runs)
        if runs:
            for subscription in self.subscriptions:
                subscription.on_appended(runs, entry.size)

    def on_batch_end(self) -> None:
        self.outbox.on_batch_end()
        for subscription in self.subscriptions:
            subscription.on_batch_end()


class JetStreamClient:
    """Connects one process to all partitions of a venue. `StreamClient` documents the methods.

    The server restricts writes by stream, but reads only by partition. The client checks `access` in full, so that a
    process behaves the same on both engines.
    """

    def __init__(self, address: JetStreamAddress, process: str, access: Iterable[Access], limits: StreamLimits) -> None:
        self._access = AccessTable(access)
        self._process = process
        self._limits = limits
        self._connection = Connection(address, process)
        self._ownership = Ownership(self._connection, limits.owner_grace_ms / 1000, self._find_publication)
        self._partitions: dict[str, _Partition] = {}
        self.failed = self._connection.failed

    @property
    def connected(self) -> bool:
        """Whether every partition in use has a reachable leader, and every subscription is confirmed."""
        return not self.reason

    @property
    def reason(self) -> str:
        """The reason that the client is disconnected, or ""."""
        return self._connection.reason or next(filter(None, (each.reason for each in self._partitions.values())), "")

    def start(self) -> None:
        """Connect, and fail over whenever the connection is lost."""
        self._connection.start()

    async def close(self) -> None:
        """Wait briefly for the staged records to settle, release all streams and disconnect."""
        if self._connection.connected:
            with suppress(TimeoutError):
                async with asyncio.timeout(_LINGER_S):
                    await asyncio.gather(*map(self._release_streams, self._partitions.values()))
        await self._connection.close()

    async def _release_streams(self, partition: _Partition) -> None:
        partition.end_subscriptions()
        for publication in list(partition.outbox.publications.values()):
            publication.on_appended = publication.on_lost = publication.on_wanted = None
        while any(publication.retained_bytes for publication in partition.outbox.publications.values()):
            await partition.tailer.wait_for_change()
        streams = partition.tailer.fold.streams
        owned = {name: state for name, state in streams.items() if state.owner == self._ownership.identity}
        for name, state in owned.items():
            partition.outbox.send(Release(partition.name, name, state.fencing_token))
        while any(state.owner == self._ownership.identity for state in owned.values()):
            await partition.tailer.wait_for_change()

    def fail(self, error: Exception) -> None:
        """Report a fatal error and disconnect."""
        self._connection.fail(error)

    def epoch(self, partition: str) -> Epoch | None:
        """Return the only epoch, or None before the first connection."""
        return EPOCH if self._connection.generation else None

    def _partition(self, name: str) -> _Partition:
        if name not in self._partitions:
            self._partitions[name] = _Partition(self._connection, name, self._limits)
        return self._partitions[name]

    # --- writing

    def publication(self, partition: str, stream: str, tag: str | None, from_end: bool = False) -> JetStreamPublication:
        """Return this client's publication of a stream, which opens in the background."""
        opened = self._partition(partition)
        publication = opened.outbox.publications.get(stream)
        if publication is None:
            publication = JetStreamPublication(opened.outbox, partition, stream, tag, from_end)
            opened.outbox.publications[stream] = publication
            try:
                self._check_may_write(opened, stream)
            except StreamClientError as error:
                self.fail(error)
            else:
                self._connection.spawn(self._open(opened, publication))
        return publication

    async def _open(self, partition: _Partition, publication: JetStreamPublication) -> None:
        if publication.tag is None:
            state = await self._claim_when_free(partition, publication.name)
            lost = StreamClientError(f"{partition.name} {publication.name} has been taken over by another writer")
            publication.on_lost = partial(self.fail, lost)
        else:
            state = await self._share(partition, publication.name)
        publication.open(state)
        partition.tailer.wake_waiters()

    async def _claim_when_free(self, partition: _Partition, stream: str) -> StreamFold:
        logged = ""
        while True:
            try:
                return await self._ownership.claim(partition.tailer, partition.outbox, stream, NEXT_TOKEN, True)
            except ClaimRejectedError as error:
                if error.reject_reason == ClaimRejectReason.TAGGED:
                    raise StreamClientError(reason_of(error)) from error
                if reason_of(error) != logged:
                    log.warning(
                        "stream not opened yet", partition=partition.name, stream=stream, reason=reason_of(error)
                    )
                    logged = reason_of(error)
            await asyncio.sleep(RETRY_S)

    async def _share(self, partition: _Partition, stream: str) -> StreamFold:
        tailer = partition.tailer
        if not tailer.is_open:
            await retry_until_connected(tailer.sync)
        while (state := tailer.fold.streams.get(stream)) is None or not state.is_shared:
            if state is not None and state.fencing_token:
                raise StreamClientError(f"{partition.name} {stream} has a single writer and cannot have replicas")
            partition.outbox.send(Share(partition.name, stream))
            await tailer.wait_until(lambda: tailer.fold.streams.get(stream, StreamFold()).is_shared, RESEND_S)
        return state

    async def claim(
        self,
        partition: str,
        stream: str,
        fencing_token: int = NEXT_TOKEN,
        acknowledged: bool = False,
        is_wanted: bool = False,
    ) -> JetStreamPublication:
        """Take ownership of a stream. Only a claim with `is_wanted` takes it over from an owner that is silent."""
        opened = self._partition(partition)
        self._check_may_write(opened, stream)
        former = opened.outbox.publications.get(stream)
        if former is not None:
            await former.drain()
        state = await self._ownership.claim(opened.tailer, opened.outbox, stream, fencing_token, is_wanted)
        if (former := opened.outbox.publications.get(stream)) is not None:
            former.mark_lost()
        publication = JetStreamPublication(opened.outbox, partition, stream, None, from_end=True)
        opened.outbox.publications[stream] = publication
        publication.open(state)
        return publication

    def _find_publication(self, partition: str, stream: str) -> JetStreamPublication | None:
        opened = self._partitions.get(partition)
        return None if opened is None else opened.outbox.publications.get(stream)

    def _check_may_write(self, partition: _Partition, stream: str) -> None:
        limits, streams = self._limits, partition.tailer.fold.streams
        if not self._access.may_write(self._process, partition.name, stream):
            raise StreamClientError(f"{self._process} may not write {partition.name} {stream}")
        if len(stream.encode()) > limits.stream_name_bytes:
            raise StreamClientError(f"{stream!r} is longer than stream_name_bytes = {limits.stream_name_bytes}")
        if stream not in streams and len(streams) >= limits.streams_per_partition:
            raise StreamClientError(
                f"{partition.name} {stream} would exceed streams_per_partition = {limits.streams_per_partition}"
            )

    # --- reading

    def subscribe(
        self,
        partition: str,
        handler: SubscriptionHandler,
        level: int,
        first: Position | None,
        streams: tuple[str, ...] | None = None,
        wants: Callable[[str], bool] | None = None,
        interval_ms: int = 0,
        replica_group: str = "",
    ) -> JetStreamSubscription:
        """Subscribe to a partition. `level` and `replica_group` make no difference on this engine."""
        opened = self._partition(partition)
        subscription = JetStreamSubscription(opened.tailer, handler, first, streams, wants, interval_ms)
        try:
            self._check_may_read(partition, streams)
        except StreamClientError as error:
            self.fail(error)
        else:
            opened.add_subscription(subscription)
        return subscription

    async def read_stream(
        self, partition: str, stream: str, first: StreamPosition, max_records: int | None = None
    ) -> StreamBatch:
        """Return a batch of a stream's records, starting at `first`."""
        self._check_may_read(partition, (stream,))
        opened = self._partition(partition)
        tailer = opened.tailer
        if tailer.reason or first >= tailer.fold.end_of(stream):
            await tailer.sync()
        if first >= tailer.fold.end_of(stream):
            return StreamBatch([], True)
        payloads = await opened.stream_reader.read(tailer.fold, stream, first, max_records)
        # The server may be ahead of the fold, and a caller must not see records before its subscription does.
        end = tailer.fold.end_of(stream)
        return StreamBatch(payloads[: end - first], first + len(payloads) >= end)

    async def state(self, partition: str, streams: tuple[str, ...] | None = None) -> PartitionState:
        """Return the ends of a partition and its streams, including every record committed before this call."""
        if not self._access.may_see_ends(self._process, partition, streams or ()):
            raise StreamClientError(f"{self._process} may not read {streams or 'the state'} of {partition}")
        tailer = self._partition(partition).tailer
        await tailer.sync()
        fold = tailer.fold
        if streams is None:
            streams = tuple(
                name for name in fold.streams if self._access.may_see_ends(self._process, partition, [name])
            )
        ends = {name: fold.end_of(name) for name in streams if name in fold.streams}
        return PartitionState(EPOCH, fold.end, fold.end, ends, ends)

    def _check_may_read(self, partition: str, streams: tuple[str, ...] | None) -> None:
        if not self._access.may_read(self._process, partition, streams):
            raise StreamClientError(
                f"{self._process} may not read {'all' if streams is None else streams} of {partition}"
            )

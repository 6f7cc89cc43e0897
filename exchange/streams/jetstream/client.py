"""The JetStream engine's `StreamClient`: one connection, a fold of each partition in use, and claims (decision 20).

Before it claims a stream, a client *probes* the current owner, to ask whether the stream is still in use. A probe is a
core NATS request, which needs no leader. So a leader election does not make an owner look dead.

A probe only decides whether a claim is attempted, and a wrong verdict is safe. The fold ignores every append that lacks
the stream's highest fencing token.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import msgspec

from exchange.records.positions import Epoch, Position, StreamEnd, StreamPosition
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import MonotonicSeconds
from exchange.streams.access import Access, AccessTable
from exchange.streams.address import JetStreamAddress
from exchange.streams.api import (
    NEXT_TOKEN,
    ClaimRejectedError,
    ClaimRejectReason,
    Detail,
    PartitionState,
    ReadRun,
    StreamBatch,
    StreamClientError,
    StreamSample,
    SubscriptionHandler,
    retry_until_connected,
)
from exchange.streams.jetstream.catch_up import RETRY_S
from exchange.streams.jetstream.connection import Connection, NoRespondersError, status_of
from exchange.streams.jetstream.filtered_tailer import FilteredTailer
from exchange.streams.jetstream.fold import EPOCH, StreamFold
from exchange.streams.jetstream.messages import Append, Claim, NatsLogEntry, Release, Share, decode_attempt
from exchange.streams.jetstream.outbox import RESEND_S, ROUND_STREAMS, Outbox
from exchange.streams.jetstream.publication import JetStreamPublication
from exchange.streams.jetstream.stream_reader import StreamReader
from exchange.streams.jetstream.subscription import JetStreamSubscription
from exchange.streams.limits import StreamLimits
from exchange.telemetry.log import logger

_LINGER_S = 2.0
"""How long `close` waits for staged records to become durable."""
_PROBE_TIMEOUT_S = 0.5
_SAMPLE_TIMEOUT_S, _SAMPLE_SENDS = 3.0, 12
"""The timeout of a sample, and how often its request is sent. Each send goes to a random server, which may be down."""
_DRAIN_TIMEOUT_S = 0.25
"""How long the owner of a released stream delays its answer to a probe, so that its last records can become durable."""
_SILENCE_GAP_S = 5.0
"""The longest time between two unanswered probes of an owner for which its silence still counts as continuous."""
_HELD, _FREE = b"held", b"free"
log = logger()


class _Partition:
    """A client's readers and writers of one partition, which share one tailer."""

    def __init__(self, connection: Connection, name: str, limits: StreamLimits) -> None:
        self.name = name
        self.tailer = FilteredTailer(connection, name, self, needs=self)
        self.outbox = Outbox(connection, self.tailer, limits.record_bytes)
        self.stream_reader = StreamReader(self.tailer.log)
        self.subscriptions: list[JetStreamSubscription] = []
        self._connection = connection
        self._deliveries: list[asyncio.Task[None]] = []
        self._unshared: list[JetStreamPublication] = []
        """The replicas' publications that are not open yet. The task `_share_all` runs while this list is not empty."""

    @property
    def reason(self) -> str:
        is_confirmed = all(subscription.is_confirmed for subscription in self.subscriptions)
        return self.tailer.reason or self.outbox.reason or ("" if is_confirmed else f"subscribing to {self.name}")

    def list_read_streams(self) -> list[str]:
        return [stream for subscription in self.subscriptions for stream in subscription.followed]

    def list_written_streams(self) -> list[str]:
        """Return the streams that this process still writes.

        A released stream is left out once its records are durable. Otherwise a gateway would keep following every
        session that it has ever served.
        """
        publications = self.outbox.publications.values()
        return [it.name for it in publications if not it.lost and (it.retained_bytes or not it.is_released)]

    def needs_positions(self, stream: str) -> bool:
        return any(subscription.needs_positions(stream) for subscription in self.subscriptions)

    def add_subscription(self, subscription: JetStreamSubscription) -> None:
        self.subscriptions.append(subscription)
        self._deliveries.append(self._connection.spawn(subscription.run()))

    def end_subscriptions(self) -> None:
        self.subscriptions.clear()
        for task in self._deliveries:
            task.cancel()

    def share(self, publication: JetStreamPublication) -> None:
        """Open a replica's publication in the background."""
        self._unshared.append(publication)
        if len(self._unshared) == 1:
            self._connection.spawn(self._share_all())

    async def _share_all(self) -> None:
        """Open the pending publications, a limited number at a time.

        The limit is needed because one news item can open a stream for every member.
        """
        while publications := self._unshared[:ROUND_STREAMS]:
            await retry_until_connected(partial(self.tailer.start_following, [each.name for each in publications]))
            await self._share_round(publications)
            self._unshared[: len(publications)] = [each for each in publications if not each.is_open]

    async def _share_round(self, publications: Sequence[JetStreamPublication]) -> None:
        """Send a `Share` for each stream that needs one, and open each publication once the fold shows it as shared.

        Stop at the first stream whose `Share` times out. The caller retries the rest.
        """
        for publication in publications:
            if not self._is_shared(publication.name):
                self.outbox.send(Share(self.name, publication.name))
        for publication in publications:
            await self.tailer.known.wait_until(partial(self._is_shared, publication.name), RESEND_S)
            if not self._is_shared(publication.name):
                return
            publication.open(self.tailer.known.state_of(publication.name))
            self.tailer.known.wake_waiters()

    def _is_shared(self, stream: str) -> bool:
        """Return whether a stream is open to replicas. Raises StreamClientError if a single writer has claimed it."""
        state = self.tailer.known.state_of(stream)
        if state.fencing_token:
            raise StreamClientError(f"{self.name} {stream} has a single writer and cannot have replicas")
        return state.is_shared

    def on_entry(self, entry: NatsLogEntry, runs: Sequence[ReadRun]) -> None:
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

    The NATS server checks read permissions only per partition. The client therefore checks `access` per stream itself,
    so that a process behaves the same on both engines.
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
        """Wait briefly for the staged records to become durable, release all streams and disconnect."""
        if self._connection.connected:
            with suppress(TimeoutError):
                async with asyncio.timeout(_LINGER_S):
                    await asyncio.gather(*map(self._release_streams, self._partitions.values()))
        await self._connection.close()

    async def _release_streams(self, partition: _Partition) -> None:
        partition.end_subscriptions()
        for publication in list(partition.outbox.publications.values()):
            publication.on_appended = publication.on_lost = publication.on_wanted = None
        known, identity = partition.tailer.known, self._ownership.identity
        while any(publication.retained_bytes for publication in partition.outbox.publications.values()):
            await known.wait_for_change()
        # Look for owned streams in the fold too, and not only among the publications. If a task was cancelled while it
        # claimed a stream, the claim may still have succeeded, although no publication was created.
        names = dict.fromkeys((*partition.outbox.publications, *known.fold.streams))
        owned = [name for name in names if known.state_of(name).owner == identity]
        for name in owned:
            partition.outbox.send(Release(partition.name, name, known.state_of(name).fencing_token))
        while any(known.state_of(name).owner == identity for name in owned):
            await known.wait_for_change()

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
                return publication
            if tag is None:
                self._connection.spawn(self._open(opened, publication))
            else:
                opened.share(publication)
        return publication

    async def _open(self, partition: _Partition, publication: JetStreamPublication) -> None:
        state = await self._claim_when_free(partition, publication.name, publication.starts_at_end)
        lost = StreamClientError(f"{partition.name} {publication.name} has been taken over by another writer")
        publication.on_lost = partial(self.fail, lost)
        publication.open(state)
        partition.tailer.known.wake_waiters()

    async def _claim_when_free(self, partition: _Partition, stream: str, takes_turns: bool) -> StreamFold:
        """Claim a stream, and retry until its owner has released it or is gone.

        The wait is logged as a warning, unless `takes_turns` is set. `takes_turns` means that waiting is routine,
        because several processes write the stream one after the other, as the nodes do at start-up.
        """
        report, logged = log.info if takes_turns else log.warning, ""
        while True:
            try:
                return await self._ownership.claim(
                    partition.tailer, partition.outbox, stream, NEXT_TOKEN, is_wanted=True
                )
            except ClaimRejectedError as error:
                if error.reject_reason == ClaimRejectReason.TAGGED:
                    raise StreamClientError(reason_of(error)) from error
                if reason_of(error) != logged:
                    report("stream not opened yet", partition=partition.name, stream=stream, reason=reason_of(error))
                    logged = reason_of(error)
            await asyncio.sleep(RETRY_S)

    async def claim(
        self,
        partition: str,
        stream: str,
        fencing_token: int = NEXT_TOKEN,
        acknowledged: bool = False,
        is_wanted: bool = False,
        preempts: bool = False,
    ) -> JetStreamPublication:
        """Take ownership of a stream.

        With `is_wanted`, take it over from an owner that does not answer. With `preempts`, take it over from any owner.
        """
        opened = self._partition(partition)
        self._check_may_write(opened, stream)
        former = opened.outbox.publications.get(stream)
        if former is not None:
            await former.drain()
        state = await self._ownership.claim(opened.tailer, opened.outbox, stream, fencing_token, is_wanted, preempts)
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
        limits, streams = self._limits, partition.tailer.known.fold.streams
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
        detail: Detail = Detail.LEVEL,
    ) -> JetStreamSubscription:
        """Subscribe to a partition. `level` and `replica_group` make no difference on this engine."""
        opened = self._partition(partition)
        subscription = JetStreamSubscription(opened.tailer, handler, first, streams, wants, interval_ms, detail)
        try:
            self._check_may_read(partition, streams)
        except StreamClientError as error:
            self.fail(error)
        else:
            opened.add_subscription(subscription)
        return subscription

    def leave_replica_group(self, handler: SubscriptionHandler) -> None:
        """Do nothing: this engine serves every replica at once."""

    async def read_stream(
        self, partition: str, stream: str, first: StreamPosition, max_records: int | None = None
    ) -> StreamBatch:
        """Return a batch of a stream's records, starting at `first`."""
        self._check_may_read(partition, (stream,))
        opened = self._partition(partition)
        tailer, known = opened.tailer, opened.tailer.known
        if not tailer.can_read(stream) or tailer.reason or first >= known.fold.end_of(stream):
            await tailer.sync()
        if first >= known.fold.end_of(stream):
            return StreamBatch([], is_last=True)
        payloads = await opened.stream_reader.read(known.fold, stream, first, max_records)
        # Cut the batch off at the stream's end in the fold. The server may have returned newer records, and a caller
        # must not get a record from this method before its subscription has received that record.
        end = known.fold.end_of(stream)
        return StreamBatch(payloads[: end - first], first + len(payloads) >= end)

    async def sample_stream(self, partition: str, stream: str) -> StreamSample | None:
        """Return the last record of the stream's latest message. It bypasses the fold, so it may be a duplicate."""
        self._check_may_read(partition, (stream,))
        subject = self._connection.subjects.sample(partition, stream)
        (reply,) = await self._connection.request_many(subject, b"", _SAMPLE_TIMEOUT_S, lambda _: True, _SAMPLE_SENDS)
        attempt = None if status_of(reply) else decode_attempt(reply.data)
        if not isinstance(attempt, Append) or not attempt.runs:
            return None
        _, payloads = attempt.runs[-1]
        return StreamSample(StreamEnd(attempt.first + attempt.count), payloads[-1])

    async def state(self, partition: str, streams: tuple[str, ...] | None = None) -> PartitionState:
        """Return the ends of a partition and its streams, including every record committed before this call."""
        self._check_may_see_ends(partition, streams or ())
        tailer = self._partition(partition).tailer
        await tailer.sync()
        fold = tailer.known.fold
        if streams is None:
            streams = tuple(
                name for name in fold.streams if self._access.may_see_ends(self._process, partition, [name])
            )
        ends = {name: fold.end_of(name) for name in streams if name in fold.streams}
        return PartitionState(EPOCH, fold.end, fold.end, ends, ends)

    async def poll_ends(self, partition: str, streams: tuple[str, ...]) -> Mapping[str, StreamEnd]:
        """Return the ends of some streams. The client follows these streams for as long as the caller keeps polling."""
        self._check_may_see_ends(partition, streams)
        tailer = self._partition(partition).tailer
        await tailer.start_following(streams)
        if tailer.reason:
            await tailer.sync()
        return {name: end for name in streams if (end := tailer.known.state_of(name).end)}

    def _check_may_see_ends(self, partition: str, streams: tuple[str, ...]) -> None:
        if not self._access.may_see_ends(self._process, partition, streams):
            raise StreamClientError(f"{self._process} may not read {streams or 'the state'} of {partition}")

    def _check_may_read(self, partition: str, streams: tuple[str, ...] | None) -> None:
        if not self._access.may_read(self._process, partition, streams):
            raise StreamClientError(
                f"{self._process} may not read {'all' if streams is None else streams} of {partition}"
            )


class _Probe(msgspec.Struct, array_like=True):
    partition: str
    stream: str
    is_wanted: bool


class _Silence(NamedTuple):
    """The monotonic times of the first and the last of a series of unanswered probes."""

    first: MonotonicSeconds
    last: MonotonicSeconds


class Ownership:
    """Makes one client's claims, and answers other clients' probes.

    `find_publication(partition, stream)` returns the client's current publication of a stream.
    """

    def __init__(
        self,
        connection: Connection,
        grace_s: float,
        find_publication: Callable[[str, str], JetStreamPublication | None],
    ) -> None:
        self.identity = connection.process, connection.instance
        self._connection = connection
        self._grace_s = grace_s
        self._find_publication = find_publication
        self._claiming: set[tuple[str, str]] = set()
        self._silences: dict[tuple[str, str], _Silence] = {}
        connection.serve(connection.subjects.owner(*self.identity), self._answer_probe)

    async def claim(
        self,
        tailer: FilteredTailer,
        outbox: Outbox,
        stream: str,
        fencing_token: int,
        is_wanted: bool,
        preempts: bool = False,
    ) -> StreamFold:
        """Make this client a stream's owner, and return the stream's state. Raises ClaimRejectedError.

        The caller must open its publication before it next awaits. Otherwise this client could answer another process's
        probe meanwhile, find no open publication, and report the stream as free.
        """
        key = tailer.log.partition, stream
        while key in self._claiming:  # noqa: ASYNC110 - concurrent claims of one stream are rare
            await asyncio.sleep(RETRY_S)
        self._claiming.add(key)
        try:
            await retry_until_connected(partial(tailer.start_following, (stream,)))
            return await self._claim(tailer, outbox, stream, fencing_token, is_wanted, preempts)
        finally:
            self._claiming.discard(key)

    async def _claim(
        self, tailer: FilteredTailer, outbox: Outbox, stream: str, requested: int, is_wanted: bool, preempts: bool
    ) -> StreamFold:
        partition, token = tailer.log.partition, requested
        known = tailer.known
        current = partial(known.state_of, stream)
        while (state := current()).owner != self.identity or state.fencing_token != token:
            if state.is_shared:
                raise ClaimRejectedError(ClaimRejectReason.TAGGED, f"{partition} {stream} is written by replicas")
            if requested == NEXT_TOKEN:
                token = state.fencing_token + 1
                if state.owner not in (None, self.identity) and not preempts:
                    assert state.owner is not None
                    await self._check_owner_is_gone(state.owner, _Probe(partition, stream, is_wanted))
            elif requested <= state.fencing_token:
                reason = f"{partition} {stream} has been claimed with fencing token {state.fencing_token}"
                raise ClaimRejectedError(ClaimRejectReason.FENCED, reason)
            outbox.send(Claim(partition, stream, token, *self.identity))
            await known.wait_until(lambda: current().fencing_token >= token or current().is_shared, RESEND_S)  # noqa: B023
        return state

    async def _check_owner_is_gone(self, owner: tuple[str, str], probe: _Probe) -> None:
        """Raise ClaimRejectedError unless the owner has released the stream, or has been silent for long enough."""
        process = owner[0]
        # Probe only while connected. Otherwise this client's own outage would be counted as silence of the owner.
        while not self._connection.connected:  # noqa: ASYNC110 - the connection has no event to wait for
            await asyncio.sleep(RETRY_S)
        subject, sent_at = self._connection.subjects.owner(*owner), time.monotonic()
        answer = None
        try:
            answer = await self._connection.request(subject, msgspec.msgpack.encode(probe), _PROBE_TIMEOUT_S)
        except NoRespondersError:
            # Nothing listens for the owner's probes. If the owner has this process's name, it was an earlier run of
            # this process and has exited, so the stream is free at once.
            if process == self._connection.process:
                return
        except ConnectionError:
            pass
        described = f"{probe.partition} {probe.stream} is owned by {process}"
        if answer is not None:
            self._silences.pop(owner, None)
        if answer == _HELD or (answer is None and not probe.is_wanted):
            raise ClaimRejectedError(ClaimRejectReason.HELD, described)
        if answer is None and self._extend_silence(owner, sent_at) < self._grace_s:
            raise ClaimRejectedError(ClaimRejectReason.RETURNING, f"{described}, which does not answer")

    def _extend_silence(self, owner: tuple[str, str], probed_at: MonotonicSeconds) -> float:
        """Record an unanswered probe, and return for how many seconds the owner has not been answering."""
        self._silences = {each: old for each, old in self._silences.items() if probed_at - old.last <= _SILENCE_GAP_S}
        first = self._silences[owner].first if owner in self._silences else probed_at
        self._silences[owner] = _Silence(first, probed_at)
        return probed_at - first

    async def _answer_probe(self, request: bytes) -> bytes:
        try:
            probe = msgspec.msgpack.decode(request, type=_Probe)
        except (msgspec.DecodeError, UnicodeDecodeError):
            return _HELD
        publication = self._find_publication(probe.partition, probe.stream)
        if publication is not None and publication.is_released:
            with suppress(TimeoutError):
                async with asyncio.timeout(_DRAIN_TIMEOUT_S):
                    await publication.drain()
            publication = self._find_publication(probe.partition, probe.stream)
        if (probe.partition, probe.stream) in self._claiming:
            return _HELD
        if publication is None or not publication.is_open:
            return _FREE
        if publication.is_released:
            return _HELD if publication.retained_bytes else _FREE
        if probe.is_wanted and publication.on_wanted is not None:
            publication.on_wanted()
        return _HELD

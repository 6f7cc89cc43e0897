"""The `StreamClient` through which a process reads and writes streams on the JetStream engine (decision 20).

A client has one NATS connection, and keeps a fold of each partition that it uses.

A client must *claim* a stream to become its single writer, or owner. Before it claims, it *probes* the current owner:
it asks whether the stream is still in use. A probe is a core NATS request, which needs no JetStream leader. So a leader
election does not make an owner look dead.

A probe only decides whether a claim is attempted. Mistaking a live owner for dead is safe, because the claim increases
the stream's fencing token. The fold then ignores the old owner's later appends.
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
"""The maximum seconds that `close` waits for buffered records to become durable and for streams to be released."""
_PROBE_TIMEOUT_S = 0.5
_SAMPLE_TIMEOUT_S, _SAMPLE_SENDS = 3.0, 12
"""The timeout of `sample_stream` in seconds, and the number of times that it may send its request.

The request needs retries because each send goes to a random server, which may be down.
"""
_DRAIN_TIMEOUT_S = 0.25
"""The maximum seconds that this process delays its reply when asked whether it still uses a stream.

It delays only for a stream that it has released. The delay gives the stream's last records time to become durable.
"""
_SILENCE_GAP_S = 5.0
"""The seconds after which an unanswered probe of a stream's owner is forgotten.

A stream can be taken from an owner that stays silent for a grace period. The grace period starts again if this client
lets more than _SILENCE_GAP_S pass between two probes of that owner.
"""
_HELD, _FREE = b"held", b"free"
log = logger()


class _Partition:
    """A client's subscriptions and publications in one partition, and the tailer that reads the log for them all."""

    def __init__(self, connection: Connection, name: str, limits: StreamLimits) -> None:
        self.name = name
        self.tailer = FilteredTailer(connection, name, self, needs=self)
        self.outbox = Outbox(connection, self.tailer, limits.record_bytes)
        self.stream_reader = StreamReader(self.tailer.log)
        self.subscriptions: list[JetStreamSubscription] = []
        self._connection = connection
        self._deliveries: list[asyncio.Task[None]] = []
        self._unshared: list[JetStreamPublication] = []
        """The replicas' publications that are not open yet. Each opens once the log marks its stream as shared.

        The task `_share_all` opens them, and runs for as long as this list is not empty.
        """

    @property
    def reason(self) -> str:
        is_confirmed = all(subscription.is_confirmed for subscription in self.subscriptions)
        return self.tailer.reason or self.outbox.reason or ("" if is_confirmed else f"subscribing to {self.name}")

    def list_read_streams(self) -> list[str]:
        return [stream for subscription in self.subscriptions for stream in subscription.followed]

    def list_written_streams(self) -> list[str]:
        """Return the streams that this process still writes, and whose messages it must therefore keep receiving.

        A released stream is left out once its records are durable. Otherwise a gateway would keep receiving the
        messages of every session that it has ever served.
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
        """Open a publication in the background, for a stream that two replicas write and no single process owns."""
        self._unshared.append(publication)
        if len(self._unshared) == 1:
            self._connection.spawn(self._share_all())

    async def _share_all(self) -> None:
        """Open the replicas' waiting publications, at most ROUND_STREAMS at a time.

        The limit is needed because very many can be waiting: one news item can open a stream for every member.
        """
        while publications := self._unshared[:ROUND_STREAMS]:
            await retry_until_connected(partial(self.tailer.start_following, [each.name for each in publications]))
            await self._share_round(publications)
            self._unshared[: len(publications)] = [each for each in publications if not each.is_open]

    async def _share_round(self, publications: Sequence[JetStreamPublication]) -> None:
        """Mark each publication's stream as written by replicas, and then open the publication.

        A `Share` message in the log marks a stream. If a `Share` does not appear in the log in time, stop at that
        publication. The caller retries the publications that are not open.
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
        """Return whether a stream is marked as written by replicas. Raises StreamClientError if it was ever claimed."""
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
    """Reads and writes a venue's streams on JetStream, for one process. `StreamClient` documents the methods.

    The NATS server checks read permissions only per partition. The client therefore checks `access` for each stream
    itself, so that a process has the same permissions as on the local engine.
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
        """Whether every partition in use is reachable and accepts records, and every subscription is confirmed."""
        return not self.reason

    @property
    def reason(self) -> str:
        """The reason that the client is disconnected, or ""."""
        return self._connection.reason or next(filter(None, (each.reason for each in self._partitions.values())), "")

    def start(self) -> None:
        """Connect to a NATS server in the background, and fail over whenever the connection is lost."""
        self._connection.start()

    async def close(self) -> None:
        """Wait briefly for the buffered records to become durable, give up ownership of all streams and disconnect."""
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
        # Release every stream that this client owns, even one without a publication. Such a stream is left behind when
        # a task is cancelled in the middle of a claim. The claim can still succeed, and only the fold shows that it
        # has.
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
        """Return the epoch, which is always 1 on JetStream, or None before the first connection."""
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
        """Become a stream's owner. If it has another owner, retry until that owner has released it or is gone.

        A wait is logged as a warning, or only as information if `takes_turns` is set. Set it where waiting is routine:
        for a stream that several processes write one after the other, as the nodes do at start-up.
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
        """Become the single writer of a stream, and return its publication. Raises ClaimRejectedError.

        With `is_wanted`, take the stream even from an owner that has not answered for the grace period. With
        `preempts`, take it from any owner. An explicit `fencing_token` also takes it from any owner, if it is higher
        than the stream's token.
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
        """Do nothing. JetStream sends records to all replicas at the same time, so it has no replica groups."""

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
        # Drop any records beyond the stream's end as this process knows it. The server may have returned newer records,
        # which the process's subscriptions have not received yet. This method must not return a record before the
        # caller's subscription has received it.
        end = known.fold.end_of(stream)
        return StreamBatch(payloads[: end - first], first + len(payloads) >= end)

    async def sample_stream(self, partition: str, stream: str) -> StreamSample | None:
        """Fetch a stream's latest message from any server, and return the last record in it.

        Return None if the server has no such message, or if the message has no records, like a claim. The fold does not
        check the message, so the record may be one that the fold ignores, such as a duplicate of an older record.
        """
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
        """Return the ends of those `streams` that have records.

        The client stays subscribed to these streams while the caller keeps polling, so later calls are cheap.
        """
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
    """A period in which a stream's owner answered no probe: the times at which the first and last probe were sent."""

    first: MonotonicSeconds
    last: MonotonicSeconds


class Ownership:
    """Claims streams for one client, and answers other clients that ask whether it still uses a stream.

    Such a question is a *probe*. `find_publication(partition, stream)` returns the client's current publication of a
    stream, if it has one.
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

        The caller must open its publication before its next `await`. During an `await`, another process may ask whether
        the stream is in use. Without an open publication, this client would answer that the stream is free.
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
        """Ask a stream's owner whether it still uses the stream. Raise ClaimRejectedError to stop the claim.

        The claim may proceed in three cases:
        - The owner answers that the stream is free.
        - The owner was an earlier run of this process, and is no longer connected.
        - `probe.is_wanted` is set, and the owner has not answered for the grace period.
        """
        process = owner[0]
        # Wait for a connection before asking. Otherwise this client's own outage would look as if the owner did not
        # answer.
        while not self._connection.connected:  # noqa: ASYNC110 - the connection has no event to wait for
            await asyncio.sleep(RETRY_S)
        subject, sent_at = self._connection.subjects.owner(*owner), time.monotonic()
        answer = None
        try:
            answer = await self._connection.request(subject, msgspec.msgpack.encode(probe), _PROBE_TIMEOUT_S)
        except NoRespondersError:
            # NATS reports that the owner is not connected. If the owner has the same name as this process, it was an
            # earlier run of this process, and has exited. The stream can then be claimed without a grace period.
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
        """Record that a stream's owner did not answer a probe. Return how many seconds it has been silent."""
        self._silences = {each: old for each, old in self._silences.items() if probed_at - old.last <= _SILENCE_GAP_S}
        first = self._silences[owner].first if owner in self._silences else probed_at
        self._silences[owner] = _Silence(first, probed_at)
        return probed_at - first

    async def _answer_probe(self, request: bytes) -> bytes:
        try:
            probe = msgspec.msgpack.decode(request, type=_Probe)
        except msgspec.DecodeError, UnicodeDecodeError:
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

"""A process's connection to a sequencer: publishes, subscribes and reconnects automatically.

Every connection goes through three steps:

- The handshake: GREETING, HELLO and WELCOME.
- Each reader subscribes from its current position. It learns whether a new epoch has lost records that it had read.
- Only then does each writer open its stream. It learns where the stream now ends, and republishes its records from
  there (architecture, rule 4).

Records are batched, usually into one write per event loop iteration and one PUBLISH frame per partition.
"""

import asyncio
import contextlib
import time
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import cast

from msgspec.msgpack import Decoder, decode

from exchange.records.positions import Epoch, Position, StreamEnd, StreamPosition
from exchange.runtime.operating_system import unix_address
from exchange.runtime.reasons import kind_and_reason, reason_of
from exchange.runtime.tasks import log_failure, spawn
from exchange.runtime.times import UtcNs
from exchange.streams.address import SequencerAddress
from exchange.streams.api import (
    NEXT_TOKEN,
    ClaimRejectedError,
    ClaimRejectReason,
    Detail,
    HistoryRemovedError,
    LogError,
    PartitionState,
    ReadGapError,
    RecordsLostError,
    StreamBatch,
    StreamClientError,
    StreamSample,
    SubscriptionHandler,
)
from exchange.streams.limits import StreamLimits
from exchange.streams.local.memory import MemoryServer, MemoryTransport
from exchange.streams.local.protocol import replies
from exchange.streams.local.protocol.block import (
    HEADER_SIZE,
    RECORD_OVERHEAD,
    RUN_OVERHEAD,
    BlockReader,
    Run,
    encode_runs,
    parse_header,
    parse_runs,
)
from exchange.streams.local.protocol.wire import (
    BLOCK_BODY,
    HISTORY_DAMAGED,
    HISTORY_LOST,
    HISTORY_REMOVED,
    PROTOCOL_VERSION,
    RECORDS_BODY,
    Frame,
    FrameSplitter,
    FrameType,
    PassedBlock,
    PassedRuns,
    ProtocolError,
    ReceivedFrame,
    control_frame,
    proof_of_secret,
    publish_frame,
)
from exchange.streams.local.stream_writer import OwnedWriter, StreamWriter
from exchange.streams.tls import streams_context
from exchange.telemetry.log import logger

_NO_LIMIT = 2**32
_FIRST_RETRY_S = 0.02
_MAX_RETRY_S = 0.1
_REOPEN_S = 0.1
_MAX_OPENING = 256
"""The maximum number of OPEN requests in flight.

To deliver a news item, a process opens one stream for each member. Without a limit, clock ticks and trades would queue
behind all those requests.
"""
_LINGER_S = 2.0
_BATCH_BYTES = 8 * 1024
"""The size, about 100 records, at which the client ends a batch early.

- Once this many bytes of output are waiting, the client sends them without waiting for the event loop.
- Once this many bytes of input have arrived over a socket, it calls `on_level`, in which a decoder publishes its
  output. _BATCH_BYTES_PER_STREAM can raise this threshold.

Under heavy load, the receiver of the output can then work in parallel, instead of waiting for one large batch.
"""
_BATCH_BYTES_PER_STREAM = 1024
"""The input needed to end a batch early, in bytes for each stream that the client writes.

For example, with 20 open streams the threshold is 20 KiB instead of _BATCH_BYTES. The output for one batch is spread
over those streams. If the batch were small, each stream would get a run of only one record, which is inefficient.
"""
_BLOCK = int(FrameType.BLOCK)
_decode_appended = Decoder(replies.Appended).decode
_ClaimResult = asyncio.Future[replies.Failed | None]
_CLAIM_REJECTIONS = frozenset(map(str, ClaimRejectReason))
log = logger()


@dataclass(slots=True)
class _Reader:
    """One subscription. `ignored_sent` is how many of its ignored streams have been reported to the sequencer."""

    handler: SubscriptionHandler
    level: int
    streams: tuple[str, ...] | None
    block_reader: BlockReader
    interval_ms: int
    replica_group: str
    ignored_sent: int = 0


class LocalClient(asyncio.Protocol):
    """The local engine's `StreamClient`, which connects to one sequencer.

    If the sequencer runs in this process, pass its MemoryServer as `memory`. The client then uses no socket.
    """

    def __init__(
        self,
        address: SequencerAddress,
        process: str,
        limits: StreamLimits,
        wall_clock: Callable[[], UtcNs] = time.time_ns,
        memory: MemoryServer | None = None,
    ) -> None:
        self._address = address
        self._memory = memory
        self._process = process
        self._limits = limits
        self.wall_clock = wall_clock
        self.run_bytes = min(limits.block_bytes, limits.frame_bytes // 2)
        self._loop = asyncio.get_running_loop()
        self._call_soon: Callable[[Callable[[], None]], object] = (memory or self._loop).call_soon
        self.failed: asyncio.Future[None] = self._loop.create_future()
        self._reason = "not connected yet"
        self._closing = False
        self._is_half_closed = False
        self._transport: asyncio.Transport | None = None
        self._lost: asyncio.Future[None] | None = None
        self._splitter = FrameSplitter(limits.frame_bytes)
        self._partitions: dict[str, replies.HostedPartition] = {}
        self._writers: dict[tuple[str, str], StreamWriter] = {}
        self._open_writers: dict[tuple[int, int], StreamWriter] = {}
        self._opening = 0
        self._open_queue: OrderedDict[StreamWriter, None] = OrderedDict()
        self._readers: dict[int, _Reader] = {}
        self._open_batches: dict[int, _Reader] = {}
        self._subscribing: set[int] = set()
        self._waiting: dict[int, Callable[[replies.Reply], None]] = {}
        self._progress_waiter: asyncio.Future[None] | None = None
        self._requests = 0
        self._flush_due = False
        self._unsent_bytes = 0
        self._batch_bytes = 0
        self._dirty: defaultdict[str, list[StreamWriter]] = defaultdict(list)
        self._task: asyncio.Task[None] | None = None
        self._handlers: dict[int, Callable[[bytes], None]] = {
            FrameType.PROGRESS: self._on_progress,
            FrameType.LEVELS: self._on_levels,
            FrameType.RECORDS: self._on_records,
            FrameType.GREETING: self._on_greeting,
            FrameType.WELCOME: self._on_welcome,
            FrameType.OPENED: partial(self._on_reply, replies.Opened),
            FrameType.SUBSCRIBED: partial(self._on_reply, replies.Subscribed),
            FrameType.TRUNCATED: partial(self._on_reply, replies.Truncated),
            FrameType.STATE_REPLY: partial(self._on_reply, replies.StateReply),
            FrameType.FAILED: partial(self._on_reply, replies.Failed),
            FrameType.APPENDED: self._on_appended,
            FrameType.FENCED_OUT: self._on_fenced,
            FrameType.WANTED: self._on_wanted,
            FrameType.GAP: self._on_gap,
            FrameType.REJECTED: self._on_rejected,
        }

    # --- public interface

    @property
    def connected(self) -> bool:
        """Whether the handshake is complete and every reader is subscribed."""
        return bool(self._partitions) and not self._subscribing

    @property
    def reason(self) -> str:
        """The reason the client is disconnected, or "" if it is connected."""
        return "" if self.connected else self._reason or "waiting for the sequencer to confirm subscriptions"

    def start(self) -> None:
        """Connect, and reconnect whenever the connection is lost."""
        self._task = spawn(self._stay_connected(), self._on_task_failure)

    def _on_task_failure(self, error: Exception) -> None:
        log_failure(error)  # Log the error as well, because not every user of a client awaits `failed`.
        self.fail(error)

    async def close(self) -> None:
        """Send staged records, then disconnect permanently."""
        self._closing = True
        try:
            if self._task is not None:
                self._task.cancel()
                # Use `asyncio.wait`, which does not raise the task's CancelledError. With `await self._task` that error
                # would have to be caught, which would also swallow a cancellation of the caller.
                await asyncio.wait((self._task,))
            if self._transport is not None:
                self._flush()
                self._is_half_closed = True
                # Close only the sending side of the socket. After a full close, the sequencer's next write would fail,
                # and the sequencer would discard our last frames unread. Ignore the error that occurs if the sequencer
                # has disconnected already: RuntimeError on uvloop, or OSError on macOS.
                with contextlib.suppress(RuntimeError, OSError):
                    if self._transport.can_write_eof():
                        self._transport.write_eof()
                    else:  # TLS has no half-close, but sends buffered data first
                        self._transport.close()
                if self._lost is not None:
                    await asyncio.wait((self._lost,), timeout=_LINGER_S)
        finally:
            if self._transport is not None:
                self._transport.abort()

    def publication(self, partition: str, stream: str, tag: str | None, from_end: bool = False) -> StreamWriter:
        """Return a stream's writer. The stream is opened once connected and reopened after every reconnect."""
        writer = self._writers.get((partition, stream))
        if writer is None:
            writer = self._writers[partition, stream] = StreamWriter(self, partition, stream, tag, from_end)
            if self.connected:
                self._open(writer)
        return writer

    async def claim(
        self,
        partition: str,
        stream: str,
        fencing_token: int = NEXT_TOKEN,
        acknowledged: bool = False,
        is_wanted: bool = False,
        preempts: bool = False,
    ) -> OwnedWriter:
        """Claim a stream and return a writer positioned at its end. Raises ClaimRejectedError.

        If the connection is lost before the reply, the claim is sent again after the reconnect.
        """
        former = self._writers.get((partition, stream))
        if isinstance(former, OwnedWriter):
            # Before replacing this client's earlier writer of the stream, wait until its records are durable. Only that
            # writer has them, so no other could republish them after a sequencer crash.
            await former.drain()
        writer = OwnedWriter(self, partition, stream, acknowledged)
        while True:
            if not self.connected:
                await asyncio.sleep(_FIRST_RETRY_S)
                continue
            outcome: _ClaimResult = self._loop.create_future()
            self._claim(writer, fencing_token, outcome, is_wanted, preempts)
            assert self._lost is not None
            try:
                await asyncio.wait((outcome, self._lost), return_when=asyncio.FIRST_COMPLETED)
            except asyncio.CancelledError:
                # The claim may still succeed. The cancelled future then makes `_on_claim_reply` release the stream.
                outcome.cancel()
                raise
            if outcome.done():
                rejected = outcome.result()
                if rejected is not None:
                    raise ClaimRejectedError(ClaimRejectReason(rejected.code), rejected.reason)
                return writer

    def schedule_flush(self, writer: StreamWriter, size: int) -> None:
        """Send the writer's unsent runs, which have grown by `size` bytes, by the end of this event loop iteration."""
        self._dirty[writer.partition].append(writer)
        self._unsent_bytes += size
        if self._unsent_bytes >= _BATCH_BYTES:
            self._flush()
        elif not self._flush_due:
            self._flush_due = True
            self._call_soon(self._flush)

    async def wait_for_progress(self) -> None:
        """Wait until any writer opens, loses its stream, or sees its `end` or `durable` advance."""
        if self._progress_waiter is None:
            self._progress_waiter = self._loop.create_future()
        await asyncio.shield(self._progress_waiter)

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
    ) -> BlockReader:
        """Subscribe to a partition now if connected, and again after every reconnect. This engine ignores `detail`."""
        number = self._next_request_id()
        reader = self._readers[number] = _Reader(
            handler, level, streams, BlockReader(partition, first, wants), interval_ms, replica_group
        )
        if self._partitions:
            self._subscribe(number, reader)
        return reader.block_reader

    def leave_replica_group(self, handler: SubscriptionHandler) -> None:
        """Take a handler's subscriptions out of their replica groups, now and after every reconnect."""
        for number, reader in self._readers.items():
            if reader.handler is handler and reader.replica_group:
                reader.replica_group = ""
                if self._partitions:
                    self._send(control_frame(FrameType.LEAVE_GROUP, number))

    async def read_stream(
        self, partition: str, stream: str, first: StreamPosition, max_records: int | None = None
    ) -> StreamBatch:
        """Request a batch of a stream's records, starting at `first`."""
        reply = await self._call(FrameType.READ, partition, stream, first, max_records or _NO_LIMIT)
        records = _expect(reply, replies.Records)
        return StreamBatch(_extract_payloads(records.blocks, partition, stream, first), records.is_last)

    async def sample_stream(self, partition: str, stream: str) -> StreamSample | None:
        """Request the end of a stream, and then its last record."""
        end = (await self.state(partition, (stream,))).stream_ends.get(stream, 0)
        if not end:
            return None
        payloads, _ = await self.read_stream(partition, stream, StreamPosition(end - 1), max_records=1)
        return StreamSample(StreamEnd(end - 1 + len(payloads)), payloads[-1]) if payloads else None

    async def state(self, partition: str, streams: tuple[str, ...] | None = None) -> PartitionState:
        """Request the current ends of a partition and its streams."""
        return _expect(await self._call(FrameType.STATE, partition, streams), replies.StateReply).state

    async def poll_ends(self, partition: str, streams: tuple[str, ...]) -> Mapping[str, StreamEnd]:
        """Request the durable ends of some streams."""
        return (await self.state(partition, streams)).durable_stream_ends

    async def _call(self, kind: FrameType, *fields: object) -> replies.Reply:
        if self._transport is None or not self._partitions:
            raise ConnectionError(self.reason)
        request = self._next_request_id()
        reply: asyncio.Future[replies.Reply] = self._loop.create_future()
        self._waiting[request] = reply.set_result
        self._send(control_frame(kind, request, *fields))
        lost = self._lost
        assert lost is not None
        await asyncio.wait((reply, lost), return_when=asyncio.FIRST_COMPLETED)
        self._waiting.pop(request, None)
        if not reply.done():
            raise ConnectionError(self.reason or "connection lost")
        return reply.result()

    def epoch(self, partition: str) -> Epoch | None:
        """Return a partition's current epoch, or None while disconnected."""
        return self._partitions[partition].epoch if partition in self._partitions else None

    def _next_request_id(self) -> int:
        self._requests += 1
        return self._requests

    # --- the connection

    async def _stay_connected(self) -> None:
        retry_s, logged_reason = _FIRST_RETRY_S, ""
        while True:
            try:
                self._lost = self._loop.create_future()
                await self._connect()
                await asyncio.shield(self._lost)
                retry_s, logged_reason = _FIRST_RETRY_S, ""
            except (OSError, TimeoutError) as error:
                self._reason = kind_and_reason(error)
                if self._reason != logged_reason:
                    log.warning("sequencer unreachable", reason=self._reason)
                    logged_reason = self._reason
            await asyncio.sleep(retry_s)
            retry_s = min(retry_s * 2, _MAX_RETRY_S)

    async def _connect(self) -> None:
        address = self._address
        if self._memory is not None:
            await self._memory.connect(self)
        elif address.unix_path is not None:
            with unix_address(address.unix_path) as path:
                await self._loop.create_unix_connection(lambda: self, path)
        else:
            assert address.tcp_host is not None
            assert address.tcp_port is not None
            # Rebuilt for each connection, to pick up a renewed certificate.
            tls = None if address.tls is None else streams_context(address.tls, server_side=False)
            await self._loop.create_connection(lambda: self, address.tcp_host, address.tcp_port, ssl=tls)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast(asyncio.Transport, transport)
        self._transport = transport
        self._splitter = FrameSplitter(self._limits.frame_bytes)

    def connection_lost(self, error: Exception | None) -> None:
        self._reason = f"connection lost: {reason_of(error)}" if error else "connection lost"
        if not self._closing:
            log.warning("sequencer disconnected", reason=self._reason)
        self._transport = None
        self._partitions = {}
        self._open_writers = {}
        self._opening = 0
        self._open_queue.clear()
        self._subscribing = set()
        self._waiting = {}
        for writer in self._writers.values():
            writer.closed()
        if self._lost is not None and not self._lost.done():
            self._lost.set_result(None)

    def data_received(self, data: bytes) -> None:
        try:
            frames = self._splitter.feed(data)
        except ProtocolError as error:
            self.fail(error)
        else:
            self.frames_received(frames)

    def frames_received(self, frames: Sequence[ReceivedFrame]) -> None:
        """Handle the sequencer's next frames, and send what the readers have published in response."""
        if self._closing:
            return
        # Pretend that a flush is already scheduled, so that publishing from a handler does not schedule one. This
        # method flushes directly at its end, which is cheaper than a callback.
        was_flush_due, self._flush_due = self._flush_due, True
        try:
            for kind, body in frames:
                if kind == _BLOCK:
                    self._on_block(body)
                else:
                    if self._open_batches:
                        self._end_batches()
                    self._handlers[kind](body)
            if self._open_batches:
                self._end_batches()
        except Exception as error:
            # An error in handling a frame is fatal to the client. The supervisor restarts the process.
            self.fail(error)
        if self._dirty:
            self._flush()
        self._flush_due = was_flush_due

    def _end_batches(self) -> None:
        """End the current batch of blocks: call `on_level` for each reader that has received a block.

        A decoder publishes its output in `on_level`. With one call per batch instead of one per block, its output for
        the whole batch forms one run per stream.
        """
        batches, self._open_batches, self._batch_bytes = self._open_batches, {}, 0
        for reader in batches.values():
            reader.handler.on_level(reader.block_reader.end)

    def fail(self, error: Exception) -> None:
        """Report a fatal error and abort the connection."""
        if not self.failed.done():
            self.failed.set_exception(error)
        if self._transport is not None:
            self._transport.abort()

    def _on_greeting(self, body: bytes) -> None:
        greeting = decode(body, type=replies.Greeting)
        if greeting.version != PROTOCOL_VERSION:
            raise ProtocolError(f"the sequencer uses protocol version {greeting.version}, not {PROTOCOL_VERSION}")
        secret = self._address.secret
        proof = None if secret is None else proof_of_secret(secret, greeting.nonce, self._process)
        self._send(control_frame(FrameType.HELLO, PROTOCOL_VERSION, self._process, proof))

    def _on_welcome(self, body: bytes) -> None:
        self._partitions = decode(body, type=replies.Partitions).by_name
        self._reason = ""
        log.info("sequencer connected", epochs={name: hosted.epoch for name, hosted in self._partitions.items()})
        for number, reader in self._readers.items():
            self._subscribe(number, reader)
        self._open_when_subscribed()

    def _on_rejected(self, body: bytes) -> None:
        raise StreamClientError(f"the sequencer rejected this process: {decode(body, type=replies.Rejected).reason}")

    def _on_reply(self, reply_type: type[replies.Reply], body: bytes) -> None:
        self._complete_request(decode(body, type=reply_type))

    def _complete_request(self, reply: replies.Reply) -> None:
        on_reply = self._waiting.pop(reply.request, None)
        if on_reply is not None:
            on_reply(reply)

    # --- reading

    def _subscribe(self, number: int, reader: _Reader) -> None:
        self._subscribing.add(number)
        self._waiting[number] = partial(self._on_subscribe_reply, number, reader)
        block_reader = reader.block_reader
        self._send(
            control_frame(
                FrameType.SUBSCRIBE,
                number,
                block_reader.partition,
                block_reader.end if block_reader.has_position else None,
                reader.level,
                reader.streams,
                block_reader.epoch,
                reader.interval_ms,
                reader.replica_group,
            )
        )

    def _on_subscribe_reply(self, number: int, reader: _Reader, reply: replies.Reply) -> None:
        if isinstance(reply, replies.Truncated):
            log.warning("read past the end of an epoch", partition=reader.block_reader.partition, cut=reply.cut)
            reader.block_reader.restart(reader.handler.on_truncated(reply.cut))
            reader.block_reader.epoch = reply.epoch
            self._subscribe(number, reader)
            return
        subscribed = _expect(reply, replies.Subscribed)
        reader.block_reader.on_subscribed(subscribed.epoch, subscribed.start, subscribed.streams)
        reader.handler.on_subscribed({name: end for _, name, end in subscribed.streams})
        self._subscribing.discard(number)
        reader.ignored_sent = 0
        self._send_ignored(number, reader)
        self._open_when_subscribed()

    def _on_block(self, body: bytes | PassedBlock) -> None:
        if isinstance(body, PassedBlock):
            number, since, header, runs = body.subscription, body.since, body.header, body.runs
        else:
            number, since = BLOCK_BODY.unpack_from(body)
            header, runs = parse_header(body, BLOCK_BODY.size), parse_runs(body, BLOCK_BODY.size + HEADER_SIZE)
            self._batch_bytes += len(body)
        reader = self._readers[number]
        block_reader = reader.block_reader
        for run in block_reader.read(header, runs, since):
            reader.handler.on_records(run)
        self._open_batches[number] = reader
        if self._batch_bytes >= _BATCH_BYTES and self._batch_bytes >= _BATCH_BYTES_PER_STREAM * len(self._open_writers):
            self._end_batches()
        if len(block_reader.ignored) > reader.ignored_sent:
            self._send_ignored(number, reader)

    def _send_ignored(self, number: int, reader: _Reader) -> None:
        """Tell the sequencer which streams a reader ignores, so that blocks with only those streams are not sent."""
        ignored = list(reader.block_reader.ignored)[reader.ignored_sent :]
        reader.ignored_sent += len(ignored)
        if ignored and self._transport is not None:
            self._send(control_frame(FrameType.IGNORE, number, ignored))

    def _on_levels(self, body: bytes) -> None:
        for update in decode(body, type=replies.LevelUpdates).updates:
            reader = self._readers[update.subscription]
            reader.block_reader.skip_range(update.skipped_from, update.skipped_to)
            reader.handler.on_level(update.end)

    def _on_records(self, body: bytes) -> None:
        request, last = RECORDS_BODY.unpack_from(body)
        self._complete_request(replies.Records(request, bool(last), body[RECORDS_BODY.size :]))

    # --- writing

    def _open_when_subscribed(self) -> None:
        if self.connected:
            for writer in self._writers.values():
                if writer.number is None:
                    self._open(writer)
            self._send(control_frame(FrameType.RECLAIMED))

    def _claim(
        self,
        writer: OwnedWriter,
        fencing_token: int,
        outcome: _ClaimResult | None,
        is_wanted: bool = False,
        preempts: bool = False,
    ) -> None:
        """Send a claim. `outcome` is None when an owner reclaims its stream after reconnecting."""
        request = self._next_request_id()
        self._waiting[request] = partial(self._on_claim_reply, writer, outcome)
        fields = request, writer.partition, writer.name, fencing_token, writer.acknowledged, is_wanted, preempts
        self._send(control_frame(FrameType.OWN, *fields))

    def _on_claim_reply(self, writer: OwnedWriter, outcome: _ClaimResult | None, reply: replies.Reply) -> None:
        if isinstance(reply, replies.Failed) and reply.code in _CLAIM_REJECTIONS:
            if outcome is None:
                self._mark_lost(writer)
            elif not outcome.done():
                outcome.set_result(reply)
            return
        opened = _expect(reply, replies.Opened)
        writer.fencing_token = opened.fencing_token
        self._writers[writer.partition, writer.name] = writer
        self._open_writers[self._partitions[writer.partition].number, opened.stream] = writer
        writer.opened(opened.stream, opened.end, opened.durable)
        self.schedule_flush(writer, writer.retained_bytes)
        if writer.yielded or (outcome is not None and outcome.cancelled()):
            writer.release()
        elif outcome is not None:
            outcome.set_result(None)
        if outcome is None and writer.on_resumed is not None:
            writer.on_resumed(writer)
        self._wake_waiters()

    def _mark_lost(self, writer: OwnedWriter) -> None:
        # Do not warn if the stream was released. That loss is routine: the session has logged on at another gateway.
        if not writer.yielded:
            log.warning("stream lost to another owner", partition=writer.partition, stream=writer.name)
        writer.mark_lost()
        self._wake_waiters()

    def _on_fenced(self, body: bytes) -> None:
        notice = decode(body, type=replies.OwnerNotice)
        writer = self._open_writers.get((notice.partition, notice.stream))
        if isinstance(writer, OwnedWriter):
            self._mark_lost(writer)

    def _on_wanted(self, body: bytes) -> None:
        notice = decode(body, type=replies.OwnerNotice)
        writer = self._open_writers.get((notice.partition, notice.stream))
        if isinstance(writer, OwnedWriter) and writer.on_wanted is not None:
            writer.on_wanted()

    def _on_appended(self, body: bytes) -> None:
        appended = _decode_appended(body)
        for number, end in appended.streams:
            writer = self._open_writers.get((appended.partition, number))
            if isinstance(writer, OwnedWriter):
                writer.appended = end
                if writer.on_appended is not None:
                    writer.on_appended()

    def send_yield(self, writer: OwnedWriter) -> None:
        """Send all unsent runs, then a YIELD for the writer's stream."""
        self._flush()
        partition = self._partitions[writer.partition].number
        self._send(control_frame(FrameType.YIELD, partition, writer.number, writer.fencing_token))

    def _open(self, writer: StreamWriter) -> None:
        if self._transport is None or writer.partition not in self._partitions:
            return
        if isinstance(writer, OwnedWriter):
            if not writer.lost:
                self._claim(writer, writer.fencing_token, None)
            return
        if self._opening >= _MAX_OPENING:
            self._open_queue[writer] = None
            return
        self._opening += 1
        request = self._next_request_id()
        self._waiting[request] = partial(self._on_open_reply, writer)
        self._send(control_frame(FrameType.OPEN, request, writer.partition, writer.name, writer.tag))

    def _on_open_reply(self, writer: StreamWriter, reply: replies.Reply) -> None:
        self._opening -= 1
        # Remove the writer from the queue. While its OPEN was in flight, `_open_when_subscribed` may have queued it
        # again.
        self._open_queue.pop(writer, None)
        if self._open_queue:
            self._open(self._open_queue.popitem(last=False)[0])
        if isinstance(reply, replies.Failed) and reply.code == "writer_alive":
            log.warning("stream not opened yet", partition=writer.partition, stream=writer.name, reason=reply.reason)
            self._loop.call_later(_REOPEN_S, self._open, writer)
            return
        opened = _expect(reply, replies.Opened)
        if writer.starts_at_end and opened.durable < opened.end:
            # This writer starts at the stream's end, but the previous writer's last records are not durable yet. Retry
            # until they are. If a crash lost them, there would be a gap before this writer's first record.
            self._loop.call_later(_REOPEN_S, self._open, writer)
            return
        writer.opened(opened.stream, opened.end, opened.durable)
        self._open_writers[self._partitions[writer.partition].number, opened.stream] = writer
        self.schedule_flush(writer, writer.retained_bytes)
        self._wake_waiters()

    def _send(self, data: bytes) -> None:
        """Write frames, unless `close` has half-closed the socket. Timers can still produce frames after that."""
        assert self._transport is not None
        if not self._is_half_closed:
            self._transport.write(data)

    def _flush(self) -> None:
        fits_one_frame = self._unsent_bytes <= self.run_bytes
        self._flush_due, self._unsent_bytes = False, 0
        if self._transport is None:
            self._dirty.clear()
            return
        frames: list[Frame] = []
        for partition, writers in self._dirty.items():
            runs: list[Run] = []
            for writer in writers:
                runs += writer.take_unsent()
            if not runs:
                continue
            hosted = self._partitions[partition]
            groups = (runs,) if fits_one_frame else _group_runs(runs, self.run_bytes)
            for group in groups:
                if self._memory is None:
                    frames.append(publish_frame(hosted.number, hosted.epoch, encode_runs(group)))
                else:
                    frames.append(PassedRuns(hosted.number, hosted.epoch, group))
        self._dirty.clear()
        if not frames:
            return
        if isinstance(self._transport, MemoryTransport):
            self._transport.pass_frames(frames)
        else:
            self._send(b"".join(cast("list[bytes]", frames)))

    def _on_progress(self, body: bytes) -> None:
        progress = decode(body, type=replies.Progress)
        for number, end, durable in progress.streams:
            writer = self._open_writers.get((progress.partition, number))
            if writer is not None:
                writer.update_ends(end, durable)
        self._wake_waiters()

    def _wake_waiters(self) -> None:
        waiter, self._progress_waiter = self._progress_waiter, None
        if waiter is not None:
            waiter.set_result(None)

    def _on_gap(self, body: bytes) -> None:
        gap = decode(body, type=replies.GapNotice)
        raise StreamClientError(
            f"published at {gap.first} beyond the end {gap.end} of stream {gap.stream} of partition {gap.partition}"
        )


def _expect[Reply: replies.Reply](reply: replies.Reply, expected: type[Reply]) -> Reply:
    """Return a reply of the expected type, or raise the error that a FAILED reply reports."""
    if isinstance(reply, expected):
        return reply
    if not isinstance(reply, replies.Failed):
        raise ProtocolError(f"the reply to request {reply.request} is {type(reply).__name__}, not {expected.__name__}")
    if reply.code == HISTORY_REMOVED:
        raise HistoryRemovedError(reply.reason)
    if reply.code == HISTORY_DAMAGED:
        raise LogError(reply.reason)
    if reply.code == HISTORY_LOST:
        raise RecordsLostError(reply.reason, reply.resume_at)
    raise StreamClientError(reply.reason)


def _group_runs(runs: list[Run], max_bytes: int) -> list[list[Run]]:
    """Group runs into as few PUBLISH frames as possible, each within `max_bytes` unless a single run is longer.

    The sequencer seals blocks between frames, so readers can start on a large output before all of it has arrived.
    """
    groups: list[list[Run]] = [[]]
    size = 0
    for run in runs:
        run_size = RUN_OVERHEAD + RECORD_OVERHEAD * len(run.payloads) + sum(map(len, run.payloads))
        if groups[-1] and size + run_size > max_bytes:
            groups.append([])
            size = 0
        groups[-1].append(run)
        size += run_size
    return groups


def _extract_payloads(blocks: bytes, partition: str, stream: str, first: StreamPosition) -> list[bytes]:
    """Return the payloads in `blocks`, starting at the stream position `first`. Raises ReadGapError.

    The blocks must contain only runs of `stream`.
    """
    payloads: list[bytes] = []
    start = 0
    while start < len(blocks):
        header = parse_header(blocks, start)
        for run in parse_runs(blocks[start : start + header.size], HEADER_SIZE):
            expected = first + len(payloads)
            if run.first > expected:
                raise ReadGapError(f"{partition} {stream}: got position {run.first}, expected {expected}")
            if run.end > expected:
                payloads += run.payloads[expected - run.first :]
        start += header.size
    return payloads

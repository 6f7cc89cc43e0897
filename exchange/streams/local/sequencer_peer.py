"""The sequencer's side of one client connection: the handshake, framing, and the pace at which frames are sent.

`peer_requests.py` decides what each request means.
"""

import asyncio
import secrets
import socket
import struct
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from hmac import compare_digest
from typing import Any, cast

from exchange.runtime.operating_system import is_trusted_peer
from exchange.runtime.reasons import reason_of
from exchange.streams.api import (
    SEQUENCED,
    LogError,
    find_interval_end,
)
from exchange.streams.local.memory import MemoryTransport
from exchange.streams.local.peer_requests import PeerReader, PeerWriter, RequestFailedError
from exchange.streams.local.protocol import replies
from exchange.streams.local.protocol.block import MalformedRunError
from exchange.streams.local.protocol.wire import (
    PROTOCOL_VERSION,
    Frame,
    FrameSplitter,
    FrameType,
    ProtocolError,
    ReceivedFrame,
    proof_of_secret,
    reply_frame,
    typed_fields,
)
from exchange.streams.local.sequencer import Sequencer
from exchange.streams.local.storage.log_reader import TURN_COST
from exchange.streams.local.subscription import ServedSubscription, take_level_updates

HELLO_S = 5.0
_DELIVERY_BUDGET_BYTES = 512 * 1024
"""The bytes that one subscription may scan per event loop iteration. Scanning them delays other peers by 2 to 3 ms."""
MAX_WAITING_READS = 100_000
"""The most READ requests that one peer may have queued. A peer that sends more is disconnected."""


class Peer(asyncio.Protocol):
    """A connected client process. Invalid input disconnects this peer only."""

    def __init__(self, sequencer: Sequencer) -> None:
        self._sequencer = sequencer
        self._splitter = FrameSplitter(sequencer.limits.frame_bytes)
        self._nonce = secrets.token_bytes(16)
        self.process: str | None = None
        self.is_in_memory = False
        self._writer: PeerWriter | None = None
        self._handlers: dict[int, Callable[[Any], None]] = {}
        self._transport: asyncio.Transport | None = None
        self._queued: list[Frame] = []
        self._delivery_budget = min(_DELIVERY_BUDGET_BYTES, sequencer.limits.reader_buffer_bytes)
        self._paused = False
        self._subscriptions: dict[int, ServedSubscription] = {}
        self._waiting_reads: deque[bytes] = deque()
        self._turn_cost = 0
        """The cost of this peer's READs since their last pause, as counted by `LogReader.read_cost`.

        Once it reaches TURN_COST, further READs are queued for a later event loop iteration.
        """
        self._hello_timer: asyncio.TimerHandle | None = None

    @property
    def publish_count(self) -> int:
        """The number of PUBLISH frames received."""
        return 0 if self._writer is None else self._writer.publish_count

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast(asyncio.Transport, transport)
        self._transport = transport
        self.is_in_memory = isinstance(transport, MemoryTransport)
        transport.set_write_buffer_limits(high=self._sequencer.limits.reader_buffer_bytes)
        self._sequencer.add_peer(self)
        self._hello_timer = asyncio.get_running_loop().call_later(HELLO_S, self._drop_silent)
        transport.write(reply_frame(FrameType.GREETING, replies.Greeting(PROTOCOL_VERSION, self._nonce)))

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        if self._hello_timer is not None:
            self._hello_timer.cancel()
        self._sequencer.remove_peer(self)
        if self._writer is not None:
            self._writer.close()
        self._unsubscribe()
        # Break the reference cycles through the writer and the handlers, because garbage collection is disabled.
        self._writer, self._handlers = None, {}

    def _unsubscribe(self) -> None:
        self._waiting_reads.clear()
        ended, self._subscriptions = self._subscriptions.values(), {}
        for subscription in ended:
            self._sequencer.subscriptions.remove(subscription)
        # If this peer was a lead replica, a standby has taken over. Send the replicas their pending blocks without
        # waiting for the next progress update.
        if any(subscription.replica_group for subscription in ended):
            asyncio.get_running_loop().call_soon(self._sequencer.subscriptions.serve_replicas)

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        for subscription in tuple(self._subscriptions.values()):
            self._deliver(subscription)
        self.send_progress()

    def data_received(self, data: bytes) -> None:
        try:
            frames = self._splitter.feed(data)
        except ProtocolError as error:
            self._reject(reason_of(error))
        else:
            self.frames_received(frames)

    def frames_received(self, frames: Sequence[ReceivedFrame]) -> None:
        """Handle the client's next requests."""
        try:
            for kind, body in frames:
                if self.process is None:
                    self._on_hello(kind, body)
                    continue
                handler = self._handlers.get(kind)
                if handler is None:
                    raise ProtocolError(f"frame type {kind} is not a request")
                try:
                    handler(body)
                except RequestFailedError as error:
                    self.reject_request(error)
        except (ProtocolError, MalformedRunError, LogError, OSError, struct.error) as error:
            self._reject(reason_of(error))

    def _reject(self, reason: str) -> None:
        if self._transport is None or self._transport.is_closing():
            return
        self._sequencer.peer_rejected(reason, self.process)
        self._unsubscribe()
        self.send(reply_frame(FrameType.REJECTED, replies.Rejected(reason)))
        self._transport.close()

    def _drop_silent(self) -> None:
        """Disconnect a peer that has not sent HELLO in time.

        The client or the sequencer may only have been busy, so the client should reconnect. REJECTED is therefore not
        sent, because a client treats it as fatal.
        """
        if self._transport is not None and not self._transport.is_closing():
            self._sequencer.peer_rejected("timed out waiting for HELLO", self.process)
            self._transport.close()

    def _on_hello(self, kind: int, body: bytes) -> None:
        if kind != FrameType.HELLO:
            raise ProtocolError("the first frame is not HELLO")
        version, process, proof = typed_fields(body, int, str, (bytes, type(None)))
        if version != PROTOCOL_VERSION:
            raise ProtocolError(f"protocol version {version} is not {PROTOCOL_VERSION}")
        if not self._sequencer.access.knows(process):
            raise ProtocolError(f"process {process!r} is not configured")
        if not self._authenticate(process, proof):
            raise ProtocolError(f"process {process!r} failed authentication")
        self.process = process
        self._writer = writer = PeerWriter(self._sequencer, self, process)
        reader = PeerReader(self._sequencer, self, process)
        self._handlers = {
            FrameType.PUBLISH: writer.publish,
            FrameType.OPEN: writer.open,
            FrameType.OWN: writer.own,
            FrameType.YIELD: writer.yield_stream,
            FrameType.RECLAIMED: lambda _: self._sequencer.mark_reconnected(process),
            FrameType.SUBSCRIBE: partial(self._subscribe, reader),
            FrameType.IGNORE: self._on_ignore,
            FrameType.LEAVE_GROUP: self._on_leave_group,
            FrameType.READ: partial(self._read, reader),
            FrameType.STATE: reader.report_state,
        }
        assert self._hello_timer is not None
        self._hello_timer.cancel()
        appenders = self._sequencer.appenders.values()
        hosted = {appender.name: replies.HostedPartition(appender.number, appender.epoch) for appender in appenders}
        self.send(reply_frame(FrameType.WELCOME, replies.Partitions(hosted)))

    def _authenticate(self, process: str, proof: bytes | None) -> bool:
        """Authenticate the peer: by user ID on a Unix socket, by proof of the shared secret on TCP.

        A peer in the sequencer's own process is always trusted.
        """
        assert self._transport is not None
        if self.is_in_memory:
            return True
        peer = self._transport.get_extra_info("socket")
        if peer.family == socket.AF_UNIX:
            return is_trusted_peer(peer)
        secret = self._sequencer.secret
        if secret is None or not isinstance(proof, bytes):
            return False
        return compare_digest(proof, proof_of_secret(secret, self._nonce, process))

    def _read(self, reader: PeerReader, body: bytes) -> None:
        """Answer a READ, or queue it for a later loop iteration if this peer has used up TURN_COST.

        After a failover, a gateway sends a READ for each of its sessions. Answering all at once would delay orders.
        """
        if self._turn_cost >= TURN_COST:
            if len(self._waiting_reads) >= MAX_WAITING_READS:
                raise ProtocolError(f"more than {MAX_WAITING_READS} READs are waiting")
            self._waiting_reads.append(body)
            return
        cost_before = self._sequencer.log.reader.read_cost
        try:
            reader.read(body)
        finally:
            self._turn_cost += self._sequencer.log.reader.read_cost - cost_before
            if self._turn_cost >= TURN_COST:
                asyncio.get_running_loop().call_soon(self._resume_reads)

    def _resume_reads(self) -> None:
        self._turn_cost = 0
        while self._waiting_reads and self._turn_cost < TURN_COST:
            self.frames_received([(FrameType.READ, self._waiting_reads.popleft())])

    def _subscribe(self, reader: PeerReader, body: bytes) -> None:
        subscription = reader.subscribe(body, self._subscriptions)
        if subscription is None:
            return
        self._subscriptions[subscription.number] = subscription
        self._sequencer.subscriptions.add(subscription)
        self._deliver(subscription)

    def _on_ignore(self, body: bytes) -> None:
        """Record the numbers of the streams that a subscription ignores."""
        number, streams = typed_fields(body, int, tuple)
        subscription = self._subscriptions.get(number)
        if subscription is None:
            raise ProtocolError(f"there is no subscription {number}")
        bound = len(subscription.appender.streams)
        if not all(type(stream) is int and 0 <= stream < bound for stream in streams):
            raise ProtocolError(f"cannot ignore an unknown stream of {subscription.appender.name}")
        self._sequencer.subscriptions.ignore(subscription, frozenset(streams))

    def _on_leave_group(self, body: bytes) -> None:
        """Take a subscription out of its replica group. If it was the lead, a standby replaces it."""
        (number,) = typed_fields(body, int)
        # Write the pending blocks first, because this method sends blocks to replicas. Another process should see a
        # block only after it is written (see `Sequencer.flush`).
        self._sequencer.flush()
        subscription = self._subscriptions.get(number)
        if subscription is None:
            return  # The reader was told to rewind, and has not subscribed again yet. There is no group to leave.
        table = self._sequencer.subscriptions
        table.remove(subscription)
        subscription.replica_group = ""
        table.add(subscription)
        self._deliver(subscription)
        table.serve_replicas()

    def reject_request(self, error: RequestFailedError) -> None:
        """Reply with FAILED. The connection stays open."""
        self._sequencer.request_rejected(error.code, str(error), self.process)
        self.send(reply_frame(FrameType.FAILED, replies.Failed(error.request, error.code, str(error))))

    def send(self, frame: bytes) -> None:
        """Send a frame now, after those that are queued."""
        self._queued.append(frame)
        self.write_queued()

    def write_queued(self) -> None:
        """Send the queued frames in one write, which wakes the peer once."""
        if not self._queued:
            return
        frames, self._queued = self._queued, []
        if isinstance(self._transport, MemoryTransport):
            self._transport.pass_frames(frames)
        elif self._transport is not None:
            self._transport.write(b"".join(cast("list[bytes]", frames)))

    def _deliver(self, subscription: ServedSubscription) -> None:
        self.queue_blocks(subscription)
        self.write_queued()

    def queue_appended(self) -> None:
        """Queue an acknowledgement of the appends that have just been written."""
        if self._writer is not None:
            self._queued += self._writer.take_acknowledgements()

    def queue_blocks(self, subscription: ServedSubscription) -> bool:
        """Queue a subscription's next blocks, within the per-iteration budget.

        Returns whether the caller must call `write_queued`.

        Does nothing if the socket is full or closed, or if the subscription is waiting for a later loop iteration or
        for the end of its delivery interval.
        """
        if self._paused or self._transport is None or subscription.deferred or subscription.awaits_interval:
            return False
        try:
            frames = subscription.next_frames(self._sequencer.log.reader, self._delivery_budget)
        except (LogError, OSError) as error:
            # If history is damaged or unreadable, disconnect only the peer that needs it. The reason tells it where in
            # the log the problem is. Readers at the live edge keep trading.
            self._reject(reason_of(error))
            return False
        self._queued += frames
        if subscription.deferred:
            # The subscription has more to send. Write now, before the peer's other subscriptions queue their blocks. If
            # this write fills the socket, they then find the peer paused and queue nothing.
            self.write_queued()
            asyncio.get_running_loop().call_soon(self._resume_delivery, subscription)
        elif frames and subscription.interval_ms:
            self._wait_for_interval(subscription)
        return bool(self._queued)

    def _wait_for_interval(self, subscription: ServedSubscription) -> None:
        """Pause a subscription until the end of its delivery interval."""
        subscription.awaits_interval = True
        loop = asyncio.get_running_loop()
        loop.call_at(find_interval_end(loop.time(), subscription.interval_ms), self._end_interval, subscription)

    def _end_interval(self, subscription: ServedSubscription) -> None:
        subscription.awaits_interval = False
        # Resume at once, unless this is a standby replica. A standby gets its blocks with the next progress update.
        if not self._sequencer.subscriptions.is_standby(subscription):
            self._resume_delivery(subscription)

    def _resume_delivery(self, subscription: ServedSubscription) -> None:
        subscription.deferred = False
        if self._subscriptions.get(subscription.number) is subscription:
            self._deliver(subscription)

    def send_progress(self) -> None:
        """Send a progress update: any blocks not sent yet, the ends of the streams this peer writes, and the levels."""
        if self._writer is None or self._paused:
            return  # `resume_writing` sends the update once a full socket has drained
        behind = [
            each
            for each in self._subscriptions.values()
            if each.sent_position < each.appender.levels[SEQUENCED] and not each.awaits_interval
        ]
        # Send the blocks before the durable ends. Otherwise a standby would learn that the lead's output is durable
        # before it had computed the same output. It would then not publish that output, and the two replicas would
        # never be compared.
        for subscription in behind:
            # After a failed write, send nothing more to readers at level SEQUENCED. The latest blocks may be missing
            # from the log, and a reader that had received them would have to rewind after the restart.
            if subscription.level != SEQUENCED or self._sequencer.failed is None:
                self.queue_blocks(subscription)
        self._queued += self._writer.take_progress()
        # Check `_subscriptions` again. If a delivery failed above, the peer was rejected and has none left.
        if behind and self._subscriptions:
            self._queued += take_level_updates(behind)
        self.write_queued()

    def set_reading_paused(self, paused: bool) -> None:
        """Pause or resume reading from a publishing peer."""
        if self._transport is None or self._writer is None or not self._writer.has_streams:
            return
        if paused and self._transport.is_reading():
            self._transport.pause_reading()
        elif not paused and not self._transport.is_reading():
            self._transport.resume_reading()

    def close(self) -> None:
        """Send buffered data and close the connection."""
        self._waiting_reads.clear()
        if self._transport is not None:
            self._transport.close()

"""The sequencer's side of one client connection: handshake, access checks, open streams and subscriptions."""

import asyncio
import secrets
import socket
import struct
from collections.abc import Callable, Iterator
from hmac import compare_digest
from typing import cast

from ordinal.exchange.operating_system import is_trusted_peer
from ordinal.exchange.records.platform import venue_time
from ordinal.exchange.records.positions import Position, StreamEnd, StreamPosition
from ordinal.exchange.streams.api import (
    NEXT_TOKEN,
    SETTLED,
    ClaimRejectReason,
    HistoryRemovedError,
    LogError,
    PartitionState,
    RecordsLostError,
)
from ordinal.exchange.streams.local.appender import Appender, Stream
from ordinal.exchange.streams.local.ownership import claim
from ordinal.exchange.streams.local.protocol import replies
from ordinal.exchange.streams.local.protocol.block import HEADER_SIZE, MalformedRunError, filter_block, parse_runs
from ordinal.exchange.streams.local.protocol.wire import (
    HISTORY_DAMAGED,
    HISTORY_LOST,
    HISTORY_REMOVED,
    PROTOCOL_VERSION,
    PUBLISH_BODY,
    FrameSplitter,
    FrameType,
    ProtocolError,
    proof_of_secret,
    records_frame,
    reply_frame,
    typed_fields,
)
from ordinal.exchange.streams.local.sequencer import Claim, Sequencer
from ordinal.exchange.streams.local.subscription import Subscription
from ordinal.exchange.telemetry.log import logger
from ordinal.exchange.telemetry.reasons import reason_of

HELLO_S = 5.0
_MAX_SUBSCRIPTION = 2**32 - 1
"""Subscription numbers are encoded in four bytes."""
_DELIVERY_BUDGET_BYTES = 512 * 1024
"""Bytes that one subscription may scan per event loop iteration. This delays other peers by 2 to 3 ms."""
_READ_BYTES = 64 * 1024
_READ_SCAN_BYTES = 4 * _READ_BYTES
"""Bytes that one READ may scan, about 1 ms of work. A member that is catching up causes hundreds per second."""
_READ_SCAN_BLOCKS = 100
"""Blocks that one READ may return. Small, scattered blocks each need their own disk read."""
log = logger()


class Peer(asyncio.Protocol):
    """A connected client process. Invalid input disconnects this peer only."""

    def __init__(self, sequencer: Sequencer) -> None:
        self._sequencer = sequencer
        self._splitter = FrameSplitter(sequencer.limits.frame_bytes)
        self._nonce = secrets.token_bytes(16)
        self.process: str | None = None
        self.publish_count = 0
        self._transport: asyncio.Transport | None = None
        self._queued: list[bytes] = []
        self._delivery_budget = min(_DELIVERY_BUDGET_BYTES, sequencer.limits.reader_buffer_bytes)
        self._paused = False
        self._open_streams: dict[tuple[int, int], str | None] = {}
        self._lost: set[tuple[int, int]] = set()
        self._acknowledged: set[tuple[int, int]] = set()
        self._appended: dict[Appender, dict[Stream, None]] = {}
        self._subscriptions: dict[int, Subscription] = {}
        self._progressed: dict[tuple[int, int], None] = {}
        self._hello_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast(asyncio.Transport, transport)
        self._transport = transport
        transport.set_write_buffer_limits(high=self._sequencer.limits.reader_buffer_bytes)
        self._sequencer.peers[self] = None
        self._hello_timer = asyncio.get_running_loop().call_later(HELLO_S, self._reject, "timed out waiting for HELLO")
        transport.write(reply_frame(FrameType.GREETING, replies.Greeting(PROTOCOL_VERSION, self._nonce)))

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        if self._hello_timer is not None:
            self._hello_timer.cancel()
        self._sequencer.peers.pop(self, None)
        for (partition, number), tag in self._open_streams.items():
            writers = self._sequencer.by_number[partition].streams[number].writers
            if writers.get(tag) is self:
                del writers[tag]
        self._unsubscribe()

    def _unsubscribe(self) -> None:
        for subscription in self._subscriptions.values():
            if not subscription.interval_ms:
                self._sequencer.remove_subscription(subscription)
        self._subscriptions = {}

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        for subscription in tuple(self._subscriptions.values()):
            self._deliver(subscription)
        self.send_progress()

    def data_received(self, data: bytes) -> None:
        try:
            for kind, body in self._splitter.feed(data):
                if self.process is None:
                    self._on_hello(kind, body)
                else:
                    handler = _HANDLERS.get(kind)
                    if handler is None:
                        raise ProtocolError(f"frame type {kind} is not a request")
                    handler(self, body)
        except (ProtocolError, MalformedRunError, LogError, OSError, struct.error) as error:
            self._reject(reason_of(error))

    def _reject(self, reason: str) -> None:
        if self._transport is None or self._transport.is_closing():
            return
        self._sequencer.peer_rejected(reason, self.process)
        self._unsubscribe()
        self._send(reply_frame(FrameType.REJECTED, replies.Rejected(reason)))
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
        assert self._hello_timer is not None
        self._hello_timer.cancel()
        self.send_partitions(FrameType.WELCOME)

    def send_partitions(self, kind: FrameType) -> None:
        """Send the partition list to an authenticated peer: as WELCOME at first, later as PARTITIONS_ADDED."""
        if self.process is not None:
            appenders = self._sequencer.appenders.values()
            hosted = {appender.name: replies.HostedPartition(appender.number, appender.epoch) for appender in appenders}
            self._send(reply_frame(kind, replies.Partitions(hosted)))

    def _authenticate(self, process: str, proof: bytes | None) -> bool:
        """Authenticate the peer: by user ID on a Unix socket, by proof of the shared secret on TCP."""
        assert self._transport is not None
        peer = self._transport.get_extra_info("socket")
        if peer.family == socket.AF_UNIX:
            return is_trusted_peer(peer)
        secret = self._sequencer.secret
        if secret is None or not isinstance(proof, bytes):
            return False
        return compare_digest(proof, proof_of_secret(secret, self._nonce, process))

    def _appender(self, name: str) -> Appender:
        appender = self._sequencer.appenders.get(name)
        if appender is None:
            raise ProtocolError(f"partition {name!r} is not hosted here")
        return appender

    def _on_open(self, body: bytes) -> None:
        request, name, stream_name, tag = typed_fields(body, int, str, str, (str, type(None)))
        appender = self._appender(name)
        assert self.process is not None
        stream = self._bind_for_writing(request, appender, stream_name)
        if stream is None:
            return
        if stream.fencing_token:
            self._fail(request, "owned", f"{appender.name} {stream_name} can be written only by its owner")
            return
        if stream.writers.get(tag, self) is not self and tag is None:
            self._fail(request, "writer_alive", f"{appender.name} {stream_name} has a live writer")
            return
        if set(stream.writers) | {tag} > {None}:
            self._fail(request, "tagged", f"{appender.name} {stream_name} cannot have both tagged and untagged writers")
            return
        stream.writers[tag] = self
        self._register_writer(appender, stream, tag)
        self._send(reply_frame(FrameType.OPENED, replies.Opened(request, stream.number, stream.end, stream.settled)))

    def _bind_for_writing(self, request: int, appender: Appender, stream_name: str) -> Stream | None:
        """Return the stream to write, binding it if necessary. If that is not allowed, send FAILED and return None."""
        assert self.process is not None
        length, limit = len(stream_name.encode()), self._sequencer.limits.stream_name_bytes
        if length > limit:  # checked first, so that no reply or log line repeats the name
            reason = f"a stream name of {length} bytes exceeds stream_name_bytes {limit}"
            self._fail(request, "stream_name_bytes", reason)
            return None
        if not self._sequencer.access.may_write(self.process, appender.name, stream_name):
            self._fail(request, "no_access", f"{self.process} may not write {appender.name} {stream_name}")
            return None
        stream = appender.bind(stream_name, self._sequencer.now())
        if stream is None:
            self._fail(request, "streams_per_partition", f"{appender.name} has reached streams_per_partition")
            return None
        self._sequencer.schedule_flush(appender)
        return stream

    def _register_writer(self, appender: Appender, stream: Stream, tag: str | None) -> None:
        self._open_streams[appender.number, stream.number] = tag
        self._lost.discard((appender.number, stream.number))
        if self._sequencer.publishers_paused:
            self.set_reading_paused(True)

    def _on_own(self, body: bytes) -> None:
        """Handle an ownership claim. It is confirmed once it is settled."""
        request, name, stream_name, fencing_token, acknowledged, is_wanted = typed_fields(
            body, int, str, str, int, bool, bool
        )
        appender = self._appender(name)
        assert self.process is not None
        stream = self._bind_for_writing(request, appender, stream_name)
        if stream is None:
            return
        holder = stream.writers.get(None)
        owner_may_reconnect = fencing_token == NEXT_TOKEN and self._sequencer.owner_may_reconnect(
            self.process, name, stream_name
        )
        reject_reason = claim(
            appender, stream, self, self.process, fencing_token, self._sequencer.now(), owner_may_reconnect
        )
        if reject_reason is not None:
            reason = f"{appender.name} {stream_name} is owned with fencing token {stream.fencing_token}"
            self._fail(request, reject_reason, reason)
            if reject_reason == ClaimRejectReason.HELD and isinstance(holder, Peer) and is_wanted:
                holder.send_wanted(appender, stream)
            return
        if isinstance(holder, Peer) and holder is not self:
            holder.fence_out(appender, stream)
        self._register_writer(appender, stream, None)
        if acknowledged:
            self._acknowledged.add((appender.number, stream.number))
        self._sequencer.add_claim(Claim(self, request, appender, stream, stream.fencing_token))

    def _on_reclaimed(self, _: bytes) -> None:
        """Record that the process has reclaimed all streams that it owned before reconnecting."""
        assert self.process is not None
        self._sequencer.mark_reconnected(self.process)

    def reply_to_claim(self, pending: Claim) -> None:
        """Reply to a settled claim. Only the current owner receives the stream's end."""
        _, request, appender, stream, fencing_token = pending
        if stream.fencing_token > fencing_token:
            self._fail(
                request, ClaimRejectReason.FENCED, f"{appender.name} {stream.name} has been claimed by another owner"
            )
            return
        self._send(
            reply_frame(
                FrameType.OPENED, replies.Opened(request, stream.number, stream.end, stream.settled, fencing_token)
            )
        )

    def send_wanted(self, appender: Appender, stream: Stream) -> None:
        """Notify the owner that another process wants the stream, so that it can yield it if unused."""
        self._send(reply_frame(FrameType.WANTED, replies.OwnerNotice(appender.number, stream.number)))

    def fence_out(self, appender: Appender, stream: Stream) -> None:
        """Notify the peer that the stream has a new owner, and drop its further writes to the stream."""
        self._lost.add((appender.number, stream.number))
        self._send(reply_frame(FrameType.FENCED_OUT, replies.OwnerNotice(appender.number, stream.number)))

    def _on_yield(self, body: bytes) -> None:
        """Make a stream claimable. The owner may keep writing until another process claims it.

        A YIELD applies to one fencing token, so it has no effect if the owner has since claimed the stream again.
        """
        number, stream_number, fencing_token = typed_fields(body, int, int, int)
        appender = self._sequencer.by_number.get(number)
        if appender is None or (number, stream_number) not in self._open_streams:
            raise ProtocolError(f"stream number {stream_number} of partition number {number} is not open for writing")
        stream = appender.streams[stream_number]
        if stream.writers.get(None) is self and stream.fencing_token == fencing_token:
            stream.yielded = True

    def _on_publish(self, body: bytes) -> None:
        sequencer = self._sequencer
        number, epoch = PUBLISH_BODY.unpack_from(body)
        appender = sequencer.by_number.get(number)
        if appender is None:
            raise ProtocolError(f"partition number {number} is not hosted here")
        if epoch != appender.epoch:
            raise ProtocolError(f"PUBLISH for epoch {epoch} received in epoch {appender.epoch}")
        if sequencer.failed is not None:
            return
        self.publish_count += 1
        for run in parse_runs(body, PUBLISH_BODY.size):
            key = (number, run.stream)
            if key in self._lost:
                continue
            if key not in self._open_streams:
                raise ProtocolError(f"stream number {run.stream} of {appender.name} is not open for writing")
            if len(run.data) > sequencer.limits.record_bytes:
                self._check_length(run.max_payload_size())
            stream = appender.streams[run.stream]
            if stream.name == venue_time.STREAM and run.first == StreamPosition(stream.end):
                sequencer.accept_clock(appender)
            differing_at = stream.differing_at
            gap = appender.publish(stream, self._open_streams[key], run)
            if gap is not None:
                self._reject_gap(appender, gap.stream, gap.first)
            elif stream.differing_at is not differing_at:
                self._report_difference(appender, stream)
            if key in self._acknowledged:
                self._appended.setdefault(appender, {})[stream] = None
                sequencer.acknowledging[self] = None
        sequencer.schedule_flush(appender)

    def queue_appended(self) -> None:
        """Queue the sequenced and written ends of streams whose writer, such as a journal, waits for each append."""
        while self._appended:
            appender, streams = self._appended.popitem()
            ends = [(stream.number, stream.end) for stream in streams]
            self._queued.append(reply_frame(FrameType.APPENDED, replies.Appended(appender.number, ends)))
        self._sequencer.writing[self] = None

    def _report_difference(self, appender: Appender, stream: Stream) -> None:
        log.error(
            "replicas differ", partition=appender.name, stream=stream.name, stream_position=stream.differing_at,
            peer=self.process,
        )  # fmt: skip

    def _check_length(self, longest: int) -> None:
        limit = self._sequencer.limits.record_bytes
        if longest > limit:
            raise ProtocolError(f"a record of {longest} bytes exceeds record_bytes {limit}")

    def _reject_gap(self, appender: Appender, stream: Stream, first: StreamPosition) -> None:
        log.warning(
            "gap rejected", peer=self.process, partition=appender.name, stream=stream.name, first=first, end=stream.end
        )
        self._send(reply_frame(FrameType.GAP, replies.Gap(appender.number, stream.number, first, stream.end)))

    def _on_subscribe(self, body: bytes) -> None:
        absent = type(None)
        request, name, first, level, streams, epoch, interval_ms, replica_group = typed_fields(
            body, int, str, (int, absent), int, (tuple, absent), int, int, str
        )
        if streams is not None and not all(type(stream) is str for stream in streams):
            raise ProtocolError("a stream name in SUBSCRIBE is not a string")
        appender = self._appender(name)
        assert self.process is not None
        if request > _MAX_SUBSCRIPTION:
            raise ProtocolError(f"subscription {request} is above {_MAX_SUBSCRIPTION}")
        if request in self._subscriptions:
            raise ProtocolError(f"subscription {request} already exists")
        if level == SETTLED:
            level = self._sequencer.settle_level
        if level > len(appender.committed):
            raise ProtocolError(f"level {level} exceeds the number of committers")
        if not self._sequencer.access.may_read(self.process, appender.name, streams):
            self._fail(request, "no_access", f"{self.process} may not read {streams or 'all'} of {appender.name}")
            return
        self._sequencer.flush()
        table = self._sequencer.log.reader.partitions[appender.name]
        cut = table.cut_after(epoch) if epoch else None
        if cut is not None and first is not None and first > cut:
            # The reader is past the end of its epoch and must rewind before it receives more (architecture, rule 5).
            self._send(reply_frame(FrameType.TRUNCATED, replies.Truncated(request, appender.epoch, cut)))
            return
        start = appender.sequenced if first is None else first
        if start > appender.sequenced:
            self._fail(request, "beyond_end", f"{appender.name} ends at {appender.sequenced}, before {start}")
            return
        position = Position(start)
        named = [(stream.number, stream.name, stream.end) for stream in _select_streams(appender, streams)]
        self._send(reply_frame(FrameType.SUBSCRIBED, replies.Subscribed(request, appender.epoch, position, named)))
        wanted = None if streams is None else frozenset(streams)
        subscription = Subscription(
            self, request, appender, level, position, wanted, position, interval_ms, replica_group
        )
        self._subscriptions[request] = subscription
        if interval_ms:
            self._deliver_batch(subscription)
        else:
            self._sequencer.add_subscription(subscription)
            self._deliver(subscription)

    def _deliver_batch(self, subscription: Subscription) -> None:
        """Serve a subscription with a delivery interval. Only this timer does, so appends and commits never see it."""
        if self._subscriptions.get(subscription.number) is not subscription:
            return
        # Subscriptions are served at multiples of the interval, so a process with several wakes and publishes once.
        loop, interval_s = asyncio.get_running_loop(), subscription.interval_ms / 1000
        loop.call_at((round(loop.time() / interval_s) + 1) * interval_s, self._deliver_batch, subscription)
        self.queue_blocks(subscription)
        # A failed delivery ends all subscriptions and closes the connection.
        if self._subscriptions and not self._paused and (levels := self._collect_levels([subscription])):
            self._queued.append(reply_frame(FrameType.LEVELS, replies.Levels(levels)))
        self.write_queued()

    def _on_ignore(self, body: bytes) -> None:
        """Record the numbers of the streams that a subscription ignores."""
        number, streams = typed_fields(body, int, tuple)
        subscription = self._subscriptions.get(number)
        if subscription is None:
            raise ProtocolError(f"there is no subscription {number}")
        bound = len(subscription.appender.streams)
        if not all(type(stream) is int and 0 <= stream < bound for stream in streams):
            raise ProtocolError(f"cannot ignore an unknown stream of {subscription.appender.name}")
        subscription.ignore(frozenset(streams))

    def _on_read(self, body: bytes) -> None:
        """Reply to a READ with a batch of blocks, filtered to one stream, up to the live edge."""
        request, name, stream_name, first, max_records = typed_fields(body, int, str, str, int, int)
        appender = self._appender(name)
        assert self.process is not None
        if not self._sequencer.access.may_read(self.process, appender.name, [stream_name]):
            self._fail(request, "no_access", f"{self.process} may not read {stream_name} of {appender.name}")
            return
        self._sequencer.flush()
        stream = appender.stream(stream_name)
        if stream is None or first >= stream.end:
            self._send(records_frame(request, True, b""))
            return
        try:
            blocks, end = self._stream_blocks(appender, stream, StreamPosition(first), max_records)
        except RecordsLostError as error:
            self._send(reply_frame(FrameType.FAILED, replies.Failed(request, HISTORY_LOST, str(error), error.end)))
            return
        except LogError as error:
            self._fail(
                request, HISTORY_REMOVED if isinstance(error, HistoryRemovedError) else HISTORY_DAMAGED, str(error)
            )
            return
        self._send(records_frame(request, end >= stream.end, b"".join(blocks)))

    def _stream_blocks(
        self, appender: Appender, stream: Stream, first: StreamPosition, max_records: int
    ) -> tuple[list[bytes], int]:
        """Return filtered blocks from position `first`, and the stream end they reach.

        `max_records` is a soft record limit.
        """
        wanted = frozenset((stream.number,))
        found: list[bytes] = []
        size, scanned, end = 0, 0, int(first)
        for block in self._blocks_for(appender, stream, first):
            # Bound the scan: the index gets close to the first block, but a sparse stream's others may be far apart.
            if found and (scanned >= _READ_SCAN_BYTES or len(found) >= _READ_SCAN_BLOCKS):
                break
            scanned += len(block)
            filtered = filter_block(block, wanted)
            if filtered is None:
                continue
            last = max(run.end for run in parse_runs(filtered, HEADER_SIZE))
            if last <= first:
                continue
            found.append(filtered)
            size += len(filtered)
            end = last
            if size >= _READ_BYTES or end >= min(stream.end, first + max_records):
                break
        return found, end

    def _blocks_for(self, appender: Appender, stream: Stream, first: StreamPosition) -> Iterator[bytes]:
        recent = appender.recent.of_stream(stream.number, first)
        if recent is not None:
            yield from recent
            return
        found = False
        try:
            for header, block in self._sequencer.log.reader.stream_blocks(appender.number, stream.number, first):
                if header.first >= appender.recent.first:
                    break
                found = True
                yield block
        except LogError:
            if found:
                return  # deliver the intact blocks; the next READ gets the error
            raise
        yield from appender.recent.all_of_stream(stream.number)

    def _on_state(self, body: bytes) -> None:
        request, name, names = typed_fields(body, int, str, (tuple, type(None)))
        if names is not None and not all(type(stream) is str for stream in names):
            raise ProtocolError("a stream name in STATE is not a string")
        appender = self._appender(name)
        assert self.process is not None
        access = self._sequencer.access
        if not access.may_see_ends(self.process, name, names or ()):
            self._fail(request, "no_access", f"{self.process} may not read {names or 'the state'} of {name}")
            return
        self._sequencer.flush()
        streams = [
            stream
            for stream in _select_streams(appender, names)
            if access.may_see_ends(self.process, name, (stream.name,))
        ]
        ends = {stream.name: stream.end for stream in streams}
        settled_ends = {stream.name: stream.settled for stream in streams}
        state = PartitionState(appender.epoch, appender.sequenced, appender.settled, ends, settled_ends)
        self._send(reply_frame(FrameType.STATE_REPLY, replies.State(request, state)))

    def _fail(self, request: int, code: str, reason: str) -> None:
        self._sequencer.rejected_requests += 1
        # These two are routine and retried fifty times a second, so they are not logged.
        if code not in (ClaimRejectReason.HELD, ClaimRejectReason.RETURNING):
            log.warning("request rejected", peer=self.process, code=code, reason=reason)
        self._send(reply_frame(FrameType.FAILED, replies.Failed(request, code, reason)))

    def _send(self, frame: bytes) -> None:
        self._queued.append(frame)
        self.write_queued()

    def write_queued(self) -> None:
        """Send the queued frames in one write, which wakes the peer once."""
        if self._queued:
            data, self._queued = b"".join(self._queued), []
            if self._transport is not None:
                self._transport.write(data)

    def _deliver(self, subscription: Subscription) -> None:
        self.queue_blocks(subscription)
        self.write_queued()

    def queue_blocks(self, subscription: Subscription) -> None:
        """Queue a subscription's next blocks, within the per-iteration budget, unless the socket is full."""
        if self._paused or self._transport is None or subscription.deferred:
            return
        try:
            frames = subscription.next_frames(self._sequencer.log.reader, self._delivery_budget)
        except (LogError, OSError) as error:
            # Damaged or unreadable history disconnects only the peer that needs it, with the location as the reason.
            # Readers at the live edge keep trading.
            self._reject(reason_of(error))
            return
        if frames:
            self._queued += frames
            self._sequencer.writing[self] = None
        if subscription.deferred:
            self.write_queued()  # a full socket then holds back the peer's other subscriptions
            asyncio.get_running_loop().call_soon(self._resume_delivery, subscription)

    def _resume_delivery(self, subscription: Subscription) -> None:
        subscription.deferred = False
        if self._subscriptions.get(subscription.number) is subscription:
            self._deliver(subscription)

    def mark_progress(self, appender: Appender, stream: int) -> None:
        """Include a stream in the next progress update, because its end or settled end has advanced."""
        self._progressed[appender.number, stream] = None

    def send_progress(self) -> None:
        """Send the blocks that a standby is due, the ends of the streams this peer writes, and level changes."""
        if self._transport is None or self._paused or (not self._progressed and not self._subscriptions):
            return  # a paused peer is updated when it resumes
        # Blocks come first: a replica does not publish output that it knows to be settled, so it would not be compared.
        for subscription in [each for each in self._subscriptions.values() if each.replica_group]:
            self.queue_blocks(subscription)
        ends: dict[int, list[tuple[int, StreamEnd, StreamEnd]]] = {}
        for partition, number in self._progressed:
            stream = self._sequencer.by_number[partition].streams[number]
            ends.setdefault(partition, []).append((number, stream.end, stream.settled))
        self._progressed = {}
        for partition, rows in ends.items():
            self._queued.append(reply_frame(FrameType.PROGRESS, replies.Progress(partition, rows)))
        levels = self._collect_levels([each for each in self._subscriptions.values() if not each.interval_ms])
        if levels:
            self._queued.append(reply_frame(FrameType.LEVELS, replies.Levels(levels)))
        self.write_queued()

    def _collect_levels(self, subscriptions: list[Subscription]) -> list[replies.LevelUpdate]:
        levels: list[replies.LevelUpdate] = []
        for subscription in subscriptions:
            level_end = subscription.level_end
            # Blocks normally imply the level. A separate update is needed if the reader's socket was full or all blocks
            # were skipped.
            if (
                level_end > max(subscription.next, subscription.sent_level_end)
                or subscription.next > subscription.sent_position
            ):
                since, subscription.sent_position = subscription.sent_position, subscription.next
                subscription.sent_level_end = level_end
                levels.append(replies.LevelUpdate(subscription.number, level_end, since, subscription.next))
        return levels

    def set_reading_paused(self, paused: bool) -> None:
        """Pause or resume reading from a publishing peer."""
        if self._transport is None or not self._open_streams:
            return
        if paused and self._transport.is_reading():
            self._transport.pause_reading()
        elif not paused and not self._transport.is_reading():
            self._transport.resume_reading()

    def close(self) -> None:
        """Send buffered data and close the connection."""
        if self._transport is not None:
            self._transport.close()


def _select_streams(appender: Appender, names: tuple[str, ...] | None) -> list[Stream]:
    """Return the named streams that exist, or all streams."""
    return appender.streams if names is None else list(filter(None, map(appender.stream, names)))


# Unbound functions: bound methods would put each peer in a reference cycle, and garbage collection is disabled.
_HANDLERS: dict[int, Callable[[Peer, bytes], None]] = {
    FrameType.PUBLISH: Peer._on_publish,
    FrameType.OPEN: Peer._on_open,
    FrameType.SUBSCRIBE: Peer._on_subscribe,
    FrameType.READ: Peer._on_read,
    FrameType.STATE: Peer._on_state,
    FrameType.IGNORE: Peer._on_ignore,
    FrameType.OWN: Peer._on_own,
    FrameType.YIELD: Peer._on_yield,
    FrameType.RECLAIMED: Peer._on_reclaimed,
}

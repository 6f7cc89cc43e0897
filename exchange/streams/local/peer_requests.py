"""What the sequencer does with the requests of one authenticated client. Sans-I/O.

Each request method takes the body of a frame, and can raise two errors:

- ProtocolError if the request is malformed. The client is disconnected.
- RequestFailedError if the request is not allowed, or cannot be served. The client stays connected.
"""

from collections import defaultdict
from collections.abc import Container, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from exchange.records.platform import venue_time
from exchange.records.positions import Position, StreamEnd, StreamPosition
from exchange.streams.api import (
    DURABLE,
    NEXT_TOKEN,
    ClaimRejectReason,
    HistoryRemovedError,
    LogError,
    PartitionState,
    RecordsLostError,
)
from exchange.streams.local.appender import Appender, Stream
from exchange.streams.local.ownership import PendingClaim, claim
from exchange.streams.local.protocol import replies
from exchange.streams.local.protocol.block import HEADER_SIZE, filter_block, parse_runs
from exchange.streams.local.protocol.wire import (
    HISTORY_DAMAGED,
    HISTORY_LOST,
    HISTORY_REMOVED,
    PUBLISH_BODY,
    FrameType,
    PassedRuns,
    ProtocolError,
    records_frame,
    reply_frame,
    typed_fields,
)
from exchange.streams.local.sequencer import ClientConnection, Sequencer
from exchange.streams.local.storage.log_reader import TURN_COST
from exchange.streams.local.subscription import ServedSubscription
from exchange.telemetry.log import logger

_MAX_SUBSCRIPTION = 2**32 - 1
"""The highest subscription number. A BLOCK frame encodes the number in four bytes."""
_READ_BYTES = 64 * 1024
_READ_SCAN_BYTES = 4 * _READ_BYTES
"""The number of scanned bytes after which one READ stops looking for further blocks.

It is small because orders wait during each scan. A long read, such as a session's backlog, takes many READs.
"""
_READ_SCAN_BLOCKS = 100
"""The most blocks that one READ may return. This bounds the disk reads when the blocks are small and scattered."""
log = logger()


class RequestFailedError(Exception):
    """Rejects a request. The client receives a FAILED frame with `code`, and stays connected."""

    def __init__(self, request: int, code: str, reason: str) -> None:
        super().__init__(reason)
        self.request = request
        self.code = code


class ReplyConnection(ClientConnection, Protocol):
    """The connection on which requests are answered."""

    def send(self, frame: bytes) -> None:
        """Send a frame now."""

    def reject_request(self, error: RequestFailedError) -> None:
        """Reply with FAILED."""


@dataclass(slots=True)
class _OpenStream:
    """A stream that a client has opened or claimed. `tag` is the client's replica tag, or None if it has none."""

    stream: Stream
    tag: str | None
    is_acknowledged: bool = False
    """Whether the client wants its appends confirmed by APPENDED frames, as the writer of a session journal does."""
    is_lost: bool = False
    """Whether the stream has a new owner. The client's further writes are dropped."""


class PeerWriter:
    """Handles a client's requests to open, claim and write streams, and collects the updates to send to it."""

    def __init__(self, sequencer: Sequencer, connection: ReplyConnection, process: str) -> None:
        self._sequencer = sequencer
        self._connection = connection
        self._process = process
        self.publish_count = 0
        self._open_streams: dict[tuple[int, int], _OpenStream] = {}
        """The streams that the client has opened or claimed, by partition number and stream number."""
        self._appended: defaultdict[int, dict[int, StreamEnd]] = defaultdict(dict)
        """The stream ends to report in the next APPENDED frames, by partition number and stream number."""
        self._progressed: defaultdict[Appender, dict[Stream, None]] = defaultdict(dict)

    @property
    def has_streams(self) -> bool:
        """Whether the client has opened or claimed any stream."""
        return bool(self._open_streams)

    def close(self) -> None:
        """Stop being the writer of any stream."""
        for opened in self._open_streams.values():
            if opened.stream.writers.get(opened.tag) is self:
                del opened.stream.writers[opened.tag]

    def open(self, body: bytes) -> None:
        """Open a stream for a replica, or for its only writer."""
        request, name, stream_name, tag = typed_fields(body, int, str, str, (str, type(None)))
        appender = _find_appender(self._sequencer, name)
        stream = self._bind_for_writing(request, appender, stream_name)
        if stream.fencing_token:
            raise RequestFailedError(
                request, "owned", f"{appender.name} {stream_name} can be written only by its owner"
            )
        if stream.writers.get(tag, self) is not self and tag is None:
            raise RequestFailedError(request, "writer_alive", f"{appender.name} {stream_name} has a live writer")
        tags = {*stream.writers, tag}
        if None in tags and len(tags) > 1:
            raise RequestFailedError(
                request, "tagged", f"{appender.name} {stream_name} cannot have both tagged and untagged writers"
            )
        stream.writers[tag] = self
        self._register_writer(appender, _OpenStream(stream, tag))
        self._connection.send(
            reply_frame(FrameType.OPENED, replies.Opened(request, stream.number, stream.end, stream.durable))
        )

    def _bind_for_writing(self, request: int, appender: Appender, stream_name: str) -> Stream:
        """Check that the client may write a stream, and return the stream, creating it if necessary."""
        length, limit = len(stream_name.encode()), self._sequencer.limits.stream_name_bytes
        # Check the length first, because the other errors would put the oversized name in a reply and a log line.
        if length > limit:
            reason = f"a stream name of {length} bytes exceeds stream_name_bytes {limit}"
            raise RequestFailedError(request, "stream_name_bytes", reason)
        if not self._sequencer.access.may_write(self._process, appender.name, stream_name):
            raise RequestFailedError(
                request, "no_access", f"{self._process} may not write {appender.name} {stream_name}"
            )
        stream = appender.bind(stream_name, self._sequencer.now())
        if stream is None:
            raise RequestFailedError(
                request, "streams_per_partition", f"{appender.name} has reached streams_per_partition"
            )
        self._sequencer.schedule_flush(appender)
        return stream

    def _register_writer(self, appender: Appender, opened: _OpenStream) -> None:
        self._open_streams[appender.number, opened.stream.number] = opened
        if self._sequencer.publishers_paused:
            self._connection.set_reading_paused(True)

    def own(self, body: bytes) -> None:
        """Handle an ownership claim. It is confirmed once it is durable."""
        request, name, stream_name, fencing_token, acknowledged, is_wanted, preempts = typed_fields(
            body, int, str, str, int, bool, bool, bool
        )
        appender = _find_appender(self._sequencer, name)
        stream = self._bind_for_writing(request, appender, stream_name)
        holder = stream.writers.get(None)
        if preempts and fencing_token == NEXT_TOKEN:
            fencing_token = stream.fencing_token + 1
        owner_may_reconnect = fencing_token == NEXT_TOKEN and self._sequencer.owner_may_reconnect(
            self._process, name, stream_name
        )
        reject_reason = claim(
            appender, stream, self, self._process, fencing_token, self._sequencer.now(), owner_may_reconnect
        )
        if reject_reason is not None:
            if reject_reason == ClaimRejectReason.HELD and holder is not None and is_wanted:
                holder.notify_wanted(appender, stream)
            reason = f"{appender.name} {stream_name} is owned with fencing token {stream.fencing_token}"
            raise RequestFailedError(request, reject_reason, reason)
        if holder is not None and holder is not self:
            holder.fence_out(appender, stream)
        self._register_writer(appender, _OpenStream(stream, None, acknowledged))
        reply = partial(self._reply_to_claim, request, appender, stream, stream.fencing_token)
        self._sequencer.add_claim(PendingClaim(appender, stream, reply))

    def _reply_to_claim(self, request: int, appender: Appender, stream: Stream, fencing_token: int) -> None:
        """Confirm a claim that has become durable, or reject it if a later claim has taken the stream meanwhile."""
        if stream.fencing_token > fencing_token:
            reason = f"{appender.name} {stream.name} has been claimed by another owner"
            self._connection.reject_request(RequestFailedError(request, ClaimRejectReason.FENCED, reason))
            return
        opened = replies.Opened(request, stream.number, stream.end, stream.durable, fencing_token)
        self._connection.send(reply_frame(FrameType.OPENED, opened))

    def notify_wanted(self, appender: Appender, stream: Stream) -> None:
        """Send WANTED."""
        self._connection.send(reply_frame(FrameType.WANTED, replies.OwnerNotice(appender.number, stream.number)))

    def fence_out(self, appender: Appender, stream: Stream) -> None:
        """Send FENCED_OUT, and drop further writes to the stream."""
        self._open_streams[appender.number, stream.number].is_lost = True
        self._connection.send(reply_frame(FrameType.FENCED_OUT, replies.OwnerNotice(appender.number, stream.number)))

    def yield_stream(self, body: bytes) -> None:
        """Make a stream claimable. The owner may keep writing until another process claims it.

        A YIELD names a fencing token. It has no effect if the stream has since been claimed with a newer token, even by
        the same client.
        """
        number, stream_number, fencing_token = typed_fields(body, int, int, int)
        appender = self._sequencer.by_number.get(number)
        if appender is None or (number, stream_number) not in self._open_streams:
            raise ProtocolError(f"stream number {stream_number} of partition number {number} is not open for writing")
        stream = appender.streams[stream_number]
        if stream.writers.get(None) is self and stream.fencing_token == fencing_token:
            stream.yielded = True

    def publish(self, body: bytes | PassedRuns) -> None:
        """Append runs by the positional rule."""
        sequencer = self._sequencer
        if isinstance(body, PassedRuns):
            number, epoch, runs = body.partition, body.epoch, body.runs
        else:
            number, epoch = PUBLISH_BODY.unpack_from(body)
            runs = parse_runs(body, PUBLISH_BODY.size)
        appender = sequencer.by_number.get(number)
        if appender is None:
            raise ProtocolError(f"partition number {number} is not hosted here")
        if epoch != appender.epoch:
            raise ProtocolError(f"PUBLISH for epoch {epoch} received in epoch {appender.epoch}")
        if sequencer.failed is not None:
            return
        if sequencer.before_publish is not None:
            sequencer.before_publish()
        self.publish_count += 1
        limit = sequencer.limits.record_bytes
        may_be_too_long = isinstance(body, PassedRuns) or len(body) > limit
        for run in runs:
            opened = self._open_streams.get((number, run.stream))
            if opened is None:
                raise ProtocolError(f"stream number {run.stream} of {appender.name} is not open for writing")
            if opened.is_lost:
                continue
            if may_be_too_long and (longest := max(map(len, run.payloads))) > limit:
                raise ProtocolError(f"a record of {longest} bytes exceeds record_bytes {limit}")
            stream = opened.stream
            if stream.name == venue_time.STREAM and run.first == StreamPosition(stream.end):
                sequencer.accept_clock(appender)
            differing_at = stream.differing_at
            gap = appender.publish(stream, opened.tag, run)
            if gap is not None:
                self._reject_gap(appender, gap.stream, gap.first)
            elif stream.differing_at is not differing_at:
                self._report_difference(appender, stream)
            if opened.is_acknowledged:
                self._appended[number][run.stream] = stream.end
        sequencer.schedule_flush(appender, self._connection if self._appended else None)

    def take_acknowledgements(self) -> list[bytes]:
        """Return the pending APPENDED frames, for the streams that were claimed with `acknowledged`."""
        frames = []
        while self._appended:
            partition, ends = self._appended.popitem()
            frames.append(reply_frame(FrameType.APPENDED, replies.Appended(partition, list(ends.items()))))
        return frames

    def mark_progress(self, appender: Appender, streams: dict[Stream, None]) -> None:
        """Include streams in the next progress update."""
        self._progressed[appender] |= streams

    def take_progress(self) -> list[bytes]:
        """Return frames with the ends and the durable ends of the streams that have advanced."""
        frames = []
        for appender, streams in self._progressed.items():
            rows = [(stream.number, stream.end, stream.durable) for stream in streams]
            frames.append(reply_frame(FrameType.PROGRESS, replies.Progress(appender.number, rows)))
        self._progressed.clear()
        return frames

    def _report_difference(self, appender: Appender, stream: Stream) -> None:
        log.error(
            "replicas differ",
            partition=appender.name,
            stream=stream.name,
            stream_position=stream.differing_at,
            peer=self._process,
        )

    def _reject_gap(self, appender: Appender, stream: Stream, first: StreamPosition) -> None:
        log.warning(
            "gap rejected", peer=self._process, partition=appender.name, stream=stream.name, first=first, end=stream.end
        )
        self._connection.send(
            reply_frame(FrameType.GAP, replies.GapNotice(appender.number, stream.number, first, stream.end))
        )


class PeerReader:
    """Answers a client's requests for subscriptions, records and ends."""

    def __init__(self, sequencer: Sequencer, connection: ReplyConnection, process: str) -> None:
        self._sequencer = sequencer
        self._connection = connection
        self._process = process

    def subscribe(self, body: bytes, numbers_in_use: Container[int]) -> ServedSubscription | None:
        """Confirm a subscription, and return it.

        If the reader has read records that a crash has lost, tell it to rewind instead, and return None.
        """
        absent = type(None)
        request, name, first, level, streams, epoch, interval_ms, replica_group = typed_fields(
            body, int, str, (int, absent), int, (tuple, absent), int, int, str
        )
        if streams is not None and not all(type(stream) is str for stream in streams):
            raise ProtocolError("a stream name in SUBSCRIBE is not a string")
        appender = _find_appender(self._sequencer, name)
        if request > _MAX_SUBSCRIPTION:
            raise ProtocolError(f"subscription {request} is above {_MAX_SUBSCRIPTION}")
        if request in numbers_in_use:
            raise ProtocolError(f"subscription {request} already exists")
        if level == DURABLE:
            level = self._sequencer.settle_level
        if level >= len(appender.levels):
            raise ProtocolError(f"level {level} exceeds the number of committers")
        if not self._sequencer.access.may_read(self._process, appender.name, streams):
            raise RequestFailedError(
                request, "no_access", f"{self._process} may not read {streams or 'all'} of {appender.name}"
            )
        self._sequencer.flush()
        table = self._sequencer.log.reader.partitions[appender.name]
        cut = table.cut_after(epoch) if epoch else None
        if cut is not None and first is not None and first > cut:
            # The reader has read records that were lost when its epoch ended. Tell it to rewind, and send it no records
            # until it subscribes again (architecture, rule 5).
            self._connection.send(reply_frame(FrameType.TRUNCATED, replies.Truncated(request, appender.epoch, cut)))
            return None
        start = appender.sequenced if first is None else first
        if start > appender.sequenced:
            raise RequestFailedError(
                request, "beyond_end", f"{appender.name} ends at {appender.sequenced}, before {start}"
            )
        position = Position(start)
        named = [(stream.number, stream.name, stream.end) for stream in appender.select_streams(streams)]
        self._connection.send(
            reply_frame(FrameType.SUBSCRIBED, replies.Subscribed(request, appender.epoch, position, named))
        )
        wanted = None if streams is None else frozenset(streams)
        return ServedSubscription(
            subscriber=self._connection,
            number=request,
            appender=appender,
            level=level,
            next=position,
            streams=wanted,
            sent_position=position,
            interval_ms=interval_ms,
            replica_group=replica_group,
            # Binding records name the streams and their owners. Every Logon adds one, so there can be very many. Those
            # before `bindings_from` are not sent:
            # - A reader that starts at position 0 gets only the recent ones. The reply above has already named its
            #   streams.
            # - Any other reader gets all binding records from its position on. It may have seen earlier ones, and would
            #   report a gap if some were left out.
            bindings_from=appender.recent.first if position == 0 else Position(0),
        )

    def read(self, body: bytes) -> None:
        """Reply to a READ with a batch of blocks, filtered to one stream, up to the live edge."""
        request, name, stream_name, first, max_records = typed_fields(body, int, str, str, int, int)
        appender = _find_appender(self._sequencer, name)
        if not self._sequencer.access.may_read(self._process, appender.name, [stream_name]):
            raise RequestFailedError(
                request, "no_access", f"{self._process} may not read {stream_name} of {appender.name}"
            )
        self._sequencer.flush()
        stream = appender.stream(stream_name)
        if stream is None or first >= stream.end:
            self._connection.send(records_frame(request, last=True, blocks=b""))
            return
        try:
            blocks, end = self._stream_blocks(appender, stream, StreamPosition(first), max_records)
        except RecordsLostError as error:
            self._connection.send(
                reply_frame(FrameType.FAILED, replies.Failed(request, HISTORY_LOST, str(error), error.end))
            )
            return
        except LogError as error:
            code = HISTORY_REMOVED if isinstance(error, HistoryRemovedError) else HISTORY_DAMAGED
            raise RequestFailedError(request, code, str(error)) from error
        self._connection.send(records_frame(request, end >= stream.end, b"".join(blocks)))

    def _stream_blocks(
        self, appender: Appender, stream: Stream, first: StreamPosition, max_records: int
    ) -> tuple[list[bytes], int]:
        """Return a stream's blocks from position `first`, and the stream position after their last record.

        The runs of other streams are removed from the blocks. `max_records` is a soft limit.
        """
        wanted = frozenset((stream.number,))
        found: list[bytes] = []
        size, scanned, end = 0, 0, int(first)
        reader = self._sequencer.log.reader
        last_cost = reader.read_cost + TURN_COST
        for block in self._blocks_for(appender, stream, first):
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
            # Stop early if the scan has become expensive, because orders wait for it. The index finds the first block
            # quickly, but the later blocks of a rarely written stream may be far apart.
            if scanned >= _READ_SCAN_BYTES or len(found) >= _READ_SCAN_BLOCKS or reader.read_cost >= last_cost:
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
                # Reply with the intact blocks that were found so far. The client's next READ then gets the error.
                return
            raise
        yield from appender.recent.all_of_stream(stream.number)

    def report_state(self, body: bytes) -> None:
        """Reply with the ends of a partition, and of the streams that the client may see."""
        request, name, names = typed_fields(body, int, str, (tuple, type(None)))
        if names is not None and not all(type(stream) is str for stream in names):
            raise ProtocolError("a stream name in STATE is not a string")
        appender = _find_appender(self._sequencer, name)
        access = self._sequencer.access
        if not access.may_see_ends(self._process, name, names or ()):
            raise RequestFailedError(
                request, "no_access", f"{self._process} may not read {names or 'the state'} of {name}"
            )
        self._sequencer.flush()
        streams = [
            stream
            for stream in appender.select_streams(names)
            if access.may_see_ends(self._process, name, (stream.name,))
        ]
        ends = {stream.name: stream.end for stream in streams}
        durable_ends = {stream.name: stream.durable for stream in streams}
        state = PartitionState(appender.epoch, appender.sequenced, appender.durable, ends, durable_ends)
        self._connection.send(reply_frame(FrameType.STATE_REPLY, replies.StateReply(request, state)))


def _find_appender(sequencer: Sequencer, name: str) -> Appender:
    appender = sequencer.appenders.get(name)
    if appender is None:
        raise ProtocolError(f"partition {name!r} is not hosted here")
    return appender

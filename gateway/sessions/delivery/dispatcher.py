"""Delivers reports from a user partition to live FIX sessions.

A report is sent as soon as its record is sequenced in the user partition, before it is durable there. This is safe
because the record is derived from durable input. If a crash loses the record, it is published again at the same stream
position, and the dispatcher skips that copy (architecture, rule 3). The copy may have another partition position, so
sent reports are identified only by stream and stream position.

Sessions with a backlog are served by gateway.sessions.delivery.report_delivery.
"""

import asyncio
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

import msgspec

from exchange.records.partitions import ALL_PARTICIPANTS
from exchange.records.positions import End, Position, StreamEnd, StreamPosition
from exchange.records.trading.entities import find_recipient
from exchange.records.trading.news import NewsDelivered
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import (
    CancelReason,
    CancelRejected,
    ConnectionStateReported,
    MassCanceled,
    MassStatusReported,
    OrderAccepted,
    OrderCanceled,
    OrderRejected,
    OrderReplaced,
    OrderReport,
    OrderStatus,
    ReplaceRejected,
    Report,
    Response,
    ScriptedMessage,
    StatusUnknown,
)
from exchange.records.trading.user_stream import (
    FeedHeartbeat,
    Fill,
    UserStreamPayload,
    cause_of,
    decode_user_stream,
    user_stream,
)
from exchange.runtime.times import Instant, MonotonicNs, UtcNs
from exchange.streams.api import SEQUENCED, LogError, ReadGapError, ReadRun, StreamClient
from exchange.telemetry.status import ReaderStatus
from gateway.clock import instant
from gateway.fix.codec.messages import Message
from gateway.limits import GatewayLimits
from gateway.messages.execution_report import render
from gateway.messages.news import operator_news
from gateway.messages.value_texts import UTC_DATES, TradeDates
from gateway.sessions.context import SessionContext
from gateway.sessions.delivery.stall_detector import StallDetector
from gateway.sessions.order_latency import MessageKey
from gateway.transport.intake import Intake, RequestKey

Records = Sequence[UserStreamPayload]

_FLUSH_RECORDS = 1_000
"""The most records to deliver between two flushes of the sessions.

Each flush checks that a session's journal does not lag by too many MsgSeqNums. Flushing only at the end of a read would
check too late, because one read can have more reports than the limit `unsettled_seq_nums`.
"""
_BULK_RECORDS = 100
"""The threshold for a bulk event, such as a mass cancel: this many reports with the same cause.

The reports of a bulk event are sent as backlog instead of live. A backlog is sent in paced batches, so it does not
delay the reports of other members.
"""
ControlReport = MassCanceled | MassStatusReported | ConnectionStateReported
"""The records that update a session's state in the gateway, and are not rendered as FIX messages of their own.

They contribute to a mass request's response (gateway.sessions.delivery.mass_requests) or update the connection state
(gateway.order_entry.connection_state).
"""

RejectReport = OrderRejected | CancelRejected | ReplaceRejected | StatusUnknown
"""The records that reject a request about a single order."""

_OTHER_REPORTS = RejectReport | ScriptedMessage
_THROTTLED = RejectReason.THROTTLED
_MASS_CANCEL = CancelReason.MASS_CANCEL
_TAKEN_OVER = CancelReason.TAKEN_OVER


@dataclass(slots=True, eq=False)
class ReportStream:
    """A user stream or a news stream, with the sessions that read it.

    `end` is the position up to which this gateway has read the stream. `number` is the stream's index in the gateway's
    `stream_names`.
    """

    name: str
    number: int
    end: int
    live: dict[str, Recipient]
    """The participant's live order-entry sessions, by name."""
    logged_on: dict[str, SessionContext]
    """The participant's order-entry sessions that are logged on at this gateway, whether or not they are live."""
    watched: dict[str, ConnectionStateCallback]
    """Sessions that are logging on and waiting for connection state reports."""
    drop_copies: dict[SessionContext, DropCopyCallback]
    """The live drop copy sessions that cover the participant."""
    dates: TradeDates = UTC_DATES
    symbol_partition_name: str = field(init=False)
    is_heartbeat_stream: bool = field(init=False)

    def __post_init__(self) -> None:
        self.symbol_partition_name, _, participant = self.name.partition("/")
        self.is_heartbeat_stream = participant == ALL_PARTICIPANTS


class ReportBatch(msgspec.Struct, frozen=True, gc=False):
    """Reports of one user stream to one session, with the stream position and the cause of each."""

    positions: list[int]
    messages: list[Message]
    causes: list[int]
    new_orders: list[MessageKey] = []
    """The new orders that these reports accept or reject, for the latency measurement."""


class Recipient(Protocol):
    """The part of an order-entry session's ReportDelivery that the dispatcher uses."""

    session: SessionContext

    def is_requeued(self, stream: str, position: int) -> bool:
        """Return whether the record at a position is requeued: it was delivered before, and is being sent again."""

    def send_reports(self, stream: ReportStream, batch: ReportBatch, now: Instant) -> None:
        """Send reports under new sequence numbers."""


class ControlRecord(NamedTuple):
    """A record that updates a session's state and is not itself a report."""

    position: int
    report: ControlReport


ControlCallback = Callable[[ReportStream, ControlRecord, Instant], None]
"""Applies a control record, after the reports that precede it have been sent."""
DropCopyCallback = Callable[[ReportStream, int, Records, list[Message | None], Instant], None]
"""Called with a stream, a position, the records from there on, and each record's rendered report or None."""
ConnectionStateCallback = Callable[[str, ConnectionStateReported], None]
"""Called with the name of a symbol partition, and that partition's report on a session's connection."""


class ReportDispatcher:
    """Reads one user partition for the sessions of its participants.

    `stream_names` lists all streams that this gateway reads. Sessions refer to a stream by its index in this list.
    """

    def __init__(
        self,
        partition: str,
        client: StreamClient,
        stream_names: list[str],
        stalls: StallDetector,
        intake: Intake,
        limits: GatewayLimits,
        dates: TradeDates = UTC_DATES,
    ) -> None:
        self.dates = dates
        self.stalls = stalls
        self.partition = partition
        self.ready = asyncio.Event()
        self.client = client
        self.last_ticks: dict[str, UtcNs] = {}
        """By symbol partition: the sequencing time of the clock tick in the latest feed heartbeat."""
        self._intake = intake
        self._now: Instant | None = None
        """The arrival time of the current batch of blocks, used as the sending time of all its reports."""
        self._next_update: asyncio.Future[None] | None = None
        self._live: dict[str, dict[str, Recipient]] = {}
        self._logged_on: dict[str, dict[str, SessionContext]] = {}
        self._control_callbacks: dict[SessionContext, ControlCallback] = {}
        self._watched: dict[str, dict[str, ConnectionStateCallback]] = {}
        self._drop_copies: dict[str, dict[SessionContext, DropCopyCallback]] = {}
        self._streams: dict[str, ReportStream] = {}
        self._streams_of: dict[str, list[ReportStream]] = {}
        self._stream_names = stream_names
        self._touched: dict[SessionContext, bool] = {}
        """The order-entry sessions that need a flush. The value is True if the only new output is reports."""
        self._touched_drop_copies: dict[SessionContext, bool] = {}
        self._unflushed_records = 0
        self._max_live_records = limits.unsettled_seq_nums // 2
        """The longest run of records that is delivered live. A longer run is sent as backlog.

        At most `unsettled_seq_nums` of a session's MsgSeqNums may be waiting to become durable. A live session may
        already have half that many waiting, so a run may add only the other half.
        """
        self._flush_records = min(_FLUSH_RECORDS, self._max_live_records)
        self._subscription = client.subscribe(partition, self, SEQUENCED, None)

    # --- subscription callbacks

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Start at the current ends on the first subscription. Later subscriptions keep the existing positions."""
        if not self.ready.is_set():
            for name, end in ends.items():
                self._add_stream(name, end)
            self.ready.set()
        self._notify_update()

    def on_truncated(self, cut: Position) -> Position:
        """Resume from the cut in a new epoch. Republished records are skipped by stream position."""
        return cut

    def on_records(self, run: ReadRun) -> None:
        """Deliver records of one participant's stream to its live sessions. Raises ReadGapError if any are missing."""
        stream = self._streams.get(run.stream)
        if stream is None:
            stream = self._add_stream(run.stream, 0)
        expected = stream.end
        payloads = run.payloads if run.first == expected else self._skip_received(run, expected)
        count = len(payloads)
        if self._unflushed_records + count > self._flush_records:
            self._flush()
        if count > self._max_live_records or (count >= _BULK_RECORDS and _is_bulk(payloads)):
            # Start the backlogs before `stream.end` advances. They begin at that position, and must include this run.
            _start_backlogs(stream)
        stream.end += count
        if self._intake.backpressure.is_enabled:
            self._intake.backpressure.on_reports(payloads)
        if stream.watched:
            _forward_connection_states(stream, payloads)
        live, drop_copies = stream.live, stream.drop_copies
        if not live and not drop_copies and not stream.logged_on:
            if payloads and stream.is_heartbeat_stream:
                self._on_heartbeat(stream, payloads[-1], run.sequencing_time)
            else:
                self._finish_requests(stream, map(decode_user_stream, reversed(payloads)))
            return
        now = self._now = self._now or instant()
        records = list(map(decode_user_stream, payloads))
        _charge_for_throttled(stream, records)
        self._finish_requests(stream, reversed(records))
        reports: list[Message | None] = [None] * len(records)
        if live:
            for name, output in render_reports(stream, records, expected, live, reports):
                recipient = live[name]
                if isinstance(output, ReportBatch):
                    recipient.send_reports(stream, output, now)
                    self._touched.setdefault(recipient.session, True)
                else:
                    self._control_callbacks[recipient.session](stream, output, now)
                    self._touched[recipient.session] = False
        if drop_copies:
            for session, send_copies in drop_copies.items():
                send_copies(stream, expected, records, reports, now)
                self._touched_drop_copies[session] = True
        self._unflushed_records += len(records)

    def _finish_requests(self, stream: ReportStream, newest_first: Iterable[UserStreamPayload]) -> None:
        """Tell the intake which of the requests in flight these records show to be finished.

        A partition answers requests in order, so it is enough to report the newest answer that the intake awaits. A
        request counts as finished even if its session is not live, and the client has not been sent the answer yet.
        """
        if awaited := self._intake.awaited.get(stream.name):
            for record in newest_first:
                if (request := _find_request(record)) in awaited:
                    now = self._now = self._now or instant()
                    self._intake.on_answered(stream.symbol_partition_name, awaited[request], now.monotonic)
                    return

    def _skip_received(self, run: ReadRun, expected: int) -> Sequence[bytes]:
        """Return the payloads from stream position `expected`, dropping earlier ones that a new epoch has repeated."""
        if run.first > expected:
            raise ReadGapError(f"{self.partition} {run.stream}: {run.first} follows {expected}")
        return run.payloads[expected - run.first :]

    def _on_heartbeat(self, stream: ReportStream, payload: bytes, sequencing_time: UtcNs) -> None:
        heartbeat = decode_user_stream(payload)
        if isinstance(heartbeat, FeedHeartbeat):
            partition = stream.symbol_partition_name
            self.last_ticks[partition] = heartbeat.sequencing_time
            now = MonotonicNs(time.monotonic_ns())
            self.stalls.on_heartbeat(partition, heartbeat.sequencing_time, sequencing_time, now)

    async def read_stored_heartbeats(self, symbol_partitions: Iterable[str]) -> None:
        """Pass each partition's last stored heartbeat to the stall detector, so that start-up need not wait for one."""
        for partition in symbol_partitions:
            stream = self._streams.get(user_stream(partition, ALL_PARTICIPANTS))
            if stream is None or not stream.end:
                continue
            with suppress(ConnectionError, LogError):  # harmless: the gateway then waits for the next heartbeat
                batch = await self.client.read_stream(self.partition, stream.name, StreamPosition(stream.end - 1))
                if batch.payloads and isinstance(heartbeat := decode_user_stream(batch.payloads[-1]), FeedHeartbeat):
                    now = instant()
                    self.stalls.on_stored_heartbeat(partition, heartbeat.sequencing_time, now.wall, now.monotonic)

    def on_level(self, end: End) -> None:
        """Finish a batch of blocks, with one write for each session that has output."""
        self._now = None
        if self._next_update is not None:
            self._notify_update()
        if self._touched or self._touched_drop_copies:
            self._flush()

    def _flush(self) -> None:
        """Flush the sessions that have output. Drop copies come last, so that they never delay order-entry reports."""
        touched = self._touched | self._touched_drop_copies
        self._touched, self._touched_drop_copies, self._unflushed_records = {}, {}, 0
        for session, has_only_reports in touched.items():
            if session.owned is not None:
                session.owned.flush(has_only_reports)  # may close the connection

    def next_update(self) -> asyncio.Future[None]:
        """Return a future for the next block or resubscription. It is shared, so callers must not cancel it."""
        if self._next_update is None:
            self._next_update = asyncio.get_running_loop().create_future()
        return self._next_update

    def _notify_update(self) -> None:
        if self._next_update is not None:
            self._next_update.set_result(None)
            self._next_update = None

    def _add_stream(self, name: str, end: int) -> ReportStream:
        participant = name.partition("/")[2]
        live, watched = self._live.setdefault(participant, {}), self._watched.setdefault(participant, {})
        drop_copies = self._drop_copies.setdefault(participant, {})
        stream = ReportStream(
            name=name,
            number=len(self._stream_names),
            end=end,
            live=live,
            logged_on=self.logged_on(participant),
            watched=watched,
            drop_copies=drop_copies,
            dates=self.dates,
        )
        self._stream_names.append(name)
        self._streams[name] = stream
        self._streams_of.setdefault(participant, []).append(stream)
        return stream

    # --- starting and suspending live delivery

    def streams(self, participant: str) -> Sequence[ReportStream]:
        """Return a participant's streams, one for each symbol partition that has reported to it."""
        return self._streams_of.get(participant, ())

    def logged_on(self, participant: str) -> dict[str, SessionContext]:
        """Return a participant's order-entry sessions that are logged on at this gateway, by name.

        The dict is not a copy. Each session adds itself to it at logon, and removes itself at logout.
        """
        return self._logged_on.setdefault(participant, {})

    def subscribe_order_entry(self, participant: str, recipient: Recipient, on_control_record: ControlCallback) -> None:
        """Start sending a session its own reports. They are rendered in one pass for all sessions of a participant."""
        self._control_callbacks[recipient.session] = on_control_record
        self._live.setdefault(participant, {})[recipient.session.name] = recipient

    def subscribe_drop_copy(self, participant: str, session: SessionContext, on_records: DropCopyCallback) -> None:
        """Start passing all of a participant's records to a session."""
        self._drop_copies.setdefault(participant, {})[session] = on_records

    def unsubscribe(self, participant: str, session: SessionContext) -> None:
        """Stop live delivery of a participant's records to a session."""
        if session in self._drop_copies.get(participant, ()):
            del self._drop_copies[participant][session]
        else:
            del self._live[participant][session.name]
            # The callback may be gone already, because all of a session's subscriptions share one entry.
            self._control_callbacks.pop(session, None)

    @contextmanager
    def watch_connection_state(self, session: SessionContext, on_report: ConnectionStateCallback) -> Iterator[None]:
        """Forward connection state reports to a session that is logging on, for the duration of the context."""
        watched = self._watched.setdefault(session.entry.participant, {})
        watched[session.name] = on_report
        try:
            yield
        finally:
            del watched[session.name]

    def status(self) -> ReaderStatus:
        """Return the end position read in the user partition."""
        return ReaderStatus(self._subscription.end)


def _is_bulk(payloads: Sequence[bytes]) -> bool:
    """Return whether a run looks like the result of one bulk event, such as a mass cancel.

    The test is whether the _BULK_RECORDS records in the middle of the run have the same cause. The run's length alone
    would not do. A busy member's ordinary reports come in long runs too, and it is cheaper to send those live.
    """
    start = (len(payloads) - _BULK_RECORDS) // 2
    first, last = decode_user_stream(payloads[start]), decode_user_stream(payloads[start + _BULK_RECORDS - 1])
    return cause_of(first) == cause_of(last)


def _charge_for_throttled(stream: ReportStream, records: Records) -> None:
    """Charge the sessions' allowances for their THROTTLED rejects.

    This happens when a reject reaches the gateway, not when it is sent to the client. Otherwise a client could put off
    the charge by not reading.
    """
    for record in records:
        if type(record) is not OrderRejected and type(record) is not ReplaceRejected:
            continue
        if record.reject_reason is _THROTTLED and record.session in stream.logged_on:
            stream.logged_on[record.session].on_throttled()


def _start_backlogs(stream: ReportStream) -> None:
    """Suspend live delivery to a stream's sessions. They read its next records as backlog."""
    for session in (*(each.session for each in stream.live.values()), *stream.drop_copies):
        assert session.owned is not None
        session.owned.catch_up()


def _forward_connection_states(stream: ReportStream, payloads: Sequence[bytes]) -> None:
    symbol_partition = stream.symbol_partition_name
    for record in map(decode_user_stream, payloads):
        if type(record) is ConnectionStateReported and record.session in stream.watched:
            stream.watched[record.session](symbol_partition, record)


def recipients(record: UserStreamPayload) -> tuple[tuple[str, int | None], ...]:
    """Return the sessions that receive a record, each as (session, sequence index).

    If the record answers a request of that session, the sequence index is the request's. If the record is unsolicited,
    the sequence index is None.

    Reports go to the session that entered the order, and responses go to the requester. A record that is not a Report
    has no recipients. A request has exactly one response record in each symbol partition that received it.
    """
    if type(record) is Fill:
        return ((record.session, None),)
    if type(record) is OrderAccepted or type(record) is OrderStatus:
        return ((record.session, record.sequence_index),)
    if type(record) is OrderCanceled or type(record) is OrderReplaced:
        if record.requester is None:
            return () if record.reason is _TAKEN_OVER else ((record.session, None),)
        # The report of an order that a mass cancel has canceled counts as unsolicited. The response to the mass cancel
        # is a separate record, which follows these reports.
        is_mass_cancel = type(record) is OrderCanceled and record.reason is _MASS_CANCEL
        requester = (record.requester.session, None if is_mass_cancel else record.requester.sequence_index)
        return (requester,) if record.requester.session == record.session else (requester, (record.session, None))
    if isinstance(record, Response):
        return ((record.session, record.sequence_index),)
    return ((record.session, None),) if isinstance(record, Report) else ()


def _find_request(record: UserStreamPayload) -> RequestKey | None:
    """Return the request that a record answers, if any."""
    if type(record) is Fill:
        return None
    if type(record) is OrderCanceled or type(record) is OrderReplaced:
        requester = record.requester
        return None if requester is None else (requester.session, requester.sequence_index, requester.msg_seq_num)
    if type(record) is OrderAccepted or type(record) is OrderStatus or isinstance(record, Response):
        return record.session, record.sequence_index, record.msg_seq_num
    return None


def render_reports(
    stream: ReportStream, records: Records, first: int, sessions: Mapping[str, Recipient], reports: list[Message | None]
) -> Collection[tuple[str, ReportBatch | ControlRecord]]:
    """Render `records` for `sessions`, and count each session's rejects.

    `first` is the stream position of the first record. Return (session name, output) pairs in sending order. A reject
    is counted once, even if it is sent again.

    `reports` is an output list with one slot per record. This function stores there the report that it rendered for the
    session that entered the order, so that drop copies can reuse it. The slot stays empty if the report has routing
    fields, because a drop copy must not have them.
    """
    if records and type(records[0]) is NewsDelivered:
        return _render_news(records, first, sessions)
    batches: dict[str, ReportBatch] = {}
    completed: list[tuple[str, ReportBatch | ControlRecord]] = []
    partition = stream.symbol_partition_name
    for position, record in enumerate(records, first):
        for name, request_sequence_index in recipients(record):
            recipient = sessions.get(name)
            if recipient is not None:
                is_response = request_sequence_index is not None and not recipient.is_requeued(stream.name, position)
            elif (name := find_recipient(name)) in sessions:
                # The operator entered this order as a close-out. The member's session gets the order's reports as
                # unsolicited ones.
                recipient, is_response = sessions[name], False
            else:
                continue
            # Test the common exact types first, because `isinstance` with a base class is slower.
            if not (type(record) is Fill or type(record) is OrderAccepted or isinstance(record, OrderReport)):
                if isinstance(record, ControlReport):
                    if name in batches:  # close the session's batch, so that it is sent before this record
                        completed.append((name, batches.pop(name)))
                    completed.append((name, ControlRecord(position, record)))
                    continue
                assert isinstance(record, _OTHER_REPORTS)
                if is_response and isinstance(record, RejectReport):
                    recipient.session.rejections[record.reject_reason.name] += 1
            batch = batches.get(name)
            if batch is None:
                batch = batches[name] = ReportBatch([], [], [])
            batch.positions.append(position)
            batch.messages.append(message := render(record, partition, name, True, stream.dates))  # noqa: FBT003 - the order path
            batch.causes.append(record.cause)
            if is_response and (type(record) is OrderAccepted or type(record) is OrderRejected):
                batch.new_orders.append((record.sequence_index, record.msg_seq_num))
            if name == record.session and not record.route:
                reports[position - first] = message
    return [*completed, *batches.items()] if completed else batches.items()


def _render_news(records: Records, first: int, sessions: Mapping[str, Recipient]) -> list[tuple[str, ReportBatch]]:
    """Render the records of a participant's news stream for each of its sessions."""
    participant = next(iter(sessions.values())).session.entry.participant
    messages = [operator_news(record, participant) for record in records if isinstance(record, NewsDelivered)]
    batch = ReportBatch([*range(first, first + len(records))], messages, [*map(cause_of, records)])
    return [(name, batch) for name in sessions]

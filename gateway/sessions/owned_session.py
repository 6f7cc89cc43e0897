"""Drives an acquired FIX session: input from the connection to the application, output through the message store.

The sans-I/O FIX session makes all protocol decisions, and only queues its output. Its caller then calls `flush`,
which takes the same steps after every event:

1. It journals the output. Any gateway must be able to resend what a client has seen, so the bytes wait in the store.
2. It starts the pauses that a lagging journal calls for. `journal_lag.py` decides which.
3. It sets the timer for the next deadline.
4. It sends the output whose records are sequenced. The rest follows when the journal reports progress.

A session always ends in the same way: its connection starts to close, and the registry calls `stop`. `stop` passes the
`ConnectionEnd` to the application, which uses it for cancel on disconnect. This class determines that value:

- If the venue logs the client out, it is the `end` that was last passed to `log_out` or `queue_logout`, such as RESET.
- Otherwise it is LOGOUT if the client has sent a Logout, and LOST if it has not.

There is one exception. RESET becomes LOST if some of the client's input was dropped, and the client has sent no Logout.
That input may have included cancels.

When the FIX session asks to disconnect, or the client closes its side of the socket, the connection stays open until
step 4 has sent all output. That also delays cancel on disconnect. A stalled journal would delay it indefinitely, so
`OrderEntryApplication.check_stalls` then aborts the connection.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from functools import partial

from exchange.fairness.allowance import BULK_COST, REJECT_COST
from exchange.runtime.pacer import Pacer
from exchange.runtime.times import SECOND_NS, DeadlineNs, Instant, MonotonicNs
from exchange.telemetry.log import logger
from exchange.telemetry.status import ClientEvent
from gateway.clock import instant
from gateway.fix.codec.fields import printable_value
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.dictionary.tags import REJECT, Tag
from gateway.fix.reject_reasons import Reason, SessionRejectReason
from gateway.fix.session.events import (
    Event,
    ExpectedSeqNumAdvanced,
    LoggedOn,
    LoggedOut,
    MessageRejected,
    RejectReceived,
    ResendRequested,
    ResetReceived,
)
from gateway.fix.session.handshake import LOGOUT_TIMEOUT_S
from gateway.fix.session.session import Session
from gateway.limits import GatewayLimits
from gateway.messages.rejects import GatewayRejectReason
from gateway.messages.venue_session import wire_format_of
from gateway.sessions.handler import ConnectionEnd, SessionHandler
from gateway.sessions.journal import Receipts, Resets
from gateway.sessions.journal_lag import find_max_lag, find_pauses, find_resume_bytes
from gateway.sessions.message_store import MessageStore
from gateway.sessions.order_latency import LatencyTracker
from gateway.sessions.rejected_reports import RejectClassifier
from gateway.sessions.replayer import Replayer, batch_size
from gateway.transport.fix_connection import SEND_WINDOW_BYTES, FixConnection
from gateway.transport.held_input import PauseReason

_JOURNAL_WINDOW_BYTES = 512 * 1024
"""The most bytes of a resend or backlog that may wait for their journal records.

This lets a replay send several batches ahead. Otherwise it would wait for a round trip to the sequencer after each one.
"""
UNREAD_OUTPUT_S = 30
"""The minimum timeout after which a client that reads none of its waiting output is disconnected.

The actual timeout is the longer of this and _UNREAD_HEARTBEATS heartbeat intervals. See also LONGEST_QUEUE_S.
"""
_UNREAD_HEARTBEATS = 3
LONGEST_QUEUE_S = 180
"""The longest time for which a client may keep writing a queue of requests. It is used in two checks:

- If the gateway has stopped reading the socket because so many requests wait, and they have waited this long, the
  client is logged out.
- If a client reads no output but still writes requests, it gets at least this long before it is disconnected.
"""
RESET_LOGOUT_S = 10
"""How long a client has to answer the Logout for a sequence reset, if it has unacknowledged messages.

This is longer than usual, because a slow client must first process the reports that precede the Logout.
"""
log = logger()


class OwnedSession:
    """A session that this gateway has acquired for one connection. Send messages with `fix`, then call `flush`.

    Applications also use `connection`. Only this package uses `store` and `journal`.
    """

    def __init__(
        self, fix: Session, store: MessageStore, connection: FixConnection, limits: GatewayLimits, pacer: Pacer
    ) -> None:
        self.name = store.writer.name
        self.fix = fix
        self.store = store
        self.journal = store.journal
        self.connection = connection
        self.handler = SessionHandler()
        self.active = False
        """True from the reply to the Logon until the connection closes."""
        self.live = False
        """Whether new reports are sent at once.

        It is False during a resend or a backlog, and while the client reads too slowly or the journal lags.
        """
        self.reset_due_at: MonotonicNs | None = None
        """When a sequence reset was first found to be due."""
        self.has_received_logout = False
        """Whether the client has sent a Logout, or has answered the venue's."""
        self.must_abort = False
        """Set this to have the next `flush` journal its output and abort the connection instead of sending."""
        self.batch_size = batch_size(limits.unsettled_seq_nums)
        """The maximum number of backlog messages to send between two calls of `drained`."""
        self.latency: LatencyTracker | None = None
        """Measures the latency of orders. Only order-entry sessions have one."""
        self.event_counters: tuple[Counter[ClientEvent], ...] = ()
        """The counters in which each client event is counted: the port's and the session's."""
        self.rejects = RejectClassifier(fix, store, pacer)
        self.find_delivered: Callable[[], int] | None = None
        """In a sandbox: returns the MsgSeqNum up to which the fault-injecting proxy has delivered every message."""
        self.on_published = store.on_published
        """`MessageStore.on_published`, bound directly to save a call on the order path."""
        self._limits = limits
        self._max_journal_lag = find_max_lag(limits)
        self._pacer = pacer
        self._replay: asyncio.Task[None] | None = None
        self._logon_seq_num = 0
        self._charged_rejects = 0
        self._acked_seq_num = fix.acked_seq_num
        self._acked_at = MonotonicNs(0)
        self._writing_at = MonotonicNs(0)
        """When the client was last known to be writing requests."""
        self._timed_early_request_at: DeadlineNs = 0
        """The value that `acks.early_request_at` had when the timer was last set.

        `early_request_at` is the deadline for asking the client to acknowledge its reports. If it has changed since
        then, `flush` sets the timer again.
        """
        self._journalled_acked_ends = dict(self.journal.state.acked_read)
        self._changes_not_durable = 0
        """The number of journalled changes that must become durable before any more output is sent.

        These changes are a reset in mid-session, the announcement of a reset, and the setting of
        `is_delivery_in_doubt`.
        """
        self._end: ConnectionEnd | None = None
        self._pending_close_reason: str | None = None
        """The reason for which the connection will close after its last output, or None if no close is pending."""

    @property
    def fencing_token(self) -> int:
        """The journal's fencing token, which exceeds that of every earlier owner. Claim the order streams with it."""
        return self.store.writer.fencing_token

    def watch_ownership(self, on_lost: Callable[[], None]) -> None:
        """Call `on_lost` if another gateway takes the session over. If a gateway only asks for it, probe the client."""
        self.store.writer.on_lost = on_lost
        self.store.writer.on_wanted = self.probe

    async def accept_logon(self, now: Instant) -> list[Event]:
        """Journal the reply to a Logon, wait until it is durable, and return the events for `start`.

        The reply must be durable before it is sent. Another gateway may answer the next Logon, and must know which
        sequence numbers have been used.
        """
        events = self.fix.accept_logon(now)
        self.journal.state.wire_format = wire_format_of(self.fix)
        self.store.record_sent()
        await self.store.writer.wait_until_durable()
        return events

    async def reject_logon(self, reason: Reason) -> None:
        """Reject a Logon. If the FIX session replies with a Logout, send it once its journal record is durable.

        If a crash lost the record, the Logout's MsgSeqNum would be used again. A standard engine would find that number
        too low, and could not log on.
        """
        reports = self.handler.reports
        has_backlog = self.journal.state.requeued_range is not None or (reports is not None and reports.has_backlog())
        self.fix.reject_logon(reason, instant(), has_backlog)
        if logout := self.fix.data_to_send():
            self._journal_doubt()
            await self.store.writer.wait_until_durable()
            self.connection.write(logout)

    def _journal_doubt(self) -> bool:
        """Journal `is_delivery_in_doubt` if it has changed, and return True if it has just been set.

        Delivery is in doubt if the client's engine may count a Logout or a Reject as the next expected message, and so
        skip a report (decision 28). If the result is True, the caller must hold the output until the record is durable.
        The next owner then knows to repeat the reports, even if this gateway fails.
        """
        self.store.record_sent()
        is_in_doubt = self.fix.is_delivery_in_doubt
        if is_in_doubt == self.journal.state.is_delivery_in_doubt:
            return False
        self.journal.state.is_delivery_in_doubt = is_in_doubt
        self.store.request_state()
        self.store.record_sent()
        return is_in_doubt

    def requeue_unacked(self) -> None:
        """Requeue the unacknowledged messages. They are sent with new MsgSeqNums when the session next catches up."""
        self.suspend()
        self.store.record_sent()
        self.store.writer.stage([self.journal.requeue_unacked()])

    def start(self, logon_seq_num: int, logon_events: list[Event], now: Instant) -> None:
        """Take over the connection, once the reply to its Logon is durable."""
        self.active, self._logon_seq_num = True, logon_seq_num
        self.connection.handler = self
        self.store.writer.on_appended = self._write_journalled
        self._handle_events(logon_events, now)
        # Process the messages that arrived behind the Logon. They must not be parsed earlier, because the FIX session
        # advances its inbound MsgSeqNum as soon as it parses a message. If the journal saved that number before the
        # requests were published, a failover would lose them.
        self.on_data(b"", now)

    # --- ending

    @property
    def end(self) -> ConnectionEnd | None:
        """Why the connection is ending, once that is known."""
        return self._end

    def log_out(self, reason: Reason, end: ConnectionEnd) -> bool:
        """Record why the session ends, stop live delivery and send a Logout.

        Return False if the client is not logged on. Nothing is sent then, and the caller must close the connection.
        """
        self._end = end
        if not (self.active and self.fix.established):
            return False
        self.suspend()
        self.queue_logout(reason, instant())
        self.flush()
        return True

    def queue_logout(self, reason: Reason, now: Instant, end: ConnectionEnd | None = None) -> None:
        """Queue a Logout for the next `flush`.

        `end` says why the connection ends. If it is None, any earlier value is kept. Use this method instead of
        `log_out` in the middle of a batch or a replay.
        """
        self._end = end or self._end
        would_repeat = self._end is ConnectionEnd.RESET and self.fix.has_unacked_messages
        self.fix.logout(reason, now, timeout_s=RESET_LOGOUT_S if would_repeat else LOGOUT_TIMEOUT_S)

    def stop(self) -> None:
        """Detach from the connection and notify the application. Later reports become backlog."""
        self.suspend()
        if self.active:
            self._count(ClientEvent.DISCONNECT)
        self.active, self._replay = False, None
        if self.store.max_ahead:
            self.store.record_sent()
        writer = self.store.writer
        writer.on_appended = writer.on_lost = writer.on_wanted = None
        if trusted := self.fix.trusted_seq_num:
            self.journal.acknowledge(trusted if self.find_delivered is None else min(trusted, self.find_delivered()))
        self.find_delivered = None
        self.fix.disconnected()
        has_dropped_input = self.connection.held_input.was_dropped
        if self._end is ConnectionEnd.RESET and has_dropped_input and not self.has_received_logout:
            log.warning("sequence reset has dropped queued messages", session=self.name, first=self.fix.next_in)
            # The dropped messages may be cancels, and the client cannot resend them after the reset. Treat the
            # connection as LOST, so that cancel on disconnect applies.
            self._end = ConnectionEnd.LOST
        self.handler.on_logout(self._end or ConnectionEnd.LOST)

    def close(self) -> None:
        """Give up ownership of a stopped session."""
        # Drop the handler. It refers back to this object, and no garbage collector runs to free that cycle.
        self.handler = SessionHandler()
        self.store.close()

    # --- state that survives a failover

    @property
    def application_state(self) -> bytes:
        """The application's own state, which is part of every state record. Call `request_state` to journal it."""
        return self.journal.state.application_state

    @application_state.setter
    def application_state(self, state: bytes) -> None:
        self.journal.state.application_state = state

    def set_state_encoder(self, encode: Callable[[], bytes]) -> None:
        """Have `encode` compute `application_state` for each state record. Use this if the state changes often."""
        self.journal.encode_application_state = encode

    def request_state(self) -> None:
        """Have the next `flush` journal the state, after the messages sent so far."""
        self.store.request_state()

    @property
    def durable_inbound(self) -> tuple[int, int]:
        """The sequence index and MsgSeqNum up to which all inbound messages are durable."""
        return self.journal.state.sequence_index, self.journal.state.settled_inbound_seq_num

    def announce_resets(self, resets: Resets) -> None:
        """Journal `resets`, and hold all output until that is durable, so that any next owner applies them.

        A member that is told of a reset starts again at MsgSeqNum 1. If a crash then lost the record, the next owner
        would continue the old sequence. It would resend old reports, and the member would take them for new ones.
        """
        self.store.writer.stage([self.journal.announce_resets(resets)])
        self._hold_output_until_durable()

    def _hold_output_until_durable(self) -> None:
        self._changes_not_durable += 1
        self.connection.run(self._release_output())

    async def _release_output(self) -> None:
        await self.store.writer.drain()
        self._changes_not_durable -= 1
        self.flush()

    def send_notice(self, message: Message, mark_sent: Callable[[], None], now: Instant) -> None:
        """Send a one-time notice, then call `mark_sent` and journal the state.

        In this order, a failover may repeat the notice, but can never skip it.
        """
        self.fix.send_stored(*message, now)
        self.store.record_sent()
        self.store.request_state(mark_sent)
        self.flush()

    @property
    def is_fresh(self) -> bool:
        """Whether the session has received nothing since its last sequence reset, and has nothing to resend."""
        return self.journal.state.is_fresh

    @property
    def sent_ends(self) -> dict[str, int]:
        """By user stream: the end up to which reports have been sent."""
        return self.journal.state.read.to_dict()

    @property
    def receipts(self) -> Receipts:
        """What the client is known to have received."""
        return self.journal.state.receipts

    def has_delivered_all(self, stream: str) -> bool:
        """Return whether every report of a user stream so far is known to have been sent and acknowledged."""
        if not self.live or self.fix.progress.sent:
            return False
        return not self.fix.has_unacked_messages or not self.journal.has_unacked_reports(stream)

    def renumber(self, next_in: int | None, next_out: int | None) -> None:
        """Change either sequence number, and journal it. Only a sandbox does this.

        Lowering a number starts a new sequence index, because the same MsgSeqNum would otherwise identify two messages.
        The earlier messages can then not be resent.
        """
        fix, store, state = self.fix, self.store, self.journal.state
        next_in, next_out = next_in or fix.next_in, next_out or fix.next_out
        if (next_in, next_out) == (fix.next_in, fix.next_out):
            return
        is_lower = next_in < fix.next_in or next_out < fix.next_out
        store.record_sent()
        if is_lower:
            self.journal.acknowledge(fix.next_out - 1)
        fix.renumber(next_in, next_out, starts_sequence=is_lower)
        self._acked_seq_num = fix.acked_seq_num

        def update_state() -> None:
            changed = fix.numbers
            state.sequence_index, state.next_out = changed.sequence_index, changed.next_out
            state.acked_seq_num, state.last_application = changed.acked_seq_num, changed.last_application

        store.request_state(update_state)
        store.record_sent()

    # --- input

    def on_data(self, data: bytes, now: Instant) -> None:
        """See ConnectionHandler."""
        fix, held_since = self.fix, self.connection.held_input.since
        if held_since is not None:
            self.handler.on_input_delayed(held_since)
        self.store.processing_from = fix.progress.next_in
        self._handle_events(fix.receive(data, now), now)
        self.store.processing_from = None
        if held_since is not None:
            fix.on_input_held(self.connection.arrived_at, now)
        if fix.rejections and (rejects := fix.rejections.total() - self._charged_rejects):
            self._charged_rejects += rejects
            self.connection.charge(rejects * REJECT_COST)
        if fix.progress.gap.highest:  # `has_inbound_gap`, inlined because this runs for every read
            self.handler.on_input_delayed(now.monotonic)
        if fix.progress.acks.acked_seq_num > self._acked_seq_num:
            self._journal_ack(now)
        self.flush()

    def _journal_ack(self, now: Instant) -> None:
        """Journal the client's acknowledgement at once if it covers reports.

        The next owner needs the acknowledgement to decide what to requeue. UnreadMeter needs it to tell which reports
        are unread.
        """
        # Each acknowledgement can cost a journal record, so charge the allowance if it comes within a second of the
        # previous one. With LastMsgSeqNumProcessed(369), a client can acknowledge in every message.
        if now.monotonic - self._acked_at < SECOND_NS:
            self.connection.charge(REJECT_COST)
        state, previous = self.journal.state, self._acked_seq_num
        self._acked_seq_num, self._acked_at = self.fix.acked_seq_num, now.monotonic
        if previous < state.last_application or self._journalled_acked_ends != self.sent_ends:
            self.store.request_state()
            self.store.record_sent()
            self._journalled_acked_ends = dict(state.acked_read)

    def on_time(self, now: Instant) -> None:
        """See ConnectionHandler."""
        if self.connection.has_peer_worked is not None and self.connection.has_peer_worked():
            # The peer is a local monitor, and it is using the CPU. It is busy and not dead, so restart its heartbeat
            # timeout. If it is stuck in a loop, the supervisor ends it.
            self.fix.on_input_held(now.monotonic, now)
        else:
            self._watch_output(now)
            if self.connection.held_input.is_paused or self.connection.held_input.since is not None:
                self.fix.on_input_held(self.connection.find_last_sign_of_life(now.monotonic), now)
        self.handler.on_time(now)
        self.fix.on_time(now)
        self.flush()

    def _watch_output(self, now: Instant) -> None:
        """Extend the Logout timeout for a client that is still reading, and disconnect one that has stopped reading."""
        fix, connection = self.fix, self.connection
        if not fix.established:
            # Extend the timeout only for a Logout that the client asked for, or one that precedes a sequence reset. Any
            # other Logout is meant to stop the client, which must not be able to delay that by reading slowly.
            is_orderly = self._end in (ConnectionEnd.LOGOUT, ConnectionEnd.RESET)
            if is_orderly and not self.handler.cancels_on_logout and connection.poll_output(now.monotonic):
                fix.extend_logout(now)
        elif not connection.writable.is_set():
            self._limit_unread_time(now.monotonic)

    def _limit_unread_time(self, now: MonotonicNs) -> None:
        """Disconnect a client that has read nothing for too long, even if it still sends.

        A client that is still writing requests gets more time, because some engines write their whole queue before they
        read. That time is limited too, because a program whose reader has hung may go on trading without seeing its
        fills.
        """
        if self.connection.is_blocking_peer:
            self._writing_at = now
        limit_s = max(UNREAD_OUTPUT_S, _UNREAD_HEARTBEATS * self.fix.heart_bt_int)
        if now - self._writing_at < limit_s * SECOND_NS:
            limit_s = max(limit_s, LONGEST_QUEUE_S)
        # An acknowledgement also shows that the client is reading. The socket alone could miss a slow reader, because
        # TCP frees its send buffer only in large steps.
        progress_at = max(self.connection.find_output_progress(now), self._acked_at)
        if now - progress_at >= limit_s * SECOND_NS:
            self.fix.close(GatewayRejectReason.OUTPUT_UNREAD.format(limit_s))

    def on_eof(self) -> bool:
        """See ConnectionHandler."""
        self._pending_close_reason = self._pending_close_reason or "by peer"
        return self.store.held_bytes > 0

    @property
    def is_input_delayed(self) -> bool:
        """Whether any input is waiting, either behind a MsgSeqNum gap or in the connection's `held_input`."""
        return self.fix.has_inbound_gap or self.connection.held_input.since is not None

    def _handle_events(self, events: list[Event], now: Instant) -> None:
        messages: list[ApplicationMessage] = []
        for event in events:
            if isinstance(event, ApplicationMessage):
                messages.append(event)
                continue
            if messages:
                self._writing_at = now.monotonic
                self.handler.on_messages(messages, now)
                messages = []
            self._on_session_event(event, now)
        if messages:
            self._writing_at = now.monotonic
            self.handler.on_messages(messages, now)

    def _on_session_event(self, event: Event, now: Instant) -> None:
        name = self.name
        match event:
            case ResetReceived():
                self._logon_seq_num = 1
                self.connection.charge(BULK_COST)
                self.connection.pause_processing(PauseReason.RESET)
                self.suspend()
                self.connection.run(self._reset_in_session())
            case LoggedOn():
                log.info(
                    "logged on",
                    session=name,
                    peer=self.connection.peer,
                    version=self.fix.settings.dictionary.begin_string.decode(),
                    msg_seq_num=self._logon_seq_num,
                    next_in=self.fix.next_in,
                    next_out=self.fix.next_out,
                    reset=event.reset,
                    sequence_index=event.sequence_index,
                )
                if event.reset:
                    self._acked_seq_num = 0
                    self._count(ClientEvent.SEQUENCE_RESET)
                self.catch_up()
                self.handler.on_logon(event, now)
            case LoggedOut():
                log.info("logged out", session=name, text=event.text.decode("ascii", "replace"))
                self._count(ClientEvent.LOGOUT)
                self.has_received_logout = True
                self._end = self._end or ConnectionEnd.LOGOUT
                self.suspend()
            case ResendRequested():
                log.info("resend requested", session=name, begin=event.begin, end=event.end)
                self._count(ClientEvent.RESEND_REQUEST)
                self.connection.charge(BULK_COST)
                self.handler.on_resend_request()
                if event.has_crossed_reject:
                    self.requeue_unacked()
                self.catch_up()
            case ExpectedSeqNumAdvanced():
                self.connection.charge(REJECT_COST)  # so that a client cannot flood the process log
                self._count(ClientEvent.SEQUENCE_RESET)
                log.warning(
                    "expected inbound MsgSeqNum changed", session=name, previous=event.previous, expected=event.expected
                )
            case MessageRejected():
                _log_reject(name, event)
            case RejectReceived():
                self._on_reject_received(event)

    def _on_reject_received(self, reject: RejectReceived) -> None:
        fields = reject.fields
        self.connection.charge(REJECT_COST)
        self._count(ClientEvent.REJECT if fields[Tag.MSG_TYPE] == REJECT else ClientEvent.BUSINESS_REJECT)
        if self.handler.sends_order_reports:
            self.rejects.classify(fields, partial(self._count, ClientEvent.REPORT_REJECTED))
        rejected, text = (fields.get(tag, b"").decode("ascii", "replace") for tag in (Tag.REF_SEQ_NUM, Tag.TEXT))
        log.warning(
            "reject received", session=self.name, msg_seq_num=reject.msg_seq_num, ref_seq_num=rejected, text=text
        )

    def _count(self, event: ClientEvent) -> None:
        for counter in self.event_counters:
            counter[event] += 1

    async def _reset_in_session(self) -> None:
        """Answer a Logon that resets the sequence numbers in mid-session.

        This first waits until the earlier requests are durable in every partition. Otherwise a failover could leave a
        mass cancel in only some of its partitions. The next owner would not complete it, because recovery ignores
        requests from before a reset (architecture, sessions).

        As for any Logon, the reply is sent only once the journal is durable.
        """
        await self.handler.wait_until_durable()
        self._changes_not_durable += 1
        now = instant()
        self._handle_events(self.fix.accept_logon(now), now)
        self.flush()
        await self.store.writer.drain()
        self._changes_not_durable -= 1
        if self.active:
            self.on_data(b"", instant())  # process the messages behind the Logon, now that the reset is durable
            self.connection.resume_processing(PauseReason.RESET)

    # --- output

    def reject(
        self, message: ApplicationMessage, reason: SessionRejectReason, tag: bytes, detail: str, now: Instant
    ) -> None:
        """Send a session-level Reject(3) and log it. `tag` is RefTagID(371); `detail` may be empty."""
        _log_reject(self.name, self.fix.reject(message.msg_seq_num, message.fields, reason, tag, detail, now))

    def probe(self) -> None:
        """Check whether the client is alive, because another connection, on any gateway, wants the session."""
        if self.active:
            self.fix.probe(instant())
            self.flush()

    def flush(self, has_only_reports: bool = False) -> None:
        """Journal the session's output and send it once those records are sequenced. This may close the connection.

        Pass `has_only_reports` if the session has sent nothing but reports since the last flush. Reports seldom make a
        deadline earlier, so this method can then usually skip setting the timer.
        """
        if not self.active:
            return
        progress, store = self.fix.progress, self.store
        if progress.outbound_gap.may_be_miscounted and self._journal_doubt():
            self._hold_output_until_durable()
        is_sendable = store.store_output()
        if self.must_abort:
            self.connection.abort()
            return
        not_durable = store.count_not_durable()
        # No pause can start below these two thresholds. Checking them here saves a call on the order path.
        if not_durable > self._max_journal_lag or store.held_bytes > self._limits.outbound_bytes:
            self._pause_for_journal(not_durable)
        if progress.is_closing:
            self._pending_close_reason = self.fix.close_reason
        elif not has_only_reports or progress.acks.early_request_at != self._timed_early_request_at:
            self._set_timer()
        if is_sendable or self._pending_close_reason is not None:
            self._write_journalled()

    def _set_timer(self) -> None:
        """Have `on_time` called at the next deadline of the FIX session or the application."""
        self._timed_early_request_at = self.fix.progress.acks.early_request_at
        for deadline in (self.fix.next_deadline, self.handler.next_deadline()):
            if deadline is not None:
                self.connection.set_timer(deadline)

    def _pause_for_journal(self, not_durable: int) -> None:
        """Start the pauses that the journal's lag calls for."""
        pauses = find_pauses(self.store.held_bytes, not_durable, self.fix.established, self._limits)
        if pauses.input_until_journalled:
            self.connection.pause_processing(PauseReason.JOURNAL)
        if pauses.reports and self.live:
            self.catch_up()
        if pauses.input_until_durable:
            self._pause_until_durable()

    def _pause_until_durable(self) -> None:
        if not self.connection.is_paused_for(PauseReason.UNSETTLED_SEQ_NUMS):
            self.connection.pause_processing(PauseReason.UNSETTLED_SEQ_NUMS)
            self.connection.run(self._resume_when_durable())

    async def _resume_when_durable(self) -> None:
        while self._is_journal_lagging() and not self.store.writer.lost:
            await self.store.writer.wait_for_progress()
        self.connection.resume_processing(PauseReason.UNSETTLED_SEQ_NUMS)

    def _write_journalled(self) -> None:
        """Send the output that the store releases. Complete a pending close once all of it is sent."""
        # Send nothing while a change such as a reset is not durable, or after another gateway has taken the journal. In
        # the second case the writer discards new records, so output would look journalled although it is not.
        if self._changes_not_durable or self.store.writer.lost:
            return
        self.connection.write(self.store.pop_sendable())
        if self.latency is not None and self.latency.unwritten:
            self.latency.on_written(self.store.writer.appended, instant().monotonic)
        if self.connection.held_input.is_paused and self.store.held_bytes < find_resume_bytes(self._limits):
            self.connection.resume_processing(PauseReason.JOURNAL)
        if self._pending_close_reason is not None and not self.store.held_bytes:
            self.connection.close(self._pending_close_reason)

    # --- live delivery and backpressure

    @property
    def room_bytes(self) -> int:
        """How many more bytes of output the session can take now.

        It is 0 if the client is not logged on or reads too slowly, if the journal lags, or if a resend is in progress.
        """
        fix = self.fix
        if not fix.established or fix.resending or not self.connection.writable.is_set() or self._is_journal_lagging():
            return 0
        return max(0, self._limits.outbound_bytes - self.store.held_bytes)

    @property
    def is_awaiting_journal(self) -> bool:
        """Whether any output waits for the journal."""
        return self.store.held_bytes > 0

    @property
    def held_bytes(self) -> int:
        """The size of the output that waits for the journal."""
        return self.store.held_bytes

    async def wait_for_release(self) -> None:
        """Wait until `held_bytes` has fallen, unless it is 0."""
        await self.store.wait_for_release()

    @property
    def journalled_end(self) -> int:
        """The end of the journal's sequenced records."""
        return self.store.writer.appended

    def suspend(self) -> None:
        """Stop live delivery. Later reports become the session's backlog."""
        if self.live:
            self.live = False
            if self.handler.reports is not None:
                self.handler.reports.suspend()

    def catch_up(self) -> None:
        """Suspend live delivery until requested resends and the backlog have been sent."""
        self.suspend()
        # Start a replay unless one is running. A running replay finds the new resends and backlog by itself.
        if self.active and (self._replay is None or self._replay.done()):
            replayer = Replayer(self, self.store, self.handler.reports, self._pacer)
            self._replay = self.connection.run(replayer.run())

    def on_writable(self, is_writable: bool) -> None:
        """See ConnectionHandler."""
        if self.latency is not None:
            self.latency.skip_unreported()
        if is_writable:
            self.fix.on_output_taken(instant())
            self.catch_up()
        else:
            self.connection.find_output_progress(instant().monotonic)  # starts the clock for the OUTPUT_UNREAD timeout
            self.suspend()

    async def drained(self) -> None:
        """Wait until the journal and the socket can accept more output."""
        # Limit the output that waits for the journal. Use the smaller limit if the socket already has output waiting.
        # The client is then the bottleneck, and more output would only queue up in the socket.
        window_bytes = SEND_WINDOW_BYTES if self.connection.has_waiting_output else _JOURNAL_WINDOW_BYTES
        while self.store.held_bytes >= min(window_bytes, find_resume_bytes(self._limits)):
            await self.store.wait_for_release()
        await self.connection.writable.wait()
        if self.active and self._is_journal_lagging():
            await self.store.writer.drain()

    def _is_journal_lagging(self) -> bool:
        return self.store.count_not_durable() > self._max_journal_lag


def _log_reject(session: str, rejected: MessageRejected) -> None:
    """Log a Reject(3) with the offending tag and its value.

    If the Reject has no RefTagID(371), the tag is inferred from the reject reason.
    """
    fields = rejected.fields
    is_sender_valid = fields.get(Tag.SENDER_COMP_ID) == session.encode()
    implied_tags = {
        SessionRejectReason.COMP_ID_PROBLEM.reason: Tag.TARGET_COMP_ID if is_sender_valid else Tag.SENDER_COMP_ID,
        SessionRejectReason.SENDING_TIME_ACCURACY.reason: Tag.SENDING_TIME,
        SessionRejectReason.INVALID_MSG_TYPE.reason: Tag.MSG_TYPE,
        # A VALUE_INCORRECT reject lacks RefTagID only if it is for a SequenceReset's NewSeqNo(36).
        SessionRejectReason.VALUE_INCORRECT.reason: Tag.NEW_SEQ_NO,
    }
    tag = rejected.tag or implied_tags.get(rejected.reason, b"")
    log.warning(
        "message rejected",
        session=session,
        msg_seq_num=rejected.msg_seq_num,
        msg_type=printable_value(fields, Tag.MSG_TYPE),
        tag=int(tag) if tag else None,
        value=printable_value(fields, tag),
        reason=rejected.text,
    )

"""A FIX session without I/O: bytes and now in, events and bytes out. Acceptor and initiator share it.

The driver calls `receive`, writes `data_to_send()`, handles the events and closes the socket if `close_expected`, in
that order. It calls `on_time` when `next_deadline` has passed.

Acceptor, per connection:
    connection = UnidentifiedConnection(VENUE_DICTIONARIES, limits, now)
    logon = connection.receive(data, now)              # None: more bytes are needed, or close_expected
    session = sessions.get(logon.sender_comp_id)       # unknown, wrong target or port, connected: close silently
    session.connect(connection, logon, now)            # stop reading the socket
    ... check logon.username and logon.password in a thread ...
    events = session.accept_logon(now)                 # or session.reject_logon(text, now)
    events += session.receive(b"", now)                # process buffered input, then resume reading
Initiator, per connection:
    session.start(now, heart_bt_int=30, username=..., password=..., reset=True)
Both call `disconnected()` when either side closes the socket.
A rejected Logon changes only the next outbound sequence number, because the Logout consumes one.
The driver stores the entries from `drain_sent` and uses them to serve the peer's ResendRequests.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import NamedTuple

from gateway.fix.codec.fields import (
    Fields,
    FieldViolation,
    parse_timestamp,
    parse_unsigned,
    split_fields,
    whole_seconds,
)
from gateway.fix.codec.framing import Framing
from gateway.fix.codec.layouts import Layouts
from gateway.fix.codec.message_rules import (
    RULES,
    describe_invalid_value,
    validate_logon_fields,
    validate_poss_dup,
)
from gateway.fix.codec.messages import SlowPathRequest
from gateway.fix.codec.order_tags import application_message
from gateway.fix.codec.outbound_frames import FrameEncoder
from gateway.fix.codec.routing import encode_reply_routing
from gateway.fix.codec.translation import translation_to
from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.tags import (
    BUSINESS_MESSAGE_REJECT,
    HEARTBEAT,
    LOGON,
    LOGOUT,
    REJECT,
    RESEND_REQUEST,
    SEQUENCE_RESET,
    TEST_REQUEST,
)
from gateway.fix.dictionary.wire_format import CANONICAL, WireFormat
from gateway.fix.instant import NANOSECONDS_PER_SECOND, Instant
from gateway.fix.limits import DEFAULT_LIMITS, Limits
from gateway.fix.reject_reasons import LOGOUT_REQUIRED, Reason, SessionRejectReason
from gateway.fix.session.ack_tracker import AckTracker
from gateway.fix.session.events import (
    Event,
    ExpectedSeqNumAdvanced,
    LoggedOn,
    LoggedOut,
    LogonReceived,
    MessageRejected,
    RejectReceived,
    ResendRange,
    ResendRequested,
    ResetReceived,
)
from gateway.fix.session.inbound_gap import InboundGap, QueuedMessage
from gateway.fix.session.resends import GapFill, Resends
from gateway.fix.session.sent_messages import (
    AdministrativeSent,
    ReportsSent,
    SentEntry,
    SeqNumsReset,
    StoredMessageSent,
)
from gateway.fix.session.transitions import RECEIVING_STATES, SessionTrigger, State, next_state
from gateway.fix.session.unidentified_connection import UnidentifiedConnection

_MSG_SEQ_NUM_DIGITS = 18
_REF_MSG_TYPE_BYTES = 8
"""A longer MsgType(35) is not repeated in RefMsgType(372)."""
_SESSION_MSG_TYPES = frozenset({HEARTBEAT, TEST_REQUEST, RESEND_REQUEST, REJECT, SEQUENCE_RESET, LOGOUT, LOGON})

_ACKNOWLEDGING_TYPES = frozenset({HEARTBEAT, TEST_REQUEST, RESEND_REQUEST, LOGOUT})
"""Types that carry LastMsgSeqNumProcessed(369) in the extended dialect. None is resent: the value would change."""
_RESENDABLE_TYPES = frozenset({REJECT, BUSINESS_MESSAGE_REJECT})
"""Rejects are resent, because the peer would otherwise wait for a reply forever (FIX 4.4 vol. 2, Resend Request)."""

# Builds an event without the overhead of the NamedTuple constructor.
_event = tuple.__new__


class SequenceState(NamedTuple):
    """A session's sequence index and its next inbound and outbound sequence numbers.

    `acked_seq_num` is the last MsgSeqNum that the peer acknowledged. `last_application` is the MsgSeqNum of the last
    application message sent.
    """

    sequence_index: int = 0
    next_in: int = 1
    next_out: int = 1
    acked_seq_num: int = 0
    last_application: int = 0


class SessionSettings(NamedTuple):
    """Per-session settings, in addition to the venue-wide limits.

    `ignored_tags` are accepted even in messages for which FIX does not define them. `allow_sequence_reset` permits
    SequenceReset in reset mode.
    """

    ignored_tags: frozenset[bytes] = frozenset()
    allow_sequence_reset: bool = True
    announce_reset: bool = True
    validate_logon: Callable[[Fields, Fields | None], Reason | None] = lambda *_: None


class Session:
    """One FIX session, with at most one connection at a time.

    `next_in` and `next_out` are the next inbound and outbound sequence numbers. `sequence_index` increases by one with
    each reset. They survive a reconnect, but this class does not persist them.
    """

    def __init__(
        self,
        our_comp_id: bytes,
        their_comp_id: bytes,
        application_types: frozenset[bytes],
        numbers: SequenceState = SequenceState(),  # noqa: B008
        limits: Limits = DEFAULT_LIMITS,
        wire_format: WireFormat = CANONICAL,
        settings: SessionSettings = SessionSettings(),  # noqa: B008
    ) -> None:
        self.sequence_index, self.next_in, self.next_out, acked_seq_num, self._last_application = numbers
        self.requested_until = 0
        """The last missing MsgSeqNum of our latest ResendRequest, on any connection of this object."""
        self.close_expected = False
        self.close_reason = ""
        self.rejections: Counter[str] = Counter()
        """Counts of rejects and disconnects by code. The driver counts rejected Logons."""

        self._our_comp_id = our_comp_id
        self._their_comp_id = their_comp_id
        self.wire_format = wire_format
        """The FIX version, dialect and timestamp precision of outbound messages."""
        self._begin_string = begin_string = wire_format.begin_string.encode()
        self._rules = RULES[begin_string]
        self._ignored_tags = settings.ignored_tags
        self._allow_sequence_reset = settings.allow_sequence_reset
        self._announce_reset = settings.announce_reset
        self._validate_logon_policy = settings.validate_logon
        self._is_extended = wire_format.dialect == Dialect.EXTENDED
        self._translation = translation_to(wire_format)
        application_types &= self._rules.inbound_types
        self._application_types = application_types
        self._known_types = application_types | _SESSION_MSG_TYPES
        self._fast_path_getters = {msg_type: self._rules.fast_path_getter(msg_type) for msg_type in application_types}
        self._limits = limits
        self._sending_time_skew = limits.sending_time_skew_s * NANOSECONDS_PER_SECOND

        self._state = State.DISCONNECTED
        self._is_receiving = False
        self._framing: Framing | None = None
        self._garbled_before = 0
        self._logon: LogonReceived | None = None
        self._first_logon: Fields = {}
        self._reset_requested = False
        self._generation = 0
        self._heart_bt_int = 0
        self._heartbeat_interval = 0
        self._last_sent = 0
        self._last_received = 0
        self._test_request_at = -1
        self._state_deadline = 0
        self._probe_deadline = 0
        """The deadline for the reply to a probe; 0 if no probe is outstanding."""

        self._layouts = Layouts(begin_string, {b"49": their_comp_id, b"56": our_comp_id})
        self._frames = FrameEncoder(begin_string, our_comp_id, their_comp_id, wire_format.decimals)
        self._out: list[bytes] = []
        self._sent: list[SentEntry] = []
        self._resends = Resends()
        self._acks = AckTracker(acked_seq_num)
        self._gap = InboundGap(limits.gap_queue_messages, limits.gap_queue_bytes)

    # State queries.

    @property
    def connected(self) -> bool:
        """Whether a connection is attached, whatever its state."""
        return self._state is not State.DISCONNECTED

    @property
    def has_inbound_gap(self) -> bool:
        """Whether messages from the peer are waiting for a sequence gap to be filled."""
        return self._gap.highest > 0

    @property
    def established(self) -> bool:
        """Whether Logons have been exchanged and no Logout."""
        return self._state is State.ESTABLISHED

    @property
    def resending(self) -> bool:
        """Whether a resend is in progress. The driver holds back live application messages until it completes."""
        return self._resends.active

    @property
    def heart_bt_int(self) -> int:
        """HeartBtInt(108) of the connection, in seconds; 0 before a logon."""
        return self._heart_bt_int

    @property
    def garbled(self) -> int:
        """The number of garbled messages on the current connection."""
        return self._framing.garbled if self._framing else 0

    def data_to_send(self) -> bytes:
        """Return and clear the output buffer. A disconnect discards the buffer."""
        if not self._out:
            return b""
        data = b"".join(self._out)
        self._out.clear()
        return data

    @property
    def acked_seq_num(self) -> int:
        """The last MsgSeqNum that the peer acknowledged; 0 if there is none."""
        return self._acks.acked_seq_num

    @property
    def has_unacked_messages(self) -> bool:
        """Whether any application message sent since the last reset is unacknowledged."""
        return self._last_application > self._acks.acked_seq_num

    def drain_sent(self) -> list[SentEntry]:
        """Return the messages sent and the resets since the last call, in order and without gaps."""
        sent_entries, self._sent = self._sent, []
        return sent_entries

    # Connection lifecycle.

    def connect(self, connection: UnidentifiedConnection, logon: LogonReceived, now: Instant) -> None:
        """Attach an accepted connection whose Logon names this session, without validating or answering the Logon.

        Raises IllegalTriggerError if the session is already connected.
        """
        self._attach(connection.framing, now)
        self._logon = logon
        self._first_logon = logon.fields
        self._state_deadline = connection.next_deadline
        self._transition(SessionTrigger.LOGON_RECEIVED)

    def validate_logon(self, logon: LogonReceived, now: Instant) -> Reason | None:
        """Return the reject text for a Logon; empty if the Logon is valid."""
        return (
            validate_logon_fields(self._limits, logon.begin_string, logon.fields, now)
            or self._validate_logon_policy(logon.fields, None)
            or self._validate_logon_seq_nums(logon)
        )

    def accept_logon(self, now: Instant) -> list[Event]:
        """Validate and answer an authenticated Logon. Call `receive` afterwards to process buffered input.

        Return no events if the Logon is rejected (see `reject_logon`) or the connection has closed.
        """
        logon = self._logon
        if self._state is not State.LOGON_RECEIVED or logon is None:
            return []
        reject_reason = self.validate_logon(logon, now)
        if reject_reason:
            self.reject_logon(reject_reason, now)
            return []
        self._logon = None
        events: list[Event] = []
        self._establish(logon.msg_seq_num, logon.fields, logon.reset_seq_num, now, events)
        return events

    @property
    def logon_requests_reset(self) -> bool:
        """Whether the Logon that awaits an answer has ResetSeqNumFlag(141)=Y."""
        return self._logon is not None and self._logon.reset_seq_num

    def reject_logon(self, reason: Reason, now: Instant) -> None:
        """Reject the Logon with a Logout that carries `text`. The Logout consumes an outbound MsgSeqNum.

        A peer with unacknowledged messages is disconnected without a Logout, which stock engines would count in place
        of a missed message. The exceptions are LOGOUT_REQUIRED and a peer that is resetting its sequence numbers.
        """
        if self._state is not State.LOGON_RECEIVED:
            return
        if self.has_unacked_messages and not self.logon_requests_reset and reason.code not in LOGOUT_REQUIRED:
            self._fail(reason.text)
            return
        self._send(LOGOUT, _text_field(reason.text), now)
        self._transition(SessionTrigger.LOGOUT_SENT)
        self._expect_close(reason.text)

    def start(
        self,
        now: Instant,
        heart_bt_int: int,
        username: bytes | None = None,
        password: bytes | None = None,
        reset: bool = False,
    ) -> None:
        """Send the initiator's Logon on a new connection. `reset` restarts both sequence numbers at 1."""
        self._attach(Framing(self._begin_string, self._limits.message_bytes, self._limits.garbled_messages), now)
        self._state_deadline = now.monotonic + self._limits.logon_timeout_s * NANOSECONDS_PER_SECOND
        if reset:
            self._reset_seq_nums()
        self._reset_requested = reset
        self._set_heart_bt_int(heart_bt_int)
        body = b"98=0\x01108=%d\x01" % heart_bt_int
        if reset:
            body += b"141=Y\x01"
        if username is not None:
            body += b"553=%b\x01" % username
        if password is not None:
            body += b"554=%b\x01" % password
        self._send(LOGON, body, now)
        self._transition(SessionTrigger.LOGON_SENT)

    def disconnected(self) -> None:
        """Clear the connection state after either side has closed the socket. Sequence numbers are kept."""
        self._transition(SessionTrigger.CONNECTION_LOST)
        self._generation += 1
        self._framing = None
        self._logon = None
        self._out.clear()
        self._resends.clear()
        self._gap = InboundGap(self._limits.gap_queue_messages, self._limits.gap_queue_bytes)
        self.close_expected = False
        self.close_reason = ""
        self._heart_bt_int = 0

    def logout(self, reason: Reason | None, now: Instant, acknowledge: bool = False) -> None:
        """Send a Logout. `close_expected` is set when the reply arrives or times out.

        With `acknowledge`, the Logout carries LastMsgSeqNumProcessed(369). Before the session is established, and
        during a resend, the connection closes immediately without a Logout.
        """
        if self._state is State.ESTABLISHED and self._is_recovering:
            self._close_silently(reason)
        elif self._state is State.ESTABLISHED:
            always_acknowledges = self._is_extended
            self._send_with_text(
                LOGOUT,
                b"369=%d\x01" % (self.next_in - 1) if acknowledge and not always_acknowledges else b"",
                reason,
                now,
            )
            self._state_deadline = now.monotonic + self._limits.logout_timeout_s * NANOSECONDS_PER_SECOND
            self._transition(SessionTrigger.LOGOUT_SENT)
        elif self._state in (State.CONNECTED, State.LOGON_SENT, State.LOGON_RECEIVED):
            self._fail("logout before the logon was complete")

    # Outbound messages.

    def send_applications(
        self,
        stream: int,
        positions: Sequence[int],
        messages: Sequence[tuple[bytes, bytes]],
        now: Instant,
        poss_resend: bool = False,
        replayed: bool = False,
    ) -> None:
        """Send application messages, given as (MsgType, body) pairs. A body is everything after the header.

        `stream` and `positions` locate the source records for a resend. `poss_resend` means that the bodies carry
        PossResend(97)=Y, and `replayed` that the peer requested these records. Sequence numbers are consumed even while
        the peer is disconnected: it detects the gap at its next Logon and requests a resend.
        """
        if not messages:
            return
        first = self.next_out
        self.next_out = first + len(messages)
        self._sent.append(ReportsSent(first, now.wall, stream, positions, poss_resend, replayed))
        self._write_messages(first, messages, now)

    def send_stored(self, msg_type: bytes, body: bytes, now: Instant) -> None:
        """Send an application message that has no source record. Its bytes are stored for a resend."""
        self._sent.append(StoredMessageSent(self.next_out, now.wall, msg_type, body))
        self.next_out += 1
        self._write_messages(self.next_out - 1, ((msg_type, body),), now)

    def send_transient(self, msg_type: bytes, body: bytes, now: Instant) -> None:
        """Send an application message that is never resent, because the next one supersedes it."""
        self._sent.append(AdministrativeSent(self.next_out, now.wall))
        self.next_out += 1
        self._write_messages(self.next_out - 1, ((msg_type, body),), now)

    def _write_messages(self, first: int, messages: Sequence[tuple[bytes, bytes]], now: Instant) -> None:
        self._last_application = self.next_out - 1
        if self._state is State.ESTABLISHED:
            if self._translation is not None:
                messages = [self._translation.translate(*message) for message in messages]
            self._frames.add_frames(self._out, first, now.wall, messages)
            self._last_sent = now.monotonic
            if not self._acks.request_at:
                self._schedule_ack_request(now)

    def next_resend(self) -> ResendRange | None:
        """Return the remainder of the range being resent; None if no resend is in progress."""
        requested = self._resends.current
        return None if requested is None else ResendRange(self._generation, *requested)

    def resend(
        self,
        generation: int,
        msg_seq_num: int,
        sending_time: int,
        msg_type: bytes,
        body: bytes,
        now: Instant,
        wire_format: WireFormat | None = None,
    ) -> bool:
        """Resend one message of the range from `next_resend`, preceded by a gap fill if needed.

        `sending_time` and `wire_format` are those of the original transmission; None selects the current format. Return
        False if the requesting connection has closed. Raises ValueError if the message is out of order.
        """
        if generation != self._generation or not self._resends.active:
            return False
        self._write_gap_fill(self._resends.advance_past(msg_seq_num), now)
        translation = self._translation if wire_format is None else translation_to(wire_format)
        if translation is not None:
            msg_type, body = translation.translate(msg_type, body)
        self._out.append(self._frames.encode_resend(msg_type, msg_seq_num, now.wall, body, sending_time))
        self._last_sent = now.monotonic
        return True

    def end_resend(self, generation: int, now: Instant) -> None:
        """Complete the range from `next_resend` by gap-filling its remainder."""
        if generation == self._generation and self._resends.active:
            self._write_gap_fill(self._resends.finish(), now)

    def reject(
        self,
        msg_seq_num: int,
        fields: Fields,
        reject_reason: SessionRejectReason,
        tag: bytes,
        detail: str,
        now: Instant,
    ) -> MessageRejected:
        """Send a Reject(3) for an inbound message. `tag` is RefTagID(371). `tag` and `detail` may be empty."""
        msg_type = fields.get(b"35", b"")
        body = encode_reply_routing(fields) + b"45=%d\x01" % msg_seq_num
        if tag:
            body += b"371=%b\x01" % tag
        if 0 < len(msg_type) <= _REF_MSG_TYPE_BYTES:
            body += b"372=%b\x01" % msg_type
        if (
            not detail
            and tag in fields
            and reject_reason in (SessionRejectReason.VALUE_INCORRECT, SessionRejectReason.INCORRECT_DATA_FORMAT)
        ):
            detail = describe_invalid_value(tag, fields)
        reason = reject_reason.format(detail=detail)
        self._send_with_text(REJECT, body + b"373=%d\x01" % reject_reason.reason, reason, now)
        return MessageRejected(msg_seq_num, msg_type, reject_reason.reason, tag or None, reason.text, fields)

    def probe(self, now: Instant) -> None:
        """Send a TestRequest if the peer is idle. Call this when another connection tries to log on to the session."""
        silence = now.monotonic - self._last_received
        if (
            self.established
            and not self._probe_deadline
            and silence >= self._limits.probe_after_s * NANOSECONDS_PER_SECOND
        ):
            self._probe_deadline = now.monotonic + self._limits.probe_timeout_s * NANOSECONDS_PER_SECOND
            self._send_test_request(now)

    # Timers.

    @property
    def next_deadline(self) -> int | None:
        """When `on_time` is due, in monotonic nanoseconds; None if no timer is running."""
        if self._state is State.DISCONNECTED or self._state is State.CLOSING:
            return None
        if self._state is not State.ESTABLISHED:
            return self._state_deadline
        silent_until = self._last_received + self._heartbeat_interval * (12 if self._awaits_test_reply else 6) // 5
        deadline = min(
            silent_until if self._awaits_test_reply else self._last_sent + self._heartbeat_interval,
            silent_until,
            self._acks.request_at or silent_until,
            self._probe_deadline or silent_until,
        )
        return min(deadline, self._gap_deadline()) if self._gap.requested_until else deadline

    @property
    def _awaits_test_reply(self) -> bool:
        """Whether no message has arrived since our last TestRequest."""
        return self._test_request_at > self._last_received

    def restart_inbound_timer(self, now: Instant) -> None:
        """Restart the inbound heartbeat timer. Call this while the driver has paused reading from the peer."""
        self._last_received = now.monotonic

    def on_time(self, now: Instant) -> list[Event]:
        """Run the timers that are due: Heartbeat, TestRequest, and the peer, resend and handshake timeouts.

        The return type matches `receive`, but timers currently produce no events.
        """
        if self._state is State.ESTABLISHED:
            self._keep_alive(now)
        elif self.connected and not self.close_expected and now.monotonic >= self._state_deadline:
            overdue = "Logout" if self._state in (State.LOGOUT_SENT, State.LOGOUT_EXCHANGED) else "Logon"
            self._fail(f"{overdue} not completed in time")
        return []

    def _keep_alive(self, now: Instant) -> None:
        silence = now.monotonic - self._last_received
        if self._last_received > self._probe_deadline - self._limits.probe_timeout_s * NANOSECONDS_PER_SECOND:
            self._probe_deadline = 0
        if self._resends.active and self._acks.request_at:
            self._schedule_ack_request(now)  # the peer cannot acknowledge until the resend completes
        # Allow HeartBtInt plus 20% for transmission, and the same again for the reply (FIX 4.4 vol. 2, Test Request).
        if silence >= self._heartbeat_interval * 12 // 5:
            self._close_silently(SessionRejectReason.PEER_SILENT.format(self._heart_bt_int))
        elif 0 < self._probe_deadline <= now.monotonic:
            self._close_silently(SessionRejectReason.PROBE_UNANSWERED.format(self._limits.probe_timeout_s))
        elif self._gap.requested_until and now.monotonic >= self._gap_deadline():
            if self._gap.request_seq_num:
                self._logout_and_close(SessionRejectReason.RESEND_UNANSWERED.format(self.next_in), now)
            else:
                self._send_resend_request(now)
        elif (
            silence >= self._heartbeat_interval * 6 // 5 and not self._awaits_test_reply
        ) or 0 < self._acks.request_at <= now.monotonic:
            self._send_test_request(now)
        elif now.monotonic - self._last_sent >= self._heartbeat_interval and not self._awaits_test_reply:
            self._send(HEARTBEAT, b"", now)

    def _send_test_request(self, now: Instant) -> None:
        """Send a TestRequest. The reply also acknowledges any unacknowledged messages."""
        self._test_request_at = now.monotonic
        test_req_id = self._acks.start_request(self.next_out)
        self._send(TEST_REQUEST, b"112=%b\x01" % (test_req_id if self.has_unacked_messages else b"TEST"), now)

    def _schedule_ack_request(self, now: Instant) -> None:
        """Schedule a TestRequest one heartbeat interval from now, to obtain an acknowledgement."""
        self._acks.request_at = now.monotonic + self._heartbeat_interval

    def _gap_deadline(self) -> int:
        if self._gap.is_request_deferred:
            return self._gap.progress_at + self._limits.garbled_wait_ms * 1_000_000
        timeout_s = self._limits.resend_timeout_s if self._gap.request_seq_num else self._limits.resend_retry_s
        return self._gap.progress_at + timeout_s * NANOSECONDS_PER_SECOND

    # Inbound messages.

    def receive(self, data: bytes, now: Instant) -> list[Event]:
        """Process received bytes. While a Logon awaits `accept_logon`, only buffer them, up to `logon_buffer_bytes`."""
        events: list[Event] = []
        framing = self._framing
        if framing is None or self.close_expected:
            return events
        framing.receive(data)
        if self._state is State.LOGON_RECEIVED:
            # No input is processed yet, so that no reply can precede our Logon.
            if framing.unread_bytes > self._limits.logon_buffer_bytes:
                self._fail(f"more than {self._limits.logon_buffer_bytes} bytes received before the Logon reply")
            return events
        self._process_frames(framing, now, events)
        return events

    def _process_frames(self, framing: Framing, now: Instant, events: list[Event]) -> None:
        while not self.close_expected and self._state is not State.LOGON_RECEIVED:
            if self._is_receiving and not self._gap.highest and self._process_fast_path(framing, now, events):
                continue
            body = framing.next_frame()
            if body is None:
                break
            # Any complete frame, in sequence or not, shows that the peer is alive (FIX 4.4 vol. 2, Heartbeat).
            self._last_received = now.monotonic
            if type(body) is not bytes:
                # A different BeginString ends the session (FIX 4.4 vol. 2, standard header).
                self._logout_and_close(SessionRejectReason.INCORRECT_BEGIN_STRING.format(), now)
                return
            parsed = split_fields(body)
            if type(parsed) is dict and self._is_fast_path(parsed, now):
                msg_type = parsed[b"35"]
                events.append(
                    application_message(self.next_in, msg_type, parsed, self.sequence_index, self._ignored_tags)
                )
                self.next_in += 1
                if type(events[-1]) is not SlowPathRequest:
                    self._layouts.observe(parsed, self._rules.timestamp_tag(msg_type))
                if self._gap.highest:
                    self._process_gap(now, events)
                else:
                    self._garbled_before = framing.garbled
            else:
                self._on_message(parsed, now, events)
        if framing.failure and not self.close_expected:
            self._logout_and_close(framing.failure, now)

    def _process_fast_path(self, framing: Framing, now: Instant, events: list[Event]) -> bool:
        """Process consecutive messages that match a learned layout, with the same outcome as `_is_fast_path`.

        Return True if the last one needed the slow path, which may have changed the session's state.
        """
        valid_time = checked_timestamp = b""
        expected = self.next_in
        for layout, match in framing.matched_frames(self._layouts.learned):
            self._last_received = now.monotonic
            values = match.groups()
            number, sending_time, timestamp = layout.pick(values)
            # Messages that arrive together mostly have the same times.
            if sending_time != valid_time or timestamp != checked_timestamp:
                valid_time, checked_timestamp = (
                    (sending_time if self._has_valid_times(sending_time, timestamp, now) else b""),
                    timestamp,
                )
            msg_seq_num = self.next_in
            if not valid_time or int(number) != msg_seq_num:
                self._on_message(split_fields(match.string[match.start(1) - len(b"35=") : match.end()]), now, events)
                return True
            self.next_in = msg_seq_num + 1
            fields = dict(zip(layout.tags, values, strict=True))
            events.append(_event(layout.event, (msg_seq_num, layout.msg_type, fields, self.sequence_index)))
        if self.next_in > expected:
            self._garbled_before = framing.garbled
        return False

    def _is_fast_path(self, fields: Fields, now: Instant) -> bool:
        """Whether this is a valid, in-sequence application message that needs no special handling.

        A false negative is harmless: `_on_message` produces the same outcome.
        """
        fetch = self._fast_path_getters.get(fields[b"35"])
        if fetch is None or b"43" in fields or b"1128" in fields or not self._is_receiving:
            return False
        try:
            found = fetch(fields)
        except KeyError:
            return False
        number = found[2]
        if (
            found[0] != self._their_comp_id
            or found[1] != self._our_comp_id
            or not number.isdigit()
            or len(number) > _MSG_SEQ_NUM_DIGITS
            or int(number) != self.next_in
        ):
            return False
        return (
            self._has_valid_times(found[3], found[4], now)
            and self._rules.validate_body(fields[b"35"], fields, self._ignored_tags) is None
        )

    def _has_valid_times(self, sending_time: bytes, timestamp: bytes, now: Instant) -> bool:
        """Whether SendingTime is close to our clock and the body's timestamp is well formed.

        Only whole seconds are compared, so values within a second of the limit are left to the slow path.
        """
        age = whole_seconds(sending_time) * NANOSECONDS_PER_SECOND - now.wall
        return abs(age) <= self._sending_time_skew - NANOSECONDS_PER_SECOND and (
            timestamp == sending_time or whole_seconds(timestamp) >= 0
        )

    def _on_message(self, parsed: Fields | FieldViolation, now: Instant, events: list[Event]) -> None:
        """Check a message's CompIDs, SendingTime and MsgSeqNum, and process it (FIX 4.4 vol. 2, session protocol)."""
        fields = parsed.fields if isinstance(parsed, FieldViolation) else parsed
        if isinstance(parsed, FieldViolation) and parsed.reject_reason is None:
            # A repeated BeginString, BodyLength or MsgType is garbled input, which consumes no MsgSeqNum.
            if self._framing is not None:
                self._framing.count_garbled()
            return
        if self._state is State.LOGON_SENT:
            self._on_logon_reply(parsed, now, events)
            return
        if not self._is_receiving:
            return
        msg_seq_num = parse_unsigned(fields.get(b"34", b""), _MSG_SEQ_NUM_DIGITS)
        if msg_seq_num < 0:
            self._logout_and_close(SessionRejectReason.MSG_SEQ_NUM_MISSING.format(), now)
            return
        if self._reject_bad_header(msg_seq_num, fields, now, events):
            return
        msg_type, expected = fields.get(b"35", b""), self.next_in
        if msg_type == SEQUENCE_RESET and fields.get(b"123", b"N") == b"N":
            self._on_sequence_reset(msg_seq_num, parsed, now, events)
        elif msg_type == LOGON and msg_seq_num == 1 and fields.get(b"141") == b"Y" and fields.get(b"43") != b"Y":
            if self._is_reset_unconfirmed:
                self.next_in = 2  # this Logon confirms our reset and needs no reply
            else:
                self._on_reset_logon(parsed, now, events)
        elif msg_seq_num > self.next_in:
            self._on_seq_num_too_high(msg_seq_num, msg_type, parsed, now, events)
        elif msg_seq_num < self.next_in:
            self._on_seq_num_too_low(msg_seq_num, msg_type, fields, now, events)
        else:
            self.next_in += 1
            self._dispatch(msg_seq_num, parsed, now, events)
        self._process_gap(now, events)
        if self.next_in > expected and not self._gap.highest:
            self._garbled_before = self.garbled  # any garbled message has been recovered

    def _reject_bad_header(self, msg_seq_num: int, fields: Fields, now: Instant, events: list[Event]) -> bool:
        """Send Reject 373=9 or 10 and a Logout for a wrong CompID or SendingTime (FIX 4.4 vol. 2).

        Return whether the message was rejected.
        """
        sending_time = parse_timestamp(fields.get(b"52", b""))
        if (
            fields.get(b"49", self._their_comp_id) != self._their_comp_id
            or fields.get(b"56", self._our_comp_id) != self._our_comp_id
        ):
            violation = FieldViolation(SessionRejectReason.COMP_ID_PROBLEM, b"", "", fields)
        elif sending_time >= 0 and abs(sending_time - now.wall) > self._sending_time_skew:
            violation = FieldViolation(SessionRejectReason.SENDING_TIME_ACCURACY, b"", "", fields)
        else:
            return False
        if msg_seq_num == self.next_in:
            self.next_in += 1
        self._reject_violation(msg_seq_num, violation, now, events)
        return True

    def _on_sequence_reset(
        self, msg_seq_num: int, parsed: Fields | FieldViolation, now: Instant, events: list[Event]
    ) -> None:
        """Handle SequenceReset-Reset. Its MsgSeqNum is ignored, and NewSeqNo may not go back (FIX 4.4 vol. 2)."""
        violation = self._validate(SEQUENCE_RESET, parsed)
        fields = parsed.fields if isinstance(parsed, FieldViolation) else parsed
        new_seq_no = parse_unsigned(fields.get(b"36", b""), _MSG_SEQ_NUM_DIGITS)
        if violation is None and not self._allow_sequence_reset:
            violation = FieldViolation(SessionRejectReason.RESET_NOT_ALLOWED, b"", "", fields)
        elif violation is None and new_seq_no < 0:
            violation = FieldViolation(SessionRejectReason.INCORRECT_DATA_FORMAT, b"36", "", fields)
        elif violation is None and new_seq_no < self.next_in:
            detail = f"{new_seq_no} is below the expected {self.next_in}"
            violation = FieldViolation(SessionRejectReason.VALUE_INCORRECT, b"", detail, fields)
        if violation is not None:
            self._reject_violation(msg_seq_num, violation, now, events)
        elif new_seq_no > self.next_in:
            events.append(ExpectedSeqNumAdvanced(self.next_in, new_seq_no))
            self.next_in = new_seq_no
            self._gap.discard_before(new_seq_no)

    def _on_seq_num_too_high(
        self, msg_seq_num: int, msg_type: bytes, parsed: Fields | FieldViolation, now: Instant, events: list[Event]
    ) -> None:
        """Queue a message until the gap before it closes (FIX 4.4 vol. 2, message recovery).

        A ResendRequest is processed immediately, or two sides with gaps would deadlock. So is a Logout, whose sender
        will not answer our ResendRequest; the gap is detected again at the next Logon.
        """
        handled = False
        if isinstance(parsed, dict) and self._validate(msg_type, parsed) is None:
            if msg_type == LOGOUT:
                self._on_logout(parsed, now, events)
                return
            if self._is_reset_unconfirmed and msg_seq_num > 2 and not self._gap.highest:
                # The peer ignored the reset. A ResendRequest would make it enter old orders again.
                self._logout_and_close(SessionRejectReason.SESSION_RESET.format(), now)
                return
            if msg_type == RESEND_REQUEST:
                self._on_resend_request(msg_seq_num, parsed, now, events)
                handled = True
        self._gap.enqueue(msg_seq_num, QueuedMessage(parsed, handled))

    def _on_seq_num_too_low(
        self, msg_seq_num: int, msg_type: bytes, fields: Fields, now: Instant, events: list[Event]
    ) -> None:
        """Handle a MsgSeqNum that is too low: ignore a duplicate, and otherwise end the session."""
        if fields.get(b"43") != b"Y":
            # Process Logout and ResendRequest even if MsgSeqNum is too low.
            if msg_type == LOGOUT:
                self._on_logout(fields, now, events)
                return
            if msg_type == RESEND_REQUEST and self._validate(msg_type, fields) is None:
                self._on_resend_request(msg_seq_num, fields, now, events)
                return
            if msg_type == SEQUENCE_RESET and self._gap.was_requested(msg_seq_num):
                return  # some engines, such as asyncfix, omit 43=Y from gap fills
            if self._gap.is_duplicate(msg_seq_num, fields):
                return  # the peer resent a garbled message and everything after it
            self._logout_and_close(SessionRejectReason.MSG_SEQ_NUM_TOO_LOW.format(self.next_in, msg_seq_num), now)
            return
        violation = validate_poss_dup(msg_type, fields)
        if violation is not None:
            self._reject_violation(msg_seq_num, violation, now, events)

    def _process_gap(self, now: Instant, events: list[Event]) -> None:
        """Process queued messages that are now in sequence, and request any remaining gap once."""
        gap = self._gap
        while gap.highest:
            message = gap.pop(self.next_in)
            if message is None:
                break
            msg_seq_num = self.next_in
            self.next_in += 1
            if not message.handled:
                self._dispatch(msg_seq_num, message.parsed, now, events)
        gap.advance(self.next_in, now.monotonic)
        if self._is_receiving and gap.start_request(self.next_in, now.monotonic):
            gap.is_request_deferred = self.garbled > self._garbled_before
            self._garbled_before = self.garbled
            if gap.is_request_deferred:
                gap.request_seq_num = 0
            else:
                self._send_resend_request(now)

    def _send_resend_request(self, now: Instant) -> None:
        self.requested_until = self._gap.requested_until
        self._gap.is_request_deferred = False
        self._gap.request_seq_num = self.next_out
        self._gap.progress_at = now.monotonic
        self._send(RESEND_REQUEST, b"7=%d\x0116=0\x01" % self.next_in, now)

    def _dispatch(self, msg_seq_num: int, parsed: Fields | FieldViolation, now: Instant, events: list[Event]) -> None:
        """Process an in-sequence message whose MsgSeqNum has already been consumed."""
        fields = parsed.fields if isinstance(parsed, FieldViolation) else parsed
        msg_type = fields.get(b"35", b"")
        if msg_type and msg_type not in self._known_types:
            self._reject_msg_type(msg_seq_num, msg_type, fields, now, events)
            return
        violation = self._validate(msg_type, parsed)
        if violation is not None:
            self._reject_violation(msg_seq_num, violation, now, events)
            return
        # The fast path ignores tag 369; the next Heartbeat supplies the acknowledgement.
        self._on_ack(parse_unsigned(fields.get(b"369", b""), _MSG_SEQ_NUM_DIGITS))
        if msg_type in self._application_types:
            events.append(application_message(msg_seq_num, msg_type, fields, self.sequence_index, self._ignored_tags))
        elif msg_type == HEARTBEAT:
            self._acks.on_heartbeat(fields.get(b"112", b""))
        elif msg_type == TEST_REQUEST:
            self._send(HEARTBEAT, b"112=%b\x01" % fields[b"112"], now)
        elif msg_type == RESEND_REQUEST:
            self._on_resend_request(msg_seq_num, fields, now, events)
        elif msg_type == SEQUENCE_RESET:
            self._on_gap_fill(msg_seq_num, fields, now, events)
        elif msg_type == LOGOUT:
            self._on_logout(fields, now, events)
        elif msg_type == REJECT:
            events.append(RejectReceived(msg_seq_num, fields))
        elif msg_type == LOGON:
            self._reject_violation(
                msg_seq_num, FieldViolation(SessionRejectReason.LOGON_IN_SESSION, b"", "", fields), now, events
            )

    def _validate(self, msg_type: bytes, parsed: Fields | FieldViolation) -> FieldViolation | None:
        """Return a message's first violation, disregarding its MsgSeqNum; None if it is valid."""
        if isinstance(parsed, FieldViolation):
            return parsed
        return self._rules.validate(msg_type, parsed, self._ignored_tags) or validate_poss_dup(msg_type, parsed)

    def _on_ack(self, processed: int) -> None:
        """Record an acknowledgement up to `processed`. Values below 1 or above the last MsgSeqNum sent are ignored."""
        if processed < self.next_out:
            self._acks.acknowledge(processed)

    def _reject_msg_type(
        self, msg_seq_num: int, msg_type: bytes, fields: Fields, now: Instant, events: list[Event]
    ) -> None:
        if msg_type == BUSINESS_MESSAGE_REJECT:
            # Rejecting a reject could cause a loop.
            events.append(RejectReceived(msg_seq_num, fields))
        elif msg_type in self._rules.application_types:
            reject_reason = SessionRejectReason.UNSUPPORTED_MESSAGE_TYPE
            body = b"%b45=%d\x01372=%b\x01380=%d\x01" % (
                encode_reply_routing(fields),
                msg_seq_num,
                msg_type,
                reject_reason.reason,
            )
            self._send_with_text(BUSINESS_MESSAGE_REJECT, body, reject_reason.format(), now)
        else:
            # This FIX version does not define the MsgType (FIX 4.4 vol. 2, Reject).
            violation = FieldViolation(SessionRejectReason.INVALID_MSG_TYPE, b"", "", fields)
            self._reject_violation(msg_seq_num, violation, now, events)

    def _on_resend_request(self, msg_seq_num: int, fields: Fields, now: Instant, events: list[Event]) -> None:
        """Queue the requested range. An EndSeqNo of 0 or beyond the last message means the last (FIX 4.4 vol. 2)."""
        begin = parse_unsigned(fields[b"7"], _MSG_SEQ_NUM_DIGITS)
        end = parse_unsigned(fields[b"16"], _MSG_SEQ_NUM_DIGITS)
        last = self.next_out - 1
        violation: FieldViolation | None = None
        if begin < 0 or end < 0:
            tag = b"7" if begin < 0 else b"16"
            violation = FieldViolation(SessionRejectReason.INCORRECT_DATA_FORMAT, tag, "", fields)
        elif not 1 <= begin <= last:
            detail = f"{begin} is not between 1 and the last MsgSeqNum sent, {last}"
            violation = FieldViolation(SessionRejectReason.VALUE_INCORRECT, b"7", detail, fields)
        elif 0 < end < begin:
            violation = FieldViolation(SessionRejectReason.VALUE_INCORRECT, b"16", "below BeginSeqNo(7)", fields)
        if violation is not None:
            self._reject_violation(msg_seq_num, violation, now, events)
            return
        if self._resends.waiting >= self._limits.resend_requests:
            self._logout_and_close(
                SessionRejectReason.TOO_MANY_RESEND_REQUESTS.format(self._limits.resend_requests), now
            )
            return
        self._acks.on_resend_request(begin)
        self._schedule_ack_request(now)
        end = min(end, last) if end else last
        self._resends.add(begin, end)
        events.append(ResendRequested(begin, end))

    def _on_gap_fill(self, msg_seq_num: int, fields: Fields, now: Instant, events: list[Event]) -> None:
        """Advance to the NewSeqNo of an in-sequence SequenceReset-GapFill (FIX 4.4 vol. 2)."""
        new_seq_no = parse_unsigned(fields[b"36"], _MSG_SEQ_NUM_DIGITS)
        violation: FieldViolation | None = None
        if fields.get(b"123") != b"Y":
            violation = FieldViolation(SessionRejectReason.VALUE_INCORRECT, b"123", "neither Y nor N", fields)
        elif new_seq_no < 0:
            violation = FieldViolation(SessionRejectReason.INCORRECT_DATA_FORMAT, b"36", "", fields)
        elif new_seq_no <= msg_seq_num:
            detail = f"{new_seq_no} is not above MsgSeqNum {msg_seq_num}"
            violation = FieldViolation(SessionRejectReason.VALUE_INCORRECT, b"36", detail, fields)
        if violation is not None:
            self._reject_violation(msg_seq_num, violation, now, events)
            return
        self.next_in = new_seq_no
        self._gap.discard_before(new_seq_no)

    def _on_logout(self, fields: Fields, now: Instant, events: list[Event]) -> None:
        """Handle a Logout or a Logout reply. The side that initiated it closes (FIX 4.4 vol. 2, Logout)."""
        events.append(LoggedOut(fields.get(b"58", b"")))
        if self._state is State.LOGOUT_SENT:
            self._transition(SessionTrigger.LOGOUT_RECEIVED)
            self._expect_close("Logouts exchanged")
            return
        self._send(LOGOUT, b"", now)
        self._state_deadline = now.monotonic + self._limits.logout_timeout_s * NANOSECONDS_PER_SECOND
        self._transition(SessionTrigger.LOGOUT_ANSWERED)
        self._resends.clear()

    # Logons.

    def _on_logon_reply(self, parsed: Fields | FieldViolation, now: Instant, events: list[Event]) -> None:
        """Handle the reply to an initiator's Logon, which must be a Logon or a Logout (FIX 4.4 vol. 2, Logon)."""
        if isinstance(parsed, FieldViolation):
            self._fail(f"first message is invalid: {_format_violation(parsed).text}")
            return
        msg_seq_num = parse_unsigned(parsed.get(b"34", b""), _MSG_SEQ_NUM_DIGITS)
        if msg_seq_num < 1 or self._rules.validate_header(parsed) or self._has_bad_header(parsed, now):
            self._fail("first message has an invalid header")
            return
        if parsed[b"35"] == LOGOUT:
            events.append(LoggedOut(parsed.get(b"58", b"")))
            self._transition(SessionTrigger.LOGOUT_RECEIVED)
            self._expect_close("logon rejected")
            return
        if parsed[b"35"] != LOGON:
            self._fail("first message is not a Logon")
            return
        is_unsolicited_reset = parsed.get(b"141") == b"Y" and not self._reset_requested
        reject_reason = validate_logon_fields(self._limits, self._begin_string, parsed, now)
        if not reject_reason and not is_unsolicited_reset and msg_seq_num < self.next_in:
            reject_reason = SessionRejectReason.MSG_SEQ_NUM_TOO_LOW.format(self.next_in, msg_seq_num)
        if reject_reason:
            self._send(LOGOUT, _text_field(reject_reason.text), now)
            self._fail(reject_reason.text)
            return
        self._transition(SessionTrigger.LOGON_RECEIVED)
        self._set_heart_bt_int(int(parsed[b"108"]))
        if is_unsolicited_reset:  # the peer reset the sequence numbers and expects a confirming Logon
            self._reset_seq_nums()
            self._send(LOGON, b"98=0\x01108=%d\x01141=Y\x01" % self._heart_bt_int, now)
        events.append(
            LoggedOn(self.sequence_index, self._reset_requested or is_unsolicited_reset, self._heart_bt_int, 0)
        )
        self._consume_logon_seq_num(msg_seq_num, parsed)
        self._process_gap(now, events)

    def _has_bad_header(self, fields: Fields, now: Instant) -> bool:
        return (
            fields[b"49"] != self._their_comp_id
            or fields[b"56"] != self._our_comp_id
            or abs(parse_timestamp(fields[b"52"]) - now.wall) > self._sending_time_skew
        )

    def _on_reset_logon(self, parsed: Fields | FieldViolation, now: Instant, events: list[Event]) -> None:
        """Handle a mid-session Logon with 141=Y and 34=1, which resets both sequence numbers (FIX 4.4 vol. 2).

        Like the first Logon, it waits for `accept_logon`.
        """
        violation = parsed if isinstance(parsed, FieldViolation) else self._rules.validate_header(parsed)
        if violation is not None:
            self._logout_and_close(_format_violation(violation), now)
            return
        assert isinstance(parsed, dict)
        reject_reason = validate_logon_fields(self._limits, self._begin_string, parsed, now)
        if self._state is not State.ESTABLISHED:
            reject_reason = SessionRejectReason.LOGON_AFTER_LOGOUT.format()
        else:
            reject_reason = reject_reason or self._validate_logon_policy(parsed, self._first_logon)
        if reject_reason:
            self._logout_and_close(reject_reason, now)
            return
        self._transition(SessionTrigger.LOGON_RECEIVED)
        self._generation += 1
        self._resends.clear()
        self._logon = LogonReceived(
            self._begin_string, self._their_comp_id, self._our_comp_id, None, None, 1, True, parsed
        )
        self._state_deadline = now.monotonic + self._limits.logon_timeout_s * NANOSECONDS_PER_SECOND
        events.append(ResetReceived())

    def _validate_logon_seq_nums(self, logon: LogonReceived) -> Reason | None:
        """Return the reject text for an authenticated Logon's sequence numbers, or empty. Changes no state."""
        if logon.reset_seq_num and logon.msg_seq_num != 1:
            return SessionRejectReason.RESET_NEEDS_34_1.format()
        if not logon.reset_seq_num and logon.msg_seq_num < self.next_in:
            return SessionRejectReason.MSG_SEQ_NUM_TOO_LOW.format(self.next_in, logon.msg_seq_num)
        expected = parse_unsigned(logon.fields.get(b"789", b""), _MSG_SEQ_NUM_DIGITS)
        if not logon.reset_seq_num and expected > self.next_out:
            return SessionRejectReason.NEXT_EXPECTED_TOO_HIGH.format(self.next_out, expected)
        return None

    def _establish(self, msg_seq_num: int, fields: Fields, reset: bool, now: Instant, events: list[Event]) -> None:
        """Answer a valid Logon, then request any gap before it (FIX 4.4 vol. 2).

        If the peer still uses sequence numbers from before a reset, the reply has 141=Y and the peer's Logon consumes
        no sequence number.
        """
        acked_seq_num = 0
        is_unsolicited_reset = self._is_reset_unconfirmed and not reset and msg_seq_num > 1
        reset |= is_unsolicited_reset
        if reset:
            acked_seq_num = self._reset_seq_nums()
        else:
            self._on_ack(parse_unsigned(fields.get(b"369", b""), _MSG_SEQ_NUM_DIGITS))
            self._on_ack(parse_unsigned(fields.get(b"789", b""), _MSG_SEQ_NUM_DIGITS) - 1)
        self._set_heart_bt_int(int(fields[b"108"]))
        body = b"98=0\x01108=%d\x01" % self._heart_bt_int
        if reset:
            body += b"141=Y\x01"
        if b"789" in fields:
            body += b"789=%d\x01" % (self.next_in + (msg_seq_num == self.next_in))
        logon_seq_num = self.next_out
        self._send(LOGON, body, now)
        self._transition(SessionTrigger.LOGON_SENT)
        if self.has_unacked_messages:
            self._schedule_ack_request(now)
        events.append(LoggedOn(self.sequence_index, reset, self._heart_bt_int, acked_seq_num))
        if is_unsolicited_reset:
            return
        self._consume_logon_seq_num(msg_seq_num, fields)
        if b"789" in fields and not reset:
            self._queue_implicit_resend(parse_unsigned(fields[b"789"], _MSG_SEQ_NUM_DIGITS), logon_seq_num, events)
            self._gap.start_request(self.next_in, now.monotonic)  # our tag 789 acts as the ResendRequest
        self._process_gap(now, events)

    def _queue_implicit_resend(self, expected: int, logon_seq_num: int, events: list[Event]) -> None:
        """Queue a resend from the peer's NextExpectedMsgSeqNum(789) up to and including our Logon."""
        if 0 < expected < logon_seq_num:
            self._acks.on_resend_request(expected)
            self._resends.add(expected, logon_seq_num)
            events.append(ResendRequested(expected, logon_seq_num))

    @property
    def _is_reset_unconfirmed(self) -> bool:
        """Whether we reset the sequence numbers and the peer has not yet used the new ones."""
        return self._announce_reset and self.sequence_index > 1 and self.next_in == 1

    def _consume_logon_seq_num(self, msg_seq_num: int, fields: Fields) -> None:
        """Consume the Logon's MsgSeqNum if it is in sequence. Otherwise queue the Logon as already handled."""
        if msg_seq_num == self.next_in:
            self.next_in += 1
        else:
            self._gap.enqueue(msg_seq_num, QueuedMessage(fields, handled=True))

    def _reset_seq_nums(self) -> int:
        """Reset both sequence numbers to 1. Return the last MsgSeqNum that the peer acknowledged."""
        acked_seq_num = self._acks.acked_seq_num
        self.next_in = 1
        self.next_out = 1
        self._last_application = 0
        self.sequence_index += 1
        self._generation += 1
        self._acks.clear()
        self._resends.clear()
        self._gap = InboundGap(self._limits.gap_queue_messages, self._limits.gap_queue_bytes)
        self._sent.append(SeqNumsReset(self.sequence_index, acked_seq_num))
        return acked_seq_num

    # Helpers.

    def _attach(self, framing: Framing, now: Instant) -> None:
        self._transition(SessionTrigger.CONNECTION_MADE)
        self._framing = framing
        self._garbled_before = framing.garbled
        self._last_received = now.monotonic
        self._probe_deadline = 0
        self._acks.on_connected()

    def _transition(self, trigger: SessionTrigger) -> None:
        self._state = next_state(self._state, trigger)
        self._is_receiving = self._state in RECEIVING_STATES

    def _set_heart_bt_int(self, seconds: int) -> None:
        self._heart_bt_int = seconds
        self._heartbeat_interval = seconds * NANOSECONDS_PER_SECOND

    def _send(self, msg_type: bytes, body: bytes, now: Instant) -> None:
        """Send a session-level message. Only rejects are stored for a resend."""
        if msg_type in _RESENDABLE_TYPES:
            self._sent.append(StoredMessageSent(self.next_out, now.wall, msg_type, body))
        else:
            self._sent.append(AdministrativeSent(self.next_out, now.wall))
        if self._is_extended and msg_type in _ACKNOWLEDGING_TYPES:
            body = b"369=%d\x01%b" % (self.next_in - 1, body)
        if self._translation is not None:
            msg_type, body = self._translation.translate(msg_type, body)
        self._out.append(self._frames.frame(msg_type, self.next_out, now.wall, body))
        self.next_out += 1
        self._last_sent = now.monotonic

    def _write_gap_fill(self, gap_fill: GapFill | None, now: Instant) -> None:
        if gap_fill is not None:
            if gap_fill.begin <= self._gap.request_seq_num < gap_fill.new_seq_no:
                self._gap.request_seq_num = 0
            self._out.append(self._frames.gap_fill(gap_fill.begin, gap_fill.new_seq_no, now.wall))
            self._last_sent = now.monotonic

    def _send_with_text(self, msg_type: bytes, body: bytes, reason: Reason | None, now: Instant) -> None:
        """Send a reject or Logout with Text(58) appended to `body`, and count its code."""
        if reason:
            self.rejections[reason.code.name] += 1
        self._send(msg_type, body + _text_field(reason.text if reason else ""), now)

    def _reject_violation(self, msg_seq_num: int, violation: FieldViolation, now: Instant, events: list[Event]) -> None:
        """Send a Reject(3), and end the session if a CompID or the SendingTime is wrong."""
        assert violation.reject_reason is not None, "garbled messages are not answered"
        rejected = self.reject(
            msg_seq_num, violation.fields, violation.reject_reason, violation.tag, violation.detail, now
        )
        events.append(rejected)
        if violation.reject_reason in (SessionRejectReason.COMP_ID_PROBLEM, SessionRejectReason.SENDING_TIME_ACCURACY):
            if self._state is State.ESTABLISHED and not self._is_recovering:
                self._send(LOGOUT, b"", now)  # the Reject carries the reason
            self._fail(rejected.text)

    def _logout_and_close(self, reason: Reason, now: Instant) -> None:
        """Send a Logout with the reason, if the session is established, and close without waiting for the reply.

        No Logout is sent during a resend in either direction, because the peer could not process it in sequence.
        """
        if self._state is State.ESTABLISHED and not self._is_recovering:
            self._send_with_text(LOGOUT, b"", reason, now)
            self._fail(reason.text)
        else:
            self._close_silently(reason)

    def _close_silently(self, reason: Reason | None) -> None:
        """Close without a Logout, and count the code."""
        if reason:
            self.rejections[reason.code.name] += 1
        self._fail(reason.text if reason else "")

    @property
    def _is_recovering(self) -> bool:
        """Whether a resend is under way, in either direction."""
        return self._resends.active or self._gap.highest > 0

    def _fail(self, reason: str) -> None:
        self._transition(SessionTrigger.FAILED)
        self._expect_close(reason)

    def _expect_close(self, reason: str) -> None:
        self._resends.clear()
        self.close_expected = True
        self.close_reason = reason


def _format_violation(violation: FieldViolation) -> Reason:
    assert violation.reject_reason is not None
    return violation.reject_reason.format(detail=violation.detail)


def _text_field(text: str) -> bytes:
    """Encode Text(58). Return no bytes for an empty text, because FIX forbids empty fields."""
    return b"58=%b\x01" % text.replace("\x01", " ").encode("latin-1", "replace") if text else b""

"""A FIX session without I/O: bytes and now in, events and bytes out. Acceptor and initiator share it.

A driver does this, and in this order: `receive`, write `data_to_send()`, act on the events, close if `close_expected`;
and calls `on_time` when `next_deadline` has passed.

Acceptor, per connection:
    connection = UnidentifiedConnection(limits, now)
    logon = connection.receive(data, now)              # None: more bytes are needed, or close_expected
    session = sessions.get(logon.sender_comp_id)       # unknown, wrong target or port, connected: close silently
    session.connect(connection, logon, now)            # stop reading the socket
    ... check logon.username and logon.password in a thread ...
    events = session.accept_logon(now)                 # or session.reject_logon(text, now)
    events += session.receive(b"", now)                # what came behind the Logon; then read on
Initiator, per connection:
    session.start(now, heart_bt_int=30, username=..., password=..., reset=True)
Both: `disconnected()` when the socket is gone, whoever closed it.

A rejected logon changes nothing but our own next number, which its Logout takes.

What outbound numbers were used for is handed out by `take_used`: whoever drives the session remembers it, and serves
the peer's ResendRequests with it.
"""

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from gateway.fix.codec.fields import FieldFault, Fields, parse_timestamp, split_fields, whole_number, whole_seconds
from gateway.fix.codec.framing import Framing
from gateway.fix.codec.layouts import Layouts
from gateway.fix.codec.message_rules import (
    RULES,
    describe_invalid_option,
    describe_invalid_value,
    duplicate_fault,
    logon_fault,
)
from gateway.fix.codec.messages import SlowPathRequest
from gateway.fix.codec.order_tags import application_message
from gateway.fix.codec.outbound_frames import FrameParts
from gateway.fix.codec.routing import routed_back
from gateway.fix.codec.translation import translation_to
from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.tags import (
    BUSINESS_MESSAGE_REJECT,
    CANCEL_ON_DISCONNECT,
    HEARTBEAT,
    LOGON,
    LOGOUT,
    NEW_PASSWORD,
    REJECT,
    RESEND_REQUEST,
    SEQUENCE_RESET,
    TEST_REQUEST,
)
from gateway.fix.dictionary.wire_format import CANONICAL, WireFormat
from gateway.fix.instant import NANOSECONDS_PER_SECOND, Instant
from gateway.fix.limits import DEFAULT_LIMITS, Limits
from gateway.fix.reject_reasons import LOGOUT_REQUIRED, SessionRejectReason, code_of
from gateway.fix.session.ack_tracker import AckTracker
from gateway.fix.session.events import (
    Event,
    ExpectedNumberMoved,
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
from gateway.fix.session.sent_messages import AdministrativeSent, MessageMade, NumberingBegan, ReportsSent, UsedNumbers
from gateway.fix.session.transitions import TAKES_MESSAGES, SessionTrigger, State, after
from gateway.fix.session.unidentified_connection import UnidentifiedConnection

__all__ = ["Session", "UnidentifiedConnection"]

_MSG_SEQ_NUM_DIGITS = 18
_REF_MSG_TYPE_BYTES = 8
"""A longer MsgType(35) is not repeated in RefMsgType(372)."""
_SESSION_MSG_TYPES = frozenset({HEARTBEAT, TEST_REQUEST, RESEND_REQUEST, REJECT, SEQUENCE_RESET, LOGOUT, LOGON})

_SAY_WHAT_CAME = frozenset({HEARTBEAT, TEST_REQUEST, RESEND_REQUEST, LOGOUT})
"""In the extended dialect with LastMsgSeqNumProcessed(369). What is sent again must not say another one then."""
_SENT_AGAIN = frozenset({REJECT, BUSINESS_MESSAGE_REJECT})
"""Rejections are answers: whoever lost one would wait for it (FIX 4.4 vol. 2, Resend Request)."""

# What an event's constructor does, without the call around it.
_event = tuple.__new__


class Numbers(NamedTuple):
    """Where a session stands: which numbering, and the numbers that are expected and to be used next.

    `proven` is the last number that the peer has proven to have, `last_application` the last of an application message.
    """

    epoch: int = 0
    next_in: int = 1
    next_out: int = 1
    proven: int = 0
    last_application: int = 0


class SessionSettings(NamedTuple):
    """What is agreed with the peer of one session, beside the limits that hold for all.

    `ignored_tags` may stand in its messages though FIX has them not there. `may_set_numbers`: by SequenceReset in reset
    mode.
    """

    ignored_tags: frozenset[bytes] = frozenset()
    may_set_numbers: bool = True


class Session:
    """One FIX session: its numbers, and at most one connection at a time.

    `next_in` and `next_out` are the numbers expected and to be used next; `epoch` says which numbering they belong to
    and grows by one with each reset. Numbers outlive connections but not this object.
    """

    def __init__(
        self,
        our_comp_id: bytes,
        their_comp_id: bytes,
        application_types: frozenset[bytes],
        numbers: Numbers = Numbers(),  # noqa: B008
        limits: Limits = DEFAULT_LIMITS,
        wire_format: WireFormat = CANONICAL,
        terms: SessionSettings = SessionSettings(),  # noqa: B008
    ) -> None:
        self.epoch, self.next_in, self.next_out, proven, self._last_application = numbers
        self.asked_until = 0
        """The last number that the peer was asked to send again, on any connection of this object."""
        self.close_expected = False
        self.close_reason = ""
        self.rejections: Counter[str] = Counter()
        """How often the peer was told what, by code; rejected logons are left to the driver to count."""

        self._our_comp_id = our_comp_id
        self._their_comp_id = their_comp_id
        self.wire_format = wire_format
        """How the peer is sent its messages, which says in which version it speaks."""
        self._begin_string = begin_string = wire_format.begin_string.encode()
        self._rules = RULES[begin_string]
        self._ignored_tags = terms.ignored_tags
        self._may_set_numbers = terms.may_set_numbers
        self._is_extended = wire_format.dialect == Dialect.EXTENDED
        self._translation = translation_to(wire_format)
        application_types &= self._rules.taken_types
        self._application_types = application_types
        self._known_types = application_types | _SESSION_MSG_TYPES
        self._plain_tags = {msg_type: self._rules.plain_tags(msg_type) for msg_type in application_types}
        self._limits = limits
        self._sending_time_skew = limits.sending_time_skew_s * NANOSECONDS_PER_SECOND

        self._state = State.DISCONNECTED
        self._takes_messages = False
        self._framing: Framing | None = None
        self._garbled_before = 0
        self._logon: LogonReceived | None = None
        self._cancel_on_disconnect: bytes | None = None
        self._reset_asked = False
        self._generation = 0
        self._heart_bt_int = 0
        self._heartbeat_interval = 0
        self._last_sent = 0
        self._last_received = 0
        self._test_request_at = -1
        self._state_deadline = 0
        self._probed_until = 0
        """When a peer that was asked for a sign of life must have given one; 0: it was not asked."""

        self._layouts = Layouts(begin_string, {b"49": their_comp_id, b"56": our_comp_id})
        self._frames = FrameParts(begin_string, our_comp_id, their_comp_id, wire_format.decimals)
        self._out: list[bytes] = []
        self._used: list[UsedNumbers] = []
        self._resends = Resends()
        self._receipt = AckTracker(proven)
        self._gap = InboundGap(limits.parked_messages, limits.parked_bytes)

    # What a driver may ask.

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
        """Whether a resend is under way: the driver holds live application messages back until it is over."""
        return self._resends.active

    @property
    def heart_bt_int(self) -> int:
        """HeartBtInt(108) of the connection, in seconds; 0 before a logon."""
        return self._heart_bt_int

    @property
    def garbled(self) -> int:
        """Garbled messages of the present connection."""
        return self._framing.garbled if self._framing else 0

    def data_to_send(self) -> bytes:
        """The bytes to write now. They are handed out once; bytes of a lost connection are gone with it."""
        if not self._out:
            return b""
        data = b"".join(self._out)
        self._out.clear()
        return data

    @property
    def proven(self) -> int:
        """The last number that the peer has proven to have received; 0 for none."""
        return self._receipt.proven

    @property
    def lacks_receipt(self) -> bool:
        """Whether the peer may lack an application message of this numbering."""
        return self._last_application > self._receipt.proven

    def take_used(self) -> list[UsedNumbers]:
        """What the numbers since last asked were used for, in order and without a gap, but for resets."""
        used, self._used = self._used, []
        return used

    # The life of a connection.

    def connect(self, connection: UnidentifiedConnection, logon: LogonReceived, now: Instant) -> None:
        """Take over an accepted connection whose Logon names this session. Nothing is judged or answered yet.

        Raises IllegalTriggerError when the session has a connection already.
        """
        self._attach(connection.framing, now)
        self._logon = logon
        self._cancel_on_disconnect = logon.fields.get(CANCEL_ON_DISCONNECT)
        self._state_deadline = connection.next_deadline
        self._go(SessionTrigger.LOGON_RECEIVED)

    def fault_of(self, logon: LogonReceived, now: Instant) -> str:
        """Why this Logon is to be rejected; empty: it is not."""
        return logon_fault(self._limits, logon.begin_string, logon.fields, now) or self._logon_number_fault(logon)

    def accept_logon(self, now: Instant) -> list[Event]:
        """The peer is who it says. Judge the Logon and answer it; `receive` then reads what came behind it.

        An empty list: rejected as `reject_logon` does, or the connection was lost meanwhile.
        """
        logon = self._logon
        if self._state is not State.LOGON_RECEIVED or logon is None:
            return []
        reject_reason = self.fault_of(logon, now)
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

    def reject_logon(self, text: str, now: Instant) -> None:
        """Reject the Logon with a Logout that carries `text`. Only our own number moves: the Logout takes one.

        A peer with unacknowledged messages is disconnected without a Logout, which stock engines would count in place
        of a missed message. The exceptions are LOGOUT_REQUIRED and a peer that is resetting its sequence numbers.
        """
        if self._state is not State.LOGON_RECEIVED:
            return
        if self.lacks_receipt and not self.logon_requests_reset and code_of(text) not in LOGOUT_REQUIRED:
            self._fail(text)
            return
        self._send(LOGOUT, _text_field(text), now)
        self._go(SessionTrigger.LOGOUT_SENT)
        self._expect_close(text)

    def start(
        self,
        now: Instant,
        heart_bt_int: int,
        username: bytes | None = None,
        password: bytes | None = None,
        reset: bool = False,
    ) -> None:
        """Begin the initiator's side of a new connection with a Logon; `reset` starts both numberings at 1."""
        self._attach(Framing(self._begin_string, self._limits.message_bytes, self._limits.garbled_messages), now)
        self._state_deadline = now.monotonic + self._limits.logon_timeout_s * NANOSECONDS_PER_SECOND
        if reset:
            self._reset_numbers()
        self._reset_asked = reset
        self._set_heart_bt_int(heart_bt_int)
        body = b"98=0\x01108=%d\x01" % heart_bt_int
        if reset:
            body += b"141=Y\x01"
        if username is not None:
            body += b"553=%b\x01" % username
        if password is not None:
            body += b"554=%b\x01" % password
        self._send(LOGON, body, now)
        self._go(SessionTrigger.LOGON_SENT)

    def disconnected(self) -> None:
        """The connection is gone, whoever closed it. Numbers stay."""
        self._go(SessionTrigger.CONNECTION_LOST)
        self._generation += 1
        self._framing = None
        self._logon = None
        self._out.clear()
        self._resends.clear()
        self._gap = InboundGap(self._limits.parked_messages, self._limits.parked_bytes)
        self.close_expected = False
        self.close_reason = ""
        self._heart_bt_int = 0

    def logout(self, text: str, now: Instant, receipt: bool = False) -> None:
        """Say Logout and wait for the answer: `close_expected` when it has come or is overdue.

        With `receipt` it carries LastMsgSeqNumProcessed(369), which proves to the peer what we have.
        Without an established session there is nobody to say it to, and the connection is to be closed at once.
        """
        if self._state is State.ESTABLISHED and self._lacks_messages:
            self._leave(text)
        elif self._state is State.ESTABLISHED:
            says_so_anyway = self._is_extended
            self._tell(LOGOUT, b"369=%d\x01" % (self.next_in - 1) if receipt and not says_so_anyway else b"", text, now)
            self._state_deadline = now.monotonic + self._limits.logout_timeout_s * NANOSECONDS_PER_SECOND
            self._go(SessionTrigger.LOGOUT_SENT)
        elif self._state in (State.CONNECTED, State.LOGON_SENT, State.LOGON_RECEIVED):
            self._fail("logout before the logon was complete")

    # What goes out.

    def send_applications(
        self,
        stream: int,
        positions: Sequence[int],
        messages: Sequence[tuple[bytes, bytes]],
        now: Instant,
        repeated: bool = False,
        replayed: bool = False,
    ) -> None:
        """Number and write application messages, (MsgType, body) each.

        A body is everything behind the header; `stream` and its positions say where the records lie, for a resend.
        `repeated` says that the bodies carry PossResend(97)=Y, `replayed` that the peer has asked for these records.
        While the peer is away the numbers are used all the same: the peer finds the gap at its next logon and asks.
        """
        if not messages:
            return
        first = self.next_out
        self.next_out = first + len(messages)
        self._used.append(ReportsSent(first, now.wall, stream, positions, repeated, replayed))
        self._write_messages(first, messages, now)

    def send_stored(self, msg_type: bytes, body: bytes, now: Instant) -> None:
        """Number and write an application message that stands in no record: it is remembered as it is."""
        self._used.append(MessageMade(self.next_out, now.wall, msg_type, body))
        self.next_out += 1
        self._write_messages(self.next_out - 1, ((msg_type, body),), now)

    def send_transient(self, msg_type: bytes, body: bytes, now: Instant) -> None:
        """Number and write an application message that is out of date as soon as the next is sent: never sent again."""
        self._used.append(AdministrativeSent(self.next_out, now.wall))
        self.next_out += 1
        self._write_messages(self.next_out - 1, ((msg_type, body),), now)

    def _write_messages(self, first: int, messages: Sequence[tuple[bytes, bytes]], now: Instant) -> None:
        self._last_application = self.next_out - 1
        if self._state is State.ESTABLISHED:
            if self._translation is not None:
                messages = [self._translation.translated(*message) for message in messages]
            self._frames.add_frames(self._out, first, now.wall, messages)
            self._last_sent = now.monotonic
            if not self._receipt.ask_at:
                self._ask_for_receipt(now)

    def next_resend(self) -> ResendRange | None:
        """What the peer waits to be sent again; None: nothing."""
        asked = self._resends.asked
        return None if asked is None else ResendRange(self._generation, *asked)

    def send_again(
        self,
        generation: int,
        msg_seq_num: int,
        sending_time: int,
        msg_type: bytes,
        body: bytes,
        now: Instant,
        wire_format: WireFormat | None = None,
    ) -> bool:
        """Write one message of the range that `next_resend` gave once more, with the gap fill before it.

        `sending_time` and `wire_format` are those of its first sending, None for that of now. False: the connection that
        asked is gone, and so is the resend. Raises ValueError for a message out of order.
        """
        if generation != self._generation or not self._resends.active:
            return False
        self._write_gap_fill(self._resends.before(msg_seq_num), now)
        translation = self._translation if wire_format is None else translation_to(wire_format)
        if translation is not None:
            msg_type, body = translation.translated(msg_type, body)
        self._out.append(self._frames.frame_again(msg_type, msg_seq_num, now.wall, body, sending_time))
        self._last_sent = now.monotonic
        return True

    def end_resend(self, generation: int, now: Instant) -> None:
        """Nothing more of the range that `next_resend` gave is sent again: cover its rest."""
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
        """Reject(3) of the peer's message of these fields. `tag` is RefTagID(371), or empty; so may `detail` be."""
        msg_type = fields.get(b"35", b"")
        body = routed_back(fields) + b"45=%d\x01" % msg_seq_num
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
        text = reject_reason.text(detail=detail)
        self._tell(REJECT, body + b"373=%d\x01" % reject_reason.reason, text, now)
        return MessageRejected(msg_seq_num, msg_type, reject_reason.reason, tag or None, text, fields)

    def probe(self, now: Instant) -> None:
        """Somebody else wants the session: if the peer has been silent for a while, find out whether it is gone."""
        silence = now.monotonic - self._last_received
        if (
            self.established
            and not self._probed_until
            and silence >= self._limits.probe_after_s * NANOSECONDS_PER_SECOND
        ):
            self._probed_until = now.monotonic + self._limits.probe_answer_s * NANOSECONDS_PER_SECOND
            self._test(now)

    # Time.

    @property
    def next_deadline(self) -> int | None:
        """When `on_time` is due, in monotonic nanoseconds; None: not before something else happens."""
        if self._state is State.DISCONNECTED or self._state is State.CLOSING:
            return None
        if self._state is not State.ESTABLISHED:
            return self._state_deadline
        silent_until = self._last_received + self._heartbeat_interval * (12 if self._is_tested else 6) // 5
        deadline = min(
            silent_until if self._is_tested else self._last_sent + self._heartbeat_interval,
            silent_until,
            self._receipt.ask_at or silent_until,
            self._probed_until or silent_until,
        )
        return min(deadline, self._gap_deadline()) if self._gap.asked_until else deadline

    @property
    def _is_tested(self) -> bool:
        """Whether the peer has said nothing since it was asked for a sign of life."""
        return self._test_request_at > self._last_received

    def excuse_silence(self, now: Instant) -> None:
        """We ourselves do not read the peer at present: its silence is no sign that it is gone."""
        self._last_received = now.monotonic

    def on_time(self, now: Instant) -> list[Event]:
        """Do what is due: heartbeat, TestRequest, Logout of a dead peer, end of a handshake that took too long.

        Events are returned as by `receive`; time alone has caused none so far.
        """
        if self._state is State.ESTABLISHED:
            self._keep_alive(now)
        elif self.connected and not self.close_expected and now.monotonic >= self._state_deadline:
            overdue = "Logout" if self._state in (State.LOGOUT_SENT, State.LOGOUT_EXCHANGED) else "Logon"
            self._fail(f"{overdue} not completed in time")
        return []

    def _keep_alive(self, now: Instant) -> None:
        silence = now.monotonic - self._last_received
        if self._last_received > self._probed_until - self._limits.probe_answer_s * NANOSECONDS_PER_SECOND:
            self._probed_until = 0
        if self._resends.active and self._receipt.ask_at:
            self._ask_for_receipt(now)  # not before the resend is over: it is what the peer lacks
        # HeartBtInt and a fifth for the way, and the same again for the answer (FIX 4.4 vol. 2, Test Request).
        if silence >= self._heartbeat_interval * 12 // 5:
            self._leave(SessionRejectReason.PEER_SILENT.text(self._heart_bt_int))
        elif 0 < self._probed_until <= now.monotonic:
            self._leave(SessionRejectReason.PROBE_UNANSWERED.text(self._limits.probe_answer_s))
        elif self._gap.asked_until and now.monotonic >= self._gap_deadline():
            if self._gap.asked_in:
                self._end(SessionRejectReason.RESEND_UNANSWERED.text(self.next_in), now)
            else:
                self._ask_for_gap(now)
        elif (
            silence >= self._heartbeat_interval * 6 // 5 and not self._is_tested
        ) or 0 < self._receipt.ask_at <= now.monotonic:
            self._test(now)
        elif now.monotonic - self._last_sent >= self._heartbeat_interval and not self._is_tested:
            self._send(HEARTBEAT, b"", now)

    def _test(self, now: Instant) -> None:
        """Ask for a sign of life, which also proves what has arrived if there is anything to prove."""
        self._test_request_at = now.monotonic
        test_req_id = self._receipt.ask(self.next_out)
        self._send(TEST_REQUEST, b"112=%b\x01" % (test_req_id if self.lacks_receipt else b"TEST"), now)

    def _ask_for_receipt(self, now: Instant) -> None:
        """A heartbeat interval from now."""
        self._receipt.ask_at = now.monotonic + self._heartbeat_interval

    def _gap_deadline(self) -> int:
        if self._gap.may_be_mended:
            return self._gap.progress_at + self._limits.mend_ms * 1_000_000
        patience_s = self._limits.resend_answer_s if self._gap.asked_in else self._limits.resend_again_s
        return self._gap.progress_at + patience_s * NANOSECONDS_PER_SECOND

    # What comes in.

    def receive(self, data: bytes, now: Instant) -> list[Event]:
        """Take bytes of the connection. While a Logon waits to be accepted they are only kept, up to `held_bytes`."""
        events: list[Event] = []
        framing = self._framing
        if framing is None or self.close_expected:
            return events
        framing.receive(data)
        if self._state is State.LOGON_RECEIVED:
            # Until the answer is written nothing is read and nothing takes a number.
            if framing.unread_bytes > self._limits.held_bytes:
                self._fail(f"more than {self._limits.held_bytes} bytes behind a Logon")
            return events
        self._take_frames(framing, now, events)
        return events

    def _take_frames(self, framing: Framing, now: Instant, events: list[Event]) -> None:
        while not self.close_expected and self._state is not State.LOGON_RECEIVED:
            if self._takes_messages and not self._gap.highest and self._take_plain_frames(framing, now, events):
                continue
            body = framing.next_frame()
            if body is None:
                break
            # Any complete frame shows that the peer lives, in sequence or not (FIX 4.4 vol. 2, Heartbeat).
            self._last_received = now.monotonic
            if type(body) is not bytes:
                # FIX 4.4 vol. 2, standard header: another BeginString on an established session ends it.
                self._end(SessionRejectReason.INCORRECT_BEGIN_STRING.text(), now)
                return
            parsed = split_fields(body)
            if type(parsed) is dict and self._is_plain(parsed, now):
                msg_type = parsed[b"35"]
                events.append(application_message(self.next_in, msg_type, parsed, self.epoch, self._ignored_tags))
                self.next_in += 1
                if type(events[-1]) is not SlowPathRequest:
                    self._layouts.seen(parsed, self._rules.timestamp_tag(msg_type))
                if self._gap.highest:
                    self._follow_gap(now, events)
                else:
                    self._garbled_before = framing.garbled
            else:
                self._take_message(parsed, now, events)
        if framing.failure and not self.close_expected:
            self._end(framing.failure, now)

    def _take_plain_frames(self, framing: Framing, now: Instant, events: list[Event]) -> bool:
        """As many plain messages of known layouts as come next, with the outcome that `_is_plain` would have.

        True when the last one was not plain after all: anything may have changed.
        """
        timely = sound = b""
        expected = self.next_in
        for layout, match in framing.matched_frames(self._layouts.learned):
            self._last_received = now.monotonic
            values = match.groups()
            number, sending_time, timestamp = layout.pick(values)
            # Messages that arrive together mostly have the same times.
            if sending_time != timely or timestamp != sound:
                timely, sound = (sending_time if self._is_timely(sending_time, timestamp, now) else b""), timestamp
            msg_seq_num = self.next_in
            if not timely or int(number) != msg_seq_num:
                self._take_message(split_fields(match.string[match.start(1) - len(b"35=") : match.end()]), now, events)
                return True
            self.next_in = msg_seq_num + 1
            fields = dict(zip(layout.tags, values, strict=True))
            events.append(_event(layout.event, (msg_seq_num, layout.msg_type, fields, self.epoch)))
        if self.next_in > expected:
            self._garbled_before = framing.garbled
        return False

    def _is_plain(self, fields: Fields, now: Instant) -> bool:
        """Whether this is the usual case: an application message in sequence about which nothing is to be decided.

        Says no rather than yes: what it declines, `_take_message` decides, with the same outcome for a plain message.
        """
        fetch = self._plain_tags.get(fields[b"35"])
        if fetch is None or b"43" in fields or b"1128" in fields or not self._takes_messages:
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
            self._is_timely(found[3], found[4], now)
            and self._rules.body_fault(fields[b"35"], fields, self._ignored_tags) is None
        )

    def _is_timely(self, sending_time: bytes, timestamp: bytes, now: Instant) -> bool:
        """Whether SendingTime is near our clock and the timestamp of the body is one.

        A second nearer than the limit: what its fraction would decide is decided elsewhere.
        """
        age = whole_seconds(sending_time) * NANOSECONDS_PER_SECOND - now.wall
        return abs(age) <= self._sending_time_skew - NANOSECONDS_PER_SECOND and (
            timestamp == sending_time or whole_seconds(timestamp) >= 0
        )

    def _take_message(self, parsed: Fields | FieldFault, now: Instant, events: list[Event]) -> None:
        """Any message: who sent it, when, and whether its turn has come (FIX 4.4 vol. 2, session protocol)."""
        fields = parsed.fields if isinstance(parsed, FieldFault) else parsed
        if isinstance(parsed, FieldFault) and parsed.reject_reason is None:
            # A second BeginString, BodyLength or MsgType: garbled, ignored, no number used.
            if self._framing is not None:
                self._framing.count_garbled()
            return
        if self._state is State.LOGON_SENT:
            self._take_logon_answer(parsed, now, events)
            return
        if not self._takes_messages:
            return
        msg_seq_num = whole_number(fields.get(b"34", b""), _MSG_SEQ_NUM_DIGITS)
        if msg_seq_num < 0:
            self._end(SessionRejectReason.MSG_SEQ_NUM_MISSING.text(), now)
            return
        if self._end_for_identity(msg_seq_num, fields, now, events):
            return
        msg_type, expected = fields.get(b"35", b""), self.next_in
        if msg_type == SEQUENCE_RESET and fields.get(b"123", b"N") == b"N":
            self._take_reset_mode(msg_seq_num, parsed, now, events)
        elif msg_type == LOGON and msg_seq_num == 1 and fields.get(b"141") == b"Y" and fields.get(b"43") != b"Y":
            if self._is_unconfirmed:
                self.next_in = 2  # it answers ours, and an answer is not answered
            else:
                self._take_logon_again(parsed, now, events)
        elif msg_seq_num > self.next_in:
            self._take_early(msg_seq_num, msg_type, parsed, now, events)
        elif msg_seq_num < self.next_in:
            self._take_late(msg_seq_num, msg_type, fields, now, events)
        else:
            self.next_in += 1
            self._dispatch(msg_seq_num, parsed, now, events)
        self._follow_gap(now, events)
        if self.next_in > expected and not self._gap.highest:
            self._garbled_before = self.garbled  # whatever that was has come since

    def _end_for_identity(self, msg_seq_num: int, fields: Fields, now: Instant, events: list[Event]) -> bool:
        """Wrong CompIDs or a SendingTime far from our clock: Reject 373=9 or 10, then Logout (FIX 4.4 vol. 2)."""
        sending_time = parse_timestamp(fields.get(b"52", b""))
        if (
            fields.get(b"49", self._their_comp_id) != self._their_comp_id
            or fields.get(b"56", self._our_comp_id) != self._our_comp_id
        ):
            fault = FieldFault(SessionRejectReason.COMP_ID_PROBLEM, b"", "", fields)
        elif sending_time >= 0 and abs(sending_time - now.wall) > self._sending_time_skew:
            fault = FieldFault(SessionRejectReason.SENDING_TIME_ACCURACY, b"", "", fields)
        else:
            return False
        if msg_seq_num == self.next_in:
            self.next_in += 1
        self._reject_fault(msg_seq_num, fault, now, events)
        return True

    def _take_reset_mode(
        self, msg_seq_num: int, parsed: Fields | FieldFault, now: Instant, events: list[Event]
    ) -> None:
        """SequenceReset in reset mode: its own number is ignored, the expected one may only go up (FIX 4.4 vol. 2)."""
        fault = self._fault_of(SEQUENCE_RESET, parsed)
        fields = parsed.fields if isinstance(parsed, FieldFault) else parsed
        new_seq_no = whole_number(fields.get(b"36", b""), _MSG_SEQ_NUM_DIGITS)
        if fault is None and not self._may_set_numbers:
            fault = FieldFault(SessionRejectReason.RESET_NOT_ALLOWED, b"", "", fields)
        elif fault is None and new_seq_no < 0:
            fault = FieldFault(SessionRejectReason.INCORRECT_DATA_FORMAT, b"36", "", fields)
        elif fault is None and new_seq_no < self.next_in:
            detail = f"{new_seq_no} is below the expected {self.next_in}"
            fault = FieldFault(SessionRejectReason.VALUE_INCORRECT, b"", detail, fields)
        if fault is not None:
            self._reject_fault(msg_seq_num, fault, now, events)
        elif new_seq_no > self.next_in:
            events.append(ExpectedNumberMoved(self.next_in, new_seq_no))
            self.next_in = new_seq_no
            self._gap.jumped(new_seq_no)

    def _take_early(
        self, msg_seq_num: int, msg_type: bytes, parsed: Fields | FieldFault, now: Instant, events: list[Event]
    ) -> None:
        """Ahead of its turn: kept until the gap before it is closed (FIX 4.4 vol. 2, message recovery).

        Two types are answered at once, or two sides with gaps would wait for each other for ever: ResendRequest, and
        Logout, whose sender will not answer ours; the gap is found again at the next logon.
        """
        served = False
        if isinstance(parsed, dict) and self._fault_of(msg_type, parsed) is None:
            if msg_type == LOGOUT:
                self._take_logout(parsed, now, events)
                return
            if self._is_unconfirmed and msg_seq_num > 2 and not self._gap.highest:
                # It goes on with its old numbers: asked for what it lacks, it would enter old orders again.
                self._end(SessionRejectReason.SESSION_RESET.text(), now)
                return
            if msg_type == RESEND_REQUEST:
                self._take_resend_request(msg_seq_num, parsed, now, events)
                served = True
        self._gap.park(msg_seq_num, QueuedMessage(parsed, served))

    def _take_late(self, msg_seq_num: int, msg_type: bytes, fields: Fields, now: Instant, events: list[Event]) -> None:
        """Below the expected number: a duplicate that says so is ignored, anything else ends the session."""
        if fields.get(b"43") != b"Y":
            # Whoever leaves has an answer, whatever it has counted, and so has who asks for what it lacks.
            if msg_type == LOGOUT:
                self._take_logout(fields, now, events)
                return
            if msg_type == RESEND_REQUEST and self._fault_of(msg_type, fields) is None:
                self._take_resend_request(msg_seq_num, fields, now, events)
                return
            if msg_type == SEQUENCE_RESET and self._gap.is_covered_again(msg_seq_num):
                return  # asyncfix, for one, does not say with 43=Y that a gap fill is a duplicate
            if self._gap.came_the_same(msg_seq_num, fields):
                return  # sent again behind one that was garbled, as if it had been lost, too
            self._end(SessionRejectReason.MSG_SEQ_NUM_TOO_LOW.text(self.next_in, msg_seq_num), now)
            return
        fault = duplicate_fault(msg_type, fields)
        if fault is not None:
            self._reject_fault(msg_seq_num, fault, now, events)

    def _follow_gap(self, now: Instant, events: list[Event]) -> None:
        """The expected number may have reached parked messages; what is still missing is asked for, once."""
        gap = self._gap
        while gap.highest:
            message = gap.take(self.next_in)
            if message is None:
                break
            msg_seq_num = self.next_in
            self.next_in += 1
            if not message.served:
                self._dispatch(msg_seq_num, message.parsed, now, events)
        gap.passed(self.next_in, now.monotonic)
        if self._takes_messages and gap.ask_from(self.next_in, now.monotonic):
            gap.may_be_mended = self.garbled > self._garbled_before
            self._garbled_before = self.garbled
            if gap.may_be_mended:
                gap.asked_in = 0
            else:
                self._ask_for_gap(now)

    def _ask_for_gap(self, now: Instant) -> None:
        self.asked_until = self._gap.asked_until
        self._gap.may_be_mended = False
        self._gap.asked_in = self.next_out
        self._gap.progress_at = now.monotonic
        self._send(RESEND_REQUEST, b"7=%d\x0116=0\x01" % self.next_in, now)

    def _dispatch(self, msg_seq_num: int, parsed: Fields | FieldFault, now: Instant, events: list[Event]) -> None:
        """A message whose turn it is; its number has been used."""
        fields = parsed.fields if isinstance(parsed, FieldFault) else parsed
        msg_type = fields.get(b"35", b"")
        if msg_type and msg_type not in self._known_types:
            self._reject_msg_type(msg_seq_num, msg_type, fields, now, events)
            return
        fault = self._fault_of(msg_type, parsed)
        if fault is not None:
            self._reject_fault(msg_seq_num, fault, now, events)
            return
        # An order read in one step proves nothing by its 369: the next Heartbeat does.
        self._take_receipt(whole_number(fields.get(b"369", b""), _MSG_SEQ_NUM_DIGITS))
        if msg_type in self._application_types:
            events.append(application_message(msg_seq_num, msg_type, fields, self.epoch, self._ignored_tags))
        elif msg_type == HEARTBEAT:
            self._receipt.answered(fields.get(b"112", b""))
        elif msg_type == TEST_REQUEST:
            self._send(HEARTBEAT, b"112=%b\x01" % fields[b"112"], now)
        elif msg_type == RESEND_REQUEST:
            self._take_resend_request(msg_seq_num, fields, now, events)
        elif msg_type == SEQUENCE_RESET:
            self._take_gap_fill(msg_seq_num, fields, now, events)
        elif msg_type == LOGOUT:
            self._take_logout(fields, now, events)
        elif msg_type == REJECT:
            events.append(RejectReceived(msg_seq_num, fields))
        elif msg_type == LOGON:
            self._reject_fault(
                msg_seq_num, FieldFault(SessionRejectReason.LOGON_IN_SESSION, b"", "", fields), now, events
            )

    def _fault_of(self, msg_type: bytes, parsed: Fields | FieldFault) -> FieldFault | None:
        """What is wrong with a message, whatever its number; None: nothing."""
        if isinstance(parsed, FieldFault):
            return parsed
        return self._rules.fault(msg_type, parsed, self._ignored_tags) or duplicate_fault(msg_type, parsed)

    def _take_receipt(self, processed: int) -> None:
        """The peer says that it has everything up to this number; below 1 it says nothing."""
        if processed < self.next_out:
            self._receipt.processed(processed)

    def _reject_msg_type(
        self, msg_seq_num: int, msg_type: bytes, fields: Fields, now: Instant, events: list[Event]
    ) -> None:
        if msg_type == BUSINESS_MESSAGE_REJECT:
            # An answer is not answered.
            events.append(RejectReceived(msg_seq_num, fields))
        elif msg_type in self._rules.application_types:
            reject_reason = SessionRejectReason.UNSUPPORTED_MESSAGE_TYPE
            body = b"%b45=%d\x01372=%b\x01380=%d\x01" % (
                routed_back(fields),
                msg_seq_num,
                msg_type,
                reject_reason.reason,
            )
            self._tell(BUSINESS_MESSAGE_REJECT, body, reject_reason.text(), now)
        else:
            # FIX 4.4 vol. 2, Reject: a MsgType that the version does not have.
            fault = FieldFault(SessionRejectReason.INVALID_MSG_TYPE, b"", "", fields)
            self._reject_fault(msg_seq_num, fault, now, events)

    def _take_resend_request(self, msg_seq_num: int, fields: Fields, now: Instant, events: list[Event]) -> None:
        """Cover [BeginSeqNo .. EndSeqNo], 0 and anything beyond the last number meaning the last (FIX 4.4 vol. 2)."""
        begin = whole_number(fields[b"7"], _MSG_SEQ_NUM_DIGITS)
        end = whole_number(fields[b"16"], _MSG_SEQ_NUM_DIGITS)
        last = self.next_out - 1
        fault: FieldFault | None = None
        if begin < 0 or end < 0:
            tag = b"7" if begin < 0 else b"16"
            fault = FieldFault(SessionRejectReason.INCORRECT_DATA_FORMAT, tag, "", fields)
        elif not 1 <= begin <= last:
            detail = f"{begin} is not between 1 and the last number sent, {last}"
            fault = FieldFault(SessionRejectReason.VALUE_INCORRECT, b"7", detail, fields)
        elif 0 < end < begin:
            fault = FieldFault(SessionRejectReason.VALUE_INCORRECT, b"16", "below BeginSeqNo(7)", fields)
        if fault is not None:
            self._reject_fault(msg_seq_num, fault, now, events)
            return
        if self._resends.waiting >= self._limits.resend_requests:
            self._end(SessionRejectReason.TOO_MANY_RESEND_REQUESTS.text(self._limits.resend_requests), now)
            return
        self._receipt.lacks(begin)
        self._ask_for_receipt(now)
        end = min(end, last) if end else last
        self._resends.add(begin, end)
        events.append(ResendRequested(begin, end))

    def _take_gap_fill(self, msg_seq_num: int, fields: Fields, now: Instant, events: list[Event]) -> None:
        """SequenceReset-GapFill in its turn: its numbers are covered up to NewSeqNo (FIX 4.4 vol. 2)."""
        new_seq_no = whole_number(fields[b"36"], _MSG_SEQ_NUM_DIGITS)
        fault: FieldFault | None = None
        if fields.get(b"123") != b"Y":
            fault = FieldFault(SessionRejectReason.VALUE_INCORRECT, b"123", "neither Y nor N", fields)
        elif new_seq_no < 0:
            fault = FieldFault(SessionRejectReason.INCORRECT_DATA_FORMAT, b"36", "", fields)
        elif new_seq_no <= msg_seq_num:
            detail = f"{new_seq_no} is not above MsgSeqNum {msg_seq_num}"
            fault = FieldFault(SessionRejectReason.VALUE_INCORRECT, b"36", detail, fields)
        if fault is not None:
            self._reject_fault(msg_seq_num, fault, now, events)
            return
        self.next_in = new_seq_no
        self._gap.jumped(new_seq_no)

    def _take_logout(self, fields: Fields, now: Instant, events: list[Event]) -> None:
        """The peer says Logout, or answers ours. Whoever said it first closes (FIX 4.4 vol. 2, Logout)."""
        events.append(LoggedOut(fields.get(b"58", b"")))
        if self._state is State.LOGOUT_SENT:
            self._go(SessionTrigger.LOGOUT_RECEIVED)
            self._expect_close("Logouts exchanged")
            return
        self._send(LOGOUT, b"", now)
        self._state_deadline = now.monotonic + self._limits.logout_timeout_s * NANOSECONDS_PER_SECOND
        self._go(SessionTrigger.LOGOUT_ANSWERED)
        self._resends.clear()

    # Logons.

    def _take_logon_answer(self, parsed: Fields | FieldFault, now: Instant, events: list[Event]) -> None:
        """An initiator's first message must be a Logon, or a Logout that rejects ours (FIX 4.4 vol. 2, Logon)."""
        if isinstance(parsed, FieldFault):
            self._fail(f"first message is faulty: {_text_of(parsed)}")
            return
        msg_seq_num = whole_number(parsed.get(b"34", b""), _MSG_SEQ_NUM_DIGITS)
        if msg_seq_num < 1 or self._rules.header_fault(parsed) or self._is_foreign(parsed, now):
            self._fail("first message has a wrong header")
            return
        if parsed[b"35"] == LOGOUT:
            events.append(LoggedOut(parsed.get(b"58", b"")))
            self._go(SessionTrigger.LOGOUT_RECEIVED)
            self._expect_close("logon rejected")
            return
        if parsed[b"35"] != LOGON:
            self._fail("first message is not a Logon")
            return
        is_news = parsed.get(b"141") == b"Y" and not self._reset_asked
        reject_reason = logon_fault(self._limits, self._begin_string, parsed, now)
        if not reject_reason and not is_news and msg_seq_num < self.next_in:
            reject_reason = SessionRejectReason.MSG_SEQ_NUM_TOO_LOW.text(self.next_in, msg_seq_num)
        if reject_reason:
            self._send(LOGOUT, _text_field(reject_reason), now)
            self._fail(reject_reason)
            return
        self._go(SessionTrigger.LOGON_RECEIVED)
        self._set_heart_bt_int(int(parsed[b"108"]))
        if is_news:  # the peer has begun again, and waits to hear that we do, too
            self._reset_numbers()
            self._send(LOGON, b"98=0\x01108=%d\x01141=Y\x01" % self._heart_bt_int, now)
        events.append(LoggedOn(self.epoch, self._reset_asked or is_news, self._heart_bt_int, 0))
        self._pass_logon(msg_seq_num, parsed)
        self._follow_gap(now, events)

    def _is_foreign(self, fields: Fields, now: Instant) -> bool:
        return (
            fields[b"49"] != self._their_comp_id
            or fields[b"56"] != self._our_comp_id
            or abs(parse_timestamp(fields[b"52"]) - now.wall) > self._sending_time_skew
        )

    def _take_logon_again(self, parsed: Fields | FieldFault, now: Instant, events: list[Event]) -> None:
        """Logon with 141=Y and 34=1 on an established session: both numberings begin again (FIX 4.4 vol. 2).

        From here on it is treated like the first one, which waits for `accept_logon`.
        """
        fault = parsed if isinstance(parsed, FieldFault) else self._rules.header_fault(parsed)
        if fault is not None:
            self._end(_text_of(fault), now)
            return
        assert isinstance(parsed, dict)
        reject_reason = logon_fault(self._limits, self._begin_string, parsed, now)
        if self._state is not State.ESTABLISHED:
            reject_reason = SessionRejectReason.LOGON_AFTER_LOGOUT.text()
        elif NEW_PASSWORD in parsed:  # nobody looks at the old one here
            reject_reason = reject_reason or SessionRejectReason.PASSWORD_CHANGE_NOT_ALLOWED.text(
                detail="connect again to change it"
            )
        elif parsed.get(CANCEL_ON_DISCONNECT) not in (None, self._cancel_on_disconnect):
            allowed = "the value in the first Logon of the connection"
            reject_reason = reject_reason or describe_invalid_option(
                "CancelOnDisconnect", CANCEL_ON_DISCONNECT, parsed, allowed
            )
        if reject_reason:
            self._end(reject_reason, now)
            return
        self._go(SessionTrigger.LOGON_RECEIVED)
        self._generation += 1
        self._resends.clear()
        self._logon = LogonReceived(
            self._begin_string, self._their_comp_id, self._our_comp_id, None, None, 1, True, parsed
        )
        self._state_deadline = now.monotonic + self._limits.logon_timeout_s * NANOSECONDS_PER_SECOND
        events.append(ResetReceived())

    def _logon_number_fault(self, logon: LogonReceived) -> str:
        """What is wrong with the number of a Logon; empty: nothing. Judged after who sent it, and changing nothing."""
        if logon.reset_seq_num and logon.msg_seq_num != 1:
            return SessionRejectReason.RESET_NEEDS_34_1.text()
        if not logon.reset_seq_num and logon.msg_seq_num < self.next_in:
            return SessionRejectReason.MSG_SEQ_NUM_TOO_LOW.text(self.next_in, logon.msg_seq_num)
        expected = whole_number(logon.fields.get(b"789", b""), _MSG_SEQ_NUM_DIGITS)
        if not logon.reset_seq_num and expected > self.next_out:
            return SessionRejectReason.NEXT_EXPECTED_TOO_HIGH.text(self.next_out, expected)
        return ""

    def _establish(self, msg_seq_num: int, fields: Fields, reset: bool, now: Instant, events: list[Event]) -> None:
        """Answer an acceptable Logon. The answer comes before a ResendRequest for a gap before it (FIX 4.4 vol. 2).

        A peer that goes on with numbers from before a reset is told of it in the answer, and has said nothing yet.
        """
        proven = 0
        is_news = self._is_unconfirmed and not reset and msg_seq_num > 1
        reset |= is_news
        if reset:
            proven = self._reset_numbers()
        else:
            self._take_receipt(whole_number(fields.get(b"369", b""), _MSG_SEQ_NUM_DIGITS))
            self._take_receipt(whole_number(fields.get(b"789", b""), _MSG_SEQ_NUM_DIGITS) - 1)
        self._set_heart_bt_int(int(fields[b"108"]))
        body = b"98=0\x01108=%d\x01" % self._heart_bt_int
        if reset:
            body += b"141=Y\x01"
        if b"789" in fields:
            body += b"789=%d\x01" % (self.next_in + (msg_seq_num == self.next_in))
        logon_number = self.next_out
        self._send(LOGON, body, now)
        self._go(SessionTrigger.LOGON_SENT)
        if self.lacks_receipt:
            self._ask_for_receipt(now)
        events.append(LoggedOn(self.epoch, reset, self._heart_bt_int, proven))
        if is_news:
            return
        self._pass_logon(msg_seq_num, fields)
        if b"789" in fields and not reset:
            self._send_expected(whole_number(fields[b"789"], _MSG_SEQ_NUM_DIGITS), logon_number, events)
            self._gap.ask_from(self.next_in, now.monotonic)  # the peer knows what we expect, and sends it unasked
        self._follow_gap(now, events)

    def _send_expected(self, expected: int, logon_number: int, events: list[Event]) -> None:
        """What the peer lacks by its NextExpectedMsgSeqNum(789) it is sent unasked, our Logon covered too."""
        if 0 < expected < logon_number:
            self._receipt.lacks(expected)
            self._resends.add(expected, logon_number)
            events.append(ResendRequested(expected, logon_number))

    @property
    def _is_unconfirmed(self) -> bool:
        """Whether the numbers have begun again without the peer, which has said nothing under the new ones."""
        return self.epoch > 1 and self.next_in == 1

    def _pass_logon(self, msg_seq_num: int, fields: Fields) -> None:
        """The Logon's own number: used when it is the expected one, else it waits behind the gap, already answered."""
        if msg_seq_num == self.next_in:
            self.next_in += 1
        else:
            self._gap.park(msg_seq_num, QueuedMessage(fields, served=True))

    def _reset_numbers(self) -> int:
        """Begin again at 1. What the peer has not proven to have is owed: the last number that it has."""
        proven = self._receipt.proven
        self.next_in = 1
        self.next_out = 1
        self._last_application = 0
        self.epoch += 1
        self._generation += 1
        self._receipt.clear()
        self._resends.clear()
        self._gap = InboundGap(self._limits.parked_messages, self._limits.parked_bytes)
        self._used.append(NumberingBegan(self.epoch, proven))
        return proven

    # Leaves.

    def _attach(self, framing: Framing, now: Instant) -> None:
        self._go(SessionTrigger.CONNECTION_MADE)
        self._framing = framing
        self._garbled_before = framing.garbled
        self._last_received = now.monotonic
        self._probed_until = 0
        self._receipt.connected()

    def _go(self, occurrence: SessionTrigger) -> None:
        self._state = after(self._state, occurrence)
        self._takes_messages = self._state in TAKES_MESSAGES

    def _set_heart_bt_int(self, seconds: int) -> None:
        self._heart_bt_int = seconds
        self._heartbeat_interval = seconds * NANOSECONDS_PER_SECOND

    def _send(self, msg_type: bytes, body: bytes, now: Instant) -> None:
        """Number and write a message of the session's own. Of those only rejections are ever sent again."""
        if msg_type in _SENT_AGAIN:
            self._used.append(MessageMade(self.next_out, now.wall, msg_type, body))
        else:
            self._used.append(AdministrativeSent(self.next_out, now.wall))
        if self._is_extended and msg_type in _SAY_WHAT_CAME:
            body = b"369=%d\x01%b" % (self.next_in - 1, body)
        if self._translation is not None:
            msg_type, body = self._translation.translated(msg_type, body)
        self._out.append(self._frames.frame(msg_type, self.next_out, now.wall, body))
        self.next_out += 1
        self._last_sent = now.monotonic

    def _write_gap_fill(self, fill: GapFill | None, now: Instant) -> None:
        if fill is not None:
            if fill.begin <= self._gap.asked_in < fill.following:
                self._gap.asked_in = 0
            self._out.append(self._frames.gap_fill(fill.begin, fill.following, now.wall))
            self._last_sent = now.monotonic

    def _tell(self, msg_type: bytes, body: bytes, text: str, now: Instant) -> None:
        """Send a message that rejects something or ends the session, with the rejection's text behind `body`."""
        if text:
            self.rejections[code_of(text)] += 1
        self._send(msg_type, body + _text_field(text), now)

    def _reject_fault(self, msg_seq_num: int, fault: FieldFault, now: Instant, events: list[Event]) -> None:
        """Reject(3) of a faulty message, and Logout where the fault is one of the peer and not of the message."""
        assert fault.reject_reason is not None, "garbled messages are not answered"
        rejected = self.reject(msg_seq_num, fault.fields, fault.reject_reason, fault.tag, fault.detail, now)
        events.append(rejected)
        if fault.reject_reason in (SessionRejectReason.COMP_ID_PROBLEM, SessionRejectReason.SENDING_TIME_ACCURACY):
            if self._state is State.ESTABLISHED and not self._lacks_messages:
                self._send(LOGOUT, b"", now)  # the Reject has said why
            self._fail(rejected.text)

    def _end(self, text: str, now: Instant) -> None:
        """Tell the peer why, once, and close without waiting for its answer. Before a logon there is nobody to tell.

        While one end lacks messages nothing is said: a Logout would take a number that the peer cannot place.
        """
        if self._state is State.ESTABLISHED and not self._lacks_messages:
            self._tell(LOGOUT, b"", text, now)
            self._fail(text)
        else:
            self._leave(text)

    def _leave(self, text: str) -> None:
        """Close without a word."""
        self.rejections[code_of(text)] += 1
        self._fail(text)

    @property
    def _lacks_messages(self) -> bool:
        """Whether a resend is under way, in either direction."""
        return self._resends.active or self._gap.highest > 0

    def _fail(self, reason: str) -> None:
        self._go(SessionTrigger.FAILED)
        self._expect_close(reason)

    def _expect_close(self, reason: str) -> None:
        self._resends.clear()
        self.close_expected = True
        self.close_reason = reason


def _text_of(fault: FieldFault) -> str:
    assert fault.reject_reason is not None
    return fault.reject_reason.text(detail=fault.detail)


def _text_field(text: str) -> bytes:
    """Text(58), or nothing: an empty field is never sent."""
    return b"58=%b\x01" % text.replace("\x01", " ").encode("latin-1", "replace") if text else b""

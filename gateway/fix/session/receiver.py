"""Puts inbound messages in sequence and recovers gaps (FIX 4.4 vol. 2, session protocol and message recovery)."""

import re

from exchange.runtime.times import MILLISECOND_NS, SECOND_NS, DeadlineNs, Instant
from gateway.fix.codec.fields import Fields, FieldViolation, encode_fields, parse_seq_num, parse_timestamp
from gateway.fix.codec.framing import Framing
from gateway.fix.codec.layouts import Layouts
from gateway.fix.codec.messages import ApplicationMessage, SlowPathRequest
from gateway.fix.codec.parser import split_fields
from gateway.fix.dictionary.tags import (
    ADMIN_MSG_TYPES,
    BUSINESS_MESSAGE_REJECT,
    HEARTBEAT,
    LOGON,
    LOGOUT,
    REJECT,
    RESEND_REQUEST,
    SEQUENCE_RESET,
    TEST_REQUEST,
    Tag,
)
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.events import (
    ExpectedSeqNumAdvanced,
    GarbledResend,
    RejectReceived,
    SeqNumsSkipped,
    SeqNumTooLow,
)
from gateway.fix.session.handshake import Handshake
from gateway.fix.session.inbound_gap import InboundMessage
from gateway.fix.session.peer_clock import PeerClock
from gateway.fix.session.settings import SessionSettings
from gateway.fix.session.state import ProtocolState, SessionPhase
from gateway.fix.session.validator import (
    MessageValidator,
    validate_gap_fill,
    validate_poss_dup,
    validate_resend_request,
)
from gateway.fix.session.writer import MessageWriter

_FATAL_REJECTS = (SessionRejectReason.COMP_ID_PROBLEM, SessionRejectReason.SENDING_TIME_ACCURACY)
GARBLED_WAIT_MS = 200
"""Time to wait for the peer to resend a garbled message unprompted, before a ResendRequest is sent."""
RESEND_RETRY_S = 1
"""The seconds without progress after which we send a ResendRequest, if the peer may not have seen one.

There are two such cases:
- Both sides have gaps, and our gap fill has skipped our own ResendRequest. Some engines then drop the request.
- We sent NextExpectedMsgSeqNum(789) instead of a ResendRequest, and the peer has not resent anything.
"""
RESEND_TIMEOUT_S = 30
"""The seconds without progress on our ResendRequest after which the connection is closed."""


class MessageReceiver:
    """The inbound side of a session. It appends its events to the shared state."""

    def __init__(
        self,
        settings: SessionSettings,
        state: ProtocolState,
        writer: MessageWriter,
        validator: MessageValidator,
        handshake: Handshake,
        clock: PeerClock,
    ) -> None:
        self.framing: Framing | None = None
        self.requested_until = 0
        self._settings = settings
        self._limits = settings.limits
        self._state = state
        self._writer = writer
        self._validator = validator
        self._handshake = handshake
        self._clock = clock
        fixed = {Tag.TARGET_COMP_ID: settings.sender_comp_id}
        self._layouts = Layouts(settings.dictionary, fixed, settings.policy.value_dependent_tags)
        self._garbled_before = 0
        """The value of `garbled` when the input was last in sequence, or when the last gap was found.

        If `garbled` is higher at a new gap, a garbled message has probably caused that gap.
        """

    @property
    def garbled(self) -> int:
        """The number of garbled messages on the current connection."""
        return self.framing.garbled if self.framing else 0

    def on_connected(self, framing: Framing) -> None:
        """Read from a new connection's frame parser."""
        self.framing = framing
        framing.garbled_frames = [] if self._settings.report_gaps else None
        self._garbled_before = framing.garbled

    def accept_types(self, msg_types: frozenset[bytes]) -> None:
        """Change the application MsgTypes that are accepted."""
        if msg_types != self._validator.application_types:
            self._validator.application_types = msg_types
            self._layouts.forget()  # a message that matches a layout is not validated

    def receive(self, data: bytes, now: Instant) -> None:
        """Process all complete frames.

        While the peer's Logon awaits our answer, input is only buffered, because our Logon must be our first reply.
        """
        state, framing = self._state, self.framing
        if framing is None or state.is_closing:
            return
        framing.receive(data)
        if not state.is_receiving and state.phase is SessionPhase.LOGON_RECEIVED:
            if framing.unread_bytes > self._limits.logon_buffer_bytes:
                state.close(f"more than {self._limits.logon_buffer_bytes} bytes received before the Logon reply")
            return
        while state.is_receiving or state.phase not in (SessionPhase.CLOSING, SessionPhase.LOGON_RECEIVED):
            if state.is_receiving and not state.gap.highest and self._process_layouts(framing, now):
                continue
            body = framing.next_frame()
            while framing.garbled_frames:
                self._on_garbled(framing.garbled_frames.pop(0), now)
            if body is None:
                break
            # Any complete frame, in sequence or not, shows that the peer is alive (FIX 4.4 vol. 2, Heartbeat).
            state.last_received = now.monotonic
            if isinstance(body, bytes):
                self._on_frame(framing, body, now)
            else:
                state.report(InboundMessage({}, frame=framing.last_frame))
                self._handshake.logout_and_close(SessionRejectReason.INCORRECT_BEGIN_STRING.format(), now)
        if framing.failure and state.phase is not SessionPhase.CLOSING:
            self._handshake.logout_and_close(framing.failure, now)

    def _process_layouts(self, framing: Framing, now: Instant) -> bool:
        """Process consecutive messages that match a learned layout. This is a faster equivalent of `_on_frame`.

        A message with a wrong timestamp, MsgSeqNum or SenderCompID is passed to `_on_message`. This method then stops
        and returns True. The session's state may have changed, so the caller must check it again. In all other cases,
        the result is False.
        """
        state = self._state
        events, expected, peer = state.events, state.next_in, self._settings.target_comp_id
        valid_time = checked_timestamp = b""
        for layout, match in framing.matched_frames(self._layouts.learned):
            state.last_received = now.monotonic
            values = match.groups()
            sender, number, sending_time, timestamp = layout.pick(values)
            # Messages that arrive together usually have the same timestamps, so check those only when they change.
            if sending_time != valid_time or timestamp != checked_timestamp:
                valid_time = sending_time if self._validator.has_valid_times(sending_time, timestamp, now) else b""
                checked_timestamp = timestamp
            msg_seq_num = state.next_in
            fields = dict(zip(layout.tags, values))  # noqa: B905 (equal lengths; passing `strict` is slow)
            if not valid_time or int(number) != msg_seq_num or sender != peer:
                self._on_message(InboundMessage(fields), now)
                return True
            state.next_in = msg_seq_num + 1
            events.append(layout.event(msg_seq_num, layout.msg_type, fields, state.sequence_index))
        if state.next_in > expected:
            self._garbled_before = framing.garbled
        return False

    def _on_frame(self, framing: Framing, body: bytes, now: Instant) -> None:
        """Parse a frame field by field, and learn its layout if it is an ordinary application message."""
        state = self._state
        parsed = split_fields(body, self._settings.dictionary)
        frame = framing.last_frame if self._settings.report_messages else b""
        if isinstance(parsed, FieldViolation):
            message = InboundMessage(parsed.fields, parsed, frame)
            if parsed.reject_reason is None:  # garbled input consumes no MsgSeqNum
                state.report(message)
                framing.count_garbled(f"tag {parsed.tag.decode()} appears more than once")
            else:
                self._on_message(message, now)
        elif frame or not state.is_receiving or not self._validator.is_fast_path(parsed, state.next_in, now):
            self._on_message(InboundMessage(parsed, None, frame), now)
        else:
            if type(self._deliver(state.next_in, parsed)) is not SlowPathRequest:
                self._layouts.observe(parsed)
            state.next_in += 1
            if state.gap.highest:
                self.process_gap(now)
            else:
                self._garbled_before = framing.garbled

    def _on_garbled(self, frame: bytes, now: Instant) -> None:
        """Skip the expected message if even its resend is garbled.

        Every further resend would probably be garbled too, so requesting it again would block the session forever.
        """
        state = self._state
        if state.is_receiving and b"\x0143=Y\x01" in frame and re.search(b"\x0134=0*%d\x01" % state.next_in, frame):
            state.report_gap(GarbledResend(state.next_in, frame))
            state.next_in += 1
            self.process_gap(now)

    def _on_message(self, message: InboundMessage, now: Instant) -> None:
        """Check a message's CompIDs and SendingTime, and then act on its MsgSeqNum."""
        state, expected = self._state, self._state.next_in
        msg_seq_num = parse_seq_num(message.fields, Tag.MSG_SEQ_NUM)
        if state.phase is SessionPhase.LOGON_SENT:
            self._handshake.on_logon_reply(message, now)
            self.process_gap(now)
        elif state.phase is SessionPhase.LOGOUT_EXCHANGED:
            self._on_message_after_logout(msg_seq_num, message, now)
        elif not state.is_receiving:
            state.report(message)
        elif msg_seq_num < 0:
            state.report(message)
            self._handshake.logout_and_close(SessionRejectReason.MSG_SEQ_NUM_MISSING.format(), now)
        elif violation := self._validator.validate_origin(message.fields, now):
            if msg_seq_num == expected:
                state.consume(message)
            else:
                state.report(message)
            state.outbound_gap.has_unserved_request = message.fields.get(Tag.MSG_TYPE) == RESEND_REQUEST
            self._reject(msg_seq_num, violation, now)
        else:
            self._sequence(msg_seq_num, message, now)
            self.process_gap(now)
            if state.next_in > expected and not state.gap.highest:
                # The input is in sequence again, so earlier garbled messages have left no gap.
                self._garbled_before = self.garbled

    def _on_message_after_logout(self, msg_seq_num: int, message: InboundMessage, now: Instant) -> None:
        """Handle a message that arrives after the exchange of Logouts.

        Only a Heartbeat is processed, because it may answer the TestRequest that we sent before our Logout. Any other
        message leaves a gap, and is requested again after the next Logon.
        """
        state, fields = self._state, message.fields
        is_valid = not self._validator.validate_origin(fields, now) and not self._validator.validate(message)
        is_heartbeat = is_valid and fields[Tag.MSG_TYPE] == HEARTBEAT
        if is_heartbeat and msg_seq_num == state.next_in:
            state.consume(message)
        else:
            state.report(message)
        if is_heartbeat:
            self._read_acknowledgement(HEARTBEAT, fields, now)
        elif fields.get(Tag.MSG_TYPE) == RESEND_REQUEST:
            state.acks.discard_requests()
            state.outbound_gap.has_unserved_request = True

    def _sequence(self, msg_seq_num: int, message: InboundMessage, now: Instant) -> None:
        """Process, queue or reject a message, depending on how its MsgSeqNum compares with the expected one.

        Two messages skip this comparison: a SequenceReset-Reset, and a Logon that resets the sequence numbers. Such a
        Logon has ResetSeqNumFlag(141)=Y and MsgSeqNum 1, and is not marked PossDupFlag(43)=Y.
        """
        state, fields = self._state, message.fields
        msg_type = fields.get(Tag.MSG_TYPE, b"")
        is_reset_logon = msg_type == LOGON and msg_seq_num == 1 and fields.get(Tag.RESET_SEQ_NUM_FLAG) == b"Y"
        if msg_type == SEQUENCE_RESET and fields.get(Tag.GAP_FILL_FLAG, b"N") == b"N":
            self._on_sequence_reset(msg_seq_num, message, now)
        elif is_reset_logon and fields.get(Tag.POSS_DUP_FLAG) != b"Y":
            self._handshake.on_reset_logon(message, now)
        elif msg_seq_num > state.next_in:
            self._on_seq_num_too_high(msg_seq_num, msg_type, message, now)
        elif msg_seq_num < state.next_in:
            state.report(message)
            self._on_seq_num_too_low(msg_seq_num, msg_type, fields, now)
        else:
            state.consume(message)
            self._dispatch(msg_seq_num, message, now)

    def _on_sequence_reset(self, msg_seq_num: int, message: InboundMessage, now: Instant) -> None:
        state, validator = self._state, self._validator
        state.report(message)
        new_seq_no = parse_seq_num(message.fields, Tag.NEW_SEQ_NO)
        if violation := validator.validate(message) or validator.validate_sequence_reset(message.fields, state.next_in):
            self._reject(msg_seq_num, violation, now)
        elif new_seq_no > state.next_in:
            state.events.append(ExpectedSeqNumAdvanced(state.next_in, new_seq_no))
            self._skip(state.next_in, new_seq_no, is_gap_fill=False)

    def _on_seq_num_too_high(self, msg_seq_num: int, msg_type: bytes, message: InboundMessage, now: Instant) -> None:
        """Queue a message until the gap before it closes.

        Two types are processed immediately:
        - A ResendRequest. Otherwise two sides that both have gaps would wait for each other forever.
        - A Logout. Its sender will not answer a ResendRequest, and the gap is detected again at the next Logon.
        """
        state = self._state
        if self._validator.validate(message) is None:
            if msg_type == LOGOUT:
                state.report(message)
                self._handshake.on_logout(message.fields, now)
                return
            if state.is_reset_unconfirmed and msg_seq_num > 2 and not state.gap.highest:
                # The peer has ignored our sequence reset and continues with its old numbers. A ResendRequest would make
                # it repeat messages that we have already processed, so log it out.
                state.report(message)
                self._handshake.logout_and_close(SessionRejectReason.SESSION_RESET.format(), now)
                return
            if msg_seq_num == 2:  # The peer has applied any reset of ours, and has counted its own Logon as message 1.
                state.old_logons_from = 0
            if msg_type == RESEND_REQUEST:
                self._on_resend_request(msg_seq_num, message.fields, now)
                message = message._replace(handled=True)
        state.enqueue(msg_seq_num, message)

    def _on_seq_num_too_low(self, msg_seq_num: int, msg_type: bytes, fields: Fields, now: Instant) -> None:
        """Handle a message whose MsgSeqNum is too low, normally by ending the session.

        There are exceptions. A duplicate is ignored, or rejected if its OrigSendingTime(122) is missing or invalid.
        A Logout or a valid ResendRequest is processed.
        """
        state = self._state
        if fields.get(Tag.POSS_DUP_FLAG) == b"Y":
            if violation := validate_poss_dup(msg_type, fields):
                self._reject(msg_seq_num, violation, now)
        elif msg_type == LOGOUT:
            self._handshake.on_logout(fields, now)
        elif msg_type == RESEND_REQUEST and self._validator.validate(InboundMessage(fields)) is None:
            self._on_resend_request(msg_seq_num, fields, now)
        elif msg_type == SEQUENCE_RESET and state.gap.was_requested(msg_seq_num):
            pass  # Ignore a duplicate gap fill that lacks 43=Y. Some engines, such as asyncfix, omit the flag.
        # End the session, unless this is a copy of a processed message. After a garbled message, some peers resend all
        # later messages without 43=Y.
        elif not state.gap.is_duplicate(msg_seq_num, fields):
            state.report_gap(SeqNumTooLow(state.next_in, msg_seq_num))
            reason = SessionRejectReason.MSG_SEQ_NUM_TOO_LOW.format(state.next_in, msg_seq_num)
            self._handshake.logout_and_close(reason, now)

    # Gap recovery.

    def process_gap(self, now: Instant) -> None:
        """Process the queued messages that are now in sequence. If a gap remains, make sure that it is requested."""
        state, gap = self._state, self._state.gap
        while gap.highest and (message := gap.pop(state.next_in)):
            state.consume(message)
            if not message.handled:
                self._dispatch(state.next_in - 1, message, now)
        gap.advance(state.next_in, now.monotonic)
        if state.is_receiving and gap.start_request(state.next_in, now.monotonic):
            gap.is_request_deferred = self.garbled > self._garbled_before
            self._garbled_before = self.garbled
            if gap.is_request_deferred:
                gap.request_seq_num = 0
            else:
                self._send_resend_request(now)

    def gap_deadline(self) -> DeadlineNs:
        """Return the deadline at which `on_gap_timeout` must be called for the outstanding ResendRequest."""
        gap = self._state.gap
        if gap.is_request_deferred:
            return gap.progress_at + GARBLED_WAIT_MS * MILLISECOND_NS
        timeout_s = RESEND_TIMEOUT_S if gap.request_seq_num else RESEND_RETRY_S
        return gap.progress_at + timeout_s * SECOND_NS

    def on_gap_timeout(self, now: Instant) -> None:
        """Log the peer out for ignoring our ResendRequest, or send a new request if the peer may not have seen one."""
        if self._state.gap.request_seq_num:
            self._handshake.logout_and_close(SessionRejectReason.RESEND_UNANSWERED.format(self._state.next_in), now)
        else:
            self._send_resend_request(now)

    def _send_resend_request(self, now: Instant) -> None:
        state, gap = self._state, self._state.gap
        self.requested_until = gap.requested_until
        gap.is_request_deferred = False
        state.resends.on_resend_request_sent(state.next_out)
        gap.request_seq_num = state.next_out
        gap.recent_requests.append(state.next_out)
        gap.progress_at = now.monotonic
        end = gap.requested_until if self._settings.resend_request_messages else 0
        self._writer.send(RESEND_REQUEST, encode_fields((Tag.BEGIN_SEQ_NO, state.next_in), (Tag.END_SEQ_NO, end)), now)

    def _skip(self, first: int, new_seq_no: int, is_gap_fill: bool) -> None:
        self._state.next_in = new_seq_no
        skipped = self._state.gap.discard_before(new_seq_no)
        queued = {parse_seq_num(it.fields, Tag.MSG_SEQ_NUM): it.fields.get(Tag.MSG_TYPE, b"") for it in skipped}
        self._state.report_gap(SeqNumsSkipped(first, new_seq_no - 1, is_gap_fill, queued))
        for message in skipped:
            self._state.report(message)

    # Messages in sequence.

    def _dispatch(self, msg_seq_num: int, message: InboundMessage, now: Instant) -> None:
        """Process a message whose MsgSeqNum has been consumed."""
        state, fields = self._state, message.fields
        msg_type = fields.get(Tag.MSG_TYPE, b"")
        if msg_type and msg_type not in ADMIN_MSG_TYPES and not self._validator.accepts(msg_type):
            self._reject_msg_type(msg_seq_num, msg_type, fields, now)
            return
        if violation := self._validator.validate(message):
            self._reject(msg_seq_num, violation, now)
            return
        self._read_acknowledgement(msg_type, fields, now)
        if msg_type not in ADMIN_MSG_TYPES:
            self._deliver(msg_seq_num, fields)
        elif msg_type == HEARTBEAT:
            test_req_id = fields.get(Tag.TEST_REQ_ID, b"")
            self._clock.on_heartbeat(test_req_id, parse_timestamp(fields[Tag.SENDING_TIME]))
            # Measure Heartbeats too, so that a step of the peer's clock is noticed before it makes an order look late.
            self.measure_delay(fields[Tag.SENDING_TIME], now)
        elif msg_type == TEST_REQUEST:
            self._writer.send(HEARTBEAT, encode_fields((Tag.TEST_REQ_ID, fields[Tag.TEST_REQ_ID])), now)
        elif msg_type == RESEND_REQUEST:
            self._on_resend_request(msg_seq_num, fields, now)
        elif msg_type == SEQUENCE_RESET:
            if violation := validate_gap_fill(fields, msg_seq_num):
                self._reject(msg_seq_num, violation, now)
            else:
                self._skip(msg_seq_num, parse_seq_num(fields, Tag.NEW_SEQ_NO), is_gap_fill=True)
        elif msg_type == LOGOUT:
            self._handshake.on_logout(fields, now)
        elif msg_type == REJECT:
            state.events.append(RejectReceived(msg_seq_num, fields))
        elif msg_type == LOGON:
            self._reject(msg_seq_num, FieldViolation(SessionRejectReason.LOGON_IN_SESSION, b"", "", fields), now)

    def _read_acknowledgement(self, msg_type: bytes, fields: Fields, now: Instant) -> None:
        """Record any acknowledgement in a valid message: the answer to a TestRequest, or LastMsgSeqNumProcessed(369).

        Nothing is recorded while we are resending, or from a message with PossDupFlag(43)=Y.

        Tag 369 is trusted only in a Heartbeat or Logout that is not a reply. In a reply, such as a gap fill, engines
        set it to the MsgSeqNum of the message that they are answering, even if they lack earlier messages.
        """
        state = self._state
        if fields.get(Tag.POSS_DUP_FLAG) == b"Y" or state.resends.active:
            return
        if msg_type == HEARTBEAT and Tag.TEST_REQ_ID in fields:
            state.acks.on_answer(fields[Tag.TEST_REQ_ID], state.last_application)
            state.schedule_early_request(now)
        elif msg_type in (HEARTBEAT, LOGOUT) and state.is_established:
            state.acknowledge(parse_seq_num(fields, Tag.LAST_MSG_SEQ_NUM_PROCESSED))

    def measure_delay(self, sending_time: bytes, now: Instant) -> int:
        """Return the delay of a message in nanoseconds, given its valid SendingTime(52). See PeerClock."""
        delay_ns = self._clock.measure_delay(parse_timestamp(sending_time), now)
        if delay_ns and self._state.is_established:
            self._clock.ask_if_late(delay_ns, now)
        return delay_ns

    def _deliver(self, msg_seq_num: int, fields: Fields) -> ApplicationMessage:
        message = self._settings.policy.create_message(
            msg_seq_num, fields[Tag.MSG_TYPE], fields, self._state.sequence_index, self._settings.ignored_tags
        )
        self._state.events.append(message)
        return message

    def _on_resend_request(self, msg_seq_num: int, fields: Fields, now: Instant) -> None:
        """Queue the range that the peer has requested.

        An EndSeqNo(16) of 0, or one that is too high, stands for the last message sent (FIX 4.4 vol. 2).
        """
        state, limit = self._state, self._limits.resend_requests
        last = state.next_out - 1
        if violation := validate_resend_request(fields, last):
            self._reject(msg_seq_num, violation, now)
        elif state.resends.waiting >= limit:
            self._handshake.logout_and_close(SessionRejectReason.TOO_MANY_RESEND_REQUESTS.format(limit), now)
        else:
            end = int(fields[Tag.END_SEQ_NO])
            state.queue_resend(int(fields[Tag.BEGIN_SEQ_NO]), min(end or last, last), open_ended=not end)
            state.schedule_ack_request(now)

    def _reject_msg_type(self, msg_seq_num: int, msg_type: bytes, fields: Fields, now: Instant) -> None:
        if msg_type == BUSINESS_MESSAGE_REJECT:  # never reject a reject, which could loop forever
            self._state.events.append(RejectReceived(msg_seq_num, fields))
        elif self._settings.dictionary.is_standard_type(msg_type):
            self._writer.send_unsupported_type(msg_seq_num, fields, now)
        else:
            self._reject(msg_seq_num, FieldViolation(SessionRejectReason.INVALID_MSG_TYPE, b"", "", fields), now)

    def _reject(self, msg_seq_num: int, violation: FieldViolation, now: Instant) -> None:
        """Send a Reject(3). End the session too if the reason is a wrong CompID or an inaccurate SendingTime."""
        rejected = self._writer.send_reject(msg_seq_num, violation, now)
        self._state.events.append(rejected)
        if violation.reject_reason in _FATAL_REJECTS and not self._state.is_closing:
            self._handshake.begin_logout(None, now)  # the Logout needs no text, because the Reject has the reason
            self._state.close(rejected.text)

"""The Logon and Logout exchanges, for both the acceptor and the initiator (FIX 4.4 vol. 2, Logon and Logout)."""

from collections.abc import Mapping

from exchange.runtime.times import DAY_NS, SECOND_NS, DeadlineNs, Instant
from gateway.fix.codec.fields import (
    Fields,
    FieldViolation,
    encode_fields,
    escape_value,
    parse_seq_num,
    parse_timestamp,
    parse_unsigned,
    printable_value,
)
from gateway.fix.codec.framing import Framing, OtherBeginString
from gateway.fix.codec.parser import split_fields
from gateway.fix.dictionary.data_dictionary import FIXT, DataDictionary
from gateway.fix.dictionary.tags import LOGON, LOGOUT, Tag
from gateway.fix.reject_reasons import LOGOUT_REQUIRED, Reason, SessionRejectReason
from gateway.fix.session.events import LoggedOn, LoggedOut, LogonReceived, ResetReceived, SeqNumTooLow
from gateway.fix.session.inbound_gap import InboundMessage
from gateway.fix.session.outbound_gap import PeerPosition, is_about_numbers
from gateway.fix.session.settings import Limits, SessionSettings
from gateway.fix.session.state import ProtocolState, SessionPhase, SessionTrigger
from gateway.fix.session.validator import MessageValidator
from gateway.fix.session.writer import MessageWriter, encode_text

_MAX_LOGON_SKEW_NS = DAY_NS
"""The largest difference between a Logon's SendingTime(52) and our clock at which the Logon still gets a reply.

A larger difference suggests a replayed Logon, and not a wrong clock.
"""
HEART_BT_INT_MIN_S = 1
"""Minimum HeartBtInt(108). A Logon with a lower value is rejected with a Logout."""
LOGOUT_TIMEOUT_S = 2
"""The seconds to wait after we send a Logout, before the connection is closed.

If we initiated the exchange, we wait for the peer's Logout. If we replied, we wait for the peer to disconnect.
"""
_LONGEST_LOGOUT_S = 60
"""How long after our Logout, in seconds, `extend_logout` may still extend the timeout for a slow peer."""
_LOGON_HEADER = {
    Tag.SENDER_COMP_ID: "SenderCompID(49)",
    Tag.TARGET_COMP_ID: "TargetCompID(56)",
    Tag.MSG_SEQ_NUM: "MsgSeqNum(34)",
    Tag.SENDING_TIME: "SendingTime(52)",
}


class UnidentifiedConnection:
    """Reads the first message. Anything but a Logon causes a disconnect without a reply (FIX 4.4 vol. 2, Logon).

    `dictionaries` maps each supported BeginString(8) to its dictionary. `close_reason` is set when the driver must
    close the connection. Bytes after the Logon stay buffered for the session.
    """

    def __init__(self, dictionaries: Mapping[bytes, DataDictionary], limits: Limits, now: Instant) -> None:
        self._dictionaries = dictionaries
        self.close_reason: Reason | None = None
        self.framing = Framing(next(iter(dictionaries)), limits.message_bytes, limits.garbled_messages)
        self._faults: list[str] = []
        self.framing.on_garbled = self._faults.append
        self.next_deadline: DeadlineNs = now.monotonic + limits.logon_timeout_s * SECOND_NS
        """The logon deadline."""
        self.received_at = now
        """When input last arrived. Once the Logon is complete, this is the Logon's arrival time."""
        self._logon_timeout_s = limits.logon_timeout_s

    def receive(self, data: bytes, now: Instant) -> LogonReceived | None:
        """Process received bytes and return the Logon; None if it is incomplete or `close_reason` is set."""
        self.received_at = now
        if self.close_reason:
            return None
        self.framing.receive(data)
        body = self.framing.next_frame()
        if self._faults:
            # Close the connection on garbled input, although a logged-on session would skip it. A web page can make a
            # browser send an HTTP request with a Logon in its body. If the HTTP headers were skipped as garbled, that
            # Logon would be accepted.
            self.close_reason = SessionRejectReason.NO_LOGON.format(detail=self._faults[0])
        elif self.framing.failure:
            self.close_reason = self.framing.failure
        elif body is not None:
            logon = self._read_logon(body, now)
            if isinstance(logon, LogonReceived):
                self.framing.on_garbled = None
                return logon
            self.close_reason = SessionRejectReason.NO_LOGON.format(detail=logon)
        return None

    def _read_logon(self, frame: bytes | OtherBeginString, now: Instant) -> LogonReceived | str:
        """Adopt the first frame's FIX version. Return the parsed Logon, or the reason why it is invalid."""
        if isinstance(frame, OtherBeginString):
            if frame.begin_string not in self._dictionaries:
                supported = b", ".join(sorted(self._dictionaries)).decode()
                return f"BeginString(8) is {escape_value(frame.begin_string)}, but must be one of {supported}"
            self.framing.set_begin_string(frame.begin_string)
            frame = frame.body
        fields = split_fields(frame, self._dictionaries[self.framing.begin_string])
        if isinstance(fields, FieldViolation):
            code = fields.reject_reason or SessionRejectReason.TAG_REPEATED
            # Do not quote an invalid tag, because it may really be part of a password.
            is_tag = fields.tag.isdigit() and code is not SessionRejectReason.INVALID_TAG_NUMBER
            return f"{code.name}, tag {escape_value(fields.tag)}" if is_tag else code.name
        if fault := _find_header_fault(fields, now):
            return fault
        if self.framing.begin_string == FIXT and Tag.DEFAULT_APPL_VER_ID not in fields:
            return "no DefaultApplVerID(1137)"
        return LogonReceived(
            begin_string=self.framing.begin_string,
            sender_comp_id=fields[Tag.SENDER_COMP_ID],
            target_comp_id=fields[Tag.TARGET_COMP_ID],
            username=fields.get(Tag.USERNAME),
            password=fields.get(Tag.PASSWORD),
            msg_seq_num=parse_seq_num(fields, Tag.MSG_SEQ_NUM),
            reset_seq_num=fields.get(Tag.RESET_SEQ_NUM_FLAG) == b"Y",
            fields=fields,
        )

    def on_time(self, now: Instant) -> None:
        """Enforce the logon timeout. Call this when `next_deadline` has passed."""
        if now.monotonic >= self.next_deadline and not self.close_reason:
            detail = self.framing.explain_unread() if self.framing.unread_bytes else ""
            self.close_reason = SessionRejectReason.LOGON_OVERDUE.format(self._logon_timeout_s, detail=detail)

    def on_eof(self) -> None:
        """Set `close_reason` if the peer disconnected after an incomplete message, such as a faulty Logon."""
        if self.framing.unread_bytes and not self.close_reason:
            self.close_reason = SessionRejectReason.NO_LOGON.format(detail=self.framing.explain_unread())


def _find_header_fault(fields: Fields, now: Instant) -> str:
    """Return why a connection's first message cannot be answered, or an empty string."""
    if fields[Tag.MSG_TYPE] != LOGON:
        return f"MsgType(35) is {escape_value(fields[Tag.MSG_TYPE])}, but must be A"
    if missing := [name for tag, name in _LOGON_HEADER.items() if tag not in fields]:
        return f"it lacks {', '.join(missing)}"
    if parse_seq_num(fields, Tag.MSG_SEQ_NUM) < 1:
        return f"MsgSeqNum(34) is {escape_value(fields[Tag.MSG_SEQ_NUM])}, but must be 1 or more"
    if abs(parse_timestamp(fields[Tag.SENDING_TIME]) - now.wall) > _MAX_LOGON_SKEW_NS:
        value = escape_value(fields[Tag.SENDING_TIME])
        return f"SendingTime(52) is {value}, but must be the current time in UTC, as YYYYMMDD-HH:MM:SS"
    return ""


class Handshake:
    """Handles the Logon and Logout exchanges of a session.

    If a Logon's MsgSeqNum is too high, the exchange still completes, and the Logon is queued behind the gap. This class
    sends no ResendRequest: the caller must request the missing messages.
    """

    def __init__(
        self, settings: SessionSettings, state: ProtocolState, writer: MessageWriter, validator: MessageValidator
    ) -> None:
        self._settings = settings
        self._limits = settings.limits
        self._state = state
        self._writer = writer
        self._validator = validator
        self._pending: InboundMessage | None = None
        """The peer's Logon, until it is accepted."""
        self._first_logon: Fields = {}
        self._reset_requested = False
        self._waiting_since: DeadlineNs = 0

    def on_disconnected(self) -> None:
        """Forget the connection's Logons, which may hold a password."""
        self._pending, self._first_logon = None, {}

    def on_time(self, now: Instant) -> None:
        """Close the connection if the exchange in progress has timed out."""
        if now.monotonic >= self._state.handshake_deadline:
            overdue = (
                "Logout" if self._state.phase in (SessionPhase.LOGOUT_SENT, SessionPhase.LOGOUT_EXCHANGED) else "Logon"
            )
            self._state.close(f"{overdue} not completed in time")

    # The acceptor's side of a Logon.

    @property
    def requests_reset(self) -> bool:
        """Whether the pending Logon has ResetSeqNumFlag(141)=Y."""
        return self._pending is not None and self._pending.fields.get(Tag.RESET_SEQ_NUM_FLAG) == b"Y"

    def on_first_logon(self, logon: InboundMessage, deadline: DeadlineNs) -> None:
        """Hold the first Logon of an inbound connection until `accept` or `reject` is called."""
        self._pending, self._first_logon = logon, logon.fields
        self._state.handshake_deadline = deadline
        self._state.transition(SessionTrigger.LOGON_RECEIVED)

    def on_reset_logon(self, logon: InboundMessage, now: Instant) -> None:
        """Handle a mid-session Logon with 141=Y and 34=1. Like the first Logon, it waits for `accept`."""
        state = self._state
        if state.is_reset_unconfirmed:
            state.consume(logon)  # this Logon confirms our reset and needs no reply
            return
        reason: Reason | None
        if violation := logon.violation or self._validator.validate_header(logon.fields):
            reason = _format_violation(violation)
        elif not state.is_established:
            reason = SessionRejectReason.LOGON_AFTER_LOGOUT.format()
        else:
            reason = self._validate_options(logon.fields, now, self._first_logon)
        if reason:
            state.report(logon)
            self.logout_and_close(reason, now)
            return
        self._pending = logon
        self._wait(SessionTrigger.LOGON_RECEIVED, self._limits.logon_timeout_s, now)
        state.abandon_resends()
        state.events.append(ResetReceived())

    def validate(self, fields: Fields, now: Instant) -> Reason | None:
        """Return the reason to reject the peer's Logon, if any. Changes no state."""
        if reason := self._validate_options(fields, now):
            return reason
        state, msg_seq_num = self._state, parse_seq_num(fields, Tag.MSG_SEQ_NUM)
        if fields.get(Tag.RESET_SEQ_NUM_FLAG) == b"Y":
            return None if msg_seq_num == 1 else SessionRejectReason.RESET_NEEDS_34_1.format()
        if msg_seq_num < state.next_in:
            return SessionRejectReason.MSG_SEQ_NUM_TOO_LOW.format(state.next_in, msg_seq_num)
        expected = parse_seq_num(fields, Tag.NEXT_EXPECTED_MSG_SEQ_NUM)
        if expected > state.next_out:
            return SessionRejectReason.NEXT_EXPECTED_TOO_HIGH.format(state.next_out, expected)
        return None

    def accept(self, now: Instant) -> bool:
        """Answer the pending Logon, or reject it if it is invalid. Return whether that established the session."""
        if self._state.phase is not SessionPhase.LOGON_RECEIVED or self._pending is None:
            return False
        if reason := self.validate(self._pending.fields, now):
            self.reject(reason, now)
            return False
        self._answer(self._pending, now)
        self._pending = None
        return True

    def reject(self, reason: Reason, now: Instant, has_backlog: bool = False) -> None:
        """Reject the pending Logon and close the connection, with a Logout if that is safe.

        A Logout is unsafe if the peer may have missed messages, because its engine could count the Logout in place of
        one of them (decision 28). The driver would then have to repeat those messages, and anyone could force that by
        sending a wrong password. So a peer that may have missed messages gets the Logout in only two cases: the reason
        is in LOGOUT_REQUIRED, or the Logon asks to reset the sequence numbers.

        `has_backlog` means that the driver has undelivered messages for the peer. They count as missed messages too.
        """
        state = self._state
        if state.phase is not SessionPhase.LOGON_RECEIVED:
            return
        is_required = reason.code in LOGOUT_REQUIRED
        if self.requests_reset and not is_required:
            state.outbound_gap.on_reset_requested()
            has_backlog = False
        if is_required or (state.outbound_gap.position is PeerPosition.IN_SEQUENCE and not has_backlog):
            self._writer.send_logout(encode_text(reason), now)
            state.close(reason.text, SessionTrigger.LOGOUT_SENT)
        else:
            state.close(reason.text)

    def _answer(self, logon: InboundMessage, now: Instant) -> None:
        """Answer a valid Logon.

        If we have reset the sequence numbers, the peer may not know yet and log on with its old numbers. The reply then
        has ResetSeqNumFlag(141)=Y, and the peer's Logon consumes no sequence number.

        The MsgSeqNum of such a Logon, say 500, is kept in `old_logons_from`. The peer's old numbers only rise. So a
        later Logon below 500 proves that the peer has applied the reset, even if none of its messages has arrived in
        between.
        """
        state, fields = self._state, logon.fields
        msg_seq_num = parse_seq_num(fields, Tag.MSG_SEQ_NUM)
        peer_expects = parse_seq_num(fields, Tag.NEXT_EXPECTED_MSG_SEQ_NUM)
        is_unsolicited_reset = state.is_reset_unconfirmed and msg_seq_num >= state.old_logons_from
        reset = self.requests_reset or is_unsolicited_reset
        acked_seq_num = 0
        if reset:
            acked_seq_num = state.reset_seq_nums()
        else:
            state.acknowledge(parse_seq_num(fields, Tag.LAST_MSG_SEQ_NUM_PROCESSED))
            state.acknowledge(peer_expects - 1)
        if is_unsolicited_reset:
            state.old_logons_from = msg_seq_num
            state.report(logon)
        else:
            state.old_logons_from = 0
            self._consume_or_queue(logon)
        state.heart_bt_int = int(fields[Tag.HEART_BT_INT])
        reply_seq_num = state.next_out
        we_expect = encode_fields((Tag.NEXT_EXPECTED_MSG_SEQ_NUM, state.next_in)) if peer_expects > 0 else b""
        self._send_logon(reset, we_expect, now)
        state.transition(SessionTrigger.LOGON_SENT)
        if state.has_unacked_messages:
            state.schedule_ack_request(now)
            state.schedule_early_request(now)
        state.events.append(LoggedOn(state.sequence_index, reset, state.heart_bt_int, acked_seq_num))
        # If the peer's Logon has NextExpectedMsgSeqNum(789), neither side sends a ResendRequest. Resend what the peer
        # lacks, and wait for it to resend what we lack.
        if peer_expects > 0 and not reset:
            if peer_expects < reply_seq_num:
                state.queue_resend(peer_expects, reply_seq_num)
            state.gap.start_request(state.next_in, now.monotonic)

    # The initiator's side of a Logon.

    def start(self, heart_bt_int: int, reset: bool, extra_fields: bytes, now: Instant) -> None:
        """Send the initiator's Logon."""
        if reset:
            self._state.reset_seq_nums()
        self._reset_requested = reset
        self._state.heart_bt_int = heart_bt_int
        self._send_logon(reset, extra_fields, now)
        self._wait(SessionTrigger.LOGON_SENT, self._limits.logon_timeout_s, now)

    def on_logon_reply(self, reply: InboundMessage, now: Instant) -> None:
        """Handle the reply to the initiator's Logon. The reply must be a Logon or a Logout."""
        state, fields = self._state, reply.fields
        is_unsolicited_reset = fields.get(Tag.RESET_SEQ_NUM_FLAG) == b"Y" and not self._reset_requested
        if problem := self._describe_invalid_reply(reply, now):
            state.report(reply)
            state.close(f"first message {problem}")
            return
        if fields[Tag.MSG_TYPE] == LOGOUT:
            state.report(reply)
            self.on_logout(fields, now)
            return
        reason, msg_seq_num = self._validate_options(fields, now), parse_seq_num(fields, Tag.MSG_SEQ_NUM)
        if not reason and not is_unsolicited_reset and msg_seq_num < state.next_in:
            reason = SessionRejectReason.MSG_SEQ_NUM_TOO_LOW.format(state.next_in, msg_seq_num)
        if reason:
            state.report(reply)
            if reason.code is SessionRejectReason.MSG_SEQ_NUM_TOO_LOW:
                state.report_gap(SeqNumTooLow(state.next_in, msg_seq_num))
            self._writer.send_logout(encode_text(reason), now)
            state.close(reason.text)
            return
        self._first_logon = fields
        state.transition(SessionTrigger.LOGON_RECEIVED)
        state.heart_bt_int = int(fields[Tag.HEART_BT_INT])
        if is_unsolicited_reset:  # the peer reset the sequence numbers and expects a confirming Logon
            state.reset_seq_nums()
            self._send_logon(reset=True, extra_fields=b"", now=now)
        self._consume_or_queue(reply)
        reset = self._reset_requested or is_unsolicited_reset
        state.events.append(LoggedOn(state.sequence_index, reset, state.heart_bt_int, 0))

    def _describe_invalid_reply(self, reply: InboundMessage, now: Instant) -> str:
        fields, validator = reply.fields, self._validator
        if reply.violation:
            return f"is invalid: {_format_violation(reply.violation).text}"
        if (
            parse_seq_num(fields, Tag.MSG_SEQ_NUM) < 1
            or validator.validate_header(fields)
            or validator.validate_origin(fields, now)
        ):
            return "has an invalid header"
        return "" if fields[Tag.MSG_TYPE] in (LOGON, LOGOUT) else "is not a Logon"

    # Logout.

    def begin_logout(self, reason: Reason | None, now: Instant, acknowledge: bool = False) -> bool:
        """Send the first Logout of an exchange, if possible. Return whether it was sent.

        It is not sent if the session is not established, if we have a gap, or if the peer is recovering a gap.
        """
        state = self._state
        return (
            state.is_established and not state.gap.highest and self._writer.send_logout(b"", now, reason, acknowledge)
        )

    def logout(self, reason: Reason | None, acknowledge: bool, timeout_s: int, now: Instant) -> None:
        """Send a Logout and wait for the reply. If `begin_logout` refuses to send one, close the connection at once."""
        state = self._state
        if not state.gap.highest:
            self._request_last_ack(now)
        if self.begin_logout(reason, now, acknowledge):
            self._wait(SessionTrigger.LOGOUT_SENT, timeout_s, now)
        elif state.is_established:
            state.close_silently(reason or SessionRejectReason.LOGOUT_DURING_RESEND.format())
        elif state.phase in (SessionPhase.CONNECTED, SessionPhase.LOGON_SENT, SessionPhase.LOGON_RECEIVED):
            state.close("logout before the logon was complete")

    def logout_and_close(self, reason: Reason, now: Instant) -> None:
        """Send a Logout if `begin_logout` allows it, and close the connection without waiting for a reply."""
        if self.begin_logout(reason, now):
            self._state.close(reason.text)
        else:
            self._state.close_silently(reason)

    def on_logout(self, fields: Fields, now: Instant) -> None:
        """Handle the peer's Logout. The side that initiated the exchange closes the connection."""
        state = self._state
        state.events.append(LoggedOut(fields.get(Tag.TEXT, b"")))
        state.outbound_gap.has_peer_logged_out = True
        # Ask for a last acknowledgement, unless the peer logs out because of a wrong MsgSeqNum. Such a peer has not
        # accepted our messages. A Logout gives its reason only in Text(58). For a wrong MsgSeqNum, the standard
        # suggests the text "MsgSeqNum too low, expecting X but received Y".
        is_in_order = b"MsgSeqNum" not in fields.get(Tag.TEXT, b"")
        if is_in_order:
            self._request_last_ack(now)
        if state.acks.trusts_logout and not is_about_numbers(fields.get(Tag.TEXT, b"")):
            processed = parse_seq_num(fields, Tag.LAST_MSG_SEQ_NUM_PROCESSED)
            state.outbound_gap.peer_logout_covers = processed if processed >= 0 else state.next_out
        if state.phase is SessionPhase.LOGON_SENT:
            state.close("logon rejected", SessionTrigger.LOGOUT_RECEIVED)
        elif state.phase is SessionPhase.LOGOUT_SENT:
            state.close("Logouts exchanged", SessionTrigger.LOGOUT_RECEIVED)
        elif self._writer.send_logout(b"", now):
            state.has_peer_left_in_order = is_in_order
            self._wait(SessionTrigger.LOGOUT_ANSWERED, LOGOUT_TIMEOUT_S, now)
        else:
            state.close_silently(SessionRejectReason.LOGOUT_DURING_RESEND.format())

    def _request_last_ack(self, now: Instant) -> None:
        """Send a TestRequest directly before our Logout, so that the peer acknowledges its reports (decision 261).

        The Logout does not wait for the answer. The request is skipped if all reports are acknowledged, if the peer is
        recovering a gap, or if its Logout counts as an acknowledgement.
        """
        state = self._state
        is_recovering = state.outbound_gap.position is PeerPosition.BEHIND
        if state.is_established and state.has_unacked_reports and not is_recovering and not state.acks.trusts_logout:
            self._writer.request_ack(now)

    def extend_logout(self, now: Instant) -> None:
        """Restart the Logout timeout if the peer has yet to answer a TestRequest that asks for an acknowledgement.

        This has no effect once _LONGEST_LOGOUT_S have passed since our Logout.
        """
        state = self._state
        is_logging_out = state.phase in (SessionPhase.LOGOUT_SENT, SessionPhase.LOGOUT_EXCHANGED)
        may_extend = now.monotonic - self._waiting_since < _LONGEST_LOGOUT_S * SECOND_NS
        if is_logging_out and may_extend and state.acks.awaits_answer:
            state.handshake_deadline = max(state.handshake_deadline, now.monotonic + LOGOUT_TIMEOUT_S * SECOND_NS)

    # Helpers for both the acceptor and the initiator.

    def _wait(self, trigger: SessionTrigger, timeout_s: int, now: Instant) -> None:
        self._state.transition(trigger)
        self._waiting_since = now.monotonic
        self._state.handshake_deadline = now.monotonic + timeout_s * SECOND_NS

    @property
    def _default_appl_ver_id(self) -> bytes | None:
        dictionary = self._settings.dictionary
        return dictionary.appl_ver_id if dictionary.begin_string == FIXT else None

    def _send_logon(self, reset: bool, extra_fields: bytes, now: Instant) -> None:
        options = {
            Tag.ENCRYPT_METHOD: b"0",
            Tag.HEART_BT_INT: b"%d" % self._state.heart_bt_int,
            Tag.RESET_SEQ_NUM_FLAG: b"Y" if reset else b"",
        }
        version = {Tag.DEFAULT_APPL_VER_ID: self._default_appl_ver_id or b""}
        body = encode_fields(*options.items()) + extra_fields + encode_fields(*version.items())
        if complete := self._settings.complete_logon:
            fields = self._writer.preview_header(LOGON, now) | options | version
            body = complete({tag: value for tag, value in fields.items() if value}) + body
        self._writer.send(LOGON, body, now)

    def _consume_or_queue(self, logon: InboundMessage) -> None:
        msg_seq_num = parse_seq_num(logon.fields, Tag.MSG_SEQ_NUM)
        if msg_seq_num == self._state.next_in:
            self._state.consume(logon)
        else:
            self._state.enqueue(msg_seq_num, logon._replace(handled=True))

    def _validate_options(self, fields: Fields, now: Instant, first: Fields | None = None) -> Reason | None:
        """Check a Logon's fields other than its sequence numbers."""
        skew_s, version = self._limits.sending_time_skew_s, self._default_appl_ver_id
        if abs(parse_timestamp(fields[Tag.SENDING_TIME]) - now.wall) > skew_s * SECOND_NS:
            return SessionRejectReason.CLOCK_TOO_FAR_OFF.format(skew_s)
        if reason := self._settings.policy.validate_logon(fields, first):
            return reason
        if version and fields.get(Tag.DEFAULT_APPL_VER_ID) != version:
            return describe_invalid_option("DefaultApplVerID", Tag.DEFAULT_APPL_VER_ID, fields, version.decode())
        if fields.get(Tag.ENCRYPT_METHOD) != b"0":
            return describe_invalid_option("EncryptMethod", Tag.ENCRYPT_METHOD, fields, "0")
        lowest, highest = HEART_BT_INT_MIN_S, self._limits.heart_bt_int_max_s
        if not lowest <= parse_unsigned(fields.get(Tag.HEART_BT_INT, b""), 9) <= highest:
            return describe_invalid_option("HeartBtInt", Tag.HEART_BT_INT, fields, f"{lowest} to {highest} seconds")
        if fields.get(Tag.RESET_SEQ_NUM_FLAG, b"N") not in (b"Y", b"N"):
            return describe_invalid_option("ResetSeqNumFlag", Tag.RESET_SEQ_NUM_FLAG, fields, "Y or N")
        if not fields.get(Tag.MAX_MESSAGE_SIZE, b"0").isdigit():
            return describe_invalid_option("MaxMessageSize", Tag.MAX_MESSAGE_SIZE, fields, "a number of bytes")
        tag = Tag.NEXT_EXPECTED_MSG_SEQ_NUM
        if tag in fields and parse_seq_num(fields, tag) < 1:
            return describe_invalid_option("NextExpectedMsgSeqNum", tag, fields, "a sequence number from 1")
        return None


def describe_invalid_option(name: str, tag: bytes, fields: Fields, allowed: str) -> Reason:
    """Return the reason for rejecting a Logon option. It names the tag, the value received and the values allowed."""
    value = printable_value(fields, tag)
    received = " is missing" if value is None else f"={value}"
    detail = f"{name}({tag.decode()}){received}; allowed: {allowed}"
    return SessionRejectReason.INVALID_LOGON_OPTION.format(detail=detail)


def _format_violation(violation: FieldViolation) -> Reason:
    assert violation.reject_reason is not None, "garbled messages are not answered"
    return violation.reject_reason.format(detail=violation.detail)

"""Numbers, encodes and buffers a session's outbound messages."""

from collections.abc import Sequence

from exchange.runtime.times import Instant, UtcNs
from gateway.fix.codec.fields import MAX_ECHO_BYTES, Fields, FieldViolation, encode_fields, printable_value
from gateway.fix.codec.framing import FrameEncoder
from gateway.fix.codec.messages import Message, encode_reply_routing
from gateway.fix.dictionary.tags import (
    BUSINESS_ID_TAGS,
    BUSINESS_MESSAGE_REJECT,
    HEARTBEAT,
    LOGOUT,
    REJECT,
    RESEND_REQUEST,
    TEST_REQUEST,
    Tag,
)
from gateway.fix.reject_reasons import Reason, SessionRejectReason
from gateway.fix.session.events import MessageRejected
from gateway.fix.session.outbound_gap import PeerPosition
from gateway.fix.session.sent_messages import AdministrativeSent, GapFill, SentEntry, StoredMessageSent
from gateway.fix.session.settings import SessionSettings
from gateway.fix.session.state import ProtocolState

_REF_MSG_TYPE_BYTES = 8
"""The maximum length of a MsgType(35) that a Reject repeats in RefMsgType(372). A longer one is left out."""
_ACKNOWLEDGING_TYPES = frozenset({HEARTBEAT, TEST_REQUEST, RESEND_REQUEST, LOGOUT})
"""The MsgTypes in which we may send LastMsgSeqNumProcessed(369).

These messages are never resent, so the peer never receives an outdated value.
"""
_RESENDABLE_TYPES = frozenset({REJECT, BUSINESS_MESSAGE_REJECT})
"""The session-level MsgTypes that are resent instead of gap-filled.

A peer that missed a reject would wait forever for the reply to its request (FIX 4.4 vol. 2, Resend Request).
"""
_VALUE_REJECTS = (SessionRejectReason.VALUE_INCORRECT, SessionRejectReason.INCORRECT_DATA_FORMAT)


class MessageWriter:
    """The outbound side of a session. `chunks` holds the encoded bytes until the driver collects them."""

    def __init__(self, settings: SessionSettings, state: ProtocolState) -> None:
        self.chunks: list[bytes] = []
        self._settings = settings
        self._state = state
        self._last_resent = -1
        """The MsgSeqNum of the latest message that was resent."""
        self._frames = FrameEncoder(
            settings.dictionary.begin_string,
            settings.sender_comp_id,
            settings.target_comp_id,
            settings.time_decimals,
            encode_fields(*settings.header_fields.items()),
        )

    def preview_header(self, msg_type: bytes, now: Instant) -> Fields:
        """Return the header that the next message will have if it is sent at `now`. BodyLength(9) is left out."""
        settings = self._settings
        return {
            Tag.BEGIN_STRING: settings.dictionary.begin_string,
            Tag.MSG_TYPE: msg_type,
            Tag.SENDER_COMP_ID: settings.sender_comp_id,
            Tag.TARGET_COMP_ID: settings.target_comp_id,
            **settings.header_fields,
            Tag.MSG_SEQ_NUM: b"%d" % self._state.next_out,
            Tag.SENDING_TIME: self._frames.format_time(now.wall),
        }

    def send_applications(self, entry: SentEntry, messages: Sequence[Message], now: Instant) -> None:
        """Assign sequence numbers to application messages, and encode them if the session is established."""
        state, translate = self._state, self._settings.translate
        first = state.next_out
        state.sent.append(entry)
        state.next_out = first + len(messages)
        state.last_application = state.next_out - 1
        if type(entry) is not AdministrativeSent:
            state.last_report = state.last_application
            if state.acks.may_ask_early:
                state.schedule_early_request(now)
        if state.is_established:
            if translate is not None:
                messages = [translate(*message) for message in messages]
            self._frames.add_frames(self.chunks, first, now.wall, messages)
            state.last_sent = now.monotonic
            if not state.acks.request_at:
                state.schedule_ack_request(now)

    def send(
        self, msg_type: bytes, body: bytes, now: Instant, reason: Reason | None = None, acknowledge: bool = False
    ) -> None:
        """Send a session-level message.

        A `reason` is sent as Text(58), and counted in `rejections`. `acknowledge` adds LastMsgSeqNumProcessed(369).
        """
        state, settings = self._state, self._settings
        if reason is not None:
            state.rejections[reason.code.name] += 1
            body += encode_text(reason)
        if msg_type in _RESENDABLE_TYPES:
            state.sent.append(StoredMessageSent(state.next_out, now.wall, msg_type, body))
        else:
            state.sent.append(AdministrativeSent(state.next_out, now.wall))
        if acknowledge or (settings.send_last_processed and msg_type in _ACKNOWLEDGING_TYPES):
            body = encode_fields((Tag.LAST_MSG_SEQ_NUM_PROCESSED, state.next_in - 1)) + body
        if settings.translate is not None:
            msg_type, body = settings.translate(msg_type, body)
        if msg_type == REJECT and state.outbound_gap.position is PeerPosition.BEHIND:
            state.outbound_gap.withhold(state.next_out)
        else:
            self.chunks.append(self._frames.frame(msg_type, state.next_out, now.wall, body))
            state.last_sent = now.monotonic
            if msg_type == REJECT:
                state.outbound_gap.on_reject_written(state.next_out, state.last_application)
        state.next_out += 1

    def request_ack(self, now: Instant) -> None:
        """Send a TestRequest whose answer acknowledges all messages so far."""
        test_req_id = self._state.acks.start_request(self._state.next_out, now.monotonic)
        self.send(TEST_REQUEST, encode_fields((Tag.TEST_REQ_ID, test_req_id)), now)
        self._state.repeat_ack_request(now)

    def send_logout(self, body: bytes, now: Instant, reason: Reason | None = None, acknowledge: bool = False) -> bool:
        """Send a Logout, unless the peer is recovering a gap (see OutboundGap). Return whether it was sent."""
        gap = self._state.outbound_gap
        if gap.position is PeerPosition.BEHIND:
            return False
        gap.on_logout_written(self._state.next_out)
        self.send(LOGOUT, body, now, reason, acknowledge)
        return True

    def send_reject(self, msg_seq_num: int, violation: FieldViolation, now: Instant) -> MessageRejected:
        """Send a Reject(3) for an inbound message.

        If the peer is recovering a gap, the Reject is held back until our resend has filled that gap.
        """
        code, tag, detail, fields = violation
        assert code is not None, "garbled messages are not answered"
        definitions = self._settings.dictionary.fields
        if not detail and tag in fields and code in _VALUE_REJECTS:
            expected = definitions[tag].describe() if tag in definitions else "a valid value"
            detail = f"tag {tag.decode()} is {printable_value(fields, tag)}; expected {expected}"
        # Omit SessionRejectReason(373) if the dictionary lacks this value. FIX 4.2 defines only some reasons.
        reasons = definitions.get(Tag.SESSION_REJECT_REASON)
        is_defined = reasons is None or not reasons.values or str(code.reason) in reasons.values
        msg_type, reason = fields.get(Tag.MSG_TYPE, b""), code.format(detail=detail)
        body = encode_fields(
            (Tag.REF_SEQ_NUM, msg_seq_num),
            (Tag.REF_TAG_ID, tag),
            (Tag.REF_MSG_TYPE, msg_type if len(msg_type) <= _REF_MSG_TYPE_BYTES else None),
            (Tag.SESSION_REJECT_REASON, code.reason if is_defined else None),
        )
        self.send(REJECT, self._encode_routing(fields) + body, now, reason)
        return MessageRejected(msg_seq_num, msg_type, code.reason, tag or None, reason.text, fields)

    def send_unsupported_type(self, msg_seq_num: int, fields: Fields, now: Instant) -> None:
        """Send a BusinessMessageReject(j) for a valid MsgType that the session does not accept."""
        code = SessionRejectReason.UNSUPPORTED_MESSAGE_TYPE
        body = encode_business_reject(msg_seq_num, fields, code.reason)
        self.send(BUSINESS_MESSAGE_REJECT, self._encode_routing(fields) + body, now, code.format())

    def resend(self, msg_seq_num: int, sending_time: UtcNs, msg_type: bytes, body: bytes, now: Instant) -> None:
        """Resend a message of the current range. First gap-fill any sequence numbers that were skipped to reach it."""
        self._write_gap_fill(self._state.resends.advance_past(msg_seq_num), now)
        self.chunks.append(self._frames.encode_resend(msg_type, msg_seq_num, now.wall, body, sending_time))
        self._last_resent = msg_seq_num
        self._state.last_sent = now.monotonic
        if msg_type == REJECT:
            self._state.outbound_gap.on_reject_written(msg_seq_num, self._state.last_application)

    def end_resend(self, now: Instant) -> None:
        """Gap-fill the remainder of the current range."""
        self._write_gap_fill(self._state.resends.finish(), now)
        self._state.outbound_gap.on_resend_ended()
        self._state.schedule_early_request(now)

    def _encode_routing(self, fields: Fields) -> bytes:
        # Do not mirror the routing fields if the session has its own header fields: a tag could then appear twice.
        return b"" if self._settings.header_fields else encode_reply_routing(fields)

    def _write_gap_fill(self, gap_fill: GapFill | None, now: Instant) -> None:
        if gap_fill is None:
            return
        begin, gap = gap_fill.begin, self._state.gap
        if begin <= gap.request_seq_num < gap_fill.new_seq_no:
            gap.request_seq_num = 0  # this gap fill covers our ResendRequest, so the peer may drop the request
        if begin == self._last_resent + 1:
            # Start a new gap fill at each of our own ResendRequests, to work around QuickFIX. Suppose that we resend 5,
            # and that 6 was our Logon and 7 our ResendRequest. QuickFIX has queued 6, and processes it after 5. It
            # never queues a ResendRequest, so it then expects 7, and would ignore a gap fill that begins at 6.
            for own_request in gap.recent_requests:
                if begin < own_request < gap_fill.new_seq_no:
                    self.chunks.append(self._frames.gap_fill(begin, own_request, now.wall))
                    begin = own_request
        self.chunks.append(self._frames.gap_fill(begin, gap_fill.new_seq_no, now.wall))
        self._state.last_sent = now.monotonic


def encode_business_reject(msg_seq_num: int, fields: Fields, reason: int) -> bytes:
    """Encode the fields of a BusinessMessageReject(j), except Text(58).

    BusinessRejectRefID(379) quotes the rejected message's ID, such as its ClOrdID. It is omitted if that ID is missing
    or longer than MAX_ECHO_BYTES.
    """
    msg_type = fields[Tag.MSG_TYPE]
    business_id = fields.get(BUSINESS_ID_TAGS.get(msg_type, b""), b"")
    return encode_fields(
        (Tag.REF_SEQ_NUM, msg_seq_num),
        (Tag.REF_MSG_TYPE, msg_type),
        (Tag.BUSINESS_REJECT_REF_ID, business_id if 0 < len(business_id) <= MAX_ECHO_BYTES else None),
        (Tag.BUSINESS_REJECT_REASON, reason),
    )


def encode_text(reason: Reason) -> bytes:
    """Encode a reason as Text(58)."""
    return encode_fields((Tag.TEXT, reason.text.replace("\x01", " ").encode("latin-1", "replace")))

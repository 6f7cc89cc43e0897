"""An accepted connection whose Logon has not yet identified its session."""

from collections.abc import Mapping

from ordinal.gateway.fix.codec.fields import FieldViolation, parse_seq_num, parse_timestamp
from ordinal.gateway.fix.codec.framing import Framing, OtherBeginString
from ordinal.gateway.fix.codec.parser import split_fields
from ordinal.gateway.fix.dictionary.data_dictionary import FIXT, DataDictionary
from ordinal.gateway.fix.dictionary.tags import LOGON, Tag
from ordinal.gateway.fix.instant import NANOSECONDS_PER_SECOND, Instant
from ordinal.gateway.fix.limits import Limits
from ordinal.gateway.fix.reject_reasons import Reason, SessionRejectReason
from ordinal.gateway.fix.session.events import LogonReceived

_MAX_LOGON_SKEW = 24 * 3600 * NANOSECONDS_PER_SECOND
"""A larger SendingTime offset indicates a replayed Logon rather than clock skew, so the peer gets no reply."""


class UnidentifiedConnection:
    """Reads the first message. Anything but a Logon causes a disconnect without a reply (FIX 4.4 vol. 2, Logon).

    `dictionaries` maps each supported BeginString(8) to its dictionary. `close_reason` is set when the driver must
    close the connection. Bytes after the Logon stay buffered for the session.
    """

    def __init__(self, dictionaries: Mapping[bytes, DataDictionary], limits: Limits, now: Instant) -> None:
        self._dictionaries = dictionaries
        self.close_reason: Reason | None = None
        self.framing = Framing(next(iter(dictionaries)), limits.message_bytes, limits.garbled_messages)
        self.next_deadline = now.monotonic + limits.logon_timeout_s * NANOSECONDS_PER_SECOND
        """The logon deadline, in monotonic nanoseconds."""
        self._logon_timeout_s = limits.logon_timeout_s

    def receive(self, data: bytes, now: Instant) -> LogonReceived | None:
        """Process received bytes and return the Logon; None if it is incomplete or `close_reason` is set."""
        if self.close_reason:
            return None
        self.framing.receive(data)
        body = self.framing.next_frame()
        if self.framing.failure:
            self.close_reason = self.framing.failure
        elif body is not None:
            logon = self._read_logon(self._adopt_version(body), now)
            if isinstance(logon, LogonReceived):
                return logon
            self.close_reason = SessionRejectReason.NO_LOGON.format(detail=logon)
        return None

    def _adopt_version(self, frame: bytes | OtherBeginString) -> bytes:
        """Adopt the first frame's FIX version and return its body; empty if the version is unsupported."""
        if isinstance(frame, bytes):
            return frame
        if frame.begin_string not in self._dictionaries:
            return b""
        self.framing.set_begin_string(frame.begin_string)
        return frame.body

    def _read_logon(self, body: bytes, now: Instant) -> LogonReceived | str:
        """Return the parsed Logon, or the reason why it is invalid."""
        if not body:
            return "unsupported BeginString(8)"
        fields = split_fields(body, self._dictionaries[self.framing.begin_string])
        if isinstance(fields, FieldViolation):
            return "garbled" if fields.reject_reason is None else fields.reject_reason.name
        if fields[Tag.MSG_TYPE] != LOGON:
            return "MsgType(35) is not A"
        msg_seq_num = parse_seq_num(fields, Tag.MSG_SEQ_NUM)
        if msg_seq_num < 1 or Tag.SENDER_COMP_ID not in fields or Tag.TARGET_COMP_ID not in fields:
            return "no SenderCompID(49), TargetCompID(56) or MsgSeqNum(34)"
        if abs(parse_timestamp(fields.get(Tag.SENDING_TIME, b"")) - now.wall) > _MAX_LOGON_SKEW:
            return "SendingTime(52) is missing, malformed or over a day off"
        if self.framing.begin_string == FIXT and Tag.DEFAULT_APPL_VER_ID not in fields:
            return "no DefaultApplVerID(1137)"
        return LogonReceived(
            self.framing.begin_string,
            fields[Tag.SENDER_COMP_ID],
            fields[Tag.TARGET_COMP_ID],
            fields.get(Tag.USERNAME),
            fields.get(Tag.PASSWORD),
            msg_seq_num,
            fields.get(Tag.RESET_SEQ_NUM_FLAG) == b"Y",
            fields,
        )

    def on_time(self, now: Instant) -> None:
        """Enforce the logon timeout. Call this when `next_deadline` has passed."""
        if now.monotonic >= self.next_deadline and not self.close_reason:
            self.close_reason = SessionRejectReason.LOGON_OVERDUE.format(self._logon_timeout_s)

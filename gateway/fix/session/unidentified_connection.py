"""An accepted connection until its first message says whose session it is."""

from gateway.fix.codec.fields import FieldFault, parse_timestamp, split_fields, whole_number
from gateway.fix.codec.framing import Framing, OtherBeginString
from gateway.fix.codec.message_rules import DEFAULT_APPL_VER_ID, FIXT, RULES
from gateway.fix.dictionary.tags import LOGON
from gateway.fix.dictionary.wire_format import CANONICAL
from gateway.fix.instant import NANOSECONDS_PER_SECOND, Instant
from gateway.fix.limits import Limits
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.events import LogonReceived

_A_DAY = 24 * 3600 * NANOSECONDS_PER_SECOND
"""No clock is so far off: such a Logon was made at another time, and whoever sends it now is not told anything."""


class UnidentifiedConnection:
    """Reads the first message, which must be a Logon; anything else is answered with silence (FIX 4.4 vol. 2, Logon).

    `close_expected` is set when the connection is to be closed without a word, and `close_reason` says why, for the
    log. Bytes behind the Logon stay unread for the session that takes the connection over.
    """

    def __init__(self, limits: Limits, now: Instant) -> None:
        self.close_expected = False
        self.close_reason = ""
        self.framing = Framing(CANONICAL.begin_string.encode(), limits.message_bytes, limits.garbled_messages)
        self.next_deadline = now.monotonic + limits.logon_timeout_s * NANOSECONDS_PER_SECOND
        """When the logon is overdue, in monotonic nanoseconds."""
        self._logon_timeout_s = limits.logon_timeout_s

    def receive(self, data: bytes, now: Instant) -> LogonReceived | None:
        """Take bytes. None: more are needed, or `close_expected`."""
        if self.close_expected:
            return None
        self.framing.receive(data)
        body = self.framing.next_frame()
        if self.framing.failure:
            self._close(self.framing.failure)
        elif body is not None:
            logon = self._read_logon(self._body_of(body), now)
            if isinstance(logon, LogonReceived):
                return logon
            self._close(SessionRejectReason.NO_LOGON.text(detail=logon))
        return None

    def _body_of(self, frame: bytes | OtherBeginString) -> bytes:
        """What a first frame says; the connection is of its version from here on. Empty: the venue has not that."""
        if isinstance(frame, bytes):
            return frame
        if frame.begin_string not in RULES:
            return b""
        self.framing.speak(frame.begin_string)
        return frame.body

    def _read_logon(self, body: bytes, now: Instant) -> LogonReceived | str:
        """The Logon, or what is wrong with it."""
        if not body:
            return "another BeginString(8)"
        fields = split_fields(body)
        if isinstance(fields, FieldFault):
            return "garbled" if fields.reject_reason is None else fields.reject_reason.name
        if fields[b"35"] != LOGON:
            return "another MsgType(35)"
        msg_seq_num = whole_number(fields.get(b"34", b""), 18)
        if msg_seq_num < 1 or b"49" not in fields or b"56" not in fields:
            return "no SenderCompID(49), TargetCompID(56) or MsgSeqNum(34)"
        if abs(parse_timestamp(fields.get(b"52", b"")) - now.wall) > _A_DAY:
            return "SendingTime(52) absent, malformed or of another day"
        if self.framing.begin_string == FIXT and DEFAULT_APPL_VER_ID not in fields:
            return "no DefaultApplVerID(1137)"
        return LogonReceived(
            self.framing.begin_string,
            fields[b"49"],
            fields[b"56"],
            fields.get(b"553"),
            fields.get(b"554"),
            msg_seq_num,
            fields.get(b"141") == b"Y",
            fields,
        )

    def on_time(self, now: Instant) -> None:
        """To be called when `next_deadline` has passed."""
        if now.monotonic >= self.next_deadline and not self.close_expected:
            self._close(SessionRejectReason.LOGON_OVERDUE.text(self._logon_timeout_s))

    def _close(self, reason: str) -> None:
        self.close_expected = True
        self.close_reason = reason

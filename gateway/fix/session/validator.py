"""Validates inbound messages against the session protocol and the data dictionary. It changes no session state."""

from collections.abc import Iterable
from typing import Final

from exchange.runtime.times import SECOND_NS, Instant, UtcNs
from gateway.fix.codec.fields import Fields, FieldViolation, parse_seq_num, parse_timestamp, whole_seconds
from gateway.fix.dictionary.data_dictionary import TIMESTAMP
from gateway.fix.dictionary.tags import (
    ADMIN_MSG_TYPES,
    LOGOUT,
    RESEND_REQUEST,
    SEQUENCE_RESET,
    TEST_REQUEST,
    Tag,
)
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.inbound_gap import InboundMessage
from gateway.fix.session.peer_clock import PeerClock
from gateway.fix.session.settings import SessionSettings

_RESEND_TAGS: Final = frozenset((Tag.POSS_DUP_FLAG, Tag.POSS_RESEND, Tag.ORIG_SENDING_TIME))
"""Header tags that are also accepted in the body. Some engines, such as asyncfix, append them to a resent message."""
_PROTOCOL_TAGS: Final = {
    TEST_REQUEST: (Tag.TEST_REQ_ID,),
    RESEND_REQUEST: (Tag.BEGIN_SEQ_NO, Tag.END_SEQ_NO),
    SEQUENCE_RESET: (Tag.NEW_SEQ_NO,),
}
"""The tags that the session protocol needs, by MsgType. They are required even if the dictionary says otherwise."""


class MessageValidator:
    """The checks of one session. Each `validate` method returns the first violation, or None."""

    def __init__(self, settings: SessionSettings, clock: PeerClock | None = None) -> None:
        self._settings = settings
        self._clock = clock
        self._dictionary = settings.dictionary
        self.application_types = settings.application_types
        self._max_skew_ns = settings.limits.sending_time_skew_s * SECOND_NS

    def accepts(self, msg_type: bytes) -> bool:
        """Whether this is an application MsgType that the session accepts."""
        accepted = self.application_types
        return (
            msg_type not in ADMIN_MSG_TYPES
            and (accepted is None or msg_type in accepted)
            and (msg_type in self._dictionary.messages or self._dictionary.is_standard_type(msg_type))
        )

    def is_fast_path(self, fields: Fields, expected: int, now: Instant) -> bool:
        """Return whether a message can take the fast path.

        It must be a valid application message, have the expected MsgSeqNum, and need no special handling. A false
        negative is harmless: the slow path produces the same outcome.
        """
        msg_type, sending_time = fields[Tag.MSG_TYPE], fields.get(Tag.SENDING_TIME, b"")
        return (
            self.accepts(msg_type)
            and Tag.POSS_DUP_FLAG not in fields
            and Tag.APPL_VER_ID not in fields
            and fields.get(Tag.SENDER_COMP_ID) == self._settings.target_comp_id
            and fields.get(Tag.TARGET_COMP_ID) == self._settings.sender_comp_id
            and parse_seq_num(fields, Tag.MSG_SEQ_NUM) == expected
            and self.has_valid_times(sending_time, sending_time, now)
            and self._validate_body(msg_type, fields) is None
        )

    def has_valid_times(self, sending_time: bytes, timestamp: bytes, now: Instant) -> bool:
        """Return whether a message's times are valid for the fast path.

        `timestamp`, from the body, must be well formed. `sending_time` must be close to our clock, or be old only
        because the message was delayed.

        Only whole seconds are compared. So the limit here is one second stricter than `sending_time_skew_s`, and the
        slow path decides the borderline cases.
        """
        sent = whole_seconds(sending_time) * SECOND_NS
        is_accurate = abs(sent - now.wall) <= self._max_skew_ns - SECOND_NS or self._is_only_delayed(sent, now)
        return is_accurate and (timestamp == sending_time or whole_seconds(timestamp) >= 0)

    def _is_only_delayed(self, sending_time: UtcNs, now: Instant) -> bool:
        """Whether an old SendingTime is due to a delay, and not to the peer's clock.

        `sending_time_skew_s` is meant to catch a wrong clock. A delay must not trigger it, because we may have caused
        the delay ourselves.
        """
        is_past = 0 <= sending_time < now.wall - SECOND_NS
        return is_past and self._clock is not None and self._clock.is_only_delayed(sending_time, self._max_skew_ns, now)

    def validate_origin(self, fields: Fields, now: Instant) -> FieldViolation | None:
        """Check the CompIDs and the accuracy of SendingTime. A violation ends the session (FIX 4.4 vol. 2)."""
        ours, theirs = self._settings.sender_comp_id, self._settings.target_comp_id
        if fields.get(Tag.SENDER_COMP_ID, theirs) != theirs or fields.get(Tag.TARGET_COMP_ID, ours) != ours:
            return FieldViolation(SessionRejectReason.COMP_ID_PROBLEM, b"", "", fields)
        sending_time = parse_timestamp(fields.get(Tag.SENDING_TIME, b""))
        is_late = 0 <= sending_time < now.wall - self._max_skew_ns and not self._settings.allow_late_messages
        if (is_late and not self._is_only_delayed(sending_time, now)) or sending_time > now.wall + self._max_skew_ns:
            return FieldViolation(SessionRejectReason.SENDING_TIME_ACCURACY, b"", "", fields)
        return None

    def validate(self, message: InboundMessage) -> FieldViolation | None:
        """Check a message's header and body. `validate_origin` and the caller check the rest, such as the MsgSeqNum.

        The body of a Logout is not checked, so that a Logout is always answered.
        """
        fields = message.fields
        violation = message.violation or self.validate_header(fields)
        if violation is not None:
            return violation
        msg_type = fields[Tag.MSG_TYPE]
        if msg_type != LOGOUT:
            violation = _find_missing(_PROTOCOL_TAGS.get(msg_type, ()), fields) or self._validate_body(msg_type, fields)
        return violation or validate_poss_dup(msg_type, fields)

    def validate_header(self, fields: Fields) -> FieldViolation | None:
        """Check the presence and format of the header fields (FIX 4.4 vol. 2, standard header)."""
        if missing := _find_missing((Tag.SENDER_COMP_ID, Tag.TARGET_COMP_ID, Tag.SENDING_TIME), fields):
            return missing
        if whole_seconds(fields[Tag.SENDING_TIME]) < 0:
            return _invalid_format(Tag.SENDING_TIME, fields)
        if fields.get(Tag.POSS_DUP_FLAG, b"N") not in (b"Y", b"N"):
            return _invalid_value(Tag.POSS_DUP_FLAG, "neither Y nor N", fields)
        version = self._dictionary.appl_ver_id
        if version and self._dictionary.messages and fields.get(Tag.APPL_VER_ID, version) != version:
            detail = f"allowed: {version.decode()}"
            return FieldViolation(SessionRejectReason.UNSUPPORTED_APPL_VERSION, Tag.APPL_VER_ID, detail, fields)
        return None

    def _validate_body(self, msg_type: bytes, fields: Fields) -> FieldViolation | None:
        """Check for missing, misplaced, undefined and invalid fields (FIX 4.4 vol. 2, message tables)."""
        dictionary = self._dictionary
        definition = dictionary.messages.get(msg_type)
        if definition is None:
            return None
        tags, required, groups = definition
        if missing := _find_missing(required, fields):
            return missing
        definitions, header_tags, ignored = dictionary.fields, dictionary.header_tags, self._settings.ignored_tags
        for tag in required:  # a bad required timestamp is reported first, even if it is in `ignored_tags`
            if definitions[tag].type == TIMESTAMP and whole_seconds(fields[tag]) < 0:
                return _invalid_format(tag, fields)
        # Skip the values of administrative messages, because the code that uses each value checks it. The loop also
        # skips group counts, which the parser has checked.
        checks_values = msg_type not in ADMIN_MSG_TYPES
        in_body = False
        for tag, value in fields.items():
            if tag in header_tags:
                if in_body and tag not in _RESEND_TAGS:
                    return FieldViolation(SessionRejectReason.TAG_OUT_OF_ORDER, tag, "", fields)
                continue
            in_body = True
            if tag in ignored:
                continue
            if tag not in tags:
                if code := self._settings.policy.validate_undefined_tag(dictionary, msg_type, tag):
                    return FieldViolation(code, tag, "", fields)
            elif checks_values and tag not in groups and (field := definitions.get(tag)):
                if (pattern := field.pattern) is None:
                    if field.type == TIMESTAMP and tag not in required and whole_seconds(value) < 0:
                        return _invalid_format(tag, fields)
                elif not pattern.fullmatch(value):
                    is_well_formed = field.format is None or field.format.fullmatch(value)
                    return _invalid_value(tag, "", fields) if is_well_formed else _invalid_format(tag, fields)
        return None

    def validate_sequence_reset(self, fields: Fields, expected: int) -> FieldViolation | None:
        """Check a SequenceReset-Reset.

        The setting `allow_sequence_reset` must permit it, and its NewSeqNo(36) must be at least the expected MsgSeqNum
        (FIX 4.4 vol. 2).
        """
        new_seq_no = parse_seq_num(fields, Tag.NEW_SEQ_NO)
        if not self._settings.allow_sequence_reset:
            return FieldViolation(SessionRejectReason.RESET_NOT_ALLOWED, b"", "", fields)
        if new_seq_no < 0:
            return _invalid_format(Tag.NEW_SEQ_NO, fields)
        if new_seq_no < expected:
            return _invalid_value(b"", f"{new_seq_no} is below the expected {expected}", fields)
        return None


def validate_gap_fill(fields: Fields, msg_seq_num: int) -> FieldViolation | None:
    """Check an in-sequence SequenceReset-GapFill."""
    new_seq_no = parse_seq_num(fields, Tag.NEW_SEQ_NO)
    if fields.get(Tag.GAP_FILL_FLAG) != b"Y":
        return _invalid_value(Tag.GAP_FILL_FLAG, "neither Y nor N", fields)
    if new_seq_no < 0:
        return _invalid_format(Tag.NEW_SEQ_NO, fields)
    if new_seq_no <= msg_seq_num:
        return _invalid_value(Tag.NEW_SEQ_NO, f"{new_seq_no} is not above MsgSeqNum {msg_seq_num}", fields)
    return None


def validate_resend_request(fields: Fields, last_sent: int) -> FieldViolation | None:
    """Check the range of a ResendRequest against the last MsgSeqNum sent."""
    begin, end = parse_seq_num(fields, Tag.BEGIN_SEQ_NO), parse_seq_num(fields, Tag.END_SEQ_NO)
    if begin < 0 or end < 0:
        return _invalid_format(Tag.BEGIN_SEQ_NO if begin < 0 else Tag.END_SEQ_NO, fields)
    if not 1 <= begin <= last_sent:
        detail = f"{begin} is not between 1 and the last MsgSeqNum sent, {last_sent}"
        return _invalid_value(Tag.BEGIN_SEQ_NO, detail, fields)
    if 0 < end < begin:
        return _invalid_value(Tag.END_SEQ_NO, "below BeginSeqNo(7)", fields)
    return None


def validate_poss_dup(msg_type: bytes, fields: Fields) -> FieldViolation | None:
    """Check OrigSendingTime(122) of a possible duplicate.

    A SequenceReset is not checked, because a gap fill may omit the tag (FIX 4.4 vol. 2).
    """
    if fields.get(Tag.POSS_DUP_FLAG) != b"Y" or msg_type == SEQUENCE_RESET:
        return None
    if missing := _find_missing((Tag.ORIG_SENDING_TIME,), fields):
        return missing
    original = parse_timestamp(fields[Tag.ORIG_SENDING_TIME])
    if original < 0:
        return _invalid_format(Tag.ORIG_SENDING_TIME, fields)
    if 0 <= parse_timestamp(fields.get(Tag.SENDING_TIME, b"")) < original:
        return FieldViolation(SessionRejectReason.SENDING_TIME_ACCURACY, b"", "", fields)
    return None


def _find_missing(tags: Iterable[bytes], fields: Fields) -> FieldViolation | None:
    for tag in tags:
        if tag not in fields:
            return FieldViolation(SessionRejectReason.REQUIRED_TAG_MISSING, tag, "", fields)
    return None


def _invalid_format(tag: bytes, fields: Fields) -> FieldViolation:
    return FieldViolation(SessionRejectReason.INCORRECT_DATA_FORMAT, tag, "", fields)


def _invalid_value(tag: bytes, detail: str, fields: Fields) -> FieldViolation:
    return FieldViolation(SessionRejectReason.VALUE_INCORRECT, tag, detail, fields)

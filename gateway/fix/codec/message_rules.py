"""Validates a message's tags and values, independently of session state. Sans-I/O."""

import re
from collections.abc import Callable, Iterable
from operator import itemgetter
from typing import Final, NamedTuple

from gateway.fix.codec.fields import Fields, FieldViolation, parse_timestamp, parse_unsigned, printable_value
from gateway.fix.codec.order_tags import CHECKED_TYPES, ORDER_TAGS, TAG_NAMES
from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.message_table import Part, fields, inbound_messages
from gateway.fix.dictionary.standard_tags import data_types, tags_by_type, values
from gateway.fix.dictionary.tags import (
    APPLICATION_MSG_TYPES,
    GROUPS,
    HEADER_TAGS,
    LOGOUT,
    ORDER_CANCEL_REQUEST,
    ORDER_STATUS_REQUEST,
    SEQUENCE_RESET,
)
from gateway.fix.dictionary.version import Version
from gateway.fix.instant import NANOSECONDS_PER_SECOND, Instant
from gateway.fix.limits import Limits
from gateway.fix.reject_reasons import Reason, SessionRejectReason

FIXT: Final = Version.FIX_5_0_SP2.begin_string.encode()
DEFAULT_APPL_VER_ID: Final = b"1137"
SP2: Final = b"9"
"""ApplVerID(1128) and DefaultApplVerID(1137) of FIX 5.0 SP2 (FIXT 1.1)."""
ANY_VALUE: Final = rb"[^\x01]+"

_SENDING_TIME: Final = b"52"
_RESEND_TAGS: Final = frozenset((b"43", b"97", b"122"))
"""Header tags that are accepted anywhere, because some engines, such as asyncfix, append them on a resend."""
_LAST_TAGS: Final = {Version.FIX_4_2: 446, Version.FIX_4_4: 956, Version.FIX_5_0_SP2: 50_002}
_USER_DEFINED: Final = range(5_000, 40_000)
"""Tags reserved for agreement between counterparties (FIX 4.4 vol. 1, user defined fields)."""
_LAST_CHECKED: Final = 956
"""FIX 5.0 SP2 has thousands of tags above it, whose values the session does not check."""

_NUMBER = rb"-?(?:\d++(?:\.\d*+)?|\.\d++)"
_DATE = rb"\d{4}(?:0[1-9]|1[0-2])(?:0[1-9]|[12]\d|3[01])"
_FORMATS: Final = {
    "BOOLEAN": rb"[YN]",
    "CHAR": rb"[^\x01]",
    "DAYOFMONTH": rb"0?[1-9]|[12]\d|3[01]",
    "FLOAT": _NUMBER,
    "INT": rb"-?\d++",
    "LENGTH": rb"\d++",
    "LOCALMKTDATE": _DATE,
    "MONTHYEAR": rb"\d{4}(?:0[1-9]|1[0-2])(?:\d\d|w[1-5])?",
    "NUMINGROUP": rb"\d++",
}
"""The pattern for each data type (FIX 4.4 vol. 1, data types). Timestamps are parsed instead."""


class _TagRule(NamedTuple):
    """Patterns for a tag's data format and allowed values. None means unrestricted."""

    format: re.Pattern[bytes] | None
    values: re.Pattern[bytes] | None
    is_timestamp: bool = False


class MessageRules:
    """The validation rules of one FIX version for the messages that the venue accepts."""

    def __init__(self, version: Version) -> None:
        self.application_types = APPLICATION_MSG_TYPES[version]
        self._version = version
        inbound = list(inbound_messages(version, Dialect.EXTENDED))
        timestamps = {field.number for field in fields(version, Dialect.EXTENDED) if field.type == "UTCTIMESTAMP"}
        # Order validation checks OrderQty(38), and OrigClOrdID(41), which is optional if OrderID(37) is given.
        self._required = {
            message.msg_type.encode(): tuple(b"%d" % part.tag for part in message.parts if part.required)
            for message in inbound
        }
        self._timestamps = {
            message.msg_type.encode(): tuple(
                b"%d" % part.tag for part in message.parts if part.required and part.tag in timestamps
            )
            for message in inbound
        }
        standard_tags = tags_by_type()
        self._tags = {
            message.msg_type.encode(): _encode_tags(
                (*_top_level_tags(message.parts), *standard_tags.get(message.msg_type, ()))
            )
            for message in inbound
        }
        self._session_types = frozenset(message.msg_type.encode() for message in inbound if message.is_admin)
        self.inbound_types = self.application_types | {message.msg_type.encode() for message in inbound}
        """The version's application types and all accepted types, including those of the extended dialect."""

    # Fast path.

    def fast_path_getter(self, msg_type: bytes) -> Callable[[Fields], tuple[bytes, ...]]:
        """Return a getter for the fast-path checks: four header tags, a timestamp and the required tags.

        The getter raises KeyError if a tag is missing.
        """
        timestamp = self.timestamp_tag(msg_type)
        return itemgetter(b"49", b"56", b"34", _SENDING_TIME, timestamp, *self._required.get(msg_type, ()))

    def timestamp_tag(self, msg_type: bytes) -> bytes:
        """Return the tag of a message type's required timestamp, or SendingTime if it has none."""
        timestamps = self._timestamps.get(msg_type) or (_SENDING_TIME,)
        assert len(timestamps) == 1, "the fast path checks one timestamp"
        return timestamps[0]

    # Validation.

    def validate(
        self, msg_type: bytes, fields: Fields, ignored: frozenset[bytes] = frozenset()
    ) -> FieldViolation | None:
        """Return the first violation that rejects the message but keeps the session. `ignored` tags are exempt.

        Only the header of a Logout is validated, so that it is answered regardless of its body.
        """
        violation = self.validate_header(fields)
        if violation is not None or msg_type == LOGOUT:
            return violation
        for tag in self._required.get(msg_type, ()):
            if tag not in fields:
                return FieldViolation(SessionRejectReason.REQUIRED_TAG_MISSING, tag, "", fields)
        for tag in self._timestamps.get(msg_type, ()):
            if parse_timestamp(fields[tag]) < 0:
                return FieldViolation(SessionRejectReason.INCORRECT_DATA_FORMAT, tag, "", fields)
        return self.validate_body(msg_type, fields, ignored)

    def validate_header(self, fields: Fields) -> FieldViolation | None:
        """Return the first missing or invalid header field, if any (FIX 4.4 vol. 2, standard header)."""
        for tag in (b"49", b"56", _SENDING_TIME):
            if tag not in fields:
                return FieldViolation(SessionRejectReason.REQUIRED_TAG_MISSING, tag, "", fields)
        if parse_timestamp(fields[_SENDING_TIME]) < 0:
            return FieldViolation(SessionRejectReason.INCORRECT_DATA_FORMAT, _SENDING_TIME, "", fields)
        if fields.get(b"43", b"N") not in (b"Y", b"N"):
            return FieldViolation(SessionRejectReason.VALUE_INCORRECT, b"43", "neither Y nor N", fields)
        if fields.get(b"1128", SP2) != SP2:
            return FieldViolation(SessionRejectReason.UNSUPPORTED_APPL_VERSION, b"1128", "", fields)
        return None

    def validate_body(self, msg_type: bytes, fields: Fields, ignored: frozenset[bytes]) -> FieldViolation | None:
        """Return the first misplaced, undefined or invalid field, if any (FIX 4.4 vol. 2, message tables)."""
        tags = self._tags.get(msg_type)
        if tags is None:
            return None
        in_body = False
        for tag, value in fields.items():
            if tag in HEADER_TAGS:
                if in_body and tag not in _RESEND_TAGS:
                    return FieldViolation(SessionRejectReason.TAG_OUT_OF_ORDER, tag, "", fields)
                continue
            in_body = True
            if tag in ignored:
                continue
            reject_reason = (
                self._validate_value(msg_type, tag, value) if tag in tags else self._validate_unknown_tag(msg_type, tag)
            )
            if reject_reason is not None:
                return FieldViolation(reject_reason, tag, "", fields)
        return None

    def _validate_value(self, msg_type: bytes, tag: bytes, value: bytes) -> SessionRejectReason | None:
        """Validate a value. The session checks administrative messages itself, and the parser checks group counts."""
        rule = _TAG_RULES.get(tag)
        if rule is None or tag in GROUPS or msg_type in self._session_types:
            return None
        if rule.is_timestamp:
            return SessionRejectReason.INCORRECT_DATA_FORMAT if parse_timestamp(value) < 0 else None
        if rule.format is not None and not rule.format.fullmatch(value):
            return SessionRejectReason.INCORRECT_DATA_FORMAT
        if rule.values is not None and not rule.values.fullmatch(value):
            return SessionRejectReason.VALUE_INCORRECT
        if tag == b"530" and value > b"7" and self._version is not Version.FIX_5_0_SP2:
            # The report must repeat the value, which FIX 4.4 does not define.
            return SessionRejectReason.VALUE_INCORRECT
        return None

    def _validate_unknown_tag(self, msg_type: bytes, tag: bytes) -> SessionRejectReason | None:
        """Return the reject reason, if any, for a tag that this message lacks in both FIX 4.2 and FIX 4.4."""
        number = int(tag)
        is_extension = number in _USER_DEFINED or (number > _LAST_CHECKED and (tag in TAG_NAMES or tag in ORDER_TAGS))
        if is_extension and msg_type in CHECKED_TYPES:
            return None  # clients send these in any version; the allow-list decides, and its reject has the ClOrdID
        if is_extension and tag in ORDER_TAGS and msg_type in (ORDER_CANCEL_REQUEST, ORDER_STATUS_REQUEST):
            return None  # a client that adds an informational tag to every request must be able to cancel its orders
        if number > _LAST_TAGS[self._version] or number in _USER_DEFINED:
            return SessionRejectReason.INVALID_TAG_NUMBER
        if number <= _LAST_CHECKED:
            return SessionRejectReason.TAG_NOT_DEFINED
        # FIXT has no such tags; messages of FIX 5.0 SP2 have them.
        return SessionRejectReason.INVALID_TAG_NUMBER if msg_type in self._session_types else None


def value_pattern(tag: bytes) -> bytes | None:
    """Return the pattern of a tag's valid values in an application message; None if a pattern is not enough."""
    rule = _TAG_RULES.get(tag)
    if rule is None:
        return ANY_VALUE
    pattern = rule.values or rule.format
    return None if pattern is None else b"(?:%b)" % pattern.pattern


def _top_level_tags(parts: Iterable[Part]) -> list[int]:
    return [part.tag for part in parts]


def _encode_tags(tags: Iterable[int]) -> frozenset[bytes]:
    return frozenset(b"%d" % tag for tag in tags)


def _tag_rules() -> dict[bytes, _TagRule]:
    allowed = values()
    rules = {}
    for tag, type_ in data_types().items():
        pattern = _FORMATS.get(type_)
        rules[b"%d" % tag] = _TagRule(pattern and re.compile(pattern), None, type_ == "UTCTIMESTAMP")  # type: ignore[arg-type]
    for tag, texts in allowed.items():
        one = b"|".join(re.escape(text.encode()) for text in texts)
        if all(len(text) == 1 for text in texts):
            one = b"[%b]" % re.escape("".join(texts)).encode()
        type_rule = rules.get(b"%d" % tag)
        is_multi_value = data_types().get(tag) == "MULTIPLEVALUESTRING"
        pattern = rb"(?:%b)(?: (?:%b))*" % (one, one) if is_multi_value else one
        rules[b"%d" % tag] = _TagRule(None if type_rule is None else type_rule.format, re.compile(pattern))
    return rules


_TAG_RULES: Final = _tag_rules()
_EXPECTED: Final = (
    {field.number: field.type for field in fields(Version.FIX_4_4, Dialect.EXTENDED)}
    | data_types()
    | {tag: "one of " + " ".join(texts) for tag, texts in values().items()}
    | {530: "1 or 7"}  # the defined values differ between FIX versions
)
"""The valid values of each tag, or its FIX data type."""


def describe_invalid_value(tag: bytes, fields: Fields) -> str:
    """Return the detail for a session Reject of a value: the tag, the value received and what FIX defines."""
    expected = _EXPECTED.get(int(tag), "a valid value").replace("UTCTIMESTAMP", "YYYYMMDD-HH:MM:SS[.sss]")
    return f"tag {tag.decode()} is {printable_value(fields, tag)}; expected {expected}"


def validate_poss_dup(msg_type: bytes, fields: Fields) -> FieldViolation | None:
    """Validate OrigSendingTime(122) of a possible duplicate. A gap fill may omit it (FIX 4.4 vol. 2)."""
    if fields.get(b"43") != b"Y" or msg_type == SEQUENCE_RESET:
        return None
    if b"122" not in fields:
        return FieldViolation(SessionRejectReason.REQUIRED_TAG_MISSING, b"122", "", fields)
    original = parse_timestamp(fields[b"122"])
    if original < 0:
        return FieldViolation(SessionRejectReason.INCORRECT_DATA_FORMAT, b"122", "", fields)
    if 0 <= parse_timestamp(fields.get(_SENDING_TIME, b"")) < original:
        return FieldViolation(SessionRejectReason.SENDING_TIME_ACCURACY, b"", "", fields)
    return None


RULES: Final = {version.begin_string.encode(): MessageRules(version) for version in Version}
"""The rules for each BeginString(8)."""


def validate_logon_fields(limits: Limits, begin_string: bytes, fields: Fields, now: Instant) -> Reason | None:
    """Return the reject text for a Logon's fields; empty if they are valid."""
    if abs(parse_timestamp(fields[_SENDING_TIME]) - now.wall) > limits.sending_time_skew_s * NANOSECONDS_PER_SECOND:
        return SessionRejectReason.CLOCK_TOO_FAR_OFF.format(limits.sending_time_skew_s)
    lowest, highest = limits.heart_bt_int_min_s, limits.heart_bt_int_max_s
    heart_bt_int = parse_unsigned(fields.get(b"108", b""), 9)
    options = (
        ("DefaultApplVerID", b"1137", begin_string != FIXT or fields.get(b"1137") == SP2, "9"),
        ("EncryptMethod", b"98", fields.get(b"98") == b"0", "0"),
        ("HeartBtInt", b"108", lowest <= heart_bt_int <= highest, f"{lowest} to {highest} seconds"),
        ("ResetSeqNumFlag", b"141", fields.get(b"141", b"N") in (b"Y", b"N"), "Y or N"),
        ("MaxMessageSize", b"383", fields.get(b"383", b"0").isdigit(), "a number of bytes"),
        ("NextExpectedMsgSeqNum", b"789", parse_unsigned(fields.get(b"789", b"1"), 18) > 0, "a sequence number from 1"),
    )
    for name, tag, is_valid, allowed in options:
        if not is_valid:
            return describe_invalid_option(name, tag, fields, allowed)
    return None


def describe_invalid_option(name: str, tag: bytes, fields: Fields, allowed: str) -> Reason:
    """Return the Text(58) that rejects a Logon option: its tag, the value received and the values allowed."""
    value = printable_value(fields, tag)
    received = " is missing" if value is None else f"={value}"
    return SessionRejectReason.INVALID_LOGON_OPTION.format(
        detail=f"{name}({tag.decode()}){received}; allowed: {allowed}"
    )

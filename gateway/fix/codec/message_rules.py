"""What a message must have and may have, whatever the session's state. Pure."""

import re
from collections.abc import Callable, Iterable
from operator import itemgetter
from typing import Final, NamedTuple

from gateway.fix.codec.fields import FieldFault, Fields, parse_timestamp, printable_value, whole_number
from gateway.fix.codec.order_tags import CHECKED_TYPES, ORDER_TAGS, TAG_NAMES
from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.message_table import Part, fields, taken_messages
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
from gateway.fix.reject_reasons import SessionRejectReason

FIXT: Final = Version.FIX_5_0_SP2.begin_string.encode()
DEFAULT_APPL_VER_ID: Final = b"1137"
SP2: Final = b"9"
"""ApplVerID(1128) and DefaultApplVerID(1137) of FIX 5.0 SP2 (FIXT 1.1)."""
ANY_VALUE: Final = rb"[^\x01]+"

_SENDING_TIME: Final = b"52"
_SAY_AGAIN: Final = frozenset((b"43", b"97", b"122"))
"""What says that a message is sent again may stand anywhere: asyncfix, for one, adds it at the end."""
_LAST_TAGS: Final = {Version.FIX_4_2: 446, Version.FIX_4_4: 956, Version.FIX_5_0_SP2: 50_002}
_USER_DEFINED: Final = range(5_000, 40_000)
"""Tags that no version has: members and venues agree on them (FIX 4.4 vol. 1, user defined fields)."""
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
"""How values of a type are written (FIX 4.4 vol. 1, data types). Timestamps are read instead."""


class _TagRule(NamedTuple):
    """Patterns for the format of a tag's value, and for what it may say; both None: anything, if it is no timestamp."""

    format: re.Pattern[bytes] | None
    values: re.Pattern[bytes] | None
    is_timestamp: bool = False


class MessageRules:
    """What a version of FIX demands of the messages that the venue takes."""

    def __init__(self, version: Version) -> None:
        self.application_types = APPLICATION_MSG_TYPES[version]
        self._version = version
        taken = list(taken_messages(version, Dialect.EXTENDED))
        timestamps = {field.number for field in fields(version, Dialect.EXTENDED) if field.type == "UTCTIMESTAMP"}
        # OrderQty(38) is left to the rules for orders, and so is OrigClOrdID(41), which OrderID(37) may stand for.
        self._required = {
            message.msg_type.encode(): tuple(b"%d" % part.tag for part in message.parts if part.required)
            for message in taken
        }
        self._timestamps = {
            message.msg_type.encode(): tuple(
                b"%d" % part.tag for part in message.parts if part.required and part.tag in timestamps
            )
            for message in taken
        }
        passed_over = tags_by_type()
        self._tags = {
            message.msg_type.encode(): _in_bytes((*_top(message.parts), *passed_over.get(message.msg_type, ())))
            for message in taken
        }
        self._session_types = frozenset(message.msg_type.encode() for message in taken if message.is_admin)
        self.taken_types = self.application_types | {message.msg_type.encode() for message in taken}
        """The extended dialect has some of FIX 5.0 SP2 in FIX 4.4."""

    # What makes a message plain.

    def plain_tags(self, msg_type: bytes) -> Callable[[Fields], tuple[bytes, ...]]:
        """Fetches what decides whether a message is plain: four tags of the header, a timestamp, and the required ones.

        KeyError when one is missing.
        """
        timestamp = self.timestamp_tag(msg_type)
        return itemgetter(b"49", b"56", b"34", _SENDING_TIME, timestamp, *self._required.get(msg_type, ()))

    def timestamp_tag(self, msg_type: bytes) -> bytes:
        """The timestamp in the body of a type; of one without, SendingTime."""
        timestamps = self._timestamps.get(msg_type) or (_SENDING_TIME,)
        assert len(timestamps) == 1, "the quick path checks one timestamp"
        return timestamps[0]

    # What is wrong with one.

    def fault(self, msg_type: bytes, fields: Fields, ignored: frozenset[bytes] = frozenset()) -> FieldFault | None:
        """The first fault that costs a message, not the session; `ignored` tags are never at fault.

        A Logout has none but in its header: it is answered whatever it says.
        """
        fault = self.header_fault(fields)
        if fault is not None or msg_type == LOGOUT:
            return fault
        for tag in self._required.get(msg_type, ()):
            if tag not in fields:
                return FieldFault(SessionRejectReason.REQUIRED_TAG_MISSING, tag, "", fields)
        for tag in self._timestamps.get(msg_type, ()):
            if parse_timestamp(fields[tag]) < 0:
                return FieldFault(SessionRejectReason.INCORRECT_DATA_FORMAT, tag, "", fields)
        return self.body_fault(msg_type, fields, ignored)

    def header_fault(self, fields: Fields) -> FieldFault | None:
        """A required tag of the header that is missing, or says what it cannot (FIX 4.4 vol. 2, standard header)."""
        for tag in (b"49", b"56", _SENDING_TIME):
            if tag not in fields:
                return FieldFault(SessionRejectReason.REQUIRED_TAG_MISSING, tag, "", fields)
        if parse_timestamp(fields[_SENDING_TIME]) < 0:
            return FieldFault(SessionRejectReason.INCORRECT_DATA_FORMAT, _SENDING_TIME, "", fields)
        if fields.get(b"43", b"N") not in (b"Y", b"N"):
            return FieldFault(SessionRejectReason.VALUE_INCORRECT, b"43", "neither Y nor N", fields)
        if fields.get(b"1128", SP2) != SP2:
            return FieldFault(SessionRejectReason.UNSUPPORTED_APPL_VERSION, b"1128", "", fields)
        return None

    def body_fault(self, msg_type: bytes, fields: Fields, ignored: frozenset[bytes]) -> FieldFault | None:
        """A tag that stands where it may not, or says what it may not (FIX 4.4 vol. 2, message tables)."""
        tags = self._tags.get(msg_type)
        if tags is None:
            return None
        in_body = False
        for tag, value in fields.items():
            if tag in HEADER_TAGS:
                if in_body and tag not in _SAY_AGAIN:
                    return FieldFault(SessionRejectReason.TAG_OUT_OF_ORDER, tag, "", fields)
                continue
            in_body = True
            if tag in ignored:
                continue
            reject_reason = (
                self._validate_value(msg_type, tag, value) if tag in tags else self._rejection_of(msg_type, tag)
            )
            if reject_reason is not None:
                return FieldFault(reject_reason, tag, "", fields)
        return None

    def _validate_value(self, msg_type: bytes, tag: bytes, value: bytes) -> SessionRejectReason | None:
        """What the session itself reads it checks when it reads it; a group's count was checked with its entries."""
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
            return (
                SessionRejectReason.VALUE_INCORRECT
            )  # the report must repeat the value, which FIX 4.4 does not define
        return None

    def _rejection_of(self, msg_type: bytes, tag: bytes) -> SessionRejectReason | None:
        """Of a tag that the message does not have in any version that the venue knows whole."""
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
    """What the value of a tag in an application message matches if it is right; None where no pattern can say so."""
    rule = _TAG_RULES.get(tag)
    if rule is None:
        return ANY_VALUE
    pattern = rule.values or rule.format
    return None if pattern is None else b"(?:%b)" % pattern.pattern


def _top(parts: Iterable[Part]) -> list[int]:
    return [part.tag for part in parts]


def _in_bytes(tags: Iterable[int]) -> frozenset[bytes]:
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
        of_type = rules.get(b"%d" % tag)
        several = data_types().get(tag) == "MULTIPLEVALUESTRING"
        pattern = rb"(?:%b)(?: (?:%b))*" % (one, one) if several else one
        rules[b"%d" % tag] = _TagRule(None if of_type is None else of_type.format, re.compile(pattern))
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


def duplicate_fault(msg_type: bytes, fields: Fields) -> FieldFault | None:
    """What is wrong with the first sending time of a possible duplicate (FIX 4.4 vol. 2, OrigSendingTime).

    A gap fill need not have one.
    """
    if fields.get(b"43") != b"Y" or msg_type == SEQUENCE_RESET:
        return None
    if b"122" not in fields:
        return FieldFault(SessionRejectReason.REQUIRED_TAG_MISSING, b"122", "", fields)
    original = parse_timestamp(fields[b"122"])
    if original < 0:
        return FieldFault(SessionRejectReason.INCORRECT_DATA_FORMAT, b"122", "", fields)
    if 0 <= parse_timestamp(fields.get(_SENDING_TIME, b"")) < original:
        return FieldFault(SessionRejectReason.SENDING_TIME_ACCURACY, b"", "", fields)
    return None


RULES: Final = {version.begin_string.encode(): MessageRules(version) for version in Version}
"""By BeginString(8)."""


def logon_fault(limits: Limits, begin_string: bytes, fields: Fields, now: Instant) -> str:
    """What is wrong with a Logon's own fields, as the text of its rejection; empty: nothing."""
    if abs(parse_timestamp(fields[_SENDING_TIME]) - now.wall) > limits.sending_time_skew_s * NANOSECONDS_PER_SECOND:
        return SessionRejectReason.CLOCK_TOO_FAR_OFF.text(limits.sending_time_skew_s)
    if fields.get(b"464") == b"Y":
        return SessionRejectReason.TEST_MESSAGE.text()
    lowest, highest = limits.heart_bt_int_min_s, limits.heart_bt_int_max_s
    heart_bt_int = whole_number(fields.get(b"108", b""), 9)
    options = (
        ("DefaultApplVerID", b"1137", begin_string != FIXT or fields.get(b"1137") == SP2, "9"),
        ("EncryptMethod", b"98", fields.get(b"98") == b"0", "0"),
        ("HeartBtInt", b"108", lowest <= heart_bt_int <= highest, f"{lowest} to {highest} seconds"),
        ("ResetSeqNumFlag", b"141", fields.get(b"141", b"N") in (b"Y", b"N"), "Y or N"),
        ("MaxMessageSize", b"383", fields.get(b"383", b"0").isdigit(), "a number of bytes"),
        ("TestMessageIndicator", b"464", fields.get(b"464", b"N") == b"N", "N"),
        ("NextExpectedMsgSeqNum", b"789", whole_number(fields.get(b"789", b"1"), 18) > 0, "a sequence number from 1"),
        ("CancelOnDisconnect", b"8013", fields.get(b"8013", b"N") in (b"Y", b"N"), "Y or N"),
    )
    for name, tag, is_valid, allowed in options:
        if not is_valid:
            return describe_invalid_option(name, tag, fields, allowed)
    return ""


def describe_invalid_option(name: str, tag: bytes, fields: Fields, allowed: str) -> str:
    """Return the Text(58) that rejects a Logon option: its tag, the value received and the values allowed."""
    value = printable_value(fields, tag)
    received = " is missing" if value is None else f"={value}"
    return SessionRejectReason.INVALID_LOGON_OPTION.text(detail=f"{name}({tag.decode()}){received}; allowed: {allowed}")

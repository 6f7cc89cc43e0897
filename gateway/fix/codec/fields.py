"""Parses a message body into {tag: value}, and parses timestamps and decimal numbers.

The fast path splits on delimiters. Data fields, groups, repeated tags and empty values need the slow path, which reads
field by field and reports violations. Both paths give the same result for any message that the fast path accepts.
"""

from calendar import timegm
from datetime import UTC, datetime
from typing import NamedTuple

from gateway.fix.dictionary.tags import CREDENTIAL_TAGS, DATA_TAGS, DATES, GROUPS
from gateway.fix.instant import NANOSECONDS_PER_SECOND
from gateway.fix.reject_reasons import SessionRejectReason

Fields = dict[bytes, bytes]
"""Raw tags and values. The value of a group's count tag holds the count, an SOH and the raw entries."""

SOH = b"\x01"

_LAST_TAG = 956
"""The highest tag in FIX 4.4 (vol. 6, fields by tag). Higher tags use the slow path."""
SIMPLE_TAGS = (
    frozenset(b"%d" % tag for tag in range(1, _LAST_TAG + 1))
    .difference(DATA_TAGS, GROUPS)
    .difference((b"8", b"9", b"10"))
)
"""Tags whose value ends at the next SOH and that introduce no data field or group."""
_TEXT = bytes(byte for byte in range(256) if byte not in b"=\x01")
_DELIMITERS = b"=\x01"
_FRAMING_TAGS = (b"8", b"9", b"35")
_MAX_VIOLATIONS = 64
"""Parsing stops after this many violations, because each costs more than a valid field."""
MAX_ECHO_BYTES = 64
"""A reject text or log line repeats at most this many bytes of a value."""
_TAG_DIGITS = 9
"""The maximum length of a tag. FIX engines store tags and RefTagID(371) in 32 bits."""


class FieldViolation(NamedTuple):
    """An invalid field in a message. `fields` holds the parsed fields, with the first value of a repeated tag.

    `reject_reason` is None for a garbled message, which is ignored and consumes no MsgSeqNum. `detail` may be empty.
    """

    reject_reason: SessionRejectReason | None
    tag: bytes
    detail: str
    fields: Fields


def split_fields(body: bytes) -> Fields | FieldViolation:
    """Parse a frame's body, which starts at 35= and ends with SOH.

    Never raises: an invalid message yields a FieldViolation (FIX 4.4 vol. 2, Reject).
    """
    parts = body.replace(b"=", SOH).split(SOH)
    part = iter(parts)
    fields = dict(zip(part, part))  # noqa: B905 (one iterator twice pairs neighbours; the last part is empty)
    if (
        # The pairing above is correct only if = and SOH strictly alternate.
        body.translate(None, _TEXT) == _DELIMITERS * len(fields)
        and all(fields.values())
        and SIMPLE_TAGS.issuperset(fields)
    ):
        return fields
    return _read_fields(body)


class _InvalidFieldError(Exception):  # internal control flow; callers get a FieldViolation
    def __init__(self, reject_reason: SessionRejectReason | None, tag: bytes, detail: str = "") -> None:
        super().__init__(tag)
        self.reject_reason = reject_reason
        self.tag = tag
        self.detail = detail


def _read_fields(body: bytes) -> Fields | FieldViolation:
    """Parse field by field (the slow path), reading data fields by length and groups by count."""
    fields: Fields = {}
    violation: FieldViolation | None = None
    violations = at = 0
    while at < len(body) and violations < _MAX_VIOLATIONS:
        next_field = body.find(SOH, at) + 1 or len(body)
        try:
            at = _add_field(body, at, fields)
        except _InvalidFieldError as error:
            # Report the first violation, but keep parsing to find MsgSeqNum(34). Garbling takes precedence, unless an
            # invalid data length means that data is being misread as fields.
            found = FieldViolation(error.reject_reason, error.tag, error.detail, fields)
            if violation is None or (error.reject_reason is None and violation.tag not in DATA_TAGS):
                violation = found
            at = next_field
            violations += 1
    return fields if violation is None else violation


def _add_field(body: bytes, at: int, fields: Fields) -> int:
    """Add the field at offset `at`, with its data field or group. Return the offset of the next field."""
    tag, value, at = _read_field(body, at)
    if tag in fields or tag == b"8" or tag == b"9":
        # A second BeginString, BodyLength or MsgType garbles the message (FIX 4.4 vol. 2, message integrity).
        raise _InvalidFieldError(None if tag in _FRAMING_TAGS else SessionRejectReason.TAG_REPEATED, tag)
    fields[tag] = value
    if tag == b"10":
        raise _InvalidFieldError(SessionRejectReason.TAG_OUT_OF_ORDER, tag)
    if tag in DATA_TAGS:
        data_tag, data, at = _read_data(body, at, tag, value)
        if data_tag in fields:
            raise _InvalidFieldError(SessionRejectReason.TAG_REPEATED, data_tag)
        fields[data_tag] = data
    elif tag in GROUPS:
        begin, at = at, _skip_group(body, at, tag, value)
        fields[tag] = value + SOH + body[begin:at]
    return at


def _read_field(body: bytes, at: int) -> tuple[bytes, bytes, int]:
    """Return (tag, value, offset of the next field). Raises _InvalidFieldError; the caller then skips the field."""
    end = body.find(SOH, at)
    if end < 0:
        end = len(body)
    tag, equals, value = body[at:end].partition(b"=")
    if not equals or not tag.isdigit() or tag[0] == 0x30 or len(tag) > _TAG_DIGITS:
        raise _InvalidFieldError(SessionRejectReason.INVALID_TAG_NUMBER, tag if _fits_ref_tag_id(tag) else b"")
    if not value:
        raise _InvalidFieldError(SessionRejectReason.TAG_WITHOUT_VALUE, tag)
    return tag, value, end + 1


def _fits_ref_tag_id(tag: bytes) -> bool:
    """Whether an invalid tag is a number that fits in RefTagID(371)."""
    return tag.removeprefix(b"-").isdigit() and len(tag) <= _TAG_DIGITS


def _read_data(body: bytes, at: int, length_tag: bytes, length: bytes) -> tuple[bytes, bytes, int]:
    """Read the data field after a length field: exactly `length` bytes, then SOH (FIX 4.4 vol. 1, data)."""
    expected = DATA_TAGS[length_tag] + b"="
    if not body.startswith(expected, at):
        raise _InvalidFieldError(SessionRejectReason.TAG_OUT_OF_ORDER, length_tag, "its data field does not follow")
    begin = at + len(expected)
    end = begin + parse_unsigned(length, 9)
    if end < begin or body[end : end + 1] != SOH:
        raise _InvalidFieldError(SessionRejectReason.INCORRECT_DATA_FORMAT, length_tag, "not the length of the data")
    return expected[:-1], body[begin:end], end + 1


def _skip_group(body: bytes, at: int, count_tag: bytes, count: bytes) -> int:
    """Validate a group and return its end offset. Each entry starts with the delimiter tag and repeats no tag."""
    first_tag, members = GROUPS[count_tag]
    expected = parse_unsigned(count, 5)
    if expected < 0:
        raise _InvalidFieldError(SessionRejectReason.INCORRECT_DATA_FORMAT, count_tag, "not a whole number")
    seen: set[bytes] = set()
    entries = 0
    while at < len(body):
        tag = body[at : body.find(b"=", at)]
        if tag not in members:
            break
        tag, value, at = _read_field(body, at)
        if tag == first_tag or (count_tag == DATES and (not entries or tag in seen)):
            entries += 1
            seen.clear()
        elif not entries or tag in seen:
            raise _InvalidFieldError(SessionRejectReason.GROUP_FIELDS_OUT_OF_ORDER, tag)
        seen.add(tag)
        if tag in GROUPS:
            at = _skip_group(body, at, tag, value)
        elif tag in DATA_TAGS:
            data_tag, _, at = _read_data(body, at, tag, value)
            seen.add(data_tag)
    if entries != expected:
        raise _InvalidFieldError(SessionRejectReason.GROUP_COUNT_MISMATCH, count_tag)
    return at


def printable_value(fields: Fields, tag: bytes) -> str | None:
    """Return a tag's value, escaped and truncated for a log line or Text(58); None if the tag is absent.

    Credentials are redacted. A value is cut at `=`, because after a wrong delimiter it may include a password field.
    """
    if tag not in fields:
        return None
    if tag in CREDENTIAL_TAGS:
        return "<redacted>"
    start = fields[tag][:MAX_ECHO_BYTES].partition(b"=")[0]
    return ascii(start.decode("latin-1"))[1:-1] + ("" if start == fields[tag] else "...")


def parse_unsigned(text: bytes, digits: int) -> int:
    """Parse a non-negative integer of at most `digits` digits; -1 if invalid. Leading zeros are allowed."""
    if text.isdigit() and len(text) <= digits:
        return int(text)
    return -1


_TIMESTAMP_CACHE_SECONDS = 1_024
_seconds_of_text: dict[bytes, int] = {}
_text_of_seconds: dict[int, bytes] = {}
TIMESTAMP_UNITS = {
    17: NANOSECONDS_PER_SECOND,
    **{18 + decimals: int(10 ** (9 - decimals)) for decimals in range(1, 10)},
}
"""The resolution of a timestamp in nanoseconds, by the length of its text."""


def parse_timestamp(text: bytes) -> int:
    """Parse `YYYYMMDD-HH:MM:SS` with 0 to 9 decimals into nanoseconds since 1970 UTC; -1 if invalid.

    Second 60 is allowed (FIX 4.4 vol. 1, UTCTimestamp: leap seconds) and counts as the second after 59.
    """
    seconds = whole_seconds(text)
    if seconds < 0:
        return -1
    return seconds * NANOSECONDS_PER_SECOND + int(text[18:] or b"0") * TIMESTAMP_UNITS[len(text)]


def whole_seconds(text: bytes) -> int:
    """Parse a timestamp like `parse_timestamp`, but return whole seconds; -1 if invalid."""
    seconds = _seconds_of_text.get(text[:17])
    if seconds is None:
        seconds = _parse_seconds(text[:17])
    length = len(text)
    if length == 17 or (length in TIMESTAMP_UNITS and text[17] == 0x2E and text[18:].isdigit()):
        return seconds
    return -1


def _parse_seconds(text: bytes) -> int:
    digits = text[:8] + text[9:11] + text[12:14] + text[15:17]
    if len(text) != 17 or not digits.isdigit() or text[8] != 0x2D or text[11] != 0x3A or text[14] != 0x3A:
        return -1
    try:
        day = datetime(int(text[:4]), int(text[4:6]), int(text[6:8]), tzinfo=UTC)
    except ValueError:
        return -1
    hour, minute, second = int(text[9:11]), int(text[12:14]), int(text[15:17])
    if hour > 23 or minute > 59 or second > 60 or day.year < 1970:
        return -1
    seconds = timegm(day.timetuple()) + hour * 3600 + minute * 60 + second
    if len(_seconds_of_text) >= _TIMESTAMP_CACHE_SECONDS:
        _seconds_of_text.clear()
    _seconds_of_text[text] = seconds
    return seconds


def timestamp_text(nanoseconds: int) -> bytes:
    """Format a UTCTimestamp, truncated to microseconds."""
    seconds, rest = divmod(nanoseconds, NANOSECONDS_PER_SECOND)
    text = _text_of_seconds.get(seconds)
    if text is None:
        text = _render_seconds(seconds)
    return b"%b%06d" % (text, rest // 1_000)


def _render_seconds(seconds: int) -> bytes:
    moment = datetime.fromtimestamp(seconds, UTC)
    text = moment.strftime("%Y%m%d-%H:%M:%S.").encode("ascii")
    if len(_text_of_seconds) >= _TIMESTAMP_CACHE_SECONDS:
        _text_of_seconds.clear()
    _text_of_seconds[seconds] = text
    return text


DECIMAL_DIGITS = 18
"""The maximum number of digits in a decimal value."""


LARGEST_UNITS = 2**63 - 1
"""The maximum number of ticks or lots in a record."""

LARGEST_DECIMALS = 30
"""The maximum number of decimal places in a tick size or lot size."""

_POWERS_OF_TEN: tuple[int, ...] = tuple(int(10**power) for power in range(LARGEST_DECIMALS + 1))


class NotANumberError(ValueError):
    """Text that is not digits with at most one point, or has too many digits."""


class OffUnitError(ValueError):
    """A number that is not a whole multiple of its unit."""


def parse_units(text: bytes, mantissa: int, decimals: int) -> int:
    """Convert decimal text to an exact count of units of mantissa / 10**decimals (architecture, rule 9).

    Raises NotANumberError unless the text is ASCII digits with at most one point, within DECIMAL_DIGITS and
    LARGEST_UNITS. Raises OffUnitError if the value is not a multiple of the unit.
    """
    whole, _, fraction = text.partition(b".")
    digits = whole + fraction
    if not digits.isdigit() or len(digits) > DECIMAL_DIGITS:
        raise NotANumberError(text)
    value = int(digits)
    places = len(fraction)
    if places < decimals:
        value *= _POWERS_OF_TEN[decimals - places]
    elif places > decimals:
        # Trailing zeros beyond the unit's decimals change nothing; any other digit is between two units.
        value, remainder = divmod(value, _POWERS_OF_TEN[places - decimals])
        if remainder:
            raise OffUnitError(text)
    units, remainder = divmod(value, mantissa)
    if units > LARGEST_UNITS:
        raise NotANumberError(text)
    if remainder:
        raise OffUnitError(text)
    return units

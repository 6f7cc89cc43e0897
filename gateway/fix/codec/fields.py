"""The fields of one message: bytes between `9=..|` and `10=` into {tag: value}, and the grammars of their values.

The quick path is a split; whatever it cannot vouch for (a data field, a group, a repeated tag, an empty value) goes
through the slow path, which reads field by field and says what is wrong. Both give the same answer where both may.
"""

from calendar import timegm
from datetime import UTC, datetime
from typing import NamedTuple

from gateway.fix.dictionary.tags import CREDENTIAL_TAGS, DATA_TAGS, DATES, GROUPS
from gateway.fix.instant import NANOSECONDS_PER_SECOND
from gateway.fix.reject_reasons import SessionRejectReason

Fields = dict[bytes, bytes]
"""Tag to value, both as they came. The entries of a repeating group stand in the value of its count tag.

There they follow the count and an SOH, as they came.
"""

SOH = b"\x01"

_LAST_TAG = 956
"""FIX 4.4 ends here (vol. 6, fields by tag). Higher tags are other people's: taken by the slow path, and ignored."""
PLAIN_TAGS = (
    frozenset(b"%d" % tag for tag in range(1, _LAST_TAG + 1))
    .difference(DATA_TAGS, GROUPS)
    .difference((b"8", b"9", b"10"))
)
"""Tags whose value is just what stands up to the next SOH, with nothing that must follow."""
_TEXT = bytes(byte for byte in range(256) if byte not in b"=\x01")
_DELIMITERS = b"=\x01"
_FRAMING_TAGS = (b"8", b"9", b"35")
_FAULTS_READ = 64
"""Behind so many faults nothing more of a message is read: each costs more than a sound field."""
MAX_ECHO_BYTES = 64
"""A reject text or log line repeats at most this many bytes of a value."""
_TAG_DIGITS = 9
"""Longest tag read: engines hold tags, and RefTagID(371), in 32 bits."""


class FieldFault(NamedTuple):
    """A message with a faulty field. `fields` holds what was read, of a repeated tag the first value.

    `reject_reason` is None for a garbled message, which is ignored and uses no number; `detail` may be empty.
    """

    reject_reason: SessionRejectReason | None
    tag: bytes
    detail: str
    fields: Fields


def split_fields(body: bytes) -> Fields | FieldFault:
    """The fields of a frame's body, which starts at 35= and ends with SOH.

    Never raises: a fault comes back as a value with its rejection (FIX 4.4 vol. 2, Reject).
    """
    parts = body.replace(b"=", SOH).split(SOH)
    part = iter(parts)
    fields = dict(zip(part, part))  # noqa: B905 (one iterator twice pairs neighbours; the last part is empty)
    if (
        # What is left without the text shows that each = and each SOH stands where the pairing above took it to be.
        body.translate(None, _TEXT) == _DELIMITERS * len(fields)
        and all(fields.values())
        and PLAIN_TAGS.issuperset(fields)
    ):
        return fields
    return _read_fields(body)


class _Faulty(Exception):  # noqa: N818 (control flow inside this file: the fault leaves as a value)
    def __init__(self, reject_reason: SessionRejectReason | None, tag: bytes, detail: str = "") -> None:
        super().__init__(tag)
        self.reject_reason = reject_reason
        self.tag = tag
        self.detail = detail


def _read_fields(body: bytes) -> Fields | FieldFault:
    """The slow path: one field after the other, data by its length, groups by their count."""
    fields: Fields = {}
    fault: FieldFault | None = None
    faults = at = 0
    while at < len(body) and faults < _FAULTS_READ:
        following = body.find(SOH, at) + 1 or len(body)
        try:
            at = _take_field(body, at, fields)
        except _Faulty as faulty:
            # The first fault is the one reported, and reading goes on: MsgSeqNum(34) may lie behind it. Only a garbled
            # message outranks it, unless lengths no longer tell fields from data.
            found = FieldFault(faulty.reject_reason, faulty.tag, faulty.detail, fields)
            if fault is None or (faulty.reject_reason is None and fault.tag not in DATA_TAGS):
                fault = found
            at = following
            faults += 1
    return fields if fault is None else fault


def _take_field(body: bytes, at: int, fields: Fields) -> int:
    """Add the field at `at`, with the data or the group that belongs to it. Where the next one starts."""
    tag, value, at = _read_field(body, at)
    if tag in fields or tag == b"8" or tag == b"9":
        # A second BeginString, BodyLength or MsgType garbles the message (FIX 4.4 vol. 2, message integrity).
        raise _Faulty(None if tag in _FRAMING_TAGS else SessionRejectReason.TAG_REPEATED, tag)
    fields[tag] = value
    if tag == b"10":
        raise _Faulty(SessionRejectReason.TAG_OUT_OF_ORDER, tag)
    if tag in DATA_TAGS:
        data_tag, data, at = _read_data(body, at, tag, value)
        if data_tag in fields:
            raise _Faulty(SessionRejectReason.TAG_REPEATED, data_tag)
        fields[data_tag] = data
    elif tag in GROUPS:
        begin, at = at, _skip_group(body, at, tag, value)
        fields[tag] = value + SOH + body[begin:at]
    return at


def _read_field(body: bytes, at: int) -> tuple[bytes, bytes, int]:
    """(tag, value, where the next field starts). Raises _Faulty, leaving the caller to step over the field."""
    end = body.find(SOH, at)
    if end < 0:
        end = len(body)
    tag, equals, value = body[at:end].partition(b"=")
    if not equals or not tag.isdigit() or tag[0] == 0x30 or len(tag) > _TAG_DIGITS:
        raise _Faulty(SessionRejectReason.INVALID_TAG_NUMBER, tag if _is_tag_to_name(tag) else b"")
    if not value:
        raise _Faulty(SessionRejectReason.TAG_WITHOUT_VALUE, tag)
    return tag, value, end + 1


def _is_tag_to_name(tag: bytes) -> bool:
    """Whether a bad tag is at least a number that fits into RefTagID(371)."""
    return tag.removeprefix(b"-").isdigit() and len(tag) <= _TAG_DIGITS


def _read_data(body: bytes, at: int, length_tag: bytes, length: bytes) -> tuple[bytes, bytes, int]:
    """The data field announced by a length field: exactly so many bytes, then SOH (FIX 4.4 vol. 1, data)."""
    expected = DATA_TAGS[length_tag] + b"="
    if not body.startswith(expected, at):
        raise _Faulty(SessionRejectReason.TAG_OUT_OF_ORDER, length_tag, "its data field does not follow")
    begin = at + len(expected)
    end = begin + whole_number(length, 9)
    if end < begin or body[end : end + 1] != SOH:
        raise _Faulty(SessionRejectReason.INCORRECT_DATA_FORMAT, length_tag, "not the length of the data")
    return expected[:-1], body[begin:end], end + 1


def _skip_group(body: bytes, at: int, count_tag: bytes, count: bytes) -> int:
    """Where a repeating group ends. Its first tag begins each entry, and no tag comes twice in one entry."""
    first_tag, members = GROUPS[count_tag]
    expected = whole_number(count, 5)
    if expected < 0:
        raise _Faulty(SessionRejectReason.INCORRECT_DATA_FORMAT, count_tag, "not a whole number")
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
            raise _Faulty(SessionRejectReason.GROUP_FIELDS_OUT_OF_ORDER, tag)
        seen.add(tag)
        if tag in GROUPS:
            at = _skip_group(body, at, tag, value)
        elif tag in DATA_TAGS:
            data_tag, _, at = _read_data(body, at, tag, value)
            seen.add(data_tag)
    if entries != expected:
        raise _Faulty(SessionRejectReason.GROUP_COUNT_MISMATCH, count_tag)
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


def whole_number(text: bytes, digits: int) -> int:
    """A plain non-negative int of at most so many digits, leading zeros allowed (as engines pad); else -1."""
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
"""By the length of the whole text: what the last digit counts, in nanoseconds."""


def parse_timestamp(text: bytes) -> int:
    """Nanoseconds since 1970 UTC of `YYYYMMDD-HH:MM:SS` with 0 to 9 fraction digits; -1 if it is none.

    Second 60 is allowed (FIX 4.4 vol. 1, UTCTimestamp: leap seconds) and counts as the second after 59.
    """
    seconds = whole_seconds(text)
    if seconds < 0:
        return -1
    return seconds * NANOSECONDS_PER_SECOND + int(text[18:] or b"0") * TIMESTAMP_UNITS[len(text)]


def whole_seconds(text: bytes) -> int:
    """The whole seconds of what `parse_timestamp` takes; -1 for what it does not take."""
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
    """UTCTimestamp in microseconds, rounded down."""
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
"""Longest decimal number read: so many digits. Longer ones are not numbers of this venue."""


LARGEST_UNITS = 2**63 - 1
"""Most ticks or lots that a record carries."""

LARGEST_DECIMALS = 30
"""Most decimals a unit may have."""

_POWERS_OF_TEN: tuple[int, ...] = tuple(int(10**power) for power in range(LARGEST_DECIMALS + 1))


class NotANumberError(ValueError):
    """Text that is not digits with at most one point, or has too many digits."""


class OffUnitError(ValueError):
    """A number that is not a whole multiple of its unit."""


def parse_units(text: bytes, mantissa: int, decimals: int) -> int:
    """How many units of mantissa / 10**decimals a decimal text is, exactly (architecture, rule 9).

    Raises NotANumberError for anything but ASCII digits with at most one point, for more than DECIMAL_DIGITS digits and
    for more than LARGEST_UNITS; OffUnitError for a number between two units.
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
        value, between = divmod(value, _POWERS_OF_TEN[places - decimals])
        if between:
            raise OffUnitError(text)
    units, between = divmod(value, mantissa)
    if units > LARGEST_UNITS:
        raise NotANumberError(text)
    if between:
        raise OffUnitError(text)
    return units

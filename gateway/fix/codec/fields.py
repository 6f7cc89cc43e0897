"""Parses and encodes field values: integers, timestamps, decimal numbers and repeating groups."""

from calendar import timegm
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from exchange.runtime.times import MICROSECOND_NS, SECOND_NS, UtcNs, UtcSeconds
from gateway.fix.dictionary.tags import CREDENTIAL_TAGS
from gateway.fix.reject_reasons import SessionRejectReason

Fields = dict[bytes, bytes]
"""The fields of a message: each raw value by its tag. For a repeating group, the count tag maps to a Group."""

SOH = b"\x01"

MAX_ECHO_BYTES = 64
"""The maximum number of bytes of a received value that a reject text or log line quotes."""
SEQ_NUM_DIGITS = 18
"""The maximum number of digits in a sequence number."""


class FieldViolation(NamedTuple):
    """An invalid field in a message.

    `reject_reason` is None if the field makes the message garbled. A garbled message is ignored and consumes no
    MsgSeqNum. `detail` may be empty. `fields` holds the fields that could be parsed, with only the first value of a
    repeated tag.
    """

    reject_reason: SessionRejectReason | None
    tag: bytes
    detail: str
    fields: Fields


def encode_fields(*fields: tuple[bytes, bytes | int | None]) -> bytes:
    """Encode (tag, value) pairs. A value that is None or empty is omitted, because FIX forbids empty fields."""
    return b"".join(
        b"%b=%b\x01" % (tag, b"%d" % value if isinstance(value, int) else value)
        for tag, value in fields
        if value is not None and value != b""
    )


def encode_tags(tags: Iterable[int]) -> tuple[bytes, ...]:
    """Convert tag numbers to bytes, as used for the keys of Fields, and drop duplicates."""
    return tuple(b"%d" % tag for tag in dict.fromkeys(tags))


def parse_seq_num(fields: Fields, tag: bytes) -> int:
    """Return the value of a sequence number field; -1 if it is absent or invalid."""
    return parse_unsigned(fields.get(tag, b""), SEQ_NUM_DIGITS)


def printable_value(fields: Fields, tag: bytes) -> str | None:
    """Return a tag's value, escaped and truncated for a log line or Text(58); None if the tag is absent.

    Credentials are redacted.
    """
    if tag not in fields:
        return None
    return "<redacted>" if tag in CREDENTIAL_TAGS else escape_value(fields[tag])


def escape_value(value: bytes) -> str:
    """Escape and truncate an untrusted value.

    The value is also cut off at its first `=`. If the sender used a wrong delimiter, the value runs on into the
    following fields, which may include a password.
    """
    start = value[:MAX_ECHO_BYTES].partition(b"=")[0]
    return ascii(start.decode("latin-1"))[1:-1] + ("" if start == value else "...")


def parse_unsigned(text: bytes, digits: int) -> int:
    """Parse a non-negative integer of at most `digits` digits; -1 if invalid. Leading zeros are allowed."""
    if text.isdigit() and len(text) <= digits:
        return int(text)
    return -1


MILLISECOND_DECIMALS = 3
MICROSECOND_DECIMALS = 6
"""The number of decimals of a second in a timestamp with millisecond or microsecond precision."""

_TIMESTAMP_CACHE_SECONDS = 1_024
_seconds_of_text: dict[bytes, UtcSeconds] = {}
_text_of_seconds: dict[UtcSeconds, bytes] = {}
TIMESTAMP_UNITS = {
    17: SECOND_NS,
    **{18 + decimals: int(10 ** (9 - decimals)) for decimals in range(1, 10)},
}
"""The resolution of a timestamp in nanoseconds, by the length of its text."""


def parse_timestamp(text: bytes) -> UtcNs:
    """Parse `YYYYMMDD-HH:MM:SS` with 0 to 9 decimals; -1 if invalid.

    Second 60 is allowed (FIX 4.4 vol. 1, UTCTimestamp: leap seconds) and counts as the second after 59.
    """
    seconds = whole_seconds(text)
    if seconds < 0:
        return -1
    return seconds * SECOND_NS + int(text[18:] or b"0") * TIMESTAMP_UNITS[len(text)]


def whole_seconds(text: bytes) -> UtcSeconds:
    """Parse a timestamp like `parse_timestamp`, but return whole seconds; -1 if invalid."""
    seconds = _seconds_of_text.get(text[:17])
    if seconds is None:
        seconds = _parse_seconds(text[:17])
    length = len(text)
    if length == 17 or (length in TIMESTAMP_UNITS and text[17] == 0x2E and text[18:].isdigit()):
        return seconds
    return -1


def _parse_seconds(text: bytes) -> UtcSeconds:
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


def timestamp_text(nanoseconds: UtcNs) -> bytes:
    """Format a UTCTimestamp, truncated to microseconds."""
    seconds, rest = divmod(nanoseconds, SECOND_NS)
    text = _text_of_seconds.get(seconds)
    if text is None:
        text = _render_seconds(seconds)
    return b"%b%06d" % (text, rest // MICROSECOND_NS)


def _render_seconds(seconds: UtcSeconds) -> bytes:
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
    """The text is not a plain decimal number (digits with at most one point), or it is too long or too large."""


class OffUnitError(ValueError):
    """The number is not a whole multiple of the tick size or lot size."""


def parse_units(text: bytes, mantissa: int, decimals: int) -> int:
    """Convert decimal text to an exact number of ticks or lots (architecture, rule 9).

    The unit is mantissa / 10**decimals. For example, a tick of 0.05 has mantissa 5 and 2 decimals, so `1.25` gives 25.

    The text must be at most DECIMAL_DIGITS ASCII digits, with at most one point. The result must be at most
    LARGEST_UNITS. Raises NotANumberError otherwise. Raises OffUnitError if the value is not a multiple of the unit.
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
        # The text has more decimals than the unit. The extra digits must all be zeros.
        value, remainder = divmod(value, _POWERS_OF_TEN[places - decimals])
        if remainder:
            raise OffUnitError(text)
    units, remainder = divmod(value, mantissa)
    if units > LARGEST_UNITS:
        raise NotANumberError(text)
    if remainder:
        raise OffUnitError(text)
    return units


class Group(bytes):
    """A parsed repeating group, which Fields stores under the group's count tag.

    As bytes, it is the count, an SOH and the entries as they were received.
    """

    entries: list[Fields]


def group_entries(fields: Fields, count_tag: bytes) -> Sequence[Fields]:
    """Return the entries of a repeating group, or an empty sequence if the group is absent.

    `fields` is a message or, for a nested group, an entry of the outer group. Raises ValueError if the tag is present
    but the dictionary does not define it as a group.
    """
    value = fields.get(count_tag)
    if value is None:
        return ()
    if not isinstance(value, Group):
        raise ValueError(f"tag {count_tag.decode()} was not parsed as a group; use a dictionary that defines it")
    return value.entries

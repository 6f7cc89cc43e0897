"""Splits a FIX message into fields and groups, and validates the values of FIX fields and CSV columns.

Unlike the FIX engine's parser, this module needs no dictionary to notice a repeated tag or a wrong data length. Each
`parse_*` function takes the `name` of the field, and raises a BookingError with that name if the value is invalid.
"""

import re
from collections.abc import Mapping
from decimal import Decimal
from functools import lru_cache
from itertools import pairwise

from exchange.runtime.times import UtcNs
from gateway.fix.codec.fields import parse_timestamp
from gateway.fix.dictionary.tags import DATA_TAGS, Tag
from ordinal.dropcopy.booking.entry import Action, BookingError

_STRUCTURAL_TAGS = frozenset((*DATA_TAGS, Tag.NO_SIDES))
_NOT_SEPARATORS = bytes(set(range(256)).difference(b"=\x01"))

SIDES = {"1": "buy", "2": "sell", "3": "buy", "4": "sell", "5": "sell", "6": "sell"}
"""The direction of each value of Side(54). Buy minus, sell plus and short sales count as ordinary buys and sells."""
_MAX_TEXT = 255
_AMOUNT = re.compile(r"-?(?:[0-9]{1,30}(?:\.[0-9]{0,30})?|\.[0-9]{1,30})")
_CURRENCY = re.compile(r"[!-*,-~]{0,32}")


class Fields(dict[bytes, str]):
    """The values of a message, or of one side of a TradeCaptureReport, by tag.

    The values of a repeated tag are joined with SOH, which every `parse_*` function rejects. An unknown repeating group
    therefore causes an error only if it repeats a tag that booking reads.
    """

    __slots__ = ("all_tags", "all_values")

    def __init__(self, tags: list[bytes], values: list[str]) -> None:
        dict.__init__(self, zip(tags, values))  # noqa: B905 - the keyword would slow every message
        self.all_tags, self.all_values = tags, values
        if len(self) < len(tags):
            by_tag: dict[bytes, list[str]] = {}
            for tag, value in zip(tags, values, strict=True):
                by_tag.setdefault(tag, []).append(value)
            self.update((tag, "\x01".join(each)) for tag, each in by_tag.items() if len(each) > 1)

    def read_group(self, first_tag: bytes, *other_tags: bytes) -> list[dict[bytes, str]]:
        """Return the given tags of each entry of a repeating group. Raise BookingError if one is misplaced."""
        entries: list[dict[bytes, str]] = []
        for tag, value in zip(self.all_tags, self.all_values, strict=True):
            if tag == first_tag:
                entries.append({tag: value})
            elif tag in other_tags:
                if not entries or tag in entries[-1]:
                    raise build_error(
                        f"tag {tag.decode()}", value, f"expected it once after each tag {first_tag.decode()}"
                    )
                entries[-1][tag] = value
        return entries


def split_message(raw: bytes) -> tuple[Fields, list[Fields]]:
    """Return a message's fields, and separately those of each side in NoSides(552).

    Raises BookingError if a data field does not have its declared length.
    """
    separators = raw.translate(None, _NOT_SEPARATORS)
    if separators.count(b"=\x01") * 2 == len(separators):  # the usual case: no value contains `=` or SOH
        parts = raw.replace(b"\x01", b"=")
        fields = Fields(parts.split(b"=")[:-1:2], parts.decode("latin-1").split("=")[1::2])
        if fields.keys().isdisjoint(_STRUCTURAL_TAGS):
            return fields, []
    tags, values = _split_with_data(raw)
    group = tags.index(Tag.NO_SIDES) if Tag.NO_SIDES in tags else len(tags)
    # Fields after the group end up in its last entry.
    starts = [index for index in range(group, len(tags)) if tags[index] == Tag.SIDE]
    sides = [Fields(tags[start:end], values[start:end]) for start, end in pairwise([*starts, len(tags)])]
    for side in sides:
        side.pop(Tag.LAST_LIQUIDITY_IND, None)  # a field of the whole message, even if it follows the group
    return Fields(tags, values), sides


def _split_with_data(raw: bytes) -> tuple[list[bytes], list[str]]:
    """Return the tags and the values. Each data field is read by its length, because it may contain SOH."""
    tags, values, offset = [], [], 0
    while (end := raw.find(b"\x01", offset)) >= 0:
        tag, _, value = raw[offset:end].partition(b"=")
        if data_tag := DATA_TAGS.get(tag):
            start = end + 1 + len(data_tag + b"=")
            is_announced = value.isdigit() and len(value) < 10 and raw.startswith(data_tag + b"=", end + 1)
            if not is_announced or not raw.startswith(b"\x01", start + int(value)):
                expected = f"expected the length of a following tag {data_tag.decode()}"
                raise build_error(f"tag {tag.decode()}", value.decode("latin-1"), expected)
            end = start + int(value)
            tag, value = data_tag, raw[start:end]
        tags.append(tag)
        values.append(value.decode("latin-1"))
        offset = end + 1
    return tags, values


def build_error(name: str, value: str | None, remedy: str) -> BookingError:
    """Return the error for an invalid value. A value that contains SOH comes from a repeated tag."""
    if not value:
        shown = "missing"
    elif "\x01" in value:
        shown = "repeated"
    else:
        shown = ascii(value[:64])
    return BookingError(f"{name} is {shown}; {remedy}")


def parse_text(name: str, value: str | None) -> str:
    """Validate and return an identifier. SQLite and PostgreSQL must both be able to store and index it."""
    if not value or len(value) > _MAX_TEXT or "\x01" in value or "\0" in value:
        raise build_error(name, value, f"expected one value of at most {_MAX_TEXT} characters")
    return value


def parse_optional_text(name: str, value: str | None) -> str | None:
    """Return an identifier, or None if it is absent."""
    return parse_text(name, value) if value else None


def parse_currency(name: str, value: str) -> str:
    """Return a currency code, which may be empty."""
    if not _CURRENCY.fullmatch(value):
        raise build_error(name, value, "expected a currency code of at most 32 characters, without spaces or +")
    return value


def parse_choice[T](name: str, value: str | None, choices: Mapping[str, T]) -> T:
    """Translate an enumerated value. The empty key of `choices` is the default."""
    try:
        return choices[value or ""]
    except KeyError:
        raise build_error(name, value, f"supported: {', '.join(filter(None, choices))}") from None


@lru_cache(maxsize=4096)
def parse_amount(name: str, value: str | None) -> Decimal:
    """Parse a signed decimal number without an exponent."""
    if not value or not _AMOUNT.fullmatch(value):
        raise build_error(name, value, "expected a decimal number with at most 30 digits on each side of the point")
    return Decimal(value)


@lru_cache(maxsize=4096)
def parse_quantity(name: str, value: str | None, action: Action) -> Decimal:
    """Parse a quantity, which must be positive in a fill and may be zero in other reports."""
    quantity = parse_amount(name, value)
    if quantity < 0 or (action == "fill" and not quantity):
        raise build_error(name, value, "expected a positive quantity")
    return quantity


@lru_cache(maxsize=16)  # consecutive fills often have the same time
def parse_time(name: str, value: str | None) -> UtcNs:
    """Parse a UTCTimestamp. Picoseconds are truncated."""
    text = (value or "").encode()
    time = parse_timestamp(text[:27] if text[27:].isdigit() else text)
    if not 0 <= time < 2**63:
        raise build_error(name, value, "expected a UTC time such as 20260105-12:00:00.123")
    return time

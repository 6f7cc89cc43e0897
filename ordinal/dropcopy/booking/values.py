"""Validates the values of FIX fields and CSV columns. Each function raises BookingError with the field's `name`."""

import re
from collections.abc import Mapping
from decimal import Decimal
from functools import lru_cache
from typing import TypeVar

from ordinal.dropcopy.booking.entry import Action, BookingError
from ordinal.gateway.fix.codec.fields import parse_timestamp

SIDES = {"1": "buy", "2": "sell", "3": "buy", "4": "sell", "5": "sell", "6": "sell"}
"""Side(54). Buy minus, sell plus and short sales move a net position like any other buy or sell."""
_MAX_TEXT = 255
_AMOUNT = re.compile(r"-?(?:[0-9]{1,30}(?:\.[0-9]{0,30})?|\.[0-9]{1,30})")
_CURRENCY = re.compile(r"[!-*,-~]{0,32}")
_T = TypeVar("_T")


def build_error(name: str, value: str | None, remedy: str) -> BookingError:
    """Return the error for an invalid value. SOH separates the values of a repeated tag."""
    shown = "missing" if not value else "repeated" if "\x01" in value else ascii(value[:64])
    return BookingError(f"{name} is {shown}; {remedy}")


def parse_text(name: str, value: str | None) -> str:
    """Return an identifier that both databases can store and index."""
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


def parse_choice(name: str, value: str | None, choices: Mapping[str, _T]) -> _T:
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
    """Parse a positive quantity. In any report but a fill, it may also be zero."""
    quantity = parse_amount(name, value)
    if quantity < 0 or (action == "fill" and not quantity):
        raise build_error(name, value, "expected a positive quantity")
    return quantity


@lru_cache(maxsize=16)  # the fills of one event have one time
def parse_time(name: str, value: str | None) -> int:
    """Parse a UTCTimestamp into nanoseconds since 1970. Picoseconds are truncated."""
    text = (value or "").encode()
    time = parse_timestamp(text[:27] if text[27:].isdigit() else text)
    if not 0 <= time < 2**63:
        raise build_error(name, value, "expected a UTC time such as 20260105-12:00:00.123")
    return time

"""The events to which every file format is converted. Prices and quantities are decimal text."""

import re

from msgspec import Struct

from ordinal.config.tables import format_value
from ordinal.fix_tools.requests import Side, TimeInForce

SYMBOL = re.compile(r"[!-~]{1,32}")
SYMBOL_TEXT = "1 to 32 printable ASCII characters without spaces"
_SECONDS = re.compile(r"[0-9]{1,12}(\.[0-9]*)?")


class NewEvent(Struct, frozen=True):
    """A new order. Later events refer to it by `order_id`, unless that is empty.

    If the recording shows that this order fills the remainder of a resting order, `completes` is that one's `order_id`.
    """

    order_id: str
    symbol: str
    side: Side
    quantity: str
    price: str
    time_in_force: TimeInForce = TimeInForce.DAY
    completes: str = ""


class ReplaceEvent(Struct, frozen=True):
    """A replace. `quantity` is the new total, including the filled quantity. An empty value is left unchanged."""

    order_id: str
    quantity: str
    price: str = ""


class CancelEvent(Struct, frozen=True):
    """A cancel of an order's whole remainder."""

    order_id: str


class Skip(Struct, frozen=True):
    """A valid row for which nothing is sent."""

    reason: str


Event = NewEvent | ReplaceEvent | CancelEvent | Skip


class Row(Struct, frozen=True):
    """An event with its line number, from 1, and its recorded time in seconds."""

    line: int
    time_s: float
    event: Event


class FieldError(ValueError):
    """A field of a row is invalid. The message has the field, the value and the allowed values."""

    def __init__(self, field: str, value: str, allowed: str) -> None:
        problem = f"{format_value(value)} is not allowed" if value else "missing"
        super().__init__(f"{field}: {problem}; allowed: {allowed}")


def check_field(field: str, value: str, pattern: re.Pattern[str], allowed: str) -> str:
    """Return `value`. Raise FieldError unless it matches `pattern`."""
    if not pattern.fullmatch(value):
        raise FieldError(field, value, allowed)
    return value


def parse_time(value: str) -> float:
    """Parse a row's time in seconds. Raise FieldError if it is invalid."""
    return float(check_field("time", value, _SECONDS, "seconds as a decimal number, such as 34200.25"))

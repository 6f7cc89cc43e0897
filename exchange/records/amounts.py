"""Amounts of money: integers in the minor units of an asset. With a scale of 2, 1050 is 10.50."""

from decimal import Context
from typing import Annotated

import msgspec

from exchange.records.codec import MAX_INT, MAX_SCALE

MAX_AMOUNT = 2**127 - 1
"""The largest magnitude: the signed 128-bit range without -2**127, so that every amount can be negated."""

EXACT_DECIMALS = 2 * MAX_SCALE
"""An exact amount is an integer with this many decimal places, which can represent any price times any quantity."""

EXACT_UNITS: tuple[int, ...] = tuple(10 ** (EXACT_DECIMALS - decimals) for decimals in range(EXACT_DECIMALS + 1))
"""By a number of decimal places, the last of them as an exact amount. `EXACT_UNITS[scale]` is one minor unit."""

EXACT = Context(prec=200)
"""A decimal context with enough digits for the product of any amount and any price."""

Scale = Annotated[int, msgspec.Meta(ge=0, le=MAX_SCALE)]
"""A number of decimal places."""

Amount = int | str
"""A stored amount. Write it with `pack_amount` and read it with `int()`.

MessagePack integers end at 64 bits, so a larger amount is stored as decimal digits.
"""

InputAmount = int | Annotated[str, msgspec.Meta(pattern=r"\A-?[1-9][0-9]{0,39}\Z")]
"""An Amount in an input record. Decoding checks that `int()` can read it; the transactor checks its range."""

WideAmount = int | Annotated[str, msgspec.Meta(pattern=r"\A-?[1-9][0-9]{0,149}\Z")]
"""An InputAmount that has room for any price times any quantity, even as an exact amount."""


def pack_amount(amount: int) -> Amount:
    """Return the stored form of an amount."""
    return amount if abs(amount) <= MAX_INT else str(amount)


def to_exact(value: int, decimals: int) -> int:
    """Convert value / 10**decimals to an exact amount."""
    return value * EXACT_UNITS[decimals]


def round_up(exact: int, unit: int) -> int:
    """Convert an exact amount to minor units, rounding up. `unit` is one minor unit as an exact amount."""
    return -(-exact // unit)

"""Amounts of money: integers in the minor units of an asset. With a scale of 2, 1050 is 10.50."""

from decimal import Context
from typing import Annotated

import msgspec

from exchange.records.codec import MAX_INT, MAX_SCALE

MAX_AMOUNT = 2**127 - 1
"""The largest magnitude of an amount. The signed 128-bit value -2**127 is excluded, because it cannot be negated."""

EXACT_DECIMALS = 2 * MAX_SCALE
"""The number of decimal places of an *exact amount*.

An exact amount is an integer in units of 10**-36. That is fine enough for any price times any quantity, so it is never
rounded. 10.50 is 1050 * 10**34, whatever the asset's scale.
"""

EXACT_UNITS: tuple[int, ...] = tuple(10 ** (EXACT_DECIMALS - decimals) for decimals in range(EXACT_DECIMALS + 1))
"""`EXACT_UNITS[n]` is 10**-n as an exact amount. So `EXACT_UNITS[scale]` is one minor unit of an asset."""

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
"""Like InputAmount, but with up to 150 digits. That is enough for any price times any quantity, as an exact amount."""


def pack_amount(amount: int) -> Amount:
    """Return the stored form of an amount."""
    return amount if abs(amount) <= MAX_INT else str(amount)


def to_exact(value: int, decimals: int) -> int:
    """Convert value / 10**decimals to an exact amount."""
    return value * EXACT_UNITS[decimals]


def round_up(exact: int, unit: int) -> int:
    """Convert an exact amount to minor units, rounding up. `unit` is one minor unit as an exact amount."""
    return -(-exact // unit)

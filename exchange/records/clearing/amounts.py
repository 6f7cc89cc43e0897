"""Ledger amounts: integers in the minor units of an asset. With a scale of 2, 1050 is 10.50."""

from typing import Annotated

import msgspec

from exchange.records.codec import MAX_INT

MAX_AMOUNT = 2**127 - 1
"""The largest magnitude: the signed 128-bit range without -2**127, so that every amount can be negated."""

MAX_SCALE = 18

Scale = Annotated[int, msgspec.Meta(ge=0, le=MAX_SCALE)]
"""A number of decimal places."""

Amount = int | str
"""A stored amount. Write it with `pack_amount` and read it with `int()`.

MessagePack integers end at 64 bits, so a larger amount is stored as decimal digits.
"""

InputAmount = int | Annotated[str, msgspec.Meta(pattern=r"\A-?[1-9][0-9]{0,39}\Z")]
"""An Amount in an input record. Decoding checks that `int()` can read it; the transactor checks its range."""


def pack_amount(amount: int) -> Amount:
    """Return the stored form of an amount."""
    return amount if abs(amount) <= MAX_INT else str(amount)


def rescale(value: int, decimals: int, scale: int) -> int:
    """Convert value / 10**decimals to minor units of 10**-scale, rounding half to even."""
    factor: int = 10 ** abs(scale - decimals)
    return value * factor if scale >= decimals else round(value, scale - decimals) // factor

"""Maker and taker fees, which the matcher computes at the fill (docs/venue/fees.md)."""

from typing import Annotated

import msgspec

from exchange.records.amounts import EXACT_DECIMALS, EXACT_UNITS, Scale, WideAmount, pack_amount
from exchange.records.trading.entities import RATE_DECIMALS, Units

_WHOLE: int = 10**RATE_DECIMALS


class SymmetricRate(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """A share of the trade's value times (`max_price` - price) / `max_price`. `max_price` is in the trade's ticks."""

    rate: int
    max_price: Annotated[int, msgspec.Meta(gt=0)]


class Fee(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """One side's fee for a trade: `int(amount) / 10**decimals` of `asset`, which is negative for a rebate.

    `rate` is the share of the trade's value, with RATE_DECIMALS decimal places. In a contract whose `fee_basis` was
    "symmetric" at the fill, it is a SymmetricRate.
    """

    amount: WideAmount
    decimals: Scale
    asset: str
    rate: int | SymmetricRate

    @property
    def is_rebate(self) -> bool:
        """Whether the rate is negative. The amount does not tell, because it may have been rounded to 0."""
        return (self.rate if isinstance(self.rate, int) else self.rate.rate) < 0


def compute_fee(rate: int | SymmetricRate, price: int, lots: int, units: Units, asset: str, decimals: int) -> Fee:
    """Return the fee for `lots` at `price` ticks, rounded towards zero to `decimals` places.

    A fee therefore never exceeds what was reserved for it, and small fills cannot collect a rebate of a whole unit.
    """
    return Fee(pack_amount(apply_rate(rate, price, lots, units, decimals)), decimals, asset, rate)


def apply_rate(rate: int | SymmetricRate, price: int, lots: int, units: Units, decimals: int = EXACT_DECIMALS) -> int:
    """Return the amount of a fee with `decimals` places, rounded towards zero."""
    tick, tick_decimals, lot, lot_decimals = units
    dividend = price * tick * lots * lot * EXACT_UNITS[tick_decimals + lot_decimals]
    divisor = _WHOLE * EXACT_UNITS[decimals]
    if isinstance(rate, int):
        dividend *= rate
    else:
        dividend *= rate.rate * max(0, rate.max_price - price)
        divisor *= rate.max_price
    return dividend // divisor if dividend > 0 else -(-dividend // divisor)

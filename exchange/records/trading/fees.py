"""Maker and taker fees, which the matcher computes at the fill (docs/venue/fees.md)."""

from typing import Annotated

import msgspec

from exchange.records.amounts import EXACT_DECIMALS, EXACT_UNITS, Scale, WideAmount, pack_amount
from exchange.records.trading.entities import RATE_DECIMALS, Units

_WHOLE: int = 10**RATE_DECIMALS


class SymmetricRate(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """A fee rate that applies to the trade's value times (`max_price` - price) / `max_price`.

    The fee per contract is thus symmetric around the middle of the price range: it is the same at 10% and at 90% of
    `max_price`. `max_price` is in the same ticks as the trade's price.
    """

    rate: int
    max_price: Annotated[int, msgspec.Meta(gt=0)]


class Fee(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """One side's fee for a trade: `int(amount) / 10**decimals` of `asset`. A negative amount is a rebate.

    `rate` is the fee as a fraction of the trade's value, with RATE_DECIMALS decimal places. If the contract's
    `fee_basis` was "symmetric" at the time of the fill, `rate` is a SymmetricRate instead.
    """

    amount: WideAmount
    decimals: Scale
    asset: str
    rate: int | SymmetricRate

    @property
    def is_rebate(self) -> bool:
        """Whether this is a rebate. It is judged by the rate's sign, because the amount may have been rounded to 0."""
        return (self.rate if isinstance(self.rate, int) else self.rate.rate) < 0


def compute_fee(rate: int | SymmetricRate, price: int, lots: int, units: Units, asset: str, decimals: int) -> Fee:
    """Return the fee for `lots` at `price` ticks, rounded towards zero to `decimals` places.

    With this rounding, a fee never exceeds the amount that was reserved for it. Nor can a member gain by splitting an
    order into tiny fills whose rebates would each be rounded up.
    """
    return Fee(pack_amount(apply_rate(rate, price, lots, units, decimals)), decimals, asset, rate)


def apply_rate(rate: int | SymmetricRate, price: int, lots: int, units: Units, decimals: int = EXACT_DECIMALS) -> int:
    """Return the fee for `lots` at `price` ticks, as an integer in units of 10**-decimals. Round towards zero."""
    tick, tick_decimals, lot, lot_decimals = units
    dividend = price * tick * lots * lot * EXACT_UNITS[tick_decimals + lot_decimals]
    divisor = _WHOLE * EXACT_UNITS[decimals]
    if isinstance(rate, int):
        dividend *= rate
    else:
        dividend *= rate.rate * max(0, rate.max_price - price)
        divisor *= rate.max_price
    return dividend // divisor if dividend > 0 else -(-dividend // divisor)

"""Maker and taker fees, which the matcher computes at the fill (docs/venue/fees.md)."""

import msgspec

from ordinal.exchange.records.amounts import Scale, WideAmount, pack_amount
from ordinal.exchange.records.trading.entities import RATE_DECIMALS, Units


class Fee(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """One side's fee for a trade: `int(amount) / 10**decimals` of `asset`, which is negative for a rebate.

    `rate` is the share of the trade's value, with RATE_DECIMALS decimal places.
    """

    amount: WideAmount
    decimals: Scale
    asset: str
    rate: int


def compute_fee(rate: int, price: int, lots: int, units: Units, asset: str, decimals: int) -> Fee:
    """Return the fee for `lots` at `price` ticks, rounded towards zero to `decimals` places.

    A fee therefore never exceeds what was reserved for it, and small fills cannot collect a rebate of a whole unit.
    """
    tick, tick_decimals, lot, lot_decimals = units
    value = price * tick * lots * lot * 10**decimals
    amount = value * abs(rate) // 10 ** (tick_decimals + lot_decimals + RATE_DECIMALS)
    return Fee(pack_amount(amount if rate > 0 else -amount), decimals, asset, rate)

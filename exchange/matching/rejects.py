"""The matcher's rejects. The detail gives the rejected value and what is allowed, for Text(58)."""

import msgspec

from ordinal.exchange.matching.book.instrument import Instrument
from ordinal.exchange.records.decimal_text import decimal_text
from ordinal.exchange.records.trading.reject_reasons import ADMISSION_REJECTS, RejectReason


class Reject(msgspec.Struct, frozen=True):
    """The result of a failed validation."""

    reason: RejectReason
    detail: str = ""

    @property
    def consumes_cl_ord_id(self) -> bool:
        """Whether the rejected request's ClOrdID is added to the participant's history."""
        return self.reason not in ADMISSION_REJECTS and self.reason is not RejectReason.DUPLICATE_CL_ORD_ID


def build_reject(reason: RejectReason, instrument: Instrument, quantity: int | None, price: int | None) -> Reject:
    """Return a Reject, with the allowed range if the quantity (lots) or price (ticks) is outside it."""
    tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = instrument.units
    if reason is RejectReason.QUANTITY_TOO_LARGE:
        return Reject(reason, _describe_range(quantity, 1, instrument.max_order_qty, lot_mantissa, lot_decimals))
    if reason is RejectReason.PRICE_OUTSIDE_BAND:
        detail = _describe_range(price, instrument.lowest_price, instrument.highest_price, tick_mantissa, tick_decimals)
        return Reject(reason, detail)
    if reason is RejectReason.UNITS_CHANGED:
        tick, lot = decimal_text(tick_mantissa, tick_decimals), decimal_text(lot_mantissa, lot_decimals)
        return Reject(reason, f"tick size {tick.decode()}, lot size {lot.decode()}")
    return Reject(reason)


def _describe_range(value: int | None, lowest: int, highest: int, mantissa: int, decimals: int) -> str:
    def format_units(units: int) -> str:
        return decimal_text(units * mantissa, decimals).decode()

    rejected = "unchanged" if value is None else format_units(value)
    return f"{rejected}; allowed: {format_units(lowest)} to {format_units(highest)}"

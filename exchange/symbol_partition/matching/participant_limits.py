"""Checks an order against its participant's maximum notional and maximum number of open orders."""

from exchange.records.decimal_text import decimal_text
from exchange.records.trading.order_entry import OrderAttributes, Side
from exchange.records.trading.reference_data import ParticipantLimitsSet
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import TradingPhase
from exchange.symbol_partition.acceptance import IMMEDIATE
from exchange.symbol_partition.book.instrument import Instrument
from exchange.symbol_partition.matching.rejects import Reject
from exchange.symbol_partition.order_rules import AT_THE_CLOSE, MARKET, STOP, STOP_TYPES


def check_notional(limits: ParticipantLimitsSet, attributes: OrderAttributes, instrument: Instrument) -> Reject | None:
    """Return a reject if the value of the order's total quantity exceeds the maximum, otherwise None."""
    if limits.max_notional is None:
        return None
    price = attributes.price
    if attributes.order_type == STOP and attributes.options is not None:
        price = attributes.options.stop_price
    _, opposite = instrument.sides[attributes.side]
    price = price or opposite.best() or instrument.last_trade_price or instrument.reference_price or 0
    if attributes.side is not Side.BUY:  # a sell at a very low limit would trade at the bids
        price = max(price, opposite.best() or 0)
    tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = instrument.units
    value, decimals = price * tick_mantissa * attributes.quantity * lot_mantissa, tick_decimals + lot_decimals
    maximum, maximum_decimals = limits.max_notional
    if value * 10**maximum_decimals <= maximum * 10**decimals:
        return None
    texts = decimal_text(value, decimals).decode(), decimal_text(maximum, maximum_decimals).decode()
    return Reject(
        RejectReason.NOTIONAL_TOO_LARGE, "value {1} {0}, limit {2} {0}".format(instrument.quote_asset, *texts)
    )


def check_open_orders(
    limits: ParticipantLimitsSet, attributes: OrderAttributes, instrument: Instrument, open_orders: int
) -> Reject | None:
    """Return a reject if a new order could stay open although the participant is at its maximum, otherwise None."""
    if limits.max_open_orders is None or open_orders < limits.max_open_orders:
        return None
    if attributes.order_type not in STOP_TYPES and attributes.time_in_force != AT_THE_CLOSE:
        is_market_order = attributes.order_type == MARKET and instrument.phase is TradingPhase.CONTINUOUS
        if is_market_order or attributes.time_in_force in IMMEDIATE:
            return None
    return Reject(RejectReason.TOO_MANY_OPEN_ORDERS, f"open {open_orders}, limit {limits.max_open_orders}")

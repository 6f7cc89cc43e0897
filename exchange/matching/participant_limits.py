"""Checks an order against its instrument's minimum notional, and its participant's maximum notional and open orders."""

from ordinal.exchange.matching.acceptance import IMMEDIATE
from ordinal.exchange.matching.book.instrument import Instrument
from ordinal.exchange.matching.order_rules import AT_THE_CLOSE, MARKET, STOP, STOP_TYPES
from ordinal.exchange.matching.rejects import Reject
from ordinal.exchange.records.decimal_text import decimal_text
from ordinal.exchange.records.ledger.amounts import to_exact
from ordinal.exchange.records.trading.order_entry import OrderAttributes, Side
from ordinal.exchange.records.trading.reference_data import ParticipantLimitsSet
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.exchange.records.trading.trade_tape import TradingPhase


def check_min_notional(attributes: OrderAttributes, instrument: Instrument) -> Reject | None:
    """Return a reject if the value of the order's total quantity is below the minimum, otherwise None."""
    if instrument.min_notional is None:
        return None
    # The book counts only if the order meets it now: in an auction, one extreme order would block all others.
    waits = attributes.order_type in STOP_TYPES or attributes.time_in_force == AT_THE_CLOSE
    best = None
    if instrument.phase is TradingPhase.CONTINUOUS and not waits:
        best = instrument.sides[attributes.side][1].best()
    price = _find_price(attributes, instrument, best)
    if best is not None and attributes.side is Side.BUY:  # a buy at a very high limit would trade at the offers
        price = min(price, best)
    value = _find_value(instrument, price, attributes.quantity)
    if not price or to_exact(*value) >= to_exact(*instrument.min_notional):
        return None
    return Reject(RejectReason.NOTIONAL_TOO_SMALL, _describe(instrument, value, instrument.min_notional))


def check_notional(limits: ParticipantLimitsSet, attributes: OrderAttributes, instrument: Instrument) -> Reject | None:
    """Return a reject if the value of the order's total quantity exceeds the maximum, otherwise None."""
    if limits.max_notional is None:
        return None
    best = instrument.sides[attributes.side][1].best()
    price = _find_price(attributes, instrument, best)
    if best is not None and attributes.side is not Side.BUY:  # a sell at a very low limit would trade at the bids
        price = max(price, best)
    value = _find_value(instrument, price, attributes.quantity)
    if to_exact(*value) <= to_exact(*limits.max_notional):
        return None
    return Reject(RejectReason.NOTIONAL_TOO_LARGE, _describe(instrument, value, limits.max_notional))


def can_stay_open(attributes: OrderAttributes, instrument: Instrument) -> bool:
    """Return whether a new order can still be live after its entry, and so counts against `max_open_orders`."""
    if attributes.order_type in STOP_TYPES or attributes.time_in_force == AT_THE_CLOSE:
        return True
    is_market_order = attributes.order_type == MARKET and instrument.phase is TradingPhase.CONTINUOUS
    return not is_market_order and attributes.time_in_force not in IMMEDIATE


def _find_price(attributes: OrderAttributes, instrument: Instrument, best_opposite: int | None) -> int:
    """Return the price in ticks at which an order is valued, or 0 if there is none."""
    if attributes.order_type == STOP and attributes.options is not None:
        return attributes.options.stop_price
    return attributes.price or best_opposite or instrument.last_trade_price or instrument.reference_price or 0


def _find_value(instrument: Instrument, price: int, lots: int) -> tuple[int, int]:
    """Return price times quantity in the quote asset, as (mantissa, decimals)."""
    tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = instrument.units
    return price * tick_mantissa * lots * lot_mantissa, tick_decimals + lot_decimals


def _describe(instrument: Instrument, value: tuple[int, int], limit: tuple[int, int]) -> str:
    texts = (f"{decimal_text(*amount).decode()} {instrument.quote_asset}" for amount in (value, limit))
    return "value {}, limit {}".format(*texts)

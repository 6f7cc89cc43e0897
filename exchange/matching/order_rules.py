"""Stateless validation of order attributes.

Checks follow the declaration order of `RejectReason`: if several fail, the first is reported (architecture, rule 10).
"""

from ordinal.exchange.matching.acceptance import RESTING, TIMES_IN_FORCE
from ordinal.exchange.matching.book.instrument import Instrument
from ordinal.exchange.records.codec import MAX_INT
from ordinal.exchange.records.trading.order_entry import (
    NewOrder,
    OrderAttributes,
    OrderType,
    ReplaceOrder,
    TimeInForce,
)
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.exchange.records.trading.trade_tape import TradingPhase

# Module globals, because looking up an enum member on its class is slow.
MARKET = int(OrderType.MARKET)
LIMIT = int(OrderType.LIMIT)
STOP = int(OrderType.STOP)
STOP_LIMIT = int(OrderType.STOP_LIMIT)
MARKET_TO_LIMIT = int(OrderType.MARKET_TO_LIMIT)
DAY = int(TimeInForce.DAY)
GOOD_TILL_CANCEL = int(TimeInForce.GOOD_TILL_CANCEL)
IMMEDIATE_OR_CANCEL = int(TimeInForce.IMMEDIATE_OR_CANCEL)
FILL_OR_KILL = int(TimeInForce.FILL_OR_KILL)
GOOD_TILL_DATE = int(TimeInForce.GOOD_TILL_DATE)
AT_THE_OPENING = int(TimeInForce.AT_THE_OPENING)
AT_THE_CLOSE = int(TimeInForce.AT_THE_CLOSE)

LIMIT_TYPES = (LIMIT, STOP_LIMIT)
STOP_TYPES = (STOP, STOP_LIMIT)
OVERNIGHT = (GOOD_TILL_CANCEL, GOOD_TILL_DATE)
"""The times in force that outlast the trading day."""

_AUCTION_ONLY = (AT_THE_OPENING, AT_THE_CLOSE)
_HALTED = TradingPhase.HALTED
_DELISTED = TradingPhase.DELISTED


def validate_listing(request: NewOrder | ReplaceOrder, instrument: Instrument) -> RejectReason | None:
    """Check that the instrument is listed, with the request's units. Return the reject reason, or None."""
    if instrument.phase is _DELISTED:
        return RejectReason.INSTRUMENT_DELISTED
    return None if request.units == instrument.units else RejectReason.UNITS_CHANGED


def validate_order_attributes(
    order_type: int, time_in_force: int, price: int | None, quantity: int, instrument: Instrument
) -> RejectReason | None:
    """Validate a new order for a known instrument. Return the reject reason, or None if it is valid.

    `price` is in ticks and is ignored unless the type is limit or stop-limit. `quantity` is in lots.
    """
    if order_type in LIMIT_TYPES:
        if time_in_force not in TIMES_IN_FORCE[order_type]:
            return RejectReason.UNSUPPORTED_TIME_IN_FORCE
        if price is None:
            return RejectReason.PRICE_MISSING
        if not 0 < price <= MAX_INT:
            return RejectReason.PRICE_MALFORMED
    elif order_type not in TIMES_IN_FORCE:
        return RejectReason.UNSUPPORTED_ORDER_TYPE
    elif time_in_force not in TIMES_IN_FORCE[order_type]:
        return RejectReason.UNSUPPORTED_TIME_IN_FORCE
    if quantity <= 0:
        return RejectReason.QUANTITY_MALFORMED
    if quantity > instrument.max_order_qty:
        return RejectReason.QUANTITY_TOO_LARGE
    return None


def validate_replace_attributes(
    order_type: int,
    time_in_force: int | None,
    price: int | None,
    quantity: int | None,
    instrument: Instrument,
    current: OrderAttributes | None = None,
) -> RejectReason | None:
    """Validate a replace for a known instrument. Return the reject reason, or None if it is valid.

    `time_in_force`, `price` and `quantity` are None if unchanged. `current` holds the attributes of the order that
    the request identifies, if any.
    """
    if current is None:
        if order_type == MARKET or order_type not in TIMES_IN_FORCE:
            return RejectReason.UNSUPPORTED_ORDER_TYPE
        if time_in_force is not None and time_in_force not in RESTING and time_in_force not in _AUCTION_ONLY:
            return RejectReason.UNSUPPORTED_TIME_IN_FORCE
    elif order_type != current.order_type:
        return RejectReason.UNSUPPORTED_ORDER_TYPE
    elif time_in_force not in (None, current.time_in_force) and (
        time_in_force not in RESTING or current.time_in_force in _AUCTION_ONLY
    ):
        return RejectReason.UNSUPPORTED_TIME_IN_FORCE
    # A value that the order keeps was validated on entry. One tick and one lot are always valid and stand in for it.
    price = 1 if price is None else price
    quantity = 1 if quantity is None else quantity
    return validate_order_attributes(LIMIT, GOOD_TILL_CANCEL, price, quantity, instrument)


def validate_market_state(price: int | None, instrument: Instrument) -> RejectReason | None:
    """Check the halt and price band. Return the reject reason, or None. The band does not apply to a market order."""
    if instrument.phase is _HALTED:
        return RejectReason.INSTRUMENT_HALTED
    if price is not None and not instrument.lowest_price <= price <= instrument.highest_price:
        return None if instrument.volatility_auction_s else RejectReason.PRICE_OUTSIDE_BAND
    return None

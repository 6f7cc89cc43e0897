"""Validates the instructions that a plain limit order lacks, and merges them in a replace."""

from msgspec import structs

from ordinal.exchange.matching.acceptance import IMMEDIATE, RESTING, validate_phase
from ordinal.exchange.matching.book.instrument import Instrument
from ordinal.exchange.matching.order_rules import (
    GOOD_TILL_DATE,
    LIMIT,
    MARKET,
    MARKET_TO_LIMIT,
    STOP,
    STOP_LIMIT,
    STOP_TYPES,
    validate_market_state,
)
from ordinal.exchange.records.trading.order_entry import OrderAttributes, OrderOptions, ReplaceOrder, Side
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.exchange.records.trading.trade_tape import TradingPhase

NO_OPTIONS = OrderOptions()

_TYPES_BEFORE_TRIGGER = {MARKET: STOP, LIMIT: STOP_LIMIT}


def validate_terms(attributes: OrderAttributes, named: OrderOptions, now: int, today: int) -> RejectReason | None:
    """Check that an order's options fit its type and time in force. Return the reject reason, or None.

    `named` holds the options in the request. Those that a replace keeps are not checked against the time or the
    quantity again. `now` is in nanoseconds UTC, and `today` is the trading day as YYYYMMDD.
    """
    options = attributes.options or NO_OPTIONS
    order_type, time_in_force = attributes.order_type, attributes.time_in_force
    if options.post_only and (order_type != LIMIT or time_in_force not in RESTING):
        return RejectReason.UNSUPPORTED_TERM
    if options.min_qty and time_in_force not in RESTING | IMMEDIATE:
        return RejectReason.UNSUPPORTED_TERM
    if order_type == STOP_LIMIT and options.min_qty and time_in_force in RESTING:  # an IOC order that was replaced
        return RejectReason.UNSUPPORTED_TERM
    if order_type in STOP_TYPES and named.min_qty > attributes.quantity:
        return RejectReason.UNSUPPORTED_TERM
    if bool(options.expire_time) + bool(options.expire_date) != (time_in_force == GOOD_TILL_DATE):
        return RejectReason.INVALID_EXPIRY
    if 0 < named.expire_time <= now or 0 < named.expire_date < today:
        return RejectReason.INVALID_EXPIRY
    if order_type in STOP_TYPES and not options.stop_price:
        return RejectReason.INVALID_STOP_PRICE
    if order_type not in STOP_TYPES and named.stop_price:  # a triggered stop keeps its own
        return RejectReason.INVALID_STOP_PRICE
    if options.max_floor and (order_type in (MARKET, STOP) or time_in_force in IMMEDIATE):
        return RejectReason.INVALID_MAX_FLOOR
    return RejectReason.INVALID_MAX_FLOOR if named.max_floor > attributes.quantity else None


def validate_entry(attributes: OrderAttributes, instrument: Instrument) -> RejectReason | None:
    """Check a valid order against the phase, the band and the book. Return the reject reason, or None."""
    reason = validate_phase(attributes, instrument.phase)
    if reason is not None or instrument.phase is not TradingPhase.CONTINUOUS:
        return reason
    options, price = attributes.options or NO_OPTIONS, attributes.price
    sign = 1 if attributes.side is Side.BUY else -1
    if attributes.order_type in STOP_TYPES:
        last = instrument.last_trade_price
        return None if last is None or sign * last < sign * options.stop_price else RejectReason.STOP_PRICE_REACHED
    if attributes.order_type == MARKET_TO_LIMIT:
        return RejectReason.NO_OPPOSITE_ORDERS if price is None else None
    reason = validate_market_state(price, instrument)
    if reason is None and options.post_only and price is not None:
        _, opposite = instrument.sides[attributes.side]
        best = opposite.best()
        if instrument.volatility_auction_s:  # it cancels the orders through the band instead of trading with them
            best = opposite.best_from(instrument.lowest_price if sign == 1 else instrument.highest_price)
        return RejectReason.POST_ONLY_WOULD_TRADE if best is not None and sign * best <= sign * price else None
    return reason


def drop_repeats(request: ReplaceOrder, current: OrderAttributes) -> ReplaceOrder:
    """Return a replace without the values that the order already has, and with the order's type for a synonym.

    Clients resend the whole order to change one field, and the other fields must not be checked as new instructions.
    """
    order_type, named, kept = request.order_type, request.options, current.options or NO_OPTIONS
    is_original_type = kept.stop_price and order_type == _TYPES_BEFORE_TRIGGER.get(current.order_type)
    if is_original_type or (order_type, current.order_type) == (LIMIT, MARKET_TO_LIMIT):
        order_type = current.order_type
    if named is not None:
        changes = {field: value for field, value in structs.asdict(named).items() if value != getattr(kept, field)}
        named = OrderOptions(**changes)
    return structs.replace(
        request,
        order_type=order_type,
        time_in_force=None if request.time_in_force == current.time_in_force else request.time_in_force,
        quantity=None if request.quantity == current.quantity else request.quantity,
        options=named,
    )


def merge_options(current: OrderOptions | None, named: OrderOptions | None, time_in_force: int) -> OrderOptions | None:
    """Return the options after a replace. It keeps those that it omits, except an expiry that no longer applies."""
    if current is None:
        return None if named == NO_OPTIONS else named
    changes = {field: value for field, value in structs.asdict(named or NO_OPTIONS).items() if value}
    if time_in_force != GOOD_TILL_DATE or "expire_time" in changes or "expire_date" in changes:
        current = structs.replace(current, expire_time=0, expire_date=0)
    merged = structs.replace(current, **changes)
    return None if merged == NO_OPTIONS else merged

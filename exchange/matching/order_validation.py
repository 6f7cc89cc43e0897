"""Checks the values, options and notional of an order or a cancel/replace against its instrument and the market.

Checks follow the reject precedence of docs/reference/rules.md: if several fail, the first is reported. They change no
state. order_limits.py applies them in turn, after handlers/orders.py has checked the request.

A gateway checks only syntax and units. Every rule about orders belongs in the matcher, so that it holds for every
record, whichever process wrote it.
"""

from exchange.matching.instrument import TradedInstrument
from exchange.matching.order_types import (
    ACCEPTED,
    AT_THE_CLOSE,
    AT_THE_OPENING,
    GOOD_TILL_CANCEL,
    GOOD_TILL_DATE,
    IMMEDIATE,
    LIMIT,
    LIMIT_TYPES,
    MARKET,
    MARKET_TO_LIMIT,
    RESTING,
    STOP,
    STOP_TYPES,
    TIMES_IN_FORCE,
)
from exchange.records.amounts import to_exact
from exchange.records.codec import MAX_INT, decimal_text
from exchange.records.trading.order_entry import (
    NewOrder,
    OrderAttributes,
    OrderOptions,
    ReplaceOrder,
    Side,
)
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reject_reasons import Reject, RejectReason
from exchange.runtime.times import UtcNs

_AUCTION_ONLY = (AT_THE_OPENING, AT_THE_CLOSE)
_BUY = Side.BUY  # looking up an enum member is slow
_CONTINUOUS = TradingPhase.CONTINUOUS
_DELISTED = TradingPhase.DELISTED

NO_OPTIONS = OrderOptions()


def validate_listing(request: NewOrder | ReplaceOrder, instrument: TradedInstrument) -> RejectReason | None:
    """Return a reject reason if the instrument is delisted, or its tick or lot size differs from the request's."""
    if instrument.phase is _DELISTED:
        return RejectReason.INSTRUMENT_DELISTED
    return None if request.units == instrument.units else RejectReason.UNITS_CHANGED


def validate_order_attributes(
    order_type: int, time_in_force: int, price: int | None, quantity: int, instrument: TradedInstrument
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
    instrument: TradedInstrument,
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
    # An unchanged price or quantity was validated on entry. Substitute one tick or one lot, which always pass.
    price = 1 if price is None else price
    quantity = 1 if quantity is None else quantity
    return validate_order_attributes(LIMIT, GOOD_TILL_CANCEL, price, quantity, instrument)


def validate_band(attributes: OrderAttributes, instrument: TradedInstrument) -> RejectReason | None:
    """Check a limit order against the price band. Return the reject reason, or None. Other order types always pass."""
    if attributes.order_type != LIMIT or attributes.price is None:
        return None
    return RejectReason.PRICE_OUTSIDE_BAND if instrument.band.rejects(attributes.price, attributes.side) else None


def _validate_phase(attributes: OrderAttributes, instrument: TradedInstrument) -> RejectReason | None:
    """Return why the phase does not accept an otherwise valid order, or None."""
    phase = instrument.phase
    if phase not in ACCEPTED:
        return RejectReason.MARKET_CLOSED if phase is TradingPhase.CLOSED else RejectReason.INSTRUMENT_HALTED
    if attributes.time_in_force not in ACCEPTED[phase][attributes.order_type]:
        return RejectReason.WRONG_PHASE
    options = attributes.options
    if phase is _CONTINUOUS or options is None:
        return None
    # An auction rejects MinQty, because no order trades on entry. Under the rule `auction_accepts_post_only`, it
    # accepts a post-only order, even one that crosses the book, because an uncross has no aggressor.
    if options.min_qty or (options.post_only and not instrument.rules.auction_accepts_post_only):
        return RejectReason.WRONG_PHASE
    return None


def check_min_qty(
    attributes: OrderAttributes, named: OrderOptions, instrument: TradedInstrument, is_replace: bool
) -> Reject | None:
    """Return a reject if an order's MinQty(110) is not allowed, otherwise None.

    `named` holds only the options that the request itself states.
    """
    min_qty = (attributes.options or NO_OPTIONS).min_qty
    if not min_qty:
        return None
    _, _, lot_mantissa, lot_decimals = instrument.units
    field = f"MinQty(110)={decimal_text(min_qty * lot_mantissa, lot_decimals).decode()}"
    # Reject MinQty on an order that can rest. Smaller orders could not trade with it, so they would cross the book.
    can_rest = attributes.order_type not in (MARKET, STOP) and attributes.time_in_force in RESTING
    # MinQty applies only when an order enters the book. A replaced order is past that point, unless it is a stop.
    has_entered = is_replace and attributes.order_type not in STOP_TYPES
    if can_rest or has_entered or attributes.time_in_force in _AUCTION_ONLY:
        return Reject(RejectReason.UNSUPPORTED_TERM, f"{field} on an order that can rest; omit it or send an IOC order")
    if named.min_qty > attributes.quantity:
        return Reject(RejectReason.UNSUPPORTED_TERM, f"{field}; send a multiple of the lot size, at most OrderQty(38)")
    return None


def validate_options(attributes: OrderAttributes, named: OrderOptions, now: UtcNs, today: int) -> RejectReason | None:
    """Check that the options other than MinQty fit the type and time in force. Return the reject reason, or None.

    `named` holds only the options that the request itself states. An expiry or a MaxFloor that a replace leaves
    unchanged is not compared with the time or the quantity again. `today` is the trading day as YYYYMMDD.
    """
    options = attributes.options or NO_OPTIONS
    order_type, time_in_force = attributes.order_type, attributes.time_in_force
    if options.post_only and (order_type != LIMIT or time_in_force not in RESTING):
        return RejectReason.UNSUPPORTED_TERM
    if options.expire_time and options.expire_date:
        return RejectReason.INVALID_EXPIRY
    has_expiry = options.expire_time != 0 or options.expire_date != 0
    if has_expiry != (time_in_force == GOOD_TILL_DATE):
        return RejectReason.INVALID_EXPIRY
    if 0 < named.expire_time <= now or 0 < named.expire_date < today:
        return RejectReason.INVALID_EXPIRY
    if order_type in STOP_TYPES and not options.stop_price:
        return RejectReason.INVALID_STOP_PRICE
    # Reject only a stop price that this request states. A triggered stop has become a market or limit order, but still
    # has its stop price in `options`, and must remain replaceable.
    if order_type not in STOP_TYPES and named.stop_price:
        return RejectReason.INVALID_STOP_PRICE
    if options.max_floor and (order_type in (MARKET, STOP) or time_in_force in IMMEDIATE):
        return RejectReason.INVALID_MAX_FLOOR
    return RejectReason.INVALID_MAX_FLOOR if named.max_floor > attributes.quantity else None


def check_max_price(attributes: OrderAttributes, instrument: TradedInstrument) -> Reject | None:
    """Return a reject if the limit or the stop price is above a collateralized contract's maximum, otherwise None."""
    assert instrument.max_price is not None
    price = max(attributes.price or 0, (attributes.options or NO_OPTIONS).stop_price)
    if price <= instrument.max_price:
        return None
    tick_mantissa, tick_decimals, _, _ = instrument.units
    detail = _describe_range(price, 1, instrument.max_price, tick_mantissa, tick_decimals)
    return Reject(RejectReason.PRICE_ABOVE_MAXIMUM, detail)


def validate_against_market(attributes: OrderAttributes, instrument: TradedInstrument) -> RejectReason | None:
    """Check a valid order against the phase, the band and the book. Return the reject reason, or None."""
    if attributes.options is not None and attributes.options.is_scripted and instrument.phase in ACCEPTED:
        return None  # a scripted order never enters the book
    if instrument.has_ended:
        return RejectReason.CONTRACT_CLOSED
    reason = _validate_phase(attributes, instrument)
    if reason is not None or instrument.phase is not _CONTINUOUS:
        return reason or validate_band(attributes, instrument)
    options, price = attributes.options or NO_OPTIONS, attributes.price
    sign = 1 if attributes.side is _BUY else -1
    if attributes.order_type in STOP_TYPES:
        last = instrument.reference.last_trade_price
        return None if last is None or sign * last < sign * options.stop_price else RejectReason.STOP_PRICE_REACHED
    if attributes.order_type == MARKET_TO_LIMIT:
        return RejectReason.NO_OPPOSITE_ORDERS if price is None else None
    reason = validate_band(attributes, instrument)
    if reason is None and options.post_only and price is not None:
        _, opposite = instrument.sides[attributes.side]
        best = opposite.best()
        # Ignore the opposite orders that are priced through the band: bids above it, or offers below it. A post-only
        # order would cancel them, and not trade with them.
        if instrument.volatility_auction_s:
            best = opposite.best_from(instrument.band.lowest if sign == 1 else instrument.band.highest)
        return RejectReason.POST_ONLY_WOULD_TRADE if best is not None and sign * best <= sign * price else None
    return reason


def check_min_notional(attributes: OrderAttributes, instrument: TradedInstrument) -> Reject | None:
    """Return a reject if an order's value is below `min_notional`, otherwise None.

    An iceberg is valued by its peak, and any other order by its total quantity. An order passes if there is no price at
    which to value it.
    """
    if instrument.min_notional is None:
        return None
    # Use the best opposite price only for an order that meets the book now, in continuous trading. In an auction, a
    # single offer at a tiny price could otherwise put the value of every buy below the minimum.
    waits = attributes.order_type in STOP_TYPES or attributes.time_in_force == AT_THE_CLOSE
    best = None
    if instrument.phase is _CONTINUOUS and not waits:
        _, opposite = instrument.sides[attributes.side]
        best = opposite.best()
    price = find_likely_price(attributes, instrument, best)
    if best is not None and attributes.side is _BUY:  # a buy above the best offer would trade at that offer
        price = min(price, best)
    peak = find_peak(attributes)
    value = find_value(instrument, price, peak)
    if not price or to_exact(*value) >= to_exact(*instrument.min_notional):
        return None
    subject = "MaxFloor value" if peak < attributes.quantity else "value"
    amounts = describe_amounts(instrument, value, instrument.min_notional)
    return Reject(RejectReason.NOTIONAL_TOO_SMALL, f"{subject} {amounts}")


def find_peak(attributes: OrderAttributes) -> int:
    """Return the most lots that an order can display."""
    max_floor = 0 if attributes.options is None else attributes.options.max_floor
    return max_floor if 0 < max_floor < attributes.quantity else attributes.quantity


def can_stay_open(attributes: OrderAttributes, instrument: TradedInstrument) -> bool:
    """Return whether a new order can still be live after its entry, and so counts against `max_open_orders`."""
    if attributes.order_type in STOP_TYPES or attributes.time_in_force == AT_THE_CLOSE:
        return True
    is_market_order = attributes.order_type == MARKET and instrument.phase is _CONTINUOUS
    return not is_market_order and attributes.time_in_force not in IMMEDIATE


def find_likely_price(attributes: OrderAttributes, instrument: TradedInstrument, best_opposite: int | None) -> int:
    """Return the price in ticks at which an order is valued.

    A stop order without a limit price is valued at its stop price. For any other order, use the first of these that
    exists: its limit price, `best_opposite` and the reference price. Return 0 if none does.
    """
    if attributes.order_type == STOP and attributes.options is not None:
        return attributes.options.stop_price
    return attributes.price or best_opposite or instrument.reference.price or 0


def find_value(instrument: TradedInstrument, price: int, lots: int) -> tuple[int, int]:
    """Return the value of `lots` at `price` ticks. It is an amount of the quote asset, as (mantissa, decimals)."""
    tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = instrument.units
    return price * tick_mantissa * lots * lot_mantissa, tick_decimals + lot_decimals


def describe_amounts(instrument: TradedInstrument, value: tuple[int, int], limit: tuple[int, int]) -> str:
    """Format an amount of the quote asset and its limit, each given as (mantissa, decimals), for a reject."""
    asset = instrument.quote_asset
    return f"{decimal_text(*value).decode()} {asset}, limit {decimal_text(*limit).decode()} {asset}"


def build_reject(reason: RejectReason, instrument: TradedInstrument, quantity: int | None, price: int | None) -> Reject:
    """Return a Reject for `reason`, with details where there are any, such as the allowed range of prices.

    `quantity` is in lots, and `price` in ticks.
    """
    tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = instrument.units
    if reason is RejectReason.QUANTITY_TOO_LARGE:
        return Reject(reason, _describe_range(quantity, 1, instrument.max_order_qty, lot_mantissa, lot_decimals))
    if reason is RejectReason.PRICE_OUTSIDE_BAND:
        detail = _describe_range(price, instrument.band.lowest, instrument.band.highest, tick_mantissa, tick_decimals)
        return Reject(reason, detail)
    if reason is RejectReason.CONTRACT_CLOSED:
        return Reject(reason, explain_end(instrument))
    if reason is RejectReason.UNITS_CHANGED:
        tick, lot = decimal_text(tick_mantissa, tick_decimals), decimal_text(lot_mantissa, lot_decimals)
        return Reject(reason, f"tick size {tick.decode()}, lot size {lot.decode()}")
    return Reject(reason)


def explain_end(instrument: TradedInstrument) -> str:
    """Return why an instrument's terms forbid trading."""
    if instrument.terms.announced_price is None:
        return f"{instrument.symbol} has reached its closing time"
    return f"the result of {instrument.symbol} has been announced"


def _describe_range(value: int | None, lowest: int, highest: int, mantissa: int, decimals: int) -> str:
    def format_units(units: int) -> str:
        return decimal_text(units * mantissa, decimals).decode()

    rejected = "unchanged" if value is None else format_units(value)
    return f"{rejected}; allowed: {format_units(lowest)} to {format_units(highest)}"

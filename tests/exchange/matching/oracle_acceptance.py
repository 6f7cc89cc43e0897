"""The reference matcher's acceptance rules: which terms go together, and which phase accepts them."""

from collections.abc import Callable, Iterator

from msgspec import structs

from exchange.records.trading.order_entry import OrderAttributes, OrderOptions, ReplaceOrder
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reject_reasons import RejectReason
from tests.exchange.matching.oracle_books import (
    AT_THE_CLOSE,
    AT_THE_OPENING,
    DAY,
    FILL_OR_KILL,
    GOOD_TILL_CANCEL,
    GOOD_TILL_DATE,
    IMMEDIATE_OR_CANCEL,
    LIMIT,
    MARKET,
    MARKET_TO_LIMIT,
    STOP,
    STOP_LIMIT,
    Place,
    SlowOrder,
)

ORDER_TYPES = MARKET, LIMIT, STOP, STOP_LIMIT, MARKET_TO_LIMIT
LASTING = DAY, GOOD_TILL_CANCEL, GOOD_TILL_DATE
IMMEDIATE = IMMEDIATE_OR_CANCEL, FILL_OR_KILL
AUCTION_ONLY = AT_THE_OPENING, AT_THE_CLOSE


def validate_terms(order: OrderAttributes, max_order_qty: int) -> Iterator[RejectReason]:
    """Check the type, time in force, price and quantity of a new order."""
    if order.order_type not in ORDER_TYPES:
        yield RejectReason.UNSUPPORTED_ORDER_TYPE
    if order.time_in_force not in LASTING + IMMEDIATE + (AUCTION_ONLY if order.order_type in (MARKET, LIMIT) else ()):
        yield RejectReason.UNSUPPORTED_TIME_IN_FORCE
    has_limit = order.order_type in (LIMIT, STOP_LIMIT)
    if has_limit and order.price is None:
        yield RejectReason.PRICE_MISSING
    yield from validate_numbers(order.price if has_limit else None, order.quantity, max_order_qty)


def validate_combination(
    order: SlowOrder, named: OrderOptions, now: int, trade_date: Callable[[], int]
) -> Iterator[RejectReason]:
    """Check that an order's terms go together. `named` are the options in the request."""
    terms, order_type, time_in_force = order.terms, order.order_type, order.time_in_force
    if terms.post_only and (order_type != LIMIT or time_in_force not in LASTING):
        yield RejectReason.UNSUPPORTED_TERM
    if terms.min_qty and (time_in_force in AUCTION_ONLY or named.min_qty > order.quantity):
        yield RejectReason.UNSUPPORTED_TERM
    if terms.min_qty and order_type not in (MARKET, STOP) and time_in_force in LASTING:
        yield RejectReason.UNSUPPORTED_TERM
    if bool(terms.expire_time) + bool(terms.expire_date) != (time_in_force == GOOD_TILL_DATE):
        yield RejectReason.INVALID_EXPIRY
    if 0 < named.expire_time <= now or (named.expire_date and named.expire_date < trade_date()):
        yield RejectReason.INVALID_EXPIRY
    if not terms.stop_price if order_type in (STOP, STOP_LIMIT) else named.stop_price:
        yield RejectReason.INVALID_STOP_PRICE
    cannot_rest = order_type in (MARKET, STOP) or time_in_force in IMMEDIATE
    if named.max_floor > order.quantity or (terms.max_floor and cannot_rest):
        yield RejectReason.INVALID_MAX_FLOOR


def find_new_terms(request: ReplaceOrder, order: SlowOrder) -> OrderOptions:
    """Return the options that a replace names and does not merely repeat."""
    given = structs.asdict(request.options or OrderOptions())
    return OrderOptions(**{name: value for name, value in given.items() if value != getattr(order.terms, name)})


def validate_numbers(price: int | None, quantity: int | None, max_order_qty: int) -> Iterator[RejectReason]:
    if price is not None and not 0 < price < 2**63:
        yield RejectReason.PRICE_MALFORMED
    if quantity is not None and quantity < 1:
        yield RejectReason.QUANTITY_MALFORMED
    if quantity is not None and quantity > max_order_qty:
        yield RejectReason.QUANTITY_TOO_LARGE


def validate_replace_terms(
    request: ReplaceOrder, order: SlowOrder | None, max_order_qty: int
) -> Iterator[RejectReason]:
    """Check the type, time in force, price and quantity of a replace. `order` is the order that it identifies."""
    if order is None:
        types, times_in_force = (LIMIT, STOP, STOP_LIMIT, MARKET_TO_LIMIT), LASTING + AUCTION_ONLY
    else:
        types = (LIMIT, MARKET_TO_LIMIT) if order.order_type == MARKET_TO_LIMIT else (order.order_type,)
        if order.terms.stop_price:
            types += (STOP if order.price is None else STOP_LIMIT,)
        times_in_force = (order.time_in_force, *(() if order.time_in_force in AUCTION_ONLY else LASTING))
    if request.order_type not in types:
        yield RejectReason.UNSUPPORTED_ORDER_TYPE
    if request.time_in_force not in (None, *times_in_force):
        yield RejectReason.UNSUPPORTED_TIME_IN_FORCE
    price = None if request.order_type in (MARKET, STOP) else request.price
    yield from validate_numbers(price, request.quantity, max(max_order_qty, order.quantity if order else 0))


def validate_phase(order: SlowOrder, phase: TradingPhase) -> Iterator[RejectReason]:
    if phase == TradingPhase.HALTED:
        yield RejectReason.INSTRUMENT_HALTED
    if phase == TradingPhase.CLOSED:
        yield RejectReason.MARKET_CLOSED
    if order.time_in_force == AT_THE_OPENING and phase != TradingPhase.OPENING_AUCTION:
        yield RejectReason.WRONG_PHASE
    needs_matching = order.time_in_force in IMMEDIATE or (
        order.order_type == MARKET_TO_LIMIT and order.place == Place.INCOMING
    )
    if phase != TradingPhase.CONTINUOUS and (needs_matching or order.terms.min_qty):
        yield RejectReason.WRONG_PHASE

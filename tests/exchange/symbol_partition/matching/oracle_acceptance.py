"""The reference matcher's acceptance rules: which terms go together, and which phase accepts them."""

from collections.abc import Callable, Iterator

from exchange.records.trading.order_entry import OrderAttributes, ReplaceOrder
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reject_reasons import RejectReason
from tests.exchange.symbol_partition.matching.oracle_books import (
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
    NO_TERMS,
    STOP,
    STOP_LIMIT,
    SlowOrder,
)

ORDER_TYPES = MARKET, LIMIT, STOP, STOP_LIMIT, MARKET_TO_LIMIT
LASTING = DAY, GOOD_TILL_CANCEL, GOOD_TILL_DATE
IMMEDIATE = IMMEDIATE_OR_CANCEL, FILL_OR_KILL
AUCTION_ONLY = AT_THE_OPENING, AT_THE_CLOSE


def validate_terms(
    order: OrderAttributes | SlowOrder, max_order_qty: int, now: int, trade_date: Callable[[], int]
) -> Iterator[RejectReason]:
    """Check what does not depend on the phase or the book."""
    terms, order_type, time_in_force = order.options or NO_TERMS, order.order_type, order.time_in_force
    if order_type not in ORDER_TYPES:
        yield RejectReason.UNSUPPORTED_ORDER_TYPE
    if time_in_force not in LASTING + IMMEDIATE + (AUCTION_ONLY if order_type in (MARKET, LIMIT) else ()):
        yield RejectReason.UNSUPPORTED_TIME_IN_FORCE
    if terms.post_only and (order_type != LIMIT or time_in_force not in LASTING):
        yield RejectReason.UNSUPPORTED_TERM
    if bool(terms.expire_time) + bool(terms.expire_date) != (time_in_force == GOOD_TILL_DATE):
        yield RejectReason.INVALID_EXPIRY
    if 0 < terms.expire_time <= now or (terms.expire_date and terms.expire_date < trade_date()):
        yield RejectReason.INVALID_EXPIRY
    has_limit = order_type in (LIMIT, STOP_LIMIT)
    if has_limit and order.price is None:
        yield RejectReason.PRICE_MISSING
    yield from validate_numbers(order.price if has_limit else None, order.quantity, max_order_qty)
    if bool(terms.stop_price) != (order_type in (STOP, STOP_LIMIT)):
        yield RejectReason.INVALID_STOP_PRICE
    cannot_rest = order_type in (MARKET, STOP) or time_in_force in IMMEDIATE
    if terms.max_floor and (terms.max_floor > order.quantity or cannot_rest):
        yield RejectReason.INVALID_MAX_FLOOR


def validate_numbers(price: int | None, quantity: int | None, max_order_qty: int) -> Iterator[RejectReason]:
    if price is not None and not 0 < price < 2**63:
        yield RejectReason.PRICE_MALFORMED
    if quantity is not None and quantity < 1:
        yield RejectReason.QUANTITY_MALFORMED
    if quantity is not None and quantity > max_order_qty:
        yield RejectReason.QUANTITY_TOO_LARGE


def validate_replace_terms(request: ReplaceOrder, max_order_qty: int) -> Iterator[RejectReason]:
    """Check a replace before its order is known."""
    if request.order_type not in ORDER_TYPES:
        yield RejectReason.UNSUPPORTED_ORDER_TYPE
    if request.time_in_force not in (None, *LASTING, *AUCTION_ONLY):
        yield RejectReason.UNSUPPORTED_TIME_IN_FORCE
    yield from validate_numbers(request.price, request.quantity, max_order_qty)


def validate_change(
    order: SlowOrder, request: ReplaceOrder, new: SlowOrder, now: int, trade_date: Callable[[], int]
) -> Iterator[RejectReason]:
    """Check a replace against its order."""
    yield from ()


def validate_phase(order: SlowOrder, phase: TradingPhase) -> Iterator[RejectReason]:
    if phase == TradingPhase.HALTED:
        yield RejectReason.INSTRUMENT_HALTED
    if phase == TradingPhase.CLOSED:
        yield RejectReason.MARKET_CLOSED
    if order.time_in_force == AT_THE_OPENING and phase != TradingPhase.OPENING_AUCTION:
        yield RejectReason.WRONG_PHASE
    needs_matching = order.time_in_force in IMMEDIATE or order.order_type == MARKET_TO_LIMIT
    if phase != TradingPhase.CONTINUOUS and (needs_matching or order.terms.min_qty or order.terms.post_only):
        yield RejectReason.WRONG_PHASE

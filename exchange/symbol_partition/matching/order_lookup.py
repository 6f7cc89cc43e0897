"""Which order a request names, and in which state it is.

By OrderID(37) if the request has one, else by ClOrdID: any session of a participant may act on any order of the
participant's (architecture, sessions).
"""

from typing import NamedTuple

from exchange.records.codec import decode
from exchange.records.kinds import Kind
from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.order_entry import BOOK_SIDES, NO_ORDER, OrdStatus
from exchange.records.trading.routes import split_route
from exchange.records.trading.trade_tape import OrderCanceled, OrderExpired, OrderReplaced, Trade, TradeHalf
from exchange.symbol_partition.book.order_attributes import ORDER_POSITION, PRICE, QUANTITY, SIDE, OrderAttributes
from exchange.symbol_partition.book.order_book import Order
from exchange.symbol_partition.matching.cl_ord_ids import ClOrdIds

_NEW = int(OrdStatus.NEW)
_PARTLY_FILLED = int(OrdStatus.PARTLY_FILLED)
_FILLED = int(OrdStatus.FILLED)
_CANCELED = int(OrdStatus.CANCELED)
_EXPIRED = int(OrdStatus.EXPIRED)


class ResolvedOrder(NamedTuple):
    """The order that a request names. `order` is None when it has ended; `state` is its OrdStatus.

    `cumulative` in lots. `superseded` says that it was named by an id that it had before it was replaced.
    """

    position: int
    state: int
    symbol: str
    terms: OrderAttributes
    cumulative: int
    notional: int
    order: Order | None
    superseded: bool

    def matches(self, symbol: str, side: int) -> bool:
        """Return whether a request's Symbol(55) and Side(54) fit the order.

        The sell sides are interchangeable (FIX 4.4 vol. 4, OrderCancelReplaceRequest). An unsupported side never fits.
        """
        return self.symbol == symbol and BOOK_SIDES[self.terms[SIDE]] == BOOK_SIDES.get(side)


def find_target(ids: ClOrdIds, cl_ord_id: str, order_position: int | None) -> ResolvedOrder | None:
    """The live or remembered order of a position or, if that is None, of an id."""
    if order_position is None:
        order = ids.live.get(cl_ord_id)
        if order is not None:
            return live_target(order)
        order_position = ids.position_of(cl_ord_id)
        superseded = True
    else:
        superseded = False
    if order_position == NO_ORDER:
        return None
    order = ids.live_positions.get(order_position)
    if order is not None:
        return live_target(order, superseded)
    return _ended(ids, order_position, cl_ord_id)


def live_target(order: Order, superseded: bool = False) -> ResolvedOrder:
    """An order that rests in the book, as it is now."""
    terms = order.terms
    cumulative = terms[QUANTITY] - order.leaves
    state = _PARTLY_FILLED if cumulative else _NEW
    return ResolvedOrder(
        terms[ORDER_POSITION], state, order.level.side.symbol, terms, cumulative, order.notional, order, superseded
    )


def _ended(ids: ClOrdIds, order_position: int, cl_ord_id: str) -> ResolvedOrder | None:
    payload = ids.ended_order(order_position)
    if payload is None:
        return None
    fields = decode(payload)
    if fields[0] == Kind.TRADE:
        return _traded(Trade(*fields), order_position)
    if fields[0] == Kind.ORDER_CANCELED:
        canceled = OrderCanceled(*fields)
        # A client that asks by the cancel's ClOrdID expects that ID in the reply, as in the report of the cancel.
        by_cancel_id = canceled.reason == CancelReason.REQUESTED and canceled.cl_ord_id == cl_ord_id
        return _not_traded(canceled, cl_ord_id if by_cancel_id else canceled.order_cl_ord_id, _CANCELED)
    if fields[0] == Kind.ORDER_EXPIRED:
        expired = OrderExpired(*fields)
        return _not_traded(expired, expired.cl_ord_id, _EXPIRED)
    replaced = OrderReplaced(*fields)  # by no more than it had traded
    return _not_traded(replaced, replaced.cl_ord_id, _FILLED)


def _traded(trade: Trade, order_position: int) -> ResolvedOrder:
    """An order as its last trade left it."""
    halves = (split_route(half)[0] for half in (trade.maker, trade.taker))
    half = TradeHalf(*next(half for half in halves if half[ORDER_POSITION] == order_position))
    terms = half[: PRICE + 1]
    return ResolvedOrder(order_position, _FILLED, trade.symbol, terms, half.cumulative, int(half.notional), None, False)


def _not_traded(end: OrderCanceled | OrderExpired | OrderReplaced, cl_ord_id: str, state: int) -> ResolvedOrder:
    """An order as it was ended by something else than a trade."""
    terms = (
        end.participant, end.session, end.order_position, cl_ord_id, end.account, end.side, end.order_type,
        end.time_in_force, end.quantity, end.price,
    )  # fmt: skip
    return ResolvedOrder(end.order_position, state, end.symbol, terms, end.cumulative, int(end.notional), None, False)

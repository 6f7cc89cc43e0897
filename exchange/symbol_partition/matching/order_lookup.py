"""Resolves the order that a request refers to, with its current status.

Lookup is by OrderID(37) if present, otherwise by ClOrdID. Any session of a participant may act on any of that
participant's orders (architecture, sessions).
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
    """The order that a request refers to. `order` is None if it is terminal; `ord_status` is an OrdStatus.

    `cumulative` is in lots. `superseded` is whether the request used a ClOrdID from before a replace.
    """

    position: int
    ord_status: int
    symbol: str
    attributes: OrderAttributes
    cumulative: int
    notional: int
    order: Order | None
    superseded: bool

    def matches(self, symbol: str, side: int) -> bool:
        """Return whether a request's Symbol(55) and Side(54) fit the order.

        The sell sides are interchangeable (FIX 4.4 vol. 4, OrderCancelReplaceRequest). An unsupported side never fits.
        """
        return self.symbol == symbol and BOOK_SIDES[self.attributes[SIDE]] == BOOK_SIDES.get(side)


def resolve_order(ids: ClOrdIds, cl_ord_id: str, order_position: int | None) -> ResolvedOrder | None:
    """Find a live or remembered order by position or, if that is None, by ClOrdID."""
    if order_position is None:
        order = ids.live.get(cl_ord_id)
        if order is not None:
            return resolve_live_order(order)
        order_position = ids.position_of(cl_ord_id)
        superseded = True
    else:
        superseded = False
    if order_position == NO_ORDER:
        return None
    order = ids.live_positions.get(order_position)
    if order is not None:
        return resolve_live_order(order, superseded)
    return _resolve_terminal_order(ids, order_position, cl_ord_id)


def resolve_live_order(order: Order, superseded: bool = False) -> ResolvedOrder:
    """Return the current state of a resting order."""
    attributes = order.attributes
    cumulative = attributes[QUANTITY] - order.leaves
    ord_status = _PARTLY_FILLED if cumulative else _NEW
    return ResolvedOrder(
        attributes[ORDER_POSITION],
        ord_status,
        order.level.side.symbol,
        attributes,
        cumulative,
        order.notional,
        order,
        superseded,
    )


def _resolve_terminal_order(ids: ClOrdIds, order_position: int, cl_ord_id: str) -> ResolvedOrder | None:
    payload = ids.find_terminal_record(order_position)
    if payload is None:
        return None
    fields = decode(payload)
    if fields[0] == Kind.TRADE:
        return _resolve_from_trade(Trade(*fields), order_position)
    if fields[0] == Kind.ORDER_CANCELED:
        canceled = OrderCanceled(*fields)
        # A client that asks by the cancel's ClOrdID expects that ID in the reply, as in the report of the cancel.
        by_cancel_id = canceled.reason == CancelReason.REQUESTED and canceled.cl_ord_id == cl_ord_id
        return _resolve_from_report(canceled, cl_ord_id if by_cancel_id else canceled.order_cl_ord_id, _CANCELED)
    if fields[0] == Kind.ORDER_EXPIRED:
        expired = OrderExpired(*fields)
        return _resolve_from_report(expired, expired.cl_ord_id, _EXPIRED)
    replaced = OrderReplaced(*fields)  # replaced down to its cumulative quantity
    return _resolve_from_report(replaced, replaced.cl_ord_id, _FILLED)


def _resolve_from_trade(trade: Trade, order_position: int) -> ResolvedOrder:
    """Rebuild a filled order from its last trade."""
    halves = (split_route(half)[0] for half in (trade.maker, trade.taker))
    half = TradeHalf(*next(half for half in halves if half[ORDER_POSITION] == order_position))
    attributes = half[: PRICE + 1]
    return ResolvedOrder(
        order_position, _FILLED, trade.symbol, attributes, half.cumulative, int(half.notional), None, False
    )


def _resolve_from_report(
    report: OrderCanceled | OrderExpired | OrderReplaced, cl_ord_id: str, ord_status: int
) -> ResolvedOrder:
    """Rebuild an order from the cancel, expiry or replace that made it terminal."""
    attributes = (
        report.participant, report.session, report.order_position, cl_ord_id, report.account, report.side,
        report.order_type, report.time_in_force, report.quantity, report.price,
    )  # fmt: skip
    return ResolvedOrder(
        report.order_position,
        ord_status,
        report.symbol,
        attributes,
        report.cumulative,
        int(report.notional),
        None,
        False,
    )

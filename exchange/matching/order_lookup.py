"""Resolves the order that a request refers to, with its current status.

Lookup is by OrderID(37) if present, otherwise by ClOrdID. Any session of a participant may act on any of that
participant's orders (architecture, sessions).
"""

import msgspec

from ordinal.exchange.matching.book.order_book import Order
from ordinal.exchange.matching.cl_ord_ids import MOVED_ORDER, ClOrdIds
from ordinal.exchange.records.trading.cancel_reasons import CancelReason
from ordinal.exchange.records.trading.order_entry import BOOK_SIDES, OrdStatus
from ordinal.exchange.records.trading.reference_data import Units
from ordinal.exchange.records.trading.trade_tape import (
    OrderCanceled,
    OrderExpired,
    OrderReplaced,
    OrderReport,
    Trade,
    TradeAmended,
    TradeHalf,
    decode_tape,
)


class ResolvedOrder(msgspec.Struct, frozen=True):
    """A live order, or a terminal one rebuilt from its last tape record. `terminal_status` is None if it is live."""

    order: Order
    terminal_status: OrdStatus | None = None
    terminal_units: Units | None = None
    """The units of a terminal order, which can differ from the instrument's current ones."""

    @property
    def ord_status(self) -> OrdStatus:
        """The order's current OrdStatus(39)."""
        if self.terminal_status is not None:
            return self.terminal_status
        return OrdStatus.NEW if self.order.leaves == self.order.attributes.quantity else OrdStatus.PARTLY_FILLED

    def matches(self, symbol: str, side: int) -> bool:
        """Return whether a request's Symbol(55) and Side(54) fit the order.

        The sell sides are interchangeable (FIX 4.4 vol. 4, OrderCancelReplaceRequest). An unsupported side never fits.
        """
        attributes = self.order.attributes
        return attributes.symbol == symbol and BOOK_SIDES[attributes.side] == BOOK_SIDES.get(side)


def resolve_order(ids: ClOrdIds | None, cl_ord_id: str, order_position: int | None) -> ResolvedOrder | None:
    """Find a live or remembered order by position or, if that is None, by its current or an earlier ClOrdID."""
    if ids is None:
        return None
    if order_position is None:
        order = ids.live.get(cl_ord_id)
        if order is not None:
            return ResolvedOrder(order)
        order_position = ids.position_of(cl_ord_id)
    order = ids.live_positions.get(order_position)
    if order is not None:
        return ResolvedOrder(order)
    payload = ids.find_terminal_record(order_position)
    if payload is None:
        return None
    target = _resolve_terminal_order(payload, order_position, cl_ord_id)
    if totals := ids.find_amended_totals(order_position):
        order = target.order
        order.leaves, order.notional = order.attributes.quantity - totals.cum_qty, int(totals.notional)
        return ResolvedOrder(order, totals.ord_status, target.terminal_units)
    return target


def resolve_last_report(record: Trade | TradeAmended, order_position: int) -> ResolvedOrder:
    """Rebuild a terminal order from its last trade or amendment. If it was live then, it counts as canceled."""
    is_maker = record.maker.order_position == order_position
    half, status = record.maker if is_maker else record.taker, OrdStatus.FILLED
    if isinstance(record, TradeAmended):
        status = record.maker_status if is_maker else record.taker_status
    return ResolvedOrder(_rebuild_order(half), OrdStatus.CANCELED if half.leaves_qty else status, record.units)


def list_cl_ord_ids(ids: ClOrdIds, symbol: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the remembered ClOrdIDs of orders in `symbol`, and those whose symbol is unknown, oldest first."""
    orders, others = list[str](), list[str]()
    for cl_ord_id, position in (ids.older.positions | ids.younger.positions).items():
        target = resolve_order(ids, cl_ord_id, position)
        if target is None:
            (orders if position == MOVED_ORDER else others).append(cl_ord_id)
        elif target.order.attributes.symbol == symbol:
            orders.append(cl_ord_id)
    return tuple(orders), tuple(others)


def is_moved_order(ids: ClOrdIds, cl_ord_id: str) -> bool:
    """Return whether a ClOrdID identifies an order in the previous partition of its instrument."""
    return ids.position_of(cl_ord_id) == MOVED_ORDER


def _resolve_terminal_order(payload: bytes, order_position: int, cl_ord_id: str) -> ResolvedOrder:
    match record := decode_tape(payload):
        case Trade():
            return resolve_last_report(record, order_position)
        case OrderCanceled(requester=requester):
            order = _rebuild_order(record)
            # A client that asks by the cancel's ClOrdID expects that ID in the reply, as in the report of the cancel.
            if record.reason is CancelReason.REQUESTED and requester is not None and requester.cl_ord_id == cl_ord_id:
                order.cl_ord_id = cl_ord_id
            return ResolvedOrder(order, OrdStatus.CANCELED, record.units)
        case OrderExpired():
            return ResolvedOrder(_rebuild_order(record), OrdStatus.EXPIRED, record.units)
    assert isinstance(record, OrderReplaced)  # replaced down to its cumulative quantity
    return ResolvedOrder(_rebuild_order(record), OrdStatus.FILLED, record.units)


def _rebuild_order(last: OrderReport | TradeHalf) -> Order:
    order = Order(last.participant, last.session, last.route, last.order_position, last.cl_ord_id, last.attributes)
    order.leaves -= last.cum_qty
    order.notional = int(last.notional)
    return order

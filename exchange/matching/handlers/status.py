"""Handles status requests for one order."""

from typing import NamedTuple

from ordinal.exchange.matching.book.order_book import Order
from ordinal.exchange.matching.market import Market, OrderSource
from ordinal.exchange.matching.order_lookup import is_moved_order, resolve_order
from ordinal.exchange.matching.tape_writer import TapeWriter
from ordinal.exchange.records.trading.order_entry import StatusRequest
from ordinal.exchange.records.trading.reject_reasons import RejectReason


class OrdersInScope(NamedTuple):
    """The orders visible to a drop-copy session: those with one of these accounts or from one of these sessions."""

    accounts: frozenset[str]
    sessions: frozenset[str]

    def includes(self, order: Order) -> bool:
        """Return whether the order is in scope."""
        return order.session in self.sessions or order.attributes.account in self.accounts


class StatusHandler:
    """Reports an order's status. No state changes and no ClOrdID is consumed."""

    def __init__(self, market: Market, tape: TapeWriter) -> None:
        self._market = market
        self._tape = tape

    def on_request(self, source: OrderSource, request: StatusRequest, scope: OrdersInScope | None = None) -> None:
        """Respond to a status request. An order outside `scope` is reported as unknown."""
        target = resolve_order(source.ids, request.cl_ord_id, request.order_position)
        by_order_id = request.order_position is not None  # OrderID is sufficient: symbol and side are ignored
        if source.ids is None:
            self._tape.write_status_unknown(source, request, RejectReason.UNKNOWN_PARTICIPANT)
        elif not by_order_id and request.symbol not in self._market.instruments:
            self._tape.write_status_unknown(source, request, RejectReason.UNKNOWN_SYMBOL)
        elif target is None and not by_order_id and scope is None and is_moved_order(source.ids, request.cl_ord_id):
            self._tape.write_status_unknown(source, request, RejectReason.ORDER_MOVED)
        elif target is None or (scope is not None and not scope.includes(target.order)):
            self._tape.write_status_unknown(source, request, RejectReason.UNKNOWN_ORDER)
        elif not by_order_id and not target.matches(request.symbol, request.side):
            self._tape.write_status_unknown(source, request, RejectReason.ORDER_MISMATCH)
        else:
            self._tape.write_status(source, request, target)

"""Handles mass cancels and mass status requests."""

from exchange.matching.handlers.orders import OrdersInScope
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import Market, OrderSource
from exchange.matching.order_book import Order
from exchange.matching.quotas import VISITS_PER_RECORD, Work
from exchange.matching.tape_writer import TapeWriter
from exchange.records.trading.order_entry import (
    BOOK_SIDES,
    MassCancel,
    MassRequest,
    MassScope,
    MassStatusRequest,
)
from exchange.records.trading.reject_reasons import Reject, RejectReason
from exchange.records.trading.trade_tape import CancelReason, Requester

_MASS_CANCEL = CancelReason.MASS_CANCEL


class MassRequestHandler:
    """Writes one report for each selected order, then a response with their count."""

    def __init__(self, market: Market, tape: TapeWriter, live: LiveOrders) -> None:
        self._market = market
        self._tape = tape
        self._live = live

    def on_cancel(self, source: OrderSource, request: MassCancel) -> None:
        """Cancel the selected orders, or reject the request."""
        reject = self._validate(source, request)
        self._market.consume_cl_ord_id(source, request.request_id, reject)
        orders = [] if reject else self._market.sort_for_reporting(self._select(source, request))
        requester = Requester(source.session, request.sequence_index, request.msg_seq_num, request.request_id)
        for order in orders:
            self._live.cancel(order, _MASS_CANCEL, requester)
        self._tape.write_mass_response(source, request, len(orders), reject)

    def on_status(self, source: OrderSource, request: MassStatusRequest, scope: OrdersInScope | None = None) -> None:
        """Report the status of each order that the request selects, or reject the request.

        If the argument `scope` is given, leave out the orders that it does not include. Unlike a mass cancel, a status
        request does not mark its ID as a used ClOrdID.
        """
        quotas, payer, now = self._market.quotas, request.payer or source.participant, self._tape.now
        reject = self._validate(source, request)
        # At Logon, the gateway can request the status of the live orders for the member. The member cannot retry that
        # request, so the quota never rejects it. The gateway limits the rate of such requests instead.
        if reject is None and request.scope != MassScope.AT_LOGON:
            reject = quotas.admit(payer, Work.LISTS, 1, now)
        orders = []
        if reject is None:
            selected = self._select(source, request)
            orders = self._market.sort_for_reporting(each for each in selected if scope is None or scope.includes(each))
            quotas.charge(payer, Work.LISTS, len(orders) + (len(selected) - len(orders)) // VISITS_PER_RECORD, now)
        self._tape.write_listed(source, request, orders)
        self._tape.write_mass_response(source, request, len(orders), reject)

    def _validate(self, source: OrderSource, request: MassRequest) -> Reject | None:
        if source.ids is None:
            return Reject(RejectReason.UNKNOWN_PARTICIPANT)
        if isinstance(request, MassCancel) and source.ids.is_used(request.request_id):
            return Reject(RejectReason.DUPLICATE_CL_ORD_ID)
        if request.reject_reason is not None:
            return Reject(request.reject_reason, request.detail)
        if request.symbol is not None and request.symbol not in self._market.instruments:
            return Reject(RejectReason.UNKNOWN_SYMBOL, request.symbol)
        return None

    def _select(self, source: OrderSource, request: MassRequest) -> list[Order]:
        """Return the live orders that pass the request's filters, unsorted.

        The side SELL also selects short sales. A short-sale side selects only the orders with exactly that side.
        """
        groups = self._market.participants[source.participant].group_live_orders()
        return [
            order
            for (session, symbol, side), orders in groups.items()
            if (request.whole_participant or session == source.session)
            and request.symbol in (None, symbol)
            and request.side in (None, side, BOOK_SIDES[side])
            for order in orders.values()
        ]

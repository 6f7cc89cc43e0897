"""Handles resent orders and replaces, and detects stale ones.

An old request must not execute when a FIX engine resends it automatically: the market may have moved, or the member may
consider its orders canceled. A request's age is measured on the member's clock alone, which set both timestamps (FIX
4.4 vol. 2, OrigSendingTime).
"""

from ordinal.exchange.matching.handlers.orders import OrderHandler
from ordinal.exchange.matching.handlers.status import StatusHandler
from ordinal.exchange.matching.market import Market, OrderSource
from ordinal.exchange.matching.order_lookup import resolve_order
from ordinal.exchange.records.trading.order_entry import (
    InvalidOrder,
    NewOrder,
    PossDupRequest,
    ReplaceOrder,
    StatusRequest,
)


class PossDupHandler:
    """Executes a possible duplicate at most once, and only if it is not stale."""

    def __init__(self, market: Market, orders: OrderHandler, status: StatusHandler) -> None:
        self._market = market
        self._orders = orders
        self._status = status

    def on_request(self, source: OrderSource, poss_dup: PossDupRequest, now: int, delay: int) -> None:
        """Pass the wrapped request to its handler. `now` is the sequencing time; see OrderHandler for `delay`."""
        stale = is_stale(poss_dup, now, self._market.connections.canceled_at(source.participant, source.session))
        match request := poss_dup.request:
            case NewOrder() | InvalidOrder() if poss_dup.poss_resend and resolve_order(
                source.ids, request.cl_ord_id, None
            ):
                # PossResend(97)=Y on a known order gets its status, not a second order (FIX 4.4 vol. 2, PossResend).
                self._status.on_request(source, _build_status_request(request))
            case NewOrder():
                self._orders.on_new_order(source, request, delay, stale)
            case ReplaceOrder():
                self._orders.on_replace(source, request, delay, stale)
            case _:
                self._orders.on_invalid(source, request, stale)


def _build_status_request(order: NewOrder | InvalidOrder) -> StatusRequest:
    echoed = order.attributes if isinstance(order, NewOrder) else order
    return StatusRequest(
        order.sequence_index, order.msg_seq_num, order.route, None, order.cl_ord_id, None, echoed.symbol, echoed.side
    )


def is_stale(poss_dup: PossDupRequest, now: int, canceled_at: int) -> bool:
    """Return whether a request was first sent too long ago, or before a cancel on disconnect.

    `canceled_at` is the time of the session's last cancel on disconnect, or 0. `now` is the sequencing time, used to
    correct for a member clock that runs ahead of the venue's.
    """
    if poss_dup.orig_sending_time is None:
        return False
    if 0 < poss_dup.stale_after < poss_dup.sending_time - poss_dup.orig_sending_time:
        return True
    clock_lead = max(0, poss_dup.sending_time - now)
    return canceled_at > 0 and poss_dup.orig_sending_time - clock_lead <= canceled_at

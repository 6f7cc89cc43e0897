"""Selects the reply routing fields of each report: those of the request, or those stored with the order.

An order keeps the route of the message that entered or last replaced it, for unsolicited reports such as fills and
expiry. A change requested by another session also uses the order's route, because a record can carry only one.
"""

from collections.abc import Container
from typing import Any

from exchange.records.codec import decode, encode_with_notional
from exchange.records.kinds import Kind
from exchange.records.record import Outputs
from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.routes import Route, kind_of, with_route
from exchange.records.trading.trade_tape import (
    OrderCanceled,
    OrderExpired,
    OrderReplaced,
    OrderRestated,
    TradeHalf,
)

_RESPONSE_KINDS = frozenset(
    map(
        int,
        (
            Kind.ORDER_ACCEPTED, Kind.ORDER_REJECTED, Kind.CANCEL_REJECTED, Kind.REPLACE_REJECTED, Kind.ORDER_STATUS,
            Kind.STATUS_UNKNOWN, Kind.MASS_CANCELED, Kind.MASS_STATUS_REPORTED, Kind.ORDER_LISTED,
        ),
    )
)  # fmt: skip
"""The record kinds that are reported only to the requester."""
_ORDER_POSITION = TradeHalf._fields.index("order_position")
_LEAVES = TradeHalf._fields.index("leaves")


class OrderRoutes:
    """The routes of the live orders that have one, by order position."""

    def __init__(self) -> None:
        self.live: dict[int, Route] = {}
        """Also holds the route of the request being processed, keyed by its position, since it may become an order."""
        self.participants: set[str] = set()
        """Participants that may have routed orders. Requests from the others skip the route lookup."""

    def replace(self, order_position: int, request: int) -> None:
        """Replace an order's route with that of the request at position `request`."""
        route = self.live.get(request)
        if route is None:
            self.live.pop(order_position, None)
        else:
            self.live[order_position] = route

    def trade(self, trade: tuple[Any, ...], payload: bytes) -> bytes:
        """Return a Trade's payload with both orders' routes added. Drop the route of a completely filled maker."""
        *header, maker, taker = trade
        maker_route = (
            self.live.get(maker[_ORDER_POSITION]) if maker[_LEAVES] else self.live.pop(maker[_ORDER_POSITION], None)
        )
        taker_route = self.live.get(taker[_ORDER_POSITION])
        if maker_route is None and taker_route is None:
            return payload
        return encode_with_notional(
            (
                *header,
                maker if maker_route is None else (*maker, maker_route),
                taker if taker_route is None else (*taker, taker_route),
            )
        )

    def add(self, outputs: Outputs, request: int, live_orders: Container[int]) -> Outputs:
        """Add routes to the outputs of the input at position `request`. Trades already have theirs.

        `live_orders` holds the positions of the requesting participant's live orders after the request.
        """
        request_route = self.live.get(request, b"")
        routed = [
            (destination, self._add_route(payload, request_route, live_orders)) for destination, payload in outputs
        ]
        if request not in live_orders:
            self.live.pop(request, None)
        return routed

    def _add_route(self, payload: bytes, request_route: Route, live_orders: Container[int]) -> bytes:
        kind = kind_of(payload)
        if kind == Kind.TRADE:
            return payload
        route = (
            request_route
            if kind in _RESPONSE_KINDS
            else self._select_route(decode(payload), request_route, live_orders)
        )
        return with_route(payload, route) if route else payload

    def _select_route(self, fields: tuple[Any, ...], request_route: Route, live_orders: Container[int]) -> Route:
        """Return the route for a report of a change to an order. Empty for any other record."""
        kind = fields[0]
        if kind == Kind.ORDER_REPLACED:
            order_position = OrderReplaced(*fields).order_position
            return (self.live.get if order_position in live_orders else self.live.pop)(order_position, b"")
        if kind == Kind.ORDER_CANCELED:
            canceled = OrderCanceled(*fields)
            order_route = self.live.pop(canceled.order_position, b"")
            return (
                request_route
                if canceled.requester == canceled.session and canceled.reason == CancelReason.REQUESTED
                else order_route
            )
        if kind == Kind.ORDER_EXPIRED:
            return self.live.pop(OrderExpired(*fields).order_position, b"")
        return self.live.get(OrderRestated(*fields).order_position, b"") if kind == Kind.ORDER_RESTATED else b""

"""Which way reports on orders go back: that of the message they answer, or of the order's latest.

An order remembers the way of the message that entered or last replaced it, for what nobody has asked for: its trades,
its end. What another session has asked for is told the order's own way, since a record has only one.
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

_ANSWERS = frozenset(
    map(
        int,
        (
            Kind.ORDER_ACCEPTED, Kind.ORDER_REJECTED, Kind.CANCEL_REJECTED, Kind.REPLACE_REJECTED, Kind.ORDER_STATUS,
            Kind.STATUS_UNKNOWN, Kind.MASS_CANCELED, Kind.MASS_STATUS_REPORTED, Kind.ORDER_LISTED,
        ),
    )
)  # fmt: skip
"""What tells whoever has asked, and nobody else."""
_ORDER_POSITION = TradeHalf._fields.index("order_position")
_LEAVES = TradeHalf._fields.index("leaves")


class OrderRoutes:
    """The routes of the live orders that have one, by order position."""

    def __init__(self) -> None:
        self.live: dict[int, Route] = {}
        """While a request is dealt with, its own route stands here too, by its position: it may be an order."""
        self.participants: set[str] = set()
        """Those who may have such orders: nobody else's requests are looked at."""

    def replace(self, order_position: int, request: int) -> None:
        """An order goes the way of the request at this position from here on."""
        route = self.live.get(request)
        if route is None:
            self.live.pop(order_position, None)
        else:
            self.live[order_position] = route

    def trade(self, trade: tuple[Any, ...], payload: bytes) -> bytes:
        """The payload of a Trade, whose fields are given too, with the ways of its orders. A filled maker's is done."""
        *told, maker, taker = trade
        own = self.live.get(maker[_ORDER_POSITION]) if maker[_LEAVES] else self.live.pop(maker[_ORDER_POSITION], None)
        other = self.live.get(taker[_ORDER_POSITION])
        if own is None and other is None:
            return payload
        return encode_with_notional(
            (*told, maker if own is None else (*maker, own), taker if other is None else (*taker, other))
        )

    def add(self, outputs: Outputs, request: int, live_orders: Container[int]) -> Outputs:
        """All else that the input at position `request` causes, with its way back; trades have theirs.

        `live_orders` are by now those of the participant who has asked.
        """
        asked = self.live.get(request, b"")
        routed = [(destination, self._sent_back(payload, asked, live_orders)) for destination, payload in outputs]
        if request not in live_orders:
            self.live.pop(request, None)
        return routed

    def _sent_back(self, payload: bytes, asked: Route, live_orders: Container[int]) -> bytes:
        kind = kind_of(payload)
        if kind == Kind.TRADE:
            return payload
        route = asked if kind in _ANSWERS else self._of_order(decode(payload), asked, live_orders)
        return with_route(payload, route) if route else payload

    def _of_order(self, fields: tuple[Any, ...], asked: Route, live_orders: Container[int]) -> Route:
        """Of what tells of one order whoever asked; empty for what tells of none."""
        kind = fields[0]
        if kind == Kind.ORDER_REPLACED:
            order_position = OrderReplaced(*fields).order_position
            return (self.live.get if order_position in live_orders else self.live.pop)(order_position, b"")
        if kind == Kind.ORDER_CANCELED:
            canceled = OrderCanceled(*fields)
            own = self.live.pop(canceled.order_position, b"")
            return (
                asked if canceled.requester == canceled.session and canceled.reason == CancelReason.REQUESTED else own
            )
        if kind == Kind.ORDER_EXPIRED:
            return self.live.pop(OrderExpired(*fields).order_position, b"")
        return self.live.get(OrderRestated(*fields).order_position, b"") if kind == Kind.ORDER_RESTATED else b""

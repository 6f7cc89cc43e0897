"""Which live orders a request on many orders, or a disconnect, is about.

Found among the participant's own live orders: nothing is kept for it when an order comes or goes.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from exchange.records.trading.order_entry import BOOK_SIDES
from exchange.symbol_partition.book.order_attributes import ORDER_POSITION, SESSION, SIDE, TIME_IN_FORCE
from exchange.symbol_partition.book.order_book import Order
from exchange.symbol_partition.matching.cl_ord_ids import ClOrdIds
from exchange.symbol_partition.matching.connection_tracker import Disconnect
from exchange.symbol_partition.order_rules import GOOD_TILL_CANCEL


def asked_about(ids: ClOrdIds, session: str | None, symbol: str | None, side: int | None) -> list[Order]:
    """The participant's live orders, of one session, symbol and side where these are given.

    SELL includes short sales. SELL_SHORT and SELL_SHORT_EXEMPT select only the orders with that value.
    """
    return [
        order
        for order in ids.live_positions.values()
        if (session is None or order.terms[SESSION] == session)
        and (symbol is None or order.level.side.symbol == symbol)
        and (side is None or side in (order.terms[SIDE], BOOK_SIDES[order.terms[SIDE]]))
    ]


def disconnected(ids: ClOrdIds, disconnects: Mapping[str, Disconnect]) -> list[Order]:
    """The participant's live orders that go with disconnects of its sessions, by session: in one pass for all."""
    return [
        order
        for order in ids.live_positions.values()
        if (disconnect := disconnects.get(order.terms[SESSION])) is not None
        and (disconnect.before is None or order.terms[ORDER_POSITION] < disconnect.before)
        and (disconnect.good_till_cancel or order.terms[TIME_IN_FORCE] != GOOD_TILL_CANCEL)
    ]


def in_order(orders: Iterable[Order], instruments: Mapping[str, Any]) -> list[Order]:
    """By instrument in creation order, bids before asks, best price first, and at one price by OrderID.

    Not by place in the queue, which only a walk over everybody's orders at that price would tell.
    """
    created = {symbol: number for number, symbol in enumerate(instruments)}

    def key(order: Order) -> tuple[int, ...]:
        side = order.level.side
        return created[side.symbol], -side.sign, -side.sign * order.price, order.terms[ORDER_POSITION]

    return sorted(orders, key=key)

"""Selects the live orders affected by a mass request or a disconnect.

Selection scans the participant's live orders, so order entry has no extra index to maintain.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from exchange.records.trading.order_entry import BOOK_SIDES
from exchange.symbol_partition.book.order_attributes import ORDER_POSITION, SESSION, SIDE, TIME_IN_FORCE
from exchange.symbol_partition.book.order_book import Order
from exchange.symbol_partition.matching.cl_ord_ids import ClOrdIds
from exchange.symbol_partition.matching.connection_tracker import Disconnect
from exchange.symbol_partition.order_rules import GOOD_TILL_CANCEL


def select_orders(ids: ClOrdIds, session: str | None, symbol: str | None, side: int | None) -> list[Order]:
    """Return the participant's live orders, filtered by session, symbol and side where these are not None.

    SELL includes short sales. SELL_SHORT and SELL_SHORT_EXEMPT select only the orders with that value.
    """
    return [
        order
        for order in ids.live_positions.values()
        if (session is None or order.attributes[SESSION] == session)
        and (symbol is None or order.level.side.symbol == symbol)
        and (side is None or side in (order.attributes[SIDE], BOOK_SIDES[order.attributes[SIDE]]))
    ]


def select_disconnected_orders(ids: ClOrdIds, disconnects: Mapping[str, Disconnect]) -> list[Order]:
    """Return the participant's live orders covered by `disconnects`, which is keyed by session, in one pass."""
    return [
        order
        for order in ids.live_positions.values()
        if (disconnect := disconnects.get(order.attributes[SESSION])) is not None
        and (disconnect.before is None or order.attributes[ORDER_POSITION] < disconnect.before)
        and (disconnect.good_till_cancel or order.attributes[TIME_IN_FORCE] != GOOD_TILL_CANCEL)
    ]


def sort_for_reporting(orders: Iterable[Order], instruments: Mapping[str, Any]) -> list[Order]:
    """Sort by instrument creation order, then bids before asks, then best price first, then OrderID.

    Sorting by time priority would require walking every participant's orders at each price.
    """
    created = {symbol: number for number, symbol in enumerate(instruments)}

    def key(order: Order) -> tuple[int, ...]:
        side = order.level.side
        return created[side.symbol], -side.sign, -side.sign * order.price, order.attributes[ORDER_POSITION]

    return sorted(orders, key=key)

"""Self-trade prevention: which resting orders an incoming order may not trade with (decision 88)."""

from itertools import islice

from ordinal.exchange.matching.order_book import BookSide, Order
from ordinal.exchange.records.trading.order_entry import OrderAttributes, SelfTradeMode

FILL_OR_KILL_LEVELS = 1_000
"""The maximum number of price levels checked for a fill-or-kill order. Bounds the cost of a killed order."""

FILL_OR_KILL_ORDERS = 10_000
"""The maximum number of resting orders that self-trade prevention checks ahead: for FOK, MinQty or an auction."""


def find_mode(attributes: OrderAttributes) -> SelfTradeMode | None:
    """Return the mode of an incoming order, or None if it may trade with its owner."""
    options = attributes.options
    if options is None:
        return None
    return options.self_trade_mode or (None if options.self_trade_id is None else SelfTradeMode.CANCEL_NEWEST)


def has_same_owner(taker: Order, maker: Order) -> bool:
    """Return whether the resting order belongs to the owner of an incoming order that has a mode."""
    if maker.participant != taker.participant:
        return False
    ours, theirs = taker.attributes.options, maker.attributes.options
    assert ours is not None
    return ours.self_trade_id is None or (theirs is not None and theirs.self_trade_id == ours.self_trade_id)


def list_own_orders(
    taker: Order, opposite: BookSide, limit: int | None, max_visits: int
) -> tuple[list[tuple[Order, int]], int]:
    """Return the owner's orders that an incoming order could reach in an uncross, and the number of orders visited.

    Each comes with the lots that others have ahead of it.
    """
    own, ahead, visits = [], 0, 0
    for maker in islice(opposite.orders(), max_visits):
        if ahead >= taker.leaves or not opposite.is_within(maker.price, limit):
            break
        visits += 1
        if has_same_owner(taker, maker):
            own.append((maker, ahead))
        else:
            ahead += maker.leaves
    return own, visits


def search_minimum(
    taker: Order, opposite: BookSide, limit: int | None, quantity: int, max_visits: int
) -> tuple[bool, int]:
    """Return whether an incoming order would trade `quantity` lots before self-trade prevention stops or reduces it.

    Also return the number of price levels or orders that the search has visited, at most `max_visits`.
    """
    mode = find_mode(taker.attributes)
    if mode is None:
        return opposite.search(limit, quantity, min(max_visits, FILL_OR_KILL_LEVELS))
    visits = 0
    for level in islice(opposite.levels(), FILL_OR_KILL_LEVELS):
        if not opposite.is_within(level.price, limit):
            break
        # A refill goes behind the owner's order, so hidden quantity counts only if the taker gets past that order.
        hidden, maker = 0, level.next
        while maker is not level:
            if visits == max_visits:
                return False, visits
            visits += 1
            if not has_same_owner(taker, maker):
                displayed = maker.displayed
                quantity -= displayed
                hidden += maker.leaves - displayed
                if quantity <= 0:
                    return True, visits
            elif mode is not SelfTradeMode.CANCEL_OLDEST:
                return False, visits
            maker = maker.next
        quantity -= hidden
        if quantity <= 0:
            return True, visits
    return False, visits

"""Self-trade prevention: which resting orders an incoming order may not trade with.

Only the incoming order's mode counts, so two modes never conflict. A group is always within one participant, so that
no member can cancel another's orders by guessing an ID. The participant's mode is an operator's control. It is
therefore looked up here and not in the gateway, and applies at once to every session and to waiting stops.
"""

from collections.abc import Mapping
from itertools import islice

import msgspec

from exchange.matching.order_book import BookSide, Order
from exchange.records.trading.order_entry import OrderAttributes, SelfTradeMode

FILL_OR_KILL_LEVELS = 1_000
"""The maximum number of price levels checked for a fill-or-kill order. Bounds the cost of a killed order."""

FILL_OR_KILL_ORDERS = 10_000
"""The maximum number of resting orders that self-trade prevention checks ahead: for FOK, MinQty or an auction."""


class Prevention(msgspec.Struct, frozen=True, gc=False):
    """The mode of an incoming order, and its self-trade group: a participant's orders, or those with one ID."""

    mode: SelfTradeMode
    participant: str
    self_trade_id: str | None = None

    def covers(self, maker: Order) -> bool:
        """Return whether a resting order is in the same self-trade group."""
        if maker.participant != self.participant:
            return False
        options = maker.attributes.options
        return self.self_trade_id is None or (options is not None and options.self_trade_id == self.self_trade_id)


def find_prevention(
    participant: str, attributes: OrderAttributes, participant_modes: Mapping[str, SelfTradeMode]
) -> Prevention | None:
    """Return the prevention of an incoming order, or None if it may trade with its participant's other orders.

    If the operator has given the participant a mode, an order can choose another one, but its ID exempts no order.
    """
    options = attributes.options
    mode = None if options is None else options.self_trade_mode
    if participant in participant_modes:
        return Prevention(mode or participant_modes[participant], participant)
    if options is None or (mode is None and options.self_trade_id is None):
        return None
    return Prevention(mode or SelfTradeMode.CANCEL_NEWEST, participant, options.self_trade_id)


def list_own_orders(
    taker: Order, prevention: Prevention, opposite: BookSide, limit: int | None, max_visits: int
) -> tuple[list[tuple[Order, int]], int]:
    """Return the group's orders that an incoming order could reach in an uncross, and the number of orders visited.

    Each comes with the lots that others have ahead of it.
    """
    own, ahead, visits = [], 0, 0
    for maker in islice(opposite.orders(), max_visits):
        if ahead >= taker.leaves or not opposite.is_within(maker.price, limit):
            break
        visits += 1
        if prevention.covers(maker):
            own.append((maker, ahead))
        else:
            ahead += maker.leaves
    return own, visits


def search_minimum(
    prevention: Prevention | None, opposite: BookSide, limit: int | None, quantity: int, max_visits: int
) -> tuple[bool, int]:
    """Return whether an incoming order would trade `quantity` lots before self-trade prevention stops or reduces it.

    Also return the number of price levels or orders that the search has visited, at most `max_visits`.
    """
    if prevention is None:
        return opposite.search(limit, quantity, min(max_visits, FILL_OR_KILL_LEVELS))
    visits = 0
    for level in islice(opposite.levels(), FILL_OR_KILL_LEVELS):
        if not opposite.is_within(level.price, limit):
            break
        # A refill goes behind the group's order, so hidden quantity counts only if the taker gets past that order.
        hidden, maker = 0, level.next
        while maker is not level:
            if visits == max_visits:
                return False, visits
            visits += 1
            if not prevention.covers(maker):
                displayed = maker.displayed
                quantity -= displayed
                hidden += maker.leaves - displayed
                if quantity <= 0:
                    return True, visits
            elif prevention.mode is not SelfTradeMode.CANCEL_OLDEST:
                return False, visits
            maker = maker.next
        quantity -= hidden
        if quantity <= 0:
            return True, visits
    return False, visits

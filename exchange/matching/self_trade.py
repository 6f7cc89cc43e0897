"""Self-trade prevention: which resting orders an incoming order may not trade with.

Only the incoming order's mode counts, so two modes never conflict. A self-trade group is always within one participant,
so that no member can cancel another's orders by guessing a SelfMatchPreventionID.

The operator can also set a mode for a whole participant, as a risk control. That mode is looked up in the matcher, not
in the gateway. A change thus applies at once to every session, and to stops that are already waiting.
"""

from collections.abc import Mapping
from itertools import islice

import msgspec

from exchange.matching.instrument import TradedInstrument
from exchange.matching.open_lots import OpenLots, Rank
from exchange.matching.order_book import BookSide, Order
from exchange.records.codec import MAX_INT
from exchange.records.trading.order_entry import OrderAttributes, SelfTradeMode, Side

FILL_OR_KILL_LEVELS = 1_000
"""The most price levels that are checked before a FOK or MinQty order executes.

This bounds the cost of an order that is then canceled without trading.
"""

FILL_OR_KILL_ORDERS = 10_000
"""The most resting orders that one search for self-trades visits.

The search is made before a FOK or MinQty order executes.
"""


class Prevention(msgspec.Struct, frozen=True, gc=False):
    """The mode of an incoming order, and its self-trade group.

    The group is all the orders of `participant`. If `self_trade_id` is set, it is only those of them with that ID.
    """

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
    """Return the self-trade prevention of an incoming order, or None if it has none.

    If the operator has set a mode for the participant, the group is always all the participant's orders. The order can
    choose another mode, but its SelfMatchPreventionID does not narrow the group.
    """
    options = attributes.options
    mode = None if options is None else options.self_trade_mode
    if participant in participant_modes:
        return Prevention(mode or participant_modes[participant], participant)
    if options is None or (mode is None and options.self_trade_id is None):
        return None
    return Prevention(mode or SelfTradeMode.CANCEL_NEWEST, participant, options.self_trade_id)


def find_crossed_order(
    taker: Order, prevention: Prevention, instrument: TradedInstrument, open_lots: OpenLots
) -> Order | None:
    """Return the first order of its self-trade group with which `taker` could trade in an uncross, or None.

    Market orders come first, then the best price, then the lowest OrderID. Others' orders that are ahead do not
    matter, because they can be canceled before the uncross.
    """
    is_buy = taker.attributes.side is Side.BUY
    _, opposite = instrument.sides[taker.attributes.side]
    market_orders = instrument.waiting.market_sells if is_buy else instrument.waiting.market_buys

    def find_rank(order: Order) -> Rank | None:
        if order.level.side is market_orders:
            return -MAX_INT - 1, order.position
        return (-opposite.sign * order.price, order.position) if order.level.side is opposite else None

    own = open_lots.sides.get((taker.participant, not is_buy))
    first = None if own is None else own.find_first(find_rank, prevention.self_trade_id)
    if first is None or first.level.side is market_orders:
        return first
    return first if opposite.is_within(first.price, taker.price or None) else None


def list_own_orders(
    taker: Order, prevention: Prevention, opposite: BookSide, limit: int | None, max_visits: int
) -> tuple[list[tuple[Order, int]], int]:
    """Return the resting orders that `taker` could reach in an uncross and that are in its self-trade group.

    Each is paired with the number of lots ahead of it that belong to orders outside the group. Also return the number
    of orders visited. The search stops after `max_visits` orders. Only the rules before
    `prevents_self_trades_in_auctions` need this.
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

    Also return the number of visits: of resting orders or, if `prevention` is None, of price levels. The search gives
    up and returns False if it needs more than `max_visits` visits, or more than FILL_OR_KILL_LEVELS levels.
    """
    if prevention is None:
        return opposite.search(limit, quantity, min(max_visits, FILL_OR_KILL_LEVELS))
    visits = 0
    for level in islice(opposite.levels(), FILL_OR_KILL_LEVELS):
        if not opposite.is_within(level.price, limit):
            break
        # Count the icebergs' hidden lots only after the whole level. A refill goes to the back of the level, so an
        # order of the taker's own group could stop the taker before it reaches those lots.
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

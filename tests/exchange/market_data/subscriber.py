"""A subscriber's book, and the matcher's book in the same form."""

from itertools import groupby

from exchange.market_data.state import DisplayedLevel, InstrumentState
from exchange.market_data.updates import InstrumentUpdate, UpdateAction
from exchange.matching.matcher import Matcher
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase

Book = tuple[list[DisplayedLevel], list[DisplayedLevel]]
"""Bids and asks, best first."""


def book_of(matcher: Matcher, symbol: str, depth: int = 0) -> Book:
    """Aggregate the displayed quantity of the matcher's resting orders by price."""
    book = matcher.instruments[symbol].book
    sides: Book = ([], [])
    for levels, side in zip(sides, (book.bids, book.asks), strict=True):
        for price, orders in groupby(side.orders(), key=lambda order: order.price):
            displayed = [order.displayed for order in orders]
            levels.append(DisplayedLevel(price, sum(displayed), len(displayed)))
    return sides[0][: depth or None], sides[1][: depth or None]


class SubscriberBook:
    """Starts from a snapshot and applies updates. Asserts that the book is valid after every single change."""

    def __init__(self, instrument: InstrumentState, depth: int) -> None:
        self.depth = depth
        self._sides = {
            side: {level.price: level for level in instrument.ladder(side).top(depth)} for side in (Side.BUY, Side.SELL)
        }

    def apply(self, update: InstrumentUpdate) -> None:
        for action, side, level in update.level_changes(self.depth):
            levels = self._sides[side]
            assert (level.price in levels) == (action is not UpdateAction.NEW)
            if action is UpdateAction.DELETE:
                del levels[level.price]
            else:
                assert min(level.quantity, level.orders) > 0
                assert levels.get(level.price) != level
                levels[level.price] = level
            assert len(levels) <= (self.depth or len(levels))
            bids, asks = self._sides.values()
            if update.instrument.phase is TradingPhase.CONTINUOUS and not update.is_new_phase:
                assert not bids or not asks or max(bids) < min(asks), "crossed book"

    @property
    def book(self) -> Book:
        bids, asks = (sorted(levels.values()) for levels in self._sides.values())
        return bids[::-1], asks

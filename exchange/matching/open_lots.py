"""Running sums over each participant's open orders in one instrument. They are derived from the live orders.

Several risk checks compare an order with the other orders of its participant. One record, such as an uncross, can run a
check for every order. If each check read all the other orders, that record would take quadratic time.
"""

from bisect import bisect_left, insort
from collections.abc import Callable, Iterable
from operator import itemgetter

from exchange.matching.order_book import Order
from exchange.records.trading.order_entry import Side

Pair = tuple[int, int]

_BUY = Side.BUY  # looking up an enum member is slow
_RANK = itemgetter(0)


class _Tally:
    """The cached result of `OwnOrders.add_up` for one measure: its two sums, and each order's share of them.

    An order that changes is taken out of the sums and noted in `changed`. It is not measured again at once, because the
    caller of `set` may still be changing it. The next `add_up` measures it.
    """

    __slots__ = ("changed", "first", "second", "shares", "terms")

    def __init__(self, terms: int, orders: Iterable[Order]) -> None:
        self.terms = terms
        self.changed = dict.fromkeys(orders)
        self.shares: dict[Order, Pair] = {}
        self.first = self.second = 0

    def set(self, order: Order, is_open: bool) -> None:
        """Take an order out of the sums, and have it measured again if it is still open."""
        if share := self.shares.pop(order, None):
            first, second = share
            self.first -= first
            self.second -= second
        if is_open:
            self.changed[order] = None
        else:
            self.changed.pop(order, None)


Rank = tuple[int, int]
"""Orders are sorted by this. The second value is the order's position, so that no two ranks are equal."""


class _Ranking:
    """The sorted orders behind `OwnOrders.find_first`. As in a _Tally, a changed order is ranked only when needed."""

    __slots__ = ("changed", "entries", "groups")

    def __init__(self, orders: Iterable[Order]) -> None:
        self.changed = dict.fromkeys(orders)
        self.entries: dict[Order, tuple[Rank, str | None]] = {}
        self.groups: dict[str | None, list[tuple[Rank, Order]]] = {}
        """The orders with each SelfMatchPreventionID, and under None all of them."""

    def set(self, order: Order, is_open: bool) -> None:
        """Take an order out of the ranking, and have it ranked again if it is still open."""
        if entry := self.entries.pop(order, None):
            rank, self_trade_id = entry
            for key in dict.fromkeys((None, self_trade_id)):
                group = self.groups[key]
                del group[bisect_left(group, rank, key=_RANK)]
                if not group:
                    del self.groups[key]
        if is_open:
            self.changed[order] = None
        else:
            self.changed.pop(order, None)

    def add_changed(self, find_rank: Callable[[Order], Rank | None]) -> None:
        """Rank the orders that have changed."""
        for order in self.changed:
            if (rank := find_rank(order)) is not None:
                self_trade_id = None if order.attributes.options is None else order.attributes.options.self_trade_id
                self.entries[order] = rank, self_trade_id
                for key in dict.fromkeys((None, self_trade_id)):
                    insort(self.groups.setdefault(key, []), (rank, order), key=_RANK)
        self.changed.clear()


class OwnOrders:
    """One participant's open buys, or its open sells. `lots` is their total open quantity."""

    __slots__ = ("by_order", "lots", "ranking", "tallies")

    def __init__(self) -> None:
        self.lots = 0
        self.by_order: dict[Order, int] = {}
        self.tallies: dict[str, _Tally] = {}
        self.ranking: _Ranking | None = None

    def find_first(self, find_rank: Callable[[Order], Rank | None], self_trade_id: str | None) -> Order | None:
        """Return the order with the lowest rank, among those with `self_trade_id` if that is given.

        `find_rank` returns None for an order that does not count. Ranks are cached, so it must never differ.
        """
        ranking = self.ranking = self.ranking or _Ranking(self.by_order)
        ranking.add_changed(find_rank)
        if (group := ranking.groups.get(self_trade_id)) is None:
            return None
        _, order = group[0]
        return order

    def add_up(
        self, name: str, measure: Callable[[Order], Pair | None], terms: int = 0, without: Order | None = None
    ) -> Pair:
        """Apply `measure` to each order except `without`, and return the sums of its first and of its second values.

        `measure` returns a pair of numbers, or None for an order that does not count. The sums are cached under `name`,
        and only the orders that have changed since the last call are measured again. If `measure` also depends on
        something else, such as a limit, pass that as `terms`. A different value discards the cache.
        """
        tally = self.tallies.get(name)
        if tally is None or tally.terms != terms:
            tally = self.tallies[name] = _Tally(terms, self.by_order)
        for order in tally.changed:
            if share := measure(order):
                tally.shares[order] = share
                first, second = share
                tally.first += first
                tally.second += second
        tally.changed.clear()
        first, second = (0, 0) if without is None else tally.shares.get(without, (0, 0))
        return tally.first - first, tally.second - second


class OpenLots:
    """The open orders of one instrument, apart from new ones that wait for funds."""

    def __init__(self, orders: Iterable[Order]) -> None:
        self.sides: dict[tuple[str, bool], OwnOrders] = {}
        """The open orders, by (participant, is_buy)."""
        for order in orders:
            self.set(order, order.leaves)

    def set(self, order: Order, lots: int) -> None:
        """Set the open lots of an order, and invalidate its share of the cached sums.

        Call this after any change of the order that could affect a result of `OwnOrders.add_up`.
        """
        key = order.participant, order.attributes.side is _BUY
        own = self.sides.get(key) or self.sides.setdefault(key, OwnOrders())
        own.lots += lots - own.by_order.pop(order, 0)
        if lots:
            own.by_order[order] = lots
        if own.tallies:
            for tally in own.tallies.values():
                tally.set(order, lots > 0)
        if own.ranking is not None:
            own.ranking.set(order, lots > 0)

    def count(self, participant: str, side: Side) -> int:
        """Return the lots of a participant's open buys, or those of its open sells."""
        own = self.sides.get((participant, side is _BUY))
        return 0 if own is None else own.lots

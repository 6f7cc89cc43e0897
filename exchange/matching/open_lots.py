"""Running sums over each participant's open orders in one instrument. They follow from the live orders.

Several controls compare an order with the other orders of its participant. If each check read those, a record that
checks them all, such as an uncross, would take quadratic time.
"""

from collections.abc import Callable, Iterable

from exchange.matching.order_book import Order
from exchange.records.trading.order_entry import Side

Pair = tuple[int, int]

_BUY = Side.BUY  # looking up an enum member is slow


class _Tally:
    """The sums of a measure. Orders are measured only at the next query, when their changes are complete."""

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


class OwnOrders:
    """One participant's open buys, or its open sells. `lots` is their sum."""

    __slots__ = ("by_order", "lots", "tallies")

    def __init__(self) -> None:
        self.lots = 0
        self.by_order: dict[Order, int] = {}
        self.tallies: dict[str, _Tally] = {}

    def add_up(
        self, name: str, measure: Callable[[Order], Pair | None], terms: int = 0, without: Order | None = None
    ) -> Pair:
        """Return the two sums of a measure over all orders except `without`. An order with None does not count.

        Only the orders that have changed since the last query with this `name` are measured. `terms` must differ if
        the measure of an unchanged order can.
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
        """By participant and by whether they are buys."""
        for order in orders:
            self.set(order, order.leaves)

    def set(self, order: Order, lots: int) -> None:
        """Count `lots` for an order, in place of what it had. Call this for any change that a measure may depend on."""
        key = order.participant, order.attributes.side is _BUY
        own = self.sides.get(key) or self.sides.setdefault(key, OwnOrders())
        own.lots += lots - own.by_order.pop(order, 0)
        if lots:
            own.by_order[order] = lots
        if own.tallies:
            for tally in own.tallies.values():
                tally.set(order, lots > 0)

    def count(self, participant: str, side: Side) -> int:
        """Return the lots of a participant's open buys, or those of its open sells."""
        own = self.sides.get((participant, side is _BUY))
        return 0 if own is None else own.lots

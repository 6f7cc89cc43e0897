"""The order book of one instrument: price-time priority over integer ticks and lots.

Each side keeps a circular doubly linked list of orders per price, oldest first, and a sorted ladder of prices with the
best last. The cost of adding, removing or matching an order is independent of the number of resting orders. Each level
tracks its total lots, so a liquidity check visits levels rather than orders.

Some live orders wait outside the book, such as untriggered stops, and at-the-close orders before the closing auction.
They are in queues of the same structure (WaitingOrders), and are never displayed.

A price level is the sentinel node of its list, so the first and last orders need no special case. Orders and levels
are unlinked when they leave the book, because the matcher's process does not collect reference cycles.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator, Sequence
from itertools import chain, islice

from msgspec import structs

from exchange.records.codec import MAX_INT
from exchange.records.trading.order_entry import (
    OrderAttributes,
    OrderOptions,
    OrderType,
    OrdStatus,
    ReplyRoute,
    Side,
)

MAX_RUN_LENGTH = 512
"""The most prices in one of a PriceLadder's sorted lists. A longer list is split, to keep insertions fast."""

BELOW_ALL_PRICES, ABOVE_ALL_PRICES = 0, MAX_INT + 1
"""Limit prices, in ticks, that match nothing: the first for a buy, and the second for a sell."""


class Order:
    """An order that is accepted, or that waits for funds.

    - `position` is the log position of the record that entered the order. The OrderID is formed from it.
    - `price` is the limit price in ticks. A stop or market order has its price bound here, or 0 if it has no bound.
    - `leaves` is the number of unfilled lots.
    - `notional` is the sum of ticks times lots over the order's fills.

    While the order rests, only the book may change `price`, `leaves` and `notional`.
    """

    __slots__ = (
        "attributes",
        "cl_ord_id",
        "leaves",
        "level",
        "next",
        "notional",
        "participant",
        "peak",
        "position",
        "prev",
        "price",
        "route",
        "session",
    )

    prev: Order
    next: Order
    level: BookLevel
    peak: int
    """The lots that an iceberg in the book may trade before its next refill. It has no meaning for other orders."""

    def __init__(
        self,
        participant: str,
        session: str,
        route: ReplyRoute,
        position: int,
        cl_ord_id: str,
        attributes: OrderAttributes,
    ) -> None:
        self.participant = participant
        self.session = session
        self.route = route
        self.position = position
        self.cl_ord_id = cl_ord_id
        self.attributes = attributes
        self.price = attributes.price or 0
        self.leaves = attributes.quantity
        self.notional = 0

    @property
    def cum_qty(self) -> int:
        """The filled lots."""
        return self.attributes.quantity - self.leaves

    @property
    def market_bound(self) -> int:
        """The price bound of a market order, including a stop that has become one. A cancel/replace keeps it.

        It is 0 if the order has no bound, or is of another type.
        """
        return self.price if self.attributes.order_type == OrderType.MARKET else 0

    @property
    def max_floor(self) -> int:
        """The most lots that the order displays, or 0 if it is not an iceberg."""
        options = self.attributes.options
        return 0 if options is None else options.max_floor

    @property
    def displayed(self) -> int:
        """The lots that an order in the book displays."""
        options = self.attributes.options
        return min(self.peak, self.leaves) if options is not None and options.max_floor else self.leaves

    @property
    def is_scripted(self) -> bool:
        """Whether a sandbox's script decides the order's fills. Such an order never enters the book."""
        return self.attributes.options is not None and self.attributes.options.is_scripted

    def set_overrides(self, overrides: bytes, status: OrdStatus | None) -> None:
        """Set the field values that a sandbox overrides in the order's reports, and the OrdStatus(39) to report."""
        options = structs.replace(self.attributes.options or OrderOptions(), overrides=overrides, status=status)
        self.attributes = structs.replace(self.attributes, options=None if options == OrderOptions() else options)

    def keeps_priority(self, new: OrderAttributes) -> bool:
        """Return whether a cancel/replace to these attributes keeps the order's time priority.

        Also return True for a replace that ends the order: one whose new quantity is at most the filled quantity.
        """
        old = self.attributes
        if new.quantity <= old.quantity - self.leaves:  # the subtraction is `cum_qty`, inlined for speed
            return True
        before, after = old.options, new.options
        if before and after and (after.stop_price != before.stop_price or 0 < before.max_floor < after.max_floor):
            return False
        return new.price == old.price and new.quantity <= old.quantity


MakerFill = tuple[Order, int, int, int, int]
"""One fill of a resting order: (maker, price, lots, the maker's leaves after it, the maker's notional after it).

Reports take their quantities from this tuple. They are written after the whole match, when the maker's Order shows only
its final state.
"""


class BookLevel(Order):
    """A price level and list sentinel: `next` is the oldest order, `prev` the newest, `lots` the total quantity.

    Orders refer to their level, so a removed level must drop its links to avoid a reference cycle.
    """

    __slots__ = ("lots", "side")

    def __init__(self, side: BookSide, price: int) -> None:
        self.side = side
        self.price = price
        self.lots = 0
        self.prev = self.next = self


class PriceLadder:  # noqa: PLW1641 (it is mutable, so it has no hash)
    """A sorted set of ints, which stays fast even if every order in a large book has a price of its own.

    Insertion into a single sorted list becomes slow at around ten thousand prices. So the values are split into several
    sorted lists of bounded length, called runs. Most ladders have one run.
    """

    __slots__ = ("_lowest", "last_run", "runs")

    def __init__(self, ascending: Sequence[int] = ()) -> None:
        starts = range(0, len(ascending) or 1, MAX_RUN_LENGTH)
        self.runs = [list(ascending[start : start + MAX_RUN_LENGTH]) for start in starts]
        self.last_run = self.runs[-1]
        """The run with the highest values. It is empty only if the whole ladder is."""
        self._lowest = [0, *(run[0] for run in self.runs[1:])]
        """The lower bound of each run. The first run also holds any lower values."""

    def __len__(self) -> int:
        return sum(map(len, self.runs))

    def __iter__(self) -> Iterator[int]:
        return chain.from_iterable(self.runs)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, PriceLadder) and list(self) == list(other)

    def insert(self, value: int) -> None:
        """Add a value that is not present."""
        runs = self.runs
        index = self._run_of(value) if len(runs) > 1 else 0
        run = runs[index]
        run.insert(bisect_left(run, value), value)
        if len(run) > MAX_RUN_LENGTH:
            self._split_run(index)

    def delete(self, value: int) -> None:
        """Remove a value that is present."""
        runs = self.runs
        index = self._run_of(value) if len(runs) > 1 else 0
        run = runs[index]
        del run[bisect_left(run, value)]
        if not run and len(runs) > 1:
            del runs[index]
            del self._lowest[index]
            self.last_run = runs[-1]

    def _run_of(self, value: int) -> int:
        return bisect_left(self._lowest, value + 1, 1) - 1  # a value below every bound belongs to the first run

    def _split_run(self, index: int) -> None:
        run = self.runs[index]
        middle = len(run) // 2
        upper = run[middle:]
        del run[middle:]
        self.runs.insert(index + 1, upper)
        self._lowest.insert(index + 1, upper[0])
        self.last_run = self.runs[-1]

    def find_at_most(self, value: int) -> int | None:
        """Return the highest value that does not exceed `value`, or None."""
        for index in range(self._run_of(value), -1, -1):  # the answer is in the value's own run or the one before
            if count := bisect_left(self.runs[index], value + 1):
                return self.runs[index][count - 1]
        return None

    def descending(self) -> Iterator[int]:
        """Iterate over all values, highest first."""
        return chain.from_iterable(map(reversed, reversed(self.runs)))


class BookSide:
    """The bids or the asks of one instrument.

    Prices are ranked by `sign * price`, so that the higher rank is the better price on either side and one piece of
    code serves both.
    """

    __slots__ = ("_ladder", "_levels", "icebergs", "is_changed", "sign")

    def __init__(self, sign: int) -> None:
        self.sign = sign
        """1 for bids, -1 for asks."""
        self._levels: dict[int, BookLevel] = {}
        self._ladder = PriceLadder()
        self.icebergs: set[Order] = set()
        """The resting icebergs, which `show` adds. No output may depend on the iteration order of this set."""
        self.is_changed = False
        """Whether an auction must recompute its indicative price.

        `add`, `remove` and `reduce` set it. TradedInstrument sets it when another input of that price changes.
        """

    def add(self, order: Order) -> None:
        """Add an order at the back of its price level's queue."""
        self.is_changed = True
        price = order.price
        level = self._levels.get(price)
        if level is None:
            level = self._levels[price] = BookLevel(self, price)
            rank = self.sign * price
            run = self._ladder.last_run
            if run and run[0] < rank and len(run) < MAX_RUN_LENGTH:
                insort(run, rank)  # fast path: most new prices are near the best, in the last run
            else:
                self._ladder.insert(rank)
        level.lots += order.leaves
        newest = level.prev
        order.level = level
        order.prev = newest
        order.next = level
        newest.next = level.prev = order

    def remove(self, order: Order) -> None:
        """Remove a resting order. Removing an order from the book a second time raises KeyError."""
        self.is_changed = True
        if self.icebergs:
            self.icebergs.discard(order)
        prev_order = order.prev
        next_order = order.next
        order.prev = order.next = _UNLINKED
        if prev_order is next_order:  # both neighbours are the level's sentinel, so the order was alone at its price
            prev_order.prev = prev_order.next = _UNLINKED
            price = prev_order.price
            del self._levels[price]
            self._ladder.delete(self.sign * price)
        else:
            prev_order.next = next_order
            next_order.prev = prev_order
            order.level.lots -= order.leaves

    def reduce(self, order: Order, lots: int) -> None:
        """Reduce a resting order by `lots`, which must be less than its leaves. It keeps its time priority."""
        self.is_changed = True
        order.leaves -= lots
        order.level.lots -= lots

    def show(self, order: Order, peak: int) -> None:
        """Set the peak of a resting iceberg, in lots."""
        order.peak = peak
        self.icebergs.add(order)

    def fill(self, order: Order, price: int, lots: int) -> MakerFill:
        """Fill `lots` of one resting order at `price`. A completely filled order leaves the book."""
        if lots == order.leaves:
            self.remove(order)
            order.leaves = 0
        else:
            self.reduce(order, lots)
        order.notional += price * lots
        return order, price, lots, order.leaves, order.notional

    def search(self, limit: int | None, quantity: int, max_levels: int) -> tuple[bool, int]:
        """Return whether `match` would fill `quantity` within `max_levels` levels, and the number of levels read."""
        visits = 0
        for level in islice(self.levels(), max_levels):
            if not self.is_within(level.price, limit):
                break
            visits += 1
            quantity -= level.lots
            if quantity <= 0:
                return True, visits
        return False, visits

    def find_notional(self, limit: int | None, quantity: int, max_levels: int) -> tuple[int | None, int]:
        """Return the value that `match` would trade, in ticks times lots, and the number of levels read.

        The value is None if the match would take more than `max_levels` levels.
        """
        notional = visits = 0
        for level in self.levels():
            if not quantity or not self.is_within(level.price, limit):
                break
            if visits == max_levels:
                return None, visits
            lots = min(quantity, level.lots)
            notional, quantity, visits = notional + level.price * lots, quantity - lots, visits + 1
        return notional, visits

    def match(self, limit: int | None, quantity: int) -> Sequence[MakerFill]:
        """Match up to `quantity` lots against this side in price-time priority.

        `limit` is the worst price the taker accepts, or None for any. Returns the fills in execution order. A
        completely filled maker has left the book; a partially filled one keeps its time priority. Icebergs trade as
        if they were displayed in full.
        """
        sign = self.sign
        levels = self._levels
        ladder = self._ladder
        best = ladder.last_run
        if not best or (limit is not None and best[-1] < sign * limit):
            return ()
        fills: list[MakerFill] = []
        while True:
            price = sign * best[-1]
            level = levels[price]
            wanted = quantity
            maker = level.next
            while maker is not level:
                lots = maker.leaves
                if quantity < lots:
                    if quantity:
                        maker.leaves = lots - quantity
                        maker.notional += price * quantity
                        fills.append((maker, price, quantity, maker.leaves, maker.notional))
                    level.next = maker  # make `maker` the first order, which unlinks the filled ones before it
                    maker.prev = level
                    level.lots -= wanted
                    return fills
                quantity -= lots
                maker.leaves = 0
                maker.notional += price * lots
                fills.append((maker, price, lots, 0, maker.notional))
                if self.icebergs:
                    self.icebergs.discard(maker)
                following = maker.next
                maker.prev = maker.next = _UNLINKED
                maker = following
            level.prev = level.next = _UNLINKED
            del levels[price]
            if len(best) > 1:
                best.pop()
            else:
                ladder.delete(sign * price)
                best = ladder.last_run
            if not quantity or not best or (limit is not None and best[-1] < sign * limit):
                return fills

    def is_within(self, price: int, limit: int | None) -> bool:
        """Return whether an incoming order with `limit` may trade at `price` on this side. None is no limit."""
        return limit is None or self.sign * price >= self.sign * limit

    def is_marketable(self, limit: int) -> bool:
        """Return whether an incoming order with this limit, in ticks, reaches the best price of this side."""
        run = self._ladder.last_run
        return run[-1] >= self.sign * limit if run else False

    def best(self) -> int | None:
        """Return the best price in ticks, or None if this side is empty."""
        run = self._ladder.last_run
        return self.sign * run[-1] if run else None

    def worst(self) -> int | None:
        """Return the worst price in ticks, or None if this side is empty."""
        run = self._ladder.runs[0]
        return self.sign * run[0] if run else None

    def best_from(self, price: int) -> int | None:
        """Return the best price in ticks, ignoring the levels that are better than `price`. None if there is none."""
        rank = self._ladder.find_at_most(self.sign * price)
        return None if rank is None else self.sign * rank

    def first(self) -> Order | None:
        """Return the order that is next to trade, or None if this side is empty."""
        run = self._ladder.last_run
        return self._levels[self.sign * run[-1]].next if run else None

    def orders(self) -> Iterator[Order]:
        """Yield all resting orders in price-time priority."""
        for level in self.levels():
            order = level.next
            while order is not level:
                yield order
                order = order.next

    def levels(self) -> Iterator[BookLevel]:
        """Yield the price levels, best first."""
        for rank in self._ladder.descending():
            yield self._levels[self.sign * rank]


_UNLINKED = BookLevel(BookSide(0), 0)
"""The link target of removed orders and levels, so that they keep no other object alive."""


class Book:
    """The bids and asks. To enter an order, match it against the opposite side and then add the remainder."""

    __slots__ = ("asks", "bids")

    def __init__(self) -> None:
        self.bids = BookSide(1)
        self.asks = BookSide(-1)

    def orders(self) -> Iterator[Order]:
        """Iterate over the bids and then the asks, each in price-time priority."""
        return chain(self.bids.orders(), self.asks.orders())


class OrderQueue(BookSide):
    """A queue of orders outside the book, sorted by a key and then by arrival.

    It is a BookSide with the key in place of the price, so the same code removes an order from a queue and from the
    book.
    """

    __slots__ = ()

    def append(self, order: Order, key: int = 0) -> None:
        """Add an order behind those with the same key."""
        price, order.price = order.price, key
        self.add(order)
        order.price = price


class WaitingOrders:
    """The queues of orders that wait for a trigger, an auction, funds or a sandbox's script."""

    __slots__ = (
        "at_the_close",
        "buy_stops",
        "market_buys",
        "market_sells",
        "parked",
        "parked_stops",
        "queues",
        "scripted",
        "sell_stops",
        "triggered",
    )

    def __init__(self) -> None:
        self.buy_stops, self.sell_stops = OrderQueue(-1), OrderQueue(1)
        """Untriggered stops by stop price, the next to be triggered first."""
        self.triggered = OrderQueue(1)
        """Triggered stops that have not executed yet."""
        self.market_buys, self.market_sells = OrderQueue(1), OrderQueue(1)
        """The market orders of an auction."""
        self.at_the_close = OrderQueue(1)
        """At-the-close orders before the closing auction."""
        self.scripted = OrderQueue(1)
        self.parked = OrderQueue(1)
        """New orders that wait for funds. They are not accepted yet, but count as live so that cancels find them."""
        self.parked_stops = OrderQueue(1)
        """Triggered stops that wait for funds. They keep their reservations."""
        self.queues = (
            self.buy_stops,
            self.sell_stops,
            self.triggered,
            self.market_buys,
            self.market_sells,
            self.at_the_close,
            self.scripted,
            self.parked,
            self.parked_stops,
        )
        """All the queues. Their order is fixed, because snapshots identify a queue by its index here."""

    def add_stop(self, order: Order) -> None:
        """Add an untriggered stop."""
        assert order.attributes.options is not None
        stops = self.buy_stops if order.attributes.side is Side.BUY else self.sell_stops
        stops.append(order, order.attributes.options.stop_price)

    def add_market_order(self, order: Order) -> None:
        """Add a market order for an auction."""
        (self.market_buys if order.attributes.side is Side.BUY else self.market_sells).append(order)

    def trigger(self, price: int) -> None:
        """Queue the stops that a trade at `price` triggers, buys before sells. The others are not visited."""
        for stops in (self.buy_stops, self.sell_stops):
            while (stop_price := stops.best()) is not None and stops.sign * stop_price >= stops.sign * price:
                order = stops.first()
                assert order is not None
                stops.remove(order)
                self.triggered.append(order)

    def has_stops(self) -> bool:
        """Return whether any stop has yet to execute, apart from those that wait for funds."""
        return (
            self.buy_stops.best() is not None or self.sell_stops.best() is not None or self.triggered.best() is not None
        )

    def orders(self) -> Iterator[Order]:
        """Iterate over the orders of all queues by OrderID."""
        orders = chain.from_iterable(queue.orders() for queue in self.queues)
        return iter(sorted(orders, key=lambda order: order.position))

"""Part `book`: the order book compared with another engine on one seeded workload.

Garbage collection is off, as in a matcher. Times are CPU times. The engines must agree on the fills.
"""

import heapq
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from bench.options import Options
from bench.targets import paused_collector
from docs.generators.figures import Table
from exchange.matching.order_book import Book, Order
from exchange.records.trading.order_entry import OrderAttributes

EVENTS = 500_000
ADD_SHARE, CANCEL_SHARE = 0.6, 0.3
SEED = 1
MIDDLE, DEPTH = 10_000, 100
BUY, SELL = 1, 2
LIMIT, DAY = 2, 0


class Event(NamedTuple):
    """An order (`limit` and `quantity` set) or the cancel of the order with this number."""

    number: int
    side: int
    limit: int
    quantity: int


Program = list[Event]


@dataclass(slots=True)
class Outcome:
    """CPU time, and trade totals that show that the engines did the same work."""

    seconds: float
    fills: int
    traded: int


def book_program(events: int, depth: int = DEPTH, seed: int = SEED) -> Program:
    """Generate 60% passive orders, 30% cancels and 10% aggressive orders, sized to keep the book's size stable."""
    rng = random.Random(seed)
    program: Program = []
    model = _BookModel()
    number = 0
    for _ in range(events):
        draw = rng.random()
        if ADD_SHARE <= draw < ADD_SHARE + CANCEL_SHARE and model.live:
            program.append(Event(model.cancel_random(rng), 0, 0, 0))
            continue
        number += 1
        side = rng.choice((BUY, SELL))
        sign = 1 if side == BUY else -1
        if draw < ADD_SHARE + CANCEL_SHARE:
            event = Event(number, side, MIDDLE - sign * rng.randint(1, depth), rng.randint(1, 100))
        else:
            event = Event(number, side, MIDDLE + sign * depth, rng.randint(50, 250))
        model.enter(event)
        program.append(event)
    return program


class _BookModel:
    """A slow two-heap model of price-time priority, independent of the measured engines."""

    def __init__(self) -> None:
        self.live: list[int] = []
        self._indices: dict[int, int] = {}
        self._left: dict[int, int] = {}
        self._heaps: dict[int, list[tuple[int, int]]] = {BUY: [], SELL: []}

    def cancel_random(self, rng: random.Random) -> int:
        number = rng.choice(self.live)
        self._remove(number)
        return number

    def enter(self, event: Event) -> None:
        opposite = self._heaps[SELL if event.side == BUY else BUY]
        sign = 1 if event.side == BUY else -1
        left = event.quantity
        while left and opposite and opposite[0][0] <= sign * event.limit:
            maker = opposite[0][1]
            lots = min(left, self._left.get(maker, 0))
            if lots:
                left -= lots
                self._left[maker] -= lots
            if not self._left.get(maker):
                heapq.heappop(opposite)
                if lots:
                    self._remove(maker)
        if left:
            self._left[event.number] = left
            self._indices[event.number] = len(self.live)
            self.live.append(event.number)
            heapq.heappush(self._heaps[event.side], (-sign * event.limit, event.number))

    def _remove(self, number: int) -> None:
        del self._left[number]
        index = self._indices.pop(number)
        last = self.live.pop()
        if last != number:
            self.live[index] = last
            self._indices[last] = index


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the median operations per second of each engine. Raise ValueError if their fills differ."""
    program = book_program(options.resize(EVENTS))
    outcomes: dict[str, list[Outcome]] = {name: [] for name in RUNNERS}
    for _ in range(options.rounds):
        for name, run in RUNNERS.items():
            with paused_collector():
                outcomes[name].append(run(program))
    if len({(it.fills, it.traded) for rounds in outcomes.values() for it in rounds}) != 1:
        raise ValueError(f"the engines disagree: {outcomes}")
    rows = [[name, len(program) / median(it.seconds for it in rounds)] for name, rounds in outcomes.items()]
    return [Table(f"{len(program):,} orders and cancels", ["Order book", "Operations per CPU second"], rows)]


def run_ordinal(program: Program) -> Outcome:
    """Run our order book, with a map from order number to order as in the matcher."""
    book = Book()
    bids, asks = book.bids, book.asks
    orders: dict[int, Order] = {}
    fills = traded = 0
    start = time.process_time()
    for number, side, limit, quantity in program:
        if not quantity:
            order = orders.pop(number, None)
            if order is not None:
                order.level.side.remove(order)
            continue
        if side == BUY:
            own, opposite = bids, asks
        else:
            own, opposite = asks, bids
        left = quantity
        for maker, _, lots, leaves, _ in opposite.match(limit, quantity):
            fills += 1
            left -= lots
            if not leaves:
                del orders[maker.position]
        traded += quantity - left
        if left:
            attributes = OrderAttributes(None, "BNCH", side, LIMIT, DAY, left, limit)
            order = orders[number] = Order("", "", b"", number, "", attributes)
            own.add(order)
    return Outcome(time.process_time() - start, fills, traded)


def run_lightmatchingengine(program: Program) -> Outcome:
    """Run unmodified `lightmatchingengine`. It keeps filled orders in its map, so late cancels are skipped."""
    from lightmatchingengine.lightmatchingengine import LightMatchingEngine

    engine = LightMatchingEngine()
    orders: dict[int, Any] = {}
    fills = traded = 0
    start = time.process_time()
    for number, side, limit, quantity in program:
        if not quantity:
            order = orders.pop(number, None)
            if order is not None and order.leaves_qty:
                engine.cancel_order(order.order_id, "BNCH")
            continue
        order, trades = engine.add_order("BNCH", limit, quantity, side)
        for trade in trades:
            if trade.trade_side != side:
                fills += 1
                traded += trade.trade_qty
        if order.leaves_qty:
            orders[number] = order
    return Outcome(time.process_time() - start, fills, traded)


RUNNERS: dict[str, Callable[[Program], Outcome]] = {
    "Ordinal": run_ordinal,
    "lightmatchingengine": run_lightmatchingengine,
}

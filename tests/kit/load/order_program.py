"""Generates a seeded workload: 50% passive orders, 35% aggressive orders and 15% cancels.

An aggressive order is an IOC for the quantity of the best opposite order in a model book, so nearly every resting order
is filled or canceled and the book's size is stable. Nine orders in ten are one round lot and the rest up to five, so
most match a single order. The venue interleaves sessions differently from the model, so partial fills, missed trades
and late cancels also occur.
"""

import heapq
import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from tests.kit.load.fix_text import cancel_body, new_order_body, utc_timestamp

SYMBOLS = ("ALFA", "BETA", "GAMA", "DLTA")
BUY, SELL = 1, 2
MIDDLE_TICKS = 10_000
DEPTH_TICKS = 100
ROUND_LOT, ROUND_LOT_SHARE = 100, 0.9
DAY, IMMEDIATE_OR_CANCEL = 0, 3


@dataclass(slots=True)
class RestingOrder:
    """An order in the model book."""

    session: int
    cl_ord_id: str
    symbol: str
    side: int
    quantity: int
    live: bool = True


@dataclass(slots=True)
class OrderProgram:
    """`bodies[session]` in the order of sending; `turns` names the session of each request of the whole program.

    A request's ClOrdID ends in its index among its session's requests, six digits. A price has `price_decimals` places,
    and is 100 at MIDDLE_TICKS. With five places, the value of a round lot has a fraction of a cent.
    """

    prefix: str
    sessions: int
    price_decimals: int = 2
    bodies: list[list[str]] = field(default_factory=list)
    kinds: list[bytearray] = field(default_factory=list)
    turns: bytearray = field(default_factory=bytearray)
    transact_time: str = field(default_factory=utc_timestamp)

    def __post_init__(self) -> None:
        self.bodies = [[] for _ in range(self.sessions)]
        self.kinds = [bytearray() for _ in range(self.sessions)]

    def __len__(self) -> int:
        return len(self.turns)

    def next_id(self, session: int) -> str:
        """Return the ClOrdID of the session's next request."""
        return f"{self.prefix}{session}-{len(self.bodies[session]):06}"

    def add_order(self, session: int, symbol: str, side: int, quantity: int, ticks: int, time_in_force: int) -> str:
        """Append a limit order and return its ClOrdID."""
        cl_ord_id = self.next_id(session)
        whole, fraction = divmod(ticks - MIDDLE_TICKS, 10**self.price_decimals)
        price = f"{100 + whole}.{fraction:0{self.price_decimals}}"
        self._append(
            session, "D", new_order_body(cl_ord_id, symbol, side, quantity, price, time_in_force, self.transact_time)
        )
        return cl_ord_id

    def add_cancel(self, session: int, orig_cl_ord_id: str, symbol: str, side: int, quantity: int) -> None:
        """Append a cancel of an order that the session entered before."""
        body = cancel_body(self.next_id(session), orig_cl_ord_id, symbol, side, quantity, self.transact_time)
        self._append(session, "F", body)

    def _append(self, session: int, kind: str, body: str) -> None:
        self.bodies[session].append(body)
        self.kinds[session].append(ord(kind))
        self.turns.append(session)


class _ModelBook:
    """Resting orders by (symbol, side) in price-time order, and all of them for random cancels."""

    def __init__(self, traders: Mapping[str, Sequence[int]]) -> None:
        self.traders = traders
        self.sides: dict[tuple[str, int], list[tuple[int, int, RestingOrder]]] = {
            (symbol, side): [] for symbol in traders for side in (BUY, SELL)
        }
        self.all: list[RestingOrder] = []
        self._arrivals = 0

    def add(self, order: RestingOrder, ticks: int) -> None:
        self._arrivals += 1
        rank = -ticks if order.side == BUY else ticks
        heapq.heappush(self.sides[order.symbol, order.side], (rank, self._arrivals, order))
        self.all.append(order)

    def pop_best(self, symbol: str, side: int) -> RestingOrder | None:
        queue = self.sides[symbol, side]
        while queue:
            order = heapq.heappop(queue)[2]
            if order.live:
                order.live = False
                return order
        return None

    def pop_random(self, rng: random.Random) -> RestingOrder | None:
        while self.all:
            index = rng.randrange(len(self.all))
            order = self.all[index]
            self.all[index] = self.all[-1]
            self.all.pop()
            if order.live:
                order.live = False
                return order
        return None


def seeded_program(
    orders: int,
    sessions: int,
    seed: int = 1,
    prefix: str = "a",
    traders: Mapping[str, Sequence[int]] | None = None,
    price_decimals: int = 2,
) -> OrderProgram:
    """Generate the requests of a load run. `traders` has the sessions of each symbol, by default all for SYMBOLS."""
    rng = random.Random(seed)
    program = OrderProgram(prefix, sessions, price_decimals)
    book = _ModelBook(traders or dict.fromkeys(SYMBOLS, range(sessions)))
    while len(program) < orders:
        draw = rng.random()
        if draw < 0.15 and (target := book.pop_random(rng)) is not None:
            program.add_cancel(target.session, target.cl_ord_id, target.symbol, target.side, target.quantity)
        elif 0.15 <= draw < 0.5 and _add_taker(program, book, rng):
            pass
        else:
            _add_maker(program, book, rng)
    return program


def _add_maker(program: OrderProgram, book: _ModelBook, rng: random.Random) -> None:
    session = rng.randrange(program.sessions)
    symbol = rng.choice([symbol for symbol, sessions in book.traders.items() if session in sessions])
    side = rng.choice((BUY, SELL))
    quantity = ROUND_LOT if rng.random() < ROUND_LOT_SHARE else rng.randint(2, 5) * ROUND_LOT
    distance = rng.randint(1, DEPTH_TICKS)
    ticks = MIDDLE_TICKS - distance if side == BUY else MIDDLE_TICKS + distance
    cl_ord_id = program.add_order(session, symbol, side, quantity, ticks, DAY)
    book.add(RestingOrder(session, cl_ord_id, symbol, side, quantity), ticks)


def _add_taker(program: OrderProgram, book: _ModelBook, rng: random.Random) -> bool:
    """Append an order that matches the best order of a random non-empty side. Return False if there is none."""
    pairs = list(book.sides)
    start = rng.randrange(len(pairs))
    for symbol, side in pairs[start:] + pairs[:start]:
        target = book.pop_best(symbol, side)
        if target is not None:
            taker_side = SELL if side == BUY else BUY
            ticks = MIDDLE_TICKS + (DEPTH_TICKS if taker_side == BUY else -DEPTH_TICKS)
            session = rng.choice(book.traders[symbol])
            program.add_order(session, symbol, taker_side, target.quantity, ticks, IMMEDIATE_OR_CANCEL)
            return True
    return False


def alternating_program(orders: int, session: int, sessions: int, prefix: str) -> OrderProgram:
    """Generate one session's orders, each followed by its cancel, so that the book stays empty."""
    program = OrderProgram(prefix, sessions)
    for number in range(orders):
        symbol = SYMBOLS[number % len(SYMBOLS)]
        ticks = MIDDLE_TICKS - 1 - number % DEPTH_TICKS
        cl_ord_id = program.add_order(session, symbol, BUY, 100, ticks, DAY)
        program.add_cancel(session, cl_ord_id, symbol, BUY, 100)
    return program

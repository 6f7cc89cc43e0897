"""A class that plays a shipped case in memory, on a simple order book with a house maker."""

import random
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal

from ordinal.api.admin_messages import ClearedTrade
from ordinal.game.case import load_case
from ordinal.game.draws import Draws, estimate_result

PLAYERS = [f"p{number}" for number in range(30)]
MAKER = "house-1"
BUY, SELL = 1, -1
_START = datetime(2026, 1, 1, tzinfo=UTC)


@dataclass(frozen=True)
class Habits:
    """How a class trades. A player's `trust` is the weight of its own news against the last price."""

    orders_per_minute: float
    sizes: tuple[int, ...]
    most_trust: float
    noise: float


HABITS = {
    "careful": Habits(4, (1, 2, 5), 0.6, 1),
    "stubborn": Habits(6, (1, 5, 10), 1, 3),
    "wild": Habits(10, (1, 5, 10, 25, 50), 1, 8),
    "quiet": Habits(1, (1, 5, 10, 20), 1, 3),
}


class SimulatedRound:
    """One round. `play` advances it, and `enter` adds an order at the current second."""

    def __init__(self, case_name: str, habits: Habits, seed: int, number: int) -> None:
        self._case, self._habits, self._random = load_case(case_name), habits, random.Random(f"{seed}/{number}")
        self._draws = Draws(self._case, str(seed), 1, number)
        self._trust = {player: self._random.uniform(0.1, habits.most_trust) for player in PLAYERS}
        self._book: list[list] = []
        """Each order is a player, a side, a price and a quantity."""
        self._positions = Counter[str]()
        self.contract = self._case.contracts[0]
        self.result = self._draws.draw_result(self.contract)
        self.trades: list[ClearedTrade] = []
        self.second, self.price = 0, 50.0
        self._expected: dict[tuple[str, int], float] = {}

    def play(self, seconds: int, players: list[str] = PLAYERS) -> None:
        for _ in range(seconds):
            self._quote()
            for player in players:
                if self._random.random() < self._habits.orders_per_minute / 60:
                    self._act(player)
            self.second += 1

    def _expect(self, player: str = "") -> float:
        sent = [index for index, item in enumerate(self._case.news) if item.at_s <= self.second]
        if (key := (player, len(sent))) not in self._expected:
            own = [(self._case.news[0], self._draws.draw_signal(0, player))] if player else []
            signals = self._draws.list_public_signals(self.contract, sent) + own
            self._expected[key] = float(estimate_result(self.contract, signals).mean)
        return self._expected[key]

    def _quote(self) -> None:
        self.cancel(MAKER)
        middle = self._expect() - 0.8 * self._positions[MAKER]
        self.enter(MAKER, BUY, middle - 2, 5)
        self.enter(MAKER, SELL, middle + 2, 5)

    def _act(self, player: str) -> None:
        trust = self._trust[player]
        value = trust * self._expect(player) + (1 - trust) * self.price + self._random.gauss(0, self._habits.noise)
        side = BUY if value > self.price else SELL
        if self._random.random() < 0.7:  # the others forget their old orders
            self.cancel(player)
        self.enter(player, side, value - side * self._random.uniform(0, 3), self._random.choice(self._habits.sizes))

    def cancel(self, player: str) -> None:
        self._book = [order for order in self._book if order[0] != player]

    def enter(self, player: str, side: int, limit: float, quantity: int) -> None:
        """Match an order by price and time, within the position limit, and keep the rest in the book."""
        limit = min(max(round(limit), 1), 99)
        resting = sum(order[3] for order in self._book if order[:2] == [player, side])
        quantity = min(quantity, self.contract.max_position - side * self._positions[player] - resting)
        offers = [order for order in self._book if order[1] != side and side * order[2] <= side * limit]
        for order in sorted(offers, key=lambda order: side * order[2]):
            if quantity > 0 and order[0] != player:
                filled = min(quantity, order[3])
                quantity, order[3] = quantity - filled, order[3] - filled
                self.trade(*((player, order[0]) if side == BUY else (order[0], player)), order[2], filled)
        self._book = [order for order in (*self._book, [player, side, limit, quantity]) if order[3] > 0]

    def trade(self, buyer: str, seller: str, price: float, quantity: int) -> None:
        """Record a trade, as between two friends whose orders have found each other."""
        time = _START + timedelta(seconds=self.second)
        trade = ClearedTrade(
            "trade",
            trade_id="",
            time=time,
            symbol="",
            price=Decimal(price),
            quantity=Decimal(quantity),
            buyer=buyer,
            seller=seller,
        )
        self.trades.append(trade)
        self._positions.update({buyer: quantity, seller: -quantity})
        self.price = price

    def compute_pnls(self) -> dict[str, Decimal]:
        pnls = dict.fromkeys((*PLAYERS, MAKER), Decimal(0))
        for trade in self.trades:
            pnls[trade.buyer] += trade.quantity * (self.result - trade.price)
            pnls[trade.seller] -= trade.quantity * (self.result - trade.price)
        return {player: pnls[player] for player in PLAYERS}

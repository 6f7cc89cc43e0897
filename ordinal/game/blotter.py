"""The trades of a game, and each participant's position and PnL in each contract. Sans-I/O."""

import statistics
from collections import defaultdict
from dataclasses import dataclass
from decimal import Decimal
from itertools import islice

from ordinal.api.admin_messages import ClearedTrade

_MARK_TRADES = 5


@dataclass(slots=True)
class Totals:
    """The sums over one participant's trades in one contract. `cash` is what it has received, less what it has paid."""

    position: int = 0
    cash: Decimal = Decimal(0)
    volume: int = 0

    def compute_pnl(self, price: Decimal) -> Decimal:
        """Return the PnL if the position is worth `price`."""
        return self.cash + self.position * price


class Blotter:
    """One contract's trades that stand, by ID and oldest first, and their `totals` by participant."""

    def __init__(self) -> None:
        self.changes = 0
        self.trades: dict[str, ClearedTrade] = {}
        self.totals: defaultdict[str, Totals] = defaultdict(Totals)

    def apply(self, trade: ClearedTrade) -> None:
        """Book a trade, or replace it with its correction, or remove it for a bust."""
        self.changes += 1
        if (earlier := self.trades.get(trade.trade_id)) is not None:
            self._add(earlier, -int(earlier.quantity))
        if trade.kind == "bust":
            self.trades.pop(trade.trade_id, None)
        else:
            self.trades[trade.trade_id] = trade
            self._add(trade, int(trade.quantity))

    def _add(self, trade: ClearedTrade, quantity: int) -> None:
        for participant, bought in ((trade.buyer, quantity), (trade.seller, -quantity)):
            totals = self.totals[participant]
            totals.position += bought
            totals.cash -= bought * trade.price
            totals.volume += quantity

    def get_totals(self, participant: str) -> Totals:
        """Return a participant's totals, which are zero if it has not traded."""
        return self.totals.get(participant) or Totals()

    def list_latest(self, count: int) -> list[ClearedTrade]:
        """Return the latest trades, newest first."""
        return list(islice(reversed(self.trades.values()), count))

    @property
    def last_price(self) -> Decimal | None:
        """The price of the latest trade."""
        return next((trade.price for trade in self.list_latest(1)), None)

    @property
    def mark(self) -> Decimal | None:
        """The median price of the latest trades, which values positions until the result does.

        The venue's own mark covers several minutes, and so would hardly move during a round.
        """
        prices = [trade.price for trade in self.list_latest(_MARK_TRADES)]
        return statistics.median_low(prices) if prices else None

"""Finds the players whose gains may have been a gift. Sans-I/O.

Once the result is known, each trade is a payment from one side to the other: the quantity times the difference between
the price and the result. A friend can make that payment as large as it likes, by trading at a bad price. The venue
cannot tell this from a mistake, so the results only flag it, and the teacher decides.

A gift can also pass through the house. The friend pushes a house bot's price up, and the player sells to the bot at
that price. The house is therefore looked through: if it closes a position, the two players who opened and closed that
position count as each other's counterparty. What the house has lost on its own account is nobody's gift.

Shares of a player's gains are not enough: friends can split their gifts between two winners, or give a little less than
the winner earns honestly. A large gift still needs a price far from the market, so such trades are counted apart.
"""

import statistics
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from decimal import Decimal

from ordinal.client.admin_messages import ClearedTrade
from ordinal.game.house import is_house

_HOUSE = "@house"
"""Stands for all house bots. No participant can have this name."""
_MARKET_SECONDS = 9
"""The market's price before a trade, or after it, is the median over this many seconds that have trades."""
_FAR = Decimal("0.1")
"""The distance from the market's price, as a share of the contract's highest price, beyond which a trade stands out."""
_NOTABLE = Decimal("0.1")
"""The share of a winner's PnL above which its gains from such trades are flagged."""


@dataclass(slots=True)
class _Lot:
    """A quantity that a player has bought from the house, or sold to it if `sign` is -1, and its gain for each unit."""

    player: str
    sign: int
    quantity: int
    unit_gain: Decimal


class Gains:
    """What each player has gained from each counterparty. A loss is negative."""

    def __init__(self) -> None:
        self._by_player: defaultdict[str, defaultdict[str, Decimal]] = defaultdict(lambda: defaultdict(Decimal))
        self._off_market: defaultdict[str, defaultdict[str, Decimal]] = defaultdict(lambda: defaultdict(Decimal))
        """The same for only the trades in which the player got a far better price than the market's."""

    def add_contract(self, trades: Collection[ClearedTrade], result: Decimal, max_price: Decimal) -> None:
        """Count the trades of one contract, oldest first."""
        open_lots: list[_Lot] = []
        markets, far = _find_market_prices(trades), _FAR * max_price
        for trade in trades:
            quantity, buyer_gain = int(trade.quantity), result - trade.price
            if not is_house(trade.buyer) and not is_house(trade.seller):
                self._by_player[trade.buyer][trade.seller] += quantity * buyer_gain
                self._by_player[trade.seller][trade.buyer] -= quantity * buyer_gain
                market = markets[_find_second(trade)]
                if market and trade.price < min(market) - far:
                    self._off_market[trade.buyer][trade.seller] += quantity * buyer_gain
                elif market and trade.price > max(market) + far:
                    self._off_market[trade.seller][trade.buyer] -= quantity * buyer_gain
            elif not is_house(trade.buyer):
                self._match_lot(_Lot(trade.buyer, 1, quantity, buyer_gain), open_lots)
            elif not is_house(trade.seller):
                self._match_lot(_Lot(trade.seller, -1, quantity, -buyer_gain), open_lots)
        for lot in open_lots:
            self._by_player[lot.player][_HOUSE] += lot.quantity * lot.unit_gain

    def _match_lot(self, lot: _Lot, open_lots: list[_Lot]) -> None:
        """Close the latest open lots of the other side, which have moved the house's price most recently."""
        while lot.quantity and open_lots and open_lots[-1].sign != lot.sign:
            other = open_lots[-1]
            quantity = min(lot.quantity, other.quantity)
            for side, counterparty in ((lot, other), (other, lot)):
                name = _HOUSE if counterparty.player == side.player else counterparty.player
                self._by_player[side.player][name] += quantity * side.unit_gain
                side.quantity -= quantity
            if not other.quantity:
                open_lots.pop()
        if lot.quantity:
            open_lots.append(lot)

    def add(self, other: "Gains") -> None:
        """Count the gains of another round too."""
        for own, added in ((self._by_player, other._by_player), (self._off_market, other._off_market)):
            for player, gains in added.items():
                for counterparty, amount in gains.items():
                    own[player][counterparty] += amount

    def find_givers(self, player: str) -> dict[str, Decimal]:
        """Return the counterparties that may have given a winner its gains, with those gains. Usually there is none.

        Those are the counterparties that have lost mostly to this player, if together they account for more than half
        of its PnL. That also finds a gift that is split between friends, or hidden among gains and losses that cancel
        out. Otherwise it is one counterparty from which the player has more than from all others together, or else
        those that have traded with it far from the market.
        """
        gains = self._by_player[player]
        pnl = sum(gains.values())
        if pnl <= 0:
            return {}
        sources = {name: amount for name, amount in gains.items() if amount > 0 and name != _HOUSE}
        feeders = {name: amount for name, amount in sources.items() if self._has_lost_mostly_to(name, player)}
        half_of_all = _sum_positive(gains) / 2
        main_source = {name: amount for name, amount in sources.items() if amount > half_of_all}
        if 2 * sum(feeders.values()) > pnl and feeders.keys().isdisjoint(main_source):
            return feeders
        if main_source:
            return main_source
        bargains = {name: amount for name, amount in self._off_market[player].items() if amount > 0}
        return bargains if sum(bargains.values()) > _NOTABLE * pnl else {}

    def _has_lost_mostly_to(self, loser: str, winner: str) -> bool:
        losses = {name: -amount for name, amount in self._by_player[loser].items()}
        return sum(losses.values()) > 0 and 2 * losses[winner] > _sum_positive(losses)


def _find_second(trade: ClearedTrade) -> int:
    return int(trade.time.timestamp())


def _find_market_prices(trades: Iterable[ClearedTrade]) -> dict[int, list[Decimal]]:
    """Return the market's price before and after each second that has trades, as far as there is one.

    Each second counts once, so that a burst of trades between friends does not become the market. A price that news
    has moved is near the market on one of the two sides.
    """
    last_prices = {_find_second(trade): trade.price for trade in trades}
    prices, markets = list(last_prices.values()), {}
    for index, second in enumerate(last_prices):
        sides = prices[max(index - _MARKET_SECONDS, 0) : index], prices[index + 1 : index + 1 + _MARKET_SECONDS]
        markets[second] = [statistics.median(side) for side in sides if side]
    return markets


def _sum_positive(amounts: Mapping[str, Decimal]) -> Decimal:
    return sum((amount for amount in amounts.values() if amount > 0), Decimal(0))

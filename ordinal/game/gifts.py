"""Finds the players whose gains may have been a gift. Sans-I/O.

A player who buys at the market's price and wins has been right or lucky, whoever the seller was. A friend adds nothing
to such a trade. To give money, the friend must accept a worse price than the market's. So this module measures a
player's **price advantage** over each counterparty: the quantity of their trades, times the distance between their
prices and those at which the rest of the class traded at that time. The result of the contract plays no part, because
the winner can sell a bargain on at once. Only if nobody else has traded is there no market to compare with. Any price
from the average of the possible results to the actual one is then fair.

A detour does not hide a gift, because the last trade on its way must still have a good price. If that trade is with a
house bot, a friend has pushed the bot's price there. The house is therefore looked through: if it closes a position,
the two players who opened and closed that position count as each other's counterparty.

Honest players have price advantages too, and more so in a class whose prices jump about. An advantage is therefore
compared with those of the classmates. Every player whose advantage is many times the usual one is flagged. A smaller
advantage matters only if it has decided one of the top ranks. Those ranks are often close, so that honest advantages
decide them too, and only the highest-ranked such player is flagged. Any flag may come from a typing error, so the
teacher decides.
"""

import statistics
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from itertools import islice
from typing import NamedTuple

from ordinal.api.admin_messages import ClearedTrade
from ordinal.game.case import Contract
from ordinal.game.draws import estimate_result
from ordinal.game.house import is_house

_MARKET_SECONDS = 9
"""The market's price before a trade, or after it, is the median over this many seconds in which others have traded."""
_FEWEST_PRICES = 3
"""Fewer prices, as at the start or the end of a round, may all be those of friends."""
_SEARCHED_SECONDS = 60
"""Those are looked for among this many seconds that have trades, which bounds the work."""
_JUMP = Decimal("0.05")
"""The market has jumped if its prices before and after a trade differ by this share of the highest price."""
_FEWEST_ABOVE_USUAL = 2
"""So many classmates exceed the usual advantage even in a small class, so that one or two friends cannot set it."""
_PART_FACTOR = Decimal("1.5")
"""A counterparty counts as a giver above this multiple of the usual advantage."""
_TOP_RANKS = 3


class _Threshold(NamedTuple):
    """The size from which an advantage stands out: a multiple of the usual one, and a share of the largest payout."""

    factor: int
    share: Decimal

    def is_reached(self, amount: Decimal, usual: Decimal, largest_payout: Decimal) -> bool:
        return amount >= max(self.factor * usual, self.share * largest_payout)


# tests/ordinal/game/test_gifts.py checks these on simulated classes, both honest and not.
_LARGE = _Threshold(6, Decimal("0.08"))
_DECISIVE = _Threshold(2, Decimal("0.02"))


class _MarketPrices:
    """The prices of one contract over time.

    Each second counts once, so that a burst of trades is not the market. So does each pair of traders, or two more
    friends could trade single contracts at the price of a gift until that looks like the market's.
    """

    def __init__(self, trades: Iterable[ClearedTrade], contract: Contract, result: Decimal) -> None:
        by_second: defaultdict[int, dict[tuple[str, str], Decimal]] = defaultdict(dict)
        for trade in trades:
            by_second[_find_second(trade)][trade.buyer, trade.seller] = trade.price
        self._indexes = {second: index for index, second in enumerate(by_second)}
        self._prices = list(by_second.values())
        self._jump = _JUMP * contract.max_price
        mean = estimate_result(contract, ()).mean
        self._without_market = [Decimal(mean.numerator) / mean.denominator, result]
        self._markets: dict[tuple[int, frozenset[str]], list[Decimal]] = {}

    def find_fair_price(self, trade: ClearedTrade, *players: str) -> Decimal:
        """Return the price at which everyone but `players` traded at the time of a trade."""
        index, excluded = self._indexes[_find_second(trade)], frozenset(players)
        key = index, excluded
        if key not in self._markets:
            earlier = self._prices[max(index - _SEARCHED_SECONDS, 0) : index][::-1]
            later = self._prices[index : index + _SEARCHED_SECONDS]
            before, after = (list(islice(_list_prices(it, excluded), _MARKET_SECONDS)) for it in (earlier, later))
            sides = _add_neighbours(before, after), _add_neighbours(after, before)
            self._markets[key] = [statistics.median(side) for side in sides if side] or self._without_market
        low, high = min(self._markets[key]), max(self._markets[key])
        if high - low < self._jump:
            return (low + high) / 2
        return min(max(trade.price, low), high)  # while news moves the market, any price on its way is fair


def _add_neighbours(prices: list[Decimal], neighbours: list[Decimal]) -> list[Decimal]:
    """If there are too few prices after a trade, add the nearest ones before it, or vice versa.

    The added prices are the majority, so the few cannot set the median. A real move at a round's end still counts.
    """
    return prices + neighbours[:_FEWEST_PRICES] if 0 < len(prices) < _FEWEST_PRICES <= len(neighbours) else prices


def _find_second(trade: ClearedTrade) -> int:
    return int(trade.time.timestamp())


def _list_prices(seconds: Iterable[Mapping[tuple[str, str], Decimal]], excluded: frozenset[str]) -> Iterator[Decimal]:
    """Yield one price for each second, without the excluded players. Each pair counts once, except two house bots."""
    counted: set[frozenset[str]] = set()
    for prices in seconds:
        for parties, price in reversed(list(prices.items())):
            if excluded.isdisjoint(parties) and frozenset(parties) not in counted:
                if not all(map(is_house, parties)):
                    counted.add(frozenset(parties))
                yield price
                break


@dataclass(slots=True)
class _Lot:
    """What is left of a player's trade with the house."""

    trade: ClearedTrade
    player: str
    quantity: int

    @property
    def is_purchase(self) -> bool:
        return self.player == self.trade.buyer


class PriceAdvantages:
    """Each player's price advantage over each counterparty in one round, in money. A disadvantage is negative."""

    def __init__(self) -> None:
        self._by_player: defaultdict[str, defaultdict[str, Decimal]] = defaultdict(lambda: defaultdict(Decimal))

    def add_contract(self, trades: Collection[ClearedTrade], contract: Contract, result: Decimal) -> None:
        """Count the trades of one contract, oldest first."""
        market = _MarketPrices(trades, contract, result)
        open_lots: list[_Lot] = []
        for trade in trades:
            lots = [_Lot(trade, it, int(trade.quantity)) for it in (trade.buyer, trade.seller) if not is_house(it)]
            if len(lots) == 1:
                self._close_house_position(lots[0], open_lots, market)
            elif lots:
                self._match(lots[0], lots[1], market)

    def _close_house_position(self, lot: _Lot, open_lots: list[_Lot], market: _MarketPrices) -> None:
        """Match a lot with the latest open lots of the other side, which have moved the house's price most recently."""
        while lot.quantity and open_lots and open_lots[-1].is_purchase != lot.is_purchase:
            self._match(lot, open_lots[-1], market)
            if not open_lots[-1].quantity:
                open_lots.pop()
        if lot.quantity:
            open_lots.append(lot)

    def _match(self, first: _Lot, second: _Lot, market: _MarketPrices) -> None:
        quantity = min(first.quantity, second.quantity)
        for lot, other in ((first, second), (second, first)):
            lot.quantity -= quantity
            if lot.player != other.player:
                discount = market.find_fair_price(lot.trade, lot.player, other.player) - lot.trade.price
                self._by_player[lot.player][other.player] += quantity * (discount if lot.is_purchase else -discount)

    def get_amounts(self, player: str) -> Mapping[str, Decimal]:
        """Return a player's advantages by counterparty."""
        return self._by_player.get(player, {})


def find_gifts(
    rounds: Sequence[PriceAdvantages], pnls: Mapping[str, Decimal], largest_payout: Decimal
) -> dict[str, dict[str, Decimal]]:
    """Return the players whose advantages in a game stand out, each with the amounts by counterparty.

    `pnls` has all players. `largest_payout` is the most that one position can pay, which gives the game's scale.
    """
    advantages = {player: _sum_rounds(rounds, player) for player in pnls}
    largest = {player: max(amounts.values()) for player, amounts in advantages.items() if amounts}
    large, decisive = {}, {}
    for player in largest:
        usual = _find_usual_advantage([amount for name, amount in largest.items() if name != player])
        # A gift may be split between friends, so every advantage that is above the usual counts.
        givers = {name: amount for name, amount in advantages[player].items() if amount > _PART_FACTOR * usual}
        total = sum(givers.values(), Decimal(0))
        if _LARGE.is_reached(total, usual, largest_payout):
            large[player] = givers
        elif _DECISIVE.is_reached(total, usual, largest_payout) and _decides_top_rank(player, givers, pnls):
            decisive[player] = givers
    if not decisive:
        return large
    player = max(decisive, key=pnls.__getitem__)
    return large | {player: decisive[player]}


def _sum_rounds(rounds: Iterable[PriceAdvantages], player: str) -> dict[str, Decimal]:
    amounts: defaultdict[str, Decimal] = defaultdict(Decimal)
    for advantages in rounds:
        for counterparty, amount in advantages.get_amounts(player).items():
            amounts[counterparty] += amount
    return amounts


def _find_usual_advantage(largest: Collection[Decimal]) -> Decimal:
    """Return what only a fifth of the classmates exceed. It is at least 0."""
    above = max(len(largest) // 5, _FEWEST_ABOVE_USUAL)
    return max([*sorted(largest, reverse=True)[above:], Decimal(0)])


def _decides_top_rank(player: str, givers: Mapping[str, Decimal], pnls: Mapping[str, Decimal]) -> bool:
    """Return whether a player has one of the top ranks, and would lose or share it if it paid the givers back."""
    others = {name: pnl for name, pnl in pnls.items() if name != player}
    ahead = sum(pnl > pnls[player] for pnl in others.values())
    own_pnl = pnls[player] - sum(givers.values())
    return ahead < _TOP_RANKS and sum(pnl + givers.get(name, 0) >= own_pnl for name, pnl in others.items()) > ahead

"""Finds the players whose gains may have been a gift. Sans-I/O.

Once the result is known, each trade is a payment from one side to the other: the quantity times the difference between
the price and the result. A friend can make that payment as large as it likes, by trading at a bad price. The venue
cannot tell this from a mistake, so the results only flag it, and the teacher decides.

A gift can also pass through the house. The friend pushes a house bot's price up, and the player sells to the bot at
that price. The house is therefore looked through: if it closes a position, the two players who opened and closed that
position count as each other's counterparty. What the house has lost on its own account is nobody's gift.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from decimal import Decimal

from ordinal.client.admin_messages import ClearedTrade
from ordinal.game.house import is_house

_HOUSE = "@house"
"""Stands for all house bots. No participant can have this name."""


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

    def add_contract(self, trades: Iterable[ClearedTrade], result: Decimal) -> None:
        """Count the trades of one contract, oldest first."""
        open_lots: list[_Lot] = []
        for trade in trades:
            quantity, buyer_gain = int(trade.quantity), result - trade.price
            if not is_house(trade.buyer) and not is_house(trade.seller):
                self._by_player[trade.buyer][trade.seller] += quantity * buyer_gain
                self._by_player[trade.seller][trade.buyer] -= quantity * buyer_gain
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
        for player, gains in other._by_player.items():
            for counterparty, amount in gains.items():
                self._by_player[player][counterparty] += amount

    def find_givers(self, player: str) -> dict[str, Decimal]:
        """Return the counterparties from which most of a winner's gains came, with those gains. Usually there is none.

        That is one counterparty from which the player has more than from all others together. A gift can be split
        between friends, or hidden among gains and losses that cancel out. So it is also the counterparties that have
        lost mostly to this player, if together they account for more than half of its PnL.
        """
        gains = self._by_player[player]
        pnl = sum(gains.values())
        if pnl <= 0:
            return {}
        sources = {name: amount for name, amount in gains.items() if amount > 0 and name != _HOUSE}
        half_of_all = _sum_positive(gains) / 2
        if main_source := {name: amount for name, amount in sources.items() if amount > half_of_all}:
            return main_source
        feeders = {name: amount for name, amount in sources.items() if self._has_lost_mostly_to(name, player)}
        return feeders if 2 * sum(feeders.values()) > pnl else {}

    def _has_lost_mostly_to(self, loser: str, winner: str) -> bool:
        losses = {name: -amount for name, amount in self._by_player[loser].items()}
        return sum(losses.values()) > 0 and 2 * losses[winner] > _sum_positive(losses)


def _sum_positive(amounts: Mapping[str, Decimal]) -> Decimal:
    return sum((amount for amount in amounts.values() if amount > 0), Decimal(0))

"""What the checkers of money share: a trade's amounts, as fractions of whole units, and the fee rates in force."""

from collections import defaultdict
from fractions import Fraction

from exchange.records.trading.entities import Instrument, Participant
from exchange.records.trading.order_entry import Side
from exchange.records.trading.reference_data import InstrumentSet, ParticipantSet
from exchange.records.trading.trade_tape import Trade, TradeAmended, TradeHalf
from tests.simulation.hosting import QUOTE

EXACT = Fraction(1, 10**36)
"""The unit of the amounts in credit records."""

Payment = tuple[TradeHalf, str, Fraction]
"""One side of a trade, the asset that it spends, and how much."""


def read_quantity(trade: Trade | TradeAmended) -> Fraction:
    """Return a trade's quantity."""
    _, _, lot, decimals = trade.units
    return Fraction(trade.quantity * lot, 10**decimals)


def read_value(trade: Trade | TradeAmended) -> Fraction:
    """Return a trade's price times its quantity."""
    tick, decimals, _, _ = trade.units
    return Fraction(trade.price * tick, 10**decimals) * read_quantity(trade)


def read_fee(half: TradeHalf) -> Fraction:
    """Return the fee that the tape states for one side, which is negative for a rebate."""
    return Fraction() if half.fee is None else Fraction(int(half.fee.amount), 10**half.fee.decimals)


def list_payments(trade: Trade | TradeAmended) -> tuple[Payment, Payment]:
    """Return what the buyer and the seller need for a trade. Only the buyer needs funds for its fee."""
    buyer, seller = (
        (trade.maker, trade.taker) if trade.maker.attributes.side == Side.BUY else (trade.taker, trade.maker)
    )
    return (buyer, QUOTE, read_value(trade) + max(0, read_fee(buyer))), (seller, trade.symbol, read_quantity(trade))


class CountedPositions:
    """What the participants have bought less what they have sold, by participant and symbol."""

    def __init__(self, max_prices: dict[str, Fraction]) -> None:
        self.net: defaultdict[tuple[str, str], Fraction] = defaultdict(Fraction)
        self._max_prices = max_prices

    def add_trade(self, trade: Trade) -> list[Payment]:
        """Follow a trade, and return what it takes from the budgets of the buyer and the seller.

        In a collateralized contract, that is the fall of the cash outside the collateral, which may be negative.
        """
        payments, highest = list_payments(trade), self._max_prices.get(trade.symbol)
        halves = [half for half, _, _ in payments]
        before = [self.net[half.participant, trade.symbol] for half in halves]
        self._add(trade, read_quantity(trade))
        if highest is None:
            return [*payments]
        value = 0 if trade.maker.participant == trade.taker.participant else read_value(trade)
        costs = []
        for half, old, paid in zip(halves, before, (value, -value), strict=True):
            locked = highest * (max(0, -self.net[half.participant, trade.symbol]) - max(0, -old))
            costs.append((half, QUOTE, paid + locked + max(0, read_fee(half))))
        return costs

    def add_amendment(self, amendment: TradeAmended) -> None:
        """Follow a bust or a correction."""
        _, _, lot, decimals = amendment.units
        self._add(amendment, Fraction((amendment.quantity - amendment.old_quantity) * lot, 10**decimals))

    def _add(self, trade: Trade | TradeAmended, quantity: Fraction) -> None:
        for half in (trade.maker, trade.taker):
            self.net[half.participant, trade.symbol] += quantity if half.attributes.side == Side.BUY else -quantity


class ListedTerms:
    """The instruments and participants of one symbol partition."""

    def __init__(self) -> None:
        self.instruments: dict[str, Instrument] = {}
        self.participants: dict[str, Participant] = {}

    def apply(self, record: object) -> None:
        """Follow a reference data record."""
        if isinstance(record, InstrumentSet):
            self.instruments[record.instrument.symbol] = record.instrument
        elif isinstance(record, ParticipantSet):
            self.participants[record.participant.name] = record.participant

    def list_highest_rates(self) -> dict[tuple[str, str], Fraction]:
        """Return the rate that an order reserves, by participant and symbol."""
        pairs = ((name, symbol) for name in self.participants for symbol in self.instruments)
        return {pair: max(Fraction(), *self.find_rates(*pair)) for pair in pairs}

    def find_rates(self, name: str, symbol: str) -> tuple[Fraction, Fraction]:
        """Return the shares of a trade's value that a participant pays as a maker and as a taker."""
        instrument, participant = self.instruments[symbol], self.participants[name]
        maker = participant.maker_fees.get(symbol, participant.maker_fees.get("*", instrument.maker_fee))
        taker = participant.taker_fees.get(symbol, participant.taker_fees.get("*", instrument.taker_fee))
        return Fraction(maker or 0) / 100, Fraction(taker or 0) / 100

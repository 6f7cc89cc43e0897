"""Detects an instrument whose market has moved outside its price band, so that the band blocks all trading.

The sign of this is a long series of band rejects, during which nothing trades and the band does not move.

This is only for monitoring. Like the other counts of `Activity`, it affects neither the output nor the snapshot.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from exchange.matching.instrument import TradedInstrument
from exchange.matching.order_types import ACCEPTED
from exchange.records.trading.order_entry import OrderAttributes, Side
from exchange.runtime.times import SECOND_NS, UtcNs

_MIN_REJECTS = 10
"""The fewest rejects in a series that raise an alert. A trader who mistypes a price and retries causes fewer."""
_MIN_DURATION_NS = 30 * SECOND_NS
_FORGET_AFTER_NS = 900 * SECOND_NS
"""How long after its last reject a series is forgotten.

It is long, because members stop sending orders after a while, and the operator must still see the alert.
"""


@dataclass(slots=True)
class _Series:
    """A series of band rejects in one instrument, from the time `first` to the time `last`.

    `market` and `orders` describe the instrument as it was when the series began. `market` is (number of trades, lowest
    price of the band, highest price of the band). `orders` is the number of accepted orders.
    """

    market: tuple[int, int, int]
    orders: int
    first: UtcNs
    last: UtcNs
    rejects: int = 0
    aggressive_rejects: int = 0
    """How many of the rejects were of bids above the band, of offers below it, or of market orders."""
    participants: set[str] = field(default_factory=set)


class BandRejectCounter:
    """Keeps each instrument's latest series of band rejects.

    `orders` and `trades` are the matcher's running counts of accepted orders and of trades, by symbol.
    """

    def __init__(self, orders: Mapping[str, int], trades: Mapping[str, int]) -> None:
        self._orders = orders
        self._trades = trades
        self._series: dict[str, _Series] = {}

    def add(self, instrument: TradedInstrument, participant: str, attributes: OrderAttributes, now: UtcNs) -> None:
        """Count an order or a cancel/replace that the band has blocked.

        The band has either rejected the order or, in an instrument with volatility auctions, kept it from trading. A
        bid above the band, an offer below it and a market order always count. Any other order counts only if its own
        side of the book is empty.
        """
        price, (own_side, _) = attributes.price, instrument.sides[attributes.side]
        if price is None:
            is_aggressive = True
        elif attributes.side is Side.BUY:
            is_aggressive = price > instrument.band.highest
        else:
            is_aggressive = price < instrument.band.lowest
        if not is_aggressive and own_side.best() is not None:
            return  # the order would only have rested behind better prices, so no trade was blocked
        series = self._series.get(instrument.symbol)
        if series is None or not self._continues(series, instrument, now):
            orders = self._orders.get(instrument.symbol, 0)
            series = self._series[instrument.symbol] = _Series(self._observe(instrument), orders, now, now)
        series.last = now
        series.rejects += 1
        series.aggressive_rejects += is_aggressive
        series.participants.add(participant)

    def list_blocked(self, instruments: Mapping[str, TradedInstrument], now: UtcNs) -> dict[str, int]:
        """Return the symbols in which the band blocks trading, each with the number of participants it has rejected."""
        blocked = {}
        for symbol, series in self._series.items():
            # If several participants were rejected, measure the series up to now. If only one was, measure it up to its
            # last reject: a short burst is just that participant's mistake, even if the market then stays quiet.
            end = now if len(series.participants) > 1 else series.last
            is_long = series.rejects >= _MIN_REJECTS and end - series.first >= _MIN_DURATION_NS
            if is_long and self._continues(series, instruments[symbol], now):
                blocked[symbol] = len(series.participants)
        return blocked

    def _continues(self, series: _Series, instrument: TradedInstrument, now: UtcNs) -> bool:
        """Return whether a series still suggests that the band blocks trading.

        A series ends in any of these cases:
        - The instrument trades, or its band moves.
        - The instrument is in a phase that accepts no orders.
        - The orders accepted since the series began outnumber its `aggressive_rejects`.
        - The last reject is _FORGET_AFTER_NS old, or venue time has been set back to before that reject.
        """
        # With volatility auctions, even blocked orders are accepted, so the number of accepted orders says nothing.
        accepted = 0 if instrument.volatility_auction_s else self._orders.get(instrument.symbol, 0) - series.orders
        return (
            instrument.phase in ACCEPTED
            and series.market == self._observe(instrument)
            and accepted <= series.aggressive_rejects
            and 0 <= now - series.last < _FORGET_AFTER_NS
        )

    def _observe(self, instrument: TradedInstrument) -> tuple[int, int, int]:
        return self._trades.get(instrument.symbol, 0), instrument.band.lowest, instrument.band.highest

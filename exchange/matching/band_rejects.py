"""Notices an instrument that cannot trade because its price band rejects the orders at the market's real price.

This is only for monitoring. Like the other counts of `Activity`, it affects neither the output nor the snapshot.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from exchange.matching.instrument import TradedInstrument
from exchange.matching.order_types import ACCEPTED
from exchange.records.trading.order_entry import OrderAttributes, Side
from exchange.runtime.times import SECOND_NS, UtcNs

_MIN_REJECTS = 10
"""More than a trader makes who mistypes a price and tries again."""
_MIN_DURATION_NS = 30 * SECOND_NS
_FORGET_AFTER_NS = 900 * SECOND_NS
"""Members give up after a while. The operator must have time to see the alert first."""


@dataclass(slots=True)
class _Series:
    """The rejects since `first`. `market` has the count of trades and the band then, and `orders` that of orders."""

    market: tuple[int, int, int]
    orders: int
    first: UtcNs
    last: UtcNs
    rejects: int = 0
    aggressive_rejects: int = 0
    """The bids above the band and the offers below it."""
    participants: set[str] = field(default_factory=set)


class BandRejectCounter:
    """Keeps each instrument's latest series of rejects. `orders` and `trades` are the live counts by symbol."""

    def __init__(self, orders: Mapping[str, int], trades: Mapping[str, int]) -> None:
        self._orders = orders
        self._trades = trades
        self._series: dict[str, _Series] = {}

    def add(self, instrument: TradedInstrument, participant: str, attributes: OrderAttributes, now: UtcNs) -> None:
        """Count an order or a replace that the band has rejected or, with volatility auctions, kept from trading."""
        price, (own_side, _) = attributes.price or 0, instrument.sides[attributes.side]
        is_buy = attributes.side is Side.BUY
        is_aggressive = price > instrument.band.highest if is_buy else price < instrument.band.lowest
        if not is_aggressive and own_side.best() is not None:
            return  # it would only have rested behind better prices
        series = self._series.get(instrument.symbol)
        if series is None or not self._continues(series, instrument, now):
            orders = self._orders.get(instrument.symbol, 0)
            series = self._series[instrument.symbol] = _Series(self._observe(instrument), orders, now, now)
        series.last = now
        series.rejects += 1
        series.aggressive_rejects += is_aggressive
        series.participants.add(participant)

    def list_blocked(self, instruments: Mapping[str, TradedInstrument], now: UtcNs) -> dict[str, int]:
        """Return the number of rejected participants for each instrument that its band keeps from trading."""
        blocked = {}
        for symbol, series in self._series.items():
            # One participant's short burst is a mistake, however long the market then stays quiet.
            end = now if len(series.participants) > 1 else series.last
            is_long = series.rejects >= _MIN_REJECTS and end - series.first >= _MIN_DURATION_NS
            if is_long and self._continues(series, instruments[symbol], now):
                blocked[symbol] = len(series.participants)
        return blocked

    def _continues(self, series: _Series, instrument: TradedInstrument, now: UtcNs) -> bool:
        """Return whether nothing has traded, the band is the same, and aggressive rejects outweigh accepted orders."""
        # With volatility auctions, the orders that the band keeps from trading are accepted too.
        accepted = 0 if instrument.volatility_auction_s else self._orders.get(instrument.symbol, 0) - series.orders
        return (
            instrument.phase in ACCEPTED
            and series.market == self._observe(instrument)
            and accepted <= series.aggressive_rejects
            and 0 <= now - series.last < _FORGET_AFTER_NS
        )

    def _observe(self, instrument: TradedInstrument) -> tuple[int, int, int]:
        return self._trades.get(instrument.symbol, 0), instrument.band.lowest, instrument.band.highest

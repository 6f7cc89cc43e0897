"""What market data derives from one instrument's trades: statistics, closing prices, candles and the latest trades.

An instrument's tick and lot size can change. Each trade therefore carries its own units, and candles are in the units
of their TradeSummary.
"""

from bisect import bisect_left
from collections.abc import Sequence
from itertools import chain, groupby
from operator import attrgetter

import msgspec

from exchange.records.trading.entities import Units
from exchange.records.trading.market_data import PackedCandle, PublicTrade, PublicTradeAmended
from exchange.records.trading.trade_tape import pack_notional
from exchange.runtime.times import SECOND_NS, UtcNs

RECENT_TRADES = 500
"""The number of trades kept per instrument."""
CANDLES_KEPT = {1: 900, 60: 1_440, 3_600: 720}
"""The number of candles kept per instrument, by interval in seconds. An interval without trades has no candle."""

_get_start = attrgetter("start")


class Candle(msgspec.Struct, array_like=True, gc=False):
    """The trades of a period that begins at `start`. `volume` is their total quantity, and `trades` counts them."""

    start: UtcNs
    open: int
    high: int
    low: int
    close: int
    volume: int = 0
    trades: int = 0

    @classmethod
    def opened_at(cls, start: UtcNs, price: int) -> Candle:
        """Return an empty candle whose first trade will be at `price`."""
        return cls(start, price, price, price, price)

    @classmethod
    def of_trades(cls, trades: Sequence[PublicTrade]) -> Candle:
        """Return the candle of one or more trades, which must have the same units. It starts at the first trade."""
        prices, volume = [trade.price for trade in trades], sum([trade.quantity for trade in trades])
        return cls(trades[0].time, prices[0], max(prices), min(prices), prices[-1], volume, len(trades))

    @classmethod
    def merge(cls, start: UtcNs, parts: Sequence[Candle]) -> Candle:
        """Return the candle of one or more consecutive periods."""
        high, low = max(part.high for part in parts), min(part.low for part in parts)
        volume, trades = sum(part.volume for part in parts), sum(part.trades for part in parts)
        return cls(start, parts[0].open, high, low, parts[-1].close, volume, trades)

    @classmethod
    def unpack(cls, packed: PackedCandle) -> Candle:
        """Return a candle from its packed form in a record."""
        return cls(*map(int, packed))

    def pack(self) -> PackedCandle:
        """Return the candle in the packed form that records use."""
        first, high, low, last, volume = map(pack_notional, (self.open, self.high, self.low, self.close, self.volume))
        return self.start, first, high, low, last, volume, self.trades

    def add(self, later: Candle) -> None:
        """Extend the candle by the later trades of the same period, given as a candle."""
        self.high, self.low, self.close = max(self.high, later.high), min(self.low, later.low), later.close
        self.volume += later.volume
        self.trades += later.trades

    def scale(self, price_factor: int, quantity_factor: int) -> None:
        """Convert the candle to smaller units."""
        self.open *= price_factor
        self.high *= price_factor
        self.low *= price_factor
        self.close *= price_factor
        self.volume *= quantity_factor


class TradeSummary(msgspec.Struct):
    """A summary of an instrument's trades, with busts and corrections applied.

    - `units`: the tick and lot size of `statistics` and `candles`. Each is a power of ten, such as 0.01, with enough
      decimals for every trade so far.
    - `statistics`: the current trading day as one candle that starts at its first trade, or None before that trade.
    - `is_closed`: whether the instrument has closed in the current trading day, and has not opened again.
    - `previous_close`: the last trade before the current trading day.
    - `trades`, `candles`: the latest ones, oldest first. `candles` has the keys of CANDLES_KEPT.
    - `last_dropped`: by interval, the start of the last old candle that was dropped to make room for a new one.
    """

    units: Units = (1, 0, 1, 0)
    statistics: Candle | None = None
    is_closed: bool = False
    previous_close: PublicTrade | None = None
    trades: list[PublicTrade] = []
    candles: dict[int, list[Candle]] = msgspec.field(default_factory=lambda: {each: [] for each in CANDLES_KEPT})
    last_dropped: dict[int, UtcNs] = {}

    @property
    def close(self) -> PublicTrade | None:
        """The trade whose price is the current trading day's closing price, or None if there is none yet."""
        return self.trades[-1] if self.is_closed and self.statistics is not None else None

    def start_day(self) -> None:
        """Start a trading day. A day without trades leaves the previous close as it is."""
        if self.statistics is not None:
            self.previous_close = self.trades[-1]
        self.statistics, self.is_closed = None, False

    def set_back(self, now: UtcNs) -> None:
        """Drop the candles that begin after `now`. Call this when venue time has been set back to `now`."""
        for candles in self.candles.values():
            candles[:] = [candle for candle in candles if candle.start <= now]
        self.last_dropped = {interval_s: min(start, now) for interval_s, start in self.last_dropped.items()}

    def add(self, trades: Sequence[PublicTrade], set_back_to: UtcNs | None = None) -> None:
        """Add the instrument's next trades.

        `set_back_to` is a time to which venue time was set back. If it is given, do not open or change any candle that
        begins later than that time.
        """
        # The trades of one second belong to the same candle, whatever the interval. So merge them first, and then add
        # the result to the candle of each interval.
        for (units, _), group in groupby(trades, lambda trade: (trade.units, trade.time // SECOND_NS)):
            self.refine_units(units)
            added = Candle.of_trades(list(group))
            added.scale(*self.find_factors(units))
            if self.statistics is None:
                self.statistics = Candle.opened_at(added.start, added.open)
            self.statistics.add(added)
            for interval_s in self.candles:
                start = find_period(added.start, interval_s).start
                if set_back_to is None or start <= set_back_to:
                    (self.find_candle(interval_s, start) or self._open_candle(interval_s, start, added.open)).add(added)
        self.trades += trades
        del self.trades[:-RECENT_TRADES]

    def amend(self, record: PublicTradeAmended) -> None:
        """Apply a bust or correction. The record has the recomputed statistics and candles."""
        amended = record.trade
        trades = chain([record.earlier_trade], (amended if it.key == amended.key else it for it in self.trades))
        self.trades = [it for it in trades if it is not None and it.quantity]
        self.statistics = None if record.statistics is None else Candle.unpack(record.statistics)
        self.previous_close = record.previous_close
        for interval_s, packed in record.candles.items():
            if old := self.find_candle(interval_s, find_period(amended.time, interval_s).start):
                index = self.candles[interval_s].index(old)
                self.candles[interval_s][index : index + 1] = [] if packed is None else [Candle.unpack(packed)]

    def find_candle(self, interval_s: int, start: UtcNs) -> Candle | None:
        """Return the candle that begins at `start` and lasts `interval_s`, or None if no such candle is kept."""
        candles = self.candles[interval_s]
        if candles and candles[-1].start == start:
            return candles[-1]
        index = bisect_left(candles, start, key=_get_start)
        return candles[index] if index < len(candles) and candles[index].start == start else None

    def find_factors(self, other: Units) -> tuple[int, int]:
        """Return the factors that convert a price and a quantity from `other` units to the summary's.

        `other` must not have more decimals than `units`; see `refine_units`.
        """
        tick, tick_decimals, lot, lot_decimals = other
        _, price_decimals, _, quantity_decimals = self.units
        return tick * 10 ** (price_decimals - tick_decimals), lot * 10 ** (quantity_decimals - lot_decimals)

    def refine_units(self, other: Units) -> None:
        """Add decimals to `units` until it can represent `other` exactly, and rescale the candles."""
        _, price_decimals, _, quantity_decimals = self.units
        _, tick_decimals, _, lot_decimals = other
        if tick_decimals > price_decimals or lot_decimals > quantity_decimals:
            added_to_price = max(0, tick_decimals - price_decimals)
            added_to_quantity = max(0, lot_decimals - quantity_decimals)
            self.units = 1, price_decimals + added_to_price, 1, quantity_decimals + added_to_quantity
            for candle in filter(None, chain([self.statistics], *self.candles.values())):
                candle.scale(10**added_to_price, 10**added_to_quantity)

    def _open_candle(self, interval_s: int, start: UtcNs, price: int) -> Candle:
        candles, candle = self.candles[interval_s], Candle.opened_at(start, price)
        if len(candles) == CANDLES_KEPT[interval_s]:
            # The list is full, so drop a candle, normally the oldest. But after venue time was set back, the newest
            # candle can lie in the future. Then drop that candle, so that future candles do not crowd out current ones.
            if candles[-1].start > start:
                candles.pop()
            else:
                self.last_dropped[interval_s] = candles.pop(0).start
        candles.insert(bisect_left(candles, start, key=_get_start), candle)
        return candle


def find_period(time: UtcNs, interval_s: int) -> range:
    """Return the range of times of the candle that contains `time`."""
    length = interval_s * SECOND_NS
    start = time - time % length
    return range(start, start + length)

"""The public state of a symbol partition, built from its `market-data` stream. Sans-I/O and deterministic.

The decoder and every reader keep this same state, so a reader can start from the decoder's checkpoint. Prices are in
ticks, quantities in lots, and times in nanoseconds UTC.
"""

from bisect import bisect_left, insort
from collections.abc import Iterable
from itertools import chain
from math import gcd
from typing import NamedTuple

import msgspec

from exchange.records.trading.market_data import (
    BookChanged,
    IndicationChanged,
    InstrumentDefined,
    InstrumentRedefined,
    MarketDataRecord,
    MarketHeartbeat,
    PhaseChanged,
    PublicTrade,
    PublicTradeAmended,
    TradingDayStarted,
)
from exchange.records.trading.order_entry import Side
from exchange.records.trading.reference_data import Units
from exchange.records.trading.trade_tape import TradingPhase

FULL_DEPTH = 0
"""The depth that selects every price level, as in MarketDepth(264)."""
RECENT_TRADES = 500
"""The number of trades kept per instrument."""
CANDLES_KEPT = {1: 900, 60: 1_440, 3_600: 720}
"""The number of candles kept per instrument, by interval in seconds. An interval without trades has no candle."""
STATE_PART = "market"
"""The name of the snapshot part that holds a MarketState."""

_SECOND_NS = 1_000_000_000


class Level(NamedTuple):
    """The resting orders at one price: their total quantity and their number."""

    price: int
    quantity: int
    orders: int


class PriceLadder(msgspec.Struct, array_like=True):
    """One side of a book, aggregated by price. `prices` is in ascending order."""

    side: Side
    prices: list[int] = []
    levels: dict[int, Level] = {}

    def set(self, level: Level) -> None:
        """Add or replace a level, or delete it if it has no orders."""
        price = level.price
        if level.orders:
            if price not in self.levels:
                insort(self.prices, price)
            self.levels[price] = level
        elif self.levels.pop(price, None) is not None:
            del self.prices[bisect_left(self.prices, price)]

    def top(self, depth: int = FULL_DEPTH) -> list[Level]:
        """Return the best `depth` levels, best first."""
        prices = self.prices[-depth:][::-1] if self.side is Side.BUY else self.prices[: depth or None]
        return [self.levels[price] for price in prices]

    def is_crossed_by(self, price: int) -> bool:
        """Return whether an order on the opposite side with this limit price is marketable."""
        if not self.prices:
            return False
        return price <= self.prices[-1] if self.side is Side.BUY else price >= self.prices[0]


class Candle(msgspec.Struct, array_like=True, gc=False):
    """The trades of a period that begins at `start`. `volume` is in lots, and `trades` counts them."""

    start: int
    open: int
    high: int
    low: int
    close: int
    volume: int = 0
    trades: int = 0

    @classmethod
    def opened_at(cls, start: int, price: int) -> "Candle":
        """Return an empty candle whose first trade will be at `price`."""
        return cls(start, price, price, price, price)

    def add(self, trade: PublicTrade) -> None:
        """Include the period's next trade."""
        self.close = price = trade.price
        if price > self.high:
            self.high = price
        elif price < self.low:
            self.low = price
        self.volume += trade.quantity
        self.trades += 1

    def amend(self, trade: PublicTrade, old_quantity: int, sources: Iterable[list["Candle"]]) -> None:
        """Apply a correction or a bust (quantity 0) of one of the period's trades.

        Each source has the period's latest trades as shorter candles, already amended. The prices are rebuilt from the
        first source that has every trade. Without one, the open, high and low may still be those of the old trade.
        """
        self.volume += trade.quantity - old_quantity
        if not trade.quantity:
            self.trades -= 1
        elif self.trades == 1:
            self.open = self.high = self.low = self.close = trade.price
        else:
            self.high, self.low = max(self.high, trade.price), min(self.low, trade.price)
        available = [parts for parts in sources if parts]
        for parts in available:
            if sum(part.trades for part in parts) == self.trades:
                self.open = parts[0].open
                self.high, self.low = max(part.high for part in parts), min(part.low for part in parts)
                break
        if available:
            self.close = available[0][-1].close

    def scale(self, price_factor: int, quantity_factor: int) -> None:
        """Convert the candle to smaller units."""
        self.open, self.high, self.low, self.close = (
            price * price_factor for price in (self.open, self.high, self.low, self.close)
        )
        self.volume *= quantity_factor


class InstrumentState(msgspec.Struct):
    """Everything that is public about one instrument.

    - `sequence`: the book sequence number, which counts the instrument's records. It is the same in every reader and
      never resets, but each partition has its own.
    - `time`: the time of the latest such record, or 0.
    - `statistics`: the current trading day as one candle that starts at its first trade, or None before that trade.
    - `trades`, `candles`: the latest ones, oldest first. `candles` has the keys of CANDLES_KEPT.
    - `common_units`: set once the units have changed; see `trade_units`.
    - `indication`: set while an auction would trade.
    """

    partition: str
    definition: InstrumentDefined
    phase: TradingPhase = TradingPhase.CONTINUOUS
    sequence: int = 0
    time: int = 0
    bids: PriceLadder = msgspec.field(default_factory=lambda: PriceLadder(Side.BUY))
    asks: PriceLadder = msgspec.field(default_factory=lambda: PriceLadder(Side.SELL))
    statistics: Candle | None = None
    trades: list[PublicTrade] = []
    candles: dict[int, list[Candle]] = msgspec.field(default_factory=lambda: {each: [] for each in CANDLES_KEPT})
    common_units: Units | msgspec.UnsetType = msgspec.UNSET
    indication: IndicationChanged | msgspec.UnsetType = msgspec.UNSET

    @property
    def trade_units(self) -> Units:
        """The units of `statistics`, `trades` and `candles`: the largest that divide all units the instrument had."""
        return self.definition.units if self.common_units is msgspec.UNSET else self.common_units

    @property
    def is_crossed(self) -> bool:
        """Whether the best bid is at or above the best ask."""
        return bool(self.bids.prices) and self.asks.is_crossed_by(self.bids.prices[-1])

    def redefine(self, definition: InstrumentDefined) -> None:
        """Replace the definition. Past trades keep their exact prices and quantities."""
        if definition.units != self.definition.units:
            old, new = self.trade_units, definition.units
            self.common_units = (*_find_common_unit(old[:2], new[:2]), *_find_common_unit(old[2:], new[2:]))
            self.indication = msgspec.UNSET
            self.trades = [_scale_trade(trade, old, self.common_units) for trade in self.trades]
            for candle in filter(None, chain([self.statistics], *self.candles.values())):
                candle.scale(*_find_factors(old, self.common_units))
        self.definition = definition

    def ladder(self, side: int) -> PriceLadder:
        """Return the bids for BUY, and the asks for any kind of sell."""
        return self.bids if side == Side.BUY else self.asks

    def format_trade_id(self, trade: PublicTrade) -> str:
        """Return the id that the trade has in execution reports, drop copies and the ledger."""
        return f"{self.partition}-{trade.cause}-T{trade.number}"

    def add_trade(self, trade: PublicTrade) -> None:
        """Add a trade to the statistics, the recent trades and the candles."""
        if self.common_units is not msgspec.UNSET:
            trade = _scale_trade(trade, self.definition.units, self.common_units)
        if self.statistics is None:
            self.statistics = Candle.opened_at(trade.time, trade.price)
        self.statistics.add(trade)
        self.trades.append(trade)
        del self.trades[:-RECENT_TRADES]
        for seconds, candles in self.candles.items():
            start = trade.time - trade.time % (seconds * _SECOND_NS)
            if not candles or candles[-1].start < start:
                candles.append(Candle.opened_at(start, trade.price))
                del candles[: -CANDLES_KEPT[seconds]]
            candles[-1].add(trade)

    def amend_trade(self, record: PublicTradeAmended) -> None:
        """Correct or remove a trade in the recent trades, the candles and the statistics, where they still have it."""
        trade = _scale_trade(record.trade, record.units, self.trade_units)
        old_quantity = record.old_quantity * _find_factors(record.units, self.trade_units)[1]
        amended = (trade if (it.cause, it.number) == (trade.cause, trade.number) else it for it in self.trades)
        self.trades = [it for it in amended if it.quantity]
        # By interval in nanoseconds, shortest first. Each recent trade is a candle of its own.
        sources = {1: [Candle(it.time, it.price, it.price, it.price, it.price, it.quantity, 1) for it in self.trades]}
        for seconds, candles in self.candles.items():
            interval = seconds * _SECOND_NS
            start = trade.time - trade.time % interval
            if candle := next((it for it in candles if it.start == start), None):
                parts = ([it for it in each if start <= it.start < start + interval] for each in sources.values())
                candle.amend(trade, old_quantity, parts)
                if not candle.trades:
                    candles.remove(candle)
            sources[interval] = candles
        if (day := self.statistics) is not None and day.start <= trade.time:
            parts = ([it for it in each if it.start + length > day.start] for length, each in sources.items())
            day.amend(trade, old_quantity, parts)
            if not day.trades:
                self.statistics = None


def _find_common_unit(first: tuple[int, int], second: tuple[int, int]) -> tuple[int, int]:
    """Return the greatest common divisor of two sizes, each a mantissa and its decimals."""
    decimals = max(first[1], second[1])
    return gcd(*(mantissa * 10 ** (decimals - own) for mantissa, own in (first, second))), decimals


def _find_factors(units: Units, common: Units) -> tuple[int, int]:
    """Return the size of a tick and of a lot of `units` in `common` units, which must divide them."""
    price, quantity = (units[at] * 10 ** (common[at + 1] - units[at + 1]) // common[at] for at in (0, 2))
    return price, quantity


def _scale_trade(trade: PublicTrade, units: Units, common: Units) -> PublicTrade:
    price_factor, quantity_factor = _find_factors(units, common)
    return msgspec.structs.replace(trade, price=trade.price * price_factor, quantity=trade.quantity * quantity_factor)


class MarketState(msgspec.Struct):
    """The instruments of one partition, in creation order, including the delisted ones.

    Between events, every book equals the matcher's book after all of its input below `position`. The last of that input
    may have further events, such as the stops that it triggered.
    `time` is the sequencing time up to which the state is known to be complete.
    """

    partition: str
    instruments: dict[str, InstrumentState] = {}
    position: int = 0
    time: int = 0
    is_mid_event: bool = False

    def apply(self, record: MarketDataRecord) -> None:
        """Apply the next record of the stream."""
        if isinstance(record, BookChanged):
            instrument = self._advance(record)
            for side, price, quantity, orders in record.levels:
                instrument.ladder(side).set(Level(price, int(quantity), orders))
            if record.trade is not None:
                instrument.add_trade(record.trade)
            self.is_mid_event = not record.ends_event
        elif isinstance(record, MarketHeartbeat):
            self.time = max(self.time, record.time)
            self.is_mid_event = False
        elif isinstance(record, PhaseChanged):
            instrument = self._advance(record)
            instrument.phase, instrument.indication = record.phase, msgspec.UNSET
        elif isinstance(record, IndicationChanged):
            self._advance(record).indication = msgspec.UNSET if record.price is None else record
        elif isinstance(record, PublicTradeAmended):
            self._advance(record).amend_trade(record)
        elif isinstance(record, InstrumentDefined):
            self.instruments[record.symbol] = InstrumentState(self.partition, record)
        elif isinstance(record, InstrumentRedefined):
            self.instruments.setdefault(record.symbol, InstrumentState(self.partition, record.definition))
            instrument = self._advance(record)
            instrument.redefine(record.definition)
            instrument.phase = record.phase
        elif isinstance(record, TradingDayStarted):
            for instrument in self.instruments.values():
                if instrument.statistics is not None:
                    instrument.statistics = None
                    instrument.sequence += 1
                    instrument.time = record.time

    def _advance(
        self, record: BookChanged | PhaseChanged | InstrumentRedefined | IndicationChanged | PublicTradeAmended
    ) -> InstrumentState:
        instrument = self.instruments[record.symbol]
        instrument.sequence += 1
        instrument.time = record.time
        self.position = record.cause + 1
        self.time = max(self.time, record.time)
        return instrument


def encode_state(state: MarketState) -> bytes:
    """Encode the snapshot part. It is JSON, because a total quantity can exceed the 64 bits of MessagePack."""
    return msgspec.json.encode(state)


def decode_state(part: bytes) -> MarketState:
    """Decode the snapshot part. Raises ValueError if it is malformed."""
    return msgspec.json.decode(part, type=MarketState)

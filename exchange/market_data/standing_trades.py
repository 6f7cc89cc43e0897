"""The trades from which the market data decoder recomputes a TradeSummary after a bust or correction (decision 96)."""

from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from operator import attrgetter

import msgspec

from exchange.decoding.snapshot import Part
from exchange.decoding.trade_window import REMEMBERED_TRADES, Page, TradeKey, TradeWindow, WindowSnapshot
from exchange.market_data.summary import CANDLES_KEPT, Candle, TradeSummary, find_period
from exchange.records.trading.market_data import PackedCandle, PublicTrade, PublicTradeAmended

_WINDOW_PART = "trades"
_FINAL_PART = "final-trades"

_decode_trade = msgspec.msgpack.Decoder(PublicTrade).decode


class _State(msgspec.Struct, array_like=True):
    """What a StandingTrades keeps beside its window.

    - `limit`, `limit_position`: the latest value of `remembered_trades`, and the position of its record.
    - `last_key`: the latest trade. `previous_day_end`: the latest trade before the current trading day.
    - `amended`: the trades of the window that were corrected, or busted to quantity 0.
    """

    limit: int = REMEMBERED_TRADES
    limit_position: int = 0
    last_key: TradeKey = (0, 0)
    previous_day_end: TradeKey = (0, 0)
    amended: dict[TradeKey, PublicTrade] = {}


class StandingTrades:
    """A window with every trade that the matcher can still amend, and a summary of the earlier, final ones."""

    def __init__(self) -> None:
        self._window = TradeWindow(_WINDOW_PART, lambda entry: _decode_trade(entry).key, self._on_drop)
        self._state = _State()
        self._final: dict[str, TradeSummary] = {}

    def set_limit(self, limit: int, position: int) -> None:
        """Set `remembered_trades` at a position of the partition."""
        self._state.limit, self._state.limit_position = limit, position
        # The tape lags behind reference data, and may still amend a trade under the old limit; `add` lowers it.
        self._window.set_limit(max(limit, self._window.limit))

    def start_day(self) -> None:
        """Start a trading day."""
        self._state.previous_day_end = self._state.last_key
        for summary in self._final.values():
            summary.start_day()

    def add(self, symbol: str, trade: PublicTrade) -> None:
        """Remember the partition's next trade."""
        state = self._state
        if self._window.limit > state.limit and trade.cause > state.limit_position:
            self._window.set_limit(state.limit)
        state.last_key = trade.key
        self._window.add(symbol, msgspec.msgpack.encode(trade))

    def amend(
        self, symbol: str, cause: int, time: int, amended: PublicTrade, summary: TradeSummary
    ) -> PublicTradeAmended:
        """Bust or correct a trade, and return the record that updates its instrument's summary. This scans the window.

        `cause` and `time` are those of the operator's command.
        """
        state = self._state
        state.amended[amended.key] = amended
        final = self._final.get(symbol) or TradeSummary()
        final.refine_units(summary.units)
        stored = map(_decode_trade, self._window.select(symbol))
        trades = [trade for it in stored if (trade := state.amended.get(it.key, it)).quantity]
        trades.reverse()
        candles = {}
        for seconds in CANDLES_KEPT:
            period = find_period(amended.time, seconds)
            in_period = [trade for trade in trades if period.start <= trade.time < period.stop]
            candles[seconds] = _extend(final.find_candle(seconds, period.start), in_period, final, period.start)
        first_today = bisect_right(trades, state.previous_day_end, key=attrgetter("key"))
        statistics = _extend(final.statistics, trades[first_today:], final)
        previous_close = trades[first_today - 1] if first_today else final.previous_close
        earlier_trade = None
        if not amended.quantity and summary.trades and (oldest := summary.trades[0].key) <= amended.key:
            earlier_trade = next((it for it in reversed(final.trades + trades) if it.key < oldest), None)
        return PublicTradeAmended(symbol, cause, time, amended, candles, statistics, previous_close, earlier_trade)

    def snapshot(self) -> Iterator[Part]:
        """Yield the parts of a snapshot. The summaries are JSON, because their numbers can exceed 64 bits."""
        yield Part(_WINDOW_PART, False, lambda: msgspec.msgpack.encode((self._window.state(), self._state)))
        yield Part(_FINAL_PART, False, lambda: msgspec.json.encode(self._final))
        yield from self._window.parts()

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore from a snapshot. Raises ValueError if it is malformed."""
        window, self._state = msgspec.msgpack.decode(parts[_WINDOW_PART], type=tuple[WindowSnapshot, _State])
        self._window.restore(window, parts)
        self._final = msgspec.json.decode(parts[_FINAL_PART], type=dict[str, TradeSummary])

    def _on_drop(self, page: Page) -> None:
        for symbol, stored in zip(page.symbols, map(_decode_trade, page.entries), strict=True):
            trade = self._state.amended.pop(stored.key, stored)
            if trade.quantity:
                final = self._final.get(symbol) or self._final.setdefault(symbol, TradeSummary())
                final.add(trade)
                if trade.key <= self._state.previous_day_end:
                    final.start_day()


def _extend(
    first: Candle | None, trades: Sequence[PublicTrade], final: TradeSummary, start: int | None = None
) -> PackedCandle | None:
    """Return the candle of `first` and the trades after it, in the units of `final`, or None if it has no trade.

    Without `first` and `start`, the candle starts at its first trade.
    """
    parts = [] if first is None else [first]
    for units, group in groupby(trades, attrgetter("units")):
        run = list(group)
        prices, volume = [trade.price for trade in run], sum(trade.quantity for trade in run)
        parts.append(Candle(run[0].time, prices[0], max(prices), min(prices), prices[-1], volume, len(run)))
        parts[-1].scale(*final.find_factors(units))
    return Candle.merge(parts[0].start if start is None else start, parts).pack() if parts else None

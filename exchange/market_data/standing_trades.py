"""Keeps the trades that are needed to recompute statistics and candles after a bust or correction (decision 96).

A trade *stands* unless it has been busted. The operator can amend only the latest trades, so those are kept one by one,
in a window. A trade that leaves the window is *final*, and is kept only as a part of a summary.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from operator import attrgetter, itemgetter

import msgspec

from exchange.decoding.decoder import Part
from exchange.decoding.trade_window import REMEMBERED_TRADES, TradeKey, TradePage, TradeWindow, WindowSnapshot
from exchange.market_data.summary import CANDLES_KEPT, Candle, TradeSummary, find_period
from exchange.records.trading.entities import Units
from exchange.records.trading.market_data import PackedCandle, PublicTrade, PublicTradeAmended, TimeSetBack
from exchange.runtime.times import UtcNs

_WINDOW_PART = "trades"
_FINAL_PART = "final-trades"
_DAYS_KEPT = 16
"""The number of day ends that can be undone when venue time is set back."""

_encode_trade = msgspec.msgpack.Encoder().encode
_decode_trade = msgspec.msgpack.Decoder(PublicTrade).decode


class _State(msgspec.Struct, array_like=True):
    """What a StandingTrades keeps beside its window.

    - `limit`, `limit_position`: the latest value of `remembered_trades`, and the position of its record.
    - `last_key`: the key of the latest trade.
    - `day_ends`: for each recent trading day, the time at which it ended and the key of the last trade until then.
    - `set_backs`: for each time that venue time was set back, the new time and the key of the last trade until then.
    - `amended`: the trades of the window that were corrected, or busted to quantity 0.
    """

    limit: int = REMEMBERED_TRADES
    limit_position: int = 0
    last_key: TradeKey = (0, 0)
    day_ends: list[tuple[UtcNs, TradeKey]] = []
    set_backs: list[tuple[UtcNs, TradeKey]] = []
    amended: dict[TradeKey, PublicTrade] = {}

    def find_day(self, key: TradeKey) -> int:
        """Return the number of `day_ends` that precede a trade."""
        return bisect_left(self.day_ends, key, key=itemgetter(1))

    def find_set_back(self, key: TradeKey) -> UtcNs | None:
        """Return the earliest time to which venue time has been set back since the trade `key`, or None."""
        return min((time for time, last_key in self.set_backs if key <= last_key), default=None)


class _Day(msgspec.Struct, array_like=True):
    """Summarizes one trading day of an instrument: a candle, its units, and the last trade. Only final trades count."""

    statistics: PackedCandle
    units: Units
    last: PublicTrade


class _Final(msgspec.Struct, array_like=True):
    """Summarizes an instrument's final trades, which are those that have left the window.

    `summary.statistics` covers the latest day that has such trades. `days` has the days before it.
    """

    summary: TradeSummary = msgspec.field(default_factory=TradeSummary)
    days: list[_Day] = []

    def list_days(self) -> list[_Day]:
        """Return the summaries of the latest days, oldest first: `days`, followed by the day that `summary` covers."""
        summary = self.summary
        if summary.statistics is None:
            return self.days
        return [*self.days[-_DAYS_KEPT:], _Day(summary.statistics.pack(), summary.units, summary.trades[-1])]


class StandingTrades:
    """The trades that the matcher can still amend, and a summary of the final trades before them."""

    def __init__(self) -> None:
        self._window = TradeWindow(_WINDOW_PART, lambda entry: _decode_trade(entry).key, self._on_drop)
        self._state = _State()
        self._final: dict[str, _Final] = {}

    def set_limit(self, limit: int, position: int) -> None:
        """Set `remembered_trades` at a position of the partition."""
        self._state.limit, self._state.limit_position = limit, position
        # Grow the window at once, but do not shrink it yet. The tape lags behind the reference data, so it may still
        # bring an amendment that the old, higher limit allowed. `add` shrinks the window once the tape has passed
        # `position`.
        self._window.set_limit(max(limit, self._window.limit))

    def start_day(self, previous_end: UtcNs) -> None:
        """Note that a trading day ended at `previous_end`, after the latest trade.

        If a trade of that day arrives late, the decoder calls this again with the same `previous_end`. The day then
        ends after the late trade.
        """
        state = self._state
        earlier = [day_end for day_end in state.day_ends if day_end[0] < previous_end]
        state.day_ends = [*earlier, (previous_end, state.last_key)][-_DAYS_KEPT:]

    def set_back(self, now: UtcNs, summaries: Mapping[str, TradeSummary]) -> Iterator[TimeSetBack]:
        """Handle venue time being set back to `now`, and yield the records that update the summaries.

        A trading day that ended after `now` is open again. This scans the window.
        """
        state = self._state
        state.day_ends = [day_end for day_end in state.day_ends if day_end[0] <= now]
        state.set_backs.append((now, state.last_key))
        for final in self._final.values():
            final.summary.set_back(now)
        entries = defaultdict(list)
        for symbol, entry in self._window.newest_first():
            entries[symbol].append(entry)
        for symbol, summary in summaries.items():
            final, trades = self._find_final(symbol, summary), self._list_standing(entries[symbol])
            yield TimeSetBack(symbol, now, *self._summarize_day(final, trades))

    def add(self, symbol: str, trade: PublicTrade) -> None:
        """Remember the partition's next trade."""
        state = self._state
        if self._window.limit > state.limit and trade.cause > state.limit_position:
            self._window.set_limit(state.limit)
        state.last_key = trade.key
        self._window.add(symbol, _encode_trade(trade))

    def has_other_units(self, symbol: str, amended: PublicTrade) -> bool:
        """Return whether an amendment has other units than its trade. Only a malformed record does."""
        trades = map(_decode_trade, self._window.select(symbol))
        return any(trade.key == amended.key and trade.units != amended.units for trade in trades)

    def amend(
        self, symbol: str, cause: int, time: UtcNs, amended: PublicTrade, summary: TradeSummary
    ) -> PublicTradeAmended:
        """Bust or correct a trade, and return the record that updates its instrument's summary. This scans the window.

        `cause` and `time` are those of the operator's command.
        """
        state = self._state
        state.amended[amended.key] = amended
        final, trades = self._find_final(symbol, summary), self._list_standing(self._window.select(symbol))
        candles = {}
        for seconds in CANDLES_KEPT:
            period = find_period(amended.time, seconds)
            last_void = max((key for set_back_to, key in state.set_backs if set_back_to < period.start), default=(0, 0))
            in_period = [
                it for it in trades[_count_until(trades, last_void) :] if period.start <= it.time < period.stop
            ]
            first = final.summary.find_candle(seconds, period.start)
            candles[seconds] = _extend([first] if first else [], in_period, final.summary, period.start)
        statistics, previous_close = self._summarize_day(final, trades)
        earlier_trade = None
        if not amended.quantity and summary.trades and (oldest := summary.trades[0].key) <= amended.key:
            earlier_trade = next((it for it in reversed(final.summary.trades + trades) if it.key < oldest), None)
        return PublicTradeAmended(symbol, cause, time, amended, candles, statistics, previous_close, earlier_trade)

    def snapshot(self) -> Iterator[Part]:
        """Yield the parts of a snapshot. The summaries are JSON, because their numbers can exceed 64 bits."""
        yield Part(
            _WINDOW_PART, immutable=False, encode=lambda: msgspec.msgpack.encode((self._window.state(), self._state))
        )
        yield Part(_FINAL_PART, immutable=False, encode=lambda: msgspec.json.encode(self._final))
        yield from self._window.parts()

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore from a snapshot. Raises ValueError if it is malformed."""
        window, self._state = msgspec.msgpack.decode(parts[_WINDOW_PART], type=tuple[WindowSnapshot, _State])
        self._window.restore(window, parts)
        self._final = msgspec.json.decode(parts[_FINAL_PART], type=dict[str, _Final])

    def _find_final(self, symbol: str, summary: TradeSummary) -> _Final:
        """Return the summary of an instrument's final trades, converted to the units of the public `summary`."""
        final = self._final.get(symbol) or _Final()
        final.summary.refine_units(summary.units)
        return final

    def _list_standing(self, newest_first: Iterable[bytes]) -> list[PublicTrade]:
        """Decode entries of the window, and return the trades oldest first. Apply corrections, and leave out busts."""
        amended = self._state.amended
        return [trade for it in map(_decode_trade, newest_first) if (trade := amended.get(it.key, it)).quantity][::-1]

    def _summarize_day(
        self, final: _Final, trades: Sequence[PublicTrade]
    ) -> tuple[PackedCandle | None, PublicTrade | None]:
        """Return the current trading day's statistics, and the last trade before that day (the previous close).

        `trades` has the instrument's standing trades from the window.
        """
        last_before = self._state.day_ends[-1][1] if self._state.day_ends else (0, 0)
        parts, previous_close = [], None
        for day in final.list_days():
            if day.last.key <= last_before:
                previous_close = day.last
            else:
                parts.append(Candle.unpack(day.statistics))
                parts[-1].scale(*final.summary.find_factors(day.units))
        first_today = _count_until(trades, last_before)
        statistics = _extend(parts, trades[first_today:], final.summary)
        return statistics, trades[first_today - 1] if first_today else previous_close

    def _on_drop(self, page: TradePage) -> None:
        state = self._state
        groups: dict[tuple[str, int, UtcNs | None], list[PublicTrade]] = defaultdict(list)
        for symbol, stored in zip(page.symbols, map(_decode_trade, page.entries), strict=True):
            key = stored.key
            trade = state.amended.pop(key, stored)
            if trade.quantity:
                groups[symbol, state.find_day(key), state.find_set_back(key) if state.set_backs else None].append(trade)
        for (symbol, day, set_back_to), trades in groups.items():
            final = self._final.get(symbol) or self._final.setdefault(symbol, _Final())
            summary = final.summary
            if summary.trades and state.find_day(summary.trades[-1].key) < day:
                final.days = final.list_days()
                summary.start_day()
            summary.add(trades, set_back_to)
        last_dropped = _decode_trade(page.entries[-1]).key
        state.set_backs = [(time, key) for time, key in state.set_backs if key > last_dropped]


def _count_until(trades: Sequence[PublicTrade], last: TradeKey) -> int:
    return bisect_right(trades, last, key=attrgetter("key"))


def _extend(
    first: Sequence[Candle], trades: Sequence[PublicTrade], final: TradeSummary, start: int | None = None
) -> PackedCandle | None:
    """Merge some candles and the trades that follow them into one candle. Return None if there is nothing to merge.

    `first` has the candles. The result is in the units of the summary `final`. It begins at `start`, or by default at
    the start of the first candle or trade.
    """
    parts = list(first)
    for units, group in groupby(trades, attrgetter("units")):
        parts.append(Candle.of_trades(list(group)))
        parts[-1].scale(*final.find_factors(units))
    return Candle.merge(parts[0].start if start is None else start, parts).pack() if parts else None

"""Reads one page of older trades or candles from the log, backwards. It runs in a child process."""

import heapq
from collections.abc import Generator, Iterable, Iterator
from itertools import islice, takewhile
from operator import attrgetter
from typing import NamedTuple

import msgspec

from exchange.hosting.engine import select_engine
from exchange.hosting.process_config import ProcessConfig
from exchange.market_data.decoder import publish_amended_trade, publish_trade
from exchange.market_data.summary import Candle, TradeSummary, find_period
from exchange.records.codec import MAX_INT
from exchange.records.positions import End, Record, StreamPosition
from exchange.records.trading import reference_data, trade_tape
from exchange.records.trading.market_data import PublicTrade
from exchange.records.trading.trade_tape import TapePayload, Trade
from exchange.reference.amendments import read_amendment_index
from exchange.runtime.times import UtcNs
from exchange.streams.api import History, HistoryRemovedError, LogError
from exchange.streams.search import find_first
from exchange.streams.venue_time import Timeline
from ordinal.api import public_messages as messages
from ordinal.history.effects import find_amendment
from ordinal.web.public_api.presenter import INTERVALS, present_candle, present_trade
from ordinal.web.public_api.ranges import Place, TapeQuery, TapeSource
from ordinal.web.public_api.stored_candles import CheckpointReader, StoredCandles

PAGE_STEPS = 100_000
"""The most trades and other events that are read for one page. The page then ends, even if it is empty.

A page of candles is never cut off within a candle.
"""
_READ_RECORDS = 2_000
_CHECKPOINT_STEP_BYTES = 8_192
"""The bytes of a checkpoint's market data that count as one step towards PAGE_STEPS."""


class _Step(NamedTuple):
    """One step of a backward read: the place reached, and any trade or stored candle there.

    `cost` is what the step counts towards PAGE_STEPS.
    """

    place: Place
    trade: PublicTrade | None = None
    candle: Candle | None = None
    cost: int = 1


class _Tape:
    """Reads one instrument's trades from one partition."""

    def __init__(self, history: History, source: TapeSource, query: TapeQuery) -> None:
        self._history = history
        self._source = source
        self._symbol = query.page.symbol
        self._partition = source.last.partition
        self._end = history.partitions[self._partition].stream_ends.get(trade_tape.STREAM, 0)
        self._timeline = Timeline(history, self._partition)
        self._amendments = read_amendment_index(history, self._partition)
        self._checkpoints = CheckpointReader(history, query, source, self._amendments, self._timeline)
        changes = self._list_listing_changes()
        self._listed_at = changes[0].position if changes else 0
        moves = changes if len(query.sources) > 1 else []
        self._move_times = [self._timeline.correct(record.position, record.sequencing_time) for record in moves]

    def step_back(self, before: Place) -> Iterator[_Step]:
        """Yield the steps before a place, back to the instrument's listing. Raises HistoryRemovedError."""
        last = self._source.last
        after_last = self._locate(last.time, last.cause + 1)
        # Correct the cursor's time. A cursor from the feed may date from before venue time was set back.
        if before.partition == self._partition:
            before = min(before, self._locate(before.time, before.cause, before.number))
        if after_last < before:
            before = after_last
            # Yield an empty step first. The merge then reads this tape only if the page reaches back this far, which
            # matters because retention may have removed the tape.
            yield _Step(before)
        later_cause = None
        for record in self._read_back(self._count_before(before)):
            if record.cause < self._listed_at:
                return
            if later_cause not in (None, record.cause):
                yield _Step(self._locate(record.transact_time, record.cause + 1))
            later_cause = record.cause
            if type(record) is Trade and record.symbol == self._symbol:
                place = self._locate(record.transact_time, record.cause, record.number)
                if place < before and (trade := self._apply_amendments(record)).quantity:
                    yield _Step(place, trade)

    def step_back_by_candles(self, before: UtcNs, seconds: int) -> Iterator[_Step]:
        """Like `step_back`, but yield the stored candles of an interval in place of their trades, where possible."""
        last = self._source.last
        before = min(before, find_period(self._timeline.correct(last.cause, last.time), seconds).stop)
        size = 0
        while before > 0:
            # The page may end at this step, before anything more is read.
            yield _Step(self._locate_end(before), cost=size // _CHECKPOINT_STEP_BYTES)
            candles, complete_from, size = self._read_stored(before, seconds) or StoredCandles([], before, 0)
            # Use no stored candle in which the instrument moved between partitions. Only the tapes tell which
            # partition's trades came first.
            moves = (find_period(time, seconds).stop for time in self._move_times if time < before)
            complete_from = max([complete_from, *moves])
            if complete_from < before:
                for candle in reversed(candles):
                    if candle.start >= complete_from:
                        yield _Step(Place(candle.start, self._partition), candle=candle)
                before = complete_from
            else:
                before = yield from self._step_through_periods(before, seconds)

    def _read_stored(self, before: UtcNs, seconds: int) -> StoredCandles | None:
        if not (count := self._count_before(Place(before))):
            return None
        try:
            last = next(self._history.stream_records(self._partition, trade_tape.STREAM, StreamPosition(count - 1)))
            return self._checkpoints.read(seconds, before, End(last.position + 1))
        except LogError:  # fall back to the tape, which either has the trades or raises the error to report
            return None

    def _step_through_periods(self, before: UtcNs, seconds: int) -> Generator[_Step, None, UtcNs]:
        """Read the tape backwards, in whole candle periods, until it is worth trying a checkpoint again.

        Return the time that was reached, or 0 if there are no earlier trades.
        """
        for count, step in enumerate(self.step_back(Place(before))):
            period_end = find_period(step.place.time, seconds).stop
            if period_end < before and count >= _READ_RECORDS:
                return period_end
            before = period_end
            yield step
        return 0

    def _count_before(self, place: Place) -> int:
        return find_first(self._end, lambda position: self._locate_record(self._read_one(position)) >= place)

    def _locate_end(self, time: UtcNs) -> Place:
        """Return the partition's last place before a time."""
        return Place(time - 1, self._partition, MAX_INT)

    def _locate(self, time: UtcNs, cause: int, number: int = 0) -> Place:
        return Place(self._timeline.correct(cause, time), self._partition, cause, number)

    def _locate_record(self, record: TapePayload) -> Place:
        return self._locate(record.transact_time, record.cause)

    def _read_from(self, position: int) -> Iterator[TapePayload]:
        records = self._history.stream_records(self._partition, trade_tape.STREAM, StreamPosition(position))
        return (trade_tape.decode_tape(record.payload) for record in records)

    def _read_one(self, position: int) -> TapePayload:
        return next(self._read_from(position))

    def _read_back(self, end: int) -> Iterator[TapePayload]:
        count = _READ_RECORDS
        while end:
            count = min(count, end)
            try:
                records = list(islice(self._read_from(end - count), count))
            except HistoryRemovedError:
                if count == 1:
                    raise
                count //= 2  # retention may have removed only the older part of this range
            else:
                yield from reversed(records)
                end -= count

    def _list_listing_changes(self) -> list[Record]:
        """Return the records that list and delist the instrument, which alternate."""
        changes: list[Record] = []
        for record in self._history.stream_records(self._partition, reference_data.STREAM):
            entry = reference_data.decode_reference_data(record.payload)
            if len(changes) % 2:
                is_change = isinstance(entry, reference_data.InstrumentDelisted) and entry.symbol == self._symbol
            else:
                is_change = isinstance(entry, reference_data.InstrumentSet) and entry.instrument.symbol == self._symbol
            if is_change:
                changes.append(record)
        return changes

    def _apply_amendments(self, trade: Trade) -> PublicTrade:
        for command in reversed(self._amendments.commands.get((trade.cause, trade.number), ())):
            if command < self._source.position and (found := find_amendment(self._history, self._partition, command)):
                return publish_amended_trade(found[1])
        return publish_trade(trade)


def _merge_steps(tapes: Iterable[Iterator[_Step]], query: TapeQuery) -> Iterator[_Step]:
    steps = heapq.merge(*tapes, key=attrgetter("place"), reverse=True)
    return takewhile(lambda step: step.place.time >= query.page.start, steps)


def _read_trades(history: History, query: TapeQuery) -> messages.Trades:
    trades: list[messages.Trade] = []
    cursor, is_removed = None, False
    try:
        tapes = [_Tape(history, source, query).step_back(query.page.before) for source in query.sources]
        for count, (place, trade, _, _) in enumerate(_merge_steps(tapes, query), 1):
            if trade is not None:
                trades.append(present_trade(place.partition + query.run_suffix, trade))
            if len(trades) == query.page.limit or count == PAGE_STEPS:
                cursor = place.cursor
                break
    except HistoryRemovedError:
        is_removed = True
    return messages.Trades(query.page.symbol, trades[::-1], is_removed or cursor is not None, cursor, is_removed)


def _read_candles(history: History, query: TapeQuery, interval: messages.Interval) -> messages.Candles:
    seconds, stored_seconds = INTERVALS[interval]
    summary = TradeSummary(query.units)
    candles: list[Candle] = []
    start = query.page.before.time  # the start of the candle that is being read
    cursor, is_removed, count = None, False, 0
    try:
        tapes = [_Tape(history, source, query).step_back_by_candles(start, stored_seconds) for source in query.sources]
        for step in _merge_steps(tapes, query):
            place, trade, candle, cost = step
            count += cost
            if place.time < start:
                if len(candles) == query.page.limit or count >= PAGE_STEPS:
                    cursor = Place(start).cursor
                    break
                start = find_period(place.time, seconds).start
            # Skip a trade if venue time was later set back to before its candle. The feed discards such candles too.
            if trade is not None and find_period(trade.time, stored_seconds).start <= place.time:
                candle = Candle(
                    start=start,
                    open=trade.price,
                    high=trade.price,
                    low=trade.price,
                    close=trade.price,
                    volume=trade.quantity,
                    trades=1,
                )
                candle.scale(*summary.find_factors(trade.units))
            if candle is not None:
                candle.start = start
                if candles and candles[-1].start == start:
                    candle.add(candles.pop())
                candles.append(candle)
    except HistoryRemovedError:
        is_removed = True
        if candles and candles[-1].start == start:
            candles.pop()  # its first trades may be missing
    presented = [present_candle(candle, query.units) for candle in reversed(candles)] + query.later_candles
    return messages.Candles(
        symbol=query.page.symbol,
        interval=interval,
        candles=presented,
        has_more=is_removed or cursor is not None,
        next=cursor,
        history_removed=is_removed,
    )


def read_page(history: History, query: TapeQuery) -> messages.Trades | messages.Candles:
    """Answer a query. Raises LogError."""
    interval = query.page.interval
    return _read_trades(history, query) if interval is None else _read_candles(history, query, interval)


def encode_page(config: ProcessConfig, query: TapeQuery) -> bytes:
    """Open the log, and return the JSON of a page. Raises LogError."""
    return msgspec.json.encode(read_page(select_engine(config).open_history(), query))

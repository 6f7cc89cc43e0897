"""Reads one page of older trades or candles from the tapes, backwards. It runs in a child process."""

import heapq
from collections import defaultdict
from collections.abc import Iterator
from itertools import islice, takewhile
from operator import attrgetter
from typing import NamedTuple

import msgspec

from ordinal.api import public_messages as messages
from ordinal.exchange.decoding.trade_window import TradeKey
from ordinal.exchange.hosting.engine import select_engine
from ordinal.exchange.hosting.process_config import ProcessConfig
from ordinal.exchange.market_data.decoder import publish_amended_trade, publish_trade
from ordinal.exchange.market_data.summary import Candle, TradeSummary, find_period
from ordinal.exchange.records.codec import try_decode
from ordinal.exchange.records.positions import StreamPosition
from ordinal.exchange.records.trading import operator_commands, reference_data, scripts, trade_tape
from ordinal.exchange.records.trading.market_data import PublicTrade
from ordinal.exchange.records.trading.trade_tape import TapePayload, Trade, TradeAmended
from ordinal.exchange.streams.api import History, HistoryRemovedError
from ordinal.exchange.streams.search import find_first
from ordinal.exchange.streams.venue_time import Timeline
from ordinal.gateway.public_api.presenter import INTERVALS, present_candle, present_trade
from ordinal.gateway.public_api.ranges import Place, TapeQuery, TapeSource
from ordinal.times import UtcNs

PAGE_STEPS = 100_000
"""The trades and other events after which a page ends, even if it is empty. A page of candles ends between two."""
_READ_RECORDS = 2_000


class _Step(NamedTuple):
    """A place that a reader has reached, and the trade that stands there, if any."""

    place: Place
    trade: PublicTrade | None = None


class _Tape:
    """Reads one instrument's trades from one partition."""

    def __init__(self, history: History, source: TapeSource, symbol: str) -> None:
        self._history = history
        self._source = source
        self._symbol = symbol
        self._partition = source.last.partition
        self._end = history.partitions[self._partition].stream_ends.get(trade_tape.STREAM, 0)
        self._timeline = Timeline(history, self._partition)
        self._commands = self._list_amending_commands()

    def step_back(self, before: Place) -> Iterator[_Step]:
        """Yield the steps before a place, back to the instrument's listing. Raises HistoryRemovedError."""
        last = self._source.last
        after_last = self._locate(last.time, last.cause + 1)
        if before.partition == self._partition:  # the feed's cursor may have a time that was set back since
            before = min(before, self._locate(before.time, before.cause, before.number))
        if after_last < before:
            before = after_last
            yield _Step(before)  # so that a merge reads this tape, which may be removed, only when it gets here
        end = find_first(self._end, lambda position: self._locate_record(self._read_one(position)) >= before)
        listed_at, later_cause = self._find_listing(), None
        for record in self._read_back(end):
            if record.cause < listed_at:
                return
            if later_cause not in (None, record.cause):
                yield _Step(self._locate(record.transact_time, record.cause + 1))
            later_cause = record.cause
            if type(record) is Trade and record.symbol == self._symbol:
                place = self._locate(record.transact_time, record.cause, record.number)
                if place < before and (trade := self._apply_amendments(record)).quantity:
                    yield _Step(place, trade)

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
                count //= 2  # the later ones may remain
            else:
                yield from reversed(records)
                end -= count

    def _find_listing(self) -> int:
        for record in self._history.stream_records(self._partition, reference_data.STREAM):
            entry = reference_data.decode_reference_data(record.payload)
            if isinstance(entry, reference_data.InstrumentSet) and entry.instrument.symbol == self._symbol:
                return record.position
        return 0

    def _list_amending_commands(self) -> dict[TradeKey, list[int]]:
        """Return the positions of the commands to bust or correct each trade. This saves reading the later tape."""
        commands: dict[TradeKey, list[int]] = defaultdict(list)
        for stream in (operator_commands.STREAM, scripts.STREAM):
            for record in self._history.stream_records(self._partition, stream):
                if stream == scripts.STREAM:
                    step = try_decode(scripts.decode_script_step, record.payload)
                    command: object = step.amendment if isinstance(step, scripts.AmendFill) else None
                else:
                    command = operator_commands.decode_operator_command(record.payload)
                if isinstance(command, operator_commands.AmendTrade) and record.position < self._source.position:
                    commands[command.trade_cause, command.trade_number].append(record.position)
        return commands

    def _apply_amendments(self, trade: Trade) -> PublicTrade:
        for command in sorted(self._commands.get((trade.cause, trade.number), ()), reverse=True):
            if amended := self._find_amendment(command):  # otherwise the matcher has rejected the command
                return publish_amended_trade(amended)
        return publish_trade(trade)

    def _find_amendment(self, cause: int) -> TradeAmended | None:
        first = find_first(self._end, lambda position: self._read_one(position).cause >= cause)
        caused = takewhile(lambda record: record.cause == cause, self._read_from(first))
        return next((record for record in caused if isinstance(record, TradeAmended)), None)


def _step_back(history: History, query: TapeQuery) -> Iterator[_Step]:
    tapes = [_Tape(history, source, query.page.symbol).step_back(query.page.before) for source in query.sources]
    steps = heapq.merge(*tapes, key=attrgetter("place"), reverse=True)
    return takewhile(lambda step: step.place.time >= query.page.start, steps)


def _read_trades(history: History, query: TapeQuery) -> messages.Trades:
    trades: list[messages.Trade] = []
    cursor, is_removed = None, False
    try:
        for count, (place, trade) in enumerate(_step_back(history, query), 1):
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
    start = query.page.before.time  # of the candle that the reader is in
    cursor, is_removed = None, False
    try:
        for count, (place, trade) in enumerate(_step_back(history, query)):
            if place.time < start:
                if len(candles) == query.page.limit or count >= PAGE_STEPS:
                    cursor = Place(start).cursor
                    break
                start = find_period(place.time, seconds).start
            # As in the feed, a candle is void if venue time was set back to before it.
            if trade is not None and find_period(trade.time, stored_seconds).start <= place.time:
                candle = Candle(start, trade.price, trade.price, trade.price, trade.price, trade.quantity, 1)
                candle.scale(*summary.find_factors(trade.units))
                if candles and candles[-1].start == start:
                    candle.add(candles.pop())
                candles.append(candle)
    except HistoryRemovedError:
        is_removed = True
        if candles and candles[-1].start == start:
            candles.pop()  # its first trades may be missing
    presented = [present_candle(candle, query.units) for candle in reversed(candles)]
    return messages.Candles(
        query.page.symbol, interval, presented, is_removed or cursor is not None, cursor, is_removed
    )


def read_page(history: History, query: TapeQuery) -> messages.Trades | messages.Candles:
    """Answer a query. Raises LogError."""
    interval = query.page.interval
    return _read_trades(history, query) if interval is None else _read_candles(history, query, interval)


def encode_page(config: ProcessConfig, query: TapeQuery) -> bytes:
    """Open the log, and return the JSON of a page. Raises LogError."""
    return msgspec.json.encode(read_page(select_engine(config).open_history(), query))

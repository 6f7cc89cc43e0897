"""Reads an instrument's old candles from the checkpoints of the market data decoder (decision 247).

A checkpoint has the candles that the feed had at that moment, for example the last 720 hourly candles. So the candles
before a given time are in the first checkpoint after that time, and a dozen checkpoints cover a year.

Two later events can make a stored candle wrong:

- A bust or a correction. The decoder's record of it contains the new candle, which replaces the stored one.
- Venue time is set back to before the candle. The candle is then discarded.
"""

from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from exchange.decoding.checkpoints.restore import LoggedSnapshots, checkpoints_from
from exchange.market_data.state import MARKET_PART, restore_summary
from exchange.market_data.summary import Candle, find_period
from exchange.records.platform.checkpoints import CHECKPOINTS_KEPT, snapshot_stream
from exchange.records.positions import End
from exchange.records.trading import market_data
from exchange.records.trading.market_data import PublicTradeAmended
from exchange.reference.amendments import AmendmentIndex
from exchange.runtime.times import UtcNs
from exchange.streams.api import History, LogError
from exchange.streams.search import seek_stream
from exchange.streams.venue_time import Timeline
from ordinal.history.effects import find_amendment
from ordinal.web.public_api.ranges import TapeQuery, TapeSource


class StoredCandles(NamedTuple):
    """Candles from a checkpoint, oldest first, in the query's units. `size` is the bytes that were read for them.

    Only the candles from the time `complete_from` on are complete and correct. That time is 0 if all of them are.
    """

    candles: list[Candle]
    complete_from: UtcNs
    size: int


class CheckpointReader:
    """Reads the candles of a query's instrument from the checkpoints of one partition."""

    def __init__(
        self, history: History, query: TapeQuery, source: TapeSource, amendments: AmendmentIndex, timeline: Timeline
    ) -> None:
        self._history = history
        self._symbol, self._units = query.page.symbol, query.units
        self._partition, self._feed_position = source.last.partition, source.position
        self._amendments = amendments
        self._timeline = timeline

    def read(self, seconds: int, before: UtcNs, end: End) -> StoredCandles | None:
        """Return the stored candles of length `seconds` before a time, or None if no checkpoint is usable.

        `end` is a partition position. Every trade before the time `before` must be on the tape below it. Raises
        LogError.
        """
        checkpoints = checkpoints_from(self._history, market_data.DECODER, self._partition, end)
        for checkpoint in islice(checkpoints, CHECKPOINTS_KEPT):
            stream = snapshot_stream(market_data.DECODER, self._partition, checkpoint.checkpoint_record.tag)
            try:
                part = LoggedSnapshots(self._history, stream).read_one(checkpoint.checkpoint_record, MARKET_PART)
                summary, position = restore_summary(part, self._symbol)
            except ValueError, LogError:
                continue
            # a checkpoint that is ahead of the feed may have finer units than the query
            if position > self._feed_position:
                return None
            summary.set_back(self._timeline.correct(checkpoint.end - 1, before - 1))
            unknown = [summary.last_dropped[seconds]] if seconds in summary.last_dropped else []
            for trade_time, record in self._list_later_amendments(position):
                # An amendment's record does not state its units, so apply it only if the units have not changed since
                # the checkpoint. Otherwise its candle counts as unknown.
                if record is not None and summary.units == self._units:
                    summary.amend(record)
                elif trade_time < before:
                    unknown.append(trade_time)
            summary.refine_units(self._units)
            complete_from = find_period(max(unknown), seconds).stop if unknown else 0
            return StoredCandles(summary.candles[seconds], complete_from, len(part))
        return None

    def _list_later_amendments(self, position: int) -> Iterator[tuple[UtcNs, PublicTradeAmended | None]]:
        """Yield the busts and corrections that a checkpoint at `position` lacks.

        Each is the time of the amended trade, and the market data decoder's record of the amendment, if there is one.
        """
        commands = (it for (cause, _), each in self._amendments.commands.items() if cause < position for it in each)
        for command in sorted(it for it in commands if position <= it < self._feed_position):
            if found := find_amendment(self._history, self._partition, command):
                record, amended = found
                if amended.symbol == self._symbol:
                    yield amended.trade_time, self._find_published(command, record.position)

    def _find_published(self, command: int, tape_position: int) -> PublicTradeAmended | None:
        """Return the decoder's output for an amendment on the tape, or None if the decoder has skipped it."""
        for stored in seek_stream(self._history, self._partition, market_data.STREAM, tape_position):
            record = market_data.decode_market_data(stored.payload)
            if isinstance(record, PublicTradeAmended) and record.cause == command:
                return record
            if record == market_data.InputSkipped(tape_position):
                break
        return None

"""Reads an instrument's old candles from the checkpoints of the market data decoder (decision 247).

A checkpoint has the candles that the feed had at its time, such as those of the last 720 hours with trades. So the
first checkpoint after a time has the candles before that time, and a dozen checkpoints have those of a year.

Two later events can change such a candle. The decoder's record of a bust or correction states the new candle, which
replaces the stored one. And a candle is void if venue time was set back to before it.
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
    """Candles in a query's units, oldest first, from a checkpoint of `size` bytes.

    Only those from the time `complete_from` on are complete and correct. It is 0 if there are no earlier trades.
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
        """Return the candles of a stored interval before a time, or None without a usable checkpoint.

        The tape's records of all earlier trades must lie below the partition position `end`. Raises LogError.
        """
        checkpoints = checkpoints_from(self._history, market_data.DECODER, self._partition, end)
        for checkpoint in islice(checkpoints, CHECKPOINTS_KEPT):
            stream = snapshot_stream(market_data.DECODER, self._partition, checkpoint.checkpoint_record.tag)
            try:
                part = LoggedSnapshots(self._history, stream).read_one(checkpoint.checkpoint_record, MARKET_PART)
                summary, position = restore_summary(part, self._symbol)
            except (ValueError, LogError):
                continue
            if position > self._feed_position:  # its units may be finer than those of the query
                return None
            summary.set_back(self._timeline.correct(checkpoint.end - 1, before - 1))
            unknown = [summary.last_dropped[seconds]] if seconds in summary.last_dropped else []
            for trade_time, record in self._list_later_amendments(position):
                # The record does not state its units. They are certain only if they have not changed since.
                if record is not None and summary.units == self._units:
                    summary.amend(record)
                elif trade_time < before:
                    unknown.append(trade_time)
            summary.refine_units(self._units)
            complete_from = find_period(max(unknown), seconds).stop if unknown else 0
            return StoredCandles(summary.candles[seconds], complete_from, len(part))
        return None

    def _list_later_amendments(self, position: int) -> Iterator[tuple[UtcNs, PublicTradeAmended | None]]:
        """Yield the amendments that a checkpoint at `position` lacks: the trade's time, and the decoder's record."""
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

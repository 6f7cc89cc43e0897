"""Conflates market data records into one update per instrument, at any depth. Sans-I/O."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from copy import copy
from enum import IntEnum
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple, cast

from exchange.market_data.state import FULL_DEPTH, DisplayedLevel, DisplayedSide, InstrumentState, MarketState
from exchange.records.trading.market_data import (
    BandChanged,
    BookChanged,
    IndicationChanged,
    InstrumentDefined,
    InstrumentRedefined,
    MarketDataRecord,
    OpenInterestChanged,
    PhaseChanged,
    PublicTrade,
    PublicTradeAmended,
    TermsChanged,
    TimeSetBack,
    TradingDayStarted,
)
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase

_RESULT = attrgetter("announced_price", "settles_at", "settlement_price")


class UpdateAction(IntEnum):
    """FIX MDUpdateAction(279)."""

    NEW = 0
    CHANGE = 1
    DELETE = 2


class LevelChange(NamedTuple):
    """A change to a subscriber's view of a book. `side` is BUY or SELL. A deleted level has no quantity or orders."""

    action: UpdateAction
    side: Side
    level: DisplayedLevel


class InstrumentUpdate:
    """The net change of one instrument since its previous update.

    - `instrument` is the live state, so an update is valid only until the next records are applied.
    - `trades` has every trade, in order.
    - `amendments` has every bust and correction. An amendment can refer to one of `trades`.
    - `is_new_instrument` means that the update does not continue an earlier update, so a subscriber needs a snapshot.
    - `is_new_definition` is set if the instrument's definition or terms have changed, or if it was delisted or listed
      again. A first listing sets `is_new_instrument` instead.
    - `is_new_band` is set if a `BandChanged` record was applied. A trade can also move the price band, but does not set
      this flag.
    """

    def __init__(self, instrument: InstrumentState) -> None:
        self.instrument = instrument
        self.trades: list[PublicTrade] = []
        self.amendments: list[PublicTradeAmended] = []
        self.is_new_instrument = False
        self.is_new_definition = False
        self.is_new_day = False
        self.is_new_phase = False
        self._old_units = instrument.definition.units
        self.is_new_band = False
        self._previous_indication, self._old_auction_end = instrument.indication, instrument.auction_end
        self._old_terms, self._old_open_interest = instrument.terms, instrument.open_interest
        self._old_close, self._old_previous_close = instrument.summary.close, instrument.summary.previous_close
        self._previous_levels: dict[Side, dict[int, DisplayedLevel | None]] = {Side.BUY: {}, Side.SELL: {}}
        self._changes: dict[int, list[LevelChange]] = {}
        self._sides: dict[int, set[Side]] = {}
        self._previous_tops: dict[tuple[Side, int], list[DisplayedLevel]] = {}

    @property
    def is_new_statistics(self) -> bool:
        """Whether the statistics may have changed."""
        return bool(self.trades or self.amendments) or self.is_new_day

    @property
    def is_new_close(self) -> bool:
        """Whether the closing price of the current trading day was set, changed or withdrawn."""
        return self.instrument.summary.close != self._old_close

    @property
    def is_new_previous_close(self) -> bool:
        """Whether the previous close was set, changed or withdrawn."""
        return self.instrument.summary.previous_close != self._old_previous_close

    @property
    def is_new_indication(self) -> bool:
        """Whether the indication of an auction was set, changed or cleared."""
        return self.instrument.indication is not self._previous_indication

    @property
    def is_new_auction_end(self) -> bool:
        """Whether the time limit of an auction was set, changed or withdrawn."""
        return self.instrument.auction_end != self._old_auction_end

    @property
    def is_new_terms(self) -> bool:
        """Whether any of the terms has changed."""
        return self.instrument.terms is not self._old_terms

    @property
    def is_new_result(self) -> bool:
        """Whether the contract's result was announced, replaced, withdrawn or paid, or its payment was put on hold."""
        old, new = self._old_terms, self.instrument.terms
        return old is not new and _RESULT(old) != _RESULT(new)

    @property
    def is_new_open_interest(self) -> bool:
        """Whether the open interest has changed."""
        return self.instrument.open_interest != self._old_open_interest

    def change_book(self, records: Sequence[BookChanged]) -> None:
        """Apply the next records to the instrument's state, and add their changes to this update."""
        previous, trades = self.instrument.change_book(records)
        for (side, price), level in previous.items():
            self._previous_levels[side].setdefault(price, level)
        self.trades += trades

    def merge(self, later: Sequence[InstrumentUpdate]) -> InstrumentUpdate:
        """Return one update that combines this one with all `later` ones. The originals are not changed.

        If any of them has `is_new_instrument`, or if the units have changed, they cannot be combined. The result is
        then an empty update with `is_new_instrument` set.
        """
        updates, instrument = [self, *later], later[-1].instrument if later else self.instrument
        if any(each.is_new_instrument for each in updates) or instrument.definition.units != self._old_units:
            restart = InstrumentUpdate(instrument)
            restart.is_new_instrument = True
            return restart
        merged = copy(self)  # the copy keeps the old values, from before the first update
        merged.trades = [trade for each in updates for trade in each.trades]
        merged.amendments = [amendment for each in updates for amendment in each.amendments]
        merged.is_new_definition = any(each.is_new_definition for each in updates)
        merged.is_new_day = any(each.is_new_day for each in updates)
        merged.is_new_phase = any(each.is_new_phase for each in updates)
        merged.is_new_band = any(each.is_new_band for each in updates)
        merged._previous_levels = {Side.BUY: {}, Side.SELL: {}}
        for each in reversed(updates):  # newest first, so that each price ends up with its oldest previous level
            for side, levels in each._previous_levels.items():
                merged._previous_levels[side].update(levels)
        merged._changes, merged._sides, merged._previous_tops = {}, {}, {}
        return merged

    def level_changes(self, depth: int) -> list[LevelChange]:
        """Return the changes that turn the previous best `depth` levels into the current ones. The result is cached.

        A level that drops out of the best `depth` is deleted, and a level that enters them is new. Deletes come first.
        A subscriber that applies the changes one by one thus never holds more than `depth` levels. In continuous
        trading, it never sees a crossed book either.
        """
        if depth not in self._changes:
            changes = (*self._compare(self.instrument.bids, depth), *self._compare(self.instrument.asks, depth))
            self._changes[depth] = sorted(changes, key=lambda change: change.action is not UpdateAction.DELETE)
        return self._changes[depth]

    def changed_sides(self, depth: int) -> set[Side]:
        """Return the sides of the book that have changed within `depth` levels. The result is cached."""
        if depth not in self._sides:
            self._sides[depth] = {change.side for change in self.level_changes(depth)}
        return self._sides[depth]

    def _find_previous_top(self, ladder: DisplayedSide, depth: int) -> list[DisplayedLevel]:
        """Return the previous best `depth` levels, best first. For the full depth, return only those that changed."""
        # Round the depth up to a power of two, so that subscriptions with similar depths share one cached result.
        # Computing a result is expensive if many levels have changed.
        shared_depth = FULL_DEPTH if depth == FULL_DEPTH else 1 << depth.bit_length()
        key = ladder.side, shared_depth
        if key not in self._previous_tops:
            changed = self._previous_levels[ladder.side]
            levels = [level for level in changed.values() if level is not None]
            if depth != FULL_DEPTH:
                # Add the best unchanged levels. Up to len(changed) of the current best levels have changed and are
                # filtered out, so take that many more from the ladder.
                levels += (level for level in ladder.top(shared_depth + len(changed)) if level.price not in changed)
            self._previous_tops[key] = sorted(levels, reverse=ladder.side is Side.BUY)
        return self._previous_tops[key][: depth or None]

    def _compare(self, ladder: DisplayedSide, depth: int) -> Iterator[LevelChange]:
        changed = self._previous_levels[ladder.side]
        if not changed:
            return
        is_descending = ladder.side is Side.BUY
        if depth == FULL_DEPTH:
            after = sorted((ladder.levels[price] for price in changed if price in ladder.levels), reverse=is_descending)
        else:
            after = ladder.top(depth)
        previous = {level.price: level for level in self._find_previous_top(ladder, depth)}
        for level in after:
            if (old := previous.pop(level.price, None)) != level:
                yield LevelChange(UpdateAction.NEW if old is None else UpdateAction.CHANGE, ladder.side, level)
        for price in previous:
            yield LevelChange(UpdateAction.DELETE, ladder.side, DisplayedLevel(price, 0, 0))


def apply_records(state: MarketState, records: Iterable[MarketDataRecord]) -> dict[str, InstrumentUpdate]:
    """Apply records to `state`, and return an update for each instrument that they affect, by symbol.

    An InstrumentRedefined may change the tick and lot size, and an update cannot mix old and new units. So in
    `records`, an InstrumentRedefined must come before all other records about its instrument.
    """
    updates = _Updates(state)
    for schema, group in groupby(records, type):
        if schema is BookChanged:
            updates.change_books(cast(list[BookChanged], list(group)))
        else:
            for record in group:
                updates.apply(record)
    return updates.by_symbol


class _Updates:
    """Applies records to a state, and collects the updates of its instruments."""

    def __init__(self, state: MarketState) -> None:
        self._state = state
        self.by_symbol: dict[str, InstrumentUpdate] = {}

    def change_books(self, records: Sequence[BookChanged]) -> None:
        """Apply consecutive book changes.

        Nearly all records are book changes, so this must be fast. It applies all changes of one instrument in one call.
        """
        own: dict[str, list[BookChanged]] = defaultdict(list)
        for record in records:
            own[record.symbol].append(record)
        for symbol in own:
            self._get(symbol).change_book(own[symbol])
        # Advance to the highest time, and then to the position of the last record. The last record has the highest
        # time, unless venue time was set back.
        self._state.advance_to(max(records, key=attrgetter("time")))
        self._state.advance_to(records[-1])

    def apply(self, record: MarketDataRecord) -> None:
        """Apply a record of any other kind."""
        state = self._state
        if isinstance(record, IndicationChanged | OpenInterestChanged):
            self._get(record.symbol)
        elif isinstance(record, BandChanged):
            self._get(record.symbol).is_new_band = True
        elif isinstance(record, TermsChanged):
            self._get(record.symbol).is_new_definition = True
        elif isinstance(record, PublicTradeAmended):
            self._get(record.symbol).amendments.append(record)
        elif isinstance(record, PhaseChanged):
            update = self._get(record.symbol)
            update.is_new_phase = True
            update.is_new_definition |= record.phase is TradingPhase.DELISTED
        elif isinstance(record, InstrumentRedefined) and record.symbol in state.instruments:
            update = self._get(record.symbol)
            update.is_new_phase |= record.phase is not update.instrument.phase
            update.is_new_definition = True
        elif isinstance(record, TradingDayStarted):
            self._start_day(record)
            return
        elif isinstance(record, TimeSetBack):
            self._get(record.symbol).is_new_day = True
        state.apply(record)
        if isinstance(record, InstrumentDefined | InstrumentRedefined) and record.symbol not in self.by_symbol:
            self._get(record.symbol).is_new_instrument = True

    def _start_day(self, record: TradingDayStarted) -> None:
        """Start a trading day, without turning back the time of any book.

        The heartbeat that ends a day can arrive after the next day's first orders. The day's start is then earlier than
        a book's `time`. `MarketState.apply` turns that `time` back to the day's start anyway, because the decoder's
        checkpoints must equal those of earlier releases. This method restores the later time for subscribers.
        """
        instruments = self._state.instruments
        times = {symbol: it.time for symbol, it in instruments.items() if it.summary.statistics is not None}
        for symbol in times:
            self._get(symbol).is_new_day = True
        self._state.apply(record)
        for symbol, time in times.items():
            instruments[symbol].time = max(time, record.time)

    def _get(self, symbol: str) -> InstrumentUpdate:
        if symbol not in self.by_symbol:
            self.by_symbol[symbol] = InstrumentUpdate(self._state.instruments[symbol])
        return self.by_symbol[symbol]

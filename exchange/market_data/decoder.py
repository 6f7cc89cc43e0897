"""The market data decoder: derives anonymous price levels, trades and phases from the durable trade tape.

The tape states what each order displays and where each event ends. The decoder adds the displayed quantities up by
price, and knows nothing of order types (decision 57).
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping

import msgspec

from exchange.decoding.decoder import Part
from exchange.market_data.marks import Marks
from exchange.market_data.standing_trades import StandingTrades
from exchange.market_data.state import (
    DisplayedLevel,
    InstrumentState,
    MarketState,
    restore_state,
    snapshot_state,
)
from exchange.matching.shared_values import LARGE_ORDERS, create_sharer
from exchange.matching.trading_day import TradingDay
from exchange.records.codec import DECODE_ERRORS, encode, try_decode
from exchange.records.platform import venue_time
from exchange.records.platform.epochs import RecordsLost
from exchange.records.positions import Destination, Outputs
from exchange.records.trading import clock, market_data, reference_data, trade_tape
from exchange.records.trading.clock import BASE_TICK_MS, TICK_INTERVALS_MS
from exchange.records.trading.entities import Calendar, Instrument
from exchange.records.trading.market_data import (
    BandChanged,
    BookChanged,
    HaltExplained,
    IndicationChanged,
    InputSkipped,
    InstrumentDefined,
    InstrumentRedefined,
    LevelUpdate,
    MarketDataRecord,
    MarketHeartbeat,
    OpenInterestChanged,
    PhaseChanged,
    PublicTrade,
    TermsChanged,
    TradingDayStarted,
)
from exchange.records.trading.operator_commands import (
    InstrumentHalted,
    decode_operator_command,
    is_command_stream,
)
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import UTC, TradingPhase
from exchange.records.trading.reference_data import (
    REMEMBERED_TRADES,
    TICK_INTERVAL_MS,
    CalendarSet,
    InstrumentSet,
    LimitSet,
    decode_reference_data,
)
from exchange.records.trading.rules import FIRST_RULES, RULES, find_rules
from exchange.records.trading.terms import NO_TERMS, read_terms
from exchange.records.trading.trade_tape import (
    AuctionIndicated,
    BandSet,
    Display,
    InstrumentStateChanged,
    ListingChanged,
    OpenInterestCounted,
    OrderAccepted,
    OrderChange,
    OrderDisplayed,
    TapePayload,
    TapeRecord,
    TermsSet,
    Trade,
    TradeAmended,
    decode_tape,
    pack_notional,
)
from exchange.runtime.times import UtcNs

VERSION = 9
"""Increment when the output or snapshot bytes of the decoder change (docs/internals/decoder-versions.md)."""

_INPUT_STREAMS = (trade_tape.STREAM, clock.HEARTBEAT_STREAM, reference_data.STREAM, venue_time.STREAM)
_HEARTBEAT_INTERVAL_MS = 1_000
_MIDNIGHT = "00:00"
"""The time of day at which market data starts a new trading day, if the venue's calendar has no `day_end`.

The trade date and the statistics thus change daily even in a venue that trades around the clock.
"""
_PRIVATE_PART = "orders"
_MAX_NEW_TRADES = 500
"""The most trades of one instrument that are buffered before they are added to its summary."""

HALT_REASON_CHARACTERS = 200
"""The length to which the reason for a halt is cut when it is published."""
_LOSS_REASON = "The venue has lost data, and has canceled all orders"

_RestingOrder = tuple[str, Side, int, int]
"""Symbol, BUY or SELL, price and displayed quantity."""

_BUY, _SELL = Side.BUY, Side.SELL  # looking up an enum member is slow


class _PrivateState[Order](msgspec.Struct, array_like=True):
    """The decoder's state that is not public. `resting` is keyed by order position."""

    day: TradingDay = msgspec.field(default_factory=TradingDay)
    resting: dict[int, Order] = {}
    last_day_end: UtcNs = 0
    """The time at which the previous trading day ended.

    It is 0 until the first day ends. Setting venue time back resets it to 0.
    """
    tick_interval_ms: int = BASE_TICK_MS
    rules_number: int = FIRST_RULES
    halt_reasons: dict[int, str] = {}
    """The reasons of halt commands, by the command's position. Each waits here until the tape reports the halt."""


# Decode the orders one at a time. Decoding a whole book at once would fragment memory with temporary objects.
_decode_saved_state = msgspec.msgpack.Decoder(_PrivateState[msgspec.Raw]).decode
_decode_resting_order = msgspec.msgpack.Decoder(_RestingOrder).decode


class MarketDataDecoder:
    """The decoder of kind `marketdata` for one symbol partition; see exchange.decoding.decoder.Decoder."""

    kind = market_data.DECODER
    version = str(VERSION)

    def __init__(self, partition: str) -> None:
        self._destination = (partition, market_data.STREAM)
        self._state = MarketState(partition)
        self._new_trades: dict[str, list[PublicTrade]] = defaultdict(list)
        """By symbol: the trades not yet added to the summaries in `_state`. Adding many at once is cheaper."""
        self._private: _PrivateState[_RestingOrder] = _PrivateState()
        self._rules = FIRST_RULES
        self._share: Callable[[_RestingOrder], _RestingOrder] = create_sharer()
        self._trades = StandingTrades()
        self._marks = Marks()
        self._outputs: list[tuple[Destination, bytes]] = []
        self._now: UtcNs = 0
        """The sequencing time of the current record."""
        self._changed_levels: dict[tuple[Side, int], LevelUpdate] = {}

    @property
    def state(self) -> MarketState:
        """The public state, as a reader has it after applying all output so far."""
        self._summarize_trades()
        return self._state

    def _summarize_trades(self) -> None:
        while self._new_trades:
            symbol, trades = self._new_trades.popitem()
            self._state.instruments[symbol].summary.add(trades)

    def reads(self, stream: str) -> bool:
        """Return True for the tape, the matcher's heartbeats, reference data, commands and changes of venue time."""
        return stream in _INPUT_STREAMS or is_command_stream(stream)

    def apply(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        """Return the output of one record; see exchange.decoding.decoder.Decoder."""
        self._outputs, self._now = [], sequencing_time
        if stream == trade_tape.STREAM:
            try:
                record = decode_tape(payload)
            except DECODE_ERRORS:
                self._emit(InputSkipped(position))
            else:
                # Test the most frequent records by their exact type first. `isinstance` with a base class is slower.
                if type(record) is Trade:
                    self._on_trade(record)
                elif type(record) is OrderAccepted or isinstance(record, OrderChange):
                    self._on_order_change(record)
                elif type(record) is TradeAmended and self._trades.has_other_units(
                    record.symbol, publish_amended_trade(record)
                ):
                    self._emit(InputSkipped(position))
                else:
                    self._on_other_tape_record(record)
        elif stream == clock.HEARTBEAT_STREAM:
            if tick := try_decode(clock.decode_heartbeat, payload):
                self._on_tick(tick)
        elif stream == reference_data.STREAM:
            self._on_reference_data(payload, position, sequencing_time)
        elif stream == venue_time.STREAM and venue_time.measure_step_back_ns(payload, sequencing_time):
            self._set_back(sequencing_time)
        elif is_command_stream(stream) and self._rules.publishes_halt_reasons:
            self._on_command(payload, position)
        return self._outputs

    def reject_quarantined(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        """Warn readers that a skipped record may have changed a book.

        A skipped command needs no warning, because its effects arrive on the tape.
        """
        if is_command_stream(stream):
            return ()
        return ((self._destination, encode(InputSkipped(position))),)

    def snapshot(self) -> Iterator[Part]:
        """Yield the parts: the public state (which readers restore too), resting orders, trades and marks."""
        yield from snapshot_state(self.state)
        yield Part(_PRIVATE_PART, immutable=False, encode=lambda: msgspec.msgpack.encode(self._private))
        yield from self._trades.snapshot()
        yield from self._marks.snapshot()

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from a snapshot. Raises ValueError if it is malformed."""
        self._state = restore_state(parts)
        saved = _decode_saved_state(parts[_PRIVATE_PART])
        resting = {position: self._share(_decode_resting_order(order)) for position, order in saved.resting.items()}
        self._private = _PrivateState(
            saved.day, resting, saved.last_day_end, saved.tick_interval_ms, saved.rules_number, saved.halt_reasons
        )
        self._rules = find_rules(saved.rules_number)
        self._trades.restore(parts)
        self._marks.restore(parts)

    def _set_back(self, now: UtcNs) -> None:
        self._private.day.set_back(now)
        self._private.last_day_end = 0
        summaries = {symbol: it.summary for symbol, it in self.state.instruments.items() if it.summary.trades}
        for set_back in self._trades.set_back(now, summaries):
            self._emit(set_back)

    def _on_reference_data(self, payload: bytes, position: int, now: UtcNs) -> None:
        record = decode_reference_data(payload)
        if isinstance(record, CalendarSet):
            calendar = Calendar(day_end=record.calendar.day_end or _MIDNIGHT)
            self._private.day.set(CalendarSet(calendar, record.zone, record.initial), now)
        elif isinstance(record, LimitSet) and record.name == REMEMBERED_TRADES:
            self._trades.set_limit(record.value, position)
        elif isinstance(record, LimitSet) and record.name == TICK_INTERVAL_MS and record.value in TICK_INTERVALS_MS:
            self._private.tick_interval_ms = record.value
        elif isinstance(record, LimitSet) and record.name == RULES:
            had_marks = self._rules.publishes_marks
            self._private.rules_number, self._rules = record.value, find_rules(record.value)
            if self._rules.publishes_marks and not had_marks:
                self._start_marks()
        # Do not define an instrument here if it starts halted. The matcher announces such an instrument on the tape,
        # and the decoder defines it from that record.
        elif isinstance(record, InstrumentSet) and not record.halted:
            listing = record.instrument
            if listing.symbol not in self._state.instruments:
                self._emit(_define(listing, listing.min_value))
                if self._rules.publishes_contract_terms:
                    self._publish_first_terms(listing, now)

    def _on_command(self, payload: bytes, position: int) -> None:
        command = decode_operator_command(payload)
        if isinstance(command, RecordsLost):
            self._private.halt_reasons[position] = _LOSS_REASON
        elif isinstance(command, InstrumentHalted) and (reason := _publish_reason(command.why)):
            self._private.halt_reasons[position] = reason

    def _explain_halt(self, record: TapeRecord) -> None:
        """If a record reports a halt, publish the operator's reason. Forget the reasons of earlier commands."""
        reasons = {position: it for position, it in self._private.halt_reasons.items() if position >= record.cause}
        self._private.halt_reasons = reasons
        if not isinstance(record, InstrumentStateChanged) or record.phase is not TradingPhase.HALTED:
            return
        if record.cause in reasons and record.symbol in self._state.instruments:
            self._emit(HaltExplained(record.symbol, reasons[record.cause]))

    def _publish_first_terms(self, listing: Instrument, now: UtcNs) -> None:
        """Publish a new instrument's terms with its definition, so that no reader sees a contract without terms."""
        if (terms := read_terms(listing)) != NO_TERMS:
            self._emit(TermsChanged(listing.symbol, now, terms))
        if terms.cash_settled:
            self._emit(OpenInterestChanged(listing.symbol, now, "0"))

    def _start_marks(self) -> None:
        for symbol, instrument in self.state.instruments.items():
            if instrument.summary.trades:
                self._marks.inherit(symbol, instrument.summary.trades)
        self._publish_marks()

    def _publish_marks(self) -> None:
        for mark in self._marks.take_changes():
            self._emit(mark)

    def _on_tick(self, tick: clock.MatcherHeartbeat) -> None:
        self._roll_over(tick.tick_time)
        # Publish a heartbeat once a second. Skip it in the middle of an event, because readers take a heartbeat as the
        # end of an event. A tick can arrive between two trades of one order, since the matcher's heartbeats and the
        # tape are separate streams.
        if not self._state.is_mid_event and tick.tick * self._private.tick_interval_ms % _HEARTBEAT_INTERVAL_MS == 0:
            if self._marks.new_trades:
                self._publish_marks()
            self._emit(MarketHeartbeat(tick.tick_time))

    def _roll_over(self, now: UtcNs) -> None:
        day = self._private.day
        if day.next_end is not None and now < day.next_end:
            return
        # `now` is the time of the matcher's input. If venue time has been set back since then, `now` lies in the future
        # and could end the day too early. So cap it at the current record's time.
        now = min(now, self._now)
        if day.next_end is None:
            day.set(CalendarSet(Calendar(day_end=_MIDNIGHT), UTC, initial=True), now)
        end = day.next_end or 0
        if day.roll_over(now):
            self._private.last_day_end = end
            self._start_day(now)

    def _start_day(self, now: UtcNs) -> None:
        self._trades.start_day(self._private.last_day_end)
        self._emit(TradingDayStarted(now))

    def _on_other_tape_record(self, record: TapePayload) -> None:
        if isinstance(record, OrderDisplayed) and (instrument := self._state.instruments.get(record.symbol)):
            self._display(instrument, record.order_position, record.side, (record.price, record.quantity))
            self._emit_book_change(instrument, record, None, ends_event=True)
            return
        if self._private.halt_reasons:
            self._explain_halt(record)
        if isinstance(record, InstrumentStateChanged) and record.symbol in self._state.instruments:
            # Emit the new phase before the event is ended below. Subscribers then get an uncross and the phase that
            # follows it in one update.
            self._emit(PhaseChanged(record.symbol, record.cause, record.transact_time, record.phase))
        # Every tape record that reaches this point ends the current event. For example, the response to a mass cancel
        # ends the event that consists of its cancels.
        self._end_event(record.transact_time)
        # Redefine an instrument when the tape reports the change, and not at its `refdata` record. The matcher cancels
        # the old orders between those two records, and the cancels are still in the old units.
        if isinstance(record, ListingChanged):
            if (known := self._state.instruments.get(record.symbol)) and known.phase is TradingPhase.DELISTED:
                self._marks.relist(record.symbol)
                self._publish_marks()
            definition = _define(record, record.min_notional)
            self._emit(InstrumentRedefined(definition, record.cause, record.transact_time, record.phase))
        elif isinstance(record, AuctionIndicated) and record.symbol in self._state.instruments:
            self._emit(
                IndicationChanged(
                    symbol=record.symbol,
                    cause=record.cause,
                    time=record.transact_time,
                    price=record.price,
                    volume=record.volume,
                    imbalance=record.surplus,
                    imbalance_side=record.surplus_side,
                )
            )
        elif isinstance(record, TermsSet) and record.symbol in self._state.instruments:
            self._emit(TermsChanged(record.symbol, record.transact_time, record.terms))
        elif isinstance(record, BandSet) and record.symbol in self._state.instruments:
            self._emit(BandChanged(record.symbol, record.cause, record.transact_time, record.band, record.auction_end))
        elif isinstance(record, OpenInterestCounted) and record.symbol in self._state.instruments:
            self._emit(OpenInterestChanged(record.symbol, record.transact_time, record.quantity))
        elif isinstance(record, TradeAmended) and record.symbol in self._state.instruments:
            trade, summary = publish_amended_trade(record), self.state.instruments[record.symbol].summary
            self._emit(self._trades.amend(record.symbol, record.cause, record.transact_time, trade, summary))
            self._marks.amend(record)
            self._publish_marks()

    def _end_event(self, now: UtcNs) -> None:
        if self._state.is_mid_event:
            self._emit(MarketHeartbeat(now))

    def _on_order_change(self, record: OrderChange) -> None:
        attributes = record.attributes
        instrument = self._state.instruments.get(attributes.symbol)
        if instrument is None:
            self._end_event(record.transact_time)
            return
        self._display(instrument, record.order_position, attributes.side, record.display)
        if self._changed_levels or record.ends_event:
            self._emit_book_change(instrument, record, None, record.ends_event)

    def _on_trade(self, trade: Trade) -> None:
        maker, taker, time = trade.maker, trade.taker, trade.transact_time
        instrument = self._state.instruments.get(maker.attributes.symbol)
        if instrument is None:
            self._end_event(time)
            return
        self._roll_over(time)
        self._display(instrument, maker.order_position, maker.attributes.side, trade.maker_display)
        self._display(instrument, taker.order_position, taker.attributes.side, trade.taker_display)
        public = publish_trade(trade)
        symbol = instrument.definition.symbol
        self._trades.add(symbol, public)
        new_trades = self._new_trades[symbol]
        new_trades.append(public)
        if len(new_trades) == _MAX_NEW_TRADES:
            self._summarize_trades()
            self._marks.summarize()
        self._emit_book_change(instrument, trade, public, trade.ends_event)
        if maker.participant != taker.participant and self._rules.publishes_marks:
            self._marks.new_trades[symbol].append(public)
            # Publish an instrument's first mark at once. Later marks wait for the next heartbeat.
            if instrument.mark is None or instrument.mark.price is None:
                self._publish_marks()
        # This trade belongs to a day that has already been ended. That happens when a matcher catches up, because the
        # heartbeat that ends a day can then overtake the day's last trades. Start the new day again, so that the trade
        # does not count in the new day's statistics.
        if time < self._private.last_day_end:
            self._start_day(self._private.last_day_end)

    def _display(self, instrument: InstrumentState, position: int, side: Side, display: Display | None) -> None:
        """Set the price and quantity that an order displays. `display` is None if the order displays nothing.

        If the price and the quantity are unchanged, no price level is published. A change to only the hidden quantity
        of an iceberg thus stays hidden.
        """
        resting = self._private.resting
        old = resting.get(position)
        if old is None and display is None:
            return
        symbol = instrument.definition.symbol
        new = None if display is None else (symbol, _BUY if side is _BUY else _SELL, display[0], display[1])
        if old is not None:
            if new == old or old[0] != symbol:  # the symbols differ only if the tape is malformed
                return
            _, side, price, quantity = resting.pop(position)
            self._change_level(instrument, side, price, -quantity, -1)
        if new is not None and new[3] > 0:
            _, side, price, quantity = resting[position] = new if len(resting) < LARGE_ORDERS else self._share(new)
            self._change_level(instrument, side, price, quantity, 1)

    def _change_level(self, instrument: InstrumentState, side: Side, price: int, quantity: int, orders: int) -> None:
        ladder = instrument.bids if side is _BUY else instrument.asks
        if (level := ladder.levels.get(price)) is not None:
            quantity, orders = quantity + level.quantity, orders + level.orders
        ladder.set(DisplayedLevel(price, quantity, orders))
        self._changed_levels[side, price] = (side, price, pack_notional(quantity), orders)

    def _emit_book_change(
        self, instrument: InstrumentState, cause: TapeRecord, trade: PublicTrade | None, ends_event: bool
    ) -> None:
        """Emit the changed levels and the trade. The caller has already applied them to the state."""
        if not self._changed_levels and trade is None:
            self._end_event(cause.transact_time)
            return
        levels, self._changed_levels = tuple(self._changed_levels.values()), {}
        record = BookChanged(instrument.definition.symbol, cause.cause, cause.transact_time, levels, trade, ends_event)
        instrument.sequence += 1
        instrument.time = record.time
        self._state.advance_to(record)
        self._outputs.append((self._destination, encode(record)))

    def _emit(self, record: MarketDataRecord) -> None:
        # The property `state` adds the buffered trades to the summaries before it returns. Heartbeats are frequent and
        # do not use the summaries, so they skip that work and use `_state`.
        (self._state if type(record) is MarketHeartbeat else self.state).apply(record)
        self._outputs.append((self._destination, encode(record)))


def _define(listing: Instrument | ListingChanged, min_notional: tuple[int, int] | None) -> InstrumentDefined:
    return InstrumentDefined(
        symbol=listing.symbol,
        units=listing.units,
        max_order_qty=listing.max_order_qty,
        price_band_bps=listing.price_band_bps,
        base_asset=listing.base_asset,
        quote_asset=listing.quote_asset,
        min_notional=min_notional,
        name=listing.name,
        identifiers=listing.identifiers,
    )


def _publish_reason(why: str) -> str:
    """Return an operator's reason as it is published: on one line, and cut to HALT_REASON_CHARACTERS."""
    line = re.sub(r"[\x00-\x20\x7f-\x9f]+", " ", why[: 10 * HALT_REASON_CHARACTERS]).strip(" ")
    return line[:HALT_REASON_CHARACTERS]


def _public_side(side: Side) -> Side:
    """Return BUY, or SELL for any kind of sell."""
    return _BUY if side is _BUY else _SELL


def publish_trade(trade: Trade) -> PublicTrade:
    """Return a trade without its parties."""
    aggressor = None
    if not trade.is_auction:
        aggressor = _BUY if trade.taker.attributes.side is _BUY else _SELL
    return PublicTrade(
        trade.cause, trade.number, trade.transact_time, trade.price, trade.quantity, aggressor, trade.units
    )


def publish_amended_trade(record: TradeAmended) -> PublicTrade:
    """Return a trade as it stands after a bust or correction, without its parties."""
    aggressor = None if record.is_auction else _public_side(record.taker.attributes.side)
    return PublicTrade(
        record.trade_cause,
        record.trade_number,
        record.trade_time,
        record.price,
        record.quantity,
        aggressor,
        record.units,
    )

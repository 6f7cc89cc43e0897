"""The market data decoder: derives anonymous price levels, trades and phases from the settled trade tape.

The tape reports that an order was accepted before it reports the order's trades, and has no record for "a plain order
now rests". The decoder therefore keeps an incoming order out of the book until it can neither trade nor be canceled, so
the continuous book is never published crossed (decision 57). Any other order enters the book with its OrderDisplayed
(decision 92).
"""

from collections.abc import Iterator, Mapping

import msgspec

from ordinal.exchange.decoding.snapshot import Part
from ordinal.exchange.market_data.standing_trades import StandingTrades
from ordinal.exchange.market_data.state import (
    STATE_PART,
    InstrumentState,
    Level,
    MarketState,
    decode_state,
    encode_state,
)
from ordinal.exchange.matching.trading_day import TradingDay
from ordinal.exchange.records.codec import DECODE_ERRORS, encode, try_decode
from ordinal.exchange.records.platform import venue_time
from ordinal.exchange.records.record import Destination, Outputs
from ordinal.exchange.records.trading import heartbeat, market_data, reference_data, trade_tape
from ordinal.exchange.records.trading.cancel_reasons import CancelReason
from ordinal.exchange.records.trading.clock import BASE_TICK_MS, TICK_INTERVALS_MS
from ordinal.exchange.records.trading.market_data import (
    BookChanged,
    IndicationChanged,
    InputSkipped,
    InstrumentDefined,
    InstrumentRedefined,
    LevelUpdate,
    MarketDataRecord,
    MarketHeartbeat,
    PhaseChanged,
    PublicTrade,
    TradingDayStarted,
)
from ordinal.exchange.records.trading.order_entry import OrderAttributes, OrderOptions, OrderType, Side, TimeInForce
from ordinal.exchange.records.trading.reference_data import (
    REMEMBERED_TRADES,
    TICK_INTERVAL_MS,
    CalendarRecord,
    DayEndSet,
    InstrumentAdded,
    LimitSet,
    decode_reference_data,
)
from ordinal.exchange.records.trading.trade_tape import (
    AuctionIndicated,
    AuctionTrade,
    InstrumentStateChanged,
    ListingChanged,
    OrderAccepted,
    OrderCanceled,
    OrderDisplayed,
    OrderExpired,
    OrderReduced,
    OrderReplaced,
    OrderTriggered,
    TapePayload,
    Trade,
    TradeAmended,
    TradeHalf,
    TradingPhase,
    decode_tape,
    pack_notional,
)

VERSION = 5
"""Increment when the output or snapshot bytes of the decoder change (docs/internals/decoder-versions.md)."""

_INPUT_STREAMS = (trade_tape.STREAM, heartbeat.STREAM, reference_data.STREAM, venue_time.STREAM)
_HEARTBEAT_INTERVAL_MS = 1_000
_MIDNIGHT = 0
"""The day end of a venue that has none. Its orders do not expire, but its trade date and statistics change."""
_RESTING_TIMES_IN_FORCE = (TimeInForce.DAY, TimeInForce.GOOD_TILL_CANCEL)
_PLAIN_TIMES_IN_FORCE = (*_RESTING_TIMES_IN_FORCE, TimeInForce.IMMEDIATE_OR_CANCEL, TimeInForce.FILL_OR_KILL)
_PLAIN_TYPES = (OrderType.LIMIT, OrderType.MARKET)
_STOP_TYPES = (OrderType.STOP, OrderType.STOP_LIMIT)
_BULK_CANCELS = (
    CancelReason.MASS_CANCEL,
    CancelReason.CANCEL_ON_DISCONNECT,
    CancelReason.INSTRUMENT_CHANGED,
    CancelReason.DELISTED,
    CancelReason.INSTRUMENT_MOVED,
    CancelReason.KILL_SWITCH,
)
_PRIVATE_PART = "orders"
_AWAITED_PART = "awaited"

_RestingOrder = tuple[str, Side, int, int]
"""Symbol, BUY or SELL, price and displayed quantity."""
_OrderChange = OrderAccepted | OrderReplaced | OrderCanceled | OrderExpired | OrderTriggered | OrderReduced
_BookRecord = _OrderChange | Trade | OrderDisplayed


class _PrivateState(msgspec.Struct, array_like=True):
    """The decoder's state that is not public. `resting` is keyed by order position."""

    day: TradingDay = msgspec.field(default_factory=lambda: TradingDay(None, None))
    resting: dict[int, _RestingOrder] = {}
    expects_more: bool = False
    """Whether the current event must have another tape record, such as a trade of the incoming order."""
    last_day_end: int = 0
    """The end of the last trading day that has ended, or 0 if venue time was set back since."""
    tick_interval_ms: int = BASE_TICK_MS


class _Awaited(msgspec.Struct, array_like=True):
    """What the tape must still report of input `cause` before the current event can end.

    `orders` has the positions of the orders that will be displayed, filled or canceled. `phase` is set if the phase
    will change.
    """

    cause: int = 0
    orders: set[int] = set()
    phase: bool = False

    def __bool__(self) -> bool:
        return self.phase or bool(self.orders)


_decode_private_state = msgspec.msgpack.Decoder(_PrivateState).decode


class MarketDataDecoder:
    """The decoder of kind `marketdata` for one symbol partition; see ordinal.exchange.decoding.decoder.Decoder."""

    kind = market_data.DECODER
    version = str(VERSION)

    def __init__(self, partition: str) -> None:
        self._destination = (partition, market_data.STREAM)
        self.state = MarketState(partition)
        self._private = _PrivateState()
        self._awaited = _Awaited()
        self._trades = StandingTrades()
        self._outputs: list[tuple[Destination, bytes]] = []
        self._now = 0
        """The sequencing time of the current record."""
        self._changed_levels: dict[tuple[Side, int], LevelUpdate] = {}

    def reads(self, stream: str) -> bool:
        """Return True for the tape, the matcher's heartbeats, reference data and changes of venue time."""
        return stream in _INPUT_STREAMS

    def apply(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """Return the output of one record; see ordinal.exchange.decoding.decoder.Decoder."""
        self._outputs, self._now = [], sequencing_time
        if stream == trade_tape.STREAM:
            try:
                record = decode_tape(payload)
            except DECODE_ERRORS:
                self._emit(InputSkipped(position))
            else:
                self._on_tape(record)
        elif stream == heartbeat.STREAM:
            if tick := try_decode(heartbeat.decode_heartbeat, payload):
                self._on_tick(tick)
        elif stream == reference_data.STREAM:
            self._on_reference_data(payload, position, sequencing_time)
        elif stream == venue_time.STREAM and venue_time.measure_step_back(payload, sequencing_time):
            self._private.day.set_back(sequencing_time)
            self._private.last_day_end = 0
            summaries = {symbol: it.summary for symbol, it in self.state.instruments.items() if it.summary.trades}
            for set_back in self._trades.set_back(sequencing_time, summaries):
                self._emit(set_back)
        return self._outputs

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """Warn readers that the skipped record may have changed a book."""
        return ((self._destination, encode(InputSkipped(position))),)

    def snapshot(self) -> Iterator[Part]:
        """Yield the public state, which readers also restore, the resting orders and the window of trades."""
        yield Part(STATE_PART, False, lambda: encode_state(self.state))
        yield Part(_PRIVATE_PART, False, lambda: msgspec.msgpack.encode(self._private))
        yield from self._trades.snapshot()
        if self._awaited:
            yield Part(_AWAITED_PART, False, lambda: msgspec.msgpack.encode(self._awaited, order="deterministic"))

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from a snapshot. Raises ValueError if it is malformed."""
        self.state = decode_state(parts[STATE_PART])
        self._private = _decode_private_state(parts[_PRIVATE_PART])
        self._trades.restore(parts)
        if _AWAITED_PART in parts:
            self._awaited = msgspec.msgpack.decode(parts[_AWAITED_PART], type=_Awaited)

    def _on_reference_data(self, payload: bytes, position: int, now: int) -> None:
        record = decode_reference_data(payload)
        if isinstance(record, CalendarRecord):
            self._private.day.set(msgspec.structs.replace(record, time_of_day=record.time_of_day or _MIDNIGHT), now)
        elif isinstance(record, LimitSet) and record.name == REMEMBERED_TRADES:
            self._trades.set_limit(record.value, position)
        elif isinstance(record, LimitSet) and record.name == TICK_INTERVAL_MS and record.value in TICK_INTERVALS_MS:
            self._private.tick_interval_ms = record.value
        elif isinstance(record, InstrumentAdded) and record.symbol not in self.state.instruments:
            self._emit(
                InstrumentDefined(
                    record.symbol, record.units, record.max_order_qty, record.options.price_band_bps,
                    record.base_asset, record.quote_asset, record.options.min_notional,
                )
            )  # fmt: skip

    def _on_tick(self, tick: heartbeat.MatcherHeartbeat) -> None:
        self._roll_over(tick.tick_time)
        # The tape and the heartbeats are separate streams, so a heartbeat can arrive between the trades of one order.
        if self._private.expects_more or self._awaited:
            return
        if self.state.is_mid_event or tick.tick * self._private.tick_interval_ms % _HEARTBEAT_INTERVAL_MS == 0:
            self._emit(MarketHeartbeat(tick.tick_time))

    def _roll_over(self, now: int) -> None:
        now = min(now, self._now)  # venue time may have been set back since the matcher's input
        day = self._private.day
        if day.next_end is None:
            day.set(DayEndSet(_MIDNIGHT), now)
        end = day.next_end or 0
        if day.roll_over(now):
            self._private.last_day_end = end
            self._start_day(now)

    def _start_day(self, now: int) -> None:
        self._trades.start_day(self._private.last_day_end)
        self._emit(TradingDayStarted(now))

    def _on_tape(self, record: TapePayload) -> None:
        self._private.expects_more = False
        if record.cause != self._awaited.cause:  # nothing is still awaited, unless a tape record was skipped
            self._awaited = _Awaited(record.cause)
        if isinstance(record, _BookRecord):
            symbol = record.symbol if isinstance(record, Trade | OrderDisplayed) else record.attributes.symbol
            if (instrument := self.state.instruments.get(symbol)) is not None:
                self._on_book_record(instrument, record)
                return
        if isinstance(record, InstrumentStateChanged) and record.symbol in self.state.instruments:
            self._awaited.orders.clear()  # the order that starts a volatility auction may join it undisplayed
            if not self._awaited.phase:
                self._end_event(record.transact_time)
            self._emit(PhaseChanged(record.symbol, record.cause, record.transact_time, record.phase))
            self._awaited.phase = False
        self._end_event(record.transact_time)  # such as at the response that follows the cancels of a mass cancel
        if isinstance(record, ListingChanged):  # its `refdata` record precedes the cancels in the old units
            definition = InstrumentDefined(
                record.symbol, record.units, record.max_order_qty, record.price_band_bps, record.base_asset,
                record.quote_asset, record.min_notional,
            )  # fmt: skip
            self._emit(InstrumentRedefined(definition, record.cause, record.transact_time, record.phase))
        elif isinstance(record, AuctionIndicated) and record.symbol in self.state.instruments:
            outcome = record.price, record.volume, record.surplus, record.surplus_side
            self._emit(IndicationChanged(record.symbol, record.cause, record.transact_time, *outcome))
        elif isinstance(record, TradeAmended) and record.symbol in self.state.instruments:
            trade, summary = _publish_amended_trade(record), self.state.instruments[record.symbol].summary
            self._emit(self._trades.amend(record.symbol, record.cause, record.transact_time, trade, summary))

    def _end_event(self, now: int) -> None:
        if self.state.is_mid_event and not (self._private.expects_more or self._awaited):
            self._emit(MarketHeartbeat(now))

    def _on_book_record(self, instrument: InstrumentState, record: _BookRecord) -> None:
        trade = None
        if isinstance(record, Trade):
            trade = self._on_trade(instrument, record)
        elif isinstance(record, OrderDisplayed):
            self._awaited.orders.discard(record.order_position)
            self._display(instrument, record.order_position, record.side, record.price, record.quantity)
            if instrument.phase is TradingPhase.CONTINUOUS and instrument.is_crossed:
                self._awaited.phase = True
        else:
            self._on_order_change(instrument, record)
        # The tape does not mark the last expiry of a tick, so the next record or heartbeat ends that event.
        is_expiry = isinstance(record, OrderExpired)
        if self._changed_levels or trade is not None:
            levels, self._changed_levels = tuple(self._changed_levels.values()), {}
            ends_event = not (self._private.expects_more or self._awaited or is_expiry)
            symbol = instrument.definition.symbol
            self._emit(BookChanged(symbol, record.cause, record.transact_time, levels, trade, ends_event))
            # When a matcher catches up, the heartbeat that ends a day can overtake that day's last trades.
            if trade is not None and trade.time < self._private.last_day_end:
                self._start_day(self._private.last_day_end)
        elif not is_expiry:
            self._end_event(record.transact_time)

    def _on_order_change(self, instrument: InstrumentState, record: _OrderChange) -> None:
        position, attributes, leaves = record.order_position, record.attributes, record.leaves_qty
        keeps_priority = isinstance(record, OrderReplaced) and record.keeps_priority
        if not leaves:
            self._remove(instrument, position)
            self._awaited.orders.discard(position)
            if isinstance(record, OrderCanceled):
                # A response follows the last of a bulk cancel, and the incoming order's outcome follows THROUGH_BAND.
                self._private.expects_more = record.reason in (*_BULK_CANCELS, CancelReason.THROUGH_BAND)
                self._awaited.phase |= record.reason is CancelReason.AUCTION_REMAINDER
        elif _is_plain(attributes, instrument.phase) and not isinstance(record, OrderReduced):
            self._remove(instrument, position)
            if keeps_priority:
                self._add(instrument, position, attributes.side, attributes.price, leaves)
            elif attributes.options is not None and attributes.options.min_qty:
                self._private.expects_more = True  # it either trades or is canceled
            else:
                self._rest_remainder(instrument, position, attributes, leaves)
        elif keeps_priority or isinstance(record, OrderReduced):
            if (order := self._private.resting.get(position)) is not None:
                _, side, price, displayed = order
                self._display(instrument, position, side, price, min(displayed, leaves, _peak(attributes) or leaves))
        elif _waits_outside_book(attributes, instrument.phase):
            self._remove(instrument, position)
        else:
            # An order that keeps its price stays meanwhile, so that a change of hidden quantity publishes nothing.
            if (order := self._private.resting.get(position)) is not None and order[2] != attributes.price:
                self._remove(instrument, position)
            self._awaited.orders.add(position)

    def _on_trade(self, instrument: InstrumentState, trade: Trade) -> PublicTrade:
        self._roll_over(trade.transact_time)
        maker, taker, aggressor = trade.maker, trade.taker, None
        self._fill_resting(instrument, maker, trade.quantity)
        if isinstance(trade, AuctionTrade):
            self._fill_resting(instrument, taker, trade.quantity)
            self._awaited.phase = True
        else:
            aggressor = _public_side(taker.attributes.side)
            self._awaited.orders.discard(taker.order_position)
            # If both have leaves, the maker is an iceberg, and the taker is still marketable whatever the book shows.
            if taker.leaves_qty and (maker.leaves_qty or not _is_plain(taker.attributes, instrument.phase)):
                self._awaited.orders.add(taker.order_position)
            else:
                self._rest_remainder(instrument, taker.order_position, taker.attributes, taker.leaves_qty)
        public = PublicTrade(
            trade.cause, trade.number, trade.transact_time, trade.price, trade.quantity, aggressor, trade.units
        )
        self._trades.add(instrument.definition.symbol, public)
        return public

    def _fill_resting(self, instrument: InstrumentState, half: TradeHalf, quantity: int) -> None:
        """Lower a resting order's displayed quantity by a trade. An exhausted iceberg awaits its refill."""
        position = half.order_position
        if not half.leaves_qty:
            self._awaited.orders.discard(position)
        if (order := self._private.resting.get(position)) is not None and self._remove(instrument, position):
            _, side, price, displayed = order
            displayed = displayed - quantity if _peak(half.attributes) else half.leaves_qty
            self._add(instrument, position, side, price, displayed)
            if half.leaves_qty and displayed <= 0:
                self._awaited.orders.add(position)

    def _rest_remainder(
        self, instrument: InstrumentState, position: int, attributes: OrderAttributes, leaves: int
    ) -> None:
        """Add the remainder of an incoming order to the book, unless the matcher has yet to trade or cancel it."""
        if not leaves:
            return
        opposite = instrument.asks if attributes.side is Side.BUY else instrument.bids
        if (
            attributes.order_type != OrderType.LIMIT
            or attributes.time_in_force not in _RESTING_TIMES_IN_FORCE
            or opposite.is_crossed_by(attributes.price or 0)
        ):
            self._private.expects_more = True
        else:
            self._add(instrument, position, attributes.side, attributes.price, leaves)

    def _display(self, instrument: InstrumentState, position: int, side: Side, price: int, quantity: int) -> None:
        """Set an order's price and displayed quantity. If neither changes, nothing is published."""
        if self._private.resting.get(position) != (instrument.definition.symbol, _public_side(side), price, quantity):
            self._remove(instrument, position)
            self._add(instrument, position, side, price, quantity)

    def _add(self, instrument: InstrumentState, position: int, side: Side, price: int | None, quantity: int) -> None:
        if quantity > 0 and price is not None and position not in self._private.resting:
            side = _public_side(side)
            self._private.resting[position] = (instrument.definition.symbol, side, price, quantity)
            self._change_level(instrument, side, price, quantity, 1)

    def _remove(self, instrument: InstrumentState, position: int) -> bool:
        """Remove an order from the instrument's book. Return False if it does not rest there."""
        order = self._private.resting.get(position)
        if order is None or order[0] != instrument.definition.symbol:
            return False
        _, side, price, displayed = self._private.resting.pop(position)
        self._change_level(instrument, side, price, -displayed, -1)
        return True

    def _change_level(self, instrument: InstrumentState, side: Side, price: int, quantity: int, orders: int) -> None:
        ladder = instrument.ladder(side)
        if (level := ladder.levels.get(price)) is not None:
            quantity, orders = quantity + level.quantity, orders + level.orders
        ladder.set(Level(price, quantity, orders))  # now, because `_rest_remainder` reads the book before `_emit`
        self._changed_levels[side, price] = (side, price, pack_notional(quantity), orders)

    def _emit(self, record: MarketDataRecord) -> None:
        self.state.apply(record)
        self._outputs.append((self._destination, encode(record)))


def _is_plain(attributes: OrderAttributes, phase: TradingPhase) -> bool:
    """Return whether the reports alone determine if an order rests, so that the matcher writes no OrderDisplayed."""
    options = attributes.options
    return (
        not phase.is_auction
        and attributes.order_type in _PLAIN_TYPES
        and attributes.time_in_force in _PLAIN_TIMES_IN_FORCE
        and (options is None or options == OrderOptions(options.min_qty))
    )


def _waits_outside_book(attributes: OrderAttributes, phase: TradingPhase) -> bool:
    """Return whether a new or replaced order stays live without trading or being displayed."""
    return (
        attributes.order_type in _STOP_TYPES
        or (attributes.time_in_force == TimeInForce.AT_THE_CLOSE and phase is not TradingPhase.CLOSING_AUCTION)
        or (attributes.price is None and phase.is_auction)
    )


def _peak(attributes: OrderAttributes) -> int:
    """Return an iceberg's MaxFloor, or 0 for any other order."""
    return 0 if attributes.options is None else attributes.options.max_floor


def _public_side(side: Side) -> Side:
    """Return BUY, or SELL for any kind of sell."""
    return Side.BUY if side is Side.BUY else Side.SELL


def _publish_amended_trade(record: TradeAmended) -> PublicTrade:
    aggressor = None if record.is_auction else _public_side(record.taker.attributes.side)
    terms = record.price, record.quantity, aggressor, record.units
    return PublicTrade(record.trade_cause, record.trade_number, record.trade_time, *terms)

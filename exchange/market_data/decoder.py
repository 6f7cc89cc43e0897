"""The market data decoder: derives anonymous price levels, trades and phases from the settled trade tape.

The tape reports that an order was accepted before it reports the order's trades, and has no record for "the order now
rests". The decoder therefore keeps an incoming order out of the book until it can neither trade nor be canceled, so
the published book is never crossed (decision 57).
"""

from collections.abc import Iterator, Mapping

import msgspec

from exchange.decoding.snapshot import Part
from exchange.market_data.state import STATE_PART, InstrumentState, Level, MarketState, decode_state, encode_state
from exchange.records.codec import DECODE_ERRORS, encode, try_decode
from exchange.records.record import Destination, Outputs
from exchange.records.trading import heartbeat, market_data, reference_data, trade_tape
from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.clock import BASE_TICK_MS, TICK_INTERVALS_MS
from exchange.records.trading.market_data import (
    BookChanged,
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
from exchange.records.trading.order_entry import OrderAttributes, OrderType, Side, TimeInForce
from exchange.records.trading.reference_data import (
    TICK_INTERVAL_MS,
    CalendarRecord,
    InstrumentAdded,
    LimitSet,
    decode_reference_data,
)
from exchange.records.trading.trade_tape import (
    InstrumentStateChanged,
    ListingChanged,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderReplaced,
    TapePayload,
    Trade,
    decode_tape,
    pack_notional,
)
from exchange.symbol_partition.matching.trading_day import TradingDay

VERSION = 3
"""Increment when the output or snapshot bytes of the decoder change (docs/internals/decoder-versions.md)."""

_INPUT_STREAMS = (trade_tape.STREAM, heartbeat.STREAM, reference_data.STREAM)
_HEARTBEAT_INTERVAL_MS = 1_000
_RESTING_TIMES_IN_FORCE = (TimeInForce.DAY, TimeInForce.GOOD_TILL_CANCEL)
_BULK_CANCELS = (
    CancelReason.MASS_CANCEL,
    CancelReason.CANCEL_ON_DISCONNECT,
    CancelReason.INSTRUMENT_CHANGED,
    CancelReason.DELISTED,
    CancelReason.INSTRUMENT_MOVED,
    CancelReason.KILL_SWITCH,
)
_PRIVATE_PART = "orders"
_CLOCK_PART = "clock"

_RestingOrder = tuple[str, Side, int, int]
"""Symbol, BUY or SELL, price and leaves quantity."""


class _PrivateState(msgspec.Struct, array_like=True):
    """The decoder's state that is not public. `resting` is keyed by order position."""

    day: TradingDay = msgspec.field(default_factory=lambda: TradingDay(None, None))
    resting: dict[int, _RestingOrder] = {}
    expects_more: bool = False
    """Whether the current event must have another tape record, such as a trade of the incoming order."""


_decode_private_state = msgspec.msgpack.Decoder(_PrivateState).decode


class MarketDataDecoder:
    """The decoder of kind `marketdata` for one symbol partition; see exchange.decoding.decoder.Decoder."""

    kind = market_data.DECODER
    version = str(VERSION)

    def __init__(self, partition: str) -> None:
        self._destination = (partition, market_data.STREAM)
        self.state = MarketState(partition)
        self._private = _PrivateState()
        self._tick_interval_ms = BASE_TICK_MS
        self._outputs: list[tuple[Destination, bytes]] = []
        self._changed_levels: dict[tuple[Side, int], LevelUpdate] = {}

    def reads(self, stream: str) -> bool:
        """Return True for the tape, the matcher's heartbeats and reference data."""
        return stream in _INPUT_STREAMS

    def apply(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """Return the output of one record; see exchange.decoding.decoder.Decoder."""
        self._outputs = []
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
            self._on_reference_data(payload, sequencing_time)
        return self._outputs

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """Warn readers that the skipped record may have changed a book."""
        return ((self._destination, encode(InputSkipped(position))),)

    def snapshot(self) -> Iterator[Part]:
        """Yield the public state, which readers also restore, and the resting orders."""
        yield Part(STATE_PART, False, lambda: encode_state(self.state))
        yield Part(_PRIVATE_PART, False, lambda: msgspec.msgpack.encode(self._private))
        if self._tick_interval_ms != BASE_TICK_MS:  # the snapshots of older logs keep their bytes
            yield Part(_CLOCK_PART, False, lambda: msgspec.msgpack.encode(self._tick_interval_ms))

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from a snapshot. Raises ValueError if it is malformed."""
        self.state = decode_state(parts[STATE_PART])
        self._private = _decode_private_state(parts[_PRIVATE_PART])
        if _CLOCK_PART in parts:
            self._tick_interval_ms = msgspec.msgpack.decode(parts[_CLOCK_PART], type=int)

    def _on_reference_data(self, payload: bytes, now: int) -> None:
        record = decode_reference_data(payload)
        if isinstance(record, CalendarRecord):
            self._private.day.set(record, now)
        elif isinstance(record, LimitSet) and record.name == TICK_INTERVAL_MS and record.value in TICK_INTERVALS_MS:
            self._tick_interval_ms = record.value
        elif isinstance(record, InstrumentAdded) and record.symbol not in self.state.instruments:
            self._emit(
                InstrumentDefined(
                    record.symbol, record.units, record.max_order_qty, record.options.price_band_bps,
                    record.base_asset, record.quote_asset,
                )
            )  # fmt: skip

    def _on_tick(self, tick: heartbeat.MatcherHeartbeat) -> None:
        self._roll_over(tick.tick_time)
        # The tape and the heartbeats are separate streams, so a heartbeat can arrive between the trades of one order.
        if self._private.expects_more:
            return
        if self.state.is_mid_event or tick.tick * self._tick_interval_ms % _HEARTBEAT_INTERVAL_MS == 0:
            self._emit(MarketHeartbeat(tick.tick_time))

    def _roll_over(self, now: int) -> None:
        if self._private.day.roll_over(now):
            self._emit(TradingDayStarted(now))

    def _on_tape(self, record: TapePayload) -> None:
        self._private.expects_more = False
        if isinstance(record, OrderAccepted | OrderReplaced | OrderCanceled | OrderExpired | Trade):
            symbol = record.symbol if isinstance(record, Trade) else record.attributes.symbol
            if (instrument := self.state.instruments.get(symbol)) is not None:
                self._on_order_record(instrument, record)
                return
        if self.state.is_mid_event:  # such as the response that follows the cancels of a mass cancel
            self._emit(MarketHeartbeat(record.transact_time))
        if isinstance(record, InstrumentStateChanged) and record.symbol in self.state.instruments:
            self._emit(PhaseChanged(record.symbol, record.cause, record.transact_time, record.phase))
        elif isinstance(record, ListingChanged):  # its `refdata` record precedes the cancels in the old units
            definition = InstrumentDefined(
                record.symbol, record.units, record.max_order_qty, record.price_band_bps, record.base_asset,
                record.quote_asset,
            )  # fmt: skip
            self._emit(InstrumentRedefined(definition, record.cause, record.transact_time, record.phase))

    def _on_order_record(
        self, instrument: InstrumentState, record: OrderAccepted | OrderReplaced | OrderCanceled | OrderExpired | Trade
    ) -> None:
        trade = None
        if isinstance(record, Trade):
            trade = self._on_trade(instrument, record)
        else:
            self._remove(instrument, record.order_position)
            attributes = record.attributes
            if isinstance(record, OrderCanceled):
                self._private.expects_more = record.reason in _BULK_CANCELS  # a response follows the last one
            elif isinstance(record, OrderReplaced) and record.keeps_priority:
                self._add(instrument, record.order_position, attributes, record.leaves_qty)
            elif record.leaves_qty and attributes.options is not None and attributes.options.min_qty:
                self._private.expects_more = True  # it either trades or is canceled
            else:
                self._rest_remainder(instrument, record.order_position, attributes, record.leaves_qty)
        # The tape does not mark the last expiry of a day, so the next record or heartbeat ends that event.
        ends_event = not (self._private.expects_more or isinstance(record, OrderExpired))
        if self._changed_levels or trade is not None:
            levels, self._changed_levels = tuple(self._changed_levels.values()), {}
            symbol = instrument.definition.symbol
            self._emit(BookChanged(symbol, record.cause, record.transact_time, levels, trade, ends_event))
        elif ends_event and self.state.is_mid_event:
            self._emit(MarketHeartbeat(record.transact_time))

    def _on_trade(self, instrument: InstrumentState, trade: Trade) -> PublicTrade:
        self._roll_over(trade.transact_time)
        maker, taker = trade.maker, trade.taker
        if self._remove(instrument, maker.order_position):
            self._add(instrument, maker.order_position, maker.attributes, maker.leaves_qty)
        self._rest_remainder(instrument, taker.order_position, taker.attributes, taker.leaves_qty)
        aggressor = instrument.ladder(taker.attributes.side).side  # a short sale is published as SELL
        return PublicTrade(trade.cause, trade.number, trade.transact_time, trade.price, trade.quantity, aggressor)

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
            self._add(instrument, position, attributes, leaves)

    def _add(self, instrument: InstrumentState, position: int, attributes: OrderAttributes, leaves: int) -> None:
        if leaves > 0 and attributes.price is not None and position not in self._private.resting:
            side = instrument.ladder(attributes.side).side
            self._private.resting[position] = (instrument.definition.symbol, side, attributes.price, leaves)
            self._change_level(instrument, side, attributes.price, leaves, 1)

    def _remove(self, instrument: InstrumentState, position: int) -> bool:
        """Remove an order from the instrument's book. Return False if it does not rest there."""
        order = self._private.resting.get(position)
        if order is None or order[0] != instrument.definition.symbol:
            return False
        _, side, price, leaves = self._private.resting.pop(position)
        self._change_level(instrument, side, price, -leaves, -1)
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

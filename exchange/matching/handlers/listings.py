"""Handles the records that change, delist or move an instrument (docs/decisions/0078, 0079)."""

from ordinal.exchange.matching.cl_ord_ids import MOVED_ORDER
from ordinal.exchange.matching.executor import Executor
from ordinal.exchange.matching.instrument import TradedInstrument
from ordinal.exchange.matching.market import Market
from ordinal.exchange.matching.tape_writer import TapeWriter
from ordinal.exchange.records.codec import try_decode
from ordinal.exchange.records.trading import moved_orders
from ordinal.exchange.records.trading.order_entry import NO_ORDER
from ordinal.exchange.records.trading.phases import TradingPhase
from ordinal.exchange.records.trading.reference_data import (
    InstrumentAdded,
    InstrumentChanged,
    InstrumentDelisted,
    Listing,
)
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.exchange.records.trading.trade_tape import CancelReason


class ListingHandler:
    """Applies listings by the rules of ordinal.exchange.records.trading.reference_data.

    Every record except an InstrumentAdded has a response on the tape, after the cancels that it causes. Decoders that
    read the tape therefore see each order and trade before the change of its units.
    """

    def __init__(self, market: Market, tape: TapeWriter, executor: Executor) -> None:
        self._market = market
        self._tape = tape
        self._executor = executor

    def on_record(self, record: Listing | InstrumentDelisted) -> None:
        """Apply a record, or reject one that does not fit the instrument's state."""
        instrument = self._market.instruments.get(record.symbol)
        if instrument is None or instrument.phase is TradingPhase.DELISTED:
            if isinstance(record, InstrumentChanged | InstrumentDelisted):
                reason = RejectReason.UNKNOWN_SYMBOL if instrument is None else RejectReason.INSTRUMENT_DELISTED
                self._tape.write_command_rejected(reason, record.symbol)
            else:
                self._list(instrument, record)
        elif isinstance(record, InstrumentDelisted):
            self._cancel_orders(instrument, CancelReason.INSTRUMENT_MOVED if record.moved_to else CancelReason.DELISTED)
            instrument.enter_phase(TradingPhase.DELISTED)
            self._tape.write_phase(instrument)
        elif isinstance(record, InstrumentChanged):
            self._change(instrument, record)
        elif not isinstance(record, InstrumentAdded):
            self._tape.write_command_rejected(RejectReason.NOTHING_TO_DO, f"{record.symbol} is listed already")

    def on_moved_orders(self, payload: bytes) -> None:
        """Remember the ClOrdIDs of a ClOrdIdsMoved, or reject a malformed one."""
        record = try_decode(moved_orders.decode_moved_orders, payload)
        ids = None if record is None else self._market.participants.get(record.participant)
        if record is None or ids is None:
            self._tape.write_input_rejected(moved_orders.STREAM)
        else:
            ids.adopt(record.orders, MOVED_ORDER)
            ids.adopt(record.others, NO_ORDER)

    def _list(self, delisted: TradedInstrument | None, record: Listing) -> None:
        instrument = delisted or TradedInstrument(record.symbol, record.units, record.max_order_qty, None)
        self._market.instruments[record.symbol] = instrument
        instrument.clear_prices(self._tape.cause)
        instrument.apply_listing(record, self._tape.cause)
        if delisted is not None or not isinstance(record, InstrumentAdded):
            instrument.enter_phase(TradingPhase.HALTED)
            self._tape.write_listing(instrument)
        elif self._market.scheduled_phase is not TradingPhase.CONTINUOUS:
            instrument.enter_phase(self._market.scheduled_phase)
            self._tape.write_phase(instrument)

    def _change(self, instrument: TradedInstrument, record: InstrumentChanged) -> None:
        terms = instrument.units, instrument.base_asset, instrument.quote_asset
        if terms != (record.units, record.base_asset, record.quote_asset):
            if instrument.phase is not TradingPhase.HALTED:
                instrument.enter_phase(TradingPhase.HALTED)
                self._tape.write_phase(instrument)
            self._cancel_orders(instrument, CancelReason.INSTRUMENT_CHANGED)
            instrument.clear_prices(self._tape.cause)
        instrument.apply_listing(record, self._tape.cause)
        self._tape.write_listing(instrument)

    def _cancel_orders(self, instrument: TradedInstrument, reason: CancelReason) -> None:
        for order in list(instrument.orders()):
            self._executor.cancel(order, reason)

"""Handles the records that change, delist or move an instrument (docs/decisions/0078, 0079)."""

from ordinal.exchange.matching.cl_ord_ids import MOVED_ORDER
from ordinal.exchange.matching.handlers.credit import CreditHandler
from ordinal.exchange.matching.instrument import TradedInstrument
from ordinal.exchange.matching.live_orders import LiveOrders
from ordinal.exchange.matching.market import Market
from ordinal.exchange.matching.tape_writer import TapeWriter
from ordinal.exchange.records.codec import try_decode
from ordinal.exchange.records.trading import moved_orders
from ordinal.exchange.records.trading.entities import Instrument, parse_decimal
from ordinal.exchange.records.trading.moved_orders import ClOrdIdsMoved, PositionsMoved
from ordinal.exchange.records.trading.order_entry import NO_ORDER
from ordinal.exchange.records.trading.phases import TradingPhase
from ordinal.exchange.records.trading.reference_data import InstrumentDelisted, InstrumentSet
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.exchange.records.trading.trade_tape import CancelReason


class ListingHandler:
    """Applies listings by the rules of ordinal.exchange.records.trading.reference_data.

    Every record has a response on the tape, after the cancels that it causes. Decoders that read the tape therefore see
    each order and trade before the change of its units. The exception is a first listing that does not start halted.
    """

    def __init__(self, market: Market, tape: TapeWriter, live: LiveOrders, credit: CreditHandler) -> None:
        self._market = market
        self._tape = tape
        self._live = live
        self._credit = credit

    def on_set(self, record: InstrumentSet) -> None:
        """List an instrument, or change a listed one."""
        instrument = self._market.instruments.get(record.instrument.symbol)
        if instrument is None or instrument.phase is TradingPhase.DELISTED:
            self._list(instrument, record.instrument, record.halted)
        else:
            self._change(instrument, record.instrument)
        instrument = self._market.instruments[record.instrument.symbol]
        instrument.quote_scale = record.quote_scale
        self._market.count_open_lots(instrument)

    def on_delisted(self, record: InstrumentDelisted) -> None:
        """Delist an instrument, or repeat its settlement. Reject any other record if it is not listed."""
        instrument = self._market.instruments.get(record.symbol)
        if instrument is None or (instrument.phase is TradingPhase.DELISTED and not record.repeats):
            reason = RejectReason.UNKNOWN_SYMBOL if instrument is None else RejectReason.INSTRUMENT_DELISTED
            self._tape.write_command_rejected(reason, record.symbol)
            return
        if instrument.phase is not TradingPhase.DELISTED:
            self._cancel_orders(instrument, CancelReason.INSTRUMENT_MOVED if record.moved_to else CancelReason.DELISTED)
            instrument.enter_phase(TradingPhase.DELISTED)
            self._tape.write_phase(instrument)
        if record.settlement_price is not None:
            self._market.positions.close(record.symbol)
            self._tape.write_settled(record.symbol, parse_decimal(record.settlement_price))

    def on_moved_orders(self, payload: bytes) -> None:
        """Take the ClOrdIDs or the positions that an instrument brings, or reject a malformed record."""
        market, record = self._market, try_decode(moved_orders.decode_moved_orders, payload)
        if isinstance(record, PositionsMoved) and market.positions.since is not None:
            for participant, quantity in record.quantities.items():
                is_known = participant in market.participants
                if is_known and market.positions.carry(record.symbol, record.source, participant, int(quantity)):
                    self._credit.report_position(participant, record.symbol)
                    self._credit.follow_position(participant, record.symbol)
        elif isinstance(record, ClOrdIdsMoved) and (ids := market.participants.get(record.participant)) is not None:
            ids.adopt(record.orders, MOVED_ORDER)
            ids.adopt(record.others, NO_ORDER)
        else:
            self._tape.write_input_rejected(moved_orders.STREAM)

    def _list(self, delisted: TradedInstrument | None, listing: Instrument, halted: bool) -> None:
        instrument = delisted or TradedInstrument(listing.symbol, listing.units, listing.max_order_qty, None)
        self._market.instruments[listing.symbol] = instrument
        instrument.clear_prices(self._tape.cause)
        instrument.apply_listing(listing, self._tape.cause)
        if delisted is not None or halted:
            instrument.enter_phase(TradingPhase.HALTED)
            self._tape.write_listing(instrument, listing)
        elif self._market.scheduled_phase is not TradingPhase.CONTINUOUS:
            instrument.enter_phase(self._market.scheduled_phase)
            self._tape.write_phase(instrument)

    def _change(self, instrument: TradedInstrument, listing: Instrument) -> None:
        terms = instrument.units, instrument.base_asset, instrument.quote_asset, instrument.max_price
        if terms != (listing.units, listing.base_asset, listing.quote_asset, listing.max_price_ticks):
            if instrument.phase is not TradingPhase.HALTED:
                instrument.enter_phase(TradingPhase.HALTED)
                self._tape.write_phase(instrument)
            self._cancel_orders(instrument, CancelReason.INSTRUMENT_CHANGED)
            instrument.clear_prices(self._tape.cause)
        is_affected = self._market.credit and instrument.fee_rates != listing.fee_rates
        instrument.apply_listing(listing, self._tape.cause)
        if is_affected:
            self._credit.reprice(instrument.orders())
        self._tape.write_listing(instrument, listing)

    def _cancel_orders(self, instrument: TradedInstrument, reason: CancelReason) -> None:
        for order in list(instrument.orders()):
            self._live.cancel(order, reason)

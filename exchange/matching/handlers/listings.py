"""Handles records that list, change, delist or move an instrument, or announce its result (decisions 78 and 184)."""

from msgspec import structs

from exchange.matching.cl_ord_ids import MOVED_ORDER
from exchange.matching.handlers.credit import CreditHandler
from exchange.matching.handlers.phases import PhaseHandler
from exchange.matching.instrument import TradedInstrument
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import Market
from exchange.matching.tape_writer import TapeWriter
from exchange.records.codec import try_decode
from exchange.records.trading import moved_orders
from exchange.records.trading.entities import Instrument, parse_decimal
from exchange.records.trading.moved_orders import ClOrdIdsMoved, LastPriceMoved, PositionsMoved
from exchange.records.trading.order_entry import NO_ORDER
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import (
    InstrumentDelisted,
    InstrumentSet,
    PaymentHeld,
    ResultAnnounced,
    ResultWithdrawn,
)
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.terms import Terms, read_terms
from exchange.records.trading.trade_tape import CancelReason


class ListingHandler:
    """Applies listings by the rules of exchange.records.trading.reference_data.

    Each change of a listing is written to the tape, after the cancels that it causes. A reader of the tape therefore
    sees all orders and trades in the old tick and lot size before it sees the new sizes. An instrument's first listing
    is not written, unless the instrument starts halted. Readers take that listing from the reference data.
    """

    def __init__(
        self, market: Market, tape: TapeWriter, live: LiveOrders, credit: CreditHandler, phases: PhaseHandler
    ) -> None:
        self._market = market
        self._tape = tape
        self._live = live
        self._credit = credit
        self._phases = phases

    def on_set(self, record: InstrumentSet) -> None:
        """List an instrument, or change a listed one."""
        instrument = self._market.instruments.get(record.instrument.symbol)
        is_silent = instrument is None and not record.halted
        if instrument is None or instrument.phase is TradingPhase.DELISTED:
            self._list(instrument, record.instrument, record.halted)
        else:
            # If the old closing time has passed and no clock tick has acted on it yet, close the contract first.
            self._phases.follow_terms(instrument)
            self._change(instrument, record.instrument)
        instrument = self._market.instruments[record.instrument.symbol]
        instrument.quote_scale = record.quote_scale
        self._market.count_open_lots(instrument)
        if self._market.rules.publishes_contract_terms:
            terms = read_terms(record.instrument)
            # Market data reads a new instrument's terms from its listing. Store them as if they were already published,
            # so that the two calls below write no tape record for them.
            if is_silent:
                instrument.terms, instrument.open_interest = terms, "0" if terms.cash_settled else None
            self._set_terms(instrument, terms)
            self._publish_open_interest(instrument)

    def on_announced(self, record: ResultAnnounced) -> None:
        """End trading in a contract and publish its result.

        If the contract is not listed in this partition yet, keep the result, and apply it when the contract is listed.
        """
        self._market.announced[record.symbol] = record
        instrument = self._market.instruments.get(record.symbol)
        if instrument is not None and instrument.phase is not TradingPhase.DELISTED:
            self._set_terms(instrument, instrument.terms)

    def on_withdrawn(self, record: ResultWithdrawn) -> None:
        """Remove a contract's result, and halt the contract unless its closing time has come."""
        self._market.announced.pop(record.symbol, None)
        instrument = self._market.instruments.get(record.symbol)
        if instrument is not None and instrument.phase is not TradingPhase.DELISTED:
            self._set_terms(instrument, structs.replace(instrument.terms, announced_price=None, settles_at=None))
            # If the announcement never reached this partition, the contract is still trading and must be halted here.
            if not instrument.has_ended and instrument.phase is not TradingPhase.HALTED:
                self._phases.halt(instrument, was_pending=False)

    def on_tick(self) -> None:
        """Publish the open interest of the contracts for which it has changed."""
        changed, instruments = self._market.positions.changed, self._market.instruments
        for symbol in sorted(changed):
            if symbol in instruments and instruments[symbol].phase is not TradingPhase.DELISTED:
                self._publish_open_interest(instruments[symbol])
        changed.clear()

    def on_delisted(self, record: InstrumentDelisted) -> None:
        """Delist an instrument, and settle it if the record has a settlement price.

        Reject the record if the symbol is unknown. If the instrument is delisted already, accept only a record that
        repeats its settlement.
        """
        instrument = self._market.instruments.get(record.symbol)
        if instrument is None or (instrument.phase is TradingPhase.DELISTED and not record.repeats):
            reason = RejectReason.UNKNOWN_SYMBOL if instrument is None else RejectReason.INSTRUMENT_DELISTED
            self._tape.write_command_rejected(reason, record.symbol)
            return
        if instrument.phase is not TradingPhase.DELISTED:
            self._cancel_orders(instrument, CancelReason.INSTRUMENT_MOVED if record.moved_to else CancelReason.DELISTED)
            instrument.enter_phase(TradingPhase.DELISTED)
            if self._market.rules.keeps_last_price:
                instrument.reference.departures += 1
            self._tape.write_phase(instrument)
            self._market.announced.pop(record.symbol, None)
            self._phases.follow_terms(instrument)
        if record.settlement_price is not None:
            self._market.positions.close(record.symbol)
            self._tape.write_settled(record.symbol, parse_decimal(record.settlement_price))
            if self._market.rules.publishes_contract_terms:
                price = record.settlement_price
                terms = structs.replace(instrument.terms, announced_price=None, settles_at=None, settlement_price=price)
                self._set_terms(instrument, structs.replace(terms, cash_settled=True))
                self._publish_open_interest(instrument)

    def on_moved_orders(self, payload: bytes) -> None:
        """Take over the ClOrdIDs, the net positions or the last price of an instrument that moves to this partition.

        Reject the record if it is malformed, if it has the ClOrdIDs of an unknown participant, or if it has net
        positions while this matcher tracks none.
        """
        market, record = self._market, try_decode(moved_orders.decode_moved_orders, payload)
        if isinstance(record, PositionsMoved) and market.positions.since is not None:
            market.positions.changed[record.symbol] = None
            if not record.is_complete:
                market.positions.incomplete[record.symbol] = None
            for participant, quantity in record.quantities.items():
                is_known = participant in market.participants
                if is_known and market.positions.carry(record.symbol, record.source, participant, int(quantity)):
                    self._credit.report_position(participant, record.symbol)
                    self._credit.follow_position(participant, record.symbol)
        elif isinstance(record, ClOrdIdsMoved) and (ids := market.participants.get(record.participant)) is not None:
            ids.adopt(record.orders, MOVED_ORDER)
            ids.adopt(record.others, NO_ORDER)
            market.id_aging.pause(record.participant)
        elif isinstance(record, LastPriceMoved):
            self._on_moved_price(record)
        else:
            self._tape.write_input_rejected(moved_orders.STREAM)

    def _on_moved_price(self, record: LastPriceMoved) -> None:
        held = self._market.moved_prices.get(record.symbol)
        if held is not None and held.departures > record.departures:
            return
        self._market.moved_prices[record.symbol] = record
        # The record is sent again after a bust or a correction in the old partition.
        instrument = self._market.instruments.get(record.symbol)
        if instrument is not None and record != held:
            self._market.restate_last_trade(instrument)

    def _set_terms(self, instrument: TradedInstrument, terms: Terms) -> None:
        """Set an instrument's terms, including any announced result, and publish them if they have changed.

        The new terms may end trading in the instrument, or halt it; see `PhaseHandler.follow_terms`.
        """
        if (result := self._market.announced.get(instrument.symbol)) is not None:
            settles_at = None if isinstance(result, PaymentHeld) else result.settles_at
            terms = structs.replace(terms, announced_price=result.price, settles_at=settles_at)
        was_changed, instrument.terms = terms != instrument.terms, terms
        self._phases.follow_terms(instrument)
        if was_changed:
            self._tape.write_terms(instrument)

    def _publish_open_interest(self, instrument: TradedInstrument) -> None:
        if not instrument.terms.cash_settled:
            return
        is_settled = instrument.terms.settlement_price is not None
        quantity = "0" if is_settled else self._market.positions.count_open_interest(instrument.symbol)
        if quantity != instrument.open_interest:
            instrument.open_interest = quantity
            self._tape.write_open_interest(instrument)

    def _list(self, delisted: TradedInstrument | None, listing: Instrument, halted: bool) -> None:
        rules = self._market.rules
        instrument = delisted or TradedInstrument(listing.symbol, listing.units, listing.max_order_qty, None, rules)
        self._market.add_instrument(instrument)
        self._apply_anew(instrument, listing, is_first=delisted is None)
        if delisted is not None or halted:
            instrument.enter_phase(TradingPhase.HALTED)
            self._tape.write_listing(instrument, listing)
        elif self._market.scheduled_phase is not TradingPhase.CONTINUOUS:
            instrument.enter_phase(self._market.scheduled_phase)
            self._tape.write_phase(instrument)

    def _change(self, instrument: TradedInstrument, listing: Instrument) -> None:
        terms = instrument.units, instrument.base_asset, instrument.quote_asset, instrument.max_price
        starts_anew = terms != (listing.units, listing.base_asset, listing.quote_asset, listing.max_price_ticks)
        if starts_anew:
            if instrument.phase is not TradingPhase.HALTED:
                instrument.enter_phase(TradingPhase.HALTED)
                self._tape.write_phase(instrument)
            self._cancel_orders(instrument, CancelReason.INSTRUMENT_CHANGED)
        is_reworded = listing.cash_settled and listing.description != instrument.terms.description
        if is_reworded and self._market.rules.rewording_cancels_orders:
            self._cancel_orders(instrument, CancelReason.DESCRIPTION_CHANGED)
        is_affected = self._market.credit and instrument.fee_rates != listing.fee_rates
        if starts_anew:
            self._apply_anew(instrument, listing, is_first=False)
        else:
            instrument.apply_listing(listing, self._tape.cause)
        if is_affected:
            self._credit.reprice(instrument.orders())
        self._tape.write_listing(instrument, listing)

    def _apply_anew(self, instrument: TradedInstrument, listing: Instrument, is_first: bool) -> None:
        """Apply a listing to an empty book. The prices stay, unless the listing has other assets."""
        market, position = self._market, self._tape.cause
        moved, assets = market.moved_prices.get(listing.symbol), (listing.base_asset, listing.quote_asset)
        has_moved = moved is not None and moved.departures > instrument.reference.departures
        if moved is not None and has_moved:
            adopted = moved if moved.assets == assets else structs.replace(moved, reference_price=None)
            instrument.adopt_prices(adopted, listing.units, position)
        elif is_first or instrument.assets != assets or not market.rules.keeps_last_price:
            instrument.clear_prices(position)
        else:
            instrument.keep_prices(listing.units, position)
        instrument.apply_listing(listing, position)
        if market.rules.keeps_last_price and (has_moved or not is_first):
            market.restate_last_trade(instrument)

    def _cancel_orders(self, instrument: TradedInstrument, reason: CancelReason) -> None:
        for order in list(instrument.orders()):
            self._live.cancel(order, reason)

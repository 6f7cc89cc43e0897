"""The clearing partitioner: forwards a partition's listings, trades, settlements and budget reports to the ledger.

It converts ticks and lots to exact decimals. Rounding is left to the transactor, which knows the scale of each asset.
"""

from collections.abc import Iterator, Mapping

import msgspec

from exchange.decoding.decoder import Part
from exchange.records.amounts import pack_amount
from exchange.records.codec import DECODE_ERRORS, encode, encode_prefix, try_decode
from exchange.records.ledger.names import trades_stream
from exchange.records.ledger.trades import (
    InstrumentListed,
    MarketRecord,
    SettleContract,
    TradeBusted,
    TradeCorrected,
    TradeExecuted,
    TradeNotCleared,
    decode_market_record,
)
from exchange.records.partitions import CLEARING
from exchange.records.positions import Outputs
from exchange.records.trading import reference_data, trade_tape
from exchange.records.trading.entities import Instrument
from exchange.records.trading.order_entry import Side
from exchange.records.trading.reference_data import InstrumentSet, decode_reference_data
from exchange.records.trading.trade_tape import (
    BudgetReported,
    ContractSettled,
    ListingChanged,
    OrderAccepted,
    OrderCanceled,
    OrderReplaced,
    Trade,
    TradeAmended,
    decode_tape,
)
from exchange.runtime.times import UtcNs

VERSION = 7
"""Increment when the output or snapshot bytes of the partitioner change (docs/internals/decoder-versions.md)."""

_INPUT_STREAMS = (trade_tape.STREAM, reference_data.STREAM)
_NOT_TRADES = encode_prefix(OrderAccepted), encode_prefix(OrderCanceled), encode_prefix(OrderReplaced)
"""The encoded prefixes of three frequent kinds of tape record.

The ledger does not need these records, so they are skipped without being decoded.
"""
_BUY = Side.BUY  # looking up an enum member is slow
_STATE = "state"
_decode_state = msgspec.msgpack.Decoder(list[tuple[str, str, str, int]]).decode


class ClearingPartitioner:
    """The decoder of kind `clearer` for one symbol partition; see exchange.decoding.decoder.Decoder."""

    kind = "clearer"
    version = str(VERSION)

    def __init__(self, partition: str) -> None:
        self._destination = (CLEARING, trades_stream(partition))
        self._instruments: dict[str, InstrumentListed] = {}

    def reads(self, stream: str) -> bool:
        """Return whether the stream holds records that concern the ledger."""
        return stream in _INPUT_STREAMS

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
        output = None
        if stream == trade_tape.STREAM:
            if payload.startswith(_NOT_TRADES):
                return ()
            output = self._convert_tape_record(position, payload)
        elif stream == reference_data.STREAM:
            output = self._on_reference_data(payload)
        if output is None:
            return ()
        encoded = encode(output)
        # Check that the ledger can decode the output, because the ledger's schemas are stricter than the tape's. If the
        # check fails, report the record as not cleared.
        if try_decode(decode_market_record, encoded) is None:
            encoded = encode(TradeNotCleared(position))
        return ((self._destination, encoded),)

    def reject_quarantined(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        """Make the ledger raise an alert, because the skipped record may be a trade."""
        return ((self._destination, encode(TradeNotCleared(position))),)

    def _convert_tape_record(self, position: int, payload: bytes) -> MarketRecord | None:
        try:
            trade = decode_tape(payload)
        except DECODE_ERRORS:
            return TradeNotCleared(position)
        schema: type[TradeExecuted]
        if type(trade) is Trade:
            schema = TradeExecuted
            cause, number, time, lots = trade.cause, trade.number, trade.transact_time, trade.quantity
        elif type(trade) is TradeAmended:
            schema = TradeCorrected if trade.quantity else TradeBusted
            cause, number, time = trade.trade_cause, trade.trade_number, trade.trade_time
            lots = trade.quantity or trade.old_quantity
        elif isinstance(trade, ListingChanged):
            # Take a change of a listing from the tape, and not from `refdata`. Only the tape has it in order with the
            # trades: in `refdata`, it can appear before the last trades that were made under the old listing.
            return self._list(trade)
        elif isinstance(trade, BudgetReported):
            return trade.report
        elif isinstance(trade, ContractSettled):
            return SettleContract(trade.symbol, *trade.price)
        else:
            return None
        instrument = self._instruments.get(trade.symbol)
        # The instrument is unknown if its listing was quarantined. Report the trade as not cleared, because a guess at
        # the instrument's assets could be wrong.
        if instrument is None:
            return TradeNotCleared(position)
        tick, price_decimals, lot, quantity_decimals = trade.units
        buyer_is_maker = trade.maker.attributes.side is _BUY
        buyer, seller = (trade.maker, trade.taker) if buyer_is_maker else (trade.taker, trade.maker)
        any_fee = buyer.fee or seller.fee
        price = pack_amount(trade.price * tick)
        quantity = pack_amount(lots * lot)
        buyer_fee = 0 if buyer.fee is None else buyer.fee.amount
        seller_fee = 0 if seller.fee is None else seller.fee.amount
        fee_decimals = 0 if any_fee is None else any_fee.decimals
        # Pass the arguments by position, which is faster: for over 15 keyword arguments, CPython builds a dict.
        return schema(
            cause,
            number,
            time,
            instrument.symbol,
            instrument.base,
            instrument.quote,
            price,
            price_decimals,
            quantity,
            quantity_decimals,
            buyer.participant,
            seller.participant,
            buyer_is_maker,
            trade.is_auction,
            buyer_fee,
            seller_fee,
            fee_decimals,
        )

    def _on_reference_data(self, payload: bytes) -> MarketRecord | None:
        record = decode_reference_data(payload)
        if not isinstance(record, InstrumentSet) or record.instrument.symbol in self._instruments:
            return None
        return self._list(record.instrument)

    def _list(self, listing: Instrument | ListingChanged) -> InstrumentListed | None:
        *_, quantity_decimals = listing.units
        listed = InstrumentListed(listing.symbol, listing.base_asset, listing.quote_asset, quantity_decimals)
        if self._instruments.get(listing.symbol) == listed:
            return None
        self._instruments[listing.symbol] = listed
        return listed

    def snapshot(self) -> Iterator[Part]:
        """Yield the instruments and their assets, in creation order."""
        yield Part(_STATE, immutable=False, encode=self._encode_state)

    def _encode_state(self) -> bytes:
        return encode([msgspec.structs.astuple(listed) for listed in self._instruments.values()])

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from a snapshot. Raises ValueError if it is malformed."""
        self._instruments = {row[0]: InstrumentListed(*row) for row in _decode_state(parts[_STATE])}

"""The public state of a symbol partition, built from its `market-data` stream. Sans-I/O and deterministic.

The decoder and every reader keep this same state, so a reader can start from the decoder's checkpoint. Prices are in
ticks, and quantities in lots.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice

import msgspec
from msgspec import structs

from exchange.decoding.decoder import Part
from exchange.market_data.summary import Candle, TradeSummary
from exchange.matching.order_book import MAX_RUN_LENGTH, PriceLadder
from exchange.records.trading.bands import AuctionEnd, Band
from exchange.records.trading.ids import format_trade_id
from exchange.records.trading.market_data import (
    BandChanged,
    BookChanged,
    HaltExplained,
    IndicationChanged,
    InstrumentDefined,
    InstrumentRedefined,
    MarkChanged,
    MarketDataRecord,
    MarketHeartbeat,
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
from exchange.records.trading.terms import NO_TERMS, Terms
from exchange.runtime.times import UtcNs

FULL_DEPTH = 0
"""The depth that selects every price level, as in MarketDepth(264)."""
MARKET_PART, _TIME_PART = STATE_PARTS = "market", "time"
"""The names of the snapshot parts of a MarketState.

The time is stored separately, because each heartbeat changes it. The large part thus stays the same while the market is
idle, and a checkpoint need not write it again.
"""

_BUY = Side.BUY  # looking up an enum member is slow


class DisplayedLevel(msgspec.Struct, array_like=True, frozen=True, order=True, gc=False):
    """The resting orders at one price: the total quantity that they display, and their number."""

    price: int
    quantity: int
    orders: int


class DisplayedSide(msgspec.Struct, array_like=True):
    """One side of a book, aggregated by price. `prices` is in ascending order."""

    side: Side
    prices: PriceLadder = msgspec.field(default_factory=PriceLadder)
    levels: dict[int, DisplayedLevel] = {}

    def set(self, level: DisplayedLevel) -> None:
        """Add or replace a level, or delete it if it has no orders."""
        price, runs = level.price, self.prices.runs
        # The ladder stores its prices in sorted lists, called runs, and most books need only one. In that case, change
        # the list directly. That saves a method call for each level that is added or deleted.
        if level.orders:
            if price not in self.levels:
                if len(runs) == 1 and len(runs[0]) < MAX_RUN_LENGTH:
                    insort(runs[0], price)
                else:
                    self.prices.insert(price)
            self.levels[price] = level
        elif self.levels.pop(price, None) is not None:
            if len(runs) == 1:
                del runs[0][bisect_left(runs[0], price)]
            else:
                self.prices.delete(price)

    def top(self, depth: int = FULL_DEPTH) -> list[DisplayedLevel]:
        """Return the best `depth` levels, best first."""
        prices = self.prices.descending() if self.side is Side.BUY else self.prices
        return [self.levels[price] for price in islice(prices, depth or None)]


PreviousLevels = dict[tuple[Side, int], DisplayedLevel | None]
"""Levels before a change, by side and price. None stands for a level that did not exist."""


class InstrumentState(msgspec.Struct):
    """Everything that is public about one instrument.

    - `sequence`: the book sequence number, which counts the instrument's records. It is the same in every reader and
      never resets, but each partition has its own.
    - `time`: the time of the latest record that `sequence` counts, or 0.
    - `summary`: the statistics, closing prices, candles and latest trades.
    - `mark`: the price at which valuations count a position. No feed publishes it, so it does not count in `sequence`.
    - `indication`: the indicative price and volume of an auction, or None if no uncross would trade now.
    - `open_interest`: the sum of a contract's long positions as decimal text, or None if it is not known.
    - `halt_reason`: the reason that was given with the current halt, if any.
    - `band_record`: the latest record that stated the price band and the auction's end. Until there is one, the field
      is left out of a snapshot, so that the snapshot equals that of release 1.5.
    """

    partition: str
    definition: InstrumentDefined
    phase: TradingPhase = TradingPhase.CONTINUOUS
    sequence: int = 0
    time: UtcNs = 0
    bids: DisplayedSide = msgspec.field(default_factory=lambda: DisplayedSide(Side.BUY))
    asks: DisplayedSide = msgspec.field(default_factory=lambda: DisplayedSide(Side.SELL))
    summary: TradeSummary = msgspec.field(default_factory=TradeSummary)
    mark: MarkChanged | None = None
    indication: IndicationChanged | None = None
    terms: Terms = NO_TERMS
    open_interest: str | None = None
    halt_reason: str | None = None
    band_record: BandChanged | msgspec.UnsetType = msgspec.UNSET

    @property
    def band(self) -> Band | None:
        """The price band that applies to the next order, if any."""
        record, trades = self.band_record, self.summary.trades
        if record is msgspec.UNSET or record.band is None:
            return None
        return record.band.follow(trades[-1].price) if trades and trades[-1].cause > record.cause else record.band

    @property
    def auction_end(self) -> AuctionEnd | None:
        """When the current auction is due to end, if it has a time limit."""
        # Return None outside an auction, even if `band_record` still has an end. The record that clears the end can
        # arrive one update after the change of phase.
        return None if self.band_record is msgspec.UNSET or not self.phase.is_auction else self.band_record.auction_end

    @property
    def status_reason(self) -> str | None:
        """Why trading has stopped, as text for people.

        Only a halt, a volatility auction and the end of a contract have a reason. In any other case, this is None.
        """
        if self.phase is TradingPhase.HALTED:
            return self.halt_reason or "Halted by the operator"
        if self.phase is TradingPhase.VOLATILITY_AUCTION:
            return "An order would have traded outside the price band"
        if self.phase is TradingPhase.CLOSED and self.terms.forbids_trading(self.time):
            return "The contract has closed" if self.terms.announced_price is None else "The result has been announced"
        return None

    def change_book(self, records: Sequence[BookChanged]) -> tuple[PreviousLevels, list[PublicTrade]]:
        """Apply consecutive records of this instrument. Return the levels that they replace, and their trades."""
        previous: PreviousLevels = {}
        latest = {level[:2]: level for record in records for level in record.levels}
        for side, price, quantity, orders in latest.values():
            ladder = self.ladder(side)
            previous[side, price] = ladder.levels.get(price)
            ladder.set(DisplayedLevel(price, int(quantity), orders))
        trades = [record.trade for record in records if record.trade is not None]
        if trades:
            self.summary.add(trades)
        self.sequence += len(records)
        self.time = records[-1].time
        return previous, trades

    def redefine(self, definition: InstrumentDefined) -> None:
        """Replace the definition."""
        if definition.units != self.definition.units:
            self.indication = None
        self.definition = definition

    def enter_phase(self, phase: TradingPhase) -> None:
        """Change the trading phase. A halt or a delisting neither sets nor withdraws the closing price."""
        self.phase, self.indication = phase, None
        if phase is not TradingPhase.HALTED:
            self.halt_reason = None
        if phase not in (TradingPhase.HALTED, TradingPhase.DELISTED):
            self.summary.is_closed = phase is TradingPhase.CLOSED

    def set_back(self, record: TimeSetBack) -> None:
        """Rewind the statistics and candles to the time to which venue time was set back."""
        self.sequence += 1
        self.time = record.time
        summary = self.summary
        summary.set_back(record.time)
        summary.statistics = None if record.statistics is None else Candle.unpack(record.statistics)
        summary.previous_close = record.previous_close
        summary.is_closed |= self.phase is TradingPhase.CLOSED

    def ladder(self, side: int) -> DisplayedSide:
        """Return the bids for BUY, and the asks for any kind of sell."""
        return self.bids if side == _BUY else self.asks

    def format_trade_id(self, trade: PublicTrade) -> str:
        """Return the id that the trade has in execution reports, drop copies and the ledger."""
        return format_trade_id(self.partition, trade.cause, trade.number)


class MarketState(msgspec.Struct):
    """The instruments of one partition, in creation order, including the delisted ones.

    Between events, each book equals the matcher's book after the matcher has processed all input below `position`. The
    exception is that the last of those inputs may cause further events, such as the stops that it has triggered. Those
    events may not have been applied yet.

    `time` is the sequencing time up to which the state is known to be complete.
    """

    partition: str
    instruments: dict[str, InstrumentState] = {}
    position: int = 0
    time: UtcNs = 0
    is_mid_event: bool = False

    def apply(self, record: MarketDataRecord) -> None:
        """Apply the next record of the stream."""
        if isinstance(record, BookChanged):
            self.instruments[record.symbol].change_book([record])
            self.advance_to(record)
        elif isinstance(record, MarketHeartbeat):
            self.time = record.time  # even if it is earlier, because venue time can be set back
            self.is_mid_event = False
        elif isinstance(record, PhaseChanged):
            self._advance(record).enter_phase(record.phase)
        elif isinstance(record, IndicationChanged):
            self._advance(record).indication = None if record.price is None else record
        elif isinstance(record, TermsChanged):
            self._note_change(record).terms = record.terms
        elif isinstance(record, BandChanged):
            self._note_change(record).band_record = record
        elif isinstance(record, OpenInterestChanged):
            self._note_change(record).open_interest = record.quantity
        elif isinstance(record, PublicTradeAmended):
            self._advance(record).summary.amend(record)
        elif isinstance(record, InstrumentDefined):
            self.instruments[record.symbol] = InstrumentState(self.partition, record)
        elif isinstance(record, InstrumentRedefined):
            self.instruments.setdefault(record.symbol, InstrumentState(self.partition, record.definition))
            instrument = self._advance(record)
            instrument.redefine(record.definition)
            instrument.phase = record.phase
        elif isinstance(record, TradingDayStarted):
            self._start_day(record.time)
        elif isinstance(record, HaltExplained):
            self.instruments[record.symbol].halt_reason = record.reason
        elif isinstance(record, MarkChanged):
            self.instruments[record.symbol].mark = record
        elif isinstance(record, TimeSetBack):
            self.instruments[record.symbol].set_back(record)

    def advance_to(self, record: BookChanged) -> None:
        """Advance the partition's position and time, after a record has been applied to its instrument."""
        self.position = record.cause + 1
        if record.time > self.time:
            self.time = record.time
        self.is_mid_event = not record.ends_event

    def _start_day(self, time: UtcNs) -> None:
        for instrument in self.instruments.values():
            if instrument.summary.statistics is not None:
                instrument.sequence += 1
                instrument.time = time
            instrument.summary.start_day()

    def _note_change(self, record: TermsChanged | BandChanged | OpenInterestChanged) -> InstrumentState:
        """Count a change of an instrument without advancing the partition's position or time. Return the instrument."""
        instrument = self.instruments[record.symbol]
        instrument.sequence += 1
        instrument.time = record.time
        return instrument

    def _advance(
        self, record: PhaseChanged | InstrumentRedefined | IndicationChanged | PublicTradeAmended
    ) -> InstrumentState:
        instrument = self.instruments[record.symbol]
        instrument.sequence += 1
        instrument.time = record.time
        self.position = record.cause + 1
        self.time = max(self.time, record.time)
        return instrument


def _restore_prices(_: type, prices: object) -> PriceLadder:
    return PriceLadder(msgspec.convert(prices, list[int]))


_encode_market = msgspec.json.Encoder(enc_hook=list).encode  # a PriceLadder is stored as a list


def snapshot_state(state: MarketState) -> Iterator[Part]:
    """Yield the snapshot parts. They are JSON, because a total quantity can exceed the 64 bits of MessagePack."""
    yield Part(MARKET_PART, immutable=False, encode=lambda: _encode_market(structs.replace(state, time=0)))
    yield Part(_TIME_PART, immutable=False, encode=lambda: msgspec.json.encode(state.time))


def restore_state(parts: Mapping[str, bytes]) -> MarketState:
    """Decode the STATE_PARTS of a snapshot. Raises ValueError if they are malformed."""
    state = msgspec.json.decode(parts[MARKET_PART], type=MarketState, dec_hook=_restore_prices)
    if _TIME_PART in parts:  # release 1.0 wrote the time in MARKET_PART
        state.time = msgspec.json.decode(parts[_TIME_PART], type=int)
    return state


class _UndecodedMarket(msgspec.Struct):
    instruments: dict[str, msgspec.Raw]
    position: int


def restore_summary(part: bytes, symbol: str) -> tuple[TradeSummary, int]:
    """Decode only one instrument's summary and the market's `position` from MARKET_PART.

    An unknown symbol has an empty summary. Raises ValueError if the part is malformed.
    """
    market = msgspec.json.decode(part, type=_UndecodedMarket)
    if symbol not in market.instruments:
        return TradeSummary(), market.position
    instrument = msgspec.json.decode(market.instruments[symbol], type=InstrumentState, dec_hook=_restore_prices)
    return instrument.summary, market.position

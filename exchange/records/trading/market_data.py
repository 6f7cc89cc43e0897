"""Records of a symbol partition's `market-data` stream. They identify no participant, session, account or ClOrdID.

An event is everything that one order, command or uncross changed. Readers publish the book only between events
(decision 57). Prices are in ticks, and quantities in lots.
"""

from collections.abc import Callable

import msgspec

from exchange.records.codec import Payload
from exchange.records.kinds import Kind
from exchange.records.trading.bands import AuctionEnd, Band
from exchange.records.trading.entities import NO_IDENTIFIERS, Identifiers, Units
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.terms import Terms
from exchange.records.trading.trade_tape import Notional
from exchange.runtime.times import UtcNs

STREAM = "market-data"
DECODER = "marketdata"
"""The kind of the decoder that writes the stream."""

LevelUpdate = tuple[Side, int, int | str, int]
"""A price level after a change: BUY or SELL, price, total quantity and number of orders. 0 orders deletes the level.

A quantity above 64 bits is stored as digits, like a Notional. Read it with `int()`.
"""

PackedCandle = tuple[int, Notional, Notional, Notional, Notional, Notional, int]
"""A candle: (start, open, high, low, close, volume, number of trades).

The prices and the volume are in the `units` of the instrument's TradeSummary. These can differ from the instrument's
own tick size and lot size.
"""


class InstrumentDefined(Payload, frozen=True, tag=Kind.INSTRUMENT_DEFINED.value):
    """The public reference data of an instrument.

    The first record about an instrument is either an InstrumentDefined or an InstrumentRedefined.
    """

    symbol: str
    units: Units
    max_order_qty: int
    price_band_bps: int | None
    base_asset: str
    quote_asset: str
    min_notional: tuple[int, int] | None = None
    name: str | None = None
    identifiers: Identifiers = NO_IDENTIFIERS


class InstrumentRedefined(Payload, frozen=True, tag=Kind.INSTRUMENT_REDEFINED.value):
    """An instrument was changed or relisted, possibly in a new partition.

    If the instrument's units have changed, its book is empty.
    """

    definition: InstrumentDefined
    cause: int
    time: UtcNs
    phase: TradingPhase

    @property
    def symbol(self) -> str:
        """The instrument's symbol."""
        return self.definition.symbol


class PublicTrade(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """A trade without its parties. `cause` and `number` form the trade id. `aggressor` is None in an auction."""

    cause: int
    number: int
    time: UtcNs
    price: int
    quantity: int
    aggressor: Side | None
    units: Units

    @property
    def key(self) -> tuple[int, int]:
        """The trade's cause and number. This key sorts a partition's trades in the order of their execution."""
        return self.cause, self.number


class BookChanged(Payload, frozen=True, tag=Kind.BOOK_CHANGED.value):
    """The effect of one tape record on a book. `cause` is the position of the matcher's input.

    `ends_event` is set if this record completes its event. Otherwise a later BookChanged or a MarketHeartbeat completes
    it.
    """

    symbol: str
    cause: int
    time: UtcNs
    levels: tuple[LevelUpdate, ...]
    trade: PublicTrade | None
    ends_event: bool


class PhaseChanged(Payload, frozen=True, tag=Kind.PHASE_CHANGED.value):
    """An instrument entered a trading phase."""

    symbol: str
    cause: int
    time: UtcNs
    phase: TradingPhase


class HaltExplained(Payload, frozen=True, tag=Kind.HALT_EXPLAINED.value):
    """The public reason for a halt. The halt itself begins with the instrument's next PhaseChanged."""

    symbol: str
    reason: str


class IndicationChanged(Payload, frozen=True, tag=Kind.INDICATION_CHANGED.value):
    """The outcome that an instrument's auction would have if it ended now.

    The indication is valid until the next IndicationChanged or a change of phase. `price` is None if nothing would
    trade. `imbalance` is the quantity that would be left over on `imbalance_side`.
    """

    symbol: str
    cause: int
    time: UtcNs
    price: int | None
    volume: Notional
    imbalance: Notional
    imbalance_side: Side | None


class TermsChanged(Payload, frozen=True, tag=Kind.TERMS_CHANGED.value):
    """An instrument has new terms, which replace all earlier ones."""

    symbol: str
    time: UtcNs
    terms: Terms


class BandChanged(Payload, frozen=True, tag=Kind.BAND_CHANGED.value):
    """An instrument's price band, or the end time of its auction, has changed. The fields are those of a BandSet.

    The band already reflects any trades of `cause`, so a reader must not move it for those trades again.
    """

    symbol: str
    cause: int
    time: UtcNs
    band: Band | None
    auction_end: AuctionEnd | None


class OpenInterestChanged(Payload, frozen=True, tag=Kind.OPEN_INTEREST_CHANGED.value):
    """The sum of a contract's long positions, as decimal text. None means that it is not known."""

    symbol: str
    time: UtcNs
    quantity: str | None


class PublicTradeAmended(Payload, frozen=True, tag=Kind.PUBLIC_TRADE_AMENDED.value):
    """A trade was corrected or busted. `trade` has its new terms, with a quantity of 0 for a bust.

    The remaining fields are the values that follow from the amendment:

    - `candles` maps each candle interval, in seconds, to the candle that contains the trade. A candle is None if no
      trade is left in it.
    - `statistics` covers the trading day, and is None if no trade is left in that day.
    - `earlier_trade` refills the list of recent trades after a bust has removed one. It becomes the list's oldest
      trade.
    - `previous_close` is the last standing trade before the current trading day, or None.
    """

    symbol: str
    cause: int
    time: UtcNs
    trade: PublicTrade
    candles: dict[int, PackedCandle | None]
    statistics: PackedCandle | None
    previous_close: PublicTrade | None
    earlier_trade: PublicTrade | None


class MarkChanged(Payload, frozen=True, tag=Kind.MARK_CHANGED.value):
    """An instrument has a new mark, which is the price at which positions in it are valued. Numbers are decimal text.

    - `price` is None if the trades behind the mark were busted.
    - `time` is the time of the last trade that counted towards the mark.
    - `volume` is the quantity on which the price is based.
    - `traded` is the total quantity of the trades that have counted towards a mark, since the instrument was last
      listed in this partition.
    """

    symbol: str
    time: UtcNs
    price: str | None
    volume: str
    traded: str


class TradingDayStarted(Payload, frozen=True, tag=Kind.TRADING_DAY_STARTED.value):
    """The previous trading day has ended. The statistics of every instrument start again."""

    time: UtcNs


class TimeSetBack(Payload, frozen=True, tag=Kind.TIME_SET_BACK.value):
    """The operator has set venue time back to `time`. Written for each instrument that has traded.

    Readers discard the candles that begin after `time`. `statistics` and `previous_close` belong to the trading day
    that contains `time`.
    """

    symbol: str
    time: UtcNs
    statistics: PackedCandle | None
    previous_close: PublicTrade | None


class MarketHeartbeat(Payload, frozen=True, tag=Kind.MARKET_HEARTBEAT.value):
    """Says that the stream is complete up to `time`. Written once a second, and also to end an unfinished event."""

    time: UtcNs


class InputSkipped(Payload, frozen=True, tag=Kind.INPUT_SKIPPED.value):
    """The decoder's input at `position` was quarantined or malformed, so a book may differ from the matcher's."""

    position: int


MarketDataRecord = (
    InstrumentDefined
    | InstrumentRedefined
    | BookChanged
    | PhaseChanged
    | HaltExplained
    | IndicationChanged
    | TermsChanged
    | BandChanged
    | OpenInterestChanged
    | PublicTradeAmended
    | MarkChanged
    | TradingDayStarted
    | TimeSetBack
    | MarketHeartbeat
    | InputSkipped
)

decode_market_data: Callable[[bytes], MarketDataRecord] = msgspec.msgpack.Decoder(MarketDataRecord).decode
"""Decode and validate a market data record. Raises one of DECODE_ERRORS if it is malformed."""

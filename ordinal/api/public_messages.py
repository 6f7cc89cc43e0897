"""The JSON of the public API. Docstrings and annotations appear in the OpenAPI document."""

from typing import Annotated, Literal

from msgspec import Meta

from ordinal.api.schemas import Request, Response, matching

Decimal = Annotated[str, Meta(pattern=r"^-?[0-9]+(\.[0-9]+)?$", description="An exact decimal number.")]
Time = Annotated[str, Meta(description="UTC, with microseconds.", extra_json_schema={"format": "date-time"})]
Depth = Annotated[int, Meta(ge=0, le=1_000, description="The number of price levels per side, or 0 for all.")]
Symbol = Annotated[str, Meta(max_length=64, description="An instrument's symbol.")]
RECENT_SETTLEMENTS = 10
Settled = Annotated[
    Literal["all", "recent", "none"],
    Meta(description=f"The settled contracts to include. `recent` means the {RECENT_SETTLEMENTS} latest to be paid."),
]
Status = Literal[
    "continuous",
    "halted",
    "delisted",
    "closed",
    "opening_auction",
    "reopening_auction",
    "closing_auction",
    "volatility_auction",
]
StatusReason = Annotated[
    str | None, Meta(description="Why trading has stopped, for people. Null while it goes on or follows the schedule.")
]
Side = Literal["buy", "sell"]
BandRejects = Literal["outside", "through", "nothing"]
Action = Literal["new", "change", "delete"]
Interval = Literal["1s", "5s", "15s", "30s", "1m", "5m", "15m", "30m", "1h", "4h", "1d"]
Cursor = Annotated[
    str, matching("[0-9]{1,21}:[a-z0-9-]{0,64}:[0-9]{1,19}:[0-9]{1,19}", "The `next` of the previous page.")
]
PAGE_ROWS = 10_000
"""The largest `limit` of trades or candles."""


class Level(Response, frozen=True):
    """The resting orders at one price: their total displayed quantity and their number."""

    price: Decimal
    quantity: Decimal
    orders: int


class Statistics(Response, frozen=True):
    """The trades of the current trading day. `volume` is their total quantity, and `trades` their number."""

    open: Decimal
    high: Decimal
    low: Decimal
    last: Decimal
    volume: Decimal
    trades: int


class Indication(Response, frozen=True):
    """The outcome that an auction would have now.

    `volume` would trade at `price`, and `imbalance` would be left over on `imbalance_side`, which is null for none.
    """

    price: Decimal
    volume: Decimal
    imbalance: Decimal
    imbalance_side: Side | None


class Band(Response, frozen=True):
    """The price band that applies to the next order. A limit price from `low` to `high` passes it.

    It `rejects` any price `outside` it, only a bid above it and an offer below it (`through`), or `nothing`. With
    `nothing`, a trade outside it starts a volatility auction instead, and an auction price outside it extends one.
    """

    low: Decimal
    high: Decimal
    rejects: BandRejects


class AuctionEnd(Response, frozen=True):
    """When an auction with a time limit is due to end. It can be extended once, and then has `extended` set."""

    time: Time
    extended: bool


class Instrument(Response, frozen=True):
    """An instrument with its best prices. `statistics` is null before the first trade of the day.

    `close` is the closing price of the current trading day, and null until the instrument has closed. `previous_close`
    is the closing price of the last earlier day that has a trade. `settlement_price` is null unless the instrument is a
    contract that has been settled. `announced_price` is the result that will be paid at `settles_at`, unless the
    operator replaces or withdraws it. `settles_at` is null while the payment is held. `open_interest` is the sum of a
    contract's long positions, or null if that is not known.
    """

    symbol: str
    name: str | None
    identifiers: dict[str, str]
    partition: str
    status: Status
    stale: bool
    tick: Decimal
    lot: Decimal
    min_notional: Decimal | None
    base: str
    quote: str
    bid: Level | None
    ask: Level | None
    statistics: Statistics | None
    close: Decimal | None
    previous_close: Decimal | None
    indication: Indication | None
    settlement_price: Decimal | None
    cash_settled: bool = False
    description: str | None = None
    max_price: Decimal | None = None
    max_position: Decimal | None = None
    closes_at: Time | None = None
    open_interest: Decimal | None = None
    announced_price: Decimal | None = None
    settles_at: Time | None = None
    status_reason: StatusReason = None
    band: Band | None = None
    auction_end: AuctionEnd | None = None


class Instruments(Response, frozen=True, omit_defaults=True):
    """The instruments that have market data. `total` counts the matches on all pages.

    `omitted` counts the contracts that the parameter `settled` has left out, if there are any.
    """

    instruments: list[Instrument]
    total: int
    omitted: int = 0


class Book(Response, frozen=True):
    """An order book, best prices first.

    `book_sequence` counts the instrument's changes in its current partition. `position` is the log position of that
    partition at which the matcher had this book. `time` is that of the latest change. A `stale` book may be out of
    date. The book can be crossed unless `status` is continuous. `indication` is null unless an auction would trade.
    """

    symbol: str
    book_sequence: int
    position: int
    time: Time
    status: Status
    stale: bool
    bids: list[Level]
    asks: list[Level]
    indication: Indication | None
    status_reason: StatusReason = None
    band: Band | None = None
    auction_end: AuctionEnd | None = None


class TradeFields[Number, TimeT](Response, frozen=True):
    """The fields of a trade. The server writes numbers and times as text, and the client reads them as objects."""

    id: str
    time: TimeT
    price: Number
    quantity: Number
    aggressor: Side | None


class Trade(TradeFields[Decimal, Time], frozen=True):
    """A trade. Its `id` is also in the parties' execution reports. `aggressor` is null in an auction."""


class Trades(Response, frozen=True):
    """An instrument's latest trades, oldest first. `has_more` is set if there may be older ones.

    For a time range, pass `next` as `cursor` to get those. It is null on the last page; others may be short or empty.
    `history_removed` is set on the last page if the venue no longer has the range's older trades.
    """

    symbol: str
    trades: list[Trade]
    has_more: bool = False
    next: str | None = None
    history_removed: bool = False


class CandleFields[Number, TimeT](Response, frozen=True):
    """The fields of a candle, with types as in TradeFields."""

    start: TimeT
    open: Number
    high: Number
    low: Number
    close: Number
    volume: Number
    trades: int


class Candle(CandleFields[Decimal, Time], frozen=True):
    """The trades of the interval that begins at `start`. Intervals are aligned with midnight UTC."""


class Candles(Response, frozen=True):
    """An instrument's latest candles, oldest first. An interval without trades has no candle.

    `has_more`, `next` and `history_removed` are as for Trades, but `next` is also given without a time range.
    """

    symbol: str
    interval: Interval
    candles: list[Candle]
    has_more: bool = False
    next: str | None = None
    history_removed: bool = False


# --- WebSocket


class Subscribe(Request, frozen=True, tag="subscribe"):
    """Requests a snapshot of an instrument, followed by updates.

    With `slow`, updates come at most ten times a second, which is enough for a screen.
    """

    symbol: Symbol
    depth: Depth = 10
    slow: bool = False


class Unsubscribe(Request, frozen=True, tag="unsubscribe"):
    """Ends a subscription."""

    symbol: Symbol


class Snapshot(Book, frozen=True, kw_only=True, tag="snapshot"):
    """The first message of a subscription: the book, the statistics, the closing prices and the latest trades.

    It is sent again when the instrument moves to another partition. The last five fields are those of an Instrument.
    """

    statistics: Statistics | None
    close: Decimal | None
    previous_close: Decimal | None
    trades: list[Trade]
    closes_at: Time | None = None
    open_interest: Decimal | None = None
    announced_price: Decimal | None = None
    settles_at: Time | None = None
    settlement_price: Decimal | None = None


class Change(Response, frozen=True):
    """A change to a price level. `quantity` and `orders` are the new totals, and zero for a delete."""

    action: Action
    side: Side
    price: Decimal
    quantity: Decimal
    orders: int


class Update(Response, frozen=True, tag="update"):
    """The net changes within the subscribed depth, and every trade, since the subscription's previous message.

    `amended_trades` replace the trades with the same `id`, which may be in `trades`. A busted trade has quantity zero.
    Of more than 500 trades, the rest follow in updates with the same `book_sequence` and without `changes`.
    The last eight fields are those of an Instrument, and always have their current values.
    """

    symbol: str
    book_sequence: int
    position: int
    time: Time
    status: Status
    changes: list[Change]
    trades: list[Trade]
    amended_trades: list[Trade]
    statistics: Statistics | None
    close: Decimal | None
    previous_close: Decimal | None
    indication: Indication | None
    closes_at: Time | None = None
    open_interest: Decimal | None = None
    announced_price: Decimal | None = None
    settles_at: Time | None = None
    settlement_price: Decimal | None = None
    status_reason: StatusReason = None
    band: Band | None = None
    auction_end: AuctionEnd | None = None


class Heartbeat(Response, frozen=True, tag="heartbeat"):
    """Sent every second. The books of `stale_symbols` may be out of date."""

    time: Time
    stale_symbols: list[str]


class Unsubscribed(Response, frozen=True, tag="unsubscribed"):
    """The last message of a subscription."""

    symbol: str


class Reject(Response, frozen=True, tag="error"):
    """A rejected client message. Subscriptions are unaffected. `symbol` is null if the message was malformed."""

    code: str
    message: str
    symbol: str | None


ClientMessage = Subscribe | Unsubscribe
ServerMessage = Snapshot | Update | Heartbeat | Unsubscribed | Reject
"""These are encoded once for all recipients. Each connection then inserts its own sequence numbers."""

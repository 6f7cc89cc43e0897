"""The JSON of the member API, for its server and its client. Docstrings appear in the OpenAPI document."""

from datetime import date, datetime
from decimal import Decimal
from typing import Annotated, Literal

from msgspec import UNSET, Meta, UnsetType

from ordinal.api.public_messages import Side
from ordinal.api.schemas import Request, Response, matching

STREAM_PATH = "/api/v1/member/stream"
JOIN_PATH = "/api/v1/join"
START = "start"
"""The cursor before a participant's first event."""

Identifier = Annotated[str, matching("[!-~]{1,64}", "1 to 64 ASCII characters, without spaces.")]
SymbolText = Annotated[str, matching("[ -~]{1,32}", "An instrument's symbol.")]
DecimalText = Annotated[str, matching(r"[0-9]{1,19}(\.[0-9]{1,18})?", 'A decimal number in quotes, such as "10.25".')]
Cursor = Annotated[
    str,
    Meta(max_length=2_048),
    matching(f"{START}|[a-z0-9.-]+:[0-9]{{1,18}}(,[a-z0-9.-]+:[0-9]{{1,18}})*", "A cursor that the venue has sent."),
]
ExpireTime = Annotated[datetime, Meta(tz=True, description='With its offset from UTC, such as "2027-03-01T17:00:00Z".')]
OrderType = Literal["limit", "market", "stop", "stop_limit", "market_to_limit"]
TimeInForce = Literal["day", "gtc", "gtd", "ioc", "fok", "at_the_opening", "at_the_close"]
SelfTradePrevention = Literal["cancel_newest", "cancel_oldest", "cancel_both", "decrement"]
ShortSale = Literal["no", "yes", "exempt"]
OrderStatus = Literal[
    "new",
    "partially_filled",
    "filled",
    "canceled",
    "expired",
    "rejected",
    "pending_new",
    "pending_cancel",
    "pending_replace",
    "done_for_day",
]
EventKind = Literal[
    "accepted",
    "rejected",
    "fill",
    "correction",
    "bust",
    "replaced",
    "canceled",
    "expired",
    "restated",
    "triggered",
    "reduced",
    "cancel_rejected",
    "replace_rejected",
    "settlement",
]
EntryKind = Literal[
    "trade",
    "fee",
    "bust",
    "correction",
    "settlement",
    "deposit",
    "withdrawal",
    "transfer",
    "reversal",
    "hold",
    "release",
    "other",
]
STATEMENT_TRANSACTIONS = 200
"""The largest `limit` of a page of a statement."""

REMEDIES = {
    r"regex.*(quantity|price)`": 'allowed: decimal text such as "10.25", without a sign or an exponent',
    r"regex.*symbol`": "GET /api/v1/instruments lists the symbols",
    r"Expected `str.*(quantity|price)`": 'send numbers as decimal text in quotes, such as "10.25"',
    r"(client_order_id|account|self_trade_id)`": "allowed: 1 to 64 ASCII characters, without spaces",
    r"Invalid enum.*side`": "allowed: buy, sell",
    r"Invalid enum.*type`": "allowed: limit, market, stop, stop_limit, market_to_limit",
    r"Invalid enum.*time_in_force`": "allowed: day, gtc, gtd, ioc, fok, at_the_opening, at_the_close",
    r"self_trade_prevention`": "allowed: cancel_newest, cancel_oldest, cancel_both, decrement",
    r"short_sale`": 'allowed: "no", "yes", "exempt"',
    r"expire_time`": 'allowed: a time with its offset from UTC, such as "2027-03-01T17:00:00Z"',
    r"expire_date`": 'allowed: a date such as "2027-03-01"',
}


class NewOrder(Request, frozen=True):
    """An order. `client_order_id` must be new for the participant, unless the request is a retry.

    An iceberg shows at most `display_quantity`. An order with `min_quantity` is canceled unless that much can trade at
    once. The `time_in_force` `gtd` needs either `expire_time` or `expire_date`. `self_trade_id` limits self-trade
    prevention to the orders with the same ID. With `require_cancel_on_disconnect`, the order is entered only while the
    token has a WebSocket with `cancel_on_disconnect`.
    """

    client_order_id: Identifier
    symbol: SymbolText
    side: Side
    quantity: DecimalText
    price: DecimalText | None = None
    type: OrderType = "limit"
    time_in_force: TimeInForce = "day"
    stop_price: DecimalText | None = None
    post_only: bool = False
    account: Identifier | None = None
    display_quantity: DecimalText | None = None
    min_quantity: DecimalText | None = None
    expire_time: ExpireTime | None = None
    expire_date: date | None = None
    self_trade_prevention: SelfTradePrevention | None = None
    self_trade_id: Identifier | None = None
    short_sale: ShortSale = "no"
    require_cancel_on_disconnect: bool = False


class Amendment(Request, frozen=True):
    """New values for an order, which keeps all others. `quantity` is the new total, including the filled quantity.

    `client_order_id` identifies the request, so that it can be retried, and becomes the order's. By default the venue
    generates one.
    """

    client_order_id: Identifier | None = None
    quantity: DecimalText | None = None
    price: DecimalText | None = None
    stop_price: DecimalText | None = None
    time_in_force: TimeInForce | None = None
    post_only: bool | None = None
    display_quantity: DecimalText | None = None
    min_quantity: DecimalText | None = None
    expire_time: ExpireTime | None = None
    expire_date: date | None = None
    self_trade_prevention: SelfTradePrevention | None = None
    self_trade_id: Identifier | None = None
    short_sale: ShortSale | None = None


class Join(Request, frozen=True):
    """A join code, in any case, and the name under which others see the new participant.

    `retry_key` is a random secret that the client makes up. A repeated request with the same key and name gets the same
    participant and token, even after joining was closed. Whoever knows the key can get the token.
    """

    code: str
    name: str
    retry_key: Annotated[str, matching("[!-~]{32,128}", "32 to 128 random ASCII characters.")] | None = None


class Joined(Response, frozen=True):
    """A new participant, and the secret of its member token."""

    participant: str
    token: str


class News(Response, frozen=True):
    """A news item from the operator, in plain text. A `private` one was sent only to some participants.

    `id` is the same for all recipients. It is random, so it gives no order.
    """

    id: str
    time: datetime
    headline: str
    text: str
    private: bool


class MemberIdentity(Response, frozen=True):
    """The holder of a member token. `token` is the token's name."""

    token: str
    participant: str
    may_trade: bool


class MemberState(MemberIdentity, frozen=True, omit_defaults=True):
    """The holder of a member token, the cursor after its participant's latest event, and any display name.

    `data_loss` is present once the venue has lost data. It is the news item about the latest loss.
    """

    cursor: str
    display_name: str | None = None
    data_loss: News | None = None


class DemoToken(Response, frozen=True):
    """A member token whose secret, `token`, is published."""

    token: str
    participant: str


class DemoTokens(Response, frozen=True):
    """Empty unless the venue is a demo. `operator` is the published secret of the operator API, if it is valid."""

    tokens: list[DemoToken]
    operator: str | None


class Order(Response, frozen=True):
    """An order's state at `time`. `session` entered it: a FIX session, or `TOKEN@PROCESS` for this API.

    `reason` is the code of a reject, or the cause of a cancel. `quantity`, `type` and `time_in_force` are null only if
    the order was rejected before they were read. `self_trade_prevention` omits a mode of the whole participant.
    """

    order_id: str
    client_order_id: str
    symbol: str
    side: Side
    type: OrderType | None
    time_in_force: TimeInForce | None
    quantity: Decimal | None
    price: Decimal | None
    stop_price: Decimal | None
    post_only: bool
    account: str | None
    status: OrderStatus
    filled_quantity: Decimal
    open_quantity: Decimal
    average_price: Decimal | None
    reason: str | None
    session: str
    time: datetime
    display_quantity: Decimal | None = None
    min_quantity: Decimal | None = None
    expire_time: datetime | None = None
    expire_date: date | None = None
    self_trade_prevention: SelfTradePrevention | None = None
    self_trade_id: str | None = None
    short_sale: ShortSale = "no"


class Orders(Response, frozen=True, omit_defaults=True):
    """Orders, and the cursor from which the event stream reports every later change.

    `incomplete` is set if ended orders may be missing, because they are no longer remembered. `id_used` is set if
    a request is known to have used the `client_order_id` that was asked for, even if no order is listed.
    """

    orders: list[Order]
    cursor: str
    incomplete: bool = False
    id_used: bool = False


class CanceledOrders(Response, frozen=True):
    """The number of orders that a request has canceled."""

    canceled: int


class Fill(Response, frozen=True):
    """One side of a trade, or a change to it.

    The `quantity`, `price` and `fee` of a correction or a bust replace those of the earlier entry with the same
    `trade_id` and `order_id`. A bust has quantity zero. `fee` is negative for a rebate, and null if none applies.
    """

    kind: Literal["fill", "correction", "bust"]
    exec_id: str
    trade_id: str
    order_id: str
    client_order_id: str
    symbol: str
    side: Side
    quantity: Decimal
    price: Decimal
    liquidity: Literal["maker", "taker", "auction"]
    fee: Decimal | None
    fee_asset: str | None
    time: datetime


class Settlement(Response, frozen=True):
    """A position in a contract that the ledger has closed at the final `price`, and the `payment` that it has booked.

    `position` and `payment` are negative for a short position. `price` and `payment` are in `asset`. If a trade is
    busted or reduced afterwards, a further settlement has the difference.
    """

    symbol: str
    position: Decimal
    price: Decimal
    payment: Decimal
    asset: str


class Fills(Response, frozen=True):
    """Fills, newest first. Pass `next` as `cursor` for older ones. It is null on the last page; others may be empty.

    `history_removed` is set on a page that reached reports which retention has removed, so older fills may be missing.
    `settlements` are those from the period that the page covers, newest first.
    """

    fills: list[Fill]
    next: str | None
    history_removed: bool = False
    settlements: list[Settlement] = []


class NewsList(Response, frozen=True, omit_defaults=True):
    """News items, newest first. For a member token, the event stream has every later item from `cursor`.

    `data_loss` is present once the venue has lost data. It is the news item about the latest loss.
    `incomplete` is set if `limit` or retention has left out older items.
    """

    news: list[News]
    cursor: str | None
    data_loss: News | UnsetType = UNSET
    incomplete: bool = False


class StatementEntry(Response, frozen=True):
    """A change of one balance by the signed `amount`. The entries of one `transaction` took effect together.

    `balance` is the total afterwards, of which holds and collateral have `locked`. A hold and its release have the
    amount 0. `price` and `trade_id` are those of a trade, also for its fees. `reverses` is a reversed transaction.
    """

    transaction: int
    time: datetime
    kind: EntryKind
    asset: str
    amount: Decimal
    balance: Decimal
    locked: Decimal
    symbol: str | None
    price: Decimal | None
    trade_id: str | None
    memo: str | None
    reverses: int | None


class Statement(Response, frozen=True):
    """Entries, newest first. In each asset, `opening` plus their amounts is `closing`.

    Pass `next` as `cursor`, with the same days, for the older entries. It is null on the last page, whose `opening` is
    that of the whole range, unless `history_removed` says that retention has removed entries which may belong to it.
    The days begin at `start` and are over at `end`, in the venue's `time_zone`. Each is null if that day is not given.
    """

    start: datetime | None
    end: datetime | None
    time_zone: str
    opening: dict[str, Decimal]
    entries: list[StatementEntry]
    closing: dict[str, Decimal]
    next: str | None
    history_removed: bool


# --- WebSocket


class Authenticate(Request, frozen=True, tag="authenticate"):
    """The first message of a connection. The events after `cursor` follow or, without one, those from now on.

    With `cancel_on_disconnect`, the end of this connection cancels every open order that was entered with this token,
    on any connection to this monitor, whatever their time in force. The client must answer the venue's pings.
    """

    token: str
    cursor: Cursor | None = None
    cancel_on_disconnect: bool = False


class EnterOrder(Request, frozen=True, tag="enter"):
    """Does what POST /api/v1/orders does. The reply repeats `request_id`."""

    request_id: Identifier
    order: NewOrder


class ReplaceOrder(Request, frozen=True, tag="replace"):
    """Does what PATCH /api/v1/orders/{order_id} does."""

    request_id: Identifier
    order_id: Identifier
    amendment: Amendment


class CancelOrder(Request, frozen=True, tag="cancel"):
    """Does what DELETE /api/v1/orders/{order_id} does."""

    request_id: Identifier
    order_id: Identifier


class CancelOrders(Request, frozen=True, tag="cancel_all"):
    """Does what DELETE /api/v1/orders does."""

    request_id: Identifier
    symbol: SymbolText | None = None
    side: Side | None = None


class Authenticated(MemberIdentity, frozen=True, tag="authenticated"):
    """The reply to `authenticate`. The events after `cursor` follow.

    `data_loss` is present once the venue has lost data. It is the news item about the latest loss.
    """

    cursor: str
    cancel_on_disconnect: bool = False
    data_loss: News | UnsetType = UNSET


class OrderEvent(Response, frozen=True, tag="event"):
    """A report to the participant. Resume from `cursor` to receive exactly the events after this one.

    `order` is the state after the event, and null for a rejected cancel or replace. `client_order_id` is the order's,
    or that of the rejected request. `code` and `message` explain a reject. A settlement concerns no order: it has
    `settlement`, and an empty `client_order_id`.
    """

    event: EventKind
    cursor: str
    exec_id: str
    time: datetime
    order_id: str | None
    client_order_id: str
    order: Order | None
    fill: Fill | None
    code: str | None
    message: str | None
    settlement: Settlement | None = None


class NewsEvent(News, frozen=True, tag="news"):
    """A news item for the participant or for all. Resume from `cursor`, as after any event."""

    cursor: str


class EventWithheld(Response, frozen=True, tag="withheld"):
    """The operator has quarantined a report, which may have been for this participant. Ask the operator."""

    cursor: str


class StreamHeartbeat(Response, frozen=True, tag="heartbeat"):
    """Sent every five seconds."""

    cursor: str


class OrderResult(Response, frozen=True, tag="order"):
    """The reply to `enter`, `replace` or `cancel`."""

    request_id: str
    order: Order


class CancelResult(CanceledOrders, frozen=True, tag="canceled"):
    """The reply to `cancel_all`."""

    request_id: str


class RequestError(Response, frozen=True, tag="error", omit_defaults=True):
    """A failed request, with the code that REST has. If `request_id` is null, the venue closes the connection.

    `order` is what a refused replace has left of its order.
    """

    request_id: str | None
    code: str
    message: str
    order: Order | None = None


OrderRequest = EnterOrder | ReplaceOrder | CancelOrder | CancelOrders
MemberMessage = Authenticate | OrderRequest
VenueMessage = (
    Authenticated | OrderEvent | NewsEvent | EventWithheld | StreamHeartbeat | OrderResult | CancelResult | RequestError
)

"""Records of the `orders/<participant>/<session>` streams: member requests, and the state of the session's connection.

The stream name identifies the participant and session. Each request carries the sequence index and MsgSeqNum of its FIX
message, which together identify the message permanently (architecture, sessions).

Connection state records let matchers cancel on disconnect (docs/reference/rules.md). These records do not come from a
FIX message, so they repeat the MsgSeqNum of the client's last message. Each gateway also writes heartbeats to a
separate stream. One heartbeat covers all the sessions of that gateway.
"""

from collections.abc import Callable, Mapping
from enum import IntEnum
from typing import Annotated

import msgspec
from msgspec.structs import replace

from exchange.records.codec import MAX_INT, Options, Payload
from exchange.records.kinds import Kind
from exchange.records.trading.reference_data import ValidUnits
from exchange.records.trading.reject_reasons import RejectReason
from exchange.runtime.times import UtcNs

NO_ORDER = -1
"""The order position that means "no order": for a ClOrdID that never had an order, or for a malformed OrderID(37)."""

Unsigned = Annotated[int, msgspec.Meta(ge=0, le=MAX_INT)]
_Time = Annotated[UtcNs, msgspec.Meta(ge=0, le=MAX_INT)]

ReplyRoute = bytes
"""The FIX-encoded routing fields of a reply, such as `57=DESK-1` followed by SOH. Empty if there are none.

A message sent by a desk or through a hub names its originator in the header, and replies must name it too (FIX 4.4
vol. 1, third-party routing).
"""

SIDE_CODES: Mapping[int, bytes] = dict(enumerate(b"1 2 3 4 5 6 7 8 9 A B C D E F G".split(), 1))
"""The FIX 4.4 code of each Side(54), by the integer that records store.

It includes the sides that the venue does not support, because a reject must echo the order's side.
"""

ORDER_STREAMS = "orders/"
"""The prefix of the streams in which the sessions' requests reach a symbol partition."""
GATEWAY_STREAMS = "gateways/"
"""The name prefix of gateway heartbeat streams."""

GATEWAY_TIMEOUT_TICKS = 30
"""The longest time without a heartbeat from a gateway, in base ticks (3 seconds).

After this time, the matcher treats the gateway's sessions as disconnected.
"""


class Side(IntEnum):
    """FIX Side(54)."""

    BUY = 1
    SELL = 2
    SELL_SHORT = 5
    SELL_SHORT_EXEMPT = 6


BOOK_SIDES: Mapping[int, int] = {int(side): int(Side.BUY if side is Side.BUY else Side.SELL) for side in Side}
"""Maps each supported Side to BUY or SELL. A short sale matches as a sell, but its reports show the original Side."""


class OrdStatus(IntEnum):
    """FIX OrdStatus(39). Each value is the FIX character read as a hexadecimal digit.

    Only a sandbox stores DONE_FOR_DAY, PENDING_CANCEL, REJECTED and PENDING_REPLACE. Outside a sandbox, PENDING_NEW is
    stored only for an order that waits for funds.
    """

    NEW = 0
    """Live, with no fills."""
    PARTLY_FILLED = 1
    """Live, with at least one fill."""
    FILLED = 2
    """Completely filled."""
    CANCELED = 4
    """Canceled before it was completely filled."""
    EXPIRED = 12
    """Expired at its ExpireTime(126), or at the end of its last trading day (39=C)."""
    DONE_FOR_DAY = 3
    PENDING_CANCEL = 6
    REJECTED = 8
    PENDING_NEW = 10
    PENDING_REPLACE = 14


class OrderType(IntEnum):
    """FIX OrdType(40). A letter is stored as its value in base 36."""

    MARKET = 1
    LIMIT = 2
    STOP = 3
    STOP_LIMIT = 4
    MARKET_TO_LIMIT = 20
    """40=K."""


class TimeInForce(IntEnum):
    """FIX TimeInForce(59)."""

    DAY = 0
    GOOD_TILL_CANCEL = 1
    AT_THE_OPENING = 2
    IMMEDIATE_OR_CANCEL = 3
    FILL_OR_KILL = 4
    GOOD_TILL_DATE = 6
    AT_THE_CLOSE = 7


class SelfTradeMode(IntEnum):
    """FIX SelfMatchPreventionInstruction(2964): what to do if two orders of one firm would trade with each other."""

    CANCEL_NEWEST = 1
    CANCEL_OLDEST = 2
    CANCEL_BOTH = 3
    DECREMENT = 100
    """Both orders are reduced by the smaller of their unfilled quantities.

    This mode is not in the FIX standard, which reserves values of 100 and above for bilateral use.
    """


class MassScope(IntEnum):
    """The supported values of FIX MassCancelRequestType(530) and MassStatusReqType(585)."""

    AT_LOGON = 0
    """All orders of a session that has just logged on. This is not a FIX value: only the gateway can request it."""
    SYMBOL = 1
    ALL = 7


class OrderOptions(Options, frozen=True):
    """The attributes that most orders do not have. If none is set, the order has None in place of this struct."""

    min_qty: Unsigned = 0
    """MinQty(110) in lots. If this much cannot trade on entry, the order is canceled without any fill."""
    stop_price: Unsigned = 0
    """StopPx(99) in ticks. It stays set after the order is triggered, because the order's reports still show it."""
    max_floor: Unsigned = 0
    """MaxFloor(111) in lots: the most that an iceberg displays."""
    post_only: bool = False
    """ExecInst(18)=6: the order may not trade on entry."""
    expire_time: _Time = 0
    """ExpireTime(126) of a GTD order."""
    expire_date: Unsigned = 0
    """ExpireDate(432) of a GTD order, as the number YYYYMMDD: its last trading day."""
    self_trade_mode: SelfTradeMode | None = None
    self_trade_id: str | None = None
    """SelfMatchPreventionID(2362): limits self-trade prevention to the participant's orders with the same ID."""
    echo: bytes = b""
    """FIX fields of the order that its reports repeat, such as Parties(453)."""
    is_scripted: bool = False
    """Only in a sandbox: the order never enters the book, and only the steps of a script fill it."""
    status: OrdStatus | None = None
    """Only in a sandbox: a status that cannot be derived from the live order's quantities, such as PENDING_CANCEL."""
    overrides: bytes = b""
    """Only in a sandbox: FIX fields that override those of a single report. A field with no value removes its tag."""


class OrderAttributes(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """An order as the member specified it. Requests, resting orders, snapshots and reports share this schema.

    `quantity` is the total in lots, including fills. `price` is the limit price in ticks, or None if the order has no
    limit. `order_type` (an OrderType) and `time_in_force` (a TimeInForce) are plain ints, so that a reject can echo an
    unsupported value.
    """

    account: str | None
    symbol: str
    side: Side
    order_type: int
    time_in_force: int
    quantity: int
    price: int | None
    options: OrderOptions | None = None


class SessionRecord(Payload, frozen=True):
    """The base of requests and connection state records. Its fields identify an inbound message of the session."""

    sequence_index: Unsigned
    msg_seq_num: Unsigned


class Request(SessionRecord, frozen=True):
    """The base of member requests.

    After a failover, a member may resend requests that are already in the log. The gateway recognizes them by these
    records, and discards the duplicates.
    """

    route: ReplyRoute


class NewOrder(Request, frozen=True, tag=Kind.NEW_ORDER.value):
    """NewOrderSingle(D), converted to ticks and lots of `units`.

    A gateway learns of a new tick size or lot size with a delay, so `units` can be out of date. If they are, the
    matcher rejects the order.
    """

    cl_ord_id: str
    attributes: OrderAttributes
    units: ValidUnits


class ChangeRequest(Request, frozen=True):
    """The base of cancels and replaces.

    `order_position` comes from OrderID(37), and identifies the order. It is NO_ORDER if the OrderID is malformed or
    from another partition. Without an OrderID, it is None, and `orig_cl_ord_id` identifies the order.
    """

    cl_ord_id: str
    orig_cl_ord_id: str
    order_position: int | None
    symbol: str


class CancelOrder(ChangeRequest, frozen=True, tag=Kind.CANCEL_ORDER.value):
    """OrderCancelRequest(F)."""

    side: Side


class ReplaceOrder(ChangeRequest, frozen=True, tag=Kind.REPLACE_ORDER.value):
    """OrderCancelReplaceRequest(G), converted to ticks and lots of `units` like a NewOrder.

    `quantity` is the order's new total in lots, including fills. `price` is in ticks. `account`, `time_in_force`,
    `quantity`, `price` and `options` are None if the message omits them. The order then keeps its current value.
    """

    account: str | None
    side: Side
    order_type: int
    time_in_force: int | None
    quantity: int | None
    price: int | None
    units: ValidUnits
    options: OrderOptions | None = None


ANY_SYMBOL = "*"
"""The wildcard symbol of a StatusRequest that looks an order up by ClOrdID alone. It is not a valid symbol."""


class StatusRequest(Request, frozen=True, tag=Kind.STATUS_REQUEST.value):
    """OrderStatusRequest(H). Identifies the order by `order_position` (from OrderID(37)) or by `cl_ord_id`.

    `request_id` is OrdStatusReqID(790), echoed in the response. If the gateway does not know the symbol, it sends the
    request to the session's home partition, which answers that the symbol is unknown.

    From the rules of release 1.3 on, a request with the symbol `*` and the `order_position` NO_ORDER is a *lookup*: it
    finds the order by `cl_ord_id` alone. The member API sends lookups.
    """

    request_id: str | None
    cl_ord_id: str
    order_position: int | None
    symbol: str
    side: Annotated[int, msgspec.Meta(ge=1, le=len(SIDE_CODES))]


class InvalidOrder(Request, frozen=True, tag=Kind.INVALID_ORDER.value):
    """A NewOrderSingle(D) that the gateway could not route or convert. The matcher rejects it with `reject_reason`.

    The gateway publishes the order all the same, usually to the session's home partition, so that the reject has IDs, a
    drop copy and an audit trail. `symbol` and `detail` hold text from the message. `amounts` holds the FIX fields that
    the reject must echo, such as the order's quantity and prices.
    """

    cl_ord_id: str
    account: str | None
    symbol: str
    side: Unsigned
    reject_reason: RejectReason
    detail: str
    amounts: bytes = b""


class InvalidRequest(ChangeRequest, frozen=True):
    """A cancel or replace that the gateway could not route or convert. The matcher rejects it with `reject_reason`.

    The record goes to the symbol's partition, so that the reject can state the order's status. If the symbol is
    unknown, the record goes to the session's home partition. `symbol` and `detail` hold text from the message.
    """

    side: Unsigned
    reject_reason: RejectReason
    detail: str


class InvalidCancel(InvalidRequest, frozen=True, tag=Kind.INVALID_CANCEL.value):
    """An invalid OrderCancelRequest(F)."""


class InvalidReplace(InvalidRequest, frozen=True, tag=Kind.INVALID_REPLACE.value):
    """An invalid OrderCancelReplaceRequest(G)."""


class RefusedReplace(InvalidReplace, frozen=True, tag=Kind.REFUSED_REPLACE.value):
    """A well-formed replace that the gateway has refused, for example because it was throttled. It is never executed.

    The matcher rejects it with `reject_reason`. `terms` is the replace that the member asked for. If the live order
    carries more risk than `terms` would, the matcher reduces or cancels the order.
    """

    terms: ReplaceOrder


class MassRequest(Request, frozen=True):
    """A mass cancel or mass status request. The same record is written to each symbol partition in `targets`.

    `request_id` is echoed in the response. `scope` is the value of tag 530 or 585: a MassScope, or an unsupported
    value. `symbol` and `side` are filters. `whole_participant` selects the orders of all the participant's sessions
    instead of this session's only. If the gateway set `reject_reason`, the home partition rejects the request.
    """

    request_id: str
    scope: Unsigned
    symbol: str | None
    side: Side | None
    whole_participant: bool
    targets: tuple[str, ...]
    reject_reason: RejectReason | None = None
    detail: str = ""


class MassCancel(MassRequest, frozen=True, tag=Kind.MASS_CANCEL.value):
    """OrderMassCancelRequest(q); `request_id` is its ClOrdID(11)."""


class MassStatusRequest(MassRequest, frozen=True, tag=Kind.MASS_STATUS_REQUEST.value):
    """OrderMassStatusRequest(AF); `request_id` is its MassStatusReqID(584)."""

    payer: str | None = None
    """The participant whose quota is charged for the request. It is set only if a drop-copy session sent the request.

    Such a session may list the orders of another participant. The request is charged to the session's own participant,
    and not to the owner of the orders.
    """


class ScopedStatusRequest(Payload, frozen=True, tag=Kind.SCOPED_STATUS_REQUEST.value):
    """A status request from a drop-copy session whose scope covers only some of a participant's orders.

    The request finds only the orders that are for one of `accounts`, or were entered by one of `sessions`.
    """

    accounts: tuple[str, ...]
    sessions: tuple[str, ...]
    request: StatusRequest | MassStatusRequest


class PossDupRequest(Payload, frozen=True, tag=Kind.POSS_DUP_REQUEST.value):
    """A new order or replace that the member flagged with PossDupFlag(43) or PossResend(97).

    `orig_sending_time` and `sending_time` come from the member's clock. `orig_sending_time` is None without
    PossDupFlag. The matcher rejects the request if these two times are more than `stale_after` nanoseconds apart. A
    `stale_after` of 0 disables this check. `poss_resend` is whether the message had PossResend(97)=Y.
    """

    orig_sending_time: _Time | None
    sending_time: _Time
    stale_after: Unsigned
    poss_resend: bool
    request: NewOrder | InvalidOrder | ReplaceOrder | InvalidReplace | RefusedReplace


MemberRequest = (
    NewOrder
    | CancelOrder
    | ReplaceOrder
    | StatusRequest
    | InvalidOrder
    | InvalidCancel
    | InvalidReplace
    | RefusedReplace
    | MassCancel
    | MassStatusRequest
    | PossDupRequest
)
"""The record for a message of an order-entry session."""


class HeldRequest(Payload, frozen=True, tag=Kind.HELD_REQUEST.value):
    """A sandbox's request that has no effect until a step releases it (exchange.records.trading.scripts).

    `message` is the body of the FIX message as the client sent it. It is empty if the request is a mass request, or if
    the body is too long to store.
    """

    request: MemberRequest
    message: bytes


def order_stream(participant: str, session: str) -> str:
    """Return the name of a FIX session's order stream."""
    return f"{ORDER_STREAMS}{participant}/{session}"


class SessionConnected(SessionRecord, frozen=True, tag=Kind.SESSION_CONNECTED.value):
    """A session logged on at `gateway`. Any pending cancel on disconnect for an earlier connection is called off.

    - `fencing_token` starts at 1 and increases with each connection of the session.
    - `instance_id` changes with each start of the gateway.
    - `cancels` turns on cancel on disconnect. The session's orders are then canceled `grace_ticks` base ticks after the
      connection ends, unless a SessionDisconnected says to keep them.
    - `good_till_cancel` is whether GTC orders are canceled too.
    """

    fencing_token: Unsigned
    gateway: str
    instance_id: Unsigned
    cancels: bool
    grace_ticks: Unsigned
    good_till_cancel: bool


class SessionDisconnected(SessionRecord, frozen=True, tag=Kind.SESSION_DISCONNECTED.value):
    """The connection with `fencing_token` ended. If `cancels` is False, the session's orders stay live."""

    fencing_token: Unsigned
    cancels: bool


class GatewayAlive(Payload, frozen=True, tag=Kind.GATEWAY_ALIVE.value):
    """A gateway heartbeat. A new `instance_id` shows that the gateway has restarted, and so has lost its sessions."""

    instance_id: Unsigned


class DisconnectCompleted(SessionRecord, frozen=True, tag=Kind.DISCONNECT_COMPLETED.value):
    """Tells the matcher to run cancel on disconnect at once, for the connection with `fencing_token`.

    A gateway writes this when a connection ends and the session has no grace period, or if another partition has
    already canceled the session's orders. It can also write this at a Logon, for the previous connection. Orders that
    the session entered on later connections are not affected.
    """

    fencing_token: Unsigned
    good_till_cancel: bool


decode_gateway_alive: Callable[[bytes], GatewayAlive] = msgspec.msgpack.Decoder(GatewayAlive).decode
"""Decode and validate a gateway heartbeat. Raises one of DECODE_ERRORS if it is malformed."""


def gateway_stream(gateway: str) -> str:
    """Return the name of a gateway's heartbeat stream."""
    return f"{GATEWAY_STREAMS}{gateway}"


OrderStreamPayload = (
    MemberRequest | HeldRequest | ScopedStatusRequest | SessionConnected | SessionDisconnected | DisconnectCompleted
)

decode_order_stream: Callable[[bytes], OrderStreamPayload] = msgspec.msgpack.Decoder(OrderStreamPayload).decode
"""Decode and validate a record of an order stream. Raises one of DECODE_ERRORS if it is malformed."""


def unwrap(record: OrderStreamPayload) -> SessionRecord:
    """Return the request inside a wrapper, such as a PossDupRequest. Return any other record unchanged."""
    return record if isinstance(record, SessionRecord) else unwrap(record.request)


def set_options(request: NewOrder | ReplaceOrder, **options: object) -> NewOrder | ReplaceOrder:
    """Return a copy of an order or replace with the given fields of OrderOptions set. Its other options are kept."""
    current = request.attributes.options if isinstance(request, NewOrder) else request.options
    changed = replace(current or OrderOptions(), **options)
    if changed == OrderOptions():
        return request
    if isinstance(request, NewOrder):
        return replace(request, attributes=replace(request.attributes, options=changed))
    return replace(request, options=changed)


def is_request(record: SessionRecord) -> bool:
    """Return whether an unwrapped record came from a member's message rather than from the gateway itself."""
    if isinstance(record, MassStatusRequest):
        return record.scope != MassScope.AT_LOGON
    return isinstance(record, Request)

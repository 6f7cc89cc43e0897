"""Records of the `tape` stream: the output of a symbol partition's matcher.

Each record has a `cause` (the partition position of the input record) and an `ordinal` among that cause's reports;
together they form the ExecID. `transact_time` is the cause's sequencing time. `order_position` is the position of the
record that entered the order, and forms the OrderID. A response carries the request's session, sequence index and
MsgSeqNum. A participant's records are forwarded to it unchanged, except for Trade.
"""

from typing import NamedTuple

from exchange.records.codec import Notional
from exchange.records.trading.reference_data import Units

STREAM = "tape"


class OrderAccepted(NamedTuple):
    """An order was accepted. Any immediate fills, and the cancel of a remainder, follow in later records.

    Carries the fields of the order's first ExecutionReport. `quantity` is in lots; `price` is in ticks, or None.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    sequence_index: int
    msg_seq_num: int
    order_position: int
    cl_ord_id: str
    account: str | None
    symbol: str
    units: Units
    side: int
    order_type: int
    time_in_force: int
    quantity: int
    price: int | None


class OrderRejected(NamedTuple):
    """An order was rejected. It still has an OrderID, derived from `cause`.

    `units` and the fields from `order_type` to `price` are None if the gateway could not convert the order or the
    symbol is unknown to the partition.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    sequence_index: int
    msg_seq_num: int
    cl_ord_id: str
    account: str | None
    symbol: str
    units: Units | None
    side: int
    order_type: int | None
    time_in_force: int | None
    quantity: int | None
    price: int | None
    reject_reason: int
    detail: str


class TradeHalf(NamedTuple):
    """One order's side of a trade, with the order's state after it.

    `cumulative` and `leaves` in lots; `notional` is the sum of price times quantity over the order's fills, in ticks
    times lots, so that AvgPx is exact.
    """

    participant: str
    session: str
    order_position: int
    cl_ord_id: str
    account: str | None
    side: int
    order_type: int
    time_in_force: int
    quantity: int
    price: int | None
    cumulative: int
    leaves: int
    notional: Notional


class Trade(NamedTuple):
    """Two orders crossed: `maker` rested, `taker` is the cause. `number` counts the trades of this cause from 1.

    `ordinal` is the maker's report, `ordinal + 1` the taker's. `price` in ticks is the maker's, `quantity` in lots.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    number: int
    symbol: str
    units: Units
    price: int
    quantity: int
    maker: TradeHalf
    taker: TradeHalf


class OrderCanceled(NamedTuple):
    """An order was canceled before it was completely filled.

    `session` entered the order. `requester`, `sequence_index`, `msg_seq_num` and `cl_ord_id` identify the cancel
    request, and are all None for an unsolicited cancel (see `reason`). If the reason is MASS_CANCEL, the request may
    cover more orders, and its response is a MassCanceled.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    requester: str | None
    sequence_index: int | None
    msg_seq_num: int | None
    cl_ord_id: str | None
    order_position: int
    order_cl_ord_id: str
    account: str | None
    symbol: str
    units: Units
    side: int
    order_type: int
    time_in_force: int
    quantity: int
    price: int | None
    cumulative: int
    notional: Notional
    reason: int


class RequestRejected(NamedTuple):
    """A cancel or replace was rejected.

    `order_position`, `ord_status` (an OrdStatus) and `account` describe the order, and are None if it is unknown.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    sequence_index: int
    msg_seq_num: int
    cl_ord_id: str
    orig_cl_ord_id: str
    order_position: int | None
    ord_status: int | None
    account: str | None
    reject_reason: int
    detail: str


class CancelRejected(RequestRejected):
    """A cancel was rejected."""

    __slots__ = ()


class ReplaceRejected(RequestRejected):
    """A replace was rejected."""

    __slots__ = ()


class OrderReplaced(NamedTuple):
    """An order was replaced. The fields hold its new attributes and ClOrdID; any resulting trades follow.

    `session` entered the order. `requester`, `sequence_index` and `msg_seq_num` identify the request. `orig_cl_ord_id`
    is the previous ClOrdID. `quantity` is the new total, or the cumulative quantity if that is greater, in which case
    `leaves` is 0 and the order is filled. `keeps_priority` is whether the order kept its time priority.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    requester: str
    sequence_index: int
    msg_seq_num: int
    cl_ord_id: str
    orig_cl_ord_id: str
    order_position: int
    account: str | None
    symbol: str
    units: Units
    side: int
    order_type: int
    time_in_force: int
    quantity: int
    price: int | None
    cumulative: int
    leaves: int
    notional: Notional
    keeps_priority: bool


class OrderExpired(NamedTuple):
    """A Day order expired. The cause is the first clock tick at or after the end of the trading day."""

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    order_position: int
    cl_ord_id: str
    account: str | None
    symbol: str
    units: Units
    side: int
    order_type: int
    time_in_force: int
    quantity: int
    price: int | None
    cumulative: int
    notional: Notional


class OrderRestated(NamedTuple):
    """A GTC order carries over unchanged to the next trading day. The cause is the clock tick that ended the day.

    Restatements follow all of that day's expiries.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    order_position: int
    cl_ord_id: str
    account: str | None
    symbol: str
    units: Units
    side: int
    order_type: int
    time_in_force: int
    quantity: int
    price: int | None
    cumulative: int
    leaves: int
    notional: Notional


class OrderStatus(NamedTuple):
    """The response to a status request from `session`. The order is unchanged.

    `ord_status` is an OrdStatus, `cl_ord_id` the order's latest ClOrdID, and `request_id` the request's
    OrdStatusReqID(790).
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    sequence_index: int
    msg_seq_num: int
    request_id: str | None
    order_position: int
    cl_ord_id: str
    account: str | None
    symbol: str
    units: Units
    side: int
    order_type: int
    time_in_force: int
    quantity: int
    price: int | None
    cumulative: int
    leaves: int
    notional: Notional
    ord_status: int


class StatusUnknown(NamedTuple):
    """A status request matched none of the participant's live or remembered orders. The fields echo the request."""

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    sequence_index: int
    msg_seq_num: int
    request_id: str | None
    cl_ord_id: str
    symbol: str
    side: int
    reject_reason: int


class OrderListed(OrderStatus):
    """One live order that matches a MassStatusRequest. `request_id` is the MassStatusReqID(584)."""

    __slots__ = ()


class MassResponse(NamedTuple):
    """Ends this partition's response to a mass request. The per-order reports precede it.

    The fields from `sequence_index` to `targets` echo the request, so any one response identifies the request and the
    other partitions that will respond. `orders` is the number of orders that this partition canceled or listed.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    sequence_index: int
    msg_seq_num: int
    request_id: str
    scope: int
    symbol: str | None
    side: int | None
    whole_participant: bool
    targets: tuple[str, ...]
    orders: int
    reject_reason: int | None
    detail: str


class MassCanceled(MassResponse):
    """The response to a MassCancel."""

    __slots__ = ()


class MassStatusReported(MassResponse):
    """The response to a MassStatusRequest."""

    __slots__ = ()


class ConnectionStateReported(NamedTuple):
    """This partition's view of a session's connection. Follows each connection record and cancel on disconnect.

    `fencing_token` identifies the session's latest known connection. `canceled_for` is the token of the latest
    connection for which cancel on disconnect ran here, or 0. `good_till_cancel` is whether that included GTC orders.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    fencing_token: int
    canceled_for: int
    good_till_cancel: bool


class InstrumentStateChanged(NamedTuple):
    """An instrument was halted or resumed by the operator's command `cause`."""

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    symbol: str
    halted: bool


class CommandRejected(NamedTuple):
    """An operator command was rejected with `reject_reason`."""

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    reject_reason: int
    detail: str


class InputRejected(NamedTuple):
    """An input record was malformed. This appears on the tape only; no member is notified."""

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    stream: str
    detail: str

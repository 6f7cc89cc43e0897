"""Records of the `tape` stream: everything a symbol partition's matcher decided.

Each names its cause (the partition position of the input record) and an ordinal among the reports of that cause, which
together make the ExecID; `transact_time` is the cause's sequencing time. OrderPosition is the position of the order's
own input record, which makes the OrderID. Records that answer a request carry the request's session, epoch and
MsgSeqNum. All but Trade travel to the participant unchanged.
"""

from typing import NamedTuple

from exchange.records.codec import Notional
from exchange.records.trading.reference_data import Units

STREAM = "tape"


class OrderAccepted(NamedTuple):
    """An order was taken. Nothing is filled yet: it trades at once, rests or ends in the records that follow.

    The first FIX fields of a report on the order follow; `quantity` in lots, `price` in ticks or None.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    session_epoch: int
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
    """An order was not taken. Its position is the cause's own: a rejected order has an id too.

    `units` and the terms that need them, from `order_type` to `price`, are None where the gateway could not convert the
    order, or the partition does not have the symbol.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    session_epoch: int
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
    """An order ended before it was filled.

    `requester` is the session that asked, with the epoch and MsgSeqNum of its request and the request's ClOrdID in
    `cl_ord_id`; all four are None when nobody asked (`reason` says why it ended). `session` entered the order. With the
    reason MASS_CANCEL the request has further orders, and a MassCanceled answers it.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    requester: str | None
    session_epoch: int | None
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
    """A request on an order changed nothing.

    `order_position`, `ord_status`, an OrdStatus, and `account` are the order's, and None when it is not known.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    session_epoch: int
    msg_seq_num: int
    cl_ord_id: str
    orig_cl_ord_id: str
    order_position: int | None
    ord_status: int | None
    account: str | None
    reject_reason: int
    detail: str


class CancelRejected(RequestRejected):
    """A cancel changed nothing."""

    __slots__ = ()


class ReplaceRejected(RequestRejected):
    """A replacement changed nothing."""

    __slots__ = ()


class OrderReplaced(NamedTuple):
    """An order took new terms, which the fields give, and a new ClOrdID; what it trades with them follows.

    `requester`, `session_epoch` and `msg_seq_num` are of the request, `session` entered the order. `orig_cl_ord_id` is
    the id that the order had. `quantity` is the new total, or what had traded if that is more: then `leaves` is 0 and
    the order has ended, filled. `keeps_priority` says that it kept its place in the book.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    requester: str
    session_epoch: int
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
    """A Day order ended with its trading day: the cause is the first tick at or after the day's end."""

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
    """A good-till-cancel order lives on into the next trading day, unchanged: the cause is the tick that ended the day.

    It comes behind all that ended with the day.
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
    """What a member asked about an order; nothing has changed. `session` asked.

    `ord_status` is an OrdStatus; `cl_ord_id` is the latest that the order has. `request_id` is the request's own
    OrdStatusReqID(790).
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    session_epoch: int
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
    """A status request named no order that is remembered for the participant; the fields are the request's own."""

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    session_epoch: int
    msg_seq_num: int
    request_id: str | None
    cl_ord_id: str
    symbol: str
    side: int
    reject_reason: int


class OrderListed(OrderStatus):
    """One live order among those that a MassStatusRequest asked about; `request_id` is its MassStatusReqID(584)."""

    __slots__ = ()


class MassAnswer(NamedTuple):
    """This partition has answered a request on many orders: all that it has to say of it stands before this record.

    The fields from `session_epoch` to `targets` are the request's own, so that whoever reads one answer knows what was
    asked, and whose answers are to come. `orders` counts those that were canceled or told of here.
    """

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    session_epoch: int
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


class MassCanceled(MassAnswer):
    """The answer to a MassCancel."""

    __slots__ = ()


class MassStatusReported(MassAnswer):
    """The answer to a MassStatusRequest."""

    __slots__ = ()


class ConnectionStateReported(NamedTuple):
    """What this partition makes of a session's presence: the answer to each record about it, and said when it cancels.

    `fencing_token` is the latest presence that the session has had here. `canceled_for` is the latest for whose
    disconnect its orders were canceled here, 0 for none; `good_till_cancel` says whether such orders went, too.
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
    """A command of the operator changed nothing; `reject_reason` says why."""

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    reject_reason: int
    detail: str


class InputRejected(NamedTuple):
    """A record in an order stream was none that a gateway writes. Nobody is told but the tape's readers."""

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    stream: str
    detail: str

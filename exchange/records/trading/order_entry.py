"""Records of the `orders/<participant>/<session>` streams: member requests.

The stream name identifies the participant and session. Each record carries the sequence index and MsgSeqNum of its FIX
message, which together identify the message permanently (architecture, sessions).
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import Any, NamedTuple

from exchange.records.kinds import Kind
from exchange.records.trading.reject_reasons import RejectReason

NO_ORDER = -1
"""The order position of a ClOrdID that never identified an order, or of a malformed OrderID(37)."""


def is_request(fields: tuple[Any, ...]) -> bool:
    """Return whether an order stream record came from a member's message rather than from the gateway itself."""
    if fields[0] == Kind.MASS_STATUS_REQUEST and fields[4] == MassScope.AT_LOGON:
        return False
    return Kind.POSS_DUP_REQUEST <= int(fields[0]) < Kind.INSTRUMENT_ADDED


class Side(IntEnum):
    """FIX Side(54)."""

    BUY = 1
    SELL = 2
    SELL_SHORT = 5
    SELL_SHORT_EXEMPT = 6


BOOK_SIDES: Mapping[int, int] = {int(side): int(Side.BUY if side is Side.BUY else Side.SELL) for side in Side}
"""Maps each supported Side to BUY or SELL. A short sale matches as a sell and keeps its own value in reports."""

SIDE_CODES: Mapping[int, bytes] = dict(enumerate(b"1 2 3 4 5 6 7 8 9 A B C D E F G".split(), 1))
"""Every Side(54) of FIX 4.4, keyed by the integer stored in records. Rejects echo unsupported sides too."""


class OrdStatus(IntEnum):
    """FIX OrdStatus(39). Each value is the FIX character read as a hexadecimal digit."""

    NEW = 0
    """Live, with no fills."""
    PARTLY_FILLED = 1
    """Live, with at least one fill."""
    FILLED = 2
    """Completely filled."""
    CANCELED = 4
    """Canceled before it was completely filled."""
    EXPIRED = 12
    """Expired at the end of the trading day (39=C)."""


class OrderType(IntEnum):
    """FIX OrdType(40)."""

    MARKET = 1
    LIMIT = 2


class TimeInForce(IntEnum):
    """FIX TimeInForce(59)."""

    DAY = 0
    GOOD_TILL_CANCEL = 1
    IMMEDIATE_OR_CANCEL = 3
    FILL_OR_KILL = 4


class MassScope(IntEnum):
    """The supported values of FIX MassCancelRequestType(530) and MassStatusReqType(585)."""

    AT_LOGON = 0
    """All orders of a session that has just logged on. Only the gateway can request this scope."""
    SYMBOL = 1
    ALL = 7


class NewOrder(NamedTuple):
    """NewOrderSingle(D), converted. `quantity` in lots, `price` in ticks (None for a market order)."""

    kind: int
    sequence_index: int
    msg_seq_num: int
    cl_ord_id: str
    account: str | None
    symbol: str
    side: int
    order_type: int
    time_in_force: int
    quantity: int
    price: int | None


class CancelOrder(NamedTuple):
    """OrderCancelRequest(F). Identifies the order by `order_position` (from OrderID(37)) or by `orig_cl_ord_id`.

    `order_position` is None if OrderID(37) was absent, and NO_ORDER if it is malformed or from another partition.
    """

    kind: int
    sequence_index: int
    msg_seq_num: int
    cl_ord_id: str
    orig_cl_ord_id: str
    order_position: int | None
    symbol: str
    side: int


class ReplaceOrder(NamedTuple):
    """OrderCancelReplaceRequest(G), converted. Identifies the order like a CancelOrder.

    `quantity` is the order's new total in lots, including fills; `price` in ticks. `account`, `time_in_force`,
    `quantity` and `price` are None if the message omits them: the order keeps its current value.
    """

    kind: int
    sequence_index: int
    msg_seq_num: int
    cl_ord_id: str
    orig_cl_ord_id: str
    order_position: int | None
    account: str | None
    symbol: str
    side: int
    order_type: int
    time_in_force: int | None
    quantity: int | None
    price: int | None


class StatusRequest(NamedTuple):
    """OrderStatusRequest(H). Identifies the order by `order_position` (from OrderID(37)) or by `cl_ord_id`.

    `request_id` is OrdStatusReqID(790), echoed in the response. A request with an unroutable symbol goes to the
    session's home partition, where the symbol is also unknown.
    """

    kind: int
    sequence_index: int
    msg_seq_num: int
    request_id: str | None
    cl_ord_id: str
    order_position: int | None
    symbol: str
    side: int


class InvalidOrder(NamedTuple):
    """A NewOrderSingle(D) that the gateway could not route or convert. The matcher rejects it with `reject_reason`.

    Written to the session's home symbol partition, so that the reject has IDs, a drop copy and an audit trail. `symbol`
    and `detail` hold text from the message.
    """

    kind: int
    sequence_index: int
    msg_seq_num: int
    cl_ord_id: str
    account: str | None
    symbol: str
    side: int
    reject_reason: int
    detail: str


class InvalidRequest(NamedTuple):
    """A cancel or replace that the gateway could not route or convert. The matcher rejects it with `reject_reason`.

    Written to the symbol's partition, so that the reject carries the order's status, or to the home partition if the
    symbol is unknown. Identifies the order like a CancelOrder. `symbol` and `detail` hold text from the message.
    """

    kind: int
    sequence_index: int
    msg_seq_num: int
    cl_ord_id: str
    orig_cl_ord_id: str
    order_position: int | None
    symbol: str
    side: int
    reject_reason: int
    detail: str


class InvalidCancel(InvalidRequest):
    """An invalid OrderCancelRequest(F)."""

    __slots__ = ()


class InvalidReplace(InvalidRequest):
    """An invalid OrderCancelReplaceRequest(G)."""

    __slots__ = ()


class MassRequest(NamedTuple):
    """A mass cancel or mass status request. The same record is written to each symbol partition in `targets`.

    `request_id` is echoed in the response. `scope` is the value of tag 530 or 585: a MassScope, or an unsupported
    value. `symbol` and `side` are filters. `whole_participant` selects the orders of all the participant's sessions
    instead of this session's only. If the gateway set `reject_reason`, the home partition rejects the request.
    """

    kind: int
    sequence_index: int
    msg_seq_num: int
    request_id: str
    scope: int
    symbol: str | None
    side: int | None
    whole_participant: bool
    targets: tuple[str, ...]
    reject_reason: int | None
    detail: str


class MassCancel(MassRequest):
    """OrderMassCancelRequest(q); `request_id` is its ClOrdID(11)."""

    __slots__ = ()


class MassStatusRequest(MassRequest):
    """OrderMassStatusRequest(AF); `request_id` is its MassStatusReqID(584)."""

    __slots__ = ()


class ScopedStatusRequest(NamedTuple):
    """A status request from a drop-copy session whose scope covers only some of a participant's orders.

    Only orders for one of `accounts`, or entered by one of `sessions`, are visible to it. `request_payload` is an
    encoded StatusRequest or MassStatusRequest.
    """

    kind: int
    sequence_index: int
    msg_seq_num: int
    accounts: tuple[str, ...]
    sessions: tuple[str, ...]
    request_payload: bytes


class PossDupRequest(NamedTuple):
    """A new order or replace that the member flagged with PossDupFlag(43) or PossResend(97).

    `request` holds the fields of the wrapped record, whose ClOrdID, account and symbol are repeated here.
    `orig_sending_time` and `sending_time` are in nanoseconds UTC by the member's clock; `orig_sending_time` is None
    without PossDupFlag. The request is rejected if it was first sent more than `stale_after` nanoseconds earlier; 0
    disables this check. `poss_resend` is PossResend(97)=Y.
    """

    kind: int
    sequence_index: int
    msg_seq_num: int
    cl_ord_id: str
    account: str | None
    symbol: str
    orig_sending_time: int | None
    sending_time: int
    stale_after: int
    poss_resend: bool
    request: tuple[Any, ...]


def new_order(
    sequence_index: int,
    msg_seq_num: int,
    cl_ord_id: str,
    account: str | None,
    symbol: str,
    side: int,
    order_type: int,
    time_in_force: int,
    quantity: int,
    price: int | None,
) -> NewOrder:
    """Build a NewOrder record."""
    return NewOrder(
        Kind.NEW_ORDER, sequence_index, msg_seq_num, cl_ord_id, account, symbol, side, order_type, time_in_force,
        quantity, price,
    )  # fmt: skip


def cancel_order(
    sequence_index: int,
    msg_seq_num: int,
    cl_ord_id: str,
    orig_cl_ord_id: str,
    order_position: int | None,
    symbol: str,
    side: int,
) -> CancelOrder:
    """Build a CancelOrder record."""
    return CancelOrder(
        Kind.CANCEL_ORDER, sequence_index, msg_seq_num, cl_ord_id, orig_cl_ord_id, order_position, symbol, side
    )


def replace_order(
    sequence_index: int,
    msg_seq_num: int,
    cl_ord_id: str,
    orig_cl_ord_id: str,
    order_position: int | None,
    account: str | None,
    symbol: str,
    side: int,
    order_type: int,
    time_in_force: int | None,
    quantity: int | None,
    price: int | None,
) -> ReplaceOrder:
    """Build a ReplaceOrder record."""
    return ReplaceOrder(
        Kind.REPLACE_ORDER, sequence_index, msg_seq_num, cl_ord_id, orig_cl_ord_id, order_position, account, symbol,
        side, order_type, time_in_force, quantity, price,
    )  # fmt: skip


def status_request(
    sequence_index: int,
    msg_seq_num: int,
    request_id: str | None,
    cl_ord_id: str,
    order_position: int | None,
    symbol: str,
    side: int,
) -> StatusRequest:
    """Build a StatusRequest record."""
    return StatusRequest(
        Kind.STATUS_REQUEST, sequence_index, msg_seq_num, request_id, cl_ord_id, order_position, symbol, side
    )


def invalid_order(
    sequence_index: int,
    msg_seq_num: int,
    cl_ord_id: str,
    account: str | None,
    symbol: str,
    side: int,
    reject_reason: RejectReason,
    detail: str,
) -> InvalidOrder:
    """Build an InvalidOrder record."""
    return InvalidOrder(
        Kind.INVALID_ORDER, sequence_index, msg_seq_num, cl_ord_id, account, symbol, side, int(reject_reason), detail
    )


def invalid_cancel(
    sequence_index: int,
    msg_seq_num: int,
    cl_ord_id: str,
    orig_cl_ord_id: str,
    order_position: int | None,
    symbol: str,
    side: int,
    reject_reason: RejectReason,
    detail: str,
) -> InvalidCancel:
    """Build an InvalidCancel record."""
    return InvalidCancel(
        Kind.INVALID_CANCEL, sequence_index, msg_seq_num, cl_ord_id, orig_cl_ord_id, order_position, symbol, side,
        int(reject_reason), detail,
    )  # fmt: skip


def invalid_replace(
    sequence_index: int,
    msg_seq_num: int,
    cl_ord_id: str,
    orig_cl_ord_id: str,
    order_position: int | None,
    symbol: str,
    side: int,
    reject_reason: RejectReason,
    detail: str,
) -> InvalidReplace:
    """Build an InvalidReplace record."""
    return InvalidReplace(
        Kind.INVALID_REPLACE, sequence_index, msg_seq_num, cl_ord_id, orig_cl_ord_id, order_position, symbol, side,
        int(reject_reason), detail,
    )  # fmt: skip


def mass_cancel(
    sequence_index: int,
    msg_seq_num: int,
    cl_ord_id: str,
    scope: int,
    symbol: str | None,
    side: int | None,
    whole_participant: bool,
    targets: tuple[str, ...],
    reject_reason: RejectReason | None = None,
    detail: str = "",
) -> MassCancel:
    """Build a MassCancel record."""
    return MassCancel(
        Kind.MASS_CANCEL, sequence_index, msg_seq_num, cl_ord_id, scope, symbol, side, whole_participant, targets,
        reject_reason, detail,
    )  # fmt: skip


def mass_status_request(
    sequence_index: int,
    msg_seq_num: int,
    request_id: str,
    scope: int,
    symbol: str | None,
    side: int | None,
    whole_participant: bool,
    targets: tuple[str, ...],
    reject_reason: RejectReason | None = None,
    detail: str = "",
) -> MassStatusRequest:
    """Build a MassStatusRequest record."""
    return MassStatusRequest(
        Kind.MASS_STATUS_REQUEST, sequence_index, msg_seq_num, request_id, scope, symbol, side, whole_participant,
        targets, reject_reason, detail,
    )  # fmt: skip


def scoped_status_request(
    sequence_index: int, msg_seq_num: int, accounts: tuple[str, ...], sessions: tuple[str, ...], request_payload: bytes
) -> ScopedStatusRequest:
    """Build a ScopedStatusRequest record."""
    return ScopedStatusRequest(
        Kind.SCOPED_STATUS_REQUEST, sequence_index, msg_seq_num, accounts, sessions, request_payload
    )


def poss_dup_request(
    account: str | None,
    symbol: str,
    orig_sending_time: int | None,
    sending_time: int,
    stale_after: int,
    poss_resend: bool,
    request: tuple[Any, ...],
) -> PossDupRequest:
    """Build a PossDupRequest record, with the sequence index, MsgSeqNum and ClOrdID of `request`."""
    _, sequence_index, msg_seq_num, cl_ord_id = request[:4]
    return PossDupRequest(
        Kind.POSS_DUP_REQUEST, sequence_index, msg_seq_num, cl_ord_id, account, symbol, orig_sending_time,
        sending_time, stale_after, poss_resend, request,
    )  # fmt: skip


def order_stream(participant: str, session: str) -> str:
    """Return the name of a FIX session's order stream."""
    return f"orders/{participant}/{session}"

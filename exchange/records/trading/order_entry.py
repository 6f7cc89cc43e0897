"""Records of the streams `orders/<participant>/<session>`: what members ask for.

The stream's name says which participant and session ask; each record carries the session epoch and MsgSeqNum of the
FIX message it came from, which together name it for ever (architecture, sessions).
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import Any, NamedTuple

from exchange.records.kinds import Kind
from exchange.records.trading.reject_reasons import RejectReason

NO_ORDER = -1
"""An order position that no order has: of an id that never named one, or of an OrderID(37) of no known form."""


def is_request(fields: tuple[Any, ...]) -> bool:
    """Whether a record of an order stream is a member's message, and not one that the gateway has written by itself."""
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
    """FIX OrdStatus(39), whose characters are hexadecimal digits here."""

    NEW = 0
    """Lives and has not traded."""
    PARTLY_FILLED = 1
    """Lives and has traded."""
    FILLED = 2
    """Traded in full."""
    CANCELED = 4
    """Ended before."""
    EXPIRED = 12
    """Ended with its day: the character C."""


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
    """FIX MassCancelRequestType(530) and MassStatusReqType(585), as far as the venue offers them."""

    AT_LOGON = 0
    """All orders of a session that has logged on. No member can ask for it: the gateway does."""
    SYMBOL = 1
    ALL = 7


class NewOrder(NamedTuple):
    """NewOrderSingle(D), converted. `quantity` in lots, `price` in ticks (None for a market order)."""

    kind: int
    session_epoch: int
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
    """OrderCancelRequest(F). Names its order by `order_position` (from OrderID(37)) or by `orig_cl_ord_id`.

    `order_position` is None when OrderID(37) was absent; an OrderID of another partition or of no known form is
    NO_ORDER.
    """

    kind: int
    session_epoch: int
    msg_seq_num: int
    cl_ord_id: str
    orig_cl_ord_id: str
    order_position: int | None
    symbol: str
    side: int


class ReplaceOrder(NamedTuple):
    """OrderCancelReplaceRequest(G), converted. Names its order as a CancelOrder does.

    `quantity` is the order's new total in lots, what has traded included; `price` in ticks. `account`, `time_in_force`,
    `quantity` and `price` are None if the message omits them: the order keeps its current value.
    """

    kind: int
    session_epoch: int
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
    """OrderStatusRequest(H). Names its order by `order_position` (from OrderID(37)) or by `cl_ord_id`.

    `request_id` is OrdStatusReqID(790), to be given back. A symbol that the gateway cannot route is asked for in the
    session's home partition, which does not know it either.
    """

    kind: int
    session_epoch: int
    msg_seq_num: int
    request_id: str | None
    cl_ord_id: str
    order_position: int | None
    symbol: str
    side: int


class InvalidOrder(NamedTuple):
    """A NewOrderSingle(D) that the gateway could not route or convert; the matcher rejects it with `reject_reason`.

    Written to the session's home symbol partition, so that the rejection has ids, a copy and an audit.
    `symbol` and `detail` are the message's own text.
    """

    kind: int
    session_epoch: int
    msg_seq_num: int
    cl_ord_id: str
    account: str | None
    symbol: str
    side: int
    reject_reason: int
    detail: str


class InvalidRequest(NamedTuple):
    """A request on an order that could not be routed or converted; the matcher rejects it with `reject_reason`.

    Written to its symbol's partition if there is one, so that the answer has the order's state, else to the home one.
    Names its order as a CancelOrder does; `symbol` and `detail` are the message's own text.
    """

    kind: int
    session_epoch: int
    msg_seq_num: int
    cl_ord_id: str
    orig_cl_ord_id: str
    order_position: int | None
    symbol: str
    side: int
    reject_reason: int
    detail: str


class InvalidCancel(InvalidRequest):
    """An OrderCancelRequest(F)."""

    __slots__ = ()


class InvalidReplace(InvalidRequest):
    """An OrderCancelReplaceRequest(G)."""

    __slots__ = ()


class MassRequest(NamedTuple):
    """A request on many orders: the same record in each of `targets`, the symbol partitions that are to answer it.

    `request_id` is given back. `scope` is what 530 or 585 said: a MassScope, or what is rejected. `symbol` and `side`
    narrow it. `whole_participant` says that the orders of all the participant's sessions are meant, not only those that
    this session entered. With a `reject_reason` the gateway has found what is wrong, and the home partition rejects it.
    """

    kind: int
    session_epoch: int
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
    """What a drop copy asks that does not have the whole participant: answered as if it had no other orders than these.

    They name one of `accounts`, or one of `sessions` entered them. `question` is the payload of a StatusRequest or of
    a MassStatusRequest.
    """

    kind: int
    session_epoch: int
    msg_seq_num: int
    accounts: tuple[str, ...]
    sessions: tuple[str, ...]
    question: bytes


class PossDupRequest(NamedTuple):
    """A new order or a replacement of which the member says that it has sent it before, or may have.

    `request` are the fields of the record that it would be otherwise; its ClOrdID, account and symbol stand here too.
    By the member's clock it was `first_sent` and now `sent_again`, in nanoseconds UTC; `first_sent` is None for what it
    does not know to have sent. A request first sent longer than `stale_after` nanoseconds before is rejected; 0: none
    is. `may_be_known` is PossResend(97)=Y.
    """

    kind: int
    session_epoch: int
    msg_seq_num: int
    cl_ord_id: str
    account: str | None
    symbol: str
    first_sent: int | None
    sent_again: int
    stale_after: int
    may_be_known: bool
    request: tuple[Any, ...]


def new_order(
    session_epoch: int,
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
    """A NewOrder with its kind filled in."""
    return NewOrder(
        Kind.NEW_ORDER, session_epoch, msg_seq_num, cl_ord_id, account, symbol, side, order_type, time_in_force,
        quantity, price,
    )  # fmt: skip


def cancel_order(
    session_epoch: int,
    msg_seq_num: int,
    cl_ord_id: str,
    orig_cl_ord_id: str,
    order_position: int | None,
    symbol: str,
    side: int,
) -> CancelOrder:
    """A CancelOrder with its kind filled in."""
    return CancelOrder(
        Kind.CANCEL_ORDER, session_epoch, msg_seq_num, cl_ord_id, orig_cl_ord_id, order_position, symbol, side
    )


def replace_order(
    session_epoch: int,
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
    """A ReplaceOrder with its kind filled in."""
    return ReplaceOrder(
        Kind.REPLACE_ORDER, session_epoch, msg_seq_num, cl_ord_id, orig_cl_ord_id, order_position, account, symbol,
        side, order_type, time_in_force, quantity, price,
    )  # fmt: skip


def status_request(
    session_epoch: int,
    msg_seq_num: int,
    request_id: str | None,
    cl_ord_id: str,
    order_position: int | None,
    symbol: str,
    side: int,
) -> StatusRequest:
    """A StatusRequest with its kind filled in."""
    return StatusRequest(
        Kind.STATUS_REQUEST, session_epoch, msg_seq_num, request_id, cl_ord_id, order_position, symbol, side
    )


def invalid_order(
    session_epoch: int,
    msg_seq_num: int,
    cl_ord_id: str,
    account: str | None,
    symbol: str,
    side: int,
    reject_reason: RejectReason,
    detail: str,
) -> InvalidOrder:
    """An InvalidOrder with its kind filled in."""
    return InvalidOrder(
        Kind.INVALID_ORDER, session_epoch, msg_seq_num, cl_ord_id, account, symbol, side, int(reject_reason), detail
    )


def invalid_cancel(
    session_epoch: int,
    msg_seq_num: int,
    cl_ord_id: str,
    orig_cl_ord_id: str,
    order_position: int | None,
    symbol: str,
    side: int,
    reject_reason: RejectReason,
    detail: str,
) -> InvalidCancel:
    """An InvalidCancel with its kind filled in."""
    return InvalidCancel(
        Kind.INVALID_CANCEL, session_epoch, msg_seq_num, cl_ord_id, orig_cl_ord_id, order_position, symbol, side,
        int(reject_reason), detail,
    )  # fmt: skip


def invalid_replace(
    session_epoch: int,
    msg_seq_num: int,
    cl_ord_id: str,
    orig_cl_ord_id: str,
    order_position: int | None,
    symbol: str,
    side: int,
    reject_reason: RejectReason,
    detail: str,
) -> InvalidReplace:
    """An InvalidReplace with its kind filled in."""
    return InvalidReplace(
        Kind.INVALID_REPLACE, session_epoch, msg_seq_num, cl_ord_id, orig_cl_ord_id, order_position, symbol, side,
        int(reject_reason), detail,
    )  # fmt: skip


def mass_cancel(
    session_epoch: int,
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
    """A MassCancel with its kind filled in."""
    return MassCancel(
        Kind.MASS_CANCEL, session_epoch, msg_seq_num, cl_ord_id, scope, symbol, side, whole_participant, targets,
        reject_reason, detail,
    )  # fmt: skip


def mass_status_request(
    session_epoch: int,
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
    """A MassStatusRequest with its kind filled in."""
    return MassStatusRequest(
        Kind.MASS_STATUS_REQUEST, session_epoch, msg_seq_num, request_id, scope, symbol, side, whole_participant,
        targets, reject_reason, detail,
    )  # fmt: skip


def scoped_status_request(
    session_epoch: int, msg_seq_num: int, accounts: tuple[str, ...], sessions: tuple[str, ...], question: bytes
) -> ScopedStatusRequest:
    """A ScopedStatusRequest with its kind filled in."""
    return ScopedStatusRequest(Kind.SCOPED_STATUS_REQUEST, session_epoch, msg_seq_num, accounts, sessions, question)


def sent_again(
    account: str | None,
    symbol: str,
    first_sent: int | None,
    sent_again: int,
    stale_after: int,
    may_be_known: bool,
    request: tuple[Any, ...],
) -> PossDupRequest:
    """A PossDupRequest with its kind and the head of its request filled in."""
    _, session_epoch, msg_seq_num, cl_ord_id = request[:4]
    return PossDupRequest(
        Kind.POSS_DUP_REQUEST, session_epoch, msg_seq_num, cl_ord_id, account, symbol, first_sent, sent_again, stale_after,
        may_be_known, request,
    )  # fmt: skip


def order_stream(participant: str, session: str) -> str:
    """The order-entry stream of one FIX session."""
    return f"orders/{participant}/{session}"

"""The bytes of the tape records that are not on the path of every order. Pure.

Each is made of its cause (position and sequencing time), of whom it answers, and of the order it is about.
"""

from typing import Any, NamedTuple

from exchange.records.codec import encode, encode_with_notional
from exchange.records.kinds import Kind
from exchange.records.trading import trade_tape
from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.reference_data import Units
from exchange.records.trading.reject_reasons import RejectReason
from exchange.symbol_partition.book.order_attributes import (
    ACCOUNT,
    CL_ORD_ID,
    ORDER_POSITION,
    QUANTITY,
    SESSION,
    OrderAttributes,
)
from exchange.symbol_partition.book.order_book import Order
from exchange.symbol_partition.matching.cl_ord_ids import ClOrdIds
from exchange.symbol_partition.matching.connection_tracker import ConnectionState
from exchange.symbol_partition.matching.order_lookup import ResolvedOrder

_ORDER_CANCELED = int(Kind.ORDER_CANCELED)
_ORDER_REPLACED = int(Kind.ORDER_REPLACED)
_ORDER_EXPIRED = int(Kind.ORDER_EXPIRED)
_ORDER_RESTATED = int(Kind.ORDER_RESTATED)
_ORDER_REJECTED = int(Kind.ORDER_REJECTED)
_ORDER_STATUS = int(Kind.ORDER_STATUS)
_ORDER_LISTED = int(Kind.ORDER_LISTED)
_ANSWERS_TO_MANY = {
    int(Kind.MASS_CANCEL): int(Kind.MASS_CANCELED),
    int(Kind.MASS_STATUS_REQUEST): int(Kind.MASS_STATUS_REPORTED),
}
_NO_TERMS = (None, None, None, None)

Requester = tuple[str | None, int | None, int | None, str | None]
"""A requester's session, session epoch, MsgSeqNum and ClOrdID; all None when no member asked."""

NOBODY: Requester = (None, None, None, None)


class Cause(NamedTuple):
    """The input record that something follows from."""

    position: int
    now: int


class OrderSource(NamedTuple):
    """An order stream: who speaks there. `ids` is None while the participant is unknown to the reference data."""

    participant: str
    session: str
    ids: ClOrdIds | None


def canceled(
    cause: Cause, ordinal: int, asked: Requester, symbol: str, units: Units, order: Order, reason: CancelReason
) -> bytes:
    """An OrderCanceled of an order that has just left the book, or never rested."""
    participant, session, order_position, cl_ord_id, account, side, order_type, time_in_force, quantity, price = (
        order.terms
    )
    # The order of the fields is that of OrderCanceled.
    return encode_with_notional(
        (
            _ORDER_CANCELED, cause.position, ordinal, cause.now, participant, session, *asked, order_position,
            cl_ord_id, account, symbol, units, side, order_type, time_in_force, quantity, price,
            quantity - order.leaves, order.notional, int(reason),
        )
    )  # fmt: skip


def replaced(
    cause: Cause,
    source: OrderSource,
    fields: tuple[Any, ...],
    units: Units,
    target: ResolvedOrder,
    terms: OrderAttributes,
    keeps_priority: bool,
) -> bytes:
    """An OrderReplaced. `fields` are the ReplaceOrder's, `terms` the new ones; the target is as it was before."""
    _, session_epoch, msg_seq_num = fields[:3]
    # The order of the fields is that of OrderReplaced.
    return encode_with_notional(
        (
            _ORDER_REPLACED, cause.position, 0, cause.now, source.participant, terms[SESSION], source.session,
            session_epoch, msg_seq_num, terms[CL_ORD_ID], target.terms[CL_ORD_ID], target.position, terms[ACCOUNT],
            target.symbol, units, *terms[ACCOUNT + 1 :], target.cumulative, terms[QUANTITY] - target.cumulative,
            target.notional, keeps_priority,
        )
    )  # fmt: skip


def expired(cause: Cause, ordinal: int, symbol: str, units: Units, order: Order) -> bytes:
    """An OrderExpired of an order that has just left the book."""
    terms = order.terms
    # The order of the fields is that of OrderExpired: a terms' first, with the instrument behind the account.
    return encode_with_notional(
        (
            _ORDER_EXPIRED, cause.position, ordinal, cause.now, *terms[: ACCOUNT + 1], symbol, units,
            *terms[ACCOUNT + 1 :], terms[QUANTITY] - order.leaves, order.notional,
        )
    )  # fmt: skip


def restated(cause: Cause, ordinal: int, symbol: str, units: Units, order: Order) -> bytes:
    """An OrderRestated of an order that stays in the book."""
    terms = order.terms
    # The order of the fields is that of OrderRestated, which begins as OrderExpired does.
    return encode_with_notional(
        (
            _ORDER_RESTATED, cause.position, ordinal, cause.now, *terms[: ACCOUNT + 1], symbol, units,
            *terms[ACCOUNT + 1 :], terms[QUANTITY] - order.leaves, order.leaves, order.notional,
        )
    )  # fmt: skip


def status(cause: Cause, source: OrderSource, fields: tuple[Any, ...], units: Units, target: ResolvedOrder) -> bytes:
    """An OrderStatus: what the StatusRequest whose fields these are asked for."""
    _, session_epoch, msg_seq_num, request_id = fields[:4]
    terms = target.terms
    leaves = 0 if target.order is None else target.order.leaves
    # The order of the fields is that of OrderStatus: a terms' from the order's position on, with the instrument.
    return encode_with_notional(
        (
            _ORDER_STATUS, cause.position, 0, cause.now, source.participant, source.session, session_epoch,
            msg_seq_num, request_id, *terms[ORDER_POSITION : ACCOUNT + 1], target.symbol, units,
            *terms[ACCOUNT + 1 :], target.cumulative, leaves, target.notional, target.state,
        )
    )  # fmt: skip


def listed(
    cause: Cause, ordinal: int, source: OrderSource, fields: tuple[Any, ...], units: Units, target: ResolvedOrder
) -> bytes:
    """An OrderListed of a live order, for the MassStatusRequest whose fields these are."""
    _, session_epoch, msg_seq_num, request_id = fields[:4]
    terms = target.terms
    assert target.order is not None
    return encode_with_notional(
        (
            _ORDER_LISTED, cause.position, ordinal, cause.now, source.participant, source.session, session_epoch,
            msg_seq_num, request_id, *terms[ORDER_POSITION : ACCOUNT + 1], target.symbol, units,
            *terms[ACCOUNT + 1 :], target.cumulative, target.order.leaves, target.notional, target.state,
        )
    )  # fmt: skip


def mass_answered(
    cause: Cause,
    ordinal: int,
    source: OrderSource,
    fields: tuple[Any, ...],
    orders: int,
    reject_reason: RejectReason | None = None,
    detail: str = "",
) -> bytes:
    """A MassCanceled or a MassStatusReported, by the kind of the request whose fields these are."""
    return encode(
        (
            _ANSWERS_TO_MANY[fields[0]], cause.position, ordinal, cause.now, source.participant, source.session,
            *fields[1:9], orders, None if reject_reason is None else int(reject_reason), detail,
        )
    )  # fmt: skip


def connection_state_reported(
    cause: Cause, ordinal: int, participant: str, session: str, presence: ConnectionState
) -> bytes:
    """A ConnectionStateReported."""
    return encode(
        trade_tape.ConnectionStateReported(
            kind=int(Kind.CONNECTION_STATE_REPORTED),
            cause=cause.position,
            ordinal=ordinal,
            transact_time=cause.now,
            participant=participant,
            session=session,
            fencing_token=presence.fencing_token,
            canceled_for=presence.canceled_for,
            good_till_cancel=presence.canceled_good_till_cancel,
        )
    )


def status_unknown(cause: Cause, source: OrderSource, fields: tuple[Any, ...], reject_reason: RejectReason) -> bytes:
    """A StatusUnknown that answers the StatusRequest whose fields these are."""
    _, session_epoch, msg_seq_num, request_id, cl_ord_id, _, symbol, side = fields
    return encode(
        trade_tape.StatusUnknown(
            kind=int(Kind.STATUS_UNKNOWN),
            cause=cause.position,
            ordinal=0,
            transact_time=cause.now,
            participant=source.participant,
            session=source.session,
            session_epoch=session_epoch,
            msg_seq_num=msg_seq_num,
            request_id=request_id,
            cl_ord_id=cl_ord_id,
            symbol=symbol,
            side=side,
            reject_reason=int(reject_reason),
        )
    )


def order_rejected(
    cause: Cause,
    source: OrderSource,
    fields: tuple[Any, ...],
    units: Units | None,
    reject_reason: RejectReason,
    detail: str,
) -> bytes:
    """An OrderRejected. Without `units` the fields may be an InvalidOrder's, which begins as a NewOrder does."""
    _, session_epoch, msg_seq_num, cl_ord_id, account, symbol, side = fields[:7]
    # The order of the fields is that of OrderRejected.
    return encode(
        (
            _ORDER_REJECTED, cause.position, 0, cause.now, source.participant, source.session, session_epoch,
            msg_seq_num, cl_ord_id, account, symbol, units, side, *(_NO_TERMS if units is None else fields[7:]),
            int(reject_reason), detail,
        )
    )  # fmt: skip


def request_rejected(
    kind: Kind,
    cause: Cause,
    source: OrderSource,
    fields: tuple[Any, ...],
    target: ResolvedOrder | None,
    reject_reason: RejectReason,
    detail: str,
) -> bytes:
    """A CancelRejected or a ReplaceRejected, by `kind`. The fields are those of a request, all of which begin alike."""
    _, session_epoch, msg_seq_num, cl_ord_id, orig_cl_ord_id = fields[:5]
    order = (None, None, None) if target is None else (target.position, target.state, target.terms[ACCOUNT])
    return encode(
        (
            int(kind), cause.position, 0, cause.now, source.participant, source.session, session_epoch,
            msg_seq_num, cl_ord_id, orig_cl_ord_id, *order, int(reject_reason), detail,
        )
    )  # fmt: skip


def input_rejected(cause: Cause, stream: str, detail: str = "not a record that a writer of this stream makes") -> bytes:
    """An InputRejected."""
    return encode(
        trade_tape.InputRejected(
            kind=int(Kind.INPUT_REJECTED),
            cause=cause.position,
            ordinal=0,
            transact_time=cause.now,
            stream=stream,
            detail=detail,
        )
    )


def instrument_state_changed(cause: Cause, symbol: str, halted: bool) -> bytes:
    """An InstrumentStateChanged."""
    return encode(
        trade_tape.InstrumentStateChanged(
            int(Kind.INSTRUMENT_STATE_CHANGED), cause.position, 0, cause.now, symbol, halted
        )
    )


def command_rejected(cause: Cause, reject_reason: RejectReason, detail: str) -> bytes:
    """A CommandRejected."""
    return encode(
        trade_tape.CommandRejected(int(Kind.COMMAND_REJECTED), cause.position, 0, cause.now, int(reject_reason), detail)
    )

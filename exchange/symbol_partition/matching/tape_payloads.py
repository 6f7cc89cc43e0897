"""Encodes the tape records other than OrderAccepted and Trade, which the matcher encodes inline. Sans-I/O.

Each record combines its cause (position and sequencing time), the requester and the order.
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
_MASS_RESPONSE_KINDS = {
    int(Kind.MASS_CANCEL): int(Kind.MASS_CANCELED),
    int(Kind.MASS_STATUS_REQUEST): int(Kind.MASS_STATUS_REPORTED),
}
_NO_ATTRIBUTES = (None, None, None, None)

Requester = tuple[str | None, int | None, int | None, str | None]
"""The session, sequence index, MsgSeqNum and ClOrdID of a request. All are None for an unsolicited report."""

UNSOLICITED: Requester = (None, None, None, None)


class Cause(NamedTuple):
    """The position and sequencing time of the input record being processed."""

    position: int
    now: int


class OrderSource(NamedTuple):
    """The participant and session of an order stream. `ids` is None if the participant is not in the reference data."""

    participant: str
    session: str
    ids: ClOrdIds | None


def canceled(
    cause: Cause, ordinal: int, requester: Requester, symbol: str, units: Units, order: Order, reason: CancelReason
) -> bytes:
    """Encode an OrderCanceled for an order that has just left the book or never rested."""
    participant, session, order_position, cl_ord_id, account, side, order_type, time_in_force, quantity, price = (
        order.attributes
    )
    # Field order must match OrderCanceled.
    return encode_with_notional(
        (
            _ORDER_CANCELED, cause.position, ordinal, cause.now, participant, session, *requester, order_position,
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
    attributes: OrderAttributes,
    keeps_priority: bool,
) -> bytes:
    """Encode an OrderReplaced from the ReplaceOrder's `fields`, the old state `target` and the new `attributes`."""
    _, sequence_index, msg_seq_num = fields[:3]
    # Field order must match OrderReplaced.
    return encode_with_notional(
        (
            _ORDER_REPLACED, cause.position, 0, cause.now, source.participant, attributes[SESSION], source.session,
            sequence_index, msg_seq_num, attributes[CL_ORD_ID], target.attributes[CL_ORD_ID], target.position,
            attributes[ACCOUNT], target.symbol, units, *attributes[ACCOUNT + 1 :], target.cumulative,
            attributes[QUANTITY] - target.cumulative, target.notional, keeps_priority,
        )
    )  # fmt: skip


def expired(cause: Cause, ordinal: int, symbol: str, units: Units, order: Order) -> bytes:
    """Encode an OrderExpired for an order that has just left the book."""
    attributes = order.attributes
    # Field order must match OrderExpired: the order's attributes, with the instrument after the account.
    return encode_with_notional(
        (
            _ORDER_EXPIRED, cause.position, ordinal, cause.now, *attributes[: ACCOUNT + 1], symbol, units,
            *attributes[ACCOUNT + 1 :], attributes[QUANTITY] - order.leaves, order.notional,
        )
    )  # fmt: skip


def restated(cause: Cause, ordinal: int, symbol: str, units: Units, order: Order) -> bytes:
    """Encode an OrderRestated for an order that stays in the book."""
    attributes = order.attributes
    # Field order must match OrderRestated, which has the same leading fields as OrderExpired.
    return encode_with_notional(
        (
            _ORDER_RESTATED, cause.position, ordinal, cause.now, *attributes[: ACCOUNT + 1], symbol, units,
            *attributes[ACCOUNT + 1 :], attributes[QUANTITY] - order.leaves, order.leaves, order.notional,
        )
    )  # fmt: skip


def status(cause: Cause, source: OrderSource, fields: tuple[Any, ...], units: Units, target: ResolvedOrder) -> bytes:
    """Encode an OrderStatus in response to the StatusRequest in `fields`."""
    _, sequence_index, msg_seq_num, request_id = fields[:4]
    attributes = target.attributes
    leaves = 0 if target.order is None else target.order.leaves
    # Field order must match OrderStatus: the attributes from the order position on, plus the instrument.
    return encode_with_notional(
        (
            _ORDER_STATUS, cause.position, 0, cause.now, source.participant, source.session, sequence_index,
            msg_seq_num, request_id, *attributes[ORDER_POSITION : ACCOUNT + 1], target.symbol, units,
            *attributes[ACCOUNT + 1 :], target.cumulative, leaves, target.notional, target.ord_status,
        )
    )  # fmt: skip


def listed(
    cause: Cause, ordinal: int, source: OrderSource, fields: tuple[Any, ...], units: Units, target: ResolvedOrder
) -> bytes:
    """Encode an OrderListed for a live order, in response to the MassStatusRequest in `fields`."""
    _, sequence_index, msg_seq_num, request_id = fields[:4]
    attributes = target.attributes
    assert target.order is not None
    return encode_with_notional(
        (
            _ORDER_LISTED, cause.position, ordinal, cause.now, source.participant, source.session, sequence_index,
            msg_seq_num, request_id, *attributes[ORDER_POSITION : ACCOUNT + 1], target.symbol, units,
            *attributes[ACCOUNT + 1 :], target.cumulative, target.order.leaves, target.notional, target.ord_status,
        )
    )  # fmt: skip


def mass_response(
    cause: Cause,
    ordinal: int,
    source: OrderSource,
    fields: tuple[Any, ...],
    orders: int,
    reject_reason: RejectReason | None = None,
    detail: str = "",
) -> bytes:
    """Encode a MassCanceled or MassStatusReported, depending on the kind of request in `fields`."""
    return encode(
        (
            _MASS_RESPONSE_KINDS[fields[0]], cause.position, ordinal, cause.now, source.participant, source.session,
            *fields[1:9], orders, None if reject_reason is None else int(reject_reason), detail,
        )
    )  # fmt: skip


def connection_state_reported(
    cause: Cause, ordinal: int, participant: str, session: str, connection: ConnectionState
) -> bytes:
    """Encode a ConnectionStateReported."""
    return encode(
        trade_tape.ConnectionStateReported(
            kind=int(Kind.CONNECTION_STATE_REPORTED),
            cause=cause.position,
            ordinal=ordinal,
            transact_time=cause.now,
            participant=participant,
            session=session,
            fencing_token=connection.fencing_token,
            canceled_for=connection.canceled_for,
            good_till_cancel=connection.canceled_good_till_cancel,
        )
    )


def status_unknown(cause: Cause, source: OrderSource, fields: tuple[Any, ...], reject_reason: RejectReason) -> bytes:
    """Encode a StatusUnknown in response to the StatusRequest in `fields`."""
    _, sequence_index, msg_seq_num, request_id, cl_ord_id, _, symbol, side = fields
    return encode(
        trade_tape.StatusUnknown(
            kind=int(Kind.STATUS_UNKNOWN),
            cause=cause.position,
            ordinal=0,
            transact_time=cause.now,
            participant=source.participant,
            session=source.session,
            sequence_index=sequence_index,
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
    """Encode an OrderRejected. `fields` is a NewOrder or, if `units` is None, may be an InvalidOrder."""
    _, sequence_index, msg_seq_num, cl_ord_id, account, symbol, side = fields[:7]
    # Field order must match OrderRejected.
    return encode(
        (
            _ORDER_REJECTED, cause.position, 0, cause.now, source.participant, source.session, sequence_index,
            msg_seq_num, cl_ord_id, account, symbol, units, side, *(_NO_ATTRIBUTES if units is None else fields[7:]),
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
    """Encode a CancelRejected or ReplaceRejected, according to `kind`. Both requests have the same leading fields."""
    _, sequence_index, msg_seq_num, cl_ord_id, orig_cl_ord_id = fields[:5]
    order = (None, None, None) if target is None else (target.position, target.ord_status, target.attributes[ACCOUNT])
    return encode(
        (
            int(kind), cause.position, 0, cause.now, source.participant, source.session, sequence_index,
            msg_seq_num, cl_ord_id, orig_cl_ord_id, *order, int(reject_reason), detail,
        )
    )  # fmt: skip


def input_rejected(cause: Cause, stream: str, detail: str = "not a record that a writer of this stream makes") -> bytes:
    """Encode an InputRejected."""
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
    """Encode an InstrumentStateChanged."""
    return encode(
        trade_tape.InstrumentStateChanged(
            int(Kind.INSTRUMENT_STATE_CHANGED), cause.position, 0, cause.now, symbol, halted
        )
    )


def command_rejected(cause: Cause, reject_reason: RejectReason, detail: str) -> bytes:
    """Encode a CommandRejected."""
    return encode(
        trade_tape.CommandRejected(int(Kind.COMMAND_REJECTED), cause.position, 0, cause.now, int(reject_reason), detail)
    )

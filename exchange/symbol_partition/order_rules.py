"""The rules a request must pass, without state: what a gateway writes, and what an order may ask for.

Rejections are named in the order of `RejectReason`'s members: of several that hold, the first is given (architecture,
rule 10).
"""

from collections.abc import Mapping
from itertools import product
from typing import Any, Protocol

from msgpack import unpackb

from exchange.records.kinds import Kind
from exchange.records.trading.connection_state import (
    DisconnectCompleted,
    GatewayAlive,
    SessionConnected,
    SessionDisconnected,
)
from exchange.records.trading.order_entry import BOOK_SIDES, SIDE_CODES, OrderType, TimeInForce
from exchange.records.trading.reject_reasons import RejectReason

LARGEST_INT = 2**63 - 1
"""No int in a record is larger, except a Notional, so that any reader can keep it in 64 bits, signed."""

LONGEST_PAYLOAD = 65_536
"""Bytes of one input payload. A longer one is rejected unread: no text in a record can be longer than its payload.

The longest tell which accounts a drop copy has: a back office may have thousands.
"""

MARKET = int(OrderType.MARKET)
LIMIT = int(OrderType.LIMIT)
GOOD_TILL_CANCEL = int(TimeInForce.GOOD_TILL_CANCEL)
FILL_OR_KILL = int(TimeInForce.FILL_OR_KILL)

_TIMES_IN_FORCE = tuple(int(time_in_force) for time_in_force in TimeInForce)
_RESTING_TIMES_IN_FORCE = (None, int(TimeInForce.DAY), GOOD_TILL_CANCEL)
_REJECTION_NUMBERS = tuple(int(reject_reason) for reject_reason in RejectReason)
_NOTHING = (0,)


def _types(*fields: type | tuple[type, ...]) -> frozenset[tuple[type, ...]]:
    """Every sequence of types that fields may have, each of which has one type or one of several."""
    return frozenset(product(*(field if isinstance(field, tuple) else (field,) for field in fields)))


_INT_OR_NONE = (int, type(None))
_STR_OR_NONE = (str, type(None))
_HEAD = (int, int, int)
"""Kind, session epoch, MsgSeqNum."""
_REPLACE_ORDER = _types(*_HEAD, str, str, _INT_OR_NONE, _STR_OR_NONE, str, int, int, *[_INT_OR_NONE] * 3)
_STATUS_REQUEST = _types(*_HEAD, _STR_OR_NONE, str, _INT_OR_NONE, str, int)
_INVALID_ORDER = _types(*_HEAD, str, _STR_OR_NONE, str, int, int, str)
_INVALID_REQUEST = _types(*_HEAD, str, str, _INT_OR_NONE, str, int, int, str)
_MASS_REQUEST = _types(*_HEAD, str, int, _STR_OR_NONE, _INT_OR_NONE, bool, tuple, _INT_OR_NONE, str)
_PRESENCES: Mapping[int, tuple[type, ...]] = {
    int(Kind.SESSION_CONNECTED): (*_HEAD, int, str, int, bool, int, bool),
    int(Kind.SESSION_DISCONNECTED): (*_HEAD, int, bool),
    int(Kind.DISCONNECT_COMPLETED): (*_HEAD, int, bool),
}
_GATEWAY_ALIVE = (int, int)


class Limits(Protocol):
    """What an instrument says of the orders it takes: prices in ticks, `largest_order` in lots."""

    largest_order: int
    halted: bool
    lowest_price: int
    highest_price: int


def decode_input(payload: bytes) -> tuple[Any, ...]:
    """The fields of a payload of an input stream, (0,) for anything that is not an array with a first field."""
    if len(payload) > LONGEST_PAYLOAD:
        return _NOTHING
    try:
        fields = unpackb(payload, use_list=False)
    except Exception:  # msgpack raises a dozen kinds; none is more than "malformed"
        return _NOTHING
    return fields if type(fields) is tuple and fields else _NOTHING


# The types of fields are compared exactly: a bool is no int here.


def is_new_order(fields: tuple[Any, ...]) -> bool:
    """Whether the fields are those of a NewOrder that a gateway can have written."""
    if len(fields) != 11:
        return False
    kind, session_epoch, msg_seq_num, cl_ord_id, account, symbol, side, order_type, time_in_force, quantity, price = (
        fields
    )
    return (
        type(kind) is int
        and type(session_epoch) is int
        and type(msg_seq_num) is int
        and type(cl_ord_id) is str
        and (account is None or type(account) is str)
        and type(symbol) is str
        and type(side) is int
        and type(order_type) is int
        and type(time_in_force) is int
        and type(quantity) is int
        and (price is None or type(price) is int)
        and 0 <= session_epoch <= LARGEST_INT
        and 0 <= msg_seq_num <= LARGEST_INT
        and side in BOOK_SIDES
    )


def is_cancel_order(fields: tuple[Any, ...]) -> bool:
    """Whether the fields are those of a CancelOrder that a gateway can have written."""
    if len(fields) != 8:
        return False
    kind, session_epoch, msg_seq_num, cl_ord_id, orig_cl_ord_id, order_position, symbol, side = fields
    return (
        type(kind) is int
        and type(session_epoch) is int
        and type(msg_seq_num) is int
        and type(cl_ord_id) is str
        and type(orig_cl_ord_id) is str
        and (order_position is None or type(order_position) is int)
        and type(symbol) is str
        and type(side) is int
        and 0 <= session_epoch <= LARGEST_INT
        and 0 <= msg_seq_num <= LARGEST_INT
        and side in BOOK_SIDES
    )


def is_replace_order(fields: tuple[Any, ...]) -> bool:
    """Whether the fields are those of a ReplaceOrder that a gateway can have written."""
    return _has_types(fields, _REPLACE_ORDER) and fields[8] in BOOK_SIDES


def is_status_request(fields: tuple[Any, ...]) -> bool:
    """Whether the fields are those of a StatusRequest that a gateway can have written."""
    return _has_types(fields, _STATUS_REQUEST) and fields[7] in SIDE_CODES


def is_invalid_order(fields: tuple[Any, ...]) -> bool:
    """Whether the fields are those of an InvalidOrder that a gateway can have written."""
    return _has_types(fields, _INVALID_ORDER) and _is_rejected(*fields[-3:-1])


def is_invalid_request(fields: tuple[Any, ...]) -> bool:
    """Whether the fields are those of an InvalidCancel or an InvalidReplace, which are alike."""
    return _has_types(fields, _INVALID_REQUEST) and _is_rejected(*fields[-3:-1])


def is_mass_request(fields: tuple[Any, ...]) -> bool:
    """Whether the fields are those of a MassCancel or a MassStatusRequest, which are alike."""
    if not _has_types(fields, _MASS_REQUEST):
        return False
    scope, _, side, _, targets, reject_reason, _ = fields[4:]
    return (
        0 <= scope <= LARGEST_INT
        and (side is None or side in BOOK_SIDES)
        and all(type(target) is str for target in targets)
        and (reject_reason is None or reject_reason in _REJECTION_NUMBERS)
    )


def decode_presence(fields: tuple[Any, ...]) -> SessionConnected | SessionDisconnected | DisconnectCompleted | None:
    """The record about a session's presence that a gateway has written with these fields, None if it is none."""
    if type(fields[0]) is not int or tuple(map(type, fields)) != _PRESENCES.get(fields[0]) or not _are_counts(fields):
        return None
    if fields[0] == Kind.SESSION_CONNECTED:
        return SessionConnected(*fields)
    return SessionDisconnected(*fields) if fields[0] == Kind.SESSION_DISCONNECTED else DisconnectCompleted(*fields)


def decode_gateway_alive(payload: bytes) -> GatewayAlive | None:
    """The record in a payload of a gateway's own stream, None if it is none that a gateway writes."""
    fields = decode_input(payload)
    if fields[0] != Kind.GATEWAY_ALIVE or tuple(map(type, fields)) != _GATEWAY_ALIVE or not _are_counts(fields):
        return None
    return GatewayAlive(*fields)


def _are_counts(fields: tuple[Any, ...]) -> bool:
    """Whether all ints among the fields can be kept in 64 bits, signed, and none is negative."""
    return all(0 <= field <= LARGEST_INT for field in fields if type(field) is int)


def _has_types(fields: tuple[Any, ...], types: frozenset[tuple[type, ...]]) -> bool:
    """Whether the fields have one of the sequences of types, and a proper session epoch and MsgSeqNum."""
    return tuple(map(type, fields)) in types and has_head(fields)


def has_head(fields: tuple[Any, ...]) -> bool:
    """Whether fields that begin with three ints have a proper session epoch and MsgSeqNum."""
    return bool(0 <= fields[1] <= LARGEST_INT and 0 <= fields[2] <= LARGEST_INT)


def _is_rejected(side: int, reject_reason: int) -> bool:
    # The side is only passed on here.
    return 0 <= side <= LARGEST_INT and reject_reason in _REJECTION_NUMBERS


def validate_terms(
    order_type: int, time_in_force: int, price: int | None, quantity: int, limits: Limits
) -> RejectReason | None:
    """Why an order for a known instrument is rejected, None if it is not.

    `price` in ticks, `quantity` in lots. A market order's price is not looked at: it has none.
    """
    if order_type == LIMIT:
        if time_in_force not in _TIMES_IN_FORCE:
            return RejectReason.UNSUPPORTED_TIME_IN_FORCE
        if price is None:
            return RejectReason.PRICE_MISSING
        if not 0 < price <= LARGEST_INT:
            return RejectReason.PRICE_MALFORMED
    elif order_type != MARKET:
        return RejectReason.UNSUPPORTED_ORDER_TYPE
    elif time_in_force not in _TIMES_IN_FORCE:
        return RejectReason.UNSUPPORTED_TIME_IN_FORCE
    if quantity <= 0:
        return RejectReason.QUANTITY_MALFORMED
    if quantity > limits.largest_order:
        return RejectReason.QUANTITY_TOO_LARGE
    return None


def validate_replacement_terms(
    order_type: int, time_in_force: int | None, price: int | None, quantity: int | None, limits: Limits
) -> RejectReason | None:
    """Why new terms for an order of a known instrument are rejected, None if they are not.

    What is replaced rests in the book, so that its new terms must be able to: a limit, good for the day or till
    canceled. `time_in_force`, `price` and `quantity` are None when the order keeps its own.
    """
    if order_type != LIMIT:
        return RejectReason.UNSUPPORTED_ORDER_TYPE
    if time_in_force not in _RESTING_TIMES_IN_FORCE:
        return RejectReason.UNSUPPORTED_TIME_IN_FORCE
    # A value that the order keeps was validated on entry. One tick and one lot are always valid and stand in for it.
    price = 1 if price is None else price
    quantity = 1 if quantity is None else quantity
    return validate_terms(order_type, GOOD_TILL_CANCEL, price, quantity, limits)


def validate_the_moment(price: int | None, limits: Limits) -> RejectReason | None:
    """Why nothing of this price may enter the book now, None if it may. A market order has no price to judge."""
    if limits.halted:
        return RejectReason.INSTRUMENT_HALTED
    if price is not None and not limits.lowest_price <= price <= limits.highest_price:
        return RejectReason.PRICE_OUTSIDE_BAND
    return None

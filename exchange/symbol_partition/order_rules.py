"""Stateless validation of input records and order attributes.

Checks follow the declaration order of `RejectReason`: if several fail, the first is reported (architecture, rule 10).
"""

from collections.abc import Mapping
from itertools import product
from typing import Any, Protocol

from msgpack import unpackb

from exchange.records.codec import MAX_INT, MAX_PAYLOAD_BYTES
from exchange.records.kinds import Kind
from exchange.records.trading.connection_state import (
    DisconnectCompleted,
    GatewayAlive,
    SessionConnected,
    SessionDisconnected,
)
from exchange.records.trading.order_entry import BOOK_SIDES, SIDE_CODES, OrderType, TimeInForce
from exchange.records.trading.reject_reasons import RejectReason

MARKET = int(OrderType.MARKET)
LIMIT = int(OrderType.LIMIT)
GOOD_TILL_CANCEL = int(TimeInForce.GOOD_TILL_CANCEL)
FILL_OR_KILL = int(TimeInForce.FILL_OR_KILL)

_TIMES_IN_FORCE = tuple(int(time_in_force) for time_in_force in TimeInForce)
_RESTING_TIMES_IN_FORCE = (None, int(TimeInForce.DAY), GOOD_TILL_CANCEL)
_REJECT_CODES = tuple(int(reject_reason) for reject_reason in RejectReason)
_MALFORMED = (0,)


def _types(*fields: type | tuple[type, ...]) -> frozenset[tuple[type, ...]]:
    """Return every allowed combination of field types. Each argument is a type or a tuple of alternatives."""
    return frozenset(product(*(field if isinstance(field, tuple) else (field,) for field in fields)))


_INT_OR_NONE = (int, type(None))
_STR_OR_NONE = (str, type(None))
_HEADER = (int, int, int)
"""Kind, sequence index, MsgSeqNum."""
_REPLACE_ORDER = _types(*_HEADER, str, str, _INT_OR_NONE, _STR_OR_NONE, str, int, int, *[_INT_OR_NONE] * 3)
_STATUS_REQUEST = _types(*_HEADER, _STR_OR_NONE, str, _INT_OR_NONE, str, int)
_INVALID_ORDER = _types(*_HEADER, str, _STR_OR_NONE, str, int, int, str)
_INVALID_REQUEST = _types(*_HEADER, str, str, _INT_OR_NONE, str, int, int, str)
_MASS_REQUEST = _types(*_HEADER, str, int, _STR_OR_NONE, _INT_OR_NONE, bool, tuple, _INT_OR_NONE, str)
_CONNECTION_RECORDS: Mapping[int, tuple[type, ...]] = {
    int(Kind.SESSION_CONNECTED): (*_HEADER, int, str, int, bool, int, bool),
    int(Kind.SESSION_DISCONNECTED): (*_HEADER, int, bool),
    int(Kind.DISCONNECT_COMPLETED): (*_HEADER, int, bool),
}
_GATEWAY_ALIVE = (int, int)


class Limits(Protocol):
    """An instrument's order entry limits. Prices are in ticks and `largest_order` is in lots."""

    largest_order: int
    halted: bool
    lowest_price: int
    highest_price: int


def decode_input(payload: bytes) -> tuple[Any, ...]:
    """Decode an input payload. Return (0,) if it is oversized or not a non-empty array."""
    if len(payload) > MAX_PAYLOAD_BYTES:
        return _MALFORMED
    try:
        fields = unpackb(payload, use_list=False)
    except Exception:  # msgpack raises many exception types, all of which mean a malformed payload
        return _MALFORMED
    return fields if type(fields) is tuple and fields else _MALFORMED


# Field types are compared exactly, so a bool is not accepted as an int.


def is_new_order(fields: tuple[Any, ...]) -> bool:
    """Return whether the fields are a well-formed NewOrder."""
    if len(fields) != 11:
        return False
    kind, sequence_index, msg_seq_num, cl_ord_id, account, symbol, side, order_type, time_in_force, quantity, price = (
        fields
    )
    return (
        type(kind) is int
        and type(sequence_index) is int
        and type(msg_seq_num) is int
        and type(cl_ord_id) is str
        and (account is None or type(account) is str)
        and type(symbol) is str
        and type(side) is int
        and type(order_type) is int
        and type(time_in_force) is int
        and type(quantity) is int
        and (price is None or type(price) is int)
        and 0 <= sequence_index <= MAX_INT
        and 0 <= msg_seq_num <= MAX_INT
        and side in BOOK_SIDES
    )


def is_cancel_order(fields: tuple[Any, ...]) -> bool:
    """Return whether the fields are a well-formed CancelOrder."""
    if len(fields) != 8:
        return False
    kind, sequence_index, msg_seq_num, cl_ord_id, orig_cl_ord_id, order_position, symbol, side = fields
    return (
        type(kind) is int
        and type(sequence_index) is int
        and type(msg_seq_num) is int
        and type(cl_ord_id) is str
        and type(orig_cl_ord_id) is str
        and (order_position is None or type(order_position) is int)
        and type(symbol) is str
        and type(side) is int
        and 0 <= sequence_index <= MAX_INT
        and 0 <= msg_seq_num <= MAX_INT
        and side in BOOK_SIDES
    )


def is_replace_order(fields: tuple[Any, ...]) -> bool:
    """Return whether the fields are a well-formed ReplaceOrder."""
    return _has_types(fields, _REPLACE_ORDER) and fields[8] in BOOK_SIDES


def is_status_request(fields: tuple[Any, ...]) -> bool:
    """Return whether the fields are a well-formed StatusRequest."""
    return _has_types(fields, _STATUS_REQUEST) and fields[7] in SIDE_CODES


def is_invalid_order(fields: tuple[Any, ...]) -> bool:
    """Return whether the fields are a well-formed InvalidOrder."""
    return _has_types(fields, _INVALID_ORDER) and _is_valid_reject(*fields[-3:-1])


def is_invalid_request(fields: tuple[Any, ...]) -> bool:
    """Return whether the fields are a well-formed InvalidCancel or InvalidReplace, which share a layout."""
    return _has_types(fields, _INVALID_REQUEST) and _is_valid_reject(*fields[-3:-1])


def is_mass_request(fields: tuple[Any, ...]) -> bool:
    """Return whether the fields are a well-formed MassCancel or MassStatusRequest, which share a layout."""
    if not _has_types(fields, _MASS_REQUEST):
        return False
    scope, _, side, _, targets, reject_reason, _ = fields[4:]
    return (
        0 <= scope <= MAX_INT
        and (side is None or side in BOOK_SIDES)
        and all(type(target) is str for target in targets)
        and (reject_reason is None or reject_reason in _REJECT_CODES)
    )


def decode_connection_record(
    fields: tuple[Any, ...],
) -> SessionConnected | SessionDisconnected | DisconnectCompleted | None:
    """Return the fields as a session connection record, or None if they are not a well-formed one."""
    if (
        type(fields[0]) is not int
        or tuple(map(type, fields)) != _CONNECTION_RECORDS.get(fields[0])
        or not _are_ints_in_range(fields)
    ):
        return None
    if fields[0] == Kind.SESSION_CONNECTED:
        return SessionConnected(*fields)
    return SessionDisconnected(*fields) if fields[0] == Kind.SESSION_DISCONNECTED else DisconnectCompleted(*fields)


def decode_gateway_alive(payload: bytes) -> GatewayAlive | None:
    """Decode a gateway heartbeat. Return None if the payload is malformed."""
    fields = decode_input(payload)
    if fields[0] != Kind.GATEWAY_ALIVE or tuple(map(type, fields)) != _GATEWAY_ALIVE or not _are_ints_in_range(fields):
        return None
    return GatewayAlive(*fields)


def _are_ints_in_range(fields: tuple[Any, ...]) -> bool:
    """Return whether every int field is non-negative and fits in a signed 64-bit integer."""
    return all(0 <= field <= MAX_INT for field in fields if type(field) is int)


def _has_types(fields: tuple[Any, ...], types: frozenset[tuple[type, ...]]) -> bool:
    """Return whether the fields have an allowed combination of types and a valid header."""
    return tuple(map(type, fields)) in types and has_valid_header(fields)


def has_valid_header(fields: tuple[Any, ...]) -> bool:
    """Return whether the sequence index and MsgSeqNum are in range. The first three fields must be ints."""
    return bool(0 <= fields[1] <= MAX_INT and 0 <= fields[2] <= MAX_INT)


def _is_valid_reject(side: int, reject_reason: int) -> bool:
    # The side is only echoed, so it need not be a supported one.
    return 0 <= side <= MAX_INT and reject_reason in _REJECT_CODES


def validate_order_attributes(
    order_type: int, time_in_force: int, price: int | None, quantity: int, limits: Limits
) -> RejectReason | None:
    """Validate a new order for a known instrument. Return the reject reason, or None if it is valid.

    `price` is in ticks and is ignored for a market order. `quantity` is in lots.
    """
    if order_type == LIMIT:
        if time_in_force not in _TIMES_IN_FORCE:
            return RejectReason.UNSUPPORTED_TIME_IN_FORCE
        if price is None:
            return RejectReason.PRICE_MISSING
        if not 0 < price <= MAX_INT:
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


def validate_replace_attributes(
    order_type: int, time_in_force: int | None, price: int | None, quantity: int | None, limits: Limits
) -> RejectReason | None:
    """Validate a replace for a known instrument. Return the reject reason, or None if it is valid.

    The order rests in the book, so it must remain a Day or GTC limit order. `time_in_force`, `price` and `quantity` are
    None if unchanged.
    """
    if order_type != LIMIT:
        return RejectReason.UNSUPPORTED_ORDER_TYPE
    if time_in_force not in _RESTING_TIMES_IN_FORCE:
        return RejectReason.UNSUPPORTED_TIME_IN_FORCE
    # A value that the order keeps was validated on entry. One tick and one lot are always valid and stand in for it.
    price = 1 if price is None else price
    quantity = 1 if quantity is None else quantity
    return validate_order_attributes(order_type, GOOD_TILL_CANCEL, price, quantity, limits)


def validate_market_state(price: int | None, limits: Limits) -> RejectReason | None:
    """Check the halt and price band. Return the reject reason, or None. The band does not apply to a market order."""
    if limits.halted:
        return RejectReason.INSTRUMENT_HALTED
    if price is not None and not limits.lowest_price <= price <= limits.highest_price:
        return RejectReason.PRICE_OUTSIDE_BAND
    return None

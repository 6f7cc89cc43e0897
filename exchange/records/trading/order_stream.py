"""Decodes an `orders/<participant>/<session>` stream, which holds member requests and connection state records."""

from collections.abc import Callable

import msgspec

from ordinal.exchange.records.trading.connection_state import DisconnectCompleted, SessionConnected, SessionDisconnected
from ordinal.exchange.records.trading.order_entry import (
    CancelOrder,
    InvalidCancel,
    InvalidOrder,
    InvalidReplace,
    MassCancel,
    MassScope,
    MassStatusRequest,
    NewOrder,
    PossDupRequest,
    ReplaceOrder,
    Request,
    ScopedStatusRequest,
    SessionRecord,
    StatusRequest,
)

OrderStreamPayload = (
    NewOrder
    | CancelOrder
    | ReplaceOrder
    | StatusRequest
    | InvalidOrder
    | InvalidCancel
    | InvalidReplace
    | MassCancel
    | MassStatusRequest
    | ScopedStatusRequest
    | PossDupRequest
    | SessionConnected
    | SessionDisconnected
    | DisconnectCompleted
)

decode_order_stream: Callable[[bytes], OrderStreamPayload] = msgspec.msgpack.Decoder(OrderStreamPayload).decode
"""Decode and validate a record of an order stream. Raises one of DECODE_ERRORS if it is malformed."""


def unwrap(record: OrderStreamPayload) -> SessionRecord:
    """Return the request inside a PossDupRequest or ScopedStatusRequest, and any other record unchanged."""
    return record if isinstance(record, SessionRecord) else record.request


def is_request(record: SessionRecord) -> bool:
    """Return whether an unwrapped record came from a member's message rather than from the gateway itself."""
    if isinstance(record, MassStatusRequest):
        return record.scope != MassScope.AT_LOGON
    return isinstance(record, Request)

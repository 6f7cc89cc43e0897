"""Determines the recipients, cause and reject code of a user stream record. Sans-I/O."""

from typing import Any

from exchange.records.kinds import Kind
from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import (
    CancelRejected,
    OrderCanceled,
    OrderRejected,
    ReplaceRejected,
    StatusUnknown,
)

_SESSION = 5
_SEQUENCE_INDEX = 6
_REQUESTER = 6
_REQUESTER_SEQUENCE_INDEX = 7
_FEED_STATUS_KINDS = (int(Kind.FEED_HEARTBEAT), int(Kind.NOT_DELIVERED))
"""Kinds that describe the completeness of a feed and produce no report."""
_FILL = int(Kind.FILL)
REJECTED_AT = {
    int(Kind.ORDER_REJECTED): OrderRejected._fields.index("reject_reason"),
    int(Kind.CANCEL_REJECTED): CancelRejected._fields.index("reject_reason"),
    int(Kind.REPLACE_REJECTED): ReplaceRejected._fields.index("reject_reason"),
    int(Kind.STATUS_UNKNOWN): StatusUnknown._fields.index("reject_reason"),
}
"""Maps each reject kind to the index of its `reject_reason` field."""
_MASS_RESPONSES = (int(Kind.MASS_CANCELED), int(Kind.MASS_STATUS_REPORTED))
_RESPONSES = frozenset((int(Kind.ORDER_ACCEPTED), int(Kind.ORDER_STATUS), *REJECTED_AT, *_MASS_RESPONSES))
CONTROL_KINDS = frozenset((*_MASS_RESPONSES, int(Kind.CONNECTION_STATE_REPORTED)))
"""Kinds that the gateway consumes instead of reporting.

They contribute to a mass request's response (gateway.sessions.mass_requests) or update the connection state
(gateway.sessions.connection_state).
"""
_ORDER_CANCELED = int(Kind.ORDER_CANCELED)
_REASON = OrderCanceled._fields.index("reason")
_MASS_CANCEL = int(CancelReason.MASS_CANCEL)
_CHANGES = frozenset((_ORDER_CANCELED, int(Kind.ORDER_REPLACED)))


def recipients(fields: tuple[Any, ...]) -> tuple[tuple[str, int | None], ...]:
    """Return (session, sequence index of the request answered, or None) for each recipient of a record.

    Reports go to the session that entered the order, and responses to the requester. Feed status records have no
    recipient. A request has exactly one response record in each symbol partition that received it.
    """
    kind = fields[0]
    if kind == _FILL:
        return ((fields[_SESSION], None),)
    if kind in _RESPONSES:
        return ((fields[_SESSION], fields[_SEQUENCE_INDEX]),)
    if kind in _CHANGES and fields[_REQUESTER] is not None:
        # The response to a mass cancel is a separate record, after those of its orders.
        is_mass_cancel = kind == _ORDER_CANCELED and fields[_REASON] == _MASS_CANCEL
        requester = (fields[_REQUESTER], None if is_mass_cancel else fields[_REQUESTER_SEQUENCE_INDEX])
        return (requester,) if fields[_REQUESTER] == fields[_SESSION] else (requester, (fields[_SESSION], None))
    return () if kind in _FEED_STATUS_KINDS else ((fields[_SESSION], None),)


def cause_of(fields: tuple[Any, ...]) -> int:
    """Return the symbol partition position that caused a user record, or 0 if the record was unreadable."""
    return 0 if fields[0] == Kind.NOT_PROJECTED else int(fields[1])


def rejection_code(fields: tuple[Any, ...]) -> str:
    """Return the reject code of a record whose kind is in REJECTED_AT."""
    return RejectReason(fields[REJECTED_AT[fields[0]]]).name

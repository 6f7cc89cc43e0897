"""Whom a user record is reported to, whose request it answers, and what it rejects. Pure."""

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
_ANSWERED_EPOCH = 6
_REQUESTER = 6
_REQUESTER_EPOCH = 7
_OF_THE_FEED = (int(Kind.FEED_HEARTBEAT), int(Kind.NOT_DELIVERED))
"""Kinds that say how complete a feed is: no report of them."""
_FILL = int(Kind.FILL)
REJECTED_AT = {
    int(Kind.ORDER_REJECTED): OrderRejected._fields.index("reject_reason"),
    int(Kind.CANCEL_REJECTED): CancelRejected._fields.index("reject_reason"),
    int(Kind.REPLACE_REJECTED): ReplaceRejected._fields.index("reject_reason"),
    int(Kind.STATUS_UNKNOWN): StatusUnknown._fields.index("reject_reason"),
}
"""The kinds that reject a request, and where their `reject_reason` stands."""
_ANSWERS_TO_MANY = (int(Kind.MASS_CANCELED), int(Kind.MASS_STATUS_REPORTED))
_ANSWERS = frozenset((int(Kind.ORDER_ACCEPTED), int(Kind.ORDER_STATUS), *REJECTED_AT, *_ANSWERS_TO_MANY))
TAKEN_IN = frozenset((*_ANSWERS_TO_MANY, int(Kind.CONNECTION_STATE_REPORTED)))
"""Kinds that are no report by themselves: the session's gateway takes them in, and says something when it knows all
(gateway.sessions.mass_requests), or writes what follows (gateway.sessions.connection_state)."""
_ORDER_CANCELED = int(Kind.ORDER_CANCELED)
_REASON = OrderCanceled._fields.index("reason")
_MASS_CANCEL = int(CancelReason.MASS_CANCEL)
_CHANGES = frozenset((_ORDER_CANCELED, int(Kind.ORDER_REPLACED)))


def recipients(fields: tuple[Any, ...]) -> tuple[tuple[str, int | None], ...]:
    """The sessions that a record is reported to, each with the session epoch of its request that this answers, or None.

    Reports go to the session that entered the order, answers to the session that asked; what tells of the feed itself
    goes to none. Every request has exactly one record that answers it, in each symbol partition that it was sent to.
    """
    kind = fields[0]
    if kind == _FILL:
        return ((fields[_SESSION], None),)
    if kind in _ANSWERS:
        return ((fields[_SESSION], fields[_ANSWERED_EPOCH]),)
    if kind in _CHANGES and fields[_REQUESTER] is not None:
        # A mass cancel is answered when all of its orders have been.
        is_one_of_many = kind == _ORDER_CANCELED and fields[_REASON] == _MASS_CANCEL
        asked = (fields[_REQUESTER], None if is_one_of_many else fields[_REQUESTER_EPOCH])
        return (asked,) if fields[_REQUESTER] == fields[_SESSION] else (asked, (fields[_SESSION], None))
    return () if kind in _OF_THE_FEED else ((fields[_SESSION], None),)


def cause_of(fields: tuple[Any, ...]) -> int:
    """The position in its symbol partition that a user record tells of; 0 where nobody could read it."""
    return 0 if fields[0] == Kind.NOT_PROJECTED else int(fields[1])


def rejection_code(fields: tuple[Any, ...]) -> str:
    """The code of the rejection that a record of one of the kinds REJECTED_AT tells of."""
    return RejectReason(fields[REJECTED_AT[fields[0]]]).name

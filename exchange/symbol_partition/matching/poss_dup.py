"""Orders and replacements that come again: which records say so, and when one comes too late.

What a member meant some time ago must not come alive when its engine sends it again by itself: the market has moved, or
the member takes its orders for canceled. The age of a request is told by the member's clock alone, which wrote both
times (FIX 4.4 vol. 2, OrigSendingTime).
"""

from collections.abc import Callable, Mapping
from typing import Any

from exchange.records.kinds import Kind
from exchange.records.trading.order_entry import PossDupRequest
from exchange.symbol_partition.order_rules import (
    LARGEST_INT,
    has_head,
    is_invalid_order,
    is_invalid_request,
    is_new_order,
    is_replace_order,
)

ORDERS = (int(Kind.NEW_ORDER), int(Kind.INVALID_ORDER))
"""The kinds of request that enter an order, or would."""

_TYPES = {
    (int, int, int, str, account, str, first_sent, int, int, bool, tuple)
    for account in (str, type(None))
    for first_sent in (int, type(None))
}
_REQUESTS: Mapping[int, Callable[[tuple[Any, ...]], bool]] = {
    int(Kind.NEW_ORDER): is_new_order,
    int(Kind.INVALID_ORDER): is_invalid_order,
    int(Kind.REPLACE_ORDER): is_replace_order,
    int(Kind.INVALID_REPLACE): is_invalid_request,
}


def decode_poss_dup_request(fields: tuple[Any, ...]) -> PossDupRequest | None:
    """The record that a gateway has written with these fields, None if it is none."""
    if fields[0] != Kind.POSS_DUP_REQUEST or tuple(map(type, fields)) not in _TYPES or not has_head(fields):
        return None
    again = PossDupRequest(*fields)
    request = again.request
    times = (again.first_sent or 0, again.sent_again, again.stale_after)
    if not all(0 <= time <= LARGEST_INT for time in times) or not request or type(request[0]) is not int:
        return None
    is_request = _REQUESTS.get(request[0])
    return again if is_request is not None and is_request(request) else None


def is_stale(again: PossDupRequest, now: int, canceled_at: int) -> bool:
    """Whether a request comes too late: too long after it was first sent, or from before a cancel on disconnect.

    `canceled_at` is when the session's orders were last canceled so, 0 for never; `now` the sequencing time. A member's
    clock that is ahead of ours is put right by that.
    """
    if again.first_sent is None:
        return False
    if 0 < again.stale_after < again.sent_again - again.first_sent:
        return True
    return 0 < canceled_at >= again.first_sent - max(0, again.sent_again - now)

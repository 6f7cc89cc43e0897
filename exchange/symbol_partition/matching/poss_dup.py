"""Decodes resent orders and replaces, and detects stale ones.

An old request must not execute when a FIX engine resends it automatically: the market may have moved, or the member may
consider its orders canceled. A request's age is measured on the member's clock alone, which set both timestamps (FIX
4.4 vol. 2, OrigSendingTime).
"""

from collections.abc import Callable, Mapping
from typing import Any

from exchange.records.codec import MAX_INT
from exchange.records.kinds import Kind
from exchange.records.trading.order_entry import PossDupRequest
from exchange.symbol_partition.order_rules import (
    has_valid_header,
    is_invalid_order,
    is_invalid_request,
    is_new_order,
    is_replace_order,
)

NEW_ORDER_KINDS = (int(Kind.NEW_ORDER), int(Kind.INVALID_ORDER))
"""The record kinds of a new order, valid or invalid."""

_TYPES = {
    (int, int, int, str, account, str, orig_sending_time, int, int, bool, tuple)
    for account in (str, type(None))
    for orig_sending_time in (int, type(None))
}
_VALIDATORS: Mapping[int, Callable[[tuple[Any, ...]], bool]] = {
    int(Kind.NEW_ORDER): is_new_order,
    int(Kind.INVALID_ORDER): is_invalid_order,
    int(Kind.REPLACE_ORDER): is_replace_order,
    int(Kind.INVALID_REPLACE): is_invalid_request,
}


def decode_poss_dup_request(fields: tuple[Any, ...]) -> PossDupRequest | None:
    """Return the fields as a PossDupRequest, or None if they are not a well-formed one."""
    if fields[0] != Kind.POSS_DUP_REQUEST or tuple(map(type, fields)) not in _TYPES or not has_valid_header(fields):
        return None
    poss_dup = PossDupRequest(*fields)
    request = poss_dup.request
    times = (poss_dup.orig_sending_time or 0, poss_dup.sending_time, poss_dup.stale_after)
    if not all(0 <= time <= MAX_INT for time in times) or not request or type(request[0]) is not int:
        return None
    is_request = _VALIDATORS.get(request[0])
    return poss_dup if is_request is not None and is_request(request) else None


def is_stale(poss_dup: PossDupRequest, now: int, canceled_at: int) -> bool:
    """Return whether a request was first sent too long ago, or before a cancel on disconnect.

    `canceled_at` is the time of the session's last cancel on disconnect, or 0. `now` is the sequencing time, used to
    correct for a member clock that runs ahead of the venue's.
    """
    if poss_dup.orig_sending_time is None:
        return False
    if 0 < poss_dup.stale_after < poss_dup.sending_time - poss_dup.orig_sending_time:
        return True
    return 0 < canceled_at >= poss_dup.orig_sending_time - max(0, poss_dup.sending_time - now)

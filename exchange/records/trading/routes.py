"""The way back of what answers a member's message, where that came through more than its session.

A desk or a firm behind a hub is named in the header of what it sends, and must stand in the header of what it is told
(FIX 4.4 vol. 1, third-party routing). Most messages have no such thing, and most records nothing to say of it: one that
has, be it a request, a tape record, a TradeHalf or a Fill, ends with it, behind the fields that its class names.
"""

from typing import Any

from exchange.records.codec import encode
from exchange.records.kinds import Kind

Route = bytes
"""The header fields of whatever answers, as FIX has them: `57=DESK-1` and SOH. Empty for none."""

_SCOPED_QUESTION = int(Kind.SCOPED_STATUS_REQUEST)
# How msgpack begins an array of less than 16 fields, and one of more, whose number has two bytes.
_FIX_ARRAY, _ARRAY_16, _MANY_FIELDS = 0x90, 0xDC, 3


def with_route(payload: bytes, route: Route) -> bytes:
    """A record's payload with its way back: whoever adds it need not read the rest."""
    begins = _MANY_FIELDS if payload[0] == _ARRAY_16 else 1
    count = int.from_bytes(payload[1:begins]) if begins > 1 else payload[0] - _FIX_ARRAY
    count += 1
    head = bytes((_FIX_ARRAY + count,)) if count < 16 else bytes((_ARRAY_16,)) + count.to_bytes(2)
    return head + payload[begins:] + encode(route)


def kind_of(payload: bytes) -> int:
    """The kind of a record of ours, which is a byte, without reading the rest."""
    return payload[_MANY_FIELDS if payload[0] == _ARRAY_16 else 1]


def split_route(fields: tuple[Any, ...]) -> tuple[tuple[Any, ...], Route]:
    """What a record's class names, and its way back: of what members ask and are told.

    No other field at the end of those is bytes, but for a question.
    """
    if len(fields) < 2 or type(fields[-1]) is not bytes or fields[0] == _SCOPED_QUESTION:
        return fields, b""
    return fields[:-1], fields[-1]

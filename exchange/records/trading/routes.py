"""Reply routing fields, for messages sent by a desk or through a hub.

Such a message names its originator in the header, and replies must name it too (FIX 4.4 vol. 1, third-party routing).
Most messages have no routing fields, so the route is optional: a request, tape record, TradeHalf or Fill that has one
carries it as an extra field after those that its class declares.
"""

from typing import Any

from exchange.records.codec import encode
from exchange.records.kinds import Kind

Route = bytes
"""The FIX-encoded routing fields of a reply, such as `57=DESK-1` followed by SOH. Empty if there are none."""

_SCOPED_STATUS_REQUEST = int(Kind.SCOPED_STATUS_REQUEST)
# msgpack array headers: one byte for fewer than 16 fields, otherwise a marker and a two-byte count.
_FIX_ARRAY, _ARRAY_16, _ARRAY_16_HEADER_SIZE = 0x90, 0xDC, 3


def with_route(payload: bytes, route: Route) -> bytes:
    """Append a route to an encoded record without decoding it."""
    header_size = _ARRAY_16_HEADER_SIZE if payload[0] == _ARRAY_16 else 1
    count = int.from_bytes(payload[1:header_size]) if header_size > 1 else payload[0] - _FIX_ARRAY
    count += 1
    header = bytes((_FIX_ARRAY + count,)) if count < 16 else bytes((_ARRAY_16,)) + count.to_bytes(2)
    return header + payload[header_size:] + encode(route)


def kind_of(payload: bytes) -> int:
    """Return the kind of a trusted record, which is one byte, without decoding the rest."""
    return payload[_ARRAY_16_HEADER_SIZE if payload[0] == _ARRAY_16 else 1]


def split_route(fields: tuple[Any, ...]) -> tuple[tuple[Any, ...], Route]:
    """Split a request or report into its declared fields and its route.

    The route is recognized by type: only ScopedStatusRequest declares a last field of type bytes.
    """
    if len(fields) < 2 or type(fields[-1]) is not bytes or fields[0] == _SCOPED_STATUS_REQUEST:
        return fields, b""
    return fields[:-1], fields[-1]

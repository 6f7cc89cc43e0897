"""Replies of the echo venue, which returns the orders and security definitions that it receives. Sans-I/O."""

from ordinal.gateway.fix.codec.fields import SOH, Fields, Group
from ordinal.gateway.fix.codec.messages import ApplicationMessage
from ordinal.gateway.fix.dictionary.tags import HEADER_TAGS, NEW_ORDER_SINGLE, POSS_RESEND

SECURITY_DEFINITION = b"d"
ECHOED_TYPES = frozenset((NEW_ORDER_SINGLE, SECURITY_DEFINITION))
"""The application messages that an echo venue accepts. Others are rejected as unsupported."""

REMEMBERED_ORDERS = 100_000
"""The number of most recent ClOrdIDs kept per session."""

_ENVELOPE_TAGS = HEADER_TAGS | {b"93", b"89"}
"""Header and trailer tags, which are not echoed."""


def encode_body(fields: Fields) -> bytes:
    """Encode a message's body in ascending tag order. Group entries stay after their count.

    PossResend(97) is the only header field kept.
    """
    tags = sorted((tag for tag in fields if tag not in _ENVELOPE_TAGS), key=int)
    body = b"".join(b"%b=%b\x01" % (tag, _value(fields[tag])) for tag in tags if tag != b"97")
    return POSS_RESEND + body if fields.get(b"97") == b"Y" else body


def _value(value: bytes) -> bytes:
    return value.removesuffix(SOH) if isinstance(value, Group) else value


class SeenOrders:
    """The ClOrdIDs(11) that a session has sent since its last sequence reset."""

    def __init__(self) -> None:
        self._sequence_index = 0
        self._seen: dict[bytes, None] = {}

    def check_and_add(self, order: ApplicationMessage) -> bool:
        """Record an order's ClOrdID and return whether it had been seen before."""
        if order.sequence_index != self._sequence_index:
            self._sequence_index = order.sequence_index
            self._seen.clear()
        cl_ord_id = order.fields[b"11"]
        seen = cl_ord_id in self._seen
        self._seen[cl_ord_id] = None
        if len(self._seen) > REMEMBERED_ORDERS:
            del self._seen[next(iter(self._seen))]
        return seen


def echo_reply(message: ApplicationMessage, seen: SeenOrders) -> bytes | None:
    """Return the body to send back with the same MsgType(35), or None for a resent duplicate order.

    An order with 97=Y may already have arrived under another MsgSeqNum (FIX 4.4 vol. 2, PossResend).
    """
    if message.msg_type == NEW_ORDER_SINGLE:
        was_seen = seen.check_and_add(message)
        if was_seen and message.fields.get(b"97") == b"Y":
            return None
    return encode_body(message.fields)

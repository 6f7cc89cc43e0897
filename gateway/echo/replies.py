"""What an echo venue answers: the orders and security definitions that it is sent, as they came. Pure."""

from gateway.fix.codec.fields import SOH, Fields
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.tags import GROUPS, HEADER_TAGS, NEW_ORDER_SINGLE, POSS_RESEND

SECURITY_DEFINITION = b"d"
ECHOED_TYPES = frozenset((NEW_ORDER_SINGLE, SECURITY_DEFINITION))
"""All that an echo venue takes; of other application messages its sessions say that they are not supported."""

REMEMBERED_ORDERS = 100_000
"""Of a session's ClOrdIDs so many are known, the newest."""

_SENDER_S_OWN = HEADER_TAGS | {b"93", b"89"}
"""What stands in the header and the trailer."""


def body_of(fields: Fields) -> bytes:
    """The body of a message once more, by ascending tag; the entries of a group stay behind their count.

    PossResend(97) is all that is kept of the header.
    """
    tags = sorted((tag for tag in fields if tag not in _SENDER_S_OWN), key=int)
    body = b"".join(b"%b=%b\x01" % (tag, _value(tag, fields[tag])) for tag in tags if tag != b"97")
    return POSS_RESEND + body if fields.get(b"97") == b"Y" else body


def _value(tag: bytes, value: bytes) -> bytes:
    return value.removesuffix(SOH) if tag in GROUPS else value


class SeenOrders:
    """The ClOrdIDs(11) that a session has sent under its present numbering."""

    def __init__(self) -> None:
        self._session_epoch = 0
        self._seen: dict[bytes, None] = {}

    def has(self, order: ApplicationMessage) -> bool:
        """Whether an order with this ClOrdID has come before; from here on it has."""
        if order.session_epoch != self._session_epoch:
            self._session_epoch = order.session_epoch
            self._seen.clear()
        cl_ord_id = order.fields[b"11"]
        seen = cl_ord_id in self._seen
        self._seen[cl_ord_id] = None
        if len(self._seen) > REMEMBERED_ORDERS:
            del self._seen[next(iter(self._seen))]
        return seen


def answer(message: ApplicationMessage, seen: SeenOrders) -> bytes | None:
    """The body to send back with the same MsgType(35), or None for an order that was sent again.

    An order with 97=Y may have come under another number, and counts once (FIX 4.4 vol. 2, PossResend).
    """
    if message.msg_type == NEW_ORDER_SINGLE:
        was_seen = seen.has(message)
        if was_seen and message.fields.get(b"97") == b"Y":
            return None
    return body_of(message.fields)

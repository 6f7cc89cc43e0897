"""Application messages, and the routing fields of replies to them (FIX 4.4 vol. 1, third-party routing)."""

from typing import Final

import msgspec

from gateway.fix.codec.fields import Fields
from gateway.fix.dictionary.tags import Tag


class ApplicationMessage(msgspec.Struct, frozen=True, gc=False):
    """An in-sequence application message of a supported type, with its required tags present.

    `sequence_index` is the session's sequence index when the message arrived. The session's current index may already
    be higher, if a sequence reset followed in the same socket read.
    """

    msg_seq_num: int
    msg_type: bytes
    fields: Fields
    sequence_index: int


class RoutedMessage(ApplicationMessage, frozen=True):
    """A message with routing fields, such as SenderSubID(50). Replies must mirror them; see `encode_reply_routing`."""


class SlowPathRequest(ApplicationMessage, frozen=True):
    """A message that needs further checks by the application, according to the session's policy.

    Its layout is never learned. A later message with that layout would otherwise be delivered as an ordinary message,
    and skip the checks.
    """


Message = tuple[bytes, bytes]
"""The MsgType and body of an outbound message."""


_REVERSED_TAGS: Final = (
    (Tag.TARGET_SUB_ID, Tag.SENDER_SUB_ID),
    (Tag.SENDER_SUB_ID, Tag.TARGET_SUB_ID),
    (Tag.TARGET_LOCATION_ID, Tag.SENDER_LOCATION_ID),
    (Tag.SENDER_LOCATION_ID, Tag.TARGET_LOCATION_ID),
    (Tag.DELIVER_TO_COMP_ID, Tag.ON_BEHALF_OF_COMP_ID),
    (Tag.DELIVER_TO_SUB_ID, Tag.ON_BEHALF_OF_SUB_ID),
    (Tag.DELIVER_TO_LOCATION_ID, Tag.ON_BEHALF_OF_LOCATION_ID),
    (Tag.ON_BEHALF_OF_COMP_ID, Tag.DELIVER_TO_COMP_ID),
    (Tag.ON_BEHALF_OF_SUB_ID, Tag.DELIVER_TO_SUB_ID),
    (Tag.ON_BEHALF_OF_LOCATION_ID, Tag.DELIVER_TO_LOCATION_ID),
)
"""Pairs of (tag in the reply, tag in the request). The reply's tag gets the value of the request's tag."""
ROUTING_TAGS: Final = frozenset(source for _, source in _REVERSED_TAGS)


def encode_reply_routing(fields: Fields) -> bytes:
    """Encode the header fields that route a reply to the originator of this message."""
    return b"".join(b"%b=%b\x01" % (tag, fields[source]) for tag, source in _REVERSED_TAGS if source in fields)

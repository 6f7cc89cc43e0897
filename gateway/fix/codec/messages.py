"""Application messages, and the routing fields that their replies reverse (FIX 4.4 vol. 1, third-party routing)."""

from typing import Final

import msgspec

from gateway.fix.codec.fields import Fields
from gateway.fix.dictionary.tags import Tag


class ApplicationMessage(msgspec.Struct, frozen=True, gc=False):
    """An in-sequence application message of a supported type, with its required tags present.

    It carries its own `sequence_index`, because a sequence reset may follow in the same read.
    """

    msg_seq_num: int
    msg_type: bytes
    fields: Fields
    sequence_index: int


class RoutedMessage(ApplicationMessage, frozen=True):
    """A message with routing fields, which its replies must reverse; see `encode_reply_routing`."""


class SlowPathRequest(ApplicationMessage, frozen=True):
    """A message that the session's policy has flagged for further checks. Its layout is never learned.

    Handling it as an ordinary message would skip those checks.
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
"""Pairs of a reply tag and the request tag that supplies its value."""
ROUTING_TAGS: Final = frozenset(source for _, source in _REVERSED_TAGS)


def encode_reply_routing(fields: Fields) -> bytes:
    """Encode the header fields that route a reply to the originator of this message."""
    return b"".join(b"%b=%b\x01" % (tag, fields[source]) for tag, source in _REVERSED_TAGS if source in fields)

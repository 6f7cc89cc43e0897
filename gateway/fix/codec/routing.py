"""Reverses a message's routing fields for its replies (FIX 4.4 vol. 1, third-party routing). Sans-I/O."""

from typing import Final

from ordinal.gateway.fix.codec.fields import Fields
from ordinal.gateway.fix.dictionary.tags import Tag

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

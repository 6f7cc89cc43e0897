"""Reverses a message's routing fields for its replies (FIX 4.4 vol. 1, third-party routing). Sans-I/O."""

from typing import Final

from gateway.fix.codec.fields import Fields

_REVERSED_TAGS: Final = (
    (b"57", b"50"), (b"50", b"57"), (b"143", b"142"), (b"142", b"143"),
    (b"128", b"115"), (b"129", b"116"), (b"145", b"144"),
    (b"115", b"128"), (b"116", b"129"), (b"144", b"145"),
)  # fmt: skip
"""Pairs of a reply tag and the request tag that supplies its value."""
ROUTING_TAGS: Final = frozenset(source for _, source in _REVERSED_TAGS)


def encode_reply_routing(fields: Fields) -> bytes:
    """Encode the header fields that route a reply to the originator of this message."""
    return b"".join(b"%b=%b\x01" % (tag, fields[source]) for tag, source in _REVERSED_TAGS if source in fields)

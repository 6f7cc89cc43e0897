"""Through whom a message came, and to whom its answer goes (FIX 4.4 vol. 1, third-party routing). Pure."""

from typing import Final

from gateway.fix.codec.fields import Fields

_TURNED_ROUND: Final = (
    (b"57", b"50"), (b"50", b"57"), (b"143", b"142"), (b"142", b"143"),
    (b"128", b"115"), (b"129", b"116"), (b"145", b"144"),
    (b"115", b"128"), (b"116", b"129"), (b"144", b"145"),
)  # fmt: skip
"""A tag of the answer, and the one of the message that it repeats."""
ROUTING_TAGS: Final = frozenset(source for _, source in _TURNED_ROUND)


def routed_back(fields: Fields) -> bytes:
    """The header fields that send an answer back along the way of a message of these fields."""
    return b"".join(b"%b=%b\x01" % (tag, fields[source]) for tag, source in _TURNED_ROUND if source in fields)

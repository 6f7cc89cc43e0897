"""Splits an index entry or a floor that is too large for one message. Sans-I/O.

The *parts* are stored as separate messages on the index subject. A small *head*, which lists their sequence numbers, is
stored in place of the index entry or floor. Parts, heads and excerpts each start with a prefix, by which a reader tells
them from index entries.
"""

import msgspec

PART, HEAD, EXCERPT = b"part:", b"head:", b"excerpt:"
ENVELOPE_BYTES = 4096
"""The bytes that are reserved in each message for stream names and headers, in addition to its content."""


class Head(msgspec.Struct, array_like=True, frozen=True):
    """Lists the parts of a split index entry or floor: their sequence numbers in order, and their total bytes."""

    sequences: list[int]
    size: int


def split_into_parts(content: bytes, max_payload: int, *, is_forced: bool = False) -> list[bytes]:
    """Split `content` into part messages. Return an empty list if it fits in one message, unless `is_forced`."""
    size = max_payload - ENVELOPE_BYTES
    if len(content) <= size and not is_forced:
        return []
    return [PART + content[start : start + size] for start in range(0, len(content), size)]


def join_parts(parts: list[bytes]) -> bytes:
    """Reassemble the content. It has its own checksum, so a missing or wrong part is detected when it is decoded."""
    return b"".join(part.removeprefix(PART) for part in parts)


def encode_head(head: Head) -> bytes:
    """Encode a head as a message."""
    return HEAD + msgspec.msgpack.encode(head)


def decode_head(data: bytes) -> Head | None:
    """Decode a head, or return None for any other message."""
    if not data.startswith(HEAD):
        return None
    try:
        return msgspec.msgpack.decode(data.removeprefix(HEAD), type=Head)
    except msgspec.DecodeError:
        return None


def is_index_entry(data: bytes) -> bool:
    """Return whether a message on the index subject is an index entry, or the head of a split index entry."""
    return not data.startswith((PART, EXCERPT))

"""Splits an index entry or a retention floor that is too large for one NATS message. Sans-I/O.

The *parts* are stored as separate messages on the index subject. A small *head*, which lists their sequence numbers, is
stored in place of the index entry or floor. The index subject thus carries several kinds of message. Parts, heads and
excerpts each start with their own prefix, so that a reader can tell them from index entries.
"""

import msgspec

PART, HEAD, EXCERPT = b"part:", b"head:", b"excerpt:"
ENVELOPE_BYTES = 4096
"""The bytes that are reserved in each message for stream names and headers, in addition to its content."""


class Head(msgspec.Struct, array_like=True, frozen=True):
    """The message that stands in for a large index entry or floor, whose content is stored in several parts.

    `sequences` has the sequence numbers of the parts, in order. `size` is the content's size in bytes.
    """

    sequences: list[int]
    size: int


def split_into_parts(content: bytes, max_payload: int, *, is_forced: bool = False) -> list[bytes]:
    """Split `content` into messages that each fit in `max_payload`.

    If `content` already fits in one message, return an empty list. With `is_forced`, return it as a single part
    instead.
    """
    size = max_payload - ENVELOPE_BYTES
    if len(content) <= size and not is_forced:
        return []
    return [PART + content[start : start + size] for start in range(0, len(content), size)]


def join_parts(parts: list[bytes]) -> bytes:
    """Join the messages from `split_into_parts` to get the original content.

    Nothing is checked here. The content has its own checksum, so a missing or wrong part is detected on decoding.
    """
    return b"".join(part.removeprefix(PART) for part in parts)


def encode_head(head: Head) -> bytes:
    """Encode the message that lists the parts of some split content."""
    return HEAD + msgspec.msgpack.encode(head)


def decode_head(data: bytes) -> Head | None:
    """Decode a message that lists the parts of some split content. Return None for any other message."""
    if not data.startswith(HEAD):
        return None
    try:
        return msgspec.msgpack.decode(data.removeprefix(HEAD), type=Head)
    except msgspec.DecodeError:
        return None


def is_index_entry(data: bytes) -> bool:
    """Return whether a message on the index subject is an index entry, rather than a part or an excerpt.

    If an index entry is split into parts, the message that lists the parts counts as the entry.
    """
    return not data.startswith((PART, EXCERPT))

"""Splits an index entry or a floor that is too large for one message. Sans-I/O.

The parts are stored on the index subject, and a head that lists them takes the place of the whole. A prefix tells these
messages from index entries.
"""

import msgspec

PART, HEAD, EXCERPT = b"part:", b"head:", b"excerpt:"
ENVELOPE_BYTES = 4096
"""The room that a message needs beside its content, for stream names and headers."""


class Head(msgspec.Struct, array_like=True, frozen=True):
    """The messages at `sequences` hold the parts of `size` bytes of content, in order."""

    sequences: list[int]
    size: int


def split_into_parts(content: bytes, max_payload: int, *, is_forced: bool = False) -> list[bytes]:
    """Return the messages that hold the parts of `content`, or none if it fits in one and is not `is_forced`."""
    size = max_payload - ENVELOPE_BYTES
    if len(content) <= size and not is_forced:
        return []
    return [PART + content[start : start + size] for start in range(0, len(content), size)]


def join_parts(parts: list[bytes]) -> bytes:
    """Return the content that was split. Its own checksum reveals a missing or wrong part."""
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
    """Return whether a message on the index subject is an entry or its head."""
    return not data.startswith((PART, EXCERPT))

"""A checksum in front of stored bytes, which reveals a torn write or later damage.

The format is the body's CRC-32 in four little-endian bytes, and then the body. There is no length field, so the body
must extend to the end of its file or slot.
"""

import zlib

CHECKSUM_BYTES = 4


def add_checksum(body: bytes) -> bytes:
    """Return the body with its checksum in front."""
    return _encode_checksum(body) + body


def strip_checksum(data: bytes) -> memoryview | None:
    """Verify the output of `add_checksum`. Return its body, without copying, or None if the checksum is wrong."""
    body = memoryview(data)[CHECKSUM_BYTES:]
    return body if data[:CHECKSUM_BYTES] == _encode_checksum(body) else None


def _encode_checksum(body: bytes | memoryview) -> bytes:
    return zlib.crc32(body).to_bytes(CHECKSUM_BYTES, "little")

"""Hints: files beside the segments that save work after a restart. The log is complete without them.

A hint is written without a sync, so that the event loop does not wait for the disk. Its checksum reveals a torn write.
"""

import zlib
from pathlib import Path
from typing import TypeVar

import msgspec

from ordinal.exchange.streams.local.storage.committer import write_all
from ordinal.exchange.streams.local.storage.disk import Disk

_CRC_BYTES = 4
_Hint = TypeVar("_Hint", bound=msgspec.Struct)


def save_hint(disk: Disk, path: Path, hint: msgspec.Struct) -> None:
    """Replace the hint at `path`. Raises OSError."""
    body = msgspec.msgpack.encode(hint)
    descriptor = disk.create(path)
    try:
        write_all(disk, descriptor, [_encode_crc(body), body])
    finally:
        disk.close(descriptor)


def load_hint(disk: Disk, path: Path, schema: type[_Hint]) -> _Hint | None:
    """Return the hint at `path`, or None if it is missing, unreadable, damaged or of another schema."""
    try:
        data = disk.read(path)
        crc, body = data[:_CRC_BYTES], data[_CRC_BYTES:]
        return msgspec.msgpack.decode(body, type=schema) if crc == _encode_crc(body) else None
    except (OSError, msgspec.DecodeError):
        return None


def _encode_crc(body: bytes) -> bytes:
    return zlib.crc32(body).to_bytes(_CRC_BYTES, "little")

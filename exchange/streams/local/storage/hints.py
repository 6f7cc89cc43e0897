"""Hints: files beside the segments that save work after a restart. The log is complete without them.

A hint is written without a sync, so that the event loop does not wait for the disk. Its checksum reveals a torn write.
"""

from pathlib import Path

import msgspec

from exchange.streams.checksums import add_checksum, strip_checksum
from exchange.streams.local.storage.committer import write_all
from exchange.streams.local.storage.disk import Disk


def save_hint(disk: Disk, path: Path, hint: msgspec.Struct) -> None:
    """Replace the hint at `path`. Raises OSError."""
    data = add_checksum(msgspec.msgpack.encode(hint))
    descriptor = disk.create(path)
    try:
        write_all(disk, descriptor, [data])
    finally:
        disk.close(descriptor)


def load_hint[Hint: msgspec.Struct](disk: Disk, path: Path, schema: type[Hint]) -> Hint | None:
    """Return the hint at `path`, or None if it is missing, unreadable, damaged or of another schema."""
    try:
        body = strip_checksum(disk.read(path))
        return None if body is None else msgspec.msgpack.decode(body, type=schema)
    except OSError, msgspec.DecodeError:
        return None

"""The files of a message log: their location, format and rotation.

A log is a directory of numbered files. A file is a sequence of chunks, each a header and the bytes of one socket read,
socket write or connection event.
"""

import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from enum import IntEnum
from pathlib import Path
from typing import NamedTuple

HEADER = struct.Struct("<BqQI")
"""The ChunkKind, the time in nanoseconds since 1970 UTC, the connection's identifier and the length of the data."""
UNIDENTIFIED = "_unidentified"
"""Stands for the session of a connection that named no known one. A CompID cannot start with an underscore."""
_FILES_PER_LOG = 8
"""A file is closed at this fraction of its log's limit."""
_MAX_FILES = 100
"""Each start of a gateway begins a file, so that nothing is appended to a torn chunk."""


class ChunkKind(IntEnum):
    """What a chunk holds. No kind is 0, which a file may be filled with after a power failure."""

    IN = 1
    OUT = 2
    EVENT = 3


class Chunk(NamedTuple):
    """A chunk read from a file. `time` is in nanoseconds since 1970 UTC."""

    kind: ChunkKind
    time: int
    connection: int
    data: bytes


def logs_directory(data_dir: Path) -> Path:
    """Return the directory that has a subdirectory for each gateway."""
    return data_dir / "messages"


def log_directory(gateway_dir: Path, session: str, is_authenticated: bool) -> Path:
    """Return the log of a session's authenticated connections, or that of its other connections."""
    return gateway_dir / ("sessions" if is_authenticated else "logons") / session


def list_files(directory: Path) -> list[Path]:
    """Return a log's files, oldest first."""
    return sorted(directory.glob("[0-9]" * 10 + ".fixlog"))


def read_chunks(path: Path) -> Iterator[Chunk]:
    """Yield a file's chunks up to its end or a torn chunk. A file that rotation has deleted has none."""
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return
    kinds = {kind.value: kind for kind in ChunkKind}
    at = 0
    while at + HEADER.size <= len(content):
        kind, time, connection, length = HEADER.unpack_from(content, at)
        at += HEADER.size + length
        if kind not in kinds or time < 0 or at > len(content):
            return
        yield Chunk(kinds[kind], time, connection, content[at - length : at])


class RotatingLog:
    """Appends to one log, and deletes its oldest files to stay within `max_bytes`. It keeps no file open."""

    def __init__(self, directory: Path, max_bytes: int) -> None:
        self._directory = directory
        self._max_bytes = max_bytes
        self._path: Path | None = None
        self._size = self._room = 0

    def append(self, chunks: bytes) -> None:
        """Write whole chunks, without syncing. Raises OSError if the disk fails."""
        if self._path is None or self._size + len(chunks) > self._room:
            self._path = self._rotate(len(chunks))
        try:
            descriptor = os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o600)
        except FileNotFoundError:  # the operator has deleted the directory
            self._path = self._rotate(len(chunks))
            descriptor = os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            self._size = os.lseek(descriptor, 0, os.SEEK_END)
            written = os.write(descriptor, chunks)
            while written < len(chunks):
                written += os.write(descriptor, chunks[written:])
            self._size += written
        except OSError:
            path, self._path = self._path, None
            with suppress(OSError):
                os.ftruncate(descriptor, self._size)
                self._path = path
            raise
        finally:
            os.close(descriptor)

    def _rotate(self, first_bytes: int) -> Path:
        """Make room for a new file that starts with `first_bytes`, and return its path."""
        for directory in (*reversed(self._directory.parents[:3]), self._directory):
            directory.mkdir(mode=0o700, exist_ok=True)
        paths = list_files(self._directory)
        room = total = max(self._max_bytes // _FILES_PER_LOG, first_bytes)
        for count, path in enumerate(reversed(paths), 2):
            total += path.stat().st_size
            if total > self._max_bytes or count > _MAX_FILES:
                path.unlink()
        self._size, self._room = 0, room
        return self._directory / f"{int(paths[-1].stem) + 1 if paths else 1:010d}.fixlog"

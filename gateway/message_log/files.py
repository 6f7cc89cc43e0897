"""The files of a message log: their location, format and rotation, and how to read messages from them.

A log is a directory of numbered files. A file is a sequence of chunks, each a header and the bytes of one socket read,
socket write or connection event.
"""

import heapq
import os
import re
import struct
import sys
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from enum import IntEnum
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

from exchange.runtime.files import list_directory
from exchange.runtime.times import UtcNs
from gateway.fix.codec.framing import TRAILERS, checksum

HEADER = struct.Struct("<BqQI")
"""The header of a chunk: its ChunkKind, time in nanoseconds since 1970 UTC, connection ID and data length."""
UNIDENTIFIED = "_unidentified"
"""The session name under which a connection is logged if it named no known session. No CompID starts with `_`."""
_FILES_PER_LOG = 8
"""The number of files into which a full log is divided. With 8, a file may grow to an eighth of the log's limit."""
_MAX_FILES = 100
"""The maximum number of files in a log, however small they are.

Small files can pile up, because a gateway begins a new file after each start. It cannot append to the previous file,
which may end in a half-written chunk.
"""


class ChunkKind(IntEnum):
    """What a chunk holds.

    No kind is 0. A power failure can leave a file filled with zeros, and those must not be read as chunks.
    """

    IN = 1
    OUT = 2
    EVENT = 3


class Chunk(NamedTuple):
    """A chunk read from a file."""

    kind: ChunkKind
    time: UtcNs
    connection: int
    data: bytes


def logs_directory(data_dir: Path) -> Path:
    """Return the root directory of all message logs. It has one subdirectory for each gateway."""
    return data_dir / "messages"


def log_directory(gateway_dir: Path, session: str, is_authenticated: bool) -> Path:
    """Return the directory of a session's log. Authenticated and unauthenticated connections have separate logs."""
    name = session
    # File names on macOS ignore case, so add a hash to keep sessions such as ACME and Acme apart.
    if sys.platform == "darwin" and session not in (session.upper(), UNIDENTIFIED):
        name += f"~{zlib.crc32(session.encode()):08x}"
    return gateway_dir / ("sessions" if is_authenticated else "logons") / name


def list_sessions(gateway_dir: Path) -> set[str]:
    """Return the sessions that have a log."""
    return {log.name.partition("~")[0] for kind in list_directory(gateway_dir) for log in list_directory(kind)}


def list_files(directory: Path) -> list[Path]:
    """Return a log's files, oldest first."""
    return list_directory(directory, "[0-9]" * 10 + ".fixlog")


def read_chunks(path: Path) -> Iterator[Chunk]:
    """Yield a file's chunks, and stop at a half-written one. Yield nothing if rotation has deleted the file."""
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
        """Delete old files to make room for a new file, and return the new file's path.

        `first_bytes` is the size of its first write.
        """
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


_BEGIN = b"8=FIX"
_FRAME_START = re.compile(rb"8=FIX[^\x01]{0,13}\x019=(\d{1,20})\x01")
_TRAILER = re.compile(rb"\x0110=\d+\x01")
_TRAILER_BYTES = 7
_MAX_WAITING_BYTES = 1_048_576
"""The size at which the reader stops waiting for the rest of an incomplete message, and reports it as garbled."""
_BY_TIME = attrgetter("time")


class MessageLogEntry(NamedTuple):
    """A message, garbled input or a connection event. `time` is when its last byte was read or written."""

    time: UtcNs
    gateway: str
    connection: int
    kind: ChunkKind
    data: bytes
    is_garbled: bool = False


def read_session(gateway_dirs: Iterable[Path], session: str) -> Iterator[MessageLogEntry]:
    """Yield a session's entries from several gateways in time order. Raises OSError if a file is unreadable.

    A connection whose Logon was garbled is logged as unidentified. Such connections are included too, if their input
    contains the session's SenderCompID(49).
    """
    sender = re.compile(rb"\D49=%b(?![\w.@-])" % re.escape(session.encode()))
    logs: list[Iterable[MessageLogEntry]] = []
    for directory in gateway_dirs:
        unidentified = list(_read_log(directory, UNIDENTIFIED, is_authenticated=False))
        related = {entry.connection for entry in unidentified if sender.search(entry.data)}
        logons = [entry for entry in unidentified if entry.connection in related]
        logons = (
            unidentified
            if session == UNIDENTIFIED
            else [*logons, *_read_log(directory, session, is_authenticated=False)]
        )
        logs += [sorted(logons, key=_BY_TIME), _read_log(directory, session, is_authenticated=True)]
    return heapq.merge(*logs, key=_BY_TIME)


def has_deleted_entries(gateway_dirs: Iterable[Path], session: str) -> bool:
    """Return whether a log of the session has lost its oldest files to rotation."""
    logs = (log_directory(directory, session, it) for directory in gateway_dirs for it in (True, False))
    return any(int(first.stem) > 1 for log in logs for first in list_files(log)[:1])


def _read_log(gateway_dir: Path, session: str, is_authenticated: bool) -> Iterator[MessageLogEntry]:
    gateway = gateway_dir.name
    waiting: dict[tuple[int, ChunkKind], MessageLogEntry] = {}

    def finish(key: tuple[int, ChunkKind]) -> Iterator[MessageLogEntry]:
        if rest := waiting.pop(key, None):
            for data, is_garbled in split_messages(rest.data, is_final=True)[0]:
                yield rest._replace(data=data, is_garbled=is_garbled)

    for path in list_files(log_directory(gateway_dir, session, is_authenticated)):
        for kind, time, connection, data in read_chunks(path):
            if kind is ChunkKind.EVENT:
                yield from finish((connection, ChunkKind.IN))
                yield MessageLogEntry(time, gateway, connection, kind, data)
                continue
            before = waiting.pop((connection, kind), None)
            text = data if before is None else before.data + data
            messages, rest = split_messages(text, is_final=len(text) > len(data) + _MAX_WAITING_BYTES)
            for message, is_garbled in messages:
                yield MessageLogEntry(time, gateway, connection, kind, message, is_garbled)
            if rest:
                waiting[connection, kind] = MessageLogEntry(time, gateway, connection, kind, rest)
    for key in list(waiting):
        yield from finish(key)


def split_messages(text: bytes, is_final: bool) -> tuple[list[tuple[bytes, bool]], bytes]:
    """Split text into messages. Return a list of (message, is_garbled), and the incomplete remainder.

    If `is_final`, no more text will follow, so an incomplete message counts as garbled and the remainder is empty. As
    in the gateway, garbled input extends to the next `8=FIX`.
    """
    messages: list[tuple[bytes, bool]] = []
    at = 0
    while at < len(text):
        if start := _FRAME_START.match(text, at):
            body_end = start.end() + int(start[1])
            end = body_end + _TRAILER_BYTES
            if end > len(text) and not is_final:
                break
            is_framed = text.startswith(b"35=", start.end()) and text[body_end - 1 : body_end] == b"\x01"
            if is_framed and text[body_end:end] == TRAILERS[checksum(text[at:body_end])]:
                messages.append((text[at:end], False))
                at = end
                continue
        end = text.find(_BEGIN, at + 1)
        if end < 0:
            trailer = _TRAILER.search(text, at)
            if trailer is None and not is_final:
                break
            end = len(text) if trailer is None else trailer.end()
        messages.append((text[at:end], True))
        at = end
    return messages, text[at:]

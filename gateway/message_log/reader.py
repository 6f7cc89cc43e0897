"""Reads message logs, and splits their chunks into messages."""

import heapq
import re
from collections.abc import Iterable, Iterator
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

from ordinal.gateway.fix.codec.framing import TRAILERS, checksum
from ordinal.gateway.message_log.files import UNIDENTIFIED, ChunkKind, list_files, log_directory, read_chunks

_BEGIN = b"8=FIX"
_FRAME_START = re.compile(rb"8=FIX[^\x01]{0,13}\x019=(\d{1,20})\x01")
_TRAILER = re.compile(rb"\x0110=\d+\x01")
_TRAILER_BYTES = 7
_MAX_WAITING_BYTES = 1_048_576
"""An incomplete message is reported as garbled once it has this size."""
_BY_TIME = attrgetter("time")


class LogEntry(NamedTuple):
    """A message, garbled input or a connection event. `time` is when its last byte was read or written."""

    time: int
    gateway: str
    connection: int
    kind: ChunkKind
    data: bytes
    is_garbled: bool = False


def read_session(gateway_dirs: Iterable[Path], session: str) -> Iterator[LogEntry]:
    """Yield a session's entries from several gateways in time order. Raises OSError if a file is unreadable.

    They include the unidentified connections that sent its SenderCompID(49), such as in a garbled Logon.
    """
    sender = re.compile(rb"\D49=%b(?![\w.-])" % re.escape(session.encode()))
    logs: list[Iterable[LogEntry]] = []
    for directory in gateway_dirs:
        unidentified = list(_read_log(directory, UNIDENTIFIED, is_authenticated=False))
        related = {entry.connection for entry in unidentified if sender.search(entry.data)}
        logons = [entry for entry in unidentified if entry.connection in related]
        logons = unidentified if session == UNIDENTIFIED else [*logons, *_read_log(directory, session, False)]
        logs += [sorted(logons, key=_BY_TIME), _read_log(directory, session, is_authenticated=True)]
    return heapq.merge(*logs, key=_BY_TIME)


def _read_log(gateway_dir: Path, session: str, is_authenticated: bool) -> Iterator[LogEntry]:
    gateway = gateway_dir.name
    waiting: dict[tuple[int, ChunkKind], LogEntry] = {}

    def finish(key: tuple[int, ChunkKind]) -> Iterator[LogEntry]:
        if rest := waiting.pop(key, None):
            for data, is_garbled in split_messages(rest.data, is_final=True)[0]:
                yield rest._replace(data=data, is_garbled=is_garbled)

    for path in list_files(log_directory(gateway_dir, session, is_authenticated)):
        for kind, time, connection, data in read_chunks(path):
            if kind is ChunkKind.EVENT:
                yield from finish((connection, ChunkKind.IN))
                yield LogEntry(time, gateway, connection, kind, data)
                continue
            before = waiting.pop((connection, kind), None)
            text = data if before is None else before.data + data
            messages, rest = split_messages(text, is_final=len(text) > len(data) + _MAX_WAITING_BYTES)
            for message, is_garbled in messages:
                yield LogEntry(time, gateway, connection, kind, message, is_garbled)
            if rest:
                waiting[connection, kind] = LogEntry(time, gateway, connection, kind, rest)
    for key in list(waiting):
        yield from finish(key)


def split_messages(text: bytes, is_final: bool) -> tuple[list[tuple[bytes, bool]], bytes]:
    """Return each message and whether it is garbled, and the incomplete rest. If `is_final`, there is no rest.

    As in the gateway, garbled input extends to the next `8=FIX`.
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

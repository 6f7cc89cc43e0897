"""The status socket: each process reports its status as one JSON document per connection.

The socket is `<data>/run/<name>.sock`, mode 0600. A client connects, sends nothing and reads until EOF. The monitor
derives metrics and health from the document, and `ordinal status` displays it. A process that does not respond counts
as disconnected.
"""

import asyncio
import os
import resource
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import cast

import msgspec

from exchange.runtime.installation import INSTALLATION
from exchange.runtime.operating_system import connect_unix, listen_unix, read_resident_bytes
from exchange.runtime.output import count_dropped_lines
from exchange.runtime.tasks import limit_time
from exchange.telemetry.status import ProcessStatus, RecordInProgress, StatusDocument

RECORD_TIMEOUT_S = 0.5
_READ_BYTES = 65_536
_DECODER: msgspec.json.Decoder[StatusDocument] = msgspec.json.Decoder(StatusDocument)


class StatusProtocol(asyncio.Protocol):
    """Writes the status document and closes the connection. Input is ignored."""

    def __init__(self, status: Callable[[], ProcessStatus]) -> None:
        self._status = status

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast(asyncio.WriteTransport, transport)
        transport.write(msgspec.json.encode(self._status()))
        transport.close()


async def serve_status(path: Path, name: str, status: Callable[[], ProcessStatus]) -> asyncio.Server:
    """Listen on `path` and serve `status()`, with the fields that describe this process filled in."""
    started = time.time_ns()

    def document() -> ProcessStatus:
        usage = resource.getrusage(resource.RUSAGE_SELF)
        return msgspec.structs.replace(
            status(),
            name=name,
            pid=os.getpid(),
            started=started,
            now=time.time_ns(),
            rss_bytes=read_resident_bytes(),
            cpu_us=int((usage.ru_utime + usage.ru_stime) * 1_000_000),
            dropped_lines=count_dropped_lines(),
            changed_files=INSTALLATION.find_change(),
        )

    return await listen_unix(lambda: StatusProtocol(document), path)


def mark_progress(path: Path) -> None:
    """Touch the status socket, to show the supervisor that the process is working even if it is too busy to reply."""
    with suppress(OSError):
        os.utime(path)


def read_progress_mark(path: Path) -> int:
    """Return the status socket's mtime, which `mark_progress` changes, or 0 if there is no socket."""
    try:
        return path.stat().st_mtime_ns
    except OSError:
        return 0


def locate_record_socket(status_path: Path) -> Path:
    """Return the path of the socket on which a process names the record that it is applying.

    Only a process that runs decoders has this socket.
    """
    return status_path.with_suffix(".record")


async def fetch_record(status_path: Path, interrupt: RecordInProgress | None = None) -> RecordInProgress | None:
    """Return the record that a process is applying, or None if there is none or the process does not reply.

    If that record equals `interrupt`, the process is also asked to abandon it.
    """
    try:
        reply = await read_status(locate_record_socket(status_path), RECORD_TIMEOUT_S, msgspec.json.encode(interrupt))
        return msgspec.json.decode(reply, type=RecordInProgress)
    except OSError, ValueError:
        return None


async def fetch_status(path: Path, timeout_s: float = 2.0) -> StatusDocument:
    """Fetch a process's status. Raises OSError if it does not respond, and ValueError if the document is malformed."""
    return decode_status(await read_status(path, timeout_s))


def decode_status(document: bytes) -> StatusDocument:
    """Decode a status document. Raises ValueError if it is malformed."""
    return _DECODER.decode(document)


async def read_status(path: Path, timeout_s: float | None = 2.0, request: bytes = b"") -> bytes:
    """Read a status document without decoding it. Raises OSError, such as TimeoutError, if there is no response.

    If `request` is not empty, it is sent before reading. It must be short, because the send does not wait for room in
    the socket.
    """
    loop, chunks = asyncio.get_running_loop(), []
    # Use a plain socket. Setting up an asyncio transport and stream would cost more than the rest of a poll.
    try:
        connection = connect_unix(path)
    except BlockingIOError:
        # Report this as a timeout. The process is running, but unanswered requests have filled its listen backlog.
        raise TimeoutError from None
    with connection:
        if request:
            connection.sendall(request)
        async with limit_time(timeout_s):
            while chunk := await loop.sock_recv(connection, _READ_BYTES):
                chunks.append(chunk)
    return b"".join(chunks)

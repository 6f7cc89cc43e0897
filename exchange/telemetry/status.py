"""The status socket: each process reports its status as one JSON document per connection.

The socket is `<data>/run/<name>.sock`, mode 0600. A client connects, sends nothing and reads until EOF. The monitor
derives metrics and health from the document, and `ordinal status` displays it. A process that does not respond counts
as disconnected.
"""

import asyncio
import json
import os
import resource
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, cast

from exchange.unix_sockets import listen_unix, unix_address

ProcessStatus = dict[str, Any]


class StatusProtocol(asyncio.Protocol):
    """Writes the status document and closes the connection. Input is ignored."""

    def __init__(self, status: Callable[[], ProcessStatus]) -> None:
        self._status = status

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast(asyncio.WriteTransport, transport)
        transport.write(json.dumps(self._status()).encode())
        transport.close()


async def serve_status(path: Path, name: str, status: Callable[[], ProcessStatus]) -> asyncio.Server:
    """Listen on `path` and serve the common fields (name, pid, times, memory, CPU) merged with `status()`."""
    started = time.time_ns()

    def document() -> ProcessStatus:
        return common_status(name, started) | status()

    return await listen_unix(lambda: StatusProtocol(document), path)


def common_status(name: str, started: int) -> ProcessStatus:
    """Return the fields common to all processes: times in nanoseconds UTC, resident memory in bytes, CPU in µs."""
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return {
        "name": name,
        "pid": os.getpid(),
        "started": started,
        "now": time.time_ns(),
        "rss_bytes": _resident_bytes(),
        "cpu_us": int((usage.ru_utime + usage.ru_stime) * 1_000_000),
    }


def _resident_bytes() -> int:
    with Path("/proc/self/statm").open() as statm:
        return int(statm.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


async def fetch_status(path: Path, timeout_s: float | None = 2.0) -> ProcessStatus:
    """Fetch a process's status. Raises OSError or TimeoutError if it does not respond, ValueError for invalid JSON."""
    async with asyncio.timeout(timeout_s):
        with unix_address(path) as address:
            reader, writer = await asyncio.open_unix_connection(address)
        try:
            document = await reader.read(-1)
        finally:
            writer.close()
    status: ProcessStatus = json.loads(document)
    return status

"""The facts socket: every process tells what it knows of itself, as one JSON document per connection.

`<data>/run/<name>.sock`, mode 0600. A caller connects and reads to the end; it sends nothing. The monitor turns
facts into metrics and health, `ordinal status` into a page. A process that does not answer is not connected.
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
    """Writes the document and closes; ignores whatever arrives."""

    def __init__(self, status: Callable[[], ProcessStatus]) -> None:
        self._status = status

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast(asyncio.WriteTransport, transport)
        transport.write(json.dumps(self._status()).encode())
        transport.close()


async def serve_status(path: Path, name: str, status: Callable[[], ProcessStatus]) -> asyncio.Server:
    """Answer on `path` with the common facts (name, pid, times, memory, CPU) and those of `status`."""
    started = time.time_ns()

    def document() -> ProcessStatus:
        return common_status(name, started) | status()

    return await listen_unix(lambda: StatusProtocol(document), path)


def common_status(name: str, started: int) -> ProcessStatus:
    """What every process can say: times in nanoseconds UTC, resident memory in bytes, CPU in microseconds."""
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
    """The facts of one process. OSError or TimeoutError when it does not answer, ValueError when not with JSON."""
    async with asyncio.timeout(timeout_s):
        with unix_address(path) as address:
            reader, writer = await asyncio.open_unix_connection(address)
        try:
            document = await reader.read(-1)
        finally:
            writer.close()
    status: ProcessStatus = json.loads(document)
    return status

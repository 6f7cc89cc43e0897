"""The console's queries of the log, and the child processes that run them (decision 60)."""

import asyncio
import contextlib
import os
import sys
from typing import Annotated, TypeVar

import msgspec
from msgspec import Meta, Struct

from ordinal.exchange.hosting.parent_death import SUPERVISOR_PID
from ordinal.exchange.hosting.process_config import ProcessConfig
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.http.limits import HttpLimits

_ENTRY_MODULE = "ordinal.monitor.console.run_log_query"
_NICENESS = 10
"""Gives a query about a tenth of a busy core. At the maximum of 19, it would time out on a busy machine."""
_Result = TypeVar("_Result")


class TraceQuery(Struct, frozen=True, forbid_unknown_fields=True, tag="trace"):
    """Asks for the records that one order caused."""

    order_id: str


class BookQuery(Struct, frozen=True, forbid_unknown_fields=True, tag="book"):
    """Asks for the best `depth` levels as of a log position, by default the settled end."""

    symbol: str
    position: Annotated[int, Meta(ge=0, le=2**53)] | None = None
    depth: Annotated[int, Meta(ge=1, le=1_000)] = 20


class OrdersQuery(Struct, frozen=True, forbid_unknown_fields=True, tag="orders"):
    """Asks for the latest accepted orders."""


LogQuery = TraceQuery | BookQuery | OrdersQuery


class LogQueryRunner:
    """Runs each query in a new process, because a replay would block the monitor's event loop for seconds."""

    def __init__(self) -> None:
        self._running = 0

    async def run(self, config: ProcessConfig, query: LogQuery, result: type[_Result]) -> _Result:
        """Return the result of a query. Raises ApiError."""
        limits = config.limits.select(HttpLimits)
        if self._running >= limits.console_queries:
            raise ApiError("overloaded", f"{self._running} log queries are running (limits.console_queries); retry")
        self._running += 1
        try:
            output = await _run_child(config, query, limits.console_query_timeout_ms / 1000)
            return msgspec.json.decode(output, type=result)
        except TimeoutError as error:
            limit = f"{limits.console_query_timeout_ms} ms (limits.console_query_timeout_ms)"
            raise ApiError("query_timeout", f"the query took over {limit}; use the command line instead") from error
        finally:
            self._running -= 1


async def _run_child(config: ProcessConfig, query: LogQuery, timeout_s: float) -> bytes:
    # The timeout excludes the spawn, because cancelling that would return before the child has exited.
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", _ENTRY_MODULE, str(config.path)),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        env=os.environ | {SUPERVISOR_PID: str(os.getpid())},
    )
    try:
        with contextlib.suppress(ProcessLookupError):
            os.setpriority(os.PRIO_PROCESS, child.pid, _NICENESS)
        output, _ = await asyncio.wait_for(child.communicate(msgspec.json.encode(query)), timeout_s)
    finally:
        if child.returncode is None:
            child.kill()
            await child.wait()
    if child.returncode == 0:
        return output
    try:
        code, message = msgspec.json.decode(output, type=tuple[str, str])
    except msgspec.DecodeError:
        code, message = "internal_error", f"the query exited with code {child.returncode}; see the monitor's log"
    raise ApiError(code, message)

"""Runs a query in a child process, because reading the log would block a server's event loop for seconds (decision 60).

The child is `python -m MODULE CONFIG.json`. It reads the query as JSON from stdin, and writes the result to stdout. If
the query fails, the last line of stderr is the error, and the exit code is _FAILED.
"""

import asyncio
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

import msgspec

from ordinal.api.errors import ApiError, Error
from ordinal.exchange.fair_queue import FairQueue
from ordinal.exchange.hosting.process_config import ProcessConfig, load_process_config
from ordinal.exchange.hosting.termination import SUPERVISOR_PID, exit_with_supervisor
from ordinal.exchange.telemetry.log import logger, set_up_logging

log = logger()

QUERY_SLOTS = 2
"""Children of one kind that run at once. A holder has only one, so it cannot make another wait by itself."""
QUERIES_PER_HOLDER = 8
"""Running and waiting queries of one holder. A further one is rejected."""
QUERY_TIMEOUT_MS = 600_000
"""Time after which a child is killed, unless its kind has a limit of its own."""

_FAILED = 3
_NICENESS = 10
"""Gives a query about a tenth of a busy core. At the maximum of 19, it would time out on a busy machine."""


class ChildQueries:
    """Runs the queries of a module that calls `answer_query`. Their holders take turns (decision 177)."""

    def __init__(
        self, module: str, config_path: Path, slots: int = QUERY_SLOTS, timeout_ms: int = QUERY_TIMEOUT_MS
    ) -> None:
        self._module = module
        self._config_path = config_path
        self._timeout_ms = timeout_ms
        self._queue = FairQueue(slots)

    async def run(self, holder: str, query: object, file: IO[bytes] | None = None) -> bytes:
        """Wait for a turn, and return the result, or write it to `file` and return nothing. Raises ApiError."""
        if self._queue.count(holder) >= QUERIES_PER_HOLDER:
            problem = f"{holder} has {QUERIES_PER_HOLDER} unfinished queries of the log"
            raise ApiError("overloaded", f"{problem}; retry when one has been answered")
        async with self._queue.take_turn(holder):
            try:
                return await _run_child(self._module, self._config_path, query, file, self._timeout_ms)
            except TimeoutError as error:
                problem = f"the query took over {self._timeout_ms} ms"
                raise ApiError("query_timeout", f"{problem}; use the command line on the venue's host") from error


async def _run_child(module: str, config_path: Path, query: object, file: IO[bytes] | None, timeout_ms: int) -> bytes:
    # The timeout excludes the spawn, because cancelling that would return before the child has exited.
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", module, str(config_path)),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE if file is None else file,
        stderr=asyncio.subprocess.PIPE,
        env=os.environ | {SUPERVISOR_PID: str(os.getpid())},
    )
    try:
        with suppress(ProcessLookupError):
            os.setpriority(os.PRIO_PROCESS, child.pid, max(_NICENESS, os.getpriority(os.PRIO_PROCESS, 0)))
        async with asyncio.timeout(timeout_ms / 1000):
            output, report = await child.communicate(msgspec.json.encode(query))
    finally:
        if child.returncode is None:
            child.kill()
            await child.wait()
    log_lines, newline, last_line = report.rpartition(b"\n")
    sys.stderr.write((log_lines + newline).decode(errors="replace"))
    if child.returncode == _FAILED:
        error = msgspec.json.decode(last_line, type=Error)
        raise ApiError(error.code, error.message)
    if child.returncode:
        log.error("query failed", module=module, exit_code=child.returncode)
        raise ApiError("internal_error", f"the query exited with code {child.returncode}; see the log of the venue")
    return output or b""


def answer_query(name: str, schema: Any, answer: Callable[[ProcessConfig, Any], None]) -> None:
    """Run the child, as `name` in the log. `answer` takes a query of type `schema`, and prints or raises ApiError."""
    exit_with_supervisor()
    set_up_logging(name, "error")
    query = msgspec.json.decode(sys.stdin.buffer.read(), type=schema)
    try:
        answer(load_process_config(Path(sys.argv[1])), query)
    except ApiError as error:
        sys.stderr.buffer.write(error.encode())
        sys.exit(_FAILED)

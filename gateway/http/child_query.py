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

from ordinal.exchange.hosting.process_config import ProcessConfig, load_process_config
from ordinal.exchange.hosting.termination import SUPERVISOR_PID, exit_with_supervisor
from ordinal.exchange.telemetry.log import logger, set_up_logging
from ordinal.gateway.http.errors import ApiError, Error

log = logger()

_FAILED = 3
_NICENESS = 10
"""Gives a query about a tenth of a busy core. At the maximum of 19, it would time out on a busy machine."""


async def run_child_query(
    module: str, config_path: Path, query: object, file: IO[bytes] | None = None, timeout_ms: int | None = None
) -> bytes:
    """Return the result of a module that calls `answer_query`, or write it to `file` and return nothing.

    Raises ApiError if the query fails, and TimeoutError after `timeout_ms`.
    """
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
        async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1000):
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

"""Runs a query in a child process, because reading the log would block the event loop for seconds (decision 176).

The child is `python -m MODULE CONFIG.json`. It reads the query as JSON from stdin, and writes the result to stdout. If
the query fails, the last line of stderr is the error, and the exit code is _FAILED.

A ChildWorker keeps its child for many small queries. Each query is then a line of stdin. Each reply is a _REPLY_HEADER,
followed by the result or the error.
"""

import asyncio
import os
import signal
import struct
import sys
from asyncio.subprocess import PIPE, Process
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
from ordinal.exchange.telemetry.reasons import reason_of

log = logger()

QUERY_SLOTS = 2
"""Children of one kind that run at once. A holder has only one, so it cannot make another wait by itself."""
QUERIES_PER_HOLDER = 8
"""Running and waiting queries of one holder. A further one is rejected."""
QUERY_TIMEOUT_MS = 600_000
"""Time after which a child is killed, unless its kind has a limit of its own."""
WORKER_TIMEOUT_S = 60
"""Time after which a worker that has not answered is killed. Its first query must also open the log."""

_FAILED = 3
_REPLY_HEADER = struct.Struct("<?I")
"""Whether the query has failed, and the size of the reply."""
_NICENESS = 10
"""Gives a query about a tenth of a busy core. At the maximum of 19, it would time out on a busy machine."""


class ChildQueries:
    """Runs the queries of a module that calls `answer_query`. Their holders take turns."""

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


class ChildWorker:
    """Runs the queries of a module that calls `answer_queries`, one at a time, in a child that it starts on demand.

    Holders take turns. The caller must bound the number of each holder's queries.
    """

    def __init__(self, module: str, config_path: Path) -> None:
        self._module = module
        self._config_path = config_path
        self._queue = FairQueue()
        self._child: Process | None = None

    async def run(self, holder: str, query: object) -> bytes:
        """Wait for a turn, and return the result. Raises ApiError."""
        async with self._queue.take_turn(holder):
            try:
                has_failed, reply = await self._exchange(query)
            except (EOFError, OSError) as error:  # includes TimeoutError
                log.warning("query failed", module=self._module, reason=reason_of(error))
                raise ApiError("not_ready", "the process that reads the log did not answer; retry") from error
        if has_failed:
            failure = msgspec.json.decode(reply, type=Error)
            raise ApiError(failure.code, failure.message)
        return reply

    async def _exchange(self, query: object) -> tuple[bool, bytes]:
        if self._child is None or self._child.returncode is not None:
            self._child = await _start_child(self._module, self._config_path, PIPE, None)
        stdin, stdout = self._child.stdin, self._child.stdout
        assert stdin is not None
        assert stdout is not None
        try:
            async with asyncio.timeout(WORKER_TIMEOUT_S):
                if stdin.is_closing():
                    raise BrokenPipeError
                stdin.write(msgspec.json.encode(query) + b"\n")
                has_failed, size = _REPLY_HEADER.unpack(await stdout.readexactly(_REPLY_HEADER.size))
                return has_failed, await stdout.readexactly(size)
        except BaseException:
            await self.stop()  # its late reply would answer the next query
            raise

    async def stop(self) -> None:
        """End the child, if there is one. The next query starts another."""
        child, self._child = self._child, None
        if child is not None:
            await _kill(child)


async def _start_child(module: str, config_path: Path, stdout: IO[bytes] | int, stderr: int | None) -> Process:
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", module, str(config_path)),
        stdin=PIPE,
        stdout=stdout,
        stderr=stderr,
        env=os.environ | {SUPERVISOR_PID: str(os.getpid())},
    )
    with suppress(ProcessLookupError):
        os.setpriority(os.PRIO_PROCESS, child.pid, max(_NICENESS, os.getpriority(os.PRIO_PROCESS, 0)))
    return child


async def _kill(child: Process) -> None:
    if child.returncode is None:
        with suppress(ProcessLookupError):
            child.kill()
        await child.wait()


async def _run_child(module: str, config_path: Path, query: object, file: IO[bytes] | None, timeout_ms: int) -> bytes:
    # The timeout excludes the spawn, because cancelling that would return before the child has exited.
    child = await _start_child(module, config_path, PIPE if file is None else file, PIPE)
    try:
        async with asyncio.timeout(timeout_ms / 1000):
            output, report = await child.communicate(msgspec.json.encode(query))
    finally:
        await _kill(child)
    log_lines, newline, last_line = report.rpartition(b"\n")
    sys.stderr.write((log_lines + newline).decode(errors="replace"))
    if child.returncode == _FAILED:
        error = msgspec.json.decode(last_line, type=Error)
        raise ApiError(error.code, error.message)
    if child.returncode:
        log.error("query failed", module=module, exit_code=child.returncode)
        problem = f"the query exited with code {child.returncode}"
        raise ApiError("internal_error", f"{problem}; retry, or see the log of the venue")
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


def answer_queries(name: str, schema: Any, create: Callable[[ProcessConfig], Callable[[Any], bytes]]) -> None:
    """Run a worker's child. `create` returns a function that takes a query, and returns bytes or raises ApiError."""
    exit_with_supervisor()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent ends it, also after a Ctrl-C in their terminal
    set_up_logging(name, "error")
    answer, decoder = create(load_process_config(Path(sys.argv[1]))), msgspec.json.Decoder(schema)
    for line in sys.stdin.buffer:
        try:
            has_failed, reply = False, answer(decoder.decode(line))
        except ApiError as error:
            has_failed, reply = True, error.encode()
        except Exception:
            log.exception("query failed")
            has_failed, reply = True, ApiError("internal_error", "the query failed; see the log of the venue").encode()
        sys.stdout.buffer.write(_REPLY_HEADER.pack(has_failed, len(reply)) + reply)
        sys.stdout.buffer.flush()

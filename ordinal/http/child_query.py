"""Runs queries of the log in child processes, because they would block the event loop for seconds (decision 176).

A query is a module-level function and its argument. The child, `python -m` of this module, calls the function with the
parent's process config, and returns the result or the error. Queries and replies are pickled, and sent over private
pipes.

Starting an interpreter costs far more than most queries do, so a child is reused for the next query. It needs no
supervision, because it holds nothing that a new child could not read again. A child is killed when:

- its query times out or is cancelled,
- it uses too much memory,
- it has been idle for a while, or
- its runner is closed.

A background child has a low CPU priority, but it starts and loads its code at the normal one. On a busy machine, the
start alone could otherwise outlast the query's timeout. The child would then be killed, so no retry could succeed.

Each kind of caller has its own `QueryRunner`. For example, an operator's command never waits behind a member's
statement.
"""

import asyncio
import os
import pickle
import signal
import struct
import sys
import time
from asyncio.subprocess import PIPE, Process
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from exchange.fairness.allowance import Allowance
from exchange.hosting.engine import select_engine
from exchange.hosting.process_config import ProcessConfig, load_process_config
from exchange.hosting.termination import SUPERVISOR_PID, exit_with_supervisor
from exchange.runtime.fair_queue import FairQueue
from exchange.runtime.operating_system import read_resident_bytes
from exchange.runtime.tasks import spawn
from exchange.runtime.times import SECOND_NS, MonotonicNs, MonotonicSeconds
from exchange.streams.api import LogError
from exchange.telemetry.log import logger, set_up_logging
from ordinal.api.errors import ApiError

log = logger()

QUERY_SLOTS = 2
"""The default number of child processes of one runner.

A token holder uses only one child at a time, so a single holder cannot make the others wait.
"""
QUERIES_PER_HOLDER = 8
"""The most queries that one token holder may have running or waiting. A further query is rejected."""
WAITING_HOLDERS = 512
"""The most holders that may wait for one runner. While that many wait, every query is rejected.

Nothing else bounds them: each address of the public is a holder, and its queries still wait after it has disconnected.
"""
QUERY_IDLE_S = 120
"""The seconds after which an idle child is killed."""
QUERY_KEPT_BYTES = 256 * 1024 * 1024
"""The most resident memory that a child may have after a query. A larger child is killed instead of reused."""

_REPLY_HEADER = struct.Struct("<QQ")
"""The header of a child's reply: the size of the reply and the child's resident memory, both in bytes."""
_BACKGROUND_NICENESS = 10
"""The niceness of a background child, which then gets about a tenth of a busy core.

At the maximum niceness of 19, queries would time out on a busy machine.
"""
_START_PERIOD_NS = 20 * SECOND_NS
"""The period in which a background runner may start one child per slot at normal priority.

Further starts have a low priority. Otherwise anyone could keep a core busy with starts, by sending queries that time
out. The period is shorter than any query's timeout, so a start at low priority that times out is followed by a start
at normal priority.
"""


class QueryRunner:
    """Runs queries in a small pool of child processes. Token holders take turns at the pool.

    `remedy` is the advice in the error message of a query that exceeds `timeout_s`.

    With `is_background`, the children have a low CPU priority. Set it if anyone but the venue's staff can send queries
    (decision 255). A child imports the module of a query's function before it lowers its priority. If that function
    imports more when it runs, pass `load_code`: a module-level function that makes those imports.
    """

    def __init__(
        self,
        config_path: Path,
        timeout_s: float,
        remedy: str = "retry later",
        *,
        is_background: bool,
        slots: int = QUERY_SLOTS,
        per_holder: int = QUERIES_PER_HOLDER,
        load_code: Callable[[], object] | None = None,
    ) -> None:
        self._config_path = config_path
        self._timeout_s = timeout_s
        self._remedy = remedy
        self._is_background = is_background
        self._per_holder = per_holder
        self._load_code = load_code
        self._queue = FairQueue(slots)
        self._normal_starts = Allowance(slots, _START_PERIOD_NS, burst_ns=_START_PERIOD_NS * (slots - 1) // slots)
        """Allows `slots` starts at once, and then `slots` in each period."""
        self._idle: dict[Process, asyncio.Task[None]] = {}
        """The idle children, least recently used first. Each has a task that kills it after QUERY_IDLE_S."""

    async def run[Query, Result](
        self,
        holder: str,
        answer: Callable[[ProcessConfig, Query], Result],
        query: Query,
        since: MonotonicSeconds | None = None,
    ) -> Result:
        """Wait for a free child, and return its result of `answer(config, query)`. Raises ApiError.

        The timeout includes the wait. It counts from `since`, if given, so that all queries of one request can share a
        deadline.
        """
        if self._queue.count(holder) >= self._per_holder:
            problem = f"{holder} has {self._per_holder} unfinished queries of the log"
            raise ApiError("overloaded", f"{problem}; retry when one has been answered")
        if self._queue.count_waiting_holders() >= WAITING_HOLDERS:
            raise ApiError("overloaded", f"{WAITING_HOLDERS} clients are waiting for queries of the log; retry later")
        used_s = 0 if since is None else time.monotonic() - since
        try:
            async with asyncio.timeout(self._timeout_s - used_s), self._queue.take_turn(holder):
                reply = await self._ask_child(pickle.dumps((self._load_code, answer, query)))
        except TimeoutError as error:
            raise ApiError("query_timeout", f"the query took over {self._timeout_s:g} s; {self._remedy}") from error
        except (EOFError, OSError) as error:
            log.warning("query failed", query=type(query).__name__, reason=repr(error))
            raise ApiError("not_ready", "the process that reads the log did not answer; retry") from error
        result: Result = pickle.loads(reply)
        if isinstance(result, ApiError):
            raise result
        return result

    async def close(self) -> None:
        """Kill the idle children. A busy child is killed when the task that waits for it is cancelled."""
        while self._idle:
            child, ending = self._idle.popitem()
            ending.cancel()
            await _kill(child)

    async def _ask_child(self, request: bytes) -> bytes:
        child = await self._take_child()
        assert child.stdin is not None
        assert child.stdout is not None
        try:
            if child.stdin.is_closing():
                raise BrokenPipeError
            child.stdin.write(request)
            size, resident_bytes = _REPLY_HEADER.unpack(await child.stdout.readexactly(_REPLY_HEADER.size))
            reply = await child.stdout.readexactly(size)
            if resident_bytes <= QUERY_KEPT_BYTES:
                self._idle[child] = spawn(self._end_when_idle(child))
            return reply
        finally:
            # Kill the child after a timeout too. Its late reply would be taken for the reply to the next query.
            if child not in self._idle:
                await _kill(child)

    async def _take_child(self) -> Process:
        while self._idle:
            child, ending = self._idle.popitem()
            ending.cancel()
            if child.returncode is None:
                return child
        return await self._start_child()

    async def _start_child(self) -> Process:
        niceness = _BACKGROUND_NICENESS if self._is_background else os.getpriority(os.PRIO_PROCESS, 0)
        command = (sys.executable, "-P", "-m", __name__, str(self._config_path), str(niceness))
        environment = os.environ | {SUPERVISOR_PID: str(os.getpid())}
        child = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, env=environment)
        now = MonotonicNs(time.monotonic_ns())
        is_restarted_too_often = self._normal_starts.wait_ns(now) > 0
        if is_restarted_too_often:
            with suppress(ProcessLookupError):
                _lower_priority(child.pid, niceness)
        else:
            self._normal_starts.charge(1, now)
        return child

    async def _end_when_idle(self, child: Process) -> None:
        try:
            await asyncio.sleep(QUERY_IDLE_S)
        finally:  # also runs if this task is cancelled because the event loop is closing
            if self._idle.pop(child, None):
                await _kill(child)


def _lower_priority(pid: int, niceness: int) -> None:
    """Set a process's niceness, or the caller's niceness if that is higher, because only root may raise a priority."""
    os.setpriority(os.PRIO_PROCESS, pid, max(niceness, os.getpriority(os.PRIO_PROCESS, 0)))


async def _kill(child: Process) -> None:
    with suppress(ProcessLookupError):
        child.kill()
    await child.communicate()  # `wait` alone would not return while a part of a reply is unread


def _compute_reply[Query](
    config: ProcessConfig, answer: Callable[[ProcessConfig, Query], object], query: Query
) -> bytes:
    try:
        return pickle.dumps(answer(config, query))
    except ApiError as error:
        return pickle.dumps(error)
    except Exception as error:
        if isinstance(error, LogError) and error.retryable:
            return pickle.dumps(ApiError("not_ready", "the log cannot be read at the moment; retry later"))
        log.exception("query failed", query=type(query).__name__)
        return pickle.dumps(ApiError("internal_error", "the query failed; see the log of the venue"))


def _answer_queries() -> None:
    exit_with_supervisor()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C reaches the parent too, which then kills this child
    set_up_logging("log-query", "error")
    config_path, niceness = sys.argv[1:]
    config = load_process_config(Path(config_path))
    select_engine(config).load_history_code()
    replies, sys.stdout = sys.stdout.buffer, sys.stderr  # a `print` in a custom decoder must not become a reply
    with suppress(EOFError):
        while True:
            load_code, answer, query = pickle.load(sys.stdin.buffer)  # imports the module of `answer`
            if load_code is not None:
                load_code()
            _lower_priority(os.getpid(), int(niceness))
            reply = _compute_reply(config, answer, query)
            replies.writelines((_REPLY_HEADER.pack(len(reply), read_resident_bytes()), reply))
            replies.flush()


if __name__ == "__main__":
    _answer_queries()

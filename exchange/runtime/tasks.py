"""Starts tasks so that none can fail unnoticed (architecture, background work).

asyncio reports a task's exception only when the task is freed, which is never while its owner refers to it. Only this
module and a TaskGroup therefore create tasks. The member's client has copies in `ordinal.client.runtime`.
"""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from typing import Any, TypeVar

from exchange.runtime.reasons import reason_of

FIRST_WAIT_REPORT_S = 5
LONGEST_WAIT_REPORT_GAP_S = 60

_TIME_LIMIT_STEPS = 4
_LAST_POLL_S = 0.01
"""Lets the event loop read its sockets once more, in case that it was blocked during the last step of a time limit."""
_IS_FATAL = "is_fatal"
"""The key with which `fail_process` marks the context that it passes to the loop's exception handler."""
_Result = TypeVar("_Result")

OnFailure = Callable[[Exception], object]
"""Receives a task's exception. It must report it, or pass it to someone who does."""


def log_failure(error: Exception) -> None:
    """Log an unexpected exception with its traceback. The process continues."""
    asyncio.get_running_loop().call_exception_handler({"message": "Exception in a task", "exception": error})


def fail_process(error: Exception) -> None:
    """Log an unexpected exception with its traceback, and complete the future of `watch_process`."""
    context = {"message": "Exception in a task", "exception": error, _IS_FATAL: True}
    asyncio.get_running_loop().call_exception_handler(context)


def spawn(work: Coroutine[Any, Any, _Result], on_failure: OnFailure = fail_process) -> asyncio.Task[_Result]:
    """Start a task whose result is not awaited. Keep a reference to it, because the loop does not."""
    task = asyncio.create_task(work)
    watch(task, on_failure)
    return task


def start_awaited(work: Awaitable[_Result]) -> asyncio.Future[_Result]:
    """Start a task whose result the caller reads as soon as it ends, unless it cancels it. Otherwise, use `spawn`."""
    return asyncio.ensure_future(work)


def watch(future: asyncio.Future[Any], on_failure: OnFailure) -> None:
    """Call `on_failure` if a future ends with an exception."""
    future.add_done_callback(partial(_check_outcome, on_failure))


def _check_outcome(on_failure: OnFailure, future: asyncio.Future[Any]) -> None:
    try:
        error = future.exception()
    except asyncio.CancelledError:
        # Raising it makes the task drop its traceback. Since Python 3.14, the frames of `asyncio.wait` in it refer
        # back to the task, and many processes have no garbage collector to free that cycle.
        return
    if isinstance(error, Exception):
        on_failure(error)


def abandon(tasks: Iterable[asyncio.Future[Any]]) -> None:
    """Cancel the tasks that are still running, without waiting for them."""
    for task in tasks:
        if task.cancel():
            watch(task, log_failure)


async def wait_for_first(*awaitables: Awaitable[object]) -> None:
    """Wait until one is done, cancel the others, and raise its exception if it has one."""
    tasks = [asyncio.ensure_future(awaitable) for awaitable in awaitables]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        abandon(tasks)
    for task in tasks:
        if task in done:
            task.result()


@asynccontextmanager
async def limit_time(timeout_s: float | None, progress: Callable[[], object] = lambda: None) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, but for the time in which a peer makes no progress, and this process could notice it.

    The time starts again whenever the result of `progress` changes. It is counted in steps, so a blocked event loop or
    a pause of the process costs at most one, and a reply that has arrived meanwhile is still read.
    """
    if timeout_s is None:
        yield
        return
    loop, step_s = asyncio.get_running_loop(), timeout_s / _TIME_LIMIT_STEPS
    async with asyncio.timeout(None) as timeout:
        countdown = _Countdown(timeout, step_s, progress)
        countdown.timer = loop.call_later(step_s, countdown.step)
        try:
            yield
        finally:
            countdown.timer.cancel()
            del countdown.timer  # many processes have no garbage collector to free a cycle


class _Countdown:
    timer: asyncio.TimerHandle

    def __init__(self, timeout: asyncio.Timeout, step_s: float, progress: Callable[[], object]) -> None:
        self._timeout = timeout
        self._step_s = step_s
        self._progress = progress
        self._seen, self._steps = progress(), 0

    def step(self) -> None:
        loop, seen = asyncio.get_running_loop(), self._progress()
        self._seen, self._steps = seen, self._steps + 1 if seen == self._seen else 0
        if self._steps < _TIME_LIMIT_STEPS:
            self.timer = loop.call_later(self._step_s, self.step)
        else:
            self._timeout.reschedule(loop.time() + _LAST_POLL_S)


def watch_process() -> asyncio.Future[str]:
    """Return a future that completes with the reason once the process must exit. Call this once, in its main task.

    That is after `fail_process`, or an exception in a thread. The exception has been logged by then. An exception in
    a timer or another callback is only logged, because many of those handle the input of a single peer.
    """
    loop = asyncio.get_running_loop()
    failure: asyncio.Future[str] = loop.create_future()

    def fail(error: BaseException) -> None:
        if not failure.done():
            failure.set_result(f"unexpected {type(error).__name__}: {reason_of(error)}; see its traceback in the log")

    def on_loop_error(_: object, context: dict[str, Any]) -> None:
        loop.default_exception_handler(context)
        if _IS_FATAL in context:
            fail(context["exception"])

    def on_thread_error(thread: threading.ExceptHookArgs) -> None:
        if (error := thread.exc_value) is not None:
            # Logged here, because the loop may be waiting for the thread.
            loop.default_exception_handler({"message": "Exception in a thread", "exception": error})
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(fail, error)

    loop.set_exception_handler(on_loop_error)
    threading.excepthook = on_thread_error
    return failure


@contextmanager
def report_long_wait(report: Callable[[int], object]) -> Iterator[None]:
    """Call `report` with the seconds that the context has lasted, after a few seconds and then at longer intervals."""

    async def repeat() -> None:
        waited_s, gap_s = 0, FIRST_WAIT_REPORT_S
        while True:
            await asyncio.sleep(gap_s)
            waited_s += gap_s
            report(waited_s)
            gap_s = min(2 * gap_s, LONGEST_WAIT_REPORT_GAP_S)

    reporting = spawn(repeat(), log_failure)
    try:
        yield
    finally:
        reporting.cancel()

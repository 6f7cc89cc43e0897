"""Starts tasks so that none can fail unnoticed (architecture, background work).

asyncio reports a task's exception only when the task is freed. That never happens while the task's owner keeps a
reference to it. So tasks may be created only by this module or by a TaskGroup. The member's client has copies of these
functions in `ordinal.client.runtime`.
"""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from typing import Any

from exchange.runtime.reasons import reason_of

FIRST_WAIT_REPORT_S = 5
LONGEST_WAIT_REPORT_GAP_S = 60

_TIME_LIMIT_STEPS = 4
_LAST_POLL_S = 0.01
"""The extra time that `limit_time` waits after its timeout, in seconds.

It lets the event loop read its sockets once more, in case the loop was blocked while the reply arrived.
"""
_IS_FATAL = "is_fatal"
"""The key that `fail_process` adds to an exception's context, to tell the loop's handler that the process must exit."""

OnFailure = Callable[[Exception], object]
"""A callback for a task's exception. It must report the exception, or pass it to code that does."""


def log_failure(error: Exception) -> None:
    """Log an unexpected exception with its traceback. The process continues."""
    asyncio.get_running_loop().call_exception_handler({"message": "Exception in a task", "exception": error})


def fail_process(error: Exception) -> None:
    """Log an unexpected exception with its traceback, and make the process exit (see `watch_process`)."""
    context = {"message": "Exception in a task", "exception": error, _IS_FATAL: True}
    asyncio.get_running_loop().call_exception_handler(context)


def spawn[Result](work: Coroutine[Any, Any, Result], on_failure: OnFailure = fail_process) -> asyncio.Task[Result]:
    """Start a task whose result is not awaited. If the task raises an exception, it is passed to `on_failure`.

    The caller must keep a reference to the task, because the event loop keeps only a weak one.
    """
    task = asyncio.create_task(work)
    watch(task, on_failure)
    return task


def start_awaited[Result](work: Awaitable[Result]) -> asyncio.Future[Result]:
    """Start a task that the caller will await at once, or cancel.

    Nothing else reports the task's exception. If the caller might not await the task, use `spawn`.
    """
    return asyncio.ensure_future(work)


def watch(future: asyncio.Future[Any], on_failure: OnFailure) -> None:
    """Call `on_failure` if a future ends with an exception."""
    future.add_done_callback(partial(_check_outcome, on_failure))


def _check_outcome(on_failure: OnFailure, future: asyncio.Future[Any]) -> None:
    try:
        error = future.exception()
    except asyncio.CancelledError:
        # Let `exception()` raise for a cancelled task, instead of checking `cancelled()` first. Raising makes the task
        # drop its CancelledError, and the traceback with it. That traceback can refer back to the task through the
        # frames of `asyncio.wait`. This reference cycle would leak in the many processes that disable garbage
        # collection.
        return
    if isinstance(error, Exception):
        on_failure(error)


def abandon(tasks: Iterable[asyncio.Future[Any]]) -> None:
    """Cancel the tasks that are still running, without waiting for them."""
    for task in tasks:
        if task.cancel():
            watch(task, log_failure)


async def wait_for_first(*awaitables: Awaitable[object]) -> None:
    """Wait until any of the awaitables finishes, and cancel the others. If it has failed, raise its exception."""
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
    """Raise TimeoutError if the `async with` block makes no progress for `timeout_s` seconds.

    The timeout restarts whenever the result of `progress` changes.

    Unlike `asyncio.timeout`, this does not blame a peer for this process's own delays. The timeout is a chain of four
    shorter timers, so a blocked event loop or a pause of the process uses up only one of them. A reply that has arrived
    in the meantime is still read.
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
            # Break the reference cycle between the countdown and its timer. Many processes disable garbage collection.
            del countdown.timer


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
    """Return a future that completes, with the reason, when the process must exit. Call this once, in the main task.

    The process must exit after `fail_process`, or after an exception in a thread. The exception has been logged by
    then. An exception in a timer or another callback is only logged. The reason is that many callbacks handle a peer's
    input, and one peer must not be able to stop the process.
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
            # Log the exception from this thread, and not through the event loop, which may be blocked waiting for this
            # thread.
            loop.default_exception_handler({"message": "Exception in a thread", "exception": error})
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(fail, error)

    loop.set_exception_handler(on_loop_error)
    threading.excepthook = on_thread_error
    return failure


@contextmanager
def report_long_wait(report: Callable[[int], object]) -> Iterator[None]:
    """Call `report` with the elapsed seconds while the `with` block runs: first after 5 s, then at longer intervals."""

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

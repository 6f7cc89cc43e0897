"""Copies of some helpers in `exchange.runtime`, which the member's client may not import.

A member's project may have its own package `exchange` (decision 105). Change the originals and these copies together:
a test compares them.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

_TIME_LIMIT_STEPS = 4
_LAST_POLL_S = 0.01
"""Lets the event loop read its sockets once more, in case that it was blocked during the last step of a time limit."""

OnFailure = Callable[[Exception], object]
"""Receives a task's exception. It must report it, or pass it to someone who does."""


def reason_of(error: BaseException) -> str:
    """Return the exception's message, or its type name if the message is empty."""
    return str(error) or type(error).__name__


def log_failure(error: Exception) -> None:
    """Log an unexpected exception with its traceback. The process continues."""
    asyncio.get_running_loop().call_exception_handler({"message": "Exception in a task", "exception": error})


def spawn[Result](work: Coroutine[Any, Any, Result], on_failure: OnFailure) -> asyncio.Task[Result]:
    """Start a task whose result is not awaited. Keep a reference to it, because the loop does not."""
    task = asyncio.create_task(work)
    watch(task, on_failure)
    return task


def start_awaited[Result](work: Awaitable[Result]) -> asyncio.Future[Result]:
    """Start a task whose result the caller reads as soon as it ends, unless it cancels it. Otherwise, use `spawn`."""
    return asyncio.ensure_future(work)


def watch(future: asyncio.Future[Any], on_failure: OnFailure) -> None:
    """Call `on_failure` if a future ends with an exception."""
    future.add_done_callback(partial(_check_outcome, on_failure))


def _check_outcome(on_failure: OnFailure, future: asyncio.Future[Any]) -> None:
    try:
        error = future.exception()
    except asyncio.CancelledError:
        # Raising it makes the task drop its traceback. The frames of `asyncio.wait` in it refer back to the task,
        # and many processes have no garbage collector to free that cycle.
        return
    if isinstance(error, Exception):
        on_failure(error)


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

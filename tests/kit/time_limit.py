"""A pytest plugin that fails a test that hangs, and shows where it waits.

The test's fixtures then stop their servers, and the other tests run. That needs an exception, but an event loop only
logs one that a signal handler raises, unless it is SystemExit. pytest-timeout therefore cannot end a test on uvloop.
"""

import asyncio
import signal
import sys
import threading
import traceback
from collections.abc import Iterator
from contextlib import suppress
from types import FrameType

import pytest

_ATTEMPTS = 3
_REPEAT_S = 10
"""A test can hang again while it cleans up."""


class HungTest(SystemExit):
    """A test, or the set-up or teardown of its fixtures, has reached the time limit."""


def pytest_addoption(parser: pytest.Parser) -> None:
    summary = "fail a test after this time (default: 1800); 0 turns the limit off"
    parser.addoption("--time-limit", type=float, default=1800, metavar="SECONDS", help=summary)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Iterator[None]:
    limit_s = item.config.option.time_limit
    if not limit_s:
        return (yield)

    # Hypothesis catches HungTest, and tries further examples. Only an interrupt stops it, and with it the whole run.
    errors = iter([HungTest] * _ATTEMPTS)

    def fail(number: int, frame: FrameType | None) -> None:
        _print_stacks()
        error = next(errors, KeyboardInterrupt)
        raise error(f"{item.name} has not ended within {limit_s:g} s; if it is only slow, raise --time-limit")

    signal.signal(signal.SIGALRM, fail)
    signal.setitimer(signal.ITIMER_REAL, limit_s, min(limit_s, _REPEAT_S))
    try:
        return (yield)
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)


pytest_runtest_setup = pytest_runtest_teardown = pytest_runtest_call


def pytest_unconfigure(config: pytest.Config) -> None:
    """Have the process killed if it cannot exit, because a test has left a hung thread."""
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.setitimer(signal.ITIMER_REAL, config.option.time_limit)


def pytest_enter_pdb() -> None:
    signal.setitimer(signal.ITIMER_REAL, 0)


def _print_stacks() -> None:
    """Print what the exception's traceback lacks: the other threads, and the tasks of the event loop."""
    for thread, frame in sys._current_frames().items():
        if thread != threading.get_ident():
            print(f"Stack of thread {thread}:", file=sys.stderr)
            traceback.print_stack(frame)
    with suppress(RuntimeError):  # no loop is running
        for task in asyncio.all_tasks():
            print(f"Stack of {task.get_name()}:", file=sys.stderr)
            coroutine = task.get_coro()
            while frame := getattr(coroutine, "cr_frame", None):  # Task.print_stack shows only the outermost
                traceback.print_stack(frame, limit=1)
                coroutine = coroutine.cr_await

"""Polling with a deadline. The `wait_` functions block, and the `until` functions let the event loop run."""

import asyncio
import time
from collections.abc import Callable

DEADLINE_S = 60
POLL_S = 0.05
"""The interval for state that is in another process."""


def wait_until[T](read: Callable[[], T], is_done: Callable[[T], object] = bool, interval_s: float = POLL_S) -> T:
    """Return the first value that satisfies `is_done`. Fail with the last one at the deadline."""
    deadline = time.monotonic() + DEADLINE_S
    while not is_done(found := read()):
        assert time.monotonic() < deadline, found
        time.sleep(interval_s)
    return found


def wait_for(read: Callable[[], object], expected: object) -> None:
    """Poll until `read` returns the expected value."""
    wait_until(read, lambda found: found == expected)


async def until(condition: Callable[[], object], interval_s: float = 0.001) -> None:
    """Poll until the condition is true. Raise TimeoutError at the deadline."""
    async with asyncio.timeout(DEADLINE_S):
        while not condition():  # noqa: ASYNC110 - conditions are plain attributes, with no event to wait on
            await asyncio.sleep(interval_s)


async def until_equal(read: Callable[[], object], expected: object) -> None:
    """Poll until `read` returns the expected value. Fail with the last one at the deadline."""
    deadline = time.monotonic() + DEADLINE_S
    while (found := read()) != expected:
        assert time.monotonic() < deadline, found
        await asyncio.sleep(POLL_S)

"""Limits the share of a gateway's event loop that catch-up, resends and replays use together (decision 36)."""

import asyncio
import types
from collections.abc import Callable, Coroutine, Generator
from typing import Any

from ordinal.gateway.fix.instant import NANOSECONDS_PER_SECOND

_BURST_NS = 5_000_000
"""Maximum accumulated credit. It lets a replay get its share when a busy loop wakes it late."""
_MIN_BATCH_NS = 100_000
"""Minimum charge for a batch, so that a replay also yields in simulated time, where work takes no time."""


class ReplayPacer:
    """A token bucket of loop time. `percent` is 1 to 99; `clock` returns monotonic nanoseconds."""

    def __init__(self, percent: int, clock: Callable[[], int]) -> None:
        self._percent = percent
        self._clock = clock
        self._charged_until = clock()
        self._credit_ns = 0

    @types.coroutine
    def meter(self, replay: Coroutine[Any, Any, None]) -> Generator[Any, None, None]:
        """Run `replay`, and charge the time for which it holds the loop. Its waits for sockets and disks are free."""
        thrown: list[BaseException] = []
        while True:
            earned = self._take_elapsed() * self._percent // (100 - self._percent)
            self._credit_ns = min(self._credit_ns + earned, _BURST_NS)
            try:
                awaited = replay.throw(thrown.pop()) if thrown else replay.send(None)
            except StopIteration:
                return
            finally:
                self._credit_ns -= self._take_elapsed()
            try:
                yield awaited
            except BaseException as error:  # cancellation, or the failure of the awaited future
                thrown.append(error)
            del awaited  # a failed future refers to this frame through its traceback

    async def pause(self) -> None:
        """Sleep if replays have used more than their share. Call it after each batch, inside `meter`."""
        self._credit_ns -= max(self._take_elapsed(), _MIN_BATCH_NS)
        if self._credit_ns < 0:
            await asyncio.sleep(-self._credit_ns * (100 - self._percent) / self._percent / NANOSECONDS_PER_SECOND)

    def _take_elapsed(self) -> int:
        before, self._charged_until = self._charged_until, self._clock()
        return self._charged_until - before

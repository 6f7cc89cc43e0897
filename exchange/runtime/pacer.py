"""Limits background work to a share of the time, so that it does not delay orders or health checks.

A fixed rate would not do: a replay at that rate never catches up with a venue that produces reports faster.
"""

import asyncio
import types
from collections.abc import AsyncIterator, Callable, Coroutine, Generator
from contextlib import asynccontextmanager
from typing import Any

from exchange.runtime.times import SECOND_NS, MonotonicNs

_SHORTEST_PAUSE_NS = 1_000_000
"""The resolution of the event loop's timers. Shorter pauses between turns accumulate."""
_BURST_NS = 5_000_000
"""The most work that a metered coroutine can save up. It then gets its share even if a busy loop wakes it late."""
_MIN_BATCH_NS = 100_000
"""The minimum charge for a batch, so that a coroutine also yields in simulated time, where work takes no time."""


class Pacer:
    """Owes a pause in proportion to all work, and counts idle time against it.

    Short work uses `take_turn`, and long work `meter` and `pause`; one pacer serves only one of the two. `percent` is
    the share of the work, from 1 to 100.
    """

    def __init__(self, percent: int, clock: Callable[[], MonotonicNs]) -> None:
        self._percent = percent
        self._clock = clock
        self._counted_until = clock()
        self._owed_ns = 0
        self._turn = asyncio.Lock()

    @asynccontextmanager
    async def take_turn(self, max_charge_ns: int | None = None) -> AsyncIterator[None]:
        """Wait for earlier turns and their pause, and charge the duration of the block. Leaving it does not yield."""
        async with self._turn:
            self._count_idle_time()
            if self._owed_ns >= _SHORTEST_PAUSE_NS:
                await asyncio.sleep(self._owed_ns / SECOND_NS)
                self._count_idle_time()
            try:
                yield
            finally:
                elapsed = self._take_elapsed()
                self._owed_ns += self._pause_for(elapsed if max_charge_ns is None else min(elapsed, max_charge_ns))

    @types.coroutine
    def meter(self, work: Coroutine[Any, Any, None]) -> Generator[Any, None, None]:
        """Run `work`, and charge the time for which it holds the loop. Its waits for sockets and disks are free."""
        thrown: list[BaseException] = []
        while True:
            self._count_idle_time(_BURST_NS)
            try:
                awaited = work.throw(thrown.pop()) if thrown else work.send(None)
            except StopIteration:
                return
            finally:
                self._owed_ns += self._pause_for(self._take_elapsed())
            try:
                yield awaited
            except BaseException as error:  # cancellation, or the failure of the awaited future
                thrown.append(error)
            del awaited  # a failed future refers to this frame through its traceback

    async def pause(self) -> None:
        """Sleep if the work has used more than its share. Call it after each batch, inside `meter`."""
        self._owed_ns += self._pause_for(max(self._take_elapsed(), _MIN_BATCH_NS))
        if self._owed_ns > 0:
            await asyncio.sleep(self._owed_ns / SECOND_NS)

    def _count_idle_time(self, burst_ns: int = 0) -> None:
        self._owed_ns = max(self._owed_ns - self._take_elapsed(), -self._pause_for(burst_ns))

    def _pause_for(self, work_ns: int) -> int:
        return work_ns * (100 - self._percent) // self._percent

    def _take_elapsed(self) -> int:
        before, self._counted_until = self._counted_until, self._clock()
        return self._counted_until - before

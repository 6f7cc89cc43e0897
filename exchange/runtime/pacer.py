"""Limits background work to a share of the time, so that it does not delay orders or health checks.

Work is *charged* by its duration, and must be followed by a proportional pause. At a share of 20%, 1 ms of work
requires a pause of 4 ms.

A fixed rate, in records per second, would not do: a replay would never catch up with a venue that exceeds that rate.
"""

import asyncio
import types
from collections.abc import AsyncIterator, Callable, Coroutine, Generator
from contextlib import asynccontextmanager
from typing import Any

from exchange.runtime.times import SECOND_NS, MonotonicNs

_SHORTEST_PAUSE_NS = 1_000_000
"""The shortest pause between turns, which is the resolution of the loop's timers.

Shorter pauses are put off until they add up to this much.
"""
_BURST_NS = 5_000_000
"""The most work, in nanoseconds, that a coroutine in `meter` may do without a pause after it has been idle.

A busy event loop may wake the coroutine late. This burst lets it make up for the delay, and get its full share.
"""
_MIN_BATCH_NS = 100_000
"""The shortest duration that is charged for a batch of work.

With a simulated clock, work takes no time. Without this minimum, `pause` would then never yield to the event loop.
"""


class Pacer:
    """Inserts pauses so that work takes at most `percent` (1 to 100) of the time. Idle time counts as a pause.

    Use `take_turn` for short pieces of work, or `meter` with `pause` for one long coroutine. Do not mix the two on one
    pacer.
    """

    def __init__(self, percent: int, clock: Callable[[], MonotonicNs]) -> None:
        self._percent = percent
        self._clock = clock
        self._counted_until = clock()
        self._owed_ns = 0
        self._turn = asyncio.Lock()

    @asynccontextmanager
    async def take_turn(self, max_charge_ns: int | None = None) -> AsyncIterator[None]:
        """Wait for the earlier turns and the pause that they require, and then run the `async with` block.

        The block's duration is charged, up to `max_charge_ns`. Leaving the block does not yield to the event loop.
        """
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
    def meter(self, work: Coroutine[Any, Any, None]) -> Generator[Any]:
        """Run `work`, and charge the time for which it occupies the event loop. Time spent in awaits is not charged."""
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
            del awaited  # avoid a reference cycle: a failed future's traceback refers to this frame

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

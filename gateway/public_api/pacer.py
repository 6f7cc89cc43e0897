"""Limits the share of the event loop's time that anonymous requests can take."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext

_SHORTEST_PAUSE_S = 0.005


class Pacer:
    """Runs blocking work in the order of arrival, and pauses for as long as the work took.

    A health check therefore waits for about one response, however many requests are queued.
    """

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._large_lock = asyncio.Lock()
        self._pause_s = 0.0

    @asynccontextmanager
    async def take_turn(self, is_large: bool) -> AsyncIterator[None]:
        """Wait for a turn. The body must not await. Leaving the block does not yield to another task.

        Only one large request joins the queue at a time, so small requests overtake the other large ones.
        """
        async with self._large_lock if is_large else nullcontext(), self._lock:
            if self._pause_s >= _SHORTEST_PAUSE_S:
                await asyncio.sleep(self._pause_s)
                self._pause_s = 0.0
            started = time.monotonic()
            try:
                yield
            finally:
                self._pause_s += time.monotonic() - started

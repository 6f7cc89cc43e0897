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
        self._owed_s = 0.0

    @asynccontextmanager
    async def take_turn(self, is_large: bool) -> AsyncIterator[None]:
        """Wait for a turn. The body must not await, and no other task runs between it and the code that follows.

        Only one piece of large work is in line at a time, so small work passes the others.
        """
        async with self._large_lock if is_large else nullcontext(), self._lock:
            if self._owed_s >= _SHORTEST_PAUSE_S:
                await asyncio.sleep(self._owed_s)
                self._owed_s = 0.0
            started = time.monotonic()
            try:
                yield
            finally:
                self._owed_s += time.monotonic() - started

"""Limits the share of the event loop's time that anonymous requests can take."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

_SHORTEST_PAUSE_S = 0.005


class Pacer:
    """Runs blocking work in the order of arrival, and pauses for as long as the work took.

    A health check therefore waits for about one response, however many requests are queued.
    """

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._owed_s = 0.0

    @asynccontextmanager
    async def take_turn(self) -> AsyncIterator[None]:
        """Wait for a turn. The body must not await, and no other task runs between it and the code that follows."""
        async with self._lock:
            if self._owed_s >= _SHORTEST_PAUSE_S:
                await asyncio.sleep(self._owed_s)
                self._owed_s = 0.0
            started = time.monotonic()
            try:
                yield
            finally:
                self._owed_s += time.monotonic() - started

"""Shares a resource between clients, so that no client can starve the others.

Each request names its *holder*, such as a member or a token. The next turn goes to the holder that was served least
recently. With plain round robin, an occasional client would wait for one turn of every busy client.
"""

import asyncio
import sys
from collections import deque
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager

from exchange.runtime.pacer import Pacer
from exchange.runtime.times import MonotonicNs


class FairQueue:
    """Serves up to `slots` requests at a time, but never two of the same holder.

    The next turn goes to the holder that was served least recently. An occasional client therefore waits only for a
    free slot, however many requests the others have queued. The queue is unbounded: the caller must limit each holder's
    requests, for example with `count`.
    """

    def __init__(self, slots: int = 1) -> None:
        self._slots = slots
        self._running: set[str] = set()
        self._waiting: dict[str, deque[asyncio.Future[None]]] = {}
        self._turns = 0
        self._last_turns: dict[str, int] = {}
        """The value that `_turns` had at each holder's latest turn. Cleared whenever the queue becomes idle."""

    @property
    def is_busy(self) -> bool:
        """Whether any holder has a turn."""
        return bool(self._running)

    def count(self, holder: str) -> int:
        """Return the number of a holder's requests that have a turn or wait for one."""
        running = 1 if holder in self._running else 0
        return running + len(self._waiting.get(holder, ()))

    def count_waiting_holders(self) -> int:
        """Return the number of holders with a request that waits for a turn."""
        return len(self._waiting)

    @asynccontextmanager
    async def take_turn(self, holder: str) -> AsyncIterator[None]:
        """Wait for a turn, and keep it until the `async with` block ends.

        If a slot is free and the holder has no other request, entering the block does not yield to the event loop.
        Leaving the block never yields.
        """
        granted: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.setdefault(holder, deque()).append(granted)
        self._grant_turns()
        try:
            await granted
            yield
        finally:
            if granted.done() and not granted.cancelled():
                self._running.remove(holder)
                self._grant_turns()
            elif granted in self._waiting.get(holder, ()):
                self._remove(holder, granted)

    def _grant_turns(self) -> None:
        while len(self._running) < self._slots and (ready := [it for it in self._waiting if it not in self._running]):
            holder = min(ready, key=lambda each: self._last_turns.get(each, 0))
            granted = self._waiting[holder][0]
            self._remove(holder, granted)
            if not granted.cancelled():
                granted.set_result(None)
                self._running.add(holder)
                self._turns += 1
                self._last_turns[holder] = self._turns
        if not self._running:
            self._last_turns.clear()

    def _remove(self, holder: str, granted: asyncio.Future[None]) -> None:
        self._waiting[holder].remove(granted)
        if not self._waiting[holder]:
            del self._waiting[holder]


class PacedQueue:
    """A FairQueue with one slot, which pauses between turns so that they use at most `percent` of the time."""

    def __init__(self, percent: int, clock: Callable[[], MonotonicNs]) -> None:
        self._queue = FairQueue()
        self._pacer = Pacer(percent, clock)
        self._mapping = FairQueue(sys.maxsize)
        """A queue that runs each holder's `map_slices` calls one at a time.

        Each running call makes a copy of its items, so this limits a holder to one copy in memory.
        """

    def count(self, holder: str) -> int:
        """Return the number of a holder's requests that have a turn or wait for one."""
        return self._queue.count(holder)

    @asynccontextmanager
    async def take_turn(self, holder: str, max_charge_ns: int | None = None) -> AsyncIterator[None]:
        """Wait for a turn, and for the pause that earlier turns require. See `Pacer.take_turn`."""
        async with self._queue.take_turn(holder), self._pacer.take_turn(max_charge_ns=max_charge_ns):
            yield

    async def map_slices[Item, Result](
        self, holder: str, work: Callable[[list[Item]], Result], items: Collection[Item], size: int
    ) -> list[Result]:
        """Return the result of `work` for each slice of `size` items. Other tasks run between the slices.

        If all items fit in one slice, `work` runs at once, without a turn. Otherwise the call first waits for the
        holder's earlier calls, and then works on a copy of the items.
        """
        if len(items) <= size:
            return [work(list(items))]
        results = []
        async with self._mapping.take_turn(holder):
            copied = list(items)
            for first in range(0, len(copied), size):
                async with self.take_turn(holder):
                    results.append(work(copied[first : first + size]))
                await asyncio.sleep(0)
        return results

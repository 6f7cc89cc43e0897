"""Loops over a member's stream that end after a timeout, and that the next loop continues.

The timeout counts from the start of the loop, not from the last event, so that a bot gets its turn on a busy market
too.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Protocol

from ordinal.api.errors import ApiError
from ordinal.client.runtime import log_failure, spawn

_READ_AHEAD = 1_000
"""The events that wait for a loop. The venue keeps further ones."""
_IDLE_READERS = 2


class _HasCursor(Protocol):
    @property
    def cursor(self) -> str: ...


class _Reader[Event: _HasCursor]:
    """A connection, and the events after `cursor` that it has received."""

    def __init__(self, cursor: str, source: AsyncGenerator[Event]) -> None:
        self.cursor = cursor
        self.events: asyncio.Queue[Event | Exception] = asyncio.Queue(_READ_AHEAD)
        self.task = spawn(self._read(source), log_failure)

    async def _read(self, source: AsyncGenerator[Event]) -> None:
        try:
            async with aclosing(source):
                async for event in source:
                    await self.events.put(event)
        except Exception as error:
            await self.events.put(error)


class TimedStream[Event: _HasCursor]:
    """Keeps connections open between loops, because a short timeout would leave no time to connect.

    A loop holds a connection only while it waits, and finds one by its cursor. So no loop takes another's events.
    """

    def __init__(
        self, follow: Callable[[str], AsyncGenerator[Event]], get_cursor: Callable[[], Awaitable[str]]
    ) -> None:
        self._follow = follow
        self._get_cursor = get_cursor
        self._cursor: str | None = None
        """Where the latest loop has got to."""
        self._idle: list[_Reader[Event]] = []
        self._tasks: set[asyncio.Task[None]] = set()

    async def follow(self, cursor: str | None, timeout_s: float) -> AsyncGenerator[Event]:
        """Yield the events that arrive within the timeout. Without a cursor, continue where the latest loop ended."""
        cursor = self._cursor = cursor or self._cursor or await self._get_cursor()
        clock = asyncio.get_running_loop().time
        deadline_s = clock() + timeout_s
        overdue: int | None = None  # the events that were still waiting when the time was up
        while overdue != 0:
            reader = self._take_reader(cursor)
            if overdue is None and clock() >= deadline_s:
                overdue = reader.events.qsize()
            if (event := await self._receive(reader, deadline_s)) is None:
                return
            cursor = self._cursor = reader.cursor = event.cursor
            overdue = overdue and overdue - 1
            yield event

    async def close(self) -> None:
        """Disconnect."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _take_reader(self, cursor: str) -> _Reader[Event]:
        for reader in self._idle:
            if reader.cursor == cursor:
                self._idle.remove(reader)
                return reader
        reader = _Reader(cursor, self._follow(cursor))
        self._tasks.add(reader.task)
        reader.task.add_done_callback(self._tasks.discard)
        return reader

    async def _receive(self, reader: _Reader[Event], deadline_s: float) -> Event | None:
        """Return the next event or, after the deadline, None. The reader then is idle, unless it has failed."""
        event = None
        try:
            async with asyncio.timeout_at(deadline_s):
                event = await reader.events.get()
        except TimeoutError:
            return None
        finally:
            if not isinstance(event, Exception):
                self._idle.append(reader)
            if len(self._idle) > _IDLE_READERS:
                self._idle.pop(0).task.cancel()
        if isinstance(event, Exception):
            is_withheld = isinstance(event, ApiError) and event.code == "withheld"
            self._cursor = event.outcome if isinstance(event, ApiError) and is_withheld else None
            raise event
        return event

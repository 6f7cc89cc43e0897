"""The messages that wait to be written to one client of a sandbox, some of them because a fault delays them."""

import asyncio
from collections import deque
from contextlib import suppress
from typing import NamedTuple

from gateway.fix.dictionary.tags import Tag
from ordinal.sandbox.proxy.numbers import read_number
from ordinal.sandbox.wire import parse_frame

MAX_QUEUED_BYTES = 1024 * 1024
"""The most bytes queued for a client. Beyond that, the proxy stops reading from the venue."""


class Delivery(NamedTuple):
    """Messages for a client. They must not be sent before `due`, a time of the event loop's clock."""

    due: float
    frames: list[bytes]
    is_garbled: bool


class Outbox:
    """A queue in which later messages wait behind a delayed one."""

    def __init__(self) -> None:
        self.next_out = 1
        """The MsgSeqNum after the last message sent. Messages that `drop_delayed` keeps in the queue count as sent."""
        self.first_lost_resend: int | None = None
        """The MsgSeqNum of the first resent message that `drop_delayed` has dropped."""
        self.omitted: set[int] = set()
        """The MsgSeqNums of the messages that a fault has lost or garbled, until they are resent."""
        self._queue: deque[Delivery] = deque()
        self._bytes = 0
        self._changed = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._is_closed = self._is_draining = self._ignores_delays = False

    @property
    def delivered_until(self) -> int:
        """The MsgSeqNum up to which the client has been given every message."""
        return min((self.next_out, *self.omitted)) - 1

    def put(self, frames: list[bytes], delay_s: float = 0, is_garbled: bool = False) -> None:
        """Add messages."""
        if frames:
            self._bytes += sum(map(len, frames))
            self._queue.append(Delivery(self._loop.time() + delay_s, frames, is_garbled))
            self._changed.set()

    def close(self) -> None:
        """Mark the end of the output. The messages already queued are still delivered."""
        self._is_closed = True
        self._changed.set()

    def ignore_delays(self) -> None:
        """End all delays, so that no Logout waits behind one."""
        self._ignores_delays = True
        self._changed.set()

    def drain_venue(self) -> None:
        """Lift the size limit until `drop_delayed`, so that a client that does not read cannot block a reset."""
        self._is_draining = True
        self._changed.set()

    async def wait_for_room(self) -> None:
        """Wait until at most MAX_QUEUED_BYTES are queued."""
        while self._bytes > MAX_QUEUED_BYTES and not self._is_draining:
            await self._wait()

    async def get(self) -> Delivery | None:
        """Wait for the next messages that are due. Return None once the outbox is closed and empty."""
        while self._queue or not self._is_closed:
            if not self._queue:
                await self._wait()
            elif self._queue[0].due > self._loop.time() and not self._ignores_delays:
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(self._queue[0].due):
                        await self._wait()
            else:
                delivery = self._queue.popleft()
                self._bytes -= sum(map(len, delivery.frames))
                self._count(delivery)
                self._changed.set()
                return delivery
        return None

    def drop_delayed(self) -> None:
        """Drop the first delivery that is delayed or exceeds MAX_QUEUED_BYTES, and all later ones."""
        waiting, now = self._queue, self._loop.time()
        self._queue, self._bytes, self._is_draining, self.first_lost_resend = deque(), 0, False, None
        while waiting and waiting[0].due <= now and self._bytes <= MAX_QUEUED_BYTES:
            self._count(delivery := waiting.popleft())
            self.put(delivery.frames, is_garbled=delivery.is_garbled)
        dropped = filter(None, (parse_frame(data) for delivery in waiting for data in delivery.frames))
        resent = (read_number(it) for it in dropped if it.find(Tag.POSS_DUP_FLAG) == b"Y")
        # Ignore numbers from `next_out` on. The client never got their originals, as with a delayed `duplicate` fault.
        self.first_lost_resend = min((number for number in resent if number < self.next_out), default=None)
        self._changed.set()

    def _count(self, delivery: Delivery) -> None:
        if self.omitted:
            for frame in filter(None, map(parse_frame, delivery.frames)):
                number = read_number(frame)
                end = max(number + 1, read_number(frame, Tag.NEW_SEQ_NO))
                self.omitted = {it for it in self.omitted if not number <= it < end}
        resent_until = 0
        for frame in filter(None, map(parse_frame, reversed(delivery.frames))):
            if frame.find(Tag.POSS_DUP_FLAG) != b"Y":
                self.next_out = read_number(frame) + 1
                break
            resent_until = max(resent_until, read_number(frame) + 1, read_number(frame, Tag.NEW_SEQ_NO))
        self.next_out = max(self.next_out, resent_until)

    async def _wait(self) -> None:
        self._changed.clear()
        await self._changed.wait()

"""Connections between a sequencer and the clients in its own process (decision 127).

Both ends run the same protocol as on a socket. Runs and blocks are passed as objects, and everything else as encoded
frames.

All in-memory connections of the process share one queue of callbacks, which runs until it is empty. A batch of orders
is therefore matched and reported before the event loop reads the next batch.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Protocol

from exchange.streams.local.protocol.wire import FRAME_HEADER_SIZE, Frame, ReceivedFrame


class FrameReceiver(Protocol):
    """One end of a connection: the client, or the sequencer's object that serves that client."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Receive the transport with which to send to the other end."""

    def frames_received(self, frames: Sequence[ReceivedFrame]) -> None:
        """Handle the next frames."""

    def connection_lost(self, error: Exception | None) -> None:
        """Note that either end has closed the connection."""


class MemoryServer:
    """Takes the place of the sequencer's socket for the clients in its process."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._accept: Callable[[], FrameReceiver] | None = None
        self._is_listening = asyncio.Event()
        self.queue: deque[Callable[[], None]] = deque()
        self.is_due = False
        """Whether the queue is running or scheduled to run. If so, a new callback needs no `wake`."""
        self.on_empty: Callable[[], None] | None = None
        """Called once when the queue has run empty, before the event loop continues. Set it from a queued callback."""

    def listen(self, accept: Callable[[], FrameReceiver]) -> None:
        """Accept connections. `accept` creates the sequencer's end of each."""
        self._accept = accept
        self._is_listening.set()

    def close(self) -> None:
        """Accept no more connections."""
        self._accept = None
        self._is_listening.clear()

    async def connect(self, client: FrameReceiver) -> None:
        """Wait until the sequencer listens, and connect `client` to it."""
        while self._accept is None:
            await self._is_listening.wait()
        peer = self._accept()
        near, far = MemoryTransport(self, client), MemoryTransport(self, peer)
        near.other, far.other = far, near
        client.connection_made(near)
        peer.connection_made(far)

    def call_soon(self, callback: Callable[[], None]) -> None:
        """Queue a callback. It runs after the caller has returned, so client and sequencer need not be reentrant."""
        self.queue.append(callback)
        if not self.is_due:
            self.wake()

    def wake(self) -> None:
        """Have the event loop run the queue."""
        self.is_due = True
        self._loop.call_soon(self._run_queue)

    def _run_queue(self) -> None:
        # Run callbacks until the queue is empty. This cannot starve the event loop, because the callbacks run out of
        # work: new input, and the next part of a long replay, arrive only through the event loop.
        queue = self.queue
        try:
            while queue or self.on_empty is not None:
                while queue:
                    queue.popleft()()
                on_empty, self.on_empty = self.on_empty, None
                if on_empty is not None:
                    on_empty()
        finally:
            self.is_due = False
            # Work remains only if a callback has raised. The event loop reports the error, and the rest runs later.
            if queue or self.on_empty is not None:
                self.wake()


class MemoryTransport(asyncio.Transport):
    """One end of an in-memory connection.

    Unlike a socket transport, it never calls `pause_writing`. The server's queue is emptied in every event loop
    iteration, so frames pile up only while the receiver has paused reading.
    """

    def __init__(self, server: MemoryServer, receiver: FrameReceiver) -> None:
        super().__init__()
        self._server = server
        self._receiver: FrameReceiver | None = receiver
        self._received: list[ReceivedFrame] = []
        self._is_paused = False
        self.other: MemoryTransport | None = None
        """The transport at the other end, or None once either end has closed."""

    def pass_frames(self, frames: Sequence[Frame]) -> None:
        """Send frames to the other end. They are dropped if the connection is closed."""
        other = self.other
        if other is None:
            return
        # Schedule a delivery, unless earlier frames are already waiting for one. This is `MemoryServer.call_soon`,
        # inlined because it runs several times for every order.
        if not other._received:
            self._server.queue.append(other._deliver)
            if not self._server.is_due:
                self._server.wake()
        for frame in frames:
            if isinstance(frame, bytes):
                other._received.append((frame[FRAME_HEADER_SIZE - 1], frame[FRAME_HEADER_SIZE:]))
            else:
                other._received.append((frame.kind, frame))

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Send exactly one encoded frame."""
        self.pass_frames([bytes(data)])

    def _deliver(self) -> None:
        if self._receiver is None or self._is_paused or not self._received:
            return
        frames, self._received = self._received, []
        try:
            self._receiver.frames_received(frames)
        except Exception:
            self.abort()  # close the connection after a receiver's error, as asyncio does with a socket
            raise

    def _finish(self) -> None:
        """Tell the receiver that the connection is closed.

        If reading is paused and frames are still waiting, do nothing. `resume_reading` then calls this again.
        """
        if self._receiver is not None and not (self._is_paused and self._received):
            receiver, self._receiver = self._receiver, None
            receiver.connection_lost(None)

    def close(self) -> None:
        """Close both ends. The other end first receives what has been sent."""
        other, self.other, self._received = self.other, None, []
        self._server.call_soon(self._finish)
        if other is not None:
            other.other = None
            self._server.call_soon(other._finish)

    abort = close

    def is_closing(self) -> bool:
        """Whether either end has closed."""
        return self.other is None

    def can_write_eof(self) -> bool:
        """Return False. A half-close is not needed, because `close` delivers all frames that were sent."""
        return False

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing, because there is no write buffer."""

    def is_reading(self) -> bool:
        """Whether frames are delivered to this end."""
        return not self._is_paused

    def pause_reading(self) -> None:
        """Buffer incoming frames instead of delivering them. Only the sender's own limits bound the buffer."""
        self._is_paused = True

    def resume_reading(self) -> None:
        """Deliver the held frames."""
        self._is_paused = False
        self._server.call_soon(self._deliver)
        if self.other is None:
            self._server.call_soon(self._finish)

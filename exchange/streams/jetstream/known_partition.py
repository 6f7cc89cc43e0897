"""Holds a process's current state of one partition, and notifies the rest of the process when that state changes.

The state is mainly the partition's fold, which is the result of applying the log's messages in order. A process that
reads only some streams can also apply a new message to its stream alone, before the fold has reached that message
(`streams_ahead.py`). Such a message is applied twice: first to its stream, and later to the fold. The listener gets the
message only the first time.

Messages tend to arrive together, and a listener has work that it should do only once for all of them. So the messages
that are applied in one iteration of the event loop form a batch. When a batch ends, the listener is told first, and
then the tasks that wait for a change are woken.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

from exchange.streams.api import ReadRun
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.fold import PartitionFold, StreamFold
from exchange.streams.jetstream.messages import NatsLogEntry
from exchange.streams.jetstream.streams_ahead import StreamsAhead


class FoldListener(Protocol):
    """Is notified of each log message that the process applies. An exception in either method fails the connection."""

    def on_entry(self, entry: NatsLogEntry, runs: Sequence[ReadRun]) -> None:
        """Handle a log message that has just been applied. `runs` has the records that it appended, if any."""

    def on_batch_end(self) -> None:
        """Handle the end of a batch, after `on_entry` has been called for all messages of one event loop iteration."""


class KnownPartition:
    """The state of one partition, as far as this process has read its log.

    `fold` is the state of the whole partition, up to some message. A later message may already have been applied to its
    own stream alone. `ahead` has the newer state of each such stream.

    Do not keep a reference to `fold`, because it can be replaced.
    """

    def __init__(self, connection: Connection, partition: str, listener: FoldListener) -> None:
        self.fold = PartitionFold(partition)
        self.ahead = StreamsAhead()
        self._connection = connection
        self._listener = listener
        self._loop = asyncio.get_running_loop()
        self._is_batch_open = False
        self._waiters: set[asyncio.Future[None]] = set()

    @property
    def latest_sequence(self) -> int:
        """The sequence number of the latest message that has been applied, to the whole fold or to a single stream."""
        sequence, _ = self.ahead.find_latest(self.fold)
        return sequence

    def state_of(self, stream: str) -> StreamFold:
        """Return a stream's latest known state. It may be stale if this process does not subscribe to the stream."""
        return self.ahead.cursor_of(self.fold, stream).state

    def sequence_of(self, stream: str) -> int:
        """Return the sequence number up to which all of a stream's messages have been applied."""
        return self.ahead.cursor_of(self.fold, stream).sequence

    # --- applying messages

    def apply(self, entry: NatsLogEntry) -> None:
        """Apply the log's next message to the fold. Ignore a message that the fold already has.

        The listener is notified, unless it already got the message from `try_apply_ahead`.
        """
        if entry.sequence <= self.fold.sequence:
            return
        runs = self.fold.apply(entry)
        if not self.ahead.has_applied(entry):
            self._listener.on_entry(entry, runs)
        self._open_batch()

    def try_apply_ahead(self, stream: str, entry: NatsLogEntry, predecessor: int) -> bool:
        """Try to apply a new message to its own stream, without waiting for the partition's fold to reach it.

        `predecessor` is the sequence number of the stream's previous message. Return False if the message cannot be
        applied yet, for example because the previous message is missing.
        """
        runs = self.ahead.try_apply(self.fold, stream, entry, predecessor)
        if runs is None:
            return False
        self._listener.on_entry(entry, runs)
        self._open_batch()
        return True

    def skip_to(self, later: PartitionFold) -> None:
        """Jump ahead to the fold of a later point in the log. The listener does not get the skipped messages."""
        self.fold = later
        self._open_batch()

    def _open_batch(self) -> None:
        if not self._is_batch_open:
            self._is_batch_open = True
            self._loop.call_soon(self._end_batch)

    def _end_batch(self) -> None:
        self._is_batch_open = False
        if self._connection.is_stopped:
            return
        try:
            self._listener.on_batch_end()
        except Exception as error:
            self._connection.fail(error)
        self.wake_waiters()

    # --- waiting for a change

    async def wait_for_change(self, timeout_s: float | None = None) -> None:
        """Wait until more messages have been applied, a read of the log has failed, or `timeout_s` has passed."""
        waiter: asyncio.Future[None] = self._loop.create_future()
        self._waiters.add(waiter)
        try:
            await (waiter if timeout_s is None else asyncio.wait((waiter,), timeout=timeout_s))
        finally:
            self._waiters.discard(waiter)

    async def wait_until(self, condition: Callable[[], bool], timeout_s: float) -> None:
        """Wait until a condition on the fold is true, or for `timeout_s`."""
        deadline = self._loop.time() + timeout_s
        while not condition() and self._loop.time() < deadline:
            await self.wait_for_change(deadline - self._loop.time())

    def wake_waiters(self) -> None:
        """Wake all tasks that are waiting in `wait_for_change`."""
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)

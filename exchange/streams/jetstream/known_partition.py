"""What a process knows of one partition, and how the rest of the process learns of changes.

A process knows the partition's fold. A filtered tailer also applies new messages to single streams, before the fold has
reached those messages (`streams_ahead.py`). A message can thus be applied twice: first to its stream alone, and later
by the fold. The listener gets the message only the first time.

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
    """Receives the entries that a tailer applies. An exception in either method fails the connection."""

    def on_entry(self, entry: NatsLogEntry, runs: Sequence[ReadRun]) -> None:
        """Handle an entry that has just been applied, and the records that it appended."""

    def on_batch_end(self) -> None:
        """Do the work that is needed once per batch. `on_entry` has been called for each entry of the batch."""


class KnownPartition:
    """A partition's fold, and the streams that are ahead of it. Do not cache `fold`, because it can be replaced."""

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
        """The sequence number of the latest message that has been applied, by the fold or ahead of it."""
        sequence, _ = self.ahead.find_latest(self.fold)
        return sequence

    def state_of(self, stream: str) -> StreamFold:
        """Return the latest known state of a stream. It is up to date only if the tailer follows that stream."""
        return self.ahead.cursor_of(self.fold, stream).state

    def sequence_of(self, stream: str) -> int:
        """Return the sequence number up to which all of a stream's messages have been applied."""
        return self.ahead.cursor_of(self.fold, stream).sequence

    # --- changing it

    def apply(self, entry: NatsLogEntry) -> None:
        """Apply the fold's next entry. An entry that the fold has already passed is ignored."""
        if entry.sequence <= self.fold.sequence:
            return
        runs = self.fold.apply(entry)
        if not self.ahead.has_applied(entry):
            self._listener.on_entry(entry, runs)
        self._open_batch()

    def try_apply_ahead(self, stream: str, entry: NatsLogEntry, predecessor: int) -> bool:
        """Apply a new entry to its stream alone. Return False if it must be left to the fold."""
        runs = self.ahead.try_apply(self.fold, stream, entry, predecessor)
        if runs is None:
            return False
        self._listener.on_entry(entry, runs)
        self._open_batch()
        return True

    def skip_to(self, later: PartitionFold) -> None:
        """Replace the fold with a later one. The listener does not get the entries in between."""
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
        """Wait for the end of the next batch, for a failed read, or for `timeout_s`."""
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
        """End every `wait_for_change`."""
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)

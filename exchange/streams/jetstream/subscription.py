"""Delivers a partition's records to one subscriber.

A subscription first reads its *backlog* from the log: the records that were already stored when it began. After that,
it passes on each new record that the partition's tailer receives.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

from exchange.records.positions import End, Position
from exchange.streams.api import (
    UNPLACED,
    Detail,
    ReadRun,
    StreamClientError,
    SubscriptionHandler,
    find_interval_end,
    retry_until_connected,
)
from exchange.streams.jetstream.catch_up import ENTRY_BYTES
from exchange.streams.jetstream.excerpts import StartupReader, is_startup_stream
from exchange.streams.jetstream.filtered_tailer import FilteredTailer

_PENDING_BYTES = 4 * 1024 * 1024
"""The maximum size of the queue of new messages that wait for delivery to a subscriber.

Each message counts as its own size plus ENTRY_BYTES. What happens to a full queue depends on the subscriber:

- If it has caught up, the queue is delivered at once, without waiting for the end of the delivery interval.
- If it is still reading older records from the log, the queue is discarded. Those messages are read from the log too.
"""


class JetStreamSubscription:
    """Delivers a partition's records to one subscriber: first the stored records, and then new ones as they arrive.

    It implements `Subscription` for JetStream. `StreamClient.subscribe` describes the arguments.
    """

    def __init__(
        self,
        tailer: FilteredTailer,
        handler: SubscriptionHandler,
        first: Position | None,
        streams: tuple[str, ...] | None,
        wants: Callable[[str], bool] | None,
        interval_ms: int,
        detail: Detail,
    ) -> None:
        self.end = End(first or 0)
        self.is_confirmed = False
        self.followed = () if streams is None or detail is Detail.LEVEL else streams
        """The streams whose new messages this subscription needs, or an empty tuple if it needs the whole log."""
        self._detail = detail
        self._tailer = tailer
        self._handler = handler
        self._first = first
        self._streams = streams
        self._wants = wants
        self._interval_ms = interval_ms
        self._interval_end_s = 0.0
        """The earliest time, on the event loop's clock, at which the next batch may be delivered."""
        self._has_backlog = True
        self._pending: list[ReadRun] = []
        self._pending_bytes = 0
        self._pending_from = 0, End(0)
        """The point in the log at which the queue `_pending` starts, as (sequence number, partition end).

        Earlier records are not in the queue, and must be read from the log.
        """
        self._is_due = asyncio.Event()

    def needs_positions(self, stream: str) -> bool:
        """Return whether this subscription needs the partition positions of a stream's new records.

        A subscriber that asked only for payloads normally does not. But while it is still reading older records from
        the log, positions are needed to tell where those records end and the new ones begin.
        """
        return (self._has_backlog or self._detail is not Detail.PAYLOADS) and stream in self.followed

    async def run(self) -> None:
        """Start the subscription, and deliver the records that are already in the log.

        With a delivery interval, keep running, and deliver the new records once per interval. Without one, return:
        `on_batch_end` then delivers the new records directly.
        """
        if self.followed:
            await retry_until_connected(partial(self._tailer.start_following, self.followed))
        else:
            await retry_until_connected(self._tailer.start_following_all)
        await retry_until_connected(self._tailer.sync)
        fold = self._tailer.known.fold
        if self._first is None:
            self.end = fold.end
        elif self._first > fold.end:
            raise StreamClientError(f"{fold.partition} ends at {fold.end}, before the requested position {self._first}")
        self._discard_pending()
        self.is_confirmed = True
        names = fold.streams.keys() if self._streams is None else fold.streams.keys() & set(self._streams)
        self._handler.on_subscribed({name: fold.end_of(name) for name in names})
        if self._streams is not None and all(is_startup_stream(fold.partition, it) for it in self._streams):
            await self._read_startup_backlog(self._streams)
        else:
            await self._read_backlog()
        self._has_backlog = False
        self._deliver_pending()
        while self._interval_ms:
            await self._is_due.wait()
            await asyncio.sleep(self._interval_end_s - asyncio.get_running_loop().time())
            self._deliver_pending()

    async def _read_backlog(self) -> None:
        if self.end == self._pending_from[1]:
            return
        log = self._tailer.log
        fold = await retry_until_connected(partial(log.find_fold, lambda fold: fold.end <= self.end))
        while fold.sequence < self._pending_from[0]:
            entries = await retry_until_connected(partial(log.fetch_next, fold.sequence, self._pending_from[0]))
            runs = [run for entry in entries for run in fold.apply(entry)]
            if fold.end > self.end:
                self._deliver(runs, fold.end)

    async def _read_startup_backlog(self, streams: tuple[str, ...]) -> None:
        while streams and self.end < self._pending_from[1]:
            # Drop the queued new records. They are not lost: the reader below reads up to the partition's current end,
            # so it delivers them too.
            self._discard_pending()
            reader = StartupReader(self._tailer.known.fold, streams, Position(self.end))
            while not reader.is_done:
                runs = await retry_until_connected(partial(reader.read_runs, self._tailer.log))
                self._deliver(runs, End(reader.position))

    def on_appended(self, runs: Sequence[ReadRun], size: int) -> None:
        """Queue the records of a new message for delivery. `size` is the size of the message in bytes."""
        if self.is_confirmed and (self._streams is None or runs[0].stream in self._streams):
            self._pending += runs
            self._pending_bytes += size + ENTRY_BYTES

    def on_batch_end(self) -> None:
        """Deliver the queued records, now that the tailer has applied a batch of messages.

        The records stay queued while older records are still being read from the log. With a delivery interval, they
        also stay queued until the interval ends. A full queue is an exception to both rules: see _PENDING_BYTES.
        """
        is_full = self._pending_bytes > _PENDING_BYTES
        if self._has_backlog:
            if is_full:
                self._discard_pending()
        elif self._pending or self._tailer.known.fold.end > self.end:
            if is_full or not self._interval_ms:
                self._deliver_pending()
            else:
                self._is_due.set()

    def _discard_pending(self) -> None:
        fold = self._tailer.known.fold
        self._pending, self._pending_bytes, self._pending_from = [], 0, (fold.sequence, fold.end)

    def _deliver_pending(self) -> None:
        runs, self._pending, self._pending_bytes = self._pending, [], 0
        self._is_due.clear()
        self._deliver(runs, self._tailer.known.fold.end)

    def _deliver(self, runs: list[ReadRun], end: End) -> None:
        streams, wants, first = self._streams, self._wants, Position(self.end)
        has_records = False
        for run in runs:
            if (streams is None or run.stream in streams) and (wants is None or wants(run.stream)):
                if run.position >= first or run.position == UNPLACED:
                    self._handler.on_records(run)
                elif run.position + len(run.payloads) > first:
                    self._handler.on_records(run.slice(first - run.position))
                has_records = True
        if has_records and self._interval_ms:
            self._interval_end_s = find_interval_end(asyncio.get_running_loop().time(), self._interval_ms)
        self.end = end
        self._handler.on_level(end)

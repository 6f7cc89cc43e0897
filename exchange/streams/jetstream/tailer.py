"""Keeps the fold of one partition up to date, and delivers its records to subscriptions.

The leader republishes each committed message on a core NATS subject, which guarantees no delivery. The tailer detects
a loss from the sequence numbers, or by probing the leader after a silence, and fetches what it lacks (decision 70).
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Protocol

from nats.aio.msg import Msg

from ordinal.exchange.records.positions import End, Position
from ordinal.exchange.streams.api import (
    HistoryRemovedError,
    ReadRun,
    StreamClientError,
    SubscriptionHandler,
    retry_until_connected,
)
from ordinal.exchange.streams.jetstream.connection import Connection
from ordinal.exchange.streams.jetstream.excerpts import StartupReader, is_startup_stream
from ordinal.exchange.streams.jetstream.fold import PartitionFold
from ordinal.exchange.streams.jetstream.log_info import LogInfo
from ordinal.exchange.streams.jetstream.log_reader import NatsLogReader
from ordinal.exchange.streams.jetstream.messages import NatsLogEntry
from ordinal.exchange.telemetry.log import logger
from ordinal.runtime.reasons import reason_of

_SILENCE_S = 1.25
"""The time without a message after which the leader is probed. The default clock tick makes probes unnecessary."""
RETRY_S = 0.1
_EARLY_BYTES, _ENTRY_BYTES = 8 * 1024 * 1024, 512
"""The limit on live messages that wait for earlier ones, and the overhead counted for each. The oldest are dropped."""
_PENDING_BYTES = 4 * 1024 * 1024
"""The limit on the messages that wait for delivery, each counted with the same overhead.

At the limit, a delivery interval ends early, and a subscription with a backlog reads these messages from the log too.
"""
log = logger()


class FoldListener(Protocol):
    """Receives what a tailer applies. An exception fails the connection."""

    def on_entry(self, entry: NatsLogEntry, runs: Sequence[ReadRun]) -> None:
        """Handle an entry that the fold has just applied, and the records that it appended."""

    def on_batch_end(self) -> None:
        """Handle the end of the entries that arrived together."""


class LogTailer:
    """Tails a log from its last index entry. `fold` is valid once `is_open`.

    With `poll_s`, it does not subscribe. It fetches new messages at the connection's first beat after that pause.
    """

    def __init__(self, connection: Connection, partition: str, listener: FoldListener, poll_s: float = 0) -> None:
        self.log = NatsLogReader(connection, partition)
        self.fold = PartitionFold(partition)
        self.is_open = False
        self.is_paused = False
        """While set, a polling tailer only probes the leader. Call `skip_to_end` before clearing it."""
        self.info: LogInfo | None = None
        """The leader's answer to the last probe, or None if it did not answer."""
        self._connection = connection
        self._listener = listener
        self._loop = asyncio.get_running_loop()
        self._leader_error = f"{partition} is not open yet"
        self._read_error = ""
        self._heard_at = float("-inf")
        self._silence_s = poll_s or _SILENCE_S
        self._is_probe_due = asyncio.Event()
        self._target = 0
        """The highest sequence number that is known to exist."""
        self._verified_on = 0
        """The generation of the connection on which the fold was last verified against the log, or 0 if that is due."""
        self._is_behind = asyncio.Event()
        self._early: deque[NatsLogEntry] = deque()
        self._early_bytes = 0
        self._is_batch_open = False
        self._waiters: set[asyncio.Future[None]] = set()
        if not poll_s:
            connection.subscribe(connection.subjects.live(partition), self._on_live_message)
        connection.on_beat.append(self._check_silence)
        connection.spawn(self._probe_forever())
        connection.spawn(self._catch_up_forever())

    @property
    def reason(self) -> str:
        """The reason that the fold may be out of date, or ""."""
        is_opening = not self.is_open and f"{self.log.partition} is not open yet"
        return self._connection.reason or self._leader_error or self._read_error or is_opening or ""

    async def sync(self) -> None:
        """Wait until the fold has every message committed before this call. Raises ConnectionError or LogError."""
        info = await self._probe()
        self.log.check_current(info)
        while not self.is_open or self.fold.sequence < info.state.last_seq:
            await self.wait_for_change()
            if self._read_error:
                raise ConnectionError(self._read_error)

    async def skip_to_end(self) -> None:
        """Bring a paused tailer's fold up to date from the last index entry, without calling the listener.

        Raises ConnectionError or LogError.
        """
        info = await self.log.fetch_info()
        with suppress(HistoryRemovedError):
            await self.log.verify(self.fold)
        fold = await self.log.find_fold()
        while fold.sequence < info.state.last_seq:
            for entry in await self.log.fetch_next(fold.sequence, info.state.last_seq):
                fold.apply(entry)
        if self.is_paused and fold.sequence > self.fold.sequence:
            self.fold = fold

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

    # --- probing the leader

    def _check_silence(self) -> None:
        if self._needs_verifying or self._loop.time() >= self._heard_at + self._silence_s:
            self._is_probe_due.set()

    async def _probe_forever(self) -> None:
        while True:
            try:
                await self._probe()
            except ConnectionError as error:
                self._on_probe_failed(reason_of(error))
                await asyncio.sleep(RETRY_S)
            if not self._leader_error:
                self._is_probe_due.clear()
                await self._is_probe_due.wait()

    def _on_probe_failed(self, reason: str) -> None:
        if not self._leader_error and self._connection.connected:
            log.warning("partition unavailable", partition=self.log.partition, reason=reason)
        self.info, self._leader_error = None, reason

    async def _probe(self) -> LogInfo:
        """Return the leader's state, and start to catch up with it."""
        applied = self.fold.sequence
        self.info = info = await self.log.fetch_info()
        self._on_leader_heard(info.state.last_seq)
        if info.state.last_seq < applied:  # a deposed leader has answered, or the log has been replaced
            self._verified_on = 0
        if not self.is_paused and (self._needs_verifying or self.fold.sequence < self._target):
            self._is_behind.set()
        return info

    def _on_leader_heard(self, sequence: int) -> None:
        if self._leader_error and self.is_open:
            log.info("partition available", partition=self.log.partition)
        self._heard_at, self._leader_error, self._target = self._loop.time(), "", max(self._target, sequence)

    # --- applying entries

    @property
    def _needs_verifying(self) -> bool:
        return not self._verified_on or self._verified_on != self._connection.generation

    async def _on_live_message(self, message: Msg) -> None:
        try:
            entry = self.log.parse(message)
            self._on_leader_heard(entry.sequence)
            if entry.sequence == self.fold.sequence + 1 and not self._needs_verifying:
                self._apply(entry)
                return
            if entry.sequence <= self.fold.sequence:  # fetched already, or the log has been replaced
                self._verified_on = 0
            self._keep_early(entry)
            self._is_behind.set()
        except Exception as error:  # nats-py would only log it
            self._connection.fail(error)

    def _keep_early(self, entry: NatsLogEntry) -> None:
        self._early.append(entry)
        self._early_bytes += entry.size + _ENTRY_BYTES
        while self._early_bytes > _EARLY_BYTES:
            self._early_bytes -= self._early.popleft().size + _ENTRY_BYTES

    async def _catch_up_forever(self) -> None:
        while True:
            await self._is_behind.wait()
            try:
                await self._catch_up()
            except ConnectionError as error:
                self._read_error = reason_of(error)
                self.wake_waiters()
                await asyncio.sleep(RETRY_S)
            else:
                self._is_behind.clear()

    async def _catch_up(self) -> None:
        if not self.is_open and not self.fold.sequence:
            self.fold = await self.log.find_fold()
        first_target = self._target  # a slow reader of a busy log may never reach the latest one
        while True:
            if self._needs_verifying:
                generation = self._connection.generation
                await self.log.verify(self.fold)
                self._verified_on = generation
            self._read_error = ""
            while self._early and self._early[0].sequence <= self.fold.sequence + 1:
                self._early_bytes -= self._early[0].size + _ENTRY_BYTES
                self._apply(self._early.popleft())
            if self.fold.sequence >= first_target:
                self.is_open = True
                self.wake_waiters()
            if self.fold.sequence >= self._target or self.is_paused:
                return
            last = self._early[0].sequence - 1 if self._early else self._target
            for entry in await self.log.fetch_next(self.fold.sequence, last):
                self._apply(entry)

    def _apply(self, entry: NatsLogEntry) -> None:
        if entry.sequence <= self.fold.sequence:
            return
        self._listener.on_entry(entry, self.fold.apply(entry))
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


class JetStreamSubscription:
    """The JetStream engine's `Subscription`. The arguments are those of `StreamClient.subscribe`."""

    def __init__(
        self,
        tailer: LogTailer,
        handler: SubscriptionHandler,
        first: Position | None,
        streams: tuple[str, ...] | None,
        wants: Callable[[str], bool] | None,
        interval_ms: int,
    ) -> None:
        self.end = End(first or 0)
        self.is_confirmed = False
        self._tailer = tailer
        self._handler = handler
        self._first = first
        self._streams = streams
        self._wants = wants
        self._interval_s = interval_ms / 1000
        self._has_backlog = True
        self._pending: list[ReadRun] = []
        self._pending_bytes = 0
        self._pending_from = 0, End(0)
        """The sequence number and the partition's end that the pending runs follow."""
        self._is_due = asyncio.Event()

    async def run(self) -> None:
        """Deliver the backlog and, if there is a delivery interval, each later batch."""
        await retry_until_connected(self._tailer.sync)
        fold = self._tailer.fold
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
        while self._interval_s:
            await self._is_due.wait()
            await asyncio.sleep(self._interval_s)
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
            self._discard_pending()  # the reader goes up to the current end
            reader = StartupReader(self._tailer.fold, streams, Position(self.end))
            while not reader.is_done:
                runs = await retry_until_connected(partial(reader.read_runs, self._tailer.log))
                self._deliver(runs, End(reader.position))

    def on_appended(self, runs: Sequence[ReadRun], size: int) -> None:
        """Queue the records of a message of `size` bytes that the tailer has applied."""
        if self.is_confirmed and (self._streams is None or runs[0].stream in self._streams):
            self._pending += runs
            self._pending_bytes += size + _ENTRY_BYTES

    def on_batch_end(self) -> None:
        """Deliver the queued records, unless they must wait for the backlog or the delivery interval."""
        is_full = self._pending_bytes > _PENDING_BYTES
        if self._has_backlog:
            if is_full:
                self._discard_pending()
        elif self._tailer.fold.end > self.end:
            if is_full or not self._interval_s:
                self._deliver_pending()
            else:
                self._is_due.set()

    def _discard_pending(self) -> None:
        fold = self._tailer.fold
        self._pending, self._pending_bytes, self._pending_from = [], 0, (fold.sequence, fold.end)

    def _deliver_pending(self) -> None:
        runs, self._pending, self._pending_bytes = self._pending, [], 0
        self._is_due.clear()
        self._deliver(runs, self._tailer.fold.end)

    def _deliver(self, runs: list[ReadRun], end: End) -> None:
        streams, wants, first = self._streams, self._wants, Position(self.end)
        for run in runs:
            if (streams is None or run.stream in streams) and (wants is None or wants(run.stream)):
                if run.position >= first:
                    self._handler.on_records(run)
                elif run.position + len(run.payloads) > first:
                    self._handler.on_records(run.slice(first - run.position))
        self.end = end
        self._handler.on_level(end)

"""Keeps what a process knows of one partition up to date.

The leader republishes each committed message on a core NATS subject, which guarantees no delivery. The tailer detects
a loss from the sequence numbers, or by probing the leader after a silence, and fetches what it lacks (decision 70).

A *whole* tailer receives every message, so its fold is current. A *narrow* one receives only the streams that it
follows, and applies their messages ahead of the fold. That fold is correct, but falls behind. It catches up whenever a
message cannot be applied to its stream alone, or a caller needs partition positions. For that, it skips to the last
index entry before the first record or claim that the tailer has missed, and reads on like a whole tailer. So there is
one way to repair any loss, and the listener gets each record of a followed stream once, in order (decision 270).
"""

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import NamedTuple, Protocol

from nats.aio.msg import Msg

from exchange.runtime.reasons import reason_of
from exchange.runtime.times import MonotonicSeconds
from exchange.streams.api import HistoryRemovedError, ReadRun
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.fold import PartitionFold, StreamFold
from exchange.streams.jetstream.followed_streams import FollowedStreams
from exchange.streams.jetstream.log_info import LogInfo
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.streams.jetstream.messages import NatsLogEntry
from exchange.streams.jetstream.streams_ahead import StreamsAhead
from exchange.telemetry.log import logger

_SILENCE_S = 1.25
"""The time without a message after which the leader is probed, and a narrow tailer searches for a lost one."""
RETRY_S = 0.1
_EARLY_BYTES, ENTRY_BYTES = 8 * 1024 * 1024, 512
"""The limit on live messages that wait for earlier ones, and the overhead counted for each. The oldest are dropped."""
MAX_FOLLOWED_STREAMS = 1_000
"""A tailer that needs more streams becomes whole, because nats-py runs a task for each subscription."""
_REVIEW_S = 10.0
"""The interval at which a narrow tailer drops unused streams, and compares the others with the last index entry."""
_MAX_LAG_MESSAGES = 10_000
"""If the last index entry is older than this, a narrow tailer reads on, or the next command would wait for that."""
_RECENT_SKIP_S = 1.0
"""For this long after a search of the index, another one would cost more than the messages that it could skip."""
log = logger()


class FoldListener(Protocol):
    """Receives what a tailer applies. An exception fails the connection."""

    def on_entry(self, entry: NatsLogEntry, runs: Sequence[ReadRun]) -> None:
        """Handle an entry that has just been applied, and the records that it appended."""

    def on_batch_end(self) -> None:
        """Handle the end of the entries that arrived together."""


class StreamNeeds(Protocol):
    """Tells a narrow tailer what its process does with the streams."""

    def list_read_streams(self) -> Collection[str]:
        """Return the streams that have a subscriber."""

    def list_written_streams(self) -> Collection[str]:
        """Return the streams that have a writer."""

    def needs_positions(self, stream: str) -> bool:
        """Return whether a subscriber needs the partition positions of a stream's next records."""


class _Early(NamedTuple):
    """A live message that could not be applied yet. Only a narrow tailer knows its `stream` and its `predecessor`."""

    entry: NatsLogEntry
    stream: str = ""
    predecessor: int = 0


class LogTailer:
    """Tails a log from its last index entry. `fold` is valid once `is_open`.

    With `needs`, it starts narrow. Otherwise it is whole, but does not subscribe: it fetches new messages at the
    connection's first beat after a pause of `poll_s`.
    """

    def __init__(
        self,
        connection: Connection,
        partition: str,
        listener: FoldListener,
        poll_s: float = _SILENCE_S,
        needs: StreamNeeds | None = None,
    ) -> None:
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
        self._silence_s = poll_s
        self._is_probe_due = asyncio.Event()
        self._target = 0
        """The sequence number that the fold must reach. For a whole tailer, it is the highest that is known."""
        self._verified_on = 0
        """The generation of the connection on which the fold was last verified against the log, or 0 if that is due."""
        self._probed_on = 0
        """The generation of the connection on which the last probe was answered, or 0 if it was not."""
        self._is_behind = asyncio.Event()
        self._early: deque[_Early] = deque()
        self._early_bytes = 0
        self._is_batch_open = False
        self._waiters: set[asyncio.Future[None]] = set()
        self._needs = needs
        """None once the tailer is whole."""
        self._followed = FollowedStreams(connection, self.log, self._on_stream_message)
        self._ahead = StreamsAhead()
        self._skipped_at = self._searched_at = float("-inf")
        self._reviewed_at = self._loop.time()
        self._search: asyncio.Task[None] | None = None
        connection.on_beat.append(self._on_beat)
        connection.spawn(self._probe_forever())
        connection.spawn(self._catch_up_forever())

    @property
    def reason(self) -> str:
        """The reason that the fold may be out of date, or ""."""
        is_opening = not self.is_open and f"{self.log.partition} is not open yet"
        return self._connection.reason or self._leader_error or self._read_error or is_opening or ""

    @property
    def is_narrow(self) -> bool:
        """Whether `fold` is current only after a `sync`."""
        return self._needs is not None

    def state_of(self, stream: str) -> StreamFold:
        """Return the latest known state of a stream. It stays current while the stream is followed."""
        return self._ahead.cursor_of(self.fold, stream).state

    def can_read(self, stream: str) -> bool:
        """Return whether the fold has placed all records of a stream, as far as a whole tailer would know them."""
        is_known = not self.is_narrow or stream in self._followed.names
        return is_known and self.state_of(stream).end == self.fold.end_of(stream)

    async def sync(self) -> None:
        """Wait until the fold has every message committed before this call. Raises ConnectionError or LogError."""
        info = await self._probe()
        self.log.check_current(info)
        last = max(info.state.last_seq, self._ahead.find_latest(self.fold)[0])
        self._catch_up_to(last)
        while not self.is_open or self.fold.sequence < last:
            await self.wait_for_change()
            if self._read_error:
                raise ConnectionError(self._read_error)

    async def skip_to_end(self) -> None:
        """Bring a paused tailer's fold up to date from the last index entry, without calling the listener.

        Raises ConnectionError or LogError.
        """
        info = await self.log.fetch_info()
        with suppress(HistoryRemovedError):
            await self.log.verify(self.fold.sequence, self.fold.clock.reading)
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

    # --- choosing the streams

    def follow(self, stream: str) -> None:
        """Receive a stream's messages from now on, until it has been unused for some time."""
        if self.is_narrow:
            self._followed.add(stream)

    async def start_following(self, streams: Collection[str]) -> None:
        """Follow some streams, and wait until `state_of` is valid for them. Raises like `sync`."""
        if self.is_narrow and len(self._followed.subscribed.union(streams)) > MAX_FOLLOWED_STREAMS:
            await self.start_following_all()
        elif self.is_narrow and not self._followed.names.issuperset(streams):
            for stream in streams:
                self._followed.subscribe(stream)
            await self.sync()  # they are not followed yet, so the fold can skip their old messages
        if not self.is_open:
            await self.sync()
        for stream in streams:
            self.follow(stream)

    async def start_following_all(self) -> None:
        """Become whole, for good. Raises like `sync`."""
        if self.is_open and self.is_narrow:
            await self.sync()  # a whole tailer skips nothing
        if self.is_narrow:
            self._become_whole()

    def _become_whole(self) -> None:
        self._needs = None
        self._followed.drop_all()
        self._early.clear()
        self._early_bytes = 0
        self._connection.subscribe(self._connection.subjects.live(self.log.partition), self._on_live_message)
        self._is_probe_due.set()

    # --- looking for lost messages

    def _on_beat(self) -> None:
        now = self._loop.time()
        if self._needs_verifying or self._has_had_outage or now >= self._heard_at + self._silence_s:
            self._is_probe_due.set()
        if self._needs is not None and self.is_open:
            self._watch_streams(self._needs, now)

    def _watch_streams(self, needs: StreamNeeds, now: MonotonicSeconds) -> None:
        """Look for a lost last message, which the messages of other streams do not reveal to a narrow tailer."""
        if now >= self._searched_at + _SILENCE_S and (self._search is None or self._search.done()):
            self._searched_at = now
            self._search = self._connection.spawn(self._find_lost_message(needs.list_read_streams()))
        if now >= self._reviewed_at + _REVIEW_S:
            self._reviewed_at = now
            self._followed.drop_unused((*needs.list_read_streams(), *needs.list_written_streams()))
            self._is_behind.set()  # each catch-up begins by comparing the streams with the last index entry

    async def _find_lost_message(self, awaited: Collection[str]) -> None:
        def sequence_of(stream: str) -> int:
            return self._ahead.cursor_of(self.fold, stream).sequence

        with suppress(ConnectionError):  # the probe of the leader reports an outage
            if await self._followed.has_lost_message(awaited, sequence_of):
                await self.sync()  # later ones may be lost too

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
        self.info, self._leader_error, self._probed_on = None, reason, 0

    @property
    def _has_had_outage(self) -> bool:
        return self._probed_on != self._connection.generation

    async def _probe(self) -> LogInfo:
        """Return the leader's state, and start to catch up with it if that is due."""
        applied, _ = self._ahead.find_latest(self.fold)
        generation = self._connection.generation
        self.info = info = await self.log.fetch_info()
        if info.state.last_seq < applied:  # a deposed leader has answered, or the log has been replaced
            self._verified_on = 0
        # The log's end tells a narrow tailer nothing about its streams. But an outage is when messages get lost.
        self._catch_up_to(info.state.last_seq if self._has_had_outage or not self.is_narrow else 0)
        self._probed_on = generation
        self._on_leader_heard()
        return info

    def _on_leader_heard(self) -> None:
        if self._leader_error and self.is_open:
            log.info("partition available", partition=self.log.partition)
        self._heard_at, self._leader_error = self._loop.time(), ""

    def _catch_up_to(self, sequence: int) -> None:
        self._target = max(self._target, sequence)
        if not self.is_paused and (self._needs_verifying or self.fold.sequence < self._target):
            self._is_behind.set()

    # --- applying entries

    @property
    def _needs_verifying(self) -> bool:
        return not self._verified_on or self._verified_on != self._connection.generation

    async def _on_live_message(self, message: Msg) -> None:
        try:
            entry = self.log.parse(message)
            self._on_leader_heard()
            self._target = max(self._target, entry.sequence)
            if entry.sequence == self.fold.sequence + 1 and not self._needs_verifying:
                self._apply(entry)
                return
            if entry.sequence <= self.fold.sequence:  # fetched already, or the log has been replaced
                self._verified_on = 0
            self._keep_early(_Early(entry))
        except Exception as error:  # nats-py would only log it
            self._connection.fail(error)

    async def _on_stream_message(self, stream: str, message: Msg) -> None:
        if not self.is_narrow:
            return
        try:
            assert message.headers is not None
            live = _Early(self.log.parse(message), stream, int(message.headers.get("Nats-Last-Sequence", 0)))
            self._on_leader_heard()
            if not self._is_new(live):  # fetched already, or the log has been replaced
                self._verified_on = 0
            if self._needs_verifying or not self._try_ahead(live):
                self._keep_early(live)
        except Exception as error:  # nats-py would only log it
            self._connection.fail(error)

    def _is_new(self, live: _Early) -> bool:
        return live.entry.sequence > self._ahead.cursor_of(self.fold, live.stream).sequence

    def _try_ahead(self, live: _Early) -> bool:
        """Apply a new message to its stream alone. Return False if it must be left to the fold."""
        if self._needs is None or self._needs.needs_positions(live.stream):
            return False
        runs = self._ahead.try_apply(self.fold, live.stream, live.entry, live.predecessor)
        if runs is not None:
            self._listener.on_entry(live.entry, runs)
            self._open_batch()
        return runs is not None

    def _keep_early(self, live: _Early) -> None:
        self._early.append(live)
        self._early_bytes += live.entry.size + ENTRY_BYTES
        while self._early_bytes > _EARLY_BYTES:
            self._target = max(self._target, self._take_early().entry.sequence)
        self._is_behind.set()

    def _take_early(self) -> _Early:
        self._early_bytes -= self._early[0].entry.size + ENTRY_BYTES
        return self._early.popleft()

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
            self.fold, self._skipped_at = await self.log.find_fold(), self._loop.time()
        first_target = self._target  # a slow reader of a busy log may never reach the latest one
        while True:
            while self._needs_verifying:
                await self._verify()
            if self.is_narrow and self._loop.time() >= self._skipped_at + _RECENT_SKIP_S:
                await self._skip_unfollowed()
                continue
            self._read_error = ""
            last = self._apply_early_streams() if self.is_narrow else self._apply_early()
            if self.fold.sequence >= first_target:
                self.is_open = True
                self.wake_waiters()
            if self.fold.sequence >= self._target or self.is_paused:
                return
            await self._fetch_next(last)

    async def _fetch_next(self, last: int) -> None:
        """Apply the next batch of messages, up to the sequence number `last`."""
        try:
            entries = await self.log.fetch_next(self.fold.sequence, last)
        except HistoryRemovedError:
            if not self.is_narrow:
                raise
            await self._skip_unfollowed()
        else:
            for entry in entries:
                self._apply(entry)

    async def _verify(self) -> None:
        """Raise LogError unless the log still has the latest message that this tailer has applied."""
        generation, (sequence, clock) = self._connection.generation, self._ahead.find_latest(self.fold)
        try:
            await self.log.verify(sequence, clock.reading)
        except HistoryRemovedError:
            if not self.is_narrow:  # a narrow tailer fails only if it has missed something, which its next skip shows
                raise
        self._verified_on = generation

    async def _skip_unfollowed(self) -> None:
        """Move the fold to the last index entry before the first record or claim that this tailer has missed.

        Raises HistoryRemovedError if retention has removed a record or a claim that this tailer has not seen.
        """

        def misses_nothing(later: PartitionFold) -> bool:
            return not self._ahead.would_miss(self.fold, later, self._followed.names)

        later = await self.log.find_fold(after=self.fold.sequence)
        if not misses_nothing(later):
            self._target = max(self._target, later.sequence)
            later = await self.log.find_fold(misses_nothing, after=self.fold.sequence)
        # The tailer may have become whole meanwhile, or may follow another stream.
        if self.is_narrow and later.sequence > self.fold.sequence and misses_nothing(later):
            self.fold = later
            self._open_batch()
        self._ahead.drop_passed(self.fold)
        last = max(self._ahead.find_latest(self.fold)[0], 0 if self.info is None else self.info.state.last_seq)
        self._target = max(self._target, last - _MAX_LAG_MESSAGES)
        self._skipped_at = self._loop.time()

    def _apply_early(self) -> int:
        """Apply the early messages that the fold has reached. Return the last sequence number to fetch next."""
        while self._early and self._early[0].entry.sequence <= self.fold.sequence + 1:
            self._apply(self._take_early().entry)
        return self._early[0].entry.sequence - 1 if self._early else self._target

    def _apply_early_streams(self) -> int:
        """Apply the early messages that now fit their streams, and leave the rest to the fold. Return its target."""
        for live in [self._take_early() for _ in range(len(self._early))]:
            if self._is_new(live) and not self._try_ahead(live):
                self._target = max(self._target, live.entry.sequence)
        return self._target

    def _apply(self, entry: NatsLogEntry) -> None:
        if entry.sequence <= self.fold.sequence:
            return
        runs = self.fold.apply(entry)
        if not self._ahead.has_applied(entry):
            self._listener.on_entry(entry, runs)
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

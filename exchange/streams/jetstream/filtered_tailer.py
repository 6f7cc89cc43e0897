"""Tails only the streams of a partition that a process reads or writes (decision 270).

A filtered tailer subscribes to the subject of each stream that it *follows*. It applies a live message to that stream
alone, ahead of the partition's fold (`streams_ahead.py`). The fold gets no live messages. It stays correct, but falls
behind.

The fold is still needed in two cases: if a message cannot be applied to its stream alone, as after a loss, and if a
caller needs partition positions. For these cases, a filtered tailer contains a `LogTailer` of the whole log, and
changes one step of its catch-up: the fold first *skips* ahead to an index entry. It skips as far as it can without
passing a record or claim of a followed stream that the tailer has not seen. From there, the fold reads every message.
So any loss is repaired in the same way, and the listener gets each record of a followed stream once, in order.

A lost message is detected when the stream's next message names an unknown predecessor. But if the lost message was the
stream's last, there is no next message. A probe of the log's end does not reveal the loss either, because the log also
grows with the other streams' messages. So the tailer regularly searches the log for new messages of its silent streams.

If the process comes to need every stream, or too many streams, the tailer becomes *whole*: it stops filtering for good.
The `LogTailer` then subscribes to all live messages, and continues with the same fold.
"""

import asyncio
from collections.abc import Collection
from contextlib import suppress
from enum import Enum, auto
from typing import Protocol

from nats.aio.msg import Msg

from exchange.runtime.times import MonotonicSeconds
from exchange.streams.jetstream.catch_up import LiveMessage
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.fold import PartitionFold
from exchange.streams.jetstream.followed_streams import FollowedStreams
from exchange.streams.jetstream.known_partition import FoldListener
from exchange.streams.jetstream.tailer import LogTailer

_SILENCE_S = 1.25
"""The time without a message after which the tailer probes the leader, and searches the log for a lost message."""
MAX_FOLLOWED_STREAMS = 1_000
"""The most streams that a tailer follows one by one. If it needs more, it subscribes to the whole log instead.

The reason is that nats-py runs a task for each subscription.
"""
_REVIEW_S = 10.0
"""The interval at which the tailer drops unused streams, and checks the rest against the last index entry."""
_MAX_LAG_MESSAGES = 10_000
"""The most messages by which the fold may trail the log's end after a skip. Beyond that, the tailer fetches messages.

While no indexer writes index entries, the fold has nothing to skip to, and would fall further and further behind. The
next operator command needs the fold, and would have to wait until all those messages were fetched.
"""
_RECENT_SKIP_S = 1.0
"""The minimum time between two searches of the index.

Within this time, the log grows so little that fetching its new messages is cheaper than searching the index.
"""


class StreamNeeds(Protocol):
    """Tells a filtered tailer what its process does with the streams."""

    def list_read_streams(self) -> Collection[str]:
        """Return the streams that have a subscriber."""

    def list_written_streams(self) -> Collection[str]:
        """Return the streams that have a writer."""

    def needs_positions(self, stream: str) -> bool:
        """Return whether a subscriber needs the partition positions of a stream's next records."""


class _Scope(Enum):
    """Which live messages a tailer receives. It starts with FOLLOWED_STREAMS, and may switch to WHOLE_LOG for good."""

    FOLLOWED_STREAMS = auto()
    """Only the messages of the followed streams. The fold is up to date only after a `sync`."""
    WHOLE_LOG = auto()
    """All messages. The inner `LogTailer` does all the work, and every stream counts as followed."""


class FilteredTailer:
    """Keeps the followed streams in `known` up to date. It follows no stream at first.

    While this tailer filters, it is the `CatchUpPolicy` of the inner `LogTailer`'s catch-up.
    """

    needs_every_message = False

    def __init__(self, connection: Connection, partition: str, listener: FoldListener, needs: StreamNeeds) -> None:
        self._log_tailer = LogTailer(connection, partition, listener, _SILENCE_S)
        self.log = self._log_tailer.log
        self.known = self._log_tailer.known
        self._catch_up = self._log_tailer.catch_up
        self._catch_up.policy = self
        self._scope = _Scope.FOLLOWED_STREAMS
        self._connection = connection
        self._needs = needs
        self._loop = asyncio.get_running_loop()
        self._followed = FollowedStreams(connection, self.log, self._on_live_message)
        self._reviewed_at: MonotonicSeconds = self._loop.time()
        self._loss_searched_at: MonotonicSeconds = float("-inf")
        self._loss_search: asyncio.Task[None] | None = None
        connection.on_beat.append(self._on_beat)

    @property
    def reason(self) -> str:
        """The reason that the followed streams may be out of date, or ""."""
        return self._log_tailer.reason

    async def sync(self) -> None:
        """Wait until the fold has every message committed before this call. Raises ConnectionError or LogError."""
        await self._log_tailer.sync()

    def can_read(self, stream: str) -> bool:
        """Return whether the fold is up to date for a stream, so that a read of the stream needs no `sync` first."""
        is_followed = self._scope is _Scope.WHOLE_LOG or stream in self._followed.names
        return is_followed and self.known.state_of(stream).end == self.known.fold.end_of(stream)

    # --- choosing the streams

    def follow(self, stream: str) -> None:
        """Receive a stream's messages from now on, until it has been unused for some time."""
        if self._scope is _Scope.FOLLOWED_STREAMS:
            self._followed.add(stream)

    async def start_following(self, streams: Collection[str]) -> None:
        """Follow some streams, and wait until `known.state_of` is valid for them. Raises like `sync`."""
        if self._scope is _Scope.FOLLOWED_STREAMS:
            if len(self._followed.subscribed.union(streams)) > MAX_FOLLOWED_STREAMS:
                await self.start_following_all()
            elif not self._followed.names.issuperset(streams):
                for stream in streams:
                    self._followed.subscribe(stream)
                # Sync before the streams count as followed. The fold never skips unseen records of a followed stream,
                # so it would otherwise have to read all of their old records.
                await self.sync()
        if not self._log_tailer.is_open:
            await self.sync()
        for stream in streams:
            self.follow(stream)

    async def start_following_all(self) -> None:
        """Stop filtering, and receive the whole log from now on. Raises like `sync`."""
        if self._scope is _Scope.FOLLOWED_STREAMS and self._log_tailer.is_open:
            # Sync while the tailer still filters, so that the fold can skip ahead. A tailer of the whole log would have
            # to read every message that the fold lacks.
            await self.sync()
        if self._scope is _Scope.FOLLOWED_STREAMS:  # another caller may have switched during the sync
            self._scope = _Scope.WHOLE_LOG
            self._followed.drop_all()
            self._catch_up.drop_early()
            self._catch_up.policy = self._log_tailer
            self._log_tailer.subscribe()

    # --- live messages

    async def _on_live_message(self, stream: str, message: Msg) -> None:
        if self._scope is _Scope.WHOLE_LOG:  # a leftover from a per-stream subscription that has ended
            return
        try:
            assert message.headers is not None
            live = LiveMessage(self.log.parse(message), stream, int(message.headers.get("Nats-Last-Sequence", 0)))
            self._log_tailer.probe.on_leader_heard()
            if not self._is_new(live):
                # This sequence number has already been applied. Usually a catch-up has fetched the message first. But
                # the log may also have been replaced by an older copy, so verify the log.
                self._catch_up.doubt_log()
            if self._catch_up.needs_verifying or not self._try_ahead(live):
                self._catch_up.keep_early(live)
        except Exception as error:
            # Fail the connection, because nats-py would only log an exception from a handler.
            self._connection.fail(error)

    def _is_new(self, live: LiveMessage) -> bool:
        return live.entry.sequence > self.known.sequence_of(live.stream)

    def _try_ahead(self, live: LiveMessage) -> bool:
        """Apply a new message to its stream alone. Return False if it must be left to the fold."""
        if self._needs.needs_positions(live.stream):
            return False
        return self.known.try_apply_ahead(live.stream, live.entry, live.predecessor)

    # --- looking for a lost last message

    def _on_beat(self) -> None:
        if self._scope is _Scope.WHOLE_LOG or not self._log_tailer.is_open:
            return
        now, needs = self._loop.time(), self._needs
        is_searching = self._loss_search is not None and not self._loss_search.done()
        if now >= self._loss_searched_at + _SILENCE_S and not is_searching:
            self._loss_searched_at = now
            self._loss_search = self._connection.spawn(self._find_lost_message(needs.list_read_streams()))
        if now >= self._reviewed_at + _REVIEW_S:
            self._reviewed_at = now
            self._followed.drop_unused((*needs.list_read_streams(), *needs.list_written_streams()))
            self._catch_up.start()  # a catch-up checks the followed streams against the last index entry

    async def _find_lost_message(self, awaited: Collection[str]) -> None:
        with suppress(ConnectionError):  # ignore an outage here, because `LeaderProbe` reports it
            if await self._followed.has_lost_message(awaited, self.known.sequence_of):
                await self.sync()  # fetch up to the log's end, because later messages may be lost too

    # --- the policy of a catch-up

    async def search_index_if_due(self, *, is_forced: bool) -> bool:
        """Skip ahead, unless the index was searched only a moment ago. Return whether the index was searched."""
        is_due = is_forced or self._loop.time() >= self._catch_up.index_searched_at + _RECENT_SKIP_S
        if is_due:
            await self._skip_unfollowed()
            self._limit_lag()
            self._catch_up.index_searched_at = self._loop.time()
        return is_due

    async def _skip_unfollowed(self) -> None:
        """Move the fold to the latest index entry that it can reach without missing anything of a followed stream.

        The fold must not pass a record or claim of a followed stream that the tailer has not seen. Raises
        HistoryRemovedError if retention has removed such a record or claim.
        """
        known = self.known

        def misses_nothing(later: PartitionFold) -> bool:
            return not known.ahead.would_miss(known.fold, later, self._followed.names)

        later = await self.log.find_fold(after=known.fold.sequence)
        if not misses_nothing(later):
            self._catch_up.raise_target(later.sequence)
            later = await self.log.find_fold(misses_nothing, after=known.fold.sequence)
        # Check again, because during the search the tailer may have stopped filtering, or followed another stream.
        if self._scope is _Scope.FOLLOWED_STREAMS and later.sequence > known.fold.sequence and misses_nothing(later):
            known.skip_to(later)
        known.ahead.drop_passed(known.fold)

    def _limit_lag(self) -> None:
        """Raise the catch-up's target if the fold is still far behind the log's end, as when no indexer works."""
        info = self._log_tailer.info
        last = max(self.known.latest_sequence, 0 if info is None else info.state.last_seq)
        self._catch_up.raise_target(last - _MAX_LAG_MESSAGES)

    def apply_early(self) -> int:
        """Apply the early messages to their streams where possible, and leave the rest to the fold.

        Return the sequence number to fetch up to.
        """
        catch_up = self._catch_up
        for live in [catch_up.take_early() for _ in range(len(catch_up.early))]:
            if self._is_new(live) and not self._try_ahead(live):
                catch_up.raise_target(live.entry.sequence)
        return catch_up.target

"""Receives only those streams of a partition that a process reads or writes (decision 270).

A filtered tailer *follows* these streams: it subscribes to the NATS subject of each, on which the leader pushes every
new message. The tailer applies such a *live* message to the state of that one stream (`streams_ahead.py`). The fold of
the whole partition gets no live messages. It stays correct, but falls behind.

The fold is still needed in two cases. A message may be impossible to apply to its stream alone, for example because the
message before it was lost. And a caller may need partition positions, which count the records of all streams.

For these cases, a filtered tailer contains a `LogTailer`, which fetches the messages that the fold lacks. To save most
of that work, the fold first *skips* ahead: it is replaced by the state in a later index entry. It skips as far as it
can without missing a record or claim of a followed stream. From there, the `LogTailer` fetches every message. This one
mechanism repairs every kind of loss, so the listener gets each record of a followed stream once, in order.

Each live message names the previous message of its stream, so a loss shows when the stream's next message arrives. But
if the lost message was the stream's last, there is no next message. Asking for the log's end does not reveal the loss
either, because the log also grows with the other streams' messages. So the tailer regularly searches the log for new
messages of its idle streams.

If the process comes to need every stream, or too many streams, the tailer stops filtering for good. The `LogTailer`
then subscribes to all live messages, and continues with the same fold.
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
"""The seconds without a message after which the tailer checks that the leader is alive.

This is also the minimum interval between two searches for lost messages of idle streams.
"""
MAX_FOLLOWED_STREAMS = 1_000
"""The maximum number of per-stream subscriptions. A tailer that needs more subscribes to the whole log instead.

There is a limit because nats-py runs a task for each subscription.
"""
_REVIEW_S = 10.0
"""The seconds between two clean-ups of a tailer's streams.

A clean-up unsubscribes from the unused streams. It also compares the other streams with the latest index entry, to
detect lost messages.
"""
_MAX_LAG_MESSAGES = 10_000
"""The maximum lag of the fold behind the log's end, in messages. The tailer fetches messages to stay within it.

Normally the fold stays close to the end by skipping to the latest index entry. The limit matters if no indexer is
writing entries. Without it, the fold would then fall further and further behind. An operator command needs an
up-to-date fold, so it would have to wait until the whole backlog was fetched.
"""
_RECENT_SKIP_S = 1.0
"""The minimum seconds between two searches for an index entry to which the fold can skip ahead.

In a shorter time, the log grows so little that fetching all its new messages is cheaper than the search. The minimum
does not apply if retention has removed the fold's next message.
"""


class StreamNeeds(Protocol):
    """Tells a `FilteredTailer` which streams its process reads and writes, so that it receives only those."""

    def list_read_streams(self) -> Collection[str]:
        """Return the streams that have a subscriber in this process."""

    def list_written_streams(self) -> Collection[str]:
        """Return the streams that this process writes."""

    def needs_positions(self, stream: str) -> bool:
        """Return whether a subscriber needs the partition positions of a stream's next records."""


class _Scope(Enum):
    """Which of a log's new messages a tailer receives.

    A tailer starts with FOLLOWED_STREAMS. It may switch to WHOLE_LOG, but never back.
    """

    FOLLOWED_STREAMS = auto()
    """Only the messages of the streams that the process uses. The partition's fold lags, but `sync` updates it."""
    WHOLE_LOG = auto()
    """The messages of all streams. Nothing is filtered, so the wrapped `LogTailer` does all the work."""


class FilteredTailer:
    """Receives the new messages of only those streams of a partition that this process uses.

    The tailer is said to *follow* these streams, and follows none at first. `known` has their current state.

    A wrapped `LogTailer` fetches any lost messages. This class implements `CatchUpPolicy`, which lets that `LogTailer`
    skip the parts of the log that the process does not need.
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
        """The reason that the tailer may be out of date, such as a lost connection, or "" if there is none."""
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
        """Start to receive a stream's messages. The tailer unsubscribes again once the stream is unused for a while."""
        if self._scope is _Scope.FOLLOWED_STREAMS:
            self._followed.add(stream)

    async def start_following(self, streams: Collection[str]) -> None:
        """Start to receive the messages of `streams`, and wait until their current state is known.

        `known.state_of` then returns that state. Raises ConnectionError or LogError.
        """
        if self._scope is _Scope.FOLLOWED_STREAMS:
            if len(self._followed.subscribed.union(streams)) > MAX_FOLLOWED_STREAMS:
                await self.start_following_all()
            elif not self._followed.names.issuperset(streams):
                for stream in streams:
                    self._followed.subscribe(stream)
                # Bring the fold up to date first, and only then call `follow`. The fold may skip the old records of a
                # stream only while that stream is not followed. In the other order, all those records would have to be
                # fetched.
                await self.sync()
        if not self._log_tailer.is_open:
            await self.sync()
        for stream in streams:
            self.follow(stream)

    async def start_following_all(self) -> None:
        """Receive the messages of all streams from now on. Raises ConnectionError or LogError."""
        if self._scope is _Scope.FOLLOWED_STREAMS and self._log_tailer.is_open:
            # Bring the fold up to date before the switch, while the fold is still allowed to skip to the latest index
            # entry. After the switch, every message that the fold lacks would have to be fetched.
            await self.sync()
        if self._scope is _Scope.FOLLOWED_STREAMS:  # check again: another task may have switched during the sync
            self._scope = _Scope.WHOLE_LOG
            self._followed.drop_all()
            self._catch_up.drop_early()
            self._catch_up.policy = self._log_tailer
            self._log_tailer.subscribe()

    # --- live messages

    async def _on_live_message(self, stream: str, message: Msg) -> None:
        if self._scope is _Scope.WHOLE_LOG:  # ignore a late message from a cancelled per-stream subscription
            return
        try:
            assert message.headers is not None
            live = LiveMessage(self.log.parse(message), stream, int(message.headers.get("Nats-Last-Sequence", 0)))
            self._log_tailer.probe.on_leader_heard()
            if not self._is_new(live):
                # This sequence number has already been applied. Usually that is harmless: the message was fetched
                # before it arrived here. But the log may also have been replaced by an older copy, which reuses
                # sequence numbers. So have the log verified.
                self._catch_up.doubt_log()
            if self._catch_up.needs_verifying or not self._try_ahead(live):
                self._catch_up.keep_early(live)
        except Exception as error:
            # Fail the connection, because nats-py would only log an exception from a handler.
            self._connection.fail(error)

    def _is_new(self, live: LiveMessage) -> bool:
        return live.entry.sequence > self.known.sequence_of(live.stream)

    def _try_ahead(self, live: LiveMessage) -> bool:
        """Apply a message to the state of its own stream, without waiting for the partition's fold to reach it.

        Return False if that is not possible, or if a subscriber needs the records' partition positions. The message
        must then wait for the fold.
        """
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
            # Look for records or claims that this process has missed. The catch-up finds them by comparing each
            # followed stream with its state in the latest index entry.
            self._catch_up.start()

    async def _find_lost_message(self, awaited: Collection[str]) -> None:
        with suppress(ConnectionError):  # ignore an outage, because `LeaderProbe` already reports it
            if await self._followed.has_lost_message(awaited, self.known.sequence_of):
                await self.sync()  # fetch up to the log's end, because later messages may be lost too

    # --- the methods of `CatchUpPolicy`

    async def search_index_if_due(self, *, is_forced: bool) -> bool:
        """Skip unneeded messages by loading the fold from a later index entry. Return whether the index was searched.

        Unless `is_forced`, do nothing if the previous search was only a moment ago.
        """
        is_due = is_forced or self._loop.time() >= self._catch_up.index_searched_at + _RECENT_SKIP_S
        if is_due:
            await self._skip_unfollowed()
            self._limit_lag()
            self._catch_up.index_searched_at = self._loop.time()
        return is_due

    async def _skip_unfollowed(self) -> None:
        """Advance the fold to a later index entry, as far as possible without skipping a needed message.

        The process needs every record and claim of the streams that it follows. If it has missed one, the fold advances
        only to an index entry before that message. The catch-up then fetches the messages from there. Raises
        HistoryRemovedError if retention has removed the missed message.
        """
        known = self.known

        def misses_nothing(later: PartitionFold) -> bool:
            return not known.ahead.would_miss(known.fold, later, self._followed.names)

        later = await self.log.find_fold(after=known.fold.sequence)
        if not misses_nothing(later):
            self._catch_up.raise_target(later.sequence)
            later = await self.log.find_fold(misses_nothing, after=known.fold.sequence)
        # Check again that no needed message would be skipped. During the awaits above, the process may have started to
        # need another stream, or the whole log.
        if self._scope is _Scope.FOLLOWED_STREAMS and later.sequence > known.fold.sequence and misses_nothing(later):
            known.skip_to(later)
        known.ahead.drop_passed(known.fold)

    def _limit_lag(self) -> None:
        """Raise the catch-up's target, so that the fold comes within _MAX_LAG_MESSAGES of the log's end.

        This has an effect only if there was no recent index entry to skip to, for example because no indexer is
        running.
        """
        info = self._log_tailer.info
        last = max(self.known.latest_sequence, 0 if info is None else info.state.last_seq)
        self._catch_up.raise_target(last - _MAX_LAG_MESSAGES)

    def apply_early(self) -> int:
        """Apply each queued live message to the state of its own stream, where possible.

        A message that cannot be applied this way is dropped, and the catch-up fetches it from the log for the fold.
        Return the sequence number up to which the catch-up must fetch.
        """
        catch_up = self._catch_up
        for live in [catch_up.take_early() for _ in range(len(catch_up.early))]:
            if self._is_new(live) and not self._try_ahead(live):
                catch_up.raise_target(live.entry.sequence)
        return catch_up.target

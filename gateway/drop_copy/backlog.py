"""Serves a drop-copy session that is not live: its backlog, status responses and requested replays."""

from ordinal.exchange.records.platform.session_journal import ReportRun
from ordinal.exchange.records.positions import StreamPosition
from ordinal.exchange.records.trading.trade_tape import Report
from ordinal.exchange.records.trading.user_feed import decode_user_feed
from ordinal.exchange.streams.api import HistoryRemovedError
from ordinal.gateway.clock import instant
from ordinal.gateway.drop_copy.dispatcher import DropCopyDispatcher
from ordinal.gateway.fix.codec.messages import Message
from ordinal.gateway.sessions.context import SessionContext
from ordinal.gateway.sessions.delivery.dispatcher import Feed, ReportDispatcher
from ordinal.gateway.sessions.delivery.feed_reader import FeedReader, wait_for_progress
from ordinal.gateway.sessions.delivery.levels import Levels
from ordinal.gateway.sessions.owned_session import OwnedSession


class DropCopyBacklog:
    """The ReportSource of a drop-copy session. `home` reads the user partition of the session's own participant."""

    def __init__(
        self,
        session: SessionContext,
        owned: OwnedSession,
        drop_copy: DropCopyDispatcher,
        home: ReportDispatcher,
        levels: Levels,
    ) -> None:
        self._session = session
        self._owned = owned
        self._drop_copy = drop_copy
        self._home = home
        self._reader = FeedReader(owned, session.level, levels, drop_copy.dispatcher_of_stream)
        self._replay_reader = FeedReader(owned, session.level, levels, drop_copy.dispatcher_of_stream)
        """A separate reader for replays, because the backlog is read at other positions of the same streams."""

    def has_backlog(self) -> bool:
        """See ReportSource."""
        return any(map(self._drop_copy.is_behind, self._drop_copy.feeds()))

    def has_requeued(self) -> bool:
        """See ReportSource."""
        return self._reader.has_requeued(self._drop_copy.feeds())

    async def go_live(self) -> bool:
        """See ReportSource. A session does not go live while it scans for status responses."""
        if self._drop_copy.pending_requests.read or not self._reader.can_go_live(self._drop_copy.feeds()):
            await wait_for_progress(self._home)
            return False
        self._reader.clear()
        self._replay_reader.clear()
        self._drop_copy.go_live()
        return True

    def suspend(self) -> None:
        """See ReportSource."""
        self._drop_copy.suspend()

    async def render_resend(self, run: ReportRun, position: int, dialect: str) -> Message | None:
        """See ReportSource."""
        payload = await self._reader.read_sent(run.stream, position)
        if payload is None:
            return None
        return self._drop_copy.feed_state.render_resend(
            run.stream, position, decode_user_feed(payload), dialect, run.replayed
        )

    async def send_backlog(self) -> bool:
        """See ReportSource."""
        behind = filter(self._drop_copy.is_behind, self._drop_copy.feeds())
        feed = next(filter(self._reader.is_committed, behind), None)
        if feed is not None:
            try:
                await self._send_backlog_batch(feed)
            except HistoryRemovedError:
                await self._skip_removed(feed)
        elif not await self._send_requested():
            return False
        self._session.check_in_flight()
        return True

    async def _send_backlog_batch(self, feed: Feed) -> None:
        name, feed_state, state = feed.name, self._drop_copy.feed_state, self._owned.journal.state
        processed = feed_state.end(name)
        if processed is None:
            processed = await self._first_in_scope(feed)
            feed_state.start_at(name, processed)
            state.read.setdefault(name, processed)
            state.acked_read.setdefault(name, processed)
        read = state.read.setdefault(name, processed)
        first = StreamPosition(min(processed, read))
        if first == feed.end:
            return
        payloads = await self._reader.read_batch(feed, first)
        if payloads is None:
            return
        records = [decode_user_feed(payload) for payload in payloads]
        self._drop_copy.on_records(feed, first, records, [None] * len(records), instant(), read)
        self._owned.flush()
        state.read[name] = max(read, first + len(records))
        await self._send_requested()

    async def _skip_removed(self, feed: Feed) -> None:
        feed_state, read = self._drop_copy.feed_state, self._owned.journal.state.read
        first = min(feed_state.end(feed.name) or 0, read[feed.name])
        feed_state.skip_to(feed.name, await self._reader.skip_missing(feed.name, first))

    async def _first_in_scope(self, feed: Feed) -> int:
        """Binary-search by time for the first record that may be in scope. Removed records may have been."""
        since = self._drop_copy.feed_state.scopes.reads_since(feed.name)
        first, low, high = 0, 0, int(feed.end)
        while low < high:
            middle = (low + high) // 2
            time = await self._time_at(feed, middle)
            if time is not None and time >= since:
                high = middle
                continue
            low = middle + 1
            if time is not None:
                first = low
        return first

    async def _time_at(self, feed: Feed, position: int) -> int | None:
        """Return the first timestamp at or after a position, or None if the record was removed."""
        try:
            payloads = await self._reader.history(feed.name).records(
                feed.name, StreamPosition(position), self._owned.batch_size
            )
        except HistoryRemovedError:
            return None
        records = map(decode_user_feed, payloads)
        return next((record.transact_time for record in records if isinstance(record, Report)), 0)

    async def _send_requested(self) -> bool:
        """Send the next batch of status responses or replay output. New reports are sent between batches."""
        if self._drop_copy.feed_heartbeat_due:
            self._drop_copy.send_feed_heartbeat(instant())
            self._owned.flush()
        if await self._scan_for_responses():
            return True
        replay = self._drop_copy.replay
        if replay is None:
            return False
        if replay.next_read is not None:
            stream, first, max_records = replay.next_read
            try:
                payloads = await self._replay_reader.history(stream).records(stream, first, max_records)
            except HistoryRemovedError:
                payloads = None
            if self._drop_copy.replay is not replay or self._owned.fix.resending or not self._owned.fix.established:
                return True
            self._drop_copy.send_replayed(replay.on_records(payloads), instant())
        if replay.next_read is None:
            self._drop_copy.replay = None
        return True

    async def _scan_for_responses(self) -> bool:
        """Scan the next batch of records for status responses. Return whether there was a batch to scan."""
        for feed, read in self._drop_copy.response_feeds():
            if read < feed.end and self._reader.is_committed(feed):
                first = read
                try:
                    payloads = await self._reader.read_batch(feed, first)
                except HistoryRemovedError:  # the client stalled past retention; it can repeat the request
                    first, payloads = int(feed.end), []
                if payloads is not None and not self._owned.fix.resending and self._owned.fix.established:
                    records = [decode_user_feed(payload) for payload in payloads]
                    self._drop_copy.send_responses(feed, first, records, instant())
                return True
        return False

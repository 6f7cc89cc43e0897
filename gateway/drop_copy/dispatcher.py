"""Delivers the user streams in a drop-copy session's scope, live or from its backlog.

The streams may be in several user partitions. The session goes live once it has caught up in all of them. Its journal
defines the order of messages across streams (architecture, sessions: drop copy).
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any

from exchange.records.platform.session_journal import ReportRun
from exchange.records.positions import StreamEnd, StreamPosition
from exchange.records.trading.trade_tape import Report
from exchange.records.trading.user_feed import UserFeedPayload, cause_of, decode_user_feed, feed_heartbeat_stream
from exchange.streams.api import HistoryRemovedError
from gateway.clock import instant
from gateway.drop_copy.application_replay import ApplicationReplay, ReplayedCopies
from gateway.drop_copy.feed_state import DropCopyBatch, DropCopyFeedState
from gateway.drop_copy.pending_requests import PendingStatusRequests
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.drop_copy.trade_replay import TradeReplay
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.fix.instant import Instant
from gateway.reports.dispatcher import Batch, Feed, Records, ReportDispatcher, send_reports
from gateway.reports.history_reader import HistoryReader
from gateway.reports.replayer import Replayer, get_history_reader
from gateway.sessions.context import OwnedSession, SessionContext

AnyReplay = TradeReplay | ApplicationReplay


class DropCopyDispatcher:
    """Serves one acquired drop-copy session. `dispatcher_of` returns the reader of a participant's user partition."""

    def __init__(
        self, session: SessionContext, scopes: ScopeHistory, dispatcher_of: Callable[[str], ReportDispatcher | None]
    ) -> None:
        assert session.owned is not None
        journal, options = session.owned.journal, session.entry.options
        self.feed_state = DropCopyFeedState(
            session.name, scopes, options.feed_heartbeat_s > 0, journal.state.drop_copy_state, options.dialect
        )
        self.replay: AnyReplay | None = None
        """The replay in progress, if the client has requested one."""
        self.feed_heartbeat_due = False
        """Whether a feed heartbeat is waiting for the backlog to drain."""
        self.pending_requests = PendingStatusRequests(session.name, self.feed_state.mass_status)
        self.dispatcher_of = dispatcher_of
        self._session = session
        self._owned: OwnedSession = session.owned
        self._subscriptions: list[tuple[ReportDispatcher, str]] = []
        """The dispatcher and participant of each live subscription."""
        journal.drop_copy_state = self.feed_state.state

    def on_status_request(self, request_key: tuple[int, int], participant: str) -> None:
        """Track a status request that was just published for a participant's orders.

        If the session reads the participant's own streams, the response arrives with the drop copies. Otherwise those
        streams are scanned for it.
        """
        if participant not in self.feed_state.scopes.read_participants():
            self.suspend(self._session)
            self.pending_requests.add(
                request_key, participant, {feed.name: feed.end for feed in self._feeds_of(participant)}
            )

    def response_feeds(self) -> Iterator[tuple[Feed, int]]:
        """Yield each feed to scan for status responses, with the position to start from."""
        for participant, read in self.pending_requests.read.items():
            for feed in self._feeds_of(participant):
                yield feed, read.get(feed.name, 0)

    def send_responses(self, feed: Feed, first: int, records: Records, now: Instant) -> None:
        """Send the status responses among a feed's records, which start at position `first`."""
        outputs, completed = self.pending_requests.on_records(feed.name, first, records)
        for response in outputs:
            self._owned.fix.send_stored(*response, now)
        for _ in range(completed):
            self._session.on_response()

    def feeds(self) -> list[Feed]:
        """Return every feed that may contain events in scope, across participants and symbol partitions."""
        participants = sorted(self.feed_state.scopes.read_participants())
        return [feed for name in participants for feed in self._feeds_of(name)]

    def _feeds_of(self, participant: str) -> Sequence[Feed]:
        dispatcher = self.dispatcher_of(participant)
        return () if dispatcher is None else dispatcher.feeds(participant)

    def send_feed_heartbeat(self, now: Instant) -> None:
        """Send a feed heartbeat once the backlog is empty: it must not overtake the drop copies that it counts."""
        self.feed_heartbeat_due = not self.is_current()
        if not self.feed_heartbeat_due:
            self._owned.fix.send_transient(*self._build_feed_heartbeat(now), now)

    def _build_feed_heartbeat(self, now: Instant) -> Message:
        """Build a feed heartbeat with each stream's totals and its symbol partition's last clock tick."""
        last_ticks = {
            feed.name: dispatcher.last_ticks[feed_heartbeat_stream(feed.name)]
            for participant in self.feed_state.scopes.read_participants()
            if (dispatcher := self.dispatcher_of(participant)) is not None
            for feed in dispatcher.feeds(participant)
            if feed_heartbeat_stream(feed.name) in dispatcher.last_ticks
        }
        return self.feed_state.feed_heartbeat(last_ticks, now.wall)

    def begin(self, session: SessionContext) -> None:
        """Start live delivery to the session."""
        session.live = True
        for participant in self.feed_state.scopes.read_participants():
            dispatcher = self.dispatcher_of(participant)
            if dispatcher is not None:
                dispatcher.drop_copies_of(participant)[session] = self
                self._subscriptions.append((dispatcher, participant))

    def suspend(self, session: SessionContext) -> None:
        """Stop live delivery and save the read positions. Later records become the session's backlog."""
        if session.live:
            session.live = False
            read = self._owned.journal.state.read
            for dispatcher, participant in self._subscriptions:
                del dispatcher.drop_copies_of(participant)[session]
                read |= {feed.name: feed.end for feed in dispatcher.feeds(participant)}
            self._subscriptions.clear()

    def is_current(self) -> bool:
        """Whether the session has no backlog right now, even if it is not live."""
        fix, state = self._owned.fix, self._owned.journal.state
        if self._session.live:
            return True
        is_behind = fix.resending or state.requeued_range is not None or any(map(self.is_behind, self.feeds()))
        return fix.established and not is_behind

    def is_behind(self, feed: Feed) -> bool:
        """Whether a session that is not live has unprocessed or unsent records in a feed."""
        processed, read = self.feed_state.end(feed.name), self._owned.journal.state.read
        return feed.end > 0 and (processed is None or min(processed, read.get(feed.name, 0)) < feed.end)

    def sent_ends(self) -> dict[str, StreamEnd]:
        """Return the end up to which each stream has been sent or processed."""
        read = self._owned.journal.state.read
        return {
            feed.name: StreamEnd(max(self.feed_state.end(feed.name) or 0, read.get(feed.name, 0)))
            for feed in self.feeds()
        }

    def replayable_ends(self) -> dict[str, StreamEnd]:
        """Return how far each stream may be replayed. A replay must not bypass the session's durability level."""
        if self._session.level is not None:
            return self.sent_ends()
        return {feed.name: StreamEnd(feed.end) for feed in self.feeds()}

    def begin_replay(self, replay: AnyReplay, now: Instant) -> None:
        """Start a replay. It is interleaved with the backlog."""
        self.send_replayed(replay.start(), now)
        if replay.next_read is not None:
            self.replay = replay

    def send_replayed(self, outputs: Sequence[Message | ReplayedCopies], now: Instant) -> None:
        """Send the output of a replay."""
        for message in outputs:
            if isinstance(message, ReplayedCopies):
                number = next(feed.number for feed in self.feeds() if feed.name == message.stream)
                self._owned.fix.send_applications(
                    number, message.positions, message.messages, now, poss_resend=True, replayed=True
                )
            else:
                self._owned.fix.send_stored(*message, now)

    def on_records(self, feed: Feed, first: int, records: Records, reports: list[Message | None], now: Instant) -> None:
        """Deliver new records to a live session. See DropCopyReader."""
        self.send(feed, first, records, reports, first, now)

    def send(
        self,
        feed: Feed,
        first: int,
        records: Records,
        reports: list[Message | None],
        unsent: int,
        now: Instant,
    ) -> None:
        """Send drop copies of a feed's records from position `first`. Those below `unsent` were already sent."""
        session = self._session
        doubtful = self._owned.journal.state.poss_resend_below_cause.get(feed.symbol_partition_name, 0)
        for output in self.feed_state.on_records(feed.name, first, records, reports, unsent):
            if not isinstance(output, DropCopyBatch):
                msg_type, body = output
                # Built from one of these records, so it is a possible resend if the first record is.
                is_poss_resend = cause_of(records[0]) < doubtful
                self._owned.fix.send_stored(msg_type, POSS_RESEND + body if is_poss_resend else body, now)
            elif output.positions:
                send_reports(feed, Batch(session, *output), now)
        while self.feed_state.completed_requests:
            self.feed_state.completed_requests -= 1
            session.on_response()


class DropCopyReplayer(Replayer):
    """Sends a drop-copy session's backlog on one connection until the session can go live."""

    def __init__(self, drop_copy: DropCopyDispatcher, *catching_up: Any) -> None:
        super().__init__(*catching_up)
        self._drop_copy = drop_copy
        self._replay_readers: dict[ReportDispatcher, HistoryReader] = {}
        """Separate readers for replays, because the backlog is read at other positions of the same streams."""

    def _go_live(self) -> None:
        self._drop_copy.begin(self._session)

    def _feeds(self) -> Sequence[Feed]:
        return self._drop_copy.feeds()

    def _history(self, stream: str) -> HistoryReader:
        return get_history_reader(self._history_readers, self._dispatcher_of(stream))

    def _dispatcher_of(self, stream: str) -> ReportDispatcher:
        dispatcher = self._drop_copy.dispatcher_of(stream.partition("/")[2])
        assert dispatcher is not None, "a stream that was sent from has a dispatcher"
        return dispatcher

    def _is_ahead(self) -> bool:
        """Also keep the session from going live while it scans for status responses."""
        return bool(self._drop_copy.pending_requests.read) or super()._is_ahead()

    def _report(self, run: ReportRun, position: int, record: UserFeedPayload, dialect: str) -> Message:
        return self._drop_copy.feed_state.render_resend(run.stream, position, record, dialect, run.replayed)

    def _next_backlog_feed(self) -> Feed | None:
        for feed in self._feeds():
            if self._drop_copy.is_behind(feed) and self._awaited_causes.get(feed.name, -1) < self._level_end(feed):
                return feed
        return None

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
        payloads = await self._history(name).records(name, first, min(feed.end - first, self._batch_size))
        if self._owned.fix.resending or not self._owned.fix.established or state.read.get(name, 0) != read:
            return  # a resend has priority and a reset rewinds; these records will be read again
        records = [decode_user_feed(payload) for payload in self._committed_prefix(feed, payloads)]
        self._drop_copy.send(feed, first, records, [None] * len(records), read, instant())
        self._connection.flush()
        state.read[name] = max(read, first + len(records))
        await self._after_backlog()

    async def _skip_removed(self, feed: Feed) -> None:
        feed_state, read = self._drop_copy.feed_state, self._owned.journal.state.read
        first = min(feed_state.end(feed.name) or 0, read[feed.name])
        feed_state.skip_to(feed.name, await self._skip_missing(feed.name, first))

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
            payloads = await self._history(feed.name).records(feed.name, StreamPosition(position), self._batch_size)
        except HistoryRemovedError:
            return None
        records = map(decode_user_feed, payloads)
        return next((record.transact_time for record in records if isinstance(record, Report)), 0)

    async def _after_backlog(self) -> bool:
        """Send the next batch of status responses or replay output. New reports are sent between batches."""
        if self._drop_copy.feed_heartbeat_due:
            self._drop_copy.send_feed_heartbeat(instant())
            self._connection.flush()
        if await self._scan_for_responses():
            return True
        replay = self._drop_copy.replay
        if replay is None:
            return False
        if replay.next_read is not None:
            stream, first, max_records = replay.next_read
            try:
                payloads = await get_history_reader(self._replay_readers, self._dispatcher_of(stream)).records(
                    stream, first, max_records
                )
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
            if read < feed.end and self._awaited_causes.get(feed.name, -1) < self._level_end(feed):
                first = read
                max_records = min(feed.end - first, self._batch_size)
                try:
                    payloads = await self._history(feed.name).records(feed.name, StreamPosition(first), max_records)
                except HistoryRemovedError:  # the client stalled past retention; it can repeat the request
                    first, payloads = int(feed.end), []
                if not self._owned.fix.resending and self._owned.fix.established:
                    records = [decode_user_feed(payload) for payload in self._committed_prefix(feed, payloads)]
                    self._drop_copy.send_responses(feed, first, records, instant())
                return True
        return False

"""Delivers the user streams in a drop-copy session's scope, live or from its backlog.

The streams may be in several user partitions. The session goes live once it has caught up in all of them. Its journal
defines the order of messages across streams (architecture, sessions: drop copy).
"""

from collections.abc import Callable, Iterator, Sequence

from ordinal.exchange.records.positions import StreamEnd
from ordinal.exchange.records.trading.user_feed import cause_of, feed_heartbeat_stream
from ordinal.gateway.drop_copy.application_replay import ApplicationReplay, ReplayedCopies
from ordinal.gateway.drop_copy.feed_state import DropCopyBatch, DropCopyFeedState
from ordinal.gateway.drop_copy.pending_requests import PendingStatusRequests
from ordinal.gateway.drop_copy.scope_history import ScopeHistory
from ordinal.gateway.drop_copy.trade_replay import TradeReplay
from ordinal.gateway.fix.codec.messages import Message
from ordinal.gateway.fix.dictionary.tags import POSS_RESEND
from ordinal.gateway.fix.instant import Instant
from ordinal.gateway.messages.trade_dates import TradeDates
from ordinal.gateway.sessions.context import SessionContext
from ordinal.gateway.sessions.delivery.dispatcher import Batch, Feed, Records, ReportDispatcher, send_reports
from ordinal.gateway.sessions.owned_session import OwnedSession

AnyReplay = TradeReplay | ApplicationReplay


class DropCopyDispatcher:
    """Serves one acquired drop-copy session. `dispatcher_of` returns the reader of a participant's user partition."""

    def __init__(
        self,
        session: SessionContext,
        owned: OwnedSession,
        scopes: ScopeHistory,
        dispatcher_of: Callable[[str], ReportDispatcher | None],
        dates: TradeDates,
    ) -> None:
        journal, options = owned.journal, session.entry.options
        self.feed_state = DropCopyFeedState(
            session.name, scopes, options.feed_heartbeat_s > 0, journal.state.application_state, options.dialect, dates
        )
        self.replay: AnyReplay | None = None
        """The replay in progress, if the client has requested one."""
        self.feed_heartbeat_due = False
        """Whether a feed heartbeat is waiting for the backlog to drain."""
        self.pending_requests = PendingStatusRequests(session.name, self.feed_state.mass_status)
        self.dispatcher_of = dispatcher_of
        self._session = session
        self._owned = owned
        self._subscriptions: list[tuple[ReportDispatcher, str]] = []
        """The dispatcher and participant of each live subscription."""
        journal.encode_application_state = self.feed_state.state

    def on_status_request(self, request_key: tuple[int, int], participant: str) -> None:
        """Track a status request that was just published for a participant's orders.

        If the session reads the participant's own streams, the response arrives with the drop copies. Otherwise those
        streams are scanned for it.
        """
        if participant not in self.feed_state.scopes.read_participants():
            self._owned.suspend()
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

    def dispatcher_of_stream(self, stream: str) -> ReportDispatcher:
        """Return the reader of a stream from which the session has been served."""
        dispatcher = self.dispatcher_of(stream.partition("/")[2])
        assert dispatcher is not None
        return dispatcher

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

    def go_live(self) -> None:
        """Start live delivery to the session."""
        for participant in self.feed_state.scopes.read_participants():
            dispatcher = self.dispatcher_of(participant)
            if dispatcher is not None:
                dispatcher.drop_copies_of(participant)[self._session] = self
                self._subscriptions.append((dispatcher, participant))

    def suspend(self) -> None:
        """Stop live delivery and save the read positions. Later records become the session's backlog."""
        read = self._owned.journal.state.read
        for dispatcher, participant in self._subscriptions:
            del dispatcher.drop_copies_of(participant)[self._session]
            read |= {feed.name: feed.end for feed in dispatcher.feeds(participant)}
        self._subscriptions.clear()

    def is_current(self) -> bool:
        """Whether the session has no backlog right now, even if it is not live."""
        fix, state = self._owned.fix, self._owned.journal.state
        if self._owned.live:
            return True
        is_behind = fix.resending or state.requeued_range is not None or any(map(self.is_behind, self.feeds()))
        return fix.established and not is_behind

    def is_behind(self, feed: Feed) -> bool:
        """Whether a session that is not live has unprocessed or unsent records in a feed."""
        processed, read = self.feed_state.end(feed.name), self._owned.journal.state.read
        return feed.end > 0 and (processed is None or min(processed, read.get(feed.name, 0)) < feed.end)

    def count_backlog(self) -> int:
        """Return the number of user stream records that the session has not processed or sent yet."""
        if self._owned.live:
            return 0
        read = self._owned.journal.state.read
        return sum(
            max(0, feed.end - min(self.feed_state.end(feed.name) or 0, read.get(feed.name, 0))) for feed in self.feeds()
        )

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

    def on_records(
        self, feed: Feed, first: int, records: Records, reports: list[Message | None], now: Instant, unsent: int = 0
    ) -> None:
        """Send drop copies of a feed's records from position `first`. Those below `unsent` were already sent."""
        session = self._session
        for output in self.feed_state.on_records(feed.name, first, records, reports, unsent):
            if not isinstance(output, DropCopyBatch):
                msg_type, body = output
                # Built from one of these records, so it is a possible resend if the first record is.
                cause_ends = self._owned.journal.state.poss_resend_below_cause
                is_poss_resend = cause_of(records[0]) < cause_ends.get(feed.symbol_partition_name, 0)
                self._owned.fix.send_stored(msg_type, POSS_RESEND + body if is_poss_resend else body, now)
                self._owned.store.request_state()  # or the next owner would build the message again
            elif output.positions:
                send_reports(feed, Batch(session, output.positions, output.messages, output.causes), now)
        while self.feed_state.completed_requests:
            self.feed_state.completed_requests -= 1
            session.on_response()

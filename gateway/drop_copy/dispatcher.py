"""From the user streams in the scope of a drop copy to its session, and what it is owed of them.

Its streams may lie in several user partitions: it is served live when it is behind in none. Across streams the order is
that of its journal (architecture, sessions: drop copy).
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any

from exchange.records.codec import decode
from exchange.records.kinds import Kind
from exchange.records.platform.session_journal import Use
from exchange.records.positions import StreamEnd, StreamPosition
from exchange.records.trading.user_feed import tick_stream
from exchange.streams.log_error import HistoryRemovedError
from gateway.clock import instant
from gateway.drop_copy.application_replay import ApplicationReplay, ReplayedCopies
from gateway.drop_copy.feed_state import Copies, DropCopyFeedState
from gateway.drop_copy.pending_requests import AwaitedAnswers
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.drop_copy.trade_replay import TradeReplay
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.fix.instant import Instant
from gateway.reports.dispatcher import Batch, Feed, Records, ReportDispatcher, send_reports
from gateway.reports.history_reader import ReadBack
from gateway.reports.recipients import cause_of
from gateway.reports.replayer import Replayer, back_of
from gateway.sessions.context import OwnedSession, SessionContext

_TIME = 3
AnyReplay = TradeReplay | ApplicationReplay


class DropCopyDispatcher:
    """Serves one drop copy from its takeover on. `dispatcher_of` gives what reads a participant's user partition."""

    def __init__(
        self, session: SessionContext, scopes: ScopeHistory, dispatcher_of: Callable[[str], ReportDispatcher | None]
    ) -> None:
        assert session.owned is not None
        journal, options = session.owned.journal, session.entry.options
        self.sent = DropCopyFeedState(
            session.name, scopes, options.beacon_s > 0, journal.standing.copies, options.dialect
        )
        self.replay: AnyReplay | None = None
        """What is being sent once more because it was asked for."""
        self.beacon_due = False
        """Whether a beacon waits until nothing is owed."""
        self.awaited = AwaitedAnswers(session.name, self.sent.questions)
        self.dispatcher_of = dispatcher_of
        self._session = session
        self._owned: OwnedSession = session.owned
        self._live_at: list[tuple[ReportDispatcher, str]] = []
        """The participants that are copied live, and what reads them."""
        journal.copies = self.sent.state

    def asks(self, question: tuple[int, int], participant: str) -> None:
        """The session has just asked about a participant's orders.

        What is copied from the participant's own streams brings the answer, too; else it is looked for there.
        """
        if participant not in self.sent.scopes.read_participants():
            self.suspend(self._session)
            self.awaited.ask(question, participant, {feed.name: feed.end for feed in self._feeds_of(participant)})

    def answer_feeds(self) -> Iterator[tuple[Feed, int]]:
        """The streams in which answers are looked for, and from which position on."""
        for participant, read in self.awaited.read.items():
            for feed in self._feeds_of(participant):
                yield feed, read.get(feed.name, 0)

    def take_answers(self, feed: Feed, first: int, records: Records, now: Instant) -> None:
        """Say what a feed's records from position `first` on answer."""
        said, answered = self.awaited.take(feed.name, first, records)
        for answer in said:
            self._owned.fix.send_stored(*answer, now)
        for _ in range(answered):
            self._session.answered()

    def feeds(self) -> list[Feed]:
        """The streams that can hold anything in scope, of all participants and symbol partitions."""
        participants = sorted(self.sent.scopes.read_participants())
        return [feed for name in participants for feed in self._feeds_of(name)]

    def _feeds_of(self, participant: str) -> Sequence[Feed]:
        dispatcher = self.dispatcher_of(participant)
        return () if dispatcher is None else dispatcher.feeds(participant)

    def send_beacon(self, now: Instant) -> None:
        """Say how much there has been, now or as soon as nothing is owed: a beacon must not run ahead of the copies."""
        self.beacon_due = not self.is_current()
        if not self.beacon_due:
            self._owned.fix.send_transient(*self._beacon(now), now)

    def _beacon(self, now: Instant) -> Message:
        """How much there has been of each stream in scope, and when its symbol partition last gave a sign of life."""
        last_ticks = {
            feed.name: dispatcher.last_ticks[tick_stream(feed.name)]
            for participant in self.sent.scopes.read_participants()
            if (dispatcher := self.dispatcher_of(participant)) is not None
            for feed in dispatcher.feeds(participant)
            if tick_stream(feed.name) in dispatcher.last_ticks
        }
        return self.sent.beacon(last_ticks, now.wall)

    def begin(self, session: SessionContext) -> None:
        """From here on the session is sent what arrives."""
        session.live = True
        for participant in self.sent.scopes.read_participants():
            dispatcher = self.dispatcher_of(participant)
            if dispatcher is not None:
                dispatcher.copies_of(participant)[session] = self
                self._live_at.append((dispatcher, participant))

    def suspend(self, session: SessionContext) -> None:
        """From here on the session is not served live; what comes is owed as read positions."""
        if session.live:
            session.live = False
            read = self._owned.journal.standing.read
            for dispatcher, participant in self._live_at:
                del dispatcher.copies_of(participant)[session]
                read |= {feed.name: feed.end for feed in dispatcher.feeds(participant)}
            self._live_at.clear()

    def is_current(self) -> bool:
        """Whether nothing is owed at this moment, whether the session is served live or not."""
        fix, standing = self._owned.fix, self._owned.journal.standing
        if self._session.live:
            return True
        is_behind = fix.resending or standing.made is not None or any(map(self.is_behind, self.feeds()))
        return fix.established and not is_behind

    def is_behind(self, feed: Feed) -> bool:
        """Whether records of a feed have not been looked at, or are owed, of a session that is not served live."""
        accounted, read = self.sent.end(feed.name), self._owned.journal.standing.read
        return feed.end > 0 and (accounted is None or min(accounted, read.get(feed.name, 0)) < feed.end)

    def sent_ends(self) -> dict[str, StreamEnd]:
        """Up to where each stream has been sent, or is accounted for."""
        read = self._owned.journal.standing.read
        return {
            feed.name: StreamEnd(max(self.sent.end(feed.name) or 0, read.get(feed.name, 0))) for feed in self.feeds()
        }

    def told_ends(self) -> dict[str, StreamEnd]:
        """Up to where each stream may be told: a session that waits for more committers is not told more by asking."""
        if self._session.level is not None:
            return self.sent_ends()
        return {feed.name: StreamEnd(feed.end) for feed in self.feeds()}

    def begin_replay(self, replay: AnyReplay, now: Instant) -> None:
        """Answer a request for what was, beside what is owed."""
        self.say(replay.start(), now)
        if replay.reading is not None:
            self.replay = replay

    def say(self, said: Sequence[Message | ReplayedCopies], now: Instant) -> None:
        """Send what a replay says."""
        for message in said:
            if isinstance(message, ReplayedCopies):
                number = next(feed.number for feed in self.feeds() if feed.name == message.stream)
                self._owned.fix.send_applications(
                    number, message.positions, message.messages, now, repeated=True, replayed=True
                )
            else:
                self._owned.fix.send_stored(*message, now)

    def arrived(self, feed: Feed, first: int, records: Records, reports: list[Message | None], now: Instant) -> None:
        """Records for a session that is served live; see DropCopyReader."""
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
        """Send the copies of a feed's records from position `first` on; those below `unsent` were sent before."""
        session = self._session
        doubtful = self._owned.journal.standing.doubtful.get(feed.symbol_partition_name, 0)
        for sent in self.sent.take(feed.name, first, records, reports, unsent):
            if not isinstance(sent, Copies):
                msg_type, body = sent
                # Made of one of these records: it may have been sent if the first may have been.
                is_doubtful = cause_of(records[0]) < doubtful
                self._owned.fix.send_stored(msg_type, POSS_RESEND + body if is_doubtful else body, now)
            elif sent.positions:
                send_reports(feed, Batch(session, *sent), now)
        while self.sent.answered:
            self.sent.answered -= 1
            session.answered()


class DropCopyReplayer(Replayer):
    """Serves a drop copy on one connection until it can be served live."""

    def __init__(self, copies: DropCopyDispatcher, *catching_up: Any) -> None:
        super().__init__(*catching_up)
        self._copies = copies
        self._replayed: dict[ReportDispatcher, ReadBack] = {}
        """Apart from what is owed, which is read elsewhere in the same streams meanwhile."""

    def _begin(self) -> None:
        self._copies.begin(self._session)

    def _feeds(self) -> Sequence[Feed]:
        return self._copies.feeds()

    def _back(self, stream: str) -> ReadBack:
        return back_of(self._backs, self._dispatcher_of(stream))

    def _dispatcher_of(self, stream: str) -> ReportDispatcher:
        dispatcher = self._copies.dispatcher_of(stream.partition("/")[2])
        assert dispatcher is not None, "what was sent was read"
        return dispatcher

    def _is_ahead(self) -> bool:
        """Nor is a copy served live that looks for answers."""
        return bool(self._copies.awaited.read) or super()._is_ahead()

    def _report(self, run: tuple[Any, ...], position: int, fields: tuple[Any, ...], dialect: str) -> Message:
        return self._copies.sent.again(run[1], position, fields, dialect, run[0] == Use.REPLAYED)

    def _first_behind(self) -> Feed | None:
        for feed in self._feeds():
            if self._copies.is_behind(feed) and self._held.get(feed.name, -1) < self._level_end(feed):
                return feed
        return None

    async def _send_some_owed(self, feed: Feed) -> None:
        name, sent, standing = feed.name, self._copies.sent, self._owned.journal.standing
        accounted = sent.end(name)
        if accounted is None:
            accounted = await self._first_in_scope(feed)
            sent.begin(name, accounted)
            standing.read.setdefault(name, accounted)
            standing.proven_read.setdefault(name, accounted)
        read = standing.read.setdefault(name, accounted)
        first = StreamPosition(min(accounted, read))
        if first == feed.end:
            return
        payloads = await self._back(name).records(name, first, min(feed.end - first, self._most))
        if self._owned.fix.resending or not self._owned.fix.established or standing.read.get(name, 0) != read:
            return  # what was asked for goes first, and a reset goes back; this is read again
        records = [decode(payload) for payload in self._may_be_told(feed, payloads)]
        self._copies.send(feed, first, records, [None] * len(records), read, instant())
        self._connection.write_out()
        standing.read[name] = max(read, first + len(records))
        await self._say_more()

    async def _pass_over_removed(self, feed: Feed) -> None:
        sent, read = self._copies.sent, self._owned.journal.standing.read
        first = min(sent.end(feed.name) or 0, read[feed.name])
        sent.pass_over(feed.name, await self._skip_missing(feed.name, first))

    async def _first_in_scope(self, feed: Feed) -> int:
        """Where the first record stands that may be in scope, by its time; what was removed may have been."""
        since = self._copies.sent.scopes.reads_since(feed.name)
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
        """The time of the record there, or of the next that has one; None where it was removed."""
        try:
            payloads = await self._back(feed.name).records(feed.name, StreamPosition(position), self._most)
        except HistoryRemovedError:
            return None
        records = map(decode, payloads)
        return next((fields[_TIME] for fields in records if len(fields) > _TIME and fields[0] != Kind.NOT_PROJECTED), 0)

    async def _say_more(self) -> bool:
        """Some more of what was asked for: between goes what happens meanwhile."""
        if self._copies.beacon_due:
            self._copies.send_beacon(instant())
            self._connection.write_out()
        if await self._look_for_answers():
            return True
        replay = self._copies.replay
        if replay is None:
            return False
        if replay.reading is not None:
            stream, first, most = replay.reading
            try:
                payloads = await back_of(self._replayed, self._dispatcher_of(stream)).records(stream, first, most)
            except HistoryRemovedError:
                payloads = None
            if self._copies.replay is not replay or self._owned.fix.resending or not self._owned.fix.established:
                return True
            self._copies.say(replay.received(payloads), instant())
        if replay.reading is None:
            self._copies.replay = None
        return True

    async def _look_for_answers(self) -> bool:
        """Read on where answers are to come; whether there was anything."""
        for feed, read in self._copies.answer_feeds():
            if read < feed.end and self._held.get(feed.name, -1) < self._level_end(feed):
                first = read
                most = min(feed.end - first, self._most)
                try:
                    payloads = await self._back(feed.name).records(feed.name, StreamPosition(first), most)
                except HistoryRemovedError:  # the session has not read for so long: it may ask again
                    first, payloads = int(feed.end), []
                if not self._owned.fix.resending and self._owned.fix.established:
                    records = [decode(payload) for payload in self._may_be_told(feed, payloads)]
                    self._copies.take_answers(feed, first, records, instant())
                return True
        return False

"""What a session is owed that is not served live: numbers that it asks for again, and reports that it has not had.

One such task runs per connection, and is cancelled with it. Everything is read back a stretch at a time, as the socket
takes it, so that a million messages cost no memory and nobody else waits.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from typing import Any

from exchange.records.codec import decode
from exchange.records.kinds import Kind
from exchange.records.platform.session_journal import StateChangeReason, Use
from exchange.records.positions import StreamPosition
from exchange.records.trading.order_entry import MassScope
from exchange.records.trading.trade_tape import MassAnswer
from exchange.streams.local.client import StreamClient
from exchange.streams.log_error import HistoryRemovedError, LogError
from exchange.telemetry.log import logger
from gateway.clock import instant
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, POSS_RESEND, REJECT
from gateway.fix.dictionary.wire_format import WireFormat
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.events import ResendRange
from gateway.messages.application_sequencing import ANSWERS_TO_ASK_FOR_AGAIN
from gateway.messages.execution_report import render
from gateway.messages.news import Lost, journal_lost_news, never_sent_news
from gateway.reports.dispatcher import Feed, Records, ReportDispatcher, deliver, reports_of
from gateway.reports.history_reader import ReadBack
from gateway.reports.levels import Levels
from gateway.reports.recipients import cause_of
from gateway.reports.removed_messages import RemovedMessages
from gateway.reports.replay_pacer import ReplayPacer
from gateway.sessions.context import Connection, OwnedSession, SessionContext
from gateway.sessions.journal_reader import UNKNOWN, Run, first_kept, used_between, used_from

log = logger()

_OF_THE_PAST = ANSWERS_TO_ASK_FOR_AGAIN | {REJECT, BUSINESS_MESSAGE_REJECT}
"""Not owed after a reset: a rejection names what it rejects by a number, which stands for something else by then."""
_SCOPE = MassAnswer._fields.index("scope")
_EVERYTHING = 2**63
_LEVELS_MOVE_S = 0.02
"""Levels are told so often."""
_RECORDS_PER_TURN = 100
"""Records read back for one session between two checks of its socket and of the pacer."""


class Replayer:
    """Serves one session on one connection until it can be served live.

    One that waits for more committers than others do is served in this way all along, and each symbol partition's
    reports wait for that partition alone.
    """

    def __init__(
        self,
        session: SessionContext,
        connection: Connection,
        dispatcher: ReportDispatcher,
        journal_client: StreamClient,
        levels: Levels,
        unsettled_numbers: int,
        pacer: ReplayPacer,
    ) -> None:
        assert session.owned is not None
        self._session = session
        self._owned: OwnedSession = session.owned
        self._connection = connection
        self._delivery = dispatcher
        self._journal_client = journal_client
        self._backs: dict[ReportDispatcher, ReadBack] = {}
        self._missing: dict[str, range] = {}
        """By user stream: the last range of positions that a resend found removed or lost."""
        self._levels = levels
        self._pacer = pacer
        self._most = max(1, min(_RECORDS_PER_TURN, unsettled_numbers // 4))
        self._held: dict[str, int] = {}
        """User stream to the cause that its next report waits for."""

    async def run(self) -> None:
        """Send again what was asked for, then what is owed, as the socket takes it; from then on serve live."""
        try:
            await self._pacer.meter(self._catch_up())
        except LogError as error:
            log.warning("reports cannot be read", session=self._session.name, reason=str(error))
            self._owned.fix.logout(SessionRejectReason.REPORTS_UNREADABLE.text(), instant())
            self._connection.write_out()

    async def _catch_up(self) -> None:
        fix, standing = self._owned.fix, self._owned.journal.standing
        while True:
            await self._connection.drained()
            asked = fix.next_resend()
            if asked is not None:
                await self._resend(asked)
            elif not fix.established:
                return
            elif standing.made is not None and not self._repeats_reports():
                await self._send_made(standing.made)
            else:
                feed = self._first_behind()
                if feed is None and await self._say_more():
                    await self._turn_over()
                    continue
                if feed is None and self._may_begin():
                    self._begin()
                    return
                if feed is None:
                    await asyncio.wait((self._delivery.next_move(),), timeout=_LEVELS_MOVE_S)
                    continue
                try:
                    await self._send_some_owed(feed)
                except HistoryRemovedError:
                    await self._pass_over_removed(feed)
            await self._turn_over()

    async def _turn_over(self) -> None:
        """Send the batch, then pause if replays have used up their share of the loop."""
        self._connection.write_out()
        self._connection.check_in_flight()
        await self._pacer.pause()

    def _may_begin(self) -> bool:
        """Whether a session that is owed nothing may be served live."""
        return self._session.level is None and not self._is_ahead() and not self._owned.mass_requests.awaits_orders

    def _is_ahead(self) -> bool:
        """Whether the session was sent what has yet to arrive here: from another gateway, or before an epoch ended.

        Served live, it would be sent that as if it were new.
        """
        ends = {feed.name: feed.end for feed in self._feeds()}
        return any(read > ends.get(name, 0) for name, read in self._owned.journal.standing.read.items())

    def _begin(self) -> None:
        """Serve live from here on."""
        self._delivery.begin(self._session)

    async def _say_more(self) -> bool:
        """Go on with what follows when nothing is owed any more; whether there was anything."""
        if not self._owned.orders_due:
            return False
        self._connection.ask_for_orders()
        return True

    def _back(self, stream: str) -> ReadBack:
        """Where the records of a user stream are read."""
        return back_of(self._backs, self._delivery)

    # --- numbers that the member asks for again

    async def _resend(self, asked: ResendRange) -> None:
        """What the journal says of these numbers, rendered once more."""
        owned = self._owned
        runs = used_from(
            self._journal_client, self._session.name, owned.journal.place, owned.journal.standing.session_epoch,
            asked.begin,
        )  # fmt: skip
        sent = 0
        async with aclosing(self._messages_of(runs, asked)) as messages:
            async for wire_format, message in messages:
                if not owned.fix.send_again(asked.generation, *message, instant(), wire_format):
                    return
                sent += 1
                if sent % _RECORDS_PER_TURN == 0:
                    await self._turn_over()
                    await self._connection.drained()
        owned.fix.end_resend(asked.generation, instant())

    async def _messages_of(
        self, runs: AsyncIterator[Run], asked: ResendRange
    ) -> AsyncGenerator[tuple[WireFormat | None, tuple[int, int, bytes, bytes]], None]:
        """(MsgSeqNum, first sending time, MsgType, body) of the messages in a range that are sent again.

        Each with how it was written, None for what is said for the first time.

        Those whose history was removed are one News that takes the first of their numbers.
        """
        lost: RemovedMessages | None = None
        async for first, sending_time, run, wire_format in runs:
            if first > asked.end:
                break
            if run[0] == UNKNOWN:
                lost = RemovedMessages(first, sending_time, min(first + run[1] - 1, asked.end))
            if run[0] in (UNKNOWN, Use.ADMINISTRATIVE):
                continue
            for msg_seq_num, position in enumerate((None,) if run[0] == Use.MADE else run[2], first):
                if not asked.begin <= msg_seq_num <= asked.end:
                    continue
                kept: Message | None = (run[1], run[2])
                if position is not None:
                    kept = await self._kept_report(run, position, wire_format.dialect)
                if kept is None:
                    assert position is not None  # what a gateway made is in the journal itself
                    lost = lost or RemovedMessages(msg_seq_num, sending_time)
                    lost.add(msg_seq_num, run[1], position)
                    continue
                if lost is not None:
                    yield None, lost.message()
                    lost = None
                yield wire_format, (msg_seq_num, sending_time, *kept)
        if lost is not None:
            yield None, lost.message()

    async def _kept_report(self, run: tuple[Any, ...], position: int, dialect: str) -> Message | None:
        """A report rendered once more, as it was; None where its record was removed."""
        _, stream, _, repeated = run
        if position in self._missing.get(stream, ()):
            return None
        payload = self._back(stream).held(stream, StreamPosition(position))
        if payload is None:
            # Reading may take as long as a sequencer is away: what is rendered does not wait for it.
            self._connection.write_out()
            try:
                payload = (await self._back(stream).records(stream, StreamPosition(position), 1))[0]
            except HistoryRemovedError:
                self._missing[stream] = range(position, await self._first_kept(stream, position))
                return None
        msg_type, body = self._report(run, position, decode(payload), dialect)
        return msg_type, POSS_RESEND + body if repeated else body

    def _report(self, run: tuple[Any, ...], position: int, fields: tuple[Any, ...], dialect: str) -> Message:
        """One of a run of reports, without PossResend(97). Those of order entry are the same in every dialect."""
        return render(fields, run[1].partition("/")[0].encode("latin-1"), self._session.name)

    # --- what a reset has taken the numbers of, and what has come while nobody was here

    async def _send_made(self, made: tuple[int, int]) -> None:
        """Messages that stand in no other record: under new numbers."""
        fix, standing = self._owned.fix, self._owned.journal.standing
        sent = 0
        async for run, following in used_between(self._journal_client, self._session.name, *made):
            if standing.made != made or not fix.established:
                return  # after another reset more is owed
            if run[0] == UNKNOWN:
                fix.send_stored(*journal_lost_news(), instant())
            elif run[0] == Use.MADE and run[1] not in _OF_THE_PAST:
                fix.send_stored(run[1], POSS_RESEND + run[2].removeprefix(POSS_RESEND), instant())
            else:
                continue
            sent += 1
            if sent % self._most == 0:
                # Journalled first: no state may say that what has no number yet was sent.
                self._connection.write_out()
                standing.made = made = (following, made[1])
                await self._turn_over()
                await self._connection.drained()
                while (asked := fix.next_resend()) is not None:  # whoever lacks a number waits for it with all others
                    await self._resend(asked)
        if standing.made == made:
            standing.made = None
            self._connection.write_out()  # journals their numbers, which the state must not come before
            if fix.established:
                writer, journal = self._owned.journal_writer, self._owned.journal
                self._journal_client.stage(
                    writer, [journal.say(StateChangeReason.KEPT)]
                )  # or the next gateway sends them, too

    def _repeats_reports(self) -> bool:
        """Whether reports from before a reset are to come again: what tells of them together comes behind them."""
        read, repeated = self._owned.journal.standing.read, self._owned.journal.standing.repeated
        return any(read.get(feed.name, 0) < min(repeated.get(feed.name, 0), feed.end) for feed in self._feeds())

    def _first_behind(self) -> Feed | None:
        read, lists = self._owned.journal.standing.read, self._owned.mass_requests
        for feed in self._feeds():
            if lists.awaits_orders and lists.has_listed(feed.symbol_partition_name):
                continue  # what it has said since is live flow, and waits for the others' lists
            if read.get(feed.name, 0) < feed.end and self._held.get(feed.name, -1) < self._level_end(feed):
                return feed
        return None

    def _level_end(self, feed: Feed) -> int:
        """What a symbol partition has caused below this position may be told."""
        if self._session.level is None:
            return _EVERYTHING
        return self._levels.end(feed.symbol_partition_name, self._session.level)

    def _may_be_told(self, feed: Feed, payloads: list[bytes]) -> list[bytes]:
        """The first of these records, whose causes enough committers hold."""
        if self._session.level is None:
            return payloads
        end = self._level_end(feed)
        for place, payload in enumerate(payloads):
            cause = cause_of(decode(payload))
            if cause >= end:
                self._held[feed.name] = cause
                return payloads[:place]
        return payloads

    async def _send_some_owed(self, feed: Feed) -> None:
        standing, fix = self._owned.journal.standing, self._owned.fix
        first = StreamPosition(standing.read.get(feed.name, 0))
        # Records beyond what has been received are left to the live edge.
        payloads = await self._back(feed.name).records(feed.name, first, min(feed.end - first, self._most))
        if fix.resending or not fix.established or standing.read.get(feed.name, 0) != first:
            return  # what was asked for goes first, and a reset goes back; this is read again
        records = self._up_to_list([decode(payload) for payload in self._may_be_told(feed, payloads)])
        self._send(feed, first, records)
        # Journalled first: no state may say that what has no number yet was sent.
        self._connection.write_out()
        standing.read[feed.name] = first + len(records)

    def _up_to_list(self, records: list[tuple[Any, ...]]) -> list[tuple[Any, ...]]:
        """These records up to the end of a list of the session's orders, while such lists are awaited."""
        if self._owned.mass_requests.awaits_orders:
            for place, fields in enumerate(records, 1):
                if fields[0] == Kind.MASS_STATUS_REPORTED and fields[_SCOPE] == MassScope.AT_LOGON:
                    return records[:place]
        return records

    def _send(self, feed: Feed, first: int, records: Records) -> None:
        for batch in reports_of(feed, records, first, {self._session.name: self._session}):
            deliver(feed, batch, instant())

    async def _pass_over_removed(self, feed: Feed) -> None:
        """Skip pending reports that are removed or lost, so that they do not lock the session out."""
        await self._skip_missing(feed.name, self._owned.journal.standing.read.get(feed.name, 0))

    async def _skip_missing(self, stream: str, first: int) -> int:
        """Skip the missing range at `first`, announce its unsent part in a News, and return where to resume."""
        fix, standing = self._owned.fix, self._owned.journal.standing
        unsent = standing.read.get(stream, 0)
        kept = await self._first_kept(stream, first)
        if fix.resending or not fix.established or standing.read.get(stream, 0) != unsent:
            return first  # a resend or a reset came in between; the range is read again
        if kept > unsent:
            log.warning("reports skipped", session=self._session.name, stream=stream, first=unsent, end=kept)
            fix.send_stored(*never_sent_news(Lost(stream, unsent, kept - 1)), instant())
            self._connection.write_out()  # journals the News before any state that has skipped the range
            standing.read[stream] = kept
        return kept

    async def _first_kept(self, stream: str, removed: int) -> int:
        """The place behind what was removed of a user stream at `removed` and on; its end if nothing is left."""

        async def read(position: int) -> None:
            await self._back(stream).records(stream, StreamPosition(position), 1)

        return await first_kept(read, removed, self._end_of(stream))

    def _end_of(self, stream: str) -> int:
        return max(feed.end for feed in self._feeds() if feed.name == stream)

    def _feeds(self) -> Sequence[Feed]:
        """The streams of what the session is owed."""
        return self._delivery.feeds(self._session.entry.participant)


def back_of(backs: dict[ReportDispatcher, ReadBack], dispatcher: ReportDispatcher) -> ReadBack:
    """What reads a user partition back, of those that there are for a purpose."""
    back = backs.get(dispatcher)
    if back is None:
        back = backs[dispatcher] = ReadBack(dispatcher.client, dispatcher)
    return back

"""Sends resends and the report backlog to a session that is not live.

Each connection has at most one replay task, which is cancelled when it closes. Records are read in batches at the speed
of the socket, so a large replay uses bounded memory and does not block other sessions.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing

from exchange.records.platform.session_journal import (
    AdministrativeRun,
    JournalRange,
    ReportRun,
    StateChangeReason,
    StoredRun,
)
from exchange.records.positions import StreamPosition
from exchange.records.trading.order_entry import MassScope
from exchange.records.trading.trade_tape import MassStatusReported, Report
from exchange.records.trading.user_feed import UserFeedPayload, cause_of, decode_user_feed
from exchange.streams.api import HistoryRemovedError, LogError, StreamClient
from exchange.telemetry.log import logger
from gateway.clock import instant
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, POSS_RESEND, REJECT
from gateway.fix.dictionary.wire_format import WireFormat
from gateway.fix.session.events import ResendRange
from gateway.messages.application_sequencing import NOT_RESENT_AFTER_RESET
from gateway.messages.execution_report import render
from gateway.messages.gateway_rejects import GatewayRejectReason
from gateway.messages.news import LostRange, journal_lost_news, never_sent_news
from gateway.reports.dispatcher import Feed, Records, ReportDispatcher, deliver, render_reports
from gateway.reports.history_reader import HistoryReader
from gateway.reports.levels import Levels
from gateway.reports.removed_messages import RemovedMessages
from gateway.reports.replay_pacer import ReplayPacer
from gateway.sessions.context import Connection, OwnedSession, SessionContext
from gateway.sessions.journal_reader import MissingRun, SentRun, find_first_retained, read_runs_between, read_runs_from

log = logger()

_NOT_REQUEUED = NOT_RESENT_AFTER_RESET | {REJECT, BUSINESS_MESSAGE_REJECT}
"""Not requeued after a reset. A reject refers to a MsgSeqNum, which by then identifies a different message."""
_NO_LIMIT = 2**63
_LEVEL_POLL_S = 0.02
"""The interval at which commit levels are polled."""
_RECORDS_PER_TURN = 100
"""Records replayed for one session between two checks of its socket and of the pacer."""


class Replayer:
    """Serves one connection until its session has caught up.

    A session that requires a higher commit level stays in replay permanently. Each report then waits only for its own
    symbol partition.
    """

    def __init__(
        self,
        session: SessionContext,
        connection: Connection,
        dispatcher: ReportDispatcher,
        journal_client: StreamClient,
        levels: Levels,
        unsettled_seq_nums: int,
        pacer: ReplayPacer,
    ) -> None:
        assert session.owned is not None
        self._session = session
        self._owned: OwnedSession = session.owned
        self._connection = connection
        self._dispatcher = dispatcher
        self._journal_client = journal_client
        self._history_readers: dict[ReportDispatcher, HistoryReader] = {}
        self._missing: dict[str, range] = {}
        """By user stream: the last range of positions that a resend found removed or lost."""
        self._levels = levels
        self._pacer = pacer
        self._batch_size = max(1, min(_RECORDS_PER_TURN, unsettled_seq_nums // 4))
        self._awaited_causes: dict[str, int] = {}
        """By user stream: the cause that must be committed before the next report is sent."""

    async def run(self) -> None:
        """Send requested resends, then the backlog, and then switch to live delivery."""
        try:
            await self._pacer.meter(self._catch_up())
        except LogError as error:
            log.warning("reports cannot be read", session=self._session.name, reason=str(error))
            self._owned.fix.logout(GatewayRejectReason.REPORTS_UNREADABLE.format(), instant())
            self._connection.flush()

    async def _catch_up(self) -> None:
        fix, state = self._owned.fix, self._owned.journal.state
        while True:
            await self._connection.drained()
            request = fix.next_resend()
            if request is not None:
                await self._resend(request)
            elif not fix.established:
                return
            elif state.requeued_range is not None and not self._has_requeued_reports():
                await self._send_requeued(state.requeued_range)
            else:
                feed = self._next_backlog_feed()
                if feed is None and await self._after_backlog():
                    await self._finish_batch()
                    continue
                if feed is None and self._can_go_live():
                    self._go_live()
                    return
                if feed is None:
                    await asyncio.wait((self._dispatcher.next_update(),), timeout=_LEVEL_POLL_S)
                    continue
                try:
                    await self._send_backlog_batch(feed)
                except HistoryRemovedError:
                    await self._skip_removed(feed)
            await self._finish_batch()

    async def _finish_batch(self) -> None:
        """Send the batch, then pause if replays have used up their share of the loop."""
        self._connection.flush()
        self._connection.check_in_flight()
        await self._pacer.pause()

    def _can_go_live(self) -> bool:
        """Return whether a session with no backlog may switch to live delivery."""
        return self._session.level is None and not self._is_ahead() and not self._owned.mass_requests.awaits_orders

    def _is_ahead(self) -> bool:
        """Return whether the session was already sent records that this gateway has yet to receive.

        This happens after a failover or a new epoch. Live delivery would send those records again as new.
        """
        ends = {feed.name: feed.end for feed in self._feeds()}
        return any(read > ends.get(name, 0) for name, read in self._owned.journal.state.read.items())

    def _go_live(self) -> None:
        """Switch to live delivery."""
        self._dispatcher.begin(self._session)

    async def _after_backlog(self) -> bool:
        """Do the work that follows the backlog. Return whether there was any."""
        if not self._owned.orders_due:
            return False
        self._connection.request_order_list()
        return True

    def _history(self, stream: str) -> HistoryReader:
        """Return the history reader for a user stream."""
        return get_history_reader(self._history_readers, self._dispatcher)

    # --- resend requests

    async def _resend(self, request: ResendRange) -> None:
        """Resend a range of sequence numbers from the journal."""
        owned = self._owned
        runs = read_runs_from(
            self._journal_client, self._session.name, owned.journal.position, owned.journal.state.sequence_index,
            request.begin,
        )  # fmt: skip
        sent = 0
        async with aclosing(self._messages_of(runs, request)) as messages:
            async for wire_format, message in messages:
                if not owned.fix.resend(request.generation, *message, instant(), wire_format):
                    return
                sent += 1
                if sent % _RECORDS_PER_TURN == 0:
                    await self._finish_batch()
                    await self._connection.drained()
        owned.fix.end_resend(request.generation, instant())

    async def _messages_of(
        self, runs: AsyncIterator[SentRun], request: ResendRange
    ) -> AsyncGenerator[tuple[WireFormat | None, tuple[int, int, bytes, bytes]], None]:
        """Yield (wire format, (MsgSeqNum, original sending time, MsgType, body)) for each message to resend.

        A range of removed messages is replaced by one News with the range's first sequence number. Its wire format is
        None, because it was never sent before.
        """
        lost: RemovedMessages | None = None
        async for first, sending_time, run, wire_format in runs:
            if first > request.end:
                break
            if isinstance(run, MissingRun):
                lost = RemovedMessages(first, sending_time, min(first + run.count - 1, request.end))
            if isinstance(run, MissingRun | AdministrativeRun):
                continue
            for msg_seq_num in range(max(first, request.begin), min(first + run.count, request.end + 1)):
                if isinstance(run, ReportRun):
                    position = run.positions[msg_seq_num - first]
                    retained = await self._render_retained(run, position, wire_format.dialect)
                    if retained is None:
                        lost = lost or RemovedMessages(msg_seq_num, sending_time)
                        lost.add(msg_seq_num, run.stream, position)
                        continue
                else:
                    retained = run.msg_type, run.body
                if lost is not None:
                    yield None, lost.message()
                    lost = None
                yield wire_format, (msg_seq_num, sending_time, *retained)
        if lost is not None:
            yield None, lost.message()

    async def _render_retained(self, run: ReportRun, position: int, dialect: str) -> Message | None:
        """Render a report as it was first sent. Return None if its record was removed."""
        stream = run.stream
        if position in self._missing.get(stream, ()):
            return None
        payload = self._history(stream).cached(stream, StreamPosition(position))
        if payload is None:
            # Flush first, because the read blocks while the sequencer is down.
            self._connection.flush()
            try:
                payload = (await self._history(stream).records(stream, StreamPosition(position), 1))[0]
            except HistoryRemovedError:
                self._missing[stream] = range(position, await self._first_retained(stream, position))
                return None
        msg_type, body = self._report(run, position, decode_user_feed(payload), dialect)
        return msg_type, POSS_RESEND + body if run.poss_resend else body

    def _report(self, run: ReportRun, position: int, record: UserFeedPayload, dialect: str) -> Message:
        """Render one report of a run, without PossResend(97). Order entry reports do not depend on the dialect."""
        assert isinstance(record, Report)
        return render(record, run.stream.partition("/")[0], self._session.name)

    # --- requeued messages and the report backlog

    async def _send_requeued(self, requeued: JournalRange) -> None:
        """Send the stored messages in a journal range under new sequence numbers."""
        fix, state = self._owned.fix, self._owned.journal.state
        sent = 0
        runs = read_runs_between(self._journal_client, self._session.name, requeued.first, requeued.end)
        async for run, following in runs:
            if state.requeued_range != requeued or not fix.established:
                return  # another reset extended the range, or the session ended
            if isinstance(run, MissingRun):
                fix.send_stored(*journal_lost_news(), instant())
            elif isinstance(run, StoredRun) and run.msg_type not in _NOT_REQUEUED:
                fix.send_stored(run.msg_type, POSS_RESEND + run.body.removeprefix(POSS_RESEND), instant())
            else:
                continue
            sent += 1
            if sent % self._batch_size == 0:
                # Journal the messages before any state record that counts them as sent.
                self._connection.flush()
                state.requeued_range = requeued = JournalRange(following, requeued.end)
                await self._finish_batch()
                await self._connection.drained()
                while (request := fix.next_resend()) is not None:  # the client queues all messages after a gap
                    await self._resend(request)
        if state.requeued_range == requeued:
            state.requeued_range = None
            self._connection.flush()  # journal the messages before the state record
            if fix.established:
                writer, journal = self._owned.journal_writer, self._owned.journal
                # Without this record, the next owner would send them again.
                writer.stage([journal.record_state(StateChangeReason.UPDATED)])

    def _has_requeued_reports(self) -> bool:
        """Return whether requeued reports remain. They must precede the stored messages that summarize them."""
        read, is_poss_resend = self._owned.journal.state.read, self._owned.journal.state.poss_resend_below_position
        return any(read.get(feed.name, 0) < min(is_poss_resend.get(feed.name, 0), feed.end) for feed in self._feeds())

    def _next_backlog_feed(self) -> Feed | None:
        read, mass_requests = self._owned.journal.state.read, self._owned.mass_requests
        for feed in self._feeds():
            if mass_requests.awaits_orders and mass_requests.has_listed(feed.symbol_partition_name):
                continue  # its later reports wait until the other partitions have listed their orders
            if read.get(feed.name, 0) < feed.end and self._awaited_causes.get(feed.name, -1) < self._level_end(feed):
                return feed
        return None

    def _level_end(self, feed: Feed) -> int:
        """Return the symbol partition position below which causes may be reported."""
        if self._session.level is None:
            return _NO_LIMIT
        return self._levels.end(feed.symbol_partition_name, self._session.level)

    def _committed_prefix(self, feed: Feed, payloads: list[bytes]) -> list[bytes]:
        """Return the leading records whose causes have reached the session's commit level."""
        if self._session.level is None:
            return payloads
        end = self._level_end(feed)
        for index, payload in enumerate(payloads):
            cause = cause_of(decode_user_feed(payload))
            if cause >= end:
                self._awaited_causes[feed.name] = cause
                return payloads[:index]
        return payloads

    async def _send_backlog_batch(self, feed: Feed) -> None:
        state, fix = self._owned.journal.state, self._owned.fix
        first = StreamPosition(state.read.get(feed.name, 0))
        # Records beyond what has been received are left to the live edge.
        payloads = await self._history(feed.name).records(feed.name, first, min(feed.end - first, self._batch_size))
        if fix.resending or not fix.established or state.read.get(feed.name, 0) != first:
            return  # a resend or a reset came in between; the records are read again
        records = self._truncate_at_order_list(
            [decode_user_feed(payload) for payload in self._committed_prefix(feed, payloads)]
        )
        self._send(feed, first, records)
        # Journal the reports before any state record that counts them as sent.
        self._connection.flush()
        state.read[feed.name] = first + len(records)

    def _truncate_at_order_list(self, records: Records) -> Records:
        """Truncate the records at the end of the Logon's order list, while that list is incomplete."""
        if self._owned.mass_requests.awaits_orders:
            for index, record in enumerate(records, 1):
                if isinstance(record, MassStatusReported) and record.scope == MassScope.AT_LOGON:
                    return records[:index]
        return records

    def _send(self, feed: Feed, first: int, records: Records) -> None:
        for batch in render_reports(feed, records, first, {self._session.name: self._session}):
            deliver(feed, batch, instant())

    async def _skip_removed(self, feed: Feed) -> None:
        """Skip pending reports that are removed or lost, so that they do not lock the session out."""
        await self._skip_missing(feed.name, self._owned.journal.state.read.get(feed.name, 0))

    async def _skip_missing(self, stream: str, first: int) -> int:
        """Skip the missing range at `first`, announce its unsent part in a News, and return where to resume."""
        fix, state = self._owned.fix, self._owned.journal.state
        unsent = state.read.get(stream, 0)
        retained = await self._first_retained(stream, first)
        if fix.resending or not fix.established or state.read.get(stream, 0) != unsent:
            return first  # a resend or a reset came in between; the range is read again
        if retained > unsent:
            log.warning("reports skipped", session=self._session.name, stream=stream, first=unsent, end=retained)
            fix.send_stored(*never_sent_news(LostRange(stream, unsent, retained - 1)), instant())
            self._connection.flush()  # journals the News before any state that has skipped the range
            state.read[stream] = retained
        return retained

    async def _first_retained(self, stream: str, removed: int) -> int:
        """Return the first retained position of a user stream after `removed`, or its end if there is none."""

        async def read(position: int) -> None:
            await self._history(stream).records(stream, StreamPosition(position), 1)

        return await find_first_retained(read, removed, self._end_of(stream))

    def _end_of(self, stream: str) -> int:
        return max(feed.end for feed in self._feeds() if feed.name == stream)

    def _feeds(self) -> Sequence[Feed]:
        """Return the feeds that the session receives."""
        return self._dispatcher.feeds(self._session.entry.participant)


def get_history_reader(readers: dict[ReportDispatcher, HistoryReader], dispatcher: ReportDispatcher) -> HistoryReader:
    """Return the history reader for a dispatcher's partition, adding it to `readers` on first use."""
    reader = readers.get(dispatcher)
    if reader is None:
        reader = readers[dispatcher] = HistoryReader(dispatcher.client, dispatcher)
    return reader

"""Measures how far behind each drop copy's client is, by the age of its oldest unread report.

A report is *unread* if it is in the session's scope and the client is not known to have received it.

The length of the output queue would be a poor measure. Socket buffers accept megabytes that nobody reads, and a session
that is not logged on has no queue at all. So the measurement uses only the log. It thus survives a restart, and works
even if no gateway owns the session. It has two steps:

- The session's journal shows up to which position of each user stream the client has received its reports. The evidence
  is an acknowledgement, which the owner journals at once, or a Logout that the client initiated. Logouts stop counting
  after several in a row without any acknowledgement.
- Each user stream is searched from that position. The first record in scope is its oldest unread report.

A drop copy is measured by every gateway that reads its user partition. But while one gateway is writing the session's
journal, the others skip the session. They would only duplicate that gateway's reads.

A gateway remembers how far it has searched each stream, and stops at the first unread report. A backlog of any size
thus costs one read, and no record is searched twice.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

from exchange.records.partitions import SESSION
from exchange.records.trading.entities import Session
from exchange.records.trading.phases import Schedule, TradingPhase
from exchange.records.trading.trade_tape import TapeRecord
from exchange.records.trading.user_stream import decode_user_stream
from exchange.reference.drop_copy_scope import ScopeHistory
from exchange.reference.trading_calendar import ScheduledPhase, find_period
from exchange.runtime.pacer import Pacer
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import MILLISECOND_NS, SECOND_NS, MonotonicNs, UtcNs
from exchange.streams.api import HistoryRemovedError, LogError, StreamClient
from exchange.telemetry.log import logger
from exchange.telemetry.status import UnreadReports
from gateway.clock import instant
from gateway.drop_copy.feed_state import ClientHistory, read_client_history
from gateway.sessions.context import SessionContext
from gateway.sessions.delivery.backlog_reader import BacklogReader
from gateway.sessions.delivery.dispatcher import ReportStream
from gateway.sessions.journal import Receipts
from gateway.sessions.journal_reader import read_state

MEASURE_INTERVAL_S = 2
SEARCH_LOOP_PERCENT = 10
"""The percentage of a gateway's event loop that the measurement may use."""
_RECORDS_PER_BATCH = 100
_RECORDS_PER_TURN = 5_000
"""The most records of one stream to search in one round, so that a long search does not delay the other sessions."""
_TURN_TIMEOUT_S = 10
_VALID_NS = 30 * SECOND_NS
"""How long a measurement stays valid.

If a gateway has been unable to read the journals for longer than this, it stops reporting ages. The other gateways
still report theirs.
"""
_CLOSING_NS = 60 * SECOND_NS
"""How long after the close a report still counts as part of trading hours. This covers the closing auction's fills."""
log = logger()


@dataclass(slots=True)
class _StreamSearch:
    """The search of one user stream. No report below `position` is unread.

    If `unread_since` is set, the record at `position` is unread, and `unread_since` is the time of its event.
    """

    stream: ReportStream
    position: int
    unread_since: MonotonicNs | None = None

    def skip_to(self, position: int) -> None:
        if position > self.position:
            self.position, self.unread_since = position, None


@dataclass(slots=True)
class _SessionSearch:
    """The measurement state of one session.

    - `streams`: the search of each user stream.
    - `receipts`: a cache of what the journal shows. It is valid while the journal ends at `journal_end`.
    - `failing_since`: set while the measurements fail. The reported age is then only a lower bound, and may be 0.
    """

    receipts: Receipts | None = None
    journal_end: int = 0
    client: ClientHistory = field(default_factory=ClientHistory)
    streams: dict[str, _StreamSearch] = field(default_factory=dict)
    failing_since: MonotonicNs | None = None
    is_served_elsewhere: bool = False
    """Whether only other gateways have written the journal since the previous round."""
    _previous_ends: tuple[int, int] | None = None

    def start_round(self, session: SessionContext, stored_end: int) -> None:
        """Update `is_served_elsewhere`, given the journal's current end in the log.

        Another gateway serves the session if the journal has grown since the previous round, without any write by this
        gateway.
        """
        previous_stored, previous_own = self._previous_ends or (stored_end, session.journal_end)
        has_written = session.owned is not None or session.journal_end != previous_own
        self.is_served_elsewhere = stored_end > max(previous_stored, session.journal_end) and not has_written
        self._previous_ends = stored_end, session.journal_end


class UnreadMeter:
    """Measures the drop copies that `list_sessions` returns. `client` reads the journals.

    `schedule_of` returns the trading hours that apply to a session, if there are any.
    """

    def __init__(
        self,
        list_sessions: Callable[[], list[SessionContext]],
        client: StreamClient,
        create_reader: Callable[[SessionContext], BacklogReader],
        scopes_of: Callable[[Session], ScopeHistory],
        schedule_of: Callable[[Session], Schedule | None],
        read_venue_time: Callable[[], UtcNs],
    ) -> None:
        self._list_sessions = list_sessions
        self._client = client
        self._create_reader = create_reader
        self._scopes_of = scopes_of
        self._schedule_of = schedule_of
        self._read_venue_time = read_venue_time
        self._searches: dict[SessionContext, _SessionSearch] = {}
        self._measured_at: MonotonicNs | None = None
        self._has_unfinished_search = False
        self._pacer = Pacer(SEARCH_LOOP_PERCENT, lambda: instant().monotonic)

    def status(self, session: SessionContext) -> UnreadReports | None:
        """Return a session's unread reports, or None if it has no current measurement."""
        search, now = self._searches.get(session), instant().monotonic
        if search is None or search.is_served_elsewhere:
            return None
        if self._measured_at is None or now - self._measured_at > _VALID_NS:
            return None
        unread = [(it.unread_since, it) for it in search.streams.values() if it.unread_since is not None]
        if not unread or _is_exempt(session):
            return UnreadReports()
        age_ns = now - min(since for since, _ in unread)
        if (schedule := self._schedule_of(session.entry)) is not None:
            age_ns = _limit_to_hours(age_ns, schedule, self._read_venue_time(), search.client.has_logged_out)
            if age_ns < 0:
                return UnreadReports()
        return UnreadReports(age_ns // MILLISECOND_NS, sum(it.stream.end - it.position for _, it in unread))

    def count_unmeasured(self) -> int:
        """Return the number of sessions whose measurements keep failing.

        Health reports this number, because the alert on the age of unread reports cannot fire for these sessions.
        """
        limit = instant().monotonic - _VALID_NS
        return sum(it.failing_since is not None and it.failing_since <= limit for it in self._searches.values())

    async def run(self) -> None:
        """Measure until cancelled."""
        while True:
            await self.measure()
            if not self._has_unfinished_search:
                await asyncio.sleep(MEASURE_INTERVAL_S)

    async def measure(self) -> None:
        """Run one round, which measures every session once."""
        self._has_unfinished_search = False
        sessions = self._list_sessions()
        self._searches = {session: self._searches[session] for session in sessions if session in self._searches}
        if sessions:
            with suppress(ConnectionError):
                await self._pacer.meter(self._measure_sessions(sessions))

    async def _measure_sessions(self, sessions: list[SessionContext]) -> None:
        ends = await self._client.poll_ends(SESSION, tuple(session.name for session in sessions))
        for session in sessions:
            search = self._searches.get(session) or _SessionSearch()
            try:
                async with asyncio.timeout(_TURN_TIMEOUT_S):
                    await self._measure_session(session, search, ends.get(session.name, 0))
                search.failing_since = None
            except (LogError, TimeoutError) as error:
                if search.failing_since is None:
                    search.failing_since = instant().monotonic
                    log.warning("drop copy cannot be measured", session=session.name, reason=reason_of(error))
            self._searches[session] = search
            if self._client.connected:
                self._measured_at = instant().monotonic

    async def _measure_session(self, session: SessionContext, search: _SessionSearch, journal_end: int) -> None:
        search.start_round(session, journal_end)
        if _is_exempt(session) or search.is_served_elsewhere:
            return
        receipts = await self._read_receipts(session, search, journal_end)
        if receipts is None:
            return
        client = read_client_history(receipts.application_state)
        # `logout_ends` is emptied once the client has logged out too often without acknowledging anything. Its Logouts
        # then stop counting as receipts. The searches have skipped reports because of those Logouts, so restart each
        # search from the last acknowledgement.
        if search.client.logout_ends and not client.logout_ends:
            search.streams.clear()
        search.client = client
        if not receipts.is_used and not client.has_logged_on:
            return
        received = _find_received_ends(receipts.acked_ends, client)
        reader, scopes = self._create_reader(session), self._scopes_of(session.entry)
        streams = [stream for participant in sorted(scopes.owners()) for stream in reader.streams_of(participant)]
        # Skip the search of a stream if live delivery has sent all its reports, and they are acknowledged.
        if (owned := session.owned) is not None:
            received |= {stream.name: stream.end for stream in streams if owned.has_delivered_all(stream.name)}
        for name, stream_search in search.streams.items():
            stream_search.skip_to(received.get(name, 0))
        for stream in streams:
            if stream.name not in search.streams:
                first = received.get(stream.name)
                if first is None:
                    first = await reader.find_time(stream, scopes.reads_since(stream.name), _RECORDS_PER_BATCH)
                search.streams[stream.name] = _StreamSearch(stream, first)
            await self._search(search.streams[stream.name], reader, scopes)

    async def _read_receipts(self, session: SessionContext, search: _SessionSearch, end: int) -> Receipts | None:
        """Return what the client has received according to the session's journal, or None if there is no journal."""
        if session.owned is None and end != search.journal_end:
            search.receipts, search.journal_end = (await read_state(self._client, session.entry, end)).receipts, end
            await self._pacer.pause()
        return search.receipts if session.owned is None else session.owned.receipts

    async def _search(self, search: _StreamSearch, reader: BacklogReader, scopes: ScopeHistory) -> None:
        """Advance a search to the first unread report, but by at most _RECORDS_PER_TURN records."""
        name, limit = search.stream.name, search.position + _RECORDS_PER_TURN
        end = min(search.stream.end, limit)
        while search.unread_since is None and search.position < end:
            try:
                payloads = await reader.read(name, search.position, min(_RECORDS_PER_BATCH, end - search.position))
            except HistoryRemovedError:
                # Count removed records as unread, so that retention does not clear an alert. Their times are unknown,
                # so assume the earliest possible.
                search.unread_since = self._to_monotonic(scopes.reads_since(name))
                return
            for record in map(decode_user_stream, payloads):
                if isinstance(record, TapeRecord) and (scopes.in_scope(record) or scopes.has_settlement(record, name)):
                    search.unread_since = self._to_monotonic(record.transact_time)
                    break
                search.position += 1
            await self._pacer.pause()
        self._has_unfinished_search |= search.position == limit

    def _to_monotonic(self, time: UtcNs) -> MonotonicNs:
        """Convert a past venue time to monotonic time, so that an age keeps growing even if a clock is changed."""
        return MonotonicNs(instant().monotonic - max(0, self._read_venue_time() - time))


def _is_exempt(session: SessionContext) -> bool:
    return session.disabled or session.entry.occasional_reader


def _find_received_ends(acked: dict[str, int], client: ClientHistory) -> dict[str, int]:
    """Return the end up to which the client has received each user stream."""
    return acked | {stream: max(end, acked.get(stream, 0)) for stream, end in client.logout_ends.items()}


def _limit_to_hours(age_ns: int, schedule: Schedule, now: UtcNs, has_logged_out: bool) -> int:
    """Return a report's age, leaving out the time before the market last opened.

    A client need not log on while the market is closed, so that time does not count against it. While the market is
    closed, the result is negative.

    The exception is a client that did not log out and still lacks a report from before the close. That client has
    failed, so the report's full age is returned.
    """
    closed = _find_last_closed(schedule, now)
    if closed is None or (not has_logged_out and now - age_ns < closed.start + _CLOSING_NS):
        return age_ns
    return min(age_ns, now - closed.end)


def _find_last_closed(schedule: Schedule, time: UtcNs) -> ScheduledPhase | None:
    """Return the market's latest closed period that starts at or before `time`, or None if the market never closes."""
    for _ in schedule.transitions:
        period = find_period(schedule, time)
        if period.phase is TradingPhase.CLOSED:
            return period
        time = period.start - 1
    return None

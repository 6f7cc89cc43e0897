"""Reads past records of user streams for one session's resends and backlog."""

import asyncio
from collections.abc import Callable, Iterable

from ordinal.exchange.records.positions import StreamPosition
from ordinal.exchange.records.trading.user_feed import cause_of, decode_user_feed
from ordinal.exchange.streams.api import HistoryRemovedError
from ordinal.exchange.telemetry.log import logger
from ordinal.gateway.clock import instant
from ordinal.gateway.messages.news import LostRange, never_sent_news
from ordinal.gateway.sessions.delivery.dispatcher import Feed, ReportDispatcher
from ordinal.gateway.sessions.delivery.history_reader import HistoryReader
from ordinal.gateway.sessions.delivery.levels import Levels
from ordinal.gateway.sessions.journal_reader import find_first_retained
from ordinal.gateway.sessions.owned_session import OwnedSession

log = logger()
_NO_LIMIT = 2**63
_LEVEL_POLL_S = 0.02
"""The interval at which commit levels are polled."""


class FeedReader:
    """Reads for one session. `dispatcher_of` returns the dispatcher of a user stream.

    A session that requires a higher commit level never goes live. Each report then waits only for its own symbol
    partition.
    """

    def __init__(
        self, owned: OwnedSession, level: int | None, levels: Levels, dispatcher_of: Callable[[str], ReportDispatcher]
    ) -> None:
        self._owned = owned
        self._level = level
        self._levels = levels
        self._dispatcher_of = dispatcher_of
        self._history_readers: dict[ReportDispatcher, HistoryReader] = {}
        self._missing: dict[str, range] = {}
        """By user stream: the last range of positions that a resend found removed or lost."""
        self._awaited_causes: dict[str, int] = {}
        """By user stream: the cause that must be committed before the next report is sent."""

    def clear(self) -> None:
        """Free the cached records, because the session has caught up."""
        self._history_readers.clear()
        self._missing.clear()

    def history(self, stream: str) -> HistoryReader:
        """Return the history reader for a user stream."""
        dispatcher = self._dispatcher_of(stream)
        if dispatcher not in self._history_readers:
            self._history_readers[dispatcher] = HistoryReader(dispatcher.client, dispatcher)
        return self._history_readers[dispatcher]

    async def read_batch(self, feed: Feed, first: int) -> list[bytes] | None:
        """Read the next payloads that may be sent, from position `first`. Raises HistoryRemovedError.

        Return None if a resend, a reset or a logout came in between, so that the records must be read again.
        """
        fix, state = self._owned.fix, self._owned.journal.state
        unsent = state.read.get(feed.name, 0)
        count = min(feed.end - first, self._owned.batch_size)  # later records are left to the live edge
        payloads = await self.history(feed.name).records(feed.name, StreamPosition(first), count)
        if fix.resending or not fix.established or state.read.get(feed.name, 0) != unsent:
            return None
        return self._committed_prefix(feed, payloads)

    async def read_sent(self, stream: str, position: int) -> bytes | None:
        """Read the payload of a report to resend. Return None if it was removed."""
        if position in self._missing.get(stream, ()):
            return None
        payload = self.history(stream).cached(stream, StreamPosition(position))
        if payload is None:
            # Flush first, because the read blocks while the sequencer is down.
            self._owned.flush()
            try:
                payload = (await self.history(stream).records(stream, StreamPosition(position), 1))[0]
            except HistoryRemovedError:
                self._missing[stream] = range(position, await self._first_retained(stream, position))
                return None
        return payload

    def has_requeued(self, feeds: Iterable[Feed]) -> bool:
        """Return whether any of `feeds` has reports left that a reset has requeued."""
        read, requeued = self._owned.journal.state.read, self._owned.journal.state.poss_resend_below_position
        return any(read.get(feed.name, 0) < min(requeued.get(feed.name, 0), feed.end) for feed in feeds)

    def can_go_live(self, feeds: Iterable[Feed]) -> bool:
        """Return whether a session with no backlog in `feeds` may switch to live delivery.

        After a failover or a new epoch, it may already have been sent records that this gateway has yet to receive.
        Live delivery would send those again as new.
        """
        ends, read = {feed.name: feed.end for feed in feeds}, self._owned.journal.state.read
        return self._level is None and all(position <= ends.get(name, 0) for name, position in read.items())

    def is_committed(self, feed: Feed) -> bool:
        """Return False while a feed's next record is known to wait for the session's commit level."""
        return self._awaited_causes.get(feed.name, -1) < self._level_end(feed)

    def _level_end(self, feed: Feed) -> int:
        """Return the symbol partition position below which causes may be reported."""
        if self._level is None:
            return _NO_LIMIT
        return self._levels.end(feed.symbol_partition_name, self._level)

    def _committed_prefix(self, feed: Feed, payloads: list[bytes]) -> list[bytes]:
        """Return the leading records whose causes have reached the session's commit level."""
        if self._level is None:
            return payloads
        end = self._level_end(feed)
        for index, payload in enumerate(payloads):
            cause = cause_of(decode_user_feed(payload))
            if cause >= end:
                self._awaited_causes[feed.name] = cause
                return payloads[:index]
        return payloads

    async def skip_missing(self, stream: str, first: int) -> int:
        """Skip the missing range at `first`, announce its unsent part in a News, and return where to resume."""
        fix, state = self._owned.fix, self._owned.journal.state
        unsent = state.read.get(stream, 0)
        retained = await self._first_retained(stream, first)
        if fix.resending or not fix.established or state.read.get(stream, 0) != unsent:
            return first  # a resend or a reset came in between; the range is read again
        if retained > unsent:
            log.warning("reports skipped", session=self._owned.name, stream=stream, first=unsent, end=retained)
            fix.send_stored(*never_sent_news(LostRange(stream, unsent, retained - 1)), instant())
            self._owned.flush()  # journals the News before any state that has skipped the range
            state.read[stream] = retained
        return retained

    async def _first_retained(self, stream: str, removed: int) -> int:
        """Return the first retained position of a user stream after `removed`, or its end if there is none."""

        async def read(position: int) -> None:
            await self.history(stream).records(stream, StreamPosition(position), 1)

        feeds = self._dispatcher_of(stream).feeds(stream.partition("/")[2])
        return await find_first_retained(read, removed, max(feed.end for feed in feeds if feed.name == stream))


async def wait_for_progress(dispatcher: ReportDispatcher) -> None:
    """Wait for a dispatcher's next block, or until commit levels are due to be polled."""
    await asyncio.wait((dispatcher.next_update(),), timeout=_LEVEL_POLL_S)

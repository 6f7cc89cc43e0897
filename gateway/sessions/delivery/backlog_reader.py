"""Reads past records of user streams for a session's resends and backlog.

It also holds back the reports whose causes have not reached the session's commit level.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from exchange.records.positions import End, Position, StreamEnd, StreamPosition
from exchange.records.trading.trade_tape import TapeRecord
from exchange.records.trading.user_stream import cause_of, decode_user_stream
from exchange.runtime.times import UtcNs
from exchange.streams.api import HistoryRemovedError, ReadRun, StreamClient
from exchange.streams.search import LogSearch
from gateway.sessions.delivery.dispatcher import Records, ReportDispatcher, ReportStream
from gateway.sessions.journal_reader import find_first_retained

_NO_LIMIT = 2**63
_LEVEL_POLL_S = 0.02
"""The interval at which commit levels are polled."""


class PartitionLevel:
    """Tracks how far a partition has reached a commit level, without reading its records.

    `end` is the position up to which the level is reached. It is 0 until the sequencer first reports it.
    """

    def __init__(self, partition: str, level: int, client: StreamClient) -> None:
        self.end = 0
        client.subscribe(partition, self, level, None, streams=())

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Do nothing. A commit level never moves backwards, so `end` stays valid after a resubscription."""

    def on_truncated(self, cut: Position) -> None:
        """Restart at the live edge. No records were read, so none are lost."""

    def on_records(self, run: ReadRun) -> None:
        """Ignore the records.

        The subscription selects no streams. Only the log's own binding records arrive, which name the streams and their
        owners.
        """

    def on_level(self, end: End) -> None:
        """Record that `level` committers hold the partition up to `end`."""
        self.end = max(self.end, end)


class CommitLevels:
    """Tracks the commit levels that this gateway's sessions wait for, by partition."""

    def __init__(self, clients: Mapping[str, StreamClient]) -> None:
        self._clients = clients
        self._followed: dict[tuple[str, int], PartitionLevel] = {}

    def end(self, partition: str, level: int) -> int:
        """Return the end held by `level` committers. The first call subscribes, so the result is initially 0."""
        followed = self._followed.get((partition, level))
        if followed is None:
            followed = self._followed[partition, level] = PartitionLevel(partition, level, self._clients[partition])
        return followed.end


class BacklogReader:
    """Reads past records of user streams for one session.

    `level` is the commit level that the session requires, or None if the venue's `settle_level` is enough. `home` is
    the dispatcher of the session's own participant, and `dispatcher_of` returns the dispatcher of any participant.
    """

    def __init__(
        self,
        home: ReportDispatcher,
        dispatcher_of: Callable[[str], ReportDispatcher | None],
        level: int | None,
        levels: CommitLevels,
    ) -> None:
        self.dispatcher_of = dispatcher_of
        self.level = level
        self._home = home
        self._levels = levels
        self._cache: dict[tuple[str, bool], tuple[int, list[bytes]]] = {}
        """The records that were read last, as (first position, payloads). The key is (user stream, `for_replay`)."""
        self._missing: dict[str, range] = {}
        """By user stream: the last range of positions that a resend could not read, as they were removed or lost."""
        self._awaited_causes: dict[str, int] = {}
        """By user stream: the cause of the next report, if that report had to wait for the session's commit level."""

    def streams_of(self, participant: str) -> Sequence[ReportStream]:
        """Return a participant's streams, one for each symbol partition that has reported to it."""
        dispatcher = self.dispatcher_of(participant)
        return () if dispatcher is None else dispatcher.streams(participant)

    async def wait_for_progress(self) -> None:
        """Wait for the next block of the session's user partition, or until commit levels are due to be polled."""
        await asyncio.wait((self._home.next_update(),), timeout=_LEVEL_POLL_S)

    # --- records

    async def read(self, stream: str, first: int, count: int, for_replay: bool = False) -> list[bytes]:
        """Return between 1 and `count` payloads from position `first`.

        Raises HistoryRemovedError if the record at `first` was removed or lost.

        Set `for_replay` when serving a client's request for history. Such reads alternate with those of the backlog,
        which are at other positions of the same streams. The two kinds have separate caches, so that they do not evict
        each other's records. With `for_replay` there is also no reading ahead, because most such reads are steps of a
        binary search.
        """
        if not self._is_cached(stream, first, for_replay):
            max_records = count if for_replay else None
            self._cache[stream, for_replay] = first, await self._read_range(stream, first, max_records)
        start, payloads = self._cache[stream, for_replay]
        return payloads[first - start : first - start + count]

    async def read_sent(self, stream: str, position: int, before_waiting: Callable[[], None]) -> bytes | None:
        """Return the payload of a report to resend, or None if its record was removed from the log.

        `before_waiting` is called first if the record is not cached, and so has to be read.
        """
        if position in self._missing.get(stream, ()):
            return None
        if not self._is_cached(stream, position, for_replay=False):
            before_waiting()
        try:
            return (await self.read(stream, position, 1))[0]
        except HistoryRemovedError:
            self._missing[stream] = range(position, await self.find_first_retained(stream, position))
            return None

    def clear(self) -> None:
        """Free the cached records, because the session has caught up."""
        self._cache.clear()
        self._missing.clear()

    def _is_cached(self, stream: str, position: int, for_replay: bool) -> bool:
        start, payloads = self._cache.get((stream, for_replay), (0, ()))
        return start <= position < start + len(payloads)

    async def _read_range(self, stream: str, first: int, max_records: int | None) -> list[bytes]:
        """Read records from position `first`, and retry until some are available.

        Records are unavailable while the sequencer is down. If a crash has lost them, they stay unavailable until they
        are republished. The read must not give up, because a resend must never replace a report with a gap fill
        (architecture, sessions).
        """
        dispatcher = self.dispatcher_of(stream.partition("/")[2])
        assert dispatcher is not None, "the session has been served from this stream"
        while True:
            updated = dispatcher.next_update()
            try:
                payloads, _ = await dispatcher.client.read_stream(
                    dispatcher.partition, stream, StreamPosition(first), max_records
                )
            except ConnectionError:
                payloads = []
            if payloads:
                return payloads
            await asyncio.wait((updated,))

    # --- searches

    async def find_first_retained(self, stream: str, removed: int) -> int:
        """Return the first position after `removed` whose record still exists, or the stream's end if there is none."""
        end = next(each.end for each in self.streams_of(stream.partition("/")[2]) if each.name == stream)
        return await find_first_retained(lambda position: self.read(stream, position, 1), removed, end)

    async def find_time(self, stream: ReportStream, since: UtcNs, batch_size: int) -> int:
        """Return the position after the last record that is known to be older than `since`.

        The time of a removed record is unknown, so the result can be the position of a removed record.
        """
        # Check the first record before searching. Usually the whole stream is from `since` or later, and this one read
        # is enough.
        with suppress(HistoryRemovedError):
            if stream.end and await self._read_time(stream, 0, batch_size) >= since:
                return 0
        first, search = 0, LogSearch(0, stream.end)
        for position in search:
            try:
                time = await self._read_time(stream, position, batch_size)
            except HistoryRemovedError:
                search.skip_removed()
                continue
            search.answer(time >= since)
            if time < since:
                first = position + 1
        return first

    async def _read_time(self, stream: ReportStream, position: int, batch_size: int) -> UtcNs:
        """Return the time of the first report among `batch_size` records from `position`, or 0 if none is a report."""
        records = map(decode_user_stream, await self.read(stream.name, position, batch_size))
        return next((record.transact_time for record in records if isinstance(record, TapeRecord)), 0)

    # --- commit levels

    def is_committed(self, stream: ReportStream) -> bool:
        """Return whether a stream's next record may have reached the session's commit level.

        The result is False only if `committed_prefix` has held the record back, and its cause is still short of that
        level.
        """
        return self._awaited_causes.get(stream.name, -1) < self._level_end(stream)

    def committed_prefix(self, stream: ReportStream, records: Records) -> Records:
        """Return the leading records whose causes have reached the session's commit level."""
        if self.level is None:
            return records
        end = self._level_end(stream)
        for index, record in enumerate(records):
            cause = cause_of(record)
            if cause >= end:
                self._awaited_causes[stream.name] = cause
                return records[:index]
        return records

    def _level_end(self, stream: ReportStream) -> int:
        """Return the end up to which the stream's symbol partition has reached the session's commit level."""
        if self.level is None:
            return _NO_LIMIT
        return self._levels.end(stream.symbol_partition_name, self.level)

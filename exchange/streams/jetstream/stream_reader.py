"""Reads one stream of a partition by stream position, without the messages of the other streams.

Near the end of the log, the reader asks a server for batches that are filtered by the stream's subject. Further back, a
filtered batch would make the server scan much of the log (see `log_reader.py`). There, the reader first uses the index
entries to find the parts of the log that have records of the stream, and reads only those parts.

A *cursor* is a point from which a stream can be read: a sequence number in the log, and the stream's state there.
"""

import copy
from collections import OrderedDict, deque
from typing import NamedTuple

from msgspec.structs import replace

from exchange.records.positions import StreamPosition
from exchange.streams.api import HistoryRemovedError
from exchange.streams.jetstream.excerpts import read_excerpted
from exchange.streams.jetstream.fold import PartitionFold, StreamFold
from exchange.streams.jetstream.log_reader import (
    BATCH_BYTES,
    BATCH_MESSAGES,
    MESSAGES_PER_REQUEST,
    NatsLogReader,
    NothingFoundError,
    StreamCursor,
    cursor_in,
)
from exchange.streams.jetstream.messages import Append, NatsLogEntry

_CACHED_STREAMS, _CURSORS_PER_STREAM = 1024, 8
_NEAR_RECORDS, _NEAR_OLD_RECORDS = 2048, 16
"""The maximum number of records to read and discard in order to continue from where an earlier read ended.

If the wanted record is further on, the reader searches the index for a closer starting point. _NEAR_RECORDS applies
near the end of the log. _NEAR_OLD_RECORDS applies further back, and is lower because each record there may need a
request of its own.
"""
_MIN_MESSAGES = 32
"""The minimum number of messages to request in a batch.

Even a read of one record needs a batch, because the nearest known starting point may be far before that record.
"""


class _Span(NamedTuple):
    """The part of a stream to read next: from the point `start` in the log, up to the stream position `wanted_end`.

    `ahead` is a later point in the log. The stream is known to have records between `start` and `ahead`, so a server
    that scans for the stream's next message need not scan past `ahead`. Near the end of the log every scan is short,
    and `ahead` is None.
    """

    stream: str
    start: StreamCursor
    ahead: StreamCursor | None
    wanted_end: int


class StreamReader:
    """Reads the streams of one log. It remembers where recent reads ended, so that sequential reads need no search."""

    def __init__(self, log: NatsLogReader) -> None:
        self._log = log
        self._cursors: OrderedDict[str, deque[StreamCursor]] = OrderedDict()

    async def read(
        self, fold: PartitionFold, stream: str, first: StreamPosition, max_records: int | None
    ) -> list[bytes]:
        """Return a batch of a stream's payloads, starting at the stream position `first`.

        The record at `first` must exist, and `fold` must already have applied it. `max_records` is a soft limit: the
        batch may also include the remaining records of its last message.

        Raises ConnectionError or LogError.
        """
        if payloads := await read_excerpted(self._log, fold, stream, first):
            return payloads[:max_records]
        cursor = self._find_cached(fold, stream, first) or await self.find_cursor(stream, first)
        sequence, state = cursor.sequence, copy.copy(cursor.state)
        is_merging = False
        while not payloads:
            (sequence, state), ahead = await self._approach(fold, stream, StreamCursor(sequence, state), first)
            span = _Span(stream, StreamCursor(sequence, state), ahead, first + (max_records or BATCH_MESSAGES))
            entries = await self._fetch_retained(span, is_merging=is_merging)
            if entries is not None:
                # Discard the appends of fenced writers, which the partition's fold identifies. The loop below normally
                # rejects those appends itself, once it has applied the new owner's claim. But a damaged server may have
                # left that claim out of the batch.
                entries = [replace(entry, attempt=None) if fold.is_fenced(entry) else entry for entry in entries]
            if entries is not None and not is_merging and (not entries or _has_gap(state, entries)):
                # A message seems to be missing, perhaps because a damaged server has skipped it. So read again, and
                # this time merge the answers of all servers. If the message is still missing then, carry on: it was
                # lost in a leader election, and the writer's resend follows later in the log.
                self._cursors.pop(stream, None)
                entries, is_merging = None, True
            if entries is None:
                cursor = await self.find_cursor(stream, first)
                sequence, state = cursor.sequence, copy.copy(cursor.state)
            for entry in entries or ():
                attempt = entry.attempt
                if isinstance(attempt, Append) and state.end <= first < attempt.first + attempt.count:
                    # Cache the point just before the wanted record, as well as the batch's end (below). If the caller
                    # uses only part of the batch, its next read starts inside the batch. A read can only move forwards
                    # from a cached point, so the batch's end would not help it.
                    self._remember(stream, sequence, state)
                sequence = entry.sequence
                appended = 0 if attempt is None else state.apply(attempt)
                if (wanted := min(appended, state.end - first)) > 0:
                    assert isinstance(attempt, Append)
                    payloads += [payload for _, run in attempt.runs for payload in run][-wanted:]
                    if max_records is not None and len(payloads) >= max_records:
                        break
        self._remember(stream, sequence, state)
        return payloads

    def _is_near_end(self, fold: PartitionFold, cursor: StreamCursor) -> bool:
        return fold.sequence - cursor.sequence <= self._log.reach

    def _find_cached(self, fold: PartitionFold, stream: str, first: StreamPosition) -> StreamCursor | None:
        earlier = [cursor for cursor in self._cursors.get(stream, ()) if cursor.state.end <= first]
        if not earlier:
            return None
        cursor = max(earlier, key=lambda cursor: cursor.sequence)
        limit = _NEAR_RECORDS if self._is_near_end(fold, cursor) else _NEAR_OLD_RECORDS
        return cursor if first - cursor.state.end <= limit else None

    async def _approach(
        self, fold: PartitionFold, stream: str, cursor: StreamCursor, first: StreamPosition
    ) -> tuple[StreamCursor, StreamCursor | None]:
        """Use the index to skip from `cursor` to the part of the log with the record at stream position `first`.

        Return two points in the log: one from which to start reading, and one after the record. If the starting point
        is near the end of the log, return None in place of the point after the record.
        """
        while not self._is_near_end(fold, cursor):
            later = await self._log.find_next_fold(cursor.sequence + self._log.reach // 2)
            ahead = cursor_in(later if later is not None and later.sequence > cursor.sequence else fold, stream)
            if ahead.state.end > first:
                return cursor, ahead
            found = await self.find_cursor(stream, first, ahead.sequence)
            found = max(found, ahead, key=lambda it: it.sequence)
            cursor = StreamCursor(found.sequence, copy.copy(found.state))
        return cursor, None

    async def _fetch_retained(self, span: _Span, *, is_merging: bool) -> list[NatsLogEntry] | None:
        """Return a stream's next entries, or None if retention may have removed some of them.

        A read by subject silently skips removed messages. So after the read, this checks that retention has not passed
        the read's starting point.

        If nothing is found, the result depends on `is_merging`:

        - If it is false, return an empty list. The caller then retries with `is_merging`, which asks all servers.
        - If it is true, raise NothingFoundError.
        """
        stream, sequence = span.stream, span.start.sequence
        try:
            entries = await self._fetch(span, is_merging=is_merging)
        except HistoryRemovedError:
            return None
        except ConnectionError as error:
            if await self._is_below_floor(stream, sequence):
                return None
            if isinstance(error, NothingFoundError) and not is_merging:
                return []
            raise
        return None if await self._is_below_floor(stream, sequence) else entries

    async def _fetch(self, span: _Span, *, is_merging: bool) -> list[NatsLogEntry]:
        """Fetch the stream's next entries from `span.start`. Entries of other streams have `attempt` set to None.

        There are three ways to fetch:

        - Near the log's end, the server filters a batch by the stream's subject. Further back, that is too expensive.
        - Further back, a stream that has a large share of the log's messages is read in unfiltered batches.
        - Any other stream is read one message at a time. So is every stream below the retention floor.

        With `is_merging`, the other servers are asked for any message that a damaged server has skipped. Unfiltered
        batches are then used in place of single messages.
        """
        log, (sequence, state), ahead = self._log, span.start, span.ahead
        count = min(BATCH_MESSAGES, max(_MIN_MESSAGES, span.wanted_end - state.end))
        if ahead is None:
            fetch = log.fetch_merged if is_merging else log.fetch
            return await fetch(sequence + 1, log.subject_of(span.stream), count)
        is_dense = ahead.sequence - sequence <= (ahead.state.end - state.end) * MESSAGES_PER_REQUEST
        is_complete = sequence >= log.floor.fold.sequence  # retention leaves holes only below the floor
        if not is_merging and not (is_dense and is_complete):
            return await self._fetch_singly(span, ahead)
        if is_complete:  # no merge is needed: `fetch_next` itself asks the other servers for a skipped message
            entries = await log.fetch_next(sequence, min(ahead.sequence, sequence + count * MESSAGES_PER_REQUEST))
        else:
            entries = await log.fetch_merged(sequence + 1)
        return [it if it.attempt and it.attempt.stream == span.stream else replace(it, attempt=None) for it in entries]

    async def _fetch_singly(self, span: _Span, ahead: StreamCursor) -> list[NatsLogEntry]:
        """Fetch the stream's messages with one request each, up to `span.wanted_end` or about BATCH_BYTES.

        Also stop after the stream's last record before the point `ahead`. The stream's next message may be much further
        on, and the server would have to scan the log all the way to it.
        """
        sequence, state = span.start.sequence, copy.copy(span.start.state)
        entries, size, end = [], 0, min(span.wanted_end, ahead.state.end)
        while state.end < end and sequence < ahead.sequence and size < BATCH_BYTES:
            (entry,) = await self._log.fetch(sequence + 1, self._log.subject_of(span.stream), 1)
            entries.append(entry)
            sequence, size = entry.sequence, size + entry.size
            if entry.attempt is not None:
                state.apply(entry.attempt)
        return entries

    async def _is_below_floor(self, stream: str, sequence: int) -> bool:
        if sequence >= (await self._log.fetch_floor()).cursor_of(stream).sequence:
            return False
        self._cursors.pop(stream, None)
        return True

    async def find_cursor(self, stream: str, first: StreamPosition, after: int = 0) -> StreamCursor:
        """Search the index for a point in the log from which to read the stream position `first`.

        Only the index entries after the sequence number `after` are searched. Raises HistoryRemovedError if retention
        has removed the record.
        """
        # Search backwards from the stream's last message, not from the log's end. Most reads are for a stream's last
        # records, even if the stream has been idle for a long time.
        last = await self._log.find_last(self._log.subject_of(stream))
        try:
            return cursor_in(await self._log.find_fold(lambda fold: fold.end_of(stream) <= first, after, last), stream)
        except HistoryRemovedError:
            cursor = (await self._log.fetch_floor()).cursor_of(stream)
        if cursor.state.end > first:
            raise HistoryRemovedError(
                f"{self._log.partition} {stream}: retention has removed the records before {cursor.state.end}"
            )
        return cursor

    def _remember(self, stream: str, sequence: int, state: StreamFold) -> None:
        cursors = self._cursors[stream] = self._cursors.pop(stream, deque(maxlen=_CURSORS_PER_STREAM))
        cursors.append(StreamCursor(sequence, copy.copy(state)))
        if len(self._cursors) > _CACHED_STREAMS:
            self._cursors.popitem(last=False)


def _has_gap(state: StreamFold, entries: list[NatsLogEntry]) -> bool:
    """Return whether a message seems to be missing from `entries`.

    An append is missing if a later append starts beyond the stream's end. A claim is missing if an append has a higher
    fencing token than the last claim.
    """
    state = copy.copy(state)
    for attempt in (entry.attempt for entry in entries if entry.attempt is not None):
        if isinstance(attempt, Append) and (attempt.fencing_token, attempt.first) > (state.fencing_token, state.end):
            return True
        state.apply(attempt)
    return False

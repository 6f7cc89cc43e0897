"""Reads one stream of a partition by stream position, without the messages of the other streams."""

import copy
from collections import OrderedDict, deque

from msgspec.structs import replace

from ordinal.exchange.records.positions import StreamPosition
from ordinal.exchange.streams.api import HistoryRemovedError
from ordinal.exchange.streams.jetstream.fold import PartitionFold, StreamFold
from ordinal.exchange.streams.jetstream.log_reader import (
    BATCH_MESSAGES,
    NatsLogReader,
    NothingFoundError,
    StreamCursor,
    cursor_in,
)
from ordinal.exchange.streams.jetstream.messages import Append, NatsLogEntry

_CACHED_STREAMS, _CURSORS_PER_STREAM = 1024, 8
_NEAR_RECORDS = 2048
"""A cached cursor is used if it is at most this far before the wanted record. Otherwise the index is searched."""
_MIN_MESSAGES = 32
"""The least batch size, because the wanted record may be many messages after the cursor."""


class StreamReader:
    """Reads the streams of one log. It remembers where recent reads ended, so that sequential reads need no search."""

    def __init__(self, log: NatsLogReader) -> None:
        self._log = log
        self._cursors: OrderedDict[str, deque[StreamCursor]] = OrderedDict()

    async def read(
        self, fold: PartitionFold, stream: str, first: StreamPosition, max_records: int | None
    ) -> list[bytes]:
        """Return a batch of payloads from `first`, which `fold` must have. Raises ConnectionError or LogError."""
        near = [cursor for cursor in self._cursors.get(stream, ()) if 0 <= first - cursor.state.end <= _NEAR_RECORDS]
        cursor = max(near, key=lambda cursor: cursor.sequence) if near else await self.find_cursor(stream, first)
        sequence, state = cursor.sequence, copy.copy(cursor.state)
        payloads: list[bytes] = []
        is_merging = False
        while not payloads:
            count = min(BATCH_MESSAGES, max(_MIN_MESSAGES, first - state.end + (max_records or BATCH_MESSAGES)))
            entries = await self._fetch_after(stream, sequence, count, is_merging=is_merging)
            if entries is not None:  # a damaged server may have skipped the claim that fences a writer
                entries = [replace(entry, attempt=None) if fold.is_fenced(entry) else entry for entry in entries]
            if entries is not None and not is_merging and (not entries or _has_gap(state, entries)):
                # A damaged server may have skipped a message. A gap also remains where an election has lost one.
                self._cursors.pop(stream, None)
                entries, is_merging = None, True
            if entries is None:
                cursor = await self.find_cursor(stream, first)
                sequence, state = cursor.sequence, copy.copy(cursor.state)
            for entry in entries or ():
                attempt = entry.attempt
                if isinstance(attempt, Append) and state.end <= first < attempt.first + attempt.count:
                    self._remember(stream, sequence, state)  # the caller may use only a part of the batch
                sequence = entry.sequence
                appended = 0 if attempt is None else state.apply(attempt)
                if (wanted := min(appended, state.end - first)) > 0:
                    assert isinstance(attempt, Append)
                    payloads += [payload for _, run in attempt.runs for payload in run][-wanted:]
                    if max_records is not None and len(payloads) >= max_records:
                        break
        self._remember(stream, sequence, state)
        return payloads

    async def _fetch_after(
        self, stream: str, sequence: int, count: int, *, is_merging: bool
    ) -> list[NatsLogEntry] | None:
        """Return a stream's next entries, or None if retention may have removed some of them.

        A filtered read cannot reveal missing messages, so the floor is checked after it. Finding no entry is an error
        only if `is_merging`.
        """
        fetch = self._log.fetch_merged if is_merging else self._log.fetch
        try:
            entries = await fetch(sequence + 1, self._log.subject_of(stream), count)
        except ConnectionError as error:
            if await self._is_below_floor(stream, sequence):
                return None
            if isinstance(error, NothingFoundError) and not is_merging:
                return []
            raise
        return None if await self._is_below_floor(stream, sequence) else entries

    async def _is_below_floor(self, stream: str, sequence: int) -> bool:
        if sequence >= (await self._log.fetch_floor()).cursor_of(stream).sequence:
            return False
        self._cursors.pop(stream, None)
        return True

    async def find_cursor(self, stream: str, first: StreamPosition) -> StreamCursor:
        """Search the index for a point shortly before a stream position. Raises HistoryRemovedError."""
        try:
            return cursor_in(await self._log.find_fold(lambda fold: fold.end_of(stream) <= first), stream)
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
    """Return whether any entry builds on records or on a claim that neither `state` nor the entries before it have."""
    state = copy.copy(state)
    for attempt in (entry.attempt for entry in entries if entry.attempt is not None):
        if isinstance(attempt, Append) and (attempt.fencing_token, attempt.first) > (state.fencing_token, state.end):
            return True
        state.apply(attempt)
    return False

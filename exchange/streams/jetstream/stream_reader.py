"""Reads one stream of a partition by stream position, without the messages of the other streams."""

import copy
from collections import OrderedDict, deque
from typing import NamedTuple

from exchange.records.positions import StreamPosition
from exchange.streams.jetstream.fold import StreamFold
from exchange.streams.jetstream.log_reader import BATCH_MESSAGES, LogReader
from exchange.streams.jetstream.messages import Append

_CACHED_STREAMS, _CURSORS_PER_STREAM = 1024, 8
_NEAR_RECORDS = 2048
"""A cached cursor is used if it is at most this far before the wanted record. Otherwise the index is searched."""
_MIN_MESSAGES = 32
"""The least batch size, because the wanted record may be many messages after the cursor."""


class _Cursor(NamedTuple):
    """The state of a stream after the message at `sequence`."""

    sequence: int
    state: StreamFold


class StreamReader:
    """Reads the streams of one log. It remembers where recent reads ended, so that sequential reads need no search."""

    def __init__(self, log: LogReader) -> None:
        self._log = log
        self._cursors: OrderedDict[str, deque[_Cursor]] = OrderedDict()

    async def read(self, stream: str, first: StreamPosition, max_records: int | None) -> list[bytes]:
        """Return a batch of payloads from `first`, which must exist. Raises ConnectionError or LogError."""
        sequence, found = await self._find_cursor(stream, first)
        state = copy.copy(found)
        payloads: list[bytes] = []
        while not payloads:
            count = min(BATCH_MESSAGES, max(_MIN_MESSAGES, first - state.end + (max_records or BATCH_MESSAGES)))
            for entry in await self._log.fetch(sequence + 1, self._log.subject_of(stream), count):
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

    async def _find_cursor(self, stream: str, first: StreamPosition) -> _Cursor:
        near = [cursor for cursor in self._cursors.get(stream, ()) if 0 <= first - cursor.state.end <= _NEAR_RECORDS]
        if near:
            return max(near, key=lambda cursor: cursor.sequence)
        fold = await self._log.find_fold(lambda fold: fold.end_of(stream) <= first)
        return _Cursor(fold.sequence, fold.streams.get(stream, StreamFold()))

    def _remember(self, stream: str, sequence: int, state: StreamFold) -> None:
        cursors = self._cursors[stream] = self._cursors.pop(stream, deque(maxlen=_CURSORS_PER_STREAM))
        cursors.append(_Cursor(sequence, copy.copy(state)))
        if len(self._cursors) > _CACHED_STREAMS:
            self._cursors.popitem(last=False)

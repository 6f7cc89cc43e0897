"""Reads the streams that every process needs at start-up, without reading the rest of their log (decision 70).

These *start-up streams* are the plan log and the *permanent* streams, such as reference data and operator commands,
which retention never removes. Processes read them from position 0 at every start.

Fetching their original messages is slow. The messages are spread over the whole log, and a server loads a file of 8 MiB
to return a single message. The indexers therefore copy these messages into a few large messages, the *excerpts*. Each
index entry lists all excerpts.

An excerpt is only a cache. If it is missing, a reader fetches the original messages.
"""

import asyncio
from bisect import bisect_left, bisect_right
from collections.abc import Collection, Mapping, Sequence
from itertools import takewhile

import msgspec
import zstandard
from msgspec.structs import replace

from exchange.records.partitions import COMMAND
from exchange.records.positions import End, Position
from exchange.streams.api import ReadRun
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.fold import Excerpt, PartitionFold, Placement, place_records
from exchange.streams.jetstream.log_admin import store_in_index
from exchange.streams.jetstream.log_reader import BATCH_MESSAGES, MESSAGES_PER_REQUEST, NatsLogReader
from exchange.streams.jetstream.messages import Append, NatsLogEntry
from exchange.streams.jetstream.parts import EXCERPT
from exchange.streams.jetstream.publication import MESSAGE_BYTES
from exchange.streams.jetstream.subjects import is_permanent_stream

PLAN_LOG = "venue"
"""The stream name of the plan log, a stream of the command partition with each change of the reference data.

Retention spares the whole command partition, so it never removes the plan log. Even so, `is_permanent_stream` is false
for the plan log. The fold's `placements` therefore do not list its messages.
"""
_CONCURRENT_REQUESTS = 32


class PlacedAppend(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """An `Append` message from the log, together with the partition position and sequencing time of its records."""

    placement: Placement
    attempt: Append

    def list_runs(self) -> list[ReadRun]:
        """Return the records that the message appended, without any that were absorbed as duplicates."""
        placement = self.placement
        return place_records(self.attempt, placement.count, placement.position, placement.sequencing_time)


_Batch = tuple[list[PlacedAppend], End]
"""The result of one read: the messages found, and the partition position up to which the read has looked."""


def is_startup_stream(partition: str, stream: str) -> bool:
    """Return whether processes read a stream from position 0 at every start. Only these streams get excerpts."""
    return is_permanent_stream(stream) or (partition, stream) == (COMMAND, PLAN_LOG)


class StartupReader:
    """Reads streams that processes need at start-up, such as reference data, and skips the log's other streams.

    It reads `streams` from the partition position `first`, up to the end that `fold` has when the reader is created. A
    read may raise LogError or ConnectionError. After a ConnectionError, the read can be retried.
    """

    def __init__(self, fold: PartitionFold, streams: Collection[str], first: Position = Position(0)) -> None:
        self.position: int = first
        """The partition position up to which the streams have been read."""
        self._ends = {stream: fold.end_of(stream) for stream in streams if fold.end_of(stream)}
        self._view = replace(fold, streams={}, placements=list(fold.placements))
        self._is_excerpted = _have_all(fold.excerpts, self._ends)
        self._missing: Excerpt | None = None
        self._placing = self._view
        """A fold whose `placements` say which log messages hold the records near `position`.

        It is cached, so that the index need not be searched for each batch.
        """
        self._cursor: PartitionFold | None = None
        """The point that `_search` has reached in the log, as a fold. Its next call continues from there."""

    @property
    def is_done(self) -> bool:
        """Whether every record has been read."""
        return self.position >= self._view.end

    async def read(self, log: NatsLogReader) -> list[PlacedAppend]:
        """Return the streams' next batch of messages, which may be empty, and advance `position`.

        The first message may begin with records that lie before the old `position`.
        """
        # There are three ways to read, which are tried from the cheapest to the most expensive:
        # - Read the copies in an excerpt.
        # - Fetch the original messages by their known sequence numbers.
        # - Scan the log.
        found, end = await self._try_excerpts(log) or await self._try_placements(log) or await self._search(log)
        first, self.position = self.position, min(max(self.position, end), self._view.end)
        return [it for it in found if it.attempt.stream in self._ends and first < it.placement.end <= self.position]

    async def read_runs(self, log: NatsLogReader) -> list[ReadRun]:
        """Return the records of the next batch."""
        return [run for placed in await self.read(log) for run in placed.list_runs()]

    async def read_all(self, log: NatsLogReader) -> list[PlacedAppend]:
        """Read all remaining batches, and return their messages."""
        found: list[PlacedAppend] = []
        while not self.is_done:
            found += await self.read(log)
        return found

    async def _try_excerpts(self, log: NatsLogReader) -> _Batch | None:
        """Read the next records from their copies in an excerpt. Return None if no excerpt can supply them."""
        excerpt = next((it for it in self._view.excerpts if it.end > self.position), None)
        if excerpt is None:
            return ([], self._view.end) if self._is_excerpted else None
        if self._ends.keys().isdisjoint(excerpt.stream_ends):
            return [], excerpt.end
        if excerpt is not self._missing and (found := await _fetch_excerpt(log, excerpt)):
            return found, excerpt.end
        self._missing = excerpt
        return None

    async def _try_placements(self, log: NatsLogReader) -> _Batch | None:
        """Fetch the next records' original messages directly, by the sequence numbers in a fold's `placements`.

        Return None if no fold has recorded these sequence numbers.
        """
        if not all(map(is_permanent_stream, self._ends)):
            return None
        if self._view.places(self.position):
            self._placing = self._view
        elif not self._placing.places(self.position):
            self._placing = await log.find_fold(lambda fold: fold.placed_from <= self.position)
        if not self._placing.places(self.position):
            return None
        found = await _fetch_placed(log, self._placing.placements, self.position)
        return found, found[-1].placement.end if found else self._placing.end

    async def _search(self, log: NatsLogReader) -> _Batch:
        """Scan one batch of the log for the streams' next records.

        The scan starts at the last index entry before the next record, to skip the part of the log that has none.
        """
        if self._cursor is None:
            self._cursor = await log.find_fold(lambda it: it.end <= self.position)
        fold = self._cursor
        ends = {stream: fold.end_of(stream) for stream in self._ends}
        if all(ends[stream] >= end for stream, end in self._ends.items()):
            return [], self._view.end

        def is_before_next(it: PartitionFold) -> bool:
            return it.end <= self.position or all(it.end_of(stream) <= end for stream, end in ends.items())

        later, found = await log.find_fold(is_before_next, fold.sequence), []
        fold = self._cursor = max(fold, later, key=lambda it: it.sequence)
        for entry in await log.fetch_next(fold.sequence, self._view.sequence):
            if (runs := fold.apply(entry)) and runs[0].stream in ends:
                assert isinstance(entry.attempt, Append)
                position = runs[0].position
                placement = Placement(entry.sequence, fold.end - position, position, fold.sequencing_time)
                found.append(PlacedAppend(placement, entry.attempt))
        return found, fold.end


def find_excerpt_start(fold: PartitionFold, stream: str, first: int) -> Position:
    """Return the partition position from which to read excerpts in order to get record `first` of `stream`.

    This is the start of the excerpt that contains the record. If no excerpt contains it, this is the end of the last
    excerpt.
    """
    earlier = takewhile(lambda excerpt: excerpt.stream_ends.get(stream, 0) <= first, fold.excerpts)
    return Position(max((excerpt.end for excerpt in earlier), default=0))


async def read_excerpted(log: NatsLogReader, fold: PartitionFold, stream: str, first: int) -> list[bytes]:
    """Return a stream's payloads from the stream position `first` to the end of the excerpt that has that record.

    Return [] if no excerpt has the record, or if the excerpt cannot be read.
    """
    excerpt = next((it for it in fold.excerpts if it.stream_ends.get(stream, 0) > first), None)
    found = [] if excerpt is None else await _fetch_excerpt(log, excerpt)
    runs = (run for placed in found if placed.attempt.stream == stream for run in placed.list_runs())
    return [payload for run in runs for payload in run.payloads[max(0, first - run.first) :]]


async def _fetch_excerpt(log: NatsLogReader, excerpt: Excerpt) -> list[PlacedAppend]:
    """Return an excerpt's messages, or [] if the excerpt is damaged, removed, or missing on the answering server."""
    data = await log.fetch_content(excerpt.sequence)
    try:
        return msgspec.msgpack.decode(zstandard.decompress(data.removeprefix(EXCERPT)), type=list[PlacedAppend])
    except zstandard.ZstdError, msgspec.DecodeError:
        return []


async def _fetch_placed(log: NatsLogReader, placements: Sequence[Placement], first: int) -> list[PlacedAppend]:
    """Fetch a batch of log messages by the sequence numbers in `placements`.

    The batch starts with the first message that has a record at or after the partition position `first`.
    """
    start = bisect_right(placements, first, key=lambda placement: int(placement.end))
    if start == len(placements):
        return []
    sequence = placements[start].sequence
    wanted = placements[start : bisect_left(placements, sequence + BATCH_MESSAGES, key=lambda it: it.sequence)]
    span = wanted[-1].sequence + 1 - sequence
    if span <= len(wanted) * MESSAGES_PER_REQUEST:
        entries = await log.fetch(sequence, count=span)
        wanted = [it for it in wanted if it.sequence <= entries[-1].sequence]
    else:
        wanted = wanted[:_CONCURRENT_REQUESTS]
        entries = [entry for (entry,) in await asyncio.gather(*(log.fetch(it.sequence, count=1) for it in wanted))]
    by_sequence = {entry.sequence: entry for entry in entries}
    return [await _place(log, placement, by_sequence.get(placement.sequence)) for placement in wanted]


async def _place(log: NatsLogReader, placement: Placement, entry: NatsLogEntry | None) -> PlacedAppend:
    sequence = placement.sequence
    if entry is None or entry.attempt is None:
        entry = await log.fetch_skipped(sequence, sequence + 1, is_permanent=True)
    if not isinstance(entry.attempt, Append):
        raise log.missing_error(sequence, sequence + 1)
    return PlacedAppend(placement, entry.attempt)


def _have_all(excerpts: Sequence[Excerpt], ends: Mapping[str, int]) -> bool:
    copied = {stream: end for excerpt in excerpts for stream, end in excerpt.stream_ends.items()}
    return all(copied.get(stream, 0) >= end for stream, end in ends.items())


def _list_startup_ends(fold: PartitionFold) -> dict[str, int]:
    return {name: state.end for name, state in fold.streams.items() if is_startup_stream(fold.partition, name)}


def has_expired_excerpts(fold: PartitionFold, floor: PartitionFold) -> bool:
    """Return whether any excerpt in `fold.excerpts` lies below `floor`, where retention removes messages."""
    return any(excerpt.sequence < floor.sequence for excerpt in fold.excerpts)


def needs_excerpts(fold: PartitionFold, floor: PartitionFold) -> bool:
    """Return whether an indexer must write new excerpts.

    It must if retention is removing an existing excerpt, or if a start-up stream has records that no excerpt contains.
    """
    return has_expired_excerpts(fold, floor) or not _have_all(fold.excerpts, _list_startup_ends(fold))


async def update_excerpts(connection: Connection, log: NatsLogReader, fold: PartitionFold) -> None:
    """Copy the start-up streams' new records into excerpts, and update the list in `fold.excerpts`.

    If retention is removing an excerpt, write all excerpts again. Raises LogError or ConnectionError.
    """
    floor = log.floor.fold
    if not needs_excerpts(fold, floor):
        return
    # Look at the latest index entry first, because another indexer may already have written the missing excerpts.
    listed = (await log.find_fold()).excerpts
    if listed and listed[-1].end <= fold.end:
        fold.excerpts = listed
        if not needs_excerpts(fold, floor):
            return
    # Choose the excerpts to keep. The last excerpt may be only partly full, so it is written again together with the
    # new records. This avoids many small excerpts. If retention is removing any excerpt, keep none and write them all
    # again.
    excerpts = [] if has_expired_excerpts(fold, floor) else fold.excerpts[:-1]
    reader = StartupReader(fold, _list_startup_ends(fold), Position(excerpts[-1].end if excerpts else 0))
    content: list[PlacedAppend] = []
    content_bytes = 0
    while not reader.is_done:
        for placed in await reader.read(log):
            size = len(msgspec.msgpack.encode(placed))
            if content and content_bytes + size > MESSAGE_BYTES:
                excerpts.append(await _store_excerpt(connection, log, content))
                fold.excerpts = list(excerpts)  # save the progress, so that a retry need not start over
                content, content_bytes = [], 0
            content.append(placed)
            content_bytes += size
    fold.excerpts = [*excerpts, await _store_excerpt(connection, log, content)]


async def _store_excerpt(connection: Connection, log: NatsLogReader, content: Sequence[PlacedAppend]) -> Excerpt:
    data = EXCERPT + zstandard.ZstdCompressor(write_checksum=True).compress(msgspec.msgpack.encode(content))
    ends = {it.attempt.stream: it.attempt.first + it.attempt.count for it in content}
    return Excerpt(await store_in_index(connection, log.partition, data), content[-1].placement.end, ends)

"""The appender of one partition: assigns positions and builds blocks. Sans-I/O.

It handles block headers and runs and never decodes a payload (architecture, streams). The sequencing time passed to
`seal` applies to every record in the block and is the only clock reading on the path from order to fill.
"""

import zlib
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from exchange.records.codec import encode
from exchange.records.platform.bindings import StreamBound, StreamOwned
from exchange.records.positions import Count, End, Epoch, Nanoseconds, Position, StreamEnd, StreamPosition
from exchange.streams.levels import COMMITTED_1
from exchange.streams.local.protocol.block import (
    BINDING_NUMBER,
    RUN_HEADER_SIZE,
    BlockHeader,
    Run,
    make_run,
    parse_header,
    place_run,
    seal_block,
    tail_of_run,
)
from exchange.streams.local.storage.log_table import PartitionTable
from exchange.streams.positional_rule import absorbed_count

_CHECKSUMS_KEPT = 256
_COMPACT_FROM = 1024
_LEVEL_1_ONLY = (COMMITTED_1,)


class Writer(Protocol):
    """The connection that writes a stream, compared by identity."""

    def mark_progress(self, appender: "Appender", stream: int) -> None:
        """Note that the stream's end or settled end has advanced."""


@dataclass(slots=True, eq=False)
class Stream:
    """A stream of a live partition. `writers` maps each replica tag (None if untagged) to its writer.

    `fencing_token` is the owner's, or 0 if the stream was never owned. The owner's claim is confirmed once everything
    below `owned_from` is settled. An owner that has `yielded` may keep writing until the stream is claimed again.

    `checksums` holds (record count, CRC) of the latest appended runs, by first position. `differing_at` is the start of
    the first run for which two replicas published different bytes.
    """

    name: str
    number: int
    end: StreamEnd
    settled: StreamEnd
    fencing_token: int = 0
    owned_from: End = End(0)
    yielded: bool = False
    writers: dict[str | None, Writer] = field(default_factory=dict)
    appended: dict[str, int] = field(default_factory=dict)
    absorbed: dict[str, int] = field(default_factory=dict)
    checksums: dict[int, tuple[int, int]] = field(default_factory=dict)
    differing_at: StreamPosition | None = None


class Gap(NamedTuple):
    """A run published beyond the end of its stream: rejected, nothing written."""

    stream: Stream
    first: StreamPosition


class SealedBlock(NamedTuple):
    """A finished block: its bytes, its header and its runs with their offsets assigned."""

    block: bytes
    header: BlockHeader
    runs: list[Run]


class DeliveryBlock(NamedTuple):
    """A block ready for delivery: its bytes, its end and the streams it contains (None if not parsed)."""

    data: bytes
    end: End
    streams: frozenset[int] | None


_EVICTED = DeliveryBlock(b"", End(0), None)


class RecentBlocks:
    """An in-memory cache of a partition's latest blocks, for readers near the live edge.

    Settled blocks are evicted above `limit` bytes. Unsettled blocks never are, because they may not be on disk yet.
    Blocks are indexed by partition position and by stream position (architecture, rule 14).
    """

    def __init__(self, limit: int, end: End) -> None:
        self._limit = limit
        self._size = 0
        self._firsts: list[int] = []
        self._blocks: list[DeliveryBlock] = []
        self._head = 0
        self._dropped = 0
        self._stream_index: dict[int, tuple[list[int], list[int]]] = {}
        self.first = Position(end)
        """The first cached position."""

    def add(self, header: BlockHeader, block: bytes, runs: Sequence[Run]) -> None:
        """Cache the next block. `runs` are the block's runs, in order."""
        serial = self._dropped + len(self._firsts)
        self._firsts.append(header.first)
        self._blocks.append(DeliveryBlock(block, header.end, frozenset([run.stream for run in runs])))
        self._size += len(block)
        for run in runs:
            entries = self._stream_index.get(run.stream)
            if entries is None:
                entries = self._stream_index[run.stream] = ([], [])
            stream_firsts, serials = entries
            if not serials or serials[-1] < serial:
                stream_firsts.append(run.first)
                serials.append(serial)

    def release(self, settled: End) -> None:
        """Evict the oldest settled blocks while the cache is over its limit."""
        while self._size > self._limit and self._head + 1 < len(self._firsts):
            following = self._firsts[self._head + 1]
            if following > settled:
                break
            self._size -= len(self._blocks[self._head].data)
            self._blocks[self._head] = _EVICTED
            self._head += 1
            self.first = Position(following)
        if self._head > _COMPACT_FROM and self._head * 2 > len(self._firsts):
            self._compact()

    def _compact(self) -> None:
        del self._firsts[: self._head], self._blocks[: self._head]
        self._dropped += self._head
        self._head = 0
        for stream, (stream_firsts, serials) in list(self._stream_index.items()):
            evicted = bisect_left(serials, self._dropped)
            del stream_firsts[:evicted], serials[:evicted]
            if not serials:
                del self._stream_index[stream]

    def blocks_from(self, position: Position) -> list[DeliveryBlock]:
        """Return the blocks starting with the one that contains `position`, which must not be below `first`."""
        if self._firsts and self._firsts[-1] <= position:
            return self._blocks[-1:]
        return self._blocks[max(self._head, bisect_right(self._firsts, position, self._head) - 1) :]

    def of_stream(self, stream: int, position: StreamPosition) -> Iterator[bytes] | None:
        """Return a stream's blocks starting with the one that contains `position`, or None if it is not cached."""
        stream_firsts, serials = self._stream_index.get(stream, ((), ()))
        index = bisect_right(stream_firsts, position) - 1
        if index < 0 or serials[index] < self._dropped + self._head:
            return None
        return (self._blocks[serial - self._dropped].data for serial in serials[index:])

    def all_of_stream(self, stream: int) -> list[bytes]:
        """Return all cached blocks that contain records of a stream."""
        _, serials = self._stream_index.get(stream, ((), ()))
        start = self._dropped + self._head
        return [self._blocks[serial - self._dropped].data for serial in serials if serial >= start]


class Appender:
    """Sequences one partition for one epoch."""

    def __init__(self, table: PartitionTable, recent_bytes: int, streams_limit: int, committers: int = 1) -> None:
        self.name = table.name
        self.number = table.number
        self.epoch: Epoch = table.epochs[-1][0]
        self.end = table.end
        self.settled = table.end
        self.committed = [table.end, *[End(0)] * (committers - 1)]
        """Element k - 1 is the end synced by k committers."""
        self.recent = RecentBlocks(recent_bytes, table.end)
        self._streams_limit = streams_limit
        self.streams = [
            Stream(stream.name, stream.number, stream.end, stream.end, stream.fencing_token)
            for stream in sorted(table.streams.values(), key=lambda stream: stream.number)
        ]
        self._by_name = {stream.name: stream for stream in self.streams}
        self._open_first = Position(table.end)
        self.sequencing_time = table.sequencing_time
        self._runs: list[Run] = []
        self.open_size = 0

    @property
    def sequenced(self) -> End:
        """The end of the last sealed block: the live edge for readers."""
        return End(self._open_first)

    def stream(self, name: str) -> Stream | None:
        """Return the named stream, or None if it is not bound."""
        return self._by_name.get(name)

    def bind(self, name: str, now: Nanoseconds, ignore_limit: bool = False) -> Stream | None:
        """Return the named stream, binding it if necessary, or None if the partition is at its stream limit.

        `ignore_limit` bypasses the limit, for the sequencer's own streams.
        """
        stream = self._by_name.get(name)
        if stream is not None:
            return stream
        number = len(self.streams)
        if number > self._streams_limit and not ignore_limit:
            return None
        bindings = self.streams[BINDING_NUMBER]
        first = StreamPosition(bindings.end)
        self._append(bindings, make_run(BINDING_NUMBER, first, now, [encode(StreamBound(number, name))]))
        stream = Stream(name, number, StreamEnd(0), StreamEnd(0))
        self.streams.append(stream)
        self._by_name[name] = stream
        return stream

    def record_owner(self, stream: Stream, fencing_token: int, owner: str, now: Nanoseconds) -> None:
        """Append a record of a stream's new owner."""
        bindings = self.streams[BINDING_NUMBER]
        payload = encode(StreamOwned(stream.number, fencing_token, owner))
        self._append(bindings, make_run(BINDING_NUMBER, StreamPosition(bindings.end), now, [payload]))
        stream.fencing_token, stream.owned_from = fencing_token, self.end

    def publish(self, stream: Stream, tag: str | None, run: Run) -> Gap | None:
        """Apply the positional rule to a run and append its new records."""
        absorbed = absorbed_count(stream.end, run.first, run.record_count)
        if absorbed is None:
            return Gap(stream, run.first)
        appended = run.record_count - absorbed
        if appended:
            self._append(stream, tail_of_run(run, absorbed) if absorbed else run)
        if tag is not None:
            _compare(stream, run, absorbed)
            stream.appended[tag] = stream.appended.get(tag, 0) + appended
            stream.absorbed[tag] = stream.absorbed.get(tag, 0) + absorbed
        return None

    def _append(self, stream: Stream, unplaced: Run) -> None:
        run = place_run(unplaced, stream.number, self.end - self._open_first)
        self._runs.append(run)
        self.open_size += len(run.data)
        self.end = End(self.end + run.record_count)
        stream.end = run.end

    def seal(self, sequencing_time: Nanoseconds, synced: int) -> SealedBlock | None:
        """Seal the open block. Return None if it is empty."""
        if not self._runs:
            return None
        runs, first = self._runs, self._open_first
        self.sequencing_time = sequencing_time
        block = seal_block(
            self.number, self.epoch, first, sequencing_time, Count(self.end - first), synced,
            b"".join([run.data for run in runs]),
        )  # fmt: skip
        self._runs = []
        self.open_size = 0
        self._open_first = Position(self.end)
        header = parse_header(block)
        self.recent.add(header, block, runs)
        return SealedBlock(block, header, runs)

    def commit(self, own: End, others: Sequence[End]) -> Sequence[int]:
        """Update the commit levels from the synced ends of all committers. Return the levels that advanced.

        Levels never move backwards, even if a disk is later lost.
        """
        if not others:
            self.committed[0] = own
            return _LEVEL_1_ONLY
        moved = []
        for index, end in enumerate((own, *sorted(others, reverse=True))):
            if min(own, end) > self.committed[index]:
                self.committed[index] = min(own, end)
                moved.append(index + 1)
        return moved

    def settle(self, sealed: SealedBlock) -> None:
        """Advance the settled ends of the partition and its streams past a block that has reached the settle level."""
        self.settled = sealed.header.end
        for run in sealed.runs:
            self.streams[run.stream].settled = run.end

    def release(self) -> None:
        """Evict settled blocks that exceed the cache limit."""
        self.recent.release(self.settled)


def _compare(stream: Stream, run: Run, absorbed: int) -> None:
    """Detect diverging replicas cheaply: a fully absorbed run must have the checksum of the run that was appended.

    Replicas publish once per input block, so their runs have the same bounds. Runs with other bounds are not compared.
    """
    if not absorbed:
        stream.checksums[run.first] = (run.record_count, zlib.crc32(memoryview(run.data)[RUN_HEADER_SIZE:]))
        if len(stream.checksums) > _CHECKSUMS_KEPT:
            del stream.checksums[next(iter(stream.checksums))]
    elif absorbed == run.record_count and run.first in stream.checksums and stream.differing_at is None:
        count, checksum = stream.checksums[run.first]
        if count == run.record_count and checksum != zlib.crc32(memoryview(run.data)[RUN_HEADER_SIZE:]):
            stream.differing_at = run.first

"""The appender of one partition: assigns positions and builds blocks. Sans-I/O.

Published runs collect in the partition's open block. To **seal** that block is to close it and encode it. All its
records get the sequencing time that is passed to `seal`. A matcher reads no clock, so an order's fills report the
order's sequencing time.

The appender handles block headers and runs, and never decodes a payload (architecture, streams).
"""

import zlib
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import NamedTuple, Protocol

import msgspec

from exchange.records.codec import encode
from exchange.records.platform.bindings import StreamBound, StreamOwned
from exchange.records.platform.epochs import EpochBegan, SurvivingStream
from exchange.records.positions import Count, End, Epoch, Position, StreamEnd, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import COMMITTED_1, SEQUENCED
from exchange.streams.local.protocol.block import (
    BINDING_NUMBER,
    RECORD_OVERHEAD,
    RUN_OVERHEAD,
    BlockHeader,
    Run,
    encode_runs,
    seal_block,
)
from exchange.streams.local.storage.log_table import LoggedPartition
from exchange.streams.positional_rule import absorbed_count
from exchange.streams.record_counts import StreamCounts

_CHECKSUMS_KEPT = 256
_COMPACT_FROM = 1024
_stream_of = attrgetter("stream")
_ENTRY_BYTES = 16
"""The most bytes that a stream adds to an EpochBegan record, besides its name: two msgpack headers and an integer."""


class Writer(Protocol):
    """A client connection that writes a stream. Writers are compared by identity."""

    def mark_progress(self, appender: Appender, streams: dict[Stream, None]) -> None:
        """Note that the ends or durable ends of these streams have advanced."""

    def notify_wanted(self, appender: Appender, stream: Stream) -> None:
        """Tell the owner that another process wants the stream. The owner may release the stream if it is unused."""

    def fence_out(self, appender: Appender, stream: Stream) -> None:
        """Tell this writer that the stream has a new owner, and drop this writer's further records for the stream."""


class AbsorbedRange(NamedTuple):
    """A range of a replica's duplicate records, which has yet to be compared with the records that were appended.

    `checksum` is the running CRC of that replica's payloads up to `end`.
    """

    first: StreamPosition
    end: StreamEnd
    checksum: int


@dataclass(slots=True, eq=False)
class Stream:
    """A stream of a live partition. `writers` maps each replica tag (None if untagged) to its writer.

    Ownership:

    - `fencing_token` is the owner's token, or 0 if the stream was never owned.
    - `owned_from` is the partition's end just after the record of the owner's claim. The claim is confirmed once the
      partition is durable up to there.
    - `yielded` means that the owner has released the stream. It may keep writing until the stream is claimed again.

    `appended` and `absorbed` count records by replica tag. Per-member streams, such as all of `orders/*`, share one
    pair of counts (see StreamCounts).

    Detection of replicas that differ (see `_compare`):

    - `checksums` has the running CRC of the appended payloads, by stream position, at the end of each recent run.
    - `unverified` has, by replica tag, the absorbed records that could not be compared yet.
    - `differing_at` is the start of the first range for which two replicas published different bytes.
    """

    name: str
    number: int
    end: StreamEnd
    durable: StreamEnd
    fencing_token: int = 0
    owned_from: End = End(0)
    yielded: bool = False
    writers: dict[str | None, Writer] = field(default_factory=dict)
    appended: dict[str, int] = field(default_factory=dict)
    absorbed: dict[str, int] = field(default_factory=dict)
    checksums: dict[int, int] = field(default_factory=dict)
    unverified: dict[str, AbsorbedRange] = field(default_factory=dict)
    differing_at: StreamPosition | None = None


class RejectedRun(NamedTuple):
    """A run that was rejected because it would leave a gap in its stream."""

    stream: Stream
    first: StreamPosition


class DeliveryBlock(msgspec.Struct, frozen=True, gc=False):
    """A block ready for delivery: its bytes, its end and the streams it contains."""

    data: bytes
    end: End
    streams: frozenset[int]


class SealedBlock(msgspec.Struct, frozen=True, gc=False):
    """A finished block, both encoded (`block`) and parsed, so that the sequencer need not decode it again."""

    block: bytes
    header: BlockHeader
    runs: list[Run]
    streams: frozenset[int]
    end: End


_EVICTED = DeliveryBlock(b"", End(0), frozenset())


class RecentBlocks:
    """An in-memory cache of a partition's latest blocks, for readers near the live edge.

    Above `limit` bytes, the oldest durable blocks are evicted. Blocks that are not durable always stay, because they
    may not be on disk yet. Blocks are indexed by partition position and by stream position (architecture, rule 14).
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

    def add(self, sealed: SealedBlock) -> None:
        """Cache the next block."""
        serial = self._dropped + len(self._firsts)
        self._firsts.append(sealed.header.first)
        self._blocks.append(DeliveryBlock(sealed.block, sealed.end, sealed.streams))
        self._size += len(sealed.block)
        for run in sealed.runs:
            entries = self._stream_index.get(run.stream)
            if entries is None:
                self._stream_index[run.stream] = ([run.first], [serial])
            else:
                firsts, serials = entries
                if serials[-1] < serial:
                    firsts.append(run.first)
                    serials.append(serial)

    def release(self, durable: End) -> None:
        """Evict the oldest durable blocks while the cache is over its limit."""
        while self._size > self._limit and self._head + 1 < len(self._firsts):
            following = self._firsts[self._head + 1]
            if following > durable:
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
        """Return the cached blocks, starting with the one that contains the partition position `position`.

        `position` must be at least `self.first`.
        """
        if self._firsts and self._firsts[-1] <= position:
            return self._blocks[-1:]
        return self._blocks[max(self._head, bisect_right(self._firsts, position, self._head) - 1) :]

    def of_stream(self, stream: int, position: StreamPosition) -> Iterator[bytes] | None:
        """Return a stream's blocks, starting with the one that contains the stream position `position`.

        Return None if that block is not cached.
        """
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

    def __init__(self, table: LoggedPartition, recent_bytes: int, streams_limit: int, committers: int = 1) -> None:
        self.name = table.name
        self.number = table.number
        self.epoch: Epoch = table.epochs[-1][0]
        self.end = table.end
        self.durable = table.end
        self.levels = [table.end, table.end, *[End(0)] * (committers - 1)]
        """The partition's end at each commit level.

        Index 0 is the level SEQUENCED. For k above 0, `levels[k]` is the end up to which k committers have synced.
        """
        self.recent = RecentBlocks(recent_bytes, table.end)
        self.latest_blocks: dict[End, SealedBlock] = {}
        """The blocks that were sealed since the last progress update, by their end position.

        A reader in this process is passed their parsed runs, and so need not decode them.
        """
        self._streams_limit = streams_limit
        self.appended, self.absorbed = StreamCounts(self.name), StreamCounts(self.name)
        self.streams = [
            self._create_stream(stream.name, stream.number, stream.end, stream.fencing_token)
            for stream in sorted(table.streams.values(), key=lambda stream: stream.number)
        ]
        self._by_name = {stream.name: stream for stream in self.streams}
        self.progressed: dict[Stream, None] = {}
        """The streams whose end or durable end has advanced since their writers were last notified."""
        self.sequencing_time = table.sequencing_time
        self._runs: list[Run] = []
        self.open_size = 0

    @property
    def sequenced(self) -> End:
        """The end of the last sealed block. This is the live edge, because readers do not see the open block."""
        return self.levels[SEQUENCED]

    def stream(self, name: str) -> Stream | None:
        """Return the named stream, or None if it does not exist."""
        return self._by_name.get(name)

    def select_streams(self, names: tuple[str, ...] | None) -> list[Stream]:
        """Return the named streams that exist, or all streams."""
        return self.streams if names is None else list(filter(None, map(self.stream, names)))

    def bind(self, name: str, now: LogTimeNs, ignore_limit: bool = False) -> Stream | None:
        """Return the named stream, creating it if necessary. Return None if that would exceed the limit on streams.

        Creating a stream appends a *binding record*, which assigns a number to the stream's name. The sequencer passes
        `ignore_limit` for its own streams.
        """
        stream = self._by_name.get(name)
        if stream is not None:
            return stream
        number = len(self.streams)
        if number > self._streams_limit and not ignore_limit:
            return None
        bindings = self.streams[BINDING_NUMBER]
        self._append(bindings, now, [encode(StreamBound(number, name))])
        stream = self._create_stream(name, number, StreamEnd(0), 0)
        self.streams.append(stream)
        self._by_name[name] = stream
        return stream

    def _create_stream(self, name: str, number: int, end: StreamEnd, fencing_token: int) -> Stream:
        appended, absorbed = self.appended.select(name), self.absorbed.select(name)
        return Stream(name, number, end, end, fencing_token, appended=appended, absorbed=absorbed)

    def record_owner(self, stream: Stream, fencing_token: int, owner: str, now: LogTimeNs) -> None:
        """Append a record of a stream's new owner."""
        bindings = self.streams[BINDING_NUMBER]
        payload = encode(StreamOwned(stream.number, fencing_token, owner))
        self._append(bindings, now, [payload])
        stream.fencing_token, stream.owned_from = fencing_token, self.end

    def publish(self, stream: Stream, tag: str | None, run: Run) -> RejectedRun | None:
        """Apply the positional rule to a run, and append its new records.

        Return a RejectedRun if the run would leave a gap, and None otherwise.
        """
        absorbed, new = 0, run.payloads
        if run.first != StreamPosition(stream.end):
            count = absorbed_count(stream.end, run.first, Count(len(new)))
            if count is None:
                return RejectedRun(stream, run.first)
            absorbed, new = count, new[count:]
        if new:
            if tag is not None:
                _record_checksum(stream, new)
            self._append(stream, run.event_time, new)
        if tag is not None:
            if absorbed:
                _compare(stream, tag, run)
            stream.appended[tag] = stream.appended.get(tag, 0) + len(new)
            stream.absorbed[tag] = stream.absorbed.get(tag, 0) + absorbed
        return None

    def _append(self, stream: Stream, event_time: LogTimeNs, payloads: list[bytes]) -> None:
        count, offset = len(payloads), self.end - self.levels[SEQUENCED]
        self._runs.append(Run(stream.number, StreamPosition(stream.end), event_time, payloads, offset))
        self.open_size += RUN_OVERHEAD + RECORD_OVERHEAD * count + sum(map(len, payloads))
        self.end = End(self.end + count)
        stream.end = StreamEnd(stream.end + count)
        self.progressed[stream] = None

    def seal(self, sequencing_time: LogTimeNs, synced: int) -> SealedBlock | None:
        """Seal the open block. Return None if it is empty."""
        runs = self._runs
        if not runs:
            return None
        body, streams = encode_runs(runs), frozenset(map(_stream_of, runs))
        first = Position(self.levels[SEQUENCED])
        count = Count(self.end - first)
        block = seal_block(self.number, self.epoch, first, sequencing_time, count, synced, body)
        header = BlockHeader(self.number, self.epoch, first, sequencing_time, count, len(body), synced)
        sealed = SealedBlock(block, header, runs, streams, self.end)
        self._runs = []
        self.open_size = 0
        self.levels[SEQUENCED], self.sequencing_time = self.end, sequencing_time
        self.recent.add(sealed)
        self.latest_blocks[sealed.end] = sealed
        return sealed

    def raise_levels(self, others: Sequence[End]) -> None:
        """Advance the partition's ends at the commit levels above `committed:1`.

        `others` has one item for each committer besides the sequencer's own: the end up to which it has synced this
        partition.

        No level passes the end on the sequencer's own disk. Levels never move backwards, even if a disk is later lost.
        """
        own = self.levels[COMMITTED_1]
        for level, end in enumerate(sorted(others, reverse=True), COMMITTED_1 + 1):
            self.levels[level] = max(self.levels[level], min(own, end))

    def mark_durable(self, sealed: SealedBlock) -> None:
        """Note that a block is durable: advance the durable ends of the partition and of the block's streams."""
        self.durable = sealed.end
        streams, progressed = self.streams, self.progressed
        for run in sealed.runs:
            stream = streams[run.stream]
            stream.durable = StreamEnd(run.first + len(run.payloads))
            progressed[stream] = None

    def report_progress(self) -> None:
        """Notify the writers of the streams that have advanced."""
        progressed, self.progressed = self.progressed, {}
        by_writer: defaultdict[Writer, dict[Stream, None]] = defaultdict(dict)
        for stream in progressed:
            for writer in stream.writers.values():
                by_writer[writer][stream] = None
        for writer, streams in by_writer.items():
            writer.mark_progress(self, streams)

    def release_blocks(self) -> None:
        """Evict durable blocks while the cache is over its limit.

        Call this after serving the readers. Otherwise they might have to read the evicted blocks from disk.
        """
        self.recent.release(self.durable)
        self.latest_blocks.clear()


def _record_checksum(stream: Stream, payloads: list[bytes]) -> None:
    """Extend the stream's running CRC over the payloads that a replica is about to append."""
    checksums, first = stream.checksums, stream.end
    # Start a new running CRC if none reaches the stream's end. That is so for the first run of an epoch, and after
    # records from an untagged writer, which get no checksum.
    if first not in checksums:
        checksums.clear()
        stream.unverified.clear()
        checksums[first] = 0
    checksums[first + len(payloads)] = zlib.crc32(b"".join(payloads), checksums[first])
    if len(checksums) > _CHECKSUMS_KEPT:
        del checksums[next(iter(checksums))]


def _compare(stream: Stream, tag: str, run: Run) -> None:
    """Detect diverging replicas cheaply: absorbed records must have the same checksum as the appended ones.

    A checksum is known only where an appended run ends, and the replicas split their output into different runs. So the
    comparison waits until their runs end at the same position. For example, if replica a has appended records 0-4 as
    one run, and replica b publishes 0-2 and then 3-4, the checksums are compared after b's second run.
    """
    earlier = stream.unverified.pop(tag, None)
    if earlier is not None and StreamPosition(earlier.end) == run.first:
        first, checksum = earlier.first, earlier.checksum
    elif run.first in stream.checksums:
        first, checksum = run.first, stream.checksums[run.first]
    else:
        return
    end, checksum = run.end, zlib.crc32(b"".join(run.payloads), checksum)
    if end not in stream.checksums:
        stream.unverified[tag] = AbsorbedRange(first, end, checksum)
    elif checksum != stream.checksums[end] and stream.differing_at is None:
        stream.differing_at = first


def epoch_payloads(appenders: Iterable[Appender], record_bytes: int) -> list[bytes]:
    """Encode EpochBegan records of at most `record_bytes` each. Call before anything is appended in the epoch."""
    return [
        encode(EpochBegan(appender.name, appender.epoch, appender.end, tuple(ends)))
        for appender in appenders
        for ends in _split_ends(appender, record_bytes - len(appender.name.encode()) - 4 * _ENTRY_BYTES)
    ]


def _split_ends(appender: Appender, max_bytes: int) -> Iterator[list[SurvivingStream]]:
    part: list[SurvivingStream] = []
    size = 0
    for stream in appender.streams:
        entry = len(stream.name.encode()) + _ENTRY_BYTES
        if part and size + entry > max_bytes:
            yield part
            part, size = [], 0
        part.append(SurvivingStream(stream.name, stream.end))
        size += entry
    yield part

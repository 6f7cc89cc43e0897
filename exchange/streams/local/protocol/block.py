"""Blocks and runs: the units of transfer and storage (architecture, streams).

A block is a little-endian header followed by a MessagePack array of runs. It has the same bytes in the log and on a
reader's socket, unless `filter_block` has removed the streams that the reader does not want. One call encodes or
decodes all runs of a block, however many streams they have.
"""

import struct
import zlib
from collections.abc import Callable, Iterator, Sequence
from typing import Annotated

import msgspec

from exchange.records.codec import MAX_INT
from exchange.records.platform.bindings import StreamBound, decode_binding
from exchange.records.positions import Count, End, Epoch, Position, StreamEnd, StreamPosition
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import ReadGapError, ReadRun

FORMAT_VERSION = 1
BINDING_STREAM = "streams"
BINDING_NUMBER = 0
"""The name and number of the binding stream, which every partition has. Its records assign numbers to stream names."""

MOVED_FORMAT, MOVED_EPOCH = 2, Epoch(0)
"""The format version and the epoch that mark a block as copied from another log by a move (decision 275).

The source log numbered its streams differently. The binding records that were copied from it therefore have the wrong
numbers, and must be ignored. The move assigns the new numbers in separate blocks, which have this epoch and no records.
"""

MAGIC = b"ORDB"
_HEADER = struct.Struct("<4sBxHIQqIIQI")
HEADER_SIZE = _HEADER.size
_HEADER_OUTLINE = struct.Struct("<4s2xH24xI")
"""A block header's layout with only three fields: the magic number, the partition and the body size."""
_CRC_OFFSET = HEADER_SIZE - 4
_HEADER_FIELDS = struct.Struct(_HEADER.format[:-1])
_CRC = struct.Struct("<I")
RUN_OVERHEAD = 32
RECORD_OVERHEAD = 5
"""Upper bounds of the bytes that encoding adds to a run, and to each of its payloads."""
_NUMBER = msgspec.Meta(ge=0, le=2**32 - 1)
_POSITION = msgspec.Meta(ge=0, le=MAX_INT)
_TIME = msgspec.Meta(ge=-MAX_INT, le=MAX_INT)


class BlockHeader(msgspec.Struct, frozen=True, gc=False):
    """The header of a block: `record_count` records of `partition` from position `first`, with one sequencing time.

    A block with no records marks the start of an epoch, unless its epoch is MOVED_EPOCH.

    `synced` is the log offset up to which the log had been synced when the block was sealed. Recovery uses it to
    classify invalid bytes: below `synced` they are damage, and from `synced` on they may be a torn write.
    """

    partition: int
    epoch: Epoch
    first: Position
    sequencing_time: LogTimeNs
    record_count: Count
    body_size: int
    synced: int

    @property
    def end(self) -> End:
        """One more than the last position in the block."""
        return End(self.first + self.record_count)

    @property
    def size(self) -> int:
        """The size of the block in bytes, including its header."""
        return HEADER_SIZE + self.body_size


class Run(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """Consecutive records of one stream. `offset`, set by the appender, is the first record's index in the block.

    Several runs may share one `payloads` list, so the list must never be changed.
    """

    stream: Annotated[int, _NUMBER]
    first: Annotated[StreamPosition, _POSITION]
    event_time: Annotated[LogTimeNs, _TIME]
    payloads: Annotated[list[bytes], msgspec.Meta(min_length=1)]
    offset: Annotated[int, _NUMBER] = 0

    @property
    def end(self) -> StreamEnd:
        """One more than the run's last stream position."""
        return StreamEnd(self.first + len(self.payloads))


encode_runs: Callable[[list[Run]], bytes] = msgspec.msgpack.Encoder().encode
"""Encode the body of a block or of a PUBLISH frame."""
_decode_runs = msgspec.msgpack.Decoder(list[Run]).decode


class DamagedBlockError(ValueError):
    """The bytes are not a block of this format version, or their checksum is wrong."""


class MalformedRunError(ValueError):
    """Published bytes cannot be parsed as runs."""


def parse_runs(data: bytes, start: int = 0) -> list[Run]:
    """Return the runs in `data[start:]`. Raises MalformedRunError if those bytes are not exactly one array of runs."""
    try:
        return _decode_runs(memoryview(data)[start:])
    except msgspec.DecodeError as error:
        raise MalformedRunError(f"malformed runs: {reason_of(error)}") from error


def seal_block(
    partition: int,
    epoch: Epoch,
    first: Position,
    sequencing_time: LogTimeNs,
    count: Count,
    synced: int,
    body: bytes,
) -> bytes:
    """Encode a block, including its checksum."""
    version = MOVED_FORMAT if epoch == MOVED_EPOCH else FORMAT_VERSION
    header = _HEADER_FIELDS.pack(MAGIC, version, partition, epoch, first, sequencing_time, count, len(body), synced)
    return b"".join((header, _CRC.pack(zlib.crc32(body, zlib.crc32(header))), body))


def parse_header(data: bytes, start: int = 0) -> BlockHeader:
    """Parse the header at `start`. Raises DamagedBlockError if it is invalid or has another format version."""
    if len(data) - start < HEADER_SIZE:
        raise DamagedBlockError("a block header is truncated")
    magic, version, partition, epoch, first, time, count, body_size, synced, _ = _HEADER.unpack_from(data, start)
    if magic != MAGIC:
        raise DamagedBlockError("invalid block magic number")
    if version != FORMAT_VERSION and (version, epoch) != (MOVED_FORMAT, MOVED_EPOCH):
        raise DamagedBlockError(f"block format version {version} is not {FORMAT_VERSION}")
    return BlockHeader(partition, epoch, first, time, count, body_size, synced)


def checked_header(data: bytes, start: int = 0) -> BlockHeader:
    """Verify the length and checksum of the block at `start` and return its header. Raises DamagedBlockError."""
    header = parse_header(data, start)
    body = start + HEADER_SIZE
    if len(data) - start < header.size:
        raise DamagedBlockError("a block is truncated")
    view = memoryview(data)
    crc = zlib.crc32(view[body : body + header.body_size], zlib.crc32(view[start : start + _CRC_OFFSET]))
    if crc != _CRC.unpack_from(data, start + _CRC_OFFSET)[0]:
        raise DamagedBlockError("a block's checksum does not match")
    return header


def skip_other_partitions(data: bytes, start: int, partition: int) -> int:
    """Skip the blocks of other partitions from `start` on, and return the offset of the first block not skipped.

    It also stops at an invalid or incomplete block. Checksums are not verified, so a damaged block of `partition` may
    be skipped by mistake. The caller must therefore check that positions are consecutive.
    """
    size = len(data)
    while start + HEADER_SIZE <= size:
        magic, number, body_size = _HEADER_OUTLINE.unpack_from(data, start)
        following = start + HEADER_SIZE + body_size
        if number == partition or magic != MAGIC or following > size:
            break
        start = following
    return start


def split_blocks(data: bytes) -> Iterator[tuple[BlockHeader, bytes, list[Run]]]:
    """Yield the header, bytes and runs of each block in `data`. Raises DamagedBlockError."""
    start = 0
    while start < len(data):
        header = checked_header(data, start)
        block = data[start : start + header.size]
        yield header, block, parse_runs(block, HEADER_SIZE) if header.record_count else []
        start += header.size


def filter_block(block: bytes, streams: frozenset[int]) -> bytes | None:
    """Filter a block to the runs of `streams`, preserving positions. Return None if no run remains."""
    header = parse_header(block)
    runs = [run for run in parse_runs(block, HEADER_SIZE) if run.stream in streams]
    if not runs:
        return None
    return seal_block(
        header.partition,
        header.epoch,
        header.first,
        header.sequencing_time,
        header.record_count,
        header.synced,
        encode_runs(runs),
    )


class BlockReader:
    """Extracts a subscription's runs from blocks, and checks that there is no gap (architecture, rule 13).

    It checks the positions of the partition, and also those of each selected stream. The sequencer may skip partition
    positions that hold only ignored streams, so partition positions alone would not reveal every gap.

    `wants` selects streams by name. If `first` is None, reading starts at the sequencer's current end.
    """

    def __init__(self, partition: str, first: Position | None, wants: Callable[[str], bool] | None = None) -> None:
        self.partition = partition
        self.epoch = Epoch(0)
        self._wants = wants
        self.restart(first)

    def restart(self, first: Position | None) -> None:
        """Discard all positions and stream names, and continue at `first`."""
        self.has_position = first is not None
        self.end = End(first or 0)
        """One more than the last position read or skipped."""
        self._names: dict[int, str] = {}
        self._ends: dict[int, int] = {}
        self.ignored: dict[int, None] = {}
        """The numbers of the streams that `wants` has declined. It is rebuilt whenever the reader subscribes again."""
        self._register_stream(BINDING_NUMBER, BINDING_STREAM)

    def on_subscribed(self, epoch: Epoch, start: Position, streams: Sequence[tuple[int, str, StreamEnd]]) -> None:
        """Apply the subscription reply: read from `start` in `epoch`.

        `streams` lists the subscribed streams that exist so far.

        `self.epoch` stays at `epoch` even while the reader receives blocks of earlier epochs. After a restart, the
        sequencer uses it to decide whether the reader has seen records that were lost. The older blocks have survived
        into `epoch`, so they can be lost only when `epoch` ends.
        """
        self.epoch = epoch
        self.end, self.has_position = End(start), True
        self.ignored = {}
        for number, name, _ in streams:
            self._register_stream(number, name)

    def _register_stream(self, number: int, name: str) -> None:
        wanted = self._wants is None or self._wants(name)
        self._names[number] = name if wanted else ""
        if not wanted and number != BINDING_NUMBER:
            self.ignored[number] = None

    def skip_range(self, since: Position, end: Position) -> None:
        """Skip the positions from `since` to `end`. Raises ReadGapError if the reader has not reached `since` yet."""
        if since > self.end:
            raise self._build_gap_error(since)
        self.end = max(self.end, End(end))

    def _build_gap_error(self, since: Position) -> ReadGapError:
        return ReadGapError(f"{self.partition}: gap: skipped range starts at {since}, expected {self.end}")

    def read(self, header: BlockHeader, runs: list[Run], since: Position) -> list[ReadRun]:
        """Return the selected runs of the next block.

        The sequencer has skipped the positions between `since` and the start of the block. Raises ReadGapError if the
        block or one of its runs is out of sequence.
        """
        if since > self.end:
            raise self._build_gap_error(since)
        skip_below, names, ends = self.end, self._names, self._ends
        block_first, sequencing_time = header.first, header.sequencing_time
        selected = []
        for run in runs:
            number = run.stream
            name = names[number]
            if not name and number != BINDING_NUMBER:
                continue
            position, first, payloads = Position(block_first + run.offset), run.first, run.payloads
            if position < skip_below:
                skip = min(skip_below - position, len(payloads))
                position, first, payloads = Position(position + skip), StreamPosition(first + skip), payloads[skip:]
            if number == BINDING_NUMBER and header.epoch != MOVED_EPOCH:
                self._bind(payloads)
            if payloads and name:
                if first != ends.get(number, first):
                    raise ReadGapError(f"{self.partition} {name}: got position {first}, expected {ends[number]}")
                ends[number] = first + len(payloads)
                selected.append(ReadRun(name, position, first, run.event_time, sequencing_time, payloads))
        self.end = End(block_first + header.record_count)
        return selected

    def _bind(self, payloads: list[bytes]) -> None:
        for payload in payloads:
            binding = decode_binding(payload)
            if isinstance(binding, StreamBound):
                self._register_stream(binding.number, binding.name)
                self._ends[binding.number] = 0

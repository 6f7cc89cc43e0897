"""Segment files: a header followed by blocks, with an index file beside each sealed segment (architecture, streams).

A log offset counts the bytes of blocks from the start of the first segment, across files.

Retention can replace a segment with an archive. The archive compresses the segment in chunks, which allows random
access. It consists of the chunks, a table with one row per chunk, and a trailer. An archive may omit bytes that are not
needed. Offsets do not change, and reading omitted bytes raises HistoryRemovedError.
"""

import contextlib
import re
import struct
import zlib
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import msgpack
import msgspec
import zstandard

from exchange.streams.api import HistoryRemovedError, LogError
from exchange.streams.checksums import CHECKSUM_BYTES, add_checksum, strip_checksum
from exchange.streams.local.protocol.block import (
    HEADER_SIZE,
    MAGIC,
    BlockHeader,
    DamagedBlockError,
    checked_header,
    parse_header,
    skip_other_partitions,
)
from exchange.streams.local.storage.committer import write_all
from exchange.streams.local.storage.disk import Disk
from exchange.streams.local.storage.log_table import LogTable, SegmentEnds, SegmentIndex, SequencerStart
from exchange.streams.local.storage.move_markers import explain_closed_log

SEGMENT_VERSION = 5
_INDEX_VERSION = 5
_MAGIC = b"ORDINALS"
_HEADER = struct.Struct("<8sIIQ")
SEGMENT_HEADER_SIZE = _HEADER.size
_NAME = re.compile(r"segment-(\d{8})\.log")
_CHUNK = 256 * 1024
CHUNK_BYTES = 1024 * 1024
ARCHIVE_VERSION = 2
_ARCHIVE_MAGIC = b"ORDARCHV"
_ROW = struct.Struct("<QIQII")
_TRAILER = struct.Struct("<QIII8s")
_LEVEL = 3

Range = tuple[int, int]
"""A half-open range of offsets."""


def merge_ranges(ranges: Iterable[Range]) -> list[Range]:
    """Sort the ranges, and join those that overlap or touch."""
    merged: list[Range] = []
    for start, end in sorted(ranges):
        if merged and start <= merged[-1][1]:
            last_start, last_end = merged[-1]
            merged[-1] = last_start, max(last_end, end)
        else:
            merged.append((start, end))
    return merged


@dataclass(frozen=True, slots=True)
class Segment:
    """A segment file whose first block is at log offset `base`."""

    path: Path
    number: int
    base: int

    @property
    def index_path(self) -> Path:
        """The index file of a sealed segment."""
        return self.path.with_suffix(".index")

    @property
    def archive_path(self) -> Path:
        """The archive with which retention replaces the segment file."""
        return archive_path(self.path)

    def size(self, disk: Disk) -> int:
        """Return the size in bytes without the header. In the active segment, it includes preallocated space."""
        return max(0, SegmentBytes(disk, self.path).size - SEGMENT_HEADER_SIZE)


class SegmentBytes:
    """Reads a segment from its file or its archive. Retention may archive the file between reads."""

    def __init__(self, disk: Disk, path: Path) -> None:
        self._disk = disk
        self._path = path
        self._archive: Archive | None = None

    @property
    def size(self) -> int:
        """The uncompressed file size in bytes. Raises FileNotFoundError."""
        if self._archive is None:
            try:
                return self._disk.size(self._path)
            except FileNotFoundError:
                self._archive = Archive(self._disk, archive_path(self._path))
        return self._archive.size

    @property
    def is_removed(self) -> bool:
        """Whether retention has removed any of the bytes."""
        return self.size > 0 and self._archive is not None and not self._archive.complete

    def needs_archiving(self, removal: bool) -> bool:
        """Return whether retention still has to process the segment. `removal` is true if the policy is REMOVE.

        A segment that is not archived yet always needs it. With `removal`, so does an archive that still has all the
        segment's bytes.
        """
        return self.size > 0 and (self._archive is None or (removal and self._archive.complete))

    def read(self, offset: int, size: int) -> bytes:
        """Read at most `size` bytes at `offset` in the segment file, or in its archive.

        An archive raises LogError if the bytes at `offset` are damaged, and HistoryRemovedError if retention has
        removed them. The bytes of a plain file are not verified.
        """
        if self._archive is None:
            try:
                return self._disk.read(self._path, offset, size)
            except FileNotFoundError:
                self._archive = Archive(self._disk, archive_path(self._path))
        return self._archive.read(offset, size)

    def advance(self, offset: int, step: int) -> int:
        """Return the next offset at which to search for a block, normally `step` bytes after `offset`.

        In an archive, the result is at most the end of the chunk that contains `offset`. If the archive omits `offset`,
        the result is the end of the omitted range.
        """
        return offset + step if self._archive is None else self._archive.advance(offset, step)


def archive_path(path: Path) -> Path:
    """Return the archive path for a segment file."""
    return path.with_suffix(".archive")


def segment_path(directory: Path, number: int) -> Path:
    """Return the path of segment `number`."""
    return directory / f"segment-{number:08d}.log"


def segment_header(number: int, base: int) -> bytes:
    """Encode a segment file's header."""
    return _HEADER.pack(_MAGIC, SEGMENT_VERSION, number, base)


def list_segments(disk: Disk, directory: Path) -> list[Segment]:
    """List a log's segments in order.

    Raises LogError for an invalid, unsupported or missing segment, and if a move has closed the log.
    """
    if reason := explain_closed_log(disk, directory):
        raise LogError(reason)
    segments: list[Segment] = []
    files = disk.files(directory, "segment-*.log") + disk.files(directory, "segment-*.archive")
    for stem in sorted({path.stem for path in files}):
        path = directory / f"{stem}.log"
        segment = _open_segment(disk, path)
        if segment is None:
            continue
        following = segments[-1].number + 1 if segments else 1
        if segment.number != following:
            raise LogError(f"{path}: segment {following} is missing before it")
        segments.append(segment)
    return segments


def list_segments_after(disk: Disk, last: Segment) -> list[Segment]:
    """List the segments that follow a known one, without looking at the earlier files. Raises LogError."""
    segments = [last]
    with contextlib.suppress(FileNotFoundError):
        while following := _open_segment(disk, segment_path(last.path.parent, segments[-1].number + 1)):
            segments.append(following)
    return segments[1:]


def _open_segment(disk: Disk, path: Path) -> Segment | None:
    """Read a segment's header. Return None if the file's creation was interrupted, so that it has no blocks."""
    match = _NAME.fullmatch(path.name)
    if match is None:
        raise LogError(f"{path}: invalid segment file name")
    header = SegmentBytes(disk, path).read(0, SEGMENT_HEADER_SIZE)
    if len(header) < SEGMENT_HEADER_SIZE:
        return None
    magic, version, number, base = _HEADER.unpack(header)
    if magic != _MAGIC:
        raise LogError(f"{path}: not a segment")
    if version != SEGMENT_VERSION:
        raise LogError(
            f"{path}: log format {version} is not supported (this release reads format {SEGMENT_VERSION}); "
            "use a new data directory (--data), or the release that wrote this one"
        )
    if number != int(match[1]):
        raise LogError(f"{path}: its header has segment number {number}")
    return Segment(path, number, base)


def read_blocks(
    disk: Disk, segment: Segment, offset: int, stop: int | None = None, partition: int | None = None
) -> Iterator[tuple[int, BlockHeader, bytes]]:
    """Yield (log offset, header, bytes) for each block from log offset `offset` to `stop` or the end of the file.

    `offset` must be the start of a block. Raises DamagedBlockError at the first invalid or truncated block. With
    `partition`, most blocks of other partitions are skipped unverified; see `skip_other_partitions`.
    """
    in_file = SEGMENT_HEADER_SIZE - segment.base
    file = SegmentBytes(disk, segment.path)
    buffer, start = b"", 0
    while stop is None or offset < stop:
        try:
            header = checked_header(buffer, start)
        # Usually this means only that the buffer ends before the block does. Refill the buffer from the block's start.
        # If the block is really damaged, the second check raises.
        except DamagedBlockError:
            wanted = _CHUNK if stop is None else min(_CHUNK, max(stop - offset, HEADER_SIZE))
            buffer, start = file.read(in_file + offset, wanted), 0
            if not buffer:
                return
            if len(buffer) < HEADER_SIZE:
                # The read was short. Read the next byte, only to raise HistoryRemovedError if retention has removed it.
                file.read(in_file + offset + len(buffer), 1)
            size = parse_header(buffer).size
            if len(buffer) < size:
                buffer = file.read(in_file + offset, max(_CHUNK, size))
                if len(buffer) < size:
                    file.read(in_file + offset + len(buffer), 1)  # again, only to raise HistoryRemovedError
            header = checked_header(buffer)
        following = start + HEADER_SIZE + header.body_size
        yield offset, header, buffer[start:following]
        if partition is not None:
            following = skip_other_partitions(buffer, following, partition)
        start, offset = following, offset + following - start


def is_preallocated(disk: Disk, segment: Segment, offset: int) -> bool:
    """Return whether a segment has only zeros from log offset `offset` to its end."""
    rest = SegmentBytes(disk, segment.path).read(SEGMENT_HEADER_SIZE + offset - segment.base, segment.size(disk))
    return rest.count(0) == len(rest)


def is_block_start(disk: Disk, segment: Segment, offset: int) -> bool:
    """Return whether an intact block starts at log offset `offset`."""
    try:
        return any(read_blocks(disk, segment, offset, offset + 1))
    except DamagedBlockError:
        return False


def damage_is_torn_tail(disk: Disk, segment: Segment, offset: int) -> bool:
    """Return whether invalid bytes at log offset `offset` could be a write interrupted by a crash.

    The result is False if the header of a later intact block shows that the log had been synced beyond `offset`.
    """
    return all(header.synced <= offset for _, header in find_blocks_after(disk, segment, offset))


def find_blocks_after(disk: Disk, segment: Segment, offset: int) -> Iterator[tuple[int, BlockHeader]]:
    """Yield (log offset, header) for each intact block after the invalid bytes at log offset `offset`."""
    rest = SegmentBytes(disk, segment.path).read(SEGMENT_HEADER_SIZE + offset - segment.base, segment.size(disk))
    found = rest.find(MAGIC, 1)
    while found >= 0:
        with contextlib.suppress(DamagedBlockError):
            yield offset + found, checked_header(rest, found)
        found = rest.find(MAGIC, found + 1)


def encode_index(index: SegmentIndex, table: LogTable) -> bytes:
    """Encode an index file."""
    return add_checksum(msgpack.packb([_INDEX_VERSION, index.to_fields(), table.to_fields()]))


class _FirstStart(msgspec.Struct, array_like=True):
    first: SequencerStart


class _TableHead(msgspec.Struct, array_like=True):
    starts: _FirstStart


_decode_first_start = msgspec.msgpack.Decoder(_TableHead).decode  # decodes only the first element of each array


class IndexFile(msgspec.Struct, array_like=True, frozen=True):
    """An index file, with its two parts still encoded. Both can be large, so a reader decodes only what it needs."""

    version: int
    index: msgspec.Raw
    table: msgspec.Raw

    def decode_index(self) -> SegmentIndex:
        """Return the segment's index."""
        return SegmentIndex.from_fields(msgspec.msgpack.decode(self.index))

    def decode_table(self) -> LogTable:
        """Return the table as of the segment's end."""
        return LogTable.from_fields(msgspec.msgpack.decode(self.table))

    def decode_first_start(self) -> SequencerStart:
        """Return only the table's first sequencer start, which identifies the log."""
        return _decode_first_start(self.table).starts.first

    def decode_ends(self) -> SegmentEnds:
        """Return only the table's partition and stream ends."""
        return SegmentEnds(self.table)


def parse_index_file(data: bytes) -> IndexFile:
    """Split the result of `encode_index` into its parts."""
    return msgspec.msgpack.decode(memoryview(data)[CHECKSUM_BYTES:], type=IndexFile)


def read_index_file(disk: Disk, segment: Segment) -> IndexFile | None:
    """Read a segment's index file. Return None if it is missing or invalid.

    Raises LogError if its format version is not supported.
    """
    try:
        data = disk.read(segment.index_path)
    except FileNotFoundError:
        return None
    # Reject an empty body as well as a wrong checksum. The CRC of no bytes is 0, so a file of four zero bytes would
    # otherwise pass.
    if not strip_checksum(data):
        return None
    file = parse_index_file(data)
    if file.version != _INDEX_VERSION:
        raise LogError(f"{segment.index_path}: index format version {file.version} is not {_INDEX_VERSION}")
    return file


def load_index(disk: Disk, segment: Segment) -> tuple[SegmentIndex, LogTable] | None:
    """Load a segment's index, and the log's table as of the segment's end.

    Returns None if the index file is missing or invalid.
    """
    file = read_index_file(disk, segment)
    return None if file is None else (file.decode_index(), file.decode_table())


def check_index_is_rebuildable(disk: Disk, segment: Segment) -> None:
    """Raise LogError if a segment's index cannot be rebuilt, because retention has removed some of its blocks."""
    if SegmentBytes(disk, segment.path).is_removed:
        raise LogError(
            f"{segment.index_path}: missing or damaged, and it cannot be rebuilt because retention has removed "
            "records of its segment; restore the file from a backup"
        )


class _Chunk(NamedTuple):
    """A row of an archive's table: `size` bytes from `start` in the segment file are at `offset` in the archive."""

    start: int
    size: int
    offset: int
    compressed_size: int
    crc: int

    @property
    def end(self) -> int:
        return self.start + self.size


def write_archive(
    disk: Disk, source: SegmentBytes, target: Path, keep: Iterable[Range], apart: Iterable[Range] = ()
) -> None:
    """Archive the ranges `keep` of `source`. The archive is verified and durable on return.

    The ranges in `apart` get chunks of their own, so that reading them does not decompress their surroundings.
    Raises LogError, without writing `target`, if verification fails.
    """
    temporary = target.with_suffix(".archiving")
    descriptor = disk.create(temporary)
    chunks = []
    offset = 0
    try:
        for first, end in _split_ranges(merge_ranges(keep), apart):
            for start in range(first, min(end, source.size), CHUNK_BYTES):
                raw = source.read(start, min(CHUNK_BYTES, end - start))
                if len(raw) < min(CHUNK_BYTES, end - start):
                    # A read stops early, without an error, before damaged or removed bytes. Read the next byte, which
                    # raises the error in that case.
                    source.read(start + len(raw), 1)
                data = zstandard.compress(raw, _LEVEL)
                write_all(disk, descriptor, [data])
                chunks.append(_Chunk(start, len(raw), offset, len(data), zlib.crc32(raw)))
                offset += len(data)
        table = b"".join(_ROW.pack(*chunk) for chunk in chunks)
        trailer = _TRAILER.pack(source.size, len(chunks), zlib.crc32(table), ARCHIVE_VERSION, _ARCHIVE_MAGIC)
        write_all(disk, descriptor, [table, trailer])
        disk.sync(descriptor)
    finally:
        disk.close(descriptor)
    written = Archive(disk, temporary)
    for chunk in chunks:
        if written.read(chunk.start, chunk.size) != source.read(chunk.start, chunk.size):
            raise LogError(f"{temporary}: differs from its source at byte {chunk.start}")
    disk.rename(temporary, target)
    disk.sync_directory(target.parent)


def _split_ranges(ranges: Iterable[Range], apart: Iterable[Range]) -> Iterator[Range]:
    """Split each of `ranges` wherever a range of `apart` starts or ends."""
    cuts = sorted({offset for each in apart for offset in each})
    for first, end in ranges:
        yield from pairwise([first, *cuts[bisect_right(cuts, first) : bisect_left(cuts, end)], end])


class Archive:
    """Reads an archive using the byte offsets of the original file."""

    def __init__(self, disk: Disk, path: Path) -> None:
        """Open an archive. Raises LogError if it is invalid."""
        self._disk = disk
        self._path = path
        end = disk.size(path) - _TRAILER.size
        if end < 0:
            raise LogError(f"{path}: too short for an archive")
        self.size: int
        self.size, count, crc, version, magic = _TRAILER.unpack(disk.read(path, end, _TRAILER.size))
        if magic != _ARCHIVE_MAGIC or version != ARCHIVE_VERSION:
            raise LogError(f"{path}: not an archive of version {ARCHIVE_VERSION}")
        self._table = disk.read(path, max(0, end - count * _ROW.size), min(end, count * _ROW.size))
        if zlib.crc32(self._table) != crc or len(self._table) != count * _ROW.size:
            raise LogError(f"{path}: its table is damaged")
        self._rows = range(count)
        self._last_read: tuple[_Chunk, bytes] | None = None

    @property
    def complete(self) -> bool:
        """Whether all bytes were kept."""
        return sum(self._unpack(row).size for row in self._rows) == self.size

    def read(self, offset: int, size: int) -> bytes:
        """Read at most `size` bytes at `offset`, stopping before omitted bytes or a damaged chunk.

        Raises HistoryRemovedError if `offset` itself was omitted, and LogError if its chunk is damaged.
        """
        end = min(offset + size, self.size)
        pieces: list[bytes] = []
        while offset < end:
            try:
                chunk = self._find_chunk(offset)
                if chunk is None or chunk.start > offset:
                    raise HistoryRemovedError(f"{self._path}: removed from byte {offset} on")
                raw = self._read_chunk(chunk)
            except LogError:
                if pieces:
                    break
                raise
            pieces.append(raw[offset - chunk.start : end - chunk.start])
            offset = chunk.end
        return b"".join(pieces)

    def advance(self, offset: int, step: int) -> int:
        """Return the next offset at which to search for a block.

        If `offset` was omitted, this is the end of the omitted range. Otherwise it is `step` bytes further, or the end
        of the chunk if that comes first.
        """
        chunk = self._find_chunk(offset)
        if chunk is None:
            return max(self.size, offset + step)
        return chunk.start if chunk.start > offset else min(offset + step, chunk.end)

    def _find_chunk(self, offset: int) -> _Chunk | None:
        """Return the first chunk that ends above `offset`."""
        row = bisect_right(self._rows, offset, key=lambda row: self._unpack(row).end)
        return self._unpack(row) if row in self._rows else None

    def _unpack(self, row: int) -> _Chunk:
        # Unpack rows on demand, not when the archive is opened. A start opens every archive, but reads only the
        # segment's header from each.
        return _Chunk(*_ROW.unpack_from(self._table, row * _ROW.size))

    def _read_chunk(self, chunk: _Chunk) -> bytes:
        if self._last_read is None or self._last_read[0] != chunk:
            data = self._disk.read(self._path, chunk.offset, chunk.compressed_size)
            try:
                # Use the streaming API. `zstandard.decompress` allocates the size that the frame header states, and a
                # damaged header could state any size.
                raw = zstandard.ZstdDecompressor().decompressobj().decompress(data)
            except zstandard.ZstdError:
                raw = b""
            if zlib.crc32(raw) != chunk.crc:
                raise LogError(f"{self._path}: damaged at byte {chunk.offset}")
            self._last_read = chunk, raw
        return self._last_read[1]

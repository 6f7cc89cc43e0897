"""Segment files: a header followed by blocks, with an index file beside each sealed segment (architecture, streams).

A log offset counts the bytes of blocks from the start of the first segment, across files.

An archive holds a segment in compressed chunks, for random access: the chunks, a table with one row per chunk, and a
trailer. Unneeded chunks may be omitted. Offsets do not change, and reading an omitted chunk raises HistoryRemovedError.
"""

import contextlib
import re
import struct
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

import msgpack
import zstandard

from ordinal.exchange.streams.api import HistoryRemovedError, LogError
from ordinal.exchange.streams.local.protocol.block import (
    HEADER_SIZE,
    MAGIC,
    BlockHeader,
    DamagedBlockError,
    checked_header,
    parse_header,
    skip_other_partitions,
)
from ordinal.exchange.streams.local.storage.committer import write_all
from ordinal.exchange.streams.local.storage.disk import Disk
from ordinal.exchange.streams.local.storage.log_table import LogTable, SegmentIndex

SEGMENT_VERSION = 5
_INDEX_VERSION = 5
_MAGIC = b"ORDINALS"
_HEADER = struct.Struct("<8sIIQ")
SEGMENT_HEADER_SIZE = _HEADER.size
_NAME = re.compile(r"segment-(\d{8})\.log")
_INDEX_CRC = struct.Struct("<I")
_CHUNK = 256 * 1024
CHUNK_BYTES = 1024 * 1024
ARCHIVE_VERSION = 1
_ARCHIVE_MAGIC = b"ORDARCHV"
_ROW = struct.Struct("<QII")
_TRAILER = struct.Struct("<QIII8s")
_LEVEL = 3

Range = tuple[int, int]
"""A half-open range of file offsets."""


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

    def needs_archiving(self, removal: bool) -> bool:
        """Return whether the segment is not archived yet or, with `removal`, still has all its chunks."""
        return self.size > 0 and (self._archive is None or (removal and self._archive.complete))

    def read(self, offset: int, size: int) -> bytes:
        """Read at most `size` bytes at `offset`. Raises LogError if damaged and HistoryRemovedError if removed."""
        if self._archive is None:
            try:
                return self._disk.read(self._path, offset, size)
            except FileNotFoundError:
                self._archive = Archive(self._disk, archive_path(self._path))
        return self._archive.read(offset, size)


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
    """List a log's segments in order. Raises LogError for an invalid, unsupported or missing segment."""
    segments: list[Segment] = []
    files = disk.files(directory, "segment-*.log") + disk.files(directory, "segment-*.archive")
    for path in sorted({path.with_suffix(".log") for path in files}):
        segment = _open_segment(disk, path)
        if segment is None:
            continue
        following = segments[-1].number + 1 if segments else 1
        if segment.number != following:
            raise LogError(f"{path}: segment {following} is missing before it")
        segments.append(segment)
    return segments


def _open_segment(disk: Disk, path: Path) -> Segment | None:
    """Read a segment's header. Return None if its creation was interrupted, in which case it has no blocks."""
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
        except DamagedBlockError:  # usually the buffer ends before the block does, so read from the block's start
            wanted = _CHUNK if stop is None else min(_CHUNK, max(stop - offset, HEADER_SIZE))
            buffer, start = file.read(in_file + offset, wanted), 0
            if not buffer:
                return
            if len(buffer) < HEADER_SIZE:
                file.read(in_file + offset + len(buffer), 1)  # raises if retention has removed the rest
            size = parse_header(buffer).size
            if len(buffer) < size:
                buffer = file.read(in_file + offset, max(_CHUNK, size))
                if len(buffer) < size:
                    file.read(in_file + offset + len(buffer), 1)  # raises if retention has removed the rest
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

    They cannot be if a later intact block shows that the log was already synced beyond `offset`.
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
    body: bytes = msgpack.packb([_INDEX_VERSION, index.to_fields(), table.to_fields()])
    return _INDEX_CRC.pack(zlib.crc32(body)) + body


def load_index(disk: Disk, segment: Segment) -> tuple[SegmentIndex, LogTable] | None:
    """Load a segment's index and final table. Return None if the file is missing or invalid; it can be rebuilt."""
    try:
        data = disk.read(segment.index_path)
    except FileNotFoundError:
        return None
    body = data[_INDEX_CRC.size :]
    if len(data) < _INDEX_CRC.size or _INDEX_CRC.unpack_from(data)[0] != zlib.crc32(body):
        return None
    version, index, table = msgpack.unpackb(body, strict_map_key=False)
    if version < _INDEX_VERSION:
        return None
    if version > _INDEX_VERSION:
        raise LogError(f"{segment.index_path}: index format version {version} is not {_INDEX_VERSION}")
    return SegmentIndex.from_fields(index), LogTable.from_fields(table)


class ArchiveSource(Protocol):
    """A file to archive."""

    @property
    def size(self) -> int:
        """The size in bytes."""

    def read(self, offset: int, size: int) -> bytes:
        """Read at most `size` bytes at `offset`."""


def write_archive(disk: Disk, source: ArchiveSource, target: Path, keep: Sequence[Range]) -> None:
    """Archive the chunks of `source` that overlap `keep`. The archive is verified and durable on return.

    Raises LogError, without writing `target`, if verification fails.
    """
    size = source.size
    temporary = target.with_suffix(".archiving")
    descriptor = disk.create(temporary)
    rows = []
    chunk_offset = 0
    try:
        for start in range(0, size, CHUNK_BYTES):
            if not any(first < start + CHUNK_BYTES and start < end for first, end in keep):
                rows.append(_ROW.pack(chunk_offset, 0, 0))
                continue
            raw = source.read(start, CHUNK_BYTES)
            data = zstandard.compress(raw, _LEVEL)
            write_all(disk, descriptor, [data])
            rows.append(_ROW.pack(chunk_offset, len(data), zlib.crc32(raw)))
            chunk_offset += len(data)
        table = b"".join(rows)
        trailer = _TRAILER.pack(size, len(rows), zlib.crc32(table), ARCHIVE_VERSION, _ARCHIVE_MAGIC)
        write_all(disk, descriptor, [table, trailer])
        disk.sync(descriptor)
    finally:
        disk.close(descriptor)
    _verify(disk, source, temporary)
    disk.rename(temporary, target)
    disk.sync_directory(target.parent)


def _verify(disk: Disk, source: ArchiveSource, archive: Path) -> None:
    written = Archive(disk, archive)
    for start in range(0, written.size, CHUNK_BYTES):
        if written.has(start) and written.read(start, CHUNK_BYTES) != source.read(start, CHUNK_BYTES):
            raise LogError(f"{archive}: differs from its source at byte {start}")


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
        table = disk.read(path, end - count * _ROW.size, count * _ROW.size)
        if zlib.crc32(table) != crc:
            raise LogError(f"{path}: its table is damaged")
        self._rows: list[tuple[int, int, int]] = list(_ROW.iter_unpack(table))
        self._chunk = (-1, b"")

    @property
    def complete(self) -> bool:
        """Whether all chunks were kept."""
        return all(size for _, size, _ in self._rows)

    def has(self, offset: int) -> bool:
        """Whether the chunk that holds the byte at `offset` was kept."""
        return self._rows[offset // CHUNK_BYTES][1] > 0

    def read(self, offset: int, size: int) -> bytes:
        """Read at most `size` bytes at `offset`, stopping before an omitted or damaged chunk.

        Raises HistoryRemovedError or LogError if `offset` itself is in such a chunk.
        """
        end = min(offset + size, self.size)
        pieces: list[bytes] = []
        while offset < end:
            number = offset // CHUNK_BYTES
            try:
                chunk = self._read_chunk(number)
            except LogError:
                if pieces:
                    break
                raise
            pieces.append(chunk[offset - number * CHUNK_BYTES : end - number * CHUNK_BYTES])
            offset = (number + 1) * CHUNK_BYTES
        return b"".join(pieces)

    def _read_chunk(self, number: int) -> bytes:
        if self._chunk[0] != number:
            chunk_offset, size, crc = self._rows[number]
            if not size:
                raise HistoryRemovedError(f"{self._path}: removed from byte {number * CHUNK_BYTES} on")
            try:
                # Streamed, because `decompress` allocates whatever size a damaged frame header states.
                raw = (
                    zstandard.ZstdDecompressor()
                    .decompressobj()
                    .decompress(self._disk.read(self._path, chunk_offset, size))
                )
            except zstandard.ZstdError:
                raw = b""
            if zlib.crc32(raw) != crc:
                raise LogError(f"{self._path}: damaged at byte {chunk_offset}")
            self._chunk = (number, raw)
        return self._chunk[1]

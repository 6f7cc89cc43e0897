"""Segment files: a header, then blocks back to back; an index file beside each sealed one (architecture, streams).

A log offset counts bytes of blocks from the first segment on, whatever file they lie in.
"""

import contextlib
import re
import struct
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import msgpack

from exchange.streams.local.protocol.block import (
    HEADER_SIZE,
    MAGIC,
    BlockHeader,
    DamagedBlockError,
    checked_header,
    parse_header,
)
from exchange.streams.local.storage.archive import Archive
from exchange.streams.local.storage.disk import Disk
from exchange.streams.local.storage.log_table import LogTable, SegmentIndex
from exchange.streams.log_error import LogError

SEGMENT_VERSION = 4
_INDEX_VERSION = 5
_MAGIC = b"ORDINALS"
_HEADER = struct.Struct("<8sIIQ")
SEGMENT_HEADER_SIZE = _HEADER.size
_NAME = re.compile(r"segment-(\d{8})\.log")
_INDEX_CRC = struct.Struct("<I")
_CHUNK = 256 * 1024


@dataclass(frozen=True, slots=True)
class Segment:
    """One segment file; its first block lies at log offset `base`."""

    path: Path
    number: int
    base: int

    @property
    def index_path(self) -> Path:
        """The index beside a sealed segment."""
        return self.path.with_suffix(".index")

    @property
    def archive_path(self) -> Path:
        """What takes the file's place once retention has been there."""
        return archive_path(self.path)

    def size(self, disk: Disk) -> int:
        """Bytes of blocks in the file now."""
        return max(0, SegmentBytes(disk, self.path).size - SEGMENT_HEADER_SIZE)


class SegmentBytes:
    """The bytes of a segment's file, or out of its archive; retention may change one into the other meanwhile."""

    def __init__(self, disk: Disk, path: Path) -> None:
        self._disk = disk
        self._path = path
        self._archive: Archive | None = None

    @property
    def size(self) -> int:
        """Bytes of the file. Raises FileNotFoundError."""
        if self._archive is None:
            try:
                return self._disk.size(self._path)
            except FileNotFoundError:
                self._archive = Archive(self._disk, archive_path(self._path))
        return self._archive.size

    def awaits(self, removal: bool) -> bool:
        """Whether it is still to be archived, or, for a `removal`, to be archived without most of it."""
        return self.size > 0 and (self._archive is None or (removal and self._archive.whole))

    def read(self, offset: int, size: int) -> bytes:
        """At most `size` bytes from `offset` on. Raises LogError for damage, HistoryRemovedError for what is gone."""
        if self._archive is None:
            try:
                return self._disk.read(self._path, offset, size)
            except FileNotFoundError:
                self._archive = Archive(self._disk, archive_path(self._path))
        return self._archive.read(offset, size)


def archive_path(path: Path) -> Path:
    """The archive of a segment's file."""
    return path.with_suffix(".archive")


def segment_path(directory: Path, number: int) -> Path:
    """The file of segment `number`."""
    return directory / f"segment-{number:08d}.log"


def segment_header(number: int, base: int) -> bytes:
    """The first bytes of a segment file."""
    return _HEADER.pack(_MAGIC, SEGMENT_VERSION, number, base)


def list_segments(disk: Disk, directory: Path) -> list[Segment]:
    """The segments of a log in order. Raises LogError for a foreign or unknown file, or a missing number."""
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
    """None for the file of a segment whose creation was cut short: it holds nothing."""
    match = _NAME.fullmatch(path.name)
    if match is None:
        raise LogError(f"{path}: not a segment's name")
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
        raise LogError(f"{path}: the file says it is segment {number}")
    return Segment(path, number, base)


def read_blocks(
    disk: Disk, segment: Segment, offset: int, stop: int | None = None
) -> Iterator[tuple[int, BlockHeader, bytes]]:
    """(log offset, header, bytes) of the whole blocks from log offset `offset` (a block's) to `stop` or the file's end.

    Raises DamagedBlockError at the first bytes that are none, also when the last one is cut off.
    """
    in_file = SEGMENT_HEADER_SIZE - segment.base
    file = SegmentBytes(disk, segment.path)
    buffer, start = b"", 0
    while stop is None or offset < stop:
        if len(buffer) - start < HEADER_SIZE:
            wanted = _CHUNK if stop is None else min(_CHUNK, max(stop - offset, HEADER_SIZE))
            buffer, start = file.read(in_file + offset, wanted), 0
            if not buffer:
                return
        size = parse_header(buffer, start).size
        if len(buffer) - start < size:
            buffer, start = file.read(in_file + offset, max(_CHUNK, size)), 0
            if len(buffer) < size:
                file.read(in_file + offset + len(buffer), 1)  # says so when retention has removed the rest
        header = checked_header(buffer, start)
        yield offset, header, buffer[start : start + size]
        start += size
        offset += size


def damage_is_torn_tail(disk: Disk, segment: Segment, offset: int) -> bool:
    """Whether bytes that are no block at log offset `offset` can be a write that a crash cut short.

    They cannot when a whole block lies behind them that was sealed when more than `offset` was already on disk.
    """
    return all(header.synced <= offset for _, header in whole_blocks_behind(disk, segment, offset))


def whole_blocks_behind(disk: Disk, segment: Segment, offset: int) -> Iterator[tuple[int, BlockHeader]]:
    """(log offset, header) of whatever is a whole block behind log offset `offset`, where something is none."""
    rest = SegmentBytes(disk, segment.path).read(SEGMENT_HEADER_SIZE + offset - segment.base, segment.size(disk))
    found = rest.find(MAGIC, 1)
    while found >= 0:
        with contextlib.suppress(DamagedBlockError):
            yield offset + found, checked_header(rest, found)
        found = rest.find(MAGIC, found + 1)


def encode_index(index: SegmentIndex, table: LogTable) -> bytes:
    """The bytes of an index file."""
    body: bytes = msgpack.packb([_INDEX_VERSION, index.to_fields(), table.to_fields()])
    return _INDEX_CRC.pack(zlib.crc32(body)) + body


def load_index(disk: Disk, segment: Segment) -> tuple[SegmentIndex, LogTable] | None:
    """The index and the table at the segment's end; None when there is no whole one (it can be made again)."""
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

"""Segment archives, compressed in chunks for random access.

Unneeded chunks may be omitted. Offsets do not change, and reading an omitted chunk raises HistoryRemovedError. An
archive consists of the chunks, a table with one row per chunk, and a trailer.
"""

import struct
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

import zstandard

from ordinal.exchange.streams.api import HistoryRemovedError, LogError
from ordinal.exchange.streams.local.storage.committer import write_all
from ordinal.exchange.streams.local.storage.disk import Disk

CHUNK_BYTES = 1024 * 1024
ARCHIVE_VERSION = 1
_MAGIC = b"ORDARCHV"
_ROW = struct.Struct("<QII")
_TRAILER = struct.Struct("<QIII8s")
_LEVEL = 3

Range = tuple[int, int]
"""A half-open range of file offsets."""


class Source(Protocol):
    """A file to archive."""

    @property
    def size(self) -> int:
        """The size in bytes."""

    def read(self, offset: int, size: int) -> bytes:
        """Read at most `size` bytes at `offset`."""


def write_archive(disk: Disk, source: Source, target: Path, keep: Sequence[Range]) -> None:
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
        trailer = _TRAILER.pack(size, len(rows), zlib.crc32(table), ARCHIVE_VERSION, _MAGIC)
        write_all(disk, descriptor, [table, trailer])
        disk.sync(descriptor)
    finally:
        disk.close(descriptor)
    _verify(disk, source, temporary)
    disk.rename(temporary, target)
    disk.sync_directory(target.parent)


def _verify(disk: Disk, source: Source, archive: Path) -> None:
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
        if magic != _MAGIC or version != ARCHIVE_VERSION:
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

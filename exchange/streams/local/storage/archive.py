"""Archived files: the bytes of a sealed segment, compressed in chunks, so that any place is read without the rest.

A chunk that nobody needs any more may be left out: whoever reads there is told so, and every offset stays what it was.
An archive is the chunks back to back, a table with a row for each, and a trailer.
"""

import struct
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

import zstandard

from exchange.streams.local.storage.committer import write_all
from exchange.streams.local.storage.disk import Disk
from exchange.streams.log_error import HistoryRemovedError, LogError

CHUNK_BYTES = 1024 * 1024
ARCHIVE_VERSION = 1
_MAGIC = b"ORDARCHV"
_ROW = struct.Struct("<QII")
_TRAILER = struct.Struct("<QIII8s")
_LEVEL = 3

Range = tuple[int, int]
"""From one byte of a file up to another."""


class Source(Protocol):
    """What is archived."""

    @property
    def size(self) -> int:
        """In bytes."""

    def read(self, offset: int, size: int) -> bytes:
        """At most `size` bytes from `offset` on."""


def write_archive(disk: Disk, source: Source, target: Path, keep: Sequence[Range]) -> None:
    """Archive the chunks of `source` that overlap the ranges of `keep`: verified and durable on return.

    Raises LogError when what is read back is not what was written; then `target` is not there.
    """
    size = source.size
    aside = target.with_suffix(".archiving")
    descriptor = disk.create(aside)
    rows = []
    place = 0
    try:
        for start in range(0, size, CHUNK_BYTES):
            if not any(first < start + CHUNK_BYTES and start < end for first, end in keep):
                rows.append(_ROW.pack(place, 0, 0))
                continue
            raw = source.read(start, CHUNK_BYTES)
            data = zstandard.compress(raw, _LEVEL)
            write_all(disk, descriptor, [data])
            rows.append(_ROW.pack(place, len(data), zlib.crc32(raw)))
            place += len(data)
        table = b"".join(rows)
        trailer = _TRAILER.pack(size, len(rows), zlib.crc32(table), ARCHIVE_VERSION, _MAGIC)
        write_all(disk, descriptor, [table, trailer])
        disk.sync(descriptor)
    finally:
        disk.close(descriptor)
    _verify(disk, source, aside)
    disk.rename(aside, target)
    disk.sync_directory(target.parent)


def _verify(disk: Disk, source: Source, archive: Path) -> None:
    written = Archive(disk, archive)
    for start in range(0, written.size, CHUNK_BYTES):
        if written.has(start) and written.read(start, CHUNK_BYTES) != source.read(start, CHUNK_BYTES):
            raise LogError(f"{archive}: differs at byte {start} from what it was made of")


class Archive:
    """An archive opened to read: what it was made of, by byte offsets of that file."""

    def __init__(self, disk: Disk, path: Path) -> None:
        """Raises LogError."""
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
    def whole(self) -> bool:
        """Whether nothing was left out."""
        return all(size for _, size, _ in self._rows)

    def has(self, offset: int) -> bool:
        """Whether the chunk that holds the byte at `offset` was kept."""
        return self._rows[offset // CHUNK_BYTES][1] > 0

    def read(self, offset: int, size: int) -> bytes:
        """At most `size` bytes from `offset` on, fewer before a chunk that was left out or is damaged.

        Raises LogError or HistoryRemovedError when `offset` itself lies in such a chunk.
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
            place, size, crc = self._rows[number]
            if not size:
                raise HistoryRemovedError(f"{self._path}: removed from byte {number * CHUNK_BYTES} on")
            try:
                # Streamed, because `decompress` allocates whatever size a damaged frame header states.
                raw = zstandard.ZstdDecompressor().decompressobj().decompress(self._disk.read(self._path, place, size))
            except zstandard.ZstdError:
                raw = b""
            if zlib.crc32(raw) != crc:
                raise LogError(f"{self._path}: damaged at byte {place}")
            self._chunk = (number, raw)
        return self._chunk[1]

"""One of the files that hold a partition's log in a backup.

A file has consecutive messages, and then a table of their batches, so that a reader need not scan it. Up to release
1.3, a partition had one file without a table. Such a file is scanned when it is opened.
"""

import os
import re
import struct
import zlib
from collections.abc import Iterator
from enum import IntEnum
from functools import cached_property
from io import BytesIO
from pathlib import Path
from typing import BinaryIO, NamedTuple

import msgspec
import zstandard

from exchange.runtime.times import LogTimeNs
from exchange.streams.api import LogError
from exchange.streams.jetstream.messages import NatsLogEntry, decode_attempt
from exchange.streams.jetstream.parts import is_index_entry

_NAME = re.compile(r"(?P<partition>[^.]+)(\.(?P<after>[0-9]{12}))?\.messages")
_MAGIC, _MAGIC_WITHOUT_TABLE = b"ORDNATS2", b"ORDNATS1"
_HEADER = struct.Struct("<qBI")
"""A message's time, kind and size."""
_FOOTER = struct.Struct("<II")
"""The table's size and CRC-32."""
_BATCH_MESSAGES, _BATCH_BYTES = 256, 64 * 1024
"""A batch ends with the message that reaches either limit."""


class MessageKind(IntEnum):
    """What a saved message holds, which decides its subject."""

    ATTEMPT = 1
    INDEX = 2
    FLOOR = 3


class SavedMessage(NamedTuple):
    """A message with the time that its first leader gave it."""

    sequence: int
    time: LogTimeNs
    kind: int
    data: bytes

    def parse(self) -> NatsLogEntry:
        """Return the entry that a reader of the restored log gets."""
        attempt = decode_attempt(self.data) if self.kind == MessageKind.ATTEMPT else None
        return NatsLogEntry(self.sequence, self.time, len(self.data), attempt, self.is_index)

    @property
    def is_index(self) -> bool:
        """Whether the message is an index entry or its head."""
        return self.kind == MessageKind.INDEX and is_index_entry(self.data)


class Batch(msgspec.Struct, array_like=True, gc=False):
    """The `count` messages after the sequence number `after`, which are read at once. An index entry is alone in one.

    `original` is the sequence number that the first has in the cluster, or 0 if it does not follow the floor there.
    """

    after: int
    offset: int
    original: int
    is_index: bool
    count: int = 0
    size: int = 0
    checksum: int = 0

    @property
    def last(self) -> int:
        """The sequence number of the last message."""
        return self.after + self.count


class Origin(msgspec.Struct, array_like=True, frozen=True):
    """The log that was saved. `floor` and `last` are sequence numbers in the cluster.

    `rechecked` is the saved message after which the next backup goes on to compare old messages with the cluster.
    """

    generation: int
    floor: int
    last: int
    rechecked: int = 0

    def continues(self, earlier: "Origin | None") -> bool:
        """Return whether this log is saved with the same sequence numbers as an earlier state of it."""
        return earlier is not None and (earlier.generation, earlier.floor) == (self.generation, self.floor)


class Table(msgspec.Struct, array_like=True):
    """Describes a file. `last` and `floor` are saved sequence numbers. Only a log's last file counts for `origin`."""

    last: int
    floor: int = 0
    batches: list[Batch] = []
    origin: Origin | None = None

    @property
    def end_offset(self) -> int:
        """The file offset that follows the last message."""
        return self.batches[-1].offset + self.batches[-1].size if self.batches else len(_MAGIC)

    def add(self, message: SavedMessage, original: int) -> bytes:
        """Note the next message, and return its bytes in the file."""
        encoded = _HEADER.pack(message.time, message.kind, len(message.data)) + message.data
        if message.is_index or not self._has_room(original):
            self.batches.append(Batch(self.last, self.end_offset, original, message.is_index))
        batch = self.batches[-1]
        batch.count += 1
        batch.size += len(encoded)
        batch.checksum = zlib.crc32(encoded, batch.checksum)
        self.last = message.sequence
        if message.kind == MessageKind.FLOOR:
            self.floor = message.sequence
        return encoded

    def _has_room(self, original: int) -> bool:
        if not self.batches:
            return False
        batch = self.batches[-1]
        is_full = batch.is_index or batch.count >= _BATCH_MESSAGES or batch.size >= _BATCH_BYTES
        return not is_full and bool(original) == bool(batch.original)


class SavedFileWriter:
    """Writes the messages that follow the sequence number `after`. `floor` is that of an earlier file's floor, or 0."""

    def __init__(self, file: BinaryIO, after: int, floor: int) -> None:
        self._file = file
        self.table = Table(after, floor)
        file.write(_MAGIC)

    def add(self, time: LogTimeNs, kind: int, data: bytes, original: int) -> None:
        """Write the next message."""
        self._file.write(self.table.add(SavedMessage(self.table.last + 1, time, kind, data), original))

    def finish(self, origin: Origin | None) -> None:
        """Write the table."""
        self.table.origin = origin
        encoded = zstandard.compress(msgspec.msgpack.encode(self.table))
        self._file.write(encoded + _FOOTER.pack(len(encoded), zlib.crc32(encoded)))


class SavedFile:
    """Reads the messages that follow the sequence number `after`. Raises LogError if they are damaged, and OSError."""

    def __init__(self, path: Path, after: int) -> None:
        self.path = path
        self.after = after

    @cached_property
    def table(self) -> Table:
        """The table, which is read on first use."""
        with self.path.open("rb") as file:
            magic = file.read(len(_MAGIC))
            if magic == _MAGIC:
                return self._read_table(file)
            if magic != _MAGIC_WITHOUT_TABLE:
                raise LogError(f"{self.path}: not a log that this release can read")
            table = Table(self.after)
            for message in self._split(file, self.after):
                table.add(message, 0)
            return table

    def _read_table(self, file: BinaryIO) -> Table:
        end = file.seek(-_FOOTER.size, os.SEEK_END)
        size, checksum = _FOOTER.unpack(file.read(_FOOTER.size))
        file.seek(max(0, end - size))
        if not 0 < size <= end or zlib.crc32(encoded := file.read(size)) != checksum:
            raise LogError(f"{self.path}: its end is damaged or missing")
        return msgspec.msgpack.decode(zstandard.decompress(encoded), type=Table)

    def read(self, batch: Batch) -> list[SavedMessage]:
        """Return the messages of one of the table's batches."""
        with self.path.open("rb", buffering=0) as file:
            data = os.pread(file.fileno(), batch.size, batch.offset)
        if zlib.crc32(data) != batch.checksum:
            raise self.damage_error(batch.after + 1)
        return list(self._split(BytesIO(data), batch.after))

    def _split(self, file: BinaryIO, sequence: int) -> Iterator[SavedMessage]:
        while header := file.read(_HEADER.size):
            sequence += 1
            if len(header) < _HEADER.size:
                raise self.damage_error(sequence)
            time, kind, size = _HEADER.unpack(header)
            if len(data := file.read(size)) < size:
                raise self.damage_error(sequence)
            yield SavedMessage(sequence, time, kind, data)

    def damage_error(self, sequence: int) -> LogError:
        """Build the error for a message that cannot be read."""
        return LogError(f"{self.path}: message {sequence} is damaged")


def name_file(partition: str, after: int) -> str:
    """Return the name of the file with the messages that follow a sequence number."""
    return f"{partition}.{after:012}.messages" if after else f"{partition}.messages"


def list_saved_files(directory: Path) -> dict[str, list[SavedFile]]:
    """Return the files of each partition in order, without opening them. Raises OSError."""
    matches = filter(None, (_NAME.fullmatch(path.name) for path in directory.iterdir()))
    files: dict[str, list[SavedFile]] = {}
    for partition, after, name in sorted((it["partition"], int(it["after"] or 0), it[0]) for it in matches):
        files.setdefault(partition, []).append(SavedFile(directory / name, after))
    return files

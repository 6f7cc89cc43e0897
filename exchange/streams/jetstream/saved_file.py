"""One of the files that hold a partition's log in a backup.

A file has consecutive messages, followed by a table of their batches, so that a reader need not scan the file. Up to
release 1.3, a partition had one file without a table. Such a file is scanned when it is opened.

A backup renumbers the messages (see `saved_log.py`). Sequence numbers in this module are the backup's own, unless they
are said to be the cluster's.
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
"""The header before each message in a file: its time, its kind and its size."""
_FOOTER = struct.Struct("<II")
"""The last bytes of a file: the size and the CRC-32 of its table."""
_BATCH_MESSAGES, _BATCH_BYTES = 256, 64 * 1024
"""The size limits of a batch. The message that reaches either limit is the batch's last."""


class MessageKind(IntEnum):
    """What a saved message holds, which decides its subject."""

    ATTEMPT = 1
    INDEX = 2
    FLOOR = 3


class SavedMessage(NamedTuple):
    """A message in a backup. `time` is its original timestamp, which is preserved through every restore."""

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
    """A group of messages that are read together: the `count` messages after the sequence number `after`.

    An index entry always has a batch to itself. `original` is the sequence number that the batch's first message had in
    the cluster. `original` is 0 for the floor and for the messages below the floor.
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
    """Identifies the cluster's log that was saved.

    `floor` and `last` are the cluster's sequence numbers of the floor and of the last saved message.

    Each backup compares some of the previously saved messages with the cluster. `rechecked` is the sequence number, in
    the backup, after which the next backup continues that comparison.
    """

    generation: int
    floor: int
    last: int
    rechecked: int = 0

    def continues(self, earlier: "Origin | None") -> bool:
        """Return whether this backup can reuse the files of an earlier one.

        It cannot after a restore or a rise of the floor, because both change the numbering of the saved messages.
        """
        return earlier is not None and (earlier.generation, earlier.floor) == (self.generation, self.floor)


class Table(msgspec.Struct, array_like=True):
    """The table at the end of a file.

    `last` is the sequence number of the file's last message. `floor` is the sequence number of the log's floor, or 0 if
    the log has none. `origin` is valid only in a log's last file.
    """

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
    """Writes one file, with the messages that follow the sequence number `after`.

    `floor` is the sequence number of the log's floor if an earlier file contains it, and otherwise 0.
    """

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
    """Reads one file, whose messages follow the sequence number `after`. Raises LogError for damage, or OSError."""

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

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
"""The size at which a batch is full, in messages and in bytes. It ends with the message that reaches either limit."""


class MessageKind(IntEnum):
    """The type of a saved message. A restore uses it to choose the NATS subject on which to publish the message."""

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
        """Decode the message into a log entry.

        Unlike `NatsLogReader.parse`, this never sets `is_malformed`, and `size` is always the size of this one message.
        """
        attempt = decode_attempt(self.data) if self.kind == MessageKind.ATTEMPT else None
        return NatsLogEntry(self.sequence, self.time, len(self.data), attempt, self.is_index)

    @property
    def is_index(self) -> bool:
        """Whether the message is an index entry, or the head that lists the parts of a split index entry."""
        return self.kind == MessageKind.INDEX and is_index_entry(self.data)


class Batch(msgspec.Struct, array_like=True, gc=False):
    """Describes consecutive messages of a file, which are read and checksummed as one unit.

    The batch has the `count` messages after the sequence number `after`. An index entry always has a batch to itself.

    A backup renumbers its messages. `original` is the sequence number that the batch's first message had in the
    cluster. It is 0 for the messages that store the retention floor, and for the messages before those. It is also 0
    throughout a file that has no stored table.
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
    """Describes the cluster's log that a backup was taken from, and how much of that log the backup has.

    `generation` is the cluster generation, which changes with each restore or move. `floor` is the sequence number
    below which retention removes messages, and `last` is that of the last saved message. Both are in the cluster's
    numbering.

    Each incremental backup also spot-checks a few older saved messages against the cluster. The next backup continues
    that check after the sequence number `rechecked`, which is in the backup's own numbering.
    """

    generation: int
    floor: int
    last: int
    rechecked: int = 0

    def continues(self, earlier: Origin | None) -> bool:
        """Return whether this backup can reuse the files of an earlier backup.

        It cannot if the cluster has been restored since then, or if retention has raised the floor. Either event
        changes the sequence numbers that the messages get in a backup.
        """
        return earlier is not None and (earlier.generation, earlier.floor) == (self.generation, self.floor)


class Table(msgspec.Struct, array_like=True):
    """The table of contents at the end of a backup file. It lists the file's batches of messages.

    `last` is the sequence number of the file's last message. `floor` is the sequence number of the message that stores
    the retention floor, or 0 if there is none. That message can be in an earlier file. `origin` is valid only in the
    last file of a log.
    """

    last: int
    floor: int = 0
    batches: list[Batch] = []
    origin: Origin | None = None

    @property
    def end_offset(self) -> int:
        """The file offset at which the last message ends."""
        return self.batches[-1].offset + self.batches[-1].size if self.batches else len(_MAGIC)

    def add(self, message: SavedMessage, original: int) -> bytes:
        """Add the next message to the table, and return the bytes that the caller must write to the file.

        If the message starts a new batch, `original` is stored as `Batch.original`.
        """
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
    """Writes one file of a backup. The file's first message gets the sequence number `after + 1`.

    `floor` is the sequence number of the message that stores the log's retention floor, if an earlier file has that
    message. Otherwise `floor` is 0.
    """

    def __init__(self, file: BinaryIO, after: int, floor: int) -> None:
        self._file = file
        self.table = Table(after, floor)
        file.write(_MAGIC)

    def add(self, time: LogTimeNs, kind: int, data: bytes, original: int) -> None:
        """Write the next message."""
        self._file.write(self.table.add(SavedMessage(self.table.last + 1, time, kind, data), original))

    def finish(self, origin: Origin | None) -> None:
        """Complete the file by writing its table of contents."""
        self.table.origin = origin
        encoded = zstandard.compress(msgspec.msgpack.encode(self.table))
        self._file.write(encoded + _FOOTER.pack(len(encoded), zlib.crc32(encoded)))


class SavedFile:
    """Reads one file of a backup. The file's first message has the sequence number `after + 1`.

    The methods raise LogError if the file is damaged, and OSError if it cannot be read.
    """

    def __init__(self, path: Path, after: int) -> None:
        self.path = path
        self.after = after

    @cached_property
    def table(self) -> Table:
        """The file's table of contents, which is read on first use."""
        # With the default buffer of 128 KiB, reading the magic number would read that much of every file of a backup.
        with self.path.open("rb", buffering=8192) as file:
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
    """Return the name of the backup file whose first message has the sequence number `after + 1`."""
    return f"{partition}.{after:012}.messages" if after else f"{partition}.messages"


def list_saved_files(directory: Path) -> dict[str, list[SavedFile]]:
    """Return the files of each partition in order, without opening them. Raises OSError."""
    matches = filter(None, (_NAME.fullmatch(path.name) for path in directory.iterdir()))
    files: dict[str, list[SavedFile]] = {}
    for partition, after, name in sorted((it["partition"], int(it["after"] or 0), it[0]) for it in matches):
        files.setdefault(partition, []).append(SavedFile(directory / name, after))
    return files

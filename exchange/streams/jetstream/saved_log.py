"""A partition's log as a file in a backup, and the `History` of such files.

The file has the messages that a restore stores, each with its original time. Their sequence numbers count from 1
without a gap, because a server assigns no others. Retention leaves gaps, so `SavedLogWriter` renumbers the messages
that it has spared, and writes a floor and index entries that refer to the new numbers. No position or time changes.
The file has no excerpts. The indexers write new ones after a restore.
"""

import struct
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from enum import IntEnum
from itertools import chain, islice
from pathlib import Path
from typing import BinaryIO, NamedTuple

from msgspec.structs import replace

from ordinal.exchange.streams.api import LogError, Progress, ReadRun, ignore_progress
from ordinal.exchange.streams.jetstream.fold import (
    PartitionFold,
    copy_fold,
    decode_index_entry,
    encode_index_entry,
    place_records,
)
from ordinal.exchange.streams.jetstream.history import FoldedHistory
from ordinal.exchange.streams.jetstream.log_reader import Floor, StreamCursor, decode_floor, encode_floor
from ordinal.exchange.streams.jetstream.messages import Append, NatsLogEntry, decode_attempt, encode_attempt
from ordinal.exchange.streams.jetstream.parts import (
    ENVELOPE_BYTES,
    PART,
    Head,
    decode_head,
    encode_head,
    is_index_entry,
    join_parts,
    split_into_parts,
)
from ordinal.exchange.streams.jetstream.publication import MESSAGE_BYTES
from ordinal.runtime.times import LogTimeNs

SUFFIX = ".messages"
_MAGIC = b"ORDNATS1"
_HEADER = struct.Struct("<qBI")
"""A message's time, kind and size."""
_BATCH_MESSAGES = 64
"""The number of messages that are read at once. A reader keeps the file offset of each such batch."""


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


class SavedLogWriter:
    """Writes a log that has `floor`. `spared` are the attempts up to the floor that are still needed, in order."""

    def __init__(self, file: BinaryIO, floor: Floor, spared: Sequence[NatsLogEntry]) -> None:
        self._file = file
        self._fold = PartitionFold(floor.fold.partition)
        file.write(_MAGIC)
        if floor.fold.sequence:
            for entry in spared:
                assert entry.attempt is not None
                self._write(entry.time, MessageKind.ATTEMPT, encode_attempt(entry.attempt))
            renumbered = _renumber(floor, [entry.sequence for entry in spared])
            self._fold, time = renumbered.fold, floor.fold.clock.reading
            first, *parts = _split(encode_floor(renumbered), self._fold.sequence)
            self._write(time, MessageKind.FLOOR, first)
            self._add_to_index(time, parts)

    def add(self, entry: NatsLogEntry) -> None:
        """Write the next entry after the floor."""
        if entry.attempt is not None:
            self._write(entry.time, MessageKind.ATTEMPT, encode_attempt(entry.attempt))
            self._fold.apply(replace(entry, sequence=self._fold.sequence + 1))
        elif entry.is_index:
            self._add_to_index(entry.time, _split(encode_index_entry(self._fold), self._fold.sequence + 1))
        else:
            self._add_to_index(entry.time, [PART])  # only its time counts

    def _add_to_index(self, time: LogTimeNs, messages: Sequence[bytes]) -> None:
        for data in messages:
            self._write(time, MessageKind.INDEX, data)
            self._fold.apply(SavedMessage(self._fold.sequence + 1, time, MessageKind.INDEX, data).parse())

    def _write(self, time: LogTimeNs, kind: MessageKind, data: bytes) -> None:
        self._file.write(_HEADER.pack(time, kind, len(data)) + data)


def _split(content: bytes, sequence: int) -> list[bytes]:
    """Return the messages, from `sequence` on, of an index entry or a floor: itself, or a head and then its parts."""
    parts = split_into_parts(content, MESSAGE_BYTES + ENVELOPE_BYTES)  # the least that a restore requires of a server
    head = Head(list(range(sequence + 1, sequence + 1 + len(parts))), len(content))
    return [encode_head(head), *parts] if parts else [content]


def _renumber(floor: Floor, spared: Sequence[int]) -> Floor:
    """Return the floor of a log that consists of the messages numbered `spared`, followed by that floor."""
    fold = copy_fold(floor.fold)
    fold.sequence = len(spared) + 1
    fold.placements = [replace(it, sequence=bisect_right(spared, it.sequence)) for it in fold.placements]
    for by_token in fold.first_fenced.values():
        by_token.update({token: bisect_left(spared, first) + 1 for token, first in by_token.items()})
    tails = {name: StreamCursor(bisect_right(spared, it.sequence), it.state) for name, it in floor.tails.items()}
    return Floor(fold, tails)


class SavedLog:
    """Reads one file. `length` is its number of messages. Raises LogError if it is damaged, and OSError."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.floor = Floor(PartitionFold(path.stem))
        self.length = 0
        self._offsets = [len(_MAGIC)]
        self._index_sequences: list[int] = []
        floor_sequence = 0
        with path.open("rb") as file:
            if file.read(len(_MAGIC)) != _MAGIC:
                raise LogError(f"{path}: not a log that this release can read")
            for message in self._read_file(file, 0):
                self.length = message.sequence
                if self.length % _BATCH_MESSAGES == 0:
                    self._offsets.append(file.tell())
                if message.is_index:
                    self._index_sequences.append(message.sequence)
                elif message.kind == MessageKind.FLOOR:
                    floor_sequence = message.sequence
        if floor_sequence:
            floor = decode_floor(self._read_joined(floor_sequence))
            if floor is None or (floor.fold.partition, floor.fold.sequence) != (path.stem, floor_sequence):
                raise self._damage_error(floor_sequence)
            self.floor = floor

    def _read_file(self, file: BinaryIO, sequence: int) -> Iterator[SavedMessage]:
        while header := file.read(_HEADER.size):
            sequence += 1
            if len(header) < _HEADER.size:
                raise self._damage_error(sequence)
            time, kind, size = _HEADER.unpack(header)
            if len(data := file.read(size)) < size:
                raise self._damage_error(sequence)
            yield SavedMessage(sequence, time, kind, data)

    def _damage_error(self, sequence: int) -> LogError:
        return LogError(f"{self.path}: message {sequence} is damaged")

    def read(self, sequence: int, count: int = _BATCH_MESSAGES) -> list[SavedMessage]:
        """Return up to `count` of the messages after `sequence`, which must not exceed `length`."""
        batch, skipped = divmod(sequence, _BATCH_MESSAGES)
        with self.path.open("rb") as file:
            file.seek(self._offsets[batch])
            return list(islice(self._read_file(file, sequence - skipped), skipped, skipped + count))

    def read_batches(self, sequence: int) -> Iterator[list[SavedMessage]]:
        """Yield all messages after `sequence`."""
        while messages := self.read(sequence):
            yield messages
            sequence = messages[-1].sequence

    def _read_joined(self, sequence: int) -> bytes:
        """Return the content of an index entry or a floor."""
        data = self.read(sequence - 1, 1)[0].data
        if (head := decode_head(data)) is None:
            return data
        parts = self.read(sequence, len(head.sequences))
        if [part.sequence for part in parts] != head.sequences:
            raise self._damage_error(sequence)
        return join_parts([part.data for part in parts])

    def read_below_floor(self) -> Iterator[ReadRun]:
        """Yield the records of the permanent streams that precede the floor."""
        messages = chain.from_iterable(self.read_batches(0))
        for placement in self.floor.fold.placements:
            attempt = next((it.parse().attempt for it in messages if it.sequence == placement.sequence), None)
            if not isinstance(attempt, Append):
                raise self._damage_error(placement.sequence)
            yield from place_records(attempt, placement.count, placement.position, placement.sequencing_time)

    def find_fold(self, accepts: Callable[[PartitionFold], bool] = lambda _: True) -> PartitionFold:
        """Do what `NatsLogReader.find_fold` does."""
        if self.floor.fold.sequence and not accepts(self.floor.fold):
            raise self.floor.removed_error()
        accepted = bisect_left(self._index_sequences, True, key=lambda it: not accepts(self._read_index_entry(it)))
        if not accepted:
            return copy_fold(self.floor.fold)
        return self._read_index_entry(self._index_sequences[accepted - 1])

    def _read_index_entry(self, sequence: int) -> PartitionFold:
        if (fold := decode_index_entry(self._read_joined(sequence))) is None:
            raise self._damage_error(sequence)
        return fold

    def fold_to_end(self, *, trusts_index: bool, progress: Progress = ignore_progress) -> PartitionFold:
        """Return the state after the last message. Unless it `trusts_index`, check every message after the floor."""
        fold = self.find_fold() if trusts_index else copy_fold(self.floor.fold)
        for messages in self.read_batches(fold.sequence):
            for message in messages:
                entry = message.parse()
                if entry.is_index:
                    is_intact = _is_same_state(self._read_index_entry(message.sequence), fold)
                elif entry.attempt is None:
                    is_intact = message.kind == MessageKind.INDEX
                else:
                    is_intact = entry.attempt.partition == fold.partition
                if not is_intact:
                    raise self._damage_error(message.sequence)
                fold.apply(entry)
            progress(f"checking {fold.partition}", fold.sequence, self.length)
        return fold


def _is_same_state(saved: PartitionFold, fold: PartitionFold) -> bool:
    """Return whether an index entry has the state `fold`. One of release 1.2 also has the trimmed placements."""
    placements = [it for it in saved.placements if it.position >= fold.placed_from]
    return replace(saved, placements=placements, placed_from=max(saved.placed_from, fold.placed_from)) == fold


def open_saved_logs(directory: Path) -> dict[str, SavedLog]:
    """Open the logs in a directory, by partition. Raises LogError or OSError."""
    # On some file systems, macOS keeps a file's attributes in "._NAME".
    return {path.stem: SavedLog(path) for path in sorted(directory.glob(f"[!.]*{SUFFIX}"))}


class SavedHistory(FoldedHistory):
    """The `History` of the logs in a directory. It needs no server."""

    def __init__(self, directory: Path) -> None:
        self._logs = open_saved_logs(directory)
        super().__init__(self._logs)
        self._set_view({name: log.fold_to_end(trusts_index=True) for name, log in self._logs.items()})

    def refresh(self) -> None:
        """Do nothing, because a backup does not grow."""

    def _fetch_floor(self, partition: str) -> Floor:
        return self._logs[partition].floor

    def _read_startup_stream(self, partition: str, stream: str, first: int, end: int) -> Iterator[ReadRun]:
        log = self._logs[partition]
        end_at_floor = log.floor.fold.end_of(stream)
        if first < end_at_floor:
            yield from (run for run in log.read_below_floor() if run.stream == stream)
        if end > end_at_floor:
            yield from self._read_stream(partition, stream, max(first, end_at_floor), end)

    def _find_fold(self, partition: str, accepts: Callable[[PartitionFold], bool]) -> PartitionFold:
        return self._logs[partition].find_fold(accepts)

    def _read_batches(self, partition: str, sequence: int) -> Iterator[list[NatsLogEntry]]:
        for messages in self._logs[partition].read_batches(sequence):
            yield [message.parse() for message in messages]

"""Writes a partition's log to the files of a backup, and reads those files without a NATS server.

The files contain exactly the messages that a restore will publish, each with its original timestamp. A server numbers
the messages of a new log from 1 without gaps, so the files must number them in the same way. But retention leaves gaps
in the source log. `SavedLogWriter` therefore renumbers the messages. Index entries and the retention floor contain
sequence numbers, so it rewrites those too. No record's position or time changes.

Excerpts are not saved, because they only cache other messages. The indexers write new ones after a restore.

A file never changes, so the next backup can reuse the old files and add new ones (decision 267).
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Container, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack
from functools import cache
from itertools import chain, islice
from pathlib import Path
from typing import BinaryIO

from msgspec.structs import replace

from exchange.runtime.times import LogTimeNs
from exchange.streams.api import LogError, Progress, ReadRun, ignore_progress
from exchange.streams.jetstream.fold import (
    PartitionFold,
    copy_fold,
    decode_index_entry,
    encode_index_entry,
    place_records,
)
from exchange.streams.jetstream.history import FoldedHistory
from exchange.streams.jetstream.log_reader import Floor, StreamCursor, decode_floor, encode_floor
from exchange.streams.jetstream.messages import Append, NatsLogEntry, encode_attempt
from exchange.streams.jetstream.parts import (
    ENVELOPE_BYTES,
    PART,
    Head,
    decode_head,
    encode_head,
    join_parts,
    split_into_parts,
)
from exchange.streams.jetstream.publication import MESSAGE_BYTES
from exchange.streams.jetstream.saved_file import (
    Batch,
    MessageKind,
    Origin,
    SavedFile,
    SavedFileWriter,
    SavedMessage,
    list_saved_files,
    name_file,
)

FILE_BYTES = 32 * 1024 * 1024
"""The size at which a backup file is full. The next message starts a new file."""
SMALL_FILE_BYTES = 256 * 1024
"""The minimum size that the last file of a backup must have for the next backup to reuse it.

If the file is smaller, the next backup copies its messages into a new file, and appends to that. Without this rule,
frequent backups would leave many small files.
"""

CreateFile = Callable[[str], AbstractContextManager[BinaryIO]]
"""A function that creates a file of the given name in the backup's directory of saved logs."""


class SavedLogWriter:
    """Writes one partition's log to the files of a backup.

    Call `begin` or `resume` first, then `add` for each entry, and then `finish`. Always call `close`, even after an
    error.
    """

    _file: SavedFileWriter

    def __init__(self, partition: str, create_file: CreateFile) -> None:
        self._create_file = create_file
        self._fold = PartitionFold(partition)
        self._opened = ExitStack()

    def begin(self, floor: Floor, spared: Sequence[NatsLogEntry]) -> None:
        """Start a full backup of the log, by writing the retained messages below `floor`, and then `floor` itself.

        `spared` has those messages in log order. Retention has kept them because they are still needed.
        """
        self._open_file(0, 0)
        if floor.fold.sequence:
            for entry in spared:
                assert entry.attempt is not None
                self._write(entry.time, MessageKind.ATTEMPT, encode_attempt(entry.attempt), 0)
            renumbered = _renumber(floor, [entry.sequence for entry in spared])
            self._fold, time = renumbered.fold, floor.fold.clock.reading
            first, *parts = _split(encode_floor(renumbered), self._fold.sequence)
            self._write(time, MessageKind.FLOOR, first, 0)
            self._add_to_index(time, parts, 0)

    def resume(self, previous: SavedLog) -> list[Path]:
        """Start an incremental backup that continues `previous`.

        Return the files of `previous` that are reused. The caller must add them to the new backup.
        """
        self._fold, last = previous.fold_to_end(), previous.files[-1]
        if last.table.end_offset >= SMALL_FILE_BYTES:
            self._open_file(previous.length, last.table.floor)
            return [file.path for file in previous.files]
        self._open_file(last.after, last.table.floor)
        for batch in last.table.batches:
            for message in last.read(batch):
                self._file.add(message.time, message.kind, message.data, batch.original)
        return [file.path for file in previous.files[:-1]]

    def add(self, entry: NatsLogEntry) -> None:
        """Write the next entry of the source log. The entry must be above the retention floor."""
        if entry.attempt is not None:
            self._write(entry.time, MessageKind.ATTEMPT, encode_attempt(entry.attempt), entry.sequence)
            self._fold.apply(replace(entry, sequence=self._fold.sequence + 1))
        elif entry.is_index:
            messages = _split(encode_index_entry(self._fold), self._fold.sequence + 1)
            self._add_to_index(entry.time, messages, entry.sequence)
        else:
            # A restore does not need the content of this message: it is a floor, an excerpt, a part of a split message,
            # or malformed. But its timestamp advances the fold's clock, so save an empty placeholder with the same
            # timestamp.
            self._add_to_index(entry.time, [PART], entry.sequence)

    def finish(self, origin: Origin) -> None:
        """Complete the last file."""
        self._file.finish(origin)

    def close(self) -> None:
        """Close the current file."""
        self._opened.close()

    def _add_to_index(self, time: LogTimeNs, messages: Sequence[bytes], original: int) -> None:
        for data in messages:
            self._write(time, MessageKind.INDEX, data, original)
            self._fold.apply(SavedMessage(self._fold.sequence + 1, time, MessageKind.INDEX, data).parse())

    def _write(self, time: LogTimeNs, kind: MessageKind, data: bytes, original: int) -> None:
        if (table := self._file.table).end_offset >= FILE_BYTES:
            self._file.finish(None)
            self.close()
            self._open_file(table.last, table.floor)
        self._file.add(time, kind, data, original)

    def _open_file(self, after: int, floor: int) -> None:
        file = self._opened.enter_context(self._create_file(name_file(self._fold.partition, after)))
        self._file = SavedFileWriter(file, after, floor)


def _split(content: bytes, sequence: int) -> list[bytes]:
    """Split an encoded index entry or floor into messages, of which the first will be stored at `sequence`.

    If `content` fits in one message, return only that message. Otherwise return a head message that lists the sequence
    numbers of the parts, followed by the parts.
    """
    # The `max_payload` of the server that will get the restore is not known yet. So size the parts for the smallest
    # `max_payload` that a restore accepts.
    parts = split_into_parts(content, MESSAGE_BYTES + ENVELOPE_BYTES)
    head = Head(list(range(sequence + 1, sequence + 1 + len(parts))), len(content))
    return [encode_head(head), *parts] if parts else [content]


def _renumber(floor: Floor, spared: Sequence[int]) -> Floor:
    """Return a copy of `floor` in which the cluster's sequence numbers are translated to the backup's.

    `spared` has the cluster's sequence numbers of the messages that are kept below the floor. The backup numbers these
    messages from 1, and stores the floor next. For example, if `spared` is [7, 40], these messages become 1 and 2, and
    the floor becomes 3.
    """
    fold = copy_fold(floor.fold)
    fold.sequence = len(spared) + 1
    fold.placements = [replace(it, sequence=bisect_right(spared, it.sequence)) for it in fold.placements]
    for by_token in fold.first_fenced.values():
        by_token.update({token: bisect_left(spared, first) + 1 for token, first in by_token.items()})
    tails = {name: StreamCursor(bisect_right(spared, it.sequence), it.state) for name, it in floor.tails.items()}
    return Floor(fold, tails)


class SavedLog:
    """Reads one partition's log from the files of a backup. `length` is the number of messages in the log.

    The methods raise LogError if a file is damaged, and OSError if it cannot be read.
    """

    def __init__(self, partition: str, files: Sequence[SavedFile]) -> None:
        table = files[-1].table
        self.files = files
        self.length = table.last
        self.origin = table.origin
        """Identifies the cluster's log that was backed up. It is None in a backup made by release 1.3 or earlier."""
        self.floor = Floor(PartitionFold(partition))
        if table.floor:
            floor = decode_floor(self._read_joined(table.floor))
            if floor is None or (floor.fold.partition, floor.fold.sequence) != (partition, table.floor):
                raise self._damage_error(table.floor)
            self.floor = floor

    def locate(self, sequence: int) -> tuple[SavedFile, Batch]:
        """Return the file and the batch that contain the message at `sequence`."""
        file = self.files[bisect_left(self.files, sequence, key=lambda it: it.after) - 1]
        batches = file.table.batches
        index = bisect_left(batches, sequence, key=lambda it: it.last)
        if index == len(batches) or batches[index].after >= sequence:
            raise LogError(f"{file.path.parent}: no file has message {sequence} of {self.floor.fold.partition}")
        return file, batches[index]

    def _damage_error(self, sequence: int) -> LogError:
        return self.locate(sequence)[0].damage_error(sequence)

    def read(self, sequence: int, count: int) -> list[SavedMessage]:
        """Return up to `count` of the messages after `sequence`."""
        return list(islice(chain.from_iterable(self.read_batches(sequence)), count))

    def read_batches(self, sequence: int) -> Iterator[list[SavedMessage]]:
        """Yield all messages after `sequence`."""
        while sequence < self.length:
            file, batch = self.locate(sequence + 1)
            yield file.read(batch)[sequence - batch.after :]
            sequence = batch.last

    def _read_joined(self, sequence: int) -> bytes:
        """Return the bytes of the index entry or floor at `sequence`, reassembled from its parts if it is split."""
        data = self.read(sequence - 1, 1)[0].data
        if (head := decode_head(data)) is None:
            return data
        parts = self.read(sequence, len(head.sequences))
        if [part.sequence for part in parts] != head.sequences:
            raise self._damage_error(sequence)
        return join_parts([part.data for part in parts])

    def read_below_floor(self) -> Iterator[ReadRun]:
        """Yield the records of the permanent streams that are below the retention floor."""
        messages = chain.from_iterable(self.read_batches(0))
        for placement in self.floor.fold.placements:
            attempt = next((it.parse().attempt for it in messages if it.sequence == placement.sequence), None)
            if not isinstance(attempt, Append):
                raise self._damage_error(placement.sequence)
            yield from place_records(attempt, placement.count, placement.position, placement.sequencing_time)

    def find_fold(self, accepts: Callable[[PartitionFold], bool] = lambda _: True) -> PartitionFold:
        """Return the fold of the last index entry for which `accepts` is true, or the floor's fold if there is none.

        This is a binary search, so `accepts` must be true up to some point in the log, and false after that point.
        Raises HistoryRemovedError if the point is below the retention floor.
        """
        if self.floor.fold.sequence and not accepts(self.floor.fold):
            raise self.floor.removed_error()
        is_rejected = cache(lambda entry: bool(entry) and not accepts(self._read_index_entry(entry)))
        sequences = range(1, self.length + 1)
        return self._find_fold_at(bisect_left(sequences, True, key=lambda it: is_rejected(self._find_index_entry(it))))

    def _find_fold_at(self, sequence: int) -> PartitionFold:
        """Return the fold of the last index entry at or before `sequence`, or the floor's fold if there is none."""
        entry = self._find_index_entry(sequence)
        return self._read_index_entry(entry) if entry else copy_fold(self.floor.fold)

    def _find_index_entry(self, sequence: int) -> int:
        """Return the sequence number of the last index entry at or before `sequence`, or 0 if there is none."""
        while sequence > self.floor.fold.sequence:
            _, batch = self.locate(sequence)
            if batch.is_index:
                return batch.last
            sequence = batch.after
        return 0

    def _read_index_entry(self, sequence: int) -> PartitionFold:
        if (fold := decode_index_entry(self._read_joined(sequence))) is None:
            raise self._damage_error(sequence)
        return fold

    def fold_to_end(self) -> PartitionFold:
        """Return the partition's fold after the log's last message."""
        return self._fold_from(self.length, ignore_progress)

    def verify(self, progress: Progress = ignore_progress, trusted: Container[Path] = ()) -> PartitionFold:
        """Check the messages above the retention floor for damage, and return the fold after the last message.

        To save time, the check skips ahead to the first file that is not in `trusted`.
        """
        return self._fold_from(next((it.after for it in self.files if it.path not in trusted), self.length), progress)

    def _fold_from(self, sequence: int, progress: Progress) -> PartitionFold:
        fold = self._find_fold_at(sequence)
        first = fold.sequence
        for messages in self.read_batches(first):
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
            progress(f"checking {fold.partition}", fold.sequence - first, self.length - first)
        return fold


def _is_same_state(saved: PartitionFold, fold: PartitionFold) -> bool:
    """Return whether `saved`, the fold stored in an index entry, equals `fold`, which was computed from the messages.

    A fold has a list of placements, which say where the records of permanent streams are stored. `fold` drops its
    oldest placements, but release 1.2 kept them all in its index entries. So the comparison ignores the placements that
    `fold` has dropped.
    """
    placements = [it for it in saved.placements if it.position >= fold.placed_from]
    return replace(saved, placements=placements, placed_from=max(saved.placed_from, fold.placed_from)) == fold


def open_saved_logs(directory: Path) -> dict[str, SavedLog]:
    """Open each partition's log in a backup's directory, and return them by partition. Raises LogError or OSError."""
    return {partition: SavedLog(partition, files) for partition, files in list_saved_files(directory).items()}


class SavedHistory(FoldedHistory):
    """Reads the records of a backup through the `History` interface, directly from its files and without a server."""

    def __init__(self, directory: Path) -> None:
        self._logs = open_saved_logs(directory)
        super().__init__(self._logs)
        self._set_view({name: log.fold_to_end() for name, log in self._logs.items()})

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

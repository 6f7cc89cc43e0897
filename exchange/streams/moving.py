"""The interfaces that an engine implements for a move, which continues a venue's log elsewhere (decision 275).

A move reads the records of the old log, the **source**, and appends them to a new log, the **copy**. No position, time
or payload changes. A venue can start on the copy only after the move has retired the source, so it can never run on
both. Both logs store the same `MoveNote`, by which an interrupted move recognizes its own copy.

Retention may have removed the oldest records of a partition. The position where the removed part ends is the
partition's **floor**.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import NamedTuple, Protocol

import msgspec

from exchange.records.positions import End, StreamEnd, StreamPosition
from exchange.runtime.times import LogTimeNs, UtcNs
from exchange.streams.api import History, LogError, Progress, ReadRun, StoredPartition

MOVE_GUIDE = "docs/venue/move.md"
INCOMPLETE_COPY = f"is being filled by a move, which is not complete; repeat ordinal move ({MOVE_GUIDE})"

PartitionRun = tuple[str, ReadRun]
"""A run, and the name of its partition."""


class CopyTakenError(LogError):
    """Another `ordinal move` has continued or completed the copy since this process claimed it."""


class DamagedCopyError(LogError):
    """A part of the copy has become unreadable."""


@contextmanager
def blame_copy() -> Iterator[None]:
    """Turn a lasting error of a read of the copy into DamagedCopyError. Its remedy differs from that for a live log."""
    try:
        yield
    except LogError as error:
        if error.retryable:
            raise
        raise DamagedCopyError(str(error)) from error


class MoveNote(msgspec.Struct, frozen=True):
    """Identifies one move by a random `id`. `destination` tells an operator where the venue has gone.

    In a copy's note, `verified` is the end up to which each partition has been read back and compared with the source.
    It is None until `LogCopy.begin` has returned. `checked_at` is when the last check of the whole copy began, if that
    found no damage.

    A copy gets a new ID before each attempt to retire its source, and the retired source stores that ID. An older
    snapshot of the copy's disk lacks the ID, so the move cannot be completed on such a snapshot by mistake.
    `earlier_ids` are the IDs that the copy had before.
    """

    id: str
    destination: str
    verified: dict[str, End] | None = None
    earlier_ids: tuple[str, ...] = ()
    checked_at: UtcNs | None = None

    def completes(self, retirement: MoveNote) -> bool:
        """Return whether `retirement`, the note of a retired source, refers to the copy that has this note.

        An earlier ID counts too, because two attempts to retire the source may have overlapped.
        """
        return retirement.id in (self.id, *self.earlier_ids)


def encode_note(note: MoveNote) -> str:
    """Encode a note as JSON."""
    return msgspec.json.encode(note).decode()


def decode_note(text: str | bytes) -> MoveNote:
    """Decode a note. Raises LogError if it is damaged."""
    try:
        return msgspec.json.decode(text, type=MoveNote)
    except msgspec.DecodeError as error:
        raise LogError(f"the note of a move is damaged: {text!r}") from error


def explain_retired(note: MoveNote) -> str:
    """Return the error message for a retired log. The caller puts the log's name in front."""
    remedy = f"use that config, and if the move was interrupted, first repeat ordinal move ({MOVE_GUIDE})"
    return f"is retired, because the venue has moved to {note.destination}; {remedy}"


class MovableHistory(History, Protocol):
    """A `History` that can also read each partition's state at its floor, and the records kept below the floor."""

    def find_floors(self) -> Mapping[str, StoredPartition]:
        """Return the state at the floor of each partition from which retention has removed records."""

    def read_payloads(self, partition: str, stream: str, first: StreamPosition, end: StreamEnd) -> list[bytes]:
        """Return the payloads of a stream from `first` to `end`.

        Retention keeps the last records of each session journal, even below the floor. Unlike `stream_records`, this
        method can read them.
        """


class RemovedPart(NamedTuple):
    """What remains of the part of a partition that retention has removed, which is the part below its floor.

    `floor` is the partition's state at the floor. `spared` has the runs that retention has kept. The runs of the
    permanent streams come first, in position order. The last records of each session journal follow, in runs whose
    partition position is unknown (UNPLACED).
    """

    floor: StoredPartition
    spared: Iterable[ReadRun]


class LogSource(Protocol):
    """The logs that a venue moves away from. Any method may raise LogError or OSError."""

    def open_history(self) -> MovableHistory:
        """Open the history, even if it is retired."""

    def load_note(self) -> MoveNote | None:
        """Return the note of the move that has retired the logs or has begun to retire them, or None if none has."""

    def check_logs(self) -> None:
        """Raise LogNotFoundError if there is no log, and LogError if a log cannot be fully copied or retired."""

    def hold(self) -> AbstractContextManager[None]:
        """Lock the logs of a stopped venue, if the engine has locks. Check that the logs have every durable record."""

    def retire(self, note: MoveNote) -> None:
        """Durably mark the logs as retired, so that no venue can start on them, whatever its release.

        This is idempotent and irreversible.
        """


class LogCopy(Protocol):
    """The logs in which a venue will continue.

    Any method may raise LogError or OSError. A method's changes are durable when it returns.
    """

    def check_servers(self) -> None:
        """Raise LogError unless all of a cluster's servers work. The other methods need only a quorum."""

    def load_note(self) -> MoveNote | None:
        """Return the note of an incomplete copy, or None if there is no such copy."""

    def find_log(self) -> str:
        """Return the name of a log or directory at the destination that already has a venue's data, or "" if none."""

    def save_note(self, note: MoveNote) -> None:
        """Store the note in the copy. From then on, only a move can open the copy."""

    def begin(self, partitions: Sequence[str], removed: Mapping[str, RemovedPart], first_time: LogTimeNs) -> None:
        """Reset the copy: each partition then ends at its floor, or is empty if it is not in `removed`.

        An engine may keep the command partition's records that are already copied, because retention never removes any
        of them. `first_time` is the sequencing time of the command partition's first record.
        """

    def read(self) -> History:
        """Return the history of the copy so far. It is valid only until another method is called."""

    def append(self, runs: Sequence[PartitionRun]) -> None:
        """Append runs. If a run begins beyond its partition's end, the skipped positions become a lost range."""

    def check_intact(self, progress: Progress, checked_at: UtcNs | None) -> None:
        """Read the whole copy, and raise a LogError that is not retryable if any part is damaged.

        With `checked_at`, the copy was intact at that time. Only files that have changed since then are read.
        """

    def complete(self, fencing_tokens: Mapping[str, Mapping[str, int]], last_time: LogTimeNs) -> None:
        """Store the fencing tokens, given by partition and stream, and allow the venue to start on the copy.

        `last_time` is the sequencing time of the last record.
        """

    def close(self) -> None:
        """Release the files or connections."""

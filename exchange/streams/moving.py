"""What an engine offers to a move, which continues a venue's log in another place (decision 275).

A move reads the records of a **source** through its history, and appends them to a **copy**. No position, time or
payload changes. The copy stays closed to every other reader until the move has retired the source, so at most one of
the two can ever open. Both keep the same `MoveNote`, by which a move that was interrupted finds its own copy again.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple, Protocol

import msgspec

from exchange.records.positions import End, StreamEnd, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import History, LogError, ReadRun, StoredPartition

MOVE_GUIDE = "docs/venue/move.md"
INCOMPLETE_COPY = f"is being filled by a move, which is not complete; repeat ordinal move ({MOVE_GUIDE})"

PartitionRun = tuple[str, ReadRun]
"""A run, and the name of its partition."""


class CopyTakenError(LogError):
    """Another command has continued or completed the copy since this one has claimed it."""


class MoveNote(msgspec.Struct, frozen=True):
    """Identifies one move by a random `id`. `destination` tells an operator where the venue has gone.

    In a copy, `verified` has the end up to which each partition was read back. It is None until `begin` has returned.
    A copy gets a new ID before each attempt to retire its source, so that no earlier snapshot of it has that ID.
    """

    id: str
    destination: str
    verified: dict[str, End] | None = None
    earlier_ids: tuple[str, ...] = ()

    def completes(self, retirement: "MoveNote") -> bool:
        """Return whether a log was retired for the copy that has this note. Two attempts may have overlapped."""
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
    """Return the refusal of a retired log, to follow its name."""
    remedy = f"use that config, and if the move was interrupted, first repeat ordinal move ({MOVE_GUIDE})"
    return f"is retired, because the venue has moved to {note.destination}; {remedy}"


class MovableHistory(History, Protocol):
    """A history that also shows what retention has left of the records that it has removed."""

    def find_floors(self) -> Mapping[str, StoredPartition]:
        """Return each partition from which records were removed, as it was before its first retained record."""

    def read_payloads(self, partition: str, stream: str, first: StreamPosition, end: StreamEnd) -> list[bytes]:
        """Return a range of a stream. Unlike `stream_records`, this can read the tail of a journal below the floor."""


class RemovedPart(NamedTuple):
    """The part of a partition that retention has removed: its state at the `floor`, and the runs that were `spared`.

    Those are the permanent streams in the order of their positions, and then the journals' tails, which are UNPLACED.
    """

    floor: StoredPartition
    spared: Iterable[ReadRun]


class LogSource(Protocol):
    """The logs that a venue leaves. Every method raises LogError or OSError."""

    def open_history(self) -> MovableHistory:
        """Open the history, even if it is retired."""

    def load_note(self) -> MoveNote | None:
        """Return the note of the move that has retired the logs, or has begun to."""

    def check_logs(self) -> None:
        """Raise LogNotFoundError if there is no log, and LogError if one could not be copied in full, or retired."""

    def hold(self) -> AbstractContextManager[None]:
        """Keep the logs of a stopped venue from growing, if the engine can, and check that they have lost nothing."""

    def retire(self, note: MoveNote) -> None:
        """Durably make every release refuse the logs. This cannot be undone, but it can be repeated."""


class LogCopy(Protocol):
    """The logs in which a venue will continue. Every method raises LogError or OSError, and is durable on return."""

    def check_servers(self) -> None:
        """Raise LogError unless all of a cluster's servers work. The other methods need only a quorum."""

    def load_note(self) -> MoveNote | None:
        """Return the note of an incomplete copy, or None if there is no such copy."""

    def find_log(self) -> str:
        """Return the name of a log or a directory in this place that has a venue's data, or ""."""

    def save_note(self, note: MoveNote) -> None:
        """Store the note. The first one closes the place to everything but a move."""

    def begin(self, partitions: Sequence[str], removed: Mapping[str, RemovedPart], first_time: LogTimeNs) -> None:
        """Replace whatever has been copied with partitions that end at their floors, or else are empty.

        The command partition, which has no floor, may keep its records. `first_time` is that of its first one.
        """

    def read(self) -> History:
        """Return the history of all that is stored. It is valid until the next call of a method."""

    def append(self, runs: Sequence[PartitionRun]) -> None:
        """Append runs. One that begins beyond its partition's end leaves a lost range."""

    def complete(self, fencing_tokens: Mapping[str, Mapping[str, int]], last_time: LogTimeNs) -> None:
        """Store these tokens, by partition and stream, and let the venue open. `last_time` is the last record's."""

    def close(self) -> None:
        """Release the files or connections."""

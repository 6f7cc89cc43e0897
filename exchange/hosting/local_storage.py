"""Operations on the local engine's files: finding logs, and accepting lost or damaged ones."""

import os
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from exchange.runtime.files import find_paths, is_directory, list_directory, path_exists
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import LogError, LogNotFoundError
from exchange.streams.local.protocol.block import BINDING_STREAM as BINDING_STREAM
from exchange.streams.local.replication.durable_mark import MARK_FILE, DurableMark, load_mark, save_empty_mark
from exchange.streams.local.replication.repair import (
    AcceptedLoss,
    ExpectedLog,
    has_accepted_loss,
    load_log_state,
    save_accepted_loss,
)
from exchange.streams.local.storage.damage import Damage, verify_segment
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log import load_venue_id
from exchange.streams.local.storage.log_reader import LogReader, load_log, log_directory
from exchange.streams.local.storage.log_table import is_same_venue
from exchange.streams.local.storage.move_markers import RETIRED_MARKER, explain_closed_log, load_move_marker
from exchange.streams.local.storage.scrubber import save_suspects
from exchange.streams.local.storage.segment import SEGMENT_HEADER_SIZE, list_segments, load_index, segment_path
from exchange.streams.moving import MoveNote
from exchange.streams.venue_id import explain_other_venue

SEQUENCERS = "sequencers"
"""The subdirectory of the data directory for sequencers that do not host the command partition."""
LOSS_MARKERS = "segment-*.lost-*"


class NotApplicableError(Exception):
    """The files are not in a state that the command applies to. The message gives the remedy."""


def locate_sequencer(data_dir: Path, sequencer: str, command_home: str) -> Path:
    """Return a sequencer's data directory. The sequencer of the command partition uses `data_dir` itself."""
    return data_dir if sequencer == command_home else data_dir / SEQUENCERS / sequencer


def find_log_directories(data_dir: Path) -> list[Path]:
    """Return the sequencers' log directories. Raises LogNotFoundError if there is none, and OSError."""
    candidates = map(log_directory, [data_dir, *list_directory(data_dir / SEQUENCERS)])
    found = [directory for directory in candidates if is_directory(directory)]
    if not found:
        raise LogNotFoundError(f"{log_directory(data_dir).resolve()}: no venue log found")
    return found


def locate_mark(data_dir: Path, sequencer_dir: Path) -> Path:
    """Return the path of a sequencer's `DurableMark`, the file that says how far its log was durable.

    The marks of all sequencers are in `data_dir`, so that they survive the loss of a sequencer's own disk.
    """
    return data_dir / (MARK_FILE if sequencer_dir == data_dir else f"{MARK_FILE}-{sequencer_dir.name}")


def load_sequencer_mark(data_dir: Path, sequencer_dir: Path, disk: Disk = DISK) -> DurableMark | None:
    """Return a sequencer's `DurableMark`, or None. Raises OSError.

    If `data_dir` has no mark for the sequencer, look in `sequencer_dir`, where release 1.3 writes it.
    """
    return load_mark(disk, locate_mark(data_dir, sequencer_dir)) or load_mark(disk, sequencer_dir / MARK_FILE)


def note_log_has_existed(data_dir: Path, sequencer_dir: Path) -> None:
    """Record that a sequencer has had a log, so that it never starts with an empty one instead. Raises OSError."""
    DISK.make_directory(data_dir)
    save_empty_mark(DISK, locate_mark(data_dir, sequencer_dir))


def has_run(data_dir: Path) -> bool:
    """Return whether a venue has ever run in a data directory.

    A directory with an accepted loss counts too, because a venue is about to continue there. A start that was refused
    does not count. This only checks which files exist. Raises OSError.
    """
    return path_exists(data_dir / MARK_FILE) or has_accepted_loss(data_dir)


def load_retirement(directory: Path) -> MoveNote | None:
    """Return the note of the move that retired the log in a directory, or None. Raises LogError or OSError."""
    return load_move_marker(log_directory(directory) / RETIRED_MARKER)


def explain_move(directory: Path) -> str:
    """Return why a log cannot be used because of a move: it is retired, or an incomplete copy. Otherwise return "".

    Raises LogError or OSError.
    """
    return explain_closed_log(DISK, log_directory(directory))


def has_pending_loss(data_dir: Path) -> bool:
    """Return whether the next start will record a restore or an accepted loss. Raises OSError."""
    return any(map(has_accepted_loss, [data_dir, *list_directory(data_dir / SEQUENCERS)]))


def has_data(data_dir: Path, directory: Path) -> bool:
    """Return whether a sequencer has used its directory, or has a log there. Raises OSError."""
    return has_run(directory) or path_exists(locate_mark(data_dir, directory)) or has_log(directory)


def list_further_sequencers(data_dir: Path) -> set[str]:
    """Return the names of the sequencers that have run here, except the command partition's. Raises OSError."""
    marks = find_paths(data_dir, f"{MARK_FILE}-*")
    marked = {mark.name.removeprefix(f"{MARK_FILE}-") for mark in marks if not mark.suffix}
    return marked | {directory.name for directory in list_directory(data_dir / SEQUENCERS) if has_log(directory)}


def read_stored_id(data_dir: Path) -> str:
    """Return the venue ID that is stored with the command partition's log, or "". Raises OSError."""
    return load_venue_id(DISK, log_directory(data_dir))


def explain_other_log(data_dir: Path, venue_id: str) -> str:
    """Return an error message if the command partition's log is not that of the venue `venue_id`, or else "".

    This uses the venue ID that is stored with the log. The log itself is loaded only if no ID is stored yet. Damage is
    ignored here, because the sequencer reports it. Raises OSError.
    """
    directory = log_directory(data_dir)
    if stored := read_stored_id(data_dir):
        return explain_other_venue(str(directory), venue_id, stored)
    if not venue_id:
        return ""
    with suppress(LogError):
        return ExpectedLog(venue_id).explain_other_venue(str(directory), load_log_state(data_dir))
    return ""


def has_same_origin(one: Path, other: Path) -> bool:
    """Return whether two data directories have copies of the same log. Raises LogError or OSError.

    A move begins a new log, so the directories from before and after a move do not match.
    """
    return is_same_venue(load_log_state(one), load_log_state(other))


def list_lost_logs(data_dir: Path, sequencer_dirs: Sequence[Path]) -> list[Path]:
    """Return the directories of the sequencers whose log is missing, or is known to have lost its last records.

    Raises NotApplicableError if a log is damaged. May also raise OSError.
    """
    lost = []
    for directory in sequencer_dirs:
        try:
            existing = load_log_state(directory)
        except LogError as error:
            remedy = f"to accept its loss, move {log_directory(directory)} away first"
            raise NotApplicableError(f"{error}; {remedy}") from error
        if ExpectedLog(mark=load_sequencer_mark(data_dir, directory)).explain_loss(existing):
            lost.append(directory)
    return lost


def has_log(directory: Path) -> bool:
    """Return whether the directory of a sequencer or committer has a log, even a damaged one. Raises OSError.

    The empty log that a failed start leaves behind does not count: it is only the header of the first segment.
    """
    first = segment_path(directory, 1).name
    files = list_directory(log_directory(directory), "segment-*")
    return any(file.name != first or file.stat().st_size > SEGMENT_HEADER_SIZE for file in files)


def delete_log(directory: Path) -> None:
    """Delete the log in a sequencer's directory, if there is one. Raises OSError."""
    for file in list_directory(log_directory(directory)):
        file.unlink()


def save_accepted_losses(sequencer_dirs: Sequence[Path], at: LogTimeNs, who: str, why: str) -> None:
    """Leave a file for each sequencer, which tells its next start to accept that records are lost. Raises OSError."""
    for directory in sequencer_dirs:
        save_accepted_loss(directory, AcceptedLoss(at, who, why))


@dataclass(frozen=True, slots=True)
class DamagedSegment:
    """A sealed segment's path within the data directory, and its unreadable ranges of log offsets."""

    name: str
    ranges: list[Damage]

    def accept(self) -> None:
        """Durably mark the ranges as lost. Raises OSError."""
        for damage in self.ranges:
            damage.accept(DISK)


def find_unaccepted_damage(data_dir: Path, file: Path) -> DamagedSegment:
    """Scan a sealed segment of a sequencer's log, and return the damage that has not been accepted yet.

    Raises NotApplicableError if there is no such damage, or if it cannot be accepted. Raises LogError if a segment or
    its header is lost.
    """
    for directory in find_log_directories(data_dir):
        for segment, following in pairwise(list_segments(DISK, directory)):
            if file.resolve() not in (segment.path.resolve(), segment.archive_path.resolve()):
                continue
            scanned = verify_segment(DISK, segment, segment.base, following.base)
            ranges = [found for found in scanned if isinstance(found, Damage) and not found.is_accepted(DISK)]
            if not ranges:
                raise NotApplicableError(f"{file}: no unaccepted damage found; allowed: a file that health reports")
            if load_index(DISK, segment) is None:
                raise NotApplicableError(
                    f"{segment.index_path}: also unreadable; restore it or the segment from a copy"
                )
            return DamagedSegment(str(segment.path.relative_to(data_dir)), ranges)
    raise NotApplicableError(
        f"{file}: not a sealed segment of a sequencer in {data_dir}; other files can only be restored"
    )


def salvage_log_file(file: Path) -> bool:
    """Repair a damaged file of a log just enough for a venue to start. Return whether it is now intact.

    The log must not be in use.

    - If the file is an index, rebuild it, and return True.
    - If it is a sealed segment, return False: its damage has yet to be accepted. Unless the file is an archive, first
      truncate or pad it to its correct size.

    Raises LogError if the file cannot be repaired, or OSError.
    """
    for segment, following in pairwise(list_segments(DISK, file.parent)):
        if file == segment.index_path:
            file.unlink()
            LogReader(load_log(file.parent)).restore_index(segment.number - 1)
            return True
        if file in (segment.path, segment.archive_path):
            # Restore the expected size of an unarchived segment, because a start refuses any other size.
            if file == segment.path:
                os.truncate(file, SEGMENT_HEADER_SIZE + following.base - segment.base)
            if not any(isinstance(it, Damage) for it in verify_segment(DISK, segment, segment.base, following.base)):
                raise LogError(f"{file}: its blocks are valid, so it has been rewritten or is of another log")
            return False
    raise LogError(f"{file}: only damage in a finished segment of the local engine can be accepted")


def mark_damaged_segments(files: Collection[Path]) -> None:
    """Make the next start scan these segments first, so that health reports them. Raises LogError or OSError."""
    for directory in {file.parent for file in files}:
        segments = list_segments(DISK, directory)
        save_suspects(DISK, directory, [it.number for it in segments if it.path in files or it.archive_path in files])

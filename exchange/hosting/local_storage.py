"""Operations on the local engine's files: finding logs, and accepting lost or damaged ones."""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from ordinal.exchange.records.positions import Nanoseconds
from ordinal.exchange.streams.api import LogError, LogNotFoundError
from ordinal.exchange.streams.local.replication.accepted_loss import AcceptedLoss, save_accepted_loss
from ordinal.exchange.streams.local.replication.repair import load_log_state
from ordinal.exchange.streams.local.storage.damage import Damage, verify_segment
from ordinal.exchange.streams.local.storage.disk import DISK
from ordinal.exchange.streams.local.storage.log_reader import log_directory
from ordinal.exchange.streams.local.storage.segment import list_segments, load_index

SEQUENCERS = "sequencers"
"""The subdirectory of the data directory for sequencers that do not host the command partition."""


class NotApplicableError(Exception):
    """The files are not in a state that the command applies to. The message gives the remedy."""


def find_log_directories(data_dir: Path) -> list[Path]:
    """Return the sequencers' log directories. Raises LogNotFoundError if there is none."""
    candidates = map(log_directory, [data_dir, *sorted((data_dir / SEQUENCERS).glob("*"))])
    found = [directory for directory in candidates if directory.is_dir()]
    if not found:
        raise LogNotFoundError(f"{log_directory(data_dir).resolve()}: no venue log found")
    return found


def accept_lost_logs(sequencer_dirs: Sequence[Path], at: Nanoseconds, who: str, why: str) -> None:
    """Store the operator's acceptance of the loss of all sequencers' logs, for the next start.

    Raises NotApplicableError if any sequencer still has its log: records derived from the lost ones would keep their
    stream positions, so new reports could not be published there.
    """
    lost = [directory for directory in sequencer_dirs if _is_lost(directory)]
    intact = ", ".join(str(log_directory(directory)) for directory in sequencer_dirs if directory not in lost)
    if not lost:
        raise NotApplicableError(f"{intact}: the log exists; accept-loss applies only to a lost log")
    if intact:
        lost_logs = ", ".join(str(log_directory(directory)) for directory in lost)
        raise NotApplicableError(f"{lost_logs}: lost, but {intact} has records derived from it; move that log away too")
    save_accepted_losses(lost, at, who, why)


def has_log(directory: Path) -> bool:
    """Return whether the directory of a sequencer or committer has a log, even a damaged one.

    The empty log that a failed start leaves behind does not count.
    """
    try:
        return load_log_state(directory).end > 0 or any(log_directory(directory).glob("segment-*.*-*"))
    except LogError:
        return True


def delete_log(directory: Path) -> None:
    """Delete the log in a sequencer's directory, if there is one. Raises OSError."""
    for file in log_directory(directory).glob("*"):
        file.unlink()


def save_accepted_losses(sequencer_dirs: Sequence[Path], at: Nanoseconds, who: str, why: str) -> None:
    """Store, for each sequencer's next start, that the records beyond its log are lost. Raises OSError."""
    for directory in sequencer_dirs:
        save_accepted_loss(directory, AcceptedLoss(at, who, why))


def _is_lost(sequencer_dir: Path) -> bool:
    try:
        existing = load_log_state(sequencer_dir)
    except LogError as error:
        remedy = f"to accept its loss, move {log_directory(sequencer_dir)} away first"
        raise NotApplicableError(f"{error}; {remedy}") from error
    return not (existing.starts and existing.complete)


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
    """Scan a sealed segment of a sequencer's log, and return its damage that has not been accepted yet.

    Raises NotApplicableError if there is none or it cannot be accepted, and LogError if a segment or header is lost.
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

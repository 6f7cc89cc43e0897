"""Marker files that keep a venue from starting on a log that a move has retired, or has not finished writing.

A marker's name matches the pattern of segment files, but is not a valid segment name. Older releases, which know
nothing of moves, therefore also refuse to open the log (decision 275).
"""

from pathlib import Path

from exchange.streams.local.storage.committer import write_file
from exchange.streams.local.storage.disk import Disk
from exchange.streams.moving import INCOMPLETE_COPY, MoveNote, decode_note, encode_note, explain_retired

RETIRED_MARKER = "segment-0-venue-has-moved.log"
INCOMPLETE_MARKER = "segment-0-move-is-incomplete.log"
_MARKERS = "segment-0-*.log"


class _MoveDisk(Disk):
    def files(self, directory: Path, pattern: str) -> list[Path]:
        return [path for path in super().files(directory, pattern) if not path.match(_MARKERS)]


MOVE_DISK = _MoveDisk()
"""A Disk that hides the markers from directory listings, so that a move can open a log that has a marker."""


def explain_closed_log(disk: Disk, directory: Path) -> str:
    """Return an error message if a log directory has a move's marker, or else "". Raises LogError or OSError."""
    for marker in disk.files(directory, _MARKERS):
        if marker.name == RETIRED_MARKER:
            return f"{directory}: {explain_retired(decode_note(disk.read(marker)))}"
        return f"{directory}: {INCOMPLETE_COPY}"
    return ""


def save_move_marker(path: Path, note: MoveNote) -> None:
    """Durably write a marker, and its log directory if needed. Raises OSError."""
    MOVE_DISK.make_directory(path.parent)
    write_file(MOVE_DISK, path, encode_note(note).encode())
    MOVE_DISK.sync_directory(path.parent)


def load_move_marker(path: Path) -> MoveNote | None:
    """Return the note in a marker, or None if there is no such marker. Raises LogError or OSError."""
    try:
        return decode_note(path.read_bytes())
    except FileNotFoundError:
        return None

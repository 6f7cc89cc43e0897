"""The files with which a move closes a log: a source that it has retired, or a copy that it has not completed.

Each has the name of a segment, but not a valid one. Releases that know nothing of moves therefore refuse the log too,
whatever they were asked to do with it (decision 275).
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
"""The disk as a move sees it: no listing has the markers, so it can open the logs that they close."""


def explain_closed_log(disk: Disk, directory: Path) -> str:
    """Return why only a move may use the log in a directory, with the remedy, or "". Raises LogError or OSError."""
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

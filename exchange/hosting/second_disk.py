"""Makes sure that an extra committer writes to the right disk (decision 256).

The committer's directory may be an empty mount point, or an old disk that has since been replaced. Records that were
copied there would count as durable, while the real disk fell behind unnoticed. A recovery from the real disk would then
lose them.

So a committer's directory gets a number when it is accepted. The number is stored both in that directory and in the
venue's data directory. A committer refuses its directory if the number there is lower than in the data directory.

A higher number is allowed, so that the second disk is still accepted if the data directory is lost or rolled back. A
new number is written to the committer's directory first. A crash between the two writes then leaves the higher number
there, and causes no refusal.
"""

import time
from pathlib import Path

from exchange.hosting.local_storage import has_log
from exchange.runtime.files import check_writable, path_exists
from exchange.streams.local.storage.committer import write_file
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.log_reader import log_directory

_NUMBER_FILE = "disk-number"


def explain_unknown_disk(data_dir: Path, committer: str, directory: Path) -> str:
    """Return why a committer must refuse a directory, or "" if it may use it. Raises OSError."""
    own, recorded = _load_number(directory / _NUMBER_FILE), _load_number(_locate_record(data_dir, committer))
    if own and own >= recorded:
        return ""
    if not has_log(directory):
        return "has no copy of the log"
    # If the data directory has no number, allow any directory that has a log. Release 1.4 wrote no numbers.
    return "is not the disk that the venue has last used" if recorded else ""


def check_usable_disk(directory: Path) -> None:
    """Check that this user may run `accept_disk` on `directory`, and write a log there.

    Raises OSError if not. Changes nothing.
    """
    check_writable(directory)
    check_writable(log_directory(directory))
    _load_number(directory / _NUMBER_FILE)


def accept_disk(data_dir: Path, committer: str, directory: Path) -> None:
    """Durably accept a directory for a committer. Raises OSError.

    From now on, the committer refuses the directories that this one replaces.
    """
    record = _locate_record(data_dir, committer)
    own, recorded = _load_number(directory / _NUMBER_FILE), _load_number(record)
    if not own or own < recorded:
        # Derive the new number from the time. A counter would go back with a restore of the data directory, and could
        # then repeat the number of an old disk.
        own = max(time.time_ns(), recorded + 1)
        _save_number(directory / _NUMBER_FILE, own)
    if own != recorded:
        _save_number(record, own)


def retire_disks(data_dir: Path, committer: str) -> None:
    """Durably make a committer refuse every directory that has been accepted so far. Raises OSError."""
    _save_number(_locate_record(data_dir, committer), time.time_ns())


def is_same_disk(*directories: Path) -> bool:
    """Return whether directories are on one file system, or would be if they were created. Raises OSError."""
    existing = (next(filter(path_exists, (path, *path.absolute().parents))) for path in directories)
    return len({path.stat().st_dev for path in existing}) == 1


def _locate_record(data_dir: Path, committer: str) -> Path:
    return data_dir / f"{_NUMBER_FILE}-{committer}"


def _load_number(path: Path) -> int:
    try:
        return int(path.read_bytes())
    except FileNotFoundError, NotADirectoryError, ValueError:
        return 0


def _save_number(path: Path, number: int) -> None:
    DISK.make_directory(path.parent)
    write_file(DISK, path, f"{number}\n".encode())
    DISK.sync_directory(path.parent)

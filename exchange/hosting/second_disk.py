"""Tells the disk of an extra committer from its mount point, and from a disk that it has replaced (decision 256).

A copy of the log in the wrong place would make records count as durable, while the real disk falls behind unnoticed. A
recovery from that disk would then lose them. So an accepted directory gets a number, which the data directory records
too, and a committer uses no directory with a lower one. The number only grows, so a first disk that is lost or has gone
back still accepts the second. The committer's own file is written first, so a crash never causes a refusal.
"""

import time
from pathlib import Path

from exchange.hosting.local_storage import has_log
from exchange.runtime.files import check_writable
from exchange.streams.local.storage.committer import write_file
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.log_reader import log_directory

_NUMBER_FILE = "disk-number"


def explain_unknown_disk(data_dir: Path, committer: str, directory: Path) -> str:
    """Return why a committer needs the operator's permission to use a directory, or "". Raises OSError."""
    own, recorded = _load_number(directory / _NUMBER_FILE), _load_number(_locate_record(data_dir, committer))
    if own and own >= recorded:
        return ""
    if not has_log(directory):
        return "has no copy of the log"
    return "is not the disk that the venue has last used" if recorded else ""  # release 1.4 wrote no numbers


def check_usable_disk(directory: Path) -> None:
    """Raise OSError unless this user could accept a directory, and keep a log in it. Nothing is changed."""
    check_writable(directory)
    check_writable(log_directory(directory))
    _load_number(directory / _NUMBER_FILE)


def accept_disk(data_dir: Path, committer: str, directory: Path) -> None:
    """Durably let a committer use a directory, and no earlier one. Raises OSError."""
    record = _locate_record(data_dir, committer)
    own, recorded = _load_number(directory / _NUMBER_FILE), _load_number(record)
    if not own or own < recorded:
        own = max(time.time_ns(), recorded + 1)  # a counter would begin again after a restore
        _save_number(directory / _NUMBER_FILE, own)
    if own != recorded:
        _save_number(record, own)


def retire_disks(data_dir: Path, committer: str) -> None:
    """Durably keep a committer from using any directory that has been accepted so far. Raises OSError."""
    _save_number(_locate_record(data_dir, committer), time.time_ns())


def is_same_disk(*directories: Path) -> bool:
    """Return whether directories are on one file system, or would be if they were created. Raises OSError."""
    existing = (next(filter(Path.exists, (path, *path.absolute().parents))) for path in directories)
    return len({path.stat().st_dev for path in existing}) == 1


def _locate_record(data_dir: Path, committer: str) -> Path:
    return data_dir / f"{_NUMBER_FILE}-{committer}"


def _load_number(path: Path) -> int:
    try:
        return int(path.read_bytes())
    except (FileNotFoundError, NotADirectoryError, ValueError):
        return 0


def _save_number(path: Path, number: int) -> None:
    DISK.make_directory(path.parent)
    write_file(DISK, path, f"{number}\n".encode())
    DISK.sync_directory(path.parent)

"""Stores the time of the last complete backup in a file in each node's data directory, for the monitor to export.

The time is not a record in the log, because a backup must only read the log, and may run while the venue is stopped.
"""

from pathlib import Path

from exchange.runtime.files import write_private_file
from exchange.runtime.times import UtcNs

_NAME = "last-backup"


def save_backup_time(data_dir: Path, completed: UtcNs) -> None:
    """Store the time at which a backup was completed. Raises OSError."""
    # If root runs the backup, give the file to the data directory's owner, so that the venue can read it.
    write_private_file(data_dir / _NAME, f"{completed}\n", owner=data_dir.stat().st_uid)


def load_backup_time(data_dir: Path) -> UtcNs:
    """Return the stored time, or 0 if there is none or it is unreadable."""
    try:
        return int((data_dir / _NAME).read_bytes())
    except OSError, ValueError:
        return 0

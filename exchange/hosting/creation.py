"""The *permit*: a file that allows a venue to start with an empty log, once (decision 256).

`ordinal init` and `ordinal create` write it. The first start removes it only after it has created the log, so an
interrupted first start can be repeated. Each sequencer has its own permit. In a cluster, only one node has one.
"""

from pathlib import Path

from exchange.hosting.process_config import ProcessConfig
from exchange.streams.local.storage.committer import write_file
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.telemetry.log import logger

PERMIT_FILE = "new-venue"
log = logger()


def save_permit(directory: Path, venue_id: str) -> None:
    """Durably write a permit, which lets the venue `venue_id` create a log in `directory`. Raises OSError."""
    DISK.make_directory(directory)
    write_file(DISK, directory / PERMIT_FILE, f"{venue_id}\n".encode())
    DISK.sync_directory(directory)


def has_permit(directory: Path, venue_id: str, disk: Disk = DISK) -> bool:
    """Return whether the venue with this ID may begin a log in a directory. Raises OSError."""
    try:
        return disk.read(directory / PERMIT_FILE) == f"{venue_id}\n".encode()
    except FileNotFoundError, NotADirectoryError:
        return False


def remove_permit(directory: Path, disk: Disk = DISK) -> None:
    """Durably remove the permit, if there is one. Raises OSError."""
    if disk.files(directory, PERMIT_FILE):
        disk.remove(directory / PERMIT_FILE)
        disk.sync_directory(directory)


def warn_of_missing_id(config: ProcessConfig, derived_id: str) -> None:
    """Warn if the venue has no ID, and say how to add one.

    Demos, games and sandboxes need no ID. They set `accepts_clock`, so a venue with that setting gets no warning.
    """
    if not config.venue_id and not config.accepts_clock:
        remedy = f"add id = '{derived_id}' to [venue], so that a start refuses the data of another venue"
        log.warning("the venue has no ID", remedy=remedy)

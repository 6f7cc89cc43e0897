"""The operator's decision to continue although settled records may be lost.

No sequencer is running when the decision is made, so it is stored as a file in the data directory until it can be
appended as a record (architecture, epochs).
"""

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from pathlib import Path

from ordinal.exchange.records.positions import Nanoseconds
from ordinal.exchange.streams.local.storage.committer import write_file
from ordinal.exchange.streams.local.storage.disk import DISK, Disk
from ordinal.exchange.streams.local.storage.log_table import PartitionTable
from ordinal.exchange.streams.venue_clock import TOLERANCE_NS

_NAME = "loss-accepted.json"


@dataclass(frozen=True, slots=True)
class AcceptedLoss:
    """The time, operator and reason of a decision to accept a loss."""

    at: Nanoseconds
    who: str
    why: str

    @property
    def min_epoch(self) -> int:
        """An epoch number above all lost ones: Unix time, since the sequencer restarts less than once a second."""
        return self.at // 1_000_000_000


def first_unused_id(now: int, survivors: Iterable[PartitionTable] = ()) -> int:
    """Return a position or transaction id above all that a lost log has used by `now` (nanoseconds UTC).

    It is the time in microseconds, since no partition sustains a million records a second. JavaScript represents it
    exactly until the year 2255 (decision 85). A surviving partition is ahead of that time if an earlier loss was
    accepted with a wrong clock. The microseconds are then counted from its end.
    """
    ahead = [table for table in survivors if table.end * 1000 > now + TOLERANCE_NS]
    return max([now // 1000, *(table.end + (now - table.sequencing_time) // 1000 for table in ahead)])


def save_accepted_loss(data_dir: Path, loss: AcceptedLoss, disk: Disk = DISK) -> None:
    """Save the decision for the next sequencer start."""
    disk.make_directory(data_dir)
    write_file(disk, data_dir / _NAME, json.dumps(asdict(loss)).encode())
    disk.sync_directory(data_dir)


def load_accepted_loss(data_dir: Path, disk: Disk = DISK) -> AcceptedLoss | None:
    """Return the pending decision, or None."""
    return AcceptedLoss(**json.loads(disk.read(data_dir / _NAME))) if disk.files(data_dir, _NAME) else None


def delete_accepted_loss(data_dir: Path, disk: Disk = DISK) -> None:
    """Delete a decision once its record is settled, so that it cannot apply to a later loss."""
    disk.remove(data_dir / _NAME)
    disk.sync_directory(data_dir)

"""The operator's decision to go on although records that were settled may be lost, until it is a record itself.

It is taken while no sequencer runs, so it waits as a file in the data directory (architecture, epochs).
"""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from exchange.records.positions import Nanoseconds
from exchange.streams.local.storage.committer import write_file
from exchange.streams.local.storage.disk import DISK, Disk

_NAME = "loss-accepted.json"


@dataclass(frozen=True, slots=True)
class AcceptedLoss:
    """When, who and why."""

    at: Nanoseconds
    who: str
    why: str

    @property
    def least_epoch(self) -> int:
        """A number that no epoch of what was lost can have: the sequencer does not start once a second."""
        return self.at // 1_000_000_000


def leave_decision(data_dir: Path, loss: AcceptedLoss, disk: Disk = DISK) -> None:
    """Leave the decision for the next start of the sequencer."""
    disk.make_directory(data_dir)
    write_file(disk, data_dir / _NAME, json.dumps(asdict(loss)).encode())
    disk.sync_directory(data_dir)


def find_decision(data_dir: Path, disk: Disk = DISK) -> AcceptedLoss | None:
    """The decision that waits, if there is one."""
    return AcceptedLoss(**json.loads(disk.read(data_dir / _NAME))) if disk.files(data_dir, _NAME) else None


def forget_decision(data_dir: Path, disk: Disk = DISK) -> None:
    """It is a settled record now, and holds for no other loss."""
    disk.remove(data_dir / _NAME)
    disk.sync_directory(data_dir)

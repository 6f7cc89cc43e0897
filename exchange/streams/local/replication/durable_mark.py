"""The durable mark: a file outside the log that records how far the log was durable.

A starting sequencer compares its log with the mark, to detect that the log has lost its end. The log cannot show this
by itself: without its last blocks, it is still a valid log of an earlier moment.

The mark may lag behind the log, but is never ahead of it, so it can be updated without an fsync. After a power failure,
the mark may be old or torn. That weakens the check, but never causes a false alarm. A torn mark shows only that a log
has existed. So does the empty file that release 1.3 and earlier wrote.
"""

import asyncio
import struct
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from exchange.streams.checksums import add_checksum, strip_checksum
from exchange.streams.local.storage.committer import write_file
from exchange.streams.local.storage.disk import Disk
from exchange.streams.local.storage.log_table import LogState, SequencerStart

MARK_FILE = "has-run"
_INTERVAL_S = 0.25
_FIELDS = struct.Struct("<IQqIQ")


class DurableMark(NamedTuple):
    """The log offset `end` up to which the log was durable, and the sequencer `start` that wrote the mark.

    `start` is None if the mark is empty or torn.
    """

    start: SequencerStart | None = None
    end: int = 0

    def is_reached_by(self, replica: LogState) -> bool:
        """Return whether a replica of the log has everything that was durable when the mark file was written.

        If the mark is empty or torn, the replica only needs to contain a sequencer start.
        """
        if self.start is None:
            return bool(replica.starts)
        return self.start in replica.starts and replica.end >= self.end


def load_mark(disk: Disk, path: Path) -> DurableMark | None:
    """Read the durable mark from its file. Return None if no sequencer has written one. Raises OSError."""
    try:
        data = disk.read(path)
    except FileNotFoundError:
        return None
    body = strip_checksum(data)
    if body is None or len(body) != _FIELDS.size:
        return DurableMark()
    *start, end = _FIELDS.unpack(body)
    return DurableMark(SequencerStart(*start), end)


def save_empty_mark(disk: Disk, path: Path) -> None:
    """Durably write an empty mark file, which shows only that a log has existed. Raises OSError."""
    write_file(disk, path, b"")
    disk.sync_directory(path.parent)


class MarkKeeper:
    """Updates the durable mark while a sequencer runs. `read_durable` returns the durable end as a log offset."""

    def __init__(self, disk: Disk, path: Path, start: SequencerStart, read_durable: Callable[[], int]) -> None:
        """Write the mark file durably. The sequencer's start-up records must be durable already. Raises OSError."""
        self._disk = disk
        self._path = path
        self._start = start
        self._read_durable = read_durable
        self._end = read_durable()
        write_file(disk, path, self._encode())
        disk.sync_directory(path.parent)

    async def run(self) -> None:
        """Update the mark file periodically until cancelled."""
        while True:
            await asyncio.sleep(_INTERVAL_S)
            self.update()

    def update(self) -> None:
        """Write the log's durable end to the mark file, if it has advanced."""
        if (durable := self._read_durable()) > self._end:
            self._end = durable
            # Ignore a failed write. The file's old value is still valid, and if the disk is broken, the writes to the
            # log will report that.
            with suppress(OSError):
                self._disk.overwrite(self._path, 0, self._encode())

    def _encode(self) -> bytes:
        return add_checksum(_FIELDS.pack(*self._start, self._end))

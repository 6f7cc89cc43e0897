"""A file outside the log that says how far the log was durable, so that a start notices a log that has lost its end.

A log cannot show that by itself: without its last blocks, it is a valid log of an earlier moment.

The mark follows the log, and never leads it. It is therefore rewritten without a sync. A power failure can leave an
earlier mark or a torn one, which only prove less. Release 1.3 and earlier left an empty file, which is like a torn one:
it says only that there has been a log.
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
    """The log was durable up to the log offset `end` after a sequencer's start. `start` is None if that is unknown."""

    start: SequencerStart | None = None
    end: int = 0

    def is_reached_by(self, replica: LogState) -> bool:
        """Return whether a replica of the log has everything up to the mark."""
        if self.start is None:
            return bool(replica.starts)
        return self.start in replica.starts and replica.end >= self.end


def load_mark(disk: Disk, path: Path) -> DurableMark | None:
    """Return the mark, or None if no sequencer has left one. Raises OSError."""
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
    """Durably note only that there has been a log. Raises OSError."""
    write_file(disk, path, b"")
    disk.sync_directory(path.parent)


class MarkKeeper:
    """Keeps the mark of a running sequencer. `read_durable` returns the log offset up to which its log is durable."""

    def __init__(self, disk: Disk, path: Path, start: SequencerStart, read_durable: Callable[[], int]) -> None:
        """Write the first mark durably. The start's own records must be durable. Raises OSError."""
        self._disk = disk
        self._path = path
        self._start = start
        self._read_durable = read_durable
        self._end = read_durable()
        write_file(disk, path, self._encode())
        disk.sync_directory(path.parent)

    async def run(self) -> None:
        """Keep the mark close to the log until cancelled."""
        while True:
            await asyncio.sleep(_INTERVAL_S)
            self.update()

    def update(self) -> None:
        """Move the mark to the durable end."""
        if (durable := self._read_durable()) > self._end:
            self._end = durable
            with suppress(OSError):  # the earlier mark remains true, and the log reports a broken disk
                self._disk.overwrite(self._path, 0, self._encode())

    def _encode(self) -> bytes:
        return add_checksum(_FIELDS.pack(*self._start, self._end))

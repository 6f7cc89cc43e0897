"""Notes each block that a process reads from a local log. `queries.py` installs a copy as `sitecustomize`.

A query may run in a command, in the sequencer or in a child process, and the product has no count that covers them all.
"""

from collections.abc import Iterator
from pathlib import Path

from exchange.streams.local.storage import segment
from exchange.streams.local.storage.disk import Disk

BLOCKS_FILE = "blocks"
"""Beside the copy. It has a line for each block: its log offset, and its number of records."""
_read_blocks = segment.read_blocks


def _read_and_note(
    disk: Disk, source: segment.Segment, offset: int, stop: int | None = None, partition: int | None = None
) -> Iterator[object]:
    lines = []
    try:
        for found in _read_blocks(disk, source, offset, stop, partition):
            lines.append(b"%d %d\n" % (found[0], found[1].record_count))
            yield found
    finally:
        with Path(__file__).with_name(BLOCKS_FILE).open("ab", buffering=0) as file:
            file.write(b"".join(lines))


if __name__ == "sitecustomize":
    vars(segment)["read_blocks"] = _read_and_note

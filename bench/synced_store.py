"""Makes the file store of the QuickFIX acceptor durable, and verifies that it is.

QuickFIX writes each message and sequence number to its store before it sends the message, but never syncs. In a
directory with the attribute `S`, Linux completes every write only when it is on the disk, as with O_SYNC.

The kernel counts a page as written by a process each time that the process changes it from clean to dirty. Without
syncs, a page of the store stays dirty for many messages. With them, each message counts at least one page.
"""

import mmap
import subprocess
from pathlib import Path

import psutil

_TRIAL_WRITES = 20


def make_synchronous(directory: Path) -> bool:
    """Run `chattr +S` on a directory. Return whether writes to a new file in it are then synced."""
    try:
        subprocess.run(["chattr", "+S", directory], capture_output=True, check=True)
    except FileNotFoundError, subprocess.CalledProcessError:
        return False
    before = count_written_pages()
    with (directory / "trial").open("wb", buffering=0) as file:
        for _ in range(_TRIAL_WRITES):
            file.write(b"x")
    return count_written_pages() - before >= _TRIAL_WRITES


def count_written_pages(pid: int | None = None) -> int:
    """Return the pages that a process, by default this one, has caused to be written to a disk."""
    return psutil.Process(pid).io_counters().write_bytes // mmap.PAGESIZE

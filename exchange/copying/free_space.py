"""Keeps a command, such as a backup, from filling a disk that the venue needs.

The free space is checked before each write. An estimate at the start would miss what the venue writes meanwhile. The
limit is a context variable and not an argument, so that it covers every file of a backup, on either engine.
"""

import errno
import io
import os
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Any

_MARGIN_BYTES = 1024 * 1024
"""The extra bytes that are kept free, for directories that are created or grow between two checks."""
_reserve_bytes = ContextVar("reserve_bytes", default=0)


@contextmanager
def keep_free(reserve_bytes: int) -> Iterator[None]:
    """Make each write to a `LimitedFile` leave this many bytes free on its disk."""
    token = _reserve_bytes.set(reserve_bytes)
    try:
        yield
    finally:
        _reserve_bytes.reset(token)


def check_free_space(file: int | Path, size: int) -> None:
    """Raise OSError (ENOSPC) if `size` more bytes in a file or directory would leave less than `keep_free` requires."""
    if reserve := _reserve_bytes.get():
        disk = os.statvfs(file)
        # Skip the check if `f_blocks` is 0. Some network file systems report no size, and would always look full.
        if disk.f_blocks and disk.f_bavail * disk.f_frsize - size < reserve + _MARGIN_BYTES:
            problem = f"would leave less than limits.log_free_bytes ({reserve}) on a disk that the venue may need"
            raise OSError(errno.ENOSPC, f"{problem}; free some space, or choose another disk")


class LimitedFile(io.FileIO):
    """An unbuffered file that refuses a write if that would leave less free space than `keep_free` requires."""

    def write(self, data: Any, /) -> int:
        """Write bytes, and return their number. Raises OSError."""
        check_free_space(self.fileno(), len(data))
        return super().write(data)

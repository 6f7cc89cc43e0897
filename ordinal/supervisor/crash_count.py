"""Counts the crashes of a process across its runs, so that an alert can tell them from planned restarts.

The supervisor's own count is not enough. It is lost when the supervisor exits, and a process can also run without a
supervisor.
"""

from contextlib import suppress
from pathlib import Path


class CrashCount:
    """The number of crashes of a process and of its services, kept in a file.

    A killed process cannot update the file. So each run is counted as a crash in advance, and `end_in_order` takes that
    back. I/O errors are ignored, because they must not keep the process from running.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self.value = 0
        with suppress(OSError, ValueError):
            self.value = int(path.read_text())
        self._save(self.value + 1)

    def add_service_crash(self) -> None:
        """Count a crash that the process survives."""
        self.value += 1
        self._save(self.value + 1)

    def end_in_order(self) -> None:
        """Record that this run has ended without a crash."""
        self._save(self.value)

    def _save(self, value: int) -> None:
        with suppress(OSError):
            self._path.touch(0o600)
            self._path.write_text(f"{value}\n")

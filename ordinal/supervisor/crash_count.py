"""Counts the crashes of a process across its runs, so that an alert can tell them from planned restarts.

The supervisor's count would not do: it ends with the supervisor, and a process can also run without one.
"""

from contextlib import suppress
from pathlib import Path


class CrashCount:
    """The crashes of a process and of its services. No error of the file may keep the process from running.

    A killed process cannot write, so the file already counts the current run as a crash, until it ends in order.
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
        """Record that this run was no crash."""
        self._save(self.value)

    def _save(self, value: int) -> None:
        with suppress(OSError):
            self._path.touch(0o600)
            self._path.write_text(f"{value}\n")

"""A system clock that a test can shift while a venue runs, by means of libfaketime."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.kit.program import FAKETIME_VARIABLES, LIBFAKETIME

needs_libfaketime = pytest.mark.skipif(LIBFAKETIME is None, reason="needs the Debian package libfaketime")


class FakeClock:
    """A clock that starts at noon on 2031-03-05, far from a day end. Monotonic clocks are not affected."""

    def __init__(self, directory: Path) -> None:
        self._file = directory / "faketime"
        self._first_offset = datetime(2031, 3, 5, 12, tzinfo=UTC) - datetime.now(UTC)
        self.set_shift(timedelta())

    def set_shift(self, shift: timedelta) -> None:
        """Show this much more than the clock would if it had never been shifted."""
        self._offset = self._first_offset + shift
        staged = self._file.with_suffix(".new")
        staged.write_text(f"{self._offset.total_seconds():+.0f}\n")
        staged.replace(self._file)

    def format_time(self, seconds_later: int = 0) -> str:
        """Return the clock's time as a FIX timestamp."""
        return f"{datetime.now(UTC) + self._offset + timedelta(seconds=seconds_later):%Y%m%d-%H:%M:%S}"

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Give this clock to the processes that start meanwhile, and to their children."""
        with pytest.MonkeyPatch.context() as patch:
            for name, value in FAKETIME_VARIABLES.items():
                patch.setenv(name, value)
            patch.setenv("FAKETIME_TIMESTAMP_FILE", str(self._file))
            patch.setenv("FAKETIME_NO_CACHE", "1")
            yield

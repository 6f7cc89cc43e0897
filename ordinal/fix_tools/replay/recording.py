"""Reads a file of recorded flow, in either format, one row at a time."""

import csv
import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryFile
from typing import BinaryIO

from exchange.runtime.reasons import system_reason_of
from ordinal.errors import UsageError
from ordinal.fix_tools.replay.formats import FieldError, LobsterFormat, OrderCsvFormat, Row, find_symbol

MAX_LINE_BYTES = 4096
_MAX_ERRORS = 10
_PROGRESS_ROWS = 10_000


class RecordedFlow:
    """A seekable file. `symbol` is the symbol of all rows, or None if each row has its own."""

    def __init__(self, path: Path, file: BinaryIO, symbol: str | None) -> None:
        self.path = path
        self.symbol = symbol
        self._file = file

    def validate(self, progress: Callable[[str, int, int], None]) -> int:
        """Return the number of rows. Raise UsageError if there are none, or with the first ten invalid rows."""
        errors: list[str] = []

        def collect(error: str) -> None:
            errors.append(error)
            if len(errors) == _MAX_ERRORS:
                raise UsageError([*errors, f"{self.path}: stopped after {_MAX_ERRORS} invalid rows; nothing was sent"])

        size, rows = self._file.seek(0, 2), 0
        for rows, _ in enumerate(self._parse(collect), 1):
            if not rows % _PROGRESS_ROWS:
                progress("checking", self._file.tell(), size)
        if errors:
            raise UsageError(errors)
        if not rows:
            raise UsageError(f"{self.path}: no rows; allowed: a LOBSTER message file, or a CSV with a header and rows")
        return rows

    def read_rows(self) -> Iterator[Row]:
        """Yield the rows from the start. Raise UsageError at an invalid one."""

        def fail(error: str) -> None:
            raise UsageError(error)

        return self._parse(fail)

    def _parse(self, on_error: Callable[[str], None]) -> Iterator[Row]:
        file_format: LobsterFormat | OrderCsvFormat | None = None
        for line, cells in self._read_cells():
            try:
                if file_format is None and not any(cell[:1].isdigit() for cell in cells):
                    file_format = OrderCsvFormat(cells, self.symbol)
                    continue
                file_format = file_format or LobsterFormat(self._resolve_symbol())
                yield Row(line, *file_format.parse_row(cells))
            except FieldError as error:
                if file_format is None:
                    raise UsageError(f"{self.path}:{line}: {error}") from error
                on_error(f"{self.path}:{line}: {error}")

    def _resolve_symbol(self) -> str:
        self.symbol = self.symbol or find_symbol(self.path.name)
        if self.symbol is None:
            problem = "has no header, and its name does not begin with SYMBOL_YYYY-MM-DD_ as a LOBSTER file's does"
            raise UsageError(f"{self.path}: {problem}; pass --symbol")
        return self.symbol

    def _read_cells(self) -> Iterator[tuple[int, list[str]]]:
        """Yield the line number and the fields of each line that has any."""
        self._file.seek(0)
        for line, data in enumerate(iter(lambda: self._file.readline(MAX_LINE_BYTES + 1), b""), 1):
            try:
                text = data.decode().removeprefix("\ufeff").strip()
            except UnicodeDecodeError as error:
                raise UsageError(f"{self.path}:{line}: not UTF-8 text; decompress or convert the file") from error
            if len(data) > MAX_LINE_BYTES or "\r" in text:
                allowed = f"lines of up to {MAX_LINE_BYTES} bytes that end with LF or CRLF"
                raise UsageError(f"{self.path}:{line}: no end of line; allowed: {allowed}")
            cells = [cell.strip() for cell in next(csv.reader([text], skipinitialspace=True))]
            if any(cells):
                yield line, cells


@contextmanager
def open_recording(path: Path, symbol: str | None) -> Iterator[RecordedFlow]:
    """Open a file, or stdin for `-`. Raise UsageError if it is unreadable.

    A pipe is copied to a temporary file, so that it too is validated before anything is sent.
    """
    with ExitStack() as stack:
        try:
            file: BinaryIO = sys.stdin.buffer if str(path) == "-" else stack.enter_context(path.open("rb"))
            if not file.seekable():
                pipe, file = file, stack.enter_context(TemporaryFile())
                shutil.copyfileobj(pipe, file)
        except OSError as error:
            raise UsageError(f"{path}: {system_reason_of(error).lower()}; allowed: a readable file") from error
        yield RecordedFlow(path, file, symbol)

"""Builds statements for the API in a child process, because reading a day of the log would stall submissions."""

import asyncio
import os
import sys
import tempfile
from contextlib import ExitStack
from datetime import date
from pathlib import Path
from typing import IO, NamedTuple

import msgspec

from ordinal.exchange.hosting.history import open_history
from ordinal.exchange.hosting.process_config import load_process_config
from ordinal.exchange.ledger.service.errors import LedgerError
from ordinal.exchange.records.positions import End
from ordinal.exchange.streams.api import LogError
from ordinal.exchange.telemetry.log import set_up_logging
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.ledger_api.statements import write_statement

_FAILED = 3
"""The child's exit code if it has written the code and message of an error to stderr."""


class CsvFile(NamedTuple):
    """A response in a temporary file, which the receiver must close."""

    file: IO[bytes]


class StatementJob(NamedTuple):
    """The arguments of `write_statement`, and whether the statement must be final."""

    day: date
    account: str | None
    settled: End
    submitter: str | None
    final: bool


class StatementBuilder:
    """Builds one statement at a time from the log that the process config in `config_path` names."""

    def __init__(self, config_path: Path) -> None:
        self._config_path = config_path
        self._lock = asyncio.Lock()

    async def build(self, job: StatementJob) -> CsvFile:
        """Return the statement. Raises ApiError."""
        if self._lock.locked():
            raise ApiError("overloaded", "another statement is being built; retry later")
        with ExitStack() as stack:
            file = stack.enter_context(tempfile.TemporaryFile())
            async with self._lock:
                await self._run_child(job, file)
            stack.pop_all()
        file.seek(0)
        return CsvFile(file)

    async def _run_child(self, job: StatementJob, file: IO[bytes]) -> None:
        command = sys.executable, "-P", "-m", __name__, str(self._config_path), msgspec.json.encode(job).decode()
        child = await asyncio.create_subprocess_exec(*command, stdout=file, stderr=asyncio.subprocess.PIPE)
        try:
            _, report = await child.communicate()
        finally:
            if child.returncode is None:
                child.kill()
        if child.returncode == _FAILED:
            raise ApiError(*msgspec.json.decode(report.splitlines()[-1], type=tuple[str, str]))
        if child.returncode:
            raise ChildProcessError(f"exit code {child.returncode}: {report.decode(errors='replace')}")


def _run_job(config_path: Path, job: StatementJob) -> int:
    os.nice(10)
    set_up_logging("statement", "critical")
    try:
        history = open_history(load_process_config(config_path))
        with os.fdopen(1, "w", encoding="utf-8", newline="", closefd=False) as out:
            is_final = write_statement(history, job.day, out, job.account, job.settled, job.submitter)
        if is_final or not job.final:
            return 0
        failure = "not_final", f"the ledger has not yet passed the end of {job.day}; retry later, or omit `final`"
    except LedgerError as error:
        failure = error.code, str(error)
    except LogError as error:
        if not error.retryable:
            raise
        failure = "not_ready", f"{error}; retry later"
    sys.stderr.buffer.write(msgspec.json.encode(failure))
    return _FAILED


if __name__ == "__main__":
    sys.exit(_run_job(Path(sys.argv[1]), msgspec.json.decode(sys.argv[2], type=StatementJob)))

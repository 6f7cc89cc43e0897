"""Builds statements for the API in a child process, because reading a day of the log would stall submissions."""

import os
import tempfile
from datetime import date
from functools import partial
from pathlib import Path
from typing import NamedTuple

from exchange.hosting.engine import select_engine
from exchange.hosting.process_config import ProcessConfig
from exchange.ledger.service.errors import LedgerError
from exchange.records.positions import End
from exchange.records.trading.entities import Token
from ordinal.api.errors import ApiError
from ordinal.api.time_limits import QUERY_TIMEOUT_S
from ordinal.http.child_query import QueryRunner
from ordinal.http.routes import CsvFile
from ordinal.http.tokens import name_holder
from ordinal.web.ledger_api.statements import write_statement


class StatementJob(NamedTuple):
    """The arguments of `write_statement`, and whether the statement must be final."""

    day: date
    account: str | None
    durable: End
    reader: Token
    final: bool


class StatementBuilder:
    """Builds statements from the log that the process config in `config_path` names."""

    def __init__(self, config_path: Path) -> None:
        remedy = "use the command line on the venue's host"
        self._for_staff = QueryRunner(config_path, QUERY_TIMEOUT_S, remedy, is_background=False)
        self._for_members = QueryRunner(config_path, QUERY_TIMEOUT_S, is_background=True)

    async def build(self, job: StatementJob) -> CsvFile:
        """Return the statement, once it is the reader's turn. Raises ApiError."""
        runner = self._for_staff if job.reader.readable_accounts is None else self._for_members
        descriptor, name = tempfile.mkstemp()
        try:
            await runner.run(name_holder(job.reader), partial(_write_file, Path(name)), job)
            return CsvFile(os.fdopen(os.dup(descriptor), "rb"))
        finally:
            os.close(descriptor)
            Path(name).unlink(missing_ok=True)

    async def close(self) -> None:
        """End the child processes."""
        await self._for_staff.close()
        await self._for_members.close()


def _write_file(path: Path, config: ProcessConfig, job: StatementJob) -> None:
    try:
        history = select_engine(config).open_history()
        with path.open("w", encoding="utf-8", newline="") as out:
            path.unlink()  # unlink now, so that a crash leaves no file behind; the parent still has it open
            is_final = write_statement(history, job.day, out, job.account, job.durable, job.reader)
    except LedgerError as error:
        raise ApiError(error.code, str(error)) from error
    if job.final and not is_final:
        raise ApiError("not_final", f"the ledger has not yet passed the end of {job.day}; retry later, or omit `final`")

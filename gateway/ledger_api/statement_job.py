"""Builds statements for the API in a child process, because reading a day of the log would stall submissions."""

import os
import tempfile
from contextlib import ExitStack
from datetime import date
from pathlib import Path
from typing import NamedTuple

from ordinal.api.errors import ApiError
from ordinal.exchange.hosting.engine import select_engine
from ordinal.exchange.hosting.process_config import ProcessConfig
from ordinal.exchange.ledger.service.errors import LedgerError
from ordinal.exchange.records.positions import End
from ordinal.exchange.records.trading.entities import Token
from ordinal.exchange.streams.api import LogError
from ordinal.gateway.http.child_query import ChildQueries, answer_query
from ordinal.gateway.http.routes import CsvFile
from ordinal.gateway.http.tokens import name_holder
from ordinal.gateway.ledger_api.statements import write_statement


class StatementJob(NamedTuple):
    """The arguments of `write_statement`, and whether the statement must be final."""

    day: date
    account: str | None
    settled: End
    reader: Token
    final: bool


class StatementBuilder:
    """Builds statements from the log that the process config in `config_path` names."""

    def __init__(self, config_path: Path) -> None:
        self._children = ChildQueries(__name__, config_path)

    async def build(self, job: StatementJob) -> CsvFile:
        """Return the statement, once it is the reader's turn. Raises ApiError."""
        with ExitStack() as stack:
            file = stack.enter_context(tempfile.TemporaryFile())
            await self._children.run(name_holder(job.reader), job, file)
            stack.pop_all()
        file.seek(0)
        return CsvFile(file)


def _print_statement(config: ProcessConfig, job: StatementJob) -> None:
    try:
        history = select_engine(config).open_history()
        with os.fdopen(1, "w", encoding="utf-8", newline="", closefd=False) as out:
            is_final = write_statement(history, job.day, out, job.account, job.settled, job.reader)
    except LedgerError as error:
        raise ApiError(error.code, str(error)) from error
    except LogError as error:
        if not error.retryable:
            raise
        raise ApiError("not_ready", f"{error}; retry later") from error
    if job.final and not is_final:
        raise ApiError("not_final", f"the ledger has not yet passed the end of {job.day}; retry later, or omit `final`")


if __name__ == "__main__":
    answer_query("statement", StatementJob, _print_statement)

"""Connects the `ordinal ledger` commands to a running venue's service or to a stopped venue's log."""

import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, date, datetime
from pathlib import Path

import uvloop

from exchange.hosting.engine import select_engine
from exchange.ledger.service.limits import LedgerServiceLimits
from exchange.ledger.service.queries import open_stored_queries
from exchange.records.partitions import CLEARING
from exchange.records.trading.entities import Token
from exchange.reference.published_calendar import read_calendar
from exchange.runtime.remedies import format_command
from ordinal.api.errors import TEMPORARY_CODES, ApiError
from ordinal.api.ledger.operations import Submission, Wait, add_references
from ordinal.api.ledger.responses import Outcome
from ordinal.cli.ledger_repeats import submit_once
from ordinal.cli.parameters import print_notice
from ordinal.client.ledger import LedgerClient, Transport
from ordinal.client.ledger_operator import call_ledger
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import OPERATOR, default_data_dir, peer_config, run_dir
from ordinal.errors import CheckFailedError, UnreachableError, UsageError
from ordinal.history.venue_log import (
    DATA_DIR_HINT,
    fetch_partitions,
    observer_config,
    read_durable_log,
    read_log,
)
from ordinal.web.ledger_api.routes import Context, answer_call, convert_ledger_errors
from ordinal.web.ledger_api.statements import has_entries_before, write_statement, write_statements_until


class LedgerTarget:
    """The ledger of one config and data directory. Its methods raise CommandError."""

    def __init__(self, config: Path, data: Path | None, port_base: int | None) -> None:
        self._venue = load_venue(config, port_base)
        self._data_dir = data or default_data_dir(config)
        self._observer = observer_config(self._venue, self._data_dir)
        self._limits = self._venue.limits.select(LedgerServiceLimits)
        if not self._venue.has_ledger:
            remedy = "add an [[asset]] table and restart. A config with [process.NAME] tables needs the ledger's too"
            raise UsageError(f"{config}: has no ledger; {remedy}")

    def submit(
        self, batch: list[Submission], wait: Wait, reference: str, created_at: datetime | None, may_be_repeat: bool
    ) -> list[Outcome]:
        """Submit a batch. If its outcome is unknown, tell the user to repeat the command with `--ref reference`.

        `may_be_repeat` says that the user has chosen the references, and so may have run the command before.
        """

        async def send(ledger: LedgerClient) -> list[Outcome]:
            if may_be_repeat:
                return await submit_once(ledger, batch, reference, wait, created_at)
            return await ledger.submit_batch(add_references(batch, reference), wait, created_at or datetime.now(UTC))

        with _translate_errors():
            try:
                return uvloop.run(self._call_service(send))
            except (ApiError, KeyboardInterrupt) as error:
                if isinstance(error, ApiError) and error.code != "outcome_unknown":
                    raise
                raise UnreachableError(f"the outcome is unknown; repeat the command with --ref {reference}") from error

    def query[Result](self, request: Callable[[LedgerClient], Awaitable[Result]]) -> Result:
        """Run a query against the service or, if the venue is stopped, against its log."""

        async def run() -> Result:
            if await fetch_partitions(self._venue, self._data_dir) is None:
                return await request(LedgerClient(self._open_log()))
            return await self._call_service(request)

        with _translate_errors():
            return uvloop.run(run())

    def print_statement(self, day: date | None, account: str | None, all_days: bool) -> None:
        """Write the statement of `day`, of the current trading day, or of all days to stdout. Say what it lacks."""
        log, durable = uvloop.run(read_durable_log(self._venue, self._data_dir))
        last, end = day or read_calendar(log).find_day(time.time_ns()), durable.get(CLEARING)
        with _translate_errors():
            write = write_statements_until if all_days else write_statement
            if not write(log, last, sys.stdout, account, end):
                print_notice(f"not final: the ledger has not yet passed the end of {last}")
            if day is None and not all_days and has_entries_before(log, last, account):
                remedy = "pass --all for every day, or --day for another"
                print_notice(f"only {last} is included: the entries of earlier trading days are left out; {remedy}")

    async def _call_service[Result](self, request: Callable[[LedgerClient], Awaitable[Result]]) -> Result:
        config = peer_config(self._venue, self._data_dir, OPERATOR)
        services = [process.name for process in self._venue.processes_running("ledger")]
        timeout_s = 1.5 * self._limits.ledger_timeout_ms / 1000  # the service's own error is more precise
        try:
            return await call_ledger(config, services, request, timeout_s)
        except ApiError as error:
            if error.code != "unreachable":
                raise
            where = f"in {run_dir(self._data_dir)}; start the venue, or {DATA_DIR_HINT}"
            if select_engine(config).is_clustered:
                where = f"({error.message}); see {format_command('status')}"
            raise UnreachableError(f"no ledger service responds {where}") from error

    def _open_log(self) -> Transport:
        reader = Token(name="reader", role="administrator")  # whoever can read the log may see everything
        context = Context(reader, open_stored_queries(read_log(self._observer)))
        return lambda call: answer_call(context, "GET", call)


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        with convert_ledger_errors():
            yield
    except UnicodeEncodeError as error:
        raise UsageError(f"{error.object!a}: not valid UTF-8") from error
    except ApiError as error:
        if error.code in TEMPORARY_CODES:
            raise UnreachableError(str(error)) from error
        raise (UsageError if error.http_status in (400, 413) else CheckFailedError)(str(error)) from error

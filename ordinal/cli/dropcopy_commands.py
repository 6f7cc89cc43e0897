"""The `ordinal dropcopy` commands. They import their package lazily, because SQLAlchemy would slow every command."""

import getpass
import json
import logging
import os
import re
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, redirect_stdout, suppress
from dataclasses import asdict
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
import uvloop

from exchange.record_text import printable
from exchange.runtime.files import warn_if_readable
from exchange.runtime.output import queue_output
from exchange.runtime.remedies import CommandTarget, format_command, set_command_target
from exchange.runtime.times import DAY_NS, SECOND_NS, UtcNs
from ordinal.cli.dropcopy_output import (
    LogFormatter,
    format_time,
    print_csv,
    print_health,
    print_log_check,
    print_rebuild,
    print_reconciliation,
    print_table,
)
from ordinal.cli.parameters import Json, PlainPassword, progress_bars
from ordinal.dropcopy.errors import DatabaseUnavailableError, IngestionError, InvalidInputError
from ordinal.dropcopy.remedies import format_accept_loss
from ordinal.errors import CheckFailedError, UnreachableError, UsageError

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from ordinal.dropcopy.config import DropCopyConfig
    from ordinal.dropcopy.database.store import Database
    from ordinal.dropcopy.health import IngestionHealth

_URL_PASSWORD = re.compile(r"://[^/]*:.*@|password=", re.DOTALL)
"""A user name may contain `@`, and a password any character."""
_DB_VARIABLE = "ORDINAL_DROPCOPY_DB"
_MAX_ID = 2**63 - 1
_FILL_COLUMNS = ("time", "exec_id", "account", "symbol", "side", "quantity", "price", "fee")
_FILL_CSV_COLUMNS = (
    *("trade_date", "transact_time", "exec_id", "account", "symbol", "side", "quantity", "price", "liquidity"),
    *("order_id", "cl_ord_id", "trade_id", "client", "trader", "corrected_by", "corrected_at"),
)
_LATEST_FILLS = 100
_DAY = typer.Option(formats=["%Y-%m-%d"], metavar="YYYY-MM-DD", help="A trade date, which ends at booking.day_end.")

ConfigFile = Annotated[Path, typer.Argument(metavar="CONFIG", help="A drop-copy config, such as config/dropcopy.toml.")]
Db = Annotated[
    str | None,
    typer.Option("--db", metavar="URL", envvar=_DB_VARIABLE, help="Database URL. Overrides the config."),
]
Connect = Annotated[str | None, typer.Option(metavar="HOST:PORT", help="The venue's address. Overrides the config.")]
Http = Annotated[str | None, typer.Option(metavar="HOST:PORT", help="Serve health and metrics on this address.")]
Day = Annotated[datetime | None, _DAY]
RequiredDay = Annotated[datetime, _DAY]
Csv = Annotated[bool, typer.Option("--csv", help="Print CSV.")]

dropcopy_app = typer.Typer(no_args_is_help=True, help="Record a member's drop copy from a FIX venue, and book it.")


@dropcopy_app.command()
def run(
    file: ConfigFile, db: Db = None, connect: Connect = None, http: Http = None, plain_tcp: PlainPassword = False
) -> None:
    """Run the recorder, the consumers and the health endpoints until SIGTERM or Ctrl-C. Creates the schema.

    Example: ordinal dropcopy run config/dropcopy.toml
    """
    config = _load(file, db, connect, http, plain_tcp)
    _serve(config, ("recorder", *config.consumers), http=True)


@dropcopy_app.command()
def record(
    file: ConfigFile, db: Db = None, connect: Connect = None, http: Http = None, plain_tcp: PlainPassword = False
) -> None:
    """Run only the recorder.

    Example: ordinal dropcopy record config/dropcopy.toml
    """
    _serve(_load(file, db, connect, http, plain_tcp), ("recorder",), http is not None)


@dropcopy_app.command()
def consume(
    file: ConfigFile,
    db: Db = None,
    http: Http = None,
    only: Annotated[str | None, typer.Option(metavar="NAME", help="Run one consumer: trades or reporting.")] = None,
) -> None:
    """Run only the consumers.

    Example: ordinal dropcopy consume config/dropcopy.toml --only trades
    """
    config = _load(file, db, http=http)
    if only is not None and only not in config.consumers:
        raise UsageError(f"--only: {only} is not enabled in {file}; allowed: {', '.join(config.consumers)}")
    _serve(config, (only,) if only else config.consumers, http is not None)


@dropcopy_app.command()
def status(file: ConfigFile, db: Db = None, as_json: Json = False) -> None:
    """Show health, watermarks, holes and the resend window. Exits with 1 if the order gate is closed.

    Example: ordinal dropcopy status config/dropcopy.toml
    """
    from ordinal.dropcopy.database.change_feed import read_feed_consumers

    with _open(file, db) as (config, database), database.read() as connection:
        health = _read_health(connection, config)
        feed_consumers = list(map(asdict, read_feed_consumers(connection, time.time_ns())))
    if as_json:
        print(json.dumps(asdict(health) | {"feed_consumers": feed_consumers}))
    else:
        print_health(health, feed_consumers)
    raise typer.Exit(0 if health.is_ready else 1)


@dropcopy_app.command()
def positions(file: ConfigFile, db: Db = None, day: Day = None, as_json: Json = False, as_csv: Csv = False) -> None:
    """Show net positions, now or at the end of a trade date, with all their realized PnL before fees, and fees.

    Example: ordinal dropcopy positions config/dropcopy.toml --day 2026-06-30
    """
    from ordinal.dropcopy.booking.day_end import read_closing_positions
    from ordinal.dropcopy.booking.queries import read_positions

    with _read_books(file, db, day, as_json, as_csv) as (config, connection):
        rows = read_closing_positions(connection, config, day.date()) if day else read_positions(connection, config)
    _print_totals(("account", "symbol", "quantity", "average_price", "realized_pnl"), rows, as_json, as_csv)


@dropcopy_app.command()
def pnl(file: ConfigFile, day: RequiredDay, db: Db = None, as_json: Json = False, as_csv: Csv = False) -> None:
    """Show one trade date's realized PnL before fees, and its fees, by account and symbol.

    Example: ordinal dropcopy pnl config/dropcopy.toml --day 2026-06-30 --csv
    """
    from ordinal.dropcopy.booking.day_end import read_pnl

    with _read_books(file, db, day, as_json, as_csv) as (config, connection):
        rows = read_pnl(connection, config, day.date())
    _print_totals(("account", "symbol", "fills", "realized_pnl"), rows, as_json, as_csv)


@dropcopy_app.command()
def fills(
    file: ConfigFile,
    db: Db = None,
    day: Day = None,
    account: Annotated[str | None, typer.Option(help="Only this account.")] = None,
    symbol: Annotated[str | None, typer.Option(help="Only this symbol.")] = None,
    limit: Annotated[
        int | None, typer.Option(min=1, max=10**9, help="Only this many of the latest. Default: 100, or all of --day.")
    ] = None,
    hole: Annotated[
        int | None, typer.Option(metavar="ID", help="Only the fills that the venue lost in this DATA_LOST hole.")
    ] = None,
    as_json: Json = False,
    as_csv: Csv = False,
) -> None:
    """Show the latest fills, or those of a trade date, in execution order and after busts and corrections.

    Example: ordinal dropcopy fills config/dropcopy.toml --day 2026-06-30 --csv
    """
    from ordinal.dropcopy.booking.queries import read_day_fills, read_fills, read_lost_fills

    limit = limit or (sys.maxsize if day else _LATEST_FILLS)
    with _read_books(file, db, day, as_json, as_csv) as (config, connection):
        dates = config.booking.trade_dates
        if hole is not None:
            lost = read_lost_fills(connection, hole, dates)
            rows = [row for row in lost if day is None or row["trade_date"] == str(day.date())]
        elif day:
            rows = read_day_fills(connection, dates, day.date())
        else:
            rows = read_fills(connection, account, symbol, limit + 1, dates)
    rows = [row for row in rows if account in (None, row["account"]) and symbol in (None, row["symbol"])]
    if len(rows) > limit:
        del rows[:-limit]
        print(f"showing the latest {limit} fills; raise --limit for more", file=sys.stderr)
    if as_json:
        print(json.dumps(rows))
    elif as_csv:
        print_csv(_FILL_CSV_COLUMNS, rows)
    else:
        mark = ("corrected_by",) if any(row["corrected_by"] for row in rows) else ()
        print_table(_FILL_COLUMNS + mark, [{**row, "time": format_time(row["transact_time"])} for row in rows])


@dropcopy_app.command()
def reconcile(
    file: ConfigFile,
    csv: Annotated[Path, typer.Argument(metavar="CSV", help="The clearing records.")],
    day: Day = None,
    hole: Annotated[
        list[int] | None, typer.Option(metavar="ID", help="A hole that the file covers. Repeatable.")
    ] = None,
    by: Annotated[str, typer.Option(metavar="NAME", help="The person responsible. Required with --hole.")] = "",
    covers: Annotated[
        tuple[str, str] | None,
        typer.Option(metavar="FROM TO", help="The file has every fill of this period, such as 2026-01-05T00:00Z."),
    ] = None,
    member: Annotated[str, typer.Option(metavar="NAME", help="Whose file it is, if there are several members.")] = "",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Compare, but change nothing.")] = False,
    db: Db = None,
    as_json: Json = False,
) -> None:
    """Book the clearing records that are missing, and list the breaks. Exits with 1 if one remains.

    Example: ordinal dropcopy reconcile config/dropcopy.toml clearing.csv --day 2026-06-30 --dry-run
    """
    from ordinal.dropcopy.booking.coverage import TimeSpan
    from ordinal.dropcopy.booking.reconcile import reconcile

    if hole and not by.strip():
        raise UsageError("--by: missing; name the person who confirms that the file covers the hole")
    if day and covers:
        raise UsageError("--covers: not allowed with --day; omit one")
    _check_day(day)
    period = TimeSpan(*map(_parse_covered_time, covers)) if covers else None
    if period and period.start > period.end:
        raise UsageError(f"--covers: {period} is not a period; give the earlier time first")
    with _open(file, db) as (config, database), progress_bars() as progress:
        if day:
            period = TimeSpan(*config.booking.trade_dates.find_period(day.date()))
        result = reconcile(
            database,
            config,
            csv,
            hole_ids=hole or (),
            who=by,
            now=time.time_ns(),
            progress=partial(progress, "reconciling"),
            dry_run=dry_run,
            covers=period,
            member=member,
        )
    if as_json:
        print(json.dumps(asdict(result) | {"period": result.period and result.period._asdict()}))
    else:
        print_reconciliation(result, dry_run)
    if breaks := len(result.differences):
        problem = f"{csv}: {breaks} {'break' if breaks == 1 else 'breaks'}"
        if hole and not dry_run:
            commands = " and ".join(f"`{format_accept_loss(f'--hole {number}')}`" for number in hole)
            problem += f", so no hole was resolved; add the missing fills or amendments to it, or run {commands}"
        elif dry_run and result.booked:
            problem += "; if the file is right, omit --dry-run to book what the books lack"
        elif result.conflicts:
            problem += "; where the file is right and the books are not, add a correction to the file"
        else:
            problem += "; check that it is complete, and that its day ends at booking.day_end"
        raise CheckFailedError(problem)


@dropcopy_app.command("accept-loss")
def accept_loss(
    file: ConfigFile,
    by: Annotated[str, typer.Option(metavar="NAME", help="The person responsible.")],
    why: Annotated[str, typer.Option(help="The reason, for the audit trail.")],
    hole: Annotated[int | None, typer.Option(metavar="ID", help="An open hole.")] = None,
    position: Annotated[int | None, typer.Option(help="The log position at which a consumer has stopped.")] = None,
    amendment: Annotated[int | None, typer.Option(metavar="ID", help="An unmatched bust or correction.")] = None,
    order: Annotated[str | None, typer.Option(metavar="ID", help="The OrderID of a CumQty mismatch, or `all`.")] = None,
    config_change: Annotated[
        bool, typer.Option("--config-change", help="Keep booked fills that the config contradicts. For a pruned log.")
    ] = False,
    db: Db = None,
    as_json: Json = False,
) -> None:
    """Continue past a hole or a message that cannot be processed. The decision is recorded permanently.

    Example: ordinal dropcopy accept-loss config/dropcopy.toml --hole 1 --by ann --why "venue confirms no fills"
    """
    from ordinal.dropcopy.consumers import accept_loss as decisions

    choices = [choice for choice in (hole, position, amendment, order, config_change or None) if choice is not None]
    if len(choices) != 1 or (isinstance(choices[0], int) and not 1 <= choices[0] <= _MAX_ID):
        options = "--hole, --position, --amendment, --order or --config-change"
        raise UsageError(f"accept-loss: give one of {options}; see `{format_command('dropcopy status')}`")
    if not by.strip() or not why.strip():
        raise UsageError("accept-loss: --by and --why must not be empty")
    with _open(file, db) as (config, database):
        now = time.time_ns()
        if hole:
            accepted = decisions.accept_hole(database, hole, by, why, now)
        elif position:
            accepted = decisions.accept_stop(database, position, by, why, now)
        elif amendment:
            accepted = decisions.discard_amendment(database, amendment, by, why, now)
        elif order is not None:
            accepted = decisions.accept_order(database, config, order, by, why, now)
        else:
            accepted = decisions.accept_config_change(database, config, by, why, now)
    print(json.dumps({"accepted": accepted}) if as_json else f"accepted {printable(accepted)}")


@dropcopy_app.command()
def confirm(
    file: ConfigFile,
    by: Annotated[str, typer.Option(metavar="NAME", help="The person responsible.")],
    why: Annotated[str, typer.Option(help="How you know that no fill is missing, for the audit trail.")],
    db: Db = None,
    as_json: Json = False,
) -> None:
    """Confirm that a quiet feed is current. This is recorded permanently, and is valid for one staleness limit.

    Example: ordinal dropcopy confirm config/other-venue.toml --by ann --why "the venue's portal shows no new fills"
    """
    from ordinal.dropcopy.health import confirm_current

    if not by.strip() or not why.strip():
        raise UsageError("confirm: --by and --why must not be empty")
    with _open(file, db) as (config, database):
        now = time.time_ns()
        confirm_current(database, config, by, why, now)
    until = now + round(config.monitoring.staleness_limit_s * SECOND_NS)
    summary = f"confirmed until {format_time(until)}; health follows within a few seconds"
    print(json.dumps({"confirmed_at": now, "valid_until": until}) if as_json else summary)


@dropcopy_app.command()
def prune(
    file: ConfigFile,
    keep_days: Annotated[int, typer.Option(min=0, max=36_500, help="Keep the messages of this many days.")],
    db: Db = None,
    as_json: Json = False,
) -> None:
    """Delete old log rows that every consumer has processed. Fills are never deleted.

    Once the message of a booked fill is deleted, `rebuild` is no longer possible.

    Example: ordinal dropcopy prune config/dropcopy.toml --keep-days 30
    """
    from ordinal.dropcopy.consumers.retention import prune

    with _open(file, db) as (config, database), progress_bars() as progress:
        result = prune(database, config, time.time_ns() - keep_days * DAY_NS, partial(progress, "pruning"))
    summary = f"deleted {result.rows} rows; the log starts at {result.first_position}, limited by {result.limited_by}"
    print(json.dumps(result._asdict()) if as_json else summary)


@dropcopy_app.command()
def rebuild(
    file: ConfigFile,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the differences, but change nothing.")] = False,
    clearing: Annotated[
        Path | None, typer.Option(metavar="CSV", help="Reconciled records with their new ExecIDs, symbols or accounts.")
    ] = None,
    by: Annotated[str, typer.Option(metavar="NAME", help="The person responsible. Default: the login name.")] = "",
    db: Db = None,
    as_json: Json = False,
) -> None:
    """Book the log again under this config, show the differences, and replace the books. Asks first on a terminal.

    Example: ordinal dropcopy rebuild config/dropcopy.toml --dry-run
    """
    from ordinal.dropcopy.consumers.rebuild import Rebuild, rebuild

    asks = sys.stdin.isatty() and not dry_run

    def approve(differences: Rebuild) -> bool:
        bars.close()
        if asks or not as_json:
            with redirect_stdout(sys.stderr if as_json else sys.stdout):
                print_rebuild(differences)
        return typer.confirm("Replace the books?", err=True) if asks else not dry_run

    with _open(file, db) as (config, database), ExitStack() as bars:
        progress = partial(bars.enter_context(progress_bars()), "rebuilding")
        result = rebuild(database, config, by.strip() or _find_login_name(), approve, clearing, progress)
    if as_json:
        print(json.dumps(asdict(result)))
    elif result.swapped:
        print("replaced the books; restart any consumer that runs with another config")
    else:
        print("changed nothing")
    raise typer.Exit(0 if result.swapped or dry_run else 1)


@dropcopy_app.command()
def check(
    file: ConfigFile,
    log: Annotated[Path, typer.Argument(metavar="LOGFILE", help="FIX messages, delimited by SOH, | or ^A.")],
    as_json: Json = False,
) -> None:
    """Book a FIX log into a scratch database, and show positions and stops. Exits with 1 if anything stops.

    Example: ordinal dropcopy check config/dropcopy.toml yesterday.log
    """
    from ordinal.dropcopy.log_check import check_log

    config = _load(file, None)
    with _translate_errors(), progress_bars() as progress:
        result = check_log(config, log, time.time_ns(), partial(progress, "checking"))
    if as_json:
        print(json.dumps(asdict(result)))
    else:
        print_log_check(result)
    raise typer.Exit(1 if result.stops or result.gate_reasons else 0)


@dropcopy_app.command("rebuild-reporting")
def rebuild_reporting(file: ConfigFile, db: Db = None) -> None:
    """Rewrite the Parquet reporting copy from the log.

    Example: ordinal dropcopy rebuild-reporting config/dropcopy.toml
    """
    from ordinal.dropcopy.consumers.reporting import rebuild_reporting

    with _open(file, db) as (config, database), progress_bars() as progress:
        files = rebuild_reporting(database, config, partial(progress, "rebuilding"))
    print(f"wrote {files} {'file' if files == 1 else 'files'}")


def _parse_covered_time(text: str) -> UtcNs:
    from ordinal.dropcopy.config import to_nanoseconds

    with suppress(ValueError):
        moment = datetime.fromisoformat(text)
        if moment.tzinfo and 1970 < moment.year < 2262:  # the range of stored times
            return to_nanoseconds(moment)
    raise UsageError(f"--covers: {text!r} is not allowed; expected a time with an offset, such as 2026-01-05T00:00Z")


def _find_login_name() -> str:
    try:
        return getpass.getuser()
    except KeyError, OSError:  # a container's user may have no name
        return "unknown"


def _load(
    file: Path, db: str | None, connect: str | None = None, http: str | None = None, plain_tcp: bool = False
) -> DropCopyConfig:
    from ordinal.dropcopy.config import load_config

    set_command_target(CommandTarget(str(file), db=_format_db_option(db)))
    overrides: dict[str, Any] = {"database": db}
    if connect is not None or plain_tcp:
        overrides["source"] = {"connect": connect, "plain_tcp": plain_tcp or None}
    if http is not None:
        overrides["monitoring"] = {"http": http}
    with _translate_errors():
        config = load_config(file, overrides)
    # "demo" is the published password of the example config.
    if config.source.password not in (None, "demo") or (db is None and _URL_PASSWORD.search(config.database)):
        warn_if_readable(file, "a password")
    tls = config.source.tls
    if tls is not None and (key := tls.key or tls.certificate) is not None:
        warn_if_readable(Path(key), "a private key")
    return config


def _format_db_option(db: str | None) -> str | None:
    """Return the value of --db in a recommended command, if it needs one. Logs and health must not show a password."""
    if db is None or db == os.environ.get(_DB_VARIABLE):
        return None
    return "URL" if _URL_PASSWORD.search(db) else db


@contextmanager
def _open(file: Path, db: str | None) -> Iterator[tuple[DropCopyConfig, Database]]:
    from ordinal.dropcopy.database.store import Database

    config = _load(file, db)
    with _translate_errors(), closing(Database(config.database)) as database:
        database.verify(config.source.identity)
        yield config, database


@contextmanager
def _read_books(
    file: Path, db: str | None, day: datetime | None, as_json: bool, as_csv: bool
) -> Iterator[tuple[DropCopyConfig, Connection]]:
    """Open one snapshot of the books, and warn if they may be incomplete."""
    if as_json and as_csv:
        raise UsageError("--csv: not allowed with --json; omit one")
    _check_day(day)
    with _open(file, db) as (config, database), database.read() as connection:
        yield config, connection
        if not (health := _read_health(connection, config)).is_ready:
            print(f"warning: the books may be incomplete: {printable(health.problems[0])}", file=sys.stderr)
        if day and (end := config.booking.trade_dates.find_period(day.date())[1]) > time.time_ns():
            print(f"warning: trade date {day.date()} lasts until {format_time(end)}", file=sys.stderr)


def _check_day(day: datetime | None) -> None:
    from ordinal.dropcopy.trade_dates import FIRST_DATE, LAST_DATE

    if day and not FIRST_DATE <= day.date() <= LAST_DATE:
        raise UsageError(f"--day: {day.date()} is not allowed; allowed: {FIRST_DATE} to {LAST_DATE}")


def _print_totals(columns: Sequence[str], rows: Sequence[Mapping[str, Any]], as_json: bool, as_csv: bool) -> None:
    if as_json:
        print(json.dumps(rows))
    elif as_csv:
        print_csv(columns, rows)
    else:
        print_table((*columns, "fees"), rows)


def _serve(config: DropCopyConfig, roles: Sequence[str], http: bool) -> None:
    from ordinal.dropcopy.service import create_role, run_until_signal

    queue_output(lambda lines: logging.getLogger("ordinal.dropcopy").warning("%d log lines dropped", lines))
    handler = logging.StreamHandler()
    handler.setFormatter(LogFormatter())
    logging.basicConfig(handlers=[handler])
    logging.getLogger("ordinal.dropcopy").setLevel(logging.INFO)
    with _translate_errors():
        uvloop.run(run_until_signal(config, {name: create_role(name, config) for name in roles}, http))


def _read_health(connection: Connection, config: DropCopyConfig) -> IngestionHealth:
    from ordinal.dropcopy.health import assess_health, read_facts

    return assess_health(read_facts(connection), config, time.time_ns())


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except InvalidInputError as error:
        raise UsageError(str(error).splitlines()) from error
    except DatabaseUnavailableError as error:
        raise UnreachableError(str(error)) from error
    except IngestionError as error:
        raise CheckFailedError(str(error)) from error

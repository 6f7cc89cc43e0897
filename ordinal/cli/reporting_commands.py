"""The commands that report on what a venue has stored: `messages`, `export` and `surveillance`."""

import json
import sys
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import Annotated

import msgspec
import typer
import uvloop

from exchange.hosting.engine import select_engine
from exchange.hosting.status_client import NODE
from exchange.records.positions import End
from exchange.runtime.reasons import system_reason_of
from exchange.runtime.remedies import format_command
from exchange.streams.api import HistoryRemovedError, LogError
from gateway.message_log.files import MessageLogEntry, read_session
from ordinal.cli import completion
from ordinal.cli.parameters import Config, Data, Json, PortBase, console, print_notice, progress_bars
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import default_data_dir, run_dir
from ordinal.errors import CheckFailedError, UnreachableError, UsageError
from ordinal.history.messages import entry_to_json, find_gateway_logs, format_entry, search_messages
from ordinal.history.reporting.export import FileFormat, check_format, export_events, export_member_trades
from ordinal.history.reporting.member_trades import MemberTrades
from ordinal.history.reporting.merged_tape import Coverage, MergedTape, parse_cut
from ordinal.history.reporting.surveillance import analyze_events, print_findings
from ordinal.history.venue_log import fetch_partitions, observer_config, read_log_with_ends
from ordinal.supervisor.supervision import pid_of

Day = Annotated[
    datetime | None,
    typer.Option(formats=["%Y-%m-%d"], metavar="YYYY-MM-DD", help="A trading day. Default: the latest in the log."),
]
AllDays = Annotated[bool, typer.Option("--all", help="Every trading day in the log.")]
After = Annotated[
    str | None,
    typer.Option(metavar="CUT", help="Start at the end cut of an earlier run. Without --day, read to the end."),
]


def messages(
    config: Config,
    session: Annotated[
        str,
        typer.Argument(
            metavar="SESSION",
            help="A CompID, or _unidentified for the connections that named no known session.",
            autocompletion=completion.sessions,
        ),
    ],
    grep: Annotated[
        str | None,
        typer.Option(
            metavar="TEXT", help="Show only messages that contain TEXT, such as a ClOrdID, and their rejects."
        ),
    ] = None,
    last: Annotated[int | None, typer.Option(min=1, metavar="N", help="Show only the last N lines.")] = None,
    raw: Annotated[bool, typer.Option("--raw", help="Show tag numbers, with | for SOH.")] = False,
    as_json: Json = False,
    data: Data = None,
    port_base: PortBase = None,
) -> None:
    """Show the FIX messages of a session in both directions, including rejected and garbled input.

    Works on a running venue and on a stopped one. Exits with 1 if --grep finds nothing.

    Example: ordinal messages config/demo.toml ACME-1 --grep order-17
    """
    if raw and as_json:
        raise UsageError("--raw: not allowed with --json, whose `text` is the raw message")
    venue = load_venue(config, port_base)
    directories, notices = uvloop.run(find_gateway_logs(venue, data or default_data_dir(config), session))
    for notice in notices:
        print(notice, file=sys.stderr)
    is_empty = True
    try:
        entries: Iterable[MessageLogEntry] = read_session(directories, session)
        if grep is not None:
            entries = search_messages(entries, grep)
        shown = entries if last is None else deque(entries, last)
        for entry in shown:
            print(json.dumps(entry_to_json(entry)) if as_json else format_entry(entry, raw))
            is_empty = False
    except OSError as error:
        if error.filename is None:  # writing the output failed
            raise
        raise CheckFailedError(f"{error.filename}: {system_reason_of(error)}") from error
    if is_empty and grep is not None:
        raise CheckFailedError(f"{session}: no logged message contains {grep}")
    if is_empty:
        print(f"{session}: no messages have been logged", file=sys.stderr)


def export(
    config: Config,
    day: Day = None,
    all_days: AllDays = False,
    after: After = None,
    participant: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="Write only this member's trade file, which `ordinal dropcopy reconcile` reads.",
            autocompletion=completion.participants,
        ),
    ] = None,
    out: Annotated[Path, typer.Option(metavar="DIR", help="The directory for the files.")] = Path(),
    file_format: Annotated[FileFormat, typer.Option("--format", help="The format of the files.")] = FileFormat.CSV,
    as_json: Json = False,
    data: Data = None,
    port_base: PortBase = None,
) -> None:
    """Write a trading day's order events and trades to two files, in the same order on every run.

    Works on a running venue and on a stopped one.

    Example: ordinal export config/demo.toml --day 2026-06-30 --format parquet --out reports
    """
    check_format(file_format)
    cut = None if after is None else parse_cut(after)
    with _open_tape(config, data, port_base, day, cut, all_days) as tape, progress_bars() as progress:
        if all_days:
            label = ["all"]
        elif tape.day is None:
            label = []
        else:
            label = [str(tape.day)]
        if cut is not None:
            label += ["after", *(str(cut[partition]) for partition in sorted(cut))]
        if participant is None:
            orders, trades = export_events(tape.read(progress), out, "-".join(label), file_format)
            files, coverage = {"orders": orders, "trades": trades}, tape.describe()
        else:
            member = MemberTrades(tape, participant)
            trades = export_member_trades(member.read(progress), out, "-".join([participant, *label]), file_format)
            files, coverage = {"trades": trades}, member.describe()
    if as_json:
        print(json.dumps(msgspec.to_builtins(coverage) | msgspec.to_builtins(files)))
    else:
        for file in files.values():
            print(f"{file.path}: {file.rows} rows")
        _print_coverage(coverage)
    for note in coverage.notes:
        print_notice(note)


def surveillance(
    config: Config,
    day: Day = None,
    all_days: AllDays = False,
    after: After = None,
    as_json: Json = False,
    data: Data = None,
    port_base: PortBase = None,
) -> None:
    """Report a trading day's self-trades, and the order-to-trade ratios of each participant and instrument.

    Works on a running venue and on a stopped one.

    Example: ordinal surveillance config/demo.toml --day 2026-06-30
    """
    cut = None if after is None else parse_cut(after)
    with _open_tape(config, data, port_base, day, cut, all_days) as tape, progress_bars() as progress:
        findings = analyze_events(tape.read(progress))
    coverage = tape.describe()
    if as_json:
        print(json.dumps(msgspec.to_builtins(coverage) | msgspec.to_builtins(findings)))
    else:
        print_findings(findings, console())
        print()
        _print_coverage(coverage)
    for note in coverage.notes:
        print_notice(note)


@contextmanager
def _open_tape(
    config: Path,
    data: Path | None,
    port_base: int | None,
    day: datetime | None,
    cut: Mapping[str, End] | None,
    all_days: bool,
) -> Iterator[MergedTape]:
    """Open the merged tape. If it cannot be read, here or in the block, raise CheckFailedError with the remedy."""
    if all_days and (day is not None or cut is not None):
        raise UsageError("--all: not allowed with --day or --after, which select a part; omit one")
    venue, data_dir = load_venue(config, port_base), data or default_data_dir(config)
    status = uvloop.run(fetch_partitions(venue, data_dir)) or ()
    observer = observer_config(venue, data_dir)
    lacks_ends = not status and not select_engine(observer).stores_only_durable
    if lacks_ends and uvloop.run(pid_of(run_dir(data_dir) / f"{NODE}.sock")) is not None:
        # Reading it as a stopped venue would include records that are not yet durable.
        raise UnreachableError(
            f"{data_dir}: the venue is running, but no sequencer responds; see {format_command('status')}"
        )
    durable = {entry.name: End(entry.levels[f"committed:{venue.settle_level}"]) for entry in status}
    try:
        log, durable = read_log_with_ends(observer, durable)
        yield MergedTape(log, durable, None if day is None else day.date(), cut, all_days)
    except HistoryRemovedError as error:
        remedy = "choose a later --day or --after, or pass a backup to --data"
        raise CheckFailedError(f"part of this range is no longer in the log: {error}; {remedy}") from error
    except LogError as error:
        if error.retryable:
            raise
        raise CheckFailedError(f"the log is damaged: {error}; restore the file from a backup") from error


def _print_coverage(coverage: Coverage) -> None:
    if coverage.day is not None:
        print(f"trading day: {coverage.day} ({'complete' if coverage.complete else 'incomplete'})")
    print(f"end cut: {coverage.end_cut}")

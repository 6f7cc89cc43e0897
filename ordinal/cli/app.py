"""The `ordinal` command line: parses arguments, runs an operation and maps its result to an exit code.

Exit codes: 0 success, 1 check failed, 2 usage or config error, 3 venue unreachable, 4 audit incomplete.
"""

import json
import os
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from importlib.metadata import version
from typing import Annotated

import msgspec
import typer
import uvloop

from exchange.hosting.book_socket import BookView
from exchange.record_text import record_to_json, record_to_line, record_to_raw_json
from exchange.records.positions import End, Record
from exchange.runtime.files import make_output_private
from exchange.telemetry.log import set_up_logging
from gateway.sessions.credentials import hashed_password
from ordinal.admin.maintenance.activation import activate_installed
from ordinal.admin.maintenance.safe_mode import fetch_safe_mode
from ordinal.admin.start import publish_reference_data
from ordinal.cli import completion
from ordinal.cli.admin_commands import admin_app
from ordinal.cli.admin_target import AdminTarget, Url
from ordinal.cli.apply_commands import apply, config_app
from ordinal.cli.audit_command import audit
from ordinal.cli.backup_commands import backup, move, restore
from ordinal.cli.cluster_commands import nats_config, run_cluster
from ordinal.cli.deployment_target import find_deployment
from ordinal.cli.dropcopy_commands import dropcopy_app
from ordinal.cli.fix_commands import certify, client, dictionary, replay
from ordinal.cli.game_command import game
from ordinal.cli.health_command import health
from ordinal.cli.init_command import create, demo, init
from ordinal.cli.invocation import RootGroup, invoke
from ordinal.cli.ledger_commands import ledger_app
from ordinal.cli.parameters import (
    AllowDemoCredentials,
    Config,
    Data,
    Host,
    Json,
    PlainTcp,
    PortBase,
    SafeMode,
    console,
    print_notice,
    progress_bars,
    read_password,
)
from ordinal.cli.remote_tail import RemoteTail
from ordinal.cli.reporting_commands import export, messages, surveillance
from ordinal.cli.sandbox_commands import sandbox_app
from ordinal.cli.venue_command import attribute_safe_mode, describe_data, run
from ordinal.cli.venue_user import become_venue_user
from ordinal.cli.wheel_command import client_wheel
from ordinal.config.demo_credentials import check_demo_credentials, warn_of_accepted_clock, warn_of_readable_secrets
from ordinal.config.loader import check_tls_files, load_venue
from ordinal.config.process_plan import OPERATOR, default_data_dir, plan_processes
from ordinal.config.proxy import warn_of_untrusted_proxy
from ordinal.config.venue import BOTS
from ordinal.errors import CommandError, UsageError
from ordinal.fix_tools.bots.plan import BOTS_MODULE, plan_bots, write_plan
from ordinal.history.book import ask_matchers, print_book, view_book
from ordinal.history.order_search import SEARCH_S, Reach, find_orders, parse_until, start_timer
from ordinal.history.tail import TailQuery, tail_partition
from ordinal.history.trace import print_trace, trace_order
from ordinal.history.venue_log import read_durable_log
from ordinal.monitor.failed_start import forget_failed_start, list_failed_starts
from ordinal.monitor.safe_mode import describe_safe_mode
from ordinal.monitor.status import venue_status
from ordinal.monitor.status_summary import describe_failed_starts, print_status
from ordinal.supervisor.child_process import HOST_MODULE, command_line
from ordinal.supervisor.data_directory import make_run_dir, prepare_start, write_deployment
from ordinal.supervisor.node import write_process_config
from ordinal.supervisor.supervision import pid_of

_MAX_TRACES = 10
"""If more orders match an identifier, `trace` only lists them."""

app = typer.Typer(name="ordinal", cls=RootGroup, no_args_is_help=True, pretty_exceptions_enable=False)


def _print_version(wanted: bool) -> None:
    if wanted:
        print(f"ordinal {version('ordinal-exchange')}")
        raise typer.Exit


@app.callback()
def ordinal(
    show_version: Annotated[
        bool, typer.Option("--version", help="Show the version.", callback=_print_version, is_eager=True)
    ] = False,
) -> None:
    """A FIX exchange built on sequenced streams."""


def process(
    config: Config,
    name: Annotated[
        str,
        typer.Argument(
            metavar="NAME", help="A process of the config, `operator` or `bots`.", autocompletion=completion.processes
        ),
    ],
    data: Data = None,
    port_base: PortBase = None,
    host: Host = None,
    plain_tcp: PlainTcp = False,
    allow_demo_credentials: AllowDemoCredentials = False,
    safe_mode: SafeMode = False,
    lost_node: Annotated[
        list[str] | None,
        typer.Option(metavar="NODE", help="Upgrade a cluster without this node. Make sure first that its host is off."),
    ] = None,
) -> None:
    """Run a single process of the venue in the foreground (for containers).

    The name `operator` does what a start does to the log (the first applies the config), activates the installed
    decoders, and exits. The name `bots` runs the config's trading bots.

    Example: ordinal process config/demo.toml matcher-a --data /var/lib/ordinal
    """
    become_venue_user(config, data)
    venue = load_venue(config, port_base, host, plain_tcp)
    check_tls_files(venue)
    if not allow_demo_credentials:
        check_demo_credentials(venue)
        venue = replace(venue, refuses_demo_credentials=True)
    data_dir = prepare_start(venue, data, venue.processes[name].node if name in venue.processes else None)
    if name == OPERATOR:
        warn_of_readable_secrets(venue)
        warn_of_accepted_clock(venue)
        warn_of_untrusted_proxy(venue.public_url, venue.trusted_proxies)
        set_up_logging(OPERATOR)
        attribution, lost_nodes = attribute_safe_mode(safe_mode), lost_node or ()
        is_new = uvloop.run(publish_reference_data(venue, data_dir, safe_mode=attribution, lost_nodes=lost_nodes))
        in_force = describe_safe_mode(uvloop.run(fetch_safe_mode(venue, data_dir)))
        uvloop.run(activate_installed(venue, data_dir, lost_nodes=lost_nodes))
        print(*describe_data(venue, data_dir, is_new), *in_force, sep="\n")
        return
    if safe_mode:
        raise UsageError(
            f"--safe-mode: not allowed for {name}; give it to {OPERATOR}, before any clock or gateway runs"
        )
    if lost_node:
        raise UsageError(f"--lost-node: not allowed for {name}; give it to {OPERATOR}")
    names = (*venue.processes, *([BOTS] if venue.bots else []), OPERATOR)
    if name not in names:
        raise UsageError(f"{config}: no process {name}; allowed: {', '.join(names)}")
    running = uvloop.run(pid_of(make_run_dir(data_dir) / f"{name}.sock"))
    if running is not None:
        raise UsageError(f"{config}: {name} is already running with pid {running}; stop it first")
    if name == BOTS:
        command = command_line(BOTS_MODULE, write_plan(plan_bots(venue, data_dir)))
    else:
        process_config = plan_processes(venue, data_dir)[name]
        write_deployment(venue, data_dir)
        forget_failed_start(data_dir)
        command = command_line(HOST_MODULE, write_process_config(process_config))
    os.execv(command[0], command)


def status(
    config: Config,
    data: Data = None,
    port_base: PortBase = None,
    shows_all: Annotated[
        bool,
        typer.Option("--all", help="Also show every failing check, partition, decoder, session and rejected logon."),
    ] = False,
    as_json: Json = False,
) -> None:
    """Show health, its causes with their remedies, the processes and the last backup, or why the last start failed.

    Exits with 1 if health is failed, which includes a stopped venue. Needs no valid config, only the data directory.

    Example: ordinal status config/demo.toml --json
    """
    failed_starts = list_failed_starts(config, data)
    try:
        found = uvloop.run(venue_status(find_deployment(config, data, port_base)))
    except CommandError as error:  # what has failed the start may also leave no config, log or cluster to read
        explanation = list(describe_failed_starts(failed_starts, time.time_ns()))
        raise type(error)([*explanation, *(it for it in error.lines if f"  {it}" not in explanation)]) from error
    found.failed_starts = failed_starts
    if as_json:
        print(json.dumps(msgspec.to_builtins(found)))
    else:
        print_status(found, console(), time.time_ns(), shows_all)
    if found.health.status == "failed":
        raise typer.Exit(1)


def tail(
    config: Config,
    partition: Annotated[
        str, typer.Argument(metavar="PARTITION", help="Such as sym-1.", autocompletion=completion.partitions)
    ],
    first: Annotated[int, typer.Option("--from", min=0, help="The first position shown.")] = 0,
    end: Annotated[int | None, typer.Option("--to", min=0, help="The position to stop before.")] = None,
    last: Annotated[
        int | None, typer.Option(min=1, metavar="N", help="Show only the last N records that remain.")
    ] = None,
    stream: Annotated[
        str | None, typer.Option(help="Show this stream only, such as tape.", autocompletion=completion.streams)
    ] = None,
    level: Annotated[
        str | None, typer.Option(help="sequenced, or committed:K (synced by K committers). Default: committed:1.")
    ] = None,
    follow: Annotated[bool, typer.Option(help="Keep printing new records.")] = False,
    raw: Annotated[
        bool, typer.Option("--raw", help="Print JSON with each payload's stored bytes, which may hold password hashes.")
    ] = False,
    as_json: Json = False,
    data: Data = None,
    port_base: PortBase = None,
    url: Url = None,
) -> None:
    """Show the records of a partition, decoded: all from position 0, or the latest with --last.

    Works on a running venue and on a stopped one. With --url, it shows the durable records of a running one.

    Example: ordinal tail config/demo.toml sym-1 --stream tape --last 20 --follow
    """
    wanted = TailQuery(partition, first, end, stream, level or "committed:1", follow, last)
    if url is not None and (raw or level):
        problem = "not allowed with --url, which shows only durable records, without secrets"
        raise UsageError(f"{'--raw' if raw else '--level'}: {problem}; run the command on a host of the venue")

    def show(record: Record) -> None:
        to_json = record_to_raw_json if raw else record_to_json
        print(json.dumps(to_json(record)) if raw or as_json else record_to_line(record), flush=follow)

    if raw:
        make_output_private()
    set_up_logging("tail", "error")
    try:
        if url is None:
            venue = load_venue(config, port_base)
            uvloop.run(tail_partition(venue, data or default_data_dir(config), wanted, show, print_notice))
        else:
            show_line = partial(print, flush=follow)
            AdminTarget(config, url=url).run(lambda it: RemoteTail(it, wanted, as_json, print_notice).run(show_line))
    except KeyboardInterrupt:
        if not follow:  # Ctrl-C is the normal way to end --follow
            raise


def book(
    config: Config,
    symbol: Annotated[
        str, typer.Argument(metavar="SYMBOL", help="An instrument, such as ALFA.", autocompletion=completion.symbols)
    ],
    as_of: Annotated[
        int | None,
        typer.Option(min=0, help="Show the book just before this partition position. Default: now."),
    ] = None,
    partition: Annotated[
        str | None, typer.Option(help="An earlier partition of an instrument that has moved. Default: its latest.")
    ] = None,
    as_json: Json = False,
    data: Data = None,
    port_base: PortBase = None,
) -> None:
    """Show the order book of an instrument, now or as it stood at any position of its partition.

    Works on a running venue and on a stopped one.

    Example: ordinal book config/demo.toml ALFA
    """
    venue, data_dir = load_venue(config, port_base), data or default_data_dir(config)
    log, durable = uvloop.run(read_durable_log(venue, data_dir))

    def ask(partition: str, symbol: str, end: End) -> BookView | None:
        return uvloop.run(ask_matchers(venue, data_dir, log, partition, symbol, end))

    with progress_bars() as progress:
        view = view_book(venue, log, durable, symbol, as_of, progress, partition, ask)
    if as_json:
        print(json.dumps(msgspec.to_builtins(view)))
    else:
        print_book(view, console())


def trace(
    config: Config,
    identifier: Annotated[
        str, typer.Argument(metavar="ID", help="An OrderID(37), ClOrdID(11), ExecID(17) or trade ID.")
    ],
    until: Annotated[
        str, typer.Option(metavar="TIME", help="Search for a ClOrdID backwards from this date or time. Default: now.")
    ] = "",
    is_all: Annotated[
        bool, typer.Option("--all", help="Skip nothing, however long that takes. Also finds late status requests.")
    ] = False,
    as_json: Json = False,
    data: Data = None,
    port_base: PortBase = None,
) -> None:
    """Show everything that one order caused: requests, acceptance, trades, and reports with their MsgSeqNums.

    Several orders with the same ClOrdID are shown one after another. Works on a running venue and on a stopped one.

    Example: ordinal trace config/demo.toml sym-1-1234
    """
    venue, data_dir = load_venue(config, port_base), data or default_data_dir(config)
    log, durable = uvloop.run(read_durable_log(venue, data_dir))
    notices: list[str] = []
    with progress_bars() as progress:
        reach = Reach(is_exhaustive=is_all, until=parse_until(until))
        timed = reach._replace(is_overdue=start_timer(SEARCH_S))
        matches = find_orders(venue, log, durable, identifier, progress, notices.append, timed)
        shown = matches if len(matches) <= _MAX_TRACES else []
        traces = [
            (match, *trace_order(venue, log, durable, match.order_id, progress, notices.append, reach, match.cause))
            for match in shown
        ]
    for notice in dict.fromkeys(notices):
        print_notice(notice)
    if not shown:
        raise UsageError([f"{identifier} matches {len(matches)} orders; repeat with an OrderID:", *map(str, matches)])
    for number, (match, traced, units) in enumerate(traces):
        if as_json:
            print("\n".join(json.dumps({"order_id": match.order_id, **entry.to_json()}) for entry in traced))
            continue
        if match.order_id != identifier:
            if number:
                print()
            print(match, flush=True)
        print_trace(traced, units, console())


def hash_password() -> None:
    """Read a password, and print its argon2 hash for the credentials file.

    Example: ordinal hash-password
    """
    make_output_private()
    print(hashed_password(read_password("hash-password", "Password")))


_COMMANDS_BY_READER: dict[str, tuple[Callable[..., None], ...]] = {
    "For newcomers": (demo, game, init),
    "For members": (client, client_wheel, certify, dictionary, replay),
    "For operators": (
        create,
        run,
        apply,
        run_cluster,
        process,
        nats_config,
        hash_password,
        status,
        health,
        backup,
        restore,
        move,
    ),
    "For support and compliance": (book, trace, messages, tail, audit, export, surveillance),
}
for reader, commands in _COMMANDS_BY_READER.items():
    for command in commands:
        app.command(rich_help_panel=reader)(command)
app.add_typer(sandbox_app, name="sandbox", rich_help_panel="For newcomers")
app.add_typer(dropcopy_app, name="dropcopy", rich_help_panel="For members")
app.add_typer(admin_app, name="admin", rich_help_panel="For operators")
app.add_typer(config_app, name="config", rich_help_panel="For operators")
app.add_typer(ledger_app, name="ledger", rich_help_panel="For operators")


def run_command(arguments: list[str]) -> int:
    """Run `ordinal` and return the exit code."""
    return invoke(app, arguments)

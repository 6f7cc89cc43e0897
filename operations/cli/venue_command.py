"""`ordinal run`. The console script loads it without the other commands, because the supervisor keeps running."""

import errno
import sys
from pathlib import Path
from typing import Annotated

import typer
import uvloop

from exchange.telemetry.log import set_up_logging
from operations.cli.invocation import discard_stdout, invoke
from operations.cli.parameters import Config, Data, Host, PlainTcp, PortBase
from operations.config.loader import load_venue
from operations.config.ports import FIX_PORTS
from operations.config.process_plan import default_data_dir
from operations.config.venue import Venue
from operations.errors import CommandError, UsageError
from operations.history.record_text import printable
from operations.order_flow.bots import launch
from operations.supervisor.node import NODE, run_venue


def run(
    config: Config,
    data: Data = None,
    port_base: PortBase = None,
    host: Host = None,
    plain_tcp: PlainTcp = False,
    echo: Annotated[
        bool, typer.Option("--echo", help="Echo orders back instead of trading. No passwords are checked.")
    ] = False,
    bots: Annotated[bool, typer.Option("--bots", help="Also start the config's trading bots.")] = False,
) -> None:
    """Start every process of the venue on this node, and stop them in order on SIGTERM, SIGHUP or Ctrl-C.

    A restart recovers all state, including the order books, from the data directory.

    Example: ordinal run config/demo.toml --data /tmp/demo --port-base 9100
    """
    data_dir = data or default_data_dir(config)
    try:
        venue = load_venue(config, port_base, host, plain_tcp)
        _check_echo(venue, echo)
        bot_plan = launch.plan_bots(venue, data_dir) if bots else None
        set_up_logging(NODE)
        uvloop.run(run_venue(venue, data_dir, lambda venue: _announce(venue, data_dir, bots), bot_plan))
    except CommandError as error:
        if sys.stdout.isatty() and not sys.stderr.isatty():  # stderr is redirected, so also show the error here
            print("\n".join(map(printable, error.lines)))
        raise


def _check_echo(venue: Venue, echo: bool) -> None:
    """Require --echo for a venue without passwords, and reject it for a venue that trades."""
    if echo and not venue.echoes:
        what = "disables passwords, but this venue trades; use a config without instruments and decoders"
        raise UsageError(f"--echo: {venue.file}: {what}, as in config/certification.toml")
    if venue.echoes and not echo:
        raise UsageError(f"{venue.file}: has no instruments and no decoders; add them, or pass --echo")


def _announce(venue: Venue, data_dir: Path, bots: bool) -> None:
    """Print the endpoints and the data directory once the venue is open."""
    lines = [
        f"  FIX {port.name.replace('_', ' '):<12} {venue.host}:{gateway.ports[port.name]}"
        for port in FIX_PORTS
        for gateway in venue.processes_in_family("gateway")
        if port.name in gateway.ports
    ]
    lines = list(dict.fromkeys(lines))  # gateways share ports
    if lines:
        lines[0] += f"  (TargetCompID {venue.comp_id})"
    origin = f"{'http' if venue.tls is None else 'https'}://{venue.host}"
    lines += [f"  ledger           {origin}:{it.ports['ledger']}" for it in venue.processes_in_family("ledger")]
    for monitor in venue.processes_in_family("monitor"):
        address = f"{origin}:{monitor.ports['http']}"
        lines += [f"  metrics          {address}/metrics", f"  health           {address}/health/ready"]
        lines += [f"  console          {address}/"]
    if bots:
        lines += [f"  bots             trading {', '.join(table.symbol for table in venue.bot_instruments)}"]
    lines += [f"  data             {data_dir.resolve()}"]
    try:
        print("\n".join([f"{venue.name} is open", *lines, "Ctrl-C stops it"]), flush=True)
    except OSError as error:
        if error.errno != errno.EIO:  # EIO: the terminal was closed during the start
            raise
        discard_stdout()


def run_command(arguments: list[str]) -> int:
    """Run `ordinal`, whose first argument must be `run`, and return the exit code."""
    app = typer.Typer(pretty_exceptions_enable=False, callback=lambda: None)  # a callback keeps `run` a subcommand
    app.command()(run)
    return invoke(app, arguments)

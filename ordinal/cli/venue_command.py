"""`ordinal run`. The console script loads it without the other commands, because the supervisor keeps running."""

import secrets
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import uvloop

from exchange.hosting.status_client import NODE
from exchange.record_text import printable
from exchange.runtime.journald import STDOUT, Priority, add_priority
from exchange.runtime.remedies import set_command_target
from exchange.streams.venue_time import VenueClock
from exchange.telemetry.log import hide_routine_events, set_up_server_logging
from exchange.telemetry.status import SafeModeStatus
from ordinal.admin.attribution import Attribution, build_attribution
from ordinal.cli.invocation import invoke_alone
from ordinal.cli.parameters import (
    AllowDemoCredentials,
    Bots,
    Config,
    Data,
    Host,
    Node,
    PlainTcp,
    PortBase,
    PublicUrl,
    SafeMode,
    TrustedProxies,
)
from ordinal.cli.venue_user import become_venue_user
from ordinal.config.demo_credentials import check_demo_credentials, warn_of_accepted_clock, warn_of_readable_secrets
from ordinal.config.loader import check_tls_files, load_venue
from ordinal.config.ports import FIX_PORTS
from ordinal.config.process_plan import build_command_target, join_address
from ordinal.config.proxy import read_proxy_options, warn_of_untrusted_proxy
from ordinal.config.venue import Venue
from ordinal.errors import CommandError
from ordinal.fix_tools.bots.plan import plan_bots
from ordinal.monitor.failed_start import record_failed_start
from ordinal.monitor.pending_rows import PendingRow, list_pending_commands
from ordinal.monitor.safe_mode import describe_safe_mode
from ordinal.supervisor.data_directory import check_node, prepare_start, replace_sign_in_code
from ordinal.supervisor.node import run_venue


def run(
    config: Config,
    data: Data = None,
    port_base: PortBase = None,
    host: Host = None,
    plain_tcp: PlainTcp = False,
    allow_demo_credentials: AllowDemoCredentials = False,
    bots: Bots = False,
    node: Node = None,
    safe_mode: SafeMode = False,
    public_url: PublicUrl = None,
    trusted_proxies: TrustedProxies = None,
) -> None:
    """Start every process of the venue on this node, and stop them in order on SIGTERM, SIGHUP or Ctrl-C.

    A restart recovers all state, including the order books, from the data directory. A JetStream venue needs --node,
    and recovers from its NATS servers.

    Example: ordinal run config/demo.toml --data /tmp/demo --port-base 9100
    """
    with show_errors_on_terminal(), record_failed_start(config, data, node):
        become_venue_user(config, data)
        venue = load_venue(config, port_base, host, plain_tcp, proxy=read_proxy_options(public_url, trusted_proxies))
        serve_venue(venue, data, allow_demo_credentials, bots, node, safe_mode)


def serve_venue(
    venue: Venue,
    data: Path | None,
    allow_demo_credentials: bool,
    bots: bool,
    node: str | None = None,
    safe_mode: bool = False,
) -> None:
    """Check a loaded config, and run its venue until a signal. The other parameters are the options of `run`."""
    check_tls_files(venue)
    if not allow_demo_credentials:
        check_demo_credentials(venue)
        venue = replace(venue, refuses_demo_credentials=True)
    check_node(venue, node)
    warn_of_readable_secrets(venue)
    warn_of_accepted_clock(venue)
    warn_of_untrusted_proxy(venue.public_url, venue.trusted_proxies)
    data_dir = prepare_start(venue, data, node)
    bot_plan = plan_bots(venue, data_dir, node) if bots else None
    name = venue.name if node is None else f"node {node} of {venue.name}"
    pending = list_pending_commands(data_dir)  # now, because the start removes them

    def announce(is_new: bool, in_force: SafeModeStatus | None, clock: VenueClock | None) -> None:
        lines = [*list_endpoints(venue, node, bots), *offer_sign_in(venue, node, data_dir)]
        lines += [*describe_data(venue, data_dir, is_new), *describe_pending(pending, data_dir)]
        print_banner(name, lines, in_force, clock)

    set_command_target(build_command_target(venue, data_dir))
    hide_routine_events(is_hidden=True)
    set_up_server_logging(NODE if node is None else f"{NODE}-{node}")
    uvloop.run(run_venue(venue, data_dir, announce, bot_plan, node, safe_mode=attribute_safe_mode(safe_mode)))


@contextmanager
def show_errors_on_terminal() -> Iterator[None]:
    """Also print a command's error to stdout, if that is a terminal and stderr is redirected."""
    try:
        yield
    except CommandError as error:
        if sys.stdout.isatty() and not sys.stderr.isatty():
            print("\n".join(map(printable, error.lines)))
        raise


def attribute_safe_mode(has_option: bool) -> Attribution | None:
    """Return the author and the reason of the option --safe-mode, or None if it was not given."""
    return build_attribution(None, "started with --safe-mode") if has_option else None


def list_endpoints(venue: Venue, node: str | None, bots: bool) -> list[str]:
    """Return the banner's lines for the ports of the venue, or of one node."""

    def list_addresses(port: str) -> list[str]:
        processes = (it for it in venue.processes.values() if port in it.ports and node in (None, it.node))
        return list(
            dict.fromkeys(f"{venue.listen_host(it, port)}:{it.ports[port]}" for it in processes)
        )  # may be shared

    lines = [f"  FIX {port.name.replace('_', ' '):<12} {at}" for port in FIX_PORTS for at in list_addresses(port.name)]
    if lines:
        lines[0] += f"  (TargetCompID {venue.comp_id})"
    scheme = "http" if venue.tls is None else "https"
    lines += [f"  ledger           {scheme}://{address}" for address in list_addresses("ledger")]
    for address in list_addresses("http"):
        origin = f"{scheme}://{address}"
        if venue.jetstream is None or node is not None:  # keeps the banner of a whole cluster short
            lines += [f"  metrics          {origin}/metrics", f"  health           {origin}/health/ready"]
        lines += [f"  console          {origin}/"]
    if venue.public_url:
        lines += [f"  public API       {venue.public_url}/api/v1/"]
        lines += [f"  proxy to         {scheme}://{address}" for address in list_addresses("public")]
        if not any("public" in process.ports for process in venue.processes.values()):
            lines += ["  NO PUBLIC PORT   give a monitor a public_port, or the proxy exposes the operator's port"]
    else:
        lines += [f"  public API       {scheme}://{address}/api/v1/" for address in list_addresses("public")]
    if bots:
        lines += [f"  bots             trading {', '.join(table.symbol for table in venue.bot_instruments)}"]
    return lines


def offer_sign_in(venue: Venue, node: str | None, data_dir: Path) -> list[str]:
    """Return the banner's line with a new sign-in link. Only a terminal gets one, because others may read a log."""
    monitors = [process for process in venue.processes_running("monitor") if node in (None, process.node)]
    code = secrets.token_urlsafe(24) if monitors and sys.stdout.isatty() else None
    replace_sign_in_code(data_dir, code)
    if code is None:
        return []
    address = join_address(venue.listen_host(monitors[0]), monitors[0].ports["http"])
    return [f"  sign in once     {'http' if venue.tls is None else 'https'}://{address}/#/sign-in?code={code}"]


def describe_data(venue: Venue, data_dir: Path, is_new: bool) -> list[str]:
    """Return the banner's lines that name the data directory, and say whether the venue is new or continues."""
    source = "the log in this directory" if venue.jetstream is None else "the cluster's log"
    history = "NEW VENUE: no earlier log was found, so IDs start again" if is_new else f"continued from {source}"
    return [f"  data             {data_dir.resolve()}", f"  history          {history}"]


def describe_pending(rows: list[PendingRow], data_dir: Path) -> list[str]:
    """Return the banner's lines for the commands that were pending before the start."""
    remaining = {row.name for row in list_pending_commands(data_dir) if row.command == "halt"} if rows else set()
    return [
        f"  STILL PENDING    {row}; no such instrument is listed, so remove it with instrument resume"
        if row.command == "halt" and row.name in remaining
        else f"  now in force     {row}"
        for row in rows
    ]


def print_banner(
    name: str, lines: list[str], safe_mode: SafeModeStatus | None = None, clock: VenueClock | None = None
) -> None:
    """Announce that a venue or node has started. `clock` is given if venue time disagrees with the system clock."""
    lines = [*lines, *describe_safe_mode(safe_mode)]
    state = "is open" if safe_mode is None else "has started, but REJECTS NEW ORDERS until you leave safe mode"
    if clock is not None:
        lines = [*lines, f"  CLOCK            {clock.explain()}"]
        if clock.is_behind:
            state = "has started, but REJECTS NEW ORDERS until you confirm the date"
    heading = f"{name} {state}"
    if safe_mode is not None or clock is not None:
        heading = _mark_warning(heading)
    print("\n".join([heading, *lines, "Ctrl-C stops it\n"]), end="", flush=True)


def _mark_warning(line: str) -> str:
    """Let `journalctl -p warning` find a line of the banner."""
    return add_priority(line, Priority.WARNING, STDOUT)


def run_command(arguments: list[str]) -> int:
    """Run `ordinal`, whose first argument must be `run`, and return the exit code."""
    return invoke_alone(run, arguments)

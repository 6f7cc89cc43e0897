"""`ordinal game`."""

import socket
import sys
from dataclasses import replace
from datetime import datetime
from ipaddress import ip_network
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
import uvloop

from exchange.hosting.status_client import NODE
from exchange.runtime.files import make_output_private, path_exists
from exchange.runtime.remedies import set_command_target
from exchange.streams.venue_time import VenueClock
from exchange.telemetry.log import hide_routine_events, set_up_server_logging
from exchange.telemetry.status import SafeModeStatus
from ordinal.cli.parameters import PortBase, PublicUrl, TrustedProxies
from ordinal.cli.venue_command import print_banner
from ordinal.config.deployment import deployment_path, load_deployment
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import build_command_target, default_data_dir
from ordinal.config.proxy import ProxySettings, read_proxy_options, warn_of_untrusted_proxy
from ordinal.config.venue import Venue
from ordinal.config_paths import link_data_dir
from ordinal.errors import UsageError
from ordinal.supervisor.data_directory import check_outside_backups, explain_unwritable
from ordinal.supervisor.node import lock_data_dir, run_venue

if TYPE_CHECKING:  # the functions import the game themselves, so that the other commands do not load it
    from ordinal.game.case import Case
    from ordinal.game.directory import GameDirectory

_SERVER_MODULE = "ordinal.game.server"


def game(
    case: Annotated[str, typer.Argument(metavar="CASE", help="A TOML file, `estimate` or `yes-or-no`.")] = "estimate",
    port_base: PortBase = None,
    data: Annotated[Path | None, typer.Option(help="Keep the game in this directory. Default: data/CASE.")] = None,
    host: Annotated[
        str | None,
        typer.Option(help="Listen on this address. Default: every network, or 127.0.0.1 behind a local proxy."),
    ] = None,
    new: Annotated[bool, typer.Option("--new", help="Start without players. The old directory is renamed.")] = False,
    public_url: PublicUrl = None,
    trusted_proxies: TrustedProxies = None,
) -> None:
    """Run a trading game for a class. It prints the teacher's link and the players' address.

    The same command continues the game, with its players and its clock.

    Example: ordinal game yes-or-no
    """
    from ordinal.game.case import list_shipped_cases, load_case

    loaded, proxy = load_case(case), read_proxy_options(public_url, trusted_proxies)
    data_dir = data or (Path("data", case) if case in list_shipped_cases() else default_data_dir(Path(case)))
    if data is None and case not in list_shipped_cases():
        link_data_dir(Path(case))
    directory = _prepare_directory(data_dir, loaded, new)
    venue = load_venue(directory.config, port_base, host or _choose_host(proxy), plain_tcp=True)
    name = socket.gethostname().lower()
    venue = replace(venue, refuses_demo_credentials=True, keeps_day_orders=True, http_hosts=(name, f"{name}.local"))
    # Not through `load_venue`, which would open a public port. A game has only one port.
    venue = replace(venue, public_url=proxy.public_url, trusted_proxies=proxy.trusted_proxies)
    warn_of_untrusted_proxy(venue.public_url, venue.trusted_proxies)
    if not venue.public_url and (last := load_deployment(data_dir)) is not None and last.venue.public_url:
        remedy = "to keep that address, start again with --public-url and --trusted-proxy"
        print(f"warning: this game was last at {last.venue.public_url}; {remedy}", file=sys.stderr)

    def announce(is_new: bool, in_force: SafeModeStatus | None, clock: VenueClock | None) -> None:
        make_output_private()
        lines = [*_list_links(venue, directory), *_describe_game(loaded, directory, data_dir, is_new)]
        print_banner("the game", lines, in_force, clock)

    set_command_target(build_command_target(venue, data_dir))
    hide_routine_events(is_hidden=True)
    set_up_server_logging(NODE)
    uvloop.run(run_venue(venue, data_dir, announce, host_module=_SERVER_MODULE))


def _choose_host(proxy: ProxySettings) -> str:
    """Return the default listening address. With a proxy on this machine, no other needs the unencrypted port."""
    has_remote_proxy = any(not ip_network(it).is_loopback for it in proxy.trusted_proxies)
    return "127.0.0.1" if proxy.public_url and not has_remote_proxy else "0.0.0.0"


def _prepare_directory(data_dir: Path, case: Case, is_new: bool) -> GameDirectory:
    from ordinal.game.directory import GameDirectory

    directory = GameDirectory(data_dir)
    check_outside_backups(data_dir)
    try:
        with lock_data_dir(data_dir):
            if path_exists(deployment_path(data_dir)) and not directory.has_game:
                raise UsageError(f"--data {data_dir}: has a venue that is no game; choose another directory")
            if is_new and directory.has_game:
                _set_aside(data_dir.resolve())
            directory.prepare(case)
    except OSError as error:
        raise explain_unwritable(data_dir, error) from error
    return directory


def _set_aside(data_dir: Path) -> None:
    if Path.cwd().is_relative_to(data_dir):
        raise UsageError(f"--new: {data_dir} has the working directory; choose another with --data")
    renamed = data_dir.rename(data_dir.with_name(f"{data_dir.name}-{datetime.now():%Y%m%d-%H%M%S}"))
    print(f"the earlier game is now in {renamed}", file=sys.stderr)
    data_dir.mkdir(mode=0o700)


def _list_links(venue: Venue, directory: GameDirectory) -> list[str]:
    from ordinal.game import addresses

    (process,) = venue.processes.values()
    port, access = process.ports["http"], directory.read_access()
    base_url = venue.public_url or addresses.format_own_origin(venue.host, port)
    origins = addresses.list_network_origins(venue.host, port)
    first, *others = (it + addresses.PLAYER_PAGE for it in ([venue.public_url] if venue.public_url else origins))
    is_local = first.startswith("http://127.")
    return [
        f"teacher:   {base_url}{addresses.TEACHER_PAGE}#token={access.teacher_token}",
        f"projector: {base_url}{addresses.PROJECTOR_PAGE}#code={access.join_code}",
        f"players:   {first}" + ("  (only on this machine; no other can reach this address)" if is_local else ""),
        *(f"       or  {address}" for address in others),
        f"join code: {access.join_code}",
        *([f"proxy to:  {origins[0]}"] if venue.public_url else []),
    ]


def _describe_game(case: Case, directory: GameDirectory, data_dir: Path, is_new: bool) -> list[str]:
    lines = [f"data:      {data_dir.resolve()}"]
    if not is_new:
        lines.append("The game continues with its players. To let a class join afresh, add --new")
    if (record := directory.read_record()) is not None and record.case != case.source:
        lines.append('This game keeps the case with which it started. The new one applies from "Play again"')
    return lines

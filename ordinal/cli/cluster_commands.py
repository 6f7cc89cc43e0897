"""`ordinal run-cluster` and `ordinal nats-config`, the commands that only a JetStream venue has."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import uvloop

from exchange.runtime.files import find_paths
from exchange.runtime.remedies import set_command_target
from exchange.streams.venue_time import VenueClock
from exchange.telemetry.log import hide_routine_events, set_up_server_logging
from exchange.telemetry.status import SafeModeStatus
from ordinal.cli.parameters import AllowDemoCredentials, Bots, Config, Data, Host, Node, PlainTcp, PortBase, SafeMode
from ordinal.cli.venue_command import describe_data, list_endpoints, offer_sign_in, print_banner
from ordinal.cli.venue_user import become_venue_user
from ordinal.config.demo_credentials import check_demo_credentials
from ordinal.config.loader import check_tls_files, load_venue
from ordinal.config.process_plan import build_command_target, join_address, nats_store_dir
from ordinal.config.venue import Venue
from ordinal.errors import UsageError
from ordinal.fix_tools.bots.plan import plan_bots
from ordinal.monitor.failed_start import record_failed_start
from ordinal.supervisor.data_directory import prepare_data_dir
from ordinal.supervisor.local_cluster import (
    RESTART_DELAY_S,
    check_local_cluster,
    run_local_cluster,
    server_process_name,
)
from ordinal.supervisor.nats_server import find_server, write_server_config


def run_cluster(
    config: Config, data: Data = None, port_base: PortBase = None, bots: Bots = False, safe_mode: SafeMode = False
) -> None:
    """Try a JetStream venue on this machine: start all its NATS servers and nodes, and stop them in order on Ctrl-C.

    A node or server that is killed is restarted after a delay, so that you can watch the failover.

    Example: ordinal run-cluster config/cluster.toml --bots
    """
    with record_failed_start(config, data):
        become_venue_user(config, data)
        _serve_cluster(load_venue(config, port_base), data, bots, safe_mode)


def _serve_cluster(venue: Venue, data: Path | None, bots: bool, safe_mode: bool) -> None:
    check_tls_files(venue)
    check_local_cluster(venue)
    program = find_server()
    data_dir = prepare_data_dir(venue, data)
    bot_plan = plan_bots(venue, data_dir) if bots else None
    has_store = any(any(find_paths(nats_store_dir(venue, data_dir / node), "*")) for node in venue.server_nodes)
    is_restored = venue.jetstream is not None and venue.jetstream.generation > 0  # such a cluster never starts empty
    is_new = not has_store and not is_restored

    def announce(pids: Mapping[str, int], in_force: SafeModeStatus | None, clock: VenueClock | None) -> None:
        lines = list_endpoints(venue, None, bots)
        for monitor in list(venue.processes_running("monitor"))[:1]:  # a code is valid only on its own node
            lines += offer_sign_in(venue, monitor.node, data_dir / str(monitor.node))
        for name, node in venue.nodes.items():
            lines.append(f"  {'node ' + name:<16} pid {pids[name]}")
            if node.nats_port is not None:
                lines[-1] += (
                    f", NATS server pid {pids[server_process_name(name)]} on {join_address(node.host, node.nats_port)}"
                )
        lines += [f"  NATS             {program}", *describe_data(venue, data_dir, is_new)]
        lines += [f"To watch a failover, kill -9 a node, its server or both. They restart after {RESTART_DELAY_S} s."]
        print_banner(venue.name, lines, in_force, clock)

    set_command_target(build_command_target(venue, data_dir))
    hide_routine_events(is_hidden=True)
    set_up_server_logging("cluster")
    uvloop.run(run_local_cluster(venue, data_dir, program, announce, bot_plan, safe_mode))


def nats_config(
    config: Config,
    node: Node = None,
    data: Data = None,
    port_base: PortBase = None,
    host: Host = None,
    plain_tcp: PlainTcp = False,
    allow_demo_credentials: AllowDemoCredentials = False,
) -> None:
    """Write the config of a node's NATS server to nats.conf in its data directory, and print the file's path.

    For an external cluster (jetstream.servers), omit --node: the file then has only the venue's account and users.

    Example: ordinal nats-config config/cluster.toml --node n1
    """
    become_venue_user(config, data)
    venue = load_venue(config, port_base, host, plain_tcp)
    if not allow_demo_credentials:
        check_demo_credentials(venue)
        venue = replace(venue, refuses_demo_credentials=True)
    if venue.jetstream is None:
        raise UsageError(f"{config}: uses the local engine, which needs no NATS server")
    if venue.jetstream.servers:
        if node is not None or host is not None:
            raise UsageError(f"{config}: jetstream.servers names an external cluster; omit --node and --host")
    elif node not in venue.server_nodes:
        problem = "--node: missing" if node is None else f"--node {node}: not a node with a nats_port"
        raise UsageError(f"{problem}; allowed: {', '.join(venue.server_nodes)}")
    print(write_server_config(venue, node, prepare_data_dir(venue, data, node)))

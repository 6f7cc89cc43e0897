"""Derives one ProcessConfig per process from a Venue, in start order."""

import hmac
import ipaddress
import os
import socket
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from exchange.hosting.local_storage import locate_sequencer, read_stored_id
from exchange.hosting.process_config import (
    AUDITOR,
    CLOCK,
    INDEXER,
    SERVICES,
    CommitterEntry,
    GatewayEntry,
    LedgerServiceEntry,
    MonitorEntry,
    NodeEntry,
    PartitionHome,
    ProcessConfig,
    Role,
)
from exchange.record_text import printable
from exchange.records.ledger.names import TRANSACTIONS, TRANSACTOR, operations_stream
from exchange.records.partitions import CLEARING, COMMAND, SESSION, STATE
from exchange.records.platform import decoder_commands, epochs, venue_time
from exchange.records.platform.checkpoints import checkpoint_stream, snapshot_stream
from exchange.records.trading import (
    clock,
    market_data,
    moved_orders,
    operator_commands,
    plans,
    reference_data,
)
from exchange.runtime.remedies import CommandTarget
from exchange.streams.access import Access
from exchange.streams.address import JETSTREAM, JetStreamAddress, SequencerAddress
from exchange.streams.venue_id import explain_other_venue
from ordinal.config.demo_credentials import find_demo_password
from ordinal.config.location import read_venue_key
from ordinal.config.ports import PURPOSES
from ordinal.config.venue import Process, Venue
from ordinal.config_paths import AmbiguousPathError, locate, place_data_dir, place_relative
from ordinal.errors import UsageError

OPERATOR = "operator"
"""The peer name under which `run`, `admin` and `process CONFIG operator` write reference data and commands."""
OBSERVER = "observer"
"""The peer name of read-only tools such as `tail`."""
RESTORER = "RESTORE"
"""The NATS user of `ordinal restore`. No process can have this name."""

_Permission = tuple[str, tuple[str, ...], tuple[str, ...]]
"""A partition, and the patterns of the streams in it that may be read and written."""
_LEDGER_PROGRESS: _Permission = (CLEARING, (TRANSACTIONS,), ())
"""The permission with which a gateway samples the ledger's transactions, for backpressure (architecture, rule 18)."""
_ASSIGNED_NODES = 3
"""The number of nodes whose gateways always read a given user partition. It equals the usual number of log replicas."""


def node_lock_path(data_dir: Path) -> Path:
    """Return the file that is locked while a data directory is in use."""
    return run_dir(data_dir) / "node.lock"


def default_data_dir(config: Path) -> Path:
    """Return the data directory to use without `--data`: `venue.data_dir`, or else one beside the config.

    Raises UsageError if the config is a symbolic link, and both the link and its target have a data directory. It also
    does if the directory belongs to another venue, as when `data_dir` was copied from that venue's config.
    """
    data_dir, own_id = _locate_data_dir(config), read_venue_key(config, "id")
    with suppress(OSError):  # a broken disk must not stop a kill switch here
        if own_id and (problem := explain_other_venue(str(data_dir), own_id, read_stored_id(data_dir))):
            raise UsageError(f"{config}: {problem}")
    return data_dir


def _locate_data_dir(config: Path) -> Path:
    named = read_venue_key(config, "data_dir")
    try:
        return locate(config, place_relative(named) if named else place_data_dir)
    except AmbiguousPathError as error:
        raise UsageError(f"{config}: data directory: {error}, or choose one with --data") from error


def explain_other_data_dir(venue: Venue, data_dir: Path) -> str:
    """Return why a venue will not start in `data_dir`, or "". A config with `venue.data_dir` starts only there."""
    if not read_venue_key(venue.file, "data_dir"):
        return ""
    named = _locate_data_dir(venue.file)
    allowed = (named, *(named / node for node in venue.nodes))
    if os.path.realpath(data_dir) in map(os.path.realpath, allowed):
        return ""
    return f"{venue.file} has venue.data_dir = {named}"


def add_generation(venue: Venue, name: str) -> str:
    """Append the cluster generation to a name, so that a restored cluster reuses nothing of the old (decision 227)."""
    generation = 0 if venue.jetstream is None else venue.jetstream.generation
    return f"{name}-{generation}" if generation else name


def nats_store_dir(venue: Venue, data_dir: Path) -> Path:
    """Return the directory in which a node's NATS server stores the logs."""
    return data_dir / add_generation(venue, "nats")


def run_dir(data_dir: Path) -> Path:
    """Return the directory for sockets and process configs."""
    return data_dir / "run"


def sequencer_dir(venue: Venue, data_dir: Path, sequencer: str) -> Path:
    """Return a sequencer's data directory. The sequencer of the command partition uses `data_dir` itself."""
    return locate_sequencer(data_dir, sequencer, venue.partitions[COMMAND].home)


def list_sequencer_dirs(venue: Venue, data_dir: Path) -> list[Path]:
    """Return the data directory of each sequencer. A cluster has none."""
    return [sequencer_dir(venue, data_dir, process.name) for process in venue.processes_running("sequencer")]


def committer_dir(data_dir: Path, committer: Process) -> Path:
    """Return the directory of an extra committer."""
    return data_dir / str(committer.directory)


def list_committer_dirs(venue: Venue, data_dir: Path) -> list[Path]:
    """Return the directory of each extra committer."""
    return [committer_dir(data_dir, process) for process in venue.processes_running("committer")]


def start_rank(config: ProcessConfig) -> int:
    """Return the rank of a process's first service. Processes start in ascending and stop in descending order."""
    return SERVICES.index(config.services[0])


def serves_only_market_data(config: ProcessConfig, service: str) -> bool:
    """Return whether a service is a market data gateway or decoder and nothing else. The venue trades without it."""
    if service == "gateway":
        return config.gateway is not None and not config.gateway.serves_reports
    return all(role.kind == market_data.DECODER for role in config.select_roles(service))


def plan_processes(venue: Venue, data_dir: Path, node: str | None = None) -> dict[str, ProcessConfig]:
    """Return the config of every process, or of those on `node`, in start order.

    Raises UsageError if `data_dir` is not valid UTF-8.
    """
    data_dir = data_dir.resolve()
    try:
        str(data_dir).encode()  # process configs and status documents are JSON
    except UnicodeEncodeError as error:
        raise UsageError(f"--data {str(data_dir)!a}: not valid UTF-8; choose another directory") from error
    access = access_table(venue)
    processes = (process for process in venue.processes.values() if node in (None, process.node))
    configs = (_process_config(venue, process, data_dir, access) for process in processes)
    return {config.name: config for config in sorted(configs, key=start_rank)}


def peer_config(venue: Venue, data_dir: Path, peer: str, node: str | None = None) -> ProcessConfig:
    """Return the config of a peer that is not a venue process: OPERATOR or OBSERVER.

    The peer prefers the NATS server of `node`. By default, that is the node on which the peer runs, if any.
    """
    data_dir = data_dir.resolve()
    process = Process(peer, (), {}, "unix", node=node)
    return _process_config(venue, process, data_dir, access_table(venue))


def build_command_target(venue: Venue, data_dir: Path) -> CommandTarget:
    """Return the options with which a command reaches a venue from any working directory.

    Only a cluster needs `port_base`, because a venue on one host is reached through Unix sockets.
    """
    data_dir = data_dir.resolve()
    return CommandTarget(
        config=printable(str(venue.file.absolute())),
        data=None if data_dir == place_data_dir(venue.file) else printable(str(data_dir)),
        port_base=venue.port_base if venue.nodes else None,
    )


def nats_password(venue: Venue, user: str) -> str:
    """Derive a NATS user's password from the cluster's secret. One password does not reveal the others."""
    # A stored deployment has the derived passwords instead of the cluster's secret.
    if (derived := venue.secrets.get(f"{JETSTREAM}/{user}")) is not None:
        return derived
    identity = f"{add_generation(venue, venue.name)}/{user}"
    return hmac.new(venue.secrets[JETSTREAM].encode(), identity.encode(), "sha256").hexdigest()


def join_address(host: str, port: int | None) -> str:
    """Return `HOST:PORT`, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def access_table(venue: Venue) -> tuple[Access, ...]:
    """Return the least-privilege stream permissions of every process in every partition."""
    allowed: dict[tuple[str, str], tuple[set[str], set[str]]] = {}

    def allow(process: str, partition: str, reads: Iterable[str], writes: Iterable[str]) -> None:
        readable, writable = allowed.setdefault((process, partition), (set(), set()))
        readable.update(reads)
        writable.update(writes)

    for process in venue.processes.values():
        for role in process.roles:
            for partition, reads, writes in _role_permissions(venue, process.name, role):
                allow(process.name, partition, reads, writes)
    operator_writes: dict[str, tuple[str, ...]] = {
        COMMAND: (epochs.DAMAGE_STREAM, decoder_commands.STREAM, plans.STREAM, plans.REQUESTS),
        CLEARING: (reference_data.STREAM,),
    }
    emergency = operator_commands.emergency_stream(OPERATOR)
    operator_streams = (
        moved_orders.STREAM,
        operator_commands.STREAM,
        emergency,
        f"{emergency}/*",
        reference_data.STREAM,
    )
    operator_writes |= dict.fromkeys(venue.symbol_partitions, operator_streams)
    for partition in venue.partitions:
        allow(OPERATOR, partition, ("*",), (*operator_writes.get(partition, ()), venue_time.STREAM))
        allow(OBSERVER, partition, ("*",), ())
    return tuple(
        Access(process, partition, tuple(sorted(reads)), tuple(sorted(writes)))
        for (process, partition), (reads, writes) in allowed.items()
    )


def _market_data_permissions(venue: Venue) -> list[_Permission]:
    """Return the permissions of a market data feed, which starts from the decoder's checkpoint."""
    return [
        permission
        for name in venue.market_data_partitions
        for permission in (
            (name, (market_data.STREAM,), ()),
            (COMMAND, (checkpoint_stream(market_data.DECODER, name, "*"),), ()),
            (STATE, (snapshot_stream(market_data.DECODER, name, "*"),), ()),
        )
    ]


def _role_permissions(venue: Venue, process: str, role: Role) -> list[_Permission]:
    """Return the permissions that a role needs."""
    if role.kind == "gateway":
        # No access to the tape: gateways get durable results from the user partitions (architecture, rule 3).
        control_streams = (operator_commands.STREAM, reference_data.STREAM, venue_time.STREAM)
        orders = [
            (name, (*control_streams, "orders/*"), ("gateways/*", "orders/*")) for name in venue.symbol_partitions
        ]
        journal = (SESSION, ("*",), ("*",))
        if not _gateway_entry(venue, venue.processes[process]).serves_reports:
            controls = [(name, control_streams, ()) for name in venue.symbol_partitions]
            return [*controls, journal, *_market_data_permissions(venue)]
        reports = [(name, ("*",), ()) for name in venue.user_partitions]
        has_backpressure = CLEARING in venue.partitions and "order_entry" in venue.processes[process].ports
        progress = [_LEDGER_PROGRESS] if has_backpressure else []
        return [*orders, *reports, *progress, journal, *_market_data_permissions(venue)]
    # In a cluster, these roles read every partition through NATS, because there are no log files.
    if venue.jetstream is not None and role.kind in (INDEXER, "monitor", AUDITOR):
        return [(name, ("*",), ()) for name in venue.partitions]
    if role.kind == "monitor":
        reports = [(name, ("*",), ()) for name in venue.user_partitions]  # for the member API
        return [(COMMAND, (plans.STREAM,), ()), *reports, *_market_data_permissions(venue)]
    if role.kind == "ledger":
        # Statements need the trading calendar. On the local engine it is read from the log files, which needs no
        # permission.
        calendars = venue.symbol_partitions if venue.jetstream is not None else ()
        return [
            *((name, (reference_data.STREAM, venue_time.STREAM), ()) for name in calendars),
            (CLEARING, (TRANSACTIONS,), (operations_stream(process),)),
            (COMMAND, (plans.STREAM, checkpoint_stream(TRANSACTOR, CLEARING, "*")), ()),
            (STATE, (snapshot_stream(TRANSACTOR, CLEARING, "*"),), ()),
        ]
    if role.partition is None or role.kind == AUDITOR:  # an auditor reads the log files directly
        return []
    if role.kind == CLOCK:
        return [(role.partition, (), (clock.STREAM,))]
    assert role.tag is not None  # checked by load_venue
    own_checkpoints = checkpoint_stream(role.kind, role.partition, role.tag)
    own_snapshots = snapshot_stream(role.kind, role.partition, role.tag)
    pair_checkpoints = checkpoint_stream(role.kind, role.partition, "*")
    pair_snapshots = snapshot_stream(role.kind, role.partition, "*")
    spec = venue.decoders[role.kind]
    return [
        (role.partition, ("*",), ()),
        *((name, (), writes) for name in venue.partitions if (writes := spec.output_patterns(name, role.partition))),
        (COMMAND, (decoder_commands.STREAM, pair_checkpoints), (own_checkpoints,)),
        (STATE, (pair_snapshots,), (own_snapshots,)),
    ]


def _process_config(venue: Venue, process: Process, data_dir: Path, access: tuple[Access, ...]) -> ProcessConfig:
    services = process.services
    needs_all_access = "sequencer" in services or INDEXER in services
    needs_nodes = any(it in services for it in ("monitor", AUDITOR, INDEXER)) or process.name in (OPERATOR, OBSERVER)
    return ProcessConfig(
        name=process.name,
        venue=venue.name,
        data_dir=str(data_dir),
        run_dir=str(run_dir(data_dir)),
        roles=tuple(str(role) for role in process.roles),
        partitions=tuple(PartitionHome(name, table.home) for name, table in venue.partitions.items()),
        sequencers=_sequencers(venue, process, data_dir),
        # Only a sequencer or an indexer needs the whole table. Other processes get just their own rows.
        access=tuple(row for row in access if needs_all_access or row.process == process.name),
        settle_level=venue.settle_level,
        history=venue.history,
        limits=venue.limits,
        gateway=_gateway_entry(venue, process) if "gateway" in services else None,
        monitor=_monitor_entry(venue, process) if "monitor" in services else None,
        ledger=_ledger_entry(venue, process) if "ledger" in services else None,
        committers={
            committer.name: CommitterEntry(
                str(committer_dir(data_dir, committer)),
                str(run_dir(data_dir) / f"{committer.name}.committer.sock"),
                venue.replicated_sequencer(committer),
            )
            for committer in venue.processes_running("committer")
        },
        market_data_partitions=venue.market_data_partitions,
        projections=dict(venue.projections),
        jetstream=_jetstream_address(venue, process, data_dir, access),
        command_target=build_command_target(venue, data_dir),
        accepts_clock=bool(venue.accept_clock),
        venue_id=venue.id,
        needs_permit=venue.needs_permit,
        is_trial=venue.trial,
        node=process.node,
        nats_store=str(nats_store_dir(venue, data_dir)) if process.node in venue.server_nodes else None,
        nodes=_node_entries(venue) if needs_nodes else {},
    )


def _node_entries(venue: Venue) -> dict[str, NodeEntry]:
    return {
        str(indexer.node): NodeEntry(
            indexer.name, tuple(name for name, process in venue.processes.items() if process.node == indexer.node)
        )
        for indexer in venue.processes_running(INDEXER)
    }


def _jetstream_address(
    venue: Venue, process: Process, data_dir: Path, access: Iterable[Access]
) -> JetStreamAddress | None:
    settings = venue.jetstream
    if settings is None:
        return None
    own = process.node or _find_own_node(venue, data_dir)
    own_first = sorted(venue.server_nodes.items(), key=lambda item: item[0] != own)
    servers = settings.servers or [f"nats://{join_address(node.host, node.nats_port)}" for _, node in own_first]
    password = nats_password(venue, process.name)
    # List the partitions that count when the process chooses a NATS server. The clearing partition does not count for a
    # gateway, which can trade without sampling the ledger.
    own_rows = (row for row in access if row.process == process.name)
    partitions = tuple(row.partition for row in own_rows if (row.partition, row.reads, row.writes) != _LEDGER_PROGRESS)
    return JetStreamAddress(
        venue=venue.name,
        servers=tuple(servers),
        password=password,
        authorities=settings.authorities,
        replicas=settings.replicas,
        partitions=partitions,
        generation=settings.generation,
        venue_id=venue.id,
    )


def _find_own_node(venue: Venue, data_dir: Path) -> str | None:
    """Return the node on which a command runs: the one that was started in `data_dir`, or else one at this host."""
    for indexer in venue.processes_running(INDEXER):
        directories = (data_dir, data_dir / str(indexer.node))
        if any(map(os.path.exists, (run_dir(each) / f"{indexer.name}.json" for each in directories))):
            return indexer.node
    return next((name for name, node in venue.nodes.items() if is_this_host(node.host)), None)


def is_this_host(host: str) -> bool:
    """Return whether a host is an address or the name of this machine. It avoids DNS, which could block."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host.partition(".")[0].lower() == socket.gethostname().partition(".")[0].lower()
    family = socket.AF_INET6 if address.version == 6 else socket.AF_INET
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.bind((host, 0))
        return True
    return False


def _sequencers(venue: Venue, process: Process, data_dir: Path) -> dict[str, SequencerAddress]:
    addresses = {}
    for sequencer in venue.processes_running("sequencer"):
        unix = str(run_dir(data_dir) / f"{sequencer.name}.streams.sock")
        port, secret = sequencer.ports.get("streams"), venue.secrets.get(sequencer.name)
        if "sequencer" in process.services and "streams" in sequencer.ports:
            addresses[sequencer.name] = SequencerAddress(unix, venue.host, port, secret, venue.tls)
        elif process.sequencer_transport == "tcp":
            addresses[sequencer.name] = SequencerAddress(None, venue.host, port, secret, venue.tls)
        else:
            addresses[sequencer.name] = SequencerAddress(unix_path=unix)
    return addresses


def _gateway_entry(venue: Venue, process: Process) -> GatewayEntry:
    ports_elsewhere = {name for other in venue.processes.values() if other.node != process.node for name in other.ports}
    return GatewayEntry(
        comp_id=venue.comp_id,
        host=venue.listen_host(process),
        ports={name: number for name, number in process.ports.items() if name in PURPOSES},
        symbol_partitions=venue.symbol_partitions,
        tls=venue.tls,
        message_log=venue.message_log,
        demo_password=find_demo_password(venue),
        venue_ports={purpose: _list_ports(venue, purpose) for purpose in PURPOSES},
        served_elsewhere=tuple(purpose for purpose in PURPOSES if purpose in ports_elsewhere),
        read_on_demand=tuple(name for name in venue.user_partitions if not _is_assigned(venue, process, name)),
    )


def _is_assigned(venue: Venue, gateway: Process, user_partition: str) -> bool:
    """Return whether a gateway reads a user partition even if it has no session there (decision 270).

    Each user partition is assigned to three nodes, in a ring: the first partition to nodes 1 to 3, the second to nodes
    2 to 4, and so on. Order entry and drop copy each have their own ring, of the nodes that have that port. Three nodes
    therefore measure the unread reports of every drop copy, even while it is not connected.
    """
    for purpose in gateway.ports.keys() & {"order_entry", "drop_copy"}:
        serving = {process.node for process in venue.processes.values() if purpose in process.ports}
        nodes = [name for name in venue.nodes if name in serving]
        if len(nodes) <= _ASSIGNED_NODES:
            return True
        offset = nodes.index(str(gateway.node)) - venue.user_partitions.index(user_partition)
        if offset % len(nodes) < _ASSIGNED_NODES:
            return True
    return False


def _list_ports(venue: Venue, name: str) -> tuple[int, ...]:
    return tuple(sorted({process.ports[name] for process in venue.processes.values() if name in process.ports}))


def _ledger_entry(venue: Venue, process: Process) -> LedgerServiceEntry:
    names = (*venue.http_hosts, venue.public_host, venue.public_name, *(node.host for node in venue.nodes.values()))
    host, port = venue.listen_host(process), process.ports["ledger"]
    return LedgerServiceEntry(
        host, port, venue.tls, venue.cors_origins, tuple(filter(None, names)), venue.trusted_proxies
    )


def _monitor_entry(venue: Venue, process: Process) -> MonitorEntry:
    return MonitorEntry(
        host=venue.listen_host(process),
        port=process.ports["http"],
        roles={name: tuple(map(str, each.roles)) for name, each in venue.processes.items()},
        tls=venue.tls,
        http_hosts=venue.http_hosts,
        cors_origins=venue.cors_origins,
        public_port=process.ports.get("public"),
        public_host=venue.public_host,
        public_url=venue.public_url,
        trusted_proxies=venue.trusted_proxies,
    )

"""The config of one process: plain data, validated elsewhere.

`ordinal run` and `ordinal process` write it as JSON to `<data>/run/<name>.json`. A process reads only that file, so a
decoder process does not import the config loader and starts in a tenth of a second.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from exchange.records.partitions import COMMAND
from exchange.records.platform import venue_time
from exchange.records.platform.checkpoints import STREAMS
from exchange.records.platform.projection import ProjectionEntry
from exchange.records.trading import operator_commands, plans, reference_data
from exchange.runtime.remedies import CommandTarget
from exchange.streams.access import Access
from exchange.streams.address import JetStreamAddress, SequencerAddress
from exchange.streams.limits import StreamLimits
from exchange.streams.retention import Retention
from exchange.streams.tls import TlsEntry

CLOCK = "clock"
"""The role kind that publishes clock ticks. It runs as a replica pair beside decoders, but has no input."""
AUDITOR = "auditor"
"""The role kind that audits one partition continuously."""
NATS_CONFIG = "nats.conf"
"""The config file of a node's NATS server, in the node's data directory."""
INDEXER = "indexer"
"""The role kind that maintains the logs of a JetStream venue. Each node runs one, named `indexer-NODE`."""
DECODER_SERVICE = "decoders"
SERVICES = ("committer", "sequencer", INDEXER, DECODER_SERVICE, "gateway", "ledger", "monitor", AUDITOR)
"""The services, in start order.

They stop in reverse order. The services of the log therefore stop last, and can still make the others' final records
durable.
"""


@dataclass(frozen=True, slots=True)
class LimitTable:
    """Every `[limits]` key with its value. Read it with `select`.

    Each component declares its group of limits as a dataclass in its own package. This class cannot have a field for
    each group, because some groups are in `gateway`, which `exchange` must not import.
    """

    values: Mapping[str, int]

    def select[Group](self, group: type[Group]) -> Group:
        """Build a group of limits, such as StreamLimits. A field that is missing from the table gets its default."""
        return msgspec.convert(self.values, group)


@dataclass(frozen=True, slots=True)
class SupervisionLimits:
    """Limits on restarting, stopping and monitoring processes."""

    crashes_per_minute: int = 5
    """The number of crashes within a minute at which a process is marked failed.

    A failed process is restarted only once a minute.
    """
    hang_timeout_s: int = 15
    """Time without a status reply or a sign of progress, after which the supervisor kills and restarts a process."""
    cluster_wait_s: int = 60
    """Time for which a starting node waits for its NATS cluster before it exits."""
    stop_grace_ms: int = 10_000
    """Time for an orderly shutdown before a process is killed. A decoder may use half for its final checkpoint."""
    stale_after_ms: int = 2_000
    """Time for which a log position may stand still, or by which it may lag, before health reports a problem."""


@dataclass(frozen=True, slots=True)
class Role:
    """A role of a process: `matcher:sym-1:a`, `clock:sym-1:a`, `auditor:sym-1`, `sequencer`, `gateway`."""

    kind: str
    partition: str | None = None
    tag: str | None = None

    @classmethod
    def parse(cls, text: str) -> Role:
        """Parse a role as written in the config. Raises ValueError if it is malformed."""
        parts = text.split(":")
        if not all(parts) or len(parts) > 3:
            raise ValueError(f"{text!r} is not a valid role; use KIND, KIND:PARTITION or KIND:PARTITION:TAG")
        return cls(*parts)

    @property
    def service(self) -> str:
        """The service that runs the role: `decoders` for a replica of a decoder or clock, otherwise the kind."""
        return self.kind if self.tag is None else DECODER_SERVICE

    def __str__(self) -> str:
        return ":".join(filter(None, (self.kind, self.partition, self.tag)))


def list_services(roles: Iterable[Role]) -> tuple[str, ...]:
    """Return the services that run these roles, in start order."""
    needed = {role.service for role in roles}
    return tuple(service for service in SERVICES if service in needed)


@dataclass(frozen=True, slots=True)
class PartitionHome:
    """A partition and the sequencer process that hosts it."""

    name: str
    sequencer: str


@dataclass(frozen=True, slots=True)
class CommitterEntry:
    """An extra committer: its directory, its listening socket and the sequencer whose log it replicates."""

    directory: str
    unix_path: str
    sequencer: str


@dataclass(frozen=True, slots=True)
class NodeEntry:
    """The processes on one node of a cluster, which include its indexer."""

    indexer: str
    processes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class GatewayEntry:
    """The FIX settings of a gateway. The sessions and participants are not here: the gateway reads them from the log.

    `ports` has the port number for each session purpose that the gateway serves. TLS is disabled if `tls` is None.
    """

    comp_id: str
    host: str
    ports: Mapping[str, int]
    symbol_partitions: tuple[str, ...]
    tls: TlsEntry | None = None
    message_log: bool = True
    demo_password: str | None = None
    """The publicly known demo password, or None if the venue must not use it.

    A Logon without Password(554) is treated as if it had this password.
    """
    venue_ports: Mapping[str, tuple[int, ...]] = field(default_factory=dict)
    """The ports of all gateways, by session purpose. A client that logs on at the wrong port is told the right ones."""
    served_elsewhere: tuple[str, ...] = ()
    """The session purposes for which a gateway on another node has a port."""
    read_on_demand: tuple[str, ...] = ()
    """The user partitions that are assigned to other nodes. The gateway starts to read each when a session needs it."""

    @property
    def serves_reports(self) -> bool:
        """Whether any port sends reports. If so, the gateway must read the user partitions.

        A gateway with only a market data port does not read them, so that orders do not wake it.
        """
        return set(self.ports) != {"market_data"}


@dataclass(frozen=True, slots=True)
class LedgerServiceEntry:
    """The address of a ledger service. TLS is disabled if `tls` is None."""

    host: str
    port: int
    tls: TlsEntry | None = None
    cors_origins: tuple[str, ...] = ()
    http_hosts: tuple[str, ...] = ()
    """The host names, other than `host`, under which clients may reach the port."""
    trusted_proxies: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class MonitorEntry:
    """The monitor's settings. It polls every process in `roles`. TLS is disabled if `tls` is None."""

    host: str
    port: int
    roles: Mapping[str, tuple[str, ...]]
    """The roles of each process of the venue."""
    tls: TlsEntry | None = None
    http_hosts: tuple[str, ...] = ()
    """The host names under which clients reach the console and the public API, in lower case."""
    cors_origins: tuple[str, ...] = ()
    public_port: int | None = None
    """A second port, with only the public API."""
    public_host: str = ""
    """The address on which `public_port` listens, if it is not `host`."""
    public_url: str = ""
    trusted_proxies: tuple[str, ...] = ()

    def list_running(self, service: str) -> list[str]:
        """Return the processes that run a service. `service` must also be the name of a role, as `gateway` is."""
        return [process for process, roles in self.roles.items() if service in roles]

    def list_readers(self) -> list[tuple[str, Role]]:
        """Return each replica, clock and auditor, with its process. These roles report an input position."""
        placed = ((process, Role.parse(role)) for process, roles in self.roles.items() for role in roles)
        return [(process, role) for process, role in placed if role.partition is not None]

    def name_check(self, process: str, service: str) -> str:
        """Return the name of a service's health check.

        The name is `PROCESS SERVICE` if the process has several roles, and otherwise `PROCESS`.
        """
        return process if len(self.roles.get(process, ())) <= 1 else f"{process} {service}"


@dataclass(frozen=True, slots=True)
class ProcessConfig:
    """Everything one process needs."""

    name: str
    venue: str
    data_dir: str
    run_dir: str
    roles: tuple[str, ...]
    partitions: tuple[PartitionHome, ...]
    sequencers: Mapping[str, SequencerAddress]
    access: tuple[Access, ...]
    settle_level: int
    history: str
    limits: LimitTable
    gateway: GatewayEntry | None = None
    monitor: MonitorEntry | None = None
    ledger: LedgerServiceEntry | None = None
    committers: Mapping[str, CommitterEntry] = field(default_factory=dict)
    projections: Mapping[str, ProjectionEntry] = field(default_factory=dict)
    market_data_partitions: tuple[str, ...] = ()
    """The symbol partitions on which a market data decoder runs."""
    jetstream: JetStreamAddress | None = None
    """The address of the NATS cluster, or None on the local engine.

    In a cluster, `sequencers` is empty, and every partition names JETSTREAM as its sequencer.
    """
    node: str | None = None
    """The node on which the process runs. None on the local engine, and in the config of a CLI command."""
    nats_store: str | None = None
    """The store directory of the node's own NATS server, if it has one."""
    nodes: Mapping[str, NodeEntry] = field(default_factory=dict)
    """The nodes of a cluster, by name. Only the configs of indexers, monitors, auditors and commands list them."""
    command_target: CommandTarget = field(default_factory=CommandTarget)
    accepts_clock: bool = False
    """Whether venue time follows every jump of the system clock, without asking the operator (`venue.accept_clock`)."""
    venue_id: str = ""
    needs_permit: bool = False
    """Whether starting with an empty log requires the permit that `ordinal create` writes (see `creation.py`)."""
    is_trial: bool = False
    """Whether a committer may share its sequencer's file system (`venue.trial`)."""
    are_rules_checked: bool = False
    """Whether a supervisor holds the start lock until the venue has rules under which it can open."""

    @property
    def services(self) -> tuple[str, ...]:
        """The services that run the process's roles, in start order."""
        return list_services(map(Role.parse, self.roles))

    def select_roles(self, service: str) -> list[Role]:
        """Return the roles that one service of the process runs."""
        return [role for role in map(Role.parse, self.roles) if role.service == service]

    @property
    def path(self) -> Path:
        """The process's config file, which it reads only when it starts."""
        return Path(self.run_dir) / f"{self.name}.json"

    @property
    def status_path(self) -> Path:
        """The process's status socket."""
        return Path(self.run_dir) / f"{self.name}.sock"

    @property
    def reason_path(self) -> Path:
        """The file to which the process writes the reason for a failure."""
        return Path(self.run_dir) / f"{self.name}.reason"

    def to_json(self) -> str:
        """Serialise the config for its file."""
        return msgspec.json.format(msgspec.json.encode(self, order="deterministic"), indent=1).decode()


def name_indexer(node: str) -> str:
    """Return the name of a node's indexer process."""
    return f"{INDEXER}-{node}"


def load_process_config(path: Path) -> ProcessConfig:
    """Load a process config.

    Raises OSError if the file is unreadable. Raises ValueError, which names the field, if the config is invalid.
    """
    return msgspec.json.decode(path.read_bytes(), type=ProcessConfig)


STARTUP_STREAMS = (
    operator_commands.STREAM,
    operator_commands.emergency_stream("*"),
    reference_data.STREAM,
    venue_time.STREAM,
)
"""Patterns of the streams that a start reads from position 0, in any partition and on either engine."""
PERMANENT_PATTERNS = (*STARTUP_STREAMS, plans.STREAM, plans.REQUESTS)
"""Patterns of the streams that retention never removes. On the local engine, the log's catalog indexes them."""


def build_retention(config: ProcessConfig) -> Retention:
    """Build the retention policy.

    Retention must wait for the checkpoints of every configured replica. The replicas are found in the access table,
    which gives each of them write access to its own checkpoint stream.
    """
    named = (stream for access in config.access if access.partition == COMMAND for stream in access.writes)
    return Retention(
        config.history,
        config.limits.select(StreamLimits).history_s,
        tuple(stream for stream in named if stream.startswith(STREAMS)),
        PERMANENT_PATTERNS,
    )

"""The validated venue config, as used by the rest of `ordinal`."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from exchange.decoding.decoder import DecoderSpec
from exchange.hosting.decoders import decoder_specs
from exchange.hosting.process_config import LimitTable, Role, list_services
from exchange.ledger.limits import LedgerLimits
from exchange.ledger.risk import RiskDecoder
from exchange.records.partitions import CLEARING, PartitionKind
from exchange.records.platform.projection import ProjectionEntry
from exchange.records.trading import market_data
from exchange.records.trading.entities import (
    NO_INSTRUMENT_DEFAULTS,
    Account,
    Asset,
    Calendar,
    Instrument,
    InstrumentDefaults,
    Participant,
    Session,
)
from exchange.streams.limits import StreamLimits
from exchange.streams.tls import TlsEntry
from ordinal.config.entity_checks import Entities, VenueFacts
from ordinal.config.instrument_defaults import complete_instruments
from ordinal.config.ports import PURPOSES
from ordinal.config.tables import BotInstrumentTable, BotsTable, JetStreamTable, NodeTable, PartitionTable
from ordinal.http.tokens import Tokens

SERVICE_KINDS = ("sequencer", "committer", "gateway", "ledger", "monitor")
"""Role kinds that name no partition. Several processes may run the same one."""

PROJECTION = "projection"
"""The role kind that runs a projection. Each projection is a separate decoder kind."""

BOTS = "bots"
"""The name of the process that runs the bots. It has no `[process.NAME]` table, because it is a client of the venue."""

REPLICA_TAGS = ("a", "b")
"""The tags of the two replicas in a pair."""


@dataclass(frozen=True, slots=True)
class Process:
    """A `[process.NAME]` table, with its roles parsed and its ports shifted to the port base."""

    name: str
    roles: tuple[Role, ...]
    ports: Mapping[str, int]
    """The configured port numbers, by the names in `PORTS`."""
    sequencer_transport: str
    directory: str | None = None
    replicates: str | None = None
    node: str | None = None

    @property
    def services(self) -> tuple[str, ...]:
        """The services that run its roles, in start order."""
        return list_services(self.roles)


@dataclass(frozen=True, slots=True)
class Venue:
    """A validated config.

    `limits` has every `[limits]` key. `password_hashes` is keyed by session and `secrets` by process.
    `jetstream` is None, and `nodes` empty, on the local engine. On JetStream, `host` is empty unless `--host` sets it.
    """

    file: Path
    name: str
    comp_id: str
    host: str
    port_base: int
    calendar: Calendar
    partitions: Mapping[str, PartitionTable]
    processes: Mapping[str, Process]
    instruments: tuple[Instrument, ...]
    participants: tuple[Participant, ...]
    sessions: tuple[Session, ...]
    settle_level: int
    history: str
    limits: LimitTable
    password_hashes: Mapping[str, str]
    secrets: Mapping[str, str]
    projections: Mapping[str, ProjectionEntry]
    accounts: tuple[Account, ...] = ()
    tls: TlsEntry | None = None
    tokens: Tokens = field(default_factory=dict)
    unshared_tokens: tuple[str, ...] = ()
    """The names of the tokens with an explicit `shared_references = false`.

    A Token cannot show this, because an omitted key is false there too.
    """
    assets: tuple[Asset, ...] = ()
    http_hosts: tuple[str, ...] = ()
    cors_origins: tuple[str, ...] = ()
    public_host: str = ""
    public_url: str = ""
    trusted_proxies: tuple[str, ...] = ()
    accept_clock: bool | None = None
    """Whether venue time follows every step of the system clock. None if the file has no such key, which means no."""
    keeps_day_orders: bool = False
    """Whether Day orders outlast midnight, which must not disturb a game or a test. Only their code sets this."""
    message_log: bool = True
    require_credit_check: bool = False
    checks_new_members: bool = False
    """Whether a new participant is credit-checked unless its table says otherwise."""
    unstated_checks: frozenset[str] = frozenset()
    """The names of the participants whose tables omit `credit_check`, which a Participant cannot show."""
    self_trade_prevention: str | None = None
    instrument_defaults: InstrumentDefaults | None = None
    """The `[instrument_defaults]` table, or None if there is none. It has not been applied to `instruments`."""
    bots: BotsTable | None = None
    bot_instruments: tuple[BotInstrumentTable, ...] = ()
    jetstream: JetStreamTable | None = None
    nodes: Mapping[str, NodeTable] = field(default_factory=dict)
    credentials_file: Path | None = None
    refuses_demo_credentials: bool = False
    """Whether the venue was started without `--allow-demo-credentials`."""
    id: str = ""
    """The ID that ties the config to its logs, or "" if it has none (decision 256)."""
    needs_permit: bool = False
    """Whether the venue may start with an empty log only after `ordinal create`."""
    trial: bool = False
    """Whether the config says that the venue's data does not matter. Its second disk may then be on the first."""

    @property
    def entities(self) -> Entities:
        """The entities that the file gives a new venue. Those of the venue's log may differ."""
        return Entities(
            complete_instruments(self.instruments, self.instrument_defaults or NO_INSTRUMENT_DEFAULTS, {}),
            self.participants,
            self.accounts,
            self.sessions,
            self.assets,
            calendar=self.calendar,
            instrument_defaults=self.instrument_defaults,
        )

    @property
    def facts(self) -> VenueFacts:
        """The properties of this deployment that entities are checked against."""
        return VenueFacts(
            comp_id=self.comp_id,
            symbol_partitions=self.symbol_partitions,
            user_partitions=self.user_partitions,
            purposes=self.served_purposes,
            commit_levels=None if self.jetstream else (self.settle_level, self.committer_count),
            has_ledger=self.has_ledger,
            supports_credit=self.supports_credit,
            record_bytes=self.limits.select(StreamLimits).record_bytes,
            ledger_assets=self.limits.select(LedgerLimits).ledger_assets,
            monitors=tuple(process.name for process in self.processes_running("monitor")),
            requires_credit_check=self.require_credit_check,
            checks_new_members=self.checks_new_members,
            self_trade_prevention=self.self_trade_prevention,
        )

    @property
    def public_name(self) -> str:
        """The host name or address in `public_url`, or an empty string."""
        return urlsplit(self.public_url).hostname or ""

    @property
    def committer_count(self) -> int:
        """The smallest number of committers of any sequencer, counting the sequencer itself."""
        sequencers = self.processes_running("sequencer")
        followers = Counter(map(self.replicated_sequencer, self.processes_running("committer") if sequencers else ()))
        return 1 + min((followers[sequencer.name] for sequencer in sequencers), default=0)

    @property
    def server_nodes(self) -> dict[str, NodeTable]:
        """The nodes that have a NATS server, by name."""
        return {name: node for name, node in self.nodes.items() if node.nats_port is not None}

    @property
    def has_ledger(self) -> bool:
        """Whether the venue has a ledger."""
        return CLEARING in self.partitions

    @property
    def is_ledger_only(self) -> bool:
        """Whether the venue has a ledger but no market, and so needs no gateway."""
        return self.has_ledger and not self.symbol_partitions

    @property
    def decoders(self) -> Mapping[str, DecoderSpec]:
        """The decoders that the venue can run, including its projections, by kind."""
        return decoder_specs(self.projections)

    @property
    def decoder_pairs(self) -> tuple[tuple[str, str], ...]:
        """The (kind, input partition) of each decoder with at least one configured replica."""
        kinds = self.decoders
        roles = (role for process in self.processes.values() for role in process.roles if role.kind in kinds)
        return tuple(dict.fromkeys((role.kind, str(role.partition)) for role in roles))

    @property
    def supports_credit(self) -> bool:
        """Whether the venue runs the risk decoder, without which a credit-checked participant gets no budget."""
        return (RiskDecoder.kind, CLEARING) in self.decoder_pairs

    @property
    def served_purposes(self) -> frozenset[str]:
        """The session purposes for which a gateway has a port."""
        return frozenset(port for process in self.processes.values() for port in process.ports if port in PURPOSES)

    @property
    def market_data_partitions(self) -> tuple[str, ...]:
        """The names of the symbol partitions on which the market data decoder runs, in config order."""
        pairs = self.decoder_pairs
        return tuple(name for name in self.symbol_partitions if (market_data.DECODER, name) in pairs)

    @property
    def audited_partitions(self) -> tuple[str, ...]:
        """The names of the partitions that can hold decoder output, in config order."""
        specs = self.decoders.values()
        return tuple(name for name in self.partitions if any(spec.output_patterns(name) for spec in specs))

    @property
    def symbol_partitions(self) -> tuple[str, ...]:
        """The names of the partitions that hold order books, in config order."""
        return PartitionKind.SYMBOL.select(self.partitions)

    @property
    def user_partitions(self) -> tuple[str, ...]:
        """The names of the partitions that hold participants' reports, in config order."""
        return PartitionKind.USER.select(self.partitions)

    def listen_host(self, process: Process, port: str = "") -> str:
        """Return the address on which a process listens. `port` is a name in `PORTS`; only `public` can differ."""
        if port == "public" and self.public_host:
            return self.public_host
        return self.host or self.nodes[str(process.node)].host

    def replicated_sequencer(self, committer: Process) -> str:
        """Return the name of the sequencer whose log an extra committer replicates."""
        return committer.replicates or self.processes_running("sequencer")[0].name

    def processes_running(self, service: str) -> tuple[Process, ...]:
        """Return the processes that run a service: `decoders`, `auditor`, `indexer` or one of SERVICE_KINDS."""
        return tuple(process for process in self.processes.values() if service in process.services)

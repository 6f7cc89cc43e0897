"""The config tables that describe a deployment. The entities are in exchange.records.trading.entities."""

from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from msgspec import Meta

from exchange.records.platform.projection import ProjectionEntry
from exchange.records.tables import Table
from exchange.records.trading.entities import (
    DecimalText,
    Name,
    Quantity,
    ResetScheduleText,
    SelfTradePrevention,
    Symbol,
    TimeOfDay,
    TimeZone,
    Token,
)
from exchange.runtime.patterns import matching
from ordinal.config.ports import NODE_PORTS, PORTS

DEFAULT_PORT_BASE = 9000
MAX_PORT_BASE = 65000

_Port = Annotated[int, Meta(ge=1, le=65535)]
_Path = Annotated[str, Meta(min_length=1)]
_Key = Annotated[_Path, Meta(description="the path of its key, in PEM without a password")]
_AUTHORITIES = "the path of the PEM CA certificates for verifying"


class VenueTable(Table, frozen=True, kw_only=True):
    """`[venue]`. `day_end`, `time_zone` and `session_reset` belong to the calendar."""

    name: Name = "venue"
    id: Annotated[str, matching("([0-9A-Za-z-]{16,64})?", "16 to 64 of 0-9 A-Z a-z -, in quotes")] = ""
    data_dir: Annotated[_Path, Meta(description="the path of the data directory, relative to this file")] | None = None
    trial: bool = False
    comp_id: Name = "ORDINAL"
    engine: Literal["local", "jetstream"] = "local"
    layout: Literal["standard", "parallel", "low-latency", "single"] = "standard"
    credentials: Annotated[str, Meta(description="the path of the credentials file, relative to this one")] = ""
    host: Annotated[str, Meta(min_length=1, description="the address that ports listen on, in quotes")] = "127.0.0.1"
    port_base: Annotated[int, Meta(ge=1, le=MAX_PORT_BASE, description="1 to 65000 (overridden by --port-base)")] = (
        DEFAULT_PORT_BASE
    )
    day_end: TimeOfDay | None = None
    time_zone: TimeZone = "UTC"
    session_reset: ResetScheduleText = ""
    plain_tcp: bool = False
    accept_clock: bool | None = None
    message_log: bool = True
    require_credit_check: bool | None = None
    self_trade_prevention: SelfTradePrevention | None = None
    http_hosts: Annotated[
        tuple[Annotated[str, matching(r"[a-z0-9_-]+(\.[a-z0-9_-]+)*")], ...],
        Meta(description='lower-case host names without a port, in brackets, such as ["venue.example.com"]'),
    ] = ()
    cors_origins: Annotated[
        tuple[Annotated[str, matching(r"\*|https?://([a-z0-9_.-]+|\[[0-9a-f:]+\])(:[0-9]{1,5})?")], ...],
        Meta(description='lower-case origins without a path, such as ["https://app.example.com"], or ["*"]'),
    ] = ()
    public_host: Annotated[str, Meta(description="the address that the public port listens on, in quotes")] = ""
    public_url: Annotated[str, Meta(description='a URL in quotes, such as "https://venue.example.com"')] = ""
    trusted_proxies: Annotated[
        tuple[str, ...], Meta(description='addresses or networks in brackets, such as ["127.0.0.1", "10.0.0.0/24"]')
    ] = ()


class TlsTable(Table, frozen=True, kw_only=True):
    """`[tls]`."""

    certificate: Annotated[_Path, Meta(description="the path of a PEM certificate, relative to this file")]
    key: _Key
    client_authorities: Annotated[_Path, Meta(description=f"{_AUTHORITIES} clients")] | None = None
    operator_authorities: Annotated[_Path, Meta(description=f"{_AUTHORITIES} operators")] | None = None


class JetStreamTable(Table, frozen=True, kw_only=True):
    """`[jetstream]`."""

    servers: Annotated[
        tuple[Annotated[str, matching(r"nats://[A-Za-z0-9_.:\[\]-]+:[0-9]{1,5}")], ...],
        Meta(description='the URLs of an external cluster in brackets, such as ["nats://10.0.0.1:4222"]'),
    ] = ()
    replicas: Literal[1, 3, 5] = 3
    generation: Annotated[
        int, Meta(ge=0, le=10**15, description="0, or the number that you have set for a restore or a move")
    ] = 0
    authorities: Annotated[_Path, Meta(description=f"{_AUTHORITIES} the NATS servers")] | None = None
    certificate: (
        Annotated[_Path, Meta(description="the path of the NATS server's PEM certificate, relative to this file")]
        | None
    ) = None
    key: _Key | None = None


class NodeTable(Table, frozen=True, kw_only=True):
    """`[node.NAME]`."""

    host: Annotated[str, matching("[A-Za-z0-9_.:-]+", "the node's address or host name, in quotes")]
    nats_port: Annotated[_Port, Meta(description="a port, 1 to 65535, for the NATS server's clients")] | None = None
    route_port: Annotated[_Port, Meta(description="a port, 1 to 65535, for the other NATS servers")] | None = None

    @property
    def ports(self) -> dict[str, int]:
        """The port numbers that the table sets, by key."""
        return {key: number for key in NODE_PORTS if (number := getattr(self, key)) is not None}


class PartitionTable(Table, frozen=True, kw_only=True):
    """`[partition.NAME]`."""

    home: Annotated[str, Meta(description="the name of the process that runs the sequencer")] = ""


class ProcessSettings(Table, frozen=True):
    """The keys of `[process.NAME]` other than ports."""

    runs: Annotated[tuple[str, ...], Meta(min_length=1, description='roles such as "sequencer" or "matcher:sym-1:a"')]
    node: Annotated[str, Meta(description="the name of a node of this file")] | None = None
    directory: Annotated[_Path, Meta(description="a path in quotes, on a separate disk; committers only")] | None = None
    replicates: Annotated[str, Meta(description="the name of a sequencer process; committers only")] | None = None
    sequencer_transport: Annotated[Literal["unix", "tcp"], Meta(description='"unix" (same node) or "tcp"')] = "unix"

    @property
    def ports(self) -> dict[str, int]:
        """The port numbers that a ProcessTable sets, by name."""
        return {port.name: number for port in PORTS if (number := getattr(self, port.key)) is not None}


if TYPE_CHECKING:
    ProcessTable = ProcessSettings
else:
    ProcessTable = msgspec.defstruct(
        "ProcessTable",
        [
            (port.key, Annotated[_Port, Meta(description=f"a port, 1 to 65535; {port.role}s only")] | None, None)
            for port in PORTS
        ],
        bases=(ProcessSettings,),
    )
    """`[process.NAME]`."""


class ProjectionTable(Table, frozen=True, kw_only=True):
    """`[projection.NAME]`."""

    partition: Annotated[str, Meta(description="the name of a symbol or user partition of this file")]
    into: (
        Annotated[str, Meta(description="the input partition, or a user partition if the input is a symbol partition")]
        | None
    ) = None
    instrument: Annotated[str, Meta(description="a symbol in quotes")] | None = None
    fills_of: Annotated[str, Meta(description="the name of a participant")] | None = None
    account: Annotated[str, Meta(description="an account in quotes")] | None = None
    records: Annotated[str, Meta(description='the name of a kind of record, such as "trade"')] | None = None

    @property
    def filters(self) -> dict[str, str]:
        """The configured filters by key; a valid projection has exactly one."""
        given = {key: getattr(self, key) for key in ("instrument", "fills_of", "account", "records")}
        return {key: value for key, value in given.items() if value is not None}

    @property
    def entry(self) -> ProjectionEntry:
        """The projection decoder's config."""
        ((key, value),) = self.filters.items()
        return ProjectionEntry(self.partition, self.into or self.partition, key, value)


class BotsTable(Table, frozen=True, kw_only=True):
    """`[bots]`, without its instruments."""

    makers: Annotated[tuple[str, ...], Meta(min_length=1, description='order-entry sessions, such as ["MAKER-1"]')]
    takers: Annotated[tuple[str, ...], Meta(description='order-entry sessions, such as ["TAKER-1"]')] = ()
    password: Annotated[str, Meta(min_length=1, description="the password of those sessions, in quotes")]
    seed: Annotated[int, Meta(description="an integer")] = 0


class BotInstrumentTable(Table, frozen=True, kw_only=True):
    """`[[bots.instrument]]`."""

    symbol: Symbol
    price: DecimalText
    volatility: DecimalText
    size: Quantity | None = None


class DurabilityTable(Table, frozen=True, kw_only=True):
    """`[durability]`."""

    settle_level: Annotated[int, Meta(ge=1, description="1 to the number of committers, the sequencer included")] = 1
    history: Literal["keep", "archive", "remove"] = "keep"
    second_disk: (
        Annotated[str, matching("/.+", "the absolute path of a directory on another disk, in quotes")] | None
    ) = None


class TokenTable(Token, frozen=True, kw_only=True):
    """`[tokens.NAME]` in the credentials file, with NAME as `name`."""

    sha256: Annotated[str, Meta(description="the token's SHA-256 hash, as sha256sum prints it, in quotes")]


CREDENTIALS_TABLES = {
    "passwords": 'session = "argon2 hash" (ordinal hash-password makes one)',
    "secrets": 'process = "shared secret of its streams_port"',
    "tokens": "one [tokens.NAME] per bearer token",
}
"""The tables of the credentials file, and what each holds. Errors must not quote their values."""

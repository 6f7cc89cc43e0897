"""The validated venue config, as used by the rest of `operations`."""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from exchange.decoding.decoder import Decoder
from exchange.hosting.process_config import Role
from exchange.records.partitions import is_symbol_partition
from exchange.streams.tls import TlsEntry
from exchange.symbol_partition.decoders import decoders_with
from exchange.symbol_partition.projection import ProjectionEntry

if TYPE_CHECKING:  # lets the monitor and auditors import this module without loading pydantic
    from operations.config.tables import AccountTable, InstrumentTable, ParticipantTable, PartitionTable, SessionTable

DECODER_KINDS = ("matcher", "partitioner", "clock")
"""Role kinds that run as a replica pair on a symbol partition."""

AUDITOR = "auditor"
"""The role kind that audits one partition continuously."""

FAMILIES = {kind: kind for kind in ("sequencer", "committer", "gateway", "monitor", AUDITOR)} | dict.fromkeys(
    DECODER_KINDS, "decoders"
)
"""The family of each role kind. Roles of the same family may share a process."""

PROJECTION = "projection"
"""The role kind that runs a projection. Each projection is a separate decoder kind."""


def family_of(kind: str) -> str:
    """Return the family of a role kind."""
    return "decoders" if kind.startswith(f"{PROJECTION}.") else FAMILIES[kind]


REPLICA_TAGS = ("a", "b")
"""The tags of the two replicas in a pair."""

PORT_KEYS = {
    "order_entry_port": "gateway",
    "drop_copy_port": "gateway",
    "http_port": "monitor",
    "streams_port": "sequencer",
}
"""Maps each port key to the process family that listens on the port."""

_USER_PARTITION = re.compile(r"user-[1-9][0-9]{0,3}")


@dataclass(frozen=True, slots=True)
class Process:
    """A `[process.NAME]` table, with its roles parsed and its ports shifted to the port base."""

    name: str
    family: str
    roles: tuple[Role, ...]
    order_entry_port: int | None
    http_port: int | None
    streams_port: int | None
    sequencer_transport: str
    directory: str | None = None
    drop_copy_port: int | None = None
    replicates: str | None = None


@dataclass(frozen=True, slots=True)
class Venue:
    """A validated config.

    `limits` has every `[limits]` key. `password_hashes` is keyed by session and `secrets` by process. `day_end` is in
    seconds after midnight UTC. `session_reset` is a schedule (gateway.sessions.reset_schedule), or empty for none.
    """

    file: Path
    name: str
    comp_id: str
    host: str
    port_base: int
    day_end: int | None
    partitions: Mapping[str, "PartitionTable"]
    processes: Mapping[str, Process]
    instruments: tuple["InstrumentTable", ...]
    participants: tuple["ParticipantTable", ...]
    sessions: tuple["SessionTable", ...]
    settle_level: int
    history: str
    limits: Mapping[str, int]
    password_hashes: Mapping[str, str]
    secrets: Mapping[str, str]
    projections: Mapping[str, ProjectionEntry]
    accounts: tuple["AccountTable", ...] = ()
    session_reset: str = ""
    tls: TlsEntry | None = None

    @property
    def echoes(self) -> bool:
        """Whether this is an echo venue: it has no instruments or decoders, and its gateways echo orders back."""
        return not self.instruments and not self.processes_in_family("decoders")

    @property
    def decoders(self) -> Mapping[str, Callable[[str], Decoder]]:
        """Decoder factories by kind, including projections. Each takes a partition name."""
        return decoders_with(self.projections)

    @property
    def symbol_partitions(self) -> tuple[str, ...]:
        """The names of the partitions that hold order books, in config order."""
        return symbol_partitions_of(self.partitions)

    @property
    def user_partitions(self) -> tuple[str, ...]:
        """The names of the partitions that hold participants' reports, in config order."""
        return tuple(name for name in self.partitions if _USER_PARTITION.fullmatch(name))

    def replicated_sequencer(self, committer: Process) -> str:
        """Return the name of the sequencer whose log an extra committer replicates."""
        return committer.replicates or self.processes_in_family("sequencer")[0].name

    def processes_in_family(self, family: str) -> tuple[Process, ...]:
        """Return the processes of a family: `sequencer`, `committer`, `decoders`, `gateway`, `monitor` or `auditor`."""
        return tuple(process for process in self.processes.values() if process.family == family)


def symbol_partitions_of(partitions: Iterable[str]) -> tuple[str, ...]:
    """Return the symbol partitions among `partitions`."""
    return tuple(name for name in partitions if is_symbol_partition(name))

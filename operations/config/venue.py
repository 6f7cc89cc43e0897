"""A venue as its config describes it, validated: what the rest of operations works from."""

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

if TYPE_CHECKING:  # the monitor and auditors know the words of a venue, and import no validation library for them
    from operations.config.tables import AccountTable, InstrumentTable, ParticipantTable, PartitionTable, SessionTable

DECODER_KINDS = ("matcher", "partitioner", "clock")
"""Kinds of role that run as a pair on a symbol partition."""

AUDITOR = "auditor"
"""The kind of role that audits one partition for ever."""

FAMILIES = {kind: kind for kind in ("sequencer", "committer", "gateway", "monitor", AUDITOR)} | dict.fromkeys(
    DECODER_KINDS, "decoders"
)
"""Kind of role to family: roles of one family may share a process."""

PROJECTION = "projection"
"""The kind of role that runs a projection; each projection is a kind of decoder of its own."""


def family_of(kind: str) -> str:
    """The family of a role."""
    return "decoders" if kind.startswith(f"{PROJECTION}.") else FAMILIES[kind]


MEMBERS_OF_A_PAIR = ("a", "b")
"""The replica tags."""

PORT_KEYS = {
    "order_entry_port": "gateway",
    "drop_copy_port": "gateway",
    "http_port": "monitor",
    "streams_port": "sequencer",
}
"""Key of a process's port to the family that listens on it."""

_USER_PARTITION = re.compile(r"user-[1-9][0-9]{0,3}")


@dataclass(frozen=True, slots=True)
class Process:
    """One `[process.NAME]` with its roles parsed and its ports moved to the port base."""

    name: str
    family: str
    roles: tuple[Role, ...]
    order_entry_port: int | None
    http_port: int | None
    streams_port: int | None
    reach_sequencer: str
    directory: str | None = None
    drop_copy_port: int | None = None
    copies: str | None = None


@dataclass(frozen=True, slots=True)
class Venue:
    """A config that passed every check. `limits` holds every `[limits]` key; hashes and secrets by their owner.

    `day_end` in seconds after midnight UTC. `session_reset` is a schedule (gateway.sessions.reset_schedule), empty for never.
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
        """Whether nothing can be traded: there are neither instruments nor decoders, and gateways echo orders."""
        return not self.instruments and not self.of_family("decoders")

    @property
    def decoders(self) -> Mapping[str, Callable[[str], Decoder]]:
        """Kind to what makes such a decoder for a partition, the venue's projections among them."""
        return decoders_with(self.projections)

    @property
    def symbol_partitions(self) -> tuple[str, ...]:
        """Names of the partitions that hold order books, as the file orders them."""
        return symbol_partitions_of(self.partitions)

    @property
    def user_partitions(self) -> tuple[str, ...]:
        """Names of the partitions that hold what participants are told, as the file orders them."""
        return tuple(name for name in self.partitions if _USER_PARTITION.fullmatch(name))

    def copied_by(self, committer: Process) -> str:
        """The sequencer whose log an extra committer copies."""
        return committer.copies or self.of_family("sequencer")[0].name

    def of_family(self, family: str) -> tuple[Process, ...]:
        """Processes of one family: `sequencer`, `committer`, `decoders`, `gateway`, `monitor` or `auditor`."""
        return tuple(process for process in self.processes.values() if process.family == family)


def symbol_partitions_of(partitions: Iterable[str]) -> tuple[str, ...]:
    """Those of the partitions that hold order books."""
    return tuple(name for name in partitions if is_symbol_partition(name))

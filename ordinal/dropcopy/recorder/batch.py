"""The recorder's durable state, and the changes that it commits in one transaction."""

from dataclasses import dataclass, field
from enum import StrEnum, auto
from typing import NamedTuple

from exchange.runtime.times import UtcNs
from ordinal.dropcopy.database.log import LogRow, ResolutionKind


class HoleKind(StrEnum):
    """Why messages may be missing (docs/internals/drop-copy-ingestion.md)."""

    GAP_FILL = auto()
    SEQUENCE_RESET = auto()
    SESSION_RESET = auto()
    UNANNOUNCED_RESET = auto()
    DATABASE_BEHIND = auto()
    TOTALS_MISMATCH = auto()
    HISTORY_REMOVED = auto()
    UNRECOVERABLE = auto()
    """A hole that needs an operator. The recorder may resolve holes of all other kinds."""


@dataclass
class SourceState:
    """The recorder's columns of the `source` table."""

    last_position: int = 0
    epoch: int = 0
    next_in: int = 1
    next_out: int = 1
    updated_at: UtcNs | None = None
    connected: bool = False
    recovering: bool = False
    in_sync_at: UtcNs | None = None
    current_at: UtcNs | None = None
    reason: str | None = None
    feed_state: str | None = None
    logged_out_for: UtcNs | None = None


class Epoch(NamedTuple):
    """A row of `epochs`."""

    epoch: int
    first_position: int
    started_at: UtcNs
    reason: str


class Witness(NamedTuple):
    """A row of `witness_ledger`."""

    epoch: int
    first_seq_num: int
    last_seq_num: int
    kind: str
    witnessed_at: UtcNs


class Hole(NamedTuple):
    """A row of `holes`, without its ID."""

    position: int
    kind: HoleKind
    epoch: int
    detected_at: UtcNs
    detail: str
    first_seq_num: int | None = None
    last_seq_num: int | None = None


class Resolution(NamedTuple):
    """A resolution of all recoverable holes in an inclusive range of log positions."""

    first_position: int
    last_position: int
    kind: ResolutionKind
    why: str
    resolved_at: UtcNs


@dataclass
class Batch:
    """The rows that result from one read of the socket."""

    rows: list[LogRow] = field(default_factory=list)
    epochs: list[Epoch] = field(default_factory=list)
    witnesses: list[Witness] = field(default_factory=list)
    holes: list[Hole] = field(default_factory=list)
    resolutions: list[Resolution] = field(default_factory=list)


def decode_text(value: bytes) -> str:
    """Return a venue's bytes as printable ASCII. PostgreSQL rejects NUL in text."""
    return repr(value)[2:-1]

"""Reads the durable facts that determine health. `database/schema.py` describes the fields."""

from dataclasses import dataclass, fields
from typing import Any, TypeVar

from sqlalchemy import Connection, select

from ordinal.dropcopy.booking.queries import describe_pending_amendment, read_order_mismatches
from ordinal.dropcopy.database.log import read_open_holes
from ordinal.dropcopy.database.schema import consumer_watermarks, dropcopy_log, source

MAX_HOLES = 100


@dataclass(frozen=True)
class SourceFacts:
    """The state that the recorder last stored."""

    last_position: int
    updated_at: int | None
    connected: bool
    recovering: bool
    in_sync_at: int | None
    current_at: int | None
    reason: str | None


@dataclass(frozen=True)
class ConsumerFacts:
    """The state that a consumer last stored."""

    name: str
    watermark: int = 0
    updated_at: int | None = None
    current_at: int | None = None
    stop_code: str | None = None
    stop_detail: str | None = None
    pending_since: int | None = None
    """When the first unprocessed message was received."""


@dataclass(frozen=True)
class OpenHole:
    """A hole without a resolution."""

    id: int
    position: int
    kind: str
    detected_at: int
    detail: str


@dataclass(frozen=True)
class Facts:
    """One snapshot of the database, with at most MAX_HOLES holes."""

    source: SourceFacts
    consumers: tuple[ConsumerFacts, ...]
    holes: tuple[OpenHole, ...]
    pending_amendment: str | None = None
    order_mismatches: tuple[str, ...] = ()


def read_facts(connection: Connection) -> Facts:
    """Read the facts, at a cost that does not depend on the length of the log."""
    pending = select(dropcopy_log.c.received_at).where(dropcopy_log.c.position == consumer_watermarks.c.watermark + 1)
    query = select(consumer_watermarks, pending.label("pending_since")).order_by(consumer_watermarks.c.name)
    consumers = tuple(_convert(ConsumerFacts, row) for row in connection.execute(query))
    holes = read_open_holes(connection, max((consumer.watermark for consumer in consumers), default=0), MAX_HOLES)
    return Facts(
        _convert(SourceFacts, connection.execute(select(source)).one()),
        consumers,
        tuple(_convert(OpenHole, row) for row in holes),
        describe_pending_amendment(connection),
        tuple(read_order_mismatches(connection)),
    )


_Record = TypeVar("_Record", SourceFacts, ConsumerFacts, OpenHole)


def _convert(record: type[_Record], row: Any) -> _Record:
    return record(*(getattr(row, field.name) for field in fields(record)))

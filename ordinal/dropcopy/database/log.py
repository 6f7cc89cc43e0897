"""Reads the drop-copy log and its holes, and writes the resolutions that let consumers continue."""

import re
from collections.abc import Sequence
from enum import Enum
from typing import Any, Literal, NamedTuple

from sqlalchemy import Connection, Row, insert, select

from exchange.runtime.times import UtcNs
from gateway.fix.codec.fields import parse_timestamp
from ordinal.dropcopy.database.schema import consumer_watermarks, dropcopy_log, holes, resolutions

ResolutionKind = Literal["proved_empty", "recovered", "reconciled", "accepted"]

DATA_LOST = "DATA_LOST"
"""The Headline(148) of the News(B) in which Ordinal announces a data loss (docs/reference/fix.md)."""
CONTRACT_SETTLED = b"CONTRACT_SETTLED"
"""The Headline(148) of the News(B) in which Ordinal announces a settlement (docs/drop-copy/drop-copy.md)."""
SETTLEMENT_TEXT = re.compile(r"(?P<symbol>.+) price (?P<price>\S+) exec_id (?P<exec_id>\S+) time (?P<time>\S+)")
_LOSS = re.compile(r"(\S+) lost positions (\d{1,19}) to (\d{1,19}) after ([0-9:.-]+)")
_EARLIER_TRADES = re.compile(r"BEFORE_SCOPE: (?:(\d{1,18}) trade reports|events) of (.+?) until ([0-9:.-]+)")
_EXEC_ID = re.compile(r"(?P<partition>.+)-(?P<cause>\d{1,18})-T?\d{1,9}")


class LogRow(NamedTuple):
    """A row of `dropcopy_log`."""

    position: int
    epoch: int
    msg_seq_num: int | None
    msg_type: str | None
    received_at: UtcNs
    raw: bytes
    unreadable: str | None = None


def read_log(connection: Connection, first: int, last: int) -> list[LogRow]:
    """Return the rows that exist from position `first` to `last` inclusive, in order."""
    position = dropcopy_log.c.position
    query = select(dropcopy_log).where(position.between(first, last)).order_by(position)
    with connection.execute(query) as result:  # the driver's tuples need no conversion, and are faster than Rows
        return list(map(LogRow._make, result.cursor.fetchall()))


def read_watermark(connection: Connection, consumer: str) -> int:
    """Return the last log position that a consumer has processed, or 0 if it has never run."""
    return connection.scalar(select(consumer_watermarks.c.watermark).filter_by(name=consumer)) or 0


def read_open_holes(
    connection: Connection, after: int = 0, limit: int | None = None
) -> Sequence[Row[*tuple[Any, ...]]]:
    """Return the unresolved rows of `holes` beyond position `after`, in log order.

    No consumer passes an open hole. Passing a watermark as `after` therefore finds all open holes, without reading the
    old, resolved ones.
    """
    resolution = select(resolutions.c.id).where(resolutions.c.hole_id == holes.c.id).limit(1).scalar_subquery()
    query = select(holes).where(holes.c.position > after, resolution.is_(None))
    return connection.execute(query.order_by(holes.c.position, holes.c.id).limit(limit)).all()


def resolve_hole(connection: Connection, hole_id: int, kind: ResolutionKind, who: str, why: str, now: UtcNs) -> None:
    """Record that consumers may pass a hole."""
    connection.execute(insert(resolutions).values(hole_id=hole_id, kind=kind, who=who, why=why, resolved_at=now))


def record_decision(connection: Connection, kind: str, who: str, why: str, now: UtcNs) -> None:
    """Add a decision about the books to the audit trail. It resolves no hole and skips no message."""
    values = {"consumer": "trades", "first_position": 0, "last_position": 0, "kind": kind, "who": who, "why": why}
    connection.execute(insert(resolutions).values(**values, resolved_at=now))


class LossKind(Enum):
    """The kind of data loss at the venue that caused an unrecoverable hole. It decides the remedy.

    The table `holes` has no column for the kind, so it is encoded as a prefix or suffix of `detail`. Each value is that
    prefix and suffix. Do not change them: databases of earlier releases contain them.
    """

    ALL_DATA = "", "; use a new database"
    """The venue has started afresh, and will reuse ExecIDs. An operator should not resolve the hole."""
    LATEST_RECORDS = f"{DATA_LOST}: ", ""
    """The venue has announced a restore. The text is that of its News(B), which `parse_losses` reads."""
    BEFORE_SCOPE = "BEFORE_SCOPE: ", ""
    """The member traded before the drop copy covered it. `parse_earlier_trades` reads the text."""

    def encode_detail(self, text: str) -> str:
        """Return the `detail` of a hole of this kind."""
        before, after = self.value
        return f"{before}{text}{after}"


def decode_loss_kind(detail: str) -> LossKind | None:
    """Return the kind of loss that is encoded in a hole's `detail`, if any."""
    for kind in LossKind:
        before, after = kind.value
        if detail.startswith(before) and detail.endswith(after):
            return kind
    return None


class VenueLoss(NamedTuple):
    """A range of events that the venue has lost, as its DATA_LOST News announces it.

    The lost events are those whose cause is at positions `first` to `last` of `partition`. They all happened after the
    time `after`.
    """

    partition: str
    first: int
    last: int
    after: UtcNs

    def includes(self, exec_id: str) -> bool:
        """Return whether the event with this ExecID(17) is lost."""
        parts = _EXEC_ID.fullmatch(exec_id)
        return (
            parts is not None
            and parts["partition"] == self.partition
            and self.first <= int(parts["cause"]) <= self.last
        )


class EarlierTrades(NamedTuple):
    """The number, members and latest time of the trade reports from before the scope. FIX 4.2 gives only the time."""

    reports: int | None
    members: list[str]
    until: UtcNs


def parse_earlier_trades(detail: str) -> EarlierTrades | None:
    """Return what a BEFORE_SCOPE hole stands for, or None for another hole."""
    if (parts := _EARLIER_TRADES.match(detail)) is None:
        return None
    until = parse_timestamp(parts[3].encode())
    return EarlierTrades(int(parts[1]), parts[2].split(", "), until) if parts[1] else EarlierTrades(None, [], until)


def parse_losses(text: str) -> list[VenueLoss]:
    """Return the losses that the text of a DATA_LOST News lists."""
    return [
        VenueLoss(partition, int(first), int(last), parse_timestamp(after.encode()))
        for partition, first, last, after in _LOSS.findall(text)
    ]

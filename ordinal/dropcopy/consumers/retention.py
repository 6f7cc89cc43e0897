"""Deletes the oldest rows of the drop-copy log, and the old records of orders that never traded."""

import time
from collections.abc import Callable
from typing import NamedTuple

from sqlalchemy import Connection, delete, func, select

from exchange.runtime.times import UtcNs
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.consumers.reporting import find_file_start
from ordinal.dropcopy.database.change_feed import find_needed_message
from ordinal.dropcopy.database.schema import consumer_watermarks, dropcopy_log, orders, source
from ordinal.dropcopy.database.store import Database

BATCH_ROWS = 10_000
_POSITION = dropcopy_log.c.position


class Pruned(NamedTuple):
    """The result of `prune`: the number of rows deleted, the first log position kept, and why it was kept."""

    rows: int
    first_position: int
    limited_by: str


def prune(database: Database, config: DropCopyConfig, before: UtcNs, progress: Callable[[int, int], None]) -> Pruned:
    """Delete a prefix of the log that is below every watermark and was received before `before`.

    It is safe to interrupt, and to run during ingestion. `progress` receives the positions done and their total.
    """
    with database.read() as connection:
        oldest = connection.scalar(select(func.min(_POSITION))) or 1
        keep, limited_by = _find_limit(connection, config, before)
    rows = 0
    for first in range(oldest, keep, BATCH_ROWS):
        last = min(first + BATCH_ROWS, keep) - 1
        with database.write() as connection:
            rows += connection.execute(delete(dropcopy_log).where(_POSITION.between(first, last))).rowcount
        progress(last + 1 - oldest, keep - oldest)
        _pause(database)
    idle = select(orders.c.key).where(orders.c.idle_since < before).limit(BATCH_ROWS)
    while True:
        with database.write(exclude="trades") as connection:
            if connection.execute(delete(orders).where(orders.c.key.in_(idle))).rowcount < BATCH_ROWS:
                return Pruned(rows, max(oldest, keep), limited_by)
        _pause(database)


def _pause(database: Database) -> None:
    if database.file:
        time.sleep(0.02)  # let the recorder take SQLite's write lock, for which it only polls


def _find_limit(connection: Connection, config: DropCopyConfig, before: UtcNs) -> tuple[int, str]:
    # A consumer that has never run has no row, and needs the whole log.
    watermarks = dict.fromkeys(config.consumers, 0)
    watermarks |= {row.name: row.watermark for row in connection.execute(select(consumer_watermarks))}
    keep, reason = connection.execute(select(source.c.last_position)).scalar_one(), "the newest row"
    for name, watermark in watermarks.items():
        if watermark < keep:
            keep, reason = watermark, f"the watermark of {name}"
    if needed := find_needed_message(connection):
        first_needed, name = needed
        if first_needed < keep:
            keep, reason = first_needed, f"the feed consumer {name}"
    recent = select(_POSITION).where(keep > _POSITION, dropcopy_log.c.received_at >= before)
    if position := connection.scalar(recent.order_by(_POSITION).limit(1)):
        keep, reason = position, "the retention period"
    # Keep all rows of that reporting file, because the consumer rewrites a whole file from the log.
    if "reporting" in watermarks and keep and find_file_start(keep) < keep:
        keep, reason = find_file_start(keep), f"{reason}, rounded down to a whole reporting file"
    return keep, reason

"""Writes the change feed, which members read through the view `dropcopy_changes` (docs/drop-copy/consumers.md).

A row only points into the fill journal, so it adds little to a booked fill. Every writer excludes the role `trades`, so
positions commit in order, and a reader never finds a gap that a slower transaction fills later.
"""

from collections.abc import Iterable
from operator import attrgetter
from typing import Literal

from sqlalchemy import Connection

from exchange.runtime.times import UtcNs
from ordinal.dropcopy.booking.entry import JournalEntry
from ordinal.dropcopy.database.bulk import insert_rows
from ordinal.dropcopy.database.change_feed import read_last_position
from ordinal.dropcopy.database.schema import change_feed

get_details = attrgetter(
    "transact_time", "fee", "order_id", "trade_id", "liquidity", "client_order_id", "client", "trader"
)
"""Returns the values that consumers see, and that can change without an amendment."""

Change = tuple[Literal["fill", "correction", "bust", "update", "settlement"], int, int | None]
"""The columns `change`, `entry_id` and `bust_id` of a row of `change_feed`."""


def find_standing(entries: Iterable[JournalEntry]) -> JournalEntry | None:
    """Return the version that counts toward net positions, among a fill and its dependents."""
    return next((it for it in entries if it.status == "booked" and it.action != "placeholder"), None)


def describe_amendment(
    amendment: JournalEntry, before: JournalEntry | None, after: JournalEntry | None
) -> list[Change]:
    """Return the change between two standing versions. A second bust or an outdated correction makes none."""
    if before is None or after is before:
        return []
    return [("correction", after.id, None) if after else ("bust", before.id, amendment.id)]


def append_changes(connection: Connection, changes: list[Change], now: UtcNs) -> None:
    """Give the next positions to some changes."""
    if changes:
        first = read_last_position(connection) + 1
        insert_rows(connection, change_feed, [(at, now, *change) for at, change in enumerate(changes, first)])

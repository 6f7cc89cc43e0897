"""Brings the database of an earlier release to the current schema."""

import time
from collections.abc import Callable

from sqlalchemy import Connection, update

from ordinal.dropcopy.database.backfill import backfill_journal
from ordinal.dropcopy.database.change_feed import append_books
from ordinal.dropcopy.database.members import add_member_accounts
from ordinal.dropcopy.database.schema import change_feed, feed_consumers, fill_journal, schema_version
from ordinal.dropcopy.database.views import create_views


def _migrate_0002(connection: Connection) -> str:
    """Add what release 2.1 has."""
    # A command of 2.0 that is under way, such as `rebuild`, would go on to write books without the new columns. Each of
    # its transactions begins with this column, so under a new name they all fail.
    connection.exec_driver_sql("ALTER TABLE roles RENAME COLUMN token TO fence")
    for name in ("trade_date", "client_order_id", "client", "trader"):
        kind = fill_journal.c[name].type.compile(connection.dialect)
        connection.exec_driver_sql(f"ALTER TABLE fill_journal ADD COLUMN {name} {kind}")
    backfill_journal(connection)
    connection.exec_driver_sql("CREATE INDEX fill_dates ON fill_journal (trade_date)")
    add_member_accounts(connection)
    change_feed.create(connection)
    feed_consumers.create(connection)
    append_books(connection, time.time_ns())
    create_views(connection)
    return "0003"


MIGRATIONS: dict[str, Callable[[Connection], str]] = {"0002": _migrate_0002}
"""By schema version, the function that migrates from it and returns the next version."""


def migrate(connection: Connection, version: str) -> None:
    """Apply all migrations from `version` on. They share the caller's transaction, so a crash leaves no part of one."""
    while step := MIGRATIONS.get(version):
        version = step(connection)
        connection.execute(update(schema_version).values(version_num=version))

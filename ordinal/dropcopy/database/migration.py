"""Brings the database of an earlier release to the current schema."""

import time
from collections.abc import Callable

from sqlalchemy import Connection, update

from ordinal.dropcopy.database.change_feed import append_books
from ordinal.dropcopy.database.members import add_member_accounts
from ordinal.dropcopy.database.schema import change_feed, feed_consumers, schema_version


def _migrate_0002(connection: Connection) -> str:
    """Add what release 2.1 has."""
    add_member_accounts(connection)
    change_feed.create(connection)
    feed_consumers.create(connection)
    append_books(connection, time.time_ns())
    return "0003"


MIGRATIONS: dict[str, Callable[[Connection], str]] = {"0002": _migrate_0002}
"""By schema version, the function that migrates from it and returns the next version."""


def migrate(connection: Connection, version: str) -> None:
    """Apply all migrations from `version` on. They share the caller's transaction, so a crash leaves no part of one."""
    while step := MIGRATIONS.get(version):
        version = step(connection)
        connection.execute(update(schema_version).values(version_num=version))

"""A private database for trial bookings."""

import sqlite3
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from sqlalchemy import StaticPool, create_engine, insert

from ordinal.dropcopy.database.schema import create_tables, roles, source
from ordinal.dropcopy.database.store import Database, RoleLock


class ScratchDatabase(Database):
    """Empty tables in a SQLite file without a name, which the system removes even if the process is killed.

    SQLite puts the file in $TMPDIR or /var/tmp. There is one connection, so transactions must not overlap.
    """

    def __init__(self) -> None:
        self.engine = create_engine("sqlite://", creator=_connect, poolclass=StaticPool)
        self.file, self.name = Path(), "the scratch database in $TMPDIR"
        self._sqlite_writer = threading.Lock()
        with self.write() as connection:
            create_tables(connection)
            connection.execute(insert(source).values(identity="scratch"))

    @contextmanager
    def lock(self, role: str) -> Iterator[RoleLock]:
        """Take a role, once. No other process can compete for it."""
        with self.write() as connection:
            connection.execute(insert(roles).values(name=role, token=1))
        with self.engine.connect() as connection:
            yield RoleLock(self, role, 1, connection)


def _connect() -> sqlite3.Connection:
    connection = sqlite3.connect("", isolation_level=None)
    connection.execute("PRAGMA cache_size = -32000")  # KiB
    return connection

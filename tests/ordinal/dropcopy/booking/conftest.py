"""One SQLite engine for the tests of booking, which would spend most of their time on compiling its statements."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from ordinal.dropcopy.database.store import Database
from tests.ordinal.dropcopy.rig import IDENTITY


@pytest.fixture(scope="session")
def shared_sqlite(tmp_path_factory: pytest.TempPathFactory) -> tuple[Database, bytes]:
    """A closed database, and the content of its file while the tables are empty."""
    with closing(Database(f"sqlite:///{tmp_path_factory.mktemp('booking')}/dropcopy.db")) as database:
        database.create(IDENTITY)
    return database, database.file.read_bytes()


@pytest.fixture
def database(database_url: str, shared_sqlite: tuple[Database, bytes]) -> Iterator[Database]:
    """A database with empty tables for the demo's source. On SQLite, it is not the file of `database_url`."""
    if database_url.startswith("sqlite"):
        database, empty = shared_sqlite
        for file in database.file.parent.iterdir():
            file.unlink()
        database.file.write_bytes(empty)
    else:
        database = Database(database_url)
        database.create(IDENTITY)
    with closing(database):
        yield database

"""Fixtures that run a test on SQLite and on PostgreSQL."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from ordinal.dropcopy.database.store import Database
from tests.kit.postgres import BINARIES, PostgresServer
from tests.ordinal.dropcopy.rig import IDENTITY


@pytest.fixture(scope="session")
def postgres() -> Iterator[PostgresServer]:
    if not BINARIES.exists():
        report = pytest.fail if os.environ.get("CI") == "true" else pytest.skip
        report("PostgreSQL is not installed (Debian: apt-get install postgresql)")
    with PostgresServer() as server:
        yield server


@pytest.fixture(params=["sqlite", pytest.param("postgresql", marks=pytest.mark.long)])
def database_url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """The URL of an empty database."""
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path}/dropcopy.db"
    return request.getfixturevalue("postgres").create_schema()


@pytest.fixture
def database(database_url: str) -> Iterator[Database]:
    """A database with empty tables for the demo's source."""
    with closing(Database(database_url)) as database:
        database.create(IDENTITY)
        yield database

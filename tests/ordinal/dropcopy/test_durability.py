"""The ingester answers a message only after a commit, and a commit waits for the disk."""

from contextlib import closing

import psycopg
import pytest

from ordinal.dropcopy.database.store import Database
from tests.kit.postgres import PostgresServer
from tests.ordinal.dropcopy.recorder.running import read_fill_ids, recording, until
from tests.ordinal.dropcopy.scripted_venue import ScriptedVenue


def test_commit_waits_for_the_disk(database: Database) -> None:
    """The databases sync in C, so the test asks them. In SQLite, 2 is FULL: NORMAL does not sync a WAL at a commit."""
    expected = {"PRAGMA synchronous": 2, "PRAGMA fullfsync": 1} if database.file else {"SHOW synchronous_commit": "on"}
    with database.lock("recorder") as lock, lock.write() as recorder, database.read() as other:
        for connection in (recorder, other):
            assert {query: connection.exec_driver_sql(query).scalar() for query in expected} == expected


@pytest.mark.long
def test_postgresql_is_asked_for_synchronous_commits_whatever_its_default(postgres: PostgresServer) -> None:
    postgres.start()
    with psycopg.connect(postgres.url) as connection:
        connection.execute("CREATE ROLE hasty LOGIN; ALTER ROLE hasty SET synchronous_commit = off")
    with closing(Database(postgres.url.replace("//postgres@", "//hasty@"))) as database, database.read() as connection:
        assert connection.exec_driver_sql("SHOW synchronous_commit").scalar() == "on"


async def test_fill_is_committed_before_a_heartbeat_acknowledges_it(database: Database) -> None:
    stored_at_heartbeat: list[list[str]] = []
    async with ScriptedVenue() as venue, recording(database, venue.address):
        venue.handlers["0"] = lambda _: stored_at_heartbeat.append(read_fill_ids(database))
        await venue.logged_on.wait()
        venue.send("8", "17=A|150=F|")
        venue.send("1", "112=RECEIVED|")
        await until(lambda: stored_at_heartbeat)
    assert stored_at_heartbeat[0] == ["A"]

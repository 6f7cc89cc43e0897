"""Transactions, role locks and amounts behave alike on both databases."""

import subprocess
import sys
from contextlib import closing
from decimal import Decimal
from pathlib import Path

import pytest
from sqlalchemy import Column, Integer, MetaData, Table, select, text

from ordinal.dropcopy.database.bulk import insert_rows
from ordinal.dropcopy.database.log import read_log
from ordinal.dropcopy.database.schema import Amount
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import DatabaseUnavailableError, InvalidInputError, RoleLockError
from tests.ordinal.dropcopy.rig import IDENTITY, append


@pytest.mark.long
def test_processes_can_create_the_tables_at_once(database_url):
    program = (
        "import sys, ordinal.dropcopy.database.store as s; d = s.Database(sys.argv[1]); print(); input(); d.create('A')"
    )
    command = [sys.executable, "-uc", program, database_url]
    processes = [subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) for _ in range(4)]
    for process in processes:
        process.stdout.readline()
    for process in processes:
        process.stdin.write(b"\n")
    for process in processes:
        process.communicate()
    assert [process.returncode for process in processes] == [0, 0, 0, 0]


def test_another_source_or_a_newer_schema_is_rejected(database):
    with pytest.raises(InvalidInputError, match="holds source ACME-DC->ORDINAL, not B->X"):
        database.create("B->X")
    with database.write() as connection:
        connection.execute(text("UPDATE dropcopy_version SET version_num = '9999'"))
    with pytest.raises(InvalidInputError, match="has schema 9999"):
        database.create(IDENTITY)


def test_amounts_are_exact(database):
    table = Table("amounts", MetaData(), Column("n", Integer), Column("value", Amount))
    values = [Decimal("123456789012345678901234567890.000000000000000001"), Decimal("-1E-30"), Decimal("1E+3"), None]
    with database.write() as connection:
        table.create(connection)
        insert_rows(connection, table, list(enumerate(values)))
        connection.execute(table.insert(), [{"n": n, "value": value} for n, value in enumerate(values, 4)])
        assert connection.scalars(select(table.c.value).order_by(table.c.n)).all() == values * 2


def test_a_read_sees_one_snapshot(database):
    append(database, bytes(range(256)))
    with database.read() as connection:
        read_log(connection, 1, 9)
        append(database, b"later")
        assert [row.raw for row in read_log(connection, 1, 9)] == [bytes(range(256))]


def test_a_role_has_one_holder(database):
    with database.lock("recorder"), database.lock("trades"), pytest.raises(RoleLockError), database.lock("recorder"):
        pass
    for _ in range(20):
        with database.lock("recorder"):
            pass


def test_a_holder_that_lost_its_lock_cannot_write(database):
    with database.lock("recorder") as old:
        if database.file:
            Path(f"{database.file}.recorder.lock").unlink()
        else:
            with old.write() as connection:
                connection.execute(text("SELECT pg_advisory_unlock_all()"))
        with database.lock("recorder"), pytest.raises(RoleLockError, match="has taken this role"), old.write():
            pass


@pytest.mark.long
def test_a_lock_does_not_survive_a_server_crash(postgres):
    with closing(Database(postgres.create_schema())) as database:
        database.create(IDENTITY)
        with database.lock("recorder") as lock:
            postgres.kill()
            postgres.start()
            for _ in range(2):
                with pytest.raises(DatabaseUnavailableError), lock.write():
                    pass


def test_a_read_only_database_is_unavailable(database):
    with pytest.raises(DatabaseUnavailableError, match=r"read-?only"), database.write() as connection:
        connection.execute(text("PRAGMA query_only = 1" if database.file else "SET TRANSACTION READ ONLY"))
        connection.execute(text("DELETE FROM roles"))


@pytest.mark.long
def test_connection_that_is_in_use_at_the_close_is_closed_afterwards(postgres):
    database = Database(postgres.create_schema())
    with database.read() as connection:
        in_use = connection.connection.dbapi_connection
        database.close()
        assert connection.scalar(text("SELECT 1")) == 1
    assert in_use.closed


def test_errors_hide_the_password():
    with pytest.raises(DatabaseUnavailableError) as raised:
        Database("postgresql://ann:secret@127.0.0.1:1/books?password=secret").verify(IDENTITY)
    assert "secret" not in str(raised.value)


@pytest.mark.long
def test_postgresql_reads_a_page_by_index_without_statistics(postgres):
    with closing(Database(postgres.create_schema())) as database:
        database.create(IDENTITY)
        with database.read() as connection:
            page = "SELECT * FROM dropcopy_log WHERE position BETWEEN 1 AND 2000 ORDER BY position"
            plan = connection.scalar(text(f"EXPLAIN (COSTS OFF) {page}"))
    assert plan == "Index Scan using dropcopy_log_pkey on dropcopy_log"

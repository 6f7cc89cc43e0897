"""A member's own objects stay as they are, and a conflict is named."""

from contextlib import closing

import pytest
from sqlalchemy import inspect

from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import InvalidInputError
from tests.ordinal.dropcopy.rig import IDENTITY


def execute(database, *statements):
    with database.write() as connection:
        for statement in statements:
            connection.exec_driver_sql(statement)


def list_tables(database):
    with database.read() as connection:
        return inspect(connection).get_table_names()


@pytest.mark.parametrize(
    ("name", "statement"),
    [
        ("confirmations", "CREATE TABLE confirmations (trade TEXT)"),
        ("dropcopy_version", "CREATE TABLE dropcopy_version AS SELECT 1 AS number"),
        ("orders", "CREATE VIEW orders AS SELECT * FROM mine"),
        ("open_orders", "CREATE INDEX open_orders ON mine (trade)"),
    ],
)
def test_a_name_that_is_taken_is_refused(database_url, name, statement):
    with closing(Database(database_url)) as database:
        execute(database, "CREATE TABLE mine (trade TEXT)", statement)
        before = list_tables(database)
        with pytest.raises(InvalidInputError, match=rf"a name that the ingester needs: .*\b{name}\b.* of its own"):
            database.create(IDENTITY)
        assert list_tables(database) == before
        if name == "confirmations":
            execute(database, "INSERT INTO confirmations VALUES ('a')", "UPDATE confirmations SET trade = 'b'")
        if database.file:
            with database.read() as connection:
                assert connection.exec_driver_sql("PRAGMA journal_mode").scalar() == "delete"


def test_other_names_may_share_the_database(database_url):
    with closing(Database(database_url)) as database:
        execute(database, "CREATE TABLE mine (trade TEXT)")
        database.create(IDENTITY)
        execute(database, "INSERT INTO mine VALUES ('a')", "UPDATE mine SET trade = 'b'", "DELETE FROM mine")
        if database.file:
            with database.read() as connection:
                assert connection.exec_driver_sql("PRAGMA journal_mode").scalar() == "wal"


@pytest.mark.long
def test_a_members_function_is_not_replaced(postgres):
    with closing(Database(postgres.create_schema())) as database:
        execute(database, "CREATE FUNCTION forbid() RETURNS int RETURN 7")
        with pytest.raises(InvalidInputError, match='function "forbid" already exists'):
            database.create(IDENTITY)
        assert list_tables(database) == []


@pytest.mark.long
def test_a_table_further_along_the_search_path_is_not_hidden(postgres):
    with closing(Database(f"{postgres.create_schema()},office")) as database:
        execute(database, "CREATE SCHEMA office", "CREATE TABLE office.confirmations (trade TEXT)")
        with pytest.raises(InvalidInputError, match=r"would hide office\.confirmations, of the same name"):
            database.create(IDENTITY)
        assert list_tables(database) == ["confirmations"]

"""The ingester works with the settings of a member's database, or refuses them with the cause."""

import shutil
import sqlite3
import subprocess
from contextlib import closing

import psycopg
import pytest
from sqlalchemy import make_url

from ordinal.dropcopy.consumers.trades import TradeConsumer
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import DatabaseUnavailableError, InvalidInputError, RoleLockError
from tests.kit.ports import free_port
from tests.kit.waiting import wait_until
from tests.ordinal.dropcopy.rig import IDENTITY, append, drain, make_config

FILL = "35=8|17=A|150=F|1=Zürich|55=GOLD|54=1|32=2|31=100|60=20260105-11:00:00|".replace("|", "\x01").encode("latin-1")


def ask(database, query):
    with database.read() as connection:
        return connection.exec_driver_sql(query).scalars().all()


def book_a_fill(database):
    database.create(IDENTITY)
    append(database, FILL)
    assert drain(database, TradeConsumer(make_config(profile={"name": "generic"}))) == (1, None)
    assert ask(database, "SELECT account FROM dropcopy_fills") == ["Zürich"]


def create_database(postgres, name, options=""):
    postgres.start()
    with psycopg.connect(postgres.url, autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {name} TEMPLATE template0 {options}")
    return postgres.url.replace("/postgres?", f"/{name}?")


def test_an_old_sqlite_is_refused(monkeypatch, tmp_path):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 34, 1))
    monkeypatch.setattr(sqlite3, "sqlite_version", "3.34.1")
    with pytest.raises(InvalidInputError, match=r"this Python has SQLite 3\.34\.1; allowed: 3\.35 or later"):
        Database(f"sqlite:///{tmp_path}/dropcopy.db")


@pytest.mark.long
@pytest.mark.parametrize("encoding", ["SQL_ASCII", "LATIN1"])
def test_fills_are_booked_in_other_encodings(postgres, encoding):
    with closing(Database(create_database(postgres, encoding.lower(), f"ENCODING {encoding}"))) as database:
        book_a_fill(database)


@pytest.mark.long
def test_an_encoding_that_lacks_characters_is_refused(postgres):
    with closing(Database(create_database(postgres, "cyrillic", "ENCODING WIN1251"))) as database:
        with pytest.raises(InvalidInputError, match="the encoding WIN1251 cannot hold"):
            database.create(IDENTITY)
        with pytest.raises(DatabaseUnavailableError, match='no equivalent in encoding "WIN1251"'):
            ask(database, "SELECT 'ü'")


@pytest.mark.long
def test_pgoptions_apply_below_the_url_and_are_not_sent_at_start_up(postgres, monkeypatch):
    monkeypatch.setenv("PGOPTIONS", r"-c search_path=nowhere --application-name=back\ office -clock_timeout=7s")
    with closing(Database(postgres.create_schema())) as database:
        book_a_fill(database)
        assert ask(database, "SHOW application_name") + ask(database, "SHOW lock_timeout") == ["back office", "7s"]
        # PgBouncer passes on only a few start-up parameters, such as this one.
        assert ask(database, "SELECT name FROM pg_settings WHERE source = 'client'") == ["client_encoding"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("setting", "cause"),
    [("synchronous_commit=false", "a crash could lose fills"), ("serch_path=a", "unrecognized configuration")],
)
def test_an_unusable_setting_is_named(postgres, monkeypatch, setting, cause):
    url = postgres.create_schema()
    monkeypatch.setenv("PGOPTIONS", f"-c {setting}")
    refusal = f"{setting} in PGOPTIONS is not allowed: {cause}"
    with closing(Database(url)) as database, pytest.raises(InvalidInputError, match=refusal):
        database.create(IDENTITY)


@pytest.mark.long
def test_pgoptions_select_a_schema_but_do_not_leave_books_behind(postgres, monkeypatch):
    url = create_database(postgres, "upgraded")
    with closing(Database(url)) as database:
        database.create(IDENTITY)
        with database.write() as connection:
            connection.exec_driver_sql("CREATE SCHEMA office")
    monkeypatch.setenv("PGOPTIONS", "-c search_path=office")
    with closing(Database(url)) as database:
        with pytest.raises(InvalidInputError, match="has the books of ACME-DC->ORDINAL on its default search_path"):
            database.create(IDENTITY)
        database.create("B->X")
        assert ask(database, "SELECT identity FROM office.source") == ["B->X"]


@pytest.mark.long
@pytest.mark.skipif(shutil.which("pgbouncer") is None, reason="PgBouncer is not installed")
@pytest.mark.parametrize("round_robin", [0, 1])
def test_pgbouncer_must_pool_sessions(postgres, round_robin):
    name = f"pooled_{round_robin}"
    url, port = make_url(create_database(postgres, name)), free_port()
    with closing(Database(url.render_as_string())) as database:
        database.create("OLD->X")  # where release 2.0 put the tables if the pooler dropped the URL's options
        with database.write() as connection:
            connection.exec_driver_sql("CREATE SCHEMA dc; CREATE SCHEMA fresh")
    fresh, url = (url.update_query_dict({"options": f"-csearch_path={schema}"}) for schema in ("fresh", "dc"))
    with closing(Database(fresh.render_as_string())) as database:
        database.create("OLD->X")  # without a pooler, the URL has always selected the schema
    server = f"host={url.query['host']} dbname={name} user=postgres"
    config = postgres.directory / "pgbouncer.ini"
    config.write_text(
        f"[databases]\nsessions = {server}\ntransactions = {server} pool_mode=transaction\n[pgbouncer]\n"
        f"listen_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n"
        f"server_round_robin = {round_robin}\n"
    )
    pooled = url.difference_update_query(["host"]).set(host="127.0.0.1", port=port)
    log = postgres.directory / "pgbouncer.log"
    with log.open("w") as output:
        pooler = subprocess.Popen(["pgbouncer", config], stderr=output, user=postgres.directory.owner())
    try:
        wait_until(lambda: "listening on" in log.read_text())
        with closing(Database(str(pooled.set(database="sessions")))) as database:
            with pytest.raises(
                InvalidInputError, match="has the books of OLD->X on its default search_path, but the U"
            ):
                database.create("OLD->X")
            book_a_fill(database)
            assert ask(database, "SELECT '-csearch_path=' || current_schema") == [url.query["options"]]
            with database.lock("recorder"), pytest.raises(RoleLockError), database.lock("recorder"):
                pass
        refused = Database(str(pooled.set(database="transactions")))
        with closing(refused), pytest.raises(InvalidInputError, match="set pool_mode = session"):
            refused.create(IDENTITY)
    finally:
        pooler.kill()
        pooler.wait()

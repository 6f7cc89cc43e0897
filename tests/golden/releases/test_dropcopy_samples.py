"""The drop-copy databases of each release keep their books and decisions, and ingestion continues in them.

If one of these tests fails after a change of a table, add a migration (ordinal/dropcopy/database/schema.py).
"""

import fcntl
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import psycopg
import pytest
from pyarrow import parquet
from sqlalchemy import exc, inspect, text

from ordinal.cli.app import run_command
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import InvalidInputError, RoleLockError
from tests.golden.releases.dropcopy_sample import BUY, DUMP, SELL, create_roles, format_half, send_trade
from tests.golden.releases.ingester import Ingester
from tests.golden.releases.recorder import unpack
from tests.golden.releases.samples import list_samples, read_notes
from tests.kit.postgres import BINARIES, PostgresServer
from tests.kit.waiting import until_equal
from tests.ordinal.dropcopy.conftest import postgres  # noqa: F401 - a fixture
from tests.ordinal.dropcopy.rig import IDENTITY
from tests.ordinal.dropcopy.scripted_venue import ScriptedVenue

pytestmark = pytest.mark.long

FILL = "exec_id action account side quantity price fee pairing"
POSITION = "account symbol quantity average_price realized_pnl fees_by_currency"
COPIED = "1B 1S 2B 2S BUST-B BUST-S 3B 3S CORRECTION-B CORRECTION-S 4B 6S"
KILLED_MIGRATION = """
import os, signal, sys
from sqlalchemy import event
from ordinal.dropcopy.database.store import Database

def kill_before_the_commit(connection, cursor, statement, *_):
    if statement.startswith("UPDATE dropcopy_version"):
        os.kill(os.getpid(), signal.SIGKILL)

database = Database(sys.argv[1])
event.listen(database.engine, "after_cursor_execute", kill_before_the_commit)
database.create(sys.argv[2])
"""
TRIGGERS = {
    "sqlite": "SELECT tbl_name, name FROM sqlite_master WHERE type = 'trigger'",
    "postgresql": "SELECT relname, tgname FROM pg_trigger JOIN pg_class ON pg_class.oid = tgrelid"
    " WHERE relnamespace = current_schema()::regnamespace AND tgenabled = 'O'",
}


@pytest.fixture(params=[*list_samples("dropcopy-sqlite"), *list_samples("dropcopy-postgresql")])
def stored(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[Path, str]]:
    """The directory of a sample, and the URL of its database, which is not yet migrated."""
    sample = unpack(request.param, tmp_path)
    if request.param.endswith("sqlite"):
        yield sample, f"sqlite:///{sample}/dropcopy.db"
        return
    server: PostgresServer = request.getfixturevalue("postgres")
    url = create_roles(server)
    try:
        load = BINARIES / "psql", "-Xq", "--set=ON_ERROR_STOP=1", "--file", sample / DUMP, server.url
        subprocess.run(load, check=True, stdout=subprocess.DEVNULL)
        yield sample, url
    finally:
        with psycopg.connect(server.url) as connection:
            connection.execute("DROP OWNED BY books, reports CASCADE; DROP ROLE books, reports")


@pytest.fixture
def ingester(stored: tuple[Path, str]) -> Ingester:
    return Ingester(*stored)


def query(url: str, statement: str) -> list[tuple[object, ...]]:
    with closing(Database(url)) as database, database.read() as connection:
        return [tuple(row) for row in connection.execute(text(statement))]


def list_gold_fills(ingester: Ingester) -> list[str]:
    return ingester.list_rows("fills", FILL, "--symbol", "GOLD")


def list_copied(ingester: Ingester) -> str:
    """Return the ExecIDs of GOLD in the Parquet files."""
    rows = parquet.read_table(sorted((ingester.directory / "copy").glob("*.parquet"))).to_pylist()
    return " ".join(row["exec_id"] for row in rows if row["symbol"] == "GOLD")


def describe_schema(url: str) -> dict[str, object]:
    """Return the columns, keys, indexes and triggers of each table. A migration may leave columns in another order."""
    with closing(Database(url)) as database, database.read() as connection:
        inspector, triggers = inspect(connection), connection.execute(text(TRIGGERS[connection.dialect.name])).all()
        return {
            table: (
                {it["name"]: (str(it["type"]), it["nullable"], it["default"]) for it in inspector.get_columns(table)},
                inspector.get_pk_constraint(table)["constrained_columns"],
                {it["name"]: (it["column_names"], it["unique"]) for it in inspector.get_indexes(table)},
                {name for owner, name in triggers if owner == table},
            )
            for table in inspector.get_table_names()
        }


def test_it_has_the_schema_of_a_new_database(ingester: Ingester, request: pytest.FixtureRequest) -> None:
    is_sqlite = ingester.url.startswith("sqlite")
    url = f"sqlite:///{ingester.directory}/new.db" if is_sqlite else request.getfixturevalue("postgres").create_schema()
    assert describe_schema(ingester.url) == describe_schema(Ingester(ingester.directory, url).url)


def test_a_migration_that_is_killed_leaves_the_old_database(stored: tuple[Path, str]) -> None:
    directory, url = stored
    before = describe_schema(url), query(url, "SELECT * FROM fill_journal ORDER BY id")
    killed = subprocess.run([sys.executable, "-c", KILLED_MIGRATION, url, IDENTITY], check=False)
    assert killed.returncode == -signal.SIGKILL
    assert (describe_schema(url), query(url, "SELECT * FROM fill_journal ORDER BY id")) == before
    test_it_has_its_books(Ingester(directory, url))


def test_only_its_own_source_migrates_it_and_only_alone(
    stored: tuple[Path, str], capsys: pytest.CaptureFixture[str]
) -> None:
    directory, url = stored
    before = describe_schema(url)
    with closing(Database(url)) as database, ExitStack() as old_ingester:
        with pytest.raises(InvalidInputError, match="holds source ACME-DC->ORDINAL, not B->X"):
            database.create("B->X")
        if database.file:  # the lock of a role, as release 2.0 takes it
            fcntl.flock(old_ingester.enter_context(Path(f"{database.file}.trades.lock").open("a")), fcntl.LOCK_EX)
        else:
            lock = "SELECT pg_advisory_lock(hashtext(current_schema()), hashtext('dropcopy trades'))"
            old_connection = old_ingester.enter_context(psycopg.connect(url, autocommit=True))
            old_connection.execute(lock)
            old_ingester.callback(old_connection.execute, "SELECT pg_advisory_unlock_all()")
        with pytest.raises(RoleLockError, match="an earlier release runs on it as `trades`; stop all its processes"):
            database.create(IDENTITY)
    assert run_command(["dropcopy", "positions", str(directory / "dropcopy.toml"), "--db", url]) == 2
    assert "migrate the database by starting `ordinal dropcopy run " in " ".join(capsys.readouterr().err.split())
    assert describe_schema(url) == before

    Ingester(directory, url)
    # A `rebuild` or `reconcile` of 2.0 that began before the migration starts each transaction in this way.
    with closing(Database(url)) as database, pytest.raises(Exception, match="token"), database.write() as connection:
        connection.execute(text("INSERT INTO roles (name, token) VALUES ('trades', 0)"))


def test_its_fills_get_the_labels_that_the_log_still_has(stored: tuple[Path, str]) -> None:
    directory, url = stored
    labels = "11=BUY-1|453=2|448=JANE|452=12|448=FUND-7|452=3|"
    sides = "35=AE|552=2|54=1|11=OTHER|448=BOB|452=12|54=2|37=O1S|11=SELL-1|"
    messages = {"1B": f"35=8|{format_half(1, BUY, '2 GOLD 100')}{labels}", "1S": sides, "4B": None}
    with closing(Database(url)) as database, database.write() as connection:
        for exec_id, message in messages.items():
            position = f"(SELECT log_position FROM fill_journal WHERE exec_id = '{exec_id}' AND action = 'fill')"
            connection.execute(text(f"DELETE FROM dropcopy_log WHERE position = {position}"))
            if message:
                row = f"(position, epoch, received_at, raw) VALUES ({position}, 1, 0, :raw)"
                connection.execute(
                    text(f"INSERT INTO dropcopy_log {row}"), {"raw": message.replace("|", "\1").encode()}
                )
    assert Ingester(directory, url).list_rows("fills", "exec_id cl_ord_id client trader", "--symbol", "GOLD")[:5] == [
        "1B BUY-1 FUND-7 JANE",
        "1S SELL-1 None None",
        "3B None None None",
        "3S None None None",
        "4B None None None",
    ]


def execute(url: str, *statements: str) -> None:
    with closing(Database(url)) as database, database.write() as connection:
        for statement in statements:
            connection.exec_driver_sql(statement)


def test_a_members_table_loses_the_triggers_that_it_was_given(stored: tuple[Path, str]) -> None:
    directory, url = stored
    # Release 2.0 left a member's table in place of ours, with our triggers on it.
    execute(url, "ALTER TABLE confirmations RENAME COLUMN who TO broker")
    with pytest.raises(InvalidInputError, match=r"the table confirmations in \S+ is not the ingester's.*; rename it"):
        Ingester(directory, url)
    execute(url, "UPDATE confirmations SET broker = 'eve'", "ALTER TABLE confirmations RENAME TO mine")

    test_it_has_its_books(Ingester(directory, url))
    assert query(url, "SELECT broker FROM mine") == [("eve",)]
    execute(url, "DELETE FROM mine", "INSERT INTO confirmations (who, why, confirmed_at) VALUES ('ann', 'quiet', 1)")
    for table in ("confirmations", "resolutions"):
        with pytest.raises(exc.IntegrityError, match=f"DELETE is forbidden on {table}"):
            execute(url, f"DELETE FROM {table}")


def test_its_migration_takes_no_name_of_the_members(stored: tuple[Path, str]) -> None:
    directory, url = stored
    execute(url, "CREATE TABLE mine (day TEXT)")
    for kind, name, definition in (
        ("TABLE", "dropcopy_consumers", "(name TEXT)"),
        ("VIEW", "dropcopy_fills", "AS SELECT * FROM mine"),
        ("INDEX", "fill_dates", "ON mine (day)"),
    ):
        execute(url, f"CREATE {kind} {name} {definition}")
        before = describe_schema(url)
        with pytest.raises(InvalidInputError, match=rf"a name that the ingester needs: .*{name}.*; rename yours"):
            Ingester(directory, url)
        assert describe_schema(url) == before
        execute(url, f"DROP {kind} {name}")


def test_it_has_its_books(ingester: Ingester) -> None:
    assert list_gold_fills(ingester) == [
        "1B fill DESK buy 2 100 1.5 paired",
        "1S fill FUND sell 2 100 1.5 paired",
        "3B correction DESK buy 4 103 4.12 paired",
        "3S correction FUND sell 4 103 4.12 paired",
        "4B fill DESK buy 5 99 4.95 placeholder",
        "4B placeholder UNMATCHED sell 5 99 0 None",
        "5B fill DESK buy 1 104 1.04 paired",
        "5S fill FUND sell 1 104 1.04 paired",
        "6S fill FUND sell 1 105 1.05 waiting",
    ]
    assert ingester.list_rows("positions", POSITION) == [
        "DESK GOLD 12 100.916666666666666667 0 {'': '10.11', 'USD': '1.5'}",
        "DESK TIN 101 20 0 {}",
        "FUND GOLD -8 102.625 0 {'': '6.21', 'USD': '1.5'}",
        "FUND TIN -101 20 0 {}",
    ]
    assert ingester.report("fills", "--symbol", "GOLD")[0]["transact_time"] == 1_741_172_401 * 10**9
    assert list_copied(ingester) == COPIED


def test_its_views_have_its_books(ingester: Ingester) -> None:
    fills = "SELECT account, sum(signed_quantity) FROM dropcopy_fills WHERE trade_date = '2025-03-05' GROUP BY account"
    assert sorted(query(ingester.url, fills)) == [("DESK", 113), ("FUND", -109)]
    trades = "SELECT trade_id, price, sell_account FROM dropcopy_trades WHERE symbol = 'GOLD' ORDER BY transact_time"
    assert query(ingester.url, trades) == [
        ("T1", 100, "FUND"),
        ("T3", 103, "FUND"),
        ("T4", 99, "UNMATCHED"),
        ("T5", 104, "FUND"),
    ]


def test_its_change_feed_begins_with_its_books(ingester: Ingester) -> None:
    columns = "exec_id, trade_date, account, signed_quantity, price, fee, corrected_by"
    fills = query(ingester.url, f"SELECT {columns} FROM dropcopy_fills")
    changes = query(ingester.url, f"SELECT position, change, {columns} FROM dropcopy_changes ORDER BY position")
    assert [row[:2] for row in changes] == [(position, "fill") for position in range(1, 211)]
    assert {row[2:] for row in changes} == set(fills)


def test_it_has_its_decisions_and_protects_them(ingester: Ingester) -> None:
    resolved = "SELECT holes.kind, resolutions.kind, who FROM holes JOIN resolutions ON hole_id = holes.id"
    assert query(ingester.url, resolved) == [("gap_fill", "reconciled", "ann")]
    assert query(ingester.url, "SELECT who, why FROM confirmations") == [("bob", "the portal agrees")]
    with closing(Database(ingester.url)) as database:
        for table in ("fill_journal", "resolutions"):
            with pytest.raises(exc.IntegrityError, match="is forbidden on"), database.write() as connection:
                connection.execute(text(f"DELETE FROM {table}"))
    if ingester.url.startswith("postgresql"):  # a migration that replaces a table would drop its grants
        reader = ingester.url.replace("//books@", "//reports@")
        joined = "fill_journal JOIN net_positions USING (account, symbol)"
        assert query(reader, f"SELECT fills FROM {joined} WHERE exec_id = '10B'") == [(101,)]


async def test_ingestion_continues(ingester: Ingester) -> None:
    notes = read_notes(ingester.directory)
    async with ScriptedVenue() as venue:
        venue.next_in, venue.next_out = notes["next_in"], notes["next_out"]
        # These are sent during the upgrade, so the recorder must ask for them with its stored sequence numbers.
        send_trade(venue, 2, "3 GOLD 101", "97=Y|")  # a duplicate of the busted trade
        venue.send("8", format_half(4, SELL, "5 GOLD 99"))  # replaces the placeholder
        venue.send("8", format_half(6, BUY, "1 GOLD 105"))
        send_trade(venue, 3, "4 GOLD 98", "17=AGAIN-{side}|150=G|19=CORRECTION-{side}|60=20250305-11:07:00|")
        send_trade(venue, 110, "1 TIN 20", "17=TIN-BUST-{side}|150=H|19=110{side}|14=0|")  # follows the checkpoint
        send_trade(venue, 8, "8 GOLD 110", "37=O1{side}|14=10|")  # completes the open orders
        async with ingester.running(venue.address):
            await until_equal(lambda: list_copied(ingester)[-2:], "8S")
            await until_equal(ingester.list_problems, [])  # so every CumQty matches
            venue.next_out += 1  # the next hole needs a new ID, which PostgreSQL takes from a sequence
            send_trade(venue, 111, "2 TIN 20")
            await until_equal(lambda: [hole["id"] for hole in ingester.report("status")["holes"]], [2])
            ingester.report("accept-loss", "--hole", "2", "--by", "ann", "--why", "it was a heartbeat")
            await until_equal(lambda: ingester.list_rows("fills", "exec_id", "--limit", "1"), ["111S"])

    logon, resend_request, *_ = venue.received
    assert (int(logon["34"]), int(resend_request["7"])) == (notes["next_in"], notes["next_out"])
    assert list_gold_fills(ingester) == [
        "1B fill DESK buy 2 100 1.5 paired",
        "1S fill FUND sell 2 100 1.5 paired",
        "3B correction DESK buy 4 98 3.92 paired",
        "3S correction FUND sell 4 98 3.92 paired",
        "4B fill DESK buy 5 99 4.95 paired",
        "4S fill FUND sell 5 99 4.95 paired",
        "5B fill DESK buy 1 104 1.04 paired",
        "5S fill FUND sell 1 104 1.04 paired",
        "6B fill DESK buy 1 105 1.05 paired",
        "6S fill FUND sell 1 105 1.05 paired",
        "8B fill DESK buy 8 110 8.8 paired",
        "8S fill FUND sell 8 110 8.8 paired",
    ]
    assert ingester.list_rows("positions", POSITION) == [
        "DESK GOLD 21 103.619047619047619048 0 {'': '19.76', 'USD': '1.5'}",
        "DESK TIN 102 20 0 {}",
        "FUND GOLD -21 103.619047619047619048 0 {'': '19.76', 'USD': '1.5'}",
        "FUND TIN -102 20 0 {}",
    ]
    assert list_copied(ingester) == f"{COPIED} 2B 2S 4S 6B AGAIN-B AGAIN-S 8B 8S"
    # Booking the stored messages and clearing records again gives the same books.
    rebuilt = ingester.report("rebuild", "--dry-run")
    assert [rebuilt[key] for key in ("positions", "added", "removed", "changed", "stop")] == [[], 0, 0, 0, None]

"""The change feed, as a member's consumer reads it with SQL."""

import runpy
import sqlite3
import subprocess
import sys
from contextlib import closing
from decimal import Decimal

import psutil
import pytest
from sqlalchemy import exc, text

from exchange.runtime.times import SECOND_NS
from ordinal.dropcopy.booking.reconcile import reconcile
from ordinal.dropcopy.consumers.accept_loss import accept_hole
from ordinal.dropcopy.consumers.rebuild import rebuild
from ordinal.dropcopy.consumers.retention import prune
from ordinal.dropcopy.database.change_feed import FeedConsumer, read_feed_consumers
from tests.kit.waiting import wait_until
from tests.ordinal.dropcopy.booking.books import Books, bust, correct, fill, frame
from tests.ordinal.dropcopy.rig import NOW, add_hole, ignore_progress, make_config
from tests.tidy.sources import ROOT

LATER, LATEST = "20260106-09:00:00", "20260106-10:00:00"
SETTLED = frame("35=B|148=CONTRACT_SETTLED|33=1|58=ALFA price 1.25 exec_id S1 time 20260106-12:00:00.000123")


def query(database, statement):
    def describe(value):
        return f"{Decimal(str(value)).normalize():f}" if isinstance(value, Decimal | float) else str(value)

    with database.read() as connection:
        return [" ".join(describe(it) for it in row if it is not None) for row in connection.execute(text(statement))]


def read_feed(database, columns="position, change, exec_id", after=0):
    return query(database, f"SELECT {columns} FROM dropcopy_changes WHERE position > {after} ORDER BY position")


def execute(database, statement):
    with database.write() as connection:
        connection.execute(text(statement))


def report(database, watermark, name="risk"):
    execute(database, f"DELETE FROM dropcopy_consumers WHERE name = '{name}'")
    execute(database, f"INSERT INTO dropcopy_consumers VALUES ('{name}', {watermark})")


@pytest.mark.parametrize("page_rows", [1, 2000])
def test_each_change_appears_once_and_after_its_fill(database, monkeypatch, page_rows):
    monkeypatch.setattr("ordinal.dropcopy.consumers.loop.PAGE_ROWS", page_rows)
    messages = [
        fill("E1", 10, 100, "12=2.5|479=USD"),
        frame("35=0"),
        bust("B2", "E2", "54=2", LATER),  # before its fill
        correct("C2", "E1", 8, "99.5", time=LATEST),
        correct("C1", "E1", 9, 99, time=LATER),  # outdated on arrival
        fill("E2", -4, 101),
        bust("B3", "E2", "54=2", LATEST),
        SETTLED,
        bust("B1", "C2", time=LATEST),
    ]
    Books(database).book(*messages, *messages)
    columns = "position, change, fill_id, exec_id, trade_date, signed_quantity, price, fee, fee_currency, corrected_by"
    assert read_feed(database, f"{columns}, busted_by, log_position") == [
        "1 fill 1 E1 2026-01-05 10 100 2.5 USD 1",
        "2 correction 1 E1 2026-01-05 8 99.5 2.5 USD C2 4",
        "3 fill 5 E2 2026-01-05 -4 101 0 6",
        "4 bust 5 E2 2026-01-05 -4 101 0 B2 3",
        "5 settlement S1 2026-01-06 1.25 8",
        "6 bust 1 E1 2026-01-05 8 99.5 2.5 USD C2 B1 9",
    ]


def test_a_row_has_the_columns_of_the_fills_view(database):
    Books(database).book(fill("E1", extra="11=A|12=1|479=USD|136=1|137=2|138=EUR"), correct("C1", "E1", 8, 99))
    with database.read() as connection:
        standing = connection.execute(text("SELECT * FROM dropcopy_fills")).one()._asdict()
        change = connection.execute(text("SELECT * FROM dropcopy_changes WHERE position = 2")).one()._asdict()
    assert {name: change[name] for name in standing} == standing
    assert (change["fees"], str(change["booked_at"]) > "2026-01-04") == ("2 EUR + 1 USD", True)


def test_a_hole_stops_the_feed_and_a_late_report_only_adds_details(database, tmp_path):
    books, path = Books(database), tmp_path / "clearing.csv"
    hole = add_hole(database, 2)
    assert books.consume(fill("E1", 1), fill("E3"), fill("E2", extra="12=3|11=A"), SETTLED) == (1, "HOLE")
    assert read_feed(database) == ["1 fill E1"]
    path.write_text(
        "exec_id,transact_time,account,symbol,side,quantity,price,action\n"
        "E2,2026-01-05T12:00:00Z,,ALFA,buy,10,100,fill\n"
        "S1,2026-01-06T12:00:00Z,,ALFA,,,1.25,settlement\n"
    )
    reconcile(database, books.config, path, (), "ann", NOW)
    assert read_feed(database, "change, exec_id, fee", after=1) == ["fill E2 0", "settlement S1"]
    accept_hole(database, hole, "ann", "reconciled", NOW)
    books.book()
    assert read_feed(database, "change, exec_id, fee, cl_ord_id", after=3) == ["fill E3 0", "update E2 3 A"]
    books.book(fill("E3", extra="11=B"))
    assert read_feed(database, "change, exec_id, cl_ord_id", after=5) == ["update E3 B"]


def test_a_placeholder_is_no_change(database):
    books = Books(database, both_halves=True, pairing="exec_id")
    books.book(fill("E1"))
    books.book(now=NOW + 100 * SECOND_NS)
    assert books.fills("action") == ["fill", "placeholder"]
    books.book(fill("E1", -10))
    assert read_feed(database, "change, side") == ["fill buy", "fill sell"]


def test_a_rebuild_is_announced_and_followed_by_the_new_books(database):
    Books(database).book(fill("E1"), fill("E2"), bust("B1", "E1"), correct("C1", "E2", 8, 99), SETTLED)
    books = Books(database, instrument=[{"symbol": "ALFA", "multiplier": 50}])
    rebuild(database, books.config, "ann", lambda differences: False)
    assert len(read_feed(database)) == 5
    rebuild(database, books.config, "ann", lambda differences: True)
    books.book(bust("B2", "C1"))
    assert read_feed(database, "position, change, fill_id, exec_id, quantity, multiplier") == [
        "6 rebuild",
        "7 fill 2 E2 8 50",
        "8 settlement S1",
        "9 bust 2 E2 8 50",
    ]


def test_a_day_end_that_moves_fills_is_announced_as_a_rebuild(database):
    books = Books(database)
    books.book(fill("E1"))
    for day_end, expected in (("17:00", ["1 fill 2026-01-05"]), ("11:00", ["2 rebuild", "3 fill 2026-01-06"])):
        books.config = make_config(profile={"name": "generic"}, booking={"day_end": day_end})
        books.book(frame("35=0"))
        assert read_feed(database, "position, change, trade_date") == expected


def test_restated_books_have_the_fills_in_their_first_order_and_then_the_settlements(database):
    books, earlier = Books(database), SETTLED.replace(b"S1 time 20260106", b"S0 time 20260105")
    books.book(fill("E1"), fill("E2"), SETTLED, earlier, correct("C1", "E1", 8, 99), fill("E3"))
    rebuild(database, books.config, "ann", lambda differences: True)
    assert read_feed(database, "exec_id", after=7) == ["E1", "E2", "E3", "S0", "S1"]


def test_the_example_applies_the_latest_settlement_to_all_fills(database):
    books, example = Books(database), runpy.run_path(str(ROOT / "examples" / "follow_books.py"))

    def settle(price, day):
        return frame(f"35=B|148=CONTRACT_SETTLED|58=ALFA price {price} exec_id S{day} time 2026010{day}-12:00:00")

    def follow():
        with database.read() as connection:
            for row in connection.execute(example["READ"], {"watermark": 0}):
                example["apply"](own, row)
        return own.execute("SELECT symbol, quantity, CAST(settlement_price AS REAL) FROM positions").fetchall()

    with closing(sqlite3.connect(":memory:")) as own:
        own.executescript(example["TABLES"])
        books.book(fill("E1"), settle(1, 7), correct("C1", "E1", 8, 99), fill("E2"), fill("E3", extra="55=BETA"))
        assert follow() == [("ALFA", 0, 1), ("BETA", 10, None)]
        books.book(settle(2, 8), settle(3, 6))
        assert follow() == [("ALFA", 0, 2), ("BETA", 10, None)]
        rebuild(database, books.config, "ann", lambda differences: True)
        assert follow() == [("ALFA", 0, 2), ("BETA", 10, None)]


@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_restart_applies_a_new_day_end_without_a_message(database, is_stopped):
    books = Books(database)
    books.book(fill("E1"))
    if is_stopped:
        add_hole(database, 2)
    books.config = make_config(profile={"name": "generic"}, booking={"day_end": "11:00"})
    assert books.consume(now=NOW + SECOND_NS) == (1, "HOLE" if is_stopped else None)
    assert read_feed(database, "position, change, trade_date") == ["2 rebuild", "3 fill 2026-01-06"]


def test_reconcile_leaves_a_new_day_end_to_the_restart(database, tmp_path):
    books, path = Books(database), tmp_path / "clearing.csv"
    edited = make_config(profile={"name": "generic"}, booking={"day_end": "11:00"})
    books.book(fill("E1"))
    for position in (2, 3):  # the running ingester books only after the first file
        header = "exec_id,transact_time,account,symbol,side,quantity,price"
        path.write_text(f"{header}\nE{position},2026-01-05T1{position + 2}:00:00Z,,ALFA,buy,10,100\n")
        reconcile(database, edited, path, (), "ann", NOW)
        if position == 2:
            books.book(frame("35=0"))
    assert read_feed(database, "position, trade_date") == ["1 2026-01-05", "2 2026-01-05", "3 2026-01-05"]
    books.config = edited
    books.book(frame("35=0"))
    assert read_feed(database, "position, trade_date") == ["4", "5 2026-01-06", "6 2026-01-06", "7 2026-01-06"]


def test_lag_is_the_number_and_age_of_unprocessed_changes(database):
    books = Books(database)
    books.book(fill("E1"), fill("E2"))
    books.book(fill("E3"), now=NOW + 50 * SECOND_NS)
    for name, watermark in {"ahead": 4, "behind": 2, "done": 3, "trades": 0}.items():
        report(database, watermark, name)
    with database.read() as connection:
        assert read_feed_consumers(connection, NOW + 60 * SECOND_NS) == [
            FeedConsumer("ahead", 4, 3, 60),
            FeedConsumer("behind", 2, 1, 10),
            FeedConsumer("done", 3, 0, 0),
            FeedConsumer("trades", 0, 3, 60),
        ]


@pytest.mark.parametrize("values", ["'risk', -1", "'risk', 'one'", "'risk', NULL", "'', 1", "NULL, 1"])
def test_an_invalid_report_is_rejected(database, values):
    with pytest.raises(exc.DBAPIError):
        execute(database, f"INSERT INTO dropcopy_consumers VALUES ({values})")


def test_pruning_waits_for_a_consumer_until_it_is_removed(database):
    books = Books(database)
    books.book(fill("E1"), frame("35=0"), bust("B3", "E3"), fill("E2"), fill("E3"), frame("35=0"))
    report(database, 1)
    report(database, 4, "done")
    assert prune(database, books.config, NOW + 1, ignore_progress) == (2, 3, "the feed consumer risk")
    execute(database, "DELETE FROM dropcopy_consumers WHERE name = 'risk'")
    assert prune(database, books.config, NOW + 1, ignore_progress) == (3, 6, "the newest row")
    assert read_feed(database) == ["1 fill E1", "2 fill E2", "3 fill E3", "4 bust E3"]


@pytest.mark.long
def test_the_example_processes_each_change_once_although_it_is_killed(database, database_url, tmp_path):
    books, file = Books(database), tmp_path / "back-office.db"
    command = [sys.executable, ROOT / "examples" / "follow_books.py", database_url, file]

    def read_own(statement):
        with closing(sqlite3.connect(file, timeout=60)) as own:
            return [row[0] for row in own.execute(statement)]

    def read_watermark():
        return int(max(query(database, "SELECT watermark FROM dropcopy_consumers"), default=-1))

    def run_until(condition, busy_s=0):
        with subprocess.Popen(command) as consumer:
            try:
                wait_until(lambda: consumer.poll() is not None or condition(), interval_s=0.005)
                assert consumer.poll() is None
                read_cpu_times = psutil.Process(consumer.pid).cpu_times
                until_s = read_cpu_times().user + busy_s
                wait_until(lambda: read_cpu_times().user >= until_s)
            finally:
                consumer.kill()

    books.book(*(fill(f"E{number}") for number in range(1200)), bust("B1", "E1"), correct("C2", "E2", 8, 99))
    run_until(lambda: read_watermark() >= 0)
    # Keep its transaction busy after the work for the next bust, and kill it there.
    with closing(sqlite3.connect(file)) as own:
        own.execute(
            "CREATE TRIGGER stall AFTER INSERT ON notices WHEN new.position = 1203 BEGIN SELECT count(*) FROM"
            " (WITH RECURSIVE endless AS (SELECT 1 UNION ALL SELECT 1 FROM endless) SELECT * FROM endless); END"
        )
    run_until(lambda: read_watermark() == 1202)
    books.book(bust("B3", "E3"))
    run_until(file.with_name(f"{file.name}-journal").exists, busy_s=0.1)
    assert read_own("SELECT exec_id FROM fills WHERE fill_id = 4") == ["E3"]
    read_own("DROP TRIGGER stall")
    run_until(lambda: read_watermark() == 1203)
    assert read_own("SELECT position FROM notices") == list(range(1, 1204))
    assert read_own("SELECT sum(quantity) FROM fills") == [11978]

    books.config = make_config(profile={"name": "generic"}, booking={"default_account": "DESK"})
    rebuild(database, books.config, "ann", lambda differences: True)
    run_until(lambda: read_watermark() == 1203 + 1 + 1198)
    assert read_own("SELECT account || ' ' || count(*) FROM fills GROUP BY account") == ["DESK 1198"]

    execute(database, "UPDATE change_feed SET booked_at = 0")  # as if restored, and booked again
    assert "so they were restored" in subprocess.run(command, capture_output=True, text=True, check=False).stderr

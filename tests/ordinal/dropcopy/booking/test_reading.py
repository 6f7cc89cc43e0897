"""The views and the commands give a trade date's fills, positions, realized PnL and fees."""

import re
from datetime import UTC, date, datetime
from decimal import Decimal

import pytest
from sqlalchemy import event

from ordinal.cli.dropcopy_output import print_csv
from ordinal.dropcopy.booking.day_end import read_closing_positions, read_pnl
from ordinal.dropcopy.booking.queries import read_day_fills
from ordinal.dropcopy.database.backfill import backfill_journal
from tests.ordinal.dropcopy.booking.books import Books, bust, correct, describe_position, fill, frame
from tests.ordinal.dropcopy.rig import NOW, make_config
from tests.tidy.sources import ROOT

MONDAY, TUESDAY, WEDNESDAY = (date(2026, 1, day) for day in (5, 6, 7))
NEXT_DAY = "20260106-12:00:00"
PARTIES = "453=2|448=JANE|447=D|452=12|448=FUND-7|447=D|452=3"


def query(books: Books, statement: str) -> list[str]:
    def describe(value: object) -> str:
        return f"{float(value):.10g}" if isinstance(value, float | Decimal) else str(value)

    with books.database.read() as connection:
        return sorted(" ".join(map(describe, row)) for row in connection.exec_driver_sql(statement))


def read_day(books: Books, day: date) -> tuple[list[str], list[str], list[str]]:
    with books.database.read() as connection:
        fills = read_day_fills(connection, books.config.booking.trade_dates, day)
        positions, pnl = (read(connection, books.config, day) for read in (read_closing_positions, read_pnl))
    return (
        [f"{row['exec_id']} {row['quantity']} {row['price']}" for row in fills],
        list(map(describe_position, positions)),
        [f"{row['symbol']} {row['fills']} {row['realized_pnl']} {row['fees_by_currency']}" for row in pnl],
    )


@pytest.fixture
def books(database) -> Books:
    """Monday's fills, of which Tuesday busts one and corrects another twice."""
    books = Books(database, pairing="trade_id")
    books.book(
        fill("A", 100, 10, "12=1|479=USD|11=BUY-1|527=T1", "20260105-12:00:00.000123") + frame(PARTIES),
        fill("B", 30, 10, "12=0.3|479=USD"),
        fill("C", -20, 11, "12=0.2|479=USD|11=SELL-1|527=T3|851=1|109=FUND-8", "20260105-23:00:00"),
        bust("X", "B", time=NEXT_DAY),
        correct("Y", "C", -15, 12, "37=O9|11=OTHER", NEXT_DAY),
        correct("Z", "Y", -10, 12, "12=0.1|479=USD", "20260106-13:00:00"),
        fill("D", -20, 13, "12=0.25|479=USD|136=1|137=0.001|138=BTC", NEXT_DAY),
    )
    return books


def test_the_obvious_queries_are_right(books):
    assert query(books, "SELECT sum(signed_quantity) FROM dropcopy_fills") == ["70"]
    assert query(books, "SELECT * FROM dropcopy_positions") == ["ACME ALFA 70 10 80"]
    assert query(books, "SELECT sum(fee) FROM dropcopy_fills WHERE trade_date = '2026-01-05'") == ["1.1"]
    by_currency = "SELECT fee_currency, sum(fee) FROM dropcopy_{} GROUP BY fee_currency"
    assert query(books, by_currency.format("fees")) == ["BTC 0.001", "USD 1.35"]
    assert query(books, by_currency.format("fills")) == ["USD 1.1", "several None"]
    columns = "exec_id, trade_date, quantity, price, liquidity, order_id, cl_ord_id, trade_id, client, trader"
    assert query(books, f"SELECT {columns}, corrected_by FROM dropcopy_fills") == [
        "A 2026-01-05 100 10 None O1 BUY-1 T1 FUND-7 JANE None",
        "C 2026-01-05 10 12 add O1 SELL-1 T3 FUND-8 None Z",
        "D 2026-01-06 20 13 None O1 None None None None None",
    ]


def test_views_have_the_types_of_their_database(books):
    books.book(fill("E", "0.000000000000000003", "123456789012345678901.5", "55=BETA"))
    with books.database.read() as connection:
        time = connection.exec_driver_sql("SELECT transact_time FROM dropcopy_fills WHERE exec_id = 'A'").scalar()
        value = connection.exec_driver_sql("SELECT quantity * price FROM dropcopy_fills WHERE exec_id = 'E'").scalar()
    if books.database.file:
        assert (time, value) == ("2026-01-05 12:00:00.000123", pytest.approx(370.37036703))
    else:
        assert (time, value) == (datetime(2026, 1, 5, 12, 0, 0, 123, UTC), Decimal("370.3703670370370367045"))


def test_a_corrected_fill_keeps_its_time_date_and_ids(books):
    columns = "exec_id action transact_time trade_date order_id cl_ord_id trade_id corrected_by corrected_at"
    assert books.fills(columns)[1] == "C correction 1767654000000000000 2026-01-05 O1 SELL-1 T3 Z 1767704400000000000"


def test_a_late_amendment_changes_the_day_of_its_fill(books):
    assert read_day(books, date(2026, 1, 4)) == ([], [], [])
    assert read_day(books, MONDAY) == (
        ["A 100 10", "C 10 12"],
        ["ACME ALFA 90 10 20 1.1 USD"],
        ["ALFA 2 20 {'USD': '1.1'}"],
    )
    held = ["ACME ALFA 70 10 80 0.001 BTC + 1.35 USD"]
    assert read_day(books, TUESDAY) == (["D 20 13"], held, ["ALFA 1 60 {'BTC': '0.001', 'USD': '0.25'}"])
    assert read_day(books, WEDNESDAY) == ([], held, [])


def test_a_settlement_is_realized_on_its_own_day(database):
    books = Books(database)
    books.book(
        *(fill(f"F{number}", 1, "0.4") for number in range(150)),  # a checkpoint lies among them
        frame("35=B|148=CONTRACT_SETTLED|58=ALFA price 1 exec_id S1 time 20260106-16:00:00"),
        frame("35=B|148=CONTRACT_SETTLED|58=ALFA price 1 exec_id S2 time 20260107-16:00:00"),
    )
    assert read_day(books, MONDAY)[1:] == (["ACME ALFA 150 0.4 0 0"], ["ALFA 150 0 {}"])
    assert read_day(books, TUESDAY) == ([], ["ACME ALFA 0 0 90 0"], ["ALFA 0 90 {}"])
    assert read_day(books, WEDNESDAY) == ([], [], [])


def test_a_new_day_end_applies_to_booked_fills(books):
    profile = {"name": "generic", "pairing": "trade_id"}
    for booking, expected in [
        ({"day_end": "17:00", "time_zone": "America/New_York"}, ["A 2026-01-05", "C 2026-01-06", "D 2026-01-06"]),
        ({"day_end": "00:01", "time_zone": "Pacific/Kiritimati"}, ["A 2026-01-07", "C 2026-01-07", "D 2026-01-08"]),
        ({}, ["A 2026-01-05", "C 2026-01-05", "D 2026-01-06"]),
    ]:
        books.config = make_config(profile=profile, booking=booking)
        days = [date(2026, 1, day) for day in range(4, 10)]
        assert [f"{row[0]} {day}" for day in days for row in read_day(books, day)[0]] == expected  # before a restart
        books.book(frame("35=0"))
        assert query(books, "SELECT exec_id, trade_date FROM dropcopy_fills") == expected


def test_labels_come_from_any_report_of_the_fill_and_never_stop_booking(database):
    books = Books(database)
    books.book(fill("A"), fill("B") + frame("452=3|448=\0|452=12"))
    books.book(fill("A", extra="11=LATE") + frame(PARTIES))
    assert books.fills("exec_id cl_ord_id client trader") == ["A LATE FUND-7 JANE", "B None None None"]


def test_a_correction_replaces_the_client_and_trader_that_it_names(database):
    books = Books(database)
    books.book(fill("A", extra="1=X|109=CL1") + frame("448=JANE|452=12"))
    for correction, expected in [
        (correct("B", "A", 10, 100, "1=Y|109=CL2"), "Y CL2 JANE"),
        (correct("C", "B", 10, 100) + frame("448=BOB|452=12"), "Y CL2 BOB"),
        (correct("D", "C", 9, 100), "Y CL2 BOB"),
    ]:
        books.book(correction)
        assert books.fills("account client trader") == [expected]
        for rows in ("fills", "changes ORDER BY position DESC LIMIT 1"):
            assert query(books, f"SELECT account, client, trader FROM dropcopy_{rows}") == [expected]
    with database.write() as connection:  # as release 2.0 has booked them
        connection.exec_driver_sql("UPDATE fill_journal SET client = NULL, trader = NULL")
        backfill_journal(connection)
    assert books.fills("account client trader") == ["Y CL2 BOB"]
    assert query(books, "SELECT client FROM dropcopy_changes WHERE position = 1") == ["CL1"]


def test_labels_are_latin_1_and_csv_is_that_of_the_export(database, capsysbinary):
    books = Books(database)
    books.book(fill("A") + frame("109==Müller"), fill("B") + "109=Müller Straße\x01".encode())
    with database.read() as connection:
        print_csv(["client"], read_day_fills(connection, books.config.booking.trade_dates, MONDAY)[:1])
    assert capsysbinary.readouterr().out == "client,fee,fee_currency\r\n'=Müller,0,\r\n".encode()
    assert query(books, "SELECT client FROM dropcopy_fills") == ["=Müller", "MÃ¼ller StraÃ\x9fe"]
    (conversion,) = re.findall(r"`(convert_from.*?)`", (ROOT / "docs/drop-copy/reading.md").read_text())
    if not database.file:
        assert query(books, f"SELECT {conversion} FROM dropcopy_fills WHERE exec_id = 'B'") == ["Müller Straße"]


def test_a_past_day_needs_no_query_for_a_symbol_that_traded_only_later(books):
    def count_queries() -> int:
        statements = []
        with books.database.read() as connection:
            event.listen(connection, "before_cursor_execute", lambda *arguments: statements.append(arguments))
            assert len(read_pnl(connection, books.config, MONDAY)) == 1
            assert len(read_closing_positions(connection, books.config, MONDAY)) == 1
        return len(statements)

    before = count_queries()
    books.book(*(fill(f"L{number}", extra=f"55=S{number}", time=NEXT_DAY) for number in range(20)))
    assert count_queries() == before


def test_a_flat_position_shows_only_on_a_day_that_changed_it(database):
    books = Books(database)
    settled = frame("35=B|148=CONTRACT_SETTLED|58=ALFA price 1 exec_id S1 time 20260106-16:00:00")
    books.book(fill("A", 5, 10), fill("B", -5, 11), fill("C", extra="1=DESK"), bust("X", "C"), settled)
    assert read_day(books, MONDAY)[1:] == (["ACME ALFA 0 0 5 0"], ["ALFA 2 5 {}"])
    assert read_day(books, TUESDAY) == ([], [], [])


@pytest.mark.parametrize("pairing", ["exec_id", "trade_id"])
def test_a_trade_has_both_halves_in_one_row(database, pairing):
    books = Books(database, "shared-exec-ids", pairing=pairing)

    def halves(number: int) -> list[bytes]:
        return [fill(f"E{number}", size, 100, f"527=E{number}|1={name}") for size, name in ((5, "DESK"), (-5, "FUND"))]

    trades = "SELECT trade_date, trade_id, quantity, price, buy_account, sell_account FROM dropcopy_trades"
    books.book(*halves(1), *halves(2), halves(3)[0], halves(4)[1], bust("X", "E2"), bust("X", "E2", "54=2"))
    books.book(correct("Y", "E1", 4, 100))
    assert query(books, trades) == ["2026-01-05 E1 None 100 DESK FUND"]
    books.book(correct("Y", "E1", -4, 100), now=NOW + 10**12)
    assert query(books, trades) == [
        "2026-01-05 E1 4 100 DESK FUND",
        "2026-01-05 E3 5 100 DESK UNMATCHED",
        "2026-01-05 E4 5 100 UNMATCHED FUND",
    ]
    assert query(books, "SELECT account, quantity FROM dropcopy_positions") == ["DESK 9", "FUND -9"]
    assert query(books, "SELECT count(*) FROM dropcopy_fills") == ["4"]


@pytest.mark.long
def test_a_days_queries_do_not_read_other_days(database):
    books, steps = Books(database, pairing="trade_id"), []
    rows_read = "SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relname ~ '^(fill|exec|trade)'"

    def add(numbers: range, time: str) -> None:
        books.book(*(fill(f"{n}/{side}", side, 9, f"527={n}|12=1", time) for n in numbers for side in (1, -1)))

    def measure() -> int:
        with database.write() as connection:
            if database.file:
                connection.connection.set_progress_handler(lambda: steps.append(1), 1)
            else:
                connection.exec_driver_sql("ANALYZE fill_journal")
            count = steps.__len__ if database.file else lambda: connection.exec_driver_sql(rows_read).scalar()
            before = count()
            read_day_fills(connection, books.config.booking.trade_dates, TUESDAY)
            read_pnl(connection, books.config, TUESDAY)
            if not database.file:  # a member's session has the planner's defaults
                connection.exec_driver_sql("SET LOCAL enable_seqscan = on; SET LOCAL enable_bitmapscan = on")
            for view, condition in (("fills", "account = 'ACME'"), ("fees", "fee > 0"), ("trades", "symbol = 'ALFA'")):
                day = f"SELECT * FROM dropcopy_{view} WHERE trade_date = '{TUESDAY}' AND {condition}"
                assert connection.exec_driver_sql(day).all()
            if database.file:
                connection.connection.set_progress_handler(None, 1)
            return count() - before

    add(range(5), NEXT_DAY)
    add(range(5, 505), "20260105-12:00:00")
    small = measure()
    add(range(505, 1005), "20260104-12:00:00")
    add(range(1005, 1505), "20260107-12:00:00")
    assert 0 < measure() < small * 3 // 2

"""Reports that list several fills in a FillsGrp(1362)."""

import json
from itertools import permutations

import pytest
from sqlalchemy import delete, select, update

from ordinal.dropcopy.booking import messages
from ordinal.dropcopy.booking.reconcile import reconcile
from ordinal.dropcopy.consumers.rebuild import rebuild
from ordinal.dropcopy.database.schema import booking_settings, dropcopy_log
from tests.ordinal.dropcopy.booking.books import NOON, Books, bust, correct, fill, frame
from tests.ordinal.dropcopy.rig import NOW

pytestmark = pytest.mark.long

on_sqlite = pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)
LATER = "20260105-12:00:09"
BOTH = ["F1 3 10", "F2 2 11"]


def grouped(exec_id="E1", fills=("F1 3 10", "F2 2 11"), extra="", time=NOON):
    """Return a report with CumQty 5 and a last fill of 2 at 11. Each of `fills` is an ID or `-`, a size and a price."""
    entries = [f"1363={name}|1364={price}|1365={size}" for name, size, price in map(str.split, fills)]
    group = "|".join([f"1362={len(fills)}", *entries]).replace("1363=-|", "")
    return fill(exec_id, 2, 11, f"14=5|{extra}", time) + frame(group)


def booked(books):
    return books.fills("exec_id quantity price")


def test_each_fill_is_booked_once_and_can_be_amended(database):
    books = Books(database)
    assert books.book(grouped()) == ["ACME ALFA 5 10.4 0 0"]
    books.book(grouped(extra="43=Y"), grouped("E2", ("F3 1 12", "F2 2 11", "F1 3 10"), "14=6|32=1|31=12", LATER))
    assert (booked(books), books.mismatches()) == ([*BOTH, "F3 1 12"], [])
    books.book(bust("X", "F1", "14=3", "20260105-12:00:10"), correct("Y", "E2", 2, 13, "14=4", "20260105-12:00:11"))
    assert (books.book(grouped()), books.mismatches(), books.pending()) == (["ACME ALFA 4 12 0 0"], [], None)


@on_sqlite
@pytest.mark.parametrize(
    "extra",
    ["32=|31=", "32=5|31=10.5", "32=5", "150=2|20=0", "150=I", "150=4|32=0|31=0", "17=F2", "17=", "14=", "442=2"],
)
def test_group_is_booked_from_any_form_of_report(database, extra):
    books = Books(database)
    books.book(grouped(extra=extra), grouped(extra=extra))
    assert (booked(books), books.mismatches()) == (BOTH, [])


@on_sqlite
@pytest.mark.parametrize(
    ("report", "detail"),
    [
        (grouped(fills=["F1 3 10"]), "is neither a fill of the FillsGrp(1362) nor their total"),
        (grouped(fills=["F1 3 10", "F1 2 11"]), "set profile.fill_exec_ids = false"),
        (grouped().replace(b"1362=2", b"1362=3"), "NoFills(1362) is '3'; the group has 2 entries"),
        (grouped().replace(b"1362=2\x01", b""), "NoFills(1362) is missing"),
        (grouped().replace(b"1364=10\x01", b""), "FillPx(1364) is missing"),
        (grouped(fills=["F1 0 10", "F2 2 11"]), "FillQty(1365) is '0'"),
        (grouped(fills=["- 2 11"], extra="150=4|32=|14="), "neither FillExecID(1363) nor a CumQty(14)"),
        (grouped(extra="150=G|19=E0"), "a correction has a FillsGrp(1362) that differs"),
        (grouped(extra="35=AE") + frame("552=1|54=1"), "a TradeCaptureReport has a FillsGrp(1362) that differs"),
    ],
)
def test_unclear_group_stops_the_consumer(database, report, detail):
    books = Books(database)
    assert books.consume(report) == (0, "UNBOOKABLE_MESSAGE")
    assert detail in books.stop_detail()


@on_sqlite
@pytest.mark.parametrize(("cum_qty", "problem"), [(9, "so 4 is missing"), (2, None)])
def test_cum_qty_is_compared_after_the_whole_group(database, cum_qty, problem):
    books = Books(database)
    books.book(grouped(extra=f"14={cum_qty}"))
    [mismatch] = books.mismatches()
    assert mismatch.endswith(problem or "a bust is missing or a fill has two IDs")


@on_sqlite
def test_fills_without_unique_ids_are_named_after_their_report(database):
    books = Books(database, fill_exec_ids=False)
    reports = grouped("E1", ["1 3 10", "2 2 11"]), grouped("E2", ["1 1 11", "2 1 11"], "14=7", LATER)
    books.book(*reports, *reports)
    assert (booked(books), books.mismatches()) == (["E1/1 3 10", "E1/2 2 11", "E2 2 11"], [])


@on_sqlite
def test_reused_fill_exec_id_stops_the_consumer(database):
    books = Books(database)
    assert books.consume(grouped(), grouped("E2", ["F1 1 12", "F3 2 11"], "14=8")) == (1, "CONFLICTING_DUPLICATE")
    assert books.stop_detail().endswith("set profile.fill_exec_ids = false")


@on_sqlite
@pytest.mark.parametrize("order", list(permutations(range(3))))
def test_bust_of_a_report_removes_all_its_fills(database, order):
    books = Books(database)
    reports = grouped(), bust("X", "E1", "14=0", LATER), fill("B", 1, 12, "14=1", "20260105-12:00:10")
    for index in order * 2:
        books.book(reports[index])
    assert (booked(books), books.mismatches(), books.pending()) == (["B 1 12"], [], None)


@on_sqlite
@pytest.mark.parametrize("amendment", [bust("X", "E1", time=LATER), correct("X", "E1", 4, 10, "14=4", LATER)])
def test_amendment_that_may_mean_any_fill_of_a_report_waits(database, amendment):
    books = Books(database)
    books.book(grouped(), amendment)
    assert (booked(books), "X refers to ExecID E1" in books.pending()) == (BOTH, True)


@on_sqlite
@pytest.mark.parametrize("step", [1, -1])
def test_report_that_also_arrives_without_its_group_is_booked_once(database, step):
    books = Books(database)
    for report in [grouped(extra="32=5|31=10.4"), fill("E1", 5, "10.4", "14=5")][::step]:
        assert (books.book(report), books.mismatches()) == (["ACME ALFA 5 10.4 0 0"], [])


@on_sqlite
def test_fee_is_divided_among_the_fills(database):
    books = Books(database)
    assert books.book(grouped(fills=["F1 1 10", "F2 2 11"], extra="14=3|12=1"))[0].endswith(" 1")
    assert books.fills("fee") == ["0.333333333333333333", "0.666666666666666667"]


@on_sqlite
def test_clearing_record_with_the_id_of_the_report_books_nothing(database, tmp_path):
    books, path = Books(database), tmp_path / "clearing.csv"
    books.book(grouped(), grouped("E2", [*BOTH, "F3 2 11"], "14=7"))
    records = [f"E1,{NOON},ACME,ALFA,buy,5,10.4", f"E2,{NOON},ACME,ALFA,buy,2,11"]
    path.write_text("\n".join(["exec_id,transact_time,account,symbol,side,quantity,price", *records]))
    result = reconcile(database, books.config, path, (), "ann", NOW)
    assert (result.booked, result.matched, result.conflicts, booked(books)) == (0, 1, 1, [*BOTH, "F3 2 11"])


def book_with_release_1_0(database, monkeypatch, report, profile="generic"):
    books = Books(database, profile)
    with monkeypatch.context() as patch:
        patch.setattr(messages, "read_fill_group", lambda fields: [])
        books.book(report)
    with database.write() as connection:
        settings = json.loads(connection.scalar(select(booking_settings.c.settings)))
        del settings["profile.fill_exec_ids"]
        connection.execute(update(booking_settings).values(settings=json.dumps(settings), digest="1.0.0"))
    return books


@on_sqlite
def test_books_of_release_1_0_stop_if_the_log_cannot_show_that_no_group_was_ignored(database, monkeypatch):
    books = book_with_release_1_0(database, monkeypatch, grouped())
    with database.write() as connection:  # as after `prune`
        connection.execute(delete(dropcopy_log))
    assert books.consume()[1] == "CONFIG_CHANGED"


@on_sqlite
def test_pruned_books_of_an_ordinal_venue_continue_after_release_1_0(database, monkeypatch):
    books = book_with_release_1_0(database, monkeypatch, fill("E1", 5, "10.4", "14=5"), "ordinal")
    with database.write() as connection:
        connection.execute(delete(dropcopy_log))
    assert books.consume()[1] is None


@pytest.mark.parametrize(
    ("report", "stop"),
    [(grouped(), "CONFIG_CHANGED"), (fill("E1", 5, "10.4", "14=5"), None), (grouped(extra="32=5|31=10.4"), None)],
)
def test_books_of_release_1_0_need_a_rebuild_only_if_a_group_was_ignored(database, monkeypatch, report, stop):
    books = book_with_release_1_0(database, monkeypatch, report)
    assert books.consume(report)[1] == stop
    assert rebuild(database, books.config, "ann", lambda result: True).swapped
    assert (books.book(report), books.mismatches()) == (["ACME ALFA 5 10.4 0 0"], [])


ITEMIZED = grouped(fills=["F1 3 10", "F2 2 10"], extra="32=5|31=10")
FIRST = grouped("E0", ["F1 3 10"], "14=3|32=3|31=10|12=3")
CORRECT_FEEDS = {
    "equal fills with one FillExecID and no CumQty": (
        [grouped(name, ["1 2 10"], "14=|31=10") for name in ("E1", "E2")],
        "4 10 0 0",
    ),
    "FillExecIDs that restart in each order": (
        [grouped("1", ["1 3 10", "2 2 10"], "32=5|31=10"), grouped("2", ["1 4 10"], "37=O2|14=4|32=4|31=10")],
        "9 10 0 0",
    ),
    "FillExecIDs that restart after a group that was needed": (
        [grouped("E1", ["1 3 10", "2 2 11"]), grouped("E2", ["1 3 10"], "14=8|32=3|31=10", LATER)],
        "8 10.25 0 0",
    ),
    "summary at the end of the day": (
        [fill("A", 3, 10, "14=3"), fill("B", 2, 11, "14=5"), grouped(extra="150=3|32=|31=", time=LATER)],
        "5 10.4 0 0",
    ),
    "group that repeats a plain fill": ([fill("A", 3, 10, "14=3"), grouped(time=LATER)], "5 10.4 0 0"),
    "fee of the last fill": ([FIRST, grouped(extra="12=2", time=LATER)], "5 10.4 0 5"),
    "first report that arrives late": ([grouped(time=LATER), FIRST], "5 10.4 0 3"),
    "fee of the new listed fills": (
        [grouped(extra="12=3"), grouped("E2", [*BOTH, "F3 5 10"], "14=10|32=5|31=10|12=2", LATER)],
        "10 10.2 0 5",
    ),
    "fee per unit of the new listed fills": (
        [grouped(extra="12=1|13=1"), grouped("F3", [*BOTH, "F3 5 10"], "14=10|32=5|31=10|12=1|13=1", LATER)],
        "10 10.2 0 10",
    ),
    "correction of an itemized report": ([ITEMIZED, correct("X", "E1", 5, 12, "14=5", LATER)], "5 12 0 0"),
    "bust of an itemized report": ([ITEMIZED, fill("B", 1, 7, "37=O2"), bust("X", "E1", time=LATER)], "1 7 0 0"),
    "correction of one listed fill": (
        [grouped(), grouped("X", ["F1 3 10", "F2 2 12"], "150=G|19=F2|31=12", LATER)],
        "5 10.8 0 0",
    ),
    "copy with only the last fill": ([grouped(extra="12=1"), fill("E1", 2, 11, "14=5|12=1")], "5 10.4 0 1"),
}


@on_sqlite
@pytest.mark.parametrize("feed", CORRECT_FEEDS)
@pytest.mark.parametrize("is_one_page", [False, True])
def test_correct_feed_is_booked_once_with_an_open_gate(database, feed, is_one_page):
    books, (reports, position) = Books(database), CORRECT_FEEDS[feed]
    for page in [reports * 2] if is_one_page else [[report] for report in reports * 2]:
        books.book(*page)
    assert (books.positions(), books.mismatches(), books.pending()) == ([f"ACME ALFA {position}"], [], None)


@on_sqlite
@pytest.mark.parametrize("extra", ["31=12", "32=5|31=16.8|14="])
def test_correction_that_also_changes_another_listed_fill_stops_the_consumer(database, extra):
    books = Books(database)
    correction = grouped("X", ["F1 3 20", "F2 2 12"], f"150=G|19=F2|{extra}", LATER)
    assert books.consume(grouped(), correction) == (1, "UNBOOKABLE_MESSAGE")
    assert "also changes F1" in books.stop_detail()


@on_sqlite
@pytest.mark.parametrize("extra", ["31=99", "32=5|31=99", "37=O2|14=", "1=desk", "12=9", f"60={LATER}"])
def test_different_report_with_the_exec_id_of_a_group_stops_the_consumer(database, extra):
    reports = grouped(extra="12=1"), fill("E1", 2, 11, f"14=5|{extra}")
    assert Books(database).consume(*reports) == (1, "CONFLICTING_DUPLICATE")


@on_sqlite
def test_group_that_may_repeat_a_plain_fill_needs_a_cum_qty(database):
    books = Books(database)
    assert books.consume(fill("A", 3, 10), grouped(extra="14=")) == (1, "UNBOOKABLE_MESSAGE")
    assert books.stop_detail().endswith("set profile.fill_exec_ids = false")
    assert Books(database, fill_exec_ids=False).book() == ["ACME ALFA 8 10.25 0 0"]

"""Each order's CumQty against its booked quantity."""

import pytest
from sqlalchemy import func, insert, select

from exchange.runtime.times import DAY_NS
from ordinal.dropcopy.booking.reconcile import reconcile
from ordinal.dropcopy.consumers.accept_loss import accept_order
from ordinal.dropcopy.consumers.rebuild import rebuild
from ordinal.dropcopy.consumers.retention import prune
from ordinal.dropcopy.database.schema import epochs, orders, resolutions
from ordinal.dropcopy.errors import IngestionError
from ordinal.dropcopy.health import assess_health, read_facts
from tests.ordinal.dropcopy.booking.books import NOON, Books, bust, correct, fill, frame
from tests.ordinal.dropcopy.rig import NOW

pytestmark = pytest.mark.long

LACKS_4 = ["order O1 (buy ALFA): CumQty is 10, but the books explain 6, so 4 is missing"]
on_sqlite = pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)


def at(second):
    return f"20260105-12:00:{second:02}"


def trade(exec_id, quantity, cum_qty, second=0, extra=""):
    return fill(exec_id, quantity, 100, f"14={cum_qty}|{extra}", at(second))


def event(exec_type, cum_qty, second=0, extra=""):
    return fill(f"S{exec_type}{second}", 0, 0, f"150={exec_type}|14={cum_qty}|{extra}", at(second))


def trades_check(books):
    with books.database.read() as connection:
        return assess_health(read_facts(connection), books.config, NOW).checks[1]


def start_log(database, time):
    with database.write() as connection:
        connection.execute(insert(epochs).values(epoch=1, first_position=1, started_at=time, reason="first connection"))


def reconcile_lines(books, tmp_path, *lines, columns=""):
    path = tmp_path / "clearing.csv"
    path.write_text("\n".join(["exec_id,transact_time,account,symbol,side,quantity,price,order_id" + columns, *lines]))
    reconcile(books.database, books.config, path, (), "ann", NOW)


@pytest.mark.parametrize("seconds", [(1, 2, 3), (0, 0, 0)])
def test_missing_quantity_closes_the_gate_until_it_arrives(database, seconds):
    books = Books(database)
    books.book(trade("A", 3, 3, seconds[0]), trade("C", 3, 10, seconds[2]))
    assert books.book(fill("Z", 1, extra="37=O2|14=1")) == ["ACME ALFA 7 100 0 0"]
    assert books.mismatches() == LACKS_4
    assert trades_check(books).code == "CUM_QTY_MISMATCH"
    assert books.book(trade("B", 4, 7, seconds[1])) == ["ACME ALFA 11 100 0 0"]
    assert books.mismatches() == []


@pytest.mark.parametrize("order_id", ["O1", ""])
@pytest.mark.parametrize("is_reconciled_first", [False, True])
def test_missing_quantity_can_be_reconciled(database, tmp_path, order_id, is_reconciled_first):
    books, frames = Books(database), [trade("A", 3, 3, 1), trade("C", 3, 10, 3)]
    if not is_reconciled_first:
        books.book(*frames)
    records = [
        f"{name},{at(int(second))},ACME,ALFA,buy,{size},100,{order_id}" for name, second, size in ("A13", "B24", "C33")
    ]
    reconcile_lines(books, tmp_path, "OLD,20260104-12:00:00,ACME,BETA,buy,4,1,", *records)
    assert books.book(*frames)[0] == "ACME ALFA 10 100 0 0"
    assert books.mismatches() == []
    books.book(trade("B", 4, 7, 2), trade("D", 1, 11, 4))
    assert books.mismatches() == []


@on_sqlite
@pytest.mark.parametrize("record", ["ACME,ALFA,sell,4", "ACME,BETA,buy,4", "desk,ALFA,buy,4", "ACME,ALFA,buy,5"])
def test_a_clearing_record_that_does_not_fit_explains_nothing(database, tmp_path, record):
    books = Books(database)
    books.book(trade("A", 3, 3, 1, "1=ACME"), trade("C", 3, 10, 3))
    reconcile_lines(books, tmp_path, f"B,{at(2)},{record},100,", f"X,{at(30)},ACME,ALFA,buy,4,100,")
    books.book(frame("35=0"))
    assert books.mismatches() == LACKS_4


@on_sqlite
def test_clearing_record_returns_to_its_own_order_when_its_report_arrives(database, tmp_path):
    books = Books(database)
    books.book(trade("A", 3, 3, 1), trade("C", 3, 10, 3))
    reconcile_lines(books, tmp_path, f"X,{at(2)},ACME,ALFA,buy,4,100,")
    books.book(frame("35=0"))
    books.book(trade("X", 4, 4, 2, "37=O2"))
    assert books.mismatches() == LACKS_4


COMPLETE = {
    "bust": [trade("A", 3, 3, 1), trade("B", 3, 6, 2), bust("X", "A", "14=3", at(3)), trade("C", 2, 5, 4)],
    "bust at the time of its fill": [trade("A", 3, 3, 1), trade("B", 3, 6, 2), bust("X", "A", "14=3", at(1))],
    "bust without CumQty": [trade("A", 3, 3, 1), bust("X", "A", time=at(2)), trade("B", 2, 2, 3)],
    "early bust": [bust("X", "A", "14=0", at(2)), trade("B", 2, 2, 3), trade("A", 3, 3, 1)],
    "corrections of the original, reversed": [
        trade("A", 5, 5, 1),
        correct("Y", "A", 4, 100, "14=4", at(3)),
        correct("X", "A", 8, 100, "14=8", at(2)),
    ],
    "corrections of the original around a fill, reversed": [
        trade("A", 5, 5, 1),
        trade("B", 2, 10, 3),
        correct("Y", "A", 4, 100, "14=6", at(4)),
        correct("X", "A", 8, 100, "14=8", at(2)),
    ],
    "spread that is filled only through its legs": [trade("L", 6, 6, 1, "442=2"), event("4", 3, 2, "442=3|55=A-B")],
    "fractions": [trade("A", "0.5", "0.5", 1), trade("B", "0.25", "0.75", 2)],
    "replace": [trade("A", 3, 3, 1, "11=C1"), event("5", 3, 2, "11=C2|41=C1"), trade("B", 2, 5, 3, "11=C2")],
    "pending replace before a new OrderID": [
        trade("A", 3, 3, 1, "11=C1"),
        event("E", 3, 2, "11=C2|41=C1"),
        event("5", 3, 3, "37=O2|11=C2|41=C1"),
    ],
    "restatement with a new OrderID": [
        trade("A", 3, 3, 1, "11=C1"),
        event("D", 3, 2, "37=O2|11=C1"),
        trade("B", 2, 5, 3, "37=O2|11=C1"),
    ],
    "pending cancel with an old CumQty": [trade("A", 3, 3, 1), trade("B", 2, 5, 2), event("6", 3, 3)],
    "bust under a new OrderID": [trade("A", 3, 3, 1), bust("X", "A", "37=O2|14=0", at(2))],
    "replace with a new OrderID that names the old ClOrdID": [
        trade("A", 3, 3, 1, "11=C1"),
        event("5", 3, 2, "37=O2|11=C2|41=C1"),
        trade("B", 2, 5, 3, "37=O2|11=C2"),
        event("5", 5, 4, "37=O3|11=C3|41=C2"),
        bust("X", "A", "37=O1|14=2", at(5)),
        event("5", 0, 6, "37=O4|11=C4|41=C3"),  # this one starts afresh
        trade("C", 1, 1, 7, "37=O4|11=C4"),
    ],
    "new OrderID whose first fill starts afresh": [
        trade("A", 3, 3, 1, "11=C1"),
        trade("B", 2, 2, 2, "37=O2|11=C2|41=C1"),
    ],
    "both sides of a quote": [trade("A", 3, 3, 1), trade("B", -2, 2, 2)],
    "an OrderID per symbol": [trade("A", 3, 3, 1), trade("B", 2, 2, 2, "55=BETA")],
    "rejected and pending requests": [trade("A", 3, 3, 1), event("8", 0, 2, "39=8"), event("6", 0, 3)],
    "late acknowledgement": [trade("A", 3, 3, 1), event("0", 0, 2)],
    "no CumQty": [trade("A", 3, 0, 1), trade("B", 3, 0, 2), event("4", 6, 3)],
    "status repeats the last fill": [trade("A", 3, 3, 1), trade("S", 3, 3, 2, "150=I")],
}


@on_sqlite
@pytest.mark.parametrize("history", COMPLETE)
def test_complete_history_keeps_the_gate_open(database, history):
    start_log(database, NOW - 2 * DAY_NS)
    books = Books(database)
    for report in COMPLETE[history] * 2:
        books.book(report)
    assert books.mismatches() == []


UNEXPLAINED_BEGINNINGS = {
    "day order": [trade("A", 2, 5, 1)],
    "GTC order": [trade("A", 3, 10, 1, "59=1"), trade("B", 2, 12, 2), event("4", 12, 3)],
    "cancel": [event("4", 5, 1)],
    "expiry": [event("C", 5, 1, "59=6")],
    "status": [event("I", 5, 1)],
    "spread": [event("4", 5, 1, "442=3")],
    "replace that names no order": [
        trade("A", 3, 3, 1),
        event("5", 3, 2, "37=O2"),
        trade("B", 2, 5, 3, "37=O2"),
        bust("X", "A", "37=O2|14=2", at(4)),
    ],
}


@on_sqlite
@pytest.mark.parametrize("history", UNEXPLAINED_BEGINNINGS)
@pytest.mark.parametrize(("profile", "mismatches"), [({}, 1), ({"fills_may_predate_log": True}, 0)])
def test_fills_before_the_first_report_are_missing_by_default(database, history, profile, mismatches):
    start_log(database, NOW - 3600 * 10**9)
    books = Books(database, **profile)
    books.book(*UNEXPLAINED_BEGINNINGS[history])
    assert len(books.mismatches()) == mismatches


@on_sqlite
@pytest.mark.parametrize("extra", ["", "60="])
def test_status_from_after_the_start_of_the_log_excuses_nothing(database, extra):
    start_log(database, NOW)
    books = Books(database)
    books.book(event("I", 5, 1, extra))
    assert books.mismatches() == ["order O1 (buy ALFA): CumQty is 5, but the books explain 0, so 5 is missing"]


@on_sqlite
def test_status_at_the_first_logon_states_what_predates_the_log(database):
    start_log(database, NOW + 2 * 10**9)
    books = Books(database)
    books.book(event("I", 7, 1), trade("A", 3, 10, 30))
    assert books.mismatches() == []
    books.book(trade("C", 1, 12, 40))
    assert books.mismatches() == ["order O1 (buy ALFA): CumQty is 12, but the books explain 11, so 1 is missing"]


@on_sqlite
@pytest.mark.parametrize(("cum_qty", "mismatches"), [(2, 0), (5, 0), (4, 1), (6, 1)])
def test_order_continues_from_an_earlier_trade_generation(database, cum_qty, mismatches):
    books = Books(database, "shared-exec-ids", both_halves=False)
    books.book(trade("1", 3, 3, extra="59=1"))
    books.book(fill("1", 2, 100, f"14={cum_qty}|59=1", "20260126-12:00:00"))
    assert len(books.mismatches()) == mismatches


@on_sqlite
@pytest.mark.parametrize(
    ("report", "problem"),
    [
        (trade("L3", 1, 8, 2, "442=2"), "(buy ALFA): CumQty is 8, but the books explain 6, so 2 is missing"),
        (event("4", 8, 2, "442=2"), "(buy ALFA): CumQty is 8, but the books explain 5, so 3 is missing"),
        (event("4", 8, 2, "442=3|55=A-B"), "(buy A-B): CumQty is 8, but the books explain 5, so 3 is missing"),
    ],
)
def test_cum_qty_of_a_spread_or_a_leg_must_be_explained(database, report, problem):
    books = Books(database, legs_reported=True)
    books.book(trade("S", 5, 5, 1, "442=3|55=A-B"), trade("L1", 5, 5, 1, "442=2"))
    books.book(trade("L2", -10, 5, 1, "442=2|55=BETA"))  # with a ratio of 2, and the CumQty of the spread
    assert books.mismatches() == []
    books.book(report)
    assert books.mismatches() == [f"order O1 {problem}"]


@on_sqlite
def test_cum_qty_without_an_order_id_stops_the_consumer(database):
    assert Books(database).consume(trade("A", 2, 5, 1, "37=")) == (0, "UNBOOKABLE_MESSAGE")
    assert Books(database, cum_qty="unchecked").book() == ["ACME ALFA 2 100 0 0"]


INCOMPLETE = {
    "CumQty is 20, but the books explain 3, so 17 is missing": [trade("A", 3, 3, 1), event("6", 20, 2)],
    "CumQty is 1, but the books explain 3, so a bust is missing or a fill has two IDs": [trade("A", 3, 1, 1)],
    "CumQty is 7, but the books explain 3, so 4 is missing": [trade("A", 3, 3, 1), event("4", 7, 1)],
    "CumQty is 5, but the books explain 0, so 5 is missing": [event("0", 0), event("3", 5, 1)],
    "CumQty is 6, but the books explain 3, so 3 is missing": [trade("A", 3, 6, 1, "59=3"), event("5", 6, 2, "59=3")],
    "CumQty is 4, but the books explain 3, so 1 is missing": [
        trade("A", 3, 3, 1, "11=C1"),
        event("5", 4, 3, "37=O2|11=C2|41=C1"),
    ],
    "CumQty is 5, but the books explain 3, so 2 is missing": [
        event("5", 3, 2, "11=C2|41=C1"),
        trade("A", 3, 3, 1, "11=C1"),  # this late report must not restore the old ClOrdID
        event("5", 5, 3, "37=O2|11=C3|41=C2"),
    ],
    "CumQty is 11, but the books explain 3, so 8 is missing": [
        trade("A", 3, 11, 1, "59=3"),
        event("5", 11, 1, "59=3"),
    ],
    "CumQty is 9, but the books explain 3, so 6 is missing": [trade("A", 3, 9, 1, "59=3")],
    "CumQty is 8, but the books explain 3, so 5 is missing": [trade("A", 3, 3), trade("0", 5, 8, 1, "150=I")],
    "CumQty is 2, but the books explain 5, so a bust is missing or a fill has two IDs": [
        trade("A", 3, 3),
        trade("B", 2, 2, 2),
    ],
    "CumQty is 0, but the books explain 3, so a bust is missing or a fill has two IDs": [
        event("4", 0, 5),
        trade("A", 3, 3),
    ],
    "CumQty is 3, but the books explain 6, so a bust is missing or a fill has two IDs": [
        trade("A", 3, 3),
        frame(f"35=AE|17=T1|55=ALFA|32=3|31=100|60={NOON}.002|552=1|54=1|37=O1"),
    ],
    "the CumQty of its trades does not continue from one to the next, so reports are missing": [
        trade("A", 3, 3, 1),  # a fill of 3 is lost after this, and a bust of 3 after the next
        trade("C", 2, 8, 3),
        trade("D", 4, 9, 5),
    ],
}


@on_sqlite
@pytest.mark.parametrize("problem", INCOMPLETE)
@pytest.mark.parametrize("is_one_page", [False, True])
def test_later_evidence_of_a_loss_is_a_mismatch(database, problem, is_one_page):
    books = Books(database)
    for page in [INCOMPLETE[problem]] if is_one_page else zip(INCOMPLETE[problem]):
        books.book(*page)
    assert books.mismatches() == [f"order O1 (buy ALFA): {problem}"]


@on_sqlite
@pytest.mark.parametrize(("log_age", "mismatches"), [(DAY_NS - 1, 0), (DAY_NS, 1)])
def test_day_order_can_predate_only_a_young_log(database, log_age, mismatches):
    start_log(database, NOW - log_age)
    books = Books(database, fills_may_predate_log=True)
    books.book(trade("A", 3, 10))
    assert len(books.mismatches()) == mismatches


@on_sqlite
def test_earlier_fills_of_an_older_order_can_be_reconciled(database, tmp_path):
    books = Books(database)
    books.book(trade("B", 3, 10, 5))
    reconcile_lines(books, tmp_path, "A,20260104-12:00:00,ACME,ALFA,buy,7,100,O1")
    assert books.book(bust("X", "A", "14=3", at(6))) == ["ACME ALFA 3 100 0 0"]
    assert books.mismatches() == []


@on_sqlite
@pytest.mark.parametrize(("cum_qty", "code"), [("net", "CUM_QTY_MISMATCH"), ("gross", "STALE"), ("unchecked", "STALE")])
def test_venue_whose_busts_leave_cum_qty_unchanged(database, cum_qty, code):
    books = Books(database, cum_qty=cum_qty)
    books.book(trade("A", 3, 3, 1), bust("X", "A", "14=3", at(2)), trade("B", 2, 5, 3))
    assert trades_check(books).code == code


def test_accepted_order_is_compared_again_from_then_on(database):
    books = Books(database)
    books.book(trade("A", 3, 3, 1), trade("C", 3, 10, 3))
    with pytest.raises(IngestionError, match="O2 has no CumQty mismatch"):
        accept_order(database, books.config, "O2", "ann", "mistyped", NOW)
    assert [accept_order(database, books.config, "O1", "ann", "ticket 7", NOW)] == LACKS_4
    books.book(trade("D", 1, 11, 3), trade("B", 4, 7, 2))
    assert books.mismatches() == []
    books.book(trade("F", 1, 14, 6))
    assert books.mismatches() == ["order O1 (buy ALFA): CumQty is 14, but the books explain 12, so 2 is missing"]
    with database.read() as connection:
        assert connection.execute(select(resolutions.c["who", "why"])).all() == [("ann", f"{LACKS_4[0]}: ticket 7")]


def test_rebuild_keeps_an_accepted_order_and_the_age_of_the_log(database):
    start_log(database, NOW - 2 * DAY_NS)
    books = Books(database)
    books.book(trade("A", 3, 3, 1), trade("C", 3, 10, 3), trade("Z", 1, 2, 3, "37=O2"))
    accept_order(database, books.config, "O1", "ann", "ticket 7", NOW)
    books.book(trade("D", 1, 11, 4))
    assert rebuild(database, books.config, "ann", lambda result: True).swapped
    assert books.mismatches() == ["order O2 (buy ALFA): CumQty is 2, but the books explain 1, so 1 is missing"]


def test_prune_deletes_only_old_orders_that_ended_without_a_trade(database):
    books = Books(database)
    books.book(
        trade("A", 3, 3), event("4", 0, 1, "37=O2|39=4"), event("0", 0, 1, "37=O3"), event("4", 0, 9, "37=O4|39=4")
    )
    prune(database, books.config, NOW + 5 * 10**9, lambda done, total: None)
    with database.read() as connection:
        assert connection.scalar(select(func.count()).select_from(orders)) == 3


@on_sqlite
def test_status_report_that_repeats_an_accepted_fill_is_not_booked_again(database):
    books = Books(database, fills_in_status_reports=True)
    books.book(trade("A", 3, 3, 1, "150=I"), trade("C", 3, 10, 3, "150=I"))
    accept_order(database, books.config, "all", "ann", "ticket 7", NOW)
    books.book(trade("S1", 3, 10, 4, "150=I"), trade("S2", 3, 10, 5, "150=I"))
    rebuild(database, books.config, "ann", lambda result: True)
    assert (books.fills(), books.mismatches()) == (["A", "C"], [])


@on_sqlite
def test_lost_leg_is_noticed_beside_two_fills_of_another_and_can_be_reconciled(database, tmp_path):
    books = Books(database, legs_reported=True)
    books.book(trade("S", 5, 5, 1, "167=MLEG|55=A-B"), trade("L1", 2, 2, 1, "442=2"), trade("L2", 3, 5, 1, "442=2"))
    assert books.mismatches() == ["order O1 has a spread summary, but lacks 1 leg fills with its OrderID"]
    reconcile_lines(books, tmp_path, f"L3,{at(1)},ACME,BETA,sell,5,100,O1")
    assert (books.fills(), books.mismatches()) == (["L1", "L2", "L3"], [])


def test_mismatch_at_the_end_of_time_can_be_accepted(database):
    books = Books(database)
    books.book(event("0", 0), event("4", 5, extra="60=22620411-23:47:16"))
    assert accept_order(database, books.config, "O1", "ann", "wrong clock", NOW).endswith("5 is missing")


@on_sqlite
@pytest.mark.parametrize("problem", INCOMPLETE)
def test_duplicates_do_not_hide_a_loss(database, problem):
    books = Books(database)
    books.book(*INCOMPLETE[problem] * 2)
    assert books.mismatches() == [f"order O1 (buy ALFA): {problem}"]


@on_sqlite
def test_clearing_record_without_an_order_may_have_the_time_of_the_first_report(database, tmp_path):
    books = Books(database)
    books.book(trade("A", 3, 3, 1), trade("C", 3, 10, 1))
    reconcile_lines(books, tmp_path, f"B,{at(1)},ACME,ALFA,buy,4,100,")
    books.book(frame("35=0"))
    assert books.mismatches() == []


@on_sqlite
def test_reconciled_fill_may_exceed_the_highest_reported_cum_qty(database, tmp_path):
    books = Books(database)
    books.book(trade("A", 3, 3, 1), bust("X", "A", time=at(2)))
    reconcile_lines(books, tmp_path, f"B,{at(3)},ACME,ALFA,buy,4,100,O1")
    assert (books.positions(), books.mismatches()) == (["ACME ALFA 4 100 0 0"], [])


@on_sqlite
def test_reconciled_bust_lowers_the_cum_qty_of_the_order_of_its_fill(database, tmp_path):
    books = Books(database)
    books.book(trade("A", 3, 3, 1), trade("B", 2, 5, 2))
    reconcile_lines(books, tmp_path, f"X,{at(2)},ACME,ALFA,buy,,,CLEARING-7,bust,A", columns=",action,ref_exec_id")
    assert books.mismatches() == []
    assert (books.book(trade("C", 1, 3, 3)), books.mismatches()) == (["ACME ALFA 3 100 0 0"], [])


@on_sqlite
def test_partly_reconciled_order_is_accepted_at_its_highest_cum_qty(database, tmp_path):
    books = Books(database)
    books.book(trade("A", 3, 3, 1), trade("C", 3, 10, 3))
    reconcile_lines(books, tmp_path, f"B,{at(3)},ACME,ALFA,buy,1,100,O1")
    accept_order(database, books.config, "O1", "ann", "ticket 7", NOW)
    books.book(trade("E", 1, 13, 4))
    assert books.mismatches() == ["order O1 (buy ALFA): CumQty is 13, but the books explain 11, so 2 is missing"]


@on_sqlite
def test_accepted_spread_excuses_an_earlier_summary(database):
    books = Books(database, legs_reported=True, fills_may_predate_log=True)
    books.book(trade("S2", 1, 2, 5, "442=3|555=3"))
    assert books.mismatches() == ["order O1 has a spread summary, but lacks 3 leg fills with its OrderID"]
    accept_order(database, books.config, "all", "ann", "ticket 7", NOW)
    books.book(trade("S1", 1, 1, 1, "442=3|555=3"))
    assert books.mismatches() == []


@on_sqlite
def test_reduction_and_cancel_after_a_refused_replace_book_nothing(database):
    books = Books(database)
    reduced, canceled = event("D", 3, 1, "378=5|38=10|151=7"), event("4", 5, 3, "378=8|39=4|151=0")
    assert books.book(trade("A", 3, 3), reduced, trade("B", 2, 5, 2), canceled) == ["ACME ALFA 5 100 0 0"]
    assert books.mismatches() == []

"""The daily reconciliation finds every break of a trade date, and nothing else."""

import pytest
from sqlalchemy import insert

from ordinal.dropcopy.booking import positions
from ordinal.dropcopy.booking.coverage import TimeSpan
from ordinal.dropcopy.booking.reconcile import reconcile
from ordinal.dropcopy.database.schema import holes
from ordinal.dropcopy.errors import IngestionError, InvalidInputError
from tests.ordinal.dropcopy.booking.books import Books, announce, bust, correct, fill, frame
from tests.ordinal.dropcopy.rig import NOW, add_hole

HOUR = 3600 * 10**9
MONDAY, TUESDAY = TimeSpan(NOW - 12 * HOUR, NOW + 12 * HOUR), TimeSpan(NOW + 12 * HOUR, NOW + 36 * HOUR)
A, B = "A,20260105-09:00:00,,ALFA,buy,10,100,,", "B,20260105-10:00:00,,ALFA,buy,10,100,,"
FILLS = fill("A", time="20260105-09:00:00"), fill("B", time="20260105-10:00:00")
LACKS_B = "ExecID B (ACME buy 10 ALFA at 100) is booked, but not in the file"


@pytest.fixture
def run(tmp_path):
    def run(books, *lines, now=NOW + 48 * HOUR, dry_run=True, holes=(), **options):
        path = tmp_path / "clearing.csv"
        header = "exec_id,transact_time,account,symbol,side,quantity,price,action,ref_exec_id"
        path.write_text("\n".join([header, *lines]))
        return reconcile(books.database, books.config, path, holes, "ann", now, dry_run=dry_run, **options)

    return run


def test_file_that_is_cut_off_or_empty_has_breaks(database, run):
    books = Books(database)
    books.book(*FILLS, fill("C", time="20260106-00:00:00"))
    assert run(books, B, A).differences == []
    for result in run(books, A), run(books, A, covers=MONDAY, dry_run=False):
        assert (result.differences, result.period) == ([LACKS_B], MONDAY)
    assert run(books, covers=MONDAY).unlisted == 2
    with pytest.raises(IngestionError, match="has no records; if that is right for a trade date, name it"):
        run(books)
    assert run(books, covers=TimeSpan(NOW - 36 * HOUR, MONDAY.start)).differences == []


def test_every_break_is_listed(database, run):
    lines = [f"{number},20260105-09:00:00,,ALFA,buy,1,100,," for number in range(1001)]
    differences = run(Books(database), *lines).differences
    assert differences[1000:] == ["line 1002: ExecID 1000 (ACME buy 1 ALFA at 100) is in the file, but not booked"]


def test_later_amendment_is_no_break_but_belongs_in_the_file_of_its_own_day(database, run):
    books = Books(database)
    first, second = (
        correct("C", "B", 8, 99, time="20260105-11:00:00"),
        correct("D", "C", 7, 99, time="20260106-09:00:00"),
    )
    books.book(*FILLS, first, second, bust("X", "A", time="20260106-10:00:00"))
    for lines in [B, "C,20260105-11:00:00,,ALFA,buy,8,99,correction,B"], [B.replace("10,100", "8,99")]:
        result = run(books, A, *lines, covers=MONDAY)
        assert (result.differences, result.later_amendments) == (
            [],
            ["ExecID X (bust of A)", "ExecID D (correction of C to ACME buy 7 ALFA at 99)"],
        )
    correction = "D,20260106-09:00:00,,ALFA,buy,7,99,correction,C"
    assert run(books, correction, covers=TUESDAY).differences == ["ExecID X (bust of A) is booked, but not in the file"]
    assert run(books, correction, "X,20260106-10:00:00,,ALFA,buy,,,bust,A", covers=TUESDAY).differences == []


def test_file_may_lack_an_amendment_of_its_day_only_until_that_day_has_ended(database, run):
    books = Books(database)
    books.book(*FILLS, bust("X", "A", time="20260105-11:00:00"))
    assert run(books, A, B).differences == run(books, A, B, covers=MONDAY, now=NOW).differences == []
    assert run(books, A, B, covers=MONDAY).differences == [
        "line 2: ExecID A: the journal has bust X, but the file does not"
    ]


def test_file_must_have_the_settlement_of_its_day(database, run):
    books = Books(database, "ordinal")
    books.book(*FILLS, frame("35=B|148=CONTRACT_SETTLED|58=ALFA price 1 exec_id S time 20260105-11:00:00"))
    assert run(books, A, B, covers=MONDAY).differences == [
        "ExecID S (settlement of ALFA at 1) is booked, but not in the file"
    ]


def test_newest_record_first_recomputes_no_position(database, run, monkeypatch):
    monkeypatch.setattr("ordinal.dropcopy.booking.reconcile.PAGE_RECORDS", 2)
    applied, apply = [], positions.NetPosition.apply
    monkeypatch.setattr(positions.NetPosition, "apply", lambda *arguments: applied.append(apply(*arguments)))
    books, lines = Books(database), [f"{it},20260105-09:00:{it},,ALFA,buy,1,100,," for it in range(49, 9, -1)]
    run(books, *lines, dry_run=False)
    assert (books.positions(), len(applied)) == (["ACME ALFA 40 100 0 0"], 40)


def test_file_of_one_member_is_compared_with_its_accounts(database, run):
    books = Books(database, "ordinal")
    books.book(
        fill("A", extra="1=DESK|628=sym-1/ACME", time="20260105-09:00:00"),
        fill("B", extra="1=DESK|37=O2|628=sym-1/BOLT", time="20260105-10:00:00"),
    )
    a, b, c = (line.replace(",,ALFA", ",DESK,ALFA") for line in (A, B, "C" + B[1:]))
    assert run(books, a, b).differences == run(books, b, member="BOLT").differences == []
    with pytest.raises(IngestionError, match="ExecID C may belong to several members; pass `--member NAME`"):
        run(books, b, c)
    with pytest.raises(InvalidInputError, match="--member: BOT is not in this drop copy; allowed: ACME, BOLT"):
        run(books, b, member="BOT")
    run(books, b, c, "D" + B[1:], member="BOLT", dry_run=False)
    assert books.positions() == ["BOLT ALFA 10 100 0 0", "BOLT/DESK ALFA 20 100 0 0", "DESK ALFA 10 100 0 0"]


def test_hole_of_earlier_trades_is_resolved_once_all_are_booked(database, run):
    books = Books(database, "ordinal")
    announce(database, "ACME")
    books.book(fill("C", -1))
    hole = add_hole(database, 2, "BEFORE_SCOPE: 2 trade reports of ACME until 20260105-10:00:00.000000")
    with pytest.raises(IngestionError, match="stays open: the books have 1 of the 2 earlier trade reports"):
        run(books, A, holes=[hole], dry_run=False, covers=MONDAY._replace(end=NOW - HOUR))
    assert run(books, B, holes=[hole], dry_run=False).resolved_holes == [hole]
    assert books.positions() == ["ACME ALFA 19 100 0 0"]


def test_new_member_is_not_netted_with_the_owner_of_its_label(database, run):
    books = Books(database, "ordinal")
    announce(database, "ACME")
    run(books, "A,20260105-09:00:00,DESK,ALFA,buy,500,100,,", dry_run=False)
    announce(database, "ACME", "BOLT")
    sale = "B,20260105-08:00:00,DESK,ALFA,sell,500,100,,"
    with pytest.raises(IngestionError, match="ExecID B may belong to several members; pass `--member NAME`"):
        run(books, sale, dry_run=False)
    run(books, sale, dry_run=False, member="BOLT")
    assert books.positions() == ["BOLT/DESK ALFA -500 100 0 0", "DESK ALFA 500 100 0 0"]


def test_only_the_earlier_trades_of_the_named_members_count_toward_a_hole(database, run):
    books = Books(database, "ordinal")
    announce(database, "ACME", "BOLT")

    def open_hole(hours, reports):
        detail = f"BEFORE_SCOPE: {reports} until 20260105-11:00:00.000000"
        values = {"position": 1, "kind": "unrecoverable", "epoch": 1, "detected_at": NOW + hours * HOUR}
        with database.write() as connection:
            return connection.scalar(insert(holes).values(**values, detail=detail).returning(holes.c.id))

    def book(hours, member, minute, *hole_ids):
        line = f"E{minute},20260105-09:{minute}:00,,ALFA,buy,1,100,,"
        return run(books, line, now=NOW + hours * HOUR, dry_run=False, member=member, holes=hole_ids).resolved_holes

    book(1, "BOLT", 10)  # from a gap in the feed
    first = open_hole(2, "2 trade reports of BOLT")
    book(3, "ACME", 11)
    with pytest.raises(IngestionError, match="the books have 1 of the 2 earlier"):
        book(3, "BOLT", 12, first)
    assert book(4, "BOLT", 13, first) == [first]
    book(5, "ACME", 14)
    second = open_hole(6, "4 trade reports of ACME, BOLT")  # the venue counts those of the first hole again
    with pytest.raises(IngestionError, match="the books have 3 of the 4 earlier"):
        book(7, "ACME", 15, second)
    assert book(8, "ACME", 16, second) == [second]


def test_fill_that_is_listed_twice_is_a_break(database, run):
    books = Books(database)
    books.book(*FILLS)
    assert run(books, A, B, A, covers=MONDAY).differences == ["line 4: ExecID A is also in line 2"]


def test_file_of_another_day_or_day_end_is_a_break(database, run):
    books = Books(database)
    books.book(*FILLS)
    remedy = "check the date, booking.day_end and booking.time_zone"
    assert run(books, A, B, covers=TUESDAY).differences == [
        f"records outside 2026-01-06T00:00:00Z to 2026-01-07T00:00:00Z: 2 of 2; {remedy}"
    ]
    assert run(books, A, B, covers=MONDAY._replace(end=NOW - 2 * HOUR)).differences == [
        f"records outside 2026-01-05T00:00:00Z to 2026-01-05T10:00:00Z: 1 of 2; {remedy}"
    ]


def test_fill_of_another_member_is_a_break_without_an_account_too(database, run):
    books = Books(database, "ordinal")
    announce(database, "ACME", "BOLT")
    books.book(fill("A", extra="628=sym-1/ACME", time="20260105-09:00:00"))
    assert run(books, A, member="BOLT").differences == ["line 2: ExecID A: is booked for ACME, not for BOLT"]

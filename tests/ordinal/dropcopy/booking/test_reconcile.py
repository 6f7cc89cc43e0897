"""Reconciliation with a CSV file of clearing records."""

import pytest
from sqlalchemy import select

from ordinal.dropcopy.booking.comparison import Reconciliation
from ordinal.dropcopy.booking.reconcile import reconcile
from ordinal.dropcopy.consumers.accept_loss import discard_amendment
from ordinal.dropcopy.database.schema import resolutions
from ordinal.dropcopy.errors import IngestionError, InvalidInputError
from tests.ordinal.dropcopy.booking.books import NEXT_WEEK, NOON, Books, bust, correct, fill
from tests.ordinal.dropcopy.rig import NOW, add_hole


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.setattr("ordinal.dropcopy.booking.reconcile.PAGE_RECORDS", 2)

    def run(books, *lines, columns="", holes=(), **options):
        path = tmp_path / "clearing.csv"
        header = "exec_id,transact_time,account,symbol,side,quantity,price" + columns
        path.write_text("\r\n".join([header, *lines, ""]), encoding="utf-8-sig")
        return reconcile(books.database, books.config, path, holes, "ann", NOW, **options)

    return run


def record(exec_id, rest="buy,10,100", time=NOON):
    return f"{exec_id},{time},ACME,ALFA,{rest}"


def test_reconcile_closes_a_hole_before_unconsumed_rows_and_can_be_repeated(database, run):
    books, hole = Books(database, "ordinal"), add_hole(database, 2)
    assert books.consume(fill("A", extra="851=1"), fill("C", 10, 120, "851=2|527=T", f"{NOON}.5")) == (1, "HOLE")
    lines = record("C", "BUY,10,120"), record("A", time="2026-01-05T06:00:00-06:00"), record("B", "sell,10,110")
    assert run(books, *lines, holes=[hole], dry_run=True).differences == [
        "line 4: ExecID B (ACME sell 10 ALFA at 110) is in the file, but not booked",
        "line 2: ExecID C (ACME buy 10 ALFA at 120) is in the file, but not booked",
    ]
    assert run(books, *lines, holes=[hole]) == Reconciliation(booked=2, matched=1, resolved_holes=[hole])
    assert run(books, *lines, holes=[hole]) == Reconciliation(matched=3)
    assert books.book() == ["ACME ALFA 10 120 100 0"]
    assert run(books, *lines) == Reconciliation(matched=3)
    with database.read() as connection:
        assert connection.execute(select(resolutions.c.kind, resolutions.c.who)).all() == [("reconciled", "ann")]


def test_differences_are_listed_and_a_conflict_keeps_the_hole_open(database, run):
    books = Books(database)
    books.book(fill("D", time=NEXT_WEEK), fill("A"), fill("B"), fill("C"), bust("X", "C"))
    lines = record("A", "buy,10,101"), record("C"), record("E", time="20260105-12:00:01")
    result = run(books, *lines, holes=[add_hole(database, 6)])
    assert (result.booked, result.matched, result.conflicts, result.unlisted) == (1, 0, 2, 1)
    assert result.differences == [
        "line 2: ExecID A: price is 101, but the journal has 100",
        "line 3: ExecID C: the journal has bust X, but the file does not",
        "ExecID B (ACME buy 10 ALFA at 100) is booked, but not in the file",
    ]
    assert books.consume() == (5, "HOLE")
    assert books.positions() == ["ACME ALFA 40 100 0 0"]


def test_corrected_fill_matches_by_its_history_or_its_final_values(database, run):
    books = Books(database)
    history = record("A", "buy,10,100,,"), record("B", "buy,8,99,correction,A", NEXT_WEEK)
    assert run(books, *history, columns=",action,ref_exec_id") == Reconciliation(booked=2)
    assert run(books, *history, columns=",action,ref_exec_id") == Reconciliation(matched=2)
    assert books.book(fill("A"), correct("B", "A", 8, 99, time=NEXT_WEEK)) == ["ACME ALFA 8 99 0 0"]
    assert run(books, record("A", "buy,8,99")) == run(books, record("B", "buy,8,99")) == Reconciliation(matched=1)
    assert run(books, record("A"), record("C", time=NEXT_WEEK)).conflicts == 1


def test_ref_time_resolves_an_ambiguous_bust(database, run):
    books = Books(database, "shared-exec-ids")
    frames = fill("1", 10), fill("1", 7, time=NEXT_WEEK), bust("2", "1", time=NEXT_WEEK)
    assert books.consume(*frames) == (2, "CONFLICTING_AMENDMENT")
    run(books, record("2", f"buy,,,bust,1,{NEXT_WEEK}", NEXT_WEEK), columns=",action,ref_exec_id,ref_time")
    assert books.book() == ["ACME ALFA 10 100 0 0"]


def test_invalid_input_changes_nothing(database, run):
    books = Books(database)
    for line, options, message in [
        (record("C", "buy,1e3,1"), {}, "clearing.csv:4: quantity is '1e3'"),
        (record("C", "buy,1,000,1"), {}, "clearing.csv:4: found 8 values; expected 7; quote a value"),
        ("C,2026", {}, "clearing.csv:4: found 2 values; expected 7; the file may be cut off"),
        (record("C", time="2026-01-05T12:00:00"), {}, "clearing.csv:4: transact_time is"),
        ('"C', {}, "unexpected end of data"),
        ("", {"columns": ",fees"}, "clearing.csv:1: the header is .* UTF-8, with commas"),
        ("", {"holes": [9]}, "hole 9 does not exist"),
    ]:
        with pytest.raises(InvalidInputError, match=message):
            run(books, record("A"), record("B"), line, **options)
    assert books.positions() == []


def test_hole_that_hides_a_bust_stays_open(database, run):
    books, columns = Books(database), ",action,ref_exec_id"
    books.book(fill("A"), fill("B"))
    hole, lines = add_hole(database, 3), [record("A", "buy,10,100,,"), record("X", "buy,,,bust,B")]
    assert run(books, lines[0], columns=columns, holes=[hole]).resolved_holes == []
    assert run(books, *lines, columns=columns, holes=[hole]).resolved_holes == [hole]


def test_empty_or_outdated_file_resolves_no_hole(database, run):
    books, hole = Books(database), add_hole(database, 3)
    with pytest.raises(IngestionError, match="it has no records"):
        run(books, holes=[hole])
    books.consume(fill("A"), fill("B", time=NEXT_WEEK))
    result = run(books, record("A"), holes=[hole])
    assert result.resolved_holes == []
    assert result.differences == ["ExecID B (ACME buy 10 ALFA at 100) is booked, but not in the file"]


def test_booked_fill_under_another_exec_id_is_rejected(database, run):
    books = Books(database)
    books.book(fill("007", time=f"{NOON}.123"))
    with pytest.raises(InvalidInputError, match="line 4: the record equals ExecID 007"):
        run(books, record("5", "buy,1,1"), record("6", "buy,1,1"), record("7"))
    assert books.fills() == ["007"]
    assert run(books, record("007"), record("7")) == Reconciliation(booked=1, matched=1)


def test_identifier_keeps_bytes_that_are_spaces_in_latin_1(database, run):
    books = Books(database)
    books.book(fill("\xc3\xa0"))
    assert run(books, record("\xe0")) == Reconciliation(matched=1)


def test_amendment_that_can_never_match_is_discarded_and_booked_again(database, run):
    books, columns = Books(database, "shared-exec-ids"), ",action,ref_exec_id"
    books.book(fill("A"), bust("X", "A", "37=NONE"))
    assert "accept-loss --amendment 2 --by NAME --why TEXT" in books.pending()
    with pytest.raises(IngestionError, match="1 is not an unmatched"):
        discard_amendment(database, 1, "ann", "mistyped", NOW)
    discard_amendment(database, 2, "ann", "wrong OrderID", NOW)
    assert books.book(bust("X", "A", "37=NONE", f"{NOON}.5")) == ["ACME ALFA 10 100 0 0"]
    assert run(books, record("X", "buy,,,bust,A"), columns=columns).conflicts == 1
    run(books, record("X2", "buy,,,bust,A"), columns=columns)
    assert (books.positions(), books.pending()) == ([], None)


def test_discarded_amendment_no_longer_blocks_its_fill(database):
    books = Books(database)
    assert books.consume(bust("X", "A", "55=BETA"), fill("A")) == (1, "CONFLICTING_AMENDMENT")
    discard_amendment(database, 1, "ann", "wrong symbol", NOW)
    assert books.book() == ["ACME ALFA 10 100 0 0"]
    with database.read() as connection:
        assert connection.scalar(select(resolutions.c.why)) == "bust X of ExecID A: wrong symbol"


def test_record_can_give_its_account_in_hexadecimal_and_its_fees_in_several_currencies(database, run):
    books = Books(database)
    run(books, record("A", "buy,10,100,0x6120,0.5 BTC + 2,USD"), columns=",account_hex,fee,fee_currency")
    assert books.positions() == ["a  ALFA 10 100 0 0.5 BTC + 2 USD"]


def test_bust_record_may_have_the_exec_id_of_its_fill(database, run):
    books = Books(database)
    lines = record("A", "buy,10,100,,"), record("B", "buy,5,100,,"), record("A", "buy,10,100,bust,A")
    assert run(books, *lines, columns=",action,ref_exec_id").booked == 3
    assert books.positions() == ["ACME ALFA 5 100 0 0"]


def test_waiting_correction_with_a_fee_matches_its_own_record(database, run):
    books, line = Books(database), record("B", "buy,8,99,correction,A,2")
    run(books, line, columns=",action,ref_exec_id,fee")
    assert run(books, line, columns=",action,ref_exec_id,fee") == Reconciliation(matched=1)

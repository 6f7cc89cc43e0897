"""`reconcile --hole` accepts only a file that covers the hole."""

import pytest
from sqlalchemy import insert, select

from ordinal.dropcopy.booking.coverage import TimeSpan
from ordinal.dropcopy.booking.reconcile import reconcile
from ordinal.dropcopy.database.schema import holes, resolutions
from ordinal.dropcopy.errors import IngestionError
from tests.ordinal.dropcopy.booking.books import Books, bust, fill, frame
from tests.ordinal.dropcopy.rig import NOW, append

MINUTE = 60 * 10**9
TIMES = {
    "yesterday": "20260104-12:30:00",
    "before": "20260105-11:59:59",
    "early": "20260105-12:10:00",
    "middle": "20260105-12:30:00",
    "late": "20260105-12:59:50",
    "after": "20260105-12:59:59",
    "end": "20260105-13:00:00",
    "evening": "20260105-18:00:00",
}


class Outage:
    """The feed is down from 12:00 to 13:00, and loses `missing` messages. ExecIDs are the keys of TIMES."""

    def __init__(self, database, tmp_path, booked, recorded=(), missing=100, position=4):
        self.books, self.path = Books(database), tmp_path / "clearing.csv"
        self.books.book(fill(booked, time=TIMES[booked]), frame("35=0"))
        append(database, frame("35=A"), frame("35=4"), now=NOW + 60 * MINUTE)
        append(database, *(fill(name, time=TIMES[name]) for name in recorded), now=NOW + 60 * MINUTE)
        hole = {"position": position, "kind": "gap_fill", "epoch": 1, "first_seq_num": 3, "last_seq_num": 2 + missing}
        with database.write() as connection:
            connection.execute(insert(holes).values(**hole, detected_at=NOW + 60 * MINUTE, detail="gap"))

    def reconcile(self, names, hole_ids=(1,), **options):
        lines = [f"{name},{TIMES[name]},ACME,ALFA,buy,10,100" for name in names.split()]
        self.path.write_text("\n".join(["exec_id,transact_time,account,symbol,side,quantity,price", *lines]))
        books = self.books
        return reconcile(books.database, books.config, self.path, hole_ids, "ann", NOW + 90 * MINUTE, **options)

    def refuse(self, names, reason, **options):
        before = self.books.fills()
        for dry_run in True, False:
            with pytest.raises(IngestionError, match=reason):
                self.reconcile(names, dry_run=dry_run, **options)
        assert self.books.fills() == before


def test_yesterdays_file_is_refused_although_it_agrees_with_the_books(database, tmp_path):
    outage = Outage(database, tmp_path, "yesterday")
    hole, file = "2026-01-05T12:00:00Z to 2026-01-05T13:00:00Z", "2026-01-04T12:30:00Z to 2026-01-04T12:30:00Z"
    outage.refuse("yesterday", rf"does not cover hole 1 \({hole}\): its records are from {file}, and none")
    outage.refuse("evening", "begins after the hole")
    assert outage.reconcile("yesterday middle evening").resolved_holes == [1]


def test_file_that_ends_within_the_hole_needs_a_statement(database, tmp_path):
    outage = Outage(database, tmp_path, "before")
    outage.refuse("before middle", "may be cut off")
    outage.refuse("before middle", "--covers gives only", covers=TimeSpan(NOW, NOW + 59 * MINUTE))
    assert outage.reconcile("before middle", covers=TimeSpan(NOW - MINUTE, NOW + 60 * MINUTE)).resolved_holes == [1]
    with database.read() as connection:
        assert connection.scalar(select(resolutions.c.why)).endswith("2026-01-05T11:59:00Z to 2026-01-05T13:00:00Z")


def test_fill_that_was_recorded_after_the_hole_must_be_in_the_file(database, tmp_path):
    outage = Outage(database, tmp_path, "before", ["before", "after"])
    outage.refuse("before late", "lacks ExecID after")
    outage.refuse("before late evening", "lacks ExecID after")
    assert outage.reconcile("before late after").resolved_holes == [1]


def test_lost_fill_near_the_end_suffices_even_if_it_is_already_reconciled(database, tmp_path):
    outage = Outage(database, tmp_path, "before")
    outage.reconcile("before late", hole_ids=())
    assert outage.reconcile("before late").resolved_holes == [1]


def test_one_fill_for_each_missing_message_suffices(database, tmp_path):
    outage = Outage(database, tmp_path, "before", ["evening"], missing=2)
    outage.refuse("before early", "may be cut off")
    assert outage.reconcile("before early middle").resolved_holes == [1]


def test_fill_at_the_very_end_of_the_hole_must_be_in_the_file(database, tmp_path):
    Outage(database, tmp_path, "before", ["end"]).refuse("before late evening", "lacks ExecID end")


def test_first_fill_that_the_consumer_has_not_reached_must_be_in_the_file(database, tmp_path):
    outage = Outage(database, tmp_path, "before", ["after"], position=5)
    assert outage.books.consume() == (4, "HOLE")
    outage.refuse("before late evening", "lacks ExecID after")


def test_fill_that_was_busted_after_the_hole_need_not_be_in_the_file(database, tmp_path):
    outage = Outage(database, tmp_path, "before", ["after"])
    append(database, bust("X", "after", time=TIMES["end"]), now=NOW + 60 * MINUTE)
    assert outage.reconcile("before late").resolved_holes == [1]


def test_hole_begins_at_the_last_message_in_sequence_that_is_no_part_of_a_reconnect(database, tmp_path):
    for minute, msg_type in (-60, "0"), (0, "0"), (20, "5"), (59, "0"):
        append(database, frame(f"35={msg_type}"), now=NOW + minute * MINUTE)
    hole = {"position": 5, "kind": "gap_fill", "epoch": 1, "first_seq_num": 4, "last_seq_num": 9}
    with database.write() as connection:
        connection.execute(insert(holes).values(**hole, detected_at=NOW + 60 * MINUTE, detail="gap"))
    path = tmp_path / "clearing.csv"
    path.write_text("exec_id,transact_time,account,symbol,side,quantity,price")
    with pytest.raises(IngestionError, match=r"hole 1 \(2026-01-05T12:00:00Z to 2026-01-05T13:00:00Z\)"):
        reconcile(database, Books(database).config, path, [1], "ann", NOW + 90 * MINUTE)

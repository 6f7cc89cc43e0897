"""The booking rules, through the trade consumer and both databases."""

import pytest
from sqlalchemy import insert, update

from exchange.runtime.times import SECOND_NS
from ordinal.dropcopy.booking.queries import read_lost_fills
from ordinal.dropcopy.consumers.loop import ConsumerLoop
from ordinal.dropcopy.consumers.trades import TradeConsumer
from ordinal.dropcopy.database.schema import holes, source
from tests.ordinal.dropcopy.booking.books import NEXT_WEEK, NOON, Books, bust, correct, fill, frame
from tests.ordinal.dropcopy.rig import NOW, append

SHARED = "shared-exec-ids"
TIMEOUT = NOW + 60 * SECOND_NS


def test_average_cost_when_adding_reducing_closing_and_flipping(database):
    start = [(12, 100), (17, 99), (3, 103), (-9, 101), (-4, 105)]
    accounts = {
        "a": start,
        "b": [*start, (10, 100)],
        "c": [*start, (-12, 101)],
        "d": [*start, (-19, 101)],
        "e": [*start, (-22, 101)],
        "f": [*start[:2], *start[3:], start[2]],
        "g": [*start[:2], *start[3:], start[2], (-19, 101)],
        "h": [(-10, "-37.63"), (4, 0)],
    }
    frames = [fill(f"{name}{n}", *trade, f"1={name}") for name in accounts for n, trade in enumerate(accounts[name])]
    assert Books(database).book(*frames) == [
        "a ALFA 19 99.75 32.25 0",
        "b ALFA 29 99.836206896551724138 32.25 0",
        "c ALFA 7 99.75 47.25 0",
        "d ALFA 0 0 56 0",
        "e ALFA -3 101 56 0",
        "f ALFA 19 99.980036297640653358 36.620689655172413793 0",
        "g ALFA 0 0 56 0",
        "h ALFA -6 -37.63 -150.52 0",
    ]


def test_amounts_keep_every_digit(database):
    books, large = Books(database), "9" * 30 + "." + "9" * 30
    assert books.book(fill("A", large, 1)) == [f"ACME ALFA {large} 1 0 0"]
    assert books.book(fill("A", large, 1), fill("B", f"-{large}", 2)) == [f"ACME ALFA 0 0 {large} 0"]


def test_bust_and_corrections_of_a_filled_order(database):
    books = Books(database)
    assert books.book(fill("C", 1000, 100), fill("D", 9000, 110)) == ["ACME ALFA 10000 109 0 0"]
    assert books.book(bust("E", "C")) == ["ACME ALFA 9000 110 0 0"]
    assert books.book(correct("F", "D", 9000, 100)) == ["ACME ALFA 9000 100 0 0"]
    assert books.book(fill("G", 1000, 120)) == ["ACME ALFA 10000 102 0 0"]
    assert books.book(correct("H", "F", 9000, 120)) == ["ACME ALFA 10000 120 0 0"]
    assert books.book(fill("C", 1000, 100), fill("D", 9000, 110), bust("E", "C")) == ["ACME ALFA 10000 120 0 0"]
    assert books.fills() == ["D", "G"]


@pytest.mark.parametrize(("trade", "cancel"), [("150=F", "150=H"), ("20=0|150=1", "20=1|150=1")])
def test_bust_after_a_cancel(database, trade, cancel):
    books = Books(database)
    assert books.book(fill("B", 5000, 50, trade), fill("D", 0, 0, "150=4")) == ["ACME ALFA 5000 50 0 0"]
    assert books.book(bust("E", "B", cancel)) == []
    assert books.book(fill("F", 4000, 51, trade)) == ["ACME ALFA 4000 51 0 0"]


def test_amendments_wait_for_their_fill(database):
    books = Books(database)
    assert books.book(bust("X", "A"), bust("Y", "A"), correct("C", "D", 3, 7), correct("D", "B", 5, 8)) == []
    assert "refers to ExecID A (buy ALFA), which is not booked" in books.pending()
    assert books.book(fill("A"), fill("B", extra="1=desk|12=2")) == ["desk ALFA 3 7 0 2"]
    assert books.pending() is None


def test_correction_after_a_bust_stops(database):
    frames = fill("A"), bust("B", "A"), correct("C", "A", 1, 1, time=NEXT_WEEK)
    assert Books(database).consume(*frames) == (2, "CONFLICTING_AMENDMENT")


def test_amendment_of_another_symbol_stops(database):
    assert Books(database).consume(fill("A"), bust("B", "A", "55=BETA")) == (1, "CONFLICTING_AMENDMENT")


def test_equal_times_are_ordered_by_the_numbers_in_the_exec_id(database):
    books = Books(database, "ordinal")
    books.book(fill("sym-1-10-10", 1, 30), fill("sym-1-10-2", -1, 20))
    assert books.book(fill("sym-1-9-3", 1, 5)) == ["ACME ALFA 1 30 15 0"]
    assert books.fills() == ["sym-1-9-3", "sym-1-10-2", "sym-1-10-10"]


def test_fills_are_filtered_and_limited(database):
    books = Books(database)
    books.book(fill("A"), fill("B", extra="55=BETA"), fill("C", extra="1=desk"), fill("D"))
    assert books.fills(limit=2) == ["C", "D"]
    assert books.fills(account="ACME") == ["A", "B", "D"]
    assert books.fills(account="ACME", symbol="ALFA") == ["A", "D"]


def test_identity_is_neither_too_loose_nor_too_tight(database):
    books = Books(database, SHARED, exec_ids_per_symbol=True)
    books.book(fill("A"), fill("B"), fill("C"), fill("D"), fill("E", time=f"{NOON}.123789"))
    books.book(fill("A2"), fill("B", extra="55=BETA"), fill("C", -10), fill("D", extra="43=Y", time=NEXT_WEEK))
    books.book(*(fill("E", "10.0", time=NOON + end) for end in ("", ".123", ".124", ".123000", ".123789000111")))
    assert books.fills() == ["A", "A2", "B", "B", "C", "C", "D", "E", "D"]


def test_duplicate_supplies_missing_details(database):
    books = Books(database, "ordinal")
    books.book(fill("A"), fill("B", -10, extra="527=T", time=f"{NOON}.100"))
    assert books.book(fill("A", extra="851=1|527=T|12=3", time=f"{NOON}.200"), fill("A")) == ["ACME ALFA 0 0 0 3"]
    assert books.fills("exec_id liquidity pairing") == ["B None paired", "A add paired"]


def test_conflicting_duplicate_stops_across_restarts(database):
    books = Books(database)
    assert books.consume(fill("A"), fill("A", 10, 101), fill("B")) == (1, "CONFLICTING_DUPLICATE")
    assert books.consume() == (1, "CONFLICTING_DUPLICATE")
    assert books.stop_detail() == "ExecID A: price is 101, but the journal has 100; ask the venue which is right"
    assert books.positions() == ["ACME ALFA 10 100 0 0"]


@pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)
@pytest.mark.parametrize("change", ["32=9", "54=2", "55=B", "1=B", "851=2", "12=2", f"60={NOON}.124", "150=G|19=Z"])
def test_each_value_of_a_duplicate_is_compared(database, change):
    details = f"851=1|12=1|60={NOON}.123"
    frames = fill("A", extra=details), fill("A", extra=f"{details}|{change}")
    assert Books(database, "ordinal").consume(*frames) == (1, "CONFLICTING_DUPLICATE")


def test_unknown_message_stops_until_it_is_declared_harmless(database):
    assert Books(database).consume(fill("A"), frame("35=U7|32=5"), fill("B")) == (1, "UNBOOKABLE_MESSAGE")
    assert Books(database, ignored_msg_types=["U7"]).book() == ["ACME ALFA 20 100 0 0"]


def test_failed_transaction_does_not_use_up_the_key(database):
    class FailingConsumer(TradeConsumer):
        def sweep(self, connection, now):
            raise ConnectionError

    books = Books(database)
    append(database, fill("A"))
    with database.lock("trades") as lock, pytest.raises(ConnectionError):
        ConsumerLoop(lock, FailingConsumer(books.config)).step(NOW)
    assert books.positions() == []
    assert books.book(fill("A")) == ["ACME ALFA 10 100 0 0"]


def test_terms_are_those_at_the_time_of_the_fill(database):
    terms = [
        {"symbol": "ALFA", "effective": "2026-01-12T12:00:00Z", "multiplier": 5, "fee_rate": "0.002"}
        | {"open_positions": "keep_cost"},
        {"symbol": "ALFA", "effective": "2026-01-01T00:00:00Z", "multiplier": 10, "fee_rate": "0.001"},
    ]
    books = Books(database, instrument=terms)
    assert books.book(fill("A", 2, 100)) == ["ACME ALFA 2 100 0 2"]
    assert books.book(correct("B", "A", 2, 90, time=NEXT_WEEK)) == ["ACME ALFA 2 90 0 1.8"]
    assert books.book(fill("C", -1, 200, time=NEXT_WEEK)) == ["ACME ALFA 1 180 100 3.8"]
    assert books.book(fill("D", -1, 200, "12=0", NEXT_WEEK)) == ["ACME ALFA 0 0 200 3.8"]
    assert books.consume(fill("E", time="20251231-00:00:00")) == (4, "UNBOOKABLE_MESSAGE")


def test_fees_of_many_small_fills_do_not_drift(database):
    books = Books(database, instrument=[{"symbol": "ALFA", "fee_rate": "0.001"}])
    books.book(*(fill(f"A{n}", 1, "0.333") for n in range(1, 2100)))
    assert books.book(fill("A0", 900, "0.333"), fill("B", 1, "0.333")) == ["ACME ALFA 3000 0.333 0 0.999"]


def test_bust_finds_its_fill_in_an_earlier_generation(database):
    books = Books(database, SHARED)
    books.book(fill("1", 10), fill("1", 7, extra="37=O2", time=NEXT_WEEK))
    assert books.book(bust("2", "1", time=NEXT_WEEK)) == ["ACME ALFA 7 100 0 0"]


def test_early_bust_spares_an_older_fill_with_the_same_exec_id(database):
    books = Books(database, SHARED)
    assert books.book(fill("1", 10), bust("2", "1", "37=O2", NEXT_WEEK)) == ["ACME ALFA 10 100 0 0"]
    assert books.book(fill("1", 7, extra="37=O2", time=NEXT_WEEK)) == ["ACME ALFA 10 100 0 0"]


def test_fill_that_makes_an_applied_bust_ambiguous_stops(database):
    books = Books(database, SHARED)
    assert books.book(fill("1", 10), bust("2", "1", time=NEXT_WEEK)) == []
    assert books.consume(fill("1", 7, time=NEXT_WEEK)) == (2, "CONFLICTING_AMENDMENT")


def test_changing_the_calendar_books_nothing_twice(database):
    evening = "20260105-20:00:00"
    frames = fill("1"), fill("2", time=evening), fill("1", time=evening)
    Books(database).book(frames[0])
    assert Books(database, SHARED).consume(*frames) == (3, "CONFLICTING_DUPLICATE")
    books = Books(database, SHARED, unscheduled_resets=["2026-01-05T18:00:00Z"])
    assert books.book(*frames) == ["ACME ALFA 30 100 0 0"]


def test_self_trade_is_paired_and_a_single_half_is_complete(database):
    books = Books(database, "ordinal")
    books.book(fill("A", extra="527=T1|851=1"))
    books.book(fill("B", -10, extra="527=T1|851=2"), fill("C", extra="527=T2"), now=TIMEOUT)
    assert books.fills("exec_id pairing") == ["A paired", "B paired", "C None"]
    assert books.consume(fill("D", -9, extra="527=T2")) == (3, "CONFLICTING_HALVES")


def test_lone_half_gets_a_placeholder_until_its_counterpart_arrives(database):
    books, columns = Books(database, SHARED), "account side quantity pairing"
    assert books.book(fill("A"), now=TIMEOUT - 1) == ["ACME ALFA 10 100 0 0"]
    assert books.fills(columns) == ["ACME buy 10 waiting"]
    assert books.book(frame("35=0"), now=TIMEOUT) == ["ACME ALFA 10 100 0 0"]
    assert books.fills(columns) == ["ACME buy 10 placeholder", "UNMATCHED sell 10 None"]
    books.book(fill("A", -10, extra="1=desk"), now=TIMEOUT)
    assert books.fills(columns) == ["ACME buy 10 paired", "desk sell 10 paired"]


def test_placeholder_follows_amendments(database):
    books = Books(database, SHARED)
    books.book(fill("A"), now=TIMEOUT)
    books.book(correct("B", "A", 4, 99))
    assert books.fills("side quantity price", account="UNMATCHED") == ["sell 4 99"]
    books.book(bust("C", "B"))
    assert books.fills() == []


def test_lone_half_does_not_time_out_while_the_consumer_is_behind(database, monkeypatch):
    monkeypatch.setattr("ordinal.dropcopy.consumers.loop.PAGE_ROWS", 1)
    books = Books(database, SHARED)
    append(database, fill("A"), fill("A", -10))
    with database.lock("trades") as lock:
        assert ConsumerLoop(lock, TradeConsumer(books.config)).step(TIMEOUT) == 1
    assert books.fills("pairing") == ["waiting"]


def test_lone_half_does_not_time_out_during_an_outage_or_resend(database):
    books = Books(database, SHARED)
    books.book(fill("A"))
    for step, (in_sync_at, recovering, rows) in enumerate([(NOW, False, 1), (TIMEOUT, True, 1), (TIMEOUT, False, 2)]):
        with database.write() as connection:
            connection.execute(update(source).values(in_sync_at=in_sync_at, recovering=recovering))
        books.book(now=TIMEOUT + step * SECOND_NS)
        assert len(books.fills()) == rows


def test_fill_from_before_a_reset_that_was_declared_late_is_booked(database):
    Books(database, SHARED).book(fill("1", time="20260105-20:00:00"), now=TIMEOUT)
    books = Books(database, SHARED, unscheduled_resets=["2026-01-05T18:00:00Z"])
    assert books.book(fill("1", 7), now=TIMEOUT) == ["ACME ALFA 17 100 0 0"]
    assert books.fills("quantity", account="UNMATCHED") == ["7", "10"]


def test_corrections_in_unknown_order_stop(database):
    frames = fill("A"), correct("f3", "A", 8, 100), correct("b7", "A", 5, 100)
    assert Books(database).consume(*frames) == (2, "CONFLICTING_AMENDMENT")


def test_fractions_of_a_lot_are_valued_with_the_multiplier_and_the_fee_rate(database):
    books = Books(database, instrument=[{"symbol": "ALFA", "multiplier": "10", "fee_rate": "0.01"}])
    assert books.book(fill("A", "0.5", 100), fill("B", "0.5", 200), fill("C", "-0.5", 160)) == [
        "ACME ALFA 0.5 150 50 23"
    ]
    assert books.fills("fee") == ["5", "10", "8"]


def test_duplicate_supplies_a_fee_and_a_more_precise_time(database):
    books = Books(database)
    books.book(fill("A"), fill("B"))
    books.book(fill("B", extra="12=3"), fill("A", time=f"{NOON}.5"))
    assert books.fills("exec_id fee") == ["B 3", "A 0"]


def test_exec_ids_can_be_unique_per_symbol_only(database):
    books = Books(database, exec_ids_per_symbol=True)
    books.book(fill("A"), fill("A", extra="55=BETA"))
    assert sorted(books.fills("symbol")) == ["ALFA", "BETA"]


def test_late_fill_rewinds_the_checkpoints_of_its_own_account(database, monkeypatch):
    monkeypatch.setattr("ordinal.dropcopy.booking.positions.CHECKPOINT_FILLS", 1)
    books = Books(database)
    books.book(fill("A", 7, 50, "1=b"), *(fill(name, 1, 100, "1=a") for name in "BDF"))
    books.book(fill("C", 1, 100, "1=a"))
    assert books.book(fill("E", 1, 100, "1=a")) == ["a ALFA 5 100 0 0", "b ALFA 7 50 0 0"]


def test_last_fills_are_merged_from_all_positions(database):
    books = Books(database)
    books.book(fill("A"), fill("B", extra="55=BETA"), fill("C"), fill("D"))
    assert books.fills(limit=3) == ["B", "C", "D"]


def test_corrections_that_refer_to_each_other_do_not_block_the_consumer(database):
    books = Books(database, exec_ids_per_symbol=True)
    books.book(correct("X", "Y", 1, 1), correct("Y", "X", 1, 1))
    assert books.book(fill("X", extra="55=BETA")) == ["ACME BETA 10 100 0 0"]


def test_lost_fills_of_a_hole_include_one_whose_time_is_truncated(database):
    Books(database).book(fill("sym-1-4-1"), fill("sym-1-5-1"), fill("sym-2-5-1"))
    detail = f"DATA_LOST: sym-1 lost positions 5 to 9 after {NOON}.500"
    with database.write() as connection:
        connection.execute(insert(holes).values(position=4, kind="gap_fill", epoch=1, detected_at=NOW, detail=detail))
        assert [each["exec_id"] for each in read_lost_fills(connection, 1)] == ["sym-1-5-1"]


def test_a_lost_correction_is_listed_under_its_own_exec_id_and_time(database):
    Books(database).book(fill("sym-1-4-1"), correct("sym-1-6-1", "sym-1-4-1", 8, 99, time="20260105-13:00:00"))
    detail = f"DATA_LOST: sym-1 lost positions 5 to 9 after {NOON}.500"
    with database.write() as connection:
        connection.execute(insert(holes).values(position=3, kind="gap_fill", epoch=1, detected_at=NOW, detail=detail))
        (row,) = read_lost_fills(connection, 1)
    columns = "exec_id", "transact_time", "log_position", "corrected_by"
    assert [row[name] for name in columns] == ["sym-1-6-1", 1767618000 * 10**9, 2, "sym-1-6-1"]

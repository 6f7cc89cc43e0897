"""Config edits that contradict the books, and the rebuild that applies them."""

import pytest
from sqlalchemy import delete, exc, select

from ordinal.dropcopy.booking.reconcile import reconcile
from ordinal.dropcopy.consumers.accept_loss import accept_config_change, accept_stop, discard_amendment
from ordinal.dropcopy.consumers.loop import ConsumerLoop
from ordinal.dropcopy.consumers.rebuild import rebuild
from ordinal.dropcopy.consumers.retention import prune
from ordinal.dropcopy.consumers.trades import TradeConsumer
from ordinal.dropcopy.database.schema import fill_journal, resolutions
from ordinal.dropcopy.errors import IngestionError
from tests.ordinal.dropcopy.booking.books import NEXT_WEEK, NOON, Books, bust, fill, frame
from tests.ordinal.dropcopy.rig import NOW, append, drain, make_config

pytestmark = pytest.mark.long

TIMES_50 = [{"symbol": "ALFA", "multiplier": 50}]
LATER = "2026-02-01T00:00:00Z"


def run(books, approve=lambda differences: True, **options):
    return rebuild(books.database, books.config, "ann", approve, **{"clock": lambda: NOW} | options)


def totals(books):
    """Return `account symbol quantity average_price realized_pnl` for each net position."""
    return [" ".join(position.split()[:5]) for position in books.positions()]


@pytest.fixture
def csv(tmp_path):
    def write(*lines, columns=""):
        path = tmp_path / "clearing.csv"
        path.write_text("\n".join(["exec_id,transact_time,account,symbol,side,quantity,price" + columns, *lines]))
        return path

    return write


def book_records(books, path):
    return reconcile(books.database, books.config, path, (), "ann", NOW)


def test_listing_a_booked_symbol_stops_until_the_rebuild(database, csv):
    Books(database).book(fill("1", 1, 6000), fill("2", -1, 5990), fill("3", 1, 6000))
    books = Books(database, instrument=TIMES_50)
    assert books.consume() == books.consume(fill("4", -1, 6000)) == (3, "CONFIG_CHANGED")
    assert books.stop_detail().startswith("instrument.multiplier of ALFA is 50, but ExecID 1 was booked with 1;")
    with pytest.raises(IngestionError, match="no consumer has stopped at a message"):
        accept_stop(database, 4, "ann", "skip it", NOW)
    with pytest.raises(IngestionError, match="CONFIG_CHANGED"):
        book_records(books, csv())
    with pytest.raises(IngestionError, match="run `ordinal dropcopy rebuild`"):
        accept_config_change(database, books.config, "ann", "keep", NOW)
    result = run(books, lambda differences: False)
    assert (result.added, result.removed, result.changed, result.swapped) == (1, 0, 3, False)
    assert [result.positions[0][when]["realized_pnl"] for when in ("before", "after")] == ["-10", "-500"]
    assert totals(books) == ["ACME ALFA 1 6000 -10"]
    assert run(books).swapped
    assert (books.consume(), totals(books)) == ((4, None), ["ACME ALFA 0 0 -500"])
    with database.read() as connection:
        assert connection.execute(select(resolutions.c["kind", "who"])).all() == [("rebuilt", "ann")]
    with pytest.raises(exc.IntegrityError), database.write() as connection:
        connection.execute(delete(fill_journal))


def test_only_edits_that_change_booked_fills_stop(database):
    beta = {"symbol": "BETA", "multiplier": 5, "fee_rate": "0.01"}
    flat = fill("2", 1, extra="55=BETA|1=X"), fill("3", -1, extra="55=BETA|1=X")
    Books(database, instrument=[*TIMES_50, beta]).book(fill("1", extra="1=X|48=ID"), *flat)

    def stop(instrument=(*TIMES_50, beta), profile=None, **booking):
        config = make_config(instrument=instrument, profile={"name": "generic", **(profile or {})}, booking=booking)
        append(database, fill("1", extra="1=X|48=ID"))
        return drain(database, TradeConsumer(config))[1]

    assert stop([*TIMES_50, beta, {"symbol": "NEW"}, TIMES_50[0] | {"fee_rate": 1, "effective": LATER}]) is None
    assert stop(TIMES_50) is None
    assert stop([*TIMES_50, beta | {"fee_rate": "0.02"}]) == "CONFIG_CHANGED"
    assert stop() is None
    assert stop([beta]) == "CONFIG_CHANGED"
    assert stop(profile={"symbol_tag": 48}) == "CONFIG_CHANGED"
    assert stop(profile={"trade_capture_id_tag": 1003}, default_account="B", fees="configured") is None
    append(database, fill("4", extra="12=3"))
    assert stop() is None
    assert stop(default_account="B") == stop(fees="configured") == "CONFIG_CHANGED"


def test_running_consumer_with_the_old_config_stops_after_the_swap(database):
    old, new = Books(database), Books(database, exec_ids_per_symbol=True)
    with database.lock("trades") as lock:
        loop = ConsumerLoop(lock, TradeConsumer(old.config))

        def trade(exec_id):
            append(database, fill(exec_id))
            return loop.step(NOW)

        trade("1")
        assert run(new, lambda differences: trade("2")).watermark_after == 2
        assert trade("3") == 0
        assert old.stop_detail().endswith("restart it")
    assert (new.consume(), new.fills()) == ((3, None), ["1", "2", "3"])


def test_decisions_and_reconciled_records_are_kept(database, csv):
    books = Books(database, "shared-exec-ids")
    frames = fill("1", 10), fill("1", 7, time=NEXT_WEEK), bust("2", "1", time=NEXT_WEEK)
    assert books.consume(*frames) == (2, "CONFLICTING_AMENDMENT")
    records = f"2,{NEXT_WEEK},,ALFA,buy,,,bust,1,{NEXT_WEEK}", f"R,{NOON},,ALFA,buy,1,100,,,"
    book_records(books, csv(*records, columns=",action,ref_exec_id,ref_time"))
    assert books.consume(fill("R", 1), bust("X", "5"), fill("1", 99)) == (5, "CONFLICTING_DUPLICATE")
    accept_stop(database, 6, "ann", "wrong", NOW)
    discard_amendment(database, 5, "ann", "wrong", NOW)
    books.book(fill("5", -11, 101), now=NOW + 10**12)
    books = Books(database, "shared-exec-ids", TIMES_50)
    for changed in 3, 0:
        result = run(books, clock=lambda: NOW + 10**12)
        assert (result.added, result.removed, result.changed) == (0, 0, changed)
        assert (totals(books), books.pending()) == (["ACME ALFA 0 0 550"], None)
        assert len(books.fills(account="UNMATCHED")) == 3


@pytest.mark.parametrize("per_symbol", [False, True])
@pytest.mark.parametrize("has_duplicate", [False, True])
def test_reconciled_fill_under_an_old_symbol_must_be_restated(database, csv, per_symbol, has_duplicate):
    books = Books(database, exec_ids_per_symbol=per_symbol)
    book_records(books, csv(f"R,{NOON},,ALFA,buy,1,100"))
    books.book(fill("1", extra="48=Z6"), *[fill("R", 1, extra="48=Z6")] * has_duplicate)
    books = Books(database, exec_ids_per_symbol=per_symbol, symbol_tag=48)
    with pytest.raises(IngestionError, match="--clearing CSV"):
        run(books)
    run(books, clearing=csv(f"R,{NOON},,Z6,buy,1,100"))
    assert run(books).positions == []
    assert totals(books) == ["ACME Z6 11 100 0"]


def test_books_stay_if_the_rebuild_stops_early_fails_or_is_overtaken(database, csv, monkeypatch):
    old, new = Books(database), Books(database, instrument=TIMES_50)
    old.book(fill("1", extra="48=Z6"), fill("2", -10, 101))
    with pytest.raises(IngestionError, match="stops earlier: UNBOOKABLE_MESSAGE at log position 2"):
        run(Books(database, symbol_tag=48))
    with pytest.raises(IngestionError, match="has run meanwhile"):
        run(new, lambda differences: book_records(old, csv(f"R,{NEXT_WEEK},,ALFA,buy,1,100")))
    monkeypatch.setattr("ordinal.dropcopy.consumers.rebuild.record_decision", lambda *arguments: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        run(new)
    assert (old.consume(), totals(old)) == ((2, None), ["ACME ALFA 1 100 10"])


def test_pruned_log_refuses_a_rebuild_but_the_change_can_be_accepted(database):
    Books(database).book(fill("1"), fill("2", -10, 101))
    books = Books(database, instrument=TIMES_50)
    prune(database, books.config, NOW + 1, lambda done, total: None)
    with pytest.raises(IngestionError, match="pruned too far"):
        run(books)
    assert books.consume(fill("3"), fill("4", -10, 101)) == (2, "CONFIG_CHANGED")
    accept_config_change(database, books.config, "ann", "closed period", NOW)
    assert (books.consume(), totals(books)) == ((4, None), ["ACME ALFA 0 0 510"])


def test_only_edits_that_change_reconciled_records_stop(database, csv):
    book_records(Books(database), csv(f"R,{NOON},,ALFA,buy,1,100"))

    def stop(profile=None, **booking):
        config = make_config(profile={"name": "generic", **(profile or {})}, booking=booking)
        append(database, frame("35=0"))
        return drain(database, TradeConsumer(config))[1]

    assert stop(default_account="B") == "CONFIG_CHANGED"
    assert stop({"symbol_tag": 48}) == "CONFIG_CHANGED"
    assert stop({"trade_capture_id_tag": 1003}) is None


def test_placeholder_account_cannot_become_one_that_has_fills(database):
    Books(database).book(fill("1", extra="1=desk"))
    config = make_config(profile={"name": "generic"}, booking={"placeholder_account": "desk"})
    assert drain(database, TradeConsumer(config)) == (1, "CONFIG_CHANGED")


def test_new_terms_for_the_later_fills_of_a_closed_position_stop(database):
    Books(database, instrument=TIMES_50).book(fill("1"), fill("2", -10, 101, time=NEXT_WEEK))
    books = Books(database, instrument=[{"symbol": "ALFA", "multiplier": 5, "effective": "2026-01-10T00:00:00Z"}])
    assert books.consume() == (2, "CONFIG_CHANGED")


def test_log_that_is_pruned_only_before_its_first_fill_can_be_rebuilt(database):
    append(database, frame("35=0"), now=NOW - 1)
    Books(database).book(fill("1"), fill("2", -10, 101))
    books = Books(database, instrument=TIMES_50)
    prune(database, books.config, NOW, lambda done, total: None)
    assert (run(books).swapped, totals(books)) == (True, ["ACME ALFA 0 0 500"])

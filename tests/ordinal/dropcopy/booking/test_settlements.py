"""A settlement closes the positions in a contract, whatever the order of arrival."""

import pytest

from exchange.records.trading.trade_tape import ContractSettled
from gateway.messages.news import settlement_news
from ordinal.dropcopy.booking.reconcile import reconcile
from ordinal.dropcopy.errors import InvalidInputError
from tests.ordinal.dropcopy.booking.books import Books, bust, correct, fill, frame
from tests.ordinal.dropcopy.rig import NOW

SETTLED = b"35=%b\x01%b" % settlement_news(
    "sym-1", ContractSettled(cause=90, ordinal=3, transact_time=NOW + 10**9, symbol="ALFA", price=(125, 2))
)
TRADES = fill("E1", 100, "0.40", "1=A"), fill("E2", -30, "0.50", "1=A"), fill("E3", -10, "0.25", "1=B")
CLOSED = ["A ALFA 0 0 62.5 0", "B ALFA 0 0 -10 0"]
HEADER = "exec_id,transact_time,account,symbol,side,quantity,price,action\n"


@pytest.mark.parametrize("place", range(4))
def test_settlement_closes_every_account(database, place):
    books = Books(database, "ordinal")
    for message in (*TRADES[:place], SETTLED, *TRADES[place:], SETTLED):
        books.book(message)
    assert books.book(fill("E4", 1, 5, "1=A|55=BETA")) == [CLOSED[0], "A BETA 1 5 0 0", CLOSED[1]]


def test_later_amendments_change_only_the_realized_pnl(database):
    books = Books(database, "ordinal")
    assert books.book(*TRADES, SETTLED) == CLOSED
    assert books.book(bust("X1", "E2", "54=2"), correct("X2", "E3", -4, "0.25")) == [
        "A ALFA 0 0 85 0", "B ALFA 0 0 -4 0",
    ]  # fmt: skip


def test_malformed_settlement_stops_the_consumer(database):
    assert Books(database).consume(frame("35=B|148=CONTRACT_SETTLED|33=1|58=ALFA")) == (0, "UNBOOKABLE_MESSAGE")


def test_reconciled_settlement_is_booked_once(database, tmp_path):
    books, path = Books(database, "ordinal"), tmp_path / "trades.csv"
    books.book(*TRADES)
    path.write_text(HEADER + "sym-1-90-3,2026-01-05T12:00:01Z,A,ALFA,,,1.25,settlement\n")
    with pytest.raises(InvalidInputError, match="closes every position"):
        reconcile(database, books.config, path, [], "ann", NOW)
    path.write_text(HEADER + "sym-1-90-3,2026-01-05T12:00:01Z,,ALFA,,,1.25,settlement\n")
    assert reconcile(database, books.config, path, [], "ann", NOW).booked == 1
    assert books.positions() == books.book(SETTLED) == CLOSED
    assert reconcile(database, books.config, path, [], "ann", NOW).matched == 1

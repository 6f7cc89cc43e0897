"""Ordinal's own busts and corrections are booked once, from live reports and from a trade replay."""

import pytest

from exchange.records.trading.fees import Fee
from exchange.records.trading.order_entry import OrdStatus
from exchange.records.trading.user_stream import FillAmended
from gateway.messages.dictionary.translation import translate_message
from gateway.messages.dictionary.wire_format import WireFormat
from gateway.messages.execution_report import render
from gateway.messages.trade_capture import TradeRequest, trade_capture_report
from tests.kit.records import amend
from tests.kit.reports import FILL, TIME, order_of
from tests.ordinal.dropcopy.booking.books import Books

CORRECTION = FillAmended(
    cause=70,
    ordinal=0,
    transact_time=TIME + 10**9,
    **order_of(FILL),
    cum_qty=2,
    leaves_qty=6,
    notional=1_800,
    trade_cause=57,
    trade_number=2,
    trade_time=TIME,
    ref_cause=57,
    ref_ordinal=1,
    old_price=989,
    old_quantity=3,
    price=900,
    quantity=2,
    liquidity=FILL.liquidity,
    ord_status=OrdStatus.PARTLY_FILLED,
)
BUST = amend(
    CORRECTION, cause=80, transact_time=TIME + 2 * 10**9, cum_qty=0, notional=0, ref_cause=70, ref_ordinal=0,
    old_quantity=2, quantity=0, ord_status=OrdStatus.NEW,
)  # fmt: skip


def live(report, version="FIX.4.4"):
    return b"35=%b\x01%b" % translate_message(WireFormat(version), *render(report, "sym-1", "CL1"))


def replayed(report):
    return b"35=%b\x01%b" % trade_capture_report(report, "sym-1", TradeRequest(b"R", b"1"), 3, False)


@pytest.mark.parametrize("version", ["FIX.4.2", "FIX.4.4", "FIXT.1.1"])
def test_live_amendments_are_booked(database, version):
    books = Books(database, "ordinal")
    assert books.book(live(FILL, version), live(CORRECTION, version)) == ["acc ABC 2 9 0 0"]
    books.book(live(BUST, version))
    assert (books.fills(), books.pending()) == ([], None)


@pytest.mark.parametrize("send", [live, replayed])
def test_a_correction_replaces_the_fee_and_a_bust_reverses_it(database, send):
    books = Books(database, "ordinal")
    assert books.book(send(amend(FILL, fee=Fee(-2, 2, "USD", -100_000)))) == ["acc ABC 3 9.89 0 -0.02 USD"]
    rounded_away = Fee(0, 2, "USD", -100_000)
    assert books.book(send(amend(CORRECTION, fee=rounded_away))) == ["acc ABC 2 9 0 0"]
    assert books.book(send(amend(BUST, fee=rounded_away))) == []


def test_replay_recovers_a_missed_correction_and_repeats_nothing(database):
    books = Books(database, "ordinal")
    assert books.book(live(FILL), live(BUST)) == ["acc ABC 3 9.89 0 0"]
    books.book(*map(replayed, (FILL, CORRECTION, BUST)))
    assert (books.fills(), books.pending()) == ([], None)

"""Requests that wait for funds. The matcher is restored from a snapshot after every record."""

from collections.abc import Callable
from typing import Any

import pytest

from exchange.matching.handlers import credit
from exchange.records.trading import scripts
from exchange.records.trading.credit import RecallBudget
from exchange.records.trading.operator_commands import CancelOnBehalf, KillScope
from exchange.records.trading.order_entry import (
    OrdStatus,
    SessionDisconnected,
    TimeInForce,
)
from exchange.records.trading.reference_data import InstrumentDelisted, LimitSet, ResultAnnounced
from exchange.runtime.times import DAY_NS, SECOND_NS
from tests.exchange.matching.credit_market import ORDERS, CreditMarket, texts
from tests.kit.records import (
    day_end_at,
    fill_order,
    instrument_set,
    kill_switch_set,
    mass_cancel,
    mass_status_request,
    new_order,
    participant_set,
    poss_dup_request,
    records_lost,
    session_connected,
)
from tests.kit.symbol_partition import BUY, GTC, IOC, SELL

POSITION = 9
"""That of the order A in the fixture `market`."""


@pytest.fixture
def market() -> CreditMarket:
    """Return a market in which the order A waits for 10.00 USD."""
    market = CreditMarket()
    market.put(ORDERS, session_connected(cancels=True))
    assert (market.enter("A", BUY, 11, 1000), market.requests()) == ([], [("USD", 1000)])
    return market


@pytest.fixture
def replacing() -> CreditMarket:
    """Return a market in which the order A rests, and its replace B waits for 10.00 USD."""
    market = CreditMarket()
    market.enter("A", BUY, 5, 1000)
    assert (market.replace("DUNE-1", "B", "A", BUY, 11, 1000), market.requests()) == ([], [("USD", 1000)])
    return market


def test_order_keeps_its_order_id_and_has_priority_from_its_release(market: CreditMarket) -> None:
    assert market.enter("a", BUY, 1, 1000) == ["Accepted a"]
    (accepted,) = market.grant(1000)
    assert (accepted.order_position, accepted.msg_seq_num, accepted.attributes.options) == (POSITION, POSITION, None)
    assert (market.book()[0], market.budget()) == ([("a", 1000, 1), ("A", 1000, 11)], (11_000, 11_000))


def test_order_trades_only_after_its_release(market: CreditMarket) -> None:
    assert market.enter("a", SELL, 1, 900) == ["Accepted a"]
    assert texts(market.grant(1000)) == ["Accepted A", "Trade a/A 1@900"]


def test_later_orders_wait_in_sequence_even_if_they_are_covered(market: CreditMarket) -> None:
    assert market.enter("B", SELL, 1, 2000) + market.enter("C", BUY, 1, 500, IOC) == []
    rejected, *others = market.refuse()
    assert (rejected.cl_ord_id, rejected.parked_at) == ("A", POSITION)
    assert texts(others) == ["Accepted B", "Accepted C", "IMMEDIATE_REMAINDER C"]
    assert market.enter("A", BUY, 1, 1) == ["DUPLICATE_CL_ORD_ID"]


def test_invalid_order_is_rejected_at_once(market: CreditMarket) -> None:
    assert market.enter("B", BUY, 0, 1000) == ["QUANTITY_MALFORMED"]


def test_short_grant_does_not_reject_an_order_that_is_younger_than_its_request(market: CreditMarket) -> None:
    assert (market.enter("B", BUY, 12, 1000), market.requests()) == ([], [])
    assert texts(market.grant(0, request=POSITION, is_short=True)) == ["INSUFFICIENT_CREDIT"]
    assert market.requests() == [("USD", 2000)]
    assert texts(market.grant(2000)) == ["Accepted B"]


@pytest.mark.parametrize(
    ("end", "reason"),
    [
        (lambda market: market.cancel("DUNE-2", "X", "A", BUY), "REQUESTED"),
        (lambda market: market.put("operator", CancelOnBehalf(POSITION, "jane", "")), "OPERATOR"),
        (
            lambda market: market.put(ORDERS, mass_cancel("X", msg_seq_num=2)),
            "MASS_CANCEL",
        ),
        (lambda market: market.put("operator", kill_switch_set(KillScope.VENUE)), "KILL_SWITCH"),
        (lambda market: market.put(ORDERS, SessionDisconnected(1, 2, 1, True)) + market.tick(), "CANCEL_ON_DISCONNECT"),
        (lambda market: market.put("operator", records_lost(why="test")), "DATA_LOST"),
        (lambda market: market.put("refdata", InstrumentDelisted("ALFA")), "DELISTED"),
        (lambda market: market.put("refdata", InstrumentDelisted("ALFA", settlement_price="1")), "DELISTED"),
        (lambda market: market.put("refdata", ResultAnnounced("ALFA", "1", 2**62)), "CONTRACT_CLOSED"),
        (lambda market: market.put("refdata", InstrumentDelisted("ALFA", moved_to="sym-2")), "INSTRUMENT_MOVED"),
        (lambda market: market.put("refdata", instrument_set("ALFA", (5, 2, 1, 0))), "INSTRUMENT_CHANGED"),
        (
            lambda market: market.put("refdata", instrument_set("ALFA", cash_settled=True, description="New")),
            "DESCRIPTION_CHANGED",
        ),
    ],
)
def test_order_is_acknowledged_and_canceled_at_once(
    market: CreditMarket, end: Callable[[CreditMarket], list[Any]], reason: str
) -> None:
    reports = [record for record in end(market) if getattr(record, "order_position", None) == POSITION]
    assert texts(reports) == ["Accepted A", f"{reason} A"]
    assert [report.attributes.options for report in reports] == [None, None]
    assert (market.grant(1000), market.budget()) == ([], (11_000, 0))
    assert market.status("DUNE-1", "A", BUY).ord_status is OrdStatus.CANCELED


def test_day_order_expires_with_the_day_and_a_gtc_order_is_not_restated() -> None:
    market = CreditMarket()
    market.put("refdata", day_end_at(0))
    market.time_offset += DAY_NS - market.now % DAY_NS - SECOND_NS
    market.enter("A", BUY, 11, 1000)
    market.enter("B", BUY, 11, 1000, GTC)
    market.time_offset += SECOND_NS
    assert texts(market.grant(1000)) == ["Accepted A", "Expired A", "Accepted B"]


def test_order_whose_expire_time_has_passed_is_rejected() -> None:
    market = CreditMarket()
    market.enter("a", SELL, 1, 1000)
    market.enter("A", BUY, 11, 1000, TimeInForce.GOOD_TILL_DATE, expire_time=market.now + SECOND_NS)
    market.time_offset += SECOND_NS
    assert texts(market.grant(1000)) == ["INVALID_EXPIRY"]


def test_order_is_validated_again(market: CreditMarket) -> None:
    market.halt()
    assert texts(market.grant(1000)) == ["INSTRUMENT_HALTED"]


def test_order_counts_as_open_only_once(market: CreditMarket) -> None:
    market.put("refdata", LimitSet("max_open_orders", 1))
    assert market.enter("B", BUY, 1, 1) == ["TOO_MANY_OPEN_ORDERS"]
    assert texts(market.grant(1000)) == ["Accepted A"]


def test_status_is_pending_new(market: CreditMarket) -> None:
    order = new_order("A", BUY, quantity=11, price=1000)
    (resent,) = market.put(ORDERS, poss_dup_request(order, sending_time=market.now, poss_resend=True))
    listed, _ = market.put(ORDERS, mass_status_request("X", msg_seq_num=2))
    assert {each.ord_status for each in (resent, listed, market.status("DUNE-1", "A", BUY))} == {OrdStatus.PENDING_NEW}
    assert texts(market.put(ORDERS, order)) == ["DUPLICATE_CL_ORD_ID"]
    assert texts(market.grant(1000)) == ["Accepted A"]


def test_request_is_rejected_after_five_seconds_and_the_next_asks_again(market: CreditMarket) -> None:
    market.time_offset += 4 * SECOND_NS
    assert market.enter("B", BUY, 12, 1000) + market.tick() == []
    market.time_offset += SECOND_NS
    (rejected,) = market.tick()
    assert (rejected.cl_ord_id, rejected.detail) == ("A", "the ledger did not respond within 5000 ms")
    assert market.requests() == [("USD", 2000)]


@pytest.mark.parametrize("elapsed", [5 * SECOND_NS, -DAY_NS], ids=["late", "time set back"])
def test_grant_does_not_execute_an_overdue_order(market: CreditMarket, elapsed: int) -> None:
    market.time_offset += elapsed
    assert (texts(market.grant(1000)), market.budget()) == (["CREDIT_UNAVAILABLE"], (11_000, 0))


def test_number_of_parked_requests_is_bounded(market: CreditMarket, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(credit, "MAX_PARKED", 2)
    assert market.enter("B", BUY, 1, 1) == []
    assert (
        market.enter("C", BUY, 1, 1)
        == texts(market.replace("DUNE-1", "D", "A", BUY, 12, 1000))
        == ["CREDIT_UNAVAILABLE"]
    )
    assert texts(market.grant(1) + market.grant(1000)) == ["Accepted A", "Accepted B"]


def test_turning_the_check_off_releases_everything(market: CreditMarket) -> None:
    market.replace("DUNE-1", "B", "A", BUY, 50, 1000)
    market.enter("C", SELL, 99, 2000)
    assert texts(market.put("refdata", participant_set("DUNE"))) == ["Accepted A", "Replaced B", "Accepted C"]
    assert texts(market.cancel("DUNE-1", "X", "B", BUY)) == ["REQUESTED B"]


def test_script_cannot_fill_a_parked_order(market: CreditMarket) -> None:
    market.put("refdata", participant_set(scripts.COUNTERPARTY))
    fill = fill_order("DUNE", order_position=POSITION, quantity=11, price=1000)
    assert texts(market.put(scripts.STREAM, fill)) == ["UNKNOWN_ORDER"]
    assert market.status("DUNE-1", "A", BUY).ord_status is OrdStatus.PENDING_NEW
    assert texts(market.grant(1000)) == ["Accepted A"]


def test_replace_of_a_parked_order_follows_it(market: CreditMarket) -> None:
    assert market.replace("DUNE-1", "B", "A", BUY, 1, 1000) == []
    assert texts(market.grant(1000)) == ["Accepted A", "Replaced B"]


def test_replace_of_an_order_that_is_then_rejected_is_rejected(market: CreditMarket) -> None:
    market.replace("DUNE-1", "B", "A", BUY, 12, 1000)
    assert texts(market.refuse()) == ["INSUFFICIENT_CREDIT", "UNKNOWN_ORDER"]


def test_order_trades_on_its_old_terms_while_its_replace_waits(replacing: CreditMarket) -> None:
    assert replacing.enter("a", SELL, 2, 1000) == ["Accepted a", "Trade A/a 2@1000"]
    assert texts(replacing.grant(1000)) == ["Replaced B"]
    assert (replacing.book()[0], replacing.budget()) == ([("B", 1000, 9)], (9000, 9000))


def test_chain_of_replaces_executes_in_sequence(replacing: CreditMarket) -> None:
    assert replacing.replace("DUNE-1", "C", "B", BUY, 12, 1000) == []
    assert replacing.replace("DUNE-1", "D", "C", BUY, 13, 1000) == []
    assert texts(replacing.grant(3000)) == ["Replaced B", "Replaced C", "Replaced D"]


def test_reduction_of_another_order_does_not_wait() -> None:
    market = CreditMarket()
    market.enter("A", BUY, 5, 1000)
    market.enter("B", BUY, 6, 1000)
    assert texts(market.replace("DUNE-1", "C", "A", BUY, 4, 1000)) == ["Replaced C"]
    assert texts(market.tick()) == ["Accepted B"]


@pytest.mark.parametrize("orig_cl_ord_id", ["A", "B"])
def test_cancel_overtakes_a_parked_replace(replacing: CreditMarket, orig_cl_ord_id: str) -> None:
    assert texts(replacing.cancel("DUNE-1", "X", orig_cl_ord_id, BUY)) == ["REQUESTED A"]
    assert texts(replacing.grant(1000)) == ["ORDER_ENDED"]


def test_cl_ord_id_of_a_parked_replace_is_in_use_and_identifies_the_order(replacing: CreditMarket) -> None:
    duplicates = [
        *replacing.order("DUNE-1", "B", SELL, 1, 2000),
        *replacing.cancel("DUNE-1", "B", "A", BUY),
        *replacing.replace("DUNE-1", "B", "A", BUY, 1, 1000),
        *replacing.put(ORDERS, mass_cancel("B", msg_seq_num=2)),
    ]
    assert [each.reject_reason.name for each in duplicates] == ["DUPLICATE_CL_ORD_ID"] * 4
    assert texts([replacing.status("DUNE-1", "B", BUY)]) == ["Status A"]
    assert texts(replacing.grant(1000)) == ["Replaced B"]


def test_kill_switch_of_its_session_rejects_a_parked_replace() -> None:
    market = CreditMarket()
    market.enter("A", BUY, 5, 1000)
    market.replace("DUNE-2", "B", "A", BUY, 11, 1000)
    market.put("operator", kill_switch_set(KillScope.SESSION, "DUNE-2"))
    assert texts(market.grant(1000)) == ["KILL_SWITCH"]


def test_parked_replace_ignores_a_later_order_that_reuses_a_forgotten_cl_ord_id(replacing: CreditMarket) -> None:
    replacing.put("refdata", LimitSet("remembered_orders", 1))
    replacing.cancel("DUNE-1", "X", "A", BUY)
    replacing.cancel("DUNE-1", "Y", "A", BUY)
    assert replacing.enter("A", BUY, 1, 1000) == []
    assert texts(replacing.grant(1000)) == ["UNKNOWN_ORDER", "Accepted A"]


def test_refusal_from_before_a_recall_does_not_reject_an_order() -> None:
    market = CreditMarket()
    market.enter("A", SELL, 11, 2000)
    market.enter("B", BUY, 11, 1000)
    market.grant(1000, is_short=True)
    market.put("credit", RecallBudget("DUNE", "USD", "sym-1", 77))
    assert (texts(market.grant(1, "ALFA")), market.requests()) == (["Accepted A"], [("USD", 11_000)])


def test_released_order_is_not_charged_to_the_quota_again() -> None:
    market = CreditMarket()
    market.put("refdata", LimitSet("records_per_s", 1))
    market.enter("A", BUY, 11, 1000)
    market.enter("B", BUY, 1, 1000)
    assert texts(market.grant(2000)) == ["Accepted A", "Accepted B"]

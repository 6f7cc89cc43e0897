"""Triggered stop buys that their budget does not cover. The matcher is restored from a snapshot after every record."""

import pytest

from exchange.records.trading.operator_commands import (
    InstrumentHalted,
    InstrumentResumed,
    KillScope,
)
from exchange.records.trading.order_entry import OrdStatus
from exchange.records.trading.rules import Rules
from exchange.runtime.times import SECOND_NS
from tests.exchange.matching.credit_market import CreditMarket, texts
from tests.kit.records import kill_switch_set, participant_set
from tests.kit.symbol_partition import BUY, DAY, FOK, SELL

FILLED = ["Triggered A", "Trade far/A 10@2500"]


def prepare(time_in_force: int = DAY) -> CreditMarket:
    """DUNE's stop A reserves its whole budget of 100.00 USD. After the next trade, the offer is at 25.00."""
    market = CreditMarket()
    market.enter("A", BUY, 10, None, time_in_force, stop_price=1000)
    market.enter("near", SELL, 1, 1000)
    market.enter("far", SELL, 99, 2500)
    return market


def trigger(market: CreditMarket) -> list[str]:
    """Trade at the stop price, and return the reports that follow."""
    return market.enter("x", BUY, 1, 1000)[2:]


@pytest.fixture
def market() -> CreditMarket:
    market = prepare()
    assert (trigger(market), market.requests()) == ([], [("USD", 15_000)])
    return market


def test_stop_is_filled_once_its_funds_arrive(market: CreditMarket) -> None:
    assert market.budget() == (10_000, 10_000)
    assert (texts(market.grant(15_000)), market.budget()) == (FILLED, (0, 0))


@pytest.mark.parametrize(
    ("time_in_force", "outcome"), [(DAY, ["Trade far/A 6@2500", "INSUFFICIENT_CREDIT A"]), (FOK, ["FILL_OR_KILL A"])]
)
def test_stop_buys_what_all_funds_allow(time_in_force: int, outcome: list[str]) -> None:
    market = prepare(time_in_force)
    trigger(market)
    assert texts(market.grant(5000, is_short=True)) == ["Triggered A", *outcome]


def test_refusal_from_before_the_trigger_does_not_count() -> None:
    market = prepare()
    market.refuse()
    assert (trigger(market), market.requests()) == ([], [("USD", 15_000)])


def test_stop_requests_more_if_the_book_has_become_dearer(market: CreditMarket) -> None:
    market.cancel("ACME-1", "c", "far", SELL)
    market.enter("farther", SELL, 10, 3000)
    assert (market.grant(15_000), market.requests()) == ([], [("USD", 5000)])
    assert texts(market.grant(5000)) == ["Triggered A", "Trade farther/A 10@3000"]


def test_other_stops_and_orders_go_on() -> None:
    market = prepare()
    market.enter("s", BUY, 1, None, stop_price=1000)
    assert trigger(market) == ["Triggered s", "Trade far/s 1@2500"]
    assert market.enter("y", BUY, 1, 2500) == ["Accepted y", "Trade far/y 1@2500"]


def test_later_stops_and_orders_of_the_participant_wait_behind_it() -> None:
    market = prepare()
    market.grant(3000)
    market.enter("B", BUY, 1, None, stop_price=1000)
    assert trigger(market) + market.enter("C", SELL, 1, 9000) == []
    assert texts(market.grant(20_000)) == [*FILLED, "Triggered B", "Trade far/B 1@2500", "Accepted C"]


def test_covered_stop_does_not_wait() -> None:
    market = prepare()
    market.grant(15_000)
    assert trigger(market) == FILLED


def test_stop_buys_what_its_budget_covers_if_the_ledger_does_not_respond(market: CreditMarket) -> None:
    assert market.tick() == []
    market.time_offset += 5 * SECOND_NS
    assert texts(market.tick()) == ["Triggered A", "Trade far/A 4@2500", "INSUFFICIENT_CREDIT_IN_PARTITION A"]


def test_parked_stop_is_open_and_can_be_reduced(market: CreditMarket) -> None:
    assert market.status("DUNE-1", "A", BUY).ord_status is OrdStatus.NEW
    assert texts(market.replace("DUNE-1", "B", "A", BUY, 4, None, order_type=3)) == ["Replaced B"]
    assert texts(market.tick()) == ["Triggered B", "Trade far/B 4@2500"]


def test_replace_that_would_make_it_an_untriggered_stop_waits_behind_it(market: CreditMarket) -> None:
    market.enter("y", BUY, 1, 900)
    market.enter("z", SELL, 1, 900)  # the last trade is below the stop price again
    assert market.replace("DUNE-1", "B", "A", BUY, 11, None, order_type=3) == []
    assert texts(market.grant(15_000)) == [*FILLED, "ORDER_ENDED"]


def test_canceled_stop_delays_nothing(market: CreditMarket) -> None:
    assert texts(market.cancel("DUNE-1", "X", "A", BUY)) == ["REQUESTED A"]
    assert market.enter("B", BUY, 1, 900) == ["Accepted B"]
    assert (market.grant(15_000), market.budget()) == ([], (25_000, 900))


def test_kill_switch_cancels_it(market: CreditMarket) -> None:
    switch = kill_switch_set(KillScope.PARTICIPANT, "DUNE")
    assert texts(market.put("operator", switch))[0] == "KILL_SWITCH A"
    assert market.grant(15_000) == []


def test_stop_does_not_trade_during_a_halt(market: CreditMarket) -> None:
    market.put("operator", InstrumentHalted("ALFA", "jane", ""))
    assert market.grant(15_000) == []
    assert texts(market.put("operator", InstrumentResumed("ALFA", "jane", ""))) == ["CONTINUOUS", *FILLED]


def test_stop_joins_an_auction_that_has_begun(market: CreditMarket) -> None:
    market.set_phase("REOPENING_AUCTION")
    assert texts(market.grant(15_000)) == ["Triggered A"]
    assert market.set_phase("CONTINUOUS") == ["AuctionTrade A/far 10@2500", "CONTINUOUS"]


def test_turning_the_check_off_releases_it(market: CreditMarket) -> None:
    assert texts(market.put("refdata", participant_set("DUNE"))) == FILLED


def test_stop_does_not_wait_under_the_rules_of_release_1_0() -> None:
    market = prepare()
    market.set_rules(Rules.RELEASE_1_0)
    assert trigger(market) == ["Triggered A", "Trade far/A 4@2500", "INSUFFICIENT_CREDIT A"]

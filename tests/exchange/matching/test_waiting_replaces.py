"""While a cancel/replace waits for funds, its stricter limit and its lower quantity apply at once."""

import pytest

from exchange.records.trading.rules import Rules
from tests.exchange.matching.credit_market import CreditMarket, texts
from tests.kit.records import instrument_set
from tests.kit.symbol_partition import BUY, SELL


@pytest.fixture
def market():
    """DUNE bids for 10 at 10.00, with all of its budget."""
    market = CreditMarket()
    assert market.enter("A", BUY, 10, 1_000) == ["Accepted A"]
    return market


def replace(market, name, of, lots, price):
    return texts(market.replace("DUNE-1", name, of, BUY, lots, price))


def list_bids(market):
    return [(it.cl_ord_id, it.leaves, it.price) for it in market.matcher.instruments["ALFA"].book.bids.orders()]


def test_only_the_increase_waits(market):
    assert replace(market, "B", "A", 100, 900) == ["Retreated A"]
    assert market.enter("x", SELL, 1, 1_000) == ["Accepted x"]
    assert market.enter("y", SELL, 1, 900) == ["Accepted y", "Trade A/y 1@900"]
    assert texts(market.grant(100_000)) == ["Replaced B"]
    assert list_bids(market) == [("B", 99, 900)]


def test_order_keeps_its_old_price_under_the_rules_of_2_0(market):
    market.set_rules(Rules.RELEASE_2_0)
    assert replace(market, "B", "A", 100, 900) == []
    assert market.enter("x", SELL, 1, 1_000) == ["Accepted x", "Trade A/x 1@1000"]


def test_order_stays_at_the_new_price_if_the_ledger_refuses_the_increase(market):
    replace(market, "B", "A", 100, 900)
    assert texts(market.refuse()) == ["INSUFFICIENT_CREDIT"]
    assert (list_bids(market), market.budget()) == ([("A", 10, 900)], (10_000, 9_000))


def test_lower_quantity_does_not_wait_for_a_higher_price_and_keeps_its_priority(market):
    market.enter("b", BUY, 1, 1_000)
    assert replace(market, "B", "A", 6, 2_000) == ["Retreated A"]
    assert list_bids(market) == [("A", 6, 1_000), ("b", 1, 1_000)]


def test_earlier_replace_does_not_bring_back_a_price_that_a_later_one_has_left(market):
    assert replace(market, "B", "A", 20, 1_100) == []
    assert replace(market, "C", "B", 20, 900) == ["Retreated A"]
    market.enter("x", SELL, 5, 950)
    assert texts(market.grant(100_000)) == ["Replaced B", "Replaced C"]
    assert list_bids(market) == [("C", 20, 900)]


def test_new_order_that_waits_enters_within_the_terms_of_its_replace(market):
    assert market.enter("N", BUY, 10, 1_100) == []
    assert replace(market, "O", "N", 4, 1_010) == []
    market.enter("x", SELL, 5, 1_050)
    assert texts(market.grant(100_000)) == ["Accepted N", "Replaced O"]
    assert list_bids(market) == [("O", 4, 1_010), ("A", 10, 1_000)]


def test_total_that_has_already_traded_ends_the_order_at_once(market):
    market.enter("x", SELL, 4, 1_000)
    replace(market, "B", "A", 100, 1_000)
    assert replace(market, "C", "B", 4, 1_000) == ["REPLACE_REFUSED A"]


@pytest.mark.parametrize(("of", "lots", "price"), [("B", 0, 900), ("B", 5, 0), ("UNKNOWN", 5, 900)])
def test_replace_that_is_wrong_in_itself_changes_nothing(market, of, lots, price):
    replace(market, "B", "A", 100, 1_000)
    replace(market, "C", of, lots, price)
    assert list_bids(market) == [("A", 10, 1_000)]


@pytest.mark.parametrize(
    ("keys", "lots", "price", "reason"),
    [
        ({"price_band": "5", "reference_price": "10"}, 100, 1, "PRICE_OUTSIDE_BAND"),
        ({"min_notional": "50"}, 1, 1_000, "NOTIONAL_TOO_SMALL"),
    ],
)
def test_replace_behind_another_cannot_take_its_order_past_a_limit(market, keys, lots, price, reason):
    market.put("refdata", instrument_set("ALFA", **keys))
    market.enter("x", BUY, 10, 1_001)
    market.enter("y", SELL, 10, 1_001)
    replace(market, "B", "A", 100, 1_000)
    assert replace(market, "C", "B", lots, price) == [reason, "REPLACE_REFUSED A", "CREDIT_UNAVAILABLE"]

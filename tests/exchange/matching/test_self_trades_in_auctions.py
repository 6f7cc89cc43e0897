"""Self-trade prevention applies to an order when it joins an auction."""

import pytest

from exchange.records.trading.order_entry import TimeInForce
from exchange.records.trading.rules import Rules
from tests.exchange.matching.auction_venue import Venue, describe, stream_of
from tests.kit.records import new_order, participant_set
from tests.kit.symbol_partition import BUY, DAY, LIMIT, MARKET, SELL


def open_venue(mode, phase="OPENING_AUCTION", **listing):
    venue = Venue(**listing)
    venue.send("refdata", participant_set("ACME", self_trade_prevention=mode))
    venue.set_phase(phase)
    return venue


@pytest.mark.parametrize(
    ("mode", "entry", "uncross"),
    [
        ("cancel_newest", ["SELF_TRADE B"], []),
        ("cancel_oldest", ["SELF_TRADE A", "displayed 5@101"], ["AuctionTrade B/c 1@101"]),
        ("cancel_both", ["SELF_TRADE A", "SELF_TRADE B"], []),
        ("decrement", ["SELF_TRADE A", "Reduced B"], ["AuctionTrade B/c 1@101"]),
        ("off", [], ["AuctionTrade B/c 1@101", "AuctionTrade B/A 3@101"]),
    ],
)
def test_mode_applies_on_entry(mode, entry, uncross):
    venue = open_venue(mode)
    venue.order("c", SELL, 1, 99)
    venue.order("A", SELL, 3, 100)
    assert venue.order("B", BUY, 5, 101) == ["Accepted B", *entry]
    assert venue.set_phase("CONTINUOUS") == [*uncross, "CONTINUOUS"]


def test_member_trades_with_itself_under_the_rules_of_2_0():
    venue = open_venue("cancel_newest")
    venue.set_rules(Rules.RELEASE_2_0)
    venue.order("A", SELL, 1, 100)
    venue.order("B", BUY, 1, 100)
    assert venue.set_phase("CONTINUOUS") == ["AuctionTrade B/A 1@100", "CONTINUOUS"]


def test_quotes_that_do_not_cross_stay_until_a_replace_crosses_them():
    venue = open_venue("cancel_newest")
    venue.order("A", SELL, 1, 101)
    assert venue.order("B", BUY, 1, 100) == ["Accepted B"]
    assert venue.replace("B", BUY, LIMIT, DAY, 1, 101) == ["Replaced B+", "SELF_TRADE B+"]


@pytest.mark.parametrize(("first", "second"), [(None, 1), (1_000, None), (None, None)])
def test_market_order_without_a_bound_crosses_every_price(first, second):
    venue = open_venue("cancel_newest")
    venue.order("A", SELL, 1, first)
    assert venue.order("B", BUY, 1, second) == ["Accepted B", "SELF_TRADE B"]


def test_market_order_with_a_bound_crosses_only_the_prices_within_it():
    venue = open_venue("cancel_oldest", price_protection="5%", reference_ticks=100)
    venue.order("FAR", SELL, 1, 106)
    venue.order("NEAR", SELL, 1, 105)
    assert venue.order("B", BUY, 1, None) == ["Accepted B", "SELF_TRADE NEAR", "displayed 1@105"]


def test_order_with_an_id_spares_the_other_groups():
    venue = open_venue(None)
    venue.order("A", SELL, 1, 99, self_trade_id="one")
    assert venue.order("B", BUY, 1, 100, self_trade_id="two") == ["Accepted B"]
    assert venue.order("C", BUY, 1, 100, self_trade_id="one") == ["Accepted C", "SELF_TRADE C"]


def test_at_the_close_order_is_checked_when_it_joins():
    venue = open_venue("cancel_newest", "CONTINUOUS")
    venue.order("A", SELL, 1, 100)
    assert venue.order("B", BUY, 1, 100, TimeInForce.AT_THE_CLOSE) == ["Accepted B"]
    assert venue.set_phase("CLOSING_AUCTION") == ["CLOSING_AUCTION", "SELF_TRADE B"]


def test_market_order_that_is_not_displayed_ends_its_event_with_the_cancel():
    """Market data publishes nothing while an event is open."""
    venue = open_venue("cancel_oldest")
    venue.order("A", SELL, 5, 100)
    tape = venue.put(stream_of("B"), new_order("B", BUY, quantity=9, price=None, order_type=MARKET))
    assert [(describe(it), it.ends_event) for it in tape] == [("Accepted B", False), ("SELF_TRADE A", True)]

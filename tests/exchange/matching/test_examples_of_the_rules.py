"""The matcher does what the examples of docs/reference/rules.md say. Prices are in cents."""

import pytest

from exchange.matching.auctions import Interest, find_auction_price
from exchange.records.trading.order_entry import SelfTradeMode, TimeInForce
from tests.exchange.matching.auction_venue import Venue
from tests.kit.symbol_partition import BUY, SELL

IOC, FOK = TimeInForce.IMMEDIATE_OR_CANCEL, TimeInForce.FILL_OR_KILL


def test_refilled_peak_trades_behind_the_next_order() -> None:
    venue = Venue()
    venue.order("A", SELL, 500, 1000, max_floor=100)
    venue.order("b", SELL, 50, 1000)
    assert venue.order("c", BUY, 180, 1000)[1:] == ["Trade A/c 100@1000", "Trade b/c 50@1000", "Trade A/c 30@1000"]


def test_lower_buy_stop_executes_before_an_older_one() -> None:
    venue = Venue()
    venue.order("OLDER", BUY, 1, None, stop_price=102)
    venue.order("LOWER", BUY, 1, None, stop_price=101)
    venue.order("a", SELL, 3, 102)
    triggered = [line for line in venue.order("B", BUY, 1, 102) if line.startswith("Triggered")]
    assert triggered == ["Triggered LOWER", "Triggered OLDER"]


def test_several_offers_make_up_a_minimum() -> None:
    venue = Venue()
    venue.order("a", SELL, 30, 1000)
    assert venue.order("B", BUY, 100, 1000, IOC, min_qty=50)[1:] == ["MIN_QTY_NOT_MET B"]
    venue.order("c", SELL, 30, 1000)
    assert venue.order("D", BUY, 100, 1000, IOC, min_qty=50)[1:3] == ["Trade a/D 30@1000", "Trade c/D 30@1000"]


@pytest.mark.parametrize(
    ("mode", "expected"),
    [
        (SelfTradeMode.CANCEL_OLDEST, ["Trade a/D 20@1000", "SELF_TRADE B", "Trade c/D 30@1000"]),
        (SelfTradeMode.CANCEL_NEWEST, ["FILL_OR_KILL D"]),
        (SelfTradeMode.CANCEL_BOTH, ["FILL_OR_KILL D"]),
        (SelfTradeMode.DECREMENT, ["FILL_OR_KILL D"]),
    ],
)
def test_fill_or_kill_counts_only_what_prevention_lets_trade(mode: SelfTradeMode, expected: list[str]) -> None:
    venue = Venue()
    for name, quantity in (("a", 20), ("B", 30), ("c", 40)):
        venue.order(name, SELL, quantity, 1000)
    assert venue.order("D", BUY, 50, 1000, FOK, self_trade_mode=mode)[1:] == expected


def test_auction_prices() -> None:
    bids, offers = Interest(0, {1002: 30, 1001: 20}), Interest(0, {1000: 25, 1001: 15, 1002: 10})
    assert find_auction_price(bids, offers, None) == (1001, 40, 10)
    bid, offer = Interest(0, {1005: 10}), Interest(0, {1000: 10})
    prices = [find_auction_price(bid, offer, reference) for reference in (1003, 900, None)]
    assert prices == [(1003, 10, 0), (1000, 10, 0), (1002, 10, 0)]

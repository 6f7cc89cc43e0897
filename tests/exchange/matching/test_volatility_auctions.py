"""Which orders start and join a volatility auction. The matcher is restored from a snapshot after every record."""

from typing import Any

import pytest

from exchange.records.codec import MAX_INT
from exchange.records.trading.operator_commands import InstrumentHalted
from exchange.records.trading.order_entry import (
    OrderOptions,
    OrderType,
    SelfTradeMode,
    TimeInForce,
)
from exchange.records.trading.phases import UTC, Schedule
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.rules import Rules
from tests.exchange.matching.auction_venue import HOUR, Venue, at, stream_of
from tests.kit.records import (
    calendar_set,
    day_end_at,
    grant_budget,
    new_order,
    participant_set,
)
from tests.kit.symbol_partition import BUY, DAY, FOK, GTC, IOC, LIMIT, SELL, exact

STARTED = "VOLATILITY_AUCTION"
GTD = TimeInForce.GOOD_TILL_DATE


def banded_venue(**options: int) -> Venue:
    """Return a venue at 01:00 whose band is 95 to 105, and whose auctions last an hour."""
    venue = Venue(price_band_bps=500, volatility_auction_s=HOUR, **options)
    venue.tick_at(1)
    venue.order("X", BUY, 1, 100)
    venue.order("y", SELL, 1, 100)
    return venue


def test_limit_order_trades_within_the_band_and_joins_its_auction() -> None:
    venue = banded_venue()
    venue.order("A", SELL, 1, 105)
    venue.order("B", SELL, 2, 115)
    assert venue.order("d", BUY, 2, 120) == ["Accepted d", "Trade A/d 1@105", STARTED, "displayed 1@120"]
    assert venue.tick_at(1.5) == ["indicated 1@115 SELL 1"]
    venue.set_time(2.1)
    assert venue.order("e", BUY, 1, 115) == ["AuctionTrade d/B 1@115", "CONTINUOUS", "Accepted e", "Trade B/e 1@115"]


@pytest.mark.parametrize(("price", "options"), [(None, {}), (None, {"protection_ticks": 8}), (90, {})])
def test_one_auction_fills_all_triggered_stops(price: int | None, options: dict[str, int]) -> None:
    venue = banded_venue(**options)
    venue.order("A", BUY, 1, 97)
    venue.order("B", BUY, 500, 90)
    for name in "cdefg":
        venue.order(name, SELL, 20, price, stop_price=98)
    tape = [each for each in venue.order("h", SELL, 1, 97) if each != "displayed 20@90"]
    assert tape == ["Accepted h", "Trade A/h 1@97", "Triggered c", STARTED, *(f"Triggered {name}" for name in "defg")]
    assert venue.tick_at(2.1) == [*(f"AuctionTrade B/{name} 20@90" for name in "cdefg"), "CONTINUOUS"]


def test_stop_of_the_first_trade_has_no_band_without_a_reference_price() -> None:
    venue = Venue(price_band_bps=500, volatility_auction_s=HOUR)
    venue.order("A", BUY, 1, 100)
    venue.order("B", BUY, 2, 50)
    venue.order("c", SELL, 1, None, stop_price=100)
    assert venue.order("d", SELL, 1, 100) == ["Accepted d", "Trade A/d 1@100", "Triggered c", "Trade B/c 1@50"]


def test_stop_that_cannot_join_is_canceled() -> None:
    venue = banded_venue()
    venue.order("A", BUY, 1, 97)
    venue.order("B", BUY, 500, 90)
    venue.order("c", SELL, 1, None, IOC, stop_price=98)
    venue.order("d", SELL, 1, None, GTC, stop_price=98)
    venue.order("e", SELL, 1, 90, IOC, stop_price=98)
    venue.order("f", SELL, 1, None, FOK, stop_price=98)
    venue.order("g", SELL, 1, None, stop_price=98, min_qty=1)
    assert venue.order("h", SELL, 1, 97)[2:] == [
        "Triggered c", "MARKET_REMAINDER c", "Triggered d", STARTED, "Triggered e", "IMMEDIATE_REMAINDER e",
        "Triggered f", "FILL_OR_KILL f", "Triggered g", "MIN_QTY_NOT_MET g",
    ]  # fmt: skip


def test_stop_in_an_auction_is_replaced_with_its_original_type() -> None:
    venue = banded_venue()
    venue.order("A", BUY, 1, 97)
    venue.order("B", BUY, 500, 90)
    venue.order("c", SELL, 20, None, stop_price=98)
    venue.order("d", SELL, 1, 97)
    assert venue.replace("c", SELL, OrderType.STOP, DAY, 10, None, stop_price=98) == ["Replaced c+"]
    assert venue.tick_at(2.1) == ["AuctionTrade B/c+ 10@90", "CONTINUOUS"]


def test_credit_checked_stop_joins_with_the_bound_that_it_reserved() -> None:
    venue = banded_venue(protection_ticks=10)
    venue.send("refdata", participant_set("CRUX", credit_check=True))
    venue.send("credit", grant_budget("CRUX", amount=exact(224), request=venue.next_position))
    venue.send(
        "orders/CRUX/CRUX-1",
        new_order("S", BUY, quantity=2, order_type=OrderType.STOP, options=OrderOptions(stop_price=102)),
    )
    for name, price in (("A", 102), ("B", 112), ("C", 113)):
        venue.order(name, SELL, 1, price)
    assert venue.order("d", BUY, 1, 102)[2:] == ["Triggered S", STARTED, "displayed 2@112"]
    assert venue.matcher._market.credit["CRUX"].budgets["USD"].reserved == int(exact(224))
    assert venue.tick_at(2.1) == ["AuctionTrade S/B 1@112", "AUCTION_REMAINDER S", "CONTINUOUS"]
    budget = venue.matcher._market.credit["CRUX"].budgets["USD"]
    assert (budget.amount, budget.reserved) == (int(exact(112)), 0)


def test_market_order_joins_and_its_remainder_ends_with_the_auction() -> None:
    venue = banded_venue()
    venue.order("A", SELL, 1, 110)
    assert venue.order("b", BUY, 2, None) == ["Accepted b", STARTED]
    assert venue.tick_at(2.1) == ["AuctionTrade b/A 1@110", "AUCTION_REMAINDER b", "CONTINUOUS"]


def test_protected_market_order_keeps_its_bound_in_the_auction() -> None:
    venue = banded_venue(protection_ticks=3)
    venue.order("A", SELL, 1, 110)
    venue.order("B", SELL, 1, 114)
    assert venue.order("c", BUY, 2, None) == ["Accepted c", STARTED, "displayed 2@113"]
    assert venue.tick_at(2.1) == ["AuctionTrade c/A 1@113", "AUCTION_REMAINDER c", "CONTINUOUS"]


@pytest.mark.parametrize("stop_price", [0, 102], ids=["market", "stop"])
def test_replace_that_loses_priority_keeps_the_bound(stop_price: int) -> None:
    venue = banded_venue(protection_ticks=10)
    for name, price in (("A", 102), ("B", 112), ("C", 500)):
        venue.order(name, SELL, 1, price)
    if stop_price:
        venue.order("d", BUY, 1, None, stop_price=stop_price)
        venue.order("e", BUY, 1, 102)
    else:
        venue.order("d", BUY, 2, None)
    assert venue.replace("d", BUY, OrderType.MARKET, DAY, 3, None)[0] == "Replaced d+"
    assert venue.tick_at(2.1) == ["AuctionTrade d+/B 1@112", "AUCTION_REMAINDER d+", "CONTINUOUS"]


def test_market_to_limit_iceberg_and_replaced_orders_join() -> None:
    venues = first, second, third = [banded_venue() for _ in range(3)]
    for venue in venues:
        venue.order("A", SELL, 3, 110)
    assert first.send(stream_of("b+"), new_order("b+", BUY, quantity=3, order_type=OrderType.MARKET_TO_LIMIT))[1:] == [
        STARTED,
        "displayed 3@110",
    ]
    assert second.order("b+", BUY, 3, 110, max_floor=1)[1:] == [STARTED, "displayed 1@110"]
    third.order("b", BUY, 3, 100)
    assert third.replace("b", BUY, LIMIT, DAY, 3, 110)[1:] == [STARTED, "displayed 3@110"]
    assert [venue.tick_at(2.1) for venue in venues] == [["AuctionTrade b+/A 3@110", "CONTINUOUS"]] * 3


@pytest.mark.parametrize(
    ("price", "time_in_force", "terms", "outcome"),
    [
        (110, IOC, {}, "IMMEDIATE_REMAINDER b"),
        (None, IOC, {}, "MARKET_REMAINDER b"),
        (110, FOK, {}, "FILL_OR_KILL b"),
        (None, DAY, {"min_qty": 1}, "MIN_QTY_NOT_MET b"),
        (110, GTD, {"expire_time": at(2)}, "AUCTION_NOT_STARTED b"),
        (110, DAY, {"post_only": True}, "POST_ONLY_WOULD_TRADE"),
    ],
)
def test_order_that_cannot_join_starts_no_auction(
    price: int | None, time_in_force: int, terms: dict[str, Any], outcome: str
) -> None:
    venue = banded_venue()
    venue.order("A", SELL, 1, 110)
    tape = venue.order("b", BUY, 1, price, time_in_force, **terms)
    assert [each for each in tape if each != "Accepted b"] == [outcome]


@pytest.mark.parametrize(
    ("price", "time_in_force", "terms", "outcome"),
    [
        (100, IOC, {}, "Trade C/d 10@100"),
        (None, IOC, {}, "Trade C/d 10@100"),
        (100, FOK, {}, "Trade C/d 10@100"),
        (None, DAY, {"min_qty": 10}, "Trade C/d 10@100"),
        (100, GTD, {"expire_time": at(2)}, "Trade C/d 10@100"),
        (99, IOC, {}, "IMMEDIATE_REMAINDER d"),
        (96, DAY, {"post_only": True}, "displayed 10@96"),
    ],
)
def test_offers_below_the_band_block_no_order_that_cannot_join(
    price: int | None, time_in_force: int, terms: dict[str, Any], outcome: str
) -> None:
    venue = banded_venue()
    venue.order("A", SELL, 1, 80)
    venue.order("B", SELL, 1, 94)
    venue.order("C", SELL, 500, 100)
    tape = venue.order("d", BUY, 10, price, time_in_force, **terms)
    assert tape == ["Accepted d", "THROUGH_BAND A", "THROUGH_BAND B", outcome]


def test_post_only_order_is_checked_against_the_bids_behind_one_above_the_band() -> None:
    venue = banded_venue()
    venue.order("A", BUY, 1, 106)
    venue.order("B", BUY, 1, 105)
    assert venue.order("c", SELL, 1, 105, post_only=True) == ["POST_ONLY_WOULD_TRADE"]
    assert venue.order("d", SELL, 1, 107, post_only=True) == ["Accepted d"]
    assert venue.order("e", SELL, 1, 106, post_only=True) == ["Accepted e", "THROUGH_BAND A", "displayed 1@106"]


@pytest.mark.parametrize(
    ("mode", "time_in_force", "outcome"),
    [
        (SelfTradeMode.CANCEL_NEWEST, IOC, ["SELF_TRADE B"]),
        (SelfTradeMode.CANCEL_NEWEST, DAY, ["SELF_TRADE B"]),
        (SelfTradeMode.CANCEL_OLDEST, IOC, ["SELF_TRADE A", "IMMEDIATE_REMAINDER B"]),
        (SelfTradeMode.CANCEL_OLDEST, DAY, ["SELF_TRADE A", "displayed 1@110"]),
        (SelfTradeMode.CANCEL_BOTH, DAY, ["SELF_TRADE A", "SELF_TRADE B"]),
        (SelfTradeMode.DECREMENT, DAY, ["SELF_TRADE A", "SELF_TRADE B"]),
    ],
)
def test_self_trade_prevention_precedes_the_band(mode: SelfTradeMode, time_in_force: int, outcome: list[str]) -> None:
    venue = banded_venue()
    venue.order("A", SELL, 1, 110)
    assert venue.order("B", BUY, 1, 110, time_in_force, self_trade_mode=mode)[1:] == outcome


def test_order_trades_within_the_band_behind_its_canceled_own_order() -> None:
    venue = banded_venue()
    venue.order("A", SELL, 1, 80)
    venue.order("b", SELL, 1, 100)
    tape = venue.order("C", BUY, 1, 100, self_trade_mode=SelfTradeMode.CANCEL_OLDEST)
    assert tape == ["Accepted C", "SELF_TRADE A", "Trade b/C 1@100"]


@pytest.mark.parametrize(
    ("mode", "quantity", "outcome"),
    [
        (SelfTradeMode.CANCEL_NEWEST, 1, [STARTED, "displayed 1@111"]),
        (SelfTradeMode.CANCEL_NEWEST, 2, ["SELF_TRADE C"]),
        (SelfTradeMode.CANCEL_OLDEST, 2, ["SELF_TRADE B", STARTED, "displayed 2@111"]),
    ],
)
def test_rules_of_2_0_cover_only_the_own_orders_that_the_uncross_would_reach(
    mode: SelfTradeMode, quantity: int, outcome: list[str]
) -> None:
    venue = banded_venue()
    venue.set_rules(Rules.RELEASE_2_0)
    venue.order("a", SELL, 1, 110)
    venue.order("B", SELL, 1, 111)
    assert venue.order("C", BUY, quantity, 111, self_trade_mode=mode)[1:] == outcome
    assert venue.cancel("C", BUY) == (["REQUESTED C"] if STARTED in outcome else ["ORDER_ENDED"])


@pytest.mark.parametrize(("side", "maker_side", "price"), [(BUY, SELL, 105), (SELL, BUY, 95)])
def test_iceberg_at_the_edge_of_the_band_trades(side: int, maker_side: int, price: int) -> None:
    venue = banded_venue()
    venue.order("A", maker_side, 2, price, max_floor=1)
    assert venue.order("b", side, 1, price) == ["Accepted b", f"Trade A/b 1@{price}"]


def test_protected_market_order_ends_with_its_auction_without_a_restart() -> None:
    venue = banded_venue(protection_ticks=5)
    venue.restarts = False
    venue.order("A", SELL, 1, 110)
    assert STARTED in venue.order("b", BUY, 2, None)
    assert venue.tick_at(2.1) == ["AuctionTrade b/A 1@115", "AUCTION_REMAINDER b", "CONTINUOUS"]


@pytest.mark.parametrize("trick", ["cancel", "replace", "cancel own offer", "self-trade"])
def test_participant_interrupts_trading_for_nothing_once_a_day(trick: str) -> None:
    venue = banded_venue()
    venue.order("A" if trick in ("cancel own offer", "self-trade") else "a", SELL, 1, 110, GTC)
    venue.order("f", SELL, 1, 130, GTC)
    assert STARTED in venue.order("B", BUY, 1, 110)
    if trick == "cancel":
        venue.cancel("B", BUY)
    elif trick == "replace":
        venue.replace("B", BUY, LIMIT, DAY, 1, 100)
    elif trick == "cancel own offer":
        venue.cancel("A", SELL)
    assert venue.tick_at(2.1)[-1] == "CONTINUOUS"
    assert venue.order("C", BUY, 1, 130) == ["Accepted C", "AUCTION_NOT_STARTED C"]
    venue.tick_at(24)
    assert STARTED in venue.order("D", BUY, 1, 130)


@pytest.mark.parametrize(
    ("day_end", "hours", "time_in_force", "terms", "starts"),
    [
        (17, 15.9, DAY, {}, True),
        (17, 16, DAY, {}, False),
        (17, 16.5, GTC, {}, True),
        (17, 15.9, GTD, {"expire_date": 20250616}, True),
        (17, 16, GTD, {"expire_date": 20250616}, False),
        (17, 16.5, GTD, {"expire_date": 20250617}, True),
        (17, 16.5, GTD, {"expire_time": at(18)}, True),
        (None, 22.9, DAY, {}, True),
        (None, 23.5, DAY, {}, False),
        (None, 23.5, GTD, {"expire_date": 20250616}, False),
    ],
)
def test_order_that_the_day_end_would_expire_starts_no_auction(
    day_end: int | None, hours: float, time_in_force: int, terms: dict[str, Any], starts: bool
) -> None:
    venue = banded_venue()
    if day_end is not None:
        venue.send("refdata", day_end_at(day_end * HOUR))
    venue.order("A", SELL, 1, 110, GTC)
    venue.set_time(hours)
    assert venue.order("b", BUY, 1, 110, time_in_force, **terms)[1] == (STARTED if starts else "AUCTION_NOT_STARTED b")


def test_day_order_starts_an_auction_that_the_schedule_ends_before_the_day_end() -> None:
    venue = banded_venue()
    venue.set_time(14)
    schedule = Schedule(
        opening_auction=9 * HOUR, continuous=10 * HOUR, closing_auction=15 * HOUR, close=15 * HOUR + 60, zone=UTC
    )
    venue.send("refdata", calendar_set(15 * HOUR + 120, initial=True, schedule=schedule))
    venue.order("A", SELL, 1, 110)
    venue.set_time(14.9)
    assert STARTED in venue.order("b", BUY, 1, 110)
    venue.tick_at(15.01)
    assert "AuctionTrade b/A 1@110" in venue.tick_at(15.02)


def test_participant_is_not_barred_if_the_other_side_withdraws() -> None:
    venue = banded_venue()
    venue.order("a", SELL, 1, 110)
    venue.order("b", SELL, 1, 130)
    venue.order("C", BUY, 1, None)
    venue.cancel("a", SELL)
    venue.cancel("b", SELL)
    assert venue.tick_at(2.1) == ["AUCTION_REMAINDER C", "CONTINUOUS"]
    venue.order("d", SELL, 1, 130)
    assert STARTED in venue.order("E", BUY, 1, 130)


def test_participant_baits_others_into_an_empty_auction_only_once() -> None:
    venue = banded_venue()
    venue.order("A", SELL, 1, 80)
    assert STARTED in venue.order("b", BUY, 1, 96)
    venue.cancel("A", SELL)
    assert venue.tick_at(2.1) == ["CONTINUOUS"]
    venue.cancel("b", BUY)
    assert venue.order("C", SELL, 1, 80) == ["Accepted C"]
    assert venue.order("g", BUY, 1, 90) == ["Accepted g", "THROUGH_BAND C", "displayed 1@90"]
    assert venue.order("D", SELL, 1, 110) == ["Accepted D"]
    assert venue.order("E", SELL, 1, 95) == ["Accepted E"]
    assert venue.order("f", BUY, 2, 110) == ["Accepted f", "Trade E/f 1@95", STARTED, "displayed 1@110"]


def test_order_that_meets_one_through_the_band_is_not_the_cause() -> None:
    venue = banded_venue()
    venue.order("A", SELL, 1, 94)
    assert STARTED in venue.order("b", BUY, 5, 99)
    venue.cancel("A", SELL)
    venue.replace("b", BUY, LIMIT, DAY, 5, 98)
    assert venue.tick_at(2.1) == ["CONTINUOUS"]
    venue.order("C", SELL, 5, 110)
    assert STARTED in venue.order("d", BUY, 5, 110)


def test_reuse_of_a_forgotten_cl_ord_id_does_not_avoid_the_bar() -> None:
    venue = banded_venue()
    venue.send("refdata", LimitSet("remembered_orders", 1))
    venue.order("a", SELL, 1, 110)
    assert STARTED in venue.order("B", BUY, 1, 110)
    venue.cancel("B", BUY)
    for name in "CDE":
        venue.order(name, BUY, 1, 1)
        venue.cancel(name, BUY)
    assert venue.order("B", BUY, 1, 1)[0] == "Accepted B"
    assert venue.tick_at(2.1) == ["CONTINUOUS"]
    assert venue.order("F", BUY, 1, 110) == ["Accepted F", "AUCTION_NOT_STARTED F"]


def test_auction_trade_between_two_participants_lifts_the_bar() -> None:
    venue = banded_venue()
    venue.order("a", SELL, 1, 110)
    venue.order("b", SELL, 1, 130)
    venue.order("C", BUY, 1, 110)
    venue.cancel("C", BUY)
    venue.tick_at(2.1)
    venue.set_phase("REOPENING_AUCTION")
    venue.order("D", BUY, 1, 110)
    assert venue.set_phase("CONTINUOUS") == ["AuctionTrade D/a 1@110", "CONTINUOUS"]
    assert STARTED in venue.order("E", BUY, 1, 130)


def test_halt_keeps_the_collected_orders_and_the_close_uncrosses_them() -> None:
    venue = banded_venue(protection_ticks=3)
    venue.order("A", SELL, 1, 110)
    venue.order("b", BUY, 2, None)
    assert venue.send("operator", InstrumentHalted("ALFA", "ana", "")) == ["HALTED"]
    assert venue.tick_at(3) == []
    assert venue.set_phase("CLOSING_AUCTION") == ["CLOSING_AUCTION"]
    assert venue.set_phase("CLOSED") == ["AuctionTrade b/A 1@113", "AUCTION_REMAINDER b", "CLOSED"]


def test_stops_wait_through_a_halt_and_the_reopening_price_triggers_them() -> None:
    venue = banded_venue()
    venue.order("s", SELL, 1, None, stop_price=98)
    venue.send("operator", InstrumentHalted("ALFA", "ana", ""))
    venue.set_phase("REOPENING_AUCTION")
    venue.order("A", BUY, 2, 80)
    venue.order("b", SELL, 1, 80)
    assert venue.set_phase("CONTINUOUS") == ["AuctionTrade A/b 1@80", "CONTINUOUS", "Triggered s", "Trade A/s 1@80"]


def test_closing_price_triggers_stops_for_the_next_opening_auction() -> None:
    venue = banded_venue()
    venue.order("s", SELL, 1, None, GTC, stop_price=98)
    venue.set_phase("CLOSING_AUCTION")
    venue.order("A", BUY, 2, 97, GTC)
    venue.order("b", SELL, 1, 97)
    assert venue.set_phase("CLOSED") == ["AuctionTrade A/b 1@97", "CLOSED"]
    assert venue.set_phase("OPENING_AUCTION") == ["OPENING_AUCTION", "Triggered s"]
    assert venue.set_phase("CONTINUOUS") == ["AuctionTrade A/s 1@97", "CONTINUOUS"]


def test_bid_at_the_top_of_the_band_is_not_through_it() -> None:
    venue = banded_venue()
    venue.order("A", BUY, 1, 105)
    assert venue.order("b", SELL, 1, 105, IOC) == ["Accepted b", "Trade A/b 1@105"]


def test_post_only_buy_is_checked_against_the_offers_within_the_band() -> None:
    venue = banded_venue()
    venue.order("A", SELL, 1, 100)
    assert venue.order("b", BUY, 1, 100, post_only=True) == ["POST_ONLY_WOULD_TRADE"]


def test_prevention_ignores_the_own_orders_beyond_the_limit() -> None:
    venue = banded_venue()
    venue.order("a", SELL, 1, 110)
    venue.order("B", SELL, 1, 112)
    assert venue.order("C", BUY, 2, 111, self_trade_mode=SelfTradeMode.CANCEL_NEWEST)[1] == STARTED


@pytest.mark.parametrize(("side", "maker_side", "price"), [(BUY, SELL, 1), (SELL, BUY, MAX_INT)])
def test_order_at_the_most_extreme_price_trades_only_in_an_auction(side: int, maker_side: int, price: int) -> None:
    venue = banded_venue()
    venue.order("A", maker_side, 1, price)
    assert venue.order("b", side, 1, 100)[1] == STARTED


def test_order_that_expires_at_the_end_of_an_auction_starts_none() -> None:
    venue = banded_venue()
    venue.order("A", SELL, 1, 110)
    venue.set_time(2)
    assert venue.order("b", BUY, 1, 110, GTD, expire_time=at(3)) == ["Accepted b", "AUCTION_NOT_STARTED b"]

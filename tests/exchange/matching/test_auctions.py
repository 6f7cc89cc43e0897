"""Phases, the schedule and auctions in the matcher. The matcher is restored from a snapshot after every record."""

import pytest
from msgspec import structs

from exchange.records.trading.operator_commands import InstrumentHalted, InstrumentResumed
from exchange.records.trading.order_entry import TimeInForce
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.rules import Rules
from tests.exchange.matching.auction_venue import HOUR, SCHEDULE, Venue, describe, scheduled_venue
from tests.kit.records import UNITS, bust_trade, calendar_set, instrument_set, phase_set
from tests.kit.symbol_partition import BUY, DAY, GTC, SELL, SymbolPartition

OPENING, CLOSE = TimeInForce.AT_THE_OPENING, TimeInForce.AT_THE_CLOSE


def test_scheduled_day() -> None:
    venue = scheduled_venue()
    assert venue.order("A", BUY, 1, 100) == ["MARKET_CLOSED"]
    assert venue.tick_at(9) == ["OPENING_AUCTION"]
    assert venue.order("B", BUY, 10, 101, max_floor=2) == ["Accepted B"]
    assert venue.order("C", BUY, 2, None) == ["Accepted C"]
    venue.order("D", SELL, 7, 99, OPENING)
    venue.order("E", SELL, 1, 105, OPENING)
    venue.order("F", SELL, 1, None, stop_price=101)
    assert venue.order("G", SELL, 9, 101, CLOSE) == ["Accepted G"]
    assert venue.tick_at(9.5) == ["indicated 7@101 BUY 5"]
    assert venue.tick_at(9.6) == []
    assert venue.tick_at(10) == [
        "AuctionTrade C/D 2@101", "AuctionTrade B/D 5@101", "AUCTION_REMAINDER E", "CONTINUOUS",
        "Triggered F", "Trade B/F 1@101",
    ]  # fmt: skip
    assert venue.tick_at(15) == ["CLOSING_AUCTION", "displayed 9@101", "indicated 4@101 SELL 5"]
    assert venue.tick_at(16) == ["AuctionTrade B/G 4@101", "AUCTION_REMAINDER G", "CLOSED"]


def test_day_orders_expire_before_the_opening_after_an_outage() -> None:
    venue = scheduled_venue()
    venue.tick_at(9)
    venue.order("A", BUY, 1, 100)
    venue.order("B", SELL, 1, 100, GTC)
    assert venue.tick_at(24 + 11) == ["Expired A", "Restated B", "CONTINUOUS"]


def test_halt_outlasts_transitions_and_resume_uncrosses() -> None:
    venue = scheduled_venue()
    venue.tick_at(9)
    venue.order("A", BUY, 2, 100, OPENING)
    venue.order("B", SELL, 1, 100)
    venue.put("operator", InstrumentHalted("ALFA", "ana", ""))
    assert venue.tick_at(10) == []
    assert venue.set_phase("CLOSED", symbol=None) == ["NOTHING_TO_DO"]
    resumed = venue.send("operator", InstrumentResumed("ALFA", "ana", ""))
    assert resumed == ["AuctionTrade A/B 1@100", "AUCTION_REMAINDER A", "CONTINUOUS"]


def test_schedule_applies_to_new_instruments_and_can_be_removed() -> None:
    venue = scheduled_venue()
    assert venue.send("refdata", instrument_set("BETA", UNITS, 10)) == ["CLOSED"]
    assert venue.set_phase("CONTINUOUS") == ["CONTINUOUS"]
    assert venue.send("refdata", calendar_set(schedule=structs.replace(SCHEDULE, close=17 * HOUR))) == []
    assert venue.send("refdata", calendar_set()) == ["CONTINUOUS"]
    assert venue.tick_at(20) == []


def test_auction_ends_at_its_time_limit_and_cancels_orders_for_another_auction() -> None:
    venue = Venue()
    venue.tick_at(1)
    venue.set_phase("OPENING_AUCTION", 60)
    venue.order("A", BUY, 1, None, OPENING)
    assert venue.set_phase("CLOSING_AUCTION", 2 * HOUR) == ["AUCTION_REMAINDER A", "CLOSING_AUCTION"]
    assert venue.tick_at(2) == []
    assert venue.tick_at(3.1) == ["CLOSED"]


def test_indication_follows_replaces_cancels_and_the_reference_price() -> None:
    partition = SymbolPartition()
    partition.put("operator", phase_set(TradingPhase.REOPENING_AUCTION, symbol=None, who="ana"))
    assert partition.tick() == []
    partition.order("ACME-1", "A", BUY, 5, 110)
    partition.order("BOLT-1", "B", SELL, 4, 100)
    assert [*map(describe, partition.tick())] == ["indicated 4@110 BUY 1"]
    partition.replace("ACME-1", "A2", "A", BUY, 4, 110)
    assert [*map(describe, partition.tick())] == ["indicated 4@105 none 0"]
    partition.put("refdata", instrument_set("ALFA", UNITS, 10, reference_ticks=102))
    assert [*map(describe, partition.tick())] == ["indicated 4@102 none 0"]
    partition.cancel("BOLT-1", "B2", "B", SELL)
    assert [*map(describe, partition.tick())] == ["indicated 0@None none 0"]


def test_replace_cannot_add_a_minimum_that_the_uncross_would_ignore() -> None:
    venue = Venue()
    venue.set_phase("OPENING_AUCTION")
    venue.order("A", BUY, 5, None)
    assert venue.replace("A", BUY, 1, DAY, 5, None, min_qty=5) == ["UNSUPPORTED_TERM"]


def test_indicated_volume_can_exceed_64_bits() -> None:
    venue = Venue()
    venue.set_time(0)
    venue.set_phase("OPENING_AUCTION")
    for number in range(10):
        venue.order(str(number), (BUY, SELL)[number % 2], 2**62, 1)
    assert venue.tick_at(1) == [f"indicated {5 * 2**62}@1 none 0"]


def test_time_limit_of_a_running_auction_can_be_set_and_removed() -> None:
    venue = Venue()
    tape = [venue.set_phase("REOPENING_AUCTION", duration_s) for duration_s in (0, 60, 0, 0)]
    assert tape == [["REOPENING_AUCTION"]] * 3 + [["NOTHING_TO_DO"]]


def test_one_market_buy_reaches_offers_above_every_bid() -> None:
    venue = Venue()
    venue.set_phase("OPENING_AUCTION")
    venue.order("A", BUY, 1, None)
    venue.order("b", SELL, 1, 100)
    assert venue.set_phase("CONTINUOUS") == ["AuctionTrade A/b 1@100", "CONTINUOUS"]


def test_opening_auction_of_the_operator_is_continued_by_the_schedule() -> None:
    venue = scheduled_venue()
    venue.restarts = False
    venue.tick_at(8.5)
    venue.set_phase("OPENING_AUCTION")
    venue.order("A", BUY, 1, 100, OPENING)
    assert venue.set_phase("OPENING_AUCTION", HOUR) == ["OPENING_AUCTION"]
    assert [venue.tick_at(hours) for hours in (9, 9.75, 10)] == [[], [], ["AUCTION_REMAINDER A", "CONTINUOUS"]]


def test_indication_is_published_again_after_a_bust_and_in_the_next_auction() -> None:
    venue = Venue(reference_ticks=101)
    venue.restarts = False
    venue.set_time(0)
    venue.order("X", BUY, 1, 103)
    cause = venue.next_position
    venue.order("y", SELL, 1, 103)
    venue.set_phase("OPENING_AUCTION")
    venue.order("A", BUY, 1, 105)
    venue.order("b", SELL, 1, 100)
    assert venue.tick_at(1) == ["indicated 1@103 none 0"]
    venue.send("operator", bust_trade(cause, who="ana"))
    assert venue.tick_at(2) == ["indicated 1@101 none 0"]
    venue.set_phase("REOPENING_AUCTION")
    assert venue.tick_at(3) == ["indicated 1@101 none 0"]


@pytest.mark.parametrize("phase", ["OPENING_AUCTION", "REOPENING_AUCTION", "CLOSING_AUCTION"])
def test_post_only_order_may_cross_in_an_auction_and_trades_in_the_uncross(phase: str) -> None:
    venue = Venue()
    venue.set_phase(phase)
    venue.order("b", BUY, 4, 100)
    assert venue.order("A", SELL, 10, 99, post_only=True) == ["Accepted A"]
    assert venue.replace("A", SELL, 2, DAY, 10, 100) == ["Replaced A+"]
    assert venue.set_phase("CONTINUOUS") == ["AuctionTrade b/A+ 4@100", "CONTINUOUS"]
    venue.order("c", BUY, 1, 99)
    assert venue.replace("A+", SELL, 2, DAY, 10, 99) == ["POST_ONLY_WOULD_TRADE"]
    assert venue.order("d", BUY, 10, 100) == ["Accepted d", "Trade A+/d 6@100"]


def test_post_only_quote_can_retreat_in_a_volatility_auction() -> None:
    venue = Venue(price_band_bps=500, reference_ticks=100, volatility_auction_s=60)
    venue.order("A", SELL, 10, 130, post_only=True)
    assert venue.order("b", BUY, 10, 130)[:2] == ["Accepted b", "VOLATILITY_AUCTION"]
    assert venue.replace("A", SELL, 2, DAY, 10, 131) == ["Replaced A+"]
    assert venue.set_phase("CONTINUOUS") == ["CONTINUOUS"]


def test_post_only_order_needs_an_open_market_and_in_an_auction_the_rules_of_release_2_0() -> None:
    venue = Venue()
    venue.set_phase("CLOSED")
    assert venue.order("A", BUY, 1, 100, post_only=True) == ["MARKET_CLOSED"]
    venue.set_rules(Rules.RELEASE_1_5)
    venue.set_phase("OPENING_AUCTION")
    assert venue.order("B", BUY, 1, 100, post_only=True) == ["WRONG_PHASE"]


def test_order_for_the_opening_ends_with_its_auction_without_a_restart() -> None:
    venue = Venue()
    venue.restarts = False
    venue.set_phase("OPENING_AUCTION")
    venue.order("A", BUY, 1, 100, OPENING)
    assert venue.set_phase("CONTINUOUS") == ["AUCTION_REMAINDER A", "CONTINUOUS"]


def test_triggered_stop_that_is_increased_remains_a_market_order() -> None:
    venue = Venue()
    venue.set_phase("CLOSING_AUCTION")
    venue.order("S", BUY, 1, None, GTC, stop_price=101)
    venue.order("A", BUY, 1, 101)
    venue.order("b", SELL, 1, 101)
    venue.set_phase("CLOSED")
    assert venue.set_phase("OPENING_AUCTION") == ["OPENING_AUCTION", "Triggered S"]
    venue.replace("S", BUY, 1, GTC, 2, None)
    venue.order("c", SELL, 2, 102)
    assert venue.set_phase("CONTINUOUS") == ["AuctionTrade S+/c 2@102", "CONTINUOUS"]

"""Nothing happens after its deadline, although no clock tick has come."""

from typing import Any

import pytest

from exchange.records.trading.credit import RecallBudget
from exchange.records.trading.operator_commands import InstrumentHalted, InstrumentResumed
from exchange.records.trading.order_entry import TimeInForce
from exchange.records.trading.scripts import RestateOrder
from tests.exchange.matching.auction_venue import HOUR, Venue, at, scheduled_venue
from tests.kit.records import calendar_set, participant_set
from tests.kit.symbol_partition import BUY, DAY, FOK, GTC, LIMIT, SELL

GTD = TimeInForce.GOOD_TILL_DATE


@pytest.fixture(params=[False, True], ids=["running", "restored"])
def venue(request: pytest.FixtureRequest) -> Venue:
    """Return a venue at 11:00 that closes at 16:00, and whose day ends at 17:00."""
    venue = scheduled_venue()
    venue.restarts = request.param
    venue.tick_at(11)
    return venue


def test_order_trades_until_the_nanosecond_before_its_expire_time(venue: Venue) -> None:
    venue.order("A", SELL, 2, 100, GTD, expire_time=at(12))
    venue.set_time(12)
    venue.time_offset -= 1
    assert venue.order("b", BUY, 1, 100) == ["Accepted b", "Trade A/b 1@100"]
    venue.set_time(12)
    assert venue.order("c", BUY, 1, 100) == ["Expired A", "Accepted c"]


@pytest.mark.parametrize(
    ("time_in_force", "terms", "outcome"),
    [(FOK, {}, ["FILL_OR_KILL b"]), (DAY, {"post_only": True}, [])],
)
def test_checks_of_the_book_omit_an_expired_order(
    venue: Venue, time_in_force: int, terms: dict[str, Any], outcome: list[str]
) -> None:
    venue.order("A", SELL, 1, 100, GTD, expire_time=at(12))
    venue.set_time(12)
    assert venue.order("b", BUY, 1, 100, time_in_force, **terms) == ["Expired A", "Accepted b", *outcome]


def test_expired_stop_is_not_triggered(venue: Venue) -> None:
    venue.order("A", SELL, 2, 100)
    venue.order("s", BUY, 1, None, GTD, stop_price=100, expire_time=at(12))
    venue.set_time(12)
    assert venue.order("b", BUY, 1, 100) == ["Expired s", "Accepted b", "Trade A/b 1@100"]


def test_replace_can_advance_an_expiry_but_not_revive_an_order(venue: Venue) -> None:
    venue.order("A", SELL, 1, 100, GTD, expire_time=at(13))
    venue.replace("A", SELL, LIMIT, GTD, 1, 100, expire_time=at(12))
    venue.set_time(12)
    assert venue.replace("A+", SELL, LIMIT, GTD, 1, 100, expire_time=at(13)) == ["Expired A+", "ORDER_ENDED"]


@pytest.mark.parametrize("end", ["phase", "resume", "schedule"])
def test_uncross_by_the_operator_omits_an_expired_order(venue: Venue, end: str) -> None:
    venue.tick_at(24 + 9)
    venue.order("A", SELL, 1, 100, GTD, expire_time=at(24 + 9.5))
    venue.order("b", BUY, 1, 100)
    if end == "resume":
        venue.send("operator", InstrumentHalted("ALFA", "ana", ""))
    venue.set_time(24 + (10 if end == "resume" else 9.5))
    outcome = {
        "phase": lambda: venue.set_phase("CONTINUOUS"),
        "resume": lambda: venue.send("operator", InstrumentResumed("ALFA", "ana", "")),
        "schedule": lambda: venue.send("refdata", calendar_set()),
    }[end]()
    assert outcome == ["Expired A", "CONTINUOUS"]


def test_order_at_the_close_misses_the_closing_auction(venue: Venue) -> None:
    venue.order("A", SELL, 2, 100)
    venue.set_time(15)
    assert venue.order("b", BUY, 1, 100) == ["CLOSING_AUCTION", "Accepted b"]
    venue.set_time(16)
    assert venue.order("c", BUY, 1, 100) == ["AuctionTrade b/A 1@100", "CLOSED", "MARKET_CLOSED"]


def test_cancel_at_the_time_limit_misses_the_auction(venue: Venue) -> None:
    venue.set_phase("REOPENING_AUCTION", HOUR)
    venue.order("A", SELL, 1, 100)
    venue.order("b", BUY, 1, 100)
    venue.set_time(12.1)
    assert venue.cancel("A", SELL) == ["AuctionTrade b/A 1@100", "CONTINUOUS", "ORDER_ENDED"]


def test_first_order_after_an_outage_meets_no_order_of_an_earlier_day(venue: Venue) -> None:
    venue.order("A", SELL, 1, 100)
    venue.order("B", SELL, 1, 100, GTD, expire_date=20250616)
    venue.order("C", SELL, 1, 101, GTC)
    venue.set_time(24 + 11)
    assert venue.order("d", BUY, 1, 101) == ["Expired A", "Expired B", "Restated C", "Accepted d", "Trade C/d 1@101"]


def test_close_after_an_outage_fills_no_day_order_after_the_day_end(venue: Venue) -> None:
    venue.tick_at(15)
    venue.order("A", BUY, 1, 100)
    venue.order("b", SELL, 1, 100, GTC)
    assert venue.tick_at(18) == ["Expired A", "Restated b", "CLOSED"]


def test_expire_date_ends_at_midnight_without_a_day_end() -> None:
    venue = Venue()
    venue.restarts = False
    venue.tick_at(1)
    venue.order("A", SELL, 1, 100, GTD, expire_date=20250616)
    venue.set_time(24)
    assert venue.order("b", BUY, 1, 100) == ["Expired A", "Accepted b"]


def test_expire_time_holds_after_time_has_stepped_back(venue: Venue) -> None:
    venue.tick_at(14)
    venue.set_time(11)
    venue.order("A", SELL, 1, 100, GTD, expire_time=at(12))
    venue.set_time(12)
    assert venue.order("b", BUY, 1, 100) == ["Expired A", "Accepted b"]


def test_halt_at_the_time_limit_follows_the_uncross(venue: Venue) -> None:
    venue.set_time(12)
    venue.set_phase("REOPENING_AUCTION", HOUR)
    venue.order("A", SELL, 1, 100)
    venue.order("b", BUY, 1, 100)
    venue.set_time(13)
    tape = venue.send("operator", InstrumentHalted("ALFA", "ana", ""))
    assert tape == ["AuctionTrade b/A 1@100", "CONTINUOUS", "HALTED"]


def test_pending_halt_precedes_an_uncross_that_fell_due_during_the_outage(venue: Venue) -> None:
    venue.set_time(12)
    venue.set_phase("REOPENING_AUCTION", HOUR)
    venue.order("A", SELL, 1, 100)
    venue.order("b", BUY, 1, 100)
    venue.set_time(13)
    assert venue.send("emergency/pending", InstrumentHalted("ALFA", "ana", "")) == ["HALTED"]
    assert venue.tick_at(13.1) == []


def test_earlier_day_end_applies_without_a_tick(venue: Venue) -> None:
    venue.order("A", SELL, 1, 100)
    venue.send("refdata", calendar_set(12 * HOUR))
    venue.set_time(12)
    assert venue.order("b", BUY, 1, 100) == ["Expired A", "Accepted b"]


def test_expire_date_ends_with_the_day_orders_in_priority_order(venue: Venue) -> None:
    venue.order("A", BUY, 1, 99, GTD, expire_date=2025_06_16)
    venue.order("B", BUY, 1, 100)
    venue.tick_at(16)
    assert venue.tick_at(17) == ["Expired B", "Expired A"]


@pytest.mark.parametrize(
    ("stream", "record"),
    [
        ("script", RestateOrder("ACME", None, b"", None)),
        ("credit", RecallBudget("BOLT", "USD", "sym-1", 7)),
        ("refdata", participant_set("BOLT")),
    ],
)
def test_record_that_can_release_or_fill_an_order_follows_an_expiry(venue: Venue, stream: str, record: Any) -> None:
    venue.send("refdata", participant_set("BOLT", credit_check=True))
    venue.order("A", SELL, 1, 100, GTD, expire_time=at(12))
    venue.set_time(12)
    assert venue.send(stream, record)[0] == "Expired A"

"""A matcher forgets old ClOrdIDs, and its lookups say what it knows."""

import tracemalloc

import pytest

from exchange.records.platform.venue_time import ClockAccepted
from exchange.records.trading.moved_orders import ClOrdIdsMoved
from exchange.records.trading.order_entry import NO_ORDER
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.rules import Rules
from tests.exchange.matching.auction_venue import Venue, at, scheduled_venue, stream_of
from tests.kit.records import participant_set, status_request
from tests.kit.symbol_partition import BUY, GTC, IOC


def start_aging(venue: Venue, days: int = 4) -> Venue:
    venue.send("refdata", LimitSet("remembered_order_days", days))
    venue.restarts = False
    pass_days(venue, 0)
    return venue


def finish_orders(venue: Venue, prefix: str, count: int) -> None:
    for number in range(count):
        venue.order(f"{prefix}{number}", BUY, 1, 1, IOC)
    venue.send("clock", None)


def pass_days(venue: Venue, *days: int) -> None:
    """Tick at noon of each day, and restart. Day 0 is a Monday."""
    for day in days:
        venue.tick_at(24 * day + 12)
        venue.restart()


def look_up(venue: Venue, *names: str) -> list[str]:
    answers = [venue.put(stream_of(it), status_request(it, order_position=NO_ORDER, symbol="*"))[0] for it in names]
    return [(it.reject_reason if hasattr(it, "reject_reason") else it.ord_status).name for it in answers]


def test_ids_last_four_whole_days_and_the_latest_thousand_for_ever() -> None:
    venue = start_aging(Venue())
    venue.order("OPEN", BUY, 1, 1, GTC)
    finish_orders(venue, "A", 1_001)
    finish_orders(venue, "b", 1_000)
    pass_days(venue, 1, 2, 3, 4)
    venue.set_time(5 * 24)
    finish_orders(venue, "LAST", 1_500)  # just before their generation ends
    pass_days(venue, 6, 7, 8, 9)
    assert look_up(venue, "A0", "LAST0", "NEVER") == ["CANCELED", "CANCELED", "UNUSED_CL_ORD_ID"]
    assert venue.order("LAST0", BUY, 1, 1) == ["DUPLICATE_CL_ORD_ID"]
    pass_days(venue, 10)
    assert look_up(venue, "A0", "LAST499", "NEVER") == ["UNKNOWN_ORDER"] * 3
    pass_days(venue, *range(11, 30))
    assert look_up(venue, "LAST500", "OPEN", "b0", "never") == ["CANCELED", "NEW", "CANCELED", "UNUSED_CL_ORD_ID"]
    assert venue.order("A0", BUY, 1, 1) == ["Accepted A0"]


def test_a_generation_that_has_filled_up_gets_its_days_too() -> None:
    venue = start_aging(Venue())
    venue.send("refdata", LimitSet("remembered_orders", 3_000))
    finish_orders(venue, "A", 1_500)
    pass_days(venue, 1, 2, 3, 4)
    finish_orders(venue, "B", 1_500)
    pass_days(venue, 5, 6, 7, 8)
    assert look_up(venue, "B0") == ["CANCELED"]
    pass_days(venue, 9)
    assert look_up(venue, "B0") == ["UNKNOWN_ORDER"]


def test_weekends_of_a_schedule_and_outages_do_not_count() -> None:
    venue = start_aging(scheduled_venue())
    finish_orders(venue, "A", 1_001)
    pass_days(venue, *range(1, 11), 700)
    assert look_up(venue, "A0") == ["CANCELED"]
    pass_days(venue, 701)
    assert look_up(venue, "A0") == ["UNKNOWN_ORDER"]


def test_a_clock_that_is_set_back_uses_up_no_day() -> None:
    venue = start_aging(Venue(), days=1)
    venue.send("refdata", LimitSet("remembered_orders", 1_001))
    finish_orders(venue, "A", 1_001)
    venue.tick_at(700 * 24)
    venue.set_time(13)
    venue.send("_time", ClockAccepted(at(700 * 24), "ana", ""))
    venue.tick_at(14)
    assert venue.order("A0", BUY, 1, 1) == ["DUPLICATE_CL_ORD_ID"]
    pass_days(venue, 1)
    assert look_up(venue, "A0") == ["UNKNOWN_ORDER"]


def test_ids_of_a_moved_instrument_do_not_displace_the_latest_orders() -> None:
    venue = start_aging(Venue(), days=1)
    finish_orders(venue, "HERE", 1)
    old_rejects = tuple(f"R{number}" for number in range(1_000))
    venue.send(
        "moved-orders", ClOrdIdsMoved("ALFA", source="sym-2", participant="ACME", orders=("THERE",), others=old_rejects)
    )
    pass_days(venue, *range(1, 7))
    assert venue.order("HERE0", BUY, 1, 1) + venue.order("THERE", BUY, 1, 1) == ["DUPLICATE_CL_ORD_ID"] * 2
    finish_orders(venue, "A", 1_000)
    pass_days(venue, *range(7, 11))
    assert look_up(venue, "HERE0", "THERE", "A0") == ["UNKNOWN_ORDER", "UNKNOWN_ORDER", "CANCELED"]


def test_an_order_that_has_rested_for_weeks_is_remembered_from_its_end() -> None:
    venue = start_aging(Venue())
    venue.order("OLD", BUY, 1, 1, GTC)
    finish_orders(venue, "A", 1_001)
    pass_days(venue, *range(1, 20))
    venue.cancel("OLD", BUY)
    finish_orders(venue, "B", 1_001)
    pass_days(venue, 20, 21, 22, 23)
    assert look_up(venue, "OLD", "A0") == ["CANCELED", "UNKNOWN_ORDER"]


def test_a_log_without_the_limit_forgets_nothing() -> None:
    venue = Venue()
    venue.restarts = False
    finish_orders(venue, "A", 1_001)
    pass_days(venue, *range(12))
    assert look_up(venue, "A0") == ["CANCELED"]


@pytest.mark.long
def test_memory_of_an_idle_participant_among_many_is_freed() -> None:
    venue = start_aging(Venue(), days=1)
    for number in range(37):
        venue.send("refdata", participant_set(f"P{number}"))
    tracemalloc.start()
    try:
        finish_orders(venue, "A", 6_000)
        full_bytes, _ = tracemalloc.get_traced_memory()
        for hours in range(16, 6 * 24, 4):
            venue.tick_at(hours)
        assert tracemalloc.get_traced_memory()[0] < full_bytes / 2
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        (Rules.RELEASE_1_3, ["NEW", "NEW", "DUPLICATE_CL_ORD_ID", "UNUSED_CL_ORD_ID"]),
        (Rules.RELEASE_1_2, ["UNKNOWN_ORDER"] * 4),
    ],
)
def test_lookup_needs_the_new_rules_and_finds_only_own_orders(rules: Rules, expected: list[str]) -> None:
    venue = Venue()
    venue.set_rules(rules)
    venue.order("A", BUY, 1, 1, GTC)
    venue.replace("A", BUY, 2, GTC, 2, 1)
    venue.order("REJECTED", BUY, 0, 1)
    (foreign,) = venue.put(stream_of("bolt"), status_request("A", order_position=NO_ORDER, symbol="*"))
    assert [*look_up(venue, "A", "A+", "REJECTED"), foreign.reject_reason.name] == expected

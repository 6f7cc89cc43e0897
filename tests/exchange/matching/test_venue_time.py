"""The matcher while the system clock is not accepted, and after the operator has set venue time back."""

from exchange.records.platform.venue_time import ClockAccepted
from exchange.records.trading.order_entry import TimeInForce
from tests.exchange.matching.auction_venue import HOUR, Venue, at, scheduled_venue
from tests.kit.symbol_partition import BUY, DAY, LIMIT, SELL


def accept_clock(venue: Venue, hours: float) -> list[str]:
    previous_time = venue.now
    venue.set_time(hours)
    return venue.send("_time", ClockAccepted(previous_time, "ana", ""))


def test_schedule_and_day_end_return_to_the_true_day() -> None:
    venue = scheduled_venue()
    venue.tick_at(11)
    assert venue.tick_at(48 + 20) == ["CLOSED"]
    assert accept_clock(venue, 12) == ["CONTINUOUS"]
    assert venue.order("A", SELL, 1, 100) == ["Accepted A"]
    assert venue.order("B", SELL, 1, 100, TimeInForce.GOOD_TILL_DATE, expire_time=at(13))[0] == "Accepted B"
    assert [venue.tick_at(hours) for hours in (13, 15, 16, 17)] == [
        ["Expired B"], ["CLOSING_AUCTION"], ["CLOSED"], ["Expired A"],
    ]  # fmt: skip


def test_auction_keeps_the_time_that_it_had_left() -> None:
    venue = Venue()
    venue.tick_at(30)
    venue.set_phase("REOPENING_AUCTION", 2 * HOUR)
    venue.tick_at(31)
    assert accept_clock(venue, 5) == []
    assert (venue.tick_at(5.99), venue.tick_at(6.01)) == ([], ["CONTINUOUS"])


def test_only_cancels_are_accepted_until_the_clock_is() -> None:
    venue = scheduled_venue()
    venue.tick_at(11)
    venue.order("A", SELL, 1, 100)
    venue.order("B", SELL, 1, 100)
    venue.delay = at(11) - at(11 + 28 * 24)
    assert venue.order("c", BUY, 1, 100) == ["CLOCK_NOT_ACCEPTED"]
    assert venue.replace("A", SELL, LIMIT, DAY, 2, 100) == ["CLOCK_NOT_ACCEPTED"]
    assert venue.cancel("B", SELL) == ["REQUESTED B"]
    venue.delay = 0
    assert accept_clock(venue, 11 + 28 * 24) == []
    assert venue.order("d", BUY, 1, 100) == ["Expired A", "Accepted d"]

"""When an instrument counts as one that its band keeps from trading."""

import pytest

from exchange.records.trading.operator_commands import InstrumentHalted
from tests.exchange.matching.auction_venue import Venue
from tests.exchange.matching.oracle import SECOND
from tests.kit.records import UNITS, instrument_set
from tests.kit.symbol_partition import BUY, DAY, IOC, LIMIT, SELL


@pytest.fixture
def venue() -> Venue:
    """ALFA has the band 95 to 105."""
    venue = Venue(price_band="5")
    venue.restarts = False
    venue.order("S", SELL, 1, 100)
    venue.order("b", BUY, 1, 100)
    return venue


def send(venue: Venue, count: int, side: int, price: int, names: str = "A", interval_s: int = 4) -> dict[str, int]:
    """Send orders at intervals, in turn from ACME for `A` and from BOLT for `b`. Return what is then blocked."""
    for number in range(count):
        venue.time_offset += interval_s * SECOND
        venue.order(f"{names[number % len(names)]}{venue.next_position}", side, 1, price)
    return venue.matcher.blocked_by_band


def wait(venue: Venue, seconds: int) -> dict[str, int]:
    venue.time_offset += seconds * SECOND
    venue.send("clock", None)
    return venue.matcher.blocked_by_band


@pytest.mark.parametrize(("side", "price"), [(BUY, 125), (SELL, 75), (BUY, 75), (SELL, 125)])
def test_ten_rejects_over_half_a_minute_block_an_instrument(venue: Venue, side: int, price: int) -> None:
    assert send(venue, 9, side, price) == {}
    assert send(venue, 1, side, price) == {"ALFA": 1}
    assert send(venue, 1, side, price, "b") == {"ALFA": 2}
    assert (wait(venue, 899), wait(venue, 1)) == ({"ALFA": 2}, {})


@pytest.mark.parametrize("price", [125, None], ids=["limit", "market"])
def test_immediate_orders_count_if_they_cannot_start_a_volatility_auction(price: int | None) -> None:
    venue = Venue(price_band="5", volatility_auction_s=60)
    venue.restarts = False
    venue.order("S", SELL, 1, 100)
    venue.order("b", BUY, 1, 100)
    venue.order("T", SELL, 1, 125)
    for number in range(10):
        assert wait(venue, 4) == {}
        venue.order(f"A{number}", BUY, 1, 99)
        venue.order(f"b{number}", BUY, 1, price, IOC)
    assert venue.matcher.blocked_by_band == {"ALFA": 1}


def test_rejected_replaces_count(venue: Venue) -> None:
    for number in range(10):
        venue.order(f"A{number}", BUY, 1, 99)
    for number in range(10):
        wait(venue, 4)
        venue.replace(f"A{number}", BUY, LIMIT, DAY, 1, 125)
    assert venue.matcher.blocked_by_band == {"ALFA": 1}


def test_burst_counts_only_if_it_is_from_several_participants_and_no_trade_follows(venue: Venue) -> None:
    send(venue, 200, BUY, 125, interval_s=0)
    assert wait(venue, 600) == {}
    wait(venue, 900)
    assert send(venue, 200, BUY, 125, "Ab", interval_s=0) == {}
    assert wait(venue, 30) == {"ALFA": 2}


def test_occasional_mistakes_do_not_add_up(venue: Venue) -> None:
    assert send(venue, 20, BUY, 1_000, "Ab", interval_s=1_000) == {}


@pytest.mark.parametrize(("side", "near", "far"), [(BUY, 99, 75), (SELL, 101, 125)])
def test_far_end_of_a_ladder_of_quotes_does_not_count(venue: Venue, side: int, near: int, far: int) -> None:
    send(venue, 1, side, near)
    assert send(venue, 20, side, far, "Ab") == {}


def test_instrument_that_accepts_most_orders_is_not_blocked(venue: Venue) -> None:
    for _ in range(20):
        send(venue, 2, BUY, 99, "b")
        assert send(venue, 1, BUY, 125) == {}


@pytest.mark.parametrize("remedy", ["trade", "reference price", "halt"])
def test_block_ends_at_once(venue: Venue, remedy: str) -> None:
    assert send(venue, 10, BUY, 125) == {"ALFA": 1}
    if remedy == "trade":
        send(venue, 1, BUY, 100)
        send(venue, 1, SELL, 100, "b")
    elif remedy == "halt":
        venue.send("operator", InstrumentHalted("ALFA", "ana", ""))
    else:
        venue.send("refdata", instrument_set("ALFA", UNITS, 2**62, price_band="5", reference_price="1.25"))
    assert venue.matcher.blocked_by_band == {}

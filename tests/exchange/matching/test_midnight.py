"""Without `day_end`, Day orders end with their trade date."""

import pytest

from exchange.records.trading.reference_data import KEEPS_DAY_ORDERS, LimitSet
from exchange.records.trading.rules import Rules
from tests.exchange.matching.auction_venue import HOUR, Venue
from tests.kit.records import calendar_set, rules_set
from tests.kit.symbol_partition import BUY, DAY, GTC, LIMIT, SELL


def open_venue(rules=Rules.RELEASE_2_1):
    venue = Venue()
    venue.tick_at(1)
    venue.send("refdata", rules_set(rules))
    venue.order("DAY", BUY, 1, 100)
    venue.order("GTC", BUY, 1, 99, GTC)
    return venue


def test_day_order_expires_at_midnight_and_no_order_is_restated():
    venue = open_venue()
    assert venue.tick_at(23.999) == []
    assert venue.tick_at(24) == ["Expired DAY"]
    venue.order("NEXT", BUY, 1, 100)
    assert venue.tick_at(47.999) == []
    assert venue.tick_at(48) == ["Expired NEXT"]


def test_day_order_does_not_trade_on_a_later_date_after_an_outage():
    venue = open_venue()
    venue.set_time(80)
    assert venue.order("b", SELL, 1, 99) == ["Expired DAY", "Accepted b", "Trade GTC/b 1@99"]


def test_day_order_never_expires_under_the_rules_of_2_0():
    assert open_venue(Rules.RELEASE_2_0).tick_at(24) == []


def test_day_order_from_before_the_upgrade_stays_until_a_day_end_is_set():
    venue = open_venue(Rules.RELEASE_2_0)
    venue.send("refdata", rules_set(Rules.RELEASE_2_1))
    venue.order("NEW", BUY, 1, 98)
    venue.replace("GTC", BUY, LIMIT, DAY, 1, 99)
    assert venue.tick_at(24) == ["Expired GTC+", "Expired NEW"]
    assert venue.tick_at(48) == []
    venue.send("refdata", calendar_set(17 * HOUR))
    assert venue.tick_at(48 + 17) == ["Expired DAY"]


def test_day_order_from_before_the_upgrade_ends_at_midnight_if_it_was_to_end_at_a_day_end():
    venue = open_venue(Rules.RELEASE_2_0)
    venue.send("refdata", calendar_set(17 * HOUR))
    venue.send("refdata", rules_set(Rules.RELEASE_2_1))
    venue.send("refdata", calendar_set(None))
    assert venue.tick_at(24) == ["Expired DAY"]


@pytest.mark.parametrize(("day_end", "tape"), [(None, []), (0, ["Expired DAY", "Restated GTC"])])
def test_game_or_sandbox_keeps_day_orders_unless_it_has_a_day_end(day_end, tape):
    venue = open_venue()
    venue.send("refdata", LimitSet(KEEPS_DAY_ORDERS, 1))
    venue.send("refdata", calendar_set(day_end))
    assert venue.tick_at(24) == tape

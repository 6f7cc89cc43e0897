"""The limits that keep one participant from delaying others. The matcher is restored after every record."""

from typing import Any

import pytest

from exchange.records.trading.order_entry import (
    MassScope,
    ScopedStatusRequest,
    SelfTradeMode,
)
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.rules import Rules
from tests.exchange.matching.auction_venue import Venue, stream_of
from tests.kit.records import mass_cancel, mass_status_request, new_order, participant_set
from tests.kit.symbol_partition import BUY, DAY, FOK, LIMIT, SELL, outcomes

SECOND = 1_000_000_000


class LimitedVenue(Venue):
    """A venue whose time stands still, except in `wait`. With one record a second, two orders use up a quota."""

    def __init__(self, **options: Any) -> None:
        self.elapsed = 0
        super().__init__(**options)

    @property
    def now(self) -> int:
        return 1_750_000_000 * SECOND + self.elapsed

    def wait(self, seconds: float) -> None:
        self.elapsed += int(seconds * SECOND)

    def set_quota(self, records_per_s: int = 1) -> None:
        self.send("refdata", LimitSet("records_per_s", records_per_s))

    def rest_offers(self, count: int) -> None:
        for number in range(count):
            self.order(f"R{number}", SELL, 1, 101 + number)

    def list_orders(self, payer: str | None = None, scope: int = MassScope.ALL) -> tuple[int, str]:
        """Send ACME's mass status request. Return the number of listed orders and the detail of its reject."""
        request = mass_status_request("M", scope=scope, whole_participant=True, payer=payer)
        *listed, response = self.put(stream_of("A"), request)
        self.restart()
        return len(listed), response.detail


def test_used_up_quota_rejects_orders_and_replaces_of_that_participant_only() -> None:
    venue = LimitedVenue()
    venue.set_quota()
    venue.rest_offers(2)
    assert venue.order("A", SELL, 1, 200) == ["THROTTLED"]
    assert venue.replace("R0", SELL, LIMIT, DAY, 2, 101) == ["THROTTLED"]
    assert venue.order("R1", SELL, 1, 200) == ["DUPLICATE_CL_ORD_ID"]
    assert venue.order("b", BUY, 1, 101) == ["Accepted b", "Trade R0/b 1@101"]
    venue.wait(0.001)
    assert venue.order("A", SELL, 1, 200) == ["Accepted A"]  # the reject has left the ClOrdID unused
    venue.wait(1.999)
    assert venue.order("B", SELL, 1, 200) == ["THROTTLED"]


def test_participant_without_quota_can_cancel() -> None:
    venue = LimitedVenue()
    venue.set_quota()
    venue.rest_offers(2)
    assert venue.cancel("R0", SELL) == ["REQUESTED R0"]
    request = mass_cancel("M")
    assert outcomes(venue.put(stream_of("A"), request)) == ["OrderCanceled", "MassCanceled"]


def test_mass_status_is_charged_for_each_listed_order() -> None:
    venue = LimitedVenue()
    venue.rest_offers(9)
    venue.set_quota()
    assert venue.list_orders() == (9, "")
    assert venue.list_orders() == (0, "records_per_s is 1; retry in 9751 ms")
    assert venue.order("A", SELL, 1, 200) == ["Accepted A"]
    venue.wait(9.751)
    assert venue.list_orders() == (10, "")
    assert venue.list_orders(scope=MassScope.AT_LOGON) == (10, "")


def test_drop_copy_of_another_participant_uses_its_own_quota() -> None:
    venue = LimitedVenue()
    venue.rest_offers(9)
    venue.set_quota()
    assert [venue.list_orders(payer)[0] for payer in ("BOLT", "BOLT", None)] == [9, 0, 9]


def test_many_small_orders_do_not_use_up_the_takers_quota() -> None:
    venue = LimitedVenue()
    venue.rest_offers(30)
    venue.set_quota()
    assert len(venue.order("a", BUY, 30, 200, FOK)) == 31
    assert venue.order("b", BUY, 1, 50) == ["Accepted b"]


def test_refills_are_bounded_and_reject_no_order() -> None:
    venue = LimitedVenue()
    venue.order("A", SELL, 50, 100, max_floor=1)
    venue.set_quota()
    tape = venue.order("b", BUY, 20, 100)
    assert [each for each in tape if each.startswith("Trade")] == ["Trade A/b 1@100", "Trade A/b 19@100"]
    assert venue.order("C", SELL, 1, 200) == ["Accepted C"]


@pytest.mark.parametrize("terms", [{}, {"self_trade_mode": SelfTradeMode.CANCEL_OLDEST}])
def test_long_searches_are_bounded_and_reject_no_order(terms: dict[str, int]) -> None:
    venue = LimitedVenue()
    venue.rest_offers(120)
    venue.set_quota(10)
    assert venue.order("a", BUY, 121, 300, FOK, **terms) == ["Accepted a", "FILL_OR_KILL a"]
    assert venue.order("b", BUY, 121, 300, FOK, **terms) == ["Accepted b", "THROTTLED b"]
    assert venue.order("c", BUY, 3, 102, FOK, **terms) == ["Accepted c", "FILL_OR_KILL c"]
    assert venue.order("d", BUY, 1, 300, FOK, **terms) == ["Accepted d", "Trade R0/d 1@101"]


def test_quota_is_earned_after_time_has_stepped_back() -> None:
    venue = LimitedVenue()
    venue.set_quota()
    venue.rest_offers(2)
    venue.wait(-600)
    assert venue.order("A", SELL, 1, 200) == ["THROTTLED"]
    venue.wait(1)
    assert venue.order("A", SELL, 1, 200) == ["Accepted A"]


def test_participants_own_maximum_of_open_orders_overrides_the_venues() -> None:
    venue = LimitedVenue()
    venue.send("refdata", LimitSet("max_open_orders", 1))
    venue.send("refdata", participant_set("ACME", max_open_orders=2))
    venue.send("refdata", participant_set("BOLT", max_notional="1000"))
    tape = [venue.order(name, BUY, 1, 50)[0] for name in "ABCde"]
    assert tape == ["Accepted A", "Accepted B", "TOO_MANY_OPEN_ORDERS", "Accepted d", "TOO_MANY_OPEN_ORDERS"]


def test_fill_of_the_displayed_quantity_is_not_charged_as_a_refill() -> None:
    venue = LimitedVenue()
    venue.order("A", SELL, 50, 100, max_floor=1)
    venue.set_quota()
    venue.order("b", BUY, 1, 100)
    assert venue.order("c", BUY, 20, 100)[1:] == ["Trade A/c 1@100", "Trade A/c 19@100"]


def test_search_for_own_orders_before_a_volatility_auction_is_bounded_under_the_rules_of_2_0() -> None:
    venue = LimitedVenue(price_band_bps=10, volatility_auction_s=60)
    venue.set_rules(Rules.RELEASE_2_0)
    venue.order("X", BUY, 1, 90)
    venue.order("y", SELL, 1, 90)
    venue.rest_offers(60)
    venue.order("own", SELL, 1, 200)
    venue.set_quota(10)
    terms = {"self_trade_mode": SelfTradeMode.CANCEL_NEWEST}
    assert venue.order("a", BUY, 99, 300, **terms) == ["Accepted a", "SELF_TRADE a"]
    assert venue.order("b", BUY, 99, 300, **terms) == ["Accepted b", "THROTTLED b"]
    assert venue.cancel("b", BUY) == ["ORDER_ENDED"]
    assert "VOLATILITY_AUCTION" in venue.order("c", BUY, 19, 300, **terms)


def test_mass_status_is_charged_less_for_the_orders_outside_its_scope() -> None:
    venue = LimitedVenue()
    venue.rest_offers(40)
    venue.put("orders/ACME/ACME-2", new_order("A", SELL, quantity=1, price=200))
    venue.cancel("R0", SELL)
    venue.set_quota()
    request = mass_status_request("M", whole_participant=True)
    venue.put(stream_of("A"), ScopedStatusRequest((), ("ACME-2",), request))
    assert venue.list_orders() == (0, "records_per_s is 1; retry in 2751 ms")  # the request, 1 listed and 39 others


def test_idle_participant_saves_up_only_four_seconds_of_its_quota() -> None:
    venue = LimitedVenue()
    venue.set_quota()
    venue.order("A", SELL, 1, 200)
    venue.wait(600)
    assert [venue.order(name, SELL, 1, 200)[0] for name in "BCD"] == ["Accepted B", "Accepted C", "THROTTLED"]


def test_short_search_is_free() -> None:
    venue = LimitedVenue()
    venue.rest_offers(30)
    venue.set_quota(4)  # one record can be saved up
    assert venue.order("a", BUY, 21, 120, FOK)[1] == "FILL_OR_KILL a"
    assert venue.order("b", BUY, 31, 300, FOK)[1] == "FILL_OR_KILL b"

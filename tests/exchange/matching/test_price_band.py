"""The band stops a mistyped price in every phase, and lets a real move through. A restore follows each record."""

from typing import Any

import pytest

from exchange.matching.handlers import stops
from exchange.records.platform.epochs import EpochBegan
from exchange.records.trading.operator_commands import InstrumentHalted, InstrumentResumed
from exchange.records.trading.order_entry import TimeInForce
from exchange.records.trading.rules import Rules
from tests.exchange.matching.auction_venue import HOUR, SCHEDULE, Venue, at
from tests.exchange.matching.credit_market import CreditMarket, texts
from tests.kit.records import UNITS, bust_trade, calendar_set, instrument_set, new_order
from tests.kit.symbol_partition import BUY, DAY, GTC, IOC, LIMIT, SELL

AUCTION_S = 360
"""A tenth of an hour."""
OUTSIDE = ["PRICE_OUTSIDE_BAND"]


class BandedVenue(Venue):
    """ALFA has a band of 5 % and a `reference_price` of 100 ticks."""

    def __init__(self, **keys: Any) -> None:
        self.keys = {"price_band_bps": 500, "reference_ticks": 100} | keys
        super().__init__(**self.keys)
        self.tick_at(1)

    def change(self, **keys: Any) -> list[str]:
        self.keys |= keys
        return self.send("refdata", instrument_set("ALFA", UNITS, 2**62, **self.keys))

    def trade(self, price: int) -> int:
        """Trade one lot, and return the position of the cause."""
        self.order(f"S{self.next_position}", SELL, 1, price)
        assert self.order(f"b{self.next_position}", BUY, 1, price)[1].startswith("Trade")
        return self.next_position - 1

    def halt(self) -> None:
        self.send("operator", InstrumentHalted("ALFA", "ana", ""))

    def resume(self) -> list[str]:
        return self.send("operator", InstrumentResumed("ALFA", "ana", ""))

    def find_limits(self) -> tuple[int, int]:
        """Return the lowest offer and the highest bid that are accepted, from the texts of two rejects."""
        details = []
        for side, price in ((SELL, 1), (BUY, 10**6)):
            order = new_order(f"P{self.next_position}", side, quantity=1, price=price)
            (reject,) = self.put("orders/ACME/ACME-1", order)
            details.append(reject.detail.partition("allowed: ")[2])
        assert details[0] == details[1]
        lowest, highest = (round(float(price) * 100) for price in details[0].split(" to "))
        return lowest, highest


def volatile_venue(**keys: Any) -> BandedVenue:
    return BandedVenue(volatility_auction_s=AUCTION_S, **keys)


def collect_mistyped_sale(venue: Venue) -> list[str]:
    venue.order("bid", BUY, 500, 100)
    venue.order("offer", SELL, 400, 100)
    return venue.order("MISTYPED", SELL, 1_000, 1)


def build_cascade(venue: Venue, limit: bool = False) -> None:
    """Add 10 sell stops and bids, three ticks apart from 100 down."""
    for price in range(100, 70, -3):
        venue.order(f"BID{price}", BUY, 10, price)
        venue.order(f"stop{price}", SELL, 10, price - 3 if limit else None, stop_price=price)


# A plain band


@pytest.mark.parametrize("phase", ["OPENING_AUCTION", "REOPENING_AUCTION", "CLOSING_AUCTION"])
def test_auction_rejects_a_mistyped_price(phase: str) -> None:
    venue = BandedVenue()
    venue.trade(100)
    venue.set_phase(phase)
    assert collect_mistyped_sale(venue) == OUTSIDE
    assert venue.replace("offer", SELL, LIMIT, DAY, 400, 1) == OUTSIDE
    assert venue.order("LATER", SELL, 1_000, 1, TimeInForce.AT_THE_CLOSE) == OUTSIDE
    assert venue.set_phase("CONTINUOUS") == ["AuctionTrade bid/offer 400@100", "CONTINUOUS"]


@pytest.mark.parametrize("state", ["before the first trade", "auction", "after a halt", "added band"])
def test_wide_band_rejects_only_high_bids_and_low_offers(state: str) -> None:
    venue = BandedVenue(price_band_bps=None) if state == "added band" else BandedVenue()
    if state != "before the first trade":
        venue.trade(100)
    if state == "auction":
        venue.set_phase("OPENING_AUCTION")
    elif state == "after a halt":
        venue.halt()
        venue.resume()
    elif state == "added band":
        venue.change(price_band_bps=500)
    assert venue.order("A", SELL, 1, 79) == venue.order("B", BUY, 1, 121) == OUTSIDE
    for name, side, price in (("C", SELL, 80), ("D", BUY, 120), ("E", SELL, 10_000), ("F", BUY, 1)):
        assert venue.order(name, side, 1, price) == [f"Accepted {name}"]
        venue.cancel(name, side)


@pytest.mark.parametrize(
    ("band_bps", "reference", "limits"), [(1_000, 100, (60, 140)), (2_500, 100, (18, 200)), (100, 10, (6, 14))]
)
def test_wide_band_is_four_times_as_wide_but_keeps_a_floor(band_bps: int, reference: int, limits: Any) -> None:
    assert BandedVenue(price_band_bps=band_bps, reference_ticks=reference).find_limits() == limits


def test_first_trade_ends_the_wide_band() -> None:
    venue = BandedVenue()
    venue.trade(120)
    assert venue.find_limits() == (114, 126)


@pytest.mark.parametrize("keys", [{"price_band_bps": None}, {"reference_ticks": None}])
def test_without_a_band_or_a_reference_price_any_price_passes(keys: Any) -> None:
    assert BandedVenue(**keys).order("A", SELL, 1, 1) == ["Accepted A"]


def test_wide_band_applies_from_the_rules_record() -> None:
    venue = BandedVenue()
    venue.set_rules(Rules.RELEASE_1_4)
    venue.set_phase("OPENING_AUCTION")
    assert collect_mistyped_sale(venue) == ["Accepted MISTYPED"]
    venue.set_rules(Rules.RELEASE_1_5)
    assert venue.order("A", SELL, 1, 1) == OUTSIDE


@pytest.mark.parametrize("limit", [False, True])
def test_plain_band_cancels_no_stop_of_a_cascade(limit: bool) -> None:
    venue = BandedVenue()
    build_cascade(venue, limit)
    tape = venue.order("SALE", SELL, 10, 100)
    assert sum(line.startswith("Trade") for line in tape) == 10
    assert not any(line.startswith("STOP_OUTSIDE_BAND") for line in tape)


def close_with_triggered_stop(venue: BandedVenue) -> None:
    venue.order("STOP", SELL, 1_000, 1, GTC, stop_price=100)
    venue.set_phase("CLOSING_AUCTION")
    venue.order("buy", BUY, 1, 100)
    venue.order("SELL", SELL, 1, 100)
    venue.order("bid", BUY, 500, 99, GTC)
    assert venue.set_phase("CLOSED")[-1] == "CLOSED"


def test_mistyped_stop_limit_trades_in_an_auction_but_does_not_set_its_price() -> None:
    venue = BandedVenue()
    close_with_triggered_stop(venue)
    assert venue.set_phase("OPENING_AUCTION") == ["OPENING_AUCTION", "Triggered STOP"]
    assert venue.set_phase("CONTINUOUS") == ["AuctionTrade bid/STOP 500@99", "CONTINUOUS", "STOP_OUTSIDE_BAND STOP"]


def test_mistyped_stop_limit_trades_after_a_halt_but_does_not_rest() -> None:
    venue = BandedVenue()
    close_with_triggered_stop(venue)
    venue.halt()
    assert venue.resume() == ["CONTINUOUS", "Triggered STOP", "Trade bid/STOP 500@99", "STOP_OUTSIDE_BAND STOP"]


# The operator's reference price


def test_operator_lets_a_real_move_through_without_triggering_a_stop() -> None:
    venue = BandedVenue()
    venue.trade(100)
    venue.order("STOP", SELL, 1, None, stop_price=90)
    assert venue.order("A", SELL, 1, 50) == OUTSIDE
    assert venue.change(reference_ticks=50) == ["ListingChanged"]
    assert (venue.tick_at(2), venue.find_limits()) == ([], (42, 58))
    venue.trade(51)
    assert venue.find_limits() == (49, 53)


@pytest.mark.parametrize("price", [50, 85])
def test_trade_at_the_old_price_does_not_undo_the_new_reference_price(price: int) -> None:
    venue = BandedVenue()
    venue.trade(100)
    venue.order("forgotten", BUY, 1, 99)
    venue.change(reference_ticks=price)
    assert venue.order("A", SELL, 2, price) == ["Accepted A", "Trade forgotten/A 1@99"]
    assert venue.order("b", BUY, 1, price) == ["Accepted b", f"Trade A/b 1@{price}"]


def test_stop_limit_is_checked_against_the_new_reference_price() -> None:
    venue = BandedVenue()
    venue.trade(100)
    venue.order("STOP", SELL, 1_000, 1, stop_price=99)
    venue.order("forgotten", BUY, 1, 99)
    venue.change(reference_ticks=130)
    assert venue.order("A", SELL, 1, None)[-2:] == ["Triggered STOP", "STOP_OUTSIDE_BAND STOP"]


def test_other_changes_leave_the_band_at_the_last_trade() -> None:
    venue = BandedVenue()
    venue.trade(120)
    venue.change(min_notional="0.01")
    assert venue.find_limits() == (114, 126)


def test_bust_goes_back_to_the_new_reference_price() -> None:
    venue = BandedVenue()
    venue.trade(100)
    venue.change(reference_ticks=200)
    first, second = venue.trade(220), venue.trade(230)
    venue.send("operator", bust_trade(second, who="ana"))
    assert venue.find_limits() == (209, 231)
    venue.send("operator", bust_trade(first, who="ana"))
    assert venue.find_limits() == (160, 240)


def test_auctions_and_price_protection_use_the_new_reference_price() -> None:
    venue = BandedVenue(price_band_bps=None, price_protection="10%")
    venue.trade(100)
    venue.change(reference_ticks=50)
    venue.set_phase("REOPENING_AUCTION")
    venue.order("A", SELL, 1, None)
    venue.order("b", BUY, 1, 60)
    assert venue.set_phase("CONTINUOUS") == ["AuctionTrade b/A 1@50", "CONTINUOUS"]


# Volatility auctions


def test_cascade_that_leaves_the_band_of_its_first_order_starts_an_auction() -> None:
    venue = volatile_venue()
    venue.trade(101)
    build_cascade(venue)
    assert venue.order("SALE", SELL, 10, 100)[1:] == [
        "Trade BID100/SALE 10@100",
        "Triggered stop100",
        "Trade BID97/stop100 10@97",
        "Triggered stop97",
        "VOLATILITY_AUCTION",
    ]
    assert venue.tick_at(1.2) == [
        "AuctionTrade BID94/stop97 10@94",
        "CONTINUOUS",
        "Triggered stop94",
        "Trade BID91/stop94 10@91",
        "Triggered stop91",
        "VOLATILITY_AUCTION",
        "indicated 10@88 none 0",
    ]


def test_band_waits_for_the_stops_that_continue_at_the_next_tick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stops, "MAX_STOPS_PER_RECORD", 1)
    venue = volatile_venue()
    venue.trade(101)
    build_cascade(venue)
    assert venue.order("SALE", SELL, 10, 100)[-1] == "Trade BID97/stop100 10@97"
    assert venue.tick_at(1.01)[:2] == ["Triggered stop97", "VOLATILITY_AUCTION"]


def test_band_waits_for_a_stop_that_waits_for_funds() -> None:
    market = CreditMarket()
    market.put("refdata", instrument_set("ALFA", price_band_bps=500, volatility_auction_s=AUCTION_S))
    for name, side, quantity, price in (("a", SELL, 1, 100), ("b", BUY, 1, 100), ("c", SELL, 1, 104)):
        market.enter(name, side, quantity, price)
    market.enter("d", SELL, 96, 108)
    market.enter("STOP", BUY, 96, None, stop_price=104)
    assert market.enter("e", BUY, 1, 104) == ["Accepted e", "Trade c/e 1@104"]
    assert texts(market.grant(10_000)) == ["Triggered STOP", "VOLATILITY_AUCTION"]


def test_band_follows_a_cascade_that_has_ended() -> None:
    venue = volatile_venue()
    for price in (100, 96, 92, 88):
        venue.trade(price)


def test_cheap_sale_does_not_trade_at_its_price_before_the_first_trade() -> None:
    venue = volatile_venue()
    venue.order("MISTYPED", SELL, 10_000, 1)
    assert venue.order("bid", BUY, 10_000, 100)[1] == "VOLATILITY_AUCTION"
    assert venue.tick_at(1.2)[0] == "AuctionTrade bid/MISTYPED 10000@100"


def test_ioc_order_cancels_a_cheap_sale_after_a_halt() -> None:
    venue = volatile_venue()
    venue.trade(100)
    venue.halt()
    venue.resume()
    venue.order("MISTYPED", SELL, 10_000, 1)
    assert venue.order("bid", BUY, 10_000, 100, IOC)[1:] == ["THROUGH_BAND MISTYPED", "IMMEDIATE_REMAINDER bid"]


def open_with_mistyped_sale(day_end: int = 17 * HOUR) -> BandedVenue:
    venue = volatile_venue()
    venue.send("refdata", calendar_set(day_end, initial=True, schedule=SCHEDULE))
    venue.tick_at(9.5)
    assert collect_mistyped_sale(venue) == ["Accepted MISTYPED"]
    return venue


def test_extension_lets_a_member_cancel_its_mistake() -> None:
    venue = open_with_mistyped_sale()
    venue.order("opening", SELL, 100, 100, TimeInForce.AT_THE_OPENING)
    assert venue.tick_at(10) == ["OPENING_AUCTION", "indicated 500@100 SELL 1000"]
    venue.cancel("MISTYPED", SELL)
    trades = ["AuctionTrade bid/offer 400@100", "AuctionTrade bid/opening 100@100"]
    assert venue.tick_at(10.11) == [*trades, "CONTINUOUS"]


def test_no_member_can_keep_the_market_from_opening() -> None:
    venue = open_with_mistyped_sale()
    venue.tick_at(10)
    assert venue.tick_at(10.09) == []
    assert venue.tick_at(10.11) == ["AuctionTrade bid/MISTYPED 500@100", "CONTINUOUS"]


def test_outage_does_not_use_up_the_extension() -> None:
    venue = open_with_mistyped_sale()
    venue.tick_at(10)
    venue.set_time(11)
    venue.send("epochs", EpochBegan("sym-1", 2, 0, ()))
    assert venue.tick_at(11.09) == []
    assert venue.tick_at(11.11)[-1] == "CONTINUOUS"


def test_operator_forces_the_uncross_with_a_second_command() -> None:
    venue = open_with_mistyped_sale()
    assert venue.set_phase("CONTINUOUS") == ["OPENING_AUCTION"]
    assert venue.set_phase("CONTINUOUS") == ["AuctionTrade bid/MISTYPED 500@100", "CONTINUOUS"]


def test_resumption_with_an_extreme_price_starts_a_volatility_auction() -> None:
    venue = volatile_venue()
    venue.set_phase("REOPENING_AUCTION")
    collect_mistyped_sale(venue)
    venue.halt()
    assert venue.resume() == ["VOLATILITY_AUCTION"]
    assert venue.tick_at(1.11)[-1] == "CONTINUOUS"


def test_unfunded_market_buy_cannot_hide_an_extreme_price() -> None:
    market = CreditMarket()
    market.put("refdata", instrument_set("ALFA", price_band_bps=500, reference_ticks=100, volatility_auction_s=60))
    market.set_phase("OPENING_AUCTION")
    market.enter("DECOY", BUY, 100, None)
    for name, side, price in (("low", BUY, 1), ("mistyped", SELL, 1), ("offer", SELL, 110)):
        market.enter(name, side, 50, price)
    assert market.set_phase("CONTINUOUS") == ["INSUFFICIENT_CREDIT_IN_PARTITION DECOY", "OPENING_AUCTION"]


def test_real_move_needs_no_operator() -> None:
    venue = volatile_venue()
    venue.trade(100)
    venue.order("A", SELL, 10, 50)
    assert venue.order("b", BUY, 10, 50)[1] == "VOLATILITY_AUCTION"
    assert venue.tick_at(1.11) == ["VOLATILITY_AUCTION", "indicated 10@50 none 0"]
    assert venue.tick_at(1.22) == ["AuctionTrade b/A 10@50", "CONTINUOUS"]
    venue.trade(51)


@pytest.mark.parametrize(
    ("bid", "offer", "price"),
    [
        ((10, 200), (10, 1), 100),
        ((10, 110), (20, 1), 100),
        ((10, None), (20, 1), 100),
        ((10, 70), (20, 1), 70),
        ((20, 900), (10, 101), 101),
        ((10, 110), (20, 80), 80),
    ],
)
def test_extreme_auction_price_moves_towards_the_reference_price(bid: Any, offer: Any, price: int) -> None:
    venue = volatile_venue()
    venue.set_phase("OPENING_AUCTION")
    venue.order("b", BUY, *bid)
    venue.order("A", SELL, *offer)
    assert f"AuctionTrade b/A 10@{price}" in venue.set_phase("CONTINUOUS") + venue.tick_at(2)


def test_ordinary_gap_opens_on_time() -> None:
    venue = volatile_venue()
    venue.set_phase("OPENING_AUCTION")
    venue.order("A", SELL, 10, 80)
    venue.order("b", BUY, 10, 80)
    assert venue.set_phase("CONTINUOUS") == ["AuctionTrade b/A 10@80", "CONTINUOUS"]


@pytest.mark.parametrize("phase", ["CLOSING_AUCTION", "REOPENING_AUCTION"])
def test_extended_close_ends_before_day_orders_expire(phase: str) -> None:
    venue = volatile_venue()
    venue.send("refdata", calendar_set(16 * HOUR + 60, initial=True, schedule=SCHEDULE))
    venue.tick_at(15.5)
    venue.set_phase(phase, 2 * HOUR)
    collect_mistyped_sale(venue)
    assert venue.tick_at(16)[0] == phase
    venue.time_offset += at(16) + 59_900_000_000 - venue.now
    assert venue.send("clock", None) == ["AuctionTrade bid/MISTYPED 500@100", "CLOSED"]


def test_queued_stop_joins_the_auction_that_takes_the_place_of_a_resumption(monkeypatch: pytest.MonkeyPatch) -> None:
    venue = volatile_venue()
    venue.order("STOP", SELL, 5, None, stop_price=100)
    with monkeypatch.context() as patch:
        patch.setattr(stops, "MAX_STOPS_PER_RECORD", 0)
        venue.trade(100)
        venue.set_phase("REOPENING_AUCTION")
        collect_mistyped_sale(venue)
        venue.halt()
    assert venue.resume() == ["VOLATILITY_AUCTION", "Triggered STOP"]

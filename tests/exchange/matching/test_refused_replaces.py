"""A replace that is refused still restricts its order. The matcher is restored after every record."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec import structs

from exchange.matching import cl_ord_ids
from exchange.records.trading.operator_commands import InstrumentHalted, KillScope
from exchange.records.trading.order_entry import (
    OrderOptions,
    OrderType,
    OrdStatus,
    ReplaceOrder,
    TimeInForce,
)
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import LimitSet, SafeModeSet
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.rules import Rules
from exchange.runtime.times import DAY_NS, SECOND_NS
from tests.exchange.matching.auction_venue import Venue, at, scheduled_venue, stream_of
from tests.exchange.matching.credit_market import ORDERS, CreditMarket, texts
from tests.kit.records import (
    UNITS,
    cancel_order,
    instrument_set,
    invalid_replace,
    kill_switch_set,
    participant_set,
    phase_set,
    poss_dup_request,
    refuse,
    replace_order,
)
from tests.kit.symbol_partition import BUY, DAY, GTC, IOC, LIMIT, MARKET, SELL

GTD, STOP_LIMIT = TimeInForce.GOOD_TILL_DATE, OrderType.STOP_LIMIT
ACME = stream_of("A")


def build_replace(
    quantity: int | None,
    price: int | None,
    *,
    name: str = "G",
    of: str = "A",
    side: int = SELL,
    order_type: int = LIMIT,
    time_in_force: int | None = None,
    **options: Any,
) -> ReplaceOrder:
    return replace_order(
        name,
        orig_cl_ord_id=of,
        side=side,
        quantity=quantity,
        price=price,
        order_type=order_type,
        time_in_force=time_in_force,
        options=OrderOptions(**options) if options else None,
    )


def send_late(venue: Venue, replace: ReplaceOrder, delay_ns: int = 4 * SECOND_NS) -> list[str]:
    venue.send("refdata", LimitSet("stall_timeout_ms", 3_000))
    venue.delay = delay_ns
    tape = venue.send(ACME, replace)
    venue.delay = 0
    return tape


def send_beyond_quota(venue: Venue, replace: ReplaceOrder) -> list[str]:
    venue.send("refdata", LimitSet("records_per_s", 1))
    for number in range(3):
        venue.order(f"IOC{number}", BUY, 1, 1, IOC)
    return venue.send(ACME, replace)


def refuse_in_gateway(reason: RejectReason) -> Callable[[Venue, ReplaceOrder], list[str]]:
    return lambda venue, replace: venue.send(ACME, refuse(replace, reason))


REFUSALS = [
    ("THROTTLED", refuse_in_gateway(RejectReason.THROTTLED)),
    ("GATE_CLOSED", refuse_in_gateway(RejectReason.GATE_CLOSED)),
    ("STALE_ORDER", refuse_in_gateway(RejectReason.STALE_ORDER)),
    (
        "STALE_ORDER",
        lambda venue, replace: venue.send(
            ACME, poss_dup_request(replace, orig_sending_time=1, sending_time=3, stale_after=1)
        ),
    ),
    (
        "THROTTLED",
        lambda venue, replace: venue.send(ACME, poss_dup_request(refuse(replace), orig_sending_time=1, sending_time=1)),
    ),
    ("THROTTLED", send_beyond_quota),
    ("LATE_ORDER", send_late),
    ("CLOCK_NOT_ACCEPTED", lambda venue, replace: send_late(venue, replace, -1_000 * DAY_NS)),
]


@pytest.fixture
def venue() -> Venue:
    """Return a venue in which A offers 1,000 at 100."""
    venue = Venue()
    venue.order("A", SELL, 1_000, 100)
    return venue


@pytest.mark.parametrize(("reason", "send"), REFUSALS)
def test_refused_reduction_lowers_the_order_in_its_place(venue: Venue, reason: str, send: Any) -> None:
    venue.order("B", SELL, 5, 100)
    assert send(venue, build_replace(10, 100)) == [reason, "Restricted A"]
    assert venue.order("b", BUY, 2_000, 100) == ["Accepted b", "Trade A/b 10@100", "Trade B/b 5@100"]


@pytest.mark.parametrize(("reason", "send"), REFUSALS)
def test_refused_retreat_cancels_the_order(venue: Venue, reason: str, send: Any) -> None:
    assert send(venue, build_replace(1_000, 113)) == [reason, "REPLACE_REFUSED A"]


@pytest.mark.parametrize(
    ("side", "quantity", "price", "outcome"),
    [
        (SELL, 2_000, 101, ["REPLACE_REFUSED A"]),
        (BUY, None, 99, ["REPLACE_REFUSED A"]),
        (SELL, 30, None, ["REPLACE_REFUSED A"]),
        (SELL, 31, 99, ["Restricted A"]),
        (BUY, 999, 101, ["Restricted A"]),
        (SELL, 2_000, 99, []),
        (BUY, 1_000, 101, []),
        (SELL, None, None, []),
    ],
)
def test_only_the_half_that_takes_risk_away_applies(side: int, quantity: int, price: int, outcome: list[str]) -> None:
    venue = Venue()
    venue.order("A", side, 1_000, 100)
    venue.order("b", BUY + SELL - side, 30, 100)
    assert venue.send(ACME, refuse(build_replace(quantity, price, side=side))) == ["THROTTLED", *outcome]


def test_restatement_has_the_new_total_and_what_an_iceberg_displays() -> None:
    venue = Venue()
    venue.order("A", SELL, 1_000, 100, max_floor=100)
    venue.order("b", BUY, 30, 100)
    _, report = venue.put(ACME, refuse(build_replace(50, 100)))
    assert (report.attributes.quantity, report.cum_qty, report.leaves_qty) == (50, 30, 20)
    assert (report.cl_ord_id, report.display, report.ends_event) == ("A", (100, 20), True)


@pytest.mark.parametrize(
    ("old", "new", "is_canceled"),
    [
        ({"time_in_force": GTC}, {"time_in_force": DAY}, True),
        ({"time_in_force": GTC}, {"time_in_force": GTD, "expire_date": 2030_01_01}, True),
        ({"time_in_force": DAY}, {"time_in_force": GTD, "expire_time": at(12)}, True),
        ({"time_in_force": GTD, "expire_time": at(13)}, {"expire_time": at(12)}, True),
        ({"time_in_force": DAY}, {"time_in_force": GTD, "expire_time": at(18)}, False),
        ({"time_in_force": GTD, "expire_time": at(12)}, {"time_in_force": DAY}, False),
        ({"time_in_force": GTD, "expire_time": at(12)}, {"time_in_force": GTC, "expire_time": at(12)}, False),
    ],
)
def test_earlier_expiry_cancels_the_order(old: Any, new: Any, is_canceled: bool) -> None:
    venue = scheduled_venue()
    venue.tick_at(11)
    venue.order("A", SELL, 10, 100, **old)
    assert venue.send(ACME, refuse(build_replace(10, 100, **new)))[1:] == ["REPLACE_REFUSED A"] * is_canceled


@pytest.mark.parametrize(("rules", "outcome"), [(Rules.RELEASE_1_5, []), (Rules.RELEASE_2_0, ["REPLACE_REFUSED A"])])
@pytest.mark.parametrize("expiry", [{"expire_time": at(10)}, {"expire_date": 2000_01_01}])
def test_expiry_that_has_passed_cancels_the_order(expiry: Any, rules: Rules, outcome: list[str]) -> None:
    venue = scheduled_venue()
    venue.send("refdata", LimitSet("rules", rules))
    venue.tick_at(11)
    venue.order("A", SELL, 10, 100)
    assert venue.send(ACME, build_replace(10, 103, time_in_force=GTD, **expiry)) == ["INVALID_EXPIRY", *outcome]


def test_order_whose_new_expiry_has_passed_is_not_in_the_auction() -> None:
    venue = scheduled_venue()
    venue.tick_at(9.5)
    venue.order("A", SELL, 10, 100)
    venue.order("b", BUY, 10, 100)
    replace = build_replace(10, 100, time_in_force=GTD, expire_time=at(9.25))
    assert venue.send(ACME, replace) == ["INVALID_EXPIRY", "REPLACE_REFUSED A"]
    assert venue.set_phase("CONTINUOUS") == ["CONTINUOUS"]


def test_stop_is_only_reduced() -> None:
    venue = Venue(min_notional="5")
    venue.order("A", SELL, 100, 90, GTC, stop_price=95)
    tighter = build_replace(100, 94, order_type=STOP_LIMIT, time_in_force=DAY, stop_price=98)
    assert venue.send(ACME, refuse(tighter)) == ["THROTTLED"]
    assert venue.send(ACME, refuse(build_replace(1, 94, order_type=STOP_LIMIT))) == ["THROTTLED", "Restricted A"]
    venue.order("bid", BUY, 100, 95)
    assert venue.order("sale", SELL, 10, 95)[-2:] == ["Triggered A", "Trade bid/A 1@95"]


def test_market_order_in_an_auction_is_reduced() -> None:
    venue = Venue()
    venue.set_phase("OPENING_AUCTION")
    venue.order("A", SELL, 1_000, None)
    venue.order("b", BUY, 1_000, 100)
    assert venue.send(ACME, refuse(build_replace(10, None, order_type=MARKET))) == ["THROTTLED", "Restricted A"]
    assert venue.set_phase("CONTINUOUS") == ["AuctionTrade b/A 10@100", "CONTINUOUS"]


def test_refusal_cannot_leave_an_order_below_the_minimum() -> None:
    venue = Venue(min_notional="5")
    venue.order("A", SELL, 1_000, 100)
    assert venue.send(ACME, refuse(build_replace(4, 100))) == ["THROTTLED", "REPLACE_REFUSED A"]


@pytest.mark.parametrize(("reason", "outcome"), [("THROTTLED", ["REPLACE_REFUSED A"]), ("PRICE_OFF_TICK", [])])
def test_refused_replace_with_unreadable_terms_cancels(venue: Venue, reason: str, outcome: list[str]) -> None:
    invalid = invalid_replace("G", RejectReason[reason], orig_cl_ord_id="A", side=SELL)
    assert venue.send(ACME, invalid) == [reason, *outcome]


def test_duplicate_or_mismatched_replace_changes_nothing(venue: Venue) -> None:
    assert venue.send(ACME, refuse(build_replace(1, 113, name="A"))) == ["THROTTLED"]
    assert send_late(venue, build_replace(1, 113, name="A")) == ["DUPLICATE_CL_ORD_ID"]
    assert venue.send(ACME, refuse(build_replace(1, 99, side=BUY))) == ["THROTTLED"]
    assert venue.send(stream_of("b"), refuse(build_replace(1, 113))) == ["THROTTLED"]


def test_refused_replace_of_superseded_terms_or_another_account_changes_nothing(venue: Venue) -> None:
    assert venue.send(ACME, build_replace(500, 99, name="B")) == ["Replaced B"]
    assert venue.send(ACME, refuse(build_replace(1, 113))) == ["THROTTLED"]
    assert venue.send(ACME, refuse(structs.replace(build_replace(1, 113, of="B"), account="X"))) == ["THROTTLED"]


def test_safe_mode_does_not_hide_a_refusal(venue: Venue) -> None:
    venue.send("refdata", SafeModeSet(True, "ana", ""))
    assert venue.send(ACME, refuse(build_replace(10, 100), RejectReason.STALE_ORDER)) == ["STALE_ORDER", "Restricted A"]


def test_earlier_rules_keep_the_order(venue: Venue) -> None:
    venue.set_rules(Rules.RELEASE_1_4)
    assert send_late(venue, build_replace(10, 113)) == ["LATE_ORDER"]
    assert venue.cancel("G", SELL) == ["UNKNOWN_ORDER"]


@pytest.mark.parametrize(
    "send", [*(send for _, send in REFUSALS), lambda venue, _: venue.send(ACME, build_replace(2**63 - 1, 100))]
)
def test_cancel_may_name_a_rejected_replace(venue: Venue, send: Any) -> None:
    assert len(send(venue, build_replace(2_000, 100))) == 1
    assert venue.cancel("G", SELL) == ["REQUESTED A"]


def test_chain_of_replaces_continues_through_refused_ones(venue: Venue) -> None:
    venue.send(ACME, refuse(build_replace(2_000, 100, name="G1")))
    assert venue.send(ACME, refuse(build_replace(10, 100, name="G2", of="G1"))) == ["THROTTLED", "Restricted A"]
    (replaced,) = venue.put(ACME, build_replace(20, 101, name="G3", of="G2"))
    assert (replaced.cl_ord_id, replaced.orig_cl_ord_id, replaced.leaves_qty) == ("G3", "A", 20)


def test_late_cancel_learns_that_the_refusal_has_canceled_the_order(venue: Venue) -> None:
    venue.send(ACME, refuse(build_replace(1_000, 113)))
    (reject,) = venue.put(ACME, cancel_order("F", orig_cl_ord_id="G", side=SELL))
    assert (reject.reject_reason, reject.ord_status) == (RejectReason.ORDER_ENDED, OrdStatus.CANCELED)


def test_unused_cl_ord_id_belongs_to_the_order_that_takes_it(venue: Venue) -> None:
    venue.send(ACME, refuse(build_replace(2_000, 100)))
    assert venue.order("G", SELL, 1, 101) == ["Accepted G"]
    assert venue.cancel("G", SELL) == ["REQUESTED G"]


def test_latest_rejected_replace_of_a_live_order_outlasts_any_number_of_others(
    venue: Venue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cl_ord_ids, "RECENT_REJECTED_REPLACES", 2)
    venue.order("B", SELL, 1, 101)
    venue.send(ACME, refuse(build_replace(2_000, 100)))
    for number in range(20):
        venue.send(ACME, refuse(build_replace(2, 101, name=f"H{number}", of="B")))
    outcomes = [venue.cancel(name, SELL) for name in ("H0", "H18", "G")]
    assert outcomes == [["UNKNOWN_ORDER"], ["REQUESTED B"], ["REQUESTED A"]]


# The state of the market, and limits

OTHER_SESSION = "orders/ACME/ACME-2"
SAFE_MODE = "refdata", SafeModeSet(True, "ana", "")
KILL_SWITCH = "operator", kill_switch_set(KillScope.SESSION, "ACME-2", who="ana")
OBSTACLES = {
    "SAFE_MODE": SAFE_MODE,
    "KILL_SWITCH": KILL_SWITCH,
    "INSTRUMENT_HALTED": ("operator", InstrumentHalted("ALFA", "ana", "")),
    "MARKET_CLOSED": ("operator", phase_set(TradingPhase.CLOSED, who="ana")),
    "NOTIONAL_TOO_LARGE": ("refdata", participant_set("ACME", max_notional="1")),
    "NOTIONAL_TOO_SMALL": ("refdata", instrument_set("ALFA", UNITS, 2**62, min_notional="9000")),
    "QUANTITY_TOO_LARGE": ("refdata", instrument_set("ALFA", UNITS, 1_000)),
    "POSITION_LIMIT": ("refdata", instrument_set("ALFA", UNITS, 2**62, max_position="1000")),
}


@pytest.mark.parametrize("reason", OBSTACLES)
@pytest.mark.parametrize("is_resent", [False, True])
def test_retreat_that_meets_a_state_or_a_limit_cancels_the_order(venue: Venue, reason: str, is_resent: bool) -> None:
    venue.send(*OBSTACLES[reason])
    assert venue.send(OTHER_SESSION, build_replace(1_001, 99, name="G1")) == [reason]
    retreat = build_replace(1_001, 101, name="G2", of="G1")
    request = poss_dup_request(retreat, orig_sending_time=1, sending_time=1) if is_resent else retreat
    assert venue.send(OTHER_SESSION, request) == [reason, "REPLACE_REFUSED A"]


@pytest.mark.parametrize("reason", OBSTACLES)
def test_rules_of_release_1_5_keep_the_order_in_every_state(venue: Venue, reason: str) -> None:
    venue.set_rules(Rules.RELEASE_1_5)
    venue.send(*OBSTACLES[reason])
    assert venue.send(OTHER_SESSION, build_replace(1_001, 101)) == [reason]


@pytest.mark.parametrize(
    ("quantity", "price", "outcome"), [(1_000, 106, ["REPLACE_REFUSED A"]), (10, 94, ["Restricted A"]), (1_000, 94, [])]
)
def test_replace_beyond_the_band_restricts_the_order(quantity: int, price: int, outcome: list[str]) -> None:
    venue = Venue(price_band_bps=500)
    venue.order("A", SELL, 1_001, 100, max_floor=100)
    venue.order("b", BUY, 1, 100)
    assert venue.send(ACME, build_replace(quantity + 1, price)) == ["PRICE_OUTSIDE_BAND", *outcome]


def test_post_only_replace_that_would_trade_only_reduces(venue: Venue) -> None:
    venue.order("b", BUY, 1, 99)
    assert venue.send(ACME, build_replace(10, 99, post_only=True)) == ["POST_ONLY_WOULD_TRADE", "Restricted A"]


def test_stop_whose_new_price_is_reached_keeps_protecting(venue: Venue) -> None:
    venue.order("b", BUY, 1, 100)
    venue.order("S", SELL, 100, 90, stop_price=95)
    tighter = build_replace(50, 99, of="S", order_type=STOP_LIMIT, stop_price=100)
    assert venue.send(ACME, tighter) == ["STOP_PRICE_REACHED", "Restricted S"]


def test_reduction_in_safe_mode_is_rejected_and_lowers_the_order(venue: Venue) -> None:
    venue.send(*SAFE_MODE)
    assert venue.send(ACME, build_replace(10, 100)) == ["SAFE_MODE", "Restricted A"]


@pytest.mark.parametrize(
    "wrong",
    [
        invalid_replace("G", RejectReason.PRICE_OFF_TICK, orig_cl_ord_id="A", side=SELL),
        build_replace(0, 113),
        build_replace(2_000, 113, order_type=MARKET),
        build_replace(2_000, 113, time_in_force=IOC),
        build_replace(2_000, 113, time_in_force=GTD),
        build_replace(2_000, 113, expire_time=1),
        build_replace(2_000, 113, stop_price=5),
        build_replace(2_000, 113, max_floor=2_001),
        build_replace(2_000, 113, min_qty=1),
        build_replace(2_000, 113, name="A"),
        structs.replace(build_replace(2_000, 113), account="X"),
    ],
)
@pytest.mark.parametrize("obstacle", ["", "SAFE_MODE", "KILL_SWITCH", "QUANTITY_TOO_LARGE"])
def test_replace_that_is_wrong_in_itself_changes_nothing_even_if_a_state_hides_that(
    venue: Venue, wrong: Any, obstacle: str
) -> None:
    if obstacle:
        venue.send(*OBSTACLES[obstacle])
    assert [text in RejectReason.__members__ for text in venue.send(OTHER_SESSION, wrong)] == [True]


# DUNE has a budget of 100.00 USD.


def test_reduction_frees_the_reserved_funds() -> None:
    market = CreditMarket()
    market.enter("A", BUY, 10, 1_000)
    assert texts(market.put(ORDERS, refuse(build_replace(4, 1_000, side=BUY)))) == ["THROTTLED", "Restricted A"]
    assert market.budget() == (10_000, 4_000)


def test_replace_that_waits_too_long_for_funds_is_refused() -> None:
    market = CreditMarket()
    market.enter("A", BUY, 10, 1_000)
    replace = build_replace(20, 1_000, side=BUY, time_in_force=GTD, expire_time=market.now + 9 * SECOND_NS)
    assert market.put(ORDERS, replace) == []
    market.time_offset += 5 * SECOND_NS
    assert texts(market.tick()) == ["CREDIT_UNAVAILABLE", "REPLACE_REFUSED A"]


def test_replace_that_expires_while_it_waits_for_funds_cancels_its_order() -> None:
    market = CreditMarket()
    market.enter("A", BUY, 10, 1_000)
    replace = build_replace(20, 1_000, side=BUY, time_in_force=GTD, expire_time=market.now + SECOND_NS)
    assert market.put(ORDERS, replace) == []
    market.time_offset += 2 * SECOND_NS
    assert texts(market.grant(10_000)) == ["INVALID_EXPIRY", "REPLACE_REFUSED A"]


@pytest.mark.parametrize(
    ("lots", "price", "reports"), [(10, 900, ["Replaced G"]), (11, 900, ["Retreated A"]), (11, 1_000, [])]
)
def test_only_a_retreat_overtakes_orders_that_wait_for_funds(lots: int, price: int, reports: list[str]) -> None:
    market = CreditMarket()
    market.enter("A", BUY, 10, 1_000)
    assert market.enter("B", BUY, 10, 800) == []
    assert texts(market.put(ORDERS, build_replace(lots, price, side=BUY))) == reports


def test_replace_that_waits_for_funds_cannot_undo_a_later_refusal() -> None:
    market = CreditMarket()
    market.enter("A", BUY, 10, 1_000)
    assert market.put(ORDERS, build_replace(20, 1_000, name="G1", side=BUY)) == []
    tape = market.put(ORDERS, refuse(build_replace(4, 1_000, name="G2", of="G1", side=BUY)))
    assert texts(tape) == ["THROTTLED", "Restricted A", "CREDIT_UNAVAILABLE"]
    assert (market.grant(10_000), market.book()) == ([], ([("A", 1_000, 4)], []))


def test_later_replace_outlives_the_refusal_of_an_earlier_one() -> None:
    market = CreditMarket()
    market.enter("A", BUY, 10, 1_000)
    market.put(ORDERS, build_replace(20, 1_000, name="G1", side=BUY))
    market.time_offset += 4 * SECOND_NS
    market.put(ORDERS, build_replace(5, 900, name="G2", of="G1", side=BUY))
    market.time_offset += SECOND_NS
    assert texts(market.tick()) == ["CREDIT_UNAVAILABLE", "Replaced G2"]


def test_order_that_waits_for_funds_is_canceled_instead_of_reduced() -> None:
    market = CreditMarket()
    assert market.enter("A", BUY, 11, 1_000) == []
    tape = market.put(ORDERS, refuse(build_replace(4, 1_000, side=BUY)))
    assert texts(tape) == ["THROTTLED", "Accepted A", "REPLACE_REFUSED A"]
    assert market.grant(10_000) == []


def test_retreat_for_which_the_ledger_has_no_funds_cancels_the_order_under_the_rules_of_2_0() -> None:
    market = CreditMarket()
    market.set_rules(Rules.RELEASE_2_0)
    market.enter("A", BUY, 10, 1_000)
    assert market.put(ORDERS, build_replace(20, 900, side=BUY)) == []
    assert texts(market.refuse()) == ["INSUFFICIENT_CREDIT", "REPLACE_REFUSED A"]
    assert market.budget() == (10_000, 0)


def test_halt_during_the_wait_for_funds_refuses_each_replace_in_turn() -> None:
    market = CreditMarket()
    market.enter("A", BUY, 10, 1_000)
    market.put(ORDERS, build_replace(20, 1_000, name="G1", side=BUY))
    market.put(ORDERS, build_replace(20, 900, name="G2", of="G1", side=BUY))
    market.put(*OBSTACLES["INSTRUMENT_HALTED"])
    assert texts(market.grant(10_000)) == ["INSTRUMENT_HALTED", "INSTRUMENT_HALTED"]
    assert [(it.leaves, it.price) for it in market.matcher.instruments["ALFA"].orders()] == [(10, 900)]

"""What one order can cost: price protection, `max_notional`, and symmetric fees. Prices are in cents."""

from typing import Any

import pytest

from exchange.matching.order_types import AT_THE_CLOSE, MARKET_TO_LIMIT
from exchange.records.amounts import to_exact
from exchange.records.trading.fees import Fee, SymmetricRate
from exchange.records.trading.reference_data import RECORDS_PER_S, LimitSet
from exchange.records.trading.rules import Rules
from exchange.records.trading.trade_tape import Trade, TradeAmended
from tests.exchange.matching.auction_venue import Venue, stream_of
from tests.kit.records import (
    amend_trade,
    bust_trade,
    grant_budget,
    instrument_set,
    new_order,
    participant_set,
)
from tests.kit.symbol_partition import BUY, DAY, LIMIT, MARKET, SELL

CONTRACT = {"cash_settled": True, "max_price": "1"}


class Market(Venue):
    """ACME, whose orders have upper-case names, may have a limit. In a contract, both members have ample cash."""

    def __init__(self, limit: str | None = None, **keys: Any) -> None:
        super().__init__(**keys)
        self.tape: list[Any] = []
        self._keys = keys
        for name in ("ACME", "BOLT") if "max_price" in keys else ():
            self.send("refdata", participant_set(name, credit_check=True))
            self.send("credit", grant_budget(name, amount=str(to_exact(10**6, 0)), request=self.next_position))
        self.set_limit(limit)

    def put(self, stream: str, request: Any) -> list[Any]:
        self.tape = super().put(stream, request)
        return self.tape

    def set_limit(self, limit: str | None, **keys: Any) -> None:
        is_checked = "max_price" in self._keys
        self.send("refdata", participant_set("ACME", credit_check=is_checked, max_notional=limit, **keys))

    def change(self, **keys: Any) -> None:
        self.send("refdata", instrument_set("ALFA", **self._keys | keys))

    def trade(self, side: int, lots: int, price: int) -> None:
        """Let ACME take BOLT's order."""
        self.order(f"m{self.next_position}", BUY + SELL - side, lots, price)
        self.order(f"T{self.next_position}", side, lots, price)

    def try_order(self, side: int, lots: int, price: int | None, name: str = "", **terms: Any) -> str:
        """Enter an order of ACME, and return the detail of its reject."""
        self.order(name or f"A{self.next_position}", side, lots, price, **terms)
        return getattr(self.tape[0], "detail", "accepted")

    def list_fills(self) -> list[tuple[int, int]]:
        return [(it.quantity, it.price) for it in self.tape if isinstance(it, Trade)]

    def read_fees(self) -> tuple[Any, ...]:
        """Return the maker's and the taker's fee of the last record's trade or amendment."""
        (trade,) = (it for it in self.tape if isinstance(it, Trade | TradeAmended))
        return tuple(half.fee and half.fee.amount for half in (trade.maker, trade.taker))

    def list_cancels(self) -> list[str]:
        return [f"{it.reason.name} {it.cl_ord_id}" for it in self.tape if hasattr(it, "reason")]


def hold(side: int, lots: int, **keys: Any) -> Market:
    """Return a market in which ACME has a position, and then a limit of 25 USD."""
    market = Market(**keys)
    market.trade(side, lots, 50)
    market.set_limit("25")
    return market


# Price protection


@pytest.mark.parametrize(
    ("keys", "side", "start", "bound"),
    [
        (CONTRACT, SELL, 50, 40),
        (CONTRACT, BUY, 2, 12),
        (CONTRACT, SELL, 99, 89),
        ({}, SELL, 50, 45),
        ({}, BUY, 5_000, 5_500),
        ({}, BUY, 2, 3),
    ],
)
def test_percentage_is_of_max_price_or_else_of_the_best_price(keys: Any, side: int, start: int, bound: int) -> None:
    market = Market(price_protection="10%", reference_price=f"{start / 100:.2f}", **keys)
    for price in (start, bound, bound + (1 if side == BUY else -1)):
        market.order(f"m{price}", BUY + SELL - side, 1, price)
    market.order("A", side, 3, None)
    assert market.list_fills() == [(1, start), (1, bound)]


@pytest.mark.parametrize(("side", "start", "end"), [(SELL, 5, 1), (BUY, 95, 100)])
def test_bound_stays_within_the_prices_of_a_contract(side: int, start: int, end: int) -> None:
    market = Market(price_protection="10%", reference_price=f"{start / 100:.2f}", **CONTRACT)
    for price in (start, end):
        market.order(f"m{price}", BUY + SELL - side, 1, price)
    market.order("A", side, 3, None)
    assert market.list_fills() == [(1, start), (1, end)]


@pytest.mark.parametrize("in_auction", [False, True])
@pytest.mark.parametrize("trigger", [50, 2])
def test_one_lot_does_not_make_stops_sell_to_a_lone_bid(trigger: int, in_auction: bool) -> None:
    market = Market(price_protection="10%", **CONTRACT)
    market.order("A", SELL, 1_000, None, stop_price=50)
    market.order("B", SELL, 1_000, None, stop_price=45)
    market.order("lone", BUY, 2_000, 1)
    if in_auction:
        market.set_phase("REOPENING_AUCTION")
    market.order("sell", SELL, 1, trigger)
    market.order("buy", BUY, 1, trigger)
    if in_auction:
        market.set_phase("CONTINUOUS")
    assert market.list_fills() == [(1, trigger)]
    assert market.list_cancels() == ["MARKET_REMAINDER A", "MARKET_REMAINDER B"][: 1 if trigger == 50 else 2]


@pytest.mark.parametrize(
    ("keys", "last", "side", "price", "is_filled"),
    [
        (CONTRACT, 70, SELL, 60, True),
        (CONTRACT, 70, SELL, 59, False),
        (CONTRACT, 70, BUY, 81, False),
        (CONTRACT, 70, BUY, 5, True),
        (CONTRACT, None, SELL, 39, False),
        (CONTRACT, None, BUY, 60, True),
        (CONTRACT | {"reference_price": "0.20"}, None, BUY, 31, False),
        ({}, 70, SELL, 63, True),
        ({}, 70, SELL, 62, False),
        ({}, None, SELL, 1, True),
    ],
)
@pytest.mark.parametrize("way", ["market", "market to limit", "auction", "at the close"])
def test_market_order_stays_near_the_reference_price(
    way: str, keys: Any, last: int | None, side: int, price: int, is_filled: bool
) -> None:
    market = Market(price_protection="10%", **keys)
    if last is not None:
        market.trade(BUY, 1, last)
    market.order("lone", BUY + SELL - side, 1_000, price)
    if way == "market to limit":
        market.send(stream_of("A"), new_order("A", side, quantity=1_000, order_type=MARKET_TO_LIMIT))
    elif way == "market":
        market.order("A", side, 1_000, None)
    elif way == "auction":
        market.set_phase("REOPENING_AUCTION")
        market.order("A", side, 1_000, None)
        market.set_phase("CONTINUOUS")
    else:
        market.order("A", side, 1_000, None, AT_THE_CLOSE)
        market.set_phase("CLOSING_AUCTION")
        market.set_phase("CLOSED")
    assert [lots for lots, _ in market.list_fills()] == [1_000] * is_filled


def test_market_order_that_reaches_no_price_costs_nothing() -> None:
    market = Market("25", price_protection="10%", **CONTRACT)
    market.order("lone", BUY, 1_000, 1)
    assert market.order("A", SELL, 1_000, None) == ["Accepted A", "MARKET_REMAINDER A"]


def test_triggered_stop_without_a_bound_needs_its_worst_case_in_a_replace() -> None:
    market = Market("25", **CONTRACT)
    market.order("A", BUY, 25, None, stop_price=10)
    market.change(price_protection="10%")
    market.set_phase("CLOSING_AUCTION")
    market.trade(BUY, 1, 10)
    market.set_phase("CLOSED")
    assert "Triggered A" in market.set_phase("OPENING_AUCTION")
    market.replace("A", BUY, MARKET, DAY, 100, None)
    assert market.tape[0].detail == "can cost 100.00 USD, limit 25 USD"


# The limit max_notional


@pytest.mark.parametrize(
    ("side", "lots", "price", "terms", "outcome"),
    [
        (SELL, 1_000, 1, {}, "can cost 990.00 USD, limit 25 USD"),
        (SELL, 25, 1, {}, "accepted"),
        (SELL, 26, 1, {}, "can cost 25.74 USD, limit 25 USD"),
        (SELL, 2_500, 99, {}, "accepted"),
        (BUY, 2_500, 1, {}, "accepted"),
        (BUY, 51, 50, {}, "value 25.50 USD, limit 25 USD"),
        (SELL, 26, None, {"stop_price": 90}, "can cost 26.00 USD, limit 25 USD"),
        (BUY, 26, None, {"stop_price": 10}, "can cost 26.00 USD, limit 25 USD"),
        (SELL, 100, 2, {"stop_price": 90}, "can cost 98.00 USD, limit 25 USD"),
    ],
)
def test_order_in_a_contract_is_limited_by_what_it_can_lose(
    side: int, lots: int, price: int | None, terms: Any, outcome: str
) -> None:
    assert Market("25", **CONTRACT).try_order(side, lots, price, **terms) == outcome


def test_short_sale_is_limited_by_its_value_under_the_rules_of_release_1_1() -> None:
    market = Market("25", **CONTRACT)
    market.set_rules(Rules.RELEASE_1_1)
    assert market.try_order(SELL, 1_000, 1) == "accepted"


@pytest.mark.parametrize(
    ("phase", "terms", "most_lots", "detail"),
    [
        ("OPENING_AUCTION", {}, 25, "value 26.00 USD, limit 25 USD"),
        ("CONTINUOUS", {"time_in_force": AT_THE_CLOSE}, 25, "value 26.00 USD, limit 25 USD"),
        ("CONTINUOUS", {"stop_price": 50}, 50, "value 25.50 USD, limit 25 USD"),
    ],
)
def test_release_1_4_values_a_cheap_sale_that_waits_as_if_its_buyers_had_arrived(
    phase: str, terms: Any, most_lots: int, detail: str
) -> None:
    market = Market("25", reference_price="1")
    market.set_rules(Rules.RELEASE_1_4)
    market.set_phase(phase)
    assert market.try_order(SELL, most_lots, 1, **terms) == "accepted"
    assert market.try_order(SELL, most_lots + 1, 1, **terms) == detail
    market.set_rules(Rules.RELEASE_1_3)
    assert market.try_order(SELL, 2_500, 1, **terms) == "accepted"


@pytest.mark.parametrize("phase", ["CONTINUOUS", "OPENING_AUCTION"])
@pytest.mark.parametrize("terms", [{}, {"time_in_force": AT_THE_CLOSE}, {"stop_price": 50}])
def test_sale_is_valued_at_no_less_than_the_reference_price(phase: str, terms: Any) -> None:
    market = Market("25", reference_price="1")
    market.set_phase(phase)
    assert market.try_order(SELL, 25, 1, **terms) == "accepted"
    assert market.try_order(SELL, 26, 1, **terms) == "value 26.00 USD, limit 25 USD"


def test_sell_stop_above_the_reference_price_is_valued_at_its_stop_price() -> None:
    assert Market("25", reference_price="1").try_order(SELL, 13, 1, stop_price=200) == "value 26.00 USD, limit 25 USD"


@pytest.mark.parametrize("price", [94, 1, None])
def test_release_1_4_values_a_sale_that_needs_a_volatility_auction_at_the_last_trade(price: int | None) -> None:
    market = Market("25", price_band="5", volatility_auction_s=60)
    market.set_rules(Rules.RELEASE_1_4)
    market.trade(SELL, 1, 100)
    market.order("low", BUY, 1, 2)
    assert market.try_order(SELL, 26, price) == "value 26.00 USD, limit 25 USD"
    assert market.try_order(SELL, 26, 95) == "accepted"


def test_low_bid_does_not_lower_the_value_of_a_sale_in_an_auction() -> None:
    market = Market("25", reference_price="9")
    market.trade(SELL, 1, 100)
    market.set_phase("REOPENING_AUCTION")
    market.order("low", BUY, 1, 2)
    assert market.try_order(SELL, 26, None) == "value 26.00 USD, limit 25 USD"
    assert market.try_order(SELL, 25, 1, "A") == "accepted"
    assert market.replace("A", SELL, LIMIT, DAY, 26, 1) == ["NOTIONAL_TOO_LARGE"]


@pytest.mark.parametrize("keys", [CONTRACT, {}])
def test_stop_is_valued_at_its_price_bound(keys: Any) -> None:
    market = Market("25", price_protection="0.10", **keys)
    assert market.try_order(BUY, 50, None, stop_price=50) == "can cost 30.00 USD, limit 25 USD"
    assert market.try_order(BUY, 50, None, stop_price=40) == "accepted"


@pytest.mark.parametrize(("keys", "side", "far"), [({}, BUY, 90), (CONTRACT, BUY, 90), (CONTRACT, SELL, 10)])
def test_market_order_is_valued_at_the_last_price_that_it_needs(keys: Any, side: int, far: int) -> None:
    market = Market("25", **keys)
    market.order("near", BUY + SELL - side, 40, 50)
    market.order("far", BUY + SELL - side, 40, far)
    assert market.try_order(side, 41, None) == "can cost 36.90 USD, limit 25 USD"
    assert market.try_order(side, 40, None) == "accepted"


def test_market_order_is_valued_beyond_the_own_orders_that_it_cancels() -> None:
    market = Market()
    market.order("OWN", SELL, 40, 50)
    market.order("far", SELL, 40, 90)
    market.set_limit("25", self_trade_prevention="cancel_oldest")
    assert market.try_order(BUY, 40, None) == "can cost 36.00 USD, limit 25 USD"


def test_market_order_in_the_auction_of_a_contract_is_valued_at_any_price() -> None:
    market = Market("25", **CONTRACT)
    market.set_phase("REOPENING_AUCTION")
    assert market.try_order(SELL, 26, None) == "can cost 26.00 USD, limit 25 USD"


def test_holder_can_close_and_open_as_much_as_the_limit_allows() -> None:
    market = hold(BUY, 1_000, **CONTRACT)
    assert market.try_order(SELL, 1_026, 1) == "can cost 25.74 USD, limit 25 USD"
    assert market.try_order(SELL, 1_000, 3) == "value 30.00 USD, limit 25 USD"
    assert market.try_order(SELL, 1_025, 1) == "accepted"


def test_position_is_claimed_only_by_orders_that_need_it() -> None:
    market = hold(BUY, 1_000, **CONTRACT)
    assert market.try_order(SELL, 200, 90) == "accepted"
    assert market.try_order(SELL, 1_000, 2, "FIRST") == "accepted"
    assert market.try_order(SELL, 1_000, 1) == "can cost 990.00 USD, limit 25 USD"
    market.cancel("FIRST", SELL)
    assert market.try_order(SELL, 1_000, 1) == "accepted"


def test_claim_follows_fills_busts_replaces_and_the_limit() -> None:
    market = hold(BUY, 1_000, **CONTRACT)
    market.restarts = False  # a restart would count the claims afresh

    def count_unclaimed() -> int:
        """Return the lots that a further sale can close. It reports the cost of the others, at 0.99 each."""
        return 2_000 - round(float(market.try_order(SELL, 2_000, 1).split()[2]) / 0.99)

    market.order("A", SELL, 50, 40)
    assert count_unclaimed() == 1_000 - 50
    trade = market.next_position
    market.order("b", BUY, 10, 40)
    assert count_unclaimed() == 990 - 40
    market.send("operator", bust_trade(trade, who="ana"))
    assert count_unclaimed() == 1_000  # 40 lots can cost only 24 USD
    market.set_limit("20")
    assert count_unclaimed() == 1_000 - 40
    market.replace("A", SELL, LIMIT, DAY, 35, 40)
    assert count_unclaimed() == 1_000 - 35


def test_orders_at_the_close_share_the_position_that_is_left() -> None:
    market = hold(BUY, 1_000, **CONTRACT)
    for name in "AB":
        market.order(name, SELL, 500, 2, AT_THE_CLOSE)
    market.order("PROFIT", SELL, 200, 98)
    market.order("taker", BUY, 200, 98)
    assert market.set_phase("CLOSING_AUCTION") == ["CLOSING_AUCTION", "displayed 500@2", "Capped B"]
    assert market.tape[-1].display == (2, 300)


def test_partly_filled_closing_order_can_be_repriced_but_not_enlarged() -> None:
    market = hold(BUY, 1_000, **CONTRACT)
    market.order("A", SELL, 1_000, 2)
    market.order("b", BUY, 600, 2)
    market.replace("A", SELL, LIMIT, DAY, 1_000, 1)
    assert type(market.tape[0]).__name__ == "OrderReplaced"
    market.replace("A+", SELL, LIMIT, DAY, 1_100, 1)
    assert market.tape[0].detail == "can cost 99.00 USD, limit 25 USD"


@pytest.mark.parametrize(("sold", "fills"), [(0, [1_000]), (25, [1_000]), (400, [600]), (1_000, [])])
@pytest.mark.parametrize("terms", [{"stop_price": 2}, {"time_in_force": AT_THE_CLOSE}])
def test_waiting_order_closes_only_the_position_that_is_left(terms: Any, sold: int, fills: list[int]) -> None:
    market = hold(BUY, 1_000, **CONTRACT)
    assert market.try_order(SELL, 1_000, 2, "A", **terms) == "accepted"
    if sold:
        market.order("PROFIT", SELL, sold, 98)
        market.order("taker", BUY, sold, 98)
    market.order("bid", BUY, 1_001, 2)
    if "stop_price" in terms:
        reports = market.order("trigger", SELL, 1, 2)
    else:
        reports = market.set_phase("CLOSING_AUCTION") + market.set_phase("CLOSED")
    assert [lots for lots, _ in market.list_fills() if lots > 1] == fills
    assert ("Capped A" in reports, "NOTIONAL_TOO_LARGE A" in reports) == (sold == 400, sold == 1_000)


def test_first_stop_to_be_triggered_closes_the_position_that_is_left() -> None:
    market = hold(BUY, 1_000, **CONTRACT)
    for name, stop_price in (("A", 4), ("B", 3)):
        market.order(name, SELL, 500, 5, stop_price=stop_price)
    market.order("PROFIT", SELL, 500, 98)
    market.order("taker", BUY, 500, 98)
    market.order("bid", BUY, 1, 3)
    assert market.order("trigger", SELL, 1, 3)[2:] == ["Triggered A", "NOTIONAL_TOO_LARGE B"]


@pytest.mark.parametrize(("price", "terms"), [(1, {}), (None, {"self_trade_mode": 2})])
def test_check_that_depends_on_all_open_orders_uses_the_quota_up(price: int | None, terms: Any) -> None:
    market = hold(BUY, 1_000, **CONTRACT)
    market.restarts = False
    for number in range(200):
        market.order(f"REST{number}", SELL, 1, 99)
    market.order("bid", BUY, 10, 1)
    market.send("refdata", LimitSet(RECORDS_PER_S, 5))
    answers = [market.order(name, SELL, 1 if terms else 2_000, price, **terms)[0] for name in "ABC"]
    assert [answer == "THROTTLED" for answer in answers] == [False, False, True]


def test_short_holder_can_close_with_a_stop() -> None:
    market = hold(SELL, 40, **CONTRACT)
    assert market.try_order(BUY, 40, None, stop_price=60) == "accepted"
    assert market.try_order(BUY, 40, None, stop_price=60) == "can cost 40.00 USD, limit 25 USD"


@pytest.mark.parametrize(("held", "fills", "cancels"), [(BUY, [], ["NOTIONAL_TOO_LARGE A"]), (SELL, [(40, 90)], [])])
def test_stop_buy_without_a_bound_is_checked_at_its_trigger(held: int, fills: Any, cancels: list[str]) -> None:
    market = hold(held, 40)
    assert market.try_order(BUY, 40, None, "A", stop_price=60) == "accepted"
    market.order("far", SELL, 40, 90)
    market.order("sell", SELL, 1, 60)
    market.order("buy", BUY, 1, 60)
    assert (market.list_fills()[1:], market.list_cancels()) == (fills, cancels)


def test_market_buys_are_checked_at_the_uncross_where_only_one_closes_the_position() -> None:
    market = hold(SELL, 40)
    market.set_phase("REOPENING_AUCTION")
    assert [market.try_order(BUY, 40, None, name) for name in "AB"] == ["accepted"] * 2
    market.order("far", SELL, 80, 90)
    market.set_phase("CONTINUOUS")
    assert (market.list_fills(), market.list_cancels()) == ([(40, 90)], ["NOTIONAL_TOO_LARGE B"])


# Symmetric fees

FEES = {"fee_basis": "symmetric", "maker_fee": "-0.5", "taker_fee": "1", **CONTRACT}


@pytest.mark.parametrize(
    ("side", "price", "fees"), [(BUY, 1, (-4, 9)), (SELL, 99, (-4, 9)), (BUY, 50, (-125, 250)), (BUY, 100, (0, 0))]
)
def test_equal_risks_pay_equal_fees(side: int, price: int, fees: tuple[int, int]) -> None:
    market = Market(**FEES)
    market.trade(side, 1_000, price)
    assert market.read_fees() == fees


def test_small_fills_pay_the_symmetric_fee_together() -> None:
    market, paid = Market(**FEES), []
    for _ in range(5):
        market.trade(BUY, 2, 80)  # 0.32 cents
        paid.append(market.read_fees()[1])
    assert paid == [0, 0, 0, 1, 0]


def test_auction_charges_both_maker_rates_on_the_symmetric_basis() -> None:
    market = Market(**FEES | {"maker_fee": "0.5"})
    market.set_phase("REOPENING_AUCTION")
    market.trade(BUY, 1_000, 80)
    market.set_phase("CONTINUOUS")
    assert market.read_fees() == (80, 80)


@pytest.mark.parametrize(
    ("basis", "later", "corrected"),
    [("symmetric", "value", Fee(9, 2, "USD", SymmetricRate(1_000_000, 100))),
     ("value", "symmetric", Fee(990, 2, "USD", 1_000_000))],
)  # fmt: skip
def test_correction_and_bust_use_the_basis_of_the_fill(basis: str, later: str, corrected: Fee) -> None:
    market = Market(**FEES | {"fee_basis": basis})
    market.trade(BUY, 1_000, 80)
    cause = market.tape[-1].cause
    market.change(fee_basis=later, taker_fee="2")
    market.send("operator", amend_trade(cause, price="0.99", who="ana"))
    assert market.tape[0].taker.fee == corrected
    market.send("operator", bust_trade(cause, who="ana"))
    assert market.tape[0].taker.fee == corrected
    market.trade(BUY, 1, 40)  # less than a cent, unless the bust has left a fraction behind
    assert market.read_fees()[1] == 0

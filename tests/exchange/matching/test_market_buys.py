"""Credit-checked buys without a limit price. The matcher is restored from a snapshot after every record."""

import pytest

from exchange.matching import executor
from exchange.records.trading.credit import BudgetRequested
from exchange.records.trading.order_entry import SelfTradeMode, TimeInForce
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import LimitSet
from exchange.runtime.times import SECOND_NS
from tests.exchange.matching.credit_market import CreditMarket, texts
from tests.kit.records import grant_budget, instrument_set, participant_set, phase_set
from tests.kit.symbol_partition import BUY, FOK, IOC, MARKET, SELL, SymbolPartition, exact, shortfall


@pytest.fixture
def market() -> CreditMarket:
    """Return a market with offers of 5 at 10.00 and 5 at 20.00. DUNE's 100.00 USD buy seven of them."""
    market = CreditMarket()
    market.enter("a", SELL, 5, 1000)
    market.enter("b", SELL, 5, 2000)
    return market


def trade_at(market: CreditMarket, price: int) -> None:
    market.enter("x", SELL, 1, price)
    market.enter("y", BUY, 1, price)


def test_covered_order_does_not_wait(market: CreditMarket) -> None:
    assert market.enter("A", BUY, 7, None, FOK) == ["Accepted A", "Trade a/A 5@1000", "Trade b/A 2@2000"]
    assert market.budget() == (1000, 0)


def test_order_requests_the_cost_of_the_book_and_buys_what_the_funds_allow(market: CreditMarket) -> None:
    assert (market.enter("A", BUY, 99, None), market.requests()) == ([], [("USD", 5000)])
    expected = ["Accepted A", "Trade a/A 5@1000", "Trade b/A 3@2000", "INSUFFICIENT_CREDIT A"]
    assert (texts(market.grant(2999, is_short=True)), market.budget()) == (expected, (1999, 0))


def test_fee_counts_against_the_funds(market: CreditMarket) -> None:
    market.put("refdata", instrument_set("ALFA", taker_fee="1"))
    market.revoke(911)
    market.enter("A", BUY, 7, None)
    assert texts(market.refuse())[2:] == ["Trade b/A 1@2000", "INSUFFICIENT_CREDIT A"]
    assert market.budget() == (2019, 0)


@pytest.mark.parametrize(
    ("time_in_force", "min_qty", "required"), [(FOK, 0, "150.00"), (IOC, 8, "110.00"), (IOC, 0, "10.00")]
)
def test_order_is_rejected_unless_its_minimum_is_covered(
    market: CreditMarket, time_in_force: int, min_qty: int, required: str
) -> None:
    market.revoke(9001)
    market.enter("A", BUY, 10, None, time_in_force, min_qty=min_qty)
    assert shortfall(market.refuse()) == f"required {required} USD, available 9.99 USD"


def test_order_in_an_empty_book_needs_no_funds() -> None:
    assert CreditMarket().enter("A", BUY, 10**6, None) == ["Accepted A", "MARKET_REMAINDER A"]


def test_order_that_reaches_deep_requests_all_funds(market: CreditMarket, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(executor, "MAX_SWEEP_LEVELS", 1)
    assert (market.enter("A", BUY, 6, None), market.requests()) == ([], [("USD", None)])
    assert texts(market.refuse()) == ["Accepted A", "Trade a/A 5@1000", "Trade b/A 1@2000"]


def test_reading_a_deep_book_is_charged_as_a_search() -> None:
    market = CreditMarket()
    for number in range(40):
        market.enter(f"a{number}", SELL, 1, 1000 + number)
    market.put("refdata", LimitSet("records_per_s", 4))  # one record can be saved up
    assert (market.enter("A", BUY, 40, None, FOK), market.requests()) == ([], [("USD", 30_780)])
    market.cancel("DUNE-1", "X", "A", BUY)
    market.refuse()
    assert (market.enter("B", BUY, 40, None, FOK), market.requests()) == ([], [("USD", None)])


def test_order_does_not_spend_the_reservations_of_others(market: CreditMarket) -> None:
    market.enter("A", BUY, 10, 750)
    market.enter("B", BUY, 5, None)
    assert texts(market.refuse()) == ["Accepted B", "Trade a/B 2@1000", "INSUFFICIENT_CREDIT B"]


def test_funds_limit_the_refills_of_an_iceberg() -> None:
    market = CreditMarket()
    market.enter("a", SELL, 9, 3000, max_floor=2)
    market.enter("A", BUY, 9, None)
    assert texts(market.refuse())[1:] == ["Trade a/A 2@3000", "Trade a/A 1@3000", "INSUFFICIENT_CREDIT A"]


def test_fill_or_kill_is_not_partly_filled_when_prevention_skips_cheap_offers(market: CreditMarket) -> None:
    market.enter("A", SELL, 5, 900)
    market.enter("B", BUY, 8, None, FOK, self_trade_mode=SelfTradeMode.CANCEL_OLDEST)
    assert texts(market.refuse()) == ["Accepted B", "FILL_OR_KILL B"]


@pytest.mark.parametrize("time_in_force", [IOC, FOK])
def test_order_requests_funds_for_the_offers_behind_its_own(market: CreditMarket, time_in_force: int) -> None:
    market.enter("A", SELL, 5, 900)
    market.enter("B", BUY, 8, None, time_in_force, self_trade_mode=SelfTradeMode.CANCEL_OLDEST)
    assert market.requests() == [("USD", 6000)]
    assert texts(market.grant(6000)) == ["Accepted B", "SELF_TRADE A", "Trade a/B 5@1000", "Trade b/B 3@2000"]


def test_order_requests_funds_up_to_its_bound_if_an_offer_is_through_the_band() -> None:
    market = CreditMarket()
    market.put("refdata", instrument_set("ALFA", price_band_bps=400, volatility_auction_s=60, protection_ticks=90))
    trade_at(market, 1000)
    market.enter("a", SELL, 10, 950)
    assert (market.enter("A", BUY, 10, None), market.requests()) == ([], [("USD", 400)])
    assert texts(market.grant(400))[:2] == ["Accepted A", "VOLATILITY_AUCTION"]


def test_order_requests_the_funds_with_which_it_would_join_a_volatility_auction() -> None:
    market = CreditMarket()
    market.put("refdata", instrument_set("ALFA", price_band_bps=500, volatility_auction_s=60, protection_ticks=1500))
    trade_at(market, 1000)
    market.enter("a", SELL, 1, 1000)
    market.enter("b", SELL, 4, 1100)
    assert (market.enter("A", BUY, 5, None), market.requests()) == ([], [("USD", 2500)])
    assert texts(market.grant(2500))[1:] == ["Trade a/A 1@1000", "VOLATILITY_AUCTION", "displayed 4@2500"]


@pytest.mark.parametrize(
    ("time_in_force", "expected"),
    [(IOC, ["Trade a/A 4@1000", "Trade b/A 3@2000", "INSUFFICIENT_CREDIT A"]), (FOK, ["FILL_OR_KILL A"])],
)
def test_stop_reserves_at_its_stop_price_and_spends_the_unused_budget_too(
    market: CreditMarket, time_in_force: int, expected: list[str]
) -> None:
    market.enter("A", BUY, 8, None, time_in_force, stop_price=1000)
    assert market.budget() == (10_000, 8000)
    market.enter("c", BUY, 1, 1000)
    assert texts(market.refuse()) == ["Triggered A", *expected]


@pytest.mark.parametrize(
    ("price", "expected", "left"),
    [
        (2000, "AuctionTrade A/a 5@2000", 0),
        (2001, "INSUFFICIENT_CREDIT_IN_PARTITION A", 10_000),
        (900, "AuctionTrade A/a 5@900", 5500),
    ],
)
def test_order_at_the_close_must_be_covered_at_the_auction_price(price: int, expected: str, left: int) -> None:
    market = CreditMarket()
    trade_at(market, 1000)
    market.enter("A", BUY, 5, None, TimeInForce.AT_THE_CLOSE)
    market.set_phase("CLOSING_AUCTION")
    market.enter("a", SELL, 5, price)
    assert market.budget() == (10_000, 5000)
    assert (market.set_phase("CLOSED"), market.budget()) == ([expected, "CLOSED"], (left, 0))


def test_stop_that_joins_an_auction_keeps_its_reservation() -> None:
    market = CreditMarket()
    market.enter("A", BUY, 5, None, stop_price=1000)
    market.enter("B", BUY, 10, 500)
    market.set_phase("OPENING_AUCTION")
    trade_at(market, 1500)
    market.set_phase("CLOSED")
    assert market.set_phase("OPENING_AUCTION") == ["OPENING_AUCTION", "Triggered A"]
    assert market.budget() == (10_000, 10_000)


def test_auction_price_is_found_again_without_an_unfunded_order() -> None:
    market = CreditMarket()
    trade_at(market, 1000)
    market.set_phase("OPENING_AUCTION")
    for name, side, quantity, price in (
        ("A", BUY, 9, None),
        ("a", SELL, 1, 1000),
        ("b", SELL, 9, 3000),
        ("c", BUY, 1, 1000),
    ):
        market.enter(name, side, quantity, price)
    assert market.set_phase("CONTINUOUS") == [
        "INSUFFICIENT_CREDIT_IN_PARTITION A",
        "AuctionTrade c/a 1@1000",
        "CONTINUOUS",
    ]


def test_order_in_an_auction_without_any_price_requests_all_funds() -> None:
    market = CreditMarket()
    market.set_phase("OPENING_AUCTION")
    assert (market.enter("A", BUY, 5, None), market.requests()) == ([], [("USD", None)])
    assert texts(market.grant(5000, is_short=True)) == ["Accepted A"]
    market.enter("a", SELL, 5, 3000)
    assert (market.set_phase("CONTINUOUS")[0], market.budget()) == ("AuctionTrade A/a 5@3000", (0, 0))


@pytest.mark.parametrize(
    ("protection", "grant", "expected"),
    [
        (None, 1999, ["INSUFFICIENT_CREDIT A"]),
        (None, 2000, ["VOLATILITY_AUCTION"]),
        (1500, 2499, ["INSUFFICIENT_CREDIT A"]),
        (1500, 2500, ["VOLATILITY_AUCTION", "displayed 1@2500"]),
    ],
)
def test_order_starts_no_volatility_auction_that_it_cannot_join(
    protection: int | None, grant: int, expected: list[str]
) -> None:
    market = CreditMarket()
    listing = instrument_set("ALFA", price_band_bps=500, volatility_auction_s=60, protection_ticks=protection)
    market.put("refdata", listing)
    trade_at(market, 1000)
    market.enter("a", SELL, 10, 1000)
    market.enter("b", SELL, 1, 2000)
    market.enter("A", BUY, 11, None)
    assert texts(market.grant(grant, is_short=True)) == ["Accepted A", "Trade a/A 10@1000", *expected]


def test_fill_or_kill_can_spend_the_whole_budget(market: CreditMarket) -> None:
    market.revoke(1000)
    assert market.enter("A", BUY, 7, None, FOK) == ["Accepted A", "Trade a/A 5@1000", "Trade b/A 2@2000"]


@pytest.mark.parametrize(("grant", "quantity", "outcome"), [(0, 5, "Trade a/A 5@1000"), (10**6, 6, "FILL_OR_KILL A")])
def test_fill_or_kill_with_prevention_is_bounded_by_its_funds_and_its_protection(
    market: CreditMarket, grant: int, quantity: int, outcome: str
) -> None:
    market.put("refdata", instrument_set("ALFA", protection_ticks=500))
    market.revoke(5000)
    market.grant(grant)
    reports = market.enter("A", BUY, quantity, None, FOK, self_trade_id="desk") or texts(market.refuse())
    assert reports == ["Accepted A", outcome]


def test_triggered_stop_with_a_limit_trades_what_it_has_reserved_during_a_deficit(market: CreditMarket) -> None:
    market.enter("A", BUY, 4, 1000, stop_price=1000)
    market.revoke(9000)
    assert market.enter("c", BUY, 1, 1000)[2:] == ["Triggered A", "Trade a/A 4@1000"]


@pytest.fixture
def auction() -> CreditMarket:
    """Return an auction in which DUNE's market buys A and B each reserve 40.00 USD."""
    market = CreditMarket()
    trade_at(market, 1000)
    market.set_phase("OPENING_AUCTION")
    market.enter("A", BUY, 4, None)
    market.enter("B", BUY, 4, None)
    return market


def test_orders_in_an_auction_must_be_covered_together(auction: CreditMarket) -> None:
    auction.enter("a", SELL, 8, 1500)
    assert auction.set_phase("CONTINUOUS")[:2] == ["INSUFFICIENT_CREDIT_IN_PARTITION B", "AuctionTrade A/a 4@1500"]


def test_uncross_says_that_funds_are_lacking_once_the_ledger_has_said_so(auction: CreditMarket) -> None:
    auction.enter("a", SELL, 8, 1500)
    auction.tick()
    auction.refuse()
    assert auction.set_phase("CONTINUOUS")[0] == "INSUFFICIENT_CREDIT B"


@pytest.mark.parametrize(("price", "requests"), [(1250, []), (1251, [("USD", 8)])])
def test_tick_requests_what_the_orders_lack_at_the_indicative_price(
    auction: CreditMarket, price: int, requests: list[tuple[str, int]]
) -> None:
    auction.enter("a", SELL, 8, price)
    auction.enter("b", BUY, 1, None)
    auction.tick()
    assert auction.requests() == requests


def test_request_after_an_extension_counts_what_the_market_buy_has_reserved_for_the_uncross() -> None:
    market = SymbolPartition()  # without restarts, which would add the orders up afresh
    market.put("refdata", instrument_set("ALFA", reference_ticks=1000, price_band_bps=500, volatility_auction_s=60))
    market.put("operator", phase_set(TradingPhase.OPENING_AUCTION))
    market.put("refdata", participant_set("ACME", credit_check=True))
    market.put("credit", grant_budget("ACME", amount=exact(10_000), request=market.next_position))
    market.order("ACME-1", "A", BUY, 5, None, order_type=MARKET)
    market.order("CRUX-1", "B", SELL, 5, 1500)
    market.tick()
    market.put("operator", phase_set(TradingPhase.CONTINUOUS))  # 15.00 extends the auction
    market.order("BOLT-1", "C", BUY, 5, None, order_type=MARKET)
    market.order("CRUX-1", "D", SELL, 5, 2100)
    market.tick()
    requests = [(each.account, each.amount) for each in market.reports if isinstance(each, BudgetRequested)]
    assert requests == [("ACME", exact(500))]


def test_requests_of_an_auction_follow_its_market_buys_from_tick_to_tick() -> None:
    market = SymbolPartition()  # without restarts, which would add the orders up afresh
    market.put("refdata", instrument_set("ALFA", reference_ticks=1000))
    market.put("operator", phase_set(TradingPhase.OPENING_AUCTION))
    for name in ("ACME", "BOLT"):
        market.put("refdata", participant_set(name, credit_check=True))
        market.put("credit", grant_budget(name, amount=exact(10_000), request=market.next_position))
    for session, name, lots in (("ACME-1", "A", 1), ("BOLT-1", "B", 6), ("ACME-1", "C", 7)):
        market.order(session, name, BUY, lots, None, order_type=MARKET)
    market.order("CRUX-1", "D", SELL, 20, 2000)

    def tick() -> list[tuple[str, int | str | None]]:
        market.time_offset += 5 * SECOND_NS  # the ledger has not answered, so the matcher asks again
        market.tick()
        return [(each.account, each.amount) for each in market.reports if isinstance(each, BudgetRequested)]

    assert tick() == [("ACME", exact(6_000)), ("BOLT", exact(2_000))]
    market.cancel("ACME-1", "E", "A", BUY)
    assert tick() == [("BOLT", exact(2_000)), ("ACME", exact(4_000))]
    market.put("refdata", participant_set("BOLT", credit_check=True, taker_fees={"ALFA": "1"}))
    assert tick() == [("BOLT", exact(2_120)), ("ACME", exact(4_000))]


@pytest.mark.parametrize(("quantity", "outcome"), [(10_000, "Accepted A"), (10_001, "INSUFFICIENT_CREDIT")])
def test_order_without_any_price_needs_one_tick_for_each_lot(quantity: int, outcome: str) -> None:
    market = CreditMarket()
    market.set_phase("OPENING_AUCTION")
    market.enter("A", BUY, quantity, None)
    assert texts(market.refuse()) == [outcome]

"""The fees on the tape (docs/venue/fees.md). The matcher is restored from a snapshot after every record."""

from fractions import Fraction
from typing import Any

import pytest
from msgspec import structs

from exchange.records.trading.fees import Fee
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.rules import Rules
from exchange.records.trading.trade_tape import Trade, TradeAmended
from tests.exchange.matching.credit_market import CreditMarket
from tests.kit.records import amend_trade, bust_trade, grant_budget, instrument_set, participant_set, phase_set
from tests.kit.symbol_partition import BUY, FOK, IOC, MARKET, SELL, CreditPartition, shortfall


@pytest.fixture
def market() -> CreditPartition:
    market = CreditPartition()
    for symbol in ("ALFA", "BETA"):
        market.put("refdata", instrument_set(symbol, maker_fee="-0.02", taker_fee="0.1"))
    return market


def fees(records: list[Any]) -> list[tuple[Any, ...]]:
    """Return the maker's and the taker's fee of each trade or amendment, in minor units."""
    trades = [record for record in records if isinstance(record, Trade | TradeAmended)]
    return [tuple(half.fee and half.fee.amount for half in (trade.maker, trade.taker)) for trade in trades]


def cross(market: CreditPartition, lots: int = 100, price: int = 4225, symbol: str = "ALFA") -> list[Any]:
    """Let BOLT buy from ACME, which is the maker."""
    market.order("ACME-1", f"A{market.next_position}", SELL, lots, price, symbol=symbol)
    return market.order("BOLT-1", f"B{market.next_position}", BUY, lots, price, symbol=symbol)


def test_taker_pays_and_maker_gets_a_rebate(market: CreditPartition) -> None:
    _, trade = cross(market)
    assert (trade.maker.fee, trade.taker.fee) == (Fee(-84, 2, "USD", -20_000), Fee(422, 2, "USD", 100_000))


def test_side_without_a_rate_has_no_fee() -> None:
    market = CreditPartition()
    assert fees(cross(market)) == [(None, None)]
    market.put("refdata", instrument_set("ALFA", taker_fee="0.1"))
    assert fees(cross(market)) == [(None, 422)]


@pytest.mark.parametrize(("price", "expected"), [(999, (0, 0)), (1000, (0, 1)), (4999, (0, 4)), (5000, (-1, 5))])
def test_fee_is_rounded_towards_zero(market: CreditPartition, price: int, expected: tuple[int, int]) -> None:
    assert fees(cross(market, 1, price)) == [expected]


def test_fills_too_small_for_a_fee_pay_it_together(market: CreditPartition) -> None:
    trades = [cross(market, 1, 400)[-1] for _ in range(5)]  # each costs the taker 0.4 cents
    assert fees(trades) == [(0, 0), (0, 0), (0, 1), (0, 0), (0, 1)]
    bust = market.put("operator", bust_trade(trades[2].cause))
    assert fees(bust) == [(0, 1)]


def sum_fees(records: list[Any]) -> tuple[int, int]:
    """Return the total of the makers' and of the takers' fees, in minor units."""
    return sum(maker or 0 for maker, _ in fees(records)), sum(taker or 0 for _, taker in fees(records))


@pytest.mark.long
@pytest.mark.parametrize(("rules", "cents"), [(Rules.RELEASE_1_1, 196), (Rules.RELEASE_1_0, 100)])
@pytest.mark.parametrize("buyer", ["BOLT-1", "DUNE-1"])
@pytest.mark.parametrize("buyer_is_maker", [False, True])
def test_small_orders_pay_as_much_as_a_large_one(rules: Rules, cents: int, buyer: str, buyer_is_maker: bool) -> None:
    market = CreditPartition()
    market.set_rules(rules)
    market.put("refdata", instrument_set("ALFA", maker_fee="1", taker_fee="1"))
    market.grant(9796)  # DUNE has exactly the price and the fee of 400 lots at 0.49
    maker, taker = ((buyer, BUY), ("ACME-1", SELL)) if buyer_is_maker else (("ACME-1", SELL), (buyer, BUY))
    market.order(maker[0], "M", maker[1], 400, 49)
    trades = [market.order(taker[0], f"T{number}", taker[1], 4, 49)[-1] for number in range(100)]
    assert sum_fees(trades) == (cents, cents)


def test_both_sides_of_an_auction_pay_the_fractions() -> None:
    market = CreditPartition()
    market.put("refdata", instrument_set("ALFA", maker_fee="1"))
    market.put("operator", phase_set(TradingPhase.OPENING_AUCTION))
    market.order("DUNE-1", "D", BUY, 100, 49)
    for number in range(25):
        market.order("ACME-1", f"A{number}", SELL, 4, 49)
    assert sum_fees(market.put("operator", phase_set(TradingPhase.CONTINUOUS))) == (49, 49)


@pytest.mark.parametrize(("quantity", "terms"), [(4, {}), (5, {}), (5, {"min_qty": 4}), (99, {"self_trade_id": "x"})])
def test_market_order_that_is_not_filled_completely_pays_too(quantity: int, terms: dict[str, Any]) -> None:
    market = CreditMarket()
    market.put("refdata", instrument_set("ALFA", taker_fee="1"))
    if "self_trade_id" in terms:
        market.enter("OWN", SELL, 10, 100_000, **terms)  # which ends each order, and which its funds do not cover
    for number in range(25):
        market.enter(f"a{number}", SELL, 4, 49)
        if not market.enter(f"A{number}", BUY, quantity, None, IOC, **terms):
            market.refuse()
    assert market.budget() == (10_000 - 4900 - 49, 0)


@pytest.mark.parametrize("time_in_force", [IOC, FOK])
def test_carried_fee_does_not_cost_a_market_order_its_last_lot(time_in_force: int) -> None:
    market = CreditPartition()
    market.put("refdata", instrument_set("ALFA", taker_fee="1"))
    for name, price in (("A", 90), ("B", 150), ("C", 250)):
        market.order("ACME-1", name, SELL, 1, price)
    market.order("DUNE-1", "D1", BUY, 1, 90)  # 0.9 cents are carried
    market.revoke(10_000 - 90 - 404)
    records = market.order("DUNE-1", "D2", BUY, 2, None, order_type=MARKET, time_in_force=time_in_force)
    assert (fees(records), market.budget()) == ([(None, 1), (None, 3)], (0, 0))


@pytest.fixture
def indebted() -> CreditPartition:
    """DUNE has bought three times with the funds for 90 cents and their fee of 0.9 cents, but no whole cent."""
    market = CreditPartition()
    market.put("refdata", instrument_set("ALFA", taker_fee="1"))
    market.order("ACME-1", "A", SELL, 99, 90)
    market.revoke(10_000)
    market.put("credit", grant_budget("DUNE", amount=str(9 * 10**33), request=99))
    for number in range(3):
        market.grant(90)
        assert fees(market.order("DUNE-1", f"D{number}", BUY, 1, 90)) == [(None, 0)]
    return market


def test_sale_pays_all_that_purchases_could_not(indebted: CreditPartition) -> None:
    indebted.order("ACME-1", "B", BUY, 1, 80)
    assert fees(indebted.order("DUNE-1", "S", SELL, 1, 80)) == [(None, 3)]


def test_buyer_cannot_defer_its_fees_for_ever(indebted: CreditPartition) -> None:
    indebted.grant(90)
    assert indebted.order("DUNE-1", "D", BUY, 1, 90) == []
    assert shortfall(indebted.refuse()) == "required 0.92 USD, available 0.90 USD"
    indebted.grant(1)
    assert fees(indebted.order("DUNE-1", "E", BUY, 1, 90)) == [(None, 1)]


@pytest.mark.parametrize(("maker_fee", "taker_fee", "total"), [("-1", "1", (-49, 49)), ("1", "-0.5", (49, -24))])
def test_small_fills_earn_the_whole_rebate(maker_fee: str, taker_fee: str, total: tuple[int, int]) -> None:
    market = CreditPartition()
    market.put("refdata", instrument_set("ALFA", maker_fee=maker_fee, taker_fee=taker_fee))
    trades = [cross(market, 4, 49)[-1] for _ in range(25)]
    assert sum_fees(trades) == total


def test_carried_rebate_is_paid_only_from_the_fee_of_the_same_trade() -> None:
    market = CreditPartition()
    market.put("refdata", instrument_set("ALFA", maker_fee="-1", taker_fee="1"))
    market.order("ACME-1", "A", SELL, 9, 90)
    trades = [
        market.order(session, name, BUY, 1, 90)[-1]
        for session, name in zip(("BOLT-1", "CRUX-1") * 2, "ABCD", strict=True)
    ]
    assert fees(trades) == [(0, 0), (0, 0), (-1, 1), (-1, 1)]


@pytest.mark.parametrize(
    ("busted", "terms", "next_fees"),
    [(0, (None, "0"), [1, 2]), (1, (None, "0"), [2, 2]), (1, (None, "2"), [3, 2]), (0, ("0.25", None), [1, 2])],
)
def test_carried_sum_follows_busts_and_corrections(
    busted: int, terms: tuple[str | None, str | None], next_fees: list[int]
) -> None:
    """Two trades cost 1.96 cents each, and have reported 1 and 2. The total stays the exact one, rounded down."""
    market = CreditPartition()
    market.put("refdata", instrument_set("ALFA", taker_fee="1"))
    trades = [cross(market, 4, 49)[-1] for _ in range(2)]
    price, quantity = terms
    market.put("operator", amend_trade(trades[busted].cause, price=price, quantity=quantity))
    assert [fees(cross(market, 4, 49))[0][1] for _ in range(2)] == next_fees


def test_later_fees_pay_back_the_fractions_of_busted_fills() -> None:
    market = CreditPartition()
    market.put("refdata", instrument_set("ALFA", taker_fee="1"))
    trades = [cross(market, 1, 50)[-1] for _ in range(8)]  # each costs half a cent, and every second one reports 1
    for trade in trades[::2]:
        market.put("operator", bust_trade(trade.cause))
    assert [fees(cross(market, 1, price))[0][1] for price in (100, 500, 500)] == [0, 4, 5]


def test_carried_fee_waits_until_a_checked_buyer_can_pay_it(market: CreditPartition) -> None:
    market.order("ACME-1", "A", SELL, 9, 500)
    assert fees(market.order("DUNE-1", "D1", BUY, 1, 500)) == [(0, 0)]  # half a cent is carried
    market.order("DUNE-1", "REST", BUY, 1, 100)
    market.revoke(10_000 - 500 - 601)  # which leaves 500.9 cents unused
    assert fees(market.order("DUNE-1", "D2", BUY, 1, 500)) == [(0, 0)]
    market.grant(501)
    assert fees(market.order("DUNE-1", "D3", BUY, 1, 500)) == [(0, 1)]
    assert market.budget() == (101, Fraction("100.1"))


def test_fee_has_the_scale_of_the_quote_asset_and_can_exceed_64_bits(market: CreditPartition) -> None:
    listing = instrument_set("ETH/BTC", (1, 5, 1, 3), base="ETH", quote="BTC", taker_fee="0.25")
    market.put("refdata", structs.replace(listing, quote_scale=8))
    fee = cross(market, 1500, 5123, "ETH/BTC")[-1].taker.fee  # 1.5 at 0.05123
    assert (fee.amount, fee.decimals, fee.asset) == (19_211, 8, "BTC")
    assert fees(cross(market, 10**6, 10**18)) == [("-2" + "0" * 20, "1" + "0" * 21)]


def test_own_rate_for_the_symbol_precedes_that_for_all_and_the_instruments(market: CreditPartition) -> None:
    market.put("refdata", participant_set("BOLT", taker_fees={"*": "0.05", "BETA": "0"}))
    market.put("refdata", participant_set("ACME", maker_fees={"BETA": "-0.04"}, taker_fees={"*": "9"}))
    assert fees(cross(market) + cross(market, symbol="BETA")) == [(-84, 211), (-169, None)]
    market.put("refdata", participant_set("BOLT"))
    assert fees(cross(market)) == [(-85, 422)]  # with the carried half cent of the first rebate


def test_each_fill_has_the_rate_that_is_in_force_then(market: CreditPartition) -> None:
    market.order("ACME-1", "A", SELL, 100, 1000)
    market.order("CRUX-1", "C", SELL, 100, 1000)
    market.put("refdata", instrument_set("ALFA", maker_fee="0.3", taker_fee="0.5"))
    market.put("refdata", participant_set("CRUX", maker_fees={"*": "0"}))
    assert fees(market.order("BOLT-1", "B", BUY, 150, 1000)) == [(300, 500), (None, 250)]


def test_both_sides_of_an_auction_pay_their_maker_rate_and_get_no_rebate(market: CreditPartition) -> None:
    market.put("refdata", participant_set("ACME", maker_fees={"*": "0.04"}))
    market.put("operator", phase_set(TradingPhase.OPENING_AUCTION))
    cross(market)
    assert fees(market.put("operator", phase_set(TradingPhase.CONTINUOUS))) == [(None, 169)]


def test_correction_has_the_original_rates_and_a_bust_reverses_its_fees(market: CreditPartition) -> None:
    _, trade = cross(market)
    market.put("refdata", instrument_set("ALFA", taker_fee="5"))
    commands = amend_trade(trade.cause, price="40"), amend_trade(trade.cause, quantity="50"), bust_trade(trade.cause)
    amendments = [market.put("operator", command)[0] for command in commands]
    assert fees(amendments) == [(-80, 400), (-40, 200), (-40, 200)]


def test_buyer_reserves_the_higher_rate_and_spends_the_fee_of_its_role(market: CreditPartition) -> None:
    assert market.order("DUNE-1", "D1", BUY, 10, 1000) == []
    assert shortfall(market.refuse()) == "required 100.10 USD, available 100.00 USD"
    market.order("ACME-1", "A1", SELL, 3, 1000)
    market.order("DUNE-1", "D2", BUY, 9, 1000)
    assert market.budget() == (6997, 6006)
    assert fees(market.order("ACME-1", "A2", SELL, 6, 1000)) == [(-1, 6)]
    assert market.budget() == (997, 0)  # the rebate arrives through the ledger


def test_seller_reserves_no_fee(market: CreditPartition) -> None:
    market.order("ACME-1", "A", BUY, 10, 1000)
    assert fees(market.order("DUNE-1", "D", SELL, 10, 1000)) == [(-2, 10)]
    assert (market.budget("ALFA"), market.budget()) == ((0, 0), (10_000, 0))


@pytest.mark.parametrize(
    "change", [instrument_set("ALFA", maker_fee="2"), participant_set("DUNE", credit_check=True, taker_fees={"*": "2"})]
)
def test_higher_rate_cancels_the_newest_order_that_is_no_longer_covered(market: CreditPartition, change: Any) -> None:
    market.order("DUNE-1", "OLD", BUY, 5, 1000)
    market.order("DUNE-1", "NEW", BUY, 1, 4900)
    assert market.budget() == (10_000, Fraction("9909.9"))
    market.put("refdata", change)
    assert [int(report.amount) for report in market.reports] == [98 * 10**34]
    assert [(each.cl_ord_id, each.reason.name) for each in market.refuse()] == [("NEW", "INSUFFICIENT_CREDIT")]
    assert market.budget() == (10_000, 5100)

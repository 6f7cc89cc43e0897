"""The matcher's credit check (docs/members/rules.md, credit checks)."""

from collections.abc import Callable
from typing import Any

import pytest

from ordinal.exchange.records.trading.credit import (
    BudgetExceeded,
    BudgetOpened,
    BudgetReturned,
    GrantBudget,
    RecallBudget,
)
from ordinal.exchange.records.trading.operator_commands import KillScope, KillSwitchSet
from ordinal.exchange.records.trading.order_entry import (
    MassCancel,
    NewOrder,
    OrderAttributes,
    OrderOptions,
    SessionConnected,
    SessionDisconnected,
)
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.times import DAY_NS
from tests.kit.records import UNITS, day_end_at, instrument_set, participant_set
from tests.kit.symbol_partition import BUY, FOK, IOC, MARKET, SELL, CreditPartition, outcomes, shortfall, trades

ORDERS = "orders/DUNE/DUNE-1"


def test_each_asset_opens_one_budget() -> None:
    market = CreditPartition()
    market.put("refdata", participant_set("ECHO", credit_check=True))
    assert market.reports == [BudgetOpened("ECHO", asset) for asset in ("ALFA", "USD", "BETA")]
    market.put("refdata", instrument_set("EURUSD", (1, 4, 1, 0), 9, base="EUR"))
    assert market.reports == [BudgetOpened("DUNE", "EUR"), BudgetOpened("ECHO", "EUR")]
    market.put("refdata", participant_set("ACME", credit_check=True))  # a duplicate
    assert market.reports == []
    assert shortfall(market.order("DUNE-1", "A", SELL, 1, 1, symbol="EURUSD")) == "required 1 EUR, available 0 EUR"


def test_buys_of_all_instruments_share_the_quote_budget() -> None:
    market = CreditPartition()
    market.order("DUNE-1", "A", BUY, 6, 1000)
    rejected = market.order("DUNE-1", "B", BUY, 1, 4001, symbol="BETA")
    assert shortfall(rejected) == "required 40.01 USD, available 40.00 USD"
    assert market.reports == [BudgetExceeded("DUNE", "USD", 10_001)]
    market.order("DUNE-1", "C", BUY, 1, 4000, symbol="BETA")
    assert market.budget() == (10_000, 10_000)


@pytest.mark.parametrize("side", [2, 5, 6])
def test_sells_and_short_sales_need_the_base_asset(side: int) -> None:
    market = CreditPartition()
    assert shortfall(market.order("DUNE-1", "A", side, 11, 1000)) == "required 11 ALFA, available 10 ALFA"
    market.order("DUNE-1", "B", side, 10, 1000)
    market.order("ACME-1", "C", BUY, 4, 1000)
    assert (market.budget("ALFA"), market.budget()) == ((6, 6), (10_000, 0))


def test_price_improvement_stays_in_the_budget() -> None:
    market = CreditPartition()
    market.order("ACME-1", "A", SELL, 4, 900)
    market.order("DUNE-1", "B", BUY, 10, 1000)
    assert market.budget() == (6400, 6000)
    market.order("ACME-1", "C", SELL, 6, 900)
    assert market.budget() == (400, 0)


def test_self_trade_spends_both_budgets() -> None:
    market = CreditPartition()
    market.order("DUNE-1", "A", SELL, 4, 900)
    market.order("DUNE-1", "B", BUY, 3, 1000)
    assert (market.budget(), market.budget("ALFA")) == ((7300, 0), (7, 1))


@pytest.mark.parametrize(("time_in_force", "min_qty", "left"), [(IOC, 0, 6000), (FOK, 0, 10_000), (IOC, 5, 10_000)])
def test_immediate_orders_spend_only_their_fills(time_in_force: int, min_qty: int, left: int) -> None:
    market = CreditPartition()
    market.order("ACME-1", "A", SELL, 4, 1000)
    attributes = OrderAttributes(None, "ALFA", BUY, 2, time_in_force, 10, 1000, OrderOptions(min_qty))
    assert outcomes(market.put(ORDERS, NewOrder(1, 1, b"", "B", attributes, UNITS)))[-1] == "OrderCanceled"
    assert market.budget() == (left, 0)


def end_day(market: CreditPartition) -> None:
    market.put("refdata", day_end_at(0))
    market.time_offset += DAY_NS


@pytest.mark.parametrize(
    "remove",
    [
        lambda market: market.cancel("DUNE-1", "B", "A", BUY),
        lambda market: market.cancel_on_behalf(market.next_position - 1),
        lambda market: market.put(ORDERS, MassCancel(1, 2, b"", "B", 7, None, None, False, ("sym-1",))),
        lambda market: market.put(ORDERS, SessionDisconnected(1, 2, 1, True)),
        lambda market: market.put("operator", KillSwitchSet(KillScope.PARTICIPANT, "DUNE", True, "jane", "")),
        end_day,
    ],
    ids=["cancel", "operator", "mass cancel", "disconnect", "kill switch", "expiry"],
)
def test_removed_order_frees_its_reservation(remove: Callable[[CreditPartition], object]) -> None:
    market = CreditPartition()
    market.put(ORDERS, SessionConnected(1, 1, 1, "gateway-1", 1, True, 0, False))
    market.order("DUNE-1", "A", BUY, 6, 1000)
    assert market.budget() == (10_000, 6000)
    remove(market)
    market.tick()
    assert market.budget() == (10_000, 0)


def test_replace_is_checked_for_its_unfilled_quantity() -> None:
    market = CreditPartition()
    market.order("DUNE-1", "A", BUY, 10, 1000)
    market.order("ACME-1", "S", SELL, 4, 1000)
    assert shortfall(market.replace("DUNE-1", "B", "A", BUY, 10, 1001)) == "required 60.06 USD, available 60.00 USD"
    assert market.budget() == (6000, 6000)
    market.replace("DUNE-1", "C", "A", BUY, 16, 500)
    assert market.book()[0] == [("C", 500, 12)]
    market.replace("DUNE-1", "D", "C", BUY, 6, 500)
    assert market.budget() == (6000, 1000)
    market.replace("DUNE-1", "E", "D", BUY, 1, 900)
    assert market.budget() == (6000, 0)


@pytest.mark.parametrize("price_band", [None, 1000])
@pytest.mark.parametrize("side", [BUY, SELL])
def test_market_order_is_rejected_while_no_band_is_in_effect(side: int, price_band: int | None) -> None:
    (reject,) = CreditPartition(price_band).order("DUNE-1", "A", side, 1, None, order_type=MARKET)
    assert reject.reject_reason is RejectReason.PRICE_BOUND_REQUIRED


@pytest.mark.parametrize(("side", "other", "edge", "beyond"), [(BUY, SELL, 1100, 1101), (SELL, BUY, 900, 899)])
def test_market_order_trades_only_within_the_band(side: int, other: int, edge: int, beyond: int) -> None:
    market = CreditPartition(price_band=1000)
    for price in (1000, edge, beyond):
        market.order("ACME-1", f"P{price}", other, 1, price)
    market.order("BOLT-1", "T", side, 1, 1000)
    rejected = market.order("DUNE-1", "A", BUY, 10, None, order_type=MARKET)
    assert shortfall(rejected) == "required 110.00 USD, available 100.00 USD"
    assert trades(market.order("DUNE-1", "B", side, 2, None, order_type=MARKET, time_in_force=FOK)) == []
    assert trades(market.order("DUNE-1", "C", side, 2, None, order_type=MARKET)) == [(f"P{edge}", "C", edge, 1)]


@pytest.mark.parametrize(("amount", "share", "returned"), [(1000, False, 1000), (1000, True, 2500), (9000, True, 4000)])
def test_recall_returns_only_unused_budget(amount: int, share: bool, returned: int) -> None:
    market = CreditPartition()
    market.order("DUNE-1", "A", BUY, 6, 1000)
    market.put("credit", RecallBudget("DUNE", "USD", amount, share))
    assert market.reports == [BudgetReturned("DUNE", "USD", returned)]
    assert market.budget() == (10_000 - returned, 6000)


@pytest.mark.parametrize(
    "fields", [("ACME", "USD", 1, 2), ("DUNE", "EUR", 1, 2), ("DUNE", "USD", -1, 2), ("DUNE", "USD", 1, 3)]
)
def test_invalid_grant_is_rejected(fields: tuple[Any, ...]) -> None:
    market = CreditPartition()
    assert outcomes(market.put("credit", GrantBudget(*fields))) == ["InputRejected"]
    assert market.budget() == (10_000, 0)


def test_order_is_rounded_up_once_however_it_is_filled() -> None:
    market = CreditPartition()
    market.put("refdata", instrument_set("MILL", (1, 3, 1, 0), 100))
    market.order("DUNE-1", "A", BUY, 5, 1015, symbol="MILL")  # 5.075 USD
    budgets = [market.budget()]
    for number in range(5):
        market.order("ACME-1", f"S{number}", SELL, 1, 1015, symbol="MILL")
        budgets.append(market.budget())
    assert budgets == [(10_000, 508), (9898, 406), (9797, 305), (9695, 203), (9594, 102), (9492, 0)]


def test_tiny_lots_can_use_the_whole_budget() -> None:
    market = CreditPartition()
    market.put("refdata", instrument_set("DUST", (1, 4, 1, 0), 10**6))
    for name, lots in (("A", 1), ("B", 199_999)):  # at 0.0005 USD
        assert outcomes(market.order("DUNE-1", name, BUY, lots, 5, symbol="DUST")) == ["OrderAccepted"]
    assert shortfall(market.order("DUNE-1", "C", BUY, 1, 5, symbol="DUST")) == "required 0.01 USD, available 0.00 USD"

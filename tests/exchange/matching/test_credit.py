"""The matcher's credit check (docs/reference/rules.md, credit checks)."""

from collections.abc import Callable
from fractions import Fraction

import pytest

from exchange.records.trading.credit import BudgetRequested, BudgetReturned, BudgetsClosed, RecallBudget
from exchange.records.trading.operator_commands import KillScope
from exchange.records.trading.order_entry import (
    OrderOptions,
    SessionDisconnected,
)
from exchange.runtime.times import DAY_NS, SECOND_NS
from tests.exchange.matching.credit_market import ORDERS, CreditMarket, texts
from tests.kit.records import (
    day_end_at,
    instrument_set,
    kill_switch_set,
    mass_cancel,
    new_order,
    participant_set,
    session_connected,
)
from tests.kit.symbol_partition import BUY, FOK, IOC, SELL, CreditPartition, exact, outcomes, shortfall


def test_budget_is_requested_on_first_use() -> None:
    market = CreditPartition()
    market.put("refdata", participant_set("ECHO", credit_check=True))
    assert (market.reports, market.tick(), market.reports) == ([], [], [])
    assert market.order("ECHO-1", "A", BUY, 6, 1000) == []
    assert market.reports == [BudgetRequested("ECHO", "USD", market.next_position - 1, exact(6000))]


def test_buys_of_all_instruments_share_the_quote_budget() -> None:
    market = CreditMarket()
    market.order("DUNE-1", "A", BUY, 6, 1000)
    assert (market.order("DUNE-1", "B", BUY, 1, 4001, symbol="BETA"), market.requests()) == ([], [("USD", 1)])
    assert shortfall(market.refuse()) == "required 40.01 USD, available 40.00 USD"
    market.order("DUNE-1", "C", BUY, 1, 4000, symbol="BETA")
    assert market.budget() == (10_000, 10_000)


@pytest.mark.parametrize("side", [2, 5, 6])
def test_sells_and_short_sales_need_the_base_asset(side: int) -> None:
    market = CreditPartition()
    market.order("DUNE-1", "A", side, 11, 1000)
    assert shortfall(market.refuse("ALFA")) == "required 11 ALFA, available 10 ALFA"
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
    assert (
        outcomes(
            market.put(
                ORDERS,
                new_order(
                    "B", BUY, quantity=10, price=1000, time_in_force=time_in_force, options=OrderOptions(min_qty)
                ),
            )
        )[-1]
        == "OrderCanceled"
    )
    assert market.budget() == (left, 0)


def end_day(market: CreditPartition) -> None:
    market.put("refdata", day_end_at(0))
    market.time_offset += DAY_NS


@pytest.mark.parametrize(
    "remove",
    [
        lambda market: market.cancel("DUNE-1", "B", "A", BUY),
        lambda market: market.cancel_on_behalf(market.next_position - 1),
        lambda market: market.put(ORDERS, mass_cancel("B", msg_seq_num=2)),
        lambda market: market.put(ORDERS, SessionDisconnected(1, 2, 1, True)),
        lambda market: market.put("operator", kill_switch_set(KillScope.PARTICIPANT, "DUNE")),
        end_day,
    ],
    ids=["cancel", "operator", "mass cancel", "disconnect", "kill switch", "expiry"],
)
def test_removed_order_frees_its_reservation(remove: Callable[[CreditPartition], object]) -> None:
    market = CreditPartition()
    market.put(ORDERS, session_connected(cancels=True))
    market.order("DUNE-1", "A", BUY, 6, 1000)
    assert market.budget() == (10_000, 6000)
    remove(market)
    market.tick()
    assert market.budget() == (10_000, 0)


def test_replace_is_checked_for_its_unfilled_quantity() -> None:
    market = CreditPartition()
    market.order("DUNE-1", "A", BUY, 10, 1000)
    market.order("ACME-1", "S", SELL, 4, 1000)
    market.replace("DUNE-1", "B", "A", BUY, 10, 1001)
    assert shortfall(market.refuse()) == "required 60.06 USD, available 60.00 USD"
    assert market.budget() == (6000, 6000)
    market.replace("DUNE-1", "C", "A", BUY, 16, 500)
    assert market.book()[0] == [("C", 500, 12)]
    market.replace("DUNE-1", "D", "C", BUY, 6, 500)
    assert market.budget() == (6000, 1000)
    market.replace("DUNE-1", "E", "D", BUY, 1, 900)
    assert market.budget() == (6000, 0)


def test_iceberg_reserves_its_hidden_quantity() -> None:
    market = CreditMarket()
    market.enter("A", BUY, 10, 1000, max_floor=2)
    assert market.enter("a", SELL, 3, 1000) == ["Accepted a", "Trade A/a 2@1000", "Trade A/a 1@1000"]
    assert market.budget() == (7000, 7000)


def test_recall_returns_only_unused_budget() -> None:
    market = CreditPartition()
    market.order("DUNE-1", "A", BUY, 6, 1000)
    market.put("credit", RecallBudget("DUNE", "USD", "sym-1", 77))
    assert market.reports == [BudgetReturned("DUNE", asset="USD", amount=exact(4000), reserved=exact(6000), recall=77)]
    assert market.budget() == (6000, 6000)


@pytest.mark.parametrize(("account", "asset"), [("DUNE", "EUR"), ("ACME", "USD"), ("NOBODY", "USD")])
def test_recall_of_an_unknown_budget_gets_a_response(account: str, asset: str) -> None:
    market = CreditPartition()
    market.put("credit", RecallBudget(account, asset, "sym-1", 77))
    assert market.reports == [BudgetReturned(account, asset, amount=0, reserved=0, recall=77)]


def test_malformed_instruction_is_rejected() -> None:
    assert outcomes(CreditPartition().put("credit", BudgetsClosed("DUNE"))) == ["InputRejected"]


def test_tick_reports_each_changed_reservation_once() -> None:
    market = CreditMarket()
    market.enter("A", BUY, 2, 1000)
    market.enter("B", BUY, 1, 1000)
    market.tick()
    assert market.reports == [BudgetReturned("DUNE", asset="USD", amount=0, reserved=exact(3000), recall=0)]
    market.tick()
    assert market.reports == []


def test_revocation_cancels_the_newest_orders_only_if_the_ledger_cannot_cover_them() -> None:
    market = CreditMarket()
    for name in "ABC":
        market.enter(name, BUY, 3, 1000)
    market.enter("D", SELL, 1, 2000)
    assert (market.revoke(2000), market.requests()) == ([], [("USD", 1000)])
    assert (market.grant(1000), market.requests()) == ([], [])
    assert (market.revoke(5000), market.requests()) == ([], [("USD", 5000)])
    assert texts(market.grant(1999, is_short=True)) == ["INSUFFICIENT_CREDIT C", "INSUFFICIENT_CREDIT B"]
    assert market.budget() == (5999, 3000)


@pytest.mark.parametrize("send", [CreditMarket.grant, CreditMarket.revoke])
def test_negative_amount_is_malformed(send: Callable[[CreditMarket, int], list[object]]) -> None:
    market = CreditMarket()
    assert (outcomes(send(market, -1)), market.budget()) == (["InputRejected"], (10_000, 0))


def test_order_can_be_reduced_while_its_budget_is_in_deficit() -> None:
    market = CreditMarket()
    market.enter("A", BUY, 10, 1000)
    market.revoke(5000)
    assert texts(market.replace("DUNE-1", "B", "A", BUY, 5, 1000)) == ["Replaced B"]
    assert market.refuse() == []


def test_reject_says_that_the_account_is_frozen() -> None:
    market = CreditMarket()
    market.revoke(10_000)
    market.enter("A", BUY, 1, 1)
    assert shortfall(market.grant(0, is_short=True, is_frozen=True)) == "the operator has frozen the ledger account"


def test_turning_the_check_on_requests_funds_for_the_resting_orders() -> None:
    market = CreditMarket()
    market.put("refdata", participant_set("DUNE"))
    assert market.reports == [BudgetsClosed("DUNE")]
    for name, side, price in (("A", BUY, 1000), ("B", BUY, 900), ("C", SELL, 2000)):
        assert market.enter(name, side, 20, price) == [f"Accepted {name}"]
    market.put("refdata", participant_set("DUNE", credit_check=True))
    assert market.requests() == [("USD", 38_000), ("ALFA", 20)]
    assert texts(market.grant(20_000, is_short=True) + market.grant(20, "ALFA")) == ["INSUFFICIENT_CREDIT B"]
    assert (market.budget(), market.budget("ALFA")) == ((20_000, 20_000), (20, 20))


def test_grant_from_before_the_check_was_turned_off_is_ignored() -> None:
    market = CreditMarket()
    request = market.next_position
    market.enter("A", BUY, 11, 1000)
    market.put("refdata", participant_set("DUNE"))
    assert market.grant(1000, request=request) == []
    market.put("refdata", participant_set("DUNE", credit_check=True))
    assert market.grant(1000, request=request, is_short=True) == []
    assert market.budget() == (0, 11_000)


def test_amounts_finer_than_the_minor_unit_are_exact() -> None:
    market = CreditPartition()
    market.put("refdata", instrument_set("MILL", (1, 3, 1, 0), 100))
    market.order("DUNE-1", "A", BUY, 5, 1015, symbol="MILL")  # 5.075 USD
    market.order("ACME-1", "S", SELL, 1, 1015, symbol="MILL")
    assert market.budget() == (Fraction("9898.5"), 406)


def test_tiny_lots_can_use_the_whole_budget() -> None:
    market = CreditPartition()
    market.put("refdata", instrument_set("DUST", (1, 4, 1, 0), 10**6))
    for name, lots in (("A", 1), ("B", 199_999)):  # at 0.0005 USD
        assert outcomes(market.order("DUNE-1", name, BUY, lots, 5, symbol="DUST")) == ["OrderAccepted"]
    market.order("DUNE-1", "C", BUY, 1, 5, symbol="DUST")
    assert shortfall(market.refuse()) == "required 0.01 USD, available 0.00 USD"


def test_tick_requests_a_deficit_again_if_the_ledger_has_not_responded() -> None:
    market = CreditMarket()
    market.enter("A", BUY, 10, 1000)
    market.revoke(2000)
    market.time_offset += 5 * SECOND_NS
    assert (market.tick(), market.requests()) == ([], [("USD", 2000)])


@pytest.mark.parametrize(("price", "terms", "requests"), [(1000, {}, []), (None, {"stop_price": 1000}, [("USD", 0)])])
def test_only_an_order_without_a_limit_requests_a_margin_after_a_recall(
    price: int | None, terms: dict[str, int], requests: list[tuple[str, int]]
) -> None:
    market = CreditMarket()
    market.enter("A", BUY, 5, price, **terms)
    assert (market.tick(), market.requests()) == ([], [])
    market.put("credit", RecallBudget("DUNE", "USD", "sym-1", 77))
    assert (market.tick(), market.requests()) == ([], requests)

"""The amounts that the transactor grants, spends and takes back. Amounts are in cents."""

import pytest
from msgspec.structs import replace

from exchange.records.amounts import Amount
from exchange.records.ledger.operations import (
    DefineAsset,
    Deposit,
    FreezeAccount,
    PlaceHold,
    PostHold,
    RegisterFunction,
    Submission,
    Transfer,
    Withdrawal,
)
from exchange.records.ledger.transactions import Status, Transaction
from exchange.records.trading.credit import BudgetRequested, BudgetReturned, GrantBudget, RevokeBudget
from tests.exchange.ledger.functions.modules import load_example
from tests.kit.clearing_partition import OPERATIONS, SECOND, TRADE, TRADES, ClearingPartition, funded
from tests.kit.records import participant_set
from tests.kit.symbol_partition import exact

CENT = int(exact(1))


def grants(transactions: list[Transaction]) -> list[tuple[str, int, bool]]:
    effects = (effect for each in transactions for effect in each.details.effects if isinstance(effect, GrantBudget))
    return [(effect.partition, int(effect.amount) // CENT, effect.is_short) for effect in effects]


def request(partition: ClearingPartition, cents: int, name: str = "sym-1") -> list[tuple[str, int, bool]]:
    return grants(partition.put(f"trades/{name}", BudgetRequested("ACME", "USD", 1, exact(cents))))


@pytest.mark.parametrize(
    ("wanted", "granted", "is_short"), [(101, 550, False), (1000, 1000, False), (1001, 1000, True)]
)
def test_grant_is_the_request_and_half_of_the_rest(wanted: int, granted: int, is_short: bool) -> None:
    assert request(funded(ACME=1000), wanted) == [("sym-1", granted, is_short)]


def test_request_opens_its_account_but_needs_its_asset() -> None:
    partition = funded()
    assert (request(partition, 1), partition.balance("ACME")) == ([("sym-1", 0, True)], (0, 0))
    (reject,) = partition.put(TRADES, BudgetRequested("ACME", "EUR", 1, 1))
    assert reject.status is Status.UNKNOWN_ASSET


def test_overspent_budget_is_raised_to_zero_without_funds() -> None:
    partition = funded(ACME=3000)
    request(partition, 3000)
    partition.trade()
    assert request(partition, 500) == [("sym-1", 150, True)]


@pytest.mark.parametrize(("buyer_is_maker", "reserved"), [(True, 850), (False, 4000)])
def test_only_the_fill_of_a_resting_order_lowers_the_reservation(buyer_is_maker: bool, reserved: int) -> None:
    partition = funded(ACME=5000)
    request(partition, 5000)
    partition.put(TRADES, BudgetReturned("ACME", asset="USD", amount=0, reserved=exact(4000), recall=0))
    partition.trade(buyer_is_maker=buyer_is_maker)
    (budget,) = partition.transactor.ledger.state.list_budgets("ACME", "USD")
    assert (budget.amount, budget.reserved) == (exact(1850), exact(reserved))


def test_deficit_is_taken_back_once_across_partitions() -> None:
    partition = funded(ACME=4000)
    assert request(partition, 0) + request(partition, 2000, "sym-2") == [("sym-1", 2000, False), ("sym-2", 2000, False)]
    transactions = partition.put("trades/sym-3", TRADE) + partition.put(OPERATIONS, Submission(FreezeAccount("ACME")))
    revoked = (effect for each in transactions for effect in each.details.effects if isinstance(effect, RevokeBudget))
    assert [(each.partition, each.amount) for each in revoked] == [
        ("sym-1", exact(2000)),
        ("sym-2", exact(1150)),
        ("sym-2", exact(850)),
    ]


def test_operation_is_rejected_only_if_it_lowers_the_funds_below_the_budgets() -> None:
    partition = funded(ACME=1000, BOLT=0)
    partition.put("refdata", participant_set("ACME", credit_lines={"USD": "5"}))
    partition.submit(PlaceHold("h", source="ACME", target="BOLT", asset="USD", amount=400))
    request(partition, 1100)
    assert partition.submit(Deposit("ACME", "USD", 100)).status is Status.OK
    assert partition.submit(PostHold("h")).status is Status.OK
    assert partition.put(OPERATIONS, Submission(Withdrawal("ACME", "USD", 1)))[0].details.effects  # a recall
    (reject,) = partition.tick(2)
    assert "is busy or stopped, and has not said whether ACME has spent the missing 4.01 USD" in reject.details.text


@pytest.mark.parametrize(("buyer_is_maker", "reserved"), [(True, 5), (False, 2)])
def test_buyer_spends_its_fee_and_seller_its_quantity(buyer_is_maker: bool, reserved: int) -> None:
    partition = funded(ACME=5000, BOLT=0)
    partition.submit(DefineAsset("ALFA", 0))
    partition.submit(Deposit("BOLT", "ALFA", 5))
    request(partition, 5000)
    partition.put(TRADES, BudgetRequested("BOLT", "ALFA", 1, exact(5, "ALFA")))
    partition.put(TRADES, BudgetReturned("BOLT", asset="ALFA", amount=0, reserved=exact(5, "ALFA"), recall=0))
    partition.trade(buyer_is_maker=buyer_is_maker, buyer_fee=7, fee_decimals=2)
    state = partition.transactor.ledger.state
    (bought,), (sold,) = state.list_budgets("ACME", "USD"), state.list_budgets("BOLT", "ALFA")
    assert (bought.amount, sold.amount, sold.reserved) == (exact(1843), exact(2, "ALFA"), exact(reserved, "ALFA"))


@pytest.mark.parametrize(("line", "alerted"), [("31.50", []), ("31.49", ["the available balance is -31.50 USD"])])
def test_lower_credit_line_is_compared_with_the_available_balance(line: str, alerted: list[str]) -> None:
    partition = funded(ACME=100, BOLT=0)
    partition.put("refdata", participant_set("ACME", credit_lines={"USD": "50"}))
    partition.submit(PlaceHold("h", source="ACME", target="BOLT", asset="USD", amount=100))
    partition.trade()
    (changed,) = partition.put("refdata", participant_set("ACME", credit_lines={"USD": line}))
    assert [alert.text.partition(",")[0] for alert in changed.details.alerts] == alerted


def test_later_submission_ends_an_overdue_recall_without_a_tick() -> None:
    partition = funded(ACME=1000)
    request(partition, 1000)
    partition.put(OPERATIONS, Submission(Withdrawal("ACME", "USD", 1)))
    partition.now += 2 * SECOND
    transactions = partition.put(OPERATIONS, Submission(Deposit("ACME", "USD", 1)))
    assert [each.status.name for each in transactions] == ["INSUFFICIENT_FUNDS", "OK"]


def test_transfer_between_existing_balances_leaves_the_budget_alone() -> None:
    partition = funded(ACME=1000, BOLT=1)
    request(partition, 1000)
    partition.put(OPERATIONS, Submission(Transfer("ACME", "BOLT", "USD", 1)))
    assert [each.status.name for each in partition.tick(2)] == ["INSUFFICIENT_FUNDS"]
    assert partition.balance("ACME") == (1000, 0)


def test_trade_between_existing_balances_spends_both_budgets() -> None:
    partition = funded(ACME=5000, BOLT=1)
    partition.submit(DefineAsset("ALFA", 0))
    partition.submit(Deposit("ACME", "ALFA", 1))
    partition.submit(Deposit("BOLT", "ALFA", 5))
    request(partition, 5000)
    partition.put(TRADES, BudgetRequested("BOLT", "ALFA", 1, exact(5, "ALFA")))
    partition.trade()
    state = partition.transactor.ledger.state
    (bought,), (sold,) = state.list_budgets("ACME", "USD"), state.list_budgets("BOLT", "ALFA")
    assert (bought.amount, sold.amount) == (exact(1850), exact(2, "ALFA"))


def test_withdrawal_is_rejected_after_one_recall_that_returns_nothing() -> None:
    partition = funded(ACME=1000)
    request(partition, 1000)
    (recall,) = partition.put(OPERATIONS, Submission(Withdrawal("ACME", "USD", 1)))
    transactions = partition.put(
        TRADES, BudgetReturned("ACME", asset="USD", amount=0, reserved=exact(1000), recall=recall.id)
    )
    assert [each.status.name for each in transactions] == ["OK", "INSUFFICIENT_FUNDS"]


def test_opening_balance_is_deposited_only_once() -> None:
    partition = funded()
    for _ in range(2):
        partition.put("refdata", participant_set("ACME", opening_balances={"USD": "5"}))
        assert partition.balance("ACME") == (500, 0)


def budget_all_funds(**cents: int) -> ClearingPartition:
    """Return a partition in which BOLT also has 3 ALFA, and all funds are in the budgets of sym-1."""
    partition = funded(**cents)
    partition.submit(DefineAsset("ALFA", 0))
    partition.submit(Deposit("BOLT", "ALFA", 3))
    for account, asset in (("ACME", "USD"), ("BOLT", "USD"), ("BOLT", "ALFA")):
        partition.put(TRADES, BudgetRequested(account, asset, 1, None))
    return partition


def revocations(transactions: list[Transaction]) -> list[tuple[str, str, Amount]]:
    effects = (effect for each in transactions for effect in each.details.effects if isinstance(effect, RevokeBudget))
    return [(effect.account, effect.partition, effect.amount) for effect in effects]


@pytest.mark.parametrize(("seller_fee", "revoked"), [(3150, []), (3151, [("BOLT", "sym-1", exact(1))])])
def test_sellers_fee_above_its_proceeds_is_revoked(seller_fee: int, revoked: list[object]) -> None:
    trade = replace(TRADE, buyer_fee=850, seller_fee=seller_fee, fee_decimals=2)
    assert revocations(budget_all_funds(ACME=4000, BOLT=100).put(TRADES, trade)) == revoked


def test_fee_of_a_function_is_revoked() -> None:
    partition = budget_all_funds(ACME=4000, BOLT=0)
    partition.submit(RegisterFunction("trade_fee", load_example("tiered_fee")))
    assert revocations(partition.put(TRADES, TRADE)) == [("ACME", "sym-1", exact(3))]


def test_negative_price_gives_a_frozen_buyer_no_budget() -> None:
    partition = budget_all_funds(ACME=4000, BOLT=0)
    partition.put(OPERATIONS, Submission(FreezeAccount("ACME")))
    trade = replace(TRADE, seller="CRUX", price=-10)
    assert revocations(partition.put(TRADES, trade)) == [("ACME", "sym-1", exact(30))]


def test_overspent_budget_is_taken_from_another_partition() -> None:
    partition = funded(ACME=4000)
    assert request(partition, 0) + request(partition, 2000, "sym-2") == [("sym-1", 2000, False), ("sym-2", 2000, False)]
    assert revocations(partition.put(TRADES, TRADE)) == [("ACME", "sym-2", exact(1150))]


def test_sale_without_a_budget_is_taken_from_another_partition() -> None:
    partition = budget_all_funds(ACME=0, BOLT=0)
    trade = replace(TRADE, buyer="CRUX", quantity=2)
    assert revocations(partition.put("trades/sym-2", trade)) == [("BOLT", "sym-1", exact(2, "ALFA"))]

"""A matcher's part in the suspension and reset of budgets. It is restored from a snapshot after every record."""

import pytest

from exchange.records.codec import encode
from exchange.records.trading.credit import BudgetsClosed, RecallBudget
from exchange.records.trading.operator_commands import ResetBudgets, SuspendBudgets
from exchange.records.trading.rules import Rules
from exchange.records.trading.trade_tape import decode_tape
from tests.exchange.matching.credit_market import CreditMarket, texts
from tests.kit.records import participant_set, revoke_budget
from tests.kit.symbol_partition import BUY, SELL

REVOCATION = encode(revoke_budget("DUNE", amount=1, request=7))


@pytest.fixture
def market() -> CreditMarket:
    """DUNE has a bid, an offer, and an order that waits for funds. ECHO is checked too."""
    market = CreditMarket()
    market.put("refdata", participant_set("ECHO", credit_check=True))
    market.enter("BID", BUY, 5, 1000)
    market.enter("ASK", SELL, 5, 2000)
    assert market.enter("PARKED", BUY, 50, 1000) == []
    return market


def quarantine(market: CreditMarket, payload: bytes) -> list[str]:
    outputs = market.matcher.reject_quarantined(market.next_position, "credit", 0, market.now, market.now, payload)
    market.next_position += 1
    market.restart()
    return texts([decode_tape(output) for _, output in outputs])


def test_quarantined_instruction_ends_the_orders_and_rejects_new_ones(market: CreditMarket) -> None:
    expected = ["InputRejected", "BUDGETS_SUSPENDED BID", "BUDGETS_SUSPENDED ASK", "CREDIT_UNAVAILABLE"]
    assert quarantine(market, REVOCATION) == expected
    assert market.matcher.suspended_participants == ["DUNE"]
    market.grant(10_000)
    (reject,) = market.order("DUNE-1", "A", BUY, 1, 1)
    assert reject.detail == "the budgets are suspended until the operator resets them"


def test_unreadable_instruction_suspends_every_checked_participant(market: CreditMarket) -> None:
    quarantine(market, b"grant")
    assert market.matcher.suspended_participants == ["DUNE", "ECHO"]


def test_suspended_budget_returns_nothing_because_its_amount_is_unknown(market: CreditMarket) -> None:
    quarantine(market, REVOCATION)
    market.put("credit", RecallBudget("DUNE", "USD", "sym-1", 9))
    assert [(report.amount, report.recall) for report in market.reports] == [(0, 9)]


def test_reset_closes_the_budgets_and_keeps_the_check(market: CreditMarket) -> None:
    old_request = market.next_position - 1
    quarantine(market, REVOCATION)
    assert (market.put("operator", ResetBudgets("DUNE", "jane", "")), market.reports) == ([], [BudgetsClosed("DUNE")])
    assert market.matcher.suspended_participants == []
    assert (market.enter("A", BUY, 1, 1000), market.requests()) == ([], [("USD", 1000)])
    assert market.grant(50_000, request=old_request) == []
    assert texts(market.grant(1000)) == ["Accepted A"]


def test_reset_without_a_suspension_leaves_no_order_without_funds(market: CreditMarket) -> None:
    records = market.put("operator", ResetBudgets("DUNE", "jane", ""))
    assert texts(records) == ["BUDGETS_SUSPENDED BID", "BUDGETS_SUSPENDED ASK", "CREDIT_UNAVAILABLE"]


def test_reset_of_an_unchecked_participant_only_frees_what_the_ledger_may_hold(market: CreditMarket) -> None:
    market.enter("a", BUY, 1, 900)
    assert (market.put("operator", ResetBudgets("ACME", "jane", "")), market.reports) == ([], [BudgetsClosed("ACME")])
    assert market.enter("b", BUY, 1, 900) == ["Accepted b"]


def test_suspension_turns_on_a_check_that_the_matcher_has_missed(market: CreditMarket) -> None:
    market.enter("a", BUY, 1, 900)
    assert texts(market.put("operator", SuspendBudgets("ACME", "jane", ""))) == ["BUDGETS_SUSPENDED a"]
    market.put("operator", ResetBudgets("ACME", "jane", ""))
    assert (market.enter("b", BUY, 1, 900), market.requests()) == ([], [("USD", 900)])


@pytest.mark.parametrize("schema", [SuspendBudgets, ResetBudgets])
def test_unknown_participant_is_rejected(market: CreditMarket, schema: type[SuspendBudgets | ResetBudgets]) -> None:
    assert texts(market.put("operator", schema("NONE", "jane", ""))) == ["UNKNOWN_PARTICIPANT"]


def test_quarantine_suspends_no_participant_under_the_rules_of_release_1_0(market: CreditMarket) -> None:
    market.set_rules(Rules.RELEASE_1_0)
    assert quarantine(market, REVOCATION) == ["InputRejected"]

"""The order in which submissions execute while some wait for a recall of credit budgets. Amounts are in cents."""

import random

import pytest

from exchange.records.ledger.operations import (
    CallFunction,
    Chain,
    DefineAsset,
    Deposit,
    FreezeAccount,
    OpenAccount,
    Operation,
    PlaceHold,
    PostHold,
    RegisterFunction,
    ReleaseHold,
    RemoveFunction,
    Reversal,
    Submission,
    SubmissionOptions,
    SubmissionWithOptions,
    Transfer,
    UnfreezeAccount,
    Withdrawal,
)
from exchange.records.trading.credit import BudgetRequested, BudgetReturned, GrantBudget, RecallBudget
from exchange.records.trading.rules import LATEST_RULES, RULES, Rules
from tests.exchange.ledger.functions.modules import load_example
from tests.kit.clearing_partition import OPERATIONS, TRADES, funded
from tests.kit.symbol_partition import exact

MEMBERS = ("A", "B", "C")


class Payouts:
    """Every account has 1,000. The funds of the members are in the budget of `sym-1`, whose responses a test sends."""

    def __init__(self, rules: int = LATEST_RULES, has_budgets: bool = True) -> None:
        self.partition = funded(rules, A=1000, B=1000, C=1000, BANK=1000, SHOP=1000)
        self.partition.submit(RegisterFunction("split", load_example("split_payment")))
        if has_budgets:
            for member in MEMBERS:
                self.partition.put(TRADES, BudgetRequested(member, "USD", 1, exact(1000)))
        self._start = len(self.partition.transactions)
        self._first_position = sum(record.stream == OPERATIONS for record in self.partition.records)
        self._answered = 0

    def submit(self, *operations: Operation | Submission) -> None:
        for each in operations:
            self.partition.put(OPERATIONS, each if isinstance(each, Submission) else Submission(each))

    def list_effects(self, schema: type) -> list:
        transactions = self.partition.transactions[self._start :]
        return [effect for each in transactions for effect in each.details.effects if isinstance(effect, schema)]

    @property
    def open_recalls(self) -> list[RecallBudget]:
        return self.list_effects(RecallBudget)[self._answered :]

    @property
    def outcomes(self) -> list[str]:
        """The executed submissions in order, each as its index and its status."""
        own = (each for each in self.partition.transactions[self._start :] if each.source == OPERATIONS)
        return [f"{each.source_position - self._first_position} {each.status.name}" for each in own]

    def respond(self, count: int | None = None) -> None:
        """Return the whole budget for each open recall, or for the first ones."""
        for recall in self.open_recalls[:count]:
            self._answered += 1
            (budget,) = self.partition.transactor.ledger.state.list_budgets(recall.account, "USD")
            self.partition.put(
                TRADES,
                BudgetReturned(recall.account, asset="USD", amount=budget.amount, reserved=0, recall=recall.recall),
            )


def pay(member: str, cents: int = 600) -> Withdrawal:
    return Withdrawal(member, "USD", cents)


def split(member: str) -> CallFunction:
    return CallFunction("split", (member, "BANK", "SHOP"), ("USD",), (600, 250))


@pytest.mark.parametrize(
    "operations",
    [
        [pay(member) for member in MEMBERS],
        [Transfer(member, "BANK", "USD", 600) for member in MEMBERS],
        [PlaceHold(member, source=member, target="BANK", asset="USD", amount=600) for member in MEMBERS],
        [Chain((Transfer(member, "BANK", "USD", 600), pay("BANK"))) for member in MEMBERS],
        [split(member) for member in MEMBERS],
        [Chain(tuple(map(pay, MEMBERS)))],
    ],
)
def test_payout_run_needs_one_round_of_recalls(operations: list[Operation]) -> None:
    run = Payouts()
    run.submit(*operations)
    assert [recall.account for recall in run.open_recalls] == ["A", "B", "C"]
    run.partition.restart()
    run.respond()
    assert (run.outcomes, run.open_recalls) == ([f"{index} OK" for index in range(len(operations))], [])


def test_operations_of_one_account_share_a_recall() -> None:
    run = Payouts()
    run.submit(*[pay("A")] * 50)
    run.respond()
    run.respond()
    assert run.outcomes == ["0 OK", *(f"{index} INSUFFICIENT_FUNDS" for index in range(1, 50))]


def test_other_accounts_do_not_wait() -> None:
    run = Payouts()
    hold = PlaceHold("h", source="BANK", target="SHOP", asset="USD", amount=1)
    others = FreezeAccount("B"), Deposit("C", "USD", 1), pay("SHOP"), hold, PostHold("h"), OpenAccount("D")
    run.submit(pay("A"), *others, DefineAsset("EUR", 2), split("BANK"))
    assert run.outcomes == [f"{index} OK" for index in range(1, 9)]


@pytest.mark.parametrize(
    ("first", "second", "status"),
    [
        (pay("A", 1001), Deposit("A", "USD", 1), "OK"),
        (Transfer("A", "BANK", "USD", 600), pay("BANK", 1600), "OK"),
        (PlaceHold("h", source="A", target="BANK", asset="USD", amount=600), PostHold("h"), "OK"),
        (
            PlaceHold("h", source="A", target="BANK", asset="USD", amount=600),
            PlaceHold("h", source="SHOP", target="@fees", asset="USD", amount=1),
            "HOLD_EXISTS",
        ),
        (Submission(pay("A"), "wire-7"), Submission(pay("A"), "wire-7"), "DUPLICATE"),
        (Submission(pay("A"), "wire-7"), Submission(pay("BANK"), "wire-7"), "REFERENCE_CONFLICT"),
        (Chain((OpenAccount("D"), pay("A"))), FreezeAccount("D"), "OK"),
        (Chain((pay("A"), Reversal(99))), Reversal(99), "UNKNOWN_TRANSACTION"),
        (Chain((pay("A"), Deposit("A", "EUR", 1))), DefineAsset("EUR", 2), "OK"),
        (split("A"), RemoveFunction("split"), "OK"),
    ],
)
def test_dependent_operation_keeps_its_place(first: Operation, second: Operation, status: str) -> None:
    run = Payouts()
    run.submit(first, second)
    assert run.outcomes == []
    run.respond()
    assert run.outcomes[1:] == [f"1 {status}"]


def test_waiting_post_keeps_the_accounts_of_its_hold_in_order() -> None:
    run = Payouts()
    run.submit(PlaceHold("h", source="A", target="BANK", asset="USD", amount=600))
    run.partition.restart()
    run.submit(Chain((PostHold("h"), pay("B"))), pay("BANK", 1600))
    run.respond()
    assert run.outcomes == ["0 OK", "1 OK", "2 OK"]


def draw_operation(choice: random.Random) -> Operation:
    source, target = choice.sample((*MEMBERS, "BANK", "SHOP"), 2)
    cents, hold = choice.choice((100, 600, 1100)), choice.choice("gh")
    moves = pay(source, cents), Deposit(target, "USD", cents), Transfer(source, target, "USD", cents), split(source)
    return choice.choice(
        (*moves, PlaceHold(hold, source, target, asset="USD", amount=cents), PostHold(hold), ReleaseHold(hold))
    )


@pytest.mark.long
@pytest.mark.parametrize("seed", range(30))
def test_outcomes_are_those_of_a_ledger_without_budgets(seed: int) -> None:
    choice, run, serial = random.Random(seed), Payouts(), Payouts(has_budgets=False)
    for _ in range(25):
        links = tuple(draw_operation(choice) for _ in range(choice.choice((1, 1, 2))))
        submission = Submission(Chain(links) if links[1:] else links[0], f"r{choice.randrange(60)}")
        serial.submit(submission)
        run.submit(submission)
        if choice.random() < 0.2:
            run.partition.restart()
            run.respond(1)
            run.partition.put(TRADES, BudgetRequested(choice.choice(MEMBERS), "USD", 2, exact(100)))
    while run.open_recalls:
        run.respond()
    assert sorted(run.outcomes) == sorted(serial.outcomes)
    for account in (*MEMBERS, "BANK", "SHOP"):
        assert run.partition.balance(account) == serial.partition.balance(account)
    assert run.partition.transactor.ledger.demands == {}


def test_freeze_stops_the_waiting_withdrawal_of_its_account() -> None:
    run = Payouts()
    run.submit(pay("A"), FreezeAccount("A"), UnfreezeAccount("A"), FreezeAccount("A"))
    assert run.outcomes == ["1 OK"]
    run.partition.tick(2)
    assert run.outcomes == ["1 OK", "0 ACCOUNT_FROZEN", "2 OK", "3 OK"]


def test_freeze_that_waits_for_its_reference_keeps_only_later_operations_behind_it() -> None:
    run = Payouts()
    run.submit(Submission(pay("B"), "17", "bank"), pay("A"), Submission(FreezeAccount("A"), "17", "court"))
    run.submit(Transfer("@fees", "A", "USD", 1))
    run.respond(1)
    assert run.outcomes == ["0 OK", "2 OK"]
    run.partition.tick(2)
    assert run.outcomes == ["0 OK", "2 OK", "1 ACCOUNT_FROZEN", "3 ACCOUNT_FROZEN"]


def test_operation_does_not_overtake_a_freeze_that_waits_for_its_reference() -> None:
    run = Payouts()
    run.submit(pay("A"), Submission(pay("B"), "17", "bank"), Submission(FreezeAccount("A"), "17", "court"))
    run.submit(Transfer("@fees", "A", "USD", 1))
    run.respond(1)
    assert run.outcomes == ["0 OK"]
    run.respond()
    assert run.outcomes == ["0 OK", "1 OK", "2 OK", "3 ACCOUNT_FROZEN"]


def test_freeze_in_order_follows_the_final_payout() -> None:
    run = Payouts()
    run.submit(pay("A"), SubmissionWithOptions(FreezeAccount("A"), options=SubmissionOptions(in_order=True)))
    run.respond()
    assert run.outcomes == ["0 OK", "1 OK"]


def test_order_cannot_take_back_what_was_recalled_for_a_waiting_operation() -> None:
    run = Payouts()
    run.submit(Chain((pay("A"), pay("B"))))
    run.respond(1)
    run.partition.put(TRADES, BudgetRequested("A", "USD", 2, exact(400)))
    assert run.list_effects(GrantBudget) == []
    run.respond()
    assert (run.outcomes, [grant.amount for grant in run.list_effects(GrantBudget)]) == (["0 OK"], [exact(400)])


def test_recall_does_not_time_out_while_the_partition_responds_to_earlier_ones() -> None:
    run = Payouts()
    run.submit(*map(pay, MEMBERS))
    for _ in range(2):
        run.partition.tick(1)
        run.respond(1)
    run.partition.restart()
    run.partition.tick(1)
    assert run.outcomes == ["0 OK", "1 OK"]
    run.partition.tick(1)
    assert run.outcomes[2:] == ["2 INSUFFICIENT_FUNDS"]


def test_lost_recall_times_out_although_later_ones_are_answered() -> None:
    run = Payouts()
    run.submit(pay("A"), pay("B"))
    run.partition.tick(1)
    run.partition.put(
        TRADES, BudgetReturned("B", asset="USD", amount=exact(1000), reserved=0, recall=run.open_recalls[1].recall)
    )
    run.partition.tick(1)
    assert run.outcomes == ["1 OK", "0 INSUFFICIENT_FUNDS"]


def test_quarantine_rejects_what_waits_and_frees_its_funds() -> None:
    run = Payouts()
    run.submit(pay("A"), pay("B"), pay("A"))
    run.partition.put(TRADES, BudgetRequested("A", "USD", 2, exact(0)))
    run.partition.put("clock", b"", quarantined=True)
    run.partition.tick()
    assert (run.outcomes, len(run.list_effects(GrantBudget))) == ([f"{n} QUARANTINED" for n in range(3)], 1)
    run.submit(pay("A"))
    run.respond()
    assert run.outcomes[3:] == ["3 OK"]


def test_what_waits_under_the_old_rules_continues_under_the_new_ones() -> None:
    run = Payouts(Rules.RELEASE_1_0)
    run.submit(pay("A"), pay("B"), pay("BANK"))
    assert (run.outcomes, len(run.open_recalls)) == ([], 1)
    run.partition.set_limit(RULES, Rules.RELEASE_1_1)
    run.respond()
    assert run.outcomes == ["2 OK", "0 OK", "1 OK"]

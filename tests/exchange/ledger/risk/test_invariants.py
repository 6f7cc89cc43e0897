"""The invariants of docs/internals/credit.md, under arbitrary delays, restarts and lost ends of logs."""

import random
from collections import Counter
from itertools import product

import pytest

from exchange.decoding.decoder import ReadLevel
from exchange.records.ledger.operations import Deposit, Withdrawal
from exchange.records.ledger.transactions import Status, decode_transaction
from exchange.records.trading.credit import BudgetReturned, GrantBudget
from tests.exchange.ledger.risk.credit_venue import (
    ASSETS,
    CHECKED,
    INSTRUMENTS,
    SYMBOL_PARTITIONS,
    CreditVenue,
    Stage,
    put_random_input,
)
from tests.kit.symbol_partition import BUY, IOC, SELL


class Trial:
    """One seeded run. Observers compute the state at each log's durable end and live edge, and publish nothing."""

    def __init__(self, seed: int) -> None:
        self.choice, self.venue = random.Random(seed), CreditVenue()
        logs = self.venue.logs
        self.matchers = [Stage("matcher", name, logs[name], level) for name in SYMBOL_PARTITIONS for level in ReadLevel]
        self.ledgers = [Stage("transactor", "clearing", logs["clearing"], level) for level in ReadLevel]
        self.speeds = [self.choice.choice((1, 3, 9)) for _ in self.venue.stages]
        self.coverage: Counter[str] = Counter()

    def step(self) -> None:
        choice, venue = self.choice, self.venue
        draw, log = choice.random(), choice.choice(list(venue.logs.values()))
        (stage,) = choice.choices(list(venue.stages.values()), self.speeds)
        if draw < 0.15:
            put_random_input(venue, choice)
        elif draw < 0.8:
            stage.read(choice.randrange(60))
            for destination in choice.sample(list(stage.outputs), len(stage.outputs)):
                venue.publish(stage, destination, choice.choice((0, 1, None, None)))
        elif draw < 0.93:
            log.durable = choice.randint(log.durable, len(log.records))
        elif draw < 0.97:
            stage.checkpoint()
            choice.choice(self.matchers + self.ledgers).checkpoint()
        elif draw < 0.98:
            stage.restart()
        else:
            end = choice.randint(log.durable, len(log.records))
            self.coverage.update(f"lost {record.stream}" for record in log.records[end:])
            log.truncate(end)
            for reader in (*venue.stages.values(), *self.matchers, *self.ledgers):
                if reader.log is log and reader.position > end:
                    reader.restart()

    def check_budgets(self, idle: bool = False) -> None:
        for observer in self.matchers + self.ledgers:
            observer.read()
        for matcher, ledger, account in product(self.matchers, self.ledgers, CHECKED):
            budgets = ledger.decoder.ledger.state.budgets.get(account, {}).get(matcher.partition, {})
            for asset, budget in matcher.decoder._market.credit[account].budgets.items():
                booked = int(budgets[asset].amount) if asset in budgets else 0
                assert 0 <= budget.reserved <= budget.amount <= booked
                assert budget.amount == booked or not idle
        for ledger, account, asset in product(self.ledgers, CHECKED, ASSETS):
            state = ledger.decoder.ledger.state
            total, held = state.accounts[account].balances.get(asset, (0, 0))
            assert state.find_unbudgeted(account, asset, total - held) >= 0

    def check_transactions(self) -> None:
        """Recompute the balances. The matchers' observers have already checked that funds cover budgets."""
        totals: Counter[tuple[str, str]] = Counter()
        for transaction in map(decode_transaction, self.venue.logs["clearing"].streams["transactions"]):
            operation = transaction.operation
            assert transaction.status is Status.OK or transaction.source == "operations/ledger"
            self.coverage[f"{type(operation).__name__} {transaction.status.name}"] += 1
            for entry in transaction.entries:
                totals[entry.account, entry.asset] += entry.amount
                if entry.account in CHECKED:
                    assert 0 <= entry.held <= entry.total == totals[entry.account, entry.asset]
            for grant in (effect for effect in transaction.details.effects if isinstance(effect, GrantBudget)):
                self.coverage["short grant" if grant.is_short else "full grant"] += 1
            if isinstance(operation, BudgetReturned):
                self.coverage["returned budget"] += int(operation.amount) > 0

    def fill_without_slack(self) -> None:
        """Recall all unused budgets, and fill the open orders one lot at a time."""
        venue = self.venue
        for account, asset in product(CHECKED, ASSETS):
            venue.submit(Withdrawal(account, asset, 10**9))
            venue.run()
        for symbol, (side, price), _ in product(INSTRUMENTS, ((BUY, 103), (SELL, 97)), range(8)):
            venue.order("ACME", symbol, side, 1, price, IOC)
            self.check_budgets()
        venue.run()

    def withdraw_everything(self) -> None:
        """Check that no funds are stranded in a budget."""
        venue, state = self.venue, self.venue.stages["transactor:clearing"].decoder.ledger.state
        for account, symbol in product(CHECKED, INSTRUMENTS):
            venue.cancel_all(account, symbol)
        venue.run()
        for account in CHECKED:
            for asset, (total, _) in state.accounts[account].balances.items():
                venue.submit(Withdrawal(account, asset, total))
                venue.run()
        venue.run()
        assert {state.accounts[name].balances.get(asset, (0, 0)) for name in CHECKED for asset in ASSETS} == {(0, 0)}


def run_trial(seed: int) -> Counter[str]:
    trial = Trial(seed)
    for _ in range(2000):
        trial.step()
        trial.check_budgets()
    trial.venue.run()  # a hold may still wait for a recall
    trial.venue.tick(3)  # expires the submitted holds
    trial.venue.run()
    trial.check_budgets(idle=True)
    trial.fill_without_slack()
    trial.check_transactions()
    trial.withdraw_everything()
    return trial.coverage


@pytest.mark.long
@pytest.mark.parametrize("seeds", [15, pytest.param(500, marks=pytest.mark.soak)])
def test_funds_are_never_overcommitted(seeds: int) -> None:
    coverage = sum(map(run_trial, range(seeds)), Counter())
    expected = (
        "TradeExecuted OK", "Withdrawal OK", "Withdrawal INSUFFICIENT_FUNDS", "short grant", "full grant",
        "returned budget", "lost credit", "lost tape", "lost transactions", "lost trades/sym-1",
    )  # fmt: skip
    assert [event for event in expected if coverage[event] < seeds] == []


def test_tiny_fills_can_spend_exactly_the_deposit() -> None:
    venue = CreditVenue()
    venue.submit(Deposit("DUNE", "USD", 27))
    venue.run()
    venue.order("DUNE", "DUST", BUY, 90, 100)  # 90 lots at 0.3 cents
    venue.run()
    for _ in range(90):
        venue.order("ACME", "DUST", SELL, 1, 100, IOC)
    venue.run()
    accounts = venue.stages["transactor:clearing"].decoder.ledger.state.accounts
    assert accounts["DUNE"].balances == {"USD": (0, 0), "DUST": (90, 0)}
    assert (accounts["ACME"].balances["USD"], accounts["@rounding"].balances["USD"]) == ((27, 0), (0, 0))

"""No member can default on a collateralized contract, under arbitrary delays, restarts, moves and lost tails."""

import random
from collections import Counter
from itertools import product

import pytest

from exchange.records.amounts import to_exact
from exchange.records.ledger.operations import UnfreezeAccount, Withdrawal
from exchange.records.ledger.trades import TradeExecuted
from exchange.records.trading.order_entry import MassScope
from tests.exchange.ledger.risk.contract_venue import (
    CONTRACTS,
    MEMBERS,
    ContractVenue,
    put_random_input,
    put_random_order,
)
from tests.exchange.ledger.risk.credit_venue import SYMBOL_PARTITIONS
from tests.kit.records import mass_cancel

pytestmark = pytest.mark.long

PAYOUTS = {"RAIN": 100, "MIST": 5, "BAND": 200}
"""The cents that one minor unit pays at most."""


def take_random_step(venue: ContractVenue, choice: random.Random) -> None:
    draw, log = choice.random(), choice.choice(list(venue.logs.values()))
    stage = choice.choice(list(venue.stages.values()))
    if draw < 0.12:
        put_random_input(venue, choice)
    elif draw < 0.75:
        stage.read(choice.randrange(60))
        for destination in stage.outputs:
            venue.publish(stage, destination, choice.choice((0, 1, None, None, None)))
    elif draw < 0.96:
        log.durable = len(log.records)
    elif draw < 0.98:
        stage.checkpoint()
    elif draw < 0.99:
        stage.restart()
    elif draw < 0.998:
        log.truncate(choice.randint(log.durable, len(log.records)))
        for reader in venue.stages.values():
            if reader.log is log and reader.position > len(log.records):
                reader.restart()
    else:
        venue.run()
        venue.move(choice.choice(tuple(CONTRACTS)))


def check_transactions(venue: ContractVenue) -> Counter[str]:
    """Recompute the balances after every transaction, and count what has happened."""
    totals, held, coverage = Counter[tuple[str, str]](), Counter[tuple[str, str]](), Counter[str]()
    for transaction in venue.list_transactions():
        assert not transaction.details.alerts
        coverage[f"{type(transaction.operation).__name__} {transaction.status.name}"] += 1
        for entry in transaction.entries:
            totals[entry.account, entry.asset] += entry.amount
            held[entry.account, entry.asset] = entry.held
        for member in MEMBERS:
            owed = sum(max(0, -totals[member, symbol]) * payout for symbol, payout in PAYOUTS.items())
            assert owed == held[member, "USD"] <= totals[member, "USD"]
            assert abs(totals[member, "RAIN"]) <= 12
        if isinstance(trade := transaction.operation, TradeExecuted):
            coverage["auction"] += trade.is_auction
            coverage["self-trade"] += trade.buyer == trade.seller
    return coverage


def check_budgets_agree(venue: ContractVenue) -> None:
    for partition, member in product(SYMBOL_PARTITIONS, MEMBERS):
        if budget := venue.stages[f"matcher:{partition}"].decoder._market.credit[member].budgets.get("USD"):
            assert budget.amount == int(venue.state.budgets[member][partition]["USD"].amount)
            assert 0 <= budget.reserved <= max(0, budget.amount)  # a fill can overtake the revocation of a freeze


def withdraw_free_cash(venue: ContractVenue, member: str) -> None:
    """Have all unused budgets recalled, and withdraw what is then in no budget."""
    venue.execute(Withdrawal(member, "USD", 10**9))
    total, held = venue.read_cash(member)
    if (free := venue.state.find_unbudgeted(member, "USD", total - held) // to_exact(1, 2)) > 0:
        assert venue.execute(Withdrawal(member, "USD", free)) == "OK"


def run_trial(seed: int) -> Counter[str]:
    choice, venue = random.Random(seed), ContractVenue()
    for symbol, (units, keys) in CONTRACTS.items():
        venue.list_contract(symbol, units, **keys)
    venue.run()
    for _ in range(3000):
        take_random_step(venue, choice)
    venue.run()
    for member in MEMBERS:
        venue.execute(UnfreezeAccount(member))
        withdraw_free_cash(venue, member)
    for _ in range(40):  # with no cash to spare
        put_random_order(venue, choice, choice.choice(MEMBERS), choice.choice(tuple(CONTRACTS)))
        venue.run()
        check_budgets_agree(venue)
    for member, symbol in product(MEMBERS, CONTRACTS):
        venue.request(
            member, symbol, mass_cancel, scope=MassScope.SYMBOL, whole_participant=True, targets=(venue.homes[symbol],)
        )
    for member in MEMBERS:
        withdraw_free_cash(venue, member)
        total, held = venue.read_cash(member)
        assert total == held, "cash is stranded in a budget"
    for symbol, (_, keys) in CONTRACTS.items():
        venue.settle(symbol, choice.choice(("0", keys["max_price"])))
    venue.run()
    assert venue.state.overdrawn == {}
    return check_transactions(venue)


@pytest.mark.parametrize("seeds", [12, pytest.param(1000, marks=pytest.mark.soak)])
def test_collateral_covers_every_short_position(seeds: int) -> None:
    coverage = sum(map(run_trial, range(seeds)), Counter())
    expected = "TradeExecuted OK", "Withdrawal OK", "Withdrawal INSUFFICIENT_FUNDS", "PositionReported OK"
    assert [event for event in (*expected, "auction", "self-trade") if coverage[event] < seeds] == []

"""No member can default on a collateralized contract, under arbitrary delays, restarts, moves and lost tails."""

import random
from collections import Counter
from itertools import product

import pytest

from ordinal.exchange.records.amounts import to_exact
from ordinal.exchange.records.ledger.operations import Deposit, FreezeAccount, UnfreezeAccount, Withdrawal
from ordinal.exchange.records.ledger.trades import TradeExecuted
from ordinal.exchange.records.trading.operator_commands import PhaseSet
from ordinal.exchange.records.trading.order_entry import CancelOrder, MassCancel, ReplaceOrder, SelfTradeMode
from ordinal.exchange.records.trading.phases import TradingPhase
from tests.exchange.ledger.risk.contract_venue import MEMBERS, ContractVenue
from tests.exchange.ledger.risk.credit_venue import SYMBOL_PARTITIONS
from tests.kit.symbol_partition import BUY, SELL

CONTRACTS = {
    "RAIN": ((5, 2, 1, 0), {"max_price": "1", "maker_fee": "-1.5", "taker_fee": "7.3", "max_position": "12"}),
    "MIST": ((25, 3, 1, 1), {"max_price": "0.5", "taker_fee": "20", "price_protection": "0.1"}),
    "BAND": ((1, 1, 1, 0), {"max_price": "2", "price_band": "30", "volatility_auction_s": 2}),
}
"""Each has 20 ticks. A lot of MIST costs a fraction of a cent, and its fees are mostly carried."""
PAYOUTS = {"RAIN": 100, "MIST": 5, "BAND": 200}
"""The cents that one minor unit pays at most."""


def put_random_order(venue: ContractVenue, choice: random.Random, member: str, symbol: str) -> None:
    side, lots, price = choice.choice((BUY, SELL)), choice.randrange(1, 9), choice.randrange(1, 22)
    options = choice.choice((
        *[{}] * 6, {"stop_price": choice.randrange(1, 21)}, {"max_floor": 1}, {"min_qty": 2},
        {"self_trade_mode": choice.choice(list(SelfTradeMode))},
    ))  # fmt: skip
    venue.send(
        member, side, lots, choice.choice((None, price, price)), choice.choice((0, 0, 0, 3, 4)), symbol, **options
    )


def put_random_input(venue: ContractVenue, choice: random.Random) -> None:
    """Sequence a request, an operation, a command or a tick. Cash is scarce."""
    draw, member, symbol = choice.random(), choice.choice(MEMBERS), choice.choice(tuple(CONTRACTS))
    if draw < 0.55:
        put_random_order(venue, choice, member, symbol)
    elif draw < 0.7 and venue.orders:
        owner, order = choice.choice(venue.orders[-8:])
        symbol, side = order.attributes.symbol, order.attributes.side
        replacement = ReplaceOrder, None, side, 2, None, choice.randrange(1, 9), choice.randrange(1, 21), order.units
        schema, *fields = choice.choice(((CancelOrder, side), replacement, replacement))
        venue.request(owner, symbol, schema, order.cl_ord_id, None, symbol, *fields)
    elif draw < 0.78:
        venue.submit(Deposit(member, "USD", choice.randrange(1, 600)))
    elif draw < 0.9:
        venue.submit(Withdrawal(member, "USD", choice.randrange(1, choice.choice((5, 50, 500)))))
    elif draw < 0.92:
        venue.submit(choice.choice((FreezeAccount, UnfreezeAccount, UnfreezeAccount, UnfreezeAccount))(member))
    elif draw < 0.95:
        phase = choice.choice((TradingPhase.REOPENING_AUCTION, TradingPhase.CONTINUOUS, TradingPhase.CONTINUOUS))
        venue.put(venue.homes[symbol], "operator", PhaseSet(symbol, phase, 0, "ada", ""))
    else:
        venue.tick(1)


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
        log.settled = len(log.records)
    elif draw < 0.98:
        stage.checkpoint()
    elif draw < 0.99:
        stage.restart()
    elif draw < 0.998:
        log.truncate(choice.randint(log.settled, len(log.records)))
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
        if budget := venue.stages[f"matcher:{partition}"].decoder.credit[member].budgets.get("USD"):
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
        venue.request(member, symbol, MassCancel, 1, symbol, None, True, (venue.homes[symbol],))
    for member in MEMBERS:
        withdraw_free_cash(venue, member)
        total, held = venue.read_cash(member)
        assert total == held, "cash is stranded in a budget"
    for symbol, (_, keys) in CONTRACTS.items():
        venue.settle(symbol, choice.choice(("0", keys["max_price"])))
    venue.run()
    assert venue.state.overdrawn == {}
    return check_transactions(venue)


@pytest.mark.parametrize("seeds", [10, pytest.param(1000, marks=pytest.mark.soak)])
def test_collateral_covers_every_short_position(seeds: int) -> None:
    coverage = sum(map(run_trial, range(seeds)), Counter())
    expected = "TradeExecuted OK", "Withdrawal OK", "Withdrawal INSUFFICIENT_FUNDS", "PositionReported OK"
    assert [event for event in (*expected, "auction", "self-trade") if coverage[event] < seeds] == []

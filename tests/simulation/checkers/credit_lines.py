"""Checks that no order takes a credit-checked participant beyond its budget in the matcher, or its line in the ledger.

There are two exceptions, which both last for one exchange with the ledger (docs/venue/credit.md):

- The order was open when the check was turned on, a fee rate rose, funds were revoked or a bust changed its position
  in a collateralized contract. The matcher has requested funds, and the ledger has neither refused them nor responded
  to a request that was made since.
- The ledger had revoked funds by the time that it booked the fill, and the matcher had not received that at the fill.

A close-out needs no budget, and has its own checker.
The balances checker allows a revocation only of funds that are gone, and requires the alerts.
"""

from collections import Counter
from dataclasses import dataclass, field
from fractions import Fraction
from typing import NamedTuple

from exchange.records.ledger.trades import TradeExecuted
from exchange.records.ledger.transactions import ENTRIES_BEFORE_FEES, Transaction
from exchange.records.trading.credit import (
    BudgetRequested,
    BudgetReturned,
    BudgetsClosed,
    GrantBudget,
    RevokeBudget,
)
from exchange.records.trading.reference_data import InstrumentSet, ParticipantSet
from exchange.records.trading.trade_tape import (
    BudgetReported,
    OrderAccepted,
    OrderReplaced,
    Trade,
    TradeAmended,
    TradeHalf,
)
from tests.simulation.checkers.close_outs import is_close_out
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.payments import EXACT, CountedPositions, ListedTerms, read_fee
from tests.simulation.hosting import QUOTE


@dataclass
class _Budget:
    exposed_before: int
    """Orders that were entered before this position may lack funds."""
    amount: Fraction = field(default_factory=Fraction)
    is_requested: bool = False


class CheckedFill(NamedTuple):
    """One side of a trade, whose participant was checked. `revocations` counts those that its matcher had received."""

    trade: Trade
    half: TradeHalf
    asset: str
    is_covered: bool
    revocations: int
    cost: Fraction


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first fill that funds did not cover."""
    fills = list_checked_fills(evidence)
    lines: dict[str, dict[str, str]] = {}
    revocations: Counter[tuple[str, str, str]] = Counter()
    for transaction in evidence.transactions:
        operation, partition = transaction.operation, transaction.source.removeprefix("trades/")
        if isinstance(operation, ParticipantSet):
            lines[operation.participant.name] = operation.participant.credit_lines
        elif type(operation) is TradeExecuted:
            for fill in fills.get((partition, operation.cause, operation.number), ()):
                name = fill.half.participant
                if fill.is_covered and fill.cost > 0 and fill.revocations == revocations[partition, name, fill.asset]:
                    line = Fraction(lines[name].get(fill.asset, 0))
                    _check_line(fill, transaction, line, 10 ** evidence.view.assets[fill.asset])
        for effect in transaction.details.effects:
            if isinstance(effect, RevokeBudget):
                revocations[effect.partition, effect.account, effect.asset] += 1


def _check_line(fill: CheckedFill, transaction: Transaction, line: Fraction, units: int) -> None:
    """Check the available balance after the trade and its rate fees, but before the fee function."""
    key, trade = (fill.half.participant, fill.asset), fill.trade
    *_, last = (entry for entry in transaction.entries[:ENTRIES_BEFORE_FEES] if (entry.account, entry.asset) == key)
    fees = sum(read_fee(half) for half in (trade.maker, trade.taker) if (half.participant, QUOTE) == key)
    available = Fraction(last.total - last.held, units) - fees
    assert available >= -line, f"an order took {key} to {available}, beyond its line of {line}: {transaction}"


def list_checked_fills(evidence: Evidence) -> dict[tuple[str, int, int], list[CheckedFill]]:
    """Return the fills of checked participants by partition, cause and number. Raise for one beyond its budget."""
    fills: dict[tuple[str, int, int], list[CheckedFill]] = {}
    for partition in evidence.symbol_partitions():
        budgets = _Budgets(evidence.max_prices)
        for position, record in evidence.list_events(partition):
            if isinstance(record, Trade):
                fills[partition, record.cause, record.number] = budgets.spend(record)
            else:
                budgets.apply(position, record)
    return fills


class _Budgets:
    """The budgets of one symbol partition, as its inputs and its tape imply them."""

    def __init__(self, max_prices: dict[str, Fraction]) -> None:
        self._terms = ListedTerms()
        self._max_prices = max_prices
        self._positions = CountedPositions(max_prices)
        self._since: dict[str, int] = {}
        """The position at which each checked participant's check was turned on, or its budgets were reset."""
        self._budgets: dict[tuple[str, int, str], _Budget] = {}
        self._entered: dict[int, int] = {}
        """The position at which each order last had to pass the check."""
        self._revocations: Counter[tuple[str, str]] = Counter()

    def apply(self, position: int, record: object) -> None:
        match record:
            case InstrumentSet() | ParticipantSet():
                self._change_terms(position, record)
            case TradeAmended():
                self._positions.add_amendment(record)
                for half in (record.maker, record.taker):
                    if record.symbol in self._max_prices and half.participant in self._since:
                        self._find(half.participant, QUOTE).exposed_before = position
            case OrderAccepted() | OrderReplaced(keeps_priority=False):
                self._entered[record.order_position] = position
            case BudgetReported(report=BudgetRequested(account, asset)):
                self._find(account, asset).is_requested = True
            case BudgetReported(report=BudgetReturned(account, asset, amount)) if amount:
                self._find(account, asset).amount -= int(amount) * EXACT
            case BudgetReported(report=BudgetsClosed(account)) if account in self._since:  # the operator's reset
                self._since[account] = position
            case GrantBudget() | RevokeBudget():
                if isinstance(record, RevokeBudget):
                    self._revocations[record.account, record.asset] += 1
                if record.account in self._since and record.request >= self._since[record.account]:
                    self._grant(position, record)

    def spend(self, trade: Trade) -> list[CheckedFill]:
        fills = []
        for half, asset, cost in self._positions.add_trade(trade):
            if (name := half.participant) in self._since:
                budget = self._find(name, asset)
                budget.amount -= cost
                if is_close_out(half):
                    continue
                is_excused = budget.is_requested and self._entered[half.order_position] < budget.exposed_before
                is_covered = budget.amount >= 0 or cost <= 0
                assert is_covered or is_excused, f"{name} spent {asset} beyond its budget, {budget}: {trade}"
                fills.append(CheckedFill(trade, half, asset, is_covered, self._revocations[name, asset], cost))
        return fills

    def _find(self, name: str, asset: str) -> _Budget:
        since = self._since[name]
        return self._budgets.setdefault((name, since, asset), _Budget(since))

    def _grant(self, position: int, grant: GrantBudget | RevokeBudget) -> None:
        budget = self._find(grant.account, grant.asset)
        if isinstance(grant, RevokeBudget):
            budget.amount -= int(grant.amount) * EXACT
            budget.exposed_before = position
            return
        budget.amount += int(grant.amount) * EXACT
        budget.is_requested = False
        if grant.is_short or grant.request >= budget.exposed_before:
            budget.exposed_before = 0

    def _change_terms(self, position: int, record: InstrumentSet | ParticipantSet) -> None:
        before = self._terms.list_highest_rates()
        self._terms.apply(record)
        if isinstance(record, ParticipantSet) and record.participant.credit_check:
            self._since.setdefault(record.participant.name, position)
        elif isinstance(record, ParticipantSet):
            self._since.pop(record.participant.name, None)
        for (name, symbol), rate in self._terms.list_highest_rates().items():
            if name in self._since and rate > before.get((name, symbol), rate):
                self._find(name, QUOTE).exposed_before = position

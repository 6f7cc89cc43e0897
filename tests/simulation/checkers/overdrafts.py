"""Checks that only the operator can overdraw a checked participant, and that each overdraft is reported and contained.

It raises an alert. Until the account is back within its lines, only a forced operation takes anything from it. Each
matcher that has its funds gets a block, and none of its orders there trades again.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from fractions import Fraction

from exchange.matching.matcher import Matcher
from exchange.records.ledger.operations import Forced
from exchange.records.ledger.trades import SettleContract
from exchange.records.ledger.transactions import OWN_SOURCE, AlertReason, Transaction
from exchange.records.trading.credit import BlockOrders, BudgetsClosed, GrantBudget
from exchange.records.trading.reference_data import ParticipantSet
from exchange.records.trading.trade_tape import OrderAccepted, Trade
from tests.simulation.checkers.close_outs import is_close_out
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.takings import list_before_intervention

_Instruction = BlockOrders | GrantBudget


@dataclass
class _Standing:
    """A ledger account. Amounts are in minor units, by asset."""

    is_checked: bool = False
    lines: dict[str, Fraction] = field(default_factory=dict)
    balances: dict[str, tuple[int, int]] = field(default_factory=dict)
    """The total and the amount held."""
    alerted: set[str] = field(default_factory=set)
    """The assets that have had an alert since they were last within the line."""
    funded: set[str] = field(default_factory=set)
    """The partitions that have had a grant since their last block of the account."""


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first overdraft that had no cause, no alert or no effect."""
    ledger, undisturbed = _Ledger(evidence.view.assets, {*evidence.max_prices}), len(list_before_intervention(evidence))
    for transaction in evidence.transactions:
        ledger.apply(transaction)
        is_excused = transaction.id > undisturbed
        assert is_excused or not ledger.overdrawn, f"{ledger.overdrawn} overdrew without the operator: {transaction}"
    ledger.check_matchers_were_told("at the end")
    for partition in evidence.symbol_partitions():
        _check_orders(evidence, partition, iter(ledger.were_overdrawn[partition]))


class _Ledger:
    """Follows the balances that the transactions state."""

    def __init__(self, scales: dict[str, int], collateralized: set[str]) -> None:
        self.overdrawn: list[str] = []
        self.were_overdrawn: dict[str, list[bool]] = defaultdict(list)
        """For each grant and block of a partition, in order, whether the account was overdrawn when it was issued."""
        self._scales = scales
        self._collateralized = collateralized
        self._accounts: dict[str, _Standing] = defaultdict(_Standing)
        self._settled: set[str] = set()

    def apply(self, transaction: Transaction) -> None:
        if transaction.source != OWN_SOURCE:
            self.check_matchers_were_told(f"before {transaction}")
        before = {name: dict(self._accounts[name].balances) for name in self.overdrawn}
        self._follow(transaction)
        self.overdrawn = [name for name, account in self._accounts.items() if self._review(name, account, transaction)]
        if transaction.submitter and not isinstance(transaction.operation, Forced):
            for name in filter(before.__contains__, self.overdrawn):
                for asset, (total, held) in self._accounts[name].balances.items():
                    old_total, old_held = before[name].get(asset, (0, 0))
                    assert total >= old_total and held <= old_held, f"{asset} left the overdrawn {name}: {transaction}"
        instructions = [each for each in transaction.details.effects if isinstance(each, _Instruction)]
        for each in instructions:
            self.were_overdrawn[each.partition].append(each.account in self.overdrawn)
            if isinstance(each, GrantBudget):
                self._accounts[each.account].funded.add(each.partition)
        for each in instructions:
            if isinstance(each, BlockOrders):
                self._accounts[each.account].funded.discard(each.partition)

    def check_matchers_were_told(self, when: str) -> None:
        for name in self.overdrawn:
            funded = sorted(self._accounts[name].funded)
            assert not funded, f"{funded} did not hear that {name} is overdrawn {when}"

    def _follow(self, transaction: Transaction) -> None:
        match transaction.operation:
            case ParticipantSet(participant):
                account, lines = self._accounts[participant.name], participant.credit_lines.items()
                account.is_checked = participant.credit_check
                account.lines = {asset: Fraction(line) * 10 ** self._scales[asset] for asset, line in lines}
            case SettleContract(asset):
                self._settled.add(asset)
            case BudgetsClosed(name):
                self._accounts[name].funded.discard(transaction.source.removeprefix("trades/"))
        for entry in transaction.entries:
            self._accounts[entry.account].balances[entry.asset] = entry.total, entry.held
        for alert in transaction.details.alerts:
            if alert.reason is AlertReason.OVERDRAFT:
                self._accounts[alert.account].alerted.add(alert.asset)

    def _review(self, name: str, account: _Standing, transaction: Transaction) -> bool:
        """Check that an account's overdrafts have had their alerts, and return whether it must be blocked."""
        if not account.is_checked:
            return False
        available = {asset: total - held for asset, (total, held) in account.balances.items()}
        if any(available.get(asset) for asset in self._settled & self._collateralized):
            return False  # its collateral is about to be released; see the collateral checker
        beyond = {asset for asset, amount in available.items() if amount < -account.lines.get(asset, 0)}
        beyond -= self._settled | self._collateralized
        account.alerted &= beyond
        assert account.alerted == beyond, f"no alert for the overdraft of {name} in {sorted(beyond)}: {transaction}"
        # Until a settled position is converted, its value decides. The balances checker covers that time.
        return bool(beyond) and not any(available.get(asset) for asset in self._settled)


def _check_orders(evidence: Evidence, partition: str, were_overdrawn: Iterator[bool]) -> None:
    """Check that a block ends the orders that were accepted before the account's next grant as a solvent one."""
    checked_since: dict[str, int] = {}
    blocked_at: dict[str, int] = {}
    accepted: dict[str, set[int]] = defaultdict(set)
    ended: dict[int, int] = {}
    """For each order that must not trade any more, the position of the block."""
    for position, event in evidence.list_events(partition):
        match event:
            case ParticipantSet(participant) if participant.credit_check:
                checked_since.setdefault(participant.name, position)
            case ParticipantSet(participant):
                checked_since.pop(participant.name, None)
                blocked_at.pop(participant.name, None)
            case BlockOrders() | GrantBudget():
                was_overdrawn = next(were_overdrawn)
                is_current = event.request >= checked_since.get(event.account, float("inf"))
                if not was_overdrawn:
                    blocked_at.pop(event.account, None)
                elif is_current and isinstance(event, BlockOrders):
                    blocked_at[event.account] = position
                    ended |= dict.fromkeys(accepted.pop(event.account, ()), position)
            case OrderAccepted() if is_close_out(event):
                pass
            case OrderAccepted() if event.participant in blocked_at:
                ended[event.order_position] = blocked_at[event.participant]
            case OrderAccepted():
                accepted[event.participant].add(event.order_position)
            case Trade():
                for half in (event.maker, event.taker):  # a deadline that is due at the block's record comes first
                    is_allowed = position <= ended.get(half.order_position, position)
                    assert is_allowed, f"an order of the blocked {half.participant} was not canceled: {event}"
    for name, _, matcher in evidence.decoders:
        if name == partition and isinstance(matcher, Matcher):
            left = [
                it.position for each in matcher.instruments.values() for it in each.orders() if it.position in ended
            ]
            assert not left, f"an order of a blocked account was not canceled: {partition} {left}"

"""Checks that no member can default on a collateralized contract, and that positions respect `max_position`.

After every transaction, the collateral is `max_price` times the open interest, and each member has its share of it.
Settling every contract at 0 or at `max_price`, whichever is worse for a member, would leave it within its line.

Only the operator can break the latter, and only for the members concerned: by a bust, a correction, a chargeback, a
higher rate, a lower line, or by letting them trade unchecked. A fee function can do so by at most what it has charged.
An alert must then have been raised. A freeze, a forced transfer, fresh budgets and a settlement are no excuse.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from fractions import Fraction

from exchange.records.ledger.operations import Forced, Reversal
from exchange.records.ledger.trades import SettleContract, TradeBusted, TradeCorrected, TradeExecuted
from exchange.records.ledger.transactions import (
    ENTRIES_BEFORE_FEES,
    AlertReason,
    Hold,
    HoldClosed,
    Transaction,
)
from exchange.records.trading.order_entry import Side
from exchange.records.trading.reference_data import InstrumentSet, ParticipantSet
from exchange.records.trading.trade_tape import Trade, TradeAmended
from tests.simulation.checkers.close_outs import is_close_out
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.payments import CountedPositions, ListedTerms, read_fee
from tests.simulation.hosting import QUOTE, TRADERS


@dataclass
class _Holder:
    """A participant's ledger account. Amounts are fractions of whole units."""

    totals: Counter[str] = field(default_factory=Counter)
    held: Fraction = field(default_factory=Fraction)
    line: Fraction = field(default_factory=Fraction)
    function_fees: Fraction = field(default_factory=Fraction)
    is_excused: bool = False
    is_alerted: bool = False


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first position without cover, or beyond its limit."""
    trades: dict[str, tuple[Trade, set[str]]] = {}
    for partition in evidence.symbol_partitions():
        trades |= _check_tape(evidence, partition)
    if evidence.max_prices:
        ledger = _Ledger(evidence)
        for transaction in evidence.transactions:
            if type(transaction.operation) is TradeExecuted:
                ledger.note_trade(transaction, *trades[transaction.trade_id])
            ledger.apply(transaction)


def _check_tape(evidence: Evidence, partition: str) -> dict[str, tuple[Trade, set[str]]]:
    """Check `max_position`. Return each trade by ID, with those who had been unchecked or had got a higher rate."""
    terms, positions, trades = ListedTerms(), CountedPositions(evidence.max_prices), {}
    excused: set[str] = set()
    busted: set[tuple[str, str]] = set()
    for _, record in evidence.list_events(partition):
        if isinstance(record, InstrumentSet | ParticipantSet):
            before = terms.list_highest_rates()
            terms.apply(record)
            excused |= {key[0] for key, rate in terms.list_highest_rates().items() if rate > before.get(key, rate)}
            excused |= {name for name, participant in terms.participants.items() if not participant.credit_check}
        elif isinstance(record, TradeAmended):
            positions.add_amendment(record)
            busted |= {(half.participant, record.symbol) for half in (record.maker, record.taker)}
        elif isinstance(record, Trade):
            positions.add_trade(record)
            trades[f"{partition}-{record.cause}-T{record.number}"] = record, set(excused)
            limit = terms.instruments[record.symbol].max_position
            for half in (record.maker, record.taker):
                key = half.participant, record.symbol
                if limit is not None and key not in busted and not is_close_out(half):
                    reach = positions.net[key] if half.attributes.side == Side.BUY else -positions.net[key]
                    assert reach <= Fraction(limit), f"{key} is beyond its max_position of {limit}: {record}"
    return trades


class _Ledger:
    """Follows the balances that the transactions state."""

    def __init__(self, evidence: Evidence) -> None:
        self._max_prices = evidence.max_prices
        self._units = {asset: Fraction(1, 10**scale) for asset, scale in evidence.view.assets.items()}
        self._members: defaultdict[str, _Holder] = defaultdict(_Holder)
        self._holds: dict[str, Hold] = {}
        self._settled: dict[str, Fraction] = {}
        """The settlement prices."""

    def note_trade(self, transaction: Transaction, trade: Trade, excused: set[str]) -> None:
        """Note the excuses that a trade gives its two sides."""
        halves = trade.maker, trade.taker
        for name in {half.participant for half in halves}:
            member = self._members[name]
            member.is_excused |= name in excused
            if transaction.details.functions:
                charged = sum(-it.amount for it in transaction.entries[ENTRIES_BEFORE_FEES:] if it.account == name)
                member.function_fees += charged * self._units[QUOTE]
                member.function_fees -= sum(read_fee(half) for half in halves if half.participant == name)

    def apply(self, transaction: Transaction) -> None:
        """Follow a transaction, and check the state after it."""
        self._follow(transaction)
        if not transaction.entries and not isinstance(transaction.operation, ParticipantSet):
            return
        members = {name: self._members[name] for name in TRADERS}
        collateral = {name: member.held - self._sum_holds(name) for name, member in members.items()}
        interest = {symbol: self._find_open_interest(symbol) for symbol in self._max_prices}
        expected = sum(self._max_prices[symbol] * quantity for symbol, quantity in interest.items())
        assert sum(collateral.values()) == expected, f"collateral of {collateral} for {interest}: {transaction}"
        for name, member in members.items():
            owed = sum(price * max(0, -member.totals[symbol]) for symbol, price in self._max_prices.items())
            assert collateral[name] == owed, f"collateral of {collateral[name]} for {name}, not {owed}: {transaction}"
            self._check_worst_case(name, member, transaction)

    def _find_open_interest(self, symbol: str) -> Fraction:
        """Return the sum of the long positions. During a settlement, it is that of the shorts that have yet to pay."""
        direction = -1 if symbol in self._settled else 1
        return sum((max(0, direction * self._members[name].totals[symbol]) for name in TRADERS), Fraction())

    def _sum_holds(self, name: str) -> Fraction:
        holds = (hold for hold in self._holds.values() if (hold.source, hold.asset) == (name, QUOTE))
        return sum(hold.amount for hold in holds) * self._units[QUOTE]

    def _check_worst_case(self, name: str, member: _Holder, transaction: Transaction) -> None:
        cash = member.totals[QUOTE] - self._sum_holds(name)
        for symbol, highest in self._max_prices.items():
            prices = (self._settled[symbol],) if symbol in self._settled else (0, highest)
            cash += min(price * member.totals[symbol] for price in prices)
        excess = -member.line - cash
        is_excused = member.is_excused or excess <= member.function_fees
        assert is_excused, f"a settlement could take {name} {float(excess)} beyond its line: {transaction}"
        if not any(member.totals[symbol] for symbol in self._settled):  # otherwise the payment raises the alert
            member.is_alerted &= excess > 0
            assert excess <= 0 or member.is_alerted, f"no alert for the uncovered {name}: {transaction}"

    def _follow(self, transaction: Transaction) -> None:
        match transaction.operation:
            case ParticipantSet(participant):
                member, line = self._members[participant.name], Fraction(participant.credit_lines.get(QUOTE, 0))
                member.is_excused |= line < member.line or not participant.credit_check
                member.line = line
            case TradeBusted() | TradeCorrected() | Forced(Reversal()):
                for entry in transaction.entries:
                    self._members[entry.account].is_excused = True
            case SettleContract(asset, price, decimals):
                self._settled[asset] = Fraction(price, 10**decimals)
        for entry in transaction.entries:
            member = self._members[entry.account]
            member.totals[entry.asset] = entry.total * self._units[entry.asset]
            if entry.asset == QUOTE:
                member.held = entry.held * self._units[QUOTE]
        for effect in transaction.details.effects:
            if isinstance(effect, Hold):
                self._holds[effect.name] = effect
            elif isinstance(effect, HoldClosed):
                del self._holds[effect.name]
        for alert in transaction.details.alerts:
            if (alert.reason, alert.asset) == (AlertReason.OVERDRAFT, QUOTE):
                self._members[alert.account].is_alerted = True

"""Checks that checked participants, even together, take out no more than their deposits, lines and gains from others.

This holds until the operator first does something that can create a debt. The gains are computed from the tape. Trades
within the group gain it nothing: its rebates on them never exceed its fees.
"""

from collections import Counter
from collections.abc import Iterator
from fractions import Fraction
from itertools import takewhile

from exchange.records.ledger.names import TRANSACTIONS
from exchange.records.ledger.operations import Forced, FreezeAccount, RegisterFunction
from exchange.records.ledger.trades import SettleContract, TradeBusted, TradeCorrected
from exchange.records.ledger.transactions import Transaction
from exchange.records.partitions import CLEARING
from exchange.records.trading.entities import Participant
from exchange.records.trading.reference_data import STREAM as REFERENCE_DATA
from exchange.records.trading.reference_data import InstrumentSet, ParticipantSet, decode_reference_data
from exchange.records.trading.trade_tape import Trade
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.payments import list_payments, read_fee, read_value
from tests.simulation.hosting import QUOTE

_INTERVENTIONS = (TradeBusted, TradeCorrected, SettleContract, Forced, FreezeAccount)


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first transaction after which the group has taken too much."""
    transactions = list_before_intervention(evidence)
    participants = (each.operation.participant for each in transactions if isinstance(each.operation, ParticipantSet))
    group = _Colluders([each for each in participants if each.credit_check], evidence.view.assets)
    trades = {
        f"{partition}-{record.cause}-T{record.number}": record
        for partition in evidence.symbol_partitions()
        for _, record in evidence.tape(partition)
        if isinstance(record, Trade)
    }
    for transaction in transactions:
        if transaction.trade_id is None:
            group.add_payments(transaction)
        else:
            group.add_trade(trades[transaction.trade_id])
        group.note_held(transaction)
        for asset in dict.fromkeys(it.asset for it in transaction.entries if it.asset not in evidence.max_prices):
            taken, allowed = group.find_takings(asset), group.find_allowance(asset)
            assert taken <= allowed, f"{group.names} took out {taken} {asset}, but had only {allowed}: {transaction}"
        assert group.own_fees >= 0, f"{group.names} earned {-group.own_fees} by trading together: {transaction}"


def list_before_intervention(evidence: Evidence) -> list[Transaction]:
    """Return the transactions before the operator's first action that can take a participant beyond its line."""
    rates_changed_at = min(_locate_instrument_changes(evidence), default=float("inf"))
    extents = (evidence.extents[CLEARING][record.position] for record in evidence.stream(CLEARING, TRANSACTIONS))
    participants: set[str] = set()

    def is_before(transaction: Transaction) -> bool:
        match transaction.operation:
            case ParticipantSet(Participant(name=name)) if name not in participants:
                participants.add(name)
            case ParticipantSet() | RegisterFunction("trade_fee"):
                return False
        return next(extents)[0] < rates_changed_at and not isinstance(transaction.operation, _INTERVENTIONS)

    return list(takewhile(is_before, evidence.transactions))


def _locate_instrument_changes(evidence: Evidence) -> Iterator[int]:
    """Yield the log offset of each change of a listed instrument. The ledger does not hear of new rates."""
    listed: set[str] = set()
    for partition in evidence.symbol_partitions():
        for record in evidence.stream(partition, REFERENCE_DATA):
            if isinstance(change := decode_reference_data(record.payload), InstrumentSet):
                if change.instrument.symbol in listed:
                    yield evidence.extents[partition][record.position][0]
                listed.add(change.instrument.symbol)


class _Colluders:
    """The accounts of some participants, taken together. Amounts are fractions of whole units, by asset."""

    def __init__(self, participants: list[Participant], scales: dict[str, int]) -> None:
        self.names = [each.name for each in participants]
        self.own_fees = Fraction()
        """The fees minus the rebates of the trades within the group."""
        self._lines = [each.credit_lines for each in participants]
        self._scales = scales
        self._deposits: Counter[str] = Counter()
        self._withdrawals: Counter[str] = Counter()
        self._gains: Counter[str] = Counter()
        self._held: dict[tuple[str, str], Fraction] = {}

    def add_payments(self, transaction: Transaction) -> None:
        """Note what a transaction other than a trade has brought or taken."""
        changes: Counter[str] = Counter()
        for entry in transaction.entries:
            if entry.account in self.names:
                changes[entry.asset] += Fraction(entry.amount, 10 ** self._scales[entry.asset])
        self._deposits.update(+changes)
        self._withdrawals.update(-changes)

    def note_held(self, transaction: Transaction) -> None:
        """Note the holds and the collateral after a transaction."""
        for entry in transaction.entries:
            if entry.account in self.names:
                self._held[entry.account, entry.asset] = Fraction(entry.held, 10 ** self._scales[entry.asset])

    def add_trade(self, trade: Trade) -> None:
        """Note what a trade has gained from others, or cost in fees."""
        (buyer, _, _), (seller, base, quantity) = list_payments(trade)
        own = [(half, sign) for half, sign in ((buyer, 1), (seller, -1)) if half.participant in self.names]
        for half, sign in own:
            self._gains[base] += sign * quantity
            self._gains[QUOTE] -= sign * read_value(trade) + read_fee(half)
        if len(own) == 2:
            self.own_fees += read_fee(buyer) + read_fee(seller)

    def find_takings(self, asset: str) -> Fraction:
        """Return what has left the group. Holds and collateral count, because others can collect them."""
        return self._withdrawals[asset] + sum((it for key, it in self._held.items() if key[1] == asset), Fraction())

    def find_allowance(self, asset: str) -> Fraction:
        """Return the deposits, the lines and the gains."""
        lines = sum((Fraction(each.get(asset, 0)) for each in self._lines), Fraction())
        return self._deposits[asset] + lines + self._gains[asset]

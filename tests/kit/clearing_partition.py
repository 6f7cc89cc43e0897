"""A clearing partition in memory, with a real transactor."""

from collections import Counter

from msgspec.structs import astuple, replace

from exchange.ledger.service.queries import LedgerQueries
from exchange.ledger.transactor.transactor import Transactor
from exchange.records.codec import Payload, encode
from exchange.records.ledger.operations import (
    Chain,
    DefineAsset,
    Deposit,
    Forced,
    OpenAccount,
    Operation,
    RegisterFunction,
    Reversal,
    Submission,
)
from exchange.records.ledger.trades import TradeBusted, TradeCorrected, TradeExecuted
from exchange.records.ledger.transactions import Status, Transaction, decode_transaction
from exchange.records.platform.epochs import RecordsLost
from exchange.records.positions import Record
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.rules import LATEST_RULES

SECOND = 1_000_000_000
START_TIME = 1_767_603_600 * SECOND
OPERATIONS = "operations/ledger"
TRADES = "trades/sym-1"

TRADE = TradeExecuted(
    cause=7,
    number=1,
    transact_time=START_TIME,
    symbol="ALFA",
    base="ALFA",
    quote="USD",
    price=1050,
    price_decimals=2,
    quantity=3,
    quantity_decimals=0,
    buyer="ACME",
    seller="BOLT",
    buyer_is_maker=True,
)
"""ACME buys 3 ALFA from BOLT at 10.50 USD."""


class ClearingPartition:
    """Sequences records, and checks that each transaction has the next id and sums to zero."""

    def __init__(self, rules: int = LATEST_RULES) -> None:
        self.transactor = Transactor("clearing")
        self.transactor.ledger.state.set_rules(rules)  # without a record, so that a test's first transaction has id 1
        self.now = START_TIME
        self.records: list[Record] = []
        self.transactions: list[Transaction] = []
        self._ends: Counter[str] = Counter()
        self._skipped_ids = 0

    def put(self, stream: str, payload: Payload | bytes, quarantined: bool = False) -> list[Transaction]:
        record = self._append(stream, payload if isinstance(payload, bytes) else encode(payload))
        apply = self.transactor.reject_quarantined if quarantined else self.transactor.apply
        before = len(self.transactions)
        for destination, output in apply(*record):
            transaction = decode_transaction(output)
            assert destination == ("clearing", "transactions")
            if isinstance(transaction.operation, RecordsLost):
                self._skipped_ids = transaction.operation.next_id - 1 - len(self.transactions)
            assert transaction.id == self._append("transactions", output).stream_position + 1 + self._skipped_ids
            for asset in {entry.asset for entry in transaction.entries}:
                assert sum(int(entry.amount) for entry in transaction.entries if entry.asset == asset) == 0
            assert not transaction.status or not (transaction.entries or transaction.details.effects)
            self.transactions.append(transaction)
        return self.transactions[before:]

    def _append(self, stream: str, payload: bytes) -> Record:
        self.records.append(Record(len(self.records), stream, self._ends[stream], self.now, self.now, payload))
        self._ends[stream] += 1
        return self.records[-1]

    def submit(self, operation: Operation, reference: str = "", submitter: str = "operator") -> Transaction:
        (transaction,) = self.put(OPERATIONS, Submission(operation, reference, submitter))
        return transaction

    def with_legs(self, operation: Operation) -> Operation:
        """Fill in the legs of reversals, as the ledger service does."""
        if isinstance(operation, Chain):
            return Chain(tuple(map(self.with_legs, operation.operations)))
        if isinstance(operation, Forced):
            return Forced(self.with_legs(operation.operation))
        if isinstance(operation, Reversal) and operation.transaction <= len(self.transactions):
            return self.transactions[operation.transaction - 1].reversal()
        return operation

    def trade(self, **changes: object) -> Transaction:
        (transaction,) = self.put(TRADES, replace(TRADE, **changes))
        return transaction

    def tick(self, seconds: int = 0) -> list[Transaction]:
        self.now += seconds * SECOND
        return self.put("clock", b"")

    def set_limit(self, name: str, value: int) -> None:
        assert not self.put("refdata", LimitSet(name, value))[0].status

    def restart(self) -> None:
        """Replace the transactor with one restored from its snapshot."""
        parts = {part.name: part.encode() for part in self.transactor.snapshot()}
        self.transactor = Transactor("clearing")
        self.transactor.restore(parts)

    def balance(self, account: str, asset: str = "USD") -> tuple[int, int]:
        """Return (total, held)."""
        total, held = self.transactor.ledger.state.accounts[account].balances.get(asset, (0, 0))
        return int(total), int(held)


def funded(rules: int = LATEST_RULES, /, **cents: int) -> ClearingPartition:
    """Return a partition with the asset USD and the given accounts."""
    partition = ClearingPartition(rules)
    partition.put("refdata", DefineAsset("USD", 2))
    for account, amount in cents.items():
        partition.submit(OpenAccount(account))
        if amount:
            partition.submit(Deposit(account, "USD", amount))
    return partition


def with_function(binary: bytes, name: str = "f", cents: int = 10_000) -> ClearingPartition:
    partition = funded(ACME=cents, BOLT=0, CRUX=0)
    for operation in DefineAsset("ALFA", 0), Deposit("BOLT", "ALFA", 10**9), RegisterFunction(name, binary):
        assert partition.submit(operation).status is Status.OK
    return partition


def amounts(transaction: Transaction) -> list[tuple[str, int]]:
    return [(entry.account, int(entry.amount)) for entry in transaction.entries]


def alerts(transaction: Transaction) -> list[tuple[str, str, str]]:
    return [(alert.reason.name, alert.account, alert.asset) for alert in transaction.details.alerts]


def book_amendment(
    partition: ClearingPartition, schema: type[TradeBusted | TradeCorrected], **changes: object
) -> Transaction:
    partition.restart()
    (transaction,) = partition.put(TRADES, schema(*astuple(replace(TRADE, **changes))))
    return transaction


def totals(queries: LedgerQueries, account: str) -> dict[str, tuple[int, int]]:
    """Return an account's (total, held) by asset."""
    return {asset: (balance.total, balance.held) for asset, balance in queries.balances(account).items()}

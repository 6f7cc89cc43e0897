"""Checks the ledger's bookkeeping from the `transactions` stream alone.

A replay proves that the transactor wrote what its code computes, but it repeats any bug in that code. This check does
not use the transactor's code, and adds up the entries itself.
"""

from typing import NamedTuple

from exchange.ledger.state import LedgerState
from exchange.records.codec import DECODE_ERRORS
from exchange.records.ledger.transactions import (
    Entry,
    Status,
    Transaction,
    decode_transaction,
    next_transaction_id,
)

_OK = Status.OK  # looking up an enum member is slow


class BookkeepingError(Exception):
    """A transaction breaks a rule of the ledger. The message says what was expected: "id 7, not 8"."""


class BookkeepingState(NamedTuple):
    """The check's running totals before `next_position`. `totals` has (account, asset, amount) tuples."""

    next_position: int
    skipped_ids: int
    last_ids: dict[str, int]
    totals: list[tuple[str, str, int]]


def _summarize(state: LedgerState) -> BookkeepingState:
    accounts = state.accounts.items()
    totals = [(name, asset, int(total)) for name, it in accounts for asset, (total, _) in it.balances.items()]
    last_ids = {name: account.last_id for name, account in accounts}
    return BookkeepingState(state.count, state.last_id - state.count, last_ids, totals)


class BookkeepingAudit:
    """Verifies ids, zero sums, running balances and history links of the transactions that follow `start`."""

    def __init__(self, start: LedgerState | BookkeepingState) -> None:
        state = _summarize(start) if isinstance(start, LedgerState) else start
        self._next_position = state.next_position
        self._skipped_ids = state.skipped_ids
        self._last_ids = dict(state.last_ids)
        self._totals = {(account, asset): total for account, asset, total in state.totals}

    @property
    def state(self) -> BookkeepingState:
        """The state from which a later audit continues, so that it need not trust the transactor's balances."""
        totals = [(account, asset, total) for (account, asset), total in self._totals.items()]
        return BookkeepingState(self._next_position, self._skipped_ids, self._last_ids, totals)

    def check(self, stream_position: int, payload: bytes) -> None:
        """Verify the stream's next record. Raises BookkeepingError."""
        if stream_position < self._next_position:
            return
        try:
            transaction = decode_transaction(payload)
        except DECODE_ERRORS as error:
            raise BookkeepingError("a transaction, not a malformed record") from error
        expected = next_transaction_id(stream_position + self._skipped_ids, transaction.operation)
        if transaction.id != expected:
            raise BookkeepingError(f"id {expected}, not {transaction.id}")
        self._skipped_ids = expected - stream_position - 1
        if transaction.status is not _OK and (transaction.entries or transaction.details.effects):
            raise BookkeepingError(f"no entries or effects with status {transaction.status.name}")
        _check_zero_sum(transaction)
        for entry in transaction.entries:
            self._check_entry(entry)
        for entry in transaction.entries:
            self._last_ids[entry.account] = transaction.id
        self._next_position = stream_position + 1

    def _check_entry(self, entry: Entry) -> None:
        key = entry.account, entry.asset
        total = self._totals[key] = self._totals.get(key, 0) + int(entry.amount)
        if int(entry.total) != total:
            raise BookkeepingError(f"a total of {total} for {entry.account!a} in {entry.asset!a}, not {entry.total}")
        if int(entry.held) < 0:
            raise BookkeepingError(f"at least 0 held for {entry.account!a} in {entry.asset!a}, not {entry.held}")
        if entry.previous != (previous := self._last_ids.get(entry.account, 0)):
            raise BookkeepingError(f"previous transaction {previous} for {entry.account!a}, not {entry.previous}")


def _check_zero_sum(transaction: Transaction) -> None:
    sums: dict[str, int] = {}  # a Counter is slow to create
    for entry in transaction.entries:
        sums[entry.asset] = sums.get(entry.asset, 0) + int(entry.amount)
    for asset, total in sums.items():
        if total:
            raise BookkeepingError(f"a sum of 0 in {asset!a}, not {total}")

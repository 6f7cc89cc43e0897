"""The state that queries read: a transactor's checkpoint plus the committed transactions after it. Sans-I/O."""

from collections.abc import Mapping, Sequence

from ordinal.exchange.ledger.state import LedgerState, restore_state
from ordinal.exchange.records.ledger.streams import TRANSACTIONS, TRANSACTOR
from ordinal.exchange.records.ledger.transactions import Transaction, decode_transaction, next_transaction_id
from ordinal.exchange.streams.api import ReadGapError


class LedgerView:
    """Follows the `transactions` stream. It executes nothing, because a transaction carries its results."""

    kind = TRANSACTOR
    """The decoder whose checkpoints the view restores."""

    def __init__(self) -> None:
        self.state = LedgerState()

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Load a transactor's uncompressed snapshot. Raises ValueError if it has another format."""
        self.state = restore_state(parts)

    def apply(self, first: int, payloads: Sequence[bytes]) -> list[Transaction]:
        """Apply settled records that begin at stream position `first`, and return their transactions.

        Records that the checkpoint already covers are skipped. Raises ReadGapError if a transaction is missing.
        """
        state = self.state
        transactions = list(map(decode_transaction, payloads[max(0, state.count - first) :]))
        for transaction in transactions:
            if transaction.id != (expected := next_transaction_id(state.last_id, transaction.operation)):
                raise ReadGapError(f"{TRANSACTIONS}: got id {transaction.id}, expected {expected}")
            state.apply(transaction)
        return transactions

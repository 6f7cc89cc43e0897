"""The state that queries read: a transactor's checkpoint plus the committed transactions after it.

Applying a batch of transfers to the view takes as long as receiving and answering the batch. The view therefore defers
such transactions, so that the submitter gets its answer sooner. It applies them before the next query, or while the
transactors execute the next request.

Deferring is safe, because the service needs only the assets and the rules to accept a request, and a transfer changes
neither.
"""

from collections.abc import Iterator, Mapping, Sequence

from exchange.decoding.checkpoints.restore import restore_latest_parts, restore_nearest
from exchange.ledger.state import STATE_PART, LedgerState, restore_state
from exchange.records.ledger.names import TRANSACTIONS, TRANSACTOR
from exchange.records.ledger.transactions import Transaction, decode_transaction, next_transaction_id
from exchange.records.partitions import CLEARING
from exchange.records.positions import End, Position, Record, StreamPosition
from exchange.runtime.times import UtcNs
from exchange.streams.api import History, ReadGapError, StreamClient


class LedgerView:
    """A copy of the ledger's state that follows the `transactions` stream.

    The view does not execute operations. It only applies the results that each transaction contains.
    """

    kind = TRANSACTOR
    """The decoder whose checkpoints the view restores."""

    def __init__(self) -> None:
        self._reset(LedgerState())

    def _reset(self, state: LedgerState) -> None:
        self._state = state
        self._unapplied: list[Transaction] = []
        self._last_id = state.last_id
        self.time: UtcNs | None = None
        """The time of the latest transaction, or None if none has followed the checkpoint."""
        self.count = state.count
        """The next position in the `transactions` stream. It counts all transactions, including the checkpoint's."""

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Load a transactor's uncompressed snapshot. Raises ValueError if the snapshot's format is unknown."""
        self._reset(restore_state(parts))

    @property
    def state(self) -> LedgerState:
        """The state after every transaction appended so far."""
        self.catch_up()
        return self._state

    @property
    def scales(self) -> Mapping[str, int]:
        """The number of decimal places of each asset."""
        return self._state.assets

    def append(self, first: int, payloads: Sequence[bytes], waiting_stream: str | None = None) -> list[Transaction]:
        """Take durable records that begin at stream position `first`, and return their transactions.

        Records that the view already has are skipped. Raises ReadGapError if a transaction is missing.

        `waiting_stream` is this service's operations stream while it has a batch in flight, and otherwise None. If all
        the transactions come from that stream and change only balances, they are not applied yet. They are deferred
        until `catch_up` or a read of `state`.
        """
        transactions = list(map(decode_transaction, payloads[max(0, self.count - first) :]))
        last_id = self._last_id
        for transaction in transactions:
            if transaction.id != last_id + 1 and transaction.id != next_transaction_id(last_id, transaction.operation):
                raise ReadGapError(f"{TRANSACTIONS}: got id {transaction.id}, expected {last_id + 1}")
            last_id = transaction.id
        self._last_id = last_id
        if transactions:
            self.time = transactions[-1].time
        self.count += len(transactions)
        self._unapplied += transactions
        if any(each.source != waiting_stream or each.details.effects for each in transactions):
            self.catch_up()
        return transactions

    def catch_up(self) -> None:
        """Apply the deferred transactions."""
        for transaction in self._unapplied:
            self._state.apply(transaction)
        # Clear the list only after the loop. If `apply` raises, the next query then runs into an error too, instead of
        # reading a state that lacks some transactions.
        self._unapplied.clear()


async def restore_view(view: LedgerView, clients: Mapping[str, StreamClient]) -> Position:
    """Load the latest usable checkpoint of either transactor, and return the position from which to subscribe.

    That position is the end of the checkpoint's input. Every transaction that the checkpoint lacks comes after that
    position, because a transaction follows its input record in the same partition. Raises ConnectionError if a
    sequencer is unreachable.
    """
    _, cut = await restore_latest_parts(clients, TRANSACTOR, CLEARING, (STATE_PART,), view.restore)
    return Position(cut.end)


def clearing_end(history: History) -> End:
    """Return the end of the clearing partition, or 0 if the venue has never run with one."""
    return history.partitions[CLEARING].end if CLEARING in history.partitions else End(0)


def restore_stored_view(history: History, end: End) -> tuple[LedgerView, Iterator[Record]]:
    """Return a view restored from a checkpoint, and the transaction records that follow the checkpoint.

    The checkpoint is the latest one that has read no input beyond `end`.
    """
    view, _ = restore_nearest(history, LedgerView, CLEARING, end)
    return view, history.stream_records(CLEARING, TRANSACTIONS, StreamPosition(view.state.count))

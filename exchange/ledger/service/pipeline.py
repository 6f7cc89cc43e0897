"""Publishes operations, and matches transactions to the requests that wait for them.

Every record of an operations stream yields one transaction, which states the record's stream position. The pipeline
matches by that position, because nothing else is reliable:

- Transactions can arrive out of order, because an operation that waits for funds is overtaken by later ones.
- A new epoch can change a transaction's id and outcome. It cannot change the stream position, because lost records are
  published again at the same positions (architecture, rule 4).
"""

import asyncio
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from operator import attrgetter

from exchange.ledger.service.errors import OutcomeUnknownError
from exchange.ledger.service.limits import LedgerServiceLimits
from exchange.records.ledger.transactions import Transaction, decode_transaction
from exchange.runtime.times import SECOND_NS, MonotonicSeconds
from exchange.streams.api import Publication, ReadGapError

_FIRST = attrgetter("first")
MAX_OVERTAKEN_S = 60
"""How long an operation may stay unanswered while later operations are being committed, in seconds.

Later operations do overtake one that waits for a recall, but only for a few seconds. If the oldest batch is stuck for
longer than this timeout, the pipeline concludes that one of its transactions is missing.
"""


class WaitLevel(StrEnum):
    """The stage that a request's transactions must reach before it is answered."""

    COMPUTED = "computed"
    """Executed, but not durable. After a machine crash, the id and the outcome may differ."""
    COMMITTED = "committed"
    """Durable, and therefore final."""
    READABLE = "readable"
    """Committed, and visible to the queries of the same service."""


@dataclass(slots=True)
class _Batch:
    """The submissions of one request, at the stream positions [first, end).

    `count` is the number of operations. It can exceed the number of submissions, because a chain has several.
    """

    first: int
    end: int
    count: int
    size: int
    submitted_at: MonotonicSeconds
    answer: asyncio.Future[list[Transaction]]
    committed: dict[int, Transaction] = field(default_factory=dict)
    computed: dict[int, Transaction] = field(default_factory=dict)
    """`committed` and `computed` hold the transactions that have reached each level, by their operation's position."""


class SubmissionPipeline:
    """Tracks batches from publication to commit.

    A batch counts as in flight until it is committed, even if its caller already has a provisional answer or has
    disconnected. Otherwise such callers could build up an unbounded backlog in front of the transactors.
    """

    def __init__(self, publication: Publication, limits: LedgerServiceLimits) -> None:
        self._publication = publication
        self._limits = limits
        self._batches: list[_Batch] = []
        """The batches in flight, in the order of their stream positions."""
        self._awaiting_compute: set[int] = set()
        """The first positions of the batches whose requests wait for the level `computed`."""
        self._committed_end = 0
        """One more than the highest position in the operations stream whose transaction is committed."""
        self._overtaken_seconds: set[int] = set()
        """The seconds, in sequencing time, during which the oldest batch has been overtaken and has made no progress.

        The size of this set is compared with MAX_OVERTAKEN_S. A second is added only if the ledger committed a
        transaction in it. An outage of the ledger therefore does not count against the timeout.
        """
        self._in_flight_bytes = 0
        self.in_flight = 0

    @property
    def oldest_submitted_at(self) -> MonotonicSeconds | None:
        """The time at which the oldest batch in flight was published."""
        return self._batches[0].submitted_at if self._batches else None

    @property
    def waiting_stream(self) -> str | None:
        """The name of the operations stream, or None if no batch is in flight."""
        return self._publication.name if self._batches else None

    def has_room(self, count: int, size: int) -> bool:
        """Return whether a batch of `count` operations and `size` bytes fits. Any batch fits an empty pipeline."""
        return not self._batches or (
            self.in_flight + count <= self._limits.ledger_in_flight_operations
            and self._in_flight_bytes + size <= self._limits.ledger_in_flight_bytes
        )

    def publish(
        self, payloads: Sequence[bytes], wait: WaitLevel, now: MonotonicSeconds, count: int
    ) -> asyncio.Future[list[Transaction]]:
        """Publish a non-empty batch of `count` operations, and return a future for their transactions.

        Cancelling the future does not stop the operations.
        """
        first, answer = self._publication.next, asyncio.get_running_loop().create_future()
        self._publication.stage(payloads)
        batch = _Batch(first, first + len(payloads), count, sum(map(len, payloads)), now, answer)
        self._batches.append(batch)
        if wait is WaitLevel.COMPUTED:
            self._awaiting_compute.add(first)
        self.in_flight += count
        self._in_flight_bytes += batch.size
        return answer

    def on_computed(self, payloads: Sequence[bytes]) -> None:
        """Answer the requests that wait for the level `computed`, given newly sequenced transaction records."""
        if not self._awaiting_compute:
            return
        for batch, transaction in self._match(map(decode_transaction, payloads)):
            if batch.first in self._awaiting_compute:
                batch.computed[transaction.source_position] = transaction
                if len(batch.computed) == batch.end - batch.first:
                    self._awaiting_compute.remove(batch.first)
                    _answer(batch, batch.computed)

    def on_truncated(self) -> None:
        """Give up on provisional answers after a new epoch: the waiting requests are answered once they are committed.

        Otherwise one answer could mix outcomes from before and after the crash.
        """
        self._awaiting_compute.clear()

    def on_committed(self, transactions: Sequence[Transaction]) -> None:
        """Answer requests, given newly durable transactions. Raises ReadGapError if a transaction is missing."""
        if not self._batches:
            return
        for batch, transaction in self._match(transactions):
            batch.committed[transaction.source_position] = transaction
            if transaction.source_position >= self._committed_end:
                self._committed_end = transaction.source_position + 1
            if self._overtaken_seconds and batch is self._batches[0]:
                self._overtaken_seconds.clear()
            if len(batch.committed) == batch.end - batch.first:
                self._complete(batch)
        if self._batches and transactions:
            self._check_for_gap(self._batches[0], transactions[-1])

    def _check_for_gap(self, oldest: _Batch, latest: Transaction) -> None:
        """Raise ReadGapError if the oldest batch has been overtaken and stuck for more than MAX_OVERTAKEN_S.

        A wait for funds never takes that long, so a transaction must be missing.
        """
        if self._committed_end > oldest.first + len(oldest.committed):
            self._overtaken_seconds.add(latest.time // SECOND_NS)
        if len(self._overtaken_seconds) > MAX_OVERTAKEN_S:
            missing = next(each for each in range(oldest.first, oldest.end) if each not in oldest.committed)
            raise ReadGapError(f"no transaction up to {latest.id} answers {self._publication.name}[{missing}]")

    def abandon(self, reason: str) -> None:
        """Fail every unanswered request with OutcomeUnknownError."""
        for batch in self._batches:
            if not batch.answer.done():
                batch.answer.set_exception(OutcomeUnknownError(reason))

    def _match(self, transactions: Iterable[Transaction]) -> Iterator[tuple[_Batch, Transaction]]:
        """Yield (batch, transaction) for each transaction that belongs to a batch in flight.

        A transaction can come from this operations stream and still belong to no batch, because an earlier process of
        the same name wrote to the same stream. Such a transaction is skipped.
        """
        stream, batch = self._publication.name, None
        for transaction in transactions:
            if transaction.source == stream:
                position = transaction.source_position
                if batch is None or not batch.first <= position < batch.end:
                    index = bisect_right(self._batches, position, key=_FIRST)
                    batch = self._batches[index - 1] if index and position < self._batches[index - 1].end else None
                if batch is not None:
                    yield batch, transaction

    def _complete(self, batch: _Batch) -> None:
        del self._batches[bisect_right(self._batches, batch.first, key=_FIRST) - 1]
        self.in_flight -= batch.count
        self._in_flight_bytes -= batch.size
        self._awaiting_compute.discard(batch.first)
        _answer(batch, batch.committed)


def _answer(batch: _Batch, transactions: dict[int, Transaction]) -> None:
    if not batch.answer.done():
        batch.answer.set_result([transactions[position] for position in range(batch.first, batch.end)])

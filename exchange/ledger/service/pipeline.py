"""Publishes operations and matches transactions to the requests that wait for them.

Every record of an operations stream yields one transaction, in order, which names the record's stream position. A new
epoch can change a transaction's id and outcome but never that position, because the publication resends what was lost
(architecture, rule 4).
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from ordinal.exchange.ledger.service.errors import OutcomeUnknownError
from ordinal.exchange.ledger.service.limits import LedgerServiceLimits
from ordinal.exchange.records.ledger.transactions import Transaction, decode_transaction
from ordinal.exchange.streams.api import Publication, ReadGapError
from ordinal.times import MonotonicSeconds


class WaitLevel(StrEnum):
    """The stage that a request's transactions must reach before it is answered."""

    COMPUTED = "computed"
    """Executed, but not durable. After a machine crash, the id and the outcome may differ."""
    COMMITTED = "committed"
    """Settled, and therefore final."""
    READABLE = "readable"
    """Also visible to the queries of the same service."""


@dataclass(slots=True)
class _Batch:
    """The operations of one request, at stream positions `first` to `end` (exclusive). `count` includes links."""

    first: int
    end: int
    count: int
    size: int
    submitted_at: MonotonicSeconds
    answer: asyncio.Future[list[Transaction]]
    committed: list[Transaction] = field(default_factory=list)
    computed: list[Transaction] = field(default_factory=list)


class SubmissionPipeline:
    """Tracks batches from publication to commit.

    A batch is in flight until then even if its caller has a provisional answer or has gone. Otherwise such callers
    could build an unbounded backlog in front of the transactors.
    """

    def __init__(self, publication: Publication, limits: LedgerServiceLimits) -> None:
        self._publication = publication
        self._limits = limits
        self._batches: deque[_Batch] = deque()
        self._awaiting_compute: deque[_Batch] = deque()
        self._in_flight_bytes = 0
        self.in_flight = 0

    @property
    def oldest_submitted_at(self) -> MonotonicSeconds | None:
        """The time at which the oldest batch in flight was published."""
        return self._batches[0].submitted_at if self._batches else None

    def has_room(self, count: int, size: int) -> bool:
        """Return whether `count` more operations of `size` bytes in all fit. Any batch fits an empty pipeline."""
        return not self._batches or (
            self.in_flight + count <= self._limits.ledger_in_flight_operations
            and self._in_flight_bytes + size <= self._limits.ledger_in_flight_bytes
        )

    def publish(
        self, payloads: Sequence[bytes], wait: WaitLevel, now: MonotonicSeconds, count: int
    ) -> asyncio.Future[list[Transaction]]:
        """Publish a non-empty batch of `count` operations. Cancelling the returned future does not withdraw it."""
        first, answer = self._publication.next, asyncio.get_running_loop().create_future()
        self._publication.stage(payloads)
        batch = _Batch(first, first + len(payloads), count, sum(map(len, payloads)), now, answer)
        self._batches.append(batch)
        if wait is WaitLevel.COMPUTED:
            self._awaiting_compute.append(batch)
        self.in_flight += count
        self._in_flight_bytes += batch.size
        return answer

    def on_computed(self, payloads: Sequence[bytes]) -> None:
        """Answer requests from sequenced transaction records. They are decoded only if a request waits for them."""
        waiting = self._awaiting_compute
        if not waiting:
            return
        for transaction in self._select_own(map(decode_transaction, payloads)):
            if waiting and transaction.source_position == waiting[0].first + len(waiting[0].computed):
                batch = waiting[0]
                batch.computed.append(transaction)
                if transaction.source_position + 1 == batch.end:
                    _answer(waiting.popleft(), batch.computed)

    def on_truncated(self) -> None:
        """Answer the waiting requests on commit instead, so that no answer mixes the outcomes of two epochs."""
        self._awaiting_compute.clear()

    def on_committed(self, transactions: Iterable[Transaction]) -> None:
        """Answer requests from settled transactions. Raises ReadGapError if an operation was left without one."""
        own, start = self._select_own(transactions), 0
        while start < len(own):
            batch = self._batches[0]
            taken = own[start : start + batch.end - batch.first - len(batch.committed)]
            batch.committed += taken
            start += len(taken)
            last, expected = taken[-1], batch.first + len(batch.committed) - 1
            if last.source_position != expected:
                raise ReadGapError(
                    f"transaction {last.id} answers {last.source}[{last.source_position}], not {expected}"
                )
            if expected + 1 == batch.end:
                self._complete(self._batches.popleft())

    def abandon(self, reason: str) -> None:
        """Fail every unanswered request with OutcomeUnknownError."""
        for batch in self._batches:
            if not batch.answer.done():
                batch.answer.set_exception(OutcomeUnknownError(reason))

    def _select_own(self, transactions: Iterable[Transaction]) -> list[Transaction]:
        """Return the transactions of batches in flight. Lower positions may be those of an earlier process."""
        if not self._batches:
            return []
        stream, first = self._publication.name, self._batches[0].first
        return [each for each in transactions if each.source == stream and each.source_position >= first]

    def _complete(self, batch: _Batch) -> None:
        self.in_flight -= batch.count
        self._in_flight_bytes -= batch.size
        if self._awaiting_compute and self._awaiting_compute[0] is batch:
            self._awaiting_compute.popleft()
        _answer(batch, batch.committed)


def _answer(batch: _Batch, transactions: list[Transaction]) -> None:
    if not batch.answer.done():
        batch.answer.set_result(transactions)

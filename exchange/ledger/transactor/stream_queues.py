"""Makes submissions wait for a recall, under the rules before `schedules_submissions`.

This module is needed to replay older logs. While one submission waits, all later submissions of the same stream wait
too. Later rules use scheduler.py instead.
"""

from collections import deque
from functools import partial

from exchange.ledger.transactor.allocator import Allocator, is_overdue
from exchange.ledger.transactor.ledger import Demand, FundsKey, Ledger, QueuedSubmission
from exchange.ledger.transactor.scheduler import Execute
from exchange.runtime.times import UtcNs

MAX_RECALLS = 3
"""The maximum number of recalls of the same funds for one submission."""


class StreamQueues:
    """Executes submissions. Those that must wait are kept in `Ledger.queued`."""

    def __init__(self, ledger: Ledger, allocator: Allocator, execute: Execute) -> None:
        self._ledger = ledger
        self._allocator = allocator
        self._execute = execute

    def submit(self, stream: str, stream_position: int, now: UtcNs, payload: bytes) -> None:
        """Execute a submission. Queue it instead if it needs a recall, or if an earlier one of its stream is queued."""
        queued = self._ledger.queued
        if stream in queued:
            queued[stream].append(QueuedSubmission(stream_position, now, payload))
            # Check for timeouts. Clock ticks normally do that, but the queue must stay bounded even if the ticks stop.
            self._allocator.expire()
            self._allocator.serve(now)
        elif lacking := self._execute(stream, stream_position, now, payload, lambda key: True):
            queued[stream] = deque([QueuedSubmission(stream_position, now, payload, [lacking])])
            self._allocator.add(lacking, Demand(stream, now))
            self._allocator.serve(now)

    def resume(self, stream: str, now: UtcNs, has_timed_out: bool) -> None:
        """Execute the queued submissions of a stream, until one needs another recall.

        `has_timed_out` says that the last recall timed out. The next timeout is then measured from the submission's
        arrival, so that a stopped partition does not delay each queued submission by another full timeout. If the last
        recall was answered, the next timeout starts now.
        """
        queue = self._ledger.queued[stream]
        while queue:
            first = queue[0]
            since = first.time if has_timed_out else now
            may_wait = partial(_may_recall, first, is_overdue(since, now))
            if lacking := self._execute(stream, first.stream_position, now, first.payload, may_wait):
                first.recalled.append(lacking)
                self._allocator.add(lacking, Demand(stream, since))
                return
            queue.popleft()
        del self._ledger.queued[stream]

    def take_all(self) -> list[tuple[str, QueuedSubmission]]:
        """Remove and return the queued submissions, each with its stream."""
        queued = self._ledger.queued
        taken = [(stream, each) for stream, queue in queued.items() for each in queue]
        for stream in queued:
            self._allocator.remove(stream)
        queued.clear()
        return taken


def _may_recall(submission: QueuedSubmission, is_late: bool, key: FundsKey) -> bool:
    """Return whether a submission may wait for a recall of the funds `key`.

    The result is False if `is_late` says that the wait has timed out.

    The same funds are not recalled twice in a row. They may be recalled again later, up to MAX_RECALLS times in all. A
    chain that debits two accounts can need that. While it waits for the second account's funds, an order can take the
    first account's funds back into a budget.
    """
    recalled = submission.recalled
    return not is_late and recalled[-1:] != [key] and recalled.count(key) != MAX_RECALLS

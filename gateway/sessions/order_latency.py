"""Measures the time from reading a new order to writing its first report. Sans-I/O."""

from bisect import bisect_left
from collections import deque
from collections.abc import Sequence

from exchange.runtime.times import MonotonicNs
from exchange.telemetry.histogram import Histogram

MessageKey = tuple[int, int]
"""The sequence index and MsgSeqNum of an inbound message."""


class LatencyTracker:
    """Times the orders of one connection.

    All orders of one socket read have the same receive time, so the tracker keeps one entry per read, not per order.
    This works because a symbol partition answers a session's requests in order. The exception is an order that waits
    for credit. If an order of a later read is answered first, the waiting order is not timed.

    Only the last `max_reads` reads are kept for each partition. Set `max_reads` to the limit `in_flight_orders`,
    which bounds the number of unanswered reads.
    """

    def __init__(self, histogram: Histogram, max_reads: int) -> None:
        self._histogram = histogram
        self._max_reads = max_reads
        self._reads: dict[str, deque[tuple[MessageKey, MonotonicNs]]] = {}
        """By symbol partition: the first request of each read, and its receive time."""
        self.unwritten: deque[tuple[int, MonotonicNs, int]] = deque()
        """The reports that still wait for the journal, as (journal position, receive time, number of orders)."""

    def on_published(self, partition: str, first: MessageKey, received: MonotonicNs) -> None:
        """Record that the requests from `first` on were read at `received` and published to a partition."""
        reads = self._reads.get(partition)
        if reads is None:
            reads = self._reads[partition] = deque(maxlen=self._max_reads + 1)
        reads.append((first, received))

    def skip_unreported(self) -> None:
        """Stop timing the orders that have no report yet. Their delay is due to a slow client, and not to the venue."""
        self._reads.clear()

    def on_reported(self, partition: str, orders: Sequence[MessageKey], journal_position: int) -> None:
        """Record that the first reports of one or more `orders` will be journalled at `journal_position`."""
        reads = self._reads.get(partition)
        if not reads:
            return
        orders = sorted(orders)
        # Skip the orders that precede the oldest tracked read, such as those of an earlier connection.
        start = bisect_left(orders, reads[0][0])
        while len(reads) > 1 and reads[1][0] <= orders[-1]:
            _, received = reads.popleft()
            end = bisect_left(orders, reads[0][0], start)
            if end > start:
                self.unwritten.append((journal_position, received, end - start))
                start = end
        if start < len(orders):
            self.unwritten.append((journal_position, reads[0][1], len(orders) - start))

    def on_written(self, journal_end: int, now: MonotonicNs) -> None:
        """Record the latencies after a socket write, which has sent the reports journalled below `journal_end`."""
        unwritten = self.unwritten
        while unwritten and unwritten[0][0] < journal_end:
            _, received, count = unwritten.popleft()
            self._histogram.observe(now - received, count)

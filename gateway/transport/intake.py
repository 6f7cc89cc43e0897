"""Applies backpressure: bounds the requests that a gateway has in flight in all (architecture, rule 18).

A request that has been published waits in a queue that everyone shares: the log. Nothing can pass it there, neither a
cancel nor a kill switch nor the heartbeat by which the gateway knows that the partition is alive. A request that has
not been read waits in its sender's own connection, and delays nobody else. So the gateway keeps the shared queue short.

Each symbol partition has a *window*: the number of requests that may be in flight. The aim is that a busy partition
answers within the *target latency*, a fraction of `stall_timeout_ms`. So the window is the number of requests that the
partition has finished during the last such period. By Little's law, answers then take about that long, however fast the
machine is and however many gateways use it. While answers come sooner, the window grows, so a distant partition is not
mistaken for a busy one.

A partition answers in the order of its log. One answer therefore shows that all earlier requests are finished, even
those whose answers are not delivered, or never come. A member that does not read thus occupies neither the window nor
its session's limit.

While a window is full, or `LedgerBackpressure` pauses the input, connections wait for a turn in a lane of `Turns`. The
participant that has used the least CPU time goes first. Decision 257 has the alternatives.
"""

from collections import defaultdict, deque
from collections.abc import Collection
from typing import Protocol

from msgspec import Struct

from exchange.runtime.times import MILLISECOND_NS, MonotonicNs
from exchange.streams.api import StreamSample
from gateway.clock import instant
from gateway.transport.ledger_backpressure import LedgerBackpressure
from gateway.transport.turns import Lane, Turns

MIN_WINDOW = 500
"""The window of a partition that has been idle. Even a very slow machine finishes these within a second."""
CROWDED_IN_FLIGHT_ORDERS = 50
"""The unanswered requests per session while `in_flight_orders` wait for a partition that has stopped."""
_TARGET_LATENCY_DIVISOR = 8
"""`stall_timeout_ms` divided by this is the target latency, so a busy partition can pause without closing the gate."""
_TRICKLE_NS = 50 * MILLISECOND_NS
"""A full window still admits a few requests this often, so that a cancel is sequenced even while nothing finishes."""

_SLICE_BYTES_PER_REQUEST = 64
"""A connection processes about a third of a window at once, if its allowance permits. Small batches cost much more."""
FEW_REQUESTS_BYTES = 1_024
"""What a connection processes at once while there is no room. A member with no more input counts as quiet."""

RequestKey = tuple[str, int, int]
"""The session, sequence index and MsgSeqNum of a request."""


class Sender(Protocol):
    """A session that publishes requests."""

    def on_finished(self, count: int) -> None:
        """Note that this many of its requests are no longer in flight."""


class _Batch(Struct, frozen=True):
    """`count` requests that were published together. `end` is their cost plus that of all earlier ones."""

    sender: Sender
    count: int
    end: int
    published_at: MonotonicNs
    user_stream: str
    last: RequestKey


class _Window:
    """The requests of this gateway in one symbol partition."""

    def __init__(self) -> None:
        self.size = MIN_WINDOW
        self.published = self.finished = 0
        self.batches: deque[_Batch] = deque()
        """Those that are not finished, oldest first."""
        self.recent: deque[tuple[MonotonicNs, int]] = deque()
        """For each answer within the last target latency: its time, and the number that had been finished before it."""
        self.answered_at = MonotonicNs(0)
        self.has_stopped = False
        """Whether the partition is stalled and answers nothing. A stalled one may also be working off its queue."""

    @property
    def in_flight(self) -> int:
        return self.published - self.finished

    def resize(self, since: int) -> None:
        """Set the size to the number of requests finished after the time `since`."""
        recent = self.recent
        while recent and recent[0][0] <= since:
            recent.popleft()
        finished = self.finished - recent[0][1] if recent else 0
        self.size = finished if finished > MIN_WINDOW else MIN_WINDOW


class Intake:
    """Decides whether a gateway may process more input that can cause requests.

    A partition that has stopped does not hold up the input, because that may be for other partitions, and orders for
    the stopped one are rejected. Its queue is bounded by `session_limit` instead.
    """

    def __init__(
        self, turns: Turns, stall_timeout_ms: int, in_flight_orders: int, backpressure: LedgerBackpressure
    ) -> None:
        self.backpressure = backpressure
        self.lane = Lane(turns, None, self._wait_ns)
        """Where connections wait while `is_full`, and afterwards until none is left."""
        self.is_full = False
        self.slice_bytes = MIN_WINDOW * _SLICE_BYTES_PER_REQUEST
        """The most input of one connection to process at once."""
        self.session_limit = in_flight_orders
        """The number of unanswered requests at which a session's input must wait."""
        self.awaited: defaultdict[str, dict[RequestKey, int]] = defaultdict(dict)
        """By user stream: the requests whose answers end a batch, each with the value to pass to `on_answered`."""
        self._in_flight_orders = in_flight_orders
        self._timeout_ns = stall_timeout_ms * MILLISECOND_NS
        self._target_latency_ns = self._timeout_ns // _TARGET_LATENCY_DIVISOR
        self._windows: defaultdict[str, _Window] = defaultdict(_Window)
        self._published_at = MonotonicNs(0)

    def on_published(
        self,
        sender: Sender,
        partition: str,
        user_stream: str,
        last: RequestKey,
        count: int,
        cost: int,
        now: MonotonicNs,
    ) -> None:
        """Add `count` requests, which take as much of the window as `cost` orders.

        They end with `last`, and their answers will arrive in `user_stream`.
        """
        window = self._windows[partition]
        window.published = end = window.published + cost
        window.batches.append(_Batch(sender, count, end, now, user_stream, last))
        self.awaited[user_stream][last] = end
        self._published_at = now
        self.backpressure.requests += count
        if end - window.finished >= window.size or self.backpressure.is_behind:
            self._update()

    def on_answered(self, partition: str, end: int, now: MonotonicNs) -> None:
        """Finish the batch of a request in `awaited`, and all earlier ones."""
        window = self._windows[partition]
        window.recent.append((now, window.finished))
        window.answered_at = now
        self._finish(window, end)
        window.resize(now - self._target_latency_ns)
        if self.is_full or window.has_stopped:
            window.has_stopped = False
            self._update()

    def check(self, stalled: Collection[str], now: MonotonicNs) -> None:
        """Apply the passing of time, given the partitions that are stalled. Call this several times a second."""
        for partition, window in self._windows.items():
            window.has_stopped = partition in stalled and now - window.answered_at > self._timeout_ns
            # A partition that keeps up has passed these. They were lost in a takeover, or they wait for funds.
            while partition not in stalled and window.batches and self._is_overdue(window.batches[0], now):
                self._finish(window, window.batches[0].end)
            window.resize(now - self._target_latency_ns)
        self.backpressure.check(now)
        self._update()

    def on_ledger_sample(self, sample: StreamSample, now: MonotonicNs) -> None:
        """Pass the ledger's latest transaction to `backpressure`."""
        self.backpressure.on_sample(sample, now)
        self._update()

    def _is_overdue(self, batch: _Batch, now: MonotonicNs) -> bool:
        return now - batch.published_at > 2 * self._timeout_ns

    def _finish(self, window: _Window, end: int) -> None:
        window.finished, batches = end, window.batches
        while batches and batches[0].end <= end:
            batch = batches.popleft()
            self.awaited[batch.user_stream].pop(batch.last, None)
            batch.sender.on_finished(batch.count)

    def _update(self) -> None:
        windows = self._windows.values()
        was_full = self.is_full
        has_full_window = any(window.in_flight >= window.size and not window.has_stopped for window in windows)
        self.is_full = has_full_window or self.backpressure.must_pause
        is_crowded = any(window.has_stopped and window.in_flight >= self._in_flight_orders for window in windows)
        largest = max((window.size for window in windows), default=MIN_WINDOW)
        self.slice_bytes = FEW_REQUESTS_BYTES if self.is_full or is_crowded else largest * _SLICE_BYTES_PER_REQUEST
        self.session_limit = self._in_flight_orders
        if is_crowded:
            self.session_limit = min(CROWDED_IN_FLIGHT_ORDERS, self._in_flight_orders)
        if was_full and not self.is_full and self.lane.waiting:
            self.lane.turns.request_round()

    def _wait_ns(self) -> int:
        return max(0, self._published_at + _TRICKLE_NS - instant().monotonic) if self.is_full else 0

"""Applies backpressure: limits the requests that a gateway has in flight over all sessions (architecture, rule 18).

A published request waits in the log, which is one queue for everyone. Nothing can overtake it there: not a cancel, not
a kill switch, and not the heartbeat that tells the gateway that the partition is alive. An unread request waits in its
sender's own connection, and delays nobody else. So the gateway keeps the shared queue short.

Each symbol partition has a *window*: the number of requests that may be in flight. The aim is that a busy partition
answers within the *target latency*, a fraction of `stall_timeout_ms`. So the window is the number of requests that the
partition has finished during the last target latency. For example, at 20,000 requests per second and a target latency
of 250 ms, the window is 5,000. By Little's law, answers then take about the target latency, however fast the machine is
and however many gateways use the partition. While answers take less than the target latency, the window grows. So a
partition with a long network delay is not mistaken for a busy one.

A partition answers in the order of its log. One answer therefore shows that all earlier requests are finished, even if
their own answers are undelivered or never come. So requests stop counting as in flight even if their member does not
read its reports. This applies both to the window and to the limit on each session's unanswered requests.

While a window is full, or `LedgerBackpressure` pauses the input, connections wait for a turn (see `turns.py`). The
participant that has used the least CPU time goes first. Decision 257 has the alternatives.
"""

from collections import defaultdict, deque
from collections.abc import Collection
from typing import Protocol

from msgspec import Struct

from exchange.fairness.turns import Lane, Turns
from exchange.runtime.times import MILLISECOND_NS, MonotonicNs
from exchange.streams.api import StreamSample
from gateway.clock import instant
from gateway.transport.ledger_backpressure import LedgerBackpressure

MIN_WINDOW = 500
"""The smallest window, in requests. It is also the window of an idle partition.

Even a slow machine finishes this many requests in a second.
"""
CROWDED_IN_FLIGHT_ORDERS = 50
"""The reduced limit on each session's unanswered requests, while requests pile up for a partition that has stopped.

It applies once this gateway has `in_flight_orders` or more requests waiting for that partition.
"""
_TARGET_LATENCY_DIVISOR = 8
"""The target latency is `stall_timeout_ms` divided by this.

The wide margin lets a busy partition pause briefly without being taken for stalled.
"""
_TRICKLE_NS = 50 * MILLISECOND_NS
"""The interval at which a few requests are admitted despite a full window, so that a cancel can still be sequenced."""

_SLICE_BYTES_PER_REQUEST = 64
"""Converts the window's size, in requests, to the bytes of input that a connection may process at once.

A typical request has about 200 bytes, so one slice of input fills about a third of the window. Smaller slices would
cost much more CPU time per request.
"""
FEW_REQUESTS_BYTES = 1_024
"""The bytes of input that a connection processes at once while the intake is full.

The same size applies while requests pile up for a partition that has stopped.

It also separates quiet participants from busy ones. If a connection has more input than this waiting for a turn, its
participant counts as busy. Quiet participants get their turns first.
"""

RequestKey = tuple[str, int, int]
"""The session, sequence index and MsgSeqNum of a request."""


class Sender(Protocol):
    """A session that publishes requests."""

    def on_finished(self, count: int) -> None:
        """Note that this many of its requests are no longer in flight."""


class _Batch(Struct, frozen=True):
    """`count` requests that were published together. `end` is the window's `published` total after this batch."""

    sender: Sender
    count: int
    end: int
    published_at: MonotonicNs
    user_stream: str
    last: RequestKey


class _Window:
    """The requests of this gateway in one symbol partition.

    `size`, `published` and `finished` count each request by its cost. A plain order costs 1.
    """

    def __init__(self) -> None:
        self.size = MIN_WINDOW
        self.published = self.finished = 0
        self.batches: deque[_Batch] = deque()
        """The batches that are in flight, oldest first."""
        self.recent: deque[tuple[MonotonicNs, int]] = deque()
        """The recent answers, each as (arrival time, value of `finished` before the answer).

        An answer is dropped from here once it is older than the target latency.
        """
        self.answered_at = MonotonicNs(0)
        self.has_stopped = False
        """Whether the partition is stalled, and has also answered nothing for `stall_timeout_ms`.

        Being stalled is not enough. A stalled partition may still be answering, while it works off a long queue.
        """

    @property
    def in_flight(self) -> int:
        return self.published - self.finished

    def resize(self, since: int) -> None:
        """Set the size to the number of requests finished after the time `since`, but to at least MIN_WINDOW."""
        recent = self.recent
        while recent and recent[0][0] <= since:
            recent.popleft()
        finished = self.finished - recent[0][1] if recent else 0
        self.size = finished if finished > MIN_WINDOW else MIN_WINDOW


class Intake:
    """Decides whether a gateway may process more input that can cause requests.

    A full window normally pauses the input. The exception is the window of a partition that has stopped answering,
    because the input may be for other partitions. New orders for the stopped partition are rejected anyway, and
    `session_limit` bounds the other requests that queue up for it.
    """

    def __init__(
        self, turns: Turns, stall_timeout_ms: int, in_flight_orders: int, backpressure: LedgerBackpressure
    ) -> None:
        self.backpressure = backpressure
        self.lane = Lane(turns, None, self._wait_ns)
        """The queue of connections that wait for a turn.

        A connection must join it if the intake is full, or if other connections are already waiting.
        """
        self.is_full = False
        self.slice_bytes = MIN_WINDOW * _SLICE_BYTES_PER_REQUEST
        """The most bytes of input that one connection may process at once."""
        self.session_limit = in_flight_orders
        """The number of unanswered requests at which a session's input must wait."""
        self.awaited: defaultdict[str, dict[RequestKey, int]] = defaultdict(dict)
        """The requests whose answers the dispatchers must report to `on_answered`, by user stream.

        Each is the last request of a batch in flight. It maps to the batch's `end`, which `on_answered` needs.
        """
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
        """Count a batch of `count` requests as in flight.

        `cost` is how much of the window the batch takes, where a plain order takes 1. `last` is the batch's last
        request. The answers will arrive in `user_stream`.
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
        """Handle the answer to a request in `awaited`: finish its batch, and all earlier batches of the partition."""
        window = self._windows[partition]
        window.recent.append((now, window.finished))
        window.answered_at = now
        self._finish(window, end)
        window.resize(now - self._target_latency_ns)
        if self.is_full or window.has_stopped:
            window.has_stopped = False
            self._update()

    def check(self, stalled: Collection[str], now: MonotonicNs) -> None:
        """Expire overdue batches, resize the windows and detect stopped partitions.

        Call this several times a second. `stalled` has the names of the stalled partitions.
        """
        for partition, window in self._windows.items():
            window.has_stopped = partition in stalled and now - window.answered_at > self._timeout_ns
            # Stop counting overdue batches as in flight, unless the partition is stalled. A working partition would
            # have answered them by now, so they are not in its queue. Either they were lost when another gateway took
            # over the session, or they are waiting for credit.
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

"""Decides when a gateway must slow down for the ledger (architecture, rule 18). Sans-I/O.

A request is answered before its trades are booked, and the ledger can be slower than the matchers. Trades then queue
up in front of the ledger. A budget request and a withdrawal wait behind all of them, and fail if that takes seconds.
So the gateway applies backpressure: it reads its members' input more slowly while that queue is long.

The aim is a ledger that is about half a second behind, which is the *target lag*. A gateway counts the fills that it
receives. From the ledger's latest transaction, it learns how many of them are booked, and how fast the ledger books.
It pauses its input while more fills are unbooked than the ledger can book within the target lag. By Little's law, the
ledger is then behind by about that time.

Backpressure must never stop trading, whatever the ledger does. So two minimum rates are guaranteed:

- The venue may always trade at half the ledger's rate, or at GUARANTEED_FILLS per target lag if that is more. The other
  half lets a ledger with an old backlog catch up while members trade. The ledger's rate includes operations such as
  transfers, so a flood of those does not make the ledger look slow.
- Each gateway may always publish GUARANTEED_REQUESTS per target lag, however many fills the other gateways cause.

If the ledger makes no progress or cannot be read, the gateway applies no backpressure. Slowing down would not help
the requests that wait for such a ledger.

Decision 257 has the alternatives.
"""

from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

from exchange.records.codec import encode_prefix, try_decode
from exchange.records.ledger.trades import TradeExecuted
from exchange.records.ledger.transactions import decode_transaction
from exchange.records.trading.user_stream import Fill, decode_user_stream
from exchange.runtime.times import MILLISECOND_NS, DeadlineNs, MonotonicNs, UtcNs
from exchange.streams.api import StreamSample

GUARANTEED_FILLS = 500
"""The number of fills that backpressure always permits. A trade has two fills.

This many may be unbooked at any time, and the venue may make this many per target lag.
"""
GUARANTEED_REQUESTS = 250
"""The requests that a gateway may always publish per target lag."""
LEDGER_CHECK_MS = 100
"""The interval at which to call `check` while the ledger may be behind (`has_many_unbooked_fills` or `is_behind`)."""
_TARGET_LAG_MS = 500
"""The target lag: how far the ledger may be behind.

It is a quarter of the time for which a withdrawal waits for its budget recall. The response to the recall has to pass
through the ledger's queue, so it is delayed by the lag.
"""
_STOPPED_AFTER_LAGS = 5
"""The number of target lags without a transaction after which the ledger counts as stopped.

It is several, because a busy ledger writes its transactions in batches with long gaps between them.
"""
_BEHIND_FOR_LAGS = 3
"""For how many target lags the ledger still counts as behind after it was last seen to lag.

If backpressure ended as soon as the queue was short, all the waiting input would enter at once.
"""
_MAX_PAUSE_LAGS = 2
"""The longest pause of the input, in target lags, after a count has overshot its guaranteed rate."""
_MAX_FILL_COUNTS = 1_000
"""The most `_FillCount`s that are kept.

Older ones are dropped. Their fills count as booked once the ledger reaches the oldest count that remains.
"""
_FILLS_PER_TRADE = 2
_FILL = encode_prefix(Fill)


class _FillCount(NamedTuple):
    """By the time `seen_at`, the gateway had received `fills` fills in all. The last one traded at `transact_time`."""

    seen_at: MonotonicNs
    fills: int
    transact_time: UtcNs


class _TransactionCount(NamedTuple):
    """At the time `seen_at`, the ledger had written `transactions` transactions in all."""

    seen_at: MonotonicNs
    transactions: int


class _GuaranteedRate:
    """Guarantees a minimum rate: input is never paused while a count, such as the number of fills, is below `limit`.

    The limit rises steadily. Requests that are in flight when input pauses can push the count past it. The pause then
    lasts until the limit has caught up, so that the ledger's queue cannot keep growing.

    The limit is clamped to a range around the count. Without the lower bound, the fills of one large auction would
    cause a long pause. Without the upper bound, a quiet period would permit a flood.
    """

    def __init__(self) -> None:
        self.limit = 0.0

    def forgive_excess(self, count: int) -> None:
        self.limit = max(self.limit, count)

    def advance(self, count: int, per_target_lag: int, elapsed_lags: float) -> None:
        lowest, highest = count - _MAX_PAUSE_LAGS * per_target_lag, count + per_target_lag
        self.limit = max(lowest, min(self.limit + per_target_lag * elapsed_lags, highest))


class LedgerBackpressure:
    """Compares the fills of all symbol partitions with the ledger's progress, and says when input must pause.

    Call `check` several times a second. Whenever `needs_sample` returns True, read the ledger's latest transaction and
    pass it to `on_sample`.
    """

    def __init__(self, delivery_interval_ms: int) -> None:
        self.is_enabled = False
        """Whether ledger backpressure applies. If so, the caller must pass all reports to `on_reports`.

        It applies only in a venue that checks credit, because only there do orders wait for the ledger.
        """
        self.is_behind = False
        """Whether the ledger is making progress, but was recently seen to lag. Only then can `must_pause` be true."""
        self.requests = 0
        """The number of requests that the gateway has published. The caller adds to it."""
        self.fill_weight = 1
        """How many of the venue's fills each received fill stands for.

        It is above 1 in a large cluster, where a gateway reads only some of the user partitions.
        """
        # Add two delivery intervals to the target lag. Trades reach the ledger in batches, and the normal wait for a
        # batch must not count as a backlog (decision 53).
        self._target_lag_ns = (_TARGET_LAG_MS + 2 * delivery_interval_ms) * MILLISECOND_NS
        self._fills = self._booked_fills = 0
        self._latest_fill: bytes | None = None
        """The latest fill, if it was received after the last check."""
        self._unbooked_counts: deque[_FillCount] = deque(maxlen=_MAX_FILL_COUNTS)
        """The fill counts that the ledger is not known to have reached, oldest first."""
        self._forwarding_ns = 0
        """How long the latest sampled trade took from its symbol partition to the ledger's queue."""
        self._transaction_counts: deque[_TransactionCount] = deque()
        """The ledger's progress during the two target lags before the latest sample."""
        self._advanced_at = self._checked_at = MonotonicNs(0)
        self._behind_until: DeadlineNs = 0
        self._max_fills = 0
        """The limit on the count `_fills`: the booked fills, plus the most that may be unbooked."""
        self._guaranteed_fills, self._guaranteed_requests = _GuaranteedRate(), _GuaranteedRate()

    @property
    def must_pause(self) -> bool:
        """Whether input must wait."""
        if not self.is_behind or self.requests < self._guaranteed_requests.limit:
            return False
        return self._fills > self._max_fills and self._fills > self._guaranteed_fills.limit

    @property
    def has_many_unbooked_fills(self) -> bool:
        """Whether more than GUARANTEED_FILLS fills are not known to be booked. With fewer, input never has to pause."""
        return self._fills - self._booked_fills > GUARANTEED_FILLS

    def on_reports(self, payloads: Sequence[bytes]) -> None:
        """Count the fills among the records of a user stream."""
        for payload in payloads:
            if payload.startswith(_FILL):
                self._fills += self.fill_weight
                self._latest_fill = payload

    def needs_sample(self, now: MonotonicNs) -> bool:
        """Return whether to read the ledger's latest transaction, because the ledger may be behind.

        A ledger that has stopped is read only once per target lag.
        """
        if not (self.has_many_unbooked_fills and (self.is_behind or self._has_old_unbooked_fill(now))):
            return False
        if not self.has_stopped(now) or not self._transaction_counts:
            return True
        return now - self._transaction_counts[-1].seen_at >= self._target_lag_ns

    def on_sample(self, sample: StreamSample, now: MonotonicNs) -> None:
        """Learn from the ledger's latest transaction which fills are booked, and then call `check`."""
        transaction = try_decode(decode_transaction, sample.payload)
        if transaction is None:
            return
        if type(transaction.operation) is TradeExecuted:
            self._forwarding_ns = transaction.time - transaction.operation.transact_time
        # The ledger works in queue order, so it has booked every trade that was queued before this transaction's
        # operation. A trade takes `_forwarding_ns` to reach the queue. Subtract that time to get the `transact_time` up
        # to which trades are booked.
        booked_until = transaction.time - self._forwarding_ns
        while self._unbooked_counts and self._unbooked_counts[0].transact_time <= booked_until:
            self._booked_fills = self._unbooked_counts.popleft().fills
        self._note_transaction_count(sample.end, now)
        if self.has_stopped(now):
            self.forget_unbooked_fills()
        elif self._has_old_unbooked_fill(now):
            self._behind_until = now + _BEHIND_FOR_LAGS * self._target_lag_ns
        self.check(now)

    def has_stopped(self, now: MonotonicNs) -> bool:
        """Return whether the ledger's last observed progress is more than _STOPPED_AFTER_LAGS target lags ago."""
        return now - self._advanced_at > _STOPPED_AFTER_LAGS * self._target_lag_ns

    def forget_unbooked_fills(self) -> None:
        """Count all fills as booked, so that a quiet gateway stops sampling a ledger that shows no progress."""
        self._booked_fills, self._latest_fill = self._fills, None
        self._unbooked_counts.clear()

    def check(self, now: MonotonicNs) -> None:
        """Update the limits for the time that has passed since the last call."""
        self._note_fill_count(now)
        self.is_behind = self.is_enabled and now < self._behind_until and not self.has_stopped(now)
        fills_per_target_lag = self._measure_booking_rate()
        max_unbooked_fills = max(GUARANTEED_FILLS, fills_per_target_lag)
        self._max_fills = self._booked_fills + max_unbooked_fills
        elapsed_lags = (now - self._checked_at) / self._target_lag_ns
        self._checked_at = now
        if not self.is_behind or self._fills <= self._max_fills:
            self._guaranteed_fills.forgive_excess(self._fills)
            self._guaranteed_requests.forgive_excess(self.requests)
        self._guaranteed_fills.advance(self._fills, max(GUARANTEED_FILLS, fills_per_target_lag // 2), elapsed_lags)
        self._guaranteed_requests.advance(self.requests, GUARANTEED_REQUESTS, elapsed_lags)

    def _note_fill_count(self, now: MonotonicNs) -> None:
        if self._latest_fill is None:
            return
        fill, self._latest_fill = decode_user_stream(self._latest_fill), None
        assert isinstance(fill, Fill)
        # Merge into the new count any earlier counts with the same or a later trade time. Later times occur if venue
        # time has been set back. The ledger would then take a long time to reach them, and meanwhile the fills would
        # look unbooked.
        seen_at, counts = now, self._unbooked_counts
        while counts and counts[-1].transact_time >= fill.transact_time:
            seen_at = counts.pop().seen_at
        counts.append(_FillCount(seen_at, self._fills, fill.transact_time))

    def _has_old_unbooked_fill(self, now: MonotonicNs) -> bool:
        counts = self._unbooked_counts
        return bool(counts) and now - counts[0].seen_at >= self._target_lag_ns // 2

    def _note_transaction_count(self, transactions: int, now: MonotonicNs) -> None:
        counts = self._transaction_counts
        known = counts[-1].transactions if counts else 0
        if transactions > known:
            self._advanced_at = now
        # A sample can be older than the previous one, so do not let the count decrease.
        counts.append(_TransactionCount(now, max(known, transactions)))
        while counts[0].seen_at < now - 2 * self._target_lag_ns:
            counts.popleft()

    def _measure_booking_rate(self) -> int:
        """Return how many fills the ledger books per target lag, at the rate of its recent transactions."""
        if not self._transaction_counts:
            return 0
        first, last = self._transaction_counts[0], self._transaction_counts[-1]
        # Average over at least half a target lag. The ledger writes in batches, so a shorter period could show a rate
        # that it cannot keep up.
        period_ns = max(last.seen_at - first.seen_at, self._target_lag_ns // 2)
        return _FILLS_PER_TRADE * (last.transactions - first.transactions) * self._target_lag_ns // period_ns

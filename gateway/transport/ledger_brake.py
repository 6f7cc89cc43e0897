"""Decides when a gateway must slow down for the ledger (architecture, rule 18). Sans-I/O.

A request is answered before its trades are booked, and the ledger can be slower than the matchers. A budget request
and a withdrawal wait behind all unbooked trades, and fail if that takes seconds. So that queue must stay short too.

A gateway counts the fills that it receives. From the ledger's latest transaction, it learns which are booked. The
*allowance* is the work that the ledger has done within the last *horizon*, counted in fills. The brake holds input
while more fills than that are unbooked. By Little's law, the ledger then lags by about one horizon.

Trading goes on whatever the ledger does. Two counts may always rise at a certain rate, which is their *floor*:

- The venue's fills, by half the allowance per horizon, and by at least MIN_BRAKED_FILLS. A ledger with an old
  backlog therefore catches up while members trade. Operations count as work like trades, so a flood of them does not
  lower the allowance.
- The gateway's own requests, by MIN_BRAKED_REQUESTS per horizon, however many fills the other gateways cause.

A ledger that makes no progress, or cannot be read, is not waited for at all. That would help no request.

Decision 257 has the alternatives.
"""

from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

from exchange.records.codec import encode_prefix, try_decode
from exchange.records.ledger.trades import TradeExecuted
from exchange.records.ledger.transactions import decode_transaction
from exchange.records.trading.user_feed import Fill, decode_user_feed
from exchange.runtime.times import MILLISECOND_NS, DeadlineNs, MonotonicNs, UtcNs
from exchange.streams.api import StreamSample

MIN_BRAKED_FILLS = 500
"""The fills that may always be unbooked, and that the venue may always make per horizon. A trade has two."""
MIN_BRAKED_REQUESTS = 250
"""The requests that a gateway may always publish per horizon."""
BACKLOG_CHECK_MS = 100
"""The interval between checks while `has_backlog` or `is_behind`."""
_HORIZON_MS = 500
"""A quarter of the time that a withdrawal waits for a recall, whose response also passes the ledger's queue."""
_HORIZONS_UNTIL_STOPPED = 5
"""The ledger counts as stopped after this many horizons without a transaction. A busy one writes in long batches."""
_BEHIND_HORIZONS = 3
"""How long the ledger counts as behind. If that ended with its queue, all the waiting input would enter at once."""
_EXCESS_HORIZONS = 2
"""The longest time for which input waits because a floor was exceeded."""
_MAX_MARKS = 1_000
"""Older marks are dropped, and their fills count as booked with the oldest one that remains."""
_FILLS_PER_TRADE = 2
_FILL = encode_prefix(Fill)


class _Mark(NamedTuple):
    """The first `fills` had been received at `seen_at`. The last of them traded at `transact_time`."""

    seen_at: MonotonicNs
    fills: int
    transact_time: UtcNs


class _Progress(NamedTuple):
    """The number of transactions that the ledger was seen to have at a time."""

    at: MonotonicNs
    transactions: int


class _Floor:
    """The `level` up to which a count may rise whatever the ledger does.

    Requests in flight take the count beyond the level. That excess is made up for, or the queue could still grow. Only
    a limited excess counts, so that trading does not pause for an auction's fills. Unused room does not add up either.
    """

    def __init__(self) -> None:
        self.level = 0.0

    def forgive_excess(self, count: int) -> None:
        self.level = max(self.level, count)

    def advance(self, count: int, per_horizon: int, horizons: float) -> None:
        lowest, highest = count - _EXCESS_HORIZONS * per_horizon, count + per_horizon
        self.level = max(lowest, min(self.level + per_horizon * horizons, highest))


class LedgerBrake:
    """Compares the fills of all symbol partitions with the ledger's progress.

    Call `check` several times a second, and `on_sample` with the latest transaction whenever `needs_sample`.
    """

    def __init__(self, delivery_interval_ms: int) -> None:
        self.is_enabled = False
        """Whether to pass reports to `on_reports`. Only a venue that checks credit has orders that need the ledger."""
        self.is_behind = False
        """Whether the ledger works, but has just been seen to lag. Only then can the brake hold."""
        self.requests = 0
        """The number of requests that the gateway has published. The caller adds to it."""
        self.fill_weight = 1
        """The venue's fills for each one received. A gateway of a large cluster reads only some user partitions."""
        # Trades reach the ledger in batches, and the wait for one is no backlog (decision 53).
        self._horizon_ns = (_HORIZON_MS + 2 * delivery_interval_ms) * MILLISECOND_NS
        self._fills = self._booked_fills = 0
        self._unmarked_fill: bytes | None = None
        """The latest fill, if it was received after the last check."""
        self._marks: deque[_Mark] = deque(maxlen=_MAX_MARKS)
        """Those that are not known to be booked, oldest first."""
        self._forwarding_ns = 0
        """How long the latest sampled trade took from its symbol partition to the ledger's queue."""
        self._progress: deque[_Progress] = deque()
        """The samples within two horizons of the latest."""
        self._advanced_at = self._checked_at = MonotonicNs(0)
        self._behind_until: DeadlineNs = 0
        self._allowed_fills = 0
        self._fill_floor, self._request_floor = _Floor(), _Floor()

    @property
    def is_holding(self) -> bool:
        """Whether input must wait."""
        if not self.is_behind or self.requests < self._request_floor.level:
            return False
        return self._fills > self._allowed_fills and self._fills > self._fill_floor.level

    @property
    def has_backlog(self) -> bool:
        """Whether enough fills may be unbooked for the brake to act."""
        return self._fills - self._booked_fills > MIN_BRAKED_FILLS

    def on_reports(self, payloads: Sequence[bytes]) -> None:
        """Count the fills among the records of a user stream."""
        for payload in payloads:
            if payload.startswith(_FILL):
                self._fills += self.fill_weight
                self._unmarked_fill = payload

    def needs_sample(self, now: MonotonicNs) -> bool:
        """Return whether the ledger may be behind. A stopped one is asked only once in a horizon."""
        if not (self.has_backlog and (self.is_behind or self._has_old_mark(now))):
            return False
        return not self.has_stopped(now) or not self._progress or now - self._progress[-1].at >= self._horizon_ns

    def on_sample(self, sample: StreamSample, now: MonotonicNs) -> None:
        """Take the ledger's latest transaction, and then check."""
        transaction = try_decode(decode_transaction, sample.payload)
        if transaction is None:
            return
        if type(transaction.operation) is TradeExecuted:
            self._forwarding_ns = transaction.time - transaction.operation.transact_time
        # Any transaction shows that the trades before it in the queue are booked, but not those still on their way.
        booked_until = transaction.time - self._forwarding_ns
        while self._marks and self._marks[0].transact_time <= booked_until:
            self._booked_fills = self._marks.popleft().fills
        self._note_progress(sample.end, now)
        if self.has_stopped(now):
            self.forget_backlog()
        elif self._has_old_mark(now):
            self._behind_until = now + _BEHIND_HORIZONS * self._horizon_ns
        self.check(now)

    def has_stopped(self, now: MonotonicNs) -> bool:
        """Return whether no sample has shown progress for some seconds."""
        return now - self._advanced_at > _HORIZONS_UNTIL_STOPPED * self._horizon_ns

    def forget_backlog(self) -> None:
        """Count all fills as booked, so that a quiet gateway does not keep asking a ledger that tells it nothing."""
        self._booked_fills, self._unmarked_fill = self._fills, None
        self._marks.clear()

    def check(self, now: MonotonicNs) -> None:
        """Apply the passing of time."""
        self._mark_fills(now)
        self.is_behind = self.is_enabled and now < self._behind_until and not self.has_stopped(now)
        allowance = self._measure_allowance()
        self._allowed_fills = self._booked_fills + max(MIN_BRAKED_FILLS, allowance)
        horizons = (now - self._checked_at) / self._horizon_ns
        self._checked_at = now
        if not self.is_behind or self._fills <= self._allowed_fills:
            self._fill_floor.forgive_excess(self._fills)
            self._request_floor.forgive_excess(self.requests)
        self._fill_floor.advance(self._fills, max(MIN_BRAKED_FILLS, allowance // 2), horizons)
        self._request_floor.advance(self.requests, MIN_BRAKED_REQUESTS, horizons)

    def _mark_fills(self, now: MonotonicNs) -> None:
        if self._unmarked_fill is None:
            return
        fill, self._unmarked_fill = decode_user_feed(self._unmarked_fill), None
        assert isinstance(fill, Fill)
        # After venue time has been set back, the ledger would never reach the time of an earlier mark.
        seen_at = now
        while self._marks and self._marks[-1].transact_time >= fill.transact_time:
            seen_at = self._marks.pop().seen_at
        self._marks.append(_Mark(seen_at, self._fills, fill.transact_time))

    def _has_old_mark(self, now: MonotonicNs) -> bool:
        return bool(self._marks) and now - self._marks[0].seen_at >= self._horizon_ns // 2

    def _note_progress(self, transactions: int, now: MonotonicNs) -> None:
        progress = self._progress
        known = progress[-1].transactions if progress else 0
        if transactions > known:
            self._advanced_at = now
        progress.append(_Progress(now, max(known, transactions)))  # a sample can be older than the previous one
        while progress[0].at < now - 2 * self._horizon_ns:
            progress.popleft()

    def _measure_allowance(self) -> int:
        """Return the fills that the ledger books in a horizon, at the rate of its recent transactions."""
        if not self._progress:
            return 0
        first, last = self._progress[0], self._progress[-1]
        # The ledger writes in batches, so a short period could show a rate that it cannot keep up.
        period_ns = max(last.at - first.at, self._horizon_ns // 2)
        return _FILLS_PER_TRADE * (last.transactions - first.transactions) * self._horizon_ns // period_ns

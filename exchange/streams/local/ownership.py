"""Ownership of streams whose writer can change. Sans-I/O.

For example, the streams of a FIX session move to another gateway in a failover.

A claim carries a fencing token. The highest token is recorded in the partition, so it survives restarts, and lower
tokens are rejected permanently (architecture, sessions: owners).

The current holder is identified by its connection, not by a record (decision 20). A sequencer restart drops all
connections, including those of live owners, so `ReconnectTracker` gives them time to reconnect.
"""

import math
from collections.abc import Callable, Iterable
from typing import NamedTuple

from exchange.runtime.times import LogTimeNs, MonotonicSeconds
from exchange.streams.api import NEXT_TOKEN, ClaimRejectReason
from exchange.streams.local.appender import Appender, Stream, Writer


def claim(
    appender: Appender,
    stream: Stream,
    claimant: Writer,
    process: str,
    fencing_token: int,
    now: LogTimeNs,
    owner_may_reconnect: bool,
) -> ClaimRejectReason | None:
    """Make `claimant` the stream's only writer. Return a reject reason, or None on success.

    A stream that replicas are writing cannot be claimed. For any other stream, the outcome depends on `fencing_token`:

    - NEXT_TOKEN asks for a new token. It is rejected if another process holds the stream and has not released it. It is
      also rejected while the owner from before the sequencer's restart may still reconnect (`owner_may_reconnect`).
    - A higher token than the stream's preempts the holder. A gateway claims a session's order streams in this way, with
      the token that it got for the journal.
    - The current token reclaims the stream, as after a reconnect, and appends no record.
    - A lower token is rejected.

    The caller must not confirm the claim until the partition is durable up to `stream.owned_from`.
    """
    if stream.writers.keys() - {None}:
        return ClaimRejectReason.TAGGED
    holder = stream.writers.get(None)
    if fencing_token == NEXT_TOKEN:
        if holder is not None and holder is not claimant and not stream.yielded:
            return ClaimRejectReason.HELD
        if holder is None and owner_may_reconnect and stream.fencing_token and not stream.owned_from:
            return ClaimRejectReason.RETURNING
        fencing_token = stream.fencing_token + 1
    elif fencing_token < stream.fencing_token:
        return ClaimRejectReason.FENCED
    if fencing_token > stream.fencing_token:
        appender.record_owner(stream, fencing_token, process, now)
    stream.writers[None] = claimant
    stream.yielded = False
    return None


class PendingClaim(NamedTuple):
    """A successful claim that awaits its confirmation. Call `reply` only once `is_durable` is true."""

    appender: Appender
    stream: Stream
    reply: Callable[[], None]

    @property
    def is_durable(self) -> bool:
        """Whether the record of the stream's latest claim is durable."""
        return self.appender.durable >= self.stream.owned_from


class ReconnectTracker:
    """Tracks which processes have reconnected and reclaimed their streams since the sequencer started.

    Once the first process has reconnected, the others have a grace period of `grace_s` to do so.
    """

    def __init__(self, grace_s: float) -> None:
        self._grace_s = grace_s
        self._deadline = math.inf
        self._reconnected: set[str] = set()

    def mark_reconnected(self, process: str, now: MonotonicSeconds) -> None:
        """Record that a process has reconnected and reclaimed its streams."""
        self._deadline = min(self._deadline, now + self._grace_s)
        self._reconnected.add(process)

    def is_waiting_for(self, processes: Iterable[str], now: MonotonicSeconds) -> bool:
        """Return whether the grace period is still running for any of `processes`."""
        return now < self._deadline and not self._reconnected.issuperset(processes)

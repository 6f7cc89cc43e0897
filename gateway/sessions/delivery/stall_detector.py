"""Detects stalled symbol partitions from their heartbeats. Sans-I/O.

A heartbeat takes the same path as an order and its report: sequencer, matcher, disk, user partitioner and user
partition. If heartbeats stop or arrive late, so would reports (decision 38).
"""

from collections.abc import Mapping
from typing import Protocol

from exchange.runtime.times import MILLISECOND_NS, DeadlineNs, MonotonicNs, UtcNs
from gateway.fix.codec.messages import Message
from gateway.messages.news import news
from gateway.messages.value_texts import join_symbols

_REOPEN_DELAY_NS = 250 * MILLISECOND_NS
"""The least time from the first timely heartbeat of a stalled partition to the reopening of the gate.

The gateway's own process may have been paused during the stall. Its sockets then hold old orders, and this delay lets
it read and reject them before the gate opens.

The heartbeat may have waited in a socket too, so it does not prove a recovery. After the delay, the gate therefore
reopens only if another heartbeat arrives, or if the last tick is recent by the wall clock.
"""
_RECHECK_NS = 10 * MILLISECOND_NS
"""How long `is_any_stalled` caches the result that no partition is stalled."""
_SYMBOLS_LISTED = 50


class PartitionSettings(Protocol):
    """The reference data of one symbol partition that stall detection uses."""

    @property
    def stall_timeout_ms(self) -> int | None:
        """The timeout for heartbeats, or None until reference data sets it. With None, the partition never stalls."""

    @property
    def instruments(self) -> Mapping[str, object]:
        """The partition's instruments by symbol."""


class StallDetector:
    """Tracks every symbol partition as seen through one user partition."""

    def __init__(self, partitions: Mapping[str, PartitionSettings]) -> None:
        self._partitions = partitions
        self._last_tick_at: dict[str, MonotonicNs] = {}
        """By partition: when the clock tick of its last timely heartbeat occurred, estimated in monotonic time.

        `_tick_times` has the same tick's time in UTC.
        """
        self._recovering_since: dict[str, MonotonicNs] = {}
        self._reopened_at: dict[str, MonotonicNs] = {}
        self._tick_times: dict[str, UtcNs] = {}
        self._recheck_at: DeadlineNs = 0

    def on_heartbeat(self, partition: str, tick_time: UtcNs, delivery_time: UtcNs, now: MonotonicNs) -> None:
        """Record a heartbeat, given the sequencing times of its clock tick and of its user-partition record."""
        settings = self._partitions.get(partition)
        lag = max(0, delivery_time - tick_time)
        # Ignore a heartbeat whose lag exceeds the timeout. The partition is still working through a backlog, so new
        # orders would be late too.
        if settings is None or settings.stall_timeout_ms is None or lag > settings.stall_timeout_ms * MILLISECOND_NS:
            return
        if self._is_overdue(partition, now):
            self._recovering_since[partition] = now
        else:
            self._reopen_after_delay(partition, now)
        # The first heartbeat may be for a tick from before a restart. Its lag then includes the downtime, and can be
        # nearly the whole timeout. Leave half the timeout for the next heartbeat, so that the gate does not close just
        # as the venue opens. A gate that has already closed gets no extra time: it would reopen during a backlog.
        if partition not in self._tick_times and partition not in self._recovering_since:
            lag = min(lag, settings.stall_timeout_ms * MILLISECOND_NS // 2)
        self._last_tick_at[partition] = MonotonicNs(now - lag)
        self._tick_times[partition] = tick_time

    def on_stored_heartbeat(self, partition: str, tick_time: UtcNs, wall_time: UtcNs, now: MonotonicNs) -> None:
        """Record a heartbeat that was read from the log at start-up, unless it is old or a live one has arrived."""
        if partition not in self._tick_times and self._is_recent(partition, tick_time, wall_time):
            self.on_heartbeat(partition, tick_time, wall_time, now)

    def reopen_recovered(self, wall_time: UtcNs, now: MonotonicNs) -> None:
        """Reopen the gate of each recovering partition whose last tick is recent, without waiting for another tick.

        The partition must have been recovering for at least _REOPEN_DELAY_NS.
        """
        for partition in list(self._recovering_since):
            if self._is_recent(partition, self._tick_times[partition], wall_time):
                self._reopen_after_delay(partition, now)

    def _reopen_after_delay(self, partition: str, now: MonotonicNs) -> None:
        if now - self._recovering_since.get(partition, now) >= _REOPEN_DELAY_NS:
            del self._recovering_since[partition]
            self._reopened_at[partition] = now

    def _is_recent(self, partition: str, tick_time: UtcNs, wall_time: UtcNs) -> bool:
        """Return whether a tick is at most half the timeout old, which leaves time for the next one to arrive."""
        timeout_ms = self._partitions[partition].stall_timeout_ms
        return timeout_ms is not None and 0 <= wall_time - tick_time <= timeout_ms * MILLISECOND_NS // 2

    def stalled_partitions(self, now: MonotonicNs, since: MonotonicNs | None = None) -> list[str]:
        """Return the symbol partitions for which new orders and replaces must be rejected.

        `since` is when the orders began to wait in the gateway. A partition that has recovered since then is included,
        because the orders have waited through its stall.
        """
        return [
            partition
            for partition in self._partitions
            if self._is_overdue(partition, now)
            or partition in self._recovering_since
            or (since is not None and since < self._reopened_at.get(partition, since))
        ]

    def is_any_stalled(self, now: MonotonicNs) -> bool:
        """Return whether any partition is stalled. This is cheap, but may notice a stall up to 10 ms late."""
        if now >= self._recheck_at:
            if self.stalled_partitions(now):
                return True
            self._recheck_at = now + _RECHECK_NS
        return False

    def _is_overdue(self, partition: str, now: MonotonicNs) -> bool:
        timeout_ms = self._partitions[partition].stall_timeout_ms
        # A new partition has no heartbeat yet. `setdefault` starts its timeout at this first check.
        return (
            timeout_ms is not None and now - self._last_tick_at.setdefault(partition, now) > timeout_ms * MILLISECOND_NS
        )

    def is_initialized(self, now: MonotonicNs) -> bool:
        """Return whether each partition with a stall timeout has either delivered a timely heartbeat or timed out."""
        stalled = self.stalled_partitions(now)
        return all(
            settings.stall_timeout_ms is None or partition in stalled or partition in self._tick_times
            for partition, settings in self._partitions.items()
        )

    def receive_time(self, partition: str, wall_time: UtcNs) -> UtcNs:
        """Return the event time for an order received now.

        This is the wall time, but never earlier than the partition's last tick. If the wall clock is set back, venue
        time stays ahead of it. With the plain wall time, every order would then look old, and the matcher would reject
        it as late.
        """
        tick_time = self._tick_times.get(partition, 0)
        return wall_time if wall_time > tick_time else tick_time

    def build_news(self, partition: str, is_stalled: bool) -> Message:
        """Build the News(B) that announces the start or the end of a partition's stall."""
        symbols = list(self._partitions[partition].instruments)
        listed = join_symbols(symbols[:_SYMBOLS_LISTED])
        if len(symbols) > _SYMBOLS_LISTED:
            listed += f" and {len(symbols) - _SYMBOLS_LISTED} more"
        if is_stalled:
            state = "is stalled: new orders and replaces are rejected, cancels are accepted, reports are delayed"
        else:
            state = "accepts orders again"
        return news("GATE_CLOSED" if is_stalled else "GATE_OPEN", (f"{partition} {state}", f"symbols: {listed}"))

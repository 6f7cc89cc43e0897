"""Decides how stalled partitions affect one connection (docs/decisions/0038-stall-detection.md). Sans-I/O."""

from ordinal.gateway.fix.codec.messages import Message
from ordinal.gateway.sessions.delivery.stall_detector import StallDetector

STALL_CHECK_MS = 250
"""The interval between two checks of a connection."""
_BLOCKED_DURING_STALL_MS = 500
"""How long a connection may stay blocked while a partition is stalled."""


class StallGate:
    """The stall state of one connection. Times are monotonic nanoseconds.

    After a stall, the gate stays closed until the input that waited during the stall has been processed.
    """

    def __init__(self, detector: StallDetector) -> None:
        self._detector = detector
        self._announced: list[str] = []
        self._delayed_since: int | None = None
        self._was_delayed = False
        """Whether input has waited since the previous check."""
        self._blocked_on: tuple[str, int] | None = None
        self._blocked_ms = 0

    def on_input_delayed(self, since: int) -> None:
        """Note that input is waiting in the socket or for a sequence gap to close."""
        self._was_delayed = True
        if self._delayed_since is None:
            self._delayed_since = since

    def closed_partitions(self, now: int, age: int | None = None) -> list[str]:
        """Return the partitions for which an order must be rejected. `age` is how long it waited before a resend."""
        since = self._delayed_since if age is None else (self._delayed_since or now) - age
        return self._detector.stalled_partitions(now, since)

    def check(self, is_input_delayed: bool, now: int) -> list[Message]:
        """Return a News for each partition that has stalled or recovered. Call this every STALL_CHECK_MS."""
        if not self._was_delayed:
            self._delayed_since = None
        self._was_delayed = is_input_delayed
        before, self._announced = self._announced, self.closed_partitions(now)
        changed = sorted(set(before) ^ set(self._announced))
        return [self._detector.build_news(partition, partition in self._announced) for partition in changed]

    def check_blocked(self, blocked_on: tuple[str, int] | None, timeout_ms: int, election_ms: int = 0) -> bool:
        """Return whether the connection has been blocked for too long. Call this after each `check`.

        `blocked_on` is (cause, a counter that changes with progress), or None if the connection is not blocked.
        It may stay blocked for at least `election_ms`, the time allowed for a leader election.
        """
        # Count checks rather than elapsed time: a gateway that was suspended has not read its acknowledgements yet.
        self._blocked_ms = self._blocked_ms + STALL_CHECK_MS if blocked_on == self._blocked_on else 0
        self._blocked_on = blocked_on
        limit_ms = _BLOCKED_DURING_STALL_MS if self._announced else timeout_ms
        return blocked_on is not None and self._blocked_ms >= max(limit_ms, election_ms)

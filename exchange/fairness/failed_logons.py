"""Counts the wrong passwords of a FIX port, or the wrong tokens of an HTTP server. Sans-I/O."""

from collections import Counter

from exchange.fairness.eviction import site_of
from exchange.runtime.times import MonotonicSeconds

FAILED_LOGONS_S = 60
"""The interval, in seconds, at which all counts of wrong passwords start again from zero.

The limit `failed_logons` applies within each interval.
"""


class FailedLogons:
    """Counts wrong passwords by source address and session.

    Counting by both prevents an attacker from locking out a member that connects from another address.
    """

    def __init__(self, max_failures: int) -> None:
        self._max_failures = max_failures
        self._window = 0
        self._failed: Counter[tuple[str | int, str]] = Counter()

    def is_too_many(self, address: str, session: str, now_s: MonotonicSeconds) -> bool:
        """Return whether the address has reached `failed_logons` for the session. `now_s` is monotonic."""
        window = int(now_s // FAILED_LOGONS_S)
        if window > self._window:
            self._window = window
            self._failed.clear()
        return self._failed[site_of(address), session] >= self._max_failures

    def count(self, address: str, session: str) -> None:
        """Count one wrong password."""
        self._failed[site_of(address), session] += 1

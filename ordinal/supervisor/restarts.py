"""When a process or a service is restarted after a crash."""

from collections import deque

from exchange.runtime.times import MonotonicSeconds

FIRST_DELAY_S = 0.1
MAX_DELAY_S = 5.0
FAILED_DELAY_S = 60.0
_WINDOW_S = 60.0


class RestartPolicy:
    """Exponential backoff for restarts: 0.1 s at first, doubling up to 5 s.

    After `crashes_per_minute` crashes within a minute, the delay is one minute. An uptime of a minute or more resets
    the delay. The policy never gives up, because a crash does not show whether its cause is permanent.
    """

    def __init__(self, crashes_per_minute: int) -> None:
        self._crashes_per_minute = crashes_per_minute
        self._deaths: deque[MonotonicSeconds] = deque()
        self._delay_s = FIRST_DELAY_S
        self.has_failed = False
        """Whether `crashes_per_minute` has been reached. A run that lasts a minute clears it."""

    def delay_after_crash(self, started: MonotonicSeconds, died: MonotonicSeconds) -> float:
        """Record a crash, and return the seconds to wait before restarting."""
        if died - started >= _WINDOW_S:
            self._delay_s, self.has_failed = FIRST_DELAY_S, False
        self._deaths.append(died)
        while died - self._deaths[0] >= _WINDOW_S:
            self._deaths.popleft()
        if len(self._deaths) >= self._crashes_per_minute:
            self.has_failed = True
        if self.has_failed:
            return FAILED_DELAY_S
        delay, self._delay_s = self._delay_s, min(self._delay_s * 2, MAX_DELAY_S)
        return delay

"""The restart backoff and crash limit for supervised processes."""

from collections import deque

from ordinal.runtime.times import MonotonicSeconds

FIRST_DELAY_S = 0.1
MAX_DELAY_S = 5.0
_WINDOW_S = 60.0


class RestartPolicy:
    """Restarts after 0.1 s, doubling up to 5 s, and gives up after `crashes_per_minute` crashes within a minute.

    An uptime of a minute or more resets the delay.
    """

    def __init__(self, crashes_per_minute: int) -> None:
        self._crashes_per_minute = crashes_per_minute
        self._deaths: deque[MonotonicSeconds] = deque()
        self._delay_s = FIRST_DELAY_S

    def delay_after_crash(self, started: MonotonicSeconds, died: MonotonicSeconds) -> float | None:
        """Record a crash. Return the seconds to wait before restarting, or None if the limit is reached."""
        if died - started >= _WINDOW_S:
            self._delay_s = FIRST_DELAY_S
        self._deaths.append(died)
        while died - self._deaths[0] >= _WINDOW_S:
            self._deaths.popleft()
        if len(self._deaths) >= self._crashes_per_minute:
            return None
        delay, self._delay_s = self._delay_s, min(self._delay_s * 2, MAX_DELAY_S)
        return delay

"""Limits the order rate of a session. Sans-I/O.

Cancels, status requests and mass requests are never throttled here, because a member in trouble needs them. Resends are
exempt because they were already counted.
"""

from enum import Enum, auto

from ordinal.gateway.fix.dictionary.tags import NEW_ORDER_SINGLE, ORDER_CANCEL_REPLACE_REQUEST
from ordinal.gateway.limits import DEFAULT_GATEWAY_LIMITS, GatewayLimits

_ORDERS = (NEW_ORDER_SINGLE, ORDER_CANCEL_REPLACE_REQUEST)
_MILLISECOND = 1_000_000
_SECOND = 1_000_000_000


class Verdict(Enum):
    """The throttle's decision on a message."""

    ADMITTED = auto()
    REJECTED = auto()
    """The message goes to the matcher, to be rejected as THROTTLED."""
    REJECTED_WITH_LOGOUT = auto()
    """As REJECTED, and the session is logged out with TOO_MANY_BREACHES."""


class _LeakyBucket:
    """A leaky bucket that admits `count` messages per `window`, in bursts of up to `burst`."""

    __slots__ = ("_burst_tolerance", "_empty_at", "_interval")

    def __init__(self, count: int, burst: int, window: int) -> None:
        self._interval = window // count
        self._burst_tolerance = self._interval * (burst - 1)
        self._empty_at = 0
        """The time at which the bucket will be empty."""

    def try_acquire(self, now: int) -> bool:
        empty_at = self._empty_at
        if empty_at < now:
            empty_at = now
        elif empty_at - now > self._burst_tolerance:
            return False
        self._empty_at = empty_at + self._interval
        return True


class Throttle:
    """The throttle of one session, shared by all its connections. Times are monotonic nanoseconds.

    Each rejected order is a breach. The count restarts after `throttle_window_ms` without one.
    """

    def __init__(self, limits: GatewayLimits = DEFAULT_GATEWAY_LIMITS) -> None:
        self._window = limits.throttle_window_ms * _MILLISECOND
        self._orders = _LeakyBucket(limits.throttle_orders, limits.throttle_burst, self._window)
        self._breaches_allowed = limits.throttle_breaches
        self._ban = limits.throttle_ban_s * _SECOND
        self._breaches = 0
        self._last_breach = 0
        self._ban_ends = 0

    def check(self, msg_type: bytes, is_resend: bool, now: int) -> Verdict:
        """Count a message and return the decision. `is_resend` means that it has PossDupFlag(43)=Y."""
        if is_resend or msg_type not in _ORDERS or self._orders.try_acquire(now):
            return Verdict.ADMITTED
        return self._breach(now)

    def _breach(self, now: int) -> Verdict:
        if now - self._last_breach > self._window:
            self._breaches = 0
        self._last_breach = now
        self._breaches += 1
        if self._breaches <= self._breaches_allowed:
            return Verdict.REJECTED
        self._breaches = 0
        self._ban_ends = now + self._ban
        return Verdict.REJECTED_WITH_LOGOUT

    def ban_left_s(self, now: int) -> int:
        """Return the seconds, rounded up, for which a Logon is still rejected as BANNED_FOR_BREACHES, or 0."""
        return max(0, -(-(self._ban_ends - now) // _SECOND))

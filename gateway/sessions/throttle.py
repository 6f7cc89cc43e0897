"""How many orders a session may send, and what happens to one that sends more. Pure.

Cancels and status requests are never counted: whoever is in trouble must be able to cancel and to ask. Nor is what is
sent again, which has been counted before. Requests on many orders cost the venue as much as thousands of orders: they
have a limit of their own, which leads to no Logout.
"""

from enum import Enum, auto

from gateway.fix.dictionary.tags import (
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_MASS_CANCEL_REQUEST,
    ORDER_MASS_STATUS_REQUEST,
)
from gateway.fix.limits import DEFAULT_LIMITS, Limits

_ORDERS = (NEW_ORDER_SINGLE, ORDER_CANCEL_REPLACE_REQUEST)
_MASS_REQUESTS = (ORDER_MASS_CANCEL_REQUEST, ORDER_MASS_STATUS_REQUEST)
_MILLISECOND = 1_000_000
_SECOND = 1_000_000_000


class Verdict(Enum):
    """What becomes of a message."""

    PASSES = auto()
    REJECTED = auto()
    """It goes to the matcher, to be rejected as THROTTLED."""
    REJECTED_WITH_LOGOUT = auto()
    """The same, and the session is logged out with TOO_MANY_BREACHES."""


class _Allowance:
    """`count` messages pass in each `window`, evenly; up to `burst` may come at once, made up for by as much quiet."""

    __slots__ = ("_made_up", "_room", "_share")

    def __init__(self, count: int, burst: int, window: int) -> None:
        self._share = window // count
        self._room = self._share * (burst - 1)
        self._made_up = 0
        """When all that has passed is made up for."""

    def has_room(self, now: int) -> bool:
        made_up = self._made_up
        if made_up < now:
            made_up = now
        elif made_up - now > self._room:
            return False
        self._made_up = made_up + self._share
        return True


class Throttle:
    """One session's, over all of its connections. Times are monotonic nanoseconds.

    Breaches are orders rejected. They add up until a `throttle_window_ms` has passed without one.
    """

    def __init__(self, limits: Limits = DEFAULT_LIMITS) -> None:
        self._window = limits.throttle_window_ms * _MILLISECOND
        self._orders = _Allowance(limits.throttle_orders, limits.throttle_burst, self._window)
        self._mass_requests = _Allowance(limits.throttle_mass_requests, limits.throttle_mass_requests, self._window)
        self._breaches_allowed = limits.throttle_breaches
        self._ban = limits.throttle_ban_s * _SECOND
        self._breaches = 0
        self._last_breach = 0
        self._ban_ends = 0

    def judge(self, msg_type: bytes, is_resend: bool, now: int) -> Verdict:
        """Count a message and say what becomes of it. `is_resend`: it has PossDupFlag(43)=Y."""
        if is_resend:
            return Verdict.PASSES
        if msg_type in _ORDERS:
            return Verdict.PASSES if self._orders.has_room(now) else self._breach(now)
        if msg_type in _MASS_REQUESTS and not self._mass_requests.has_room(now):
            return Verdict.REJECTED
        return Verdict.PASSES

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
        """Seconds, rounded up, for which a Logon is rejected as BANNED_FOR_BREACHES; 0 for none."""
        return max(0, -(-(self._ban_ends - now) // _SECOND))

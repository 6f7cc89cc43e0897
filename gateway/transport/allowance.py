"""Limits how fast a port reads the messages of one participant, over all its sessions (decision 93). Sans-I/O.

Every message costs CPU time, and most cause records, even if they are rejected. Only slower reading bounds those.
"""

from exchange.runtime.times import SECOND_NS, DeadlineNs, MonotonicNs

REJECT_COST = 10
"""The number of messages that a reject by the gateway, or a THROTTLED reject, counts as."""

BULK_COST = 100
"""The number of messages that a Logon, a mass request or a request for a resend or a replay counts as."""

BYTES_PER_MESSAGE = 256
"""Longer messages count as several."""

_BURST_NS = SECOND_NS // 10
"""The allowance that can be saved up. It is small, because other participants' orders queue behind a burst."""

_MAX_WAIT_NS = SECOND_NS
"""The longest pause, so that one runaway session does not keep the participant's other sessions from canceling."""

_MAX_DEBT_NS = 30 * SECOND_NS
"""Further charges are forgiven, so that a participant recovers soon after it has stopped a flood."""

_MIN_SLICE_BYTES = 1_024


class Allowance:
    """A leaky bucket that allows `messages` per `period_ns`, and saves up to `burst_ns` of that.

    The order throttle uses one too.
    """

    def __init__(self, messages: int, period_ns: int = SECOND_NS, burst_ns: int = _BURST_NS) -> None:
        self._messages = messages
        self._period_ns = period_ns
        self._burst_ns = burst_ns
        self._max_debt_ns = max(_MAX_DEBT_NS, burst_ns + period_ns)
        self._empty_at: DeadlineNs = 0

    def charge(self, messages: int, now: MonotonicNs) -> None:
        """Use up the allowance for a number of messages."""
        # This runs for every read, and a comparison costs a fraction of min() or max().
        debt_ns = self._empty_at - now if self._empty_at > now else 0
        debt_ns += messages * self._period_ns // self._messages
        self._empty_at = now + (debt_ns if debt_ns < self._max_debt_ns else self._max_debt_ns)

    def charge_input(self, data: bytes, now: MonotonicNs) -> None:
        """Charge for the messages that end in `data`, or for its size if that is more, and at least for one."""
        ends, by_size = data.count(b"\x0110=") or 1, len(data) // BYTES_PER_MESSAGE
        self.charge(ends if ends > by_size else by_size, now)

    def wait_ns(self, now: MonotonicNs) -> int:
        """Return how long a connection that has just been charged must pause, or 0."""
        excess_ns = self._empty_at - now - self._burst_ns
        return min(excess_ns, _MAX_WAIT_NS) if excess_ns > 0 else 0

    def is_overdrawn(self, now: MonotonicNs) -> bool:
        """Return whether the longest pause would not make up for what has been charged."""
        return self._empty_at - now > self._burst_ns + _MAX_WAIT_NS

    def slice_bytes(self, now: MonotonicNs) -> int:
        """Return the most input to process before the next check.

        That is about a hundredth of a second's worth of short messages or, if the allowance is overdrawn, one cancel.
        """
        return BYTES_PER_MESSAGE if self.is_overdrawn(now) else max(self._messages, _MIN_SLICE_BYTES)

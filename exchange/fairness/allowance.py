"""Limits how fast a port reads the messages of one participant, over all its sessions (decision 93). Sans-I/O.

Rejecting messages does not protect the venue. A rejected message still costs CPU time, and usually causes records too.
The only way to limit those costs is to read more slowly.
"""

from exchange.runtime.times import SECOND_NS, DeadlineNs, MonotonicNs

REJECT_COST = 10
"""The charge, in messages, for a reject by the gateway, or for a THROTTLED reject.

Other input that causes similar work is charged the same, such as a reject by the client or a sequence reset.
"""

BULK_COST = 100
"""The charge, in messages, for expensive work: a Logon, a mass request, or a request for a resend or a replay."""

BYTES_PER_MESSAGE = 256
"""The input size that is charged as one message. A longer message counts as several."""

_BURST_NS = SECOND_NS // 10
"""The size of the largest burst, as a time. At 1,000 messages per second, 0.1 s permits a burst of 100.

It is small, because other participants' orders queue behind a burst.
"""

_MAX_WAIT_NS = SECOND_NS
"""The longest pause of a connection.

A participant's sessions share one allowance. Without this cap, a runaway session could block the others' cancels.
"""

_MAX_DEBT_NS = 30 * SECOND_NS
"""The most debt that a participant can run up, as the time needed to pay it off.

Charges beyond it are dropped, so that a participant recovers soon after it stops flooding.
"""

_MIN_SLICE_BYTES = 1_024


class Allowance:
    """A leaky bucket that allows `messages` per `period_ns`.

    `burst_ns` sets how many messages may come at once: at 1,000 per second, a `burst_ns` of 0.1 s permits a burst of
    100. The order throttle uses this class too.
    """

    def __init__(self, messages: int, period_ns: int = SECOND_NS, burst_ns: int = _BURST_NS) -> None:
        self._messages = messages
        self._period_ns = period_ns
        self._burst_ns = burst_ns
        self._max_debt_ns = max(_MAX_DEBT_NS, burst_ns + period_ns)
        self._empty_at: DeadlineNs = 0

    def charge(self, messages: int, now: MonotonicNs) -> None:
        """Use up the allowance for a number of messages."""
        # Comparisons are several times faster than min() and max(), and this runs for every read.
        debt_ns = self._empty_at - now if self._empty_at > now else 0
        debt_ns += messages * self._period_ns // self._messages
        self._empty_at = now + (debt_ns if debt_ns < self._max_debt_ns else self._max_debt_ns)

    def charge_input(self, data: bytes, now: MonotonicNs) -> None:
        """Charge for received bytes, without parsing them.

        Messages are counted by their CheckSum(10) fields. The charge is at least one message, and at least one for
        every BYTES_PER_MESSAGE bytes.
        """
        ends, by_size = data.count(b"\x0110=") or 1, len(data) // BYTES_PER_MESSAGE
        self.charge(ends if ends > by_size else by_size, now)

    def wait_ns(self, now: MonotonicNs) -> int:
        """Return how long a connection that has just been charged must pause, or 0."""
        excess_ns = self._empty_at - now - self._burst_ns
        return min(excess_ns, _MAX_WAIT_NS) if excess_ns > 0 else 0

    def is_overdrawn(self, now: MonotonicNs) -> bool:
        """Return whether the debt is too large to be paid off by one pause of the maximum length."""
        return self._empty_at - now > self._burst_ns + _MAX_WAIT_NS

    def slice_bytes(self, now: MonotonicNs) -> int:
        """Return how many bytes of input to process before the allowance is checked again.

        Normally that is enough for about 10 ms of short messages at the allowed rate. If the allowance is overdrawn, it
        is only enough for one cancel.
        """
        return BYTES_PER_MESSAGE if self.is_overdrawn(now) else max(self._messages, _MIN_SLICE_BYTES)

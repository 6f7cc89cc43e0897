"""Decides when a read that has no reply is sent again. Sans-I/O.

A read goes to a random server. A failed server never answers, and a busy server answers late. While it waits, a reader
cannot tell the two apart, so it adapts its timeout to its recent reads. It waits longer after late replies, and retries
sooner after a lost read.

The reply may also be queued on a congested route between two servers, where the reader cannot see it. Each retry would
then add another batch to that queue, until no read is answered in time. So the reader asks for smaller batches while
its sends go unanswered.
"""

from exchange.runtime.times import MonotonicSeconds

_MEMORY_S = 10.0
"""How long a late reply or a lost read affects the timeouts of later reads."""
_EARLY_WAITS_S = (0.02, 0.02, 0.04)
"""The short timeouts of a read's first sends, which are used if another read has recently been lost.

While a route between servers flaps, a share of all reads is lost. An operator command makes dozens of reads in a row,
so a full timeout for each lost read would add up.
"""
_LOST_S = 0.2
"""The seconds after which a read counts as lost: only a retry this long after the first send got a reply."""
_MARGIN = 2
"""The minimum timeout of a send, as a multiple of the time that the slowest recent reply took."""
_LEAST_SENDS = 3
"""The minimum number of sends within a read's overall timeout, however slow recent replies have been.

Slow replies lengthen the wait after each send. Without this minimum, a read could spend its whole timeout on one server
that has just failed, while orders wait for the read.
"""
_LARGEST_DIVISOR = 64


class ResendPolicy:
    """The policy of one connection."""

    def __init__(self) -> None:
        self.batch_divisor = 1
        """The number by which the size of a full batch is divided for the next send."""
        self._lossy_until = self._slow_until = float("-inf")
        self._slowest_s = 0.0

    def plan_waits(self, timeout_s: float, max_sends: int, now: MonotonicSeconds) -> list[float]:
        """Return the seconds to wait after each send of a request."""
        if max_sends == 1:
            return [timeout_s]
        least_s = _MARGIN * self._slowest_s if now < self._slow_until else 0.0
        sends = max_sends if least_s * max_sends <= timeout_s else max(_LEAST_SENDS, int(timeout_s / least_s))
        early = _EARLY_WAITS_S if now < self._lossy_until and sends == max_sends else ()
        # After slow replies, as few as three sends fit in the timeout, and all three could reach the same hung server.
        # So before the read fails, also make the sends that did not fit.
        saved = [timeout_s / max_sends] * (max_sends - sends)
        return [max(least_s, wait_s) for wait_s in early] + [timeout_s / sends] * sends + saved

    def on_silence(self) -> None:
        """Note that a send of a read has had no reply within its wait."""
        self.batch_divisor = min(2 * self.batch_divisor, _LARGEST_DIVISOR)

    def on_reply(self, first_sent_at: MonotonicSeconds, sent_at: MonotonicSeconds, now: MonotonicSeconds) -> None:
        """Note a read's first reply. `sent_at` is the time of the send that it answers, which may be a retry."""
        self.batch_divisor = max(self.batch_divisor // 2, 1)
        if sent_at - first_sent_at >= _LOST_S:
            self._lossy_until = now + _MEMORY_S
        if now - sent_at >= self._slowest_s or now >= self._slow_until:
            self._slowest_s, self._slow_until = now - sent_at, now + _MEMORY_S

"""Decides when to retry a read of a JetStream log that has had no reply. Sans-I/O.

A read goes to a random server. A failed server never answers, and a busy server answers late. A waiting reader cannot
tell the two apart, so it adapts its timeout to its recent reads. It waits longer after late replies, and retries sooner
after a lost read.

The reply may also be queued on a congested link between two servers, where the reader cannot see it. Each retry would
then add another batch of messages to that queue, until no read is answered in time. So the reader asks for smaller
batches while its requests go unanswered.
"""

from exchange.runtime.times import MonotonicSeconds

_MEMORY_S = 10.0
"""The seconds for which one slow or lost read keeps affecting the timeouts of later reads."""
_EARLY_WAITS_S = (0.02, 0.02, 0.04)
"""The timeouts, in seconds, of three quick extra tries that a read starts with if a recent read was lost.

While a link between servers flaps, a share of all reads is lost. An operator command makes dozens of reads in a row, so
a full timeout for each lost read would add up. After slow replies, `plan_waits` lengthens these timeouts, or leaves the
extra tries out.
"""
_LOST_S = 0.2
"""The threshold, in seconds, for counting a read as lost.

A read was lost if its reply came only for a retry, and that retry was sent at least this long after the first try.
"""
_MARGIN = 2
"""The safety factor for read timeouts: before a retry, wait this many times as long as the slowest recent reply."""
_LEAST_SENDS = 3
"""The minimum number of times that an unanswered read is sent within its overall timeout.

After slow replies, a reader waits longer before each retry. Without this minimum, it could spend the whole timeout
waiting for one server that has just failed, and orders would be held up meanwhile.
"""
_LARGEST_DIVISOR = 64


class ResendPolicy:
    """Adapts the retry timeouts and the batch size of one connection's reads to how its recent reads went."""

    def __init__(self) -> None:
        self.batch_divisor = 1
        """The factor by which the next read shrinks its batch of messages. It rises while reads go unanswered."""
        self._lossy_until = self._slow_until = float("-inf")
        self._slowest_s = 0.0

    def plan_waits(self, timeout_s: float, max_sends: int, now: MonotonicSeconds) -> list[float]:
        """Return a request's retry schedule: for each time that it is sent, the seconds to wait for a reply."""
        if max_sends == 1:
            return [timeout_s]
        least_s = _MARGIN * self._slowest_s if now < self._slow_until else 0.0
        sends = max_sends if least_s * max_sends <= timeout_s else max(_LEAST_SENDS, int(timeout_s / least_s))
        early = _EARLY_WAITS_S if now < self._lossy_until and sends == max_sends else ()
        # Slow replies lengthen each wait, so `sends` can be as low as three. All three could go to the same hung
        # server. So before giving up, make the rest of the `max_sends` tries too, with the normal short wait, even
        # though that exceeds `timeout_s`.
        saved = [timeout_s / max_sends] * (max_sends - sends)
        return [max(least_s, wait_s) for wait_s in early] + [timeout_s / sends] * sends + saved

    def on_silence(self) -> None:
        """Note that one try of a read has timed out, and halve the batch size of the next read."""
        self.batch_divisor = min(2 * self.batch_divisor, _LARGEST_DIVISOR)

    def on_reply(self, first_sent_at: MonotonicSeconds, sent_at: MonotonicSeconds, now: MonotonicSeconds) -> None:
        """Note that a read has been answered, and adapt the batch size and the timeouts of later reads.

        `first_sent_at` is the time of the read's first try. `sent_at` is the time of the try that was answered.
        """
        self.batch_divisor = max(self.batch_divisor // 2, 1)
        if sent_at - first_sent_at >= _LOST_S:
            self._lossy_until = now + _MEMORY_S
        if now - sent_at >= self._slowest_s or now >= self._slow_until:
            self._slowest_s, self._slow_until = now - sent_at, now + _MEMORY_S

"""Decides when a read that has no reply is sent again. Sans-I/O.

A read goes to a random server. A failed one never answers and a busy one answers late, and a reader cannot tell which
it has met. It therefore goes by its recent reads: it waits longer after late replies, and less after a lost read.

The reply may also be waiting on a full route between two servers, where the reader cannot see it. Each repetition would
then add another batch to that queue, until no read is answered in time. So batches shrink while sends go unanswered.
"""

from exchange.runtime.times import MonotonicSeconds

_MEMORY_S = 10.0
"""How long a late reply or a lost read counts."""
_EARLY_WAITS_S = (0.02, 0.02, 0.04)
"""After a read was lost, the next ones are first repeated after these waits.

While a route keeps failing and reconnecting, a share of all reads is lost, and a command makes dozens in a row.
"""
_LOST_S = 0.2
"""A read counts as lost only if the repetition that was answered came at least this much later."""
_MARGIN = 2
"""A read gets this many times as long as the slowest recent one has taken."""
_LEAST_SENDS = 3
"""A server may also fail just after a slow reply, and orders may wait for the read."""
_LARGEST_DIVISOR = 64


class ResendPolicy:
    """The policy of one connection."""

    def __init__(self) -> None:
        self.batch_divisor = 1
        """The next send asks for only this fraction of a full batch."""
        self._lossy_until = self._slow_until = float("-inf")
        self._slowest_s = 0.0

    def plan_waits(self, timeout_s: float, max_sends: int, now: MonotonicSeconds) -> list[float]:
        """Return the seconds to wait after each send of a request."""
        if max_sends == 1:
            return [timeout_s]
        least_s = _MARGIN * self._slowest_s if now < self._slow_until else 0.0
        sends = max_sends if least_s * max_sends <= timeout_s else max(_LEAST_SENDS, int(timeout_s / least_s))
        early = _EARLY_WAITS_S if now < self._lossy_until and sends == max_sends else ()
        # Three sends could all reach the same hung server, so the saved ones follow before the read fails.
        saved = [timeout_s / max_sends] * (max_sends - sends)
        return [max(least_s, wait_s) for wait_s in early] + [timeout_s / sends] * sends + saved

    def on_silence(self) -> None:
        """Note that a send of a read has had no reply within its wait."""
        self.batch_divisor = min(2 * self.batch_divisor, _LARGEST_DIVISOR)

    def on_reply(self, first_sent_at: MonotonicSeconds, sent_at: MonotonicSeconds, now: MonotonicSeconds) -> None:
        """Note the first reply to a read, which answers the send at `sent_at`."""
        self.batch_divisor = max(self.batch_divisor // 2, 1)
        if sent_at - first_sent_at >= _LOST_S:
            self._lossy_until = now + _MEMORY_S
        if now - sent_at >= self._slowest_s or now >= self._slow_until:
            self._slowest_s, self._slow_until = now - sent_at, now + _MEMORY_S

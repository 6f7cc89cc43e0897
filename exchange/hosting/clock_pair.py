"""One replica of the clock pair. Both replicas publish identical ticks, and the duplicate is absorbed. Sans-I/O.

Tick k is at stream position k and all ticks have the same payload. A clock publishes at the stream end that it last
observed, so a replica that lagged can still take over. The driver alternates its two methods.
"""

from ordinal.exchange.records.positions import StreamEnd, StreamPosition


class Clock:
    """Observes the stream end midway between ticks, and publishes the next tick at that position.

    Both replicas tick at the same multiples of the interval. A replica that read the end at tick time would sometimes
    see the other's tick for the same instant and publish after it, doubling the tick rate.
    """

    def __init__(self) -> None:
        self._observed_end: StreamEnd | None = None

    def between_ticks(self, end: StreamEnd) -> None:
        """Record the stream end, half an interval before a tick."""
        self._observed_end = end

    def tick(self, end: StreamEnd) -> StreamPosition | None:
        """Return the position at which to publish this tick, given the current stream `end`.

        Returns None if no end has been observed yet. If a new epoch truncated the stream below the observed end, the
        tick continues from the surviving end.
        """
        return None if self._observed_end is None else StreamPosition(min(self._observed_end, end))

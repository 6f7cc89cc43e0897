"""A histogram of durations for status documents. It is cheap enough to update on the order path."""

from bisect import bisect_left

from msgspec import Struct, field

from exchange.runtime.times import MICROSECOND_NS

_BOUNDS_US = (
    50,
    100,
    250,
    500,
    1_000,
    2_500,
    5_000,
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    10_000_000,
)
BOUNDS_NS = tuple(bound * MICROSECOND_NS for bound in _BOUNDS_US)
"""The inclusive upper bounds of the buckets."""


class Histogram(Struct):
    """Counts durations in buckets, which are not cumulative.

    `counts` has one entry for each of BOUNDS_NS, and a last entry for the durations above the highest bound.
    """

    counts: list[int] = field(default_factory=lambda: [0] * (len(BOUNDS_NS) + 1))
    sum_ns: int = 0

    def observe(self, duration_ns: int, count: int = 1) -> None:
        """Add `count` observations of one duration."""
        self.counts[bisect_left(BOUNDS_NS, duration_ns)] += count
        self.sum_ns += duration_ns * count

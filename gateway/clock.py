"""Reads the system clocks for the sans-I/O components, which take the time as an argument."""

import time

from exchange.runtime.times import Instant, UtcNs


def instant() -> Instant:
    """Return the current monotonic and wall-clock time."""
    return Instant(time.monotonic_ns(), time.time_ns())  # type: ignore[arg-type]  # MonotonicNs() would slow each order


def wall_time() -> UtcNs:
    """Return the wall-clock time."""
    return time.time_ns()

"""Reads the system clocks for the sans-I/O components, which take the time as an argument."""

import time

from ordinal.gateway.fix.instant import Instant


def instant() -> Instant:
    """Return the current monotonic and wall-clock time."""
    return Instant(time.monotonic_ns(), time.time_ns())


def wall_time() -> int:
    """Return the wall-clock time in nanoseconds since 1970 UTC."""
    return time.time_ns()

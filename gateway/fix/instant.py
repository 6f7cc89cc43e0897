"""The current time, passed as an argument because the session reads no clock."""

import msgspec


class Instant(msgspec.Struct, frozen=True, gc=False):
    """A reading of both clocks, in nanoseconds.

    `monotonic` measures intervals (heartbeats, timeouts) and never jumps. `wall` is UTC since 1970-01-01, used to set
    and validate SendingTime(52). Stepping the wall clock does not affect timers.
    """

    monotonic: int
    wall: int


NANOSECONDS_PER_SECOND = 1_000_000_000

MILLISECONDS = 3
MICROSECONDS = 6
"""Timestamp precisions, in decimals of a second."""

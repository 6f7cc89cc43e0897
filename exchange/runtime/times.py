"""Types for points in time, and constants for durations. Every layer may import this module.

The type of a point in time gives its clock and its unit. A duration is a plain number whose name ends with its unit,
such as `timeout_ms`.

mypy checks the NewTypes. Times that result from arithmetic, such as deadlines, are only aliases of `int`. As NewTypes,
they would need a conversion after every addition, and that is a function call at run time. The aliases are
plain assignments instead of `type` statements, so that code which inspects a record's fields finds `int` itself.
"""

from typing import NewType

import msgspec

MICROSECOND_NS = 1_000
MILLISECOND_NS = 1_000_000
SECOND_NS = 1_000_000_000
DAY_S = 86_400
DAY_NS = DAY_S * SECOND_NS

UtcNs = int
"""Nanoseconds since 1970-01-01 UTC, by a system clock or in venue time. Either can be set back."""

LogTimeNs = NewType("LogTimeNs", UtcNs)
"""A UtcNs that the log stores with a record: an event time or a sequencing time."""

UtcSeconds = int
"""Whole seconds since 1970-01-01 UTC."""

MonotonicNs = NewType("MonotonicNs", int)
"""Nanoseconds on the monotonic clock, which never jumps. Its origin is arbitrary, so a value must not be stored."""

DeadlineNs = int
"""A MonotonicNs plus a duration: the time at which a timer is due."""

MonotonicSeconds = float
"""Seconds on the monotonic clock, as `time.monotonic()` and the event loop return them."""


class Instant(msgspec.Struct, frozen=True, gc=False):
    """A reading of both clocks, for sans-I/O code that runs timers and also writes timestamps."""

    monotonic: MonotonicNs
    wall: UtcNs

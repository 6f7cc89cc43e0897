"""The rule by which both engines derive sequencing times from a system clock. Sans-I/O (decision 94)."""

from datetime import UTC, datetime, timedelta

import msgspec

from ordinal.exchange.records.platform.venue_time import MAX_CLOCK_STEP_DAYS, MAX_CLOCK_STEP_NS
from ordinal.exchange.records.positions import Nanoseconds

_SECOND = 1_000_000_000
TOLERANCE_NS = 2 * _SECOND
"""The largest difference at which venue time and the system clock agree."""
MAX_READING_GAP_NS = 10 * _SECOND
"""While the system clock is not followed, a longer gap between its readings counts as a step, not as elapsed time."""
_SLEW_DIVISOR = 10
"""While venue time is ahead, it loses one part in this many, so that the system clock catches up."""
_REMEDY = "ordinal admin CONFIG accept-clock --why TEXT"


class VenueClock(msgspec.Struct, array_like=True, gc=False):
    """Venue `time` as of the last `reading` of the system clock, both in nanoseconds UTC. A new log has the time 0."""

    time: Nanoseconds = Nanoseconds(0)
    reading: Nanoseconds = Nanoseconds(0)

    def advance(self, reading: int) -> Nanoseconds:
        """Return venue time at the next reading of the system clock.

        It is the reading, unless that is in the past or too far ahead. Venue time then continues from its last value,
        by the time that elapses between readings.
        """
        elapsed, self.reading = reading - self.reading, Nanoseconds(reading)
        if 0 <= reading - self.time <= MAX_CLOCK_STEP_NS or not self.time:
            self.time = self.reading
        elif 0 < elapsed <= MAX_READING_GAP_NS:
            slew = elapsed // _SLEW_DIVISOR if reading < self.time else 0
            self.time = Nanoseconds(self.time + elapsed - slew)
        return self.time

    @property
    def agrees(self) -> bool:
        """Whether venue time is within TOLERANCE_NS of the system clock."""
        return abs(self.time - self.reading) <= TOLERANCE_NS

    def explain(self) -> str:
        """Return how the two times disagree and what the operator can do, or "" if they agree."""
        if self.agrees:
            return ""
        difference = timedelta(seconds=abs(self.time - self.reading) // _SECOND)
        times = f"venue time {_format_time(self.time)} is {difference}"
        system = f"the system clock, {_format_time(self.reading)}"
        if self.time > self.reading:
            problem = f"{times} ahead of {system}"
        else:
            problem = f"{times} behind {system}, and follows no step of more than {MAX_CLOCK_STEP_DAYS} days"
        return f"{problem}; correct the system clock or, if it is right, run: {_REMEDY}"


def _format_time(time: int) -> str:
    return f"{datetime.fromtimestamp(time // _SECOND, UTC):%Y-%m-%dT%H:%M:%SZ}"

"""Venue time: how both engines derive it from a system clock, and how tools search a log by it (decision 94)."""

from datetime import UTC, datetime, timedelta

import msgspec

from exchange.records.platform import venue_time
from exchange.records.platform.venue_time import MAX_CLOCK_STEP_DAYS, MAX_CLOCK_STEP_NS
from exchange.records.positions import End, Position
from exchange.runtime.remedies import format_command
from exchange.runtime.times import SECOND_NS, LogTimeNs, UtcNs
from exchange.streams.api import History
from exchange.streams.search import find_first

TOLERANCE_NS = 2 * SECOND_NS
"""The largest difference between venue time and the system clock at which they still count as agreeing."""
MAX_READING_GAP_NS = 10 * SECOND_NS
"""The longest interval between two readings of the system clock that counts as elapsed time.

A longer interval counts as a step of the clock. This matters only while venue time is not following the system clock.
"""
_SLEW_DIVISOR = 10
"""Sets how much slower venue time runs while it is ahead of the system clock.

Venue time then loses 1/10 of the elapsed time, so that the system clock catches up.
"""


class VenueClock(msgspec.Struct, array_like=True, gc=False):
    """The latest `reading` of the system clock, and the venue `time` at that moment. In a new log, `time` is 0."""

    time: LogTimeNs = LogTimeNs(0)
    reading: LogTimeNs = LogTimeNs(0)

    def advance(self, reading: UtcNs) -> LogTimeNs:
        """Update venue time from a new reading of the system clock, and return the new venue time.

        Normally, venue time becomes the reading. But it does not follow a reading that is before it, or more than
        MAX_CLOCK_STEP_NS after it. It then advances only by the time elapsed since the previous reading, or by a tenth
        less if it is ahead of the system clock. If the elapsed time is negative or above MAX_READING_GAP_NS, venue time
        stays unchanged.
        """
        elapsed, self.reading = reading - self.reading, LogTimeNs(reading)
        if 0 <= reading - self.time <= MAX_CLOCK_STEP_NS or not self.time:
            self.time = self.reading
        elif 0 < elapsed <= MAX_READING_GAP_NS:
            slew = elapsed // _SLEW_DIVISOR if reading < self.time else 0
            self.time = LogTimeNs(self.time + elapsed - slew)
        return self.time

    @property
    def agrees(self) -> bool:
        """Whether venue time is within TOLERANCE_NS of the system clock."""
        return abs(self.time - self.reading) <= TOLERANCE_NS

    @property
    def is_behind(self) -> bool:
        """Whether the system clock has stepped too far ahead for venue time to follow. Matchers then reject orders."""
        return self.reading - self.time > MAX_CLOCK_STEP_NS

    def explain(self) -> str:
        """Return how the two times disagree and what the operator can do, or "" if they agree."""
        if self.agrees:
            return ""
        difference = timedelta(seconds=abs(self.time - self.reading) // SECOND_NS)
        times = f"venue time {_format_time(self.time)} is {difference}"
        system = f"the system clock, {_format_time(self.reading)}"
        if self.time > self.reading:
            problem = f"{times} ahead of {system}"
        else:
            problem = f"{times} behind {system}, and follows no step of more than {MAX_CLOCK_STEP_DAYS} days"
        remedy = format_command("admin", "accept-clock --why TEXT")
        return f"{problem}; correct the system clock or, if it is right, run: {remedy}"


def _format_time(time: UtcNs) -> str:
    return f"{datetime.fromtimestamp(time // SECOND_NS, UTC):%Y-%m-%dT%H:%M:%SZ}"


class Timeline:
    """Corrects a partition's sequencing times so that they never decrease, as searches and merges need (decision 94).

    Venue time goes back when the operator repairs a wrong clock with a ClockAccepted record. Earlier records may then
    have later times than that record. They count as sequenced at the time of the ClockAccepted. For example, the times
    10, 99, 99, 12 (ClockAccepted), 13 are corrected to 10, 12, 12, 12, 13.
    """

    def __init__(self, history: History, partition: str) -> None:
        records = history.stream_records(partition, venue_time.STREAM)
        self._accepted = [(record.position, record.sequencing_time) for record in records]

    def correct(self, position: int, time: UtcNs) -> LogTimeNs:
        """Return the corrected time of the record at `position`, which is stamped with `time`."""
        for accepted_position, accepted_time in self._accepted:
            if position < accepted_position:
                time = min(time, accepted_time)
        return LogTimeNs(time)

    def count_later_steps(self, position: int) -> int:
        """Return the number of ClockAccepted records after a position.

        The times of two records can be compared only if this number is the same for both.
        """
        return sum(position < accepted_position for accepted_position, _ in self._accepted)


def find_by_time(history: History, partition: str, time_ns: UtcNs, end: End) -> Position:
    """Return the first retained position below `end` whose corrected time is at least `time_ns`.

    Returns `end` if there is none. `Timeline` explains corrected times.
    """
    timeline = Timeline(history, partition)

    def is_reached(position: int) -> bool:
        record = next(history.records(partition, Position(position)))
        return timeline.correct(record.position, record.sequencing_time) >= time_ns

    return Position(find_first(end, is_reached))

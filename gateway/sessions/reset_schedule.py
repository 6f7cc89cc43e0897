"""Schedules for automatic sequence resets. Sans-I/O: the current time is an argument.

A schedule is a string such as `daily 17:00 America/New_York` or `sunday 17:00 America/New_York`.
"""

import re
from datetime import datetime, time, timedelta
from typing import NamedTuple
from zoneinfo import ZoneInfo, available_timezones

from exchange.records.trading.entities import RESET_SCHEDULE_TEXT
from exchange.runtime.times import UtcSeconds

_DAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_PATTERN = rf"(?:daily|{'|'.join(_DAYS)}) (?:[01][0-9]|2[0-3]):[0-5][0-9] [A-Za-z0-9_+/-]+"
_A_WEEK = 7


class ResetSchedule(NamedTuple):
    """A local time of day, either daily or weekly on `weekday` (0 is Monday)."""

    weekday: int | None
    time_of_day: time
    zone: ZoneInfo

    @classmethod
    def parse(cls, text: str) -> ResetSchedule:
        """Parse a schedule. Raises ValueError with a description of the allowed values."""
        if not re.fullmatch(_PATTERN, text):
            raise ValueError(RESET_SCHEDULE_TEXT)
        day, time_of_day, zone = text.split()
        return cls(None if day == "daily" else _DAYS.index(day), time.fromisoformat(time_of_day), load_zone(zone))

    def around(self, now: UtcSeconds) -> tuple[UtcSeconds, UtcSeconds]:
        """Return the last reset time at or before `now`, and the next one.

        When daylight saving time skips the scheduled time, the reset is later by the size of the jump: 02:30 becomes
        03:30. When the scheduled time occurs twice, the first occurrence counts (PEP 495).
        """
        # List the scheduled times within eight days of today. A weekly schedule normally needs only seven. But some
        # time zones set their clocks back across midnight. The last reset can then have tomorrow's date, and the next
        # one is eight days ahead.
        today = datetime.fromtimestamp(now, self.zone).date()
        days = (today + timedelta(distance) for distance in range(-_A_WEEK - 1, _A_WEEK + 2))
        chosen = (day for day in days if self.weekday in (None, day.weekday()))
        instants = [int(datetime.combine(day, self.time_of_day, self.zone).timestamp()) for day in chosen]
        return max(it for it in instants if it <= now), min(it for it in instants if it > now)


def load_zone(name: str) -> ZoneInfo:
    """Load an IANA time zone. Raises ValueError that says what is allowed."""
    try:
        return ZoneInfo(name)
    except (KeyError, ValueError, OSError) as error:
        if available_timezones():
            raise ValueError("an IANA time zone name, such as America/New_York or UTC") from error
        raise ValueError("an installed time zone, but this system has none: pip install tzdata") from error


class ScheduledResets:
    """Tracks scheduled resets, even when the schedule changes or venue time is set back.

    Each reset has a number, and a session applies a reset only if its number is higher than the last one applied. The
    number is the reset's time in seconds, plus all the seconds by which venue time was set back before that reset.

    The time alone would not do. If a clock that was a year ahead caused a reset, sessions would ignore all resets for a
    year after the clock was repaired.
    """

    def __init__(self) -> None:
        self._schedule: ResetSchedule | None = None
        self._since: UtcSeconds = 0
        self._before = 0
        self._steps_back = 0
        self._around = 0, 0

    def set(self, schedule: str, now: UtcSeconds) -> None:
        """Replace the schedule from `now` on; an empty string disables it. Earlier resets remain due."""
        self._before, self._since = self.last(now), now
        self._schedule = ResetSchedule.parse(schedule) if schedule else None
        self._around = 0, 0

    def set_back(self, now: UtcSeconds, step_s: int) -> None:
        """Note that venue time was set back by `step_s` seconds, to `now`. Resets up to `now` remain due."""
        self._before, self._since = self.last(now), now
        self._steps_back += step_s

    def last(self, now: UtcSeconds) -> int:
        """Return the number of the last reset at or before `now`, or 0 if there is none."""
        last, _ = self._instants(now)
        return last + self._steps_back if last > self._since else self._before

    def following(self, now: UtcSeconds) -> UtcSeconds:
        """Return the next reset time, or 0 if there is none."""
        _, following = self._instants(now)
        return following

    def _instants(self, now: UtcSeconds) -> tuple[UtcSeconds, UtcSeconds]:
        last, following = self._around
        if self._schedule is not None and not last <= now < following:
            self._around = self._schedule.around(now)
        return self._around

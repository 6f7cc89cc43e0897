"""When the numbers of FIX sessions begin again by themselves. Pure: now is an argument.

A schedule is a text such as `daily 17:00 America/New_York` or `sunday 17:00 America/New_York`. Instants are in seconds
since 1970 UTC.
"""

import re
from datetime import datetime, time, timedelta
from typing import NamedTuple
from zoneinfo import ZoneInfo, available_timezones

_DAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_PATTERN = rf"(?:daily|{'|'.join(_DAYS)}) (?:[01][0-9]|2[0-3]):[0-5][0-9] [A-Za-z0-9_+/-]+"
ALLOWED = '"daily" or a weekday, a time of day and a time zone, such as "daily 17:00 America/New_York"'
_A_WEEK = 7


class ResetSchedule(NamedTuple):
    """Every day, or every week on `weekday` (0 is Monday), at a time of day somewhere."""

    weekday: int | None
    time_of_day: time
    zone: ZoneInfo

    @classmethod
    def parse(cls, text: str) -> "ResetSchedule":
        """Raises ValueError, which says what is allowed, for a text that is no schedule here."""
        if not re.fullmatch(_PATTERN, text):
            raise ValueError(ALLOWED)
        day, time_of_day, zone = text.split()
        return cls(None if day == "daily" else _DAYS.index(day), time.fromisoformat(time_of_day), _zone(zone))

    def around(self, now: int) -> tuple[int, int]:
        """The latest instant that is not after `now`, and the next one.

        Where clocks are set forward over the time of day, it is as much later; where they show it twice, it is the
        first: what Python makes of such a time (PEP 495).
        """
        # A day more than a week on both sides: clocks that are set back over midnight have shown some of tomorrow.
        today = datetime.fromtimestamp(now, self.zone).date()
        days = (today + timedelta(distance) for distance in range(-_A_WEEK - 1, _A_WEEK + 2))
        chosen = (day for day in days if self.weekday in (None, day.weekday()))
        instants = [int(datetime.combine(day, self.time_of_day, self.zone).timestamp()) for day in chosen]
        return max(it for it in instants if it <= now), min(it for it in instants if it > now)


def _zone(name: str) -> ZoneInfo:
    try:
        return ZoneInfo(name)
    except (KeyError, ValueError, OSError) as error:
        if available_timezones():
            raise ValueError("a time zone as the IANA names it, such as America/New_York or UTC") from error
        raise ValueError("once this system has time zones: pip install tzdata") from error


class ScheduledResets:
    """The instants at which numbers have begun again, under all the schedules that there have been."""

    def __init__(self) -> None:
        self._schedule: ResetSchedule | None = None
        self._since = 0
        self._before = 0
        self._around = 0, 0

    def set(self, schedule: str, now: int) -> None:
        """Another schedule holds from now on, none if it is empty. What was due before stays due."""
        self._before, self._since = self.last(now), now
        self._schedule = ResetSchedule.parse(schedule) if schedule else None
        self._around = 0, 0

    def last(self, now: int) -> int:
        """The latest instant that is not after `now`; 0 for none."""
        last, _ = self._instants(now)
        return last if last > self._since else self._before

    def following(self, now: int) -> int:
        """The next instant; 0 for none."""
        return self._instants(now)[1]

    def _instants(self, now: int) -> tuple[int, int]:
        if self._schedule is not None and not self._around[0] <= now < self._around[1]:
            self._around = self._schedule.around(now)
        return self._around

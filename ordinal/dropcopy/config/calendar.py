"""The times at which a venue resets its sequence numbers and discards its resend history."""

import datetime as dt
from typing import Literal, get_args
from zoneinfo import ZoneInfo

from pydantic import BaseModel, ConfigDict, Field, field_validator

SECOND = 1_000_000_000
DAY = 86_400 * SECOND
Weekday = Literal["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"]
_WEEKDAYS: tuple[Weekday, ...] = get_args(Weekday)


class ResetCalendar(BaseModel):
    """A reset at a local time on some days of the week. Arguments and results are nanoseconds since 1970 UTC.

    A local time that a daylight saving change skips or repeats uses the UTC offset from before the change.
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    days: tuple[Weekday, ...] = Field(default=_WEEKDAYS, min_length=1)
    time: dt.time
    time_zone: ZoneInfo

    @field_validator("time")
    @classmethod
    def _check_local(cls, time: dt.time) -> dt.time:
        if time.tzinfo:
            raise ValueError('expected a local time such as "16:00"')
        return time

    def previous_reset(self, now: int) -> int:
        """Return the last reset at or before `now`."""
        return max(reset for reset in self._resets_around(now) if reset <= now)

    def next_reset(self, now: int) -> int:
        """Return the first reset after `now`."""
        return min(reset for reset in self._resets_around(now) if reset > now)

    def _resets_around(self, now: int) -> list[int]:
        today = dt.datetime.fromtimestamp(now // SECOND, self.time_zone).date()
        days = (today + dt.timedelta(offset) for offset in range(-8, 9))
        return [
            int(dt.datetime.combine(day, self.time, self.time_zone).timestamp()) * SECOND
            for day in days
            if _WEEKDAYS[day.weekday()] in self.days
        ]

"""The member's trade dates. They follow the same rule as the trading days of an Ordinal venue."""

from bisect import bisect_left
from datetime import date, datetime, time, timedelta
from typing import NamedTuple
from zoneinfo import ZoneInfo

from exchange.runtime.times import SECOND_NS, UtcNs

FIRST_DATE, LAST_DATE = date(1970, 1, 3), date(2262, 1, 1)
"""The range of trade dates whose periods are within the range of stored times."""
_DAY = timedelta(days=1)


class TradeDates(NamedTuple):
    """Days that end at a local time. Each is named by the local date of its last second."""

    day_end: time
    time_zone: ZoneInfo

    def find_period(self, day: date) -> tuple[UtcNs, UtcNs]:
        """Return the first time of a trade date, and the first time of the next one."""
        return self._find_end(day - _DAY), self._find_end(day)

    def find_date(self, moment: UtcNs) -> date:
        """Return the trade date that contains a time."""
        day = datetime.fromtimestamp(moment // SECOND_NS, self.time_zone).date() - _DAY
        while self._find_end(day) <= moment:
            day += _DAY
        return day

    def _find_end(self, day: date) -> UtcNs:
        """Return the first time at which the local clock has reached the day's end, even if it skips or repeats it."""
        end = datetime.combine(day + _DAY if self.day_end == time() else day, self.day_end)
        early, late = sorted(int(end.replace(tzinfo=self.time_zone, fold=fold).timestamp()) for fold in (0, 1))

        def read_clock(second: int) -> datetime:
            return datetime.fromtimestamp(second, self.time_zone).replace(tzinfo=None)

        if read_clock(early) < end:  # the clocks skip it
            early += bisect_left(range(early, late), end, key=read_clock)
        return early * SECOND_NS


UTC_DATES = TradeDates(time(), ZoneInfo("UTC"))
"""The default."""

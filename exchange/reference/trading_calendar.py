"""The trading calendar: finds the trading day (decision 82) and the scheduled phase that a time belongs to.

A day is represented as the number of days since 1970-01-01. A trading day has the local date of its last second. If
days end at 17:00, then 18:00 on Monday belongs to Tuesday's trading day.
"""

from bisect import bisect_right
from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from exchange.records.trading.phases import UTC, Schedule, TradingPhase, ZoneOffsets
from exchange.records.trading.reference_data import CalendarSet
from exchange.runtime.times import DAY_NS, DAY_S, SECOND_NS, UtcNs

_FIRST_WEEKDAY = 3
"""The weekday of day 0, with Monday as 0: 1970-01-01 was a Thursday."""


def to_date_number(day: int) -> int:
    """Return a day's Gregorian date as the number YYYYMMDD."""
    # Count from 0000-03-01. With years that start in March, a leap day is always the last day of its year, of its
    # four-year cycle and of its 400-year cycle. Each cycle can then be split off by a division.
    centuries, quarter_days = divmod(4 * (day + 719_468) + 3, 146_097)
    years, quarter_days = divmod(quarter_days | 3, 1_461)
    month, fifth_days = divmod(quarter_days // 4 * 5 + 2, 153)
    year = 100 * centuries + years
    if month >= 10:  # January and February
        year += 1
    return year * 10_000 + ((month + 2) % 12 + 1) * 100 + fifth_days // 5 + 1


class DayRule(NamedTuple):
    """Defines the trading days from one calendar record until the next.

    Days end `time_of_day` seconds after midnight in `zone`. If `time_of_day` is None, they end at midnight. `carried`
    is the day that was in progress when the record took effect, as (day, end time). That one day may end at another
    time.
    """

    time_of_day: int | None = None
    zone: ZoneOffsets = UTC
    carried: tuple[int, UtcNs] | None = None

    def find_day(self, time: UtcNs) -> tuple[int, UtcNs]:
        """Return the trading day that contains a time, and the end of that day."""
        if self.carried is not None:
            day, end = self.carried
            if time < end:
                return day, end
        day = time // DAY_NS - 1  # start a day early, because a time zone can be up to a day behind UTC
        while (end := self._find_regular_end(day)) <= time:
            day += 1
        return day, end

    def _find_regular_end(self, day: int) -> UtcNs:
        """Return the end of a day that is not `carried`."""
        return self.zone.to_utc(day * DAY_S + (self.time_of_day or DAY_S)) * SECOND_NS

    def apply(self, record: CalendarSet, now: UtcNs) -> DayRule:
        """Return the rule that applies after a calendar record, which was sequenced at `now`.

        The day in progress keeps its date, so that no date ends twice. That day ends at the new time of day on its
        date, or at the old time if the new one has already passed. A partition's initial record simply replaces the
        rule.
        """
        rule = DayRule(record.calendar.day_end_s, record.zone)
        if record.initial:
            return rule
        day, old_end = self.find_day(now)
        new_end = rule._find_regular_end(day)
        return rule._replace(carried=(day, new_end if new_end > now else old_end))


class TradingCalendar(msgspec.Struct):
    """All trading days of a symbol partition. Without a calendar record, days end at midnight UTC."""

    rules: list[DayRule] = msgspec.field(default_factory=lambda: [DayRule()])
    changes: list[UtcNs] = []
    """The times at which the rule changes: `rules[i + 1]` applies from `changes[i]` on."""

    def follows(self, record: CalendarSet) -> bool:
        """Return whether the latest rule already has the day end and the time zone that `record` sets."""
        return self.rules[-1]._replace(carried=None) == DayRule(record.calendar.day_end_s, record.zone)

    def apply(self, record: CalendarSet, now: UtcNs) -> None:
        """Apply a record sequenced at `now`. Only a partition's initial record affects earlier times."""
        rule = self.rules[-1].apply(record, now)
        if rule.carried is None and self.rules == [DayRule()]:
            self.rules = [rule]
        else:
            self.rules.append(rule)
            self.changes.append(now)

    def set_back(self, now: UtcNs) -> None:
        """Adjust the rules after venue time was set back to `now`.

        The changes after `now` are dropped, and the latest rule applies from `now` on, without its `carried` day.
        """
        rule, kept = self.rules[-1]._replace(carried=None), bisect_right(self.changes, now)
        if rule != self.rules[-1] or kept < len(self.changes):
            self.rules[kept + 1 :], self.changes[kept:] = [rule], [now]

    def find_day(self, time: UtcNs) -> int:
        """Return the trading day that contains a time."""
        day, _ = self.rules[bisect_right(self.changes, time)].find_day(time)
        return day

    def find_span(self, day: int) -> tuple[UtcNs, UtcNs]:
        """Return the start and the end of a trading day. They are equal if a calendar change skipped that date."""
        return self._find_end(day - 1), self._find_end(day)

    def _find_end(self, day: int) -> UtcNs:
        # Binary-search for the first nanosecond that belongs to a later day. It lies between `low` and `high`, whatever
        # the time zone and the time at which days end.
        low, high = (day - 1) * DAY_NS, (day + 2) * DAY_NS
        return low + bisect_right(range(low, high), day, key=self.find_day)


class ScheduledPhase(NamedTuple):
    """A scheduled phase with the times of the transitions that begin and end it."""

    phase: TradingPhase
    start: UtcNs
    end: UtcNs


def find_period(schedule: Schedule, time: UtcNs) -> ScheduledPhase:
    """Return the scheduled phase that contains a time. If several transitions coincide, the last one applies."""
    today = time // SECOND_NS // DAY_S
    # Walk forward from a trading day whose transitions have all passed. That is true of the day before yesterday and of
    # any earlier day, because a time zone is less than a day off UTC.
    first_day = next(_find_trading_days(schedule, today - 2, -1))
    phase, start = TradingPhase.CLOSED, 0
    for day in _find_trading_days(schedule, first_day, 1):
        for time_of_day, next_phase in schedule.transitions:
            transition = schedule.zone.to_utc(day * DAY_S + time_of_day) * SECOND_NS
            if transition > time:
                return ScheduledPhase(phase, start, transition)
            phase, start = next_phase, transition
    raise AssertionError("a schedule has a weekday, and finitely many holidays")


def _find_trading_days(schedule: Schedule, day: int, step: int) -> Iterator[int]:
    """Yield the trading days from `day` on: forwards if `step` is 1, or backwards if it is -1.

    A day is a number of days since 1970-01-01.
    """
    holidays = frozenset(schedule.holidays)
    while True:
        if (day + _FIRST_WEEKDAY) % 7 in schedule.weekdays and to_date_number(day) not in holidays:
            yield day
        day += step

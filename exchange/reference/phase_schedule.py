"""Finds the scheduled trading phase at a time (docs/members/rules.md, the schedule). Times are in nanoseconds UTC."""

from collections.abc import Iterator
from typing import NamedTuple

from ordinal.exchange.records.trading.phases import Schedule, TradingPhase
from ordinal.exchange.reference.trading_calendar import to_date_number

_SECOND = 1_000_000_000
_DAY_S = 86_400
_FIRST_WEEKDAY = 3
"""1970-01-01 was a Thursday."""


class Period(NamedTuple):
    """A scheduled phase with the times of the transitions that begin and end it."""

    phase: TradingPhase
    start: int
    end: int


def find_period(schedule: Schedule, time: int) -> Period:
    """Return the period that contains a time. Of several transitions at the same time, the last applies."""
    today = time // _SECOND // _DAY_S
    # An offset is less than a day, so all transitions of the day before yesterday have passed.
    first_day = next(_find_trading_days(schedule, today - 2, -1))
    phase, start = TradingPhase.CLOSED, 0
    for day in _find_trading_days(schedule, first_day, 1):
        for time_of_day, next_phase in schedule.transitions:
            transition = schedule.zone.to_utc(day * _DAY_S + time_of_day) * _SECOND
            if transition > time:
                return Period(phase, start, transition)
            phase, start = next_phase, transition
    raise AssertionError("a schedule has a weekday, and finitely many holidays")


def _find_trading_days(schedule: Schedule, day: int, step: int) -> Iterator[int]:
    """Yield the trading days from `day` on, forwards or backwards. A day is a number of days since 1970-01-01."""
    holidays = frozenset(schedule.holidays)
    while True:
        if (day + _FIRST_WEEKDAY) % 7 in schedule.weekdays and to_date_number(day) not in holidays:
            yield day
        day += step

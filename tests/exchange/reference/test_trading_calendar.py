"""Trading days in real time zones, across daylight saving time and changes of the day end."""

from datetime import UTC, date, datetime, timedelta
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from exchange.matching.trading_day import TradingDay
from exchange.records.codec import encode
from exchange.records.kinds import Kind
from exchange.records.trading.phases import ZoneOffsets
from exchange.records.trading.reference_data import CalendarSet, decode_reference_data
from exchange.reference.trading_calendar import TradingCalendar, to_date_number
from exchange.runtime.times import DAY_NS
from ordinal.config.time_zones import resolve_offsets
from tests.kit.records import calendar_set

HOUR = DAY_NS // 24
EPOCH = date(1970, 1, 1)


def at(text: str) -> int:
    return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()) * 10**9


def record(day_end: str, zone: str, initial: bool = False) -> CalendarSet:
    """Use the offsets of past years, which no update of the time zone database changes."""
    offsets = resolve_offsets(zone, at("2024-01-01") // 10**9, at("2025-01-01") // 10**9)
    return calendar_set(int(day_end[:2]) * 3600 + int(day_end[3:]) * 60, offsets, initial)


def list_ends(calendar: TradingCalendar, first: str, count: int) -> list[str]:
    """Return the ends of consecutive trading days, in UTC."""
    day = (date.fromisoformat(first) - EPOCH).days
    ends = [calendar.find_span(day + number)[1] for number in range(count)]
    return [f"{datetime.fromtimestamp(end // 10**9, UTC):%m-%d %H:%M}" for end in ends]


@pytest.mark.parametrize(
    ("day_end", "zone", "first", "ends"),
    [
        ("17:00", "America/New_York", "2024-03-09", ["03-09 22:00", "03-10 21:00", "03-11 21:00"]),
        ("17:00", "America/New_York", "2024-11-02", ["11-02 21:00", "11-03 22:00", "11-04 22:00"]),
        ("02:30", "America/New_York", "2024-03-09", ["03-09 07:30", "03-10 07:00", "03-11 06:30"]),
        ("01:30", "America/New_York", "2024-11-02", ["11-02 05:30", "11-03 05:30", "11-04 06:30"]),
        ("00:00", "America/Santiago", "2024-09-06", ["09-07 04:00", "09-08 04:00", "09-09 03:00"]),
        ("05:00", "Australia/Lord_Howe", "2024-04-06", ["04-05 18:00", "04-06 18:30", "04-07 18:30"]),
    ],
    ids=["23 hours", "25 hours", "skipped time", "repeated time", "skipped midnight", "half an hour"],
)
def test_days_end_at_the_local_time(day_end: str, zone: str, first: str, ends: list[str]) -> None:
    calendar = TradingCalendar()
    calendar.apply(record(day_end, zone, initial=True), at("2024-01-01"))
    assert list_ends(calendar, first, 3) == ends


@pytest.mark.parametrize(
    ("now", "day_end", "zone", "ends"),
    [
        ("06-03 12:00", "22:00", "UTC", ["06-03 22:00", "06-04 22:00", "06-05 22:00"]),
        ("06-03 12:00", "13:00", "UTC", ["06-03 13:00", "06-04 13:00", "06-05 13:00"]),
        ("06-03 12:00", "09:00", "UTC", ["06-03 17:00", "06-04 09:00", "06-05 09:00"]),
        ("06-03 18:00", "22:00", "UTC", ["06-03 17:00", "06-04 22:00", "06-05 22:00"]),
        ("06-03 18:00", "17:00", "America/New_York", ["06-03 17:00", "06-04 21:00", "06-05 21:00"]),
        ("06-03 16:00", "01:00", "Asia/Tokyo", ["06-03 17:00", "06-03 17:00", "06-04 16:00"]),
    ],
    ids=["later", "earlier", "already passed", "date has ended", "westward", "skipped date"],
)
def test_change_keeps_the_date_in_progress(now: str, day_end: str, zone: str, ends: list[str]) -> None:
    calendar = TradingCalendar()
    calendar.apply(record("17:00", "UTC", initial=True), at("2024-01-01"))
    calendar.apply(record(day_end, zone), at(f"2024-{now}"))
    assert list_ends(calendar, "2024-06-03", 3) == ends


def test_first_day_end_of_a_running_venue_keeps_earlier_dates() -> None:
    calendar = TradingCalendar()
    calendar.apply(record("17:00", "America/New_York"), at("2024-06-03 01:00"))
    assert EPOCH + timedelta(calendar.find_day(at("2024-06-01 23:00"))) == date(2024, 6, 1)
    assert list_ends(calendar, "2024-06-02", 2) == ["06-03 00:00", "06-03 21:00"]


@given(st.lists(st.tuples(st.integers(1, 30), st.integers(0, 23), st.integers(-12, 14)), min_size=1, max_size=6))
@settings(max_examples=50)
def test_orders_expire_exactly_when_the_date_advances(changes: list[tuple[int, int, int]]) -> None:
    calendar, day, now = TradingCalendar(), TradingDay(), at("2024-06-03")
    times, dates, expiries = [now], [calendar.find_day(now)], []
    for hours, day_end, offset in changes:
        change = calendar_set(day_end * 3600, ZoneOffsets("Zone", offset * 3600))
        calendar.apply(change, now)
        day.set(change, now)
        for _ in range(hours):
            times.append(now := now + HOUR)
            dates.append(calendar.find_day(now))
            expiries.append(day.roll_over(now))
    assert dates == sorted(dates) == [calendar.find_day(time) for time in times]
    assert expiries == [earlier < later for earlier, later in pairwise(dates)]
    for time, number in zip(times, dates, strict=True):
        start, end = calendar.find_span(number)
        assert start <= time < end


def test_unordered_transitions_are_malformed() -> None:
    payloads = (encode((Kind.CALENDAR_SET, {}, ("Zone", 0, ((10, 60), (time, 0))))) for time in (11, 10))
    assert [decode_reference_data(payload) is None for payload in payloads] == [False, True]


def test_date_numbers_follow_the_gregorian_calendar() -> None:
    """The range includes the leap day of 2000, and 2100, which has none."""
    for day in range(-10, 50_000):
        expected = date(1970, 1, 1) + timedelta(day)
        assert to_date_number(day) == expected.year * 10_000 + expected.month * 100 + expected.day


def test_change_in_a_false_future_applies_from_the_time_that_was_set_back() -> None:
    calendar, day = TradingCalendar(), TradingDay()
    for record, now in (
        (calendar_set(22 * 3600, ZoneOffsets("UTC", 0), True), 0),
        (calendar_set(17 * 3600, ZoneOffsets("UTC", 0), False), 5 * DAY_NS),
    ):
        calendar.apply(record, now)
        day.set(record, now)
    calendar.set_back(DAY_NS + HOUR)
    day.set_back(DAY_NS + HOUR)
    assert (day.find_date(DAY_NS + HOUR), day.next_end) == (19700102, DAY_NS + 17 * HOUR)
    assert calendar.find_span(1) == (22 * HOUR, DAY_NS + 17 * HOUR)

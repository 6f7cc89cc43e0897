"""Sequence reset schedules, including daylight saving transitions."""

import sys
import zoneinfo
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gateway.sessions.reset_schedule import ResetSchedule, ScheduledResets

_A_DAY = 86_400


def seconds(text: str) -> int:
    return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp())


def shown(instant: int) -> str:
    return datetime.fromtimestamp(instant, UTC).strftime("%Y-%m-%d %H:%M")


def around(schedule: str, now: str) -> tuple[str, str]:
    last, following = ResetSchedule.parse(schedule).around(seconds(now))
    return shown(last), shown(following)


@pytest.mark.parametrize(
    ("schedule", "now", "last", "following"),
    [
        ("daily 17:00 UTC", "2026-01-05 16:59:59", "2026-01-04 17:00", "2026-01-05 17:00"),
        ("daily 17:00 UTC", "2026-01-05 17:00:00", "2026-01-05 17:00", "2026-01-06 17:00"),
        ("sunday 17:00 America/New_York", "2026-01-04 21:59:59", "2025-12-28 22:00", "2026-01-04 22:00"),
        ("sunday 17:00 America/New_York", "2026-01-05 09:00:00", "2026-01-04 22:00", "2026-01-11 22:00"),
        # The start and the end of daylight saving time in New York.
        ("daily 17:00 America/New_York", "2026-03-08 12:00:00", "2026-03-07 22:00", "2026-03-08 21:00"),
        ("daily 17:00 America/New_York", "2026-11-01 12:00:00", "2026-10-31 21:00", "2026-11-01 22:00"),
        # The skipped 02:30 becomes 03:30. The repeated 01:30 means its first occurrence.
        ("daily 02:30 America/New_York", "2026-03-08 09:00:00", "2026-03-08 07:30", "2026-03-09 06:30"),
        ("daily 01:30 America/New_York", "2026-11-01 06:45:00", "2026-11-01 05:30", "2026-11-02 06:30"),
        # Clocks were set back over midnight, so midnight has already occurred once.
        ("daily 00:00 America/St_Johns", "2010-11-07 02:45:00", "2010-11-07 02:30", "2010-11-08 03:30"),
    ],
)
def test_schedule_uses_local_time(schedule: str, now: str, last: str, following: str) -> None:
    assert around(schedule, now) == (last, following)


@given(
    st.sampled_from(["America/New_York", "Australia/Lord_Howe", "Europe/London", "Asia/Tehran", "UTC"]),
    st.integers(0, 1439),
    st.integers(1_500_000_000, 1_900_000_000),
)
def test_every_day_has_one_reset_despite_clock_changes(zone: str, minute: int, now: int) -> None:
    schedule = ResetSchedule.parse(f"daily {minute // 60:02}:{minute % 60:02} {zone}")
    last, following = schedule.around(now)
    assert last <= now < following
    assert schedule.around(last) == schedule.around(following - 1) == (last, following)
    assert abs(following - last - _A_DAY) <= 3_600


def test_new_schedule_is_not_retroactive_and_earlier_resets_stay_due() -> None:
    resets = ScheduledResets()
    assert resets.last(seconds("2026-01-05 12:00")) == 0
    resets.set("daily 09:00 UTC", seconds("2026-01-05 12:00"))
    assert resets.last(seconds("2026-01-06 08:59")) == 0
    assert shown(resets.last(seconds("2026-01-06 09:00"))) == "2026-01-06 09:00"
    resets.set("daily 07:00 UTC", seconds("2026-01-06 12:00"))
    assert shown(resets.last(seconds("2026-01-07 06:59"))) == "2026-01-06 09:00"
    assert shown(resets.last(seconds("2026-01-07 07:00"))) == "2026-01-07 07:00"
    resets.set("", seconds("2026-01-07 12:00"))
    assert shown(resets.last(seconds("2026-02-01 12:00"))) == "2026-01-07 07:00"


@pytest.mark.parametrize(
    "text", ["", "17:00", "daily 24:00 UTC", "daily 17:00", "Daily 17:00 UTC", "daily 17:00 America/New York"]
)
def test_invalid_schedule_error_describes_the_format(text: str) -> None:
    with pytest.raises(ValueError, match=r'^"daily" or a weekday, a time of day and a time zone, such as '):
        ResetSchedule.parse(text)


@pytest.mark.parametrize("zone", ["America/Newyork", "America", "/etc/passwd"])
def test_unknown_time_zone_is_rejected(zone: str) -> None:
    with pytest.raises(ValueError, match=r"^an IANA time zone name, such as America/New_York or UTC$"):
        ResetSchedule.parse(f"daily 17:00 {zone}")


def test_missing_time_zone_data_error_names_the_package(monkeypatch: pytest.MonkeyPatch) -> None:
    for package in ("tzdata", "tzdata.zoneinfo.Europe"):
        monkeypatch.setitem(sys.modules, package, None)
    zoneinfo.reset_tzpath(to=())
    try:
        with pytest.raises(ValueError, match=r"^an installed time zone, but this system has none: pip install tzdata$"):
            ResetSchedule.parse("daily 17:00 Europe/Vaduz")
    finally:
        zoneinfo.reset_tzpath()


def test_reset_in_a_false_future_does_not_hide_the_following_ones() -> None:
    resets = ScheduledResets()
    resets.set("daily 17:00 UTC", seconds("2026-01-05 09:00:00"))
    applied = resets.last(seconds("2026-01-08 18:00:00"))
    resets.set_back(seconds("2026-01-05 18:00:00"), 3 * _A_DAY)
    is_due = [resets.last(seconds(now)) > applied for now in ("2026-01-06 16:59:59", "2026-01-06 17:00:00")]
    assert is_due == [False, True]


def test_schedule_that_is_set_at_its_own_time_first_applies_on_the_next_day() -> None:
    resets = ScheduledResets()
    resets.set("daily 17:00 UTC", seconds("2026-01-05 17:00"))
    assert resets.last(seconds("2026-01-06 16:59:59")) == 0
    assert shown(resets.last(seconds("2026-01-06 17:00"))) == "2026-01-06 17:00"

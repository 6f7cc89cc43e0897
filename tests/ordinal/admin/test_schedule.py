"""How a start and a reload publish `[schedule]`."""

from dataclasses import replace
from pathlib import Path

import pytest

from ordinal.admin.plan import plan_reference_data
from ordinal.admin.published import PublishedData
from ordinal.admin.reference_data import plan_start
from ordinal.config.loader import load_venue
from ordinal.config.venue import Venue
from ordinal.errors import ConfigError
from ordinal.exchange.records.trading.phases import UTC, Schedule
from ordinal.exchange.records.trading.reference_data import InstrumentAdded, RefdataRecord, ScheduleSet
from tests.kit.configs import write_demo

NOW = 1_704_067_200
TABLE = """
[schedule]
opening_auction = "09:00"
continuous = "09:30:15"
close = "16:00"
weekdays = ["Sun", "Mon"]
holidays = ["2027-12-25", 2027-01-01]
"""


def plan_first_start(venue: Venue) -> dict[str, list[RefdataRecord]]:
    empty = PublishedData({"sym-1": [], "sym-2": []})
    return plan_reference_data(venue, empty, NOW, changes_market=False).records


def test_start_publishes_the_schedule_once_and_before_the_instruments(tmp_path: Path) -> None:
    venue = load_venue(write_demo(tmp_path, append=TABLE))
    records = plan_first_start(venue)
    for each in records.values():
        first = next(record for record in each if isinstance(record, ScheduleSet | InstrumentAdded))
        assert first == ScheduleSet(Schedule(32_400, 34_215, None, 57_600, UTC, (0, 6), (20270101, 20271225)))
    assert plan_start(venue, PublishedData(records)).records == {"sym-1": [], "sym-2": []}


def test_only_a_reload_changes_or_removes_the_schedule(tmp_path: Path) -> None:
    published = PublishedData(plan_first_start(load_venue(write_demo(tmp_path, append=TABLE))))
    venue = load_venue(write_demo(tmp_path, append=TABLE.replace("16:00", "17:00")))
    with pytest.raises(ConfigError, match=r'schedule\.close: changed to "17:00", but the published value is "16:00"'):
        plan_start(venue, published)
    assert plan_start(venue, published, defer_changes=True).records["sym-1"] == []
    plan = plan_reference_data(venue, published, NOW)
    assert [*map(str, plan.market_changes)] == ['schedule.close: "16:00" -> "17:00"']
    assert [type(record) for record in plan.records["sym-2"]] == [ScheduleSet]
    removal = plan_reference_data(replace(venue, schedule=None), published, NOW, "ana")
    assert removal.records["sym-1"] == [ScheduleSet(None, "ana")]


def test_start_renews_offsets_that_run_out(tmp_path: Path) -> None:
    venue = replace(load_venue(write_demo(tmp_path, append=TABLE)), time_zone="Europe/Berlin")
    plan = plan_reference_data(venue, PublishedData(plan_first_start(venue)), NOW + 400_000_000, changes_market=False)
    assert [type(record).__name__ for record in plan.records["sym-1"]] == ["CalendarSet", "ScheduleSet"]


@pytest.mark.parametrize("day_end", ["16:00", "15:55"])
def test_day_end_at_the_close_or_in_the_closing_auction_is_rejected(tmp_path: Path, day_end: str) -> None:
    table = TABLE.replace("close =", 'closing_auction = "15:50"\nclose =')
    with pytest.raises(ConfigError) as raised:
        load_venue(write_demo(tmp_path, ('day_end = "00:00"', f'day_end = "{day_end}"'), append=table))
    assert raised.value.lines[0].endswith(
        f'venue.day_end: "{day_end}" would give the closing trades the next trade date; '
        'allowed: a time after schedule.close ("16:00")'
    )
    load_venue(write_demo(tmp_path, ('day_end = "00:00"', 'day_end = "16:01"'), append=table))


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ("16:00", "09:00", 'schedule.close: "09:00" is not allowed; allowed: a time after continuous ("09:30:15")'),
        ("12-25", "02-30", 'schedule.holidays: "2027-02-30" is not allowed; allowed: up to 500 dates'),
        ("Sun", "Sunday", 'schedule.weekdays: "Sunday" is not allowed; allowed: one or more of ["Mon", '),
    ],
)
def test_invalid_schedule_is_rejected(tmp_path: Path, old: str, new: str, error: str) -> None:
    with pytest.raises(ConfigError) as raised:
        load_venue(write_demo(tmp_path, append=TABLE.replace(old, new)))
    assert error in raised.value.lines[0]

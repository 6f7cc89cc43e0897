"""When a start or reload publishes a calendar record."""

from dataclasses import replace

from msgspec import structs

from ordinal.admin.day_end import build_calendar_record
from ordinal.config.loader import load_venue
from ordinal.exchange.records.trading.phases import UTC, ZoneOffsets
from ordinal.exchange.records.trading.reference_data import CalendarSet, InstrumentAdded
from tests.kit.configs import DEMO
from tests.kit.records import day_end_at

NOW = 1_704_067_200
"""2024-01-01, in seconds UTC."""
YEAR = 365 * 86_400
ALFA = InstrumentAdded("ALFA", (1, 2, 1, 0), 100)
IN_UTC = load_venue(DEMO)
IN_NEW_YORK = replace(IN_UTC, day_end=17 * 3600, time_zone="America/New_York")


def test_utc_venue_needs_no_offsets() -> None:
    assert build_calendar_record(IN_UTC, [], NOW) == day_end_at(0)
    assert build_calendar_record(IN_UTC, [day_end_at(0), ALFA], NOW + 50 * YEAR) is None
    assert build_calendar_record(replace(IN_UTC, day_end=None), [ALFA], NOW) is None


def test_day_end_can_be_added_and_removed() -> None:
    assert build_calendar_record(IN_UTC, [ALFA], NOW, "jo", "why") == CalendarSet(0, UTC, False, "jo", "why")
    assert build_calendar_record(replace(IN_UTC, day_end=None), [day_end_at(0), ALFA], NOW) == CalendarSet(None, UTC)


def test_offsets_are_renewed_if_the_database_differs_or_they_run_out() -> None:
    record = build_calendar_record(IN_NEW_YORK, [], NOW)
    assert isinstance(record, CalendarSet)
    assert (record.initial, record.zone.first_offset) == (True, -18_000)
    assert record.zone.transitions[:2] == ((1_710_054_000, -14_400), (1_730_613_600, -18_000))
    assert build_calendar_record(IN_NEW_YORK, [record, ALFA], NOW + 9 * YEAR) is None
    for transitions in (record.zone.transitions[:2], record.zone.transitions[1:]):
        outdated = structs.replace(record, zone=ZoneOffsets("America/New_York", -18_000, transitions))
        assert build_calendar_record(IN_NEW_YORK, [outdated, ALFA], NOW) == structs.replace(record, initial=False)

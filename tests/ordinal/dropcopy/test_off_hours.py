"""Outside the venue's hours, a quiet feed keeps the order gate closed, but raises no alert."""

from dataclasses import replace
from datetime import datetime

import pytest

from ordinal.dropcopy.config import to_nanoseconds
from ordinal.dropcopy.endpoints import render_metrics
from ordinal.dropcopy.health import ConsumerFacts, Facts, OpenHole, SourceFacts, assess_health
from tests.ordinal.dropcopy.rig import make_config

STOCKS = {"open": "09:30", "close": "16:00", "time_zone": "America/New_York", "holidays": ["2026-01-19"]}
FUTURES = {"open": "17:00", "close": "16:00", "time_zone": "America/Chicago", "holidays": ["2026-12-25"]}
EVENINGS = {"open": "18:00", "close": "00:00", "time_zone": "UTC"}
NIGHT = "2026-01-05T22:00-05:00"


def at(time):
    return to_nanoseconds(datetime.fromisoformat(time))


def is_excused(time, hours=STOCKS, *, holes=(), stop_code=None, profile=None, **changes):
    now = at(time)
    source = SourceFacts(9, now, connected=True, recovering=False, in_sync_at=now, current_at=None, reason=None)
    facts = Facts(replace(source, **changes), (ConsumerFacts("trades", 9, now, stop_code=stop_code),), holes)
    config = make_config(profile={"name": "generic", **(profile or {})}, monitoring={"venue_hours": hours})
    health = assess_health(facts, config, now)
    assert not health.is_ready
    return "ordinal_dropcopy_off_hours 1.0" in render_metrics(health).decode()


@pytest.mark.parametrize(
    ("hours", "time", "expected"),
    [
        (None, NIGHT, False),
        (STOCKS, "2026-01-05T09:29-05:00", True),
        (STOCKS, "2026-01-05T09:30-05:00", False),
        (STOCKS, "2026-01-05T15:59-05:00", False),
        (STOCKS, "2026-01-05T16:00-05:00", True),
        (STOCKS, "2026-01-10T12:00-05:00", True),  # Saturday
        (STOCKS, "2026-01-19T12:00-05:00", True),
        (STOCKS, "2026-03-09T09:30-04:00", False),  # after the change to daylight saving time
        (FUTURES, "2026-01-04T16:59-06:00", True),  # Sunday
        (FUTURES, "2026-01-04T17:00-06:00", False),
        (FUTURES, "2026-01-05T16:30-06:00", True),
        (FUTURES, "2026-01-09T18:00-06:00", True),  # Friday
        (FUTURES, "2026-12-24T18:00-06:00", True),
        (EVENINGS, "2026-01-09T23:59Z", False),  # Friday
        (EVENINGS, "2026-01-10T00:00Z", True),
    ],
)
def test_a_quiet_feed_is_excused_only_outside_the_hours(hours, time, expected):
    assert is_excused(time, hours) == expected


@pytest.mark.parametrize(("time", "expected"), [("15:59", False), ("16:30", True), ("17:00", False)])
def test_a_no_trading_period_needs_no_hours(time, expected):
    profile = {
        "reset": {"time": "16:00", "time_zone": "UTC"},
        "no_trading_until": {"time": "17:00", "time_zone": "UTC"},
    }
    assert is_excused(f"2026-01-05T{time}Z", None, profile=profile, connected=False) == expected


@pytest.mark.parametrize(("lost_at", "expected"), [("15:30", False), ("15:59", True), ("20:00", True)])
def test_a_session_that_was_lost_during_trading_is_not_excused(lost_at, expected):
    assert is_excused(NIGHT, connected=False, in_sync_at=at(f"2026-01-05T{lost_at}-05:00")) == expected


@pytest.mark.parametrize(
    "fault",
    [
        {"updated_at": None},
        {"stop_code": "UNREADABLE_MESSAGE"},
        {"connected": False, "recovering": True},
        {"connected": False, "holes": (OpenHole(id=1, position=10, kind="gap_fill", detected_at=1, detail=""),)},
    ],
)
def test_a_fault_is_never_excused(fault):
    assert not is_excused(NIGHT, **fault)

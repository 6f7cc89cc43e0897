"""The scheduled phase across weekends, holidays and daylight saving time."""

from datetime import datetime

import pytest
from msgspec import structs

from exchange.records.trading.phases import Schedule, ZoneOffsets
from exchange.reference.trading_calendar import find_period

HOUR = 3600


def at(text: str) -> int:
    return int(datetime.fromisoformat(f"2025-{text}Z").timestamp()) * 10**9


NEW_YORK = ZoneOffsets("America/New_York", -5 * HOUR, ((at("03-09 07:00") // 10**9, -4 * HOUR),))
STOCKS = Schedule(
    opening_auction=9 * HOUR,
    continuous=10 * HOUR,
    closing_auction=15 * HOUR,
    close=16 * HOUR,
    zone=NEW_YORK,
    holidays=(20250311, 20250312),
)
SKIPPED_AUCTION = Schedule(
    opening_auction=2 * HOUR, continuous=3 * HOUR, closing_auction=None, close=23 * HOUR, zone=NEW_YORK, weekdays=(6,)
)
AUCKLAND = structs.replace(STOCKS, zone=ZoneOffsets("Pacific/Auckland", 13 * HOUR))


@pytest.mark.parametrize(
    ("schedule", "phase", "start", "end"),
    [
        (STOCKS, "OPENING_AUCTION", "03-07 14:00", "03-07 15:00"),
        (STOCKS, "CONTINUOUS", "03-07 15:00", "03-07 20:00"),
        (STOCKS, "CLOSING_AUCTION", "03-07 20:00", "03-07 21:00"),
        (STOCKS, "CLOSED", "03-07 21:00", "03-10 13:00"),
        (STOCKS, "CLOSED", "03-10 20:00", "03-13 13:00"),
        (SKIPPED_AUCTION, "CLOSED", "03-03 04:00", "03-09 07:00"),
        (SKIPPED_AUCTION, "CONTINUOUS", "03-09 07:00", "03-10 03:00"),
        (AUCKLAND, "CONTINUOUS", "03-09 21:00", "03-10 02:00"),
    ],
)
def test_period_includes_its_start_but_not_its_end(schedule: Schedule, phase: str, start: str, end: str) -> None:
    for time in (at(start), at(end) - 1):
        period = find_period(schedule, time)
        assert (period.phase.name, period.start, period.end) == (phase, at(start), at(end))

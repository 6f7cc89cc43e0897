"""A trade date ends when the member says."""

from datetime import date, datetime

import pytest

from ordinal.dropcopy.config import to_nanoseconds
from tests.ordinal.dropcopy.rig import make_config


@pytest.mark.parametrize(
    ("booking", "day", "start", "end"),
    [
        ({}, "2026-01-05", "2026-01-05T00:00", "2026-01-06T00:00"),
        ({"time_zone": "Asia/Tokyo"}, "2026-01-05", "2026-01-04T15:00", "2026-01-05T15:00"),
        ({"day_end": "17:00", "time_zone": "America/New_York"}, "2026-01-05", "2026-01-04T22:00", "2026-01-05T22:00"),
        ({"day_end": "17:00", "time_zone": "America/New_York"}, "2026-03-08", "2026-03-07T22:00", "2026-03-08T21:00"),
        # The clocks skip the first of these times, and repeat the second.
        ({"day_end": "02:30", "time_zone": "America/New_York"}, "2026-03-08", "2026-03-07T07:30", "2026-03-08T07:00"),
        ({"day_end": "01:30", "time_zone": "America/New_York"}, "2026-11-01", "2026-10-31T05:30", "2026-11-01T05:30"),
    ],
)
def test_period_of_a_trade_date(booking, day, start, end):
    dates, day = make_config(booking=booking).booking.trade_dates, date.fromisoformat(day)
    start, end = (to_nanoseconds(datetime.fromisoformat(f"{text}Z")) for text in (start, end))
    assert dates.find_period(day) == (start, end)
    assert [(dates.find_date(time) - day).days for time in (start - 1, start, end - 1, end)] == [-1, 0, 0, 1]

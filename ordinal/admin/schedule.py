"""Converts the config's `[schedule]` to a record, and compares it with the published one."""

import json

from msgspec import structs

from ordinal.admin.day_end import offsets_agree, resolve_venue_offsets
from ordinal.config.tables import SCHEDULE_TIMES, WEEKDAYS, time_of_day_text
from ordinal.config.venue import Venue
from ordinal.exchange.records.trading.phases import Schedule

_ABSENT = "none"


def build_schedule(venue: Venue, now: int) -> Schedule | None:
    """Return the configured schedule, if any, with the time zone's offsets from `now`, in seconds UTC."""
    if (table := venue.schedule) is None:
        return None
    times = table.times
    return Schedule(
        opening_auction=times.get("opening_auction"),
        continuous=times["continuous"],
        closing_auction=times.get("closing_auction"),
        close=times["close"],
        zone=resolve_venue_offsets(venue, now),
        weekdays=tuple(number for number, name in enumerate(WEEKDAYS) if name in table.weekdays),
        holidays=tuple(sorted({day.year * 10_000 + day.month * 100 + day.day for day in table.holidays})),
    )


def is_in_force(published: Schedule | None, configured: Schedule | None, now: int) -> bool:
    """Return whether the published schedule needs no update at `now`, in seconds UTC."""
    if published is None or configured is None:
        return published is configured
    same_settings = structs.replace(published, zone=configured.zone) == configured
    return same_settings and offsets_agree(published.zone, configured.zone, now)


def find_schedule_changes(published: Schedule | None, configured: Schedule | None) -> list[tuple[str, str, str]]:
    """Return the key, the published value and the configured value of each setting that differs, in config syntax."""
    old, new = _format_settings(published), _format_settings(configured)
    values = ((f"schedule.{key}", old.get(key, _ABSENT), new.get(key, _ABSENT)) for key in old | new)
    return [(key, before, after) for key, before, after in values if before != after]


def _format_settings(schedule: Schedule | None) -> dict[str, str]:
    if schedule is None:
        return {}
    times = {key: time_of_day_text(time) for key in SCHEDULE_TIMES if (time := getattr(schedule, key)) is not None}
    days = {
        "weekdays": [WEEKDAYS[number] for number in schedule.weekdays],
        "holidays": [f"{day // 10_000:04}-{day // 100 % 100:02}-{day % 100:02}" for day in schedule.holidays],
    }
    return {key: json.dumps(value) for key, value in (times | days).items() if value}

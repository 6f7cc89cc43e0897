"""Builds the record that brings a symbol partition's trading calendar in line with the config (decision 82)."""

from collections.abc import Iterable, Sequence

from ordinal.config.tables import time_of_day_text
from ordinal.config.time_zones import resolve_offsets
from ordinal.config.venue import Venue
from ordinal.exchange.records.trading.phases import UTC, ZoneOffsets
from ordinal.exchange.records.trading.reference_data import (
    CONFIG,
    CalendarSet,
    InstrumentAdded,
    RefdataRecord,
)

_DAY_S = 86_400
_PUBLISHED_S = 20 * 365 * _DAY_S
"""How far ahead a record holds offsets."""
_CHECKED_S = 10 * 365 * _DAY_S
"""How far ahead the published offsets must agree with the time zone database."""


def build_calendar_record(
    venue: Venue, published: Sequence[RefdataRecord], now: int, who: str = CONFIG, why: str = ""
) -> CalendarSet | None:
    """Return the record to publish after a partition's `published` records, or None if the config is in force.

    A record is also due if the published offsets run out or differ from the time zone database. `now` is in seconds
    UTC. In a new partition, publish the record before the instruments.
    """
    time_of_day, zone = _find_in_force(published)
    offsets = resolve_venue_offsets(venue, now)
    if time_of_day == venue.day_end and offsets_agree(zone, offsets, now):
        return None
    initial = not any(isinstance(record, InstrumentAdded | CalendarSet) for record in published)
    return CalendarSet(venue.day_end, offsets, initial, who, why)


def resolve_venue_offsets(venue: Venue, now: int) -> ZoneOffsets:
    """Return the offsets of the venue's time zone for a record that is published at `now`, in seconds UTC."""
    # The day in progress may have had its new end up to two days ago.
    return resolve_offsets(venue.time_zone, now - 3 * _DAY_S, now + _PUBLISHED_S)


def offsets_agree(published: ZoneOffsets, resolved: ZoneOffsets, now: int) -> bool:
    """Return whether published offsets are still correct for long enough after `now`, in seconds UTC."""
    return published.between(now, now + _CHECKED_S) == resolved.between(now, now + _CHECKED_S)


def find_calendar_changes(venue: Venue, published: Iterable[RefdataRecord]) -> list[tuple[str, str, str]]:
    """Return the key, the published value and the configured value of each setting that differs, in config syntax."""
    time_of_day, zone = _find_in_force(published)
    settings = (
        ("venue.day_end", _format_day_end(time_of_day), _format_day_end(venue.day_end)),
        ("venue.time_zone", f'"{zone.name}"', f'"{venue.time_zone}"'),
    )
    return [(key, old, new) for key, old, new in settings if old != new]


def _find_in_force(published: Iterable[RefdataRecord]) -> tuple[int | None, ZoneOffsets]:
    records = [record for record in published if isinstance(record, CalendarSet)]
    if not records:
        return None, UTC
    return records[-1].time_of_day, records[-1].zone


def _format_day_end(time_of_day: int | None) -> str:
    return "none" if time_of_day is None else f'"{time_of_day_text(time_of_day)}"'

"""Resolves an IANA time zone to the offsets that records carry (decision 82)."""

from bisect import bisect_left
from datetime import datetime

from exchange.records.trading.phases import UTC, ZoneOffsets
from exchange.runtime.times import DAY_S, UtcSeconds
from gateway.sessions.reset_schedule import load_zone

_PUBLISHED_S = 20 * 365 * DAY_S
"""How far into the future a calendar record lists the time zone's offsets."""
_CHECKED_S = 10 * 365 * DAY_S
"""How far into the future the published offsets must agree with the time zone database, or else they are renewed."""


def resolve_future_offsets(name: str, now: UtcSeconds) -> ZoneOffsets:
    """Return a zone's offsets for a record that is published at `now`, in seconds UTC. See `resolve_offsets`."""
    # Start three days back, because a new calendar can put the end of the current trading day up to two days ago.
    return resolve_offsets(name, now - 3 * DAY_S, now + _PUBLISHED_S)


def offsets_agree(published: ZoneOffsets, resolved: ZoneOffsets, now: UtcSeconds) -> bool:
    """Return whether published offsets are still correct for long enough after `now`, in seconds UTC."""
    return published.between(now, now + _CHECKED_S) == resolved.between(now, now + _CHECKED_S)


def resolve_offsets(name: str, start: int, end: int) -> ZoneOffsets:
    """Read a zone's offsets from `start` to `end`, in seconds UTC. Raises ValueError for an unknown zone."""
    if name == UTC.name:
        return UTC
    zone = load_zone(name)

    def offset_at(time: UtcSeconds) -> int:
        offset = datetime.fromtimestamp(time, zone).utcoffset()
        assert offset is not None
        return int(offset.total_seconds())

    # `zoneinfo` does not list transitions, so compare consecutive days. No zone changes twice within a day.
    transitions = []
    previous = offset_at(start)
    for day in range(start, end, DAY_S):
        seconds = range(day, min(day + DAY_S, end) + 1)
        if (offset := offset_at(seconds[-1])) != previous:
            transitions.append((seconds[bisect_left(seconds, True, key=lambda it: offset_at(it) == offset)], offset))
            previous = offset
    return ZoneOffsets(name, offset_at(start), tuple(transitions))

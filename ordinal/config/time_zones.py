"""Resolves an IANA time zone to the offsets that records carry (decision 82)."""

from bisect import bisect_left
from datetime import datetime

from ordinal.exchange.records.trading.phases import UTC, ZoneOffsets
from ordinal.gateway.sessions.reset_schedule import load_zone

_DAY_S = 86_400


def resolve_offsets(name: str, start: int, end: int) -> ZoneOffsets:
    """Read a zone's offsets from `start` to `end`, in seconds UTC. Raises ValueError for an unknown zone."""
    if name == UTC.name:
        return UTC
    zone = load_zone(name)

    def offset_at(time: int) -> int:
        offset = datetime.fromtimestamp(time, zone).utcoffset()
        assert offset is not None
        return int(offset.total_seconds())

    # `zoneinfo` does not list transitions, so compare consecutive days. No zone changes twice within a day.
    transitions = []
    previous = offset_at(start)
    for day in range(start, end, _DAY_S):
        seconds = range(day, min(day + _DAY_S, end) + 1)
        if (offset := offset_at(seconds[-1])) != previous:
            transitions.append((seconds[bisect_left(seconds, True, key=lambda it: offset_at(it) == offset)], offset))
            previous = offset
    return ZoneOffsets(name, offset_at(start), tuple(transitions))

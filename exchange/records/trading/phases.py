"""Trading phases, the schedule that selects them, and its time zone (docs/reference/rules.md, trading phases).

Records store a zone's UTC offsets, because decoders never read the time zone database (decision 82).
"""

from enum import IntEnum
from itertools import pairwise
from typing import Annotated

import msgspec

from exchange.runtime.times import UtcSeconds

_Offset = Annotated[int, msgspec.Meta(gt=-86_400, lt=86_400)]
_Seconds = Annotated[UtcSeconds, msgspec.Meta(ge=0, le=2**33)]

_TimeOfDay = Annotated[int, msgspec.Meta(ge=0, le=86_399)]
_Weekday = Annotated[int, msgspec.Meta(ge=0, le=6)]


class ZoneOffsets(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """A time zone's IANA name and its offsets, in seconds east of UTC.

    `transitions` holds (time in seconds UTC, offset from then on), in ascending order. `first_offset` applies before
    the first transition, and the last offset applies indefinitely.
    """

    name: str
    first_offset: _Offset = 0
    transitions: tuple[tuple[_Seconds, _Offset], ...] = ()

    def __post_init__(self) -> None:
        if any(earlier >= later for (earlier, _), (later, _) in pairwise(self.transitions)):
            raise ValueError("transitions must be in ascending order")

    def to_utc(self, local: int) -> UtcSeconds:
        """Convert a local time to UTC. Both are in seconds since 1970.

        When the clocks go back, some local times occur twice. Such a time is converted to its first occurrence. When
        the clocks go forward, some local times do not occur. Such a time is converted to the moment of the change.
        """
        time = local - self.first_offset
        for transition, offset in self.transitions:
            if time < transition:
                break
            time = max(transition, local - offset)
        return time

    def between(self, start: UtcSeconds, end: UtcSeconds) -> ZoneOffsets:
        """Return the offsets from `start` to `end` inclusive."""
        earlier = [offset for time, offset in self.transitions if time <= start]
        transitions = tuple((time, offset) for time, offset in self.transitions if start < time <= end)
        return ZoneOffsets(self.name, earlier[-1] if earlier else self.first_offset, transitions)


UTC = ZoneOffsets("UTC")


class TradingPhase(IntEnum):
    """The trading state of an instrument. Values are persisted and never change meaning."""

    CONTINUOUS = 1
    """Orders match on arrival."""
    HALTED = 2
    """No order may enter the book. Resting orders may be reduced or canceled."""
    DELISTED = 3
    """The instrument is no longer listed in this partition, and has no orders."""
    CLOSED = 4
    """The market is closed, usually by the schedule. The same restrictions apply as in HALTED."""
    OPENING_AUCTION = 5
    REOPENING_AUCTION = 6
    CLOSING_AUCTION = 7
    VOLATILITY_AUCTION = 8
    """In the four auction phases, orders are collected without matching, and the book may be crossed."""

    @property
    def is_auction(self) -> bool:
        """Whether orders are collected for an uncross."""
        return self >= TradingPhase.OPENING_AUCTION


class Schedule(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """The times at which the phases begin, in seconds after midnight in `zone`.

    If an auction's time is None, the day has no such auction. The times apply on `weekdays` (0 is Monday), except on
    `holidays` (numbers of the form YYYYMMDD).
    """

    opening_auction: _TimeOfDay | None
    continuous: _TimeOfDay
    closing_auction: _TimeOfDay | None
    close: _TimeOfDay
    zone: ZoneOffsets
    weekdays: Annotated[tuple[_Weekday, ...], msgspec.Meta(min_length=1)] = (0, 1, 2, 3, 4)
    holidays: tuple[int, ...] = ()

    def __post_init__(self) -> None:
        if any(earlier >= later for (earlier, _), (later, _) in pairwise(self.transitions)):
            raise ValueError("the times must be in ascending order")

    @property
    def transitions(self) -> list[tuple[int, TradingPhase]]:
        """The time of day and the new phase of each transition."""
        transitions = (
            (self.opening_auction, TradingPhase.OPENING_AUCTION),
            (self.continuous, TradingPhase.CONTINUOUS),
            (self.closing_auction, TradingPhase.CLOSING_AUCTION),
            (self.close, TradingPhase.CLOSED),
        )
        return [(time, phase) for time, phase in transitions if time is not None]

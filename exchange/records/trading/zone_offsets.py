"""The UTC offsets of a time zone, as stored in records. Decoders never read the time zone database (decision 82)."""

from itertools import pairwise
from typing import Annotated

import msgspec

_Offset = Annotated[int, msgspec.Meta(gt=-86_400, lt=86_400)]
_Seconds = Annotated[int, msgspec.Meta(ge=0, le=2**33)]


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

    def to_utc(self, local: int) -> int:
        """Return the first time at which the zone's clocks show `local` or later. Both are seconds since 1970.

        A repeated local time therefore means its first occurrence, and a skipped one the moment of the transition.
        """
        time = local - self.first_offset
        for transition, offset in self.transitions:
            if time < transition:
                break
            time = max(transition, local - offset)
        return time

    def between(self, start: int, end: int) -> "ZoneOffsets":
        """Return the offsets from `start` to `end` inclusive, in seconds UTC."""
        earlier = [offset for time, offset in self.transitions if time <= start]
        transitions = tuple(each for each in self.transitions if start < each[0] <= end)
        return ZoneOffsets(self.name, earlier[-1] if earlier else self.first_offset, transitions)


UTC = ZoneOffsets("UTC")

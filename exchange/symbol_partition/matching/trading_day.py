"""Day orders expire at the first clock tick at or after the day's end (architecture, time and reference data)."""

import msgspec

_SECOND = 1_000_000_000
DAY = 86_400 * _SECOND
"""Nanoseconds."""


class TradingDay(msgspec.Struct, forbid_unknown_fields=True):
    """Tracks the end of the trading day. `next_end` is in nanoseconds UTC, or None until reference data sets it."""

    time_of_day: int | None = None
    """Seconds after midnight UTC."""
    next_end: int | None = None

    def set(self, time_of_day: int, now: int) -> None:
        """Set the end of day to `time_of_day`, starting with its first occurrence after `now`.

        An end of day that has passed but awaits its clock tick is kept, because its orders are already due to expire.
        """
        self.time_of_day = time_of_day
        if self.next_end is None or now < self.next_end:
            self.next_end = _end_after(time_of_day, now)

    def roll_over(self, now: int) -> bool:
        """Advance to the next trading day if a clock tick at `now` ends the current one. Return whether it does.

        A tick that is several days late causes a single rollover, which expires all Day orders.
        """
        if self.next_end is None or now < self.next_end:
            return False
        assert self.time_of_day is not None
        self.next_end = _end_after(self.time_of_day, now)
        return True


def _end_after(time_of_day: int, now: int) -> int:
    end = now // DAY * DAY + time_of_day * _SECOND
    return end if end > now else end + DAY

"""When Day orders end: at the first tick at or after each day's end (architecture, time and reference data)."""

_SECOND = 1_000_000_000
DAY = 86_400 * _SECOND
"""Nanoseconds."""


class TradingDay:
    """The next day's end. `next_end` in nanoseconds UTC; None, as long as reference data sets no day's end."""

    __slots__ = ("next_end", "time_of_day")

    def __init__(self) -> None:
        self.time_of_day: int | None = None
        """Seconds after midnight UTC."""
        self.next_end: int | None = None

    def set(self, time_of_day: int, now: int) -> None:
        """Days end at `time_of_day`, from the first one after `now` on.

        An end that has passed and waits for its tick is not taken back: its orders are overdue.
        """
        self.time_of_day = time_of_day
        if self.next_end is None or now < self.next_end:
            self.next_end = _end_after(time_of_day, now)

    def ends(self, now: int) -> bool:
        """Whether a tick at `now` is the first at or after a day's end; from then on the next end is the one after.

        A tick that comes days late ends one day: what lived through the others ended with it.
        """
        if self.next_end is None or now < self.next_end:
            return False
        assert self.time_of_day is not None
        self.next_end = _end_after(self.time_of_day, now)
        return True


def _end_after(time_of_day: int, now: int) -> int:
    end = now // DAY * DAY + time_of_day * _SECOND
    return end if end > now else end + DAY

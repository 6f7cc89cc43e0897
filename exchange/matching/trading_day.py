"""Tracks the trading day, at whose end Day orders expire (architecture, time and reference data)."""

import msgspec

from ordinal.exchange.records.trading.phases import UTC, ZoneOffsets
from ordinal.exchange.records.trading.reference_data import CalendarSet
from ordinal.exchange.reference.trading_calendar import DayRule, to_date_number


class TradingDay(msgspec.Struct, forbid_unknown_fields=True):
    """Tracks the end of the trading day. `next_end` is in nanoseconds UTC, or None if no day end is set.

    The other fields are those of the DayRule in force.
    """

    time_of_day: int | None = None
    next_end: int | None = None
    zone: ZoneOffsets = UTC
    carried: tuple[int, int] | None = None

    def set(self, record: CalendarSet, now: int) -> None:
        """Apply a calendar record sequenced at `now`.

        An end of day that has passed but was not applied yet is kept, because its orders are already due to expire.
        """
        self.time_of_day, self.zone, self.carried = self._rule.apply(record, now)
        if self.next_end is None or now < self.next_end:
            self._schedule(now)

    def set_back(self, now: int) -> None:
        """Return to the trading day that contains `now`, to which venue time was set back."""
        self.carried = None
        self._schedule(now)

    def roll_over(self, now: int) -> bool:
        """Advance to the next trading day if the current one has ended at `now`. Return whether it does.

        An outage of several days causes a single rollover, which expires all Day orders.
        """
        if self.next_end is None or now < self.next_end:
            return False
        self._schedule(now)
        return True

    def find_date(self, now: int) -> int:
        """Return the trading day that contains a time, as the number YYYYMMDD."""
        return to_date_number(self._rule.find_day(now)[0])

    def find_end(self, now: int) -> int:
        """Return the end of the trading day that contains a time. Without a day end, it is local midnight."""
        return self._rule.find_day(now)[1]

    @property
    def _rule(self) -> DayRule:
        return DayRule(self.time_of_day, self.zone, self.carried)

    def _schedule(self, now: int) -> None:
        self.next_end = None if self.time_of_day is None else self.find_end(now)

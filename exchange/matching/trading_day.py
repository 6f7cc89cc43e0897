"""Tracks the trading day, at whose end Day orders expire (architecture, time and reference data)."""

import msgspec

from exchange.records.trading.phases import UTC, ZoneOffsets
from exchange.records.trading.reference_data import CalendarSet
from exchange.reference.trading_calendar import DayRule, to_date_number
from exchange.runtime.times import UtcNs


class TradingDay(msgspec.Struct, forbid_unknown_fields=True):
    """Tracks the end of the trading day. `next_end` is None if no order ends with the day.

    `time_of_day`, `zone` and `carried` are those of the DayRule in force.
    """

    time_of_day: int | None = None
    next_end: UtcNs | None = None
    zone: ZoneOffsets = UTC
    carried: tuple[int, UtcNs] | None = None
    has_default_end: bool | msgspec.UnsetType = msgspec.UNSET
    """Whether orders end at midnight if no day end is set. Old snapshots lack this, so it is unset instead of false."""

    def set(self, record: CalendarSet, now: UtcNs) -> None:
        """Apply a calendar record sequenced at `now`.

        If `next_end` has already passed, leave it for `roll_over` to process. That day's orders are already due to
        expire, and the new calendar must not extend them.
        """
        self.time_of_day, self.zone, self.carried = self._rule.apply(record, now)
        if self.next_end is None or now < self.next_end:
            self._schedule(now)

    def set_default_end(self, has_default_end: bool, now: UtcNs) -> None:
        """Say whether orders end at midnight if no day end is set. As in `set`, an end that has passed stays due."""
        self.has_default_end = has_default_end or msgspec.UNSET
        if self.next_end is None or now < self.next_end:
            self._schedule(now)

    def set_back(self, now: UtcNs) -> None:
        """Return to the trading day that contains `now`, after venue time has been set back to `now`."""
        self.carried = None
        self._schedule(now)

    def roll_over(self, now: UtcNs) -> bool:
        """If the current trading day has ended, advance to the day that contains `now`. Return whether it had ended.

        An outage of several days causes a single rollover, which expires all Day orders.
        """
        if self.next_end is None or now < self.next_end:
            return False
        self._schedule(now)
        return True

    def find_date(self, now: UtcNs) -> int:
        """Return the trading day that contains a time, as the number YYYYMMDD."""
        day, _ = self._rule.find_day(now)
        return to_date_number(day)

    def find_end(self, now: UtcNs) -> UtcNs:
        """Return the end of the trading day that contains `now`. If no day end is set, days end at local midnight."""
        _, end = self._rule.find_day(now)
        return end

    @property
    def _rule(self) -> DayRule:
        return DayRule(self.time_of_day, self.zone, self.carried)

    def _schedule(self, now: UtcNs) -> None:
        self.next_end = self.find_end(now) if self.time_of_day is not None or self.has_default_end else None

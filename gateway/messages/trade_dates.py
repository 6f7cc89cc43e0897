"""TradeDate(75): the trading day that contains a fill's TransactTime(60). Sans-I/O.

A calendar change never affects earlier times, so a resend has the TradeDate of the original (decision 82).
"""

from ordinal.exchange.records.trading.reference_data import CalendarSet
from ordinal.exchange.reference.trading_calendar import DAY, TradingCalendar
from ordinal.gateway.fix.codec.fields import timestamp_text


class TradeDates:
    """The trade dates of a venue, by the calendar of its oldest symbol partition. Times are in nanoseconds UTC."""

    __slots__ = ("_calendar", "_calendars", "_end", "_start", "_text")

    def __init__(self) -> None:
        self._calendars: dict[tuple[int, str], TradingCalendar] = {}
        self._calendar = TradingCalendar()
        # The span and the text of the date that was formatted last.
        self._start = self._end = 0
        self._text = ""

    def apply(self, partition: str, created: int, record: CalendarSet, now: int) -> None:
        """Apply a record sequenced at `now`. `created` is the time of the partition's first reference data."""
        self._calendars.setdefault((created, partition), TradingCalendar()).apply(record, now)
        self._calendar = self._calendars[min(self._calendars)]
        self._start = self._end = 0

    def set_back(self, partition: str, created: int, now: int) -> None:
        """Follow a partition's time back to `now`."""
        if (created, partition) in self._calendars:
            self._calendars[created, partition].set_back(now)
            self._start = self._end = 0

    def format(self, time: int) -> str:
        """Return the trade date of a time as YYYYMMDD."""
        if not self._start <= time < self._end:
            day = self._calendar.find_day(time)
            self._start, self._end = self._calendar.find_span(day)
            self._text = timestamp_text(day * DAY)[:8].decode()
        return self._text

    def find_span(self, midnight: int) -> tuple[int, int]:
        """Return the start and the end of a trade date, which is given as its midnight in UTC."""
        return self._calendar.find_span(midnight // DAY)


UTC_DATES = TradeDates()
"""The trade dates of a venue whose days end at midnight UTC."""

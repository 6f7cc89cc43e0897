"""Reads the venue's trading calendar from the log."""

import heapq
from datetime import date, timedelta

import msgspec

from exchange.records.partitions import PartitionKind
from exchange.records.platform import venue_time
from exchange.records.trading import reference_data
from exchange.records.trading.reference_data import CalendarSet, decode_reference_data
from exchange.reference.trading_calendar import TradingCalendar
from exchange.runtime.times import UtcNs
from exchange.streams.api import History

_EPOCH = date(1970, 1, 1)


class PublishedCalendar(msgspec.Struct, frozen=True):
    """Wraps a TradingCalendar, to use `date` objects instead of day numbers. Times are in nanoseconds UTC."""

    days: TradingCalendar

    def find_day(self, time: UtcNs) -> date:
        """Return the trading day that contains a time."""
        return _EPOCH + timedelta(self.days.find_day(time))

    def find_span(self, day: date) -> tuple[UtcNs, UtcNs]:
        """Return the start and the end of a trading day."""
        return self.days.find_span((day - _EPOCH).days)


def read_calendar(history: History) -> PublishedCalendar:
    """Read the venue's calendar from its oldest symbol partition.

    A partition that was added later lacks the calendar changes from before it existed.
    """
    by_start: dict[UtcNs, TradingCalendar] = {}
    for partition in PartitionKind.SYMBOL.select(history.partitions):
        calendar = TradingCalendar()
        streams = (history.stream_records(partition, name) for name in (reference_data.STREAM, venue_time.STREAM))
        for record in heapq.merge(*streams, key=lambda record: record.position):
            if record.stream == venue_time.STREAM:
                if venue_time.measure_step_back_ns(record.payload, record.sequencing_time):
                    calendar.set_back(record.sequencing_time)
                continue
            if not record.stream_position:
                by_start.setdefault(record.sequencing_time, calendar)
            if isinstance(entry := decode_reference_data(record.payload), CalendarSet):
                calendar.apply(entry, record.sequencing_time)
    return PublishedCalendar(by_start[min(by_start)] if by_start else TradingCalendar())

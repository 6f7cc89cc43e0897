"""Finds the days on which a resting order did not change, without reading them.

The matcher restates each open order at the end of every trading day. After a fill, a replace, a trigger or a reduction,
an order never returns to its earlier state. So if a restatement shows the same state as an earlier report, the order
has not changed in between. A binary search over the days finds the last restatement with that state.
"""

from bisect import bisect_left
from datetime import timedelta
from functools import cache

from exchange.records.codec import try_decode
from exchange.records.positions import End
from exchange.records.trading import trade_tape
from exchange.records.trading.trade_tape import OrderReport, OrderRestated
from exchange.reference.published_calendar import PublishedCalendar
from exchange.runtime.times import SECOND_NS, UtcNs
from exchange.streams.api import History, HistoryRemovedError
from exchange.streams.venue_time import find_by_time
from ordinal.history.effects import encode_needle

_RESTATED_WITHIN_NS = 60 * SECOND_NS
"""How long after a day's first record to search for an order's restatement.

If the matcher wrote it later than that, it is not found, and the caller reads the day in full.
"""


def find_last_unchanged(
    log: History, partition: str, calendar: PublishedCalendar, report: OrderReport, since: UtcNs, end: End
) -> OrderRestated | None:
    """Return the order's last restatement after `since` that shows the same state as `report`, or None."""
    first_day = calendar.find_day(since)

    @cache
    def find_unchanged(days: int) -> OrderRestated | None:
        _, day_end = calendar.find_span(first_day + timedelta(days))
        try:
            return _find_restatement(log, partition, report, day_end, end)
        except HistoryRemovedError:
            return None

    if find_unchanged(0) is None:
        return None
    high = 1
    while find_unchanged(high) is not None:
        high *= 2
    return find_unchanged(bisect_left(range(high), True, high // 2, key=lambda days: not find_unchanged(days)) - 1)


def _find_restatement(
    log: History, partition: str, report: OrderReport, day_end: UtcNs, end: End
) -> OrderRestated | None:
    first = next(log.records(partition, find_by_time(log, partition, day_end, end), end), None)
    if first is None:
        return None
    stop = End(find_by_time(log, partition, first.sequencing_time + _RESTATED_WITHIN_NS, end))
    for record in log.search(partition, first.position, stop, [encode_needle(report.order_position)]):
        found = try_decode(trade_tape.decode_tape, record.payload) if record.stream == trade_tape.STREAM else None
        if isinstance(found, OrderRestated) and found.order_position == report.order_position:
            return found if _describe(found) == _describe(report) else None
    return None


def _describe(report: OrderReport) -> object:
    return report.cl_ord_id, report.attributes, report.cum_qty, report.leaves_qty, report.notional

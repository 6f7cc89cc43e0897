"""Finds the last report of a terminal order that is no longer in the monitor's cache.

The matcher answers a lookup with a status report. It has the order's quantities, but no cancel reason, and its time and
session are those of the lookup. The report that ended the order has these details, and is still in the participant's
user stream.

That stream is sorted by cause, and the cause of an order's first report is the order's position. So a binary search
finds where the order's reports begin. Nothing says where they end, so the stream is read from there, up to a limit.
"""

from collections.abc import Callable
from contextlib import suppress

from exchange.records.trading.trade_tape import OrderReport, StatusReport
from exchange.records.trading.user_stream import UserStreamPayload, cause_of, decode_user_stream
from exchange.streams.api import HistoryRemovedError
from exchange.streams.search import LogSearch
from ordinal.web.member_api.fills import MEMBER_FILL_SEARCH, REPORTS_PER_REQUEST
from ordinal.web.member_api.presenter import derive_status
from ordinal.web.member_api.reports import BATCH_RECORDS, MemberReports, ReportStream


async def find_last_report(
    reports: MemberReports, stream: ReportStream, status: StatusReport, charge: Callable[[int], None]
) -> bytes | None:
    """Return the encoded report that brought a terminal order to the state in `status`.

    Return None if retention has removed the report, or if it lies beyond the search limit. `charge` is called with the
    cost of each read, in requests.
    """
    search = LogSearch(0, stream.end)
    for position in search:
        charge(1)
        try:
            (payload,) = await reports.read(stream, position, position + 1)
            search.answer(cause_of(decode_user_stream(payload)) >= status.order_position)
        except HistoryRemovedError:
            search.skip_removed()
    end = min(stream.end, search.found + MEMBER_FILL_SEARCH)
    with suppress(HistoryRemovedError):
        for first in range(search.found, end, BATCH_RECORDS):
            payloads = await reports.read(stream, first, min(end, first + BATCH_RECORDS))
            charge(len(payloads) // REPORTS_PER_REQUEST)
            for payload in payloads:
                if _leads_to(decode_user_stream(payload), status):
                    return payload
    return None


def _leads_to(record: UserStreamPayload, status: StatusReport) -> bool:
    """Return whether a record is the report that brought the order to the state in `status`.

    The filled amounts must match too, because a bust or a correction can still change a terminal order.
    """
    return (
        isinstance(record, OrderReport)
        and record.order_position == status.order_position
        and not isinstance(record, StatusReport)
        and (record.cum_qty, record.notional) == (status.cum_qty, status.notional)
        and derive_status(record) == derive_status(status)
    )

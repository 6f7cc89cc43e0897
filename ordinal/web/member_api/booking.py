"""Decides whether the ledger has booked every trade that was reported to a member (decision 204). Sans-I/O."""

from collections.abc import Mapping
from decimal import Decimal

from ordinal.api.ledger.responses import Booked
from ordinal.web.member_api.reports import ReportedTrades


def is_booked(reported: Mapping[str, ReportedTrades], booked: Booked) -> bool:
    """Return whether the balances in `booked` include all the trades in `reported`, which is by symbol partition.

    The ledger books a partition's trades in order. So it is enough to check the latest fill, the number of busts and
    corrections after it, and the latest settlement.
    """
    if booked.since_ns is None:
        return True  # the transactor has not reached its first rules record yet
    for partition, (fill, amendments, settled) in reported.items():
        if (last := booked.last_trades.get(partition)) is None:
            has_fill = fill is None or fill.transact_time < booked.since_ns
            due = sum(each.time >= booked.since_ns for each in amendments)
        else:
            has_fill = fill is None or (fill.cause, fill.trade_number) <= (last.cause, last.number)
            due = sum(each.cause > last.cause for each in amendments)
        position = booked.balances.balances.get(settled or "")
        is_paid = position is None or not Decimal(position.total)
        if not has_fill or not is_paid or booked.amendments.get(partition, 0) < due:
            return False
    return True

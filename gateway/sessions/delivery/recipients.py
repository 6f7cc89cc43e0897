"""Determines the recipients of a report, and holds the reports for one recipient. Sans-I/O."""

import msgspec

from ordinal.exchange.records.trading.trade_tape import (
    CancelReason,
    CancelRejected,
    ConnectionStateReported,
    MassCanceled,
    MassStatusReported,
    OrderAccepted,
    OrderCanceled,
    OrderRejected,
    OrderReplaced,
    OrderStatus,
    ReplaceRejected,
    Report,
    Response,
    StatusUnknown,
)
from ordinal.exchange.records.trading.user_feed import Fill, UserFeedPayload
from ordinal.gateway.fix.codec.messages import Message
from ordinal.gateway.sessions.order_latency import MessageKey

ControlReport = MassCanceled | MassStatusReported | ConnectionStateReported
"""The records that the gateway consumes instead of rendering.

They contribute to a mass request's response (ordinal.gateway.sessions.delivery.mass_requests) or update the
connection state (ordinal.gateway.order_entry.connection_state).
"""

RejectReport = OrderRejected | CancelRejected | ReplaceRejected | StatusUnknown
"""The records that reject a request about a single order."""

_MASS_CANCEL = CancelReason.MASS_CANCEL


class ReportBatch(msgspec.Struct, frozen=True, gc=False):
    """Reports of one user stream to one session, with the stream position and the cause of each."""

    positions: list[int]
    messages: list[Message]
    causes: list[int]
    new_orders: list[MessageKey] = []
    """The orders that these reports accept or reject."""


def recipients(record: UserFeedPayload) -> tuple[tuple[str, int | None], ...]:
    """Return (session, sequence index of the request answered, or None) for each recipient of a record.

    Reports go to the session that entered the order, and responses to the requester. Only a Report has recipients. A
    request has exactly one response record in each symbol partition that received it.
    """
    if type(record) is Fill:
        return ((record.session, None),)
    if type(record) is OrderAccepted or type(record) is OrderStatus:
        return ((record.session, record.sequence_index),)
    if (type(record) is OrderCanceled or type(record) is OrderReplaced) and record.requester is not None:
        # The response to a mass cancel is a separate record, after those of its orders.
        is_mass_cancel = type(record) is OrderCanceled and record.reason is _MASS_CANCEL
        requester = (record.requester.session, None if is_mass_cancel else record.requester.sequence_index)
        return (requester,) if record.requester.session == record.session else (requester, (record.session, None))
    if isinstance(record, Response):
        return ((record.session, record.sequence_index),)
    return ((record.session, None),) if isinstance(record, Report) else ()

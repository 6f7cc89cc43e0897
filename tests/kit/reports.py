"""A sample user stream record for every kind of report."""

from typing import Any

from msgspec.structs import astuple

from exchange.records.trading.order_entry import OrdStatus, Side, TimeInForce
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import (
    CancelReason,
    CancelRejected,
    Fee,
    OrderAccepted,
    OrderCanceled,
    OrderCapped,
    OrderExpired,
    OrderListed,
    OrderReduced,
    OrderRejected,
    OrderReplaced,
    OrderRestated,
    OrderRestricted,
    OrderRetreated,
    OrderStatus,
    OrderTriggered,
    ReplaceRejected,
    Requester,
    StatusUnknown,
)
from exchange.records.trading.user_stream import Fill, Liquidity
from tests.kit.records import amend, order_attributes
from tests.kit.wire import NINE_O_CLOCK

TIME = NINE_O_CLOCK + 123_456_789
CENT = (1, 2, 1, 0)
ATTRIBUTES = order_attributes(
    Side.BUY, quantity=10, price=990, symbol="ABC", time_in_force=TimeInForce.GOOD_TILL_CANCEL, account="acc"
)
TO_CL1 = {"transact_time": TIME, "participant": "ACME", "session": "CL1", "route": b""}
ORDER_41 = TO_CL1 | {"order_position": 41, "cl_ord_id": "A1", "attributes": ATTRIBUTES, "units": CENT}
BY_CL1, BY_CL2 = Requester("CL1", 7, 9, "C1"), Requester("CL2", 7, 9, "C1")
ACCEPTED = OrderAccepted(
    cause=41, ordinal=0, **ORDER_41, cum_qty=0, leaves_qty=10, notional=0, sequence_index=7, msg_seq_num=2
)
MARKET = amend(ACCEPTED, account=None, order_type=1, time_in_force=3, price=None)
REJECTED = OrderRejected(
    cause=41,
    ordinal=0,
    **TO_CL1,
    sequence_index=7,
    msg_seq_num=2,
    cl_ord_id="A1",
    account=None,
    symbol="ABC",
    side=1,
    attributes=None,
    units=None,
    reject_reason=RejectReason.PRICE_OFF_TICK,
    detail="9.901",
)
TOO_LARGE = amend(
    REJECTED, account="acc", attributes=ATTRIBUTES, units=CENT, reject_reason=RejectReason.QUANTITY_TOO_LARGE, detail=""
)
FILL = Fill(
    cause=57,
    ordinal=1,
    **ORDER_41,
    cum_qty=4,
    leaves_qty=6,
    notional=3_957,
    last_px=989,
    last_qty=3,
    liquidity=Liquidity.ADDED,
    trade_number=2,
)
LAST_FILL = amend(FILL, cum_qty=10, leaves_qty=0, notional=9_900, last_px=990, last_qty=6, liquidity=Liquidity.REMOVED)
CANCELED = OrderCanceled(
    cause=60,
    ordinal=0,
    **ORDER_41,
    cum_qty=4,
    leaves_qty=0,
    notional=3_957,
    requester=BY_CL1,
    reason=CancelReason.REQUESTED,
)
BY_ANOTHER = amend(CANCELED, requester=BY_CL2)
UNSOLICITED = amend(CANCELED, requester=None, cum_qty=0, notional=0)
CANCEL_REJECTED = CancelRejected(
    cause=60,
    ordinal=0,
    **TO_CL1,
    sequence_index=7,
    msg_seq_num=9,
    cl_ord_id="C1",
    orig_cl_ord_id="A1",
    order_position=41,
    ord_status=2,
    account="acc",
    reject_reason=RejectReason.ORDER_ENDED,
    detail="",
)
UNKNOWN = amend(
    CANCEL_REJECTED, order_position=None, ord_status=None, account=None, reject_reason=RejectReason.UNKNOWN_ORDER
)
REPLACE_REJECTED = ReplaceRejected(
    cause=60,
    ordinal=0,
    **TO_CL1,
    sequence_index=7,
    msg_seq_num=9,
    cl_ord_id="C1",
    orig_cl_ord_id="A1",
    order_position=41,
    ord_status=1,
    account=None,
    reject_reason=RejectReason.PRICE_OFF_TICK,
    detail="9.901",
)
REPLACED = OrderReplaced(
    cause=60,
    ordinal=0,
    **TO_CL1,
    order_position=41,
    cl_ord_id="C1",
    attributes=ATTRIBUTES,
    units=CENT,
    cum_qty=4,
    leaves_qty=6,
    notional=3_957,
    requester=BY_CL1,
    orig_cl_ord_id="A1",
    keeps_priority=True,
)
MASS_CANCELED = amend(CANCELED, requester=Requester("CL1", 7, 9, "MC1"), reason=CancelReason.MASS_CANCEL)
_OTHER_REASONS = (CancelReason.REQUESTED, CancelReason.MASS_CANCEL, CancelReason.TAKEN_OVER)
UNSOLICITED_REASONS = [reason for reason in CancelReason if reason not in _OTHER_REASONS]
EXPIRED = OrderExpired(cause=60, ordinal=3, **ORDER_41, cum_qty=4, leaves_qty=0, notional=3_957)
RESTATED = OrderRestated(cause=60, ordinal=4, **ORDER_41, cum_qty=4, leaves_qty=6, notional=3_957)
TRIGGERED = OrderTriggered(*astuple(RESTATED))
REDUCED = OrderReduced(*astuple(RESTATED))
CAPPED = OrderCapped(*astuple(RESTATED))
RESTRICTED = OrderRestricted(*astuple(RESTATED))
RETREATED = OrderRetreated(*astuple(RESTATED))
AUCTION_FILL = amend(FILL, liquidity=Liquidity.AUCTION)
REBATED_FILL = amend(FILL, fee=Fee(-2, 2, "USD", -100_000))
STATUS = OrderStatus(
    cause=60,
    ordinal=0,
    **ORDER_41,
    cum_qty=4,
    leaves_qty=6,
    notional=3_957,
    sequence_index=7,
    msg_seq_num=9,
    request_id="Q1",
    ord_status=OrdStatus.PARTLY_FILLED,
)
LISTED = OrderListed(*astuple(STATUS))
STATUS_UNKNOWN = StatusUnknown(
    cause=60,
    ordinal=0,
    **TO_CL1,
    sequence_index=7,
    msg_seq_num=9,
    request_id="Q1",
    cl_ord_id="A9",
    symbol="ABC",
    side=2,
    reject_reason=RejectReason.UNKNOWN_ORDER,
)
REPORTS = [
    ACCEPTED, MARKET, REJECTED, TOO_LARGE, FILL, LAST_FILL, CANCELED, BY_ANOTHER, CANCEL_REJECTED, UNKNOWN,
    REPLACED, amend(REPLACED, requester=BY_CL2), EXPIRED, RESTATED, STATUS, STATUS_UNKNOWN, REPLACE_REJECTED,
    MASS_CANCELED, LISTED, amend(UNKNOWN, orig_cl_ord_id=""), REBATED_FILL, RESTRICTED, RETREATED,
    *(amend(UNSOLICITED, reason=reason) for reason in UNSOLICITED_REASONS),
    *(amend(STATUS, ord_status=state) for state in (0, 1, 2, 4, 10, 12)),
    *(amend(REPLACE_REJECTED, reject_reason=reject_reason) for reject_reason in RejectReason),
    *(amend(STATUS_UNKNOWN, reject_reason=reject_reason) for reject_reason in RejectReason),
    *(amend(REJECTED, reject_reason=reject_reason) for reject_reason in RejectReason),
    *(amend(CANCEL_REJECTED, reject_reason=reject_reason) for reject_reason in RejectReason),
    *(amend(CANCEL_REJECTED, ord_status=state) for state in (0, 1, 2, 4, 10, 12)),
]  # fmt: skip
"""Every reported record kind, with every reason and order status."""


def order_of(fill: Fill) -> dict[str, Any]:
    """Return the fields that describe a fill's order, as keywords for another report on that order."""
    return {name: getattr(fill, name) for name in ORDER_41 if name != "transact_time"}

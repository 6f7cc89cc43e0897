"""A sample user stream record for every kind of report."""

from msgspec.structs import astuple

from exchange.records.trading.order_entry import OrderAttributes, OrdStatus, Side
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
    OrderStatus,
    OrderTriggered,
    ReplaceRejected,
    Requester,
    StatusUnknown,
)
from exchange.records.trading.user_stream import Fill, Liquidity
from tests.kit.records import amend
from tests.kit.wire import NINE_O_CLOCK

TIME = NINE_O_CLOCK + 123_456_789
CENT = (1, 2, 1, 0)
ATTRIBUTES = OrderAttributes("acc", "ABC", Side.BUY, 2, 1, 10, 990)
TO_CL1 = (TIME, "ACME", "CL1", b"")
ORDER_41 = (*TO_CL1, 41, "A1", ATTRIBUTES, CENT)
BY_CL1, BY_CL2 = Requester("CL1", 7, 9, "C1"), Requester("CL2", 7, 9, "C1")
ACCEPTED = OrderAccepted(41, 0, *ORDER_41, 0, 10, 0, 7, 2)
MARKET = amend(ACCEPTED, account=None, order_type=1, time_in_force=3, price=None)
REJECTED = OrderRejected(41, 0, *TO_CL1, 7, 2, "A1", None, "ABC", 1, None, None, RejectReason.PRICE_OFF_TICK, "9.901")
TOO_LARGE = amend(
    REJECTED, account="acc", attributes=ATTRIBUTES, units=CENT, reject_reason=RejectReason.QUANTITY_TOO_LARGE, detail=""
)
FILL = Fill(57, 1, *ORDER_41, 4, 6, 3_957, 989, 3, Liquidity.ADDED, 2)
LAST_FILL = amend(FILL, cum_qty=10, leaves_qty=0, notional=9_900, last_px=990, last_qty=6, liquidity=Liquidity.REMOVED)
CANCELED = OrderCanceled(60, 0, *ORDER_41, 4, 0, 3_957, BY_CL1, CancelReason.REQUESTED)
BY_ANOTHER = amend(CANCELED, requester=BY_CL2)
UNSOLICITED = amend(CANCELED, requester=None, cum_qty=0, notional=0)
CANCEL_REJECTED = CancelRejected(60, 0, *TO_CL1, 7, 9, "C1", "A1", 41, 2, "acc", RejectReason.ORDER_ENDED, "")
UNKNOWN = amend(
    CANCEL_REJECTED, order_position=None, ord_status=None, account=None, reject_reason=RejectReason.UNKNOWN_ORDER
)
REPLACE_REJECTED = ReplaceRejected(60, 0, *TO_CL1, 7, 9, "C1", "A1", 41, 1, None, RejectReason.PRICE_OFF_TICK, "9.901")
REPLACED = OrderReplaced(60, 0, *TO_CL1, 41, "C1", ATTRIBUTES, CENT, 4, 6, 3_957, BY_CL1, "A1", True)
MASS_CANCELED = amend(CANCELED, requester=Requester("CL1", 7, 9, "MC1"), reason=CancelReason.MASS_CANCEL)
_OTHER_REASONS = (CancelReason.REQUESTED, CancelReason.MASS_CANCEL, CancelReason.TAKEN_OVER)
UNSOLICITED_REASONS = [reason for reason in CancelReason if reason not in _OTHER_REASONS]
EXPIRED = OrderExpired(60, 3, *ORDER_41, 4, 0, 3_957)
RESTATED = OrderRestated(60, 4, *ORDER_41, 4, 6, 3_957)
TRIGGERED = OrderTriggered(*astuple(RESTATED))
REDUCED = OrderReduced(*astuple(RESTATED))
CAPPED = OrderCapped(*astuple(RESTATED))
RESTRICTED = OrderRestricted(*astuple(RESTATED))
AUCTION_FILL = amend(FILL, liquidity=Liquidity.AUCTION)
REBATED_FILL = amend(FILL, fee=Fee(-2, 2, "USD", -100_000))
STATUS = OrderStatus(60, 0, *ORDER_41, 4, 6, 3_957, 7, 9, "Q1", OrdStatus.PARTLY_FILLED)
LISTED = OrderListed(*astuple(STATUS))
STATUS_UNKNOWN = StatusUnknown(60, 0, *TO_CL1, 7, 9, "Q1", "A9", "ABC", 2, RejectReason.UNKNOWN_ORDER)
REPORTS = [
    ACCEPTED, MARKET, REJECTED, TOO_LARGE, FILL, LAST_FILL, CANCELED, BY_ANOTHER, CANCEL_REJECTED, UNKNOWN,
    REPLACED, amend(REPLACED, requester=BY_CL2), EXPIRED, RESTATED, STATUS, STATUS_UNKNOWN, REPLACE_REJECTED,
    MASS_CANCELED, LISTED, amend(UNKNOWN, orig_cl_ord_id=""), REBATED_FILL, RESTRICTED,
    *(amend(UNSOLICITED, reason=reason) for reason in UNSOLICITED_REASONS),
    *(amend(STATUS, ord_status=state) for state in (0, 1, 2, 4, 10, 12)),
    *(amend(REPLACE_REJECTED, reject_reason=reject_reason) for reject_reason in RejectReason),
    *(amend(STATUS_UNKNOWN, reject_reason=reject_reason) for reject_reason in RejectReason),
    *(amend(REJECTED, reject_reason=reject_reason) for reject_reason in RejectReason),
    *(amend(CANCEL_REJECTED, reject_reason=reject_reason) for reject_reason in RejectReason),
    *(amend(CANCEL_REJECTED, ord_status=state) for state in (0, 1, 2, 4, 10, 12)),
]  # fmt: skip
"""Every reported record kind, with every reason and order status."""

"""The reasons for which an order is canceled."""

from enum import IntEnum


class CancelReason(IntEnum):
    """`reason` of OrderCanceled."""

    REQUESTED = 1
    """A member's cancel request."""
    IMMEDIATE_REMAINDER = 2
    """The unfilled remainder of an immediate-or-cancel order."""
    MARKET_REMAINDER = 3
    """The unfilled remainder of a market order. Market orders rest only in an auction."""
    FILL_OR_KILL = 4
    """A fill-or-kill order that could not be filled completely. It has no fills."""
    OPERATOR = 5
    """The operator canceled the order on behalf of the member."""
    MASS_CANCEL = 6
    """A member's mass cancel."""
    CANCEL_ON_DISCONNECT = 7
    """The session that entered the order disconnected and did not log on again within its grace period."""
    MIN_QTY_NOT_MET = 8
    """Less than MinQty(110) could trade on entry. The order has no fills."""
    SELF_TRADE = 9
    """Self-trade prevention canceled the order, or decremented it to nothing."""
    AUCTION_REMAINDER = 10
    """The order was valid only for an auction, which has ended."""
    STOP_OUTSIDE_BAND = 11
    """The limit price of a stop-limit order was outside the price band when the order was triggered."""
    AUCTION_NOT_STARTED = 12
    """The order would have caused a volatility auction, which it may not."""
    THROUGH_BAND = 13
    """A resting bid above the price band or offer below it met an order, and no volatility auction could start."""
    THROTTLED = 51
    """The order needed a long search of the book, and its participant had used up its quota for searches."""
    INSTRUMENT_CHANGED = 60
    """The operator changed the instrument's tick size, lot size or assets."""
    DELISTED = 61
    """The operator delisted the instrument."""
    INSTRUMENT_MOVED = 62
    """The operator moved the instrument to another symbol partition."""
    KILL_SWITCH = 65
    """The operator activated the kill switch of the order's session, of its participant or of the venue."""
    DATA_LOST = 70
    """The venue lost its latest records, which may have filled or canceled the order."""

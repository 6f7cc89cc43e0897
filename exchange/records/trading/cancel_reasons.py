"""Why an order ended without a fill: a closed list."""

from enum import IntEnum


class CancelReason(IntEnum):
    """`reason` of OrderCanceled."""

    REQUESTED = 1
    """A member's cancel request."""
    IMMEDIATE_REMAINDER = 2
    """What an immediate-or-cancel order could not trade at once."""
    MARKET_REMAINDER = 3
    """What a market order could not trade at once: market orders never rest."""
    FILL_OR_KILL = 4
    """A fill-or-kill order that could not trade in full at once; it has not traded at all."""
    OPERATOR = 5
    """A command of the venue's operator, on behalf of the member."""
    MASS_CANCEL = 6
    """A member's mass cancel."""
    CANCEL_ON_DISCONNECT = 7
    """The session that entered the order was disconnected, and did not come back within its grace."""

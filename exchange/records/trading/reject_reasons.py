"""Why a request of a member, or a command of the operator, is rejected: a closed list (architecture, rule 10).

It is in order of precedence: when several hold, the first is given. Names travel to members at the front of Text(58).
"""

from enum import IntEnum


class RejectReason(IntEnum):
    """Numbers are written into records and never change meaning; the order of members is the precedence."""

    QUARANTINED = 50
    """The record stopped the venue's decoders, and the operator had them pass over it unread."""
    THROTTLED = 51
    """The session sent more orders than it may in so short a time."""
    NOT_ENTITLED = 52
    """The session may not ask for this."""
    GATE_CLOSED = 53
    """The symbol partition was stalled when the gateway received the order or replace."""
    UNKNOWN_PARTICIPANT = 1
    """The participant is not in this partition's reference data."""
    DUPLICATE_CL_ORD_ID = 2
    """ClOrdID(11) names a live order of this participant, or one of the remembered ended or rejected ones."""
    LATE_ORDER = 54
    """The request was sequenced more than `stall_timeout_ms` after the gateway received it."""
    STALE_ORDER = 15
    """The request was sent again, too long after it was first sent or after the session's orders were canceled."""
    UNKNOWN_SYMBOL = 3
    """Symbol(55) is not an instrument of this venue, or not one of the partition it was sent to."""
    UNSUPPORTED_SCOPE = 13
    """A mass cancel or a mass status request asks for another scope than one symbol or all orders."""
    UNSUPPORTED_SIDE = 19
    """Side(54) is valid in FIX, but the venue does not offer it."""
    UNSUPPORTED_ORDER_TYPE = 4
    """OrdType(40) is neither market nor limit."""
    UNSUPPORTED_TIME_IN_FORCE = 5
    """TimeInForce(59) is none that the venue offers, or none that a resting order can take by a replacement."""
    UNSUPPORTED_TERM = 16
    """The order has a term that the venue does not offer, such as a stop price or a minimum quantity."""
    PRICE_MISSING = 6
    """A limit order without Price(44)."""
    PRICE_MALFORMED = 7
    """Price(44) is not a plain decimal number within the limits."""
    PRICE_OFF_TICK = 8
    """Price(44) is not a multiple of the instrument's tick."""
    QUANTITY_MISSING = 9
    """OrderQty(38) is absent."""
    QUANTITY_MALFORMED = 10
    """OrderQty(38) is not a plain positive decimal number within the limits."""
    QUANTITY_OFF_LOT = 11
    """OrderQty(38) is not a multiple of the instrument's lot."""
    QUANTITY_TOO_LARGE = 12
    """OrderQty(38) is above the instrument's largest order."""
    UNKNOWN_ACCOUNT = 14
    """Account(1) is another participant's, or not among those that were added for this one."""
    UNKNOWN_ORDER = 20
    """A request names an order that this partition does not remember for this participant."""
    ORDER_MISMATCH = 21
    """A request names an order whose symbol, side or account differs."""
    ORDER_ENDED = 22
    """A cancel or a replacement names an order that has ended."""
    SUPERSEDED_CL_ORD_ID = 23
    """OrigClOrdID(41) of a cancel or a replacement is an id that the order had before it was replaced."""
    INSTRUMENT_HALTED = 30
    """The operator has halted the instrument: nothing enters its book until it is resumed."""
    PRICE_OUTSIDE_BAND = 31
    """Price(44) is further from the last trade's price than the instrument's band allows."""
    NOTHING_TO_DO = 40
    """A command of the operator finds what it asks for done already."""


REJECTED_AT_THE_GATE = frozenset((RejectReason.THROTTLED, RejectReason.NOT_ENTITLED, RejectReason.GATE_CLOSED))
"""What a gateway decides at its own moment, and would decide otherwise at another. Nothing of the request counts: its
ClOrdID is not used up."""

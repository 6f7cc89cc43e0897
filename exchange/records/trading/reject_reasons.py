"""The reasons for which a member request or operator command is rejected (architecture, rule 10).

If several apply, the precedence in docs/reference/rules.md selects one. Text(58) starts with the reason's name.
"""

from enum import Enum, IntEnum, auto
from typing import assert_never

import msgspec


class RejectReason(IntEnum):
    """A reject code. Values are persisted and never change meaning."""

    QUARANTINED = 50
    """The record crashed the venue's decoders, and the operator quarantined it."""
    THROTTLED = 51
    """The session exceeded its order rate limit, or the participant exceeded its quota of records."""
    NOT_ENTITLED = 52
    """The session is not permitted to make this request."""
    GATE_CLOSED = 53
    """The symbol partition was stalled when the gateway received the order or replace."""
    UNKNOWN_PARTICIPANT = 1
    """The participant is not in this partition's reference data."""
    DUPLICATE_CL_ORD_ID = 2
    """The participant has already used this ClOrdID(11): for a live order, or for a recent terminal or rejected one."""
    LATE_ORDER = 54
    """The request was sequenced more than `stall_timeout_ms` after the gateway received it.

    A close-out gets this reason if its balances were read more than that long ago.
    """
    CLOCK_NOT_ACCEPTED = 194
    """The gateway's clock is more than MAX_CLOCK_STEP_DAYS ahead of venue time.

    Trading would be unsafe: if the gateway's clock is right, the book may hold orders that should have expired.
    """
    STALE_ORDER = 15
    """The request was first sent more than `stale_after_s` ago, or is a resend from before a cancel on disconnect.

    A close-out also gets this reject if the balances that it was based on may be out of date.
    """
    KILL_SWITCH = 65
    """The kill switch of the session, of its participant or of the venue is active."""
    SAFE_MODE = 220
    """The venue is in safe mode, in which nothing trades."""
    SCRIPTED = 200
    """A rule or a command of the sandbox rejected the request. The detail holds FIX fields for the report."""
    UNKNOWN_SYMBOL = 3
    """Symbol(55) is not an instrument of this venue, or does not belong to the partition that received the request."""
    INSTRUMENT_DELISTED = 60
    """The instrument was delisted from the partition that the request was sent to."""
    UNITS_CHANGED = 61
    """The gateway converted the request with a tick size or lot size that is no longer in effect."""
    UNSUPPORTED_SCOPE = 13
    """The scope of a mass cancel or mass status request is neither one symbol nor all orders."""
    UNSUPPORTED_SIDE = 19
    """Side(54) is valid in FIX, but the venue does not offer it."""
    UNSUPPORTED_ORDER_TYPE = 4
    """OrdType(40) is not supported, or a replace would change the order's type."""
    UNSUPPORTED_TIME_IN_FORCE = 5
    """TimeInForce(59) is not supported for this order type, or a replace would change it in a forbidden way."""
    UNSUPPORTED_TERM = 16
    """The order has an unsupported attribute, such as a peg or a start time."""
    PRICE_MISSING = 6
    """A limit order without Price(44)."""
    PRICE_MALFORMED = 7
    """Price(44) is not a plain positive decimal number, or is too large for the venue to represent."""
    PRICE_OFF_TICK = 8
    """Price(44) is not a multiple of the instrument's tick."""
    QUANTITY_MISSING = 9
    """OrderQty(38) is absent."""
    QUANTITY_MALFORMED = 10
    """OrderQty(38) is not a plain positive decimal number, or is too large for the venue to represent."""
    QUANTITY_OFF_LOT = 11
    """OrderQty(38) is not a multiple of the instrument's lot."""
    QUANTITY_TOO_LARGE = 12
    """OrderQty(38) exceeds the instrument's maximum order size."""
    INVALID_EXPIRY = 80
    """The order's expiry is invalid.

    A GTD order needs exactly one of ExpireTime(126) and ExpireDate(432), and must not have expired already. Other
    orders must not have these fields.
    """
    INVALID_STOP_PRICE = 81
    """StopPx(99) is invalid.

    A stop or stop-limit order needs a well-formed stop price that is a multiple of the tick. Other order types must not
    have one.
    """
    INVALID_MAX_FLOOR = 82
    """MaxFloor(111) is invalid.

    It must be a well-formed multiple of the lot, and at most OrderQty(38). It must also agree with any
    DisplayQty(1138). Only an order that can rest in the book with a limit price may have it.
    """
    PRICE_ABOVE_MAXIMUM = 34
    """Price(44), StopPx(99) or the price of a correction is above the most that the contract can pay."""
    UNKNOWN_ACCOUNT = 14
    """Account(1) belongs to another participant, or is not one of this participant's registered accounts."""
    UNUSED_CL_ORD_ID = 63
    """A status request by ClOrdID alone names a ClOrdID that the participant has never used in this partition."""
    ORDER_MOVED = 62
    """A status request names the ClOrdID of an order from before the instrument moved to this partition."""
    UNKNOWN_ORDER = 20
    """The order that the request names is not among the participant's live or remembered orders in this partition."""
    ORDER_MISMATCH = 21
    """The request's symbol, side or account differs from the order's."""
    ORDER_ENDED = 22
    """The order to cancel or replace is already filled, canceled or expired."""
    SUPERSEDED_CL_ORD_ID = 23
    """OrigClOrdID(41) of a cancel or replace is out of date, because a replace has given the order a new ClOrdID."""
    CONTRACT_CLOSED = 210
    """The instrument has reached its closing time, or its result has been announced."""
    INSTRUMENT_HALTED = 30
    """The instrument is halted: nothing enters its book until the operator resumes it."""
    MARKET_CLOSED = 83
    """The instrument is closed."""
    WRONG_PHASE = 84
    """The current trading phase does not accept this order type, time in force or instruction."""
    PRICE_OUTSIDE_BAND = 31
    """Price(44) is further from the reference price than the instrument's band allows."""
    STOP_PRICE_REACHED = 85
    """The last trade price has already reached StopPx(99)."""
    POST_ONLY_WOULD_TRADE = 86
    """A post-only order would trade on entry."""
    NO_OPPOSITE_ORDERS = 87
    """A market-to-limit order has no opposite order to take its price from."""
    NOTIONAL_TOO_SMALL = 97
    """The order's value is below the instrument's minimum notional."""
    NOTIONAL_TOO_LARGE = 88
    """The order's value exceeds the participant's maximum notional."""
    TOO_MANY_OPEN_ORDERS = 89
    """The participant has its maximum number of open orders in this partition."""
    POSITION_LIMIT = 35
    """The participant's position could exceed the instrument's limit if this order and its other open orders filled."""
    CREDIT_CHECK_REQUIRED = 36
    """Only credit-checked participants may trade a collateralized contract."""
    CREDIT_UNAVAILABLE = 32
    """The venue could not get the funds for the request from the ledger, although the participant may have them.

    The causes are:

    - The ledger did not respond in time.
    - Too many of the participant's requests were already waiting for funds.
    - The participant's budgets are suspended.
    - The request is a replace, and a later replace of the same order was refused while this one waited.
    """
    INSUFFICIENT_CREDIT = 33
    """The order needs more than the participant's free funds plus its credit line.

    This is also the reason if the participant's ledger account is overdrawn or frozen.
    """
    TRADE_TOO_OLD = 120
    """The trade to bust or correct is older than the recent trades that the matcher remembers."""
    UNKNOWN_TRADE = 121
    """No trade has this ID."""
    TRADE_BUSTED = 122
    """The trade has already been busted."""
    NOTHING_TO_DO = 40
    """The operator command is already in effect."""


ADMISSION_REJECTS = frozenset((RejectReason.THROTTLED, RejectReason.NOT_ENTITLED, RejectReason.GATE_CLOSED))
"""The rejects of the gateway's admission checks.

These checks judge the state of the session or the venue, and not the content of the request. The member may therefore
use the ClOrdID again.
"""


class RejectCategory(Enum):
    """What a reject is due to. For a cancel/replace, this decides what happens to the order (refused_replaces.py)."""

    LOAD = auto()
    """The request was too late, or the venue or the session was too busy. Its terms did not cause the reject."""
    STATE = auto()
    """The state of the market, or a limit. The same request could be accepted at another time."""
    REQUEST = auto()
    """The request is invalid in itself. This category also covers SCRIPTED and QUARANTINED."""


def _classify(reason: RejectReason) -> RejectCategory:
    """Return a reason's category. There is no default case, so that mypy forces a choice for each new reason."""
    match reason:
        case (
            RejectReason.THROTTLED
            | RejectReason.GATE_CLOSED
            | RejectReason.LATE_ORDER
            | RejectReason.CLOCK_NOT_ACCEPTED
            | RejectReason.STALE_ORDER
            | RejectReason.CREDIT_UNAVAILABLE
        ):
            return RejectCategory.LOAD
        case (
            RejectReason.KILL_SWITCH
            | RejectReason.SAFE_MODE
            | RejectReason.INSTRUMENT_DELISTED
            | RejectReason.UNITS_CHANGED
            | RejectReason.QUANTITY_TOO_LARGE
            | RejectReason.CONTRACT_CLOSED
            | RejectReason.INSTRUMENT_HALTED
            | RejectReason.MARKET_CLOSED
            | RejectReason.WRONG_PHASE
            | RejectReason.PRICE_OUTSIDE_BAND
            | RejectReason.INVALID_EXPIRY
            | RejectReason.STOP_PRICE_REACHED
            | RejectReason.POST_ONLY_WOULD_TRADE
            | RejectReason.NO_OPPOSITE_ORDERS
            | RejectReason.NOTIONAL_TOO_SMALL
            | RejectReason.NOTIONAL_TOO_LARGE
            | RejectReason.TOO_MANY_OPEN_ORDERS
            | RejectReason.POSITION_LIMIT
            | RejectReason.CREDIT_CHECK_REQUIRED
            | RejectReason.INSUFFICIENT_CREDIT
        ):
            return RejectCategory.STATE
        case (
            RejectReason.QUARANTINED
            | RejectReason.NOT_ENTITLED
            | RejectReason.UNKNOWN_PARTICIPANT
            | RejectReason.DUPLICATE_CL_ORD_ID
            | RejectReason.SCRIPTED
            | RejectReason.UNKNOWN_SYMBOL
            | RejectReason.UNSUPPORTED_SCOPE
            | RejectReason.UNSUPPORTED_SIDE
            | RejectReason.UNSUPPORTED_ORDER_TYPE
            | RejectReason.UNSUPPORTED_TIME_IN_FORCE
            | RejectReason.UNSUPPORTED_TERM
            | RejectReason.PRICE_MISSING
            | RejectReason.PRICE_MALFORMED
            | RejectReason.PRICE_OFF_TICK
            | RejectReason.QUANTITY_MISSING
            | RejectReason.QUANTITY_MALFORMED
            | RejectReason.QUANTITY_OFF_LOT
            | RejectReason.INVALID_STOP_PRICE
            | RejectReason.INVALID_MAX_FLOOR
            | RejectReason.PRICE_ABOVE_MAXIMUM
            | RejectReason.UNKNOWN_ACCOUNT
            | RejectReason.UNUSED_CL_ORD_ID
            | RejectReason.ORDER_MOVED
            | RejectReason.UNKNOWN_ORDER
            | RejectReason.ORDER_MISMATCH
            | RejectReason.ORDER_ENDED
            | RejectReason.SUPERSEDED_CL_ORD_ID
            | RejectReason.TRADE_TOO_OLD
            | RejectReason.UNKNOWN_TRADE
            | RejectReason.TRADE_BUSTED
            | RejectReason.NOTHING_TO_DO
        ):
            return RejectCategory.REQUEST
    assert_never(reason)


REJECT_CATEGORIES = {reason: _classify(reason) for reason in RejectReason}
"""The category of each reason.

The category decides whether a rejected cancel/replace still reduces or cancels its order. A wrong category could
therefore leave a member's quote in the book at its old price. Replays of old logs depend on the categories, so changing
the category of a released reason requires a new value of Rules.
"""

UNIT_REJECTS = frozenset(
    (
        RejectReason.PRICE_OFF_TICK,
        RejectReason.QUANTITY_OFF_LOT,
        RejectReason.INVALID_STOP_PRICE,
        RejectReason.INVALID_MAX_FLOOR,
    )
)
"""The gateway's reject reasons that depend on an instrument's tick size or lot size.

Those sizes can change. A resent request can therefore get one of these rejects although it was valid when it was first
sent.
"""


class Reject(msgspec.Struct, frozen=True):
    """The result of a failed validation."""

    reason: RejectReason
    detail: str = ""

    @property
    def consumes_cl_ord_id(self) -> bool:
        """Whether the reject uses up the request's ClOrdID, so that the participant cannot use it again."""
        return self.reason not in ADMISSION_REJECTS and self.reason is not RejectReason.DUPLICATE_CL_ORD_ID

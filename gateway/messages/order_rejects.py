"""Maps the matcher's reject reasons to FIX reason codes and texts."""

from typing import Final, NamedTuple

from exchange.records.trading.reject_reasons import RejectReason
from gateway.fix.reject_reasons import OTHER, SessionRejectReason, format_reject_text

UNKNOWN_ORDER: Final = 5
"""OrdRejReason(103) of every status request that finds no order, whatever its code says."""


class RejectMapping(NamedTuple):
    """What a Rejection of the matcher is in FIX.

    `ord_rej_reason` is 103 of a rejected order, `cxl_rej_reason` 102 of a rejected cancel or replacement; None where
    that request is never rejected so.
    """

    ord_rej_reason: int | None
    cxl_rej_reason: int | None
    sentence: str
    remedy: str


REJECT_MAPPINGS: Final[dict[int, RejectMapping]] = {
    RejectReason.QUARANTINED: RejectMapping(
        OTHER,
        OTHER,
        "the venue could not process the message, and has done nothing of it",
        "Ask the operator before anything like it is sent again. Its ClOrdID was not used.",
    ),
    RejectReason.THROTTLED: RejectMapping(
        None,
        None,
        "more orders than the session may send in so short a time",
        "Send it again later. Slow down: a session that goes on is logged out.",
    ),
    RejectReason.NOT_ENTITLED: RejectMapping(
        None, None, "the session may not ask for this", "Ask the operator for the entitlement."
    ),
    RejectReason.GATE_CLOSED: RejectMapping(
        None,
        None,
        "the instrument's partition was stalled; send the order again after the GATE_OPEN News",
        "The ClOrdID was not used. Cancels are accepted during a stall.",
    ),
    RejectReason.UNKNOWN_PARTICIPANT: RejectMapping(
        OTHER,
        OTHER,
        "the participant may not trade here",
        "Ask the operator. No session of an unknown participant is opened.",
    ),
    RejectReason.DUPLICATE_CL_ORD_ID: RejectMapping(
        6, 6, "ClOrdID(11) was used before", "Send it again under an id that no session of the participant has used."
    ),
    # OrdRejReason 8 is a stale order (FIX 4.4 vol. 6, field 103); CxlRejReason has nothing like it.
    RejectReason.LATE_ORDER: RejectMapping(
        8,
        OTHER,
        "the venue sequenced the request too late; send it again with a new ClOrdID(11)",
        "The venue was stalled, and the request had no effect. Check the price before sending it again.",
    ),
    RejectReason.STALE_ORDER: RejectMapping(
        8,
        OTHER,
        "sent again too long after OrigSendingTime(122), or after the session's orders were canceled on disconnect",
        "If it is still meant, send it as a new message under another ClOrdID. An engine may have sent it by itself.",
    ),
    # Not 0 or 1 in 102, on which engines give the order up: it may live, under its true symbol.
    RejectReason.UNKNOWN_SYMBOL: RejectMapping(
        1, OTHER, "Symbol(55) is no instrument of this venue", "Use a symbol that the venue trades."
    ),
    RejectReason.UNSUPPORTED_SCOPE: RejectMapping(
        None,
        None,
        "MassCancelRequestType(530) or MassStatusReqType(585) is neither 1 nor 7",
        "Ask for one symbol (1) or for all orders (7).",
    ),
    RejectReason.UNSUPPORTED_SIDE: RejectMapping(11, OTHER, "Side(54) is not supported", "Send 54=1, 2, 5 or 6."),
    RejectReason.UNSUPPORTED_ORDER_TYPE: RejectMapping(
        11,
        OTHER,
        "OrdType(40) is neither market nor limit, or a replacement's is not limit",
        "Send 40=1 or 40=2; with a replacement 40=2.",
    ),
    RejectReason.UNSUPPORTED_TIME_IN_FORCE: RejectMapping(
        11,
        OTHER,
        "TimeInForce(59) is not offered, or not for a replacement",
        "Send 59=0, 1, 3 or 4 or none; with a replacement 59=0 or 1 or none.",
    ),
    RejectReason.UNSUPPORTED_TERM: RejectMapping(
        11,
        OTHER,
        "the request has a field that the venue does not support",
        "Leave out the tag that is named; without it the order is another, so the venue does not do that by itself.",
    ),
    RejectReason.PRICE_MISSING: RejectMapping(OTHER, None, "a limit order needs Price(44)", "Send 44."),
    RejectReason.PRICE_MALFORMED: RejectMapping(
        OTHER,
        OTHER,
        "Price(44) is not a plain positive decimal number within the limits",
        "Send digits with at most one point, no sign and no exponent.",
    ),
    RejectReason.PRICE_OFF_TICK: RejectMapping(
        OTHER, OTHER, "Price(44) is not a multiple of the tick", "Round the price to the instrument's tick."
    ),
    RejectReason.QUANTITY_MISSING: RejectMapping(13, None, "OrderQty(38) is missing", "Send 38."),
    RejectReason.QUANTITY_MALFORMED: RejectMapping(
        13,
        OTHER,
        "OrderQty(38) is not a plain positive decimal number within the limits",
        "Send digits with at most one point, no sign and no exponent.",
    ),
    RejectReason.QUANTITY_OFF_LOT: RejectMapping(
        13, OTHER, "OrderQty(38) is not a multiple of the lot", "Round the quantity to the instrument's lot."
    ),
    RejectReason.QUANTITY_TOO_LARGE: RejectMapping(
        3, OTHER, "OrderQty(38) is above the largest order", "Split the order."
    ),
    RejectReason.UNKNOWN_ACCOUNT: RejectMapping(
        15, None, "Account(1) is none of the participant's", "Name one of its accounts, or ask the operator to add it."
    ),
    RejectReason.UNKNOWN_ORDER: RejectMapping(
        None,
        1,
        "no such order is remembered",
        "Check OrderID(37), or the id that the request names; an order that ended long ago is forgotten.",
    ),
    RejectReason.ORDER_MISMATCH: RejectMapping(
        None, OTHER, "Symbol(55), Side(54) or Account(1) differs from the order's", "Repeat what the order has."
    ),
    RejectReason.ORDER_ENDED: RejectMapping(
        None, 0, "the order has ended", "Nothing: OrdStatus(39) says how it ended, and its last report has come."
    ),
    # As with UNKNOWN_SYMBOL, neither 0 nor 1: the order lives.
    RejectReason.SUPERSEDED_CL_ORD_ID: RejectMapping(
        None,
        OTHER,
        "the order was replaced and has another ClOrdID now",
        "Name the id of the last ExecutionReport with 150=5, or OrderID(37).",
    ),
    RejectReason.INSTRUMENT_HALTED: RejectMapping(
        2, OTHER, "the instrument is halted", "Wait until it is resumed; cancels are taken meanwhile."
    ),
    RejectReason.PRICE_OUTSIDE_BAND: RejectMapping(
        OTHER, OTHER, "Price(44) is too far from the last trade's price", "Come nearer to the last price."
    ),
    RejectReason.NOTHING_TO_DO: RejectMapping(
        None, None, "what is asked for is so already", "Only the operator's commands are rejected so."
    ),
}
"""In order of precedence: when several hold, the first is given (docs/members/rules.md)."""


def request_rejection_text(reject_reason: int, detail: str) -> str:
    """Text(58) of a rejected request; `detail` is the message's own text, or empty."""
    return format_reject_text(RejectReason(reject_reason).name, REJECT_MAPPINGS[reject_reason].sentence, detail)


CODES: Final = (
    *(reject_reason.name for reject_reason in RejectReason),
    *(reject_reason.name for reject_reason in SessionRejectReason),
)
"""Every code there is."""

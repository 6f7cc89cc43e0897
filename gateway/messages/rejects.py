"""The venue's reasons for rejects, with their FIX codes and texts: the gateway's own, then the matcher's."""

from enum import unique
from typing import Final, NamedTuple

from exchange.records.trading.reject_reasons import RejectReason
from gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, LOGOUT, MARKET_DATA_REQUEST_REJECT
from gateway.fix.reject_reasons import (
    NO_REASON,
    NO_REPLY,
    OTHER,
    RejectCode,
    SessionRejectReason,
    format_reject_text,
)


@unique
class GatewayRejectReason(RejectCode):
    """A reject under the venue's policy."""

    TOO_MANY_CONNECTIONS = (
        NO_REPLY,
        NO_REASON,
        "more connections than the limit `connections`",
        "Close connections that are not needed.",
    )
    TOO_MANY_PENDING_CONNECTIONS = (
        NO_REPLY,
        NO_REASON,
        "more unauthenticated connections from one address than the limit `pending_connections`",
        "Send the Logon right after connecting. The oldest connection is closed first.",
    )
    FILE_DESCRIPTORS_EXHAUSTED = (
        NO_REPLY,
        NO_REASON,
        "the gateway is out of file descriptors; raise RLIMIT_NOFILE (`ulimit -n`), now {}",
        "Connect again, and notify the operator.",
    )
    TLS_FAILED = (
        NO_REPLY,
        NO_REASON,
        "the TLS handshake failed",
        "Use TLS 1.2 or later, trust the venue's certificate, and present a client certificate if one is required.",
    )
    CONNECTING_TOO_FAST = (
        NO_REPLY,
        NO_REASON,
        "more connections within a second than the limit `connections_per_s`",
        "Increase the reconnect interval.",
    )
    UNKNOWN_SENDER_COMP_ID = (
        NO_REPLY,
        NO_REASON,
        "no session has this SenderCompID(49)",
        "Check SenderCompID(49).",
    )
    WRONG_PORT = (
        NO_REPLY,
        NO_REASON,
        "the session belongs to another port",
        "Connect to the port for the session's purpose: order entry, drop copy or market data.",
    )
    TOKEN_SESSION = (
        NO_REPLY,
        NO_REASON,
        "the session belongs to a member token",
        "Use the token with the member API. For FIX, ask the operator for a session of your own.",
    )
    WRONG_TARGET_COMP_ID = (NO_REPLY, NO_REASON, "TargetCompID(56) does not match the venue", "Check TargetCompID(56).")
    WRONG_ADDRESS = (
        NO_REPLY,
        NO_REASON,
        "the source address is not allowed",
        "Connect from an address that is allowed for the session, or ask the operator to add this one.",
    )
    ALREADY_LOGGED_ON = (
        NO_REPLY,
        NO_REASON,
        "the session is already connected",
        "Close the other connection, or wait for it to time out.",
    )
    TOO_MANY_FAILED_LOGONS = (
        NO_REPLY,
        NO_REASON,
        "this address exceeded the limit `failed_logons`; the password was not checked",
        "Correct the password, and log on again after a minute.",
    )
    TOO_MANY_LOGONS = (
        NO_REPLY,
        NO_REASON,
        "more sessions are awaiting authentication than the limit `credential_queue`",
        "Log on again in a few seconds.",
    )
    LOGON_NOT_SERVED = (
        NO_REPLY,
        NO_REASON,
        "the venue could not answer the Logon within {} s",
        "Log on again. A venue component is starting or unavailable.",
    )
    NODE_CONGESTED = (
        NO_REPLY,
        NO_REASON,
        "this gateway has fallen behind, because its link to the other nodes is too slow",
        "Connect to another gateway.",
    )
    LOGON_REJECTED = (
        LOGOUT,
        NO_REASON,
        "credentials do not match",
        "Check Username(553), which may be absent, and Password(554). Only the first failure gets a Logout; "
        "later ones are closed without a reply until a Logon succeeds.",
    )
    BANNED_FOR_BREACHES = (
        LOGOUT,
        NO_REASON,
        "logged out for sending too many orders; log on again in {} s",
        "Wait for the stated time, then reduce the order rate.",
    )
    PASSWORD_CHANGE_NOT_ALLOWED = (
        LOGOUT,
        NO_REASON,
        "the session may not change its password with NewPassword(925)",
        "Log on without 925, or ask the operator for `password_change`.",
    )
    PASSWORD_CHANGE_IN_SAFE_MODE = (
        LOGOUT,
        NO_REASON,
        "NewPassword(925) is not accepted while the venue is in safe mode",
        "Log on without 925. The old password remains valid, and the operator can set a new one.",
    )
    PASSWORD_TOO_SHORT = (
        LOGOUT,
        NO_REASON,
        "NewPassword(925) needs at least {} bytes",
        "Choose a longer password. The old password remains valid.",
    )
    VERSION_NOT_ALLOWED = (
        LOGOUT,
        NO_REASON,
        "the session may not use {}",
        "Use a FIX version that is enabled for the session, or ask the operator to enable this one.",
    )
    VERSION_CHANGED = (
        LOGOUT,
        NO_REASON,
        "the session uses {}; another version needs ResetSeqNumFlag(141)=Y",
        "Log on with the previous version, or reset with 34=1 and 141=Y.",
    )
    TEST_MESSAGE = (
        LOGOUT,
        NO_REASON,
        "TestMessageIndicator(464)=Y is not accepted",
        "Omit 464, or connect to a test venue.",
    )
    TOO_MANY_BREACHES = (
        LOGOUT,
        NO_REASON,
        "more than {} orders were rejected as THROTTLED",
        "Wait 10 s before the next Logon, and reduce the order rate.",
    )
    QUEUE_TOO_LONG = (
        LOGOUT,
        NO_REASON,
        "the session's messages have waited for more than {} s in a busy or stalled venue",
        "Log on again, and keep fewer orders unanswered. Cancel on disconnect applies.",
    )
    OUTPUT_UNREAD = (
        NO_REPLY,
        NO_REASON,
        "the client has read none of its waiting messages for {} s",
        "Read the connection all the time, and log on again. Cancel on disconnect applies.",
    )
    REPORTS_UNREADABLE = (
        LOGOUT,
        NO_REASON,
        "reports cannot be read from the venue's history any more",
        "Contact the operator, who must restore a damaged file or accept its loss. Then log on again.",
    )
    VENUE_STOPS = (LOGOUT, NO_REASON, "log on again later", "Log on again later.")
    SESSION_REMOVED = (
        LOGOUT,
        NO_REASON,
        "the operator revoked the session or its password",
        "Ask the operator. Until the session is added again, a Logon is rejected as UNKNOWN_SENDER_COMP_ID.",
    )
    SESSION_DISABLED = (
        LOGOUT,
        NO_REASON,
        "the operator disabled the session",
        "Ask the operator to enable the session. Its sequence numbers and reports are kept.",
    )
    SESSION_CHANGED = (
        LOGOUT,
        NO_REASON,
        "the operator changed the session's {}; log on again",
        "Log on again, with the new password or from an allowed address if those have changed.",
    )
    NOT_ON_A_DROP_COPY = (
        BUSINESS_MESSAGE_REJECT,
        6,
        "a drop copy session accepts only trade and order status requests",
        "Send it on an order-entry session.",
    )
    NOT_IN_SCOPE = (
        BUSINESS_MESSAGE_REJECT,
        6,
        "DeliverToCompID(128) must name a participant in the drop copy's scope",
        "Set DeliverToCompID(128) to the orders' participant. It is required if several participants are in scope.",
    )
    MD_UNKNOWN_SYMBOL = (
        MARKET_DATA_REQUEST_REJECT,
        0,
        "Symbol(55) is not listed on this venue",
        "Correct the symbol, and send the whole request again.",
    )
    MD_DUPLICATE_REQUEST_ID = (
        MARKET_DATA_REQUEST_REJECT,
        1,
        "the request ID belongs to an active subscription",
        "Use another ID, or unsubscribe first. The active subscription continues.",
    )
    MD_TOO_MANY_SUBSCRIPTIONS = (
        MARKET_DATA_REQUEST_REJECT,
        2,
        "the session would have more than {} subscriptions",
        "Unsubscribe first, or use another session. Each symbol counts towards `market_data_subscriptions`.",
    )
    MD_REQUEST_TYPE_MISSING = (
        MARKET_DATA_REQUEST_REJECT,
        4,
        "SubscriptionRequestType(263) is required",
        "Send 0 for a snapshot, 1 to subscribe or 2 to unsubscribe.",
    )
    MD_UNSUPPORTED_DEPTH = (
        MARKET_DATA_REQUEST_REJECT,
        5,
        "MarketDepth(264) is not supported",
        "Send 0 for the full book, or a number of levels up to 100.",
    )
    MD_UNSUPPORTED_UPDATE_TYPE = (
        MARKET_DATA_REQUEST_REJECT,
        6,
        "MDUpdateType(265) is not supported",
        "Send 0 for full refreshes or 1 for incremental refreshes.",
    )
    MD_UNSUPPORTED_AGGREGATION = (
        MARKET_DATA_REQUEST_REJECT,
        7,
        "AggregatedBook(266) is not supported",
        "Omit 266 or send Y. The venue publishes price levels, not orders.",
    )
    MD_UNSUPPORTED_ENTRY_TYPE = (
        MARKET_DATA_REQUEST_REJECT,
        8,
        "MDEntryType(269) is not supported",
        "Request one or more of the allowed entry types.",
    )
    MD_UNSUPPORTED_TAG = (
        MARKET_DATA_REQUEST_REJECT,
        NO_REASON,
        "the venue does not apply this filter or instruction",
        "Omit the tag.",
    )
    MD_UNKNOWN_REQUEST_ID = (
        MARKET_DATA_REQUEST_REJECT,
        NO_REASON,
        "no active subscription has this request ID",
        "Unsubscribe with the ID of the subscription. Subscriptions end with their connection.",
    )


UNKNOWN_ORDER: Final = 5
"""OrdRejReason(103) for a status request that finds no order, regardless of the reject code."""


class RejectMapping(NamedTuple):
    """The FIX representation of a RejectReason.

    `ord_rej_reason` is tag 103 for an order, and `cxl_rej_reason` is tag 102 for a cancel or replace. Each is None if
    the reason does not apply to that request.

    The member API shows `sentence` too, after replacing the FIX field names by the API's names. If the result would not
    suit the API, `api_sentence` is set and is shown instead.
    """

    ord_rej_reason: int | None
    cxl_rej_reason: int | None
    sentence: str
    remedy: str
    api_sentence: str = ""


REJECT_MAPPINGS: Final[dict[int, RejectMapping]] = {
    RejectReason.QUARANTINED: RejectMapping(
        OTHER,
        OTHER,
        "the venue could not process the message, which had no effect",
        "Contact the operator before sending a similar message. The ClOrdID was not used.",
    ),
    RejectReason.THROTTLED: RejectMapping(
        None,
        None,
        "the rate limit is exceeded",
        "Reduce the rate and send the request again, or ask the operator to raise `records_per_s`. Cancels are still "
        "accepted. A session with `throttle = true` that keeps exceeding its own limit is logged out.",
    ),
    RejectReason.NOT_ENTITLED: RejectMapping(
        None, None, "the session lacks the entitlement", "Ask the operator for the entitlement."
    ),
    RejectReason.GATE_CLOSED: RejectMapping(
        None,
        None,
        "the instrument's partition was stalled; send the order again after the GATE_OPEN News",
        "The ClOrdID was not used. Cancels are accepted during a stall.",
        "the instrument's partition was stalled; send the order again shortly",
    ),
    RejectReason.UNKNOWN_PARTICIPANT: RejectMapping(
        OTHER,
        OTHER,
        "the participant may not trade here",
        "Contact the operator. Sessions of an unknown participant cannot log on.",
    ),
    RejectReason.DUPLICATE_CL_ORD_ID: RejectMapping(
        6,
        6,
        "ClOrdID(11) was used before",
        "Send the request with a ClOrdID that is unique across the participant's sessions.",
    ),
    # OrdRejReason(103) 8 is Stale Order (FIX 4.4 vol. 6). CxlRejReason(102) has no equivalent, so it is Other.
    RejectReason.LATE_ORDER: RejectMapping(
        8,
        OTHER,
        "the venue sequenced the request too late; send it again with a new ClOrdID(11)",
        "The venue was stalled. Check the price before sending the request again.",
    ),
    RejectReason.CLOCK_NOT_ACCEPTED: RejectMapping(
        8,
        OTHER,
        "the venue's operator must confirm the date before trading continues; cancels are accepted",
        "The venue was stopped for more than a week, or its clock is wrong. Send the order later, with a new ClOrdID.",
    ),
    RejectReason.STALE_ORDER: RejectMapping(
        8,
        OTHER,
        "first sent too long ago, or before a cancel on disconnect or a loss of the venue's data",
        "The order was delayed by more than `stale_after_s`, or the FIX engine resent it automatically. If it is still "
        "wanted, send it with a new ClOrdID.",
    ),
    RejectReason.KILL_SWITCH: RejectMapping(
        OTHER,
        OTHER,
        "the operator has blocked order entry",
        "Contact the operator. Cancels and status requests are accepted while a kill switch is active.",
    ),
    RejectReason.SAFE_MODE: RejectMapping(
        OTHER,
        OTHER,
        "the venue is in safe mode, and nothing trades until its operator ends that; cancels are accepted",
        "Resting orders can trade again as soon as safe mode ends, so cancel those that are no longer wanted.",
    ),
    RejectReason.SCRIPTED: RejectMapping(
        OTHER,
        OTHER,
        "a rule or a command of the sandbox rejected the request",
        "This occurs only in `ordinal sandbox`, whose rules can choose another reason and text.",
    ),
    # CxlRejReason(102) is Other, because the order may still be open under its correct symbol. With 0 (Too late to
    # cancel) or 1 (Unknown order), clients would treat the order as closed.
    RejectReason.UNKNOWN_SYMBOL: RejectMapping(
        1, OTHER, "Symbol(55) is not listed on this venue", "Use a symbol that the venue trades."
    ),
    RejectReason.INSTRUMENT_DELISTED: RejectMapping(
        1,
        OTHER,
        "the instrument was delisted, or is moving to another partition",
        "Its orders were canceled. If it is listed again, send the order with a new ClOrdID.",
    ),
    RejectReason.UNITS_CHANGED: RejectMapping(
        OTHER,
        OTHER,
        "the tick size or lot size changed while the request was in transit",
        "Check the price and quantity against the new sizes, and send the request with a new ClOrdID.",
    ),
    RejectReason.UNSUPPORTED_SCOPE: RejectMapping(
        None,
        None,
        "MassCancelRequestType(530) or MassStatusReqType(585) is neither 1 nor 7",
        "Ask for one symbol (1) or for all orders (7).",
        "the request is neither for one symbol nor for all orders",
    ),
    RejectReason.UNSUPPORTED_SIDE: RejectMapping(11, OTHER, "Side(54) is not supported", "Send 54=1, 2, 5 or 6."),
    RejectReason.UNSUPPORTED_ORDER_TYPE: RejectMapping(
        11,
        OTHER,
        "OrdType(40) is not supported for this request",
        "Send 40=1, 2, 3, 4, 5, B or K. A replace cannot change the order type.",
    ),
    RejectReason.UNSUPPORTED_TIME_IN_FORCE: RejectMapping(
        11,
        OTHER,
        "TimeInForce(59) is not supported for this request",
        "Send 59=0, 1, 2, 3, 4, 6 or 7, as the order type allows, or omit the tag. A replace cannot change to 3 or 4.",
    ),
    RejectReason.UNSUPPORTED_TERM: RejectMapping(
        11,
        OTHER,
        "the request has a field that the venue does not support",
        "Omit the named tag. The venue does not ignore it, because that would change the meaning of the order. "
        "If no tag is named, the order has post-only or MinQty(110) in an "
        "[invalid combination](rules.md#accepted-orders).",
        "the request has an unsupported term, or post_only, min_quantity or a price that does not fit the order",
    ),
    RejectReason.PRICE_MISSING: RejectMapping(OTHER, None, "a limit order needs Price(44)", "Send Price(44)."),
    RejectReason.PRICE_MALFORMED: RejectMapping(
        OTHER,
        OTHER,
        "Price(44) is not a plain positive decimal number within the limits",
        "Send digits with at most one point, no sign and no exponent.",
    ),
    RejectReason.PRICE_OFF_TICK: RejectMapping(
        OTHER, OTHER, "Price(44) is not a multiple of the tick", "Round the price to the instrument's tick size."
    ),
    RejectReason.QUANTITY_MISSING: RejectMapping(13, None, "OrderQty(38) is missing", "Send OrderQty(38)."),
    RejectReason.QUANTITY_MALFORMED: RejectMapping(
        13,
        OTHER,
        "OrderQty(38) is not a plain positive decimal number within the limits",
        "Send digits with at most one point, no sign and no exponent.",
    ),
    RejectReason.QUANTITY_OFF_LOT: RejectMapping(
        13, OTHER, "OrderQty(38) is not a multiple of the lot", "Round the quantity to the instrument's lot size."
    ),
    RejectReason.QUANTITY_TOO_LARGE: RejectMapping(
        3, OTHER, "OrderQty(38) exceeds the maximum size", "Split the order."
    ),
    RejectReason.INVALID_EXPIRY: RejectMapping(
        OTHER,
        OTHER,
        "a GTD order needs one ExpireTime(126) or ExpireDate(432) that has not passed, and other orders take neither",
        "With 59=6, send exactly one of them, not in the past. Otherwise omit both.",
        "time_in_force gtd needs either an expire_time or an expire_date that has not passed, and others take neither",
    ),
    RejectReason.INVALID_STOP_PRICE: RejectMapping(
        OTHER,
        OTHER,
        "a stop order needs a StopPx(99) that is a positive multiple of the tick and is fixed once triggered; "
        "other orders take none",
        "With 40=3 or 40=4, send a positive multiple of the tick size. Otherwise omit it. "
        "The StopPx of a triggered stop cannot change.",
    ),
    RejectReason.INVALID_MAX_FLOOR: RejectMapping(
        13,
        OTHER,
        "MaxFloor(111) must be a positive multiple of the lot, at most OrderQty(38), on an order that can rest",
        "Send a positive multiple of the lot size, at most OrderQty(38), on an order that can rest at a limit price.",
    ),
    RejectReason.PRICE_ABOVE_MAXIMUM: RejectMapping(
        OTHER,
        OTHER,
        "Price(44) or StopPx(99) is above the most that the contract can pay",
        "Send a price up to the instrument's `max_price`.",
    ),
    RejectReason.UNKNOWN_ACCOUNT: RejectMapping(
        15,
        None,
        "the participant has no such Account(1)",
        "Use one of the participant's accounts, or ask the operator to add this one.",
    ),
    RejectReason.UNUSED_CL_ORD_ID: RejectMapping(
        None,
        None,
        "no request has had this ID",
        "None. It answers only the member API's own lookups of an order.",
    ),
    RejectReason.ORDER_MOVED: RejectMapping(
        None,
        None,
        "the order ended before its instrument moved to another partition; request its status by OrderID(37)",
        "The order was accepted, so do not send it again. Its reports are in the drop copy too.",
    ),
    RejectReason.UNKNOWN_ORDER: RejectMapping(
        None,
        1,
        "order not found, or no longer remembered",
        "Check OrderID(37), OrigClOrdID(41) or ClOrdID(11). The venue does not retain terminal orders indefinitely.",
    ),
    RejectReason.ORDER_MISMATCH: RejectMapping(
        None,
        OTHER,
        "Symbol(55), Side(54) or Account(1) differs from the order's",
        "Send the same values as in the original order.",
    ),
    RejectReason.ORDER_ENDED: RejectMapping(
        None,
        0,
        "the order is no longer open",
        "No action is needed. OrdStatus(39) gives the final state, which has already been reported.",
    ),
    # CxlRejReason(102) is Other, because the order is still open. With 0 (Too late to cancel) or 1 (Unknown order),
    # clients would treat the order as closed.
    RejectReason.SUPERSEDED_CL_ORD_ID: RejectMapping(
        None,
        OTHER,
        "the order was replaced and has another ClOrdID now",
        "Use the ClOrdID of the latest ExecutionReport with 150=5, or OrderID(37).",
    ),
    RejectReason.CONTRACT_CLOSED: RejectMapping(
        2, OTHER, "the contract has closed", "Wait for the settlement. Its orders were canceled, and positions stay."
    ),
    RejectReason.INSTRUMENT_HALTED: RejectMapping(
        2, OTHER, "the instrument is halted", "Wait until trading resumes. Cancels are accepted during a halt."
    ),
    RejectReason.MARKET_CLOSED: RejectMapping(
        2, OTHER, "the instrument is closed", "Wait until it opens. Cancels and quantity reductions are accepted."
    ),
    RejectReason.WRONG_PHASE: RejectMapping(
        11,
        OTHER,
        "the current trading phase does not accept this kind of order",
        "Change the order type, time in force or instruction, or wait for a phase that accepts it.",
    ),
    RejectReason.PRICE_OUTSIDE_BAND: RejectMapping(
        OTHER, OTHER, "Price(44) is too far from the reference price", "Send a price within the allowed range."
    ),
    RejectReason.STOP_PRICE_REACHED: RejectMapping(
        OTHER,
        OTHER,
        "the last trade price has already reached StopPx(99)",
        "Send a buy stop above the last trade price, a sell stop below it, or a market or limit order.",
    ),
    RejectReason.POST_ONLY_WOULD_TRADE: RejectMapping(
        OTHER, OTHER, "the post-only order would trade on entry", "Send a less aggressive price, or omit 18=6."
    ),
    RejectReason.NO_OPPOSITE_ORDERS: RejectMapping(
        OTHER,
        None,
        "a market-to-limit order needs an opposite order to take its price from",
        "Send a limit order. An order beyond the instrument's price protection does not count.",
    ),
    RejectReason.NOTIONAL_TOO_SMALL: RejectMapping(
        13,
        OTHER,
        "the order's value is below the instrument's minimum",
        "Raise the quantity. The security list and the HTTP API give the instrument's `min_notional`.",
    ),
    RejectReason.NOTIONAL_TOO_LARGE: RejectMapping(
        3,
        OTHER,
        "the order's value exceeds the participant's maximum",
        "Reduce the quantity, set a tighter limit price, cancel other orders that close the same position, or ask the "
        "operator to raise `max_notional`.",
    ),
    RejectReason.TOO_MANY_OPEN_ORDERS: RejectMapping(
        3,
        None,
        "the participant has its maximum number of open orders in this partition",
        "Cancel an order, or ask the operator to raise `max_open_orders`.",
    ),
    RejectReason.POSITION_LIMIT: RejectMapping(
        3,
        OTHER,
        "the order could take the participant's position beyond the instrument's limit",
        "Reduce the quantity, or cancel other orders on the same side.",
    ),
    RejectReason.CREDIT_CHECK_REQUIRED: RejectMapping(
        OTHER,
        None,
        "only credit-checked participants may trade a collateralized contract",
        "Ask the operator to set `credit_check` for the participant.",
    ),
    RejectReason.CREDIT_UNAVAILABLE: RejectMapping(
        OTHER,
        OTHER,
        "the funds for the request could not be checked",
        "Send the request again shortly with a new ClOrdID. If this persists, ask the operator to check the ledger.",
    ),
    RejectReason.INSUFFICIENT_CREDIT: RejectMapping(
        3,
        OTHER,
        "the order exceeds the participant's free funds",
        "Send a smaller order, cancel other orders, or deposit funds.",
    ),
    RejectReason.TRADE_TOO_OLD: RejectMapping(
        None,
        None,
        "the trade is too old to bust or correct",
        "Settle the difference with ledger transfers. This applies only to operator commands.",
    ),
    RejectReason.UNKNOWN_TRADE: RejectMapping(
        None,
        None,
        "no trade has this ID",
        "Use the trade's SecondaryExecID(527). This applies only to operator commands.",
    ),
    RejectReason.TRADE_BUSTED: RejectMapping(
        None, None, "the trade is busted already", "A bust is final. This applies only to operator commands."
    ),
    RejectReason.NOTHING_TO_DO: RejectMapping(
        None, None, "the command would change nothing", "No action is needed. This applies only to operator commands."
    ),
}
"""The FIX representation of each RejectReason.

The entries are in order of precedence: if several reasons apply, the first is reported (docs/reference/rules.md).
"""


def format_request_reject(reject_reason: int, detail: str) -> str:
    """Format Text(58) for a rejected request. `detail` describes the offending value and may be empty."""
    return format_reject_text(RejectReason(reject_reason).name, REJECT_MAPPINGS[reject_reason].sentence, detail)


CODES: Final = (
    *(reject_reason.name for reject_reason in RejectReason),
    *(reject_reason.name for reject_reason in (*GatewayRejectReason, *SessionRejectReason)),
)
"""All reject codes."""

"""The reasons for which the venue, rather than the FIX session protocol, rejects a connection, Logon or message."""

from enum import unique

from ordinal.gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, LOGOUT, MARKET_DATA_REQUEST_REJECT
from ordinal.gateway.fix.reject_reasons import NO_REASON, NO_REPLY, RejectCode


@unique
class GatewayRejectReason(RejectCode):
    """A reject under the venue's policy."""

    TOO_MANY_CONNECTIONS = (
        NO_REPLY, NO_REASON, "more connections than the limit `connections`", "Close connections that are not needed.",
    )  # fmt: skip
    TOO_MANY_PENDING_CONNECTIONS = (
        NO_REPLY, NO_REASON, "more unauthenticated connections from one address than the limit `pending_connections`",
        "Send the Logon right after connecting. The oldest connection is closed first.",
    )  # fmt: skip
    FILE_DESCRIPTORS_EXHAUSTED = (
        NO_REPLY, NO_REASON, "the gateway is out of file descriptors; raise RLIMIT_NOFILE (`ulimit -n`), now {}",
        "Connect again, and notify the operator.",
    )  # fmt: skip
    TLS_FAILED = (
        NO_REPLY, NO_REASON, "the TLS handshake failed",
        "Use TLS 1.2 or later, trust the venue's certificate, and present a client certificate if one is required.",
    )  # fmt: skip
    CONNECTING_TOO_FAST = (
        NO_REPLY, NO_REASON, "more connections within a second than the limit `connections_per_s`",
        "Increase the reconnect interval.",
    )  # fmt: skip
    UNKNOWN_SENDER_COMP_ID = (
        NO_REPLY, NO_REASON, "no session has this SenderCompID(49)", "Check SenderCompID(49) and the port.",
    )  # fmt: skip
    WRONG_TARGET_COMP_ID = (NO_REPLY, NO_REASON, "TargetCompID(56) does not match the venue", "Check TargetCompID(56).")
    WRONG_ADDRESS = (
        NO_REPLY, NO_REASON, "the source address is not allowed",
        "Connect from an address that is allowed for the session, or ask the operator to add this one.",
    )  # fmt: skip
    ALREADY_LOGGED_ON = (
        NO_REPLY, NO_REASON, "the session is already connected",
        "Close the other connection, or wait for it to time out.",
    )  # fmt: skip
    TOO_MANY_FAILED_LOGONS = (
        NO_REPLY, NO_REASON, "this address exceeded the limit `failed_logons`; the password was not checked",
        "Correct the password, and log on again after `failed_logons_s`.",
    )  # fmt: skip
    TOO_MANY_LOGONS = (
        NO_REPLY, NO_REASON, "more sessions are awaiting authentication than the limit `credential_queue`",
        "Log on again in a few seconds.",
    )  # fmt: skip
    LOGON_NOT_SERVED = (
        NO_REPLY, NO_REASON, "the venue could not answer the Logon within {} s",
        "Log on again. A venue component is starting or unavailable.",
    )  # fmt: skip
    LOGON_REJECTED = (
        LOGOUT, NO_REASON, "credentials do not match",
        "Check Username(553), which may be absent, and Password(554). Only the first failure gets a Logout; "
        "later ones are closed without a reply until a Logon succeeds.",
    )  # fmt: skip
    BANNED_FOR_BREACHES = (
        LOGOUT, NO_REASON, "logged out for sending too many orders; log on again in {} s",
        "Wait for the stated time, then reduce the order rate.",
    )  # fmt: skip
    PASSWORD_CHANGE_NOT_ALLOWED = (
        LOGOUT, NO_REASON, "the session may not change its password with NewPassword(925)",
        "Log on without 925, or ask the operator for `password_change`.",
    )  # fmt: skip
    PASSWORD_TOO_SHORT = (
        LOGOUT, NO_REASON, "NewPassword(925) needs at least {} bytes",
        "Choose a longer password. The old password remains valid.",
    )  # fmt: skip
    VERSION_NOT_ALLOWED = (
        LOGOUT, NO_REASON, "the session may not use {}",
        "Use a FIX version that is enabled for the session, or ask the operator to enable this one.",
    )  # fmt: skip
    VERSION_CHANGED = (
        LOGOUT, NO_REASON, "the session uses {}; another version needs ResetSeqNumFlag(141)=Y",
        "Log on with the previous version, or reset with 34=1 and 141=Y.",
    )  # fmt: skip
    TEST_MESSAGE = (
        LOGOUT, NO_REASON, "TestMessageIndicator(464)=Y is not accepted", "Omit 464, or connect to a test venue.",
    )  # fmt: skip
    TOO_MANY_BREACHES = (
        LOGOUT, NO_REASON, "more than {} orders were rejected as THROTTLED",
        "Wait for `throttle_ban_s` before the next Logon, and reduce the order rate.",
    )  # fmt: skip
    REPORTS_UNREADABLE = (
        LOGOUT, NO_REASON, "reports cannot be read from the venue's history any more",
        "Contact the operator, who must restore a damaged file or accept its loss. Then log on again.",
    )  # fmt: skip
    VENUE_STOPS = (LOGOUT, NO_REASON, "log on again later", "Log on again later.")
    SESSION_REMOVED = (
        LOGOUT, NO_REASON, "the operator revoked the session or its password",
        "Ask the operator. Until the session is added again, a Logon is rejected as UNKNOWN_SENDER_COMP_ID.",
    )  # fmt: skip
    SESSION_DISABLED = (
        LOGOUT, NO_REASON, "the operator disabled the session",
        "Ask the operator to enable the session. Its sequence numbers and reports are kept.",
    )  # fmt: skip
    NOT_ON_A_DROP_COPY = (
        BUSINESS_MESSAGE_REJECT, 6, "a drop copy session accepts only trade and order status requests",
        "Send it on an order-entry session.",
    )  # fmt: skip
    NOT_IN_SCOPE = (
        BUSINESS_MESSAGE_REJECT, 6, "DeliverToCompID(128) must name a participant in the drop copy's scope",
        "Set DeliverToCompID(128) to the orders' participant. It is required if several participants are in scope.",
    )  # fmt: skip
    MD_UNKNOWN_SYMBOL = (
        MARKET_DATA_REQUEST_REJECT, 0, "Symbol(55) is not listed on this venue",
        "Correct the symbol, and send the whole request again.",
    )  # fmt: skip
    MD_DUPLICATE_REQUEST_ID = (
        MARKET_DATA_REQUEST_REJECT, 1, "the request ID belongs to an active subscription",
        "Use another ID, or unsubscribe first. The active subscription continues.",
    )  # fmt: skip
    MD_TOO_MANY_SUBSCRIPTIONS = (
        MARKET_DATA_REQUEST_REJECT, 2, "the session would have more than {} subscriptions",
        "Unsubscribe first, or use another session. Each symbol counts towards `market_data_subscriptions`.",
    )  # fmt: skip
    MD_REQUEST_TYPE_MISSING = (
        MARKET_DATA_REQUEST_REJECT, 4, "SubscriptionRequestType(263) is required",
        "Send 0 for a snapshot, 1 to subscribe or 2 to unsubscribe.",
    )  # fmt: skip
    MD_UNSUPPORTED_DEPTH = (
        MARKET_DATA_REQUEST_REJECT, 5, "MarketDepth(264) is not supported",
        "Send 0 for the full book, or a number of levels up to `market_data_depth`.",
    )  # fmt: skip
    MD_UNSUPPORTED_UPDATE_TYPE = (
        MARKET_DATA_REQUEST_REJECT, 6, "MDUpdateType(265) is not supported",
        "Send 0 for full refreshes or 1 for incremental refreshes.",
    )  # fmt: skip
    MD_UNSUPPORTED_AGGREGATION = (
        MARKET_DATA_REQUEST_REJECT, 7, "AggregatedBook(266) is not supported",
        "Omit 266 or send Y. The venue publishes price levels, not orders.",
    )  # fmt: skip
    MD_UNSUPPORTED_ENTRY_TYPE = (
        MARKET_DATA_REQUEST_REJECT, 8, "MDEntryType(269) is not supported",
        "Request one or more of the allowed entry types.",
    )  # fmt: skip
    MD_UNSUPPORTED_TAG = (
        MARKET_DATA_REQUEST_REJECT, NO_REASON, "the venue does not apply this filter or instruction",
        "Omit the tag.",
    )  # fmt: skip
    MD_UNKNOWN_REQUEST_ID = (
        MARKET_DATA_REQUEST_REJECT, NO_REASON, "no active subscription has this request ID",
        "Unsubscribe with the ID of the subscription. Subscriptions end with their connection.",
    )  # fmt: skip

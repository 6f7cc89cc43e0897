"""The reasons for session-level rejects, Logouts and disconnects.

A reason's name is its code. The code labels the metric and starts Text(58), as `CODE: sentence` with an optional detail
in parentheses. docs/reference/rejects.md is generated from this table and gateway.messages.order_rejects. The FIX
reason values (tags 102, 103, 373 and 380) are defined in the gateway, because records and decoders do not use them.
"""

from enum import Enum, unique
from typing import Final

from gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, LOGOUT, REJECT

OTHER: Final = 99
"""The value "Other" of tags 102, 103 and 373."""


NO_REASON: Final = -1
"""The reason value for a message type that has no reason tag."""

NO_REPLY: Final = b""
"""The MsgType value for closing the connection without a reply."""


@unique
class SessionRejectReason(Enum):
    """A session-level reject: (MsgType of the reply, value of tag 373 or 380, sentence, remedy).

    The sentence is a format string. Logon rejects are listed in the order in which they are checked.
    """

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
    LOGON_OVERDUE = (NO_REPLY, NO_REASON, "no Logon within {} s", "Send the Logon right after connecting.")
    NO_LOGON = (
        NO_REPLY, NO_REASON, "the first message is not a valid Logon",
        "Send a Logon(A) in a supported FIX version, with tags 49, 56, 34 and a current SendingTime(52).",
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
    CLOCK_TOO_FAR_OFF = (
        LOGOUT, NO_REASON, "SendingTime(52) is more than {} s from the venue's clock",
        "Synchronize the client's clock, and send UTC.",
    )  # fmt: skip
    TEST_MESSAGE = (
        LOGOUT, NO_REASON, "TestMessageIndicator(464)=Y is not accepted", "Omit 464, or connect to a test venue.",
    )  # fmt: skip
    INVALID_LOGON_OPTION = (
        LOGOUT, NO_REASON, "unsupported value",
        "The text names the tag, the value received and the values allowed. Send one of those.",
    )  # fmt: skip
    RESET_NEEDS_34_1 = (
        LOGOUT, NO_REASON, "ResetSeqNumFlag(141)=Y needs MsgSeqNum(34)=1",
        "Reset the sequence numbers before sending the Logon.",
    )  # fmt: skip
    # FIX engines parse the number after "expecting". Keep the conventional sentence, and put neither that word nor a
    # digit before it.
    MSG_SEQ_NUM_TOO_LOW = (
        LOGOUT, NO_REASON, "MsgSeqNum too low, expecting {} but received {}",
        "Continue from the expected sequence number, or reset with 141=Y.",
    )  # fmt: skip

    NEXT_EXPECTED_TOO_HIGH = (
        LOGOUT, NO_REASON, "the next MsgSeqNum is {}, but NextExpectedMsgSeqNum(789) is {}",
        "The client's message store does not match the venue's. Contact the operator, or reset with 141=Y.",
    )  # fmt: skip
    TOO_MANY_BREACHES = (
        LOGOUT, NO_REASON, "more than {} orders were rejected as THROTTLED",
        "Wait for `throttle_ban_s` before the next Logon, and reduce the order rate.",
    )  # fmt: skip
    MSG_SEQ_NUM_MISSING = (
        LOGOUT, NO_REASON, "MsgSeqNum(34) is missing or invalid", "Send MsgSeqNum(34) in every message.",
    )  # fmt: skip
    INCORRECT_BEGIN_STRING = (
        LOGOUT, NO_REASON, "BeginString(8) differs from the Logon", "Send the same BeginString(8) as in the Logon.",
    )  # fmt: skip
    MESSAGE_TOO_LONG = (LOGOUT, NO_REASON, "a message is longer than {} bytes", "Send shorter messages.")
    TOO_MANY_GARBLED = (
        LOGOUT, NO_REASON, "more than {} messages were garbled",
        "Check how BodyLength(9) and CheckSum(10) are calculated.",
    )  # fmt: skip
    PEER_SILENT = (
        NO_REPLY, NO_REASON, "no message for 2.4 times HeartBtInt(108) of {} s",
        "Send heartbeats, and answer TestRequests.",
    )  # fmt: skip
    PROBE_UNANSWERED = (
        NO_REPLY, NO_REASON, "no answer to a TestRequest within {} s, while another connection wants the session",
        "No action is needed. The unresponsive connection is closed so that the new one can log on.",
    )  # fmt: skip
    LOGON_AFTER_LOGOUT = (
        NO_REPLY, NO_REASON, "received a Logon while waiting for the Logout reply",
        "Answer the Logout, and log on again on a new connection.",
    )  # fmt: skip
    RESEND_UNANSWERED = (
        LOGOUT, NO_REASON, "no answer to the ResendRequest from {}",
        "Resend the requested messages, or send a gap fill.",
    )  # fmt: skip
    TOO_MANY_RESEND_REQUESTS = (
        LOGOUT, NO_REASON, "more than {} ResendRequests are waiting",
        "Wait for each resend to complete before requesting another.",
    )  # fmt: skip
    REPORTS_UNREADABLE = (
        LOGOUT, NO_REASON, "reports cannot be read from the venue's history any more",
        "Contact the operator, who must restore a damaged file or accept its loss. Then log on again.",
    )  # fmt: skip
    VENUE_STOPS = (LOGOUT, NO_REASON, "log on again later", "Log on again later.")
    SESSION_RESET = (
        LOGOUT, NO_REASON, "log on again with MsgSeqNum(34)=1",
        "The schedule or the operator reset both sequence numbers. A Logon with the old ones is answered with 141=Y.",
    )  # fmt: skip
    SESSION_REMOVED = (
        LOGOUT, NO_REASON, "the operator revoked the session or its password",
        "Ask the operator. Until the session is added again, a Logon is rejected as UNKNOWN_SENDER_COMP_ID.",
    )  # fmt: skip

    INVALID_TAG_NUMBER = (
        REJECT, 0, "no such tag in this FIX version", "Omit the tag, or ask the operator to add it to `ignored_tags`.",
    )  # fmt: skip
    REQUIRED_TAG_MISSING = (REJECT, 1, "a required tag is missing", "Send the tag that RefTagID(371) names.")
    TAG_NOT_DEFINED = (
        REJECT, 2, "tag not defined for this message type",
        "Omit the tag, or ask the operator to add it to `ignored_tags`.",
    )  # fmt: skip
    TAG_WITHOUT_VALUE = (REJECT, 4, "a tag has no value", "Omit tags that have no value.")
    VALUE_INCORRECT = (
        REJECT, 5, "value is incorrect for this tag", "Send a valid value. The text gives details in parentheses.",
    )  # fmt: skip
    INCORRECT_DATA_FORMAT = (REJECT, 6, "incorrect data format for value", "See FIX 4.4 vol. 1, data types.")
    COMP_ID_PROBLEM = (
        REJECT, 9, "SenderCompID(49) or TargetCompID(56) differs from the Logon",
        "Send the same CompIDs as in the Logon. A Logout follows.",
    )  # fmt: skip
    SENDING_TIME_ACCURACY = (
        REJECT, 10, "SendingTime(52) is too far from the venue's clock, or before OrigSendingTime(122)",
        "Synchronize the client's clock. A Logout follows.",
    )  # fmt: skip
    INVALID_MSG_TYPE = (REJECT, 11, "no such MsgType(35) in this FIX version", "Check MsgType(35).")
    TAG_REPEATED = (REJECT, 13, "a tag appears more than once", "Send each tag once, except in repeating groups.")
    TAG_OUT_OF_ORDER = (
        REJECT, 14, "tag is out of the required order",
        "Send header tags first, each data field directly after its length field, and CheckSum(10) last.",
    )  # fmt: skip
    GROUP_FIELDS_OUT_OF_ORDER = (
        REJECT, 15, "tags of a repeating group are out of order", "Begin each entry with the group's first tag.",
    )  # fmt: skip
    GROUP_COUNT_MISMATCH = (
        REJECT, 16, "incorrect NumInGroup count for repeating group", "Set the count to the number of entries.",
    )  # fmt: skip
    UNSUPPORTED_APPL_VERSION = (
        REJECT, 18, "ApplVerID(1128) must be 9", "Send messages of FIX 5.0 SP2, with 1128=9 or without 1128.",
    )  # fmt: skip
    RESET_NOT_ALLOWED = (
        REJECT, OTHER, "SequenceReset-Reset is not enabled for this session", "Send a gap fill, or log on with 141=Y.",
    )  # fmt: skip
    LOGON_IN_SESSION = (REJECT, OTHER, "the session is already logged on", "To reset, log on with 141=Y and 34=1.")

    UNSUPPORTED_MESSAGE_TYPE = (
        BUSINESS_MESSAGE_REJECT, 3, "MsgType(35) is not supported on this session",
        "Check which port, if any, supports the message type.",
    )  # fmt: skip
    NOT_ON_A_DROP_COPY = (
        BUSINESS_MESSAGE_REJECT, 6, "a drop copy session accepts only trade and order status requests",
        "Send it on an order-entry session.",
    )  # fmt: skip
    NOT_IN_SCOPE = (
        BUSINESS_MESSAGE_REJECT, 6, "DeliverToCompID(128) must name a participant in the drop copy's scope",
        "Set DeliverToCompID(128) to the orders' participant. It is required if several participants are in scope.",
    )  # fmt: skip

    def __init__(self, msg_type: bytes, reason: int, sentence: str, remedy: str) -> None:
        self.msg_type = msg_type
        self.reason = reason
        self.sentence = sentence
        self.remedy = remedy

    def text(self, *values: object, detail: str = "") -> str:
        """Format Text(58) as `CODE: sentence (detail)`, substituting `values` into the sentence."""
        return format_reject_text(self.name, self.sentence.format(*values), detail)


def format_reject_text(code: str, sentence: str, detail: str) -> str:
    """Format Text(58) as `CODE: sentence (detail)`."""
    return f"{code}: {sentence} ({detail})" if detail else f"{code}: {sentence}"


def code_of(text: str) -> str:
    """Return the code at the start of a reject text."""
    return text.partition(":")[0]


LOGOUT_REQUIRED: Final = frozenset(
    (
        SessionRejectReason.MSG_SEQ_NUM_TOO_LOW.name,
        SessionRejectReason.RESET_NEEDS_34_1.name,
        SessionRejectReason.INVALID_LOGON_OPTION.name,
    )
)
"""Logon reject codes that get a Logout even if reports are unacknowledged: the peer needs the text (decision 28)."""

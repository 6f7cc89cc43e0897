"""Every rejection that a member can get from the venue, in one table.

The name of a rejection is its code. It stands at the front of Text(58) as `CODE: sentence`, sometimes with what the
message itself said in brackets; it labels the metric, and docs/reference/rejects.md is made of this file. It lies beside the FIX
session because the values of 102, 103, 373 and 380 are those of FIX 4.4, which no record and no decoder knows.
"""

from enum import Enum, unique
from typing import Final

from gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, LOGOUT, REJECT

OTHER: Final = 99
"""The value of 102, 103 and 373 for what FIX 4.4 has no value for."""


NO_REASON: Final = -1
"""In place of a reason: the message has no tag for one."""

SILENCE: Final = b""
"""In place of a MsgType: the connection is closed without a word."""


@unique
class SessionRejectReason(Enum):
    """What a session rejects by itself: (MsgType that says so, 373 or 380, sentence, remedy).

    Braces of a sentence are filled in. The logons come in the order in which they are judged.
    """

    TOO_MANY_CONNECTIONS = (
        SILENCE, NO_REASON, "more connections than the limit `connections`", "Close connections that are not needed.",
    )  # fmt: skip
    TOO_MANY_PENDING_CONNECTIONS = (
        SILENCE, NO_REASON, "more unauthenticated connections from one address than the limit `pending_connections`",
        "Send the Logon right after connecting. The oldest connection is closed first.",
    )  # fmt: skip
    FILE_DESCRIPTORS_EXHAUSTED = (
        SILENCE, NO_REASON, "the gateway is out of file descriptors; raise RLIMIT_NOFILE (`ulimit -n`), now {}",
        "Connect again, and notify the operator.",
    )  # fmt: skip
    TLS_FAILED = (
        SILENCE, NO_REASON, "the TLS handshake has failed",
        "Speak TLS 1.2 or later, trust the venue's certificate, and show one of your own if the venue asks for it.",
    )  # fmt: skip
    LOGON_OVERDUE = (SILENCE, NO_REASON, "no Logon within {} s", "Send the Logon at once.")
    NO_LOGON = (
        SILENCE, NO_REASON, "the first message is no sound Logon",
        "Send a Logon(A) of FIX 4.4 with 49, 56, 34 and a SendingTime(52) near the venue's clock.",
    )  # fmt: skip
    CONNECTING_TOO_FAST = (
        SILENCE, NO_REASON, "more connections within a second than the limit `connections_per_s`",
        "Wait a little longer before each new attempt.",
    )  # fmt: skip
    UNKNOWN_SENDER_COMP_ID = (SILENCE, NO_REASON, "SenderCompID(49) is no session here", "Check 49 and the port.")
    WRONG_TARGET_COMP_ID = (SILENCE, NO_REASON, "TargetCompID(56) is not this venue's", "Check 56.")
    WRONG_ADDRESS = (
        SILENCE, NO_REASON, "the session may not be used from there",
        "Connect from an address that is agreed, or ask the operator for another.",
    )  # fmt: skip
    ALREADY_LOGGED_ON = (
        SILENCE, NO_REASON, "the session has a connection",
        "Close the other connection, or wait until it is found dead.",
    )  # fmt: skip
    TOO_MANY_FAILED_LOGONS = (
        SILENCE, NO_REASON, "more wrong passwords came from there than the limit `failed_logons`, and none is checked",
        "Mend the password, and log on again after `failed_logons_s`.",
    )  # fmt: skip
    TOO_MANY_LOGONS = (
        SILENCE, NO_REASON, "more sessions wait for the check of their passwords than the limit `credential_queue`",
        "Log on again a few seconds later: those who were before you are served meanwhile.",
    )  # fmt: skip
    LOGON_NOT_SERVED = (
        SILENCE, NO_REASON, "the venue could not answer the Logon within {} s",
        "Log on again: a part of the venue is starting, or away.",
    )  # fmt: skip
    LOGON_REJECTED = (
        LOGOUT, NO_REASON, "credentials do not match",
        "Check Username(553), which may be absent, and Password(554). Only the first failure gets a Logout; "
        "later ones are closed without a reply until a Logon succeeds.",
    )  # fmt: skip
    BANNED_FOR_BREACHES = (
        LOGOUT, NO_REASON, "logged out for sending too many orders; log on again in {} s", "Wait, and send less.",
    )  # fmt: skip
    PASSWORD_CHANGE_NOT_ALLOWED = (
        LOGOUT, NO_REASON, "the session may not change its password with NewPassword(925)",
        "Log on without 925, or ask the operator for `password_change`.",
    )  # fmt: skip
    PASSWORD_TOO_SHORT = (
        LOGOUT, NO_REASON, "NewPassword(925) needs at least {} bytes", "Choose a longer one: the old one still holds.",
    )  # fmt: skip
    VERSION_NOT_ALLOWED = (
        LOGOUT, NO_REASON, "the session may not speak {}", "Use a version that is agreed, or ask the operator.",
    )  # fmt: skip
    VERSION_CHANGED = (
        LOGOUT, NO_REASON, "the session goes on in {}; another version needs ResetSeqNumFlag(141)=Y",
        "Log on as before, or with 34=1 and 141=Y.",
    )  # fmt: skip
    CLOCK_TOO_FAR_OFF = (
        LOGOUT, NO_REASON, "SendingTime(52) is more than {} s from the venue's clock", "Set the clock.",
    )  # fmt: skip
    TEST_MESSAGE = (
        LOGOUT, NO_REASON, "TestMessageIndicator(464)=Y is not for this venue", "Connect to a venue for tests.",
    )  # fmt: skip
    INVALID_LOGON_OPTION = (
        LOGOUT, NO_REASON, "unsupported value",
        "The text names the tag, the value received and the values allowed. Send one of those.",
    )  # fmt: skip
    RESET_NEEDS_34_1 = (
        LOGOUT, NO_REASON, "ResetSeqNumFlag(141)=Y needs MsgSeqNum(34)=1",
        "Reset the numbers before the Logon is sent.",
    )  # fmt: skip
    # Engines find the number behind the word "expecting" wherever it stands, so the code may go before it; the sentence
    # stays as they know it, and neither that word nor a digit may come earlier in the text.
    MSG_SEQ_NUM_TOO_LOW = (
        LOGOUT, NO_REASON, "MsgSeqNum too low, expecting {} but received {}",
        "Go on with the number that is named, or reset with 141=Y.",
    )  # fmt: skip

    NEXT_EXPECTED_TOO_HIGH = (
        LOGOUT, NO_REASON, "the next number is {}, and NextExpectedMsgSeqNum(789) is {}",
        "The engine's store is another session's, or the venue's: ask the operator, or reset with 141=Y.",
    )  # fmt: skip
    TOO_MANY_BREACHES = (
        LOGOUT, NO_REASON, "more than {} orders were rejected as THROTTLED",
        "Wait for `throttle_ban_s` before the next Logon, and send less.",
    )  # fmt: skip
    MSG_SEQ_NUM_MISSING = (LOGOUT, NO_REASON, "MsgSeqNum(34) is missing or no number", "Number every message.")
    INCORRECT_BEGIN_STRING = (LOGOUT, NO_REASON, "BeginString(8) is not the session's", "Send 8=FIX.4.4.")
    MESSAGE_TOO_LONG = (LOGOUT, NO_REASON, "a message is longer than {} bytes", "Send less at once.")
    TOO_MANY_GARBLED = (
        LOGOUT, NO_REASON, "more than {} messages were garbled",
        "Check BodyLength(9) and CheckSum(10) of what is sent.",
    )  # fmt: skip
    PEER_SILENT = (
        SILENCE, NO_REASON, "no message for 2.4 times HeartBtInt(108) of {} s",
        "Send heartbeats, and answer TestRequests.",
    )  # fmt: skip
    PROBE_UNANSWERED = (
        SILENCE, NO_REASON, "no answer to a TestRequest within {} s, while another connection wants the session",
        "Nothing: it is how the other connection gets in.",
    )  # fmt: skip
    LOGON_AFTER_LOGOUT = (
        SILENCE, NO_REASON, "a Logon where the answer to the venue's Logout was due",
        "Answer the Logout, and log on again on a new connection.",
    )  # fmt: skip
    RESEND_UNANSWERED = (
        LOGOUT, NO_REASON, "no answer to the ResendRequest from {}", "Answer with the messages, or with a gap fill.",
    )  # fmt: skip
    TOO_MANY_RESEND_REQUESTS = (
        LOGOUT, NO_REASON, "more than {} ResendRequests are waiting", "Wait for one answer before asking again.",
    )  # fmt: skip
    REPORTS_UNREADABLE = (
        LOGOUT, NO_REASON, "reports cannot be read from the venue's history any more",
        "Contact the operator, who must restore a damaged file or accept its loss. Then log on again.",
    )  # fmt: skip
    VENUE_STOPS = (LOGOUT, NO_REASON, "log on again later", "Log on again later.")
    SESSION_RESET = (
        LOGOUT, NO_REASON, "log on again with MsgSeqNum(34)=1",
        "Both numberings begin again, by schedule or by the operator. An engine that goes on with its old numbers is "
        "told so in the answer, with 141=Y.",
    )  # fmt: skip
    SESSION_REMOVED = (
        LOGOUT, NO_REASON, "the operator has withdrawn the session, or its password",
        "Ask the operator. Until the session is added again, a Logon is rejected as UNKNOWN_SENDER_COMP_ID.",
    )  # fmt: skip

    INVALID_TAG_NUMBER = (
        REJECT,
        0,
        "the version has no such tag",
        "Leave out the tag, or have the operator ignore it.",
    )
    REQUIRED_TAG_MISSING = (REJECT, 1, "a required tag is missing", "Send the tag that RefTagID(371) names.")
    TAG_NOT_DEFINED = (
        REJECT, 2, "the message does not have this tag", "Leave out the tag, or have the operator ignore it.",
    )  # fmt: skip
    TAG_WITHOUT_VALUE = (REJECT, 4, "a tag has no value", "Leave out tags without a value.")
    VALUE_INCORRECT = (REJECT, 5, "the tag does not take this value", "The brackets say what is allowed.")
    INCORRECT_DATA_FORMAT = (REJECT, 6, "the value has not the format of its tag", "See FIX 4.4 vol. 1, data types.")
    COMP_ID_PROBLEM = (
        REJECT, 9, "SenderCompID(49) or TargetCompID(56) is not the session's",
        "Keep the ids of the Logon. A Logout follows.",
    )  # fmt: skip
    SENDING_TIME_ACCURACY = (
        REJECT, 10, "SendingTime(52) is too far from the venue's clock, or before OrigSendingTime(122)",
        "Set the clock. A Logout follows.",
    )  # fmt: skip
    INVALID_MSG_TYPE = (REJECT, 11, "the version has no such MsgType(35)", "Check 35.")
    TAG_REPEATED = (REJECT, 13, "a tag appears more than once", "Send each tag once, but for those of a group.")
    TAG_OUT_OF_ORDER = (REJECT, 14, "a tag stands in the wrong place", "Put data behind its length, and 10 at the end.")
    GROUP_FIELDS_OUT_OF_ORDER = (
        REJECT, 15, "tags of a repeating group are out of order", "Begin each entry with the group's first tag.",
    )  # fmt: skip
    GROUP_COUNT_MISMATCH = (REJECT, 16, "a repeating group has not as many entries as it says", "Mend the count.")
    UNSUPPORTED_APPL_VERSION = (
        REJECT, 18, "ApplVerID(1128) must be 9", "Send messages of FIX 5.0 SP2, with 1128=9 or without 1128.",
    )  # fmt: skip
    RESET_NOT_ALLOWED = (
        REJECT, OTHER, "the session may not set its numbers by SequenceReset", "Send a gap fill, or reset by 141=Y.",
    )  # fmt: skip
    LOGON_IN_SESSION = (REJECT, OTHER, "the session is logged on already", "To reset, log on with 141=Y and 34=1.")

    UNSUPPORTED_MESSAGE_TYPE = (
        BUSINESS_MESSAGE_REJECT, 3, "this session does not take this MsgType(35)",
        "Send it where it is taken, if at all.",
    )  # fmt: skip
    NOT_ON_A_DROP_COPY = (
        BUSINESS_MESSAGE_REJECT, 6, "a drop copy takes only requests for trades and for the status of orders",
        "Send it on an order-entry session.",
    )  # fmt: skip
    NOT_IN_SCOPE = (
        BUSINESS_MESSAGE_REJECT, 6, "the drop copy has nothing of this participant, or has several and none is named",
        "Name the participant whose orders are meant in DeliverToCompID(128).",
    )  # fmt: skip

    def __init__(self, msg_type: bytes, reason: int, sentence: str, remedy: str) -> None:
        self.msg_type = msg_type
        self.reason = reason
        self.sentence = sentence
        self.remedy = remedy

    def text(self, *values: object, detail: str = "") -> str:
        """Text(58): `CODE: sentence`, with `values` in its braces and `detail` in brackets behind it."""
        return format_reject_text(self.name, self.sentence.format(*values), detail)


def format_reject_text(code: str, sentence: str, detail: str) -> str:
    """Format Text(58) as `CODE: sentence (detail)`."""
    return f"{code}: {sentence} ({detail})" if detail else f"{code}: {sentence}"


def code_of(text: str) -> str:
    """The code at the front of a rejection's text."""
    return text.partition(":")[0]


LOGOUT_REQUIRED: Final = frozenset(
    (
        SessionRejectReason.MSG_SEQ_NUM_TOO_LOW.name,
        SessionRejectReason.RESET_NEEDS_34_1.name,
        SessionRejectReason.INVALID_LOGON_OPTION.name,
    )
)
"""Logon reject codes that get a Logout even if reports are unacknowledged: the peer needs the text (decision 28)."""

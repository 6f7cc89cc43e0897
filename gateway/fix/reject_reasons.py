"""The reasons for session-level rejects, Logouts and disconnects.

The name of each reason, such as PEER_SILENT, is its code. The code is the label in the reject metric. It also starts
Text(58), which has the form `CODE: sentence (optional detail)`.
"""

from enum import Enum, unique
from typing import Final, NamedTuple

from gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, LOGOUT, REJECT

OTHER: Final = 99
"""The value "Other" of tags 102, 103 and 373."""


NO_REASON: Final = -1
"""The value of `RejectCode.reason` if the reply has no reason tag, as with a Logout."""

NO_REPLY: Final = b""
"""The value of `RejectCode.msg_type` if the connection is closed without a reply."""


class RejectCode(Enum):
    """The base class for enums of reject reasons. An application declares its own reasons in a subclass.

    Each member is a tuple of:
    - the MsgType of the reply
    - the value of the reply's reason tag, such as 373 or 380
    - the sentence for Text(58), as a format string
    - the remedy, which tells the client what to do
    """

    def __init__(self, msg_type: bytes, reason: int, sentence: str, remedy: str) -> None:
        self.msg_type = msg_type
        self.reason = reason
        self.sentence = sentence
        self.remedy = remedy

    def format(self, *values: object, detail: str = "") -> Reason:
        """Return a reason whose text is `CODE: sentence (detail)`, with `values` substituted into the sentence."""
        return Reason(self, format_reject_text(self.name, self.sentence.format(*values), detail))


class Reason(NamedTuple):
    """Why a message, Logon or connection was rejected. `text` is for Text(58) and the log."""

    code: RejectCode
    text: str


@unique
class SessionRejectReason(RejectCode):
    """A reject under the FIX session protocol."""

    LOGON_OVERDUE = (NO_REPLY, NO_REASON, "no Logon within {} s", "Send the Logon right after connecting.")
    NO_LOGON = (
        NO_REPLY,
        NO_REASON,
        "the first message is not a valid Logon",
        "Send a Logon(A) in a supported FIX version, with tags 49, 56, 34 and a current SendingTime(52).",
    )
    CLOCK_TOO_FAR_OFF = (
        LOGOUT,
        NO_REASON,
        "SendingTime(52) is more than {} s from the venue's clock",
        "Synchronize the client's clock, and send UTC.",
    )
    INVALID_LOGON_OPTION = (
        LOGOUT,
        NO_REASON,
        "unsupported value",
        "The text names the tag, the value received and the values allowed. Send one of those.",
    )
    RESET_NEEDS_34_1 = (
        LOGOUT,
        NO_REASON,
        "ResetSeqNumFlag(141)=Y needs MsgSeqNum(34)=1",
        "Reset the sequence numbers before sending the Logon.",
    )
    # Keep the conventional wording, because FIX engines parse the expected MsgSeqNum out of this text. They take the
    # first number, or the number after the first "expecting". So add no number and no "expecting" before it.
    MSG_SEQ_NUM_TOO_LOW = (
        LOGOUT,
        NO_REASON,
        "MsgSeqNum too low, expecting {} but received {}",
        "Continue from the expected sequence number, or reset with 141=Y.",
    )

    NEXT_EXPECTED_TOO_HIGH = (
        LOGOUT,
        NO_REASON,
        "the next MsgSeqNum is {}, but NextExpectedMsgSeqNum(789) is {}",
        "The client's message store does not match the venue's. Contact the operator, or reset with 141=Y.",
    )
    MSG_SEQ_NUM_MISSING = (
        LOGOUT,
        NO_REASON,
        "MsgSeqNum(34) is missing or invalid",
        "Send MsgSeqNum(34) in every message.",
    )
    INCORRECT_BEGIN_STRING = (
        LOGOUT,
        NO_REASON,
        "BeginString(8) differs from the Logon",
        "Send the same BeginString(8) as in the Logon.",
    )
    MESSAGE_TOO_LONG = (LOGOUT, NO_REASON, "a message is longer than {} bytes", "Send shorter messages.")
    TOO_MANY_GARBLED = (
        LOGOUT,
        NO_REASON,
        "more than {} messages were garbled",
        "Check how BodyLength(9) and CheckSum(10) are calculated.",
    )
    PEER_SILENT = (
        NO_REPLY,
        NO_REASON,
        "no message for 2.4 times HeartBtInt(108) of {} s",
        "Send heartbeats, and answer TestRequests.",
    )
    PROBE_UNANSWERED = (
        NO_REPLY,
        NO_REASON,
        "no answer to a TestRequest within {} s, while another connection wants the session",
        "No action is needed. The unresponsive connection is closed so that the new one can log on.",
    )
    LOGON_AFTER_LOGOUT = (
        NO_REPLY,
        NO_REASON,
        "received a Logon while waiting for the Logout reply",
        "Answer the Logout, and log on again on a new connection.",
    )
    LOGOUT_DURING_RESEND = (
        NO_REPLY,
        NO_REASON,
        "the session was logged out before a resend was complete",
        "Ask for the remaining messages after the next Logon. FIX engines do so by themselves.",
    )
    RESEND_UNANSWERED = (
        LOGOUT,
        NO_REASON,
        "no answer to the ResendRequest from {}",
        "Resend the requested messages, or send a gap fill.",
    )
    TOO_MANY_RESEND_REQUESTS = (
        LOGOUT,
        NO_REASON,
        "more than {} ResendRequests are waiting",
        "Wait for each resend to complete before requesting another.",
    )
    SESSION_RESET = (
        LOGOUT,
        NO_REASON,
        "log on again with MsgSeqNum(34)=1",
        "The schedule or the operator reset both sequence numbers. A Logon with the old ones is answered with 141=Y.",
    )

    INVALID_TAG_NUMBER = (
        REJECT,
        0,
        "no such tag in this FIX version",
        "Omit the tag, or ask the operator to add it to `ignored_tags`.",
    )
    REQUIRED_TAG_MISSING = (REJECT, 1, "a required tag is missing", "Send the tag that RefTagID(371) names.")
    TAG_NOT_DEFINED = (
        REJECT,
        2,
        "tag not defined for this message type",
        "Omit the tag, or ask the operator to add it to `ignored_tags`.",
    )
    TAG_WITHOUT_VALUE = (REJECT, 4, "a tag has no value", "Omit tags that have no value.")
    VALUE_INCORRECT = (
        REJECT,
        5,
        "value is incorrect for this tag",
        "Send a valid value. The text gives details in parentheses.",
    )
    INCORRECT_DATA_FORMAT = (REJECT, 6, "incorrect data format for value", "See FIX 4.4 vol. 1, data types.")
    COMP_ID_PROBLEM = (
        REJECT,
        9,
        "SenderCompID(49) or TargetCompID(56) differs from the Logon",
        "Send the same CompIDs as in the Logon. A Logout follows.",
    )
    SENDING_TIME_ACCURACY = (
        REJECT,
        10,
        "SendingTime(52) is too far from the venue's clock, or before OrigSendingTime(122)",
        "Synchronize the client's clock. A Logout follows.",
    )
    INVALID_MSG_TYPE = (REJECT, 11, "no such MsgType(35) in this FIX version", "Check MsgType(35).")
    TAG_REPEATED = (REJECT, 13, "a tag appears more than once", "Send each tag once, except in repeating groups.")
    TAG_OUT_OF_ORDER = (
        REJECT,
        14,
        "tag is out of the required order",
        "Send header tags first, each data field directly after its length field, and CheckSum(10) last.",
    )
    GROUP_FIELDS_OUT_OF_ORDER = (
        REJECT,
        15,
        "tags of a repeating group are out of order",
        "Begin each entry with the group's first tag.",
    )
    GROUP_COUNT_MISMATCH = (
        REJECT,
        16,
        "incorrect NumInGroup count for repeating group",
        "Set the count to the number of entries.",
    )
    UNSUPPORTED_APPL_VERSION = (
        REJECT,
        18,
        "unsupported ApplVerID(1128)",
        "Send the DefaultApplVerID(1137) of the Logon, or omit 1128.",
    )
    RESET_NOT_ALLOWED = (
        REJECT,
        OTHER,
        "SequenceReset-Reset is not enabled for this session",
        "Send a gap fill, or log on with 141=Y.",
    )
    LOGON_IN_SESSION = (REJECT, OTHER, "the session is already logged on", "To reset, log on with 141=Y and 34=1.")

    UNSUPPORTED_MESSAGE_TYPE = (
        BUSINESS_MESSAGE_REJECT,
        3,
        "MsgType(35) is not supported on this session",
        "Check which port, if any, supports the message type.",
    )


def format_reject_text(code: str, sentence: str, detail: str) -> str:
    """Format Text(58) as `CODE: sentence (detail)`."""
    return f"{code}: {sentence} ({detail})" if detail else f"{code}: {sentence}"


LOGOUT_REQUIRED: Final = frozenset(
    (
        SessionRejectReason.MSG_SEQ_NUM_TOO_LOW,
        SessionRejectReason.RESET_NEEDS_34_1,
        SessionRejectReason.INVALID_LOGON_OPTION,
    )
)
"""The reasons for which a rejected Logon is always answered with a Logout.

The peer needs the Logout's text to correct its Logon. If a Logon is rejected for any other reason, a peer that may have
missed reports is disconnected without a Logout, unless its Logon asks to reset the sequence numbers (decision 28).
"""

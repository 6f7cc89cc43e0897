"""The FIX message types and tags that a session needs for parsing."""

from typing import Final

from gateway.fix.dictionary.group_table import DATA_FIELDS, GROUP_MEMBERS
from gateway.fix.dictionary.standard_tags import expand_ranges, split_rows
from gateway.fix.dictionary.version import Version

HEARTBEAT: Final = b"0"
TEST_REQUEST: Final = b"1"
RESEND_REQUEST: Final = b"2"
REJECT: Final = b"3"
SEQUENCE_RESET: Final = b"4"
LOGOUT: Final = b"5"
EXECUTION_REPORT: Final = b"8"
ORDER_CANCEL_REJECT: Final = b"9"
LOGON: Final = b"A"
NEWS: Final = b"B"
NEW_ORDER_SINGLE: Final = b"D"
ORDER_CANCEL_REQUEST: Final = b"F"
ORDER_CANCEL_REPLACE_REQUEST: Final = b"G"
ORDER_STATUS_REQUEST: Final = b"H"
ORDER_MASS_CANCEL_REQUEST: Final = b"q"
ORDER_MASS_CANCEL_REPORT: Final = b"r"
ORDER_MASS_STATUS_REQUEST: Final = b"AF"
BUSINESS_MESSAGE_REJECT: Final = b"j"
TRADE_CAPTURE_REPORT_REQUEST: Final = b"AD"
TRADE_CAPTURE_REPORT: Final = b"AE"
TRADE_CAPTURE_REPORT_REQUEST_ACK: Final = b"AQ"
APPLICATION_MESSAGE_REQUEST: Final = b"BW"
APPLICATION_MESSAGE_REQUEST_ACK: Final = b"BX"
APPLICATION_MESSAGE_REPORT: Final = b"BY"

NEW_PASSWORD: Final = b"925"
CANCEL_ON_DISCONNECT: Final = b"8013"
CREDENTIAL_TAGS: Final = frozenset(b"89 91 96 553 554 925 1402 1404".split())
"""Tags that may carry credentials. Their values are never logged."""
POSS_RESEND: Final = b"97=Y\x01"
"""The header field for a message that may have been sent under another MsgSeqNum (FIX 4.4 vol. 2, PossResend)."""

_TYPES_OF_4_2 = b"6 7 8 9 B C D E F G H J K L M N P Q R S T V W X Y Z a b c d e f g h i j k l m".split()
_TYPES_SINCE_4_4 = (
    b"n o p q r s t u v w x y z AA AB AC AD AE AF AG AH AI AJ AK AL AM AN AO AP AQ AR AS AT AU AV AW AX AY AZ "
    b"BA BB BC BD BE BF BG BH"
).split()
_TYPES_SINCE_5_0 = (
    b"BI BJ BK BL BM BN BO BP BQ BR BS BT BU BV BW BX BY BZ CA CB CC CD CE CF CG CH CI CJ CK CL CM CN CO CP CQ"
).split()
APPLICATION_MSG_TYPES: Final = {
    Version.FIX_4_2: frozenset(_TYPES_OF_4_2),
    Version.FIX_4_4: frozenset((*_TYPES_OF_4_2, *_TYPES_SINCE_4_4)),
    Version.FIX_5_0_SP2: frozenset((*_TYPES_OF_4_2, *_TYPES_SINCE_4_4, *_TYPES_SINCE_5_0)),
}
"""The application MsgType(35) values that each version defines, supported or not (FIX 4.4 vol. 2)."""

DATA_TAGS: Final[dict[bytes, bytes]] = dict(pair.split(b":") for pair in DATA_FIELDS.encode().split())
"""Maps a length tag to the data tag that must follow it. Data is read by length and may contain SOH (vol. 1, data)."""

GROUPS: Final[dict[bytes, tuple[bytes, frozenset[bytes]]]] = {
    count.encode(): (members[0].encode(), frozenset(b"%d" % tag for tag in expand_ranges(members)))
    for count, *members in split_rows(GROUP_MEMBERS)
}
"""Maps the count tag of each inbound group to its delimiter tag and all its member tags (vol. 2)."""

DATES: Final = b"580"
"""NoDates. An entry may start with any member, because clients that filter by time omit TradeDate(75)."""

APPL_IDS: Final = b"1351"
"""NoApplIDs of FIX 5.0 SP2."""

HEADER_TAGS: Final = frozenset(
    (
        b"8 9 35 49 56 34 52 43 97 122 115 128 50 57 142 143 116 129 144 145 369 370 627 628 629 630 90 91 212 213 347 "
        b"1128 1129 1156"
    ).split()
)
"""Tags that are allowed in every message (vol. 2, standard header)."""

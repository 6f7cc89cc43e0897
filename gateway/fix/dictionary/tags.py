"""Names for the supported FIX versions, and for their message types and tags."""

from enum import StrEnum
from typing import Final


class Version(StrEnum):
    """A FIX version. The value is its name in the config and on the command line. A Logon selects one."""

    FIX_4_2 = "FIX.4.2"
    FIX_4_4 = "FIX.4.4"
    FIX_5_0_SP2 = "FIX.5.0SP2"
    """Uses the FIXT.1.1 session protocol and BeginString."""

    @property
    def begin_string(self) -> str:
        """BeginString(8) of every message."""
        return "FIXT.1.1" if self is Version.FIX_5_0_SP2 else self.value


BY_BEGIN_STRING: Final = {version.begin_string: version for version in Version}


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
MARKET_DATA_REQUEST: Final = b"V"
SNAPSHOT_FULL_REFRESH: Final = b"W"
INCREMENTAL_REFRESH: Final = b"X"
MARKET_DATA_REQUEST_REJECT: Final = b"Y"
SECURITY_STATUS_REQUEST: Final = b"e"
SECURITY_STATUS: Final = b"f"
TRADING_SESSION_STATUS_REQUEST: Final = b"g"
TRADING_SESSION_STATUS: Final = b"h"
SECURITY_LIST_REQUEST: Final = b"x"
SECURITY_LIST: Final = b"y"

ADMIN_MSG_TYPES: Final = frozenset((HEARTBEAT, TEST_REQUEST, RESEND_REQUEST, REJECT, SEQUENCE_RESET, LOGOUT, LOGON))


class Tag:
    """Tag numbers as they appear on the wire."""

    ACCOUNT: Final = b"1"
    BEGIN_SEQ_NO: Final = b"7"
    BEGIN_STRING: Final = b"8"
    BODY_LENGTH: Final = b"9"
    CHECK_SUM: Final = b"10"
    CL_ORD_ID: Final = b"11"
    CURRENCY: Final = b"15"
    END_SEQ_NO: Final = b"16"
    EXEC_ID: Final = b"17"
    EXEC_INST: Final = b"18"
    MSG_SEQ_NUM: Final = b"34"
    MSG_TYPE: Final = b"35"
    NEW_SEQ_NO: Final = b"36"
    ORDER_ID: Final = b"37"
    ORDER_QTY: Final = b"38"
    ORD_TYPE: Final = b"40"
    ORIG_CL_ORD_ID: Final = b"41"
    POSS_DUP_FLAG: Final = b"43"
    PRICE: Final = b"44"
    REF_SEQ_NUM: Final = b"45"
    SENDER_COMP_ID: Final = b"49"
    SENDER_SUB_ID: Final = b"50"
    SENDING_TIME: Final = b"52"
    SIDE: Final = b"54"
    SYMBOL: Final = b"55"
    TARGET_COMP_ID: Final = b"56"
    TARGET_SUB_ID: Final = b"57"
    TEXT: Final = b"58"
    TIME_IN_FORCE: Final = b"59"
    TRANSACT_TIME: Final = b"60"
    SETTL_DATE: Final = b"64"
    SYMBOL_SFX: Final = b"65"
    TRADE_DATE: Final = b"75"
    POSS_RESEND: Final = b"97"
    ENCRYPT_METHOD: Final = b"98"
    STOP_PX: Final = b"99"
    HEART_BT_INT: Final = b"108"
    MIN_QTY: Final = b"110"
    MAX_FLOOR: Final = b"111"
    TEST_REQ_ID: Final = b"112"
    ON_BEHALF_OF_COMP_ID: Final = b"115"
    ON_BEHALF_OF_SUB_ID: Final = b"116"
    ORIG_SENDING_TIME: Final = b"122"
    GAP_FILL_FLAG: Final = b"123"
    EXPIRE_TIME: Final = b"126"
    DELIVER_TO_COMP_ID: Final = b"128"
    DELIVER_TO_SUB_ID: Final = b"129"
    RESET_SEQ_NUM_FLAG: Final = b"141"
    SENDER_LOCATION_ID: Final = b"142"
    TARGET_LOCATION_ID: Final = b"143"
    ON_BEHALF_OF_LOCATION_ID: Final = b"144"
    DELIVER_TO_LOCATION_ID: Final = b"145"
    NO_RELATED_SYM: Final = b"146"
    HEADLINE: Final = b"148"
    EXEC_TYPE: Final = b"150"
    MATURITY_MONTH_YEAR: Final = b"200"
    PUT_OR_CALL: Final = b"201"
    STRIKE_PRICE: Final = b"202"
    MATURITY_DAY: Final = b"205"
    MD_REQ_ID: Final = b"262"
    SUBSCRIPTION_REQUEST_TYPE: Final = b"263"
    MARKET_DEPTH: Final = b"264"
    MD_UPDATE_TYPE: Final = b"265"
    AGGREGATED_BOOK: Final = b"266"
    NO_MD_ENTRY_TYPES: Final = b"267"
    MD_ENTRY_TYPE: Final = b"269"
    MD_ENTRY_SIZE: Final = b"271"
    MD_ENTRY_ID: Final = b"278"
    MD_REQ_REJ_REASON: Final = b"281"
    OPEN_CLOSE_SETTL_FLAG: Final = b"286"
    SECURITY_REQ_ID: Final = b"320"
    SECURITY_STATUS_REQ_ID: Final = b"324"
    BUY_VOLUME: Final = b"330"
    SELL_VOLUME: Final = b"331"
    TRAD_SES_REQ_ID: Final = b"335"
    TRADING_SESSION_ID: Final = b"336"
    ENCODED_TEXT_LEN: Final = b"354"
    ENCODED_TEXT: Final = b"355"
    LAST_MSG_SEQ_NUM_PROCESSED: Final = b"369"
    REF_TAG_ID: Final = b"371"
    REF_MSG_TYPE: Final = b"372"
    SESSION_REJECT_REASON: Final = b"373"
    BUSINESS_REJECT_REF_ID: Final = b"379"
    BUSINESS_REJECT_REASON: Final = b"380"
    MAX_MESSAGE_SIZE: Final = b"383"
    NO_TRADING_SESSIONS: Final = b"386"
    TOTAL_VOLUME_TRADED: Final = b"387"
    EXPIRE_DATE: Final = b"432"
    NO_PARTY_IDS: Final = b"453"
    TEST_MESSAGE_INDICATOR: Final = b"464"
    MASS_CANCEL_REQUEST_TYPE: Final = b"530"
    MATURITY_DATE: Final = b"541"
    SCOPE: Final = b"546"
    NO_SIDES: Final = b"552"
    USERNAME: Final = b"553"
    PASSWORD: Final = b"554"
    NO_LEGS: Final = b"555"
    SECURITY_LIST_REQUEST_TYPE: Final = b"559"
    TRADE_REQUEST_ID: Final = b"568"
    TRADE_REQUEST_TYPE: Final = b"569"
    NO_DATES: Final = b"580"
    MASS_STATUS_REQ_ID: Final = b"584"
    MASS_STATUS_REQ_TYPE: Final = b"585"
    TRADING_SESSION_SUB_ID: Final = b"625"
    HOP_COMP_ID: Final = b"628"
    HOP_REF_ID: Final = b"630"
    NO_UNDERLYINGS: Final = b"711"
    TOT_NUM_TRADE_REPORTS: Final = b"748"
    TRADE_REQUEST_RESULT: Final = b"749"
    TRADE_REQUEST_STATUS: Final = b"750"
    LAST_UPDATE_TIME: Final = b"779"
    NEXT_EXPECTED_MSG_SEQ_NUM: Final = b"789"
    ORD_STATUS_REQ_ID: Final = b"790"
    APPL_QUEUE_MAX: Final = b"812"
    APPL_QUEUE_ACTION: Final = b"815"
    TRD_MATCH_ID: Final = b"880"
    NEW_PASSWORD: Final = b"925"
    MIN_PRICE_INCREMENT: Final = b"969"
    MD_BOOK_TYPE: Final = b"1021"
    MD_QUOTE_TYPE: Final = b"1070"
    APPL_VER_ID: Final = b"1128"
    DEFAULT_APPL_VER_ID: Final = b"1137"
    DISPLAY_QTY: Final = b"1138"
    APPL_ID: Final = b"1180"
    APPL_SEQ_NUM: Final = b"1181"
    APPL_BEG_SEQ_NUM: Final = b"1182"
    APPL_END_SEQ_NUM: Final = b"1183"
    MARKET_SEGMENT_ID: Final = b"1300"
    MARKET_ID: Final = b"1301"
    NO_MARKET_SEGMENTS: Final = b"1310"
    APPL_REQ_ID: Final = b"1346"
    APPL_REQ_TYPE: Final = b"1347"
    APPL_RESPONSE_TYPE: Final = b"1348"
    APPL_TOTAL_MESSAGE_COUNT: Final = b"1349"
    NO_APPL_IDS: Final = b"1351"
    APPL_RESPONSE_ID: Final = b"1353"
    APPL_RESPONSE_ERROR: Final = b"1354"
    REF_APPL_ID: Final = b"1355"
    REF_APPL_LAST_SEQ_NUM: Final = b"1357"
    APPL_REPORT_TYPE: Final = b"1426"
    SELF_MATCH_PREVENTION_ID: Final = b"2362"
    AGGRESSOR_SIDE: Final = b"2446"
    FAST_MARKET_INDICATOR: Final = b"2447"
    SELF_MATCH_PREVENTION_INSTRUCTION: Final = b"2964"
    CANCEL_ON_DISCONNECT: Final = b"8013"


LAST_FIX_4_4_TAG: Final = 956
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

_BUSINESS_IDS: Final = """
6:23 D:11 E:66 F:11 G:11 H:11 J:70 K:66 L:66 M:66 R:131 S:117 V:262 Z:117 c:320 e:324 g:335 i:117 q:11 s:548 v:320 x:320
z:320 AB:11 AC:11 AD:568 AE:571 AF:584 AN:710 BB:909 BE:923 BW:1346 CA:11
"""
BUSINESS_ID_TAGS: Final[dict[bytes, bytes]] = dict(pair.split(b":") for pair in _BUSINESS_IDS.encode().split())
"""Maps the MsgType of a request to the tag that identifies it, which BusinessRejectRefID(379) must repeat."""

_DATA_FIELDS: Final = """
90:91 93:89 95:96 212:213 348:349 350:351 352:353 354:355 356:357 358:359 360:361 362:363 364:365 445:446 618:619
621:622 1184:1185 1277:1278 1280:1281 1282:1283 1397:1398 1401:1402 1403:1404 1468:1469 1525:1527 1578:1579 1620:1621
1664:1665 1678:1697 1733:1734 1871:1872 1874:1875 2072:2073 2074:2075 2111:2112 2179:2180 2287:2288 2351:2352 2372:2371
2481:2482 2494:2493 2522:2521 2637:2638 2651:2652 2665:2666 2715:2716 2718:2719 2721:2722 2797:2798 2802:2801 2809:2808
2815:2814 40004:40005 40008:40009 40978:40979 40980:40981 40982:40983 40984:40985 40986:40987 40988:40989 41083:41084
41101:41102 41107:41108 41256:41257 41320:41321 41324:41325 41458:41459 41476:41477 41482:41483 41653:41654 41710:41711
41806:41807 41811:41812 41873:41874 41969:41970 42025:42026 42171:42172 42451:42452 42652:42653 42947:42948 43109:42684
43110:42486 43111:42982
"""
DATA_TAGS: Final[dict[bytes, bytes]] = dict(pair.split(b":") for pair in _DATA_FIELDS.encode().split())
"""Maps a length tag to the data tag that must follow it. Data is read by length and may contain SOH (vol. 1, data)."""

HEADER_TAGS: Final = frozenset(
    (
        b"8 9 35 49 56 34 52 43 97 122 115 128 50 57 142 143 116 129 144 145 369 370 627 628 629 630 90 91 212 213 347 "
        b"1128 1129 1156"
    ).split()
)
"""Tags that are allowed in every message (vol. 2, standard header)."""

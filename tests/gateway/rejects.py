"""Inputs that the gateway rejects, with the expected answers."""

from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.settings import Limits
from tests.kit.wire import ORDER, Venue, at, framed, from_client, soh

ORDER_TYPE_REJECTS = [
    ("40=2|44=9|59=6|", "INVALID_EXPIRY"),
    ("40=2|44=9|126=20260106-00:00:00|", "INVALID_EXPIRY"),
    ("40=2|44=9|59=6|126=19700101-00:00:00|", "INVALID_EXPIRY"),
    ("40=2|44=9|59=6|126=99991231-00:00:00|", "INVALID_EXPIRY"),
    ("40=2|44=9|59=6|432=20260231|", "INVALID_EXPIRY"),
    ("40=3|", "INVALID_STOP_PRICE"),
    ("40=3|99=0|", "INVALID_STOP_PRICE"),
    ("40=3|99=10.001|", "INVALID_STOP_PRICE"),
    ("40=2|44=9|99=11|", "INVALID_STOP_PRICE"),
    ("40=2|44=9|111=0|", "INVALID_MAX_FLOOR"),
    ("40=2|44=9|111=6|", "INVALID_MAX_FLOOR"),
    ("40=2|44=9|111=1.5|", "INVALID_MAX_FLOOR"),
    ("40=2|44=9|111=1|1138=2|", "INVALID_MAX_FLOOR"),
    ("40=2|44=9|59=2|", "WRONG_PHASE"),
    ("40=3|99=10|", "STOP_PRICE_REACHED"),
    ("40=2|44=10|18=6|", "POST_ONLY_WOULD_TRADE"),
    ("40=2|44=1|", "NOTIONAL_TOO_SMALL"),
    ("40=2|44=21|", "NOTIONAL_TOO_LARGE"),
    ("40=K|", "NO_OPPOSITE_ORDERS"),
    ("40=2|44=9|", "TOO_MANY_OPEN_ORDERS"),
    ("40=2|44=9|", "MARKET_CLOSED"),
]
"""The tags of an order to buy 5, and its reject code after a trade at 10."""
LOGON = "98=0|108=30|"
LOGONS = [
    (
        SessionRejectReason.INVALID_LOGON_OPTION,
        2,
        "98=1|108=30|",
        "unsupported value (EncryptMethod(98)=1; allowed: 0)",
    ),
    (SessionRejectReason.RESET_NEEDS_34_1, 2, f"{LOGON}141=Y|", "ResetSeqNumFlag(141)=Y needs MsgSeqNum(34)=1"),
    (SessionRejectReason.MSG_SEQ_NUM_TOO_LOW, 1, LOGON, "MsgSeqNum too low, expecting 2 but received 1"),
]
SIZE = "MESSAGE_TOO_LONG: a message is longer than 400 bytes"
BEGIN = "INCORRECT_BEGIN_STRING: BeginString(8) differs from the Logon"
LOGOUTS = [
    (from_client("0", 1), 0, "MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 2 but received 1"),
    (framed("35=0|49=CL1|56=XCHG|52=20260105-09:00:00|"), 0,
     "MSG_SEQ_NUM_MISSING: MsgSeqNum(34) is missing or invalid"),
    (framed("35=0|49=CL1|56=XCHG|34=2|52=20260105-09:00:00|", "FIX.4.2"), 0, BEGIN),
    (from_client("B", 2, "58=" + "x" * 400 + "|"), 0, SIZE),
    (soh("8=FIX.4.4|9=x|") * 2, 0, "TOO_MANY_GARBLED: more than 1 messages were garbled"),
]  # fmt: skip
SYMBOL = "55=ABC|"
REJECTS = [
    ("D", ORDER + "x=1|", "373=0", "INVALID_TAG_NUMBER: no such tag in this FIX version"),
    ("D", ORDER.replace("54=1|", ""), "371=54|373=1", "REQUIRED_TAG_MISSING: a required tag is missing"),
    ("D", ORDER + "112=x|", "371=112|373=2", "TAG_NOT_DEFINED: tag not defined for this message type"),
    ("D", "1=|" + ORDER, "371=1|373=4", "TAG_WITHOUT_VALUE: a tag has no value"),
    ("4", "123=X|36=9|", "371=123|373=5", "VALUE_INCORRECT: value is incorrect for this tag (neither Y nor N)"),
    ("D", ORDER.replace("60=20260105", "60=2026-01-05"), "371=60|373=6",
     "INCORRECT_DATA_FORMAT: incorrect data format for value "
     "(tag 60 is 2026-01-05-09:00:00; expected YYYYMMDD-HH:MM:SS[.sss])"),
    ("Z9", "", "373=11", "INVALID_MSG_TYPE: no such MsgType(35) in this FIX version"),
    ("G", "41=A0|" + ORDER + "38=1000|", "371=38|373=13", "TAG_REPEATED: a tag appears more than once"),
    ("D", ORDER + "10=000|", "371=10|373=14", "TAG_OUT_OF_ORDER: tag is out of the required order"),
    ("D", ORDER + "453=1|447=D|448=A|", "371=447|373=15",
     "GROUP_FIELDS_OUT_OF_ORDER: tags of a repeating group are out of order"),
    ("D", ORDER + "453=2|448=A|", "371=453|373=16",
     "GROUP_COUNT_MISMATCH: incorrect NumInGroup count for repeating group"),
    ("A", LOGON, "373=99", "LOGON_IN_SESSION: the session is already logged on"),
]  # fmt: skip


def small_venue() -> Venue:
    """Return a venue with small limits that has sent three reports, with MsgSeqNum 2 to 4."""
    venue = Venue(Limits(message_bytes=400, garbled_messages=1, resend_requests=1))
    venue.log_on()
    for _ in range(3):
        venue.session.send_stored(b"8", b"17=E\x01", at(0))
    venue.take()
    return venue

"""The rejection table: what a member sent, and the exact message that rejected it; one row for each rejection at least."""

from pathlib import Path

import pytest

from exchange.records.codec import encode
from exchange.records.trading import reference_data
from exchange.records.trading.reference_data import account_added
from exchange.records.trading.reject_reasons import RejectReason
from gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, LOGOUT, REJECT
from gateway.fix.limits import Limits
from gateway.fix.reject_reasons import SILENCE, SessionRejectReason, code_of
from gateway.messages.order_rejects import CODES, REJECT_MAPPINGS
from operations.fix_tools.rejects_page import rejections_page
from tests.gateway.fix.wire import ORDER, Venue, at, framed, from_client, from_venue, soh, text
from tests.gateway.sans_io_venue import VenueOfCores

TIME = "60=20260105-09:00:00|"
AT = "60=20260105-09:00:00.000000|"
A = "55=ABC|54=1|" + TIME + "40=2|"


def prepared(*quarantined: int) -> VenueOfCores:
    """A1 rests with 6 of 10 left, A2 is canceled, A3 has been replaced by A4; the last price is 9.90."""
    venue = VenueOfCores(quarantined)
    venue.send("CL1", "D", f"11=A1|{A}38=10|44=9.90|59=1|")
    venue.send("CL3", "D", f"11=B1|55=ABC|54=2|{TIME}38=4|40=2|44=9.90|")
    venue.send("CL1", "D", f"11=A2|{A}38=10|44=9.80|")
    venue.send("CL1", "F", f"11=C2|41=A2|55=ABC|54=1|{TIME}")
    venue.send("CL1", "D", f"11=A3|{A}38=10|44=9.70|")
    venue.send("CL1", "G", f"11=A4|41=A3|{A}38=9|44=9.70|")
    venue.told("CL1")
    return venue


def order_rejected(reason: int, said: str, terms: str = "", symbol: str = "ABC", cl_ord_id: str = "X1") -> str:
    """`terms` are what the order asked for, if it could be converted."""
    ids = f"37=sym-1-20|17=sym-1-20-0|150=8|39=8|103={reason}|11={cl_ord_id}|"
    return f"35=8|{ids}55={symbol}|54=1|{terms}151=0|14=0|6=0|{AT}58={said}|"


def unknown_status(said: str, symbol: str = "ABC", cl_ord_id: str = "A9") -> str:
    return f"35=8|37=NONE|17=0|150=I|39=8|103=5|11={cl_ord_id}|55={symbol}|54=1|151=0|14=0|6=0|{AT}58={said}|"


PRICE = "Price(44) is not a plain positive decimal number within the limits"
QUANTITY = "OrderQty(38) is not a plain positive decimal number within the limits"
NUMBERS = "allowed: above 0, at most 18 digits"
ORDER_TYPE = "UNSUPPORTED_ORDER_TYPE: OrdType(40) is neither market nor limit, or a replacement's is not limit"
TIME_IN_FORCE = "UNSUPPORTED_TIME_IN_FORCE: TimeInForce(59) is not offered, or not for a replacement"
TERM = "UNSUPPORTED_TERM: the request has a field that the venue does not support"
STALE = (
    "STALE_ORDER: sent again too long after OrigSendingTime(122), or after the session's orders were canceled on "
    "disconnect"
)
MISMATCH = (
    "ORDER_MISMATCH: Symbol(55), Side(54) or Account(1) differs from the order's "
    "(the order has symbol ABC, side 1, no account)"
)

REQUESTS = [
    ("D", f"11=A1|{A}38=10|44=9.90|",
     order_rejected(
         6, "DUPLICATE_CL_ORD_ID: ClOrdID(11) was used before", "40=2|59=0|38=10|44=9.90|", cl_ord_id="A1")),
    ("F", f"11=A1|41=A1|55=ABC|54=1|{TIME}",
     f"35=9|37=sym-1-7|11=A1|41=A1|39=1|434=1|102=6|{AT}58=DUPLICATE_CL_ORD_ID: ClOrdID(11) was used before|"),
    ("D", f"43=Y|122=20260105-08:59:29.999|11=X1|{A}38=10|44=9.90|",
     order_rejected(8, STALE, "40=2|59=0|38=10|44=9.90|")),
    ("D", f"43=Y|122=20260105-08:59:29.999|11=X1|{A}38=10|44=9.901|", order_rejected(8, STALE)),
    ("G", f"43=Y|122=20260105-08:59:29.999|11=X1|41=A1|{A}38=12|44=9.90|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={STALE}|"),
    ("D", f"11=X1|55=NONE|54=1|{TIME}38=10|40=2|44=9.90|",
     order_rejected(1, "UNKNOWN_SYMBOL: Symbol(55) is no instrument of this venue (NONE)", symbol="NONE")),
    ("F", f"11=X1|41=A1|55=NONE|54=1|{TIME}",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=1|102=99|{AT}"
     "58=UNKNOWN_SYMBOL: Symbol(55) is no instrument of this venue (NONE)|"),
    ("F", f"11=X1|37=sym-1-7|55=NONE|54=1|{TIME}",
     f"35=9|37=sym-1-7|11=X1|41=NONE|39=1|434=1|102=99|{AT}"
     "58=UNKNOWN_SYMBOL: Symbol(55) is no instrument of this venue (NONE)|"),
    ("G", f"11=X1|37=sym-1-7|55=NONE|54=1|{TIME}38=10|40=2|44=9.90|",
     f"35=9|37=sym-1-7|11=X1|41=NONE|39=1|434=2|102=99|{AT}"
     "58=UNKNOWN_SYMBOL: Symbol(55) is no instrument of this venue (NONE)|"),
    ("H", "11=A1|55=NONE|54=1|",
     unknown_status("UNKNOWN_SYMBOL: Symbol(55) is no instrument of this venue", "NONE", "A1")),
    ("D", f"11=X1|55=ABC|54=1|{TIME}38=10|40=3|99=9.90|", order_rejected(11, f"{ORDER_TYPE} (3; allowed: 1, 2)")),
    ("G", f"11=X1|41=A1|55=ABC|54=1|{TIME}38=10|40=1|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={ORDER_TYPE} (1; allowed: 2)|"),
    ("D", f"11=X1|{A}38=10|44=9.90|59=6|", order_rejected(11, f"{TIME_IN_FORCE} (6; allowed: 0, 1, 3, 4)")),
    ("G", f"11=X1|41=A1|{A}38=10|44=9.90|59=3|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={TIME_IN_FORCE} (3; allowed: 0, 1)|"),
    ("D", f"11=X1|{A}38=10|44=9.90|99=9.80|110=5|",
     order_rejected(11, f"{TERM} (StopPx(99)=9.80; omit it or send 0)")),
    ("G", f"11=X1|41=A1|{A}38=10|44=9.90|18=G|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={TERM} (ExecInst(18)=G; omit it or send 1 or 5)|"),
    ("D", f"11=X1|{A}38=10|", order_rejected(99, "PRICE_MISSING: a limit order needs Price(44)")),
    ("D", f"11=X1|{A}38=10|44=-1|", order_rejected(99, f"PRICE_MALFORMED: {PRICE} (-1; {NUMBERS})")),
    ("D", f"11=X1|{A}38=10|44=9.901|",
     order_rejected(99, "PRICE_OFF_TICK: Price(44) is not a multiple of the tick (9.901; tick size 0.01)")),
    ("D", f"11=X1|{A}38=10|44=10.500000000000002|",
     order_rejected(99, "PRICE_OFF_TICK: Price(44) is not a multiple of the tick (10.500000000000002; tick size 0.01)")),
    ("F", f"11=X1|41=A1|55=ABC|54=8|{TIME}",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=1|102=99|{AT}"
     "58=UNSUPPORTED_SIDE: Side(54) is not supported (8; allowed: 1, 2, 5, 6)|"),
    ("D", f"11=X1|{A}44=9.90|", order_rejected(13, "QUANTITY_MISSING: OrderQty(38) is missing")),
    ("D", f"11=X1|{A}38=-1|44=9.90|", order_rejected(13, f"QUANTITY_MALFORMED: {QUANTITY} (-1; {NUMBERS})")),
    ("D", f"11=X1|{A}38=1.5|44=9.90|",
     order_rejected(13, "QUANTITY_OFF_LOT: OrderQty(38) is not a multiple of the lot (1.5; lot size 1)")),
    ("D", f"11=X1|{A}38=1001|44=9.90|",
     order_rejected(
         3, "QUANTITY_TOO_LARGE: OrderQty(38) is above the largest order (1001; allowed: 1 to 1000)",
         "40=2|59=0|38=1001|44=9.90|")),
    ("G", f"11=X1|41=A1|{A}38=1001|44=9.90|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}"
     "58=QUANTITY_TOO_LARGE: OrderQty(38) is above the largest order (1001; allowed: 1 to 1000)|"),
    ("F", f"11=X1|41=A9|55=ABC|54=1|{TIME}",
     f"35=9|37=NONE|11=X1|41=A9|39=8|434=1|102=1|{AT}58=UNKNOWN_ORDER: no such order is remembered|"),
    ("F", f"11=X1|37=sym-1-999|55=ABC|54=1|{TIME}",
     f"35=9|37=NONE|11=X1|41=NONE|39=8|434=1|102=1|{AT}58=UNKNOWN_ORDER: no such order is remembered|"),
    ("F", f"11=X1|37=sym-1-999|55=XYZ|54=1|{TIME}",  # which trades in sym-2, as below
     f"35=9|37=NONE|11=X1|41=NONE|39=8|434=1|102=1|{AT}58=UNKNOWN_ORDER: no such order is remembered|"),
    ("F", f"11=X1|37=sym-1-7|55=XYZ|54=1|{TIME}",
     f"35=9|37=sym-1-7|11=X1|41=NONE|39=1|434=1|102=99|{AT}58={MISMATCH}|"),
    ("G", f"11=X1|37=sym-1-7|55=XYZ|54=1|{TIME}40=2|38=10|44=9.90|",
     f"35=9|37=sym-1-7|11=X1|41=NONE|39=1|434=2|102=99|{AT}58={MISMATCH}|"),
    ("H", "11=X1|37=sym-1-999|55=XYZ|54=1|",
     unknown_status("UNKNOWN_ORDER: no such order is remembered", "XYZ", "X1")),
    ("H", "11=A9|55=ABC|54=1|", unknown_status("UNKNOWN_ORDER: no such order is remembered")),
    ("F", f"11=X1|41=A1|55=ABC|54=2|{TIME}",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=1|102=99|{AT}58={MISMATCH}|"),
    ("G", f"11=X1|41=A1|1=other|{A}38=10|44=9.90|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={MISMATCH}|"),
    ("F", f"11=X1|41=A2|55=ABC|54=1|{TIME}",
     f"35=9|37=sym-1-12|11=X1|41=A2|39=4|434=1|102=0|{AT}58=ORDER_ENDED: the order has ended|"),
    ("G", f"11=X1|41=A3|{A}38=10|44=9.90|",
     f"35=9|37=sym-1-16|11=X1|41=A3|39=0|434=2|102=99|{AT}"
     "58=SUPERSEDED_CL_ORD_ID: the order was replaced and has another ClOrdID now (use A4)|"),
    ("D", f"11=X1|55=OLD|54=1|{TIME}38=10|40=1|",
     order_rejected(2, "INSTRUMENT_HALTED: the instrument is halted", "40=1|59=0|38=10|", "OLD")),
    ("D", f"11=X1|{A}38=10|44=10.90|",
     order_rejected(
         99, "PRICE_OUTSIDE_BAND: Price(44) is too far from the last trade's price (10.90; allowed: 8.91 to 10.89)",
         "40=2|59=0|38=10|44=10.90|")),
    ("G", f"11=X1|41=A1|{A}38=10|44=8.90|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}"
     "58=PRICE_OUTSIDE_BAND: Price(44) is too far from the last trade's price (8.90; allowed: 8.91 to 10.89)|"),
]  # fmt: skip


@pytest.mark.parametrize(("msg_type", "body", "answer"), REQUESTS)
def test_a_rejected_request_is_answered_with_its_code(msg_type: str, body: str, answer: str) -> None:
    venue = prepared()
    assert venue.send("CL1", msg_type, body) == [answer]
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}


NO_ORDER = "37=NONE|17=0|150=I|39=8|103=99|584=X1|911=0|912=Y|"
MASS_REQUESTS = [
    ("q", f"11=X1|530=5|{TIME}", "35=r|37=sym-1-20|11=X1|530=5|531=0|532=0|533=0|",
     "UNSUPPORTED_SCOPE: MassCancelRequestType(530) or MassStatusReqType(585) is neither 1 nor 7 (5)"),
    ("q", f"11=X1|530=1|55=NONE|54=2|{TIME}", "35=r|37=sym-1-20|11=X1|530=1|531=0|532=1|533=0|55=NONE|54=2|",
     "UNKNOWN_SYMBOL: Symbol(55) is no instrument of this venue (NONE)"),
    ("q", f"11=A2|530=1|55=ABC|{TIME}", "35=r|37=sym-1-20|11=A2|530=1|531=0|532=99|533=0|55=ABC|",
     "DUPLICATE_CL_ORD_ID: ClOrdID(11) was used before"),
    ("AF", "584=X1|585=8|", f"35=8|{NO_ORDER}55=[N/A]|54=7|151=0|14=0|6=0|",
     "UNSUPPORTED_SCOPE: MassCancelRequestType(530) or MassStatusReqType(585) is neither 1 nor 7 (8)"),
    ("AF", "584=X1|585=1|55=NONE|54=1|", f"35=8|{NO_ORDER}55=NONE|54=1|151=0|14=0|6=0|",
     "UNKNOWN_SYMBOL: Symbol(55) is no instrument of this venue (NONE)"),
]  # fmt: skip


@pytest.mark.parametrize(("msg_type", "body", "answer", "said"), MASS_REQUESTS)
def test_a_rejected_request_on_many_orders_is_answered_with_its_code(
    msg_type: str, body: str, answer: str, said: str
) -> None:
    venue = prepared()
    assert venue.send("CL1", msg_type, body) == [f"{answer}{AT}58={said}|"]
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}


AT_THE_GATE = [
    (RejectReason.THROTTLED, "THROTTLED: more orders than the session may send in so short a time"),
    (RejectReason.NOT_ENTITLED, "NOT_ENTITLED: the session may not ask for this"),
    (
        RejectReason.GATE_CLOSED,
        "GATE_CLOSED: the instrument's partition was stalled; send the order again after the GATE_OPEN News",
    ),
]


@pytest.mark.parametrize(("reject_reason", "said"), AT_THE_GATE)
def test_what_is_not_let_through_is_no_order_and_its_id_is_free(reject_reason: RejectReason, said: str) -> None:
    venue = prepared()
    venue.at_the_gate = reject_reason
    order, replacement = f"11=X1|{A}38=10|44=9.90|", f"11=X1|41=A1|{A}38=12|44=9.90|"
    assert venue.send("CL1", "D", order) == [f"35=j|45=7|372=D|379=X1|380=0|58={said}|"]
    assert venue.send("CL1", "G", replacement) == [f"35=j|45=8|372=G|379=X1|380=0|58={said}|"]
    assert venue.send("CL1", "q", f"11=X1|530=7|{TIME}") == [
        f"35=r|37=sym-1-24|11=X1|530=7|531=0|532=99|533=0|{AT}58={said}|"
    ]
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}
    assert venue.send("CL1", "AF", "584=X1|585=1|55=NONE|54=1|") == [
        f"35=8|{NO_ORDER}55=NONE|54=1|151=0|14=0|6=0|{AT}58={said}|"
    ]
    venue.at_the_gate = None
    assert "|150=5|39=1|11=X1|41=A1|" in venue.send("CL1", "G", replacement)[0]


@pytest.mark.parametrize("reject_reason", [reject_reason for reject_reason, _ in AT_THE_GATE])
def test_who_asks_what_became_of_an_order_is_told_also_when_nothing_is_let_through(reject_reason: RejectReason) -> None:
    venue = prepared()
    venue.at_the_gate = reject_reason
    (status,) = venue.send("CL1", "D", f"97=Y|11=A1|{A}38=10|44=9.90|")
    assert "|150=I|39=1|11=A1|" in status
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}


UNREAD = "QUARANTINED: the venue could not process the message, and has done nothing of it"
QUARANTINED = [
    ("D", f"11=X1|{A}38=10|44=9.90|", order_rejected(99, UNREAD)),
    ("D", f"11=X1|1=HOUSE|{A}38=10|44=-1|", order_rejected(99, UNREAD).replace("|55=", "|1=HOUSE|55=")),
    ("D", f"97=Y|11=X1|{A}38=10|44=9.90|", order_rejected(99, UNREAD)),
    ("G", f"43=Y|122=20260105-08:59:59|11=X1|41=A1|{A}38=12|44=9.90|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={UNREAD}|"),
    ("F", f"11=X1|41=A1|55=ABC|54=1|{TIME}", f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=1|102=99|{AT}58={UNREAD}|"),
    ("F", f"11=X1|41=A9|55=NONE|54=1|{TIME}", f"35=9|37=NONE|11=X1|41=A9|39=8|434=1|102=99|{AT}58={UNREAD}|"),
    ("G", f"11=X1|41=A1|{A}38=12|44=9.90|", f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={UNREAD}|"),
    ("G", f"11=X1|41=A1|{A}38=12|44=9.901|", f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={UNREAD}|"),
    ("H", "11=A1|55=ABC|54=1|", unknown_status(UNREAD, cl_ord_id="A1")),
    ("q", f"11=X1|530=1|55=ABC|{TIME}", f"35=r|37=sym-1-20|11=X1|530=1|531=0|532=99|533=0|55=ABC|{AT}58={UNREAD}|"),
    ("AF", "584=X1|585=1|55=ABC|54=1|", f"35=8|{NO_ORDER}55=ABC|54=1|151=0|14=0|6=0|{AT}58={UNREAD}|"),
]  # fmt: skip


@pytest.mark.parametrize(("msg_type", "body", "answer"), QUARANTINED)
def test_a_quarantined_request_is_rejected_to_whoever_sent_it_and_changes_nothing(
    msg_type: str, body: str, answer: str
) -> None:
    venue = prepared(20)
    assert venue.send("CL1", msg_type, body) == [answer]
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}
    (status,) = venue.send("CL1", "H", "11=A1|55=ABC|54=1|")
    assert "|39=1|11=A1|" in status
    assert "|150=0|39=0|11=X1|" in venue.send("CL1", "D", f"11=X1|{A}38=10|44=9.90|")[0], "the id was not used"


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


@pytest.mark.parametrize(("reject_reason", "number", "body", "sentence"), LOGONS)
def test_a_rejected_logon_is_answered_with_its_code(
    reject_reason: SessionRejectReason, number: int, body: str, sentence: str
) -> None:
    venue = Venue()
    venue.log_on()
    venue.session.disconnected()
    assert venue.connect(from_client("A", number, body)) == []
    assert venue.take() == [text(from_venue("5", 2, f"58={reject_reason.name}: {sentence}|"))]
    assert (venue.numbers(), venue.session.rejections.total()) == ((2, 3), 0), "the driver counts rejected logons"


DUP = "43=Y|122=20260105-09:00:01|"
SIZE = "MESSAGE_TOO_LONG: a message is longer than 400 bytes"
BEGIN = "INCORRECT_BEGIN_STRING: BeginString(8) is not the session's"
ENDS = [
    (from_client("0", 1), 0, "MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 2 but received 1"),
    (framed("35=0|49=CL1|56=XCHG|52=20260105-09:00:00|"), 0,
     "MSG_SEQ_NUM_MISSING: MsgSeqNum(34) is missing or no number"),
    (framed("35=0|49=CL1|56=XCHG|34=2|52=20260105-09:00:00|", "FIX.4.2"), 0, BEGIN),
    (from_client("B", 2, "58=" + "x" * 400 + "|"), 0, SIZE),
    (soh("8=FIX.4.4|9=x|") * 2, 0, "TOO_MANY_GARBLED: more than 1 messages were garbled"),
]  # fmt: skip
SILENT_ENDS = [
    (b"", 72, "PEER_SILENT: no message for 2.4 times HeartBtInt(108) of 30 s"),
    (from_client("0", 3), 30, "RESEND_UNANSWERED: no answer to the ResendRequest from 2"),
    (b"".join(from_client("2", number, "7=3|16=0|") for number in (2, 3, 4)), 0,
     "TOO_MANY_RESEND_REQUESTS: more than 1 ResendRequests are waiting"),
]  # fmt: skip


def small_venue() -> Venue:
    """Small limits, and three reports sent, with the numbers 2 to 4."""
    venue = Venue(Limits(message_bytes=400, garbled_messages=1, resend_requests=1))
    venue.log_on()
    for position in range(3):
        venue.session.send_application(b"8", b"17=E\x01", 0, position, at(0))
    venue.take()
    return venue


@pytest.mark.parametrize(("data", "seconds", "said"), ENDS)
def test_a_session_that_is_ended_is_told_why_with_a_code(data: bytes, seconds: int, said: str) -> None:
    venue = small_venue()
    venue.feed(data)
    if seconds:
        venue.on_time(seconds)
    last = venue.take()[-1]
    assert last == text(from_venue("5", venue.session.next_out - 1, f"58={said}|", seconds))
    assert (venue.session.close_expected, dict(venue.session.rejections)) == (True, {code_of(said): 1})


@pytest.mark.parametrize(("data", "seconds", "said"), SILENT_ENDS)
def test_a_peer_that_is_gone_or_lacks_messages_is_left_without_a_word_and_the_code_is_counted(
    data: bytes, seconds: int, said: str
) -> None:
    venue = small_venue()
    venue.feed(data)
    if seconds:
        venue.on_time(seconds)
    assert not [frame for frame in venue.take() if "|35=5|" in frame]
    assert (venue.session.close_reason, dict(venue.session.rejections)) == (said, {code_of(said): 1})


SYMBOL = "55=ABC|"
REJECTS = [
    ("D", ORDER + "x=1|", "373=0", "INVALID_TAG_NUMBER: the version has no such tag"),
    ("D", ORDER.replace(SYMBOL, ""), "371=55|373=1", "REQUIRED_TAG_MISSING: a required tag is missing"),
    ("D", ORDER + "112=x|", "371=112|373=2", "TAG_NOT_DEFINED: the message does not have this tag"),
    ("D", "1=|" + ORDER, "371=1|373=4", "TAG_WITHOUT_VALUE: a tag has no value"),
    ("4", "123=X|36=9|", "371=123|373=5", "VALUE_INCORRECT: the tag does not take this value (neither Y nor N)"),
    ("D", ORDER.replace("60=20260105", "60=2026-01-05"), "371=60|373=6",
     "INCORRECT_DATA_FORMAT: the value has not the format of its tag "
     "(tag 60 is 2026-01-05-09:00:00; expected YYYYMMDD-HH:MM:SS[.sss])"),
    ("Z9", "", "373=11", "INVALID_MSG_TYPE: the version has no such MsgType(35)"),
    ("G", "41=A0|" + ORDER + "38=1000|", "371=38|373=13", "TAG_REPEATED: a tag appears more than once"),
    ("D", ORDER + "10=000|", "371=10|373=14", "TAG_OUT_OF_ORDER: a tag stands in the wrong place"),
    ("D", ORDER + "453=1|447=D|448=A|", "371=447|373=15",
     "GROUP_FIELDS_OUT_OF_ORDER: tags of a repeating group are out of order"),
    ("D", ORDER + "453=2|448=A|", "371=453|373=16",
     "GROUP_COUNT_MISMATCH: a repeating group has not as many entries as it says"),
    ("A", LOGON, "373=99", "LOGON_IN_SESSION: the session is logged on already"),
]  # fmt: skip


@pytest.mark.parametrize(("msg_type", "body", "tags", "said"), REJECTS)
def test_a_message_that_breaks_fix_is_rejected_with_a_code(msg_type: str, body: str, tags: str, said: str) -> None:
    venue = Venue()
    venue.log_on()
    venue.feed(from_client(msg_type, 2, body))
    named, _, reason = tags.rpartition("373=")
    assert venue.take() == [text(from_venue("3", 2, f"45=2|{named}372={msg_type}|373={reason}|58={said}|"))]
    assert (venue.numbers(), dict(venue.session.rejections)) == ((3, 3), {code_of(said): 1})


def test_a_message_that_the_session_does_not_take_is_rejected_with_a_code() -> None:
    venue = Venue()
    venue.log_on()
    venue.feed(from_client("V", 2, "262=M1|"))
    said = "UNSUPPORTED_MESSAGE_TYPE: this session does not take this MsgType(35)"
    assert venue.take() == [text(from_venue("j", 2, f"45=2|372=V|380=3|58={said}|"))]
    assert venue.session.rejections == {"UNSUPPORTED_MESSAGE_TYPE": 1}


@pytest.mark.parametrize(
    ("frame", "reason", "said"),
    [
        (framed("35=0|49=CL2|56=XCHG|34=2|52=20260105-09:00:00|"), 9,
         "COMP_ID_PROBLEM: SenderCompID(49) or TargetCompID(56) is not the session's"),
        (framed("35=0|49=CL1|56=XCHG|34=2|52=20260105-10:00:00|"), 10,
         "SENDING_TIME_ACCURACY: SendingTime(52) is too far from the venue's clock, or before OrigSendingTime(122)"),
    ],
)  # fmt: skip
def test_who_and_when_are_rejected_and_end_the_session(frame: bytes, reason: int, said: str) -> None:
    venue = Venue()
    venue.log_on()
    venue.feed(frame)
    assert venue.take() == [
        text(from_venue("3", 2, f"45=2|372=0|373={reason}|58={said}|")),
        text(from_venue("5", 3)),
    ]


def test_an_order_for_an_account_of_somebody_else_is_rejected() -> None:
    venue = prepared()
    venue.sequence("sym-1", reference_data.STREAM, encode(account_added("HOUSE", "BOLT")))
    assert venue.send("CL1", "D", f"11=X1|1=HOUSE|{A}38=10|44=9.90|") == [
        f"35=8|37=sym-1-21|17=sym-1-21-0|150=8|39=8|103=15|11=X1|1=HOUSE|55=ABC|54=1|40=2|59=0|38=10|44=9.90|"
        f"151=0|14=0|6=0|{AT}58=UNKNOWN_ACCOUNT: Account(1) is none of the participant's (HOUSE)|"
    ]


def test_every_rejection_has_a_row_here_or_is_known_to_have_its_test_elsewhere() -> None:
    told = [answer.rpartition("|58=")[2] for _, _, answer in (*REQUESTS, *QUARANTINED)]
    told += [said for _, _, _, said in MASS_REQUESTS] + [said for _, said in AT_THE_GATE]
    # No session of an unknown participant is opened, and only the operator is rejected for asking in vain. An account
    # is unknown only where some have been added: that has a test of its own.
    assert {code_of(said) for said in told} == {reject_reason.name for reject_reason in RejectReason} - {
        "UNKNOWN_PARTICIPANT", "UNKNOWN_ACCOUNT", "NOTHING_TO_DO",
        "LATE_ORDER",  # tests/processes/test_stalls.py
    }  # fmt: skip
    shown = {reject_reason.name for reject_reason, *_ in LOGONS} | {
        code_of(said) for *_, said in (*ENDS, *SILENT_ENDS, *REJECTS)
    }
    shown |= {"UNSUPPORTED_MESSAGE_TYPE", "COMP_ID_PROBLEM", "SENDING_TIME_ACCURACY"}
    # What needs a gateway is in tests of its own, literally too.
    elsewhere = {reject_reason.name for reject_reason in SessionRejectReason if reject_reason.msg_type == SILENCE}
    elsewhere -= shown
    elsewhere |= {
        "VERSION_NOT_ALLOWED",
        "VERSION_CHANGED",
        "CLOCK_TOO_FAR_OFF",
        "TEST_MESSAGE",
        "NEXT_EXPECTED_TOO_HIGH",
        "UNSUPPORTED_APPL_VERSION",
        "RESET_NOT_ALLOWED",
        "LOGON_REJECTED",
        "PASSWORD_CHANGE_NOT_ALLOWED",
        "PASSWORD_TOO_SHORT",
        "VENUE_STOPS",
        "SESSION_RESET",
        "SESSION_REMOVED",
        "REPORTS_UNREADABLE",
        "TOO_MANY_BREACHES",
        "BANNED_FOR_BREACHES",
        "NOT_ON_A_DROP_COPY",
        "NOT_IN_SCOPE",
    }
    literal = "".join(path.read_text() for path in Path(__file__).parent.rglob("test_*.py") if path != Path(__file__))
    assert [code for code in elsewhere if f"{code}: " not in literal] == []
    assert shown | elsewhere == {reject_reason.name for reject_reason in SessionRejectReason}


def test_the_table_is_whole_and_its_codes_differ() -> None:
    assert list(REJECT_MAPPINGS) == list(RejectReason), "the order is the precedence"
    assert len(set(CODES)) == len(CODES) == len(RejectReason) + len(SessionRejectReason)
    assert {reject_reason.msg_type for reject_reason in SessionRejectReason} == {
        SILENCE,
        LOGOUT,
        REJECT,
        BUSINESS_MESSAGE_REJECT,
    }


def test_the_page_of_rejections_is_the_table() -> None:
    page = Path(__file__).parents[2] / "docs" / "reference" / "rejects.md"
    assert page.read_text() == rejections_page(), (
        "python -m operations.fix_tools.rejects_page > docs/reference/rejects.md"
    )

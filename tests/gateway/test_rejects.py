"""Tests each reject reason with a request and the exact message that rejects it."""

from pathlib import Path

import pytest

from docs.generators.rejects_page import render_rejects_page
from exchange.records.codec import encode
from exchange.records.trading import reference_data
from exchange.records.trading.reject_reasons import RejectReason
from gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, LOGOUT, MARKET_DATA_REQUEST_REJECT, REJECT
from gateway.fix.reject_reasons import NO_REPLY, SessionRejectReason
from gateway.messages.rejects import CODES, REJECT_MAPPINGS, GatewayRejectReason
from tests.gateway.rejects import LOGONS, LOGOUTS, ORDER_TYPE_REJECTS, REJECTS, small_venue
from tests.kit.records import account_set
from tests.kit.sans_io_venue import SansIoVenue
from tests.kit.wire import Venue, code_of, framed, from_client, from_venue, text

TIME = "60=20260105-09:00:00|"
AT = "60=20260105-09:00:00.000000|"
A = "55=ABC|54=1|" + TIME + "40=2|"


def prepared(*quarantined: int) -> SansIoVenue:
    """Return a venue where A1 rests with 6 of 10 left, A2 is canceled, A4 replaced A3, and the last price is 9.90."""
    venue = SansIoVenue(quarantined)
    venue.send("CL1", "D", f"11=A1|{A}38=10|44=9.90|59=1|")
    venue.send("CL3", "D", f"11=B1|55=ABC|54=2|{TIME}38=4|40=2|44=9.90|")
    venue.send("CL1", "D", f"11=A2|{A}38=10|44=9.80|")
    venue.send("CL1", "F", f"11=C2|41=A2|55=ABC|54=1|{TIME}")
    venue.send("CL1", "D", f"11=A3|{A}38=10|44=9.70|")
    venue.send("CL1", "G", f"11=A4|41=A3|{A}38=9|44=9.70|")
    venue.receive("CL1")
    return venue


def order_rejected(reason: int, reject_text: str, terms: str = "", symbol: str = "ABC", cl_ord_id: str = "X1") -> str:
    """Build the expected reject. `terms` holds the order's attributes, or its amounts if it could not be converted."""
    ids = f"37=sym-1-21|17=sym-1-21-0|150=8|39=8|103={reason}|11={cl_ord_id}|"
    return f"35=8|{ids}55={symbol}|54=1|{terms}151=0|14=0|6=0|{AT}58={reject_text}|"


def unknown_status(reject_text: str, symbol: str = "ABC", cl_ord_id: str = "A9") -> str:
    return f"35=8|37=NONE|17=0|150=I|39=8|103=5|11={cl_ord_id}|55={symbol}|54=1|151=0|14=0|6=0|{AT}58={reject_text}|"


PRICE = "Price(44) is not a plain positive decimal number within the limits"
QUANTITY = "OrderQty(38) is not a plain positive decimal number within the limits"
NUMBERS = "allowed: above 0, at most 18 digits"
ORDER_TYPE = "UNSUPPORTED_ORDER_TYPE: OrdType(40) is not supported for this request"
TIME_IN_FORCE = "UNSUPPORTED_TIME_IN_FORCE: TimeInForce(59) is not supported for this request"
TERM = "UNSUPPORTED_TERM: the request has a field that the venue does not support"
STALE = "STALE_ORDER: first sent too long ago, or before a cancel on disconnect or a loss of the venue's data"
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
    ("D", f"43=Y|122=20260105-08:59:29.999|11=X1|{A}38=10|44=9.901|", order_rejected(8, STALE, "38=10|44=9.901|")),
    ("G", f"43=Y|122=20260105-08:59:29.999|11=X1|41=A1|{A}38=12|44=9.90|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={STALE}|"),
    ("D", f"11=X1|55=NONE|54=1|{TIME}38=10|40=2|44=9.90|",
     order_rejected(1, "UNKNOWN_SYMBOL: Symbol(55) is not listed on this venue (NONE)", "38=10|44=9.90|", "NONE")),
    ("F", f"11=X1|41=A1|55=NONE|54=1|{TIME}",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=1|102=99|{AT}"
     "58=UNKNOWN_SYMBOL: Symbol(55) is not listed on this venue (NONE)|"),
    ("F", f"11=X1|37=sym-1-7|55=NONE|54=1|{TIME}",
     f"35=9|37=sym-1-7|11=X1|41=NONE|39=1|434=1|102=99|{AT}"
     "58=UNKNOWN_SYMBOL: Symbol(55) is not listed on this venue (NONE)|"),
    ("G", f"11=X1|37=sym-1-7|55=NONE|54=1|{TIME}38=10|40=2|44=9.90|",
     f"35=9|37=sym-1-7|11=X1|41=NONE|39=1|434=2|102=99|{AT}"
     "58=UNKNOWN_SYMBOL: Symbol(55) is not listed on this venue (NONE)|"),
    ("H", "11=A1|55=NONE|54=1|",
     unknown_status("UNKNOWN_SYMBOL: Symbol(55) is not listed on this venue", "NONE", "A1")),
    ("D", f"11=X1|55=ABC|54=1|{TIME}38=10|40=P|",
     order_rejected(11, f"{ORDER_TYPE} (P; allowed: 1, 2, 3, 4, K, 5, B)", "38=10|")),
    ("G", f"11=X1|41=A1|55=ABC|54=1|{TIME}38=10|40=P|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={ORDER_TYPE} (P; allowed: 1, 2, 3, 4, K, 5, B)|"),
    ("D", f"11=X1|{A}38=10|44=9.90|59=5|",
     order_rejected(11, f"{TIME_IN_FORCE} (5; allowed: 0, 1, 2, 3, 4, 6, 7)", "38=10|44=9.90|")),
    ("G", f"11=X1|41=A1|{A}38=10|44=9.90|59=3|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={TIME_IN_FORCE} (3; allowed: 0, 1, 2, 6, 7)|"),
    ("D", f"11=X1|{A}38=10|44=9.90|210=5|110=5|",
     order_rejected(11, f"{TERM} (MaxShow(210)=5; omit it)", "38=10|44=9.90|")),
    ("G", f"11=X1|41=A1|{A}38=10|44=9.90|18=G|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={TERM} (ExecInst(18)=G; omit it or send 1, 5 or 6)|"),
    ("D", f"11=X1|{A}38=10|", order_rejected(99, "PRICE_MISSING: a limit order needs Price(44)", "38=10|")),
    ("D", f"11=X1|{A}38=10|44=-1|", order_rejected(99, f"PRICE_MALFORMED: {PRICE} (-1; {NUMBERS})", "38=10|44=-1|")),
    ("D", f"11=X1|{A}38=10|44=9.901|",
     order_rejected(
         99, "PRICE_OFF_TICK: Price(44) is not a multiple of the tick (9.901; tick size 0.01)", "38=10|44=9.901|")),
    ("D", f"11=X1|{A}38=10|44=10.500000000000002|",
     order_rejected(
         99, "PRICE_OFF_TICK: Price(44) is not a multiple of the tick (10.500000000000002; tick size 0.01)",
         "38=10|44=10.500000000000002|")),
    ("F", f"11=X1|41=A1|55=ABC|54=8|{TIME}",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=1|102=99|{AT}"
     "58=UNSUPPORTED_SIDE: Side(54) is not supported (8; allowed: 1, 2, 5, 6)|"),
    ("D", f"11=X1|{A}44=9.90|", order_rejected(13, "QUANTITY_MISSING: OrderQty(38) is missing", "44=9.90|")),
    ("D", f"11=X1|{A}38=-1|44=9.90|",
     order_rejected(13, f"QUANTITY_MALFORMED: {QUANTITY} (-1; {NUMBERS})", "38=-1|44=9.90|")),
    ("D", f"11=X1|{A}38=1.5|44=9.90|",
     order_rejected(
         13, "QUANTITY_OFF_LOT: OrderQty(38) is not a multiple of the lot (1.5; lot size 1)", "38=1.5|44=9.90|")),
    ("D", f"11=X1|{A}38=1001|44=9.90|",
     order_rejected(
         3, "QUANTITY_TOO_LARGE: OrderQty(38) exceeds the maximum size (1001; allowed: 1 to 1000)",
         "40=2|59=0|38=1001|44=9.90|")),
    ("G", f"11=X1|41=A1|{A}38=1001|44=9.90|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}"
     "58=QUANTITY_TOO_LARGE: OrderQty(38) exceeds the maximum size (1001; allowed: 1 to 1000)|"),
    ("F", f"11=X1|41=A9|55=ABC|54=1|{TIME}",
     f"35=9|37=NONE|11=X1|41=A9|39=8|434=1|102=1|{AT}58=UNKNOWN_ORDER: order not found, or no longer remembered|"),
    ("F", f"11=X1|37=sym-1-999|55=ABC|54=1|{TIME}",
     f"35=9|37=NONE|11=X1|41=NONE|39=8|434=1|102=1|{AT}58=UNKNOWN_ORDER: order not found, or no longer remembered|"),
    ("F", f"11=X1|37=sym-1-999|55=XYZ|54=1|{TIME}",  # which trades in sym-2, as below
     f"35=9|37=NONE|11=X1|41=NONE|39=8|434=1|102=1|{AT}58=UNKNOWN_ORDER: order not found, or no longer remembered|"),
    ("F", f"11=X1|37=sym-1-7|55=XYZ|54=1|{TIME}",
     f"35=9|37=sym-1-7|11=X1|41=NONE|39=1|434=1|102=99|{AT}58={MISMATCH}|"),
    ("G", f"11=X1|37=sym-1-7|55=XYZ|54=1|{TIME}40=2|38=10|44=9.90|",
     f"35=9|37=sym-1-7|11=X1|41=NONE|39=1|434=2|102=99|{AT}58={MISMATCH}|"),
    ("H", "11=X1|37=sym-1-999|55=XYZ|54=1|",
     unknown_status("UNKNOWN_ORDER: order not found, or no longer remembered", "XYZ", "X1")),
    ("H", "11=A9|55=ABC|54=1|", unknown_status("UNKNOWN_ORDER: order not found, or no longer remembered")),
    ("F", f"11=X1|41=A1|55=ABC|54=2|{TIME}",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=1|102=99|{AT}58={MISMATCH}|"),
    ("G", f"11=X1|41=A1|1=other|{A}38=10|44=9.90|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={MISMATCH}|"),
    ("F", f"11=X1|41=A2|55=ABC|54=1|{TIME}",
     f"35=9|37=sym-1-13|11=X1|41=A2|39=4|434=1|102=0|{AT}58=ORDER_ENDED: the order is no longer open|"),
    ("G", f"11=X1|41=A3|{A}38=10|44=9.90|",
     f"35=9|37=sym-1-17|11=X1|41=A3|39=0|434=2|102=99|{AT}"
     "58=SUPERSEDED_CL_ORD_ID: the order was replaced and has another ClOrdID now (use A4)|"),
    ("D", f"11=X1|55=OLD|54=1|{TIME}38=10|40=1|",
     order_rejected(2, "INSTRUMENT_HALTED: the instrument is halted", "40=1|59=0|38=10|", "OLD")),
    ("D", f"11=X1|{A}38=10|44=10.90|",
     order_rejected(
         99, "PRICE_OUTSIDE_BAND: Price(44) is too far from the reference price (10.90; allowed: 8.91 to 10.89)",
         "40=2|59=0|38=10|44=10.90|")),
    ("G", f"11=X1|41=A1|{A}38=10|44=10.90|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}"
     "58=PRICE_OUTSIDE_BAND: Price(44) is too far from the reference price (10.90; allowed: 8.91 to 10.89)|"),
]  # fmt: skip


@pytest.mark.parametrize(("msg_type", "body", "answer"), REQUESTS)
def test_request_reject_carries_its_code(msg_type: str, body: str, answer: str) -> None:
    venue = prepared()
    assert venue.send("CL1", msg_type, body) == [answer]
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}


NO_ORDER = "37=NONE|17=0|150=I|39=8|103=99|584=X1|911=0|912=Y|"
MASS_REQUESTS = [
    ("q", f"11=X1|530=5|{TIME}", "35=r|37=sym-1-21|11=X1|530=5|531=0|532=0|533=0|",
     "UNSUPPORTED_SCOPE: MassCancelRequestType(530) or MassStatusReqType(585) is neither 1 nor 7 (5)"),
    ("q", f"11=X1|530=1|55=NONE|54=2|{TIME}", "35=r|37=sym-1-21|11=X1|530=1|531=0|532=1|533=0|55=NONE|54=2|",
     "UNKNOWN_SYMBOL: Symbol(55) is not listed on this venue (NONE)"),
    ("q", f"11=A2|530=1|55=ABC|{TIME}", "35=r|37=sym-1-21|11=A2|530=1|531=0|532=99|533=0|55=ABC|",
     "DUPLICATE_CL_ORD_ID: ClOrdID(11) was used before"),
    ("AF", "584=X1|585=8|", f"35=8|{NO_ORDER}55=[N/A]|54=7|151=0|14=0|6=0|",
     "UNSUPPORTED_SCOPE: MassCancelRequestType(530) or MassStatusReqType(585) is neither 1 nor 7 (8)"),
    ("AF", "584=X1|585=1|55=NONE|54=1|", f"35=8|{NO_ORDER}55=NONE|54=1|151=0|14=0|6=0|",
     "UNKNOWN_SYMBOL: Symbol(55) is not listed on this venue (NONE)"),
]  # fmt: skip


@pytest.mark.parametrize(("msg_type", "body", "answer", "reject_text"), MASS_REQUESTS)
def test_mass_request_reject_carries_its_code(msg_type: str, body: str, answer: str, reject_text: str) -> None:
    venue = prepared()
    assert venue.send("CL1", msg_type, body) == [f"{answer}{AT}58={reject_text}|"]
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}


ADMISSION_REJECTS = [
    (RejectReason.THROTTLED, "THROTTLED: the rate limit is exceeded"),
    (RejectReason.NOT_ENTITLED, "NOT_ENTITLED: the session lacks the entitlement"),
    (
        RejectReason.GATE_CLOSED,
        "GATE_CLOSED: the instrument's partition was stalled; send the order again after the GATE_OPEN News",
    ),
]


@pytest.mark.parametrize(("reject_reason", "reject_text"), ADMISSION_REJECTS)
def test_admission_reject_leaves_cl_ord_id_unused(reject_reason: RejectReason, reject_text: str) -> None:
    venue = prepared()
    venue.admission_reject = reject_reason
    order, replacement = f"11=X1|{A}38=10|44=9.90|", f"11=X1|41=A1|{A}38=12|44=9.90|"
    assert venue.send("CL1", "D", order) == [f"35=j|45=7|372=D|379=X1|380=0|58={reject_text}|"]
    assert venue.send("CL1", "G", replacement) == [f"35=j|45=8|372=G|379=X1|380=0|58={reject_text}|"]
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}
    venue.admission_reject = None
    assert "|150=5|39=1|11=X1|41=A1|" in venue.send("CL1", "G", replacement)[0]


@pytest.mark.parametrize("reject_reason", [reject_reason for reject_reason, _ in ADMISSION_REJECTS])
def test_poss_resend_gets_status_even_when_admission_fails(reject_reason: RejectReason) -> None:
    venue = prepared()
    venue.admission_reject = reject_reason
    (status,) = venue.send("CL1", "D", f"97=Y|11=A1|{A}38=10|44=9.90|")
    assert "|150=I|39=1|11=A1|" in status
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}


SKIPPED = "QUARANTINED: the venue could not process the message, which had no effect"
QUARANTINED = [
    ("D", f"11=X1|{A}38=10|44=9.90|", order_rejected(99, SKIPPED)),
    ("D", f"11=X1|1=HOUSE|{A}38=10|44=-1|", order_rejected(99, SKIPPED).replace("|55=", "|1=HOUSE|55=")),
    ("D", f"97=Y|11=X1|{A}38=10|44=9.90|", order_rejected(99, SKIPPED)),
    ("G", f"43=Y|122=20260105-08:59:59|11=X1|41=A1|{A}38=12|44=9.90|",
     f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={SKIPPED}|"),
    ("F", f"11=X1|41=A1|55=ABC|54=1|{TIME}", f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=1|102=99|{AT}58={SKIPPED}|"),
    ("F", f"11=X1|41=A9|55=NONE|54=1|{TIME}", f"35=9|37=NONE|11=X1|41=A9|39=8|434=1|102=99|{AT}58={SKIPPED}|"),
    ("G", f"11=X1|41=A1|{A}38=12|44=9.90|", f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={SKIPPED}|"),
    ("G", f"11=X1|41=A1|{A}38=12|44=9.901|", f"35=9|37=sym-1-7|11=X1|41=A1|39=1|434=2|102=99|{AT}58={SKIPPED}|"),
    ("H", "11=A1|55=ABC|54=1|", unknown_status(SKIPPED, cl_ord_id="A1")),
    ("q", f"11=X1|530=1|55=ABC|{TIME}", f"35=r|37=sym-1-21|11=X1|530=1|531=0|532=99|533=0|55=ABC|{AT}58={SKIPPED}|"),
    ("AF", "584=X1|585=1|55=ABC|54=1|", f"35=8|{NO_ORDER}55=ABC|54=1|151=0|14=0|6=0|{AT}58={SKIPPED}|"),
]  # fmt: skip


@pytest.mark.parametrize(("msg_type", "body", "answer"), QUARANTINED)
def test_quarantined_request_is_rejected_without_effect(msg_type: str, body: str, answer: str) -> None:
    venue = prepared(21)
    assert venue.send("CL1", msg_type, body) == [answer]
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}
    (status,) = venue.send("CL1", "H", "11=A1|55=ABC|54=1|")
    assert "|39=1|11=A1|" in status
    assert "|150=0|39=0|11=X1|" in venue.send("CL1", "D", f"11=X1|{A}38=10|44=9.90|")[0], "the id was not used"


@pytest.mark.parametrize(("reject_reason", "number", "body", "sentence"), LOGONS)
def test_logon_reject_carries_its_code(
    reject_reason: SessionRejectReason, number: int, body: str, sentence: str
) -> None:
    venue = Venue()
    venue.log_on()
    venue.session.disconnected()
    assert venue.connect(from_client("A", number, body)) == []
    assert venue.take() == [text(from_venue("5", 2, f"58={reject_reason.name}: {sentence}|"))]
    assert (venue.numbers(), venue.session.rejections.total()) == ((2, 3), 0), "the driver counts rejected logons"


DUP = "43=Y|122=20260105-09:00:01|"
DISCONNECTS = [
    (b"", 72, "PEER_SILENT: no message for 2.4 times HeartBtInt(108) of 30 s"),
    (from_client("0", 3), 30, "RESEND_UNANSWERED: no answer to the ResendRequest from 2"),
    (b"".join(from_client("2", number, "7=3|16=0|") for number in (2, 3, 4)), 0,
     "TOO_MANY_RESEND_REQUESTS: more than 1 ResendRequests are waiting"),
]  # fmt: skip


@pytest.mark.parametrize(("data", "seconds", "reject_text"), LOGOUTS)
def test_logout_carries_its_code(data: bytes, seconds: int, reject_text: str) -> None:
    venue = small_venue()
    venue.feed(data)
    if seconds:
        venue.on_time(seconds)
    last = venue.take()[-1]
    assert last == text(from_venue("5", venue.session.next_out - 1, f"58={reject_text}|", seconds))
    assert (venue.session.close_expected, dict(venue.session.rejections)) == (True, {code_of(reject_text): 1})


@pytest.mark.parametrize(("data", "seconds", "reject_text"), DISCONNECTS)
def test_silent_disconnect_counts_its_code(data: bytes, seconds: int, reject_text: str) -> None:
    venue = small_venue()
    venue.feed(data)
    if seconds:
        venue.on_time(seconds // 2)
        venue.on_time(seconds)
    assert not [frame for frame in venue.take() if "|35=5|" in frame]
    assert (venue.session.close_reason, dict(venue.session.rejections)) == (reject_text, {code_of(reject_text): 1})


@pytest.mark.parametrize(("msg_type", "body", "tags", "reject_text"), REJECTS)
def test_session_reject_carries_its_code(msg_type: str, body: str, tags: str, reject_text: str) -> None:
    venue = Venue()
    venue.log_on()
    venue.feed(from_client(msg_type, 2, body))
    named, _, reason = tags.rpartition("373=")
    assert venue.take() == [text(from_venue("3", 2, f"45=2|{named}372={msg_type}|373={reason}|58={reject_text}|"))]
    assert (venue.numbers(), dict(venue.session.rejections)) == ((3, 3), {code_of(reject_text): 1})


def test_unsupported_msg_type_reject_carries_its_code() -> None:
    venue = Venue()
    venue.log_on()
    venue.feed(from_client("V", 2, "262=M1|"))
    reject_text = "UNSUPPORTED_MESSAGE_TYPE: MsgType(35) is not supported on this session"
    assert venue.take() == [text(from_venue("j", 2, f"45=2|372=V|379=M1|380=3|58={reject_text}|"))]
    assert venue.session.rejections == {"UNSUPPORTED_MESSAGE_TYPE": 1}


@pytest.mark.parametrize(
    ("frame", "reason", "reject_text"),
    [
        (framed("35=0|49=CL2|56=XCHG|34=2|52=20260105-09:00:00|"), 9,
         "COMP_ID_PROBLEM: SenderCompID(49) or TargetCompID(56) differs from the Logon"),
        (framed("35=0|49=CL1|56=XCHG|34=2|52=20260105-10:00:00|"), 10,
         "SENDING_TIME_ACCURACY: SendingTime(52) is too far from the venue's clock, or before OrigSendingTime(122)"),
    ],
)  # fmt: skip
def test_wrong_comp_id_or_sending_time_ends_session(frame: bytes, reason: int, reject_text: str) -> None:
    venue = Venue()
    venue.log_on()
    venue.feed(frame)
    assert venue.take() == [
        text(from_venue("3", 2, f"45=2|372=0|373={reason}|58={reject_text}|")),
        text(from_venue("5", 3)),
    ]


def test_order_for_another_participants_account_is_rejected() -> None:
    venue = prepared()
    venue.sequence("sym-1", reference_data.STREAM, encode(account_set("HOUSE", "BOLT")))
    assert venue.send("CL1", "D", f"11=X1|1=HOUSE|{A}38=10|44=9.90|") == [
        f"35=8|37=sym-1-22|17=sym-1-22-0|150=8|39=8|103=15|11=X1|1=HOUSE|55=ABC|54=1|40=2|59=0|38=10|44=9.90|"
        f"151=0|14=0|6=0|{AT}58=UNKNOWN_ACCOUNT: the participant has no such Account(1) (HOUSE)|"
    ]


SESSION_CODES = (*GatewayRejectReason, *SessionRejectReason)


def test_every_reject_reason_is_tested() -> None:
    reject_texts = [answer.rpartition("|58=")[2] for _, _, answer in (*REQUESTS, *QUARANTINED)]
    reject_texts += [reject_text for _, _, _, reject_text in MASS_REQUESTS] + [
        reject_text for _, reject_text in ADMISSION_REJECTS
    ]
    # An unknown participant cannot log on, NOTHING_TO_DO applies only to operator commands, and UNKNOWN_ACCOUNT has its
    # own test because it requires configured accounts.
    assert {code_of(it) for it in reject_texts} == {reason.name for reason in RejectReason} - {
        "UNKNOWN_PARTICIPANT", "UNKNOWN_ACCOUNT", "NOTHING_TO_DO", "TRADE_TOO_OLD", "UNKNOWN_TRADE", "TRADE_BUSTED",
        "KILL_SWITCH",  # tests/gateway/order_entry/test_kill_switch.py
        "UNUSED_CL_ORD_ID",  # tests/ordinal/web/member_api/test_lookups.py
        "INSTRUMENT_DELISTED", "UNITS_CHANGED", "ORDER_MOVED",  # tests/gateway/order_entry/test_instrument_changes.py
        "SAFE_MODE",  # tests/gateway/sessions/test_safe_mode.py
        "SCRIPTED",  # tests/ordinal/sandbox
        "LATE_ORDER",  # tests/processes/test_stalls.py
        "CLOCK_NOT_ACCEPTED",  # tests/processes/test_wrong_clock.py
        "CREDIT_UNAVAILABLE", "INSUFFICIENT_CREDIT",  # tests/exchange/ledger/risk/test_policy.py
        "PRICE_ABOVE_MAXIMUM", "POSITION_LIMIT", "CREDIT_CHECK_REQUIRED",  # test_collateral.py in the same directory
        "CONTRACT_CLOSED",  # tests/exchange/matching/test_closing.py
        *(code for *_, code in ORDER_TYPE_REJECTS),
    }  # fmt: skip
    shown = {reject_reason.name for reject_reason, *_ in LOGONS} | {
        code_of(reject_text) for *_, reject_text in (*LOGOUTS, *DISCONNECTS, *REJECTS)
    }
    shown |= {"UNSUPPORTED_MESSAGE_TYPE", "COMP_ID_PROBLEM", "SENDING_TIME_ACCURACY"}
    # Reasons that need a running gateway are tested elsewhere, also against literal text.
    elsewhere = {reject_reason.name for reject_reason in SESSION_CODES if reject_reason.msg_type == NO_REPLY}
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
        "PASSWORD_CHANGE_IN_SAFE_MODE",
        "PASSWORD_TOO_SHORT",
        "VENUE_STOPS",
        "SESSION_RESET",
        "SESSION_REMOVED",
        "SESSION_DISABLED",
        "SESSION_CHANGED",
        "REPORTS_UNREADABLE",
        "TOO_MANY_BREACHES",
        "QUEUE_TOO_LONG",
        "OUTPUT_UNREAD",
        "BANNED_FOR_BREACHES",
        "NOT_ON_A_DROP_COPY",
        "NOT_IN_SCOPE",
    }
    elsewhere |= {reason.name for reason in SESSION_CODES if reason.msg_type == MARKET_DATA_REQUEST_REJECT}
    paths = [
        *Path(__file__).parent.rglob("test_*.py"),
        Path(__file__).parents[1] / "ordinal/web/member_api/test_gateways.py",
    ]
    literal = "".join(path.read_text() for path in paths if path != Path(__file__))
    assert [code for code in elsewhere if f"{code}: " not in literal] == []
    assert shown | elsewhere == {reject_reason.name for reject_reason in SESSION_CODES}


def test_reject_tables_are_complete_and_codes_are_unique() -> None:
    assert list(REJECT_MAPPINGS) == list(RejectReason), "the order is the precedence"
    assert len(set(CODES)) == len(CODES) == len(RejectReason) + len(SESSION_CODES)
    assert {reject_reason.msg_type for reject_reason in SESSION_CODES} == {
        NO_REPLY,
        LOGOUT,
        REJECT,
        BUSINESS_MESSAGE_REJECT,
        MARKET_DATA_REQUEST_REJECT,
    }


def test_rejects_page_is_up_to_date() -> None:
    page = Path(__file__).parents[2] / "docs" / "reference" / "rejects.md"
    assert page.read_text() == render_rejects_page(), (
        "python -m docs.generators.rejects_page > docs/reference/rejects.md"
    )

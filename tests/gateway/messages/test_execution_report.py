"""Tests rendered reports against literal bodies and a stock QuickFIX dictionary."""

import re
from fractions import Fraction
from pathlib import Path
from typing import Any

import pytest
import quickfix
from hypothesis import given
from hypothesis import strategies as st

from exchange.records.codec import decode_fields, encode
from exchange.records.kinds import Kind
from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import (
    CancelRejected,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderListed,
    OrderRejected,
    OrderReplaced,
    OrderRestated,
    OrderStatus,
    ReplaceRejected,
    StatusUnknown,
)
from exchange.records.trading.user_feed import Fill, feed_heartbeat
from gateway.fix.codec.outbound_frames import FrameEncoder
from gateway.messages import execution_report
from gateway.messages.execution_report import average_price, render
from tests.gateway.fix.wire import NINE_O_CLOCK, soh, text
from tests.gateway.sessions.test_mass_requests import ANSWERS

TIME = NINE_O_CLOCK + 123_456_789
CENT = (1, 2, 1, 0)

ACCEPTED = OrderAccepted(
    Kind.ORDER_ACCEPTED, 41, 0, TIME, "ACME", "CL1", 7, 2, 41, "A1", "acc", "ABC", CENT, 1, 2, 1, 10, 990
)
MARKET = ACCEPTED._replace(account=None, order_type=1, time_in_force=3, price=None)
REJECTED = OrderRejected(
    Kind.ORDER_REJECTED, 41, 0, TIME, "ACME", "CL1", 7, 2, "A1", None, "ABC", None, 1, None, None, None, None,
    RejectReason.PRICE_OFF_TICK, "9.901",
)  # fmt: skip
TOO_LARGE = REJECTED._replace(
    account="acc", units=CENT, order_type=2, time_in_force=1, quantity=10, price=990,
    reject_reason=RejectReason.QUANTITY_TOO_LARGE, detail="",
)  # fmt: skip
FILL = Fill(
    Kind.FILL, 57, 1, TIME, "ACME", "CL1", 41, "A1", "acc", "ABC", CENT, 1, 2, 1, 10, 990, 4, 6, 3_957, 989, 3, 1, 2
)
LAST_FILL = FILL._replace(cumulative=10, leaves=0, notional=9_900, last_price=990, last_quantity=6, liquidity=2)
CANCELED = OrderCanceled(
    Kind.ORDER_CANCELED, 60, 0, TIME, "ACME", "CL1", "CL1", 7, 9, "C1", 41, "A1", "acc", "ABC", CENT, 1, 2, 1, 10, 990,
    4, 3_957, CancelReason.REQUESTED,
)  # fmt: skip
BY_ANOTHER = CANCELED._replace(requester="CL2")
NO_REQUESTER = {"requester": None, "sequence_index": None, "msg_seq_num": None, "cl_ord_id": None}
UNSOLICITED = CANCELED._replace(**NO_REQUESTER, cumulative=0, notional=0)
CANCEL_REJECTED = CancelRejected(
    Kind.CANCEL_REJECTED, 60, 0, TIME, "ACME", "CL1", 7, 9, "C1", "A1", 41, 2, "acc", RejectReason.ORDER_ENDED, ""
)
UNKNOWN = CANCEL_REJECTED._replace(
    order_position=None, ord_status=None, account=None, reject_reason=RejectReason.UNKNOWN_ORDER
)
REPLACE_REJECTED = ReplaceRejected(
    Kind.REPLACE_REJECTED,
    60,
    0,
    TIME,
    "ACME",
    "CL1",
    7,
    9,
    "C1",
    "A1",
    41,
    1,
    None,
    RejectReason.PRICE_OFF_TICK,
    "9.901",
)
REPLACED = OrderReplaced(
    Kind.ORDER_REPLACED, 60, 0, TIME, "ACME", "CL1", "CL1", 7, 9, "C1", "A1", 41, "acc", "ABC", CENT, 1, 2, 1, 10, 990,
    4, 6, 3_957, True,
)  # fmt: skip
MASS_CANCELED = CANCELED._replace(cl_ord_id="MC1", reason=CancelReason.MASS_CANCEL)
THROTTLED = REJECTED._replace(reject_reason=RejectReason.THROTTLED, detail="")
UNSOLICITED_REASONS = [
    reason for reason in CancelReason if reason not in (CancelReason.REQUESTED, CancelReason.MASS_CANCEL)
]
EXPIRED = OrderExpired(
    Kind.ORDER_EXPIRED, 60, 3, TIME, "ACME", "CL1", 41, "A1", "acc", "ABC", CENT, 1, 2, 1, 10, 990, 4, 3_957
)
RESTATED = OrderRestated(
    Kind.ORDER_RESTATED, 60, 4, TIME, "ACME", "CL1", 41, "A1", "acc", "ABC", CENT, 1, 2, 1, 10, 990, 4, 6, 3_957
)
STATUS = OrderStatus(
    Kind.ORDER_STATUS, 60, 0, TIME, "ACME", "CL1", 7, 9, "Q1", 41, "A1", "acc", "ABC", CENT, 1, 2, 1, 10, 990,
    4, 6, 3_957, 1,
)  # fmt: skip
LISTED = OrderListed(*STATUS)._replace(kind=Kind.ORDER_LISTED)
STATUS_UNKNOWN = StatusUnknown(
    Kind.STATUS_UNKNOWN, 60, 0, TIME, "ACME", "CL1", 7, 9, "Q1", "A9", "ABC", 2, RejectReason.UNKNOWN_ORDER
)

ORDER = "1=acc|55=ABC|54=1|40=2|59=1|38=10|44=9.90|"
AT = "60=20260105-09:00:00.123456|"


def report(record: tuple[Any, ...], session: str = "CL1") -> tuple[str, str]:
    """Encode and decode a record, then render it for `session`."""
    msg_type, body = render(decode_fields(encode(record)), b"sym-1", session)
    return msg_type.decode(), text(body)


BODIES = [
    (ACCEPTED, "CL1", "8", f"37=sym-1-41|17=sym-1-41-0|150=0|39=0|11=A1|{ORDER}151=10|14=0|6=0|{AT}"),
    (MARKET, "CL1", "8",
     f"37=sym-1-41|17=sym-1-41-0|150=0|39=0|11=A1|55=ABC|54=1|40=1|59=3|38=10|151=10|14=0|6=0|{AT}"),
    (REJECTED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-41-0|150=8|39=8|103=99|11=A1|55=ABC|54=1|151=0|14=0|6=0|{AT}"
     "58=PRICE_OFF_TICK: Price(44) is not a multiple of the tick (9.901)|"),
    (TOO_LARGE, "CL1", "8",
     f"37=sym-1-41|17=sym-1-41-0|150=8|39=8|103=3|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "58=QUANTITY_TOO_LARGE: OrderQty(38) exceeds the maximum size|"),
    (FILL, "CL1", "8",
     f"37=sym-1-41|17=sym-1-57-1|527=sym-1-57-T2|150=F|39=1|11=A1|{ORDER}32=3|31=9.89|851=1|151=6|14=4|6=9.8925|{AT}"),
    (LAST_FILL, "CL1", "8",
     f"37=sym-1-41|17=sym-1-57-1|527=sym-1-57-T2|150=F|39=2|11=A1|{ORDER}32=6|31=9.90|851=2|151=0|14=10|6=9.9|{AT}"),
    (CANCELED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=C1|41=A1|{ORDER}151=0|14=4|6=9.8925|{AT}"),
    (BY_ANOTHER, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=4|6=9.8925|{AT}"
     "378=99|58=REQUESTED: canceled by session CL2|"),
    (BY_ANOTHER, "CL2", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=C1|41=A1|{ORDER}151=0|14=4|6=9.8925|{AT}"),
    (UNSOLICITED._replace(reason=CancelReason.IMMEDIATE_REMAINDER), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=99|58=IMMEDIATE_REMAINDER: unfilled quantity of an immediate-or-cancel order|"),
    (UNSOLICITED._replace(reason=CancelReason.MARKET_REMAINDER), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=99|58=MARKET_REMAINDER: unfilled quantity of a market order|"),
    (UNSOLICITED._replace(reason=CancelReason.FILL_OR_KILL), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=99|58=FILL_OR_KILL: the whole quantity could not trade at once|"),
    (UNSOLICITED._replace(reason=CancelReason.OPERATOR), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=OPERATOR: canceled by the operator of the venue|"),
    (UNSOLICITED._replace(reason=CancelReason.CANCEL_ON_DISCONNECT), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=99|58=CANCEL_ON_DISCONNECT: the session that entered the order was disconnected|"),
    *((MASS_CANCELED, session, "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=4|6=9.8925|{AT}378=99|58=MASS_CANCEL MC1|")
     for session in ("CL1", "CL2")),
    (REPLACED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=5|39=1|11=C1|41=A1|{ORDER}151=6|14=4|6=9.8925|638=0|{AT}"),
    (REPLACED._replace(requester="CL2", leaves=0, keeps_priority=False), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=5|39=2|11=C1|41=A1|{ORDER}151=0|14=4|6=9.8925|638=1|{AT}"
     "58=REQUESTED: replaced by session CL2|"),
    (EXPIRED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-3|150=C|39=C|11=A1|{ORDER}151=0|14=4|6=9.8925|{AT}"),
    (RESTATED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-4|150=D|39=1|11=A1|{ORDER}151=6|14=4|6=9.8925|{AT}378=1|"),
    (RESTATED._replace(cumulative=0, leaves=10, notional=0), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-4|150=D|39=0|11=A1|{ORDER}151=10|14=0|6=0|{AT}378=1|"),
    (STATUS, "CL1", "8",
     f"37=sym-1-41|17=0|150=I|39=1|11=A1|790=Q1|{ORDER}151=6|14=4|6=9.8925|{AT}"),
    (STATUS._replace(request_id=None, ord_status=12, leaves=0), "CL1", "8",
     f"37=sym-1-41|17=0|150=I|39=C|11=A1|{ORDER}151=0|14=4|6=9.8925|{AT}"),
    (LISTED, "CL1", "8",
     f"37=sym-1-41|17=0|150=I|39=1|11=A1|584=Q1|{ORDER}151=6|14=4|6=9.8925|{AT}"),
    (STATUS_UNKNOWN, "CL1", "8",
     f"37=NONE|17=0|150=I|39=8|103=5|11=A9|790=Q1|55=ABC|54=2|151=0|14=0|6=0|{AT}"
     "58=UNKNOWN_ORDER: order not found|"),
    (CANCEL_REJECTED, "CL1", "9",
     f"37=sym-1-41|11=C1|41=A1|39=2|1=acc|434=1|102=0|{AT}58=ORDER_ENDED: the order is no longer open|"),
    (CANCEL_REJECTED._replace(order_position=0, ord_status=0), "CL1", "9",
     f"37=sym-1-0|11=C1|41=A1|39=0|1=acc|434=1|102=0|{AT}58=ORDER_ENDED: the order is no longer open|"),
    (UNKNOWN, "CL1", "9",
     f"37=NONE|11=C1|41=A1|39=8|434=1|102=1|{AT}58=UNKNOWN_ORDER: order not found|"),
    (REPLACE_REJECTED, "CL1", "9",
     f"37=sym-1-41|11=C1|41=A1|39=1|434=2|102=99|{AT}"
     "58=PRICE_OFF_TICK: Price(44) is not a multiple of the tick (9.901)|"),
    (THROTTLED, "CL1", "j",
     "45=2|372=D|379=A1|380=0|58=THROTTLED: the session exceeded its rate limit|"),
    (REPLACE_REJECTED._replace(reject_reason=RejectReason.GATE_CLOSED, detail="maintenance"), "CL1", "j",
     "45=9|372=G|379=C1|380=0|58=GATE_CLOSED: the instrument's partition was stalled; "
     "send the order again after the GATE_OPEN News (maintenance)|"),
]  # fmt: skip


@pytest.mark.parametrize(("record", "session", "msg_type", "body"), BODIES)
def test_report_bodies_match_literals(record: tuple[Any, ...], session: str, msg_type: str, body: str) -> None:
    for _ in range(2):  # the second pass uses the caches
        assert report(record, session) == (msg_type, body)


def test_documented_report_tables_match_output() -> None:
    page = (Path(__file__).parents[3] / "docs" / "members" / "fix.md").read_text()
    documented = {kind: tags.split() for kind, tags in re.findall(r"^\| `35=(.*?)` \| .* \| ([\d ]+) \|$", page, re.M)}
    sent: dict[str, set[str]] = {kind: set() for kind in documented}
    codes = set()
    for msg_type, body in [*(row[2:] for row in BODIES), *ANSWERS]:
        fields = dict(field.split("=", 1) for field in body.split("|")[:-1])
        kind = f"8`, `150={fields['150']}" if msg_type == "8" else msg_type
        assert [tag for tag in documented[kind] if tag in fields] == list(fields)
        sent[kind].update(fields)
        if "378" in fields and "58" in fields:
            codes.add((re.split("[: ]", fields["58"])[0], fields["378"]))
    assert sent == {kind: set(tags) for kind, tags in documented.items()}
    assert set(re.findall(r"^\| `([A-Z_]+)` \| (\d+) \|", page, re.M)) == codes
    assert {code for code, _ in codes} == {reason.name for reason in CancelReason}


def test_client_text_is_echoed_byte_for_byte() -> None:
    _, body = render(ACCEPTED._replace(cl_ord_id="l\x92ordre", account="\xe2\x82\xac"), b"sym-1", "CL1")
    assert b"\x0111=l\x92ordre\x011=\xe2\x82\xac\x01" in body
    _, body = render(REJECTED._replace(detail="a\x01b\u20ac"), b"sym-1", "CL1")
    assert body.endswith(b" (a b?)\x01")


def test_rendering_an_unreported_kind_raises() -> None:
    with pytest.raises(ValueError, match="records of kind 61 are not reported"):
        render(feed_heartbeat(1, 2, 3), b"sym-1", "CL1")


@pytest.mark.parametrize(
    ("notional", "cumulative", "units", "price"),
    [
        (0, 0, CENT, b"0"),
        (1_000, 1, CENT, b"10"),
        (1_001, 1, CENT, b"10.01"),
        (2_001, 2, CENT, b"10.005"),
        (10, 3, (1, 0, 1, 0), b"3.33333333"),
        (20, 3, (1, 0, 1, 0), b"6.66666667"),
        (1, 200_000_000, (1, 0, 1, 0), b"0.00000001"),
        (1, 200_000_001, (1, 0, 1, 0), b"0"),
        (1_000, 1, (25, 3, 1, 1), b"25"),
        (4, 1, (1, 9, 1, 0), b"0.000000004"),
        (14, 10, (1, 9, 1, 0), b"0.000000001"),
        (15, 10, (1, 9, 1, 0), b"0.000000002"),
        (7, 1, (10, 0, 1, 0), b"70"),
    ],
)
def test_the_average_price_is_exact_and_rounded_once_half_up(
    notional: int, cumulative: int, units: tuple[int, int, int, int], price: bytes
) -> None:
    assert average_price(notional, cumulative, units) == price


@given(st.integers(1, 10**12), st.integers(1, 10**6), st.sampled_from([(1, 2), (5, 2), (25, 4), (1, 0), (1, 10)]))
def test_average_price_rounds_to_eight_decimals_or_tick_precision(
    notional: int, cumulative: int, tick: tuple[int, int]
) -> None:
    written = average_price(notional, cumulative, (*tick, 1, 0)).decode()
    exact = Fraction(notional * tick[0], cumulative * 10 ** tick[1])
    half = Fraction(1, 2 * 10 ** max(8, tick[1]))
    assert -half < Fraction(written) - exact <= half
    assert "." not in written or written[-1] not in "0."


def test_text_cache_is_cleared_when_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(execution_report, "_CACHE_SIZE", 3)
    texts = execution_report._TextCache(lambda number: b"%d" % number)
    for number in range(30):
        assert texts[number] == b"%d" % number
        assert len(texts) == number % 3 + 1


def test_caches_do_not_change_reports() -> None:
    for price in (*range(1, 30), *range(1, 30)):
        for units, decimals in ((CENT, 2), ((1, 3, 1, 0), 3)):
            whole, fraction = divmod(price, 10**decimals)
            written = f"{whole}.{fraction:0{decimals}d}"
            _, body = report(ACCEPTED._replace(price=price, units=units, transact_time=TIME + price * 1_000))
            assert f"|44={written}|" in body
            assert f"|60=20260105-09:00:00.{123_456 + price}|" in body
            _, body = report(LAST_FILL._replace(last_price=price, units=units, notional=price * 10))
            assert f"|31={written}|" in body
            assert f"|6={written.rstrip('0')}|" in body


REPORTS = [
    ACCEPTED, MARKET, REJECTED, TOO_LARGE, FILL, LAST_FILL, CANCELED, BY_ANOTHER, CANCEL_REJECTED, UNKNOWN,
    REPLACED, REPLACED._replace(requester="CL2"), EXPIRED, RESTATED, STATUS, STATUS_UNKNOWN, REPLACE_REJECTED,
    MASS_CANCELED, LISTED, UNKNOWN._replace(orig_cl_ord_id=""),
    *(UNSOLICITED._replace(reason=reason) for reason in UNSOLICITED_REASONS),
    *(STATUS._replace(ord_status=state) for state in (0, 1, 2, 4, 12)),
    *(REPLACE_REJECTED._replace(reject_reason=reject_reason) for reject_reason in RejectReason),
    *(STATUS_UNKNOWN._replace(reject_reason=reject_reason) for reject_reason in RejectReason),
    *(REJECTED._replace(reject_reason=reject_reason) for reject_reason in RejectReason),
    *(CANCEL_REJECTED._replace(reject_reason=reject_reason) for reject_reason in RejectReason),
    *(CANCEL_REJECTED._replace(ord_status=state) for state in (0, 1, 2, 4, 12)),
]  # fmt: skip
"""Every reported record kind, with every reason and order status."""


@pytest.mark.parametrize("record", REPORTS)
def test_reports_pass_quickfix_validation(dictionary: quickfix.DataDictionary, record: tuple[Any, ...]) -> None:
    check_with(dictionary, *render(record, b"sym-1", "CL1"))


@pytest.mark.parametrize(("msg_type", "body"), ANSWERS)
def test_mass_replies_pass_quickfix_validation(dictionary: quickfix.DataDictionary, msg_type: str, body: str) -> None:
    check_with(dictionary, msg_type.encode(), soh(body))


def check_with(dictionary: quickfix.DataDictionary, msg_type: bytes, body: bytes) -> None:
    frame = FrameEncoder(b"FIX.4.4", b"XCHG", b"CL1").frame(msg_type, 2, TIME, body)
    message = quickfix.Message(frame.decode("latin-1"), dictionary, True)
    dictionary.validate(message)
    assert message.toString().count("\x01") == frame.count(b"\x01")


def test_quickfix_validation_rejects_invalid_reports(dictionary: quickfix.DataDictionary) -> None:
    _, body = render(REJECTED, b"sym-1", "CL1")
    for wrong in (body.replace(b"103=99", b"103=18"), body.replace(b"39=8", b"39=H"), body + b"880=T1\x01"):
        frame = FrameEncoder(b"FIX.4.4", b"XCHG", b"CL1").frame(b"8", 2, TIME, wrong)
        with pytest.raises((quickfix.IncorrectTagValue, quickfix.TagNotDefinedForMessage)):
            dictionary.validate(quickfix.Message(frame.decode("latin-1"), dictionary, True))

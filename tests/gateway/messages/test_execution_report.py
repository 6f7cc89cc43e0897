"""Tests rendered reports against literal bodies and a stock QuickFIX dictionary."""

import re
from fractions import Fraction
from pathlib import Path

import pytest
import quickfix
from hypothesis import given
from hypothesis import strategies as st

from exchange.records.codec import encode
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import CancelReason, Report
from exchange.records.trading.user_stream import FeedHeartbeat, FillAmended, Liquidity, decode_user_stream
from gateway.fix.codec.framing import FrameEncoder
from gateway.messages import value_texts
from gateway.messages.execution_report import render
from gateway.messages.value_texts import average_price
from tests.gateway.messages.mass_answers import ANSWERS
from tests.kit.dictionaries import validate_stock
from tests.kit.records import amend
from tests.kit.reports import (
    ACCEPTED,
    AUCTION_FILL,
    BY_ANOTHER,
    BY_CL2,
    CANCEL_REJECTED,
    CANCELED,
    CAPPED,
    CENT,
    EXPIRED,
    FILL,
    LAST_FILL,
    LISTED,
    MARKET,
    MASS_CANCELED,
    ORDER_41,
    REBATED_FILL,
    REDUCED,
    REJECTED,
    REPLACE_REJECTED,
    REPLACED,
    REPORTS,
    RESTATED,
    RESTRICTED,
    RETREATED,
    STATUS,
    STATUS_UNKNOWN,
    TIME,
    TOO_LARGE,
    TRIGGERED,
    UNKNOWN,
    UNSOLICITED,
)
from tests.kit.wire import soh, split_tags, text

CORRECTED = FillAmended(
    cause=70,
    ordinal=0,
    **ORDER_41,
    cum_qty=4,
    leaves_qty=6,
    notional=3_960,
    trade_cause=57,
    trade_number=2,
    trade_time=TIME,
    ref_cause=57,
    ref_ordinal=1,
    old_price=989,
    old_quantity=3,
    price=990,
    quantity=3,
    liquidity=Liquidity.ADDED,
    ord_status=1,
)
BUSTED = amend(CORRECTED, cum_qty=0, leaves_qty=0, notional=0, quantity=0, ord_status=4)
THROTTLED = amend(REJECTED, reject_reason=RejectReason.THROTTLED, detail="")

ORDER = "1=acc|55=ABC|54=1|40=2|59=1|38=10|44=9.90|"
AT = "60=20260105-09:00:00.123456|"


def report(record: Report, session: str = "CL1") -> tuple[str, str]:
    """Encode and decode a record, then render it for `session`."""
    msg_type, body = render(decode_user_stream(encode(record)), "sym-1", session)
    return msg_type.decode(), text(body)


BODIES = [
    *((amend(record, liquidity=liquidity), "CL1", "8",
       f"37=sym-1-41|17=sym-1-70-0|{event}|11=A1|{ORDER}{totals}|{AT}19=sym-1-57-1|527=sym-1-57-T2|32=3|31=9.90|"
       f"{liquidity_field}|75=20260105|")
      for record, event, totals in [
          (CORRECTED, "150=G|39=1", "151=6|14=4|6=9.9"), (BUSTED, "150=H|39=4", "151=0|14=0|6=0"),
      ]
      for liquidity, liquidity_field in [(Liquidity.ADDED, "851=1"), (Liquidity.AUCTION, "58=LIQUIDITY_AUCTION")]),
    *((amend(record, fee=REBATED_FILL.fee), "CL1", "8",
       f"37=sym-1-41|17=sym-1-70-0|{event}|11=A1|{ORDER}{totals}|{AT}19=sym-1-57-1|527=sym-1-57-T2|32=3|31=9.90|851=1|"
       "75=20260105|12=-0.02|13=3|479=USD|")
      for record, event, totals in [
          (CORRECTED, "150=G|39=1", "151=6|14=4|6=9.9"), (BUSTED, "150=H|39=4", "151=0|14=0|6=0"),
      ]),
    (REBATED_FILL, "CL1", "8",
     f"37=sym-1-41|17=sym-1-57-1|527=sym-1-57-T2|150=F|39=1|11=A1|{ORDER}32=3|31=9.89|851=1|151=6|14=4|6=9.8925|"
     f"75=20260105|{AT}12=-0.02|13=3|479=USD|"),
    (amend(ACCEPTED, cause=50), "CL1", "8", f"37=sym-1-41|17=sym-1-50-0|150=0|39=0|11=A1|{ORDER}151=10|14=0|6=0|{AT}"),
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
     f"37=sym-1-41|17=sym-1-57-1|527=sym-1-57-T2|150=F|39=1|11=A1|{ORDER}32=3|31=9.89|851=1|151=6|14=4|6=9.8925|75=20260105|{AT}"),
    (amend(UNSOLICITED, reason=CancelReason.MIN_QTY_NOT_MET), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=99|58=MIN_QTY_NOT_MET: the minimum quantity could not trade at once|"),
    (amend(UNSOLICITED, reason=CancelReason.INSUFFICIENT_CREDIT), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=INSUFFICIENT_CREDIT: the funds do not cover the rest|"),
    (LAST_FILL, "CL1", "8",
     f"37=sym-1-41|17=sym-1-57-1|527=sym-1-57-T2|150=F|39=2|11=A1|{ORDER}32=6|31=9.90|851=2|151=0|14=10|6=9.9|75=20260105|{AT}"),
    (CANCELED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=C1|41=A1|{ORDER}151=0|14=4|6=9.8925|{AT}"),
    (BY_ANOTHER, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=4|6=9.8925|{AT}"
     "378=99|58=REQUESTED: canceled by session CL2|"),
    (BY_ANOTHER, "CL2", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=C1|41=A1|{ORDER}151=0|14=4|6=9.8925|{AT}"),
    (amend(UNSOLICITED, reason=CancelReason.IMMEDIATE_REMAINDER), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=99|58=IMMEDIATE_REMAINDER: unfilled quantity of an immediate-or-cancel order|"),
    (amend(UNSOLICITED, reason=CancelReason.MARKET_REMAINDER), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=99|58=MARKET_REMAINDER: unfilled quantity of a market order|"),
    (amend(UNSOLICITED, reason=CancelReason.FILL_OR_KILL), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=99|58=FILL_OR_KILL: the whole quantity could not trade at once|"),
    (amend(UNSOLICITED, reason=CancelReason.OPERATOR), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=OPERATOR: canceled by the operator of the venue|"),
    (amend(UNSOLICITED, reason=CancelReason.INSTRUMENT_CHANGED), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=INSTRUMENT_CHANGED: the tick size or lot size was changed|"),
    (amend(UNSOLICITED, reason=CancelReason.INSTRUMENT_MOVED), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=INSTRUMENT_MOVED: the instrument was moved to another partition|"),
    (amend(UNSOLICITED, reason=CancelReason.DESCRIPTION_CHANGED), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=DESCRIPTION_CHANGED: the contract has a new description|"),
    (amend(UNSOLICITED, reason=CancelReason.DELISTED), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=DELISTED: the instrument was delisted|"),
    (amend(UNSOLICITED, reason=CancelReason.KILL_SWITCH), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=KILL_SWITCH: the operator has blocked order entry|"),
    (amend(UNSOLICITED, reason=CancelReason.DATA_LOST), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=DATA_LOST: the venue lost its latest records; see the News(B) at Logon|"),
    (amend(UNSOLICITED, reason=CancelReason.CANCEL_ON_DISCONNECT), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=99|58=CANCEL_ON_DISCONNECT: the session that entered the order was disconnected|"),
    (amend(UNSOLICITED, reason=CancelReason.SELF_TRADE), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=99|58=SELF_TRADE: the order would have traded with an order of its owner|"),
    (amend(UNSOLICITED, reason=CancelReason.AUCTION_REMAINDER), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=99|58=AUCTION_REMAINDER: unfilled quantity at the end of the auction|"),
    (amend(UNSOLICITED, reason=CancelReason.STOP_OUTSIDE_BAND), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=STOP_OUTSIDE_BAND: the limit price was outside the price band when the order was triggered|"),
    (amend(UNSOLICITED, reason=CancelReason.AUCTION_NOT_STARTED), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=AUCTION_NOT_STARTED: the order reaches beyond the price band, and may not cause a volatility auction|"),
    (amend(UNSOLICITED, reason=CancelReason.THROUGH_BAND), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}378=8|"
     "58=THROUGH_BAND: the order was met at a price outside the price band, and no volatility auction could start|"),
    (amend(UNSOLICITED, reason=CancelReason.NOTIONAL_TOO_LARGE), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}378=8|"
     "58=NOTIONAL_TOO_LARGE: at the present prices, the order would cost more than the participant's maximum|"),
    (amend(UNSOLICITED, reason=CancelReason.THROTTLED), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=THROTTLED: the participant has exceeded records_per_s|"),
    (amend(UNSOLICITED, reason=CancelReason.INSUFFICIENT_CREDIT_IN_PARTITION), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}378=8|"
     "58=INSUFFICIENT_CREDIT_IN_PARTITION: the funds in this partition did not cover the rest; any others were in "
     "another partition or in the ledger, and the order could not wait for them|"),
    (amend(UNSOLICITED, reason=CancelReason.BUDGETS_SUSPENDED), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=BUDGETS_SUSPENDED: the venue must start the participant's credit budgets afresh|"),
    (amend(UNSOLICITED, reason=CancelReason.CREDIT_CHECK_ENDED), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=CREDIT_CHECK_ENDED: only credit-checked participants may trade this contract|"),
    (amend(UNSOLICITED, reason=CancelReason.CONTRACT_CLOSED), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=CONTRACT_CLOSED: the contract has closed|"),
    (TRIGGERED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-4|150=D|39=1|11=A1|{ORDER}151=6|14=4|6=9.8925|{AT}"
     "636=Y|378=99|58=TRIGGERED: a trade reached the stop price|"),
    (REDUCED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-4|150=D|39=1|11=A1|{ORDER}151=6|14=4|6=9.8925|{AT}"
     "378=5|58=SELF_TRADE: decremented instead of trading with an order of its owner|"),
    (CAPPED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-4|150=D|39=1|11=A1|{ORDER}151=6|14=4|6=9.8925|{AT}"
     "378=5|58=NOTIONAL_TOO_LARGE: lowered to the position that is left to close|"),
    (RESTRICTED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-4|150=D|39=1|11=A1|{ORDER}151=6|14=4|6=9.8925|{AT}"
     "378=5|58=REPLACE_REFUSED: lowered to the quantity of the refused replace|"),
    (RETREATED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-4|150=D|39=1|11=A1|{ORDER}151=6|14=4|6=9.8925|{AT}"
     "378=99|58=REPLACE_WAITS: took the stricter terms of a replace that waits for funds|"),
    (amend(UNSOLICITED, reason=CancelReason.REPLACE_REFUSED), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=0|6=0|{AT}"
     "378=8|58=REPLACE_REFUSED: the order could have traded on terms that the refused replace does not allow|"),
    (AUCTION_FILL, "CL1", "8",
     f"37=sym-1-41|17=sym-1-57-1|527=sym-1-57-T2|150=F|39=1|11=A1|{ORDER}32=3|31=9.89|58=LIQUIDITY_AUCTION|"
     f"151=6|14=4|6=9.8925|75=20260105|{AT}"),
    *((MASS_CANCELED, session, "8",
     f"37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|{ORDER}151=0|14=4|6=9.8925|{AT}378=99|58=MASS_CANCEL MC1|")
     for session in ("CL1", "CL2")),
    (REPLACED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=5|39=1|11=C1|41=A1|{ORDER}151=6|14=4|6=9.8925|638=0|{AT}"),
    (amend(REPLACED, requester=BY_CL2, leaves_qty=0, keeps_priority=False), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-0|150=5|39=2|11=C1|41=A1|{ORDER}151=0|14=4|6=9.8925|638=1|{AT}"
     "58=REQUESTED: replaced by session CL2|"),
    (EXPIRED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-3|150=C|39=C|11=A1|{ORDER}151=0|14=4|6=9.8925|{AT}"),
    (RESTATED, "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-4|150=D|39=1|11=A1|{ORDER}151=6|14=4|6=9.8925|{AT}378=1|"),
    (amend(RESTATED, cum_qty=0, leaves_qty=10, notional=0), "CL1", "8",
     f"37=sym-1-41|17=sym-1-60-4|150=D|39=0|11=A1|{ORDER}151=10|14=0|6=0|{AT}378=1|"),
    (STATUS, "CL1", "8",
     f"37=sym-1-41|17=0|150=I|39=1|11=A1|790=Q1|{ORDER}151=6|14=4|6=9.8925|{AT}"),
    (amend(STATUS, request_id=None, ord_status=12, leaves_qty=0), "CL1", "8",
     f"37=sym-1-41|17=0|150=I|39=C|11=A1|{ORDER}151=0|14=4|6=9.8925|{AT}"),
    (LISTED, "CL1", "8",
     f"37=sym-1-41|17=0|150=I|39=1|11=A1|584=Q1|{ORDER}151=6|14=4|6=9.8925|{AT}"),
    (STATUS_UNKNOWN, "CL1", "8",
     f"37=NONE|17=0|150=I|39=8|103=5|11=A9|790=Q1|55=ABC|54=2|151=0|14=0|6=0|{AT}"
     "58=UNKNOWN_ORDER: order not found, or no longer remembered|"),
    (CANCEL_REJECTED, "CL1", "9",
     f"37=sym-1-41|11=C1|41=A1|39=2|1=acc|434=1|102=0|{AT}58=ORDER_ENDED: the order is no longer open|"),
    (amend(CANCEL_REJECTED, order_position=0, ord_status=0), "CL1", "9",
     f"37=sym-1-0|11=C1|41=A1|39=0|1=acc|434=1|102=0|{AT}58=ORDER_ENDED: the order is no longer open|"),
    (UNKNOWN, "CL1", "9",
     f"37=NONE|11=C1|41=A1|39=8|434=1|102=1|{AT}58=UNKNOWN_ORDER: order not found, or no longer remembered|"),
    (REPLACE_REJECTED, "CL1", "9",
     f"37=sym-1-41|11=C1|41=A1|39=1|434=2|102=99|{AT}"
     "58=PRICE_OFF_TICK: Price(44) is not a multiple of the tick (9.901)|"),
    (THROTTLED, "CL1", "j",
     "45=2|372=D|379=A1|380=0|58=THROTTLED: the rate limit is exceeded|"),
    (amend(REPLACE_REJECTED, reject_reason=RejectReason.GATE_CLOSED, detail="maintenance"), "CL1", "j",
     "45=9|372=G|379=C1|380=0|58=GATE_CLOSED: the instrument's partition was stalled; "
     "send the order again after the GATE_OPEN News (maintenance)|"),
]  # fmt: skip


@pytest.mark.parametrize(("record", "session", "msg_type", "body"), BODIES)
def test_report_bodies_match_literals(record: Report, session: str, msg_type: str, body: str) -> None:
    for _ in range(2):  # the second pass uses the caches
        assert report(record, session) == (msg_type, body)


def test_documented_report_tables_match_output() -> None:
    page = (Path(__file__).parents[3] / "docs" / "reference" / "fix.md").read_text()
    documented = {kind: tags.split() for kind, tags in re.findall(r"^\| `35=(.*?)` \| .* \| ([\d ]+) \|$", page, re.M)}
    sent: dict[str, set[str]] = {kind: set() for kind in documented}
    codes = set()
    for msg_type, body in [*(row[2:] for row in BODIES), *ANSWERS]:
        fields = split_tags(body)
        kind = f"8`, `150={fields['150']}" if msg_type == "8" else msg_type
        assert [tag for tag in documented[kind] if tag in fields] == list(fields)
        sent[kind].update(fields)
        if "378" in fields and fields["150"] == "4":
            codes.add((re.split("[: ]", fields["58"])[0], fields["378"]))
    assert sent == {kind: set(tags) for kind, tags in documented.items()}
    assert set(re.findall(r"^\| `([A-Z_]+)` \| (\d+) \|", page, re.M)) == codes
    assert {code for code, _ in codes} == {reason.name for reason in CancelReason} - {
        "SCRIPTED",
        "TAKEN_OVER",
    }  # a sandbox's


def test_client_text_is_echoed_byte_for_byte() -> None:
    _, body = render(amend(ACCEPTED, cl_ord_id="l\x92ordre", account="\xe2\x82\xac"), "sym-1", "CL1")
    assert b"\x0111=l\x92ordre\x011=\xe2\x82\xac\x01" in body
    _, body = render(amend(REJECTED, detail="a\x01b\u20ac"), "sym-1", "CL1")
    assert body.endswith(b" (a b?)\x01")


def test_rendering_an_unreported_kind_raises() -> None:
    with pytest.raises(ValueError, match="records of kind 61 are not reported"):
        render(FeedHeartbeat(2, 3), "sym-1", "CL1")


@pytest.mark.parametrize(
    ("notional", "cumulative", "units", "price"),
    [
        (0, 0, CENT, "0"),
        (1_000, 1, CENT, "10"),
        (1_001, 1, CENT, "10.01"),
        (2_001, 2, CENT, "10.005"),
        (10, 3, (1, 0, 1, 0), "3.33333333"),
        (20, 3, (1, 0, 1, 0), "6.66666667"),
        (1, 200_000_000, (1, 0, 1, 0), "0.00000001"),
        (1, 200_000_001, (1, 0, 1, 0), "0"),
        (1_000, 1, (25, 3, 1, 1), "25"),
        (4, 1, (1, 9, 1, 0), "0.000000004"),
        (14, 10, (1, 9, 1, 0), "0.000000001"),
        (15, 10, (1, 9, 1, 0), "0.000000002"),
        (7, 1, (10, 0, 1, 0), "70"),
    ],
)
def test_the_average_price_is_exact_and_rounded_once_half_up(
    notional: int, cumulative: int, units: tuple[int, int, int, int], price: str
) -> None:
    assert average_price(notional, cumulative, units) == price


@given(st.integers(1, 10**12), st.integers(1, 10**6), st.sampled_from([(1, 2), (5, 2), (25, 4), (1, 0), (1, 10)]))
def test_average_price_rounds_to_eight_decimals_or_tick_precision(
    notional: int, cumulative: int, tick: tuple[int, int]
) -> None:
    written = average_price(notional, cumulative, (*tick, 1, 0))
    exact = Fraction(notional * tick[0], cumulative * 10 ** tick[1])
    half = Fraction(1, 2 * 10 ** max(8, tick[1]))
    assert -half < Fraction(written) - exact <= half
    assert "." not in written or written[-1] not in "0."


def test_text_cache_is_cleared_when_full() -> None:
    texts = value_texts._Cache(lambda number: b"%d" % number, capacity=3)
    for number in range(30):
        assert texts[number] == b"%d" % number
        assert len(texts) == number % 3 + 1


def test_caches_do_not_change_reports() -> None:
    for price in (*range(1, 30), *range(1, 30)):
        for units, decimals in ((CENT, 2), ((1, 3, 1, 0), 3)):
            whole, fraction = divmod(price, 10**decimals)
            written = f"{whole}.{fraction:0{decimals}d}"
            _, body = report(amend(ACCEPTED, price=price, units=units, transact_time=TIME + price * 1_000))
            assert f"|44={written}|" in body
            assert f"|60=20260105-09:00:00.{123_456 + price}|" in body
            _, body = report(amend(LAST_FILL, last_px=price, units=units, notional=price * 10))
            assert f"|31={written}|" in body
            assert f"|6={written.rstrip('0')}|" in body


@pytest.mark.long
@pytest.mark.parametrize("record", REPORTS)
def test_reports_pass_quickfix_validation(dictionary: quickfix.DataDictionary, record: Report) -> None:
    validate_stock(dictionary, *render(record, "sym-1", "CL1"))


@pytest.mark.parametrize(("msg_type", "body"), ANSWERS)
def test_mass_replies_pass_quickfix_validation(dictionary: quickfix.DataDictionary, msg_type: str, body: str) -> None:
    validate_stock(dictionary, msg_type.encode(), soh(body))


def test_quickfix_validation_rejects_invalid_reports(dictionary: quickfix.DataDictionary) -> None:
    _, body = render(REJECTED, "sym-1", "CL1")
    for wrong in (body.replace(b"103=99", b"103=18"), body.replace(b"39=8", b"39=H"), body + b"880=T1\x01"):
        frame = FrameEncoder(b"FIX.4.4", b"XCHG", b"CL1").frame(b"8", 2, TIME, wrong)
        with pytest.raises((quickfix.IncorrectTagValue, quickfix.TagNotDefinedForMessage)):
            dictionary.validate(quickfix.Message(frame.decode("latin-1"), dictionary, True))

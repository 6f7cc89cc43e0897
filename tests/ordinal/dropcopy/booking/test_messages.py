"""Which messages carry trades, and what they say."""

import re
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import astuple

from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.translation import translate_message
from gateway.messages.dictionary.wire_format import Dialect, WireFormat
from gateway.messages.execution_report import render
from gateway.messages.trade_capture import TradeRequest, trade_capture_report
from ordinal.dropcopy.booking.entry import BookingError
from ordinal.dropcopy.booking.messages import MessageReader
from ordinal.dropcopy.database.schema import format_fees
from tests.kit.reports import ACCEPTED, CANCELED, FILL, REJECTED, TIME
from tests.ordinal.dropcopy.booking.books import NOON, fill, frame, wrap
from tests.ordinal.dropcopy.rig import make_config

READER = MessageReader(make_config())
TRADE = f"35=AE|17=A|31=100|32=10|55=ALFA|60={NOON}"
TWO_SIDES = f"{TRADE}|552=2|54=1|37=O1|453=2|448=P|448=Q|1=ours|12=3|1057=Y|54=2|37=O2|1=theirs|571=R|851=2"


def read(raw, columns="action exec_id side quantity price", reader=READER):
    entries = reader.read(raw[3 : raw.index(1)].decode(), raw)
    return [" ".join(show(getattr(entry, name)) for name in columns.split()) for entry in entries]


def show(value):
    return format_fees(value) if isinstance(value, tuple) else str(value)


@pytest.mark.parametrize("dialect", Dialect)
@pytest.mark.parametrize("version", Version)
def test_ordinal_report_and_its_replay_give_the_same_entry(version, dialect):
    def translate(message):
        msg_type, body = translate_message(WireFormat(version.begin_string, dialect.value), *message)
        return [astuple(entry)[:12] for entry in READER.read(msg_type.decode(), body)]

    liquidity, trade_id = ("", None) if version is Version.FIX_4_2 else ("add", "sym-1-57-T2")
    values = "acc", "ABC", 3, Decimal("9.89"), TIME // 1000 * 1000, None, "sym-1-41", trade_id
    expected = [("fill", "sym-1-57-1", "buy", liquidity, *values)]
    assert translate(render(FILL, "sym-1", "CL1")) == expected
    others = [translate(render(event, "sym-1", "CL1")) for event in (ACCEPTED, CANCELED, REJECTED)]
    assert [[report[0] for report in reports] for reports in others] == [["status"], ["status"], []]
    if trade_id:
        assert translate(trade_capture_report(FILL, "sym-1", TradeRequest(b"R", b"0"), 1, True)) == expected


@pytest.mark.parametrize(
    ("extra", "expected"),
    [
        ("20=0|150=2", ["fill A buy 10 100"]),
        ("20=1|150=2|19=Z", ["bust A buy 0 0"]),
        ("20=2|150=1|19=Z", ["correction A buy 10 100"]),
        ("150=H|19=A|31=|32=", ["bust A/bust buy 0 0"]),
        ("54=5|31=-.5", ["fill A sell 10 -0.5"]),
        ("20=3|150=2", ["status A buy 10 0"]),
        ("150=I|17=0", []),
        ("150=D|32=0.0", []),
    ],
)
def test_execution_report_forms(extra, expected):
    assert read(fill("A", extra=extra)) == expected


@pytest.mark.parametrize(
    ("extra", "expected"),
    [
        ("571=R|487=1|572=Q", "bust A/R A"),
        ("571=R|856=6", "bust A/R A"),
        ("571=A|487=2|572=Z", "correction A Z"),
        ("571=R|150=G|19=Z", "correction A Z"),
        ("571=R|1427=S", "fill S None"),
    ],
)
def test_trade_capture_report_forms(extra, expected):
    assert read(frame(f"{TRADE}|552=1|54=1|{extra}"), "action exec_id ref_exec_id") == [expected]


def test_two_sided_report_books_only_the_members_sides():
    columns = "account side liquidity reported_fee"
    member = MessageReader(make_config(booking={"default_account": "x", "accounts": ["ours"]}))
    assert read(frame(TWO_SIDES), columns, member) == ["ours buy remove 3"]
    both = MessageReader(make_config(profile={"name": "shared-exec-ids"}))
    assert read(frame(TWO_SIDES), columns, both) == ["ours buy remove 3", "theirs sell  None"]


def test_groups_data_fields_and_user_defined_tags_are_ignored():
    raw = fill("A") + frame("453=2|448=P|452=1|448=Q|452=3|354=12|355=\xff|32=99|1=b||9001=a=b|9001=|9002=x|y")
    assert read(raw, "account quantity") == [" 10"]


def test_reported_fees_are_summed_unless_disabled():
    raw = fill("A") + frame("15=USD|12=0.1|13=1|136=3|137=2|138=USD|137=2|138=USD|137=-0.5")
    assert read(raw, "reported_fee") == ["4.5 USD"]
    reader = MessageReader(make_config(booking={"default_account": "x", "fees": "configured"}))
    assert read(raw, "reported_fee", reader) == ["None"]


UNBOOKABLE = {
    "MsgType(35) is 'J'; ask the venue": frame("35=J"),
    "XmlData(213) is missing": frame("35=n"),
    "ExecType(150) is 'K'": fill("A", extra="150=K"),
    "ExecType(150) is missing": fill("A", extra="150="),
    "ExecType 4 is not a trade": fill("A", extra="150=4"),
    "ExecRefID(19) is missing": fill("A", extra="150=H"),
    "ExecID(17) is 'A\\x00'": fill("A\0"),
    "Side(54) is '8'": fill("A", extra="54=8"),
    "LastQty(32) is '0'": fill("A", 0),
    "LastQty(32) is repeated": fill("A") + frame("32=5"),
    "LastPx(31) is 'NaN'": fill("A", 1, "NaN"),
    "TransactTime(60) is missing": fill("A", time=""),
    "TransactTime(60) is '9999": fill("A", time="99990101-00:00:00"),
    "profile.symbol_tag": fill("A", extra="55=[N/A]"),
    "profile.legs_reported": fill("A", extra="442=3"),
    "CommType(13) is '2'": fill("A", extra="12=1|13=2"),
    "MiscFeeBasis(891) is '2'": fill("A", extra="137=1|891=2"),
    "tag 138 is 'EUR'": fill("A", extra="138=EUR|137=1"),
    "MiscFeeCurr(138) is 'A + B'": fill("A", extra="137=1|138=A + B"),
    "tag 354 is '99'": fill("A", extra="354=99|355=x"),
    "booking.accounts": frame(TWO_SIDES),
    "NoSides(552) is '2'": frame(f"{TRADE}|552=2|54=1"),
    "TradeReportTransType(487) is '4'": frame(f"{TRADE}|487=4|552=1|54=1"),
    "TrdRptStatus(939) is '1'": frame(f"{TRADE}|939=1|552=1|54=1"),
}


@pytest.mark.parametrize("reason", UNBOOKABLE)
def test_possible_trade_that_is_not_understood_is_an_error(reason):
    with pytest.raises(BookingError, match=re.escape(reason)):
        read(UNBOOKABLE[reason])


@given(st.sampled_from(["8", "AE", "n"]), st.integers(0, 140), st.integers(0, 9), st.binary(max_size=4))
def test_damaged_message_raises_only_booking_errors(msg_type, offset, length, noise):
    raw = frame(f"{TRADE}|150=F|354=3|355=a|b|552=1|54=1|37=O1|1=ours|12=3|13=1|137=2|138=USD|527=T")
    reader = MessageReader(make_config(profile={"wrapped_reports": True, "account_party_role": 24}))
    raw = wrap(raw) if msg_type == "n" else raw
    try:
        reader.read(msg_type, raw[:offset] + noise + raw[offset + length :])
    except BookingError as error:
        assert error.code == "UNBOOKABLE_MESSAGE"

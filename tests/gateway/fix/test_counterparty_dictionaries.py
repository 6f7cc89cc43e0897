"""Tests sessions with a counterparty's QuickFIX dictionary or with none, and the reporting of raw frames."""

from functools import cache
from pathlib import Path

import pytest

from gateway.fix.codec.fields import Fields, group_entries
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.data_dictionary import DataDictionary
from gateway.fix.dictionary.quickfix_xml import DictionaryError, load_dictionary
from gateway.fix.session.events import Event, LoggedOn, MessageReceived
from gateway.fix.session.session import Session
from gateway.fix.session.settings import SessionSettings
from gateway.fix.session.state import SequenceState
from tests.kit.dictionaries import SPECS
from tests.kit.wire import at, framed, from_venue, stamp, text

REPORT = "37=O|17=E|150=0|39=0|55=ABC|54=1|151=1|14=0|6=0|"
FEES = "136=2|137=1.5|139=4|137=0.25|139=1|"
TRADE = (
    "571=T|570=N|55=ABC|32=1|31=2|75=20260105|60=20260105-09:00:00|"
    "552=2|54=1|37=B|453=2|448=P|452=1|448=Q|452=3|54=2|37=S|354=3|355=a|b|"
)
CUSTOM = """<fix major="4" minor="4">
<header><field name="MsgType"/><field name="Sender"/><field name="Target"/><field name="Seq"/><field name="Time"/>
</header><trailer/>
<messages><message name="Memo" msgtype="U1"><component name="Notes" required="Y"/></message></messages>
<components><component name="Notes">
<group name="NoNotes" required="Y"><field name="NoteLen"/><field name="Note"/></group></component></components>
<fields><field number="35" name="MsgType" type="STRING"/><field number="49" name="Sender" type="STRING"/>
<field number="56" name="Target" type="STRING"/><field number="34" name="Seq" type="SEQNUM"/>
<field number="52" name="Time" type="UTCTIMESTAMP"/><field number="5001" name="NoNotes" type="NUMINGROUP"/>
<field number="5002" name="NoteLen" type="LENGTH"/><field number="5003" name="Note" type="DATA"/></fields></fix>"""


@cache
def stock(name: str) -> DataDictionary:
    return load_dictionary(SPECS / f"{name}.xml", SPECS / "FIXT11.xml" if name.startswith("FIX5") else None)


def feed(session: Session, msg_type: str, body: str) -> list[Event]:
    header = f"35={msg_type}|49=XCHG|56=CL1|34={session.next_in}|52={stamp(0)}|"
    return session.receive(framed(header + body, session.settings.dictionary.begin_string.decode()), at(0))


def logged_on(dictionary: DataDictionary, extra: str = "") -> Session:
    session = Session(SessionSettings(b"CL1", b"XCHG", dictionary))
    session.start(at(0), 30)
    body = "98=0|108=30|" + "1137=9|" * (dictionary.begin_string == b"FIXT.1.1")
    assert f"|52=20260105-09:00:00.000|{body}10=" in text(session.data_to_send())
    assert feed(session, "A", body + extra) == [LoggedOn(0, False, 30, 0)]
    return session


def accepted(session: Session, msg_type: str, body: str) -> Fields:
    (event,) = feed(session, msg_type, body)
    assert (type(event), session.data_to_send()) == (ApplicationMessage, b"")
    return event.fields


@pytest.mark.parametrize("name", ["FIX44", "FIX50SP2"])
def test_two_sided_trade_capture_report_is_accepted(name: str) -> None:
    buy, sell = group_entries(accepted(logged_on(stock(name)), "AE", TRADE), b"552")
    assert group_entries(buy, b"453") == [{b"448": b"P", b"452": b"1"}, {b"448": b"Q", b"452": b"3"}]
    assert sell == {b"54": b"2", b"37": b"S", b"354": b"3", b"355": b"a\x01b"}
    assert group_entries(sell, b"453") == ()


@pytest.mark.parametrize("name", ["FIX44", "FIX50SP2"])
def test_execution_report_with_two_fees_is_accepted(name: str) -> None:
    fees = group_entries(accepted(logged_on(stock(name)), "8", REPORT + FEES), b"136")
    assert fees == [{b"137": b"1.5", b"139": b"4"}, {b"137": b"0.25", b"139": b"1"}]


@pytest.mark.parametrize("name", ["FIX42", "FIX44", "FIX50SP2"])
def test_market_data_request_for_bid_and_offer_is_accepted(name: str) -> None:
    fields = accepted(logged_on(stock(name)), "V", "262=M|263=0|264=1|267=2|269=0|269=1|146=1|55=ABC|")
    assert group_entries(fields, b"267") == [{b"269": b"0"}, {b"269": b"1"}]


@pytest.mark.parametrize("name", ["FIX40", "FIX41"])
def test_char_is_a_string_before_fix_4_2(name: str) -> None:
    session = logged_on(stock(name))
    assert accepted(session, "H", "11=ORDER-1|55=ABC|54=1|")[b"55"] == b"ABC"
    assert [(event.reason, event.tag) for event in feed(session, "H", "11=ORDER-1|55=ABC|54=11|")] == [(5, b"54")]


@pytest.mark.parametrize("again", ['<component name="Notes"/>', '<field name="NoNotes"/>'])
def test_required_field_stays_required_if_it_is_listed_again(tmp_path: Path, again: str) -> None:
    (path := tmp_path / "custom.xml").write_text(CUSTOM.replace("</message>", again + "</message>"))
    assert load_dictionary(path).messages[b"U1"].required == (b"5001",)


def test_logon_reply_from_a_test_venue_is_accepted() -> None:
    assert logged_on(stock("FIX44"), "464=Y|").established


@pytest.mark.parametrize(
    ("body", "reason", "tag"),
    [
        (REPORT.removeprefix("37=O|"), 1, b"37"),
        (REPORT + "9999=x|", 0, b"9999"),
        (REPORT + "262=M|", 2, b"262"),
        (REPORT + "59=Z|60=20260105-09:00:00|", 5, b"59"),
        (REPORT + "59=0|60=noon|", 6, b"60"),
        (REPORT + "136=2|137=1|", 16, b"136"),
    ],
)
def test_violation_is_rejected_even_after_a_layout_was_learned(body: str, reason: int, tag: bytes) -> None:
    session = logged_on(stock("FIX44"))
    for _ in range(6):
        accepted(session, "8", REPORT + "59=0|60=20260105-09:00:00|")
    (rejected,) = feed(session, "8", body)
    assert (rejected.reason, rejected.tag) == (reason, tag)


def test_reject_omits_a_reason_that_fix_4_2_lacks() -> None:
    session = logged_on(stock("FIX42"))
    feed(session, "0", "112=a|112=b|")
    assert "|45=2|371=112|372=0|58=TAG_REPEATED" in text(session.data_to_send())


def test_user_defined_message_group_and_data_field_are_parsed(tmp_path: Path) -> None:
    (path := tmp_path / "custom.xml").write_text(CUSTOM)
    session = logged_on(load_dictionary(path))
    notes = group_entries(accepted(session, "U1", "5001=2|5002=3|5003=a|b|5002=1|5003=c|"), b"5001")
    assert [note[b"5003"] for note in notes] == [b"a\x01b", b"c"]
    assert [(event.reason, event.tag) for event in feed(session, "U1", "")] == [(1, b"5001")]


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ("</fix>", "", "cannot be read as XML: no element found: line 10"),
        ("fix", "html", "the root element is <html>"),
        ("<trailer/>", "", "<trailer> is missing; add it to <fix>"),
        (' msgtype="U1"', "", "message Memo has no attribute msgtype; add it"),
        ('"5001"', '"x"', "field NoNotes has number x; use a positive integer"),
        ('"Note"/>', '"Nope"/>', "group NoNotes uses the undefined field Nope; add it to <fields>"),
        ('"Notes">', '"Other">', "message Memo uses the undefined component Notes; add it to <components>"),
        ("</group>", '<component name="Notes"/></group>', "component Notes contains itself"),
        ('<field name="NoteLen"/>', "", "group NoNotes has the data field Note; put its length field before it"),
        ('<field name="NoteLen"/><field name="Note"/>', "", "group NoNotes is empty"),
        ('"4" minor="4"', '"5" minor="0"', "FIX.5.0 has no session layer; also pass the transport dictionary"),
    ],
)
def test_invalid_file_is_reported(tmp_path: Path, old: str, new: str, problem: str) -> None:
    (path := tmp_path / "custom.xml").write_text(CUSTOM.replace(old, new))
    with pytest.raises(DictionaryError) as raised:
        load_dictionary(path)
    assert str(raised.value).startswith(f"{path}: {problem}")


@pytest.mark.parametrize("dictionary", [DataDictionary(b"FIX.4.2"), DataDictionary(b"FIXT.1.1", b"9")])
def test_without_definitions_only_the_session_protocol_is_checked(dictionary: DataDictionary) -> None:
    session = logged_on(dictionary, "384=2|372=8|372=9|9000=x|")
    assert accepted(session, "U7", "1128=7|9001=8|9002=x|y|35=D|" + "9003=z|" * 100 + "58=end|")[b"58"] == b"end"
    trade = accepted(session, "AE", TRADE)
    assert (trade[b"54"], trade[b"355"]) == (b"1", b"a\x01b")
    with pytest.raises(ValueError, match="tag 552 was not parsed as a group"):
        group_entries(trade, b"552")
    assert [(event.reason, event.tag) for event in feed(session, "1", "")] == [(1, b"112")]


def test_every_inbound_message_is_reported_in_sequence_with_its_frame() -> None:
    session = Session(SessionSettings(b"CL1", b"XCHG", stock("FIX44"), report_messages=True), SequenceState(3, 5, 9))
    session.start(at(0), 30)
    resent = f"43=Y|122={stamp(0)}|"
    arrivals = [
        logon := from_venue("A", 8, "98=0|108=30|"),
        heartbeat := from_venue("0", 9),
        report := from_venue("8", 5, resent + REPORT),
        invalid := from_venue("8", 6, resent + "37=|"),
        gap_fill := from_venue("4", 7, resent + "123=Y|36=9|"),
        report,
        reset := from_venue("4", 1, "36=20|"),
    ]
    live = [(number, True, from_venue("8", number, REPORT)) for number in range(20, 30)]
    events = session.receive(b"".join(arrivals + [frame for *_, frame in live]), at(0))
    assert [event[1:4] for event in events if isinstance(event, MessageReceived)] == [
        (5, True, report), (6, True, invalid), (7, True, gap_fill), (8, False, logon), (9, True, heartbeat),
        (5, False, report), (1, False, reset), *live,
    ]  # fmt: skip
    assert session.numbers == SequenceState(3, 30, 12)

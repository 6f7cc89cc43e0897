"""Checks the message table and session-level messages against the stock QuickFIX dictionaries.

Reports are tested separately.
"""

from collections.abc import Iterable, Iterator

import pytest
import quickfix

from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.message_table import HEADER, TRAILER, MessagePart, fields, messages, parts
from gateway.messages.dictionary.wire_format import Dialect
from gateway.messages.execution_report import render
from tests.gateway.rejects import LOGONS, LOGOUTS, REJECTS, small_venue
from tests.kit.dictionaries import Members, stock_of, validate_frame
from tests.kit.reports import ACCEPTED
from tests.kit.wire import Venue, at, from_client, soh, with_text


def run_session_lifecycle() -> list[str]:
    """Return a session's output from Logon to Logout, including a resent report and an inbound gap."""
    venue = Venue()
    report = render(ACCEPTED, "sym-1", "CL1")
    venue.connect(from_client("A", 1, "98=0|108=30|141=Y|"))
    venue.session.send_stored(*report, at(1))
    venue.feed(from_client("1", 2, "112=T1|", 1), 1)
    venue.feed(from_client("V", 3, "262=M1|", 1), 1)
    venue.feed(from_client("2", 4, "7=1|16=0|", 1), 1)
    venue.store.serve_resends(at(1))
    venue.on_time(40)
    venue.feed(from_client("0", 6, "", 40), 40)
    venue.session.logout(with_text("VENUE_STOPS: log on again later"), at(41))
    return venue.take()


def rejections() -> list[str]:
    """Return the frames that a session sends for each reject case."""
    sent: list[str] = []
    for msg_type, body, _, _ in REJECTS:
        venue = Venue()
        venue.log_on()
        venue.feed(from_client(msg_type, 2, body))
        sent += venue.take()
    for _, number, body, _ in LOGONS:
        venue = Venue()
        venue.log_on()
        venue.session.disconnected()
        venue.connect(from_client("A", number, body))
        sent += venue.take()
    for data, seconds, _ in LOGOUTS:
        venue = small_venue()
        venue.feed(data)
        venue.session.on_time(at(seconds))
        sent += venue.take()
    return sent


def test_session_output_passes_quickfix_validation(dictionary: quickfix.DataDictionary) -> None:
    sent = run_session_lifecycle() + rejections()
    for frame in sent:
        validate_frame(soh(frame), dictionary)
    types = {frame.partition("|35=")[2].partition("|")[0] for frame in sent}
    assert types == {"A", "0", "1", "2", "3", "4", "5", "8", "j"}


def compare_members(where: str, ours: Iterable[MessagePart], stock: Members) -> Iterator[str]:
    """Yield the differences between our members of a message and the stock ones, including groups."""
    required = {member.tag: member.required for member in ours}
    for what, tags in {
        "has": required.keys() - stock.keys(),
        "requires": {tag for tag in required.keys() & stock.keys() if required[tag] > stock[tag][0]},
        "does not require": {tag for tag in stock if stock[tag][0] > required.get(tag, False)},
    }.items():
        if tags:
            yield f"{where} {what} {' '.join(map(str, sorted(tags)))}"
    for member in ours:
        if member.parts and member.tag in stock:
            our_order, their_order = [it.tag for it in member.parts], stock[member.tag][1]
            if [tag for tag in our_order if tag in their_order] != [tag for tag in their_order if tag in our_order]:
                yield f"{where}, {member.tag} has another order"
            yield from compare_members(f"{where}, {member.tag}", member.parts, stock[member.tag][1])


def differences(version: Version, dialect: Dialect) -> Iterator[str]:
    """Yield the differences between the message table and the version's stock dictionary."""
    stock = stock_of(version)
    yield from compare_members("header", parts(HEADER, version), stock.header)
    yield from compare_members("trailer", parts(TRAILER, version), stock.trailer)
    for message in messages(version, dialect):
        if message.msg_type in stock.messages:
            yield from compare_members(message.msg_type, message.parts, stock.messages[message.msg_type])
        else:
            yield f"{message.msg_type} is not in this version"
    known = {int(field.attrib["number"]): field for field in stock.fields.values()}
    for field in fields(version, dialect):
        if field.number not in known:
            continue  # already reported for its messages
        other = known[field.number]
        if (field.name, field.type) != (other.get("name"), other.get("type")):
            yield f"{field.number} is {field.name} {field.type}, not {other.get('name')} {other.get('type')}"
        values = {value.get("enum") for value in other}
        if values and field.values.keys() - values:
            yield f"{field.number} allows {sorted(field.values.keys() - values)}"


STRICT = {
    Version.FIX_4_2: [
        "A has 464 553 554 925 8013",  # credentials and options that FIX 4.2 does not define
        "D does not require 21 55",  # SecurityID(48) may be sent instead of tag 55
        "F does not require 41 55",  # tag 37 may be sent instead of tag 41
        "G does not require 21 41 55",
        "H has 790",
        "H does not require 55",
        "V does not require 146 263 264 267",  # not needed to unsubscribe; otherwise the reply is a Y
        "e does not require 55 263",
        "g does not require 263",
        "W, 268 does not require 270",
        "7 is BeginSeqNo SEQNUM, not BeginSeqNo INT",
        "9 is BodyLength LENGTH, not BodyLength INT",
        "16 is EndSeqNo SEQNUM, not EndSeqNo INT",
        "22 is SecurityIDSource STRING, not IDSource STRING",
        "32 is LastQty QTY, not LastShares QTY",
        "33 is NoLinesOfText NUMINGROUP, not LinesOfText INT",
        "34 is MsgSeqNum SEQNUM, not MsgSeqNum INT",
        "36 is NewSeqNo SEQNUM, not NewSeqNo INT",
        "45 is RefSeqNum SEQNUM, not RefSeqNum INT",
        "146 is NoRelatedSym NUMINGROUP, not NoRelatedSym INT",
        "215 is NoRoutingIDs NUMINGROUP, not NoRoutingIDs INT",
        "267 is NoMDEntryTypes NUMINGROUP, not NoMDEntryTypes INT",
        "268 is NoMDEntries NUMINGROUP, not NoMDEntries INT",
        "272 is MDEntryDate UTCDATEONLY, not MDEntryDate UTCDATE",
        "286 is OpenCloseSettlFlag MULTIPLEVALUESTRING, not OpenCloseSettleFlag CHAR",
        "369 is LastMsgSeqNumProcessed SEQNUM, not LastMsgSeqNumProcessed INT",
        "383 is MaxMessageSize LENGTH, not MaxMessageSize INT",
    ],
    Version.FIX_4_4: [
        "header, 627 requires 628",
        "A has 925 8013",
        "F does not require 41",
        "G does not require 41",
        "V does not require 146 263 264 267",  # not needed to unsubscribe; otherwise the reply is a Y
        "V, 146 requires 55",
        "e does not require 263",
        "g does not require 263",
        "8 requires 55",
        "AE requires 55",
        "W requires 55",
        "f requires 55",
        "532 is MassCancelRejectReason INT, not MassCancelRejectReason STRING",
    ],
    Version.FIX_5_0_SP2: [
        "header, 627 requires 628",
        "A has 8013",
        "H requires 11",
        "V does not require 263 264",  # not needed to unsubscribe; otherwise the reply is a Y
        "V, 146 requires 55",
        "e does not require 263",
        "g does not require 263",
        "8 requires 6 55",
        "9 requires 41",
        "B requires 33",
        "AE requires 31 32 55 60 75 552 570 571",
        "AE, 552 requires 37",
        "W requires 55 268",
        "X requires 268",
        "f requires 55",
        "y requires 320 322 560",
        "18 is ExecInst MULTIPLEVALUESTRING, not ExecInst MULTIPLECHARVALUE",
        "277 is TradeCondition MULTIPLEVALUESTRING, not TradeCondition MULTIPLESTRINGVALUE",
        "286 is OpenCloseSettlFlag MULTIPLEVALUESTRING, not OpenCloseSettlFlag MULTIPLECHARVALUE",
    ],
}
"""The known differences for each version. Outbound messages have only tags that the version defines for them."""
EXTENDED = {
    Version.FIX_4_2: [],
    Version.FIX_4_4: [
        "D has 2362 2964",
        "G has 2362 2964",
        "BW is not in this version",
        "8 has 880 1003 1057 1180 1181 1352 2362",
        "8, 453 has 2376",
        "9 has 1180 1181 1352",
        "B has 1180 1181 1352",
        "r has 1180 1181 1352",
        "AE has 1180 1181 1352",
        "W has 1180 1181",
        "W, 268 has 278 2446",
        "X has 1180 1181 1350",
        "X, 268 has 2446",
        "y, 146 has 969 1079 1140 1149",
        "BX is not in this version",
        "BY is not in this version",
        "150 allows ['L']",
        "851 allows ['4']",
    ],
    Version.FIX_5_0_SP2: [
        "BW, 1351 requires 1355",
        "8 has 1003",
        "9 has 1180 1181 1352",
        "r has 1180 1181 1352",
        "BX, 1351 requires 1355",
        "BY does not require 1426",
        "BY, 1351 requires 1355",
        "2964 allows ['100']",
    ],
}
"""The additional differences of the extended dialect."""


@pytest.mark.parametrize("version", Version)
def test_message_table_has_only_known_differences_from_stock_dictionary(version: Version) -> None:
    strict = list(differences(version, Dialect.STRICT))
    assert strict == STRICT[version]
    assert [it for it in differences(version, Dialect.EXTENDED) if it not in strict] == EXTENDED[version]

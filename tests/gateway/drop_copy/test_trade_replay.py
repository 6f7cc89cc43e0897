"""Trade replay: selection, message format and the number of reads needed."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest
import quickfix
from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec.structs import astuple

from exchange.records.codec import encode
from exchange.records.positions import StreamEnd
from exchange.records.trading.order_entry import OrdStatus
from exchange.records.trading.user_stream import FillAmended, Liquidity, NotDelivered
from exchange.reference.amendments import AmendmentIndex
from exchange.reference.drop_copy_scope import Scope
from gateway.drop_copy.trade_replay import (
    NO_INDEXES,
    RECORDS_PER_READ,
    Amendments,
    TradeReplay,
    create_trade_replay,
)
from gateway.fix.codec.fields import Fields, FieldViolation
from gateway.fix.codec.messages import Message
from gateway.fix.codec.parser import split_fields
from gateway.fix.dictionary.tags import Version
from gateway.fix.session.inbound_gap import InboundMessage
from gateway.fix.session.validator import MessageValidator
from gateway.messages.dictionary.wire_format import Dialect
from gateway.messages.trade_capture import TradeRejectReason
from gateway.messages.venue_session import create_session
from tests.gateway.drop_copy.feeds import ACCOUNT, FEED, NEXT, NEXT_DAY, SECOND, SESSION_2, STREAMS, WHOLE, always
from tests.kit.dictionaries import translate, validate_in, validate_stock
from tests.kit.records import amend, amend_trade
from tests.kit.reports import FILL, TIME, order_of
from tests.kit.wire import FIX44, soh, split_tags, text

Streams = Mapping[str, Sequence[bytes]]


def request(body: str) -> Fields:
    """Build the parsed fields of a TradeCaptureReportRequest."""
    fields = split_fields(soh(f"35=AD|49=DC|56=XCHG|34=2|52=20260105-09:00:00|568=R1|{body}"), FIX44)
    assert not isinstance(fields, FieldViolation)
    return fields


def run_replay(
    body: str,
    scope: Scope = WHOLE,
    streams: Streams = STREAMS,
    removed: int = 0,
    batch_size: int = RECORDS_PER_READ,
    amendments: Amendments = NO_INDEXES,
) -> tuple[list[Message], int]:
    """Run a replay and return its messages and the number of reads. History starts at `removed`."""
    ends = {name: StreamEnd(len(payloads)) for name, payloads in streams.items()}
    replay = create_trade_replay(request(body), always(scope), ends, False, amendments=amendments)
    if not isinstance(replay, TradeReplay):
        return [replay], 0
    messages = replay.start()
    reads = 0
    while replay.next_read is not None:
        name, first, most = replay.next_read
        reads += 1
        payloads = None if first < removed else streams[name][first : first + min(most, batch_size)]
        messages += replay.on_records(payloads)
    return messages, reads


def summarize(body: str, scope: Scope = WHOLE, streams: Streams = STREAMS, removed: int = 0) -> list[str]:
    """Run a replay and return it as text: the AQ in full, and each AE's sequence fields, ExecID and last flag."""
    messages, _ = run_replay(body, scope, streams, removed)
    sent = []
    for msg_type, message in messages:
        if msg_type == b"AQ":
            sent.append(text(message))
            continue
        fields = split_tags(text(message))
        sent.append(f"{fields['628']} {fields['630']} {fields['17']}{' last' if '912' in fields else ''}")
    return sent


def test_full_response() -> None:
    messages, _ = run_replay("569=1|880=sym-1-57-T2|")
    assert [(msg_type.decode(), text(body)) for msg_type, body in messages] == [
        ("AQ", "568=R1|569=1|748=2|749=0|750=0|"),
        ("AE",
         "97=Y|115=CL1|627=1|628=sym-1/ACME|630=3|571=sym-1-57-1|487=0|568=R1|150=F|748=2|880=sym-1-57-T2|"
         "17=sym-1-57-1|39=1|527=sym-1-57-T2|570=Y|55=ABC|38=10|32=3|31=9.89|75=20260105|6=9.8925|"
         "60=20260105-09:00:00.123456|552=1|54=1|37=sym-1-41|11=A1|1=acc|40=2|58=LIQUIDITY_ADDED|797=Y|"),
        ("AE",
         "97=Y|115=CL2|627=1|628=sym-1/ACME|630=4|571=sym-1-57-2|487=0|568=R1|150=F|748=2|912=Y|880=sym-1-57-T2|"
         "17=sym-1-57-2|39=2|527=sym-1-57-T2|570=Y|55=ABC|38=10|32=6|31=9.90|75=20260105|6=9.9|"
         "60=20260105-09:00:00.123456|552=1|54=2|37=sym-1-57|11=A1|40=2|58=LIQUIDITY_REMOVED|797=Y|"),
    ]  # fmt: skip


ALL = ["sym-1/ACME 3 sym-1-57-1", "sym-1/ACME 4 sym-1-57-2", "sym-1/ACME 6 sym-1-99-1", "sym-1/ACME 7 sym-1-200-3"]
OF_SYM_2 = "sym-2/ACME 1 sym-2-57-1"


@pytest.mark.parametrize(
    ("query", "trades"),
    [
        ("569=0|", [*ALL, OF_SYM_2]),
        ("569=0|263=0|55=XYZ|", ALL[2:3]),
        ("569=1|17=sym-1-57-2|", ALL[1:2]),
        ("569=1|17=sym-1-41-0|", []),
        ("569=1|17=sym-9-57-1|", []),
        ("569=1|580=1|75=20260105|", [*ALL[:3], OF_SYM_2]),
        ("569=1|580=2|75=20260105|75=20260106|", [*ALL, OF_SYM_2]),
        ("569=1|580=1|75=20260107|", []),
        ("569=1|580=1|60=20260105-09:00:01|", ALL[2:]),
        ("569=1|580=1|75=20260105|60=20260105-09:00:01|", ALL[2:]),
        ("569=1|580=2|60=20260105-09:00:00.123456|60=20260105-09:00:00.123456|", [*ALL[:2], OF_SYM_2]),
        ("569=1|580=2|60=20260105-09:00:00.123456789|60=20260105-09:00:00.123456789|", [*ALL[:2], OF_SYM_2]),
        ("569=1|580=2|60=20260105-09:00:00.123457|60=20260105-09:01:00|", ALL[2:3]),
        ("569=1|580=2|60=20260105-08:00:00|60=20260105-08:59:59|", []),
        ("569=1|580=2|75=20260105|60=20260105-09:00:30|75=20260106|60=20260106-09:00:00|", ALL[2:]),
    ],
)
def test_trades_are_found_by_time_by_exec_id_and_by_symbol(query: str, trades: list[str]) -> None:
    assert (
        MessageValidator(create_session(b"XCHG", b"DC", frozenset()).settings).validate(InboundMessage(request(query)))
        is None
    )
    status = f"748={len(trades)}|749=0|750={0 if trades else 1}|"
    expected = [f"568=R1|{query[:6]}{status}", *trades]
    if trades:
        expected[-1] += " last"
    assert summarize(query) == expected


@pytest.mark.parametrize(
    ("query", "result", "text_"),
    [
        ("569=2|", 8, "UNSUPPORTED_TRADE_REQUEST_TYPE: TradeRequestType(569) must be 0 or 1, or 3 in a snapshot"),
        ("569=3|263=1|", 8, "UNSUPPORTED_TRADE_REQUEST_TYPE: TradeRequestType(569) must be 0 or 1, or 3 in a snapshot"),
        ("569=1|37=sym-1-41|", 99,
         "UNSUPPORTED_CRITERION: the supported filters are tags 580 (with 60 or 75), 17, 880 and 55"),
        ("569=1|580=1|60=yesterday|", 99,
         "MALFORMED_DATES: NoDates(580) must be 1 or 2, each with a time in 60 or a date in 75"),
        ("569=1|580=0|", 99, "MALFORMED_DATES: NoDates(580) must be 1 or 2, each with a time in 60 or a date in 75"),
        ("569=1|580=3|75=20260105|75=20260106|75=20260107|", 99,
         "MALFORMED_DATES: NoDates(580) must be 1 or 2, each with a time in 60 or a date in 75"),
        ("569=1|17=T1|", 99, "MALFORMED_ID: ExecID(17) or TrdMatchID(880) is malformed, or both are given"),
        ("569=1|17=sym-1-57-1|880=sym-1-57-T2|", 99,
         "MALFORMED_ID: ExecID(17) or TrdMatchID(880) is malformed, or both are given"),
    ],
)  # fmt: skip
def test_invalid_request_is_rejected_with_its_reason(query: str, result: int, text_: str) -> None:
    assert summarize(query) == [f"568=R1|{query if '263=1' in query else query[:6]}749={result}|750=2|58={text_}|"]


def test_drop_copy_page_lists_every_reject_reason() -> None:
    page = (Path(__file__).parents[3] / "docs" / "drop-copy" / "drop-copy.md").read_text()
    assert re.findall(r"^\| `([A-Z_]+)` \| (\d+) \|", page, re.M) == [
        (reject_reason.name, str(reject_reason.result)) for reject_reason in TradeRejectReason
    ]


def test_a_session_has_one_replay_at_a_time() -> None:
    reject_reason = create_trade_replay(request("569=0|"), always(WHOLE), {}, in_progress=True)
    assert not isinstance(reject_reason, TradeReplay)
    assert text(reject_reason[1]) == (
        "568=R1|569=0|749=99|750=2|58=REPLAY_UNDER_WAY: trades are being sent for an earlier request|"
    )


def test_a_replay_has_the_scope_of_its_session() -> None:
    assert summarize("569=1|880=sym-1-57-T2|", SESSION_2) == ["568=R1|569=1|748=1|749=0|750=0|", f"{ALL[1]} last"]
    assert summarize("569=1|880=sym-1-57-T2|", ACCOUNT) == ["568=R1|569=1|748=1|749=0|750=0|", f"{ALL[0]} last"]


def test_removed_history_is_reported() -> None:
    assert summarize("569=0|55=ABC|", removed=3, streams={"sym-1/ACME": STREAMS["sym-1/ACME"]}) == [
        "568=R1|569=0|748=2|749=0|750=0|58=HISTORY_REMOVED: sym-1/ACME is retained from 4 on|",
        ALL[1], f"{ALL[3]} last",
    ]  # fmt: skip
    assert summarize("569=1|580=1|75=20260106|", removed=3, streams={"sym-1/ACME": STREAMS["sym-1/ACME"]}) == [
        "568=R1|569=1|748=1|749=0|750=0|", f"{ALL[3]} last",
    ]  # fmt: skip


def test_history_removed_during_a_replay_ends_it() -> None:
    replay = create_trade_replay(request("569=0|"), always(WHOLE), {"sym-1/ACME": StreamEnd(1)}, False)
    assert isinstance(replay, TradeReplay)
    assert replay.start() == []
    assert replay.on_records([encode(FILL)]) == []
    (reject_reason,) = replay.on_records(None)
    assert text(reject_reason[1]) == (
        "568=R1|569=0|749=99|750=2|58=HISTORY_REMOVED: the venue's history was removed while it was read|"
    )
    assert replay.next_read is None


@pytest.mark.long
@settings(max_examples=300)
@given(
    st.lists(st.tuples(st.integers(0, 3), st.booleans()), max_size=40),
    st.integers(0, 30),
    st.integers(0, 10),
    st.integers(0, 10),
    st.integers(1, 7),
)
@example([(0, True), (0, False)], 0, 0, 0, 1)
def test_replay_finds_all_fills_in_range_despite_quarantined_records(
    steps: list[tuple[int, bool]], since: int, length: int, removed: int, batch_size: int
) -> None:
    now, feed, expected = 0, [], []
    for elapsed, is_delivered in steps:
        now += elapsed
        if not is_delivered:
            feed.append(NotDelivered(now))
            continue
        feed.append(amend(FILL, cause=now, transact_time=TIME + now * SECOND))
        if since <= now <= since + length and len(feed) > removed:
            expected.append(len(feed))
    begin, end = (f"20260105-09:{seconds // 60:02d}:{seconds % 60:02d}" for seconds in (since, since + length))
    streams = {"sym-1/ACME": list(map(encode, feed))}
    messages, _ = run_replay(f"569=1|580=2|60={begin}|60={end}|", WHOLE, streams, removed, batch_size)
    assert [int(body.partition(b"\x01630=")[2].partition(b"\x01")[0]) for _, body in messages[1:]] == expected
    assert b"748=%d\x01" % len(expected) in messages[0][1]


def test_trade_is_found_by_binary_search() -> None:
    fills = [encode(amend(FILL, cause=cause, transact_time=TIME + cause)) for cause in range(100_000)]
    messages, reads = run_replay("569=1|17=sym-1-77777-1|", streams={"sym-1/ACME": fills})
    assert [msg_type for msg_type, _ in messages] == [b"AQ", b"AE"]
    assert reads == 19


@pytest.mark.parametrize(("known_end", "most_reads"), [(2_000, 80), (1_990, 80), (101, 2_000), (0, 4_000)])
def test_trade_id_reads_later_reports_only_where_the_commands_are_unknown(known_end: int, most_reads: int) -> None:
    reports: list[object] = [amend(NEXT, cause=cause) for cause in range(2_000)]
    terms = *astuple(NEXT)[2:10], 5, 0, 4500, 99, 1, TIME, 99, 1, 1050, 10, 900, 5, Liquidity.REMOVED, OrdStatus.FILLED
    for cause in (100, 1_990):
        reports[cause] = FillAmended(cause, 1, *terms)
    index = AmendmentIndex()
    index.end = known_end
    for command in (50, 100, 700, 1_990):  # the matcher has rejected two
        if command <= known_end:
            index.add("operator", command, encode(amend_trade(99, price="9.00", who="ada")))
    streams = {"sym-1/ACME": list(map(encode, reports))}
    messages, reads = run_replay("569=1|880=sym-1-99-T1|", streams=streams, batch_size=1, amendments={"sym-1": index})
    assert [split_tags(text(body))["630"] for _, body in messages[1:]] == ["100", "101", "1991"]
    assert reads <= most_reads


def test_extended_dialect_uses_appl_id_and_appl_seq_num() -> None:
    ends = {"sym-2/ACME": StreamEnd(1)}
    replay = create_trade_replay(request("569=0|"), always(WHOLE), ends, False, Dialect.EXTENDED)
    assert isinstance(replay, TradeReplay)
    sent = replay.start()
    while replay.next_read is not None:
        sent += replay.on_records([encode(FILL)])
    assert text(sent[1][1]).startswith("97=Y|115=CL1|1180=sym-2/ACME|1181=1|571=sym-2-57-1|487=0|568=R1|")


@pytest.mark.parametrize("query", ["569=0|", "569=1|17=sym-1-41-0|", "569=4|", "569=1|580=1|75=20260106|"])
def test_responses_are_valid_in_the_stock_quickfix_dictionary(dictionary: quickfix.DataDictionary, query: str) -> None:
    for message in run_replay(query, removed=1)[0]:
        validate_stock(dictionary, *message)
        validate_in(Version.FIX_5_0_SP2, *translate(Version.FIX_5_0_SP2, *message))


def test_trade_id_selects_the_trade_and_its_later_amendments(dictionary: quickfix.DataDictionary) -> None:
    correction = FillAmended(
        cause=300,
        ordinal=1,
        transact_time=NEXT_DAY.transact_time,
        **order_of(NEXT),
        cum_qty=5,
        leaves_qty=0,
        notional=4500,
        trade_cause=99,
        trade_number=1,
        trade_time=NEXT.transact_time,
        ref_cause=99,
        ref_ordinal=1,
        old_price=1050,
        old_quantity=10,
        price=900,
        quantity=5,
        liquidity=Liquidity.REMOVED,
        ord_status=OrdStatus.CANCELED,
    )
    bust = amend(correction, cause=400, cum_qty=0, notional=0, ref_cause=300, old_price=900, old_quantity=5, quantity=0)
    streams = {"sym-1/ACME": list(map(encode, [*FEED, correction, bust]))}
    (_, _, *amendments), _ = run_replay("569=1|880=sym-1-99-T1|", streams=streams)
    assert [re.findall(r"\|((?:487|150|572|880|17|39|32|31|75|6)=[^|]*)", text(body)) for _, body in amendments] == [
        [
            "487=2",
            "150=G",
            "572=sym-1-99-1",
            "880=sym-1-99-T1",
            "17=sym-1-300-1",
            "39=4",
            "32=5",
            "31=9.00",
            "75=20260105",
            "6=9",
        ],
        [
            "487=1",
            "150=H",
            "572=sym-1-300-1",
            "880=sym-1-99-T1",
            "17=sym-1-400-1",
            "39=4",
            "32=5",
            "31=9.00",
            "75=20260105",
            "6=0",
        ],
    ]
    for message in amendments:
        validate_stock(dictionary, *message)
    assert len(run_replay("569=1|17=sym-1-300-1|", streams=streams)[0]) == 2

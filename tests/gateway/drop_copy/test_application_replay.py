"""Replay of drop copies by ApplSeqNum: valid ranges, unavailable ranges and invalid requests."""

import re
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from exchange.records.codec import encode
from exchange.records.positions import StreamEnd
from exchange.records.trading.reject_reasons import RejectReason
from exchange.reference.drop_copy_scope import Scope, ScopeHistory
from gateway.drop_copy.application_replay import ApplicationReplay, ReplayedCopies, create_application_replay
from gateway.drop_copy.encoder import DropCopyEncoder
from gateway.fix.codec.fields import FieldViolation
from gateway.fix.codec.parser import split_fields
from gateway.messages.application_sequencing import ApplicationRejectReason
from gateway.messages.dictionary.wire_format import Dialect
from tests.gateway.drop_copy.feeds import (
    COPIED,
    NOT_COPIED,
    SESSION_2,
    STREAMS,
    WHOLE,
    Streams,
    always,
    copy_at,
    request,
    run_replay,
)
from tests.kit.dictionaries import ExtendedDictionaries, validate_extended
from tests.kit.records import amend
from tests.kit.reports import CANCEL_REJECTED, FILL, REJECTED, TIME
from tests.kit.wire import FIX44, soh, text

THROTTLED = amend(REJECTED, reject_reason=RejectReason.THROTTLED)
"""Rejected at admission, so it never became an order."""


def summarize(
    body: str, scope: Scope | ScopeHistory = WHOLE, streams: Streams = STREAMS, removed: int = 0
) -> list[str]:
    """Run a replay and return it as text: BX and BY in full, and the ApplID and ApplSeqNum of each drop copy."""
    return [
        f"{msg_type.decode()} {text(message)}" if position is None else f"{name} {position + 1}"
        for name, position, (msg_type, message) in run_replay(body, scope, streams, removed)
    ]


def test_full_response() -> None:
    sent = run_replay("1347=0|1351=1|1355=sym-1/ACME|1182=2|1183=3|")
    assert [(msg_type.decode(), text(body)) for _, _, (msg_type, body) in sent] == [
        ("BX", "1353=3-9|1346=R1|1347=0|1348=0|1349=2|1351=1|1355=sym-1/ACME|1182=2|1183=3|1357=7|"),
        ("8",
         "97=Y|115=CL1|1180=sym-1/ACME|1181=2|1352=Y|37=sym-1-41|17=sym-1-41-0|150=0|39=0|11=A1|1=acc|55=ABC|54=1|"
         "40=2|59=1|38=10|44=9.90|151=10|14=0|6=0|60=20260105-09:00:00.123456|797=Y|"),
        ("8",
         "97=Y|115=CL1|1180=sym-1/ACME|1181=3|1352=Y|37=sym-1-41|17=sym-1-57-1|527=sym-1-57-T2|150=F|39=1|11=A1|"
         "1=acc|55=ABC|54=1|40=2|59=1|38=10|44=9.90|32=3|31=9.89|851=1|151=6|14=4|6=9.8925|75=20260105|"
         "60=20260105-09:00:00.123456|797=Y|"),
        ("BY", "1356=3-9|1346=R1|1426=3|1351=1|1355=sym-1/ACME|1357=3|"),
    ]  # fmt: skip


ACME = [f"sym-1/ACME {number}" for number in (2, 3, 4, 6, 7)]
OK = "BX 1353=3-9|1346=R1|1347=0|1348=0|"
END = "BY 1356=3-9|1346=R1|1426=3|"


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("", [f"{OK}1349=6|1351=2|1355=sym-1/ACME|1182=1|1183=0|1357=7|1355=sym-2/ACME|1182=1|1183=0|1357=1|",
              *ACME, "sym-2/ACME 1", f"{END}1351=2|1355=sym-1/ACME|1357=7|1355=sym-2/ACME|1357=1|"]),
        ("1351=1|1355=sym-1/ACME|",
         [f"{OK}1349=5|1351=1|1355=sym-1/ACME|1182=1|1183=0|1357=7|", *ACME, f"{END}1351=1|1355=sym-1/ACME|1357=7|"]),
        ("1351=1|1355=sym-1/ACME|1182=4|1183=0|",
         [f"{OK}1349=3|1351=1|1355=sym-1/ACME|1182=4|1183=0|1357=7|", *ACME[2:],
          f"{END}1351=1|1355=sym-1/ACME|1357=7|"]),
        ("1351=1|1355=sym-1/ACME|1182=7|1183=999999999999999999|",
         [f"{OK}1349=1|1351=1|1355=sym-1/ACME|1182=7|1183=999999999999999999|1357=7|", ACME[4],
          f"{END}1351=1|1355=sym-1/ACME|1357=7|"]),
        ("1351=1|1355=sym-1/ACME|1182=5|1183=5|",
         [f"{OK}1349=0|1351=1|1355=sym-1/ACME|1182=5|1183=5|1357=7|", f"{END}1351=1|1355=sym-1/ACME|1357=5|"]),
    ],
)  # fmt: skip
def test_range_is_replayed_and_completion_is_reported(query: str, expected: list[str]) -> None:
    assert summarize(f"1347=0|{query}") == expected


def test_overlapping_ranges_replay_each_message_once() -> None:
    ranges = "1355=sym-1/ACME|1182=6|1355=sym-2/ACME|1355=sym-1/ACME|1183=3|1355=sym-1/ACME|1182=3|1183=4|"
    sent = summarize(f"1347=0|1351=4|{ranges}")
    assert sent[1:] == [
        *ACME, "sym-2/ACME 1", f"{END}1351=2|1355=sym-1/ACME|1357=7|1355=sym-2/ACME|1357=1|",
    ]  # fmt: skip
    assert "|1349=6|1351=4|" in sent[0]
    thousand = "1355=sym-1/ACME|" * 1_000
    assert summarize(f"1347=0|1351=1000|{thousand}")[1:-1] == ACME


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("1351=1|1355=sym-9/ACME|1182=1|1183=0|", "1348=1|1349=0|1351=1|1355=sym-9/ACME|1182=1|1183=0|1354=0|"),
        # The response must not reveal that another participant's stream exists.
        ("1351=1|1355=sym-1/BETA|", "1348=1|1349=0|1351=1|1355=sym-1/BETA|1182=1|1183=0|1354=0|"),
        ("1351=1|1355=sym-1/ACME|1182=8|1183=0|",
         "1348=2|1349=0|1351=1|1355=sym-1/ACME|1182=8|1183=0|1357=7|1354=1|"),
        ("1351=2|1355=sym-1/ACME|1182=8|1355=sym-1/BETA|",
         "1348=2|1349=0|1351=2|1355=sym-1/ACME|1182=8|1183=0|1357=7|1354=1|1355=sym-1/BETA|1182=1|1183=0|1354=0|"),
    ],
)  # fmt: skip
def test_unavailable_range_gets_only_an_error(query: str, expected: str) -> None:
    assert summarize(f"1347=0|{query}") == [f"BX 1353=3-9|1346=R1|1347=0|{expected}"]


def test_unknown_appl_id_does_not_affect_other_ranges() -> None:
    assert summarize("1347=0|1351=2|1355=sym-9/ACME|1355=sym-2/ACME|") == [
        f"{OK}1349=1|1351=2|1355=sym-9/ACME|1182=1|1183=0|1354=0|1355=sym-2/ACME|1182=1|1183=0|1357=1|",
        "sym-2/ACME 1", f"{END}1351=1|1355=sym-2/ACME|1357=1|",
    ]  # fmt: skip


@pytest.mark.parametrize("request_type", ["2", "3"])
def test_last_seq_nums_can_be_requested_without_a_replay(request_type: str) -> None:
    prefix = f"BX 1353=3-9|1346=R1|1347={request_type}|"
    assert summarize(f"1347={request_type}|") == [
        f"{prefix}1348=0|1351=2|1355=sym-1/ACME|1357=7|1355=sym-2/ACME|1357=1|"
    ]
    assert summarize(f"1347={request_type}|1351=2|1355=sym-2/ACME|1355=sym-1/BETA|") == [
        f"{prefix}1348=0|1351=2|1355=sym-2/ACME|1357=1|1355=sym-1/BETA|1354=0|"
    ]
    assert summarize(f"1347={request_type}|1351=1|1355=sym-1/BETA|") == [
        f"{prefix}1348=1|1351=1|1355=sym-1/BETA|1354=0|"
    ]


@pytest.mark.parametrize(
    ("query", "reject_reason"),
    [
        ("1347=1|", ApplicationRejectReason.UNSUPPORTED_APPL_REQ_TYPE),
        ("1347=00|", ApplicationRejectReason.UNSUPPORTED_APPL_REQ_TYPE),
        ("1347=0|55=ABC|", ApplicationRejectReason.UNSUPPORTED_CRITERION),
        ("1347=0|1351=1|1355=sym-1/ACME|1433=R0|", ApplicationRejectReason.UNSUPPORTED_CRITERION),
        ("1347=0|1351=1|1355=sym-1/ACME|539=1|524=ME|", ApplicationRejectReason.UNSUPPORTED_CRITERION),
        ("1347=0|1351=1001|" + "1355=sym-1/ACME|" * 1_001, ApplicationRejectReason.TOO_MANY_RANGES),
        (f"1347=0|1351=1|1355=sym-1/{'A' * 59}|", ApplicationRejectReason.MALFORMED_RANGE),
        ("1347=0|1351=1|1355=sym-1/ACME|1182=0|", ApplicationRejectReason.MALFORMED_RANGE),
        ("1347=0|1351=1|1355=sym-1/ACME|1182=3|1183=2|", ApplicationRejectReason.MALFORMED_RANGE),
        ("1347=0|1351=1|1355=sym-1/ACME|1182=-1|", ApplicationRejectReason.MALFORMED_RANGE),
        ("1347=0|1351=1|1355=sym-1/ACME|1182=1|1183=-1|", ApplicationRejectReason.MALFORMED_RANGE),
        ("1347=0|1351=1|1355=sym-1/ACME|1183=1e3|", ApplicationRejectReason.MALFORMED_RANGE),
        ("1347=0|1351=1|1355=sym-1/ACME|1182=1000000000000000000000|", ApplicationRejectReason.MALFORMED_RANGE),
        ("1347=0|1351=2|1355=sym-1/ACME|1355=sym-2/ACME|1182=2|1183=1|", ApplicationRejectReason.MALFORMED_RANGE),
    ],
)
def test_invalid_request_is_rejected_entirely(query: str, reject_reason: ApplicationRejectReason) -> None:
    request_type = query.partition("|")[0]
    assert summarize(query) == [
        f"BX 1353=3-9|1346=R1|{request_type}|1348=2|58={reject_reason.name}: {reject_reason.sentence}|"
    ]


@pytest.mark.parametrize("group", ["1351=2|1355=sym-1/ACME|", "1351=1|1182=1|1355=sym-1/ACME|", "1351=x|"])
def test_malformed_group_is_a_session_level_error(group: str) -> None:
    assert isinstance(
        split_fields(soh(f"35=BW|49=DC|56=XCHG|34=9|52=20260105-09:00:00|1346=R1|1347=0|{group}"), FIX44),
        FieldViolation,
    )


def test_drop_copy_page_lists_every_reject_reason() -> None:
    page = (Path(__file__).parents[3] / "docs" / "drop-copy" / "drop-copy.md").read_text()
    assert re.findall(r"^\| `([A-Z_]+)` \| [^\d]", page, re.M) == [
        reject_reason.name for reject_reason in ApplicationRejectReason
    ]


def test_second_replay_is_rejected_but_last_seq_num_request_is_allowed() -> None:
    reject_reason = create_application_replay(request("1347=0|"), always(WHOLE), {}, in_progress=True)
    assert not isinstance(reject_reason, ApplicationReplay)
    assert text(reject_reason[1]) == (
        "1353=3-9|1346=R1|1347=0|1348=2|58=REPLAY_UNDER_WAY: an earlier request is still being answered|"
    )
    assert isinstance(
        create_application_replay(request("1347=2|"), always(WHOLE), {}, in_progress=True), ApplicationReplay
    )


def test_replay_uses_the_scope_at_the_time_of_each_event() -> None:
    assert summarize("1347=0|1351=1|1355=sym-1/ACME|", SESSION_2)[1:-1] == [ACME[2]]
    narrowed = ScopeHistory([(0, WHOLE), (TIME + 1, SESSION_2)])
    assert summarize("1347=0|1351=1|1355=sym-1/ACME|", narrowed)[1:-1] == ACME[:3]
    assert summarize("1347=0|", ScopeHistory([])) == [f"{OK}1349=0|", END]


@pytest.mark.parametrize(
    ("query", "removed", "expected"),
    [
        ("1182=2|1183=6|", 3,
         [f"{OK}1349=2|1351=1|1355=sym-1/ACME|1182=2|1183=6|1357=7|1354=1|58=HISTORY_REMOVED: sym-1/ACME 2 to 3|",
          *ACME[2:4], f"{END}1351=1|1355=sym-1/ACME|1357=6|"]),
        ("1182=1|1183=3|", 5,
         ["BX 1353=3-9|1346=R1|1347=0|1348=2|1349=0|1351=1|1355=sym-1/ACME|1182=1|1183=3|1357=7|1354=1|"
          "58=HISTORY_REMOVED: sym-1/ACME 1 to 3|"]),
        ("1182=6|1183=6|", 5,
         [f"{OK}1349=1|1351=1|1355=sym-1/ACME|1182=6|1183=6|1357=7|", ACME[3], f"{END}1351=1|1355=sym-1/ACME|1357=6|"]),
    ],
)  # fmt: skip
def test_removed_history_is_reported(query: str, removed: int, expected: list[str]) -> None:
    assert summarize(f"1347=0|1351=1|1355=sym-1/ACME|{query}", removed=removed) == expected


def test_only_ranges_with_removed_history_get_an_error() -> None:
    ranges = "1355=sym-1/ACME|1182=1|1183=2|1355=sym-1/ACME|1182=6|1183=6|"
    assert summarize(f"1347=0|1351=2|{ranges}", removed=3)[0] == (
        f"{OK}1349=1|1351=2|1355=sym-1/ACME|1182=1|1183=2|1357=7|1354=1|1355=sym-1/ACME|1182=6|1183=6|1357=7|"
        "58=HISTORY_REMOVED: sym-1/ACME 1 to 2|"
    )


def test_history_removed_during_a_replay_ends_it() -> None:
    replay = create_application_replay(request("1347=0|"), always(WHOLE), {"sym-1/ACME": StreamEnd(1)}, False)
    assert isinstance(replay, ApplicationReplay)
    assert replay.start() == []
    assert replay.on_records([encode(FILL)]) == []
    (reject_reason,) = replay.on_records(None)
    assert not isinstance(reject_reason, ReplayedCopies)
    assert text(reject_reason[1]) == (
        "1353=3-9|1346=R1|1347=0|1348=2|58=HISTORY_REMOVED: the venue's history was removed while it was read|"
    )
    assert replay.next_read is None


_RECORDS = st.sampled_from(
    [*COPIED, *NOT_COPIED, THROTTLED, amend(CANCEL_REJECTED, reject_reason=RejectReason.GATE_CLOSED)]
)


@given(st.lists(_RECORDS, min_size=1, max_size=250), st.sampled_from([WHOLE, SESSION_2]))
def test_replay_matches_the_original_drop_copies_and_its_announced_count(records: list[object], scope: Scope) -> None:
    stream = DropCopyEncoder("sym-1/ACME", Dialect.EXTENDED)
    copies = [
        (position, copy_at(position, record, scope, stream.name, Dialect.EXTENDED))
        for position, record in enumerate(records)
    ]
    sent = run_replay("1347=0|", scope, {"sym-1/ACME": [encode(record) for record in records]})
    assert [
        (position, (msg_type, body.replace(b"97=Y\x01", b"", 1).replace(b"\x011352=Y", b"", 1)))
        for _, position, (msg_type, body) in sent[1:-1]
    ] == [(position, copy) for position, copy in copies if copy is not None]
    assert b"\x011349=%d\x01" % (len(sent) - 2) in sent[0][2][1]


@pytest.mark.parametrize("query", ["1347=0|", "1347=1|", "1347=2|", "1347=0|1351=2|1355=x|1355=sym-1/ACME|1182=9|"])
def test_responses_are_valid_in_the_stock_fix_5_dictionary(
    query: str, later_dictionaries: ExtendedDictionaries
) -> None:
    for _, _, message in run_replay(query, removed=1):
        validate_extended(later_dictionaries, *message)

"""Copies asked for again by ApplSeqNum: what comes, what is said of what does not, and requests that nobody expects."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from exchange.records.codec import encode
from exchange.records.positions import StreamEnd
from exchange.records.trading.reject_reasons import RejectReason
from gateway.drop_copy.application_replay import COPIES_PER_READING, ApplicationReplay, ReplayedCopies, ask_for_messages
from gateway.drop_copy.encoder import CopiedStream
from gateway.drop_copy.scope_history import Scope, ScopeHistory
from gateway.fix.codec.fields import FieldFault, split_fields
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.dictionary.dialect import Dialect
from gateway.messages.application_sequencing import ApplicationRequestRejection
from tests.gateway.drop_copy.test_encoder import COPIED, NOT_COPIED, SESSION_2, WHOLE, Later, taken_later
from tests.gateway.drop_copy.test_trade_replay import STREAMS
from tests.gateway.fix.wire import soh, text
from tests.gateway.messages.test_execution_report import CANCEL_REJECTED, FILL, REJECTED, TIME

THROTTLED = REJECTED._replace(reject_reason=RejectReason.THROTTLED)
"""Never was an order."""
Streams = Mapping[str, Sequence[bytes]]


def request(body: str) -> ApplicationMessage:
    """An ApplicationMessageRequest as a session hands it over: number 9 of its third numbering."""
    fields = split_fields(soh(f"35=BW|49=DC|56=XCHG|34=9|52=20260105-09:00:00|1346=R1|{body}"))
    assert not isinstance(fields, FieldFault), fields
    return ApplicationMessage(9, b"BW", fields, 3)


def answer(
    body: str, scope: Scope | ScopeHistory = WHOLE, streams: Streams = STREAMS, removed: int = 0
) -> list[tuple[str, int | None, Message]]:
    """What a session is sent: of copies the stream and the position, too. Before `removed` nothing is kept any more."""
    ends = {name: StreamEnd(len(payloads)) for name, payloads in streams.items()}
    replay = ask_for_messages(request(body), scope, ends, False)
    if not isinstance(replay, ApplicationReplay):
        return [("", None, replay)]
    said = replay.start()
    while replay.reading is not None:
        name, first, most = replay.reading
        said += replay.received(None if first < removed else streams[name][first : first + most])
    told: list[tuple[str, int | None, Message]] = []
    for each in said:
        if isinstance(each, ReplayedCopies):
            assert 0 < len(each.positions) == len(each.messages) <= COPIES_PER_READING
            told += zip([each.stream] * len(each.positions), each.positions, each.messages, strict=True)
        else:
            told.append(("", None, each))
    return told


def said(body: str, scope: Scope | ScopeHistory = WHOLE, streams: Streams = STREAMS, removed: int = 0) -> list[str]:
    """`answer` as text: BX and BY whole, behind their type, and of each copy its ApplID and ApplSeqNum."""
    return [
        f"{msg_type.decode()} {text(message)}" if position is None else f"{name} {position + 1}"
        for name, position, (msg_type, message) in answer(body, scope, streams, removed)
    ]


def test_the_whole_answer() -> None:
    told = answer("1347=0|1351=1|1355=sym-1/ACME|1182=2|1183=3|")
    assert [(msg_type.decode(), text(body)) for _, _, (msg_type, body) in told] == [
        ("BX", "1353=3-9|1346=R1|1347=0|1348=0|1349=2|1351=1|1355=sym-1/ACME|1182=2|1183=3|1357=7|"),
        ("8",
         "97=Y|115=CL1|1180=sym-1/ACME|1181=2|1352=Y|37=sym-1-41|17=sym-1-41-0|150=0|39=0|11=A1|1=acc|55=ABC|54=1|"
         "40=2|59=1|38=10|44=9.90|151=10|14=0|6=0|60=20260105-09:00:00.123456|797=Y|"),
        ("8",
         "97=Y|115=CL1|1180=sym-1/ACME|1181=3|1352=Y|37=sym-1-41|17=sym-1-57-1|527=sym-1-57-T2|150=F|39=1|11=A1|"
         "1=acc|55=ABC|54=1|40=2|59=1|38=10|44=9.90|32=3|31=9.89|851=1|151=6|14=4|6=9.8925|"
         "60=20260105-09:00:00.123456|797=Y|"),
        ("BY", "1356=3-9|1346=R1|1426=3|1351=1|1355=sym-1/ACME|1357=3|"),
    ]  # fmt: skip


ACME = [f"sym-1/ACME {number}" for number in (2, 3, 4, 6, 7)]
OK = "BX 1353=3-9|1346=R1|1347=0|1348=0|"
END = "BY 1356=3-9|1346=R1|1426=3|"


@pytest.mark.parametrize(
    ("asked", "expected"),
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
def test_a_range_brings_its_copies_and_says_when_it_is_over(asked: str, expected: list[str]) -> None:
    assert said(f"1347=0|{asked}") == expected


def test_ranges_that_overlap_bring_each_copy_once() -> None:
    ranges = "1355=sym-1/ACME|1182=6|1355=sym-2/ACME|1355=sym-1/ACME|1183=3|1355=sym-1/ACME|1182=3|1183=4|"
    told = said(f"1347=0|1351=4|{ranges}")
    assert told[1:] == [
        *ACME, "sym-2/ACME 1", f"{END}1351=2|1355=sym-1/ACME|1357=7|1355=sym-2/ACME|1357=1|",
    ]  # fmt: skip
    assert "|1349=6|1351=4|" in told[0]
    thousand = "1355=sym-1/ACME|" * 1_000
    assert said(f"1347=0|1351=1000|{thousand}")[1:-1] == ACME


@pytest.mark.parametrize(
    ("asked", "expected"),
    [
        ("1351=1|1355=sym-9/ACME|1182=1|1183=0|", "1348=1|1349=0|1351=1|1355=sym-9/ACME|1182=1|1183=0|1354=0|"),
        # Of others it is not even said that they exist.
        ("1351=1|1355=sym-1/BETA|", "1348=1|1349=0|1351=1|1355=sym-1/BETA|1182=1|1183=0|1354=0|"),
        ("1351=1|1355=sym-1/ACME|1182=8|1183=0|",
         "1348=2|1349=0|1351=1|1355=sym-1/ACME|1182=8|1183=0|1357=7|1354=1|"),
        ("1351=2|1355=sym-1/ACME|1182=8|1355=sym-1/BETA|",
         "1348=2|1349=0|1351=2|1355=sym-1/ACME|1182=8|1183=0|1357=7|1354=1|1355=sym-1/BETA|1182=1|1183=0|1354=0|"),
    ],
)  # fmt: skip
def test_of_what_is_not_there_it_is_said_why_and_nothing_follows(asked: str, expected: str) -> None:
    assert said(f"1347=0|{asked}") == [f"BX 1353=3-9|1346=R1|1347=0|{expected}"]


def test_an_unknown_appl_id_takes_nothing_from_the_others() -> None:
    assert said("1347=0|1351=2|1355=sym-9/ACME|1355=sym-2/ACME|") == [
        f"{OK}1349=1|1351=2|1355=sym-9/ACME|1182=1|1183=0|1354=0|1355=sym-2/ACME|1182=1|1183=0|1357=1|",
        "sym-2/ACME 1", f"{END}1351=1|1355=sym-2/ACME|1357=1|",
    ]  # fmt: skip


@pytest.mark.parametrize("request_type", ["2", "3"])
def test_the_last_numbers_can_be_asked_for_alone(request_type: str) -> None:
    said_ = f"BX 1353=3-9|1346=R1|1347={request_type}|"
    assert said(f"1347={request_type}|") == [f"{said_}1348=0|1351=2|1355=sym-1/ACME|1357=7|1355=sym-2/ACME|1357=1|"]
    assert said(f"1347={request_type}|1351=2|1355=sym-2/ACME|1355=sym-1/BETA|") == [
        f"{said_}1348=0|1351=2|1355=sym-2/ACME|1357=1|1355=sym-1/BETA|1354=0|"
    ]
    assert said(f"1347={request_type}|1351=1|1355=sym-1/BETA|") == [f"{said_}1348=1|1351=1|1355=sym-1/BETA|1354=0|"]


@pytest.mark.parametrize(
    ("asked", "reject_reason"),
    [
        ("1347=1|", ApplicationRequestRejection.UNSUPPORTED_APPL_REQ_TYPE),
        ("1347=00|", ApplicationRequestRejection.UNSUPPORTED_APPL_REQ_TYPE),
        ("1347=0|55=ABC|", ApplicationRequestRejection.UNSUPPORTED_CRITERION),
        ("1347=0|1351=1|1355=sym-1/ACME|1433=R0|", ApplicationRequestRejection.UNSUPPORTED_CRITERION),
        ("1347=0|1351=1|1355=sym-1/ACME|539=1|524=ME|", ApplicationRequestRejection.UNSUPPORTED_CRITERION),
        ("1347=0|1351=1001|" + "1355=sym-1/ACME|" * 1_001, ApplicationRequestRejection.TOO_MANY_RANGES),
        (f"1347=0|1351=1|1355=sym-1/{'A' * 59}|", ApplicationRequestRejection.MALFORMED_RANGE),
        ("1347=0|1351=1|1355=sym-1/ACME|1182=0|", ApplicationRequestRejection.MALFORMED_RANGE),
        ("1347=0|1351=1|1355=sym-1/ACME|1182=3|1183=2|", ApplicationRequestRejection.MALFORMED_RANGE),
        ("1347=0|1351=1|1355=sym-1/ACME|1182=-1|", ApplicationRequestRejection.MALFORMED_RANGE),
        ("1347=0|1351=1|1355=sym-1/ACME|1182=1|1183=-1|", ApplicationRequestRejection.MALFORMED_RANGE),
        ("1347=0|1351=1|1355=sym-1/ACME|1183=1e3|", ApplicationRequestRejection.MALFORMED_RANGE),
        ("1347=0|1351=1|1355=sym-1/ACME|1182=1000000000000000000000|", ApplicationRequestRejection.MALFORMED_RANGE),
        ("1347=0|1351=2|1355=sym-1/ACME|1355=sym-2/ACME|1182=2|1183=1|", ApplicationRequestRejection.MALFORMED_RANGE),
    ],
)
def test_what_cannot_be_asked_is_rejected_as_a_whole(asked: str, reject_reason: ApplicationRequestRejection) -> None:
    request_type = asked.partition("|")[0]
    assert said(asked) == [
        f"BX 1353=3-9|1346=R1|{request_type}|1348=2|58={reject_reason.name}: {reject_reason.sentence}|"
    ]


@pytest.mark.parametrize("group", ["1351=2|1355=sym-1/ACME|", "1351=1|1182=1|1355=sym-1/ACME|", "1351=x|"])
def test_a_group_that_is_none_is_the_session_s_to_reject(group: str) -> None:
    assert isinstance(
        split_fields(soh(f"35=BW|49=DC|56=XCHG|34=9|52=20260105-09:00:00|1346=R1|1347=0|{group}")), FieldFault
    )


def test_the_page_on_drop_copies_has_every_reason_to_reject() -> None:
    page = (Path(__file__).parents[3] / "docs" / "members" / "drop-copy.md").read_text()
    assert re.findall(r"^\| `([A-Z_]+)` \| [^\d]", page, re.M) == [
        reject_reason.name for reject_reason in ApplicationRequestRejection
    ]


def test_a_session_has_one_replay_at_a_time_but_may_ask_for_last_numbers_meanwhile() -> None:
    reject_reason = ask_for_messages(request("1347=0|"), WHOLE, {}, under_way=True)
    assert not isinstance(reject_reason, ApplicationReplay)
    assert text(reject_reason[1]) == (
        "1353=3-9|1346=R1|1347=0|1348=2|58=REPLAY_UNDER_WAY: an earlier request is still being answered|"
    )
    assert isinstance(ask_for_messages(request("1347=2|"), WHOLE, {}, under_way=True), ApplicationReplay)


def test_a_replay_has_the_scope_of_each_event_s_time() -> None:
    assert said("1347=0|1351=1|1355=sym-1/ACME|", SESSION_2)[1:-1] == [ACME[2]]
    narrowed = ScopeHistory([(0, WHOLE), (TIME + 1, SESSION_2)])
    assert said("1347=0|1351=1|1355=sym-1/ACME|", narrowed)[1:-1] == ACME[:3]
    assert said("1347=0|", ScopeHistory([])) == [f"{OK}1349=0|", END]


@pytest.mark.parametrize(
    ("asked", "removed", "expected"),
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
def test_history_that_was_removed_is_named(asked: str, removed: int, expected: list[str]) -> None:
    assert said(f"1347=0|1351=1|1355=sym-1/ACME|{asked}", removed=removed) == expected


def test_only_the_ranges_that_lack_something_are_said_to() -> None:
    ranges = "1355=sym-1/ACME|1182=1|1183=2|1355=sym-1/ACME|1182=6|1183=6|"
    assert said(f"1347=0|1351=2|{ranges}", removed=3)[0] == (
        f"{OK}1349=1|1351=2|1355=sym-1/ACME|1182=1|1183=2|1357=7|1354=1|1355=sym-1/ACME|1182=6|1183=6|1357=7|"
        "58=HISTORY_REMOVED: sym-1/ACME 1 to 2|"
    )


def test_history_that_is_removed_meanwhile_ends_the_replay() -> None:
    replay = ask_for_messages(request("1347=0|"), WHOLE, {"sym-1/ACME": StreamEnd(1)}, False)
    assert isinstance(replay, ApplicationReplay)
    assert replay.start() == []
    assert replay.received([encode(FILL)]) == []
    (reject_reason,) = replay.received(None)
    assert not isinstance(reject_reason, ReplayedCopies)
    assert text(reject_reason[1]) == (
        "1353=3-9|1346=R1|1347=0|1348=2|58=HISTORY_REMOVED: the venue's history was removed while it was read|"
    )
    assert replay.reading is None


_RECORDS = st.sampled_from(
    [*COPIED, *NOT_COPIED, THROTTLED, CANCEL_REJECTED._replace(reject_reason=RejectReason.GATE_CLOSED)]
)


@given(st.lists(_RECORDS, min_size=1, max_size=250), st.sampled_from([WHOLE, SESSION_2]))
def test_a_replay_has_what_was_copied_and_announces_as_much(records: list[object], scope: Scope) -> None:
    stream = CopiedStream("sym-1/ACME", Dialect.EXTENDED)
    copies = [(position, stream.copy(position, record, scope, {})) for position, record in enumerate(records)]
    told = answer("1347=0|", scope, {"sym-1/ACME": [encode(record) for record in records]})
    assert [
        (position, (msg_type, body.replace(b"97=Y\x01", b"", 1).replace(b"\x011352=Y", b"", 1)))
        for _, position, (msg_type, body) in told[1:-1]
    ] == [(position, copy) for position, copy in copies if copy is not None]
    assert b"\x011349=%d\x01" % (len(told) - 2) in told[0][2][1]


@pytest.mark.parametrize("asked", ["1347=0|", "1347=1|", "1347=2|", "1347=0|1351=2|1355=x|1355=sym-1/ACME|1182=9|"])
def test_a_stock_dictionary_of_fix_5_takes_each_answer(asked: str, later_dictionaries: Later) -> None:
    for _, _, message in answer(asked, removed=1):
        taken_later(later_dictionaries, *message)

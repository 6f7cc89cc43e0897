"""Whose reports a drop copy gets, and what a copy looks like: whole bodies."""

from typing import Any

import pytest
import quickfix
from hypothesis import given
from hypothesis import strategies as st

from exchange.records.codec import decode_fields, encode
from exchange.records.kinds import Kind
from exchange.records.trading.reject_reasons import REJECTED_AT_THE_GATE, RejectReason
from exchange.records.trading.routes import split_route
from exchange.records.trading.trade_tape import MassCanceled
from exchange.records.trading.user_feed import beacon, not_delivered
from exchange.symbol_partition.drop_copy_scope import NO_SCOPE, Scope
from exchange.symbol_partition.user_partitioner import UserPartitioner
from gateway.drop_copy.encoder import APPLICATION_TYPES, CopiedStream, MassCancelCopies, asked_participant, rejected
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.codec.outbound_frames import FrameParts
from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.messages.execution_report import RENDERERS, render
from gateway.reports.recipients import recipients
from gateway.sessions.mass_requests import KEPT_BYTES
from tests.gateway.fix.wire import text
from tests.gateway.messages.test_execution_report import (
    ACCEPTED,
    BY_ANOTHER,
    CANCEL_REJECTED,
    CANCELED,
    EXPIRED,
    FILL,
    LAST_FILL,
    MARKET,
    REJECTED,
    REPLACE_REJECTED,
    REPLACED,
    RESTATED,
    STATUS,
    STATUS_UNKNOWN,
    TIME,
)
from tests.laws.programs import program

WHOLE = Scope(frozenset({"ACME"}))
ACCOUNT = Scope(frozenset(), accounts=frozenset({("acc", "ACME")}))
SESSION_1 = Scope(frozenset(), sessions=frozenset({("CL1", "ACME")}))
SESSION_2 = Scope(frozenset(), sessions=frozenset({("CL2", "ACME")}))
OTHERS = Scope(frozenset({"BETA"}), frozenset({("acc", "BETA")}), frozenset({("CL1", "BETA")}))
COPIED = [
    ACCEPTED, MARKET, REJECTED, FILL, LAST_FILL, CANCELED, BY_ANOTHER, REPLACED, EXPIRED, RESTATED,
    CANCEL_REJECTED, REPLACE_REJECTED,
]  # fmt: skip
"""All of ACME and its session CL1."""
NOT_COPIED = [STATUS, STATUS_UNKNOWN, beacon(1, 2, 3), not_delivered(4)]
STREAM = CopiedStream("sym-1/ACME")
ORDER = "1=acc|55=ABC|54=1|40=2|59=1|38=10|44=9.90|"
AT = "60=20260105-09:00:00.123456|"


def copy(record: tuple[Any, ...], scope: Scope = WHOLE, reports: dict[str, Message] | None = None) -> str | None:
    """The copy of a record that has been written and read, at stream position 6, as text."""
    copied = STREAM.copy(6, decode_fields(encode(record)), scope, {} if reports is None else reports)
    return None if copied is None else f"35={copied[0].decode()}|{text(copied[1])}"


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (FILL,
         "35=8|115=CL1|627=1|628=sym-1/ACME|630=7|37=sym-1-41|17=sym-1-57-1|527=sym-1-57-T2|150=F|39=1|11=A1|"
         f"{ORDER}32=3|31=9.89|851=1|151=6|14=4|6=9.8925|{AT}797=Y|"),
        (CANCEL_REJECTED,
         "35=9|115=CL1|627=1|628=sym-1/ACME|630=7|37=sym-1-41|11=C1|41=A1|39=2|1=acc|434=1|102=0|"
         f"{AT}58=ORDER_ENDED: the order has ended|"),
        (BY_ANOTHER,
         "35=8|115=CL1|627=1|628=sym-1/ACME|630=7|37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|"
         f"{ORDER}151=0|14=4|6=9.8925|{AT}378=99|58=REQUESTED: canceled by session CL2|797=Y|"),
    ],
)  # fmt: skip
def test_a_copy_is_the_report_between_its_marks(record: tuple[Any, ...], expected: str) -> None:
    assert copy(record) == expected


def test_the_session_that_asked_is_told_as_itself_where_the_orders_own_is_not_in_scope() -> None:
    assert copy(BY_ANOTHER, SESSION_2) == (
        "35=8|115=CL2|627=1|628=sym-1/ACME|630=7|37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=C1|41=A1|"
        f"{ORDER}151=0|14=4|6=9.8925|{AT}797=Y|"
    )


@pytest.mark.parametrize("record", COPIED)
def test_who_has_a_participant_a_session_or_an_account_in_scope_gets_what_concerns_it(record: Any) -> None:
    assert WHOLE.in_scope(record)
    assert SESSION_1.in_scope(record)
    assert ACCOUNT.in_scope(record) == (record.account == "acc")
    assert SESSION_2.in_scope(record) == (record is BY_ANOTHER)
    assert not OTHERS.in_scope(record)


@pytest.mark.parametrize("record", NOT_COPIED)
def test_answers_about_state_and_ticks_are_not_copied(record: Any) -> None:
    assert copy(record) is None


@pytest.mark.parametrize("reject_reason", sorted(REJECTED_AT_THE_GATE))
def test_what_never_was_an_order_is_not_copied(reject_reason: RejectReason) -> None:
    assert copy(REJECTED._replace(reject_reason=reject_reason)) is None
    assert copy(CANCEL_REJECTED._replace(reject_reason=reject_reason)) is None


def mass_canceled(orders: int) -> MassCanceled:
    """One target's answer to CL1's request, which went to two."""
    asked = (7, 9, "M1", 7, None, None, False, ("sym-1", "sym-2"))
    return MassCanceled(Kind.MASS_CANCELED, 70, orders, TIME, "ACME", "CL1", *asked, orders, None, "")


def test_the_report_of_a_mass_cancel_is_copied_when_its_last_partition_has_answered(
    dictionary: quickfix.DataDictionary,
) -> None:
    other = CopiedStream("sym-2/ACME")
    for scope in (WHOLE, SESSION_1):
        copies = MassCancelCopies()
        assert copies.take(other, 3, mass_canceled(2), scope) is None
        assert copies.take(STREAM, 5, FILL, scope) is None
        taken_over = MassCancelCopies()
        taken_over.restore(decode_fields(encode((1, copies.state())))[1])
        report = taken_over.take(STREAM, 6, mass_canceled(1), scope)
        assert report is not None
        taken(dictionary, *report)
        assert (report[0], text(report[1])) == (
            b"r",
            f"115=CL1|627=1|628=sym-1/ACME|630=7|37=sym-1-70|11=M1|530=7|531=7|533=3|{AT}",
        )
        assert taken_over.state() == ()
    for scope in (OTHERS, ACCOUNT, SESSION_2):
        copies = MassCancelCopies()
        assert copies.take(other, 3, mass_canceled(2), scope) is None
        assert copies.take(STREAM, 6, mass_canceled(1), scope) is None


def test_a_scope_reads_the_streams_of_whoever_is_in_it() -> None:
    scope = Scope(frozenset({"ACME"}), frozenset({("b", "BETA")}), frozenset({("C-1", "CORA")}))
    streams = ["sym-1/ACME", "sym-2/ACME", "sym-1/BETA", "sym-1/CORA", "sym-1/DORA", "sym-1/b", "sym-1/C-1", "clock"]
    assert [stream for stream in streams if scope.reads(stream)] == streams[:4]


_NAMES = st.text("AB-1", min_size=1, max_size=3)
_OWNED = st.frozensets(st.tuples(_NAMES, _NAMES))


@given(st.builds(Scope, st.frozensets(_NAMES), _OWNED, _OWNED))
def test_a_scope_comes_back_from_its_bytes(scope: Scope) -> None:
    assert Scope.of(*decode_fields(encode((1, *scope.encoded())))[1:]) == scope


_CHANGED = st.fixed_dictionaries(
    {},
    optional={
        "cause": st.integers(0, 2**63 - 1),
        "ordinal": st.integers(0, 9),
        "transact_time": st.integers(0, TIME),
        "cl_ord_id": st.text("abc\xe9", min_size=1, max_size=8),
        "side": st.integers(1, 2),
        "price": st.integers(1, 10**9),
        "last_price": st.integers(1, 10**9),
        "last_quantity": st.integers(1, 10**9),
        "liquidity": st.integers(1, 2),
    },
)


@given(st.sampled_from(COPIED), _CHANGED, st.integers(0, 2**63 - 1), st.booleans())
def test_a_copy_and_order_entry_agree_on_every_value(
    record: Any, changes: dict[str, Any], position: int, rendered: bool
) -> None:
    record = record._replace(**{name: value for name, value in changes.items() if name in record._fields})
    msg_type, report = render(record, b"sym-1", "CL1")
    reports = {"CL1": (msg_type, report)} if rendered else {}
    copied = STREAM.copy(position, record, WHOLE, reports)
    assert reports == {"CL1": (msg_type, report)}
    header = b"115=CL1\x01627=1\x01628=sym-1/ACME\x01630=%d\x01" % (position + 1)
    assert copied == (msg_type, header + report + (b"797=Y\x01" if msg_type == b"8" else b""))


def test_order_entry_and_all_copies_of_a_record_share_one_rendering() -> None:
    told = b"37=whatever order entry has sent\x01"
    assert copy(FILL, reports={"CL1": (b"8", told)}) == (f"35=8|115=CL1|627=1|628=sym-1/ACME|630=7|{text(told)}797=Y|")


@pytest.mark.parametrize(
    "record",
    [
        *COPIED,
        *(
            REJECTED._replace(reject_reason=reject_reason)
            for reject_reason in RejectReason
            if reject_reason not in REJECTED_AT_THE_GATE
        ),
    ],
)
def test_a_stock_quickfix_dictionary_takes_each_copy(dictionary: quickfix.DataDictionary, record: Any) -> None:
    message = STREAM.copy(6, record, WHOLE, {})
    assert message is not None
    taken(dictionary, *message)


def test_a_stock_quickfix_finds_whose_a_copy_is_and_where_it_lies(dictionary: quickfix.DataDictionary) -> None:
    msg_type, body = STREAM.copy(6, FILL, WHOLE, {}) or (b"", b"")
    frames = FrameParts(b"FIX.4.4", b"XCHG", b"ACME-DC")
    again = frames.frame_again(msg_type, 2, TIME, POSS_RESEND + body, TIME).decode("latin-1")
    with_dictionary, without = quickfix.Message(again, dictionary, True), quickfix.Message(again, False)
    hop = quickfix.Group(627, 628)
    with_dictionary.getHeader().getGroup(1, hop)
    assert (hop.getField(628), hop.getField(630)) == ("sym-1/ACME", "7")
    assert (without.getField(628), without.getField(630)) == ("sym-1/ACME", "7")
    for message in (with_dictionary, without):
        assert [message.getHeader().getField(tag) for tag in (43, 97, 115)] == ["Y", "Y", "CL1"]


def taken(dictionary: quickfix.DataDictionary, msg_type: bytes, body: bytes) -> quickfix.Message:
    """The message as a stock client has it; raises for what its dictionary does not have, and for what gets lost."""
    frame = FrameParts(b"FIX.4.4", b"XCHG", b"ACME-DC").frame(msg_type, 2, TIME, body)
    message = quickfix.Message(frame.decode("latin-1"), dictionary, True)
    dictionary.validate(message)
    assert message.toString().count("\x01") == frame.count(b"\x01")
    return message


Later = tuple[quickfix.DataDictionary, quickfix.DataDictionary, quickfix.DataDictionary]


def taken_later(dictionaries: Later, msg_type: bytes, body: bytes) -> None:
    """As `taken`, with the tags of FIX 5.0 SP2: of stock dictionaries for it, and of our own for the dialect."""
    *dictionaries, own = dictionaries
    taken(own, msg_type, body)
    frame = FrameParts(b"FIXT.1.1", b"XCHG", b"ACME-DC").frame(msg_type, 2, TIME, body)
    message = quickfix.Message(frame.decode("latin-1"), *dictionaries, True)
    quickfix.DataDictionary.validate(message, *dictionaries)
    assert message.toString().count("\x01") == frame.count(b"\x01")


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (FILL,
         "35=8|115=CL1|1180=sym-1/ACME|1181=7|37=sym-1-41|17=sym-1-57-1|527=sym-1-57-T2|150=F|39=1|11=A1|"
         f"{ORDER}32=3|31=9.89|851=1|151=6|14=4|6=9.8925|{AT}797=Y|"),
        (CANCEL_REJECTED,
         "35=9|115=CL1|1180=sym-1/ACME|1181=7|37=sym-1-41|11=C1|41=A1|39=2|1=acc|434=1|102=0|"
         f"{AT}58=ORDER_ENDED: the order has ended|"),
    ],
)  # fmt: skip
def test_in_the_extended_dialect_a_copy_has_the_tags_of_fix_5_for_its_place(
    record: tuple[Any, ...], expected: str, later_dictionaries: Later
) -> None:
    copied = CopiedStream("sym-1/ACME", Dialect.EXTENDED).copy(6, record, WHOLE, {})
    assert copied is not None
    assert f"35={copied[0].decode()}|{text(copied[1])}" == expected
    if copied[0] == b"8":
        taken_later(later_dictionaries, *copied)
    else:  # has no place in FIX 5.0 SP2
        taken(later_dictionaries[-1], *copied)


def test_a_drop_copy_takes_requests_for_what_was_and_for_status() -> None:
    assert frozenset({b"AD", b"BW", b"H", b"AF"}) == APPLICATION_TYPES


@pytest.mark.parametrize(
    ("scope", "header", "participant"),
    [
        (WHOLE, {}, "ACME"),
        (WHOLE, {b"128": b"ACME"}, "ACME"),
        (WHOLE, {b"128": b"BETA"}, SessionRejectReason.NOT_IN_SCOPE),
        (Scope(frozenset({"ACME", "BETA"})), {b"128": b"BETA"}, "BETA"),
        (Scope(frozenset({"ACME", "BETA"})), {}, SessionRejectReason.NOT_IN_SCOPE),
        (ACCOUNT, {b"128": b"ACME"}, "ACME"),
        (ACCOUNT, {}, "ACME"),
        (ACCOUNT, {b"128": b"BETA"}, SessionRejectReason.NOT_IN_SCOPE),
        (NO_SCOPE, {}, SessionRejectReason.NOT_IN_SCOPE),
    ],
)
def test_a_question_is_about_a_participant_of_whom_something_is_copied(
    scope: Scope, header: dict[bytes, bytes], participant: str | SessionRejectReason
) -> None:
    assert asked_participant(header, scope) == participant


@pytest.mark.parametrize(
    ("msg_type", "reject_reason", "said"),
    [
        ("D", SessionRejectReason.NOT_ON_A_DROP_COPY,
         "NOT_ON_A_DROP_COPY: a drop copy takes only requests for trades and for the status of orders"),
        ("H", SessionRejectReason.NOT_IN_SCOPE,
         "NOT_IN_SCOPE: the drop copy has nothing of this participant, or has several and none is named"),
    ],
)  # fmt: skip
def test_what_a_drop_copy_does_not_take_is_not_authorized(
    msg_type: str, reject_reason: SessionRejectReason, said: str
) -> None:
    answer, body = rejected(ApplicationMessage(7, msg_type.encode(), {}, 1), reject_reason)
    assert (answer, text(body)) == (b"j", f"45=7|372={msg_type}|380=6|58={said}|")


def told_by(name: str, fields: tuple[Any, ...]) -> set[tuple[str, str, Message]]:
    """What order entry tells of an event: stream, session and report. A status answer is about no event."""
    if fields[0] not in RENDERERS:
        return set()
    reports = {(name, session, render(fields, b"sym-1", session)) for session, _ in recipients(fields)}
    return {report for report in reports if report[2][0] in b"89" and b"\x01150=I\x01" not in report[2][1]}


def original(name: str, copy: Message) -> tuple[str, str, Message]:
    """A copy at position 6 as `told_by` gives its original."""
    hop = b"\x01627=1\x01628=%b\x01630=7\x01" % name.encode()
    session, _, body = copy[1].removeprefix(b"115=").removesuffix(b"797=Y\x01").partition(hop)
    return name, session.decode(), (copy[0], body)


@pytest.mark.parametrize("seed", range(4))
def test_copies_are_the_reports_of_a_venues_sessions_whatever_happens_there(seed: int) -> None:
    partitioner = UserPartitioner("sym-1")
    told, copied, copied_by_session = set(), [], set()
    for record in program(seed, 1_500):
        for (_, name), payload in partitioner.outputs(*record) if partitioner.reads(record.stream) else ():
            stream, (fields, _) = CopiedStream(name), split_route(decode_fields(payload))
            participant = name.partition("/")[2]
            reports = told_by(name, fields)
            copy = stream.copy(6, fields, Scope(frozenset({participant})), {})
            assert (copy is not None) == bool(reports)
            copied += [] if copy is None else [original(name, copy)]
            told |= reports
            for _, session, _ in reports:
                copy = stream.copy(6, fields, Scope(frozenset(), sessions=frozenset({(session, participant)})), {})
                assert copy is not None
                copied_by_session.add(original(name, copy))
    assert len(copied) == len(set(copied)) > 500, "a participant's copy has each event once"
    assert set(copied) < told
    assert copied_by_session == told, "a session's copy has all that the session got"


def test_a_rejected_mass_cancel_is_copied_only_if_fix_4_4_defines_its_scope() -> None:
    rejected = mass_canceled(0)._replace(targets=("sym-1",), reject_reason=RejectReason.UNSUPPORTED_SCOPE)
    assert MassCancelCopies().take(STREAM, 6, rejected._replace(scope=6), WHOLE) is not None
    assert MassCancelCopies().take(STREAM, 6, rejected._replace(scope=8), WHOLE) is None


def test_what_is_kept_of_unanswered_mass_cancels_fits_into_a_record_however_many_sessions_ask() -> None:
    copies = MassCancelCopies()
    for number in range(5_000):
        answer = mass_canceled(2)._replace(session=f"CL{number % 20}", msg_seq_num=number)
        assert copies.take(STREAM, number, answer, WHOLE) is None
    states = dict(copies.state())
    assert len(states) == 20
    assert 0.8 * KEPT_BYTES < len(encode((copies.state(),))) < 1.1 * KEPT_BYTES

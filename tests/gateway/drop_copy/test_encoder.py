"""Drop-copy scope filtering and exact message bodies."""

from typing import Any

import pytest
import quickfix
from hypothesis import given
from hypothesis import strategies as st

from exchange.partitioners.user_partitioner import UserPartitioner
from exchange.records.codec import encode
from exchange.records.trading.order_entry import OrderAttributes
from exchange.records.trading.reject_reasons import ADMISSION_REJECTS, RejectReason
from exchange.records.trading.trade_tape import MassCanceled, OrderReport
from exchange.records.trading.user_stream import UserStreamPayload, decode_user_stream
from exchange.reference.drop_copy_scope import Scope
from gateway.drop_copy.encoder import (
    DROP_COPY_REQUEST_TYPES,
    DropCopyEncoder,
    MassCancelCopies,
    build_business_reject,
    resolve_participant,
)
from gateway.fix.codec.framing import FrameEncoder
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.messages.dictionary.wire_format import Dialect
from gateway.messages.execution_report import render
from gateway.messages.rejects import GatewayRejectReason
from gateway.sessions.delivery.dispatcher import ControlReport, recipients
from gateway.sessions.delivery.mass_requests import MAX_STATE_BYTES
from tests.gateway.drop_copy.feeds import ACCOUNT, COPIED, NOT_COPIED, SESSION_2, STREAM, WHOLE, always, copy_at
from tests.kit.dictionaries import ExtendedDictionaries, validate_extended, validate_stock
from tests.kit.records import amend
from tests.kit.reports import BY_ANOTHER, CANCEL_REJECTED, FILL, REJECTED, TIME
from tests.kit.wire import text
from tests.laws.programs import program

SESSION_1 = Scope(frozenset(), sessions=frozenset({("CL1", "ACME")}))
OTHERS = Scope(frozenset({"BETA"}), frozenset({("acc", "BETA")}), frozenset({("CL1", "BETA")}))
ORDER = "1=acc|55=ABC|54=1|40=2|59=1|38=10|44=9.90|"
AT = "60=20260105-09:00:00.123456|"


def copy(record: UserStreamPayload, scope: Scope = WHOLE, reports: list[Message | None] | None = None) -> str | None:
    """Round-trip a record through the codec and return its drop copy at stream position 6 as text."""
    copied = copy_at(6, decode_user_stream(encode(record)), scope, reports=reports)
    return None if copied is None else f"35={copied[0].decode()}|{text(copied[1])}"


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (FILL,
         "35=8|115=CL1|627=1|628=sym-1/ACME|630=7|37=sym-1-41|17=sym-1-57-1|527=sym-1-57-T2|150=F|39=1|11=A1|"
         f"{ORDER}32=3|31=9.89|851=1|151=6|14=4|6=9.8925|75=20260105|{AT}797=Y|"),
        (CANCEL_REJECTED,
         "35=9|115=CL1|627=1|628=sym-1/ACME|630=7|37=sym-1-41|11=C1|41=A1|39=2|1=acc|434=1|102=0|"
         f"{AT}58=ORDER_ENDED: the order is no longer open|"),
        (BY_ANOTHER,
         "35=8|115=CL1|627=1|628=sym-1/ACME|630=7|37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=A1|"
         f"{ORDER}151=0|14=4|6=9.8925|{AT}378=99|58=REQUESTED: canceled by session CL2|797=Y|"),
    ],
)  # fmt: skip
def test_drop_copy_wraps_the_report(record: UserStreamPayload, expected: str) -> None:
    assert copy(record) == expected


def test_requester_report_is_copied_if_the_owning_session_is_out_of_scope() -> None:
    assert copy(BY_ANOTHER, SESSION_2) == (
        "35=8|115=CL2|627=1|628=sym-1/ACME|630=7|37=sym-1-41|17=sym-1-60-0|150=4|39=4|11=C1|41=A1|"
        f"{ORDER}151=0|14=4|6=9.8925|{AT}797=Y|"
    )


@pytest.mark.parametrize("record", COPIED)
def test_scope_matches_by_participant_session_or_account(record: Any) -> None:
    assert always(WHOLE).in_scope(record)
    assert always(SESSION_1).in_scope(record)
    assert always(ACCOUNT).in_scope(record) == (
        (record.attributes if isinstance(record, OrderReport) else record).account == "acc"
    )
    assert always(SESSION_2).in_scope(record) == (record is BY_ANOTHER)
    assert not always(OTHERS).in_scope(record)


@pytest.mark.parametrize("record", NOT_COPIED)
def test_status_responses_and_ticks_are_not_copied(record: Any) -> None:
    assert copy(record) is None


@pytest.mark.parametrize("reject_reason", sorted(ADMISSION_REJECTS))
def test_admission_rejects_are_not_copied(reject_reason: RejectReason) -> None:
    assert copy(amend(REJECTED, reject_reason=reject_reason)) is None
    assert copy(amend(CANCEL_REJECTED, reject_reason=reject_reason)) is None


def mass_canceled(orders: int) -> MassCanceled:
    """Return one partition's response to a mass cancel that CL1 sent to two partitions."""
    return MassCanceled(
        cause=70,
        ordinal=orders,
        transact_time=TIME,
        participant="ACME",
        session="CL1",
        route=b"",
        sequence_index=7,
        msg_seq_num=9,
        request_id="M1",
        scope=7,
        symbol=None,
        side=None,
        whole_participant=False,
        targets=("sym-1", "sym-2"),
        orders=orders,
        reject_reason=None,
        detail="",
    )


def test_mass_cancel_report_is_copied_after_the_last_partition_responds(
    dictionary: quickfix.DataDictionary,
) -> None:
    other = DropCopyEncoder("sym-2/ACME")
    for scope in (WHOLE, SESSION_1):
        copies = MassCancelCopies()
        assert copies.on_record(other, 3, mass_canceled(2), scope) is None
        restored = MassCancelCopies()
        restored.restore(copies.state())
        report = restored.on_record(STREAM, 6, mass_canceled(1), scope)
        assert report is not None
        validate_stock(dictionary, *report)
        assert (report[0], text(report[1])) == (
            b"r",
            f"115=CL1|627=1|628=sym-1/ACME|630=7|37=sym-1-70|11=M1|530=7|531=7|533=3|{AT}",
        )
        assert restored.state() == {}
    for scope in (OTHERS, ACCOUNT, SESSION_2):
        copies = MassCancelCopies()
        assert copies.on_record(other, 3, mass_canceled(2), scope) is None
        assert copies.on_record(STREAM, 6, mass_canceled(1), scope) is None


def test_scope_reads_the_streams_of_its_participants() -> None:
    scope = Scope(frozenset({"ACME"}), frozenset({("b", "BETA")}), frozenset({("C-1", "CORA")}))
    streams = ["sym-1/ACME", "sym-2/ACME", "sym-1/BETA", "sym-1/CORA", "sym-1/DORA", "sym-1/b", "sym-1/C-1", "clock"]
    assert [stream for stream in streams if scope.reads(stream)] == streams[:4]


_CHANGED = st.fixed_dictionaries(
    {},
    optional={
        "cause": st.integers(0, 2**63 - 1),
        "ordinal": st.integers(0, 9),
        "transact_time": st.integers(0, TIME),
        "cl_ord_id": st.text("abc\xe9", min_size=1, max_size=8),
        "side": st.integers(1, 2),
        "price": st.integers(1, 10**9),
        "last_px": st.integers(1, 10**9),
        "last_qty": st.integers(1, 10**9),
        "liquidity": st.integers(1, 2),
    },
)


@given(st.sampled_from(COPIED), _CHANGED, st.integers(0, 2**63 - 1), st.booleans(), st.sampled_from([WHOLE, SESSION_1]))
def test_drop_copy_matches_the_order_entry_report(
    record: Any, changes: dict[str, Any], position: int, rendered: bool, scope: Scope
) -> None:
    names = record.__struct_fields__ + (OrderAttributes.__struct_fields__ if isinstance(record, OrderReport) else ())
    record = amend(record, **{name: value for name, value in changes.items() if name in names})
    msg_type, report = render(record, "sym-1", "CL1")
    reports = [(msg_type, report) if rendered else None]
    copied = copy_at(position, record, scope, reports=reports)
    assert reports == [(msg_type, report)]
    header = b"115=CL1\x01627=1\x01628=sym-1/ACME\x01630=%d\x01" % (position + 1)
    assert copied == (msg_type, header + report + (b"797=Y\x01" if msg_type == b"8" else b""))


def test_order_entry_and_drop_copies_share_one_rendering() -> None:
    reported = b"37=whatever order entry has sent\x01"
    assert copy(FILL, reports=[(b"8", reported)]) == (f"35=8|115=CL1|627=1|628=sym-1/ACME|630=7|{text(reported)}797=Y|")


@pytest.mark.long
@pytest.mark.parametrize(
    "record",
    [
        *COPIED,
        *(
            amend(REJECTED, reject_reason=reject_reason)
            for reject_reason in RejectReason
            if reject_reason not in ADMISSION_REJECTS
        ),
    ],
)
def test_drop_copies_are_valid_in_the_stock_quickfix_dictionary(
    dictionary: quickfix.DataDictionary, record: Any
) -> None:
    message = copy_at(6, record, WHOLE)
    assert message is not None
    validate_stock(dictionary, *message)


def test_quickfix_parses_the_source_session_and_sequence_fields(dictionary: quickfix.DataDictionary) -> None:
    msg_type, body = copy_at(6, FILL, WHOLE) or (b"", b"")
    frames = FrameEncoder(b"FIX.4.4", b"XCHG", b"ACME-DC")
    resent = frames.encode_resend(msg_type, 2, TIME, POSS_RESEND + body, TIME).decode("latin-1")
    with_dictionary, without = quickfix.Message(resent, dictionary, True), quickfix.Message(resent, False)
    hop = quickfix.Group(627, 628)
    with_dictionary.getHeader().getGroup(1, hop)
    assert (hop.getField(628), hop.getField(630)) == ("sym-1/ACME", "7")
    assert (without.getField(628), without.getField(630)) == ("sym-1/ACME", "7")
    for message in (with_dictionary, without):
        assert [message.getHeader().getField(tag) for tag in (43, 97, 115)] == ["Y", "Y", "CL1"]


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (FILL,
         "35=8|115=CL1|1180=sym-1/ACME|1181=7|37=sym-1-41|17=sym-1-57-1|527=sym-1-57-T2|150=F|39=1|11=A1|"
         f"{ORDER}32=3|31=9.89|851=1|151=6|14=4|6=9.8925|75=20260105|{AT}797=Y|"),
        (CANCEL_REJECTED,
         "35=9|115=CL1|1180=sym-1/ACME|1181=7|37=sym-1-41|11=C1|41=A1|39=2|1=acc|434=1|102=0|"
         f"{AT}58=ORDER_ENDED: the order is no longer open|"),
    ],
)  # fmt: skip
def test_extended_dialect_uses_appl_id_and_appl_seq_num(
    record: UserStreamPayload, expected: str, later_dictionaries: ExtendedDictionaries
) -> None:
    copied = copy_at(6, record, WHOLE, dialect=Dialect.EXTENDED)
    assert copied is not None
    assert f"35={copied[0].decode()}|{text(copied[1])}" == expected
    if copied[0] == b"8":
        validate_extended(later_dictionaries, *copied)
    else:  # FIX 5.0 SP2 has no ApplID in this message
        validate_stock(later_dictionaries[-1], *copied)


def test_only_replay_and_status_requests_are_supported() -> None:
    assert frozenset({b"AD", b"BW", b"H", b"AF"}) == DROP_COPY_REQUEST_TYPES


@pytest.mark.parametrize(
    ("scope", "header", "participant"),
    [
        (WHOLE, {}, "ACME"),
        (WHOLE, {b"128": b"ACME"}, "ACME"),
        (WHOLE, {b"128": b"BETA"}, GatewayRejectReason.NOT_IN_SCOPE),
        (Scope(frozenset({"ACME", "BETA"})), {b"128": b"BETA"}, "BETA"),
        (Scope(frozenset({"ACME", "BETA"})), {}, GatewayRejectReason.NOT_IN_SCOPE),
        (ACCOUNT, {b"128": b"ACME"}, "ACME"),
        (ACCOUNT, {}, "ACME"),
        (ACCOUNT, {b"128": b"BETA"}, GatewayRejectReason.NOT_IN_SCOPE),
        (Scope(frozenset()), {}, GatewayRejectReason.NOT_IN_SCOPE),
    ],
)
def test_status_request_must_name_a_participant_in_scope(
    scope: Scope, header: dict[bytes, bytes], participant: str | GatewayRejectReason
) -> None:
    assert resolve_participant(header, scope) == participant


@pytest.mark.parametrize(
    ("msg_type", "reject_reason", "expected_text"),
    [
        ("D", GatewayRejectReason.NOT_ON_A_DROP_COPY,
         "NOT_ON_A_DROP_COPY: a drop copy session accepts only trade and order status requests"),
        ("H", GatewayRejectReason.NOT_IN_SCOPE,
         "NOT_IN_SCOPE: DeliverToCompID(128) must name a participant in the drop copy's scope"),
    ],
)  # fmt: skip
def test_disallowed_request_is_rejected_as_not_authorized(
    msg_type: str, reject_reason: GatewayRejectReason, expected_text: str
) -> None:
    message = ApplicationMessage(7, msg_type.encode(), {b"35": msg_type.encode(), b"11": b"A1"}, 1)
    response, body = build_business_reject(message, reject_reason)
    assert (response, text(body)) == (b"j", f"45=7|372={msg_type}|379=A1|380=6|58={expected_text}|")


def order_entry_reports(name: str, event: UserStreamPayload) -> set[tuple[str, str, Message]]:
    """Return (stream, session, report) for each order-entry report of an event. Status responses are not events."""
    if isinstance(event, ControlReport):
        return set()
    reports = {(name, session, render(event, "sym-1", session, routed=False)) for session, _ in recipients(event)}
    return {report for report in reports if report[2][0] in b"89" and b"\x01150=I\x01" not in report[2][1]}


def original(name: str, copy: Message) -> tuple[str, str, Message]:
    """Convert a drop copy at position 6 to the form that `order_entry_reports` returns."""
    hop = b"\x01627=1\x01628=%b\x01630=7\x01" % name.encode()
    session, _, body = copy[1].removeprefix(b"115=").removesuffix(b"797=Y\x01").partition(hop)
    return name, session.decode(), (copy[0], body)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_drop_copies_match_order_entry_in_random_trading(seed: int) -> None:
    partitioner = UserPartitioner("sym-1")
    reported, copied, copied_by_session = set(), [], set()
    for record in program(seed, 1_500):
        if partitioner.reads(record.stream):
            for (_, name), payload in partitioner.apply(*record):
                event = decode_user_stream(payload)
                participant = name.partition("/")[2]
                reports = order_entry_reports(name, event)
                copy = copy_at(6, event, Scope(frozenset({participant})), name)
                assert (copy is not None) == bool(reports)
                copied += [] if copy is None else [original(name, copy)]
                reported |= reports
                for _, session, _ in reports:
                    copy = copy_at(6, event, Scope(frozenset(), sessions=frozenset({(session, participant)})), name)
                    assert copy is not None
                    copied_by_session.add(original(name, copy))
    assert len(copied) == len(set(copied)) > 500, "a participant's drop copy has each event once"
    assert set(copied) < reported
    assert copied_by_session == reported, "a session's drop copy has every report of the session"


def test_a_rejected_mass_cancel_is_copied_only_if_fix_4_4_defines_its_scope() -> None:
    rejected = amend(mass_canceled(0), targets=("sym-1",), reject_reason=RejectReason.UNSUPPORTED_SCOPE)
    assert MassCancelCopies().on_record(STREAM, 6, amend(rejected, scope=6), WHOLE) is not None
    assert MassCancelCopies().on_record(STREAM, 6, amend(rejected, scope=8), WHOLE) is None


def test_pending_mass_cancel_state_fits_in_one_record() -> None:
    copies = MassCancelCopies()
    for number in range(5_000):
        response = amend(mass_canceled(2), session=f"CL{number % 20}", msg_seq_num=number)
        assert copies.on_record(STREAM, number, response, WHOLE) is None
    states = dict(copies.state())
    assert len(states) == 20
    assert 0.8 * MAX_STATE_BYTES < len(encode((copies.state(),))) < 1.1 * MAX_STATE_BYTES

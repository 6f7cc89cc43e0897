"""The acceptor's end of a session against literal bytes: logon, order of numbers, rejects, liveness, logout."""

import pytest
import quickfix

from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.tags import APPLICATION_MSG_TYPES
from gateway.fix.dictionary.version import Version
from gateway.fix.limits import Limits
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.events import (
    ExpectedNumberMoved,
    LoggedOn,
    LoggedOut,
    MessageRejected,
    RejectReceived,
    ResendRequested,
    ResetReceived,
)
from gateway.fix.session.memory_session import Reference
from gateway.fix.session.session import Numbers, Session, UnidentifiedConnection
from gateway.fix.session.transitions import IllegalTriggerError
from tests.gateway.fix.wire import ORDER, ORDER_ENTRY, Venue, at, framed, frames, from_client, from_venue, soh, text

REPORT = soh("37=sym-1-7|17=sym-1-7-0|150=0|39=0|")


@pytest.fixture(params=[0, 1, 50], ids=["whole", "byte by byte", "in pieces"])
def venue(request: pytest.FixtureRequest) -> Venue:
    return Venue(piece=int(request.param), epoch=6)


def order(number: int, body: str = ORDER, epoch: int = 7) -> ApplicationMessage:
    """The event of a D that `from_client` builds."""
    fields = dict(field.split(b"=", 1) for field in from_client("D", number, body)[:-7].split(b"\x01")[2:] if field)
    return ApplicationMessage(number, b"D", fields, epoch)


def sent(msg_type: str, number: int, body: str = "", seconds: float = 0) -> str:
    return text(from_venue(msg_type, number, body, seconds))


# --- Logon


def test_a_logon_with_literal_bytes() -> None:
    venue = Venue()
    venue.connect(soh("8=FIX.4.4|9=71|35=A|49=CL1|56=XCHG|34=1|52=20260105-09:00:00.000000|98=0|108=30|141=Y|10=142|"))
    assert venue.take() == [
        "8=FIX.4.4|9=71|35=A|49=XCHG|56=CL1|34=1|52=20260105-09:00:00.000000|98=0|108=30|141=Y|10=142|"
    ]


def test_logon_order_report_logout(venue: Venue) -> None:
    venue.log_on()
    assert venue.session.established
    assert venue.feed(from_client("D", 2, ORDER) + from_client("D", 3, ORDER)) == [order(2), order(3)]
    assert venue.session.send_application(b"8", REPORT, 0, 41, at(0)) == 2
    assert venue.take() == [sent("8", 2, text(REPORT))]
    assert venue.feed(from_client("5", 4, "58=bye|", 1), 1) == [LoggedOut(b"bye")]
    assert venue.take() == [sent("5", 3, "", 1)]
    assert not venue.session.close_expected
    venue.on_time(2.9)
    assert not venue.session.close_expected
    venue.on_time(3)
    assert venue.session.close_expected
    venue.session.disconnected()
    assert venue.numbers() == (5, 4)


def test_a_session_without_a_history_begins_at_1_with_or_without_a_reset() -> None:
    for body, epoch in (("98=0|108=30|", 0), ("98=0|108=30|141=N|", 0), ("98=0|108=30|141=Y|", 1)):
        venue = Venue()
        assert venue.connect(from_client("A", 1, body)) == [LoggedOn(epoch, epoch == 1, 30, 0)]
        assert venue.numbers() == (2, 2)


def test_a_logon_rejected_for_its_password_changes_nothing_and_says_nothing_to_who_lacks_reports(venue: Venue) -> None:
    venue.log_on()
    venue.feed(b"".join(from_client("0", number) for number in (2, 3, 4)))
    for position in range(8):
        venue.session.send_application(b"8", REPORT, 0, position, at(0))
    venue.take()
    venue.session.disconnected()
    assert venue.numbers() == (5, 10)

    assert venue.connect(from_client("A", 5, "98=0|108=30|553=u1|554=WRONG|"), accept=False) == []
    assert venue.take() == []
    assert venue.session.close_expected
    venue.session.disconnected()
    assert (venue.numbers(), venue.session.epoch) == ((5, 10), 7)

    assert venue.connect(from_client("A", 5, "98=0|108=30|553=u1|554=right|")) == [LoggedOn(7, False, 30, 0)]
    assert venue.take() == [sent("A", 10, "98=0|108=30|")]
    assert venue.feed(from_client("2", 6, "7=1|16=0|")) == [ResendRequested(1, 10)]
    items = venue.session.next_resend_chunk(100)
    assert [(item.msg_seq_num, item.reference) for item in items] == [
        (number, Reference(0, number - 2)) for number in range(2, 10)
    ]


def test_a_rejected_logon_takes_one_number_of_ours_and_none_of_the_member(venue: Venue) -> None:
    venue.log_on()
    venue.session.disconnected()
    for number in (2, 3):
        assert venue.connect(from_client("A", 2, "98=0|108=30|554=WRONG|"), accept=False) == []
        assert venue.take() == [sent("5", number, "58=LOGON_REJECTED|")]
        venue.session.disconnected()
    assert venue.connect(from_client("A", 2, "98=0|108=30|")) == [LoggedOn(7, False, 30, 0)]
    assert venue.take() == [sent("A", 4, "98=0|108=30|")]


def test_a_logon_too_low_gets_the_same_answer_each_time_and_moves_nothing(venue: Venue) -> None:
    venue.log_on()
    venue.feed(b"".join(from_client("0", number) for number in range(2, 40)))
    venue.session.disconnected()
    for own, number in enumerate((12, 12, 12, 39), 2):
        assert venue.connect(from_client("A", number, "98=0|108=30|")) == []
        assert venue.take() == [
            sent("5", own, f"58=MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 40 but received {number}|")
        ]
        assert venue.session.close_expected
        venue.session.disconnected()
        assert venue.numbers() == (40, own + 1)
    assert venue.connect(from_client("A", 40, "98=0|108=30|")) == [LoggedOn(7, False, 30, 0)]
    assert venue.take() == [sent("A", 6, "98=0|108=30|")]
    assert venue.numbers() == (41, 7)


@pytest.mark.parametrize(
    ("number", "body", "text"),
    [
        (1, "98=1|108=30|141=Y|", "INVALID_LOGON_OPTION: unsupported value (EncryptMethod(98)=1; allowed: 0)"),
        (1, "108=30|141=Y|", "INVALID_LOGON_OPTION: unsupported value (EncryptMethod(98) is missing; allowed: 0)"),
        (
            1,
            "98=0|141=Y|",
            "INVALID_LOGON_OPTION: unsupported value (HeartBtInt(108) is missing; allowed: 1 to 300 seconds)",
        ),
        (
            1,
            "98=0|108=0|141=Y|",
            "INVALID_LOGON_OPTION: unsupported value (HeartBtInt(108)=0; allowed: 1 to 300 seconds)",
        ),
        (
            1,
            "98=0|108=301|141=Y|",
            "INVALID_LOGON_OPTION: unsupported value (HeartBtInt(108)=301; allowed: 1 to 300 seconds)",
        ),
        (
            1,
            "98=0|108=-5|141=Y|",
            "INVALID_LOGON_OPTION: unsupported value (HeartBtInt(108)=-5; allowed: 1 to 300 seconds)",
        ),
        (1, "98=0|108=30|141=X|", "INVALID_LOGON_OPTION: unsupported value (ResetSeqNumFlag(141)=X; allowed: Y or N)"),
        (2, "98=0|108=30|141=Y|", "RESET_NEEDS_34_1: ResetSeqNumFlag(141)=Y needs MsgSeqNum(34)=1"),
    ],
)
def test_a_logon_whose_terms_are_wrong_is_told_why_and_resets_nothing(
    venue: Venue, number: int, body: str, text: str
) -> None:
    venue.log_on()
    venue.session.disconnected()
    assert venue.connect(from_client("A", number, body)) == []
    assert venue.take() == [sent("5", 2, f"58={text}|")]
    assert venue.session.close_reason == text
    venue.session.disconnected()
    assert (venue.numbers(), venue.session.epoch) == ((2, 3), 7)


@pytest.mark.parametrize("heart_bt_int", [1, 300])
def test_the_asked_heart_bt_int_is_echoed(venue: Venue, heart_bt_int: int) -> None:
    venue.log_on(heart_bt_int)
    assert venue.session.heart_bt_int == heart_bt_int


def test_until_the_logon_is_answered_nothing_else_takes_a_number(venue: Venue) -> None:
    venue.log_on(1)
    venue.session.disconnected()
    connection = UnidentifiedConnection(venue.limits, at(0))
    logon = connection.receive(from_client("A", 1, "98=0|108=1|141=Y|"), at(0))
    assert logon is not None
    venue.session.connect(connection, logon, at(0))
    assert venue.session.next_deadline == at(5).monotonic
    venue.on_time(4)
    assert venue.session.receive(from_client("1", 2, "112=x|", 4), at(4)) == []
    venue.session.send_application(b"8", REPORT, 0, 41, at(4))
    assert venue.take() == []
    assert venue.session.accept_logon(at(4)) == [LoggedOn(8, True, 1, 0)]
    assert venue.session.receive(b"", at(4)) == []
    assert venue.take() == [sent("A", 1, "98=0|108=1|141=Y|", 4), sent("0", 2, "112=x|", 4)]


def test_a_logon_that_is_not_accepted_in_time_is_closed(venue: Venue) -> None:
    connection = UnidentifiedConnection(venue.limits, at(0))
    logon = connection.receive(from_client("A", 1, "98=0|108=1|141=Y|"), at(1))
    assert logon is not None
    venue.session.connect(connection, logon, at(1))
    venue.on_time(5)
    assert (venue.take(), venue.session.close_reason) == ([], "Logon not completed in time")
    assert venue.session.accept_logon(at(6)) == []
    venue.session.reject_logon("late", at(6))
    assert venue.take() == []


def test_what_came_behind_a_logon_is_read_after_its_answer(venue: Venue) -> None:
    logon = from_client("A", 1, "98=0|108=30|141=Y|")
    events = venue.connect(logon + from_client("D", 2, ORDER) + from_client("1", 3, "112=x|"))
    assert events == [LoggedOn(7, True, 30, 0), order(2)]
    assert venue.take() == [sent("A", 1, "98=0|108=30|141=Y|"), sent("0", 2, "112=x|")]


def test_bytes_behind_a_logon_are_bounded() -> None:
    venue = Venue(Limits(held_bytes=100))
    connection = UnidentifiedConnection(venue.limits, at(0))
    logon = connection.receive(from_client("A", 1, "98=0|108=30|141=Y|"), at(0))
    assert logon is not None
    venue.session.connect(connection, logon, at(0))
    venue.session.receive(b"x" * 100, at(0))
    assert not venue.session.close_expected
    venue.session.receive(b"x", at(0))
    assert venue.session.close_reason == "more than 100 bytes behind a Logon"
    assert venue.session.accept_logon(at(0)) == []


def test_a_session_has_one_connection_at_a_time(venue: Venue) -> None:
    venue.log_on()
    assert venue.session.connected
    with pytest.raises(IllegalTriggerError):
        venue.log_on()
    assert venue.session.established


def test_a_logon_too_high_is_answered_first_and_then_the_gap_is_asked_for(venue: Venue) -> None:
    venue.log_on()
    venue.session.disconnected()
    assert venue.connect(from_client("A", 5, "98=0|108=30|")) == [LoggedOn(7, False, 30, 0)]
    assert venue.take() == [sent("A", 2, "98=0|108=30|"), sent("2", 3, "7=2|16=0|")]
    resent = "43=Y|122=20260105-09:00:00|" + ORDER
    assert venue.feed(from_client("D", 2, resent) + from_client("4", 3, "43=Y|123=Y|36=6|")) == [order(2, resent)]
    assert (venue.take(), venue.numbers()) == ([], (6, 4))


def test_a_reset_in_session_starts_both_numberings_again(venue: Venue) -> None:
    venue.log_on()
    first = venue.feed(
        from_client("D", 2, ORDER) + from_client("A", 1, "98=0|108=20|141=Y|") + from_client("D", 2, ORDER)
    )
    assert first == [order(2), LoggedOn(8, True, 20, 0), order(2, epoch=8)]
    assert venue.take() == [sent("A", 1, "98=0|108=20|141=Y|")]
    assert venue.numbers() == (3, 2)


def test_a_venue_settles_what_came_before_a_reset_in_session_and_reads_nothing_behind_it_until_it_is_accepted() -> None:
    session = Session(b"XCHG", b"CL1", ORDER_ENTRY)
    connection = UnidentifiedConnection(Limits(), at(0))
    logon = connection.receive(from_client("A", 1, "98=0|108=30|"), at(0))
    assert logon is not None
    session.connect(connection, logon, at(0))
    session.accept_logon(at(0))
    session.data_to_send()
    read = from_client("D", 2, ORDER) + from_client("A", 1, "98=0|108=20|141=Y|") + from_client("D", 2, ORDER)
    assert session.receive(read, at(0)) == [order(2, epoch=0), ResetReceived()]
    assert (session.next_in, session.next_out, session.data_to_send()) == (3, 2, b"")
    assert session.next_deadline == at(Limits().logon_timeout_s).monotonic
    assert session.accept_logon(at(0)) == [LoggedOn(1, True, 20, 0)]
    assert text(session.data_to_send()) == text(from_venue("A", 1, "98=0|108=20|141=Y|"))
    assert session.receive(b"", at(0)) == [order(2, epoch=1)]


RESET_TO_1 = "98=0|108=30|141=Y|"


def begun_again() -> Venue:
    """The numbers have begun again, and the client goes on with 57: its Logon is answered."""
    venue = Venue()
    venue.session = Session(b"XCHG", b"CL1", ORDER_ENTRY, Numbers(epoch=2))  # type: ignore[assignment]
    assert venue.connect(from_client("A", 57, "98=0|108=30|")) == [LoggedOn(3, True, 30, 0)]
    assert venue.take() == [sent("A", 1, RESET_TO_1)]
    assert venue.numbers() == (1, 2)
    return venue


def test_a_client_that_knows_nothing_of_a_reset_is_told_and_its_logon_in_return_is_not_answered() -> None:
    venue = begun_again()
    assert venue.feed(from_client("A", 1, RESET_TO_1) + from_client("D", 2, ORDER)) == [order(2, epoch=3)]
    assert (venue.take(), venue.numbers()) == ([], (3, 2))
    # From here on such a Logon is a reset of the client's own.
    assert venue.feed(from_client("A", 1, RESET_TO_1)) == [ResetReceived()]


def test_a_client_that_was_told_of_a_reset_and_did_not_confirm_it_is_told_again() -> None:
    venue = begun_again()
    venue.session.disconnected()
    assert venue.connect(from_client("A", 58, "98=0|108=30|")) == [LoggedOn(4, True, 30, 0)]
    assert venue.take() == [sent("A", 1, RESET_TO_1)]


def test_a_client_that_begins_again_without_a_logon_is_in_step_too() -> None:
    venue = begun_again()
    assert venue.feed(from_client("D", 1, ORDER)) == [order(1, epoch=3)]
    assert (venue.take(), venue.numbers()) == ([], (2, 2))


def test_a_client_that_counts_its_own_logon_as_the_first_message_is_asked_for_it() -> None:
    venue = begun_again()
    assert venue.feed(from_client("D", 2, ORDER) + from_client("D", 3, ORDER)) == []
    assert venue.take() == [sent("2", 2, "7=1|16=0|")]
    filled = from_client("4", 1, "43=Y|122=20260105-09:00:00|123=Y|36=2|")
    assert venue.feed(filled) == [order(2, epoch=3), order(3, epoch=3)]


def test_a_client_that_goes_on_with_old_numbers_in_spite_of_a_reset_is_not_asked_for_old_orders() -> None:
    venue = begun_again()
    assert venue.feed(from_client("D", 58, ORDER)) == []
    assert venue.take() == [sent("5", 2, "58=SESSION_RESET: log on again with MsgSeqNum(34)=1|")]
    assert venue.session.close_expected


def test_a_client_that_does_not_want_a_reset_may_log_out() -> None:
    venue = begun_again()
    assert venue.feed(from_client("5", 58)) == [LoggedOut(b"")]
    assert venue.take() == [sent("5", 2)]


def test_a_reset_in_session_with_wrong_terms_ends_the_session(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(from_client("A", 1, "98=0|108=0|141=Y|")) == []
    assert venue.take() == [
        sent("5", 2, "58=INVALID_LOGON_OPTION: unsupported value (HeartBtInt(108)=0; allowed: 1 to 300 seconds)|")
    ]
    assert venue.session.close_expected


def test_a_logon_on_a_live_session_is_rejected(venue: Venue) -> None:
    venue.log_on()
    reason = "LOGON_IN_SESSION: the session is logged on already"
    assert venue.feed(from_client("A", 2, "98=0|108=20|")) == [MessageRejected(2, b"A", 99, None, reason)]
    assert venue.feed(from_client("A", 3, "98=0|108=20|141=Y|")) == [MessageRejected(3, b"A", 99, None, reason)]
    assert venue.take() == [sent("3", number, f"45={number}|372=A|373=99|58={reason}|") for number in (2, 3)]
    assert venue.feed(from_client("A", 1, "43=Y|122=20260105-09:00:00|98=0|108=20|141=Y|")) == []
    assert (venue.take(), venue.numbers()) == ([], (4, 4))


# --- identity and time


@pytest.mark.parametrize("header", ["49=CL2|56=XCHG|", "49=CL1|56=OTHER|"], ids=["sender", "target"])
def test_wrong_comp_ids_in_mid_session_are_rejected_and_end_it(venue: Venue, header: str) -> None:
    venue.log_on()
    bad = framed(f"35=0|{header}34=2|52=20260105-09:00:00|")
    reason = "COMP_ID_PROBLEM: SenderCompID(49) or TargetCompID(56) is not the session's"
    assert venue.feed(bad + from_client("D", 3, ORDER)) == [MessageRejected(2, b"0", 9, None, reason)]
    assert venue.take() == [
        sent("3", 2, f"45=2|372=0|373=9|58={reason}|"),
        sent("5", 3),
    ]
    assert (venue.session.close_expected, venue.session.close_reason, venue.numbers()) == (True, reason, (3, 4))


def test_another_begin_string_in_mid_session_ends_it(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(framed("35=0|49=CL1|56=XCHG|34=2|52=20260105-09:00:00|", "FIX.4.2")) == []
    assert venue.take() == [sent("5", 2, "58=INCORRECT_BEGIN_STRING: BeginString(8) is not the session's|")]
    assert (venue.session.close_expected, venue.numbers()) == (True, (2, 3))


@pytest.mark.parametrize(
    "stamp",
    ["09:00:00", "09:00:00.123", "09:00:00.123456", "09:00:00.123456789", "08:58:00", "09:02:00", "09:01:60"],
)
def test_times_of_any_usual_precision_within_two_minutes_are_taken(venue: Venue, stamp: str) -> None:
    venue.log_on()
    venue.feed(framed(f"35=1|49=CL1|56=XCHG|34=2|52=20260105-{stamp}|112=x|"))
    assert venue.take() == [sent("0", 2, "112=x|")]
    events = venue.feed(framed(f"35=D|49=CL1|56=XCHG|34=3|52=20260105-{stamp}|{ORDER}"))
    assert [type(event) for event in events] == [ApplicationMessage]


@pytest.mark.parametrize("stamp", ["20260105-08:57:59.999999", "20260105-09:02:00.000001", "20260106-09:00:00"])
@pytest.mark.parametrize("msg_type", ["0", "D"])
def test_a_time_too_far_from_our_clock_is_rejected_and_ends_the_session(
    venue: Venue, stamp: str, msg_type: str
) -> None:
    venue.log_on()
    reason = "SENDING_TIME_ACCURACY: SendingTime(52) is too far from the venue's clock, or before OrigSendingTime(122)"
    body = ORDER if msg_type == "D" else ""
    assert venue.feed(framed(f"35={msg_type}|49=CL1|56=XCHG|34=2|52={stamp}|{body}")) == [
        MessageRejected(2, msg_type.encode(), 10, None, reason)
    ]
    assert venue.take() == [
        sent("3", 2, f"45=2|372={msg_type}|373=10|58={reason}|"),
        sent("5", 3),
    ]
    assert (venue.session.close_expected, venue.session.close_reason, venue.numbers()) == (True, reason, (3, 4))


@pytest.mark.parametrize(
    "stamp", ["20260105-09:00:00.", "20260105-25:00:00", "20260230-09:00:00", "2026-01-05T09:00:00Z"]
)
def test_a_malformed_time_costs_the_message_not_the_session(venue: Venue, stamp: str) -> None:
    venue.log_on()
    reason = "INCORRECT_DATA_FORMAT: the value has not the format of its tag (tag %d is %s; expected %s)"
    detail = stamp, "YYYYMMDD-HH:MM:SS[.sss]"
    assert venue.feed(framed(f"35=D|49=CL1|56=XCHG|34=2|52={stamp}|{ORDER}")) == [
        MessageRejected(2, b"D", 6, b"52", reason % (52, *detail))
    ]
    body = ORDER.replace("60=20260105-09:00:00", f"60={stamp}")
    assert venue.feed(from_client("D", 3, body)) == [MessageRejected(3, b"D", 6, b"60", reason % (60, *detail))]
    assert venue.take() == [
        sent("3", 2, f"45=2|371=52|372=D|373=6|58={reason % (52, *detail)}|"),
        sent("3", 3, f"45=3|371=60|372=D|373=6|58={reason % (60, *detail)}|"),
    ]
    assert venue.numbers() == (4, 4)


# --- rejects


@pytest.mark.parametrize(
    ("msg_type", "body", "tag"),
    [(msg_type, ORDER, tag) for msg_type in "DG" for tag in ("11", "55", "54", "60", "40")]
    + [("F", "41=A1|11=C1|55=ABC|54=1|60=20260105-09:00:00|", tag) for tag in ("11", "55", "54", "60")]
    + [("H", "11=A1|55=ABC|54=1|", tag) for tag in ("11", "55", "54")]
    + [("1", "112=x|", "112"), ("2", "7=1|16=0|", "7"), ("2", "7=1|16=0|", "16"), ("3", "45=1|", "45")],
)
def test_a_required_tag_that_is_missing_is_named(venue: Venue, msg_type: str, body: str, tag: str) -> None:
    venue.log_on()
    body = "".join(field + "|" for field in body.split("|")[:-1] if not field.startswith(tag + "="))
    reason = "REQUIRED_TAG_MISSING: a required tag is missing"
    assert venue.feed(from_client(msg_type, 2, body)) == [
        MessageRejected(2, msg_type.encode(), 1, tag.encode(), reason)
    ]
    assert venue.take() == [sent("3", 2, f"45=2|371={tag}|372={msg_type}|373=1|58={reason}|")]
    assert (venue.numbers(), venue.session.close_expected) == ((3, 3), False)


@pytest.mark.parametrize("tag", ["49", "56", "52"])
def test_a_required_tag_of_the_header_that_is_missing_is_named(venue: Venue, tag: str) -> None:
    venue.log_on()
    header = "35=D|49=CL1|56=XCHG|34=2|52=20260105-09:00:00|"
    header = "".join(field + "|" for field in header.split("|")[:-1] if not field.startswith(tag + "="))
    assert venue.feed(framed(header + ORDER)) == [
        MessageRejected(2, b"D", 1, tag.encode(), "REQUIRED_TAG_MISSING: a required tag is missing")
    ]
    assert venue.numbers() == (3, 3)


@pytest.mark.parametrize("header", ["", "34=x|", "34=-2|", "34=1234567890123456789|"])
def test_a_message_without_a_number_ends_the_session(venue: Venue, header: str) -> None:
    venue.log_on()
    assert venue.feed(framed(f"35=D|49=CL1|56=XCHG|{header}52=20260105-09:00:00|{ORDER}")) == []
    assert venue.take() == [sent("5", 2, "58=MSG_SEQ_NUM_MISSING: MsgSeqNum(34) is missing or no number|")]
    assert (venue.session.close_expected, venue.numbers()) == (True, (2, 3))


@pytest.mark.parametrize(
    ("body", "reason", "tag", "text"),
    [
        ("1=|" + ORDER, 4, "1", "TAG_WITHOUT_VALUE: a tag has no value"),
        (ORDER + "38=1000|", 13, "38", "TAG_REPEATED: a tag appears more than once"),
        (ORDER + "34=3|", 13, "34", "TAG_REPEATED: a tag appears more than once"),
        (ORDER + "10=000|", 14, "10", "TAG_OUT_OF_ORDER: a tag stands in the wrong place"),
        (ORDER + "369=1|", 14, "369", "TAG_OUT_OF_ORDER: a tag stands in the wrong place"),
        (ORDER + "038=1|", 0, "038", "INVALID_TAG_NUMBER: the version has no such tag"),
        (
            ORDER + "453=2|448=A|",
            16,
            "453",
            "GROUP_COUNT_MISMATCH: a repeating group has not as many entries as it says",
        ),
        (
            ORDER + "453=1|447=D|448=A|",
            15,
            "447",
            "GROUP_FIELDS_OUT_OF_ORDER: tags of a repeating group are out of order",
        ),
        (
            ORDER + "354=9|355=abc|",
            6,
            "354",
            "INCORRECT_DATA_FORMAT: the value has not the format of its tag (not the length of the data)",
        ),
    ],
)
def test_one_reject_no_order_and_the_number_is_used(venue: Venue, body: str, reason: int, tag: str, text: str) -> None:
    venue.log_on()
    assert venue.feed(from_client("D", 2, body) + from_client("D", 3, ORDER)) == [
        MessageRejected(2, b"D", reason, tag.encode(), text),
        order(3),
    ]
    assert venue.take() == [sent("3", 2, f"45=2|371={tag}|372=D|373={reason}|58={text}|")]
    assert venue.numbers() == (4, 3)


def test_an_order_with_data_that_holds_fields_is_one_order(venue: Venue) -> None:
    venue.log_on()
    (event,) = venue.feed(from_client("D", 2, ORDER + "354=8|355=a|38=999|58=x|"))
    assert isinstance(event, ApplicationMessage)
    assert (event.fields[b"38"], event.fields[b"355"], event.fields[b"58"]) == (b"10", soh("a|38=999"), b"x")


def test_bytes_that_are_no_ascii_break_nothing_and_come_through(venue: Venue) -> None:
    venue.log_on()
    for number, value in ((2, b"l\x92ordre"), (3, "10 \u20ac".encode())):
        body = f"35=D|49=CL1|56=XCHG|34={number}|52=20260105-09:00:00|{ORDER}58={value.decode('latin-1')}|"
        (event,) = venue.feed(framed(body))
        assert isinstance(event, ApplicationMessage)
        assert event.fields[b"58"] == value
        venue.session.send_application(b"8", b"58=" + value + b"\x01", 0, number, at(0))
        assert venue.take() == [sent("8", number, f"58={value.decode('latin-1')}|")]


def test_a_second_msg_type_is_garbled_ignored_and_counted(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(from_client("D", 2, ORDER + "35=F|") + from_client("D", 2, ORDER)) == [order(2)]
    assert (venue.take(), venue.session.garbled, venue.numbers()) == ([], 1, (3, 2))


def test_too_many_garbled_messages_end_the_connection_and_the_peer_is_told(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(b"8=FIX.4.4\x019=x\x01" * 10 + from_client("D", 2, ORDER)) == [order(2)]
    assert venue.feed(from_client("D", 3, ORDER + "35=F|") + from_client("D", 3, ORDER)) == []
    assert venue.take() == [sent("5", 2, "58=TOO_MANY_GARBLED: more than 10 messages were garbled|")]
    assert (venue.session.close_expected, venue.numbers()) == (True, (3, 3))


def test_a_message_above_the_limit_ends_the_connection_and_the_peer_is_told(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(from_client("B", 2, "95=1048576|96=" + "x" * 1_048_576 + "|")) == []
    assert venue.take() == [sent("5", 2, "58=MESSAGE_TOO_LONG: a message is longer than 65536 bytes|")]
    assert venue.session.close_expected


def test_known_types_get_a_business_reject_and_unknown_ones_a_reject(venue: Venue) -> None:
    venue.log_on()
    unsupported = sorted(APPLICATION_MSG_TYPES[Version.FIX_4_4] - ORDER_ENTRY - {b"j"})
    for number, msg_type in enumerate(unsupported, 2):
        assert venue.feed(from_client(msg_type.decode(), number, "262=M1|269=0|269=1|")) == []
    reason = "UNSUPPORTED_MESSAGE_TYPE: this session does not take this MsgType(35)"
    assert venue.take() == [
        sent("j", number, f"45={number}|372={msg_type.decode()}|380=3|58={reason}|")
        for number, msg_type in enumerate(unsupported, 2)
    ]
    following, invalid = len(unsupported) + 2, "INVALID_MSG_TYPE: the version has no such MsgType(35)"
    for number, msg_type in enumerate(["Z9", "x1", "ZZZZZZZZZ", "\xe9"], following):
        assert venue.feed(from_client(msg_type, number)) == [
            MessageRejected(number, msg_type.encode("latin-1"), 11, None, invalid)
        ]
    assert venue.take() == [
        sent("3", following, f"45={following}|372=Z9|373=11|58={invalid}|"),
        sent("3", following + 1, f"45={following + 1}|372=x1|373=11|58={invalid}|"),
        sent("3", following + 2, f"45={following + 2}|373=11|58={invalid}|"),
        sent("3", following + 3, f"45={following + 3}|372=\xe9|373=11|58={invalid}|"),
    ]


def test_an_empty_msg_type_is_a_tag_without_value(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(from_client("", 2)) == [
        MessageRejected(2, b"", 4, b"35", "TAG_WITHOUT_VALUE: a tag has no value")
    ]
    assert venue.take() == [sent("3", 2, "45=2|371=35|373=4|58=TAG_WITHOUT_VALUE: a tag has no value|")]


def test_answers_are_not_answered(venue: Venue) -> None:
    venue.log_on()
    for number, msg_type in ((2, "3"), (3, "j")):
        (event,) = venue.feed(from_client(msg_type, number, "45=1|58=why|"))
        assert isinstance(event, RejectReceived)
        assert (event.msg_seq_num, event.fields[b"58"]) == (number, b"why")
    assert (venue.take(), venue.numbers()) == ([], (4, 2))


def test_a_driver_may_reject(venue: Venue) -> None:
    venue.log_on()
    venue.session.reject(2, {b"35": b"D"}, SessionRejectReason.VALUE_INCORRECT, b"54", "a\x01b", at(0))
    wrong = "VALUE_INCORRECT: the tag does not take this value (a b)"
    assert venue.take() == [sent("3", 2, f"45=2|371=54|372=D|373=5|58={wrong}|")]


# --- numbers


def test_a_number_too_low_ends_the_session_with_both_numbers(venue: Venue) -> None:
    venue.log_on()
    venue.feed(b"".join(from_client("0", number) for number in range(2, 20)))
    assert venue.feed(from_client("D", 12, ORDER) + from_client("D", 20, ORDER)) == []
    assert venue.take() == [sent("5", 2, "58=MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 20 but received 12|")]
    assert (venue.session.close_expected, venue.numbers()) == (True, (20, 3))


def test_a_duplicate_that_says_so_is_ignored(venue: Venue) -> None:
    venue.log_on()
    venue.feed(from_client("D", 2, ORDER))
    assert venue.feed(from_client("D", 2, "43=Y|122=20260105-09:00:00|" + ORDER)) == []
    assert venue.feed(from_client("D", 2, "43=Y|122=20260105-08:00:00|" + ORDER)) == []
    assert (venue.take(), venue.numbers(), venue.session.close_expected) == ([], (3, 2), False)


def test_a_duplicate_needs_its_first_sending_time(venue: Venue) -> None:
    venue.log_on()
    venue.feed(from_client("D", 2, ORDER))
    missing = "REQUIRED_TAG_MISSING: a required tag is missing"
    malformed = "INCORRECT_DATA_FORMAT: the value has not the format of its tag"
    malformed += " (tag 122 is x; expected YYYYMMDD-HH:MM:SS[.sss])"
    later = "SENDING_TIME_ACCURACY: SendingTime(52) is too far from the venue's clock, or before OrigSendingTime(122)"
    assert venue.feed(from_client("D", 2, "43=Y|" + ORDER)) == [MessageRejected(2, b"D", 1, b"122", missing)]
    assert venue.feed(from_client("D", 2, "43=Y|122=x|" + ORDER)) == [MessageRejected(2, b"D", 6, b"122", malformed)]
    assert venue.take() == [
        sent("3", 2, f"45=2|371=122|372=D|373=1|58={missing}|"),
        sent("3", 3, f"45=2|371=122|372=D|373=6|58={malformed}|"),
    ]
    assert not venue.session.close_expected
    assert venue.feed(from_client("D", 2, "43=Y|122=20260105-09:00:01|" + ORDER)) == [
        MessageRejected(2, b"D", 10, None, later)
    ]
    assert venue.take() == [
        sent("3", 4, f"45=2|372=D|373=10|58={later}|"),
        sent("5", 5),
    ]
    assert (venue.session.close_expected, venue.numbers()) == (True, (3, 6))


def test_poss_dup_with_an_unseen_number_is_a_message(venue: Venue) -> None:
    venue.log_on()
    body = "43=Y|122=20260105-08:59:00|" + ORDER
    assert venue.feed(from_client("D", 2, body)) == [order(2, body)]
    assert venue.feed(from_client("D", 3, "43=N|" + ORDER)) == [order(3, "43=N|" + ORDER)]
    wrong = "VALUE_INCORRECT: the tag does not take this value (neither Y nor N)"
    assert venue.feed(from_client("D", 4, "43=X|" + ORDER)) == [MessageRejected(4, b"D", 5, b"43", wrong)]


def test_what_says_that_a_message_is_sent_again_may_stand_behind_its_body(venue: Venue) -> None:
    venue.log_on()
    body = ORDER + "43=Y|122=20260105-08:59:00|97=Y|"
    assert venue.feed(from_client("D", 2, body) + from_client("D", 2, body)) == [order(2, body)]
    assert (venue.take(), venue.numbers()) == ([], (3, 2))


def test_late_gap_fills_and_resets(venue: Venue) -> None:
    venue.log_on()
    venue.feed(b"".join(from_client("0", number) for number in range(2, 20)))
    assert venue.numbers() == (20, 2)
    assert venue.feed(from_client("4", 12, "43=Y|122=20260105-09:00:00|123=Y|36=18|")) == []
    assert venue.feed(from_client("4", 12, "43=Y|123=Y|36=18|")) == []
    assert (venue.take(), venue.numbers()) == ([], (20, 2))
    assert venue.feed(from_client("4", 1, "36=50|")) == [ExpectedNumberMoved(20, 50)]
    assert venue.feed(from_client("4", 1, "123=N|36=50|")) == []
    assert (venue.take(), venue.numbers()) == ([], (50, 2))
    lower = "VALUE_INCORRECT: the tag does not take this value (30 is below the expected 50)"
    assert venue.feed(from_client("4", 50, "36=30|")) == [MessageRejected(50, b"4", 5, None, lower)]
    assert venue.take() == [sent("3", 2, f"45=50|372=4|373=5|58={lower}|")]
    assert venue.numbers() == (50, 3)
    assert venue.feed(from_client("4", 12, "123=Y|36=18|")) == []
    assert venue.take() == [sent("5", 3, "58=MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 50 but received 12|")]
    assert venue.session.close_expected


@pytest.mark.parametrize(
    ("body", "reason", "tag", "text", "next_in"),
    [
        ("123=Y|36=2|", 5, "36", "VALUE_INCORRECT: the tag does not take this value (2 is not above MsgSeqNum 2)", 3),
        ("123=Y|36=1|", 5, "36", "VALUE_INCORRECT: the tag does not take this value (1 is not above MsgSeqNum 2)", 3),
        (
            "123=Y|36=x|",
            6,
            "36",
            "INCORRECT_DATA_FORMAT: the value has not the format of its tag (tag 36 is x; expected SEQNUM)",
            3,
        ),
        ("123=Y|", 1, "36", "REQUIRED_TAG_MISSING: a required tag is missing", 3),
        ("123=X|36=9|", 5, "123", "VALUE_INCORRECT: the tag does not take this value (neither Y nor N)", 3),
        (
            "36=x|",
            6,
            "36",
            "INCORRECT_DATA_FORMAT: the value has not the format of its tag (tag 36 is x; expected SEQNUM)",
            2,
        ),
        ("123=N|", 1, "36", "REQUIRED_TAG_MISSING: a required tag is missing", 2),
        ("36=|", 4, "36", "TAG_WITHOUT_VALUE: a tag has no value", 2),
    ],
)
def test_a_sequence_reset_that_says_nothing_useful_is_rejected(
    venue: Venue, body: str, reason: int, tag: str, text: str, next_in: int
) -> None:
    venue.log_on()
    assert venue.feed(from_client("4", 2, body)) == [MessageRejected(2, b"4", reason, tag.encode(), text)]
    assert venue.take() == [sent("3", 2, f"45=2|371={tag}|372=4|373={reason}|58={text}|")]
    assert venue.numbers() == (next_in, 3)


def test_numbers_are_set_only_where_that_is_agreed() -> None:
    venue = Venue()
    venue.session._may_set_numbers = False
    venue.log_on()
    said = "RESET_NOT_ALLOWED: the session may not set its numbers by SequenceReset"
    assert venue.feed(from_client("4", 2, "36=50|")) == [MessageRejected(2, b"4", 99, None, said)]
    assert (venue.take(), venue.numbers()) == ([sent("3", 2, f"45=2|372=4|373=99|58={said}|")], (2, 3))


def test_a_message_of_another_application_version_is_rejected(venue: Venue) -> None:
    venue.log_on()
    said = "UNSUPPORTED_APPL_VERSION: ApplVerID(1128) must be 9"
    assert venue.feed(from_client("D", 2, "1128=8|" + ORDER)) == [MessageRejected(2, b"D", 18, b"1128", said)]


def test_a_logon_with_a_clock_too_far_off_is_told_so(venue: Venue) -> None:
    assert venue.connect(from_client("A", 1, "98=0|108=30|"), 121) == []
    said = "CLOCK_TOO_FAR_OFF: SendingTime(52) is more than 120 s from the venue's clock"
    assert venue.take() == [sent("5", 1, f"58={said}|", 121)]


def test_a_reject_goes_back_the_way_that_the_message_came(venue: Venue) -> None:
    venue.log_on()
    routed = "50=TRADER|57=MATCHING|115=FIRM|116=DESK|128=POOL|"
    venue.feed(from_client("D", 2, routed + ORDER.replace("40=2", "40=w")))
    said = "VALUE_INCORRECT: the tag does not take this value"
    said += " (tag 40 is w; expected one of 1 2 3 4 5 6 7 8 9 A B C D E F G H I J K L M P Q R S)"
    back = "57=TRADER|50=MATCHING|128=FIRM|129=DESK|115=POOL|"
    assert venue.take() == [sent("3", 2, f"{back}45=2|371=40|372=D|373=5|58={said}|")]


# --- liveness


def test_heartbeats_carry_the_time_of_their_writing(venue: Venue) -> None:
    venue.log_on(30)
    for number in range(10):
        now = 30 * (number + 1)
        venue.feed(from_client("0", number + 2, "", now - 1), now - 1)
        assert venue.session.next_deadline == at(now).monotonic
        venue.on_time(now - 0.001)
        assert venue.take() == []
        venue.on_time(now)
        assert venue.take() == [sent("0", number + 2, "", now)]


def test_a_silent_peer_is_tested_and_then_given_up(venue: Venue) -> None:
    venue.log_on(10)
    venue.on_time(10)
    assert venue.take() == [sent("0", 2, "", 10)]
    assert venue.session.next_deadline == at(12).monotonic
    venue.on_time(11.999)
    assert venue.take() == []
    venue.on_time(12)
    assert venue.take() == [sent("1", 3, "112=TEST|", 12)]
    assert venue.session.next_deadline == at(24).monotonic
    venue.on_time(23.999)
    assert (venue.take(), venue.session.close_expected) == ([], False)
    venue.on_time(24)
    reason = "PEER_SILENT: no message for 2.4 times HeartBtInt(108) of 10 s"
    assert venue.take() == []
    assert (venue.session.close_expected, venue.session.close_reason) == (True, reason)
    assert venue.session.next_deadline is None
    venue.on_time(100)
    assert venue.take() == []


def test_any_complete_frame_shows_that_the_peer_lives(venue: Venue) -> None:
    venue.log_on(10)
    for number, now in ((50, 11), (60, 22), (2, 33)):  # ahead of its turn, and a duplicate
        poss_dup = "43=Y|122=20260105-09:00:00|" if number == 2 else ""
        venue.feed(from_client("0", number, poss_dup, now), now)
        venue.session.on_time(at(now + 11.999))
        assert "35=1" not in "".join(venue.take()), now
    venue.on_time(45)
    assert [frame.split("|")[2] for frame in venue.take()] == ["35=1"]
    assert not venue.session.close_expected
    venue.feed(b"8=FIX.4.4\x019=", 56)
    venue.on_time(57)
    assert venue.session.close_expected


def test_a_peer_that_we_do_not_read_is_not_given_up(venue: Venue) -> None:
    venue.log_on(10)
    for now in (12, 24, 36, 48, 60):
        venue.session.excuse_silence(at(now))
        venue.on_time(now)
        assert "35=1" not in "".join(venue.take()), now
    assert not venue.session.close_expected
    venue.on_time(72)
    assert "35=1" in "".join(venue.take())


def test_an_answered_test_request_starts_a_new_silence(venue: Venue) -> None:
    venue.log_on(10)
    venue.on_time(12)
    venue.feed(from_client("0", 2, "112=TEST-1|", 13), 13)
    venue.take()
    venue.on_time(24.9)
    assert venue.take() == [sent("0", 3, "", 24.9)]
    venue.on_time(25)
    assert venue.take() == [sent("1", 4, "112=TEST|", 25)]


def test_steps_of_the_wall_clock_end_no_session() -> None:
    venue = Venue()
    venue.log_on(10)
    stepped = at(5)._replace(wall=at(3_605).wall)
    venue.session.on_time(stepped)
    assert venue.session.data_to_send() == b""
    assert venue.session.next_deadline == at(10).monotonic


def test_a_test_request_is_answered_with_its_id(venue: Venue) -> None:
    venue.log_on()
    venue.feed(from_client("1", 2, "112=\u00e9 = 1|"))
    assert venue.take() == [sent("0", 2, "112=\u00e9 = 1|")]


# --- logout


def test_our_logout_waits_for_the_answer_and_then_closes(venue: Venue) -> None:
    venue.log_on()
    venue.session.logout("VENUE_STOPS", at(1))
    assert venue.take() == [sent("5", 2, "58=VENUE_STOPS|", 1)]
    assert not venue.session.established
    assert venue.session.next_deadline == at(3).monotonic
    venue.session.logout("again", at(1))
    assert venue.take() == []
    assert venue.feed(from_client("D", 2, ORDER) + from_client("2", 3, "7=1|16=0|")) == [order(2)]
    assert venue.take() == [sent("4", 1, "43=Y|122=20260105-09:00:00.000000|123=Y|36=3|")]
    assert venue.feed(from_client("5", 4) + from_client("D", 5, ORDER)) == [LoggedOut(b"")]
    assert (venue.take(), venue.session.close_expected) == ([], True)
    assert venue.numbers() == (5, 3)


def test_our_logout_without_an_answer_closes_in_time(venue: Venue) -> None:
    venue.log_on()
    venue.session.logout("", at(1))
    assert venue.take() == [sent("5", 2, "", 1)]
    venue.on_time(11)
    assert (venue.take(), venue.session.close_reason) == ([], "Logout not completed in time")


def test_a_logon_where_the_answer_to_our_logout_is_due_closes_under_a_code(venue: Venue) -> None:
    venue.log_on()
    venue.session.logout("", at(1))
    assert venue.feed(from_client("A", 1, "98=0|108=30|141=Y|", 1), 1) == []
    assert venue.take() == [sent("5", 2, "", 1)]
    reason = "LOGON_AFTER_LOGOUT: a Logon where the answer to the venue's Logout was due"
    assert (venue.session.close_reason, dict(venue.session.rejections)) == (reason, {"LOGON_AFTER_LOGOUT": 1})


def test_nothing_is_read_after_the_peers_logout(venue: Venue) -> None:
    venue.log_on()
    stream = from_client("5", 2) + from_client("D", 3, ORDER) + framed("35=D|35=F|")
    assert venue.feed(stream) == [LoggedOut(b"")]
    assert (venue.take(), venue.numbers()) == ([sent("5", 2)], (3, 3))


def test_a_logout_ahead_of_a_gap_is_answered_and_the_gap_is_found_at_the_next_logon(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(from_client("5", 4)) == [LoggedOut(b"")]
    assert (venue.take(), venue.numbers()) == ([sent("5", 2)], (2, 3))
    venue.session.disconnected()
    venue.connect(from_client("A", 5, "98=0|108=30|"))
    assert venue.take() == [sent("A", 3, "98=0|108=30|"), sent("2", 4, "7=2|16=0|")]


def test_a_logout_while_a_logon_waits_just_closes(venue: Venue) -> None:
    connection = UnidentifiedConnection(venue.limits, at(0))
    logon = connection.receive(from_client("A", 1, "98=0|108=30|141=Y|"), at(0))
    assert logon is not None
    venue.session.connect(connection, logon, at(0))
    venue.session.logout("VENUE_STOPS", at(0))
    assert (venue.take(), venue.session.close_expected) == ([], True)


# --- over connections


def test_what_happens_while_the_peer_is_away_takes_numbers_and_is_asked_for(venue: Venue) -> None:
    venue.log_on()
    venue.session.disconnected()
    assert venue.session.next_deadline is None
    assert [venue.session.send_application(b"8", REPORT, 0, n, at(0)) for n in (41, 42)] == [2, 3]
    assert venue.take() == []
    assert venue.connect(from_client("A", 2, "98=0|108=30|", 9), 9) == [LoggedOn(7, False, 30, 0)]
    assert venue.take() == [sent("A", 4, "98=0|108=30|", 9)]
    assert venue.feed(from_client("2", 3, "7=2|16=3|", 9), 9) == [ResendRequested(2, 3)]
    for item in venue.session.next_resend_chunk(9):
        assert venue.session.resend(item, b"8", REPORT, at(9))
    assert venue.take() == [
        sent("8", number, "43=Y|122=20260105-09:00:00.000000|" + text(REPORT), 9) for number in (2, 3)
    ]


def test_a_reset_owes_what_the_peer_has_not_proven_to_have(venue: Venue) -> None:
    venue.log_on()
    venue.session.send_application(b"8", REPORT, 0, 40, at(0))
    venue.take()
    venue.session.send_application(b"8", REPORT, 0, 41, at(0))  # rendered, never handed out
    venue.session.disconnected()
    venue.session.send_application(b"8", REPORT, 1, 42, at(0))
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|")) == [LoggedOn(8, True, 30, 0)]
    assert venue.take() == [sent("A", 1, "98=0|108=30|141=Y|")]
    assert venue.numbers() == (2, 2)
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|")) == [LoggedOn(9, True, 30, 0)]


def test_a_reset_on_an_established_session_owes_like_any_other(venue: Venue) -> None:
    venue.log_on()
    for position in range(5):
        venue.session.send_application(b"8", REPORT, 0, position, at(0))
    venue.take()
    connection_reset = from_client("A", 1, "98=0|108=30|141=Y|")
    assert venue.session.receive(connection_reset, at(0)) == [LoggedOn(8, True, 30, 0)]
    venue.session.send_application(b"8", REPORT, 0, 41, at(0))
    venue.session.disconnected()
    assert venue.connect(connection_reset) == [LoggedOn(9, True, 30, 0)]


def test_receipt_is_asked_for_once_a_heartbeat_interval_and_proven_by_the_answer(venue: Venue) -> None:
    venue.log_on(10)
    for second in range(0, 9, 2):
        venue.session.send_application(b"8", REPORT, 0, second, at(second))
        venue.feed(from_client("0", 2 + second // 2, "", second), second)
    venue.take()
    assert venue.session.next_deadline == at(10).monotonic
    venue.on_time(10)
    assert venue.take() == [sent("1", 7, "112=TEST-1|", 10)]
    venue.session.send_application(b"8", REPORT, 0, 10, at(11))
    venue.feed(from_client("0", 7, "112=TEST-1|", 11), 11)
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|", 11), 11) == [LoggedOn(8, True, 30, 7)]


@pytest.mark.parametrize("said", ["112=TEST-2|", "112=TEST-0|", "112=TEST-|", "112=mine|", "", "369=4|", "369=x|"])
def test_a_heartbeat_that_answers_nothing_of_ours_proves_nothing(venue: Venue, said: str) -> None:
    venue.log_on()
    venue.session.send_application(b"8", REPORT, 0, 40, at(0))
    venue.on_time(30)
    venue.feed(from_client("0", 2, said, 30), 30)
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|")) == [LoggedOn(8, True, 30, 0)]


def test_the_last_number_processed_proves_all_up_to_it(venue: Venue) -> None:
    venue.log_on()
    for position in (40, 41, 42):
        venue.session.send_application(b"8", REPORT, 0, position, at(0))
    venue.feed(from_client("5", 2, "369=3|"))
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|")) == [LoggedOn(8, True, 30, 3)]


@pytest.mark.parametrize(("said", "proven"), [("369=3|", 3), ("789=4|", 3), ("789=5|", 4), ("789=1|", 0)])
def test_a_logon_can_prove_what_was_received(venue: Venue, said: str, proven: int) -> None:
    venue.log_on()
    for position in (40, 41, 42):
        venue.session.send_application(b"8", REPORT, 0, position, at(0))
    venue.session.disconnected()
    assert venue.connect(from_client("A", 2, f"{said}98=0|108=30|"))[0] == LoggedOn(7, False, 30, 0)
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|")) == [LoggedOn(8, True, 30, proven)]


def test_who_says_what_it_expects_is_sent_that_unasked_and_is_not_asked_itself(venue: Venue) -> None:
    venue.log_on()
    for position in range(3):
        venue.session.send_application(b"8", REPORT, 0, position, at(0))
    venue.take()
    venue.session.disconnected()
    assert venue.connect(from_client("A", 5, "98=0|108=30|789=3|")) == [
        LoggedOn(7, False, 30, 0), ResendRequested(3, 5),
    ]  # fmt: skip
    assert venue.take() == [sent("A", 5, "98=0|108=30|789=2|")]
    for item in venue.session.next_resend_chunk(9):
        venue.session.resend(item, b"8", REPORT, at(0))
    dup = "43=Y|122=20260105-09:00:00.000000|"
    assert venue.take() == [
        sent("8", 3, dup + text(REPORT)), sent("8", 4, dup + text(REPORT)), sent("4", 5, f"{dup}123=Y|36=6|"),
    ]  # fmt: skip
    assert venue.feed(from_client("4", 2, "43=Y|123=Y|36=6|")) == []
    assert (venue.take(), venue.numbers()) == ([], (6, 6))


def test_who_was_to_send_unasked_and_does_not_is_asked(venue: Venue) -> None:
    venue.log_on()
    venue.session.disconnected()
    assert venue.connect(from_client("A", 5, "98=0|108=30|789=2|")) == [LoggedOn(7, False, 30, 0)]
    venue.take()
    venue.on_time(0.9)
    assert (venue.take(), venue.session.asked_until) == ([], 0)
    venue.on_time(1)
    assert (venue.take(), venue.session.asked_until) == ([sent("2", 3, "7=2|16=0|", 1)], 4)


def test_who_expects_more_than_was_ever_sent_is_rejected(venue: Venue) -> None:
    venue.log_on()
    venue.session.disconnected()
    assert venue.connect(from_client("A", 2, "98=0|108=30|789=3|")) == []
    reason = "NEXT_EXPECTED_TOO_HIGH: the next number is 2, and NextExpectedMsgSeqNum(789) is 3"
    assert venue.take() == [sent("5", 2, f"58={reason}|")]


def test_a_logout_can_say_what_was_received(venue: Venue) -> None:
    venue.log_on()
    venue.take()
    venue.session.logout("", at(1), receipt=True)
    assert venue.take() == [sent("5", 2, "369=1|", 1)]


def test_the_first_resend_request_proves_all_before_what_it_asks_for(venue: Venue) -> None:
    """A peer may ask gap by gap: what it asks for later says nothing of what it asked for first."""
    venue.log_on()
    for position in range(40, 50):
        venue.session.send_application(b"8", REPORT, 0, position, at(0))
    venue.feed(from_client("2", 2, "7=4|16=5|") + from_client("2", 3, "7=8|16=0|"))
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|")) == [LoggedOn(8, True, 30, 3)]


def test_an_answer_given_before_a_resend_has_come_proves_nothing(venue: Venue) -> None:
    """The request is asked again a heartbeat interval after the resend, and answered in its turn it proves all."""
    venue.log_on(10)
    for position in (40, 41):
        venue.session.send_application(b"8", REPORT, 0, position, at(0))
    venue.on_time(10)
    venue.feed(from_client("2", 2, "7=2|16=0|", 10) + from_client("0", 3, "112=TEST-1|", 10), 10)
    for item in venue.session.next_resend_chunk(9):
        venue.feed(from_client("0", venue.session.next_in, "", 20), 20)
        venue.on_time(20)
        venue.session.resend(item, b"8", REPORT, at(20))
    venue.take()
    venue.feed(from_client("0", venue.session.next_in, "", 30), 30)
    venue.on_time(30)
    assert venue.take() == [sent("1", venue.session.next_out - 1, "112=TEST-2|", 30)]
    assert venue.session._receipt.proven == 1
    venue.feed(from_client("0", venue.session.next_in, "112=TEST-2|", 30), 30)
    assert venue.session._receipt.proven == venue.session.next_out - 1


def test_an_answer_from_before_a_reset_proves_nothing_of_the_new_numbers(venue: Venue) -> None:
    venue.log_on()
    venue.session.send_application(b"8", REPORT, 0, 40, at(0))
    venue.on_time(30)
    venue.feed(from_client("A", 1, "98=0|108=30|141=Y|", 30), 30)
    for position in (40, 41, 42):
        venue.session.send_application(b"8", REPORT, 0, position, at(30))
    venue.feed(from_client("0", 2, "112=TEST-1|", 30), 30)
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|", 30), 30) == [LoggedOn(9, True, 30, 0)]


def test_nothing_of_a_lost_connection_reaches_the_next_one(venue: Venue) -> None:
    venue.log_on()
    venue.session.send_application(b"8", REPORT, 0, 41, at(0))
    venue.take()
    venue.feed(from_client("D", 5, ORDER) + from_client("2", 6, "7=1|16=0|") + from_client("D", 7, ORDER)[:50])
    venue.session.send_application(b"8", REPORT, 0, 42, at(0))
    (item,) = venue.session.next_resend_chunk(1)
    venue.wrote = b""
    venue.session.disconnected()
    assert venue.connect(from_client("A", 2, "98=0|108=30|")) == [LoggedOn(7, False, 30, 0)]
    assert not venue.session.resending
    assert not venue.session.resend(item, b"8", REPORT, at(0))
    assert venue.take() == [sent("A", 5, "98=0|108=30|")]
    assert venue.feed(from_client("D", 3, ORDER)) == [order(3)]
    assert venue.session.next_resend_chunk(1) == []


def test_limits_are_those_of_the_session() -> None:
    session = Session(b"XCHG", b"CL1", ORDER_ENTRY, limits=Limits(logon_timeout_s=2, sending_time_skew_s=5))
    connection = UnidentifiedConnection(Limits(logon_timeout_s=2), at(0))
    logon = connection.receive(from_client("A", 1, "98=0|108=30|141=Y|"), at(0))
    assert logon is not None
    session.connect(connection, logon, at(0))
    assert session.next_deadline == at(2).monotonic
    session.accept_logon(at(0))
    session.receive(from_client("0", 2, "", 0), at(5.1))
    assert session.close_expected


def test_frames_of_a_long_session_all_have_three_digits_and_a_true_length(venue: Venue) -> None:
    venue.log_on()
    for number in range(2, 1_002):
        venue.session.send_application(b"8", b"58=%b\x01" % (b"x" * (number % 600)), 0, number, at(number / 1_000))
    wrote = venue.session.data_to_send()
    assert frames(wrote) == [
        text(from_venue("8", number, f"58={'x' * (number % 600)}|", number / 1_000)) for number in range(2, 1_002)
    ]


def test_a_stock_quickfix_dictionary_takes_each_session_message(dictionary: quickfix.DataDictionary) -> None:
    venue = Venue()
    venue.connect(from_client("A", 1, "98=0|108=30|"))
    wrote = venue.take()
    venue.session.disconnected()
    venue.connect(from_client("A", 1, "98=0|108=30|141=Y|"))
    venue.on_time(30)
    venue.on_time(36)
    venue.feed(from_client("1", 2, "112=x|"))
    venue.feed(from_client("2", 3, "7=1|16=0|"))
    venue.feed(from_client("V", 4) + from_client("Z9", 5) + from_client("D", 6, "11=A1|38=1|38=1|"))
    venue.feed(from_client("D", 9, ORDER))
    venue.feed(from_client("4", 7, "123=Y|36=10|"))
    venue.session.logout("bye", at(0))
    wrote += venue.take()
    assert {frame.split("|")[2][3:] for frame in wrote} == set("A0124j35")
    for frame in wrote:
        message = quickfix.Message(soh(frame).decode("latin-1"), dictionary, True)
        dictionary.validate(message)
        assert message.toString().count("\x01") == frame.count("|")

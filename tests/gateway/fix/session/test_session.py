"""Tests the acceptor against literal bytes: Logon, sequence numbers, rejects, heartbeats and Logout."""

import pytest
import quickfix

from exchange.runtime.times import Instant
from gateway.fix.codec.messages import ApplicationMessage, SlowPathRequest
from gateway.fix.dictionary.tags import APPLICATION_MSG_TYPES, Version
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.events import (
    ExpectedSeqNumAdvanced,
    LoggedOn,
    LoggedOut,
    MessageRejected,
    RejectReceived,
    ResendRequested,
    ResetReceived,
)
from gateway.fix.session.handshake import UnidentifiedConnection
from gateway.fix.session.settings import Limits
from gateway.fix.session.state import IllegalTriggerError
from gateway.messages.dictionary.inbound import VENUE_DICTIONARIES
from gateway.messages.venue_session import create_session
from tests.kit.dictionaries import validate_frame
from tests.kit.wire import ORDER, ORDER_ENTRY, Venue, at, framed, frames, from_client, from_venue, soh, text, with_text

REPORT = soh("37=sym-1-7|17=sym-1-7-0|150=0|39=0|")


@pytest.fixture(params=[0, 1, 50], ids=["whole", "byte by byte", "in pieces"])
def venue(request: pytest.FixtureRequest) -> Venue:
    return Venue(piece=int(request.param), sequence_index=6)


def order(number: int, body: str = ORDER, sequence_index: int = 7) -> ApplicationMessage:
    """Return the event for a NewOrderSingle built by `from_client`."""
    fields = dict(field.split(b"=", 1) for field in from_client("D", number, body)[:-7].split(b"\x01")[2:] if field)
    event = SlowPathRequest if fields.get(b"43") == b"Y" else ApplicationMessage
    return event(number, b"D", fields, sequence_index)


def sent(msg_type: str, number: int, body: str = "", seconds: float = 0) -> str:
    return text(from_venue(msg_type, number, body, seconds))


# --- Logon


def test_logon_reply_matches_literal_bytes() -> None:
    venue = Venue()
    venue.connect(soh("8=FIX.4.4|9=71|35=A|49=CL1|56=XCHG|34=1|52=20260105-09:00:00.000000|98=0|108=30|141=Y|10=142|"))
    assert venue.take() == [
        "8=FIX.4.4|9=71|35=A|49=XCHG|56=CL1|34=1|52=20260105-09:00:00.000000|98=0|108=30|141=Y|10=142|"
    ]


def test_logon_order_report_logout(venue: Venue) -> None:
    venue.log_on()
    assert venue.session.established
    assert venue.feed(from_client("D", 2, ORDER) + from_client("D", 3, ORDER)) == [order(2), order(3)]
    assert venue.session.send_stored(b"8", REPORT, at(0)) == 2
    assert venue.take() == [sent("8", 2, text(REPORT))]
    assert venue.feed(from_client("5", 4, "58=bye|", 1), 1) == [LoggedOut(b"bye")]
    assert venue.take() == [sent("1", 3, "112=TEST-1|", 1), sent("5", 4, "", 1)]
    assert not venue.session.close_expected
    venue.on_time(2.9)
    assert not venue.session.close_expected
    venue.on_time(3)
    assert venue.session.close_expected
    venue.session.disconnected()
    assert venue.numbers() == (5, 5)


def test_new_session_starts_at_1_with_or_without_reset() -> None:
    for body, sequence_index in (("98=0|108=30|", 0), ("98=0|108=30|141=N|", 0), ("98=0|108=30|141=Y|", 1)):
        venue = Venue()
        assert venue.connect(from_client("A", 1, body)) == [LoggedOn(sequence_index, sequence_index == 1, 30, 0)]
        assert venue.numbers() == (2, 2)


def test_wrong_password_closes_silently_when_reports_are_unacked(venue: Venue) -> None:
    venue.log_on()
    venue.feed(b"".join(from_client("0", number) for number in (2, 3, 4)))
    for _ in range(8):
        venue.session.send_stored(b"8", REPORT, at(0))
    venue.take()
    venue.session.disconnected()
    assert venue.numbers() == (5, 10)

    assert venue.connect(from_client("A", 5, "98=0|108=30|553=u1|554=WRONG|"), accept=False) == []
    assert venue.take() == []
    assert venue.session.close_expected
    venue.session.disconnected()
    assert (venue.numbers(), venue.session.sequence_index) == ((5, 10), 7)

    assert venue.connect(from_client("A", 5, "98=0|108=30|553=u1|554=right|")) == [LoggedOn(7, False, 30, 0)]
    assert venue.take() == [sent("A", 10, "98=0|108=30|")]
    assert venue.feed(from_client("2", 6, "7=1|16=0|")) == [ResendRequested(1, 10)]
    items = venue.pending()
    assert [(item.msg_seq_num, item.body) for item in items] == [(number, REPORT) for number in range(2, 10)]


def test_rejected_logon_consumes_only_an_outbound_seq_num(venue: Venue) -> None:
    venue.log_on()
    venue.session.disconnected()
    for number in (2, 3):
        assert venue.connect(from_client("A", 2, "98=0|108=30|554=WRONG|"), accept=False) == []
        assert venue.take() == [sent("5", number, "58=LOGON_REJECTED|")]
        venue.session.disconnected()
    assert venue.connect(from_client("A", 2, "98=0|108=30|")) == [LoggedOn(7, False, 30, 0)]
    assert venue.take() == [sent("A", 4, "98=0|108=30|")]


def test_logon_with_low_seq_num_leaves_expected_seq_num_unchanged(venue: Venue) -> None:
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
def test_invalid_logon_option_is_rejected_without_reset(venue: Venue, number: int, body: str, text: str) -> None:
    venue.log_on()
    venue.session.disconnected()
    assert venue.connect(from_client("A", number, body)) == []
    assert venue.take() == [sent("5", 2, f"58={text}|")]
    assert venue.session.close_reason == text
    venue.session.disconnected()
    assert (venue.numbers(), venue.session.sequence_index) == ((2, 3), 7)


@pytest.mark.parametrize("heart_bt_int", [1, 300])
def test_heart_bt_int_is_echoed(venue: Venue, heart_bt_int: int) -> None:
    venue.log_on(heart_bt_int)
    assert venue.session.heart_bt_int == heart_bt_int


def test_no_message_precedes_the_logon_reply(venue: Venue) -> None:
    venue.log_on(1)
    venue.session.disconnected()
    connection = UnidentifiedConnection(VENUE_DICTIONARIES, venue.limits, at(0))
    logon = connection.receive(from_client("A", 1, "98=0|108=1|141=Y|"), at(0))
    assert logon is not None
    venue.session.connect(connection, logon, at(0))
    assert venue.session.next_deadline == at(5).monotonic
    venue.on_time(4)
    assert venue.session.receive(from_client("1", 2, "112=x|", 4), at(4)) == []
    venue.session.send_stored(b"8", REPORT, at(4))
    assert venue.take() == []
    assert venue.session.accept_logon(at(4)) == [LoggedOn(8, True, 1, 0)]
    assert venue.session.receive(b"", at(4)) == []
    assert venue.take() == [sent("A", 1, "98=0|108=1|141=Y|", 4), sent("0", 2, "112=x|", 4)]


def test_logon_times_out_if_not_accepted(venue: Venue) -> None:
    connection = UnidentifiedConnection(VENUE_DICTIONARIES, venue.limits, at(0))
    logon = connection.receive(from_client("A", 1, "98=0|108=1|141=Y|"), at(1))
    assert logon is not None
    venue.session.connect(connection, logon, at(1))
    venue.on_time(5)
    assert (venue.take(), venue.session.close_reason) == ([], "Logon not completed in time")
    assert venue.session.accept_logon(at(6)) == []
    venue.session.reject_logon(with_text("late"), at(6))
    assert venue.take() == []


def test_input_after_logon_is_processed_after_the_reply(venue: Venue) -> None:
    logon = from_client("A", 1, "98=0|108=30|141=Y|")
    events = venue.connect(logon + from_client("D", 2, ORDER) + from_client("1", 3, "112=x|"))
    assert events == [LoggedOn(7, True, 30, 0), order(2)]
    assert venue.take() == [sent("A", 1, "98=0|108=30|141=Y|"), sent("0", 2, "112=x|")]


def test_input_buffered_after_logon_is_bounded() -> None:
    venue = Venue(Limits(logon_buffer_bytes=100))
    connection = UnidentifiedConnection(VENUE_DICTIONARIES, venue.limits, at(0))
    logon = connection.receive(from_client("A", 1, "98=0|108=30|141=Y|"), at(0))
    assert logon is not None
    venue.session.connect(connection, logon, at(0))
    venue.session.receive(b"x" * 100, at(0))
    assert not venue.session.close_expected
    venue.session.receive(b"x", at(0))
    assert venue.session.close_reason == "more than 100 bytes received before the Logon reply"
    assert venue.session.accept_logon(at(0)) == []


def test_a_session_has_one_connection_at_a_time(venue: Venue) -> None:
    venue.log_on()
    assert venue.session.connected
    with pytest.raises(IllegalTriggerError):
        venue.log_on()
    assert venue.session.established


def test_logon_with_high_seq_num_is_answered_before_resend_request(venue: Venue) -> None:
    venue.log_on()
    venue.session.disconnected()
    assert venue.connect(from_client("A", 5, "98=0|108=30|")) == [LoggedOn(7, False, 30, 0)]
    assert venue.take() == [sent("A", 2, "98=0|108=30|"), sent("2", 3, "7=2|16=0|")]
    resent = "43=Y|122=20260105-09:00:00|" + ORDER
    assert venue.feed(from_client("D", 2, resent) + from_client("4", 3, "43=Y|123=Y|36=6|")) == [order(2, resent)]
    assert (venue.take(), venue.numbers()) == ([], (6, 4))


def test_mid_session_reset_restarts_both_seq_nums(venue: Venue) -> None:
    venue.log_on()
    first = venue.feed(
        from_client("D", 2, ORDER) + from_client("A", 1, "98=0|108=20|141=Y|") + from_client("D", 2, ORDER)
    )
    assert first == [order(2), LoggedOn(8, True, 20, 0), order(2, sequence_index=8)]
    assert venue.take() == [sent("A", 1, "98=0|108=20|141=Y|")]
    assert venue.numbers() == (3, 2)


def test_mid_session_reset_pauses_input_until_accepted() -> None:
    session = create_session(b"XCHG", b"CL1", ORDER_ENTRY)
    connection = UnidentifiedConnection(VENUE_DICTIONARIES, Limits(), at(0))
    logon = connection.receive(from_client("A", 1, "98=0|108=30|"), at(0))
    assert logon is not None
    session.connect(connection, logon, at(0))
    session.accept_logon(at(0))
    session.data_to_send()
    read = from_client("D", 2, ORDER) + from_client("A", 1, "98=0|108=20|141=Y|") + from_client("D", 2, ORDER)
    assert session.receive(read, at(0)) == [order(2, sequence_index=0), ResetReceived()]
    assert (session.next_in, session.next_out, session.data_to_send()) == (3, 2, b"")
    assert session.next_deadline == at(Limits().logon_timeout_s).monotonic
    assert session.accept_logon(at(0)) == [LoggedOn(1, True, 20, 0)]
    assert text(session.data_to_send()) == text(from_venue("A", 1, "98=0|108=20|141=Y|"))
    assert session.receive(b"", at(0)) == [order(2, sequence_index=1)]


RESET_TO_1 = "98=0|108=30|141=Y|"


def venue_after_reset() -> Venue:
    """Return a venue that reset its sequence numbers and then answered a Logon with the old MsgSeqNum 57."""
    venue = Venue(sequence_index=2)
    assert venue.connect(from_client("A", 57, "98=0|108=30|")) == [LoggedOn(3, True, 30, 0)]
    assert venue.take() == [sent("A", 1, RESET_TO_1)]
    assert venue.numbers() == (1, 2)
    return venue


def test_logon_confirming_a_venue_reset_gets_no_reply() -> None:
    venue = venue_after_reset()
    assert venue.feed(from_client("A", 1, RESET_TO_1) + from_client("D", 2, ORDER)) == [order(2, sequence_index=3)]
    assert (venue.take(), venue.numbers()) == ([], (3, 2))
    # After the confirmation, the same Logon is a client-initiated reset.
    assert venue.feed(from_client("A", 1, RESET_TO_1)) == [LoggedOn(4, True, 30, 0)]


def test_unconfirmed_reset_is_announced_again() -> None:
    venue = venue_after_reset()
    venue.session.disconnected()
    assert venue.connect(from_client("A", 58, "98=0|108=30|")) == [LoggedOn(4, True, 30, 0)]
    assert venue.take() == [sent("A", 1, RESET_TO_1)]


def test_seq_num_1_confirms_a_reset_without_logon() -> None:
    venue = venue_after_reset()
    assert venue.feed(from_client("D", 1, ORDER)) == [order(1, sequence_index=3)]
    assert (venue.take(), venue.numbers()) == ([], (2, 2))


def test_seq_num_2_after_reset_triggers_resend_request() -> None:
    venue = venue_after_reset()
    assert venue.feed(from_client("D", 2, ORDER) + from_client("D", 3, ORDER)) == []
    assert venue.take() == [sent("2", 2, "7=1|16=0|")]
    gap_fill = from_client("4", 1, "43=Y|122=20260105-09:00:00|123=Y|36=2|")
    assert venue.feed(gap_fill) == [order(2, sequence_index=3), order(3, sequence_index=3)]


def test_old_seq_num_after_reset_causes_logout_instead_of_resend_request() -> None:
    venue = venue_after_reset()
    assert venue.feed(from_client("D", 58, ORDER)) == []
    assert venue.take() == [sent("5", 2, "58=SESSION_RESET: log on again with MsgSeqNum(34)=1|")]
    assert venue.session.close_expected


def test_client_may_log_out_instead_of_confirming_reset() -> None:
    venue = venue_after_reset()
    assert venue.feed(from_client("5", 58)) == [LoggedOut(b"")]
    assert venue.take() == [sent("5", 2)]


def test_mid_session_reset_with_invalid_option_ends_session(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(from_client("A", 1, "98=0|108=0|141=Y|")) == []
    assert venue.take() == [
        sent("5", 2, "58=INVALID_LOGON_OPTION: unsupported value (HeartBtInt(108)=0; allowed: 1 to 300 seconds)|")
    ]
    assert venue.session.close_expected


def test_a_logon_on_a_live_session_is_rejected(venue: Venue) -> None:
    venue.log_on()
    reason = "LOGON_IN_SESSION: the session is already logged on"
    assert venue.feed(from_client("A", 2, "98=0|108=20|")) == [
        MessageRejected(msg_seq_num=2, msg_type=b"A", reason=99, tag=None, text=reason)
    ]
    assert venue.feed(from_client("A", 3, "98=0|108=20|141=Y|")) == [
        MessageRejected(msg_seq_num=3, msg_type=b"A", reason=99, tag=None, text=reason)
    ]
    assert venue.take() == [sent("3", number, f"45={number}|372=A|373=99|58={reason}|") for number in (2, 3)]
    assert venue.feed(from_client("A", 1, "43=Y|122=20260105-09:00:00|98=0|108=20|141=Y|")) == []
    assert (venue.take(), venue.numbers()) == ([], (4, 4))


# --- identity and time


@pytest.mark.parametrize("header", ["49=CL2|56=XCHG|", "49=CL1|56=OTHER|"], ids=["sender", "target"])
def test_wrong_comp_id_is_rejected_and_ends_session(venue: Venue, header: str) -> None:
    venue.log_on()
    bad = framed(f"35=0|{header}34=2|52=20260105-09:00:00|")
    reason = "COMP_ID_PROBLEM: SenderCompID(49) or TargetCompID(56) differs from the Logon"
    assert venue.feed(bad + from_client("D", 3, ORDER)) == [
        MessageRejected(msg_seq_num=2, msg_type=b"0", reason=9, tag=None, text=reason)
    ]
    assert venue.take() == [
        sent("3", 2, f"45=2|372=0|373=9|58={reason}|"),
        sent("5", 3),
    ]
    assert (venue.session.close_expected, venue.session.close_reason, venue.numbers()) == (True, reason, (3, 4))


def test_changed_begin_string_ends_session(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(framed("35=0|49=CL1|56=XCHG|34=2|52=20260105-09:00:00|", "FIX.4.2")) == []
    assert venue.take() == [sent("5", 2, "58=INCORRECT_BEGIN_STRING: BeginString(8) differs from the Logon|")]
    assert (venue.session.close_expected, venue.numbers()) == (True, (2, 3))


@pytest.mark.parametrize(
    "stamp",
    ["09:00:00", "09:00:00.123", "09:00:00.123456", "09:00:00.123456789", "08:58:00", "09:02:00", "09:01:60"],
)
def test_sending_time_within_skew_is_accepted_at_any_precision(venue: Venue, stamp: str) -> None:
    venue.log_on()
    venue.feed(framed(f"35=1|49=CL1|56=XCHG|34=2|52=20260105-{stamp}|112=x|"))
    assert venue.take() == [sent("0", 2, "112=x|")]
    events = venue.feed(framed(f"35=D|49=CL1|56=XCHG|34=3|52=20260105-{stamp}|{ORDER}"))
    assert [type(event) for event in events] == [ApplicationMessage]


@pytest.mark.parametrize("stamp", ["20260105-08:57:59.999999", "20260105-09:02:00.000001", "20260106-09:00:00"])
@pytest.mark.parametrize("msg_type", ["0", "D"])
def test_sending_time_outside_skew_is_rejected_and_ends_session(venue: Venue, stamp: str, msg_type: str) -> None:
    venue.log_on()
    reason = "SENDING_TIME_ACCURACY: SendingTime(52) is too far from the venue's clock, or before OrigSendingTime(122)"
    body = ORDER if msg_type == "D" else ""
    assert venue.feed(framed(f"35={msg_type}|49=CL1|56=XCHG|34=2|52={stamp}|{body}")) == [
        MessageRejected(msg_seq_num=2, msg_type=msg_type.encode(), reason=10, tag=None, text=reason)
    ]
    assert venue.take() == [
        sent("3", 2, f"45=2|372={msg_type}|373=10|58={reason}|"),
        sent("5", 3),
    ]
    assert (venue.session.close_expected, venue.session.close_reason, venue.numbers()) == (True, reason, (3, 4))


@pytest.mark.parametrize(
    "stamp", ["20260105-09:00:00.", "20260105-25:00:00", "20260230-09:00:00", "2026-01-05T09:00:00Z"]
)
def test_malformed_timestamp_is_rejected_without_logout(venue: Venue, stamp: str) -> None:
    venue.log_on()
    reason = "INCORRECT_DATA_FORMAT: incorrect data format for value (tag %d is %s; expected %s)"
    detail = stamp, "YYYYMMDD-HH:MM:SS[.sss]"
    assert venue.feed(framed(f"35=D|49=CL1|56=XCHG|34=2|52={stamp}|{ORDER}")) == [
        MessageRejected(msg_seq_num=2, msg_type=b"D", reason=6, tag=b"52", text=reason % (52, *detail))
    ]
    body = ORDER.replace("60=20260105-09:00:00", f"60={stamp}")
    assert venue.feed(from_client("D", 3, body)) == [
        MessageRejected(msg_seq_num=3, msg_type=b"D", reason=6, tag=b"60", text=reason % (60, *detail))
    ]
    assert venue.take() == [
        sent("3", 2, f"45=2|371=52|372=D|373=6|58={reason % (52, *detail)}|"),
        sent("3", 3, f"45=3|371=60|372=D|373=6|58={reason % (60, *detail)}|"),
    ]
    assert venue.numbers() == (4, 4)


# --- rejects


@pytest.mark.parametrize(
    ("msg_type", "body", "tag"),
    [(msg_type, ORDER, tag) for msg_type in "DG" for tag in ("11", "54", "60", "40")]
    + [("F", "41=A1|11=C1|55=ABC|54=1|60=20260105-09:00:00|", tag) for tag in ("11", "54", "60")]
    + [("H", "11=A1|55=ABC|54=1|", tag) for tag in ("11", "54")]
    + [("1", "112=x|", "112"), ("2", "7=1|16=0|", "7"), ("2", "7=1|16=0|", "16"), ("3", "45=1|", "45")],
)
def test_reject_names_missing_required_tag(venue: Venue, msg_type: str, body: str, tag: str) -> None:
    venue.log_on()
    body = "".join(field + "|" for field in body.split("|")[:-1] if not field.startswith(tag + "="))
    reason = "REQUIRED_TAG_MISSING: a required tag is missing"
    assert venue.feed(from_client(msg_type, 2, body)) == [
        MessageRejected(msg_seq_num=2, msg_type=msg_type.encode(), reason=1, tag=tag.encode(), text=reason)
    ]
    assert venue.take() == [sent("3", 2, f"45=2|371={tag}|372={msg_type}|373=1|58={reason}|")]
    assert (venue.numbers(), venue.session.close_expected) == ((3, 3), False)


@pytest.mark.parametrize("tag", ["49", "56", "52"])
def test_reject_names_missing_header_tag(venue: Venue, tag: str) -> None:
    venue.log_on()
    header = "35=D|49=CL1|56=XCHG|34=2|52=20260105-09:00:00|"
    header = "".join(field + "|" for field in header.split("|")[:-1] if not field.startswith(tag + "="))
    assert venue.feed(framed(header + ORDER)) == [
        MessageRejected(
            msg_seq_num=2,
            msg_type=b"D",
            reason=1,
            tag=tag.encode(),
            text="REQUIRED_TAG_MISSING: a required tag is missing",
        )
    ]
    assert venue.numbers() == (3, 3)


@pytest.mark.parametrize("header", ["", "34=x|", "34=-2|", "34=1234567890123456789|"])
def test_missing_seq_num_ends_session(venue: Venue, header: str) -> None:
    venue.log_on()
    assert venue.feed(framed(f"35=D|49=CL1|56=XCHG|{header}52=20260105-09:00:00|{ORDER}")) == []
    assert venue.take() == [sent("5", 2, "58=MSG_SEQ_NUM_MISSING: MsgSeqNum(34) is missing or invalid|")]
    assert (venue.session.close_expected, venue.numbers()) == (True, (2, 3))


@pytest.mark.parametrize(
    ("body", "reason", "tag", "text"),
    [
        ("1=|" + ORDER, 4, "1", "TAG_WITHOUT_VALUE: a tag has no value"),
        (ORDER + "38=1000|", 13, "38", "TAG_REPEATED: a tag appears more than once"),
        (ORDER + "34=3|", 13, "34", "TAG_REPEATED: a tag appears more than once"),
        (ORDER + "10=000|", 14, "10", "TAG_OUT_OF_ORDER: tag is out of the required order"),
        (ORDER + "369=1|", 14, "369", "TAG_OUT_OF_ORDER: tag is out of the required order"),
        (ORDER + "038=1|", 0, "038", "INVALID_TAG_NUMBER: no such tag in this FIX version"),
        (
            ORDER + "453=2|448=A|",
            16,
            "453",
            "GROUP_COUNT_MISMATCH: incorrect NumInGroup count for repeating group",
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
            "INCORRECT_DATA_FORMAT: incorrect data format for value (not the length of the data)",
        ),
    ],
)
def test_invalid_order_gets_one_reject_and_consumes_its_seq_num(
    venue: Venue, body: str, reason: int, tag: str, text: str
) -> None:
    venue.log_on()
    assert venue.feed(from_client("D", 2, body) + from_client("D", 3, ORDER)) == [
        MessageRejected(msg_seq_num=2, msg_type=b"D", reason=reason, tag=tag.encode(), text=text),
        order(3),
    ]
    assert venue.take() == [sent("3", 2, f"45=2|371={tag}|372=D|373={reason}|58={text}|")]
    assert venue.numbers() == (4, 3)


def test_data_field_content_is_not_parsed_as_fields(venue: Venue) -> None:
    venue.log_on()
    (event,) = venue.feed(from_client("D", 2, ORDER + "354=8|355=a|38=999|58=x|"))
    assert isinstance(event, ApplicationMessage)
    assert (event.fields[b"38"], event.fields[b"355"], event.fields[b"58"]) == (b"10", soh("a|38=999"), b"x")


def test_non_ascii_bytes_pass_through(venue: Venue) -> None:
    venue.log_on()
    for number, value in ((2, b"l\x92ordre"), (3, "10 \u20ac".encode())):
        body = f"35=D|49=CL1|56=XCHG|34={number}|52=20260105-09:00:00|{ORDER}58={value.decode('latin-1')}|"
        (event,) = venue.feed(framed(body))
        assert isinstance(event, ApplicationMessage)
        assert event.fields[b"58"] == value
        venue.session.send_stored(b"8", b"58=" + value + b"\x01", at(0))
        assert venue.take() == [sent("8", number, f"58={value.decode('latin-1')}|")]


def test_a_second_msg_type_is_garbled_ignored_and_counted(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(from_client("D", 2, ORDER + "35=F|") + from_client("D", 2, ORDER)) == [order(2)]
    assert (venue.take(), venue.session._receiver.garbled, venue.numbers()) == ([], 1, (3, 2))


def test_too_many_garbled_messages_cause_logout(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(b"8=FIX.4.4\x019=x\x01" * 10 + from_client("D", 2, ORDER)) == [order(2)]
    assert venue.feed(from_client("D", 3, ORDER + "35=F|") + from_client("D", 3, ORDER)) == []
    assert venue.take() == [sent("5", 2, "58=TOO_MANY_GARBLED: more than 10 messages were garbled|")]
    assert (venue.session.close_expected, venue.numbers()) == (True, (3, 3))


def test_oversized_message_causes_logout(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(from_client("B", 2, "95=1048576|96=" + "x" * 1_048_576 + "|")) == []
    assert venue.take() == [sent("5", 2, "58=MESSAGE_TOO_LONG: a message is longer than 65536 bytes|")]
    assert venue.session.close_expected


def test_known_types_get_a_business_reject_and_unknown_ones_a_reject(venue: Venue) -> None:
    venue.log_on()
    unsupported = sorted(APPLICATION_MSG_TYPES[Version.FIX_4_4] - ORDER_ENTRY - {b"j"})
    for number, msg_type in enumerate(unsupported, 2):
        assert venue.feed(from_client(msg_type.decode(), number, "262=M1|269=0|269=1|")) == []
    reason = "UNSUPPORTED_MESSAGE_TYPE: MsgType(35) is not supported on this session"
    references = {b"V": "379=M1|"}
    assert venue.take() == [
        sent("j", number, f"45={number}|372={msg_type.decode()}|{references.get(msg_type, '')}380=3|58={reason}|")
        for number, msg_type in enumerate(unsupported, 2)
    ]
    following, invalid = len(unsupported) + 2, "INVALID_MSG_TYPE: no such MsgType(35) in this FIX version"
    for number, msg_type in enumerate(["Z9", "x1", "ZZZZZZZZZ", "\xe9"], following):
        assert venue.feed(from_client(msg_type, number)) == [
            MessageRejected(msg_seq_num=number, msg_type=msg_type.encode("latin-1"), reason=11, tag=None, text=invalid)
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
        MessageRejected(msg_seq_num=2, msg_type=b"", reason=4, tag=b"35", text="TAG_WITHOUT_VALUE: a tag has no value")
    ]
    assert venue.take() == [sent("3", 2, "45=2|371=35|373=4|58=TAG_WITHOUT_VALUE: a tag has no value|")]


def test_inbound_rejects_get_no_reply(venue: Venue) -> None:
    venue.log_on()
    for number, msg_type in ((2, "3"), (3, "j")):
        (event,) = venue.feed(from_client(msg_type, number, "45=1|58=why|"))
        assert isinstance(event, RejectReceived)
        assert (event.msg_seq_num, event.fields[b"58"]) == (number, b"why")
    assert (venue.take(), venue.numbers()) == ([], (4, 2))


def test_driver_can_send_reject(venue: Venue) -> None:
    venue.log_on()
    venue.session.reject(2, {b"35": b"D"}, SessionRejectReason.VALUE_INCORRECT, b"54", "a\x01b", at(0))
    wrong = "VALUE_INCORRECT: value is incorrect for this tag (a b)"
    assert venue.take() == [sent("3", 2, f"45=2|371=54|372=D|373=5|58={wrong}|")]


# --- sequence numbers


def test_low_seq_num_logout_names_expected_and_received(venue: Venue) -> None:
    venue.log_on()
    venue.feed(b"".join(from_client("0", number) for number in range(2, 20)))
    assert venue.feed(from_client("D", 12, ORDER) + from_client("D", 20, ORDER)) == []
    assert venue.take() == [sent("5", 2, "58=MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 20 but received 12|")]
    assert (venue.session.close_expected, venue.numbers()) == (True, (20, 3))


def test_poss_dup_with_low_seq_num_is_ignored(venue: Venue) -> None:
    venue.log_on()
    venue.feed(from_client("D", 2, ORDER))
    assert venue.feed(from_client("D", 2, "43=Y|122=20260105-09:00:00|" + ORDER)) == []
    assert venue.feed(from_client("D", 2, "43=Y|122=20260105-08:00:00|" + ORDER)) == []
    assert (venue.take(), venue.numbers(), venue.session.close_expected) == ([], (3, 2), False)


def test_poss_dup_requires_valid_orig_sending_time(venue: Venue) -> None:
    venue.log_on()
    venue.feed(from_client("D", 2, ORDER))
    missing = "REQUIRED_TAG_MISSING: a required tag is missing"
    malformed = "INCORRECT_DATA_FORMAT: incorrect data format for value"
    malformed += " (tag 122 is x; expected YYYYMMDD-HH:MM:SS[.sss])"
    later = "SENDING_TIME_ACCURACY: SendingTime(52) is too far from the venue's clock, or before OrigSendingTime(122)"
    assert venue.feed(from_client("D", 2, "43=Y|" + ORDER)) == [
        MessageRejected(msg_seq_num=2, msg_type=b"D", reason=1, tag=b"122", text=missing)
    ]
    assert venue.feed(from_client("D", 2, "43=Y|122=x|" + ORDER)) == [
        MessageRejected(msg_seq_num=2, msg_type=b"D", reason=6, tag=b"122", text=malformed)
    ]
    assert venue.take() == [
        sent("3", 2, f"45=2|371=122|372=D|373=1|58={missing}|"),
        sent("3", 3, f"45=2|371=122|372=D|373=6|58={malformed}|"),
    ]
    assert not venue.session.close_expected
    assert venue.feed(from_client("D", 2, "43=Y|122=20260105-09:00:01|" + ORDER)) == [
        MessageRejected(msg_seq_num=2, msg_type=b"D", reason=10, tag=None, text=later)
    ]
    assert venue.take() == [
        sent("3", 4, f"45=2|372=D|373=10|58={later}|"),
        sent("5", 5),
    ]
    assert (venue.session.close_expected, venue.numbers()) == (True, (3, 6))


def test_poss_dup_with_new_seq_num_is_processed(venue: Venue) -> None:
    venue.log_on()
    body = "43=Y|122=20260105-08:59:00|" + ORDER
    assert venue.feed(from_client("D", 2, body)) == [order(2, body)]
    assert venue.feed(from_client("D", 3, "43=N|" + ORDER)) == [order(3, "43=N|" + ORDER)]
    wrong = "VALUE_INCORRECT: value is incorrect for this tag (neither Y nor N)"
    assert venue.feed(from_client("D", 4, "43=X|" + ORDER)) == [
        MessageRejected(msg_seq_num=4, msg_type=b"D", reason=5, tag=b"43", text=wrong)
    ]


def test_resend_header_tags_may_follow_the_body(venue: Venue) -> None:
    venue.log_on()
    body = ORDER + "43=Y|122=20260105-08:59:00|97=Y|"
    assert venue.feed(from_client("D", 2, body) + from_client("D", 2, body)) == [order(2, body)]
    assert (venue.take(), venue.numbers()) == ([], (3, 2))


def test_sequence_resets_with_low_seq_nums(venue: Venue) -> None:
    venue.log_on()
    venue.feed(b"".join(from_client("0", number) for number in range(2, 20)))
    assert venue.numbers() == (20, 2)
    assert venue.feed(from_client("4", 12, "43=Y|122=20260105-09:00:00|123=Y|36=18|")) == []
    assert venue.feed(from_client("4", 12, "43=Y|123=Y|36=18|")) == []
    assert (venue.take(), venue.numbers()) == ([], (20, 2))
    assert venue.feed(from_client("4", 1, "36=50|")) == [ExpectedSeqNumAdvanced(20, 50)]
    assert venue.feed(from_client("4", 1, "123=N|36=50|")) == []
    assert (venue.take(), venue.numbers()) == ([], (50, 2))
    lower = "VALUE_INCORRECT: value is incorrect for this tag (30 is below the expected 50)"
    assert venue.feed(from_client("4", 50, "36=30|")) == [
        MessageRejected(msg_seq_num=50, msg_type=b"4", reason=5, tag=None, text=lower)
    ]
    assert venue.take() == [sent("3", 2, f"45=50|372=4|373=5|58={lower}|")]
    assert venue.numbers() == (50, 3)
    assert venue.feed(from_client("4", 12, "123=Y|36=18|")) == []
    assert venue.take() == [sent("5", 3, "58=MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 50 but received 12|")]
    assert venue.session.close_expected


@pytest.mark.parametrize(
    ("body", "reason", "tag", "text", "next_in"),
    [
        ("123=Y|36=2|", 5, "36", "VALUE_INCORRECT: value is incorrect for this tag (2 is not above MsgSeqNum 2)", 3),
        ("123=Y|36=1|", 5, "36", "VALUE_INCORRECT: value is incorrect for this tag (1 is not above MsgSeqNum 2)", 3),
        (
            "123=Y|36=x|",
            6,
            "36",
            "INCORRECT_DATA_FORMAT: incorrect data format for value (tag 36 is x; expected SEQNUM)",
            3,
        ),
        ("123=Y|", 1, "36", "REQUIRED_TAG_MISSING: a required tag is missing", 3),
        ("123=X|36=9|", 5, "123", "VALUE_INCORRECT: value is incorrect for this tag (neither Y nor N)", 3),
        (
            "36=x|",
            6,
            "36",
            "INCORRECT_DATA_FORMAT: incorrect data format for value (tag 36 is x; expected SEQNUM)",
            2,
        ),
        ("123=N|", 1, "36", "REQUIRED_TAG_MISSING: a required tag is missing", 2),
        ("36=|", 4, "36", "TAG_WITHOUT_VALUE: a tag has no value", 2),
    ],
)
def test_invalid_sequence_reset_is_rejected(
    venue: Venue, body: str, reason: int, tag: str, text: str, next_in: int
) -> None:
    venue.log_on()
    assert venue.feed(from_client("4", 2, body)) == [
        MessageRejected(msg_seq_num=2, msg_type=b"4", reason=reason, tag=tag.encode(), text=text)
    ]
    assert venue.take() == [sent("3", 2, f"45=2|371={tag}|372=4|373={reason}|58={text}|")]
    assert venue.numbers() == (next_in, 3)


def test_reset_mode_is_rejected_unless_enabled() -> None:
    venue = Venue()
    venue.session = create_session(b"XCHG", b"CL1", ORDER_ENTRY, allow_sequence_reset=False)
    venue.log_on()
    content = "RESET_NOT_ALLOWED: SequenceReset-Reset is not enabled for this session"
    assert venue.feed(from_client("4", 2, "36=50|")) == [
        MessageRejected(msg_seq_num=2, msg_type=b"4", reason=99, tag=None, text=content)
    ]
    assert (venue.take(), venue.numbers()) == ([sent("3", 2, f"45=2|372=4|373=99|58={content}|")], (2, 3))


def test_unsupported_appl_ver_id_is_rejected(venue: Venue) -> None:
    venue.log_on()
    content = "UNSUPPORTED_APPL_VERSION: unsupported ApplVerID(1128) (allowed: 9)"
    assert venue.feed(from_client("D", 2, "1128=8|" + ORDER)) == [
        MessageRejected(msg_seq_num=2, msg_type=b"D", reason=18, tag=b"1128", text=content)
    ]


def test_logon_with_clock_skew_gets_logout(venue: Venue) -> None:
    assert venue.connect(from_client("A", 1, "98=0|108=30|"), 121) == []
    content = "CLOCK_TOO_FAR_OFF: SendingTime(52) is more than 120 s from the venue's clock"
    assert venue.take() == [sent("5", 1, f"58={content}|", 121)]


def test_reject_reverses_routing_fields(venue: Venue) -> None:
    venue.log_on()
    routed = "50=TRADER|57=MATCHING|115=FIRM|116=DESK|128=POOL|"
    venue.feed(from_client("D", 2, routed + ORDER.replace("40=2", "40=w")))
    content = "VALUE_INCORRECT: value is incorrect for this tag"
    content += " (tag 40 is w; expected one of 1 2 3 4 5 6 7 8 9 A B C D E F G H I J K L M P Q R S)"
    reply_routing = "57=TRADER|50=MATCHING|128=FIRM|129=DESK|115=POOL|"
    assert venue.take() == [sent("3", 2, f"{reply_routing}45=2|371=40|372=D|373=5|58={content}|")]


# --- liveness


def test_heartbeats_carry_current_sending_time(venue: Venue) -> None:
    venue.log_on(30)
    for number in range(10):
        now = 30 * (number + 1)
        venue.feed(from_client("0", number + 2, "", now - 1), now - 1)
        assert venue.session.next_deadline == at(now).monotonic
        venue.on_time(now - 0.001)
        assert venue.take() == []
        venue.on_time(now)
        assert venue.take() == [sent("0", number + 2, "", now)]


def test_silent_peer_gets_test_request_then_disconnect(venue: Venue) -> None:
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


def test_any_complete_frame_restarts_inbound_timer(venue: Venue) -> None:
    venue.log_on(10)
    for number, now in ((50, 11), (60, 22), (2, 33)):  # out of sequence, and a duplicate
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


def test_peer_does_not_time_out_while_reading_is_paused(venue: Venue) -> None:
    venue.log_on(10)
    for now in (12, 24, 36, 48, 60):
        venue.session.on_input_held(at(now).monotonic, at(now))
        venue.on_time(now)
        assert "35=1" not in "".join(venue.take()), now
    assert not venue.session.close_expected
    venue.on_time(72)
    assert "35=1" in "".join(venue.take())


def test_test_request_reply_restarts_inbound_timer(venue: Venue) -> None:
    venue.log_on(10)
    venue.on_time(12)
    venue.feed(from_client("0", 2, "112=TEST-1|", 13), 13)
    venue.take()
    venue.on_time(24.9)
    assert venue.take() == [sent("0", 3, "", 24.9)]
    venue.on_time(25)
    assert venue.take() == [sent("1", 4, "112=TEST|", 25)]


def test_wall_clock_step_does_not_affect_timers() -> None:
    venue = Venue()
    venue.log_on(10)
    stepped = Instant(at(5).monotonic, at(3_605).wall)
    venue.session.on_time(stepped)
    assert venue.session.data_to_send() == b""
    assert venue.session.next_deadline == at(10).monotonic


def test_a_test_request_is_answered_with_its_id(venue: Venue) -> None:
    venue.log_on()
    venue.feed(from_client("1", 2, "112=\u00e9 = 1|"))
    assert venue.take() == [sent("0", 2, "112=\u00e9 = 1|")]


# --- logout


def test_logout_waits_for_reply_before_closing(venue: Venue) -> None:
    venue.log_on()
    venue.session.logout(with_text("VENUE_STOPS"), at(1))
    assert venue.take() == [sent("5", 2, "58=VENUE_STOPS|", 1)]
    assert not venue.session.established
    assert venue.session.next_deadline == at(3).monotonic
    venue.session.logout(with_text("again"), at(1))
    assert venue.take() == []
    assert venue.feed(from_client("D", 2, ORDER) + from_client("2", 3, "7=1|16=0|")) == [
        order(2),
        ResendRequested(1, 2),
    ]
    assert venue.take() == [sent("4", 1, "43=Y|122=20260105-09:00:00.000000|123=Y|36=3|")]
    assert venue.feed(from_client("5", 4) + from_client("D", 5, ORDER)) == [LoggedOut(b"")]
    assert (venue.take(), venue.session.close_expected) == ([], True)
    assert venue.numbers() == (5, 3)


def test_unanswered_logout_times_out(venue: Venue) -> None:
    venue.log_on()
    venue.session.logout(None, at(1))
    assert venue.take() == [sent("5", 2, "", 1)]
    venue.on_time(11)
    assert (venue.take(), venue.session.close_reason) == ([], "Logout not completed in time")


def test_logon_instead_of_logout_reply_closes_connection(venue: Venue) -> None:
    venue.log_on()
    venue.session.logout(None, at(1))
    assert venue.feed(from_client("A", 1, "98=0|108=30|141=Y|", 1), 1) == []
    assert venue.take() == [sent("5", 2, "", 1)]
    reason = "LOGON_AFTER_LOGOUT: received a Logon while waiting for the Logout reply"
    assert (venue.session.close_reason, dict(venue.session.rejections)) == (reason, {"LOGON_AFTER_LOGOUT": 1})


def test_input_after_peer_logout_is_ignored(venue: Venue) -> None:
    venue.log_on()
    stream = from_client("5", 2) + from_client("D", 3, ORDER) + framed("35=D|35=F|")
    assert venue.feed(stream) == [LoggedOut(b"")]
    assert (venue.take(), venue.numbers()) == ([sent("5", 2)], (3, 3))


def test_logout_with_high_seq_num_defers_gap_to_next_logon(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(from_client("5", 4)) == [LoggedOut(b"")]
    assert (venue.take(), venue.numbers()) == ([sent("5", 2)], (2, 3))
    venue.session.disconnected()
    venue.connect(from_client("A", 5, "98=0|108=30|"))
    assert venue.take() == [sent("A", 3, "98=0|108=30|"), sent("2", 4, "7=2|16=0|")]


def test_logout_during_pending_logon_closes_silently(venue: Venue) -> None:
    connection = UnidentifiedConnection(VENUE_DICTIONARIES, venue.limits, at(0))
    logon = connection.receive(from_client("A", 1, "98=0|108=30|141=Y|"), at(0))
    assert logon is not None
    venue.session.connect(connection, logon, at(0))
    venue.session.logout(with_text("VENUE_STOPS"), at(0))
    assert (venue.take(), venue.session.close_expected) == ([], True)


# --- reconnects and acknowledgements


def test_messages_sent_while_disconnected_can_be_resent(venue: Venue) -> None:
    venue.log_on()
    venue.session.disconnected()
    assert venue.session.next_deadline is None
    assert [venue.session.send_stored(b"8", REPORT, at(0)) for n in (41, 42)] == [2, 3]
    assert venue.take() == []
    assert venue.connect(from_client("A", 2, "98=0|108=30|", 9), 9) == [LoggedOn(7, False, 30, 0)]
    assert venue.take() == [sent("A", 4, "98=0|108=30|", 9)]
    assert venue.feed(from_client("2", 3, "7=2|16=3|", 9), 9) == [ResendRequested(2, 3)]
    for item in venue.pending():
        assert venue.resend(item, at(9))
    assert venue.take() == [
        sent("8", number, "43=Y|122=20260105-09:00:00.000000|" + text(REPORT), 9) for number in (2, 3)
    ]


def test_reset_reports_sent_messages_as_unacked(venue: Venue) -> None:
    venue.log_on()
    venue.session.send_stored(b"8", REPORT, at(0))
    venue.take()
    venue.session.send_stored(b"8", REPORT, at(0))  # encoded but never written
    venue.session.disconnected()
    venue.session.send_stored(b"8", REPORT, at(0))
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|")) == [LoggedOn(8, True, 30, 0)]
    assert venue.take() == [sent("A", 1, "98=0|108=30|141=Y|")]
    assert venue.numbers() == (2, 2)
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|")) == [LoggedOn(9, True, 30, 0)]


def test_mid_session_reset_reports_sent_messages_as_unacked(venue: Venue) -> None:
    venue.log_on()
    for _ in range(5):
        venue.session.send_stored(b"8", REPORT, at(0))
    venue.take()
    connection_reset = from_client("A", 1, "98=0|108=30|141=Y|")
    assert venue.session.receive(connection_reset, at(0)) == [ResetReceived()]
    assert venue.session.accept_logon(at(0)) == [LoggedOn(8, True, 30, 0)]
    venue.session.send_stored(b"8", REPORT, at(0))
    venue.session.disconnected()
    assert venue.connect(connection_reset) == [LoggedOn(9, True, 30, 0)]


def test_periodic_test_request_obtains_acknowledgement(venue: Venue) -> None:
    venue.log_on(10)
    for second in range(0, 9, 2):
        venue.session.send_transient(b"8", REPORT, at(second))
        venue.feed(from_client("0", 2 + second // 2, "", second), second)
    venue.take()
    assert venue.session.next_deadline == at(10).monotonic
    venue.on_time(10)
    assert venue.take() == [sent("1", 7, "112=TEST-1|", 10)]
    venue.session.send_stored(b"8", REPORT, at(11))
    venue.feed(from_client("0", 7, "112=TEST-1|", 11), 11)
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|", 11), 11) == [LoggedOn(8, True, 30, 7)]


def test_reply_to_an_earlier_test_request_acknowledges_what_preceded_it(venue: Venue) -> None:
    venue.log_on(10)
    for second in (0, 10):
        venue.session.send_stored(b"8", REPORT, at(second))
        venue.feed(from_client("0", 2 + second // 10, "", second + 9), second + 9)
        venue.on_time(second + 10)
    assert venue.take()[-1] == sent("1", 5, "112=TEST-2|", 20)
    venue.feed(from_client("0", 4, "112=TEST-1|", 21), 21)
    assert venue.session.acked_seq_num == 3


@pytest.mark.parametrize("content", ["112=TEST-2|", "112=TEST-0|", "112=TEST-|", "112=mine|", "", "369=4|", "369=x|"])
def test_unrelated_heartbeat_is_not_an_acknowledgement(venue: Venue, content: str) -> None:
    venue.log_on()
    venue.session.send_stored(b"8", REPORT, at(0))
    venue.on_time(30)
    venue.feed(from_client("0", 2, content, 30), 30)
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|")) == [LoggedOn(8, True, 30, 0)]


def test_last_msg_seq_num_processed_acknowledges_messages(venue: Venue) -> None:
    venue.log_on()
    for _ in (40, 41, 42):
        venue.session.send_stored(b"8", REPORT, at(0))
    venue.feed(from_client("5", 2, "369=3|"))
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|")) == [LoggedOn(8, True, 30, 3)]


@pytest.mark.parametrize(("content", "acked_seq_num"), [("369=3|", 3), ("789=4|", 3), ("789=5|", 4), ("789=1|", 0)])
def test_logon_can_acknowledge_messages(venue: Venue, content: str, acked_seq_num: int) -> None:
    venue.log_on()
    for _ in (40, 41, 42):
        venue.session.send_stored(b"8", REPORT, at(0))
    venue.session.disconnected()
    assert venue.connect(from_client("A", 2, f"{content}98=0|108=30|"))[0] == LoggedOn(7, False, 30, 0)
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|")) == [LoggedOn(8, True, 30, acked_seq_num)]


def test_next_expected_seq_num_replaces_resend_requests(venue: Venue) -> None:
    venue.log_on()
    for _ in range(3):
        venue.session.send_stored(b"8", REPORT, at(0))
    venue.take()
    venue.session.disconnected()
    assert venue.connect(from_client("A", 5, "98=0|108=30|789=3|")) == [
        LoggedOn(7, False, 30, 0), ResendRequested(3, 5),
    ]  # fmt: skip
    assert venue.take() == [sent("A", 5, "98=0|108=30|789=2|")]
    for item in venue.pending():
        venue.resend(item, at(0))
    dup = "43=Y|122=20260105-09:00:00.000000|"
    assert venue.take() == [
        sent("8", 3, dup + text(REPORT)), sent("8", 4, dup + text(REPORT)), sent("4", 5, f"{dup}123=Y|36=6|"),
    ]  # fmt: skip
    assert venue.feed(from_client("4", 2, "43=Y|123=Y|36=6|")) == []
    assert (venue.take(), venue.numbers()) == ([], (6, 6))


def test_resend_request_is_sent_if_peer_ignores_next_expected_seq_num(venue: Venue) -> None:
    venue.log_on()
    venue.session.disconnected()
    assert venue.connect(from_client("A", 5, "98=0|108=30|789=2|")) == [LoggedOn(7, False, 30, 0)]
    venue.take()
    venue.on_time(0.9)
    assert (venue.take(), venue.session.requested_until) == ([], 0)
    venue.on_time(1)
    assert (venue.take(), venue.session.requested_until) == ([sent("2", 3, "7=2|16=0|", 1)], 4)


def test_next_expected_seq_num_too_high_is_rejected(venue: Venue) -> None:
    venue.log_on()
    venue.session.disconnected()
    assert venue.connect(from_client("A", 2, "98=0|108=30|789=3|")) == []
    reason = "NEXT_EXPECTED_TOO_HIGH: the next MsgSeqNum is 2, but NextExpectedMsgSeqNum(789) is 3"
    assert venue.take() == [sent("5", 2, f"58={reason}|")]


def test_logout_can_acknowledge_messages(venue: Venue) -> None:
    venue.log_on()
    venue.take()
    venue.session.logout(None, at(1), acknowledge=True)
    assert venue.take() == [sent("5", 2, "369=1|", 1)]


def test_first_resend_request_acknowledges_earlier_messages(venue: Venue) -> None:
    """A peer may request each gap separately, so a later request does not acknowledge an earlier range."""
    venue.log_on()
    for _ in range(40, 50):
        venue.session.send_stored(b"8", REPORT, at(0))
    venue.feed(from_client("2", 2, "7=4|16=5|") + from_client("2", 3, "7=8|16=0|"))
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|")) == [LoggedOn(8, True, 30, 3)]


def test_test_request_reply_during_resend_is_not_an_acknowledgement(venue: Venue) -> None:
    """A new TestRequest follows one heartbeat interval after the resend. Its reply acknowledges all messages."""
    venue.log_on(10)
    for _ in (40, 41):
        venue.session.send_stored(b"8", REPORT, at(0))
    venue.on_time(10)
    venue.feed(from_client("2", 2, "7=2|16=0|", 10) + from_client("0", 3, "112=TEST-1|", 10), 10)
    for item in venue.pending():
        venue.feed(from_client("0", venue.session.next_in, "", 20), 20)
        venue.on_time(20)
        venue.resend(item, at(20))
    venue.take()
    venue.feed(from_client("0", venue.session.next_in, "", 30), 30)
    venue.on_time(30)
    assert venue.take() == [sent("1", venue.session.next_out - 1, "112=TEST-2|", 30)]
    assert venue.session.acked_seq_num == 1
    venue.feed(from_client("0", venue.session.next_in, "112=TEST-2|", 30), 30)
    assert venue.session.acked_seq_num == venue.session.next_out - 1


def test_test_request_from_before_reset_acknowledges_no_new_messages(venue: Venue) -> None:
    venue.log_on()
    venue.session.send_stored(b"8", REPORT, at(0))
    venue.on_time(30)
    venue.feed(from_client("A", 1, "98=0|108=30|141=Y|", 30), 30)
    for _ in (40, 41, 42):
        venue.session.send_stored(b"8", REPORT, at(30))
    venue.feed(from_client("0", 2, "112=TEST-1|", 30), 30)
    venue.session.disconnected()
    assert venue.connect(from_client("A", 1, "98=0|108=30|141=Y|", 30), 30) == [LoggedOn(9, True, 30, 0)]


def test_connection_state_does_not_survive_reconnect(venue: Venue) -> None:
    venue.log_on()
    venue.session.send_stored(b"8", REPORT, at(0))
    venue.take()
    venue.feed(from_client("D", 5, ORDER) + from_client("2", 6, "7=1|16=0|") + from_client("D", 7, ORDER)[:50])
    venue.session.send_stored(b"8", REPORT, at(0))
    (item,) = venue.pending()[:1]
    venue.wrote = b""
    venue.session.disconnected()
    assert venue.connect(from_client("A", 2, "98=0|108=30|")) == [LoggedOn(7, False, 30, 0)]
    assert not venue.session.resending
    assert not venue.resend(item, at(0))
    assert venue.take() == [sent("A", 5, "98=0|108=30|")]
    assert venue.feed(from_client("D", 3, ORDER)) == [order(3)]
    assert venue.pending()[:1] == []


def test_session_uses_configured_limits() -> None:
    session = create_session(b"XCHG", b"CL1", ORDER_ENTRY, limits=Limits(logon_timeout_s=2, sending_time_skew_s=5))
    connection = UnidentifiedConnection(VENUE_DICTIONARIES, Limits(logon_timeout_s=2), at(0))
    logon = connection.receive(from_client("A", 1, "98=0|108=30|141=Y|"), at(0))
    assert logon is not None
    session.connect(connection, logon, at(0))
    assert session.next_deadline == at(2).monotonic
    session.accept_logon(at(0))
    session.receive(from_client("0", 2, "", 0.9), at(5.9))
    assert not session.close_expected
    session.receive(from_client("0", 3, "", 11), at(5.9))
    assert session.close_expected


def test_all_frames_have_correct_body_length_and_checksum(venue: Venue) -> None:
    venue.log_on()
    for number in range(2, 1_002):
        venue.session.send_stored(b"8", b"58=%b\x01" % (b"x" * (number % 600)), at(number / 1_000))
    wrote = venue.session.data_to_send()
    assert frames(wrote) == [
        text(from_venue("8", number, f"58={'x' * (number % 600)}|", number / 1_000)) for number in range(2, 1_002)
    ]


def test_session_messages_pass_quickfix_validation(dictionary: quickfix.DataDictionary) -> None:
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
    venue.session.logout(with_text("bye"), at(0))
    wrote += venue.take()
    assert {frame.split("|")[2][3:] for frame in wrote} == set("A0124j35")
    for frame in wrote:
        validate_frame(soh(frame), dictionary)

"""Tests that a connection either identifies its session with a Logon or is closed without a reply."""

import pytest

from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.events import LogonReceived
from gateway.fix.session.handshake import UnidentifiedConnection
from gateway.fix.session.settings import DEFAULT_LIMITS, Limits
from gateway.messages.dictionary.inbound import VENUE_DICTIONARIES
from tests.kit.wire import ORDER, at, framed, from_client, soh

LOGON = from_client("A", 1, "98=0|108=30|141=Y|553=u1|554=secret|")


def read(data: bytes, piece: int, limits: Limits = DEFAULT_LIMITS) -> tuple[LogonReceived | None, str]:
    connection = UnidentifiedConnection(VENUE_DICTIONARIES, limits, at(0))
    step = piece or len(data)
    for begin in range(0, len(data), step):
        logon = connection.receive(data[begin : begin + step], at(0))
        if logon is not None:
            return logon, connection.close_reason.text if connection.close_reason else ""
    return None, connection.close_reason.text if connection.close_reason else ""


NO_LOGON = "NO_LOGON: the first message is not a valid Logon "
GARBLED = NO_LOGON + "(the input does not begin with 8=FIX)"
BAD_TIME = "(SendingTime(52) is 20260104-08:59:59, but must be the current time in UTC, as YYYYMMDD-HH:MM:SS)"


@pytest.fixture(params=[0, 1, 30])
def piece(request: pytest.FixtureRequest) -> int:
    return int(request.param)


def test_logon_identifies_session(piece: int) -> None:
    logon, reason = read(LOGON + from_client("D", 2, ORDER), piece)
    assert logon is not None
    assert logon[:7] == (b"FIX.4.4", b"CL1", b"XCHG", b"u1", b"secret", 1, True)
    assert (logon.fields[b"108"], reason) == (b"30", "")
    logon, _ = read(from_client("A", 7, "98=0|108=30|"), piece)
    assert logon is not None
    assert logon[:7] == (b"FIX.4.4", b"CL1", b"XCHG", None, None, 7, False)


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (from_client("D", 1, ORDER), NO_LOGON + "(MsgType(35) is D, but must be A)"),
        (from_client("5", 1), NO_LOGON + "(MsgType(35) is 5, but must be A)"),
        (framed("35=A|49=CL1|56=XCHG|34=1|52=20260105-09:00:00|98=0|108=30|", "FIX.3.9"),
         NO_LOGON + "(BeginString(8) is FIX.3.9, but must be one of FIX.4.2, FIX.4.4, FIXT.1.1)"),
        (framed("35=A|49=CL1|56=XCHG|34=1|52=20260105-09:00:00|98=0|108=30|", "FIXT.1.1"),
         NO_LOGON + "(no DefaultApplVerID(1137))"),
        (from_client("A", 1, "98=0|98=0|"), NO_LOGON + "(TAG_REPEATED, tag 98)"),
        (from_client("A", 1, "98=0|554=|"), NO_LOGON + "(TAG_WITHOUT_VALUE, tag 554)"),
        (framed("35=A|56=XCHG|34=1|52=20260105-09:00:00|"),
         NO_LOGON + "(it lacks SenderCompID(49))"),
        (framed("35=A|49=CL1|34=1|52=20260105-09:00:00|"),
         NO_LOGON + "(it lacks TargetCompID(56))"),
        (framed("35=A|49=CL1|56=XCHG|52=20260105-09:00:00|"),
         NO_LOGON + "(it lacks MsgSeqNum(34))"),
        (from_client("A", 0), NO_LOGON + "(MsgSeqNum(34) is 0, but must be 1 or more)"),
        (framed("35=A|49=CL1|56=XCHG|34=1|"),
         NO_LOGON + "(it lacks SendingTime(52))"),
        (framed("35=A|49=CL1|56=XCHG|34=1|52=20260104-08:59:59|"), NO_LOGON + BAD_TIME),
        (soh("8=FIX.4.4|9=99999|"), "MESSAGE_TOO_LONG: a message is longer than 65536 bytes"),
        (soh("8=FIX.4.4|9=x|") * 11 + LOGON, NO_LOGON + "(BodyLength(9) is not a number)"),
        (soh("8=FIX.4.4|9=x|"), NO_LOGON + "(BodyLength(9) is not a number)"),
        (LOGON[:-4] + b"999\x01", NO_LOGON + "(CheckSum(10) must have three digits, from 000 to 255)"),
        (b"POST / HTTP/1.1\r\nHost: localhost:9001\r\n\r\n", GARBLED),
        (b"\n", GARBLED),
        (b"8=FIT", GARBLED),
    ],
)  # fmt: skip
def test_invalid_first_message_closes_silently(data: bytes, reason: str, piece: int) -> None:
    assert read(data, piece) == (None, reason)
    assert read(data + LOGON, piece) == (None, reason)


def test_garbage_after_a_logon_is_left_to_the_session(piece: int) -> None:
    logon, reason = read(LOGON + b"GET / HTTP/1.1\r\n\r\n", piece)
    assert (logon is not None, reason) == (True, "")


def test_connection_without_logon_times_out() -> None:
    connection = UnidentifiedConnection(VENUE_DICTIONARIES, DEFAULT_LIMITS, at(0))
    assert connection.next_deadline == at(5).monotonic
    assert connection.receive(LOGON[:-1], at(4)) is None
    connection.on_time(at(4.9))
    assert not connection.close_reason
    connection.on_time(at(5))
    text = "LOGON_OVERDUE: no Logon within 5 s (CheckSum(10) must end with SOH, the byte 0x01, after its three digits)"
    assert connection.close_reason == (SessionRejectReason.LOGON_OVERDUE, text)
    assert connection.receive(LOGON[-1:], at(6)) is None

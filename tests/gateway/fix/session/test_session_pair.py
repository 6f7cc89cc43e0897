"""Tests an initiator and an acceptor connected back to back."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.session.events import Event, LoggedOn, LoggedOut, RejectReceived
from gateway.fix.session.handshake import UnidentifiedConnection
from gateway.fix.session.memory_store import MemoryStore
from gateway.fix.session.session import Session
from gateway.fix.session.settings import DEFAULT_LIMITS, Limits
from gateway.fix.session.state import SequenceState
from gateway.messages.dictionary.inbound import VENUE_DICTIONARIES
from gateway.messages.venue_session import create_session
from tests.kit.wire import ORDER_ENTRY, at, framed, frames, from_venue, member_settings, soh, text, with_text

BODY = soh("11=A1|55=ABC|54=1|60=20260105-09:00:00|38=10|40=2|44=9.90|")


class Pair:
    """A member session connected to a venue session. A disconnect loses the bytes in flight."""

    def __init__(self, limits: Limits = DEFAULT_LIMITS) -> None:
        self.limits = limits
        self.member = Session(member_settings("CL1", "XCHG", frozenset({b"8", b"9", b"j"}), limits))
        self.venue = create_session(b"XCHG", b"CL1", ORDER_ENTRY, SequenceState(), limits)
        self.stores = MemoryStore(self.venue), MemoryStore(self.member)
        self.at_member: list[Event] = []
        self.at_venue: list[Event] = []
        self.wire: list[str] = []

    def connect(self, reset: bool = False, password: bytes = b"demo", seconds: float = 0) -> None:
        self.member.start(at(seconds), 10, b"CL1", password, reset)
        connection = UnidentifiedConnection(VENUE_DICTIONARIES, self.limits, at(seconds))
        logon = connection.receive(self.log(self.member.data_to_send()), at(seconds))
        assert logon is not None
        self.venue.connect(connection, logon, at(seconds))
        if logon.password == b"demo":
            self.at_venue += self.venue.accept_logon(at(seconds)) + self.venue.receive(b"", at(seconds))
        else:
            self.venue.reject_logon(with_text("LOGON_REJECTED"), at(seconds))
        self.exchange(seconds)

    def log(self, data: bytes) -> bytes:
        self.wire += frames(data)
        return data

    def exchange(self, seconds: float = 0) -> None:
        """Transfer bytes and serve resends until both sessions are idle."""
        for _ in range(50):
            to_venue, to_member = self.log(self.member.data_to_send()), self.log(self.venue.data_to_send())
            if not to_venue and not to_member:
                return
            self.at_venue += self.venue.receive(to_venue, at(seconds))
            self.at_member += self.member.receive(to_member, at(seconds))
            for store in self.stores:
                store.serve_resends(at(seconds))
        raise AssertionError("the sessions never became idle")

    def disconnect(self) -> None:
        self.member.disconnected()
        self.venue.disconnected()


def numbers(events: list[Event]) -> list[int]:
    return [event.msg_seq_num for event in events if isinstance(event, ApplicationMessage)]


def test_logon_message_exchange_and_logout() -> None:
    pair = Pair()
    pair.connect(reset=True)
    assert pair.wire == [
        text(
            framed(
                "35=A|49=CL1|56=XCHG|34=1|52=20260105-09:00:00.000000|98=0|108=10|141=Y|553=CL1|554=demo|",
            )
        ),
        text(from_venue("A", 1, "98=0|108=10|141=Y|")),
    ]
    assert pair.at_member == pair.at_venue == [LoggedOn(1, True, 10, 0)]
    pair.member.send_stored(b"D", BODY, at(0))
    pair.venue.send_stored(b"8", b"37=1\x01", at(0))
    pair.exchange()
    assert (numbers(pair.at_venue), numbers(pair.at_member)) == ([2], [2])
    pair.member.logout(with_text("bye"), at(1))
    pair.exchange(1)
    assert (pair.at_venue[-1], pair.at_member[-1]) == (LoggedOut(b"bye"), LoggedOut(b""))
    assert (pair.member.close_expected, pair.venue.close_expected) == (True, False)
    pair.disconnect()
    pair.connect(seconds=2)
    assert pair.at_member[-1] == pair.at_venue[-1] == LoggedOn(1, False, 10, 0)
    assert (pair.member.next_in, pair.venue.next_in) == (pair.venue.next_out, pair.member.next_out) == (6, 6)


def test_rejected_logon_produces_logged_out_event() -> None:
    pair = Pair()
    pair.connect(reset=True, password=b"wrong")
    assert (pair.at_member, pair.at_venue) == ([LoggedOut(b"LOGON_REJECTED")], [])
    assert (pair.member.close_reason, pair.venue.close_reason) == ("logon rejected", "LOGON_REJECTED")
    assert (pair.venue.next_in, pair.venue.next_out) == (1, 2)


def test_both_sides_recover_lost_messages_after_reconnect() -> None:
    pair = Pair()
    pair.connect(reset=True)
    for position in range(5):
        pair.member.send_stored(b"D", BODY, at(0))
        pair.venue.send_stored(b"8", b"37=%d\x01" % position, at(0))
    pair.member.data_to_send(), pair.venue.data_to_send()  # written to a dead socket
    pair.disconnect()
    pair.connect(seconds=1)
    assert numbers(pair.at_venue) == numbers(pair.at_member) == [2, 3, 4, 5, 6]
    assert pair.member.next_in == pair.venue.next_out
    assert pair.venue.next_in == pair.member.next_out
    quiet = len(pair.wire)
    pair.exchange(2)
    assert len(pair.wire) == quiet


def test_two_idle_sessions_keep_each_other_alive() -> None:
    pair = Pair()
    pair.connect(reset=True)
    for now in range(1, 120):
        pair.member.on_time(at(now))
        pair.venue.on_time(at(now))
        pair.exchange(now)
    assert not pair.member.close_expected
    assert not pair.venue.close_expected
    assert {frame.split("|")[2] for frame in pair.wire[2:]} == {"35=0"}


def test_rejects_are_delivered_as_events() -> None:
    pair = Pair()
    pair.connect(reset=True)
    pair.member.send_stored(b"D", b"11=A1\x01", at(0))
    pair.member.send_stored(b"V", b"262=M1\x01", at(0))
    pair.exchange()
    first, second = pair.at_member[1:]
    assert isinstance(first, RejectReceived)
    assert (first.fields[b"371"], first.fields[b"373"]) == (b"54", b"1")
    assert isinstance(second, ApplicationMessage)
    assert (second.msg_type, second.fields[b"380"]) == (b"j", b"3")


def feed_logon_reply(data: bytes, reset: bool = False, known: int = 1) -> tuple[list[Event], Session]:
    """Feed `data` to an initiator that has just sent its Logon. Return the events and the session."""
    member = Session(member_settings("CL1", "XCHG", frozenset({b"8"})), SequenceState(next_in=known))
    member.start(at(0), 10, reset=reset)
    member.data_to_send()
    return member.receive(data, at(0)), member


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (from_venue("8", 1, "37=1|"), "first message is not a Logon"),
        (from_venue("A", 1, "98=0|98=0|"), "first message is invalid: TAG_REPEATED: a tag appears more than once"),
        (from_venue("A", 1, "98=0|108=10|", 121), "first message has an invalid header"),
        (framed("35=A|49=OTHER|56=CL1|34=1|52=20260105-09:00:00|98=0|108=10|"), "first message has an invalid header"),
        (framed("35=A|49=XCHG|56=CL1|52=20260105-09:00:00|98=0|108=10|"), "first message has an invalid header"),
        (framed("35=A|49=XCHG|56=CL1|34=1|98=0|108=10|"), "first message has an invalid header"),
        (
            framed("35=A|49=XCHG|56=CL1|34=1|52=20260105-09:00:00|98=0|108=10|", "FIX.4.2"),
            "INCORRECT_BEGIN_STRING: BeginString(8) differs from the Logon",
        ),
        (soh("8=FIX.4.4|9=x|") * 11, "TOO_MANY_GARBLED: more than 10 messages were garbled"),
    ],
)
def test_initiator_disconnects_on_invalid_first_message(data: bytes, reason: str) -> None:
    events, member = feed_logon_reply(data)
    assert (events, member.close_reason, member.data_to_send()) == ([], reason, b"")


@pytest.mark.parametrize(
    ("body", "reset", "known", "reason"),
    [
        ("98=1|108=10|", False, 1, "INVALID_LOGON_OPTION: unsupported value (EncryptMethod(98)=1; allowed: 0)"),
        ("98=0|108=10|", False, 7, "MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 7 but received 1"),
    ],
)
def test_initiator_rejects_invalid_logon_reply_with_logout(body: str, reset: bool, known: int, reason: str) -> None:
    events, member = feed_logon_reply(from_venue("A", 1, body), reset, known)
    assert (events, member.close_reason) == ([], reason)
    assert frames(member.data_to_send()) == [
        text(framed(f"35=5|49=CL1|56=XCHG|34=2|52=20260105-09:00:00.000000|58={reason}|"))
    ]


def test_sessions_resynchronize_after_acceptor_reset() -> None:
    pair = Pair()
    pair.connect(reset=True)
    assert pair.member.send_stored(b"D", BODY, at(0)) == 2
    pair.exchange()
    pair.disconnect()
    pair.venue = create_session(b"XCHG", b"CL1", ORDER_ENTRY, SequenceState(2, old_logons_from=2))
    pair.at_member, pair.wire = [], []
    pair.connect()
    assert pair.at_member == [LoggedOn(2, True, 10, 0)]
    assert [(frame.split("|")[4:6], "|141=Y|" in frame) for frame in pair.wire] == [
        (["56=XCHG", "34=3"], False), (["56=CL1", "34=1"], True), (["56=XCHG", "34=1"], True),
    ]  # fmt: skip
    assert (pair.member.next_in, pair.member.next_out) == (pair.venue.next_out, pair.venue.next_in) == (2, 2)


def test_initiator_requests_gap_before_logon_reply() -> None:
    events, member = feed_logon_reply(from_venue("A", 4, "98=0|108=20|"))
    assert events == [LoggedOn(0, False, 20, 0)]
    assert frames(member.data_to_send()) == [
        text(framed("35=2|49=CL1|56=XCHG|34=2|52=20260105-09:00:00.000000|7=1|16=0|"))
    ]
    assert member.next_deadline == at(20).monotonic


def test_initiator_times_out_without_logon_reply() -> None:
    _, member = feed_logon_reply(b"")
    assert member.next_deadline == at(5).monotonic
    member.on_time(at(5))
    assert member.close_reason == "Logon not completed in time"


def test_initiator_can_resend_messages_sent_while_disconnected() -> None:
    member = Session(member_settings("CL1", "XCHG", frozenset({b"8"})))
    member.start(at(0), 10, reset=True)
    member.disconnected()
    assert member.send_stored(b"D", BODY, at(0)) == 2
    member.start(at(0), 10)
    member.data_to_send()
    member.receive(from_venue("A", 1, "98=0|108=10|"), at(0))
    assert member.receive(from_venue("2", 2, "7=1|16=0|"), at(0)) != []
    assert MemoryStore(member).find(*member.next_resend()[1:]) == [(2, at(0).wall, b"D", BODY)]


_STEPS = st.lists(
    st.sampled_from(["order", "report", "carry", "cut", "lose", "test", "time", "reset"]), min_size=1, max_size=40
)


@pytest.mark.long
@settings(max_examples=150)
@given(_STEPS)
def test_messages_arrive_once_and_in_order_despite_losses(steps: list[str]) -> None:
    pair, now = Pair(), 0
    sent: dict[str, list[int]] = {"order": [], "report": []}
    pair.connect(reset=True)
    for position, step in enumerate(steps):
        if step == "order":
            pair.member.send_stored(b"D", b"58=%d\x01%b" % (position, BODY), at(now))
            sent[step].append(position)
        elif step == "report":
            pair.venue.send_stored(b"8", b"58=%d\x01%b" % (position, BODY), at(now))
            sent[step].append(position)
        elif step == "carry":
            pair.exchange(now)
        elif step == "lose":
            pair.member.data_to_send()
            pair.venue.data_to_send()
        elif step == "time":
            now += 7
            pair.member.on_time(at(now))
            pair.venue.on_time(at(now))
        if step in ("cut", "lose") or pair.member.close_expected or pair.venue.close_expected:
            pair.disconnect()
            pair.connect(seconds=now)
    pair.disconnect()
    pair.connect(seconds=now)
    for events, messages in ((pair.at_venue, sent["order"]), (pair.at_member, sent["report"])):
        arrived = [int(event.fields[b"58"]) for event in events if isinstance(event, ApplicationMessage)]
        assert arrived == messages

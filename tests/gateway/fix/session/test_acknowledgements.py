"""When a client is asked to acknowledge its reports, and which of its messages are believed (decision 261)."""

import pytest

from gateway.fix.session.events import ResendRequested
from tests.kit.wire import ORDER, Venue, at, from_client, soh, split_tags, stamp, with_text

RESENT = f"43=Y|122={stamp(0)}|"


@pytest.fixture
def venue() -> Venue:
    """Provide a session that has sent the reports 2 and 3."""
    venue = Venue()
    venue.log_on()
    report(venue, 0)
    report(venue, 0)
    return venue


def report(venue: Venue, seconds: float) -> None:
    venue.session.send_stored(b"8", soh("17=E|"), at(seconds))
    venue.take()


def take(venue: Venue) -> list[str]:
    """Return the TestReqID of each new frame, or else its MsgType."""
    return [tags.get("112", tags["35"]) for tags in map(split_tags, venue.take())]


def reconnect(venue: Venue) -> None:
    venue.session.disconnected()
    venue.connect(from_client("A", 2, "98=0|108=30|"))
    assert take(venue) == ["A"]


def test_busy_client_is_asked_after_a_second_and_then_every_five(venue: Venue) -> None:
    asked_at = []
    for second in range(20):
        venue.on_time(second)
        for test_req_id in take(venue):
            asked_at.append(second)
            venue.feed(from_client("0", venue.session.next_in, f"112={test_req_id}|", second), second)
        if second < 10:
            report(venue, second)
    assert (asked_at, venue.session.has_unacked_messages) == ([1, 6, 11], False)


def test_client_that_ignores_the_request_stays_connected_and_gets_heartbeats(venue: Venue) -> None:
    sent = {}
    for second in range(100):
        if second % 35 == 34:
            venue.feed(from_client("0", venue.session.next_in, "", second), second)
        venue.on_time(second)
        if frames := take(venue):
            sent[second] = frames
    assert (sent, venue.session.established) == ({1: ["TEST-1"], 31: ["0"], 61: ["0"], 91: ["0"]}, True)


def test_client_whose_logout_is_trusted_is_asked_only_after_a_heartbeat_interval(venue: Venue) -> None:
    venue.session.trust_logout()
    sent = {}
    for second in range(33):
        report(venue, second)
        venue.on_time(second)
        if frames := take(venue):
            sent[second] = frames
    assert (sent, venue.session.trusted_seq_num) == ({30: ["TEST-1"]}, 0)
    venue.feed(from_client("5", 2, "", 33), 33)
    assert take(venue) == ["5"]
    report(venue, 33)  # it gets a number, but is not written
    assert (venue.session.trusted_seq_num, venue.session.next_out) == (38, 40)


def test_transient_messages_cause_no_early_request(venue: Venue) -> None:
    venue.feed(from_client("0", 2, "369=3|"))
    venue.session.send_transient(b"B", soh("148=N|"), at(0))
    venue.on_time(10)
    venue.feed(from_client("5", 3, "", 10), 10)
    assert take(venue) == ["B", "5"]


@pytest.mark.parametrize(("logout", "next_in"), [(2, 4), (7, 2)])
def test_answer_after_the_logouts_counts_but_an_order_does_not(venue: Venue, logout: int, next_in: int) -> None:
    venue.feed(from_client("5", logout))
    assert take(venue) == ["TEST-1", "5"]
    assert venue.feed(from_client("0", logout + 1, "112=TEST-1|") + from_client("D", logout + 2, ORDER)) == []
    assert (venue.session.acked_seq_num, venue.session.next_in, take(venue)) == (4, next_in, [])


def test_answer_after_a_late_resend_request_does_not_count(venue: Venue) -> None:
    venue.feed(from_client("5", 2) + from_client("2", 3, "7=2|16=0|") + from_client("0", 4, "112=TEST-1|"))
    assert (venue.session.acked_seq_num, venue.session.is_delivery_in_doubt) == (0, True)


def test_client_that_leaves_over_a_sequence_fault_is_not_asked(venue: Venue) -> None:
    venue.feed(from_client("5", 2, "58=MsgSeqNum too low|"))
    assert take(venue) == ["5"]


@pytest.mark.parametrize(
    ("msg_type", "body", "acked"),
    [
        ("0", "369=3|", 3),
        ("5", "369=3|", 3),
        ("4", f"{RESENT}369=3|123=Y|36=3|", 0),
        ("4", "369=3|123=Y|36=3|", 0),
        ("3", "369=3|45=3|", 0),
        ("0", "369=3|112=CLOCK-1|", 0),
        ("0", f"{RESENT}369=3|", 0),
        ("D", f"{RESENT}369=3|{ORDER}", 0),
        ("2", "369=3|7=2|16=0|", 1),
    ],
)
def test_tag_369_counts_only_where_it_cannot_be_an_echo(venue: Venue, msg_type: str, body: str, acked: int) -> None:
    venue.feed(from_client(msg_type, 2, body))
    assert (venue.session.acked_seq_num, venue.session.rejections) == (acked, {})


def test_tag_369_does_not_count_in_the_reply_to_a_logout(venue: Venue) -> None:
    venue.session.logout(with_text("VENUE_STOPS"), at(0))
    venue.feed(from_client("5", 2, "369=5|"))
    assert (take(venue), venue.session.acked_seq_num) == (["TEST-1", "5"], 0)


def test_nothing_is_acknowledged_until_a_resend_is_complete(venue: Venue) -> None:
    reconnect(venue)
    venue.feed(from_client("2", 3, "7=2|16=0|") + from_client("0", 4, "369=4|"))
    venue.on_time(36)
    assert take(venue) == ["TEST"]
    venue.store.serve_resends(at(36))
    venue.feed(from_client("0", 5, "112=TEST|", 36), 36)
    venue.on_time(37)
    assert (take(venue), venue.session.acked_seq_num) == (["8", "8", "4", "TEST-1"], 1)


def test_order_before_the_resend_request_does_not_show_that_nothing_is_missing(venue: Venue) -> None:
    reconnect(venue)
    venue.feed(from_client("D", 3, ORDER))
    venue.session.logout(with_text("VENUE_STOPS"), at(0))
    assert venue.session.is_delivery_in_doubt


def test_only_the_request_for_a_gap_at_logon_can_cross_a_reject(venue: Venue) -> None:
    reconnect(venue)
    venue.feed(from_client("Z9", 3))
    events = venue.feed(from_client("2", 4, "7=2|16=0|") + from_client("2", 5, "7=2|16=0|"))
    assert events == [ResendRequested(2, 5, has_crossed_reject=True), ResendRequested(2, 5)]


def test_client_is_not_asked_early_between_the_chunks_of_a_resend(venue: Venue) -> None:
    reconnect(venue)
    venue.feed(from_client("2", 3, "7=2|16=2|"))
    venue.store.serve_resends(at(0))
    venue.on_time(10)
    assert take(venue) == ["8"]


def test_slow_reading_extends_a_logout_by_at_most_a_minute(venue: Venue) -> None:
    venue.feed(from_client("5", 2))
    closed = []
    for second in (30, 59, 61):
        venue.session.extend_logout(at(second))
        venue.on_time(second)
        closed.append(venue.session.close_expected)
    assert closed == [False, False, True]

"""Tests gap recovery in both directions: complete resends, one ResendRequest per gap, and no deadlock."""

import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.session.events import LoggedOn, MessageRejected, ResendRequested
from gateway.fix.session.settings import Limits
from tests.kit.wire import ORDER, Venue, at, from_client, from_venue, soh, split_tags, text

DUP = "43=Y|122=20260105-09:00:00.000000|"


@pytest.fixture(params=[0, 1], ids=["whole", "byte by byte"])
def venue(request: pytest.FixtureRequest) -> Venue:
    return Venue(piece=int(request.param))


def sent(msg_type: str, number: int, body: str = "", seconds: float = 0) -> str:
    return text(from_venue(msg_type, number, body, seconds))


def report(venue: Venue, position: int, seconds: float = 0) -> None:
    venue.session.send_stored(b"8", soh(f"17=E{position}|"), at(seconds))


def serve(venue: Venue, chunk: int = 2, seconds: float = 0) -> None:
    """Serve the pending resends, as a driver does."""
    while items := venue.pending()[:chunk]:
        for item in items:
            assert venue.resend(item, at(seconds))


def orders(events: list[object]) -> list[int]:
    return [event.msg_seq_num for event in events if isinstance(event, ApplicationMessage)]


def test_gaps_on_both_sides_do_not_deadlock(venue: Venue) -> None:
    venue.log_on()
    venue.feed(b"".join(from_client("0", number) for number in range(2, 10)))
    for position in range(18):
        report(venue, position)
    venue.take()
    venue.session.disconnected()
    assert venue.numbers() == (10, 20)
    assert venue.connect(from_client("A", 15, "98=0|108=30|")) == [LoggedOn(1, False, 30, 0)]
    assert venue.feed(from_client("2", 16, "7=12|16=0|")) == [ResendRequested(12, 21)]
    serve(venue)
    assert venue.take() == [
        sent("A", 20, "98=0|108=30|"),
        sent("2", 21, "7=10|16=0|"),
        *(sent("8", number, f"{DUP}17=E{number - 2}|") for number in range(12, 20)),
        sent("4", 20, f"{DUP}123=Y|36=21|"),
        sent("4", 21, f"{DUP}123=Y|36=22|"),  # QuickFIX has queued the Logon, and ignores the first gap fill
    ]
    assert venue.feed(from_client("4", 10, "43=Y|122=20260105-09:00:00|123=Y|36=17|")) == []
    assert (venue.take(), venue.numbers()) == ([], (17, 22))
    assert orders(venue.feed(from_client("D", 17, ORDER))) == [17]


@pytest.mark.parametrize(("end_seq_no", "new_seq_no"), [(0, 6), (4, 5)])
def test_open_ended_resend_gap_fills_a_second_resend_request(venue: Venue, end_seq_no: int, new_seq_no: int) -> None:
    venue.log_on()
    report(venue, 0)
    venue.session.disconnected()
    venue.connect(from_client("A", 3, "98=0|108=30|"))
    venue.take()
    venue.feed(from_client("2", 5, f"7=2|16={end_seq_no}|"))
    venue.feed(from_client("4", 2, "43=Y|122=20260105-09:00:00|123=Y|36=4|"))
    serve(venue)
    assert venue.take() == [
        sent("2", 5, "7=4|16=0|"),
        sent("8", 2, f"{DUP}17=E0|"),
        *(sent("4", number, f"{DUP}123=Y|36={number + 1}|") for number in range(3, new_seq_no)),
    ]


def too_long(frame: bytes) -> bytes:
    """Return the frame with a BodyLength that extends into the next message."""
    return re.sub(rb"(?<=\x019=)\d+", lambda length: b"%d" % (int(length[0]) + 14), frame)


def test_unprompted_resend_after_garbled_message_is_processed_once(
    venue: Venue,
) -> None:
    """Public acceptance suites do this, and omit 43=Y from the repeated second message."""
    venue.log_on()
    first, second = from_client("D", 2, f"{ORDER}58=A|"), from_client("D", 3, f"{ORDER}58=B|", 1)
    garbled = too_long(first)
    again = first + from_client("D", 3, f"{ORDER}58=B|", 2)
    assert orders(venue.feed(garbled + second)) == []
    assert venue.session.next_deadline == at(0.2).monotonic
    assert orders(venue.feed(again)) == [2, 3]
    assert (venue.take(), venue.numbers()) == ([], (4, 2))
    venue.feed(from_client("D", 3, f"{ORDER}58=C|", 2))
    assert venue.take() == [sent("5", 2, "58=MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 4 but received 3|")]


def test_garbled_message_is_requested_after_a_delay(venue: Venue) -> None:
    venue.log_on()
    venue.feed(too_long(from_client("D", 2, ORDER)) + from_client("D", 3, ORDER))
    venue.on_time(0.1)
    assert venue.take() == []
    venue.on_time(0.2)
    assert venue.take() == [sent("2", 2, "7=2|16=0|", 0.2)]
    venue.on_time(30.1)
    assert venue.session.connected
    venue.on_time(30.2)
    assert not venue.session.established


def test_gap_is_requested_immediately_after_garbled_message_was_recovered(venue: Venue) -> None:
    venue.log_on()
    for number, (msg_type, body) in enumerate((("D", ORDER), ("0", "")), 2):
        again = from_client(msg_type, number, body)
        venue.feed(too_long(again) + again)
    assert venue.numbers() == (4, 2)
    venue.feed(from_client("D", 5, ORDER))
    assert venue.take() == [sent("2", 2, "7=4|16=0|")]


def test_gap_is_requested_immediately_after_recovery_with_learned_layout(venue: Venue) -> None:
    venue.log_on()
    for number in range(2, 8):
        venue.feed(from_client("D", number, ORDER))
    venue.feed(too_long(from_client("D", 8, ORDER)) + from_client("0", 8))
    venue.feed(from_client("D", 9, ORDER))
    venue.feed(from_client("D", 11, ORDER))
    assert venue.take() == [sent("2", 2, "7=10|16=0|")]


def test_several_garbled_messages_may_be_resent_unprompted(venue: Venue) -> None:
    venue.log_on()
    messages = [from_client("D", number, f"{ORDER}58={number}|") for number in range(2, 6)]
    venue.feed(too_long(messages[0]) + messages[1] + too_long(messages[2]) + messages[3])
    assert orders(venue.feed(b"".join(messages))) == [2, 3, 4, 5]
    assert (venue.take(), venue.numbers()) == ([], (6, 2))


def test_queued_message_skipped_by_gap_fill_is_not_processed(venue: Venue) -> None:
    venue.log_on()
    early = from_client("D", 3, ORDER)
    assert orders(venue.feed(early + from_client("4", 2, "43=Y|123=Y|36=4|"))) == []
    venue.take()
    venue.feed(early)
    assert venue.take() == [sent("5", 3, "58=MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 4 but received 3|")]


def test_gap_filled_resend_request_is_repeated(venue: Venue) -> None:
    venue.log_on()
    report(venue, 0)
    venue.take()
    venue.feed(from_client("D", 4, ORDER) + from_client("2", 5, "7=2|16=0|"))
    serve(venue)
    assert venue.take() == [
        sent("2", 3, "7=2|16=0|"),
        sent("8", 2, f"{DUP}17=E0|"),
        sent("4", 3, f"{DUP}123=Y|36=4|"),
    ]
    venue.on_time(0.9)
    assert venue.take() == []
    assert venue.session.next_deadline == at(1).monotonic
    venue.on_time(1)
    assert venue.take() == [sent("2", 4, "7=2|16=0|", 1)]
    venue.on_time(20)
    assert orders(venue.feed(from_client("4", 2, "43=Y|123=Y|36=4|", 20), 20)) == [4]
    assert (venue.take(), venue.numbers()) == ([sent("1", 5, "112=TEST-1|", 20)], (6, 6))


def test_out_of_sequence_resend_request_is_served_once(venue: Venue) -> None:
    venue.log_on()
    report(venue, 0)
    venue.take()
    assert venue.feed(from_client("2", 4, "7=1|16=0|")) == [ResendRequested(1, 2)]
    serve(venue)
    assert venue.take() == [
        sent("2", 3, "7=2|16=0|"),
        sent("4", 1, f"{DUP}123=Y|36=2|"),
        sent("8", 2, f"{DUP}17=E0|"),
        sent("4", 3, f"{DUP}123=Y|36=4|"),  # QuickFIX has answered message 3, but still waits for that number
    ]
    events = venue.feed(from_client("D", 2, DUP + ORDER) + from_client("D", 3, DUP + ORDER))
    assert orders(events) == [2, 3]
    assert (venue.take(), venue.numbers()) == ([], (5, 4))


def test_gap_fill_over_queued_messages_may_omit_poss_dup(venue: Venue) -> None:
    venue.log_on()
    report(venue, 0)
    assert orders(venue.feed(from_client("D", 2, ORDER) + from_client("0", 4) + from_client("2", 5, "7=2|16=0|"))) == [
        2
    ]
    assert orders(venue.feed(from_client("D", 3, DUP + ORDER))) == [3]
    assert venue.feed(from_client("4", 4, "123=Y|36=6|")) == []
    assert (venue.numbers(), venue.session.close_expected) == ((6, 4), False)
    assert venue.feed(from_client("4", 2, "123=Y|36=6|")) == []
    assert venue.session.close_reason == "MSG_SEQ_NUM_TOO_LOW: MsgSeqNum too low, expecting 6 but received 2"


def test_fast_path_message_closing_gap_releases_queue(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(from_client("D", 3, ORDER)) == []
    assert orders(venue.feed(from_client("D", 2, ORDER))) == [2, 3]
    assert orders(venue.feed(from_client("D", 4, ORDER))) == [4]


def test_peer_logout_aborts_resend(venue: Venue) -> None:
    venue.log_on()
    report(venue, 0)
    venue.feed(from_client("2", 2, "7=1|16=0|"))
    (item,) = venue.pending()[:1]
    venue.feed(from_client("5", 3))
    assert not venue.session.resending
    assert not venue.resend(item, at(0))


def test_resend_item_from_previous_connection_is_dropped(venue: Venue) -> None:
    venue.log_on()
    report(venue, 0)
    venue.feed(from_client("2", 2, "7=2|16=2|"))
    (old,) = venue.pending()[:1]
    venue.session.disconnected()
    venue.wrote = b""
    venue.connect(from_client("A", 3, "98=0|108=30|") + from_client("2", 4, "7=2|16=2|"))
    (new,) = venue.pending()[:1]
    venue.take()
    assert not venue.resend(old, at(0))
    assert venue.resend(new, at(0))
    assert venue.take() == [sent("8", 2, f"{DUP}17=E0|")]


def test_resend_covers_each_valid_range_in_order(venue: Venue) -> None:
    venue.log_on(10)
    report(venue, 0)
    report(venue, 1)
    venue.on_time(10)
    venue.feed(from_client("1", 2, "112=x|", 10), 10)
    assert len(venue.take()) == 4
    assert venue.numbers() == (3, 6)
    later = "43=Y|122=20260105-09:00:10.000000|"

    assert venue.feed(from_client("2", 3, "7=1|16=0|", 10), 10) == [ResendRequested(1, 5)]
    serve(venue, seconds=10)
    assert venue.take() == [
        sent("4", 1, f"{later}123=Y|36=2|", 10),
        sent("8", 2, f"{DUP}17=E0|", 10),
        sent("8", 3, f"{DUP}17=E1|", 10),
        sent("4", 4, f"{later}123=Y|36=6|", 10),
    ]
    assert venue.feed(from_client("2", 4, "7=2|16=3|", 10), 10) == [ResendRequested(2, 3)]
    serve(venue, seconds=10)
    assert venue.take() == [sent("8", 2, f"{DUP}17=E0|", 10), sent("8", 3, f"{DUP}17=E1|", 10)]
    assert venue.feed(from_client("2", 5, "7=3|16=99|", 10), 10) == [ResendRequested(3, 5)]
    serve(venue, seconds=10)
    assert venue.take() == [sent("8", 3, f"{DUP}17=E1|", 10), sent("4", 4, f"{later}123=Y|36=6|", 10)]
    assert venue.feed(from_client("2", 6, "7=4|16=5|", 10), 10) == [ResendRequested(4, 5)]
    assert venue.take() == [sent("4", 4, f"{later}123=Y|36=6|", 10)]
    assert not venue.session.resending

    above = "VALUE_INCORRECT: value is incorrect for this tag (6 is not between 1 and the last MsgSeqNum sent, 5)"
    assert venue.feed(from_client("2", 7, "7=6|16=0|", 10), 10) == [
        MessageRejected(msg_seq_num=7, msg_type=b"2", reason=5, tag=b"7", text=above)
    ]
    below = "VALUE_INCORRECT: value is incorrect for this tag (below BeginSeqNo(7))"
    assert venue.feed(from_client("2", 8, "7=4|16=2|", 10), 10) == [
        MessageRejected(msg_seq_num=8, msg_type=b"2", reason=5, tag=b"16", text=below)
    ]
    bad_begin = "INCORRECT_DATA_FORMAT: incorrect data format for value (tag 7 is x; expected SEQNUM)"
    bad_end = "INCORRECT_DATA_FORMAT: incorrect data format for value (tag 16 is -1; expected SEQNUM)"
    zero = "VALUE_INCORRECT: value is incorrect for this tag (0 is not between 1 and the last MsgSeqNum sent, 7)"
    assert venue.feed(from_client("2", 9, "7=0|16=0|", 10), 10) == [
        MessageRejected(msg_seq_num=9, msg_type=b"2", reason=5, tag=b"7", text=zero)
    ]
    assert venue.feed(from_client("2", 10, "7=x|16=0|", 10), 10) == [
        MessageRejected(msg_seq_num=10, msg_type=b"2", reason=6, tag=b"7", text=bad_begin)
    ]
    assert venue.feed(from_client("2", 11, "7=1|16=-1|", 10), 10) == [
        MessageRejected(msg_seq_num=11, msg_type=b"2", reason=6, tag=b"16", text=bad_end)
    ]
    assert venue.take() == [
        sent("3", 6, f"45=7|371=7|372=2|373=5|58={above}|", 10),
        sent("3", 7, f"45=8|371=16|372=2|373=5|58={below}|", 10),
        sent("3", 8, f"45=9|371=7|372=2|373=5|58={zero}|", 10),
        sent("3", 9, f"45=10|371=7|372=2|373=6|58={bad_begin}|", 10),
        sent("3", 10, f"45=11|371=16|372=2|373=6|58={bad_end}|", 10),
    ]
    assert venue.numbers() == (12, 11)


@pytest.mark.long
@settings(max_examples=200)
@given(
    st.lists(st.booleans(), min_size=1, max_size=30),
    st.lists(st.tuples(st.integers(1, 31), st.integers(0, 40)), min_size=1, max_size=4),
    st.integers(1, 7),
)
def test_resends_cover_ranges_without_gap_or_overlap(
    kinds: list[bool], ranges: list[tuple[int, int]], chunk: int
) -> None:
    venue = Venue()
    venue.log_on()
    applications = set()
    for application in kinds:
        if application:
            applications.add(venue.session.next_out)
            report(venue, venue.session.next_out)
        else:
            venue.feed(from_client("1", venue.session.next_in, "112=x|"))
    venue.take()
    last = venue.session.next_out - 1
    asked = [(begin, end) for begin, end in ranges if begin <= last and (end == 0 or end >= begin)]
    for begin, end in asked:
        venue.feed(from_client("2", venue.session.next_in, f"7={begin}|16={end}|"))
    serve(venue, chunk)
    answers = [split_tags(frame) for frame in venue.take()]
    for begin, end in asked:
        following = begin
        while following <= (min(end, last) or last):
            answer = answers.pop(0)
            assert (answer["43"], int(answer["34"])) == ("Y", following)
            if answer["35"] == "8":
                assert answer["17"] == f"E{following}"
                following += 1
            else:
                assert answer["123"] == "Y"
                assert applications.isdisjoint(range(following, int(answer["36"])))
                following = int(answer["36"])
                assert answer["35"] == "4"
        assert following == (min(end, last) or last) + 1
    assert answers == []
    assert not venue.session.resending


def test_queued_resend_requests_are_served_in_order(venue: Venue) -> None:
    venue.log_on()
    for position in range(3):
        report(venue, position)
    venue.take()
    stream = from_client("2", 2, "7=3|16=3|") + from_client("2", 3, "7=1|16=1|") + from_client("2", 4, "7=2|16=0|")
    assert venue.feed(stream) == [ResendRequested(3, 3), ResendRequested(1, 1), ResendRequested(2, 4)]
    assert venue.take() == []
    serve(venue)
    assert venue.take() == [
        sent("8", 3, f"{DUP}17=E1|"),
        sent("4", 1, f"{DUP}123=Y|36=2|"),
        sent("8", 2, f"{DUP}17=E0|"),
        sent("8", 3, f"{DUP}17=E1|"),
        sent("8", 4, f"{DUP}17=E2|"),
    ]


def test_resend_request_queue_is_bounded(venue: Venue) -> None:
    venue = Venue(Limits(resend_requests=2))
    venue.log_on()
    report(venue, 0)
    venue.take()
    venue.feed(b"".join(from_client("2", number, "7=1|16=0|") for number in (2, 3, 4)))
    assert not venue.session.close_expected
    venue.feed(from_client("2", 5, "7=1|16=0|"))
    reason = "TOO_MANY_RESEND_REQUESTS: more than 2 ResendRequests are waiting"
    assert (venue.take(), venue.session.close_expected, venue.session.close_reason) == ([], True, reason)
    assert venue.pending() == []


def test_evicted_messages_are_gap_filled() -> None:
    venue = Venue(capacity=5)
    venue.log_on()
    for position in range(8):
        report(venue, position)
    venue.take()
    assert venue.feed(from_client("2", 2, "7=3|16=0|")) == [ResendRequested(3, 9)]
    serve(venue)
    assert venue.take() == [
        sent("4", 3, f"{DUP}123=Y|36=5|"),
        *(sent("8", number, f"{DUP}17=E{number - 2}|") for number in range(5, 10)),
    ]
    assert venue.feed(from_client("2", 3, "7=4|16=4|")) == [ResendRequested(4, 4)]
    assert venue.take() == [sent("4", 4, f"{DUP}123=Y|36=5|")]


def test_messages_evicted_during_resend_are_gap_filled() -> None:
    venue = Venue(capacity=5)
    venue.log_on()
    for position in range(4):
        report(venue, position)
    venue.take()
    assert venue.feed(from_client("2", 2, "7=1|16=0|")) == [ResendRequested(1, 5)]
    (item,) = venue.pending()[:1]
    for position in range(4, 12):
        report(venue, position)
    venue.take()
    assert venue.resend(item, at(0))
    assert venue.pending()[:1] == []
    assert not venue.session.resending
    assert venue.take() == [
        sent("4", 1, f"{DUP}123=Y|36=2|"), sent("8", 2, f"{DUP}17=E0|"), sent("4", 3, f"{DUP}123=Y|36=6|"),
    ]  # fmt: skip


def test_resend_waits_for_driver_and_carries_orig_sending_time(venue: Venue) -> None:
    venue.log_on()
    report(venue, 0, 1)
    report(venue, 1, 2)
    venue.take()
    venue.feed(from_client("2", 2, "7=2|16=0|", 3), 3)
    assert (venue.take(), venue.session.resending) == ([], True)
    first, second = venue.pending()
    assert (first.body, second.body) == (soh("17=E0|"), soh("17=E1|"))
    assert venue.session.resending
    with pytest.raises(ValueError, match="message 9 is not the next one"):
        venue.resend(first._replace(msg_seq_num=9), at(4))
    assert venue.resend(first, at(4))
    with pytest.raises(ValueError, match="message 2 is not the next one"):
        venue.resend(first, at(4))
    assert venue.resend(second, at(5))
    assert not venue.session.resending
    assert venue.take() == [
        sent("8", 2, "43=Y|122=20260105-09:00:01.000000|17=E0|", 4),
        sent("8", 3, "43=Y|122=20260105-09:00:02.000000|17=E1|", 5),
    ]
    assert not venue.resend(second, at(5))


def test_heartbeats_continue_during_resend(venue: Venue) -> None:
    venue.log_on(10)
    report(venue, 0)
    report(venue, 1)
    venue.take()
    venue.feed(from_client("2", 2, "7=1|16=0|"))
    first, second = venue.pending()
    venue.resend(first, at(1))
    venue.take()
    venue.on_time(11)
    venue.feed(from_client("1", 3, "112=x|", 11.5), 11.5)
    venue.resend(second, at(12))
    assert venue.take() == [
        sent("0", 4, "", 11),
        sent("0", 5, "112=x|", 11.5),
        sent("8", 3, f"{DUP}17=E1|", 12),
    ]
    assert not venue.session.resending


def test_gap_is_requested_once_and_later_messages_are_queued(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(from_client("D", 4, ORDER) + from_client("D", 5, ORDER) + from_client("D", 7, ORDER)) == []
    assert venue.take() == [sent("2", 2, "7=2|16=0|")]
    assert venue.numbers() == (2, 3)
    assert orders(venue.feed(from_client("D", 2, DUP + ORDER))) == [2]
    assert venue.take() == []
    assert orders(venue.feed(from_client("D", 3, DUP + ORDER))) == [3, 4, 5]
    assert venue.take() == [sent("2", 3, "7=6|16=0|")]
    # The resends overlap messages that were already processed. The duplicates are ignored.
    dup = "43=Y|122=20260105-09:00:00|"
    assert venue.feed(from_client("D", 4, dup + ORDER) + from_client("D", 5, dup + ORDER)) == []
    assert orders(venue.feed(from_client("D", 6, dup + ORDER))) == [6, 7]
    assert venue.feed(from_client("D", 7, dup + ORDER)) == []
    assert (venue.take(), venue.numbers()) == ([], (8, 4))
    assert orders(venue.feed(from_client("D", 8, ORDER))) == [8]


def test_queued_messages_are_rejected_in_sequence(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(from_client("D", 3, ORDER + "38=7|") + from_client("1", 4, "112=x|")) == []
    assert venue.take() == [sent("2", 2, "7=2|16=0|")]
    events = venue.feed(from_client("4", 2, "43=Y|123=Y|36=3|"))
    assert events == [
        MessageRejected(
            msg_seq_num=3, msg_type=b"D", reason=13, tag=b"38", text="TAG_REPEATED: a tag appears more than once"
        )
    ]
    assert venue.take() == [
        sent("3", 3, "45=3|371=38|372=D|373=13|58=TAG_REPEATED: a tag appears more than once|"),
        sent("0", 4, "112=x|"),
    ]
    assert venue.numbers() == (5, 5)


def test_invalid_queued_resend_request_is_rejected_in_sequence(venue: Venue) -> None:
    venue.log_on()
    assert venue.feed(from_client("2", 3, "7=1|")) == []
    assert venue.take() == [sent("2", 2, "7=2|16=0|")]
    assert venue.feed(from_client("0", 2)) == [
        MessageRejected(
            msg_seq_num=3, msg_type=b"2", reason=1, tag=b"16", text="REQUIRED_TAG_MISSING: a required tag is missing"
        )
    ]


def test_messages_beyond_queue_limit_are_requested_again() -> None:
    venue = Venue(Limits(gap_queue_messages=2))
    venue.log_on()
    venue.feed(b"".join(from_client("D", number, ORDER) for number in (4, 5, 6, 7)))
    assert venue.take() == [sent("2", 2, "7=2|16=0|")]
    assert orders(venue.feed(from_client("D", 2, DUP + ORDER) + from_client("D", 3, DUP + ORDER))) == [
        2,
        3,
        4,
        5,
    ]
    assert venue.take() == [sent("2", 3, "7=6|16=0|")]
    assert orders(venue.feed(from_client("D", 6, DUP + ORDER) + from_client("D", 7, DUP + ORDER))) == [6, 7]
    assert (venue.take(), venue.numbers()) == ([], (8, 4))


def test_gap_fill_discards_skipped_queued_messages(venue: Venue) -> None:
    venue.log_on()
    venue.feed(from_client("D", 4, ORDER) + from_client("D", 9, ORDER))
    assert venue.take() == [sent("2", 2, "7=2|16=0|")]
    assert venue.feed(from_client("4", 2, "43=Y|123=Y|36=7|")) == []
    assert venue.take() == [sent("2", 3, "7=7|16=0|")]
    assert venue.feed(from_client("D", 10, ORDER)) == []
    assert venue.take() == []
    assert orders(venue.feed(from_client("4", 7, "43=Y|123=Y|36=9|"))) == [9, 10]
    assert (venue.take(), venue.numbers()) == ([], (11, 4))


def test_sequence_reset_over_gap_releases_queue(venue: Venue) -> None:
    venue.log_on()
    venue.feed(from_client("D", 4, ORDER) + from_client("D", 9, ORDER))
    venue.take()
    assert orders(venue.feed(from_client("4", 1, "36=9|"))) == [9]
    assert (venue.take(), venue.numbers()) == ([], (10, 3))


def test_a_gap_without_progress_ends_the_connection(venue: Venue) -> None:
    venue.log_on(300)
    venue.feed(from_client("D", 5, ORDER))
    assert venue.take() == [sent("2", 2, "7=2|16=0|")]
    assert venue.session.next_deadline == at(30).monotonic
    venue.feed(from_client("D", 2, DUP + ORDER, 20), 20)
    venue.feed(from_client("D", 6, ORDER, 40), 40)
    assert venue.session.next_deadline == at(50).monotonic
    venue.on_time(49.9)
    assert (venue.take(), venue.session.close_expected) == ([], False)
    venue.on_time(50)
    reason = "RESEND_UNANSWERED: no answer to the ResendRequest from 3"
    assert (venue.take(), venue.session.close_expected, venue.session.close_reason) == ([], True, reason)


def test_a_closed_gap_has_no_deadline(venue: Venue) -> None:
    venue.log_on(300)
    venue.feed(from_client("D", 3, ORDER) + from_client("D", 2, DUP + ORDER))
    assert venue.session.next_deadline == at(300).monotonic


def test_logout_with_high_seq_num_is_answered_after_recovery(venue: Venue) -> None:
    venue.log_on()
    venue.feed(from_client("D", 3, ORDER) + from_client("D", 4, ORDER))
    venue.take()
    venue.feed(from_client("D", 2, DUP + ORDER))
    assert venue.numbers() == (5, 3)
    venue.feed(from_client("5", 8))
    assert venue.take() == [sent("5", 3)]

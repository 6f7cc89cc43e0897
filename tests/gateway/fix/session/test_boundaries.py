"""Sequence numbers and times that lie exactly on a limit of the session protocol."""

import pytest

from tests.kit.wire import Venue, at, code_of, from_client, split_tags


@pytest.fixture
def venue() -> Venue:
    venue = Venue()
    venue.log_on()
    return venue


def take(venue: Venue, *tags: str) -> list[tuple[str | None, ...]]:
    """Return some values of each new frame."""
    return [tuple(map(split_tags(frame).get, tags)) for frame in venue.take()]


@pytest.mark.parametrize(("number", "reset_flag"), [(1, None), (2, "Y")])
def test_logon_with_number_two_has_missed_the_venues_reset(number: int, reset_flag: str | None) -> None:
    """A ResendRequest in its place would make the client repeat messages from before the reset."""
    venue = Venue(sequence_index=2)
    venue.connect(from_client("A", number, "98=0|108=30|"))
    assert take(venue, "35", "141") == [("A", reset_flag)]


@pytest.mark.parametrize(("number", "is_ignored"), [(1, False), (2, True), (4, True), (5, False)])
def test_late_gap_fill_is_ignored_only_within_the_requested_range(venue: Venue, number: int, is_ignored: bool) -> None:
    venue.feed(from_client("0", 4) + from_client("4", 2, "123=Y|36=4|") + from_client("0", 5))
    venue.feed(from_client("4", number, "123=Y|36=6|"))
    assert (venue.session.next_in, venue.session.established) == (6, is_ignored)


@pytest.mark.parametrize(("end", "repeated"), [(1, []), (2, [("2", "2")])])
def test_resend_request_is_repeated_only_if_a_gap_fill_covers_it(
    venue: Venue, end: int, repeated: list[tuple[str, str]]
) -> None:
    venue.feed(from_client("0", 3))
    assert take(venue, "35", "34") == [("2", "2")]
    venue.feed(from_client("2", 4, f"7=1|16={end}|"))
    assert take(venue, "35", "36") == [("4", str(end + 1))]
    venue.on_time(1)
    assert take(venue, "35", "7") == repeated


def test_sequence_number_zero_is_too_low(venue: Venue) -> None:
    venue.feed(from_client("0", 0))
    assert code_of(venue.session.close_reason) == "MSG_SEQ_NUM_TOO_LOW"


@pytest.mark.parametrize("body", ["36=0|", "123=Y|36=0|"])
def test_new_sequence_number_zero_is_out_of_range(venue: Venue, body: str) -> None:
    venue.feed(from_client("4", 2, body))
    assert take(venue, "35", "373") == [("3", "5")]


@pytest.mark.parametrize(("skew_s", "reply"), [(120, "A"), (120.001, "5")])
def test_logon_may_be_off_by_exactly_the_allowed_skew(skew_s: float, reply: str) -> None:
    venue = Venue()
    venue.connect(from_client("A", 1, "98=0|108=30|", skew_s))
    assert take(venue, "35") == [(reply,)]


def test_idle_peer_is_probed_and_disconnected_on_time(venue: Venue) -> None:
    venue.session.probe(at(4.999))
    assert venue.take() == []
    venue.session.probe(at(5))
    assert take(venue, "35") == [("1",)]
    venue.on_time(6.999)
    assert venue.session.established
    venue.on_time(7)
    assert code_of(venue.session.close_reason) == "PROBE_UNANSWERED"

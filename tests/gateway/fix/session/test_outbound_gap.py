"""No Logout or Reject reaches a peer that would count it in place of a report (decision 28)."""

from collections.abc import Callable

import pytest

from gateway.fix.session.events import LoggedOut, ResendRequested
from tests.kit.wire import Venue, at, framed, from_client, soh, split_tags, with_text

INVALID_ORDER = "11=A1|38=1|38=1|"
ENDINGS: dict[str, Callable[[Venue], object]] = {
    "the peer's Logout": lambda venue: venue.feed(from_client("5", 4)),
    "the peer's Logout after a gap": lambda venue: venue.feed(from_client("5", 9)),
    "our Logout": lambda venue: venue.session.logout(with_text("VENUE_STOPS"), at(0)),
    "a low MsgSeqNum": lambda venue: venue.feed(from_client("0", 1)),
    "a wrong SendingTime": lambda venue: venue.feed(from_client("0", 4, seconds=600)),
    "a wrong BeginString": lambda venue: venue.feed(framed("35=0|", "FIX.4.2")),
}


@pytest.fixture
def venue() -> Venue:
    """Provide a session whose reports 2 to 5 are unacknowledged, and that has answered a new Logon with number 6."""
    venue = Venue()
    venue.log_on()
    for number in range(2, 6):
        venue.session.send_stored(b"8", soh(f"17=E{number}|"), at(0))
    venue.session.disconnected()
    venue.connect(from_client("A", 2, "98=0|108=30|"))
    assert take(venue) == ["A 6"]
    return venue


def take(venue: Venue) -> list[str]:
    """Return the MsgType and MsgSeqNum of each new frame."""
    return [f"{tags['35']} {tags['34']}" for tags in map(split_tags, venue.take())]


def resend(venue: Venue, number: int, begin: int, end: int) -> list[str]:
    """Receive a ResendRequest with MsgSeqNum `number`, and serve it."""
    venue.feed(from_client("2", number, f"7={begin}|16={end}|"))
    venue.store.serve_resends(at(0))
    return take(venue)


@pytest.mark.parametrize("ending", ENDINGS)
def test_connection_closes_silently_during_a_resend(venue: Venue, ending: str) -> None:
    venue.feed(from_client("2", 3, "7=2|16=0|"))
    ENDINGS[ending](venue)
    assert (take(venue), venue.session.close_expected) == ([], True)


@pytest.mark.parametrize("ending", ENDINGS)
def test_connection_closes_silently_between_chunks(venue: Venue, ending: str) -> None:
    assert resend(venue, 3, 2, 3) == ["8 2", "8 3"]
    ENDINGS[ending](venue)
    assert (take(venue), venue.session.close_expected, venue.session.has_peer_left_in_order) == ([], True, False)


@pytest.mark.parametrize("ending", ENDINGS)
@pytest.mark.parametrize("end", [0, 5])
def test_logout_is_sent_after_a_complete_resend(venue: Venue, ending: str, end: int) -> None:
    resend(venue, 3, 2, end)
    ENDINGS[ending](venue)
    sent = take(venue)
    orderly = ["1 7", "5 8"] if "Logout" in ending else ["5 7"]
    assert (sent, venue.session.is_delivery_in_doubt) in ((orderly, False), (["3 7", "5 8"], True))


def test_unanswered_logout_is_reported_and_counted(venue: Venue) -> None:
    resend(venue, 3, 2, 3)
    assert venue.feed(from_client("5", 4)) == [LoggedOut(b"")]
    assert venue.session.rejections == {"LOGOUT_DURING_RESEND": 1}
    assert venue.session.close_reason == "LOGOUT_DURING_RESEND: the session was logged out before a resend was complete"


def test_logout_of_a_peer_that_asked_for_nothing_is_answered(venue: Venue) -> None:
    assert venue.feed(from_client("5", 3)) == [LoggedOut(b"")]
    assert (take(venue), venue.session.is_delivery_in_doubt) == (["1 7", "5 8"], False)


def test_acknowledgement_shows_that_a_partial_request_was_not_a_chunk(venue: Venue) -> None:
    resend(venue, 3, 2, 2)
    venue.feed(from_client("5", 4, "369=6|"))
    assert (take(venue), venue.session.is_delivery_in_doubt) == (["5 7"], False)


def test_logout_is_in_doubt_if_the_peer_may_have_discarded_later_reports(venue: Venue) -> None:
    venue.session.send_stored(b"8", soh("17=E7|"), at(0))
    resend(venue, 3, 2, 5)
    venue.feed(from_client("5", 4))
    assert (take(venue), venue.session.is_delivery_in_doubt) == (["1 8", "5 9"], True)


def test_resend_request_with_a_wrong_time_closes_the_connection_silently(venue: Venue) -> None:
    venue.feed(from_client("2", 3, "7=2|16=0|", seconds=600))
    assert (take(venue), venue.session.close_expected) == ([], True)


def test_reports_before_a_reject_are_in_doubt_until_they_are_acknowledged(venue: Venue) -> None:
    venue.feed(from_client("D", 3, INVALID_ORDER))
    assert (take(venue), venue.session.is_delivery_in_doubt) == (["3 7"], True)
    venue.feed(from_client("0", 4, "369=5|"))
    assert not venue.session.is_delivery_in_doubt


def test_rejects_follow_the_resend(venue: Venue) -> None:
    venue.feed(from_client("2", 3, "7=4|16=0|") + from_client("D", 4, INVALID_ORDER) + from_client("Z9", 5))
    venue.store.serve_resends(at(0))
    assert take(venue) == ["8 4", "8 5", "4 6", "3 7", "3 8"]
    assert venue.session.is_delivery_in_doubt


@pytest.mark.parametrize(("end", "expected"), [(5, ["8 5", "3 7"]), (0, ["8 5", "4 6", "3 7"])])
def test_reject_follows_the_last_chunk(venue: Venue, end: int, expected: list[str]) -> None:
    resend(venue, 3, 2, 3)
    venue.feed(from_client("D", 4, INVALID_ORDER))
    assert resend(venue, 5, 4, 4) == ["8 4"]
    assert resend(venue, 6, 5, end) == expected


@pytest.mark.parametrize(("acked", "begin", "has_crossed"), [(4, 5, True), (4, 6, False), (5, 5, False)])
def test_request_crosses_a_reject_if_the_peer_lacks_even_the_last_report(
    venue: Venue, acked: int, begin: int, has_crossed: bool
) -> None:
    venue.feed(from_client("0", 3, f"369={acked}|") + from_client("D", 4, INVALID_ORDER))
    assert venue.feed(from_client("2", 5, f"7={begin}|16=0|")) == [ResendRequested(begin, 7, has_crossed)]

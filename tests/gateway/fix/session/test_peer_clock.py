"""The delay of messages, by a clock that may be wrong or stepped."""

from exchange.runtime.times import Instant
from tests.kit.wire import Venue, at, from_client, stamp

SECOND = 1_000_000_000


def logged_on() -> Venue:
    venue = Venue()
    venue.log_on()
    venue.session.check_clock_above(15 * SECOND)
    return venue


def measure(venue: Venue, sent_s: float, now_s: float) -> float:
    return round(venue.session.measure_delay(stamp(sent_s).encode(), at(now_s)) / SECOND, 3)


def receive(venue: Venue, msg_type: str, number: int, body: str, sent_s: float, now_s: float) -> None:
    venue.session.receive(from_client(msg_type, number, body, sent_s), at(now_s))


def test_delay_that_lasts_is_not_taken_for_a_step() -> None:
    venue = logged_on()
    assert measure(venue, 1.5, 41.5) == 40
    assert "|112=CLOCK-41500|" in venue.take()[0]
    receive(venue, "0", 2, "112=CLOCK-41500|", sent_s=41.5, now_s=81.5)
    assert measure(venue, 50.5, 90.5) == 40


def test_answer_corrects_a_step_that_sending_time_does_not_show() -> None:
    venue = logged_on()
    assert measure(venue, 1.5, 41.5) == 40
    receive(venue, "0", 2, "112=CLOCK-41500|", sent_s=1.5, now_s=70)
    assert measure(venue, 2.5, 70) == 27.5


def test_sending_time_that_goes_back_is_believed_without_an_answer() -> None:
    venue = logged_on()
    assert measure(venue, 100.5, 100.5) == 0
    assert [measure(venue, now_s - 65, now_s) for now_s in (101.5, 102.4, 102.5)] == [65, 65, 0]


def test_one_old_message_among_prompt_ones_is_no_step() -> None:
    venue = logged_on()
    sent_and_received = (100.5, 100.5), (36.5, 101.5), (101.6, 101.6), (102.5, 142.5)
    assert [measure(venue, *times) for times in sent_and_received] == [0, 65, 0, 40]


def test_skew_limit_spares_a_delayed_message_but_not_a_clock_that_has_stopped() -> None:
    venue = logged_on()
    receive(venue, "0", 2, "", sent_s=1.5, now_s=200)
    assert (venue.session.close_expected, "|112=CLOCK-200000|" in venue.take()[0]) == (False, True)
    receive(venue, "0", 3, "112=CLOCK-200000|", sent_s=1.5, now_s=200)
    receive(venue, "0", 4, "", sent_s=1.5, now_s=200)
    assert "|373=10|" in venue.take()[0]


def test_peer_has_time_to_answer_a_test_request_that_the_venue_sends_late() -> None:
    venue = logged_on()
    venue.on_time(100)
    venue.on_time(135.9)
    assert not venue.session.close_expected
    venue.on_time(136)
    assert venue.session.close_expected


def test_neither_a_step_nor_an_answer_to_no_request_hides_the_delay_of_a_queue() -> None:
    venue = logged_on()
    sent_and_received = (10.5, 20.5), (5.5, 20.5), (6.5, 22.5)
    assert [measure(venue, *times) for times in sent_and_received] == [10, 15, 11]
    receive(venue, "0", 2, "112=CLOCK-22000|", sent_s=6.5, now_s=22.5)
    assert measure(venue, 6.5, 22.5) == 11


def test_heartbeat_that_is_measured_before_an_earlier_order_is_no_step() -> None:
    venue = logged_on()
    receive(venue, "0", 2, "", sent_s=20.5, now_s=25.5)
    assert [measure(venue, 0.5, 25.5), measure(venue, 21.5, 60.5)] == [25, 39]


def test_step_of_a_clock_that_both_sides_share_is_no_delay() -> None:
    venue = logged_on()
    assert measure(venue, 100.5, 100.5) == 0
    stepped = Instant(at(101.5).monotonic, at(11.5).wall)
    assert venue.session.measure_delay(stamp(11.5).encode(), stepped) == 0

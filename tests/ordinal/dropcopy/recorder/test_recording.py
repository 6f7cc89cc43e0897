"""Gaps, resets, unreadable messages and liveness on any venue."""

import pytest

from exchange.runtime.times import SECOND_NS
from tests.kit.fix_client import framed
from tests.ordinal.dropcopy.recorder.harness import LOGON, POSS_DUP, Harness
from tests.ordinal.dropcopy.rig import NOW

DAY = 86_400 * SECOND_NS


def test_gap_fill_over_unknown_numbers_is_a_hole() -> None:
    venue = Harness().log_on().log_on(4)
    assert (venue.state.recovering, venue.state.reason) == (True, "waiting for the venue to resend from MsgSeqNum 2")
    venue.gap_fill(5)
    assert (venue.holes, venue.state.next_in, venue.state.recovering) == ([(2, "gap_fill", 2, 3)], 5, False)


def test_recovery_lasts_until_the_live_reports_that_overflowed_the_queue_are_resent() -> None:
    venue = Harness().log_on().log_on(3)
    venue.receive(b"".join(venue.frame("8", f"17=E{number}|", number) for number in range(4, 1005)))
    venue.send("8", f"{POSS_DUP}17=E2|")
    for number in (1003, 1004):
        assert (venue.state.next_in, venue.state.recovering) == (number, True)
        venue.send("8", f"{POSS_DUP}17=E{number}|")
    assert [row.msg_seq_num for row in venue.stored.rows] == list(range(1, 1005))
    assert (venue.holes, venue.state.recovering) == ([], False)


def test_gap_fill_over_messages_witnessed_before_a_kill_is_no_hole() -> None:
    venue = Harness().log_on().log_on(3)
    venue.send("0", number=4)
    venue.log_on(5).send("8", POSS_DUP)
    venue.gap_fill(6)
    assert (venue.holes, venue.state.next_in) == ([], 6)


@pytest.mark.parametrize(("is_killed", "holes"), [(False, []), (True, [(4, "gap_fill", 4, 4)])])
def test_gap_filled_report_is_recorded_from_the_queue_or_is_a_hole(is_killed: bool, holes: list) -> None:
    venue = Harness().log_on().log_on(3)
    venue.send("8", "17=LIVE|", 4)
    if is_killed:
        venue.log_on(5)
    venue.send("8", POSS_DUP)
    venue.send("4", "43=Y|123=Y|36=4|", 3)
    venue.send("4", "43=Y|123=Y|36=5|", 4)
    assert (venue.holes, any(b"LIVE" in row.raw for row in venue.stored.rows)) == (holes, not is_killed)


@pytest.mark.parametrize(("outage_s", "holes"), [(60, []), (61, [(2, "gap_fill", 2, 3)])])
def test_declared_gap_fills_are_trusted_within_the_resend_window(outage_s: int, holes: list) -> None:
    venue = Harness(gap_fills_only_admin=True, resend_window_s=60).log_on()
    venue.now += outage_s * SECOND_NS
    venue.log_on(4).gap_fill(5)
    assert venue.holes == holes


def test_sequence_reset_is_a_hole_even_if_gap_fills_are_trusted() -> None:
    venue = Harness(gap_fills_only_admin=True).log_on()
    venue.send("4", "36=1000000000|")
    assert venue.holes == [(2, "sequence_reset", 2, 999_999_999)]


@pytest.mark.parametrize(
    ("number", "holes"), [(2, [(3, "session_reset", 3, None)]), (3, [(2, "session_reset", 2, None)])]
)
def test_reset_in_session_is_a_hole(number: int, holes: list) -> None:
    venue = Harness().log_on()
    venue.send("0", number=number)
    venue.send("A", LOGON + "141=Y|", 1)
    assert (venue.holes, venue.stored.rows[-1].epoch, venue.state.next_in) == (holes, 2, 2)


def test_reset_at_logon_is_a_hole_except_on_the_first_connection() -> None:
    venue = Harness().log_on(1, "141=Y|").log_on(1, "141=Y|")
    assert (venue.holes, venue.state.epoch) == ([(2, "session_reset", 2, None)], 2)


def test_too_low_number_in_session_starts_an_epoch() -> None:
    venue = Harness().log_on()
    venue.send("8", number=1)
    assert (venue.holes, venue.stored.rows[-1][:3], venue.state.next_in) == (
        [(2, "unannounced_reset", 2, None)],
        (2, 2, 1),
        1,
    )


def test_reset_is_detected_after_the_venue_overtook_our_number() -> None:
    venue = Harness().log_on().log_on(9)
    venue.send("2", "7=1|16=0|", 10)
    venue.send("8", POSS_DUP, 2)
    assert (venue.holes, venue.state.next_in) == ([(2, "unannounced_reset", 2, None)], 1)


@pytest.mark.parametrize("flag", ["", "141=Y|"])
def test_outage_over_the_scheduled_reset_is_one_hole(flag: str) -> None:
    venue = Harness("shared-exec-ids").log_on()
    venue.now += 4 * DAY  # Friday morning
    venue.log_on()
    venue.now += DAY
    venue.log_on(1, flag).log_on()
    assert (venue.holes, venue.state.epoch, venue.state.next_out) == ([(3, "session_reset", 3, None)], 2, 3)


@pytest.mark.parametrize(("is_fresh", "holes"), [(True, []), (False, [(2, "database_behind", None, None)])])
@pytest.mark.parametrize("version", ["FIX.4.2", "FIX.4.4", "FIX.5.0SP2"])
@pytest.mark.parametrize("body", ["58=MsgSeqNum too low, expecting 70 but received 1|", "58=Logout forced|789=70|"])
def test_recorder_adopts_the_number_that_the_venue_expects(
    is_fresh: bool, holes: list, version: str, body: str
) -> None:
    venue = Harness(version=version)
    if not is_fresh:
        venue.log_on(body="1137=9|" if version == "FIX.5.0SP2" else "")
    venue.connect()
    venue.send("5", body, 90)
    venue.receive(b"")
    assert (venue.holes, venue.state.next_out) == (holes, 70)


@pytest.mark.parametrize("expected", ["1", "2", "3", "0", "x"])
def test_tag_789_of_a_wrong_password_opens_no_hole(expected: str) -> None:
    venue = Harness().log_on()
    venue.connect()  # with MsgSeqNum 2
    venue.send("5", f"58=Invalid password|789={expected}|")
    assert (venue.holes, venue.state.next_out) == ([], 3)


def test_refused_first_logons_use_up_no_number_that_the_venue_expects() -> None:
    venue = Harness()
    for _ in range(3):
        venue.connect()
        venue.send("5", "58=Invalid password|789=1|", 1)
        venue.receive(b"")
    assert (venue.holes, venue.state.next_out) == ([], 1)


def test_rejected_report_is_recorded_and_marked() -> None:
    venue = Harness().log_on()
    venue.send("1")  # also rejected, but it cannot affect the books
    venue.send("8", "43=Y|")
    venue.receive(framed("35=8|", "FIX.4.2"))
    assert [(row.msg_seq_num, (row.unreadable or "")[:28]) for row in venue.stored.rows[1:]] == [
        (2, ""),
        (3, "the session rejected the mes"),
        (None, "the message has no MsgSeqNum"),
    ]


def test_message_that_stays_garbled_is_recorded_and_marked() -> None:
    venue = Harness().log_on()
    first, resend = (venue.frame("8", f"{header}17=A|").replace(b"17=A", b"17=B") for header in ("", POSS_DUP))
    venue.receive(first + venue.frame("8", number=3))
    assert venue.state.last_position == 1
    venue.receive(resend + venue.frame("8", number=4))
    assert venue.stored.rows[1][5:] == (resend, "the resend has a wrong BodyLength or CheckSum")
    assert [row.msg_seq_num for row in venue.stored.rows] == [1, 2, 3, 4]


def test_only_reports_make_the_source_current() -> None:
    venue = Harness().log_on()
    venue.send("8")
    venue.now += SECOND_NS
    venue.send("0")
    venue.send("B", "148=hello|")
    assert (venue.state.current_at, venue.state.in_sync_at) == (NOW, NOW + SECOND_NS)


def test_loss_announcement_is_a_hole_without_feed_heartbeats() -> None:
    venue = Harness("ordinal", feed_heartbeats=False).log_on()
    venue.send("B", "148=NOT_DELIVERED|")
    assert venue.holes == [(2, "unrecoverable", None, None)]


def test_delayed_report_is_only_as_current_as_its_sending_time() -> None:
    venue = Harness().log_on()
    report = venue.frame("8")
    venue.now += 100 * SECOND_NS
    venue.receive(report)
    assert venue.state.current_at == NOW


def test_logout_that_rejects_a_logon_does_not_excuse_a_gap_fill() -> None:
    venue = Harness().log_on()
    venue.connect()
    venue.send("5", "58=try later|", 2)  # the venue then uses 2 for a fill
    venue.log_on(3).gap_fill(4)
    assert venue.holes == [(3, "gap_fill", 2, 2)]


def test_declared_reset_restarts_the_sequence_numbers_once() -> None:
    venue = Harness(unscheduled_resets=["2026-01-05T18:00:00Z"]).log_on().log_on()
    venue.now += DAY
    venue.log_on(1).log_on()
    assert (venue.holes, venue.state.epoch, venue.state.next_out) == ([(3, "session_reset", 3, None)], 2, 3)

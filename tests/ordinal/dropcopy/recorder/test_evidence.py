"""What proves a feed without feed heartbeats current, and which scheduled resets need no operator."""

import pytest

from exchange.runtime.times import SECOND_NS
from tests.kit.fix_client import framed
from tests.ordinal.dropcopy.recorder.harness import LOGON, POSS_DUP, Harness
from tests.ordinal.dropcopy.rig import NOW

PROBE = {"msg_type": "H", "fields": {"55": "GOLD", "54": 1}}
HOUR = 3600 * SECOND_NS


def test_evidence_keeps_its_age_over_a_restart_and_a_resend_until_a_hole() -> None:
    venue = Harness().log_on()
    venue.now += SECOND_NS
    venue.send("8")
    venue.now += 5 * SECOND_NS
    venue.log_on(4).send("8", POSS_DUP)
    assert (venue.state.current_at, venue.state.recovering) == (NOW + SECOND_NS, False)
    venue.log_on(6).gap_fill(7)
    assert venue.state.current_at is None


def test_probe_follows_the_logon_and_old_evidence() -> None:
    venue = Harness(probe=PROBE).log_on()
    for seconds, msg_type in (3, "8"), (3, "0"), (1, "0"), (1, "0"):
        venue.now += seconds * SECOND_NS
        venue.send(msg_type)
    assert venue.requests == ["790=DC-P1767614400000000|55=GOLD|54=1|", "790=DC-P1767614407000000|55=GOLD|54=1|"]


@pytest.mark.parametrize(
    ("probe", "answers", "current_at"),
    [
        ("H", [("8", "150=I|39=8|")], NOW),
        ("H", [("j", "380=4|")], None),
        ("H", [("3", "45=2|")], None),
        ("AF", [("8", "150=I|911=0|")], NOW),
        ("AD", [("AQ", "749=0|750=1|")], NOW),
        ("AD", [("AQ", "749=9|750=2|")], None),
        ("AD", [("AQ", "748=2|750=0|"), ("AE", "")], None),
        ("AD", [("AQ", "748=2|750=0|"), ("AE", ""), ("AE", "")], NOW),
    ],
)
def test_late_answer_counts_from_its_request(probe: str, answers: list, current_at: int | None) -> None:
    venue = Harness(probe={"msg_type": probe}).log_on()
    venue.now += 60 * SECOND_NS
    for msg_type, body in answers:
        venue.answer(msg_type, body, request=0)
    assert venue.state.current_at == current_at


def test_answer_behind_a_gap_or_from_an_earlier_connection_proves_nothing() -> None:
    venue = Harness(probe=PROBE).log_on()
    venue.now += SECOND_NS
    venue.log_on().answer("8", "150=I|", request=0)
    venue.send("8", venue.requests[1], number=9)
    assert venue.state.current_at is None


def test_subscription_is_incomplete_until_its_announced_reports_arrive() -> None:
    venue = Harness(subscription={}).log_on()
    venue.answer("AQ", "748=2|749=0|750=0|")
    venue.send("AE")
    assert (venue.state.recovering, venue.state.reason) == (True, "waiting for 1 trade reports of the subscription")
    venue.send("AE")
    assert (venue.state.recovering, venue.log_on().state.recovering) == (False, True)


def test_subscription_can_be_revoked() -> None:
    venue = Harness(subscription={}).log_on()
    venue.answer("AQ", "749=0|750=0|")
    venue.send("j", "45=2|372=AD|380=0|58=revoked|")
    assert (venue.state.recovering, venue.state.reason[-7:]) == (True, "revoked")


def test_first_report_may_announce_the_total() -> None:
    venue = Harness(subscription={}).log_on()
    venue.answer("AQ", "749=0|750=0|")
    venue.send("AE", "748=500|")
    assert (venue.state.recovering, venue.state.reason) == (True, "waiting for 499 trade reports of the subscription")


@pytest.mark.parametrize(("msg_type", "body"), [("3", "45=2|"), ("j", "372=AD|"), ("AQ", "750=2|")])
def test_rejected_subscription_is_repeated(msg_type: str, body: str) -> None:
    venue = Harness(subscription={}).log_on()
    venue.send(msg_type, body + "58=not entitled|")
    venue.send("AE")
    assert (venue.state.recovering, venue.state.reason[-12:]) == (True, "not entitled")
    venue.now += 30 * SECOND_NS
    venue.send("0")
    venue.answer("AQ", "750=0|")
    assert (len(venue.requests), venue.state.recovering, venue.state.reason) == (2, False, None)


@pytest.mark.parametrize(
    ("is_set", "inner_type", "current_at"), [(True, "8", NOW), (True, "B", None), (False, "8", None)]
)
def test_wrapped_report_is_stored_whole_wherever_it_is_cut(is_set: bool, inner_type: str, current_at: int) -> None:
    inner = framed(f"35={inner_type}|49=XCHG|56=TRADER|34=77|43=Y|52=20200101-00:00:00|17=A|150=F|").decode()
    venue = Harness(wrapped_reports=is_set).log_on()
    for cut in range(1, 200):
        frame = venue.frame("n", f"212={len(inner)}|213={inner}|")
        venue.receive(frame[:cut])
        venue.receive(frame[cut:])
        assert venue.stored.rows[-1][2:] == (cut + 1, "n", NOW, frame, None)
    assert (len(frame) < 200, venue.holes, venue.state.current_at) == (True, [], current_at)


def reach_reset(seconds: int, **profile: object) -> Harness:
    """Return a session at some seconds after its reset at 13:00, with no trading until 14:00."""
    times = {"reset": "13:00", "no_trading_until": "14:00"}
    venue = Harness(**{key: {"time": time, "time_zone": "UTC"} for key, time in times.items()}, **profile).log_on()
    venue.now += HOUR + seconds * SECOND_NS
    return venue


@pytest.mark.parametrize("profile", [{}, {"logon_fields": {"141": "Y"}}])
@pytest.mark.parametrize("flag", ["", "141=Y|"])
@pytest.mark.parametrize(
    ("logout_s", "logon_s", "holes"), [(0, 3599, 0), (-10, 0, 0), (300, 400, 0), (-11, 60, 1), (0, 3600, 1)]
)
def test_no_trading_period_needs_a_timely_logout_and_logon(
    profile: dict, flag: str, logout_s: int, logon_s: int, holes: int
) -> None:
    venue = reach_reset(logout_s, **profile)
    venue.send("5")
    venue.now = NOW + HOUR + logon_s * SECOND_NS
    venue.log_on(1, flag)
    assert (len(venue.holes), venue.state.epoch, venue.state.connected) == (holes, 2, True)


@pytest.mark.parametrize(
    "end",
    [
        lambda venue: None,
        lambda venue: venue.send("5", number=3),
        lambda venue: (venue.send("8", number=3), venue.send("5")),
        lambda venue: (venue.send("5"), venue.send("8", number=9)),
        lambda venue: (venue.log_out(), venue.send("5")),
    ],
)
def test_no_trading_period_needs_the_venues_orderly_logout(end) -> None:
    venue = reach_reset(0)
    end(venue)
    venue.now += 60 * SECOND_NS
    assert [hole[1] for hole in venue.log_on(1).holes] == ["session_reset"]


@pytest.mark.parametrize(("minutes", "holes"), [(30, []), (60, ["session_reset"])])
def test_refused_attempt_is_no_logon(minutes: int, holes: list) -> None:
    venue = reach_reset(0)
    venue.send("5")
    venue.connect()
    venue.send("5", "58=maintenance|", 1)
    venue.now += minutes * 60 * SECOND_NS
    assert [hole[1] for hole in venue.log_on(1).holes] == holes


def test_gap_fill_over_a_refusal_in_the_no_trading_period_is_no_hole() -> None:
    venue = reach_reset(0)
    venue.send("5")
    venue.connect()
    venue.send("5", "58=maintenance|", 1)
    venue.connect(restart=False)
    venue.send("A", LOGON, 2)
    venue.gap_fill(3)
    assert (venue.holes, venue.state.next_in) == ([], 3)


def test_second_reset_in_the_no_trading_period_is_a_hole() -> None:
    venue = reach_reset(0)
    venue.send("5")
    venue.log_on(1).send("5")
    assert [hole[1] for hole in venue.log_on(1, "141=Y|").holes] == ["session_reset"]

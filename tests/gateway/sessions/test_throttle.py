"""The throttle: what passes, what is rejected, and what follows for those who go on."""

from gateway.fix.limits import Limits
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.sessions.throttle import Throttle, Verdict

PASSES, REJECTED, LOGOUT = Verdict.PASSES, Verdict.REJECTED, Verdict.REJECTED_WITH_LOGOUT
MS = 1_000_000
START = 7_000 * MS
TEN_A_SECOND = Limits(
    throttle_orders=10, throttle_window_ms=1_000, throttle_burst=3, throttle_breaches=2, throttle_ban_s=5
)


def judged(throttle: Throttle, *times_ms: int, msg_type: bytes = b"D") -> list[Verdict]:
    return [throttle.judge(msg_type, False, START + time * MS) for time in times_ms]


def test_a_burst_passes_and_then_as_many_as_the_window_has_room_for() -> None:
    throttle = Throttle(TEN_A_SECOND)
    assert judged(throttle, 0, 0, 0, 0) == [PASSES, PASSES, PASSES, REJECTED]
    assert judged(throttle, 99, 100, 200) == [REJECTED, PASSES, PASSES]
    assert judged(throttle, 5_000, 5_000, 5_000, 5_000) == [PASSES, PASSES, PASSES, REJECTED], "quiet saves up no more"


def test_an_even_stream_at_the_limit_is_never_rejected() -> None:
    assert set(judged(Throttle(TEN_A_SECOND), *range(0, 60_000, 100))) == {PASSES}


def test_requests_on_many_orders_have_a_limit_of_their_own_and_no_logout() -> None:
    throttle = Throttle(Limits(throttle_mass_requests=2, throttle_breaches=1))
    assert judged(throttle, 0, 0, 0, 0, 0, msg_type=b"q") == [PASSES, PASSES, REJECTED, REJECTED, REJECTED]
    assert judged(throttle, 499, 500, 999, 1_000, msg_type=b"AF") == [REJECTED, PASSES, REJECTED, PASSES]
    assert judged(throttle, 0) == [PASSES]


def test_only_orders_and_replacements_count_and_no_resend() -> None:
    throttle = Throttle(TEN_A_SECOND)
    assert judged(throttle, 0, 0, 0, msg_type=b"G") == [PASSES] * 3
    for msg_type in (b"F", b"H"):
        assert judged(throttle, *[0] * 50, msg_type=msg_type) == [PASSES] * 50
    assert [throttle.judge(b"D", True, START) for _ in range(50)] == [PASSES] * 50
    assert judged(throttle, 0) == [REJECTED]


def test_who_goes_on_is_logged_out_and_kept_out_for_a_while() -> None:
    throttle = Throttle(TEN_A_SECOND)
    assert judged(throttle, *[0] * 5) == [PASSES, PASSES, PASSES, REJECTED, REJECTED]
    assert throttle.ban_left_s(START) == 0
    assert judged(throttle, 1) == [LOGOUT]
    left = [throttle.ban_left_s(START + time * MS) for time in (1, 2, 1_001, 5_000, 5_001, 9_000)]
    assert left == [5, 5, 4, 1, 0, 0]


def test_breaches_are_forgiven_after_a_window_without_one() -> None:
    throttle = Throttle(TEN_A_SECOND)
    assert judged(throttle, *[0] * 5)[-2:] == [REJECTED, REJECTED]
    assert judged(throttle, *[1_001] * 6) == [PASSES, PASSES, PASSES, REJECTED, REJECTED, LOGOUT]


def test_the_member_is_told_why() -> None:
    assert SessionRejectReason.TOO_MANY_BREACHES.text(2) == (
        "TOO_MANY_BREACHES: more than 2 orders were rejected as THROTTLED"
    )
    assert SessionRejectReason.BANNED_FOR_BREACHES.text(5) == (
        "BANNED_FOR_BREACHES: logged out for sending too many orders; log on again in 5 s"
    )

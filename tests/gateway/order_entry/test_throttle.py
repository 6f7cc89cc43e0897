"""The throttle's rate limit, logout and ban."""

from gateway.limits import GatewayLimits
from gateway.messages.rejects import GatewayRejectReason
from gateway.order_entry.admission import Throttle, Verdict

ADMITTED, REJECTED, LOGOUT = Verdict.ADMITTED, Verdict.REJECTED, Verdict.REJECTED_WITH_LOGOUT
MS = 1_000_000
START = 7_000 * MS
TEN_A_SECOND = GatewayLimits(throttle_orders=10, throttle_window_ms=1_000, throttle_burst=3, throttle_breaches=2)


def verdicts(throttle: Throttle, *times_ms: int, msg_type: bytes = b"D") -> list[Verdict]:
    return [throttle.check(msg_type, False, START + time * MS) for time in times_ms]


def test_burst_is_admitted_and_then_the_rate_applies() -> None:
    throttle = Throttle(TEN_A_SECOND)
    assert verdicts(throttle, 0, 0, 0, 0) == [ADMITTED, ADMITTED, ADMITTED, REJECTED]
    assert verdicts(throttle, 99, 100, 200) == [REJECTED, ADMITTED, ADMITTED]
    assert verdicts(throttle, 5_000, 5_000, 5_000, 5_000) == [ADMITTED, ADMITTED, ADMITTED, REJECTED], (
        "the burst is capped"
    )


def test_an_even_stream_at_the_limit_is_never_rejected() -> None:
    assert set(verdicts(Throttle(TEN_A_SECOND), *range(0, 60_000, 100))) == {ADMITTED}


def test_cancels_status_requests_and_resends_are_exempt() -> None:
    throttle = Throttle(TEN_A_SECOND)
    assert verdicts(throttle, 0, 0, 0, msg_type=b"G") == [ADMITTED] * 3
    for msg_type in (b"F", b"H", b"q", b"AF"):
        assert verdicts(throttle, *[0] * 50, msg_type=msg_type) == [ADMITTED] * 50
    assert [throttle.check(b"D", True, START) for _ in range(50)] == [ADMITTED] * 50
    assert verdicts(throttle, 0) == [REJECTED]


def test_repeated_breaches_cause_a_logout_and_a_ban() -> None:
    throttle = Throttle(TEN_A_SECOND)
    assert verdicts(throttle, *[0] * 5) == [ADMITTED, ADMITTED, ADMITTED, REJECTED, REJECTED]
    assert throttle.ban_left_s(START) == 0
    assert verdicts(throttle, 1) == [LOGOUT]
    left = [throttle.ban_left_s(START + time * MS) for time in (1, 2, 1_001, 10_000, 10_001, 19_000)]
    assert left == [10, 10, 9, 1, 0, 0]


def test_breach_count_restarts_after_a_quiet_window() -> None:
    throttle = Throttle(TEN_A_SECOND)
    assert verdicts(throttle, *[0] * 5)[-2:] == [REJECTED, REJECTED]
    assert verdicts(throttle, *[1_001] * 6) == [ADMITTED, ADMITTED, ADMITTED, REJECTED, REJECTED, LOGOUT]


def test_logout_texts_state_the_reason() -> None:
    assert GatewayRejectReason.TOO_MANY_BREACHES.format(2).text == (
        "TOO_MANY_BREACHES: more than 2 orders were rejected as THROTTLED"
    )
    assert GatewayRejectReason.BANNED_FOR_BREACHES.format(5).text == (
        "BANNED_FOR_BREACHES: logged out for sending too many orders; log on again in 5 s"
    )


def test_orders_that_the_gateway_has_held_count_at_their_arrival() -> None:
    throttle, now = Throttle(TEN_A_SECOND), START + 5_000 * MS
    legal = [throttle.check(b"D", False, now, held_ms * MS) for held_ms in range(5_000, 0, -100)]
    burst = [throttle.check(b"D", False, now, 0) for _ in range(4)]
    assert (legal, burst) == ([ADMITTED] * 50, [ADMITTED] * 3 + [REJECTED])

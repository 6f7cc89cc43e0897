"""Restart backoff: 0.1 s doubling to 5 s, and a minute after five crashes in a minute."""

from ordinal.supervisor.restarts import RestartPolicy


def delays(runs: list[tuple[float, float]], crashes_per_minute: int = 5) -> list[float]:
    policy = RestartPolicy(crashes_per_minute)
    return [policy.delay_after_crash(started, died) for started, died in runs]


def test_delays_double_to_five_seconds() -> None:
    spaced = [(20.0 * n, 20.0 * n + 0.5) for n in range(8)]
    assert delays(spaced) == [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 5.0, 5.0]


def test_five_crashes_in_a_minute_slow_the_restarts_until_a_run_lasts_a_minute() -> None:
    quick = [(float(n), n + 0.5) for n in range(5)]
    assert delays([*quick, (65, 66), (126, 185), (245, 305), (306, 307)]) == [0.1, 0.2, 0.4, 0.8, 60, 60, 60, 0.1, 0.2]


def test_crash_window_slides() -> None:
    assert delays([(0, 1), (2, 3), (4, 5), (6, 7), (8, 61.0)]) == [0.1, 0.2, 0.4, 0.8, 1.6]


def test_one_minute_of_uptime_resets_the_delay() -> None:
    assert delays([(0, 1), (2, 3), (4, 64), (65, 66)]) == [0.1, 0.2, 0.1, 0.2]


def test_crash_limit_is_configurable() -> None:
    assert delays([(float(n), n + 0.5) for n in range(3)], crashes_per_minute=3) == [0.1, 0.2, 60]

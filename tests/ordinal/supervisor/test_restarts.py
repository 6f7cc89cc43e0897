"""Restart backoff: 0.1 s doubling to 5 s, and no restart after five crashes in a minute."""

from ordinal.supervisor.restarts import RestartPolicy


def delays(runs: list[tuple[float, float]], crashes_per_minute: int = 5) -> list[float | None]:
    policy = RestartPolicy(crashes_per_minute)
    return [policy.delay_after_crash(started, died) for started, died in runs]


def test_delays_double_to_five_seconds() -> None:
    spaced = [(20.0 * n, 20.0 * n + 0.5) for n in range(8)]
    assert delays(spaced) == [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 5.0, 5.0]


def test_five_crashes_in_a_minute_stop_restarts() -> None:
    assert delays([(float(n), n + 0.5) for n in range(5)]) == [0.1, 0.2, 0.4, 0.8, None]


def test_crash_window_slides() -> None:
    assert delays([(0, 1), (2, 3), (4, 5), (6, 7), (8, 61.0)]) == [0.1, 0.2, 0.4, 0.8, 1.6]


def test_one_minute_of_uptime_resets_the_delay() -> None:
    assert delays([(0, 1), (2, 3), (4, 64), (65, 66)]) == [0.1, 0.2, 0.1, 0.2]


def test_crash_limit_is_configurable() -> None:
    assert delays([(float(n), n + 0.5) for n in range(3)], crashes_per_minute=3) == [0.1, 0.2, None]

"""When a process without progress counts as hung. Checks are 3 s apart."""

from itertools import count

import pytest

from ordinal.supervisor.watchdog import Watchdog

IDLE = "unresponsive for 15 s (hang_timeout_s)"


def run_until_hung(watchdog: Watchdog, cpu_s_per_check: float) -> tuple[int, str]:
    """Start a run that never answers, and return the number of checks and the verdict."""
    watchdog.start()
    verdicts = ((number, watchdog.detect_hang(False, number * cpu_s_per_check)) for number in count(1))
    return next(it for it in verdicts if it[1])


@pytest.mark.parametrize("has_decoders", [False, True])
@pytest.mark.parametrize("cpu_s_per_check", [0, 0.01])
def test_an_idle_process_always_gets_the_same_time(has_decoders: bool, cpu_s_per_check: float) -> None:
    watchdog = Watchdog(15, has_decoders)
    assert [run_until_hung(watchdog, cpu_s_per_check) for _ in range(2)] == [(5, IDLE), (5, IDLE)]


def test_the_limit_of_a_busy_decoder_doubles_after_each_kill() -> None:
    watchdog = Watchdog(15, has_decoders=True)
    assert [run_until_hung(watchdog, 3) for _ in range(3)] == [
        (50, "unresponsive for 150 s of CPU time; the next attempt gets 300 s"),
        (100, "unresponsive for 300 s of CPU time; the next attempt gets 600 s"),
        (200, "unresponsive for 600 s of CPU time; the next attempt gets 1200 s"),
    ]
    assert run_until_hung(watchdog, 0) == (5, IDLE)


@pytest.mark.parametrize(("cpu_s_per_check", "checks"), [(3, 5), (0.375, 40)])
def test_a_process_that_is_short_of_cpu_gets_longer(cpu_s_per_check: float, checks: int) -> None:
    assert run_until_hung(Watchdog(15, has_decoders=False), cpu_s_per_check)[0] == checks


def test_progress_renews_both_limits() -> None:
    watchdog = Watchdog(15, has_decoders=False)
    assert {watchdog.detect_hang(number % 5 == 0, 0) for number in range(50)} == {None}
    assert {watchdog.detect_hang(number % 5 == 0, 3 * number) for number in range(50)} == {None}


@pytest.mark.parametrize(("answers", "checks"), [(1_199, 10), (1_200, 5)])
def test_a_raised_limit_is_forgotten_after_an_hour_of_answers(answers: int, checks: int) -> None:
    watchdog = Watchdog(15, has_decoders=False)
    run_until_hung(watchdog, 3)
    watchdog.start()
    for _ in range(answers):
        watchdog.detect_hang(True, 0)
    assert run_until_hung(watchdog, 3)[0] == checks

"""When updates are published, in simulated time."""

import asyncio

import pytest

from exchange.market_data import update_timer
from exchange.market_data.update_timer import UpdateTimer


class Clock:
    """Stands for `time` and for the event loop's timers. Its callbacks run in `run_until`."""

    def __init__(self) -> None:
        self.now_ms = 10_000.0
        self._timers: list[tuple[float, asyncio.Handle]] = []

    def monotonic(self) -> float:
        return self.now_ms / 1000

    def get_running_loop(self) -> Clock:
        return self

    def get_debug(self) -> bool:
        return False

    def call_soon(self, callback: object, *arguments: object) -> asyncio.Handle:
        return self.call_later(0, callback, *arguments)

    def call_later(self, delay_s: float, callback: object, *arguments: object) -> asyncio.Handle:
        handle = asyncio.Handle(callback, arguments, self)
        self._timers.append((self.now_ms + 1000 * delay_s, handle))
        self._timers.sort(key=lambda timer: timer[0])
        return handle

    def run_until(self, end_ms: float) -> None:
        while self._timers and self._timers[0][0] <= max(end_ms, self.now_ms):
            due_ms, handle = self._timers.pop(0)
            if not handle.cancelled():
                self.now_ms = max(self.now_ms, due_ms)
                handle._run()
        self.now_ms = max(self.now_ms, end_ms)


def list_publications(patch: pytest.MonkeyPatch, requests_ms: range, cost_ms: float, interval_ms: int = 0) -> list[int]:
    """Return the times of the updates. Half of each one's cost is in a callback, like the write to a WebSocket."""
    clock, times = Clock(), []
    patch.setattr(update_timer, "time", clock)
    patch.setattr(update_timer, "asyncio", clock)
    start_ms = clock.now_ms

    def work() -> None:
        clock.now_ms += cost_ms / 2

    def publish() -> float:
        began_s = clock.monotonic()
        times.append(round(clock.now_ms - start_ms))
        work()
        clock.call_soon(work)
        return began_s

    timer = UpdateTimer(publish, interval_ms)
    for request_ms in requests_ms:
        clock.run_until(start_ms + request_ms)
        timer.request()
    clock.run_until(start_ms + 10_000)
    return times


def test_cheap_updates_are_published_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    assert list_publications(monkeypatch, range(0, 1_000, 5), cost_ms=0.5) == list(range(0, 1_000, 5))


def test_costly_updates_use_the_saved_time_and_then_a_fifth_of_the_time(monkeypatch: pytest.MonkeyPatch) -> None:
    assert list_publications(monkeypatch, range(0, 200, 10), cost_ms=10) == [0, 10, 20, 50, 100, 150, 200]


def test_no_pause_is_longer_than_a_second(monkeypatch: pytest.MonkeyPatch) -> None:
    assert list_publications(monkeypatch, range(0, 2_000, 600), cost_ms=500) == [0, 1_000, 2_000]


def test_an_interval_is_kept_even_if_updates_cost_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    assert list_publications(monkeypatch, range(0, 250, 7), cost_ms=0, interval_ms=100) == [0, 100, 200, 300]

"""Fixtures for scheduled resets."""

import pytest

from exchange.runtime.times import Instant
from gateway import run_gateway
from gateway.clock import instant

_A_DAY_NS = 86_400 * 1_000_000_000


class Days:
    """The gateway's schedule clock, advanced by `passed` days."""

    def __init__(self) -> None:
        self.passed = 0

    def now(self) -> Instant:
        now = instant()
        return Instant(now.monotonic, now.wall + self.passed * _A_DAY_NS)


@pytest.fixture
def days(monkeypatch: pytest.MonkeyPatch) -> Days:
    clock = Days()
    monkeypatch.setattr(run_gateway, "instant", clock.now)
    return clock

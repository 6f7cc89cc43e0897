"""How long the pacer pauses, and the order in which it runs work."""

import asyncio
import time

import pytest

from exchange.runtime.pacer import Pacer


@pytest.mark.parametrize(
    ("percent", "batch_us", "wait_us", "total_ms"),
    [
        pytest.param(50, 1_000, 0, 200, id="half of the loop"),
        pytest.param(50, 200, 0, 40, id="a faster machine replays faster"),
        pytest.param(20, 1_000, 0, 500, id="a smaller share"),
        pytest.param(50, 1_000, 3_000, 400, id="waiting for a socket adds no pause"),
        pytest.param(50, 0, 0, 10, id="virtual time advances"),
    ],
)
async def test_duration_of_100_batches(
    monkeypatch: pytest.MonkeyPatch, percent: int, batch_us: int, wait_us: int, total_ms: int
) -> None:
    """Only work and sleep advance the test's clock."""
    now, real_sleep = 0, asyncio.sleep
    pacer = Pacer(percent, lambda: now)

    def advance(nanoseconds: int) -> None:
        nonlocal now
        now += nanoseconds

    async def sleep(seconds: float) -> None:
        asyncio.get_running_loop().call_soon(advance, round(seconds * 1e9))
        await real_sleep(0)

    async def replay() -> None:
        for _ in range(100):
            await sleep(wait_us / 1e6)
            advance(batch_us * 1_000)
            await pacer.pause()

    monkeypatch.setattr(asyncio, "sleep", sleep)
    await pacer.meter(replay())
    assert now == total_ms * 1_000_000


async def test_cancellation_reaches_the_replay() -> None:
    async def replay() -> None:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await asyncio.Event().wait()

    await Pacer(50, lambda: 0).meter(replay())


async def test_other_tasks_pass_queued_work() -> None:
    pacer, order = Pacer(50, time.monotonic_ns), []

    async def work(name: str) -> None:
        async with pacer.take_turn():
            time.sleep(0.006)  # noqa: ASYNC251
            order.append(name)

    async def check_health() -> None:
        order.append("health")

    await asyncio.gather(*(work(f"work {number}") for number in range(3)), check_health())
    assert order == ["work 0", "health", "work 1", "work 2"]

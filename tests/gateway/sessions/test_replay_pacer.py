"""The replay pacer, on a clock that only work and sleep advance."""

import asyncio

import pytest

from ordinal.gateway.sessions.replay_pacer import ReplayPacer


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
    now, real_sleep = 0, asyncio.sleep
    pacer = ReplayPacer(percent, lambda: now)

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

    await ReplayPacer(50, lambda: 0).meter(replay())

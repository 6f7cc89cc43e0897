"""The order in which the pacer runs work."""

import asyncio
import time

from ordinal.gateway.public_api.pacer import Pacer


async def test_small_work_and_other_tasks_pass_queued_large_work() -> None:
    pacer, order = Pacer(), []

    async def work(name: str, is_large: bool) -> None:
        async with pacer.take_turn(is_large):
            time.sleep(0.006)  # noqa: ASYNC251
            order.append(name)

    async def check_health() -> None:
        order.append("health")

    await asyncio.gather(*(work(f"large {number}", True) for number in range(4)), work("small", False), check_health())
    assert order == ["large 0", "health", "large 1", "small", "large 2", "large 3"]

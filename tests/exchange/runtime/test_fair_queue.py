"""Holders take turns, however many requests each has."""

import asyncio

from exchange.runtime.fair_queue import FairQueue, PacedQueue


async def use(queue: FairQueue, holder: str, served: list[str], until: asyncio.Event | None = None) -> None:
    async with queue.take_turn(holder):
        served.append(holder)
        await (asyncio.sleep(0) if until is None else until.wait())


async def test_holders_alternate() -> None:
    queue, served = FairQueue(), []
    await asyncio.gather(*(use(queue, holder, served) for holder in "aaaabbc"))
    assert "".join(served) == "abcabaa"


async def test_a_newcomer_overtakes_all_that_have_had_a_turn() -> None:
    queue, served = FairQueue(), []
    looping = asyncio.gather(*(use(queue, holder, served) for holder in "aabbcc"))
    while len(served) < 3:  # noqa: ASYNC110
        await asyncio.sleep(0)
    await use(queue, "z", served)
    await looping
    assert "".join(served) == "abczabc"


async def test_one_holder_leaves_the_other_slots_free() -> None:
    queue, served, done = FairQueue(2), [], asyncio.Event()
    stuck = asyncio.gather(*(use(queue, "a", served, done) for _ in range(3)))
    await asyncio.sleep(0)
    await use(queue, "b", served)
    assert (served, queue.count("a"), queue.count("b")) == (["a", "b"], 3, 0)
    done.set()
    await stuck


async def test_canceled_requests_lose_no_slot() -> None:
    queue, served = FairQueue(), []
    async with queue.take_turn("a"):
        tasks = [asyncio.create_task(use(queue, holder, served)) for holder in "bcde"]
        await asyncio.sleep(0)
        tasks[0].cancel()
        await asyncio.sleep(0)
        tasks[1].cancel()  # it is still in the queue when the slot becomes free
    tasks[2].cancel()  # it has just been given the slot
    await asyncio.gather(*tasks, return_exceptions=True)
    assert (served, queue.is_busy, sum(map(queue.count, "abcde"))) == (["e"], False, 0)


async def test_slices_of_two_holders_alternate() -> None:
    queue, seen = PacedQueue(100, lambda: 0), []

    def join(items: list[str]) -> str:
        seen.append("".join(items))
        return seen[-1]

    results = await asyncio.gather(*(queue.map_slices(text[0], join, text, 2) for text in ("abcde", "abc", "wxyz")))
    assert results == [["ab", "cd", "e"], ["ab", "c"], ["wx", "yz"]]
    assert seen == ["ab", "wx", "cd", "yz", "e", "ab", "c"]

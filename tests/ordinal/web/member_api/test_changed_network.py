"""The Python client and a real venue, after the client's connections have fallen silent."""

import asyncio

import pytest

from ordinal import AsyncClient
from ordinal.client.local_book import HeartbeatClock
from tests.kit.narrow_link import narrow_link
from tests.kit.running_venue import RunningVenue
from tests.kit.waiting import DEADLINE_S

pytestmark = pytest.mark.long


async def test_cancel_acts_and_the_book_is_stale(venue: RunningVenue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ordinal.client.member.REPEAT_AFTER_S", 0)  # so that the order is also sent twice
    monkeypatch.setattr("ordinal.client.member._PING_AFTER_S", DEADLINE_S)
    monkeypatch.setattr("ordinal.client.local_book._STALE_S", 1)
    async with (
        asyncio.timeout(DEADLINE_S),
        narrow_link(venue.http_port, 1e9, 0) as link,
        AsyncClient(f"http://127.0.0.1:{link.port}", "acme") as client,
    ):
        await client.get_book("ALFA")
        order = await client.buy("ALFA", 1, "1.00")
        link.change_network()
        assert (await client.cancel(order.order_id)).status == "canceled"
        assert await client.list_orders() == []
        async for book in client.follow_book("ALFA"):
            if book.stale:
                break


async def test_book_recovers_after_the_clocks_have_moved_apart(
    venue: RunningVenue, monkeypatch: pytest.MonkeyPatch
) -> None:
    measure, offsets = HeartbeatClock.measure_delay, iter([-3_600])
    monkeypatch.setattr(HeartbeatClock, "measure_delay", lambda it, sent, at: measure(it, sent, at + next(offsets, 0)))
    monkeypatch.setattr("ordinal.client.local_book._LATE_RECONNECT_S", 0)
    async with asyncio.timeout(DEADLINE_S), AsyncClient(f"http://127.0.0.1:{venue.http_port}") as client:
        for is_stale in (False, True, False):
            async for book in client.follow_book("ALFA"):
                if book.stale == is_stale:
                    break

"""Helpers that log FIX clients on to a running venue."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from tests.kit.fix_client import FixClient
from tests.kit.running_demo import DEADLINE_S, RunningVenue


async def logged_on(venue: RunningVenue, comp_id: str, password: str = "demo") -> FixClient:
    """Log on with a sequence reset. Any pending reports arrive first."""
    client = await FixClient.connect(venue.port_base + 1, comp_id)
    await client.log_on(f"98=0|108=30|141=Y|554={password}|")
    assert "35=A|" in (await client.frames(1))[0]
    return client


async def logged_on_again(venue: RunningVenue, before: FixClient, password: str = "demo") -> FixClient:
    """Log on with the next sequence numbers. NextExpectedMsgSeqNum(789) acknowledges the messages received so far."""
    client = await FixClient.connect(venue.port_base + 1, before.comp_id, before.number)
    await client.log_on(f"98=0|108=30|554={password}|789={before.last_received() + 1}|")
    assert "35=A|" in (await client.frames(1))[0]
    return client


async def until_open(port: int, comp_id: str, number: int, logon: str) -> tuple[FixClient, list[str]]:
    """Retry until a gateway answers the Logon. Return the client and the reply."""
    while True:
        with suppress(OSError):
            client = await FixClient.connect(port, comp_id, number)
            with suppress(OSError):  # the kernel took the connection for a gateway that was killed just then
                await client.log_on(logon)
                if await client.first_frame():
                    return client, await client.frames(1)
            client.close()
        await asyncio.sleep(0.05)


async def wait_for(read: Callable[[RunningVenue], object], venue: RunningVenue, expected: object) -> None:
    for _ in range(DEADLINE_S * 20):
        if read(venue) == expected:
            return
        await asyncio.sleep(0.05)
    assert read(venue) == expected

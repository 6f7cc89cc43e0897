"""Helpers that log FIX clients on to a running venue."""

from tests.kit.fix_client import FixClient
from tests.kit.running_demo import RunningVenue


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

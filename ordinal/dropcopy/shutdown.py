"""Delays that end early when the service stops."""

import asyncio
from contextlib import suppress


async def wait_for_stop(stop: asyncio.Event, timeout_s: float) -> bool:
    """Wait until `stop` is set or the timeout expires, and return whether it is set."""
    with suppress(TimeoutError):
        await asyncio.wait_for(stop.wait(), timeout_s)
    return stop.is_set()

"""Part `sessions`: the effect of a logon storm on live sessions."""

import asyncio
from pathlib import Path
from typing import Any

import uvloop
from rich.table import Table

from bench.counting_session import connect
from bench.measured_run import MeasuredRun, delays, run_rate
from bench.tables import table
from bench.venues import generated_venue
from tests.kit.load.client import LoadClient, LoadSession
from tests.kit.load.layout import VenueLayout
from tests.kit.load.order_program import seeded_program
from tests.kit.running_venue import RunningVenue

MAX_ATTEMPTS = 20
STORM = VenueLayout(gateways=1, participants=125, hash_memory=19 * 1024)
"""Uses the same argon2 cost as `ordinal hash-password`."""
LIVE_SESSIONS = 4
RATE, RATE_SECONDS = 1_000.0, 2


def measure(scratch: Path) -> dict[str, Any]:
    """Measure live latency before and during a logon storm."""
    scratch.mkdir(parents=True, exist_ok=True)
    return uvloop.run(_logons(scratch))


async def live_run(live: LoadClient, prefix: str) -> MeasuredRun:
    """Send orders at a fixed rate and measure their latency."""
    program = seeded_program(int(RATE * RATE_SECONDS), len(live.sessions), prefix=prefix)
    return await run_rate(live, program, RATE, {})


async def _logons(scratch: Path) -> dict[str, Any]:
    async with generated_venue(scratch, STORM) as venue:
        live = await LoadClient.connect(venue.host, venue.order_entry_port, STORM.order_entry[:LIVE_SESSIONS])
        alone = await live_run(live, "a")
        storm = asyncio.create_task(_log_all_on(venue, STORM.order_entry[LIVE_SESSIONS:]))
        during = await live_run(live, "b")
        figures = await storm
        await live.close()
    return figures | {"live_alone_us": delays(alone.reports), "live_during_us": delays(during.reports)}


async def _log_all_on(venue: RunningVenue, comp_ids: list[str]) -> dict[str, Any]:
    """Log on all sessions concurrently, retrying failed Logons as a FIX engine would."""
    loop = asyncio.get_running_loop()
    start = loop.time()
    tries = await asyncio.gather(*(_log_on(venue, comp_id) for comp_id in comp_ids))
    return {"sessions": len(comp_ids), "seconds": round(loop.time() - start, 2), "tries": sum(tries)}


async def _log_on(venue: RunningVenue, comp_id: str) -> int:
    for number in range(1, MAX_ATTEMPTS):
        session = await connect(LoadSession(comp_id), venue.host, venue.order_entry_port)
        if await asyncio.gather(session.logged_on, return_exceptions=True) == [None]:
            return number
    raise TimeoutError(f"{comp_id} could not log on")


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate the duration of the storm and its effect."""
    rows = [
        [f"{result['sessions']} logons at once, s", result["seconds"]],
        ["live sessions during and before, p99 ms", p99_pair(result)],
    ]
    return [table("Logon storm", ["metric", "value"], rows)]


def p99_pair(figures: dict[str, Any]) -> str:
    """Format the p99 of live sessions with and without the disturbance, in milliseconds."""
    return f"{figures['live_during_us']['p99'] / 1000:.1f}, {figures['live_alone_us']['p99'] / 1000:.1f}"

"""Part `sessions`: throughput with many members, and the effect of a logon storm on live sessions."""

import asyncio
from pathlib import Path
from typing import Any

import uvloop
from rich.table import Table

from bench.counting_session import connect
from bench.load_client import LoadClient, LoadSession
from bench.measured_run import MeasuredRun, delays, run_rate
from bench.network_config import VenueLayout
from bench.order_program import seeded_program
from bench.side_by_side import compared_venues
from bench.tables import as_range, cpu_table, spread, table
from bench.venue_config import WINDOW
from bench.venue_process import VenueProcess, generated_venue

FEW = VenueLayout(gateways=1, sessions_each=1)
MANY = VenueLayout(gateways=1, sessions_each=1, participants=100)
ROUNDS, FEW_OPEN = 3, 4_000
WINDOW_ORDERS, FEW_OPEN_ORDERS = 200_000, 50_000
"""Several times the total number of outstanding requests."""
MAX_ATTEMPTS = 20
STORM = VenueLayout(gateways=1, participants=125, hash_memory=19 * 1024)
"""Uses the same argon2 cost as `ordinal hash-password`."""
LIVE_SESSIONS = 4
RATE, RATE_SECONDS = 1_000.0, 2

_Round = dict[str, MeasuredRun]
"""Runs by limit on outstanding requests: `window` per session, or `few_open` in total."""


def measure(scratch: Path) -> dict[str, Any]:
    """Measure orders/s with 4 and 100 participants, and live latency during a logon storm."""
    scratch.mkdir(parents=True, exist_ok=True)
    return uvloop.run(_measure(scratch))


async def _measure(scratch: Path) -> dict[str, Any]:
    return {
        "participants": await _participants(scratch),
        "logons": await _logons(scratch),
    }


# --- many members


async def _participants(scratch: Path) -> dict[str, Any]:
    few, many = runs = list[_Round](), list[_Round]()
    async with compared_venues(scratch, (FEW, MANY)) as venues:
        for number in range(1 + ROUNDS):
            for venue, per_venue in zip(venues, runs, strict=True):
                per_venue.append(
                    {
                        "window": await venue.run(WINDOW_ORDERS, WINDOW, 2 * number),
                        "few_open": await venue.run(FEW_OPEN_ORDERS, FEW_OPEN // venue.sessions, 2 * number + 1),
                    }
                )
    return {
        mode: {
            "few": _figures([per_round[mode] for per_round in few[1:]]),
            "many": _figures([per_round[mode] for per_round in many[1:]]),
            "throughput_loss_percent": spread(
                [_lost_percent(less[mode], more[mode]) for less, more in zip(few[1:], many[1:], strict=True)]
            ),
        }
        for mode in ("window", "few_open")
    }


def _figures(runs: list[MeasuredRun]) -> dict[str, Any]:
    """Return the figures of the median run."""
    ordered = sorted(runs, key=lambda run: run.reports.orders_per_second)
    return ordered[len(ordered) // 2].figures()


def _lost_percent(few: MeasuredRun, many: MeasuredRun) -> float:
    return 100 * (1 - many.reports.orders_per_second / few.reports.orders_per_second)


async def live_run(live: LoadClient, prefix: str) -> MeasuredRun:
    """Send orders at a fixed rate and measure their latency."""
    program = seeded_program(int(RATE * RATE_SECONDS), len(live.sessions), prefix=prefix)
    return await run_rate(live, program, RATE, {})


# --- logon storm


async def _logons(scratch: Path) -> dict[str, Any]:
    async with generated_venue(scratch, STORM) as venue:
        live = await LoadClient.connect(venue.host, venue.order_entry_port, STORM.order_entry[:LIVE_SESSIONS])
        alone = await live_run(live, "a")
        storm = asyncio.create_task(_log_all_on(venue, STORM.order_entry[LIVE_SESSIONS:]))
        during = await live_run(live, "b")
        figures = await storm
        await live.close()
    return figures | {"live_alone_us": delays(alone.reports), "live_during_us": delays(during.reports)}


async def _log_all_on(venue: VenueProcess, comp_ids: list[str]) -> dict[str, Any]:
    """Log on all sessions concurrently, retrying failed Logons as a FIX engine would."""
    loop = asyncio.get_running_loop()
    start = loop.time()
    tries = await asyncio.gather(*(_log_on(venue, comp_id) for comp_id in comp_ids))
    return {"sessions": len(comp_ids), "seconds": round(loop.time() - start, 2), "tries": sum(tries)}


async def _log_on(venue: VenueProcess, comp_id: str) -> int:
    for number in range(1, MAX_ATTEMPTS):
        session = await connect(LoadSession(comp_id), venue.host, venue.order_entry_port)
        if await asyncio.gather(session.logged_on, return_exceptions=True) == [None]:
            return number
    raise TimeoutError(f"{comp_id} could not log on")


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate both measurements, and CPU by process for the throughput runs."""
    result_tables = [table("Sessions", ["metric", "value"], _rows(result))]
    for size, title in (
        ("few", f"{FEW.participants} participants"),
        ("many", f"{MANY.participants} participants"),
    ):
        result_tables.append(
            cpu_table(f"{title}, by process", result["participants"]["window"][size]["cpu_us_per_order"])
        )
    return result_tables


def _rows(result: dict[str, Any]) -> list[list[str | int | float]]:
    rows: list[list[str | int | float]] = []
    for mode, title in (("window", f"{WINDOW} requests open each"), ("few_open", f"{FEW_OPEN:,} open in all")):
        runs = result["participants"][mode]
        rows += [
            [f"orders/s, {FEW.participants} participants, {title}", runs["few"]["orders_per_second"]],
            [f"orders/s, {MANY.participants} participants, {title}", runs["many"]["orders_per_second"]],
            ["throughput loss, %, median and range", as_range(runs["throughput_loss_percent"])],
        ]
    logons = result["logons"]
    return [
        *rows,
        [f"{logons['sessions']} logons at once, s", logons["seconds"]],
        ["live sessions during and before, p99 ms", p99_pair(logons)],
    ]


def p99_pair(figures: dict[str, Any]) -> str:
    """Format the p99 of live sessions with and without the disturbance, in milliseconds."""
    return f"{figures['live_during_us']['p99'] / 1000:.1f}, {figures['live_alone_us']['p99'] / 1000:.1f}"

"""Part `sessions`: what many members cost, and what simultaneous Logons cost the others."""

import asyncio
from pathlib import Path
from typing import Any

import uvloop
from rich.table import Table

from bench.counting_session import connect
from bench.load_client import LoadClient, LoadSession
from bench.measured_run import MeasuredRun, delays, run_rate
from bench.network_config import Network
from bench.order_program import seeded_program
from bench.side_by_side import contestants
from bench.tables import as_range, cpu_table, spread, table
from bench.venue_config import WINDOW
from bench.venue_process import VenueProcess, network_venue

FEW = Network(gateways=1, sessions_each=1)
MANY = Network(gateways=1, sessions_each=1, participants=100)
ROUNDS, FEW_OPEN = 3, 4_000
WINDOW_ORDERS, FEW_OPEN_ORDERS = 200_000, 50_000
"""Several times as many as all sessions have open."""
MOST_TRIES = 20
STORM = Network(gateways=1, participants=125, hash_memory=19 * 1024)
"""With passwords as `ordinal hash-password` makes them."""
LIVE_SESSIONS = 4
RATE, RATE_SECONDS = 1_000.0, 2

_Round = dict[str, MeasuredRun]
"""By how many requests are open: `window` each, or `few_open` in all."""


def measure(scratch: Path) -> dict[str, Any]:
    """Orders/s with 4 and with 100 participants, and a storm of logons beside live sessions."""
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
    async with contestants(scratch, (FEW, MANY)) as venues:
        for number in range(1 + ROUNDS):
            for venue, of_venue in zip(venues, runs, strict=True):
                of_venue.append(
                    {
                        "window": await venue.run(WINDOW_ORDERS, WINDOW, 2 * number),
                        "few_open": await venue.run(FEW_OPEN_ORDERS, FEW_OPEN // venue.sessions, 2 * number + 1),
                    }
                )
    return {
        way: {
            "few": _figures([of_round[way] for of_round in few[1:]]),
            "many": _figures([of_round[way] for of_round in many[1:]]),
            "lost_by_many_percent": spread(
                [_lost_percent(less[way], more[way]) for less, more in zip(few[1:], many[1:], strict=True)]
            ),
        }
        for way in ("window", "few_open")
    }


def _figures(runs: list[MeasuredRun]) -> dict[str, Any]:
    """The median run's."""
    ordered = sorted(runs, key=lambda run: run.reports.orders_per_second)
    return ordered[len(ordered) // 2].figures()


def _lost_percent(few: MeasuredRun, many: MeasuredRun) -> float:
    return 100 * (1 - many.reports.orders_per_second / few.reports.orders_per_second)


async def live_run(live: LoadClient, prefix: str) -> MeasuredRun:
    """Send orders at a fixed rate and measure their latency."""
    program = seeded_program(int(RATE * RATE_SECONDS), len(live.sessions), prefix=prefix)
    return await run_rate(live, program, RATE, {})


# --- all at once


async def _logons(scratch: Path) -> dict[str, Any]:
    async with network_venue(scratch, STORM) as venue:
        live = await LoadClient.connect(venue.host, venue.order_entry_port, STORM.order_entry[:LIVE_SESSIONS])
        alone = await live_run(live, "a")
        storm = asyncio.create_task(_log_all_on(venue, STORM.order_entry[LIVE_SESSIONS:]))
        beside = await live_run(live, "b")
        figures = await storm
        await live.close()
    return figures | {"live_alone_us": delays(alone.reports), "live_beside_us": delays(beside.reports)}


async def _log_all_on(venue: VenueProcess, comp_ids: list[str]) -> dict[str, Any]:
    """All at once; who is not let in tries again, as an engine does."""
    loop = asyncio.get_running_loop()
    start = loop.time()
    tries = await asyncio.gather(*(_log_on(venue, comp_id) for comp_id in comp_ids))
    return {"sessions": len(comp_ids), "seconds": round(loop.time() - start, 2), "tries": sum(tries)}


async def _log_on(venue: VenueProcess, comp_id: str) -> int:
    for number in range(1, MOST_TRIES):
        session = await connect(LoadSession(comp_id), venue.host, venue.order_entry_port)
        if await asyncio.gather(session.logged_on, return_exceptions=True) == [None]:
            return number
    raise TimeoutError(f"{comp_id} is not let in")


def tables(result: dict[str, Any]) -> list[Table]:
    """Figures of both, and CPU by process for the first."""
    made = [table("Sessions", ["what", "figure"], _rows(result))]
    for who, title in (
        ("few", f"{FEW.participants} participants"),
        ("many", f"{MANY.participants} participants"),
    ):
        made.append(cpu_table(f"{title}, by process", result["participants"]["window"][who]["cpu_us_per_order"]))
    return made


def _rows(result: dict[str, Any]) -> list[list[str | int | float]]:
    rows: list[list[str | int | float]] = []
    for way, title in (("window", f"{WINDOW} requests open each"), ("few_open", f"{FEW_OPEN:,} open in all")):
        runs = result["participants"][way]
        rows += [
            [f"orders/s, {FEW.participants} participants, {title}", runs["few"]["orders_per_second"]],
            [f"orders/s, {MANY.participants} participants, {title}", runs["many"]["orders_per_second"]],
            ["lost by the many, %, and of each round", as_range(runs["lost_by_many_percent"])],
        ]
    logons = result["logons"]
    return [
        *rows,
        [f"{logons['sessions']} logons at once, s", logons["seconds"]],
        ["live sessions meanwhile, and before, ms p99", p99_pair(logons)],
    ]


def p99_pair(figures: dict[str, Any]) -> str:
    """Format the p99 of live sessions with and without the disturbance, in milliseconds."""
    return f"{figures['live_beside_us']['p99'] / 1000:.1f}, {figures['live_alone_us']['p99'] / 1000:.1f}"

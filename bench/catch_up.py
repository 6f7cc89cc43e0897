"""Part `catch_up`: the replay rate of a session that is far behind, and the latency of live sessions meanwhile."""

import asyncio
import time
from pathlib import Path
from statistics import median
from typing import Any

import uvloop
from rich.table import Table

from bench.load_client import LoadClient
from bench.measured_run import percentiles_us, run_window
from bench.network_config import Network
from bench.order_program import BUY, DAY, IMMEDIATE_OR_CANCEL, MIDDLE_TICKS, SELL, SYMBOLS, OrderProgram
from bench.process_usage import resident_bytes
from bench.reader_process import reader_process
from bench.sessions import FEW_OPEN, LIVE_SESSIONS, live_run, p99_pair
from bench.tables import table
from bench.venue_process import VenueProcess, network_venue

BEHIND_REPORTS, FILLS_A_RUN = 1_000_000, 25_000
"""The backlog must outlast at least one run of the live sessions."""
BEHIND = Network(gateways=1, copies=1)
BUFFERS_FILL_S, BUFFERS_DRAIN_S = 1.0, 0.5


def measure(scratch: Path) -> dict[str, Any]:
    """Measure the catch-up of an order-entry session and of a drop copy."""
    scratch.mkdir(parents=True, exist_ok=True)
    return uvloop.run(_catch_up(scratch))


async def _catch_up(scratch: Path) -> dict[str, Any]:
    """Of an order-entry session beside live ones at the same gateway, and of the drop copy of the same reports."""
    behind, *others = BEHIND.order_entry
    async with network_venue(scratch, BEHIND) as venue:
        await _fall_behind(venue, behind, others[:-LIVE_SESSIONS])
        live = await LoadClient.connect(venue.host, venue.order_entry_port, others[-LIVE_SESSIONS:])
        figures = {
            "order_entry": await _catch_up_one(venue, live, behind, "gateway-1", venue.order_entry_port),
            "drop_copy": await _catch_up_one(venue, live, BEHIND.drop_copies[0], "copies-", venue.drop_copy_port),
        }
        await live.close()
    return figures


async def _catch_up_one(
    venue: VenueProcess, live: LoadClient, comp_id: str, gateways: str, port: int
) -> dict[str, Any]:
    """It reads in every second run of the live sessions, until it is no more behind."""
    pids = [pid for name, pid in (await venue.processes()).items() if name.startswith(gateways)]
    before = list(map(resident_bytes, pids))
    speeds: list[float] = []
    growth = 0
    alone: list[int] = []
    beside: list[int] = []
    async with reader_process(comp_id, venue.host, port) as reader:
        while True:
            await reader.read(False)
            await asyncio.sleep(BUFFERS_FILL_S)
            without = await live_run(live, f"a{port}-{len(speeds)}-")
            await reader.read(True)
            await asyncio.sleep(BUFFERS_DRAIN_S)
            received, start = await reader.read(True), time.monotonic()
            together = await live_run(live, f"b{port}-{len(speeds)}-")
            reports, end = await reader.read(True), time.monotonic()
            speeds.append((reports - received) / (end - start))
            growth = max(growth, *(resident_bytes(pid) - size for pid, size in zip(pids, before, strict=True)))
            if reports >= BEHIND_REPORTS:
                break  # it had nothing to do for a part of this run
            alone += without.reports.answer_delays
            beside += together.reports.answer_delays
    return {
        "reports": reports,
        "reports_per_second": round(median(speeds[:-1])),
        "gateway_growth_mib": round(growth / 2**20, 1),
        "live_alone_us": percentiles_us(alone),
        "live_beside_us": percentiles_us(beside),
    }


async def _fall_behind(venue: VenueProcess, behind: str, others: list[str]) -> None:
    """One member's resting orders are hit one lot at a time while it is away."""
    away = await LoadClient.connect(venue.host, venue.order_entry_port, [behind])
    resting = OrderProgram("rest", 1)
    for symbol in SYMBOLS:
        resting.add_order(0, symbol, BUY, BEHIND_REPORTS // len(SYMBOLS), MIDDLE_TICKS + 1_000, DAY)
    await run_window(away, resting, len(SYMBOLS), {}, trades=False)
    await away.close()
    hitting = await LoadClient.connect(venue.host, venue.order_entry_port, others)
    for number in range(BEHIND_REPORTS // FILLS_A_RUN):
        program = OrderProgram(f"h{number}-", len(others))
        for fill in range(FILLS_A_RUN):
            program.add_order(
                fill % len(others), SYMBOLS[fill % len(SYMBOLS)], SELL, 1, MIDDLE_TICKS + 1_000, IMMEDIATE_OR_CANCEL
            )
        await run_window(hitting, program, FEW_OPEN // len(others), {}, trades=False)
    await hitting.close()


def tables(result: dict[str, Any]) -> list[Table]:
    """Return the figures of both sessions."""
    rows: list[list[str | int | float]] = []
    for who, behind in result.items():
        rows += [
            [f"{behind['reports']:,} reports behind, {who.replace('_', ' ')}: reports/s", behind["reports_per_second"]],
            ["growth of its gateway, MiB", behind["gateway_growth_mib"]],
            ["live sessions meanwhile, and before, ms p99", p99_pair(behind)],
        ]
    return [table("Catch-up", ["what", "figure"], rows)]

"""Part `catch_up`: the replay rate of a session that is far behind, and the latency of live sessions meanwhile."""

import asyncio
import time
from pathlib import Path
from statistics import median
from typing import Any

import uvloop
from rich.table import Table

from bench.measured_run import percentiles_us, run_window
from bench.process_usage import resident_bytes
from bench.reader_process import reader_process
from bench.sessions import LIVE_SESSIONS, live_run, p99_pair
from bench.tables import table
from bench.venues import generated_venue
from tests.kit.load.client import LoadClient
from tests.kit.load.layout import VenueLayout
from tests.kit.load.order_program import BUY, DAY, IMMEDIATE_OR_CANCEL, MIDDLE_TICKS, SELL, SYMBOLS, OrderProgram
from tests.kit.running_venue import RunningVenue

BACKLOG_REPORTS, FILLS_PER_RUN = 1_000_000, 25_000
"""The backlog must outlast at least one run of the live sessions."""
LAYOUT = VenueLayout(gateways=1, drop_copy_count=1)
BUFFERS_FILL_S, BUFFERS_DRAIN_S = 1.0, 0.5
IDLE_SAMPLE_S = 1.0
IN_FLIGHT = 4_000


def measure(scratch: Path) -> dict[str, Any]:
    """Measure the catch-up of an order-entry session and of a drop copy."""
    scratch.mkdir(parents=True, exist_ok=True)
    return uvloop.run(_catch_up(scratch))


async def _catch_up(scratch: Path) -> dict[str, Any]:
    """Measure an order-entry session that shares a gateway with live sessions, then its drop copy."""
    lagging, *others = LAYOUT.order_entry
    async with generated_venue(scratch, LAYOUT) as venue:
        await _build_backlog(venue, lagging, others[:-LIVE_SESSIONS])
        live = await LoadClient.connect(venue.host, venue.order_entry_port, others[-LIVE_SESSIONS:])
        figures = {
            "order_entry": await _catch_up_one(venue, live, lagging, "gateway-1", venue.order_entry_port),
            "drop_copy": await _catch_up_one(venue, live, LAYOUT.drop_copies[0], "copies-", venue.drop_copy_port),
        }
        await live.close()
    return figures


async def _catch_up_one(
    venue: RunningVenue, live: LoadClient, comp_id: str, gateways: str, port: int
) -> dict[str, Any]:
    """Let the lagging session read during every second run of the live sessions, until it has caught up."""
    pids = [pid for name, pid in (await venue.processes()).items() if name.startswith(gateways)]
    before = list(map(resident_bytes, pids))
    speeds: list[float] = []
    growth = 0
    alone: list[int] = []
    during: list[int] = []
    async with reader_process(comp_id, venue.host, port) as reader:
        await reader.set_reading(True)
        await asyncio.sleep(BUFFERS_DRAIN_S)
        received, start = await reader.set_reading(True), time.monotonic()
        await asyncio.sleep(IDLE_SAMPLE_S)
        idle_speed = (await reader.set_reading(True) - received) / (time.monotonic() - start)
        while True:
            await reader.set_reading(False)
            await asyncio.sleep(BUFFERS_FILL_S)
            without = await live_run(live, f"a{port}-{len(speeds)}-")
            await reader.set_reading(True)
            await asyncio.sleep(BUFFERS_DRAIN_S)
            received, start = await reader.set_reading(True), time.monotonic()
            together = await live_run(live, f"b{port}-{len(speeds)}-")
            reports, end = await reader.set_reading(True), time.monotonic()
            speeds.append((reports - received) / (end - start))
            growth = max(growth, *(resident_bytes(pid) - size for pid, size in zip(pids, before, strict=True)))
            if reports >= BACKLOG_REPORTS:
                break  # the replay finished partway through this run
            alone += without.reports.answer_delays
            during += together.reports.answer_delays
    return {
        "reports": reports,
        "reports_per_second": round(median(speeds[:-1])),
        "idle_reports_per_second": round(idle_speed),
        "gateway_growth_mib": round(growth / 2**20, 1),
        "live_alone_us": percentiles_us(alone),
        "live_during_us": percentiles_us(during),
    }


async def _build_backlog(venue: RunningVenue, lagging: str, others: list[str]) -> None:
    """Build a backlog by filling a disconnected member's resting orders one lot at a time."""
    maker = await LoadClient.connect(venue.host, venue.order_entry_port, [lagging])
    resting = OrderProgram("rest", 1)
    for symbol in SYMBOLS:
        resting.add_order(0, symbol, BUY, BACKLOG_REPORTS // len(SYMBOLS), MIDDLE_TICKS + 1_000, DAY)
    await run_window(maker, resting, len(SYMBOLS), {}, trades=False)
    await maker.close()
    takers = await LoadClient.connect(venue.host, venue.order_entry_port, others)
    for number in range(BACKLOG_REPORTS // FILLS_PER_RUN):
        program = OrderProgram(f"h{number}-", len(others))
        for fill in range(FILLS_PER_RUN):
            program.add_order(
                fill % len(others), SYMBOLS[fill % len(SYMBOLS)], SELL, 1, MIDDLE_TICKS + 1_000, IMMEDIATE_OR_CANCEL
            )
        await run_window(takers, program, IN_FLIGHT // len(others), {}, trades=False)
    await takers.close()


def tables(result: dict[str, Any]) -> list[Table]:
    """Return the figures of both sessions."""
    rows: list[list[str | int | float]] = []
    for purpose, lagging in result.items():
        rows += [
            [
                f"{lagging['reports']:,} reports behind, {purpose.replace('_', ' ')}: reports/s",
                lagging["reports_per_second"],
            ],
            ["the same on an idle venue", lagging["idle_reports_per_second"]],
            ["gateway memory growth, MiB", lagging["gateway_growth_mib"]],
            ["live sessions during and before, p99 ms", p99_pair(lagging)],
        ]
    return [table("Catch-up", ["metric", "value"], rows)]

"""Part `memory`: resident memory after many orders, all filled or canceled. Slow, so it runs only on request."""

from pathlib import Path
from typing import Any

import uvloop
from rich.table import Table

from bench.measured_run import MeasuredRun, run_window
from bench.process_usage import resident_mib
from bench.tables import table
from bench.venues import scratch_venue
from tests.kit.load.client import LoadClient
from tests.kit.load.config import COMP_IDS, WINDOW
from tests.kit.load.order_program import OrderProgram, seeded_program
from tests.kit.running_venue import RunningVenue

FIRST_ORDERS, LAST_ORDERS = 500_000, 2_000_000
BATCH_ORDERS = 100_000
Live = list[tuple[int, str, str, int, int]]


def measure(scratch: Path) -> dict[str, Any]:
    """Measure each process's RSS in MiB at two order counts, and the growth in percent."""
    with scratch_venue(scratch) as venue:
        return uvloop.run(_measure(venue))


async def _measure(venue: RunningVenue) -> dict[str, Any]:
    await venue.wait_until_open()
    processes = await venue.processes()
    client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
    samples: dict[str, dict[str, float]] = {}
    entered = batch = 0
    try:
        while entered < LAST_ORDERS:
            run = await _run_batch_and_cancel(client, processes, batch)
            entered += run.reports.new_orders
            batch += 1
            if (entered >= FIRST_ORDERS and not samples) or entered >= LAST_ORDERS:
                samples[str(entered)] = resident_mib(processes)
    finally:
        await client.close()
    first, last = samples.values()
    growth = {name: round((last[name] / first[name] - 1) * 100, 1) for name in first if first[name]}
    return {"resident_mib_by_orders": samples, "growth_percent": growth}


async def _run_batch_and_cancel(client: LoadClient, processes: dict[str, int], batch: int) -> MeasuredRun:
    """Send a batch of orders, then cancel those left in the book."""
    sessions = len(COMP_IDS)
    run = await run_window(client, seeded_program(BATCH_ORDERS, sessions, batch + 1, f"b{batch}."), WINDOW, processes)
    if run.reports.live:
        await run_window(client, _cancels(run.reports.live, f"c{batch}."), WINDOW, processes)
    return run


def _cancels(live: Live, prefix: str) -> OrderProgram:
    program = OrderProgram(prefix, len(COMP_IDS))
    for session, cl_ord_id, symbol, side, leaves in live:
        program.add_cancel(session, cl_ord_id, symbol, side, leaves)
    return program


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate RSS by process at both order counts."""
    samples = result["resident_mib_by_orders"]
    rows = [
        [name, *(sample[name] for sample in samples.values()), f"{growth:+}"]
        for name, growth in result["growth_percent"].items()
    ]
    return [table("Memory with no open orders, MiB", ["process", *(f"{int(n):,} orders" for n in samples), "%"], rows)]

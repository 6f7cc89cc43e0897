"""Part `checkpoints`: their cost at full load, and how long one pauses a matcher.

Two venues run, one with default checkpoints and one with none, and are loaded alternately.
"""

from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import uvloop
from rich.table import Table

from bench import checkpoint_hold
from bench.measured_run import MeasuredRun, run_window
from bench.tables import table
from bench.venues import scratch_venue
from tests.kit.load.client import LoadClient
from tests.kit.load.config import COMP_IDS, WARM_UP_ORDERS, WINDOW, config_with
from tests.kit.load.order_program import seeded_program
from tests.kit.running_venue import RunningVenue

ROUNDS, ROUND_ORDERS = 4, 87_500
"""The total ends just after a cut, so the checkpoints written are in proportion to the orders entered."""
NEVER = 1_000_000_000
WITH, WITHOUT = "with", "without"


def measure(scratch: Path) -> dict[str, Any]:
    """Measure each venue's time and CPU per order, the difference in percent, and the checkpoint pauses."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(TemporaryDirectory()))
        without = config_with(directory, checkpoint_records=NEVER, checkpoint_s=NEVER)
        venues = {WITH: stack.enter_context(scratch_venue(scratch))}
        venues[WITHOUT] = stack.enter_context(scratch_venue(scratch, without))
        result = uvloop.run(_measure(venues))
    return result | {"hold_ms": checkpoint_hold.measure()}


async def _measure(venues: dict[str, RunningVenue]) -> dict[str, Any]:
    clients: dict[str, LoadClient] = {}
    runs: dict[str, list[MeasuredRun]] = {name: [] for name in venues}
    for name, venue in venues.items():
        await venue.wait_until_open()
        clients[name] = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
        await run_window(clients[name], seeded_program(WARM_UP_ORDERS, len(COMP_IDS), prefix="w"), WINDOW, {})
    try:
        for number in range(ROUNDS):
            for name in (WITH, WITHOUT) if number % 2 else (WITHOUT, WITH):
                program = seeded_program(ROUND_ORDERS, len(COMP_IDS), number, f"r{number}.")
                processes = await venues[name].processes()
                runs[name].append(await run_window(clients[name], program, WINDOW, processes))
    finally:
        for client in clients.values():
            await client.close()
    figures = {name: _figures(per_venue) for name, per_venue in runs.items()}
    costs = {figure: _percent_more(figures[WITH][figure], figures[WITHOUT][figure]) for figure in figures[WITH]}
    return {"venues": figures, "cost_percent": costs}


def _figures(runs: list[MeasuredRun]) -> dict[str, float]:
    """Return elapsed time and venue CPU per order, over all rounds."""
    orders = sum(run.reports.requests for run in runs)
    cpu = sum(used for run in runs for name, used in run.cpu.items() if name != "load client")
    return {
        "us_per_order": round(sum(run.reports.seconds for run in runs) * 1e6 / orders, 2),
        "cpu_us_per_order": round(cpu / orders, 2),
    }


def _percent_more(value: float, other: float) -> float:
    return round((value / other - 1) * 100, 1)


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate the cost per order and the matcher's pauses."""
    names = {"us_per_order": "time per order, µs", "cpu_us_per_order": "CPU per order, venue's processes, µs"}
    rows = [
        [text, result["venues"][WITH][name], result["venues"][WITHOUT][name], f"{result['cost_percent'][name]:+}"]
        for name, text in names.items()
    ]
    hold = result["hold_ms"]
    return [
        table("Checkpoints at full load", ["metric", "with", "without", "%"], rows),
        table(
            f"A matcher with {checkpoint_hold.RESTING:,} resting orders, longest, ms",
            ["fork", f"{2 * checkpoint_hold.BATCH_ORDERS} requests after the fork", "the same without a fork"],
            [[hold["fork"], hold["batch"], hold["usual_batch"]]],
        ),
    ]

"""Part `overhead`: what the message log and metrics cost in saturated throughput, in alternating rounds.

Counters and histograms cannot be turned off, so only a baseline from before they were added shows their cost.
"""

import asyncio
from collections import defaultdict
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any
from urllib.request import urlopen

import uvloop
from rich.table import Table

from bench.latency.options import BASELINE, Options
from bench.latency.rounds import SATURATED_IN_FLIGHT, SATURATED_ORDERS
from bench.latency.targets import DEADLINE_S, ROOT, Target, check_out, start_target
from bench.tables import as_range, spread, table
from tests.kit.load.config import WARM_UP_ORDERS
from tests.kit.load.order_program import seeded_program
from tests.kit.ports import HOST
from tests.kit.running_venue import VenueError

ON, OFF = "on", "off"
SESSIONS = 8
_LABELS = {ON: "message log on, metrics scraped", OFF: "message log off, not scraped", BASELINE: "baseline"}
_Cpu = dict[str, dict[str, float]]
"""CPU microseconds per order, by side and process."""


def measure(options: Options, scratch: Path) -> dict[str, Any]:
    """Return each side's orders per second by round, how much lower those of side ON are, and CPU by process."""
    scratch.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory() as checkout, TemporaryDirectory(dir=scratch) as directory:
        trees = {ON: ROOT, OFF: ROOT}
        if options.baseline:
            trees[BASELINE] = check_out(options.baseline, Path(checkout))
        rates, cpu = uvloop.run(_alternate(trees, options.rounds, Path(directory)))
    costs = {
        name: spread([100 * (1 - on / other) for on, other in zip(rates[ON], rates[name], strict=True)])
        for name in rates
        if name != ON
    }
    return {"commit": options.baseline, "orders_per_second": rates, "cost_percent": costs, "cpu_us_per_order": cpu}


async def _alternate(trees: dict[str, Path], rounds: int, directory: Path) -> tuple[dict[str, list[float]], _Cpu]:
    window = SATURATED_IN_FLIGHT // SESSIONS
    rates: dict[str, list[float]] = {name: [] for name in trees}
    cpu: _Cpu = {name: defaultdict(float) for name in trees}
    async with AsyncExitStack() as stack:
        targets = []
        for name, tree in trees.items():
            targets.append(await start_target(stack, name, tree, SESSIONS, directory / name, message_log=name != OFF))
            await targets[-1].run(seeded_program(WARM_UP_ORDERS, SESSIONS, prefix="w"), window=window)
        for number in range(rounds):
            program = seeded_program(SATURATED_ORDERS, SESSIONS, number, f"{number}-")
            first = number % len(targets)
            for target in targets[first:] + targets[:first]:
                scrapes = [_scrape(target)] if target.name == ON else []
                (reports, usage), *_ = await asyncio.gather(target.run(program, window=window), *scrapes)
                rates[target.name].append(reports.orders_per_second)
                for process in target.pids:
                    cpu[target.name][process] += usage[process]["cpu_us"] / reports.requests / rounds
        status = await targets[0].venue.status(next(name for name in targets[0].pids if name.startswith("gateway")))
        if status.counters.message_log_dropped_bytes or not status.message_log_processed:
            raise VenueError(f"the message log is incomplete:\n{targets[0].venue.log_tail()}")
    return rates, cpu


async def _scrape(target: Target) -> None:
    """Fetch the metrics once while the load runs, which is more often than Prometheus would."""

    def fetch() -> None:
        with urlopen(f"http://{HOST}:{target.venue.http_port}/metrics", timeout=DEADLINE_S) as response:
            response.read()

    while not any(session.arrivals for session in target.client.sessions):  # noqa: ASYNC110
        await asyncio.sleep(0.01)
    await asyncio.to_thread(fetch)


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate each side's median throughput, and the median and range of the cost over the rounds."""
    costs = {name: as_range(cost) for name, cost in result["cost_percent"].items()}
    rows = [
        [_LABELS[name], round(median(rates)), costs.get(name, "")]
        for name, rates in result["orders_per_second"].items()
    ]
    title = f"Saturated throughput, {SESSIONS} sessions with drop copies"
    cpu = result["cpu_us_per_order"]
    cpu_rows = [[process, *(round(side.get(process, 0), 2) for side in cpu.values())] for process in cpu[ON]]
    cpu_rows.append(["total", *(round(sum(side.values()), 2) for side in cpu.values())])
    return [
        table(title, ["side", "orders/s", "first side is slower by, %"], rows),
        table("CPU, µs per order", ["process", *cpu], cpu_rows),
    ]

"""Compares the working tree with another commit: `make bench BASELINE=<commit>`.

Both trees use this environment's packages and the same load client. They run one at a time, in alternating order, so
that drift in the machine's speed affects both. Each uses its own bench/bench.toml.
"""

import compileall
import subprocess
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any

import uvloop
from rich.table import Table

from bench.end_to_end import RATE, SINGLE_ORDERS, WARM_UP_ORDERS
from bench.load_client import LoadClient
from bench.measured_run import delays, run_rate, run_window
from bench.order_program import alternating_program, seeded_program
from bench.tables import table
from bench.venue_config import COMP_IDS, SEED, WINDOW
from bench.venue_process import VenueProcess, venue_on

ROOT = Path(__file__).parents[1]
ROUNDS = 8
RATE_SECONDS = 2


def measure(commit: str, orders: int, scratch: Path) -> dict[str, Any]:
    """Return each round's figures for both trees. `orders` is the size of one throughput run."""
    scratch.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory() as checkout:
        archive = subprocess.run(["git", "archive", commit], cwd=ROOT, stdout=subprocess.PIPE, check=False)
        if archive.returncode:
            raise SystemExit(f"BASELINE={commit} cannot be checked out; name a commit of this repository")
        subprocess.run(["tar", "-x", "-C", checkout], input=archive.stdout, check=True)
        compileall.compile_dir(checkout, quiet=1)
        trees = {"baseline": Path(checkout), "current": ROOT}
        result: dict[str, Any] = {"commit": commit, "baseline": [], "current": []}
        for number in range(ROUNDS):
            for name, tree in sorted(trees.items(), reverse=number % 2 == 1):
                with (
                    TemporaryDirectory(dir=scratch) as run,
                    venue_on(Path(run, "data"), Path(run, "venue.log"), tree / "bench" / "bench.toml", tree) as venue,
                ):
                    result[name].append(uvloop.run(_measure_round(venue, orders)))
    return result


async def _measure_round(venue: VenueProcess, orders: int) -> dict[str, float]:
    await venue.wait_until_open()
    processes, sessions = await venue.processes(), len(COMP_IDS)
    client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
    try:
        await run_window(client, seeded_program(WARM_UP_ORDERS, sessions, prefix="w"), WINDOW, processes)
        single = await run_window(client, alternating_program(SINGLE_ORDERS, 0, sessions, "s"), 1, processes)
        paced = await run_rate(client, seeded_program(int(RATE * RATE_SECONDS), sessions, prefix="r"), RATE, processes)
        saturated = await run_window(client, seeded_program(orders, sessions, SEED, "t"), WINDOW, processes)
    finally:
        await client.close()
    return {
        "orders/s": saturated.reports.orders_per_second,
        "CPU µs per order": saturated.cpu_per_order()["total"],
        **{f"single order, {name} µs": value for name, value in delays(single.reports).items()},
        **{f"{RATE:,.0f} orders/s, {name} µs": value for name, value in delays(paced.reports).items()},
    }


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate the medians, and the median and range of the per-round ratios."""
    rows = []
    for name in result["current"][0]:
        baseline, current = ([figures[name] for figures in result[tree]] for tree in ("baseline", "current"))
        ratios = [new / old for new, old in zip(current, baseline, strict=True)]
        ratio = f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        rows.append([name, round(median(baseline)), round(median(current)), ratio])
    return [table(f"Against {result['commit']}, {ROUNDS} rounds", ["measure", "baseline", "current", "ratio"], rows)]

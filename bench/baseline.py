"""Compares the working tree with another commit: `make bench BASELINE=<commit>`.

Both trees use this environment's packages and the same load client, and each uses its own bench/bench.toml. Both venues
stay up and are loaded in turn. Rounds are short, because a machine's speed can drift within seconds.
"""

import compileall
import subprocess
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any

import uvloop
from rich.table import Table

from bench.end_to_end import RATE, WARM_UP_ORDERS
from bench.load_client import LoadClient
from bench.measured_run import delays, run_rate, run_window
from bench.order_program import alternating_program, seeded_program
from bench.tables import table
from bench.venue_config import COMP_IDS, WINDOW
from bench.venue_process import venue_on

ROOT = Path(__file__).parents[1]
ROUNDS = 40
SINGLE_ORDERS, PACED_ORDERS = 200, 1_000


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
        return {"commit": commit, **uvloop.run(_alternate(trees, orders, scratch))}


async def _alternate(trees: dict[str, Path], orders: int, scratch: Path) -> dict[str, list[dict[str, float]]]:
    rounds: dict[str, list[dict[str, float]]] = {name: [] for name in trees}
    async with AsyncExitStack() as stack:
        venues = []
        for name, tree in trees.items():
            run = Path(stack.enter_context(TemporaryDirectory(dir=scratch)))
            venue = stack.enter_context(venue_on(run / "data", run / "venue.log", tree / "bench" / "bench.toml", tree))
            await venue.wait_until_open()
            client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
            stack.push_async_callback(client.close)
            await run_window(client, seeded_program(WARM_UP_ORDERS, len(COMP_IDS), prefix="w"), WINDOW, {})
            venues.append((name, client, await venue.processes()))
        for seed in range(ROUNDS):
            for name, client, processes in venues:
                rounds[name].append(await _measure_round(client, processes, orders, seed))
            venues.reverse()
    return rounds


async def _measure_round(client: LoadClient, processes: dict[str, int], orders: int, seed: int) -> dict[str, float]:
    sessions = len(COMP_IDS)
    single = await run_window(client, alternating_program(SINGLE_ORDERS, 0, sessions, f"s{seed}-"), 1, processes)
    paced = await run_rate(client, seeded_program(PACED_ORDERS, sessions, seed, f"r{seed}-"), RATE, processes)
    saturated = await run_window(client, seeded_program(orders, sessions, seed, f"t{seed}-"), WINDOW, processes)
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

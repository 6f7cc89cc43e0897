"""Loads the local engine and a cluster in alternating rounds, and tabulates them with the cluster's failovers."""

import asyncio
import time
from collections import Counter
from collections.abc import Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import uvloop
from rich.table import Table

from bench.cluster.failover import measure_failovers
from bench.cluster.process import ClusterLayout, ClusterProcess, running_cluster
from bench.latency.options import CLIENT, LOG, LONE, SATURATED
from bench.latency.rounds import SATURATED_IN_FLIGHT, Point
from bench.latency.targets import ROOT, Target, log_on, read_limits, start_target
from bench.process_usage import cpu_of, read_steal_ticks, resident_mib
from bench.tables import table
from tests.kit.load.config import WARM_UP_ORDERS
from tests.kit.load.order_program import alternating_program, seeded_program

LOCAL, CLUSTER, SERVERS = "local", "cluster", "nats"
SESSIONS, RATE, IDLE_S = 8, 500, 5.0
ORDERS = {LONE: 200, RATE: 1_500, SATURATED: 40_000}
"""The requests in one round of each load."""
INDEXING_S = 0.6
"""The indexers poll the logs, so their work for a round can follow its last report."""

Figures = dict[str, Any]


def measure(rounds: int, out: Path) -> Figures:
    """Compare the engines, and then measure failovers on a new cluster."""
    out.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(dir=out) as scratch:
        engines = uvloop.run(compare_engines(rounds, Path(scratch)))
        return {"engines": engines, "failovers": uvloop.run(measure_failovers(Path(scratch) / "failover"))}


async def compare_engines(rounds: int, scratch: Path) -> Figures:
    """Return the figures of each engine."""
    async with AsyncExitStack() as stack:
        local = await start_target(stack, LOCAL, ROOT, SESSIONS, scratch / LOCAL)
        targets = [local, await _start_cluster(stack, scratch / CLUSTER)]
        points = {target.name: {load: Point() for load in ORDERS} for target in targets}
        for target in targets:
            await target.run(seeded_program(WARM_UP_ORDERS, SESSIONS, prefix="w"), 0, SATURATED_IN_FLIGHT // SESSIONS)
        for number in range(rounds):
            print(f"round {number + 1} of {rounds}", flush=True)
            for load in ORDERS:
                for target in targets[:: -1 if number % 2 else 1]:
                    await _run_round(target, load, number, points[target.name][load])
        before, start = [cpu_of(target.pids) for target in targets], time.monotonic()
        await asyncio.sleep(IDLE_S)
        seconds = time.monotonic() - start
        return {
            target.name: {
                "loads": {load: _summarize(point) for load, point in points[target.name].items()},
                "idle_percent": {name: (us - then[name]) / seconds / 1e4 for name, us in cpu_of(target.pids).items()},
                "resident_mib": resident_mib(target.pids),
            }
            for target, then in zip(targets, before, strict=True)
        }


async def _start_cluster(stack: AsyncExitStack, directory: Path) -> Target:
    members = SESSIONS // 2
    layout = ClusterLayout(2, participants=members, drop_copy_count=members, limits=read_limits(ROOT))
    cluster = await stack.enter_async_context(running_cluster(layout, directory))
    connected = await log_on(stack, layout, cluster.order_entry_port, cluster.drop_copy_port)
    return Target(directory.name, directory, await cluster.processes(), *connected, cluster)


async def _run_round(target: Target, load: int | str, seed: int, point: Point) -> None:
    rate, window = {LONE: (0, 1), SATURATED: (0, SATURATED_IN_FLIGHT // SESSIONS)}.get(load, (load, 0))
    if load == LONE:
        program = alternating_program(ORDERS[load] // 2, 0, SESSIONS, f"{seed}l")
    else:
        program = seeded_program(ORDERS[load], SESSIONS, seed, f"{seed}.{rate}-")
    stored, before, steal = await _fetch_log_bytes(target), target.sample(), read_steal_ticks()
    reports, usage = await target.run(program, rate, window)
    stolen, total = (now - then for now, then in zip(read_steal_ticks(), steal, strict=True))
    if isinstance(target.venue, ClusterProcess):
        await asyncio.sleep(INDEXING_S)
        usage |= {name: used for name, used in target.sample(before).items() if name.startswith("indexer")}
        usage[LOG] = Counter(bytes=await _fetch_log_bytes(target) - stored)
    point.add(reports, usage, open_loop=rate > 0)
    point.round_steal.append(stolen / total)


async def _fetch_log_bytes(target: Target) -> int:
    if not isinstance(target.venue, ClusterProcess):
        return 0
    return sum(partition.bytes for partition in (await target.venue.fetch_replication()).values())


def _summarize(point: Point) -> Figures:
    return point.summarize() | {"round_orders_per_second": point.throughputs}


def tables(result: Figures) -> list[Table]:
    """Tabulate the CPU time by process, the failovers and the comparison."""
    engines = result["engines"]
    costs = [
        [f"{engine}: {name}", *(f"{each['per_order'][name]['cpu_us']:,.1f}" for each in figures["loads"].values()),
         f"{figures['idle_percent'][name]:.1f}", f"{resident:.0f}"]
        for engine, figures in engines.items()
        for name, resident in sorted(figures["resident_mib"].items())
    ]  # fmt: skip
    kills = [[kill["killed"], kill["node"], " ".join(kill["led"]), kill["seconds"]] for kill in result["failovers"]]
    local, cluster = (_list_measures(engines[name]) for name in (LOCAL, CLUSTER))
    rows = [
        [name, f"{value:,.1f}", f"{cluster[name]:,.1f}", f"{cluster[name] / value:.2f}" if value else ""]
        for name, value in local.items()
    ]
    return [
        table("CPU µs per order by load", ["process", *map(str, ORDERS), "idle CPU, %", "RSS, MiB"], costs),
        table("From kill -9 to an accepted order", ["killed", "node", "its server led", "seconds"], kills),
        table(f"Comparison, {SESSIONS} sessions with drop copies", ["measure", LOCAL, CLUSTER, "ratio"], rows),
    ]


def _list_measures(figures: Figures) -> dict[str, float]:
    lone, paced, saturated = (figures["loads"][load] for load in ORDERS)
    measures = {
        "saturated throughput, orders/s": saturated["orders_per_second"],
        "  slowest round": min(saturated["round_orders_per_second"]),
        "  fastest round": max(saturated["round_orders_per_second"]),
        "p50 one at a time, ms": lone["ms"]["p50"],
        **{f"{key} at {RATE} orders/s, ms": paced["ms"][key] for key in ("p50", "p99")},
    }
    for label, point in ((f"at {RATE} orders/s", paced), ("saturated", saturated)):
        cpu = {name: each["cpu_us"] for name, each in point["per_order"].items() if name not in (CLIENT, LOG)}
        measures |= _split_servers(f"CPU µs per order {label}", cpu)
        measures[f"log bytes per order {label}"] = point["per_order"][LOG]["bytes"]
        measures[f"steal {label}, %"] = point["steal_percent"]
    measures |= _split_servers("idle CPU, % of a core", figures["idle_percent"])
    return measures | _split_servers("RSS in MiB", figures["resident_mib"])


def _split_servers(label: str, by_process: Mapping[str, float]) -> dict[str, float]:
    servers = sum(value for name, value in by_process.items() if name.startswith(SERVERS))
    return {f"{label}: Ordinal": sum(by_process.values()) - servers, f"{label}: NATS": servers}

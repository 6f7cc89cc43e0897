"""Part `cluster`: loads the local engine and a cluster in alternating rounds. Both run only the order path.

With a baseline, that commit's cluster takes the place of the local engine.
"""

import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import mean, median

import uvloop

from bench.cluster.process import ClusterLayout, list_decoder_roles, running_cluster
from bench.latency import tabulate
from bench.machine import ROOT
from bench.options import Options
from bench.rounds import LONE, SATURATED, WORST_ROUND, IdleCost, Load, Rounds, Statistic, alternate, measure_idle
from bench.targets import Target, log_on, start_target
from bench.venues import check_out, read_limits
from docs.generators.figures import Cell, Table
from tests.kit.load.layout import VenueLayout

LOCAL, CLUSTER = "Local", "Cluster"
SESSIONS, RATE, ROUND_S = 8, 500, 3
INDEXING_S = 0.6
"""The indexers poll the logs, so their work for a round can follow its last report."""
_PROCESS_KINDS = {
    "gateway-n1": "The gateway with the sessions",
    "gateway-n2": "The gateway without sessions",
    "decoders-.": "One replica of all decoders",
    "nats-n.": "A NATS server",
    "indexer-n.": "An indexer",
    "(monitor|node)-n.": "A monitor or supervisor",
}


class _LocalLayout(VenueLayout):
    """Has the roles of ClusterLayout, with a process for each replica of all decoders."""

    def _processes(self, symbol_partitions: list[str]) -> Iterator[str]:
        yield from (table for table in super()._processes(symbol_partitions) if ":sym-" not in table)
        for tag in "ab":
            yield f"[process.decoders-{tag}]\nruns = [{list_decoder_roles(symbol_partitions, tag)}]\n"


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the comparison, its worst round, and the CPU time of the cluster's processes."""
    return uvloop.run(_measure(options, scratch))


async def _measure(options: Options, scratch: Path) -> list[Table]:
    async with AsyncExitStack() as stack:
        if options.baseline:
            tree = check_out(options.baseline, scratch / "baseline")
            other = await _start_cluster(stack, f"{CLUSTER} at {options.baseline}", scratch / "other", tree)
        else:
            other = await _start_local(stack, scratch / LOCAL)
        targets = [other, await _start_cluster(stack, CLUSTER, scratch / CLUSTER, ROOT)]
        results = await alternate(options, targets, (LONE, RATE, SATURATED), ROUND_S)
        idle = await measure_idle(options, targets)
    columns = {name: _list_measures(loads, idle[name]) for name, loads in results.items()}
    worst = {name: _list_latencies(loads, max) for name, loads in results.items()}
    paced, saturated = (_split_cpu(results[CLUSTER][load]) for load in (RATE, SATURATED))
    return [
        tabulate(options, f"{SESSIONS} sessions with drop copies, {options.rounds} rounds", columns),
        tabulate(options, WORST_ROUND, worst),
        Table(
            "CPU time per order in the cluster",
            ["Process", f"At {RATE} orders/s, µs", "Saturated, µs"],
            [[kind, paced[kind], saturated[kind]] for kind in _PROCESS_KINDS.values()],
        ),
    ]


async def _start_local(stack: AsyncExitStack, directory: Path) -> Target:
    members = SESSIONS // 2
    layout = _LocalLayout(
        2, participants=members, gateways=1, drop_copy_count=members, drop_copy_gateways=0, limits=read_limits(ROOT)
    )
    directory.mkdir()
    return await start_target(stack, LOCAL, layout.write(directory), layout)


async def _start_cluster(stack: AsyncExitStack, name: str, directory: Path, tree: Path) -> Target:
    members = SESSIONS // 2
    layout = ClusterLayout(2, participants=members, drop_copy_count=members, limits=read_limits(tree))
    cluster = await stack.enter_async_context(running_cluster(layout, directory, tree))
    connected = await log_on(stack, layout, cluster.order_entry_port, cluster.drop_copy_port)
    return Target(name, await cluster.processes(), *connected, cluster, cluster.count_log_bytes, tree, INDEXING_S)


def _list_latencies(loads: dict[Load, Rounds], statistic: Statistic) -> dict[str, Cell]:
    return {
        "One order at a time, p50, ms": loads[LONE].describe_latency(0.5, statistic),
        f"{RATE} orders/s, p50, ms": loads[RATE].describe_latency(0.5, statistic),
        f"{RATE} orders/s, p99, ms": loads[RATE].describe_latency(0.99, statistic),
    }


def _list_measures(loads: dict[Load, Rounds], idle: IdleCost) -> dict[str, Cell]:
    paced, saturated = loads[RATE], loads[SATURATED]
    return _list_latencies(loads, median) | {
        "Saturated, orders/s": median(saturated.throughputs),
        "Saturated, range of the rounds": saturated.describe_throughput(),
        f"CPU per order at {RATE} orders/s, µs": paced.cpu_us_per_order,
        "CPU per order, saturated, µs": saturated.cpu_us_per_order,
        f"Log bytes per order and replica at {RATE} orders/s": paced.usage.log_bytes / paced.requests,
        "Log bytes per order and replica, saturated": saturated.usage.log_bytes / saturated.requests,
        "Memory after the run, MiB": idle.resident_mib,
        "Idle CPU, % of a core": idle.cpu_percent,
    }


def _split_cpu(rounds: Rounds) -> dict[str, float]:
    """Return the mean microseconds per order of each kind of process."""
    used = defaultdict(list)
    for name, cpu_us in rounds.usage.cpu_us.items():
        (kind,) = (kind for pattern, kind in _PROCESS_KINDS.items() if re.fullmatch(pattern, name))
        used[kind].append(cpu_us / rounds.requests)
    return {kind: mean(values) for kind, values in used.items()}

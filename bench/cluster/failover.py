"""Part `failover`: the time from a kill -9 until the cluster accepts a new order, with the default limits."""

import asyncio
import os
import signal
import time
from contextlib import suppress
from pathlib import Path

import uvloop

from bench.cluster.process import GATEWAY_OFFSETS, ClusterLayout, ClusterProcess, running_cluster
from bench.machine import ROOT
from bench.options import Options
from bench.venues import check_out
from docs.generators.figures import Cell, Table
from exchange.matching.limits import MatcherLimits
from tests.kit.load.client import LoadClient, LoadError
from tests.kit.load.order_program import BUY, DAY, MIDDLE_TICKS, SYMBOLS, OrderProgram

SERVER = "The server that leads the symbol's partition"
NODE = "The session's node, with its server. The client logs on to the other gateway"
ORDER_INTERVAL_S, LOGON_RETRY_S, DEADLINE_S = 0.02, 0.1, 60
_LAYOUT = ClusterLayout(2, participants=2, limits={"stall_timeout_ms": MatcherLimits().stall_timeout_ms})
_SYMBOL, _SESSION = SYMBOLS[0], _LAYOUT.order_entry[0]


def measure(options: Options, scratch: Path) -> list[Table]:
    """Kill a server and a node in turn, one in each round, after the cluster has recovered from the previous kill."""
    trees = {"": ROOT}
    if options.baseline:
        trees[f", at {options.baseline}"] = check_out(options.baseline, scratch / "baseline")
    columns, tables = ["Killed", "Partitions that it led", "Seconds"], []
    for number, (suffix, tree) in enumerate(trees.items()):
        rows = uvloop.run(_measure(options.rounds, scratch / f"cluster-{number}", tree))
        tables.append(Table(f"From `kill -9` until a later order is accepted{suffix}", columns, sorted(rows)))
    return tables


async def _measure(rounds: int, directory: Path, tree: Path) -> list[list[Cell]]:
    rows, gateways = [], list(GATEWAY_OFFSETS)
    async with running_cluster(_LAYOUT, directory, tree) as cluster:
        for number in range(rounds):
            kind = NODE if number % 2 else SERVER
            await cluster.wait_until_open()
            rows.append(await _kill(cluster, kind, gateways, f"k{number}"))
            if kind == NODE:
                gateways.reverse()
    return rows


async def _kill(cluster: ClusterProcess, kind: str, gateways: list[str], prefix: str) -> list[Cell]:
    """Kill the server that leads the symbol's partition, or the session's node with its server and all processes."""
    client = await _log_on(cluster, gateways[0])
    await _send_until_accepted(client, f"{prefix}a")
    leaders = {partition: each.leader for partition, each in (await cluster.fetch_replication()).items()}
    node = gateways[0] if kind == NODE else leaders[_LAYOUT.symbols[_SYMBOL]]
    pids = (await cluster.list_node_processes(node)).values() if kind == NODE else [cluster.find_server(node)]
    killed_at = time.perf_counter_ns()
    for pid in pids:
        with suppress(ProcessLookupError):  # a process exits with its supervisor
            os.kill(pid, signal.SIGKILL)
    if kind == NODE:
        await client.close()
        client = await _log_on(cluster, gateways[1])
    accepted_at = await _send_until_accepted(client, f"{prefix}b")
    await client.close()
    led = sorted(partition for partition, leader in leaders.items() if leader == node)
    return [kind, ", ".join(led) or "none", (accepted_at - killed_at) / 1e9]


async def _log_on(cluster: ClusterProcess, node: str) -> LoadClient:
    port = cluster.find_gateway_port(node)
    async with asyncio.timeout(DEADLINE_S):
        while True:
            with suppress(LoadError):
                return await LoadClient.connect(cluster.host, port, [_SESSION], allows_stalls=True)
            await asyncio.sleep(LOGON_RETRY_S)


async def _send_until_accepted(client: LoadClient, prefix: str) -> int:
    """Send orders at intervals, and return the time at which the first of them was reported as New."""
    program, (session,) = OrderProgram(prefix, 1), client.sessions
    for _ in range(int(DEADLINE_S / ORDER_INTERVAL_S)):
        program.add_order(0, _SYMBOL, BUY, 1, MIDDLE_TICKS, DAY)
    session.load(program.bodies[0], program.kinds[0], 0)
    accepted = f"\x01150=0\x0139=0\x0111={prefix}".encode()
    while session.unsent and not session.failure:
        session.send_some(1, time.perf_counter_ns())
        await asyncio.sleep(ORDER_INTERVAL_S)
        arrivals, session.arrivals = session.arrivals, []
        for arrived_at, reports in arrivals:
            if accepted in reports:
                return arrived_at
    raise LoadError(session.failure or f"no order was accepted within {DEADLINE_S} s")

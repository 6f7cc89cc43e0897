"""Measures the time from a kill -9 until the cluster accepts a new order, with the default limits."""

import asyncio
import os
import signal
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from bench.cluster.process import GATEWAY_OFFSETS, ClusterLayout, ClusterProcess, running_cluster
from ordinal.exchange.matching.limits import MatcherLimits
from tests.kit.load.client import LoadClient, LoadError
from tests.kit.load.order_program import BUY, DAY, MIDDLE_TICKS, SYMBOLS, OrderProgram

SERVER, NODE = "leader", "node"
KILLS = (SERVER, NODE, SERVER, SERVER, NODE, SERVER)
ORDER_INTERVAL_S, LOGON_RETRY_S, DEADLINE_S = 0.02, 0.1, 60
_LAYOUT = ClusterLayout(2, participants=2, limits={"stall_timeout_ms": MatcherLimits().stall_timeout_ms})
_SYMBOL, _SESSION = SYMBOLS[0], _LAYOUT.order_entry[0]


async def measure_failovers(directory: Path) -> list[dict[str, Any]]:
    """Perform KILLS in turn, each after the cluster has recovered from the previous one."""
    kills, gateways = [], list(GATEWAY_OFFSETS)
    async with running_cluster(_LAYOUT, directory) as cluster:
        for number, kind in enumerate(KILLS):
            await cluster.wait_until_open()
            kills.append(await _kill(cluster, kind, gateways, f"k{number}"))
            print(f"kill {number + 1} of {len(KILLS)}: {kills[-1]['seconds']} s", flush=True)
            if kind == NODE:
                gateways.reverse()
    return kills


async def _kill(cluster: ClusterProcess, kind: str, gateways: list[str], prefix: str) -> dict[str, Any]:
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
    return {"killed": kind, "node": node, "led": led, "seconds": round((accepted_at - killed_at) / 1e9, 1)}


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

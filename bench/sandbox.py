"""Part `sandbox`: the start, memory and resets of `ordinal sandbox`, and its rate in a burst against the venue's."""

import asyncio
import json
import subprocess
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from statistics import median

import uvloop

from bench.machine import ROOT, read_cpu_us, read_resident_mib
from bench.options import Options
from bench.rounds import SATURATED_IN_FLIGHT
from bench.targets import DEADLINE_S, paused_collector, start_venue
from bench.venues import plan_members, read_limits, write_config
from docs.generators.figures import Table
from ordinal.client.sandbox import call_sandbox
from ordinal.testing import TemporaryVenue
from tests.kit.load.client import LoadClient, LoadError
from tests.kit.load.order_program import BUY, DAY, MIDDLE_TICKS, ROUND_LOT, SELL, SYMBOLS, OrderProgram
from tests.kit.ports import HOST
from tests.kit.program import ORDINAL

SINGLE = "single"
BURST_ORDERS = 10_000
_QUIET_S = 0.3


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the median of each measure."""
    starts = [_start_sandbox() for _ in range(options.rounds)]
    ready_s, resident_mib = map(median, zip(*starts, strict=True))
    with TemporaryVenue() as sandbox:
        reset_s = median(_time(sandbox.reset) for _ in range(options.rounds))
        kept_s, bursts = uvloop.run(_measure_with_client(options, scratch, sandbox))
    rows = [
        ["`ordinal sandbox` is ready, s", ready_s],
        ["Memory when ready, MiB", resident_mib],
        ["Reset between tests, with the default book, s", reset_s],
        ["The same, keeping a connected client, s", kept_s],
    ]
    return [Table(f"{options.rounds} starts and resets", ["Measure", "Median"], rows), bursts]


def _start_sandbox() -> tuple[float, float]:
    start, command = time.perf_counter(), [ORDINAL, "sandbox", "--port-base", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
        try:
            next(line for line in process.stdout if "/health/ready" in line)
            return time.perf_counter() - start, read_resident_mib([process.pid])
        finally:
            process.terminate()


def _time(action: Callable[[], object]) -> float:
    start = time.perf_counter()
    action()
    return time.perf_counter() - start


async def _measure_with_client(options: Options, scratch: Path, sandbox: TemporaryVenue) -> tuple[float, Table]:
    """Time the resets that keep a client, and send the same bursts to the sandbox and to a venue of its layout."""
    members, orders = plan_members(2, subscribers=0), 2 * options.resize(BURST_ORDERS // 2)
    async with AsyncExitStack() as stack:
        venue = await start_venue(stack, write_config(scratch / SINGLE, members, SINGLE, read_limits(ROOT)))
        clients = []
        for port in (sandbox.order_entry_port, venue.order_entry_port):
            clients.append(client := await LoadClient.connect(HOST, port, members.order_entry[:1]))
            stack.push_async_callback(client.close)
        keep = partial(sandbox.reset, keep_sessions=True)
        kept_s = median([await asyncio.to_thread(_time, keep) for _ in range(options.rounds)])
        await asyncio.to_thread(call_sandbox, sandbox.url, "POST", "/reset", {"keep_sessions": True})  # default rules
        status = json.loads(await asyncio.to_thread(sandbox.run_command, "status", "--json"))
        targets = [*zip(clients, ({"sandbox": status["processes"][0]["pid"]}, await venue.processes()), strict=True)]
        rounds = [
            [await _send_burst(*target, _plan_burst(orders, f"{number}-")) for target in targets]
            for number in range(1 + options.rounds)
        ][1:]  # the first one warms up
    (own_rate, own_us), (rate, cpu_us) = (map(median, zip(*each, strict=True)) for each in zip(*rounds, strict=True))
    rows = [["Orders/s", own_rate, rate, own_rate / rate], ["CPU per order, µs", own_us, cpu_us, own_us / cpu_us]]
    title = f"A burst of {orders:,} orders on one session, each acknowledged and filled, {options.rounds} rounds"
    return kept_s, Table(title, ["Measure", "sandbox", SINGLE, f"sandbox / {SINGLE}"], rows)


def _plan_burst(orders: int, prefix: str) -> OrderProgram:
    """Return buys and sells in turn, so that a venue fills each, as the sandbox's default rule does."""
    program = OrderProgram(prefix, 1)
    for number in range(orders):
        program.add_order(0, SYMBOLS[0], (BUY, SELL)[number % 2], ROUND_LOT, MIDDLE_TICKS, DAY)
    return program


async def _send_burst(client: LoadClient, pids: dict[str, int], program: OrderProgram) -> tuple[float, float]:
    """Return the orders per second until the last fill, and the CPU microseconds per order."""
    (session,), before = client.sessions, sum(read_cpu_us(pids).values())
    client.load(program, SATURATED_IN_FLIGHT)
    with paused_collector():
        await client.run_window(DEADLINE_S, _QUIET_S)
    cpu_us = sum(read_cpu_us(pids).values()) - before
    if (fills := sum(chunk.count(b"\x01150=F\x01") for _, chunk in session.arrivals)) != len(program):
        raise LoadError(f"{fills:,} of {len(program):,} orders were filled")
    seconds = (session.arrivals[-1][0] - session.sends[0][0]) / 1e9
    return len(program) / seconds, cpu_us / len(program)

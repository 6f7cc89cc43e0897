"""Part `move`: the outage of a move to a cluster and back, for a young venue and one with over 50 times its history.

The history is copied while members trade. The outage lasts from the signal that stops the old venue until the new one
has accepted an order.
"""

import asyncio
import re
import subprocess
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from dataclasses import replace
from itertools import count
from pathlib import Path
from statistics import median, quantiles

import uvloop

from bench.machine import ROOT
from bench.options import STANDARD, Options
from bench.targets import DEADLINE_S, paused_collector
from bench.venues import ordinal_command, plan_members, read_limits, write_config
from docs.generators.figures import Cell, Table
from tests.kit.fix_client import FixClient
from tests.kit.load.client import LoadClient
from tests.kit.load.fix_text import PASSWORD
from tests.kit.load.order_program import SYMBOLS, seeded_program
from tests.kit.load.report_check import RunReports, check_run
from tests.kit.moves import Place, choose_place, list_move_arguments
from tests.kit.ports import HOST, ORDER_ENTRY_OFFSET
from tests.kit.running_venue import VenueError

YOUNG_ORDERS, OLD_ORDERS = 2_000, 300_000
"""The orders during the measurement add to both, so the records differ by a smaller factor."""
RATE, SAMPLE_S = 200, 2
"""The orders per second during the copy, and the length of one run of them."""
NODES = 3
_MEMBERS = replace(plan_members(8), drop_copy_count=0)
_POLL_S = 0.05
_runs = count()


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return a table for each direction."""
    sizes = [options.resize(orders) for orders in (YOUNG_ORDERS, OLD_ORDERS)]
    young, old = (uvloop.run(_measure(scratch / str(orders), orders)) for orders in sizes)
    columns = ["Measure", *(f"After {orders:,} orders" for orders in sizes), "Ratio"]
    return [
        Table(title, columns, [_compare(key, young[title][key], old[title][key]) for key in young[title]])
        for title in young
    ]


def _compare(key: str, young: float, old: float) -> list[Cell]:
    return [key, young, old, old / young]


async def _measure(directory: Path, orders: int) -> dict[str, dict[str, float]]:
    first = choose_place(write_config(directory, _MEMBERS, STANDARD, read_limits(ROOT)), directory / "first")
    cluster, last = first.as_cluster("cluster", NODES), first.as_host("last")
    with cluster.running_servers():
        async with AsyncExitStack() as running:
            await running.enter_async_context(_open(first))
            async with _log_on(first) as client:
                # With one request in flight for each session, nearly every order has messages of its own.
                for entered in range(0, orders, YOUNG_ORDERS):
                    await _trade(client, min(YOUNG_ORDERS, orders - entered), rate=0)
            there, back = await _move(running, first, cluster), await _move(running, cluster, last)
    return {f"From one host to {NODES} nodes": there, "And back": back}


async def _move(running: AsyncExitStack, old: Place, new: Place) -> dict[str, float]:
    """Move the venue that `running` holds, which then holds the new one."""
    async with _log_on(old) as client:
        delays_before = (await _trade(client, RATE * SAMPLE_S * 3, RATE)).answer_delays
        began, delays = time.monotonic(), list[int]()
        copying = asyncio.create_task(_run_move(old, new, "--prepare"))
        while not copying.done():
            delays += (await _trade(client, RATE * SAMPLE_S, RATE)).answer_delays
    output, copied_at, copy_mib = copying.result()
    stopped_at = time.monotonic()
    await running.aclose()
    rest_began = time.monotonic()
    _, moved_at, rest_mib = await _run_move(old, new)
    await running.enter_async_context(_open(new))
    return {
        "Outage, s": time.monotonic() - stopped_at,
        "Of that, `ordinal move`, s": moved_at - rest_began,
        "Copied during trading, records": int(re.findall(r"(\d+) records", output)[0]),
        "Time for that, s": copied_at - began,
        "Peak memory of the command, MiB": max(copy_mib, rest_mib),
        "An order's median latency before the copy, ms": median(delays_before) / 1e6,
        "The same during the copy, ms": median(delays) / 1e6,
        "Its 99th percentile during the copy, ms": quantiles(delays, n=100)[-1] / 1e6,
    }


async def _run_move(old: Place, new: Place, *options: str) -> tuple[str, float, float]:
    """Return the command's output, the monotonic time of its end, and its peak memory in MiB."""
    command = [*ordinal_command(ROOT), *list_move_arguments(old, new, *options)]
    process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE)
    output, peak_kib = asyncio.create_task(process.communicate()), 0
    while not output.done():
        with suppress(OSError, IndexError):  # it has just exited
            peak_kib = int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text())[0])
        await asyncio.wait([output], timeout=_POLL_S)
    if process.returncode:
        raise VenueError(f"{' '.join(command)} has failed")
    return output.result()[0].decode(), time.monotonic(), peak_kib / 1024


async def _trade(client: LoadClient, orders: int, rate: int) -> RunReports:
    number = next(_runs)
    program = seeded_program(orders, len(client.sessions), seed=number, prefix=f"{number}.")
    client.load(program, 0 if rate else 1)
    with paused_collector():
        await (client.run_rate(program.turns, rate, DEADLINE_S) if rate else client.run_window(DEADLINE_S))
    return check_run(client, program)


@asynccontextmanager
async def _open(place: Place) -> AsyncIterator[None]:
    """Run the venue, or each of its nodes, and enter the block as soon as it has accepted an order."""
    command = [*ordinal_command(ROOT), "run", str(place.config), "--port-base", str(place.port_base)]
    nodes = [f"n{number}" for number in range(1, NODES + 1)] if place.is_cluster else [""]
    supervisors = []
    with place.data.with_suffix(".log").open("ab") as log:
        for node in nodes:
            options = ["--data", str(place.data / node), *(["--node", node] if node else [])]
            supervisors.append(await asyncio.create_subprocess_exec(*command, *options, stdout=log, stderr=log))
    try:
        async with asyncio.timeout(DEADLINE_S):
            while not await _is_order_accepted(place.port_base + ORDER_ENTRY_OFFSET):  # noqa: ASYNC110
                await asyncio.sleep(_POLL_S)
        yield
    finally:
        for supervisor in supervisors:
            supervisor.terminate()
        await asyncio.gather(*(supervisor.wait() for supervisor in supervisors))


async def _is_order_accepted(port: int) -> bool:
    cl_ord_id = f"probe-{next(_runs)}"
    with suppress(OSError), closing(await FixClient.connect(port, _MEMBERS.order_entry[0])) as client:
        await client.log_on(f"98=0|108=30|141=Y|554={PASSWORD}|")
        if "35=A|" in await client.first_frame():
            await client.order(cl_ord_id, f"buy 1 {SYMBOLS[0]} 0.01")
            *_, report = await client.until(f"={cl_ord_id}|")
            await client.log_off(acknowledges=True)
            return "|150=0|" in report
    return False


@asynccontextmanager
async def _log_on(place: Place) -> AsyncIterator[LoadClient]:
    client = await LoadClient.connect(HOST, place.port_base + ORDER_ENTRY_OFFSET, _MEMBERS.order_entry)
    try:
        await asyncio.sleep(SAMPLE_S)  # the reports that were not acknowledged last time come again
        yield client
    finally:
        await client.close()

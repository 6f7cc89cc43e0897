"""Part `waits`: how long an operator's lists and a Logon take, without orders and under full order flow.

Each row gets a new venue, so that its first list must start a child process. Each Logon is the first of its session,
so that its password is hashed. The flow, `python -m bench.waits HOST PORT`, prints a line once it has begun, and
exits when its input ends.
"""

import asyncio
import itertools
import os
import sys
import time
from collections.abc import Awaitable
from contextlib import AsyncExitStack
from pathlib import Path

import uvloop

from bench.machine import ROOT
from bench.options import STANDARD, Options
from bench.targets import DEADLINE_S, start_module, start_venue
from bench.venues import check_out, plan_members, read_limits, write_config
from docs.generators.figures import Cell, Table
from ordinal.client import connect_admin
from ordinal.config.deployment import admin_socket
from tests.kit.load.client import LoadClient
from tests.kit.load.order_program import seeded_program
from tests.kit.running_venue import VenueError

PROBES = 5
_TRADERS = [f"P{number:03}-1" for number in range(1, 5)]
_ORDERS, _WINDOW = 20_000, 100
_COLUMNS = ["Order flow", "First list of commands, ms", "Later ones, ms", "List of orders, ms", "Logon, ms"]


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return one table. Raise an error if a request fails, or the order flow ends."""
    probes, trees = options.resize(PROBES), {"": ROOT}
    if options.baseline:
        trees[f" at {options.baseline}"] = check_out(options.baseline, scratch / "baseline")
    rows: list[list[Cell]] = []
    for flow, (suffix, tree) in itertools.product(("None", "Full"), trees.items()):
        times = uvloop.run(_measure(scratch / f"waits-{len(rows)}", tree, probes, has_flow=flow == "Full"))
        rows.append([flow + suffix, *times])
    return [Table(f"The longest of {probes} waits of an operator and of a Logon", _COLUMNS, rows)]


async def _measure(directory: Path, tree: Path, probes: int, *, has_flow: bool) -> list[float]:
    config = write_config(directory, plan_members(2 * max(probes, len(_TRADERS))), STANDARD, read_limits(tree), tree)
    async with AsyncExitStack() as stack:
        venue = await start_venue(stack, config, tree)
        await asyncio.to_thread(venue.wait_until_healthy)
        monitor = await asyncio.to_thread(venue.find, "monitor")
        admin = await stack.enter_async_context(connect_admin(admin_socket(venue.data, monitor)))
        flow = await start_module(stack, __name__, venue.host, str(venue.order_entry_port)) if has_flow else None
        if flow:
            await flow.stdout.readline()

        async def log_on(comp_id: str) -> None:
            stack.push_async_callback((await LoadClient.connect(venue.host, venue.order_entry_port, [comp_id])).close)

        first = await _time(admin.list_commands())
        later = [await _time(admin.list_commands()) for _ in range(probes)]
        logons = [await _time(log_on(f"P{number + 1:03}-2")) for number in range(probes)]
        orders = [await _time(admin.list_orders()) for _ in range(probes)]
        if flow and flow.returncode is not None:
            raise VenueError(f"the order flow has failed\n{venue.log_tail()}")
    return [first, max(later), max(orders), max(logons)]


async def _time(work: Awaitable[object]) -> float:
    start = time.perf_counter()
    await work
    return (time.perf_counter() - start) * 1e3


async def _send_orders(host: str, port: int) -> None:
    asyncio.get_running_loop().add_reader(sys.stdin.fileno(), os._exit, 0)
    client = await LoadClient.connect(host, port, _TRADERS, allows_stalls=True)
    for number in itertools.count():
        client.load(seeded_program(_ORDERS, len(_TRADERS), prefix=f"r{number}-"), _WINDOW)
        print(flush=True)
        await client.run_window(DEADLINE_S, quiet_s=0)


if __name__ == "__main__":
    uvloop.run(_send_orders(sys.argv[1], int(sys.argv[2])))

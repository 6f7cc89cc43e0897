"""Part `consumers`: how fast consumers read history over HTTP, and what that costs a halt and an order.

The readers share one process, so that they do not occupy the event loop that times the requests.
"""

import asyncio
import sys
import time
from collections.abc import Awaitable, Iterable
from contextlib import AsyncExitStack, closing
from pathlib import Path

import uvloop

from bench.options import STANDARD, Options
from bench.targets import DEADLINE_S, start_module, start_venue
from docs.generators.figures import Cell, Table
from ordinal.client import AdminClient, connect_admin
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.fix_client import FixClient
from tests.kit.running_venue import VenueError

TRADES, PROBES = 5_000, 25
READERS = (0, 1, 10)
_PAUSE_S = 0.2
_BATCH_TRADES = 50
_COLUMNS = ["Readers", "Records/s, in all", "Slowest halt, ms", "Slowest FIX order, ms"]


def measure(options: Options, scratch: Path, layouts: Iterable[str] = (STANDARD, "single")) -> list[Table]:
    """Return a table for each layout. Raise VenueError if a reader fails."""
    trades, probes, tables = options.resize(TRADES, _BATCH_TRADES), options.resize(PROBES), []
    for layout in layouts:
        config = write_demo(scratch / layout, DISTANT_DAY_END, clearing=True, market_data=True, layout=layout)
        title = f"{probes} halts and orders beside readers of a partition with {trades:,} trades, in `{layout}`"
        tables.append(Table(title, _COLUMNS, uvloop.run(_measure(config, trades, probes))))
    return tables


async def _measure(config: Path, trades: int, probes: int) -> list[list[Cell]]:
    async with AsyncExitStack() as stack:
        venue = await start_venue(stack, config)
        await asyncio.to_thread(venue.wait_for_banner)
        seller, buyer = [stack.enter_context(closing(await venue.logged_on(it))) for it in ("ACME-1", "BOLT-1")]
        async with asyncio.timeout(DEADLINE_S):
            await _trade(seller, buyer, trades)
        url = f"http://{venue.host}:{venue.http_port}"
        admin = await stack.enter_async_context(connect_admin(url, "demo"))
        await _probe(admin, buyer)
        rows: list[list[Cell]] = []
        for readers in READERS:
            process = await start_module(stack, __name__, url, str(readers))
            await process.stdout.readline()
            halts, orders = zip(*[await _probe(admin, buyer) for _ in range(probes)], strict=True)
            process.stdin.close()
            if not (rate := await process.stdout.readline()):
                raise VenueError(f"a reader has failed:\n{venue.log_tail()}")
            rows.append([str(readers), float(rate) or None, max(halts), max(orders)])
        return rows


async def _trade(seller: FixClient, buyer: FixClient, trades: int) -> None:
    for first in range(0, trades, _BATCH_TRADES):
        for member, side in ((seller, "sell"), (buyer, "buy")):
            for number in range(first, first + _BATCH_TRADES):
                await member.order(f"T{number}", f"{side} 1 ALFA 10.00")
        for member in (seller, buyer):
            await member.frames(2 * _BATCH_TRADES)


async def _probe(admin: AdminClient, member: FixClient) -> tuple[float, float]:
    """Return the milliseconds for a halt and for an order."""

    async def enter() -> None:
        await member.order(name := f"P{member.number}", "buy 1 ALFA 9.00")
        await member.until(f"|11={name}|")

    times = await _time(admin.halt("BETA")), await _time(enter())
    await admin.resume("BETA")
    await asyncio.sleep(_PAUSE_S)
    return times


async def _time(work: Awaitable[object]) -> float:
    start = time.perf_counter()
    await work
    return (time.perf_counter() - start) * 1e3


async def _read_until_stopped(url: str, readers: int) -> None:
    """Print an empty line, read until stdin is closed, and print the records per second."""
    count = 0

    async def read(admin: AdminClient, end: int) -> None:
        nonlocal count
        while True:
            async for record in admin.follow("sym-1"):
                count += 1
                if record["position"] + 1 >= end:
                    break

    async with connect_admin(url, "demo") as admin, asyncio.TaskGroup() as group:
        end = next(it.end for it in (await admin.list_streams()).partitions if it.name == "sym-1")
        tasks = [group.create_task(read(admin, end)) for _ in range(readers)]
        print(flush=True)
        began = time.monotonic()
        await asyncio.to_thread(sys.stdin.read)
        print(count / (time.monotonic() - began), flush=True)
        for task in tasks:
            task.cancel()


if __name__ == "__main__":
    uvloop.run(_read_until_stopped(sys.argv[1], int(sys.argv[2])))

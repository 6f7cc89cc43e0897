"""Part `clearing`: what the demo's clearing processes add to order latency.

Two venues, one with clearing, take the same orders in alternating rounds. About a third of the orders trade.
Both venues stay up, so their idle CPU, which is reported separately, weighs on both.
"""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from statistics import mean, median
from tempfile import TemporaryDirectory
from typing import Any

import uvloop
from rich.table import Table

from bench.measured_run import MeasuredRun, delays, run_rate, run_window
from bench.process_usage import cpu_of
from bench.tables import as_range, spread, table
from bench.venues import scratch_venue
from ordinal.exchange.hosting.engine import open_local_history
from ordinal.exchange.records.ledger.names import TRANSACTIONS
from ordinal.exchange.records.ledger.trades import TradeExecuted
from ordinal.exchange.records.ledger.transactions import Status, decode_transaction
from ordinal.exchange.records.partitions import CLEARING
from ordinal.exchange.records.positions import StreamPosition
from tests.kit.load.client import LoadClient
from tests.kit.load.config import COMP_IDS, CONFIG, WARM_UP_ORDERS, WINDOW, extend_config, read_clearing_section
from tests.kit.load.order_program import seeded_program
from tests.kit.running_venue import RunningVenue, VenueError

RATE = 1_000
ROUNDS, ROUND_ORDERS = 50, 1_000
IDLE_S = 10


@dataclass(slots=True)
class _Venue:
    process: RunningVenue
    client: LoadClient
    pids: dict[str, int]
    warm_up: MeasuredRun
    runs: list[MeasuredRun] = field(default_factory=list)


def measure(scratch: Path, rounds: int = ROUNDS) -> dict[str, Any]:
    """Return latency and CPU with clearing `off` and `on`. Raise VenueError unless every trade was booked."""
    scratch.mkdir(parents=True, exist_ok=True)
    return uvloop.run(_measure(scratch, rounds))


async def _measure(scratch: Path, rounds: int) -> dict[str, Any]:
    async with AsyncExitStack() as stack:
        directory = Path(stack.enter_context(TemporaryDirectory(dir=scratch)))
        off = await _start(stack, scratch, CONFIG)
        on = await _start(stack, scratch, extend_config(CONFIG, directory, read_clearing_section()))
        for seed in range(rounds):
            program = seeded_program(ROUND_ORDERS, len(COMP_IDS), seed, f"r{seed}-")
            for venue in (off, on) if seed % 2 else (on, off):
                venue.runs.append(await run_rate(venue.client, program, RATE, venue.pids))
        # Taken at once, so that a ledger that has fallen behind cannot catch up unnoticed.
        committed = (await on.process.status("ledger")).indexes.commit
        without, with_clearing = await asyncio.gather(_summarize(off), _summarize(on))
        on.process.stop()
        booked = _count_booked_trades(on.process.data, committed)
    if booked != (trades := sum(run.reports.trades for run in (on.warm_up, *on.runs))):
        raise VenueError(f"members received {trades:,} trades, but the ledger had booked {booked:,}")
    pairs = list(zip(without["rounds_us"], with_clearing["rounds_us"], strict=True))
    added = {name: spread([100 * (new[name] / old[name] - 1) for old, new in pairs]) for name in ("p50", "p99")}
    return {"off": without, "on": with_clearing, "added_percent": added, "trades": trades}


async def _start(stack: AsyncExitStack, scratch: Path, config: Path) -> _Venue:
    process = stack.enter_context(scratch_venue(scratch, config))
    await process.wait_until_open()
    client = await LoadClient.connect(process.host, process.order_entry_port, COMP_IDS)
    stack.push_async_callback(client.close)
    warm_up = await run_window(client, seeded_program(WARM_UP_ORDERS, len(COMP_IDS), prefix="w"), WINDOW, {})
    return _Venue(process, client, await process.processes(), warm_up)


async def _summarize(venue: _Venue) -> dict[str, Any]:
    """Measure the idle CPU, and return it with the figures of the rounds."""
    before = cpu_of(venue.pids)
    await asyncio.sleep(IDLE_S)
    idle_us = sum(cpu_of(venue.pids).values()) - sum(before.values())
    cpu = [run.cpu_per_order() for run in venue.runs]
    return {
        "rounds_us": [delays(run.reports) for run in venue.runs],
        "cpu_us_per_order": {name: round(mean(each[name] for each in cpu)) for name in cpu[0]},
        "idle_cpu_percent": round(100 * idle_us / (IDLE_S * 1e6), 1),
    }


def _count_booked_trades(data: Path, last_id: int) -> int:
    history = open_local_history(data)
    records = history.stream_records(CLEARING, TRANSACTIONS, StreamPosition(0))
    return sum(
        each.id <= last_id and isinstance(each.operation, TradeExecuted) and each.status is Status.OK
        for each in (decode_transaction(record.payload) for record in records)
    )


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate the median latency of the rounds, the median and range of their differences, and CPU."""
    venues = result["off"], result["on"]
    latency = [
        [name, *(round(median(each[name] for each in venue["rounds_us"])) for venue in venues), as_range(added)]
        for name, added in result["added_percent"].items()
    ]
    cpu = [
        [f"{name}, µs per order", *(venue["cpu_us_per_order"].get(name, "") for venue in venues)]
        for name in result["on"]["cpu_us_per_order"]
    ]
    cpu.append(["idle venue, % of one core", *(venue["idle_cpu_percent"] for venue in venues)])
    title = f"Order to report at {RATE:,} orders/s; all {result['trades']:,} trades were booked"
    return [
        table(title, ["percentile", "clearing off, µs", "clearing on, µs", "added, %"], latency),
        table("CPU", ["process", "clearing off", "clearing on"], cpu),
    ]

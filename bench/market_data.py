"""Part `market_data`: what the feed adds to order latency, its delay, and its memory.

Three venues take the same orders in rotating rounds: one without market data, one with the feed but no subscribers, and
one with SUBSCRIBERS sessions that each follow ten levels of all four instruments. After every round, each subscriber's
books must equal the replayed matcher's. All three venues run throughout, so every figure includes the idle load
of the other two.
"""

import asyncio
import sys
from asyncio.subprocess import PIPE, Process
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from statistics import mean, median
from tempfile import TemporaryDirectory
from typing import Any

import msgspec
import uvloop
from rich.table import Table

from bench.measured_run import MeasuredRun, delays, percentiles_us, run_rate, run_window
from bench.subscribers import DEPTH, Books, RoundReport
from bench.tables import as_range, spread, table
from bench.venues import scratch_venue
from ordinal.config.loader import load_venue
from ordinal.exchange.hosting.engine import open_local_history
from ordinal.history.book import view_book
from tests.kit.load.client import LoadClient
from tests.kit.load.config import WARM_UP_ORDERS, WINDOW
from tests.kit.load.layout import VenueLayout
from tests.kit.load.order_program import SYMBOLS, seeded_program
from tests.kit.running_venue import RunningVenue, VenueError

RATE = 2_000
SUBSCRIBERS = 200
ROUNDS, ROUND_ORDERS = 30, 4_000
_NAMES = {"off": "no market data", "unused": "no subscribers", "on": "subscribers"}


@dataclass(slots=True)
class _Venue:
    config: Path
    layout: VenueLayout
    process: RunningVenue
    client: LoadClient
    pids: dict[str, int]
    runs: list[MeasuredRun] = field(default_factory=list)


def measure(scratch: Path, rounds: int = ROUNDS, subscribers: int = SUBSCRIBERS) -> dict[str, Any]:
    """Return the figures of each venue and of the feed. Raise VenueError if a book is wrong or a trade is missing."""
    scratch.mkdir(parents=True, exist_ok=True)
    return uvloop.run(_measure(scratch, rounds, subscribers))


async def _measure(scratch: Path, rounds: int, subscribers: int) -> dict[str, Any]:
    async with AsyncExitStack() as stack:
        sessions = {"off": 0, "unused": 1, "on": subscribers + 1}  # the extra one measures the delay
        venues = {name: await _start(stack, scratch, count) for name, count in sessions.items()}
        on, rotation, reports = venues["on"], list(venues.values()), []
        subscriber_process = await _start_subscribers(stack, on)
        await _check_books(subscriber_process, on)
        for seed in range(rounds):
            program = seeded_program(ROUND_ORDERS, len(on.layout.order_entry), seed, f"r{seed}-")
            rotation = [*rotation[1:], rotation[0]]
            for venue in rotation:
                venue.runs.append(await run_rate(venue.client, program, RATE, venue.pids))
            reports.append(report := await _check_books(subscriber_process, on))
            if len(report.delays_ns) != (trades := on.runs[-1].reports.trades):
                raise VenueError(f"members received {trades:,} trades, but the feed had {len(report.delays_ns):,}")
    result: dict[str, Any] = {name: _summarize(venue, venues["off"]) for name, venue in venues.items()}
    return result | {
        "subscribers": subscribers,
        "messages": sum(report.messages for report in reports),
        "delay_us": percentiles_us([delay for report in reports for delay in report.delays_ns]),
    }


async def _start(stack: AsyncExitStack, scratch: Path, market_data_count: int) -> _Venue:
    layout = VenueLayout(symbol_partitions=2, gateways=1, market_data_count=market_data_count)
    config = layout.write(Path(stack.enter_context(TemporaryDirectory(dir=scratch))))
    process = stack.enter_context(scratch_venue(scratch, config))
    await process.wait_until_open()
    client = await LoadClient.connect(process.host, process.order_entry_port, layout.order_entry)
    stack.push_async_callback(client.close)
    await run_window(client, seeded_program(WARM_UP_ORDERS, len(layout.order_entry), prefix="w"), WINDOW, {})
    return _Venue(config, layout, process, client, await process.processes())


async def _start_subscribers(stack: AsyncExitStack, venue: _Venue) -> Process:
    arguments = (venue.process.host, str(venue.process.market_data_port), *venue.layout.subscribers)
    command = (sys.executable, "-m", "bench.subscribers", *arguments)
    process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, limit=2**24)
    stack.push_async_callback(process.wait)
    stack.callback(process.stdin.close)
    venue.pids["subscribers"] = process.pid
    return process


async def _check_books(subscriber_process: Process, venue: _Venue) -> RoundReport:
    subscriber_process.stdin.write(b"\n")
    if not (line := await subscriber_process.stdout.readline()):
        raise VenueError(f"the subscribers failed:\n{venue.process.log_tail()}")
    report = msgspec.json.decode(line, type=RoundReport)
    expected = await asyncio.to_thread(_replay_books, venue)
    if wrong := sum(count for books, count in report.books if books != expected):
        raise VenueError(f"{wrong} subscribers have a book that differs from the matcher's")
    return report


def _replay_books(venue: _Venue) -> Books:
    config = load_venue(venue.config)
    views = (
        view_book(config, open_local_history(venue.process.data), {}, symbol, None, lambda *_: None)
        for symbol in SYMBOLS
    )
    return tuple(
        tuple(tuple(map(msgspec.structs.astuple, side[:DEPTH])) for side in (view.bids, view.asks)) for view in views
    )


def _summarize(venue: _Venue, baseline: _Venue) -> dict[str, Any]:
    pairs = [(delays(old.reports), delays(new.reports)) for old, new in zip(baseline.runs, venue.runs, strict=True)]
    cpu = [run.cpu_per_order() for run in venue.runs]
    return {
        "latency_us": {name: round(median(new[name] for _, new in pairs)) for name in ("p50", "p99")},
        "added_percent": {
            name: spread([100 * (new[name] / old[name] - 1) for old, new in pairs]) for name in ("p50", "p99")
        },
        "cpu_us_per_order": {name: round(mean(each[name] for each in cpu)) for name in cpu[0]},
        "resident_mib": [run.resident for run in venue.runs],
    }


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate the median latency of the rounds, the median and range of their differences, CPU and memory."""
    on = result["on"]
    latency = [
        [label, *result[name]["latency_us"].values(), *map(as_range, result[name]["added_percent"].values())]
        for name, label in _NAMES.items()
    ]
    cpu = [
        [process, *(result[name]["cpu_us_per_order"].get(process, "") for name in _NAMES)]
        for process in on["cpu_us_per_order"]
    ]
    rounds = on["resident_mib"]
    memory = [
        [process, *(rounds[index][process] for index in (0, len(rounds) // 2, -1))]
        for process in ("gateway-md", "marketdata-a", "monitor")
    ]
    delay = [[name, round(value / 1000, 1)] for name, value in result["delay_us"].items()]
    title = f"Order to report at {RATE:,} orders/s; {result['subscribers']} subscribers had correct books"
    return [
        table(title, ["venue", "p50, µs", "p99, µs", "p50 added, %", "p99 added, %"], latency),
        table("Feed delay, from sequencing to the subscriber", ["percentile", "ms"], delay),
        table("CPU, µs per order", ["process", *_NAMES.values()], cpu),
        table("RSS with subscribers, MiB", ["process", "first round", "middle round", "last round"], memory),
    ]

"""Part `market_data`: what subscribers add to order latency, and the feed's delay over FIX and WebSocket.

Two venues take the same orders in alternating rounds. One has SUBSCRIBERS sessions that each follow ten levels of all
four instruments. After every round, each subscriber's books must equal the replayed matcher's.
"""

import asyncio
from asyncio.subprocess import Process
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median

import msgspec
import uvloop

from bench.options import STANDARD, Options
from bench.rounds import WORST_ROUND, Rounds, Statistic, summarize_rounds, warm_up
from bench.subscribers import DEPTH, Books, RoundReport
from bench.targets import start_module, start_ordinal
from bench.venues import plan_members
from docs.generators.figures import Table
from exchange.hosting.engine import open_local_history
from ordinal.config.loader import load_venue
from ordinal.history.book import view_book
from tests.kit.load.order_program import SYMBOLS, seeded_program
from tests.kit.running_venue import RunningVenue, VenueError

SESSIONS, SUBSCRIBERS = 8, 200
RATE, ROUND_ORDERS = 2_000, 4_000
_SHARES = (0.5, 0.99)


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the latencies. Raise VenueError if a book is wrong or a trade is missing."""
    return uvloop.run(_measure(options, scratch))


async def _measure(options: Options, scratch: Path) -> list[Table]:
    subscribers = options.resize(SUBSCRIBERS)
    members = plan_members(SESSIONS, subscribers + 1)  # the extra one measures the delay
    async with AsyncExitStack() as stack:
        names = ("no subscribers", f"{subscribers} subscribers")
        targets = [await start_ordinal(stack, name, STANDARD, members, scratch) for name in names]
        for target in targets:
            await warm_up(options, target)
        venue = targets[1].venue
        ports = (str(venue.market_data_port), str(venue.http_port))
        process = await start_module(stack, "bench.subscribers", venue.host, *ports, *members.subscribers)
        await _check_books(process, venue)
        results, delays = {name: Rounds() for name in names}, {}
        for seed in range(options.rounds):
            program, trades = seeded_program(options.resize(ROUND_ORDERS), SESSIONS, seed, f"r{seed}-"), {}
            for target in targets[:: -1 if seed % 2 else 1]:
                reports, usage = await target.run(program, RATE)
                results[target.name].add(reports, usage, open_loop=True)
                trades[target.venue] = reports.trades
            for protocol, times in (await _check_books(process, venue)).delays_ns.items():
                if len(times) != trades[venue]:
                    raise VenueError(f"members received {trades[venue]:,} trades, but {protocol} had {len(times):,}")
                delays.setdefault(protocol, []).append(times)

    def tabulate(title: str, statistic: Statistic) -> Table:
        rows = [
            [f"Order to first report, {name}", *(rounds.describe_latency(share, statistic) for share in _SHARES)]
            for name, rounds in results.items()
        ]
        rows += [
            [f"Trade to subscriber, {protocol}", *(summarize_rounds(times, share, statistic) for share in _SHARES)]
            for protocol, times in delays.items()
        ]
        return Table(title, ["Measure", "p50, ms", "p99, ms"], rows)

    return [tabulate(f"At {RATE:,} orders/s, {options.rounds} rounds", median), tabulate(WORST_ROUND, max)]


async def _check_books(subscriber_process: Process, venue: RunningVenue) -> RoundReport:
    subscriber_process.stdin.write(b"\n")
    if not (line := await subscriber_process.stdout.readline()):
        raise VenueError(f"the subscribers failed:\n{venue.log_tail()}")
    report = msgspec.json.decode(line, type=RoundReport)
    expected = await asyncio.to_thread(_replay_books, venue)
    if wrong := sum(count for books, count in report.books if books != expected):
        raise VenueError(f"{wrong} subscribers have a book that differs from the matcher's")
    return report


def _replay_books(venue: RunningVenue) -> Books:
    config = load_venue(venue.config)
    views = (view_book(config, open_local_history(venue.data), {}, symbol, None, lambda *_: None) for symbol in SYMBOLS)
    return tuple(
        tuple(tuple(map(msgspec.structs.astuple, side[:DEPTH])) for side in (view.bids, view.asks)) for view in views
    )

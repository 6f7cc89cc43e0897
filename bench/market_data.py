"""Part `market_data`: how long a member knows of its fill before the feed shows the trade, and what subscribers cost.

Each FIX subscriber follows the trades and ten levels of all four instruments, and so does one WebSocket. The *lead* of
a fill runs from the arrival of a trade's first ExecutionReport to the arrival of that trade at a subscriber. Every
subscriber must get every trade, and end with the books of the replayed matcher.
"""

import asyncio
import re
from asyncio.subprocess import Process
from collections import defaultdict
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import msgspec
import uvloop

from bench.cluster.process import ClusterLayout, running_cluster
from bench.latency import tabulate
from bench.machine import ROOT
from bench.options import LAYOUTS, STANDARD, Options
from bench.rounds import Rounds, summarize_rounds, warm_up
from bench.subscribers import DEPTH, Books, RoundReport
from bench.targets import Target, log_on, start_module, start_ordinal
from bench.venues import check_out, plan_members, read_limits
from docs.generators.figures import Cell, Table
from exchange.hosting.engine import open_local_history
from ordinal.config.loader import load_venue
from ordinal.history.book import view_book
from tests.kit.load.layout import PORT_BASE, VenueLayout
from tests.kit.load.order_program import SYMBOLS, seeded_program
from tests.kit.ports import MARKET_DATA_OFFSET
from tests.kit.running_venue import RunningVenue, VenueError

CLUSTER = "cluster"
SESSIONS, SUBSCRIBERS = 8, (0, 10, 200)
RATES, CLUSTER_RATES = (20, 500, 2_000), (20, 500)
"""Three nodes that share a small machine cannot take the highest rate."""
ROUND_S, _LEAST_REQUESTS = 2, 60
_TRADE_ID = re.compile(rb"\x01527=([^\x01]+)")


class _ClusterLayout(ClusterLayout):
    """Adds a pair of market data decoders, and a gateway for the subscribers."""

    def _processes(self, symbol_partitions: list[str]) -> Iterator[str]:
        yield from super()._processes(symbol_partitions)
        for node, tag in (("n2", "a"), ("n3", "b")):
            roles = ", ".join(f'"marketdata:{partition}:{tag}"' for partition in symbol_partitions)
            yield f'[process.marketdata-{tag}]\nnode = "{node}"\nruns = [{roles}]\n'
        port = PORT_BASE + MARKET_DATA_OFFSET
        yield f'[process.gateway-md]\nnode = "n1"\nruns = ["gateway"]\nmarket_data_port = {port}\n'


class _Case:
    """The rounds of one venue at one rate, with one number of subscribers."""

    def __init__(self) -> None:
        self.orders = Rounds()
        self.leads_ns: dict[str, list[list[int]]] = defaultdict(list)
        """By protocol: the leads of each round."""

    async def run_round(self, target: Target, subscribers: Process | None, rate: int, requests: int, seed: int) -> None:
        """Send one round of requests. Raise VenueError if a subscriber misses a trade."""
        program = seeded_program(requests, SESSIONS, seed, f"r{seed}-")
        self.orders.add(*await target.run(program, rate), open_loop=True)
        if subscribers is not None:
            report = await _fetch_report(subscribers, target.venue, _list_fills(target))
            for protocol, leads in report.leads_ns.items():
                self.leads_ns[protocol].append(leads)

    def describe(self, label: str) -> tuple[dict[str, Cell], dict[str, Cell], dict[str, Cell]]:
        """Return the median leads, their 99th percentiles and the orders' latency, as cells of three tables."""
        medians, tails = (
            {f"{label}, {protocol}": summarize_rounds(leads, share) for protocol, leads in self.leads_ns.items()}
            for share in (0.5, 0.99)
        )
        return medians, tails, {label: self.orders.describe_latency(0.5)}


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the leads and the orders' latency, on one host and on a cluster. Raise VenueError for a wrong feed."""
    trees = {"": ROOT}
    if options.baseline:
        trees[f" at {options.baseline}"] = check_out(options.baseline, scratch / "baseline")
    kinds = [kind for kind in options.targets if kind in LAYOUTS] or [STANDARD, CLUSTER]
    return [table for kind in kinds for table in uvloop.run(_measure(options, kind, trees, scratch))]


async def _measure(options: Options, kind: str, trees: dict[str, Path], scratch: Path) -> list[Table]:
    counts = sorted({options.resize(count) if count else 0 for count in SUBSCRIBERS})
    members = plan_members(SESSIONS, counts[-1])
    rates = options.rates or (CLUSTER_RATES if kind == CLUSTER else RATES)
    tables: list[dict[str, dict[str, Cell]]] = [defaultdict(dict) for _ in range(3)]
    async with AsyncExitStack() as stack:
        targets = [await _start(stack, kind + suffix, kind, members, scratch, tree) for suffix, tree in trees.items()]
        for target in targets:
            await warm_up(options, target)
        for count in counts:
            for (name, rate), case in (await _run_cases(options, targets, members.subscribers[:count], rates)).items():
                label = f"{rate:,} requests/s, {count} subscribers"
                for table, cells in zip(tables, case.describe(label), strict=True):
                    table[name] |= cells
    titles = ("The fill's lead, p50, ms", "The fill's lead, p99, ms", "From an order to its first report, p50, ms")
    return [tabulate(options, title, dict(table)) for title, table in zip(titles, tables, strict=True)]


async def _start(
    stack: AsyncExitStack, name: str, kind: str, members: VenueLayout, scratch: Path, tree: Path
) -> Target:
    if kind != CLUSTER:
        return await start_ordinal(stack, name, kind, members, scratch, tree)
    layout = _ClusterLayout(
        members.symbol_partitions,
        participants=members.participants,
        drop_copy_count=members.drop_copy_count,
        market_data_count=members.market_data_count,
        limits=read_limits(tree),
    )
    cluster = await stack.enter_async_context(running_cluster(layout, scratch / name.replace(" ", "-"), tree))
    connected = await log_on(stack, layout, cluster.order_entry_port, cluster.drop_copy_port)
    return Target(name, await cluster.processes(), *connected, cluster, None, tree)


async def _run_cases(
    options: Options, targets: list[Target], comp_ids: list[str], rates: tuple[int, ...]
) -> dict[tuple[str, int], _Case]:
    """Log on these subscribers at each target, and run alternating rounds. Return them by target name and rate."""
    cases = {(target.name, rate): _Case() for target in targets for rate in rates}
    async with AsyncExitStack() as stack:
        subscribers = {it.name: await _start_subscribers(stack, it.venue, comp_ids) for it in targets if comp_ids}
        for number in range(options.rounds):
            for index, rate in enumerate(rates):
                requests = max(options.resize(rate * ROUND_S), _LEAST_REQUESTS)
                seed = (len(comp_ids) * options.rounds + number) * len(rates) + index
                for target in targets[:: -1 if number % 2 else 1]:
                    await cases[target.name, rate].run_round(target, subscribers.get(target.name), rate, requests, seed)
        for target in targets:
            if target.name in subscribers:
                await _check_books(subscribers[target.name], target)
    return cases


async def _start_subscribers(stack: AsyncExitStack, venue: RunningVenue, comp_ids: list[str]) -> Process:
    ports = (str(venue.market_data_port), str(venue.http_port))
    process = await start_module(stack, "bench.subscribers", venue.host, *ports, *comp_ids)
    await _fetch_report(process, venue, {})
    return process


def _list_fills(target: Target) -> dict[str, int]:
    """Return the arrival time of each trade's first report in the last round, by the trade's ID."""
    fills: dict[str, int] = {}
    for arrival_ns, data in sorted(arrival for session in target.client.sessions for arrival in session.arrivals):
        for trade_id in _TRADE_ID.findall(data):
            fills.setdefault(trade_id.decode(), arrival_ns)
    return fills


async def _fetch_report(subscribers: Process, venue: RunningVenue, fills: dict[str, int]) -> RoundReport:
    subscribers.stdin.write(msgspec.json.encode(fills) + b"\n")
    if not (line := await subscribers.stdout.readline()):
        raise VenueError(f"the subscribers failed:\n{venue.log_tail()}")
    return msgspec.json.decode(line, type=RoundReport)


async def _check_books(subscribers: Process, target: Target) -> None:
    """Raise VenueError unless all have the same books. On one host, these must be the matcher's."""
    report = await _fetch_report(subscribers, target.venue, {})
    is_cluster = target.name.startswith(CLUSTER)
    expected = report.books[0][0] if is_cluster else await asyncio.to_thread(_replay_books, target.venue)
    if wrong := sum(count for books, count in report.books if books != expected):
        raise VenueError(f"{wrong} subscribers of {target.name} have a wrong book")


def _replay_books(venue: RunningVenue) -> Books:
    config = load_venue(venue.config)
    views = (view_book(config, open_local_history(venue.data), {}, symbol, None, lambda *_: None) for symbol in SYMBOLS)
    return tuple(
        tuple(tuple(map(msgspec.structs.astuple, side[:DEPTH])) for side in (view.bids, view.asks)) for view in views
    )

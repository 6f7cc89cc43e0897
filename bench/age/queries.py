"""The dimension `orders` of the part `age`: what each query costs after many days of trading, and after one.

To measure another query, write a function like `export_day` and add it to QUERIES. The growth test then covers it too.
"""

import asyncio
import os
import resource
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, closing
from datetime import date, timedelta
from pathlib import Path
from typing import Any, NamedTuple

import uvloop

from bench.age import probe
from bench.age.generator import PATIENCE_S, wait_until_healthy
from bench.age.trading import BUYER, FIRST_DAY_SESSION, SYMBOL, TradedVenue, generate_trading, trade_day
from bench.age.usage import read_usage
from bench.options import Options
from docs.generators.figures import Cell, Table, format_cell
from exchange.market_data.summary import find_period
from exchange.record_text import to_nanoseconds
from exchange.runtime.times import DAY_S
from tests.kit.configs import DISTANT_DAY_END
from tests.kit.fix_client import FixClient
from tests.kit.running_venue import RunningVenue, VenueError, call

DIMENSION = "orders"
_DAYS, _ORDERS_PER_DAY = 28, 10_000


class QueryCost(NamedTuple):
    """What a query has cost the venue's processes and the command together."""

    cpu_s: float
    records: int
    """The records of the blocks that were read from the log, decoded or not. Each block counts once."""


class QueryTrial:
    """A running venue whose queries are being measured. `costs` has the results by the name of each query."""

    def __init__(self, traded: TradedVenue, venue: RunningVenue, probe_dir: Path) -> None:
        self.traded = traded
        self.venue = venue
        self.probe_dir = probe_dir
        self.costs: dict[str, QueryCost] = {}

    @property
    def first_day(self) -> date:
        """The first trading day, which is named after the date of its last moment."""
        time = self.traded.fills[0].time
        end_hour = int(DISTANT_DAY_END[1].split('"')[1][:2]) or 24
        return time.date() + timedelta(days=time.hour >= end_hour)

    @asynccontextmanager
    async def measure(self, query: str) -> AsyncIterator[None]:
        """Note what the venue's processes, and the commands of `run`, use during the block."""
        blocks = self.probe_dir / probe.BLOCKS_FILE
        before = await self._read_cpu_s()
        blocks.write_bytes(b"")
        yield
        records = sum(int(line.split()[1]) for line in set(blocks.read_text().split("\n")[:-1]))
        self.costs[query] = QueryCost(await self._read_cpu_s() - before, records)

    async def _read_cpu_s(self) -> float:
        commands = resource.getrusage(resource.RUSAGE_CHILDREN)
        return (await read_usage(self.venue)).cpu_us / 1e6 + commands.ru_utime + commands.ru_stime

    def run(self, command: str, *arguments: str) -> str:
        """Run `ordinal COMMAND CONFIG ARGUMENTS --data DATA`, which must succeed, and return its output."""
        return self.venue.output(command, *arguments, sources=self.probe_dir, timeout_s=PATIENCE_S)

    def get(self, path: str, token: str = "demo") -> Any:
        """Return the JSON of `/api/v1/PATH`. The buyer's token is `acme`. Raises VenueError unless it succeeds."""
        status, body = call(f"http://{self.venue.host}:{self.venue.http_port}/api/v1/{path}", token)
        if status != 200:
            raise VenueError(f"{path}: {status} {body}")
        return body


async def trace_orders(trial: QueryTrial) -> None:
    """Trace the oldest order by each of its IDs, an order that has rested since then, and one of the last day."""
    oldest, latest = trial.traded.fills[0], trial.traded.fills[-1]
    for name, arguments in {
        "Trace by OrderID": [oldest.order_id],
        "Trace by ExecID": [oldest.exec_id],
        "Trace by ClOrdID and date": [oldest.cl_ord_id, "--until", str(oldest.time.date())],
        "Trace by a ClOrdID of the last day": [latest.cl_ord_id],
        "Trace of a resting order": [trial.traded.resting_order_id],
    }.items():
        async with trial.measure(name):
            trial.run("trace", *arguments)


async def query_as_operator(trial: QueryTrial) -> None:
    """Use the console's and the operator's routes, and the commands that show streams and messages."""
    oldest = trial.traded.fills[0]
    for name, path in {
        "Latest orders": "operator/orders",
        "Trace in the console": f"operator/trace?order_id={oldest.order_id}",
        "Book on the first day": f"operator/book?symbol={SYMBOL}&time={oldest.time:%Y-%m-%dT%H:%M:%SZ}",
        "List of commands": "admin/commands",
        "List of open orders": "admin/orders",
        "First page of cleared trades": "admin/trades",
        "First page of the tape": "admin/streams/sym-1/records?stream=tape",
        "Latest FIX messages": f"operator/messages?session={BUYER}",
    }.items():
        async with trial.measure(name):
            trial.get(path)
    async with trial.measure("Tail of a quiet stream"):
        trial.run("tail", "sym-1", "--stream", f"orders/BOLT/{FIRST_DAY_SESSION}", "--from", "1")


async def query_as_member(trial: QueryTrial) -> None:
    """Get the first day's statement, the latest fills, and a resend of the first day's messages."""
    trial.get("orders", "acme")  # a token's first request loads a fixed number of reports, which the young venue lacks
    async with trial.measure("Statement of the first day"):
        trial.get(f"statement?first_day={trial.first_day}&last_day={trial.first_day}", "acme")
    async with trial.measure("Latest fills"):
        trial.get("fills", "acme")
    with closing(await FixClient.connect(trial.venue.order_entry_port, FIRST_DAY_SESSION, number=1_000)) as client:
        async with trial.measure("Resend of the first day"):
            await client.log_on()
            await client.until("35=A|")
            await client.send(client.frame("2", "7=2|16=0|"))
            await client.until("|43=Y|")


async def export_day(trial: QueryTrial) -> None:
    """Export the first day, and report on it."""
    day, out = ("--day", str(trial.first_day)), ("--out", str(trial.venue.data.with_name("export")))
    async with trial.measure("Export of the first day"):
        trial.run("export", *day, *out)
    async with trial.measure("A member's trades of the first day"):
        trial.run("export", *day, *out, "--participant", "ACME")
    async with trial.measure("Surveillance of the first day"):
        trial.run("surveillance", *day)


async def look_up_orders(trial: QueryTrial) -> None:
    """Look up the first order of the last day, and an ID that was never used."""
    fill = trial.traded.fills[-1]
    trial.get("orders", "acme")  # a token's first request logs on, and loads a fixed number of reports
    async with trial.measure("Orders by `client_order_id`"):
        found = [trial.get(f"orders?client_order_id={name}", "acme")["orders"] for name in (fill.cl_ord_id, "unused")]
    if [[order["order_id"] for order in orders] for orders in found] != [[fill.order_id], []]:
        raise VenueError(f"the lookups found {found}")


async def back_up_day(trial: QueryTrial) -> None:
    """Take a full backup, trade for a day, and take the next backup."""
    previous, backup = (str(trial.venue.data.with_name(name)) for name in ("previous-backup", "backup"))
    trial.run("backup", previous)
    await trade_day(trial.venue, "BACKUP", trial.traded.orders_per_day)
    async with trial.measure("The daily backup"):
        trial.run("backup", backup, "--previous", previous)


async def read_candles(trial: QueryTrial) -> None:
    """Get the daily chart, and read the first day's candle as if the feed no longer had it."""
    async with trial.measure("Daily chart"):
        trial.get(f"candles?symbol={SYMBOL}&interval=1d&start=2000-01-01T00:00:00Z&limit=366")
    before = find_period(to_nanoseconds(trial.traded.fills[0].time), DAY_S).stop
    command = sys.executable, "-P", "-m", "bench.age.old_candles", str(trial.venue.data), SYMBOL, str(before)
    environment = os.environ | {"PYTHONPATH": f"{trial.probe_dir}{os.pathsep}{Path(__file__).parents[2]}"}
    async with trial.measure("First daily candle, from the log"):
        output = await asyncio.to_thread(subprocess.check_output, command, env=environment, timeout=120)
    if b"close='10.00'" not in output:
        raise VenueError(f"the first day has no candle: {output!r}")


async def capture_trade(trial: QueryTrial) -> None:
    """Request the first trade on a drop copy, by each of its IDs."""
    client, first = await trial.venue.logged_on("ACME-DC", port=trial.venue.drop_copy_port), trial.traded.fills[0]
    last = f"D{len(trial.traded.fills) - 1}-B{trial.traded.orders_per_day // 2 - 1}"
    while f"|11={last}|" not in (await client.until("|39=2|"))[-1]:  # the backlog is not part of the request
        pass
    for name, field in (("TrdMatchID", f"880={first.trade_id}"), ("ExecID", f"17={first.exec_id}")):
        query, costs = f"Trade capture by {name}", []
        for _ in range(3):  # the gateway's search for unread reports can coincide with a request
            async with trial.measure(query):
                await client.send(client.frame("AD", f"568={name}|569=1|{field}|"))
                await client.until("|912=Y|")
            costs.append(trial.costs[query])
        trial.costs[query] = min(costs, key=lambda cost: cost.records)
    await client.log_off()


Query = Callable[[QueryTrial], Awaitable[None]]
QUERIES: tuple[Query, ...] = (
    trace_orders,
    query_as_operator,
    query_as_member,
    export_day,
    look_up_orders,
    read_candles,
    capture_trade,
    # Those that trade come last, because every command reads the unsealed segment.
    back_up_day,
)


def install_probe(directory: Path) -> Path:
    """Create and return a directory for PYTHONPATH, with which a process notes the blocks that it reads."""
    directory.mkdir(parents=True)
    shutil.copy(probe.__file__, directory / "sitecustomize.py")
    return directory


async def measure_queries(
    traded: TradedVenue, probe_dir: Path, queries: Sequence[Query] = QUERIES
) -> dict[str, QueryCost]:
    """Start a generated venue, and return the cost of each query."""
    with RunningVenue(traded.config.with_name("data"), traded.config, probe_dir) as venue:
        await wait_until_healthy(venue)
        trial = QueryTrial(traded, venue, probe_dir)
        for query in queries:
            await query(trial)
    return trial.costs


def compare_queries(options: Options, scratch: Path) -> Table:
    """Return the table of this dimension."""
    probe_dir, orders = install_probe(scratch / "probe"), options.resize(_ORDERS_PER_DAY, least=100)
    young, old = (
        uvloop.run(measure_queries(uvloop.run(generate_trading(scratch / name, days, orders)), probe_dir))
        for name, days in (("young", 1), ("old", options.resize(_DAYS, least=2)))
    )
    rows = [[query, *_compare(cost, old[query])] for query, cost in young.items()]
    return Table(f"Dimension `{DIMENSION}`, young → old", ["Query", "CPU, s", "Ratio", "Records read", "Ratio"], rows)


def _compare(young: QueryCost, old: QueryCost) -> list[Cell]:
    cells: list[Cell] = []
    for before, after in zip(young, old, strict=True):
        cells += f"{format_cell(before)} → {format_cell(after)}", after / before if before else ""
    return cells

"""Part `scale`: gives the same orders to clusters of three and six nodes, and counts the work of each node.

Members take turns to send a burst. With a steady flow, batches would shrink until all nodes together fill the machine,
and twice the nodes would seem to need half the CPU time each, whatever they read.

A figure per order includes the cluster's idle work, such as heartbeats and status polls, and that work also has a table
of its own. Do not subtract it: the same polls take another amount of CPU time on a busy machine than on an idle one, so
the difference is not the cost of the orders. For a process that handles no orders, it is as likely to be negative.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from itertools import product
from pathlib import Path
from statistics import mean
from typing import NamedTuple

import uvloop

from bench.cluster.comparison import INDEXING_S
from bench.cluster.process import ClusterLayout, ClusterProcess, format_nodes, list_decoder_roles, running_cluster
from bench.cluster.traffic import BYTES, CPU, MESSAGES, SENT_BYTES, TrafficMeter
from bench.counting_session import CountingSession, connect, count_reports
from bench.machine import ROOT
from bench.options import Options
from bench.targets import DEADLINE_S
from bench.venues import REAL_PRICE_DECIMALS, add_real_terms, check_out, read_limits
from docs.generators.figures import Cell, Table
from tests.kit.load.client import LoadClient
from tests.kit.load.fix_text import HEARTBEAT_SECONDS
from tests.kit.load.layout import PORT_BASE
from tests.kit.load.order_program import OrderProgram, seeded_program
from tests.kit.load.report_check import ReportError, check_run
from tests.kit.ports import HOST, LEDGER_OFFSET, ORDER_ENTRY_OFFSET
from tests.kit.waiting import POLL_S, until

FEW, MANY = 3, 6
MEMBERS, SYMBOLS = 12, [f"SYM{number}" for number in range(MANY)]
_WARM_UP_ORDERS, _IDLE_S = 600, 10
_LIMITS = {
    "scrub_bytes_per_s": 1024,  # the scrubbers read at this rate whatever the orders, and would hide the rest
    "cluster_wait_s": 300,  # all nodes start at once on one machine
}
_OWN_SYMBOL = {symbol: range(at, MEMBERS, MANY) for at, symbol in enumerate(SYMBOLS)}
_EVERY_SYMBOL = dict.fromkeys(SYMBOLS, range(MEMBERS))
_PROCESS_KINDS = {
    "nats": "NATS server",
    "gateway": "Gateway",
    "decoders": "Decoders",
    "clearing": "Clearing decoders",
    "ledger": "Ledger service",
    "indexer": "Indexer",
    "monitor": "Monitor",
    "node": "Supervisor",
}
_PARTITION_KINDS = {
    "sym": "symbol partitions",
    "user": "user partitions",
    "session": "`session`",
    "clearing": "`clearing`",
}

_Amounts = Mapping[tuple[str, str], float]
"""By process name and measure."""
_Column = dict[str, float]
"""The figures of one cluster under one load, by the name of the measure."""


class _Flow(NamedTuple):
    """`traders` has the sessions that trade each symbol. Together they send `rate` orders per second."""

    name: str
    traders: Mapping[str, Sequence[int]]
    rate: int = 1_000
    burst_orders: int = 100


class _ScaledLayout(ClusterLayout):
    """Gives each node a server, a gateway, a monitor, a symbol partition and a user partition.

    A node's decoders are those of its own symbol partition, and the second replicas of the previous node's.
    """

    price_decimals = 2
    flows: Sequence[_Flow] = (
        _Flow("each member trades at its own node", _OWN_SYMBOL),
        _Flow("every member trades every symbol", _EVERY_SYMBOL),
        _Flow("those orders are sent one at a time", _EVERY_SYMBOL, rate=100, burst_orders=1),
    )
    idle_title = "Per second, without orders"

    @property
    def symbols(self) -> dict[str, str]:
        return {symbol: f"sym-{1 + index % self.symbol_partitions}" for index, symbol in enumerate(SYMBOLS)}

    def find_gateway_offset(self, member: int) -> int:
        """Return the order-entry port of the node that has a member's user partition."""
        return ORDER_ENTRY_OFFSET + 2 * (member % self.user_partitions)

    def _processes(self, symbol_partitions: list[str]) -> Iterator[str]:
        nodes = [f"n{number + 1}" for number in range(self.symbol_partitions)]
        yield from format_nodes(nodes, {node: self.find_gateway_offset(index) for index, node in enumerate(nodes)})
        for index, node in enumerate(nodes):
            own = self._list_roles(symbol_partitions[index], "a")
            previous = self._list_roles(symbol_partitions[index - 1], "b")
            yield f'[process.decoders-{node}]\nnode = "{node}"\nruns = [{own}, {previous}]\n'

    def _list_roles(self, symbol_partition: str, tag: str) -> str:
        return list_decoder_roles([symbol_partition], tag)


class _RealLayout(_ScaledLayout):
    """Adds market data, a ledger on the first two nodes, credit checks and fees."""

    price_decimals = REAL_PRICE_DECIMALS
    flows = (_Flow("every member trades every symbol in the real venue", _EVERY_SYMBOL, rate=500),)
    idle_title = "Per second, without orders, in the real venue"

    def write(self, directory: Path) -> Path:
        """See VenueLayout."""
        config = super().write(directory)
        add_real_terms(config, SYMBOLS)
        return config

    def _processes(self, symbol_partitions: list[str]) -> Iterator[str]:
        yield from super()._processes(symbol_partitions)
        yield '[partition.clearing]\n\n[[asset]]\nname = "USD"\nscale = 2\n'
        for node, tag in (("n1", "a"), ("n2", "b")):
            roles = ", ".join(f'"{kind}:clearing:{tag}"' for kind in ("transactor", "risk", "clock"))
            yield f'[process.clearing-{node}]\nnode = "{node}"\nruns = [{roles}]\n'
        yield f'[process.ledger-n1]\nnode = "n1"\nruns = ["ledger"]\nledger_port = {PORT_BASE + LEDGER_OFFSET}\n'

    def _list_roles(self, symbol_partition: str, tag: str) -> str:
        added = (f'"{kind}:{symbol_partition}:{tag}"' for kind in ("marketdata", "clearer"))
        return ", ".join((super()._list_roles(symbol_partition, tag), *added))


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return a table for each flow of orders and one for the idle clusters, for a bare venue and a real one."""
    trees = {"": ROOT}
    if options.baseline:
        trees[f" at {options.baseline}"] = check_out(options.baseline, scratch / "baseline")
    tables = []
    for number, (kind, suffix) in enumerate(product((_ScaledLayout, _RealLayout), trees)):
        few, many = (
            uvloop.run(_measure(options, kind, nodes, scratch / f"{number}-{nodes}", trees[suffix]))
            for nodes in (FEW, MANY)
        )
        tables += [_compare(title + suffix, few[title], many[title]) for title in few]
    return tables


def _compare(title: str, few: _Column, many: _Column) -> Table:
    rows: list[list[Cell]] = [[key, few[key], many[key], many[key] / few[key] if few[key] else None] for key in few]
    return Table(title, ["Measure", f"{FEW} nodes", f"{MANY} nodes", "Ratio"], rows)


async def _measure(
    options: Options, kind: type[_ScaledLayout], nodes: int, directory: Path, tree: Path
) -> dict[str, _Column]:
    """Return the columns of one cluster, by the title of their table."""
    print(f"{nodes} nodes", flush=True)
    limits = read_limits(tree) | _LIMITS
    layout = kind(nodes, nodes, MEMBERS, sessions_each=1, drop_copy_count=MEMBERS, limits=limits)
    columns, seconds = {}, options.resize(HEARTBEAT_SECONDS)
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(running_cluster(layout, directory, tree))
        meter = TrafficMeter(cluster, await cluster.processes())
        await meter.connect(stack)
        client, drop_copies = await _log_on(stack, cluster, layout)
        work, start = await meter.read(), time.monotonic()
        await asyncio.sleep(options.resize(_IDLE_S))
        idle = _divide(await meter.read() - work, time.monotonic() - start)
        for number, flow in enumerate(layout.flows):
            plan = partial(seeded_program, traders=flow.traders, price_decimals=layout.price_decimals)
            await _trade(client, drop_copies, plan(_WARM_UP_ORDERS, MEMBERS, 0, f"w{number}-"), flow)
            program = plan(flow.rate * seconds, MEMBERS, 1, f"{number}-")
            stored, work, start = await _count_stored_bytes(cluster), await meter.read(), time.monotonic()
            await _trade(client, drop_copies, program, flow)
            work, elapsed_s = await meter.read() - work, time.monotonic() - start
            stored = await _count_stored_bytes(cluster) - stored
            _check_reports(client, program)
            totals = _sum_nodes(cluster.nodes, work) | _average_processes(work)
            totals |= {f"Bytes stored in {label}": stored[it] for it, label in _PARTITION_KINDS.items() if stored[it]}
            title = f"Per order, if {flow.name}, at up to {flow.rate:,} orders/s"
            columns[title] = _divide(totals, len(program)) | {"Orders/s": len(program) / elapsed_s}
    return columns | {layout.idle_title: _sum_nodes(cluster.nodes, idle) | _average_processes(idle)}


async def _log_on(
    stack: AsyncExitStack, cluster: ClusterProcess, layout: _ScaledLayout
) -> tuple[LoadClient, list[CountingSession]]:
    """Log on each member's two sessions at its own node, until `stack` is closed."""
    ports, drop_copies = [cluster.port_base + layout.find_gateway_offset(member) for member in range(MEMBERS)], []
    for comp_id, port in zip(layout.drop_copies, ports, strict=True):
        drop_copies.append(session := await connect(CountingSession(comp_id), HOST, port + 1))
        stack.callback(session.close)
        await session.logged_on
    client = await LoadClient.connect(HOST, dict(zip(layout.order_entry, ports, strict=True)), layout.order_entry)
    stack.push_async_callback(client.close)
    return client, drop_copies


async def _trade(client: LoadClient, drop_copies: list[CountingSession], program: OrderProgram, flow: _Flow) -> None:
    """Send a program in bursts, and wait for a drop copy of every report."""
    client.load(program, window=0)
    for session in drop_copies:
        session.received = 0
    due = time.monotonic()
    while senders := [session for session in client.sessions if session.unsent and not session.failure]:
        for session in senders:
            due += min(flow.burst_orders, session.unsent) / flow.rate
            session.send_some(flow.burst_orders, time.perf_counter_ns())
            await asyncio.sleep(due - time.monotonic())
        # A slow machine lowers the rate, so that no order goes stale in a queue.
        await until(lambda: all(each.unanswered <= flow.burst_orders for each in client.sessions), POLL_S)
    await client.run_window(DEADLINE_S, quiet_s=INDEXING_S)  # only waits, because all is sent

    def are_all_copied() -> bool:
        reports = sum(count_reports(chunk) for session in client.sessions for _, chunk in session.arrivals)
        return sum(session.received for session in drop_copies) == reports

    await until(are_all_copied, POLL_S)


def _check_reports(client: LoadClient, program: OrderProgram) -> None:
    if rejected := check_run(client, program).rejected:
        raise ReportError(f"the cluster rejected {rejected:,} orders")


async def _count_stored_bytes(cluster: ClusterProcess) -> Counter[str]:
    """Return the size of one replica of the logs, by kind of partition."""
    stored: Counter[str] = Counter()
    for name, log in (await cluster.fetch_replication()).items():
        stored[name.partition("-")[0]] += log.bytes
    return stored


def _sum_nodes(nodes: list[str], work: _Amounts) -> _Column:
    """Return the highest and the mean figure of a node, for each measure. Traffic is that between the nodes."""
    figures = {it: [work.get((f"nats-{node}", it), 0) for node in nodes] for it in (MESSAGES, BYTES, SENT_BYTES)}
    figures[CPU] = [sum(work.get((f"{kind}-{node}", CPU), 0) for kind in _PROCESS_KINDS) for node in nodes]
    busiest = {f"Busiest node, {measure}": max(values) for measure, values in figures.items()}
    return busiest | {f"Mean node, {measure}": mean(figures[measure]) for measure in (MESSAGES, BYTES, CPU)}


def _average_processes(work: _Amounts) -> _Column:
    """Return the mean figures of each kind of process that the cluster has."""
    column = {}
    for kind, label in _PROCESS_KINDS.items():
        if names := {name for name, _ in work if name.startswith(f"{kind}-")}:
            for measure in (MESSAGES, BYTES, CPU):
                column[f"{label}, {measure}"] = mean(work.get((name, measure), 0) for name in names)
    return column


def _divide[Key](totals: Mapping[Key, float], count: float) -> dict[Key, float]:
    return {key: total / count for key, total in totals.items()}

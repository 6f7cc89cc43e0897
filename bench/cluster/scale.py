"""Part `scale`: gives the same orders to clusters of three and six nodes, and counts the work of each node.

Members take turns to send a burst. With a steady flow, batches would shrink until all nodes together fill the machine,
and twice the nodes would seem to need half the CPU time each, whatever they read.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import mean

import uvloop

from bench.cluster.comparison import INDEXING_S
from bench.cluster.process import ClusterLayout, ClusterProcess, format_nodes, list_decoder_roles, running_cluster
from bench.cluster.traffic import BYTES, CPU, MESSAGES, SENT_BYTES, TrafficMeter, Work
from bench.counting_session import CountingSession, connect, count_reports
from bench.machine import ROOT
from bench.options import Options
from bench.targets import DEADLINE_S
from bench.venues import check_out, read_limits
from docs.generators.figures import Cell, Table
from tests.kit.load.client import LoadClient
from tests.kit.load.fix_text import HEARTBEAT_SECONDS
from tests.kit.load.order_program import OrderProgram, seeded_program
from tests.kit.load.report_check import ReportError, check_run
from tests.kit.ports import HOST, ORDER_ENTRY_OFFSET
from tests.kit.waiting import POLL_S, until

FEW, MANY = 3, 6
MEMBERS, SYMBOLS = 12, [f"SYM{number}" for number in range(MANY)]
RATE, BURST_ORDERS = 1_000, 100
_WARM_UP_ORDERS, _IDLE_S = 600, 10
_LIMITS = {
    "scrub_bytes_per_s": 1024,  # the scrubbers read at this rate whatever the orders, and would hide the rest
    "cluster_wait_s": 300,  # all nodes start at once on one machine
}
_FLOWS = {
    "each member trades at its own node": {symbol: range(at, MEMBERS, MANY) for at, symbol in enumerate(SYMBOLS)},
    "every member trades every symbol": dict.fromkeys(SYMBOLS, range(MEMBERS)),
}
"""The sessions that trade each symbol."""
_PROCESS_KINDS = {
    "nats": "NATS server",
    "gateway": "Gateway",
    "decoders": "Decoders",
    "indexer": "Indexer",
    "monitor": "Monitor",
    "node": "Supervisor",
}
_PARTITION_KINDS = {"sym": "symbol partitions", "user": "user partitions", "session": "`session`"}

_Column = dict[str, float]
"""The figures of one cluster under one load, by the name of the measure."""


class _ScaledLayout(ClusterLayout):
    """Gives each node a server, a gateway, a monitor, a symbol partition and a user partition.

    A node's decoders are those of its own symbol partition, and the second replicas of the previous node's.
    """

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
            own = list_decoder_roles([symbol_partitions[index]], "a")
            previous = list_decoder_roles([symbol_partitions[index - 1]], "b")
            yield f'[process.decoders-{node}]\nnode = "{node}"\nruns = [{own}, {previous}]\n'


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return a table for each flow of orders, and one for the idle clusters."""
    trees = {"": ROOT}
    if options.baseline:
        trees[f" at {options.baseline}"] = check_out(options.baseline, scratch / "baseline")
    tables = []
    for number, (suffix, tree) in enumerate(trees.items()):
        few, many = (uvloop.run(_measure(options, it, scratch / f"{number}-{it}", tree)) for it in (FEW, MANY))
        tables += [_compare(title + suffix, few[title], many[title]) for title in few]
    return tables


def _compare(title: str, few: _Column, many: _Column) -> Table:
    rows: list[list[Cell]] = [[key, few[key], many[key], many[key] / few[key] if few[key] else None] for key in few]
    return Table(title, ["Measure", f"{FEW} nodes", f"{MANY} nodes", "Ratio"], rows)


async def _measure(options: Options, nodes: int, directory: Path, tree: Path) -> dict[str, _Column]:
    """Return the columns of one cluster, by the title of their table."""
    print(f"{nodes} nodes", flush=True)
    limits = read_limits(tree) | _LIMITS
    layout = _ScaledLayout(nodes, nodes, MEMBERS, sessions_each=1, drop_copy_count=MEMBERS, limits=limits)
    columns, seconds = {}, options.resize(HEARTBEAT_SECONDS)
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(running_cluster(layout, directory, tree))
        meter = TrafficMeter(cluster, await cluster.processes())
        await meter.connect(stack)
        client, drop_copies = await _log_on(stack, cluster, layout)
        work, start = await meter.read(), time.monotonic()
        await asyncio.sleep(options.resize(_IDLE_S))
        idle = _divide(_sum_nodes(cluster.nodes, await meter.read() - work), time.monotonic() - start)
        for number, (flow, traders) in enumerate(_FLOWS.items()):
            await _trade(client, drop_copies, seeded_program(_WARM_UP_ORDERS, MEMBERS, 0, f"w{number}-", traders))
            program = seeded_program(RATE * seconds, MEMBERS, 1, f"{number}-", traders)
            stored, work = await _count_stored_bytes(cluster), await meter.read()
            await _trade(client, drop_copies, program)
            work = await meter.read() - work
            stored = await _count_stored_bytes(cluster) - stored
            _check_reports(client, program)
            totals = _sum_nodes(cluster.nodes, work) | _average_processes(cluster.nodes, work)
            totals |= {f"Bytes stored in {label}": stored[kind] for kind, label in _PARTITION_KINDS.items()}
            columns[f"Per order, if {flow}"] = _divide(totals, len(program))
    return columns | {"Per second, without orders": idle}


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


async def _trade(client: LoadClient, drop_copies: list[CountingSession], program: OrderProgram) -> None:
    """Send a program in bursts, and wait for a drop copy of every report."""
    client.load(program, window=0)
    for session in drop_copies:
        session.received = 0
    due = time.monotonic()
    while senders := [session for session in client.sessions if session.unsent and not session.failure]:
        for session in senders:
            due += min(BURST_ORDERS, session.unsent) / RATE
            session.send_some(BURST_ORDERS, time.perf_counter_ns())
            await asyncio.sleep(due - time.monotonic())
        # A slow machine lowers the rate, so that no order goes stale in a queue.
        await until(lambda: all(session.unanswered <= BURST_ORDERS for session in client.sessions), POLL_S)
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


def _sum_nodes(nodes: list[str], work: Work) -> _Column:
    """Return the highest and the mean figure of a node, for each measure. Traffic is that between the nodes."""
    figures = {it: [work[f"nats-{node}", it] for node in nodes] for it in (MESSAGES, BYTES, SENT_BYTES)}
    figures[CPU] = [sum(work[f"{kind}-{node}", CPU] for kind in _PROCESS_KINDS) for node in nodes]
    busiest = {f"Busiest node, {measure}": max(values) for measure, values in figures.items()}
    return busiest | {f"Mean node, {measure}": mean(figures[measure]) for measure in (MESSAGES, BYTES, CPU)}


def _average_processes(nodes: list[str], work: Work) -> _Column:
    return {
        f"{label}, {measure}": mean(work[f"{kind}-{node}", measure] for node in nodes)
        for kind, label in _PROCESS_KINDS.items()
        for measure in (MESSAGES, BYTES, CPU)
    }


def _divide(totals: _Column, count: float) -> _Column:
    return {key: total / count for key, total in totals.items()}

"""Whole nodes of a JetStream venue are killed, paused, partitioned, stalled and slowed while stock FIX clients trade.

During each fault, a kill switch must work on every node that trades. While a node is paused or cut off, so must the
member API of the others.

ACME's sessions have a short HeartBtInt, so they fail over quickly. BOLT-1 has the usual one and cancel on disconnect:
it must stay connected unless its own gateway is lost, or a leader's narrow link makes that gateway time out.
The environment variable FAULTS sets the number of node faults.
"""

import asyncio
import itertools
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import Literal, NamedTuple

import aiohttp
import pytest

from exchange.hosting.engine import select_engine
from exchange.records.positions import Record
from tests.cluster import checks
from tests.cluster.emergencies import KILLED_SESSION, Operator
from tests.cluster.member_api import add_member_token, check_member_api
from tests.cluster.members import FailoverClient, OrderFlow
from tests.cluster.stale_connection import SESSION, STALE_ORDER, StaleConnection, log_on
from tests.kit.cluster import NODES, Cluster, Node, running_cluster, until_clear
from tests.kit.disks import StallableDisk, stallable_disk
from tests.kit.fix_client import LOGON, FixClient
from tests.kit.hosts import Loss, find_missing_feature
from tests.kit.program import assert_audit_passes
from tests.kit.slow_network import Link, slow_links
from tests.processes.logged_reports import expected_drop_copies, expected_reports, render_reports

Fault = Literal["kill", "pause", "hang", "replace"] | Loss
"""`hang` stops only the node's NATS server, and `pause` all of its processes. `replace` follows a runbook."""

ROUND: tuple[tuple[Fault, str], ...] = (
    ("kill", "n1"), ("pause", "n2"), ("all", "n1"), ("large", "n1"), ("inbound", "n2"),
    ("outbound", "n1"), ("hang", "n2"), ("replace", "n3"),
    ("kill", "n3"), ("all", "n2"), ("pause", "n3"), ("large", "n2"), ("inbound", "n3"), ("outbound", "n2"),
    ("pause", "n1"), ("all", "n3"), ("kill", "n2"), ("large", "n3"), ("inbound", "n1"), ("outbound", "n3"),
    ("hang", "n1"), ("hang", "n3"),
)  # fmt: skip
"""Each fault on each node. A command without a node tries n1 first."""
_FIRST_PARTITION = ROUND.index(("all", "n1"))
"""Up to this fault, kill switches are tried only by HTTP, which saves the starts of commands."""
_TWO_ELECTIONS_S = 18
"""After this time alone, a server has a higher term than the others."""
_CONGESTED = "is slow: its link to the other nodes cannot carry the traffic; the server"
_HAND_OVER = "handing over a slow server's leadership"
_GATEWAY_TIMEOUTS = (
    "client disconnected because a partition has not heard from this gateway",
    "client disconnected because its session's journal cannot be written",
)
CANCEL_ON_DISCONNECT = ('comp_id = "BOLT-1"', 'comp_id = "BOLT-1"\ncancel_on_disconnect = true')
LIMITS = "[limits]\ncheckpoint_records = {}\nmax_open_orders = 100_000\n\n[node.n1]"
"""ACME never cancels, and would reach the default limit of open orders in 15 minutes."""


class Load(NamedTuple):
    """The pause after each trader's order, and few enough records between checkpoints that a restart finds one."""

    order_interval_s: float
    checkpoint_records: int


BUSY = Load(order_interval_s=0.02, checkpoint_records=2_000)
LIGHT = Load(order_interval_s=0.1, checkpoint_records=200)
"""For CI. Three busy nodes saturate two slow cores, and a node that returns then needs minutes to catch up."""


@pytest.fixture
def load() -> Load:
    """A test may parametrize it. Only a busy venue congests a narrow link."""
    return BUSY


@pytest.fixture
def added_nodes() -> tuple[str, ...]:
    """The nodes beyond those of config/cluster.toml. A test may parametrize it."""
    return ()


@pytest.fixture
def cluster(
    tmp_path: Path, added_nodes: tuple[str, ...], load: Load, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Cluster]:
    if missing := find_missing_feature():
        report = pytest.fail if os.environ.get("CI") == "true" else pytest.skip
        report(missing)
    monkeypatch.setattr("tests.cluster.members.ORDER_INTERVAL_S", load.order_interval_s)
    limits = "[node.n1]", LIMITS.format(load.checkpoint_records)
    with running_cluster(tmp_path, CANCEL_ON_DISCONNECT, limits, added_nodes=added_nodes) as running:
        yield running


@pytest.fixture
def disks(tmp_path: Path) -> Iterator[dict[str, StallableDisk]]:
    """Give each node's data directory a disk of its own. A test must name this fixture before `cluster`."""
    with ExitStack() as stack:
        yield {name: stack.enter_context(stallable_disk(tmp_path / name)) for name in NODES}


@pytest.mark.long
@pytest.mark.parametrize(
    ("count", "load"), [(3, LIGHT), pytest.param(50, BUSY, marks=pytest.mark.soak)], ids=["3", "50"]
)
async def test_no_order_or_report_is_lost_in_node_faults(cluster: Cluster, tmp_path: Path, count: int) -> None:
    async with trading_through_faults(cluster, tmp_path) as faults:
        await faults.run(int(os.environ.get("FAULTS", count)))


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.parametrize("added_nodes", [("n4", "n5", "n6")])
async def test_sessions_move_to_a_gateway_that_has_not_read_their_reports(cluster: Cluster, tmp_path: Path) -> None:
    """The clients alternate between n1 and n6. ACME's user partition is not assigned to n6, nor BOLT's to either."""
    async with trading_through_faults(cluster, tmp_path) as faults:
        await faults.kill(cluster.nodes["n1"])
        await faults.kill(cluster.nodes["n6"])


@pytest.mark.long
@pytest.mark.soak
async def test_others_trade_while_a_leaders_disk_is_stalled(
    disks: dict[str, StallableDisk], cluster: Cluster, tmp_path: Path
) -> None:
    async with trading_through_faults(cluster, tmp_path) as faults:
        leader = await cluster.find_leader("sym-1")
        await faults.stall_disk(leader, disks[leader.name])


@pytest.mark.long
@pytest.mark.soak
async def test_each_disk_stalls_alone_and_then_with_another(
    disks: dict[str, StallableDisk], cluster: Cluster, tmp_path: Path
) -> None:
    async with trading_through_faults(cluster, tmp_path) as faults:
        for name, node in cluster.nodes.items():
            await faults.stall_disk(node, disks[name])
        with disks["n1"].stall(), disks["n3"].stall():
            for name in ("n1", "n3"):
                reason = f"{_describe_stall(cluster.nodes[name])}; the server keeps running"
                await cluster.nodes["n2"].wait_for_reason(f"server {name}", reason)
        await cluster.wait_until_healthy()


@pytest.mark.long
@pytest.mark.soak
async def test_others_take_over_from_a_distant_node_and_from_one_with_a_narrow_link(
    cluster: Cluster, tmp_path: Path
) -> None:
    async with trading_through_faults(cluster, tmp_path) as faults:
        await faults.move_away(cluster.nodes["n3"], Link(round_trip_s=0.2))  # far more than a busy host's own delays
        await faults.narrow_link(cluster.nodes["n1"], Link(bits_per_s=0.5e6))


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.parametrize(("name", "bits_per_s"), [("n1", 2e6), ("n2", 1e6), ("n3", 1e6)])
@pytest.mark.parametrize("load", [BUSY._replace(order_interval_s=0.008)])
async def test_lasting_slow_link_causes_no_further_election(
    cluster: Cluster, tmp_path: Path, name: str, bits_per_s: float
) -> None:
    async with trading_through_faults(cluster, tmp_path) as faults:
        await faults.move_away(cluster.nodes[name], Link(round_trip_s=0.06))
        await faults.narrow_link(cluster.nodes[name], Link(bits_per_s=bits_per_s), lasts_s=60)


@pytest.mark.long
@pytest.mark.soak
async def test_nothing_moves_while_all_links_are_equally_slow(cluster: Cluster, tmp_path: Path) -> None:
    nodes = cluster.nodes.values()
    async with trading_through_faults(cluster, tmp_path):
        await cluster.make_leader(cluster.nodes["n1"], *cluster.venue.partitions)
        for link in (Link(round_trip_s=0.06), Link(bits_per_s=4e6)):
            with cluster.slow_links(nodes, link):
                await asyncio.sleep(25)
                assert [node.count_events(_HAND_OVER) + node.count_events("server slow") for node in nodes] == [0, 0, 0]
        await cluster.wait_until_healthy()


@pytest.mark.long
@pytest.mark.soak
async def test_both_ends_of_one_slow_link_hand_over_to_the_third_node(cluster: Cluster, tmp_path: Path) -> None:
    third, one, other = cluster.nodes.values()

    async def find_other_leaders() -> set[str]:
        return set(await cluster.list_leaders(third)) - {third.name}

    async with trading_through_faults(cluster, tmp_path):
        await cluster.make_leader(one, "sym-1")
        await cluster.make_leader(other, "sym-2")
        with slow_links([one.host], [one.host, other.host], Link(round_trip_s=0.1, bits_per_s=1e6)):
            await until_clear(find_other_leaders)
        await cluster.wait_until_healthy()
    assert ['"response": "suspended"' in node.log.read_text() for node in cluster.nodes.values()] == [False] * 3


@pytest.mark.long
@pytest.mark.soak
async def test_node_that_starts_on_a_narrow_link_keeps_its_server_suspended(cluster: Cluster, tmp_path: Path) -> None:
    other, _, slow = cluster.nodes.values()
    async with trading_through_faults(cluster, tmp_path):
        slow.kill()
        with cluster.slow_links([slow], Link(bits_per_s=0.5e6)):
            slow.start()
            await asyncio.sleep(90)  # beyond cluster_wait_s
            await other.wait_for_reason("server n3", f"node n3 {_CONGESTED} is suspended")
        await cluster.wait_until_healthy()


@pytest.mark.long
@pytest.mark.soak
async def test_congested_server_is_resumed_when_another_is_lost(cluster: Cluster, tmp_path: Path) -> None:
    lost, other, slow = cluster.nodes.values()
    async with trading_through_faults(cluster, tmp_path):
        with cluster.slow_links([slow], Link(bits_per_s=1e6)):
            await other.wait_for_reason("server n3", f"node n3 {_CONGESTED} is suspended")
            lost.kill()
            await other.wait_for_reason("server n3", f"node n3 {_CONGESTED} keeps running")
        await other.wait_for_health("degraded")
        lost.start()
        await cluster.wait_until_healthy()


@pytest.mark.long
@pytest.mark.soak
async def test_killed_node_catches_up_on_a_busy_host(cluster: Cluster, tmp_path: Path) -> None:
    node = cluster.nodes["n2"]
    async with trading_through_faults(cluster, tmp_path):
        node.kill()
        await asyncio.sleep(30)
        with ExitStack() as stack:
            for _ in range(6 * os.cpu_count()):
                stack.callback(stack.enter_context(_start_busy_loop(node)).kill)
            node.start()
            await cluster.wait_until_healthy()
    for event in (_HAND_OVER, "unexpected error"):
        assert [each.count_events(event) for each in cluster.nodes.values()] == [0, 0, 0], event


def _start_busy_loop(node: Node) -> subprocess.Popen[bytes]:
    return subprocess.Popen(node.host.wrap_command("sh", "-c", "while :; do :; done"))


def _describe_stall(node: Node) -> str:
    return f"the disk of {node.data / 'nats'} on node {node.name} has stalled"


@asynccontextmanager
async def trading_through_faults(cluster: Cluster, tmp_path: Path) -> AsyncIterator[FaultInjector]:
    """Trade during the block. Then check that no order or report was lost or repeated."""
    await cluster.wait_until_healthy()
    token = await add_member_token(cluster.nodes["n3"])
    order_entry, drop_copy = cluster.list_addresses("order_entry"), cluster.list_addresses("drop_copy")
    with (
        FailoverClient(tmp_path, "ACME-1", order_entry, heart_bt_int=3) as acme,
        FailoverClient(tmp_path, "BOLT-1", order_entry[::-1], heart_bt_int=30) as bolt,
        FailoverClient(tmp_path, "ACME-DC", drop_copy, heart_bt_int=3) as copies,
    ):
        flow = OrderFlow([acme, bolt], [copies])
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(flow.run())
            await flow.wait_until_trading(flow.clients)
            yield FaultInjector(cluster, flow, bolt, token)
            flow.is_stopped = True
        await check_against_streams(cluster, flow)
    for client in flow.clients:
        checks.check_seq_nums(client)
    audit = await asyncio.to_thread(assert_audit_passes, cluster.config, tmp_path / "observer")
    assert "clearing transactions: " in audit


@pytest.mark.long
@pytest.mark.soak
async def test_drop_copy_is_measured_after_the_loss_of_its_gateway(cluster: Cluster) -> None:
    await cluster.wait_until_healthy()
    lost, other = cluster.nodes["n1"], cluster.nodes["n2"]
    copy = await FixClient.connect(lost.ports["drop_copy"], "ACME-DC", address="", host=lost.host.address)
    await copy.log_on()
    await copy.until("35=A|")
    acme = await log_on(other, "ACME-1", 1, f"{LOGON}141=Y|")
    await acme.order("A1", "buy 1 ALFA 9.00")
    await copy.until("|11=A1|")
    lost.kill()
    await other.wait_for_health("degraded")

    async def find_obstacle() -> object:
        async with aiohttp.request("GET", f"{other.url('http')}/metrics") as response:
            samples = dict(re.findall(r"^ordinal_drop_copy_(\S+) (\S+)$", await response.text(), re.MULTILINE))
        lags = [value for name, value in samples.items() if name.startswith("lag_records")]
        is_measured = lags == ["1.0", "1.0"] and float(samples.get("unread_seconds", 0)) > 0  # by both other gateways
        return not is_measured and f"the metrics are {samples}"

    await until_clear(find_obstacle)


class FaultInjector:
    """Applies one fault at a time, and waits for full recovery. `steady` is the client with cancel on disconnect."""

    def __init__(self, cluster: Cluster, flow: OrderFlow, steady: FailoverClient, member_token: str) -> None:
        self._cluster = cluster
        self._flow = flow
        self._steady = steady
        self._member_token = member_token

    async def run(self, count: int) -> None:
        """Apply `count` node faults, and two leader elections in every second round."""
        partitions = itertools.cycle(("session", "sym-1", "user-2"))
        for number in range(count):
            if number % (2 * len(ROUND)) == 0:
                partition = next(partitions)
                await self._replace_leader(partition, signal.SIGKILL)
                await self._replace_leader(partition, signal.SIGTERM)  # the leader steps down before it exits
            fault, name = ROUND[number % len(ROUND)]
            node, is_restarted = self._cluster.nodes[name], fault in ("kill", "replace")
            async with self._check_isolation(f"{number + 1}: {fault} {name}", node, is_restarted):
                if fault == "kill":
                    await self._kill(node, only_http=number <= _FIRST_PARTITION)
                elif fault == "hang":
                    await self._hang_server(node)
                elif fault == "replace":
                    await self._return_with_empty_store(node)
                else:
                    await self._cut_off(node, fault, number)

    async def kill(self, node: Node) -> None:
        """Kill a node, and start it again once the others trade."""
        async with self._check_isolation(f"kill {node.name}", node, is_restarted=True):
            await self._kill(node, only_http=True)

    async def stall_disk(self, node: Node, disk: StallableDisk) -> None:
        """Stall the disk of a node's server and processes. The node must rejoin by itself afterwards."""
        others = self._list_others(node)
        # The node's decoders block on the disk too, and so are restarted.
        async with self._check_isolation(f"stall {node.name}", node, is_restarted=True):
            with disk.stall():
                stalled_at = time.monotonic()
                for other in others:
                    reason = f"{_describe_stall(node)}; the server is suspended"
                    await other.wait_for_reason(f"server {node.name}", reason)
                print(f", suspended after {time.monotonic() - stalled_at:.1f} s", end="", flush=True)
                await self._flow.wait_until_trading(self._flow.clients)
                print(f", trading after {time.monotonic() - stalled_at:.1f} s", end="", flush=True)
                for other in others:
                    await other.wait_for_health("degraded")
                await Operator(self._cluster, others).check_kill_switches(only_http=True)

    async def move_away(self, node: Node, link: Link) -> None:
        """Delay a leader's packets. It must hand over, and no client may be disconnected."""
        other = self._list_others(node)[0]
        await self._cluster.make_leader(node, "sym-1")

        async def find_obstacle() -> object:
            return node.name in await self._cluster.list_leaders(other) and f"{node.name} still leads"

        async with self._check_isolation(f"move {node.name} away", None):
            with self._cluster.slow_links([node], link):
                await other.wait_for_reason(f"server {node.name}", f"node {node.name} is slow: a round trip")
                await until_clear(find_obstacle)
                await self._flow.wait_until_trading(self._flow.clients)

    async def narrow_link(self, node: Node, link: Link, lasts_s: float = 0) -> None:
        """Narrow a leader's links. All clients must trade again, and then see no election for `lasts_s`."""
        others = self._list_others(node)
        await self._cluster.make_leader(node, "sym-1")
        async with self._check_isolation(f"narrow {node.name}", node, delays_gateways=True):
            with self._cluster.slow_links([node], link):
                narrowed_at = time.monotonic()
                for other in others:
                    await other.wait_for_reason(f"server {node.name}", f"node {node.name} {_CONGESTED} is suspended")
                await self._flow.wait_until_trading(self._flow.clients)
                print(f", trading after {time.monotonic() - narrowed_at:.1f} s", end="", flush=True)
                for other in others:
                    await other.wait_for_health("degraded")
                await Operator(self._cluster, others).check_kill_switches(only_http=True)
                before = [other.count_step_downs() for other in others]
                await asyncio.sleep(lasts_s)
                assert [other.count_step_downs() for other in others] == before

    async def _replace_leader(self, partition: str, number: signal.Signals) -> None:
        node = await self._cluster.find_leader(partition)
        async with self._check_isolation(f"{number.name} to the leader of {partition} on {node.name}", None):
            node.server.send_signal(number)
            await asyncio.to_thread(node.server.wait)
            await self._flow.wait_until_trading(self._flow.clients)
            node.start_server()
            await self._cluster.find_leader(partition)  # health does not report a follower that is only briefly behind

    async def _kill(self, node: Node, only_http: bool) -> None:
        node.kill()
        await self._flow.wait_until_trading(self._flow.clients)
        await Operator(self._cluster, self._list_others(node)).check_kill_switches(only_http)
        node.start()

    async def _hang_server(self, node: Node) -> None:
        """The node's processes use the other servers, so all three nodes trade."""
        node.server.send_signal(signal.SIGSTOP)
        await node.wait_for_health("degraded", "failed")
        await self._flow.wait_until_trading(self._flow.clients)
        await node.wait_for_health("degraded")
        operator = Operator(self._cluster, [node, *self._list_others(node)])
        await operator.check_kill_switches()
        await operator.check_other_commands(node)
        node.server.send_signal(signal.SIGCONT)

    async def _return_with_empty_store(self, node: Node) -> None:
        """Follow "A node that returns or flaps" in cluster-troubleshooting.md, and check that no leader steps down."""
        others = self._list_others(node)
        node.host.partition()
        await node.wait_for_health("failed")
        await asyncio.sleep(_TWO_ELECTIONS_S)
        await self._flow.wait_until_trading(self._flow.clients)
        node.kill()
        before = [other.count_step_downs() for other in others]
        node.host.heal()
        shutil.rmtree(node.data / "nats")
        node.start()
        await self._cluster.wait_until_healthy()
        assert [other.count_step_downs() for other in others] == before

    def _list_others(self, node: Node) -> list[Node]:
        return [other for other in self._cluster.nodes.values() if other is not node]

    async def _cut_off(self, node: Node, fault: Literal["pause"] | Loss, number: int) -> None:
        """Pause or partition a node until the others trade, and have taken over its sessions."""
        others, is_paused = self._list_others(node), fault == "pause"
        await check_member_api(self._cluster.nodes.values(), self._member_token)
        stale = await StaleConnection.open(node, number) if "order_entry" in node.ports else None
        clients = list(self._flow.clients)
        # Its HeartBtInt outlasts the fault. Only one partition waits for a gateway in the minority to disconnect it.
        if (is_paused or number > _FIRST_PARTITION) and self._steady.comp_id in await node.fetch_sessions():
            clients.remove(self._steady)
        if fault == "pause":
            node.host.signal_all(signal.SIGSTOP)
        else:
            node.host.partition(fault)
            await node.wait_for_health("failed")
        if stale is not None:
            successor = next(other for other in others if "order_entry" in other.ports)
            await stale.take_over(successor, is_isolated=fault in ("pause", "all"))
        await self._flow.wait_until_trading(clients)
        for other in others:
            await other.wait_for_health("degraded")
        await check_member_api(others, self._member_token)
        operator = Operator(self._cluster, others)
        await operator.check_kill_switches(only_http=number <= _FIRST_PARTITION)
        if number > _FIRST_PARTITION + 1:  # the default run tries them once, in its one-way cut
            await operator.check_other_commands(None if number % 2 else others[0])
        if is_paused:
            node.host.signal_all(signal.SIGCONT)
        else:
            await node.wait_for_health("failed")
            node.host.heal()
        if stale is not None:
            await stale.check_fenced()

    @asynccontextmanager
    async def _check_isolation(
        self, label: str, lost: Node | None, is_restarted: bool = False, delays_gateways: bool = False
    ) -> AsyncIterator[None]:
        """Check that a fault restarts no other process, and disconnects `steady` only if its node is `lost`.

        A fault that `delays_gateways` may also disconnect it, but only because its gateway has timed out. Over a
        narrow link, one follower's route can stall for seconds while the leader commits clock ticks with the other.
        Also, detecting the congestion and electing a new leader can together outlast `election_timeout_s`.
        """
        steady, started = self._steady, time.monotonic()
        nodes = [node for node in self._cluster.nodes.values() if not (is_restarted and node is lost)]
        is_affected = lost is not None and steady.comp_id in await lost.fetch_sessions()
        pids = {node.name: await node.fetch_pids() for node in nodes}
        before = len(steady.logons), steady.disconnect_cancels
        timeouts_before = self._count_gateway_timeouts()
        print(f"\n{time.strftime('%H:%M:%S')} {label}", end="", flush=True)
        yield
        print(f": {time.monotonic() - started:.1f} s", end="", flush=True)
        await self._cluster.wait_until_healthy()
        await self._flow.wait_until_trading(self._flow.clients)
        print(f", healthy after {time.monotonic() - started:.1f} s", end="", flush=True)
        assert {node.name: await node.fetch_pids() for node in nodes} == pids, label
        has_timed_out = delays_gateways and self._count_gateway_timeouts() > timeouts_before
        assert is_affected or has_timed_out or (len(steady.logons), steady.disconnect_cancels) == before, label

    def _count_gateway_timeouts(self) -> int:
        return sum(node.count_events(event) for node in self._cluster.nodes.values() for event in _GATEWAY_TIMEOUTS)


async def check_against_streams(cluster: Cluster, flow: OrderFlow) -> None:
    """Check the orders, reports, drop copies and balances, once every order has been answered."""

    async def find_unanswered() -> dict[str, set[str]]:
        unanswered = {}
        for trader in flow.traders:
            trader.collect_reports()
            answered = {value.decode() for report in trader.received for tag, value in report if tag in (b"11", b"379")}
            if missing := set(flow.sent[trader.comp_id]) - answered:
                unanswered[trader.comp_id] = missing
        return unanswered

    await until_clear(find_unanswered)
    records = await asyncio.to_thread(read_partitions, cluster)
    market = [record for name in cluster.venue.symbol_partitions for record in records[name]]
    orders = checks.list_sequenced_orders(market)
    orders.pop(KILLED_SESSION, None)
    assert [cl_ord_id for cl_ord_id in orders.pop(SESSION, ()) if cl_ord_id.startswith(STALE_ORDER)] == []
    assert {session: sorted(ids, key=int) for session, ids in orders.items()} == flow.sent
    reports = [report for name in cluster.venue.user_partitions for report in render_reports(records[name])]
    expected = {trader: expected_reports(trader.comp_id, reports) for trader in flow.traders}
    expected[flow.clients[-1]] = expected_drop_copies("ACME", reports)

    async def find_lagging() -> list[str]:
        for client in expected:
            client.collect_reports()
        return [each.comp_id for each in expected if len(each.received) < sum(map(len, expected[each].values()))]

    await until_clear(find_lagging)
    for client, streams in expected.items():
        checks.check_reports(client, streams)
    balances = checks.sum_trades(market)
    assert len(balances) >= 2
    ledgers = [node.url("ledger") for node in cluster.nodes.values() if "ledger" in node.ports]
    await checks.check_ledgers(ledgers, balances)


def read_partitions(cluster: Cluster) -> dict[str, list[Record]]:
    """Return the records of the symbol and user partitions."""
    history, venue = select_engine(cluster.observer).open_history(), cluster.venue
    return {name: list(history.records(name)) for name in (*venue.symbol_partitions, *venue.user_partitions)}

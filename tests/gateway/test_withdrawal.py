"""A gateway sends its clients away only while it is behind on a node whose link is congested."""

import asyncio
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from exchange.telemetry.status import HostStatus, IndexerStatus, SlowCause, SlowServer, StallResponse
from exchange.telemetry.status_socket import serve_status
from gateway import withdrawal
from tests.kit.in_process_venue import Venue, rejected_logons
from tests.kit.waiting import until

CONGESTED = SlowServer("n1", SlowCause.CONGESTION, response=StallResponse.SUSPENDED)
STALL = "sees a stall of sym-1"
HARMLESS = (
    (CONGESTED, ""),
    (SlowServer("n2", SlowCause.CONGESTION, response=StallResponse.SUSPENDED), STALL),
    (SlowServer("n1", SlowCause.CONGESTION, response=StallResponse.NEEDED), STALL),
    (SlowServer("n1", SlowCause.ROUTES, response=StallResponse.SUSPENDED), STALL),
    (SlowServer("n1", SlowCause.ROUND_TRIP, 60, 1), STALL),
)


class Node:
    """What a node's indexer and its gateway report."""

    def __init__(self) -> None:
        self._next = self._slow, self._problem = CONGESTED, ""
        self._checks = 0

    def status(self) -> HostStatus:
        indexer = IndexerStatus(
            ready=True,
            partitions=[],
            appended={},
            absorbed={},
            replica_differences=[],
            replication={},
            slow_servers=[self._slow],
        )
        return HostStatus(ready=True, services={"indexer": indexer})

    def find_problem(self) -> str:
        self._slow, self._problem = self._next
        self._checks += 1
        return self._problem

    async def report(self, slow: SlowServer, problem: str, checks: int = 1) -> None:
        self._next, self._checks = (slow, problem), 0
        await until(lambda: self._checks > checks)


async def test_clients_are_sent_away_until_the_gateway_keeps_up_again(
    running: Venue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(withdrawal, "_CHECK_S", 0.001)
    node, client = Node(), await running.logged_on()
    with TemporaryDirectory() as run_dir:
        config, acceptors = replace(running.config(), node="n1", run_dir=run_dir), [running.fix_port().acceptor]
        async with await serve_status(Path(run_dir) / "indexer-n1.sock", "indexer-n1", node.status):
            watching = asyncio.create_task(withdrawal.withdraw_while_congested(config, acceptors, node.find_problem))
            for slow, problem in HARMLESS:
                await node.report(slow, problem)
                assert len(await client.heartbeat("alive")) == 1
            await node.report(CONGESTED, STALL)
            assert await client.until_closed() == []
            assert await (await running.connect("BOLT-1")).until_closed() == []
            reason = "this gateway has fallen behind, because its link to the other nodes is too slow (127.0.0.1)"
            assert rejected_logons(running) == [(None, f"NODE_CONGESTED: {reason}")]
            await node.report(CONGESTED, "", checks=10)
            await running.logged_on("BOLT-1")
            watching.cancel()

"""Statuses and ledger requests between hosts, through one NATS server with the permissions of a cluster's config."""

import asyncio
import os
import subprocess
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack
from datetime import date
from pathlib import Path

import pytest
from msgspec import msgpack
from structlog.testing import capture_logs

from exchange.hosting import polling, status_client
from exchange.hosting.engine import open_relay
from exchange.hosting.polling import StatusPoller
from exchange.hosting.status_client import StatusClient, open_status_client, relay_statuses
from exchange.ledger.service.limits import LedgerApiLimits
from exchange.runtime.operating_system import listen_unix
from exchange.streams.jetstream.connection import Connection
from exchange.telemetry.status import CommitterStatus, FollowerStatus, HostStatus, ProcessStatus
from exchange.telemetry.status_socket import serve_status
from ordinal.admin.maintenance.activation import ReplicaPair, _replica_start_times
from ordinal.admin.maintenance.quarantine import QuarantineTarget, _check_replicas_paused
from ordinal.client import ApiError, Deposit, LedgerClient, Outcome, Withdrawal
from ordinal.client.ledger_operator import call_ledger
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import OBSERVER, OPERATOR, peer_config, plan_processes
from ordinal.config.venue import Venue
from ordinal.errors import UnreachableError, UsageError
from ordinal.http.wrong_tokens import WrongTokens
from ordinal.supervisor.nats_server import write_server_config
from ordinal.supervisor.node import check_node_stopped
from ordinal.web.ledger_api.run_ledger import ApiServer
from ordinal.web.valuation import MonitorLedger
from tests.exchange.ledger.service.harness import funded_venue
from tests.kit.configs import SEPARATE_CLUSTER
from tests.kit.nats_cluster import running_server
from tests.kit.ports import free_port_base, is_free
from tests.kit.waiting import until_equal

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Venue]:
    """Start only the server of n1. Requests need no quorum."""
    venue = load_venue(SEPARATE_CLUSTER, free_port_base((41, 42, 43, 51)))
    config = write_server_config(venue, "n1", tmp_path_factory.mktemp("nats"))
    with running_server(config) as server:
        while is_free(venue.port_base + 41):
            with pytest.raises(subprocess.TimeoutExpired):
                server.wait(0.05)
        yield venue


def status_with(text: str) -> Callable[[], ProcessStatus]:
    return lambda: HostStatus(
        {"committer": CommitterStatus([text], FollowerStatus(True, 0, 0), ready=True)}, ready=True
    )


@pytest.fixture
async def client(venue: Venue, tmp_path: Path) -> AsyncIterator[StatusClient]:
    """Relay for n3, whose processes each behave differently. Yield a command's client on another host."""
    async with AsyncExitStack() as stack:
        operator = peer_config(venue, tmp_path / "n3", OPERATOR)
        run_dir = Path(operator.run_dir)
        run_dir.mkdir(parents=True)
        texts = {"node": "", "unlisted": "", "matcher-b": "x" * 3_000_000, "ledger-2": os.urandom(1_500_000).hex()}
        for name, text in texts.items():
            stack.callback((await serve_status(run_dir / f"{name}.sock", name, status_with(text))).close)
        await stack.enter_async_context(relay_statuses(operator, "n3", operator.nodes["n3"].processes))
        client = await stack.enter_async_context(open_status_client(peer_config(venue, tmp_path / "other", OBSERVER)))
        async with asyncio.timeout(60):
            while (await poll(client, "node n3")) != {"node n3": ""}:  # noqa: ASYNC110 - no event reports it
                await asyncio.sleep(0.01)
        yield client


async def poll(client: StatusClient, *names: str) -> dict[str, str]:
    poller = StatusPoller(client, names)
    await poller.poll_once()
    return {name: result.reason for name, result in poller.latest.items()}


async def test_stopped_process_and_lost_node_have_different_reasons(client: StatusClient) -> None:
    assert await poll(client, "monitor-3", "gateway-2", "node n2") == {
        "monitor-3": "is not running",
        "gateway-2": "is on node n2, which does not respond",
        "node n2": "does not respond",
    }


async def test_hung_process_is_not_mistaken_for_a_lost_node(
    client: StatusClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(status_client, "TIMEOUT_S", 0.05)
    monkeypatch.setattr(status_client, "_NETWORK_S", 30)
    async with await listen_unix(asyncio.Protocol, tmp_path / "n3" / "run" / "clearing-b.sock"):
        assert await poll(client, "clearing-b") == {"clearing-b": "did not answer within 2 s"}


async def test_status_is_limited_by_its_compressed_size(client: StatusClient) -> None:
    assert len((await client.fetch("matcher-b")).services["committer"].damage[0]) == 3_000_000
    assert await poll(client, "ledger-2") == {
        "ledger-2": "has too large a status: the reply exceeds the NATS server's max_payload of 1048576 bytes; "
        "raise that limit"
    }


@pytest.mark.usefixtures("client")
async def test_supervisor_reads_only_the_sockets_of_its_processes(venue: Venue, tmp_path: Path) -> None:
    async with open_relay(peer_config(venue, tmp_path, OBSERVER).jetstream, OBSERVER) as relay:
        for request in (
            [1, "unlisted"],
            [3, "unlisted", "sym-1", "ALFA"],
            [3, "matcher-b", "sock/../node", ""],
            "node",
        ):
            assert await relay.request(relay.subjects.status("n3"), msgpack.encode(request), 30) == b"not running"


async def test_hung_process_does_not_stop_the_polls_of_its_node(
    client: StatusClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(polling, "INTERVAL_S", 0.01)
    poller = StatusPoller(client, ("node n3", "clearing-b", "monitor-3", "gateway-2"))
    answers = set()

    def observe() -> list[str]:
        answers.add(poller.latest["node n3"].answered_at)
        return [result.reason for result in poller.latest.values()]

    async with await listen_unix(asyncio.Protocol, tmp_path / "n3" / "run" / "clearing-b.sock"):
        task = asyncio.create_task(poller.poll_forever())
        lost = "is on node n2, which does not respond"
        await until_equal(observe, ["", "did not answer within 2 s", "is not running", lost])
        task.cancel()
    assert len(answers) > 3


@pytest.mark.parametrize(("user", "method"), [("monitor-1", "POST"), (OBSERVER, "GET"), ("gateway-1", "GET")])
async def test_server_rejects_ledger_requests_of_other_users(
    venue: Venue, tmp_path: Path, user: str, method: str
) -> None:
    config = plan_processes(venue, tmp_path).get(user) or peer_config(venue, tmp_path, user)
    async with open_relay(config.jetstream, user) as relay:
        with pytest.raises(ConnectionError):
            await relay.request(relay.subjects.ledger("ledger-1", method), b"", 30)
        assert (
            f'permissions violation for publish to "ordinal.cluster.ledger.ledger-1.{method.lower()}"' in relay.reason
        )


async def test_operator_calls_the_ledger_over_nats(
    venue: Venue, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SUDO_USER", "ana")

    async def check(ledger: LedgerClient) -> None:
        assert await ledger.submit(Deposit("bob", "1.5", "USD")) == Outcome(5, "ok")
        assert (await ledger.get_balances("bob")).balances["USD"].total == "1.50"
        with pytest.raises(ApiError, match=r"^insufficient_funds") as reject:
            await ledger.submit(Withdrawal("bob", "2", "USD"))
        assert reject.value.outcome.transaction == 6
        with pytest.raises(ApiError, match="unknown_account: account 'a/b' does not exist"):
            await ledger.get_balances("a/b")
        with pytest.raises(ApiError, match="is not served here; use the HTTP API"):
            await ledger.get_statement(date(2026, 1, 1))

    config = plan_processes(venue, tmp_path)["ledger-1"]
    async with funded_venue(tmp_path, time.time_ns()) as funded, open_relay(config.jetstream, "ledger-1") as relay:
        ApiServer(funded.service, config.path, LedgerApiLimits(), WrongTokens(30)).listen_relay(relay, "ledger-1")
        with capture_logs() as lines:
            await call_ledger(peer_config(venue, tmp_path, OPERATOR), ["ledger-1"], check, 30)
    assert [(it["event"], it["who"].partition(" ")[2], it["request"]) for it in lines if "who" in it] == [
        ("change made", "(sudo ana)", "type=deposit account=bob amount=1.5 asset=USD"),
        ("change failed", "(sudo ana)", "type=withdrawal account=bob amount=2 asset=USD"),
    ]


async def test_monitor_reads_balances_on_one_connection(
    venue: Venue, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    configs, started, start = plan_processes(venue, tmp_path), [], Connection.start
    config, ledger = configs["ledger-1"], MonitorLedger(configs["monitor-1"])
    async with funded_venue(tmp_path) as funded, open_relay(config.jetstream, "ledger-1") as relay:
        ApiServer(funded.service, config.path, LedgerApiLimits(), WrongTokens(30)).listen_relay(relay, "ledger-1")
        monkeypatch.setattr(Connection, "start", lambda self: started.append(start(self)))
        found = await asyncio.gather(*(ledger.read(lambda it: it.get_balances("alice")) for _ in range(5)))
        await ledger.close()
    assert ([each.balances["USD"].total for each in found], len(started)) == (["100.00"] * 5, 1)


async def test_reply_to_a_request_of_an_earlier_connection_is_not_fatal(venue: Venue, tmp_path: Path) -> None:
    """The server has no record of such a request, so it treats the reply as a permissions violation."""
    async with open_relay(peer_config(venue, tmp_path, OBSERVER).jetstream, OBSERVER) as relay:
        with pytest.raises(ConnectionError, match="no responders"):
            await relay.request(relay.subjects.status("n2"), b"node", 30)
        relay._connection.publish(f"{relay.subjects.inbox('monitor-1')}.earlier.1", b"")
        with pytest.raises(ConnectionError, match="no responders"):
            await relay.request(relay.subjects.status("n2"), b"node", 30)
        assert relay.reason == ""


async def test_replica_on_a_silent_node_is_not_taken_for_stopped(venue: Venue, client: StatusClient) -> None:
    reason = "^clearing-a is on node n2, which does not respond, so it may still be running; start or replace that node"
    with pytest.raises(UnreachableError, match=reason):
        await _replica_start_times(venue, client, [ReplicaPair("clearer", "sym-1")], lost_nodes=())
    with pytest.raises(UnreachableError, match=reason):
        await _check_replicas_paused(venue, client, QuarantineTarget("clearer", "sym-1", 7))


@pytest.mark.usefixtures("client")
async def test_node_does_not_start_while_it_runs_elsewhere(venue: Venue, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"^--node n3: is already running; stop it, or choose another node$"):
        await check_node_stopped(peer_config(venue, tmp_path / "second", OPERATOR), "n3")
    await check_node_stopped(peer_config(venue, tmp_path / "second", OPERATOR), "n2")


async def test_supervisor_relays_a_request_for_a_book(client: StatusClient, tmp_path: Path) -> None:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"the book of " + await reader.read(100))
        writer.close()

    path = status_client.locate_book_socket(tmp_path / "n3" / "run", "matcher-b", "sym-1")
    async with await listen_unix(lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader(), answer), path):
        assert await client.request_book("matcher-b", "sym-1", "BTC/USD") == b"the book of BTC/USD"
    with pytest.raises(ConnectionRefusedError):
        await client.request_book("matcher-b", "sym-2", "BTC/USD")

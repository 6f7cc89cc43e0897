"""What a gateway accepts on the member API's hop, on its Unix socket and through NATS."""

import asyncio
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from exchange.hosting.engine import open_relay
from exchange.hosting.process_config import ProcessConfig
from exchange.runtime.operating_system import ProcessActivity
from exchange.runtime.times import SECOND_NS, Instant, MonotonicNs
from gateway.transport import acceptor
from gateway.transport.held_input import PauseReason
from gateway.transport.hop import HOP_INSTANCE, Hello, TunnelOffer, Welcome, serve_hop
from gateway.transport.tunnel import Tunnel, Tunnels
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import OBSERVER, peer_config, plan_processes
from ordinal.config.venue import Venue as VenueConfig
from ordinal.http.listener import bind_unix
from ordinal.supervisor.nats_server import write_server_config
from ordinal.web.member_api.gateways import Gateways, Link
from tests.kit.configs import SEPARATE_CLUSTER
from tests.kit.fix_client import framed, utc_now
from tests.kit.in_process_venue import Venue, rejected_logons, venue
from tests.kit.macos import needs_linux
from tests.kit.nats_cluster import running_server
from tests.kit.ports import free_port_base, is_free
from tests.kit.waiting import DEADLINE_S, until
from tests.ordinal.web.member_api.token_sessions import PASSWORD, SECRET, SESSION, add_token_session

pytestmark = pytest.mark.long


@asynccontextmanager
async def probing(gateways: Gateways) -> AsyncIterator[Gateways]:
    task = asyncio.create_task(gateways.run())
    try:
        async with asyncio.timeout(DEADLINE_S):
            await until(lambda: not gateways.describe_outage())
            yield gateways
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


def frame(comp_id: str, number: int, msg_type: str, body: str) -> bytes:
    return framed(f"35={msg_type}|49={comp_id}|56=ORDINAL|34={number}|52={utc_now()}|{body}")


@asynccontextmanager
async def logging_on(
    gateways: Gateways, comp_id: str = SESSION, password: str = PASSWORD, fields: str = ""
) -> AsyncIterator[Link]:
    link = await gateways.connect()
    link.writer.write(frame(comp_id, 1, "A", f"98=0|108=30|141=Y|554={password}|{fields}"))
    try:
        yield link
    finally:
        link.writer.transport.abort()
        link.release()


@pytest.mark.parametrize(
    ("monitor", "comp_id", "password", "code"),
    [
        ("monitor", "ACME-1", "demo", "UNKNOWN_SENDER_COMP_ID"),
        ("another", SESSION, PASSWORD, "UNKNOWN_SENDER_COMP_ID"),
        ("monitor", SESSION, "$sha256$of-a-revoked-token", "LOGON_REJECTED"),
    ],
)
async def test_a_monitor_gets_only_its_own_sessions_of_current_tokens(
    monitor: str, comp_id: str, password: str, code: str
) -> None:
    async with venue() as running, running.gateway.open_hop():
        gateways = await add_token_session(running, monitor)
        async with probing(gateways), logging_on(gateways, comp_id, password) as link:
            assert await link.reader.read() == b""
            assert running.gateway.status().rejections == {code: 1}


async def test_the_gateway_enforces_a_read_only_token() -> None:
    async with venue() as running, running.gateway.open_hop():
        gateways = await add_token_session(running, read_only=True)
        async with probing(gateways), logging_on(gateways) as link:
            link.writer.write(frame(SESSION, 2, "q", f"11=all|530=7|60={utc_now()}|"))
            await link.reader.readuntil(b"\x0135=j\x01")


async def test_a_new_logon_replaces_the_connection_that_the_monitor_gave_up() -> None:
    async with venue() as running, running.gateway.open_hop():
        gateways = await add_token_session(running)
        async with probing(gateways), logging_on(gateways) as first:
            await first.reader.readuntil(b"\x0135=A\x01")
            async with logging_on(gateways) as second:
                await second.reader.readuntil(b"\x0135=A\x01")
                await first.reader.read()
                assert rejected_logons(running) == []


async def test_a_logon_waits_for_a_slow_log_instead_of_starting_again() -> None:
    async with venue(logon_timeout_s=1) as running, running.gateway.open_hop():
        gateways = await add_token_session(running)
        async with probing(gateways):
            await running.stop_sequencer()
            async with logging_on(gateways) as link:
                assert await (await running.logging_on()).until_closed() == []  # a FIX client's later Logon times out
                await running.start_sequencer()
                await link.reader.readuntil(b"\x0135=A\x01")


async def test_a_logon_after_the_loss_of_the_gateway_does_not_prevent_cancel_on_disconnect() -> None:
    order = f"11=A|55=ALFA|54=1|38=1|40=2|44=1|60={utc_now()}|"
    async with venue() as running:
        gateways = await add_token_session(running)
        async with running.gateway.open_hop(), probing(gateways), logging_on(gateways, fields="8013=Y|") as first:
            await first.reader.readuntil(b"\x0135=A\x01")
            first.writer.write(frame(SESSION, 2, "D", order))
            await first.reader.readuntil(b"\x01150=0\x01")
            await running.kill_gateway()
        await running.start_gateway()
        async with running.gateway.open_hop(), probing(gateways), logging_on(gateways) as second:
            await second.reader.readuntil(b"\x0158=CANCEL_ON_DISCONNECT")


async def test_the_public_port_rejects_the_session_of_a_token() -> None:
    async with venue() as running:
        await add_token_session(running)
        outsider = await running.logging_on(SESSION, body=f"98=0|108=30|141=Y|554={SECRET}|")
        assert await outsider.until_closed() == []
        assert rejected_logons(running) == [(SESSION, "TOKEN_SESSION: the session belongs to a member token")]


async def test_a_full_public_port_leaves_room_for_tokens() -> None:
    async with venue(connections=1) as running, running.gateway.open_hop():
        await running.logged_on("BOLT-1")
        gateways = await add_token_session(running)
        async with probing(gateways), logging_on(gateways) as link:
            await link.reader.readuntil(b"\x0135=A\x01")
            with pytest.raises(ConnectionError, match=r"^gateway-1 serves 1 tokens already: raise limits"):
                await gateways.connect()


async def test_idle_public_connections_give_up_their_file_descriptors(monkeypatch: pytest.MonkeyPatch) -> None:
    async with venue() as running, running.gateway.open_hop():
        outsider, gateways = await running.connect("ACME-DC"), await add_token_session(running)
        await until(lambda: running.fix_port("ACME-DC").acceptor.connections)
        monkeypatch.setattr(acceptor, "lacks_descriptors", lambda: True)
        async with probing(gateways), logging_on(gateways) as link:
            await link.reader.readuntil(b"\x0135=A\x01")
            assert running.gateway.status().rejections == {"FILE_DESCRIPTORS_EXHAUSTED": 1}
            assert await outsider.until_closed() == []


async def test_a_session_moves_to_a_gateway_without_a_problem(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ordinal.web.member_api.gateways.HOP_PATIENCE_S", 0.6)
    problems = {"first": "", "second": ""}
    async with venue() as running, AsyncExitStack() as stack:
        await add_token_session(running)
        for name in problems:
            config = replace(running.config(), name=name, run_dir=str(tmp_path))
            await stack.enter_async_context(serve_hop(config, running.fix_port().hop, partial(problems.get, name)))
        gateways = Gateways("ORDINAL", "monitor", [(name, tmp_path / f"{name}.hop") for name in problems])
        async with probing(gateways), logging_on(gateways) as link:
            problems["first"] = "sees a stall of sym-1"
            await link.reader.read()
            problems["second"] = "sees a stall of sym-2"
            await until(gateways.describe_outage)
            assert gateways.describe_outage() == (
                "no gateway takes orders from monitor: first sees a stall of sym-1; second sees a stall of sym-2"
            )
            async with logging_on(gateways) as stalled:  # it still takes cancels
                await stalled.reader.readuntil(b"\x0135=A\x01")


async def test_a_session_stays_during_a_stall_that_one_gateway_sees_before_the_other(tmp_path: Path) -> None:
    problems, probes = {"first": "", "second": ""}, list[str]()

    def find_problem(name: str) -> str:
        probes.append(problems[name])
        return problems[name]

    async with venue() as running, AsyncExitStack() as stack:
        await add_token_session(running)
        for name in problems:
            config = replace(running.config(), name=name, run_dir=str(tmp_path))
            await stack.enter_async_context(serve_hop(config, running.fix_port().hop, partial(find_problem, name)))
        gateways = Gateways("ORDINAL", "monitor", [(name, tmp_path / f"{name}.hop") for name in problems])
        async with probing(gateways), logging_on(gateways) as link:
            problems["first"] = "sees a stall"
            await until(lambda: probes.count("sees a stall") > 1)
            assert not link.writer.is_closing()


async def test_a_session_leaves_a_silent_gateway_only_once_that_stops_working(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ordinal.web.member_api.gateways.HOP_TIMEOUT_S", 0.2)
    monkeypatch.setattr("ordinal.web.member_api.gateways.HOP_PATIENCE_S", DEADLINE_S)
    activity = Mock(side_effect=(ProcessActivity(cpu_s=seconds) for seconds in count()))
    monkeypatch.setattr("gateway.transport.hop.read_activity", activity)
    monkeypatch.setattr("gateway.transport.hop.find_peer_pid", lambda _: 1)
    async with venue() as running, AsyncExitStack() as stack:
        for name in ("first", "second"):
            config = replace(running.config(), name=name, run_dir=str(tmp_path))
            await stack.enter_async_context(serve_hop(config, running.fix_port().hop, str))
        await add_token_session(running)
        gateways = Gateways("ORDINAL", "monitor", [(name, tmp_path / f"{name}.hop") for name in ("first", "second")])
        async with probing(gateways), logging_on(gateways) as link:
            await link.reader.readuntil(b"\x0135=A\x01")
            (tmp_path / "first.hop").unlink()
            silent = stack.enter_context(bind_unix(tmp_path / "first.hop"))
            for _ in range(3):
                stack.enter_context((await asyncio.to_thread(silent.accept))[0])
            assert not link.writer.is_closing()
            activity.side_effect = lambda _: ProcessActivity()
            await link.reader.read()


@needs_linux
async def test_a_gateway_keeps_the_session_of_a_silent_monitor_that_is_working() -> None:
    async with venue() as running, running.gateway.open_hop():
        gateways = await add_token_session(running)
        async with probing(gateways), logging_on(gateways) as link:
            await link.reader.readuntil(b"\x0135=A\x01")
            busy_until_s = time.process_time() + 0.03  # this process is the monitor
            while time.process_time() < busy_until_s:
                pass
            later = Instant(MonotonicNs(time.monotonic_ns() + 100 * SECOND_NS), time.time_ns())
            running.connection(SESSION).handler.on_time(later)
            await link.reader.readuntil(b"\x0135=0\x01")


# --- through NATS


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[VenueConfig]:
    """Start only the server of n1. Requests need no quorum."""
    config = load_venue(SEPARATE_CLUSTER, free_port_base((41, 42, 43, 51)))
    with running_server(write_server_config(config, "n1", tmp_path_factory.mktemp("nats"))) as server:
        while is_free(config.port_base + 41):
            with pytest.raises(subprocess.TimeoutExpired):
                server.wait(0.05)
        yield config


def plan_gateway(cluster: VenueConfig, directory: Path) -> ProcessConfig:
    config = plan_processes(cluster, directory)["gateway-1"]
    Path(config.run_dir).mkdir()
    return config


@asynccontextmanager
async def tunnelled(cluster: VenueConfig, directory: Path) -> AsyncIterator[tuple[Venue, Gateways]]:
    """Yield a venue whose gateway has the NATS user gateway-1, and the gateways as monitor-3 reaches them."""
    async with AsyncExitStack() as stack:
        running = await stack.enter_async_context(venue())
        await add_token_session(running, comp_id="acme@monitor-3")
        await stack.enter_async_context(serve_hop(plan_gateway(cluster, directory), running.fix_port().hop, str))
        address = plan_processes(cluster, directory)["monitor-3"].jetstream
        relay = await stack.enter_async_context(open_relay(address, "monitor-3"))
        gateways = Gateways("ORDINAL", "monitor-3", [("gateway-2", None), ("gateway-1", None)], relay)
        yield running, await stack.enter_async_context(probing(gateways))


async def test_a_tunnel_keeps_the_order_of_messages_while_the_gateway_does_not_read(
    cluster: VenueConfig, tmp_path: Path
) -> None:
    name = "acme@monitor-3"
    async with tunnelled(cluster, tmp_path) as (running, gateways), logging_on(gateways, name) as link:
        await link.reader.readuntil(b"\x0135=A\x01")
        running.connection(name).pause_processing(PauseReason.RESET)
        link.writer.write(b"".join(frame(name, number, "0", "") for number in range(2, 2_000)))  # several chunks
        link.writer.write(frame(name, 2_000, "1", "112=last|"))
        await asyncio.sleep(0.1)
        assert running.fix(name).next_in == 2
        running.connection(name).resume_processing(PauseReason.RESET)
        assert b"35=2\x01" not in await link.reader.readuntil(b"\x01112=last\x01")

        running.connection(name).abort()
        await link.reader.read()
        assert link.writer.is_closing()


async def test_another_nats_user_cannot_pose_as_a_monitor(cluster: VenueConfig, tmp_path: Path) -> None:
    address = peer_config(cluster, tmp_path, OBSERVER).jetstream
    async with tunnelled(cluster, tmp_path) as (running, _), open_relay(address, OBSERVER) as relay:
        tunnels, key = Tunnels(relay, OBSERVER), bytes(16)
        Tunnel(tunnels, key, asyncio.Protocol())
        hello = msgspec.json.encode(Hello("monitor-3", TunnelOffer(tunnels.instance, key)))
        reply = await relay.request(relay.subjects.owner("gateway-1", HOP_INSTANCE), hello, DEADLINE_S)
        assert msgspec.json.decode(reply, type=Welcome) == Welcome(False, "got no confirmation from monitor-3")
        assert running.gateway.status().counters.connections == 0

"""Floods and stalled readers on the monitor's ports, and what its public port serves."""

import asyncio
import socket
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack, suppress
from pathlib import Path

import aiohttp
import pytest

from ordinal import ApiError, AsyncClient
from tests.kit.configs import write_demo
from tests.kit.macos import needs_linux
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S
from tests.ordinal.web.public_api.api_client import ApiClient, open_api

LIMITS = "\n[limits]\nhttp_connections = 64\nwebsocket_connections = 4\nhttp_client_timeout_ms = 2_000\n"
PAGE = {"Origin": "https://app.test"}
LIVE = b"GET /health/live HTTP/1.1\r\nHost: localhost\r\n\r\n"
pytestmark = [pytest.mark.long, needs_linux]


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory: Path = tmp_path_factory.mktemp("hostile")
    # The demo's ledger is left out, so the public port can take the number of the ledger's.
    port = ("http_port = 9080", "http_port = 9080\npublic_port = 9070")
    settings = ("[venue]\n", '[venue]\npublic_host = "127.0.0.3"\ncors_origins = ["https://app.test"]\n')
    with running_venue(
        directory / "data", write_demo(directory, port, settings, append=LIMITS, market_data=True)
    ) as running:
        yield running
    assert "Traceback" not in running.log.read_text()


async def wait_until_counted(api: ApiClient, reason: str) -> None:
    series = f'ordinal_http_disconnects_total{{process="monitor",reason="{reason}"}} '
    async with asyncio.timeout(DEADLINE_S):
        while True:
            async with api.session.get("/metrics") as response:
                if float((await response.text()).partition(series)[2].partition("\n")[0] or 0):
                    return
            await asyncio.sleep(0.1)


async def test_flood_from_the_probes_address_spares_probes_and_subscribers(venue: RunningVenue) -> None:
    async with open_api(venue, force_close=True) as api:
        await api.wait_for("instruments")
        subscriber = await api.connect()
        with ExitStack() as flood:
            for data in (b"", LIVE[:20], LIVE, b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n" * 10):
                for _ in range(100):
                    flood.enter_context(socket.create_connection(("127.0.0.1", venue.http_port))).sendall(data)
                async with api.session.get("/health/live") as response:
                    assert response.status == 200
        await subscriber.subscribe("ALFA", 1)
        await wait_until_counted(api, "evicted")
    evictions = venue.wait_for_events("HTTP connection evicted")
    assert (evictions[0]["peer"], evictions[0]["port"]) == ("127.0.0.1", venue.http_port)
    assert len(evictions) < 50


async def test_python_client_names_the_limit_of_websockets(venue: RunningVenue) -> None:
    async with open_api(venue) as api, AsyncExitStack() as stack:
        await api.wait_for("instruments")
        for _ in range(4):
            await stack.enter_async_context(api.session.ws_connect("/api/v1/stream"))
        client = await stack.enter_async_context(AsyncClient(f"http://{venue.host}:{venue.http_port}", "", timeout_s=3))
        with pytest.raises(ApiError, match=r"^overloaded: .* raise limits\.websocket_connections$"):
            await client.get_book("ALFA")


async def test_client_that_stops_reading_gets_a_close_code_much_later(venue: RunningVenue) -> None:
    def create_small_socket(_address: object) -> socket.socket:
        created = socket.socket()
        created.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        return created

    async with open_api(venue) as api, open_api(venue, socket_factory=create_small_socket) as slow_api:
        await api.wait_for("instruments")
        slow = await slow_api.connect()
        await slow.subscribe("ALFA", 1)
        transport = slow.socket._writer.transport
        transport.pause_reading()
        counted = asyncio.create_task(wait_until_counted(api, "slow_websocket"))
        while not counted.done():  # each reject quotes the unknown field
            await slow.socket.send_json({"type": "subscribe", "x" * 900: 1})
            await asyncio.sleep(0.015)
        await counted
        await asyncio.sleep(2.5)  # longer than http_client_timeout_ms
        transport.resume_reading()
        reason = "slow consumer: a message has waited for 2 s; read faster or subscribe to less"
        assert await slow.wait_closed() == (4000, reason)


async def test_websockets_are_shared_between_addresses(venue: RunningVenue) -> None:
    async with open_api(venue, local_addr=("127.0.0.2", 0)) as greedy, open_api(venue) as api:
        await api.wait_for("instruments")
        async with asyncio.timeout(DEADLINE_S):
            held = []
            while len(held) < 4:
                with suppress(aiohttp.WSServerHandshakeError):  # another test's connection may still be closing
                    held.append(await greedy.connect())
        assert (await api.get("stream"))[0] == 400
        for evicted in (held[3], held[2]):
            await (await api.connect()).subscribe("ALFA", 1)
            assert (await evicted.wait_closed())[0] == 1013
        for client in (api, greedy):
            with pytest.raises(aiohttp.WSServerHandshakeError, match="429"):
                await client.connect()
        await held[1].subscribe("ALFA", 1)
        await wait_until_counted(api, "websocket_evicted")


async def test_public_port_serves_only_market_data_and_the_member_api(venue: RunningVenue) -> None:
    async with aiohttp.ClientSession(f"http://127.0.0.3:{venue.http_port - 10}") as session:
        api = ApiClient(session)
        await api.wait_for("book", symbol="ALFA")
        async with session.get("/api/v1/openapi.json", headers=PAGE) as response:
            assert response.headers["Access-Control-Allow-Origin"] == "https://app.test"
            names = [path.removeprefix("/api/v1/") for path in (await response.json())["paths"]]
        assert names == [
            "instruments", "book", "trades", "candles", "member", "orders", "orders/{order_id}", "fills", "balances",
            "positions", "statement", "news", "join", "demo-tokens", "leaderboard", "stream", "member/stream",
        ]  # fmt: skip
        async with session.get("/api/v1/orders") as response:
            assert response.status == 401
        for path in (
            "/",
            "/metrics",
            "/health/ready",
            "/api/v1/pipeline",
            "/api/v1/operator/sessions",
            "/api/v1/admin/",
        ):
            async with session.get(path, headers={"Authorization": "Bearer demo"}) as response:
                assert response.status == 404
        async with session.get("/api/v1/instruments", headers={"Origin": "https://evil.test"}) as response:
            assert (response.status, "Access-Control-Allow-Origin" in response.headers) == (403, False)
        stream = await api.connect(origin=PAGE["Origin"])
        await stream.subscribe("ALFA", 1)
        await stream.socket.close()


async def test_preflight_needs_no_token(venue: RunningVenue) -> None:
    async with open_api(venue) as api:
        preflight = PAGE | {"Access-Control-Request-Method": "GET"}
        async with api.session.options("/api/v1/operator/sessions", headers=preflight) as response:
            assert (response.status, response.headers["Access-Control-Allow-Origin"]) == (204, "https://app.test")

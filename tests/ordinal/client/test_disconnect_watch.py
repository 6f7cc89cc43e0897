"""The WebSocket for cancel on disconnect, while the venue is silent."""

import asyncio

import pytest
from aiohttp import ClientSession, web
from aiohttp.test_utils import RawTestServer

from ordinal.client import disconnect_watch
from ordinal.client.disconnect_watch import DisconnectWatch
from tests.kit.waiting import DEADLINE_S

AUTHENTICATED = {"type": "authenticated", "token": "t", "participant": "ACME", "may_trade": True, "cursor": "a:0"}


async def test_silent_socket_is_kept_until_the_venue_answers_elsewhere(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(disconnect_watch, "_SILENCE_S", 0.01)
    closed = asyncio.Event()

    async def stay_silent(request: web.BaseRequest) -> web.WebSocketResponse:
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        await socket.receive()
        await socket.send_json(AUTHENTICATED)
        await socket.receive()
        closed.set()
        return socket

    async with asyncio.timeout(DEADLINE_S), RawTestServer(stay_silent) as server, ClientSession() as http:
        watch = DisconnectWatch(lambda: http.ws_connect(server.make_url("/")), "t")
        await watch.connect()
        for _ in range(5):
            await asyncio.sleep(0.01)
        assert not closed.is_set()
        watch.on_not_ready()
        await closed.wait()
        await watch.close()

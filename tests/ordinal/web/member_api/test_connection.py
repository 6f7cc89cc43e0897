"""The event streams of one member take turns with those of the others. Pings show progress, and date requests."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from aiohttp import ClientSession, ClientWebSocketResponse, WSMsgType, web

from exchange.records.codec import encode
from exchange.records.trading.entities import Token
from exchange.records.trading.user_stream import NotDelivered
from ordinal.api.member_messages import CancelResult
from ordinal.http.limits import ListenerLimits
from ordinal.http.listener import HttpListener, bind_tcp
from ordinal.web.member_api.connection import MEMBER_SOCKETS, MemberConnection
from ordinal.web.member_api.reports import MemberReports
from tests.kit.waiting import DEADLINE_S, until

EVENTS = 200
LIMITS = ListenerLimits(connections=100, timeout_ms=60_000, header_bytes=1_024)


def create_access(participant: str) -> Mock:
    token, reports = Token(name=participant, role="trader", participant=participant), Mock(losses=[], latest_loss=None)
    access = Mock(token=token, reports=MemberReports(participant, [participant], reports), sockets=set())
    access.open_desk().run = AsyncMock(side_effect=lambda _: access.reports.ends)
    return access


async def test_event_overtakes_the_many_events_of_another_member(monkeypatch: pytest.MonkeyPatch) -> None:
    accesses, application = {name: create_access(name) for name in ("acme", "bolt")}, web.Application()
    sent: list[bool] = []
    send_frame = web.WebSocketResponse.send_frame

    async def record_frame(socket: web.WebSocketResponse, frame: bytes, *arguments: Any) -> None:
        sent.append(b"bolt" in frame)
        await send_frame(socket, frame, *arguments)

    async def handle(request: web.Request) -> web.StreamResponse:
        return await MemberConnection(request, lambda hello: accesses[hello.token], AsyncMock(), Mock(), 10_000).serve()

    application.router.add_get("/", handle)
    async with asyncio.timeout(DEADLINE_S), AsyncExitStack() as stack:
        listening = bind_tcp("127.0.0.1", 0, LIMITS)
        stack.push_async_callback(HttpListener(listening, application, LIMITS).close)
        client = await stack.enter_async_context(ClientSession(f"http://127.0.0.1:{listening.getsockname()[1]}"))
        sockets = []
        for name in ["acme"] * MEMBER_SOCKETS + ["bolt"]:
            sockets.append(socket := await stack.enter_async_context(client.ws_connect("/")))
            await socket.send_json({"type": "authenticate", "token": name})
            assert (await socket.receive_json())["type"] == "authenticated"
        monkeypatch.setattr(web.WebSocketResponse, "send_frame", record_frame)
        for name, count in (("acme", EVENTS), ("bolt", 1)):
            reports = accesses[name].reports
            reports.extend(reports.streams[name], 0, [encode(NotDelivered(0))] * count)
        assert (await sockets[-1].receive_json())["cursor"] == "bolt:1"
        cursors = [(await sockets[0].receive_json())["cursor"] for _ in range(EVENTS)]
    assert cursors == [f"acme:{position + 1}" for position in range(EVENTS)]
    assert sent.index(True) < MEMBER_SOCKETS * EVENTS / 2


@asynccontextmanager
async def connect(access: Mock, **hello: bool) -> AsyncIterator[ClientWebSocketResponse]:
    """Yield an authenticated WebSocket that does not answer pings by itself."""

    async def handle(request: web.Request) -> web.StreamResponse:
        return await MemberConnection(request, lambda _: access, AsyncMock(), Mock(), 10_000).serve()

    application, listening = web.Application(), bind_tcp("127.0.0.1", 0, LIMITS)
    application.router.add_get("/", handle)
    async with asyncio.timeout(DEADLINE_S), AsyncExitStack() as stack:
        stack.push_async_callback(HttpListener(listening, application, LIMITS).close)
        client = await stack.enter_async_context(ClientSession(f"http://127.0.0.1:{listening.getsockname()[1]}"))
        socket = await stack.enter_async_context(client.ws_connect("/", autoping=False))
        await socket.send_json({"type": "authenticate", "token": "acme", **hello})
        assert (await socket.receive_json())["type"] == "authenticated"
        yield socket


async def test_burst_of_events_has_pings_so_that_its_reader_is_not_silent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ordinal.web.member_api.connection._PING_INTERVAL_S", DEADLINE_S)
    monkeypatch.setattr("ordinal.web.member_api.connection._BYTES_PER_PING", 1_000)
    access = create_access("acme")
    access.session.cancel_on_disconnect = nullcontext
    async with connect(access, cancel_on_disconnect=True) as socket:
        access.reports.extend(access.reports.streams["acme"], 0, [encode(NotDelivered(0))] * EVENTS)
        types = [(await socket.receive()).type for _ in range(EVENTS)]
    assert types.count(WSMsgType.PING) == 7


async def test_request_in_a_queue_is_as_old_as_the_queue_unless_a_pong_precedes_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("ordinal.web.member_api.connection._PING_INTERVAL_S", 0.01)
    monkeypatch.setattr("ordinal.web.member_api.connection.MEMBER_SOCKET_REQUESTS", 1)
    access, is_free = create_access("acme"), asyncio.Event()

    async def execute(_: object) -> CancelResult:
        await is_free.wait()
        return CancelResult(0, "r")

    async with connect(access) as socket:
        access.open_desk().run = execute
        access.open_desk.reset_mock()
        request = {"type": "cancel_all", "request_id": "r"}
        for _ in range(3):
            await socket.send_json(request)
        ping = await socket.receive()
        await socket.send_json(request)
        await socket.pong(ping.data)
        await socket.send_json(request)
        is_free.set()
        await until(lambda: access.open_desk.call_count == 5)
    arrivals = [call.args[1] for call in access.open_desk.call_args_list]
    assert arrivals[2] == arrivals[3] < arrivals[4]

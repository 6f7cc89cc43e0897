"""The event streams of one member take turns with those of the others."""

import asyncio
from contextlib import AsyncExitStack
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from aiohttp import ClientSession, web

from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.trading.entities import Token
from ordinal.exchange.records.trading.user_feed import NotDelivered
from ordinal.http.limits import ListenerLimits
from ordinal.http.listener import HttpListener, bind_tcp
from ordinal.web.member_api.connection import MEMBER_SOCKETS, MemberConnection
from ordinal.web.member_api.reports import MemberReports
from tests.kit.waiting import DEADLINE_S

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

"""A failed request is freed at once. Otherwise a client could pile up large ones between two garbage collections."""

import asyncio
import weakref

import pytest
from aiohttp import web
from aiohttp.typedefs import Handler

from exchange.runtime.garbage_collection import PostponedCollection
from ordinal.http.application import create_application, read_body, send_result
from ordinal.http.connections import MeteredWebSocket
from ordinal.http.limits import ListenerLimits
from ordinal.http.listener import HttpListener, bind_tcp
from tests.kit.load.http_flood import UPGRADE, request
from tests.kit.ports import HOST
from tests.kit.waiting import until

TIMEOUT_MS = 600_000
LIMITS = ListenerLimits(connections=100, timeout_ms=TIMEOUT_MS, header_bytes=1_024)


async def serve_body(received: web.Request) -> web.StreamResponse:
    await read_body(received, 1_000, TIMEOUT_MS)
    return await send_result(received, bytes(10_000_000), TIMEOUT_MS)


async def redirect(_received: web.Request) -> web.StreamResponse:
    raise web.HTTPFound("/body")


async def serve_socket(received: web.Request) -> web.StreamResponse:
    await (stream := MeteredWebSocket()).prepare(received)
    async for _ in stream:
        pass
    return stream


@pytest.mark.parametrize(
    "sent",
    [
        pytest.param(request("/body", "Content-Length: 9\r\n", "POST") + b"half", id="incomplete body"),
        pytest.param(request("/body", method="POST"), id="unread response"),
        pytest.param(request("/none"), id="unknown path"),
        pytest.param(request("/none", "Content-Length: 9\r\n", "POST") + b"half", id="rejected before its body"),
        pytest.param(request("/body"), id="wrong method"),
        pytest.param(request("/redirect"), id="redirect"),
        pytest.param(request("/socket"), id="no WebSocket handshake"),
        pytest.param(request("/socket", UPGRADE), id="WebSocket without a closing message"),
        pytest.param(request("/socket", UPGRADE) + b"\xff\xff", id="malformed WebSocket frame"),
    ],
)
async def test_request_is_freed_without_a_garbage_collection(sent: bytes) -> None:
    requests: list[weakref.ref[web.Request]] = []

    @web.middleware
    async def note_request(received: web.Request, handler: Handler) -> web.StreamResponse:
        requests.append(weakref.ref(received))
        return await handler(received)

    application, listening = create_application("/openapi.json", dict, TIMEOUT_MS, None), bind_tcp(HOST, 0, LIMITS)
    application.middlewares.append(note_request)
    application.router.add_post("/body", serve_body)
    application.router.add_get("/socket", serve_socket)
    application.router.add_get("/redirect", redirect)
    listener = HttpListener(listening, application, LIMITS)
    try:
        with PostponedCollection():
            _, writer = await asyncio.open_connection(*listening.getsockname())
            writer.write(sent)
            await until(lambda: requests)
            writer.transport.abort()
            await until(lambda: requests[0]() is None)
    finally:
        await listener.close()

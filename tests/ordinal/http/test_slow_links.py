"""A body takes as long as it progresses, in both directions, for the server and for the clients."""

import asyncio
import socket
import ssl
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import pytest
import trustme
from aiohttp import web
from aiohttp.typedefs import Handler

from ordinal import AsyncClient
from ordinal.client import Deposit, connect, connect_admin
from ordinal.client.http import HttpRequest, open_client
from ordinal.http.application import create_application, read_body, send_result
from ordinal.http.limits import ListenerLimits
from ordinal.http.listener import HttpListener, bind_tcp
from tests.kit.narrow_link import narrow_link
from tests.kit.waiting import DEADLINE_S

LIMITS = ListenerLimits(connections=100, timeout_ms=60_000, header_bytes=1_024)
TIMEOUT_MS = 1_000
BODY_BYTES = 2_000_000
BITS_PER_S = 8_000_000
"""A body takes twice the timeout."""


@asynccontextmanager
async def serve(handle: Handler, tls: ssl.SSLContext | None = None) -> AsyncIterator[int]:
    application, listening = (
        create_application("/openapi.json", dict, TIMEOUT_MS, None),
        bind_tcp("127.0.0.1", 0, LIMITS),
    )
    application.router.add_route("*", "/{path:.*}", handle)
    listener = HttpListener(listening, application, LIMITS, tls)
    try:
        async with asyncio.timeout(DEADLINE_S):
            yield listening.getsockname()[1]
    finally:
        await listener.close()


def create_tls_contexts() -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """Return the context of a server, and that of a client which trusts it."""
    authority, own, trusting = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context()
    authority.issue_cert("127.0.0.1").configure_cert(own)
    authority.configure_trust(trusting)
    return own, trusting


@pytest.mark.long
@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_long_bodies_outlast_the_timeouts(scheme: str) -> None:
    async def handle(request: web.Request) -> web.StreamResponse:
        if await read_body(request, 2 * BODY_BYTES, TIMEOUT_MS):
            return await send_result(request, b'{"transaction": 1, "status": "ok"}', TIMEOUT_MS)
        return await send_result(request, b'{"instruments": [], "tokens": []}'.rjust(BODY_BYTES), TIMEOUT_MS)

    own, trusting = create_tls_contexts()
    async with serve(handle, own if scheme == "https" else None) as port, narrow_link(port, BITS_PER_S, 0) as link:
        url, timeout_s = f"{scheme}://127.0.0.1:{link.port}", TIMEOUT_MS / 1000
        async with (
            AsyncClient(url, tls=trusting, timeout_s=timeout_s) as member,
            connect(url, "", trusting, timeout_s) as ledger,
            connect_admin(url, "", trusting, timeout_s) as admin,
        ):
            deposit = ledger.submit(Deposit("ACME", "1", "USD"), memo="x" * BODY_BYTES)
            instruments, outcome, listed = await asyncio.gather(member.list_instruments(), deposit, admin.list_tokens())
    assert (instruments, outcome.status, list(listed.tokens)) == ([], "ok", [])


@pytest.mark.long
@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_client_counts_little_more_as_sent_than_the_link_has_delivered(
    scheme: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The client cannot see its buffers drain, so the time that this takes counts towards its timeout."""

    async def handle(request: web.Request) -> web.StreamResponse:
        await read_body(request, BODY_BYTES, LIMITS.timeout_ms)
        return await send_result(request, b"{}", LIMITS.timeout_ms)

    if sys.platform == "linux":
        monkeypatch.delattr(socket, "TCP_NOTSENT_LOWAT", raising=False)  # as in conda's Python
    own, trusting = create_tls_contexts()
    async with (
        serve(handle, own if scheme == "https" else None) as port,
        narrow_link(port, BITS_PER_S, 0) as link,
        open_client("", trusting) as client,
    ):
        request = HttpRequest("POST", f"{scheme}://127.0.0.1:{link.port}/", bytes(BODY_BYTES // 2), None)
        sending, most_ahead = asyncio.create_task(client.send(request)), 0
        while not sending.done():
            most_ahead = max(most_ahead, request.sent_bytes - link.delivered_bytes)
            await asyncio.sleep(0.01)
    assert sending.result() == (200, b"{}")
    assert most_ahead < 250_000


@pytest.mark.parametrize("length", [0, BODY_BYTES], ids=["of a response", "of a request"])
async def test_trickle_is_no_progress(length: int) -> None:
    has_ended = asyncio.Event()

    async def handle(request: web.Request) -> web.StreamResponse:
        try:
            await read_body(request, BODY_BYTES, 100)
            return await send_result(request, bytes(10 * BODY_BYTES), 100)
        finally:
            has_ended.set()

    async with serve(handle) as port:
        with socket.create_connection(("127.0.0.1", port)) as client:
            client.sendall(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % length)
            while not has_ended.is_set():
                with suppress(OSError):
                    client.send(b"x" if length else b"")
                    client.recv(1, socket.MSG_DONTWAIT)
                await asyncio.sleep(0.01)

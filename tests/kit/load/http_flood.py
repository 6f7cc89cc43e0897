"""Floods an HTTP port of a local venue: `python -m tests.kit.load.http_flood PORT FORM [tls]`.

It prints a line once the flood has begun, and stops when its input ends, or after LONGEST_S.
"""

import asyncio
import os
import socket
import ssl
import sys
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

import uvloop

from tests.kit.ports import HOST

CONNECTIONS = 100
LONGEST_S = 120
_BATCH_BYTES = 32 * 1024
_RAMP_S = 0.5
UPGRADE = (
    "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
)
_CHUNKED = "Transfer-Encoding: chunked\r\n"
_TOKEN = "Authorization: Bearer bolt\r\n"


def request(target: str, headers: str = "", method: str = "GET") -> bytes:
    """Return the head of a request."""
    return f"{method} {target} HTTP/1.1\r\nHost: {HOST}\r\n{headers}\r\n".encode()


def _frame(first_byte: int, payload: bytes = b"") -> bytes:
    return bytes([first_byte, 0x80 | len(payload), 0, 0, 0, 0]) + payload


class Form(NamedTuple):
    """Each connection sends `first`, and then `repeated` as fast as it is read, in writes of `write_bytes`.

    Without `repeated`, the flood opens one connection after another, and keeps the last CONNECTIONS open.
    """

    first: bytes
    repeated: bytes = b""
    write_bytes: int = _BATCH_BYTES


_STREAM, _MEMBER_STREAM = (request(f"/api/v1/{path}", UPGRADE) for path in ("stream", "member/stream"))
_SUBSCRIBE = b'{"type":"subscribe","symbol":"ALFA","depth":0}', b'{"type":"unsubscribe","symbol":"ALFA"}'
FORMS = {
    "One-byte chunks": Form(request("/api/v1/orders", _CHUNKED, "POST"), b"1\r\nx\r\n"),
    "One-byte segments or TLS records": Form(request("/", _CHUNKED, "POST"), b"1\r\nx\r\n", 1),
    "Pipelined requests": Form(b"", request("/none")),
    "Requests for metrics": Form(b"", request("/metrics")),
    "Requests for files": Form(b"", request("/static/vendor/uplot/uPlot.iife.min.js")),
    "New connections": Form(request("/api/v1/instruments")),
    "WebSocket pings": Form(_STREAM, _frame(0x89)),
    "Empty WebSocket fragments": Form(_STREAM + _frame(0x01), _frame(0x00)),
    "WebSocket subscriptions": Form(_STREAM, b"".join(_frame(0x81, each) for each in _SUBSCRIBE)),
    "Fragments before `authenticate`": Form(_MEMBER_STREAM + _frame(0x01), _frame(0x00)),
    "One-byte chunks with a token": Form(request("/api/v1/orders", _TOKEN + _CHUNKED, "POST"), b"1\r\nx\r\n"),
    "Pipelined requests with a token": Form(b"", request("/api/v1/member", _TOKEN)),
}


def create_client_context() -> ssl.SSLContext:
    """Return a TLS context that accepts any certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


async def _discard(reader: asyncio.StreamReader, abort: Callable[[], None]) -> None:
    with suppress(OSError):
        while await reader.read(2**20):
            pass
    abort()


async def _send_forever(port: int, form: Form, tls: ssl.SSLContext | None) -> None:
    batch = form.repeated * max(min(_BATCH_BYTES, 100 * form.write_bytes) // len(form.repeated), 1)
    while True:
        with suppress(OSError, RuntimeError):  # uvloop raises the latter for a write to a closed transport
            reader, writer = await asyncio.open_connection(HOST, port, ssl=tls)
            writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2 * _BATCH_BYTES)
            reading = asyncio.create_task(_discard(reader, writer.transport.abort))
            writer.write(form.first)
            while not reading.done():
                for start in range(0, len(batch), form.write_bytes):
                    writer.write(batch[start : start + form.write_bytes])
                await writer.drain()
                await asyncio.sleep(0)
        await asyncio.sleep(0.01)


async def _reconnect_forever(port: int, form: Form, tls: ssl.SSLContext | None) -> None:
    first, held = form.first, deque[socket.socket]()
    if (
        tls is not None
    ):  # a replayed ClientHello costs the server a key exchange and a signature, and the client nothing
        hello = ssl.MemoryBIO()
        with suppress(ssl.SSLWantReadError):
            tls.wrap_bio(ssl.MemoryBIO(), hello).do_handshake()
        first = hello.read()
    while True:
        held.append(connection := socket.socket())
        connection.setblocking(False)
        with suppress(OSError):
            await asyncio.get_running_loop().sock_connect(connection, (HOST, port))
            connection.send(first)
        if len(held) > CONNECTIONS:
            held.popleft().close()
        await asyncio.sleep(0)


async def _flood(port: int, form: Form, tls: ssl.SSLContext | None) -> None:
    work, count = (_send_forever, CONNECTIONS) if form.repeated else (_reconnect_forever, 1)
    tasks = [asyncio.create_task(work(port, form, tls)) for _ in range(count)]
    await asyncio.sleep(_RAMP_S)
    print(flush=True)
    await asyncio.wait([asyncio.create_task(asyncio.to_thread(sys.stdin.read))], timeout=LONGEST_S)
    os._exit(any(task.done() for task in tasks))


if __name__ == "__main__":
    uvloop.run(_flood(int(sys.argv[1]), FORMS[sys.argv[2]], create_client_context() if sys.argv[3:] else None))

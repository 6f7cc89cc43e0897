"""Accepts a limited number of connections for an HTTP server.

The event loop's own servers accept without a limit, and report a TLS connection only after its handshake.
"""

import asyncio
import logging
import socket
import ssl
from contextlib import suppress
from typing import NamedTuple

import msgspec
from aiohttp import web

from ordinal.exchange.operating_system import set_send_timeout
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.ledger_schemas.responses import Error

_RETRY_S = 0.02
_SHUTDOWN_S = 1.0
_HEADER_COUNT = 32
BACKLOG = 1024
_READ_BYTES = 64 * 1024
_ERROR_HEADERS = {401: {"WWW-Authenticate": "Bearer"}, 429: {"Retry-After": "1"}, 503: {"Retry-After": "1"}}
_SILENT = logging.Logger("http", logging.CRITICAL)
"""aiohttp logs malformed input with a traceback, so anyone could flood the log."""


class ListenerLimits(NamedTuple):
    """The number of open connections, the time that a client may keep one waiting, and the size of one header."""

    connections: int
    timeout_ms: int
    header_bytes: int


def bind_tcp(host: str, port: int, limits: ListenerLimits) -> socket.socket:
    """Return a listening socket. Raise OSError if it cannot be bound."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listening = socket.create_server((host, port), family=family, backlog=BACKLOG)
    # Otherwise a closing connection would wait forever for a client that does not read.
    set_send_timeout(listening, limits.timeout_ms)
    return listening


def error_response(error: ApiError, status: int | None = None) -> web.Response:
    """Return the JSON response for an error. `status` defaults to that of the ledger API."""
    body = msgspec.json.encode(Error(error.code, error.message, error.outcome))
    status = status or error.http_status
    return web.Response(body=body, status=status, headers=_ERROR_HEADERS.get(status), content_type="application/json")


class _HttpConnection(web.RequestHandler):
    async def start(self) -> None:
        """Serve the connection's requests, and close it if aiohttp cannot build one."""
        try:
            await super().start()
        except ValueError:  # such as an invalid IDNA host in the target; no timeout would end the connection
            self.force_close()

    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        """Replace the plain-text response to a request that cannot be parsed. The server handles all other errors."""
        allowed = f"HTTP/1.1 with at most {_HEADER_COUNT} headers of {self.max_field_size} bytes"
        response = error_response(ApiError("malformed_http", f"the request cannot be parsed; allowed: {allowed}"))
        response.force_close()
        return response


class HttpListener:
    """Serves a listening socket. Connections beyond the limit wait in the kernel's backlog."""

    def __init__(
        self, listening: socket.socket, server: web.Server, limits: ListenerLimits, tls: ssl.SSLContext | None
    ) -> None:
        self._listening = listening
        self._server = server
        self._limits = limits
        self._timeout_s = limits.timeout_ms / 1000
        self._tls = tls
        self._handshakes: set[asyncio.Task[None]] = set()
        listening.setblocking(False)
        self._accepting = asyncio.create_task(self._accept_forever())

    async def close(self) -> None:
        """Stop accepting, and close each connection after a short time for its response."""
        tasks = (self._accepting, *self._handshakes)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        self._listening.close()
        self._server.pre_shutdown()
        await self._server.shutdown(_SHUTDOWN_S)

    async def _accept_forever(self) -> None:
        while True:
            if len(self._server.connections) + len(self._handshakes) < self._limits.connections:
                with suppress(OSError):  # out of descriptors, or the peer is gone
                    connection, _ = await asyncio.get_running_loop().sock_accept(self._listening)
                    handshake = asyncio.create_task(self._connect(connection))
                    self._handshakes.add(handshake)
                    handshake.add_done_callback(self._handshakes.discard)
                    continue
            await asyncio.sleep(_RETRY_S)

    async def _connect(self, connection: socket.socket) -> None:
        timeout_s = None if self._tls is None else self._timeout_s
        with suppress(OSError):  # the loop closes the socket after a failed handshake
            await asyncio.get_running_loop().connect_accepted_socket(
                self._create_protocol,
                connection,
                ssl=self._tls,
                ssl_handshake_timeout=timeout_s,
                ssl_shutdown_timeout=timeout_s,
            )

    def _create_protocol(self) -> _HttpConnection:
        return _HttpConnection(
            self._server,
            loop=asyncio.get_running_loop(),
            logger=_SILENT,
            access_log=_SILENT,
            keepalive_timeout=self._timeout_s,
            lingering_time=self._timeout_s,
            max_headers=_HEADER_COUNT,
            max_field_size=self._limits.header_bytes,
            read_bufsize=_READ_BYTES,
            auto_decompress=False,
        )

"""Accepts a limited number of connections for an HTTP server.

The event loop's own servers accept without a limit, and report a TLS connection only after its handshake.
"""

import asyncio
import logging
import socket
import ssl
from contextlib import suppress
from pathlib import Path

from aiohttp import web

from ordinal.exchange.operating_system import set_send_timeout, unix_address
from ordinal.gateway.http.application import error_response
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.http.limits import ListenerLimits

_RETRY_S = 0.02
_SHUTDOWN_S = 1.0
_HEADER_COUNT = 32
_BACKLOG = 1024
_READ_BYTES = 64 * 1024
_SILENT = logging.Logger("http", logging.CRITICAL)
"""aiohttp logs malformed input with a traceback, so anyone could flood the log."""


def bind_tcp(host: str, port: int, limits: ListenerLimits) -> socket.socket:
    """Return a listening socket. Raise OSError if it cannot be bound."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listening = socket.create_server((host, port), family=family, backlog=_BACKLOG)
    # Otherwise a closing connection would wait forever for a client that does not read.
    set_send_timeout(listening, limits.timeout_ms)
    return listening


def bind_unix(path: Path) -> socket.socket:
    """Return a listening socket with mode 0600, in place of any existing one. Raise OSError if it cannot be bound."""
    path.unlink(missing_ok=True)
    listening = socket.socket(socket.AF_UNIX)
    with unix_address(path) as address:
        listening.bind(address)
    path.chmod(0o600)  # before listen(), so that no other user can connect in between
    listening.listen(_BACKLOG)
    return listening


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
        """Replace the plain-text response to a request that cannot be parsed. The application handles the others."""
        allowed = f"HTTP/1.1 with at most {_HEADER_COUNT} headers of {self.max_field_size} bytes"
        response = error_response(ApiError("malformed_http", f"the request cannot be parsed; allowed: {allowed}"))
        response.force_close()
        return response


class HttpListener:
    """Serves an application on a listening socket. Connections beyond the limit wait in the kernel's backlog."""

    def __init__(
        self,
        listening: socket.socket,
        application: web.Application,
        limits: ListenerLimits,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._listening = listening
        self._runner = web.AppRunner(application, shutdown_timeout=_SHUTDOWN_S)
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
        await self._runner.cleanup()

    async def _accept_forever(self) -> None:
        await self._runner.setup()
        server = self._runner.server
        assert server is not None
        while True:
            if len(server.connections) + len(self._handshakes) < self._limits.connections:
                with suppress(OSError):  # out of descriptors, or the peer is gone
                    connection, _ = await asyncio.get_running_loop().sock_accept(self._listening)
                    handshake = asyncio.create_task(self._connect(server, connection))
                    self._handshakes.add(handshake)
                    handshake.add_done_callback(self._handshakes.discard)
                    continue
            await asyncio.sleep(_RETRY_S)

    async def _connect(self, server: web.Server, connection: socket.socket) -> None:
        timeout_s = None if self._tls is None else self._timeout_s
        with suppress(OSError):  # the loop closes the socket after a failed handshake
            await asyncio.get_running_loop().connect_accepted_socket(
                lambda: self._create_protocol(server),
                connection,
                ssl=self._tls,
                ssl_handshake_timeout=timeout_s,
                ssl_shutdown_timeout=timeout_s,
            )

    def _create_protocol(self, server: web.Server) -> _HttpConnection:
        return _HttpConnection(
            server,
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

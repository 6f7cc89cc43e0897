"""The open connections of an HTTP port, and the order in which they are evicted (decision 123)."""

import asyncio
import logging
import socket
from contextlib import suppress
from typing import cast

from aiohttp import web

from ordinal.gateway.http.disconnects import Disconnect, Disconnects
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.http.limits import ListenerLimits
from ordinal.gateway.transport.eviction import ConnectionsByAddress, lacks_descriptors

_HEADER_COUNT = 32
_READ_BYTES = 64 * 1024
_ERROR_HEADERS = {401: {"WWW-Authenticate": "Bearer"}, 429: {"Retry-After": "1"}, 503: {"Retry-After": "1"}}
_SILENT = logging.Logger("http", logging.CRITICAL)
"""aiohttp logs malformed input with a traceback, so anyone could flood the log."""


def error_response(error: ApiError) -> web.Response:
    """Return the JSON response for an error."""
    status = error.http_status
    headers = _ERROR_HEADERS.get(status)
    return web.Response(body=error.encode(), status=status, headers=headers, content_type="application/json")


class HttpConnection(web.RequestHandler):
    """An accepted socket, from before its TLS handshake until it is closed."""

    def __init__(self, server: web.Server, accepted: socket.socket, address: str, table: "ConnectionTable") -> None:
        timeout_s = table.limits.timeout_ms / 1000
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            logger=_SILENT,
            access_log=_SILENT,
            keepalive_timeout=timeout_s,
            lingering_time=timeout_s,
            max_headers=_HEADER_COUNT,
            max_field_size=table.limits.header_bytes,
            read_bufsize=_READ_BYTES,
            auto_decompress=False,
        )
        self.socket = accepted
        self.address = address
        self.table = table
        self._open_transport: asyncio.Transport | None = None
        """aiohttp drops its own reference when it starts to close, which a client that does not read can prolong."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._open_transport = cast(asyncio.Transport, transport)
        super().connection_made(transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        self._open_transport = None
        self.table.discard(self)
        super().connection_lost(exc)

    def abort(self) -> None:
        """Close the connection, and discard unsent data."""
        if self._open_transport is not None:
            self._open_transport.abort()
        else:
            with suppress(OSError):  # this ends the TLS handshake, and the event loop then closes the socket
                self.socket.shutdown(socket.SHUT_RDWR)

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


class ConnectionTable:
    """Makes room for every new connection, so that a health probe gets through even from an attacker's address.

    A connection is protected if its latest request had a valid token or opened a WebSocket, and otherwise anonymous.
    Its age is the time since that request.
    """

    def __init__(self, limits: ListenerLimits, port: int | None, disconnects: Disconnects) -> None:
        self.limits = limits
        self._port = port
        self._disconnects = disconnects
        self._anonymous: ConnectionsByAddress[HttpConnection] = ConnectionsByAddress()
        self._protected: ConnectionsByAddress[HttpConnection] = ConnectionsByAddress()

    def admit(self, connection: HttpConnection) -> None:
        """Register a new connection. At a limit, evict another one."""
        limit = self.limits.connections
        if self._anonymous.count(connection.address) > limit // 2:
            self._evict(self._anonymous, f"its address has more than {limit // 2} connections without a token")
        elif len(self._anonymous) + len(self._protected) >= limit:
            self.make_room(f"the port has its limit of {limit} connections (limits.{self.limits.connections_key})")
        elif lacks_descriptors():
            self.make_room("the process is out of file descriptors; raise RLIMIT_NOFILE (`ulimit -n`)")
        self._anonymous.add(connection, connection.address)

    def make_room(self, reason: str) -> None:
        """Evict a connection, if there is one. Protected ones can keep three quarters of a port."""
        candidates = self._protected if len(self._protected) > 3 * len(self._anonymous) else self._anonymous
        if candidates:
            self._evict(candidates, reason)

    def renew(self, connection: HttpConnection, is_protected: bool) -> None:
        """Make a connection the newest of its address, unless it has been closed."""
        if self.discard(connection):
            (self._protected if is_protected else self._anonymous).add(connection, connection.address)

    def discard(self, connection: HttpConnection) -> bool:
        """Remove a connection, and return whether it was registered."""
        return self._anonymous.discard(connection) or self._protected.discard(connection)

    def _evict(self, candidates: ConnectionsByAddress[HttpConnection], reason: str) -> None:
        connection = candidates.next_to_evict()
        candidates.discard(connection)
        connection.abort()
        self._disconnects.add(Disconnect.EVICTED, peer=connection.address, port=self._port, reason=reason)


def renew_connection(request: web.BaseRequest, is_protected: bool) -> None:
    """Record that a request has arrived on its connection, or that it protects the connection from anonymous ones."""
    if isinstance(connection := request.protocol, HttpConnection):
        connection.table.renew(connection, is_protected)

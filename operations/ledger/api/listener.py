"""Accepts a limited number of connections for an HTTP server.

The event loop's own servers accept without a limit, and report a TLS connection only after its handshake.
"""

import asyncio
import socket
import ssl
from contextlib import suppress

from aiohttp import web

from exchange.clearing.service.limits import LedgerApiLimits

_RETRY_S = 0.02
_SHUTDOWN_S = 1.0


class HttpListener:
    """Serves a listening socket. Connections beyond `ledger_connections` wait in the kernel's backlog."""

    def __init__(
        self, listening: socket.socket, server: web.Server, limits: LedgerApiLimits, tls: ssl.SSLContext | None
    ) -> None:
        self._listening = listening
        self._server = server
        self._limits = limits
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
            if len(self._server.connections) + len(self._handshakes) < self._limits.ledger_connections:
                with suppress(OSError):  # out of descriptors, or the peer is gone
                    connection, _ = await asyncio.get_running_loop().sock_accept(self._listening)
                    handshake = asyncio.create_task(self._connect(connection))
                    self._handshakes.add(handshake)
                    handshake.add_done_callback(self._handshakes.discard)
                    continue
            await asyncio.sleep(_RETRY_S)

    async def _connect(self, connection: socket.socket) -> None:
        timeout_s = None if self._tls is None else self._limits.ledger_client_timeout_ms / 1000
        with suppress(OSError):  # the loop closes the socket after a failed handshake
            await asyncio.get_running_loop().connect_accepted_socket(
                self._server, connection, ssl=self._tls, ssl_handshake_timeout=timeout_s, ssl_shutdown_timeout=timeout_s
            )

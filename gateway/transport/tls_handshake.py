"""Admits a connection to a TLS port before its handshake starts.

With `create_server(ssl=...)` the event loop reports a connection only after the handshake, so an idle peer could be
neither counted by address nor evicted.
"""

from __future__ import annotations

import asyncio
import ssl
from typing import TYPE_CHECKING, cast

from exchange.telemetry.reasons import reason_of
from gateway.messages.gateway_rejects import GatewayRejectReason
from gateway.transport.fix_connection import LINGER_S, FixConnection

if TYPE_CHECKING:
    from gateway.transport.acceptor import Acceptor


class TlsHandshake(asyncio.Protocol):
    """Moves an accepted TCP socket to a TLS transport that serves a FixConnection."""

    def __init__(self, acceptor: Acceptor, context: ssl.SSLContext) -> None:
        self._acceptor = acceptor
        self._context = context

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        connection = self._acceptor.connection()
        try:
            if self._acceptor.admit(connection, transport):
                # Not start_tls: uvloop may read the ClientHello from this transport before a task can call it.
                connection.tls_socket = transport.get_extra_info("socket").dup()
                self._acceptor.run(connection, self._negotiate(connection))
        except OSError as error:
            self._fail(connection, reason_of(error))
        finally:
            cast(asyncio.Transport, transport).abort()

    async def _negotiate(self, connection: FixConnection) -> None:
        assert connection.tls_socket is not None
        try:
            await asyncio.get_running_loop().connect_accepted_socket(
                lambda: connection,
                connection.tls_socket,
                ssl=self._context,
                ssl_handshake_timeout=self._acceptor.limits.logon_timeout_s,
                ssl_shutdown_timeout=LINGER_S,
            )
        except ssl.SSLError as error:
            self._fail(connection, error.reason or reason_of(error))
        except OSError:  # closed by the peer, evicted or timed out
            self._acceptor.disconnected(connection)

    def _fail(self, connection: FixConnection, reason: str) -> None:
        self._acceptor.logon_rejected(None, GatewayRejectReason.TLS_FAILED.format(detail=reason))
        self._acceptor.disconnected(connection)

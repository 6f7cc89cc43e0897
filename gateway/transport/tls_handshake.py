"""Admits a connection to a TLS port before its handshake starts.

With `create_server(ssl=...)` the event loop reports a connection only after the handshake, so an idle peer could be
neither counted by address nor evicted.
"""

import asyncio
import socket
import ssl
from typing import cast

from ordinal.exchange.telemetry.reasons import reason_of
from ordinal.gateway.messages.gateway_rejects import GatewayRejectReason
from ordinal.gateway.transport.fix_connection import LINGER_S, ConnectionOwner, FixConnection
from ordinal.gateway.transport.rejected_logons import RejectedLogons

_handshakes: set[asyncio.Task[None]] = set()
"""The loop holds tasks only weakly. `FixConnection.run` could cancel one before a transport has taken its socket."""


class TlsHandshake(asyncio.Protocol):
    """Moves an accepted TCP socket to a TLS transport that serves `connection`."""

    def __init__(
        self,
        connection: FixConnection,
        owner: ConnectionOwner,
        context: ssl.SSLContext,
        timeout_s: int,
        rejected: RejectedLogons,
    ) -> None:
        self._connection = connection
        self._owner = owner
        self._context = context
        self._timeout_s = timeout_s
        self._rejected = rejected

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        try:
            if self._owner.admit(self._connection, transport):
                # Not start_tls: uvloop may read the ClientHello from this transport before a task can call it.
                accepted = self._connection.tls_socket = transport.get_extra_info("socket").dup()
                task = asyncio.get_running_loop().create_task(self._negotiate(accepted))
                _handshakes.add(task)
                task.add_done_callback(_handshakes.discard)
        except OSError as error:
            self._fail(reason_of(error))
        finally:
            cast(asyncio.Transport, transport).abort()

    async def _negotiate(self, accepted: socket.socket) -> None:
        try:
            await asyncio.get_running_loop().connect_accepted_socket(
                lambda: self._connection,
                accepted,
                ssl=self._context,
                ssl_handshake_timeout=self._timeout_s,
                ssl_shutdown_timeout=LINGER_S,
            )
        except ssl.SSLError as error:
            self._fail(error.reason or reason_of(error))
        except OSError:  # closed by the peer, evicted or timed out
            self._connection.connection_lost(None)
        except Exception as error:
            self._connection.failed(error)

    def _fail(self, reason: str) -> None:
        self._rejected.add(None, GatewayRejectReason.TLS_FAILED.format(detail=reason), self._connection.peer)
        self._connection.connection_lost(None)

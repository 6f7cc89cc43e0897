"""Listens on a port and enforces the limits on its connections."""

import asyncio
import contextlib
import errno
import os
import resource
import ssl
from collections import Counter
from collections.abc import Callable

from ordinal.gateway.clock import instant
from ordinal.gateway.fix.instant import NANOSECONDS_PER_SECOND
from ordinal.gateway.limits import GatewayLimits
from ordinal.gateway.message_log.writer import MessageLog
from ordinal.gateway.messages.gateway_rejects import GatewayRejectReason
from ordinal.gateway.transport.fix_connection import ConnectionHandler, FixConnection
from ordinal.gateway.transport.pending_connections import PendingConnections
from ordinal.gateway.transport.rejected_logons import RejectedLogons
from ordinal.gateway.transport.tls_handshake import TlsHandshake

_BACKLOG = 1_024
"""The listen backlog. All members connect at once when a venue opens."""
_SPARE_DESCRIPTORS = 8
"""Kept free for the next connections, the status socket and reconnects to sequencers."""


class Acceptor:
    """Accepts the connections of one port. `create_handler` returns the first handler of each."""

    def __init__(
        self,
        limits: GatewayLimits,
        rejected: RejectedLogons,
        create_handler: Callable[[FixConnection], ConnectionHandler],
        message_log: MessageLog | None,
    ) -> None:
        self.connections: dict[FixConnection, None] = {}
        self._limits = limits
        self._rejected = rejected
        self._create_handler = create_handler
        self._message_log = message_log
        self._second = 0
        self._recent_connections: Counter[str] = Counter()
        """Connections accepted in the current second, by source address."""
        self._pending: PendingConnections[FixConnection] = PendingConnections()
        self._all_closed = asyncio.Event()
        self._all_closed.set()
        self._server: asyncio.Server | None = None

    async def listen(self, host: str, port: int, tls: ssl.SSLContext | None = None) -> None:
        """Start listening. Gateways on one node may share a port."""

        def accept() -> asyncio.Protocol:
            connection = FixConnection(self, self._limits, self._message_log)
            connection.handler = self._create_handler(connection)
            if tls is None:
                return connection
            return TlsHandshake(connection, self, tls, self._limits.logon_timeout_s, self._rejected)

        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(accept, host, port, reuse_port=True, backlog=_BACKLOG)

    @property
    def port(self) -> int:
        """The bound port."""
        assert self._server is not None
        bound: int = self._server.sockets[0].getsockname()[1]
        return bound

    @property
    def listening(self) -> bool:
        """Whether the port is open."""
        return self._server is not None

    def stop_listening(self) -> None:
        """Close the port and the connections that have not authenticated."""
        if self._server is not None:
            self._server.close()
            self._server = None
        for connection in list(self._pending):
            connection.close("the port has closed")

    async def wait_closed(self, within_s: float) -> None:
        """Wait until all connections have closed, but no longer than `within_s`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await self._all_closed.wait()

    def close(self) -> None:
        """Close the port and abort all connections."""
        for connection in list(self.connections):
            connection.abort()
        self.stop_listening()

    def admit(self, connection: FixConnection, transport: asyncio.BaseTransport) -> bool:
        """Register an accepted connection. Return False if it was aborted instead.

        At a limit, one unauthenticated connection is evicted: the new one only if there is no other.
        """
        peer = transport.get_extra_info("peername")
        connection.address = peer[0] if peer else ""  # the peer has already disconnected
        if peer:
            connection.peer = f"[{peer[0]}]:{peer[1]}" if ":" in peer[0] else f"{peer[0]}:{peer[1]}"
        if self._is_too_fast(connection.address):
            self._evict(connection, GatewayRejectReason.CONNECTING_TOO_FAST)
            return False
        self.connections[connection] = None
        self._all_closed.clear()
        if self._pending.add(connection, connection.address) > self._limits.pending_connections:
            self._evict(self._pending.next_to_evict(), GatewayRejectReason.TOO_MANY_PENDING_CONNECTIONS)
        elif len(self.connections) > self._limits.connections:
            self._evict(self._pending.next_to_evict(), GatewayRejectReason.TOO_MANY_CONNECTIONS)
        elif _lacks_descriptors():
            limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
            self._evict(self._pending.next_to_evict(), GatewayRejectReason.FILE_DESCRIPTORS_EXHAUSTED, limit)
        return connection in self.connections

    def authenticated(self, connection: FixConnection) -> None:
        """Exempt a connection from eviction."""
        self._pending.discard(connection)

    def disconnected(self, connection: FixConnection) -> None:
        """Unregister a closed connection."""
        self.connections.pop(connection, None)
        self._pending.discard(connection)
        if not self.connections:
            self._all_closed.set()

    def is_full(self) -> bool:
        """Return whether a new connection would be closed, because a limit is reached and none can be evicted."""
        if not self.listening or self._pending:
            return False
        return len(self.connections) >= self._limits.connections or _lacks_descriptors()

    def _evict(self, connection: FixConnection, reason: GatewayRejectReason, *values: object) -> None:
        self._rejected.add(None, reason.format(*values, detail=connection.address), connection.peer)
        connection.abort()
        self.disconnected(connection)  # at once: more may be accepted before the transport reports the close

    def _is_too_fast(self, address: str) -> bool:
        """Count a new connection, and return whether its address exceeds `connections_per_s`."""
        second = instant().monotonic // NANOSECONDS_PER_SECOND
        if second > self._second:
            self._second = second
            self._recent_connections.clear()
        self._recent_connections[address] += 1
        return self._recent_connections[address] > self._limits.connections_per_s


def _lacks_descriptors() -> bool:
    """Return whether the process is about to run out of file descriptors.

    This has to be probed in advance: when accept(2) fails with EMFILE, libuv drops the connection and reports nothing.
    """
    with contextlib.ExitStack() as opened:
        try:
            for _ in range(_SPARE_DESCRIPTORS):
                opened.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        except OSError as error:
            return error.errno in (errno.EMFILE, errno.ENFILE)
    return False

"""Listens on a port, enforces the limits on its connections, and records those that it rejects."""

import asyncio
import contextlib
import resource
import socket
import ssl
from collections import Counter
from collections.abc import Callable
from typing import cast

from exchange.fairness.eviction import ConnectionsByAddress, lacks_descriptors, site_of
from exchange.fairness.metered_socket import MeteredSocket
from exchange.fairness.turns import Lane, get_turns
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import SECOND_NS
from exchange.telemetry.status import RejectedLogon
from gateway.clock import instant
from gateway.fix.reject_reasons import Reason
from gateway.fix.session.events import LogonReceived
from gateway.limits import GatewayLimits
from gateway.message_log.writer import MessageLog
from gateway.messages.rejects import GatewayRejectReason
from gateway.transport.fix_connection import ConnectionHandler, ConnectionOwner, FixConnection
from gateway.transport.reject_history import RejectHistory


class RejectedLogons:
    """Records the connections and Logons that a port rejects, for its status and metrics.

    `recent` holds the latest rejects. `counts` has the total for each reject code.
    """

    def __init__(self) -> None:
        self._history = RejectHistory("logon rejected")
        self.recent = self._history.recent
        self.counts: Counter[str] = Counter()

    def add(
        self,
        session: str | None,
        reason: Reason,
        peer: str,
        logon: LogonReceived | None = None,
        numbers: tuple[int | None, int | None] = (None, None),
    ) -> None:
        """Record a reject. `session` is None if the peer has not named a known session.

        `numbers` are the session's next inbound and outbound MsgSeqNums, if the gateway knows them.
        """
        version, msg_seq_num = (None, None) if logon is None else (logon.begin_string.decode(), logon.msg_seq_num)
        now = instant()
        next_in, next_out = numbers
        rejected = RejectedLogon(
            time=now.wall,
            session=session,
            reason=reason.text,
            peer=peer,
            version=version,
            msg_seq_num=msg_seq_num,
            next_in=next_in,
            next_out=next_out,
        )
        self.counts[reason.code.name] += 1
        self._history.add(rejected, now.monotonic, reason.code.name)


class _TlsSocket(MeteredSocket):
    """The TLS transport of a FIX connection.

    Until the Logon, the CPU time of the handshake and of decryption is charged to the peer's address (see `turns.py`).
    After the Logon, that applies only to a connection whose records carry little data.
    """

    def __init__(
        self, accepted: socket.socket, lane: Lane, tls: ssl.SSLContext, served: FixConnection, rejected: RejectedLogons
    ) -> None:
        super().__init__(accepted, lane.find_peer(served.address, site_of(served.address)), tls)
        self._connection = served
        self._rejected = rejected

    def create_protocol(self) -> asyncio.Protocol:
        return self._connection

    def on_tls_failed(self, reason: str) -> None:
        self._rejected.add(None, GatewayRejectReason.TLS_FAILED.format(detail=reason), self._connection.peer)

    def on_closed(self) -> None:
        # Normally the transport calls `connection_lost`. If the socket closed before the FixConnection was given a
        # transport, that does not happen, so call it here.
        if self._connection.transport is None:
            self._connection.connection_lost(None)


class TlsHandshake(asyncio.Protocol):
    """Admits an accepted TCP socket, and then moves it to a TLS transport that serves `connection`.

    `create_server(ssl=...)` is not used, because it reports a connection only after the handshake. A peer that never
    completes the handshake could then be neither counted nor evicted.
    """

    def __init__(
        self,
        connection: FixConnection,
        owner: ConnectionOwner,
        context: ssl.SSLContext,
        lane: Lane,
        rejected: RejectedLogons,
    ) -> None:
        self._connection = connection
        self._owner = owner
        self._context = context
        self._lane = lane
        self._rejected = rejected

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        try:
            if self._owner.admit(self._connection, transport):
                # Give a duplicate of the socket to the TLS transport, and abort the plain transport below. `start_tls`
                # would not work: it must be called from a task, and uvloop may read the ClientHello from the plain
                # transport before that task runs.
                accepted, connection = transport.get_extra_info("socket").dup(), self._connection
                connection.tls_socket = _TlsSocket(accepted, self._lane, self._context, connection, self._rejected)
                connection.tls_socket.open()
        except OSError as error:
            self._fail(reason_of(error))
        finally:
            cast(asyncio.Transport, transport).abort()

    def _fail(self, reason: str) -> None:
        self._rejected.add(None, GatewayRejectReason.TLS_FAILED.format(detail=reason), self._connection.peer)
        self._connection.connection_lost(None)


_BACKLOG = 1_024
"""The size of the listen backlog. It is large because all members connect at once when a venue opens."""


class Acceptor:
    """Accepts the connections of one port. `create_handler` returns the initial handler for a new connection."""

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
        self._is_withdrawn = False
        self._second = 0
        self._recent_connections: Counter[str | int] = Counter()
        """Connections accepted in the current second, by `site_of` their address."""
        self._pending: ConnectionsByAddress[FixConnection] = ConnectionsByAddress()
        """The connections that have not authenticated."""
        self._all_closed = asyncio.Event()
        self._all_closed.set()
        self._server: asyncio.Server | None = None

    def create_connection(self) -> FixConnection:
        """Return the protocol of a new connection, with its first handler."""
        connection = FixConnection(self, self._limits, self._message_log)
        connection.handler = self._create_handler(connection)
        return connection

    async def listen(self, host: str, port: int, tls: ssl.SSLContext | None = None) -> None:
        """Start listening. Gateways on one node may share a port."""
        lane = Lane(get_turns(), port)

        def accept() -> asyncio.Protocol:
            connection = self.create_connection()
            if tls is None:
                return connection
            return TlsHandshake(connection, self, tls, lane, self._rejected)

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

    def set_withdrawn(self, is_withdrawn: bool) -> None:
        """Take the port out of service, or put it back.

        A withdrawn port aborts all its connections and rejects new ones, so that the clients use another gateway.
        """
        self._is_withdrawn = is_withdrawn
        if is_withdrawn:
            for connection in list(self.connections):
                connection.abort()

    def admit(self, connection: FixConnection, transport: asyncio.BaseTransport) -> bool:
        """Register an accepted connection. Return False if it was aborted instead.

        It is aborted if the port is withdrawn, or if its address exceeds `connections_per_s`.

        If it exceeds another limit, one unauthenticated connection is evicted to make room. The new connection is
        itself evicted only if all the others have authenticated.
        """
        peer = transport.get_extra_info("peername")
        connection.address = peer[0] if peer else ""  # `peer` is None if the peer has already disconnected
        if peer:
            host, port = peer[:2]
            connection.peer = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        if self._is_withdrawn:
            self._evict(connection, GatewayRejectReason.NODE_CONGESTED)
            return False
        if self._is_too_fast(connection.address):
            self._evict(connection, GatewayRejectReason.CONNECTING_TOO_FAST)
            return False
        self._register(connection)
        if self._pending.count(connection.address) > self._limits.pending_connections:
            self._evict(self._pending.next_to_evict(), GatewayRejectReason.TOO_MANY_PENDING_CONNECTIONS)
        elif len(self.connections) > self._limits.connections:
            self._evict(self._pending.next_to_evict(), GatewayRejectReason.TOO_MANY_CONNECTIONS)
        else:
            self.free_descriptor()
        return connection in self.connections

    def free_descriptor(self) -> None:
        """Evict one unauthenticated connection, if there is any and the process is short of file descriptors."""
        if self._pending and lacks_descriptors():
            limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
            self._evict(self._pending.next_to_evict(), GatewayRejectReason.FILE_DESCRIPTORS_EXHAUSTED, limit)

    def _register(self, connection: FixConnection) -> None:
        self.connections[connection] = None
        self._all_closed.clear()
        self._pending.add(connection, connection.address)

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
        """Return whether the port has no room for a new connection.

        That is so if it has reached its connection limit or is short of file descriptors, and all its connections have
        authenticated. Those are never evicted. A closed port does not count as full.
        """
        if not self.listening or self._pending:
            return False
        return len(self.connections) >= self._limits.connections or lacks_descriptors()

    def _evict(self, connection: FixConnection, reason: GatewayRejectReason, *values: object) -> None:
        self._rejected.add(None, reason.format(*values, detail=connection.address), connection.peer)
        connection.abort()
        # Unregister the connection now, because the transport reports the close only later. Until then, it would still
        # count against the limits when further connections are admitted.
        self.disconnected(connection)

    def _is_too_fast(self, address: str) -> bool:
        """Count a new connection, and return whether its address exceeds `connections_per_s`."""
        second = instant().monotonic // SECOND_NS
        if second > self._second:
            self._second = second
            self._recent_connections.clear()
        site = site_of(address)
        self._recent_connections[site] += 1
        return self._recent_connections[site] > self._limits.connections_per_s

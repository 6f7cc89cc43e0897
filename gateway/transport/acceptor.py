"""The FIX acceptor for the order entry port."""

import asyncio
import contextlib
import errno
import os
import resource
import ssl
import time
from collections import Counter, deque
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Any

from exchange.hosting.process_config import SessionEntry
from exchange.records.partitions import SESSION
from exchange.streams.api import ClaimRejectedError, StreamClient
from exchange.telemetry.log import logger
from exchange.telemetry.status import RejectedLogon
from gateway.fix.instant import NANOSECONDS_PER_SECOND, Instant
from gateway.fix.limits import Limits
from gateway.fix.reject_reasons import Reason, SessionRejectReason
from gateway.messages.gateway_rejects import GatewayRejectReason
from gateway.messages.news import reset_news
from gateway.order_entry.cancel_on_disconnect import CancelOnDisconnect
from gateway.order_entry.converter import OrderEntry
from gateway.reports.dispatcher import ReportDispatcher
from gateway.reports.levels import Levels
from gateway.reports.replay_pacer import ReplayPacer
from gateway.reports.replayer import Replayer
from gateway.sessions.acquirer import SessionAcquirer
from gateway.sessions.connection_state import ConnectionEnd
from gateway.sessions.context import Connection, LiveDispatcher, OwnedSession, SessionContext
from gateway.sessions.credentials import Authenticator, LogonLimits
from gateway.sessions.journal import Resets
from gateway.sessions.passwords import Passwords
from gateway.transport.fix_connection import FixConnection
from gateway.transport.pending_connections import PendingConnections
from gateway.transport.tls_handshake import TlsHandshake

_MAX_REJECTED_LOGONS = 100
_BACKLOG = 1_024
"""The listen backlog. All members connect at once when a venue opens."""
_SPARE_DESCRIPTORS = 8
"""Kept free for the next connections, the status socket and reconnects to sequencers."""
log = logger()


class Acceptor:
    """Listens on one FIX port and holds the state that its connections share."""

    def __init__(
        self,
        comp_id: str,
        sessions: dict[str, SessionContext],
        dispatchers: Mapping[str, ReportDispatcher],
        feed_names: Sequence[str],
        clients: Mapping[str, StreamClient],
        acquirer: SessionAcquirer,
        order_entry: OrderEntry,
        cancel_on_disconnect: CancelOnDisconnect,
        limits: Limits,
        logon_limits: LogonLimits,
        in_flight_orders: int,
        resets_of: Callable[[SessionEntry], Resets],
        pacer: ReplayPacer,
    ) -> None:
        self.comp_id = comp_id
        self.sessions = sessions
        self.dispatchers = dispatchers
        self.feed_names = feed_names
        self.clients = clients
        self.journal_client = clients[SESSION]
        self.levels = Levels(clients)
        self.acquirer = acquirer
        self.order_entry = order_entry
        self.cancel_on_disconnect = cancel_on_disconnect
        self.limits = limits
        self.in_flight_orders = in_flight_orders
        self._resets_of = resets_of
        self.pacer = pacer
        self.credentials = Authenticator(limits.credential_checks, limits.credential_queue, logon_limits)
        self.passwords = Passwords(self.journal_client)
        self.rejected_logons: deque[RejectedLogon] = deque(maxlen=_MAX_REJECTED_LOGONS)
        self.logons_rejected = 0
        self.requests = 0
        """The number of orders and order requests published."""
        self._second = 0
        self._recent_connections: Counter[str] = Counter()
        """Connections accepted in the current second, by source address."""
        self._rejections: Counter[str] = Counter()
        """Reject counts by code, for logons and for released or removed sessions."""
        self._removed: dict[str, SessionContext] = {}
        """The last removed session of each name, which may not have been released yet."""
        self.connections: dict[FixConnection, None] = {}
        self.pending: PendingConnections[FixConnection] = PendingConnections()
        self._all_closed = asyncio.Event()
        self._all_closed.set()
        self._port: asyncio.Server | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    async def listen(self, host: str, port: int, tls: ssl.SSLContext | None = None) -> int:
        """Start listening and return the bound port. Gateways on one node may share a port."""
        loop = asyncio.get_running_loop()
        factory = self.connection if tls is None else lambda: TlsHandshake(self, tls)
        self._port = await loop.create_server(factory, host, port, reuse_port=True, backlog=_BACKLOG)
        return self.port

    def connection(self) -> FixConnection:
        """Create the protocol object for an accepted connection."""
        return FixConnection(self)

    @property
    def port(self) -> int:
        """The bound port."""
        assert self._port is not None
        bound: int = self._port.sockets[0].getsockname()[1]
        return bound

    @property
    def listening(self) -> bool:
        """Whether the port is open."""
        return self._port is not None

    def close_port(self) -> None:
        """Stop accepting connections."""
        if self._port is not None:
            self._port.close()
            self._port = None

    def admit(self, connection: FixConnection, transport: asyncio.BaseTransport) -> bool:
        """Register an accepted connection. Return False if it was aborted instead.

        At a limit, one unauthenticated connection is evicted: the new one only if there is no other.
        """
        peer = transport.get_extra_info("peername")
        connection.address = peer[0] if peer else ""  # the peer has already disconnected
        if self._is_too_fast(connection.address):
            self._evict(connection, GatewayRejectReason.CONNECTING_TOO_FAST)
            return False
        self.connections[connection] = None
        self._all_closed.clear()
        if self.pending.add(connection, connection.address) > self.limits.pending_connections:
            self._evict(self.pending.next_to_evict(), GatewayRejectReason.TOO_MANY_PENDING_CONNECTIONS)
        elif len(self.connections) > self.limits.connections:
            self._evict(self.pending.next_to_evict(), GatewayRejectReason.TOO_MANY_CONNECTIONS)
        elif _lacks_descriptors():
            limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
            self._evict(self.pending.next_to_evict(), GatewayRejectReason.FILE_DESCRIPTORS_EXHAUSTED, limit)
        return connection in self.connections

    def is_full(self) -> bool:
        """Return whether a new connection would be closed, because a limit is reached and none can be evicted."""
        if not self.listening or self.pending:
            return False
        return len(self.connections) >= self.limits.connections or _lacks_descriptors()

    def _evict(self, connection: FixConnection, reason: GatewayRejectReason, *values: object) -> None:
        self.logon_rejected(None, reason.format(*values, detail=connection.address))
        connection.abort()
        self.disconnected(connection)  # at once: more may be accepted before the transport reports the close

    def _is_too_fast(self, address: str) -> bool:
        """Count a new connection, and return whether its address exceeds `connections_per_s`."""
        second = time.monotonic_ns() // NANOSECONDS_PER_SECOND
        if second > self._second:
            self._second = second
            self._recent_connections.clear()
        self._recent_connections[address] += 1
        return self._recent_connections[address] > self.limits.connections_per_s

    def disconnected(self, connection: FixConnection) -> None:
        """Unregister a closed connection."""
        self.connections.pop(connection, None)
        self.pending.discard(connection)
        if not self.connections:
            self._all_closed.set()

    # --- session ownership

    async def acquire(self, session: SessionContext, begin_string: str, is_wanted: bool = True) -> OwnedSession:
        """Acquire a session for a client's FIX version. Raises ClaimRejectedError if another gateway owns it.

        Pass `is_wanted=False` when only rejecting a Logon, so that the current owner does not probe its client.
        """
        removed = self._removed.get(session.name)
        if removed is not None and removed.connection is not None:
            removed.connection.abort()  # already logged out; both would write to the same journal
        for former in (removed, session):
            if former is not None and former.releasing is not None:
                await asyncio.wait((former.releasing,))
        self._removed.pop(session.name, None)
        owned = await self._acquire_once(session, begin_string, is_wanted)
        while not owned.journal.has_applied_resets(resets := self._resets_of(session.entry)):
            # The session had no owner when the reset was due, or its owner died before journalling it.
            session.owned = None
            await self.acquirer.release(owned, resets)
            owned = await self._acquire_once(session, begin_string, is_wanted)
        return owned

    async def _acquire_once(self, session: SessionContext, begin_string: str, is_wanted: bool) -> OwnedSession:
        resets = self._resets_of(session.entry)
        owned = await self.acquirer.acquire(
            session.entry, self.start_positions(session), resets, begin_string, is_wanted
        )
        fencing_token = owned.journal_writer.fencing_token
        if fencing_token > session.fencing_token + 1:
            session.in_flight = 0  # another gateway received the responses
        session.fencing_token = fencing_token
        session.owned = owned
        return owned

    def start_positions(self, session: SessionContext) -> dict[str, int]:
        """Return a new session's start position in each user stream."""
        feeds = self.dispatchers[session.user_partition].feeds(session.entry.participant)
        return {feed.name: feed.end for feed in feeds}

    def get_dispatcher(self, session: SessionContext) -> LiveDispatcher:
        """Return the dispatcher that sends the session its live reports."""
        return self.dispatchers[session.user_partition]

    def create_replayer(self, session: SessionContext, connection: Connection) -> Replayer:
        """Create the replayer for a session's resends and backlog."""
        dispatcher = self.dispatchers[session.user_partition]
        return Replayer(
            session,
            connection,
            dispatcher,
            self.journal_client,
            self.levels,
            self.limits.unsettled_seq_nums,
            self.pacer,
        )

    def has_unacked_reports(self, session: SessionContext, owned: OwnedSession) -> bool:
        """Return whether the session has unsent or unacknowledged reports."""
        state = owned.journal.state
        feeds = self.dispatchers[session.user_partition].feeds(session.entry.participant)
        has_backlog = any(state.read.get(feed.name, 0) < feed.end for feed in feeds)
        return owned.fix.has_unacked_messages or state.requeued_range is not None or has_backlog

    def detach(self, session: SessionContext, end: ConnectionEnd) -> None:
        """Detach a closed connection, and release its session once the session's orders have settled."""
        session.connection = None
        self.release(session, end)

    def release(self, session: SessionContext, end: ConnectionEnd) -> None:
        """Start releasing the session, without changing `session.connection`."""
        owned = session.owned
        if owned is None:
            return
        self.get_dispatcher(session).suspend(session)
        session.owned = None
        session.last_numbers = owned.fix.next_in, owned.fix.next_out
        writer = owned.journal_writer
        writer.on_appended = writer.on_lost = writer.on_wanted = None
        owned.fix.disconnected()
        self.cancel_on_disconnect.end(owned, end)
        self._rejections.update(owned.fix.rejections)
        releasing = self.acquirer.release(owned, self._resets_of(session.entry))
        session.releasing = asyncio.get_running_loop().create_task(releasing)

    async def add_partitions(self, symbol_partitions: tuple[str, ...]) -> None:
        """Enable order entry to new symbol partitions, including for sessions that are logged on."""
        self.acquirer.symbol_partitions = symbol_partitions
        for session in list(self.sessions.values()):
            owned = session.owned
            if owned is None:
                continue
            with contextlib.suppress(ClaimRejectedError):  # another gateway has acquired the session
                added = await self.acquirer.claim_order_streams(session.entry, owned)
                if session.owned is owned:
                    self.cancel_on_disconnect.extend(owned, added)

    async def wait_released(self) -> None:
        """Wait for all releases in progress to finish."""
        sessions = (*self.sessions.values(), *self._removed.values())
        releasing = [session.releasing for session in sessions if session.releasing is not None]
        if releasing:
            await asyncio.wait(releasing)

    def reset_sessions(self) -> None:
        """Log out clients whose sequence reset is due. Their messages are processed until they disconnect.

        A disconnected session is reset when it is next acquired. One that is logging on is handled by a later call.
        """
        for session in self.sessions.values():
            owned = session.owned
            if session.connection is None or owned is None or not owned.fix.established:
                continue
            resets = self._resets_of(session.entry)
            if not owned.journal.has_applied_resets(resets):
                owned.journal_writer.stage([owned.journal.announce_resets(resets)])
                session.connection.log_out(SessionRejectReason.SESSION_RESET.format(), ConnectionEnd.RESET)

    def announce_resets(self, next_reset: Callable[[SessionEntry], int], now: Instant) -> None:
        """Send one advance notice of each scheduled reset to sessions that have `reset_notice_s` set."""
        for session in self.sessions.values():
            notice_s, owned = session.entry.options.reset_notice_s, session.owned
            if not notice_s or session.connection is None or owned is None or not owned.fix.established:
                continue
            reset = next_reset(session.entry)
            left_s = reset - now.wall // NANOSECONDS_PER_SECOND
            if reset != session.announced_reset and 0 < left_s <= notice_s:
                session.announced_reset = reset
                owned.fix.send_transient(*reset_news(reset, left_s), now)
                session.connection.flush()

    def remove_session(self, name: str) -> None:
        """Remove a session and log out its client. Messages received until then are still processed."""
        session = self._removed[name] = self.sessions.pop(name)
        self._rejections.update(session.rejections)
        session.rejections.clear()
        if session.connection is not None:
            session.connection.log_out(GatewayRejectReason.SESSION_REMOVED.format(), ConnectionEnd.LOST)
        log.info("session removed", session=name)

    def run(self, connection: FixConnection, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a task for a connection. If the task fails, log the error and abort that connection."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)

        def done(task: asyncio.Task[None]) -> None:
            self._tasks.discard(task)
            error = None if task.cancelled() else task.exception()
            if error is not None:
                connection.failed(error)

        task.add_done_callback(done)
        return task

    def logon_rejected(self, session: str | None, reason: Reason) -> None:
        """Record a rejected logon in the log, status and metrics. This sends nothing to the peer."""
        self.logons_rejected += 1
        self._rejections[reason.code.name] += 1
        self.rejected_logons.append(RejectedLogon(time=time.time_ns(), session=session, reason=reason.text))
        log.warning("logon rejected", session=session, reason=reason.text)

    def rejections(self) -> dict[str, int]:
        """Return the counts of rejected logons and messages, by code."""
        counted = self._rejections.copy()
        for session in self.sessions.values():
            counted.update(session.rejections)
            if session.owned is not None:
                counted.update(session.owned.fix.rejections)
        return dict(counted)

    async def log_out_all(self, reason: Reason, within_s: float) -> None:
        """Log out every client, and abort the connections that are still open after `within_s`."""
        for connection in list(self.connections):
            connection.log_out(reason, ConnectionEnd.STOP)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await self._all_closed.wait()
        for connection in list(self.connections):
            connection.abort()

    def close(self) -> None:
        """Close the port and abort the remaining connections."""
        self.close_port()
        for connection in list(self.connections):
            connection.abort()
        self.credentials.close()
        self.cancel_on_disconnect.close()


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

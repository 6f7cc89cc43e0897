"""The FIX port of order entry: what its connections share."""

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
from exchange.streams.local.client import ClaimRejectedError, StreamClient
from exchange.telemetry.log import logger
from gateway.fix.instant import NANOSECONDS_PER_SECOND, Instant
from gateway.fix.limits import Limits
from gateway.fix.reject_reasons import SessionRejectReason, code_of
from gateway.messages.news import reset_news
from gateway.order_entry.cancel_on_disconnect import CancelOnDisconnect
from gateway.order_entry.converter import OrderEntry
from gateway.reports.dispatcher import ReportDispatcher
from gateway.reports.levels import Levels
from gateway.reports.replay_pacer import ReplayPacer
from gateway.reports.replayer import Replayer
from gateway.sessions.acquirer import SessionAcquirer
from gateway.sessions.connection_state import ConnectionEnd
from gateway.sessions.context import Connection, OwnedSession, Serving, SessionContext
from gateway.sessions.credentials import Authenticator, LogonLimits
from gateway.sessions.journal import Resets
from gateway.sessions.passwords import Passwords
from gateway.transport.fix_connection import FixConnection
from gateway.transport.pending_connections import PendingConnections
from gateway.transport.tls_handshake import TlsHandshake

_REJECTED_LOGONS_REMEMBERED = 100
_BACKLOG = 1_024
"""Connections that the kernel keeps until the loop takes them: when a venue opens, all its members come at once."""
_SPARE_DESCRIPTORS = 8
"""Kept free for the next connections, the status socket and reconnects to sequencers."""
log = logger()


class Acceptor:
    """Everything the connections of one FIX port share."""

    def __init__(
        self,
        comp_id: str,
        sessions: dict[str, SessionContext],
        dispatchers: Mapping[str, ReportDispatcher],
        feed_names: Sequence[str],
        clients: Mapping[str, StreamClient],
        taker: SessionAcquirer,
        order_entry: OrderEntry,
        presences: CancelOnDisconnect,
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
        self.taker = taker
        self.order_entry = order_entry
        self.presences = presences
        self.limits = limits
        self.in_flight_orders = in_flight_orders
        self._resets_of = resets_of
        self.pacer = pacer
        self.credentials = Authenticator(limits.credential_checks, limits.credential_queue, logon_limits)
        self.passwords = Passwords(self.journal_client)
        self.rejected_logons: deque[dict[str, object]] = deque(maxlen=_REJECTED_LOGONS_REMEMBERED)
        self.logons_rejected = 0
        self.requests = 0
        """Orders and requests on orders that were handed to their streams."""
        self._second = 0
        self._newcomers: Counter[str] = Counter()
        """Connections of the present second, by the address that they came from."""
        self._rejections: Counter[str] = Counter()
        """Of logons, and of sessions before they were removed, by code."""
        self._removed: dict[str, SessionContext] = {}
        """The last of each name, which may not have left yet."""
        self.connections: dict[FixConnection, None] = {}
        self.pending: PendingConnections[FixConnection] = PendingConnections()
        self._none_left = asyncio.Event()
        self._none_left.set()
        self._port: asyncio.Server | None = None
        self._work: set[asyncio.Task[None]] = set()

    async def listen(self, host: str, port: int, tls: ssl.SSLContext | None = None) -> int:
        """Open the port; the port that it is. Gateways of one node may share theirs."""
        loop = asyncio.get_running_loop()
        factory = self.connection if tls is None else lambda: TlsHandshake(self, tls)
        self._port = await loop.create_server(factory, host, port, reuse_port=True, backlog=_BACKLOG)
        return self.port

    def connection(self) -> FixConnection:
        """Serves whoever has just come."""
        return FixConnection(self)

    @property
    def port(self) -> int:
        """The port that is open."""
        assert self._port is not None
        bound: int = self._port.sockets[0].getsockname()[1]
        return bound

    @property
    def listening(self) -> bool:
        """Whether the port is open."""
        return self._port is not None

    def close_port(self) -> None:
        """Accept nobody any more."""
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
            self._evict(connection, SessionRejectReason.CONNECTING_TOO_FAST)
            return False
        self.connections[connection] = None
        self._none_left.clear()
        if self.pending.add(connection, connection.address) > self.limits.pending_connections:
            self._evict(self.pending.next_to_evict(), SessionRejectReason.TOO_MANY_PENDING_CONNECTIONS)
        elif len(self.connections) > self.limits.connections:
            self._evict(self.pending.next_to_evict(), SessionRejectReason.TOO_MANY_CONNECTIONS)
        elif _lacks_descriptors():
            limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
            self._evict(self.pending.next_to_evict(), SessionRejectReason.FILE_DESCRIPTORS_EXHAUSTED, limit)
        return connection in self.connections

    def is_full(self) -> bool:
        """Return whether a new connection would be closed, because a limit is reached and none can be evicted."""
        if not self.listening or self.pending:
            return False
        return len(self.connections) >= self.limits.connections or _lacks_descriptors()

    def _evict(self, connection: FixConnection, reason: SessionRejectReason, *values: object) -> None:
        self.logon_rejected(None, reason.text(*values, detail=connection.address))
        connection.abort()
        self.disconnected(connection)  # at once: more may be accepted before the transport reports the close

    def _is_too_fast(self, address: str) -> bool:
        """Count a new connection, and return whether its address exceeds `connections_per_s`."""
        second = time.monotonic_ns() // NANOSECONDS_PER_SECOND
        if second > self._second:
            self._second = second
            self._newcomers.clear()
        self._newcomers[address] += 1
        return self._newcomers[address] > self.limits.connections_per_s

    def disconnected(self, connection: FixConnection) -> None:
        """A connection is gone."""
        self.connections.pop(connection, None)
        self.pending.discard(connection)
        if not self.connections:
            self._none_left.set()

    # --- sessions that come and go

    async def take_over(self, session: SessionContext, begin_string: str, is_wanted: bool = True) -> OwnedSession:
        """Make a session this gateway's, for a client of a version. Raises ClaimRejectedError when another has it.

        Whoever only has to tell a rejection does not want it.
        """
        removed = self._removed.get(session.name)
        if removed is not None and removed.connection is not None:
            removed.connection.abort()  # it was told to go, and two of one name would write the same journal
        for former in (removed, session):
            if former is not None and former.leaving is not None:
                await asyncio.wait((former.leaving,))
        self._removed.pop(session.name, None)
        owned = await self._take(session, begin_string, is_wanted)
        while not owned.journal.has_obeyed(resets := self._resets_of(session.entry)):
            # Nobody had the session when it was to be reset, or whoever had it has died before that was in the journal.
            session.owned = None
            await self.taker.leave(owned, resets)
            owned = await self._take(session, begin_string, is_wanted)
        return owned

    async def _take(self, session: SessionContext, begin_string: str, is_wanted: bool) -> OwnedSession:
        resets = self._resets_of(session.entry)
        owned = await self.taker.take(session.entry, self.present(session), resets, begin_string, is_wanted)
        fencing_token = owned.journal_writer.fencing_token
        if fencing_token > session.fencing_token + 1:
            session.in_flight = 0  # the answers went elsewhere
        session.fencing_token = fencing_token
        session.owned = owned
        return owned

    def present(self, session: SessionContext) -> dict[str, int]:
        """From where on a session that is new is owed its user streams."""
        feeds = self.dispatchers[session.user_partition].feeds(session.entry.participant)
        return {feed.name: feed.end for feed in feeds}

    def serving(self, session: SessionContext) -> Serving:
        """What sends a session its reports as they arrive."""
        return self.dispatchers[session.user_partition]

    def catching_up(self, session: SessionContext, connection: Connection) -> Replayer:
        """What serves a session that is behind."""
        dispatcher = self.dispatchers[session.user_partition]
        return Replayer(
            session, connection, dispatcher, self.journal_client, self.levels, self.limits.unsettled_numbers, self.pacer
        )

    def is_owed(self, session: SessionContext, owned: OwnedSession) -> bool:
        """Whether a session has reports that its client may lack."""
        standing = owned.journal.standing
        feeds = self.dispatchers[session.user_partition].feeds(session.entry.participant)
        is_behind = any(standing.read.get(feed.name, 0) < feed.end for feed in feeds)
        return owned.fix.lacks_receipt or standing.made is not None or is_behind

    def leave(self, session: SessionContext, end: ConnectionEnd) -> None:
        """The connection of a session is gone: others may have it once what it has sent is settled."""
        session.connection = None
        self.give_up(session, end)

    def give_up(self, session: SessionContext, end: ConnectionEnd) -> None:
        """Let others have the session, whoever is connected here."""
        owned = session.owned
        if owned is None:
            return
        self.serving(session).suspend(session)
        session.owned = None
        session.last_numbers = owned.fix.next_in, owned.fix.next_out
        writer = owned.journal_writer
        writer.on_appended = writer.on_lost = writer.on_wanted = None
        owned.fix.disconnected()
        self.presences.end(owned, end)
        self._rejections.update(owned.fix.rejections)
        leaving = self.taker.leave(owned, self._resets_of(session.entry))
        session.leaving = asyncio.get_running_loop().create_task(leaving)

    async def grow(self, symbol_partitions: tuple[str, ...]) -> None:
        """Let sessions send orders to partitions that the venue has gained, those that are here too."""
        self.taker.symbol_partitions = symbol_partitions
        for session in list(self.sessions.values()):
            owned = session.owned
            if owned is None:
                continue
            with contextlib.suppress(ClaimRejectedError):  # another gateway has taken the session meanwhile
                gained = await self.taker.own_orders(session.entry, owned)
                if session.owned is owned:
                    self.presences.extend(owned, gained)

    async def left(self) -> None:
        """Wait until every session that was here is free for others."""
        sessions = (*self.sessions.values(), *self._removed.values())
        leaving = [session.leaving for session in sessions if session.leaving is not None]
        if leaving:
            await asyncio.wait(leaving)

    def reset_sessions(self) -> None:
        """Tell clients to log on again whose numbers are to begin again; what they send until they leave counts.

        A session without a client is reset when it is next taken over, one that is logging on the next time around.
        """
        for session in self.sessions.values():
            owned = session.owned
            if session.connection is None or owned is None or not owned.fix.established:
                continue
            resets = self._resets_of(session.entry)
            if not owned.journal.has_obeyed(resets):
                self.journal_client.stage(owned.journal_writer, [owned.journal.announce(resets)])
                session.connection.log_out(SessionRejectReason.SESSION_RESET.text(), ConnectionEnd.RESET)

    def announce_resets(self, next_reset: Callable[[SessionEntry], int], now: Instant) -> None:
        """Tell clients that want to know it how long their numbers still hold, once for each reset."""
        for session in self.sessions.values():
            notice_s, owned = session.entry.options.reset_notice_s, session.owned
            if not notice_s or session.connection is None or owned is None or not owned.fix.established:
                continue
            reset = next_reset(session.entry)
            left_s = reset - now.wall // NANOSECONDS_PER_SECOND
            if reset != session.announced_reset and 0 < left_s <= notice_s:
                session.announced_reset = reset
                owned.fix.send_transient(*reset_news(reset, left_s), now)
                session.connection.write_out()

    def remove_session(self, name: str) -> None:
        """Nobody may log on as a session any more; whoever has is logged out, and what was sent until then counts."""
        session = self._removed[name] = self.sessions.pop(name)
        self._rejections.update(session.rejections)
        session.rejections.clear()
        if session.connection is not None:
            session.connection.log_out(SessionRejectReason.SESSION_REMOVED.text(), ConnectionEnd.LOST)
        log.info("session removed", session=name)

    def run(self, connection: FixConnection, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run work of a connection beside the loop; what goes wrong in it ends that connection, loudly."""
        task = asyncio.get_running_loop().create_task(work)
        self._work.add(task)

        def done(task: asyncio.Task[None]) -> None:
            self._work.discard(task)
            error = None if task.cancelled() else task.exception()
            if error is not None:
                connection.failed(error)

        task.add_done_callback(done)
        return task

    def logon_rejected(self, session: str | None, reason: str) -> None:
        """The reason goes to the log, to `status` and to the metrics; what the peer is told is the session's affair."""
        self.logons_rejected += 1
        self._rejections[code_of(reason)] += 1
        self.rejected_logons.append({"time": time.time_ns(), "session": session, "reason": reason})
        log.warning("logon rejected", session=session, reason=reason)

    def rejections(self) -> dict[str, int]:
        """How often anybody was rejected anything, by code: logons, and what sessions were told."""
        counted = self._rejections.copy()
        for session in self.sessions.values():
            counted.update(session.rejections)
            if session.owned is not None:
                counted.update(session.owned.fix.rejections)
        return dict(counted)

    async def log_out_all(self, text: str, within_s: float) -> None:
        """Say Logout to every client and wait for the connections to end; whoever stays longer is cut off."""
        for connection in list(self.connections):
            connection.log_out(text, ConnectionEnd.STOP)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await self._none_left.wait()
        for connection in list(self.connections):
            connection.abort()

    def close(self) -> None:
        """Cut off whoever is left."""
        self.close_port()
        for connection in list(self.connections):
            connection.abort()
        self.credentials.close()
        self.presences.close()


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

"""Connects one socket to a FIX session.

The sans-I/O session makes all protocol decisions. Orders are published once per read, not once per message. Output is
sent in one write, after its sequence numbers have been journalled (architecture, sessions: journal).

A session belongs to one connection at a time, from a valid Logon until either side closes. The connection's task is
then cancelled, so it can no longer affect the session.
"""

from __future__ import annotations

import asyncio
import socket
import time
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, cast

from exchange.records.codec import encode
from exchange.records.positions import Nanoseconds
from exchange.records.trading.order_entry import MassCancel, MassStatusRequest
from exchange.records.trading.order_stream import OrderStreamPayload
from exchange.streams.api import ClaimRejectedError
from exchange.telemetry.log import logger
from exchange.telemetry.reasons import kind_and_reason, location_of, reason_of
from gateway.clock import instant
from gateway.fix.codec.fields import parse_timestamp, printable_value
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.tags import NEW_ORDER_SINGLE, NEW_PASSWORD, ORDER_MASS_STATUS_REQUEST
from gateway.fix.instant import NANOSECONDS_PER_SECOND, Instant
from gateway.fix.reject_reasons import LOGOUT_REQUIRED, Reason, SessionRejectReason
from gateway.fix.session.events import (
    Event,
    ExpectedSeqNumAdvanced,
    LoggedOn,
    LoggedOut,
    LogonReceived,
    MessageRejected,
    RejectReceived,
    ResendRequested,
    ResetReceived,
)
from gateway.fix.session.unidentified_connection import UnidentifiedConnection
from gateway.messages.gateway_rejects import GatewayRejectReason
from gateway.messages.venue_session import VENUE_DICTIONARIES
from gateway.order_entry.admission import Record, admit
from gateway.order_entry.converter import APPLICATION_TYPES, MASS_REQUEST_TYPES, SessionReject
from gateway.reports.stall_detector import StallDetector
from gateway.sessions.allowed_versions import validate_version
from gateway.sessions.connection_state import ConnectionEnd
from gateway.sessions.context import OwnedSession, SessionContext
from gateway.sessions.credentials import NotCheckedError, is_address_allowed

if TYPE_CHECKING:
    from gateway.transport.acceptor import Acceptor

LINGER_S = 2.0
"""How long a peer has to read the remaining output after the connection starts to close."""
_JOURNAL_WINDOW_BYTES = 512 * 1024
"""Output that a replay may queue ahead of the journal. Without a window, every batch would wait for a round trip."""
STALL_CHECK_MS = 250
"""The interval between calls of FixConnection.check_stalls."""
_BLOCKED_DURING_STALL_MS = 500
"""How long a connection may stay blocked while a partition is stalled."""
_BACKLOG_PAUSE_REASONS = frozenset(("credentials", "outbound_bytes"))
"""Reasons for not reading a socket that can outlast a stall without a disconnect."""
_LATE_NS = 500_000_000
_READ_FIRST_NS = 5_000_000
log = logger()


class FixConnection(asyncio.Protocol):
    """An accepted socket. It is bound to a session from a valid Logon until either side closes."""

    def __init__(self, acceptor: Acceptor) -> None:
        self._acceptor = acceptor
        self._loop = asyncio.get_running_loop()
        self.transport: asyncio.Transport | None = None
        self.tls_socket: socket.socket | None = None
        """Set on a TLS port, where a connection is admitted before it has a transport."""
        self._unidentified = UnidentifiedConnection(VENUE_DICTIONARIES, acceptor.limits, instant())
        self.address = ""
        self._logon_session_name: str | None = None
        """The session whose Logon is being checked."""
        self._session: SessionContext | None = None
        self._owned: OwnedSession | None = None
        self._unjournalled: deque[tuple[int, bytes]] = deque()
        self._pending_close_reason: str | None = None
        self._end: ConnectionEnd | None = None
        self._work: asyncio.Task[None] | None = None
        self._pause_reasons: set[str] = set()
        self._writable = asyncio.Event()
        self._writable.set()
        self._unjournalled_bytes = 0
        self._journalled = asyncio.Event()
        self._journalled.set()
        self._reset_unsettled = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due = 0
        self._linger_timer: asyncio.TimerHandle | None = None
        self._closing = False
        self._announced_stalls: list[str] = []
        self._blocked_on: tuple[str, int] | None = None
        self._blocked_ms = 0
        self._backlog_since: int | None = None
        """When input began to wait in the socket or for a sequence gap to close, in monotonic nanoseconds."""
        self._had_backlog = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.set_write_buffer_limits(high=self._acceptor.limits.outbound_bytes)
        if self.tls_socket is not None or self._acceptor.admit(self, transport):
            self._set_timer(self._unidentified.next_deadline)

    def connection_lost(self, error: Exception | None) -> None:
        self.transport = None
        self._detach("by peer" if error is None else reason_of(error))
        if self._linger_timer is not None:
            self._linger_timer.cancel()
        self._acceptor.disconnected(self)

    def eof_received(self) -> bool:
        # The transport closes itself once its output is sent. If the peer does not read it, the linger timer aborts.
        if self._unjournalled:
            self._pending_close_reason = self._pending_close_reason or "by peer"
            self._closing = True
            self._start_linger_timer()
            return self.transport is not None and self.transport.can_write_eof()  # TLS ends both ways at once
        self._start_closing("by peer")
        return False

    def failed(self, error: BaseException) -> None:
        """Log an internal error and abort this connection only."""
        # Do not log the repr: it may contain a whole message, including a Logon's password.
        reason, location = kind_and_reason(error), location_of(error)
        log.error(
            "connection aborted after an internal error",
            session=self._session and self._session.name,
            reason=reason,
            location=location,
        )
        self.abort()

    def abort(self) -> None:
        """Close the connection and discard unsent data."""
        self._closing = True
        self._detach("aborted")
        if self.transport is not None:
            self.transport.abort()
        elif self.tls_socket is not None:
            with suppress(OSError):  # already closed
                self.tls_socket.shutdown(socket.SHUT_RDWR)

    # --- logon

    def _receive_logon(self, data: bytes, now: Instant) -> None:
        logon = self._unidentified.receive(data, now)
        if logon is None:
            if self._unidentified.close_reason is not None:
                self._reject_logon(None, self._unidentified.close_reason)
            return
        session = self._acceptor.sessions.get(logon.sender_comp_id.decode("ascii", "replace"))
        if session is None:
            self._reject_logon(
                None, GatewayRejectReason.UNKNOWN_SENDER_COMP_ID.format(detail=_printable_comp_id(logon.sender_comp_id))
            )
        elif logon.target_comp_id.decode("ascii", "replace") != self._acceptor.comp_id:
            self._reject_logon(
                session.name,
                GatewayRejectReason.WRONG_TARGET_COMP_ID.format(detail=_printable_comp_id(logon.target_comp_id)),
            )
        elif not is_address_allowed(self.address, session.entry.options.addresses):
            self._reject_logon(session.name, GatewayRejectReason.WRONG_ADDRESS.format(detail=self.address))
        elif session.connection is not None:
            self._reject_duplicate_logon(session)
        else:
            # Keep reading until more data arrives, to detect a client that disconnects while it waits.
            if self._unidentified.framing.unread_bytes:
                self.pause_reading("credentials")
            self._work = self._acceptor.run(self, self._check_logon(session, logon))

    def _reject_logon(self, session: str | None, reason: Reason) -> None:
        self._acceptor.logon_rejected(session, reason)
        self._close(reason.text)

    def _reject_duplicate_logon(self, session: SessionContext) -> None:
        # Close without a reply, which would consume a MsgSeqNum of the live session (FIX session test case 1S).
        self._reject_logon(session.name, GatewayRejectReason.ALREADY_LOGGED_ON.format())
        if session.connection is not None:
            session.connection.probe()

    def probe(self) -> None:
        """Check whether the client is alive, because another connection, on any gateway, wants the session."""
        if self._owned is not None:
            self._owned.fix.probe(instant())
            self.flush()

    async def _check_logon(self, session: SessionContext, logon: LogonReceived) -> None:
        """Authenticate a Logon, then accept or reject it. The session is untouched until the check completes."""
        self._logon_session_name = session.name
        try:
            fault = await self._authenticate(session, logon)
        except NotCheckedError as error:
            self._reject_logon(session.name, error.reject_reason.format())
            return
        if self._acceptor.sessions.get(session.name) is not session:
            # Removed meanwhile, or added again with another password.
            self._reject_logon(
                None, GatewayRejectReason.UNKNOWN_SENDER_COMP_ID.format(detail=_printable_comp_id(logon.sender_comp_id))
            )
        elif session.connection is not None:
            self._reject_duplicate_logon(session)
        elif fault:
            self._acceptor.logon_rejected(session.name, GatewayRejectReason.LOGON_REJECTED.format(detail=fault))
            # A Logout costs the session a MsgSeqNum and journal records, so only the first failure gets one.
            if not session.authentication_failed:
                session.authentication_failed = True
                await self._reject_by_logout(session, logon, GatewayRejectReason.LOGON_REJECTED.format())
            self._close(GatewayRejectReason.LOGON_REJECTED.format().text)
        elif reject_reason := self._validate_logon(session, logon):
            await self._reject_by_logout(session, logon, reject_reason)
            self._reject_logon(session.name, reject_reason)
        else:
            await self._accept_logon(session, logon)

    def _validate_logon(self, session: SessionContext, logon: LogonReceived) -> Reason | None:
        """Check an authenticated Logon for a ban or an invalid NewPassword(925). Return the reject reason, if any."""
        if session.throttle is not None and (left_s := session.throttle.ban_left_s(instant().monotonic)):
            return GatewayRejectReason.BANNED_FOR_BREACHES.format(left_s)
        if NEW_PASSWORD not in logon.fields:
            return None
        if not session.entry.options.password_change:
            return GatewayRejectReason.PASSWORD_CHANGE_NOT_ALLOWED.format()
        min_bytes = self._acceptor.credentials.limits.new_password_bytes
        return (
            GatewayRejectReason.PASSWORD_TOO_SHORT.format(min_bytes)
            if len(logon.fields[NEW_PASSWORD]) < min_bytes
            else None
        )

    async def _authenticate(self, session: SessionContext, logon: LogonReceived) -> str:
        """Return what is wrong with the credentials, or an empty string. The logon timeout pauses during hashing."""
        self._restart_logon_timer()
        while True:
            entry = session.entry
            authenticator, current = self._acceptor.credentials, await self._acceptor.passwords.current_entry(entry)
            fault = await authenticator.verify(current, logon.username, logon.password, self.address, self._stop_timer)
            self._restart_logon_timer()
            if session.entry == entry:  # otherwise a reload may have changed the password during the check
                return fault

    def _restart_logon_timer(self) -> None:
        self._stop_timer()
        self._set_timer(instant().monotonic + self._acceptor.limits.logon_timeout_s * NANOSECONDS_PER_SECOND)

    async def _reject_by_logout(self, session: SessionContext, logon: LogonReceived, reject_reason: Reason) -> None:
        """Reject a Logon with a sequenced Logout, without blocking the real client. Skip it if that is connected."""
        async with session.logon_lock:
            if session.connection is None:
                with suppress(ClaimRejectedError):  # another gateway owns the session
                    owned = await self._acceptor.acquire(session, logon.begin_string.decode(), is_wanted=False)
                    try:
                        owned.fix.connect(self._unidentified, logon, instant())
                        await self._send_logon_reject(session, owned, reject_reason)
                    finally:
                        self._acceptor.release(session, ConnectionEnd.LOST)

    async def _accept_logon(self, session: SessionContext, logon: LogonReceived) -> None:
        session.connection = self  # from here on, a second Logon is rejected
        self._session = session
        self._acceptor.pending.discard(self)
        try:
            async with session.logon_lock:
                owned = await self._acceptor.acquire(session, logon.begin_string.decode())
        except ClaimRejectedError:
            self._reject_duplicate_logon(session)
            return
        owned.journal_writer.on_lost = self._on_ownership_lost
        owned.journal_writer.on_wanted = self.probe
        reject_reason = validate_version(session.entry.options, owned.journal.state, logon)
        reject_reason = reject_reason or owned.fix.validate_logon(logon, instant())
        if not reject_reason:  # a rejected Logon must not trigger cancel on disconnect
            await self._change_password(session, logon)
            dispatcher = self._acceptor.dispatchers[session.user_partition]
            await self._acceptor.cancel_on_disconnect.begin(session, owned, logon.fields, dispatcher)
        now = instant()
        owned.fix.connect(self._unidentified, logon, now)
        if reject_reason:
            await self._send_logon_reject(session, owned, reject_reason)
            self._reject_logon(session.name, reject_reason)
            return
        session.authentication_failed = False
        events = owned.fix.accept_logon(now)
        owned.journal.state.wire_format = owned.fix.wire_format
        self._journal(owned)
        # The state must be durable before the reply, because another gateway may answer the next Logon.
        await owned.journal_writer.wait_settled()
        self._owned = owned
        owned.journal_writer.on_appended = self._write_journalled
        now = instant()
        self._handle_events(session, owned, events, now)
        # Process pipelined orders only now: `settled_inbound_seq_num` must not pass unpublished messages.
        self._receive(session, owned, b"", now)
        self.flush()
        self.resume_reading("credentials")

    async def _change_password(self, session: SessionContext, logon: LogonReceived) -> None:
        """Apply the Logon's NewPassword(925), if present.

        The change takes effect before the reply, so a client that gets no reply should try the new password first.
        """
        if NEW_PASSWORD in logon.fields:
            self._stop_timer()
            password_hash = await self._acceptor.credentials.hash_new_password(logon.fields[NEW_PASSWORD])
            self._restart_logon_timer()
            await self._acceptor.passwords.change(session.entry, password_hash)
            log.info("password changed", session=session.name)

    async def _send_logon_reject(self, session: SessionContext, owned: OwnedSession, reject_reason: Reason) -> None:
        """Send the Logout for a rejected Logon once it is settled. A reused MsgSeqNum would lock out a standard client.

        A client with unacknowledged reports may count the Logout in place of one, unless it resets its sequence
        numbers. It gets a Logout only for LOGOUT_REQUIRED codes, and those reports are then sent again.
        """
        has_unacked_reports = self._acceptor.has_unacked_reports(session, owned)
        requires_logout = reject_reason.code in LOGOUT_REQUIRED
        if has_unacked_reports and not requires_logout and not owned.fix.logon_requests_reset:
            return
        owned.fix.reject_logon(reject_reason, instant())
        self._journal(owned)
        if has_unacked_reports and requires_logout:
            owned.journal_writer.stage([owned.journal.requeue_unacked()])
        await owned.journal_writer.wait_settled()
        self._write(owned.fix.data_to_send())

    async def _reset_in_session(self, session: SessionContext, owned: OwnedSession) -> None:
        """Answer a Logon that resets the sequence numbers in mid-session.

        Recovery does not look back past a reset, so earlier requests must first settle in every partition. Otherwise a
        mass cancel could remain incomplete (architecture, sessions). As for any Logon, the journal settles before the
        reply.
        """
        for writer in tuple(owned.orders.values()):
            await writer.drain()
        if self._owned is not owned:
            return
        self._reset_unsettled = True
        now = instant()
        self._handle_events(session, owned, owned.fix.accept_logon(now), now)
        self.flush()
        await owned.journal_writer.drain()
        self._reset_unsettled = False
        if self._owned is owned:
            # Process pipelined orders only now that their sequence index is durable.
            self._receive(session, owned, b"", instant())
            self.flush()
            self.resume_reading("reset")

    def _on_ownership_lost(self) -> None:
        """Abort the connection, because another gateway has acquired the session and fenced this one."""
        log.warning("session taken over by another gateway", session=self._session and self._session.name)
        self.abort()

    # --- input

    def data_received(self, data: bytes) -> None:
        if self._closing:
            return
        now = instant()
        session, owned = self._session, self._owned
        try:
            if session is not None and owned is not None:
                self._receive(session, owned, data, now)
                self.flush()
            elif self._work is None:
                self._receive_logon(data, now)
            else:
                self._unidentified.framing.receive(data)
                self.pause_reading("credentials")
        except Exception as error:
            self.failed(error)

    def _receive(self, session: SessionContext, owned: OwnedSession, data: bytes, now: Instant) -> None:
        owned.processing_from = owned.fix.next_in
        self._handle_events(session, owned, owned.fix.receive(data, now), now)
        owned.processing_from = None
        if owned.fix.has_inbound_gap:
            self._note_backlog(now)

    def _handle_events(self, session: SessionContext, owned: OwnedSession, events: list[Event], now: Instant) -> None:
        convert, home = self._acceptor.order_entry.convert, session.entry.home_partition
        stalled = self._stalls(session).stalled_partitions(now.monotonic, self._backlog_since)
        default_account, is_unrestricted = session.default_account, session.throttle is None and not stalled
        staged: dict[str, tuple[ApplicationMessage, list[bytes]]] = {}
        for event in events:
            if not isinstance(event, ApplicationMessage):
                self._on_session_event(session, owned, event)
                continue
            if owned.sequenced and event.msg_seq_num in owned.sequenced:
                continue  # deduplicate before admission, which might now give a different result
            if default_account is not None and event.msg_type == NEW_ORDER_SINGLE:
                event.fields.setdefault(b"1", default_account)
            outcome: tuple[str | tuple[str, ...], OrderStreamPayload] | SessionReject
            if is_unrestricted and type(event) is ApplicationMessage and event.msg_type in APPLICATION_TYPES:
                outcome = convert(home, event)
            else:
                outcome = self._admit(session, owned, event, now)
            if isinstance(outcome, SessionReject):
                self._reject(session, owned, event, outcome, now)
                continue
            targets, request = outcome
            payload = encode(request)
            for partition in (targets,) if isinstance(targets, str) else targets:
                if partition in staged and staged[partition][0].sequence_index == event.sequence_index:
                    staged[partition][1].append(payload)
                else:
                    if partition in staged:
                        self._publish(session, owned, partition, *staged[partition], now)
                    staged[partition] = event, [payload]
        for partition, (first, payloads) in staged.items():
            self._publish(session, owned, partition, first, payloads, now)
        if staged:
            self.check_in_flight()

    def _reject(
        self,
        session: SessionContext,
        owned: OwnedSession,
        message: ApplicationMessage,
        reject: SessionReject,
        now: Instant,
    ) -> None:
        """Send a session-level Reject(3) and log it."""
        rejected = owned.fix.reject(
            message.msg_seq_num, message.fields, reject.reject_reason, reject.tag, reject.detail, now
        )
        _log_reject(session.name, rejected)

    def _admit(
        self, session: SessionContext, owned: OwnedSession, event: ApplicationMessage, now: Instant
    ) -> Record | SessionReject:
        has_room = (
            event.msg_type != ORDER_MASS_STATUS_REQUEST
            or owned.mass_requests.count_status_requests(now.monotonic) < self._acceptor.limits.mass_status_requests
        )
        since = self._backlog_since
        if event.fields.get(b"43") == b"Y":  # it may have waited in the client's engine during a stall
            age = parse_timestamp(event.fields[b"52"]) - parse_timestamp(event.fields[b"122"])
            since = (since or now.monotonic) - age
        stalled = self._stalls(session).stalled_partitions(now.monotonic, since)
        outcome, must_log_out = admit(
            self._acceptor.order_entry, session, event, owned.fix.requested_until, now.monotonic, has_room, stalled
        )
        if event.msg_type in MASS_REQUEST_TYPES and not isinstance(outcome, SessionReject):
            _, request = outcome
            assert isinstance(request, MassCancel | MassStatusRequest)
            owned.mass_requests.track(request, now.monotonic)
        if must_log_out:
            self._end = ConnectionEnd.LOST
            owned.fix.logout(GatewayRejectReason.TOO_MANY_BREACHES.format(self._acceptor.limits.throttle_breaches), now)
        return outcome

    def _publish(
        self,
        session: SessionContext,
        owned: OwnedSession,
        partition: str,
        first: ApplicationMessage,
        payloads: list[bytes],
        now: Instant,
    ) -> None:
        session.in_flight += len(payloads)
        self._acceptor.requests += len(payloads)
        writer = owned.orders[partition]
        received = self._stalls(session).receive_time(partition, now.wall)
        writer.stage(payloads, Nanoseconds(received))
        owned.on_published(first.sequence_index, first.msg_seq_num, writer)

    def _on_session_event(self, session: SessionContext, owned: OwnedSession, event: Event) -> None:
        name = session.name
        match event:
            case ResetReceived():
                self.pause_reading("reset")
                self._acceptor.get_dispatcher(session).suspend(session)
                self._acceptor.run(self, self._reset_in_session(session, owned))
            case LoggedOn():
                log.info("logged on", session=name, reset=event.reset, sequence_index=event.sequence_index)
                if event.reset:
                    owned.sequenced.clear()
                self._acceptor.get_dispatcher(session).suspend(session)
                owned.orders_due = session.entry.options.orders_at_logon
                self.serve()
                self.check_in_flight()
            case LoggedOut():
                log.info("logged out", session=name, text=event.text.decode("ascii", "replace"))
                if self._end is None:
                    self._end = ConnectionEnd.LOGOUT
                self._acceptor.get_dispatcher(session).suspend(session)
            case ResendRequested():
                log.info("resend requested", session=name, begin=event.begin, end=event.end)
                self._acceptor.get_dispatcher(session).suspend(session)
                self.serve()
            case ExpectedSeqNumAdvanced():
                log.warning(
                    "expected inbound MsgSeqNum changed", session=name, previous=event.previous, expected=event.expected
                )
            case MessageRejected():
                _log_reject(name, event)
            case RejectReceived():
                text = event.fields.get(b"58", b"").decode("ascii", "replace")
                log.warning("reject received", session=name, msg_seq_num=event.msg_seq_num, text=text)

    def serve(self) -> None:
        """Start the task that sends resends and the backlog. If it is already running, it picks up new work itself.

        The logon task may call this and be replaced, because it ends in the same loop iteration.
        """
        session = self._session
        if session is not None and (self._work is None or self._work.done() or self._work is asyncio.current_task()):
            self._work = self._acceptor.run(self, self._acceptor.create_replayer(session, self).run())

    def request_order_list(self) -> None:
        """Send a mass status request for the session's live orders to every symbol partition."""
        session, owned = self._session, self._owned
        if session is None or owned is None:
            return
        payload = owned.request_order_list(instant())
        for writer in owned.orders.values():
            session.in_flight += 1
            writer.stage([payload])

    # --- stalled partitions

    def _stalls(self, session: SessionContext) -> StallDetector:
        return self._acceptor.dispatchers[session.user_partition].stalls

    def _note_backlog(self, now: Instant) -> None:
        """Keep this connection's gate closed after a stall until the input that is waiting has been processed."""
        self._had_backlog = True
        if self._backlog_since is None:
            self._backlog_since = now.monotonic

    def check_stalls(self, timeout_ms: int, now: Instant) -> None:
        """Announce partitions that have stalled or recovered, and disconnect the client if the connection is blocked.

        A connection is blocked if its journal cannot be written, so that no News can be sent, or if it has reached
        `in_flight_orders`, so that unread orders would appear new after the stall and trade.
        """
        session, owned = self._session, self._owned
        if session is None or owned is None or not owned.fix.established:
            return
        if not self._had_backlog:  # no input has waited since the previous check
            self._backlog_since = None
        self._had_backlog = owned.fix.has_inbound_gap or not _BACKLOG_PAUSE_REASONS.isdisjoint(self._pause_reasons)
        detector = self._stalls(session)
        stalled = detector.stalled_partitions(now.monotonic, self._backlog_since)
        if stalled != self._announced_stalls:
            for partition in sorted(set(stalled) ^ set(self._announced_stalls)):
                owned.fix.send_transient(*detector.build_news(partition, partition in stalled), now)
            self._announced_stalls = stalled
            self.flush()
        blocked_on = None
        if "in_flight_orders" in self._pause_reasons:
            blocked_on = "in_flight_orders", session.in_flight
        elif self._unjournalled:
            blocked_on = "session journal", owned.journal_writer.appended
        # Count checks rather than elapsed time: a gateway that was suspended has not read its acknowledgements yet.
        self._blocked_ms = self._blocked_ms + STALL_CHECK_MS if blocked_on == self._blocked_on else 0
        self._blocked_on = blocked_on
        if blocked_on and self._blocked_ms >= (_BLOCKED_DURING_STALL_MS if stalled else timeout_ms):
            log.error(
                "client disconnected because the venue is stalled", session=session.name, blocked_on=blocked_on[0]
            )
            self.abort()

    # --- backpressure

    def check_in_flight(self) -> None:
        """Pause reading at `in_flight_orders` unanswered requests, to bound the queue of a lagging matcher."""
        session = self._session
        if session is None:
            return
        if session.in_flight >= self._acceptor.in_flight_orders:
            self.pause_reading("in_flight_orders")
        elif self._pause_reasons and session.in_flight * 2 <= self._acceptor.in_flight_orders:
            self.resume_reading("in_flight_orders")

    def pause_reading(self, reason: str) -> None:
        """Stop reading the socket until `resume_reading` is called with the same reason."""
        if not self._pause_reasons and self.transport is not None and not self.transport.is_closing():
            self.transport.pause_reading()
        self._pause_reasons.add(reason)
        if reason in _BACKLOG_PAUSE_REASONS:
            self._note_backlog(instant())

    def resume_reading(self, reason: str) -> None:
        """Clear one pause reason, and resume reading if none remains."""
        if reason not in self._pause_reasons:
            return
        self._pause_reasons.discard(reason)
        if not self._pause_reasons and self.transport is not None and not self.transport.is_closing():
            self.transport.resume_reading()

    def pause_writing(self) -> None:
        """Suspend live reports and reading, because the write buffer has reached `outbound_bytes`.

        Reading must stop too: unlike reports, session-level replies would accumulate in memory.
        """
        self._writable.clear()
        session = self._session
        if session is not None:
            log.warning("client reads too slowly", session=session.name, limit="outbound_bytes")
            self._acceptor.get_dispatcher(session).suspend(session)
            self.pause_reading("outbound_bytes")

    def resume_writing(self) -> None:
        self._writable.set()
        session = self._session
        if session is not None:
            self.resume_reading("outbound_bytes")
            if not session.live:
                self.serve()

    async def drained(self) -> None:
        """Wait until the journal and the socket can accept more output."""
        if self._unjournalled_bytes >= min(_JOURNAL_WINDOW_BYTES, self._acceptor.limits.outbound_bytes // 2):
            await self._journalled.wait()
        await self._writable.wait()
        if self._owned is not None and self._is_journal_lagging(self._owned):
            await self._owned.journal_writer.drain()
        self.resume_reading("unsettled_seq_nums")

    # --- output

    def flush(self) -> None:
        """Journal the used sequence numbers, and send the session's output once those records are sequenced."""
        owned = self._owned
        if owned is None or self.transport is None:
            return
        fix = owned.fix
        data = fix.data_to_send()
        self._journal(owned)
        if owned.connection_state is not None and owned.connection_state.is_canceled:
            # A partition considered this gateway dead and canceled the orders. Disconnect so that the others do too.
            self.abort()
            return
        if data:
            self._unjournalled.append((owned.journal_writer.next, data))
            self._unjournalled_bytes += len(data)
            self._journalled.clear()
            if self._unjournalled_bytes > self._acceptor.limits.outbound_bytes:
                self.pause_reading("journal")  # or replies would accumulate while the journal lags
        session = self._session
        if session is not None and session.live and self._is_journal_lagging(owned):
            self._acceptor.get_dispatcher(session).suspend(session)
            self.serve()
        if fix.established and owned.unsettled_seq_nums * 5 > self._acceptor.limits.unsettled_seq_nums * 4:
            self.pause_reading("unsettled_seq_nums")  # each reply consumes a MsgSeqNum; heartbeats continue
        if fix.close_expected:
            self._pending_close_reason = fix.close_reason
        else:
            deadline = owned.next_deadline
            if deadline is not None:
                self._set_timer(deadline)
        self._write_journalled()

    def _is_journal_lagging(self, owned: OwnedSession) -> bool:
        """Return whether reports must wait for the journal, because a failover skips only `unsettled_seq_nums`.

        Half of that margin is reserved for reports in progress and for other messages: mostly replies to the client,
        and the rest for heartbeats.
        """
        return owned.unsettled_seq_nums * 2 > self._acceptor.limits.unsettled_seq_nums

    def _journal(self, owned: OwnedSession) -> None:
        payloads = owned.journal_used_numbers(self._acceptor.feed_names)
        if payloads:
            owned.journal_writer.stage(payloads)

    def _write_journalled(self) -> None:
        """Send the output whose journal records are sequenced. Complete a pending close once all of it is sent."""
        owned, waiting = self._owned, self._unjournalled
        if owned is None or self._reset_unsettled:
            return
        appended = owned.journal_writer.appended
        ready = []
        while waiting and waiting[0][0] <= appended:
            ready.append(waiting.popleft()[1])
        if ready:
            self._write(ready[0] if len(ready) == 1 else b"".join(ready))
        if not waiting:
            self._unjournalled_bytes = 0
            self._journalled.set()
            self.resume_reading("journal")
            if self._pending_close_reason is not None:
                self._close(self._pending_close_reason)

    def _write(self, data: bytes) -> None:
        if data and self.transport is not None:
            self.transport.write(data)

    def log_out(self, reason: Reason, end: ConnectionEnd) -> None:
        """Send a Logout if the session is established, otherwise close. `end` determines cancel on disconnect."""
        self._end = end
        session, owned = self._session, self._owned
        if session is None or owned is None or not owned.fix.established:
            self._close("logged out by the venue")
            return
        self._acceptor.get_dispatcher(session).suspend(session)
        owned.fix.logout(reason, instant())
        self.flush()

    def _close(self, reason: str) -> None:
        """Half-close the socket and discard further input, so that the final messages reach the peer."""
        transport = self.transport
        if transport is None or transport.is_closing() or (self._closing and self._pending_close_reason is None):
            return
        self._pending_close_reason = None
        self._start_closing(reason)
        if self._pause_reasons:
            self._pause_reasons.clear()
            transport.resume_reading()
        if not transport.can_write_eof():  # TLS has no half-close; close() sends buffered output first
            transport.close()
            return
        with suppress(OSError):  # the peer may already have reset the connection
            transport.write_eof()

    def _start_closing(self, reason: str) -> None:
        self._closing = True
        self._detach(reason)
        self._start_linger_timer()

    def _start_linger_timer(self) -> None:
        if self.transport is not None and self._linger_timer is None:
            self._linger_timer = self._loop.call_later(LINGER_S, self.transport.abort)

    def _detach(self, reason: str) -> None:
        """Cancel this connection's timer and task, and release its session. Later reports become backlog."""
        self._stop_timer()
        if self._work is not None:
            self._work.cancel()
            self._work = None
        session, self._session = self._session, None
        self._owned = None
        if session is not None:
            self._acceptor.detach(session, self._end or ConnectionEnd.LOST)
            log.info("disconnected", session=session.name, reason=reason)

    # --- timers

    def _set_timer(self, deadline: int) -> None:
        """Arm the connection's timer unless it already fires earlier. Most messages only postpone the deadline."""
        if self._timer is not None:
            if self._timer_due <= deadline:
                return
            self._timer.cancel()
        self._timer_due = deadline
        delay = max(0, deadline - time.monotonic_ns()) / 1_000_000_000
        self._timer = self._loop.call_later(delay, self._on_time)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_time(self) -> None:
        self._timer = None
        if self._closing:
            return
        late_ns = time.monotonic_ns() - self._timer_due
        if late_ns > _LATE_NS:
            # The gateway itself was suspended. Read the waiting input before timing out the peer.
            self._set_timer(time.monotonic_ns() + _READ_FIRST_NS)
            return
        try:
            self._handle_deadlines(instant())
        except Exception as error:
            self.failed(error)

    def _handle_deadlines(self, now: Instant) -> None:
        session, owned = self._session, self._owned
        if session is not None and owned is not None:
            if (
                self._pause_reasons and "outbound_bytes" not in self._pause_reasons
            ):  # a client that does not read may be gone
                owned.fix.restart_inbound_timer(now)
            owned.send_partial_responses(now)
            self._handle_events(session, owned, owned.fix.on_time(now), now)
            self.flush()
            return
        if self._work is not None:  # the Logon is still being processed
            reason = GatewayRejectReason.LOGON_NOT_SERVED.format(self._acceptor.limits.logon_timeout_s)
            self._reject_logon(self._logon_session_name, reason)
            return
        self._unidentified.on_time(now)
        if self._unidentified.close_reason is not None:
            self._reject_logon(None, self._unidentified.close_reason)
        else:
            self._set_timer(self._unidentified.next_deadline)


def _log_reject(session: str, rejected: MessageRejected) -> None:
    """Log a Reject(3) with the tag at fault and its value, also where the Reject has no RefTagID(371)."""
    fields = rejected.fields
    implied_tags = {
        SessionRejectReason.COMP_ID_PROBLEM.reason: b"56" if fields.get(b"49") == session.encode() else b"49",
        SessionRejectReason.SENDING_TIME_ACCURACY.reason: b"52",
        SessionRejectReason.INVALID_MSG_TYPE.reason: b"35",
        SessionRejectReason.VALUE_INCORRECT.reason: b"36",  # only a SequenceReset gets this reason without a tag
    }
    tag = rejected.tag or implied_tags.get(rejected.reason, b"")
    log.warning(
        "message rejected",
        session=session,
        msg_seq_num=rejected.msg_seq_num,
        msg_type=printable_value(fields, b"35"),
        tag=int(tag) if tag else None,
        value=printable_value(fields, tag),
        reason=rejected.text,
    )


def _printable_comp_id(comp_id: bytes) -> str:
    """Truncate and escape an untrusted CompID for the log and status."""
    return ascii(comp_id[:64].decode("latin-1"))[1:-1]

"""One socket in front of a FIX session.

The protocol decides nothing: bytes go to the session core, orders are handed to their streams once per read, not once
per message, and what the session has rendered goes out in one write, once the journal has what its numbers stand for
(architecture, sessions: journal).

A session belongs to one connection at a time, from the Logon that holds until either side closes. Whatever a connection
still does after that reaches no session: its work is cancelled with it.
"""

from __future__ import annotations

import asyncio
import socket
import time
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, cast

from exchange.records.positions import Nanoseconds
from exchange.streams.local.client import ClaimRejectedError
from exchange.telemetry.log import logger
from exchange.telemetry.reasons import kind_and_reason, place_of, reason_of
from gateway.clock import instant
from gateway.fix.codec.fields import parse_timestamp, printable_value
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.tags import NEW_ORDER_SINGLE, NEW_PASSWORD, ORDER_MASS_STATUS_REQUEST
from gateway.fix.instant import NANOSECONDS_PER_SECOND, Instant
from gateway.fix.reject_reasons import LOGOUT_REQUIRED, SessionRejectReason, code_of
from gateway.fix.session.events import (
    Event,
    ExpectedNumberMoved,
    LoggedOn,
    LoggedOut,
    LogonReceived,
    MessageRejected,
    RejectReceived,
    ResendRequested,
    ResetReceived,
)
from gateway.fix.session.unidentified_connection import UnidentifiedConnection
from gateway.order_entry.admission import Record, admit
from gateway.order_entry.converter import APPLICATION_TYPES, MASS_REQUEST_TYPES, SessionReject
from gateway.reports.stall_detector import StallDetector
from gateway.sessions.allowed_versions import version_fault
from gateway.sessions.connection_state import ConnectionEnd
from gateway.sessions.context import OwnedSession, SessionContext
from gateway.sessions.credentials import NotCheckedError, may_come_from

if TYPE_CHECKING:
    from gateway.transport.acceptor import Acceptor

LINGER_S = 2.0
"""How long a peer may take to read what we said before we closed."""
STALL_CHECK_MS = 250
"""The interval between calls of FixConnection.check_stalls."""
_BLOCKED_DURING_STALL_MS = 500
"""How long a connection may stay blocked while a partition is stalled."""
_BACKLOG_HOLDS = frozenset(("credentials", "outbound_bytes"))
"""Reasons for not reading a socket that can outlast a stall without a disconnect."""
_LATE_NS = 500_000_000
_READ_FIRST_NS = 5_000_000
log = logger()


class FixConnection(asyncio.Protocol):
    """One accepted socket: nobody's until its Logon holds, then its session's until either side closes."""

    def __init__(self, acceptor: Acceptor) -> None:
        self._acceptor = acceptor
        self._loop = asyncio.get_running_loop()
        self.transport: asyncio.Transport | None = None
        self.tls_socket: socket.socket | None = None
        """Set on a TLS port, where a connection is admitted before it has a transport."""
        self._unidentified = UnidentifiedConnection(acceptor.limits, instant())
        self.address = ""
        self._named: str | None = None
        """The session whose Logon is being checked."""
        self._session: SessionContext | None = None
        self._owned: OwnedSession | None = None
        self._unjournalled: deque[tuple[int, bytes]] = deque()
        self._last_words: str | None = None
        self._end: ConnectionEnd | None = None
        self._work: asyncio.Task[None] | None = None
        self._held: set[str] = set()
        self._writable = asyncio.Event()
        self._writable.set()
        self._unjournalled_bytes = 0
        self._journalled = asyncio.Event()
        self._journalled.set()
        self._reset_unsettled = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due = 0
        self._cut_off: asyncio.TimerHandle | None = None
        self._closing = False
        self._announced_stalls: list[str] = []
        self._blocked_on: tuple[str, int] | None = None
        self._blocked_ms = 0
        self._backlog_since: int | None = None
        """When input began to wait in the socket or behind a sequence gap, in monotonic nanoseconds."""
        self._had_backlog = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.set_write_buffer_limits(high=self._acceptor.limits.outbound_bytes)
        if self.tls_socket is not None or self._acceptor.admit(self, transport):
            self._set_timer(self._unidentified.next_deadline)

    def connection_lost(self, error: Exception | None) -> None:
        self.transport = None
        self._let_go("by peer" if error is None else reason_of(error))
        if self._cut_off is not None:
            self._cut_off.cancel()
        self._acceptor.disconnected(self)

    def eof_received(self) -> bool:
        # The transport closes itself once what was written is out; a peer that does not read it is cut off.
        if self._unjournalled:
            self._last_words = self._last_words or "by peer"
            self._closing = True
            self._cut_off_soon()
            return self.transport is not None and self.transport.can_write_eof()  # TLS ends both ways at once
        self._stop_listening("by peer")
        return False

    def failed(self, error: BaseException) -> None:
        """Something of ours went wrong in this connection's work: end it, and no other."""
        # Not its repr: that of some errors has the whole message, and a Logon has a password.
        reason, place = kind_and_reason(error), place_of(error)
        log.error("connection work failed", session=self._session and self._session.name, reason=reason, place=place)
        self.abort()

    def abort(self) -> None:
        """End the connection with whatever is unsent."""
        self._closing = True
        self._let_go("aborted")
        if self.transport is not None:
            self.transport.abort()
        elif self.tls_socket is not None:
            with suppress(OSError):  # already closed
                self.tls_socket.shutdown(socket.SHUT_RDWR)

    # --- until somebody has logged on

    def _first_bytes(self, data: bytes, now: Instant) -> None:
        logon = self._unidentified.receive(data, now)
        if logon is None:
            if self._unidentified.close_expected:
                self._reject_logon(None, self._unidentified.close_reason)
            return
        session = self._acceptor.sessions.get(logon.sender_comp_id.decode("ascii", "replace"))
        if session is None:
            self._reject_logon(
                None, SessionRejectReason.UNKNOWN_SENDER_COMP_ID.text(detail=_shown(logon.sender_comp_id))
            )
        elif logon.target_comp_id.decode("ascii", "replace") != self._acceptor.comp_id:
            self._reject_logon(
                session.name, SessionRejectReason.WRONG_TARGET_COMP_ID.text(detail=_shown(logon.target_comp_id))
            )
        elif not may_come_from(self.address, session.entry.options.addresses):
            self._reject_logon(session.name, SessionRejectReason.WRONG_ADDRESS.text(detail=self.address))
        elif session.connection is not None:
            self._reject_second(session)
        else:
            # It is read until it says more: else nobody would see a client leave that gives up waiting.
            if self._unidentified.framing.unread_bytes:
                self.hold("credentials")
            self._work = self._acceptor.run(self, self._check_logon(session, logon))

    def _reject_logon(self, session: str | None, reason: str) -> None:
        self._acceptor.logon_rejected(session, reason)
        self._close(reason)

    def _reject_second(self, session: SessionContext) -> None:
        # A message to the newcomer would use a number of the live session (FIX session test case 1S): close.
        self._reject_logon(session.name, SessionRejectReason.ALREADY_LOGGED_ON.text())
        if session.connection is not None:
            session.connection.probe()

    def probe(self) -> None:
        """Somebody else wants the session, here or at another gateway: is its client still there?"""
        if self._owned is not None:
            self._owned.fix.probe(instant())
            self.write_out()

    async def _check_logon(self, session: SessionContext, logon: LogonReceived) -> None:
        """Nothing of the session changes, nor is it taken over, before the credentials hold."""
        self._named = session.name
        try:
            fault = await self._authenticate(session, logon)
        except NotCheckedError as error:
            self._reject_logon(session.name, error.reject_reason.text())
            return
        if self._acceptor.sessions.get(session.name) is not session:
            # Removed meanwhile, or added again with another password.
            self._reject_logon(
                None, SessionRejectReason.UNKNOWN_SENDER_COMP_ID.text(detail=_shown(logon.sender_comp_id))
            )
        elif session.connection is not None:
            self._reject_second(session)
        elif fault:
            self._acceptor.logon_rejected(session.name, SessionRejectReason.LOGON_REJECTED.text(detail=fault))
            # A Logout costs the session a MsgSeqNum and journal records, so only the first failure gets one.
            if not session.authentication_failed:
                session.authentication_failed = True
                await self._reject_by_logout(session, logon, SessionRejectReason.LOGON_REJECTED.text())
            self._close(SessionRejectReason.LOGON_REJECTED.text())
        elif reject_reason := self._rejection_of(session, logon):
            await self._reject_by_logout(session, logon, reject_reason)
            self._reject_logon(session.name, reject_reason)
        else:
            await self._take_over(session, logon)

    def _rejection_of(self, session: SessionContext, logon: LogonReceived) -> str:
        """Why a Logon is not taken though its credentials hold, before the session is looked at; empty: it is."""
        if session.throttle is not None and (left_s := session.throttle.ban_left_s(instant().monotonic)):
            return SessionRejectReason.BANNED_FOR_BREACHES.text(left_s)
        if NEW_PASSWORD not in logon.fields:
            return ""
        if not session.entry.options.password_change:
            return SessionRejectReason.PASSWORD_CHANGE_NOT_ALLOWED.text()
        fewest = self._acceptor.credentials.limits.new_password_bytes
        return SessionRejectReason.PASSWORD_TOO_SHORT.text(fewest) if len(logon.fields[NEW_PASSWORD]) < fewest else ""

    async def _authenticate(self, session: SessionContext, logon: LogonReceived) -> str:
        """Return what is wrong with the credentials, or an empty string. The logon timeout pauses during hashing."""
        self._begin_answer()
        while True:
            entry = session.entry
            check, present = self._acceptor.credentials, await self._acceptor.passwords.present(entry)
            fault = await check.find_fault(present, logon.username, logon.password, self.address, self._stop_timer)
            self._begin_answer()
            if session.entry == entry:  # otherwise a reload may have changed the password during the check
                return fault

    def _begin_answer(self) -> None:
        self._stop_timer()
        self._set_timer(instant().monotonic + self._acceptor.limits.logon_timeout_s * NANOSECONDS_PER_SECOND)

    async def _reject_by_logout(self, session: SessionContext, logon: LogonReceived, reject_reason: str) -> None:
        """Say so under a number of the session, without keeping its own client out; if that is here, to nobody."""
        async with session.turn:
            if session.connection is None:
                with suppress(ClaimRejectedError):  # it is at another gateway
                    owned = await self._acceptor.take_over(session, logon.begin_string.decode(), is_wanted=False)
                    try:
                        owned.fix.connect(self._unidentified, logon, instant())
                        await self._say_rejection(session, owned, reject_reason)
                    finally:
                        self._acceptor.give_up(session, ConnectionEnd.LOST)

    async def _take_over(self, session: SessionContext, logon: LogonReceived) -> None:
        session.connection = self  # from here on a second logon finds somebody
        self._session = session
        self._acceptor.pending.discard(self)
        try:
            async with session.turn:
                owned = await self._acceptor.take_over(session, logon.begin_string.decode())
        except ClaimRejectedError:
            self._reject_second(session)
            return
        owned.journal_writer.on_lost = self._taken_away
        owned.journal_writer.on_wanted = self.probe
        reject_reason = version_fault(session.entry.options, owned.journal.standing, logon)
        reject_reason = reject_reason or owned.fix.fault_of(logon, instant())
        if not reject_reason:  # a rejected Logon is no presence, whose end would cost orders
            await self._change_password(session, logon)
            dispatcher = self._acceptor.dispatchers[session.user_partition]
            await self._acceptor.presences.begin(session, owned, logon.fields, dispatcher)
        now = instant()
        owned.fix.connect(self._unidentified, logon, now)
        if reject_reason:
            await self._say_rejection(session, owned, reject_reason)
            self._reject_logon(session.name, reject_reason)
            return
        session.authentication_failed = False
        events = owned.fix.accept_logon(now)
        owned.journal.standing.wire_format = owned.fix.wire_format
        self._journal(owned)
        # What the answer rests on must outlive every crash: another gateway may answer the next Logon.
        await self._acceptor.journal_client.settled(owned.journal_writer)
        self._owned = owned
        owned.journal_writer.on_appended = self._write_journalled
        now = instant()
        self._act(session, owned, events, now)
        # Orders behind the Logon are taken only now: the journal's mark must not pass what is not published.
        self._receive(session, owned, b"", now)
        self.write_out()
        self.release("credentials")

    async def _change_password(self, session: SessionContext, logon: LogonReceived) -> None:
        """Give the session the NewPassword(925) of its Logon, if there is one.

        It holds before the Logon is answered: who is not answered tries the new one first.
        """
        if NEW_PASSWORD in logon.fields:
            self._stop_timer()
            password_hash = await self._acceptor.credentials.hashed(logon.fields[NEW_PASSWORD])
            self._begin_answer()
            await self._acceptor.passwords.change(session.entry, password_hash)
            log.info("password changed", session=session.name)

    async def _say_rejection(self, session: SessionContext, owned: OwnedSession, reject_reason: str) -> None:
        """Its number must outlive every crash: shown twice it would lock a stock client out.

        A client with unacknowledged reports may count the Logout in place of one, unless it resets its sequence
        numbers. It gets a Logout only for LOGOUT_REQUIRED codes, and those reports are then sent again.
        """
        is_owed = self._acceptor.is_owed(session, owned)
        requires_logout = code_of(reject_reason) in LOGOUT_REQUIRED
        if is_owed and not requires_logout and not owned.fix.logon_requests_reset:
            return
        owned.fix.reject_logon(reject_reason, instant())
        self._journal(owned)
        if is_owed and requires_logout:
            self._acceptor.journal_client.stage(owned.journal_writer, [owned.journal.owe_again()])
        await self._acceptor.journal_client.settled(owned.journal_writer)
        self._write(owned.fix.data_to_send())

    async def _begin_again(self, session: SessionContext, owned: OwnedSession) -> None:
        """Answer a Logon that resets the numbers in mid-session.

        Behind a reset nobody looks for what came before it. So that is settled first, in every partition: else a mass
        cancel could stay half done (architecture, sessions). And as for any Logon, whoever answers the next one must
        know of this one.
        """
        for writer in tuple(owned.orders.values()):
            await self._acceptor.clients[writer.partition].finished(writer)
        if self._owned is not owned:
            return
        self._reset_unsettled = True
        now = instant()
        self._act(session, owned, owned.fix.accept_logon(now), now)
        self.write_out()
        await self._acceptor.journal_client.finished(owned.journal_writer)
        self._reset_unsettled = False
        if self._owned is owned:
            # Orders behind it are taken only now: they are of a numbering that the journal might have lost.
            self._receive(session, owned, b"", instant())
            self.write_out()
            self.release("reset")

    def _taken_away(self) -> None:
        """Another gateway has the session: nothing that this one says of it counts any more."""
        log.warning("session taken over by another gateway", session=self._session and self._session.name)
        self.abort()

    # --- bytes in

    def data_received(self, data: bytes) -> None:
        if self._closing:
            return
        now = instant()
        session, owned = self._session, self._owned
        try:
            if session is not None and owned is not None:
                self._receive(session, owned, data, now)
                self.write_out()
            elif self._work is None:
                self._first_bytes(data, now)
            else:
                self._unidentified.framing.receive(data)
                self.hold("credentials")
        except Exception as error:
            self.failed(error)

    def _receive(self, session: SessionContext, owned: OwnedSession, data: bytes, now: Instant) -> None:
        owned.acting_from = owned.fix.next_in
        self._act(session, owned, owned.fix.receive(data, now), now)
        owned.acting_from = None
        if owned.fix.has_inbound_gap:
            self._note_backlog(now)

    def _act(self, session: SessionContext, owned: OwnedSession, events: list[Event], now: Instant) -> None:
        convert, home = self._acceptor.order_entry.convert, session.entry.home_partition
        stalled = self._stalls(session).stalled_partitions(now.monotonic, self._backlog_since)
        default_account, is_unrestricted = session.default_account, session.throttle is None and not stalled
        staged: dict[str, tuple[ApplicationMessage, list[bytes]]] = {}
        for event in events:
            if not isinstance(event, ApplicationMessage):
                self._session_event(session, owned, event)
                continue
            if owned.sequenced and event.msg_seq_num in owned.sequenced:
                continue  # asked before any check of ours, which might be judged differently by now
            if default_account is not None and event.msg_type == NEW_ORDER_SINGLE:
                event.fields.setdefault(b"1", default_account)
            outcome: tuple[str | tuple[str, ...], bytes] | SessionReject
            if is_unrestricted and type(event) is ApplicationMessage and event.msg_type in APPLICATION_TYPES:
                outcome = convert(home, event)
            else:
                outcome = self._admit(session, owned, event, now)
            if isinstance(outcome, SessionReject):
                self._reject(session, owned, event, outcome, now)
                continue
            targets, payload = outcome
            for partition in (targets,) if isinstance(targets, str) else targets:
                if partition in staged and staged[partition][0].session_epoch == event.session_epoch:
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
            or owned.mass_requests.being_listed(now.monotonic) < self._acceptor.limits.mass_status_requests
        )
        since = self._backlog_since
        if event.fields.get(b"43") == b"Y":  # it may have waited in the client's engine during a stall
            age = parse_timestamp(event.fields[b"52"]) - parse_timestamp(event.fields[b"122"])
            since = (since or now.monotonic) - age
        stalled = self._stalls(session).stalled_partitions(now.monotonic, since)
        outcome, too_much = admit(
            self._acceptor.order_entry, session, event, owned.fix.asked_until, now.monotonic, has_room, stalled
        )
        if event.msg_type in MASS_REQUEST_TYPES and not isinstance(outcome, SessionReject):
            owned.mass_requests.ask(outcome[1], now.monotonic)
        if too_much:
            self._end = ConnectionEnd.LOST
            owned.fix.logout(SessionRejectReason.TOO_MANY_BREACHES.text(self._acceptor.limits.throttle_breaches), now)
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
        self._acceptor.clients[partition].stage(writer, payloads, Nanoseconds(received))
        owned.published(first.session_epoch, first.msg_seq_num, writer)

    def _session_event(self, session: SessionContext, owned: OwnedSession, event: Event) -> None:
        name = session.name
        match event:
            case ResetReceived():
                self.hold("reset")
                self._acceptor.serving(session).suspend(session)
                self._acceptor.run(self, self._begin_again(session, owned))
            case LoggedOn():
                log.info("logged on", session=name, reset=event.reset, epoch=event.epoch)
                if event.reset:
                    owned.sequenced.clear()
                self._acceptor.serving(session).suspend(session)
                owned.orders_due = session.entry.options.orders_at_logon
                self.serve()
                self.check_in_flight()
            case LoggedOut():
                log.info("logged out", session=name, text=event.text.decode("ascii", "replace"))
                if self._end is None:
                    self._end = ConnectionEnd.LOGOUT
                self._acceptor.serving(session).suspend(session)
            case ResendRequested():
                log.info("resend requested", session=name, begin=event.begin, end=event.end)
                self._acceptor.serving(session).suspend(session)
                self.serve()
            case ExpectedNumberMoved():
                log.warning("expected number moved", session=name, previous=event.previous, expected=event.expected)
            case MessageRejected():
                _log_reject(name, event)
            case RejectReceived():
                text = event.fields.get(b"58", b"").decode("ascii", "replace")
                log.warning("reject received", session=name, msg_seq_num=event.msg_seq_num, text=text)

    def serve(self) -> None:
        """Have resends and what is owed sent beside the loop: by one task, which finds what is new by itself.

        The task that has just checked the logon is no obstacle: it ends with this turn of the loop.
        """
        session = self._session
        if session is not None and (self._work is None or self._work.done() or self._work is asyncio.current_task()):
            self._work = self._acceptor.run(self, self._acceptor.catching_up(session, self).run())

    def ask_for_orders(self) -> None:
        """Have the session's live orders listed, by every symbol partition: as a member could ask for it."""
        session, owned = self._session, self._owned
        if session is None or owned is None:
            return
        payload = owned.ask_for_orders(instant())
        for partition, writer in owned.orders.items():
            session.in_flight += 1
            self._acceptor.clients[partition].stage(writer, [payload])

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
        self._had_backlog = owned.fix.has_inbound_gap or not _BACKLOG_HOLDS.isdisjoint(self._held)
        detector = self._stalls(session)
        stalled = detector.stalled_partitions(now.monotonic, self._backlog_since)
        if stalled != self._announced_stalls:
            for partition in sorted(set(stalled) ^ set(self._announced_stalls)):
                owned.fix.send_transient(*detector.build_news(partition, partition in stalled), now)
            self._announced_stalls = stalled
            self.write_out()
        blocked_on = None
        if "in_flight_orders" in self._held:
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

    # --- holding the client back

    def check_in_flight(self) -> None:
        """Stop reading at `in_flight_orders` unanswered: a matcher that lags bounds the queue in front of it."""
        session = self._session
        if session is None:
            return
        if session.in_flight >= self._acceptor.in_flight_orders:
            self.hold("in_flight_orders")
        elif self._held and session.in_flight * 2 <= self._acceptor.in_flight_orders:
            self.release("in_flight_orders")

    def hold(self, reason: str) -> None:
        """Stop reading the client's socket for a reason."""
        if not self._held and self.transport is not None and not self.transport.is_closing():
            self.transport.pause_reading()
        self._held.add(reason)
        if reason in _BACKLOG_HOLDS:
            self._note_backlog(instant())

    def release(self, reason: str) -> None:
        """Go on reading, once no reason is left."""
        if reason not in self._held:
            return
        self._held.discard(reason)
        if not self._held and self.transport is not None and not self.transport.is_closing():
            self.transport.resume_reading()

    def pause_writing(self) -> None:
        """The client does not read: from `outbound_bytes` on it is owed what comes, and not read either.

        Its requests have answers that are no reports, and those are not owed but queue up.
        """
        self._writable.clear()
        session = self._session
        if session is not None:
            log.warning("client reads too slowly", session=session.name, limit="outbound_bytes")
            self._acceptor.serving(session).suspend(session)
            self.hold("outbound_bytes")

    def resume_writing(self) -> None:
        self._writable.set()
        session = self._session
        if session is not None:
            self.release("outbound_bytes")
            if not session.live:
                self.serve()

    async def drained(self) -> None:
        """Wait until the socket takes more."""
        await self._journalled.wait()
        await self._writable.wait()
        if self._owned is not None and self._outruns_disk(self._owned):
            await self._acceptor.journal_client.finished(self._owned.journal_writer)
        self.release("unsettled_numbers")

    # --- bytes out

    def write_out(self) -> None:
        """Journal what the session's numbers were used for, and send what it has rendered as soon as that is there."""
        owned = self._owned
        if owned is None or self.transport is None:
            return
        fix = owned.fix
        data = fix.data_to_send()
        self._journal(owned)
        if owned.presence is not None and owned.presence.is_void:
            # A partition took this gateway for dead, and has canceled: the others are to do the same.
            self.abort()
            return
        if data:
            self._unjournalled.append((owned.journal_writer.next, data))
            self._unjournalled_bytes += len(data)
            self._journalled.clear()
            if self._unjournalled_bytes > self._acceptor.limits.outbound_bytes:
                self.hold("journal")  # while it lags, a client that only asks would fill our memory
        session = self._session
        if session is not None and session.live and self._outruns_disk(owned):
            self._acceptor.serving(session).suspend(session)
            self.serve()
        if fix.established and owned.unsettled_numbers * 5 > self._acceptor.limits.unsettled_numbers * 4:
            self.hold("unsettled_numbers")  # whatever it asks for has an answer with a number; ours to time go on
        if fix.close_expected:
            self._last_words = fix.close_reason
        else:
            deadline = owned.next_deadline
            if deadline is not None:
                self._set_timer(deadline)
        self._write_journalled()

    def _outruns_disk(self, owned: OwnedSession) -> bool:
        """Whether reports must wait: whoever takes the session over skips no more than `unsettled_numbers`.

        Half of them are for what is on its way already, and for what is no report: most of these for the client's
        questions, the rest for our own heartbeats.
        """
        return owned.unsettled_numbers * 2 > self._acceptor.limits.unsettled_numbers

    def _journal(self, owned: OwnedSession) -> None:
        payloads = owned.use_numbers(self._acceptor.feed_names)
        if payloads:
            self._acceptor.journal_client.stage(owned.journal_writer, payloads)

    def _write_journalled(self) -> None:
        """Send what the journal accounts for by now; behind the last words the connection closes."""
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
            self.release("journal")
            if self._last_words is not None:
                self._close(self._last_words)

    def _write(self, data: bytes) -> None:
        if data and self.transport is not None:
            self.transport.write(data)

    def log_out(self, text: str, end: ConnectionEnd) -> None:
        """Say Logout if the session is established, else just close; `end` is what that is to its orders."""
        self._end = end
        session, owned = self._session, self._owned
        if session is None or owned is None or not owned.fix.established:
            self._close("logged out by us")
            return
        self._acceptor.serving(session).suspend(session)
        owned.fix.logout(text, instant())
        self.write_out()

    def _close(self, reason: str) -> None:
        """Half-close and drain, so that our last words arrive; what the peer still sends is not looked at."""
        transport = self.transport
        if transport is None or transport.is_closing() or (self._closing and self._last_words is None):
            return
        self._last_words = None
        self._stop_listening(reason)
        if self._held:
            self._held.clear()
            transport.resume_reading()
        if not transport.can_write_eof():  # TLS has no half-close: this says goodbye behind what was written
            transport.close()
            return
        with suppress(OSError):  # the peer may have reset the connection, and we not have heard of it yet
            transport.write_eof()

    def _stop_listening(self, reason: str) -> None:
        self._closing = True
        self._let_go(reason)
        self._cut_off_soon()

    def _cut_off_soon(self) -> None:
        if self.transport is not None and self._cut_off is None:
            self._cut_off = self._loop.call_later(LINGER_S, self.transport.abort)

    def _let_go(self, reason: str) -> None:
        """The session is free for another connection, and is owed what comes; nothing of ours touches it from here."""
        self._stop_timer()
        if self._work is not None:
            self._work.cancel()
            self._work = None
        session, self._session = self._session, None
        self._owned = None
        if session is not None:
            self._acceptor.leave(session, self._end or ConnectionEnd.LOST)
            log.info("disconnected", session=session.name, reason=reason)

    # --- time

    def _set_timer(self, deadline: int) -> None:
        """One timer per connection, moved only when it is due: deadlines mostly move away with every message."""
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
            # We were away ourselves: what the peer said meanwhile lies in the socket and is read first.
            self._set_timer(time.monotonic_ns() + _READ_FIRST_NS)
            return
        try:
            self._time_passed(instant())
        except Exception as error:
            self.failed(error)

    def _time_passed(self, now: Instant) -> None:
        session, owned = self._session, self._owned
        if session is not None and owned is not None:
            if self._held and "outbound_bytes" not in self._held:  # a client that does not read may be gone
                owned.fix.excuse_silence(now)
            owned.answer_in_part(now)
            self._act(session, owned, owned.fix.on_time(now), now)
            self.write_out()
            return
        if self._work is not None:  # the Logon is here
            reason = SessionRejectReason.LOGON_NOT_SERVED.text(self._acceptor.limits.logon_timeout_s)
            self._reject_logon(self._named, reason)
            return
        self._unidentified.on_time(now)
        if self._unidentified.close_expected:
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


def _shown(comp_id: bytes) -> str:
    """What a stranger calls itself, for the log and the status."""
    return ascii(comp_id[:64].decode("latin-1"))[1:-1]

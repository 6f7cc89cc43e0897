"""The application behind one port, and the life cycle of its sessions: acquisition, release, resets and removal."""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Protocol

from exchange.fairness.allowance import Allowance
from exchange.records.platform.epochs import RecordsLost
from exchange.records.trading.entities import Session
from exchange.runtime.tasks import log_failure, spawn
from exchange.runtime.times import SECOND_NS, Instant
from exchange.telemetry.log import logger
from exchange.telemetry.status import ClientEvent
from gateway.clock import instant
from gateway.fix.reject_reasons import Reason, SessionRejectReason
from gateway.messages.news import data_lost_news, reset_news
from gateway.messages.rejects import GatewayRejectReason
from gateway.sessions.acquirer import SessionAcquirer, SessionProfile
from gateway.sessions.context import SessionContext
from gateway.sessions.handler import ConnectionEnd, SessionHandler
from gateway.sessions.journal import LOSS_NOTICE, Resets
from gateway.sessions.owned_session import OwnedSession
from gateway.sessions.setting_changes import LogonChoices
from gateway.transport.fix_connection import FixConnection
from gateway.transport.held_input import PauseReason
from gateway.transport.intake import Intake

RESET_WAIT_S = 60
"""The longest time by which queued input or a resend in progress can postpone a session's sequence reset."""
log = logger()


class Application(Protocol):
    """The service on one port. The port provides logon, heartbeats, the journal, resends, resets and failover."""

    def profile(self, session: SessionContext) -> SessionProfile:
        """Return the message types and session rules that apply to a session."""

    def validate_logon(self, session: SessionContext, now: Instant) -> Reason | None:
        """Return the reason to reject an authenticated Logon, or None."""

    async def open_session(self, session: SessionContext, owned: OwnedSession) -> SessionHandler:
        """Recover the application's state for a session that is being acquired, and return its handler.

        The client is not logged on yet and may have failed authentication, so nothing may be sent.
        """


class SessionRegistry:
    """The sessions that may log on to `application`, by SenderCompID.

    - `resets_of` returns a session's latest resets.
    - `list_losses` returns every accepted data loss, with its symbol partition.
    - `prepare` opens the user partitions that a session needs. It is awaited before the session is acquired.
    - `is_prepared` returns whether those partitions are all open already.
    - `intake` is None for a port whose input causes no requests to a symbol partition.
    """

    def __init__(
        self,
        application: Application,
        acquirer: SessionAcquirer,
        resets_of: Callable[[Session], Resets],
        list_losses: Callable[[], list[tuple[str, RecordsLost]]],
        prepare: Callable[[SessionContext], Awaitable[None]],
        is_prepared: Callable[[SessionContext], bool],
        messages_per_s: int,
        intake: Intake | None,
    ) -> None:
        self.application = application
        self.sessions: dict[str, SessionContext] = {}
        self.events: Counter[ClientEvent] = Counter()
        """The events of all sessions, including removed ones."""
        self.is_prepared = is_prepared
        self._acquirer = acquirer
        self._prepare = prepare
        self._intake = intake
        self._resets_of = resets_of
        self._list_losses = list_losses
        self._allowances: defaultdict[str, Allowance] = defaultdict(partial(Allowance, messages_per_s))
        """Each participant's allowance. It outlasts connections, so that reconnecting does not refill it."""
        self._rejections: Counter[str] = Counter()
        """Reject counts by code, for released or removed sessions."""
        self._removed: dict[str, SessionContext] = {}
        """The sessions that were removed from the config, by name. Their journals may not have been released yet."""

    async def acquire(
        self,
        session: SessionContext,
        connection: FixConnection,
        begin_string: str,
        is_wanted: bool = True,
        preempts: bool = False,
    ) -> OwnedSession:
        """Acquire a session. `begin_string` is the FIX version of the client's Logon.

        Raises ClaimRejectedError if another gateway owns the session. With `preempts`, the session is instead taken
        from that gateway.

        Normally a claim makes the owning gateway probe its client, to see whether that client is still alive. Pass
        `is_wanted=False` to avoid this, if the session is needed only to reject a Logon.
        """
        await self._prepare(session)
        removed = self._removed.get(session.name)
        if removed is not None and removed.connection is not None:
            # An earlier session with this name was removed and logged out, but its client is still connected. Both
            # sessions use the same journal, so abort that connection to release it.
            removed.connection.abort()
        for former in (removed, session):
            if former is not None and former.releasing is not None:
                await asyncio.wait((former.releasing,))
        self._removed.pop(session.name, None)
        open_handler = partial(self.application.open_session, session)
        while True:
            profile, resets = self.application.profile(session), self._resets_of(session.entry)
            owned = session.owned = await self._acquirer.acquire(
                session.entry, profile, resets, connection, open_handler, begin_string, is_wanted, preempts
            )
            owned.event_counters = self.events, session.events
            if owned.journal.has_applied_resets(self._resets_of(session.entry)):
                return owned
            # A sequence reset has not been applied yet. Either the session had no owner when the reset was due, or the
            # owner died before journalling it. Release the session, which applies the reset, and then loop to acquire
            # it again.
            self.release(session)
            assert session.releasing is not None
            await asyncio.shield(session.releasing)

    def attach(self, session: SessionContext, connection: FixConnection, choices: LogonChoices) -> None:
        """Reserve a session for an authenticated connection. The session is released when the connection closes."""

        def detach() -> None:
            session.connection = None
            self.release(session)
            if session.pending is not None:
                session.update(*session.pending, session.password_hash)

        # When a client rejects a News(B), a task looks it up in the journal, to see whether it counts as a rejected
        # report. Cancel that task if it still runs for the previous connection. It shares a CPU budget with all
        # resends, so a client could otherwise take more of that budget by reconnecting.
        if session.classifying is not None:
            session.classifying.cancel()
            session.classifying = None
        session.connection, session.choices, session.is_barred = connection, choices, False
        participant = session.entry.participant
        connection.bind(session.name, participant, self._allowances[participant], self._intake, detach)

    def follow_settings(self, session: SessionContext) -> None:
        """Make a session's connection follow its current `entry`."""
        if session.owned is not None and not session.is_barred:
            session.owned.fix.accept_types(self.application.profile(session).accepted_types)
            session.owned.handler.on_settings_changed()

    def release(self, session: SessionContext) -> None:
        """Start releasing the session, if this gateway owns it."""
        owned, session.owned = session.owned, None
        if owned is None:
            return
        owned.stop()
        session.classifying = owned.rejects.task or session.classifying
        session.last_numbers = owned.fix.next_in, owned.fix.next_out
        session.last_journal_end = owned.store.writer.next
        self._rejections.update(owned.fix.rejections)
        # Move the session's reject counts to the port's total. The method `rejections` can then skip this session while
        # it is idle.
        self._rejections.update(session.rejections)
        session.rejections.clear()
        releasing = self._acquirer.release(owned, self._resets_of(session.entry))
        session.releasing = spawn(releasing, log_failure)

    async def wait_released(self) -> None:
        """Wait for all releases in progress to finish."""
        sessions = (*self.sessions.values(), *self._removed.values())
        releasing = [session.releasing for session in sessions if session.releasing is not None]
        if releasing:
            await asyncio.wait(releasing)

    def reset_sessions(self) -> None:
        """Log out clients whose sequence reset is due. Their messages are processed until they disconnect.

        A disconnected session is reset when it is next acquired. A session that is logging on is left to a later call.
        Two more cases are postponed, for at most RESET_WAIT_S:

        - The session has queued input, which the client could not resend after the reset.
        - A resend to the client is in progress. An immediate reset would leave the client no time to acknowledge it.
        """
        now = instant().monotonic
        for session in self.sessions.values():
            owned = session.owned
            if owned is None or not owned.fix.established:
                continue
            resets = self._resets_of(session.entry)
            if owned.journal.has_applied_resets(resets):
                continue
            owned.reset_due_at = owned.reset_due_at or now
            held = owned.connection.held_input
            has_queue = held.since is not None or PauseReason.IN_FLIGHT_ORDERS in held.pause_reasons
            if not (has_queue or owned.fix.resending) or now - owned.reset_due_at >= RESET_WAIT_S * SECOND_NS:
                owned.announce_resets(resets)
                session.log_out(SessionRejectReason.SESSION_RESET.format(), ConnectionEnd.RESET)

    def announce_resets(self, next_reset: Callable[[Session], int], now: Instant) -> None:
        """Send one advance notice of each scheduled reset to sessions that have `reset_notice_s` set."""
        for session in self.sessions.values():
            notice_s, owned = session.entry.reset_notice_s, session.owned
            if not notice_s or owned is None or not owned.fix.established:
                continue
            reset = next_reset(session.entry)
            left_s = reset - now.wall // SECOND_NS
            if reset != session.announced_reset and 0 < left_s <= notice_s:
                session.announced_reset = reset
                owned.fix.send_transient(*reset_news(reset, left_s), now)
                owned.flush()

    def announce_losses(self, owned: OwnedSession, now: Instant) -> None:
        """After a Logon, send a News(B) that lists the accepted data losses of which the client has not been told."""
        state = owned.journal.state
        announced_end = state.applied_resets.get(LOSS_NOTICE, 0)
        losses = [(partition, loss) for partition, loss in self._list_losses() if loss.next_id >= announced_end]
        if losses and owned.fix.established:
            notice = {LOSS_NOTICE: max(loss.next_id for _, loss in losses)}
            owned.send_notice(data_lost_news(losses), partial(state.mark_resets_applied, notice), now)

    def remove_session(self, name: str) -> None:
        """Remove a session and log out its client."""
        session = self._removed[name] = self.sessions.pop(name)
        self._rejections.update(session.rejections)
        session.rejections.clear()
        session.bar(GatewayRejectReason.SESSION_REMOVED.format())
        log.info("session removed", session=name)

    def rejections(self) -> Counter[str]:
        """Return the counts of rejected messages, by code."""
        counted = self._rejections.copy()
        for session in self.sessions.values():
            if session.rejections:
                counted.update(session.rejections)
            if session.owned is not None:
                counted.update(session.owned.fix.rejections)
        return counted

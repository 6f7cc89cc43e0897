"""Handles a connection from its first byte until its Logon is accepted or rejected."""

import hmac
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from exchange.fairness.allowance import BULK_COST
from exchange.records.trading.entities import Session, find_token_name, name_token_session
from exchange.runtime.times import SECOND_NS, Instant, MonotonicNs
from exchange.streams.api import ClaimRejectedError
from exchange.telemetry.log import logger
from exchange.telemetry.status import RejectedLogon
from gateway.clock import instant
from gateway.fix.codec.fields import escape_value
from gateway.fix.dictionary.tags import BY_BEGIN_STRING, Tag
from gateway.fix.reject_reasons import Reason
from gateway.fix.session.events import LogonReceived
from gateway.fix.session.handshake import UnidentifiedConnection
from gateway.limits import GatewayLimits
from gateway.messages.dictionary.inbound import VENUE_DICTIONARIES
from gateway.messages.rejects import GatewayRejectReason
from gateway.sessions.context import SessionContext
from gateway.sessions.credentials import (
    Authenticator,
    NotCheckedError,
    Passwords,
    WrongCredentialsError,
    is_address_allowed,
)
from gateway.sessions.journal import JournalState
from gateway.sessions.ports.registry import SessionRegistry
from gateway.sessions.setting_changes import LogonChoices
from gateway.transport.acceptor import RejectedLogons
from gateway.transport.fix_connection import FixConnection
from gateway.transport.held_input import PauseReason
from gateway.transport.reject_history import RejectHistory

NEW_PASSWORD_BYTES = 8
"""Minimum length of NewPassword(925) in bytes. A Logon with a shorter one is rejected."""
log = logger()


class LogonPolicy(NamedTuple):
    """What a port must know of its venue to judge a Logon."""

    comp_id: str
    demo_password: bytes | None
    """The password to assume if a Logon has no Password(554). It is then verified like any other password."""
    has_play_money: bool
    """Whether no real money is at stake.

    This is inferred from the setting `accept_clock`, which only demos, games and sandboxes should have.
    """
    is_in_safe_mode: Callable[[], bool]
    find_other_port: Callable[[str], str | None]
    """Returns a description of the other port to which a SenderCompID belongs, or None if no other port has it."""

    def is_demo_logon(self, logon: LogonReceived) -> bool:
        """Return whether an authenticated Logon is for a demo.

        Three conditions must hold: the venue uses play money, the Logon uses the demo password, and it has no
        NewPassword(925). A Logon without Password(554) counts as using the demo password.
        """
        is_published = self.demo_password is not None and logon.password in (None, self.demo_password)
        return self.has_play_money and is_published and Tag.NEW_PASSWORD not in logon.fields


class LogonHandler:
    """Identifies and authenticates one client, acquires its session, and hands the connection over to that session."""

    _preempts = False
    """Whether a Logon takes its session from another gateway."""

    def __init__(
        self,
        connection: FixConnection,
        policy: LogonPolicy,
        registry: SessionRegistry,
        authenticator: Authenticator,
        passwords: Passwords,
        rejected: RejectedLogons,
        garbled: RejectHistory,
        limits: GatewayLimits,
    ) -> None:
        self._connection = connection
        self._policy = policy
        self._registry = registry
        self._authenticator = authenticator
        self._passwords = passwords
        self._rejected = rejected
        self._garbled = garbled
        self._timeout_s = limits.logon_timeout_s
        self._unidentified = UnidentifiedConnection(VENUE_DICTIONARIES, limits, instant())
        self._unidentified.framing.public_password = policy.demo_password
        self._session_name: str | None = None
        """The session whose Logon is being checked."""
        self._logon: LogonReceived | None = None
        """The Logon without its credentials, for the log."""
        self._paused_since: MonotonicNs | None = None
        """When input was paused, or None. Input is paused if more messages arrive while the Logon is checked."""

    def on_data(self, data: bytes, now: Instant) -> None:
        """See ConnectionHandler."""
        if self._session_name is not None:
            self._unidentified.framing.receive(data)
            self._pause_processing()
        elif (logon := self._unidentified.receive(data, now)) is not None:
            self._identify(logon)
        elif self._unidentified.close_reason is not None:
            self._reject(None, self._unidentified.close_reason)

    def on_time(self, now: Instant) -> None:
        """See ConnectionHandler."""
        if self._session_name is not None:
            self._reject(self._session_name, GatewayRejectReason.LOGON_NOT_SERVED.format(self._timeout_s))
            return
        self._unidentified.on_time(now)
        if self._unidentified.close_reason is not None:
            self._reject(None, self._unidentified.close_reason)
        else:
            self._connection.set_timer(self._unidentified.next_deadline)

    def on_writable(self, is_writable: bool) -> None:
        """Do nothing: this handler sends at most one message."""

    def on_eof(self) -> bool:
        """Abandon the Logon."""
        if self._logon is None:
            self._unidentified.on_eof()
            if self._unidentified.close_reason is not None:
                self._record_reject(None, self._unidentified.close_reason)
        return False

    def _pause_processing(self) -> None:
        if self._paused_since is None:
            self._paused_since = instant().monotonic
        self._connection.pause_processing(PauseReason.CREDENTIALS)

    # --- checks

    def _identify(self, logon: LogonReceived) -> None:
        session = self._registry.sessions.get(logon.sender_comp_id.decode("ascii", "replace"))
        self._logon = logon._replace(username=None, password=None, fields={})
        if session is not None and self._connection.message_log is not None:
            self._connection.message_log.session = session.name
        if session is None:
            self._reject_unknown(logon)
        else:
            self._screen(session, logon)

    def _screen(self, session: SessionContext, logon: LogonReceived) -> None:
        """Apply the checks that need no password, and then start the password check."""
        address = self._connection.address
        if find_token_name(session.name) is not None:
            self._reject(session.name, GatewayRejectReason.TOKEN_SESSION.format())
        elif logon.target_comp_id.decode("ascii", "replace") != self._policy.comp_id:
            detail = f"it is {escape_value(logon.target_comp_id)}, but must be {self._policy.comp_id}"
            self._reject(session.name, GatewayRejectReason.WRONG_TARGET_COMP_ID.format(detail=detail))
        elif not is_address_allowed(address, session.entry.addresses):
            self._reject(session.name, GatewayRejectReason.WRONG_ADDRESS.format(detail=address))
        else:
            self._start_check(session, logon)

    def _start_check(self, session: SessionContext, logon: LogonReceived) -> None:
        # Messages that follow the Logon must wait for the check, so pause the input if there are any. Do not pause
        # otherwise. A pause stops socket reads, and the gateway would not notice a client that disconnects during the
        # check.
        if self._unidentified.framing.unread_bytes:
            self._pause_processing()
        self._session_name = session.name
        self._connection.run(self._check(session, logon))

    async def _check(self, session: SessionContext, logon: LogonReceived) -> None:
        """Authenticate a Logon, then accept or reject it. The session is untouched until the check completes."""
        if session.connection is not None:
            if not session.is_client_leaving:
                self._reject_duplicate(session)
                return
            # The client has reconnected while its previous connection is still finishing. Wait for that connection to
            # close, instead of rejecting this Logon as a duplicate. The old connection may be waiting for the log to
            # store its last requests and the reply to its Logout.
            self._restart_timer()
            await session.connection.closing.wait()
        try:
            fault = await self._find_credentials_fault(session, logon)
        except NotCheckedError as error:
            self._reject(session.name, error.reject_reason.format())
            return
        if self._registry.sessions.get(session.name) is not session:
            # During the check, the session was removed, and perhaps added again with another password.
            self._reject_unknown(logon)
        elif session.connection is not None:
            self._reject_duplicate(session)
        elif not is_address_allowed(self._connection.address, session.entry.addresses):
            # The address was allowed before the check, but the operator has changed the list since.
            self._reject(session.name, GatewayRejectReason.WRONG_ADDRESS.format(detail=self._connection.address))
        elif fault is not None:
            await self._reject_credentials(session, logon, fault)
        elif reason := self._validate(session, logon):
            session.on_logon_rejected(instant().monotonic)
            await self._reject_by_logout(session, logon, reason)
            self._reject(session.name, reason)
        else:
            await self._accept(session, logon)

    async def _find_credentials_fault(self, session: SessionContext, logon: LogonReceived) -> str | None:
        """Return what is wrong with the credentials, or None.

        The logon timer is stopped while the password is hashed, and starts afresh afterwards.
        """
        self._restart_timer()
        password = self._policy.demo_password if logon.password is None else logon.password
        while True:
            operator_hash, connection = session.password_hash, self._connection
            current = await self._passwords.find_hash(session.entry, operator_hash)
            fault = None
            try:
                await self._authenticator.verify(
                    session.name, current, logon.username, password, connection.address, connection.stop_timer
                )
            except WrongCredentialsError as error:
                fault = str(error)
            self._restart_timer()
            # If the operator has changed the password during the check, loop and check against the new one.
            if session.password_hash == operator_hash:
                return fault

    def _validate(self, session: SessionContext, logon: LogonReceived) -> Reason | None:
        """Return the reason to reject an authenticated Logon, or None.

        The session must be enabled, the application must accept the Logon, and any NewPassword(925) must be allowed.
        """
        if session.disabled:
            return GatewayRejectReason.SESSION_DISABLED.format()
        reason = self._registry.application.validate_logon(session, instant())
        if reason is not None or Tag.NEW_PASSWORD not in logon.fields:
            return reason
        if not session.entry.password_change:
            return GatewayRejectReason.PASSWORD_CHANGE_NOT_ALLOWED.format()
        # Safe mode follows a restore, which may have brought back a stolen password. The thief must not be able to
        # replace it with a new one.
        if self._policy.is_in_safe_mode():
            return GatewayRejectReason.PASSWORD_CHANGE_IN_SAFE_MODE.format()
        if len(logon.fields[Tag.NEW_PASSWORD]) < NEW_PASSWORD_BYTES:
            return GatewayRejectReason.PASSWORD_TOO_SHORT.format(NEW_PASSWORD_BYTES)
        return None

    def _restart_timer(self) -> None:
        self._connection.stop_timer()
        self._connection.set_timer(instant().monotonic + self._timeout_s * SECOND_NS)

    # --- accepting

    async def _accept(self, session: SessionContext, logon: LogonReceived) -> None:
        connection = self._connection
        self._registry.attach(session, connection, LogonChoices.read(logon))  # a second Logon is now rejected
        if connection.message_log is not None:
            connection.message_log.authenticate(session.entry.purpose)
        # Rate-limit Logons, because each one writes journal records, even if it is then rejected.
        await connection.wait_for_allowance()
        connection.charge(BULK_COST)
        try:
            async with session.logon_lock:
                owned = await self._registry.acquire(
                    session, connection, logon.begin_string.decode(), preempts=self._preempts
                )
        except ClaimRejectedError:
            self._reject_duplicate(session)
            return
        # Give each step a full timeout. On a busy venue every step is slow, so together they could exceed one timeout.
        self._restart_timer()
        owned.watch_ownership(self._on_ownership_lost)
        reason = _validate_version(session.entry, owned.journal.state, logon)
        reason = reason or owned.fix.validate_logon(logon, instant())
        # Only a valid Logon may have effects, such as changing the password or the state of cancel on disconnect.
        if not reason:
            await self._change_password(session, logon)
            await owned.handler.prepare_logon(logon)
            self._restart_timer()
        now = instant()
        owned.fix.connect(self._unidentified, logon, now)
        if reason:
            session.on_logon_rejected(now.monotonic)
            await owned.reject_logon(reason)
            self._reject(session.name, reason)
            return
        session.authentication_failed = False
        self._unidentified.framing.on_garbled = partial(_record_garbled, self._garbled, session.name, connection.peer)
        if self._policy.is_demo_logon(logon):
            owned.fix.trust_logout()
        events = await owned.accept_logon(now)
        if self._paused_since is not None:
            owned.handler.on_input_delayed(self._paused_since)
        self._registry.follow_settings(session)  # they may have changed while the session was acquired
        owned.start(logon.msg_seq_num, events, instant())
        # Any News about lost data goes out ahead of the backlog. `start` has created the task that sends the backlog,
        # but that task has not run yet.
        self._registry.announce_losses(owned, instant())
        connection.resume_processing(PauseReason.CREDENTIALS)

    async def _change_password(self, session: SessionContext, logon: LogonReceived) -> None:
        """Apply the Logon's NewPassword(925), if present.

        The change takes effect before the reply, so a client that gets no reply should try the new password first.
        """
        if Tag.NEW_PASSWORD in logon.fields:
            self._connection.stop_timer()
            password_hash = await self._authenticator.hash_new_password(logon.fields[Tag.NEW_PASSWORD])
            self._restart_timer()
            await self._passwords.change(session.entry, session.password_hash, password_hash)
            log.info("password changed", session=session.name)

    def _on_ownership_lost(self) -> None:
        log.warning("session taken over by another gateway", session=self._session_name)
        self._connection.abort()

    # --- rejecting

    def _reject(self, session: str | None, reason: Reason) -> None:
        self._record_reject(session, reason)
        self._connection.close(reason.text)

    def _record_reject(self, name: str | None, reason: Reason) -> None:
        session = self._registry.sessions.get(name or "")
        numbers = (None, None) if session is None else session.numbers
        self._rejected.add(name, reason, self._connection.peer, self._logon, numbers)

    def _reject_unknown(self, logon: LogonReceived) -> None:
        """Close the connection without a reply.

        If the session exists on another port, the operator's log says so, but the client is not told.
        """
        name, detail = logon.sender_comp_id.decode("ascii", "replace"), escape_value(logon.sender_comp_id)
        if port := self._policy.find_other_port(name):
            self._reject(name, GatewayRejectReason.WRONG_PORT.format(detail=port))
            return
        if name == self._policy.comp_id:
            detail += " is the venue, and belongs in TargetCompID(56)"
        self._reject(None, GatewayRejectReason.UNKNOWN_SENDER_COMP_ID.format(detail=detail))

    async def _reject_credentials(self, session: SessionContext, logon: LogonReceived, fault: str) -> None:
        """Reject a Logon with invalid credentials.

        Only the operator sees `fault`. The client gets no detail, unless its Logon had no password at all.
        """
        missing = "Password(554) is missing" if logon.password is None else ""
        self._record_reject(session.name, GatewayRejectReason.LOGON_REJECTED.format(detail=missing or fault))
        reason = GatewayRejectReason.LOGON_REJECTED.format(detail=missing)
        # Send a Logout only for the first failure, because each Logout uses up a MsgSeqNum and writes journal records.
        # Send none if the gateway would first have to open a user partition for this session. An open user partition is
        # never closed, so an unauthenticated peer must not be able to open one.
        if not session.authentication_failed and self._registry.is_prepared(session):
            session.authentication_failed = True
            await self._reject_by_logout(session, logon, reason)
        self._connection.close(reason.text)

    def _reject_duplicate(self, session: SessionContext) -> None:
        # Send no reply, because it would use up a MsgSeqNum of the session that is logged on (FIX session test case
        # 1S).
        self._reject(session.name, GatewayRejectReason.ALREADY_LOGGED_ON.format())
        if session.owned is not None:
            session.owned.probe()

    async def _reject_by_logout(self, session: SessionContext, logon: LogonReceived, reason: Reason) -> None:
        """Reject a Logon by sending a Logout. The session is acquired just long enough to send it.

        The session is not reserved for this connection, so the real client can still log on. Nothing is sent if a
        client is already connected, or if another gateway owns the session.
        """
        async with session.logon_lock:
            if session.connection is None:
                with suppress(ClaimRejectedError):  # another gateway owns the session
                    begin_string = logon.begin_string.decode()
                    owned = await self._registry.acquire(session, self._connection, begin_string, is_wanted=False)
                    try:
                        owned.fix.connect(self._unidentified, logon, instant())
                        await owned.reject_logon(reason)
                    finally:
                        self._registry.release(session)


class HopLogonHandler(LogonHandler):
    """Accepts a monitor's Logon for a member token.

    The hop has already authenticated the monitor, and the connection's `address` is the monitor's name.

    That monitor is the only client of the token's session, and logs on again only after it has abandoned its previous
    connection. So a new Logon always takes the session over, from whichever gateway has it (decision 138).
    """

    _preempts = True

    def _screen(self, session: SessionContext, logon: LogonReceived) -> None:
        if session.name == name_token_session(find_token_name(session.name) or "", self._connection.address):
            self._start_check(session, logon)
        else:
            self._reject_unknown(logon)

    def _restart_timer(self) -> None:
        """Apply no logon timeout. The monitor detects a dead gateway itself, and a timeout would only cause a retry."""
        self._connection.stop_timer()

    async def _check(self, session: SessionContext, logon: LogonReceived) -> None:
        self._restart_timer()
        # The monitor sends the token's hash as the Logon's password. If the token has been replaced and the monitor
        # does not know yet, the hashes differ, and the Logon is rejected.
        if self._registry.sessions.get(session.name) is not session:
            self._reject_unknown(logon)
        elif not hmac.compare_digest(logon.password or b"", session.password_hash.encode()):
            self._reject(session.name, GatewayRejectReason.LOGON_REJECTED.format(detail="the token has changed"))
        elif reason := self._validate(session, logon):
            await self._reject_by_logout(session, logon, reason)
            self._reject(session.name, reason)
        else:
            if session.connection is not None:
                session.connection.abort()
            await self._accept(session, logon)


def _record_garbled(history: RejectHistory, session: str, peer: str, fault: str) -> None:
    now = instant()
    history.add(RejectedLogon(now.wall, session, fault, peer), now.monotonic)


def _validate_version(entry: Session, state: JournalState, logon: LogonReceived) -> Reason | None:
    """Return the reject reason if the Logon's FIX version is not allowed.

    Messages can be resent only in their original version, so a change of version needs a sequence reset.
    """
    version = BY_BEGIN_STRING[logon.begin_string.decode()]
    if entry.versions and version not in entry.versions:
        return GatewayRejectReason.VERSION_NOT_ALLOWED.format(version)
    current = state.wire_format.begin_string
    if current != version.begin_string and not (logon.reset_seq_num or state.is_fresh):
        return GatewayRejectReason.VERSION_CHANGED.format(BY_BEGIN_STRING[current])
    return None

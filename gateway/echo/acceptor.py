"""The order-entry port of an echo venue. Sessions, journal and resends work as usual, but nothing is traded.

It is for testing FIX engines and requires no password (docs/members/certification.md).
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

from exchange.hosting.process_config import SessionEntry
from exchange.records.platform.session_journal import StateChangeReason
from exchange.streams.api import ExclusivePublication
from gateway.echo.replies import SeenOrders, echo_reply
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.instant import Instant
from gateway.fix.session.events import Event
from gateway.sessions.acquirer import SessionAcquirer
from gateway.sessions.context import OwnedSession, SessionContext
from gateway.sessions.credentials import Authenticator, LogonLimits
from gateway.sessions.journal import JournalState
from gateway.transport.acceptor import Acceptor
from gateway.transport.fix_connection import FixConnection


class EchoSessionAcquirer(SessionAcquirer):
    """Acquires sessions without order streams. `shared` are the arguments of SessionAcquirer.

    Sessions in `reset_on_logon` have their sequence numbers reset at every Logon.
    """

    def __init__(self, *shared: Any, reset_on_logon: Collection[str]) -> None:
        super().__init__(*shared)
        self._reset_on_logon = reset_on_logon

    async def _claim_order_writers(
        self, entry: SessionEntry, fencing_token: int, partitions: Sequence[str]
    ) -> dict[str, ExclusivePublication]:
        return {}

    async def _recover_state(
        self, entry: SessionEntry, writer: ExclusivePublication, start_positions: Mapping[str, int]
    ) -> tuple[JournalState, StateChangeReason]:
        state, reason = await super()._recover_state(entry, writer, start_positions)
        if entry.comp_id not in self._reset_on_logon or not writer.next:
            return state, reason
        fresh = JournalState(state.sequence_index + 1, read=dict(start_positions), acked_read=dict(start_positions))
        fresh.acked_position, fresh.applied_resets = writer.next, state.applied_resets
        return fresh, StateChangeReason.RESET

    def _resets_on_logon(self, entry: SessionEntry) -> bool:
        return entry.comp_id in self._reset_on_logon


class _AllowAllAuthenticator(Authenticator):
    """Accepts any credentials: an echo venue has nothing to protect."""

    async def verify(
        self,
        entry: SessionEntry,
        username: bytes | None,
        password: bytes | None,
        address: str,
        queued: Callable[[], None],
    ) -> str:
        """See Authenticator."""
        return ""


class EchoAcceptor(Acceptor):
    """State shared by the connections of the echo port. `shared` are the arguments of Acceptor."""

    def __init__(self, *shared: Any) -> None:
        super().__init__(*shared)
        self.credentials = _AllowAllAuthenticator(
            self.limits.credential_checks, self.limits.credential_queue, LogonLimits()
        )
        self._seen: dict[str, SeenOrders] = {}

    def connection(self) -> FixConnection:
        """See Acceptor."""
        return EchoConnection(self)

    def seen(self, session: SessionContext) -> SeenOrders:
        """Return the orders that a session has sent, across connections."""
        return self._seen.setdefault(session.name, SeenOrders())


class EchoConnection(FixConnection):
    """A connection of an echo venue."""

    _acceptor: EchoAcceptor

    def _handle_events(self, session: SessionContext, owned: OwnedSession, events: list[Event], now: Instant) -> None:
        seen = self._acceptor.seen(session)
        for event in events:
            if not isinstance(event, ApplicationMessage):
                self._on_session_event(session, owned, event)
                continue
            self._acceptor.requests += 1
            body = echo_reply(event, seen)
            if body is not None:
                owned.fix.send_stored(event.msg_type, body, now)

"""The interface between a FIX port and the service behind it, such as order entry or drop copy."""

from typing import Protocol

from ordinal.gateway.fix.instant import Instant
from ordinal.gateway.fix.reject_reasons import Reason
from ordinal.gateway.sessions.acquirer import SessionProfile
from ordinal.gateway.sessions.context import SessionContext
from ordinal.gateway.sessions.handler import SessionHandler
from ordinal.gateway.sessions.owned_session import OwnedSession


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

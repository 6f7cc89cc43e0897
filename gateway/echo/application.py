"""The application on the order-entry port of an echo venue. Sessions work as usual, but nothing is traded.

It is for testing FIX engines and requires no password (docs/members/certification.md).
"""

from collections.abc import Collection, Sequence

from ordinal.gateway.echo.replies import ECHOED_TYPES, SeenOrders, echo_reply
from ordinal.gateway.fix.codec.messages import ApplicationMessage
from ordinal.gateway.fix.instant import Instant
from ordinal.gateway.fix.session.session import Session
from ordinal.gateway.sessions.acquirer import SessionProfile
from ordinal.gateway.sessions.context import SessionContext
from ordinal.gateway.sessions.handler import SessionHandler
from ordinal.gateway.sessions.owned_session import OwnedSession


class EchoApplication:
    """Sends messages back. The sessions in `reset_on_logon` have their sequence numbers reset at every Logon."""

    def __init__(self, reset_on_logon: Collection[str]) -> None:
        self._reset_on_logon = reset_on_logon
        self._seen: dict[str, SeenOrders] = {}

    def profile(self, session: SessionContext) -> SessionProfile:
        """See Application."""
        return SessionProfile(
            ECHOED_TYPES, requires_password=False, reset_on_logon=session.name in self._reset_on_logon
        )

    def validate_logon(self, session: SessionContext, now: Instant) -> None:
        """Accept every Logon."""

    async def open_session(self, session: SessionContext, owned: OwnedSession) -> SessionHandler:
        """See Application."""
        return EchoHandler(owned.fix, self._seen.setdefault(session.name, SeenOrders()))


class EchoHandler(SessionHandler):
    """Serves one echo session. `seen` holds its orders across connections."""

    def __init__(self, fix: Session, seen: SeenOrders) -> None:
        self._fix = fix
        self._seen = seen

    def on_messages(self, messages: Sequence[ApplicationMessage], now: Instant) -> None:
        for message in messages:
            body = echo_reply(message, self._seen)
            if body is not None:
                self._fix.send_stored(message.msg_type, body, now)

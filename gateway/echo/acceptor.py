"""The order-entry port of an echo venue: sessions, journal and resends are those of any venue, and nothing is traded.

Whoever tests a FIX engine needs no password there (docs/members/certification.md).
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

from exchange.hosting.process_config import SessionEntry
from exchange.records.platform.session_journal import StateChangeReason
from exchange.streams.local.stream_writer import OwnedWriter
from gateway.echo.replies import ECHOED_TYPES, SeenOrders, answer
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.wire_format import CANONICAL, WireFormat
from gateway.fix.instant import Instant
from gateway.fix.session.events import Event
from gateway.fix.session.session import Session
from gateway.sessions.acquirer import SessionAcquirer
from gateway.sessions.context import OwnedSession, SessionContext
from gateway.sessions.credentials import Authenticator, LogonLimits
from gateway.sessions.journal import JournalState
from gateway.transport.acceptor import Acceptor
from gateway.transport.fix_connection import FixConnection


class EchoSessionAcquirer(SessionAcquirer):
    """Takes sessions over that enter no orders: `shared` as for any Taker.

    The numbers of those in `reset_on_logon` begin again at each Logon.
    """

    def __init__(self, *shared: Any, reset_on_logon: Collection[str]) -> None:
        super().__init__(*shared)
        self._reset_on_logon = reset_on_logon

    async def _orders_of(
        self, entry: SessionEntry, fencing_token: int, partitions: Sequence[str]
    ) -> dict[str, OwnedWriter]:
        return {}

    async def _standing(
        self, entry: SessionEntry, writer: OwnedWriter, present: Mapping[str, int]
    ) -> tuple[JournalState, StateChangeReason]:
        standing, occasion = await super()._standing(entry, writer, present)
        if entry.comp_id not in self._reset_on_logon or not writer.next:
            return standing, occasion
        anew = JournalState(standing.session_epoch + 1, read=dict(present), proven_read=dict(present))
        anew.proven_place, anew.obeyed = writer.next, standing.obeyed
        return anew, StateChangeReason.RESET

    def _session_type(self, entry: SessionEntry) -> type[Session]:
        return _ExpectedReset if entry.comp_id in self._reset_on_logon else _EchoSession


class _EchoSession(Session):
    """What it sends back is of its peer's version already."""

    def _write_messages(self, first: int, messages: Sequence[tuple[bytes, bytes]], now: Instant) -> None:
        translation, self._translation = self._translation, None
        super()._write_messages(first, messages, now)
        self._translation = translation

    def send_again(
        self,
        generation: int,
        msg_seq_num: int,
        sending_time: int,
        msg_type: bytes,
        body: bytes,
        now: Instant,
        wire_format: WireFormat | None = None,
    ) -> bool:
        """See Session."""
        wire_format = CANONICAL if msg_type in ECHOED_TYPES else wire_format
        return super().send_again(generation, msg_seq_num, sending_time, msg_type, body, now, wire_format)


class _ExpectedReset(_EchoSession):
    """Its peer knows that both numberings begin again at a Logon, and need not be told."""

    @property
    def _is_unconfirmed(self) -> bool:
        return False


class _Anybody(Authenticator):
    """Lets everybody in: there is nothing to protect."""

    async def find_fault(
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
    """Everything that the connections of the port share: `shared` as for any Acceptor."""

    def __init__(self, *shared: Any) -> None:
        super().__init__(*shared)
        self.credentials = _Anybody(self.limits.credential_checks, self.limits.credential_queue, LogonLimits())
        self._seen: dict[str, SeenOrders] = {}

    def connection(self) -> FixConnection:
        """See Acceptor."""
        return EchoConnection(self)

    def seen(self, session: SessionContext) -> SeenOrders:
        """The orders of a session, over all its connections."""
        return self._seen.setdefault(session.name, SeenOrders())


class EchoConnection(FixConnection):
    """A connection of an echo venue."""

    _acceptor: EchoAcceptor

    def _act(self, session: SessionContext, owned: OwnedSession, events: list[Event], now: Instant) -> None:
        seen = self._acceptor.seen(session)
        for event in events:
            if not isinstance(event, ApplicationMessage):
                self._session_event(session, owned, event)
                continue
            self._acceptor.requests += 1
            body = answer(event, seen)
            if body is not None:
                owned.fix.send_stored(event.msg_type, body, now)

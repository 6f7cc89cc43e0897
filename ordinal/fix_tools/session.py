"""One connection of a FIX 4.4 session, for the tools, which keep no sequence numbers."""

import asyncio
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

from exchange.record_text import printable
from exchange.runtime.reasons import system_reason_of
from exchange.runtime.tasks import start_awaited
from gateway.fix.codec.fields import MICROSECOND_DECIMALS, Fields
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.data_dictionary import DataDictionary, GroupDefinition
from gateway.fix.session.events import Event, LoggedOn, LoggedOut, RejectReceived
from gateway.fix.session.settings import SessionSettings
from gateway.fix.session.state import SequenceState
from gateway.initiator import Initiator
from ordinal.api.addresses import is_loopback
from ordinal.errors import CheckFailedError, UnreachableError, UsageError
from ordinal.fix_tools.requests import Request, encode_request

_LOGOUT_TIMEOUT_S = 2
_STORED_MESSAGES = 1_000
"""Few are needed: each connection resets the sequence numbers, and TCP leaves no gaps within a connection."""
_SILENT_DISCONNECT_HELP = (
    "the venue closed the connection without a reply. Possible causes: unknown --session or --target, wrong password, "
    "session already logged on, wrong port, or missing --tls or --certificate",
    "for the exact reason, see the venue's log or run: ordinal status CONFIG",
)


@dataclass(frozen=True, slots=True)
class LogonSettings:
    """The venue's address and the logon credentials."""

    host: str
    port: int
    session: str
    target: str
    password: str
    tls: ssl.SSLContext | None = None


class ClientSession:
    """Sends messages, and passes every application message and Reject(3) to `on_message`.

    `application_types` restricts the accepted MsgTypes, and `groups` defines the repeating groups to parse.
    """

    def __init__(
        self,
        logon: LogonSettings,
        on_message: Callable[[Fields], Awaitable[None]],
        *,
        on_logon: Callable[[], None] = lambda: None,
        application_types: frozenset[bytes] | None = None,
        groups: Mapping[bytes, GroupDefinition] | None = None,
    ) -> None:
        self._logon = logon
        self._on_message = on_message
        self._on_logon = on_logon
        dictionary = DataDictionary(b"FIX.4.4", groups=groups or {})
        settings = SessionSettings(
            logon.session.encode(),
            logon.target.encode(),
            dictionary,
            application_types,
            time_decimals=MICROSECOND_DECIMALS,
        )
        self._initiator = Initiator(settings, self._on_events, stored_messages=_STORED_MESSAGES)
        self._changed = asyncio.Event()
        self._logout_text = ""
        self.has_logged_on = False
        self.ended = asyncio.Event()
        self.close_reason = ""
        """Once the session has ended: the text of the venue's Logout, or why this side closed the connection."""

    @asynccontextmanager
    async def open(self, heart_bt_int: int = 10, cancel_on_disconnect: bool = False) -> AsyncIterator[None]:
        """Log on with a sequence reset, and log out on exit. `cancel_on_disconnect` overrides the session's setting.

        Raises UnreachableError if the connection fails, and CheckFailedError if the Logon is rejected.
        """
        logon = self._logon
        try:
            await self._initiator.connect(logon.host, logon.port, logon.tls)
        except OSError as error:
            raise connection_error(logon.host, logon.port, error) from error
        running = start_awaited(self._run(heart_bt_int, b"8013=Y\x01" if cancel_on_disconnect else b""))
        try:
            await self.wait_until(lambda: self.has_logged_on)
            yield
        finally:
            if self.has_logged_on and not self.ended.is_set():
                with suppress(TimeoutError):
                    await asyncio.wait_for(self.log_out(), _LOGOUT_TIMEOUT_S)
            running.cancel()
            with suppress(asyncio.CancelledError):
                await running  # raises any exception of `on_message`

    def send(self, msg_type: bytes, body: bytes) -> None:
        """Send a message. It is discarded if the session has ended, which `wait_until` reports."""
        self._initiator.send(msg_type, body)

    def send_requests(self, requests: Iterable[Request]) -> None:
        """Send order-entry requests in order."""
        wall = time.time_ns()
        for request in requests:
            self.send(*encode_request(request, wall))

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Process messages until `condition` holds.

        If the session ends first, raises CheckFailedError for a Logout or a rejected Logon, else UnreachableError.
        """
        while not condition():
            if self.ended.is_set():
                if self._logout_text:
                    raise CheckFailedError(f"the venue ended the session: {self._logout_text}")
                if not self.has_logged_on and not self.close_reason:
                    raise CheckFailedError(_SILENT_DISCONNECT_HELP)
                raise UnreachableError(f"the connection was lost: {self.close_reason or 'the venue closed it'}")
            self._changed.clear()
            await self._changed.wait()

    async def log_out(self) -> None:
        """Send Logout, and wait until the session has ended."""
        self._initiator.logout(acknowledge=True)
        await self.ended.wait()

    async def _run(self, heart_bt_int: int, extra_fields: bytes) -> None:
        name, password = self._logon.session.encode(), self._logon.password.encode()
        try:
            reason = await self._initiator.run(
                heart_bt_int, username=name, password=password, reset=True, extra_fields=extra_fields
            )
            self.close_reason = self._logout_text or reason
        finally:
            self.ended.set()
            self._changed.set()

    async def _on_events(self, events: Sequence[Event], _: SequenceState) -> None:
        for event in events:
            if isinstance(event, ApplicationMessage | RejectReceived):
                await self._on_message(event.fields)
            elif isinstance(event, LoggedOn):
                self.has_logged_on = True
                self._on_logon()
            elif isinstance(event, LoggedOut):
                self._logout_text = printable(event.text.decode("latin-1"))
        if events:
            self._changed.set()


def check_private(host: str, port: int, tls: ssl.SSLContext | None, plain_tcp: bool) -> None:
    """Raise UsageError if a password for this address would cross a network in plain text, unless `plain_tcp`."""
    if tls is None and not plain_tcp and not is_loopback(host):
        problem = f"{host}:{port} is not allowed with plain TCP, which would expose the password"
        raise UsageError(f"{problem}; allowed: --tls FILE, a loopback address, or --plain-tcp")


def connection_error(host: str, port: int, error: OSError) -> UnreachableError:
    """Build the error for a failed connection. A plain TCP port resets a TLS handshake without giving a reason."""
    reason = system_reason_of(error)
    if isinstance(error, ConnectionResetError):
        reason = "connection closed during the TLS handshake; check that the venue's config has a [tls] table"
    return UnreachableError(f"{host}:{port}: {reason}")

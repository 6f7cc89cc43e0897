"""One connection of an order-entry session, for clients that keep no sequence numbers."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, suppress

from ordinal.errors import CheckFailedError, UnreachableError, connection_error
from ordinal.exchange.record_text import printable
from ordinal.fix_tools.fix_terminal import SILENT_DISCONNECT_HELP, LogonSettings
from ordinal.fix_tools.requests import Request, encode_request
from ordinal.gateway.fix.codec.fields import Fields
from ordinal.gateway.fix.codec.messages import ApplicationMessage
from ordinal.gateway.fix.dictionary.data_dictionary import DataDictionary
from ordinal.gateway.fix.session.events import Event, LoggedOn, LoggedOut, RejectReceived
from ordinal.gateway.fix.session.settings import SessionSettings
from ordinal.gateway.fix.session.state import SequenceState
from ordinal.gateway.initiator import Initiator

_HEART_BT_INT_S = 10
_LOGOUT_TIMEOUT_S = 2


class OrderSession:
    """Sends requests, and passes every application message and Reject(3) to `on_message`."""

    def __init__(self, logon: LogonSettings, on_message: Callable[[Fields], None]) -> None:
        self._logon = logon
        self._on_message = on_message
        settings = SessionSettings(logon.session.encode(), logon.target.encode(), DataDictionary(b"FIX.4.4"))
        self._initiator = Initiator(settings, self._on_events)
        self._running: asyncio.Task[str] | None = None
        self._changed = asyncio.Event()
        self._is_logged_on = False
        self._logout_text = ""

    @asynccontextmanager
    async def open(self, cancel_on_disconnect: bool = False) -> AsyncIterator[None]:
        """Log on with a sequence reset, and log out on exit. `cancel_on_disconnect` overrides the session's setting.

        Raises UnreachableError if the connection fails, and CheckFailedError if the Logon is rejected.
        """
        logon = self._logon
        try:
            await self._initiator.connect(logon.host, logon.port, logon.tls)
        except OSError as error:
            raise connection_error(logon.host, logon.port, error) from error
        options = b"8013=Y\x01" if cancel_on_disconnect else b""
        running = self._running = asyncio.create_task(
            self._initiator.run(_HEART_BT_INT_S, password=logon.password.encode(), reset=True, extra_fields=options)
        )
        running.add_done_callback(lambda _: self._changed.set())
        try:
            await self.wait_until(lambda: self._is_logged_on)
            yield
        finally:
            if self._is_logged_on and not running.done():
                self._initiator.logout(acknowledge=True)
                await asyncio.wait([running], timeout=_LOGOUT_TIMEOUT_S)
            running.cancel()
            with suppress(asyncio.CancelledError):
                await running

    def send(self, requests: Iterable[Request]) -> None:
        """Send requests in order. They are discarded if the session has ended, which `wait_until` reports."""
        wall = time.time_ns()
        for request in requests:
            self._initiator.send(*encode_request(request, wall))

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Process messages until `condition` holds.

        If the session ends first, raises CheckFailedError for a Logout or a rejected Logon, else UnreachableError.
        """
        assert self._running is not None
        while not condition():
            if self._running.done():
                reason = self._running.result()
                if self._logout_text:
                    raise CheckFailedError(f"the venue ended the session: {self._logout_text}")
                if not self._is_logged_on and not reason:
                    raise CheckFailedError(SILENT_DISCONNECT_HELP)
                raise UnreachableError(f"the connection was lost: {reason or 'the venue closed it'}")
            self._changed.clear()
            await self._changed.wait()

    async def _on_events(self, events: Sequence[Event], _: SequenceState) -> None:
        for event in events:
            if isinstance(event, ApplicationMessage | RejectReceived):
                self._on_message(event.fields)
            elif isinstance(event, LoggedOn):
                self._is_logged_on = True
            elif isinstance(event, LoggedOut):
                self._logout_text = printable(event.text.decode("latin-1"))
        if events:
            self._changed.set()

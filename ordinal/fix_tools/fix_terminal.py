"""`ordinal client`: an interactive FIX terminal that sends commands and prints reports on one connection."""

import asyncio
import ssl
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from typing import Any

from rich.console import RenderableType
from rich.text import Text

from ordinal.errors import CheckFailedError, connection_error
from ordinal.exchange.record_text import printable
from ordinal.exchange.telemetry.reasons import reason_of
from ordinal.fix_tools.terminal_language import Terminal, describe_reject
from ordinal.fix_tools.terminal_market import GROUPS, BookRequest, BookUnavailableError, MarketView, fetch_book
from ordinal.fix_tools.terminal_options import InvalidCommandError
from ordinal.gateway.fix.codec.fields import Fields
from ordinal.gateway.fix.codec.messages import ApplicationMessage
from ordinal.gateway.fix.dictionary.data_dictionary import DataDictionary
from ordinal.gateway.fix.instant import MICROSECONDS
from ordinal.gateway.fix.session.events import Event, LoggedOn, LoggedOut, RejectReceived
from ordinal.gateway.fix.session.settings import SessionSettings
from ordinal.gateway.fix.session.state import SequenceState
from ordinal.gateway.initiator import Initiator

_HEART_BT_INT_S = 30
_APPLICATION_TYPES = frozenset((b"8", b"9", b"j", b"r", b"B", b"W", b"X", b"Y", b"f"))

Display = Callable[[RenderableType], None]
NextLine = Callable[[], Coroutine[Any, Any, str | None]]

SILENT_DISCONNECT_HELP = (
    "the venue closed the connection without a reply. Possible causes: unknown --session or --target, wrong password, "
    "session already logged on, wrong port, or missing --tls or --certificate",
    "for the exact reason, see the venue's log or run: ordinal status CONFIG",
)
_WATCH_HELP = "watch needs a market data session; in the demo: ordinal client 127.0.0.1:9003 --session ACME-MD"
_BOOK_HELP = "book needs a market data session, or the venue's HTTP port; in the demo, add --http-port 9080"
_RECONNECT_HELP = "to log on again, rerun this command; if it cannot connect, start the venue: ordinal run CONFIG"


@dataclass(frozen=True, slots=True)
class LogonSettings:
    """The venue's address and the logon credentials."""

    host: str
    port: int
    session: str
    target: str
    password: str
    tls: ssl.SSLContext | None = None


async def run_terminal(logon: LogonSettings, api_url: str | None, display: Display) -> None:
    """Log on, execute commands from stdin, and log out on `quit` or end of input.

    With piped input, each command waits for the reply to the previous one. An interactive run lists its live orders on
    exit, even after an error. On a session without market data, books need the REST API at `api_url`.

    Raises UnreachableError if the connection fails, and CheckFailedError if the venue ends the session.
    """
    connection = _Connection(logon, api_url, display)
    async with connection.open():
        await _run_commands(connection, f"{logon.session}> ")


async def _run_commands(connection: "_Connection", prompt: str) -> None:
    await connection.wait_for(connection.logged_on)
    interactive = sys.stdin.isatty()
    try:
        with _open_input(prompt) as next_line:
            while not connection.ended.is_set():
                line = await _read_unless_ended(next_line(), connection.ended)
                if line is None or line.strip().lower() in ("quit", "exit"):
                    break
                if line.strip():
                    connection.execute(line.strip())
                if not interactive:
                    await connection.wait_for(connection.answered)
        await connection.log_out()
    finally:
        if interactive:
            connection.print_live_orders()


@contextmanager
def _open_input(prompt: str) -> Iterator[NextLine]:
    if sys.stdin.isatty() and sys.stdout.isatty():
        from ordinal.fix_tools.terminal_prompt import terminal_prompt  # slow import; pipes do not need it

        with terminal_prompt(prompt) as typed:
            yield typed.next_line
    else:
        yield _read_stdin(asyncio.get_running_loop()).get


def _read_stdin(loop: asyncio.AbstractEventLoop) -> "asyncio.Queue[str | None]":
    """Read stdin into a queue on a separate thread, which works for both pipes and files."""
    lines: asyncio.Queue[str | None] = asyncio.Queue()

    def read() -> None:
        with suppress(RuntimeError):  # the loop has ended before the input
            for line in sys.stdin:
                loop.call_soon_threadsafe(lines.put_nowait, line)
            loop.call_soon_threadsafe(lines.put_nowait, None)

    # A daemon: a thread that waits for input must not keep the process alive.
    threading.Thread(target=read, daemon=True).start()
    return lines


async def _read_unless_ended(next_line: Coroutine[Any, Any, str | None], ended: asyncio.Event) -> str | None:
    line, closed = asyncio.ensure_future(next_line), asyncio.ensure_future(ended.wait())
    await asyncio.wait((line, closed), return_when=asyncio.FIRST_COMPLETED)
    closed.cancel()
    if line.done():
        return line.result()
    line.cancel()
    await asyncio.wait((line,))  # let the prompt restore the terminal settings
    return None


class _Connection:
    """Sends commands through a FIX initiator and displays its events."""

    def __init__(self, logon: LogonSettings, api_url: str | None, display: Display) -> None:
        self._logon = logon
        self._api_url = api_url
        self._display = display
        comp_ids = logon.session.encode(), logon.target.encode()
        settings = SessionSettings(
            *comp_ids, DataDictionary(b"FIX.4.4", groups=GROUPS), _APPLICATION_TYPES, time_decimals=MICROSECONDS
        )
        self._initiator = Initiator(settings, self._on_events)
        # The venue rejects duplicate ClOrdIDs, so each run uses a new prefix.
        self._terminal = Terminal(f"{logon.session}-{time.time_ns() // 1_000_000:x}")
        self._market = MarketView(self._initiator.send)
        self._close_reason = ""
        self.logged_on = asyncio.Event()
        self.answered = asyncio.Event()
        self.ended = asyncio.Event()

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        """Connect, and run the session in the background. Raises UnreachableError if the connection fails."""
        logon = self._logon
        try:
            await self._initiator.connect(logon.host, logon.port, logon.tls)
        except OSError as error:
            raise connection_error(logon.host, logon.port, error) from error
        running = asyncio.create_task(self._run())
        try:
            yield
        finally:
            running.cancel()
            with suppress(asyncio.CancelledError):
                await running

    async def _run(self) -> None:
        name, password = self._logon.session.encode(), self._logon.password.encode()
        try:
            reason = await self._initiator.run(_HEART_BT_INT_S, username=name, password=password, reset=True)
            self._close_reason = self._close_reason or reason
        finally:
            self.ended.set()

    async def wait_for(self, reached: asyncio.Event) -> None:
        """Wait for an event. Raises CheckFailedError if the session ends first."""
        waiting, ended = asyncio.ensure_future(reached.wait()), asyncio.ensure_future(self.ended.wait())
        await asyncio.wait((waiting, ended), return_when=asyncio.FIRST_COMPLETED)
        waiting.cancel()
        ended.cancel()
        if reached.is_set():
            return
        if not self._close_reason and not self.logged_on.is_set():
            raise CheckFailedError(SILENT_DISCONNECT_HELP)
        message = f"the venue ended the session: {self._close_reason or 'it closed the connection'}"
        raise CheckFailedError((message, _RECONNECT_HELP) if self.logged_on.is_set() else message)

    async def log_out(self) -> None:
        """Send Logout and wait for the reply. Raises CheckFailedError if the session has already ended."""
        if self.ended.is_set():
            await self.wait_for(asyncio.Event())
        self._initiator.logout(acknowledge=True)
        await self.ended.wait()

    def execute(self, line: str) -> None:
        """Execute one command line."""
        self.answered.set()
        try:
            command = self._market.command(line) or self._terminal.command(line, time.time_ns())
        except InvalidCommandError as error:
            self._display(Text(str(error), "red"))
            return
        if not isinstance(command, tuple):
            self._display(command)
            return
        self._initiator.send(*command)
        self._update_answered()

    def print_live_orders(self) -> None:
        """Print this terminal's orders that remain live, if any."""
        live = self._terminal.live_orders()
        if live is not None:
            self._display("these orders stay live; to cancel one from a later run: cancel ORDERID SYMBOL buy|sell")
            self._display(live)

    async def _on_events(self, events: Sequence[Event], _: SequenceState) -> None:
        for event in events:
            await self._on_event(event)

    async def _on_event(self, event: Event) -> None:
        if isinstance(event, LoggedOn):
            self._display(Text(f"logged on as {self._logon.session}; help shows the commands", "bold"))
            self.logged_on.set()
        elif isinstance(event, ApplicationMessage | RejectReceived):
            await self._on_message(event.fields)
            self._update_answered()
        elif isinstance(event, LoggedOut):
            self._close_reason = printable(event.text.decode("latin-1"))

    async def _on_message(self, fields: Fields) -> None:
        if fields[b"35"] in (b"W", b"X", b"Y"):
            for output in self._market.report(fields):
                self._display(output)
        elif fields[b"35"] == b"f":
            for output in self._market.report_status(fields):
                self._display(output)
        elif fields.get(b"372") == b"V" and (request := self._market.reject_oldest()):
            # Only the venue knows the purpose of the session, so the terminal always tries FIX first.
            is_unsupported = fields.get(b"380") == b"3"
            self._display(await self._fall_back(request) if is_unsupported else describe_reject(fields))
        elif fields[b"35"] == b"3":
            self._display(self._terminal.rejected(fields))
        else:
            self._display(self._terminal.report(fields))

    async def _fall_back(self, request: BookRequest) -> RenderableType:
        """Answer a request on a session without market data: a book comes from the REST API."""
        if request.is_watch:
            return Text(_WATCH_HELP, "red")
        if self._api_url is None:
            return Text(_BOOK_HELP, "red")
        try:
            return await asyncio.to_thread(fetch_book, self._api_url, self._logon.tls, request)
        except BookUnavailableError as error:
            return Text(printable(reason_of(error)), "red")

    def _update_answered(self) -> None:
        if self._terminal.has_pending or self._market.has_pending:
            self.answered.clear()
        else:
            self.answered.set()

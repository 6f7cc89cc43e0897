"""`ordinal client`: an interactive FIX terminal that sends commands and prints reports on one connection."""

import asyncio
import ssl
import sys
import threading
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, cast

from rich.console import RenderableType
from rich.text import Text

from gateway.fix.codec.fields import Fields
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.instant import NANOSECONDS_PER_SECOND, Instant
from gateway.fix.session.events import Event, LoggedOn, LoggedOut, RejectReceived, ResendRequested
from gateway.fix.session.memory_session import MemorySession
from operations.errors import CheckFailedError, connection_error
from operations.fix_tools.terminal_language import InvalidCommandError, Terminal
from operations.history.record_text import printable

_HEART_BT_INT_S = 30
_RESEND_CHUNK = 100
_APPLICATION_TYPES = frozenset((b"8", b"9", b"j", b"r", b"B"))

Display = Callable[[RenderableType], None]
NextLine = Callable[[], Coroutine[Any, Any, str | None]]

_SILENT_DISCONNECT_HELP = (
    "the venue closed the connection without a reply. Possible causes: unknown --session or --target, wrong password, "
    "session already logged on, wrong port, or missing --tls or --certificate",
    "for the exact reason, see the venue's log or run: ordinal status CONFIG",
)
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


async def run_terminal(logon: LogonSettings, display: Display) -> None:
    """Log on, execute commands from stdin, and log out on `quit` or end of input.

    With piped input, each command waits for the reply to the previous one. An interactive run lists its live orders on
    exit, even after an error.

    Raises UnreachableError if the connection fails, and CheckFailedError if the venue ends the session.
    """
    loop = asyncio.get_running_loop()
    connection = _Connection(logon, display)
    try:
        await loop.create_connection(lambda: connection, logon.host, logon.port, ssl=logon.tls)
    except OSError as error:
        raise connection_error(logon.host, logon.port, error) from error
    await connection.wait_for(connection.logged_on)
    interactive = sys.stdin.isatty()
    try:
        with _open_input(f"{logon.session}> ") as next_line:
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
        from operations.fix_tools.terminal_prompt import terminal_prompt  # slow import; pipes do not need it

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


class _Connection(asyncio.Protocol):
    """Connects the sans-I/O FIX session to a socket and displays its events."""

    def __init__(self, logon: LogonSettings, display: Display) -> None:
        self._logon = logon
        self._display = display
        self._loop = asyncio.get_running_loop()
        self._fix = MemorySession(logon.session.encode(), logon.target.encode(), _APPLICATION_TYPES)
        # The venue rejects duplicate ClOrdIDs, so each run uses a new prefix.
        self._terminal = Terminal(f"{logon.session}-{time.time_ns() // 1_000_000:x}")
        self._sent: list[tuple[bytes, bytes]] = []
        self._transport: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._close_reason = ""
        self.logged_on = asyncio.Event()
        self.answered = asyncio.Event()
        self.ended = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        name, password = self._logon.session.encode(), self._logon.password.encode()
        self._fix.start(_now(), _HEART_BT_INT_S, username=name, password=password, reset=True)
        self._write()

    def data_received(self, data: bytes) -> None:
        events = self._fix.receive(data, _now())
        self._write()
        for event in events:
            self._on_event(event)
        self._write()

    def connection_lost(self, error: Exception | None) -> None:
        self._close_reason = self._close_reason or self._fix.close_reason
        self._transport = None
        if self._timer is not None:
            self._timer.cancel()
        self._fix.disconnected()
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
            raise CheckFailedError(_SILENT_DISCONNECT_HELP)
        message = f"the venue ended the session: {self._close_reason or 'it closed the connection'}"
        raise CheckFailedError((message, _RECONNECT_HELP) if self.logged_on.is_set() else message)

    async def log_out(self) -> None:
        """Send Logout and wait for the reply. Raises CheckFailedError if the session has already ended."""
        if self.ended.is_set():
            await self.wait_for(asyncio.Event())
        self._fix.logout(None, _now(), acknowledge=True)
        self._write()
        await self.ended.wait()

    def execute(self, line: str) -> None:
        """Execute one command line."""
        self.answered.set()
        try:
            command = self._terminal.command(line, time.time_ns())
        except InvalidCommandError as error:
            self._display(Text(str(error), "red"))
            return
        if not isinstance(command, tuple):
            self._display(command)
            return
        self.answered.clear()
        self._sent.append(command)
        self._fix.send_application(*command, 0, len(self._sent) - 1, _now())
        self._write()

    def print_live_orders(self) -> None:
        """Print this terminal's orders that remain live, if any."""
        live = self._terminal.live_orders()
        if live is not None:
            self._display("these orders stay live; to cancel one from a later run: cancel ORDERID SYMBOL buy|sell")
            self._display(live)

    def _on_event(self, event: Event) -> None:
        if isinstance(event, LoggedOn):
            self._display(Text(f"logged on as {self._logon.session}; help shows the commands", "bold"))
            self.logged_on.set()
        elif isinstance(event, ApplicationMessage):
            self._show(self._terminal.report, event.fields)
        elif isinstance(event, RejectReceived):
            self._show(self._terminal.rejected, event.fields)
        elif isinstance(event, ResendRequested):
            self._resend()
        elif isinstance(event, LoggedOut):
            self._close_reason = printable(event.text.decode("latin-1"))

    def _show(self, describe: Callable[[Fields], Text], fields: Fields) -> None:
        self._display(describe(fields))
        if not self._terminal.has_pending:
            self.answered.set()

    def _resend(self) -> None:
        while items := self._fix.next_resend_chunk(_RESEND_CHUNK):
            for item in items:
                self._fix.resend_item(item, *self._sent[item.reference.position], _now())

    def _write(self) -> None:
        if self._transport is None:
            return
        data = self._fix.data_to_send()
        if data:
            self._transport.write(data)
        if self._fix.close_expected:
            self._transport.close()
        elif self._fix.next_deadline is not None:
            if self._timer is not None:
                self._timer.cancel()
            delay = (self._fix.next_deadline - time.monotonic_ns()) / NANOSECONDS_PER_SECOND
            self._timer = self._loop.call_later(max(0, delay), self._on_time)

    def _on_time(self) -> None:
        for event in self._fix.on_time(_now()):
            self._on_event(event)
        self._write()


def _now() -> Instant:
    return Instant(time.monotonic_ns(), time.time_ns())

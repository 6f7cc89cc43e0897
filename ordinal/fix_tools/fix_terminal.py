"""`ordinal client`: an interactive FIX terminal that sends commands and prints reports on one connection."""

import asyncio
import sys
import threading
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from rich.console import RenderableType
from rich.text import Text

from exchange.record_text import printable
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import start_awaited
from exchange.runtime.times import MILLISECOND_NS
from gateway.fix.codec.fields import Fields
from gateway.fix.dictionary.tags import Tag
from ordinal.errors import CheckFailedError, CommandError
from ordinal.fix_tools.session import ClientSession, LogonSettings
from ordinal.fix_tools.terminal_language import InvalidCommandError, Terminal, describe_reject
from ordinal.fix_tools.terminal_market import GROUPS, BookCommand, BookUnavailableError, MarketView, fetch_book

_HEART_BT_INT_S = 30
_APPLICATION_TYPES = frozenset((b"8", b"9", b"j", b"r", b"B", b"W", b"X", b"Y", b"f"))

Display = Callable[[RenderableType], None]
NextLine = Callable[[], Coroutine[Any, Any, str | None]]

_WATCH_HELP = "watch needs a market data session; in the demo: ordinal client 127.0.0.1:9003 --session ACME-MD"
_BOOK_HELP = "book needs a market data session, or --http-port with the port of the venue's console, such as 9080"
_RECONNECT_HELP = "to log on again, rerun this command; if it cannot connect, start the venue: ordinal run CONFIG"


async def run_terminal(logon: LogonSettings, api_url: str | None, display: Display) -> None:
    """Log on, execute commands from stdin, and log out on `quit` or end of input.

    With piped input, each command waits for the reply to the previous one. An interactive run lists its live orders on
    exit, even after an error. On a session without market data, books need the REST API at `api_url`.

    Raises UnreachableError if the connection fails, and CheckFailedError if the venue ends the session.
    """
    connection = _Connection(logon, api_url, display)
    session = connection.session
    try:
        async with session.open(_HEART_BT_INT_S):
            await _run_commands(connection, f"{logon.session}> ")
    except CommandError as error:
        if not session.has_logged_on and not session.close_reason:
            raise
        message = f"the venue ended the session: {session.close_reason or 'it closed the connection'}"
        raise CheckFailedError((message, _RECONNECT_HELP) if session.has_logged_on else message) from error


async def _run_commands(connection: _Connection, prompt: str) -> None:
    session, interactive = connection.session, sys.stdin.isatty()
    try:
        with _open_input(prompt) as next_line:
            while not session.ended.is_set():
                line = await _read_unless_ended(next_line(), session.ended)
                if line is None or line.strip().lower() in ("quit", "exit"):
                    break
                if line.strip():
                    connection.execute(line.strip())
                if not interactive:
                    await session.wait_until(lambda: connection.is_answered)
        await session.wait_until(lambda: not session.ended.is_set())  # raises if the venue has ended the session
        await session.log_out()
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


def _read_stdin(loop: asyncio.AbstractEventLoop) -> asyncio.Queue[str | None]:
    """Read stdin into a queue on a separate thread, which works for both pipes and files."""
    lines: asyncio.Queue[str | None] = asyncio.Queue()

    def read() -> None:
        with suppress(RuntimeError):  # the loop has ended before the input
            try:
                for line in sys.stdin:
                    loop.call_soon_threadsafe(lines.put_nowait, line)
            finally:  # also after input that cannot be decoded
                loop.call_soon_threadsafe(lines.put_nowait, None)

    # A daemon: a thread that waits for input must not keep the process alive.
    threading.Thread(target=read, daemon=True).start()
    return lines


async def _read_unless_ended(next_line: Coroutine[Any, Any, str | None], ended: asyncio.Event) -> str | None:
    line, closed = start_awaited(next_line), start_awaited(ended.wait())
    await asyncio.wait((line, closed), return_when=asyncio.FIRST_COMPLETED)
    closed.cancel()
    if line.done():
        return line.result()
    line.cancel()
    await asyncio.wait((line,))  # let the prompt restore the terminal settings
    return None


class _Connection:
    """Sends commands through a session, and displays its messages."""

    def __init__(self, logon: LogonSettings, api_url: str | None, display: Display) -> None:
        self._logon = logon
        self._api_url = api_url
        self._display = display
        self.session = ClientSession(
            logon, self._on_message, on_logon=self._on_logon, application_types=_APPLICATION_TYPES, groups=GROUPS
        )
        # The venue rejects duplicate ClOrdIDs, so each run uses a new prefix.
        self._terminal = Terminal(f"{logon.session}-{time.time_ns() // MILLISECOND_NS:x}")
        self._market = MarketView(self.session.send)
        self.is_answered = True

    def execute(self, line: str) -> None:
        """Execute one command line."""
        self.is_answered = True
        try:
            command = self._market.command(line) or self._terminal.command(line, time.time_ns())
        except InvalidCommandError as error:
            self._display(Text(str(error), "red"))
            return
        if not isinstance(command, tuple):
            self._display(command)
            return
        self.session.send(*command)
        self._update_answered()

    def print_live_orders(self) -> None:
        """Print this terminal's orders that remain live, if any."""
        live = self._terminal.live_orders()
        if live is not None:
            self._display("these orders stay live; to cancel one from a later run: cancel ORDERID SYMBOL buy|sell")
            self._display(live)

    def _on_logon(self) -> None:
        self._display(Text(f"logged on as {self._logon.session}; help shows the commands", "bold"))

    async def _on_message(self, fields: Fields) -> None:
        if fields[Tag.MSG_TYPE] in (b"W", b"X", b"Y"):
            for output in self._market.report(fields):
                self._display(output)
        elif fields[Tag.MSG_TYPE] == b"f":
            for output in self._market.report_status(fields):
                self._display(output)
        elif fields.get(Tag.REF_MSG_TYPE) == b"V" and (request := self._market.reject_oldest()):
            # Only the venue knows the purpose of the session, so the terminal always tries FIX first.
            is_unsupported = fields.get(Tag.BUSINESS_REJECT_REASON) == b"3"
            self._display(await self._fall_back(request) if is_unsupported else describe_reject(fields))
        elif fields[Tag.MSG_TYPE] == b"3":
            self._display(self._terminal.rejected(fields))
        else:
            self._display(self._terminal.report(fields))
        self._update_answered()

    async def _fall_back(self, request: BookCommand) -> RenderableType:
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
        self.is_answered = not (self._terminal.has_pending or self._market.has_pending)

"""A member's program with stock QuickFIX and a file store, which a test starts, stops and kills many times.

Run as `python -m tests.processes.quickfix_member SETTINGS`. It reads one `Command` per byte from standard input, and
prints one line per event. Each run of the engine is a forked process, so that a restart costs no imports.
With settings in a `.json` file, each run is jspurefix/interrupted.js instead.

    received MESSAGE     The application has processed a message. `|` stands for SOH.
    sent MESSAGE         The engine is about to send a session-level message.
    logon, logout        QuickFIX has called onLogon or onLogout.
    ended                The engine's process has ended.
"""

import os
import signal
import sys
import time
from enum import Enum
from pathlib import Path

import quickfix

CHUNK_MESSAGES = 100
SLOW_HANDLER_S = 0.02


class Command(bytes, Enum):
    """What the test asks for. Only the first two apply while the engine is not running."""

    START = b"s"
    START_WITH_CHUNKS = b"c"
    STOP = b"q"
    KILL = b"k"
    SLOW_DOWN = b"-"
    SPEED_UP = b"+"
    ORDER = b"o"
    INVALID_ORDER = b"i"
    LARGE_ORDER = b"l"


_ORDERS: dict[bytes, dict[int, str]] = {
    Command.ORDER.value: {38: "1", 59: "3"},  # canceled at once
    Command.INVALID_ORDER.value: {38: "one"},
    Command.LARGE_ORDER.value: {38: "1000000", 59: "1"},
}


def _print(line: str) -> None:
    os.write(sys.stdout.fileno(), f"{line}\n".replace("\x01", "|").encode())  # unbuffered, so a kill loses nothing


class _Application(quickfix.Application):  # type: ignore[misc]
    """With `asks_in_chunks`, it splits a ResendRequest as QuickFIX/n can. QuickFIX for C++ has no such setting."""

    def __init__(self, asks_in_chunks: bool) -> None:
        super().__init__()
        self.is_slow = False
        self._asks_in_chunks = asks_in_chunks
        self._logon_seq_num = self._chunk_end = 0

    def onCreate(self, session: object) -> None:  # noqa: N802 - QuickFIX's names
        self._session = session

    def onLogon(self, session: object) -> None:  # noqa: N802
        _print("logon")

    def onLogout(self, session: object) -> None:  # noqa: N802
        self._chunk_end = 0
        _print("logout")

    def toAdmin(self, message: quickfix.Message, session: object) -> None:  # noqa: N802
        msg_type = message.getHeader().getField(35)
        if msg_type == "A":
            message.setField(quickfix.StringField(554, "demo"))
        elif msg_type == "2" and self._asks_in_chunks:
            end = int(message.getField(7)) + CHUNK_MESSAGES - 1
            self._chunk_end = end if end < self._logon_seq_num - 1 else 0
            message.setField(quickfix.StringField(16, str(self._chunk_end)))
        _print(f"sent {message.toString()}")

    def toApp(self, message: quickfix.Message, session: object) -> None:  # noqa: N802
        pass

    def fromAdmin(self, message: quickfix.Message, session: object) -> None:  # noqa: N802
        if message.getHeader().getField(35) == "A":
            self._logon_seq_num = int(message.getHeader().getField(34))
        self._process(message)

    def fromApp(self, message: quickfix.Message, session: object) -> None:  # noqa: N802
        if self.is_slow:
            time.sleep(SLOW_HANDLER_S)
        self._process(message)

    def _process(self, message: quickfix.Message) -> None:
        _print(f"received {message.toString()}")
        following = int(message.getField(36)) if message.isSetField(36) else int(message.getHeader().getField(34)) + 1
        if following == self._chunk_end + 1:
            self._send("2", {7: str(following), 16: "0"})

    def send_order(self, terms: dict[int, str]) -> None:
        """Send a limit order to sell ALFA."""
        now = time.strftime("%Y%m%d-%H:%M:%S", time.gmtime())
        self._send("D", {11: str(time.time_ns()), 55: "ALFA", 54: "2", 21: "1", 40: "2", 44: "9.90", 60: now} | terms)

    def _send(self, msg_type: str, fields: dict[int, str]) -> None:
        message = quickfix.Message()
        message.getHeader().setField(quickfix.StringField(35, msg_type))
        for tag, value in fields.items():
            message.setField(quickfix.StringField(tag, value))
        quickfix.Session.sendToTarget(message, self._session)


def _read_command() -> bytes:
    return os.read(sys.stdin.fileno(), 1)


def _run_engine(path: str, asks_in_chunks: bool) -> None:
    application, settings = _Application(asks_in_chunks), quickfix.SessionSettings(path)
    stores = quickfix.FileStoreFactory(settings)
    initiator = quickfix.ThreadedSocketInitiator(application, stores, settings)
    initiator.start()
    while (command := _read_command()) != Command.STOP:
        if command in (Command.KILL, b""):
            os.kill(os.getpid(), signal.SIGKILL)
        elif command in _ORDERS:
            application.send_order(_ORDERS[command])
        else:
            application.is_slow = command == Command.SLOW_DOWN
    initiator.stop()
    os._exit(0)


def main() -> None:
    """Run the engine once for each command to start, until standard input closes."""
    while command := _read_command():
        if command in (Command.START, Command.START_WITH_CHUNKS):
            if os.fork() == 0:
                if sys.argv[1].endswith(".json"):
                    os.execlp("node", "node", Path(__file__).with_name("jspurefix") / "interrupted.js", sys.argv[1])
                _run_engine(sys.argv[1], command == Command.START_WITH_CHUNKS)
            os.wait()
            os.set_blocking(sys.stdin.fileno(), True)  # Node.js changes that
            _print("ended")


if __name__ == "__main__":
    main()

"""Runs `ordinal` on a pseudo-terminal."""

import os
import pty
import re
import select
import subprocess
import termios
from typing import IO, Any

from tests.kit.program import ORDINAL
from tests.kit.waiting import DEADLINE_S

UP, LEFT, BACKSPACE, ENTER, CTRL_C = "\x1b[A", "\x1b[D", "\x7f", "\r", "\x03"
_ERASED_OR_ENDED = re.compile(r"\x1b\[J|\r\n")
_ESCAPE_SEQUENCE = re.compile(r"\x1b\[[?0-9;]*[a-zA-Z]")


class TerminalProcess:
    """Runs `ordinal` on a pseudo-terminal. If `log` is given, stderr goes there."""

    def __init__(self, *arguments: str, log: IO[str] | None = None) -> None:
        self._keyboard, self._terminal = pty.openpty()
        self._settings = self.settings()
        self._shown = ""
        # This terminal does not answer cursor position requests.
        environment = os.environ | {"TERM": "xterm", "PROMPT_TOOLKIT_NO_CPR": "1"}
        terminal: dict[str, Any] = dict.fromkeys(("stdin", "stdout", "stderr"), self._terminal)
        terminal["stderr"] = log or self._terminal
        self._process = subprocess.Popen([ORDINAL, *arguments], **terminal, env=environment, start_new_session=True)

    def settings(self) -> list[Any]:
        """Return the terminal attributes."""
        return termios.tcgetattr(self._terminal)

    def press(self, *keys: str) -> None:
        """Send keystrokes."""
        os.write(self._keyboard, "".join(keys).encode())

    def wait_for(self, *texts: str) -> list[str]:
        """Wait for `texts` in order. Return the lines shown since the last call, with positions replaced by N."""
        awaited = re.compile(".*".join(map(re.escape, texts)), re.DOTALL)
        while True:
            lines = _ERASED_OR_ENDED.sub("\n", self._shown)
            plain = re.sub(r"sym-(\d)-\d+", r"sym-\1-N", _ESCAPE_SEQUENCE.sub("", lines))
            if awaited.search(plain):
                self._shown = ""
                return [line.strip() for line in plain.split("\n")]
            assert select.select([self._keyboard], [], [], DEADLINE_S)[0], plain
            self._shown += os.read(self._keyboard, 65536).decode()

    def end(self) -> int:
        """Wait for the exit code, and check that the terminal attributes were restored."""
        code = self._process.wait(DEADLINE_S)
        assert self.settings() == self._settings
        return code

    def close(self) -> None:
        """Kill the process and close the terminal."""
        self._process.kill()
        self._process.wait()
        os.close(self._keyboard)
        os.close(self._terminal)

"""Gives each line of output a priority if it goes to systemd-journald, so that `journalctl -p warning` finds it.

journald reads a prefix such as `<4>` as the priority of a line, and strips it. Any other reader would show the prefix.
So the prefix is added only if the stream is the socket that JOURNAL_STREAM names (systemd.exec(5)). It is not enough
that this variable is set, because a program whose output is redirected inherits the variable too.
"""

import io
import os
import re
import sys
import traceback
from enum import IntEnum
from types import TracebackType
from typing import Any

STDOUT, STDERR = 1, 2
_PREFIX = re.compile(r"<[0-7]>")
_LINE = re.compile(r".*\n|.+")


class Priority(IntEnum):
    """The priorities of syslog(3) that Ordinal uses."""

    ERROR = 3
    WARNING = 4
    INFO = 6


def is_journald(descriptor: int) -> bool:
    """Return whether systemd has connected `descriptor` to journald."""
    if (stream := os.environ.get("JOURNAL_STREAM")) is None:
        return False
    try:
        status = os.fstat(descriptor)
    except OSError:  # it is closed
        return False
    return stream == f"{status.st_dev}:{status.st_ino}"


def add_priority(text: str, priority: Priority, descriptor: int = STDERR) -> str:
    """Prefix each line with `priority` if `descriptor` is connected to journald. Otherwise return `text` unchanged."""
    if not is_journald(descriptor):
        return text
    return "".join(f"<{priority:d}>{line}" for line in _LINE.findall(text))


class JournaldStream(io.TextIOWrapper):
    """A standard stream that adds a priority to each line that lacks one: WARNING on stderr, and INFO on stdout."""

    def __init__(self, binary: Any, encoding: str) -> None:
        super().__init__(binary, encoding, "backslashreplace", line_buffering=True)
        self._priority = Priority.WARNING if binary.fileno() == STDERR else Priority.INFO
        self._is_inside_line = False

    def write(self, text: str) -> int:
        """Write a text, which may begin or end inside a line."""
        marked = []
        for line in _LINE.findall(text):
            needs_priority = not self._is_inside_line and not _PREFIX.match(line)
            marked.append(f"<{self._priority:d}>{line}" if needs_priority else line)
            self._is_inside_line = not line.endswith("\n")
        super().write("".join(marked))
        return len(text)


def prioritize_standard_streams() -> None:
    """Give a priority to whatever Python writes to journald, such as a `print`, a library's warning or a traceback.

    A stream that has been replaced already, as in a program that embeds this one, is left alone.
    """
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if stream is not None and stream is getattr(sys, f"__{name}__") and is_journald(stream.fileno()):
            binary = os.fdopen(stream.fileno(), "wb", closefd=False)
            setattr(sys, name, JournaldStream(binary, stream.encoding))
    if isinstance(sys.stderr, JournaldStream):
        sys.excepthook = _print_traceback


def _print_traceback(kind: type[BaseException], error: BaseException, frames: TracebackType | None) -> None:
    sys.stderr.write(add_priority("".join(traceback.format_exception(kind, error, frames)), Priority.ERROR))

"""Logging: one line per event on stderr, with the process name and bound context (partition, position, session).

Lines are text on a terminal, and JSON otherwise.

Only a process's I/O layer logs; decoders do not (architecture, rule 1).
"""

import json
import os
import sys
import traceback
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

_STDERR = 2
_ROUTINE_EVENTS = frozenset(
    (
        "NATS connected", "decoder resumed", "epoch started", "logs ready", "port open", "process ready",
        "process started", "process stopped", "reference data published", "sequencer connected", "venue open",
        "version activated", "waiting for reference data",
    )
)  # fmt: skip
"""The info events of which every start or stop of a venue has dozens."""
_LEVELS = ("info", "warning", "error", "critical")
"""No event is critical, so that level silences the log."""
_LEVEL_COLOURS = {"warning": "\x1b[33m", "error": "\x1b[31m"}


@dataclass(slots=True)
class _ProcessLog:
    """The settings and the state of this process's log."""

    process: str = "ordinal"
    levels: tuple[str, ...] = _LEVELS
    is_terminal: bool = False
    hides_routine_events: bool = False
    last_error: str = ""


_log = _ProcessLog()


class Logger:
    """A structured logger. Each call takes an event name and values, never a formatted sentence.

    The value `exc_info` adds a traceback: that of the given exception or, if it is True, of the current one.
    """

    def __init__(self, values: dict[str, object]) -> None:
        self._values = values

    def info(self, event: str, **values: object) -> None:
        """Log a normal lifecycle event."""
        write_event("info", event, self._values | values)

    def warning(self, event: str, **values: object) -> None:
        """Log an event that needs attention but does not stop trading."""
        write_event("warning", event, self._values | values)

    def error(self, event: str, **values: object) -> None:
        """Log an event that stops a component."""
        write_event("error", event, self._values | values)

    def exception(self, event: str, **values: object) -> None:
        """Log an error with the traceback of the current exception."""
        write_event("error", event, self._values | {"exc_info": True} | values)


def logger(**values: object) -> Logger:
    """Return a logger with `values` bound (partition, position, session, peer). May precede `set_up_logging`."""
    return Logger(values)


def set_up_logging(process: str, level: str = "info") -> None:
    """Configure this process's log once, at its start. `process` is on every line; `level` is the lowest written."""
    _log.process = process
    _log.levels = _LEVELS[_LEVELS.index(level) :]
    _log.is_terminal = os.isatty(_STDERR)


def hide_routine_events(is_hidden: bool) -> None:
    """Choose whether a terminal omits the steps of a normal start or stop. JSON output always has them."""
    _log.hides_routine_events = is_hidden


def last_error() -> str:
    """Return the last error that this process logged, as one line, or "" if there is none."""
    return _log.last_error


def write_event(level: str, event: str, values: dict[str, Any]) -> None:
    """Write an event in one system call, so that the lines of several processes do not interleave."""
    if level not in _log.levels:
        return
    if trace := _format_traceback(values.pop("exc_info", None)):
        values["exception"] = trace
    if level == "error":
        reason = values.get("reason") or trace.rpartition("\n")[2]
        _log.last_error = f"{event}: {reason}" if reason else event
    if _log.is_terminal and _log.hides_routine_events and level == "info" and event in _ROUTINE_EVENTS:
        return
    time = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    fields = {"time": time, "level": level, "process": _log.process, "event": event} | values
    line = _render_text(fields) if _log.is_terminal else json.dumps(fields, default=str)
    with suppress(OSError):  # a closed log pipe must not stop the exchange
        os.write(_STDERR, line.encode() + b"\n")


def _format_traceback(exc_info: object) -> str:
    error = sys.exception() if exc_info is True else exc_info
    if not isinstance(error, BaseException):
        return ""
    return "".join(traceback.format_exception(error)).removesuffix("\n")


def _render_text(fields: dict[str, Any]) -> str:
    """Format an event for a terminal, with the time in UTC."""
    time, level, process, event = (fields.pop(key) for key in ("time", "level", "process", "event"))
    trace = [_escape(line) for line in fields.pop("exception", "").split("\n") if line]
    label = f"{level:7}"
    if level in _LEVEL_COLOURS and not os.environ.get("NO_COLOR"):
        label = f"{_LEVEL_COLOURS[level]}{label}\x1b[0m"
    values = "".join(f" {key}={_format_value(value)}" for key, value in fields.items() if value is not None)
    return "\n".join([f"{time[11:19]}Z {label} {process}: {event}{values}", *trace])


def _format_value(value: object) -> str:
    """Return a plain word as it is, and anything else as JSON, which escapes a peer's control characters."""
    if isinstance(value, str) and value.isprintable() and value and not set(value) & set(' "='):
        return value
    return _escape(json.dumps(value, default=str))


def _escape(text: str) -> str:
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)

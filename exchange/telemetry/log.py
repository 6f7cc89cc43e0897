"""Logging: one line per event on stderr, with the process name and bound context (partition, position, session).

Lines are text on a terminal, and JSON otherwise. Under systemd, journald also gets the priority of each line.

Only a process's I/O layer logs; decoders do not (architecture, rule 1).
"""

import json
import logging
import os
import sys
from collections.abc import MutableMapping
from functools import partialmethod
from typing import Any, Protocol, cast

from exchange.runtime.journald import STDERR, Priority, add_priority, prioritize_standard_streams
from exchange.runtime.output import queue_output, write_stderr

_ROUTINE_EVENTS = frozenset(
    (
        "NATS connected",
        "decoder resumed",
        "epoch started",
        "logs ready",
        "port open",
        "process ready",
        "process started",
        "process stopped",
        "reference data published",
        "sequencer connected",
        "venue open",
        "version activated",
        "waiting for reference data",
    )
)
"""The routine info events, which `hide_routine_events` hides. Every start or stop of a venue logs dozens of them."""
_LEVEL_COLOURS = {"warning": "\x1b[33m", "error": "\x1b[31m"}


def _import_structlog() -> Any:
    """Import structlog without letting it import rich.

    structlog loads rich for a console renderer that Ordinal does not use. That import would take two thirds of a
    decoder process's start-up time. It also slows the commands that do use rich.
    """
    rich = sys.modules.get("rich")
    sys.modules["rich"] = None  # type: ignore[assignment]  # the documented way to make an import fail
    try:
        import structlog
    finally:
        del sys.modules["rich"]
        if rich is not None:
            sys.modules["rich"] = rich
    return structlog


structlog = _import_structlog()


class Logger(Protocol):
    """A structured logger. Each call takes an event name and values, never a formatted sentence."""

    def info(self, event: str, **values: object) -> object:
        """Log a normal lifecycle event."""

    def warning(self, event: str, **values: object) -> object:
        """Log an event that needs attention but does not stop trading."""

    def error(self, event: str, **values: object) -> object:
        """Log an event that stops a component."""

    def exception(self, event: str, **values: object) -> object:
        """Log an error with the traceback of the current exception."""


class _StderrLines:
    """Writes each line in one system call, so that lines from several processes do not interleave. Never raises."""

    def _write(self, priority: Priority, message: str) -> None:
        write_stderr(add_priority(message, priority).encode() + b"\n")

    info = partialmethod(_write, Priority.INFO)
    warning = partialmethod(_write, Priority.WARNING)
    error = exception = partialmethod(_write, Priority.ERROR)


_last_error = ""


def last_error() -> str:
    """Return the last error that this process logged, as one line, or "" if there is none."""
    return _last_error


def _remember_error(_logger: object, _method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    """Save an error for `last_error`. This must run after `format_exc_info`, to get the last line of the traceback."""
    global _last_error  # noqa: PLW0603 - one process, one log
    if event["level"] == "error":
        # Strip the ASCII box that Python draws around the traceback of an exception group, such as a TaskGroup's.
        last_line = event.get("exception", "").rstrip("\n +-").rpartition("\n")[2].lstrip(" |")
        reason = event.get("reason") or last_line
        _last_error = f"{event['event']}: {reason}" if reason else event["event"]
    return event


_hides_routine_events = False


def hide_routine_events(is_hidden: bool) -> None:
    """Choose whether a terminal omits the steps of a normal start or stop. JSON output always has them."""
    global _hides_routine_events  # noqa: PLW0603 - one process, one log
    _hides_routine_events = is_hidden


def _render_text(_logger: object, _method: str, event: MutableMapping[str, Any]) -> str:
    """Format an event for a terminal, with the time in UTC."""
    time, level, process, name = (event.pop(key) for key in ("time", "level", "process", "event"))
    if _hides_routine_events and level == "info" and name in _ROUTINE_EVENTS:
        raise structlog.DropEvent
    traceback = [_escape(line) for line in event.pop("exception", "").split("\n") if line]
    label = f"{level:7}"
    if level in _LEVEL_COLOURS and not os.environ.get("NO_COLOR"):
        label = f"{_LEVEL_COLOURS[level]}{label}\x1b[0m"
    values = "".join(f" {key}={_format_value(value)}" for key, value in event.items() if value is not None)
    return "\n".join([f"{time[11:19]}Z {label} {process}: {name}{values}", *traceback])


def _format_value(value: object) -> str:
    """Return a plain word as it is, and anything else as JSON, so that control characters from a peer are escaped."""
    if isinstance(value, str) and value.isprintable() and value and not set(value) & set(' "='):
        return value
    return _escape(json.dumps(value, default=str))


def _escape(text: str) -> str:
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)


class _AsyncioEvents(logging.Handler):
    """Writes what asyncio reports, such as the exception of a task or a timer, to this log."""

    def emit(self, record: logging.LogRecord) -> None:
        message = record.getMessage()
        # The message's first line says what happened, and the other lines identify the task or callback. A traceback
        # identifies it too, so keep only the first line if there is a traceback.
        source = message.partition("\n")[0] if record.exc_info else message
        if record.levelno >= logging.ERROR:
            logger().error("unexpected error", source=source, exc_info=record.exc_info)
        else:
            logger().warning("event loop warning", reason=source)


def set_up_logging(process: str, level: str = "info") -> None:
    """Configure this process's log. Call this once, when the process starts.

    `process` is the name that appears on every line. Events below `level` are not written.
    """

    def lead(_logger: object, method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
        name, level_name = event.pop("event"), "error" if method == "exception" else method
        return {"time": event.pop("time"), "level": level_name, "process": process, "event": name} | dict(event)

    prioritize_standard_streams()
    structlog.configure(
        processors=[
            structlog.processors.TimeStamper(fmt="iso", utc=True, key="time"),
            lead,
            structlog.processors.format_exc_info,
            _remember_error,
            _render_text if os.isatty(STDERR) else structlog.processors.JSONRenderer(default=str),
        ],
        wrapper_class=structlog.make_filtering_bound_logger(level),
        logger_factory=lambda *_: _StderrLines(),
        cache_logger_on_first_use=True,
    )
    # A CLI command sets the level "critical" to hide its log. With our handler, that would hide asyncio's exceptions
    # too. So if the level is "critical", install no handler. Python then prints those exceptions to stderr itself.
    logging.getLogger("asyncio").handlers = [] if level == "critical" else [_AsyncioEvents()]


def set_up_server_logging(process: str, level: str = "info") -> None:
    """Call `set_up_logging` for a long-running process, and make stdout and stderr drop lines instead of blocking."""
    set_up_logging(process, level)
    queue_output(lambda lines: logger().warning("log lines dropped", lines=lines))


def logger(**values: object) -> Logger:
    """Return a logger that adds `values`, such as the session, to each line. This works before `set_up_logging`."""
    return cast(Logger, structlog.get_logger(**values))

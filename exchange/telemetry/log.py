"""Logging: one JSON object per line on stderr, with the process name and bound context (partition, position, session).

Only a process's I/O layer logs; decoders do not (architecture, rule 1).
"""

import os
import sys
from collections.abc import MutableMapping
from typing import Any, Protocol, cast

_STDERR = 2


def _import_structlog() -> Any:
    """Import structlog without rich, which its unused console renderer would load if installed.

    That import would take two thirds of a decoder process's start-up time, and also slows commands that do use rich.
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

    def bind(self, **values: object) -> "Logger":
        """Return a logger that adds `values` to every event."""

    def debug(self, event: str, **values: object) -> object:
        """Log a diagnostic event. Disabled by default."""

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

    def msg(self, message: str) -> None:
        try:
            os.write(_STDERR, message.encode() + b"\n")
        except OSError:
            # A closed log pipe must not stop the exchange.
            return

    debug = info = warning = error = critical = exception = fatal = failure = err = log = msg


_last_error = ""


def last_error() -> str:
    """Return the last error that this process logged, as one line, or "" if there is none."""
    return _last_error


def _remember_error(_logger: object, _method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    """Save an error for `last_error`. Must run after traceback formatting, because it uses the last line."""
    global _last_error  # noqa: PLW0603 - one process, one log
    if event["level"] == "error":
        reason = event.get("reason") or event.get("exception", "").rpartition("\n")[2]
        _last_error = f"{event['event']}: {reason}" if reason else event["event"]
    return event


def set_up_logging(process: str, level: str = "info") -> None:
    """Configure this process's log once, at its start. `process` is on every line; `level` is the lowest written."""

    def lead(_logger: object, method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
        name, level_name = event.pop("event"), "error" if method == "exception" else method
        return {"time": event.pop("time"), "level": level_name, "process": process, "event": name} | dict(event)

    structlog.configure(
        processors=[
            structlog.processors.TimeStamper(fmt="iso", utc=True, key="time"),
            lead,
            structlog.processors.format_exc_info,
            _remember_error,
            structlog.processors.JSONRenderer(default=str),
        ],
        wrapper_class=structlog.make_filtering_bound_logger(level),
        logger_factory=lambda *_: _StderrLines(),
        cache_logger_on_first_use=True,
    )


def logger(**values: object) -> Logger:
    """Return a logger with `values` bound (partition, position, session, peer). May precede `set_up_logging`."""
    return cast(Logger, structlog.get_logger(**values))

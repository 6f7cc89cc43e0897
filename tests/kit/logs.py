"""Captures the product's log in the test's own process."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

from ordinal.exchange.telemetry import log


@contextmanager
def capture_logs() -> Iterator[list[dict[str, Any]]]:
    """Collect each event's values, with its name as `event` and its level as `log_level`, instead of writing them."""
    events: list[dict[str, Any]] = []

    def collect(level: str, event: str, values: dict[str, Any]) -> None:
        events.append(values | {"event": event, "log_level": level})

    with patch.object(log, "write_event", collect):
        yield events

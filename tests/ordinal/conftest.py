"""Shared fixtures for the operations tests."""

from collections.abc import Iterator

import pytest

from ordinal.exchange.telemetry.log import structlog


@pytest.fixture(autouse=True)
def restore_logging() -> Iterator[None]:
    """Restore the logging config, which commands change when they run in the test process."""
    yield
    structlog.reset_defaults()

"""Grouping of tests for the parallel workers of `make test`, and cleanup between tests."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from ordinal.exchange.telemetry.log import structlog
from tests.kit.fix_client import close_all


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Keep each file's tests on one worker, because they may share a venue, and put all load tests in one group.

    The load tests take longest and run first, so that the other worker is not left idle at the end.
    """
    items.sort(key=lambda item: not _is_load_test(item.path))
    for item in items:
        group = "load" if _is_load_test(item.path) else str(item.path)
        item.add_marker(pytest.mark.xdist_group(group))


def _is_load_test(file: Path) -> bool:
    return file.parent.name == "processes"


@pytest.fixture(autouse=True)
def close_clients() -> Iterator[None]:
    """Close all FIX clients after each test, even if it fails."""
    yield
    close_all()


@pytest.fixture(autouse=True)
def restore_logging() -> Iterator[None]:
    """Restore the logging config, which commands change when they run in the test process."""
    yield
    structlog.reset_defaults()

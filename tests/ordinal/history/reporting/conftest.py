"""Fixtures for the reporting tests."""

import pytest

from tests.ordinal.history.reporting.market import Market


@pytest.fixture
def market(tmp_path_factory: pytest.TempPathFactory) -> Market:
    """Return a market in a directory whose path is short enough for a Unix socket."""
    return Market(tmp_path_factory.mktemp("market"))
